//! Tests notifications of the real server while its database is unavailable.
//!
//! The tests skip the two-minute wait by advancing the clock in the server's state file.

use std::fs;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::sync::mpsc::{Receiver, channel};

use serde_json::{Value, json};

use crate::command::{apelora, folder, run, run_with_input};
use crate::running::{Running, TIMEOUT, address, until};

const SERVER: [&str; 7] =
    ["server", "--listen", "127.0.0.1:0", "--host", "s1", "--database-url", "sqlite://data/apelora.db"];
const TARGETS: &str = "var/lib/apelora/notification-targets.json";
const OUTAGE: &str = "var/lib/apelora/notification-outage.json";

/// A host with a `json` target and a heartbeat target at one local receiver.
struct Host {
    root: tempfile::TempDir,
    /// The `webhook-id` and body of each notification about the database.
    received: Receiver<(String, Value)>,
}

impl Host {
    /// Returns the host, its server and the server's URL. The receiver answers the first `failures` alerts with 503.
    fn start(mut failures: usize) -> (Self, Running, String) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let receiver = format!("http://{}", listener.local_addr().unwrap());
        let (sender, received) = channel();
        std::thread::spawn(move || {
            for stream in listener.incoming() {
                let mut stream = BufReader::new(stream.unwrap());
                let head: Vec<_> = stream
                    .by_ref()
                    .lines()
                    .map_while(Result::ok)
                    .take_while(|line| !line.is_empty())
                    .collect();
                let header = |name| head.iter().find_map(|line| line.strip_prefix(name)).unwrap_or("0");
                let mut body = vec![0; header("content-length: ").parse().unwrap()];
                drop(stream.read_exact(&mut body));
                let body: Value = serde_json::from_slice(&body).unwrap_or_default();
                let mut status = 200;
                if body["type"].as_str().is_some_and(|it| it.starts_with("database.")) {
                    status = if failures > 0 { 503 } else { 200 };
                    failures = failures.saturating_sub(1);
                    drop(sender.send((header("webhook-id: ").to_owned(), body)));
                }
                drop(write!(
                    stream.get_mut(),
                    "HTTP/1.1 {status} X\r\ncontent-length: 0\r\nconnection: close\r\n\r\n"
                ));
            }
        });
        let host = Self { root: folder(), received };
        for directory in ["data", "var/lib/apelora", "var/lib/apelora-galera"] {
            fs::create_dir_all(host.path(directory)).unwrap();
        }
        let (server, url) = host.serve();
        let (beat, hook) = (format!("{receiver}/BEAT"), format!("{receiver}/SECRET"));
        for target in [&["heartbeat", &beat][..], &["json", &hook, "--secret-file", "-"]] {
            let arguments = [&["notify", "add"], target, &["--endpoint", &url]].concat();
            let key = "whsec_AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=\n";
            let output = run_with_input(host.root.path(), &arguments, key);
            assert_eq!(output.code, 0, "{output:?}");
        }
        until(|| host.path(TARGETS).exists());
        (host, server, url)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.root.path().join(name)
    }

    fn serve(&self) -> (Running, String) {
        let server = Running::start(&mut apelora(self.root.path(), &[], &SERVER));
        let url = format!("http://{}", address(&server.err("the Bare Metal API is at")));
        (server, url)
    }

    fn set_database_available(&self, is_available: bool) {
        let [from, to] = if is_available { ["away", "data"] } else { ["data", "away"] };
        fs::rename(self.path(from), self.path(to)).unwrap();
    }

    /// Starts a server that cannot open its database, and returns what it sent before it exited.
    fn fail_to_start(&self) -> Vec<(String, Value)> {
        let output = run(self.root.path(), &[], &SERVER);
        assert!(output.code == 1 && !output.err.contains("SECRET"), "{output:?}");
        self.received.try_iter().collect()
    }

    /// Advances the outage's clock. No server may be running.
    fn skip(&self, seconds: u64) {
        let mut memory: Value = serde_json::from_slice(&fs::read(self.path(OUTAGE)).unwrap()).unwrap();
        memory["clock"]["secs"] = (memory["clock"]["secs"].as_u64().unwrap() + seconds).into();
        fs::write(self.path(OUTAGE), memory.to_string()).unwrap();
    }

    fn next(&self) -> Value {
        self.received.recv_timeout(TIMEOUT).unwrap().1
    }
}

fn text(notification: &Value) -> &str {
    notification["data"]["text"].as_str().unwrap()
}

#[test]
fn outage_at_start_up_is_notified_once_across_restarts() {
    let (host, server, _) = Host::start(1);
    server.stop("-KILL");
    host.set_database_available(false);
    assert_eq!(host.fail_to_start(), []);
    host.skip(120);
    let first = host.fail_to_start();
    assert!(matches!(&first[..], [(_, it)] if it["data"]["needs_person"] == true), "{first:?}");
    let alert = text(&first[0].1);
    assert!(alert.contains("Failover is not working") && alert.ends_with("\n`apelora db status`"), "{alert}");
    host.skip(5);
    assert_eq!(host.fail_to_start(), first, "the failed delivery is retried");
    host.skip(3_600);
    assert_eq!(host.fail_to_start(), []);

    let command = "apelora-galera recover --force --lost 10.0.0.13";
    let report = json!({"missing": ["s3 (10.0.0.13)"], "cause": "Why.", "command": command});
    fs::write(host.path("var/lib/apelora-galera/outage.json"), report.to_string()).unwrap();
    let news = host.fail_to_start();
    assert!(text(&news[0].1).ends_with(&format!("s3 (10.0.0.13).\nWhy.\n`{command}`")), "{news:?}");
    assert_eq!(host.fail_to_start(), []);

    host.set_database_available(true);
    let _server = host.serve();
    assert_eq!(host.next()["data"]["title"], "Database available again on s1");
    until(|| !host.path(OUTAGE).exists());
    assert!(host.received.try_recv().is_err());
}

#[test]
fn running_server_notifies_and_continues_an_outage_from_before_its_start() {
    let (host, server, _) = Host::start(0);
    host.set_database_available(false);
    until(|| host.path(OUTAGE).exists());
    server.stop("-KILL");
    host.skip(120);
    // The database fails again before it has worked for 10 s, so this is the same outage.
    host.set_database_available(true);
    let _server = host.serve();
    host.set_database_available(false);
    let alert = host.next();
    assert_eq!(alert["type"], "database.unavailable");
    assert!(text(&alert).contains("its file was removed or replaced"), "{alert}");
}

#[test]
fn copy_is_private_has_no_heartbeat_and_follows_removals() {
    let (host, _server, url) = Host::start(0);
    assert_eq!(host.path(TARGETS).metadata().unwrap().permissions().mode() & 0o777, 0o600);
    let copy = fs::read_to_string(host.path(TARGETS)).unwrap();
    assert!(copy.contains("/SECRET") && !copy.contains("/BEAT"), "{copy}");
    let output = run(host.root.path(), &[], &["notify", "remove", "json", "--endpoint", &url]);
    assert_eq!(output.code, 0, "{output:?}");
    until(|| !host.path(TARGETS).exists());
}

#[test]
fn copy_of_another_database_is_ignored() {
    let (host, server, _) = Host::start(0);
    server.stop("-TERM");
    let output = run(host.root.path(), &[], &[&SERVER[..6], &["sqlite://missing/other.db"]].concat());
    assert_eq!(output.code, 1, "{output:?}");
    assert!(host.path(TARGETS).exists() && !host.path(OUTAGE).exists());
}

#[test]
fn status_prints_the_agents_diagnosis_without_a_database() {
    let (host, server, url) = Host::start(0);
    server.stop("-KILL");
    let file = host.path("var/lib/apelora-galera/outage.json");
    for (report, wanted) in [
        (
            json!({"cause": "s3 is unreachable.", "is_automatic": true}),
            "No action required yet. s3 is unreachable.\n",
        ),
        (json!({"cause": "Why.", "command": "run this"}), "Action required. Why.\n  run this\n"),
    ] {
        fs::write(&file, report.to_string()).unwrap();
        let output = run(host.root.path(), &[], &["status", "--endpoint", &url]);
        assert_eq!(
            (output.code, output.out),
            (3, format!("The database is unavailable on this host. {wanted}"))
        );
    }
}
