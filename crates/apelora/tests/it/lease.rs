//! Tests `apelora lease`, without a sanlock daemon and with recorded answers of one.

use std::fs;
use std::path::Path;

use apelora_lab::site::{Site, SitePlan};
use serde_json::json;
use tokio::runtime::Runtime;

use self::peer::Peer;
use crate::command::{CommandOutput, folder, run};

#[allow(dead_code, reason = "most of it serves the tests of apelora-sanlock")]
#[path = "../../../apelora-sanlock/tests/it/peer.rs"]
mod peer;

/// Runs `apelora lease` beside a cluster of `members`, and a daemon whose leases have the names s1 to s3.
fn lease(members: &[&str], recording: &str, commands: &[&[&str]]) -> Vec<CommandOutput> {
    let (dir, runtime) = (folder(), Runtime::new().unwrap());
    let site = runtime.block_on(Site::start(SitePlan::new(members, dir.path()))).unwrap();
    let peer = runtime.block_on(async { Peer::replaying(recording, &[], 0) });
    let text = |path: std::path::PathBuf| path.to_str().unwrap().to_owned();
    let settings = [
        ("APELORA_SANLOCK_SOCKET", text(peer.socket())),
        ("APELORA_INCUS_URL", site.incus_urls().join(",")),
        ("APELORA_INCUS_CLIENT_CERT", text(site.client_cert())),
        ("APELORA_INCUS_CLIENT_KEY", text(site.client_key())),
        ("APELORA_INCUS_SERVER_CERT", text(site.server_cert())),
    ];
    let environment: Vec<_> = settings.iter().map(|(name, value)| (*name, value.as_str())).collect();
    let hosts = run(dir.path(), &environment, &["lease", "hosts"]);
    fs::write(dir.path().join("hosts.json"), &hosts.out).unwrap();
    let others =
        commands.iter().map(|command| run(dir.path(), &environment, &[&["lease"], *command].concat()));
    [hosts].into_iter().chain(others).collect()
}

#[test]
fn the_printed_file_is_accepted_and_an_old_sanlock_is_named() {
    let check = ["check", "--sanlock-hosts", "hosts.json", "--sanlock-takeover", "1"];
    let [hosts, plain, with_takeover] = &lease(&["s1", "s2", "s3"], "3.9.5", &[&check[..3], &check])[..]
    else {
        panic!("three outputs")
    };
    let member = |id: u64| json!({"host_ids": {"lvm_lab": id}, "watchdog": false});
    let expected =
        json!({"lockspaces": ["lvm_lab"], "members": {"s1": member(1), "s2": member(2), "s3": member(3)}});
    assert_eq!((hosts.code, hosts.json()), (0, expected), "{hosts:?}");
    assert_eq!((plain.code, plain.out.matches("LIVE").count(), plain.err.as_str()), (0, 3, ""), "{plain:?}");
    assert!(with_takeover.code == 0 && with_takeover.err.contains("too old"), "{with_takeover:?}");
}

#[test]
fn a_member_without_a_certain_lease_is_left_out_and_is_exit_code_1() {
    let hosts = &lease(&["s1", "s2", "s3", "s4"], "5.1.1-just-declared", &[])[0];
    assert_eq!((hosts.code, hosts.json()["members"].as_object().unwrap().len()), (1, 2), "{hosts:?}");
    assert!(
        ["s3", "s4"].iter().all(|name| hosts.err.contains(&format!("of {name} in lvm_lab is left out"))),
        "{hosts:?}"
    );
}

#[test]
fn no_file_is_printed_without_a_daemon_and_no_takeover_runs_without_a_file() {
    let dir = folder();
    let hosts = run(dir.path(), &[], &["lease", "hosts", "--sanlock-socket", "none.sock"]);
    assert_eq!((hosts.code, hosts.out.as_str()), (1, ""), "{hosts:?}");
    assert!(hosts.err.contains("none.sock") && hosts.err.contains("APELORA_SANLOCK_SOCKET"), "{hosts:?}");
    let worker = run(dir.path(), &[("APELORA_SANLOCK_TAKEOVER", "1")], &["worker"]);
    assert!(worker.code == 2 && worker.err.contains("apelora lease hosts"), "{worker:?}");
}

#[test]
fn lockspaces_that_cannot_be_read_are_named_and_are_exit_code_1() {
    assert!(!Path::new("/run/sanlock/sanlock.sock").exists(), "this host has a sanlock daemon");
    let dir = folder();
    let hosts =
        r#"{"lockspaces": ["lvm_vg0"], "members": {"s1": {"host_ids": {"lvm_vg0": 1}, "watchdog": true}}}"#;
    fs::write(dir.path().join("hosts.json"), hosts).unwrap();
    let arguments = ["lease", "check", "--sanlock-hosts", "hosts.json"];
    let text = run(dir.path(), &[], &arguments);
    assert_eq!((text.code, text.err.as_str()), (1, ""), "{text:?}");
    assert!(text.out.contains("lvm_vg0") && text.out.contains("unreadable"), "{text:?}");
    let rows = run(dir.path(), &[], &[&arguments[..], &["--format", "json"]].concat());
    assert_eq!(rows.code, 1, "{rows:?}");
    let rows = rows.json();
    assert_eq!((&rows[0]["member"], &rows[0]["proves"]), (&"s1".into(), &"nothing".into()), "{rows}");
    assert!(!dir.path().join("apelora.db").exists(), "the check made a database");

    // If a database is given, the command reads from it which leases the worker saw alive.
    let asked =
        run(dir.path(), &[], &[&arguments[..], &["--database-url", "sqlite:///nonexistent/a.db"]].concat());
    assert_eq!(asked.code, 1, "{asked:?}");
    assert!(asked.err.contains("/nonexistent"), "{asked:?}");
}

#[test]
fn a_file_with_any_doubt_is_refused_with_one_line() {
    let dir = folder();
    fs::write(dir.path().join("hosts.json"), r#"{"lockspaces": ["a"], "members": {}, "more": 1}"#).unwrap();
    for verb in [&["lease", "check"][..], &["worker"]] {
        let output = run(dir.path(), &[], &[verb, &["--sanlock-hosts", "hosts.json"]].concat());
        assert_eq!((output.code, output.out.as_str(), output.err.lines().count()), (2, "", 1), "{output:?}");
        assert!(output.err.contains("APELORA_SANLOCK_HOSTS") && output.err.contains("more"), "{output:?}");
    }
    let none = run(dir.path(), &[], &["lease", "check"]);
    assert_eq!(none.code, 2, "{none:?}");
    assert!(none.err.contains("sanlock_hosts: not set"), "{none:?}");
}
