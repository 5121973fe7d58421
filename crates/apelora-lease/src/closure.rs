//! When a valve was last closed. Often nobody leads at that time, so the agent remembers it. No decision reads it.

use crate::Time;

/// The highest [`Closure::number`] that fits into a report.
const NUMBER_MAX: u64 = 63;

/// A time in which a member's valve was closed, by its agent's clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Closure {
    /// Counts the closures since the agent started, from 1 to 63 and then from 1 again.
    pub number: u64,
    /// When the lease ended.
    pub from: Time,
    /// When the agent last found the valve closed.
    pub until: Time,
}

impl Closure {
    /// Returns the latest closure of a valve that has `deadline` at `now`.
    pub(crate) fn follow(latest: Option<Self>, deadline: Option<Time>, now: Time) -> Option<Self> {
        let Some(from) = deadline.filter(|deadline| *deadline < now) else { return latest };
        Some(match latest {
            // A late promise can move the deadline without opening the valve.
            Some(latest) if from <= latest.until => Self { until: now, ..latest },
            _ => Self { number: latest.map_or(0, |it| it.number) % NUMBER_MAX + 1, from, until: now },
        })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const fn closure(number: u64, from: u64, until: u64) -> Closure {
        Closure { number, from: Duration::from_secs(from), until: Duration::from_secs(until) }
    }

    #[test]
    fn a_closure_lasts_from_the_deadline_to_the_renewal() {
        let mut latest = None;
        for (deadline, now, expected) in [
            (40, 39, None),
            (40, 50, Some(closure(1, 40, 50))),
            (42, 60, Some(closure(1, 40, 60))),
            (100, 61, Some(closure(1, 40, 60))),
            (100, 101, Some(closure(2, 100, 101))),
        ] {
            latest = Closure::follow(latest, Some(Duration::from_secs(deadline)), Duration::from_secs(now));
            assert_eq!(latest, expected);
        }
        let later = Duration::from_secs(9);
        assert_eq!(Closure::follow(Some(closure(63, 1, 2)), Some(later), 2 * later), Some(closure(1, 9, 18)));
    }
}
