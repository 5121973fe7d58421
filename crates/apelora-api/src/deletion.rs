//! The deletion of a held node by Ironic.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A deletion that Apelora has allowed and written into the audit trail.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BegunDeletion {
    /// The node's UUID, with which the end of the deletion is reported.
    pub node_uuid: String,
}
