//! Creates Incus clients with the worker's certificates.

use std::sync::Arc;

use apelora_http::{ClientIdentity, Dial, Endpoint, Trust};
use apelora_incus::Client;

use crate::cluster_trust::ClusterTrust;

/// Everything that a client needs except its endpoint.
#[derive(Clone)]
pub(super) struct Connector {
    pub(super) dial: Arc<dyn Dial>,
    pub(super) trust: Arc<ClusterTrust>,
    /// The client certificate. A worker that uses only the Unix socket may have none.
    pub(super) identity: Option<Arc<ClientIdentity>>,
}

impl Connector {
    pub(super) fn client(&self, endpoint: Endpoint) -> Client {
        self.client_with(endpoint, self.trust.for_clients())
    }

    pub(super) fn client_with(&self, endpoint: Endpoint, trust: Trust) -> Client {
        Client::with_dialer(Arc::clone(&self.dial), endpoint, trust, self.identity.clone())
    }
}
