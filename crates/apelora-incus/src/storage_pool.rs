//! Storage pools.

use serde::Deserialize;

/// A storage pool.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Pool {
    /// The pool's name.
    pub name: String,
    /// The pool's driver as reported by Incus.
    pub driver: String,
    /// The pool's status as reported by Incus. `Created` means usable.
    pub status: String,
}

/// The drivers whose volumes are available on every member (`tests/data/incus/README.md` section 1).
const SHARED_DRIVERS: [&str; 4] = ["ceph", "linstor", "lvmcluster", "truenas"];

impl Pool {
    /// Whether the pool's volumes are available on every member. Returns false for an unknown driver.
    #[must_use]
    pub fn is_shared(&self) -> bool {
        SHARED_DRIVERS.contains(&self.driver.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_known_drivers_are_shared() {
        let shared = |driver: &str| {
            Pool { name: "p".to_owned(), driver: driver.to_owned(), status: "Created".to_owned() }.is_shared()
        };
        assert!(["lvmcluster", "ceph", "linstor", "truenas"].into_iter().all(shared));
        let others = ["dir", "lvm", "zfs", "btrfs", "cephfs", "cephobject", "Ceph", "lvmcluster2", ""];
        assert!(!others.into_iter().any(shared));
    }
}
