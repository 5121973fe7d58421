//! Asks the agents of the network lease for their reports, and sends them wishes and bars.

use std::sync::Arc;

use apelora_fencing::cluster_view::is_minority;
use apelora_fencing::limits::{BUSY_ROUND_INTERVAL, LATE_PORT_TIME, ROUND_INTERVAL};
use apelora_fencing::network_lease::{CutOffPlan, NetworkLeaseInput, Unarmed};
use apelora_fencing::stored_rows::MemberRow;
use apelora_fencing::{BootTime, MemberName, Ticket, Way};
use apelora_lease::{QUOTE_VALID, Round, SILENCE};

use crate::PossibleOutage;
use crate::event::Effect;
use crate::event_context::EventContext;
use crate::member_tracker::MemberTracker;
use crate::supervisor::Supervisor;

/// The leader's rounds with the agents.
#[derive(Clone, Debug, Default)]
pub(crate) struct Agents {
    /// What the latest pass has read; `None` while the lease is off.
    pub(super) input: Option<Arc<NetworkLeaseInput>>,
    /// The round in flight, and when it began.
    awaited: Option<(Ticket, BootTime)>,
    /// When the latest finished round began, and its answers.
    latest: Option<(BootTime, Option<Arc<Round>>)>,
    next_at: BootTime,
    /// Since when half of the agents or more have been silent.
    silent_since: Option<BootTime>,
}

impl Agents {
    /// The latest round and when it began, unless the lease is off or the round is too old to act on.
    pub(super) fn round(&self, now: BootTime) -> Option<(BootTime, &Round)> {
        let (began, round) = self.latest.as_ref().filter(|_| self.input.is_some())?;
        Some((*began, round.as_deref().filter(|_| now.since(*began) <= QUOTE_VALID)?))
    }

    /// When the latest finished round began.
    pub(super) fn asked_at(&self) -> Option<BootTime> {
        self.latest.as_ref().map(|(began, _)| *began)
    }

    /// Has the next round begin as soon as possible.
    pub(super) const fn hurry(&mut self, now: BootTime) {
        self.next_at = now;
    }

    /// When the next round begins, or the one in flight is given up.
    pub(super) fn wake_at(&self) -> Option<BootTime> {
        self.input.as_ref()?;
        Some(self.awaited.map_or(self.next_at, |(_, began)| began + QUOTE_VALID))
    }
}

/// The members that the cluster lists at an address which their seat in the roster does not have.
fn replaced_members(tracker: &MemberTracker, round: &Round) -> Vec<String> {
    let is_replaced = |member: &&str| {
        let listed = tracker.members.get(&MemberName::from(*member)).and_then(|tracked| tracked.address);
        listed.is_some_and(|listed| round.addresses(member).iter().all(|it| it.to_canonical() != listed))
    };
    round.members().map(|(member, _)| member).filter(is_replaced).map(str::to_owned).collect()
}

impl Supervisor {
    /// Begins a round if one is due.
    pub(super) fn ask_agents(&mut self, now: BootTime, effects: &mut Vec<Effect>) {
        let round = self.agents.round(now).and_then(|_| self.agents.latest.as_ref()?.1.clone());
        if let Some((ticket, _)) = self.agents.awaited.filter(|(_, began)| now >= *began + QUOTE_VALID) {
            self.on_round(now, ticket, None, effects);
        }
        // A permit lasts for some rounds, and the majority may have gone since.
        let may_bar = !self.tracker.lacks_majority;
        // A bar that is in doubt waits for the regular round, so that rounds never follow each other without a pause.
        let is_bar_due = self.power_off.as_ref().zip(round.as_deref()).is_some_and(|(power_off, round)| {
            let armed = power_off.barred_boot().map(apelora_lease::Standing::Armed);
            may_bar && power_off.is_bar_due(now) && Some(round.standing(power_off.member.as_str())) == armed
        });
        let is_due = now >= self.agents.next_at || is_bar_due;
        let is_needed = match self.way() {
            Some(Way::Bar) => true,
            Some(Way::PowerOff) | None => self.agents.input.is_some(),
        };
        if !is_needed || !is_due || self.agents.awaited.is_some() {
            return;
        }
        let orders = round.filter(|_| now >= self.active_from).map(|round| {
            let mut bars = self.bars_after_proofs(now);
            if let Some(power_off) = self.power_off.as_mut().filter(|_| may_bar) {
                bars.extend(power_off.send_bar(now, &round).map(|boot| (power_off.member.clone(), boot)));
            }
            let bars: Vec<_> = bars.iter().map(|(member, boot)| (member.as_str(), *boot)).collect();
            round.orders(|name| self.wish(now, &MemberName::from(name)).map(|wish| wish.is_ok()), &bars)
        });
        let is_busy = self.tracker.members.iter().any(|(member, tracked)| {
            let is_settled =
                self.member(member).proof().is_some_and(|proof| proof.age > self.limits.loop_guard);
            tracked.offline_since.is_some() && !is_settled
        });
        self.last_ticket += 1;
        let ticket = Ticket(self.last_ticket);
        self.agents.awaited = Some((ticket, now));
        self.agents.next_at = now + if is_busy { BUSY_ROUND_INTERVAL } else { ROUND_INTERVAL };
        effects.push(Effect::AskAgents(ticket, orders.unwrap_or_default()));
    }

    /// Handles the answers of a round.
    pub(super) fn on_round(
        &mut self,
        now: BootTime,
        ticket: Ticket,
        mut round: Option<Round>,
        effects: &mut Vec<Effect>,
    ) {
        let Some((_, began)) = self.agents.awaited.take_if(|(awaited, _)| *awaited == ticket) else { return };
        if let Some(round) = &mut round {
            replaced_members(&self.tracker, round).iter().for_each(|member| round.unseat(member));
        }
        if let Some(power_off) = &mut self.power_off {
            let mut members = self.latest.iter().flat_map(|latest| &latest.world.members);
            let facts = members.find(|facts| facts.name == power_off.member).and_then(|it| it.network_lease);
            let objection = facts.and_then(|facts| facts.objection_to_proof());
            let mut cx =
                EventContext::new(now, &self.limits, &mut self.last_ticket, &mut self.writes, effects);
            power_off.on_round(&mut cx, (began, round.as_ref()), objection);
        }
        self.note_outage_of_agents(began, round.as_ref());
        if let Some(round) = &round {
            // The agents have also seen the time in which no worker led, or the cluster did not answer.
            for (member, tracked) in &mut self.tracker.members {
                tracked.outage.take_if(|_| round.has_failed_alone(member.as_str(), LATE_PORT_TIME));
            }
            self.note_signs_of_round(began, round);
            self.remember_silent_agents(began, round);
        }
        self.agents.latest = Some((began, round.map(Arc::new)));
        self.follow_proofs(now);
    }

    /// Records when each silent agent stopped answering, and what it last reported.
    fn remember_silent_agents(&mut self, began: BootTime, round: &Round) {
        for (name, report) in round.members() {
            if let Some(tracked) = self.tracker.members.get_mut(&MemberName::from(name)) {
                let since = tracked.agent_silent_since.unwrap_or(began);
                tracked.agent_silent_since = report.is_none().then_some(since);
                if let Some(report) = report
                    && tracked.last_valve.is_none_or(|(valve, _)| valve != report.valve)
                {
                    tracked.last_valve = Some((report.valve, began));
                }
            }
        }
    }

    /// Applies the addresses of a new member list to the latest round.
    pub(super) fn unseat_replaced_members(&mut self) {
        let Some((_, Some(round))) = &mut self.agents.latest else { return };
        replaced_members(&self.tracker, round).iter().for_each(|member| Arc::make_mut(round).unseat(member));
    }

    /// After an outage of most agents, gives each member [`LATE_PORT_TIME`], unless it was silent before.
    fn note_outage_of_agents(&mut self, began: BootTime, round: Option<&Round>) {
        let has_majority = round.is_some_and(|round| {
            let silent = round.members().filter(|(_, report)| report.is_none()).count();
            is_minority(silent, round.members().count())
        });
        if !has_majority {
            self.agents.silent_since.get_or_insert(began);
        } else if let Some(since) = self.agents.silent_since.take().filter(|at| began.since(*at) >= SILENCE) {
            let members = self.tracker.members.values_mut();
            let affected =
                members.filter(|it| it.agent_silent_since.is_none_or(|at| since.since(at) < SILENCE));
            let outage = PossibleOutage { began_by: began.earlier(SILENCE), ended_at: began };
            affected.for_each(|it| it.outage = Some(outage));
        }
    }

    /// Whether the member's valve would close if people unplugged all locked servers and all former members.
    pub(super) fn needs_locked_peers(&self, now: BootTime, member: &MemberName) -> bool {
        let has_left = |peer: &MemberName| self.view().is_some_and(|view| view.listed(peer).is_none());
        self.depends_on(now, member, |peer| self.is_power_locked(peer) || has_left(peer))
    }

    /// Why a member that needs locked peers is released: the locks suffice, or else a new roster would end that.
    fn cause_of_dependence(&self, now: BootTime, member: &MemberName) -> Unarmed {
        let is_due_to_locks = self.depends_on(now, member, |peer| self.is_power_locked(peer));
        if is_due_to_locks { Unarmed::PeersLocked } else { Unarmed::RosterOutdated }
    }

    fn depends_on(
        &self,
        now: BootTime,
        member: &MemberName,
        may_leave: impl Fn(&MemberName) -> bool,
    ) -> bool {
        let may_leave = |peer: &str| may_leave(&MemberName::from(peer));
        self.agents.round(now).is_some_and(|(_, round)| round.depends_on(member.as_str(), may_leave))
    }

    fn is_power_locked(&self, member: &MemberName) -> bool {
        self.member(member).row().is_some_and(|row| row.power_locked)
    }

    /// Whether the member's agent may be that of a machine which it has replaced, so that it must not arm again.
    fn may_be_predecessor(&self, round: &Round, member: &MemberName) -> bool {
        let listed_address = |name: &str| self.tracker.members.get(&MemberName::from(name))?.address;
        round.may_be_predecessor(member.as_str(), listed_address)
    }

    /// Whether `member` should be armed, or why not; `None` if this leader does not know well enough to change that.
    pub(super) fn wish(&self, now: BootTime, member: &MemberName) -> Option<Result<(), Unarmed>> {
        let (input, latest) = (self.agents.input.as_ref()?, self.latest.as_ref()?);
        let (row, round) =
            (latest.stored.members.get(member), self.agents.round(now).map(|(_, round)| round));
        let is_locked = row.is_some_and(|row| row.is_kept_on(self.limits.boot_time) || row.disable_power_off);
        let is_current = latest.view.is_some() && now.since(latest.decided_at) <= self.limits.pass_gap();
        Some(match input.plans.get(member) {
            _ if self.is_dry_run() => Err(Unarmed::DryRun),
            _ if is_locked => Err(Unarmed::PowerLocked),
            // A barred agent reboots only while it is wished armed.
            _ if round.and_then(|round| round.report(member.as_str())?.own.reboot).is_some() => Ok(()),
            _ if is_current && self.member(member).status().is_none() => Err(Unarmed::NotInRoster),
            // Its restarts rely on the lease, and take away its instances one by one.
            _ if !is_current || row.is_none_or(MemberRow::is_proven_off) => return None,
            _ if self.needs_locked_peers(now, member) => Err(self.cause_of_dependence(now, member)),
            _ if round.is_some_and(|round| self.may_be_predecessor(round, member)) => {
                Err(Unarmed::AgentSilent)
            }
            None => return None,
            Some(CutOffPlan::Restarts) => Ok(()),
            Some(CutOffPlan::Bypassed) => Err(Unarmed::Bypassed),
            Some(CutOffPlan::Nothing) => Err(Unarmed::NothingToRestart),
        })
    }
}

#[cfg(test)]
pub(super) mod tests;
