//! Tests whether a proof stays valid after a period in which no leader could observe the member.

use apelora_fencing::bmc_map::MapState;
use apelora_fencing::obstacle::Obstacle;
use apelora_fencing::proof::PowerState;
use apelora_fencing::write::AuditAction;
use apelora_leader::supervisor::SupervisorSettings;

use super::rig::{Rig, START, power};

fn settings() -> SupervisorSettings {
    SupervisorSettings { allow_lab: true, ..SupervisorSettings::default() }
}

/// Sets up a rig in which `m000` is proven off at 31 s. `runs` says whether its server is running at a given
/// time.
fn fenced(runs: fn(u64) -> bool) -> Rig {
    let mut rig = Rig::new(3);
    rig.set_status(0, "Offline");
    rig.answers = Some(Box::new(move |rig, member, _| {
        let sent = rig.calls.iter().rfind(|call| call.kind == "send" && call.member == member);
        let is_on = sent.is_none_or(|call| runs(rig.now) && !runs(call.at));
        (0, power(member, if is_on { PowerState::On } else { PowerState::Off }))
    }));
    rig.run(40_000);
    assert!(rig.is_fenced(0));
    assert_eq!(rig.supervisor.recovery_obstacle(rig.boot(), &rig.names[0]), None);
    rig
}

/// Simulates 44 s without a leader, then elects a new leader.
fn run_without_leader(rig: &mut Rig) {
    rig.now += 44_000;
    rig.elect(settings());
}

/// Simulates until the instances of `m000` may be restarted, and returns that time; `None` if `end` comes
/// first.
fn may_recover_from(rig: &mut Rig, end: u64) -> Option<u64> {
    let name = rig.names[0].clone();
    while rig.now < end {
        if rig.supervisor.may_recover(rig.boot(), &name) {
            return Some(rig.now);
        }
        rig.run(rig.now + 100);
    }
    None
}

#[test]
fn a_member_that_was_not_back_stays_proven_off() {
    let mut rig = fenced(|_| false);
    run_without_leader(&mut rig);
    let elected = rig.now;
    let from = may_recover_from(&mut rig, elected + 60_000).unwrap();
    assert!(from - elected <= 6_000, "one reading of its BMC later: {from}");
    assert_eq!(rig.store.members[&rig.names[0]].incarnation.0, 1);
    assert_eq!(rig.call_times("send").len(), 1);
}

#[test]
fn a_member_that_was_back_unseen_needs_a_new_proof() {
    // The member returns at 50 s and gets an instance. At 70 s it is cut off but keeps running.
    let mut rig = fenced(|now| now >= 50_000);
    run_without_leader(&mut rig);
    rig.server(0).last_heartbeat = START + 70_000;
    let elected = rig.now;
    let from = may_recover_from(&mut rig, elected + 120_000).unwrap();
    assert_eq!(rig.call_times("send").len(), 2, "switched off again, because it was back in between");
    assert!(from > *rig.call_times("send").last().unwrap());
    assert!(from - elected >= 30_000, "not before the grace: {from}");
    assert_eq!(rig.store.members[&rig.names[0]].incarnation.0, 2);
}

#[test]
fn without_a_readable_heartbeat_only_the_leader_that_watched_relies_on_the_proof() {
    let mut rig = fenced(|_| false);
    rig.server(0).hides_heartbeat = true;
    rig.run(60_000);
    assert!(rig.supervisor.may_recover(rig.boot(), &rig.names[0].clone()), "it has watched since the proof");
    run_without_leader(&mut rig);
    let elected = rig.now;
    let from = may_recover_from(&mut rig, elected + 200_000).unwrap();
    // No leader saw the member Online, so a second power-off is still blocked for ten minutes. Instead, two
    // Off readings a minute apart prove it off.
    assert_eq!(rig.call_times("send").len(), 1);
    assert!((90_000..100_000).contains(&(from - elected)), "{from}");
}

#[test]
fn a_proof_without_a_stored_heartbeat_lapses_and_is_made_anew() {
    let mut rig = fenced(|_| false);
    let name = rig.names[0].clone();
    rig.store.members.get_mut(&name).unwrap().heartbeat = None;
    run_without_leader(&mut rig);
    let (elected, audited) = (rig.now, rig.audit.len());
    let from = may_recover_from(&mut rig, elected + 200_000).unwrap();
    assert!(from - elected >= 60_000, "only after two Off readings a minute apart: {from}");
    let actions = rig.audit[audited..].iter().map(|(_, row)| row.action);
    let about_proofs: Vec<_> =
        actions.filter(|action| ![AuditAction::BmcChecked, AuditAction::PowerOff].contains(action)).collect();
    assert_eq!(about_proofs, [AuditAction::ProofLapsed, AuditAction::Fenced]);
    assert_eq!(rig.call_times("send").len(), 1);
    assert!(rig.store.members[&name].heartbeat.is_some(), "the next leader keeps this proof");
}

#[test]
fn a_boot_that_nobody_saw_is_not_cut_short() {
    // A person switches the server on at 60 s. It is still booting, so the cluster has seen no new heartbeat.
    for hides_heartbeat in [false, true] {
        let mut rig = fenced(|now| now >= 60_000);
        rig.server(0).hides_heartbeat = hides_heartbeat;
        run_without_leader(&mut rig);
        let elected = rig.now;
        assert_eq!(may_recover_from(&mut rig, elected + 1_000_000), None, "mute: {hides_heartbeat}");
        assert_eq!(rig.call_times("send").len(), 1, "mute: {hides_heartbeat}");
    }
}

#[test]
fn a_return_while_the_cluster_cannot_be_read_ends_the_proof() {
    let mut rig = fenced(|now| now >= 41_000);
    rig.view = Err(apelora_fencing::cluster_view::ViewError::Empty);
    rig.run(70_000);
    rig.server(0).last_heartbeat = START + 60_000;
    rig.view = Ok(());
    rig.run(76_000);
    let obstacle = rig.supervisor.recovery_obstacle(rig.boot(), &rig.names[0]);
    assert_eq!(obstacle, Some(Obstacle::NotProven));
    assert!(!rig.is_fenced(0));
}

#[test]
fn a_return_is_noted_before_the_database_can_take_it() {
    let mut rig = fenced(|_| true);
    rig.database = false;
    rig.run(42_000);
    rig.server(0).last_heartbeat = START + 41_000;
    rig.run(47_000);
    let obstacle = rig.supervisor.recovery_obstacle(rig.boot(), &rig.names[0]);
    assert_eq!(obstacle, Some(Obstacle::NotProven), "the heartbeat is another one");
    rig.database = true;
    rig.run(56_000);
    assert_eq!(rig.store.members[&rig.names[0]].incarnation.0, 2);
}

/// Before restarting a fenced member's instances, a new leader must reread that member's BMC. While the BMC
/// map is invalid, it cannot tell whether there is a BMC to read, so it must wait.
#[test]
fn the_next_leader_restarts_nothing_while_the_map_is_invalid() {
    let mut rig = fenced(|_| false);
    let valid = std::mem::replace(&mut rig.map, MapState::Invalid);
    rig.elect(settings());
    rig.run(rig.now + 20_000);
    let obstacle = |rig: &Rig| rig.supervisor.recovery_obstacle(rig.boot(), &rig.names[0]);
    assert_eq!(obstacle(&rig), Some(Obstacle::InvalidMap));
    rig.map = valid;
    rig.run(rig.now + 30_000);
    assert_eq!(obstacle(&rig), None);
}
