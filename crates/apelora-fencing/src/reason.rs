//! All reason codes, each with a stable name, an explanation and advice for the operator.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::foreign_text::shell_quote;

macro_rules! reasons {
    ($($name:ident, $code:literal, $kind:ident, $sentence:literal, $remedy:literal;)+) => {
        /// Why a member was or was not switched off.
        ///
        /// The name ([`ReasonCode::as_str`]) is stable: it is stored, audited and used in metrics.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum ReasonCode {
            $(#[doc = $sentence] $name,)+
        }

        impl ReasonCode {
            /// All reason codes, in the order of their definition.
            pub const ALL: &'static [Self] = &[$(Self::$name,)+];

            /// The reason code as a string that does not change between versions.
            pub const fn as_str(self) -> &'static str {
                match self { $(Self::$name => $code,)+ }
            }

            /// Explains the reason in one sentence.
            pub const fn sentence(self) -> &'static str {
                match self { $(Self::$name => $sentence,)+ }
            }

            /// Advice for the operator on how to fix the problem.
            pub const fn remedy(self) -> &'static str {
                match self { $(Self::$name => $remedy,)+ }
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
    BadConfiguration, "bad_configuration", Guard,
        "The configured grace period is below its minimum.",
        "Set APELORA_BMC_FENCE_AFTER_SECS to 20 or more and restart the worker.";
    ViewUnreadable, "view_unreadable", Guard,
        "The cluster's member list could not be read or contradicts itself.",
        "Look at the servers' power and network. If the cluster answers there, check APELORA_INCUS_URL. Nothing is decided meanwhile.";
    NotAMember, "not_a_member", Guard,
        "The cluster does not list this member.",
        "If the server was removed from the cluster, remove it from the BMC map too.";
    NotOffline, "not_offline", Guard,
        "The cluster does not report this member as Offline.",
        "Nothing to do. An evacuated member is never reported Offline or switched off: if it is dead and its BMC does not read Off, confirm it by hand.";
    OfflineTooShort, "offline_too_short", Guard,
        "The member has not been Offline for long enough without interruption.",
        "Wait: the grace period starts when this leader first sees it Offline; any other answer resets it.";
    StillRuns, "still_runs", Guard,
        "The member is Offline but still runs: it reaches the cluster's database, or only its daemon is away.",
        "Look at the cluster's daemon on the member. It may be switched off when the limit has passed; for longer work: `apelora member work start MEMBER --reason TEXT`.";
    NotMinority, "not_minority", Guard,
        "Half or more of the members are Offline, so this side may be the one that is cut off.",
        "Look at the network and the power first. Members whose BMC reads Off are still proven off; others need a person's confirmation.";
    AnotherInProgress, "another_in_progress", Guard,
        "Another member is being fenced.",
        "Wait for its outcome; one at a time.";
    AlreadyInProgress, "already_in_progress", Guard,
        "An attempt to fence this member is under way.",
        "Wait for its outcome.";
    PoweredOffRecently, "powered_off_recently", Guard,
        "A power-off was or may have been sent in the last ten minutes and the member has not been seen Online since.",
        "Find out why it did not come back or did not go off; confirm it by hand if it is off.";
    HistoryLost, "history_lost", Guard,
        "The database was restored in the last ten minutes, so an earlier power-off may be missing from it.",
        "Wait for ten minutes after the restore, or confirm the member by hand.";
    NotLeader, "not_leader", Guard,
        "This worker does not hold the leader lease.",
        "Nothing to do: the leading worker decides.";
    LeaseTooShort, "lease_too_short", Guard,
        "The leader lease would expire before a power-off could finish.",
        "If it persists, the database answers too slowly for the lease to be renewed in time.";
    NotMapped, "not_mapped", Guard,
        "The BMC map does not name this member.",
        "Add its BMC with `apelora bmc add MEMBER` on the worker's host, or confirm it by hand.";
    MappingInvalid, "mapping_invalid", Guard,
        "The whole BMC map is invalid, so nothing is switched off.",
        "Correct the entry that the worker's log names; `apelora bmc check` shows it too.";
    LabNotAllowed, "lab_not_allowed", Guard,
        "The member uses the lab provider, which is not enabled.",
        "Give the member its real BMC with `apelora bmc add MEMBER`. Only in a lab, set APELORA_BMC_ALLOW_LAB=1.";
    Distrusted, "distrusted", Guard,
        "This member's BMC is not trusted: its behaviour contradicts what the cluster reported.",
        "Check cables, address and UUID, then `apelora bmc trust MEMBER --reason TEXT`.";
    OwnHost, "own_host", Guard,
        "The member is the host that this worker runs on.",
        "Run a second worker on another host; it will lead and decide.";
    HardwareMismatch, "hardware_mismatch", Guard,
        "The BMC map assigns another server to this member, according to the hardware UUIDs that the members report.",
        "Correct this member's entry in the BMC map; `apelora bmc check` prints both UUIDs. Until then nothing is sent to that BMC and its readings are ignored.";
    HardwareUnverified, "hardware_unverified", Guard,
        "The member's own hardware UUID could not be compared with the BMC map, and APELORA_BMC_REQUIRE_VERIFIED requires that.",
        "Give the board a UUID of its own with the vendor's tool. Only if that is impossible and the BMC map is checked by hand, set APELORA_BMC_REQUIRE_VERIFIED=0.";
    HardwareUnread, "hardware_unread", Guard,
        "The member's own hardware UUID has not been read yet, so a wrong entry in the BMC map would go unnoticed.",
        "Find out why `incus info --resources --target MEMBER` (LXD: `lxc`) fails or takes more than 30 s. If the member is off, confirm it by hand.";
    Booting, "booting", Guard,
        "The member may be booting: its power came back without Apelora, or the whole cluster was down.",
        "Wait until it is Online or its boot time has run out. If it hangs: `apelora member end-boot MEMBER --reason TEXT`.";
    PersonConfirmed, "person_confirmed", Guard,
        "A person has confirmed that this member is off.",
        "`apelora member show MEMBER` says which of its instances restart elsewhere, or what they are waiting for.";
    AlreadyFenced, "already_fenced", Guard,
        "The member is already proven off for this failure.",
        "`apelora member show MEMBER` says which of its instances restart elsewhere, or what they are waiting for.";
    UnknownProof, "unknown_proof", Guard,
        "A newer version of Apelora has stored a kind of proof for this member that the worker does not know.",
        "Upgrade this worker, or let a newer one lead. If the server is off: `apelora member confirm-off MEMBER`.";
    PowerLocked, "held", Guard,
        "This member's node has a power lock (a maintenance entry that prevents a power-off, but not the restarts after another proof).",
        "Release the entry if the server may be switched off. The lock of a clean shutdown ends by itself, or with `apelora member end-boot MEMBER --reason TEXT`.";
    PowerOffDisabled, "disable_power_off", Guard,
        "This member's node has disable_power_off set.",
        "Clear the field if the server may be switched off; otherwise confirm it by hand once it is off.";
    NeverOnline, "never_online", Guard,
        "This installation has never seen the member Online.",
        "If it is off, confirm it by hand.";
    ViewDisagrees, "view_disagrees", Guard,
        "The cluster view is not confirmed: a second member disagrees or is missing, or the answering member is not Online itself.",
        "Compare the members' clocks, and see that Incus answers on each. The worker needs a client certificate, or several endpoints in APELORA_INCUS_URL.";
    FailureDomain, "failure_domain", Guard,
        "All members of this member's failure domain are Offline.",
        "Look at the domain's power and network first; confirm members that are off by hand.";
    NoNewConnection, "no_new_connection", Guard,
        "The worker cannot open a new connection to a running member, so it could not restart any instance.",
        "Look at the worker's log, at packet filters, and whether `incus config trust list` (LXD: `lxc`) still has the worker's certificate.";
    ClusterCertificate, "cluster_certificate", Guard,
        "The cluster presents a new certificate that the worker cannot verify, so it could not restart any instance.",
        "On each worker's host, run `apelora setup`, or add a member's /var/lib/incus/cluster.crt (or LXD's) to the file in APELORA_INCUS_SERVER_CERT. No restart is needed.";
    NothingToRestart, "nothing_to_restart", Guard,
        "The member's instances may still run, and after a power-off none of them could restart elsewhere.",
        "Look at the server and its network, and reboot it if it hangs. `apelora member show MEMBER` says why each instance stays; once one can restart, the member is switched off.";
    TargetsUnread, "targets_unread", Guard,
        "What the other members can take has not been read lately, so a power-off might restart nothing.",
        "This usually passes within seconds. If it stays, look at the worker's log.";
    IncusHealingOn, "incus_healing_on", Guard,
        "The cluster's own healing is switched on or cannot be read; it restarts instances without a proof.",
        "Run `incus config set cluster.healing_threshold=0` (LXD: `lxc`), and let the worker's certificate read the server's configuration. Only if it must stay restricted, attest that healing is off with APELORA_INCUS_HEALING_OFF=1.";
    OlderProgram, "older_program", Guard,
        "A worker or a server does not know the proof cut-off, so the network lease is not used.",
        "Upgrade all hosts and restart their services; `apelora host list` shows the versions.";
    NotArmed, "not_armed", Guard,
        "No majority of the members reports timed promises to this one, so its network lease proves nothing.",
        "`apelora network-lease show` says which agents answer. If the member is off, confirm it by hand.";
    OutlivedLease, "outlived_lease", Guard,
        "The member has lived on after the last known renewal of its network lease, so it may have no valve.",
        "If it is off, confirm it by hand. Once it is back, see that `apelora-lease.service` runs there.";

    BarUnconfirmed, "bar_unconfirmed", Protocol,
        "No majority of the members has confirmed the bar and the end of its promises in time.",
        "It is tried again. `apelora network-lease show` says which agents answer; if the member is off, confirm it by hand.";
    NewBoot, "new_boot", Protocol,
        "The member has booted: its agent has asked its peers for promises.",
        "Wait until it is Online. If it hangs: `apelora member end-boot MEMBER --reason TEXT`.";
    AnotherFellSilent, "another_fell_silent", Protocol,
        "Another member fell silent right after this one was switched off: this BMC may control the other server.",
        "Look at both servers. Correct the BMC map, then `apelora bmc trust MEMBER --reason TEXT` for both; if this one is off, confirm it by hand.";
    BackOnline, "back_online", Protocol,
        "The member was seen Online again.",
        "Nothing to do. If it flaps, look at its network.";
    MappingChanged, "mapping_changed", Protocol,
        "The BMC map changed while this power-off was being prepared.",
        "Nothing to do: it is decided again with the new map.";
    LeaderChanged, "leader_changed", Protocol,
        "The leader that started this power-off is gone, and the member did not read Off.",
        "See whether the member is off; confirm it by hand if so.";
    LeaseLost, "lease_lost", Protocol,
        "The leader lease ended before the power-off could be finished.",
        "Nothing to do: the next leader takes the record over.";
    PermitExpired, "permit_expired", Protocol,
        "The power-off was not sent because its permit had expired.",
        "It is tried again. If it repeats, the cluster or the database answers too slowly, or the BMC accepts connections too slowly.";
    CommitUnknown, "commit_unknown", Protocol,
        "The database did not confirm a commit, so nothing was sent.",
        "Nothing to do: it is decided again.";
    StoreUnreadable, "store_unreadable", Protocol,
        "The database could not be read.",
        "Check the database; nothing is decided until it answers.";
    SeenOnline, "seen_online", Protocol,
        "The member was Online when a worker last saw the member list, so it cannot be confirmed off.",
        "Nothing to do if it runs. If it does not, wait until the cluster reports it Offline; as long as the list cannot be read, nothing could be restarted anyway.";
    ReadsOn, "reads_on", Protocol,
        "The member's BMC reads On, or the member itself answers, so it is not confirmed off.",
        "Look at the server. Only if you see that it really is off: `apelora member confirm-off MEMBER --although-it-reads-on`.";
    DryRun, "dry_run", Protocol,
        "The worker is in a dry run, so it sent no power-off.",
        "Run `apelora enable`. A worker that was started with --dry-run acts only after a restart without it.";

    BmcUnreachable, "bmc_unreachable", Bmc,
        "The BMC could not be reached, so it is not known whether the server has power.",
        "Check the management network, and look at the server: a BMC often dies with its power. If the server is off but not proven off, confirm it by hand.";
    SecretMissing, "secret_missing", Bmc,
        "The worker has no usable password for the BMC.",
        "Store it with `apelora bmc add MEMBER` on the worker's host.";
    Credential, "http_auth", Bmc,
        "The BMC rejected the user, the password or the role.",
        "Check the account on the BMC: it must be enabled and may need the operator role, and the BMC must allow basic authentication. `apelora bmc add MEMBER` stores another password.";
    PasswordChangeRequired, "password_change_required", Bmc,
        "The BMC demands a new password for the account.",
        "Change the password once on the BMC, then store it with `apelora bmc add MEMBER`.";
    IpmiAuth, "ipmi_auth", Bmc,
        "The IPMI session could not be authenticated.",
        "Check user, password and key; nothing more was sent to the BMC. `apelora bmc add MEMBER` stores another password.";
    IpmiPrivilege, "ipmi_privilege", Bmc,
        "The BMC does not grant the operator level to this user.",
        "Give the BMC user the operator level on the LAN channel.";
    CipherSuite, "cipher_suite", Bmc,
        "The BMC offers neither cipher suite 17 nor 3, or not the one that is pinned.",
        "Update the BMC's firmware or use Redfish.";
    Protocol, "bmc_protocol", Bmc,
        "The BMC's answer violates the protocol.",
        "Update the BMC's firmware; `apelora bmc check` shows the answer's form.";
    UuidMissing, "uuid_missing", Bmc,
        "The BMC reports no system UUID.",
        "The BMC may still be starting, and the worker tries again. Only if this BMC has never reported a UUID, use the other provider.";
    UuidInvalid, "uuid_invalid", Bmc,
        "The BMC reports a system UUID that is malformed or a placeholder.",
        "Have the vendor's tool write the board's UUID.";
    UuidMismatch, "uuid_mismatch", Bmc,
        "The BMC belongs to another server: its system UUID is not the mapped one.",
        "Correct address or UUID in the BMC map; `apelora bmc check` prints what the BMC reports.";
    UuidAmbiguous, "uuid_ambiguous", Bmc,
        "Several systems behind this BMC report the mapped UUID.",
        "Name the system's path in the BMC map.";
    UuidChanged, "uuid_changed", Bmc,
        "The system UUID changed between two readings; the request may have reached another server.",
        "Look at both servers at once, then correct the BMC map.";
    NoSystem, "no_system", Bmc,
        "The BMC lists no system.",
        "Restart the BMC or name the system's path in the BMC map.";
    TooManySystems, "too_many_systems", Bmc,
        "The BMC lists too many systems to search.",
        "Name the system's path in the BMC map.";
    SystemPathMismatch, "system_path_mismatch", Bmc,
        "The BMC answered for a different system than the one requested.",
        "Correct the system's path in the BMC map.";
    PowerStateUnknown, "power_state_unknown", Bmc,
        "The BMC reports a power state that is neither On nor Off.",
        "The BMC may still be starting, and the worker tries again. Restart the BMC only if this lasts for ten minutes; if the member is off, confirm it by hand.";
    ChassisUnreadable, "chassis_unreadable", Bmc,
        "The BMC's chassis or manager cannot be read, or the chassis is not the server's, so an Off does not show that the power is gone.",
        "The BMC may still be starting, and the worker tries again. If this lasts, set `chassis` in the BMC map to the path of the server's chassis. Only if it has none, set it to `none`.";
    PowerFault, "power_fault", Bmc,
        "The BMC reports that it tried to switch the power and failed.",
        "Look at the server: an Off reading from this BMC proves nothing.";
    ResetNotOffered, "reset_not_offered", Bmc,
        "The BMC does not offer a forced power-off for this system.",
        "Update the BMC's firmware or use the other provider.";
    TargetForeign, "target_foreign", Bmc,
        "The BMC names a reset target or a member outside the mapped system.",
        "Name the system's path in the BMC map; report it to the vendor.";
    HttpStatus, "http_status", Bmc,
        "The BMC answered a read request with an error.",
        "The BMC may be busy or still starting, and the worker tries again. If this lasts, Redfish may be disabled on the BMC; `apelora bmc check` shows the status.";
    Redirect, "redirect", Bmc,
        "The BMC redirected the request, and Apelora never follows redirects.",
        "Put the final address and path into the BMC map.";
    BodyTooLarge, "body_too_large", Bmc,
        "The BMC's answer exceeds the size limit.",
        "Update the BMC's firmware.";
    BadJson, "bad_json", Bmc,
        "The BMC's answer is not the JSON that is expected.",
        "Update the BMC's firmware; check that the address is a BMC.";
    Deadline, "deadline", Bmc,
        "The BMC did not finish its answer in time.",
        "Check the management network and the load of the BMC.";
    TlsExpired, "tls_expired", Bmc,
        "The BMC's certificate has expired.",
        "Renew the certificate on the BMC; check the worker's clock.";
    TlsNotYetValid, "tls_not_yet_valid", Bmc,
        "The BMC's certificate is not valid yet.",
        "Check the worker's clock.";
    TlsName, "tls_name", Bmc,
        "The BMC's certificate does not name the mapped address.",
        "Issue a certificate with the address as subject alternative name, or pin this one: `apelora bmc certificate MEMBER`.";
    TlsIssuer, "tls_issuer", Bmc,
        "The BMC's certificate is not signed by a trusted authority.",
        "Install a certificate of your own authority and name it in ca_file, or pin this one: `apelora bmc certificate MEMBER`.";
    TlsPin, "tls_pin", Bmc,
        "The BMC presents a different certificate from the one pinned in the BMC map.",
        "Find out why: a reset, a new board or another device. Only then `apelora bmc certificate MEMBER --replace`.";
    TlsSharedKey, "tls_shared_key", Bmc,
        "The BMC's certificate has a factory key that many devices share, so it proves nothing.",
        "Create a new certificate on the BMC, then `apelora bmc certificate MEMBER`.";
    TlsCaFile, "tls_ca_file", Bmc,
        "The trusted certificates for this BMC cannot be read.",
        "Correct ca_file in the BMC map: a PEM file with an absolute path that the worker can read.";
    Tls, "tls_failed", Bmc,
        "No secure connection to the BMC could be made.",
        "`apelora bmc check` names the cause: the port, the certificate's form, or a TLS version that is too old.";
    LabCommand, "lab_command", Bmc,
        "The lab's command failed.",
        "Run `limactl list` on the worker's host.";
    ResetRejected, "reset_rejected", Bmc,
        "The BMC rejected the power-off, and the member did not read Off.",
        "It is tried again, with growing pauses. If the BMC keeps refusing, switch the server off by hand.";
    NeverOff, "never_off", Bmc,
        "The power-off was sent, but the member never read Off.",
        "Look at the server; confirm it by hand if it is off. If it is off while its chassis reads On, set `chassis` in the BMC map to another path. Only if no chassis follows the power, set it to `none`.";
    CameBackOn, "came_back_on", Bmc,
        "The member read Off and then On again.",
        "Something switches it on: a person, a restore policy, another controller. Look before trying again.";
    ReadbackTimeout, "readback_timeout", Bmc,
        "The BMC could not be read any more after the power-off was sent.",
        "See whether the member is off; confirm it by hand if so.";

    PoweredOff, "powered_off", Success,
        "The member was switched off and reads Off.",
        "`apelora member show MEMBER` says which of its instances restart elsewhere, or what they are waiting for.";
    AlreadyOff, "already_off", Success,
        "The member read Off already; the power-off was sent anyway, and it still reads Off.",
        "`apelora member show MEMBER` says which of its instances restart elsewhere, or what they are waiting for.";
    CutOff, "cut_off", Success,
        "The member's boot is barred and its network lease has ended, so it sends nothing.",
        "`apelora member show MEMBER` says which of its instances restart elsewhere, or what they are waiting for.";
}

impl ReasonCode {
    /// The remedy, with the name of `member` in its commands.
    pub fn remedy_for(self, member: &str) -> String {
        fill_in_member(self.remedy(), member)
    }

    /// Whether the BMC refused the account. Too many such refusals can lock the account.
    pub const fn is_refused_login(self) -> bool {
        matches!(self, Self::Credential | Self::PasswordChangeRequired | Self::IpmiAuth | Self::IpmiPrivilege)
    }

    /// Whether a power-off that sent a request and ended with this reason has left the server on.
    pub const fn is_refused_request(self) -> bool {
        self.is_refused_login() || matches!(self, Self::ResetRejected | Self::Redirect)
    }
}

/// Puts the name of `member` into the commands of `remedy`.
pub fn fill_in_member(remedy: &str, member: &str) -> String {
    remedy.replace("MEMBER", &shell_quote(member))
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
    fn a_remedy_that_weakens_a_safeguard_comes_last_and_has_a_condition() {
        let weakenings =
            ["SINGLE_VIEW", "HEALING_OFF", "ALLOW_LAB", "REQUIRE_VERIFIED", "`none`", "--although"];
        for remedy in ReasonCode::ALL.iter().map(|reason| reason.remedy()) {
            let first = remedy.split_once(". Only i").map_or(remedy, |(first, _)| first);
            assert!(!weakenings.iter().any(|setting| first.contains(setting)), "{remedy}");
        }
    }

    #[test]
    fn a_remedy_names_its_member_and_assumes_no_storage_lease() {
        assert!(
            ReasonCode::Distrusted.remedy_for("s4(old)").contains("`apelora bmc trust 's4(old)' --reason")
        );
        assert!(ReasonCode::ALL.iter().all(|reason| !reason.remedy().contains("storage lease")));
    }

    #[test]
    fn words_are_distinct_snake_case_and_parse_back() {
        let codes: BTreeSet<_> = ReasonCode::ALL.iter().map(|r| r.as_str()).collect();
        assert_eq!(codes.len(), ReasonCode::ALL.len());
        for reason in ReasonCode::ALL {
            assert!(reason.as_str().chars().all(|c| c.is_ascii_lowercase() || c == '_'), "{reason}");
            assert_eq!(reason.as_str().parse(), Ok(*reason));
            assert!(reason.sentence().ends_with('.') && reason.remedy().ends_with('.'), "{reason}");
        }
        assert!("no_such_reason".parse::<ReasonCode>().is_err());
    }
}
