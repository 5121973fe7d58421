//! Tests why starts fail in the simulated cluster.

use std::time::Duration;

use apelora_lab::incus::{Cluster, EventKind, InstanceName, VolumeLocking};
use serde_json::json;

use crate::support::{container, lose_m3, metadata, move_to, start, start_operation, wait, with_instances};

async fn assert_start_fails(cluster: &Cluster, instance: &str, expected: &str) {
    let (_, error) = start(cluster, "m1", instance).await.unwrap_err();
    assert!(error.contains(expected), "{instance}: {error}");
}

#[tokio::test(start_paused = true)]
async fn only_a_virtual_machine_fails_to_start_without_memory() {
    let vm = |name, memory| container(name, "m2").virtual_machine().memory(memory).stopped();
    let huge = vm("huge", 512).with_config("limits.memory.hugepages", "true");
    let cluster =
        with_instances(&[vm("a", 3000), vm("b", 3000), huge, container("c", "m2").memory(9000).stopped()])
            .await;
    cluster.set_memory("m2", 7000).unwrap();
    cluster.fill_page_cache("m2").unwrap();
    assert_start_fails(&cluster, "huge", "Cannot allocate memory").await;
    cluster.set_huge_pages("m2", 512).unwrap();
    assert_eq!(start(&cluster, "m1", "a").await, Ok(()));
    assert_start_fails(&cluster, "b", "Cannot allocate memory").await;
    assert_eq!(start(&cluster, "m1", "c").await, Ok(()));
    assert_eq!(start(&cluster, "m1", "huge").await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn protection_a_foreign_architecture_and_a_broken_member_fail_a_start() {
    let stopped = |name| container(name, "m2").stopped();
    let protected = stopped("protected").with_config("security.protection.start", "true");
    let cluster =
        with_instances(&[protected, stopped("arm").architecture("armv7l"), stopped("a"), stopped("b")]).await;
    assert_start_fails(&cluster, "protected", "protected from being started").await;
    assert_start_fails(&cluster, "arm", "architecture isn't supported").await;
    cluster.fail_starts("m2", Some(InstanceName::new("default", "a")), "no such CPU").unwrap();
    assert_start_fails(&cluster, "a", "no such CPU").await;
    cluster.fail_starts("m2", None, "no network").unwrap();
    assert_start_fails(&cluster, "b", "no network").await;
    cluster.allow_starts("m2").unwrap();
    assert_eq!(start(&cluster, "m1", "a").await, Ok(()));
    cluster.set_architecture("m2", "aarch64").unwrap();
    assert_eq!(start(&cluster, "m1", "arm").await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn a_filesystem_volume_serves_one_member_unless_it_is_on_cephfs() {
    for (pool, source, path, exclusive) in [
        ("shared", "data", Some("/data"), true),
        ("ceph", "data/folder", Some("/data"), true),
        ("linstor", "block", None, true),
        ("ceph", "block", None, false),
        ("linstor", "setup.iso", None, false),
        ("cephfs", "data", Some("/data"), false),
    ] {
        let mut keys = vec![("type", "disk"), ("pool", pool), ("source", source)];
        keys.extend(path.map(|path| ("path", path)));
        let cluster =
            with_instances(&["a", "b"].map(|name| container(name, "m3").with_device("d", &keys))).await;
        lose_m3(&cluster).await;
        move_to(&cluster, "m1", "a", "m2").await.unwrap();
        if exclusive {
            assert_start_fails(&cluster, "a", "already attached to an instance on a different node").await;
            move_to(&cluster, "m1", "b", "m2").await.unwrap();
        }
        assert_eq!(start(&cluster, "m1", "a").await, Ok(()), "{pool}/{source}");
    }
}

#[tokio::test(start_paused = true)]
async fn only_containers_on_clustered_lvm_wait_for_an_exclusive_lock() {
    let instances = [
        container("lvm", "m3"),
        container("vm", "m3").virtual_machine(),
        container("rbd", "m3").on_pool("ceph"),
    ];
    let cluster = with_instances(&instances).await;
    cluster.set_volume_locking(VolumeLocking::ExclusiveForContainers(Duration::from_secs(140)));
    lose_m3(&cluster).await;
    for (name, starts) in [("lvm", false), ("vm", true), ("rbd", true)] {
        move_to(&cluster, "m1", name, "m2").await.unwrap();
        assert_eq!(start(&cluster, "m1", name).await.is_ok(), starts, "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn saved_memory_is_lost_unless_the_start_is_stateful() {
    let cluster = with_instances(&[container("vm", "m2").virtual_machine().with_saved_state()]).await;
    let discarded = EventKind::StateDiscarded(InstanceName::new("default", "vm"));
    for (action, stateful, saved, lost) in
        [("start", true, false, false), ("stop", true, true, false), ("start", false, false, true)]
    {
        let body = json!({"action": action, "stateful": stateful});
        let operation = start_operation(&cluster, "m1", "PUT", "/1.0/instances/vm/state", &body).await;
        wait(&cluster, "m1", &operation).await.unwrap();
        assert_eq!(metadata(&cluster, "/1.0/instances/vm").await["stateful"], saved, "{body}");
        assert_eq!(cluster.events().iter().any(|event| event.kind == discarded), lost, "{body}");
    }
}
