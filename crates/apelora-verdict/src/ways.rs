//! Weighs the two ways to a proof against each other: a member's BMC and its network lease. One is enough.

use apelora_api::{NetworkLease, Unarmed};
use apelora_fencing::restart_plan::StayReason;
use apelora_fencing::{ProofKind, ReasonCode, Way};
use apelora_status::forecast::{Doubt, Forecast};
use apelora_status::instance::PlanKind;

use crate::instances::Placed;
use crate::protection::{Cause, Protection};
use crate::text::group;

const _: () =
    assert!(Way::ALL.len() == 2, "weigh the new way here, and ask for its successor in protection.rs");

const NO_BMC: Cause = Cause::Refused(ReasonCode::NotMapped);

impl Cause {
    /// Whether this cause of a member that could be barred concerns only its BMC. All guards of a bar hold for it.
    pub(crate) const fn is_about_bmc(&self) -> bool {
        matches!(
            self,
            Self::Refused(_)
                | Self::SuccessorLacksBmc(_)
                | Self::Doubt(Doubt::NotCheckedYet | Doubt::UuidNotReadYet | Doubt::CheckOverdue)
        )
    }
}

/// Whether the network lease cannot stop an instance that would restart elsewhere.
pub(crate) fn is_past_valve(instance: &Placed<'_>) -> bool {
    // The plan of a member that has only its lease leaves such an instance already.
    let is_left = instance.stay_reason() == Some(StayReason::BypassesValve);
    instance.status.valve_gap.is_some() && (instance.status.plan == PlanKind::Restart || is_left)
}

/// Adds a running member's network lease to what its BMC alone would give.
///
/// `successor` says why the next leader could not bar the member, and `own` are the member's instances.
pub(crate) fn weigh<'a>(
    by_bmc: Protection,
    (forecast, lease): (&Forecast, &NetworkLease),
    successor: Option<Cause>,
    own: impl Iterator<Item = &'a Placed<'a>>,
) -> Protection {
    let mut gaps = past_valve(own);
    if !by_bmc.is_barrable() {
        return without_lease(by_bmc, lease, gaps);
    }
    let is_about_bmc = |cause: &Cause| match cause {
        // A BMC that works is tried first, and then the restarts wait.
        Cause::Doubt(Doubt::MayBeSwapped) => !forecast.refusals.is_empty(),
        _ => cause.is_about_bmc(),
    };
    let Protection { causes, mut proofs, .. } = by_bmc;
    let (mut of_bmc, mut causes): (Vec<_>, Vec<_>) = causes.into_iter().partition(is_about_bmc);
    let mut of_lease: Vec<_> = successor.filter(|cause| !causes.contains(cause)).into_iter().collect();
    proofs.retain(|proof| match proof {
        ProofKind::PowerOff => of_bmc.is_empty(),
        ProofKind::CutOff => of_lease.is_empty(),
        ProofKind::LeaseDead | ProofKind::Person => true,
    });
    of_lease.append(&mut gaps);
    let has_way = of_bmc.is_empty() || of_lease.is_empty();
    // Having no BMC is a choice.
    of_bmc.retain(|cause| *cause != NO_BMC);
    let mut spare = [of_bmc, of_lease].concat();
    if !has_way {
        causes.append(&mut spare);
    }
    Protection { causes, proofs, spare }
}

/// The member could not be barred now.
fn without_lease(mut protection: Protection, lease: &NetworkLease, gaps: Vec<Cause>) -> Protection {
    let causes = &mut protection.causes;
    let position = causes.iter().position(|cause| *cause == NO_BMC);
    let (cause, remedy) = lease.cause_and_remedy();
    let (cause, remedy) = (cause.to_owned(), remedy.map(str::to_owned));
    let mut of_lease = match lease.unarmed {
        Some(Unarmed::NothingToRestart) => Vec::new(),
        Some(Unarmed::Bypassed) if !gaps.is_empty() => gaps,
        // Another cause says the same.
        None | Some(Unarmed::DryRun | Unarmed::PowerLocked) if causes.iter().any(|it| *it != NO_BMC) => {
            Vec::new()
        }
        Some(Unarmed::TooFewPeers | Unarmed::Arming)
            if causes.contains(&Cause::Refused(ReasonCode::NotMinority)) =>
        {
            Vec::new()
        }
        Some(why) => vec![Cause::Unarmed { why, cause, remedy, has_bmc: position.is_none() }],
        None => vec![Cause::BarPaused],
    };
    match position {
        Some(position) => drop(causes.splice(position..=position, of_lease)),
        None => protection.spare.append(&mut of_lease),
    }
    protection
}

/// Returns one cause for each kind of gap.
fn past_valve<'a>(own: impl Iterator<Item = &'a Placed<'a>>) -> Vec<Cause> {
    let gap = |instance: &Placed<'_>| instance.status.valve_gap;
    let groups = group(own.filter(|it| is_past_valve(it)).map(|it| (gap(it), it.label())));
    groups.into_iter().map(|(gap, names)| Cause::PastValve(gap, names)).collect()
}
