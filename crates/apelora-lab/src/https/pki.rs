//! Creates valid and invalid certificates for tests.

use std::net::IpAddr;
use std::sync::Arc;

use rcgen::{
    BasicConstraints, Certificate, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose,
    IsCa, Issuer, KeyPair, KeyUsagePurpose, PKCS_ECDSA_P384_SHA384, SanType, date_time_ymd,
};
use rustls::ServerConfig;
use rustls::crypto::ring::default_provider;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use sha2::{Digest as _, Sha256};

use crate::https::client::AnyClient;
use crate::ident::hex;

/// A certificate could not be created.
#[derive(Debug, thiserror::Error)]
pub enum PkiError {
    /// The generator's error.
    #[error("no certificate can be made: {0}")]
    Generate(#[from] rcgen::Error),
    /// The TLS library's error.
    #[error("no TLS server can be made of the certificate: {0}")]
    Tls(#[from] rustls::Error),
}

/// The validity period of a certificate. The dates are years away from the present, so tests do not depend on
/// the clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Life {
    /// Valid from 2020 to 2120.
    Valid,
    /// Valid from 2020 to 2021.
    Expired,
    /// Valid from 2110 to 2120.
    NotYet,
    /// Valid from 1970 to 1979, as if the BMC had lost its clock when it made the certificate.
    NoClock,
}

/// The TLS version of a server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TlsVersion {
    /// Only 1.2, like many BMCs.
    V12,
    /// Only 1.3.
    V13,
}

/// The content of a server certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificatePlan {
    /// The common name.
    pub common_name: String,
    /// `dNSName` alternative names. Invalid ones, such as an address, are possible.
    pub dns_names: Vec<String>,
    /// `iPAddress` alternative names.
    pub addresses: Vec<IpAddr>,
    /// The validity period.
    pub life: Life,
    /// Whether it is a CA certificate, like the factory certificates of many BMCs.
    pub is_authority: bool,
}

impl CertificatePlan {
    /// A valid certificate for an address.
    #[must_use]
    pub fn for_address(address: IpAddr) -> Self {
        Self {
            common_name: "bmc".to_owned(),
            dns_names: Vec::new(),
            addresses: vec![address],
            life: Life::Valid,
            is_authority: false,
        }
    }

    /// A BMC's self-signed factory certificate. It is marked as a CA and names no address.
    ///
    /// Source: OpenBMC (`tests/data/redfish/certificates.md`).
    #[must_use]
    pub fn factory() -> Self {
        Self {
            common_name: "testhost".to_owned(),
            dns_names: vec!["testhost".to_owned()],
            addresses: Vec::new(),
            life: Life::Valid,
            is_authority: true,
        }
    }

    fn params(&self) -> Result<CertificateParams, rcgen::Error> {
        let mut params = CertificateParams::default();
        params.distinguished_name = named(&self.common_name);
        for name in &self.dns_names {
            params.subject_alt_names.push(SanType::DnsName(name.as_str().try_into()?));
        }
        params.subject_alt_names.extend(self.addresses.iter().copied().map(SanType::IpAddress));
        let (from, to) = match self.life {
            Life::Valid => (2020, 2120),
            Life::Expired => (2020, 2021),
            Life::NotYet => (2110, 2120),
            Life::NoClock => (1970, 1979),
        };
        params.not_before = date_time_ymd(from, 1, 1);
        params.not_after = date_time_ymd(to, 1, 1);
        if self.is_authority {
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        } else {
            params.is_ca = IsCa::ExplicitNoCa;
            params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
            params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        }
        Ok(params)
    }
}

fn named(common_name: &str) -> DistinguishedName {
    let mut name = DistinguishedName::new();
    name.push(DnType::CommonName, common_name);
    name
}

/// A certificate authority with its key in memory.
pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
    pem: String,
}

impl Authority {
    /// Creates a certificate authority.
    ///
    /// # Errors
    /// The generator fails.
    pub fn new(common_name: &str) -> Result<Self, PkiError> {
        let plan = CertificatePlan {
            common_name: common_name.to_owned(),
            dns_names: Vec::new(),
            addresses: Vec::new(),
            life: Life::Valid,
            is_authority: true,
        };
        let mut params = plan.params()?;
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let key = KeyPair::generate()?;
        let pem = params.self_signed(&key)?.pem();
        Ok(Self { issuer: Issuer::new(params, key), pem })
    }

    /// Its certificate in PEM form, for a CA file.
    #[must_use]
    pub fn pem(&self) -> &str {
        &self.pem
    }

    /// Issues a server certificate.
    ///
    /// # Errors
    /// The generator fails.
    pub fn issue(&self, plan: &CertificatePlan) -> Result<Identity, PkiError> {
        let key = KeyPair::generate()?;
        let certificate = plan.params()?.signed_by(&key, &self.issuer)?;
        Ok(Identity::new(&certificate, key))
    }
}

/// The factory private key that some simulated BMCs share. Like real shared factory keys, it is no secret.
const SHARED_KEY: &[u8] = include_bytes!("shared_key.der");

/// A certificate of a server or client, with its key.
pub struct Identity {
    certificate: CertificateDer<'static>,
    /// Another certificate that the server sends after its own.
    next: Option<CertificateDer<'static>>,
    pem: String,
    key: KeyPair,
}

impl Identity {
    fn new(certificate: &Certificate, key: KeyPair) -> Self {
        Self { certificate: certificate.der().clone(), next: None, pem: certificate.pem(), key }
    }

    /// Creates a self-signed certificate with the factory key that all such devices share.
    ///
    /// # Errors
    /// The generator fails.
    pub fn with_shared_key(plan: &CertificatePlan) -> Result<Self, PkiError> {
        let key = KeyPair::try_from(SHARED_KEY)?;
        Ok(Self::new(&plan.params()?.self_signed(&key)?, key))
    }

    /// Creates another self-signed certificate with the same key.
    ///
    /// # Errors
    /// The generator fails.
    pub fn with_same_key(&self, plan: &CertificatePlan) -> Result<Self, PkiError> {
        let key = KeyPair::try_from(self.key.serialize_der())?;
        Ok(Self::new(&plan.params()?.self_signed(&key)?, key))
    }

    /// Appends the certificate of `other` to the chain that the server sends.
    #[must_use]
    pub fn followed_by(self, other: &Self) -> Self {
        Self { next: Some(other.certificate.clone()), ..self }
    }

    /// Creates a self-signed certificate.
    ///
    /// # Errors
    /// The generator fails.
    pub fn self_signed(plan: &CertificatePlan) -> Result<Self, PkiError> {
        let key = KeyPair::generate()?;
        let certificate = plan.params()?.self_signed(&key)?;
        Ok(Self::new(&certificate, key))
    }

    /// Like [`self_signed`](Self::self_signed), but with an ECDSA P-384 key, like Incus.
    ///
    /// # Errors
    /// The generator fails.
    pub fn self_signed_p384(plan: &CertificatePlan) -> Result<Self, PkiError> {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P384_SHA384)?;
        let certificate = plan.params()?.self_signed(&key)?;
        Ok(Self::new(&certificate, key))
    }

    /// Creates a self-signed client certificate, like `incus remote generate-certificate`.
    ///
    /// # Errors
    /// The generator fails.
    pub fn client(common_name: &str) -> Result<Self, PkiError> {
        let plan = CertificatePlan {
            common_name: common_name.to_owned(),
            dns_names: Vec::new(),
            addresses: Vec::new(),
            life: Life::Valid,
            is_authority: false,
        };
        let mut params = plan.params()?;
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        let key = KeyPair::generate_for(&PKCS_ECDSA_P384_SHA384)?;
        let certificate = params.self_signed(&key)?;
        Ok(Self::new(&certificate, key))
    }

    /// Returns the same certificate with a wrong key.
    ///
    /// This simulates an attacker who has copied the certificate but lacks its private key.
    ///
    /// # Errors
    /// The generator fails.
    pub fn with_another_key(&self) -> Result<Self, PkiError> {
        let (certificate, pem) = (self.certificate.clone(), self.pem.clone());
        Ok(Self { certificate, next: None, pem, key: KeyPair::generate()? })
    }

    /// The certificate in PEM form.
    #[must_use]
    pub fn pem(&self) -> &str {
        &self.pem
    }

    /// The key in PEM form.
    #[must_use]
    pub fn key_pem(&self) -> String {
        self.key.serialize_pem()
    }

    /// The certificate in DER form.
    #[must_use]
    pub fn der(&self) -> &[u8] {
        &self.certificate
    }

    /// The certificate's SHA-256 fingerprint, in hexadecimal digits.
    #[must_use]
    pub fn sha256(&self) -> String {
        hex(&Sha256::digest(&self.certificate))
    }

    /// Creates the TLS configuration of a server with this certificate.
    ///
    /// # Errors
    /// The TLS library refuses the key.
    pub fn server(&self, version: TlsVersion) -> Result<Arc<ServerConfig>, PkiError> {
        self.serve(version, false)
    }

    /// Like [`server`](Self::server), but requests a client certificate and accepts any or none.
    ///
    /// # Errors
    /// The TLS library refuses the key.
    pub fn server_asking_clients(&self, version: TlsVersion) -> Result<Arc<ServerConfig>, PkiError> {
        self.serve(version, true)
    }

    fn serve(&self, version: TlsVersion, asks: bool) -> Result<Arc<ServerConfig>, PkiError> {
        let version = match version {
            TlsVersion::V12 => &rustls::version::TLS12,
            TlsVersion::V13 => &rustls::version::TLS13,
        };
        let key = PrivateKeyDer::from(PrivatePkcs8KeyDer::from(self.key.serialize_der()));
        let provider = Arc::new(default_provider());
        let chain = std::iter::once(&self.certificate).chain(&self.next).cloned().collect();
        // The usual constructor would check that certificate and key belong together.
        let key = CertifiedKey::new(chain, provider.key_provider.load_private_key(key)?);
        let builder = ServerConfig::builder_with_provider(provider).with_protocol_versions(&[version])?;
        let builder = if asks {
            builder.with_client_cert_verifier(AnyClient::new())
        } else {
            builder.with_no_client_auth()
        };
        Ok(Arc::new(builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(key)))))
    }
}
