//! The simulated power switch through which a BMC controls its machine.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

/// A power switch shared by a machine and its BMC. It has no clock: callers pass in the current time.
#[derive(Debug)]
pub struct Switch {
    state: Mutex<SwitchState>,
}

#[derive(Debug)]
struct SwitchState {
    on: bool,
    /// Whether there is mains power.
    has_mains: bool,
    /// When the machine will power off.
    off_at: Option<Instant>,
    /// When the machine will power on again automatically.
    on_at: Option<Instant>,
    /// The delay before the machine powers on automatically.
    ///
    /// The delay starts after a power-off, or when the mains power returns.
    restore_delay: Option<Duration>,
    changes: Vec<(Instant, bool)>,
}

impl SwitchState {
    fn set(&mut self, at: Instant, on: bool) {
        self.off_at = None;
        if self.on != on {
            self.on = on;
            self.changes.push((at, on));
            self.on_at = self.restore_delay.filter(|_| !on && self.has_mains).map(|delay| at + delay);
        }
    }
}

impl Switch {
    /// Creates a switch in the given state, with mains power present.
    #[must_use]
    pub fn new(on: bool) -> Self {
        let state = SwitchState {
            on,
            has_mains: true,
            off_at: None,
            on_at: None,
            restore_delay: None,
            changes: Vec::new(),
        };
        Self { state: Mutex::new(state) }
    }

    /// Whether the machine has power.
    pub fn is_on(&self, now: Instant) -> bool {
        self.lock_at(now).on
    }

    /// Whether the machine has power and is not being switched off.
    pub fn stays_on(&self, now: Instant) -> bool {
        let state = self.lock_at(now);
        state.on && state.off_at.is_none()
    }

    /// Switches the machine off after `delay`. Does nothing if the machine is already off.
    pub fn power_off(&self, now: Instant, delay: Duration) {
        let mut state = self.lock_at(now);
        if delay.is_zero() {
            state.set(now, false);
        } else if state.on {
            state.off_at = Some(now + delay);
        }
    }

    /// Switches the machine on. Does nothing without mains power.
    pub fn power_on(&self, now: Instant) {
        let mut state = self.lock_at(now);
        if state.has_mains {
            state.set(now, true);
        }
    }

    /// Cuts or restores the mains power.
    ///
    /// Cutting the mains switches the machine off. When the mains return, the machine powers on only if
    /// automatic power-on is configured.
    pub fn set_mains(&self, now: Instant, has_mains: bool) {
        let mut state = self.lock_at(now);
        let returns = has_mains && !state.has_mains;
        state.has_mains = has_mains;
        if !has_mains {
            state.set(now, false);
            state.on_at = None;
        } else if returns && !state.on {
            state.on_at = state.restore_delay.map(|delay| now + delay);
        }
    }

    /// Sets the delay after which the machine powers on automatically, or `None` for never.
    ///
    /// It applies after each power-off and after the return of mains power.
    pub fn set_restore_delay(&self, delay: Option<Duration>) {
        let mut state = self.lock();
        state.restore_delay = delay;
        if delay.is_none() {
            state.on_at = None;
        }
    }

    /// Returns the power changes since the last call, oldest first, as `(time, is_on)`.
    pub(crate) fn take_changes(&self, now: Instant) -> Vec<(Instant, bool)> {
        std::mem::take(&mut self.lock_at(now).changes)
    }

    /// Locks the state and applies the scheduled power changes that are due at `now`.
    fn lock_at(&self, now: Instant) -> MutexGuard<'_, SwitchState> {
        let mut state = self.lock();
        if let Some(at) = state.off_at.filter(|at| *at <= now) {
            state.set(at, false);
        }
        if let Some(at) = state.on_at.filter(|at| *at <= now) {
            state.set(at, true);
        }
        state
    }

    fn lock(&self) -> MutexGuard<'_, SwitchState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::Instant;

    use super::Switch;

    #[test]
    fn power_comes_back_by_itself_only_if_it_is_set_to_and_mains_are_there() {
        let (switch, start) = (Switch::new(true), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        switch.power_off(at(0), Duration::ZERO);
        assert!(!switch.is_on(at(100)));
        switch.power_on(at(100));
        switch.set_restore_delay(Some(Duration::from_secs(5)));
        switch.power_off(at(110), Duration::from_secs(10));
        assert!(switch.is_on(at(119)) && !switch.stays_on(at(119)));
        assert!(!switch.is_on(at(124)) && switch.is_on(at(125)));
        switch.set_mains(at(130), false);
        assert!(!switch.is_on(at(200)));
        switch.set_mains(at(200), true);
        assert!(!switch.is_on(at(204)) && switch.is_on(at(205)));
        let changes: Vec<_> =
            switch.take_changes(at(300)).iter().map(|(at, on)| ((*at - start).as_secs(), *on)).collect();
        assert_eq!(changes, [(0, false), (100, true), (120, false), (125, true), (130, false), (205, true)]);
    }
}
