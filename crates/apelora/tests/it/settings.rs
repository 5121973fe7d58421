//! Tests the precedence of configuration sources, and the error message for each invalid setting.

use std::fs;
use std::path::Path;

use crate::command::{folder, run};

/// Runs `db status` and returns the URL of the database that it used.
fn database(folder: &Path, environment: &[(&str, &str)], arguments: &[&str]) -> String {
    let arguments = [&["db", "status", "--format", "json"], arguments].concat();
    let output = run(folder, environment, &arguments);
    assert_eq!(output.code, 0, "{output:?}");
    output.json()["database"].as_str().unwrap().to_owned()
}

#[test]
fn defaults_then_file_then_environment_then_flags() {
    let dir = folder();
    let path = dir.path();
    fs::write(path.join("a.toml"), "database_url = 'sqlite://file.db'\n").unwrap();
    fs::write(path.join("b.toml"), "database_url = 'sqlite://other.db'\n").unwrap();
    let file = ("APELORA_CONFIG", "a.toml");
    let variable = ("APELORA_DATABASE_URL", "sqlite://variable.db");
    assert_eq!(database(path, &[], &[]), "sqlite://apelora.db");
    assert_eq!(database(path, &[file], &[]), "sqlite://file.db");
    assert_eq!(database(path, &[file], &["--config", "b.toml"]), "sqlite://other.db");
    assert_eq!(database(path, &[file, variable], &["--config", "b.toml"]), "sqlite://variable.db");
    assert_eq!(
        database(path, &[file, variable], &["--config", "b.toml", "--database-url", "sqlite://flag.db"]),
        "sqlite://flag.db"
    );
}

#[test]
fn every_wrong_setting_stops_the_start_with_one_line() {
    let dir = folder();
    fs::write(dir.path().join("bad.toml"), "[").unwrap();
    fs::write(dir.path().join("unknown.toml"), "listn = 'x'\n").unwrap();
    // Environment variables, flags, and the expected parts of the error message.
    type Case<'a> = (&'a [(&'a str, &'a str)], &'a [&'a str], &'a [&'a str]);
    let cases: &[Case<'_>] = &[
        (
            &[("APELORA_LISTNE", "x")],
            &[],
            &["APELORA_LISTNE (environment): no such setting", "did you mean APELORA_LISTEN?"],
        ),
        (
            &[("APELORA_DATABASE_URL", "oracle://u:s3cret@h/x")],
            &[],
            &["APELORA_DATABASE_URL (environment)", "give sqlite://PATH"],
        ),
        (
            &[("APELORA_LISTEN", "apelora.example.org:1")],
            &[],
            &["APELORA_LISTEN (environment)", "ADDRESS:PORT"],
        ),
        (&[], &["--listen", "0.0.0.0:1"], &["--listen (flag)", "not a loopback address", "http_basic"]),
        (&[], &["--auth-strategy", "keystone"], &["--auth-strategy (flag)", "keystone needs keystone_url"]),
        (&[], &["--auth-strategy", "http_basic"], &["--auth-strategy (flag)", "set http_basic_user_file"]),
        (
            &[],
            &["--http-basic-user-file", "bad.toml"],
            &["--http-basic-user-file (flag)", "without auth_strategy http_basic"],
        ),
        (
            &[],
            &["--auth-strategy", "http_basic", "--http-basic-user-file", "missing.htpasswd"],
            &["--http-basic-user-file (flag)", "cannot read missing.htpasswd"],
        ),
        (&[], &["--database-url", "sqlite://a.db?mode=ro"], &["--database-url (flag)", "a file path only"]),
        (
            &[("APELORA_HOST", "two words")],
            &[],
            &["APELORA_HOST (environment)", "give the name of this host"],
        ),
        (
            &[("APELORA_PIN_MAX_MICROVERSION", "1.116")],
            &[],
            &["APELORA_PIN_MAX_MICROVERSION", "give 1.1 to 1.115"],
        ),
        (&[], &["--history-max-entries", "1000001"], &["--history-max-entries (flag)", "from 0 to 1000000"]),
        (&[], &["--history-min-days", "-1"], &["--history-min-days (flag)", "from 0 to 36500"]),
        (
            &[],
            &["--history-cleanup-interval-secs", "0"],
            &["--history-cleanup-interval-secs (flag)", "from 1 to"],
        ),
        (&[], &["--history-cleanup-batch", "x"], &["--history-cleanup-batch (flag)", "from 0 to 1000000"]),
        (&[("APELORA_LOG", "apelora[loud")], &[], &["APELORA_LOG (environment)", "not a log filter"]),
        (&[("APELORA_LOG_FORMAT", "xml")], &[], &["APELORA_LOG_FORMAT (environment)", "give text or json"]),
        (&[("APELORA_CONFIG", "none.toml")], &[], &["configuration file none.toml", "readable TOML file"]),
        (&[], &["--config", "bad.toml"], &["configuration file bad.toml, line 1", "correct the TOML"]),
        (
            &[],
            &["--config", "unknown.toml"],
            &["listn (unknown.toml): no such setting", "did you mean listen?"],
        ),
        (&[("APELORA_HOST", "")], &[], &["APELORA_HOST (environment): is empty"]),
    ];
    for (environment, flags, wanted) in cases {
        let arguments = [&["server"], *flags].concat();
        let output = run(dir.path(), environment, &arguments);
        assert_eq!((output.code, output.out.as_str()), (2, ""), "{environment:?} {flags:?}: {output:?}");
        assert_eq!(output.err.lines().count(), 1, "{output:?}");
        assert!(output.err.starts_with("apelora: "), "{output:?}");
        for words in *wanted {
            assert!(output.err.contains(words), "{words} in {output:?}");
        }
        assert!(!output.err.contains("s3cret"), "{output:?}");
    }
    let left: Vec<_> = fs::read_dir(dir.path()).unwrap().map(|e| e.unwrap().file_name()).collect();
    assert_eq!(left.len(), 2, "a start that was stopped left {left:?}");
}

#[test]
fn no_part_of_a_database_password_is_printed() {
    let dir = folder();
    // A server that closes each connection at once.
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let host = listener.local_addr().unwrap();
    std::thread::spawn(move || listener.incoming().for_each(drop));
    let printed = |environment: &[(&str, &str)], arguments: &[&str]| {
        let output = run(dir.path(), &[environment, &[("APELORA_LOG", "trace")]].concat(), arguments);
        assert_ne!(output.code, 0, "{output:?}");
        assert!(!format!("{output:?}").to_lowercase().contains("canary"), "{output:?}");
        output.err
    };
    let server = ["server", "--listen", "127.0.0.1:0"];
    for scheme in ["postgresql", "mysql"] {
        for (rest, expected) in [
            (format!("a:Canary#Canary@{host}/a"), "# as %23"),
            (format!("a:Canary?Canary@{host}/a"), "? as %3F"),
            (format!("a:Canary/Canary@{host}/a"), "/ as %2F"),
            (format!("a:Canary@Canary@{host}/a"), "cannot open the database"),
            (format!("a@{host}/a?passwd=Canary"), "parameter 1 of the database URL is unknown"),
            (format!("a@{host}/a?password=Canary&Canary"), "parameter 2 of the database URL is unknown"),
            (format!("a@{host}/a&password=Canary"), "parameters follow a ?"),
            ("a:Canary/a".to_owned(), "the @ after the password is missing"),
        ] {
            let url = format!("{scheme}://{rest}");
            let said = printed(&[("APELORA_DATABASE_URL", &url)], &server);
            assert!(said.contains(expected), "{url}: {said}");
        }
    }
    let said = printed(&[], &["server", &format!("postgresql://a:Canary@{host}/a")]);
    assert!(said.contains("unexpected argument 'postgresql://…'"), "{said}");

    // The driver reads this file if the URL has no password. The line lacks the database and the user.
    let file = dir.path().join("pgpass");
    fs::write(&file, "*:*:Canary\n").unwrap();
    fs::set_permissions(&file, std::os::unix::fs::PermissionsExt::from_mode(0o600)).unwrap();
    let url = format!("postgresql://a@{host}/a");
    printed(&[("APELORA_DATABASE_URL", &url), ("PGPASSFILE", file.to_str().unwrap())], &server);
}
