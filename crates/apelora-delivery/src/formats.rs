//! The JSON body that each kind of receiver takes.

use apelora_notify::{Message, Severity};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use ring::hmac;
use serde_json::{Value, json};

use crate::pagerduty::PagerDuty;
use crate::text::{self, Markup};

/// The format of a webhook.
pub(crate) enum Format {
    /// ntfy's JSON, which is sent to the root of the server and names the topic.
    Ntfy {
        topic: String,
    },
    Slack,
    Discord,
    Teams,
    /// Standard Webhooks.
    Signed(hmac::Key),
    /// An empty body.
    Heartbeat,
    /// Any number of events, each in a request of its own.
    PagerDuty(PagerDuty),
}

impl Format {
    /// Returns the bodies of the requests for `message`. `now` is in seconds of Unix time, and `host` is the sender.
    pub(crate) fn bodies(&self, message: &Message, now: i64, host: &str) -> Vec<Value> {
        let content = &message.content;
        let parts = |markup| (text::title(message, markup), text::body(message, markup, now, 0));
        let joined = |markup| {
            let title = text::title(message, markup);
            format!("{title}\n{}", text::body(message, markup, now, title.len() + 1))
        };
        let body = match self {
            Self::Heartbeat => return Vec::new(),
            Self::PagerDuty(target) => return target.events(message, host),
            Self::Ntfy { topic } => {
                let (title, text) = parts(Markup::Plain);
                let (priority, tags) = match content.severity {
                    Severity::Info => (3, &[][..]),
                    Severity::Warning => (4, &["warning"][..]),
                    Severity::Critical => (5, &["rotating_light"][..]),
                };
                let mut body = json!({"topic": topic, "title": title, "message": text, "priority": priority, "tags": tags});
                if let Some(link) = message.best_link() {
                    body["click"] = link.into();
                }
                body
            }
            // No other field: some receivers of this format refuse what they do not know.
            Self::Slack => json!({"text": joined(Markup::Slack)}),
            // The empty list disables all mentions, and the flag 4 link previews.
            Self::Discord => {
                json!({"content": joined(Markup::Discord), "allowed_mentions": {"parse": []}, "flags": 4})
            }
            Self::Teams => {
                let (title, text) = parts(Markup::Teams);
                let card = json!({
                    "$schema": "http://adaptivecards.io/schemas/adaptive-card.json",
                    "type": "AdaptiveCard",
                    "version": "1.2",
                    "body": [
                        {"type": "TextBlock", "text": title, "weight": "Bolder", "wrap": true},
                        {"type": "TextBlock", "text": text, "wrap": true},
                    ],
                });
                let attachment =
                    json!({"contentType": "application/vnd.microsoft.card.adaptive", "content": card});
                json!({"type": "message", "attachments": [attachment]})
            }
            Self::Signed(_) => json!({
                "type": content.topic,
                "timestamp": text::iso_time(message.at),
                "data": {
                    "severity": content.severity,
                    "needs_person": content.needs_person,
                    "members": content.members,
                    "title": content.title,
                    "text": content.lines.join("\n"),
                    "link": message.link,
                    "incidents": message.incidents,
                    "incident_link": message.incident_link,
                    "runbook_link": message.runbook_link(),
                },
            }),
        };
        vec![body]
    }
}

/// Parses a signing key: `whsec_` and the Base64 of 24 to 64 bytes.
pub(crate) fn signing_key(secret: &str) -> Option<hmac::Key> {
    let key = BASE64.decode(secret.strip_prefix("whsec_")?).ok()?;
    (24..=64).contains(&key.len()).then(|| hmac::Key::new(hmac::HMAC_SHA256, &key))
}

/// Returns the value of `webhook-signature`.
pub(crate) fn signature(key: &hmac::Key, id: &str, timestamp: i64, body: &str) -> String {
    format!("v1,{}", BASE64.encode(hmac::sign(key, format!("{id}.{timestamp}.{body}").as_bytes())))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::text::tests::message;

    #[test]
    fn the_signature_matches_a_known_one() {
        let key = signing_key("whsec_AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=").unwrap();
        let body =
            r#"{"type":"member.proven_off","timestamp":"2027-01-15T08:00:00Z","data":{"member":"s3"}}"#;
        assert_eq!(
            signature(&key, "evt_42", 1_800_000_000, body),
            "v1,gbc97jVXPMbT5o3EDRF0cXK1YPdru91YvmxNtPdVywM="
        );
    }

    #[test]
    fn the_longest_message_fits_discord() {
        let message = message(&"_".repeat(5_000), &"_".repeat(5_000));
        let body = &Format::Discord.bodies(&message, message.at, "h")[0];
        assert!((1_790..=1_800).contains(&body["content"].as_str().unwrap().len()));
    }
}
