//! Tests `apelora node maintenance …` and `apelora history list` against a real `apelora server`.

use serde_json::{Value, json};

use crate::command::{CommandOutput, run_with_input};
use crate::nodes::TestServer;

fn server() -> TestServer {
    let server = TestServer::start(&[]);
    server.ok(&["node", "create", "--driver", "fake-hardware", "--name", "n1"]);
    server
}

/// Adds a hold to `n1`, asserts that the only message is about its missing reference, and returns the output.
fn add_without_reference(server: &TestServer, flags: &[&str]) -> String {
    let added = server.run(&[&["node", "maintenance", "add", "n1"], flags].concat());
    assert_eq!((added.code, added.err.lines().count()), (0, 1), "{added:?}");
    assert!(added.err.starts_with("This hold has no reference"), "{added:?}");
    added.out
}

#[test]
fn holds_are_released_one_at_a_time_or_all_at_once() {
    let server = server();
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
    let mut disk = server.ok(&disk).json();
    assert_eq!(disk.as_object_mut().unwrap().remove("result"), Some(json!("held")));
    assert_eq!(
        (&disk["type"], &disk["scope"], &disk["extra"]),
        (&json!("hardware_failure"), &json!("system"), &json!({"slot": 3}))
    );
    let text = add_without_reference(&server, &["--type", "operator_hold"]);
    assert!(
        text.contains("\nreason               -\n") && text.contains("\nasserted_by          noauth\n"),
        "{text}"
    );

    let list = server.ok(&["node", "maintenance", "list", "n1"]).out;
    let lines: Vec<_> = list.lines().collect();
    assert!(lines.len() == 3 && lines[0].starts_with("UUID "), "{list}");
    let disk_uuid = disk["uuid"].as_str().unwrap();
    assert!(
        lines[1].starts_with(disk_uuid) && lines[1].contains("hardware_failure  system  Disk 3  noauth"),
        "{list}"
    );
    let entries = server.ok(&["node", "maintenance", "list", "n1", "--format", "json"]).json();
    assert_eq!(entries[0], disk);
    let hold = entries[1]["uuid"].as_str().unwrap();

    let again = server.run(&["node", "maintenance", "add", "n1", "--type", "operator_hold"]);
    assert!(again.code == 0 && again.out == text && again.err.contains("Nothing was changed"), "{again:?}");
    let other = server.refused(&["node", "maintenance", "add", "n1", "--type", "hardware_failure"]);
    assert!(
        other.contains(disk_uuid) && other.contains(": Disk 3);") && other.contains("(HTTP 409)"),
        "{other}"
    );

    let output = server.ok(&["node", "maintenance", "remove", "n1", hold]).out;
    let still = "The node is still held by noauth (hardware_failure: Disk 3).";
    assert_eq!(output, format!("Released maintenance entry {hold} of node n1.\n{still}\n"));
    let gone = server.refused(&["node", "maintenance", "remove", "n1", hold]);
    assert!(gone.contains("(HTTP 404)"), "{gone}");
    assert_eq!(
        server.ok(&["node", "list", "--maintenance", "--format", "json"]).json().as_array().unwrap().len(),
        1
    );
    let all = server.ok(&["node", "maintenance", "remove", "n1", "--all", "--format", "json"]).json();
    assert_eq!(
        all,
        json!({"node": "n1", "released": "all", "released_entries": [disk], "still_held_by": [], "still_planned": []})
    );
    assert_eq!(server.ok(&["node", "maintenance", "list", "n1", "--format", "json"]).json(), json!([]));
}

#[test]
fn many_nodes_are_held_and_released_by_one_command() {
    let server = server();
    for name in ["n2", "n3"] {
        server.ok(&["node", "create", "--driver", "fake-hardware", "--name", name]);
        server.ok(&["node", "set", name, "--owner", "p1"]);
    }
    let results = |output: &CommandOutput| {
        let row = |node: &Value| format!("{} {}", node["node"], node["result"]).replace('"', "");
        output.json().as_array().unwrap().iter().map(row).collect::<Vec<_>>()
    };
    let hold = ["--type", "operator_hold", "--reason", "CHG-2211", "--format", "json"];
    let with = |verb, more: &[&str], last: &[&str]| {
        server.run(&[&["node", "maintenance", verb], more, last].concat())
    };

    let file = server.dir.path().join("nodes");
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
    add_without_reference(&server, &["--type", "hardware_failure", "--reason", "Disk 3"]);
    let by_reason = ["--reason", "CHG-2211", "--format", "json"];
    let from_input = ["node", "maintenance", "remove", "--nodes-from", "-", "--endpoint", &server.url];
    let released = run_with_input(server.dir.path(), &[&from_input[..], &by_reason].concat(), "n1\nn2");
    assert_eq!((released.code, results(&released)), (0, vec!["n1 released".into(), "n2 released".into()]));
    let again = with("remove", &["n1", "n2"], &by_reason);
    assert_eq!((again.code, results(&again)), (0, vec!["n1 unchanged".into(), "n2 unchanged".into()]));
    let held = || server.ok(&["node", "list", "--maintenance", "--fields", "name"]).out;
    assert_eq!(held(), "name\nn1\nn3\n");

    // With --all, every argument is a node. An entry's UUID names no node, so nothing is released.
    let uuid = "8d8d9a25-c1d0-4d4c-93a6-2a4a7e2bf7d8";
    for other in [uuid, "operator_hold", "8d8d9a25", "two words", "a/b", "maintenance"] {
        for nodes in [&["n1", other][..], &["n1", other, "n3"]] {
            let refused = with("remove", nodes, &["--all"]);
            assert!(
                refused.code == 2 && refused.err.contains(&format!("{other} is not a node")),
                "{refused:?}"
            );
        }
    }
    assert_eq!(held(), "name\nn1\nn3\n");

    let owned = with("remove", &["--owner", "p1", "--all"], &["--format", "json"]);
    assert_eq!((owned.code, results(&owned)), (0, vec!["n2 unchanged".into(), "n3 released".into()]));
    let none = with("remove", &["--owner", "p2", "--all"], &[]);
    assert!(none.code == 1 && none.err.contains("no node was found"), "{none:?}");
    let named = with("remove", &["n1", "n2", "--all"], &["--format", "json"]);
    assert_eq!((named.code, results(&named)), (0, vec!["n1 released".into(), "n2 unchanged".into()]));
}

#[test]
fn the_flag_is_set_and_unset_as_by_older_clients() {
    let server = server();
    server.ok(&["node", "maintenance", "set", "n1", "--reason", "rebalancing rack"]);
    let list = server.ok(&["node", "list", "--maintenance"]).out;
    assert!(list.contains("rebalancing rack"), "{list}");
    let output = server.ok(&["node", "maintenance", "unset", "n1", "--format", "json"]).json();
    assert_eq!((&output["node"], &output["maintenance"]), (&json!("n1"), &json!(false)));
    assert_eq!(output["released_entries"][0]["reason"], "rebalancing rack");

    let history = server.ok(&["history", "list", "n1"]).out;
    let lines: Vec<_> = history.lines().collect();
    assert!(lines.len() == 3 && lines[0].starts_with("When "), "{history}");
    assert!(
        lines[1..].iter().all(|line| line.contains("maintenance") && line.contains("noauth")),
        "{history}"
    );
    let records = server.ok(&["history", "list", "n1", "--format", "json"]).json();
    assert_eq!(records.as_array().unwrap().len(), 2, "{records}");
    assert!(server.refused(&["history", "list", "n2"]).contains("(HTTP 404)"));
}

#[test]
fn what_others_wrote_does_not_steer_the_terminal() {
    let server = server();
    let hostile = "a\u{1b}[2J\r\nb\u{202e}c\u{9b}31m";
    server.ok(&["node", "maintenance", "set", "n1", "--reason", hostile]);
    let lists = [
        &["node", "maintenance", "list", "n1"][..],
        &["node", "list"],
        &["node", "show", "n1"],
        &["history", "list", "n1"],
    ];
    for list in lists {
        let text = server.ok(list).out;
        assert!(text.contains(r"a\u{1b}[2J\r\nb\u{202e}c\u{9b}31m"), "{text:?}");
        let json = server.ok(&[list, &["--format", "json"]].concat());
        for out in [&text, &json.out] {
            let steering = |c: char| c != '\n' && (c.is_control() || c == '\u{202e}');
            assert!(!out.chars().any(steering), "{out:?}");
        }
        assert!(json.json().to_string().contains('\u{202e}'), "programs get the text as it is");
    }
    // Error messages echo the input, so they must be escaped too.
    let error = server.refused(&["node", "show", "n\u{1b}[2J"]);
    assert!(!error.trim_end().chars().any(char::is_control), "{error:?}");
}

#[test]
fn a_server_without_entries_is_named_with_its_version() {
    let server = TestServer::start(&["--pin-max-microversion", "1.115"]);
    server.ok(&["node", "create", "--driver", "fake-hardware", "--name", "n1"]);
    server.ok(&["node", "maintenance", "set", "n1"]);
    let error = server.refused(&["node", "maintenance", "list", "n1"]);
    assert!(error.contains("needs version 1.116") && error.contains("has 1.115 at most"), "{error}");
    server.ok(&["node", "maintenance", "remove", "n1", "--all"]);
}

#[test]
fn node_lists_are_read_as_people_save_them() {
    let server = TestServer::start(&[]);
    let create =
        |name| server.ok(&["node", "create", "--driver", "fake-hardware", "--name", name, "-f", "json"]);
    let uuid = create("n1").json()["uuid"].as_str().unwrap().to_owned();
    create("server");
    let utf16 = "\u{feff}n1\r\nserver\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
    let hold = |list: Vec<u8>| {
        std::fs::write(server.dir.path().join("list"), list).unwrap();
        let hold =
            ["node", "maintenance", "add", "--type", "operator_hold", "--nodes-from", "list", "--dry-run"];
        server.run(&[&hold[..], &["-f", "json"]].concat())
    };
    for (list, nodes) in [
        (utf16, ["n1", "server"]),
        ("\u{feff}server\r\nn1\r\n".into(), ["server", "n1"]),
        ("\"Rack\",\"Name\"\r\n\"12\",\"n1\"\r\n\"12\",\"server\"\r\n".into(), ["n1", "server"]),
        (format!("| UUID | Name |\n| {uuid} | n1 |\n| server | None |\n").into(), [&uuid, "server"]),
        (format!("{{{uuid}}}\nserver\n").into(), [&uuid, "server"]),
    ] {
        let held = hold(list);
        let rows = held.json();
        assert!(held.code == 0 && rows[0]["node"] == nodes[0] && rows[1]["node"] == nodes[1], "{held:?}");
    }
    let one_line = hold("n1, server\n".into());
    assert!(one_line.code == 2 && one_line.err.contains("a line of its own"), "{one_line:?}");
    for (list, code) in [("n1 bmc_password=hush\n", 2), ("n1,hush\n", 2), ("hush 1\nNode,hush\nn1,hush\n", 0)]
    {
        let output = hold(list.into());
        assert!(output.code == code && !format!("{output:?}").contains("hush"), "{output:?}");
    }
}

#[test]
fn uuids_and_times_may_have_their_usual_spellings() {
    let server = TestServer::start(&[]);
    let (uuid, typed) = ("8d8d9a25-c1d0-4d4c-93a6-2a4a7e2bf7d8", "8D8D9A25C1D04D4C93A62A4A7E2BF7D8");
    let created = server.ok(&["node", "create", "--driver", "fake-hardware", "--uuid", typed, "-f", "json"]);
    assert_eq!(created.json()["uuid"], uuid);
    for node in [typed, &format!("{{{uuid}}}"), &format!("urn:uuid:{uuid}")] {
        assert_eq!(server.ok(&["node", "show", node, "-f", "json"]).json()["uuid"], uuid);
    }
    let entry =
        server.ok(&["node", "maintenance", "add", typed, "--type", "operator_hold", "-f", "json"]).json();
    server.ok(&["node", "maintenance", "remove", typed, &entry["uuid"].as_str().unwrap().replace('-', "")]);
    let rows = |option, time| {
        let rows = server.ok(&["audit", "list", "--node", typed, option, time, "-f", "json"]).json();
        rows.as_array().unwrap().len()
    };
    assert!(rows("--from", "2h") >= 2 && rows("--from", "yesterday 12:00 UTC") >= 2);
    assert_eq!(rows("--until", "2 hours ago"), 0);

    // Another client may have stored a UUID without dashes. That node is still found as typed.
    server.ok(&["node", "create", "--driver", "fake-hardware", "--name", "plain"]);
    crate::nodes::sql(&server, &format!("UPDATE nodes SET uuid = '{typed}' WHERE name = 'plain'"));
    assert_eq!(server.ok(&["node", "show", typed, "-f", "json"]).json()["name"], "plain");
}

#[test]
fn a_repeated_release_is_found_in_the_history_if_the_audit_trail_is_hidden() {
    let dir = crate::command::folder();
    let policy = dir.path().join("policy.yaml");
    std::fs::write(&policy, "\"apelora:audit:get\": \"!\"\n").unwrap();
    let site = crate::work::Operators::start_with(&["--policy-file", policy.to_str().unwrap()]);
    let code = |line: &str| site.run("anna", &line.split(' ').collect::<Vec<_>>()).code;
    assert_eq!(code("node create --driver fake-hardware --name n9"), 0);
    assert_eq!(code("audit list"), 1);
    for (line, expected) in [
        ("add n9 --type hardware_failure --reason disk", 0),
        ("add n9 --type operator_hold --reason (a):b", 0),
        ("remove n9 --reason (a):b", 0),
        ("remove n9 --reason (a):b --type operator_hold", 0),
        ("remove n9 --reason (a)", 1),
    ] {
        assert_eq!(code(&format!("node maintenance {line}")), expected, "{line}");
    }
}

#[test]
fn os_cloud_without_any_file_is_left_out() {
    let server = server();
    let shell = [("OS_CLOUD", "lab"), ("OS_AUTH_TYPE", "none"), ("OS_ENDPOINT", &server.url)];
    let listed = crate::command::run(server.dir.path(), &shell, &["node", "list"]);
    assert!(
        listed.code == 0 && listed.out.contains("n1") && listed.err.contains("no clouds.yaml"),
        "{listed:?}"
    );
}
