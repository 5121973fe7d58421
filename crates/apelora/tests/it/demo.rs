//! Tests `apelora demo`: it runs on loopback and leaves no files behind.

use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::time::Duration;

use crate::command::{apelora, folder};
use crate::running::{Running, address, request};

#[test]
fn the_first_printed_address_serves_the_fleet_and_nothing_stays() {
    let dir = folder();
    let temporary = folder();
    let at_home = temporary.path().to_str().unwrap();
    // The demo must ignore a database configured in the environment.
    let environment = [("TMPDIR", at_home), ("APELORA_DATABASE_URL", "sqlite://precious.db")];
    for signal in ["-INT", "-TERM"] {
        let demo =
            Running::start(&mut apelora(dir.path(), &environment, &["demo", "--listen", "127.0.0.1:0"]));
        let at = address(&demo.out("http://"));
        let (status, body) = request(&at, "GET", "/v1/nodes/detail", "");
        assert_eq!(status, 200, "{body}");
        let nodes: serde_json::Value = serde_json::from_str(&body).unwrap();
        let nodes = nodes["nodes"].as_array().unwrap();
        assert_eq!(nodes.len(), 16);
        assert!(nodes.iter().filter(|n| n["owner"].is_string()).count() > 6, "{body}");
        assert!(nodes.iter().filter(|n| n["lessee"].is_string()).count() > 3, "{body}");
        let mut seen = std::collections::BTreeSet::new();
        for node in nodes {
            let path = format!("/v1/nodes/{}/maintenance", node["uuid"].as_str().unwrap());
            let entries: serde_json::Value = serde_json::from_str(&request(&at, "GET", &path, "").1).unwrap();
            let entries = entries["maintenance"].as_array().unwrap();
            assert_eq!(node["maintenance"].as_bool(), Some(!entries.is_empty()), "{node}");
            for entry in entries {
                seen.insert(format!(
                    "{} {}",
                    entry["type"].as_str().unwrap(),
                    entry["scope"].as_str().unwrap()
                ));
            }
        }
        let seen: Vec<_> = seen.iter().map(String::as_str).collect();
        assert_eq!(
            seen,
            [
                "fault system",
                "hardware_failure owner",
                "hardware_failure system",
                "legacy system",
                "legal_hold system",
                "operator_hold lessee",
                "operator_hold system"
            ]
        );
        let (code, _, err) = demo.stop(signal);
        assert_eq!(code, Some(0), "{err}");
        assert_eq!(files(temporary.path()), 0, "the demo left something behind");
        assert_eq!(files(dir.path()), 0, "the demo wrote into the folder where it was started");
    }
}

fn files(folder: &Path) -> usize {
    std::fs::read_dir(folder).unwrap().count()
}

#[test]
fn without_an_address_it_finds_a_free_port() {
    let dir = folder();
    let environment = [("TMPDIR", dir.path().to_str().unwrap())];
    let demos = [(); 2].map(|()| Running::start(&mut apelora(dir.path(), &environment, &["demo"])));
    let addresses = demos.each_ref().map(|demo| address(&demo.out("http://")));
    assert_ne!(addresses[0], addresses[1]);
    for at in addresses {
        assert!(at.starts_with("127.0.0.1:"), "{at}");
        assert_eq!(request(&at, "GET", "/v1/nodes", "").0, 200);
    }
}

#[test]
fn output_that_nobody_reads_stops_neither_the_api_nor_the_exit() {
    let dir = folder();
    // With one async thread, a write that blocks it stops everything.
    let environment = [("TMPDIR", dir.path().to_str().unwrap()), ("TOKIO_WORKER_THREADS", "1")];
    let (output, mut pipe) = std::io::pipe().unwrap();
    let mut command = apelora(dir.path(), &environment, &["demo", "--listen", "127.0.0.1:0"]);
    let demo = Running::start(command.stdout(pipe.try_clone().unwrap()));
    let mut lines = BufReader::new(&output).lines().map(Result::unwrap);
    let at = address(&lines.find(|line| line.contains("http://")).unwrap());
    // This thread fills the pipe, and ends when the pipe is closed.
    std::thread::spawn(move || while pipe.write_all(b".").is_ok() {});

    // The demo reads the audit trail once a second, and has a line to print each time.
    for number in 0..8 {
        let node = format!(r#"{{"driver": "fake-hardware", "name": "n{number}"}}"#);
        assert_eq!(request(&at, "POST", "/v1/nodes", &node).0, 201);
        assert_eq!(request(&at, "PUT", &format!("/v1/nodes/n{number}/maintenance"), "{}").0, 202);
        std::thread::sleep(Duration::from_millis(400));
    }
    assert_eq!(demo.stop("-TERM").0, Some(0));
}
