//! Tests that a recovery moves every instance that Incus' own evacuation would move.

use apelora_fencing::recovery::RestartStep;
use apelora_lab::incus::{ClusterPlan, EventKind, InstancePlan, PoolPlan};

use super::harness::RecoveryHarness;
use super::outcomes::{FAILED, container, vm};
use crate::leadership::tests::harness::wait_secs;

const HOST_PATH: &[(&str, &str)] = &[("type", "disk"), ("source", "/mnt/nfs"), ("path", "/data")];
const TUN: &[(&str, &str)] = &[("type", "unix-char"), ("source", "/dev/net/tun")];
const GPU: &[(&str, &str)] = &[("type", "gpu")];
const EJECTED_ISO: &[(&str, &str)] = &[("type", "disk"), ("source", "/srv/setup.iso"), ("attached", "false")];

fn add_ceph_pools(plan: &mut ClusterPlan) {
    plan.pools.extend([PoolPlan::new("rbd", "ceph"), PoolPlan::new("fs", "cephfs")]);
}

fn bridged(instance: InstancePlan, parent: &str) -> InstancePlan {
    instance.with_device("eth0", &[("type", "nic"), ("nictype", "bridged"), ("parent", parent)])
}

/// Fails the member, and checks that all instances run elsewhere and that no person is needed.
async fn assert_all_restart(lab: &RecoveryHarness) {
    let _worker = lab.start_and_fence().await;
    for instance in lab.cluster.instances() {
        lab.wait_running(20, &instance.name).await;
    }
    wait_secs(11).await;
    lab.assert_needs_nobody();
}

#[tokio::test(start_paused = true)]
async fn a_vm_with_a_tpm_restarts() {
    assert_all_restart(
        &RecoveryHarness::new(&[vm("windows", 4096).with_device("tpm", &[("type", "tpm")])]).await,
    )
    .await;
}

#[tokio::test(start_paused = true)]
async fn an_instance_with_a_cephfs_volume_restarts_whether_or_not_the_server_lists_its_drivers() {
    for reports_drivers in [true, false] {
        let lab = RecoveryHarness::with_plan(
            &[container("web").on_pool("rbd").with_volume("fs", "data")],
            |plan| {
                add_ceph_pools(plan);
                plan.reports_drivers = reports_drivers;
            },
        )
        .await;
        assert_all_restart(&lab).await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_instance_on_an_unknown_driver_restarts_if_the_server_calls_it_remote() {
    let instances = [container("far").on_pool("san"), container("near").on_pool("disk")];
    let lab = RecoveryHarness::with_plan(&instances, |plan| {
        plan.pools.push(PoolPlan { remote: true, ..PoolPlan::new("san", "newsan") });
        plan.pools.push(PoolPlan::new("disk", "newdisk"));
    })
    .await;
    let _worker = lab.start_and_fence().await;
    lab.wait_running(20, "far").await;
    lab.wait_needs_person(20, "near").await;
    lab.assert_left_in_place("near");
}

#[tokio::test(start_paused = true)]
async fn an_instance_that_is_set_to_migrate_restarts_whatever_its_devices() {
    let mut instances = Vec::new();
    for mode in ["migrate", "live-migrate", "refresh-migrate"] {
        for (name, device) in [("path", HOST_PATH), ("tun", TUN), ("gpu", GPU), ("iso", EJECTED_ISO)] {
            instances.push(container(&format!("{mode}-{name}")).evacuate(mode).with_device("extra", device));
        }
    }
    assert_all_restart(&RecoveryHarness::new(&instances).await).await;
}

#[tokio::test(start_paused = true)]
async fn an_instance_with_a_device_of_its_host_stays_and_is_named() {
    let instances = [
        container("gpu").with_device("extra", GPU),
        container("path").with_device("extra", HOST_PATH),
        container("tun").with_device("extra", TUN),
        bridged(container("unmanaged"), "br0"),
    ];
    let lab = RecoveryHarness::new(&instances).await;
    let _worker = lab.start_settled_worker().await;
    lab.cut_power(FAILED).await;
    lab.wait_ended(20, instances.len()).await;
    lab.wait_needs_person(20, "gpu").await;
    for instance in &instances {
        lab.assert_left_in_place(&instance.name);
        assert!(lab.instance_status(FAILED, "default", &instance.name).needs_person, "{}", instance.name);
    }
}

#[tokio::test(start_paused = true)]
async fn an_instance_whose_nic_is_on_a_managed_bridge_restarts() {
    let by_network = container("named").with_device("eth0", &[("type", "nic"), ("network", "incusbr0")]);
    let in_project = bridged(InstancePlan::new("shop", "cart", FAILED), "incusbr0");
    let instances = [bridged(container("web"), "incusbr0"), by_network, in_project];
    assert_all_restart(&RecoveryHarness::new(&instances).await).await;
}

#[tokio::test(start_paused = true)]
async fn an_instance_with_a_tmpfs_disk_restarts() {
    let instances = ["tmpfs", "tmpfs-overlay"].map(|kind| {
        container(kind)
            .with_device("tmp", &[("type", "disk"), ("source", &format!("{kind}:")), ("path", "/tmp")])
    });
    assert_all_restart(&RecoveryHarness::new(&instances).await).await;
}

#[tokio::test(start_paused = true)]
async fn an_ephemeral_instance_restarts() {
    assert_all_restart(&RecoveryHarness::new(&[container("build").ephemeral()]).await).await;
}

#[tokio::test(start_paused = true)]
async fn an_instance_restarts_although_its_pool_is_hidden_from_the_default_project() {
    for (key, value) in [("limits.disk.pool.shared", "0"), ("restricted.storage-pools.access", "local")] {
        let lab = RecoveryHarness::new(&[InstancePlan::new("shop", "db", FAILED)]).await;
        lab.cluster.set_project_config("default", "restricted", "true");
        lab.cluster.set_project_config("default", key, value);
        assert_all_restart(&lab).await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_attested_pool_counts_as_shared_if_the_certificate_may_not_list_pools() {
    let mut lab = RecoveryHarness::new(&[container("db")]).await;
    lab.restrict(&["default"]);
    lab.shared_pools = vec!["shared".to_owned()];
    assert_all_restart(&lab).await;
}

#[tokio::test(start_paused = true)]
async fn an_attested_pool_counts_as_shared_if_the_list_of_pools_leaves_it_out() {
    let mut lab =
        RecoveryHarness::with_plan(&[container("db")], |plan| plan.restricted_lists_pools = true).await;
    lab.restrict(&["default"]);
    lab.cluster.set_project_config("default", "limits.disk.pool.shared", "0");
    lab.shared_pools = vec!["shared".to_owned()];
    assert_all_restart(&lab).await;
}

#[tokio::test(start_paused = true)]
async fn an_instance_with_an_unforeseen_backup_stays_after_one_refused_move() {
    let lab = RecoveryHarness::new(&[container("saved"), container("web")]).await;
    let _worker = lab.fence_during_backup("saved").await;
    lab.wait_running(20, "web").await;
    lab.wait_needs_person(20, "saved").await;
    wait_secs(90).await;
    assert_eq!((lab.row("default", "saved").step, lab.asked_targets("saved").len()), (RestartStep::Stays, 1));
    assert!(lab.instance_status(FAILED, "default", "saved").sentence().contains("backups"));
    lab.assert_left_in_place("saved");
}

#[tokio::test(start_paused = true)]
async fn only_a_vm_with_saved_memory_is_started_statefully() {
    let plain = vm("plain", 512).with_config("migration.stateful", "true");
    let lab = RecoveryHarness::new(&[vm("saved", 512).with_saved_state().autostart(true), plain]).await;
    assert_all_restart(&lab).await;
    for (name, stateful) in [("saved", true), ("plain", false)] {
        let bodies: Vec<bool> =
            lab.start_requests(name).iter().map(|start| start.body["stateful"] == true).collect();
        assert_eq!(bodies, [stateful], "{name}");
    }
    assert!(!lab.cluster.events().iter().any(|event| matches!(event.kind, EventKind::StateDiscarded(_))));
}

#[tokio::test(start_paused = true)]
async fn an_instance_that_is_protected_from_starts_is_moved_and_left_stopped() {
    let protected = container("template").autostart(true).with_config("security.protection.start", "true");
    let lab = RecoveryHarness::new(&[protected]).await;
    let _worker = lab.start_settled_worker().await;
    lab.cut_power(FAILED).await;
    wait_secs(60).await;
    lab.assert_moved_and_stopped("template");
    assert_eq!(lab.start_requests("template"), []);
    lab.assert_needs_nobody();
}
