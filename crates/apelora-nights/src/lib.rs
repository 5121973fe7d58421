//! Parses the failure scenarios ("nights") in `tests/nights` into plain data. The README there describes the
//! format.
//!
//! Two players interpret the data: the tests of `apelora-leader` in virtual time, and the tests of `apelora`
//! with real processes. Both judge the state of their site with [`Condition::mismatch`].

#![allow(missing_docs, reason = "the phrase tables say what each variant means")]

mod case;
mod check;
mod condition;
mod given;
mod phrase;
mod step;
#[cfg(test)]
mod tests;

pub use case::{Action, Case, Line, files};
pub use check::{Check, MemberState};
pub use condition::{Condition, SiteState};
pub use given::{BOOT_TIME, Heartbeats, Instance, OFFLINE_THRESHOLD, Protocol, Setup};
pub use phrase::Servers;
pub use step::{
    BmcEvent, ClusterEvent, Command, InstanceEvent, MemberEvent, ServerEvent, SiteAction, Step, WorkerEvent,
};
