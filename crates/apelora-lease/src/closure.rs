//! When a valve was last closed. Often nobody leads at that time, so the agent remembers it. No decision reads it.

use std::time::Duration;

use crate::Time;

/// The bits of each time in a report, in seconds. They last for 17 years after a boot.
const TIME_BITS: u32 = 29;
const TIME_MAX: u64 = (1 << TIME_BITS) - 1;
const NUMBER_MAX: u64 = u64::MAX >> (2 * TIME_BITS);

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

    /// Encodes it for the unused `boot` of an agent's record of its own seat, because older leaders refuse new fields.
    ///
    /// The times are rounded outwards.
    pub(crate) fn pack(self) -> u64 {
        let (from, until) = (self.from.as_secs(), self.until.as_secs().saturating_add(1));
        (self.number << (2 * TIME_BITS)) | (from.min(TIME_MAX) << TIME_BITS) | until.min(TIME_MAX)
    }

    /// Decodes that field. An older agent leaves it 0.
    pub(crate) fn unpack(bits: u64) -> Option<Self> {
        let (number, time) = (bits >> (2 * TIME_BITS), |bits: u64| Duration::from_secs(bits & TIME_MAX));
        (number > 0).then(|| Self { number, from: time(bits >> TIME_BITS), until: time(bits) })
    }
}

#[cfg(test)]
mod tests {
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

    #[test]
    fn a_closure_keeps_its_format() {
        assert_eq!(closure(2, 3, 4).pack(), 0x0800_0000_6000_0005);
        assert_eq!(Closure::unpack(0x0800_0000_6000_0005), Some(closure(2, 3, 5)));
        assert_eq!(Closure::unpack(0), None);
    }
}
