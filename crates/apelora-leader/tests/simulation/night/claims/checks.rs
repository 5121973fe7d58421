//! For each finding, what must be so in the simulated world, or why that world cannot cause it.

#![expect(
    clippy::redundant_closure_for_method_calls,
    reason = "a method is not generic over the lifetime of its `World`"
)]

use apelora_api::FindingCode;
use apelora_fencing::ReasonCode;
use apelora_fencing::cluster_view::{Healing, NewConnection};
use apelora_fencing::stored_rows::MemberRow;

use self::Check::{Impossible, Instances, Members, Site};
use super::world::World;
use crate::night::chassis::Chassis;
use crate::night::promises::TIME_TO_NOTICE;
use crate::night::server::{BmcBehaviour, Daemon};
use crate::night::site::ms;

const MINUTE: u64 = 60_000;

/// What a finding asserts.
#[derive(Clone, Copy)]
pub(super) enum Check {
    /// This holds for the site as a whole.
    Site(fn(&World<'_>) -> bool),
    /// This holds for each of the finding's members.
    Members(fn(&World<'_>, usize) -> bool),
    /// This holds for each instance that the finding's first sentence names.
    Instances(fn(&World<'_>, usize) -> bool),
    /// The simulation lacks the cause, as the text explains. A night fails if the finding appears all the same.
    Impossible(&'static str),
}

/// Returns every code that a finding can have, with its check.
pub(super) fn all() -> impl Iterator<Item = (&'static str, Check)> {
    let refusals = ReasonCode::ALL.iter().filter(|reason| reason.as_str().parse::<FindingCode>().is_err());
    let table = FindingCode::ALL.iter().map(|code| (code.kind().code, of_finding(*code)));
    table.chain(refusals.map(|reason| (reason.as_str(), of_refusal(*reason))))
}

#[deny(clippy::wildcard_enum_match_arm, reason = "a new finding needs a check or a reason of its own")]
fn of_finding(code: FindingCode) -> Check {
    use FindingCode as C;
    match code {
        // Servers that have failed, or are in planned work.
        C::MayRunTwice => Members(|it, n| {
            let mut taken = it.guests().filter(|g| it.old_servers(*g).any(|old| old == n));
            let is_boot_hidden = it.now < it.night.site.no_uptime_until || !it.has_inventory(n);
            !it.has_row(n, MemberRow::is_proven_off)
                && taken
                    .any(|g| is_boot_hidden || it.has_outlived_move(n) || it.guest(g).runs_on.contains(&n))
        }),
        C::Silent => Members(|it, n| it.is_silent(n)),
        C::NotProvenOff => Members(|it, n| it.is_silent(n) && !it.has_row(n, MemberRow::is_proven_off)),
        C::BeingSwitchedOff => Members(|it, n| it.is_being_stopped(n)),
        C::RestartingElsewhere => Members(|it, n| it.is_stopped(n) && it.has_restarts_left(n)),
        C::ProvenOff => Members(|it, n| it.is_stopped(n)),
        C::Booting => Members(|it, n| {
            let has_stopped_daemon = it.server(n).daemon != Daemon::Up;
            it.is_silent(n)
                && (it.server(n).on_at > 0 || has_stopped_daemon || it.history.may_have_rebooted.contains(&n))
        }),
        C::Flapping => Members(|it, n| it.failures(n, 15 * MINUTE) >= 3),
        C::PlannedWork => Members(|it, n| it.is_locked(n) || it.server(n).evacuated),
        C::LockedAndSilent => Members(|it, n| {
            let is_overdue = it.now + TIME_TO_NOTICE >= it.server(n).heartbeat + 10 * MINUTE;
            it.is_locked(n) && (is_overdue || it.history.failed.contains(&n))
        }),
        C::NotRestored => Members(|it, n| it.server(n).evacuated),
        C::EvacuatedAndSilent => {
            Members(|it, n| it.server(n).evacuated && !it.server(n).answers(it.now) && !it.is_locked(n))
        }
        C::OtherFailure => Members(|it, n| {
            it.others(n).any(|other| it.is_silent(other))
                || it.servers().any(|any| it.is_being_stopped(any))
                || it.guests().any(|g| it.is_restarting(g))
        }),

        // Instances.
        C::InstancesStarting => Instances(|it, g| it.is_down(g)),
        C::InstancesDown => Instances(|it, g| it.is_down(g) || it.is_given_up(g)),
        C::InstancesRestarting => Instances(|it, g| it.is_restarting(g)),
        C::InstancesAway => Instances(|it, g| it.old_servers(g).any(|n| it.night.site.is_connected(n))),
        C::NoRoom => Instances(|it, g| it.is_tied(g, |own| own.is_vm) && !it.has_ample_room(g)),
        C::NoRestartTarget => Instances(|it, g| it.targets(g).next().is_none()),
        C::Immovable | C::AllImmovable => Instances(|it, g| it.is_tied(g, |own| !own.shared_storage)),
        C::LeftStopped => Instances(|it, g| it.guest(g).settings.autostart == Some(false)),

        // The workers, and what they can read.
        C::NoLeader | C::LeaderChanges => Site(|it| !it.is_led()),
        C::ClusterUnreadable => Site(|it| !it.night.site.is_readable(it.now)),
        C::RecentOutage => Site(|it| it.was_unwatched_within(15 * MINUTE)),
        C::OnlyWorker => Members(|it, n| it.successors(n).next().is_none()),
        C::NoShutdownLock => {
            Members(|it, n| !it.has_worker(n) && it.others(n).any(|other| it.has_worker(other)))
        }
        C::NotListedYet => Members(|it, n| !it.is_led() || !it.has_inventory(n) || it.is_silent(n)),
        C::InventoryStale => Members(|it, n| !it.has_inventory(n)),
        C::UptimeUnreadable => {
            Members(|it, n| !it.night.site.reports_uptimes || !it.server(n).answers(it.now))
        }
        C::MemoryUnreadable => Members(|it, n| !it.has_inventory(n)),
        C::StorageLeases => Site(|it| {
            let site = &it.night.site;
            (site.takes_over_locks && site.takeover_limit.is_some())
                || site.servers.iter().any(|server| server.is_declared_dead)
        }),

        // BMCs.
        C::NotCheckedYet => Members(|it, n| it.has_bmc(n) && !it.is_bmc_checked(n)),
        C::CheckOverdue => Members(|it, n| it.is_bmc_unread_since(n, it.now.saturating_sub(30 * MINUTE))),
        C::UuidNotReadYet => Members(|it, n| it.is_uuid_unread(n)),
        C::UuidUnverified => Members(|it, n| it.is_uuid_unverified(n)),
        C::MayBeSwapped => Members(|it, n| {
            let is_in_doubt = |n| it.is_uuid_unverified(n) || it.is_swapped(n) || !it.has_bmc(n);
            is_in_doubt(n) && it.others(n).any(|other| is_in_doubt(other) && it.is_silent(other))
        }),
        C::BmcUnusable => Members(|it, n| (it.has_bmc(n) || it.is_map_invalid()) && !it.has_usable_bmc(n)),

        // The network lease.
        C::ValveClosed => Members(|it, n| it.server(n).powered && it.server(n).is_shut(it.now)),
        C::IncusWaits => Members(|it, n| it.server(n).powered && it.server(n).is_incus_held),
        C::Barred => Members(|it, n| it.has_lease(|lease| lease.is_barred(n)) && it.is_stopped(n)),
        C::OutlivedBar => Members(|it, n| it.has_lease(|lease| lease.is_barred(n)) && !it.is_stopped(n)),
        // A new leader cannot bar anybody until it has asked the agents.
        C::Arming | C::NotArmed => Members(|it, n| !it.has_bmc(n) && (it.is_unarmed(n) || !it.is_led())),
        C::BypassesValve => Instances(|it, g| {
            it.is_tied(g, |own| own.valve_gap.is_some()) && !it.has_usable_bmc(it.guest(g).location)
        }),
        C::NeedsBmc => Members(|it, n| {
            let has_gap = it.guests_on(n).any(|guest| guest.settings.valve_gap.is_some());
            (it.has_bmc(n) || it.is_map_invalid())
                && (has_gap || it.is_unarmed(n) || it.lacks_successor_with_agents(n))
        }),
        C::SuccessorLacksAgents => Members(|it, n| it.lacks_successor_with_agents(n)),
        C::LeaseAgentSilent => {
            Members(|it, n| it.has_lease(|lease| !lease.reports_to(it.night, it.night.leader(), n)))
        }
        C::PeersUnheard => Members(|it, n| it.has_lease(|lease| !lease.hears_all_peers(it.night, n))),
        C::RosterChanging => Members(|it, n| it.has_lease(|lease| lease.is_roster_changing(n))),
        C::RosterOutdated => Site(|it| it.has_lease(|lease| !it.servers().all(|n| lease.is_enrolled(n)))),
        C::SingleNetwork => {
            Site(|it| it.has_lease(|lease| lease.shared.members.iter().all(|own| own.addresses.len() == 1)))
        }

        C::Unknown => Impossible("the cluster lists only states that this version knows"),
        C::NotAMember => Impossible("the BMC map is made from the members, and none leaves the cluster"),
        C::WorkOverdue => Impossible("a lock is a flag without a planned end"),
        C::LockOverdue | C::HoldsOverdue => Impossible("every site has a cluster"),
        C::CannotTell => {
            Impossible("no verdict is made without the database, and the report is always readable")
        }
        C::OtherVersion | C::UpgradeFailed => Impossible("all hosts have one version"),
        C::UnmanagedNic => Impossible("the instances have no NICs"),
        C::IncusQuorum => Impossible("the member list has no voter roles"),
        C::OnlyOvnDatabase | C::OvnQuorum | C::OnlyLinstorController => {
            Impossible("the cluster has neither OVN nor LINSTOR")
        }
        C::OnlyDatabase | C::DatabaseJoining | C::DatabaseHostUnknown => {
            Impossible("the database has no host and no address")
        }
        C::SuccessorLacksCluster => Impossible("a worker that does not lead never asks the cluster"),
        C::SuccessorLacksBmc | C::BmcMapsDiffer => Impossible("both workers use one map and one password"),
        C::NoExclusiveLock => Impossible("the storage pools have no settings"),
        C::RosterUnusable => Impossible("the roster is a value, and no file is parsed"),
        C::NotJoined
        | C::HostBehind
        | C::HostEdited
        | C::AgentSilent
        | C::ConfigurationUnavailable
        | C::HostAway
        | C::HostLeft => Impossible("no host has an agent or a shared configuration"),
        C::TargetFailing | C::NoMessageTarget => {
            Impossible("there is always a target, and it gets every message")
        }
        C::BackupFailing | C::UnreplicatedBackup | C::LastBackup => Impossible("no backup is ever made"),
        C::CertificateEnds => Impossible("no certificate has a date"),
        C::Health => Impossible("the BMCs report only identity and power"),
        C::NoNode => Impossible("every member keeps the one node that it is given"),
    }
}

/// The check of the finding that a guard or a BMC leaves a running member unprotected.
fn of_refusal(reason: ReasonCode) -> Check {
    use ReasonCode as R;
    match reason {
        R::NotMinority => Members(|it, n| {
            2 * it.others(n).filter(|other| it.is_in_service(*other)).count() <= it.servers().len()
        }),
        R::ViewDisagrees => Members(|it, n| {
            it.now < it.night.site.single_view_until
                // The list may come from a member that is not listed as Online itself.
                || it.servers().any(|any| it.night.site.is_connected(any) && it.failures(any, 1_000) > 0)
                || it.others(n).filter(|other| it.is_in_service(*other)).count() < 2
        }),
        R::NoNewConnection => Site(|it| it.night.site.connection(it.now) == NewConnection::Fails),
        R::ClusterCertificate => Site(|it| it.night.site.connection(it.now) == NewConnection::Certificate),
        R::IncusHealingOn => Site(|it| it.night.site.healing != Healing::Off),
        R::DryRun => Site(|it| it.night.is_dry_run || it.night.store.enabled == Some(false)),
        R::HistoryLost => Site(|it| {
            it.night.store.history_gap_at.is_some_and(|at| it.night.db_now() < at + ms(10 * MINUTE))
        }),
        R::MappingInvalid => Site(|it| it.is_map_invalid()),
        R::NotMapped => Members(|it, n| !it.has_bmc(n)),
        R::PowerOffDisabled => Members(|it, n| it.has_row(n, |row| row.disable_power_off)),
        R::PowerLocked => Members(|it, n| it.is_locked(n)),
        R::PoweredOffRecently => {
            Members(|it, n| it.bmc(n).power_off_requests > 0 && it.failures(n, 10 * MINUTE) > 0)
        }
        R::Distrusted => Members(|it, n| it.has_row(n, |row| row.distrusted)),
        R::HardwareMismatch => Members(|it, n| it.is_swapped(n)),
        R::HardwareUnverified => Members(|it, n| it.is_uuid_unverified(n)),
        R::HardwareUnread => Members(|it, n| it.is_uuid_unread(n)),
        R::BmcUnreachable => Members(|it, n| it.is_bmc_unread_since(n, it.bmc(n).bmc_away_until)),
        R::Credential => {
            Members(|it, n| it.bmc(n).bmc == BmcBehaviour::Rejects || it.bmc(n).refused_logins > 0)
        }
        R::Deadline => Members(|it, n| it.bmc(n).bmc_delay > 0),
        R::UuidMismatch => Members(|it, n| it.bmc(n).bmc == BmcBehaviour::Stranger),
        R::ResetNotOffered => Members(|it, n| it.bmc(n).bmc == BmcBehaviour::CannotSwitch),
        R::ChassisUnreadable => Members(|it, n| it.bmc(n).chassis == Chassis::Unreadable),
        _ => Impossible("no simulated fault gives a running member this reason"),
    }
}
