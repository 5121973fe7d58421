//! Builds the input of a decision ([`World`]) from the results of a pass.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use apelora_fencing::bmc_map::{MapEntry, MapState};
use apelora_fencing::cluster_view::{ClusterView, ListedMember, ListedStatus, SecondView};
use apelora_fencing::decision_input::{
    BmcPause, HardwareMatch, LastSignOfLife, LeaderLeaseFacts, MemberFacts, ViewFacts, World,
};
use apelora_fencing::identity::SystemUuid;
use apelora_fencing::stored_rows::{MemberRow, StoredState};
use apelora_fencing::{BootTime, MemberName};

use crate::event::{Pass, Stranded};
use crate::login_backoff::LoginBackoff;
use crate::member_tracker::MemberTracker;
use crate::supervisor::SupervisorSettings;

/// The supervisor's own state and settings, which are combined with a [`Pass`] to build a [`World`].
pub(crate) struct WorldInputs<'a> {
    pub(crate) now: BootTime,
    pub(crate) fence_after: Duration,
    pub(crate) boot_time: Duration,
    pub(crate) settings: &'a SupervisorSettings,
    pub(crate) tracker: &'a MemberTracker,
    pub(crate) logins: &'a LoginBackoff,
    pub(crate) leader_lease_left: Duration,
    /// The member whose power-off record is open, according to the database or to this leader's memory.
    pub(crate) open: Option<MemberName>,
}

/// Builds the [`World`] from a pass, the database rows and the leader's in-memory state.
pub(crate) fn build_world(pass: &Pass, stored: &StoredState, inputs: &WorldInputs<'_>) -> World {
    let view = pass.view.as_ref().ok();
    let listed = view.map_or(&[][..], |v| v.members());
    let mut names: BTreeSet<&MemberName> = listed.iter().map(|l| &l.name).collect();
    if let MapState::Valid(map) = &pass.map {
        names.extend(map.iter().map(|(name, _)| name));
    }
    if view.is_none() {
        names.extend(stored.members.keys());
    }
    let witness = view.and_then(|v| pass.second.witness(v));
    let reported = reported_hardware(view, stored);
    let shared = shared_hardware(&reported);
    // Both lists are sorted by name, so one walk over them is enough.
    let mut listed = listed.iter().peekable();
    let members = names.into_iter().map(|name| {
        let listed = listed.next_if(|l| l.name == *name);
        let (row, entry) = (stored.members.get(name), pass.map.entry(name));
        let mut facts = member_facts(name, listed, entry, row, inputs);
        facts.second_view_agrees = witness.is_some_and(|w| w.status(name) == facts.status.as_ref());
        let own_uuid = row.and_then(|row| row.hardware);
        let compared = compare_hardware(own_uuid.filter(|own_uuid| !shared.contains(own_uuid)), entry);
        // Even if this member's UUID is unknown, its map entry is wrong if another member reports the mapped
        // UUID.
        let belongs_to_other = compared == HardwareMatch::Unverified
            && entry.and_then(|entry| entry.identity.uuid()).is_some_and(|mapped| {
                let mut others =
                    reported.iter().filter(|(other, uuid)| *other != name && !shared.contains(uuid));
                others.any(|(_, uuid)| uuid.could_be(mapped))
            });
        facts.hardware = if belongs_to_other { HardwareMatch::Different } else { compared };
        facts.stranded = pass.stranded.get(name) == Some(&Stranded::NoRestart);
        facts.targets_unread = pass.stranded.get(name) == Some(&Stranded::TargetsUnread);
        with_last_send(facts, stored, row, entry)
    });
    World {
        fence_after: inputs.fence_after,
        view: ViewFacts {
            readable: view.is_some(),
            responder_online: view.is_some_and(ClusterView::responder_is_alive),
            leader_online: view.is_some_and(ClusterView::leader_is_alive),
            healing: pass.healing,
        },
        lease: LeaderLeaseFacts { held: true, remaining: inputs.leader_lease_left },
        mapping_valid: pass.map != MapState::Invalid,
        open: inputs.open.clone(),
        history_gap: stored.history_gap,
        failure_domain_rule: inputs.settings.failure_domain_rule,
        // The setting applies only if there is no second view. If there is one, it must agree with the first.
        single_view: inputs.settings.single_view && pass.second == SecondView::Missing,
        verified_only: inputs.settings.verified_only,
        shutdown_timeout: pass.shutdown_timeout,
        connection: pass.connection,
        members: members.collect(),
    }
}

fn member_facts(
    name: &MemberName,
    listed: Option<&ListedMember>,
    entry: Option<&Arc<MapEntry>>,
    row: Option<&MemberRow>,
    inputs: &WorldInputs<'_>,
) -> MemberFacts {
    let tracked = inputs.tracker.members.get(name);
    let offline_for = tracked.and_then(|t| t.offline_since).zip(inputs.tracker.series_view_at);
    let age =
        |at: BootTime| inputs.tracker.series_view_at.map_or(Duration::ZERO, |view_at| view_at.since(at));
    let has_tried_login = tracked.is_some_and(|t| t.attempts.has_tried_login);
    let login_pause =
        entry.filter(|_| has_tried_login).and_then(|entry| inputs.logins.pause(entry, inputs.now));
    let pause = login_pause.or_else(|| tracked?.bmc_pause.filter(|(_, until)| inputs.now < *until));
    let is_evacuated = listed.is_some_and(|l| matches!(l.status, ListedStatus::Moved(_)));
    MemberFacts {
        failure_domain: listed.and_then(|l| l.failure_domain.clone()),
        offline_for: offline_for.map(|(since, view_at)| view_at.since(since)),
        mapped: entry.is_some(),
        lab_refused: entry.is_some() && !inputs.settings.may_use(entry),
        own_host: inputs.settings.own_host.as_ref() == Some(name),
        ever_online: row.is_some_and(|r| r.incarnation.0 > 0),
        proof: row.and_then(MemberRow::valid_proof).map(|p| p.kind),
        power_locked: row.is_some_and(|r| r.is_kept_on(inputs.boot_time)),
        under_work: row.is_some_and(|r| r.power_locked && r.shutdown_lock.is_none())
            && !tracked.is_some_and(|t| t.has_failed_unlocked || t.has_announced_shutdown()),
        disable_power_off: row.is_some_and(|r| r.disable_power_off),
        life: tracked.and_then(|t| t.life).map(|(sign, at)| LastSignOfLife { sign, age: age(at) }),
        silent_for: is_evacuated.then(|| inputs.tracker.silent_since(name)).flatten().map(age),
        distrusted: row.is_some_and(|r| r.distrusted),
        hardware_unread: row
            .is_some_and(|r| r.incarnation.0 > 0 && r.hardware.is_none() && !r.has_hardware_answer),
        boot_left: row.and_then(|r| r.boot.time_left(inputs.boot_time)),
        port_left: tracked.and_then(|t| t.late_left(inputs.now)),
        bmc_pause: pause.map(|(reason, until)| BmcPause { reason, left: until.since(inputs.now) }),
        ..MemberFacts::new(name.clone(), listed.map(|l| l.status.clone()))
    }
}

/// Returns the stored hardware UUID of each member that still belongs to the cluster.
fn reported_hardware<'a>(
    view: Option<&ClusterView>,
    stored: &'a StoredState,
) -> Vec<(&'a MemberName, SystemUuid)> {
    let is_member = |name: &MemberName| view.is_none_or(|view| view.listed(name).is_some());
    let members = stored.members.iter().filter(|(name, _)| is_member(name));
    members.filter_map(|(name, row)| Some((name, row.hardware?))).collect()
}

/// Hardware UUIDs that more than one member reports. Such a UUID cannot identify a member.
fn shared_hardware(reported: &[(&MemberName, SystemUuid)]) -> BTreeSet<SystemUuid> {
    let mut seen = BTreeSet::new();
    reported.iter().map(|(_, uuid)| *uuid).filter(|uuid| !seen.insert(*uuid)).collect()
}

/// Returns the hardware UUID that `member` reports, if another member reports it too.
pub(crate) fn cloned_uuid(
    view: &ClusterView,
    stored: &StoredState,
    member: &MemberName,
) -> Option<SystemUuid> {
    let own = stored.members.get(member)?.hardware?;
    shared_hardware(&reported_hardware(Some(view), stored)).contains(&own).then_some(own)
}

/// Compares a member's self-reported hardware UUID to the one in the BMC map.
fn compare_hardware(own_uuid: Option<SystemUuid>, entry: Option<&Arc<MapEntry>>) -> HardwareMatch {
    let Some(entry) = entry else { return HardwareMatch::Unverified };
    match (own_uuid, entry.identity.uuid()) {
        // Lab VMs are identified by name.
        (_, None) => HardwareMatch::Verified,
        (None, Some(_)) => HardwareMatch::Unverified,
        (Some(own_uuid), Some(mapped)) if own_uuid.could_be(mapped) => HardwareMatch::Verified,
        (Some(_), Some(_)) => HardwareMatch::Different,
    }
}

/// Fills in the latest power-off that was sent to this member.
///
/// Power-offs are matched by member name or by hardware UUID, so a renamed member is still recognized.
fn with_last_send(
    mut facts: MemberFacts,
    stored: &StoredState,
    row: Option<&MemberRow>,
    entry: Option<&Arc<MapEntry>>,
) -> MemberFacts {
    let uuid = entry.and_then(|e| e.identity.uuid());
    let sends = stored.sends.iter().filter(|s| s.member == facts.name || (uuid.is_some() && s.uuid == uuid));
    // Skip the power-off in progress. It counts as sent once its permit is committed, so the loop guard
    // would otherwise cancel it.
    facts.last_send = sends.filter(|s| !s.open && !s.is_refused).map(|s| s.age).min();
    let online = row.and_then(|r| r.last_online);
    let since = |age: Option<Duration>| age.zip(online).is_some_and(|(age, online)| online < age);
    facts.online_since_send = since(facts.last_send);
    facts.online_since_gap = since(stored.history_gap);
    facts
}
