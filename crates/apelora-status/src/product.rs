//! Which program runs the cluster. It changes advice and what commands offer, but no guard of the fencing.

use serde::{Deserialize, Serialize};

use crate::foreign_text::shell_quote;

/// The program that runs the cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Product {
    /// LXD 5.21 or later, as in MicroCloud.
    Lxd,
    /// LXD 5.0, which reports no uptimes.
    OldLxd,
    /// Incus.
    #[default]
    #[serde(other)]
    Incus,
}

impl Product {
    /// Classifies a daemon by its description of itself.
    pub fn new(is_lxd: bool, version: &str) -> Self {
        match is_lxd {
            false => Self::Incus,
            true if version.split('.').take(2).eq(["5", "0"]) => Self::OldLxd,
            true => Self::Lxd,
        }
    }

    /// Whether this is Incus.
    pub const fn is_incus(&self) -> bool {
        matches!(self, Self::Incus)
    }

    /// Its name for people.
    pub const fn name(self) -> &'static str {
        if self.is_incus() { "Incus" } else { "LXD" }
    }

    /// The name of its client program.
    pub const fn command(self) -> &'static str {
        if self.is_incus() { "incus" } else { "lxc" }
    }
}

/// Says what Apelora cannot do on [`Product::OldLxd`].
pub const OLD_LXD_LIMITS: &str = "LXD 5.0 reports no uptimes, so Apelora cannot see that a server has rebooted. A \
    shutdown lock lasts its full time, Apelora warns that instances may run twice whenever a server returns after a \
    failover, and `apelora member move-back` refuses. LXD 5.21 has none of these limits.";

/// Says how to return an instance to `member` on [`Product::OldLxd`].
pub fn return_by_hand(member: &str) -> String {
    format!(
        "run `lxc stop`, `lxc move NAME --target {}` and `lxc start`, each with its `--project`",
        shell_quote(member)
    )
}

#[cfg(test)]
mod tests {
    use super::Product::{self, Incus, Lxd, OldLxd};

    #[test]
    fn only_the_series_5_0_of_lxd_is_old() {
        let products = ["5.0", "5.0.2", "5.21.7", "6.9", "15.0"].map(|version| Product::new(true, version));
        assert_eq!(products, [OldLxd, OldLxd, Lxd, Lxd, Lxd]);
        assert_eq!(Product::new(false, "5.0"), Incus);
    }
}
