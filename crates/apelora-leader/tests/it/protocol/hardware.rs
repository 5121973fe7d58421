//! Tests the comparison of a member's hardware with the BMC map.

use apelora_fencing::decision_input::HardwareMatch;
use apelora_fencing::identity::{OwnUuid, RawIdentity};
use apelora_fencing::obstacle::Obstacle;
use apelora_fencing::proof::{PowerState, Reported};
use apelora_fencing::proof_kind::ProofKind;
use apelora_fencing::write::AuditAction;
use apelora_fencing::{Limits, ReasonCode};
use apelora_leader::event::BmcError;
use apelora_leader::supervisor::SupervisorSettings;

use super::rig::Rig;
use crate::data::{redfish_map, uuid};

/// Sets up three members. The BMC map points member `i` to the BMC of server `mapped[i]`.
///
/// Member `i` reports the hardware UUID of server `reported[i]`.
fn rig(mapped: [u8; 3], reported: [Option<u8>; 3], settings: SupervisorSettings) -> Rig {
    let mut rig = Rig::with_settings(3, settings);
    rig.map = redfish_map(&rig.names, &mapped, 0);
    for (m, server) in reported.into_iter().enumerate() {
        rig.server(m).hardware = server.map_or(OwnUuid::Missing, |server| OwnUuid::Known(uuid(server)));
    }
    rig.answers = Some(Box::new(move |rig, member, _| {
        let m = rig.names.iter().position(|name| name.as_str() == member).unwrap();
        let off = rig.calls.iter().any(|call| call.kind == "send" && call.member == member);
        let power = if off { PowerState::Off } else { PowerState::On };
        let identity = RawIdentity::Text(uuid(mapped[m]).to_string());
        (0, Ok(Reported { identity, power, is_tentative: false, obstacle: None, detail: String::new() }))
    }));
    rig
}

/// Makes `m000` fail after it has reported its hardware UUID, then simulates eleven minutes.
fn fail(rig: &mut Rig) {
    rig.run(6_000);
    rig.set_status(0, "Offline");
    rig.run(660_000);
}

#[test]
fn the_mapped_hardware_is_switched_off() {
    let mut rig = rig([1, 2, 3], [Some(1), Some(2), Some(3)], SupervisorSettings::default());
    fail(&mut rig);
    assert!(rig.is_fenced(0));
    assert_eq!(rig.supervisor.world().unwrap().members[0].hardware, HardwareMatch::Verified);
}

#[test]
fn exchanged_entries_are_neither_sent_to_nor_believed() {
    let mut rig = rig([2, 1, 3], [Some(1), Some(2), Some(3)], SupervisorSettings::default());
    fail(&mut rig);
    assert!(
        rig.call_times("send").is_empty()
            && rig.call_times("intent").is_empty()
            && rig.call_times("read").is_empty()
    );
    let reasons = |m: usize| rig.supervisor.decision().unwrap().verdicts[m].reasons();
    assert!((0..2).all(|m| reasons(m).contains(&ReasonCode::HardwareMismatch)));
    assert!(!reasons(2).contains(&ReasonCode::HardwareMismatch), "the third entry is right");
}

/// Two BMC map entries are swapped, and one of these members fails before reporting its UUID. The swap is
/// still detected: the other member reports the UUID that the map lists for the failed member.
#[test]
fn exchanged_entries_are_found_by_the_neighbour_alone() {
    let mut rig = rig([2, 1, 3], [None, Some(2), Some(3)], SupervisorSettings::default());
    fail(&mut rig);
    assert!(rig.call_times("send").is_empty() && rig.call_times("read").is_empty());
    assert_eq!(rig.supervisor.world().unwrap().members[0].hardware, HardwareMatch::Different);
}

#[test]
fn the_drill_names_exchanged_entries_by_day() {
    let mut rig = rig([2, 1, 3], [Some(1), Some(2), Some(3)], SupervisorSettings::default());
    rig.limits = Limits::PRODUCTION;
    rig.elect(SupervisorSettings::default());
    rig.run(60_000);
    let found = |m: usize| {
        let rows = rig.audit.iter().map(|(_, row)| row);
        let mut of_it =
            rows.filter(|row| row.action == AuditAction::BmcChecked && row.member == rig.names[m]);
        of_it.next_back().map(|row| row.reason)
    };
    assert_eq!(found(0), Some(Some(ReasonCode::HardwareMismatch)));
    assert_eq!(found(1), Some(Some(ReasonCode::HardwareMismatch)));
    assert_eq!(found(2), Some(None));
}

#[test]
fn hardware_that_cannot_be_compared_is_switched_off_unless_that_is_forbidden() {
    // A UUID that cannot be read, or that two members share, does not identify a server.
    for reported in [[None, Some(2), Some(3)], [Some(1), Some(1), Some(3)]] {
        for verified_only in [false, true] {
            let mut rig = rig(
                [1, 2, 3],
                reported,
                SupervisorSettings { verified_only, ..SupervisorSettings::default() },
            );
            fail(&mut rig);
            assert_eq!(rig.is_fenced(0), !verified_only, "{reported:?}");
            let facts = &rig.supervisor.world().unwrap().members[0];
            assert_eq!(facts.hardware, HardwareMatch::Unverified, "{reported:?}");
        }
    }
}

#[test]
fn a_member_on_other_hardware_is_another_member() {
    let mut rig = rig([1, 2, 3], [Some(1), Some(2), Some(3)], SupervisorSettings::default());
    rig.run(6_000);
    // Between two passes, the server is replaced by new hardware with the same name.
    rig.server(0).hardware = OwnUuid::Known(uuid(9));
    rig.run(16_000);
    let name = rig.names[0].clone();
    let row = &rig.store.members[&name];
    assert_eq!((row.incarnation.0, row.online, row.hardware), (2, true, Some(uuid(9))));
    rig.set_status(0, "Offline");
    rig.run(100_000);
    assert!(rig.call_times("send").is_empty(), "the map still names the old server");
    rig.map = redfish_map(&rig.names, &[9, 2, 3], 0);
    rig.answers = Some(Box::new(|_, _, _| {
        let identity = RawIdentity::Text(uuid(9).to_string());
        (
            0,
            Ok(Reported {
                identity,
                power: PowerState::Off,
                is_tentative: false,
                obstacle: None,
                detail: String::new(),
            }),
        )
    }));
    rig.run(110_000);
    assert_eq!(rig.store.members[&name].proof.map(|proof| proof.kind), Some(ProofKind::PowerOff));
}

#[test]
fn a_member_on_hardware_without_a_uuid_inherits_nothing() {
    let mut rig = rig([1, 2, 3], [Some(1), Some(2), Some(3)], SupervisorSettings::default());
    rig.run(6_000);
    let row = |rig: &Rig| {
        let row = &rig.store.members[&rig.names[0]];
        (row.incarnation.0, row.hardware)
    };
    rig.server(0).hardware = OwnUuid::Unread;
    rig.run(16_000);
    assert_eq!(row(&rig), (1, Some(uuid(1))), "an answer that could not be read says nothing");
    rig.server(0).hardware = OwnUuid::Missing;
    rig.run(36_000);
    assert_eq!(row(&rig), (2, None), "another server, once");
    rig.server(0).hardware = OwnUuid::Known(uuid(1));
    rig.run(46_000);
    assert_eq!(row(&rig), (2, Some(uuid(1))));
}

#[test]
fn a_locked_member_keeps_its_node_whatever_uuid_it_reports() {
    let mut rig = rig([1, 2, 3], [Some(1), Some(2), Some(3)], SupervisorSettings::default());
    rig.run(6_000);
    let name = rig.names[0].clone();
    rig.store.set_power_locked(&name, true);
    for (hardware, until) in [(OwnUuid::Missing, 16_000), (OwnUuid::Known(uuid(9)), 26_000)] {
        rig.server(0).hardware = hardware;
        rig.run(until);
        let row = &rig.store.members[&name];
        assert_eq!((row.hardware, row.node), (hardware.known(), Some(uuid(1).to_uuid())));
    }
    rig.store.set_power_locked(&name, false);
    rig.run(36_000);
    assert_eq!(rig.store.members[&name].node, None, "the BMC map names no node");
}

#[test]
fn the_intent_compares_the_hardware_for_the_last_time() {
    let mut rig = rig([1, 2, 3], [Some(1), Some(2), Some(3)], SupervisorSettings::default());
    let name = rig.names[0].clone();
    rig.before = Some(Box::new(move |store, kind| {
        if kind == "intent" {
            store.members.get_mut(&name).unwrap().hardware = Some(uuid(9));
        }
    }));
    fail(&mut rig);
    assert_eq!(rig.call_times("intent").len(), 1);
    assert!(rig.store.records.is_empty() && rig.call_times("open").is_empty());
}

/// Switches `m000` off while `m001` has long been evacuated and silent.
fn with_silent_neighbour(reported: [Option<u8>; 3]) -> Rig {
    let mut rig =
        rig([1, 2, 3], reported, SupervisorSettings { single_view: true, ..SupervisorSettings::default() });
    rig.run(6_000);
    rig.set_status(1, "Evacuated");
    rig.run(100_000);
    rig.set_status(0, "Offline");
    rig.run(200_000);
    assert!(rig.is_fenced(0));
    rig
}

fn obstacle(rig: &Rig) -> Option<Obstacle> {
    rig.supervisor.recovery_obstacle(rig.boot(), &rig.names[0])
}

#[test]
fn an_off_that_may_be_the_neighbours_restarts_nothing_until_the_neighbour_runs() {
    let mut rig = with_silent_neighbour([None; 3]);
    assert_eq!(obstacle(&rig), Some(Obstacle::MayBeSwapped("m001".into())));
    rig.elect(SupervisorSettings::default());
    rig.run(1_000_000);
    assert_eq!(obstacle(&rig), Some(Obstacle::MayBeSwapped("m001".into())), "also for a later leader");
    rig.set_status(1, "Online");
    rig.run(1_080_000);
    assert_eq!(obstacle(&rig), None);
}

#[test]
fn one_verified_member_of_the_two_rules_out_a_swap() {
    for reported in [[Some(1), None, None], [None, Some(2), None]] {
        assert_eq!(obstacle(&with_silent_neighbour(reported)), None, "{reported:?}");
    }
}

#[test]
fn the_return_of_the_neighbour_does_not_make_an_old_off_count() {
    let mut rig = with_silent_neighbour([None; 3]);
    rig.answers = Some(Box::new(|_, _, _| {
        (0, Err(BmcError { reason: ReasonCode::BmcUnreachable, transient: true, detail: String::new() }))
    }));
    rig.run(230_000);
    rig.set_status(1, "Online");
    rig.run(400_000);
    assert_eq!(obstacle(&rig), Some(Obstacle::MayBeSwapped("m001".into())));
}

/// Each BMC map entry wrongly points to the next member's server. Only `m002` reports its UUID, so the leader
/// knows that the entry of `m001` is wrong, but cannot verify the entry of `m000`.
#[test]
fn a_neighbour_with_a_wrong_entry_may_be_swapped_too() {
    let rig = with_silent_neighbour([None, None, Some(2)]);
    assert_eq!(obstacle(&rig), Some(Obstacle::MayBeSwapped("m001".into())));
}

#[test]
fn restarts_wait_until_the_cluster_could_have_noticed_that_an_unreachable_neighbour_is_off() {
    let mut rig = rig([1, 2, 3], [None; 3], SupervisorSettings::default());
    rig.server(1).is_unprobed = true;
    rig.run(6_000);
    rig.set_status(0, "Offline");
    rig.run(90_000);
    assert_eq!(obstacle(&rig), Some(Obstacle::MayBeSwapped("m001".into())));
    rig.run(130_000);
    assert_eq!(obstacle(&rig), None);
}
