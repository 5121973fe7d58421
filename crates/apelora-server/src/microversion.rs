//! Negotiates microversions of the Bare Metal API.
//!
//! Source: tests/data/ironic/README.md section 1.6; OpenStack API-WG, *Microversion Specification*.

use std::fmt;

use http::HeaderMap;

use crate::python_format;

/// Ironic's own version header. Every client sends it.
pub const LEGACY_HEADER: &str = "x-openstack-ironic-api-version";
/// The version header that all OpenStack services share.
pub const STANDARD_HEADER: &str = "openstack-api-version";
/// The response header with the lowest supported version.
pub const MINIMUM_HEADER: &str = "x-openstack-ironic-api-minimum-version";
/// The response header with the highest supported version.
pub const MAXIMUM_HEADER: &str = "x-openstack-ironic-api-maximum-version";
/// The service type of the Bare Metal API in the `OpenStack-API-Version` header.
const SERVICE: &str = "baremetal";

/// A version `1.N` of the Bare Metal API.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Microversion(u16);

impl Microversion {
    /// The lowest supported version, and the default for requests without a version.
    pub const MIN: Self = Self(1);
    /// The first version with typed maintenance entries.
    pub const TYPED_MAINTENANCE: Self = Self(116);
    /// The highest version that Apelora implements.
    pub const MAX: Self = Self::TYPED_MAINTENANCE;

    /// Creates the version `1.minor`.
    pub const fn new(minor: u16) -> Self {
        Self(minor)
    }

    /// Returns the minor version, such as 87 for version 1.87.
    pub const fn minor(self) -> u16 {
        self.0
    }
}

impl fmt::Display for Microversion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "1.{}", self.0)
    }
}

/// Why a version header is refused with a 406.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BadVersion {
    /// The version is not of the form `major.minor`.
    #[error("Invalid value for X-OpenStack-Ironic-API-Version header")]
    Malformed,
    /// The version `1.N` is outside the supported range.
    #[error(
        "Version {requested} was requested but the minor version is not supported by this service. The supported version range is: [{}, {max}].",
        Microversion::MIN
    )]
    Minor {
        /// The requested version, normalized.
        requested: String,
        /// The highest supported version.
        max: Microversion,
    },
    /// The major version is not 1.
    #[error(
        "Mutually exclusive versions requested. Version {requested} requested but not supported by this service. The supported version range is: [{}, {max}].",
        Microversion::MIN
    )]
    Major {
        /// The requested version, normalized.
        requested: String,
        /// The highest supported version.
        max: Microversion,
    },
}

impl BadVersion {
    /// Whether the error response includes the supported version range. Clients use that range to negotiate.
    pub fn includes_range(&self) -> bool {
        !matches!(self, Self::Malformed)
    }
}

/// Returns the version for a request. `max` is the highest supported version.
///
/// `OpenStack-API-Version` takes precedence if it names this service. If a header is repeated, the last one
/// counts.
///
/// # Errors
/// Fails if the requested version is malformed or unsupported. The client then gets a 406.
pub fn negotiate(headers: &HeaderMap, max: Microversion) -> Result<Microversion, BadVersion> {
    let requested = standard_header_version(headers, SERVICE).or_else(|| legacy_header_version(headers));
    parse(&requested.unwrap_or_default(), max)
}

/// Whether a trailing `.json` must be stripped from the request's path.
///
/// True if `X-OpenStack-Ironic-API-Version` names a version below 1.91. The value `latest` and the header
/// `OpenStack-API-Version` never cause stripping. Source: tests/data/ironic/README.md section 1.5.
pub fn strips_json_suffix(headers: &HeaderMap) -> bool {
    legacy_header_version(headers)
        .filter(|v| !v.trim().is_empty())
        .and_then(|v| parse(&v, Microversion::MAX).ok().filter(|_| !v.trim().eq_ignore_ascii_case("latest")))
        .is_some_and(|v| v < Microversion::new(91))
}

fn parse(requested: &str, max: Microversion) -> Result<Microversion, BadVersion> {
    let requested = requested.trim();
    if requested.is_empty() {
        return Ok(Microversion::MIN);
    }
    if requested.eq_ignore_ascii_case("latest") {
        return Ok(max);
    }
    let requested = normalize(requested).ok_or(BadVersion::Malformed)?;
    let Some(minor) = requested.strip_prefix("1.") else { return Err(BadVersion::Major { requested, max }) };
    match minor.parse().map(Microversion) {
        Ok(version) if (Microversion::MIN..=max).contains(&version) => Ok(version),
        _ => Err(BadVersion::Minor { requested, max }),
    }
}

/// Normalizes the version string `requested` by removing spaces and leading zeros.
///
/// Returns `None` if `requested` is not of the form `major.minor`.
pub(crate) fn normalize(requested: &str) -> Option<String> {
    let mut parts = requested.split('.').map(python_format::integer);
    match (parts.next(), parts.next(), parts.next()) {
        (Some(Some(major)), Some(Some(minor)), None) => Some(format!("{major}.{minor}")),
        _ => None,
    }
}

fn legacy_header_version(headers: &HeaderMap) -> Option<String> {
    let value = headers.get_all(LEGACY_HEADER).iter().next_back()?;
    Some(String::from_utf8_lossy(value.as_bytes()).into_owned())
}

/// Returns the version that the `OpenStack-API-Version` header requests for `service_type`.
///
/// If the service type is listed more than once, the last version wins.
pub(crate) fn standard_header_version(headers: &HeaderMap, service_type: &str) -> Option<String> {
    let values = headers.get_all(STANDARD_HEADER);
    values.iter().rev().find_map(|value| {
        let value = String::from_utf8_lossy(value.as_bytes()).into_owned();
        value.rsplit(',').find_map(|element| {
            let (service, version) = element.trim().split_once(char::is_whitespace)?;
            service.eq_ignore_ascii_case(service_type).then(|| version.trim().to_owned())
        })
    })
}

#[cfg(test)]
mod tests {
    use http::{HeaderName, HeaderValue};

    use super::*;

    fn headers(pairs: &[(&'static str, &str)]) -> HeaderMap {
        pairs.iter().map(|(k, v)| (HeaderName::from_static(k), HeaderValue::from_str(v).unwrap())).collect()
    }

    fn negotiated_minor(pairs: &[(&'static str, &str)]) -> Result<u16, String> {
        negotiate(&headers(pairs), Microversion::MAX).map(Microversion::minor).map_err(|e| e.to_string())
    }

    #[test]
    fn legacy_header() {
        assert_eq!(negotiated_minor(&[]), Ok(1));
        for (value, minor) in
            [("", 1), (" 1.78 ", 78), ("1.078", 78), ("latest", 116), ("LATEST", 116), ("1.1", 1)]
        {
            assert_eq!(negotiated_minor(&[(LEGACY_HEADER, value)]), Ok(minor), "{value}");
        }
        assert_eq!(negotiated_minor(&[(LEGACY_HEADER, "1.61"), (LEGACY_HEADER, "1.78")]), Ok(78));
        for value in ["1", "1.1.1", "abc", "v1.78", "1.x", "1,78", ".", "1."] {
            let error = negotiated_minor(&[(LEGACY_HEADER, value)]);
            assert_eq!(
                error.unwrap_err(),
                "Invalid value for X-OpenStack-Ironic-API-Version header",
                "{value}"
            );
        }
        assert_eq!(
            negotiated_minor(&[(LEGACY_HEADER, "1.117")]).unwrap_err(),
            "Version 1.117 was requested but the minor version is not supported by this service. \
             The supported version range is: [1.1, 1.116]."
        );
        assert!(
            negotiated_minor(&[(LEGACY_HEADER, "1.99999999999999999999")])
                .unwrap_err()
                .starts_with("Version 1.9999")
        );
        for value in ["2.1", "0.1", "-1.1"] {
            let text = negotiated_minor(&[(LEGACY_HEADER, value)]).unwrap_err();
            assert!(
                text.starts_with(&format!("Mutually exclusive versions requested. Version {value} ")),
                "{text}"
            );
        }
    }

    #[test]
    fn standard_header_wins_where_it_names_the_service() {
        for (value, minor) in [
            ("baremetal 1.78", 78),
            ("Baremetal 1.61", 61),
            ("compute 2.1, baremetal 1.61", 61),
            ("baremetal latest", 116),
            ("1.78", 50),
            ("compute 2.1", 50),
            ("baremetal1.61", 50),
            ("baremetal", 50),
        ] {
            assert_eq!(
                negotiated_minor(&[(STANDARD_HEADER, value), (LEGACY_HEADER, "1.50")]),
                Ok(minor),
                "{value}"
            );
        }
        for value in ["baremetal bogus", "baremetal 1.61 x"] {
            assert!(
                negotiated_minor(&[(STANDARD_HEADER, value), (LEGACY_HEADER, "1.78")]).is_err(),
                "{value}"
            );
        }
    }

    #[test]
    fn a_pin_lowers_latest_and_the_range() {
        let max = Microversion::new(115);
        assert_eq!(negotiate(&headers(&[(LEGACY_HEADER, "latest")]), max), Ok(max));
        assert!(
            negotiate(&headers(&[(LEGACY_HEADER, "1.116")]), max)
                .unwrap_err()
                .to_string()
                .ends_with("[1.1, 1.115].")
        );
    }

    #[test]
    fn json_suffix_is_of_old_versions_only() {
        assert!(strips_json_suffix(&headers(&[(LEGACY_HEADER, "1.90")])));
        for pairs in
            [&[][..], &[(LEGACY_HEADER, "1.91")], &[(LEGACY_HEADER, "latest")], &[(LEGACY_HEADER, "x")]]
        {
            assert!(!strips_json_suffix(&headers(pairs)));
        }
        assert!(!strips_json_suffix(&headers(&[(STANDARD_HEADER, "baremetal 1.78")])));
    }
}
