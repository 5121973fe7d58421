//! Tests `node list` and `audit list` with lists of several pages.

use std::io::{BufRead as _, BufReader, Read as _};
use std::process::Child;

use sqlx::{Connection as _, SqliteConnection};

use crate::command::apelora;
use crate::nodes::TestServer;

/// Runs statements in the server's database.
fn execute(server: &TestServer, statements: &str) {
    let url = format!("sqlite://{}", server.dir.path().join("a.db").display());
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
        let mut connection = SqliteConnection::connect(&url).await.unwrap();
        sqlx::raw_sql(sqlx::AssertSqlSafe(statements.to_owned())).execute(&mut connection).await.unwrap();
        connection.close().await.unwrap();
    });
}

/// Starts a server with the nodes `n1` to `nCOUNT`, and an audit row for each.
fn server_with(count: usize) -> TestServer {
    let server = TestServer::start(&["--database-url", "sqlite://a.db"]);
    let statements = format!(
        "WITH RECURSIVE s(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM s WHERE i < {count}) \
         INSERT INTO nodes (uuid, name, driver, provision_state, conductor_group, maintenance, protected, version) \
         SELECT printf('%08x-0000-4000-8000-000000000000', i), 'n' || i, 'fake-hardware', 'enroll', '', 0, 0, '1.44' FROM s; \
         INSERT INTO apelora_audit (uuid, at, user, project, scope, action, outcome, node_uuid, node_name, summary, evidence) \
         SELECT uuid, datetime('now') || '.000000', 'ada', '', 'system', 'maintenance.asserted', 'success', uuid, name, \
         'A hold was added to this node.', '{{}}' FROM nodes ORDER BY id"
    );
    execute(&server, &statements);
    server
}

#[test]
fn pages_join_into_one_table_or_one_array() {
    // After two full pages, the server offers an empty one.
    let server = server_with(2_000);
    for (noun, field, heading) in [("node", "name", "UUID"), ("audit", "node_name", "When")] {
        let output = server.ok(&[noun, "list", "--format", "json"]);
        let rows = output.json();
        let names = rows.as_array().unwrap().iter().map(|row| row[field].as_str().unwrap().to_owned());
        assert!(names.eq((1..=2_000).map(|i| format!("n{i}"))), "{noun}");
        assert!(output.out == format!("{rows:#}\n"), "{noun}: the seams show");

        let table = server.ok(&[noun, "list"]).out;
        let lines: Vec<_> = table.lines().collect();
        assert_eq!(lines.len(), 2_001, "{noun}");
        assert!(lines[0].starts_with(heading) && lines[1_001].contains(" n1001 "), "{noun}");
        assert!(lines[2..].iter().all(|line| line.len() == lines[1].len()), "{noun}: the columns move");
    }
    let limited = server.ok(&["audit", "list", "--limit", "1001", "--format", "json"]).json();
    assert_eq!(limited.as_array().unwrap().len(), 1_001);
    assert_eq!(server.ok(&["node", "list", "--owner", "nobody", "--format", "json"]).out, "[]\n");
    assert_eq!(server.ok(&["node", "list", "--owner", "nobody", "--fields", "name"]).out, "name\n");
}

/// A command whose output is read only up to its first line. A page does not fit into the pipe, so it has to wait.
struct Paused {
    child: Child,
    out: BufReader<std::process::ChildStdout>,
    text: String,
}

impl Paused {
    fn start(server: &TestServer, arguments: &[&str]) -> Self {
        let mut child =
            apelora(server.dir.path(), &[("APELORA_ENDPOINT", &server.url)], arguments).spawn().unwrap();
        let (mut out, mut text) = (BufReader::new(child.stdout.take().unwrap()), String::new());
        out.read_line(&mut text).unwrap();
        Self { child, out, text }
    }

    /// Returns the exit code, the output and the error message.
    fn finish(mut self) -> (Option<i32>, String, String) {
        self.out.read_to_string(&mut self.text).unwrap();
        let output = self.child.wait_with_output().unwrap();
        (output.status.code(), self.text, String::from_utf8(output.stderr).unwrap())
    }
}

#[test]
fn every_format_prints_before_it_has_read_all_and_says_if_it_breaks_off() {
    let server = server_with(4_500);
    let lists = [
        ("node", "text"),
        ("node", "json"),
        ("audit", "text"),
        ("audit", "json"),
        ("audit", "jsonl"),
        ("audit", "csv"),
    ];
    let commands = lists.map(|(noun, format)| Paused::start(&server, &[noun, "list", "--format", format]));
    drop(server);
    for (command, (noun, format)) in commands.into_iter().zip(lists) {
        let (code, out, err) = command.finish();
        assert_eq!(code, Some(1), "{noun} {format}: {err}");
        assert!(
            err.starts_with("apelora: the list is incomplete, it broke off after row "),
            "{noun} {format}: {err}"
        );
        assert!(out.contains("n1000") && !out.contains("n4500"), "{noun} {format}");
        assert!(serde_json::from_str::<serde_json::Value>(&out).is_err(), "{noun} {format} looks complete");
    }
}

#[test]
fn a_reader_may_delete_the_nodes_that_were_printed() {
    let server = server_with(1_500);
    let command = Paused::start(&server, &["node", "list"]);
    execute(&server, "DELETE FROM nodes WHERE id <= 1000");
    let (code, out, err) = command.finish();
    assert_eq!((code, out.lines().count(), err.as_str()), (Some(0), 1_501, ""));
}
