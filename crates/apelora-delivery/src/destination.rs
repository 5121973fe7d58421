//! A checked target, and one attempt to reach it.

use std::time::Duration;

use apelora_api::NewTarget;
use apelora_notify::{Failure, FailureKind, Message};
use futures_util::future::BoxFuture;
use tokio::time::{Instant, timeout};

use crate::address::Address;
use crate::mail::MailServer;
use crate::smtp;
use crate::webhook::{Webhook, choose_format};

/// Maximum duration of one attempt over HTTP, from resolving the name to the end of the answer.
pub const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(15);

/// Maximum length of an address, a secret or a proxy's URL, in bytes.
const TEXT_MAX: usize = 4_096;

/// A setting of a target is invalid. The text does not quote it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{field}: {problem}")]
pub struct InvalidTarget {
    /// The setting's name.
    pub field: &'static str,
    /// What is wrong with it.
    pub problem: &'static str,
}

/// Returns a function that blames `field` for a problem.
pub(crate) fn invalid(field: &'static str) -> impl Fn(&'static str) -> InvalidTarget {
    move |problem| InvalidTarget { field, problem }
}

/// The circumstances of one attempt.
#[derive(Debug, Clone, Copy)]
pub struct Attempt<'a> {
    /// The message. A heartbeat URL is called without it.
    pub message: Option<&'a Message>,
    /// The current time, in seconds of Unix time.
    pub now: i64,
    /// The name of the sending host.
    pub host: &'a str,
    /// When the attempt is given up.
    pub deadline: Instant,
}

/// The result of a successful attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Accepted {
    /// The status of the receiver's answer, such as `HTTP 200`.
    pub answer: String,
    /// Whether that was the message's last request. Otherwise count it in [`Message::requests_done`], and go on.
    pub is_complete: bool,
}

impl Accepted {
    pub(crate) const fn whole(answer: String) -> Self {
        Self { answer, is_complete: true }
    }
}

/// A target whose settings are valid.
pub struct Destination {
    host: String,
    transport: Transport,
}

enum Transport {
    Mail(MailServer),
    Http(Box<Webhook>),
}

impl Destination {
    /// Checks the settings of a target. It contacts nobody.
    ///
    /// # Errors
    /// Fails on the first setting that is missing, invalid or without effect for this kind of target.
    pub fn new(target: &NewTarget) -> Result<Self, InvalidTarget> {
        let is_name_char = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_');
        if !(1..=64).contains(&target.name.len()) || !target.name.chars().all(is_name_char) {
            return Err(invalid("name")("give 1 to 64 letters, digits, - and _"));
        }
        let texts = [
            ("address", Some(&target.address)),
            ("secret", target.secret.as_ref()),
            ("proxy", target.proxy.as_ref()),
        ];
        for (field, text) in texts {
            if text
                .is_some_and(|text| !(1..=TEXT_MAX).contains(&text.len()) || text.contains(char::is_control))
            {
                return Err(invalid(field)("give one line of 1 to 4096 bytes"));
            }
        }
        let mut address = Address::parse(&target.address).map_err(invalid("address"))?;
        let (host, _) = address.host_and_port().map_err(invalid("address"))?;
        let transport = match choose_format(target, &mut address.path)? {
            None => Transport::Mail(MailServer::new(target, address)?),
            Some(format) => Transport::Http(Box::new(Webhook::new(target, address, format)?)),
        };
        Ok(Self { host, transport })
    }

    /// Checks that no password or token would cross a network in clear text.
    ///
    /// # Errors
    /// Fails with the setting whose secret would.
    pub fn require_encrypted_secrets(&self) -> Result<(), InvalidTarget> {
        match &self.transport {
            Transport::Http(webhook) => webhook.exposure.clone().map_or(Ok(()), Err),
            // A login is refused without TLS.
            Transport::Mail(_) => Ok(()),
        }
    }

    /// The host of the address: the only part that may be shown.
    pub fn host(&self) -> &str {
        &self.host
    }

    /// How long an attempt should be given.
    pub const fn max_duration(&self) -> Duration {
        match self.transport {
            Transport::Http(_) => ATTEMPT_TIMEOUT,
            Transport::Mail(_) => smtp::MAX_DURATION,
        }
    }

    /// Makes one attempt, which is one request. A target that throttles would otherwise never get the later ones.
    ///
    /// # Errors
    /// Fails if the receiver did not accept the message in time. It may have arrived all the same.
    pub fn send<'a>(&'a self, attempt: Attempt<'a>) -> BoxFuture<'a, Result<Accepted, Failure>> {
        Box::pin(async move {
            match &self.transport {
                Transport::Http(webhook) => webhook.send(attempt).await,
                Transport::Mail(server) => {
                    within(attempt.deadline.duration_since(Instant::now()), server.send(attempt))
                        .await
                        .map(Accepted::whole)
                }
            }
        })
    }
}

/// Returns a failure after which another attempt can succeed.
pub(crate) fn transient(cause: &str) -> Failure {
    Failure { kind: FailureKind::Transient(None), cause: apelora_http::one_line(cause, 400) }
}

pub(crate) fn timed_out(after: Duration) -> Failure {
    transient(&format!("no answer within {:.0} s", after.as_secs_f32()))
}

/// Awaits `work` for at most `limit`.
pub(crate) async fn within<T>(
    limit: Duration,
    work: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    timeout(limit, work).await.unwrap_or_else(|_| Err(timed_out(limit)))
}

impl std::fmt::Debug for Destination {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Destination").field("host", &self.host).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn target(kind: &str, address: &str, more: &Value) -> NewTarget {
        let mut target = json!({"name": "t", "kind": kind, "address": address});
        target.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        serde_json::from_value(target).unwrap()
    }

    fn check(kind: &str, address: &str, more: &Value) -> Result<String, String> {
        let destination = Destination::new(&target(kind, address, more));
        destination.map(|destination| format!("{destination:?}")).map_err(|e| e.to_string())
    }

    #[test]
    fn secrets_over_plain_http_are_recognised() {
        let (none, token) = (json!({}), json!({"secret": "tk_1"}));
        let signed = json!({"secret": format!("whsec_{}", "A".repeat(32))});
        let pager = json!({"secret": "R0".repeat(16), "dedup_prefix": "apelora/1"});
        let proxy = |url: &str| json!({"proxy": url});
        for (kind, address, more, exposed) in [
            ("ntfy", "http://lan/ops", &token, Some("address")),
            ("ntfy", "http://u:p@lan/ops", &none, Some("address")),
            ("ntfy", "http://lan/ops?auth=x", &none, Some("address")),
            ("slack", "http://10.0.0.1/hooks/x", &none, Some("address")),
            ("heartbeat", "http://lan/ping/x", &none, Some("address")),
            ("pagerduty", "http://lan/enqueue", &pager, Some("address")),
            ("slack", "https://chat/x", &proxy("http://u:p@lan:3128"), Some("proxy")),
            ("slack", "https://chat/x", &proxy("http://lan:3128"), None),
            ("slack", "https://chat/x", &proxy("http://u:p@localhost:3128"), None),
            ("ntfy", "http://lan/ops", &none, None),
            ("json", "http://lan/events", &signed, None),
            ("ntfy", "https://lan/ops", &token, None),
            ("ntfy", "http://127.0.0.1:8080/ops", &token, None),
            ("ntfy", "http://[::1]/ops", &token, None),
        ] {
            let checked = Destination::new(&target(kind, address, more)).unwrap().require_encrypted_secrets();
            assert_eq!(checked.err().map(|error| error.field), exposed, "{kind} {address} {more}");
        }
    }

    #[test]
    fn only_the_host_of_a_valid_address_shows() {
        let mail = json!({"to": ["ops@example.org"]});
        for (kind, address, more, host) in [
            ("slack", " https://Hooks.example.org/SECRET ", json!({}), "hooks.example.org"),
            ("ntfy", "http://u:SECRET@[::1]:8080/sub/SECRET/", json!({}), "::1"),
            (
                "teams",
                "https://example.org?sig=SECRET",
                json!({"proxy": "http://u:SECRET@p:3128"}),
                "example.org",
            ),
            ("mail", "smtp://u@example.org:SECRET@mail.example.org", mail.clone(), "mail.example.org"),
            ("mail", "smtp+plain://localhost:2525", mail, "localhost"),
        ] {
            assert_eq!(check(kind, address, &more), Ok(format!("Destination {{ host: {host:?}, .. }}")));
        }
    }

    #[test]
    fn a_mistake_names_its_field_and_quotes_nothing() {
        let to = json!({"to": ["ops@example.org"]});
        for (kind, address, more, field) in [
            ("slack", "example.org/SECRET", json!({}), "address"),
            ("slack", "ftp://example.org/SECRET", json!({}), "address"),
            ("slack", "https://example.org/SECRET x", json!({}), "address"),
            ("slack", "https://example.org/SECRET\r\nX: y", json!({}), "address"),
            ("slack", "https://u:SECRET/x@example.org/", json!({}), "address"),
            ("slack", "https://example.org/", json!({"name": "a/SECRET"}), "name"),
            ("slack", "https://example.org/", json!({"secret": "SECRET"}), "secret"),
            ("slack", "https://example.org/", to.clone(), "to"),
            ("slack", "http://example.org/", json!({"proxy": "http://p"}), "proxy"),
            ("slack", "https://example.org/", json!({"proxy": "socks5://SECRET"}), "proxy"),
            ("ntfy", "https://example.org/", json!({}), "address"),
            ("ntfy", "https://example.org/SECRET.x", json!({}), "address"),
            ("ntfy", "https://u:p@example.org/t", json!({"secret": "SECRET"}), "secret"),
            ("json", "https://example.org/", json!({}), "secret"),
            ("json", "https://example.org/", json!({"secret": "whsec_SECRETAA"}), "secret"),
            ("heartbeat", "https://example.org/", json!({"only_needs_person": true}), "only_needs_person"),
            ("pagerduty", "https://example.org/", json!({"dedup_prefix": "p"}), "secret"),
            ("pagerduty", "https://example.org/", json!({"dedup_prefix": "p", "secret": "SECRET"}), "secret"),
            (
                "pagerduty",
                "https://example.org/",
                json!({"dedup_prefix": "a b", "secret": "K".repeat(32)}),
                "dedup_prefix",
            ),
            ("slack", "https://example.org/", json!({"dedup_prefix": "p"}), "dedup_prefix"),
            ("email", "https://example.org", to.clone(), "address"),
            ("mail", "https://example.org", to.clone(), "address"),
            ("mail", "smtp://example.org", json!({}), "to"),
            ("mail", "smtp://example.org", json!({"to": ["SECRET"]}), "to"),
            ("mail", "smtp://example.org", json!({"to": ["a@b.org\r\nBcc: c@d.org"]}), "to"),
            ("mail", "smtp://u@example.org", to.clone(), "secret"),
            ("mail", "smtp+plain://u:SECRET@example.org", to, "address"),
        ] {
            let error = check(kind, address, &more).unwrap_err();
            assert!(
                error.starts_with(&format!("{field}: ")) && !error.contains("SECRET"),
                "{address} {more}: {error}"
            );
        }
    }
}
