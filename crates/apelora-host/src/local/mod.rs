//! What root's commands and the agent find and change on this host.

pub mod daemon;
pub mod files;
pub mod host;
pub mod join_file;
pub mod mariadb;
pub mod network;
pub mod programs;
pub mod settings;
pub mod snapshot;
pub mod upkeep;
