//! The rules and the vocabulary of fencing: the guards, the proofs, and what the leader stores.
//!
//! [`decide()`] checks the guards, [`proof`] defines what proves a member off, and [`memory_store`] defines every write
//! of the leader. The machines that use them are in `apelora-leader`. The crate has no clock, sockets or threads, and
//! no text for operators. `docs/safety.md` has the safety argument and a reading order.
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

pub mod bmc_map;
pub mod chassis;
pub mod cluster_view;
pub mod decide;
pub mod decision_input;
pub mod guard;
pub mod identity;
pub mod ids;
pub mod invariant;
pub mod limits;
pub mod memory_store;
pub mod network_lease;
pub mod obstacle;
pub mod proof;
pub mod proof_kind;
pub mod reason;
pub mod recovery;
pub mod restart_plan;
pub mod storage_lease;
pub mod stored_rows;
pub mod time;
pub mod wait;
mod way;
pub mod write;

pub use decide::{Decision, decide};
pub use decision_input::World;
pub use ids::{Epoch, HolderId, Incarnation, MemberName, RecordId, Ticket};
pub use limits::Limits;
pub use proof_kind::ProofKind;
pub use reason::ReasonCode;
pub use time::{BootTime, Clock};
pub use way::Way;
pub use write::Write;
