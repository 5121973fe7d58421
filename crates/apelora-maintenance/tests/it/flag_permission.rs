//! Tests which requests need the maintenance flag. The real Ironic answers the same in tests/e2e/api/ironic/test_gate.py.

use apelora_maintenance::flag_permission::{Request, is_only_held};
use serde_json::{Value, json};

use crate::support::{Node, add, operator, set};

fn replace(path: &str, value: impl Into<Value>) -> Vec<Value> {
    vec![json!({"op": "replace", "path": path, "value": value.into()})]
}

fn node(state: &str, target: Option<&str>) -> Value {
    json!({"uuid": "n", "provision_state": state, "target_provision_state": target, "allocation_id": 7,
           "boot_interface": "pxe", "instance_uuid": "i"})
}

#[test]
fn a_request_needs_the_flag_only_where_ironic_would_refuse_it() {
    let port = json!({"address": "52:54:00:aa:00:01", "pxe_enabled": true, "node_uuid": "other",
                      "internal_info": {"tenant_vif_port_id": "v"}});
    let remove_instance = vec![json!({"op": "remove", "path": "/instance_uuid"})];
    // Each request, with a state in which it needs the flag and one in which it does not.
    for (request, patch, refused_in, allowed_in) in [
        (Request::DeleteAllocation, vec![], "active", "available"),
        (Request::DeleteNodeAllocation, vec![], "active", "deploy failed"),
        (Request::UpdateNode, replace("/boot_interface", json!("ipxe")), "active", "available"),
        (Request::UpdateNode, remove_instance, "active", "available"),
        (Request::UpdatePort, replace("/pxe_enabled", json!("False")), "available", "manageable"),
        (Request::UpdatePortgroup, replace("/node_uuid", json!("n")), "available", "enroll"),
    ] {
        let needs = |state| {
            let node = node(state, None);
            request
                .needs_flag(if request == Request::UpdateNode { &node } else { &port }, &node, &patch)
                .is_some()
        };
        assert!(
            request.may_need_flag(&patch) && needs(refused_in) && !needs(allowed_in),
            "{request:?} {patch:?}"
        );
    }
    let busy = node("wait call-back", Some("active"));
    assert_eq!(Request::DeleteAllocation.needs_flag(&port, &busy, &[]), Some("delete the allocation"));
    assert!(Request::DeletePort.needs_flag(&port, &busy, &[]).is_some());
    assert_eq!(Request::DeletePort.needs_flag(&json!({"internal_info": {}}), &busy, &[]), None);
}

#[test]
fn a_patch_that_changes_nothing_guarded_needs_no_flag() {
    let (active, port) = (node("active", None), json!({"address": "52:54:00:aa:00:01", "pxe_enabled": true}));
    for patch in [
        replace("/address", json!("52:54:00:AA:00:01")),
        replace("/pxe_enabled", json!("True")),
        replace("/extra/a", json!(1)),
    ] {
        assert_eq!(Request::UpdatePort.needs_flag(&port, &active, &patch), None, "{patch:?}");
    }
    assert!(
        Request::UpdatePort
            .needs_flag(&port, &active, &replace("/address", json!("52:54:00:aa:00:02")))
            .is_some()
    );
    let with_flag =
        [replace("/boot_interface", json!("ipxe")), replace("/maintenance", json!(true))].concat();
    for patch in [replace("/boot_interface", json!("pxe")), with_flag] {
        assert_eq!(Request::UpdateNode.needs_flag(&active, &active, &patch), None, "{patch:?}");
    }
}

#[test]
fn a_legacy_entry_gives_the_permission_and_a_typed_hold_does_not() {
    let mut node = Node::new();
    assert!(!is_only_held(&node.locked.entries));
    node.change(&add("operator_hold"), &operator()).unwrap();
    assert!(is_only_held(&node.locked.entries));
    node.change(&set("rewiring"), &operator()).unwrap();
    assert!(!is_only_held(&node.locked.entries));
}
