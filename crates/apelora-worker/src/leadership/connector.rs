//! Creates Incus clients with the worker's certificates.

use std::sync::Arc;

use apelora_http::{ClientIdentity, Dial, Endpoint, Trust};
use apelora_incus::Client;

/// Everything that a client needs except its endpoint.
#[derive(Clone)]
pub(super) struct Connector {
    pub(super) dial: Arc<dyn Dial>,
    pub(super) trust: Trust,
    /// The client certificate. A worker that uses only the Unix socket may have none.
    pub(super) identity: Option<Arc<ClientIdentity>>,
}

impl Connector {
    pub(super) fn client(&self, endpoint: Endpoint) -> Client {
        Client::with_dialer(Arc::clone(&self.dial), endpoint, self.trust.clone(), self.identity.clone())
    }

    /// Trusts only the certificate whose SHA-256 digest is `fingerprint`, in hexadecimal digits.
    ///
    /// An invalid fingerprint changes nothing.
    pub(super) fn pin(&mut self, fingerprint: &str) {
        let byte = |at: usize| u8::from_str_radix(fingerprint.get(at..at + 2)?, 16).ok();
        let bytes: Option<Vec<u8>> = (0..fingerprint.len()).step_by(2).map(byte).collect();
        if let Some(digest) = bytes.and_then(|bytes| bytes.try_into().ok()) {
            self.trust = Trust::PinnedLeaf(vec![digest]);
        }
    }
}
