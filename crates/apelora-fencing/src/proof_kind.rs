//! Defines each kind of proof by what it means for the decisions.
//!
//! Code that decides something asks [`ProofKind::rules`], and never compares kinds. A new kind therefore cannot
//! inherit an answer that nobody has chosen for it. `docs/fencing.md` has a table that is generated from the rules.

use serde::{Deserialize, Serialize};
use strum::{EnumString, IntoStaticStr, VariantArray};

use crate::reason::ReasonCode;

/// The kind of proof that a member is off.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[derive(Serialize, Deserialize, EnumString, VariantArray, IntoStaticStr, strum::Display)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case")]
pub enum ProofKind {
    /// The member's storage leases are dead.
    LeaseDead,
    /// A person confirmed that the member is off.
    Person,
    /// The member's BMC reads Off.
    PowerOff,
    /// A majority has barred the member's boot, and its network lease has ended.
    CutOff,
}

/// What a proof has to do with the network lease of a member that is armed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NetworkLeaseRule {
    /// Nothing.
    Ignores,
    /// The leader bars the member's boot, and the restarts do not wait for that.
    Bars,
    /// The leader bars the member's boot, and the restarts wait until its lease has ended, if a majority confirms that.
    BarsAndWaits,
    /// The proof is the bar. Each move and start needs a majority to confirm it anew.
    IsBar,
}

/// When the BMC is read once more before restarts rely on a proof.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Recheck {
    /// Unless it has just read Off.
    Always,
    /// If the member is stored as having been off, or this leader has not seen it down ever since the proof.
    AfterOffOrGap,
    /// If this leader has not seen the member down ever since the proof.
    AfterGap,
    /// Never, because the proof has a check of its own.
    Never,
}

/// What one kind of proof means.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProofRules {
    /// Whether it includes an Off of the member's BMC, so that any On ends it. Others end at an On after an Off.
    pub includes_off_reading: bool,
    /// Whether it shows that the server had no power. Otherwise the server may be at the end of a boot already.
    pub shows_no_power: bool,
    /// Whether it stands although the BMC reads Off and then On, because Incus waits after such a boot.
    pub outlasts_power_on: bool,
    /// Whether it covers instances that a closed valve may not stop.
    pub stops_everything: bool,
    /// What it has to do with the network lease. Unless it ignores that, a new boot of the member ends it.
    pub network_lease: NetworkLeaseRule,
    /// When restarts wait for another reading of the BMC.
    pub recheck: Recheck,
    /// Whether it may be about another server, if the BMC map is wrong.
    pub may_hit_another_server: bool,
    /// Whether it outweighs a storage lease that is renewed, and answers that have never stopped.
    pub overrules_signs_of_life: bool,
    /// Whether restarts wait until the member's storage lease has ended.
    pub waits_for_storage_lease: bool,
    /// Whether sanlock may be told that the member is dead.
    pub allows_lock_takeover: bool,
    /// Whether a person gives it, and not a worker. It then also restarts what an evacuation has stopped.
    pub is_persons_word: bool,
}

impl ProofKind {
    /// All kinds.
    pub const ALL: &[Self] = Self::VARIANTS;

    /// The stable name, as stored and shown.
    pub fn as_str(self) -> &'static str {
        self.into()
    }

    /// What this kind of proof means.
    pub const fn rules(self) -> ProofRules {
        match self {
            Self::PowerOff => ProofRules {
                includes_off_reading: true,
                shows_no_power: true,
                outlasts_power_on: false,
                stops_everything: true,
                network_lease: NetworkLeaseRule::BarsAndWaits,
                recheck: Recheck::Always,
                may_hit_another_server: true,
                overrules_signs_of_life: false,
                waits_for_storage_lease: true,
                allows_lock_takeover: true,
                is_persons_word: false,
            },
            Self::LeaseDead => ProofRules {
                includes_off_reading: false,
                shows_no_power: false,
                outlasts_power_on: false,
                stops_everything: true,
                network_lease: NetworkLeaseRule::Ignores,
                recheck: Recheck::AfterGap,
                may_hit_another_server: false,
                overrules_signs_of_life: false,
                waits_for_storage_lease: false,
                allows_lock_takeover: false,
                is_persons_word: false,
            },
            Self::Person => ProofRules {
                includes_off_reading: false,
                shows_no_power: true,
                outlasts_power_on: false,
                stops_everything: true,
                network_lease: NetworkLeaseRule::Bars,
                recheck: Recheck::AfterOffOrGap,
                may_hit_another_server: false,
                overrules_signs_of_life: true,
                waits_for_storage_lease: false,
                allows_lock_takeover: false,
                is_persons_word: true,
            },
            Self::CutOff => ProofRules {
                includes_off_reading: false,
                shows_no_power: false,
                outlasts_power_on: true,
                stops_everything: false,
                network_lease: NetworkLeaseRule::IsBar,
                recheck: Recheck::Never,
                may_hit_another_server: false,
                overrules_signs_of_life: false,
                waits_for_storage_lease: true,
                allows_lock_takeover: false,
                is_persons_word: false,
            },
        }
    }

    /// Whether a member with such a proof only sends nothing, and may still have power.
    pub const fn is_cut_off(self) -> bool {
        !self.rules().stops_everything
    }

    /// Why a member with such a proof is not switched off.
    pub(crate) const fn refusal(self) -> ReasonCode {
        if self.rules().is_persons_word { ReasonCode::PersonConfirmed } else { ReasonCode::AlreadyFenced }
    }
}
