//! Tests the steps of a power-off, from the intent until the record is closed.

use std::time::Duration;

use apelora_fencing::ReasonCode;
use apelora_fencing::identity::RawIdentity;
use apelora_fencing::proof::{PowerState, Reported, SendAnswer};
use apelora_fencing::proof_kind::ProofKind;
use apelora_fencing::stored_rows::RecordStatus;
use apelora_fencing::write::CommitError;
use apelora_leader::supervisor::Retries;
use apelora_leader::supervisor::SupervisorSettings;

use super::rig::{Rig, bmc_error, power};
use crate::data::lab_map;

/// Creates a rig with three members, of which `m000` has just failed.
///
/// `power_state` returns each BMC reading of `m000`. Its arguments count the readings so far: in total, and
/// since the power-off request (`None` before the request).
pub(super) fn with_failed_member(
    mut power_state: impl FnMut(usize, Option<usize>) -> PowerState + 'static,
) -> Rig {
    let mut rig = Rig::new(3);
    rig.set_status(0, "Offline");
    let mut before = 0;
    rig.answers = Some(Box::new(move |rig, member, n| {
        let sends = rig.call_times("send").len();
        if sends == 0 {
            before = n + 1;
        }
        (0, power(member, power_state(n, (sends > 0).then(|| n - before))))
    }));
    rig
}

pub(super) fn on_until_sent(n: usize) -> impl FnMut(usize, Option<usize>) -> PowerState {
    move |_, since| if since.is_some_and(|s| s >= n) { PowerState::Off } else { PowerState::On }
}

#[test]
fn the_order_of_a_switch_off() {
    let mut rig = with_failed_member(on_until_sent(0));
    rig.run(45_000);
    let kinds: Vec<_> = rig.calls.iter().map(|c| c.kind).collect();
    let from = kinds.iter().position(|k| *k == "intent").unwrap();
    let read_backs = ["read"; 5];
    let mut expected = vec!["intent", "open", "read", "look", "permit", "send"];
    expected.extend(read_backs);
    expected.push("final");
    let seen: Vec<_> =
        kinds[from..].iter().copied().filter(|k| !["renew"].contains(k)).take(expected.len()).collect();
    assert_eq!(seen, expected);
    assert_eq!(rig.closed_records(), [("success", ReasonCode::PoweredOff, true)]);
    assert!(rig.is_fenced(0));
    let sent = rig.call_times("send")[0];
    let proven = rig.call_times("final")[0];
    assert_eq!(proven - sent, 1_000, "two Off readings a second apart");
}

#[test]
fn the_pace_and_the_end_of_a_read_back() {
    let mut rig = with_failed_member(|_, _| PowerState::On);
    rig.run(120_000);
    assert_eq!(rig.closed_records(), [("failed", ReasonCode::NeverOff, true)]);
    let sent = rig.call_times("send")[0];
    let reads: Vec<_> = rig.call_times("read").into_iter().filter(|t| *t >= sent).map(|t| t - sent).collect();
    // Skip the first reading, which precedes the request.
    let reads = &reads[1..];
    assert_eq!(reads[..9], [0, 250, 500, 750, 1_000, 1_250, 1_500, 1_750, 2_000]);
    assert!(reads[9..].windows(2).all(|w| w[1] - w[0] == 1_000), "{reads:?}");
    assert_eq!((reads[9], *reads.last().unwrap()), (3_000, 59_000));
    assert_eq!(rig.call_times("send").len(), 1);
    assert!(!rig.is_fenced(0));
}

#[test]
fn a_member_that_reads_off_already_is_sent_the_power_off_all_the_same() {
    let mut rig = with_failed_member(|_, _| PowerState::Off);
    rig.run(60_000);
    assert_eq!(rig.closed_records(), [("success", ReasonCode::AlreadyOff, true)]);
    assert_eq!(
        rig.call_times("final")[0] - rig.call_times("send")[0],
        1_000,
        "the reading before it does not count"
    );
    assert!(rig.store.records[0].send_at.is_some(), "the loop guard counts it");
}

#[test]
fn an_on_between_two_offs_counts_from_the_start() {
    // Off at 0, On at 250 ms, Off from 500 ms on.
    let mut rig = with_failed_member(|_, since| match since {
        None | Some(1) => PowerState::On,
        Some(_) => PowerState::Off,
    });
    rig.run(60_000);
    assert_eq!(rig.call_times("final")[0] - rig.call_times("send")[0], 1_500);
    assert_eq!(rig.closed_records(), [("success", ReasonCode::PoweredOff, true)]);
}

#[test]
fn off_and_on_again_is_came_back_on() {
    let mut rig =
        with_failed_member(|_, since| if since == Some(0) { PowerState::Off } else { PowerState::On });
    rig.run(120_000);
    assert_eq!(rig.closed_records(), [("failed", ReasonCode::CameBackOn, true)]);
}

#[test]
fn every_word_but_off_is_not_off() {
    for power_state in
        [PowerState::PoweringOff, PowerState::PoweringOn, PowerState::Paused, PowerState::Unknown]
    {
        let mut rig =
            with_failed_member(move |_, since| if since.is_some() { power_state } else { PowerState::On });
        rig.run(120_000);
        assert_eq!(rig.closed_records()[0].0, "failed", "{power_state:?}");
    }
    for power_state in [PowerState::PoweringOff, PowerState::PoweringOn, PowerState::Paused] {
        let mut rig =
            with_failed_member(move |_, since| if since.is_some() { PowerState::Off } else { power_state });
        rig.run(60_000);
        assert_eq!(
            rig.closed_records(),
            [("success", ReasonCode::PoweredOff, true)],
            "{power_state:?} still runs"
        );
    }
    let mut rig = with_failed_member(|_, _| PowerState::Unknown);
    rig.run(60_000);
    assert_eq!(rig.closed_records(), [("refused", ReasonCode::PowerStateUnknown, false)]);
}

#[test]
fn a_second_request_only_after_silence_and_on_under_the_same_permit() {
    let posts = |send: SendAnswer, slow: u64| {
        let mut rig = with_failed_member(|_, _| PowerState::On);
        rig.send = send;
        rig.answers = Some(Box::new(move |rig, member, _| {
            let after_send = !rig.call_times("send").is_empty();
            (if after_send { slow } else { 0 }, power(member, PowerState::On))
        }));
        rig.run(60_000);
        let second_permit = rig.call_times("permit").get(1).copied().unwrap_or(u64::MAX);
        rig.call_times("send").iter().filter(|at| **at < second_permit).count()
    };
    assert_eq!(posts(SendAnswer::Accepted, 0), 1);
    assert_eq!(posts(SendAnswer::Declined, 0), 1);
    assert_eq!(posts(SendAnswer::Unanswered, 0), 2);
    assert_eq!(posts(SendAnswer::Unanswered, 4_999), 2);
    assert_eq!(posts(SendAnswer::Unanswered, 5_000), 1, "the permit has ended");
}

#[test]
fn what_the_bmc_says_to_the_request() {
    let end = |send: SendAnswer, off: bool| {
        let mut rig =
            with_failed_member(
                move |_, since| if off && since.is_some() { PowerState::Off } else { PowerState::On },
            );
        rig.send = send;
        rig.run(120_000);
        rig.closed_records()[0]
    };
    assert_eq!(end(SendAnswer::Declined, true), ("success", ReasonCode::PoweredOff, true));
    assert_eq!(end(SendAnswer::Declined, false), ("failed", ReasonCode::ResetRejected, true));
    assert_eq!(end(SendAnswer::Accepted, false), ("failed", ReasonCode::NeverOff, true));
    let rejected = SendAnswer::Rejected(ReasonCode::Credential);
    assert_eq!(end(rejected, true), ("failed", ReasonCode::Credential, true));
    let not_sent = SendAnswer::NotSent(ReasonCode::PermitExpired);
    assert_eq!(end(not_sent, true), ("refused", ReasonCode::PermitExpired, false));
}

#[test]
fn a_slow_reading_does_not_use_up_the_permit() {
    let mut rig = with_failed_member(|_, _| PowerState::On);
    rig.answers = Some(Box::new(|_, member, _| (30_000, power(member, PowerState::On))));
    rig.run(70_000);
    assert_eq!(rig.call_times("send"), [rig.call_times("read")[0] + 30_000]);
}

#[test]
fn a_permit_that_ends_before_the_request_sends_nothing_and_two_need_a_person() {
    for (slow, sends) in [(4_999, 1), (5_000, 0)] {
        let mut rig = with_failed_member(|_, _| PowerState::On);
        rig.permit_delay = slow;
        rig.run(45_000);
        assert_eq!(rig.call_times("send").len(), sends, "{slow}");
        if sends == 0 {
            assert_eq!(rig.closed_records(), [("refused", ReasonCode::PermitExpired, false)]);
            assert_eq!(rig.supervisor.member(&rig.names[0]).retries(), Retries::Hopeful);
            rig.run(85_000);
            assert_eq!(rig.supervisor.member(&rig.names[0]).retries(), Retries::Failing);
        }
    }
}

#[test]
fn a_lock_that_is_set_during_a_slow_reading_wins() {
    let mut rig = with_failed_member(|_, _| PowerState::On);
    rig.answers = Some(Box::new(|_, member, _| (3_000, power(member, PowerState::On))));
    rig.run(32_000);
    assert_eq!(rig.call_times("read").len(), 1);
    rig.store.set_power_locked(&rig.names[0].clone(), true);
    rig.run(60_000);
    assert_eq!(rig.closed_records(), [("refused", ReasonCode::PowerLocked, false)]);
}

#[test]
fn an_intent_that_the_store_refuses_is_shown_and_audited() {
    let mut rig = with_failed_member(|_, _| PowerState::On);
    let refusal = CommitError::Refused(ReasonCode::HardwareMismatch);
    rig.commit_failures.push_back(("intent", refusal, false));
    rig.run(45_000);
    let verdict = rig.supervisor.decision().unwrap().verdict(&rig.names[0]).unwrap();
    assert_eq!(verdict.reasons(), [ReasonCode::HardwareMismatch].into());
    assert_eq!(rig.audit.last().unwrap().1.reason, Some(ReasonCode::HardwareMismatch));
}

#[test]
fn an_on_in_the_hold_ends_the_proof_although_no_pass_has_read_it_yet() {
    let mut rig = with_failed_member(|_, _| PowerState::On);
    rig.pass_delay = 2_000;
    rig.answers =
        Some(Box::new(|rig, member, _| match rig.call_times("send").first().map(|at| rig.now - at) {
            Some(..2_000) => (0, power(member, PowerState::Off)),
            None | Some(2_000..2_500) => (0, power(member, PowerState::On)),
            Some(_) => (0, bmc_error(ReasonCode::BmcUnreachable, true)),
        }));
    for end in (30_000..70_000).step_by(100) {
        rig.run(end);
        assert!(!rig.supervisor.may_recover(rig.boot(), &rig.names[0]), "at {end}");
    }
    assert_eq!(rig.closed_records(), [("success", ReasonCode::PoweredOff, true)]);
    assert!(!rig.is_fenced(0));
}

/// A pass can run after the permit is committed but before the request is sent. That pass must not mistake
/// the permit for an earlier power-off.
#[test]
fn the_own_permit_does_not_speak_against_the_own_send() {
    for (interval, slow) in [(1, 1_500), (1, 4_000), (2, 2_500), (5, 4_500)] {
        let mut rig = with_failed_member(on_until_sent(0))
            .with_limits(|l| l.pass_interval = Duration::from_secs(interval));
        rig.permit_delay = slow;
        rig.run(90_000);
        assert_eq!(rig.closed_records(), [("success", ReasonCode::PoweredOff, true)], "{interval} {slow}");
    }
}

#[test]
fn another_server_is_refused_and_left_alone() {
    for (reason, pause) in [
        (ReasonCode::UuidMismatch, 30_000),
        (ReasonCode::BmcUnreachable, 30_000),
        (ReasonCode::Credential, 60_000),
        (ReasonCode::IpmiAuth, 60_000),
    ] {
        let mut rig = with_failed_member(|_, _| PowerState::On);
        rig.answers = Some(Box::new(move |_, _, _| {
            let stranger = RawIdentity::LabName("apelora-other".into());
            let result = if reason == ReasonCode::UuidMismatch {
                Ok(Reported {
                    identity: stranger,
                    power: PowerState::Off,
                    is_tentative: false,
                    obstacle: None,
                    detail: String::new(),
                })
            } else {
                bmc_error(reason, false)
            };
            (0, result)
        }));
        rig.run(200_000);
        assert_eq!(rig.closed_records()[0], ("refused", reason, false));
        assert!(rig.call_times("send").is_empty() && !rig.is_fenced(0));
        let ends = rig.call_times("final");
        let again = rig.call_times("intent")[1] - ends[0];
        assert!((pause..pause + 5_000).contains(&again), "{reason}: again after {again}");
    }
}

#[test]
fn another_server_after_the_send_is_an_alarm() {
    let mut rig = with_failed_member(|_, _| PowerState::On);
    rig.answers = Some(Box::new(|rig, member, _| {
        let changed = !rig.call_times("send").is_empty();
        let name = if changed { "apelora-other".into() } else { format!("apelora-{member}") };
        let power = if changed { PowerState::Off } else { PowerState::On };
        (
            0,
            Ok(Reported {
                identity: RawIdentity::LabName(name),
                power,
                is_tentative: false,
                obstacle: None,
                detail: String::new(),
            }),
        )
    }));
    rig.run(60_000);
    assert_eq!(rig.closed_records(), [("failed", ReasonCode::UuidChanged, true)]);
}

#[test]
fn a_bmc_that_dies_after_the_send_proves_nothing() {
    let mut rig = with_failed_member(|_, _| PowerState::On);
    rig.answers = Some(Box::new(|rig, member, _| {
        let result = if rig.call_times("send").is_empty() {
            power(member, PowerState::On)
        } else {
            bmc_error(ReasonCode::BmcUnreachable, true)
        };
        (0, result)
    }));
    rig.run(120_000);
    assert_eq!(rig.closed_records(), [("failed", ReasonCode::ReadbackTimeout, true)]);
}

#[test]
fn a_starting_bmc_is_tried_again_within_the_permit() {
    let mut rig = with_failed_member(|_, _| PowerState::On);
    rig.answers = Some(Box::new(|rig, member, n| {
        let off = !rig.call_times("send").is_empty();
        (
            0,
            if n < 2 {
                bmc_error(ReasonCode::HttpStatus, true)
            } else {
                power(member, if off { PowerState::Off } else { PowerState::On })
            },
        )
    }));
    rig.run(60_000);
    assert_eq!(rig.closed_records(), [("success", ReasonCode::PoweredOff, true)]);
}

#[test]
fn seen_online_before_the_send_refuses_and_after_it_proves_nothing() {
    // The reading takes four seconds. Passes run every two seconds, so one notices the member's return before
    // the permit could be used.
    let mut rig =
        with_failed_member(|_, _| PowerState::On).with_limits(|l| l.pass_interval = Duration::from_secs(2));
    rig.answers = Some(Box::new(|_, member, _| (4_000, power(member, PowerState::On))));
    rig.run(30_500);
    assert_eq!(rig.call_times("intent").len(), 1);
    rig.set_status(0, "Online");
    rig.run(60_000);
    assert!(rig.call_times("send").is_empty());
    assert_eq!(rig.closed_records(), [("refused", ReasonCode::BackOnline, false)]);

    let mut rig =
        with_failed_member(
            |_, since| if since.is_some_and(|s| s > 15) { PowerState::Off } else { PowerState::On },
        );
    rig.run(31_000);
    assert_eq!(rig.call_times("send").len(), 1);
    rig.set_status(0, "Online");
    rig.run(36_000);
    rig.set_status(0, "Offline");
    rig.run(60_000);
    assert_eq!(rig.closed_records(), [("failed", ReasonCode::BackOnline, true)]);
    assert!(!rig.is_fenced(0));
    assert_eq!(rig.store.members[&rig.names[0]].incarnation.0, 2);
}

#[test]
fn seen_online_while_the_request_is_on_its_way_is_recorded_as_sent() {
    let mut rig =
        with_failed_member(on_until_sent(0)).with_limits(|l| l.pass_interval = Duration::from_secs(2));
    rig.send_delay = 8_000;
    rig.run(32_500);
    assert_eq!(rig.call_times("send").len(), 1);
    rig.set_status(0, "Online");
    rig.run(60_000);
    assert_eq!(rig.closed_records(), [("failed", ReasonCode::BackOnline, true)]);
    assert!(!rig.is_fenced(0));
}

#[test]
fn a_proof_that_the_store_learns_too_late_proves_nothing() {
    // The final commit fails and its answer is lost. Before the retry, the member comes Online and goes down
    // again.
    let mut rig = with_failed_member(on_until_sent(0));
    rig.commit_failures.push_back(("final", CommitError::Unavailable, false));
    let name = rig.names[0].clone();
    let mut finals = 0;
    rig.before = Some(Box::new(move |store, kind| {
        finals += usize::from(kind == "final");
        if finals == 2 {
            store.members.get_mut(&name).unwrap().incarnation.0 = 2;
        }
    }));
    rig.run(45_000);
    assert_eq!(rig.closed_records(), [("failed", ReasonCode::BackOnline, true)]);
    assert!(!rig.is_fenced(0));
}

#[test]
fn what_was_seen_counts_even_if_it_could_not_be_stored() {
    // The member is Online after the request, but the database does not store that before the record ends.
    let mut rig =
        with_failed_member(
            |_, since| if since.is_some_and(|s| s > 15) { PowerState::Off } else { PowerState::On },
        );
    rig.run(31_000);
    rig.set_status(0, "Online");
    (0..9).for_each(|_| rig.commit_failures.push_back(("observed", CommitError::Unavailable, false)));
    rig.run(36_000);
    rig.set_status(0, "Offline");
    rig.run(60_000);
    assert_eq!(rig.closed_records(), [("failed", ReasonCode::BackOnline, true)]);
    assert!(!rig.is_fenced(0));
}

#[test]
fn a_failed_reading_between_two_offs_starts_the_count_again() {
    let mut rig = with_failed_member(|_, _| PowerState::On);
    rig.answers = Some(Box::new(|rig, member, _| {
        let since = rig.call_times("send").first().map(|sent| rig.now - sent);
        let result = match since {
            None => power(member, PowerState::On),
            Some(750) => bmc_error(ReasonCode::BmcUnreachable, true),
            Some(_) => power(member, PowerState::Off),
        };
        (0, result)
    }));
    rig.run(60_000);
    assert_eq!(rig.call_times("final")[0] - rig.call_times("send")[0], 2_000, "Off again from 1 s on");
}

#[test]
fn the_permit_waits_for_a_look_after_the_opening() {
    let mut rig = with_failed_member(on_until_sent(0));
    rig.open_delay = 6_000;
    rig.run(60_000);
    // All guards hold in a pass at 35 s, but the BMC session opens only at 36 s.
    assert_eq!((rig.call_times("intent")[0], rig.call_times("permit")[0]), (30_000, 36_000));
    assert!(rig.call_times("look").contains(&36_000));
}

#[test]
fn a_look_that_began_before_the_reading_ended_gives_no_permit() {
    let mut overlaps = 0;
    for open_delay in (1_000..12_000).step_by(500) {
        let mut rig = with_failed_member(on_until_sent(0));
        (rig.open_delay, rig.pass_delay) = (open_delay, 2_000);
        rig.run(90_000);
        let (read_at, permit_at) = (rig.call_times("read")[0], rig.call_times("permit")[0]);
        overlaps += rig.call_times("look").iter().filter(|&&at| at < read_at && read_at < at + 2_000).count();
        assert!(permit_at >= read_at + 2_000, "read at {read_at}, permit at {permit_at}");
    }
    assert!(overlaps > 0);
}

#[test]
fn rows_that_were_read_before_the_own_write_ended_decide_nothing() {
    let mut rig = with_failed_member(on_until_sent(0));
    rig.pass_delay = 4_000;
    rig.run(120_000);
    assert_eq!(rig.closed_records(), [("success", ReasonCode::PoweredOff, true)]);
    assert!(rig.call_times("adopt").is_empty(), "the own record is not another leader's");
    assert_eq!(rig.call_times("intent").len(), 1);
}

#[test]
fn what_the_intent_excludes() {
    type Change = fn(&mut apelora_fencing::memory_store::MemoryStore, &apelora_fencing::MemberName);
    let changes: [Change; 4] = [
        |s, m| drop(s.confirm_off(Duration::ZERO, m, apelora_fencing::Incarnation(1), false)),
        |s, m| s.set_power_locked(m, true),
        |s, m| s.members.get_mut(m).unwrap().online = true,
        |s, m| s.members.get_mut(m).unwrap().distrusted = true,
    ];
    for change in changes {
        let mut rig = with_failed_member(|_, _| PowerState::On);
        let name = rig.names[0].clone();
        rig.before = Some(Box::new(move |store, kind| {
            if kind == "intent" {
                change(store, &name);
            }
        }));
        rig.run(31_000);
        assert_eq!(rig.call_times("intent").len(), 1);
        assert!(rig.store.records.is_empty() && rig.call_times("open").is_empty());
    }
}

#[test]
fn what_the_permit_excludes_for_the_last_time() {
    type Change = fn(&mut apelora_fencing::memory_store::MemoryStore, &apelora_fencing::MemberName);
    let changes: [(Change, ReasonCode); 4] = [
        (
            |s, m| drop(s.confirm_off(Duration::ZERO, m, apelora_fencing::Incarnation(1), false)),
            ReasonCode::PersonConfirmed,
        ),
        (|s, m| s.set_power_locked(m, true), ReasonCode::PowerLocked),
        (|s, m| s.members.get_mut(m).unwrap().online = true, ReasonCode::BackOnline),
        (|s, m| s.members.get_mut(m).unwrap().distrusted = true, ReasonCode::Distrusted),
    ];
    for (change, reason) in changes {
        let mut rig = with_failed_member(|_, _| PowerState::On);
        let name = rig.names[0].clone();
        rig.before = Some(Box::new(move |store, kind| {
            if kind == "permit" {
                change(store, &name);
            }
        }));
        rig.run(32_000);
        assert_eq!(rig.closed_records(), [("refused", reason, false)]);
        assert!(rig.call_times("send").is_empty());
        if reason == ReasonCode::PersonConfirmed {
            assert_eq!(rig.store.records[0].status, RecordStatus::Superseded);
        }
    }
}

#[test]
fn a_person_while_a_sent_power_off_is_read_changes_nothing_of_the_record() {
    let mut rig = with_failed_member(on_until_sent(20));
    rig.run(33_000);
    let name = rig.names[0].clone();
    let now = rig.db();
    rig.store.confirm_off(now, &name, apelora_fencing::Incarnation(1), true).unwrap();
    assert!(rig.is_fenced(0));
    rig.run(90_000);
    assert_eq!(rig.closed_records(), [("success", ReasonCode::PoweredOff, true)]);
    assert_eq!(rig.store.members[&name].proof.unwrap().kind, ProofKind::Person, "a person's word stays");
}

#[test]
fn an_edited_map_between_intent_and_permit_refuses() {
    let mut rig = with_failed_member(|_, _| PowerState::On);
    rig.map_after_intent = Some(lab_map(&rig.names, 1));
    rig.run(32_000);
    assert_eq!(rig.closed_records(), [("refused", ReasonCode::MappingChanged, false)]);
    assert!(rig.call_times("permit").is_empty());
    rig.run(60_000);
    assert_eq!(rig.call_times("send").len(), 1, "decided again with the new map");
}

#[test]
fn a_lost_answer_is_read_back_before_anything_else() {
    for (kind, made, reason) in [
        ("intent", true, Some(ReasonCode::CommitUnknown)),
        ("intent", false, None),
        ("permit", true, Some(ReasonCode::CommitUnknown)),
        ("permit", false, Some(ReasonCode::CommitUnknown)),
        ("final", true, Some(ReasonCode::PoweredOff)),
        ("final", false, Some(ReasonCode::PoweredOff)),
    ] {
        let mut rig = with_failed_member(on_until_sent(0));
        rig.commit_failures.push_back((kind, CommitError::Unknown, made));
        rig.run(34_000);
        let kinds: Vec<_> = rig.calls.iter().map(|c| c.kind).collect();
        let at = kinds.iter().position(|k| *k == kind).unwrap();
        let next = kinds[at + 1..].iter().find(|k| !["look", "renew"].contains(*k)).unwrap();
        assert_eq!(*next, "read back", "{kind} made: {made}");
        assert_eq!(rig.closed_records().first().map(|e| e.1), reason, "{kind} made: {made}");
        if reason == Some(ReasonCode::CommitUnknown) {
            assert!(rig.call_times("send").is_empty(), "{kind}: nothing is sent under a lost permit");
        }
    }
}

#[test]
fn a_result_is_kept_while_the_database_is_away() {
    let mut rig = with_failed_member(on_until_sent(0));
    rig.run(30_500);
    assert_eq!(rig.call_times("send").len(), 1);
    rig.database = false;
    rig.run(40_000);
    assert!(!rig.is_fenced(0), "nobody is fenced meanwhile");
    rig.database = true;
    rig.run(50_000);
    assert_eq!(rig.closed_records(), [("success", ReasonCode::PoweredOff, true)]);
    assert!(rig.is_fenced(0));
}

#[test]
fn a_dry_run_stops_before_the_permit() {
    let mut rig = Rig::with_settings(
        3,
        SupervisorSettings { allow_lab: true, dry_run: true, ..SupervisorSettings::default() },
    );
    rig.set_status(0, "Offline");
    rig.answers = Some(Box::new(|_, member, _| (0, power(member, PowerState::On))));
    rig.run(300_000);
    assert_eq!(rig.closed_records(), [("refused", ReasonCode::DryRun, false)]);
    assert!(rig.call_times("permit").is_empty() && rig.call_times("send").is_empty());
}

#[test]
fn the_loop_guard_holds_for_ten_minutes() {
    let mut rig = with_failed_member(|_, _| PowerState::On);
    rig.run(1_400_000);
    let sends = rig.call_times("send");
    assert!(sends.len() >= 2, "{sends:?}");
    assert!(sends.windows(2).all(|w| w[1] - w[0] >= 600_000 && w[1] - w[0] < 610_000), "{sends:?}");
}

#[test]
fn one_member_at_a_time() {
    let mut rig = Rig::new(5);
    rig.set_status(0, "Offline");
    rig.set_status(1, "Offline");
    rig.answers = Some(Box::new(|rig, member, _| {
        let sent = rig.calls.iter().any(|c| c.kind == "send" && c.member == member);
        (0, power(member, if sent { PowerState::Off } else { PowerState::On }))
    }));
    rig.run(60_000);
    let of = |kind: &str| rig.calls.iter().filter(|c| c.kind == kind).map(|c| c.at).collect::<Vec<_>>();
    assert_eq!(of("send").len(), 2);
    assert!(of("intent")[1] >= of("final")[0], "the second waits for the first's final outcome");
}

#[test]
fn a_shutdown_lock_that_cannot_be_released_ends_with_the_boot_time() {
    let mut rig = with_failed_member(on_until_sent(0));
    let (name, at) = (rig.names[0].clone(), rig.db());
    rig.before =
        Some(Box::new(move |store, _| store.members.get_mut(&name).unwrap().shutdown_lock = Some(at)));
    rig.run(1_199_000);
    assert!(rig.call_times("send").is_empty());
    rig.run(1_220_000);
    assert!(rig.is_fenced(0));
}

#[test]
fn a_dead_bmc_is_tried_for_ever_but_the_pauses_between_are_audited_ten_times() {
    let mut rig = with_failed_member(|_, _| PowerState::On);
    rig.answers = Some(Box::new(|_, _, _| (0, bmc_error(ReasonCode::BmcUnreachable, true))));
    rig.run(3 * 3_600_000);
    assert!(rig.closed_records().len() > 100);
    assert_eq!(rig.audit.iter().filter(|(_, row)| row.record.is_none()).count(), 10);
}
