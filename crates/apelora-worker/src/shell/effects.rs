//! Carries out the effects of the fencing state machine, in order. Each effect that carries a ticket (a
//! request id) gets exactly one reply.

use std::sync::Arc;
use std::time::Duration;

use apelora_fencing::event::{BmcError, Effect, ReadDone};
use apelora_fencing::proof::{Reading, SendAnswer, SendReport};
use apelora_fencing::write::{CommitError, Write};
use apelora_fencing::{BootTime, ReasonCode, Ticket};
use tokio::time::timeout;

use super::bmc_session::{SessionEnded, SessionHandle};
use super::leader::LeaderLoop;
use super::messages::LoopMessage;
use super::pass::read_pass;
use crate::notice::StepDownReason;

/// Time limit for a write, on top of the store's own shorter limits. On timeout, the outcome is unknown.
const COMMIT_LIMIT: Duration = Duration::from_secs(10);

impl LeaderLoop {
    pub(super) fn execute(&mut self, effect: Effect) {
        match effect {
            Effect::StartPass(ticket) => {
                if let Some(older) = self.pass_task.take() {
                    older.abort();
                }
                let ask_members = self.supervisor.asks_members();
                let reading = read_pass(Arc::clone(&self.context), ticket, ask_members, self.sender.clone());
                self.pass_task = Some(self.tasks.spawn(reading));
            }
            Effect::Commit(ticket, write) => self.commit(ticket, write),
            Effect::Permit(ticket, request) => {
                let (lease, sender) = (Arc::clone(&self.lease), self.sender.clone());
                self.tasks.spawn(async move {
                    let written = timeout(COMMIT_LIMIT, lease.permit(request)).await;
                    let (result, audit) = written.unwrap_or((Err(CommitError::Unknown), Vec::new()));
                    sender.send(LoopMessage::PermitEnded(ticket, result, audit));
                });
            }
            Effect::Open(ticket, target, deadline) => {
                let (context, deadline) = (Arc::clone(&self.context), self.context.instant(deadline));
                let (handle, session) =
                    SessionHandle::new(context, ticket, target, deadline, self.sender.clone());
                self.sessions.insert(ticket, handle);
                self.session_tasks.spawn(session);
            }
            Effect::Read(ticket, deadline) => self.read(ticket, deadline),
            Effect::SendOff(ticket, reading, deadline) => self.power_off(ticket, reading, deadline),
            // Dropping the handle ends the session's task.
            Effect::Close(ticket) => drop(self.sessions.remove(&ticket)),
            Effect::Renew => self.renew_now.notify_one(),
            Effect::Wake(at) => self.wake_at = Some(at),
            Effect::StepDown(why) => self.ended = Some(StepDownReason::StateMachine(why)),
        }
    }

    fn commit(&mut self, ticket: Ticket, write: Write) {
        if let Write::Final(end) = &write {
            self.permit.take_if(|permit| permit.record() == end.record);
        }
        let (lease, sender) = (Arc::clone(&self.lease), self.sender.clone());
        self.tasks.spawn(async move {
            let written = timeout(COMMIT_LIMIT, lease.commit(write.clone())).await;
            let (result, audit) = written.unwrap_or((Err(CommitError::Unknown), Vec::new()));
            sender.send(LoopMessage::WriteEnded(ticket, Box::new(write), result, audit));
        });
    }

    fn read(&mut self, ticket: Ticket, deadline: BootTime) {
        let deadline = self.context.instant(deadline);
        let session = self.sessions.get(&ticket).ok_or(SessionEnded);
        if let Err(SessionEnded) = session.and_then(|session| session.read(deadline)) {
            let now = self.context.clock.boot();
            let result = Err(BmcError {
                reason: ReasonCode::BmcUnreachable,
                transient: true,
                detail: "the session with the BMC has ended".into(),
            });
            self.sender.send(LoopMessage::BmcRead(ticket, ReadDone { began: now, ended: now, result }));
        }
    }

    /// Sends the power-off, if there is a permit for the current power-off record and the session's BMC map.
    fn power_off(&mut self, ticket: Ticket, reading: Reading, deadline: BootTime) {
        let deadline = self.context.instant(deadline);
        let record = self.supervisor.in_progress().map(|(_, record)| record);
        let session = self.sessions.get(&ticket);
        let map = session.map(|session| session.target().map);
        let permit = self.permit.take_if(|p| Some(p.record()) == record && Some(p.map()) == map);
        self.is_sending = session
            .zip(permit)
            .is_some_and(|(session, permit)| session.power_off(permit, reading, deadline).is_ok());
        if !self.is_sending {
            let now = self.context.clock.boot();
            let answer = SendAnswer::NotSent(ReasonCode::PermitExpired);
            let report = SendReport { began: now, ended: now, answer, detail: String::new() };
            self.sender.send(LoopMessage::PowerOffNotSent(ticket, report));
        }
    }
}
