//! The verdict on servers that are locked after a failure, or evacuated.

use apelora_fencing::ReasonCode;
use apelora_status::document::CheckStatus;
use apelora_status::network_lease::NetworkLeaseStatus;

use super::*;

/// s2 has failed, and was then locked. `down` are its instances.
fn locked_after_failure(state: &str, down: Option<InstanceStatus>) -> Cluster {
    let mut cluster = Cluster::new();
    let s2 = cluster.fail("s2", state, false);
    (s2.has_failed, s2.is_locked) = (true, true);
    s2.status.instances.extend(down.map(|it| InstanceStatus { activity: Some(Activity::Down), ..it }));
    cluster
}

#[test]
fn a_lock_does_not_turn_a_failure_into_planned_work() {
    let mut cluster = locked_after_failure("locked", Some(instance("web", "s2")));
    cluster.assert(2, false, "s2 is offline and locked. web is down.");
    let status = cluster.verdict();
    assert!(!status.servers[1].planned_work);
    for words in ["still fail over", "`apelora member work stop s2 --switch-off`"] {
        assert!(status.findings[0].sentence.contains(words), "{:?}", status.findings);
    }
    cluster.member("s2").status.condition = condition("locked", true);
    cluster.assert(2, true, "s2 is offline and locked. web is down. Action required.");
}

#[test]
fn an_instance_that_waits_for_the_repair_stays_down_under_a_lock() {
    let cluster = locked_after_failure("proven_off", Some(staying("cache", "s2", "local_storage")));
    cluster.assert(
        2,
        true,
        "s2 is fenced (BMC reads Off). cache is down until you power on s2. No other server is protected.",
    );
}

#[test]
fn a_repair_for_which_nothing_waits_calls_nobody() {
    let cluster = locked_after_failure("proven_off", None);
    cluster.assert(1, false, "s2 is fenced (BMC reads Off). No other server is protected.");
    locked_after_failure("locked", None).assert(1, false, "s2 is offline and locked.");
}

#[test]
fn instances_that_an_evacuation_has_stopped_are_named() {
    let mut cluster = Cluster::new();
    let s3 = cluster.member("s3");
    (s3.listed, s3.status.condition) = (Some("Evacuated"), condition("evacuated", false));
    s3.status.stopped_by_evacuation = vec!["cache".to_owned()];
    cluster.assert(
        1,
        false,
        "3 of 4 servers are protected. s3 is in planned maintenance. The evacuation has stopped cache.",
    );
    assert!(cluster.verdict().findings[0].sentence.ends_with("cache is stopped until it is restored."));
}

#[test]
fn a_lock_and_its_end_count_before_the_leader_has_seen_them() {
    let mut cluster = locked_after_failure("silent", Some(instance("web", "s2")));
    cluster.member("s2").status.condition.cause = Cause::Countdown { left: Default::default(), way: None };
    cluster.assert(2, false, "s2 is offline and locked. web is down.");
    let s2 = cluster.member("s2");
    (s2.is_locked, s2.status.condition) = (false, condition("locked", false));
    cluster.assert(2, false, "s2 is offline: its lock has just ended. web is down.");
    assert_eq!(cluster.findings()[0], "silent s2");
}

#[test]
fn a_new_lock_ends_a_call_that_it_has_answered() {
    let mut cluster = locked_after_failure("not_proven_off", Some(instance("web", "s2")));
    for (offline_for, needs_person) in [(60, false), (600, true)] {
        let condition = &mut cluster.member("s2").status.condition;
        (condition.since, condition.needs_person) = (Some(std::time::Duration::from_secs(offline_for)), true);
        cluster.assert(2, needs_person, "s2 is offline and locked. web is down.");
    }
}

#[test]
fn a_stored_permit_ends_the_countdown_and_no_lock_stops_it() {
    let later = Amendment { sent: Some(Way::Bar), lock: Some(Lock::Work), ..Amendment::default() };
    let condition = Condition::from(Cause::Countdown { left: Default::default(), way: None }).amend(&later);
    assert_eq!(condition.summary().sentence("s2", false), "s2 is being fenced (network lease).");
}

#[test]
fn the_plan_of_a_locked_server_is_no_promise() {
    let cluster = locked_after_failure("locked", Some(instance("web", "s2")));
    let listed = cluster.judge(None, |facts| instances(facts, None)).instances;
    assert_eq!(listed[0].sentence, "It would be moved to s1 and started there. But s2 must be fenced first.");
}

#[test]
fn no_power_off_is_advised_through_a_dead_bmc() {
    let lease =
        |valve: &str| NetworkLeaseStatus { last_valve: Some(named(valve)), ..NetworkLeaseStatus::default() };
    for (lease, may_be_barred) in
        [(None, false), (Some(lease("released")), false), (Some(lease("open")), true)]
    {
        let mut cluster = locked_after_failure("locked", Some(instance("web", "s2")));
        let s2 = &mut cluster.member("s2").status;
        s2.check =
            Some(CheckStatus { age_ms: 0, reason: Some(ReasonCode::BmcUnreachable), detail: String::new() });
        s2.network_lease = lease;
        let text = cluster.verdict().findings.remove(0).sentence;
        assert!(text.contains("its BMC is unreachable") && text.contains("confirm-off s2"), "{text}");
        assert_eq!(text.contains("--switch-off"), may_be_barred, "{text}");
    }
}

#[test]
fn locked_server_that_boots_is_never_offered_a_power_off() {
    for (needs_person, code) in [(false, "booting"), (true, "locked_and_silent")] {
        let mut cluster = locked_after_failure("locked", Some(instance("web", "s2")));
        let booting = Condition { may_be_booting: true, ..condition("locked", needs_person) };
        cluster.member("s2").status.condition = booting;
        let status = cluster.judge(None, verdict);
        assert!(
            status.headline.starts_with("s2 is offline and locked: it may be booting. web is down."),
            "{}",
            status.headline
        );
        assert_eq!(status.findings[0].code, code);
        assert!(
            status.findings.iter().all(|it| !it.sentence.contains("--switch-off")),
            "{:?}",
            status.findings
        );
    }
}
