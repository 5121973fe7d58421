//! TLS between hosts that know each other's certificates by their digests.
//!
//! The handshake proves that the peer has the key of its certificate. Whose certificate that is, the caller decides.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::version::TLS13;
use rustls::{
    ClientConfig, CommonState, DigitallySignedStruct, DistinguishedName, Error, ServerConfig, SignatureScheme,
};
use tokio::net::TcpStream;
use tokio_rustls::{TlsAcceptor, TlsConnector};

use crate::pin::sha256;
use crate::{BoxIo, ClientIdentity, crypto_provider};

/// Connects to the peer whose certificate has a digest that begins with `pin`. The caller sets the time limit.
///
/// # Errors
/// Fails with [`io::ErrorKind::PermissionDenied`] if the peer has another certificate.
pub async fn connect(
    address: SocketAddr,
    identity: Option<&ClientIdentity>,
    pin: &[u8; 16],
) -> io::Result<BoxIo> {
    let builder = ClientConfig::builder_with_provider(Arc::new(crypto_provider()))
        .with_protocol_versions(&[&TLS13])
        .map_err(io::Error::other)?
        .dangerous()
        .with_custom_certificate_verifier(KeyHolder::new());
    let config = match identity {
        Some(identity) => builder.with_client_cert_resolver(identity.resolver()),
        None => builder.with_no_client_auth(),
    };
    let tcp = TcpStream::connect(address).await?;
    tcp.set_nodelay(true)?;
    let stream = TlsConnector::from(Arc::new(config)).connect(address.ip().into(), tcp).await?;
    if !peer(stream.get_ref().1)?.starts_with(pin) {
        return Err(io::Error::new(io::ErrorKind::PermissionDenied, "it shows another certificate"));
    }
    Ok(Box::new(stream))
}

/// Accepts any peer that has a certificate, and returns that certificate's digest. The caller sets the time limit.
///
/// # Errors
/// Fails if the handshake does.
pub async fn accept(tcp: TcpStream, identity: &ClientIdentity) -> io::Result<(BoxIo, [u8; 32])> {
    let mut config = ServerConfig::builder_with_provider(Arc::new(crypto_provider()))
        .with_protocol_versions(&[&TLS13])
        .map_err(io::Error::other)?
        .with_client_cert_verifier(KeyHolder::new())
        .with_cert_resolver(identity.resolver());
    config.send_tls13_tickets = 0;
    tcp.set_nodelay(true)?;
    let stream = TlsAcceptor::from(Arc::new(config)).accept(tcp).await?;
    let digest = peer(stream.get_ref().1)?;
    Ok((Box::new(stream), digest))
}

fn peer(connection: &CommonState) -> io::Result<[u8; 32]> {
    let leaf = connection.peer_certificates().and_then(<[_]>::first);
    leaf.map(|leaf| sha256(leaf)).ok_or_else(|| io::Error::other("it shows no certificate"))
}

/// Checks only that the peer has the key of its certificate. No name and no clock is looked at.
#[derive(Debug)]
struct KeyHolder(WebPkiSupportedAlgorithms);

impl KeyHolder {
    fn new() -> Arc<Self> {
        Arc::new(Self(crypto_provider().signature_verification_algorithms))
    }
}

/// The methods that the verifiers of both sides have in common.
macro_rules! signature_checks {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            verify_tls12_signature(message, certificate, signature, &self.0)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            verify_tls13_signature(message, certificate, signature, &self.0)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.0.supported_schemes()
        }
    };
}

impl ServerCertVerifier for KeyHolder {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    signature_checks!();
}

impl ClientCertVerifier for KeyHolder {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        Ok(ClientCertVerified::assertion())
    }

    signature_checks!();
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    fn identity() -> ClientIdentity {
        let made = rcgen::generate_simple_self_signed([]).unwrap();
        ClientIdentity::from_pem(made.cert.pem().as_bytes(), made.signing_key.serialize_pem().as_bytes())
            .unwrap()
    }

    #[tokio::test]
    async fn each_side_learns_who_the_other_is() {
        let (server, client) = (identity(), identity());
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let attempt = async |own: Option<&ClientIdentity>, expected: &ClientIdentity| {
            let pin = *expected.fingerprint().first_chunk().unwrap();
            let accepted = async { accept(listener.accept().await.unwrap().0, &server).await };
            tokio::join!(connect(listener.local_addr().unwrap(), own, &pin), accepted)
        };
        let (connected, accepted) = attempt(Some(&client), &server).await;
        assert!(connected.is_ok());
        assert_eq!(accepted.unwrap().1, client.fingerprint());
        let (connected, _) = attempt(Some(&client), &client).await;
        assert_eq!(connected.err().unwrap().kind(), io::ErrorKind::PermissionDenied);
        assert!(attempt(None, &server).await.1.is_err());
    }
}
