//! Every duration that a proof of fencing depends on, and the constraints that make them safe.
//!
//! [`Limits`] has the values that an operator or a test can change. They are checked at compile time and again at
//! start-up. The constants of this module are fixed, and are checked at compile time. Pauses before retries and
//! delays before reports affect no proof, and are defined where they are used.

mod fixed;

use std::time::Duration;

pub use self::fixed::*;

/// The durations and limits that decisions use.
///
/// Production uses [`Limits::PRODUCTION`]; only `fence_after`, `pass_interval` and `boot_time` can be
/// configured. The exhaustive tests use smaller values that meet the same constraints; see
/// [`Limits::violated_constraint`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Limits {
    /// Time between two passes.
    ///
    /// After a gap of more than two intervals, the leader forgets how long each member has been Online or
    /// Offline.
    pub pass_interval: Duration,
    /// Timeout of a pass. A pass that takes longer is started again.
    pub pass_deadline: Duration,
    /// The grace period: how long a member must stay Offline before it is switched off
    /// (`APELORA_BMC_FENCE_AFTER_SECS`).
    pub fence_after: Duration,
    /// The smallest `fence_after` that can be configured.
    pub fence_after_min: Duration,
    /// How long the leader lease in the database is valid.
    pub lease_ttl: Duration,
    /// Time between two renewals of the leader lease.
    pub lease_renewal: Duration,
    /// Timeout for each SQL statement that renews the leader lease.
    pub lease_statement: Duration,
    /// Safety margin of the leader lease.
    ///
    /// The holder stops acting this long before the lease expires. A new leader waits equally long before it
    /// acts.
    pub lease_margin: Duration,
    /// Maximum age of the member list when a power-off request starts.
    pub permit_valid: Duration,
    /// The shortest timeout of a power-off request. The leader lease must last this long.
    ///
    /// A slow BMC gets longer to answer, for as long as the lease is renewed: see [`Limits::answer_deadline`].
    pub send_deadline: Duration,
    /// Timeout for opening a BMC session.
    pub open_deadline: Duration,
    /// Timeout of one reading of identity and power state.
    pub read_deadline: Duration,
    /// The maximum number of power-off requests per permit. A request is repeated only if it got no answer
    /// and the BMC still reads On.
    pub max_sends_per_permit: u8,
    /// Time between readings directly after a power-off request.
    pub readback_fast: Duration,
    /// How long the `readback_fast` interval applies after a power-off request.
    ///
    /// A refused request counts as no power-off if the BMC has read only On for this long.
    pub readback_fast_for: Duration,
    /// Time between readings once `readback_fast_for` has passed.
    pub readback_slow: Duration,
    /// How long the leader keeps polling the BMC after a power-off request.
    ///
    /// If the leader took over the power-off from an earlier leader, the period starts at the takeover. In
    /// that case, the first Off reading extends the period, to leave time for the second Off reading that a
    /// proof needs.
    pub readback_deadline: Duration,
    /// Minimum time between the two Off readings of a proof, if this leader sent a power-off request.
    pub off_gap_sent: Duration,
    /// Minimum time between the two Off readings of a proof, if this leader sent no power-off request.
    pub off_gap_watched: Duration,
    /// How long after the first Off reading of a power-off the BMC is polled before an instance may start.
    ///
    /// Some BMCs read Off for a moment after the request, although the server still runs.
    pub off_hold: Duration,
    /// How long before the power goes a system may read Off. A [tentative](crate::chassis) Off must last this long.
    pub off_lag: Duration,
    /// How long a member that still runs may be Offline before it is switched off.
    pub patience: Duration,
    /// How long an Incus daemon may need to start. It is added to the cluster's `core.shutdown_timeout`.
    pub daemon_start: Duration,
    /// How long to back off after the first refused power-off request. Each further refusal doubles it.
    pub pause_retry: Duration,
    /// How long to back off after a BMC gave an invalid answer or none.
    pub pause_refused: Duration,
    /// How long to back off after the first refused login. Further refusals make the pause longer.
    pub pause_credential: Duration,
    /// Minimum time between two power-offs of a member, unless it was Online in between.
    pub loop_guard: Duration,
    /// Maximum pause between two BMC readings during the drill.
    pub drill_pause: Duration,
    /// The drill reads every BMC in the map at least this often.
    pub drill_round: Duration,
    /// How often a BMC is read if its member has been proven off for longer than `loop_guard`.
    pub slow_recheck_interval: Duration,
    /// Maximum number of watched BMCs that are read concurrently.
    ///
    /// The same limit applies separately to the BMCs of members that are already proven off.
    pub max_concurrent_reads: usize,
    /// How long a BMC may read Off for an Online member before it is distrusted.
    ///
    /// The time is measured between two Off readings. Incus marks a dead member Offline in less time, so a
    /// correct BMC is not distrusted when its server really fails.
    pub distrust_after: Duration,
    /// The polling interval for the BMC of a member that is being watched or was recently switched off.
    ///
    /// If the last Off reading is older than this, the BMC is read again before the first instance is
    /// restarted.
    pub recheck_interval: Duration,
    /// How long a server may take to boot before it counts as hanging (`APELORA_BMC_BOOT_SECS`).
    pub boot_time: Duration,
    /// If no member list can be read for this long, one unplanned reboot shows that the cluster was down.
    pub cluster_away_after: Duration,
    /// If another member falls silent within this time after a power-off, the wrong server may have been
    /// switched off.
    pub silent_after_send: Duration,
    /// The interval of the cluster's heartbeats.
    ///
    /// It is also the longest possible time between a member's last heartbeat and its failure.
    pub heartbeat_round: Duration,
    /// How long after a power lock's release a newly silent member counts as rebooting.
    ///
    /// Incus needs a while to notice that a member is down, so the reboot may have begun before the release.
    /// A member that sent a heartbeat after the release does not count as rebooting.
    pub unlock_pause: Duration,
    /// The interval between audit rows while a power-off keeps being refused for the same reasons.
    pub audit_repeat_interval: Duration,
}

/// Why a configured value cannot be used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LimitError {
    /// `APELORA_BMC_FENCE_AFTER_SECS` is below its minimum.
    FenceAfter {
        /// The configured value, in seconds.
        value: u64,
        /// The minimum, in seconds.
        minimum: u64,
    },
    /// `APELORA_PASS_INTERVAL_SECS` is outside 1 to 10.
    PassInterval {
        /// The configured value, in seconds.
        value: u64,
    },
    /// `APELORA_BMC_BOOT_SECS` is outside 60 to 3600.
    BootTime {
        /// The configured value, in seconds.
        value: u64,
    },
    /// The values violate a constraint between the limits.
    Relation {
        /// The violated constraint.
        rule: &'static str,
    },
}

/// The smallest `boot_time` that can be configured, in seconds.
const MIN_BOOT_SECS: u64 = 60;

const fn secs(n: u64) -> Duration {
    Duration::from_secs(n)
}

/// Converts to nanoseconds, because `Duration` cannot be compared or added in constant expressions.
const fn ns(d: Duration) -> u128 {
    d.as_nanos()
}

impl Limits {
    /// The limits that production uses.
    pub const PRODUCTION: Self = Self {
        pass_interval: secs(5),
        pass_deadline: secs(15),
        fence_after: secs(30),
        fence_after_min: secs(20),
        lease_ttl: secs(30),
        lease_renewal: secs(10),
        lease_statement: secs(3),
        lease_margin: secs(5),
        permit_valid: secs(5),
        send_deadline: secs(10),
        open_deadline: secs(110),
        read_deadline: secs(35),
        max_sends_per_permit: 2,
        readback_fast: Duration::from_millis(250),
        readback_fast_for: secs(2),
        readback_slow: secs(1),
        readback_deadline: secs(60),
        off_gap_sent: secs(1),
        off_gap_watched: secs(60),
        off_hold: secs(5),
        off_lag: secs(30),
        patience: secs(600),
        daemon_start: secs(300),
        pause_retry: secs(5),
        pause_refused: secs(30),
        pause_credential: secs(60),
        loop_guard: secs(600),
        drill_pause: secs(10),
        drill_round: secs(900),
        slow_recheck_interval: secs(60),
        max_concurrent_reads: 8,
        distrust_after: secs(120),
        recheck_interval: secs(10),
        boot_time: secs(1_200),
        cluster_away_after: secs(60),
        silent_after_send: secs(60),
        heartbeat_round: secs(10),
        unlock_pause: secs(60),
        audit_repeat_interval: secs(600),
    };

    /// Returns the production limits with the three configurable values replaced. Arguments are in seconds.
    ///
    /// # Errors
    /// Fails if a value is out of range. The error names the setting and its allowed values.
    pub fn configured(fence_after: u64, pass_interval: u64, boot_time: u64) -> Result<Self, LimitError> {
        let minimum = Self::PRODUCTION.fence_after_min.as_secs();
        if fence_after < minimum {
            return Err(LimitError::FenceAfter { value: fence_after, minimum });
        }
        if !(1..=10).contains(&pass_interval) {
            return Err(LimitError::PassInterval { value: pass_interval });
        }
        if !(MIN_BOOT_SECS..=3_600).contains(&boot_time) {
            return Err(LimitError::BootTime { value: boot_time });
        }
        let limits = Self {
            fence_after: secs(fence_after),
            pass_interval: secs(pass_interval),
            boot_time: secs(boot_time),
            ..Self::PRODUCTION
        };
        match limits.violated_constraint() {
            None => Ok(limits),
            Some(rule) => Err(LimitError::Relation { rule }),
        }
    }

    /// The longest gap between two passes that still counts as continuous observation of the members.
    pub const fn pass_gap(&self) -> Duration {
        self.pass_interval.saturating_mul(2)
    }

    /// The minimum time that must remain on the leader lease when a power-off request starts.
    pub const fn lease_for_send(&self) -> Duration {
        self.send_deadline.saturating_add(self.lease_margin)
    }

    /// How long a Redfish reading may outlast its deadline, because a slow BMC is asked several questions.
    pub const fn read_overtime(&self) -> Duration {
        self.read_deadline.saturating_mul(2)
    }

    /// How long to wait for the answer to a power-off request, if the reading before it took `reading`.
    pub fn answer_deadline(&self, reading: Duration) -> Duration {
        reading.saturating_mul(2).min(self.read_deadline).max(self.send_deadline)
    }

    /// How long after its end a reading of identity and power state may justify a request.
    ///
    /// A pass and the permit lie between the two.
    pub const fn reading_valid(&self) -> Duration {
        self.pass_deadline.saturating_add(self.permit_valid)
    }

    /// How long a member that still runs is left on, given the cluster's `core.shutdown_timeout`.
    pub fn patience_for(&self, shutdown_timeout: Option<Duration>) -> Duration {
        shutdown_timeout
            .map_or(self.patience, |timeout| timeout.saturating_add(self.daemon_start).max(self.patience))
    }

    /// Returns the first consistency rule that these limits violate, or `None` if they are consistent.
    pub const fn violated_constraint(&self) -> Option<&'static str> {
        // Each entry: the condition, and the rule in words.
        let rules = [
            (ns(self.pass_interval) > 0, "the pass interval is more than zero"),
            (
                ns(self.fence_after_min) >= ns(self.pass_gap()),
                "the least grace is two passes: one answer can never make a series",
            ),
            (ns(self.pass_deadline) >= ns(self.pass_interval), "a pass may take at least one interval"),
            (
                ns(self.lease_renewal) + 2 * ns(self.lease_statement) + ns(self.lease_margin)
                    < ns(self.lease_ttl),
                "one failed renewal of the lease is survived",
            ),
            (
                ns(self.lease_ttl) - ns(self.lease_margin)
                    >= ns(self.lease_renewal) + ns(self.send_deadline) + ns(self.lease_margin),
                "a lease renewed in time always covers a send",
            ),
            (
                ns(self.lease_ttl) - ns(self.lease_margin)
                    >= ns(self.permit_valid) + ns(self.send_deadline) + ns(self.lease_margin),
                "a lease renewed just now covers a whole permit and the send at its end",
            ),
            (ns(self.permit_valid) < ns(self.fence_after_min), "a permit is shorter than the grace"),
            (
                ns(self.permit_valid) + ns(self.send_deadline) < ns(self.lease_ttl),
                "a send is over before a new leader can be elected",
            ),
            (
                ns(self.loop_guard)
                    > ns(self.lease_ttl)
                        + ns(self.lease_margin)
                        + ns(self.send_deadline)
                        + ns(self.readback_deadline)
                        + ns(self.off_gap_watched)
                        + ns(self.readback_deadline)
                        + 2 * ns(self.pass_gap()),
                "a takeover finishes the record of a dead leader before the loop guard ends",
            ),
            (ns(self.readback_fast) <= ns(self.readback_slow), "the fast pace is the faster one"),
            (
                ns(self.readback_slow) <= ns(self.off_gap_sent),
                "an On between two Off readings would be seen at the slow pace",
            ),
            (
                ns(self.off_gap_sent) <= ns(self.off_gap_watched),
                "the less was done, the further apart the two Off readings",
            ),
            (
                ns(self.readback_deadline) > ns(self.off_gap_sent) + ns(self.readback_slow),
                "two Off readings fit into the read-back",
            ),
            (
                ns(self.recheck_interval) < ns(self.boot_time),
                "a server that was switched on again is noticed before it has booted",
            ),
            (
                ns(self.recheck_interval) < ns(self.off_gap_watched),
                "an On between two Off readings of a watch would be seen",
            ),
            (
                ns(self.cluster_away_after) >= ns(self.lease_ttl),
                "a leader that stood still for so long is none any more: the cluster was away, not the worker",
            ),
            (ns(self.off_lag) <= ns(self.off_gap_watched), "a watch outlasts an early Off"),
            (ns(self.distrust_after) >= ns(self.off_gap_watched), "distrust needs more than a watch"),
            (ns(self.pause_refused) <= ns(self.pause_credential), "a wrong password pauses longest"),
            (
                self.max_sends_per_permit >= 1 && self.max_sends_per_permit <= 2,
                "one request, at most one more",
            ),
            (self.max_concurrent_reads > 0, "at least one member can be watched"),
            (ns(self.drill_pause) <= ns(self.drill_round), "the drill's pause fits into its round"),
        ];
        let mut i = 0;
        while i < rules.len() {
            if !rules[i].0 {
                return Some(rules[i].1);
            }
            i += 1;
        }
        None
    }
}

const _: () =
    assert!(Limits::PRODUCTION.violated_constraint().is_none(), "the production limits break a rule");
const _: () =
    assert!(Limits::PRODUCTION.fence_after_min.as_secs() == 20, "the shortest grace period is 20 s");
const _: () = assert!(Limits::PRODUCTION.loop_guard.as_secs() == 600, "the loop guard lasts ten minutes");

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn grace_below_twenty_is_refused_and_twenty_is_not() {
        assert!(matches!(
            Limits::configured(19, 5, 1_200),
            Err(LimitError::FenceAfter { value: 19, minimum: 20 })
        ));
        assert_eq!(Limits::configured(20, 10, 1_200).map(|l| l.fence_after), Ok(secs(20)));
    }

    #[test]
    fn pass_interval_is_one_to_ten() {
        for bad in [0, 11] {
            assert!(
                matches!(Limits::configured(30, bad, 1_200), Err(LimitError::PassInterval { .. })),
                "{bad}"
            );
        }
        for good in [1, 10] {
            assert!(Limits::configured(30, good, 1_200).is_ok(), "{good}");
        }
    }

    #[test]
    fn a_boot_takes_a_minute_to_an_hour() {
        for bad in [0, 59, 3_601] {
            assert!(matches!(Limits::configured(30, 5, bad), Err(LimitError::BootTime { .. })), "{bad}");
        }
        assert_eq!(Limits::configured(30, 5, 60).map(|l| l.boot_time), Ok(secs(60)));
    }

    #[test]
    fn the_table_of_the_design() {
        let l = Limits::PRODUCTION;
        assert_eq!(
            [l.pass_interval, l.fence_after, l.lease_ttl, l.lease_renewal, l.lease_margin, l.lease_statement],
            [5, 30, 30, 10, 5, 3].map(secs)
        );
        assert_eq!([l.permit_valid, l.send_deadline, l.readback_deadline], [5, 10, 60].map(secs));
        assert_eq!([l.off_gap_sent, l.off_gap_watched], [1, 60].map(secs));
        assert_eq!([l.boot_time, l.recheck_interval, l.silent_after_send], [1_200, 10, 60].map(secs));
        assert_eq!([l.readback_fast.as_millis(), l.readback_fast_for.as_millis()], [250, 2000]);
        assert_eq!([l.pause_refused, l.pause_credential, l.readback_slow], [30, 60, 1].map(secs));
        assert_eq!([l.drill_pause, l.drill_round, l.slow_recheck_interval], [10, 900, 60].map(secs));
        assert_eq!((l.max_concurrent_reads, l.max_sends_per_permit), (8, 2));
    }
}
