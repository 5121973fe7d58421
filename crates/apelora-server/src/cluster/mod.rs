//! The cluster API under `/apelora/v1`: members, fencing, audit trail, settings and maintenance entries.
//!
//! The API server never contacts a BMC or Incus. These endpoints read from the database. Their only writes
//! are operator confirmations, for example that a member is off, the targets of messages, and the audit rows for
//! nodes that Ironic deletes.

mod audit;
mod audit_search;
mod availability;
mod confirmations;
mod csv;
mod extractors;
mod fence_records;
mod gate;
mod incidents;
mod last_lock;
mod maintenance;
mod members;
mod metrics;
mod past_states;
mod routes;
mod settings;
mod snapshot;
mod status;
mod switch;
mod targets;
mod work;

pub(crate) use maintenance::list_for_page;
pub(crate) use metrics::ClusterGauges;
pub(crate) use routes::routes;
pub(crate) use snapshot::{ClusterSnapshot, SharedSnapshot};
pub(crate) use status::LastStatus;
