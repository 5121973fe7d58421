//! Sentence fragments that explain a [`ReasonCode`] to operators.
//!
//! Every new reason code must be added to [`persistent_reason_text`].

use apelora_fencing::reason::ReasonCode;

/// Returns the text for `reason` if the problem persists until someone fixes it; otherwise `None`.
pub const fn persistent_reason_text(reason: ReasonCode) -> Option<&'static str> {
    use ReasonCode as R;
    Some(match reason {
        R::BadConfiguration => "the worker's settings forbid it (APELORA_BMC_FENCE_AFTER_SECS is too short)",
        R::ViewUnreadable => "the cluster's member list cannot be read",
        R::NotAMember => "the cluster does not list it",
        R::NotMinority => "half or more of the members are offline, so this side may be the isolated one",
        R::PoweredOffRecently => "it was sent a power-off a few minutes ago, which has not been confirmed",
        R::NotMapped => "the BMC map does not name it",
        R::MappingInvalid => "the BMC map is invalid, so nothing is powered off",
        R::LabNotAllowed => "its entry in the BMC map is for a lab, which the worker's settings do not allow",
        R::Distrusted | R::AnotherFellSilent => "its BMC may belong to another server and is not trusted",
        R::OwnHost => "the leading worker runs on it and never powers off its own host",
        R::HardwareMismatch | R::UuidMismatch | R::UuidChanged => "its BMC belongs to another server",
        R::HardwareUnverified => "its hardware could not be compared with the BMC map",
        R::HardwareUnread => "its hardware UUID has not been read, so the BMC map could not be checked",
        R::NoNewConnection => {
            "the worker cannot open a new connection to the cluster, so nothing could restart"
        }
        R::ClusterCertificate => {
            "the worker cannot verify the cluster's new certificate, so nothing could restart"
        }
        R::NothingToRestart => {
            "it is held or its instances may still run, and after a power-off no instance could fail over"
        }
        R::PasswordChangeRequired => "its BMC demands a new password for the worker's account",
        R::ChassisUnreadable => "its BMC does not show whether the chassis has power",
        R::HttpStatus => "its BMC answers with an error, and may be busy or still starting",
        R::UuidMissing => "its BMC reports no UUID, and may still be starting",
        R::PowerOffDisabled => "its node has `disable_power_off` set",
        R::NeverOnline => "it was never seen online",
        R::ViewDisagrees => "no second member confirms that it is offline",
        R::FailureDomain => "its whole failure domain is offline",
        R::IncusHealingOn => "the cluster's own healing is enabled, or its setting cannot be read",
        R::LeaderChanged => "the worker that was powering it off is gone, and its BMC does not read Off",
        R::DryRun => "the worker is in a dry run and powers nothing off",
        R::InternalError => "an internal safety check of Apelora failed",
        R::BmcUnreachable | R::Deadline => "its BMC is unreachable",
        R::SecretMissing => "the worker does not have the password of its BMC",
        R::Credential | R::IpmiAuth | R::IpmiPrivilege => "its BMC refuses the worker's account",
        R::CipherSuite => "its BMC offers no connection that is secure enough",
        R::Tls => "no secure connection to its BMC can be made",
        R::TlsExpired
        | R::TlsNotYetValid
        | R::TlsName
        | R::TlsIssuer
        | R::TlsPin
        | R::TlsSharedKey
        | R::TlsCaFile => "the certificate of its BMC is not accepted",
        R::UuidInvalid | R::UuidAmbiguous => "its BMC does not say clearly which server it belongs to",
        R::Protocol
        | R::NoSystem
        | R::TooManySystems
        | R::SystemPathMismatch
        | R::Redirect
        | R::BodyTooLarge
        | R::BadJson
        | R::LabCommand => "its BMC gives invalid answers",
        R::PowerStateUnknown | R::PowerFault => "its BMC does not know whether it is on or off",
        R::ResetNotOffered | R::TargetForeign => "its BMC offers no way to power it off",
        R::ResetRejected => "its BMC refused to power it off",
        R::NeverOff => "the power-off was sent, and its BMC still does not read Off",
        R::CameBackOn => "it was off, and something powered it on again",
        R::ReadbackTimeout => "the power-off was sent, and its BMC has been unreachable since",
        R::NotArmed => "its network lease is not armed",
        R::OutlivedLease => "it was still running after the last known renewal of its network lease",
        R::BarUnconfirmed => "too few members have confirmed that its network lease has ended",
        R::NotOffline
        | R::OfflineTooShort
        | R::StillRuns
        | R::AnotherInProgress
        | R::AlreadyInProgress
        | R::HistoryLost
        | R::TargetsUnread
        | R::NotLeader
        | R::LeaseTooShort
        | R::Booting
        | R::PersonConfirmed
        | R::AlreadyFenced
        | R::PowerLocked
        | R::BackOnline
        | R::MappingChanged
        | R::LeaseLost
        | R::PermitExpired
        | R::CommitUnknown
        | R::StoreUnreadable
        | R::SeenOnline
        | R::ReadsOn
        | R::NewBoot
        | R::CutOff
        | R::PoweredOff
        | R::AlreadyOff => return None,
    })
}

/// What to check before confirming that the member is off, if that is more than the server itself.
pub const fn inspection_hint(reason: ReasonCode) -> Option<&'static str> {
    match reason {
        ReasonCode::NotMinority | ReasonCode::FailureDomain => Some("Check network and power first."),
        _ if reason.is_refused_login() => {
            Some("Correct the account (`apelora bmc check` tests it), or check the server.")
        }
        _ => None,
    }
}

/// Returns the text for `reason` if the problem is temporary; otherwise `None`.
pub const fn transient_reason_text(reason: ReasonCode) -> Option<&'static str> {
    Some(match reason {
        ReasonCode::AnotherInProgress => "another member is being fenced first",
        ReasonCode::HistoryLost => {
            "the database was restored recently, so nothing is powered off for ten minutes"
        }
        ReasonCode::TargetsUnread => "it is not known yet whether the other servers can take its instances",
        ReasonCode::ResetRejected => "its BMC refused the power-off, which is tried again shortly",
        ReasonCode::NotLeader
        | ReasonCode::LeaseTooShort
        | ReasonCode::LeaseLost
        | ReasonCode::PermitExpired
        | ReasonCode::CommitUnknown
        | ReasonCode::StoreUnreadable
        | ReasonCode::MappingChanged => "the power-off is retried in a moment",
        _ => return None,
    })
}
