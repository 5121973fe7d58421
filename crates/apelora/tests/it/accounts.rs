//! Tests `apelora user`, `apelora login` and what a server logs about accounts.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use serde_json::json;

use crate::command::{CommandOutput, apelora, folder, run};
use crate::running::{Running, address, until};

/// A line that `htpasswd -B` could have written.
const OLD_ACCOUNT: &str = "old:$2y$04$kdKYI7VGFOlGTbqeMzwvVuRGNQ/k8RDmOX.zR5ISvNVn7X.Xn8tta\n";
const PASSWORD: &str = " pä ss:\"#\\word ";

/// A host with a configuration file for `http_basic`. Its folder is also the user's home.
struct Host(tempfile::TempDir);

impl Host {
    fn new() -> Self {
        let dir = folder();
        let config = "auth_strategy = 'http_basic'\nhttp_basic_user_file = 'users'\nlisten = '127.0.0.1:0'\n";
        fs::write(dir.path().join("apelora.toml"), config).unwrap();
        Self(dir)
    }

    fn path(&self) -> &Path {
        self.0.path()
    }

    fn environment(&self) -> Vec<(&str, &str)> {
        vec![("HOME", self.path().to_str().unwrap()), ("APELORA_CONFIG", "apelora.toml")]
    }

    fn run(&self, line: &str) -> CommandOutput {
        self.run_with(&[], line)
    }

    fn run_with(&self, variables: &[(&str, &str)], line: &str) -> CommandOutput {
        run(self.path(), &[&self.environment(), variables].concat(), &line.split(' ').collect::<Vec<_>>())
    }

    fn with_password(&self, line: &str, password: &str) -> CommandOutput {
        let input = self.path().join("input");
        fs::write(&input, format!("{password}\r\n")).unwrap();
        let mut command = apelora(self.path(), &self.environment(), &line.split(' ').collect::<Vec<_>>());
        let output = command.stdin(fs::File::open(input).unwrap()).output().unwrap();
        let text = |bytes| String::from_utf8(bytes).unwrap();
        CommandOutput {
            code: output.status.code().unwrap(),
            out: text(output.stdout),
            err: text(output.stderr),
        }
    }

    fn serve(&self) -> Running {
        Running::start(
            apelora(self.path(), &self.environment(), &["server"]).env_remove("APELORA_AUTH_STRATEGY"),
        )
    }

    fn mode(&self, file: &str) -> u32 {
        fs::metadata(self.path().join(file)).unwrap().permissions().mode() & 0o777
    }
}

#[track_caller]
fn expect(output: &CommandOutput, code: i32, words: &str) {
    assert!(output.code == code && format!("{}{}", output.out, output.err).contains(words), "{output:?}");
}

#[test]
fn the_commands_keep_the_file_and_lose_nothing() {
    let host = Host::new();
    let file = host.path().join("users");
    expect(&host.with_password("user add a:b", "p"), 2, "no colon");
    expect(&host.with_password("user add ada", &"p".repeat(73)), 2, "at most 72 bytes");
    expect(&host.with_password("user add ada", ""), 2, "no line with the password");
    expect(&host.run("user add ada --role boss"), 2, "reader, operator and administrator");
    assert!(!file.exists());

    expect(&host.with_password("user add ada", "p"), 0, "nobody can confirm");
    assert_eq!(host.mode("users"), 0o640);
    expect(&host.with_password("user add ada", "q"), 1, "exists already");
    expect(&host.run("user remove ada"), 1, "the last account");
    for line in ["user remove eve", "user role eve reader", "user passwd eve"] {
        expect(&host.with_password(line, "p"), 1, "there is no account eve");
    }

    let by_hand = format!("# the night shift\n{OLD_ACCOUNT}");
    fs::write(&file, &by_hand).unwrap();
    let old = json!({"name": "old", "role": "administrator", "role_is_stated": false, "machine": false});
    assert_eq!(host.run("user list -f json").json(), json!({"users": [old]}));
    expect(&host.with_password("user add ada", "p"), 0, "Added ada");
    fs::set_permissions(&file, Permissions::from_mode(0o600)).unwrap();
    expect(&host.run("user role ada operator"), 0, "ada has the role operator");
    expect(&host.with_password("user passwd ada", "q"), 0, "Changed");
    assert_eq!(
        host.run("user list --machine-accounts ada -f json").json(),
        json!({"users": [
            {"name": "ada", "role": "operator", "role_is_stated": true, "machine": true},
            {"name": "old", "role": "administrator", "role_is_stated": true, "machine": false},
        ]})
    );
    expect(&host.run("user remove ada"), 0, "Removed ada");
    assert_eq!(
        (fs::read_to_string(&file).unwrap(), host.mode("users")),
        (by_hand + "#apelora-role administrator old\n", 0o600)
    );
}

#[test]
fn a_login_is_private_and_serves_the_commands_of_its_server_alone() {
    let host = Host::new();
    expect(&host.with_password("user add bob", PASSWORD), 0, "with the role reader");
    let servers = [host.serve(), host.serve()];
    let [url, other] = servers.each_ref().map(|server| format!("http://{}", address(&server.err("http://"))));
    let file = ".config/apelora/login.json";

    expect(
        &host.run(&format!("node list --endpoint {url}")),
        1,
        &format!("\n  apelora login --endpoint {url}\n"),
    );
    expect(&host.with_password(&format!("login {url} --user bob"), "wrong"), 1, "nothing was stored");
    assert!(!host.path().join(file).exists());
    expect(&host.with_password(&format!("login {url} --user bob"), PASSWORD), 0, "as bob");
    assert_eq!((host.mode(file), host.mode(".config/apelora")), (0o600, 0o700));

    let create = "node create --driver fake-hardware --name n1";
    expect(&host.run("node list"), 0, "");
    expect(&host.run(&format!("node list --endpoint {url}/v1/")), 0, "");
    expect(&host.run(create), 1, "has the role reader");
    let refused = host.run("member confirm-off s1 --reason unplugged --yes s1");
    expect(&refused, 1, "bob has the role reader; ask an administrator (apelora:member:confirm_off)");
    assert!(!refused.err.contains("You are about to confirm"), "{refused:?}");
    expect(&host.run(&format!("node list --endpoint {other}")), 1, "the server needs a login");
    let without = [("OS_AUTH_TYPE", "none"), ("OS_ENDPOINT", url.as_str())];
    expect(&host.run_with(&without, "node list"), 1, "the server needs a login");

    expect(&host.run("user role bob administrator"), 0, "");
    until(|| host.run(create).code == 0);

    fs::set_permissions(host.path().join(file), Permissions::from_mode(0o644)).unwrap();
    expect(&host.run("node list"), 2, "other users have access");
    expect(&host.with_password(&format!("login {url} --user bob"), PASSWORD), 0, "as bob");
    expect(&host.with_password("login --user bob", PASSWORD), 0, &url);
    expect(&host.run("logout"), 0, "Logged out");
    expect(&host.run("logout"), 0, "not logged in");
    expect(&host.run(&format!("node list --endpoint {url}")), 1, "the server needs a login");
}

#[test]
fn the_log_names_accounts_without_a_role_once_and_each_refused_login() {
    let host = Host::new();
    fs::write(host.path().join("users"), OLD_ACCOUNT).unwrap();
    let server = host.serve();
    assert!(server.err("have no role").contains(r#"["old"]"#));
    let url = format!("http://{}", address(&server.err("http://")));
    expect(&host.with_password("user add bob", PASSWORD), 0, "");
    until(|| host.with_password(&format!("login {url} --user bob"), PASSWORD).code == 0);
    expect(&host.with_password(&format!("login {url} --user old"), "canary"), 1, "does not accept");

    let (_, _, log) = server.stop("-TERM");
    let is_refusal = |line: &str| {
        ["login refused", r#"user="old""#, "address=127.0.0.1"].iter().all(|part| line.contains(part))
    };
    assert!(log.lines().any(is_refusal), "{log}");
    assert!(!log.contains("have no role") && !log.contains("canary"), "{log}");
}

#[test]
fn files_from_windows_are_read_and_what_has_no_effect_is_named() {
    let host = Host::new();
    expect(&host.with_password("user add ada --role reader", "pw"), 0, "Added ada");
    let save = |name: &str, text: &str| {
        let text = format!("\u{feff}{}", text.replace('\n', "\r\n"));
        let bytes: Vec<_> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        fs::write(host.path().join(name), bytes).unwrap();
    };
    let read = |name: &str| fs::read_to_string(host.path().join(name)).unwrap();
    save("users", &(read("users") + &OLD_ACCOUNT.replacen("old", "ada", 1)));
    save("apelora.toml", &(read("apelora.toml") + "log = 'verbose'\npolicy_file = 'policy.json'\n"));
    save("policy.json", "{\n\t\"baremetal:node:get\": \"role:reader\"\n}\n");
    expect(&host.run("user list"), 0, "line 3 has no effect");

    let server = host.serve();
    server.err("'verbose' is no level and counts as info");
    server.err("only the password of the first one works");
    let endpoint = format!("http://{}", address(&server.err("http://")));
    let auth = format!("{{endpoint: '{endpoint}', username: ada, password: pw}}");
    save("clouds.yaml", &format!("clouds:\n  lab:\n    auth_type: http_basic\n    auth: {auth}\n"));
    let listed = host.run_with(&[("OS_CLOUD", "lab"), ("OS_ENDPOINT", "http://127.0.0.1:1")], "node list");
    expect(&listed, 0, "not OS_ENDPOINT of this shell");
    expect(&host.run_with(&[("OS_CLOUD", "lob")], "node list"), 2, "no cloud 'lob'; it has lab");

    let listed = host.run_with(&[("OS_CLOUD", "lab")], &format!("node list --endpoint {endpoint}/"));
    assert_eq!((listed.code, listed.err.as_str()), (0, ""), "{listed:?}");
    // The account would work there too, but is not sent to a server that is not the cloud's.
    let other = host.serve();
    let line = format!("node list --endpoint http://{}", address(&other.err("http://")));
    expect(&host.run_with(&[("OS_CLOUD", "lab")], &line), 1, "the setting endpoint names the server");
    expect(&host.with_password(&format!("login {endpoint} --user ada"), "pw"), 0, "Logged in");
    for cloud in ["lab", "lob"] {
        expect(&host.run_with(&[("OS_CLOUD", cloud)], "node list"), 0, "because a login is stored");
    }
}

#[test]
fn a_new_password_reaches_the_stored_login_of_that_account_alone() {
    let host = Host::new();
    for name in ["ada", "bob"] {
        expect(&host.with_password(&format!("user add {name}"), PASSWORD), 0, "Added");
    }
    let server = host.serve();
    let login = format!("login http://{} --user bob", address(&server.err("http://")));
    expect(&host.with_password(&login, PASSWORD), 0, "as bob");
    let stored = || fs::read_to_string(host.path().join(".config/apelora/login.json")).unwrap();
    let before = stored();
    expect(&host.with_password("user passwd ada", "renewed"), 0, "Changed");
    assert_eq!(stored(), before);
    expect(&host.with_password("user passwd bob", "renewed"), 0, "Changed");
    assert!(stored().contains(r#""password": "renewed""#));
}

#[test]
fn a_change_of_an_unshared_file_says_that_other_hosts_lack_it() {
    for (database, has_others) in [("sqlite://apelora.db", false), ("postgres://db/apelora", true)] {
        let host = Host::new();
        let etc = host.path().join("etc/apelora");
        fs::create_dir_all(&etc).unwrap();
        fs::write(etc.join("apelora.toml"), format!("database_url = '{database}'\n")).unwrap();
        let line =
            format!("user add ada --role admin --http-basic-user-file {}", etc.join("users").display());
        let output = host.with_password(&line, "correct horse battery");
        assert_eq!((output.code, output.err.contains("only to this host")), (0, has_others), "{output:?}");
    }
}
