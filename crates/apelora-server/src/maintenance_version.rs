//! Versioning and discovery of the typed maintenance API.
//!
//! Apelora offers this API as Bare Metal microversion 1.116, but a future Ironic may use that number for
//! something else. So the API also has its own service type, which clients can request in the
//! `OpenStack-API-Version` header. When Apelora runs alongside Ironic, clients must use the service type.
//! Source: OpenStack API-WG, *Microversion Specification*.

use apelora_api::{MaintenanceApi, Service};
use http::{HeaderMap, Method, StatusCode};

use crate::baremetal_route::{self, Route};
use crate::error::ApiError;
use crate::request::BufferedRequest;
use crate::{BadVersion, Microversion, microversion};

/// The service type of the typed maintenance API in the `OpenStack-API-Version` header.
const SERVICE_TYPE: &str = "baremetal-maintenance";
/// The value of the `OpenStack-API-Version` header that asks for [`TypedVersion::V1_1`].
pub(crate) const HEADER_1_1: &str = "baremetal-maintenance 1.1";

/// A version of the typed maintenance API.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum TypedVersion {
    /// Entries. Bare Metal microversion 1.116 means this version.
    V1_0,
    /// References, legal holds, scheduled windows and planned ends.
    V1_1,
}

impl TypedVersion {
    const MIN: Self = Self::V1_0;
    const MAX: Self = Self::V1_1;

    const fn as_str(self) -> &'static str {
        match self {
            Self::V1_0 => "1.0",
            Self::V1_1 => "1.1",
        }
    }

    /// Returns the version that the headers name, if they name one.
    fn named_in(headers: &HeaderMap) -> Result<Option<Self>, ApiError> {
        let Some(requested) = microversion::standard_header_version(headers, SERVICE_TYPE) else {
            return Ok(None);
        };
        if requested.eq_ignore_ascii_case("latest") {
            return Ok(Some(Self::MAX));
        }
        let normalized = microversion::normalize(&requested);
        let known =
            [Self::V1_0, Self::V1_1].into_iter().find(|known| normalized.as_deref() == Some(known.as_str()));
        known.map(Some).ok_or_else(|| {
            let description = format!(
                "Version {requested} of {SERVICE_TYPE} was requested but is not supported by this service. The supported \
                 version range is: [{}, {}].",
                Self::MIN.as_str(),
                Self::MAX.as_str()
            );
            ApiError::router(StatusCode::NOT_ACCEPTABLE, description)
        })
    }

    /// Returns the version in which to read and answer a request about entries.
    ///
    /// # Errors
    /// Returns 406 for an unsupported version.
    pub(crate) fn of(request: &BufferedRequest) -> Result<Self, ApiError> {
        Ok(Self::named_in(&request.headers)?.unwrap_or(Self::MIN))
    }
}

/// The API versions that this Apelora server supports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Versions {
    /// The highest microversion of the Bare Metal API.
    pub(crate) max: Microversion,
    /// Whether the typed maintenance API is enabled.
    pub(crate) typed_maintenance: bool,
}

impl Versions {
    /// Whether Apelora runs alongside Ironic.
    ///
    /// In that mode, typed maintenance is enabled, but clients cannot request it through a Bare Metal
    /// microversion.
    const fn is_alongside_ironic(self) -> bool {
        self.typed_maintenance && self.max.minor() < Microversion::TYPED_MAINTENANCE.minor()
    }

    /// Returns Apelora's name and version, and how to request typed maintenance.
    pub(crate) fn service(self) -> Service {
        let maintenance = self.typed_maintenance.then(|| MaintenanceApi {
            microversion: (!self.is_alongside_ironic()).then(|| Microversion::TYPED_MAINTENANCE.to_string()),
            service_type: SERVICE_TYPE.to_owned(),
            min_version: TypedVersion::MIN.as_str().to_owned(),
            max_version: TypedVersion::MAX.as_str().to_owned(),
        });
        Service { name: "Apelora".to_owned(), version: env!("CARGO_PKG_VERSION").to_owned(), maintenance }
    }

    /// Picks a fallback for a requested microversion that is too high. `None` means that the request is
    /// refused.
    ///
    /// When Apelora runs alongside a newer Ironic, clients send that Ironic's microversions on maintenance
    /// routes too. Such requests are served at Apelora's highest microversion.
    pub(crate) fn fallback_for_newer_ironic(
        self,
        request: &BufferedRequest,
        error: &BadVersion,
    ) -> Option<Microversion> {
        let BadVersion::Minor { requested, .. } = error else { return None };
        let minor: u64 = requested.strip_prefix("1.")?.parse().ok()?;
        let route = baremetal_route::parse(request.uri.path(), false).ok()?;
        let has_maintenance_version =
            microversion::standard_header_version(&request.headers, SERVICE_TYPE).is_some();
        let is_supported = match route {
            Route::Maintenance(_) => {
                has_maintenance_version || [Method::PUT, Method::DELETE].contains(&request.method)
            }
            Route::MaintenanceEntry(..) => has_maintenance_version,
            _ => false,
        };
        (self.is_alongside_ironic() && is_supported && minor > self.max.minor().into()).then_some(self.max)
    }

    /// Returns the microversion that applies to a route.
    ///
    /// This is usually `negotiated`. It is raised to at least `TYPED_MAINTENANCE` on maintenance routes if
    /// the typed API is enabled and the client requests a `baremetal-maintenance` version.
    ///
    /// # Errors
    /// Returns 406 for an unsupported `baremetal-maintenance` version.
    pub(crate) fn version_for(
        self,
        route: &Route,
        headers: &HeaderMap,
        negotiated: Microversion,
    ) -> Result<Microversion, ApiError> {
        let is_maintenance = matches!(route, Route::Maintenance(_) | Route::MaintenanceEntry(..));
        if !is_maintenance || !self.typed_maintenance {
            return Ok(negotiated);
        }
        Ok(match TypedVersion::named_in(headers)? {
            Some(_) => negotiated.max(Microversion::TYPED_MAINTENANCE),
            None => negotiated,
        })
    }
}
