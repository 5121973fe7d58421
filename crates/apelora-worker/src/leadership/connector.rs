//! Creates Incus clients with the worker's certificates.

use std::sync::Arc;

use apelora_fencing::bmc_map::parse_fingerprint;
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
        if let Some(digest) = parse_fingerprint(fingerprint) {
            self.trust = Trust::PinnedLeaf(vec![digest]);
        }
    }
}
