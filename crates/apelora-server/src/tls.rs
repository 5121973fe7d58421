//! HTTPS with a certificate that can be replaced while the server runs.

use std::fmt;
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use apelora_http::crypto_provider;
use apelora_http::pem;
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::{self, ServerConfig};
use tokio_rustls::server::TlsStream;
use zeroize::Zeroizing;

use crate::config::TlsFiles;
use crate::{config_files, reload};

/// The current certificate and key.
pub(crate) struct Tls {
    files: TlsFiles,
    acceptor: RwLock<TlsAcceptor>,
}

impl Tls {
    /// Reads the certificate and the key.
    ///
    /// # Errors
    /// Fails if either file is unusable. The message names the problem and the setting.
    pub(crate) fn open(files: &TlsFiles) -> Result<Self, String> {
        Ok(Self { acceptor: RwLock::new(acceptor(files)?), files: files.clone() })
    }

    /// Reloads the certificate and key whenever their files change. Never returns.
    pub(crate) async fn watch(tls: Option<Arc<Self>>, interval: Duration) {
        let Some(tls) = tls else { return std::future::pending().await };
        let files = vec![tls.files.cert.clone(), tls.files.key.clone()];
        reload::watch("tls_cert", files, interval, || tls.reload()).await;
    }

    /// Reads the files again. After an error, the previous certificate and key stay in use.
    fn reload(&self) -> Result<(), String> {
        let new = acceptor(&self.files)?;
        *self.acceptor.write().unwrap_or_else(PoisonError::into_inner) = new;
        Ok(())
    }

    pub(crate) async fn accept(&self, stream: TcpStream) -> std::io::Result<TlsStream<TcpStream>> {
        let acceptor = self.acceptor.read().unwrap_or_else(PoisonError::into_inner).clone();
        acceptor.accept(stream).await
    }
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tls").field("files", &self.files).finish_non_exhaustive()
    }
}

impl TlsFiles {
    /// Loads the files as the server does when it starts.
    ///
    /// # Errors
    /// Fails if either file is unusable, or if they do not belong together.
    pub fn check(&self) -> Result<(), String> {
        acceptor(self).map(drop)
    }
}

fn acceptor(files: &TlsFiles) -> Result<TlsAcceptor, String> {
    let TlsFiles { cert, key } = files;
    let bad_cert = |e: &dyn fmt::Display| format!("tls_cert: cannot use {}: {e}", cert.display());
    let bad_key = |e: &dyn fmt::Display| format!("tls_key: cannot use {}: {e}", key.display());
    let read = |path| config_files::read(path).map(Zeroizing::new);
    let chain = pem::certificates(&read(cert).map_err(|e| bad_cert(&e))?).map_err(|e| bad_cert(&e))?;
    let private = pem::private_keys(&read(key).map_err(|e| bad_key(&e))?).map_err(|e| bad_key(&e))?.remove(0);
    let mut config = ServerConfig::builder_with_provider(Arc::new(crypto_provider()))
        .with_safe_default_protocol_versions()
        .map_err(|e| e.to_string())?
        .with_no_client_auth()
        .with_single_cert(chain, private)
        .map_err(|error| match error {
            rustls::Error::InvalidCertificate(cause) => bad_cert(&format_args!("it is damaged ({cause})")),
            other => bad_key(&other),
        })?;
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(TlsAcceptor::from(Arc::new(config)))
}
