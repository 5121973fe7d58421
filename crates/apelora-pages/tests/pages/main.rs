//! Renders every page from sample data.
//!
//! To view the generated files, run `python3 -m http.server -d target/tmp/pages` and open
//! `http://localhost:8000/ui/`.

// This crate has only tests and their helpers, which may panic.
#![allow(clippy::unwrap_used)]

mod audit;
mod escaping;
mod holds;
mod instances;
mod network_lease;
mod node;
mod promises;
mod release;
mod samples;
mod server;
mod servers;
mod settings;
