//! Tests certificate pinning.

use apelora_http::{HttpError, TlsRefusal, Trust};
use apelora_lab::redfish::{CertificatePlan, TlsIdentity, Validity};
use ring::digest::{SHA256, digest};

use crate::{Echo, LOOPBACK, connect, get, later, listen};

fn pin(identity: &TlsIdentity) -> [u8; 32] {
    digest(&SHA256, identity.der()).as_ref().try_into().unwrap()
}

#[tokio::test]
async fn the_pinned_certificate_is_believed_whatever_it_says() {
    let expired = CertificatePlan {
        validity: Validity::Expired,
        ..CertificatePlan::for_address("192.0.2.1".parse().unwrap())
    };
    for plan in [CertificatePlan::for_address(LOOPBACK), expired] {
        let identity = TlsIdentity::self_signed(&plan).unwrap();
        let (_server, _listening, endpoint) = listen(Echo, &identity).await;
        let trust = Trust::PinnedLeaf(vec![[0; 32], pin(&identity)]);
        let mut connection = connect(&endpoint, &trust).await.unwrap();
        assert_eq!(connection.certificate(), Some(identity.der()));
        assert_eq!(connection.send(get("/"), later()).await.unwrap().status, 200);
    }
}

#[tokio::test]
async fn no_other_certificate_is_believed() {
    let identity = TlsIdentity::self_signed(&CertificatePlan::for_address(LOOPBACK)).unwrap();
    let other = TlsIdentity::self_signed(&CertificatePlan::for_address(LOOPBACK)).unwrap();
    let (server, _listening, endpoint) = listen(Echo, &identity).await;
    for pins in [vec![pin(&other)], Vec::new()] {
        let refused = connect(&endpoint, &Trust::PinnedLeaf(pins.clone())).await.unwrap_err();
        let HttpError::Tls(TlsRefusal::NotPinned(mismatch)) = &refused else { panic!("{refused}") };
        assert_eq!((mismatch.presented.sha256, &mismatch.pinned), (pin(&identity), &pins));
        for words in [&mismatch.presented.fingerprint(), "subject CN=bmc", "from 2020-01-01 to 2120-01-01"] {
            assert!(refused.to_string().contains(words), "{words} in {refused}");
        }
        assert!(!refused.may_have_been_sent());
    }
    assert_eq!(server.stats().requests(), 0);
}

/// A peer that presents the pinned certificate without owning its private key is refused. Anybody can copy a
/// certificate.
#[tokio::test]
async fn the_key_must_be_the_certificates() {
    let identity = TlsIdentity::self_signed(&CertificatePlan::for_address(LOOPBACK)).unwrap();
    let thief = identity.with_wrong_key().unwrap();
    let (server, _listening, endpoint) = listen(Echo, &thief).await;
    let trust = Trust::PinnedLeaf(vec![pin(&identity)]);
    let refused = connect(&endpoint, &trust).await.unwrap_err();
    assert!(matches!(refused, HttpError::Tls(TlsRefusal::WrongSignature)), "{refused}");
    assert_eq!(server.stats().requests(), 0);
}
