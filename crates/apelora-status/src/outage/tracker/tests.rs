use super::*;

mod hindsight;

const fn secs(secs: u64) -> Duration {
    Duration::from_secs(secs)
}

const UP: Liveness = Liveness::Up(Duration::ZERO);
const RUNS: RunState = RunState::Running(Duration::ZERO);

const fn silent(heartbeat: u64) -> Liveness {
    Liveness::Away { last_answer: LastAnswer::Heartbeat(secs(heartbeat)), is_silent: true }
}

/// The members s1 and s2, and the instance `web` that begins on s1.
struct Cluster {
    tracker: OutageTracker,
    sample: Sample,
    now: UnixTime,
    events: Vec<OutageEvent>,
}

impl Cluster {
    fn new() -> Self {
        let member = |name: &str| MemberSample {
            name: name.into(),
            liveness: UP,
            is_planned: false,
            uptime: None,
            valve: None,
        };
        let web = InstanceSample {
            id: InstanceId::new("default", "web"),
            member: "s1".into(),
            state: RUNS,
            is_moved: false,
        };
        let sample =
            Sample { members: vec![member("s1"), member("s2")], instances: vec![web], ..Sample::default() };
        let mut cluster = Self { tracker: OutageTracker::default(), sample, now: 1_000, events: Vec::new() };
        cluster.advance();
        cluster
    }

    fn advance(&mut self) {
        // Every sample goes through the database.
        self.tracker = serde_json::from_str(&serde_json::to_string(&self.tracker).unwrap()).unwrap();
        self.events.extend(self.tracker.advance(secs(self.now), &self.sample));
    }

    /// Repeats the latest sample until `at`, and then shows s1 and `web` like this.
    fn at(&mut self, at: UnixTime, s1: Liveness, web: RunState) {
        while self.now + 10 < at {
            self.now += 10;
            self.advance();
        }
        (self.now, self.sample.members[0].liveness, self.sample.instances[0].state) = (at, s1, web);
        self.advance();
    }

    fn ended(&self) -> Vec<&Outage> {
        self.events
            .iter()
            .filter_map(|it| if let OutageEvent::Ended(outage) = it { Some(outage) } else { None })
            .collect()
    }
}

fn web(outage: &Outage) -> (UnixTime, Option<(UnixTime, InstanceEnd)>) {
    let [only] = outage.instances.as_slice() else { panic!("{outage:?}") };
    (only.from, only.end.clone())
}

#[test]
fn a_failure_lasts_from_the_last_heartbeat_to_the_return() {
    let mut cluster = Cluster::new();
    cluster.at(1_100, Liveness::Doubtful, RunState::Unseen);
    assert_eq!(cluster.tracker.open, []);
    cluster.at(1_105, silent(25), RunState::Unseen);
    cluster.sample.instances[0].member = "s2".into();
    cluster.at(1_150, silent(70), RunState::Running(secs(2)));
    cluster.at(1_500, Liveness::Up(secs(4)), RUNS);
    let [OutageEvent::Silent(_), OutageEvent::Returned(_), OutageEvent::Ended(outage)] = &*cluster.events
    else {
        panic!("{:?}", cluster.events)
    };
    let server = outage.server.as_ref().unwrap();
    assert_eq!((server.from, outage.noticed_at, server.until), (1_080, 1_100, Some(1_496)));
    assert_eq!(web(outage), (1_080, Some((1_148, InstanceEnd::Runs("s2".into())))));
    assert!(outage.is_incident() && cluster.tracker.open.is_empty());
}

#[test]
fn a_second_failure_does_not_count_an_instance_that_is_still_down() {
    let mut cluster = Cluster::new();
    cluster.at(1_100, silent(20), RunState::Unseen);
    cluster.at(1_200, UP, RunState::Interrupted(None));
    assert_eq!(cluster.ended().len(), 0);
    cluster.at(1_300, silent(20), RunState::Unseen);
    cluster.at(1_400, UP, RUNS);
    let [first, second] = cluster.ended()[..] else { panic!("{:?}", cluster.events) };
    assert_eq!(web(first), (1_080, Some((1_400, InstanceEnd::Runs("s1".into())))));
    assert_eq!(second.instances, []);
}

#[test]
fn a_clean_reboot_is_planned_from_the_stop_of_its_instances_to_their_start() {
    let mut cluster = Cluster::new();
    cluster.sample.members[0].is_planned = true;
    cluster.at(1_100, UP, RunState::Interrupted(Some(secs(7))));
    cluster.at(1_160, silent(25), RunState::Unseen);
    cluster.at(1_300, UP, RunState::Interrupted(None));
    cluster.sample.members[0].is_planned = false;
    cluster.at(1_400, UP, RUNS);
    let [outage] = cluster.ended()[..] else { panic!("{:?}", cluster.events) };
    assert!(matches!(outage.cause, Cause::Planned(_)) && !outage.is_incident());
    assert_eq!(web(outage).0, 1_093);
}

#[test]
fn a_server_that_outlasts_its_lock_has_failed() {
    let mut cluster = Cluster::new();
    cluster.sample.members[0].is_planned = true;
    cluster.at(1_100, silent(20), RunState::Unseen);
    cluster.at(1_500, silent(420), RunState::Unseen);
    cluster.sample.members[0].is_planned = false;
    cluster.at(1_510, silent(430), RunState::Unseen);
    assert_eq!(cluster.tracker.open[0].cause, Cause::Overrun(1_510));
    assert!(cluster.tracker.open[0].is_incident());
}

#[test]
fn a_lock_after_the_failure_does_not_make_it_planned() {
    let mut cluster = Cluster::new();
    cluster.at(1_100, silent(20), RunState::Unseen);
    cluster.sample.members[0].is_planned = true;
    cluster.at(1_200, UP, RUNS);
    assert_eq!(cluster.ended()[0].cause, Cause::Unplanned);
}

#[test]
fn only_a_boot_makes_the_instances_of_an_answering_member_count() {
    for (uptime, instances) in [(Some(9_000), 0), (Some(30), 1), (None, 1)] {
        let mut cluster = Cluster::new();
        let answers = Liveness::Away { last_answer: LastAnswer::Heartbeat(secs(30)), is_silent: false };
        cluster.at(1_100, answers, RunState::Unseen);
        cluster.at(1_130, UP, RUNS);
        cluster.sample.members[0].uptime = uptime.map(secs);
        cluster.at(1_200, UP, RUNS);
        assert_eq!(cluster.ended()[0].instances.len(), instances, "{uptime:?}");
    }
}

#[test]
fn an_instance_that_is_left_stopped_counts_once() {
    let mut cluster = Cluster::new();
    cluster.at(1_100, silent(20), RunState::Unseen);
    cluster.at(1_140, silent(60), RunState::Stopped);
    cluster.at(1_200, silent(120), RunState::Unseen);
    cluster.at(1_300, UP, RunState::Stopped);
    assert_eq!(web(cluster.ended()[0]), (1_080, Some((1_140, InstanceEnd::Stopped))));
}

#[test]
fn an_error_on_a_running_member_is_downtime_but_no_incident() {
    let mut cluster = Cluster::new();
    cluster.at(1_100, UP, RunState::Interrupted(Some(secs(40))));
    cluster.at(1_200, UP, RUNS);
    let [OutageEvent::Ended(outage)] = &*cluster.events else { panic!("{:?}", cluster.events) };
    assert!(!outage.is_incident() && outage.cause == Cause::Unplanned);
    assert_eq!(outage.longest_instance_downtime(0), Some(140));
}

#[test]
fn removing_the_member_ends_its_outage() {
    let mut cluster = Cluster::new();
    cluster.at(1_100, silent(20), RunState::Unseen);
    cluster.sample.members.remove(0);
    cluster.sample.instances.clear();
    cluster.advance();
    let [OutageEvent::Silent(_), OutageEvent::Ended(outage)] = &*cluster.events else {
        panic!("{:?}", cluster.events)
    };
    assert!(outage.server.as_ref().unwrap().is_removed);
    assert_eq!(web(outage).1, Some((1_100, InstanceEnd::Deleted)));
}

#[test]
fn a_failure_during_a_gap_begins_before_it_unless_a_heartbeat_says_more() {
    let mut cluster = Cluster::new();
    cluster.now = 2_000;
    cluster.sample.members[0].liveness = Liveness::Away { last_answer: LastAnswer::Unknown, is_silent: true };
    cluster.advance();
    let [OutageEvent::Resumed(gap), OutageEvent::Silent(outage)] = &*cluster.events else {
        panic!("{:?}", cluster.events)
    };
    assert_eq!(*gap, Gap { from: 1_000, until: 2_000 });
    assert_eq!(outage.server.as_ref().map(|server| (server.from, server.is_estimated)), Some((980, true)));
}

#[test]
fn a_gap_counts_from_the_last_member_list() {
    let mut cluster = Cluster::new();
    cluster.sample.age = secs(5);
    cluster.at(1_005, UP, RUNS);
    assert_eq!(cluster.tracker.present_gap(1_030), None);
    assert_eq!(cluster.tracker.present_gap(1_031), Some(Gap { from: 1_000, until: 1_031 }));
}

#[test]
fn a_clock_that_is_set_back_gives_no_negative_time() {
    let mut cluster = Cluster::new();
    cluster.at(1_100, silent(20), RunState::Unseen);
    cluster.at(500, UP, RUNS);
    let outage = cluster.ended()[0];
    assert_eq!(outage.server.as_ref().unwrap().until, Some(1_100));
    assert_eq!(outage.longest_instance_downtime(0), Some(0));
}

#[test]
fn an_instance_that_had_recovered_from_an_error_goes_down_with_its_server() {
    let mut cluster = Cluster::new();
    let error = RunState::Interrupted(Some(secs(5)));
    let id = InstanceId::new("shop", "db");
    cluster.sample.instances.push(InstanceSample { id, member: "s1".into(), state: error, is_moved: false });
    cluster.at(1_010, UP, error);
    cluster.at(1_050, UP, RUNS);
    cluster.at(1_200, silent(20), RunState::Unseen);
    assert_eq!(web(cluster.ended()[0]), (1_005, Some((1_050, InstanceEnd::Runs("s1".into())))));
    let starts: Vec<_> = cluster.tracker.open[0].instances.iter().map(|it| (&*it.name, it.from)).collect();
    assert_eq!(starts, [("db", 1_005), ("web", 1_180)]);
}

#[test]
fn a_crash_after_planned_work_is_an_incident_of_its_own() {
    let mut cluster = Cluster::new();
    let failed_start = RunState::Interrupted(Some(secs(5)));
    cluster.sample.members[0].is_planned = true;
    cluster.at(1_010, UP, failed_start);
    cluster.sample.members[0].is_planned = false;
    cluster.at(1_450, silent(20), RunState::Unseen);
    let causes: Vec<_> = cluster.tracker.open.iter().map(|it| (it.cause, it.is_incident())).collect();
    assert_eq!(causes, [(Cause::Overrun(1_310), false), (Cause::Unplanned, true)]);
}

#[test]
fn a_lock_at_the_first_alarm_does_not_make_a_failure_planned() {
    let mut cluster = Cluster::new();
    cluster.at(1_050, Liveness::Doubtful, RunState::Unseen);
    cluster.at(1_055, UP, RUNS);
    assert!(cluster.tracker.doubts.is_empty() && cluster.events.is_empty());
    cluster.at(1_100, Liveness::Doubtful, RunState::Unseen);
    cluster.sample.members[0].is_planned = true;
    cluster.at(1_105, silent(25), RunState::Unseen);
    let [outage] = &*cluster.tracker.open else { panic!("{:?}", cluster.tracker) };
    assert_eq!((outage.cause, outage.noticed_at), (Cause::Unplanned, 1_100));
}

#[test]
fn a_start_ends_the_downtime_at_once_unless_it_fails() {
    let mut cluster = Cluster::new();
    cluster.at(1_100, silent(20), RunState::Unseen);
    cluster.at(1_150, UP, RunState::Starting(secs(1)));
    assert_eq!(cluster.tracker.open[0].instances[0].until(), Some(1_149));
    cluster.at(1_155, UP, RunState::Interrupted(None));
    assert_eq!(web(&cluster.tracker.open[0]), (1_080, None));
    cluster.at(1_160, UP, RunState::Starting(secs(0)));
    cluster.at(1_170, UP, RunState::Running(secs(10)));
    assert_eq!(cluster.ended()[0].instances[0].until(), Some(1_160));
}

#[test]
fn stop_for_a_move_is_planned_although_no_pass_saw_an_evacuation() {
    let stopped = RunState::Interrupted(Some(secs(5)));
    for (is_seen_on_source, moved_at, is_planned) in
        [(true, 1_020, true), (false, 1_020, true), (true, 1_400, false)]
    {
        let mut cluster = Cluster::new();
        cluster.at(1_010, UP, if is_seen_on_source { stopped } else { RUNS });
        cluster.at(moved_at - 1, UP, cluster.sample.instances[0].state);
        (cluster.sample.instances[0].member, cluster.sample.instances[0].is_moved) = ("s2".into(), true);
        cluster.at(moved_at, UP, stopped);
        cluster.at(moved_at + 5, UP, RUNS);
        let [outage] = cluster.ended()[..] else { panic!("{:?}", cluster.events) };
        assert_eq!(matches!(outage.cause, Cause::Planned(_)), is_planned, "{outage:?}");
        assert_eq!(web(outage).1, Some((moved_at + 5, InstanceEnd::Runs("s2".into()))));
    }
}

#[test]
fn instance_that_had_left_does_not_go_down_with_its_old_server() {
    let mut cluster = Cluster::new();
    let error = RunState::Interrupted(Some(secs(5)));
    let id = InstanceId::new("shop", "db");
    cluster.sample.instances.push(InstanceSample { id, member: "s1".into(), state: error, is_moved: false });
    cluster.at(1_010, UP, error);
    cluster.at(1_400, UP, error);
    cluster.sample.instances[0].member = "s2".into();
    cluster.at(1_410, UP, RUNS);
    cluster.at(1_500, silent(20), RUNS);
    let [incident] = &*cluster.tracker.open else { panic!("{:?}", cluster.tracker) };
    assert_eq!(Vec::from_iter(incident.instances.iter().map(|it| &*it.name)), ["db"]);
}
