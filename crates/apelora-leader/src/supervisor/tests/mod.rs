//! What tests need of the supervisor's private state.

pub(crate) mod state_hash;
