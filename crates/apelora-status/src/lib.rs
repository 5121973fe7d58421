//! What the leader publishes for operators, and the text for the types of the safety core.
//!
//! The crate lies between the core and the store, which needs the [`document`]s and the [`text`] of audit rows.
//! Nothing here decides whether a server is fenced or an instance is started.

pub mod condition;
pub mod document;
pub mod forecast;
pub mod foreign_text;
pub mod instance;
pub mod layout;
pub mod leader_rows;
pub mod network_lease;
pub mod outage;
pub mod product;
pub mod replay;
pub mod storage_lease;
pub mod text;
pub mod time;
pub mod upkeep;
pub mod worker_report;

pub use product::Product;

/// The version of Apelora. Only the servers and workers of one version use a database at a time.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");
