//! What a host does as root: the configuration that it is [`sharing`], its [`local`] files, and the settings ([`config`]).
//! It also has the background tasks of `apelora server`: [`cleanup`], [`repair`] and [`outage_notifier`].
//!
//! Nothing here parses arguments, prints or asks.

#![expect(missing_docs, reason = "only the program uses this crate")]

pub mod account;
pub mod cleanup;
pub mod command_error;
pub mod config;
pub mod file_update;
pub mod filesystem;
pub mod galera;
#[cfg(test)]
mod generated_docs;
pub mod local;
pub mod outage_notifier;
pub mod printable;
pub mod repair;
pub mod sharing;
pub mod signals;
pub mod system;
pub mod systemd;
pub mod upgrade;
