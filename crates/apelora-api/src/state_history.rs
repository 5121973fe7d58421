//! The state history of the members: `GET /apelora/v1/member-states`.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The states that members had during the last 24 hours, sorted by start time.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct PastStates {
    /// One item for each period that a member spent in a state.
    pub states: Vec<PastState>,
}

/// A state that a member had.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct PastState {
    /// The name of the member.
    pub member: String,
    /// The state, as in the member's `condition`.
    pub state: String,
    /// Seconds since the state began.
    pub began_secs: f64,
    /// Seconds since the state ended. Null while it lasts.
    pub ended_secs: Option<f64>,
}
