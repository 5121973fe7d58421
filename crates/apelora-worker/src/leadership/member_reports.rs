//! Reads the hardware UUID and uptime of cluster members, and whether they answer.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use apelora_fencing::cluster_view::ClusterView;
use apelora_fencing::event::MemberReport;
use apelora_fencing::identity::{OwnUuid, SystemUuid};
use apelora_fencing::{BootTime, Clock, MemberName};
use apelora_incus::Client;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::cluster::{ClusterSource as _, IncusCluster};
use crate::shared_state::lock;

/// Time limit for probing the address of a member that the cluster lists as down.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
/// Time limit for a request to a member that the cluster lists as up.
///
/// It is longer than [`ANSWER_TIMEOUT`], so that a busy member does not look dead. If a member stops
/// answering just after another one's power-off, the wrong server may have been switched off, so all restarts
/// are blocked.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of members asked for their hardware UUID and uptime in one pass.
const REPORTS_PER_PASS: usize = 16;
/// How long to cache a complete report of a member's hardware UUID and uptime.
const REPORT_LIFETIME: Duration = Duration::from_secs(900);
/// Delay before asking a member again for its hardware and uptime after an incomplete answer.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// The hardware UUID and boot time that an Online member last reported.
#[derive(Clone, Copy, Debug)]
pub(super) struct CachedReport {
    read_at: BootTime,
    is_complete: bool,
    hardware: OwnUuid,
    up_since: Option<BootTime>,
}

impl CachedReport {
    fn is_stale(&self, now: BootTime) -> bool {
        now.since(self.read_at) >= if self.is_complete { REPORT_LIFETIME } else { RETRY_INTERVAL }
    }
}

/// The result of probing a member, or of reading its hardware UUID and uptime.
enum ReportPart {
    Answers(MemberName, bool),
    Report(MemberName, CachedReport),
}

impl IncusCluster {
    /// Returns each member's cached [`MemberReport`]. Outdated reports are refreshed first if the member is
    /// up.
    pub(super) async fn read_reports(
        &self,
        clock: &Arc<dyn Clock>,
        view: &ClusterView,
        probe_all: bool,
    ) -> BTreeMap<MemberName, MemberReport> {
        let now = clock.boot();
        let alive: BTreeSet<_> = view
            .members()
            .iter()
            .filter(|listed| listed.status.is_alive())
            .map(|listed| listed.name.clone())
            .collect();
        let mut requests = JoinSet::new();
        if let Some(client) = self.client() {
            for member in self.members_to_refresh(&alive, now) {
                requests.spawn(read_report(client.with_own_connection(), Arc::clone(clock), member));
            }
        }
        for listed in view.members().iter().filter(|_| probe_all) {
            let limit = if listed.status.is_alive() { REPORT_TIMEOUT } else { ANSWER_TIMEOUT };
            let (member, answers) = (listed.name.clone(), self.answers_within(&listed.name, limit));
            requests.spawn(async move { ReportPart::Answers(member, answers.await) });
        }
        let mut reports: BTreeMap<MemberName, MemberReport> = BTreeMap::new();
        while let Some(joined) = requests.join_next().await {
            match joined {
                Ok(ReportPart::Answers(member, answers)) => {
                    reports.entry(member).or_default().answers = Some(answers);
                }
                Ok(ReportPart::Report(member, report)) => drop(lock(&self.reports).insert(member, report)),
                Err(_) => {}
            }
        }
        for (member, cached) in &*lock(&self.reports) {
            let report = reports.entry(member.clone()).or_default();
            report.hardware = cached.hardware;
            report.uptime = cached.up_since.map(|since| now.since(since));
        }
        reports
    }

    /// Returns the members whose reports are missing or stale. Drops the reports of members that are down.
    fn members_to_refresh(&self, alive: &BTreeSet<MemberName>, now: BootTime) -> Vec<MemberName> {
        let mut reports = lock(&self.reports);
        reports.retain(|member, _| alive.contains(member));
        let stale =
            alive.iter().filter(|member| reports.get(*member).is_none_or(|report| report.is_stale(now)));
        stale.take(REPORTS_PER_PASS).cloned().collect()
    }
}

/// Asks the cluster for one member's hardware UUID and uptime.
async fn read_report(client: Client, clock: Arc<dyn Clock>, member: MemberName) -> ReportPart {
    let deadline = Instant::now() + REPORT_TIMEOUT;
    let state = client.member_state(member.as_str(), deadline).await;
    let read_at = clock.boot();
    let uptime = state.ok().and_then(|state| u64::try_from(state.uptime).ok());
    let uuid = client.hardware_uuid(member.as_str(), deadline).await;
    let is_complete = uuid.is_ok() && uptime.is_some();
    let hardware = uuid.map_or(OwnUuid::Unread, |uuid| {
        let uuid = uuid.and_then(|uuid| uuid.parse().ok()).filter(|uuid: &SystemUuid| !uuid.is_placeholder());
        uuid.map_or(OwnUuid::Missing, OwnUuid::Known)
    });
    let up_since = uptime.map(|secs| read_at.earlier(Duration::from_secs(secs)));
    ReportPart::Report(member, CachedReport { read_at, is_complete, hardware, up_since })
}
