//! A simulated small site for `apelora demo` and end-to-end tests.
//!
//! Each machine has a power switch, an operating system and its own BMC. Together, the machines form one
//! simulated Incus cluster.
//!
//! * [`SitePlan`] describes the site. [`Site`] runs it and writes the worker's files to a folder: the BMC
//!   map, the trusted certificates, and the worker's own certificate.
//! * A BMC switches the power of its machine. Without power, everything on the machine stops.
//! * [`Site::cluster`] and [`Site::bmc`] simulate failures of single parts, and count the received requests.
//! * [`LeaseAgents`] gives the machines the network lease.

mod agents;
mod bmc;
mod files;
mod plan;
mod runner;

pub use agents::{AgentEvent, LeaseAgents};
pub use bmc::{BmcFault, MemberBmc};
pub use plan::{BmcKind, MemberPlan, SitePlan};
pub use runner::{Site, SiteError};
