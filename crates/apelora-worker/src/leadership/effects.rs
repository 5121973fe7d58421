//! Carries out the effects of the fencing state machine, in order. Each effect that carries a ticket (a
//! request id) gets exactly one reply.

use std::sync::Arc;

use apelora_fencing::proof::{Reading, SendAnswer, SendReport};
use apelora_fencing::write::Write;
use apelora_fencing::{BootTime, ReasonCode, Ticket};
use apelora_leader::event::{Effect, ReadDone};
use apelora_leader::recovery::{RecoveryEffect, RecoveryReport};
use apelora_lease::Orders;

use super::bmc_session::{SessionCommand, SessionHandle};
use super::database::timed_commit;
use super::leader_loop::LeaderLoop;
use super::member_reports::ReportRequest;
use super::messages::LoopMessage;
use super::pass::read_pass;
use super::term::LeaderTerm;
use crate::notice::{Notice, StepDownReason};
use crate::provider::transient_error;
use crate::recovery;

impl LeaderLoop {
    pub(super) fn execute(&mut self, effect: Effect) {
        match effect {
            Effect::StartPass(ticket) => {
                if let Some(older) = self.pass_task.take() {
                    older.abort();
                }
                let request = ReportRequest::for_pass(&self.supervisor);
                let reading = read_pass(Arc::clone(&self.context), ticket, request, self.sender.clone());
                self.pass_task = Some(self.tasks.spawn(reading));
            }
            Effect::Commit(ticket, write) => self.commit(ticket, write),
            Effect::Permit(ticket, request) => {
                let (lease, sender) = (Arc::clone(&self.lease), self.sender.clone());
                self.tasks.spawn(async move {
                    let (result, audit) = timed_commit(lease.permit(request)).await;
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
            Effect::AskAgents(ticket, orders) => self.ask_agents(ticket, orders),
            Effect::Renew => self.renew_now.notify_one(),
            Effect::Wake(at) => self.wake_at = Some(at),
            Effect::Violation(invariant) => self.context.notices.send(Notice::InvariantViolated(invariant)),
            Effect::StepDown(reason) => self.step_down_reason = Some(StepDownReason::StateMachine(reason)),
        }
    }

    pub(super) fn execute_for_recovery(&mut self, effect: RecoveryEffect) {
        match effect {
            // Reports are not given to tasks, so that they keep their order.
            RecoveryEffect::Report(report) => {
                self.status_changed |= matches!(report, RecoveryReport::Finished(..));
                recovery::report(&self.context, report);
            }
            effect => {
                let (context, lease) = (Arc::clone(&self.context), Arc::clone(&self.lease));
                let term = LeaderTerm { context, lease, leader_loop: self.sender.clone() };
                self.tasks.spawn(recovery::execute(term, Arc::clone(&self.capacity), effect));
            }
        }
    }

    fn commit(&mut self, ticket: Ticket, write: Write) {
        if let Write::Final(end) = &write {
            self.permit.take_if(|permit| permit.record() == end.record);
        }
        let (lease, sender) = (Arc::clone(&self.lease), self.sender.clone());
        self.tasks.spawn(async move {
            let (result, audit) = timed_commit(lease.commit(write.clone())).await;
            sender.send(LoopMessage::WriteEnded(ticket, Box::new(write), result, audit));
        });
    }

    fn ask_agents(&mut self, ticket: Ticket, orders: Orders) {
        let (agents, roster, sender) =
            (self.context.config.agents.clone(), self.roster.clone(), self.sender.clone());
        self.tasks.spawn(async move {
            let round = match agents.zip(roster) {
                Some((agents, roster)) => {
                    agents.ask(&roster, &orders).await.map_err(|error| error.to_string())
                }
                None => Err("there is no roster".to_owned()),
            };
            sender.send(LoopMessage::AgentsAsked(ticket, round));
        });
    }

    fn read(&mut self, ticket: Ticket, deadline: BootTime) {
        let deadline = self.context.instant(deadline);
        if !self.sessions.get(&ticket).is_some_and(|session| session.send(SessionCommand::Read(deadline))) {
            let now = self.context.clock.boot();
            let result =
                Err(transient_error(ReasonCode::BmcUnreachable, "the session with the BMC has ended"));
            self.sender.send(LoopMessage::BmcRead(ticket, ReadDone { began: now, ended: now, result }, None));
        }
    }

    /// Sends the power-off request if there is a matching permit.
    ///
    /// The permit must match both the open record and the BMC map that was used to open the BMC session.
    fn power_off(&mut self, ticket: Ticket, reading: Reading, deadline: BootTime) {
        let deadline = self.context.instant(deadline);
        let record = self.supervisor.in_progress().map(|(_, record)| record);
        let session = self.sessions.get(&ticket);
        let map = session.map(|session| session.target.map);
        let permit = self.permit.take_if(|p| Some(p.record()) == record && p.map() == map);
        self.is_sending = session.zip(permit).is_some_and(|(session, permit)| {
            session.send(SessionCommand::PowerOff(Box::new((permit, reading)), deadline))
        });
        if !self.is_sending {
            let now = self.context.clock.boot();
            let answer = SendAnswer::NotSent(ReasonCode::PermitExpired);
            let report =
                SendReport { began: now, ended: now, answer, retry_after: None, detail: String::new() };
            self.sender.send(LoopMessage::PowerOffNotSent(ticket, report));
        }
    }
}
