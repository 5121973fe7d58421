//! Carries out the effects of the two supervisors, and lets time pass.

use super::model::*;
use std::time::Duration;

use apelora_fencing::event::{BmcError, Effect, EffectOutcome, Event, MemberReport, Pass, ReadDone};
use apelora_fencing::identity::RawIdentity;
use apelora_fencing::proof::{PowerState, Reported, SendAnswer, SendReport};
use apelora_fencing::record::Boot;
use apelora_fencing::view::{
    ClusterView, Healing, HeartbeatTime, LastHeartbeat, ListedMember, ListedStatus, SecondView,
};
use apelora_fencing::write::{CommitError, Write};
use apelora_fencing::{MemberName, ReasonCode, RecordId};
use uuid::Uuid;

impl Exploration {
    pub(super) fn index(&self, name: &MemberName) -> usize {
        self.names.iter().position(|n| n == name).expect("a member of the model")
    }

    /// Returns the index of the server that is actually controlled by the BMC mapped to member `m`.
    pub(super) fn behind(&self, m: usize) -> usize {
        if self.exchanged && m < 2 { 1 - m } else { m }
    }

    pub(super) fn tell(&self, s: &mut State, w: usize, event: Event) {
        let Some(supervisor) = &mut s.workers[w].supervisor else { return };
        let effects = supervisor.on(s.now, event);
        for effect in effects {
            self.carry_out(s, w, effect);
        }
        self.at_once(s, w);
    }

    pub(super) fn carry_out(&self, s: &mut State, w: usize, effect: Effect) {
        let now = s.now;
        let worker = &mut s.workers[w];
        match effect {
            Effect::StartPass(ticket) => {
                worker.doing.retain(|t| !matches!(t.doing, Doing::Look(..)));
                worker.begin(Doing::Look(ticket, now));
            }
            Effect::Commit(ticket, write) => worker.begin(Doing::Commit(ticket, write)),
            Effect::Permit(ticket, request) => worker.begin(Doing::Commit(ticket, Write::Permit(request))),
            Effect::Open(ticket, target, _) => {
                let m = self.index(&target.member);
                worker.talks.push((ticket, m));
                worker.begin(Doing::Open(ticket, m));
            }
            Effect::Read(ticket, _) => {
                let m = worker.talks.iter().find(|(t, _)| *t == ticket).expect("an open conversation").1;
                worker.begin(Doing::Read(ticket, m));
            }
            Effect::SendOff(ticket, reading, _) => {
                assert_eq!(reading.session(), ticket);
                let m = worker.talks.iter().find(|(t, _)| *t == ticket).expect("an open conversation").1;
                worker.begin(Doing::Send(ticket, m));
            }
            Effect::Close(ticket) => {
                worker.talks.retain(|(t, _)| *t != ticket);
                worker.doing.retain(|task| !matches!(task.doing,
                    Doing::Open(t, _) | Doing::Read(t, _) | Doing::Send(t, _) | Doing::Stalled(t, _) | Doing::Report(t, ..)
                        if t == ticket));
            }
            Effect::Renew => {
                let epoch = worker.epoch;
                if s.database && s.store.renew(now.since_boot(), epoch, holder(w)).is_ok() {
                    let deadline = now + self.limits.lease_ttl.saturating_sub(self.limits.lease_margin);
                    if let Some(supervisor) = &mut s.workers[w].supervisor {
                        // At this point the renewal only changes the deadline.
                        let more = supervisor.on(now, Event::Renewed(deadline));
                        more.into_iter().for_each(|e| self.carry_out(s, w, e));
                    }
                }
            }
            Effect::Wake(at) => worker.wake = Some(at),
            Effect::StepDown(why) => {
                worker.supervisor = None;
                worker.doing.clear();
                worker.talks.clear();
                worker.permit = None;
                worker.wake = None;
                worker.barred = why == apelora_fencing::event::StepDownCause::OwnHostOffline;
            }
        }
    }

    /// Immediately carries out the operations that the search need not branch on.
    ///
    /// There are two kinds: passes that run while nothing else is in progress, and writes that only add audit
    /// rows.
    pub(super) fn at_once(&self, s: &mut State, w: usize) {
        let Some(supervisor) = &s.workers[w].supervisor else { return };
        let in_progress = supervisor.in_progress().map(|(member, _)| self.index(member));
        // BMC readings that are not part of a power-off.
        let reads = s.workers[w].doing.iter().find_map(|task| match task.doing {
            Doing::Open(_, m) | Doing::Read(_, m) if self.quick || in_progress != Some(m) => Some(m),
            _ => None,
        });
        if let Some(m) = reads {
            self.open(s, w, m);
            return self.read(s, w, m);
        }
        let idle = in_progress.is_none() || self.quick;
        let quick = |d: &Doing| match d {
            Doing::Commit(..) if self.quick => true,
            Doing::Commit(_, Write::Refused(_) | Write::Checked(_)) => true,
            // The search branches on these writes only if their answers can be lost.
            Doing::Commit(_, Write::Observed(_) | Write::Proof(_) | Write::Boots(_) | Write::Withdraw(_)) => {
                s.budget.lost_answers == 0
            }
            _ => false,
        };
        if s.workers[w].doing.iter().any(|t| quick(&t.doing)) {
            self.commit(s, w, Fate::Made);
        } else if idle && s.workers[w].doing.iter().any(|t| matches!(t.doing, Doing::Look(..))) {
            self.look(s, w);
        }
    }

    pub(super) fn take(s: &mut State, w: usize, which: impl Fn(&Doing) -> bool) -> Option<Doing> {
        let i = s.workers[w].doing.iter().position(|t| which(&t.doing))?;
        Some(s.workers[w].doing.remove(i).doing)
    }

    pub(super) fn look(&self, s: &mut State, w: usize) {
        let Some(Doing::Look(ticket, asked)) = Self::take(s, w, |d| matches!(d, Doing::Look(..))) else {
            return;
        };
        let online: Vec<_> = (0..self.members).filter(|m| s.servers[*m].online).collect();
        let alive = s.servers.iter().filter(|server| server.alive).count();
        let list = |by: usize| {
            let listed = (0..self.members).map(|m| {
                let server = &s.servers[m];
                let status = if server.online { ListedStatus::Online } else { ListedStatus::Offline };
                let beat = if server.alive { s.now } else { s.beats[m] };
                let heartbeat =
                    LastHeartbeat { at: HeartbeatTime(server.heartbeat.into()), ago: s.now.since(beat) };
                let heartbeat = (!server.online && self.tells_heartbeats).then_some(heartbeat);
                ListedMember { heartbeat, ..ListedMember::new(self.names[m].clone(), status) }
            });
            ClusterView::new(asked, self.names[by].clone(), None, listed.collect()).unwrap()
        };
        // After a power failure the cluster answers when more than half of the members are back.
        let quorum = self.budget.outages == 0 || 2 * alive > self.members;
        let answers = online.last().filter(|_| quorum);
        let view = answers.map(|by| list(*by)).ok_or(apelora_fencing::view::ViewError::Empty);
        let second = if online.len() > 1 { SecondView::Seen(list(online[0])) } else { SecondView::Missing };
        let reports = self.names.iter().zip(&s.servers).map(|(name, server)| {
            let up_for = (s.budget.outages < self.budget.outages).then_some(Duration::ZERO);
            (name.clone(), MemberReport { answers: Some(server.alive), up_for, ..MemberReport::default() })
        });
        s.ids += 1;
        let pass = Pass {
            ticket,
            view,
            second,
            healing: Healing::Off,
            cluster: None,
            reports: reports.collect(),
            leases: Vec::new(),
            stored: s.database.then(|| s.store.read(s.db())),
            map: self.maps[s.map].clone(),
            fresh_id: RecordId(Uuid::from_u128(s.ids)),
        };
        let mut offline = 0;
        for m in 0..self.members {
            let server = &mut s.servers[m];
            if server.online {
                // The server may still be listed as Online although it is already off.
                server.was_off &= server.power == Power::Off;
                server.sent_lately = false;
            } else {
                offline |= 1 << m;
            }
        }
        s.workers[w].looked = Some(Looked { asked, offline, map: s.map });
        let words = s.servers.iter().map(|server| server.is_word_new).collect::<Vec<_>>();
        self.tell(s, w, Event::Pass(Box::new(pass)));
        // The supervisor ignores some passes.
        if s.workers[w].supervisor.as_ref().is_some_and(|supervisor| supervisor.judged_at() == Some(s.now)) {
            s.servers.iter_mut().zip(words).for_each(|(server, was_new)| server.is_word_new &= !was_new);
        }
    }

    pub(super) fn commit(&self, s: &mut State, w: usize, fate: Fate) {
        let Some(Doing::Commit(ticket, write)) = Self::take(s, w, |d| matches!(d, Doing::Commit(..))) else {
            return;
        };
        let fate = if s.database { fate } else { Fate::Unavailable };
        let made = matches!(fate, Fate::Made | Fate::MadeAnswerLost).then(|| self.make(s, w, &write));
        let result = match (fate, made) {
            (Fate::Made, Some(answer)) => answer,
            (Fate::Unavailable, _) => Err(CommitError::Unavailable),
            _ => Err(CommitError::Unknown),
        };
        if let (Write::Permit(request), Ok(_)) = (&write, &result) {
            s.workers[w].permit = Some(request.clone());
        }
        self.tell(s, w, Event::Done(ticket, EffectOutcome::Committed(result)));
    }

    pub(super) fn send(&self, s: &mut State, w: usize, taking: Taking) {
        let Some(Doing::Send(ticket, m) | Doing::Stalled(ticket, m)) =
            Self::take(s, w, |d| matches!(d, Doing::Send(..) | Doing::Stalled(..)))
        else {
            return;
        };
        self.byte_leaves(s, w, m, taking);
        let answer = match taking {
            Taking::ActsUnanswered => SendAnswer::Unanswered,
            Taking::Fails => SendAnswer::NotSent(ReasonCode::PermitExpired),
            Taking::Acts | Taking::Ignores | Taking::ActsLate | Taking::ActsEarly => SendAnswer::Accepted,
        };
        let report = SendReport { began: s.now, ended: s.now, answer, detail: String::new() };
        if s.workers[w].hung {
            s.workers[w].begin(Doing::Report(ticket, m, report));
        } else {
            self.tell(s, w, Event::Done(ticket, EffectOutcome::Sent(report)));
        }
    }

    pub(super) fn byte_leaves(&self, s: &mut State, w: usize, m: usize, taking: Taking) {
        if taking == Taking::Fails {
            return;
        }
        self.sends(s, w, m);
        let behind = self.behind(m);
        match taking {
            Taking::Acts | Taking::ActsUnanswered => power_off(s, behind),
            Taking::ActsLate => s.servers[behind].off_later = Some(Late::Truth),
            Taking::ActsEarly => s.servers[behind].off_later = Some(Late::Off),
            Taking::Ignores | Taking::Fails => {}
        }
    }

    pub(super) fn allows(s: &State, w: usize) -> bool {
        s.workers[w].permit.as_ref().is_some_and(|p| s.now < p.until())
    }

    pub(super) fn crash(s: &mut State, w: usize) {
        let epoch = s.workers[w].epoch;
        s.workers[w] = Shared::new(Worker::down(epoch));
        // Readings that were not stored are lost.
        for (server, row) in s.servers.iter_mut().zip(s.store.members.values()) {
            server.was_off &= !matches!(row.boot, Boot::No | Boot::Over);
        }
    }

    pub(super) fn tick(&self, s: &mut State) {
        s.now = s.now + TICK;
        for worker in s.workers.iter_mut().filter(|w| w.doing.iter().any(|task| !task.late)) {
            worker.doing.iter_mut().for_each(|task| task.late = true);
        }
        for server in &mut s.servers {
            server.lies = server.lies.saturating_sub(1);
            server.is_new = server.is_new.map(|left| left.saturating_sub(1));
            server.sent_lately &= !(server.alive && server.online);
            if let Power::Boots(since) = &mut server.power {
                *since += 1;
            }
        }
        for w in 0..WORKERS {
            if s.workers[w].hung || s.workers[w].supervisor.is_none() {
                continue;
            }
            let (now, epoch) = (s.db(), s.workers[w].epoch);
            if !s.database {
            } else if s.store.renew(now, epoch, holder(w)).is_ok() {
                let deadline = s.now + self.limits.lease_ttl.saturating_sub(self.limits.lease_margin);
                self.tell(s, w, Event::Renewed(deadline));
            } else {
                self.tell(s, w, Event::Lost);
            }
            if s.workers[w].wake.is_some_and(|at| at <= s.now) {
                self.tell(s, w, Event::Woke);
            }
        }
    }

    pub(super) fn open(&self, s: &mut State, w: usize, m: usize) {
        let which = |d: &Doing| matches!(d, Doing::Open(_, of) if *of == m);
        let Some(Doing::Open(ticket, _)) = Self::take(s, w, which) else { return };
        let opens = !s.servers[self.behind(m)].bmc_mute;
        if !opens {
            s.workers[w].talks.retain(|(t, _)| *t != ticket);
        }
        let result = if opens { Ok(()) } else { Err(unreachable_bmc()) };
        self.tell(s, w, Event::Done(ticket, EffectOutcome::Opened(result)));
    }

    pub(super) fn read(&self, s: &mut State, w: usize, m: usize) {
        let which = |d: &Doing| matches!(d, Doing::Read(_, of) if *of == m);
        let Some(Doing::Read(ticket, _)) = Self::take(s, w, which) else { return };
        let behind = self.behind(m);
        let server = &mut s.servers[behind];
        let power = if server.reads_off() { PowerState::Off } else { PowerState::On };
        let identity = RawIdentity::LabName(format!("apelora-{}", self.names[behind]));
        let result = match server.bmc_mute {
            true => Err(unreachable_bmc()),
            false => {
                server.was_off |= server.power == Power::Off;
                // An On reading does not cancel a person's confirmation that the worker has not seen yet.
                server.was_off &= !(server.is_word_new && power == PowerState::On);
                server.deceived = server.power != Power::Off && power == PowerState::Off;
                Ok(Reported { identity, power, detail: String::new() })
            }
        };
        let done = ReadDone { began: s.now, ended: s.now, result };
        self.tell(s, w, Event::Done(ticket, EffectOutcome::Read(done)));
    }

    /// Resumes a frozen worker, which then receives all pending events.
    pub(super) fn thaw(&self, s: &mut State, w: usize) {
        s.workers[w].hung = false;
        while let Some(Doing::Report(ticket, _, report)) =
            Self::take(s, w, |d| matches!(d, Doing::Report(..)))
        {
            self.tell(s, w, Event::Done(ticket, EffectOutcome::Sent(report)));
        }
        self.tell(s, w, Event::Woke);
    }
}

pub(super) fn unreachable_bmc() -> BmcError {
    BmcError { reason: ReasonCode::BmcUnreachable, transient: true, detail: String::new() }
}
