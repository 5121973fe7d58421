//! The simulated world, in the terms that findings use. Nothing here reads a leader's memory or its status document.
//!
//! `n` is the index of a server, and `g` that of an instance. Times are in milliseconds.

use std::collections::BTreeSet;
use std::ops::Range;

use apelora_fencing::bmc_map::MapState;
use apelora_fencing::cluster_view::ListedStatus;
use apelora_fencing::restart_plan::Instance;
use apelora_fencing::stored_rows::{MemberColumns, MemberRow, StoredState};

use super::has_open_record;
use crate::night::chassis::Chassis;
use crate::night::excuses::Testimony;
use crate::night::instances::Guest;
use crate::night::network_lease::NetworkLease;
use crate::night::promises::TIME_TO_NOTICE;
use crate::night::server::{BmcBehaviour, Server};
use crate::night::workers::Night;

/// How long a new leader may take for its first readings.
const FIRST_READINGS: u64 = 10_000;

/// What has happened earlier in a night, and the site does not remember.
#[derive(Debug, Default)]
pub(super) struct History {
    /// For each server, the periods in which it was silent.
    silences: Vec<Vec<Range<u64>>>,
    /// The servers that have been without a lock during their current silence.
    pub(super) failed: BTreeSet<usize>,
    /// When no leader last saw the cluster.
    unwatched_at: Option<u64>,
    /// The servers that may have rebooted unseen: under a lock, together with half of all, or while nobody watched.
    pub(super) may_have_rebooted: BTreeSet<usize>,
    /// The records that were opened since the look before the latest. One may be open for only a moment.
    new_records: Range<usize>,
    recorded_at: u64,
}

impl History {
    pub(super) fn record(&mut self, night: &Night) {
        let (now, before) = (night.now, std::mem::replace(&mut self.recorded_at, night.now));
        self.silences.resize(night.site.servers.len(), Vec::new());
        self.failed.retain(|n| is_silent(night, *n));
        for (n, silences) in self.silences.iter_mut().enumerate().filter(|(n, _)| is_silent(night, *n)) {
            if !is_locked(night, n) {
                self.failed.insert(n);
            }
            match silences.last_mut().filter(|latest| latest.end == before) {
                Some(latest) => latest.end = now,
                None => silences.push(now..now),
            }
        }
        if now > 0 && !(night.site.is_readable(now) && night.db_is_up() && night.leader().is_some()) {
            self.unwatched_at = Some(now);
        }
        let all = 0..night.site.servers.len();
        let silent = all.clone().filter(|n| is_silent(night, *n)).count();
        let is_outage = self.unwatched_at == Some(now) || 2 * silent >= all.len();
        self.may_have_rebooted.extend(all.filter(|n| is_outage || is_locked(night, *n)));
        self.new_records = self.new_records.end..night.store.records.len();
    }
}

fn is_locked(night: &Night, n: usize) -> bool {
    night.store.members.get(&night.site.servers[n].name).is_some_and(MemberColumns::is_locked)
}

fn is_silent(Night { site, now, .. }: &Night, n: usize) -> bool {
    !site.is_connected(n) || site.status(n, *now) == ListedStatus::Offline || *now < site.skewed_until
}

/// One moment of a night.
pub(super) struct World<'a> {
    pub(super) night: &'a Night,
    pub(super) history: &'a History,
    pub(super) now: u64,
    stored: StoredState,
}

impl<'a> World<'a> {
    pub(super) fn new(night: &'a Night, history: &'a History) -> Self {
        Self { night, history, now: night.now, stored: night.store.read(night.db_now()) }
    }

    pub(super) fn servers(&self) -> Range<usize> {
        0..self.night.site.servers.len()
    }

    pub(super) fn others(&self, n: usize) -> impl Iterator<Item = usize> {
        self.servers().filter(move |other| *other != n)
    }

    pub(super) fn guests(&self) -> Range<usize> {
        0..self.night.guests.all.len()
    }

    pub(super) fn guests_on(&self, n: usize) -> impl Iterator<Item = &Guest> {
        self.night.guests.all.iter().filter(move |guest| guest.location == n)
    }

    pub(super) fn server(&self, n: usize) -> &Server {
        &self.night.site.servers[n]
    }

    pub(super) fn guest(&self, g: usize) -> &Guest {
        &self.night.guests.all[g]
    }

    pub(super) fn has_row(&self, n: usize, holds: impl FnOnce(&MemberRow) -> bool) -> bool {
        self.stored.members.get(&self.server(n).name).is_some_and(holds)
    }

    pub(super) fn has_lease(&self, holds: impl FnOnce(&NetworkLease) -> bool) -> bool {
        self.night.network_lease.as_deref().is_some_and(holds)
    }

    pub(super) fn is_unarmed(&self, n: usize) -> bool {
        self.has_lease(|lease| !lease.is_armed(self.night, n))
    }

    /// Whether the server sends no heartbeats, or some member lists it as Offline.
    pub(super) fn is_silent(&self, n: usize) -> bool {
        is_silent(self.night, n)
    }

    /// How many failures of the server reach into the last `period`.
    pub(super) fn failures(&self, n: usize, period: u64) -> usize {
        self.history.silences[n].iter().filter(|silence| self.now <= silence.end + period).count()
    }

    pub(super) fn is_in_service(&self, n: usize) -> bool {
        !self.is_silent(n) && !self.server(n).evacuated
    }

    /// Whether the server runs no instance, or sends nothing.
    pub(super) fn is_stopped(&self, n: usize) -> bool {
        !self.server(n).runs(self.now) || self.server(n).is_shut(self.now)
    }

    pub(super) fn is_locked(&self, n: usize) -> bool {
        is_locked(self.night, n)
    }

    /// Whether a power-off or a bar of the server is under way.
    pub(super) fn is_being_stopped(&self, n: usize) -> bool {
        let mut new = self.night.store.records.iter().skip(self.history.new_records.start);
        has_open_record(self.night, n)
            || new.any(|record| record.member == self.server(n).name)
            || (self.has_lease(|lease| lease.is_barred(n)) && !self.has_row(n, MemberRow::is_proven_off))
    }

    /// Whether the server's present kernel was up before an instance was moved away from it.
    pub(super) fn has_outlived_move(&self, n: usize) -> bool {
        let server = self.server(n);
        let own = self.night.tables.restarts.iter().filter(|(key, _)| key.member == server.name);
        let mut ages = own.filter_map(|(_, (_, _, moved_at))| Some(self.now.saturating_sub((*moved_at)?)));
        server.is_up(self.now) && ages.any(|age| server.uptime(self.now) >= age)
    }

    /// When the worker that holds the leader lease was elected, if it runs and has its database.
    fn elected_at(&self) -> Option<u64> {
        let worker = &self.night.workers[self.night.leader()?];
        (worker.epoch == self.night.store.lease.epoch && self.night.db_is_up()).then_some(worker.elected_at)
    }

    /// Whether the cluster was unwatched within `period`, not counting a new leader's first readings.
    pub(super) fn was_unwatched_within(&self, period: u64) -> bool {
        self.history.unwatched_at.is_some_and(|at| self.now <= at + FIRST_READINGS + period)
    }

    /// Whether a worker leads, and has had the time for its first readings.
    pub(super) fn is_led(&self) -> bool {
        self.elected_at().is_some_and(|at| self.now > at + FIRST_READINGS)
    }

    pub(super) fn has_worker(&self, n: usize) -> bool {
        let mut running = self.night.workers.iter().filter(|worker| worker.away_until <= self.now);
        running.any(|worker| worker.host.as_ref() == Some(&self.server(n).name))
    }

    /// The workers that could lead if the server failed.
    pub(super) fn successors(&self, n: usize) -> impl Iterator<Item = usize> {
        (0..self.night.workers.len()).filter(move |w| {
            let worker = &self.night.workers[*w];
            let host = worker.host.as_ref().map(|host| self.night.site.index(host));
            worker.away_until <= self.now
                && !worker.barred
                && host.is_none_or(|host| host != n && self.night.site.is_connected(host))
        })
    }

    pub(super) fn lacks_successor_with_agents(&self, n: usize) -> bool {
        self.has_lease(|lease| self.successors(n).any(|w| !lease.has_witnesses(self.night, w, n)))
    }

    /// Whether the server's instances and the others' room can be read.
    pub(super) fn has_inventory(&self, n: usize) -> bool {
        let Night { site, guests, .. } = self.night;
        site.is_readable(self.now)
            && site.connection(self.now).works()
            && site.is_connected(n)
            // A list waits for a member that is dead and not yet Offline.
            && self.servers().all(|any| site.is_connected(any) || site.is_silent(any, self.now))
            && !guests.placement.is_unreadable
    }

    pub(super) fn has_bmc(&self, n: usize) -> bool {
        !self.night.site.without_bmc.contains(&n)
    }

    /// The server whose BMC the map has for this one.
    pub(super) fn bmc(&self, n: usize) -> &Server {
        self.server(self.night.site.controlled_server(n))
    }

    pub(super) fn testimony(&self, n: usize) -> Testimony {
        self.night.invariants.testimonies.get(&n).copied().unwrap_or_default()
    }

    /// Whether the BMC has not been asked since a fault of it that ends at `until`.
    pub(super) fn is_bmc_unread_since(&self, n: usize, until: u64) -> bool {
        self.testimony(n).read_at.is_some_and(|at| at < until)
    }

    /// Whether the BMC's latest answer was a true On, which this leader got while the server was in the cluster.
    pub(super) fn is_bmc_checked(&self, n: usize) -> bool {
        let Testimony { read_at, true_at, off_at, .. } = self.testimony(n);
        let since =
            self.elected_at().zip(self.server(n).beats_since).map(|(elected, back)| elected.max(back));
        read_at == true_at && off_at < true_at && since.is_some() && since < true_at
    }

    pub(super) fn is_map_invalid(&self) -> bool {
        matches!(self.night.site.map, MapState::Invalid)
    }

    pub(super) fn is_uuid_unread(&self, n: usize) -> bool {
        self.server(n).heartbeat <= self.server(n).uuid_unread_until
            || !self.has_row(n, |row| row.has_hardware_answer)
    }

    pub(super) fn is_uuid_unverified(&self, n: usize) -> bool {
        !self.night.site.capabilities.reports_hardware || self.is_uuid_unread(n)
    }

    pub(super) fn is_swapped(&self, n: usize) -> bool {
        self.night.site.controlled_server(n) != n
    }

    /// Whether the server has a BMC that is known to be its own, and to work.
    pub(super) fn has_usable_bmc(&self, n: usize) -> bool {
        self.has_bmc(n)
            && self.is_bmc_checked(n)
            && !(self.is_map_invalid() || self.is_swapped(n) || self.is_uuid_unread(n))
            && !matches!(self.bmc(n).bmc, BmcBehaviour::Stranger | BmcBehaviour::CannotSwitch)
            && self.bmc(n).chassis != Chassis::Unreadable
            && !self.has_row(n, |row| row.distrusted)
    }

    /// Whether the instance does no work, and no person's plain stop explains that.
    pub(super) fn is_down(&self, g: usize) -> bool {
        let guest = self.guest(g);
        let is_expected = guest.is_wanted
            || guest.is_parked
            || self.night.rules.stopped_in_restart.contains(&g)
            || self.is_stop_ambiguous(g);
        is_expected && (guest.is_in_error || !guest.runs_at_its_location() || self.is_silent(guest.location))
    }

    /// Whether a person's stop fell next to a failure or into a gap, where Incus shows it like a failed start.
    fn is_stop_ambiguous(&self, g: usize) -> bool {
        let (Some(&at), guest) = (self.night.rules.stopped_at.get(&g), self.guest(g)) else { return false };
        let is_near = |gap: &Range<u64>| gap.start <= at + TIME_TO_NOTICE && at <= gap.end + TIME_TO_NOTICE;
        self.history.unwatched_at >= Some(at)
            || self.history.silences[guest.location].iter().any(is_near)
            || self.is_given_up(g)
    }

    /// Whether a restart of the instance has ended halfway, and nobody has dealt with that.
    pub(super) fn is_given_up(&self, g: usize) -> bool {
        let mut restarts = self.night.tables.restarts.iter();
        restarts.any(|(key, (row, ..))| key.instance == self.guest(g).id && row.is_unresolved())
    }

    pub(super) fn is_restarting(&self, g: usize) -> bool {
        let mut restarts = self.night.tables.restarts.iter();
        restarts.any(|(key, (row, ..))| !row.step.is_final() && key.instance == self.guest(g).id)
    }

    /// The servers from which a recovery has taken the instance, and to which it has not returned.
    pub(super) fn old_servers(&self, g: usize) -> impl Iterator<Item = usize> {
        let guest = self.guest(g);
        let own = self.night.tables.restarts.keys().filter(|key| key.instance == guest.id);
        own.map(|key| self.night.site.index(&key.member)).filter(|n| *n != guest.location)
    }

    /// Whether a recovery of the server has something left to do.
    pub(super) fn has_restarts_left(&self, n: usize) -> bool {
        let mut own = self.night.tables.restarts.iter().filter(|(key, _)| key.member == self.server(n).name);
        self.guests_on(n).next().is_some() || own.any(|(_, (row, ..))| !row.step.is_final())
    }

    /// Whether `holds` is true of the instance, or of one that shares a volume with it.
    pub(super) fn is_tied(&self, g: usize, holds: impl Fn(&Instance) -> bool) -> bool {
        let own = &self.guest(g).settings;
        let mut all = self.night.guests.all.iter().map(|other| &other.settings);
        holds(own) || all.any(|other| holds(other) && other.shares_volume_with(own))
    }

    /// The servers that may take the instance.
    pub(super) fn targets(&self, g: usize) -> impl Iterator<Item = usize> {
        let guests = &self.night.guests;
        self.others(self.guest(g).location).filter(|n| {
            self.is_in_service(*n)
                && self.now >= guests.no_targets_until
                && !guests.placement.manual.contains(n)
        })
    }

    /// Whether one target could take the instance with all its neighbours, so that every sound plan places it.
    pub(super) fn has_ample_room(&self, g: usize) -> bool {
        self.targets(g).any(|target| {
            let is_counted = |n: usize| n == target || n == self.guest(g).location || self.is_silent(n);
            let all =
                self.night.guests.all.iter().filter(|guest| guest.is_wanted && is_counted(guest.location));
            all.filter_map(|guest| guest.settings.memory).sum::<u64>() <= self.night.guests.memory[target]
        })
    }
}
