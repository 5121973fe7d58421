//! Tests the findings about the quorum of replicated databases.

use apelora_status::layout::Quorum;

use super::*;

fn quorum(voters: &[&str], candidates: &[&str]) -> Quorum {
    let names = |all: &[&str]| all.iter().map(|name| (*name).into()).collect();
    Quorum { voters: names(voters), external_voters: 0, candidates: names(candidates) }
}

/// Five servers, so that the guards allow a second failure.
fn five_servers(layout: Layout) -> Cluster {
    let mut cluster = Cluster { layout, ..Cluster::new() };
    cluster.members.push(member("s5"));
    cluster
}

fn with_voters(voters: &[&str], candidates: &[&str]) -> Cluster {
    five_servers(Layout { incus_quorum: Some(quorum(voters, candidates)), ..Layout::default() })
}

impl Cluster {
    fn set_state(&mut self, name: &str, listed: &'static str, state: &str) {
        let member = self.member(name);
        (member.listed, member.status.condition) = (Some(listed), condition(state, false));
    }

    /// Returns the members of the finding `code`, whether it requires action, and its text.
    fn finding(&self, code: &str) -> Option<(String, bool, String)> {
        let found = self.verdict().findings.into_iter().find(|it| it.code == code)?;
        Some((found.members.join(","), found.needs_person, found.sentence))
    }

    #[track_caller]
    fn assert_finding(&self, code: &str, members: &str, needs_person: bool, text: &str) {
        let found = self.finding(code).expect(code);
        assert_eq!((&*found.0, found.1), (members, needs_person), "{}", found.2);
        assert!(found.2.contains(text), "{}", found.2);
    }
}

#[test]
fn three_voters_survive_one_failure() {
    assert_eq!(with_voters(&["s1", "s2", "s3"], &[]).verdict().protected, 5);
}

#[test]
fn one_or_two_voters_are_unprotected() {
    let mut cluster = with_voters(&["s1", "s2"], &[]);
    cluster.assert(1, true, "3 of 5 servers are protected.");
    cluster.assert_finding("incus_quorum", "s1,s2", true, "Incus would lose quorum without it");
    cluster.product = Product::Lxd;
    assert_eq!(cluster.verdict().findings[0].command.as_deref(), Some("lxc cluster list"));
    with_voters(&["s1"], &["s2"]).assert_finding("incus_quorum", "s1", true, "database-client");
}

#[test]
fn remaining_voters_are_unprotected_until_a_failed_one_is_replaced() {
    for (voters, candidates, text) in [
        (&["s1", "s2", "s3"][..], &[][..], "while s3 is down"),
        (&["s1", "s2"], &["s3"], "while s3 is down"),
        (&["s1", "s2", "s3"], &["s4"], "when Incus has promoted"),
    ] {
        let mut cluster = with_voters(voters, candidates);
        cluster.set_state("s3", "Offline", "proven_off");
        cluster.assert_finding("incus_quorum", "s1,s2", false, text);
        assert_eq!(cluster.verdict().protected, 2);
        cluster.layout.incus_quorum = Some(quorum(&["s1", "s2", "s4"], &["s3"]));
        assert_eq!(cluster.verdict().protected, 4);
    }
}

fn summary_line(status: &Status) -> String {
    let items = status.summary.as_ref().unwrap().items(status.product);
    items.iter().map(|item| format!("{}: {}", item.label, item.value)).collect::<Vec<_>>().join(", ")
}

#[test]
fn summary_counts_voters_and_not_members() {
    let mut cluster = with_voters(&["s1", "s2", "s3"], &["s4"]);
    cluster.set_state("s5", "Offline", "proven_off");
    assert!(summary_line(&cluster.verdict()).contains("Incus quorum: OK (3/3)"));
    cluster.set_state("s3", "Offline", "silent");
    let line = summary_line(&cluster.verdict());
    assert!(line.starts_with("HA: enabled, Leader: ") && line.contains("Incus quorum: OK (2/3)"), "{line}");
    assert!(line.contains("Servers fenced: 1"), "{line}");
    cluster.layout.incus_quorum = None;
    assert!(summary_line(&cluster.verdict()).contains("Incus quorum: unknown"));
}

#[test]
fn summary_shows_nothing_outdated() {
    let cluster = with_voters(&["s1", "s2", "s3"], &[]);
    let line = |view| summary_line(&cluster.judge(Some(view), verdict));
    assert_eq!(
        line(LeaderView::Unknown(String::new())),
        "HA: unknown, Leader: unknown, Incus quorum: unknown, Database quorum: lost, Servers fenced: unknown, \
         Instances down: unknown"
    );
    let without_leader = line(LeaderView::Stale(String::new()));
    assert!(
        without_leader.contains("Leader: none, Incus quorum: unknown, Database quorum: OK"),
        "{without_leader}"
    );
}

#[test]
fn evacuated_voter_counts_while_it_answers() {
    let mut cluster = with_voters(&["s1", "s2", "s3"], &[]);
    cluster.set_state("s3", "Evacuated", "evacuated");
    assert_eq!(cluster.finding("incus_quorum"), None);
    cluster.set_state("s3", "Evacuated", "unreachable");
    cluster.assert_finding("incus_quorum", "s1,s2", false, "while s3 is down");
}

#[test]
fn not_minority_is_not_repeated_as_lost_quorum() {
    let mut cluster = with_voters(&["s1", "s2", "s3"], &[]);
    cluster.fail("s3", "proven_off", false);
    assert_eq!(cluster.finding("incus_quorum"), None);
}

fn with_ovn(voters: &[&str], external_voters: usize) -> Cluster {
    five_servers(Layout {
        ovn_quorum: Some(Quorum { external_voters, ..quorum(voters, &[]) }),
        ..Layout::default()
    })
}

#[test]
fn ovn_database_on_two_hosts_needs_both() {
    with_ovn(&["s2"], 1).assert_finding("ovn_quorum", "s2", true, "on three hosts");
    let mut cluster = with_ovn(&["s2", "s3"], 0);
    cluster.assert_finding("ovn_quorum", "s2,s3", true, "on three hosts");
    cluster.fail("s3", "proven_off", false);
    cluster.assert_finding("ovn_quorum", "s1,s2,s4,s5", false, "while s3 is down");
}

#[test]
fn ovn_database_on_three_hosts_survives_one_failure() {
    for (mut cluster, needed) in
        [(with_ovn(&["s1", "s2", "s3"], 0), "s1,s2"), (with_ovn(&["s2", "s3"], 1), "s2")]
    {
        assert_eq!(cluster.verdict().protected, 5);
        cluster.set_state("s3", "Offline", "proven_off");
        cluster.assert_finding("ovn_quorum", needed, false, "while s3 is down");
        cluster.fail("s3", "proven_off", false);
        assert_eq!(cluster.finding("ovn_quorum"), None, "not_minority reports it");
    }
}

#[test]
fn host_of_a_dead_galera_node_is_not_named() {
    // The node on s1 has died. Its worker's last report is valid for another 35 s, and any worker may lead.
    for leader in 0..3 {
        let mut workers = vec![worker("s1", "s1", 3), worker("s2", "s2", 2), worker("s3", "s3", 2)];
        workers.rotate_left(leader);
        let mut cluster = Cluster { workers, ..Cluster::new() };
        cluster.assert_finding("only_database", "s2,s3", true, "apelora-galera status");
        cluster.workers.retain(|worker| worker.host.name != "s1");
        cluster.assert_finding("only_database", "s2,s3", true, "apelora-galera status");
    }
}

#[test]
fn galera_donor_is_unprotected_unless_three_nodes_are_synced() {
    let galera = |copies| {
        let mut workers = ["s1", "s2", "s3"].map(|on| worker(on, on, copies));
        workers[1].is_database_donor = true;
        Cluster { workers: workers.into(), ..Cluster::new() }
    };
    galera(3).assert(1, false, "3 of 4 servers are protected.");
    galera(3).assert_finding("database_joining", "s2", false, "until another Galera node is synced");
    assert_eq!(galera(5).verdict().protected, 4);
    assert_eq!(galera(2).finding("database_joining"), None, "only_database reports it");
}
