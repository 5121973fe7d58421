//! Tests the holds that `apelora hold add` creates without `--ref`.

use serde_json::Value;

use crate::command::{CommandOutput, apelora, folder, run};
use crate::nights::keystone::TestKeystone;
use crate::running::{Running, address};
use crate::work::Operators;

/// A server with the nodes `n1` and `n2`.
struct Site(Operators);

impl Site {
    fn start() -> Self {
        let site = Self(Operators::start_with(&["--machine-accounts", "robot"]));
        for name in ["n1", "n2"] {
            site.run("anna", &format!("node create --driver fake-hardware --name {name}"), 0);
        }
        site
    }

    /// Runs a command as `user`, and asserts the exit code.
    #[track_caller]
    fn run(&self, user: &str, line: &str, code: i32) -> CommandOutput {
        let output = self.0.run(user, &Vec::from_iter(line.split(' ')));
        assert_eq!(output.code, code, "{line}: {output:?}");
        output
    }

    /// Runs a command that prints a JSON array, and returns one field of each element.
    #[track_caller]
    fn column(&self, user: &str, line: &str, code: i32, field: &str) -> Vec<Value> {
        let rows = self.run(user, &format!("{line} -f json"), code).json();
        rows.as_array().unwrap().iter().map(|row| row[field].clone()).collect()
    }
}

#[test]
fn a_hold_survives_unset_and_the_advised_command_releases_only_the_flag() {
    let site = Site::start();
    assert_eq!(site.run("anna", "hold add n1", 0).err, "");
    for job in ["ben", "robot"] {
        site.run(job, "node maintenance set n1 --reason firmware", 0);
        let refusal = site.run(job, "node maintenance unset n1", 1).err;
        assert!(!refusal.contains("manual"), "{refusal}");
        let advised = crate::refusals::advised(&refusal).join(" ");
        assert!(advised.starts_with("node maintenance remove n1 "), "{refusal}");
        site.run(job, &advised, 0);
        assert_eq!(site.column("anna", "hold show n1", 0, "reference"), ["manual"]);
    }
    site.run("ben", "node delete n1 --yes", 1);
    site.run("ben", "hold release n1", 1);
    site.run("anna", "hold release n1", 0);
    site.run("ben", "node delete n1 --yes", 0);
}

#[test]
fn a_second_hold_never_amends_the_first() {
    let site = Site::start();
    site.run("anna", "hold add n1 n2 --reason fans", 0);
    for mode in [" --dry-run", ""] {
        for (user, options, code, result) in [
            ("anna", "--reason fans", 0, "unchanged"),
            ("anna", "--reason disk", 1, "refused"),
            ("anna", "--reason fans --until 2w", 1, "refused"),
            ("anna", "--reason disk --ref manual", 1, "refused"),
            ("ben", "--reason fans", 1, "refused"),
        ] {
            let line = format!("hold add n1 n2 {options}{mode}");
            assert_eq!(site.column(user, &line, code, "result"), [result; 2], "{line}");
        }
    }
    assert!(site.run("ben", "hold add n1", 1).err.contains("give your ticket or change with --ref"));
    assert_eq!(site.column("anna", "hold show n1", 0, "reason"), ["fans"]);
}

#[test]
fn locks_legal_holds_and_the_specified_command_get_no_reference() {
    let site = Site::start();
    assert_eq!(site.run("anna", "hold add n1 --type power_lock -f json", 0).json()["reference"], "");
    assert!(site.run("anna", "hold add n1 --type legal_hold", 1).err.contains("needs a reference"));
    site.run("anna", "node maintenance add n2 --type operator_hold", 0);
    site.run("ben", "node maintenance unset n2", 0);
}

#[test]
fn a_release_finds_holds_with_and_without_the_default_reference() {
    let site = Site::start();
    for selection in ["", " --reason fans", " --type operator_hold"] {
        site.run("anna", "node maintenance add n1 --type operator_hold --reason fans", 0);
        site.run("anna", "hold add n1 n2 --reason fans", 0);
        site.run("anna", "hold add n1 --reason fans --ref CHG-1", 0);
        for mode in [" --dry-run", ""] {
            let line = format!("hold release n1 n2{selection}{mode}");
            assert_eq!(site.column("anna", &line, 0, "result"), ["released"; 2], "{line}");
        }
        assert_eq!(site.column("anna", "hold show n1", 0, "reference"), ["CHG-1"]);
    }
}

#[test]
fn the_default_reference_selects_nothing_without_nodes() {
    let site = Site::start();
    site.run("anna", "hold add n1 --type scheduled_window --from 1d --until 1h", 0);
    site.run("ben", "hold add n2", 0);
    for command in ["hold release --yes", "node maintenance remove", "node maintenance move --until 2h"] {
        assert!(site.run("anna", &format!("{command} --ref manual"), 2).err.contains("name the nodes"));
    }
    assert_eq!(site.column("anna", "hold release n2 --ref manual", 0, "result"), ["released"]);
    assert_eq!(site.column("anna", "hold show n1", 0, "planned"), [true]);
}

#[test]
fn a_window_is_moved_shown_and_cancelled() {
    let site = Site::start();
    let add = "hold add n1 n2 --type scheduled_window --from 2999-01-01T00:00Z";
    for (user, options, code, result) in [
        ("anna", "--until 1h --reason fans", 0, "planned"),
        ("anna", "--until 1h --reason fans", 0, "unchanged"),
        ("anna", "--until 30m --reason fans", 1, "refused"),
        ("anna", "--until 3h --reason disk", 1, "refused"),
        ("ben", "--until 2h --reason fans", 1, "refused"),
    ] {
        assert_eq!(site.column(user, &format!("{add} {options}"), code, "result"), [result; 2], "{options}");
    }
    assert_eq!(site.column("anna", "node maintenance move n1 --until 4h", 0, "result"), ["moved"]);
    site.run("ben", "hold add n1", 0);
    assert_eq!(site.column("ben", "hold show n1", 0, "planned"), [false, true]);
    assert_eq!(site.column("ben", "hold list n1", 0, "planned"), [false]);
    assert_eq!(
        site.column("anna", "hold release n1 n2 --type scheduled_window", 0, "result"),
        ["cancelled"; 2]
    );
}

#[test]
fn a_tenants_hold_has_no_reference() {
    let dir = folder();
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().unwrap();
    let keystone = runtime.block_on(TestKeystone::start(dir.path()));
    let mut server = apelora(dir.path(), &[], &["server", "--listen", "127.0.0.1:0"]);
    let server = Running::start(server.envs(keystone.settings()));
    let url = format!("http://{}", address(&server.err("http://")));
    let ok = |token: &str, line: &str| {
        let login = [("OS_AUTH_TYPE", "admin_token"), ("OS_TOKEN", token), ("OS_ENDPOINT", url.as_str())];
        let output = run(dir.path(), &login, &Vec::from_iter(line.split(' ')));
        assert_eq!(output.code, 0, "{line}: {output:?}");
        output
    };
    ok("tenant", "node create --driver fake-hardware --name n1");
    assert!(ok("tenant", "hold add n1").err.contains("`maintenance unset` can release it"));
    let repeated = ok("tenant", "hold add n1 -f json").json();
    assert_eq!([&repeated["result"], &repeated["reference"]], ["unchanged", ""]);
    ok("tenant", "node maintenance unset n1");
    assert_eq!(ok("operator", "hold add n1 -f json").json()["reference"], "manual");
}
