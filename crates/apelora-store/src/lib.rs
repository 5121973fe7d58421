//! Stores nodes, maintenance entries, history and audit in SQLite, PostgreSQL, MariaDB or MySQL.
//!
//! * [`Store::change_node`] changes a node. It locks the node, passes the row and its entries to a pure function, and
//!   writes the result in the same transaction.
//! * [`LeaderHandle`] makes the worker's writes. Each of its transactions first checks the leader lease.
//! * [`Store::confirm_off`] stores an operator's confirmation that a member is off.
//!
//! No type of a database library is part of the interface. No error text contains an SQL statement.
//!
//! Public methods return boxed futures. The body of an `async fn` is compiled in every crate that awaits it, and
//! here that would include the drivers of three databases.
//!
//! The store only writes the plan of a change, so the rules are the same on all engines, and tests can try
//! any sequence of changes in milliseconds. A retried transaction writes the same rows, because all ids
//! derive from the request's stamp. In return, each change reads all entries of the node, which are few.

mod administration;
mod adopt;
mod backfill;
mod config;
mod copy;
mod database_file;
mod database_recovery;
mod deadline;
mod deletion;
mod engine;
mod error;
mod family;
mod leader;
mod long_reads;
mod messages;
mod node_change;
mod node_column;
mod node_page;
mod node_part;
mod node_row;
mod node_write;
mod optional_columns;
mod outline;
mod query;
mod query_result;
mod random;
mod repair;
mod retention;
mod retry;
mod schema;
mod schema_marker;
mod status;
mod store;
mod table;
mod windows;

pub use administration::administer;
pub use adopt::{AccountOwner, IronicDatabase, OwnTables, Removal, RemovalError};
pub use backfill::{BackfillProgress, BackfillReport};
pub use config::{DatabaseUrl, Engine, StoreConfig};
pub use copy::{CopyError, CopyProgress, CopyReport};
pub use database_file::{DatabaseFile, FileError, Tables};
pub use database_recovery::DatabaseRecovery;
pub use deadline::with_deadline;
pub use error::{ChangeError, Conflict, ConnectError, DatabaseMessage, Outage, StoreError, Unstorable};
pub use leader::{
    ClusterRows, ConfirmedOff, CreatedNode, DatabaseSite, EvidenceRow, FenceRecord, GaleraComponent,
    LeaderConfig, LeaderHandle, LeaseState, MemberDetails, MemberFlag, MemberNode, OffConfirmation,
    OpenOutages, OperatorWriteError, PastState, ProofDetails, ProofQuery, RecordQuery, StatusRow,
    StoredCheck, StoredInstance, StoredRecovery, TakenShutdownLock, TimedSample, Warning, WriteResult,
};
pub use messages::{
    Announcement, AnnouncerState, AttemptResult, Claim, Delivery, QueuedMessage, StoredHoldEvent,
    StoredTarget, TargetSettings, WaitingMessage,
};
pub use node_change::{ChangedNode, LockedRow, NodeChange};
pub use node_column::{CellKind, NodeColumn, TextLimit, UnknownColumn};
pub use node_page::{NodePage, NodeParts};
pub use node_part::NodePart;
pub use node_row::{Cell, NodeKey, NodePatch, NodeRow};
pub use outline::Outline;
pub use query::{AuditQuery, Direction, EntryQuery, HistoryColumn, HistoryQuery, NodeFilter, NodeQuery};
pub use query_result::{AuditRecord, EntryCount, EntryNode, EntryWithNode, HistoryRecord};
pub use retention::Retention;
pub use schema::active_version::own_version;
pub use schema_marker::SchemaMarker;
pub use status::{Contradictions, NodeSample, Retries, SchemaStatus, StoreHealth};
pub use store::{Activity, Store};
pub use table::audit::{AUDIT_ACTIONS, SYSTEM_USERS};
