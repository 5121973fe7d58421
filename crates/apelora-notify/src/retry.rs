//! What follows from an attempt to deliver a message.

use std::time::Duration;

/// The pause between two calls of a heartbeat URL. By default, Uptime Kuma expects one within every 60 s.
pub const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(50);
/// How long an undelivered message stays in the outbox.
pub const OUTBOX_RETENTION: Duration = Duration::from_secs(7 * 86_400);

/// The pause between two messages to one target. Slack allows one message a second.
const MESSAGE_INTERVAL: Duration = Duration::from_secs(1);
/// The pauses after the first failures in a row, in seconds. The last one repeats.
const PAUSES: [u64; 4] = [5, 30, 120, 300];
/// The longest pause, whatever the target asks for.
const PAUSE_MAX: Duration = Duration::from_secs(3_600);
/// After this many failures in a row, a target counts as failing.
const FAILURES_UNTIL_FAILING: u64 = 3;
/// After this many rejections, a message that the target calls invalid is given up.
const FAILURES_UNTIL_DROPPED: u64 = 4;

/// Why an attempt failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// Whether trying again can help.
    pub kind: FailureKind,
    /// The cause in a few words. It contains no secret.
    pub cause: String,
}

/// Whether trying again can help.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureKind {
    /// The target is down, slow or busy. It may have asked for a pause.
    Transient(Option<Duration>),
    /// The target refuses its caller, for example because of a wrong token, or a filter refuses this message.
    Refused,
    /// The address does not exist. Discord blocks callers that keep trying such an address.
    Gone,
    /// The target calls this message invalid.
    Invalid,
}

impl FailureKind {
    /// Whether the cause may lie in the message, so that another one could get through.
    pub const fn is_rejection(self) -> bool {
        matches!(self, Self::Refused | Self::Invalid)
    }
}

/// What follows from an attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NextStep {
    /// The time until the next attempt at the target.
    pub pause: Duration,
    /// Whether the message stays in the outbox.
    pub keep_message: bool,
    /// Whether the target counts as failing.
    pub failing: bool,
}

/// Decides what follows from an attempt. `failure` is `None` if it succeeded.
///
/// The two counts are the earlier failures of the target in a row, and the earlier rejections of this message.
pub fn after_attempt(failure: Option<FailureKind>, target_failures: u64, rejections: u64) -> NextStep {
    let Some(kind) = failure else {
        return NextStep { pause: MESSAGE_INTERVAL, keep_message: false, failing: false };
    };
    if kind.is_rejection() && rejections > 0 && target_failures == 0 {
        // The target has just accepted another message, so it works, and will never take this one.
        return NextStep { pause: MESSAGE_INTERVAL, keep_message: false, failing: false };
    }
    let step = usize::try_from(target_failures).unwrap_or(usize::MAX).min(PAUSES.len() - 1);
    let backoff = Duration::from_secs(PAUSES[step]);
    let pause = match kind {
        FailureKind::Transient(Some(asked)) => asked.clamp(backoff, PAUSE_MAX),
        // A reverse proxy also answers 404 for a moment while its service restarts.
        FailureKind::Gone if step == PAUSES.len() - 1 => PAUSE_MAX,
        _ => backoff,
    };
    NextStep {
        pause,
        keep_message: kind != FailureKind::Invalid || rejections + 1 < FAILURES_UNTIL_DROPPED,
        failing: kind == FailureKind::Refused || target_failures + 1 >= FAILURES_UNTIL_FAILING,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn steps(kind: FailureKind) -> Vec<(u64, bool, bool)> {
        let step = |n| after_attempt(Some(kind), n, n);
        [0, 1, 2, 3, 1_000]
            .map(step)
            .map(|next| (next.pause.as_secs(), next.keep_message, next.failing))
            .into()
    }

    #[test]
    fn a_target_that_is_down_loses_nothing_and_counts_as_failing_at_the_third_attempt() {
        let expected =
            [(5, true, false), (30, true, false), (120, true, true), (300, true, true), (300, true, true)];
        assert_eq!(steps(FailureKind::Transient(None)), expected);
        let done = after_attempt(None, 1_000, 1_000);
        assert_eq!((done.pause.as_secs(), done.keep_message, done.failing), (1, false, false));
    }

    #[test]
    fn retry_after_is_obeyed_within_limits() {
        let pause =
            |secs| after_attempt(Some(FailureKind::Transient(Some(Duration::from_secs(secs)))), 0, 0).pause;
        assert_eq!([0, 17, u64::MAX].map(|secs| pause(secs).as_secs()), [5, 17, 3_600]);
    }

    #[test]
    fn a_refusal_shows_at_once_and_keeps_the_message() {
        assert!(steps(FailureKind::Refused).iter().all(|&(_, keep, failing)| keep && failing));
        assert_eq!(
            steps(FailureKind::Gone)[2..],
            [(120, true, true), (3_600, true, true), (3_600, true, true)]
        );
    }

    #[test]
    fn a_message_is_given_up_if_it_is_rejected_before_and_after_another_has_passed() {
        let next = after_attempt(Some(FailureKind::Refused), 0, 1);
        assert_eq!((next.keep_message, next.failing), (false, false));
        assert!(after_attempt(Some(FailureKind::Transient(None)), 0, 1).keep_message);
    }

    #[test]
    fn an_invalid_message_does_not_block_the_next_for_ever() {
        let kept: Vec<bool> = steps(FailureKind::Invalid).iter().map(|step| step.1).collect();
        assert_eq!(kept, [true, true, true, false, false]);
        assert!(
            after_attempt(Some(FailureKind::Invalid), 4, 0).keep_message,
            "each message has its own attempts"
        );
    }
}
