//! Decides whether a failed cluster member is switched off, and controls the power-off.
//!
//! [`decide()`] checks the guards, [`Supervisor`] runs the protocol of a power-off, and [`proof`] defines
//! what proves a member off. [`Recovery`] then restarts the member's instances. The crate has no clock, sockets or threads: times, ids and everything read from
//! outside are arguments. `docs/fencing.md` explains the protocol; the worker executes the [`Effect`]s.
//!
//! Terms:
//!
//! * **Pass**: one round in which the leader reads the cluster, the storage leases, the database and the BMC
//!   map, and then decides.
//! * **Record**: the database row of one power-off. It is open until the result is known. Only one can be
//!   open.
//! * **Intent** and **permit**: the two commits before a power-off request is sent.
//! * **Proof**: the stored reason why a member counts as off. It is valid for one incarnation of the member.
//! * **Incarnation**: counts how often a member came Online after being away.
//! * **Watch**: repeated readings of a BMC while no power-off is allowed.
//! * **Bar**: takes the place of a power-off where the network lease is armed and the BMC fails.
//! * **Round**: one request to all agents of the network lease.
//! * **Drill**: regular readings of all BMCs, to find wrong entries in the BMC map early.

mod bmc_drill;
pub mod bmc_map;
mod bmc_watch;
mod build_decision_input;
pub mod chassis;
pub mod cluster_view;
pub mod condition;
pub mod decide;
pub mod decision_input;
pub mod dry_run;
pub mod event;
mod event_context;
pub mod forecast;
pub mod foreign_text;
pub mod guard;
pub mod identity;
pub mod ids;
pub mod limits;
mod login_backoff;
mod member_tracker;
pub mod memory_store;
pub mod move_back;
pub mod network_lease;
mod open_enum;
pub mod outage;
mod power_off;
pub mod product;
pub mod proof;
pub mod proof_kind;
mod read_session;
pub mod reason;
pub mod recovery;
pub mod replay;
pub mod restart_plan;

pub mod status;
pub mod storage_lease;
pub mod stored_rows;
pub mod strict_json;
pub mod supervisor;
pub mod time;
pub mod upkeep;
pub mod wait;
pub mod worker_report;
pub mod write;
mod write_queue;

pub use decide::{Decision, decide};
pub use decision_input::World;
pub use event::{Effect, Event};
pub use ids::{Epoch, HolderId, Incarnation, MemberName, RecordId, Ticket};
pub use limits::Limits;
pub use open_enum::OpenEnum;
pub use product::Product;
pub use proof_kind::ProofKind;
pub use reason::ReasonCode;
pub use recovery::Recovery;
pub use supervisor::Supervisor;
pub use time::{BootTime, Clock};
pub use write::Write;

#[cfg(test)]
#[cfg(feature = "simulation")]
extern crate self as apelora_fencing;
#[cfg(test)]
#[cfg(feature = "simulation")]
#[path = "../tests/it/data.rs"]
#[expect(dead_code, reason = "the integration tests use the rest")]
mod data;
#[cfg(test)]
#[cfg(feature = "simulation")]
#[path = "tests/exhaustive/mod.rs"]
mod exhaustive;
