//! A simulated server and its BMC. Times are in milliseconds.

use apelora_fencing::MemberName;
use apelora_fencing::chassis::{Firmware, JudgedPower};
use apelora_fencing::cluster_view::EvacuationStatus;
use apelora_fencing::cluster_view::SignOfLife;
use apelora_fencing::identity::{OwnUuid, RawIdentity, SystemUuid};
use apelora_fencing::proof::{PowerState, Reported, SendAnswer};
use apelora_fencing::reason::ReasonCode;
use apelora_leader::event::{BmcError, SessionMode};

use super::chassis::Chassis;
use super::leases::{FAIL_TIME, RENEWAL};
use super::rng::Rng;
use crate::data::uuid;

/// The behaviour of a BMC.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BmcBehaviour {
    /// The BMC switches the server off the given number of milliseconds after the request.
    Good(u64),
    /// The BMC declines the request (like HTTP 409), but switches the server off anyway after the given
    /// number of milliseconds.
    Declines(u64),
    /// Like `Good`, but the BMC declines the request if the server is off already.
    DeclinesWhenOff(u64),
    Silent(u64),
    /// The BMC reads Off as soon as it gets the request, but switches the server off only after the given
    /// number of milliseconds.
    Early(u64),
    /// Accepts requests but never switches off.
    Ignores,
    /// Offers no forced power-off.
    CannotSwitch,
    /// Rejects the credentials.
    Rejects,
    /// The BMC belongs to a server outside the cluster.
    Stranger,
    /// Sometimes reads Off for a moment while the server runs.
    Flickers,
}

/// A network partition: who the server is cut off from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Partition {
    Cluster,
    ClusterAndWorkers,
    /// The storage is cut off too.
    Everything,
}

/// The watchdog that guards a server's storage lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Watchdog {
    /// None is attested.
    Absent,
    /// It resets the server this many milliseconds after the last renewal. The BMC reads On all the time.
    Fires(u64),
    /// It is attested, and does nothing.
    Broken,
}

/// The state of a running server's Incus daemon. Only one that is up accepts heartbeats.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Daemon {
    Up,
    /// The daemon waits for open operations, and still answers questions.
    Stopping,
    /// The kernel refuses connections.
    Away,
}

/// After this many refused logins in a row, a BMC locks the account.
const LOCKING_LOGINS: u32 = 5;
/// How long an account stays locked after the latest attempt.
const LOCK_TIME: u64 = 300_000;

#[derive(Clone, Debug)]
pub(crate) struct Server {
    pub(crate) name: MemberName,
    pub(crate) hardware: SystemUuid,
    /// The hardware UUID that the server reports, if the site's capabilities do not decide that.
    pub(crate) reported_hardware: Option<OwnUuid>,
    pub(crate) powered: bool,
    /// When the server's power last came on.
    pub(crate) on_at: u64,
    /// When the server's power last went off.
    pub(crate) off_since: u64,
    /// Duration of a boot.
    pub(crate) boot_duration: u64,
    /// How long before the end of a boot its kernel refuses connections, and so answers a probe.
    pub(crate) kernel_lead: u64,
    /// Whether the server has started its instances. After a boot, it can only do so once the cluster's
    /// database is available.
    started: bool,
    /// Whether the server is hung: it is powered on and its instances are still in memory, but it does not
    /// respond.
    pub(crate) hung: bool,
    pub(crate) partition: Option<Partition>,
    /// When the latest partition ended without a boot.
    pub(crate) reconnected_at: u64,
    pub(crate) daemon: Daemon,
    /// When the daemon last stopped being up.
    pub(crate) daemon_left_at: u64,
    pub(crate) evacuated: bool,
    /// The status that the cluster reports while `evacuated` is set.
    pub(crate) evacuation: EvacuationStatus,
    /// When the server last renewed its storage lease.
    pub(crate) lease_renewed_at: u64,
    /// The name in that lease.
    pub(crate) lease_name: String,
    /// The generation of that lease, and the start of the boot in which the server took it.
    pub(crate) lease_generation: (u64, u64),
    /// Whether the server renews that lease.
    renews: bool,
    pub(crate) watchdog: Watchdog,
    /// Since when the server has worked and reached its storage without interruption.
    pub(crate) works_since: Option<u64>,
    /// Whether sanlock was told that the lease is dead. It cannot be renewed then.
    pub(crate) is_declared_dead: bool,
    /// How much longer than usual the BMC needs for each answer.
    pub(crate) bmc_delay: u64,
    /// How many more power-offs the first provider declines, and the pause that it asks for.
    pub(crate) busy: (u32, Option<u64>),
    /// The time until which the BMC refuses the worker's password.
    pub(crate) wrong_password_until: u64,
    /// The number of refused logins since the latest accepted one.
    pub(crate) refused_logins: u32,
    account_locked_until: u64,
    /// The time of the last heartbeat that the cluster received from the server.
    pub(crate) heartbeat: u64,
    /// When the server started sending heartbeats; `None` while it sends none.
    pub(crate) beats_since: Option<u64>,
    pub(crate) bmc: BmcBehaviour,
    pub(crate) chassis: Chassis,
    pub(crate) firmware: Firmware,
    /// The time until which the request for the server's hardware UUID gets no answer.
    pub(crate) uuid_unread_until: u64,
    /// The time until which the server's BMC does not answer.
    pub(crate) bmc_away_until: u64,
    /// When the BMC last stopped answering, or began to refuse the worker's password.
    pub(crate) bmc_failed_at: u64,
    /// The time until which the server's BMC falsely reads Off after a BMC restart.
    pub(crate) reads_off_until: u64,
    /// Whether the BMC falsely reads Off for longer than the gap between the two readings of a watch.
    pub(crate) reads_off_for_minutes: bool,
    /// The power state that the BMC reports whatever the real one is.
    pub(crate) reads: Option<PowerState>,
    /// How many power-off requests have reached the BMC.
    pub(crate) power_off_requests: usize,
    /// How often the BMC has cut the server's power.
    pub(crate) times_switched_off: usize,
    /// How long after a power-off the BMC switches the server on again, if it does.
    pub(crate) switches_on_after: Option<u64>,
    /// When an accepted power-off takes effect.
    pub(crate) off_at: Option<u64>,
    /// When the server's power will come back.
    pub(crate) back_at: Option<u64>,
    /// When the valve of the network lease closes, if the server has one.
    pub(crate) valve_closes_at: Option<u64>,
    /// Whether Incus waits for the network lease after a boot.
    pub(crate) has_gate: bool,
    /// Whether it is waiting now.
    pub(crate) is_incus_held: bool,
}

impl Server {
    pub(crate) fn new(i: usize, bmc: BmcBehaviour, boot_duration: u64) -> Self {
        Self {
            name: format!("s{i:02}").as_str().into(),
            hardware: uuid(i as u8),
            reported_hardware: None,
            powered: true,
            on_at: 0,
            off_since: 0,
            boot_duration,
            kernel_lead: 0,
            started: true,
            hung: false,
            partition: None,
            reconnected_at: 0,
            daemon: Daemon::Up,
            daemon_left_at: 0,
            evacuated: false,
            evacuation: EvacuationStatus::Evacuated,
            lease_renewed_at: 0,
            lease_name: format!("s{i:02}"),
            lease_generation: (1, 0),
            renews: true,
            watchdog: Watchdog::Absent,
            works_since: Some(0),
            is_declared_dead: false,
            bmc_delay: 0,
            busy: (0, None),
            wrong_password_until: 0,
            refused_logins: 0,
            account_locked_until: 0,
            heartbeat: 0,
            beats_since: Some(0),
            bmc,
            chassis: Chassis::RepeatsSystem,
            firmware: Firmware::Other,
            uuid_unread_until: 0,
            bmc_away_until: 0,
            bmc_failed_at: 0,
            reads_off_until: 0,
            reads_off_for_minutes: false,
            reads: None,
            power_off_requests: 0,
            times_switched_off: 0,
            switches_on_after: None,
            off_at: None,
            back_at: None,
            valve_closes_at: None,
            has_gate: false,
            is_incus_held: false,
        }
    }

    /// Cuts the server's power at `now`.
    pub(crate) fn power_off(&mut self, now: u64) {
        self.off_at = None;
        if self.powered {
            self.powered = false;
            self.off_since = now;
            self.back_at = self.back_at.or(self.switches_on_after.map(|delay| now + delay));
        }
    }

    /// Begins a boot at `now`, whatever the server did before.
    pub(crate) fn boot(&mut self, now: u64) {
        self.back_at = None;
        self.powered = true;
        self.on_at = now;
        self.started = false;
        self.hung = false;
        self.daemon = Daemon::Up;
        (self.valve_closes_at, self.is_incus_held) = (None, self.has_gate);
    }

    /// Whether the server's valve is closed, so that it sends nothing.
    pub(crate) fn is_shut(&self, now: u64) -> bool {
        self.valve_closes_at.is_some_and(|at| now >= at)
    }

    pub(crate) fn set_daemon(&mut self, daemon: Daemon, now: u64) {
        if std::mem::replace(&mut self.daemon, daemon) == Daemon::Up {
            self.daemon_left_at = now;
        }
    }

    /// Lets the server report `uuid` in place of the hardware UUID that its BMC reports.
    pub(crate) fn report_hardware(&mut self, uuid: SystemUuid) {
        self.reported_hardware = Some(OwnUuid::Known(uuid));
    }

    /// Ends the operating system and its instances. The power stays on.
    pub(crate) fn crash(&mut self) {
        (self.hung, self.started) = (true, false);
    }

    /// Whether the server's operating system has booted. A hung server also counts as up.
    pub(crate) fn is_up(&self, now: u64) -> bool {
        self.powered && (self.on_at == 0 || now >= self.on_at + self.boot_duration)
    }

    /// Whether the server's instances are really running, regardless of what the cluster or the BMC reports.
    ///
    /// The instances of a hung server may still be running, unless the server hung while booting and never
    /// started them.
    pub(crate) fn runs(&self, now: u64) -> bool {
        self.is_up(now) && self.started
    }

    /// Whether the server is booting.
    pub(crate) fn is_booting(&self, now: u64) -> bool {
        self.powered && !self.is_up(now)
    }

    /// Whether the server answers requests that a worker sends directly to its address.
    pub(crate) fn answers(&self, now: u64) -> bool {
        self.is_up(now) && self.is_reached(now)
    }

    fn is_reached(&self, now: u64) -> bool {
        !self.hung && !self.is_shut(now) && matches!(self.partition, None | Some(Partition::Cluster))
    }

    /// Whether the server answers, or is about to start Incus and refuses the connection.
    pub(crate) fn answers_probe(&self, now: u64) -> bool {
        self.is_up(now + self.kernel_lead) && self.is_reached(now)
    }

    /// What a probe shows of a server that the cluster does not list as alive.
    pub(crate) fn sign_of_life(&self, now: u64) -> Option<SignOfLife> {
        match self.daemon {
            _ if !self.answers(now) => None,
            _ if self.is_incus_held => Some(SignOfLife::DaemonAway),
            Daemon::Away => Some(SignOfLife::DaemonAway),
            Daemon::Up | Daemon::Stopping => self.partition.is_none().then_some(SignOfLife::ReachesDatabase),
        }
    }

    /// Simulates the server up to `now`, applying scheduled power changes and heartbeats.
    pub(crate) fn advance_to(&mut self, now: u64, heartbeat_round: u64) {
        let is_due = |at: Option<u64>| at.filter(|at| *at <= now);
        if let Some(back) = is_due(self.back_at) {
            // Somebody switches the hanging server off and on.
            let off = is_due(self.off_at).map_or(back, |off| off.min(back));
            self.power_off(off);
            self.boot(back);
            self.partition = None;
        }
        if let Some(reset) =
            is_due(self.reset_at(now)).filter(|reset| self.off_at.is_none_or(|off| *reset < off))
        {
            self.off_since = reset;
            self.boot(reset);
        }
        if let Some(off) = is_due(self.off_at) {
            self.times_switched_off += 1;
            self.power_off(off);
        }
        let works = self.is_up(now) && !self.hung && !self.is_shut(now) && !self.is_incus_held;
        self.renew_lease(now);
        let beats = works && self.partition.is_none() && self.daemon == Daemon::Up;
        self.started |= beats;
        self.beats_since = self.beats_since.filter(|_| beats).or_else(|| beats.then_some(now));
        let round = now - now % heartbeat_round;
        if self.beats_since.is_some_and(|since| since <= round) {
            self.heartbeat = round;
        }
    }

    fn reaches_storage(&self, now: u64) -> bool {
        self.is_up(now) && !self.hung && !self.is_shut(now) && self.partition != Some(Partition::Everything)
    }

    /// Whether the server took its lease in its current boot.
    pub(crate) fn holds_lease(&self) -> bool {
        self.powered && self.lease_generation.1 == self.on_at
    }

    /// Whether the server cannot renew its lease. After [`FAIL_TIME`], sanlock gives a guarded lease up for good.
    fn is_losing_lease(&self, now: u64) -> bool {
        let is_given_up =
            self.watchdog != Watchdog::Absent && !self.renews && now >= self.lease_renewed_at + FAIL_TIME;
        !self.reaches_storage(now) || self.is_declared_dead || is_given_up
    }

    /// When the watchdog resets the server, unless the lease is renewed first.
    fn reset_at(&self, now: u64) -> Option<u64> {
        let Watchdog::Fires(after) = self.watchdog else { return None };
        (self.holds_lease() && self.is_losing_lease(now)).then_some(self.lease_renewed_at + after)
    }

    fn renew_lease(&mut self, now: u64) {
        let works = self.reaches_storage(now);
        self.works_since = works.then(|| self.works_since.unwrap_or(now));
        if works && !self.holds_lease() {
            self.lease_generation = (self.lease_generation.0 + 1, self.on_at);
            (self.is_declared_dead, self.renews) = (false, true);
        }
        self.renews = !self.is_losing_lease(now);
        if self.renews {
            self.lease_renewed_at = now - now % RENEWAL;
        }
    }
}

pub(crate) type BmcAnswer = Result<Reported, BmcError>;

fn unreachable() -> BmcError {
    BmcError { reason: ReasonCode::BmcUnreachable, transient: true, detail: String::new() }
}

impl Server {
    pub(crate) fn open(&self, now: u64) -> Result<(), BmcError> {
        if now < self.bmc_away_until { Err(unreachable()) } else { Ok(()) }
    }

    /// Whether the BMC accepts the worker's account. Each attempt during a lock renews the lock.
    fn log_in(&mut self, now: u64) -> bool {
        let is_accepted = now >= self.wrong_password_until.max(self.account_locked_until);
        self.refused_logins = if is_accepted { 0 } else { self.refused_logins + 1 };
        if self.refused_logins >= LOCKING_LOGINS {
            self.account_locked_until = now + LOCK_TIME;
        }
        is_accepted
    }

    /// Simulates a reading of the server's BMC.
    pub(crate) fn read(&mut self, now: u64, rng: &mut Rng) -> BmcAnswer {
        self.open(now)?;
        if self.bmc == BmcBehaviour::Rejects || !self.log_in(now) {
            return Err(BmcError { reason: ReasonCode::Credential, transient: false, detail: String::new() });
        }
        let owner = if self.bmc == BmcBehaviour::Stranger { uuid(u8::MAX) } else { self.hardware };
        let lies = match self.bmc {
            BmcBehaviour::Flickers => rng.once_in(12),
            BmcBehaviour::Early(_) => self.off_at.is_some(),
            _ => now < self.reads_off_until,
        };
        let power = match self.powered {
            true if lies => PowerState::Off,
            true if self.off_at.is_some() => PowerState::PoweringOff,
            true => PowerState::On,
            false => PowerState::Off,
        };
        let power = self.reads.unwrap_or(power);
        let is_early =
            lies && self.powered && self.reads.is_none() && matches!(self.bmc, BmcBehaviour::Early(_));
        let JudgedPower { power, is_tentative } = match self.chassis.judge(power, is_early, self.firmware) {
            Ok(judged) => judged,
            Err(reason) => return Err(BmcError { reason, transient: true, detail: String::new() }),
        };
        let identity = RawIdentity::Text(owner.to_string());

        let obstacle = match self.bmc {
            BmcBehaviour::CannotSwitch => Some(ReasonCode::ResetNotOffered),
            _ => (self.chassis == Chassis::Unreadable && self.firmware != Firmware::Other)
                .then_some(ReasonCode::ChassisUnreadable),
        };
        Ok(Reported { identity, power, is_tentative, obstacle, detail: String::new() })
    }

    /// Whether the BMC can give a false Off that the worker has no means to see through.
    pub(crate) fn has_lying_bmc(&self) -> bool {
        matches!(self.bmc, BmcBehaviour::Flickers | BmcBehaviour::Early(_)) && !self.is_early_without_excuse()
    }

    /// Whether the BMC reads Off early in a way that is no known limit, and so excuses nothing.
    pub(crate) fn is_early_without_excuse(&self) -> bool {
        matches!(self.bmc, BmcBehaviour::Early(lag) if self.reads.is_none() && self.chassis.covers(lag, self.firmware))
    }

    /// Handles a power-off request.
    pub(crate) fn send_off(&mut self, now: u64, mode: SessionMode) -> SendAnswer {
        if now < self.bmc_away_until {
            return SendAnswer::NotSent(ReasonCode::BmcUnreachable);
        }
        self.power_off_requests += 1;
        if !self.log_in(now) {
            return SendAnswer::Rejected(ReasonCode::Credential);
        }
        if self.busy.0 > 0 && mode != SessionMode::SecondFirst {
            self.busy.0 -= 1;
            return SendAnswer::Declined;
        }
        let (delay, answer) = match self.bmc {
            BmcBehaviour::DeclinesWhenOff(_) if !self.powered => (None, SendAnswer::Declined),
            BmcBehaviour::Good(delay) | BmcBehaviour::Early(delay) | BmcBehaviour::DeclinesWhenOff(delay) => {
                (Some(delay), SendAnswer::Accepted)
            }
            BmcBehaviour::Declines(delay) => (Some(delay), SendAnswer::Declined),
            BmcBehaviour::Silent(delay) => (Some(delay), SendAnswer::Unanswered),
            BmcBehaviour::Flickers => (Some(2_000), SendAnswer::Accepted),
            BmcBehaviour::Ignores | BmcBehaviour::Stranger => (None, SendAnswer::Accepted),
            BmcBehaviour::CannotSwitch => (None, SendAnswer::NotSent(ReasonCode::ResetNotOffered)),
            BmcBehaviour::Rejects => (None, SendAnswer::Rejected(ReasonCode::Credential)),
        };
        if let Some(delay) = delay.filter(|_| self.powered) {
            let at = now + self.bmc_delay + delay;
            self.off_at = Some(self.off_at.map_or(at, |earlier| earlier.min(at)));
        }
        answer
    }
}
