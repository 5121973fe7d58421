use apelora_api::{AuditRow, Downtime, IncidentState, WatchedPeriod};
use apelora_fencing::Incarnation;
use apelora_status::outage::{
    Cause, ClosedValve, ClusterOutage, Gap, InstanceDowntime, InstanceEnd, Outage, ServerDowntime,
};
use serde_json::{Value, json};

use super::*;

/// 2027-01-15 08:00:00 UTC.
const T: u64 = 1_800_000_000;
const DAY: u64 = 86_400;

/// s3 is away from `from` to `until`, and `web` runs on s1 a minute after the start.
fn outage(from: u64, until: Option<u64>, cause: Cause) -> Outage {
    let end = Some((from + 60, InstanceEnd::Runs("s1".into())));
    Outage {
        member: "s3".into(),
        noticed_at: from + 25,
        server: Some(ServerDowntime { from, until, has_stopped: true, ..ServerDowntime::default() }),
        cause,
        instances: vec![InstanceDowntime { end, ..InstanceDowntime::new("default", "web", from) }],
    }
}

fn proof(incarnation: u64, at: u64) -> PastProof {
    PastProof { member: "s3".into(), incarnation: Incarnation(incarnation), at }
}

fn row(at: u64, user: &str, action: &str, outcome: &str, evidence: &Value) -> AuditRow {
    let member = (!action.starts_with("maintenance")).then_some("s3");
    let row = json!({
        "seq": at, "uuid": "", "at": iso(at), "user": user, "project": "", "scope": "system", "action": action,
        "outcome": outcome, "member": member, "summary": format!("{action}."), "evidence": evidence,
    });
    serde_json::from_value(row).unwrap()
}

fn own_row(at: u64, action: &str, evidence: &Value) -> AuditRow {
    row(at, "system:worker", action, "success", evidence)
}

fn timeline(detail: &IncidentDetail) -> Vec<(u64, &str)> {
    detail.steps.iter().map(|step| (step.after_secs, step.sentence.as_str())).collect()
}

#[test]
fn a_proof_is_an_incident_only_if_no_outage_covers_it() {
    let outages =
        vec![outage(T, Some(T + 300), Cause::Unplanned), outage(T + DAY, None, Cause::Planned(T + DAY))];
    let proofs = vec![proof(1, T - 2 * DAY), proof(1, T - DAY), proof(2, T + 55), proof(3, T + DAY + 90)];
    let ids: Vec<_> = failures(outages, proofs).iter().map(Failure::id).collect();
    assert_eq!(ids, ["20270115-080025-s3", "20270113-080000-s3"]);
    assert_eq!(parse_id(&ids[0]), Some((T + 25, "s3")));
    for text in ["s3", "20270115-080025", "20271315-080025-s3", "2027011é-080025-s3", "20270115-08002é"] {
        assert_eq!(parse_id(text), None, "{text}");
    }
}

#[test]
fn the_steps_name_who_was_told_and_who_acted() {
    let failure = &failures(vec![outage(T, Some(T + 300), Cause::Unplanned)], Vec::new())[0];
    let told = |incident: &str| json!({"incident": incident, "target": "pager", "title": "All clear"});
    let hold = |name: &str| json!({"entry": {"type": name, "reason": "mine"}});
    let rows = [
        own_row(T + 25, "cluster.member.silent", &json!({})),
        row(T + 30, "ann", "maintenance.asserted", "success", &hold("power_lock")),
        row(T + 31, "bob", "maintenance.asserted", "success", &hold("legal_hold")),
        row(T + 40, "system:worker", "cluster.member.power_off", "refused", &json!({})),
        row(T + 45, "system:worker", "cluster.member.power_off", "refused", &json!({})),
        own_row(T + 299, "cluster.member.returned", &json!({})),
        own_row(T + 400, "notify.message.delivered", &told(&failure.id())),
        own_row(T + 401, "notify.message.delivered", &told("another")),
        row(T + 500, "ann", "cluster.bmc.trusted", "success", &json!({})),
    ];
    let detail = detail(failure, &rows, Vec::new(), T + DAY);
    let expected = [
        (0, "s3 answers for the last time."),
        (25, "Apelora detects that s3 is offline."),
        (30, "A power lock is placed: mine"),
        (40, "cluster.member.power_off. This is recorded 2 times."),
        (60, "1 instance runs again on other servers."),
        (300, "s3 is back."),
        (400, "pager is notified: All clear."),
    ];
    assert_eq!(timeline(&detail), expected);
    assert_eq!(
        (detail.steps[2].actor.as_deref(), detail.steps[6].target.as_deref()),
        (Some("ann"), Some("pager"))
    );
    assert_eq!(detail.incident.sentence, "s3 was offline for 5 min. 1 instance was down for at most 60 s.");
    assert_eq!(
        (detail.instances[0].moved_to.as_deref(), detail.instances[0].downtime_secs),
        (Some("s1"), Some(60))
    );
}

#[test]
fn the_rows_of_a_failure_end_where_the_next_one_begins() {
    let outages = vec![outage(T, Some(T + 300), Cause::Unplanned), outage(T + 400, None, Cause::Unplanned)];
    let windows: Vec<_> = failures(outages, Vec::new()).iter().map(|it| it.window(T + 900)).collect();
    assert_eq!(windows, [T + 400..T + 901, T..T + 400]);
}

#[test]
fn a_failure_from_before_the_upgrade_shows_lower_limits() {
    let failure = &failures(Vec::new(), vec![proof(1, T)])[0];
    assert_eq!(failure.summary(T + DAY).state, IncidentState::Unknown);
    let restart = |name: &str, step: &str| json!({"project": "default", "instance": name, "step": step, "start": true, "target": "s1", "detail": "It is tied; wait."});
    let rows = [
        row(
            T - 900,
            "system:worker",
            "cluster.member.power_off",
            "refused",
            &json!({"guards": {"offline_s": 99.0}}),
        ),
        own_row(T - 800, "cluster.member.returned", &json!({})),
        own_row(
            T,
            "cluster.member.power_off",
            &json!({"guards": {"offline_s": 30.2}, "times": {"intent_at": iso(T - 2)}}),
        ),
        own_row(T + 8, "cluster.member.recovered", &restart("web", "done")),
        row(T + 8, "system:worker", "cluster.member.recovered", "refused", &restart("gpu", "stays")),
        row(
            T + 600,
            apelora_maintenance::CONDUCTOR,
            "maintenance.released",
            "success",
            &json!({"entry": {"type": "fault"}}),
        ),
    ];
    let detail = detail(failure, &rows, Vec::new(), T + DAY);
    assert_eq!(
        timeline(&detail),
        [
            (0, "s3 is already offline."),
            (40, "1 instance runs again on other servers."),
            (632, "s3 is back.")
        ]
    );
    assert_eq!(detail.incident.sentence, "s3 was offline for at least 10 min 32 s.");
    assert_eq!(detail.incident.id, failure.id());
    let instances: Vec<_> =
        detail.instances.iter().map(|it| (it.downtime_secs, it.sentence.as_str())).collect();
    assert_eq!(
        instances,
        [(Some(40), "It was restarted on s1."), (None, "It could not move. It is tied; wait.")]
    );
    assert!(markdown(&detail).contains("| Down for at least |"));
}

#[test]
fn a_failure_that_spans_the_upgrade_has_the_instances_that_left_before() {
    let late = Outage { noticed_at: T + DAY, instances: Vec::new(), ..outage(T, None, Cause::Unplanned) };
    let [failure] = &failures(vec![late], vec![proof(1, T + 50)])[..] else { panic!("not one failure") };
    let summary = failure.summary(T + 2 * DAY);
    assert_eq!((summary.instances_down, summary.sentence.contains("instance")), (None, false));
    let restart =
        json!({"project": "default", "instance": "web", "step": "done", "start": true, "target": "s1"});
    let detail =
        detail(failure, &[own_row(T + 58, "cluster.member.recovered", &restart)], Vec::new(), T + 2 * DAY);
    assert_eq!(detail.instances[0].downtime_secs, Some(58));
    assert!(detail.notes[1].starts_with("It began before"), "{:?}", detail.notes);
}

#[test]
fn the_instances_of_a_server_that_answers_are_not_called_down() {
    let mut open = outage(T, None, Cause::Unplanned);
    open.instances[0].end = None;
    open.server.as_mut().unwrap().has_stopped = false;
    let outages = [open];
    let detail = detail(&failures(outages.to_vec(), Vec::new())[0], &[], Vec::new(), T + 40);
    assert_eq!(
        detail.incident.sentence,
        "s3 has been offline for 40 s. It still answers, so its instances may run."
    );
    assert!(!detail.instances[0].is_down);
    assert_eq!((detail.incident.instances_down, detail.incident.longest_downtime_secs), (None, None));
    let input = AvailabilityInput {
        now: T + 40,
        known_since: Some(T),
        outages: &outages.iter().cloned().collect(),
        gaps: &[],
        members: &[],
        instances: &[],
        interrupted: &[],
    };
    assert_eq!(availability(&input).instances.len(), 0);
}

#[test]
fn other_peoples_text_stays_text_in_markdown() {
    let failure = &failures(vec![outage(T, None, Cause::Unplanned)], Vec::new())[0];
    let lock = json!({"entry": {"type": "power_lock", "reason": "a|b\n# <img src=x> ![x](y) `rm` https://a/b_c?d&e"}});
    let text = markdown(&detail(
        failure,
        &[row(T + 9, "*ann*", "maintenance.asserted", "success", &lock)],
        Vec::new(),
        T + 99,
    ));
    let line = r"| 2027-01-15 08:00:09 | +0:09 | A power lock is placed: a\|b \# \<img src=x\> \!\[x\](y) 'rm' `https://a/b_c?d&e` | \*ann\* |";
    assert!(text.lines().any(|other| other == line), "{text}");
}

#[test]
fn downtime_is_split_by_period_and_cause() {
    let now = T + 100 * DAY;
    let outages = [
        outage(now - 95 * DAY, Some(now - 95 * DAY + 500), Cause::Planned(0)),
        // It straddles the start of the shortest period.
        outage(now - 30 * DAY - 100, Some(now - 30 * DAY + 200), Cause::Unplanned),
        outage(now - 1_000, Some(now - 600), Cause::Overrun(now - 700)),
        // Its last heartbeat is from before the return, and it has not ended.
        outage(now - 610, None, Cause::Unplanned),
    ];
    let input = AvailabilityInput {
        now,
        known_since: Some(T),
        outages: &outages.iter().cloned().collect(),
        gaps: &[Gap { from: now - 50 * DAY, until: now - 49 * DAY }],
        members: &["s1", "s3"],
        instances: &[("shop", "db")],
        interrupted: &[],
    };
    let result = availability(&input);
    let downtime = |days, outages, unplanned_secs, planned_secs| Downtime {
        days,
        outages,
        unplanned_secs,
        planned_secs,
    };
    assert_eq!(result.servers[0].within(365), downtime(365, 0, 0, 0));
    assert_eq!(
        result.servers[1].periods,
        [downtime(30, 3, 900, 300), downtime(90, 3, 1_000, 300), downtime(365, 4, 1_000, 800)]
    );
    assert_eq!(
        result.instances[0].periods,
        [downtime(30, 2, 60, 60), downtime(90, 3, 120, 60), downtime(365, 4, 120, 120)]
    );
    assert_eq!(result.instances[1].name, "db");
    let year =
        WatchedPeriod { days: 365, watched_secs: 99 * DAY, not_watched_secs: DAY, unknown_secs: 265 * DAY };
    assert_eq!((result.periods[0].watched_secs, result.periods[2]), (30 * DAY, year));

    let never = availability(&AvailabilityInput { known_since: None, ..input });
    assert_eq!((never.periods[0].watched_secs, never.periods[0].unknown_secs), (0, 30 * DAY));
}

#[test]
fn each_page_equals_that_part_of_all_failures() {
    let at = |number: u64| T + number * 7 % 20 * DAY;
    let cause = |number: u64| if number.is_multiple_of(3) { Cause::Planned(0) } else { Cause::Unplanned };
    let outages: Vec<_> = (0..20).map(|n| outage(at(n), Some(at(n) + 300), cause(n))).collect();
    let proofs = vec![proof(1, at(3) + 50), proof(2, at(4) + 50), proof(3, at(5) + 5_000)];
    let all = failures(outages.clone(), proofs.clone());
    for (index, first) in all.iter().enumerate() {
        let mut newest = Newest::new(3, |key: (u64, &str)| key <= first.key());
        outages.iter().for_each(|outage| newest.add(outage.clone()));
        assert_eq!(newest.finish(proofs.clone()), all[index..all.len().min(index + 3)]);
    }
}

#[test]
fn only_instances_that_ran_again_get_a_limit() {
    let mut crash = outage(T, Some(T + 100), Cause::Unplanned);
    for (name, end) in
        [("batch", Some(InstanceEnd::Stopped)), ("tmp", Some(InstanceEnd::Deleted)), ("db", None)]
    {
        let end = end.map(|end| (T + 90, end));
        crash.instances.push(InstanceDowntime { end, ..InstanceDowntime::new("default", name, T) });
    }
    let detail = detail(&failures(vec![crash.clone()], Vec::new())[0], &[], Vec::new(), T + 200);
    assert_eq!(
        detail.incident.sentence,
        "s3 was offline for 100 s. 1 instance is still down. 1 instance was down for at most 60 s. 1 instance was left \
         stopped. 1 instance was deleted."
    );
    assert!(markdown(&detail).contains("| batch |  |"));

    let outages = &Spans::from_iter([crash]);
    for (interrupted, rest) in [(&[("default", "batch")][..], " 1 instance is still stopped."), (&[], "")] {
        let (now, known_since) = (T + 200, Some(T));
        let all = availability(&AvailabilityInput {
            now,
            known_since,
            outages,
            gaps: &[],
            members: &[],
            instances: &[],
            interrupted,
        });
        let expected = format!("4 instances had unplanned downtime. 1 instance is still down.{rest}");
        assert_eq!(availability_sentences(&all, &all.periods[0]), expected);
    }
}

#[test]
fn a_member_named_cluster_is_not_the_cluster() {
    let own = Outage { member: "cluster".into(), noticed_at: T, ..outage(T, None, Cause::Unplanned) };
    let cluster = ClusterOutage { from: T, until: None, is_observed: true };
    let all = with_cluster_outages(failures(vec![own], Vec::new()), &[cluster]);
    assert_eq!(parse_id(&all[0].id()), Some((T, "cluster")));
    assert_eq!(parse_id(&all[1].id()), Some((T, "@cluster")));
}

#[test]
fn each_outage_of_the_cluster_is_one_incident_with_its_valves() {
    let closed = |member: &str, from| {
        let mut part = Outage { member: member.into(), ..outage(from, Some(from + 60), Cause::Unplanned) };
        let server = part.server.as_mut().unwrap();
        (server.is_found_later, server.valve) =
            (true, Some(ClosedValve { from: from + 40, until: from + 60 }));
        part.instances[0].name = format!("web-{member}");
        part.instances[0].end = Some((from + 60, InstanceEnd::Runs(member.into())));
        part
    };
    let mut newest = Newest::new(9, |_: (u64, &str)| true);
    let cluster = |from| ClusterOutage { from, until: Some(from + 70), is_observed: true };
    newest.set_clusters(vec![cluster(T), cluster(T + 75), cluster(T + DAY)]);
    for part in
        [closed("s2", T), closed("s1", T), closed("s1", T + 68), outage(T + 80, None, Cause::Unplanned)]
    {
        newest.add(part);
    }
    let [plain, dark, second, first] = &newest.finish(Vec::new())[..] else { panic!("not four failures") };
    let [plain, second, first] = [plain, second, first].map(|it| detail(it, &[], Vec::new(), T + 2 * DAY));
    assert_eq!(
        first.incident.sentence,
        "Apelora had no answer from the cluster for 70 s. s1 and s2 were isolated for at most 20 s. 2 instances were \
         down for at most 60 s."
    );
    let expected = [
        (0, "Apelora sees the cluster for the last time."),
        (40, "s1 is isolated by its network lease."),
        (40, "s2 is isolated by its network lease."),
        (60, "s1 is no longer isolated."),
        (60, "s2 is no longer isolated."),
        (70, "Apelora sees the cluster again."),
    ];
    assert_eq!(timeline(&first), expected);
    assert_eq!(second.incident.members, ["s1", "s3"]);
    assert!(
        second.incident.sentence.contains("s3 is still offline.") && second.notes[1].contains(&dark.id())
    );
    assert!(plain.incident.sentence.ends_with("is not known.") && plain.incident.instances_down.is_none());
}

#[test]
fn cluster_incident_counts_each_instance_once() {
    let mut isolated = outage(T, Some(T + 60), Cause::Unplanned);
    let server = isolated.server.as_mut().unwrap();
    (server.is_found_later, server.valve) = (true, Some(ClosedValve { from: T + 40, until: T + 60 }));
    isolated.instances[0].end = Some((T + 60, InstanceEnd::Runs("s3".into())));
    isolated.instances.push(InstanceDowntime { project: "shop".into(), ..isolated.instances[0].clone() });
    let incident = |parts: &[&Outage]| {
        let cluster = ClusterOutage { from: T, until: Some(T + 70), is_observed: true };
        let parts = failures(parts.iter().copied().cloned().collect(), Vec::new());
        let all = with_cluster_outages(parts, &[cluster]);
        detail(all.iter().find(|it| it.cluster.is_some()).unwrap(), &[], Vec::new(), T + 200)
    };

    // s3 crashes just after the network is back, and default/web fails over to s1.
    let mut crashed = outage(T + 65, None, Cause::Unplanned);
    let found = incident(&[&isolated, &crashed]);
    assert_eq!((found.incident.instances_down, found.incident.longest_downtime_secs), (Some(2), Some(125)));
    assert!(found.incident.sentence.contains(" 2 instances were down"), "{}", found.incident.sentence);
    let rows = found.instances.iter().map(|it| (&*it.project, it.downtime_secs, it.moved_to.as_deref()));
    assert_eq!(Vec::from_iter(rows), [("default", Some(125), Some("s1")), ("shop", Some(60), None)]);

    crashed.instances[0].end = None;
    let found = incident(&[&isolated, &crashed]);
    let rows = found.instances.iter().map(|it| (it.is_down, it.downtime_secs));
    assert_eq!(Vec::from_iter(rows), [(true, Some(200)), (false, Some(60))]);
}

#[test]
fn instance_that_went_down_twice_in_one_outage_counts_once() {
    let mut twice = outage(T, Some(T + 300), Cause::Unplanned);
    let end = Some((T + 110, InstanceEnd::Runs("s2".into())));
    twice.instances.push(InstanceDowntime { end, ..InstanceDowntime::new("default", "web", T + 80) });
    assert_eq!(twice.instance_sentences(), "1 instance was down for at most 110 s.");
    let detail = detail(&failures(vec![twice], Vec::new())[0], &[], Vec::new(), T + DAY);
    assert_eq!((detail.incident.instances_down, detail.instances.len()), (Some(1), 1));
    assert!(timeline(&detail).contains(&(110, "1 instance runs again on other servers.")));
}

#[test]
fn effect_of_an_offline_server_that_kept_running_is_unknown() {
    let mut cut = Outage { instances: Vec::new(), ..outage(T, Some(T + 90), Cause::Unplanned) };
    let summary = |it: &Outage| failures(vec![it.clone()], Vec::new())[0].summary(T + 100);
    assert_eq!(summary(&cut).instances_down, Some(0));
    cut.server.as_mut().unwrap().has_stopped = false;
    assert_eq!(summary(&cut).instances_down, None);
    assert!(summary(&cut).sentence.ends_with("whether its instances were reachable is unknown."));
    let all = availability(&AvailabilityInput {
        now: T + 100,
        known_since: Some(T),
        outages: &Spans::from_iter([cut]),
        gaps: &[],
        members: &[],
        instances: &[("default", "web")],
        interrupted: &[],
    });
    assert!(availability_sentences(&all, &all.periods[0]).contains("is known, but not every server"));
}
