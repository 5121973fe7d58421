//! The requests about the trust store.

use serde::Deserialize;
use serde::de::IgnoredAny;
use tokio::time::Instant;

use crate::request::ApiRequest;
use crate::{Client, IncusError};

/// An entry of the trust store.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct TrustedCertificate {
    /// Its name, which need not be unique.
    pub name: String,
    /// The SHA-256 digest in lower-case hexadecimal digits.
    pub fingerprint: String,
    #[serde(rename = "type")]
    kind: String,
}

impl Client {
    /// Lists the trusted certificates of clients. Those of members and for metrics are left out.
    pub async fn trusted_clients(&self, deadline: Instant) -> Result<Vec<TrustedCertificate>, IncusError> {
        let (all, _) = self.get_sync::<Vec<TrustedCertificate>>(ApiRequest::Trusted, deadline).await?;
        Ok(all.into_iter().filter(|certificate| certificate.kind == "client").collect())
    }

    /// Removes a certificate from the trust store. A member that is Offline is not told, and keeps it in its cache.
    ///
    /// Call this only at an operator's request.
    pub async fn distrust_certificate(&self, fingerprint: &str, deadline: Instant) -> Result<(), IncusError> {
        self.get_sync::<IgnoredAny>(ApiRequest::Distrust { fingerprint }, deadline).await.map(drop)
    }

    /// Adds a client certificate (its DER form in base64) to the trust store, unless it is there already.
    ///
    /// Call this only at an operator's request.
    pub async fn trust_certificate(
        &self,
        name: &str,
        certificate: &str,
        deadline: Instant,
    ) -> Result<(), IncusError> {
        match self.get_sync::<IgnoredAny>(ApiRequest::Trust { name, certificate }, deadline).await {
            Err(error) if error.code() == Some(409) => Ok(()),
            answer => answer.map(drop),
        }
    }

    /// Has this client's own certificate trusted, with a token of `incus config trust add` or `lxc config trust add`.
    ///
    /// Call this only at an operator's request.
    pub async fn redeem_token(&self, token: &str, deadline: Instant) -> Result<(), IncusError> {
        let redeem = |field| self.get_sync::<IgnoredAny>(ApiRequest::Redeem { field, token }, deadline);
        match redeem("trust_token").await {
            // LXD 5.0 knows only this field. Later versions refuse a request that has both.
            Err(error) if error.code() == Some(403) => redeem("password").await.map(drop).map_err(|_| error),
            answer => answer.map(drop),
        }
    }

    /// Like [`redeem_token`](Self::redeem_token), for a token of `lxc auth identity create`.
    pub async fn redeem_identity_token(&self, token: &str, deadline: Instant) -> Result<(), IncusError> {
        self.get_sync::<IgnoredAny>(ApiRequest::RedeemIdentity { token }, deadline).await.map(drop)
    }
}
