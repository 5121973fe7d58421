//! Tests the rules for maintenance entries, both individually and with random sequences of changes.

// Helpers outside of `#[test]` functions are test code, too.
#![allow(clippy::unwrap_used, clippy::panic)]

mod denials;
mod faults;
mod flag_permission;
mod gate;
mod locks;
mod properties;
mod records;
mod references;
mod rules;
mod support;
mod windows;
