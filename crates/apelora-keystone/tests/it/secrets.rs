//! Tests that logs, errors and debug output never reveal tokens, passwords or Keystone's responses.

use std::collections::HashMap;
use std::fmt::Write as _;
use std::sync::{LazyLock, Mutex, Once};
use std::thread::ThreadId;
use std::time::Duration;

use apelora_keystone::{AuthRequest, Token, Validator};
use apelora_lab::keystone::{Keystone, KeystoneCall};
use apelora_lab::redfish::{FullResponse, HttpReply};
use serde_json::json;
use tokio::time::advance;
use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Metadata, Subscriber};

use crate::support::{Lab, PASSWORD, body, config, token};

const TOKEN: &str = "gAAAAABsubject-token-that-nobody-may-read";

/// What each thread has logged, at any level.
static CAPTURED: LazyLock<Mutex<HashMap<ThreadId, String>>> = LazyLock::new(Mutex::default);

/// Captures the log output of all threads.
///
/// A per-thread subscriber would be unreliable: it can miss events if another thread reaches the same log
/// statement first.
#[derive(Clone, Copy)]
struct LogCapture;

impl LogCapture {
    fn start() -> Self {
        static STARTED: Once = Once::new();
        STARTED.call_once(|| tracing::subscriber::set_global_default(Self).unwrap());
        Self
    }

    fn write(text: impl FnOnce(&mut String)) {
        text(CAPTURED.lock().unwrap().entry(std::thread::current().id()).or_default());
    }

    /// What this thread has logged.
    fn captured(self) -> String {
        CAPTURED.lock().unwrap().get(&std::thread::current().id()).cloned().unwrap_or_default()
    }
}

impl Subscriber for LogCapture {
    fn enabled(&self, _: &Metadata<'_>) -> bool {
        true
    }
    fn new_span(&self, span: &Attributes<'_>) -> Id {
        Self::write(|log| span.record(&mut Writer(log)));
        Id::from_u64(1)
    }
    fn record(&self, _: &Id, values: &Record<'_>) {
        Self::write(|log| values.record(&mut Writer(log)));
    }
    fn record_follows_from(&self, _: &Id, _: &Id) {}
    fn event(&self, event: &Event<'_>) {
        Self::write(|log| {
            write!(log, "\n{} ", event.metadata().level()).unwrap();
            event.record(&mut Writer(log));
        });
    }
    fn enter(&self, _: &Id) {}
    fn exit(&self, _: &Id) {}
}

struct Writer<'a>(&'a mut String);

impl Visit for Writer<'_> {
    fn record_debug(&mut self, field: &Field, value: &dyn std::fmt::Debug) {
        write!(self.0, "{}={value:?} ", field.name()).unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn nothing_secret_is_logged_or_printed() {
    let capture = LogCapture::start();
    let lab = Lab::with_limits(|l| (l.cache, l.refusal_cache) = (Duration::ZERO, Duration::ZERO));
    let mut printed = String::new();
    let echo = |status: u16| {
        FullResponse::json(status, &json!({"error": {"code": status, "message": format!("no {TOKEN}")}}))
    };
    let mut wrong_type = body("nova");
    wrong_type["token"]["roles"] = json!(TOKEN);
    let mut wrong_time = body("nova");
    wrong_time["token"]["expires_at"] = json!(TOKEN);
    let mut wrong_kind = body("nova");
    wrong_kind["token"]["user"] = json!({"id": {"x": TOKEN}});

    for reply in [
        HttpReply::Full(FullResponse::json(200, &body("nova"))),
        HttpReply::Full(echo(404)),
        HttpReply::Full(echo(401)),
        HttpReply::Full(echo(403)),
        HttpReply::Full(echo(500)),
        HttpReply::Full(echo(400)),
        HttpReply::Full(FullResponse { body: TOKEN.as_bytes().to_vec(), ..FullResponse::empty(404) }),
        HttpReply::Full(FullResponse { body: TOKEN.as_bytes().to_vec(), ..FullResponse::empty(200) }),
        HttpReply::Full(
            FullResponse::empty(302).with_header("Location", &format!("https://192.0.2.99/{TOKEN}")),
        ),
        HttpReply::Full(FullResponse::json(200, &wrong_type)),
        HttpReply::Full(FullResponse::json(200, &wrong_time)),
        HttpReply::Full(FullResponse::json(200, &wrong_kind)),
        HttpReply::Endless(format!("HTTP/1.1 {TOKEN}\r\n").into_bytes(), b"x".to_vec()),
        HttpReply::Endless(format!("{TOKEN}\r\n").into_bytes(), b"x".to_vec()),
        HttpReply::Drop,
    ] {
        for call in [KeystoneCall::Validate, KeystoneCall::LogIn] {
            lab.keystone().override_reply(call, Some(reply.clone()));
            advance(Duration::from_secs(3601)).await;
            let outcome = lab.validate(TOKEN).await;
            writeln!(printed, "{outcome:?}").unwrap();
            if let Err(reason) = outcome {
                writeln!(printed, "{reason} {}", reason.code()).unwrap();
            }
            lab.keystone().override_reply(call, None);
        }
    }
    lab.keystone().set_account(Keystone::account("apelora", "another", "service", "Default"));
    advance(Duration::from_secs(3601)).await;
    writeln!(printed, "{:?}", lab.validate(TOKEN).await).unwrap();

    let subject = token(TOKEN);
    let request = AuthRequest { token: &subject, service_token: Some(&subject), method: "GET", path: "/" };
    writeln!(printed, "{subject:?} {request:?} {:?}", lab.validator).unwrap();
    writeln!(printed, "{:?}", config("https://keystone.example.org")).unwrap();
    writeln!(printed, "{:?}", Token::parse(format!("{TOKEN} {TOKEN}").as_bytes())).unwrap();
    let mut bad = config(&format!("https://apelora:{PASSWORD}@keystone"));
    writeln!(printed, "{:?}", Validator::new(bad.clone())).unwrap();
    bad.url = "https://keystone.example.org".to_owned();
    bad.credentials.username.clear();
    writeln!(printed, "{:?}", Validator::new(bad)).unwrap();

    let log = capture.captured();
    for level in ["ERROR", "WARN", "INFO", "DEBUG"] {
        assert!(log.contains(level), "nothing was logged as {level}: {log}");
    }
    assert!(log.contains("check user, password, project"), "{log}");
    for text in [&log, &printed] {
        for secret in [TOKEN, "nobody-may-read", "own-token", "S3cr3t", "marker\\\"", "another"] {
            assert!(!text.contains(secret), "{secret} in {text}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn trouble_is_told_when_it_begins_and_now_and_then() {
    let capture = LogCapture::start();
    let lab = Lab::with_limits(|l| l.cache = Duration::ZERO);
    lab.keystone().add_token(TOKEN, body("nova"));
    let broken = Some(HttpReply::Full(FullResponse::empty(500)));
    let count_lines = |level: &str| capture.captured().matches(level).count();
    lab.keystone().override_reply(KeystoneCall::Validate, broken.clone());
    for second in 0..60 {
        assert!(lab.validate(TOKEN).await.is_err());
        assert_eq!(count_lines("WARN"), 1 + second / 30, "after {second} s");
        advance(Duration::from_secs(1)).await;
    }
    assert_eq!(count_lines("INFO"), 0);
    lab.keystone().override_reply(KeystoneCall::Validate, None);
    for _ in 0..3 {
        assert!(lab.validate(TOKEN).await.is_ok());
        assert_eq!(count_lines("INFO"), 1);
    }
    // An intermittent failure is not logged on every occurrence either.
    let before = count_lines("WARN");
    for _ in 0..10 {
        lab.keystone().override_reply(KeystoneCall::Validate, broken.clone());
        assert!(lab.validate(TOKEN).await.is_err());
        lab.keystone().override_reply(KeystoneCall::Validate, None);
        assert!(lab.validate(TOKEN).await.is_ok());
    }
    assert!(count_lines("WARN") <= before + 1 && count_lines("INFO") <= 2, "{}", capture.captured());
}
