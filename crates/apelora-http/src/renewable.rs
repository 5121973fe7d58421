//! Trust in a server whose certificate is renewed while its clients run.

use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{CertificateDer, DnsName, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{Error, RootCertStore};
use tokio::time::Instant;
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::{FromDer as _, X509Certificate};

use crate::pin::sha256;
use crate::trust::{pinned_certificates, system_roots};
use crate::{PinFileError, TlsRefusal, pem};

/// How long the system's root certificates are cached. Loading them reads some hundred files.
const ROOTS_LIFETIME: Duration = Duration::from_secs(300);

/// The certificates that a [`RenewableTrust`] accepts. Digests are SHA-256 of the DER form.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TrustRules {
    /// Certificates that are accepted as by [`Trust::PinnedLeaf`](crate::Trust::PinnedLeaf).
    pub pins: Vec<[u8; 32]>,
    /// A certificate that a system authority has issued for one of these names is accepted at every address.
    pub domains: Vec<String>,
    /// Whether a certificate that a system authority has issued for the endpoint's own name is accepted.
    pub accepts_endpoint_name: bool,
    /// Certificates that the server has replaced. An authority's signature no longer counts for them.
    pub replaced: Vec<[u8; 32]>,
}

/// Rules that can be changed. All clones share them, and each new connection uses the latest.
#[derive(Debug, Clone, Default)]
pub struct RenewableTrust(Arc<SharedRules>);

#[derive(Debug, Default)]
struct SharedRules {
    rules: Mutex<TrustRules>,
    roots: Mutex<Option<(Instant, Arc<RootCertStore>)>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl RenewableTrust {
    /// Replaces the rules. Open connections stay open.
    pub fn set(&self, rules: TrustRules) {
        *lock(&self.0.rules) = rules;
    }

    /// Returns the pins, and the check for other certificates if any can pass. This call may read files.
    pub(crate) fn load(&self) -> Result<(Vec<[u8; 32]>, Option<AuthorityCheck>), TlsRefusal> {
        let rules = lock(&self.0.rules).clone();
        if rules.domains.is_empty() && !rules.accepts_endpoint_name {
            return Ok((rules.pins, None));
        }
        match self.roots() {
            Ok(roots) => Ok((rules.pins.clone(), Some(AuthorityCheck { roots, rules }))),
            Err(refusal) if rules.pins.is_empty() => Err(refusal),
            Err(_) => Ok((rules.pins, None)),
        }
    }

    fn roots(&self) -> Result<Arc<RootCertStore>, TlsRefusal> {
        let mut cached = lock(&self.0.roots);
        if let Some((_, roots)) = cached.as_ref().filter(|(loaded, _)| loaded.elapsed() < ROOTS_LIFETIME) {
            return Ok(Arc::clone(roots));
        }
        let roots = Arc::new(system_roots()?);
        *cached = Some((Instant::now(), Arc::clone(&roots)));
        Ok(roots)
    }
}

/// Two values are equal if they share their rules.
impl PartialEq for RenewableTrust {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for RenewableTrust {}

/// Checks a certificate that is not pinned against the system's authorities.
#[derive(Debug)]
pub(crate) struct AuthorityCheck {
    roots: Arc<RootCertStore>,
    rules: TrustRules,
}

impl AuthorityCheck {
    /// Returns `None` if the certificate is to be refused as not pinned.
    pub(crate) fn verify(
        &self,
        (leaf, intermediates): (&CertificateDer<'_>, &[CertificateDer<'_>]),
        endpoint: &ServerName<'_>,
        now: UnixTime,
        algorithms: &WebPkiSupportedAlgorithms,
    ) -> Option<Result<(), Error>> {
        if self.rules.replaced.contains(&sha256(leaf)) {
            return None;
        }
        let verify = |name: &ServerName<'_>| {
            let parsed = ParsedCertificate::try_from(leaf)?;
            verify_server_cert_signed_by_trust_anchor(
                &parsed,
                &self.roots,
                intermediates,
                now,
                algorithms.all,
            )?;
            verify_server_name(&parsed, name)
        };
        let mut domains = self.rules.domains.iter().filter_map(|name| DnsName::try_from(name.as_str()).ok());
        if domains.any(|domain| verify(&ServerName::DnsName(domain)).is_ok()) {
            return Some(Ok(()));
        }
        self.rules.accepts_endpoint_name.then(|| verify(endpoint))
    }
}

/// What identifies a server's certificate, and the names for which its successor may be issued.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeafCertificate {
    /// The SHA-256 digest of the DER form.
    pub sha256: [u8; 32],
    /// Its DNS names in lower case, if an authority issued it. Anybody can put any name into a self-signed one.
    pub domains: Vec<String>,
}

impl LeafCertificate {
    /// Reads all certificates of a file. This call blocks the thread.
    ///
    /// # Errors
    /// Fails like [`Trust::pinned_leaf_file`](crate::Trust::pinned_leaf_file).
    pub fn from_file(path: &Path) -> Result<Vec<Self>, PinFileError> {
        Ok(pinned_certificates(path)?.iter().map(|der| Self::from_der(der)).collect())
    }

    /// Reads the first certificate of a PEM text.
    #[must_use]
    pub fn from_pem(text: &str) -> Option<Self> {
        pem::certificates(text.as_bytes()).ok()?.first().map(|der| Self::from_der(der))
    }

    fn from_der(der: &[u8]) -> Self {
        let domains = || {
            let (_, parsed) = X509Certificate::from_der(der).ok()?;
            let names = &parsed.subject_alternative_name().ok()??.value.general_names;
            let domain = |name: &GeneralName<'_>| match name {
                GeneralName::DNSName(name) => Some(name.to_ascii_lowercase()),
                _ => None,
            };
            let is_issued = parsed.issuer().as_raw() != parsed.subject().as_raw();
            is_issued.then(|| names.iter().filter_map(domain).collect())
        };
        Self { sha256: sha256(der), domains: domains().unwrap_or_default() }
    }
}

#[cfg(test)]
mod tests {
    use apelora_lab::https::{CertificateAuthority, CertificatePlan, TlsIdentity, Validity};
    use rustls::client::danger::ServerCertVerifier as _;

    use super::*;
    use crate::pin::PinnedLeafVerifier;

    const DOMAIN: &str = "incus.example.org";

    /// Verifies `identity` at an IP address, with `authority` as the only one of the system.
    fn verify(
        authority: &CertificateAuthority,
        rules: &TrustRules,
        identity: &TlsIdentity,
    ) -> Result<(), TlsRefusal> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(pem::certificates(authority.pem().as_bytes()).unwrap());
        let check = AuthorityCheck { roots: Arc::new(roots), rules: rules.clone() };
        let provider = crate::crypto_provider();
        let verifier = PinnedLeafVerifier::new(rules.pins.clone(), Some(check), &provider);
        let in_2027 = UnixTime::since_unix_epoch(Duration::from_secs(1_800_000_000));
        let address = ServerName::try_from("10.0.0.1").unwrap();
        let result = verifier.verify_server_cert(&identity.der().into(), &[], &address, &[], in_2027);
        result.map(drop).map_err(|error| TlsRefusal::from_rustls(&error))
    }

    #[test]
    fn an_authority_counts_only_for_the_given_domain() {
        let [public, private] = ["public", "private"].map(|name| CertificateAuthority::new(name).unwrap());
        let plan = CertificatePlan::for_domain(DOMAIN);
        let [renewed, replaced] = [(); 2].map(|()| public.issue(&plan).unwrap());
        let rules = TrustRules {
            domains: vec!["*.example.org".into(), "10.0.0.1".into(), DOMAIN.into()],
            replaced: vec![sha256(replaced.der())],
            ..TrustRules::default()
        };
        assert_eq!(verify(&public, &rules, &renewed), Ok(()));
        for (case, identity) in [
            ("replaced", Ok(replaced)),
            ("another domain", public.issue(&CertificatePlan::for_domain("www.example.org"))),
            ("the address", public.issue(&CertificatePlan::for_address([10, 0, 0, 1].into()))),
            ("expired", public.issue(&CertificatePlan { validity: Validity::Expired, ..plan.clone() })),
            ("another authority", private.issue(&plan)),
            ("self-signed", TlsIdentity::self_signed(&plan)),
        ] {
            let refusal = verify(&public, &rules, &identity.unwrap());
            assert!(matches!(refusal, Err(TlsRefusal::NotPinned(_))), "{case}: {refusal:?}");
        }
    }

    #[test]
    fn the_name_of_the_endpoint_counts_on_request() {
        let public = CertificateAuthority::new("public").unwrap();
        let rules = TrustRules { accepts_endpoint_name: true, ..TrustRules::default() };
        let verify = |plan| verify(&public, &rules, &public.issue(&plan).unwrap());
        assert_eq!(verify(CertificatePlan::for_address([10, 0, 0, 1].into())), Ok(()));
        assert!(matches!(verify(CertificatePlan::for_domain(DOMAIN)), Err(TlsRefusal::WrongName { .. })));
    }

    #[test]
    fn a_self_signed_certificate_names_no_domain() {
        let plan = CertificatePlan::for_domain("Incus.Example.org");
        let domains = |identity: TlsIdentity| LeafCertificate::from_pem(identity.pem()).unwrap().domains;
        assert_eq!(domains(CertificateAuthority::new("public").unwrap().issue(&plan).unwrap()), [DOMAIN]);
        assert!(domains(TlsIdentity::self_signed(&plan).unwrap()).is_empty());
    }
}
