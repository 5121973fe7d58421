//! What root's commands and the agent find and change on this host.

pub(crate) mod daemon;
pub(crate) mod files;
pub(crate) mod host;
pub(crate) mod join_file;
pub(crate) mod mariadb;
pub(crate) mod network;
pub(crate) mod programs;
pub(crate) mod settings;
pub(crate) mod snapshot;
pub(crate) mod upkeep;
