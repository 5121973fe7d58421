//! Tests members whose state or resources are slow to read, or cannot be read.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use apelora_fencing::Clock;
use apelora_fencing::cluster_view::MemberReport;
use apelora_fencing::identity::OwnUuid;
use apelora_lab::incus::{ReportedUptime, RequestFault};
use tokio::time::{Instant, timeout};

use super::harness::RecoveryHarness;
use super::outcomes::{FAILED, container, vm};
use crate::leadership::tests::harness::wait_secs;
use crate::leadership::{ClusterSource, ReportRequest};

const STATE: &str = "cluster/members/*/state";
const RESOURCES: &str = "resources";

pub(super) fn slow(secs: u64) -> Option<RequestFault> {
    Some(RequestFault::Slow(Duration::from_secs(secs)))
}

/// Reads the members' reports as a leader's passes do.
struct Passes {
    lab: RecoveryHarness,
    source: Box<dyn ClusterSource>,
    clock: Arc<dyn Clock>,
}

impl Passes {
    async fn new() -> Self {
        let lab = RecoveryHarness::new(&[]).await;
        Self { source: lab.endpoints(), clock: Arc::clone(&lab.harness.clock) as Arc<dyn Clock>, lab }
    }

    /// Returns the report of [`FAILED`], and checks that the pass did not wait for it.
    async fn pass(&self, request: &ReportRequest) -> MemberReport {
        let view = self.source.read(&self.clock).await.view.unwrap();
        let reports =
            timeout(Duration::from_secs(1), self.source.member_reports(&self.clock, &view, request));
        reports.await.unwrap().remove(&FAILED.into()).unwrap_or_default()
    }

    /// Makes a pass every 5 s, and returns the last report.
    async fn run(&self, secs: u64) -> MemberReport {
        let end = Instant::now() + Duration::from_secs(secs);
        loop {
            let report = self.pass(&ReportRequest::default()).await;
            if Instant::now() >= end {
                return report;
            }
            wait_secs(5).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn uptime_and_uuid_do_not_wait_for_each_other() {
    let known = |report: MemberReport| (report.uptime.is_some(), report.hardware.known().is_some());
    for (path, first) in [(STATE, (false, true)), (RESOURCES, (true, false))] {
        for (fault, later) in
            [(slow(20), (true, true)), (slow(40), first), (Some(RequestFault::Fails), first)]
        {
            let passes = Passes::new().await;
            passes.lab.cluster.set_request_fault(path, fault);
            assert_eq!(known(passes.run(0).await), first, "{path} {fault:?}");
            assert_eq!(known(passes.run(60).await), later, "{path} {fault:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_403_is_a_refusal_and_both_kinds_of_failure_pause() {
    for (fault, expected) in
        [(RequestFault::Forbidden, OwnUuid::Refused), (RequestFault::Fails, OwnUuid::Unread)]
    {
        let passes = Passes::new().await;
        passes.lab.cluster.set_request_fault("resources/s3", Some(fault));
        assert_eq!(passes.run(300).await.hardware, expected);
        let requests = passes.lab.requests("GET", "/1.0/resources?target=s3").len();
        assert!((5..=9).contains(&requests), "{fault:?}: {requests}");
        passes.lab.cluster.set_request_fault("resources/s3", None);
        assert!(passes.run(65).await.hardware.known().is_some(), "{fault:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_request_outlasts_an_aborted_pass() {
    let passes = Passes::new().await;
    passes.lab.cluster.set_request_fault(RESOURCES, slow(3));
    assert!(timeout(Duration::from_millis(200), passes.run(0)).await.is_err());
    wait_secs(3).await;
    assert!(passes.run(0).await.hardware.known().is_some());
    assert_eq!(passes.lab.requests("GET", "/1.0/resources?target=s3").len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_late_answer_from_before_an_absence_is_not_used() {
    let passes = Passes::new().await;
    let cluster = &passes.lab.cluster;
    [STATE, RESOURCES].into_iter().for_each(|path| cluster.set_request_fault(path, slow(20)));
    passes.run(0).await;
    cluster.set_status(FAILED, Some("Offline")).unwrap();
    passes.run(10).await;
    cluster.set_status(FAILED, None).unwrap();
    cluster.set_hardware_uuid(FAILED, "").unwrap();
    cluster.set_reported_uptime(FAILED, ReportedUptime::Fixed(Duration::from_secs(100))).unwrap();
    assert_eq!(passes.run(15).await, MemberReport::default());
    let report = passes.run(10).await;
    assert_eq!(report.hardware, OwnUuid::Missing);
    assert!((125..130).contains(&report.uptime.unwrap().as_secs()), "counted from the request: {report:?}");
}

#[tokio::test(start_paused = true)]
async fn an_uptime_is_cached_unless_the_member_shuts_down_or_was_not_watched() {
    let passes = Passes::new().await;
    let report_uptime = |secs| {
        let uptime = ReportedUptime::Fixed(Duration::from_secs(secs));
        passes.lab.cluster.set_reported_uptime(FAILED, uptime).unwrap();
    };
    passes.run(0).await;
    report_uptime(5);
    assert!(passes.run(100).await.uptime.unwrap() > Duration::from_secs(3600));
    let fresh = ReportRequest { fresh_uptimes: BTreeSet::from([FAILED.into()]), ..ReportRequest::default() };
    assert_eq!(passes.pass(&fresh).await.uptime.unwrap().as_secs(), 5);
    report_uptime(7);
    wait_secs(90).await;
    assert_eq!(passes.run(0).await.uptime.unwrap().as_secs(), 7);
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_lock_ends_within_a_minute_of_the_return_and_not_before_the_reboot() {
    for secs in [0, 3, 20] {
        let lab = RecoveryHarness::new(&[container("web")]).await;
        lab.cluster.set_request_fault(STATE, slow(secs));
        let _worker = lab.start_settled_worker().await;
        let store = || lab.harness.database.store.lock().unwrap();
        let is_locked = || store().members[&FAILED.into()].shutdown_lock.is_some();
        let now = lab.harness.clock.boot().since_boot();
        store().members.get_mut(&FAILED.into()).unwrap().shutdown_lock = Some(now);
        wait_secs(50).await;
        assert!(is_locked(), "{secs}");
        lab.cluster.crash(FAILED).unwrap();
        wait_secs(15).await;
        lab.heal(FAILED);
        lab.wait_for(30, "its boot", || lab.cluster.is_alive(FAILED).unwrap()).await;
        lab.wait_for(60, "the end of the lock", || !is_locked()).await;
        assert_eq!(lab.harness.power_off_count(), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn slow_resources_still_choose_the_target_and_hardly_delay_the_restart() {
    let lab = RecoveryHarness::new(&[vm("db", 4000)]).await;
    lab.make_emptiest("s4");
    lab.cluster.set_request_fault(RESOURCES, slow(20));
    let _worker = lab.start_settled_worker().await;
    wait_secs(40).await;
    lab.fence(FAILED).await;
    assert_eq!(lab.wait_running(8, "db").await, "s4");
}

#[tokio::test(start_paused = true)]
async fn a_slow_uptime_shows_that_a_fenced_server_has_rebooted() {
    let lab = RecoveryHarness::new(&[container("web")]).await;
    lab.cluster.set_request_fault(STATE, slow(20));
    let mut worker = lab.start_and_fence().await;
    lab.wait_running(20, "web").await;
    wait_secs(30).await;
    lab.heal(FAILED);
    wait_secs(300).await;
    assert!(!worker.notice_kinds().contains(&"may_run_twice"));
    lab.assert_needs_nobody();
}

#[tokio::test(start_paused = true)]
async fn the_groups_of_a_project_still_count_while_the_projects_cannot_be_read() {
    let lab = RecoveryHarness::new(&[vm("db", 4000)]).await;
    lab.cluster.set_project_config("default", "restricted", "true");
    lab.cluster.set_project_config("default", "restricted.cluster.groups", "blue");
    lab.cluster.set_groups(FAILED, &["blue"]).unwrap();
    let _worker = lab.start_settled_worker().await;
    lab.cluster.set_request_fault("projects", Some(RequestFault::Fails));
    wait_secs(100).await;
    let sentence = lab.instance_status(FAILED, "default", "db").sentence();
    assert!(sentence.contains("restricted.cluster.groups"), "{sentence}");
}
