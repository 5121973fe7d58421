//! The findings about Apelora's own hosts.

use std::time::Duration;

use apelora_sharing::{Head, HostReport, ListedHost, Reported, Role, Shared};

use super::*;

#[test]
fn the_fingerprint_changes_with_a_fact_and_not_with_an_age() {
    let mut cluster = sharing(4);
    let fingerprint = |cluster: &Cluster| cluster.judge(None, |facts| facts.fingerprint().into_bytes());
    let before = fingerprint(&cluster);
    for (age, is_same) in [(1, true), (3_600, false)] {
        cluster.shared.as_mut().unwrap().reports.get_mut("s2").unwrap().age = Duration::from_secs(age);
        assert_eq!(fingerprint(&cluster) == before, is_same, "{age}");
    }
    let mut locked = sharing(4);
    locked.member("s2").is_locked = true;
    assert_ne!(fingerprint(&locked), before);
}

#[test]
fn a_fenced_server_that_had_not_joined_may_only_have_rebooted() {
    for (joined, says_so) in [(3, true), (4, false)] {
        let mut cluster = sharing(joined);
        cluster.fail("s4", "proven_off", false);
        let advice = cluster.verdict().findings[0].instructions().text;
        assert_eq!(advice.contains("had not joined"), says_so, "{advice}");
    }
}

const ALL_WELL: &str = "4 of 4 servers are protected. No action required.";

/// s1 to s3 run workers, and the first `joined` servers have joined. All use version 7.
fn sharing(joined: usize) -> Cluster {
    let role = |name| if name == "s4" { Role::Member } else { Role::Worker };
    let names = || NAMES.into_iter().take(joined);
    let hosts =
        names().map(|name| (name.to_owned(), ListedHost { role: role(name), is_member: true })).collect();
    let reported = Reported {
        age: Duration::ZERO,
        report: HostReport {
            version: 7,
            program: apelora_status::VERSION.to_owned(),
            ..HostReport::default()
        },
    };
    let shared = Shared {
        head: Head { number: 7, hosts, ..Head::default() },
        age: Duration::from_secs(60),
        reports: names().map(|name| (name.to_owned(), reported.clone())).collect(),
    };
    Cluster {
        shared: Some(shared),
        workers: ["s1", "s2", "s3"].map(|on| worker(on, on, 3)).into(),
        ..Cluster::new()
    }
}

impl Cluster {
    fn shared(&mut self) -> &mut Shared {
        self.shared.as_mut().unwrap()
    }

    fn reported(&mut self, name: &str) -> &mut Reported {
        self.shared().reports.get_mut(name).unwrap()
    }
}

#[test]
fn a_host_with_another_version_is_named_and_only_a_failed_upgrade_requires_action() {
    let mut cluster = sharing(4);
    let report = &mut cluster.reported("s2").report;
    (report.program, report.awaits_upgrade) = ("99.0.0".to_owned(), true);
    let sentence = |status: &Status, code: &str| {
        status.findings.iter().find(|finding| finding.code == code).map(|finding| finding.sentence.clone())
    };
    cluster.assert(0, false, ALL_WELL);
    let status = cluster.verdict();
    let note = sentence(&status, "other_version").unwrap();
    assert!(note.contains("s2") && note.contains("99.0.0") && !note.contains("s1"), "{note}");

    cluster.reported("s2").report.upgrade_problem = Some("the disk is full".to_owned());
    let status = cluster.verdict();
    assert_eq!((status.level, status.needs_person), (Level::AtRisk, true));
    assert!(sentence(&status, "upgrade_failed").unwrap().contains("the disk is full"));
}

#[test]
fn a_member_whose_reboot_would_be_switched_off_is_named() {
    sharing(4).assert(0, false, ALL_WELL);
    let mut cluster = sharing(3);
    cluster.assert(1, true, "4 of 4 servers are protected. Not every server has joined.");
    assert_eq!(cluster.findings(), ["not_joined s4"]);
    assert!(
        cluster.verdict().findings[0].sentence.contains("A clean reboot of s4 may be taken for a failure")
    );

    for shared in [sharing(1).shared, None] {
        cluster.shared = shared;
        cluster.assert(0, false, ALL_WELL);
        assert_eq!(cluster.findings(), ["no_shutdown_lock s4"], "without a shared configuration");
    }

    let mut cluster = sharing(4);
    cluster.reported("s2").report.lacks_shutdown_unit = true;
    cluster.assert(1, true, "4 of 4 servers are protected. A clean reboot may be powered off.");
    assert_eq!(cluster.findings(), ["no_shutdown_lock s2"]);
}

#[test]
fn a_host_that_lacks_the_configuration_is_named_once_it_has_had_time() {
    let mut cluster = sharing(4);
    cluster.reported("s2").report =
        HostReport { version: 6, problem: Some("No space left".into()), ..HostReport::default() };
    cluster.assert(1, true, "4 of 4 servers are protected. The hosts' configurations may differ.");
    assert_eq!(
        cluster.verdict().findings[0].sentence,
        "s2 uses version 6 of the configuration, and 7 counts. It says: No space left. See `journalctl -u apelora-agent` there."
    );

    let mut cluster = sharing(4);
    (cluster.shared().head.number, cluster.shared().age) = (8, Duration::from_secs(5));
    cluster.assert(0, false, ALL_WELL);
    cluster.shared().age = Duration::from_secs(30);
    assert_eq!(cluster.findings(), ["configuration_unavailable"]);

    let mut cluster = sharing(4);
    cluster.reported("s4").age = Duration::from_secs(40);
    cluster.reported("s3").report.is_edited = true;
    assert_eq!(cluster.findings(), ["host_edited", "agent_silent"]);
    assert_eq!(cluster.judge(Some(LeaderView::Unknown(String::new())), verdict).findings.len(), 1, "cut off");
    cluster.reported("s4").report.version = 6;
    cluster.member("s4").is_locked = true;
    let findings = cluster.findings();
    assert!(
        findings.contains(&"host_away".to_owned()) && !findings.contains(&"agent_silent".to_owned()),
        "{findings:?}"
    );
    cluster.members.pop();
    assert_eq!(cluster.findings(), ["host_edited", "host_left"]);
}

#[test]
fn until_all_hosts_of_the_database_have_joined_that_is_the_only_remedy() {
    let mut cluster = sharing(2);
    cluster.workers = ["s1", "s2"].map(|on| worker(on, on, 2)).into();
    cluster.shared().head.awaited.push([10, 0, 0, 3].into());
    let findings = cluster.verdict().findings;
    let database = findings.iter().find(|finding| finding.code == "only_database").unwrap();
    assert!(
        database.sentence.contains("waits for 10.0.0.3: run `apelora setup --join TOKEN`"),
        "{}",
        database.sentence
    );
    assert!(!database.sentence.contains("RUNS_ON"));
}

#[test]
fn a_renamed_member_is_advised_to_rename_its_host() {
    let mut cluster = sharing(4);
    let Shared { head, reports, .. } = cluster.shared();
    let (host, report) = (head.hosts.remove("s4").unwrap(), reports.remove("s4").unwrap());
    head.hosts.insert("m4".to_owned(), host);
    reports.insert("m4".to_owned(), report);
    assert_eq!(cluster.findings(), ["not_joined s4"]);
    assert_eq!(cluster.verdict().findings[0].command.as_deref(), Some("apelora host rename m4 s4"));
    cluster.reported("m4").age = Duration::from_secs(600);
    assert_eq!(cluster.verdict().findings[0].command.as_deref(), Some("apelora host add s4"));
}

#[test]
fn reports_that_an_outage_has_interrupted_need_a_person_only_if_they_stay_away() {
    let faults: [fn(&mut Cluster); 4] = [
        |it| it.reported("s4").age = Duration::from_secs(200),
        |it| it.workers.truncate(1),
        |it| it.workers[1].reads_cluster = false,
        |it| it.workers.iter_mut().for_each(|worker| worker.database_copies = 2),
    ];
    for (fault, is_after_gap) in faults.into_iter().flat_map(|fault| [(fault, true), (fault, false)]) {
        let mut cluster = Cluster { is_after_gap, ..sharing(4) };
        fault(&mut cluster);
        let status = cluster.verdict();
        assert_eq!(
            (status.level, status.needs_person),
            (Level::AtRisk, !is_after_gap),
            "{:?}",
            status.findings
        );
    }
}

#[test]
fn galera_node_counts_only_once_its_host_reports() {
    let joining =
        |cluster: &Cluster| cluster.findings().into_iter().find(|it| it.starts_with("database_joining"));
    let mut cluster = sharing(4);
    cluster.workers.pop();
    assert_eq!(joining(&cluster), None, "the agent of s3 writes through its node");
    cluster.reported("s3").age = Duration::from_secs(40);
    assert_eq!(joining(&cluster).as_deref(), Some("database_joining s1,s2"));
    assert_eq!(cluster.verdict().protected, 2);
    cluster.workers = ["s1", "s2"].map(|on| worker(on, "db", 3)).into();
    assert_eq!(joining(&cluster), None, "the nodes of an external cluster have no reports");
    cluster.workers = ["s1", "s2", "s3"].map(|on| worker(on, on, 3)).into();
    assert_eq!(joining(&cluster), None, "the worker of s3 writes through its node");
}

#[test]
fn differing_maps_need_a_token_if_a_host_shares_its_configuration() {
    let mut cluster = sharing(1);
    for (worker, digest) in cluster.workers.iter_mut().zip(["a", "a", "b"]) {
        worker.bmc_entries = [("s1".into(), digest.to_owned())].into();
    }
    let findings = cluster.verdict().findings;
    let found = findings.iter().find(|finding| finding.code == "bmc_maps_differ").unwrap();
    assert_eq!(found.command.as_deref(), Some("apelora host add NAME"));
}
