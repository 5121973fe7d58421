//! The configuration that the hosts share, on this host. `apelora-sharing` has the decisions.
//!
//! A command reads this host's [`state`], and sends a change to the [`agent`] of a worker's host. That agent has most
//! of those hosts store the new version, and then names it in the database. Each agent [installs](install) it.

pub(crate) mod agent;
mod changes;
pub(crate) mod check;
pub(crate) mod differences;
pub(crate) mod draft;
pub(crate) mod gate;
pub(crate) mod https;
pub(crate) mod install;
pub(crate) mod link;
pub(crate) mod network_lease;
pub(crate) mod protocol;
pub(crate) mod root_login;
pub(crate) mod state;
mod view;
