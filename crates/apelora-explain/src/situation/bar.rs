//! Describes a silent member whose network lease takes the place of its BMC.

use std::time::Duration;

use apelora_fencing::ReasonCode;
use apelora_fencing::cluster_view::Healing;
use apelora_status::condition::{inspection_hint, persistent_reason_text, transient_reason_text};
use apelora_status::document::PlanKind;
use apelora_status::time::format_duration;

use super::{Condition, MemberState, Situation};

impl Situation<'_> {
    /// Whether the member is armed, and a bar would restart all that a power-off would.
    pub(super) fn is_protected_by_network_lease(&self) -> bool {
        self.verdict.network_lease == Some(Ok(()))
            && self.world.view.healing == Healing::Off
            && self.instances.iter().all(|it| it.valve_gap.is_none() || it.plan != PlanKind::Restart)
    }

    /// Returns `None` if the BMC is expected to switch the member off, or the lease cannot help either.
    ///
    /// `left` is the rest of the grace period.
    pub(super) fn describe_bar(&self, silent: &str, left: Duration) -> Option<Condition> {
        let bar = self.facts.network_lease.filter(|_| !self.dry_run)?;
        if bar.is_barred && !bar.has_outlived_lease {
            let sentence =
                "being fenced (network lease): its boot is barred, and its network lease is running out";
            return Some(Condition::new(MemberState::BeingSwitchedOff, sentence.to_owned()));
        }
        let is_bmc_refused = self.verdict.findings.iter().any(|it| !it.guard.applies_to_bar() && !it.holds());
        let has_failed_check = self.check.is_some_and(|check| check.reason.is_some());
        let has_bmc_failed =
            is_bmc_refused || has_failed_check || bar.is_bmc_silent || self.last_failure.is_some();
        if has_bmc_failed && bar.is_unasked && !left.is_zero() {
            let sentence = format!("{silent}; the other members are being asked about its network lease");
            return Some(Condition::new(MemberState::Silent, sentence));
        }
        let is_armed = matches!(self.verdict.network_lease, Some(Ok(()) | Err(ReasonCode::BarUnconfirmed)));
        // With a BMC, that one's failure says more than the lease's.
        if !has_bmc_failed || (!is_armed && self.facts.mapped) {
            return None;
        }
        let mut refusals = self.verdict.bar_refusals();
        if refusals.any(|reason| matches!(reason, ReasonCode::StillRuns | ReasonCode::NothingToRestart)) {
            return None;
        }
        // The members that confirm a failure may need a moment longer than the grace period.
        let is_early = self.facts.offline_for < Some(self.world.fence_after + super::PROBE_TOLERANCE);
        let blocker = self.verdict.bar_refusals().find_map(|reason| match reason {
            ReasonCode::PoweredOffRecently => {
                Some((reason, "its previous boot was fenced a few minutes ago"))
            }
            _ => Some((reason, persistent_reason_text(reason)?)),
        });
        Some(match blocker {
            Some((reason, cause)) if !left.is_zero() || (is_early && is_armed) => {
                let sentence = format!("{silent}, and it cannot be fenced: {cause}");
                Condition::new(MemberState::Silent, sentence).with_reason(reason.as_str()).with_cause(cause)
            }
            Some((reason, cause)) => {
                let no_bmc = if is_armed { "" } else { "it has no BMC, and " };
                let cause = format!("{no_bmc}{cause}");
                let sentence = format!("{silent}: {cause}. {}", inspection_hint(reason));
                let condition = Condition::new(MemberState::NotProvenOff, sentence).with_needs_person(true);
                self.with_confirmation(condition).with_reason(reason.as_str()).with_cause(&cause)
            }
            None => {
                let delay = self.verdict.bar_refusals().find_map(|it| Some((it, transient_reason_text(it)?)));
                match delay.filter(|_| left.is_zero()) {
                    Some((reason, cause)) => {
                        Condition::new(MemberState::Silent, format!("{silent}; {cause}"))
                            .with_reason(reason.as_str())
                    }
                    None => {
                        let left =
                            if left.as_secs() == 0 { "a moment".to_owned() } else { format_duration(left) };
                        let sentence = format!(
                            "{silent}; it will be fenced by its network lease in {left} unless it comes back"
                        );
                        Condition {
                            will_be_switched_off: true,
                            ..Condition::new(MemberState::Silent, sentence)
                        }
                    }
                }
            }
        })
    }
}
