//! Tests the simulated cluster with the product's own Incus client. The two share no code.

use std::sync::Arc;
use std::time::Duration;

use apelora_http::{ClientIdentity, Dial, Dialed, Dialing, Endpoint, Trust};
use apelora_incus::{
    Client, HealingSetting, IncusError, OperationId, OperationOutcome, Problem, RefusalKind, endpoint,
};
use apelora_lab::https::TlsIdentity;
use apelora_lab::incus::{Cluster, InstancePlan, VolumeLocking};
use apelora_lab::site::{Site, SitePlan};
use tokio::io::duplex;
use tokio::time::Instant;

use crate::support::{recorded_plan, sleep_secs};

fn within(seconds: u64) -> Instant {
    Instant::now() + Duration::from_secs(seconds)
}

/// Connects to a member over an in-memory pipe, so that tokio's paused clock advances only when both sides
/// are idle.
struct Pipe(Arc<Cluster>, String);

impl Dial for Pipe {
    fn dial<'a>(&'a self, _to: &'a Endpoint, _by: Instant) -> Dialing<'a> {
        Box::pin(async move {
            let (ours, theirs) = duplex(64 << 10);
            let (cluster, member) = (Arc::clone(&self.0), self.1.clone());
            tokio::spawn(async move { drop(cluster.serve(&member, theirs).await) });
            Ok(Dialed { io: Box::new(ours), peer: None })
        })
    }
}

/// Creates an Incus client that connects to `member` and presents `client_cert`.
fn client(cluster: &Arc<Cluster>, member: &str, client_cert: &TlsIdentity) -> Client {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("cluster.crt");
    std::fs::write(&file, cluster.certificate_pem()).unwrap();
    let trust = Trust::pinned_leaf_file(&file).unwrap();
    let identity =
        ClientIdentity::from_pem(client_cert.pem().as_bytes(), client_cert.key_pem().as_bytes()).unwrap();
    let dial = Arc::new(Pipe(Arc::clone(cluster), member.to_owned()));
    Client::with_dialer(dial, endpoint("https://m1.example:8443").unwrap(), trust, Some(Arc::new(identity)))
}

async fn status(client: &Client, member: &str) -> Result<String, IncusError> {
    let members = client.members(within(60)).await?;
    Ok(members.into_iter().find(|listed| listed.name == member).unwrap().status)
}

async fn wait_offline(client: &Client, member: &str) {
    while status(client, member).await.unwrap() != "Offline" {
        sleep_secs(0.5).await;
    }
}

async fn wait_for_outcome(client: &Client, operation: Result<OperationId, IncusError>) -> OperationOutcome {
    client.wait(&operation.unwrap(), within(60)).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_recovery_as_the_product_does_it() {
    let mut plan = recorded_plan();
    plan.volume_locking = VolumeLocking::Exclusive(Duration::from_secs(20));
    plan.instances.push(InstancePlan::new("shop", "db-1", "m3").with_local_device().memory(512));
    plan.instances.push(InstancePlan::new("default", "saved", "m3").with_backup());
    let cluster = Arc::new(Cluster::start(plan).await.unwrap());
    let client_identity = TlsIdentity::client("us").unwrap();
    cluster.trust(client_identity.der(), None);
    let (first, second) =
        (client(&cluster, "m1", &client_identity), client(&cluster, "m2", &client_identity));
    let view = second.view(within(5)).await.unwrap();
    assert_eq!((view.server.name.as_str(), view.server.offline_threshold), ("m2", Some(11)));
    assert_eq!(view.server.healing, HealingSetting::Off);
    assert!(view.members.iter().all(|member| member.status == "Online" && member.database));
    assert_eq!(view.members.iter().filter(|member| member.is_database_leader()).count(), 1);
    let all = first.instances(within(5)).await.unwrap().instances;
    let find = |name: &str| all.iter().find(|instance| instance.name == name).unwrap();
    assert_eq!(find("db-1").config.as_ref().unwrap().memory.as_deref(), Some("512MiB"));
    let shared: Vec<String> = first
        .pools(None, within(5))
        .await
        .unwrap()
        .into_iter()
        .filter(|p| p.is_shared(None))
        .map(|p| p.name)
        .collect();
    assert_eq!(shared, ["shared"]);
    assert!(first.member_state("m3", within(5)).await.unwrap().uptime > 0);

    cluster.lose_power("m3").unwrap();
    // Listing instances hangs on the dead member, but does not block other connections.
    let (list, members) = tokio::join!(first.instances(within(35)), second.members(within(5)));
    assert!(
        list.unwrap()
            .instances
            .iter()
            .filter(|instance| instance.location == "m3")
            .all(|i| i.config.is_none())
    );
    members.unwrap();
    wait_offline(&first, "m3").await;
    assert!(first.member_state("m3", within(5)).await.is_err());
    assert_eq!(
        wait_for_outcome(&first, first.move_instance("default", "s3", "m1", within(15)).await).await,
        OperationOutcome::Success
    );
    let moved = first.instance("default", "s3", within(5)).await.unwrap();
    assert_eq!((moved.location.as_str(), moved.status.as_str()), ("m1", "Stopped"));
    let mut refusals = 0;
    loop {
        match wait_for_outcome(&first, first.start_instance("default", "s3", false, within(15)).await).await {
            OperationOutcome::Success => break,
            OperationOutcome::Failed { code, text } => {
                assert_eq!(code, 500, "{text}");
                refusals += 1;
                sleep_secs(3.0).await;
            }
            OperationOutcome::Unknown => panic!("lost"),
        }
    }
    assert!(refusals > 0, "the lease has not held");
    assert_eq!(cluster.running_on("default", "s3"), ["m1"]);
    let local = wait_for_outcome(&first, first.move_instance("default", "d3", "m1", within(15)).await).await;
    assert!(matches!(local, OperationOutcome::Failed { code: 404, .. }), "{local:?}");
    assert_eq!(
        wait_for_outcome(&first, first.move_instance("shop", "db-1", "m2", within(15)).await).await,
        OperationOutcome::Success
    );
    assert_eq!(cluster.location("shop", "db-1").as_deref(), Some("m2"));
    assert!(first.move_instance("default", "saved", "m1", within(15)).await.is_err());
    assert!(cluster.ran_twice().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_member_without_quorum_and_one_that_is_dead_give_no_view() {
    let cluster = Arc::new(Cluster::start(recorded_plan()).await.unwrap());
    let client_identity = TlsIdentity::client("us").unwrap();
    cluster.trust(client_identity.der(), None);
    let clients = ["m1", "m2", "m3"].map(|member| client(&cluster, member, &client_identity));
    cluster.cut("m3").unwrap();
    cluster.hang("m2").unwrap();
    sleep_secs(15.0).await;
    for client in &clients {
        client.members(within(5)).await.unwrap_err();
    }
    // Running members answer.
    assert_eq!(clients[2].server(within(2)).await.unwrap().name, "m3");
    clients[1].server(within(2)).await.unwrap_err();
}

#[tokio::test(start_paused = true)]
async fn what_a_certificate_may_not_see_is_told() {
    let cluster = Arc::new(Cluster::start(recorded_plan()).await.unwrap());
    let client_identity = TlsIdentity::client("us").unwrap();
    let client = client(&cluster, "m1", &client_identity);
    let kind = |error: IncusError| match error.problem {
        Problem::Refused { kind, .. } => kind,
        other => panic!("{other:?}"),
    };
    assert_eq!(kind(client.members(within(5)).await.unwrap_err()), RefusalKind::Untrusted);
    cluster.trust(client_identity.der(), Some(&["shop"]));
    assert_eq!(client.server(within(5)).await.unwrap().healing, HealingSetting::Hidden);
    assert_eq!(kind(client.pools(None, within(5)).await.unwrap_err()), RefusalKind::Restricted);
    assert!(client.instances(within(5)).await.unwrap().instances.is_empty());
}

#[tokio::test]
async fn the_files_and_addresses_of_a_site_are_all_that_is_needed() {
    let folder = tempfile::tempdir().unwrap();
    let site = Site::start(SitePlan::demo(folder.path())).await.unwrap();
    let identity = Arc::new(ClientIdentity::from_files(&site.client_cert(), &site.client_key()).unwrap());
    let trust = Trust::pinned_leaf_file(&site.server_cert()).unwrap();
    for (member, url) in site.cluster().members().iter().zip(site.incus_urls()) {
        let client = Client::new(endpoint(&url).unwrap(), trust.clone(), Some(Arc::clone(&identity)));
        let view = client.view(within(20)).await.unwrap();
        assert_eq!(&view.server.name, member);
        // The member list contains the same URLs as the site.
        let urls: Vec<String> = view.members.into_iter().map(|member| member.url).collect();
        assert_eq!(urls, site.incus_urls());
        assert_eq!(client.instances(within(20)).await.unwrap().instances.len(), 10);
    }
}
