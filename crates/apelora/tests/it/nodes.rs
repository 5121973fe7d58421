//! Tests `apelora node list|show|create|set|delete` against a real `apelora server`.

use serde_json::json;

use crate::command::{CommandOutput, apelora, folder, run};
use crate::running::{Running, address};

/// A running API server and its URL.
pub(crate) struct TestServer {
    pub(crate) dir: tempfile::TempDir,
    pub(crate) url: String,
    _server: Running,
}

impl TestServer {
    pub(crate) fn start(flags: &[&str]) -> Self {
        let dir = folder();
        let always = ["server", "--listen", "127.0.0.1:0"];
        let server = Running::start(&mut apelora(dir.path(), &[], &[&always, flags].concat()));
        let url = format!("http://{}", address(&server.err("http://")));
        Self { dir, url, _server: server }
    }

    /// Runs a command with the server's URL in its environment.
    pub(crate) fn run(&self, arguments: &[&str]) -> CommandOutput {
        run(self.dir.path(), &[("APELORA_ENDPOINT", &self.url)], arguments)
    }

    /// Runs a command and asserts that it succeeds.
    #[track_caller]
    pub(crate) fn ok(&self, arguments: &[&str]) -> CommandOutput {
        let output = self.run(arguments);
        assert_eq!((output.code, output.err.as_str()), (0, ""), "{arguments:?}: {output:?}");
        output
    }

    /// Runs a command, asserts that it is refused, and returns its error message.
    #[track_caller]
    pub(crate) fn refused(&self, arguments: &[&str]) -> String {
        let output = self.run(arguments);
        assert_eq!((output.code, output.out.as_str()), (1, ""), "{arguments:?}: {output:?}");
        output.err
    }
}

pub(crate) fn sql(server: &TestServer, statement: &str) {
    use sqlx::Connection as _;
    let url = format!("sqlite://{}", server.dir.path().join("apelora.db").display());
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let mut conn = sqlx::SqliteConnection::connect(&url).await.unwrap();
        sqlx::raw_sql(sqlx::AssertSqlSafe(statement.to_owned())).execute(&mut conn).await.unwrap();
        conn.close().await.unwrap();
    });
}

#[test]
fn a_node_from_its_making_to_its_end() {
    let server = TestServer::start(&[]);
    let create = [
        "node",
        "create",
        "--driver",
        "fake-hardware",
        "--name",
        "rack1-n1",
        "--resource-class",
        "bm.large",
        "--extra",
        "slot=007",
        "--extra",
        r#"{"row": 3}"#,
        "--property",
        "cpus=8",
        "--format",
        "json",
    ];
    let made = server.ok(&create).json();
    assert_eq!((&made["name"], &made["resource_class"]), (&json!("rack1-n1"), &json!("bm.large")));
    assert_eq!(
        (&made["extra"], &made["properties"]),
        (&json!({"slot": "007", "row": 3}), &json!({"cpus": 8}))
    );

    let set = ["node", "set", "rack1-n1", "--owner", "p1", "--extra", "a-b=1", "--unset", "extra/slot"];
    server.ok(&set);
    let shown = server.ok(&["node", "show", "rack1-n1", "--format", "json"]).json();
    assert_eq!((&shown["owner"], &shown["extra"]), (&json!("p1"), &json!({"row": 3, "a-b": 1})));
    let refused = server.refused(&["node", "set", "rack1-n1", "--extra", "a/b=1"]);
    assert!(refused.contains("'/extra/a~1b'") && refused.contains("(HTTP 400)"), "{refused}");
    let text = server.ok(&["node", "show", "rack1-n1"]).out;
    assert!(text.lines().any(|line| line.starts_with("owner ") && line.ends_with(" p1")), "{text}");
    assert!(!text.contains("links"), "{text}");

    server.ok(&["node", "create", "--driver", "fake-hardware", "--name", "rack1-n2"]);
    let list = server.ok(&["node", "list"]).out;
    let lines: Vec<_> = list.lines().collect();
    assert_eq!(lines.len(), 3, "{list}");
    assert!(lines[0].starts_with("UUID") && lines[0].contains("Maintenance"), "{list}");
    let uuid = made["uuid"].as_str().unwrap();
    assert!(
        lines[1].starts_with(uuid) && lines[1].contains("rack1-n1") && lines[1].contains(" p1"),
        "{list}"
    );
    let owned = server.ok(&["node", "list", "--owner", "p1", "--format", "json"]).json();
    assert_eq!(owned.as_array().unwrap().len(), 1, "{owned}");
    let chosen = server.ok(&["node", "list", "--fields", "name,driver"]).out;
    assert_eq!(chosen, "name      driver\nrack1-n1  fake-hardware\nrack1-n2  fake-hardware\n");

    // Without a terminal there is no confirmation prompt.
    assert_eq!(server.ok(&["node", "delete", "rack1-n1"]).out, "Deleted node rack1-n1.\n");
    let gone = server.refused(&["node", "show", "rack1-n1"]);
    assert!(
        gone.starts_with(
            "apelora: Node rack1-n1 could not be found.\n  apelora node list\n(HTTP 404) (request req-"
        ),
        "{gone}"
    );
}

#[test]
fn wrong_input_is_exit_code_2_and_nothing_is_sent() {
    let dir = folder();
    for (arguments, named) in [
        (&["node", "set", "n1"][..], "nothing to change"),
        (&["node", "show", ""], "the node"),
        (&["node", "list", "--endpoint", "host:1"], "endpoint"),
        (&["node", "list", "--endpoint", "http://ironic.example.org"], "--plain-http"),
        (&["node", "list", "--request-timeout-secs", "0"], "--request-timeout-secs"),
    ] {
        let output = run(dir.path(), &[], arguments);
        assert_eq!((output.code, output.out.as_str()), (2, ""), "{arguments:?}: {output:?}");
        assert!(output.err.contains(named) && output.err.lines().count() == 1, "{output:?}");
    }
    let output = run(dir.path(), &[("OS_AUTH_TYPE", "kerberos")], &["node", "list"]);
    assert!(output.code == 2 && output.err.contains("OS_AUTH_TYPE"), "{output:?}");
    // Nothing listens on this port.
    let output = run(dir.path(), &[], &["node", "list", "--endpoint", "http://127.0.0.1:1"]);
    assert!(output.code == 1 && output.err.contains("was not reached"), "{output:?}");
}

#[test]
fn a_basic_user_comes_from_the_variables_of_the_openstack_command() {
    let dir = folder();
    // The password is `secret`.
    let users = "admin:$2b$05$s2cUKv74ee1mKpoU3kRiqOKUQScwfzR13pSOplP0F3119A0G..Pbq\n";
    std::fs::write(dir.path().join("users"), users).unwrap();
    let users = dir.path().join("users");
    let server = TestServer::start(&[
        "--auth-strategy",
        "http_basic",
        "--http-basic-user-file",
        users.to_str().unwrap(),
    ]);
    let with = |password: &str, arguments: &[&str]| {
        let variables = [
            ("OS_AUTH_TYPE", "http_basic"),
            ("OS_ENDPOINT", server.url.as_str()),
            ("OS_USERNAME", "admin"),
            ("OS_PASSWORD", password),
        ];
        run(dir.path(), &variables, arguments)
    };
    assert_eq!(with("secret", &["node", "create", "--driver", "fake-hardware", "--name", "n1"]).code, 0);
    let hold = ["node", "maintenance", "add", "n1", "--type", "operator_hold", "--format", "json"];
    assert_eq!(with("secret", &hold).json()["asserted_by"], "admin");
    let wrong = with("hunter2", &["node", "list"]);
    assert!(wrong.code == 1 && wrong.err.contains("(HTTP 401)"), "{wrong:?}");
    assert!(!wrong.err.contains("hunter2"), "{wrong:?}");
}

#[test]
fn a_refused_keystone_and_a_missing_variable_are_told_by_name() {
    let dir = folder();
    let keystone = [
        ("OS_AUTH_URL", "https://127.0.0.1:1/v3"),
        ("OS_USERNAME", "alice"),
        ("OS_PASSWORD", "hunter2"),
        ("OS_SYSTEM_SCOPE", "all"),
    ];
    let away = run(dir.path(), &keystone, &["node", "list"]);
    assert_eq!(away.code, 1, "{away:?}");
    assert!(
        away.err.contains("https://127.0.0.1:1 was not reached") && !away.err.contains("hunter2"),
        "{away:?}"
    );
    let unscoped = run(dir.path(), &keystone[..3], &["node", "list"]);
    assert!(unscoped.code == 2 && unscoped.err.contains("OS_PROJECT_NAME"), "{unscoped:?}");
}

#[test]
fn a_new_node_gets_its_owner_without_keystone() {
    let server = TestServer::start(&[]);
    let create =
        ["node", "create", "--driver", "fake-hardware", "--name", "n1", "--owner", "p1", "-f", "json"];
    assert_eq!(server.ok(&create).json()["owner"], "p1");
    assert!(server.refused(&create).contains("already exists"));
    assert_eq!(
        server.ok(&["node", "list", "--owner", "p1", "-f", "json"]).json().as_array().unwrap().len(),
        1
    );
}

#[test]
fn the_address_of_the_pages_is_an_endpoint() {
    let server = TestServer::start(&[]);
    for path in ["/ui/", "/ui"] {
        let endpoint = format!("{}{path}", server.url);
        assert_eq!(server.ok(&["audit", "list", "--endpoint", &endpoint, "-f", "json"]).json(), json!([]));
    }
}
