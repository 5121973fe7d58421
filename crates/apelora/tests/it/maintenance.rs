//! Tests `apelora node maintenance …` and `apelora history list` against a real `apelora server`.

use serde_json::{Value, json};

use crate::command::{CommandOutput, run_with_input};
use crate::nodes::TestServer;

fn served() -> TestServer {
    let served = TestServer::start(&[]);
    served.ok(&["node", "create", "--driver", "fake-hardware", "--name", "n1"]);
    served
}

#[test]
fn holds_are_released_one_at_a_time_or_all_at_once() {
    let served = served();
    let disk = [
        "node",
        "maintenance",
        "add",
        "n1",
        "--type",
        "hardware_failure",
        "--reason",
        "Disk 3",
        "--extra",
        "slot=3",
        "--format",
        "json",
    ];
    let disk = served.ok(&disk).json();
    assert_eq!(
        (&disk["type"], &disk["scope"], &disk["extra"]),
        (&json!("hardware_failure"), &json!("system"), &json!({"slot": 3}))
    );
    let text = served.ok(&["node", "maintenance", "add", "n1", "--type", "operator_hold"]).out;
    assert!(
        text.contains("\nreason               -\n") && text.contains("\nasserted_by          noauth\n"),
        "{text}"
    );

    let list = served.ok(&["node", "maintenance", "list", "n1"]).out;
    let lines: Vec<_> = list.lines().collect();
    assert!(lines.len() == 3 && lines[0].starts_with("UUID "), "{list}");
    let disk_uuid = disk["uuid"].as_str().unwrap();
    assert!(
        lines[1].starts_with(disk_uuid) && lines[1].contains("hardware_failure  system  Disk 3  noauth"),
        "{list}"
    );
    let entries = served.ok(&["node", "maintenance", "list", "n1", "--format", "json"]).json();
    assert_eq!(entries[0], disk);
    let hold = entries[1]["uuid"].as_str().unwrap();

    let again = served.run(&["node", "maintenance", "add", "n1", "--type", "operator_hold"]);
    assert!(again.code == 0 && again.out == text && again.err.contains("Nothing was changed"), "{again:?}");
    let other = served.refused(&["node", "maintenance", "add", "n1", "--type", "hardware_failure"]);
    assert!(other.contains(disk_uuid) && other.contains(": Disk 3 (HTTP 409)"), "{other}");

    let done = served.ok(&["node", "maintenance", "remove", "n1", hold]).out;
    assert_eq!(done, format!("Released maintenance entry {hold} of node n1.\n"));
    let gone = served.refused(&["node", "maintenance", "remove", "n1", hold]);
    assert!(gone.contains("(HTTP 404)"), "{gone}");
    assert_eq!(
        served.ok(&["node", "list", "--maintenance", "--format", "json"]).json().as_array().unwrap().len(),
        1
    );
    let all = served.ok(&["node", "maintenance", "remove", "n1", "--all", "--format", "json"]).json();
    assert_eq!(all, json!({"node": "n1", "released": "all"}));
    assert_eq!(served.ok(&["node", "maintenance", "list", "n1", "--format", "json"]).json(), json!([]));
}

#[test]
fn many_nodes_are_held_and_released_by_one_command() {
    let served = served();
    for name in ["n2", "n3"] {
        served.ok(&["node", "create", "--driver", "fake-hardware", "--name", name]);
        served.ok(&["node", "set", name, "--owner", "p1"]);
    }
    let results = |done: &CommandOutput| {
        let row = |node: &Value| format!("{} {}", node["node"], node["result"]).replace('"', "");
        done.json().as_array().unwrap().iter().map(row).collect::<Vec<_>>()
    };
    let hold = ["--type", "operator_hold", "--reason", "CHG-2211", "--format", "json"];
    let with = |verb, more: &[&str], last: &[&str]| {
        served.run(&[&["node", "maintenance", verb], more, last].concat())
    };

    let file = served.here.path().join("nodes");
    std::fs::write(&file, "# row c\nn1\n\n  n2 # the second\nn1\n").unwrap();
    let from_file = ["--nodes-from", file.to_str().unwrap()];
    let held = with("add", &from_file, &hold);
    assert_eq!(
        (held.code, held.err.as_str(), results(&held)),
        (0, "", vec!["n1 held".into(), "n2 held".into()])
    );
    // Repeat with a node that is already held, a new node and a nonexistent node.
    let again = with("add", &["n2", "n3", "nosuch"], &hold);
    assert_eq!(
        (again.code, results(&again)),
        (1, ["n2 unchanged", "n3 held", "nosuch refused"].map(Into::into).to_vec())
    );
    assert!(again.json()[2]["details"].as_str().unwrap().contains("(HTTP 404)"), "{again:?}");
    assert_eq!(again.json()[0]["entries"], held.json()[1]["entries"]);
    let text = with("add", &["n2", "n3"], &hold[..4]).out;
    assert!(text.starts_with("Node  Result     Entry ") && text.ends_with("\n\n2 unchanged\n"), "{text}");

    // An unrelated hold must survive the bulk release.
    served.ok(&["node", "maintenance", "add", "n1", "--type", "hardware_failure", "--reason", "Disk 3"]);
    let by_reason = ["--reason", "CHG-2211", "--format", "json"];
    let from_input = ["node", "maintenance", "remove", "--nodes-from", "-", "--endpoint", &served.url];
    let released = run_with_input(served.here.path(), &[&from_input[..], &by_reason].concat(), "n1\nn2");
    assert_eq!((released.code, results(&released)), (0, vec!["n1 released".into(), "n2 released".into()]));
    let again = with("remove", &["n1", "n2"], &by_reason);
    assert_eq!((again.code, results(&again)), (0, vec!["n1 unchanged".into(), "n2 unchanged".into()]));
    let held = || served.ok(&["node", "list", "--maintenance", "--fields", "name"]).out;
    assert_eq!(held(), "name\nn1\nn3\n");

    // With --all, every argument is a node. An entry's UUID names no node, so nothing is released.
    let uuid = "8d8d9a25-c1d0-4d4c-93a6-2a4a7e2bf7d8";
    assert!(served.refused(&["node", "maintenance", "remove", "n1", uuid, "--all"]).contains(uuid));
    assert_eq!(held(), "name\nn1\nn3\n");

    let owned = with("remove", &["--owner", "p1", "--all"], &["--format", "json"]);
    assert_eq!((owned.code, results(&owned)), (0, vec!["n2 unchanged".into(), "n3 released".into()]));
    let none = with("remove", &["--owner", "p2", "--all"], &[]);
    assert!(none.code == 1 && none.err.contains("no node was found"), "{none:?}");
}

#[test]
fn the_flag_is_set_and_unset_as_by_older_clients() {
    let served = served();
    served.ok(&["node", "maintenance", "set", "n1", "--reason", "rebalancing rack"]);
    let list = served.ok(&["node", "list", "--maintenance"]).out;
    assert!(list.contains("rebalancing rack"), "{list}");
    let done = served.ok(&["node", "maintenance", "unset", "n1", "--format", "json"]).json();
    assert_eq!(done, json!({"node": "n1", "maintenance": false}));

    let history = served.ok(&["history", "list", "n1"]).out;
    let lines: Vec<_> = history.lines().collect();
    assert!(lines.len() == 3 && lines[0].starts_with("When "), "{history}");
    assert!(
        lines[1..].iter().all(|line| line.contains("maintenance") && line.contains("noauth")),
        "{history}"
    );
    let records = served.ok(&["history", "list", "n1", "--format", "json"]).json();
    assert_eq!(records.as_array().unwrap().len(), 2, "{records}");
    assert!(served.refused(&["history", "list", "n2"]).contains("(HTTP 404)"));
}

#[test]
fn what_others_wrote_does_not_steer_the_terminal() {
    let served = served();
    let hostile = "a\u{1b}[2J\r\nb\u{202e}c\u{9b}31m";
    served.ok(&["node", "maintenance", "set", "n1", "--reason", hostile]);
    let lists = [
        &["node", "maintenance", "list", "n1"][..],
        &["node", "list"],
        &["node", "show", "n1"],
        &["history", "list", "n1"],
    ];
    for list in lists {
        let text = served.ok(list).out;
        assert!(text.contains(r"a\u{1b}[2J\r\nb\u{202e}c\u{9b}31m"), "{text:?}");
        let json = served.ok(&[list, &["--format", "json"]].concat());
        for out in [&text, &json.out] {
            let steering = |c: char| c != '\n' && (c.is_control() || c == '\u{202e}');
            assert!(!out.chars().any(steering), "{out:?}");
        }
        assert!(json.json().to_string().contains('\u{202e}'), "programs get the text as it is");
    }
    // Error messages echo the input, so they must be escaped too.
    let error = served.refused(&["node", "show", "n\u{1b}[2J"]);
    assert!(!error.trim_end().chars().any(char::is_control), "{error:?}");
}

#[test]
fn a_server_without_entries_is_named_with_its_version() {
    let served = TestServer::start(&["--pin-max-microversion", "1.115"]);
    served.ok(&["node", "create", "--driver", "fake-hardware", "--name", "n1"]);
    served.ok(&["node", "maintenance", "set", "n1"]);
    let error = served.refused(&["node", "maintenance", "list", "n1"]);
    assert!(error.contains("needs version 1.116") && error.contains("has 1.115 at most"), "{error}");
    served.ok(&["node", "maintenance", "remove", "n1", "--all"]);
}
