//! Tests what happens if a second member falls silent right after a power-off.

use apelora_fencing::ReasonCode;
use apelora_fencing::obstacle::Obstacle;
use apelora_fencing::proof::PowerState;
use apelora_fencing::write::AuditAction;
use apelora_leader::supervisor::SupervisorSettings;

use super::rig::{Rig, START, power};

/// Sets up four members. `m000` fails and is proven off at 31 s, but its BMC may have switched off `m001`
/// instead.
fn with_switched_off_member() -> Rig {
    let mut rig = Rig::new(4);
    rig.run(1_000);
    rig.set_status(0, "Offline");
    rig.answers = Some(Box::new(|rig, member, _| {
        let sent = rig.calls.iter().any(|call| call.kind == "send" && call.member == member);
        (0, power(member, if sent { PowerState::Off } else { PowerState::On }))
    }));
    while rig.call_times("send").is_empty() {
        rig.run(rig.now + 10);
    }
    rig
}

fn obstacle(rig: &Rig) -> Option<Obstacle> {
    rig.supervisor.recovery_obstacle(rig.boot(), &rig.names[0])
}

/// Simulates until `end`, asserting that instance restarts stay blocked.
fn assert_blocked_until(rig: &mut Rig, end: u64) {
    while rig.now < end {
        assert_ne!(obstacle(rig), None, "at {} ms", rig.now);
        rig.run(rig.now + 100);
    }
}

fn withdrawn(rig: &Rig) -> Vec<Option<ReasonCode>> {
    let rows = rig.audit.iter().map(|(_, row)| row);
    rows.filter(|row| row.action == AuditAction::ProofWithdrawn).map(|row| row.reason).collect()
}

#[test]
fn it_holds_the_recovery_at_once_and_ends_the_proof_when_it_is_offline() {
    let mut rig = with_switched_off_member();
    rig.server(1).answers = Some(false);
    let sent = rig.now;
    assert_blocked_until(&mut rig, sent + 15_000);
    assert_eq!(obstacle(&rig), Some(Obstacle::FellSilent("m001".into())));
    assert!(rig.is_fenced(0), "m001 may still answer again");
    rig.set_status(1, "Offline");
    rig.server(1).last_heartbeat = START + sent;
    assert_blocked_until(&mut rig, sent + 700_000);
    assert_eq!(withdrawn(&rig), [Some(ReasonCode::AnotherFellSilent)]);
    assert!(!rig.is_fenced(0));
    assert!((0..2).all(|m| rig.store.members[&rig.names[m]].distrusted), "both entries are in doubt");
    assert_eq!(rig.call_times("send").len(), 1, "nobody is switched off by a map in doubt");
}

/// The leader cancels a prepared power-off when it starts to doubt the BMC map.
///
/// The doubt arises because `m001` stops answering right after `m000` is switched off.
#[test]
fn a_power_off_in_preparation_ends_with_the_doubt() {
    let mut rig = Rig::new(6);
    rig.answers = Some(Box::new(|rig, member, _| {
        let sent = rig.calls.iter().any(|call| call.kind == "send" && call.member == member);
        (0, power(member, if sent { PowerState::Off } else { PowerState::On }))
    }));
    rig.run(1_000);
    rig.set_status(0, "Offline");
    rig.run(11_000);
    rig.set_status(1, "Offline");
    rig.server(1).answers = Some(true);
    rig.open_delay = 1_000;
    while rig.call_times("intent").len() < 2 {
        rig.run(rig.now + 10);
    }
    assert!(rig.is_fenced(0));
    rig.server(1).answers = Some(false);
    rig.run(rig.now + 60_000);
    assert_eq!(withdrawn(&rig), [Some(ReasonCode::AnotherFellSilent)]);
    assert_eq!(rig.call_times("send").len(), 1, "only m000");
}

#[test]
fn the_next_leader_knows_it_by_the_heartbeat() {
    let mut rig = with_switched_off_member();
    let sent = rig.now;
    rig.run(sent + 2_000);
    assert!(rig.is_fenced(0));
    rig.server(1).answers = Some(false);
    rig.set_status(1, "Offline");
    rig.server(1).last_heartbeat = START + sent - 4_000;
    rig.elect(SupervisorSettings { allow_lab: true, ..SupervisorSettings::default() });
    assert_blocked_until(&mut rig, sent + 100_000);
    assert_eq!(withdrawn(&rig), [Some(ReasonCode::AnotherFellSilent)]);
}

#[test]
fn the_next_leader_waits_for_a_member_that_is_silent_and_not_offline_yet() {
    let mut rig = with_switched_off_member();
    let sent = rig.now;
    rig.server(1).answers = Some(false);
    rig.run(sent + 2_000);
    assert!(rig.is_fenced(0));
    // The old leader released the lease, so the new one starts a pass before the cluster reports m001 as
    // Offline.
    rig.elect(SupervisorSettings { allow_lab: true, ..SupervisorSettings::default() });
    assert_blocked_until(&mut rig, sent + 20_000);
    rig.set_status(1, "Offline");
    rig.server(1).last_heartbeat = START + sent;
    assert_blocked_until(&mut rig, sent + 100_000);
    assert_eq!(withdrawn(&rig), [Some(ReasonCode::AnotherFellSilent)]);
}

#[test]
fn a_moment_of_silence_holds_the_recovery_for_that_moment() {
    let mut rig = with_switched_off_member();
    rig.server(1).answers = Some(false);
    let sent = rig.now;
    assert_blocked_until(&mut rig, sent + 9_000);
    rig.server(1).answers = None;
    rig.run(sent + 16_000);
    assert_eq!(obstacle(&rig), None);
    assert_eq!(withdrawn(&rig), []);
}

#[test]
fn a_member_whose_address_is_closed_for_good_holds_it_for_a_minute() {
    let mut rig = with_switched_off_member();
    rig.server(1).answers = Some(false);
    let sent = rig.now;
    assert_blocked_until(&mut rig, sent + 60_000);
    rig.run(sent + 71_000);
    assert_eq!(obstacle(&rig), None, "the cluster lists it Online all the time");
    assert_eq!(withdrawn(&rig), []);
}

#[test]
fn a_member_that_failed_before_contradicts_nothing() {
    let mut rig = Rig::new(5);
    rig.set_status(0, "Offline");
    rig.set_status(1, "Offline");
    rig.answers = Some(Box::new(|rig, member, _| {
        let sent = rig.calls.iter().any(|call| call.kind == "send" && call.member == member);
        (0, power(member, if sent { PowerState::Off } else { PowerState::On }))
    }));
    rig.run(60_000);
    assert!(rig.is_fenced(0) && rig.is_fenced(1));
    assert_eq!(obstacle(&rig), None);
    rig.elect(SupervisorSettings { allow_lab: true, ..SupervisorSettings::default() });
    rig.run(70_000);
    assert_eq!(obstacle(&rig), None, "nor for the next leader");
    assert_eq!(withdrawn(&rig), []);
}

/// A proof stays valid when Incus briefly lists other, healthy members as Offline.
///
/// Incus does that after its database leader changes. Right after a power-off, it can look as if the wrong
/// server had been switched off.
#[test]
fn a_false_picture_of_the_cluster_ends_no_proof() {
    for asked in [true, false] {
        let mut rig = with_switched_off_member();
        let sent = rig.now;
        if !asked {
            (1..4).for_each(|m| rig.server(m).is_unprobed = true);
        }
        rig.run(sent + 20_000);
        assert_eq!(obstacle(&rig), None);
        rig.database_leader = Some("m002".into());
        for m in [1, 2] {
            rig.set_status(m, "Offline");
            rig.server(m).answers = Some(true);
            rig.server(m).last_heartbeat = START + sent;
        }
        rig.run(sent + 25_000);
        rig.set_status(1, "Online");
        rig.set_status(2, "Online");
        rig.run(sent + 36_000);
        assert_eq!(obstacle(&rig), None, "asked: {asked}");
        assert_eq!(withdrawn(&rig), [], "asked: {asked}");
        assert_eq!(rig.store.members[&rig.names[0]].incarnation.0, 1, "and its own heartbeat is the old one");
        assert!((0..4).all(|m| !rig.store.members[&rig.names[m]].distrusted));
    }
}

/// The cluster never lists an evacuated member as Offline, so only direct requests to the member reveal its
/// failure.
#[test]
fn an_evacuated_member_that_stays_silent_ends_the_proof() {
    let mut rig = with_switched_off_member();
    let sent = rig.now;
    rig.set_status(1, "Evacuated");
    assert_blocked_until(&mut rig, sent + 700_000);
    assert_eq!(withdrawn(&rig), [Some(ReasonCode::AnotherFellSilent)]);
}

/// If an evacuated member never answered this leader, it may have been off for days. Its silence is therefore
/// no sign that the wrong server was switched off.
#[test]
fn an_evacuated_member_that_never_answered_this_leader_ends_no_proof() {
    let mut rig = with_switched_off_member();
    let sent = rig.now;
    rig.run(sent + 2_000);
    rig.set_status(1, "Evacuated");
    rig.elect(SupervisorSettings { allow_lab: true, ..SupervisorSettings::default() });
    rig.run(sent + 700_000);
    assert_eq!((withdrawn(&rig), obstacle(&rig)), (vec![], None));
}
