//! The faults that only a site with the network lease has.

use super::{Former, NetworkLease, Opening};
use crate::night::NEVER;
use crate::night::rng::Rng;
use crate::night::script::{Fault, ScriptEvent};
use crate::night::server::Partition;
use crate::night::workers::Night;

/// How long a worker waits for each answer of a BMC that has no power, in milliseconds.
const BMC_TIMEOUT: u64 = 10_000;

/// A fault or a person's action. Each number is a duration in milliseconds.
#[derive(Clone, Copy, Debug)]
pub(crate) enum LeaseFault {
    /// The agent is killed. With [`NEVER`], it stays away until the next boot.
    Killed(u64),
    AllKilled(u64),
    Frozen(u64),
    /// The agent is stopped, as for an upgrade, and started again.
    Stopped(u64),
    FullDisk(u64),
    /// A condition for arming does not hold on the server.
    Hindered(u64),
    /// A firewall on the server drops the agents' datagrams.
    PortBlocked(u64),
    AllPortsBlocked(u64),
    /// The server's requests reach its peers, and their answers are lost.
    Deaf(u64),
    /// Only its peers reach the agent.
    HiddenFromLeader(u64),
    /// All links are down, also those of the database and the BMCs.
    NetworkDown(u64),
    /// The server loses its power, and requests to its BMC time out.
    DarkAndMute,
    /// A person makes a roster of all servers.
    NewRoster,
    /// A person makes a roster without the server, if enough others are left.
    LeavesRoster,
    /// A person switches the lease off.
    SwitchedOff,
    /// A person runs `network-lease enable` without options.
    SwitchedOn,
    /// A person runs `network-lease open-valve` on the server alone, against its warning.
    OpenedByHand,
    /// A person does exactly what that warning says.
    OpenedAsAdvised,
    /// The server gets a new system, and Apelora so long after Incus.
    Reinstalled(u64),
    /// The agent's state is deleted.
    LostState,
    /// `apelora host remove` deletes the roster's file, and the host joins again later.
    HostRemoved(u64),
    HostAdded,
    /// The server is evacuated, and a new machine takes its name at another address.
    Replaced(Former),
    /// An operator takes a snapshot of the system disk.
    Snapshot,
    /// The server reboots into that snapshot.
    RolledBack,
}

impl LeaseFault {
    pub(super) fn random(rng: &mut Rng) -> Self {
        let duration = if rng.once_in(2) { rng.range(1_000..70_000) } else { rng.range(30_000..400_000) };
        match rng.range(0..21) {
            0 | 1 | 14 => Self::Killed(duration),
            2 => Self::Killed(NEVER),
            3 => Self::AllKilled(duration),
            4 | 5 => Self::Frozen(duration),
            6 => Self::Stopped(duration),
            7 => Self::FullDisk(duration),
            8 => Self::Hindered(duration),
            9 => Self::PortBlocked(duration),
            10 => Self::AllPortsBlocked(duration),
            11 => Self::Deaf(duration),
            12 | 13 => Self::NetworkDown(duration),
            15 | 16 => Self::NewRoster,
            17 => Self::LeavesRoster,
            18 => Self::SwitchedOff,
            19 => Self::HiddenFromLeader(duration),
            _ => Self::Killed(rng.range(500..5_000)),
        }
    }
}

/// Injects `fault` at server `n`. Returns the events that follow from it.
pub(crate) fn inject(night: &mut Night, fault: LeaseFault, n: usize) -> Vec<(u64, ScriptEvent)> {
    night.with_lease(|lease, night| lease.inject(night, fault, n))
}

impl NetworkLease {
    fn inject(&mut self, night: &mut Night, fault: LeaseFault, n: usize) -> Vec<(u64, ScriptEvent)> {
        let (now, all) = (night.now, 0..self.machines.len());
        let for_all = |at, fault| all.clone().map(move |n| (at, ScriptEvent::Fault(fault, n)));
        let (listens, machine) = (self.listens(night, n), &mut self.machines[n]);
        match fault {
            LeaseFault::Killed(duration) => {
                (machine.agent, machine.dead_until) = (None, now + duration);
                (machine.frozen_until, machine.stops_for) = (0, None);
            }
            LeaseFault::AllKilled(duration) => {
                return for_all(now, Fault::Lease(LeaseFault::Killed(duration))).collect();
            }
            LeaseFault::Frozen(duration) => machine.frozen_until = now + duration,
            LeaseFault::Stopped(duration) => {
                if let Some(agent) = machine.agent.as_mut().filter(|_| listens) {
                    agent.stop(machine.host.time(now));
                    machine.stops_for = Some(duration);
                }
            }
            LeaseFault::FullDisk(duration) => machine.disk_full_until = now + duration,
            LeaseFault::Hindered(duration) => machine.hindered_until = now + duration,
            LeaseFault::PortBlocked(duration) => machine.blocked_until = now + duration,
            LeaseFault::AllPortsBlocked(duration) => {
                return for_all(now, Fault::Lease(LeaseFault::PortBlocked(duration))).collect();
            }
            LeaseFault::Deaf(duration) => machine.deaf_until = now + duration,
            LeaseFault::HiddenFromLeader(duration) => machine.hidden_until = now + duration,
            LeaseFault::NetworkDown(duration) => {
                night.db_away_until = night.db_away_until.max(now + duration);
                let cuts = for_all(now, Fault::Partition(Partition::Everything));
                let bmcs = for_all(now, Fault::BmcAway(duration));
                return cuts.chain(bmcs).chain(for_all(now + duration, Fault::Reconnect)).collect();
            }
            LeaseFault::DarkAndMute => {
                let faults = [Fault::SlowBmc(BMC_TIMEOUT), Fault::PowerLoss { with_bmc: true }];
                return faults.map(|fault| (now, ScriptEvent::Fault(fault, n))).into();
            }
            LeaseFault::NewRoster => self.begin_change(night, all.collect(), true),
            LeaseFault::SwitchedOn => self.begin_change(night, all.collect(), false),
            LeaseFault::LeavesRoster if all.len() > 3 => {
                self.begin_change(night, all.filter(|other| *other != n).collect(), true);
            }
            LeaseFault::LeavesRoster => {}
            LeaseFault::SwitchedOff => self.begin_change(night, Vec::new(), true),
            LeaseFault::OpenedByHand => {
                // The copies behind the valve are judged as it opens.
                let before = night.lease_rules.opened_by_hand.clone();
                night.lease_rules.opened_by_hand.insert(n, night.site.servers[n].on_at);
                if !self.open_valve(night, n) {
                    night.lease_rules.opened_by_hand = before;
                }
            }
            LeaseFault::OpenedAsAdvised => self.opening = Some(Opening::default()),
            LeaseFault::Reinstalled(joins_after) => return self.reinstall(night, n, joins_after),
            LeaseFault::LostState => self.lose_state(n),
            LeaseFault::HostRemoved(duration) => {
                machine.is_removed = true;
                night.invariants.count("a host was removed");
                return vec![(now + duration, ScriptEvent::Fault(Fault::Lease(LeaseFault::HostAdded), n))];
            }
            LeaseFault::HostAdded => machine.is_removed = false,
            LeaseFault::Replaced(former) => return self.replace(night, n, former),
            LeaseFault::Snapshot => self.take_snapshot(n),
            LeaseFault::RolledBack => return self.roll_back(night, n),
        }
        Vec::new()
    }
}
