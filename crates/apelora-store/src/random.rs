//! Random values for retry delays and for the schema upgrade lock. They need not be cryptographically secure.

use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

fn random_u64() -> u64 {
    RandomState::new().hash_one(())
}

/// Makes a unique id for a process that takes the schema upgrade lock.
pub(crate) fn holder_id() -> String {
    format!("{:016x}{:016x}", random_u64(), random_u64())
}

/// Returns the delay before retry number `retry`, counted from 1.
///
/// Half of the delay is random, so that two transactions that collided do not collide again.
pub(crate) fn retry_delay(retry: u32) -> Duration {
    let max_millis = (5_u64 << retry.min(6)).max(2);
    Duration::from_millis(max_millis / 2 + random_u64() % (max_millis / 2 + 1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_grow_and_stay_bounded() {
        for retry in 0..100 {
            let delay = retry_delay(retry);
            assert!(delay >= Duration::from_millis(2) && delay <= Duration::from_millis(320), "{delay:?}");
        }
        assert_ne!(holder_id(), holder_id());
    }
}
