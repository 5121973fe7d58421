//! Explains what the leader's state machines do: the status document, forecasts, outage samples and log text.
//!
//! The crate reads the machines only through their read-only views, and nothing here affects a decision.

mod forecast;
mod instances;
mod network_lease;
mod outage;
pub mod recovery_text;
pub mod situation;
pub mod status_builder;

pub use forecast::forecasts;
pub use outage::sample;
