//! What a host does as root: the configuration that it is [`sharing`], its [`local`] files, and the settings ([`config`]).
//!
//! Nothing here parses arguments, prints or asks. Each log line names its target, because users' filters know these
//! modules as `apelora::…`.

#![expect(missing_docs, reason = "only the program uses this crate")]

pub mod account;
pub mod command_error;
pub mod config;
pub mod file_update;
pub mod galera;
#[cfg(test)]
mod generated_docs;
pub mod local;
pub mod printable;
pub mod sharing;
pub mod signals;
pub mod system;
pub mod systemd;
