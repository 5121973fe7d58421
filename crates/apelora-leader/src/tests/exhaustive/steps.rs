//! The possible actions in each state, and their effects.

use super::model::*;
use std::time::Duration;

use apelora_fencing::memory_store::MemoryStore;
use apelora_fencing::write::Write;
use apelora_fencing::{BootTime, Epoch, Incarnation};

use super::bfs::Model;
use crate::Supervisor;
use crate::event::Event;
use crate::supervisor::{Leadership, SupervisorSettings};

impl Model for Exploration {
    type State = State;
    type Action = Action;

    fn start(&self) -> State {
        let up = Server {
            power: Power::Runs,
            alive: true,
            online: true,
            occupied: true,
            heartbeat: 0,
            off_later: None,
            bmc_mute: false,
            lies: 0,
            read_false_off: false,
            ticks_until_listed: None,
            was_off: false,
            has_unseen_confirmation: false,
            requested: false,
            sent_lately: false,
            grace_left: self.checked_grace(),
        };
        let mut store = MemoryStore::new(&self.limits);
        for name in &self.names {
            let member = store.members.entry(name.clone()).or_default();
            member.incarnation = Incarnation(1);
            member.online = true;
            member.last_online = Some(Duration::ZERO);
        }
        let now = BootTime::new(ticks(100));
        State {
            now,
            servers: vec![up; self.members],
            heartbeat_times: vec![now; self.members],
            database: true,
            store: Shared::new(store),
            workers: [0, 0].map(|epoch| Shared::new(Worker::down(Epoch(epoch)))),
            budget: self.budget,
            map: 0,
            ids: 1_000,
            reached: 0,
            violation: None,
        }
    }

    fn actions(&self, s: &State, actions: &mut Vec<Action>) {
        let b = &s.budget;
        // Every operation ends by its deadline, which is one tick. Only a frozen worker takes longer. The
        // cluster also lists a dead member as Offline within one tick.
        let is_overdue =
            |m: usize| !s.servers[m].alive && s.servers[m].online && s.heartbeat_times[m] < s.now;
        let operations = s.workers.iter().all(|w| w.hung || w.tasks.iter().all(Task::may_last));
        let is_up = s.servers.iter().any(|server| server.power == Power::Boots(self.boots));
        // After a boot, a server is also listed again within one tick.
        let is_back = |m: usize| {
            self.boots > 0
                && s.servers[m].ticks_until_listed.is_some()
                && s.servers[m].alive
                && s.heartbeat_times[m] < s.now
        };
        if operations && !is_up && !(0..self.members).any(|m| is_overdue(m) || is_back(m)) {
            actions.push(Action::Tick);
        }
        if b.loops > 0 && s.servers.iter().any(|v| v.sent_lately) {
            actions.push(Action::LoopPasses);
        }
        if b.edits > 0 {
            actions.push(Action::Edit);
        }
        if b.outages > 0 {
            actions.push(Action::Outage);
        }
        match s.database {
            true if b.databases > 0 => actions.push(Action::DatabaseGoes),
            true => {}
            false => actions.push(Action::DatabaseBack),
        }
        for (m, server) in s.servers.iter().enumerate() {
            self.server_actions(s, m, server, actions);
        }
        for (w, worker) in s.workers.iter().enumerate() {
            let Some(supervisor) = &worker.supervisor else {
                let free = s.store.lease.holder.is_none() || s.store.lease.expires_at < s.db();
                let may = s.store.lease.epoch.0 < u64::from(b.epochs) && !worker.barred && s.database;
                if free && may {
                    actions.push(Action::Campaign(w));
                }
                continue;
            };
            if b.crashes > 0 {
                actions.push(Action::Crash(w));
            }
            if worker.hung {
                actions.push(Action::Thaw(w));
            } else if b.hangs > 0 {
                actions.push(Action::Freeze(w));
            }
            for task in &worker.tasks {
                self.operation_actions(s, w, &task.operation, actions);
            }
            if worker.hung || !s.database {
                continue;
            }
            for (m, name) in self.names.iter().enumerate() {
                // The worker probes the member before each step, so no step is taken while the member
                // answers.
                let server = &s.servers[m];
                let proof = s.store.members[name].proof.filter(|_| server.occupied && !server.alive);
                if let Some(proof) = proof.filter(|_| supervisor.may_recover(s.now, name)) {
                    actions.push(if proof.recovery_started {
                        Action::Restart(w, m)
                    } else {
                        Action::Recover(w, m)
                    });
                }
            }
        }
    }

    fn apply(&self, s: &mut State, action: Action) {
        match action {
            Action::Tick => {
                self.count_grace(s);
                self.tick(s);
                self.watch_as_standby(s);
            }
            Action::LoopPasses => {
                s.budget.loops -= 1;
                s.servers.iter_mut().for_each(|v| v.sent_lately = false);
                s.store.records.iter_mut().filter(|r| !r.status.is_open()).for_each(|r| r.send_at = None);
            }
            Action::Hang(m) => {
                s.budget.failures -= 1;
                stop_heartbeats(s, m);
            }
            Action::PowerLoss(m) => {
                s.budget.failures -= 1;
                power_off(s, m);
            }
            Action::Outage => {
                s.budget.outages -= 1;
                // Allow each server to be switched on again.
                s.budget.returns += self.members as u8;
                (0..self.members).for_each(|m| power_off(s, m));
                s.servers.iter_mut().for_each(|v| v.was_off = true);
            }
            Action::SwitchOn(m) => {
                s.budget.returns -= 1;
                // A hung server is power-cycled, and no worker sees the Off in between.
                let was_off = s.servers[m].was_off && s.servers[m].power == Power::Off;
                s.servers[m] = Server { power: Power::Boots(0), was_off, ..s.servers[m] };
                if self.boots == 0 {
                    self.booted(s, m);
                }
            }
            Action::Booted(m) => self.booted(s, m),
            Action::FalseOffline(m) => {
                s.budget.false_offline -= 1;
                s.servers[m].online = false;
            }
            Action::ViewCatchesUp(m) => {
                let server = &mut s.servers[m];
                server.online = server.alive;
                if server.alive {
                    server.heartbeat += 1;
                    // An instance is placed on the server at once.
                    server.occupied = true;
                    server.ticks_until_listed = None;
                    server.sent_lately = false;
                }
            }
            Action::LateOff(m) => power_off(s, m),
            Action::BmcLies(m) => {
                s.budget.lies -= 1;
                s.servers[m].lies = FALSE_OFF_TICKS;
            }
            Action::BmcMute(m) => {
                s.budget.mute_bmcs -= 1;
                s.servers[m].bmc_mute = true;
            }
            Action::BmcBack(m) => s.servers[m].bmc_mute = false,
            Action::DatabaseGoes => {
                s.budget.databases -= 1;
                s.database = false;
            }
            Action::DatabaseBack => s.database = true,
            Action::Person(m) => {
                s.budget.persons -= 1;
                s.servers[m].has_unseen_confirmation = true;
                let incarnation = s.store.members[&self.names[m]].incarnation;
                let now = s.db();
                s.store
                    .confirm_off(now, &self.names[m], incarnation, false)
                    .expect("a member that is not Online");
            }
            Action::Edit => {
                s.budget.edits -= 1;
                s.map = 1 - s.map;
            }
            Action::Lock(m) => {
                s.budget.locks -= 1;
                s.store.set_power_locked(&self.names[m], true);
            }
            Action::Campaign(w) => self.campaign(s, w),
            Action::Crash(w) => {
                s.budget.crashes -= 1;
                Self::crash(s, w);
            }
            Action::Freeze(w) => {
                s.budget.hangs -= 1;
                s.workers[w].hung = true;
            }
            Action::Thaw(w) => self.thaw(s, w),
            Action::Pass(w) => self.finish_pass(s, w),
            Action::Commit(w, outcome) => {
                if outcome != CommitOutcome::Applied {
                    s.budget.lost_answers -= 1;
                }
                self.commit(s, w, outcome);
            }
            Action::CommitThenCrash(w) => {
                s.budget.crashes -= 1;
                if let Some(Operation::Commit(_, write)) =
                    Self::take(s, w, |d| matches!(d, Operation::Commit(..)))
                {
                    let _ = self.commit_and_check(s, w, &write);
                }
                Self::crash(s, w);
            }
            Action::Open(w, m) => self.open(s, w, m),
            Action::Read(w, m) => self.read(s, w, m),
            Action::Send(w, reaction) => {
                if !matches!(reaction, BmcReaction::Acts | BmcReaction::Fails) {
                    s.budget.bad_sends -= 1;
                }
                self.send(s, w, reaction);
            }
            Action::SendThenCrash(w) => {
                s.budget.crashes -= 1;
                if let Some(Operation::Send(_, m)) = Self::take(s, w, |d| matches!(d, Operation::Send(..))) {
                    self.send_first_byte(s, w, m, BmcReaction::Acts);
                }
                Self::crash(s, w);
            }
            Action::Stall(w) => {
                if let Some(Operation::Send(t, m)) = Self::take(s, w, |d| matches!(d, Operation::Send(..))) {
                    s.workers[w].begin(Operation::Stalled(t, m));
                }
            }
            Action::Unstall(w) => self.send(s, w, BmcReaction::Acts),
            Action::Recover(w, m) => {
                let member = self.names[m].clone();
                let incarnation = s.store.members[&member].incarnation;
                let _ = self.commit_and_check(s, w, &Write::RecoveryStarted { member, incarnation });
            }
            Action::Restart(_, m) => self.restart(s, m),
        }
        self.prune_records(s);
    }

    fn fingerprint(&self, s: &State) -> u64 {
        self.canonical(s)
    }

    fn violation(&self, s: &State) -> Option<String> {
        s.violation.clone()
    }

    fn reached(&self, s: &State) -> u64 {
        s.reached
    }
}

/// The number of ticks between a server coming back and the cluster listing it as Online.
///
/// By then, every write that started before the server came back has ended, including retries.
const TICKS_UNTIL_LISTED: u8 = 6;

impl Exploration {
    fn booted(&self, s: &mut State, m: usize) {
        let ticks_until_listed = Some(if self.boots == 0 { TICKS_UNTIL_LISTED } else { 0 });
        s.servers[m] = Server { power: Power::Runs, alive: true, ticks_until_listed, ..s.servers[m] };
        s.heartbeat_times[m] = s.now;
    }

    /// Adds the actions that are possible for server `m`.
    fn server_actions(&self, s: &State, m: usize, server: &Server, actions: &mut Vec<Action>) {
        let b = &s.budget;
        if server.online != server.alive
            && (server.online || server.ticks_until_listed.is_none_or(|left| left == 0))
        {
            actions.push(Action::ViewCatchesUp(m));
        }
        if server.off_later.is_some() {
            actions.push(Action::LateOff(m));
        }
        if server.bmc_mute {
            actions.push(Action::BmcBack(m));
        }
        if server.power == Power::Boots(self.boots) {
            actions.push(Action::Booted(m));
        }
        if b.returns > 0 && !server.alive && !matches!(server.power, Power::Boots(_)) {
            actions.push(Action::SwitchOn(m));
        }
        if m >= self.failing_members {
            return;
        }
        if b.failures > 0 && server.alive {
            actions.extend([Action::Hang(m), Action::PowerLoss(m)]);
        }
        if b.false_offline > 0 && server.alive && server.online {
            actions.push(Action::FalseOffline(m));
        }
        if b.lies > 0 && server.power != Power::Off {
            actions.push(Action::BmcLies(m));
        }
        if b.mute_bmcs > 0 {
            actions.push(Action::BmcMute(m));
        }
        let row = &s.store.members[&self.names[m]];
        if b.persons > 0 && server.power == Power::Off && !row.online {
            actions.push(Action::Person(m));
        }
        if b.locks > 0 && !row.power_locked {
            actions.push(Action::Lock(m));
        }
    }

    fn campaign(&self, s: &mut State, w: usize) {
        let now = s.db();
        let epoch = s.store.campaign(now, holder(w)).expect("an expired lease");
        let deadline = s.now + self.limits.lease_ttl.saturating_sub(self.limits.lease_margin);
        let leadership = Leadership { epoch, holder: holder(w), deadline };
        let own_host = self.own_hosts.then(|| self.names[w].clone());
        let settings = SupervisorSettings { own_host, allow_lab: true, ..SupervisorSettings::default() };
        let supervisor = Supervisor::elected(s.now, leadership, self.limits.clone(), settings)
            .with_standby(s.workers[w].standby.clone());
        s.workers[w] = Shared::new(Worker { supervisor: Some(supervisor), ..Worker::down(epoch) });
        self.deliver(s, w, Event::Woke);
        let since = |name| s.workers[w].supervisor.as_ref()?.offline_since(name);
        if self.names.iter().filter_map(since).any(|since| since < s.now) {
            s.reached |= goal_bit("a standby shortened the grace period");
        }
    }

    pub(super) fn operation_actions(
        &self,
        s: &State,
        w: usize,
        operation: &Operation,
        actions: &mut Vec<Action>,
    ) {
        let (b, hung) = (&s.budget, s.workers[w].hung);
        match operation {
            Operation::Send(..) => {
                if !Self::has_valid_permit(s, w) {
                    return actions.push(Action::Send(w, BmcReaction::Fails));
                }
                actions.push(Action::Send(w, BmcReaction::Acts));
                if b.bad_sends > 0 {
                    let bad = [
                        BmcReaction::Ignores,
                        BmcReaction::ActsLate,
                        BmcReaction::ActsEarly,
                        BmcReaction::ActsUnanswered,
                    ];
                    actions.extend(bad.map(|reaction| Action::Send(w, reaction)));
                }
                if b.crashes > 0 {
                    actions.push(Action::SendThenCrash(w));
                }
                if self.stalls {
                    actions.push(Action::Stall(w));
                }
            }
            Operation::Stalled(..) => actions.push(Action::Unstall(w)),
            _ if hung => {}
            Operation::Pass(..) => actions.push(Action::Pass(w)),
            Operation::Commit(_, write) => {
                actions.push(Action::Commit(w, CommitOutcome::Applied));
                if b.lost_answers > 0 {
                    let outcomes = [
                        CommitOutcome::AppliedAnswerLost,
                        CommitOutcome::NotAppliedAnswerLost,
                        CommitOutcome::Unavailable,
                    ];
                    actions.extend(outcomes.map(|outcome| Action::Commit(w, outcome)));
                }
                if b.crashes > 0 && write.record().is_some() {
                    actions.push(Action::CommitThenCrash(w));
                }
            }
            Operation::Open(_, m) => actions.push(Action::Open(w, *m)),
            Operation::Read(_, m) => actions.push(Action::Read(w, *m)),
            Operation::Report(..) => {}
        }
    }
}
