//! Parses the files that configure fencing, and explains what is wrong with them.
//!
//! The results are types of `apelora-fencing`, which itself refuses a BMC map in which two members could lead to the
//! same server.

pub mod bmc_map;
pub mod hosts_file;
pub mod strict_json;

pub use bmc_map::parse as parse_bmc_map;
pub use hosts_file::parse as parse_hosts_file;
