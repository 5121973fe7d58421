//! The client certificate and its key.

use std::path::Path;
use std::sync::Arc;

use rustls::crypto::ring::sign::any_supported_type;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use zeroize::Zeroizing;

use crate::pem;
use crate::pin::sha256;
use crate::trust::read_limited;

/// A certificate chain with its private key, for peers that ask for a client certificate.
///
/// The PEM texts and the decoded key are wiped from memory after reading. Only the signing key inside the
/// cryptography library remains, and it cannot be exported.
#[derive(Clone)]
pub struct ClientIdentity(Arc<CertifiedKey>);

/// Why a [`ClientIdentity`] cannot be created. The error never contains any part of a key.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{origin}: {problem}")]
pub struct ClientIdentityError {
    /// Which input is invalid: a file path or, for in-memory PEM data, a label that names the certificate or
    /// key.
    pub origin: String,
    /// What is wrong with the certificate or key.
    pub problem: IdentityProblem,
}

/// The problem with a certificate or its key.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum IdentityProblem {
    /// The file cannot be read.
    #[error("it cannot be read: {0}")]
    Unreadable(String),
    /// The input is not valid PEM.
    #[error("it is not valid PEM: {0}")]
    Pem(String),
    /// The input contains no certificate.
    #[error("it holds no certificate; give one in PEM or DER form")]
    NoCertificate,
    /// The input is something similar, which the text names.
    #[error("it is {0}")]
    OtherForm(&'static str),
    /// The certificate cannot be used.
    #[error("the certificate in it cannot be used: {0}")]
    Certificate(String),
    /// The input contains no private key.
    #[error("it holds no private key; give the certificate's key in PEM or DER form")]
    NoKey,
    /// The input contains several keys, and it is unclear which one to use.
    #[error("it holds several private keys; leave the one that belongs to the client certificate")]
    SeveralKeys,
    /// The key is encrypted with a password.
    #[error(
        "the private key is encrypted, and a service cannot prompt for a password; write an unencrypted copy, readable by \
         the service only: openssl pkey -in OLD -out NEW"
    )]
    EncryptedKey,
    /// This kind of key is not supported.
    #[error(
        "the private key cannot be used ({0}); make one of ECDSA P-256 or P-384, Ed25519, or RSA of 2048 bits or more"
    )]
    Key(String),
    /// The key belongs to another certificate.
    #[error("the private key does not belong to the certificate of {0}; give a matching certificate and key")]
    Mismatch(String),
}

impl ClientIdentity {
    /// Loads the certificate and the key from PEM or DER files. This call blocks the thread.
    ///
    /// Both paths may name the same file. The size limit is 1 MiB per file.
    ///
    /// # Errors
    /// Fails if a file cannot be read or is invalid. The error names the file.
    pub fn from_files(certificate: &Path, key: &Path) -> Result<Self, ClientIdentityError> {
        let read = |path: &Path| {
            read_limited(path).map(Zeroizing::new).map_err(|error| ClientIdentityError {
                origin: path.display().to_string(),
                problem: IdentityProblem::Unreadable(error.to_string()),
            })
        };
        let (chain, secret) = (read(certificate)?, read(key)?);
        Self::parse(&certificate.display().to_string(), &chain, &key.display().to_string(), &secret)
    }

    /// Parses the certificate and the key from PEM data.
    ///
    /// Both arguments may be the same buffer. The calling code must wipe the key from its own buffers.
    ///
    /// # Errors
    /// Fails if the certificate or the key is invalid.
    pub fn from_pem(certificate: &[u8], key: &[u8]) -> Result<Self, ClientIdentityError> {
        Self::parse("the client certificate", certificate, "the client key", key)
    }

    /// The SHA-256 digest of the certificate's DER form, by which servers identify it.
    #[must_use]
    pub fn fingerprint(&self) -> [u8; 32] {
        self.0.cert.first().map(|leaf| sha256(leaf)).unwrap_or_default()
    }

    pub(crate) fn resolver(&self) -> Arc<SingleCertAndKey> {
        Arc::new(SingleCertAndKey::from(Arc::clone(&self.0)))
    }

    fn parse(
        cert_origin: &str,
        chain: &[u8],
        key_origin: &str,
        secret: &[u8],
    ) -> Result<Self, ClientIdentityError> {
        let invalid = |origin: &str, problem| ClientIdentityError { origin: origin.to_owned(), problem };
        let chain = pem::certificates(chain).map_err(|problem| invalid(cert_origin, problem))?;
        let keys = pem::private_keys(secret).map_err(|problem| invalid(key_origin, problem))?;
        let [key] = &keys[..] else { return Err(invalid(key_origin, IdentityProblem::SeveralKeys)) };
        let signing = any_supported_type(key)
            .map_err(|error| invalid(key_origin, IdentityProblem::Key(error.to_string())))?;
        let certified = CertifiedKey::new(chain, signing);
        match certified.keys_match() {
            Ok(()) => Ok(Self(Arc::new(certified))),
            Err(rustls::Error::InconsistentKeys(_)) => {
                Err(invalid(key_origin, IdentityProblem::Mismatch(cert_origin.to_owned())))
            }
            Err(error) => Err(invalid(cert_origin, IdentityProblem::Certificate(error.to_string()))),
        }
    }
}

/// Prints neither the certificate nor the key.
impl std::fmt::Debug for ClientIdentity {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("ClientIdentity(..)")
    }
}
