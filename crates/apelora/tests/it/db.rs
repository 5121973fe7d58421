//! Tests `apelora db upgrade|status|backfill|copy` on SQLite.

mod lost_file;

use apelora_store::Engine;

use crate::command::{folder, run, run_with_input};
use crate::failures::database::Database;

#[test]
fn a_schema_is_made_once_and_status_follows() {
    let dir = folder();
    let status = |arguments: &[&str]| run(dir.path(), &[], &[&["db", "status"], arguments].concat());
    let before = status(&["--format", "json"]).json();
    assert_eq!((before["found"].as_u64(), before["usable"].as_bool()), (Some(0), Some(false)), "{before}");
    assert!(!dir.path().join("apelora.db").exists(), "status made the database");
    assert!(status(&[]).out.contains("run `apelora db upgrade`"));

    let output = run(dir.path(), &[], &["db", "upgrade"]);
    assert_eq!(output.code, 0, "{output:?}");
    assert!(output.out.starts_with("The schema was upgraded from version 0 to "), "{output:?}");
    let after = status(&["--format", "json"]).json();
    assert_eq!((&after["found"], after["usable"].as_bool()), (&after["wanted"], Some(true)), "{after}");
    assert_eq!(after["backfill_due"], false, "{after}");
    assert_eq!(after["entries_without_flag"], serde_json::json!({"nodes": 0, "first": []}), "{after}");
    assert!(status(&[]).out.contains("up to date"));
    assert!(status(&[]).out.contains("agree with the entries"));

    let again = run(dir.path(), &[], &["db", "upgrade", "--format", "json"]).json();
    assert_eq!(again["schema_before"], again["schema"]["found"], "{again}");
    assert_eq!(again["backfill"], serde_json::Value::Null, "{again}");
    let text = run(dir.path(), &[], &["db", "upgrade"]).out;
    assert!(text.starts_with("The schema is already at version "), "{text}");
}

#[test]
fn a_backfill_says_what_it_did() {
    let dir = folder();
    assert_eq!(run(dir.path(), &[], &["db", "upgrade"]).code, 0);
    let text = run(dir.path(), &[], &["db", "backfill"]);
    assert_eq!((text.code, text.out.as_str()), (0, "Checked 0 nodes and corrected 0.\n"), "{text:?}");
    let json = run(dir.path(), &[], &["db", "backfill", "--format", "json"]).json();
    for count in
        ["examined", "reconciled", "legacy_made", "legacy_ended", "fault_ended", "flags_raised", "amended"]
    {
        assert_eq!(json[count], 0, "{count} in {json}");
    }
}

#[test]
fn a_database_that_cannot_be_used_is_exit_code_1_with_a_hint() {
    let dir = folder();
    std::fs::write(dir.path().join("no.db"), "this is not a database, it only has the name of one").unwrap();
    for url in [
        "sqlite://no.db",
        "sqlite:///nonexistent/folder/a.db",
        "postgresql://u:s3cret@127.0.0.1:1/x",
        "mysql://u:s3cret@127.0.0.1:1/x",
    ] {
        for verb in ["upgrade", "status", "backfill"] {
            // `db status` treats a missing database as empty, not as an error.
            if verb == "status" && url.contains("/nonexistent/") {
                continue;
            }
            let output = run(dir.path(), &[], &["db", verb, "--database-url", url]);
            assert_eq!((output.code, output.out.as_str()), (1, ""), "{verb} {url}: {output:?}");
            assert!(output.err.contains("apelora: "), "{output:?}");
            assert!(!output.err.contains("s3cret"), "{output:?}");
        }
    }
}

#[tokio::test]
async fn a_restore_is_noted_and_a_database_that_is_none_is_not_made() {
    let dir = folder();
    let none = run(dir.path(), &[], &["db", "restored"]);
    assert_eq!((none.code, none.out.as_str()), (1, ""), "{none:?}");
    assert!(none.err.contains("sqlite://apelora.db has no schema"), "{none:?}");
    assert!(!dir.path().join("apelora.db").exists());

    assert_eq!(run(dir.path(), &[], &["db", "upgrade"]).code, 0);
    let empty = run(dir.path(), &[], &["db", "restored"]);
    assert!(empty.code == 1 && empty.err.contains("the backup is empty"), "{empty:?}");

    let database = Database::new(Engine::Sqlite, dir.path()).await;
    database.execute("INSERT INTO nodes (uuid, maintenance) VALUES ('u', 0)").await;
    let text = run(dir.path(), &[], &["db", "restored"]);
    assert_eq!(text.code, 0, "{text:?}");
    assert!(text.out.starts_with("Recorded. The proofs in the backup no longer count"), "{text:?}");
    let json = run(dir.path(), &[], &["db", "restored", "--format", "json"]).json();
    assert_eq!((&json["members"], &json["no_power_off_minutes"]), (&0.into(), &10.into()));
}

#[tokio::test]
async fn the_upgrade_names_the_members_whose_binding_is_lost() {
    let dir = folder();
    let database = Database::new(Engine::Sqlite, dir.path()).await;
    database.execute(include_str!("../../../../tests/released/f7d42e4b/database.sql")).await;
    database.execute("UPDATE nodes SET owner = NULL WHERE name IN ('s1', 's2', 's3')").await;
    let upgrade = run(dir.path(), &[], &["db", "upgrade"]);
    assert_eq!(upgrade.code, 0, "{upgrade:?}");
    let remedy = r#"If that node is s4, add "node": "d87b2466-43f4-4bac-8cc6-26f79f5a7b26""#;
    assert!(upgrade.err.contains(remedy) && upgrade.err.matches("If that node").count() == 1, "{upgrade:?}");
}

#[test]
fn the_setting_dry_run_keeps_the_worker_from_starting_and_names_the_step() {
    let dir = folder();
    let refused = run(dir.path(), &[("APELORA_DRY_RUN", "1")], &["worker", "--worker-listen", "127.0.0.1:0"]);
    assert!(refused.code == 2 && refused.err.contains("`apelora disable` replaces it"), "{refused:?}");
}

#[tokio::test]
#[ignore = "needs a PostgreSQL server; scripts/test rust"]
async fn on_postgres_the_upgrade_waits_for_the_end_of_an_older_worker() {
    let dir = folder();
    let database = Database::new(Engine::Postgres, dir.path()).await;
    let upgrade = || run(dir.path(), &[], &["db", "upgrade", "--database-url", database.url()]);
    assert_eq!(upgrade().code, 0);
    database
        .execute("UPDATE apelora_leader_lease SET name = '0.5.0-older', expires_at = 9000000000000000")
        .await;
    let refused = upgrade();
    assert!(refused.code == 1 && refused.err.contains("systemctl stop apelora-worker"), "{refused:?}");
    database.execute("UPDATE apelora_leader_lease SET expires_at = 0").await;
    assert!(upgrade().out.contains("The database now belongs to Apelora"));
}

#[tokio::test]
async fn a_released_database_is_copied_once_and_never_over_other_data() {
    let dir = folder();
    let copy = |to| run(dir.path(), &[], &["db", "copy", "--to", to]);
    assert!(copy("sqlite://new.db").err.contains("sqlite://apelora.db does not exist"));
    let database = Database::new(Engine::Sqlite, dir.path()).await;
    database.execute(include_str!("../../../../tests/released/f7d42e4b/database.sql")).await;
    assert!(copy("sqlite://new.db").err.contains("Run: apelora db upgrade"));
    assert!(!dir.path().join("new.db").exists());
    assert_eq!(run(dir.path(), &[], &["db", "upgrade"]).code, 0);

    let first =
        run_with_input(dir.path(), &["db", "copy", "--to", "-", "-f", "json"], "sqlite://new.db\r\n").json();
    assert_eq!((&first["copied"], &first["target"]), (&true.into(), &"sqlite://new.db".into()), "{first}");
    assert!(first["tables"]["nodes"].as_u64() >= Some(4), "{first}");
    let again = copy("sqlite://new.db");
    assert!(again.code == 0 && again.out.starts_with("Already copied: "), "{again:?}");
    let status = run(dir.path(), &[], &["db", "status", "--database-url", "sqlite://new.db"]).out;
    assert!(status.contains("up to date") && status.contains("agree with the entries"), "{status}");

    database.execute("UPDATE nodes SET description = 'changed'").await;
    for (to, code, cause) in [
        ("sqlite://new.db", 1, "is not equal to the source"),
        ("sqlite://./apelora.db", 1, "the same database"),
        ("oracle://u:s3cret@127.0.0.1/x", 2, "--to: "),
    ] {
        let refused = copy(to);
        assert!(refused.code == code && refused.err.contains(cause), "{refused:?}");
        assert!(!refused.err.contains("s3cret"), "{refused:?}");
    }
}
