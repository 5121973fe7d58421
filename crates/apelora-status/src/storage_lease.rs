//! Explains what the storage leases prove, and what is wrong with their configuration.

#[cfg(test)]
#[path = "../../apelora-fencing/src/storage_lease/fixtures.rs"]
mod fixtures;
mod problems;
mod proposal;
mod report;

// For `fixtures`, which imports these from its parent.
#[cfg(test)]
use apelora_fencing::{BootTime, storage_lease::*};
pub use problems::{LockspaceProblem, problems};
pub use proposal::HostsProposal;
pub use report::{LeaseCode, LeaseReason, LeaseReportRow, ProofProgress, report_rows};
