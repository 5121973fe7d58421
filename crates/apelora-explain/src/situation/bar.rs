//! The condition of a silent member whose network lease takes the place of its BMC.

use std::time::Duration;

use apelora_fencing::cluster_view::Healing;
use apelora_fencing::{ReasonCode, Way};
use apelora_status::condition::{Cause, Condition};
use apelora_status::instance::PlanKind;

use super::{Situation, is_persistent, is_transient};

impl Situation<'_> {
    /// Whether the member is armed, and a bar would restart all that a power-off would.
    pub(super) fn is_protected_by_network_lease(&self) -> bool {
        self.verdict.network_lease == Some(Ok(()))
            && self.world.view.healing == Healing::Off
            && self.instances.iter().all(|it| it.valve_gap.is_none() || it.plan != PlanKind::Restart)
    }

    /// Whether its network lease could fence it, apart from the guards.
    pub(super) const fn is_armed(&self) -> bool {
        matches!(self.verdict.network_lease, Some(Ok(()) | Err(ReasonCode::BarUnconfirmed)))
    }

    /// Returns `None` if the BMC is expected to power the member off, or the lease cannot help either.
    ///
    /// `left` is the rest of the grace period.
    pub(super) fn of_bar(&self, left: Duration) -> Option<Condition> {
        let bar = self.facts.network_lease.filter(|_| !self.dry_run)?;
        if bar.is_barred && !bar.has_outlived_lease {
            return Some(Cause::Fencing { way: Way::Bar, is_sent: true }.into());
        }
        let is_bmc_refused = self.verdict.findings.iter().any(|it| !it.guard.applies_to_bar() && !it.holds());
        let has_bmc_failed = is_bmc_refused
            || self.failed_check().is_some()
            || bar.is_bmc_silent
            || self.last_failure.is_some();
        if has_bmc_failed && bar.is_unasked && !left.is_zero() {
            return Some(self.offline(Cause::AwaitsAgents));
        }
        // With a BMC, that one's failure says more than the lease's.
        if !has_bmc_failed || (!self.is_armed() && self.facts.mapped) {
            return None;
        }
        let refusals = || self.verdict.bar_refusals();
        if refusals().any(|reason| matches!(reason, ReasonCode::StillRuns | ReasonCode::NothingToRestart)) {
            return None;
        }
        // The members that confirm a failure may need a moment longer than the grace period.
        let is_early = self.facts.offline_for < Some(self.world.fence_after + super::PROBE_TOLERANCE);
        Some(match (refusals().find(is_persistent), refusals().find(is_transient)) {
            (Some(reason), _) => {
                self.blocked(reason, Way::Bar, left.is_zero() && !(is_early && self.is_armed()))
            }
            (None, Some(reason)) if left.is_zero() => {
                self.offline(Cause::Delayed { reason, will_be_fenced: false })
            }
            (None, _) => self.offline(Cause::Countdown { left, way: Some(Way::Bar) }),
        })
    }
}
