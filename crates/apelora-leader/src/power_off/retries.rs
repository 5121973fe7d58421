//! Decides when, and through which provider, a power-off is tried again after one has failed.

use std::time::Duration;

use apelora_fencing::reason::ReasonKind;
use apelora_fencing::{Limits, ReasonCode};

/// After this many refused requests, the second provider is tried and a person is asked.
const REFUSED_REQUESTS: u8 = 3;
/// After this many expired permits, the second provider is tried and a person is asked.
const EXPIRED_PERMITS: u8 = 2;

/// How a power-off ended.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PowerOffEnd {
    pub(crate) reason: ReasonCode,
    /// Whether the BMC refused the request, so that the server was not switched off.
    pub(crate) is_refused: bool,
    /// What is left of the pause that the BMC asked for.
    pub(crate) retry_after: Duration,
    /// Whether the second provider was asked first.
    pub(crate) used_second: bool,
}

/// Whether a power-off that was refused, or whose permit expired, is likely to succeed without a person.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Retries {
    /// There was no such power-off during this failure.
    #[default]
    None,
    /// The power-off is repeated shortly.
    Hopeful,
    /// The power-off is still repeated, but it has failed too often or the BMC asks for a long pause.
    Failing,
}

/// The attempts to switch a member off during its current failure.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Attempts {
    pub(crate) refused: u8,
    pub(crate) expired: u8,
    pub(crate) retries: Retries,
    /// Whether the next power-off asks the second provider first.
    pub(crate) use_second: bool,
    /// Whether the BMC has refused a login that was needed for this failure.
    ///
    /// Until then, the pause after a refused login delays neither a power-off nor a watch.
    pub(crate) has_tried_login: bool,
}

impl Attempts {
    /// Records the end of a power-off. Returns why and for how long no new one may begin.
    pub(crate) fn on_end(&mut self, end: PowerOffEnd, limits: &Limits) -> Option<(ReasonCode, Duration)> {
        let pause = if end.is_refused {
            let growing = limits.pause_retry.saturating_mul(2_u32.saturating_pow(self.refused.into()));
            self.refused = self.refused.saturating_add(1);
            (ReasonCode::ResetRejected, growing.max(end.retry_after).min(limits.loop_guard))
        } else if end.reason == ReasonCode::PermitExpired {
            self.expired = self.expired.saturating_add(1);
            (end.reason, limits.pause_refused)
        } else {
            use ReasonCode::{
                ChassisUnreadable, Deadline, NeverOff, ReadbackTimeout, ResetNotOffered, TargetForeign,
            };
            let is_provider_at_fault = matches!(
                end.reason,
                ChassisUnreadable | Deadline | NeverOff | ReadbackTimeout | ResetNotOffered | TargetForeign
            );
            (self.retries, self.use_second) = (Retries::None, is_provider_at_fault && !end.used_second);
            return pause_after(end.reason, limits).map(|pause| (end.reason, pause));
        };
        let is_exhausted = self.refused >= REFUSED_REQUESTS || self.expired >= EXPIRED_PERMITS;
        self.use_second = is_exhausted && !end.used_second;
        let is_failing = is_exhausted || pause.1 > limits.pause_credential;
        self.retries = if is_failing { Retries::Failing } else { Retries::Hopeful };
        Some(pause)
    }
}

/// How long no new power-off may begin after one has ended with `reason`, unless its request was refused.
pub(crate) fn pause_after(reason: ReasonCode, limits: &Limits) -> Option<Duration> {
    match (reason, reason.kind()) {
        // `LoginBackoff` has the pause.
        _ if reason.is_refused_login() => None,
        // A retry would fail again. Meanwhile the member is watched, and two readings of Off prove it off.
        (ReasonCode::ResetNotOffered | ReasonCode::TargetForeign, _) => Some(limits.loop_guard),
        (_, ReasonKind::Bmc) | (ReasonCode::PermitExpired | ReasonCode::InternalError, _) => {
            Some(limits.pause_refused)
        }
        (ReasonCode::DryRun, _) => Some(limits.audit_repeat_interval),
        _ => None,
    }
}
