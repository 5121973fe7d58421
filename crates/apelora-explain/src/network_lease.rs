//! Describes a member's network lease for the status document.

use std::time::Duration;

use apelora_fencing::network_lease::{Unarmed, unanswered_addresses};
use apelora_fencing::time::millis;
use apelora_fencing::{BootTime, MemberName};
use apelora_leader::supervisor::Supervisor;
use apelora_lease::roster::peers_for_proof;
use apelora_lease::{Phase, Reboot, Report, Round, Valve};
use apelora_status::network_lease::{BarredReboot, NetworkLeaseStatus, RENEWAL_TIME};

/// How long a silent agent needs nobody. By then, the cluster lists a failed server as Offline, and systemd has replaced
/// an agent that hangs.
const AGENT_TOLERANCE: Duration = Duration::from_secs(30);

/// Describes the network lease of `member`; `None` while the lease is off.
pub(crate) fn network_lease_status(
    supervisor: &Supervisor,
    now: BootTime,
    member: &MemberName,
) -> Option<NetworkLeaseStatus> {
    if !supervisor.has_network_lease() {
        return None;
    }
    let view = supervisor.member(member);
    let (name, round) = (member.as_str(), supervisor.round(now).map(|(_, round)| round));
    let report = round.and_then(|round| round.report(name));
    let unarmed = round.map_or(Some(Unarmed::NotAsked), |round| why_unarmed(supervisor, now, round, member));
    let reboot =
        report.and_then(|report| report.own.reboot).map(|reboot| match (reboot, view.lease_wish(now)) {
            (Reboot::Within(left), _) => BarredReboot::Within(left.as_secs()),
            (Reboot::Postponed, Some(Err(Unarmed::DryRun))) => BarredReboot::AfterDryRun,
            (Reboot::Postponed, Some(Err(_))) => BarredReboot::AfterLock,
            (Reboot::Postponed, _) => BarredReboot::Soon,
        });
    let has_no_valve = report.is_some_and(Report::stays_released);
    let unheard = round.into_iter().flat_map(|round| round.unheard_by(name)).map(MemberName::from);
    let addresses = round.map_or(&[][..], |round| round.addresses(name));
    let unanswered = round.map(|round| unanswered_addresses(round, name)).unwrap_or_default();
    Some(NetworkLeaseStatus {
        valve: report.map(|report| report.valve),
        last_valve: if report.is_none() { view.last_valve().map(|(valve, _)| valve) } else { None },
        may_open_within_ms: view.last_valve().and_then(|(valve, since)| {
            let left = RENEWAL_TIME.checked_sub(now.since(since))?;
            matches!(valve, Valve::Closed | Valve::HoldsIncus).then(|| millis(left))
        }),
        is_released: round.is_some_and(|round| !round.has(name))
            || (has_no_valve && view.lease_wish(now) != Some(Ok(()))),
        unarmed,
        hindrance: report.and_then(|report| report.hindrance.as_deref()).map(str::to_owned),
        unheard: unheard.filter(|peer| supervisor.member(peer).is_up()).collect(),
        reboot,
        needs_locked_peers: view.needs_locked_peers(now),
        has_one_network: !addresses.is_empty() && addresses.len() - unanswered.len() <= 1,
        unanswered_addresses: unanswered,
        former_members: round.map(|round| former_members(supervisor, round)).unwrap_or_default(),
        is_rolled_back: round.is_some_and(|round| round.is_rolled_back(name)),
    })
}

/// Why a failure of `member` now would not be proven by its lease, apart from the guards.
pub(crate) fn why_unarmed(
    supervisor: &Supervisor,
    now: BootTime,
    round: &Round,
    member: &MemberName,
) -> Option<Unarmed> {
    let (name, view) = (member.as_str(), supervisor.member(member));
    let report = match round.report(name) {
        _ if !round.has(name) => return Some(Unarmed::NotInRoster),
        _ if has_lost_state(round, name) => return Some(Unarmed::NotInRoster),
        _ if round.standing(name).is_barred() => {
            return Some(if view.runs_without_valve(now) { Unarmed::OutlivedBar } else { Unarmed::Barred });
        }
        None => {
            let since = view.agent_silent_since();
            let is_new = since.is_some_and(|since| now.since(since) < AGENT_TOLERANCE);
            return Some(if is_new { Unarmed::AgentJustSilent } else { Unarmed::AgentSilent });
        }
        Some(report) => report,
    };
    let members = round.members().count();
    let answering = round.members().filter(|(peer, it)| *peer != name && it.is_some());
    let heard = answering.filter(|(peer, _)| round.unheard_by(name).all(|unheard| unheard != *peer));
    Some(match (report.valve, view.lease_wish(now)) {
        (Valve::Barred, _) => Unarmed::Barred,
        (Valve::Closed | Valve::HoldsIncus, _) => Unarmed::Closed,
        _ if round.phase != Phase::On || report.phase != Phase::On => Unarmed::RosterChanging,
        (_, Some(Err(unarmed))) => unarmed,
        _ if report.hindrance.is_some() => Unarmed::Hindered,
        (Valve::Open, _) if round.is_protected(name) => return None,
        _ if heard.count() >= peers_for_proof(members) => Unarmed::Arming,
        _ if round.members().any(|(peer, _)| has_lost_state(round, peer) || has_left(supervisor, peer)) => {
            Unarmed::RosterOutdated
        }
        _ => Unarmed::TooFewPeers,
    })
}

/// The seats of the roster whose servers have left the cluster, or have another address.
fn former_members(supervisor: &Supervisor, round: &Round) -> Vec<String> {
    round
        .members()
        .map(|(name, _)| name)
        .filter(|name| has_left(supervisor, name))
        .map(str::to_owned)
        .collect()
}

fn has_left(supervisor: &Supervisor, name: &str) -> bool {
    supervisor.view().is_some_and(|view| view.listed(&MemberName::from(name)).is_none())
}

/// Whether the member's state is lost or rolled back, so that only a new roster takes it back.
fn has_lost_state(round: &Round, name: &str) -> bool {
    round.report(name).is_some_and(|report| report.valve == Valve::NotEnrolled) || round.is_rolled_back(name)
}
