//! Builds the verdict of a simulated night from the leader's status document, as an Apelora server would.

use apelora_api::Status;
use apelora_fencing::stored_rows::MemberColumns;
use apelora_status::worker_report::{Host, WorkerReport};
use apelora_verdict::{CurrentPass, Facts, LeaderView, Server, verdict};

use super::site::ms;
use super::workers::Night;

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

    /// Returns the verdict that an Apelora server would give; `None` if it cannot read its database.
    ///
    /// `is_taking_over` says whether a leader has stopped only a moment ago.
    pub(super) fn verdict(&self, is_taking_over: bool) -> Option<Status> {
        if !self.db_is_up() {
            return None;
        }
        let outages = self.outages.get_or_init(Default::default);
        let with_bmc = (0..self.site.servers.len()).filter(|n| !self.site.without_bmc.contains(n));
        let mapped: Vec<_> = with_bmc.map(|n| self.site.servers[n].name.clone()).collect();
        let report = |w: usize| {
            let worker = &self.workers[w];
            let is_connected =
                worker.host.as_ref().is_none_or(|host| self.site.is_connected(self.site.index(host)));
            (worker.away_until <= self.now).then(|| WorkerReport {
                host: Host { name: format!("w{w}"), member: worker.host.clone() },
                competes: !worker.barred && is_connected,
                reads_cluster: true,
                bmcs: mapped.clone(),
                database_copies: 1,
                dry_run: self.is_dry_run || self.store.enabled == Some(false),
                knows_cut_off: true,
                agents: self.answering_agents(w),
                ..WorkerReport::default()
            })
        };
        let workers = [report(0), report(1)];
        let leader = (0..workers.len()).find_map(|w| {
            let supervisor = self.workers[w].supervisor.as_ref().filter(|_| {
                self.workers[w].epoch == self.store.lease.epoch && self.workers[w].recovery.is_loaded()
            })?;
            (self.boot(w).since(supervisor.decided_at()?) <= ms(30_000)).then_some((w, supervisor))
        });
        let document = leader.map(|(w, supervisor)| {
            self.workers[w].status.build((self.boot(w), ms(self.now)), supervisor, &self.workers[w].recovery)
        });
        let pass = document.as_ref().and_then(|document| document.pass.as_ref());
        let (members, world) = (document.iter().flat_map(|it| &it.members), pass.map(|pass| &pass.world));
        let stored = self.store.read(self.db_now());
        let servers =
            members.zip(world.iter().flat_map(|world| &world.members)).map(|(status, facts)| Server {
                name: &status.member,
                listed: facts.status.clone(),
                condition: status.condition.clone().expect("the leader describes every member"),
                status: Some(status),
                network_lease: status.network_lease.as_ref().map(Into::into),
                proof: stored.members.get(&status.member).and_then(|row| Some(row.valid_proof()?.kind)),
                is_locked: stored.members.get(&status.member).is_some_and(MemberColumns::is_locked),
                double_run: stored.members.get(&status.member).and_then(|row| row.double_run.as_ref()),
                has_failed: outages.has_failed(&status.member),
                is_overdue: false,
                node: Some("node"),
                former_node: None,
                is_in_maintenance: false,
            });
        let watch = match leader.zip(document.as_ref()).zip(pass) {
            Some((((w, _), document), pass)) => LeaderView::Current(CurrentPass {
                refuses_certificate: pass.refuses_certificate,
                responders: [pass.responder.as_ref(), pass.second.as_ref()],
                lease_problems: &document.lease_problems,
                roster_problem: None,
                layout: &document.layout,
                product: document.product,
                worker: workers[w].as_ref(),
                problem: pass.problem.as_deref().map(|problem| (problem, ms(pass.list_age_ms))),
                map: &document.map,
            }),
            None if is_taking_over && workers.iter().flatten().any(|worker| worker.competes) => {
                LeaderView::Changing(String::new())
            }
            None => LeaderView::Stale(String::new()),
        };
        Some(verdict(&Facts {
            watch,
            is_after_gap: outages.has_just_resumed(),
            recent_outage: outages.recent_cluster_outage(),
            servers: servers.collect(),
            workers: workers.iter().flatten().collect(),
            failing_targets: Vec::new(),
            has_targets: true,
            doubtful_settings: &[],
            own_upkeep: None,
            now: 0,
            shared: None,
        }))
    }
}
