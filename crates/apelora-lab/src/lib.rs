//! Simulators of external systems, which speak the real network protocols on loopback.
//!
//! They are for the demo, for tests, and for trying out failures. They are network servers, not mocks of
//! Apelora's traits. The `apelora` binary is the only production crate that links them.

pub mod https;
pub mod incus;
pub mod ipmi;
pub mod keystone;
mod listener;
pub mod maas;
pub mod power;
pub mod proxy;
pub mod redfish;
pub mod site;
mod stable_ids;
