//! Tests with an Ironic that writes to the same nodes and is unaware of entries.

use apelora_maintenance::{Operation, Scope};

use crate::lab::{SharedLab, add, assert_invariants, by_uuid, make_node, operate, stamp_after, system};

/// What Ironic executes for `PUT …/maintenance`.
const PUT: &str = "UPDATE nodes SET maintenance = TRUE, maintenance_reason = 'Alice: keep out'";
/// The SQL that Ironic's conductor executes when a node's BMC does not answer.
const POWER_FAILURE: &str =
    "UPDATE nodes SET maintenance = TRUE, maintenance_reason = 'no answer', fault = 'power failure'";
/// The SQL that Ironic runs to end maintenance: on `DELETE …/maintenance`, or when the BMC answers again.
const CLEAR: &str = "UPDATE nodes SET maintenance = FALSE, maintenance_reason = NULL, fault = NULL";

on_every_engine!(
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn whoever_adds_an_entry_gets_that_entry_and_not_the_one_made_for_ironic(lab: SharedLab) {
        let store = lab.store().await;
        let uuid = make_node(&store, "n1").await;
        lab.sql(PUT).await;
        let stamp = stamp_after(1);
        let hold = add("operator_hold", Some("mine"));
        let changed = operate(&store, &uuid, &hold, &system(), &stamp).await.unwrap();
        let own = changed.entry.unwrap();
        assert_eq!((own.uuid, own.entry_type.as_str()), (stamp.entry, "operator_hold"));
        operate(&store, &uuid, &Operation::release(own.uuid), &system(), &stamp_after(2)).await.unwrap();
        let node = store.entries(&by_uuid(&uuid)).await.unwrap().unwrap();
        assert_invariants(&node);
        assert_eq!(node.node.maintenance_reason.as_deref(), Some("Alice: keep out"));
    }
);

on_every_engine!(
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_put_over_a_hold_outlives_the_hold(lab: SharedLab) {
        let store = lab.store().await;
        let uuid = make_node(&store, "n1").await;
        let stamp = stamp_after(1);
        let hold = add("hardware_failure", Some("fan"));
        operate(&store, &uuid, &hold, &system(), &stamp).await.unwrap();
        lab.sql(PUT).await;
        operate(&store, &uuid, &Operation::release(stamp.entry), &system(), &stamp_after(2)).await.unwrap();
        let node = store.entries(&by_uuid(&uuid)).await.unwrap().unwrap();
        assert_invariants(&node);
        assert_eq!(node.node.maintenance_reason.as_deref(), Some("Alice: keep out"));
    }
);

on_every_engine!(
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_fault_of_the_conductor_heals_and_leaves_only_the_hold(lab: SharedLab) {
        let store = lab.store().await;
        let uuid = make_node(&store, "n1").await;
        lab.sql(POWER_FAILURE).await;
        let hold = add("operator_hold", Some("mine"));
        let changed = operate(&store, &uuid, &hold, &system(), &stamp_after(1)).await.unwrap();
        let types: Vec<_> = changed.entries.iter().map(|e| (e.entry_type.as_str(), e.scope)).collect();
        assert_eq!(types, [("fault", Scope::System), ("operator_hold", Scope::System)]);
        lab.sql(CLEAR).await;
        operate(&store, &uuid, &Operation::Reconcile, &system(), &stamp_after(2)).await.unwrap();
        let node = store.entries(&by_uuid(&uuid)).await.unwrap().unwrap();
        assert_invariants(&node);
        assert_eq!(node.node.maintenance_reason.as_deref(), Some("operator_hold: mine"));
        assert_eq!(node.node.fault, None);
    }
);
