//! Tests how a leader begins, when it steps down, and what happens to a power-off record that it leaves open.

use std::time::Duration;

use apelora_fencing::ReasonCode;
use apelora_fencing::proof::PowerState;
use apelora_fencing::write::{AuditAction, CommitError};
use apelora_leader::event::StepDownCause;
use apelora_leader::supervisor::SupervisorSettings;

use super::course::{on_until_sent, with_failed_member};
use super::rig::{Rig, power};
use crate::data::lab_map;

#[test]
fn a_record_of_a_dead_leader_is_read_to_its_end() {
    let dead_leader = |sent: bool| {
        let mut rig = with_failed_member(|_, _| PowerState::On);
        if !sent {
            rig.answers = Some(Box::new(|_, member, _| (1_000_000, power(member, PowerState::On))));
            rig.commit_failures.push_back(("permit", CommitError::Unavailable, false));
            rig.commit_failures.push_back(("final", CommitError::Unavailable, false));
        }
        rig.run(31_000);
        assert!(rig.store.records[0].status.is_open());
        rig.calls.clear();
        rig.commit_failures.clear();
        rig
    };
    for (power_state, end) in [
        (PowerState::Off, ("success", ReasonCode::PoweredOff, true)),
        (PowerState::On, ("failed", ReasonCode::LeaderChanged, true)),
    ] {
        let mut rig = dead_leader(true);
        rig.answers = Some(Box::new(move |_, member, _| (0, power(member, power_state))));
        rig.elect(SupervisorSettings { allow_lab: true, ..SupervisorSettings::default() });
        let elected = rig.now;
        rig.run(elected + 4_999);
        assert!(rig.call_times("adopt").is_empty(), "one margin first");
        rig.run(elected + 130_000);
        assert_eq!(rig.closed_records()[0], end, "{power_state:?}");
        assert!(rig.call_times("send").is_empty(), "an adopted record is only read");
        let took = rig.call_times("final")[0] - rig.call_times("adopt")[0];
        assert_eq!(took, if power_state == PowerState::Off { 60_000 } else { 59_000 });
    }
    let mut rig = dead_leader(false);
    rig.elect(SupervisorSettings { allow_lab: true, ..SupervisorSettings::default() });
    rig.run(45_000);
    assert_eq!(rig.closed_records()[0], ("refused", ReasonCode::LeaderChanged, false));
    assert_eq!(rig.store.records[0].send_at, None);
}

#[test]
fn an_adopted_record_from_another_map_is_closed() {
    let mut rig = with_failed_member(|_, _| PowerState::On);
    rig.run(31_000);
    rig.map = lab_map(&rig.names, 1);
    rig.elect(SupervisorSettings { allow_lab: true, ..SupervisorSettings::default() });
    rig.run(40_000);
    assert_eq!(rig.closed_records()[0], ("failed", ReasonCode::MappingChanged, true));
}

#[test]
fn the_first_checks_of_a_new_leader_do_not_delay_its_decisions() {
    let mut rig = Rig::with_drill(100);
    // As long as the probe of a dead member takes, and longer than the pause between two first checks.
    rig.pass_delay = 1_000;
    rig.set_status(0, "Offline");
    rig.answers = Some(Box::new(|rig, member, _| {
        let is_off = member == "m000" && !rig.call_times("send").is_empty();
        (0, power(member, if is_off { PowerState::Off } else { PowerState::On }))
    }));
    for pass in 0..5 {
        rig.run(pass * 5_000 + 1_500);
        let decided_at = rig.boot().earlier(Duration::from_millis(500));
        assert_eq!(rig.supervisor.decided_at(), Some(decided_at), "pass {pass}");
    }
    rig.run(60_000);
    assert!((20..100).contains(&rig.call_times("checked").len()), "the first checks go on");
    assert_eq!(rig.closed_records(), [("success", ReasonCode::PoweredOff, true)]);
    assert!(rig.supervisor.world().unwrap().members[0].proof.is_some(), "a pass has read the proof");
}

#[test]
fn a_pass_decides_nothing_if_a_bmc_was_distrusted_meanwhile() {
    let mut rig = Rig::with_drill(3);
    rig.pass_delay = 4_900;
    rig.answers = Some(Box::new(|_, member, _| {
        (500, power(member, if member == "m000" { PowerState::Off } else { PowerState::On }))
    }));
    while rig.audit.iter().all(|(_, row)| row.action != AuditAction::BmcDistrusted) {
        assert!(rig.now < 300_000, "the BMC is never distrusted");
        rig.run(rig.now + 100);
    }
    let pass_ends = rig.call_times("look").last().unwrap() + rig.pass_delay;
    assert!(rig.now < pass_ends, "a pass is under way");
    let decided_at = rig.supervisor.decided_at();
    rig.run(pass_ends + 1);
    assert_eq!(rig.supervisor.decided_at(), decided_at);
}

#[test]
fn the_lease_ends_the_role() {
    let mut rig = with_failed_member(|_, _| PowerState::On);
    rig.renews = false;
    rig.run(24_999);
    assert_eq!(rig.stepped_down, None);
    rig.run(25_001);
    assert_eq!(rig.stepped_down, Some(StepDownCause::LeaderLeaseExpired));
    let calls = rig.calls.len();
    rig.run(100_000);
    assert_eq!(rig.calls.len(), calls, "nothing after the role is over");
}

#[test]
fn a_short_lease_is_renewed_before_the_permit() {
    // The lease is renewed at 10 s and then only on request, so five seconds are left at 30 s.
    let mut rig = with_failed_member(on_until_sent(0));
    rig.run(10_001);
    rig.renews = false;
    rig.run(14_999);
    rig.set_status(0, "Online");
    rig.run(15_001);
    assert!(rig.call_times("renew").is_empty());
    // If too little of the lease is left for permit and request, it is renewed when the intent is written.
    let mut rig = with_failed_member(on_until_sent(0));
    rig.renewal_interval = 12_000;
    rig.run(45_000);
    assert_eq!(rig.call_times("renew"), [30_000]);
    assert_eq!(rig.closed_records(), [("success", ReasonCode::PoweredOff, true)]);
}

#[test]
fn a_write_of_a_deposed_leader_ends_the_role() {
    let mut rig = with_failed_member(|_, _| PowerState::On);
    rig.run(21_000);
    rig.store.lease.epoch.0 += 1;
    rig.run(31_000);
    assert_eq!(rig.stepped_down, Some(StepDownCause::Deposed));
    assert!(rig.call_times("send").is_empty());
    assert!(rig.audit.iter().all(|(_, r)| r.action != AuditAction::PowerOff));
}

#[test]
fn the_own_host_offline_ends_the_role() {
    let mut rig = Rig::with_settings(
        3,
        SupervisorSettings {
            own_host: Some("m000".into()),
            allow_lab: true,
            ..SupervisorSettings::default()
        },
    );
    rig.run(10_000);
    rig.set_status(0, "Offline");
    rig.run(20_000);
    assert_eq!(rig.stepped_down, Some(StepDownCause::OwnHostOffline));
}
