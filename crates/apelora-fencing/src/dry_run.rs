//! Decides whether a worker acts, or only says what it would do.
//!
//! `apelora enable` and `apelora disable` set a switch in the database. Until somebody has used one of them, the
//! switch is unset, and each worker follows its own setting.

use serde::{Deserialize, Serialize};

/// What a worker was started with.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OwnMode {
    /// The setting `dry_run` is 0.
    Act,
    /// The setting `dry_run` is 1.
    DryRun,
    /// The flag `--dry-run`, which the switch does not override.
    NeverAct,
}

impl OwnMode {
    /// Combines the flag `--dry-run` and the setting `dry_run`.
    pub const fn new(flag: bool, setting: bool) -> Self {
        match (flag, setting) {
            (true, _) => Self::NeverAct,
            (false, true) => Self::DryRun,
            (false, false) => Self::Act,
        }
    }

    /// Whether the worker switches nothing off and restarts nothing. `enabled` is the switch.
    pub const fn is_dry_run(self, enabled: Option<bool>) -> bool {
        match (self, enabled) {
            (Self::NeverAct, _) | (Self::DryRun, None) | (_, Some(false)) => true,
            (Self::Act, None) | (Self::Act | Self::DryRun, Some(true)) => false,
        }
    }

    /// Whether the switch makes the worker do the opposite of its setting.
    pub const fn is_overridden(self, enabled: Option<bool>) -> bool {
        self.is_dry_run(enabled) != self.is_dry_run(None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_switch_overrides_the_setting_but_not_the_flag() {
        for (flag, setting, [unset, enabled, disabled]) in [
            (false, false, [false, false, true]),
            (false, true, [true, false, true]),
            (true, false, [true, true, true]),
            (true, true, [true, true, true]),
        ] {
            let found = [None, Some(true), Some(false)].map(|it| OwnMode::new(flag, setting).is_dry_run(it));
            assert_eq!(found, [unset, enabled, disabled], "flag {flag}, setting {setting}");
        }
    }
}
