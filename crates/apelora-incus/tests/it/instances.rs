//! Tests reading instances, and that an unusable entry affects only itself.

use std::time::Duration;

use apelora_incus::{IncusError, InstanceConfig, InstanceList};
use serde_json::{Value, json};

use crate::bodies::{envelope, instance};
use crate::peer::{Peer, Reply, http_response, pipe_client, sync};
use crate::{far_deadline, summary};

async fn parse_instances(body: String) -> Result<InstanceList, IncusError> {
    let peer = Peer::new(move |_| Reply::Keep(http_response(200, "application/json", body.as_bytes())));
    pipe_client(&peer).instances(far_deadline()).await
}

async fn instances(list: &Value) -> InstanceList {
    parse_instances(envelope(list).to_string()).await.unwrap()
}

async fn config(entry: &Value) -> InstanceConfig {
    instances(&json!([entry])).await.instances.remove(0).config.unwrap()
}

/// Lists `entry` between two valid instances, checks that these are unaffected, and returns its problem.
async fn problem_of(entry: &str) -> String {
    let body = envelope(&json!([instance("a"), "ENTRY", instance("z")])).to_string();
    let mut list = parse_instances(body.replace("\"ENTRY\"", entry)).await.unwrap();
    let problem = list.unnamed.pop().map_or_else(
        || {
            let unusable = list.instances.remove(1);
            assert_eq!((unusable.name.as_str(), unusable.location.as_str()), ("s1", "m1"));
            assert_eq!(unusable.config, None);
            unusable.problem.unwrap()
        },
        |description| format!("unnamed: {description}"),
    );
    assert_eq!(list, instances(&json!([instance("a"), instance("z")])).await);
    problem
}

#[tokio::test]
async fn an_instance_is_read_as_far_as_it_is_known() {
    let read = instances(&json!([instance("s1")])).await.instances.remove(0);
    let config = read.config.unwrap();
    assert_eq!((config.root_pool(), config.has_local_device(&[].into())), (Some("shared"), false));
    assert_eq!((config.memory_bytes(), config.was_running()), (Some(2 << 30), true));
    assert_eq!(read.problem, None);
    assert!(!format!("{config:?}").contains("secret"), "other settings are not kept");

    let mut gone = instance("s1");
    for field in ["config", "devices", "profiles"] {
        gone[field] = Value::Null;
    }
    gone["architecture"] = json!("");
    for field in ["expanded_config", "expanded_devices"] {
        gone.as_object_mut().unwrap().remove(field);
    }
    assert_eq!(instances(&json!([gone])).await.instances[0].config, None);

    // The server omits an empty device map. The instance then has no root disk and cannot be moved.
    let mut empty = instance("s1");
    empty.as_object_mut().unwrap().remove("expanded_devices");
    let config = instances(&json!([empty])).await.instances.remove(0).config.unwrap();
    assert_eq!((config.root_pool(), config.pools().len()), (None, 0));
}

#[tokio::test]
async fn the_settings_for_a_restart_are_read() {
    let plain = config(&instance("s1")).await;
    assert_eq!((plain.autostart_delay, plain.shutdown_timeout), (Duration::ZERO, None));
    assert!(!(plain.hugepages || plain.start_protected || plain.stateful || plain.migration_stateful));

    let mut entry = instance("s1");
    entry["stateful"] = json!(true);
    for (key, value) in [
        ("boot.autostart.delay", "60"),
        ("boot.autostart.priority", "100"),
        ("boot.host_shutdown_timeout", "120"),
        ("cluster.evacuate", "refresh-migrate"),
        ("limits.memory.hugepages", "true"),
        ("migration.stateful", "Yes"),
        ("security.protection.start", "1"),
        ("volatile.cluster.group", "gpu"),
    ] {
        entry["expanded_config"][key] = json!(value);
    }
    let expected = InstanceConfig {
        autostart_delay: Duration::from_secs(60),
        autostart_priority: 100,
        shutdown_timeout: Some(Duration::from_secs(120)),
        evacuate: Some("refresh-migrate".to_owned()),
        hugepages: true,
        migration_stateful: true,
        start_protected: true,
        cluster_group: Some("gpu".to_owned()),
        stateful: true,
        ..plain
    };
    assert_eq!(config(&entry).await, expected);
    entry["config"]["cluster.evacuate"] = json!("refresh-migrate");
    assert!(config(&entry).await.has_own_evacuate && !expected.has_own_evacuate);
    for delay in ["-5", "1.5", "soon", ""] {
        entry["expanded_config"]["boot.autostart.delay"] = json!(delay);
        assert_eq!(config(&entry).await.autostart_delay, Duration::ZERO, "{delay}");
    }
}

#[tokio::test]
async fn raw_settings_that_can_add_a_device_are_noticed() {
    let qemu = ["", ".conf", ".qmp.early", ".qmp.pre-start", ".qmp.post-start", ".scriptlet"];
    let adding = qemu.map(|end| format!("raw.qemu{end}")).into_iter().chain(["raw.lxc".to_owned()]);
    let harmless = [("raw.idmap".to_owned(), "x", false), ("raw.lxc".to_owned(), "", false)];
    for (key, value, expected) in adding.map(|key| (key, "x", true)).chain(harmless) {
        let mut entry = instance("s1");
        entry["expanded_config"] = json!({ &key: value });
        assert_eq!(config(&entry).await.has_raw_config, expected, "{key}");
    }
}

#[tokio::test]
async fn custom_volumes_are_told_apart_by_their_device() {
    let mut entry = instance("s1");
    entry["expanded_devices"] = json!({
        "root": {"type": "disk", "pool": "shared", "path": "/"},
        "d": {"type": "disk", "pool": "shared", "source": "data", "path": "/data"},
        "d2": {"type": "disk", "pool": "shared", "source": "data/logs/old", "path": "/logs"},
        "fs": {"type": "disk", "pool": "fs", "source": "home/anna", "path": "/home"},
        "block": {"type": "disk", "pool": "shared", "source": "raw"},
        "iso": {"type": "disk", "pool": "shared", "source": "installer", "attached": "false"},
        "host": {"type": "disk", "source": "/srv", "path": "/srv"},
    });
    let config = config(&entry).await;
    assert_eq!(config.filesystem_volumes(), [("fs", "home"), ("shared", "data")]);
    assert_eq!(config.block_volumes(), [("shared", "raw")]);
}

#[tokio::test]
async fn an_instance_that_contradicts_the_contract_affects_only_itself() {
    for field in
        ["name", "project", "location", "status", "type", "architecture", "ephemeral", "config", "devices"]
    {
        let mut entry = instance("s1");
        entry.as_object_mut().unwrap().remove(field).unwrap();
        let missing = format!("metadata[1]: missing field `{field}`");
        let expected = match field {
            "name" => format!("unnamed: {missing}"),
            "project" | "location" => format!("unnamed: {missing} (instance s1)"),
            _ => missing,
        };
        assert_eq!(problem_of(&entry.to_string()).await, expected);
    }
    type Change = fn(&mut Value);
    let changes: [(Change, &str); 11] = [
        (|i| i["location"] = json!(""), "unnamed: metadata[1].location: it is empty"),
        (|i| i["name"] = Value::Null, "unnamed: metadata[1].name: invalid type: null"),
        (|i| *i = Value::Null, "unnamed: metadata[1]: invalid type: null"),
        (|i| *i = json!(["s1", "default", "m1"]), "unnamed: metadata[1]: invalid type: sequence"),
        (|i| i["status"] = json!(103), "metadata[1].status: invalid type"),
        (|i| i["devices"] = Value::Null, "metadata[1]: one of config and devices is null"),
        (|i| i["config"] = Value::Null, "metadata[1]: one of config and devices is null"),
        (|i| i["config"] = json!("none"), "metadata[1].config: invalid type"),
        (
            |i| i["expanded_config"]["boot.autostart"] = json!(true),
            "metadata[1].expanded_config.boot.autostart: ",
        ),
        (|i| i["expanded_devices"]["root"]["pool"] = json!(1), "metadata[1].expanded_devices.root.pool: "),
        (
            |i| i["expanded_devices"]["eth0"] = json!({}),
            "metadata[1].expanded_devices.eth0: missing field `type`",
        ),
    ];
    for (change, expected) in changes {
        let mut entry = instance("s1");
        change(&mut entry);
        let actual = problem_of(&entry.to_string()).await;
        assert!(actual.starts_with(expected), "{actual}");
    }
}

#[tokio::test]
async fn an_instance_that_its_member_did_not_report_says_so() {
    let entry = json!({
        "name": "s1", "project": "default", "location": "m1", "status": "Error", "type": "virtual-machine",
        "architecture": "", "ephemeral": false, "config": null, "devices": null, "backups": null,
    });
    assert_eq!(
        problem_of(&entry.to_string()).await,
        "Incus could not read its configuration from its member"
    );
}

#[tokio::test]
async fn an_instance_that_is_listed_twice_is_unusable() {
    assert_eq!(problem_of(&format!("{0},{0}", instance("s1"))).await, "default/s1 is there twice");
    let changed = |field: &str, value: &str| {
        let mut entry = instance("s1");
        entry[field] = json!(value);
        entry
    };
    let entries =
        [instance("s1"), changed("status", "Stopped"), changed("location", "m2"), changed("project", "web")];
    let list = instances(&json!(entries)).await.instances;
    let read: Vec<_> =
        list.iter().map(|i| (i.location.as_str(), i.status.as_str(), i.config.is_some())).collect();
    assert_eq!(read, [("m1", "", false), ("m2", "Running", false), ("m1", "Running", true)]);
}

#[tokio::test]
async fn values_that_are_not_read_never_matter() {
    let mut entry = instance("s1");
    entry["config"] = json!({"limits.memory": 5});
    entry["backups"] = json!("many");
    entry["expanded_config"]["cluster.healing_threshold"] = json!([]);
    entry["expanded_config"]["user.x"] = json!({"a": null});
    entry["expanded_devices"]["root"]["size"] = json!(10);
    assert_eq!(config(&entry).await, config(&instance("s1")).await);
}

#[tokio::test]
async fn a_single_instance_is_read_like_an_entry_of_the_list() {
    let read = async |field: &str| {
        let mut entry = instance("s1");
        entry[field] = json!(1);
        pipe_client(&Peer::new(move |_| sync(&entry))).instance("default", "s1", far_deadline()).await
    };
    let unusable = read("expanded_devices").await.unwrap();
    assert_eq!(summary::instance(&unusable), "default/s1 container on m1 Running: unknown");
    assert!(unusable.problem.unwrap().starts_with("metadata.expanded_devices: invalid type"));
    let unnamed = summary::error(&read("location").await.unwrap_err());
    assert!(unnamed.starts_with("not understood: metadata.location: invalid type"), "{unnamed}");
}

/// Duplicate JSON keys are an error. By default, the parser would silently use the last value.
#[tokio::test]
async fn repeated_keys_are_refused() {
    let is_duplicate = |text: &str| text.contains("duplicate field") || text.contains("is there twice");
    let body = envelope(&json!([])).to_string();
    for (once, twice) in [
        (r#""type":"sync""#, r#""type":"error","type":"sync""#),
        (r#""error_code":0"#, r#""error_code":404,"error_code":0"#),
    ] {
        let actual = summary::error(&parse_instances(body.replacen(once, twice, 1)).await.unwrap_err());
        assert!(is_duplicate(&actual), "{twice}: {actual}");
    }
    for (once, twice) in [
        (r#""location":"m1""#, r#""location":"m2","location":"m1""#),
        (r#""config":{}"#, r#""config":null,"config":{}"#),
        (r#""limits.memory":"2GiB""#, r#""limits.memory":"1GiB","limits.memory":"2GiB""#),
        (r#""root":{"#, r#""root":{"type":"none"},"root":{"#),
        (r#""pool":"shared""#, r#""pool":"local","pool":"shared""#),
    ] {
        let actual = problem_of(&instance("s1").to_string().replacen(once, twice, 1)).await;
        assert!(is_duplicate(&actual), "{twice}: {actual}");
    }
}

/// A list of several thousand instances is normal and must be accepted.
#[tokio::test]
async fn a_large_list_is_read() {
    let list: Vec<Value> = (0..4000)
        .map(|number| {
            let mut item = instance(&format!("s{number}"));
            item["expanded_config"]["user.user-data"] = json!("x".repeat(2000));
            item
        })
        .collect();
    let body = envelope(&json!(list)).to_string();
    assert!(body.len() > 8 << 20, "{}", body.len());
    assert_eq!(parse_instances(body).await.unwrap().instances.len(), 4000);
}

#[tokio::test]
async fn generated_and_configured_mac_addresses_are_read() {
    let mut entry = instance("s1");
    entry["config"] = json!({
        "volatile.eth0.hwaddr": "10:66:6a:00:00:01", "volatile.eth0.last_state.hwaddr": "02:00:00:00:00:09",
        "volatile.eth2.hwaddr": 5, "user.hwaddr": "02:00:00:00:00:08",
    });
    entry["devices"] =
        json!({"eth1": {"type": "nic", "hwaddr": "10:66:6A:00:00:02"}, "root": {"type": "disk"}});
    assert_eq!(
        Vec::from_iter(config(&entry).await.mac_addresses),
        ["10:66:6a:00:00:01", "10:66:6a:00:00:02"]
    );
}
