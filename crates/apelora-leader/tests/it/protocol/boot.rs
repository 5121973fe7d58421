//! Tests that no member is switched off while it boots. The tests use the timings of real servers.

use apelora_fencing::cluster_view::ViewError;
use apelora_fencing::proof::PowerState;
use apelora_fencing::stored_rows::Boot;
use apelora_fencing::{Limits, ReasonCode};
use apelora_leader::supervisor::SupervisorSettings;

use super::rig::{Rig, START, bmc_error, power};

const BOOT: u64 = Limits::PRODUCTION.boot_time.as_secs() * 1_000;

/// Returns the current power state of `member`, considering both manual switching and the supervisor's
/// power-offs.
///
/// `switched` lists the manual changes as pairs of time and new power state.
fn power_of(rig: &Rig, member: &str, switched: &[(u64, PowerState)]) -> PowerState {
    let by_hand = switched.iter().rfind(|(at, _)| *at <= rig.now);
    let sent = rig.calls.iter().rfind(|call| call.kind == "send" && call.member == member);
    match (by_hand, sent) {
        (Some((at, _)), Some(call)) if call.at >= *at => PowerState::Off,
        (Some((_, power_state)), _) => *power_state,
        (None, Some(_)) => PowerState::Off,
        (None, None) => PowerState::On,
    }
}

/// Sets up three members. `m000` hangs and is switched off at 30 s. Its later power changes are listed in
/// `switched`.
fn switched_on_again(switched: Vec<(u64, PowerState)>) -> Rig {
    let mut rig = Rig::new(3);
    rig.set_status(0, "Offline");
    rig.answers = Some(Box::new(move |rig, member, _| (0, power(member, power_of(rig, member, &switched)))));
    rig
}

fn comes_back(rig: &mut Rig, at: u64) {
    rig.run(at);
    rig.server(0).started = Some(START + at - 60_000);
    rig.set_status(0, "Online");
    rig.run(at + 30_000);
}

#[test]
fn measured_boots_are_survived() {
    for took in [100, 550, 650, 820, 1_190] {
        let mut rig = switched_on_again(vec![(100_000, PowerState::On)]);
        comes_back(&mut rig, 100_000 + took * 1_000);
        assert_eq!(rig.call_times("send"), [30_000], "a boot of {took} s");
        let row = &rig.store.members[&rig.names[0]];
        assert!(row.online && row.boot == Boot::No, "ended by Online: {row:?}");
    }
}

#[test]
fn a_server_that_hangs_is_switched_off_right_after_the_end() {
    let mut rig = switched_on_again(vec![(100_000, PowerState::On)]);
    rig.run(100_000 + BOOT + 60_000);
    let sends = rig.call_times("send");
    assert_eq!(sends.len(), 2);
    assert!((BOOT..BOOT + 20_000).contains(&(sends[1] - 100_000)), "{sends:?}");
    assert!(rig.is_fenced(0));
}

#[test]
fn a_boot_longer_than_the_time_needs_a_power_lock() {
    for locked in [false, true] {
        let mut rig = switched_on_again(vec![(100_000, PowerState::On)]);
        rig.run(90_000);
        let name = rig.names[0].clone();
        rig.store.set_power_locked(&name, locked);
        comes_back(&mut rig, 1_400_000);
        assert_eq!(rig.call_times("send").len(), if locked { 1 } else { 2 });
    }
}

#[test]
fn every_start_of_a_firmware_update_begins_the_time_anew() {
    // The server boots four times in 26 minutes. In between, it is off for less than a minute each time.
    let mut switched = Vec::new();
    for start in [100, 460, 880, 1_300] {
        switched.extend([(start * 1_000 - 35_000, PowerState::Off), (start * 1_000, PowerState::On)]);
    }
    let mut rig = switched_on_again(switched);
    comes_back(&mut rig, 1_660_000);
    assert_eq!(rig.call_times("send"), [30_000]);
    assert!(rig.store.members[&rig.names[0]].online);
}

#[test]
fn a_person_ends_the_time_of_a_server_that_hangs() {
    let mut rig = switched_on_again(vec![(100_000, PowerState::On)]);
    rig.run(300_000);
    let name = rig.names[0].clone();
    assert!(rig.store.end_boot(&name));
    assert!(!rig.store.end_boot(&name), "once");
    rig.run(700_000);
    // The minimum of ten minutes between two power-offs still applies.
    let sends = rig.call_times("send");
    assert_eq!(sends.len(), 2);
    assert!((630_000..640_000).contains(&sends[1]), "{sends:?}");
}

#[test]
fn a_new_leader_does_not_move_the_end() {
    let mut rig = switched_on_again(vec![(100_000, PowerState::On)]);
    for at in [105_000, 400_000, 1_200_000] {
        rig.run(at);
        rig.elect(SupervisorSettings { allow_lab: true, ..SupervisorSettings::default() });
    }
    rig.run(100_000 + BOOT + 60_000);
    let sends = rig.call_times("send");
    assert_eq!(sends.len(), 2);
    // The second leader is elected before the On was read, and first waits out the lease's safety margin.
    assert!((BOOT..BOOT + 30_000).contains(&(sends[1] - 100_000)), "{sends:?}");
}

#[test]
fn a_change_of_the_worker_alone_starts_no_boot_time() {
    let mut rig = switched_on_again(vec![]);
    rig.run(10_000);
    rig.elect(SupervisorSettings { allow_lab: true, ..SupervisorSettings::default() });
    rig.run(60_000);
    assert_eq!(rig.call_times("send"), [40_000], "the grace of the new leader, and nothing else");
    assert_eq!(rig.store.members[&rig.names[0]].boot, Boot::WasOff);
}

/// All six members lose power. The cluster answers again at `back`, but `m000` and `m001` are still down.
fn outage(back: u64, switched: Vec<(u64, PowerState)>) -> Rig {
    let mut rig = Rig::new(6);
    rig.answers = Some(Box::new(move |rig, member, _| {
        let of_it: &[_] = if member == "m000" { &switched } else { &[] };
        (0, power(member, power_of(rig, member, of_it)))
    }));
    rig.run(6_000);
    rig.view = Err(ViewError::Unreadable("no answer".into()));
    rig.run(back);
    rig.view = Ok(());
    (0..2).for_each(|m| rig.set_status(m, "Offline"));
    (0..2).for_each(|m| rig.server(m).last_heartbeat = START + 6_000);
    (2..6).for_each(|m| rig.server(m).started = Some(START + back - 60_000));
    rig
}

#[test]
fn after_an_outage_each_member_has_its_own_boot_time() {
    // Power-on can be delayed by up to ten minutes, and the slowest real boot took 820 s.
    let on = 300_000 + 600_000;
    let mut rig = outage(300_000, vec![(7_000, PowerState::Off), (on, PowerState::On)]);
    rig.run(on + 820_000);
    assert!(rig.calls.iter().all(|call| (call.kind, call.member.as_str()) != ("send", "m000")));
    rig.set_status(0, "Online");
    rig.run(on + 900_000);
    assert!(rig.store.members[&rig.names[0]].online);
    // The other member hangs. Its BMC reads On from the start, so its boot time counts from the first
    // reading.
    let sends: Vec<_> = rig.calls.iter().filter(|call| call.kind == "send").collect();
    assert_eq!(sends.len(), 1);
    assert_eq!(sends[0].member, "m001");
    assert!((BOOT..BOOT + 60_000).contains(&(sends[0].at - 300_000)), "{sends:?}");
}

#[test]
fn a_bmc_that_starts_late_does_not_shorten_the_boot_time() {
    let mut rig = outage(100_000, vec![]);
    let mut inner = rig.answers.take().unwrap();
    rig.answers = Some(Box::new(move |rig, member, n| match member {
        "m000" if rig.now < 400_000 => (0, bmc_error(ReasonCode::BmcUnreachable, true)),
        _ => inner(rig, member, n),
    }));
    rig.run(400_000 + 1_190_000);
    let sent = |rig: &Rig| rig.calls.iter().find(|c| c.kind == "send" && c.member == "m000").map(|c| c.at);
    assert_eq!(sent(&rig), None);
    rig.run(400_000 + BOOT + 130_000);
    assert!(sent(&rig).is_some(), "and then it hangs");
}

#[test]
fn an_outage_is_known_to_a_leader_that_was_away_itself() {
    // The worker starts together with the members and has never seen the cluster before.
    let mut rig = outage(100_000, vec![]);
    rig.elect(SupervisorSettings { allow_lab: true, ..SupervisorSettings::default() });
    rig.run(160_000);
    assert_eq!(rig.store.members[&rig.names[0]].boot.as_str(), Some("since"));
    rig.run(100_000 + BOOT - 60_000);
    assert!(rig.call_times("send").is_empty());
}

#[test]
fn a_member_that_is_off_after_an_outage_is_proven_by_reading() {
    let mut rig = outage(100_000, vec![(7_000, PowerState::Off)]);
    rig.run(220_000);
    assert!(rig.is_fenced(0) && !rig.is_fenced(1));
    assert!(rig.call_times("send").is_empty());
}

#[test]
fn an_off_that_was_read_before_a_refused_send_is_remembered() {
    // The BMC reads Off, and the permit cannot be stored. Then somebody switches the server on.
    let mut rig = Rig::new(3);
    rig.set_status(0, "Offline");
    rig.answers = Some(Box::new(|_, member, n| {
        (0, power(member, if n == 0 { PowerState::Off } else { PowerState::On }))
    }));
    rig.commit_failures.push_back(("permit", apelora_fencing::write::CommitError::Unavailable, false));
    rig.run(200_000);
    assert_eq!(rig.closed_records()[0], ("refused", ReasonCode::StoreUnreadable, false));
    assert!(rig.call_times("send").is_empty(), "it boots");
    assert_eq!(rig.store.members[&rig.names[0]].boot.as_str(), Some("since"));
}

/// The leader remembers an Off reading that it could not store during a database outage.
#[test]
fn an_off_that_could_not_be_stored_at_once_is_remembered_without_heartbeats() {
    let mut rig = Rig::with_drill(3);
    rig.answers = Some(Box::new(|rig, member, _| {
        let is_off = member == "m000" && (12_000..30_000).contains(&rig.now);
        (0, power(member, if is_off { PowerState::Off } else { PowerState::On }))
    }));
    rig.run(12_000);
    rig.database = false;
    rig.server(0).hides_heartbeat = true;
    rig.set_status(0, "Offline");
    rig.run(24_000);
    rig.database = true;
    rig.run(300_000);
    assert!(rig.call_times("send").is_empty(), "it boots");
    assert_eq!(rig.store.members[&rig.names[0]].boot.as_str(), Some("since"));
}

/// The periodic BMC check reads Off and then On before the leader knows that the member is down.
#[test]
fn a_power_cut_that_ends_before_the_member_counts_as_away_is_a_boot() {
    for (offline_at, database_away) in [(27_000, None), (21_000, Some((20_500, 35_000)))] {
        let mut rig = Rig::with_drill(3);
        rig.answers = Some(Box::new(|rig, member, _| {
            let is_off = member == "m000" && rig.now < 20_000;
            (0, power(member, if is_off { PowerState::Off } else { PowerState::On }))
        }));
        let (away, back) = database_away.unwrap_or((offline_at, offline_at));
        rig.run(away);
        rig.database = database_away.is_none();
        rig.run(offline_at);
        rig.set_status(0, "Offline");
        rig.server(0).last_heartbeat = START + 5_000;
        rig.run(back);
        rig.database = true;
        let reads = rig.calls.iter().filter(|c| c.kind == "read" && c.member == "m000").map(|c| c.at);
        let reads: Vec<_> = reads.collect();
        assert!(reads.iter().any(|at| *at < 20_000) && reads.iter().any(|at| *at > 20_000), "{reads:?}");
        rig.run(300_000);
        assert!(rig.call_times("send").is_empty(), "it boots: {reads:?}");
        assert_eq!(rig.store.members[&rig.names[0]].boot.as_str(), Some("since"));
    }
}

#[test]
fn a_second_request_is_not_sent_to_a_server_that_was_switched_on_again() {
    let mut rig = Rig::new(3);
    rig.set_status(0, "Offline");
    rig.send = apelora_fencing::proof::SendAnswer::Unanswered;
    // The first request works, but a power restore policy switches the server on half a second later.
    rig.answers = Some(Box::new(|rig, member, _| {
        let is_off = rig.call_times("send").first().is_some_and(|sent| rig.now < sent + 500);
        (0, power(member, if is_off { PowerState::Off } else { PowerState::On }))
    }));
    rig.run(300_000);
    assert_eq!(rig.call_times("send").len(), 1);
    assert_eq!(rig.closed_records(), [("failed", ReasonCode::CameBackOn, true)]);
}
