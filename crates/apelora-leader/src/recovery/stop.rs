//! Tells why an instance that ran does not run any more.
//!
//! A shutdown or a crash of its member keeps the last power state, so that Incus starts the instance at the next boot.
//! An owner's stop clears that state, and so does a failed start. Only the member's uptime tells those two apart.

use std::time::Duration;

use apelora_fencing::BootTime;
use apelora_fencing::restart_plan::Instance;

use super::event::InstanceState;

/// How soon after a stop the last power state is set again, if the stop was part of a shutdown or a move.
const REMARK_TIME: Duration = Duration::from_secs(30);
/// How long a stop that seems to be the owner's is reviewed. The member's uptime may arrive late.
const REVIEW_TIME: Duration = Duration::from_secs(90);
/// Up to this age, an `Error` may have ended by itself. After a failed start, Incus 7.5 has needed half a minute.
const BRIEF_ERROR: Duration = Duration::from_secs(90);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StopCause {
    /// The last power state is kept, so a start is still to come.
    Interrupted,
    /// The state is cleared, and the instance has not run since a boot or another interruption.
    FailedStart,
    /// The state is cleared, and the member was away and has not told its uptime.
    Unclear,
    /// The state is cleared, and the member has not booted.
    Owner,
    /// Incus lists the instance as `Error`.
    Error,
}

/// What is known about an instance since it last ran.
#[derive(Clone, Copy, Debug)]
pub(super) struct Stop {
    pub(super) cause: StopCause,
    /// When that cause was first seen. It is the earliest time if an earlier leader saw it.
    pub(super) since: BootTime,
    /// When the instance last ran. If its member has booted since, Incus should have started it.
    ran_at: BootTime,
    /// When the last power state was first seen cleared.
    cleared_at: Option<BootTime>,
    /// Whether the instance has been out of sight since it ran.
    pub(super) was_unseen: bool,
    /// The unwanted `cause` and the `ran_at` that an `Error` has replaced.
    before_error: Option<(StopCause, BootTime)>,
}

impl Stop {
    /// Begins to follow an instance that ran at `ran_at`.
    pub(super) const fn new(now: BootTime, ran_at: BootTime) -> Self {
        Self {
            cause: StopCause::Interrupted,
            since: now,
            ran_at,
            cleared_at: None,
            was_unseen: false,
            before_error: None,
        }
    }

    /// Begins to follow an instance that its owner had left stopped.
    pub(super) const fn by_owner(now: BootTime) -> Self {
        Self { cause: StopCause::Owner, ..Self::new(now, now) }
    }

    /// Begins to follow an instance that was down, and then listed as running only for a moment.
    pub(super) const fn failed_start(now: BootTime, ran_at: BootTime) -> Self {
        Self { cause: StopCause::FailedStart, ..Self::new(now, ran_at) }
    }

    /// Continues a stop that an earlier leader has stored.
    pub(super) fn resumed(stored: &Instance) -> Self {
        let cause = if stored.was_running { StopCause::Interrupted } else { StopCause::FailedStart };
        Self { cause, was_unseen: true, ..Self::new(BootTime::default(), BootTime::default()) }
    }

    /// Bounds the time at which an instance ran whose stop an earlier leader has seen.
    pub(super) fn ran_after(self, time: BootTime) -> Self {
        if self.ran_at == BootTime::default() { Self { ran_at: time, ..self } } else { self }
    }

    /// Whether nobody has asked for the stop.
    pub(super) fn is_unwanted(self) -> bool {
        self.cause != StopCause::Owner
    }

    /// Returns what is known after the member has shown the instance in `state`, which is not `Running`.
    pub(super) fn after(
        self,
        now: BootTime,
        (state, settings): (InstanceState, &Instance),
        booted_at: Option<BootTime>,
    ) -> Option<Self> {
        // Incus may list an `Error` while it cleans up after a failed start. That ends without a person.
        let is_brief = state != InstanceState::Error && now.since(self.since) <= BRIEF_ERROR;
        if let Some((cause, ran_at)) = self.before_error.filter(|_| is_brief) {
            let before = Self { cause, ran_at, since: now, before_error: None, ..self };
            return before.after(now, (state, settings), booted_at);
        }
        let cleared_at = self.cleared_at.unwrap_or(now);
        let cause = match (self.cause, booted_at) {
            _ if state == InstanceState::Error => StopCause::Error,
            _ if settings.autostart == Some(false) => return None,
            // The restore of a snapshot sets the state too.
            (StopCause::Owner, _)
                if settings.was_running && !self.was_unseen && now.since(cleared_at) > REMARK_TIME =>
            {
                return None;
            }
            _ if settings.was_running => StopCause::Interrupted,
            (StopCause::FailedStart, _) => StopCause::FailedStart,
            // Nobody can stop an instance that does not run.
            (StopCause::Interrupted, _) if now.since(self.since) > REMARK_TIME => StopCause::FailedStart,
            (_, Some(boot)) if self.ran_at < boot && boot <= cleared_at => StopCause::FailedStart,
            (StopCause::Interrupted | StopCause::Unclear, None) if self.was_unseen => StopCause::Unclear,
            _ if now.since(cleared_at) > REVIEW_TIME => return None,
            _ => StopCause::Owner,
        };
        let is_cleared = !matches!(cause, StopCause::Interrupted | StopCause::Error);
        let is_resumed = self.since == BootTime::default() && cause != StopCause::FailedStart;
        Some(Self {
            cause,
            since: if cause == self.cause || is_resumed { self.since } else { now },
            // A person who ends an `Error` stops the instance.
            ran_at: if cause == StopCause::Error { now } else { self.ran_at },
            cleared_at: is_cleared.then_some(cleared_at),
            before_error: match (self.cause, cause) {
                (StopCause::Error, StopCause::Error) => self.before_error,
                (_, StopCause::Error) if self.is_unwanted() => Some((self.cause, self.ran_at)),
                _ => None,
            },
            ..self
        })
    }
}

#[cfg(test)]
mod tests {
    use super::StopCause::{Error, FailedStart, Interrupted, Owner, Unclear};
    use super::*;

    /// An instance ran at 100 s. Each sighting is its time, its last power state and its member's boot.
    fn cause(was_unseen: bool, sightings: &[(u64, bool, Option<u64>)]) -> Option<StopCause> {
        let at = |seconds| BootTime::new(Duration::from_secs(seconds));
        let first = Stop { was_unseen, ..Stop::new(at(sightings[0].0), at(100)) };
        let last = sightings.iter().try_fold(first, |stop, &(now, was_running, boot)| {
            let settings = Instance { was_running, ..Instance::new("default", "db", "s1".into()) };
            stop.after(at(now), (InstanceState::Stopped, &settings), boot.map(at))
        });
        last.map(|stop| stop.cause)
    }

    #[test]
    fn a_cleared_state_is_a_failed_start_only_after_a_boot() {
        assert_eq!(cause(true, &[(200, false, Some(150))]), Some(FailedStart));
        assert_eq!(cause(true, &[(200, false, Some(50))]), Some(Owner));
        assert_eq!(cause(true, &[(200, true, Some(150)), (210, false, Some(150))]), Some(FailedStart));
        assert_eq!(cause(true, &[(200, false, Some(150)), (900, false, Some(800))]), Some(FailedStart));
        assert_eq!(
            cause(false, &[(110, false, Some(50)), (190, false, Some(150))]),
            Some(Owner),
            "stopped first"
        );
        assert_eq!(cause(false, &[(110, false, Some(50)), (201, false, Some(50))]), None);
    }

    #[test]
    fn without_an_uptime_only_an_absence_raises_a_doubt() {
        assert_eq!(cause(false, &[(110, false, None)]), Some(Owner));
        assert_eq!(cause(true, &[(200, false, None), (900, false, None)]), Some(Unclear));
        assert_eq!(cause(true, &[(200, false, None), (205, false, Some(150))]), Some(FailedStart));
        assert_eq!(cause(true, &[(200, false, None), (205, false, Some(50))]), Some(Owner));
    }

    #[test]
    fn a_state_that_is_set_again_counts_only_right_after_the_stop() {
        assert_eq!(cause(false, &[(110, false, Some(50)), (115, true, Some(50))]), Some(Interrupted));
        assert_eq!(cause(false, &[(110, false, Some(50)), (150, true, Some(50))]), None);
    }

    #[test]
    fn a_state_that_is_cleared_long_after_the_stop_is_a_failed_start() {
        assert_eq!(cause(false, &[(110, true, Some(50)), (115, false, Some(50))]), Some(Owner));
        assert_eq!(cause(false, &[(110, true, Some(50)), (300, false, Some(50))]), Some(FailedStart));
    }

    #[test]
    fn a_brief_error_hides_no_failed_start_and_makes_none() {
        let at = |seconds| BootTime::new(Duration::from_secs(seconds));
        let settings = Instance { was_running: false, ..Instance::new("default", "db", "s1".into()) };
        let ran = Stop::new(at(200), at(100));
        let sightings =
            [(200, InstanceState::Error), (220, InstanceState::Error), (240, InstanceState::Stopped)];
        for (first, boot, expected) in [
            (ran, Some(150), FailedStart),
            (ran, Some(50), Owner),
            (Stop { was_unseen: true, ..ran }, None, Unclear),
            (Stop::failed_start(at(200), at(195)), Some(150), FailedStart),
            (Stop::by_owner(at(200)), Some(150), Owner),
        ] {
            let last = sightings
                .iter()
                .try_fold(first, |stop, &(now, state)| stop.after(at(now), (state, &settings), boot.map(at)));
            assert_eq!(last.unwrap().cause, expected, "{first:?} {boot:?}");
        }
    }

    #[test]
    fn an_error_counts_whatever_the_settings_and_ends_with_a_stop() {
        let at = |seconds| BootTime::new(Duration::from_secs(seconds));
        let mut settings = Instance { autostart: Some(false), ..Instance::new("default", "db", "s1".into()) };
        let stop =
            Stop::new(at(200), at(100)).after(at(200), (InstanceState::Error, &settings), Some(at(150)));
        assert_eq!(stop.unwrap().cause, Error);
        (settings.autostart, settings.was_running) = (None, false);
        let stop = stop.unwrap().after(at(300), (InstanceState::Stopped, &settings), Some(at(150)));
        assert_eq!(stop.unwrap().cause, Owner);
    }
}
