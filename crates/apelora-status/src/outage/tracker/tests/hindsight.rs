//! Outages of the whole cluster, and downtime that is found afterwards.

use apelora_lease::Closure;

use super::*;
use crate::outage::{ClosedValve, ValveSample};

impl Cluster {
    /// Takes the next sample at `at`, in which the first `members` tell of this closure.
    fn tell(&mut self, at: UnixTime, members: usize, (number, from, until): (u64, u64, u64)) {
        let closure = Some(Closure { number, from: secs(from), until: secs(until) });
        for member in &mut self.sample.members[..members] {
            member.valve = Some(ValveSample { is_closed: false, closure, clock: secs(at) });
        }
        self.now = at;
        self.advance();
    }

    /// Takes the next sample at `at`, in which all members have this uptime.
    fn uptimes(&mut self, at: UnixTime, uptime: Option<u64>) {
        self.sample.members.iter_mut().for_each(|member| member.uptime = uptime.map(secs));
        self.now = at;
        self.advance();
    }

    fn no_answer(&mut self, times: &[UnixTime]) {
        for at in times {
            self.events.extend(self.tracker.advance(secs(*at), &Sample::default()));
        }
    }

    fn cluster_events(&self) -> Vec<(UnixTime, Option<UnixTime>)> {
        let times = |event: &OutageEvent| {
            if let OutageEvent::Cluster(it) = event { Some((it.from, it.until)) } else { None }
        };
        self.events.iter().filter_map(times).collect()
    }

    fn valves(&self) -> Vec<(UnixTime, UnixTime)> {
        let valves = self.ended().into_iter().filter_map(|it| it.server.as_ref()?.valve);
        valves.map(|ClosedValve { from, until }| (from, until)).collect()
    }
}

#[test]
fn a_cluster_that_does_not_answer_for_long_has_an_outage() {
    let mut cluster = Cluster::new();
    cluster.no_answer(&[1_005, 1_015, 1_025]);
    assert_eq!(cluster.tracker.cluster_outage(), None);
    cluster.uptimes(1_028, None);
    assert_eq!(cluster.events, []);
    cluster.no_answer(&[1_040, 1_050, 1_060, 1_070]);
    assert!(cluster.tracker.cluster_outage().is_some());
    cluster.uptimes(1_075, None);
    assert_eq!(cluster.cluster_events(), [(1_028, None), (1_028, Some(1_075))]);
    assert!(cluster.ended().is_empty() && cluster.tracker.cluster_outage().is_none());
}

#[test]
fn an_outage_counts_from_the_last_answer_and_not_from_the_last_sample() {
    let mut cluster = Cluster::new();
    cluster.sample.age = secs(9);
    cluster.uptimes(1_010, None);
    cluster.no_answer(&[1_015, 1_030, 1_045]);
    assert_eq!(cluster.cluster_events(), [(1_001, None)]);
    cluster.uptimes(1_050, None);
    assert!(cluster.events.contains(&OutageEvent::Resumed(Gap { from: 1_001, until: 1_050 })));
}

#[test]
fn a_stopped_worker_is_no_outage() {
    let mut cluster = Cluster::new();
    cluster.no_answer(&[1_995]);
    cluster.uptimes(2_000, Some(1_500));
    assert!(matches!(*cluster.events, [OutageEvent::Resumed(_)]));
}

#[test]
fn a_later_leader_records_each_of_two_outages_once_from_the_agents() {
    let mut cluster = Cluster::new();
    cluster.uptimes(1_100, None);
    cluster.tell(1_102, 1, (1, 1_042, 1_080));
    cluster.no_answer(&[1_104]);
    cluster.tell(1_110, 2, (1, 1_042, 1_080));
    cluster.tell(1_300, 2, (2, 1_155, 1_280));
    cluster.tell(1_310, 2, (2, 1_155, 1_280));
    assert_eq!(cluster.cluster_events(), [(1_000, Some(1_100)), (1_110, Some(1_300))]);
    assert_eq!(cluster.valves(), [(1_042, 1_080), (1_042, 1_080), (1_155, 1_280), (1_155, 1_280)]);
    assert_eq!(web(cluster.ended()[0]), (1_002, Some((1_080, InstanceEnd::Runs("s1".into())))));
}

#[test]
fn a_closure_that_the_agent_has_forgotten_is_inside_the_limit() {
    let mut cluster = Cluster::new();
    cluster.tell(1_300, 1, (2, 1_200, 1_280));
    assert_eq!(cluster.valves(), [(995, 1_280)]);
}

#[test]
fn a_short_closure_of_an_online_member_is_its_own_incident() {
    let mut cluster = Cluster::new();
    cluster.tell(1_010, 1, (1, 1_003, 1_007));
    let [OutageEvent::Ended(outage)] = &*cluster.events else { panic!("{:?}", cluster.events) };
    assert!(outage.is_incident());
    assert_eq!(outage.longest_instance_downtime(0), Some(4));
}

#[test]
fn a_closure_from_before_the_records_is_ignored() {
    let mut cluster = Cluster::new();
    cluster.tell(1_010, 2, (3, 500, 600));
    assert_eq!(cluster.events, []);
}

#[test]
fn the_closure_of_an_older_agent_is_limited_by_the_reports_around_it() {
    let mut cluster = Cluster::new();
    cluster.sample.members[0].valve = Some(ValveSample { is_closed: true, closure: None, clock: secs(2) });
    cluster.at(1_005, UP, RUNS);
    cluster.sample.members[0].valve = Some(ValveSample { is_closed: false, closure: None, clock: secs(7) });
    cluster.at(1_010, UP, RUNS);
    assert_eq!(cluster.valves(), [(995, 1_011)]);
}

#[test]
fn a_closure_joins_the_absence_of_its_member() {
    let mut cluster = Cluster::new();
    cluster.at(1_100, Liveness::Doubtful, RunState::Unseen);
    cluster.tell(1_102, 1, (1, 1_082, 1_101));
    cluster.sample.members[0].liveness = silent(25);
    cluster.tell(1_105, 1, (1, 1_082, 1_101));
    cluster.at(1_110, UP, RUNS);
    let [outage] = cluster.ended()[..] else { panic!("{:?}", cluster.events) };
    assert_eq!((web(outage).0, cluster.valves()), (1_080, vec![(1_082, 1_101)]));
}

#[test]
fn a_power_cut_is_found_from_uptimes_that_arrive_late() {
    for is_planned in [false, true] {
        let mut cluster = Cluster::new();
        cluster.sample.members.iter_mut().for_each(|member| member.is_planned = is_planned);
        cluster.uptimes(1_005, Some(900));
        cluster.sample.instances[0].state = RunState::Interrupted(None);
        cluster.uptimes(1_400, None);
        cluster.uptimes(1_405, Some(65));
        cluster.at(1_415, UP, RUNS);
        let [_, s1] = cluster.ended()[..] else { panic!("{:?}", cluster.events) };
        assert_eq!(s1.server.as_ref().unwrap().booted_at, Some(1_340));
        assert_eq!(web(s1), (985, Some((1_415, InstanceEnd::Runs("s1".into())))));
        assert_eq!((s1.is_incident(), cluster.cluster_events().is_empty()), (!is_planned, is_planned));
    }
}

#[test]
fn a_step_of_the_clock_is_no_power_cut() {
    let mut cluster = Cluster::new();
    cluster.uptimes(1_005, Some(900));
    cluster.uptimes(90_000, Some(910));
    cluster.uptimes(90_010, Some(920));
    assert!(matches!(*cluster.events, [OutageEvent::Resumed(_)]));
}

#[test]
fn an_agent_that_was_unheard_since_before_a_gap_may_have_forgotten_a_closure() {
    let mut cluster = Cluster::new();
    cluster.uptimes(1_100, None);
    cluster.tell(1_125, 1, (1, 1_115, 1_120));
    assert_eq!(cluster.valves(), [(995, 1_120)]);
}

#[test]
fn ended_cluster_outage_is_recent_for_fifteen_minutes() {
    let mut observed = Cluster::new();
    observed.no_answer(&[1_040, 1_050, 1_060]);
    assert_eq!(observed.tracker.recent_cluster_outage(), None);
    observed.uptimes(1_200, None);
    let mut rebooted = Cluster::new();
    rebooted.uptimes(1_010, Some(900));
    rebooted.uptimes(1_200, Some(60));
    for mut cluster in [observed, rebooted] {
        for at in (1_210..=2_100).step_by(10) {
            assert_eq!(cluster.tracker.recent_cluster_outage().and_then(|it| it.until), Some(1_200), "{at}");
            cluster.uptimes(at, None);
        }
        assert_eq!(cluster.tracker.recent_cluster_outage(), None);
    }

    let mut unwatched = Cluster::new();
    unwatched.uptimes(1_200, None);
    assert_eq!(unwatched.tracker.recent_cluster_outage(), None, "a stopped worker is no outage");
}

#[test]
fn reboot_of_an_isolated_member_keeps_the_times_of_its_incident() {
    let mut cluster = Cluster::new();
    cluster.tell(1_010, 1, (1, 1_003, 1_007));
    cluster.sample.members[0].valve = None;
    cluster.at(1_040, silent(25), RunState::Unseen);
    // The network is repaired, and the agent reports once before it learns of the bar.
    let closure = Some(Closure { number: 2, from: secs(1_055), until: secs(1_100) });
    cluster.at(1_090, silent(75), RunState::Unseen);
    cluster.sample.members[0].valve = Some(ValveSample { is_closed: true, closure, clock: secs(1_100) });
    cluster.at(1_100, silent(85), RunState::Unseen);
    cluster.sample.members[0].valve = None;
    cluster.at(1_290, silent(275), RunState::Unseen);
    cluster.sample.members[0].valve = Some(ValveSample { is_closed: false, closure: None, clock: secs(5) });
    cluster.at(1_300, UP, RUNS);
    let server = cluster.ended()[1].server.as_ref().unwrap();
    assert_eq!((server.from, server.is_estimated), (1_015, false));
    assert_eq!(server.valve, Some(ClosedValve { from: 1_055, until: 1_301 }));
}
