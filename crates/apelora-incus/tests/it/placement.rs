//! Tests reading what decides where an instance may go: groups, projects, drivers, bridges and memory.

use apelora_incus::{Client, Member, MemberMemory, Project, RefusalKind};
use serde_json::{Value, json};

use crate::bodies::{envelope, member, server};
use crate::far_deadline;
use crate::peer::{Peer, Reply, error, http_response, pipe_client, sync};

/// A client whose peer answers every request with `metadata`.
fn client(metadata: Value) -> Client {
    pipe_client(&Peer::new(move |_| sync(&metadata)))
}

/// Reads a member whose `groups` and `config` are replaced by the JSON text `fields`.
async fn member_with(fields: &str) -> Member {
    let mut entry = member("s1", "Online");
    entry.as_object_mut().unwrap().retain(|key, _| key != "groups" && key != "config");
    let body = envelope(&json!([entry])).to_string().replace(r#""url":"#, &format!(r#"{fields}"url":"#));
    let peer = Peer::new(move |_| Reply::Keep(http_response(200, "application/json", body.as_bytes())));
    pipe_client(&peer).members(far_deadline()).await.unwrap().remove(0)
}

#[tokio::test]
async fn groups_and_scheduler_never_make_the_member_list_unreadable() {
    for (fields, groups, scheduler) in [
        (r#""groups":["default"],"config":{"scheduler.instance":"manual"},"#, "default", Some("manual")),
        (r#""groups":["a",7,"b"],"config":{"scheduler.instance":""},"#, "a b", None),
        (r#""groups":"a","config":{"user.x":1,"scheduler.instance":"group"},"#, "", Some("group")),
        (r#""groups":["a"],"config":{"scheduler.instance":1},"#, "a", None),
        (r#""groups":null,"config":null,"#, "", None),
        (r#""groups":["a"],"groups":["b"],"config":[],"#, "", None),
        ("", "", None),
    ] {
        let member = member_with(fields).await;
        assert_eq!(
            (member.groups.join(" ").as_str(), member.scheduler.as_deref()),
            (groups, scheduler),
            "{fields}"
        );
    }
}

#[tokio::test]
async fn a_member_supports_the_personalities_of_its_architecture() {
    for (architecture, supported) in [
        ("x86_64", "x86_64 i686"),
        ("aarch64", "aarch64 armv6l armv7l armv8l"),
        ("i686", "i686"),
        ("ppc64le", "ppc64le"),
    ] {
        let member = Member { architecture: architecture.to_owned(), ..member_with("").await };
        assert_eq!(member.supported_architectures().join(" "), supported);
    }
}

#[tokio::test]
async fn projects_say_which_groups_and_volumes_they_use() {
    let list = json!([
        {"name": "default", "config": {"features.storage.volumes": "true", "user.x": 1}},
        {"name": "odd", "config": {"restricted": true}},
        null,
        {"name": "tenant", "config": {"restricted": "true", "restricted.cluster.groups": "a, b"}},
        {"name": "open", "config": {"features.profiles": "true", "restricted": "false", "restricted.cluster.groups": "a"}},
        {"name": "any", "config": {"restricted": "true", "restricted.cluster.groups": ""}},
        {"name": "bare", "config": null},
    ]);
    let project = |name: &str, allowed_groups, shares_default_volumes| Project {
        name: name.to_owned(),
        allowed_groups,
        shares_default_volumes,
        shares_default_profiles: name != "open",
    };
    assert_eq!(
        client(list).projects(far_deadline()).await.unwrap(),
        [
            project("default", None, false),
            project("tenant", Some(vec!["a".to_owned(), "b".to_owned()]), true),
            project("open", None, true),
            project("any", None, true),
            project("bare", None, true),
        ]
    );
}

#[tokio::test]
async fn only_a_bridge_macvlan_or_ovn_is_known_to_use_the_kernel() {
    for (kind, config, expected) in [
        ("bridge", json!({}), true),
        ("bridge", json!({"bridge.driver": "native"}), true),
        ("macvlan", json!(null), true),
        ("bridge", json!({"bridge.driver": "openvswitch"}), true),
        ("ovn", json!({}), true),
        ("sriov", json!({}), false),
        ("physical", json!({}), false),
    ] {
        let client = client(json!({"type": kind, "managed": true, "config": config}));
        assert_eq!(
            client.network_uses_kernel("p", "n", far_deadline()).await.unwrap(),
            expected,
            "{kind} {config}"
        );
    }
}

#[tokio::test]
async fn a_network_is_a_managed_bridge_or_not() {
    for (network, expected) in [
        (json!({"type": "bridge", "managed": true}), Some(true)),
        (json!({"type": "bridge", "managed": false}), Some(false)),
        (json!({"type": "ovn", "managed": true}), Some(false)),
        (json!({"type": "bridge", "managed": "yes"}), None),
    ] {
        assert_eq!(
            client(network.clone()).is_managed_bridge("b", far_deadline()).await.ok(),
            expected,
            "{network}"
        );
    }
    let without_ovs = Peer::new(|_| error(500, "Failed to connect to OVS: no such file"));
    assert!(!pipe_client(&without_ovs).is_managed_bridge("b", far_deadline()).await.unwrap());
}

#[tokio::test]
async fn the_server_says_which_drivers_are_remote() {
    let pools = ["ceph", "lvmcluster", "powerflex", "dir"]
        .map(|driver| json!({"name": driver, "driver": driver, "status": "Created"}));
    let list = json!([pools[0], {"name": "odd"}, pools[1], pools[2], pools[3]]);
    let pools = client(list).pools(None, far_deadline()).await.unwrap();
    let driver = |name: &str, remote: bool| json!({"Name": name, "Version": "1", "Remote": remote});
    for (drivers, is_listed, shared) in [
        (json!([driver("powerflex", true), driver("dir", false), 7]), true, "ceph lvmcluster powerflex"),
        (json!([driver("ceph", false)]), true, "lvmcluster"),
        (json!([]), false, "ceph lvmcluster"),
        (json!("many"), false, "ceph lvmcluster"),
        (Value::Null, false, "ceph lvmcluster"),
    ] {
        let mut body = server(true, &json!({}));
        body["environment"]["storage_supported_drivers"] = drivers.clone();
        let remote = client(body).server(far_deadline()).await.unwrap().remote_drivers;
        let names: Vec<_> = pools.iter().filter(|p| p.is_shared(remote.as_ref())).map(|p| &*p.name).collect();
        assert_eq!((remote.is_some(), names.join(" ").as_str()), (is_listed, shared), "{drivers}");
    }
}

#[tokio::test]
async fn memory_and_uuid_are_read_independently() {
    let odd_system = client(json!({"memory": {"total": 256_u64 << 30, "used": 40_u64 << 30}, "system": 7}));
    let expected = MemberMemory { total: 256 << 30, used: 40 << 30, hugepages_total: 0, hugepages_used: 0 };
    assert_eq!(odd_system.memory("m1", far_deadline()).await.unwrap(), expected);

    let huge = client(json!({"memory": {"total": 9, "used": 7, "hugepages_total": 4, "hugepages_used": 1}}));
    let expected = MemberMemory { total: 9, used: 7, hugepages_total: 4, hugepages_used: 1 };
    assert_eq!(huge.memory("m1", far_deadline()).await.unwrap(), expected);

    for memory in [json!({"total": 9}), json!({"total": 9, "used": -1}), Value::Null] {
        let odd_memory = client(json!({"memory": memory, "system": {"uuid": "u"}}));
        assert!(odd_memory.memory("m1", far_deadline()).await.is_err(), "{memory}");
        assert_eq!(odd_memory.hardware_uuid("m1", far_deadline()).await.unwrap().as_deref(), Some("u"));
    }
}

#[tokio::test]
async fn a_forbidden_move_blames_the_certificate_only_if_it_is_the_cause() {
    for (text, kind, remedy) in [
        ("Project isn't allowed to use this cluster member: \"s1\"", RefusalKind::Conflict, None),
        ("Cluster member is evacuated", RefusalKind::Conflict, None),
        (
            "This project doesn't allow cluster member targeting",
            RefusalKind::Restricted,
            Some("restricted.cluster.target=allow"),
        ),
        ("User does not have permission for project \"web\"", RefusalKind::Restricted, Some("trust edit")),
    ] {
        let client = pipe_client(&Peer::new(move |_| error(403, text)));
        let refused = client.move_instance("web", "a", "s1", far_deadline()).await.unwrap_err();
        assert_eq!(
            (refused.refusal(), refused.remedy().is_some()),
            (Some(kind), remedy.is_some()),
            "{refused}"
        );
        assert!(refused.to_string().contains(remedy.unwrap_or(text)), "{refused}");
    }
}
