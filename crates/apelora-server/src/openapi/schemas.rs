//! OpenAPI schemas for the bodies that have no type in `apelora-api`.

// The derived code contains unnecessary qualifications.
#![allow(unused_qualifications)]

use utoipa::ToSchema;

/// The reason for setting the maintenance flag.
#[derive(ToSchema)]
#[expect(dead_code, reason = "read by the derived schema")]
pub(super) struct MaintenanceReason {
    /// The new reason. It replaces the previous one and is cut at 4,096 characters.
    reason: Option<String>,
}

/// An error response.
#[derive(ToSchema)]
#[expect(dead_code, reason = "read by the derived schema")]
pub(super) struct Error {
    /// JSON text of an object with `faultcode`, `faultstring` and `debuginfo`.
    error_message: String,
}
