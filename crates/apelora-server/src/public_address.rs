//! The address at which clients reach the service, for links in responses.
//!
//! Source: Ironic's `[api]public_endpoint` and `[oslo_middleware]enable_proxy_headers_parsing`, with oslo.middleware's
//! `HTTPProxyToWSGI`.

use std::net::{IpAddr, SocketAddr};

use http::header::{FORWARDED, HOST};
use http::uri::{Authority, PathAndQuery};
use http::{HeaderMap, Uri};

/// The settings used to compute the public base URL for a request.
#[derive(Debug, Clone)]
pub(crate) struct PublicAddress {
    /// The scheme of this server's own listener, `http` or `https`.
    pub(crate) scheme: &'static str,
    pub(crate) local: SocketAddr,
    /// The configured address, without a trailing slash.
    pub(crate) public_endpoint: Option<String>,
    /// Whether to use a proxy's forwarding headers. If so, they override the configured address.
    pub(crate) proxy_headers: bool,
}

impl PublicAddress {
    /// Returns the path prefix that a proxy has named, possibly empty. `None` if proxies are not trusted.
    pub(crate) fn trusted_prefix(&self, headers: &HeaderMap) -> Option<String> {
        self.proxy_headers.then(|| Forwarded::from_headers(headers).prefix.unwrap_or_default())
    }

    /// Whether the `Host` header is safe from DNS rebinding, in which another site makes its name resolve to this
    /// server.
    ///
    /// True for `localhost`, IP addresses and the host of `public_endpoint`. Also true if the header is missing,
    /// because such a request cannot come from a browser.
    pub(crate) fn has_safe_host(&self, headers: &HeaderMap) -> bool {
        let Some(host) = headers.get(HOST) else { return true };
        let Ok(host) = Authority::try_from(host.as_bytes()) else { return false };
        let name = host.host().to_ascii_lowercase();
        let public = || self.public_endpoint.as_ref()?.parse::<Uri>().ok();
        name == "localhost"
            || name.ends_with(".localhost")
            || name.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
            || public().is_some_and(|url| url.host().is_some_and(|own| own.eq_ignore_ascii_case(&name)))
    }

    /// Returns `scheme://host:port`, with the path prefix of a proxy if there is one.
    pub(crate) fn base(&self, uri: &Uri, headers: &HeaderMap) -> String {
        let forwarded =
            if self.proxy_headers { Forwarded::from_headers(headers) } else { Forwarded::default() };
        if let Some(public_endpoint) = self.public_endpoint.as_ref().filter(|_| !self.proxy_headers) {
            return public_endpoint.clone();
        }
        let host = || headers.get(HOST)?.to_str().ok().filter(|host| !host.is_empty()).map(str::to_owned);
        let host = forwarded
            .host
            .or_else(host)
            .or_else(|| uri.authority().map(ToString::to_string))
            .unwrap_or_else(|| self.local.to_string());
        format!(
            "{}://{host}{}",
            forwarded.scheme.unwrap_or(self.scheme),
            forwarded.prefix.unwrap_or_default()
        )
    }
}

/// Details of the client's original request, as forwarded by the first proxy. Invalid values are ignored.
#[derive(Debug, Default)]
struct Forwarded {
    scheme: Option<&'static str>,
    host: Option<String>,
    prefix: Option<String>,
}

impl Forwarded {
    fn from_headers(headers: &HeaderMap) -> Self {
        let first = |name: &str| {
            let text = headers.get(name)?.to_str().ok()?;
            text.split(',').next().map(str::trim).filter(|text| !text.is_empty()).map(str::to_owned)
        };
        let (scheme, host) = match first(FORWARDED.as_str()) {
            // The standard `Forwarded` header overrides `X-Forwarded-*`. Source: RFC 7239.
            Some(first) => {
                let value = |key: &str| {
                    let mut pairs = first.split(';').filter_map(|pair| pair.split_once('='));
                    let (_, value) = pairs.find(|(name, _)| name.trim().eq_ignore_ascii_case(key))?;
                    Some(value.trim().trim_matches('"').to_owned())
                };
                (value("proto"), value("host"))
            }
            None => (first("x-forwarded-proto"), first("x-forwarded-host")),
        };
        let prefix = first("x-forwarded-prefix").map(|prefix| prefix.trim_end_matches('/').to_owned());
        Self {
            scheme: scheme
                .and_then(|scheme| ["http", "https"].into_iter().find(|s| scheme.eq_ignore_ascii_case(s))),
            host: host.filter(|host| host.parse::<Authority>().is_ok() && !host.contains('@')),
            prefix: prefix.filter(|prefix| prefix.starts_with('/') && prefix.parse::<PathAndQuery>().is_ok()),
        }
    }
}

#[cfg(test)]
mod tests {
    use http::{HeaderName, HeaderValue};

    use super::*;

    fn base(public_endpoint: Option<&str>, proxy_headers: bool, headers: &[(&'static str, &str)]) -> String {
        let address = PublicAddress {
            scheme: "http",
            local: "127.0.0.1:6385".parse().unwrap(),
            public_endpoint: public_endpoint.map(str::to_owned),
            proxy_headers,
        };
        let headers =
            headers.iter().map(|(k, v)| (HeaderName::from_static(k), HeaderValue::from_str(v).unwrap()));
        address.base(&Uri::from_static("/v1/nodes"), &headers.collect())
    }

    #[test]
    fn names_that_a_foreign_site_can_own_are_not_safe() {
        let address = PublicAddress {
            scheme: "http",
            local: "127.0.0.1:6385".parse().unwrap(),
            public_endpoint: Some("https://Cloud.example:8443/baremetal".to_owned()),
            proxy_headers: false,
        };
        let is_safe = |host: &str| {
            address.has_safe_host(&HeaderMap::from_iter([(HOST, HeaderValue::from_str(host).unwrap())]))
        };
        for host in [
            "localhost",
            "LOCALHOST:6385",
            "127.0.0.1:6385",
            "10.0.0.1",
            "[::1]:6385",
            "a.localhost:1",
            "cloud.example",
            "CLOUD.example:8443",
        ] {
            assert!(is_safe(host), "{host}");
        }
        for host in [
            "",
            "evil.example",
            "localhost.evil.example",
            "127.0.0.1.evil.example",
            "intranet",
            "a b",
            "a.cloud.example",
            "cloud.example.evil.example",
        ] {
            assert!(!is_safe(host), "{host}");
        }
        assert!(address.has_safe_host(&HeaderMap::new()));
    }

    #[test]
    fn without_a_proxy_it_is_what_the_client_wrote() {
        assert_eq!(base(None, false, &[]), "http://127.0.0.1:6385");
        assert_eq!(base(None, false, &[("host", "h:1")]), "http://h:1");
        let forged = [("host", "h:1"), ("x-forwarded-proto", "https"), ("x-forwarded-host", "evil")];
        assert_eq!(base(None, false, &forged), "http://h:1");
        assert_eq!(base(Some("https://cloud/baremetal"), false, &forged), "https://cloud/baremetal");
    }

    #[test]
    fn a_proxy_that_is_believed_names_scheme_host_and_prefix() {
        for (headers, expected) in [
            (&[("host", "h:1")][..], "http://h:1"),
            (&[("host", "h:1"), ("x-forwarded-proto", "https")], "https://h:1"),
            (
                &[
                    ("host", "h:1"),
                    ("x-forwarded-proto", "https, http"),
                    ("x-forwarded-host", "cloud.example.org, inner"),
                    ("x-forwarded-prefix", "/baremetal/"),
                ],
                "https://cloud.example.org/baremetal",
            ),
            (
                &[
                    ("forwarded", "for=192.0.2.60;Proto=https;host=\"cloud:8443\", for=10.0.0.1"),
                    ("x-forwarded-host", "x"),
                ],
                "https://cloud:8443",
            ),
            // Invalid values are ignored.
            (
                &[
                    ("host", "h:1"),
                    ("x-forwarded-proto", "javascript"),
                    ("x-forwarded-host", "a b"),
                    ("x-forwarded-prefix", "baremetal"),
                ],
                "http://h:1",
            ),
        ] {
            assert_eq!(base(Some("https://not.used"), true, headers), expected, "{headers:?}");
        }
    }
}
