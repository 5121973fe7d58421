//! All reason codes, each with its stable name and the stage in which it occurs.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use thiserror::Error;

macro_rules! reasons {
    ($($name:ident, $code:literal, $kind:ident;)+) => {
        /// Why a member was or was not switched off.
        ///
        /// The name ([`ReasonCode::as_str`]) is stable: it is stored, audited and used in metrics.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[allow(missing_docs, reason = "docs/reasons.md explains each code")]
        pub enum ReasonCode {
            $($name,)+
        }

        impl ReasonCode {
            /// All reason codes, in the order of their definition.
            pub const ALL: &'static [Self] = &[$(Self::$name,)+];

            /// The reason code as a string that does not change between versions.
            pub const fn as_str(self) -> &'static str {
                match self { $(Self::$name => $code,)+ }
            }

            /// The stage of a power-off in which the reason can occur.
            pub const fn kind(self) -> ReasonKind {
                match self { $(Self::$name => ReasonKind::$kind,)+ }
            }
        }
    };
}

/// The stage of a power-off in which a reason occurs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ReasonKind {
    /// A guard prevents the power-off before its intent is stored.
    Guard,
    /// The fencing protocol ends the power-off or refuses to start it.
    Protocol,
    /// The BMC reported a problem or did not answer.
    Bmc,
    /// The power-off succeeded.
    Success,
}

reasons! {
    BadConfiguration, "bad_configuration", Guard;
    ViewUnreadable, "view_unreadable", Guard;
    NotAMember, "not_a_member", Guard;
    NotOffline, "not_offline", Guard;
    OfflineTooShort, "offline_too_short", Guard;
    StillRuns, "still_runs", Guard;
    NotMinority, "not_minority", Guard;
    AnotherInProgress, "another_in_progress", Guard;
    AlreadyInProgress, "already_in_progress", Guard;
    PoweredOffRecently, "powered_off_recently", Guard;
    HistoryLost, "history_lost", Guard;
    NotLeader, "not_leader", Guard;
    LeaseTooShort, "lease_too_short", Guard;
    NotMapped, "not_mapped", Guard;
    MappingInvalid, "mapping_invalid", Guard;
    LabNotAllowed, "lab_not_allowed", Guard;
    Distrusted, "distrusted", Guard;
    OwnHost, "own_host", Guard;
    HardwareMismatch, "hardware_mismatch", Guard;
    HardwareUnverified, "hardware_unverified", Guard;
    HardwareUnread, "hardware_unread", Guard;
    Booting, "booting", Guard;
    PersonConfirmed, "person_confirmed", Guard;
    AlreadyFenced, "already_fenced", Guard;
    PowerLocked, "held", Guard;
    PowerOffDisabled, "disable_power_off", Guard;
    NeverOnline, "never_online", Guard;
    ViewDisagrees, "view_disagrees", Guard;
    FailureDomain, "failure_domain", Guard;
    NoNewConnection, "no_new_connection", Guard;
    ClusterCertificate, "cluster_certificate", Guard;
    NothingToRestart, "nothing_to_restart", Guard;
    TargetsUnread, "targets_unread", Guard;
    IncusHealingOn, "incus_healing_on", Guard;
    NotArmed, "not_armed", Guard;
    OutlivedLease, "outlived_lease", Guard;

    BarUnconfirmed, "bar_unconfirmed", Protocol;
    NewBoot, "new_boot", Protocol;
    AnotherFellSilent, "another_fell_silent", Protocol;
    BackOnline, "back_online", Protocol;
    MappingChanged, "mapping_changed", Protocol;
    LeaderChanged, "leader_changed", Protocol;
    LeaseLost, "lease_lost", Protocol;
    PermitExpired, "permit_expired", Protocol;
    CommitUnknown, "commit_unknown", Protocol;
    StoreUnreadable, "store_unreadable", Protocol;
    SeenOnline, "seen_online", Protocol;
    ReadsOn, "reads_on", Protocol;
    DryRun, "dry_run", Protocol;
    InternalError, "internal_error", Protocol;

    BmcUnreachable, "bmc_unreachable", Bmc;
    SecretMissing, "secret_missing", Bmc;
    Credential, "http_auth", Bmc;
    PasswordChangeRequired, "password_change_required", Bmc;
    IpmiAuth, "ipmi_auth", Bmc;
    IpmiPrivilege, "ipmi_privilege", Bmc;
    CipherSuite, "cipher_suite", Bmc;
    Protocol, "bmc_protocol", Bmc;
    UuidMissing, "uuid_missing", Bmc;
    UuidInvalid, "uuid_invalid", Bmc;
    UuidMismatch, "uuid_mismatch", Bmc;
    UuidAmbiguous, "uuid_ambiguous", Bmc;
    UuidChanged, "uuid_changed", Bmc;
    NoSystem, "no_system", Bmc;
    TooManySystems, "too_many_systems", Bmc;
    SystemPathMismatch, "system_path_mismatch", Bmc;
    PowerStateUnknown, "power_state_unknown", Bmc;
    ChassisUnreadable, "chassis_unreadable", Bmc;
    PowerFault, "power_fault", Bmc;
    ResetNotOffered, "reset_not_offered", Bmc;
    TargetForeign, "target_foreign", Bmc;
    HttpStatus, "http_status", Bmc;
    Redirect, "redirect", Bmc;
    BodyTooLarge, "body_too_large", Bmc;
    BadJson, "bad_json", Bmc;
    Deadline, "deadline", Bmc;
    TlsExpired, "tls_expired", Bmc;
    TlsNotYetValid, "tls_not_yet_valid", Bmc;
    TlsName, "tls_name", Bmc;
    TlsIssuer, "tls_issuer", Bmc;
    TlsPin, "tls_pin", Bmc;
    TlsSharedKey, "tls_shared_key", Bmc;
    TlsCaFile, "tls_ca_file", Bmc;
    Tls, "tls_failed", Bmc;
    LabCommand, "lab_command", Bmc;
    ResetRejected, "reset_rejected", Bmc;
    NeverOff, "never_off", Bmc;
    CameBackOn, "came_back_on", Bmc;
    ReadbackTimeout, "readback_timeout", Bmc;

    PoweredOff, "powered_off", Success;
    AlreadyOff, "already_off", Success;
    CutOff, "cut_off", Success;
}

impl ReasonCode {
    /// Whether the BMC refused the account. Too many such refusals can lock the account.
    pub const fn is_refused_login(self) -> bool {
        matches!(self, Self::Credential | Self::PasswordChangeRequired | Self::IpmiAuth | Self::IpmiPrivilege)
    }

    /// Whether a power-off that sent a request and ended with this reason has left the server on.
    pub const fn is_refused_request(self) -> bool {
        self.is_refused_login() || matches!(self, Self::ResetRejected | Self::Redirect)
    }
}

impl From<ReasonCode> for &'static str {
    fn from(reason: ReasonCode) -> Self {
        reason.as_str()
    }
}

impl fmt::Display for ReasonCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The error returned when parsing a string that is not a known reason code.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("`{0}` is not a reason code")]
pub struct UnknownReason(pub String);

impl FromStr for ReasonCode {
    type Err = UnknownReason;

    fn from_str(s: &str) -> Result<Self, Self::Err> {
        Self::ALL.iter().copied().find(|r| r.as_str() == s).ok_or_else(|| UnknownReason(s.into()))
    }
}

impl Serialize for ReasonCode {
    fn serialize<S: serde::Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        s.serialize_str(self.as_str())
    }
}

impl<'de> Deserialize<'de> for ReasonCode {
    fn deserialize<D: serde::Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        let code = std::borrow::Cow::<'de, str>::deserialize(d)?;
        code.parse().map_err(serde::de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn words_are_distinct_snake_case_and_parse_back() {
        let codes: BTreeSet<_> = ReasonCode::ALL.iter().map(|r| r.as_str()).collect();
        assert_eq!(codes.len(), ReasonCode::ALL.len());
        for reason in ReasonCode::ALL {
            assert!(reason.as_str().chars().all(|c| c.is_ascii_lowercase() || c == '_'), "{reason}");
            assert_eq!(reason.as_str().parse(), Ok(*reason));
        }
        assert!("no_such_reason".parse::<ReasonCode>().is_err());
    }
}
