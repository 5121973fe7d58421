//! Tests `apelora member move-back` after a recovery by a real worker.

use std::io::Write as _;
use std::time::Duration;

use apelora_lab::incus::InstancePlan;
use serde_json::json;

use crate::cluster::Cluster;
use crate::command::{apelora, run};
use crate::running::{Running, until};
use crate::terminal::terminal;

#[test]
fn instances_return_only_when_a_person_says_so() {
    let cluster = Cluster::start();
    let (server, incus) = (&cluster.server, cluster.site.cluster());
    incus.create_instance(&InstancePlan::new("default", "db", "s3").priority(9)).unwrap();
    incus.set_boot_time("s3", Duration::from_secs(4)).unwrap();
    let variables = cluster.incus();
    let mut environment: Vec<_> = variables.iter().map(|(name, value)| (*name, value.as_str())).collect();
    environment.push(("APELORA_ENDPOINT", &server.url));
    let arguments = |flags: &[&'static str]| [&["member", "move-back", "s3"], flags].concat();
    let move_back = |flags: &[&'static str]| run(server.dir.path(), &environment, &arguments(flags));
    let is_back = |name: &str| incus.running_on("default", name) == ["s3"];

    let worker = cluster.worker(&[]);
    until(|| server.run(&["member", "show", "s3", "--format", "json"]).out.contains("web3"));
    assert_eq!(move_back(&["--yes"]).out, "No failover has taken an instance away from s3.\n");
    cluster.site.lose_power("s3").unwrap();
    worker.err("The failover of s3 is complete");
    let offline = move_back(&["--yes"]);
    assert!(offline.code == 1 && offline.err.contains("s3 is Offline: wait until"), "{offline:?}");
    incus.restore_power("s3").unwrap();
    incus.heal("s3").unwrap();
    until(|| move_back(&["--dry-run"]).code == 0);

    let line = |name: &str| {
        json!({
            "project": "default", "name": name, "from": incus.location("default", name), "action": "restart",
            "reason": null, "outcome": null, "sentence": "stop, move and start",
        })
    };
    assert_eq!(
        move_back(&["--dry-run", "--format", "json"]).json(),
        json!({"member": "s3", "dry_run": true, "returned": 0, "instances": [line("db"), line("web3")]})
    );
    assert_eq!([move_back(&[]).code, move_back(&["--yes", "--dry-run"]).code], [2, 2]);
    let ask = |answer: &str| {
        let (mut person, stdin) = terminal(80);
        let child = apelora(server.dir.path(), &environment, &arguments(&[])).stdin(stdin).spawn().unwrap();
        person.write_all(answer.as_bytes()).unwrap();
        let output = child.wait_with_output().unwrap();
        (output.status.code(), String::from_utf8(output.stderr).unwrap())
    };
    let (code, shown) = ask("\n");
    assert!(code == Some(1) && shown.starts_with("2 instances would return to s3"), "{shown}");
    assert!(!is_back("db") && !is_back("web3"));

    // The delay keeps the command from reaching the second instance before the signal does.
    incus.set_instance_config("default", "db", "boot.autostart.delay", "600").unwrap();
    let running = Running::start(&mut apelora(server.dir.path(), &environment, &arguments(&["--yes"])));
    running.err("Moving default/db.");
    let (code, out, _) = running.stop("-INT");
    assert!(code == Some(1) && out.starts_with("1 of 2 instances returned to s3."), "{out}");
    assert!(is_back("db") && !is_back("web3"));

    assert_eq!(ask("y\n").0, Some(0));
    assert!(is_back("web3"));
    let again = move_back(&["--yes"]);
    assert!(again.code == 0 && again.out.contains("it is back already"), "{again:?}");
    assert!(incus.ran_twice().is_empty());
    cluster.stop(worker);
}
