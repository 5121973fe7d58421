//! Tests the verdict on small, written-out clusters. The simulation of `apelora-leader` tests its promises.

mod first_glance;
mod hosts;
mod layout;
mod locks;
mod lxd;
mod network_lease;
mod quorum;
mod upkeep;
mod work_safety;

use apelora_api::LeaderState;
use apelora_fencing::ProofKind;
use apelora_fencing::ReasonCode;
use apelora_fencing::Way;
use apelora_fencing::bmc_map::Provider;
use apelora_fencing::cluster_view::EvacuationStatus;
use apelora_fencing::cluster_view::ListedStatus;
use apelora_fencing::decide::Action;
use apelora_fencing::recovery::RestartStep;
use apelora_fencing::restart_plan::Health;
use apelora_fencing::stored_rows::DoubleRun;
use apelora_status::Product;
use apelora_status::condition::{
    Amendment, Blocker, BootStart, Cause, Condition, Failover, Fenced, Lock, Unreachable,
};
use apelora_status::document::{MapCondition, MapStatus, MappedStatus, MemberStatus};
use apelora_status::forecast::Doubt;
use apelora_status::forecast::Forecast;
use apelora_status::instance::InstanceStatus;
use apelora_status::instance::PlanKind;
use apelora_status::layout::Layout;
use apelora_status::storage_lease::LockspaceProblem;
use apelora_status::worker_report::{Host, WorkerReport};

use super::*;
use crate::text::Names;

struct Member {
    status: MemberStatus,
    listed: Option<&'static str>,
    proof: Option<ProofKind>,
    is_locked: bool,
    has_failed: bool,
    has_node: bool,
    double_run: Option<DoubleRun>,
}

/// Four healthy servers, with one worker and its database outside the cluster.
struct Cluster {
    members: Vec<Member>,
    workers: Vec<WorkerReport>,
    failing_targets: Vec<String>,
    shared: Option<apelora_sharing::Shared>,
    lease_problems: Vec<LockspaceProblem>,
    roster_problem: Option<&'static str>,
    layout: Layout,
    product: Product,
    /// Why the member list has been unreadable for a minute.
    problem: Option<&'static str>,
    is_after_gap: bool,
}

static NO_LAYOUT: Layout = Layout {
    sole_services: Vec::new(),
    nic_ties: Vec::new(),
    incus_quorum: None,
    ovn_quorum: None,
    lockless_pools: Vec::new(),
};

const NAMES: [&str; 4] = ["s1", "s2", "s3", "s4"];

/// Returns the variant that has this name in JSON.
fn named<T: serde::de::DeserializeOwned>(name: &str) -> T {
    serde_json::from_value(name.into()).unwrap()
}

/// Returns a typical condition with this `state` in the API, or that of an evacuated server that is `unreachable`.
fn condition(state: &str, needs_person: bool) -> Condition {
    let cause = match state {
        "healthy" => Cause::Healthy,
        "evacuated" => Cause::Evacuated(EvacuationStatus::Evacuated),
        "unreachable" => Cause::Unreachable(Unreachable::Unwatched),
        "silent" => Cause::Delayed { reason: ReasonCode::AnotherInProgress, will_be_fenced: false },
        "locked" => Cause::Locked,
        "booting" => {
            Cause::Booting { start: BootStart::AwaitsPower, left: Default::default(), down_for: None }
        }
        "being_switched_off" => Cause::Fencing { way: Way::PowerOff, is_sent: false },
        "not_proven_off" => blocked(ReasonCode::BmcUnreachable, true),
        "proven_off" => fenced(ProofKind::PowerOff, Failover::Ended),
        "restarting_elsewhere" => fenced(ProofKind::PowerOff, Failover::Running),
        "not_a_member" => Cause::OnlyMapped,
        "unknown" => Cause::Unreadable,
        other => panic!("{other}"),
    };
    Condition { lock: (cause == Cause::Locked).then_some(Lock::Work), needs_person, ..cause.into() }
}

fn blocked(reason: ReasonCode, is_overdue: bool) -> Cause {
    Cause::Blocked(Blocker { reason, way: Way::PowerOff, lacks_bmc: false, is_overdue, was_sent: false })
}

fn fenced(proof: ProofKind, failover: Failover) -> Cause {
    Cause::Fenced(Fenced { proof, was_sent: false, confirmed_by: None, reboot: None, failover })
}

fn host(name: &str) -> Host {
    Host { name: name.to_owned(), member: NAMES.contains(&name).then(|| name.into()) }
}

fn worker(on: &str, database: &str, database_copies: usize) -> WorkerReport {
    let bmcs = NAMES.map(Into::into).into();
    WorkerReport {
        host: host(on),
        competes: true,
        reads_cluster: true,
        bmcs,
        database: host(database),
        database_copies,
        ..WorkerReport::default()
    }
}

fn member(name: &str) -> Member {
    let status = MemberStatus {
        member: name.into(),
        condition: condition("healthy", false),
        action: Action::Refuse,
        failure: None,
        guards: Vec::new(),
        check: None,
        power: None,
        health: None,
        has_stopped_answering: false,
        answers: true,
        may_be_returning: false,
        has_just_returned: false,
        was_sent_power_off: Some(false),
        instances: Vec::new(),
        forecast: Some(Forecast::default()),
        network_lease: None,
        away: None,
        stopped_by_evacuation: Vec::new(),
    };
    Member {
        status,
        listed: Some("Online"),
        proof: None,
        is_locked: false,
        has_failed: false,
        has_node: true,
        double_run: None,
    }
}

/// An instance that runs on `location`, and would go to s1.
fn instance(name: &str, location: &str) -> InstanceStatus {
    InstanceStatus {
        location: Some(location.into()),
        activity: Some(Activity::Running),
        ..InstanceStatus::new("default", name, PlanKind::Restart, Some("s1".into()))
    }
}

fn staying(name: &str, location: &str, reason: &str) -> InstanceStatus {
    InstanceStatus {
        plan: PlanKind::Stay,
        target: None,
        stays_because: Some(named(reason)),
        ..instance(name, location)
    }
}

/// A call has the table's remedy or one of its commands, unless its advice depends on the case.
fn assert_shows_remedy(finding: &apelora_api::Finding) {
    use apelora_api::FindingCode as Code;
    let Ok(code) = finding.code.parse::<Code>() else { return };
    let text = format!("{} {}", finding.sentence, finding.command.as_deref().unwrap_or_default());
    let mut commands = code.kind().remedy.split('`').skip(1).step_by(2);
    let special_advice = match code {
        Code::ProvenOff => "repair it and power it on",
        Code::LockedAndSilent if finding.sentence.contains("would not power it off") => {
            "apelora member confirm-off"
        }
        Code::UnmanagedNic => "cluster.evacuate=migrate",
        Code::NoExclusiveLock => "ceph.rbd.features=",
        Code::BypassesValve => "Give the server a BMC that works",
        Code::NotJoined => "apelora host rename",
        Code::NoShutdownLock => "systemctl enable --now apelora-shutdown",
        Code::SuccessorLacksCluster => "apelora setup",
        Code::BmcUnusable => "apelora config share",
        // The worker or the certificate's purpose gives the advice.
        Code::RosterUnusable | Code::CertificateEnds => return,
        _ => code.kind().remedy,
    };
    let is_shown = text.contains(code.kind().remedy)
        || text.contains(special_advice)
        || commands.any(|command| text.contains(command.split(char::is_uppercase).next().unwrap()));
    assert!(is_shown, "{code:?} lacks its remedy: {text}");
}

impl Cluster {
    fn new() -> Self {
        Self {
            members: NAMES.map(member).into(),
            workers: vec![worker("ops", "ops", 1)],
            failing_targets: Vec::new(),
            shared: None,
            lease_problems: Vec::new(),
            roster_problem: None,
            layout: Layout::default(),
            product: Product::Incus,
            problem: None,
            is_after_gap: false,
        }
    }

    fn member(&mut self, name: &str) -> &mut Member {
        self.members.iter_mut().find(|member| member.status.member.as_str() == name).unwrap()
    }

    fn refuse(&mut self, names: &[&str], reason: &str) {
        for name in names {
            // A member that has failed has no forecast.
            self.member(name).status.forecast.iter_mut().for_each(|it| it.refusals.push(named(reason)));
        }
    }

    /// Lists a member as Offline. The others then lack a majority for a second failure.
    fn fail(&mut self, name: &str, state: &str, needs_person: bool) -> &mut Member {
        let forecasts = self.members.iter_mut().filter_map(|it| it.status.forecast.as_mut());
        forecasts.for_each(|it| it.refusals.push(ReasonCode::NotMinority));
        let member = self.member(name);
        (member.listed, member.status.forecast) = (Some("Offline"), None);
        member.status.condition = condition(state, needs_person);
        member.proof = member.status.condition.fenced().map(|fenced| fenced.proof);
        member
    }

    fn judge<T>(&self, watch: Option<LeaderView<'_>>, judge: impl FnOnce(&Facts<'_>) -> T) -> T {
        let entry = |member: &Member| MappedStatus {
            member: member.status.member.clone(),
            provider: Provider::Redfish,
            target: String::new(),
            uuid: None,
            secrets: Vec::new(),
        };
        let members = self.members.iter().map(entry).collect();
        let map = MapStatus {
            condition: MapCondition::Valid,
            sha256: None,
            problem: None,
            warnings: Vec::new(),
            members,
        };
        let servers = self.members.iter().map(|member| Server {
            name: &member.status.member,
            listed: member.listed.map(ListedStatus::from_name),
            condition: member.status.condition.clone().amend(&Amendment {
                lock: member.is_locked.then_some(Lock::Work),
                is_isolated: member
                    .status
                    .network_lease
                    .as_ref()
                    .is_some_and(apelora_status::network_lease::NetworkLeaseStatus::is_closed),
                is_after_gap: self.is_after_gap,
                ..Amendment::default()
            }),
            status: Some(&member.status),
            network_lease: member.status.network_lease.as_ref().map(Into::into),
            may_open_soon: member
                .status
                .network_lease
                .as_ref()
                .is_some_and(|it| it.may_open_within_ms.is_some()),
            proof: member.proof,
            is_locked: member.is_locked,
            double_run: member.double_run.as_ref(),
            has_failed: member.has_failed,
            is_overdue: false,
            node: member.has_node.then(|| member.status.member.as_str()),
            is_in_maintenance: false,
        });
        let leader_state = match watch {
            Some(LeaderView::Unknown(_)) => LeaderState::Unknown,
            Some(LeaderView::Stale(_) | LeaderView::Changing(_)) => LeaderState::None,
            Some(LeaderView::Current(_)) | None => LeaderState::Leading,
        };
        judge(&Facts {
            leader_state,
            watch: watch.unwrap_or(LeaderView::Current(CurrentPass {
                worker: self.workers.first(),
                refuses_certificate: false,
                responders: [None; 2],
                problem: self.problem.map(|text| (text, std::time::Duration::from_secs(60))),
                map: &map,
                lease_problems: &self.lease_problems,
                roster_problem: self.roster_problem,
                layout: &self.layout,
                product: self.product,
            })),
            is_after_gap: self.is_after_gap,
            recent_outage: None,
            servers: servers.collect(),
            workers: self.workers.iter().collect(),
            failing_targets: self.failing_targets.clone(),
            shared: self.shared.as_ref(),
            has_targets: true,
            own_upkeep: None,
            now: 0,
        })
    }

    fn verdict(&self) -> Status {
        let status = self.judge(None, verdict);
        status.findings.iter().filter(|finding| finding.needs_person).for_each(assert_shows_remedy);
        status
    }

    /// Returns each finding as its code and its members.
    fn findings(&self) -> Vec<String> {
        let findings = self.verdict().findings.into_iter();
        findings
            .map(|finding| format!("{} {}", finding.code, finding.members.join(",")).trim().to_owned())
            .collect()
    }

    #[track_caller]
    fn assert(&self, exit_code: u8, needs_person: bool, headline: &str) {
        let status = self.verdict();
        // Callers may leave out the last sentence, which follows from the other two arguments.
        let call = match (exit_code, needs_person) {
            (1, true) => "Action required, but not urgent.",
            (1, false) => "No action required.",
            (2 | 3, true) => "Action required.",
            (2 | 3, false) => "No action required yet.",
            _ => "",
        };
        let headline = if headline.ends_with(call) { headline } else { &format!("{headline} {call}") };
        assert_eq!(
            (status.level.exit_code(), status.needs_person, &*status.headline),
            (exit_code, needs_person, headline)
        );
    }
}

#[test]
fn a_healthy_cluster_is_protected() {
    let cluster = Cluster::new();
    cluster.assert(0, false, "4 of 4 servers are protected. No action required.");
    assert!(cluster.findings().is_empty());
}

#[test]
fn recent_cluster_outage_replaces_the_all_clear() {
    let outage = apelora_status::outage::ClusterOutage { from: 100, until: Some(170), is_observed: true };
    let status =
        Cluster::new().judge(None, |facts| verdict(&Facts { recent_outage: Some(outage), ..facts.clone() }));
    let expected = "4 of 4 servers are protected. A cluster outage ended recently: check the instances.";
    assert_eq!((&*status.headline, &*status.brief.title), (expected, expected));
    assert_eq!((status.level, status.needs_person), (Level::Protected, false));
    let [note] = &status.findings[..] else { panic!("{:?}", status.findings) };
    assert!(note.code == "recent_outage" && note.sentence.contains("for 70 s. Check the"), "{note:?}");
}

#[test]
fn only_host_inside_the_cluster_is_reported() {
    let by_address = WorkerReport { instance: Some("default/tools".into()), ..worker("ha", "ha", 1) };
    for report in [by_address.clone(), worker("tools", "tools", 1)] {
        let mut cluster = Cluster { workers: vec![report], ..Cluster::new() };
        cluster.member("s2").status.instances = vec![instance("tools", "s2")];
        assert_eq!(cluster.findings(), ["only_worker s2"]);
        let finding = cluster.verdict().findings.remove(0);
        let text = "Apelora runs in tools, an instance of the cluster that it protects";
        assert!(finding.needs_person && finding.sentence.contains(text), "{finding:?}");
    }
    // A second worker does not help while the database is in that instance.
    let mut cluster = Cluster { workers: vec![by_address, worker("ops", "ha", 1)], ..Cluster::new() };
    cluster.member("s2").status.instances = vec![instance("tools", "s2")];
    assert_eq!(cluster.findings(), ["only_database s2"]);
}

#[test]
fn servers_that_the_map_lacks_are_counted_and_get_a_command() {
    let mut cluster = Cluster::new();
    cluster.refuse(&["s2", "s3", "s4"], "not_mapped");
    cluster.assert(1, true, "1 of 4 servers is protected.");
    let status = cluster.verdict();
    assert_eq!(cluster.findings(), ["not_mapped s2,s3,s4"]);
    assert_eq!(status.findings[0].command.as_deref(), Some("apelora bmc add"));
    assert_eq!(status.servers[1].why_unprotected.as_deref(), Some("the BMC map does not name it"));
}

#[test]
fn a_misspelt_name_in_the_map_is_no_fifth_server() {
    let mut cluster = Cluster::new();
    cluster.refuse(&["s3"], "not_mapped");
    let mut stranger = member("S3");
    (stranger.listed, stranger.status.condition) = (None, condition("not_a_member", false));
    cluster.members.insert(0, stranger);
    cluster.assert(1, true, "3 of 4 servers are protected.");
    assert!(cluster.verdict().findings[1].sentence.ends_with("The cluster spells it s3."));
}

#[test]
fn the_worker_and_its_database_must_outlive_a_member() {
    let dry = |worker| WorkerReport { dry_run: true, ..worker };
    let galera = |copies| ["s1", "s2", "s3"].map(|on| worker(on, on, copies))[..copies].to_vec();
    for (workers, expected) in [
        (vec![worker("s1", "s1", 1)], &["only_worker s1"][..]),
        (vec![worker("s1", "db", 1), worker("s2", "db", 1)], &[]),
        (vec![worker("s1", "s1", 1), worker("s2", "s1", 1)], &["only_database s1"]),
        // The second worker reaches the database at an address that the cluster does not list.
        (vec![worker("s1", "s1", 1), worker("s2", "10.9.0.1", 1)], &["only_database s1"]),
        // The Galera server on s1 has just died, and the report of its worker has not yet expired.
        (vec![worker("s1", "s1", 3), worker("s2", "s2", 2), worker("s3", "s3", 2)], &["only_database s2,s3"]),
        (vec![worker("ops", "s4", 1)], &["only_database s4"]),
        (vec![worker("ops", "", 1)], &[]),
        (vec![worker("ops", "10.9.0.1", 1)], &["database_host_unknown"]),
        (vec![worker("ops", "default/tools", 1)], &["only_database s2"]),
        (vec![worker("ops", "infra/tools", 1)], &[]),
        (
            vec![
                worker("s1", "db", 1),
                worker("s2", "db", 1),
                WorkerReport { reads_cluster: false, ..worker("s3", "db", 1) },
            ],
            &["successor_lacks_cluster s1"],
        ),
        (galera(3), &[]),
        (galera(2), &["only_database s1,s2"]),
        (
            vec![worker("s1", "db", 1), WorkerReport { competes: false, ..worker("s2", "db", 1) }],
            &["only_worker s1"],
        ),
        (vec![worker("s1", "db", 1), worker("s2", "db", 1), dry(worker("s3", "db", 1))], &["dry_run s1"]),
        (vec![dry(worker("ops", "ops", 1))], &["dry_run s1,s2,s3,s4"]),
        (
            vec![worker("s1", "db", 1), WorkerReport { bmcs: Vec::new(), ..worker("s2", "db", 1) }],
            &["successor_lacks_bmc s1"],
        ),
        (vec![worker("tools.example.org", "tools.example.org", 1)], &["only_worker s2"]),
        (Vec::new(), &["leader_changes s1,s2,s3,s4"]),
    ] {
        let mut cluster = Cluster { workers, ..Cluster::new() };
        cluster.member("s2").status.instances = vec![instance("tools", "s2")];
        let mut findings = cluster.findings();
        // The members without a worker are the subject of other tests.
        findings.retain(|finding| !finding.starts_with("no_shutdown_lock"));
        assert_eq!(findings, expected, "{:?}", cluster.workers);
    }
}

#[test]
fn workers_whose_bmc_maps_differ_are_named() {
    let mapped = |on, entries: &[(&str, &str)], passwords: &[&str]| WorkerReport {
        bmc_entries: entries.iter().map(|&(member, digest)| (member.into(), digest.to_owned())).collect(),
        bmcs: passwords.iter().map(|&member| member.into()).collect(),
        ..worker(on, "db", 1)
    };
    let entries = [("s1", "a"), ("s2", "b"), ("s3", "c"), ("s4", "d")];
    let mut cluster = Cluster::new();
    cluster.workers = ["ops", "ops2", "ops3"].map(|on| mapped(on, &entries, &NAMES)).into();
    cluster.assert(0, false, "4 of 4 servers are protected. No action required.");

    cluster.workers[1] = mapped("ops2", &[("s1", "a"), ("s2", "x"), ("s3", "c"), ("s5", "e")], &["s1", "s2"]);
    cluster.assert(1, true, "4 of 4 servers are protected. The workers' BMC maps differ.");
    assert_eq!(cluster.findings(), ["bmc_maps_differ s2,s3,s4,s5"]);
    let found = cluster.verdict().findings.remove(0);
    let differences = "ops and ops2 differ: they have different entries for s2; ops2 has no password for s3; ops2 has no \
                       entry for s4; ops has no entry for s5.";
    assert!(found.sentence.contains(differences), "{}", found.sentence);
    assert_eq!(found.command.as_deref(), Some("apelora config share"));

    cluster.workers[1].competes = false;
    assert!(cluster.findings().is_empty());
}

#[test]
fn an_instance_without_room_is_a_risk_and_one_on_a_local_disk_is_a_note() {
    let mut cluster = Cluster::new();
    let stopped = InstanceStatus { activity: Some(Activity::Stopped), ..staying("old", "s3", "no_target") };
    cluster.member("s3").status.instances =
        vec![staying("cache", "s3", "local_storage"), instance("web", "s3"), stopped];
    cluster.assert(0, false, "4 of 4 servers are protected. 1 of 2 running instances would restart after a failure. No action required.");
    assert_eq!(cluster.verdict().servers[2].immovable, ["cache"]);
    cluster.member("s3").status.instances.push(staying("db1", "s3", "no_room"));
    cluster.assert(
        1,
        true,
        "3 of 4 servers are protected. 1 of 3 running instances would restart after a failure.",
    );
    assert_eq!(cluster.findings(), ["no_room s3", "immovable"]);
    assert_eq!(
        cluster.verdict().servers[2].why_unprotected.as_deref(),
        Some("no other server has room for db1")
    );
    let listed = cluster.judge(None, |facts| instances(facts, None)).instances;
    let protected: Vec<_> = listed.iter().map(|instance| (&*instance.name, instance.protected)).collect();
    assert_eq!(protected, [("cache", false), ("db1", false), ("old", false), ("web", true)]);
}

#[test]
fn after_a_failure_each_instance_is_named_and_counted_once() {
    let mut cluster = Cluster::new();
    let moved = |name| InstanceStatus { step: Some(RestartStep::Done), ..instance(name, "s4") };
    let down = |name| InstanceStatus {
        step: Some(RestartStep::Stays),
        activity: Some(Activity::Down),
        needs_person: true,
        ..staying(name, "s3", "local_storage")
    };
    let deleted = InstanceStatus { location: None, activity: Some(Activity::Stopped), ..moved("scratch") };
    cluster.fail("s3", "proven_off", true).status.instances =
        vec![down("cache"), moved("db2"), down("licence"), moved("queue"), deleted];
    cluster.member("s4").status.instances = vec![instance("db2", "s4"), instance("queue", "s4")];
    cluster.assert(
        2,
        true,
        "s3 is fenced (BMC reads Off). db2 and queue run again. cache and licence are down until you power on s3. No \
         other server is protected.",
    );
    let status = cluster.verdict();
    assert_eq!(status.servers.iter().map(|server| server.instances).collect::<Vec<_>>(), [0, 0, 2, 2]);
    assert_eq!((status.instances, &status.down[..]), (4, &["cache".to_owned(), "licence".to_owned()][..]));

    let s3 = &mut cluster.member("s3").status;
    s3.instances.retain(|instance| !instance.needs_person);
    s3.condition = condition("proven_off", false);
    cluster.assert(
        1,
        true,
        "s3 is fenced (BMC reads Off). db2 and queue run again. No other server is protected.",
    );
}

#[test]
fn a_failure_that_apelora_handles_is_down_and_needs_nobody() {
    let mut cluster = Cluster::new();
    let web = InstanceStatus {
        step: Some(RestartStep::Moving),
        activity: Some(Activity::Down),
        ..instance("web", "s3")
    };
    cluster.fail("s3", "restarting_elsewhere", false).status.instances = vec![web];
    cluster.assert(2, false, "s3 is fenced (BMC reads Off). web is being restarted.");
    cluster.member("s3").status.instances[0].step = None;
    cluster.member("s3").status.condition = condition("not_proven_off", true);
    cluster.assert(
        2,
        true,
        "s3 is offline and not fenced: its BMC is unreachable. web is down. Action required.",
    );
}

#[test]
fn a_server_that_is_not_fenced_has_one_cause_one_command_and_one_runbook() {
    let mut cluster = Cluster::new();
    let mut fail = |reason: &str| {
        let status = &mut cluster.fail("s3", "not_proven_off", true).status;
        status.condition.cause = blocked(named(reason), true);
        cluster.verdict()
    };
    let status = fail("bmc_unreachable");
    assert_eq!(status.headline, "s3 is offline and not fenced: its BMC is unreachable. Action required.");
    assert!(status.headline.starts_with(&status.servers[2].sentence));
    let (finding, advice) = (&status.findings[0], status.findings[0].instructions());
    assert_eq!(
        advice.text,
        "Confirming a running server can corrupt data. Power off s3 manually, or check on the server that it is off, then run:"
    );
    assert_eq!(advice.command.as_deref(), Some("apelora member confirm-off s3"));
    // A program may run the released field without reading any precondition.
    assert_eq!(finding.command.as_deref(), Some("apelora member show s3"));

    let finding = fail("not_minority").findings.remove(0);
    assert!(finding.instructions().text.starts_with("Check network and power first."));
    assert_eq!(finding.runbook(), Some("runbooks/night#the-majority-is-lost"));
}

#[test]
fn a_server_that_is_just_coming_back_wakes_nobody() {
    let mut cluster = Cluster::new();
    let s3 = &mut cluster.fail("s3", "silent", true).status;
    let still_runs =
        Cause::StillRuns { sign: None, product: Product::Incus, left: None, will_be_fenced: false };
    (s3.condition.cause, s3.may_be_returning) = (still_runs, true);
    cluster.assert(2, false, "s3 is offline: it still shows signs of life.");
    cluster.member("s3").status.may_be_returning = false;
    cluster.assert(2, true, "s3 is offline: it still shows signs of life. Action required.");
}

#[test]
fn a_reading_that_is_missing_after_an_outage_is_no_obstacle_yet() {
    let refused = "s3 is offline: it cannot be fenced, because no second member confirms that it is offline.";
    for (is_after_gap, headline) in [(true, "s3 is offline."), (false, refused)] {
        let mut cluster = Cluster { is_after_gap, ..Cluster::new() };
        let s3 = &mut cluster.fail("s3", "silent", false).status;
        s3.condition.cause = blocked(ReasonCode::ViewDisagrees, false);
        cluster.assert(2, false, headline);
    }
}

#[test]
fn pending_fencing_is_not_called_impossible() {
    let mut cluster = Cluster::new();
    cluster.fail("s3", "silent", false);
    cluster.assert(2, false, "s3 is offline. No action required yet.");
}

#[test]
fn an_old_reading_of_the_targets_shows_no_lack_of_room() {
    let mut cluster = Cluster::new();
    cluster.member("s3").status.instances.push(staying("db", "s3", "no_room"));
    cluster.member("s3").status.forecast.as_mut().unwrap().doubts.push(Doubt::NotListedYet);
    assert_eq!(cluster.findings(), ["not_listed_yet s3"]);
}

#[test]
fn repair_of_a_fenced_server_begins_with_a_power_lock() {
    let mut cluster = Cluster::new();
    cluster.fail("s3", "proven_off", true);
    let command = |cluster: &Cluster| cluster.verdict().findings[0].instructions().command.unwrap();
    assert_eq!(command(&cluster), "apelora member work start s3 --reason repair");
    cluster.member("s3").has_node = false;
    assert_eq!(command(&cluster), "apelora member show s3", "a lock needs a node");
    cluster.member("s3").has_node = true;
    cluster.member("s3").is_locked = true;
    assert_eq!(command(&cluster), "apelora member show s3");
}

#[test]
fn a_locked_server_that_reboots_is_planned_work_until_it_takes_too_long() {
    let mut cluster = Cluster::new();
    let s2 = cluster.fail("s2", "locked", false);
    s2.is_locked = true;
    s2.status.instances = vec![InstanceStatus { activity: Some(Activity::Down), ..instance("web", "s2") }];
    cluster.assert(
        1,
        false,
        "0 of 4 servers are protected. s2 is in planned maintenance. web is down meanwhile.",
    );
    assert!(cluster.verdict().findings[0].sentence.ends_with("is offline. web is down meanwhile."));
    cluster.member("s2").status.condition = condition("locked", true);
    cluster.assert(2, true, "s2 is offline and locked. web is down. Action required.");
}

#[test]
fn an_instance_that_needs_a_person_counts_on_a_running_server_too() {
    let mut cluster = Cluster::new();
    let web = InstanceStatus {
        activity: Some(Activity::Down),
        project: "shop".to_owned(),
        ..instance("web", "s2")
    };
    cluster.member("s2").status.instances = vec![web];
    assert_eq!(
        (cluster.verdict().level, cluster.findings()),
        (Level::AtRisk, vec!["instances_starting s2".to_owned()])
    );
    cluster.member("s2").status.instances[0].needs_person = true;
    cluster.assert(2, true, "shop/web is down. 4 of 4 servers are protected. Action required.");
}

#[test]
fn without_a_view_of_the_cluster_nothing_is_protected() {
    let cluster = Cluster::new();
    for (watch, exit_code) in [(LeaderView::Stale(String::new()), 2), (LeaderView::Unknown(String::new()), 3)]
    {
        let status = cluster.judge(Some(watch.clone()), verdict);
        assert_eq!((status.level.exit_code(), status.protected, status.needs_person), (exit_code, 0, true));
        assert!(!cluster.judge(Some(watch), |facts| instances(facts, None)).current);
    }
}

#[test]
fn a_short_gap_in_the_leader_s_view_wakes_nobody() {
    let cluster = Cluster::new();
    let map = MapStatus {
        condition: MapCondition::None,
        sha256: None,
        problem: None,
        warnings: Vec::new(),
        members: Vec::new(),
    };
    let unreadable = |secs| {
        let problem = Some(("no answer", std::time::Duration::from_secs(secs)));
        LeaderView::Current(CurrentPass {
            worker: None,
            problem,
            refuses_certificate: false,
            responders: [None; 2],
            map: &map,
            lease_problems: &[],
            roster_problem: None,
            layout: &NO_LAYOUT,
            product: Product::Incus,
        })
    };
    for (watch, needs_person) in
        [(LeaderView::Changing(String::new()), false), (unreadable(10), false), (unreadable(45), true)]
    {
        let status = cluster.judge(Some(watch), verdict);
        assert_eq!((status.level, status.protected, status.needs_person), (Level::Down, 0, needs_person));
        assert_eq!(status.headline.ends_with("Action required."), needs_person);
    }
}

#[test]
fn planned_work_on_the_second_worker_s_host_needs_nobody() {
    let mut cluster = Cluster { workers: vec![worker("s1", "db", 1)], ..Cluster::new() };
    cluster.member("s2").is_locked = true;
    cluster.assert(1, false, "2 of 4 servers are protected. s2 is in planned maintenance.");
}

#[test]
fn a_server_without_a_forecast_is_not_protected() {
    let mut cluster = Cluster::new();
    cluster.members.iter_mut().for_each(|member| member.status.forecast = None);
    cluster.assert(1, false, "0 of 4 servers are protected.");
}

#[test]
fn notes_leave_the_cluster_protected_and_a_failing_target_does_not() {
    let mut cluster = Cluster::new();
    cluster.member("s1").status.health = Some(Health::Critical);
    cluster.member("s2").has_node = false;
    assert_eq!(
        (cluster.verdict().level, cluster.findings()),
        (Level::Protected, vec!["health s1".into(), "no_node s2".into()])
    );
    let offer = "apelora node maintenance add s1 --type hardware_failure --reason \"The BMC reports the health Critical\"";
    assert_eq!(cluster.verdict().findings[0].command.as_deref(), Some(offer));
    cluster.failing_targets.push("ntfy at ntfy.example.org: HTTP 403".to_owned());
    cluster.assert(1, true, "4 of 4 servers are protected. Notifications are not reaching a target.");
}

#[test]
fn other_peoples_text_cannot_reverse_the_verdict_or_pose_as_a_command() {
    let text = "a\u{202e}`apelora disable`\u{1b}[2J\n";
    let mut cluster = Cluster { failing_targets: vec![text.to_owned()], ..Cluster::new() };
    let down =
        InstanceStatus { project: text.to_owned(), activity: Some(Activity::Down), ..instance("db", "s3") };
    cluster.fail("s3", "not_proven_off", true).status.instances.push(down);
    let status = cluster.verdict();
    assert!(status.headline.contains("a'apelora disable' [2J /db is down."), "{}", status.headline);
    let sentences: String = status.findings.iter().map(|finding| finding.sentence.as_str()).collect();
    assert!(sentences.contains("delivered: a'apelora disable' [2J"), "{sentences}");
    assert!(
        !sentences.contains("`apelora disable") && !sentences.contains(['\u{202e}', '\u{1b}']),
        "{sentences}"
    );
}

#[test]
fn long_lists_are_shortened() {
    let names = |count| (1..=count).map(|n| format!("i{n}")).collect::<Names>().to_string();
    assert_eq!(
        [names(1), names(2), names(5), names(40)],
        ["i1", "i1 and i2", "i1, i2, i3, i4 and i5", "i1, i2, i3, i4 and 36 others"]
    );
}

#[test]
fn a_takeover_that_would_not_work_is_a_note() {
    let problem = serde_json::json!({"lockspace": "vg", "kind": {"NoTakeover": "OldFormat"}});
    let cluster =
        Cluster { lease_problems: vec![serde_json::from_value(problem).unwrap()], ..Cluster::new() };
    let status = cluster.verdict();
    assert_eq!(cluster.findings(), ["storage_leases"]);
    assert_eq!(
        (status.level, status.findings[0].sentence.as_str()),
        (
            Level::Protected,
            "Restarts would wait for the locks in vg to expire: they cannot be taken over in the on-disk format of sanlock 3."
        )
    );
}

#[test]
fn a_double_run_is_down_and_comes_first_even_without_a_leader() {
    let mut cluster = Cluster::new();
    let instances = vec!["default/web1".to_owned(), "shop/db".to_owned()];
    cluster.member("s3").double_run =
        Some(DoubleRun { instances, has_kept_running: true, since: Default::default() });
    cluster.member("s3").status.forecast.as_mut().unwrap().doubts.push(Doubt::NotCheckedYet);
    for status in [cluster.verdict(), cluster.judge(Some(LeaderView::Stale(String::new())), verdict)] {
        assert_eq!((status.level.exit_code(), status.needs_person), (2, true));
        assert!(
            status.headline.starts_with("DANGER: web1 and shop/db may run twice."),
            "{}",
            status.headline
        );
        assert_eq!(
            (&*status.findings[0].code, &*status.findings[0].members),
            ("may_run_twice", &["s3".to_owned()][..])
        );
        assert!(status.findings[0].sentence.contains("apelora member dismiss s3"));
    }
}

#[test]
fn a_uuid_that_verifies_nothing_is_a_note_and_an_unread_one_is_a_risk() {
    for gap in ["uuid_missing", "uuid_refused", "uuid_cloned", "uuid_unreadable"] {
        let mut cluster = Cluster::new();
        cluster.member("s2").status.forecast.as_mut().unwrap().gaps.push(named(gap));
        assert_eq!(
            (cluster.verdict().level.exit_code(), cluster.findings()),
            (0, vec!["uuid_unverified s2".into()])
        );
    }
    for gap in ["uptime", "memory"] {
        let mut cluster = Cluster::new();
        cluster.member("s2").status.forecast.as_mut().unwrap().gaps.push(named(gap));
        assert_eq!(
            (cluster.verdict().level.exit_code(), cluster.findings()),
            (0, vec![format!("{gap}_unreadable s2")])
        );
    }
    let mut cluster = Cluster::new();
    cluster.refuse(&["s2"], "hardware_unread");
    cluster.assert(1, true, "3 of 4 servers are protected.");
}

#[test]
fn a_standby_that_cannot_verify_the_certificate_is_no_successor() {
    let mut cluster = Cluster::new();
    let standby = WorkerReport { reads_cluster: false, refuses_certificate: true, ..worker("s2", "ops", 1) };
    cluster.workers = vec![worker("s1", "ops", 1), standby];
    assert_eq!(cluster.findings(), ["successor_lacks_cluster s1", "no_shutdown_lock s3,s4"]);
    let status = cluster.verdict();
    assert!(status.needs_person && status.findings[0].sentence.contains("new certificate"), "{status:?}");
}

#[test]
fn every_row_of_the_table_is_raised() {
    let directories = ["src", "src/protection"].map(|name| format!("{}/{name}", env!("CARGO_MANIFEST_DIR")));
    let files = directories.iter().flat_map(|directory| std::fs::read_dir(directory).unwrap());
    let source: String =
        files.filter_map(|file| std::fs::read_to_string(file.unwrap().path()).ok()).collect();
    for code in apelora_api::FindingCode::ALL {
        let states =
            ["silent", "booting", "being_switched_off", "restarting_elsewhere", "not_proven_off", "unknown"];
        let is_state = states.iter().any(|state| condition(state, false).code() == code.kind().code);
        assert!(is_state || source.contains(&format!("Code::{code:?}")), "{code:?}");
    }
}
