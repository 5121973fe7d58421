//! Tests commands in a pseudo-terminal.

use std::fs::{File, OpenOptions};
use std::io::{Read as _, Write as _};
use std::process::Command;

use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};
use rustix::termios::{Winsize, tcsetwinsize};

use crate::command::apelora;
use crate::nodes::TestServer;

/// Opens a pseudo-terminal of the given width. Returns its master and slave ends.
pub(crate) fn terminal(columns: u16) -> (File, File) {
    let person = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY).unwrap();
    grantpt(&person).unwrap();
    unlockpt(&person).unwrap();
    let name = ptsname(&person, Vec::new()).unwrap().into_string().unwrap();
    let command = OpenOptions::new().read(true).write(true).open(name).unwrap();
    tcsetwinsize(&command, Winsize { ws_row: 24, ws_col: columns, ws_xpixel: 0, ws_ypixel: 0 }).unwrap();
    (File::from(person), command)
}

/// Runs a command on a terminal of the given width, asserts success, and returns its output.
pub(crate) fn run_in_terminal(columns: u16, mut command_line: Command) -> String {
    let (mut person, command) = terminal(columns);
    let mut child = command_line.stdout(command).spawn().unwrap();
    // Close our copy of the command's end, so that reading stops when the command exits.
    drop(command_line);
    let mut shown = Vec::new();
    // Reading a pseudo-terminal returns an error instead of EOF once the other end is closed.
    let _ = person.read_to_end(&mut shown);
    assert_eq!(child.wait().unwrap().code(), Some(0));
    String::from_utf8(shown).unwrap()
}

/// How many columns the widest line takes.
pub(crate) fn widest(shown: &str) -> usize {
    shown.lines().map(|line| line.trim_end().chars().count()).max().unwrap()
}

/// Runs `node delete`, types `answer` at the prompt, and returns the exit code.
fn delete(server: &TestServer, answer: &str) -> Option<i32> {
    let (mut person, command) = terminal(80);
    let mut command_line =
        apelora(server.dir.path(), &[("APELORA_ENDPOINT", &server.url)], &["node", "delete", "n1"]);
    let mut child = command_line.stdin(command).spawn().unwrap();
    let mut prompt = vec![0; "Delete node n1 ".len()];
    child.stderr.as_mut().unwrap().read_exact(&mut prompt).unwrap();
    assert_eq!(prompt, b"Delete node n1 ");
    person.write_all(answer.as_bytes()).unwrap();
    child.wait().unwrap().code()
}

#[test]
fn a_person_is_asked_before_a_node_is_deleted() {
    let server = TestServer::start(&[]);
    server.ok(&["node", "create", "--driver", "fake-hardware", "--name", "n1"]);
    for no in ["\n", "n\n", "what?\n", "\u{4}"] {
        assert_eq!(delete(&server, no), Some(1), "{no:?}");
    }
    server.ok(&["node", "show", "n1"]);
    assert_eq!(delete(&server, "y\n"), Some(0));
    assert!(server.refused(&["node", "show", "n1"]).contains("(HTTP 404)"));
}

#[test]
fn a_table_fits_the_terminal_and_keeps_its_identifiers() {
    let server = TestServer::start(&[]);
    server.ok(&["node", "create", "--driver", "fake-hardware", "--name", "n1"]);
    server.ok(&["node", "maintenance", "set", "n1", "--reason", &"electrical work in row C ".repeat(9)]);
    let uuid =
        server.ok(&["node", "show", "n1", "--format", "json"]).json()["uuid"].as_str().unwrap().to_owned();
    let environment = [("APELORA_ENDPOINT", server.url.as_str())];
    let shown = run_in_terminal(100, apelora(server.dir.path(), &environment, &["node", "list"]));
    assert!(widest(&shown) <= 100, "{shown}");
    assert!(shown.contains(&uuid) && shown.contains("electrical work") && shown.contains('…'), "{shown}");
}

#[test]
fn lists_are_readable_at_80_columns() {
    let server = TestServer::start(&[]);
    let owner = "9c84d2e0f1a34b5c8d7e6f5a4b3c2d1e";
    server.ok(&["node", "create", "--driver", "fake-hardware", "--name", "rack1-n1", "--owner", owner]);
    let hold = ["node", "maintenance", "add", "rack1-n1", "--type", "operator_hold"];
    server
        .ok(&[&hold[..], &["--reason", "-5 V rail low, waits for a new power supply from the vendor"]]
            .concat());
    let environment = [("APELORA_ENDPOINT", server.url.as_str())];
    let shown = |list| {
        let shown = run_in_terminal(80, apelora(server.dir.path(), &environment, &[list, "ls"]));
        assert!(widest(&shown) <= 80, "{shown}");
        shown.split_whitespace().collect::<Vec<_>>().join(" ")
    };
    let nodes = shown("node");
    assert!(nodes.contains("-5 V rail low, waits for a new power supply from the vendor"), "{nodes}");
    assert!(nodes.contains("rack1-n1 enroll 9c84d2e0f…") && !nodes.contains("Lessee"), "{nodes}");
    let rows = server.ok(&["audit", "list", "-f", "json"]).json();
    let (summary, audit) = (rows[0]["summary"].as_str().unwrap(), shown("audit"));
    assert!(audit.contains(&format!("rack1-n1 {summary} (by noauth)")), "{audit}");
}

#[test]
fn history_and_settings_are_whole_at_80_columns() {
    let server = TestServer::start(&[]);
    let reason = "waits for a new power supply from the vendor, which is due on Friday";
    server.ok(&["node", "create", "--driver", "fake-hardware", "--name", "n1"]);
    server.ok(&["node", "maintenance", "set", "n1", "--reason", reason]);
    let environment = [("APELORA_ENDPOINT", server.url.as_str())];
    for (arguments, wanted) in [
        (&["history", "list", "n1"][..], reason),
        (&["node", "list", "--fields", "uuid,maintenance_reason"], reason),
        (&["settings", "show"], "APELORA_DATABASE_URL"),
    ] {
        let shown = run_in_terminal(80, apelora(server.dir.path(), &environment, arguments));
        let words = shown.split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(widest(&shown) <= 80 && words.contains(wanted) && !shown.contains('…'), "{shown}");
    }
}
