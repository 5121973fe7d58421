//! Times the leader lease on a contender's own clock, because each node of a Galera cluster has its host's time of day.
//!
//! The holder stops acting before a lifetime has passed since it *requested* its last renewal. A contender waits a whole
//! lifetime after it has *seen* that renewal. So only the rates of the two clocks matter.

use std::time::Duration;

use apelora_fencing::time::BootTime;

/// The value of `renewed_at` in a lease that its holder has released, or that nobody has ever held.
pub(super) const RELEASED: i64 = 0;

/// Identifies an acquisition or a renewal. The time is only compared for equality.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Renewal {
    pub(super) epoch: i64,
    pub(super) renewed_at: i64,
}

/// The latest renewal that this process has seen, and when it first did.
#[derive(Debug, Default)]
pub(crate) struct LeaseWatch(Option<(Renewal, BootTime)>);

impl LeaseWatch {
    /// Records a renewal that was read before `now`, and returns how long the lease must still be left alone.
    pub(super) fn observe(&mut self, renewal: Renewal, now: BootTime, lifetime: Duration) -> Duration {
        let known = self.0.filter(|(known, _)| *known == renewal);
        let (_, since) = self.0.insert(known.unwrap_or((renewal, now)));
        if renewal.renewed_at == RELEASED {
            Duration::ZERO
        } else {
            lifetime.saturating_sub(now.since(*since))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lease_is_free_after_a_release_or_an_unchanged_lifetime() {
        let mut watch = LeaseWatch::default();
        for (seconds, epoch, renewed_at, left) in [
            (100, 1, 500, 30),
            (129, 1, 500, 1),
            // The holder's clock was set back.
            (130, 1, 400, 30),
            (160, 1, 400, 0),
            (161, 2, 400, 30),
            (162, 2, RELEASED, 0),
        ] {
            let now = BootTime::new(Duration::from_secs(seconds));
            let found = watch.observe(Renewal { epoch, renewed_at }, now, Duration::from_secs(30));
            assert_eq!(found.as_secs(), left, "at {seconds} s");
        }
    }
}
