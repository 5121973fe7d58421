//! The leader's state machines. [`Supervisor`] proves a failed member off, and [`Recovery`] restarts its instances.
//!
//! Times, ids and everything read from outside are arguments, and the worker executes the [`Effect`]s.
//! `docs/safety.md` has the safety argument, `docs/fencing.md` explains the protocol, and [`apelora_fencing`] defines the terms.

mod bmc_drill;
mod bmc_watch;
mod build_decision_input;
pub mod event;
mod event_context;
mod login_backoff;
mod member_tracker;
mod network_watch;
mod power_off;
mod read_session;
pub mod recovery;
mod standby;
pub mod supervisor;
mod write_queue;

pub use event::{Effect, Event};
pub use network_watch::{NetworkWatch, PossibleOutage};
pub use recovery::Recovery;
pub use standby::Standby;
pub use supervisor::Supervisor;

/// Panics at a violated invariant in debug builds and in the simulation. A release build has withheld the effect, and continues.
fn assert_no_violation(violation: Option<apelora_fencing::invariant::Invariant>) {
    if cfg!(any(debug_assertions, feature = "simulation")) {
        assert!(violation.is_none(), "violated invariant: {violation:?}");
    }
}

#[cfg(test)]
#[cfg(feature = "simulation")]
#[path = "../../apelora-fencing/tests/it/data.rs"]
#[expect(dead_code, reason = "the integration tests use the rest")]
mod data;
#[cfg(test)]
#[cfg(feature = "simulation")]
#[path = "tests/exhaustive/mod.rs"]
mod exhaustive;
