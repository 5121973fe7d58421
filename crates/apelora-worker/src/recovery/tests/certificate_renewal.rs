//! The cluster replaces its certificate. The worker follows it, or switches nothing off.

use std::fs;
use std::sync::Arc;
use std::time::Duration;

use apelora_fencing::Clock;
use apelora_fencing::cluster_view::NewConnection;
use apelora_lab::https::{CertificatePlan, TlsIdentity};
use tokio::time::Instant;

use super::harness::{RecoveryHarness, plan};
use crate::leadership::ClusterSource;
use crate::leadership::tests::harness::{MEMBERS, wait_secs};

/// A cluster whose members report no UUIDs, so that only the certificate shows which cluster it is.
async fn lab() -> RecoveryHarness {
    let lab = RecoveryHarness::new(&[plan("web", "s3")]).await;
    for member in MEMBERS {
        lab.cluster.set_hardware_uuid(member, "").unwrap();
    }
    lab
}

/// Replaces the certificate so that no verified connection can report the new one.
fn renew_unseen(lab: &RecoveryHarness) -> String {
    lab.cluster.close_connections();
    lab.cluster.renew_certificate().unwrap()
}

fn set_local_certificate(lab: &RecoveryHarness, pem: &str) {
    let folder = lab.incus_config().daemon_folder.unwrap();
    fs::create_dir_all(&folder).unwrap();
    fs::write(folder.join("cluster.crt"), pem).unwrap();
}

fn pin(lab: &RecoveryHarness, pem: &str) {
    fs::write(lab.incus_config().server_cert.unwrap(), pem).unwrap();
}

fn self_signed() -> TlsIdentity {
    TlsIdentity::self_signed(&CertificatePlan::for_domain("incus.example.org")).unwrap()
}

async fn connection(lab: &RecoveryHarness, source: &dyn ClusterSource) -> NewConnection {
    source.read(&(Arc::clone(&lab.harness.clock) as Arc<dyn Clock>)).await.connection
}

async fn assert_recovers(lab: &RecoveryHarness) {
    lab.fence("s3").await;
    lab.wait_ended(60, 1).await;
    lab.assert_restarted("default", "web", "s3");
}

#[tokio::test(start_paused = true)]
async fn two_renewals_are_followed_over_verified_connections() {
    let lab = lab().await;
    let mut worker = lab.start_settled_worker().await;
    for pause in [100, 1] {
        lab.cluster.renew_certificate().unwrap();
        wait_secs(pause).await;
    }
    assert_recovers(&lab).await;
    assert!(!worker.notice_kinds().contains(&"stepped_down"));
}

#[tokio::test(start_paused = true)]
async fn a_restarted_worker_knows_the_certificate_that_it_has_followed() {
    let lab = lab().await;
    let first = lab.start_settled_worker().await;
    lab.cluster.renew_certificate().unwrap();
    wait_secs(100).await;
    first.kill().await;
    let _second = lab.start_worker();
    wait_secs(60).await;
    assert_recovers(&lab).await;
}

#[tokio::test(start_paused = true)]
async fn the_local_daemon_confirms_a_renewal_that_no_worker_saw() {
    let lab = lab().await;
    set_local_certificate(&lab, lab.cluster.certificate_pem());
    lab.start_settled_worker().await.kill().await;
    set_local_certificate(&lab, &renew_unseen(&lab));
    let _second = lab.start_worker();
    wait_secs(60).await;
    assert_recovers(&lab).await;
}

#[tokio::test(start_paused = true)]
async fn an_unconfirmed_certificate_stops_power_offs_until_it_is_pinned() {
    let lab = lab().await;
    let _worker = lab.start_settled_worker().await;
    let new = renew_unseen(&lab);
    assert_eq!(connection(&lab, &*lab.endpoints()).await, NewConnection::Certificate);
    lab.cluster.crash("s3").unwrap();
    wait_secs(150).await;
    assert_eq!(lab.harness.power_off_count(), 0);
    pin(&lab, &new);
    // The time without a member list looks like a network outage, after which a late port gets two minutes.
    wait_secs(110).await;
    assert_eq!(lab.harness.power_off_count(), 0);
    assert_recovers(&lab).await;
}

#[tokio::test(start_paused = true)]
async fn member_lists_over_old_connections_allow_no_power_off() {
    let lab = lab().await;
    let _worker = lab.start_settled_worker().await;
    let presented = MEMBERS.map(|member| lab.cluster.present_other_certificate(member).unwrap());
    lab.cluster.crash("s3").unwrap();
    wait_secs(150).await;
    assert!(!lab.harness.database.store.lock().unwrap().members[&"s3".into()].online, "the lists arrive");
    assert_eq!(lab.harness.power_off_count(), 0);
    pin(&lab, &presented.concat());
    assert_recovers(&lab).await;
}

#[tokio::test(start_paused = true)]
async fn a_member_that_stops_slowly_stays_on_after_a_renewal() {
    let lab = lab().await;
    let _worker = lab.start_settled_worker().await;
    lab.cluster.renew_certificate().unwrap();
    wait_secs(10).await;
    lab.cluster.stop_daemon_slowly("s3").unwrap();
    wait_secs(150).await;
    assert_eq!(lab.harness.power_off_count(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_member_with_another_certificate_stays_on_until_it_is_silent() {
    let lab = lab().await;
    let _worker = lab.start_settled_worker().await;
    lab.cluster.present_other_certificate("s3").unwrap();
    lab.cluster.cut("s3").unwrap();
    wait_secs(150).await;
    assert_eq!(lab.harness.power_off_count(), 0);
    assert_recovers(&lab).await;
}

#[tokio::test(start_paused = true)]
async fn one_bad_endpoint_neither_fails_nor_delays_the_new_connection() {
    let lab = lab().await;
    let source = lab.endpoints();
    assert_eq!(connection(&lab, &*source).await, NewConnection::Works);
    let proven = source.client().unwrap().server(Instant::now() + Duration::from_secs(1)).await.unwrap().name;
    lab.cluster.present_other_certificate(&proven).unwrap();
    lab.cluster.crash("s3").unwrap();
    for _ in 0..3 {
        let began = Instant::now();
        assert_eq!(connection(&lab, &*source).await, NewConnection::Works);
        assert!(began.elapsed() < Duration::from_secs(1), "{:?}", began.elapsed());
        source.client().unwrap().server(Instant::now() + Duration::from_secs(1)).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn the_replaced_certificate_is_refused_a_minute_later() {
    let lab = lab().await;
    let old = self_signed();
    lab.cluster.replace_certificate(&old).unwrap();
    pin(&lab, old.pem());
    let source = lab.endpoints();
    assert_eq!(connection(&lab, &*source).await, NewConnection::Works);
    lab.cluster.renew_certificate().unwrap();
    for _ in 0..7 {
        wait_secs(10).await;
        assert_eq!(connection(&lab, &*source).await, NewConnection::Works);
    }
    lab.cluster.close_connections();
    lab.cluster.replace_certificate(&old).unwrap();
    assert_eq!(connection(&lab, &*source).await, NewConnection::Certificate);
    assert_eq!(connection(&lab, &*lab.endpoints()).await, NewConnection::Certificate, "after a restart");
}

#[tokio::test(start_paused = true)]
async fn a_local_daemon_of_another_cluster_confirms_nothing() {
    let lab = lab().await;
    let foreign = self_signed();
    set_local_certificate(&lab, foreign.pem());
    let source = lab.endpoints();
    assert_eq!(connection(&lab, &*source).await, NewConnection::Works);
    lab.cluster.close_connections();
    lab.cluster.replace_certificate(&foreign).unwrap();
    assert_eq!(connection(&lab, &*source).await, NewConnection::Certificate);
    assert_eq!(connection(&lab, &*lab.endpoints()).await, NewConnection::Certificate, "after a restart");
}

#[tokio::test(start_paused = true)]
async fn a_host_that_has_changed_clusters_does_not_take_its_worker_along() {
    let lab = lab().await;
    set_local_certificate(&lab, &lab.cluster.present_other_certificate("s1").unwrap());
    for member in &MEMBERS[1..] {
        lab.cluster.crash(member).unwrap();
    }
    assert_eq!(connection(&lab, &*lab.endpoints()).await, NewConnection::Certificate);
}

#[tokio::test(start_paused = true)]
async fn another_machine_at_a_listed_address_is_no_new_certificate() {
    let lab = lab().await;
    let source = lab.first_endpoints(1);
    assert_eq!(connection(&lab, &*source).await, NewConnection::Works);
    lab.cluster.crash("s1").unwrap();
    for member in &MEMBERS[1..] {
        lab.cluster.present_other_certificate(member).unwrap();
    }
    assert_eq!(connection(&lab, &*source).await, NewConnection::Fails);
}
