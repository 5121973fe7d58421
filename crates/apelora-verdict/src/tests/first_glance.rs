//! Tests the short title, the instances that are away, the suggested commands, and the capacity.

use apelora_fencing::recovery::RestartStep;
use apelora_fencing::restart_plan::{Capacity, FreeMemory, Instance, MemberCapacity, Scheduler};
use apelora_status::document::AwayInstances;

use super::*;

const GIB: u64 = 1 << 30;

#[test]
fn the_title_is_a_complete_summary_and_names_no_instance() {
    let mut cluster = Cluster::new();
    assert_eq!(cluster.verdict().title(), "4 of 4 servers are protected. No action required.");
    let moved = InstanceStatus { step: Some(RestartStep::Done), ..instance("db", "s4") };
    let down = |name| InstanceStatus {
        activity: Some(Activity::Down),
        needs_person: true,
        ..staying(name, "s3", "local_storage")
    };
    cluster.fail("s3", "proven_off", true).status.instances = vec![down("cache"), moved, down("licence")];
    let brief = cluster.verdict().brief;
    assert_eq!(brief.restarted_on, ["s4"]);
    assert_eq!(
        (&*brief.title, brief.restarted),
        ("s3 is fenced (BMC reads Off). 2 instances are down. Action required.", vec!["db".to_owned()])
    );
    cluster.fail("s2", "not_proven_off", true);
    assert_eq!(
        cluster.verdict().title(),
        "s2 is offline and not fenced: its BMC is unreachable. s3 is fenced (BMC reads Off). 2 instances are down. Action required."
    );
    cluster.fail("s1", "not_proven_off", true);
    assert_eq!(cluster.verdict().title(), "3 servers have failed. 2 instances are down. Action required.");
}

#[test]
fn an_instance_that_has_failed_over_twice_counts_once() {
    let mut cluster = Cluster::new();
    for name in ["s2", "s3"] {
        let moved = InstanceStatus { step: Some(RestartStep::Done), ..instance("db", "s4") };
        cluster.fail(name, "proven_off", false).status.instances = vec![moved];
    }
    let status = cluster.verdict();
    assert_eq!((status.brief.restarted, status.instances), (vec!["db".to_owned()], 1));
}

#[test]
fn instances_that_are_away_are_a_note_for_a_week() {
    let mut cluster = Cluster::new();
    for is_recent in [true, false] {
        cluster.member("s3").status.away =
            Some(AwayInstances { names: vec!["db".to_owned()], staying: Vec::new(), is_recent });
        let status = cluster.verdict();
        assert_eq!((status.level, &status.servers[2].away), (Level::Protected, &vec!["db".to_owned()]));
        let command = status.findings.first().and_then(|note| note.command.as_deref());
        assert_eq!(command, is_recent.then_some("apelora member move-back s3"));
    }
}

#[test]
fn move_back_is_advised_only_for_what_it_would_move() {
    let mut cluster = Cluster::new();
    let names = vec!["build".to_owned(), "db".to_owned()];
    cluster.member("s3").status.away =
        Some(AwayInstances { staying: names[..1].to_vec(), names, is_recent: true });
    assert_eq!(cluster.verdict().findings[0].sentence, "s3 is back, and db is still on other servers.");
    let held = cluster.judge(None, |facts| {
        let mut facts = facts.clone();
        facts.servers[2].is_in_maintenance = true;
        verdict(&facts)
    });
    assert_eq!(held.findings[0].command, None);
    cluster.member("s3").status.away.as_mut().unwrap().names.pop();
    assert_eq!(cluster.findings(), [""; 0]);
    assert_eq!(cluster.verdict().servers[2].stays_away, ["build"]);
}

#[test]
fn a_long_headline_opens_with_the_title_and_calls_once() {
    let mut cluster = Cluster::new();
    assert_eq!(cluster.verdict().opening(), [cluster.verdict().headline]);
    let s3 = cluster.fail("s3", "proven_off", true);
    s3.status.condition.cause = fenced(ProofKind::CutOff, Failover::Ended);
    s3.status.instances =
        vec![InstanceStatus { activity: Some(Activity::Down), ..staying("cache", "s3", "local_storage") }];
    let title = "s3 is fenced (network lease): it may still have power, and reboots after it reaches the other \
                 servers. 1 instance is down. Action required.";
    let details = "cache is down until s3 is back. No other server is protected.";
    assert_eq!(cluster.verdict().opening(), [title, details]);
}

#[test]
fn a_suggested_command_quotes_a_name_that_a_shell_cannot_read() {
    let name = "s4(old)";
    let command = |cluster: &Cluster, code: &str| {
        let found = cluster.verdict().findings.into_iter().find(|it| it.code.as_str() == code);
        found.and_then(|it| it.command).unwrap_or_default()
    };
    let mut cluster = Cluster::new();
    cluster.members[3] = Member { has_node: false, ..member(name) };
    cluster.workers[0].bmcs = ["s1", "s2", "s3", name].map(Into::into).into();
    cluster.member(name).status.away =
        Some(AwayInstances { names: vec!["db".to_owned()], staying: Vec::new(), is_recent: true });
    assert_eq!(command(&cluster, "instances_away"), "apelora member move-back 's4(old)'");
    assert_eq!(command(&cluster, "no_node"), "apelora member show 's4(old)'");
    cluster.fail(name, "proven_off", true);
    assert_eq!(command(&cluster, "proven_off"), "apelora member show 's4(old)'");
}

/// Returns the capacity of a cluster in which s3 runs instances with these limits. Each server has 64 GiB.
fn capacity_with(
    cluster: &Cluster,
    free_gib: [Option<u64>; 4],
    is_vm: bool,
    limits_gib: &[u64],
) -> apelora_api::Capacity {
    let member = |(name, free): (&str, Option<u64>)| MemberCapacity {
        member: name.into(),
        in_maintenance: false,
        architectures: vec!["x86_64".to_owned()],
        groups: Vec::new(),
        scheduler: Scheduler::All,
        free: free.map(|gib| FreeMemory { ordinary: gib * GIB, hugepages: 0 }),
        health: None,
    };
    let reading = Capacity {
        members: NAMES.into_iter().zip(free_gib).map(member).collect(),
        total_memory: NAMES.map(|name| (name.into(), 64 * GIB)).into(),
        ..Capacity::default()
    };
    let stored = |(i, gib): (usize, &u64)| Instance {
        is_vm,
        memory: Some(gib * GIB),
        ..Instance::new("default", &format!("i{i}"), "s3".into())
    };
    let inventory: Vec<_> = limits_gib.iter().enumerate().map(stored).collect();
    cluster.judge(None, |facts| capacity(facts, &verdict(facts), Some(&reading), &Vec::from_iter(&inventory)))
}

#[test]
fn the_headroom_is_what_every_server_can_grow_before_a_machine_lacks_room() {
    let mut cluster = Cluster::new();
    cluster.member("s3").status.instances = vec![instance("i0", "s3"), instance("i1", "s3")];
    let free = [Some(20), Some(11), Some(50), Some(2)];
    // With 3 GiB less, s1 takes 16 and s2 takes 8.
    let capacity = capacity_with(&cluster, free, true, &[16, 8]);
    assert_eq!((capacity.headroom_bytes, capacity.tightest.as_deref()), (Some(3 * GIB), Some("s3")));
    assert!(capacity.sentence.contains("grows by more than 3 GiB. s4 would be full sooner."), "{capacity:?}");
    assert_eq!(
        (capacity.servers[0].used_bytes, capacity.servers[2].restarts[0].bytes),
        (Some(44 * GIB), 16 * GIB)
    );

    assert!(
        capacity_with(&cluster, free, false, &[16, 80])
            .sentence
            .starts_with("Memory does not limit any restart.")
    );
    let unread = capacity_with(&cluster, [Some(20), None, Some(50), Some(2)], true, &[16]);
    assert_eq!(
        (unread.headroom_bytes, unread.servers[1].unknown_because.as_deref()),
        (None, Some("not read"))
    );
    cluster.member("s3").status.instances = vec![staying("i0", "s3", "no_room")];
    let short = capacity_with(&cluster, free, true, &[32]);
    assert!(short.is_short && short.servers[2].restarts[0].target.is_none(), "{short:?}");
}

#[test]
fn capacity_begins_with_whether_one_more_failure_would_be_handled() {
    let answer = |cluster: &Cluster| {
        let capacity = capacity_with(cluster, [Some(50); 4], true, &[1]);
        assert_eq!(capacity.handles_failure, Some(!capacity.title.contains("against")));
        format!("{} {}", capacity.title, capacity.details.join(" "))
    };
    let mut cluster = Cluster::new();
    cluster.member("s3").status.instances = vec![staying("cache", "s3", "local_storage")];
    assert!(answer(&cluster).starts_with("s3 is not protected against one more failure."));
    cluster.member("s3").status.instances.push(instance("db", "s3"));
    assert_eq!(
        answer(&cluster),
        "One more failure would be handled. cache would not restart on another server."
    );
    cluster.refuse(&["s3"], "bmc_unreachable");
    assert_eq!(
        answer(&cluster),
        "s3 is not protected against one more failure. s3 is not protected: its BMC is unreachable."
    );
    cluster.fail("s3", "proven_off", true);
    assert_eq!(
        answer(&cluster),
        "No server is protected against one more failure. s1, s2 and s4 are not protected. For each, half or more of \
         the servers would be offline after its failure, so fencing would be refused."
    );
    let mut cluster = Cluster::new();
    cluster.workers[0].dry_run = true;
    assert!(answer(&cluster).starts_with("No server is protected") && answer(&cluster).contains("dry"));
}

#[test]
fn capacity_has_no_plan_from_an_outdated_report() {
    let mut cluster = Cluster::new();
    cluster.member("s3").status.instances = vec![instance("db", "s3")];
    for (watch, is_handled) in
        [(LeaderView::Stale(String::new()), Some(false)), (LeaderView::Unknown(String::new()), None)]
    {
        let capacity = cluster
            .judge(Some(watch), |facts| capacity(facts, &verdict(facts), Some(&Capacity::default()), &[]));
        assert_eq!((capacity.handles_failure, capacity.current), (is_handled, false));
        assert_eq!(capacity.servers[2].restarts, []);
    }
}

#[test]
fn an_offline_server_and_its_instances_are_not_said_to_be_off() {
    let mut cluster = Cluster::new();
    let unseen = InstanceStatus { activity: Some(Activity::Unknown), ..instance("db", "s3") };
    cluster.fail("s3", "not_proven_off", true).status.instances = vec![unseen];
    assert_eq!(cluster.judge(None, verdict).summary.unwrap().instances_down, None);
    let capacity = capacity_with(&cluster, [Some(20); 4], true, &[]);
    assert_eq!(capacity.servers[2].unknown_because.as_deref(), Some("offline and not fenced"));
}
