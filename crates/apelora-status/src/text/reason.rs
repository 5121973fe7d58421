//! The explanation and the remedy of each reason code.

use apelora_fencing::ReasonCode;

use crate::foreign_text::shell_quote;

/// Explains a [`ReasonCode`].
pub trait ReasonText: Copy {
    /// [`Self::sentence`] without its period.
    fn statement(self) -> &'static str;

    /// Explains the reason in one sentence.
    fn sentence(self) -> &'static str;

    /// Advice for the operator on how to fix the problem.
    fn remedy(self) -> &'static str;

    /// The remedy, with the name of `member` in its commands.
    fn remedy_for(self, member: &str) -> String {
        fill_in_member(self.remedy(), member)
    }
}

/// Puts the name of `member` into the commands of `remedy`.
pub fn fill_in_member(remedy: &str, member: &str) -> String {
    remedy.replace("MEMBER", &shell_quote(member))
}

macro_rules! reason_texts {
    ($($name:ident, $sentence:literal, $remedy:literal;)+) => {
        impl ReasonText for ReasonCode {
            fn statement(self) -> &'static str {
                match self { $(Self::$name => $sentence,)+ }
            }

            fn sentence(self) -> &'static str {
                match self { $(Self::$name => concat!($sentence, "."),)+ }
            }

            fn remedy(self) -> &'static str {
                match self { $(Self::$name => $remedy,)+ }
            }
        }
    };
}

reason_texts! {
    BadConfiguration,
        "The configured grace period is below its minimum",
        "Set APELORA_BMC_FENCE_AFTER_SECS to 20 or more and restart the worker.";
    ViewUnreadable,
        "The cluster's member list could not be read or contradicts itself",
        "Check the servers' power and network. If the cluster answers there, check APELORA_INCUS_URL. Nothing is decided meanwhile.";
    NotAMember,
        "The cluster does not list this member",
        "If the server was removed from the cluster, remove it from the BMC map too.";
    NotOffline,
        "The cluster does not report this member as Offline",
        "No action required. An evacuated member is never reported Offline or powered off: if it is dead and its BMC \
         does not read Off, confirm it manually.";
    OfflineTooShort,
        "The member has not been Offline for long enough without interruption",
        "Wait: the grace period starts when this leader first sees it Offline; any other answer resets it.";
    StillRuns,
        "The member is Offline but still runs: it reaches the cluster's database, or only its daemon is away",
        "Check the cluster's daemon on the member. It may be powered off when the limit has passed; for longer work: `apelora member work start MEMBER --reason TEXT`.";
    NotMinority,
        "Half or more of the members are Offline, so this side may be the isolated one",
        "Check the network and the power first. Members whose BMC reads Off are still fenced; others need a manual confirmation.";
    AnotherInProgress,
        "Another member is being fenced",
        "Wait for its outcome; one at a time.";
    AlreadyInProgress,
        "An attempt to fence this member is under way",
        "Wait for its outcome.";
    PoweredOffRecently,
        "A power-off was or may have been sent in the last ten minutes and the member has not been seen Online since",
        "Find out why it did not come back or did not go off; confirm it manually if it is off.";
    HistoryLost,
        "The database was restored in the last ten minutes, so an earlier power-off may be missing from it",
        "Wait for ten minutes after the restore, or confirm the member manually.";
    NotLeader,
        "This worker does not hold the leader lease",
        "No action required: the leading worker decides.";
    LeaseTooShort,
        "The leader lease would expire before a power-off could finish",
        "If it persists, the database answers too slowly for the lease to be renewed in time.";
    NotMapped,
        "The BMC map does not name this member",
        "Add its BMC with `apelora bmc add MEMBER` on the worker's host, or confirm it manually.";
    MappingInvalid,
        "The whole BMC map is invalid, so nothing is powered off",
        "Correct the entry that the worker's log names; `apelora bmc check` shows it too.";
    LabNotAllowed,
        "The member uses the lab provider, which is not enabled",
        "Give the member its real BMC with `apelora bmc add MEMBER`. Only in a lab, set APELORA_BMC_ALLOW_LAB=1.";
    Distrusted,
        "This member's BMC is not trusted: its behaviour contradicts what the cluster reported",
        "Check cables, address and UUID, then `apelora bmc trust MEMBER --reason TEXT`.";
    OwnHost,
        "The member is the host that this worker runs on",
        "Run a second worker on another host; it will lead and decide.";
    HardwareMismatch,
        "The BMC map assigns another server to this member, according to the hardware UUIDs that the members report",
        "Correct this member's entry in the BMC map; `apelora bmc check` prints both UUIDs. Until then nothing is sent to that BMC and its readings are ignored.";
    HardwareUnverified,
        "The member's own hardware UUID could not be compared with the BMC map, so a power-off might hit another server",
        "`apelora bmc check MEMBER` names the cause. Give the board a UUID of its own with the vendor's tool, or let the \
         worker read the member's resources. Only if neither is possible and you have checked each such entry of the BMC \
         map at the rack, set APELORA_BMC_REQUIRE_VERIFIED=0, and then run the failover drill.";
    HardwareUnread,
        "The member's own hardware UUID has not been read yet, so a wrong entry in the BMC map would go unnoticed",
        "Find out why `incus info --resources --target MEMBER` (LXD: `lxc`) fails or takes more than 30 s. If the \
         member is off, confirm it manually.";
    Booting,
        "The member may be booting: it was powered on or restarted without Apelora, or the whole cluster was down",
        "Wait until it is Online or its boot time has run out. If it hangs: `apelora member end-boot MEMBER --reason TEXT`.";
    PersonConfirmed,
        "This member was confirmed manually to be powered off",
        "`apelora member show MEMBER` says which of its instances fail over, or what they are waiting for.";
    AlreadyFenced,
        "The member is already fenced for this failure",
        "`apelora member show MEMBER` says which of its instances fail over, or what they are waiting for.";
    PowerLocked,
        "This member's node has a power lock (a maintenance entry that prevents a power-off, but not the restarts after another proof)",
        "Release the entry if the server may be powered off. The lock of a clean shutdown ends by itself, or with `apelora member end-boot MEMBER --reason TEXT`.";
    PowerOffDisabled,
        "This member's node has disable_power_off set",
        "Clear the field if the server may be powered off; otherwise confirm it manually once it is off.";
    NeverOnline,
        "This installation has never seen the member Online",
        "If it is off, confirm it manually.";
    ViewDisagrees,
        "The cluster view is not confirmed: a second member disagrees or is missing, or the answering member is not Online itself",
        "Compare the members' clocks, and see that Incus answers on each. The worker needs a client certificate, or several endpoints in APELORA_INCUS_URL.";
    FailureDomain,
        "All members of this member's failure domain are Offline",
        "Check the domain's power and network first; confirm members that are off manually.";
    NoNewConnection,
        "The worker cannot open a new connection to a running member, so it could not restart any instance",
        "Check the worker's log, packet filters, and whether `incus config trust list` (LXD: `lxc`) still has the worker's certificate.";
    ClusterCertificate,
        "The cluster presents a new certificate that the worker cannot verify, so it could not restart any instance",
        "On each worker's host, run `apelora setup`, or add a member's /var/lib/incus/cluster.crt (or LXD's) to the file in APELORA_INCUS_SERVER_CERT. No restart is needed.";
    NothingToRestart,
        "The member is held or its instances may still run, and after a power-off no instance could fail over",
        "Check the server and its network, and reboot it if it hangs. `apelora member show MEMBER` says why each instance stays; once one can restart, the member is powered off.";
    TargetsUnread,
        "What the other members can take has not been read lately, so a power-off might restart nothing",
        "This usually passes within seconds. If it stays, look at the worker's log.";
    IncusHealingOn,
        "The cluster's own healing is enabled or cannot be read; it restarts instances without a proof",
        "Run `incus config set cluster.healing_threshold=0` (LXD: `lxc`), and let the worker's certificate read the server's configuration. Only if it must stay restricted, attest that healing is off with APELORA_INCUS_HEALING_OFF=1.";
    NotArmed,
        "No lease quorum reports timed promises to this one, so its network lease proves nothing",
        "`apelora network-lease show` says which agents answer. If the member is off, confirm it manually.";
    OutlivedLease,
        "The member was still running after the last known renewal of its network lease, so it may have no valve",
        "If it is off, confirm it manually. Once it is back, see that `apelora-lease.service` runs there.";
    BarUnconfirmed,
        "No lease quorum has confirmed the bar and the end of its promises in time",
        "It is tried again. `apelora network-lease show` says which agents answer; if the member is off, confirm it \
         manually.";
    NewBoot,
        "The member has booted: its agent has asked its peers for promises",
        "Wait until it is Online. If it hangs: `apelora member end-boot MEMBER --reason TEXT`.";
    AnotherFellSilent,
        "Another member became unreachable right after this one was powered off: this BMC may control the other server",
        "Check both servers. Correct the BMC map, then `apelora bmc trust MEMBER --reason TEXT` for both; if this one is off, confirm it manually.";
    BackOnline,
        "The member was seen Online again",
        "No action required. If it flaps, look at its network.";
    MappingChanged,
        "The BMC map changed while this power-off was being prepared",
        "No action required: it is decided again with the new map.";
    LeaderChanged,
        "The leader that started this power-off is gone, and the member did not read Off",
        "See whether the member is off; confirm it manually if so.";
    LeaseLost,
        "The leader lease ended before the power-off could be finished",
        "No action required: the next leader takes the record over.";
    PermitExpired,
        "The power-off was not sent because its permit had expired",
        "It is tried again. If it repeats, the cluster or the database answers too slowly, or the BMC accepts connections too slowly.";
    CommitUnknown,
        "The database did not confirm a commit, so nothing was sent",
        "No action required: it is decided again.";
    StoreUnreadable,
        "The database could not be read",
        "Check the database; nothing is decided until it answers.";
    SeenOnline,
        "The member was Online when a worker last saw the member list, so it cannot be confirmed off",
        "No action required if it runs. If it does not, wait until the cluster reports it Offline; as long as the \
         list cannot be read, nothing could be restarted anyway.";
    ReadsOn,
        "The member's BMC reads On, or the member itself answers, so it is not confirmed off",
        "Check the server. Only if you see that it really is off: `apelora member confirm-off MEMBER --although-it-reads-on`.";
    DryRun,
        "The worker is in a dry run, so it sent no power-off",
        "Run `apelora enable`. A worker that was started with --dry-run acts only after a restart without it.";
    InternalError,
        "An internal safety check failed, so the request was not sent",
        "This is a bug in Apelora: report it with the worker's log. Fencing is retried; if the server is off, run `apelora member confirm-off MEMBER`.";
    BmcUnreachable,
        "The BMC could not be reached, so it is not known whether the server has power",
        "Check the management network and DNS, and look at the server: a BMC often dies with its power. If the server is off but not fenced, confirm it manually.";
    SecretMissing,
        "The worker has no usable password for the BMC",
        "Store it with `apelora bmc add MEMBER` on the worker's host.";
    Credential,
        "The BMC rejected the user, the password or the role",
        "Check the account on the BMC: it must be enabled and may need the operator role, and the BMC must allow basic authentication. `apelora bmc add MEMBER` stores another password. HTTP 403 can also mean that Redfish needs a licence: then use IPMI, with `apelora bmc add MEMBER --address ipmi://ADDRESS`.";
    PasswordChangeRequired,
        "The BMC demands a new password for the account",
        "Change the password once on the BMC, then store it with `apelora bmc add MEMBER`.";
    IpmiAuth,
        "The IPMI session could not be authenticated",
        "Check user, password and key; nothing more was sent to the BMC. `apelora bmc add MEMBER` stores another password.";
    IpmiPrivilege,
        "The BMC does not grant the operator level to this user",
        "Give the BMC user the operator level on the LAN channel.";
    CipherSuite,
        "The BMC offers neither cipher suite 17 nor 3, or not the one that is pinned",
        "Update the BMC's firmware or use Redfish.";
    Protocol,
        "The BMC's answer violates the protocol",
        "Update the BMC's firmware, or use the other protocol (Redfish or IPMI).";
    UuidMissing,
        "The BMC reports no system UUID",
        "The BMC may still be starting. If this lasts for ten minutes, restart the BMC. If it never reports a UUID, try the other protocol (Redfish or IPMI). Otherwise it cannot be used, and only a lease or a manual confirmation can fence the server.";
    UuidInvalid,
        "The BMC reports a system UUID that is malformed or a placeholder",
        "Write a UUID to the board with the vendor's tool, and restart the BMC. Or try the other protocol (Redfish or IPMI). Otherwise this BMC cannot be used, and only a lease or a manual confirmation can fence the server.";
    UuidMismatch,
        "The BMC belongs to another server: its system UUID is not the mapped one",
        "Correct the address or the UUID in the BMC map; `apelora bmc check` prints what the BMC reports. If the right BMC reports another UUID than its server, try the other protocol (Redfish or IPMI).";
    UuidAmbiguous,
        "Several systems behind this BMC report the mapped UUID",
        "Name the system's path in the BMC map.";
    UuidChanged,
        "The system UUID changed between two readings; the request may have reached another server",
        "Check both servers at once, then correct the BMC map.";
    NoSystem,
        "The BMC lists no system",
        "Restart the BMC or name the system's path in the BMC map.";
    TooManySystems,
        "The BMC lists too many systems to search",
        "Name the system's path in the BMC map.";
    SystemPathMismatch,
        "The BMC answered for a different system than the one requested",
        "Correct the system's path in the BMC map.";
    PowerStateUnknown,
        "The BMC reports a power state that is neither On nor Off",
        "The BMC may still be starting, and the worker tries again. Restart the BMC only if this lasts for ten \
         minutes; if the member is off, confirm it manually.";
    ChassisUnreadable,
        "The BMC's chassis or manager cannot be read, or the chassis is not the server's, so an Off does not show that the power is gone",
        "The BMC may still be starting, and the worker tries again. If this lasts, set `chassis` in the BMC map to the path of the server's chassis. Only if it has none, set it to `none`.";
    PowerFault,
        "The BMC reports that it tried to change the power state and failed",
        "Check the server: an Off reading from this BMC proves nothing.";
    ResetNotOffered,
        "The BMC does not offer a forced power-off for this system",
        "Update the BMC's firmware or use the other provider.";
    TargetForeign,
        "The BMC names a reset target or a member outside the mapped system",
        "Name the system's path in the BMC map; report it to the vendor.";
    HttpStatus,
        "The BMC answered a read request with an error",
        "The BMC may be busy or still starting, and the worker tries again. If this lasts, enable Redfish on the BMC or use IPMI; `apelora bmc check` shows the status.";
    Redirect,
        "The BMC redirected the request, and Apelora never follows redirects",
        "Put the final address and path into the BMC map.";
    BodyTooLarge,
        "The BMC's answer exceeds the size limit",
        "Update the BMC's firmware.";
    BadJson,
        "The BMC's answer is not the JSON that is expected",
        "Update the BMC's firmware; check that the address is a BMC.";
    Deadline,
        "The BMC did not finish its answer in time",
        "Check the management network and the load of the BMC.";
    TlsExpired,
        "The BMC's certificate has expired",
        "Renew the certificate on the BMC; check the worker's clock.";
    TlsNotYetValid,
        "The BMC's certificate is not valid yet",
        "Check the worker's clock.";
    TlsName,
        "The BMC's certificate does not name the mapped address",
        "Issue a certificate with the address as subject alternative name, or pin this one: `apelora bmc certificate MEMBER`.";
    TlsIssuer,
        "The BMC's certificate is not signed by a trusted authority",
        "Install a certificate of your own authority and name it in ca_file, or pin this one: `apelora bmc certificate MEMBER`.";
    TlsPin,
        "The BMC presents a different certificate from the one pinned in the BMC map",
        "Find out why: a reset, a new board or another device. Only then `apelora bmc certificate MEMBER --replace`.";
    TlsSharedKey,
        "The BMC's certificate has a factory key that many devices share, so it proves nothing",
        "Create a new certificate on the BMC, then `apelora bmc certificate MEMBER`.";
    TlsCaFile,
        "The trusted certificates for this BMC cannot be read",
        "Correct ca_file in the BMC map: a PEM file with an absolute path that the worker can read.";
    Tls,
        "No secure connection to the BMC could be made",
        "Correct the port, create a new certificate, or update firmware whose TLS is too old; `apelora bmc check` names the cause. Otherwise use IPMI.";
    LabCommand,
        "The lab's command failed",
        "Run `limactl list` on the worker's host.";
    ResetRejected,
        "The BMC rejected the power-off, and the member did not read Off",
        "It is tried again, with growing pauses. If the BMC keeps refusing, power off the server manually.";
    NeverOff,
        "The power-off was sent, but the member never read Off",
        "Check the server; confirm it manually if it is off. If it is off while its chassis reads On, set `chassis` in the BMC map to another path. Only if no chassis follows the power, set it to `none`.";
    CameBackOn,
        "The member read Off and then On again",
        "Something powers it on: an operator, a power restore policy or another controller. Find the cause before you \
         try again.";
    ReadbackTimeout,
        "The BMC could not be read any more after the power-off was sent",
        "See whether the member is off; confirm it manually if so.";
    PoweredOff,
        "The member was powered off and reads Off",
        "`apelora member show MEMBER` says which of its instances fail over, or what they are waiting for.";
    AlreadyOff,
        "The member read Off already; the power-off was sent anyway, and it still reads Off",
        "`apelora member show MEMBER` says which of its instances fail over, or what they are waiting for.";
    CutOff,
        "The member's boot is barred and its network lease has ended, so it sends nothing",
        "`apelora member show MEMBER` says which of its instances fail over, or what they are waiting for.";
}

#[cfg(test)]
mod tests {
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
    fn sentences_and_remedies_end_with_a_period() {
        for reason in ReasonCode::ALL {
            assert!(reason.sentence().ends_with('.') && reason.remedy().ends_with('.'), "{reason}");
        }
    }
}
