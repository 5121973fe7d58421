//! An abstract Galera. The quorum formula and the recovery from saved views follow its `gcomm/src/pc_proto.cpp`.
//!
//! View changes and state transfers are atomic. A node has applied all commits before it saves a new view.

use apelora_galera::{Answer, Survey, is_confirmed};

use crate::agent::survey;
use crate::gate::Gate;
use crate::world::{Database, Host, Hosts, SavedView, Unit, World, members};

impl World {
    /// Makes a commit that only these hosts have on disk. It is acknowledged if any of them can confirm it.
    pub fn commit(&mut self, hosts: Hosts) {
        let commit = self.committed + 1;
        self.committed |= commit;
        for host in members(hosts) {
            let database = &mut self.hosts[host].database;
            database.commits |= commit;
            database.gtid.seqno += 1;
        }
        let can_confirm = |host: usize| {
            let Survey { own, peers, .. } = survey(host, &self.replies(host));
            is_confirmed(
                &self.hosts[host].database.gtid.position(),
                &own,
                peers.values().filter_map(Answer::report),
            )
        };
        if members(hosts & self.select(|host| host.has_agent)).any(can_confirm) {
            self.acknowledged |= commit;
        }
    }

    /// Starts MariaDB with `--wsrep-new-cluster`.
    pub fn launch(&mut self, host: usize) {
        if !self.hosts[host].safe_to_bootstrap {
            self.violation = Some("a bootstrap without safe_to_bootstrap");
        }
        self.install(1 << host);
    }

    /// Joins a reachable primary component, if there is one.
    pub fn join(&mut self, host: usize) {
        let component = self.in_state(Unit::Primary) & self.side(host);
        let Some(donor) = members(component).next() else { return };
        let (source, joiner) = (self.hosts[donor].database, &mut self.hosts[host]);
        if joiner.unit == Unit::NonPrimary && joiner.database.gtid.cluster != source.gtid.cluster {
            // A running server cannot receive a physical state transfer. It aborts, and systemd restarts it.
            (joiner.unit, joiner.is_intact) = (Unit::Gate(Gate::Entry), false);
            return;
        }
        self.transfer(host, source);
        self.install(component | 1 << host);
    }

    /// Restores the host's last primary component, if all its members are connected and still have that view.
    pub fn restore_view(&mut self, host: usize) {
        let Some(view) = self.hosts[host].view else { return };
        let present =
            self.select(|it| it.view == Some(view) && matches!(it.unit, Unit::Waiting | Unit::NonPrimary));
        if present & self.side(host) != view.members {
            return;
        }
        let databases = members(present).map(|member| self.hosts[member].database);
        let Some(newest) = databases.max_by_key(|database| database.gtid.seqno) else { return };
        members(present).for_each(|member| self.transfer(member, newest));
        self.install(present);
    }

    /// Recalculates the quorum after nodes have failed, been partitioned, or left cleanly.
    pub fn reconfigure(&mut self, leavers: Hosts) {
        let primary = self.in_state(Unit::Primary);
        for component in [primary & self.split, primary & !self.split] {
            let Some(view) = members(component).find_map(|host| self.hosts[host].view) else { continue };
            if 2 * component.count_ones() + (leavers & view.members).count_ones() <= view.members.count_ones()
            {
                members(component).for_each(|host| self.hosts[host].unit = Unit::NonPrimary);
            } else if component != view.members {
                self.install(component);
            }
        }
    }

    fn transfer(&mut self, host: usize, source: Database) {
        let joiner = &mut self.hosts[host];
        let is_incremental = joiner.is_intact && joiner.database.gtid.cluster == source.gtid.cluster;
        if is_incremental && joiner.database.commits & !source.commits != 0 {
            self.violation = Some("an incremental state transfer on a diverged history");
        }
        (joiner.database, joiner.is_intact) = (source, true);
    }

    /// Leaves waiting nodes in a primary component without data.
    pub fn strand(&mut self, hosts: Hosts) {
        let view = Some(self.new_view(hosts));
        members(hosts)
            .for_each(|host| (self.hosts[host].unit, self.hosts[host].view) = (Unit::Stranded, view));
    }

    /// Makes these hosts a primary component.
    fn install(&mut self, hosts: Hosts) {
        let view = Some(self.new_view(hosts));
        for member in members(hosts) {
            let host = &mut self.hosts[member];
            (host.unit, host.view, host.is_clean) = (Unit::Primary, view, false);
            host.safe_to_bootstrap = hosts.count_ones() == 1;
        }
    }

    /// Drops the views of these hosts, and returns the first one that nothing refers to.
    fn new_view(&mut self, hosts: Hosts) -> SavedView {
        let number = members(hosts).filter_map(|host| Some(self.hosts[host].view.take()?.number + 1)).max();
        let mut view = SavedView { members: hosts, number: number.unwrap_or(0), generation: 0 };
        let refers_to = |host: &Host, view: SavedView| {
            host.view == Some(view)
                || host.record.view_at_start.as_ref().is_some_and(|it| *it == view.view())
                || host.poll.as_ref().is_some_and(|poll| poll.shows(view))
        };
        while self.select(|host| refers_to(host, view)) != 0 {
            view.generation += 1;
        }
        view
    }
}
