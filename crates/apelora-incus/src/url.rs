//! Parses addresses of Incus servers, as used in settings and member lists.

use std::path::Path;

use apelora_http::{Endpoint, EndpointError};

/// The default port of an Incus server.
const DEFAULT_PORT: u16 = 8443;

/// Why an address is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum UrlError {
    /// The scheme is missing or not supported.
    #[error("`{0}` is not an Incus address: write https://host:8443 or unix:///var/lib/incus/unix.socket")]
    Scheme(String),
    /// The socket's path is not absolute.
    #[error("`{0}` names no socket: write unix:///var/lib/incus/unix.socket")]
    Socket(String),
    /// The text after `https://` is not a host with an optional port.
    #[error("`{url}` is not an Incus address: {reason}")]
    Host {
        /// The invalid URL.
        url: String,
        /// Why the host or port is invalid.
        reason: EndpointError,
    },
}

/// Parses `https://host[:port]` or `unix:///path`. The default port is 8443.
///
/// `APELORA_INCUS_URL` and the `url` of a [`Member`](crate::Member) have this form.
///
/// # Errors
/// Fails if `url` has another form, or contains a path, query or user in addition to the host.
pub fn endpoint(url: &str) -> Result<Endpoint, UrlError> {
    let truncated = || url.chars().take(200).collect::<String>();
    if let Some(path) = url.strip_prefix("unix://") {
        let path = Path::new(path);
        return if path.is_absolute() && path.file_name().is_some() {
            Ok(Endpoint::unix(path))
        } else {
            Err(UrlError::Socket(truncated()))
        };
    }
    let Some(host) = url.strip_prefix("https://") else { return Err(UrlError::Scheme(truncated())) };
    let host = host.strip_suffix('/').unwrap_or(host);
    let has_port = if host.starts_with('[') { !host.ends_with(']') } else { host.contains(':') };
    let parsed =
        if has_port { Endpoint::https(host) } else { Endpoint::https(&format!("{host}:{DEFAULT_PORT}")) };
    parsed.map_err(|reason| UrlError::Host { url: truncated(), reason })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_read() {
        for (url, expected) in [
            ("https://10.118.1.11:8443", "https://10.118.1.11:8443"),
            ("https://incus1.example.org", "https://incus1.example.org:8443"),
            ("https://incus1:443/", "https://incus1"),
            ("https://[2001:db8::1]", "https://[2001:db8::1]:8443"),
            ("https://[2001:db8::1]:9443", "https://[2001:db8::1]:9443"),
            ("unix:///var/lib/incus/unix.socket", "unix:/var/lib/incus/unix.socket"),
        ] {
            assert_eq!(endpoint(url).unwrap().to_string(), expected, "{url}");
        }
    }

    #[test]
    fn everything_else_is_refused() {
        for url in [
            "",
            "incus1:8443",
            "http://incus1:8443",
            "HTTPS://incus1",
            "https://",
            "https:///1.0",
            "https://incus1:8443/1.0",
            "https://user@incus1",
            "https://incus1:0",
            "https://2001:db8::1:x",
            "unix:",
            "unix://",
            "unix:///",
            "unix://var/lib/incus/unix.socket",
        ] {
            assert!(endpoint(url).is_err(), "{url}");
        }
    }
}
