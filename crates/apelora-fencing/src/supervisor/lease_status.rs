//! Describes a member's network lease for the status document.

use apelora_lease::roster::peers_for_proof;
use apelora_lease::{Phase, Round, Valve};

use crate::network_lease::{NetworkLeaseStatus, Unarmed};
use crate::supervisor::Supervisor;
use crate::{BootTime, MemberName, OpenEnum};

impl Supervisor {
    /// Describes the network lease of `member`; `None` while the lease is off.
    pub(crate) fn lease_status(&self, now: BootTime, member: &MemberName) -> Option<NetworkLeaseStatus> {
        self.agents.input.as_ref()?;
        let (name, round) = (member.as_str(), self.agents.round(now).map(|(_, round)| round));
        let report = round.and_then(|round| round.report(name));
        let unarmed = round.map_or(Some(Unarmed::NotAsked), |round| self.why_unarmed(now, round, member));
        let hindrance = report.and_then(|report| report.hindrance.as_deref());
        let clause = match (unarmed, hindrance) {
            (None, _) => "it is armed".to_owned(),
            (Some(Unarmed::Hindered), Some(hindrance)) => crate::foreign_text::quotable(hindrance),
            (Some(unarmed), _) => unarmed.clause().to_owned(),
        };
        let has_no_valve = report.is_some_and(apelora_lease::Report::stays_released);
        let unheard = round.into_iter().flat_map(|round| round.unheard_by(name)).map(MemberName::from);
        Some(NetworkLeaseStatus {
            valve: report.map(|report| OpenEnum::Known(report.valve)),
            is_released: round.is_some_and(|round| !round.has(name))
                || (has_no_valve && self.wish(now, member) != Some(Ok(()))),
            unarmed: unarmed.map(OpenEnum::Known),
            clause,
            unheard: unheard.filter(|peer| self.member(peer).is_up()).collect(),
        })
    }

    /// Why a failure of `member` now would not be proven by its lease, apart from the guards.
    pub(super) fn why_unarmed(&self, now: BootTime, round: &Round, member: &MemberName) -> Option<Unarmed> {
        let name = member.as_str();
        let report = match round.report(name) {
            _ if !round.has(name) => return Some(Unarmed::NotInRoster),
            _ if round.standing(name).is_barred() => return Some(Unarmed::Barred),
            None => return Some(Unarmed::AgentSilent),
            Some(report) => report,
        };
        let members = round.members().count();
        let answering = round.members().filter(|(peer, it)| *peer != name && it.is_some());
        let heard = answering.filter(|(peer, _)| round.unheard_by(name).all(|unheard| unheard != *peer));
        Some(match (report.valve, self.wish(now, member)) {
            (Valve::NotEnrolled, _) => Unarmed::NotInRoster,
            (Valve::Barred, _) => Unarmed::Barred,
            (Valve::Closed | Valve::HoldsIncus, _) => Unarmed::Closed,
            _ if round.phase() != Phase::On || report.phase != Phase::On => Unarmed::RosterChanging,
            (_, Some(Err(unarmed))) => unarmed,
            _ if report.hindrance.is_some() => Unarmed::Hindered,
            (Valve::Open, _) if round.is_protected(name) => return None,
            _ if heard.count() < peers_for_proof(members) => Unarmed::TooFewPeers,
            _ => Unarmed::Arming,
        })
    }
}
