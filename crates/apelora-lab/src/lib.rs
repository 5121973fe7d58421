//! Simulated external systems with their real protocols on loopback.
//!
//! They are for the demo, for tests, and for trying out failures. They are network servers, not mocks of
//! Apelora's traits. Except for the binary, no product crate links them.

pub mod https;
mod ident;
pub mod incus;
pub mod ipmi;
pub mod keystone;
mod listening;
pub mod maas;
pub mod power;
pub mod redfish;
pub mod site;
