//! The cluster API below `/apelora/v1`: members and their fencing, the audit trail, the settings, all entries.
//!
//! The API server never talks to a BMC or to the cluster. It shows what the database contains: the leader's
//! report and stored rows. It writes only what operators confirm.

mod audit;
mod condition;
mod confirmations;
mod csv;
mod extractors;
mod fence_records;
mod maintenance;
mod members;
mod metrics;
mod past_states;
mod routes;
mod settings;
mod snapshot;

pub(crate) use metrics::ClusterGauges;
pub(crate) use routes::routes;
pub(crate) use snapshot::ClusterSnapshot;
