//! Fetches a BMC's certificate, so that an operator can verify it by hand.

use std::sync::Arc;

use apelora_http::{CertificateSummary, Dial, Endpoint, HttpError, Network, Peer, TlsRefusal, Trust};
use tokio::time::Instant;

use crate::connection::has_own_key;
use crate::conversation::LIMITS;

/// Returns the certificate that a BMC presents, without sending a request or credentials.
///
/// The BMC has to prove that it has the certificate's key.
///
/// # Errors
/// Fails if the BMC cannot be reached, its TLS version is too old, or the certificate has a factory key that
/// many devices share.
pub async fn shown_certificate(to: &Endpoint, by: Instant) -> Result<CertificateSummary, HttpError> {
    shown_through(Arc::new(Network), to, by).await
}

/// Like [`shown_certificate`], but opens its streams through `dial`.
///
/// # Errors
/// Fails in the same cases as [`shown_certificate`].
pub async fn shown_through(
    dial: Arc<dyn Dial>,
    to: &Endpoint,
    by: Instant,
) -> Result<CertificateSummary, HttpError> {
    let peer = |pins| Peer {
        dial: Arc::clone(&dial),
        endpoint: to.clone(),
        trust: Trust::PinnedLeaf(pins),
        identity: None,
        limits: LIMITS,
    };
    // No certificate is pinned, so this handshake always fails, and the refusal describes the certificate.
    let shown = match peer(Vec::new()).connect(by).await {
        Err(HttpError::Tls(TlsRefusal::NotPinned(mismatch))) => mismatch.presented,
        Err(why) => return Err(why),
        Ok(_) => return Err(HttpError::Tls(TlsRefusal::NotTls)),
    };
    let connection = peer(vec![shown.sha256]).connect(by).await?;
    has_own_key(connection.leaf())?;
    connection.close(by).await;
    Ok(shown)
}
