//! A parsed API request and its caller.

use percent_encoding::percent_decode_str;
use serde_json::Value;

use crate::https::ReceivedRequest;

/// The client that sent a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Caller {
    /// A caller with access to the Unix socket.
    Socket,
    /// A TLS caller, with the SHA-256 fingerprint of its client certificate if it presented one.
    Tls(Option<String>),
}

/// A parsed request.
#[derive(Debug, Clone)]
pub(super) struct Call {
    pub(super) method: String,
    /// The path segments after `/1.0`.
    pub(super) path: Vec<String>,
    query: Vec<(String, String)>,
    pub(super) body: Value,
}

impl Call {
    /// Parses a request. Returns `None` if its path is not below `/1.0`.
    pub(super) fn parse(received: &ReceivedRequest) -> Option<Self> {
        let (path, query) = received.path.split_once('?').unwrap_or((&received.path, ""));
        let rest = path.strip_prefix("/1.0")?;
        if !(rest.is_empty() || rest.starts_with('/')) {
            return None;
        }
        let path = rest
            .split('/')
            .filter(|part| !part.is_empty())
            .map(|part| percent_decode_str(part).decode_utf8_lossy().into_owned())
            .collect();
        let query = form_urlencoded::parse(query.as_bytes()).into_owned().collect();
        let body = serde_json::from_slice(&received.body).unwrap_or_default();
        Some(Self { method: received.method.clone(), path, query, body })
    }

    /// Returns the value of the query parameter `name`.
    pub(super) fn query(&self, name: &str) -> Option<&str> {
        self.query.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    /// Returns the Incus project that the request names, or `default`.
    pub(super) fn project(&self) -> &str {
        self.query("project").filter(|project| !project.is_empty()).unwrap_or("default")
    }

    pub(super) fn recursion(&self) -> u8 {
        self.query("recursion").and_then(|text| text.parse().ok()).unwrap_or(0)
    }

    pub(super) fn all_projects(&self) -> bool {
        matches!(self.query("all-projects"), Some("true" | "1"))
    }
}
