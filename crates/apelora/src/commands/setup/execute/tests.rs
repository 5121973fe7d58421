//! Tests the join tokens of the first `setup` against a stub of the host's agent.

use std::fs;
use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::fs::MetadataExt as _;

use apelora_http::mutual;
use apelora_sharing::{Invitation, Items, Key, Role, Token, Version};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::*;
use crate::commands::setup::incus::Server;
use crate::config::Installation;
use crate::sharing::state::Joined;
use crate::system::single_thread_runtime;

/// Host s1 after the steps of `setup`, with a replicated database that waits for s2 and s3.
struct FirstHost {
    files: Files,
    joined: Joined,
    _root: TempDir,
}

impl FirstHost {
    /// Also returns the socket on which the host's agent would listen.
    fn new() -> (Self, TcpListener) {
        let root = tempfile::tempdir().unwrap();
        let installation = Installation::new(&vec![("APELORA_INSTALL_ROOT".into(), root.path().into())]);
        fs::create_dir_all(installation.file("")).unwrap();
        fs::write(installation.file("apelora.toml"), "").unwrap();
        let (user, group) = root.path().metadata().map(|own| (own.uid(), own.gid())).unwrap();
        let users =
            ["apelora", "apelora-worker"].map(|name| format!("{name}:x:{user}:{group}::/:/bin/false\n"));
        fs::write(root.path().join("etc/passwd"), users.concat()).unwrap();
        let (files, listener) =
            (Files::open(installation).unwrap(), TcpListener::bind("127.0.0.1:0").unwrap());
        let own = apelora_sharing::Host {
            address: listener.local_addr().unwrap(),
            key: State(&files).identity().unwrap().fingerprint().into(),
            role: Role::Worker,
            incus_url: Some("https://127.0.0.1:8443".to_owned()),
            account: String::new(),
        };
        let items = Items::from([
            (Key::Host("s1".to_owned()), json!(own).to_string()),
            (Key::DatabaseHosts, "127.0.0.1 127.0.0.2 127.0.0.3".to_owned()),
            (Key::DatabaseKey, "key".to_owned()),
        ]);
        let joined = Joined { name: "s1".into(), version: Version::first("site".into(), items, "k".into()) };
        let host = Self { files, joined, _root: root };
        host.store(&host.joined);
        (host, listener)
    }

    fn store(&self, joined: &Joined) {
        fs::write(State(&self.files).path("configuration.json"), json!(joined).to_string()).unwrap();
    }

    /// Starts an agent that reads one request and sends `answer`. Without an answer, it closes the connection.
    fn answer_once(&self, listener: TcpListener, answer: Option<Value>) {
        let identity = State(&self.files).identity().unwrap();
        listener.set_nonblocking(true).unwrap();
        let serve = async move {
            let (tcp, _) = tokio::net::TcpListener::from_std(listener)?.accept().await?;
            let (mut stream, _) = mutual::accept(tcp, &identity).await?;
            let mut request = vec![0; stream.read_u32().await?.try_into().unwrap()];
            stream.read_exact(&mut request).await?;
            if let Some(answer) = answer.map(|answer| answer.to_string()) {
                stream.write_u32(answer.len().try_into().unwrap()).await?;
                stream.write_all(answer.as_bytes()).await?;
            }
            stream.shutdown().await
        };
        std::thread::spawn(move || single_thread_runtime()?.block_on(serve));
    }

    fn invite(&self) -> Result<Vec<String>, CommandError> {
        let server = |number| Server {
            name: format!("s{number}"),
            url: format!("https://127.0.0.{number}:8443"),
            status: "Online".to_owned(),
            failure_domain: "default".to_owned(),
            address: Some(Ipv4Addr::new(127, 0, 0, number)),
        };
        invite_others(&self.files, &Cluster { servers: (1..=3).map(server).collect(), ..Cluster::default() })
    }

    /// Asserts that s2 and s3 get tokens that match the agent's stored invitations. Returns the warning, if any.
    #[track_caller]
    fn expect_tokens(&self) -> Option<String> {
        let lines = self.invite().unwrap();
        let stored = fs::read(State(&self.files).path("invitations.json")).unwrap();
        let stored: Vec<Invitation> = serde_json::from_slice(&stored).unwrap();
        let own = self.joined.host().unwrap();
        for name in ["s2", "s3"] {
            let start = format!("  on {name}: apelora setup --join ");
            let token = lines.iter().find_map(|line| Token::parse(line.strip_prefix(&start)?));
            let token = token.unwrap_or_else(|| panic!("no token for {name} in {lines:?}"));
            assert_eq!((token.address, token.issuer), (own.address, own.key));
            let invitation = stored.iter().find(|it| it.digest == Invitation::digest_of(&token.secret));
            assert_eq!(
                invitation.unwrap().check(name, &self.joined.version, crate::system::unix_time()),
                Ok(())
            );
        }
        lines.into_iter().find(|line| line.starts_with("Warning: "))
    }
}

#[test]
fn tokens_have_no_warning_if_the_first_version_is_stored() {
    let (host, listener) = FirstHost::new();
    host.answer_once(listener, Some(json!({"Ok": {"number": 1, "changes": [], "notes": [], "behind": []}})));
    assert_eq!(host.expect_tokens(), None);
}

#[test]
fn tokens_are_issued_while_the_database_is_stalled() {
    let (host, listener) = FirstHost::new();
    let cause = "the database cannot be used: no answer within 4 s";
    host.answer_once(listener, Some(json!({"Err": {"NotHere": cause}})));
    assert!(host.expect_tokens().unwrap().contains(cause));
}

#[test]
fn tokens_are_issued_if_the_agent_does_not_accept_the_connection() {
    let (host, _listener) = FirstHost::new();
    assert!(host.expect_tokens().unwrap().contains("cannot be reached"));
}

#[test]
fn tokens_are_issued_if_the_agent_exits_during_the_request() {
    let (host, listener) = FirstHost::new();
    host.answer_once(listener, None);
    assert!(host.expect_tokens().unwrap().contains("has not answered"));
}

#[test]
fn no_token_is_issued_if_another_installation_uses_the_database() {
    let (host, listener) = FirstHost::new();
    let cause = "another configuration is shared through this database";
    host.answer_once(listener, Some(json!({"Err": {"Final": cause}})));
    assert_eq!(host.invite().unwrap_err().to_string(), cause);
    assert!(!State(&host.files).path("invitations.json").exists());
}

#[test]
fn tokens_are_pending_only_until_they_are_printed_or_a_host_joins() {
    let (host, _listener) = FirstHost::new();
    for are_pending in [true, false, true] {
        State(&host.files).set_tokens_pending(are_pending).unwrap();
        assert_eq!(are_tokens_pending(&host.files), are_pending);
    }
    let mut items = host.joined.version.items().clone();
    items.insert(Key::Host("s2".to_owned()), json!(host.joined.host()).to_string());
    host.store(&Joined { name: "s1".into(), version: Version::first("site".into(), items, "k".into()) });
    assert!(!are_tokens_pending(&host.files));
}
