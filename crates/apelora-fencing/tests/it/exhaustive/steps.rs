//! The possible actions in each state, and their effects.

use super::model::*;
use std::time::Duration;

use apelora_fencing::event::Event;
use apelora_fencing::memory_store::MemoryStore;
use apelora_fencing::supervisor::{Leadership, Settings};
use apelora_fencing::write::Write;
use apelora_fencing::{BootTime, Epoch, Incarnation, Supervisor};

use super::bfs::Model;

impl Model for Exploration {
    type State = State;
    type Action = Act;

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
            deceived: false,
            is_new: None,
            was_off: false,
            is_word_new: false,
            requested: false,
            sent_lately: false,
        };
        let mut store = MemoryStore::new(&self.limits);
        for name in &self.names {
            let member = store.members.entry(name.clone()).or_default();
            member.incarnation = Incarnation(1);
            member.online = true;
            member.last_online_at = Some(Duration::ZERO);
        }
        let now = BootTime::new(ticks(100));
        State {
            now,
            servers: vec![up; self.members],
            beats: vec![now; self.members],
            database: true,
            store: Shared::new(store),
            workers: [0, 0].map(|epoch| Shared::new(Worker::down(Epoch(epoch)))),
            budget: self.budget,
            map: 0,
            ids: 1_000,
            reached: 0,
            broken: None,
        }
    }

    fn actions(&self, s: &State, into: &mut Vec<Act>) {
        let b = &s.budget;
        // Every operation ends by its deadline, which is one tick. Only a frozen worker takes longer. The
        // cluster also lists a dead member as Offline within one tick.
        let is_overdue = |m: usize| !s.servers[m].alive && s.servers[m].online && s.beats[m] < s.now;
        let operations = s.workers.iter().all(|w| w.hung || w.doing.iter().all(Task::may_last));
        let is_up = s.servers.iter().any(|server| server.power == Power::Boots(self.boots));
        // After a boot, a server is also listed again within one tick.
        let is_back = |m: usize| {
            self.boots > 0 && s.servers[m].is_new.is_some() && s.servers[m].alive && s.beats[m] < s.now
        };
        if operations && !is_up && !(0..self.members).any(|m| is_overdue(m) || is_back(m)) {
            into.push(Act::Tick);
        }
        if b.loops > 0 && s.servers.iter().any(|v| v.sent_lately) {
            into.push(Act::LoopPasses);
        }
        if b.edits > 0 {
            into.push(Act::Edit);
        }
        if b.outages > 0 {
            into.push(Act::Outage);
        }
        match s.database {
            true if b.databases > 0 => into.push(Act::DatabaseGoes),
            true => {}
            false => into.push(Act::DatabaseBack),
        }
        for (m, server) in s.servers.iter().enumerate() {
            self.actions_at(s, m, server, into);
        }
        for (w, worker) in s.workers.iter().enumerate() {
            let Some(supervisor) = &worker.supervisor else {
                let free = s.store.lease.holder.is_none() || s.store.lease.expires_at < s.db();
                let may = s.store.lease.epoch.0 < u64::from(b.epochs) && !worker.barred && s.database;
                if free && may {
                    into.push(Act::Campaign(w));
                }
                continue;
            };
            if b.crashes > 0 {
                into.push(Act::Crash(w));
            }
            if worker.hung {
                into.push(Act::Thaw(w));
            } else if b.hangs > 0 {
                into.push(Act::Freeze(w));
            }
            for task in &worker.doing {
                self.actions_of(s, w, &task.doing, into);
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
                    into.push(if proof.recovery_started { Act::Restart(w, m) } else { Act::Recover(w, m) });
                }
            }
        }
    }

    fn apply(&self, s: &mut State, act: Act) {
        match act {
            Act::Tick => self.tick(s),
            Act::LoopPasses => {
                s.budget.loops -= 1;
                s.servers.iter_mut().for_each(|v| v.sent_lately = false);
                s.store.records.iter_mut().filter(|r| !r.status.is_open()).for_each(|r| r.send_at = None);
            }
            Act::Hang(m) => {
                s.budget.failures -= 1;
                falls_silent(s, m);
            }
            Act::PowerLoss(m) => {
                s.budget.failures -= 1;
                power_off(s, m);
            }
            Act::Outage => {
                s.budget.outages -= 1;
                // All servers are switched on again.
                s.budget.returns += self.members as u8;
                (0..self.members).for_each(|m| power_off(s, m));
                s.servers.iter_mut().for_each(|v| v.was_off = true);
            }
            Act::SwitchOn(m) => {
                s.budget.returns -= 1;
                // A hung server is power-cycled, and no worker sees the Off in between.
                let was_off = s.servers[m].was_off && s.servers[m].power == Power::Off;
                s.servers[m] = Server { power: Power::Boots(0), was_off, ..s.servers[m] };
                if self.boots == 0 {
                    self.booted(s, m);
                }
            }
            Act::Booted(m) => self.booted(s, m),
            Act::FalseOffline(m) => {
                s.budget.false_offline -= 1;
                s.servers[m].online = false;
            }
            Act::ViewCatchesUp(m) => {
                let server = &mut s.servers[m];
                server.online = server.alive;
                if server.alive {
                    server.heartbeat += 1;
                    // An instance is placed on the server at once.
                    server.occupied = true;
                    server.is_new = None;
                    server.sent_lately = false;
                }
            }
            Act::LateOff(m) => power_off(s, m),
            Act::BmcLies(m) => {
                s.budget.lies -= 1;
                s.servers[m].lies = LIES;
            }
            Act::BmcMute(m) => {
                s.budget.mute_bmcs -= 1;
                s.servers[m].bmc_mute = true;
            }
            Act::BmcBack(m) => s.servers[m].bmc_mute = false,
            Act::DatabaseGoes => {
                s.budget.databases -= 1;
                s.database = false;
            }
            Act::DatabaseBack => s.database = true,
            Act::Person(m) => {
                s.budget.persons -= 1;
                s.servers[m].is_word_new = true;
                let shown = s.store.members[&self.names[m]].incarnation;
                let now = s.db();
                s.store.confirm_off(now, &self.names[m], shown, false).expect("a member that is not Online");
            }
            Act::Edit => {
                s.budget.edits -= 1;
                s.map = 1 - s.map;
            }
            Act::Lock(m) => {
                s.budget.locks -= 1;
                s.store.set_held(&self.names[m], true);
            }
            Act::Campaign(w) => self.campaign(s, w),
            Act::Crash(w) => {
                s.budget.crashes -= 1;
                Self::crash(s, w);
            }
            Act::Freeze(w) => {
                s.budget.hangs -= 1;
                s.workers[w].hung = true;
            }
            Act::Thaw(w) => self.thaw(s, w),
            Act::Look(w) => self.look(s, w),
            Act::Commit(w, fate) => {
                if fate != Fate::Made {
                    s.budget.lost_answers -= 1;
                }
                self.commit(s, w, fate);
            }
            Act::CommitThenCrash(w) => {
                s.budget.crashes -= 1;
                if let Some(Doing::Commit(_, write)) = Self::take(s, w, |d| matches!(d, Doing::Commit(..))) {
                    let _ = self.make(s, w, &write);
                }
                Self::crash(s, w);
            }
            Act::Open(w, m) => self.open(s, w, m),
            Act::Read(w, m) => self.read(s, w, m),
            Act::Send(w, taking) => {
                if !matches!(taking, Taking::Acts | Taking::Fails) {
                    s.budget.bad_sends -= 1;
                }
                self.send(s, w, taking);
            }
            Act::SendThenCrash(w) => {
                s.budget.crashes -= 1;
                if let Some(Doing::Send(_, m)) = Self::take(s, w, |d| matches!(d, Doing::Send(..))) {
                    self.byte_leaves(s, w, m, Taking::Acts);
                }
                Self::crash(s, w);
            }
            Act::Stall(w) => {
                if let Some(Doing::Send(t, m)) = Self::take(s, w, |d| matches!(d, Doing::Send(..))) {
                    s.workers[w].begin(Doing::Stalled(t, m));
                }
            }
            Act::Unstall(w) => self.send(s, w, Taking::Acts),
            Act::Recover(w, m) => {
                let member = self.names[m].clone();
                let incarnation = s.store.members[&member].incarnation;
                let _ = self.make(s, w, &Write::RecoveryStarted { member, incarnation });
            }
            Act::Restart(_, m) => self.restart(s, m),
        }
        self.forget(s);
    }

    fn fingerprint(&self, s: &State) -> u64 {
        self.canonical(s)
    }

    fn broken(&self, s: &State) -> Option<String> {
        s.broken.clone()
    }

    fn reached(&self, s: &State) -> u64 {
        s.reached
    }
}

/// The number of ticks between a server coming back and the cluster listing it as Online.
///
/// By then, every write that started before the server came back has ended, including retries.
const NEW: u8 = 6;

impl Exploration {
    fn booted(&self, s: &mut State, m: usize) {
        let is_new = Some(if self.boots == 0 { NEW } else { 0 });
        s.servers[m] = Server { power: Power::Runs, alive: true, is_new, ..s.servers[m] };
        s.beats[m] = s.now;
    }

    /// Adds the actions that are possible for server `m`.
    fn actions_at(&self, s: &State, m: usize, server: &Server, into: &mut Vec<Act>) {
        let b = &s.budget;
        if server.online != server.alive && (server.online || server.is_new.is_none_or(|left| left == 0)) {
            into.push(Act::ViewCatchesUp(m));
        }
        if server.off_later.is_some() {
            into.push(Act::LateOff(m));
        }
        if server.bmc_mute {
            into.push(Act::BmcBack(m));
        }
        if server.power == Power::Boots(self.boots) {
            into.push(Act::Booted(m));
        }
        if b.returns > 0 && !server.alive && !matches!(server.power, Power::Boots(_)) {
            into.push(Act::SwitchOn(m));
        }
        if m >= self.mortal {
            return;
        }
        if b.failures > 0 && server.alive {
            into.extend([Act::Hang(m), Act::PowerLoss(m)]);
        }
        if b.false_offline > 0 && server.alive && server.online {
            into.push(Act::FalseOffline(m));
        }
        if b.lies > 0 && server.power != Power::Off {
            into.push(Act::BmcLies(m));
        }
        if b.mute_bmcs > 0 {
            into.push(Act::BmcMute(m));
        }
        let row = &s.store.members[&self.names[m]];
        if b.persons > 0 && server.power == Power::Off && !row.online {
            into.push(Act::Person(m));
        }
        if b.locks > 0 && !row.held {
            into.push(Act::Lock(m));
        }
    }

    fn campaign(&self, s: &mut State, w: usize) {
        let now = s.db();
        let epoch = s.store.campaign(now, holder(w)).expect("an expired lease");
        let deadline = s.now + self.limits.lease_ttl.saturating_sub(self.limits.lease_margin);
        let me = Leadership { epoch, holder: holder(w), deadline };
        let own_host = self.own_hosts.then(|| self.names[w].clone());
        let settings = Settings { own_host, allow_lab: true, ..Settings::default() };
        s.workers[w] = Shared::new(Worker::down(epoch));
        s.workers[w].supervisor = Some(Supervisor::elected(s.now, me, self.limits.clone(), settings));
        self.tell(s, w, Event::Woke);
    }

    pub(super) fn actions_of(&self, s: &State, w: usize, doing: &Doing, into: &mut Vec<Act>) {
        let (b, hung) = (&s.budget, s.workers[w].hung);
        match doing {
            Doing::Send(..) => {
                if !Self::allows(s, w) {
                    return into.push(Act::Send(w, Taking::Fails));
                }
                into.push(Act::Send(w, Taking::Acts));
                if b.bad_sends > 0 {
                    let bad = [Taking::Ignores, Taking::ActsLate, Taking::ActsEarly, Taking::ActsUnanswered];
                    into.extend(bad.map(|taking| Act::Send(w, taking)));
                }
                if b.crashes > 0 {
                    into.push(Act::SendThenCrash(w));
                }
                if self.stalls {
                    into.push(Act::Stall(w));
                }
            }
            Doing::Stalled(..) => into.push(Act::Unstall(w)),
            _ if hung => {}
            Doing::Look(..) => into.push(Act::Look(w)),
            Doing::Commit(_, write) => {
                into.push(Act::Commit(w, Fate::Made));
                if b.lost_answers > 0 {
                    let fates = [Fate::MadeAnswerLost, Fate::NotMadeAnswerLost, Fate::Unavailable];
                    into.extend(fates.map(|fate| Act::Commit(w, fate)));
                }
                if b.crashes > 0 && write.record().is_some() {
                    into.push(Act::CommitThenCrash(w));
                }
            }
            Doing::Open(_, m) => into.push(Act::Open(w, *m)),
            Doing::Read(_, m) => into.push(Act::Read(w, *m)),
            Doing::Report(..) => {}
        }
    }
}
