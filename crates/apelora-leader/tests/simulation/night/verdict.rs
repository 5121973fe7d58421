//! Builds the verdict of a simulated night from the database's rows, with the same code as an Apelora server.
//!
//! A real worker publishes on every change and at least every 10 s. To save time, a simulated worker publishes only
//! when a verdict is requested, and just before anything that may interrupt it. The rows then age as real ones do.

use std::collections::BTreeMap;
use std::time::Duration;

use apelora_api::Status;
use apelora_fencing::memory_store::DbTime;
use apelora_fencing::stored_rows::RecordStatus;
use apelora_fencing::{Epoch, HolderId};
use apelora_status::document::StatusDocument;
use apelora_status::leader_rows::{LeaseState, PublishedDocument, StatusRow};
use apelora_status::worker_report::{Host, REPORT_LIFETIME, WorkerReport};
use apelora_verdict::{Snapshot, StoredCluster, verdict};

use super::workers::{Action, Answer, Night};

/// How long a new leader that has not loaded the instances leaves its predecessor's document in place, in milliseconds.
const INCOMPLETE_WAIT: u64 = 20_000;

/// What the workers have stored for operators.
#[derive(Debug, Default)]
pub(super) struct Published {
    status: Option<PublishedStatus>,
    /// The latest report of each worker process, with its time.
    reports: BTreeMap<HolderId, (DbTime, WorkerReport)>,
}

#[derive(Debug)]
struct PublishedStatus {
    at: DbTime,
    holder: HolderId,
    epoch: Epoch,
    document: StatusDocument,
}

impl Night {
    /// Hands the sample of worker `w` to the stored outages, if it leads.
    pub(super) fn store_sample(&mut self, w: usize) {
        let (worker, now, db_now) = (&self.workers[w], self.boot(w), self.db_now());
        if self.db_is_up()
            && worker.epoch == self.store.lease.epoch
            && let (Some(outages), Some(supervisor)) = (self.outages.get_mut(), &worker.supervisor)
            && let Some(sample) = apelora_explain::sample(now, supervisor, &worker.recovery)
        {
            outages.advance(db_now, &sample);
        }
    }

    /// Makes the workers publish from now on. Without this call, they start at the first verdict.
    pub(super) fn start_publishing(&self) {
        self.published.get_or_init(Default::default);
    }

    /// Publishes if `action` may stop a worker, depose it, or cut it off from the database.
    pub(super) fn publish_before(&self, action: &Action) {
        if self.published.get().is_none() {
            return;
        }
        let host = |w: usize| {
            let worker = &self.workers[w];
            if worker.away_until > self.now {
                return None;
            }
            Some(self.site.index(worker.host.as_ref()?))
        };
        let may_interrupt = match action {
            Action::Script(_) => true,
            Action::Agents => {
                (0..self.workers.len()).filter_map(host).any(|n| self.site.servers[n].is_shut(self.now))
            }
            // A leader steps down when a pass shows its own host as Offline.
            Action::Answer(w, _, Answer::Pass(..)) => host(*w).is_some_and(|n| !self.site.is_connected(n)),
            _ => false,
        };
        if may_interrupt {
            self.publish();
        }
    }

    /// Stores the report of each worker that runs, and the leader's status document.
    pub(super) fn publish(&self) {
        let Some(published) = self.published.get() else { return };
        if !self.db_is_up() {
            return;
        }
        let (mut published, at, lease) = (published.borrow_mut(), self.db_now(), &self.store.lease);
        for (w, worker) in self.workers.iter().enumerate().filter(|(_, it)| it.away_until <= self.now) {
            published.reports.insert(worker.holder, (at, self.worker_report(w)));
            if let Some(supervisor) = &worker.supervisor
                && worker.epoch == lease.epoch
                && lease.expires_at > at
                && (worker.recovery.is_loaded() || self.now >= worker.elected_at + INCOMPLETE_WAIT)
            {
                let document = StatusDocument {
                    worker: format!("w{w}"),
                    ..worker.status.build(self.boot(w), supervisor, &worker.recovery)
                };
                published.status =
                    Some(PublishedStatus { at, holder: worker.holder, epoch: worker.epoch, document });
            }
        }
    }

    fn worker_report(&self, w: usize) -> WorkerReport {
        let worker = &self.workers[w];
        let with_bmc = (0..self.site.servers.len()).filter(|n| !self.site.without_bmc.contains(n));
        let is_connected =
            worker.host.as_ref().is_none_or(|host| self.site.is_connected(self.site.index(host)));
        WorkerReport {
            host: Host { name: format!("w{w}"), member: worker.host.clone() },
            competes: !worker.barred && is_connected,
            reads_cluster: true,
            bmcs: with_bmc.map(|n| self.site.servers[n].name.clone()).collect(),
            database_copies: 1,
            dry_run: self.is_dry_run || self.store.enabled == Some(false),
            agents: self.answering_agents(w),
            ..WorkerReport::default()
        }
    }

    /// Returns the rows that an Apelora server would read now.
    fn stored_cluster(&self) -> StoredCluster {
        self.start_publishing();
        self.publish();
        let published = self.published.get().expect("publishing has started").borrow();
        let (now, lease) = (self.db_now(), &self.store.lease);
        let reports = published.reports.iter().filter(|(_, (at, _))| now.abs_diff(*at) <= REPORT_LIFETIME);
        StoredCluster {
            members: self.store.read(now).members,
            confirmed_by: BTreeMap::new(),
            sent: self
                .store
                .records
                .iter()
                .find(|it| it.status == RecordStatus::Sent)
                .map(|it| (it.member.clone(), it.way)),
            lease: LeaseState {
                holder: lease.holder,
                host: String::new(),
                epoch: lease.epoch,
                expires_in: lease.expires_at.checked_sub(now).filter(|left| *left > Duration::ZERO),
                enabled: self.store.enabled,
            },
            status: published.status.as_ref().map(|status| StatusRow {
                age: now.saturating_sub(status.at),
                holder: status.holder,
                epoch: status.epoch,
                document: PublishedDocument::new(
                    serde_json::to_string(&status.document).expect("a serialisable document"),
                ),
            }),
            workers: reports.map(|(holder, (_, report))| (*holder, report.clone())).collect(),
            outages: self.outages.get_or_init(Default::default).clone(),
            has_majority: true,
        }
    }

    /// Returns the verdict that an Apelora server would give; `None` if it cannot read its database.
    pub(super) fn verdict(&self) -> Option<Status> {
        if !self.db_is_up() {
            return None;
        }
        let snapshot = Snapshot::new(self.stored_cluster());
        let mut facts = snapshot.facts();
        // Nodes and notification targets are not simulated.
        facts.servers.iter_mut().for_each(|server| server.node = Some("node"));
        facts.has_targets = true;
        Some(verdict(&facts))
    }
}
