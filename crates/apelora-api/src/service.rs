//! Service discovery: `GET /apelora/v1`.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The service's name and version, and how to request its typed maintenance API.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Service {
    /// The name of the product: `Apelora`.
    pub name: String,
    /// The version of the product.
    pub version: String,
    /// How to request the typed maintenance API. Null if this Apelora server does not offer it.
    pub maintenance: Option<MaintenanceApi>,
}

/// How to request the typed maintenance API.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct MaintenanceApi {
    /// The first Bare Metal microversion with typed maintenance. Null if clients must use `service_type`
    /// instead.
    pub microversion: Option<String>,
    /// The service type that selects the typed maintenance API in the `OpenStack-API-Version` header.
    pub service_type: String,
    /// The lowest version that clients can request with `service_type`.
    pub min_version: String,
    /// The highest version that clients can request with `service_type`.
    pub max_version: String,
}
