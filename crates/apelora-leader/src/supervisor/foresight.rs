//! Makes the [forecast](apelora_status::forecast) from the guards, the BMC checks and the storage leases.

use std::collections::BTreeMap;
use std::time::Duration;

use apelora_fencing::cluster_view::ListedStatus;
use apelora_fencing::decide::{Verdict, judge};
use apelora_fencing::decision_input::{HardwareMatch, LeaderLeaseFacts, MemberFacts, World};
use apelora_fencing::guard::MemberCounts;
use apelora_fencing::identity::OwnUuid;
use apelora_fencing::network_lease::BarFacts;
use apelora_fencing::write::CheckFinding;
use apelora_fencing::{BootTime, MemberName, ProofKind, ReasonCode};
use apelora_status::OpenEnum;
use apelora_status::forecast::{Doubt, Forecast, Gap};

use crate::supervisor::{LatestPass, Supervisor};

/// How long after a member came Online its hardware UUID and its uptime may still be on their way.
const REPORT_TIME: Duration = Duration::from_secs(90);

impl Supervisor {
    /// `plan_of` returns the doubt about a member's restart plan, and whether its free memory is only assumed.
    pub(crate) fn forecasts(
        &self,
        now: BootTime,
        is_restarting: bool,
        plan_of: impl Fn(&MemberName) -> (Option<Doubt>, bool),
    ) -> BTreeMap<MemberName, Forecast> {
        let Some(latest) = &self.latest else { return BTreeMap::new() };
        let mut world = World::clone(&latest.world);
        // Power-offs take turns, and the lease is renewed.
        (world.open, world.lease) = (None, LeaderLeaseFacts { held: true, remaining: self.limits.lease_ttl });
        let is_busy = is_restarting || self.has_open_failure(latest);
        let running =
            latest.world.members.iter().enumerate().filter(|(_, facts)| self.member(&facts.name).is_up());
        let forecast = |(index, facts): (usize, &MemberFacts)| {
            let verdict = self.verdict_after_failure(latest, &mut world, index);
            let mut refusals: Vec<_> =
                verdict.findings.iter().filter_map(|finding| finding.refusal).collect();
            // The guards still see the member's last failure until they have read its stored return.
            let is_stored = self.member(&facts.name).row().is_some_and(|row| row.online);
            if !is_stored || facts.proof.is_some() || refusals.contains(&ReasonCode::Booting) {
                refusals.retain(|reason| *reason == ReasonCode::NotMapped && facts.network_lease.is_some());
                let refusals = refusals.into_iter().map(OpenEnum::Known).collect();
                let doubts = vec![OpenEnum::Known(Doubt::NotListedYet)];
                return (facts.name.clone(), Forecast { refusals, doubts, ..Forecast::default() });
            }
            let mut doubts = Vec::new();
            let is_overdue =
                self.member(&facts.name).online_since().is_some_and(|since| now.since(since) >= REPORT_TIME);
            if !is_overdue && refusals.contains(&ReasonCode::HardwareUnread) {
                refusals.retain(|reason| *reason != ReasonCode::HardwareUnread);
                doubts.push(Doubt::UuidNotReadYet);
            }
            match self.check_result(now, latest, &facts.name) {
                Ok(failure) => refusals.extend(failure.filter(|reason| !refusals.contains(reason))),
                Err(doubt) => doubts.push(doubt),
            }
            let (plan_doubt, is_room_assumed) = plan_of(&facts.name);
            doubts.extend(plan_doubt);
            doubts.extend(is_busy.then_some(Doubt::OtherFailure));
            let suspect = self.swap_suspect(&facts.name, Duration::MAX, latest).filter(|_| facts.mapped);
            doubts.extend(suspect.map(|_| Doubt::MayBeSwapped));
            let memory = (is_overdue && is_room_assumed).then_some(Gap::Memory);
            let is_possible = |kind: &ProofKind| match kind {
                ProofKind::PowerOff => refusals.is_empty(),
                ProofKind::LeaseDead => self.storage_lease_watch.could_prove(
                    &self.settings.storage_leases,
                    &facts.name,
                    &latest.stored.own_storage_leases(&facts.name),
                ),
                ProofKind::Person => false,
                ProofKind::CutOff => {
                    let round = self.agents.round(now);
                    verdict.bar_refusals().next().is_none()
                        && round.is_some_and(|(_, round)| self.why_unarmed(now, round, &facts.name).is_none())
                }
            };
            let forecast = Forecast {
                proofs: ProofKind::ALL.iter().copied().filter(is_possible).map(OpenEnum::Known).collect(),
                refusals: refusals.into_iter().map(OpenEnum::Known).collect(),
                doubts: doubts.into_iter().map(OpenEnum::Known).collect(),
                gaps: gaps(latest, facts, is_overdue).chain(memory).map(OpenEnum::Known).collect(),
            };
            (facts.name.clone(), forecast)
        };
        running.map(forecast).collect()
    }

    /// Asks the guards about the member at `index`, as if it had been Offline for the whole grace period.
    ///
    /// `world` is changed for that, and then put back.
    fn verdict_after_failure(&self, latest: &LatestPass, world: &mut World, index: usize) -> Verdict {
        let (facts, view) = (world.members[index].clone(), world.view);
        let survivors = world.members.iter().filter(|other| other.name != facts.name);
        let witnesses = survivors.filter(|other| other.status.as_ref().is_some_and(ListedStatus::is_alive));
        let has_two_witnesses = witnesses.count() >= 2;
        // A worker that reads the list from this member alone would be blind. If it runs there, it is gone too.
        let is_responder = latest.view.as_ref().is_some_and(|view| *view.responder() == facts.name);
        world.view.readable &= !(world.single_view && is_responder && !facts.own_host);
        world.members[index] = MemberFacts {
            status: Some(ListedStatus::Offline),
            offline_for: Some(world.fence_after),
            second_view_agrees: facts.second_view_agrees && has_two_witnesses,
            own_host: false,
            life: None,
            stranded: false,
            port_left: None,
            network_lease: facts.network_lease.map(|bar| BarFacts { late_left: None, ..bar }),
            ..facts.clone()
        };
        let verdict = judge(world, &world.members[index], &MemberCounts::new(world), &self.limits);
        (world.members[index], world.view) = (facts, view);
        verdict
    }

    /// Returns why the latest check of the member's BMC failed; `Ok(None)` if it passed, or if there is no BMC.
    fn check_result(
        &self,
        now: BootTime,
        latest: &LatestPass,
        member: &MemberName,
    ) -> Result<Option<ReasonCode>, Doubt> {
        let Some(entry) = self.allowed_entry(&latest.map, member) else { return Ok(None) };
        let state = self.drill.state_for(member, entry);
        let is_old = |at: BootTime| now.since(at) > 2 * self.limits.drill_round;
        match state.and_then(|state| Some((state, state.finding?))) {
            Some((state, _)) if state.has_missed_in_outage => Err(Doubt::NotCheckedYet),
            Some((state, CheckFinding::Bad(reason))) if !state.has_missed_once => Ok(Some(reason)),
            Some((state, _)) if state.read_at.is_some_and(is_old) => Err(Doubt::CheckOverdue),
            // An Off reading means that the member has just died, or that the BMC is another server's.
            Some((state, CheckFinding::Good)) if state.off_while_online_since.is_none() => Ok(None),
            _ => Err(Doubt::NotCheckedYet),
        }
    }

    /// Whether the member is back, and its BMC's latest check failed while it was away or out of sight.
    pub(crate) fn is_check_outdated(&self, member: &MemberName) -> bool {
        self.member(member).is_up()
            && self.drill.members.get(member).is_some_and(|it| it.has_missed_in_outage)
    }

    /// Whether a member has failed and is not proven off, or so recently that a second failure looks related.
    fn has_open_failure(&self, latest: &LatestPass) -> bool {
        let is_open = |facts: &MemberFacts| match self.member(&facts.name).proof() {
            Some(proof) => proof.age <= self.limits.silent_after_send,
            None => facts.status == Some(ListedStatus::Offline) && !facts.power_locked,
        };
        // A power-off casts its doubt also after its member has left the cluster.
        let is_recent = |member| {
            let proof = self.member(member).proof().filter(|proof| proof.kind.rules().may_hit_another_server);
            proof.is_some_and(|proof| proof.age <= self.limits.silent_after_send)
        };
        self.power_off.is_some()
            || latest.world.members.iter().any(is_open)
            || latest.stored.members.keys().any(is_recent)
    }
}

/// Returns what a running member does not tell. `is_overdue` says that its answers should have arrived.
fn gaps(latest: &LatestPass, facts: &MemberFacts, is_overdue: bool) -> impl Iterator<Item = Gap> {
    let report = latest.reports.get(&facts.name).copied().unwrap_or_default();
    let is_stored = latest.stored.members.get(&facts.name).is_some_and(|row| row.hardware.is_some());
    let is_unverified = facts.mapped && facts.hardware == HardwareMatch::Unverified;
    let uuid = match report.hardware {
        // While the UUID is unread or required, the guard `hardware` refuses and says why.
        _ if !is_unverified || facts.hardware_unread || latest.world.verified_only => None,
        _ if is_stored => Some(Gap::UuidCloned),
        OwnUuid::Missing => Some(Gap::UuidMissing),
        OwnUuid::Refused => Some(Gap::UuidRefused),
        OwnUuid::Unread => is_overdue.then_some(Gap::UuidUnreadable),
        OwnUuid::Known(_) => None,
    };
    uuid.into_iter().chain((is_overdue && report.uptime.is_none()).then_some(Gap::Uptime))
}
