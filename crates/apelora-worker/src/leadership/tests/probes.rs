//! Tests of the probes against the simulated Incus cluster, over loopback sockets.

use std::sync::Arc;
use std::time::Duration;

use apelora_fencing::Clock;
use apelora_fencing::cluster_view::SecondView;
use apelora_fencing::cluster_view::{MemberReport, SignOfLife};
use apelora_lab::incus::{ApiFault, ReportedUptime};
use apelora_lab::site::Site;
use tempfile::TempDir;
use tokio::time::{Instant, sleep};

use super::fakes::VirtualClock;
use super::harness::time_lapse;
use super::simulated_cluster::{cluster, incus, site};
use crate::config::IncusConfig;
use crate::leadership::member_reports::ReportRequest;
use crate::leadership::{ClusterSource as _, IncusCluster};

/// Probes the member s4, which the cluster lists as Evacuated, and so never as alive.
struct ProbeHarness {
    site: Site,
    cluster: IncusCluster,
    clock: Arc<dyn Clock>,
    _folder: TempDir,
}

impl ProbeHarness {
    async fn new() -> Self {
        let (site, folder) = site(|_| {}).await;
        Self::with_config(&incus(&site), site, folder)
    }

    async fn with_socket_only() -> Self {
        let sockets = tempfile::tempdir().unwrap();
        let (site, _folder) = site(|plan| plan.cluster.sockets = Some(sockets.path().to_owned())).await;
        let urls = vec![format!("unix://{}", site.cluster().sockets()[0].display())];
        Self::with_config(&IncusConfig { urls, ..IncusConfig::default() }, site, sockets)
    }

    fn with_config(config: &IncusConfig, site: Site, folder: TempDir) -> Self {
        site.cluster().set_status("s4", Some("Evacuated")).unwrap();
        Self { site, cluster: cluster(config), clock: Arc::new(VirtualClock::new()), _folder: folder }
    }

    async fn pass(&self, request: &ReportRequest) -> MemberReport {
        let view = self.cluster.read(&self.clock).await.view.unwrap();
        self.cluster
            .member_reports(&self.clock, &view, request)
            .await
            .remove(&"s4".into())
            .unwrap_or_default()
    }

    /// Pauses for `secs` seconds, and then probes.
    async fn probe_after(&self, secs: u64) -> (Option<bool>, Option<SignOfLife>) {
        sleep(Duration::from_secs(secs)).await;
        let report = self.pass(&ReportRequest { probe_all: true, ..ReportRequest::default() }).await;
        (report.answers, report.life)
    }
}

#[tokio::test(start_paused = true)]
async fn a_dead_daemon_is_a_sign_of_life_and_a_dead_kernel_is_not() {
    for harness in [ProbeHarness::new().await, ProbeHarness::with_socket_only().await] {
        let _pace = time_lapse(2);
        assert_eq!(harness.probe_after(0).await.0, Some(true));
        harness.site.cluster().kill_daemon("s4").unwrap();
        assert_eq!(harness.probe_after(1).await, (Some(true), Some(SignOfLife::DaemonAway)));
        assert!(harness.cluster.answers(&"s4".into()).await);
        harness.site.cluster().lose_power("s4").unwrap();
        assert_eq!(harness.probe_after(1).await, (Some(false), None));
        assert!(!harness.cluster.answers(&"s4".into()).await);
    }
}

#[tokio::test(start_paused = true)]
async fn another_certificate_is_a_sign_of_life() {
    for harness in [ProbeHarness::new().await, ProbeHarness::with_socket_only().await] {
        let _pace = time_lapse(2);
        assert_eq!(harness.probe_after(0).await.0, Some(true));
        harness.site.cluster().present_other_certificate("s4").unwrap();
        assert_eq!(harness.probe_after(1).await, (Some(true), Some(SignOfLife::DaemonAway)));
        assert!(harness.cluster.answers(&"s4".into()).await);
    }
}

#[tokio::test(start_paused = true)]
async fn the_socket_confirms_a_renewed_certificate() {
    let sockets = tempfile::tempdir().unwrap();
    let (site, _folder) = site(|plan| plan.cluster.sockets = Some(sockets.path().to_owned())).await;
    let mut config = incus(&site);
    config.urls[0] = format!("unix://{}", site.cluster().sockets()[0].display());
    site.cluster().renew_certificate().unwrap();
    let (harness, _pace) = (ProbeHarness::with_config(&config, site, sockets), time_lapse(1));
    assert_eq!(harness.cluster.read(&harness.clock).await.second, SecondView::Missing);
    assert!(matches!(harness.cluster.read(&harness.clock).await.second, SecondView::Available(_)));
}

#[tokio::test(start_paused = true)]
async fn a_stopping_daemon_reaches_the_database_until_it_crashes() {
    let (harness, _pace) = (ProbeHarness::new().await, time_lapse(2));
    harness.site.cluster().stop_daemon_slowly("s4").unwrap();
    harness.pass(&ReportRequest::default()).await;
    assert_eq!(harness.probe_after(2).await, (Some(true), Some(SignOfLife::ReachesDatabase)));
    sleep(Duration::from_secs(1)).await;
    harness.site.cluster().crash("s4").unwrap();
    assert_eq!(harness.probe_after(0).await, (Some(false), None));
}

#[tokio::test(start_paused = true)]
async fn a_slow_member_list_is_reported_in_a_later_pass() {
    let (harness, _pace) = (ProbeHarness::new().await, time_lapse(4));
    harness.site.cluster().set_api_fault("s4", Some(ApiFault::Slow(Duration::from_secs(4)))).unwrap();
    assert_eq!(harness.probe_after(0).await.1, None);
    assert_eq!(harness.probe_after(1).await.1, None);
    assert_eq!(harness.probe_after(8).await.1, Some(SignOfLife::ReachesDatabase));
}

#[tokio::test(start_paused = true)]
async fn a_cut_member_shows_no_life_and_delays_no_pass() {
    let (harness, _pace) = (ProbeHarness::new().await, time_lapse(2));
    harness.site.cluster().cut("s4").unwrap();
    harness.probe_after(0).await;
    let began = Instant::now();
    assert_eq!(harness.probe_after(2).await, (Some(true), None));
    assert!(began.elapsed() < Duration::from_secs(4), "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn the_uptime_of_a_member_that_shuts_down_is_not_cached() {
    let (harness, _pace) = (ProbeHarness::new().await, time_lapse(2));
    let (cached, minute) = (ReportRequest::default(), Duration::from_secs(60));
    harness.site.cluster().set_status("s4", None).unwrap();
    harness.pass(&cached).await;
    harness.site.cluster().set_reported_uptime("s4", ReportedUptime::Fixed(Duration::from_secs(5))).unwrap();
    assert!(harness.pass(&cached).await.uptime.unwrap() > minute);
    let fresh = ReportRequest { fresh_uptimes: ["s4".into()].into(), ..cached };
    assert!(harness.pass(&fresh).await.uptime.unwrap() < minute);
}
