//! What the leader publishes for operators, and the text for the types of the safety core.
//!
//! The crate lies between the core and the store, which needs the [`document`]s and the [`text`] of audit rows.
//! Nothing here decides whether a server is fenced or an instance is started.

pub mod condition;
pub mod document;
pub mod forecast;
pub mod foreign_text;
pub mod layout;
pub mod leader_rows;
pub mod network_lease;
mod open_enum;
pub mod outage;
pub mod product;
pub mod replay;
pub mod storage_lease;
pub mod text;
pub mod time;
pub mod upkeep;
pub mod worker_report;

pub use open_enum::OpenEnum;
pub use product::Product;
