//! Tests which networks and volumes the worker asks for, and what a slow one costs.

use apelora_lab::incus::{InstancePlan, PoolPlan, RequestFault};
use apelora_status::layout::Service;

use super::harness::{RecoveryHarness, WORKER_MAC};
use super::outcomes::container;
use super::slow_members::slow;
use crate::leadership::tests::harness::wait_secs;

fn bridged(name: &str, parent: &str) -> InstancePlan {
    container(name).with_device("eth0", &[("type", "nic"), ("nictype", "bridged"), ("parent", parent)])
}

fn paths(lab: &RecoveryHarness, prefix: &str) -> Vec<String> {
    lab.requests("GET", prefix).into_iter().map(|request| request.path).collect()
}

#[tokio::test(start_paused = true)]
async fn only_the_bridges_that_decide_something_are_read_and_only_once() {
    let lab = RecoveryHarness::new(&[
        bridged("a", "incusbr0"),
        bridged("b", "incusbr0"),
        bridged("told", "br0").evacuate("migrate"),
        bridged("local", "br1").on_pool("local"),
        container("ovn").with_device("eth0", &[("type", "nic"), ("network", "ovn0")]),
    ])
    .await;
    let _worker = lab.start_settled_worker().await;
    wait_secs(600).await;
    lab.fence("s3").await;
    for name in ["a", "b", "told", "ovn"] {
        lab.wait_running(20, name).await;
    }
    assert_eq!(paths(&lab, "/1.0/networks"), ["/1.0/networks/incusbr0"]);
}

#[tokio::test(start_paused = true)]
async fn an_instance_stays_if_its_bridge_is_unmanaged_or_missing_on_the_answering_member() {
    let lab =
        RecoveryHarness::new(&[bridged("host", "br0"), bridged("missing", "br9"), container("web")]).await;
    let _worker = lab.start_and_fence().await;
    lab.wait_running(20, "web").await;
    for name in ["host", "missing"] {
        lab.assert_left_in_place(name);
        assert!(lab.instance_status("s3", "default", name).sentence().contains("device"), "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn slow_networks_and_pools_are_read_in_the_background() {
    for path in ["networks", "storage-pools"] {
        let lab = RecoveryHarness::new(&[bridged("web", "incusbr0")]).await;
        lab.cluster.set_request_fault(path, slow(20));
        let _worker = lab.start_settled_worker().await;
        wait_secs(25).await;
        lab.fence("s3").await;
        lab.wait_running(20, "web").await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_unreadable_network_is_named_is_asked_for_rarely_and_costs_others_nothing() {
    for fault in [slow(60), Some(RequestFault::Fails)] {
        let lab =
            RecoveryHarness::new(&[bridged("odd", "br0"), bridged("web", "incusbr0"), container("db")]).await;
        lab.cluster.set_request_fault("networks/br0", fault);
        let mut worker = lab.start_settled_worker().await;
        wait_secs(105).await;
        assert!((2..=3).contains(&paths(&lab, "/1.0/networks/br0").len()), "{fault:?}");
        wait_secs(60).await;
        let notices = format!("{:?}", worker.notices());
        assert!(
            notices.contains("its bridge br0 is unknown") && notices.contains("GET /1.0/networks/br0"),
            "{notices}"
        );
        lab.fence("s3").await;
        lab.wait_running(20, "web").await;
        lab.wait_running(20, "db").await;
        lab.wait_needs_person(20, "odd").await;
    }
}

#[tokio::test(start_paused = true)]
async fn only_block_volumes_with_several_users_are_read() {
    let attach = |name, volume| {
        container(name)
            .virtual_machine()
            .with_device("d", &[("type", "disk"), ("pool", "drbd"), ("source", volume)])
    };
    let instances = [attach("a", "setup.iso"), attach("b", "setup.iso"), attach("c", "own")];
    let lab =
        RecoveryHarness::with_plan(&instances, |plan| plan.pools.push(PoolPlan::new("drbd", "linstor")))
            .await;
    let _worker = lab.start_settled_worker().await;
    wait_secs(300).await;
    let expected = "/1.0/storage-pools/drbd/volumes/custom/setup.iso?project=default";
    assert_eq!(paths(&lab, "/1.0/storage-pools/drbd"), [expected]);
}

#[tokio::test(start_paused = true)]
async fn each_member_is_asked_for_a_parent_and_asked_again_soon_only_if_it_lacks_it() {
    let lab = RecoveryHarness::new(&[bridged("host", "br0"), bridged("missing", "br9")]).await;
    let _worker = lab.start_settled_worker().await;
    wait_secs(300).await;
    let ties = lab.harness.status().layout.nic_ties;
    let [tie] = &ties[..] else { panic!("{ties:?}") };
    // A parent that no member shows may be hidden.
    assert_eq!((tie.unchecked.len(), tie.unchecked["br9"].len(), tie.missing.len()), (1, 5, 0));
    let asked = |path| paths(&lab, "/1.0/networks").iter().filter(|it| it.ends_with(path)).count();
    assert_eq!(asked("br0?target=s2"), 1);
    assert!((3..=6).contains(&asked("br9?target=s2")));
}

#[tokio::test(start_paused = true)]
async fn a_service_is_sole_only_if_all_its_addresses_are_those_of_one_member() {
    let (ovn, linstor) = ("network.ovn.northbound_connection", "storage.linstor.controller_connection");
    for (key, value, sole) in [
        (ovn, "ssl:s2:6641", Some(Service::OvnDatabase)),
        (linstor, "http://s2:3370,https://s2:3371", Some(Service::LinstorController)),
        (ovn, "ssl:s2:6641,ssl:s3:6641,ssl:s4:6641", None),
        (ovn, "unix:/run/ovn/ovnnb_db.sock", None),
        (linstor, "http://s2:3370,http://192.0.2.9:3370", None),
        (linstor, "http://192.0.2.9:3370", None),
    ] {
        let settings = vec![(key.to_owned(), value.to_owned())];
        let lab = RecoveryHarness::with_plan(&[container("web")], |plan| {
            plan.settings = settings;
            plan.pools.push(PoolPlan::new("drbd", "linstor"));
        })
        .await;
        let _worker = lab.start_settled_worker().await;
        let expected = Vec::from_iter(sole.map(|service| (service, "s2".into())));
        assert_eq!(lab.harness.status().layout.sole_services, expected, "{value}");
    }
}

#[tokio::test(start_paused = true)]
async fn published_voters_follow_a_promotion() {
    let lab = RecoveryHarness::new(&[container("web")]).await;
    let _worker = lab.start_settled_worker().await;
    let voters = || Vec::from_iter(lab.harness.status().layout.incus_quorum.unwrap().voters);
    assert_eq!(voters(), ["s1", "s2", "s3"].map(Into::into));
    lab.fence("s3").await;
    wait_secs(30).await;
    assert_eq!(voters(), ["s1", "s2", "s4"].map(Into::into));
}

#[tokio::test(start_paused = true)]
async fn each_distinct_ovn_host_is_one_voter() {
    for (value, expected) in [
        ("ssl:s2:6641,ssl:s3:6641", Some((2, 0))),
        ("ssl:s2:6641,tcp:s2:6643,ssl:s3:6641", Some((2, 0))),
        ("ssl:s2:6641,ssl:s3:6641,ssl:192.0.2.9:6641", Some((2, 1))),
        ("ssl:s2:6641,tcp:s2:6643", None),
        ("ssl:192.0.2.8:6641,ssl:192.0.2.9:6641", None),
    ] {
        let settings = vec![("network.ovn.northbound_connection".to_owned(), value.to_owned())];
        let lab = RecoveryHarness::with_plan(&[container("web")], |plan| plan.settings = settings).await;
        let _worker = lab.start_settled_worker().await;
        let quorum = lab.harness.status().layout.ovn_quorum;
        assert_eq!(quorum.map(|it| (it.voters.len(), it.external_voters)), expected, "{value}");
    }
}

#[tokio::test(start_paused = true)]
async fn worker_finds_its_own_instance_by_mac_address() {
    for (address, expected) in [(WORKER_MAC, Some("default/tools")), ("10:66:6a:00:00:02", None)] {
        let nic = [("type", "nic"), ("network", "incusbr0"), ("hwaddr", address)];
        let lab =
            RecoveryHarness::new(&[container("web"), container("tools").with_device("eth0", &nic)]).await;
        let cluster = lab.endpoints();
        cluster.instances(tokio::time::Instant::now() + std::time::Duration::from_secs(30)).await.unwrap();
        assert_eq!(cluster.own_instance().as_deref(), expected);
    }
}
