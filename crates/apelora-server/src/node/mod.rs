//! Nodes of the Bare Metal API: fields, rendering and the rules for changes. This module does no I/O.

pub(crate) mod create;
pub(crate) mod drivers;
pub(crate) mod field_values;
pub(crate) mod fields;
pub(crate) mod jsonpatch;
pub(crate) mod page;
pub(crate) mod patch;
pub(crate) mod render;
pub(crate) mod secret_mask;
pub(crate) mod state_rules;
