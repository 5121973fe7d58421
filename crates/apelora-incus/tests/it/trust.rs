//! Tests the verification of server and client certificates, including its errors.

use std::os::unix::fs::PermissionsExt as _;
use std::sync::Arc;

use apelora_http::{ClientIdentity, HttpError, TlsRefusal, Trust};
use apelora_incus::Problem;
use apelora_lab::redfish::{CertificatePlan, TlsIdentity};
use serde_json::json;
use tempfile::TempDir;

use crate::far_deadline;
use crate::peer::{Peer, cluster_certificate, error, socket, sync, tls_pipe_client_with};

#[tokio::test]
async fn the_clusters_certificate_is_believed_under_any_name() {
    let peer = Peer::new(|_| sync(&json!([])));
    let (certificate, trust) = cluster_certificate();
    assert!(
        tls_pipe_client_with(&peer, &certificate, trust.clone(), None).members(far_deadline()).await.is_ok()
    );

    // Both the old and the renewed certificate are pinned.
    let (renewed, new) = cluster_certificate();
    let (Trust::PinnedLeaf(mut pins), Trust::PinnedLeaf(more)) = (trust.clone(), new) else { panic!() };
    pins.extend(more);
    assert!(
        tls_pipe_client_with(&peer, &renewed, Trust::PinnedLeaf(pins), None)
            .members(far_deadline())
            .await
            .is_ok()
    );

    let requests_before = peer.requests().len();
    for (certificate, trust) in [
        (&renewed, trust.clone()),
        (&certificate.with_wrong_key().unwrap(), trust),
        (&certificate, Trust::PinnedLeaf(Vec::new())),
    ] {
        let refused =
            tls_pipe_client_with(&peer, certificate, trust, None).members(far_deadline()).await.unwrap_err();
        assert!(matches!(refused.problem, Problem::Http(HttpError::Tls(_))), "{refused}");
        assert!(!refused.may_have_been_sent());
    }
    assert_eq!(peer.requests().len(), requests_before, "nothing was asked of a stranger");
}

#[tokio::test]
async fn a_stranger_is_told_apart_from_a_renewal() {
    let peer = Peer::new(|_| sync(&json!([])));
    let ((certificate, _), (_, trust)) = (cluster_certificate(), cluster_certificate());
    let refused =
        tls_pipe_client_with(&peer, &certificate, trust, None).members(far_deadline()).await.unwrap_err();
    assert!(matches!(refused.problem, Problem::Http(HttpError::Tls(TlsRefusal::NotPinned(_)))), "{refused}");
    assert!(refused.to_string().contains("APELORA_INCUS_SERVER_CERT"), "{refused}");

    // A cluster's certificate is self-signed, so a CA file does not help.
    let folder = TempDir::new().unwrap();
    let ca = folder.path().join("ca.crt");
    let plan = CertificatePlan {
        common_name: "another authority".to_owned(),
        ..CertificatePlan::for_address("10.118.1.12".parse().unwrap())
    };
    let other = TlsIdentity::self_signed(&plan).unwrap();
    std::fs::write(&ca, other.pem()).unwrap();
    let refused = tls_pipe_client_with(&peer, &certificate, Trust::CaFile(ca), None)
        .members(far_deadline())
        .await
        .unwrap_err();
    assert!(refused.remedy().is_some_and(|remedy| remedy.contains("APELORA_INCUS_SERVER_CERT")), "{refused}");
}

/// Incus accepts every client certificate in the TLS handshake. It refuses unknown ones in the answer to a request.
#[tokio::test]
async fn an_unknown_client_is_told_what_to_do() {
    let peer = Peer::new(|_| error(403, "not authorized"));
    let (certificate, trust) = cluster_certificate();
    let pem = certificate.pem().to_owned();
    let wrong = ClientIdentity::from_pem(pem.as_bytes(), b"").unwrap_err();
    assert!(wrong.to_string().contains("the client key"), "{wrong}");
    let refused =
        tls_pipe_client_with(&peer, &certificate, trust, None).members(far_deadline()).await.unwrap_err();
    let actual = refused.to_string();
    assert!(actual.contains("incus config trust add-certificate"), "{actual}");
    assert!(
        actual.starts_with("GET /1.0/cluster/members?recursion=1 at https://10.118.1.12:8443: "),
        "{actual}"
    );
}

#[tokio::test]
async fn a_socket_that_cannot_be_used_says_why() {
    let peer = Peer::new(|_| sync(&json!([])));
    let socket = socket(&peer);
    assert!(socket.client().members(far_deadline()).await.is_ok());

    let missing = apelora_incus::endpoint(&format!("unix://{}.gone", socket.path().display())).unwrap();
    let client = apelora_incus::Client::new(missing, Trust::SystemRoots, None);
    let refused = client.members(far_deadline()).await.unwrap_err();
    assert!(refused.to_string().contains("APELORA_INCUS_URL"), "{refused}");
    assert!(!refused.may_have_been_sent());

    // No server is listening on the socket any more.
    let path = socket.path();
    let stale = socket.client();
    drop(peer);
    let folder = TempDir::new().unwrap();
    let stale_socket = folder.path().join("unix.socket");
    std::fs::rename(&path, &stale_socket).unwrap();
    drop(socket);
    tokio::task::yield_now().await;
    let dead = apelora_incus::endpoint(&format!("unix://{}", stale_socket.display())).unwrap();
    let refused = apelora_incus::Client::new(dead.clone(), Trust::SystemRoots, None)
        .members(far_deadline())
        .await
        .unwrap_err();
    assert_eq!(refused.remedy(), Some("check that incusd runs (LXD: lxd)"), "{refused}");
    assert!(stale.members(far_deadline()).await.is_err());

    std::fs::set_permissions(&stale_socket, std::fs::Permissions::from_mode(0o000)).unwrap();
    let refused = permission_denied_message(dead).await;
    assert!(refused.contains("incus-admin"), "{refused}");
}

/// Returns the client's error message when connecting fails with "permission denied".
///
/// The failure is simulated, because file permissions would not stop a test that runs as root.
async fn permission_denied_message(endpoint: apelora_http::Endpoint) -> String {
    struct Forbidden;
    impl apelora_http::Dial for Forbidden {
        fn dial<'a>(
            &'a self,
            to: &'a apelora_http::Endpoint,
            _deadline: tokio::time::Instant,
        ) -> apelora_http::Dialing<'a> {
            let why = std::io::ErrorKind::PermissionDenied.into();
            Box::pin(async move { Err(apelora_http::Cause::Connect { to: to.to_string(), error: why }) })
        }
    }
    let client = apelora_incus::Client::with_dialer(Arc::new(Forbidden), endpoint, Trust::SystemRoots, None);
    client.members(far_deadline()).await.unwrap_err().to_string()
}
