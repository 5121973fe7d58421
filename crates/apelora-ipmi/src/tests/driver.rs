//! Tests of the IPMI client's messages, pauses, retries and timeouts.
//!
//! They use an in-memory network and virtual time.

use std::io;
use std::time::Duration;

use tokio::time::Instant;

use super::bmc::{GUID, setup};
use super::net::{
    BOTH, Net, NetworkAction, deadline, is_mapped, open, open_error, open_with, open_with_counter, target,
};
use crate::cipher_suite::{CipherSuite, Suites};
use crate::credentials::Credentials;
use crate::error::IpmiError;
use crate::handshake_messages::{SetupMessage, SetupStatus};
use crate::report::{
    Completion, GuidReadTime, NotSent, PowerState, SendReport, SystemGuid, Traffic, Unanswered,
};
use crate::target::Target;

const OPEN: u8 = 0x10;
const RAKP1: u8 = 0x12;
const RAKP3: u8 = 0x14;
const SECURED: u8 = 0xc0;

#[tokio::test(start_paused = true)]
async fn eighteen_datagrams_to_the_first_off_with_close() {
    for suites in [Suites::Only17, Suites::Only3] {
        let net = Net::new(BOTH, []);
        let mut driver = open_with(&net, &target(suites), Duration::from_secs(20)).await.unwrap();
        assert_eq!(driver.read(is_mapped, deadline()).await.unwrap().power, PowerState::On);
        assert_eq!(driver.force_off(deadline(), deadline()).await, SendReport::Answered(Completion::SUCCESS));
        let first = driver.read(is_mapped, deadline()).await.unwrap();
        assert_eq!((first.power, first.guid_read_time), (PowerState::Off, GuidReadTime::BeforeThePowerOff));
        assert!(driver.close(deadline()).await);
        assert_eq!(driver.traffic(), Traffic { sent: 9, received: 9, dropped: 0 });
        assert_eq!(net.payload_types(), [&[OPEN, RAKP1, RAKP3][..], &[SECURED; 6]].concat());
        assert_eq!(net.state().bmc.requests, [0x3b, 0x37, 0x01, 0x02, 0x01, 0x3c]);
    }
}

#[tokio::test(start_paused = true)]
async fn the_second_reading_after_a_power_off_asks_for_the_identity_again() {
    let net = Net::new(BOTH, []);
    let mut driver = open(&net).await.unwrap();
    driver.read(is_mapped, deadline()).await.unwrap();
    assert_eq!(driver.force_off(deadline(), deadline()).await, SendReport::Answered(Completion::SUCCESS));
    driver.read(is_mapped, deadline()).await.unwrap();
    let second = driver.read(is_mapped, deadline()).await.unwrap();
    assert_eq!((second.power, second.guid_read_time), (PowerState::Off, GuidReadTime::InThisRead));
}

#[tokio::test(start_paused = true)]
async fn nothing_is_sent_without_a_fresh_reading_of_on_or_off() {
    let net = Net::new(BOTH, []);
    let mut driver = open(&net).await.unwrap();
    let nothing = SendReport::NotSent(NotSent::NoFreshReading);
    assert_eq!(driver.force_off(deadline(), deadline()).await, nothing);
    // A power control fault counts as neither On nor Off.
    net.state().bmc.control_fault = true;
    assert_eq!(driver.read(is_mapped, deadline()).await.unwrap().power, PowerState::OffWithControlFault);
    assert_eq!(driver.force_off(deadline(), deadline()).await, nothing);
    net.state().bmc.control_fault = false;
    // A failed read invalidates the reading before it.
    driver.read(is_mapped, deadline()).await.unwrap();
    net.script([NetworkAction::Lost, NetworkAction::Lost, NetworkAction::Lost]);
    driver.read(is_mapped, deadline()).await.unwrap_err();
    assert_eq!(driver.force_off(deadline(), deadline()).await, nothing);
    // A power-off consumes the reading even if it was too late to be sent.
    driver.read(is_mapped, deadline()).await.unwrap();
    let past = Instant::now() - Duration::from_millis(1);
    assert_eq!(driver.force_off(past, deadline()).await, SendReport::NotSent(NotSent::TooLate));
    assert_eq!(driver.force_off(deadline(), deadline()).await, nothing);
    assert!(!net.state().bmc.requests.contains(&0x02));
}

/// A power-off is allowed even if the BMC reads Off: a BMC that has just restarted can report Off while its
/// server is running.
#[tokio::test(start_paused = true)]
async fn a_reading_of_off_allows_one_power_off() {
    let net = Net::new(BOTH, []);
    net.state().bmc.power_on = false;
    let mut driver = open(&net).await.unwrap();
    assert_eq!(driver.read(is_mapped, deadline()).await.unwrap().power, PowerState::Off);
    assert_eq!(driver.force_off(deadline(), deadline()).await, SendReport::Answered(Completion::SUCCESS));
    assert_eq!(driver.force_off(deadline(), deadline()).await, SendReport::NotSent(NotSent::NoFreshReading));
    assert_eq!(net.state().bmc.power_offs, 1);
}

#[tokio::test(start_paused = true)]
async fn an_identity_that_changes_within_a_session_is_refused_whatever_the_caller_says() {
    let net = Net::new(BOTH, []);
    let mut driver = open(&net).await.unwrap();
    driver.read(|_| true, deadline()).await.unwrap();
    net.state().bmc.guid = [3; 16];
    let error = driver.read(|_| true, deadline()).await.unwrap_err();
    assert_eq!(error, IpmiError::OtherSystem { guid: SystemGuid([3; 16]) });
}

#[tokio::test(start_paused = true)]
async fn a_silent_bmc_gets_three_new_handshakes_of_one_two_and_five_seconds() {
    let net = Net::silent();
    let started = Instant::now();
    let error = open_error(&net).await;
    assert!(matches!(error, IpmiError::Silent { awaited: "Open Session Response", tries: 3, .. }), "{error}");
    assert_eq!(started.elapsed(), Duration::from_secs(1 + 2 + 5));
    assert_eq!(net.payload_types(), [OPEN; 3]);
    let ids = net.session_ids();
    assert!(ids[0] != ids[1] && ids[1] != ids[2] && ids[0] != ids[2]);
    let state = net.state();
    assert_eq!(state.links, 3, "each on a new socket");
    let tags: Vec<u8> = state.sent.iter().map(|(_, packet)| packet[16]).collect();
    assert!(tags[0] != tags[1] && tags[1] != tags[2]);
    // A timeout does not change the proposed cipher suite.
    assert!(state.sent.iter().all(|(_, packet)| packet[28] == 3 && packet[36] == 4));
}

#[tokio::test(start_paused = true)]
async fn our_session_id_is_never_zero() {
    let net = Net::new(BOTH, []);
    // Tag and random number consume the counter's last two values. It then wraps and yields session id 0.
    open_with_counter(&net, 253).await.unwrap();
    assert_eq!(net.session_ids(), [[1; 4]]);
}

#[tokio::test(start_paused = true)]
async fn the_deadline_is_absolute() {
    let net = Net::silent();
    let started = Instant::now();
    let limit = Duration::from_millis(2500);
    let error = open_with(&net, &target(Suites::Prefer17), limit).await.err().unwrap();
    assert!(matches!(error, IpmiError::Deadline { awaited: "Open Session Response", .. }), "{error}");
    assert_eq!(started.elapsed(), limit);

    // The deadline also applies within a session, even if the BMC is always busy.
    let net = Net::new(BOTH, []);
    let mut driver = open(&net).await.unwrap();
    net.state().bmc.busy = u32::MAX;
    let started = Instant::now();
    let error = driver.read(is_mapped, started + limit).await.unwrap_err();
    assert!(matches!(error, IpmiError::Failed { completion: Completion(0xc0), .. }), "{error}");
    assert!(started.elapsed() <= limit);
}

#[tokio::test(start_paused = true)]
async fn a_drip_of_junk_extends_no_timer() {
    let junk =
        |kind: u8| (1..100).map(move |step| (Duration::from_millis(step * 90), setup(kind, &[&[0; 8]])));
    let net = Net::silent();
    net.state().default = NetworkAction::Only(junk(0x11).collect());
    let started = Instant::now();
    let error = open_error(&net).await;
    assert!(error.to_string().contains("it carries another message tag"), "{error}");
    assert_eq!(started.elapsed(), Duration::from_secs(1 + 2 + 5));

    let net = Net::new(BOTH, []);
    let mut driver = open(&net).await.unwrap();
    net.state().default = NetworkAction::Only(junk(0xc0).collect());
    let started = Instant::now();
    let error = driver.read(is_mapped, deadline()).await.unwrap_err();
    assert!(matches!(error, IpmiError::Silent { awaited: "Get System GUID", tries: 3, .. }), "{error}");
    assert_eq!(started.elapsed(), Duration::from_secs(1 + 2 + 5));
}

#[tokio::test(start_paused = true)]
async fn a_lost_setup_message_starts_afresh_with_the_same_suite() {
    for lost in 0..3 {
        for action in [NetworkAction::Lost, NetworkAction::Unanswered] {
            let script = std::iter::repeat_n(NetworkAction::Pass, lost).chain([action.clone()]);
            let net = Net::new(BOTH, script);
            let started = Instant::now();
            let driver = open(&net).await.unwrap();
            assert_eq!(driver.suite(), CipherSuite::Seventeen);
            assert_eq!(started.elapsed().as_secs(), 1, "{lost} {action:?}");
            let first: Vec<u8> = [OPEN, RAKP1, RAKP3][..=lost].to_vec();
            assert_eq!(net.payload_types(), [&first[..], &[OPEN, RAKP1, RAKP3, SECURED]].concat());
            let ids = net.session_ids();
            assert_ne!(ids[0], ids[1]);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_repeated_setup_message_costs_one_fresh_handshake_at_most() {
    for repeated in 0..3 {
        let script = std::iter::repeat_n(NetworkAction::Pass, repeated).chain([NetworkAction::Twice]);
        let net = Net::new(BOTH, script);
        assert_eq!(open(&net).await.unwrap().suite(), CipherSuite::Seventeen, "{repeated}");
        assert!(net.session_ids().len() <= 2);
    }
}

#[tokio::test(start_paused = true)]
async fn a_wrong_password_is_one_handshake_without_rakp_3() {
    let net = Net::new(BOTH, []);
    let wrong =
        Target { credentials: Credentials::from_bytes(b"op", b"another", None), ..target(Suites::Prefer17) };
    let error = open_with(&net, &wrong, Duration::from_secs(20)).await.err().unwrap();
    assert_eq!(error, IpmiError::Password);
    // RAKP 3 enables offline password guessing, so it is sent only to a BMC that knows the password.
    assert_eq!(net.payload_types(), [OPEN, RAKP1]);
}

#[tokio::test(start_paused = true)]
async fn suite_3_follows_a_refusal_of_17_after_a_wait_for_contradictions() {
    let net = Net::new(&[CipherSuite::Three], []);
    let started = Instant::now();
    let driver = open(&net).await.unwrap();
    assert_eq!(driver.suite(), CipherSuite::Three);
    assert!((50..70).contains(&started.elapsed().as_millis()), "{:?}", started.elapsed());
    assert_eq!(net.payload_types(), [OPEN, OPEN, RAKP1, RAKP3, SECURED]);
    let ids = net.session_ids();
    assert_ne!(ids[0], ids[1]);
    assert_eq!(net.state().links, 2);

    let net = Net::new(&[CipherSuite::Three], []);
    let error = open_with(&net, &target(Suites::Only17), Duration::from_secs(20)).await.err().unwrap();
    let status = SetupStatus(0x11);
    assert_eq!(error, IpmiError::SuiteRefused { suite: CipherSuite::Seventeen, status });
    assert_eq!(net.payload_types(), [OPEN]);
}

#[tokio::test(start_paused = true)]
async fn suite_3_also_follows_the_statuses_0a_and_12() {
    for status in [0x0a, 0x12] {
        let refusal = || NetworkAction::Only(vec![(Duration::ZERO, setup(0x11, &[&[1, status]]))]);
        assert_eq!(open(&Net::new(BOTH, [refusal()])).await.unwrap().suite(), CipherSuite::Three);
        let net = Net::new(BOTH, [refusal()]);
        let error = open_with(&net, &target(Suites::Only17), Duration::from_secs(20)).await.err().unwrap();
        assert!(error.to_string().contains("cipher_suites"), "{error}");
    }
    assert!(open_error(&Net::silent()).await.to_string().contains("\"cipher_suites\": [3]"));
}

#[tokio::test(start_paused = true)]
async fn a_bmc_that_needs_seconds_for_each_answer_is_switched_off() {
    for millis in [1200, 4500] {
        let net = Net::new(BOTH, []);
        net.state().default = NetworkAction::Late(Duration::from_millis(millis), Vec::new());
        let mut driver = open_with(&net, &target(Suites::Prefer17), Duration::from_secs(110)).await.unwrap();
        let by = || Instant::now() + Duration::from_secs(35);
        assert_eq!(driver.read(is_mapped, by()).await.unwrap().power, PowerState::On);
        assert_eq!(driver.force_off(by(), by()).await, SendReport::Answered(Completion::SUCCESS));
        assert_eq!(driver.read(is_mapped, by()).await.unwrap().power, PowerState::Off);
    }
}

fn suite_3_blocks() -> Vec<u8> {
    (0..3).flat_map(|kind| [kind, 0, 0, 8, 1, 0, 0, 0]).collect()
}

#[tokio::test(start_paused = true)]
async fn mixed_refusals_are_a_conflict() {
    // The counter's first two values are the tag and the random number. The third is the session id.
    let refusal = |status: u8| (Duration::ZERO, setup(0x11, &[&[1, status]]));
    for forged in [vec![refusal(0x04)], vec![refusal(0x04), refusal(0x12)], vec![refusal(0x05)]] {
        let net = Net::new(&[CipherSuite::Three], [NetworkAction::After(forged)]);
        assert_eq!(open_error(&net).await, IpmiError::ConflictingAnswers);
        assert_eq!(net.payload_types(), [OPEN]);
    }
    // A refusal and an acceptance also conflict, whether the acceptance is for the proposed suite or for
    // suite 3.
    let counter_offer = setup(0x11, &[&[1, 0, 3, 0], &[3; 4], &[9; 4], &suite_3_blocks()]);
    for forged in [refusal(0x11), (Duration::ZERO, counter_offer)] {
        let net = Net::new(BOTH, [NetworkAction::After(vec![forged])]);
        assert_eq!(open_error(&net).await, IpmiError::ConflictingAnswers);
        assert_eq!(net.payload_types(), [OPEN]);
    }
    // Two identical refusals do not conflict.
    let net = Net::new(&[CipherSuite::Three], [NetworkAction::After(vec![refusal(0x11)])]);
    assert_eq!(open(&net).await.unwrap().suite(), CipherSuite::Three);
    // The first refusal counts. If it is not about the suite, a later refusal of the suite causes no
    // fallback.
    let net = Net::new(&[CipherSuite::Three], [NetworkAction::After(vec![refusal(0x03)])]);
    let expected = IpmiError::Setup { message: SetupMessage::OpenSession, status: SetupStatus(0x03) };
    assert_eq!(open_error(&net).await, expected);
}

#[tokio::test(start_paused = true)]
async fn a_full_bmc_is_tried_after_one_two_and_four_seconds() {
    let net = Net::new(BOTH, []);
    net.state().bmc.without_slot = 3;
    let started = Instant::now();
    open(&net).await.unwrap();
    // Each refusal becomes final only when the one-second timeout for the answer expires.
    assert_eq!(started.elapsed().as_secs(), 3 + 1 + 2 + 4);
    assert_eq!(net.session_ids().len(), 4);

    net.state().bmc.without_slot = u32::MAX;
    let started = Instant::now();
    assert_eq!(open_error(&net).await, IpmiError::NoFreeSession);
    assert!(started.elapsed() <= Duration::from_secs(20));
}

#[tokio::test(start_paused = true)]
async fn a_busy_bmc_is_asked_again_with_growing_pauses() {
    let net = Net::new(BOTH, []);
    let mut driver = open(&net).await.unwrap();
    net.state().bmc.busy = 4;
    let started = Instant::now();
    assert_eq!(driver.read(is_mapped, deadline()).await.unwrap().power, PowerState::On);
    assert_eq!(started.elapsed().as_millis() / 10, 270);
}

#[tokio::test(start_paused = true)]
async fn a_lost_question_in_a_session_is_repeated_under_new_numbers() {
    for action in [NetworkAction::Lost, NetworkAction::Unanswered] {
        let net = Net::new(BOTH, []);
        let mut driver = open(&net).await.unwrap();
        let before = net.state().sent.len();
        net.script([action.clone(), action]);
        let started = Instant::now();
        assert_eq!(driver.read(is_mapped, deadline()).await.unwrap().power, PowerState::On);
        assert_eq!(started.elapsed().as_secs(), 1 + 2);
        let state = net.state();
        let sent: Vec<&[u8]> = state.sent[before..].iter().map(|(_, packet)| packet.as_slice()).collect();
        let sequences: Vec<u8> = sent.iter().map(|packet| packet[10]).collect();
        assert_eq!(sequences, [2, 3, 4, 5]);
        assert_ne!(sent[0][16..32], sent[1][16..32], "an initialisation vector was used twice");
    }
}

#[tokio::test(start_paused = true)]
async fn a_power_off_leaves_once_whatever_becomes_of_it() {
    for (action, arrived) in [(NetworkAction::Lost, 0), (NetworkAction::Unanswered, 1)] {
        let net = Net::new(BOTH, []);
        let mut driver = open(&net).await.unwrap();
        driver.read(is_mapped, deadline()).await.unwrap();
        let before = net.state().sent.len();
        net.script([action]);
        let started = Instant::now();
        let report = driver.force_off(deadline(), deadline()).await;
        assert_eq!(report, SendReport::MaybeSent(Unanswered::Silence));
        assert_eq!(started.elapsed(), Duration::from_secs(1));
        assert_eq!(net.state().sent.len(), before + 1);
        assert_eq!(net.state().bmc.power_offs, arrived);
        let read = driver.read(is_mapped, deadline()).await.unwrap();
        assert_eq!(read.power == PowerState::On, arrived == 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_power_off_that_was_not_sent_says_so() {
    for (kind, certain) in [
        (io::ErrorKind::NetworkUnreachable, true),
        (io::ErrorKind::HostUnreachable, true),
        (io::ErrorKind::PermissionDenied, true),
        (io::ErrorKind::Interrupted, false),
        (io::ErrorKind::Other, false),
    ] {
        let net = Net::new(BOTH, []);
        let mut driver = open(&net).await.unwrap();
        driver.read(is_mapped, deadline()).await.unwrap();
        net.script([NetworkAction::Error(kind)]);
        let expected = if certain {
            SendReport::NotSent(NotSent::Socket(kind))
        } else {
            SendReport::MaybeSent(Unanswered::Socket(kind))
        };
        assert_eq!(driver.force_off(deadline(), deadline()).await, expected);
        // The next reading reads the identity again. Only then is another power-off allowed.
        assert_eq!(
            driver.force_off(deadline(), deadline()).await,
            SendReport::NotSent(NotSent::NoFreshReading)
        );
        let read = driver.read(is_mapped, deadline()).await.unwrap();
        assert_eq!((read.power, read.guid_read_time), (PowerState::On, GuidReadTime::InThisRead));
    }
}

#[tokio::test(start_paused = true)]
async fn a_lost_level_is_asked_for_again_and_reading_does_not_depend_on_it() {
    for refused in [false, true] {
        let net = Net::new(BOTH, []);
        let mut driver = open(&net).await.unwrap();
        driver.read(is_mapped, deadline()).await.unwrap();
        net.state().bmc.demoted = true;
        net.state().bmc.refuses_operator = refused;
        net.state().bmc.requests.clear();
        assert_eq!(driver.force_off(deadline(), deadline()).await, SendReport::Answered(Completion(0xd4)));
        assert_eq!(driver.read(is_mapped, deadline()).await.unwrap().power, PowerState::On);
        let expected = if refused { Completion(0xd4) } else { Completion::SUCCESS };
        assert_eq!(driver.force_off(deadline(), deadline()).await, SendReport::Answered(expected));
        assert_eq!(net.state().bmc.requests, [0x02, 0x3b, 0x01, 0x02]);
    }
}

#[tokio::test(start_paused = true)]
async fn an_icmp_message_about_an_earlier_datagram_does_not_stop_a_power_off() {
    let refused = NetworkAction::Error(io::ErrorKind::ConnectionRefused);
    for (errors, expected) in [
        (1, SendReport::Answered(Completion::SUCCESS)),
        (2, SendReport::NotSent(NotSent::Socket(io::ErrorKind::ConnectionRefused))),
    ] {
        let net = Net::new(BOTH, []);
        let mut driver = open(&net).await.unwrap();
        driver.read(is_mapped, deadline()).await.unwrap();
        net.script(vec![refused.clone(); errors]);
        assert_eq!(driver.force_off(deadline(), deadline()).await, expected);
        assert_eq!(net.state().bmc.power_offs, u32::from(errors == 1));
    }
}

#[tokio::test(start_paused = true)]
async fn a_forged_error_waits_a_whole_step_for_the_bmc_s_own_answer() {
    // A forged "unknown user" arrives before the answer of a BMC that needs most of a second for its RAKP 2.
    let forged = (Duration::from_millis(1), setup(0x13, &[&[2, 0x0d]]));
    let slow = NetworkAction::Late(Duration::from_millis(900), vec![forged.clone()]);
    let net = Net::new(BOTH, [NetworkAction::Pass, slow]);
    open(&net).await.unwrap();
    assert_eq!(net.session_ids().len(), 1);

    let net = Net::new(BOTH, [NetworkAction::Pass, NetworkAction::Only(vec![forged])]);
    let started = Instant::now();
    let expected = IpmiError::Setup { message: SetupMessage::Rakp2, status: SetupStatus(0x0d) };
    assert_eq!(open_error(&net).await, expected);
    assert_eq!(started.elapsed().as_secs(), 1);
}

#[tokio::test(start_paused = true)]
async fn without_random_bytes_nothing_is_sent() {
    let net = Net::new(BOTH, []);
    net.state().entropy_left = 0;
    assert_eq!(open_error(&net).await, IpmiError::NoEntropy);
    assert!(net.payload_types().is_empty());

    net.state().entropy_left = usize::MAX;
    let mut driver = open(&net).await.unwrap();
    driver.read(is_mapped, deadline()).await.unwrap();
    net.state().entropy_left = 0;
    assert_eq!(driver.force_off(deadline(), deadline()).await, SendReport::NotSent(NotSent::NoEntropy));
    assert_eq!(net.state().bmc.power_offs, 0);
}

#[tokio::test(start_paused = true)]
async fn the_identity_is_judged_in_every_reading() {
    let net = Net::new(BOTH, []);
    let mut driver = open(&net).await.unwrap();
    driver.read(is_mapped, deadline()).await.unwrap();
    let error = driver.read(|_| false, deadline()).await.unwrap_err();
    assert_eq!(error, IpmiError::OtherSystem { guid: SystemGuid(GUID) });
    // After a failed identity check, the earlier reading of On no longer allows a power-off.
    assert_eq!(driver.force_off(deadline(), deadline()).await, SendReport::NotSent(NotSent::NoFreshReading));
    assert!(!net.state().bmc.requests.contains(&0x02));
}

#[tokio::test(start_paused = true)]
async fn a_dropped_dialogue_says_good_bye_and_a_closed_one_only_once() {
    let net = Net::new(BOTH, []);
    drop(open(&net).await.unwrap());
    assert_eq!(net.state().bmc.requests, [0x3b, 0x3c]);

    let mut driver = open(&net).await.unwrap();
    assert!(driver.close(deadline()).await);
    drop(driver);
    assert_eq!(net.state().bmc.requests, [0x3b, 0x3c, 0x3b, 0x3c]);
}
