//! Restarts the instances of members that are proven off, as a state machine without I/O.
//!
//! [`Recovery`] runs beside the [`Supervisor`], for one term as leader. It follows these rules:
//!
//! * An instance is moved or started only if it cannot be running on any server that it was taken from.
//! * Before each move or start, it checks where the instance is.
//! * It stores each step before carrying it out, so that the next leader can continue after a crash.
//! * An instance has at most one restart in progress, and a restart has at most one request in flight.
//! * It gives up if somebody else moved the instance.
//! * An instance that should run and that it cannot start is named in the status, for a person.
//!
//! Moving an instance away from an Offline member only changes the cluster's database, so it succeeds
//! regardless of the old server's state. Most storage has no lock that would then prevent a second start.

mod begin;
mod cluster_group;
mod context;
mod cut_off;
mod double_run;
mod event;
mod invariants;
mod inventory;
mod memory;
mod old_server;
mod placement;
mod reports;
mod restart;

mod start_order;
mod steps;
mod stop;
mod stranded;
mod takeover;
mod view;

use std::collections::BTreeMap;

use apelora_fencing::obstacle::Obstacle;
use apelora_fencing::recovery::{InstanceId, RecoveryRow, StoredRestart};
use apelora_fencing::{BootTime, Incarnation, MemberName, Ticket};

use self::context::{Poll, RETRY_PAUSE, RecoveryContext};
pub use self::event::{
    Blocker, InstanceState, KeptRunning, ListProblem, ListedInstance, Listing, Notification, OperationResult,
    RecoveryEffect, RecoveryEvent, RecoveryReport, RestartKey,
};
use self::inventory::Inventory;
pub use self::inventory::Sighting;
pub use self::old_server::Clearance;
use self::old_server::OldServer;
use self::placement::CapacityCache;
use self::reports::Reports;
pub use self::reports::WARNING_DELAY;
use self::restart::Restart;
use self::takeover::Takeover;
pub use self::view::{InstanceView, ProofView, RecoveryView, RestartView};
use crate::supervisor::Supervisor;

/// Keeps the inventory and runs all restarts for one term as leader.
#[derive(Clone, Debug, Default)]
pub struct Recovery {
    load: Poll,
    /// Whether the rows of earlier leaders have been read. Nothing happens before that.
    is_loaded: bool,
    inventory: Inventory,
    capacity: CapacityCache,
    /// All stored restarts, and those that are about to be stored.
    restarts: BTreeMap<RestartKey, Restart>,
    old_servers: BTreeMap<MemberName, OldServer>,
    takeovers: BTreeMap<MemberName, Takeover>,
    /// For each proven-off member, the latest list that was searched for its instances.
    searched: BTreeMap<MemberName, Ticket>,
    /// For each failed member, when the latest `boot.autostart.delay` ends.
    delays: BTreeMap<MemberName, BootTime>,
    reports: Reports,
    last_ticket: Ticket,
    wake_at: Option<BootTime>,
}

impl Recovery {
    /// Handles an event and returns the effects to carry out.
    ///
    /// The worker must also call this with [`RecoveryEvent::Woke`] after each event of `supervisor`.
    pub fn handle_event(
        &mut self,
        now: BootTime,
        supervisor: &Supervisor,
        event: RecoveryEvent,
    ) -> Vec<RecoveryEffect> {
        let last_ticket = self.last_ticket;
        let mut cx = RecoveryContext { now, supervisor, effects: Vec::new(), wake_at: None, last_ticket };
        // An answer counts even while the leader lease has run out: a renewal may still arrive, and the request
        // would be awaited for ever.
        self.update_old_servers(&cx);
        self.record(&mut cx, event);
        if supervisor.is_leading(now) {
            self.run_due_actions(&mut cx);
        }
        let violation = self.enforce_invariants(&mut cx);
        crate::assert_no_violation(violation);
        (self.last_ticket, self.wake_at) = (cx.last_ticket, cx.wake_at);
        cx.effects
    }

    /// Whether the machine knows the instances and restarts of earlier leaders. Until then it lists none.
    pub const fn is_loaded(&self) -> bool {
        self.is_loaded
    }

    /// When the machine needs [`RecoveryEvent::Woke`], unless another event comes first.
    pub const fn wake_at(&self) -> Option<BootTime> {
        self.wake_at
    }

    /// Why the instances of `member` may not be restarted elsewhere now; `None` if they may.
    pub fn obstacle(&self, now: BootTime, supervisor: &Supervisor, member: &MemberName) -> Option<Obstacle> {
        let obstacle = supervisor.recovery_obstacle(now, member);
        match self.old_servers.get(member) {
            Some(server) => server.with_sign_of_life(obstacle),
            None => obstacle,
        }
    }

    fn update_old_servers(&mut self, cx: &RecoveryContext<'_>) {
        let rows = cx.supervisor.stored().into_iter().flat_map(|stored| &stored.members);
        for (member, _) in rows.filter(|(_, row)| row.proof.is_some() || row.double_run.is_some()) {
            self.old_servers.entry(member.clone()).or_default();
        }
        for (member, server) in &mut self.old_servers {
            server.update(cx, member);
        }
    }

    /// Takes over the answer to an effect.
    fn record(&mut self, cx: &mut RecoveryContext<'_>, event: RecoveryEvent) {
        match event {
            RecoveryEvent::Woke => {}
            RecoveryEvent::Notified(notification) => self.inventory.on_notified(notification),
            RecoveryEvent::Loaded(result) => {
                self.load.finish();
                let Ok((restarts, instances)) = result else { return };
                self.inventory.load(instances);
                restarts.into_iter().for_each(|stored| self.resume(cx, stored));
                self.is_loaded = true;
            }
            RecoveryEvent::Listed(ticket, mut result) => {
                result.iter_mut().flat_map(|list| &mut list.instances).for_each(|it| self.keep_group(it));
                self.inventory.on_listed(cx, ticket, result);
                self.count_memory(cx.now);
            }
            RecoveryEvent::GroupWritten(key) => self.on_group_written(&key),
            RecoveryEvent::Located(key, result) => self.on_located(cx, &key, result),
            RecoveryEvent::CapacityRead(result) => self.on_capacity(cx, result),
            RecoveryEvent::Probed(member, answers) => {
                self.old_server(&member).on_probed(cx, &member, answers);
            }
            RecoveryEvent::UptimeRead(member, uptime) => self.old_server(&member).on_uptime(cx.now, uptime),
            RecoveryEvent::ProofMarked(member, is_stored) => self.old_server(&member).on_marked(is_stored),
            RecoveryEvent::TakeoverAudited(member, is_stored) => {
                self.takeovers.entry(member).or_default().on_audited(cx.now, is_stored);
            }
            RecoveryEvent::DeclaredDead(member, result) => {
                self.takeovers.entry(member).or_default().on_answer(cx, result);
            }
            RecoveryEvent::Saved(key, is_stored) => self.on_saved(cx, &key, is_stored),
            RecoveryEvent::InventorySaved(is_stored) => self.inventory.on_saved(is_stored),
            RecoveryEvent::OperationEnded(key, result) => {
                if matches!(result, OperationResult::Failed(_)) {
                    self.inventory.forget_run(&key.instance);
                }
                if let Some(restart) = self.restarts.get_mut(&key) {
                    restart.on_operation_ended(cx, result);
                }
            }
        }
    }

    /// Takes over a restart that an earlier leader stored.
    fn resume(&mut self, cx: &RecoveryContext<'_>, stored: StoredRestart) {
        let (key, restart) = (RestartKey::from(&stored.row), Restart::resumed(cx.now, stored));
        self.old_server(&key.member).update(cx, &key.member);
        self.restarts.insert(key.clone(), restart);
        self.begin_delay(&key);
    }

    /// Starts all actions that are due. This runs after every event.
    fn run_due_actions(&mut self, cx: &mut RecoveryContext<'_>) {
        if cx.supervisor.stored().is_none() {
            return;
        }
        if !self.is_loaded {
            return self.load.request(cx, RETRY_PAUSE, || RecoveryEffect::Load);
        }
        let mut needs_list = false;
        // A dry run shows the plan, and restarts nothing. Unless the flag forbids that too, it still stores what has
        // become of the requests that were sent before `apelora disable`.
        if !cx.supervisor.settings().dry_run {
            self.old_servers.iter_mut().for_each(|(member, server)| server.check_storage_leases(cx, member));
            self.take_over_locks(cx);
            // Restarts that begin late rely on these probes too.
            for member in self.awaiting_restarts(cx.supervisor).cloned().collect::<Vec<_>>() {
                self.old_server(&member).probe(cx, &member);
            }
            let acts = !cx.supervisor.is_dry_run();
            if acts {
                self.review_failures(cx);
                needs_list |= self.begin_restarts(cx);
            }
            self.observe_instances(cx);
            if acts {
                self.choose_targets(cx);
            }
            needs_list |= self.take_steps(cx);
        }
        self.report(cx);
        self.check_returns(cx);
        let proofs = self.old_servers.values().filter_map(OldServer::usable_proof);
        let newest_proof = proofs
            .map(|proof| (proof.noticed_ticket, proof.noticed_at))
            .max()
            .unwrap_or((Ticket(0), BootTime::default()));
        if self.restarts.values().any(|restart| restart.is_active() || restart.row.is_unresolved()) {
            self.inventory.expect_changes();
        }
        self.inventory.request_list(cx, needs_list, newest_proof.0);
        self.inventory.request_save(cx);
        self.capacity.request(cx, newest_proof.1);
    }

    fn take_over_locks(&mut self, cx: &mut RecoveryContext<'_>) {
        if cx.supervisor.settings().take_over_locks {
            for (member, server) in &mut self.old_servers {
                self.takeovers.entry(member.clone()).or_default().advance(cx, member, server);
            }
        }
    }

    fn old_server(&mut self, member: &MemberName) -> &mut OldServer {
        self.old_servers.entry(member.clone()).or_default()
    }

    /// Returns all restarts of one instance.
    fn restarts_of<'a>(&'a self, id: &'a InstanceId) -> impl Iterator<Item = (&'a RestartKey, &'a Restart)> {
        let first =
            RestartKey { instance: id.clone(), member: MemberName::from(""), incarnation: Incarnation(0) };
        self.restarts.range(first..).take_while(move |(key, _)| key.instance == *id)
    }

    /// Whether `restart` may go on, as far as its own failed member is concerned.
    fn clearance(&self, at: (BootTime, &Supervisor), restart: &Restart) -> Clearance {
        let RecoveryRow { member, incarnation, project, instance, .. } = &restart.row;
        let is_behind_valve = || {
            let settings = self.inventory.settings(&InstanceId::new(project, instance));
            settings.is_some_and(|settings| cut_off::valve_gap(at.1, settings).is_none())
        };
        self.old_servers.get(member).map_or(Clearance::Lost, |server| {
            server.clearance(at, (member, *incarnation), restart.moved_at, is_behind_valve)
        })
    }

    /// Returns the other servers on which the instance of `key` may still run.
    ///
    /// Example: A is proven off and its instance is moved to B, which fails before the instance starts. The
    /// restart from B then relies on A's proof too.
    fn earlier_servers<'a>(
        &'a self,
        at: (BootTime, &'a Supervisor),
        key: &'a RestartKey,
    ) -> impl Iterator<Item = (&'a MemberName, Clearance)> {
        let others = self.restarts_of(&key.instance).filter(|(other, _)| other.member != key.member);
        let in_doubt = others.filter(|(_, other)| other.row.may_run_on_old_server());
        in_doubt.map(move |(other, restart)| (&other.member, self.clearance(at, restart)))
    }
}
