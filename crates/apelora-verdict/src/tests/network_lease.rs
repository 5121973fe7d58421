//! The verdict on clusters with the network lease.

use apelora_api::Unarmed;
use apelora_api::Valve;
use apelora_fencing::ReasonCode;
use apelora_fencing::network_lease::ValveGap;
use apelora_status::layout::LocklessPool;
use apelora_status::network_lease::NetworkLeaseStatus;

use super::*;

const ALL_WELL: &str = "4 of 4 servers are protected. No action required.";

impl Cluster {
    /// All members are armed. Only those in `with_bmc` have a BMC.
    fn armed(with_bmc: &[&str]) -> Self {
        let mut cluster = Self::new();
        for name in NAMES {
            let status = &mut cluster.member(name).status;
            let forecast = status.forecast.as_mut().unwrap();
            match with_bmc.contains(&name) {
                true => forecast.proofs.push(ProofKind::PowerOff),
                false => forecast.refusals.push(ReasonCode::NotMapped),
            }
            forecast.proofs.push(ProofKind::CutOff);
            status.network_lease =
                Some(NetworkLeaseStatus { valve: Some(Valve::Open), ..NetworkLeaseStatus::default() });
        }
        cluster.workers[0].bmcs = with_bmc.iter().map(|name| (*name).into()).collect();
        cluster
    }

    fn lease(&mut self, name: &str) -> &mut NetworkLeaseStatus {
        self.member(name).status.network_lease.as_mut().unwrap()
    }

    fn disarm(&mut self, name: &str, why: Unarmed, valve: Option<&str>) {
        if let Some(forecast) = &mut self.member(name).status.forecast {
            forecast.proofs.retain(|proof| *proof != ProofKind::CutOff);
        }
        let lease = self.lease(name);
        (lease.valve, lease.unarmed) = (valve.map(named), Some(why));
    }

    fn break_bmc(&mut self, name: &str) {
        self.member(name).status.forecast.as_mut().unwrap().proofs.retain(|it| *it != ProofKind::PowerOff);
        self.refuse(&[name], "bmc_unreachable");
    }

    fn protection(&self, name: &str) -> Option<String> {
        self.verdict().server(name).unwrap().protection()
    }

    fn sentence(&self, code: &str) -> String {
        self.verdict().findings.into_iter().find(|finding| finding.code == code).expect(code).sentence
    }
}

#[test]
fn an_armed_member_is_protected_without_a_bmc() {
    let cluster = Cluster::armed(&["s1"]);
    cluster.assert(0, false, ALL_WELL);
    assert_eq!(cluster.findings(), [""; 0]);
    assert_eq!(cluster.protection("s1").unwrap(), "BMC and network lease");
    assert_eq!(cluster.protection("s2").unwrap(), "network lease");
}

#[test]
fn a_single_network_gets_a_note() {
    let mut cluster = Cluster::armed(&[]);
    cluster.lease("s1").has_one_network = true;
    assert!(cluster.sentence("single_network").contains("no second network for s1."));
    NAMES.iter().for_each(|name| cluster.lease(name).has_one_network = true);
    cluster.assert(0, false, ALL_WELL);
    assert!(cluster.sentence("single_network").contains("all valves close"));
    cluster.lease("s2").unanswered_addresses = vec![[10, 0, 1, 2].into()];
    assert!(cluster.sentence("single_network").contains("no agent answers the worker at 10.0.1.2"));
}

#[test]
fn removed_servers_in_the_roster_are_named_although_all_members_are_armed() {
    let mut cluster = Cluster::armed(&[]);
    NAMES.iter().for_each(|name| cluster.lease(name).former_members = vec!["s5".into(), "s6".into()]);
    let sentence = cluster.sentence("roster_outdated");
    assert!(
        sentence.contains("still names s5 and s6") && sentence.contains("network-lease enable"),
        "{sentence}"
    );
}

#[test]
fn rolled_back_disk_is_not_blamed_on_the_firewall() {
    for valve in ["not_enrolled", "holds_incus"] {
        let mut cluster = Cluster::armed(&NAMES);
        cluster.disarm("s1", Unarmed::NotInRoster, Some(valve));
        cluster.lease("s1").is_rolled_back = true;
        assert_eq!(cluster.findings()[0], "roster_outdated s1");
        assert!(cluster.sentence("roster_outdated").starts_with("The system disk of s1 was rolled back"));
    }
}

#[test]
fn nothing_new_is_said_while_the_lease_is_off() {
    let mut cluster = Cluster::new();
    cluster.member("s1").status.forecast.as_mut().unwrap().proofs.push(ProofKind::PowerOff);
    cluster.assert(0, false, ALL_WELL);
    assert_eq!((cluster.findings().len(), cluster.protection("s1")), (0, None));
    assert_eq!(cluster.verdict().servers[0].protected_by, [ProofKind::PowerOff]);
}

#[test]
fn one_way_is_enough_and_the_other_gets_a_finding() {
    let mut cluster = Cluster::armed(&NAMES);
    cluster.disarm("s2", Unarmed::Hindered, Some("released"));
    cluster.lease("s2").hindrance = Some("its probe has failed; load nft_meta".to_owned());
    cluster.assert(0, false, "4 of 4 servers are protected. s2 depends on its BMC. No action required.");
    cluster.break_bmc("s1");
    cluster.assert(
        1,
        true,
        "4 of 4 servers are protected. s2 depends on its BMC. The BMC of s1 cannot be used.",
    );
    assert_eq!(cluster.findings(), ["bmc_unusable s1", "needs_bmc s2"]);
    assert_eq!(
        cluster.sentence("needs_bmc"),
        "s2 is not protected by the network lease: its probe has failed. Load nft_meta."
    );
    assert_eq!(cluster.protection("s1").unwrap(), "network lease");

    cluster.break_bmc("s2");
    cluster.assert(1, true, "3 of 4 servers are protected. The BMC of s1 cannot be used.");
    assert_eq!(cluster.findings(), ["bmc_unreachable s2", "bmc_unusable s1", "needs_bmc s2"]);
    assert_eq!(cluster.protection("s2"), None);
}

#[test]
fn without_a_bmc_the_remedy_names_both_ways() {
    let mut cluster = Cluster::armed(&[]);
    cluster.disarm("s2", Unarmed::NotInRoster, None);
    cluster.assert(1, true, "3 of 4 servers are protected. The network lease has to be enabled again.");
    assert_eq!(
        cluster.sentence("not_armed"),
        "s2 is not protected: it has no BMC, and it takes no part in the network lease. Run `apelora network-lease \
         enable` again. Or add its BMC with `apelora bmc add`."
    );
    let mut cluster = Cluster::new();
    cluster.refuse(&["s2"], "not_mapped");
    assert!(cluster.sentence("not_mapped").contains("`apelora network-lease enable`"));
}

#[test]
fn an_outdated_roster_needs_a_person_even_with_bmcs() {
    let mut cluster = Cluster::armed(&NAMES);
    cluster.disarm("s1", Unarmed::NotInRoster, Some("not_enrolled"));
    cluster.disarm("s2", Unarmed::RosterOutdated, Some("released"));
    let headline = "4 of 4 servers are protected. s1 and s2 depend on their BMCs. The network lease has to be enabled again.";
    cluster.assert(1, true, headline);
    assert_eq!(cluster.findings()[0], "roster_outdated s1,s2");
}

#[test]
fn a_member_with_nothing_to_restart_is_no_fault() {
    let mut cluster = Cluster::armed(&["s1"]);
    for name in ["s1", "s2"] {
        cluster.disarm(name, Unarmed::NothingToRestart, Some("released"));
    }
    cluster.assert(0, false, ALL_WELL);
    assert_eq!(cluster.findings(), [""; 0]);

    // It is a fault if nothing would restart for lack of room.
    cluster.member("s2").status.instances = vec![staying("db", "s2", "no_room")];
    assert_eq!(cluster.findings(), ["no_room s2"]);
}

#[test]
fn a_guard_that_refuses_the_bar_is_named_and_the_missing_bmc_is_not() {
    let mut cluster = Cluster::armed(&[]);
    cluster.member("s1").status.forecast.as_mut().unwrap().proofs.clear();
    assert_eq!(
        (cluster.findings(), cluster.verdict().needs_person),
        (vec!["not_armed s1".to_owned()], false)
    );
    cluster.refuse(&["s1"], "incus_healing_on");
    assert_eq!(cluster.findings(), ["incus_healing_on s1"]);
}

#[test]
fn a_dry_run_is_the_only_cause_of_its_releases() {
    let mut cluster = Cluster::armed(&[]);
    cluster.workers[0].dry_run = true;
    for name in NAMES {
        cluster.disarm(name, Unarmed::DryRun, Some("released"));
    }
    assert_eq!(cluster.findings(), ["dry_run s1,s2,s3,s4"]);
}

#[test]
fn an_instance_past_the_valve_needs_a_bmc() {
    let mut cluster = Cluster::armed(&["s2"]);
    for name in ["s2", "s3"] {
        let past =
            InstanceStatus { valve_gap: Some(ValveGap::Storage), ..instance(&format!("db-{name}"), name) };
        cluster.member(name).status.instances = vec![past, instance(&format!("web-{name}"), name)];
    }
    cluster.assert(1, true, "3 of 4 servers are protected. 3 of 4 running instances would restart after a failure. s2 depends on its BMC.");
    assert_eq!(cluster.findings(), ["bypasses_valve s3", "needs_bmc s2"]);
    assert_eq!(cluster.verdict().servers[1].past_valve, ["db-s2"]);
    let unprotected = |cluster: &Cluster| {
        let all = cluster.judge(None, |facts| instances(facts, None)).instances.into_iter();
        all.filter(|it| !it.protected).map(|it| it.name).collect::<Vec<_>>()
    };
    assert_eq!(unprotected(&cluster), ["db-s3"]);
    cluster.break_bmc("s2");
    assert_eq!(unprotected(&cluster), ["db-s2", "db-s3"]);
}

#[test]
fn storage_that_is_not_ceph_is_named_and_not_a_lack_of_targets() {
    let mut cluster = Cluster::armed(&[]);
    cluster.disarm("s3", Unarmed::Bypassed, Some("released"));
    cluster.member("s3").status.instances =
        vec![InstanceStatus { valve_gap: Some(ValveGap::Storage), ..staying("db", "s3", "bypasses_valve") }];
    assert_eq!(cluster.findings(), ["bypasses_valve s3"]);
    assert!(cluster.sentence("bypasses_valve").contains("a BMC that works, or move that to Ceph."));
    assert_eq!(cluster.verdict().servers[2].past_valve, ["db"]);
}

#[test]
fn a_successor_needs_the_bmc_or_a_majority_of_the_agents() {
    let mut cluster = Cluster::armed(&["s1"]);
    let agents = |names: &[&str]| Some(names.iter().map(|name| (*name).into()).collect());
    let on = |name| WorkerReport { bmcs: Vec::new(), agents: agents(&NAMES), ..worker(name, "db", 1) };
    cluster.workers = vec![WorkerReport { bmcs: vec!["s1".into()], ..on("s1") }, on("s2")];
    let note = "no_shutdown_lock s3,s4";
    assert_eq!(cluster.findings(), ["bmc_unusable s1", note]);
    assert_eq!(cluster.protection("s1").unwrap(), "network lease");
    for answering in [None, agents(&["s1", "s2", "s3"])] {
        cluster.workers[1].agents = answering;
        assert_eq!(cluster.findings(), ["successor_lacks_bmc s1", "successor_lacks_agents s1", note]);
    }
    cluster.workers[1].bmcs = vec!["s1".into()];
    assert_eq!(cluster.findings(), ["needs_bmc s1", note]);
    assert_eq!(cluster.protection("s1").unwrap(), "BMC");
}

#[test]
fn arming_and_the_absence_of_another_member_need_no_person() {
    let mut cluster = Cluster::armed(&[]);
    cluster.disarm("s1", Unarmed::Arming, Some("released"));
    cluster.assert(1, false, "3 of 4 servers are protected.");
    cluster.disarm("s1", Unarmed::TooFewPeers, Some("released"));
    cluster.assert(1, true, "3 of 4 servers are protected.");
    cluster.member("s2").status.has_just_returned = true;
    cluster.assert(1, false, "3 of 4 servers are protected.");
    cluster.member("s2").status.has_just_returned = false;
    cluster.fail("s2", "silent", false);
    cluster.disarm("s2", Unarmed::AgentSilent, None);
    assert!(!cluster.verdict().needs_person, "{:?}", cluster.findings());
}

#[test]
fn what_could_close_all_valves_is_a_risk_even_with_bmcs() {
    let fault = "4 of 4 servers are protected. The network lease has a problem.";
    let mut cluster = Cluster::armed(&NAMES);
    cluster.lease("s1").unheard = vec!["s2".into(), "s3".into()];
    cluster.assert(1, true, fault);
    assert!(cluster.sentence("peers_unheard").contains("s1 does not hear s2 and s3."));
    cluster.is_after_gap = true;
    assert!(!cluster.sentence("peers_unheard").contains("UDP port") && !cluster.verdict().needs_person);
    cluster.is_after_gap = false;

    // Nobody hears a silent agent, and that is said once.
    cluster.lease("s1").unheard = vec!["s2".into()];
    cluster.disarm("s2", Unarmed::AgentSilent, None);
    cluster.disarm("s3", Unarmed::TooFewPeers, Some("released"));
    assert_eq!(cluster.findings(), ["lease_agent_silent s2"]);
    assert_eq!(cluster.verdict().level, Level::AtRisk);

    let mut cluster = Cluster::armed(&NAMES);
    cluster.roster_problem = Some("The roster cannot be read.");
    cluster.assert(1, true, fault);
    cluster.roster_problem = None;
    cluster.disarm("s4", Unarmed::RosterChanging, Some("released"));
    cluster.assert(
        1,
        true,
        "4 of 4 servers are protected. s4 depends on its BMC. The roster is being changed.",
    );
}

#[test]
fn the_first_seconds_of_a_failure_send_nobody_to_its_agent() {
    for with_bmc in [&[][..], &NAMES] {
        let mut cluster = Cluster::armed(with_bmc);
        cluster.disarm("s2", Unarmed::AgentJustSilent, None);
        cluster.disarm("s3", Unarmed::TooFewPeers, Some("released"));
        cluster.lease("s1").unheard = vec!["s2".into()];
        assert!(!cluster.verdict().needs_person, "{:?}", cluster.findings());
    }
}

#[test]
fn a_closed_valve_calls_a_person_at_once() {
    let mut cluster = Cluster::armed(&NAMES);
    cluster.disarm("s1", Unarmed::Closed, Some("closed"));
    cluster.fail("s2", "booting", false);
    cluster.disarm("s2", Unarmed::Closed, Some("holds_incus"));
    cluster.assert(
        2,
        true,
        "s2 is possibly booting. s1 is isolated: it has lost its network lease. Incus waits on s2. Action required.",
    );

    // Closed valves also silence the cluster.
    let map = MapStatus {
        condition: MapCondition::None,
        sha256: None,
        problem: None,
        warnings: Vec::new(),
        members: Vec::new(),
    };
    let blind = LeaderView::Current(CurrentPass {
        worker: None,
        problem: Some(("no answer", std::time::Duration::ZERO)),
        responders: [None; 2],
        refuses_certificate: false,
        map: &map,
        lease_problems: &[],
        roster_problem: None,
        layout: &NO_LAYOUT,
        product: Product::Incus,
    });
    let status = cluster.judge(Some(blind), verdict);
    let codes: Vec<_> = status.findings.iter().map(|finding| finding.code.as_str()).collect();
    assert_eq!(codes, ["valve_closed", "incus_waits", "cluster_unreadable"]);
    assert!(status.headline.ends_with("Action required."), "{}", status.headline);
}

#[test]
fn a_bar_switches_nothing_off() {
    let mut cluster = Cluster::armed(&[]);
    cluster.fail("s3", "being_switched_off", false).status.condition.cause =
        Cause::Fencing { way: Way::Bar, is_sent: true };
    cluster.disarm("s3", Unarmed::Barred, Some("closed"));
    for name in ["s1", "s2", "s4"] {
        cluster.disarm(name, Unarmed::TooFewPeers, Some("released"));
    }
    cluster.assert(2, false, "s3 is being fenced (network lease).");

    let s3 = cluster.member("s3");
    (s3.status.condition, s3.proof) =
        (fenced(ProofKind::CutOff, Failover::Ended).into(), Some(ProofKind::CutOff));
    cluster.assert(1, true, "s3 is fenced (network lease): it may still have power, and reboots after it reaches the other servers. No other server is protected.");
    assert!(cluster.sentence("proven_off").contains("It was not powered off."));
    assert!(cluster.verdict().servers[2].cut_off);
}

/// The cluster does not answer, and these agents fell silent with these valves.
fn outage(silent: &[(&str, Option<&str>)]) -> Cluster {
    let mut cluster = Cluster { problem: Some("TLS handshake failed"), ..Cluster::armed(&NAMES) };
    for (name, valve) in silent {
        cluster.disarm(name, Unarmed::AgentSilent, None);
        cluster.lease(name).last_valve = valve.map(named);
    }
    cluster
}

#[test]
fn the_call_about_a_silent_cluster_names_the_silent_agents_and_their_valves() {
    let cluster = outage(&[("s2", Some("open")), ("s3", None), ("s4", Some("released"))]);
    let headline = "The cluster is unreachable, so no server is protected. The instances on s2 and s3 may be \
                    isolated. Action required.";
    cluster.assert(2, true, headline);
    let sentence = cluster.sentence("cluster_unreadable");
    assert!(
        sentence
            .starts_with("The lease agents on s2, s3 and s4 are unreachable too, and the one on s1 answers.")
    );
    assert!(
        sentence.contains("isolates itself and its instances within 40 s") && !sentence.contains("TLS"),
        "{sentence}"
    );
}

#[test]
fn no_valve_is_said_to_close_on_servers_that_are_released_or_answer() {
    for (cluster, words) in [
        (
            outage(&NAMES.map(|name| (name, Some("released")))),
            "were released, so no instance is isolated there",
        ),
        (outage(&[]), "The worker says: TLS handshake failed."),
    ] {
        cluster.assert(2, true, "The cluster is unreachable, so no server is protected. Action required.");
        let sentence = cluster.sentence("cluster_unreadable");
        assert!(sentence.contains(words) && !sentence.contains("isolates itself"), "{sentence}");
    }
}

#[test]
fn without_a_leader_or_a_database_the_last_report_tells_which_valves_may_close() {
    let mut cluster = Cluster::armed(&[]);
    cluster.disarm("s4", Unarmed::NothingToRestart, Some("released"));
    for watch in [LeaderView::Stale(String::new()), LeaderView::Unknown(String::new())] {
        let sentence =
            |cluster: &Cluster| cluster.judge(Some(watch.clone()), verdict).findings.remove(0).sentence;
        assert!(sentence(&cluster).contains("the instances on s1, s2 and s3 may be isolated"));
        assert!(!sentence(&Cluster::new()).contains("isolate"));
    }
}

#[test]
fn the_minute_before_a_member_arms_is_explained() {
    for (with_bmc, code) in [(&[][..], "arming"), (&NAMES, "needs_bmc")] {
        let mut cluster = Cluster::armed(with_bmc);
        cluster.disarm("s1", Unarmed::Arming, Some("released"));
        assert!(cluster.sentence(code).contains("takes a minute") && !cluster.verdict().needs_person);
    }
}

#[test]
fn a_valve_that_has_just_been_heard_closed_requires_no_action_yet() {
    let mut cluster = Cluster::armed(&NAMES);
    for name in ["s2", "s3"] {
        cluster.disarm(name, Unarmed::Closed, Some("closed"));
        cluster.lease(name).may_open_within_ms = Some(4_000);
    }
    assert!(cluster.verdict().headline.ends_with("No action required yet."));
    assert!(!cluster.sentence("valve_closed").contains("UDP port"));
    cluster.lease("s3").may_open_within_ms = None;
    assert!(cluster.verdict().headline.ends_with(" Action required."));
}

#[test]
fn pool_without_an_exclusive_lock_is_a_risk() {
    let mut cluster = Cluster::armed(&[]);
    let (name, osd_pool, features) = ("fast".into(), "nvme".into(), vec!["layering".into()]);
    cluster.layout.lockless_pools.push(LocklessPool { name, osd_pool, features, ..LocklessPool::default() });
    assert_eq!(cluster.verdict().level, Level::AtRisk);
    assert!(cluster.sentence("no_exclusive_lock").contains("`rbd feature enable nvme/IMAGE exclusive-lock`"));
    let command = cluster.verdict().findings.remove(0).command;
    assert_eq!(command.unwrap(), "incus storage set fast ceph.rbd.features=layering,exclusive-lock");
}
