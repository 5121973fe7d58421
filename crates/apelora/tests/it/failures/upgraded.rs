//! A worker takes over a database of schema version 5, in which a member is proven off and a node is held.
//!
//! That version bound members to nodes by name, and stored no heartbeats.

use apelora_lab::site::{BmcKind, Site};
use apelora_store::{AuditQuery, DatabaseUrl, Engine, NodeKey, Store, StoreConfig};
use serde_json::json;

use super::block_on;
use super::database::Database;
use super::fixture::{MEMBERS, VICTIM, VICTIM_INSTANCES, plan, worker};
use super::process::until;
use crate::command::run;

const PROOF: &str = "00000000-0000-4000-8000-0000000000ff";
const AT: &str = "'2026-01-01 00:00:00.000000'";

fn node_uuid(member: &str) -> String {
    format!("00000000-0000-4000-8000-00000000000{}", &member[1..])
}

/// Writes the rows that the old programs left: `s1` and `s2` are held, and `s3` is proven off.
async fn fill(database: &Database) {
    let config = StoreConfig::new(DatabaseUrl::parse(database.url()).unwrap());
    Store::upgrade_to(&config, Some(5)).await.unwrap();
    let mut rows = Vec::new();
    for member in MEMBERS {
        rows.push(format!(
            "INSERT INTO nodes (uuid, name, driver, maintenance, created_at) \
             VALUES ('{}', '{member}', 'fake-hardware', {}, {AT}); \
             INSERT INTO apelora_member (member, incarnation, online, last_online_at, distrusted, touched) \
             VALUES ('{member}', 1, {}, 1, FALSE, 1)",
            node_uuid(member),
            member != "s4",
            member != VICTIM,
        ));
    }
    let fault = format!(
        r#"'{{"fault": "power failure", "fence_record": "{PROOF}", "member": "s3", "incarnation": 1}}'"#
    );
    for (member, kind, extra) in
        [("s1", "operator_hold", "NULL"), ("s2", "operator_hold", "NULL"), (VICTIM, "fault", &fault)]
    {
        rows.push(format!(
            "INSERT INTO node_maintenance (uuid, node_id, type, scope, asserted_by, asserted_by_project, asserted_at, extra) \
             SELECT uuid, id, '{kind}', 'system', 'conductor', '', {AT}, {extra} FROM nodes WHERE name = '{member}'; \
             UPDATE nodes SET maintenance_reason = '{kind}' WHERE name = '{member}'"
        ));
    }
    rows.push(format!(
        "UPDATE nodes SET fault = 'power failure' WHERE name = '{VICTIM}'; \
         UPDATE apelora_member SET fault_incarnation = 1, fault_ref = '{PROOF}', fault_state = 'asserted' \
         WHERE member = '{VICTIM}'; \
         INSERT INTO apelora_proof (id, member, incarnation, kind, evidence, at, recovery_started, latest) \
         VALUES ('{PROOF}', '{VICTIM}', 1, 'power-off', '{{}}', 2, FALSE, 1)"
    ));
    let instances = VICTIM_INSTANCES.map(|(project, name)| {
        json!({
            "project": project, "name": name, "architecture": "x86_64", "autostart": true, "was_running": true,
            "evacuate": "auto", "shared_storage": true, "local_device": false, "memory": 512 << 20,
        })
    });
    rows.push(format!("INSERT INTO apelora_inventory VALUES ('{VICTIM}', '{}', 1)", json!(instances)));
    database.execute(&rows.join("; ")).await;
}

async fn take_over(engine: Engine) {
    let folder = tempfile::tempdir().unwrap();
    let site = Site::start(plan(&folder.path().join("site"), BmcKind::Redfish)).await.unwrap();
    let cluster = site.cluster();
    cluster.switch(VICTIM).unwrap().power_off(tokio::time::Instant::now(), std::time::Duration::ZERO);
    let database = Database::new(engine, folder.path()).await;
    fill(&database).await;
    let upgrade = run(folder.path(), &[], &["db", "upgrade", "--database-url", database.url()]);
    assert_eq!(upgrade.code, 0, "{upgrade:?}");
    until("the member to be Offline", async || {
        let (_, member) = cluster.request("s1", "GET", "/1.0/cluster/members/s3", None).await.unwrap()?;
        (member["metadata"]["status"] == "Offline").then_some(())
    })
    .await;

    let store = database.store().await;
    let audited = async |action: &str| {
        let query = AuditQuery {
            action: Some(format!("cluster.member.{action}")),
            limit: 10,
            ..AuditQuery::default()
        };
        store.audit(&query).await.unwrap().len()
    };
    let entries = async || store.entries(&NodeKey::Name(VICTIM.to_owned())).await.unwrap().unwrap().entries;
    let fault = entries().await;
    assert_eq!(fault.len(), 1);
    // The member has failed before any hardware UUID was stored, so its BMC cannot be verified.
    let settings = [("APELORA_LOG", "info"), ("APELORA_BMC_REQUIRE_VERIFIED", "0")];
    let worker = worker("w1", folder.path(), &site, database.url(), &settings);
    worker.wait_for_log("s3 must be fenced again").await;
    for (project, instance) in VICTIM_INSTANCES {
        let running = async || cluster.running_on(project, instance).pop();
        assert_eq!(until("the restart", running).await, "s4", "the other members are held");
    }
    assert_eq!(
        [audited("proof_lapsed").await, audited("fenced").await, audited("returned").await],
        [1, 1, 0]
    );
    assert_eq!(entries().await.iter().map(|entry| entry.uuid).collect::<Vec<_>>(), [fault[0].uuid]);
    for (member, own) in store.member_nodes().await.unwrap() {
        assert_eq!(own.node.unwrap().uuid, node_uuid(member.as_str()));
    }
    for member in MEMBERS.into_iter().filter(|member| *member != VICTIM) {
        assert_eq!(site.bmc(member).unwrap().power_off_requests(), 0, "{member}");
    }

    cluster.restore_power(VICTIM).unwrap();
    until("the release of the fault entry", async || entries().await.is_empty().then_some(())).await;
    until("the end of the incident", async || store.ended_incidents(None, 0).await.unwrap().pop()).await;
    assert_eq!(audited("returned").await, 1);
    // The BMC may read On before the cluster lists the member as Online.
    assert!(audited("proof_withdrawn").await <= 1);
    assert!(cluster.ran_twice().is_empty());
    drop(worker);
    store.close().await;
    database.drop().await;
}

#[test]
#[ignore = "slow: waits for real timeouts; scripts/test worker"]
fn sqlite() {
    block_on(take_over(Engine::Sqlite));
}

#[test]
#[ignore = "needs a PostgreSQL server; scripts/test worker"]
fn postgres() {
    block_on(take_over(Engine::Postgres));
}

#[test]
#[ignore = "needs a MariaDB server; scripts/test worker"]
fn mariadb() {
    block_on(take_over(Engine::MariaDb));
}
