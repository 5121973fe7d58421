//! Tests that one version of Apelora acts at a time, and what a host with another version can still do.

use std::sync::Arc;

use apelora_fencing::write::CommitError;
use apelora_sharing::{Head, HostReport, ListedHost, Role};
use apelora_status::VERSION;
use apelora_store::{Activity, DatabaseRecovery, Store};

use super::rig::{ManualClock, commit, config, holder, lead, online, secs};
use crate::lab::{Lab, SharedLab, stamp, system};

/// The first schema that a host of this version can meet while it waits for the switch.
const WAITS_SINCE: u32 = 20;

async fn hand_to(lab: &Lab, version: &str) {
    lab.sql(&format!("UPDATE apelora_leader_lease SET name = '{version}'")).await;
}

async fn active(lab: &Lab) -> Vec<String> {
    lab.texts("SELECT name FROM apelora_leader_lease").await
}

on_every_engine!(
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn after_the_switch_the_previous_version_can_neither_lead_nor_write(lab: SharedLab) {
        let store = lab.store().await;
        let leader = lead(&store).await;
        commit(&leader, online("a")).await;
        hand_to(&lab, "99.0.0").await;

        assert_eq!(leader.commit(online("b")).await.result, Err(CommitError::Deposed));
        assert!(leader.renew().await.is_err());
        assert_eq!(lab.texts("SELECT member FROM apelora_member").await, ["a"]);
        store.shift_clock(secs(3_600));
        let again = store.campaign(&config(), holder(), Arc::<ManualClock>::default()).await;
        assert!(!matches!(again, Ok(Some(_))));
        for refusal in
            [Store::connect(&lab.config).await.map(drop), Store::upgrade(&lab.config).await.map(drop)]
        {
            let refusal = refusal.unwrap_err().to_string();
            assert!(refusal.contains("belongs to Apelora 99.0.0, which is newer"), "{refusal}");
        }
        assert_eq!(active(&lab).await, ["99.0.0"]);
    }
);

on_every_engine!(
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn the_new_version_leads_only_after_the_previous_leaders_lease_has_expired(lab: SharedLab) {
        let store = lab.store().await;
        assert_eq!(store.activity().await.unwrap(), Activity::default());
        let _previous = lead(&store).await;
        hand_to(&lab, "0.5.0-earlier").await;
        let activity = store.activity().await.unwrap();
        assert!(activity.has_worker && activity.is_led && !activity.is_failing_over, "{activity:?}");

        assert!(Store::upgrade(&lab.config).await.unwrap().usable);
        assert_eq!(active(&lab).await, [VERSION]);
        let early = store.campaign(&config(), holder(), Arc::<ManualClock>::default()).await;
        assert!(early.unwrap().is_none());
        store.shift_clock(secs(60));
        commit(&lead(&store).await, online("a")).await;
    }
);

on_every_engine!(
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_migration_that_fails_leaves_the_database_to_the_previous_version(lab: SharedLab) {
        Store::upgrade_to(&lab.config, Some(20)).await.unwrap();
        let previous = active(&lab).await;
        lab.sql("ALTER TABLE apelora_fence_world RENAME TO elsewhere").await;
        Store::upgrade(&lab.config).await.unwrap_err();
        assert_eq!(active(&lab).await, previous);
        assert_eq!(lab.number("SELECT MAX(version) FROM apelora_migration").await, 20);

        lab.sql("ALTER TABLE elsewhere RENAME TO apelora_fence_world").await;
        assert!(Store::upgrade(&lab.config).await.unwrap().usable);
    }
);

/// Does everything that a host must be able to do while the database belongs to another version.
async fn serve_in_standby(lab: &Lab, round: u64) {
    let (store, member) = (Store::connect_to_any_version(&lab.config).await.unwrap(), format!("m{round}"));
    lab.sql(&format!(
        "INSERT INTO nodes (uuid, name, maintenance, conductor_group) \
         VALUES ('00000000-0000-4000-8000-{round:012}', '{member}', FALSE, ''); \
         INSERT INTO apelora_member (member, incarnation, online, distrusted, touched) \
         VALUES ('{member}', 1, TRUE, FALSE, 1)"
    ))
    .await;
    lab.bind_members().await;
    let lock = store.take_shutdown_lock(&member.as_str().into(), &system(), &stamp()).await.unwrap();
    assert!(lock.unwrap().node_uuid.is_some());

    let before = store.shared_configuration().await.unwrap().map(|shared| shared.head.digest);
    let hosts = [("a".to_owned(), ListedHost { role: Role::Worker, is_member: true })].into();
    let head = Head { number: round, digest: member.clone(), hosts, ..Head::default() };
    assert!(store.swap_head(before.as_deref(), &head, &[], &system(), &stamp()).await.unwrap());
    let report = HostReport { version: round, ..HostReport::default() };
    store.set_host_report("a", &report).await.unwrap();
    assert_eq!(store.shared_configuration().await.unwrap().unwrap().living("a"), Some(&report));

    let recovery = DatabaseRecovery { id: member, ..DatabaseRecovery::default() };
    store.record_database_recovery(&recovery, &stamp()).await.unwrap();
    store.record_failover(&stamp()).await.unwrap();
    assert_eq!(store.activity().await.unwrap(), Activity::default());
    assert!(!store.schema_status().await.unwrap().usable);
    store.close().await;
}

on_every_engine!(
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_host_with_another_version_does_its_part_on_every_schema(lab: SharedLab) {
        let latest = Store::upgrade_to(&lab.config, Some(WAITS_SINCE)).await.unwrap().required;
        for schema in WAITS_SINCE..latest {
            Store::upgrade_to(&lab.config, Some(schema)).await.unwrap();
            serve_in_standby(&lab, schema.into()).await;
        }
        Store::upgrade(&lab.config).await.unwrap();
        lab.sql("ALTER TABLE apelora_member ADD COLUMN of_a_later_version INTEGER").await;
        hand_to(&lab, "99.0.0").await;
        serve_in_standby(&lab, latest.into()).await;
    }
);

on_every_engine!(
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn the_setting_dry_run_yields_to_a_stored_switch(lab: SharedLab) {
        let store = lab.store().await;
        let switch = async || {
            store.disable_unless_set(&system(), "why", &stamp()).await.unwrap();
            store.lease().await.unwrap().enabled
        };
        assert_eq!(switch().await, Some(false));
        store.set_enabled(true, &system(), None, &stamp()).await.unwrap();
        assert_eq!(switch().await, Some(true));
    }
);
