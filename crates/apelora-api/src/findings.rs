//! The table of the verdict's findings. The one in `docs/status.md` is generated from it.

use apelora_fencing::ReasonCode;
use apelora_fencing::reason::ReasonKind;
use apelora_status::network_lease::RENEWAL_TIME;
use apelora_status::text::{ReasonText as _, fill_in_member};
use strum::{EnumString, IntoStaticStr, VariantArray};

use crate::Level;

/// What all findings with one code have in common.
#[derive(Clone, Copy, Debug)]
pub struct FindingKind {
    /// The stable name.
    pub code: &'static str,
    /// The levels that it can have. The first applies unless the verdict chooses another.
    pub levels: &'static [Level],
    /// Whether and when it passes by itself.
    pub passing: Passing,
    /// The text of a link, and its page of the manual. Every finding that can need a person has one.
    pub runbook: Option<(&'static str, &'static str)>,
    /// What is the matter, without names.
    pub cause: &'static str,
    /// What to do if it needs a person. Empty if it never does. `MEMBER` and `INSTANCE` stand for names.
    pub remedy: &'static str,
}

/// Whether normal operation also causes a finding for a while. Messages wait that long, unless it is urgent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Passing {
    /// It is news at once.
    Never,
    /// It may pass within this many seconds, as after a change of leader or a host's return.
    Within(u64),
    /// It passes once the workers have started and checked everything. `setup` and `enable` wait for that.
    AtStart,
    /// It passes once the worker of a new host has reported. `setup --join` waits for that.
    AtJoin,
    /// It passes with a lease agent's next request. Even an urgent message waits for that.
    OnRenewal,
}

impl Passing {
    /// The seconds after which the finding counts as lasting.
    pub const fn secs(self) -> u64 {
        match self {
            Self::Never => 0,
            Self::Within(secs) => secs,
            Self::AtStart | Self::AtJoin => 60,
            Self::OnRenewal => RENEWAL_TIME.as_secs(),
        }
    }
}

macro_rules! findings {
    ($($name:ident, $($level:ident)|+, $passing:expr, $runbook:expr, $cause:literal, $remedy:expr;)+) => {
        /// The code of a finding, unless that is a [`ReasonCode`]. The API has a variant's name in snake case.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, EnumString, IntoStaticStr, VariantArray)]
        #[strum(serialize_all = "snake_case")]
        pub enum FindingCode {
            $(#[doc = $cause] $name,)+
        }

        impl FindingCode {
            /// All codes, in the order of the table.
            pub const ALL: &[Self] = Self::VARIANTS;

            /// Its row of the table.
            pub fn kind(self) -> FindingKind {
                use Passing::*;
                let (levels, passing, runbook, cause, remedy): (&[Level], _, _, _, _) = match self {
                    $(Self::$name => (&[$(Level::$level),+], $passing, $runbook, $cause, $remedy),)+
                };
                FindingKind { code: self.into(), levels, passing, runbook, cause, remedy }
            }
        }
    };
}

findings! {
    MayRunTwice, Down, Never, TWO_COPIES, "A server may still run instances that were moved away.",
        "Power off that server now, or reboot it. If you are sure that no copy runs there: `apelora member dismiss MEMBER`.";
    Silent, Down, Never, FIRST_LOOK, "A server does not answer.", LOOK;
    NotProvenOff, Down, Never, NO_PROOF, "A server has been offline for too long, and is not fenced.",
        "`apelora fence explain MEMBER` shows what blocks fencing.";
    BeingSwitchedOff, Down, Never, FIRST_LOOK, "A server is being fenced.", LOOK;
    RestartingElsewhere, Down, Never, RESTARTS_WAIT, "A server's failover is in progress.", LOOK;
    Unknown, Down, Never, FIRST_LOOK, "A server does not run, and its state is not known.", LOOK;
    ProvenOff, Down | AtRisk, Never, BRING_BACK, "A server is fenced; `down` if instances are.",
        "Repair it and power it on. Apelora never powers a server on.";
    Booting, Down | AtRisk, Never, FIRST_LOOK, "A server may be booting; `down` if instances are.", LOOK;
    Flapping, AtRisk | Down, Never, FLAPPING,
        "A server has failed three times in 15 minutes under this leader; `down` while it is away.",
        "Check its network and its power.";
    PlannedWork, AtRisk | Down, Never, None,
        "A server is evacuated, or locked for work or a repair; `down` if an evacuated one has instances down.", "";
    LockedAndSilent, Down, Never, LOCK,
        "Instances wait for a server that was locked after it had failed, or for ten minutes for any locked server.",
        "If nobody works there, and it is not booting: `apelora member work stop MEMBER --switch-off`. \
         Another user's lock also needs `--note TEXT`.";
    EvacuatedAndSilent, AtRisk, Never, FIRST_LOOK, "An evacuated server without a lock does not answer.",
        "Check it unless that is planned.";
    NotRestored, AtRisk | Down, Never, Some(("Runbook: restore the instances", "runbooks/planned-work#bring-the-instances-back")),
        "A running server is evacuated without a lock or hold, or its evacuation or restore was interrupted; `down` if instances are.",
        "`apelora member work stop MEMBER` restores it. To keep it evacuated, lock it with `apelora member work start MEMBER \
         --reason TEXT`.";
    WorkOverdue, AtRisk, Never, LOCK, "A server's power lock is past its planned end.",
        "`apelora member work stop MEMBER` ends the lock, and `apelora member work start MEMBER \
         --reason TEXT --until TIME` extends it, if its holder runs them. Others end it with `--note TEXT`.";
    LockOverdue, AtRisk, Never, OLD_HOLDS, "In a site without a cluster, a power lock is past its planned end.",
        "Ask whether the work has ended.";
    InstancesStarting, AtRisk, Never, None, "Instances on a running server are in `Error`, or have not started yet.", "";
    InstancesDown, Down, Never, INSTANCE, "Instances on an online server require manual action.",
        "If a start fails, `incus info --show-log INSTANCE` gives the cause.";
    InstancesRestarting, Down, Never, None, "Restarts go on although the server is back.", "";
    NoLeader, Down, AtStart, NO_LEADER, "No worker leads.", "See `systemctl status apelora-worker`.";
    ClusterUnreadable, Down, Within(60), NO_ANSWER, "The cluster is unreachable.",
        "Check the servers' power and network, and run `incus cluster list` on one of them.";
    LeaderChanges, AtRisk | Down, AtStart, None, "Another worker is taking over.", "";
    CannotTell, Unknown, Never, CANNOT_TELL, "The database has no quorum.",
        "Check the status on another host, or reconnect this one to the others.";
    NotCheckedYet, AtRisk, AtStart, None, "A BMC has passed no check yet.", "";
    CheckOverdue, AtRisk, Never, AT_RISK, "A BMC has passed no check for 30 minutes.",
        "Check the worker's log, and try the BMC on its host.";
    UuidNotReadYet, AtRisk, AtStart, None, "A server's hardware UUID has not arrived.", "";
    NotListedYet, AtRisk, AtStart, None, "The list of instances or free memory is 75 s old.", "";
    InventoryStale, AtRisk, Never, AT_RISK, "The list of instances or free memory stays unreadable.",
        "The worker's log says what cannot be read.";
    NoRoom, AtRisk, Never, PLACEMENT, "No other server has room for an instance.",
        "Free memory on the other servers, or add some.";
    NoRestartTarget, AtRisk, Never, PLACEMENT, "No other server may take an instance, as under a placement group.",
        "If an instance need not move, set its cluster.evacuate to stop.";
    UnmanagedNic, AtRisk, Never, Some(("Guide: unmanaged NICs", "recovery#unmanaged-nics")),
        "Only a NIC that Incus does not manage keeps an instance from failing over.",
        "Set its cluster.evacuate to migrate if every server has the NIC's parent, or else to stop.";
    AllImmovable, AtRisk, Never, WHAT_RESTARTS, "None of the instances that run on a server would restart.",
        "Make one of them movable. If they are meant to stay, set their cluster.evacuate to stop.";
    IncusQuorum, AtRisk, Within(60), QUORUM, "Incus would lose the quorum of its voters with a server.",
        "Make at least three members eligible as voters: remove the role database-client, or on LXD add the role \
         control-plane.";
    OnlyOvnDatabase, AtRisk, Never, SERVICES, "One server holds the only OVN database.",
        "Replicate it on three hosts, and name them all in network.ovn.northbound_connection. If no network uses \
         OVN, unset that.";
    OvnQuorum, AtRisk, Never, SERVICES, "The OVN database would have no quorum after a server's failure.",
        "Run the OVN database on three hosts, and name them all in network.ovn.northbound_connection.";
    OnlyLinstorController, AtRisk, Never, SERVICES, "One server holds the only LINSTOR controller.",
        "Move it out of the cluster or let it fail over, and put its new address into \
         storage.linstor.controller_connection.";
    OtherFailure, AtRisk, Never, None, "Another server is failing over, or was fenced a moment ago.", "";
    MayBeSwapped, AtRisk, Never, AT_RISK, "A BMC could be that of an unreachable server.",
        "Bring the other server back, or remove it from the BMC map if it has left the cluster.";
    OnlyWorker, AtRisk, AtJoin, MORE_HOSTS, "A server's failure would end the last worker.",
        "Run a second worker on another host, with a database that both reach, or move Apelora to a host outside the \
         cluster.";
    OnlyDatabase, AtRisk, Within(60), MORE_HOSTS, "A server's failure would end the database.",
        "If the database is replicated, too few of its hosts are connected: `apelora-galera status` names those to join \
         or repair. Otherwise, replicate it with `apelora setup`, or move it to a host outside the cluster. Only if it \
         runs elsewhere, or another tool fails it over, set APELORA_DATABASE_RUNS_ON=none.";
    DatabaseJoining, AtRisk, AtJoin, QUORUM, "A Galera node is still joining, so the database cannot spare another.", "";
    SuccessorLacksCluster, AtRisk, Within(60), AT_RISK, "A worker that could lead next cannot use the cluster.",
        "Check that worker's log, its APELORA_INCUS_URL and its certificates.";
    SuccessorLacksBmc, AtRisk, AtStart, SHARE, "A worker that could lead next cannot use a BMC.", ALIGN;
    SuccessorLacksAgents, AtRisk, Within(60), NETWORK_LEASE, "Too few lease agents answer a worker that could lead next.",
        "See that the worker can read the roster, and reaches the agents' UDP port.";
    BmcMapsDiffer, AtRisk, Never, SHARE,
        "Workers without a shared configuration have different maps, or one lacks a password.", ALIGN;
    ValveClosed, Down, OnRenewal, VALVE, "A server is isolated, because it has lost its network lease.", RECONNECT;
    IncusWaits, Down, OnRenewal, VALVE, "A server's Incus waits for the network lease.", RECONNECT;
    Barred, AtRisk | Down, Never, NETWORK_LEASE,
        "A server is barred; `down` while it is listed as Online, or instances wait for its lock. The sentence says when it reboots.",
        "Release its power lock, end the dry run, or run `reboot -f -n` there.";
    OutlivedBar, AtRisk, Never, NETWORK_LEASE, "A barred server still sends.", "Move its instances away, and reboot it.";
    Arming, AtRisk, AtStart, None, "A server without a BMC is about to arm. After a failure, that takes a minute.", "";
    NotArmed, AtRisk, Within(60), NETWORK_LEASE, "A server without a BMC is not armed.",
        "`apelora network-lease show` says why.";
    BypassesValve, AtRisk, Never, NETWORK_LEASE, "Only a power-off would restart an instance, and no BMC works.",
        "Give the server a BMC that works.";
    NoExclusiveLock, AtRisk, Never, Some(("Guide: Ceph's exclusive lock", "network-lease#a-second-line-cephs-exclusive-lock")),
        "A Ceph pool lacks `exclusive-lock`, so a failover by the network lease can corrupt a disk.",
        "Add that feature to the pool's ceph.rbd.features, and to each existing image.";
    BmcUnusable, AtRisk, Never, CHECK_BMC, "Only its network lease protects a server, because its BMC would fail.",
        "Fix what `apelora bmc check` names.";
    // The leader has waited as long before it calls an agent silent.
    LeaseAgentSilent, AtRisk, Within(30), NETWORK_LEASE, "A lease agent does not answer the worker.",
        "See `systemctl status apelora-lease` there, and open the agents' UDP port.";
    PeersUnheard, AtRisk, Within(60), NETWORK_LEASE, "A lease agent does not answer another.",
        "Open the agents' UDP port between all members.";
    RosterChanging, AtRisk, Within(300), NETWORK_LEASE, "A change of the roster has not ended.",
        "If that was interrupted, run `apelora network-lease enable` or `apelora network-lease disable` again.";
    RosterUnusable, AtRisk, Within(60), NETWORK_LEASE, "The leader cannot read the roster.", "Fix the file on its host.";
    RosterOutdated, AtRisk, Within(300), NETWORK_LEASE, "A server has joined, left or changed its address, or its state is lost or rolled back.",
        "Run `apelora network-lease enable` again.";
    NotJoined, AtRisk, Within(60), ADD_SERVER, "A server has not joined Apelora.", "Run `apelora host add MEMBER`.";
    HostBehind, AtRisk, Within(60), HOSTS, "A host does not use the newest shared configuration.",
        "See `journalctl -u apelora-agent` there.";
    UpgradeFailed, AtRisk, Never, UPGRADE, "The automatic upgrade has failed, so the previous version stays in use.",
        "Fix the cause. The agent tries again every minute.";
    HostEdited, AtRisk, Within(60), HOSTS, "Shared files were edited on a host.",
        "There, `apelora config apply` shares the edits, and `apelora config revert` undoes them.";
    AgentSilent, AtRisk, Within(60), HOSTS, "A host's agent does not report.",
        "Check its service there, and its TCP port.";
    ConfigurationUnavailable, AtRisk, Within(60), HOSTS, "No online host has the newest shared configuration.",
        "Bring back a host that has it, or repeat the changes that the audit trail lists.";
    NoShutdownLock, AtRisk | Protected, Never, ADD_SERVER, "A clean reboot may be powered off.",
        "Let the server join with `apelora host add MEMBER`, and keep apelora-shutdown.service active.";
    TargetFailing, AtRisk, Never, DELIVERY, "Notifications are not being delivered.", "`apelora notify list` says why.";
    BackupFailing, AtRisk, Never, BACKUPS, "The daily backup fails on a host.", "Run it there to see the cause.";
    UnreplicatedBackup, AtRisk, Never, UNREPLICATED, "A returning host saved a backup that may hold lost commits.",
        "Check whether holds or power locks made just before the outage are missing, then move or delete the file.";
    CertificateEnds, AtRisk | Protected, Never, EXPIRY, "A certificate ends within a month.", "Renew it.";
    LastBackup, Protected, Never, None, "The age of the last good backup.", "";
    NoMessageTarget, Protected, Never, None, "No notification target is configured.", "";
    Immovable, Protected, Never, WHAT_RESTARTS, "Instances cannot move.", "";
    LeftStopped, Protected, Never, None, "Instances stay stopped after a failure.", "";
    RecentOutage, Protected, Never, None, "A cluster outage ended within the last 15 minutes.", "";
    InstancesAway, Protected, Never, None, "A server returned within the last week, and its instances have not.", "";
    NeedsBmc, Protected, Never, NETWORK_LEASE, "Only its BMC protects a server: its network lease would fail.", "";
    SingleNetwork, Protected, Never, None, "The network lease has no second network that is known to work.", "";
    Health, Protected, Never, None, "A BMC reports Warning or Critical.", "";
    UuidUnverified, Protected, Never, None, "Swapped BMCs would go unnoticed.", "";
    UptimeUnreadable, Protected, Never, None, "A reboot would go unnoticed. It also names LXD 5.0's limits.", "";
    MemoryUnreadable, Protected, Never, None, "A lack of room would go unnoticed.", "";
    NoNode, Protected, Never, NODE, "A server has no node, so it cannot be locked.", "";
    NotAMember, Protected, Never, ADD_BMC, "The BMC map has a name that the cluster lacks.", "";
    HostAway, Protected, Never, None, "A host has missed a change.", "";
    OtherVersion, Protected, Never, UPGRADE, "A host has another version of Apelora than the one in use.",
        "Install the same package on all hosts.";
    HostLeft, Protected, Never, REPLACE, "A host has left the cluster.", "";
    DatabaseHostUnknown, Protected, Never, None, "The database's address is taken to be outside the cluster.", "";
    StorageLeases, Protected, Never, STORAGE_LEASES, "Storage leases would not work as configured.", "";
    HoldsOverdue, Protected, Never, None, "In a site without a cluster, holds are past their planned end.", "";
}

const LOOK: &str = "`apelora member show MEMBER` says what Apelora waits for.";
const ALIGN: &str = "Join the hosts with tokens from `apelora host add NAME`. If no host shares its configuration yet, \
                     run `apelora config share` on the one with the right map. If you manage the files yourself, copy \
                     the map and the passwords.";
const RECONNECT: &str = "Start the other members' agents, and let them reach each other at their UDP port. If that \
                         cannot be done, `apelora network-lease open-valve` overrides this. Follow its warning, which \
                         is about every member.";

type Link = Option<(&'static str, &'static str)>;

const TWO_COPIES: Link = Some(("Runbook: two copies", "runbooks/night#danger-an-instance-may-run-twice"));
const FIRST_LOOK: Link = Some(("Runbook: first look", "runbooks/night#first-look"));
const NO_PROOF: Link = Some(("Runbook: not fenced", "runbooks/night#a-member-is-silent-and-not-proven-off"));
const BRING_BACK: Link = Some(("Runbook: bring it back", "runbooks/night#bring-a-failed-server-back"));
const FLAPPING: Link = Some(("Runbook: it keeps failing", "runbooks/night#a-member-keeps-failing"));
const INSTANCE: Link =
    Some(("Runbook: instance down", "runbooks/night#an-instance-is-down-on-a-running-server"));
const NO_LEADER: Link = Some(("Runbook: no worker leads", "runbooks/night#no-worker-leads"));
const NO_ANSWER: Link = Some(("Runbook: no answer", "runbooks/night#the-cluster-does-not-answer"));
const VALVE: Link = Some(("Runbook: isolated server", "runbooks/night#a-valve-is-closed"));
const WRONG_BMC: Link = Some(("Runbook: the wrong BMC", "runbooks/night#a-bmc-belongs-to-another-server"));
const LOCK: Link = Some(("Runbook: somebody else's lock", "runbooks/planned-work#somebody-elses-lock"));
const AT_RISK: Link = Some(("Runbook: not protected", "runbooks/night#a-running-server-is-not-protected"));
const CANNOT_TELL: Link = Some(("Runbook: status unknown", "runbooks/night#the-verdict-cannot-tell"));
const ADD_BMC: Link = Some(("Guide: connect a BMC", "bmcs#add-a-bmc"));
const CHECK_BMC: Link = Some(("Guide: check the BMCs", "bmcs#check-the-bmcs"));
const NODE: Link = Some(("Guide: connect a server to its node", "bmcs#the-bmc-map"));
const MORE_HOSTS: Link = Some(("Guide: set up more hosts", "setup"));
const SHARE: Link =
    Some(("Guide: share the configuration", "hosts#enable-shared-configuration-on-an-existing-installation"));
const ADD_SERVER: Link = Some(("Guide: add a server", "hosts#add-a-server"));
const HOSTS: Link = Some(("Guide: the hosts", "hosts#when-a-host-is-away"));
const REPLACE: Link = Some(("Guide: replace a server", "hosts#replace-remove-grow"));
const UPGRADE: Link = Some(("Guide: upgrade", "install#upgrades"));
const BACKUPS: Link = Some(("Guide: backups", "install#backups"));
const UNREPLICATED: Link =
    Some(("Runbook: lost commits", "runbooks/site-outage#a-backup-may-hold-lost-commits"));
const EXPIRY: Link = Some(("Guide: certificates", "security#what-expires"));
const DELIVERY: Link = Some(("Guide: notifications", "messages#delivery"));
const OLD_HOLDS: Link = Some(("Guide: forgotten holds", "holds#find-forgotten-holds"));
const NETWORK_LEASE: Link = Some(("Guide: the network lease", "network-lease#what-the-verdict-reports"));
const STORAGE_LEASES: Link = Some(("Storage leases", "storage-leases"));
const WHAT_RESTARTS: Link = Some(("What restarts", "recovery#what-restarts"));
const PLACEMENT: Link = Some(("Where instances go", "recovery#where-instances-go"));
const SERVICES: Link = Some(("Guide: OVN and LINSTOR", "recovery#ovn-and-linstor"));
const QUORUM: Link = Some(("Guide: quorum", "status#quorum"));
const RESTARTS_WAIT: Link = Some(("When restarts wait", "recovery#when-restarts-wait"));

impl FindingKind {
    /// The remedy, with the name of `member` in its commands.
    pub fn remedy_for(&self, member: &str) -> String {
        fill_in_member(self.remedy, member)
    }

    /// Looks a code up.
    pub fn of(code: &str) -> Option<Self> {
        code.parse().map(FindingCode::kind).or_else(|_| code.parse().map(Self::refusal)).ok()
    }

    /// The finding that a guard or a BMC check leaves a server unprotected.
    pub fn refusal(reason: ReasonCode) -> Self {
        let runbook = match reason {
            ReasonCode::HardwareMismatch | ReasonCode::Distrusted => WRONG_BMC,
            ReasonCode::NotMapped | ReasonCode::MappingInvalid => ADD_BMC,
            ReasonCode::DryRun => Some(("Guide: protect a cluster", "protect")),
            _ if reason.kind() == ReasonKind::Bmc => Some(("Reason codes", "reasons#the-bmc")),
            _ => Some(("Reason codes", "reasons")),
        };
        let passing = if reason == ReasonCode::ViewDisagrees { Passing::Within(60) } else { Passing::Never };
        let (cause, remedy) = (reason.sentence(), reason.remedy());
        Self { code: reason.as_str(), levels: &[Level::AtRisk], passing, runbook, cause, remedy }
    }
}

impl PartialEq<FindingCode> for String {
    fn eq(&self, code: &FindingCode) -> bool {
        self == <&str>::from(code)
    }
}

#[cfg(test)]
mod tests;
