//! Decides which certificates of the cluster are trusted. Nothing here does I/O.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use apelora_fencing_config::bmc_map::parse_fingerprint;
use apelora_http::{LeafCertificate, TrustRules};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

/// How long a certificate stays trusted after a member last reported it, once another one is reported.
///
/// Incus replaces it member by member, and puts the old one back if a member cannot be reached.
pub(super) const OVERLAP: Duration = Duration::from_secs(60);
/// Maximum number of replaced certificates that are remembered, besides those of the pinned file.
const REPLACED_MAX: usize = 64;

/// The SHA-256 digest of a certificate. Its text is the one that Incus reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub(super) struct Fingerprint(pub(super) [u8; 32]);

impl From<Fingerprint> for String {
    fn from(fingerprint: Fingerprint) -> Self {
        fingerprint.0.map(|byte| format!("{byte:02x}")).concat()
    }
}

impl TryFrom<String> for Fingerprint {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        parse_fingerprint(&text).map(Self).ok_or("not a SHA-256 fingerprint")
    }
}

/// The content of the file of `APELORA_INCUS_SERVER_CERT`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct PinnedFile {
    pub(super) certificates: Vec<LeafCertificate>,
    pub(super) modified: Option<SystemTime>,
}

/// What the worker has learned from trusted sources. It is stored for its next start, and for the commands.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct CertificateHistory {
    /// The certificates that members present. There are two during a renewal.
    current: Vec<Fingerprint>,
    /// The certificates that the cluster has replaced, oldest first.
    replaced: Vec<Fingerprint>,
    /// `acme.domain`, and the names that a current certificate shares with a pinned one.
    domains: Vec<String>,
    /// When the pinned file was last written.
    pinned_at: Option<SystemTime>,
    /// Whether the Incus daemon of this host had another certificate than the cluster, and never the same.
    is_local_daemon_foreign: bool,
}

/// The pinned certificates, and how the cluster has moved on from them.
#[derive(Debug)]
pub(super) struct CertificateLedger {
    /// Empty if the settings trust the system's authorities instead.
    pinned: Vec<LeafCertificate>,
    history: CertificateHistory,
    /// When a member last reported each current certificate.
    reported_at: BTreeMap<Fingerprint, Instant>,
    /// The certificate of this host's Incus daemon.
    local: Option<Fingerprint>,
    has_local_matched: bool,
}

impl CertificateLedger {
    /// Ignores a `stored` history that has no certificate of the file: it may be that of another cluster.
    pub(super) fn new(file: Option<PinnedFile>, stored: CertificateHistory) -> Self {
        let mut pins = file.iter().flat_map(|file| &file.certificates).map(|pin| Fingerprint(pin.sha256));
        let is_related = pins.any(|pin| stored.current.contains(&pin) || stored.replaced.contains(&pin));
        let mut ledger = Self {
            pinned: Vec::new(),
            history: if is_related { stored } else { CertificateHistory::default() },
            reported_at: BTreeMap::new(),
            local: None,
            has_local_matched: false,
        };
        if let Some(file) = file {
            ledger.set_pinned(file);
        }
        ledger
    }

    /// Takes over the pinned file. Whoever writes it means all its certificates, replaced ones included.
    pub(super) fn set_pinned(&mut self, file: PinnedFile) {
        self.pinned = file.certificates;
        if std::mem::replace(&mut self.history.pinned_at, file.modified) != file.modified {
            let replaced = std::mem::take(&mut self.history.replaced);
            let (pinned, others): (Vec<_>, _) = replaced.into_iter().partition(|old| self.is_pinned(*old));
            self.history.current.extend(pinned);
            self.history.replaced = others;
        }
    }

    pub(super) fn set_local(&mut self, certificate: Option<Fingerprint>) {
        self.local = certificate;
    }

    /// The certificate of this host's daemon, if it is not trusted yet and may be the cluster's new one.
    pub(super) fn local_candidate(&self) -> Option<Fingerprint> {
        self.local.filter(|local| !self.history.is_local_daemon_foreign && !self.trusts(*local))
    }

    /// Records that a trusted source reports `certificate` as the cluster's. Returns true if that is news.
    pub(super) fn record(&mut self, certificate: Fingerprint, now: Instant) -> bool {
        let is_first = self.history.current.is_empty();
        let is_expected = is_first && (self.pinned.is_empty() || self.is_pinned(certificate));
        if is_first && !is_expected {
            // The cluster has moved on from the pinned ones while no worker ran.
            self.history.current.extend(self.pinned.iter().map(|pin| Fingerprint(pin.sha256)));
        }
        let is_new = !self.history.current.contains(&certificate);
        self.history.current.extend(is_new.then_some(certificate));
        self.history.replaced.retain(|old| *old != certificate);
        self.reported_at.insert(certificate, now);
        self.retire_unreported(now);
        if let Some(local) = self.local {
            self.has_local_matched |= self.history.current.contains(&local);
            self.history.is_local_daemon_foreign = !self.has_local_matched;
        }
        is_new && !is_expected
    }

    /// Sets the cluster's domains, from its `acme.domain` and from the `names` of its present certificate.
    pub(super) fn set_domains(&mut self, acme: &[String], names: &[String]) {
        let is_pinned = |name: &&String| self.pinned.iter().any(|pin| pin.domains.contains(name));
        let others = names.iter().filter(is_pinned).filter(|name| !acme.contains(name));
        self.history.domains = acme.iter().chain(others).cloned().collect();
    }

    fn retire_unreported(&mut self, now: Instant) {
        for certificate in std::mem::take(&mut self.history.current) {
            if now.duration_since(*self.reported_at.entry(certificate).or_insert(now)) < OVERLAP {
                self.history.current.push(certificate);
            } else {
                self.reported_at.remove(&certificate);
                self.history.replaced.push(certificate);
            }
        }
        let unpinned = |old: &Fingerprint| !self.is_pinned(*old);
        if self.history.replaced.iter().filter(|old| unpinned(old)).count() > REPLACED_MAX
            && let Some(oldest) = self.history.replaced.iter().position(unpinned)
        {
            self.history.replaced.remove(oldest);
        }
    }

    fn is_pinned(&self, certificate: Fingerprint) -> bool {
        self.pinned.iter().any(|pin| pin.sha256 == certificate.0)
    }

    /// Whether `certificate` is accepted without an authority's signature.
    pub(super) fn trusts(&self, certificate: Fingerprint) -> bool {
        self.history.current.contains(&certificate)
            || self.is_pinned(certificate) && !self.history.replaced.contains(&certificate)
    }

    /// The certificates that new connections accept.
    pub(super) fn rules(&self) -> TrustRules {
        let CertificateHistory { current, replaced, domains, .. } = &self.history;
        let valid = || self.pinned.iter().filter(|pin| !replaced.contains(&Fingerprint(pin.sha256)));
        let followed = current.iter().filter(|certificate| !self.is_pinned(**certificate));
        TrustRules {
            pins: valid().map(|pin| pin.sha256).chain(followed.map(|certificate| certificate.0)).collect(),
            domains: domains.iter().chain(valid().flat_map(|pin| &pin.domains)).cloned().collect(),
            accepts_endpoint_name: self.pinned.is_empty(),
            replaced: replaced.iter().map(|certificate| certificate.0).collect(),
        }
    }

    /// The other certificates of the cluster that presents `connected`. Empty unless that one is trusted.
    pub(super) fn others(&self, connected: Fingerprint) -> Vec<Fingerprint> {
        let pins = self.pinned.iter().map(|pin| Fingerprint(pin.sha256));
        let known = self.history.replaced.iter().chain(&self.history.current).copied().chain(pins);
        let mut others: Vec<_> =
            known.filter(|other| *other != connected && self.trusts(connected)).collect();
        others.sort_unstable();
        others.dedup();
        others
    }

    /// Returns the history to store, or `None` if it adds nothing to the file of `incus_server_cert`.
    pub(super) fn history_to_store(&self) -> Option<&CertificateHistory> {
        let CertificateHistory { current, replaced, domains, is_local_daemon_foreign, .. } = &self.history;
        let is_plain = replaced.is_empty()
            && domains.is_empty()
            && !is_local_daemon_foreign
            && current.iter().all(|certificate| self.is_pinned(*certificate));
        (!is_plain && !self.pinned.is_empty()).then_some(&self.history)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: Fingerprint = Fingerprint([1; 32]);
    const B: Fingerprint = Fingerprint([2; 32]);
    const C: Fingerprint = Fingerprint([3; 32]);

    fn file(pins: &[Fingerprint], written: u64) -> PinnedFile {
        let pin = |pin: &Fingerprint| LeafCertificate { sha256: pin.0, domains: vec!["pinned.test".into()] };
        let modified = Some(SystemTime::UNIX_EPOCH + Duration::from_secs(written));
        PinnedFile { certificates: pins.iter().map(pin).collect(), modified }
    }

    /// A ledger whose cluster has gone from A to B long enough ago.
    fn renewed(pins: &[Fingerprint]) -> (CertificateLedger, Instant) {
        let mut ledger = CertificateLedger::new(Some(file(pins, 1)), CertificateHistory::default());
        let start = Instant::now();
        assert!(!ledger.record(A, start));
        assert_eq!(ledger.history_to_store(), None);
        assert!(ledger.record(B, start));
        assert!(!ledger.record(B, start + OVERLAP / 2));
        assert!(ledger.trusts(A), "a member may still present it");
        assert!(!ledger.record(B, start + OVERLAP));
        (ledger, start + OVERLAP)
    }

    fn restart(ledger: &CertificateLedger, file: PinnedFile) -> CertificateLedger {
        let json = serde_json::to_string(&ledger.history_to_store()).unwrap();
        CertificateLedger::new(Some(file), serde_json::from_str(&json).unwrap())
    }

    #[test]
    fn a_replaced_certificate_is_refused_and_a_prepared_one_is_not() {
        let (ledger, _) = renewed(&[A, C]);
        for ledger in [&restart(&ledger, file(&[A, C], 1)), &ledger] {
            assert_eq!((ledger.rules().pins, ledger.rules().replaced), (vec![C.0, B.0], vec![A.0]));
            assert_eq!((ledger.others(B), ledger.others(A)), (vec![A, C], vec![]));
        }
    }

    #[test]
    fn a_replaced_certificate_returns_by_a_report_or_by_the_file() {
        let (mut ledger, now) = renewed(&[A]);
        assert!(restart(&ledger, file(&[A], 2)).trusts(A));
        ledger.set_pinned(file(&[A], 2));
        assert!(ledger.trusts(A));
        ledger.record(B, now);
        ledger.record(B, now + OVERLAP);
        assert!(!ledger.trusts(A));
        assert!(ledger.record(A, now + OVERLAP) && ledger.trusts(A));
    }

    #[test]
    fn the_history_of_another_cluster_is_ignored() {
        let other = restart(&renewed(&[A]).0, file(&[C], 2));
        assert_eq!((other.rules().pins, other.others(C)), (vec![C.0], vec![]));
    }

    #[test]
    fn a_renewal_before_the_first_start_is_stored_too() {
        let mut ledger = CertificateLedger::new(Some(file(&[A], 1)), CertificateHistory::default());
        assert!(ledger.record(B, Instant::now()));
        assert!(restart(&ledger, file(&[A], 1)).trusts(B));
    }

    #[test]
    fn only_the_acme_domain_and_the_pinned_names_in_use_count() {
        let (mut ledger, _) = renewed(&[A]);
        ledger.set_domains(&["acme.test".into()], &["pinned.test".into(), "other.test".into()]);
        assert_eq!(ledger.rules().domains, ["acme.test", "pinned.test"]);
        ledger.set_domains(&[], &[]);
        assert!(ledger.rules().domains.is_empty());
    }

    #[test]
    fn many_renewals_never_bring_the_pinned_certificate_back() {
        let (mut ledger, now) = renewed(&[A]);
        for number in 10..200_u8 {
            ledger.record(Fingerprint([number; 32]), now + OVERLAP * number.into());
        }
        assert_eq!(ledger.rules().pins, [[199; 32]]);
        assert_eq!(ledger.rules().replaced.len(), REPLACED_MAX + 1);
    }
}
