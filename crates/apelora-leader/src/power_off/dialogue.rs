//! Decides the next step after each answer of the BMC during a power-off.

use std::sync::Arc;
use std::time::Duration;

use apelora_fencing::proof::{
    OffOrigin, OffStreak, PowerOffProof, PowerState, Reading, SendAnswer, SendReport,
};
use apelora_fencing::{BootTime, Limits, ReasonCode, Ticket};

use crate::event::{BmcError, Target};
use crate::power_off::{Permit, PowerOffPlan};

/// The state of the communication with a BMC during a power-off.
#[derive(Clone, Debug)]
pub(crate) struct Dialogue {
    pub(crate) bmc: Arc<Target>,
    pub(crate) step: DialogueStep,
    pub(crate) request: RequestState,
    pub(crate) last_reading: LastReading,
}

/// What the dialogue is waiting for. In every variant, the `Ticket` identifies the BMC session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DialogueStep {
    /// Waiting for a new session to open, in order to continue reading.
    Opening(Ticket),
    /// Waiting for the result of a reading.
    Reading(Ticket),
    /// Waiting for the BMC's answer to the power-off request.
    Sending {
        session: Ticket,
        /// Whether the BMC already read Off just before the power-off request.
        reads_off: bool,
    },
    /// Waiting for the next reading. Holds the open session, if any, and the time when the reading is due.
    Waiting(Option<Ticket>, BootTime),
}

impl DialogueStep {
    pub(crate) const fn session(self) -> Option<Ticket> {
        match self {
            Self::Opening(session) | Self::Reading(session) | Self::Sending { session, .. } => Some(session),
            Self::Waiting(session, _) => session,
        }
    }
}

/// Whether a power-off request was sent, and by whom.
#[derive(Clone, Debug)]
pub(crate) enum RequestState {
    /// The server's identity and power state are read before the permit is requested.
    Preparing {
        plan: PowerOffPlan,
        /// Until when a failed or inconclusive reading is repeated.
        retry_until: BootTime,
    },
    /// The first request is being sent.
    Permitted(Permit),
    /// This leader sent a request, or may have.
    Sent {
        permit: Permit,
        /// The number of attempts to send the request.
        attempts: u8,
        /// The latest request that may have reached the BMC.
        last: SendReport,
        /// Whether the BMC read Off before the first power-off request.
        was_off: bool,
        /// Whether the BMC declined the only request, and has read nothing but On since.
        is_refused: bool,
        after: AfterRequest,
    },
    /// An earlier leader may have sent a power-off request. This leader only reads the BMC.
    Adopted(AfterRequest),
}

/// The state of polling the BMC after a power-off request.
#[derive(Clone, Debug)]
pub(crate) struct AfterRequest {
    pub(crate) streak: OffStreak,
    /// Whether the BMC has read Off at least once since the power-off request.
    pub(crate) read_off: bool,
    /// The deadline for starting another BMC reading.
    pub(crate) read_until: BootTime,
}

/// The result of the latest reading.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum LastReading {
    None,
    Power(PowerState),
    Failed(ReasonCode),
}

/// What to do after a reading.
#[derive(Debug)]
pub(crate) enum AfterReading {
    /// Read again later.
    Wait,
    /// The BMC is the expected one and ready: request the permit.
    AskPermit(PowerOffPlan),
    /// Repeat the power-off request under the same permit.
    SendAgain,
    /// Close the record.
    End(ReasonCode, Option<PowerOffProof>),
}

impl RequestState {
    /// Creates the state for a power-off taken over from an earlier leader, which may have sent a request.
    pub(crate) const fn adopted(read_until: BootTime) -> Self {
        Self::Adopted(AfterRequest {
            streak: OffStreak::new(OffOrigin::Watched),
            read_off: false,
            read_until,
        })
    }

    /// Returns the polling state, which exists once a power-off request may have been sent.
    pub(crate) const fn after(&self) -> Option<&AfterRequest> {
        match self {
            Self::Preparing { .. } | Self::Permitted(_) => None,
            Self::Sent { after, .. } | Self::Adopted(after) => Some(after),
        }
    }
}

pub(super) fn permit_is_valid(permit: Permit, now: BootTime) -> bool {
    permit.is_ok_and(|until| now < until)
}

impl Dialogue {
    pub(crate) const fn new(bmc: Arc<Target>, step: DialogueStep, request: RequestState) -> Self {
        Self { bmc, step, request, last_reading: LastReading::None }
    }

    /// Whether this leader or an earlier one may have sent a power-off request.
    pub(crate) const fn may_have_sent(&self) -> bool {
        self.request.after().is_some()
    }

    /// Whether this leader has started sending a power-off request. If so, it must poll the BMC to learn the
    /// outcome.
    pub(crate) const fn must_be_read_back(&self) -> bool {
        match self.request {
            RequestState::Permitted(_) | RequestState::Sent { .. } => true,
            RequestState::Preparing { .. } | RequestState::Adopted(_) => false,
        }
    }

    /// Whether the BMC has answered with the expected server identity.
    ///
    /// True if the latest reading succeeded. Also true once this leader has sent the power-off request,
    /// because sending requires a successful reading.
    pub(crate) const fn has_answered(&self) -> bool {
        matches!(self.request, RequestState::Sent { .. })
            || matches!(self.last_reading, LastReading::Power(_))
    }

    pub(crate) const fn permit_mut(&mut self) -> Option<&mut Permit> {
        match &mut self.request {
            RequestState::Permitted(permit) | RequestState::Sent { permit, .. } => Some(permit),
            RequestState::Preparing { .. } | RequestState::Adopted(_) => None,
        }
    }

    /// Handles a power reading whose server identity has been verified.
    pub(crate) fn on_power(
        &mut self,
        now: BootTime,
        reading: &Reading,
        seen_alive: bool,
        limits: &Limits,
    ) -> AfterReading {
        let power = reading.power();
        self.last_reading = LastReading::Power(power);
        if let RequestState::Sent { is_refused, last, .. } = &mut self.request {
            *is_refused &= power == PowerState::On;
            if *is_refused && reading.began() >= last.ended + limits.readback_fast_for {
                return AfterReading::End(ReasonCode::ResetRejected, None);
            }
        }
        let reason = match &self.request {
            RequestState::Preparing { plan, retry_until } => {
                return before_request(power, plan, now < *retry_until);
            }
            RequestState::Permitted(_) => return AfterReading::Wait,
            RequestState::Sent { was_off: true, .. } => ReasonCode::AlreadyOff,
            RequestState::Sent { .. } | RequestState::Adopted(_) => ReasonCode::PoweredOff,
        };
        if self.may_send_again(now, power, limits) {
            return AfterReading::SendAgain;
        }
        let is_adopted = matches!(self.request, RequestState::Adopted(_));
        let (RequestState::Sent { after, .. } | RequestState::Adopted(after)) = &mut self.request else {
            return AfterReading::Wait;
        };
        if let Some(proof) = after.streak.observe(reading, limits) {
            return match seen_alive {
                true => AfterReading::End(ReasonCode::BackOnline, None),
                false => AfterReading::End(reason, Some(proof)),
            };
        }
        if power == PowerState::Off {
            if is_adopted && !after.read_off {
                // Extend the deadline: without a request from this leader, the two Off readings must be much
                // further apart.
                after.read_until = now + limits.off_gap_watched + limits.readback_deadline;
            }
            after.read_off = true;
        }
        AfterReading::Wait
    }

    /// Whether the power-off request may be repeated under the same permit.
    ///
    /// This requires that the previous request got no answer and that the BMC still reads On. If the BMC has
    /// read Off in between, somebody has switched the server on again, so the request is not repeated.
    fn may_send_again(&self, now: BootTime, power: PowerState, limits: &Limits) -> bool {
        let RequestState::Sent { permit, attempts, last, after, .. } = &self.request else { return false };
        permit_is_valid(*permit, now)
            && *attempts < limits.max_sends_per_permit
            && last.answer == SendAnswer::Unanswered
            && !after.read_off
            && power == PowerState::On
    }

    /// Handles the result of a power-off request.
    pub(crate) fn on_sent(&mut self, report: SendReport, limits: &Limits) {
        let is_sent = report.may_have_been_sent();
        match &mut self.request {
            RequestState::Permitted(permit) if is_sent => {
                // A busy BMC may refuse readings too. The wait is limited, because other power-offs wait for this one.
                let busy_for = report.retry_after.unwrap_or_default().min(2 * limits.readback_deadline);
                let after = AfterRequest {
                    streak: OffStreak::new(OffOrigin::Sent(report.ended)),
                    read_off: false,
                    read_until: report.ended + busy_for + limits.readback_deadline,
                };
                let was_off = matches!(self.step, DialogueStep::Sending { reads_off: true, .. });
                let is_refused = report.answer == SendAnswer::Declined;
                self.request = RequestState::Sent {
                    permit: *permit,
                    attempts: 1,
                    last: report,
                    was_off,
                    is_refused,
                    after,
                };
            }
            RequestState::Sent { attempts, last, after, .. } => {
                *attempts += 1;
                if is_sent {
                    after.streak = OffStreak::new(OffOrigin::Sent(report.ended));
                    *last = report;
                }
            }
            RequestState::Preparing { .. } | RequestState::Permitted(_) | RequestState::Adopted(_) => {}
        }
    }

    /// Handles a failed reading or session. Returns whether the BMC should be read again.
    pub(crate) fn on_failure(&mut self, now: BootTime, error: &BmcError) -> bool {
        self.last_reading = LastReading::Failed(error.reason);
        match &mut self.request {
            RequestState::Preparing { retry_until, .. } => error.transient && now < *retry_until,
            RequestState::Permitted(_) => false,
            RequestState::Sent { after, .. } | RequestState::Adopted(after) => {
                after.streak.interrupt();
                true
            }
        }
    }

    /// The time of the next reading; `None` if the deadline for readings has passed.
    pub(crate) fn next_reading(&self, now: BootTime, limits: &Limits) -> Option<BootTime> {
        let interval: Duration = match &self.request {
            // Quick attempts would lock the account.
            _ if matches!(self.last_reading, LastReading::Failed(reason) if reason.is_refused_login()) => {
                limits.pause_refused
            }
            RequestState::Sent { last, .. } if now.since(last.ended) < limits.readback_fast_for => {
                limits.readback_fast
            }
            // In an adopted record, two readings of Off must be a minute apart.
            RequestState::Adopted(after) if after.read_off => limits.recheck_interval,
            _ => limits.readback_slow,
        };
        let Some(after) = self.request.after() else { return Some(now + interval) };
        let second = after.streak.second_reading_from(limits).filter(|second| *second > now);
        let at = second.map_or(now + interval, |second| second.min(now + interval));
        // A slow BMC may give its first Off only when the time is nearly up. The second reading is still made.
        let is_first_off = after.streak.first().is_some_and(|first| {
            first.began() < after.read_until || Some(first.began()) < after.streak.lag_end(limits)
        });
        (at < after.read_until || is_first_off).then_some(at)
    }

    /// Why the member could not be proven off in time.
    pub(crate) fn timeout_reason(&self) -> ReasonCode {
        let power = match self.last_reading {
            LastReading::Power(power) => power,
            LastReading::Failed(reason @ ReasonCode::ChassisUnreadable) => return reason,
            LastReading::Failed(_) | LastReading::None => return ReasonCode::ReadbackTimeout,
        };
        match &self.request {
            _ if power == PowerState::Unknown => ReasonCode::PowerStateUnknown,
            _ if !power.is_running() => ReasonCode::ReadbackTimeout,
            request if request.after().is_some_and(|after| after.read_off) => ReasonCode::CameBackOn,
            RequestState::Adopted(_) => ReasonCode::LeaderChanged,
            RequestState::Sent { .. } | RequestState::Preparing { .. } | RequestState::Permitted(_) => {
                ReasonCode::NeverOff
            }
        }
    }
}

/// Decides whether to request the permit for the first power-off request.
///
/// The request is sent even if the BMC reads Off, because a freshly restarted BMC can report Off for a
/// running server. Only Off readings taken after the request count towards a proof.
fn before_request(power: PowerState, plan: &PowerOffPlan, may_retry: bool) -> AfterReading {
    match power {
        PowerState::Unknown if may_retry => AfterReading::Wait,
        PowerState::Unknown => AfterReading::End(ReasonCode::PowerStateUnknown, None),
        power if plan.was_off && power.is_running() => AfterReading::End(ReasonCode::Booting, None),
        _ => AfterReading::AskPermit(plan.clone()),
    }
}
