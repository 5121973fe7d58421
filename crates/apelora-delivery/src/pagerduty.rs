//! Turns notifications into events of PagerDuty's Events API v2.
//!
//! The events depend only on the notification and on the target's settings. So any server can resolve an alert that
//! another one has triggered. PagerDuty drops a `resolve` for which no alert is open.
//!
//! Source of the format and its limits: `docs/events-API-v2` in the repository PagerDuty/developer-docs.

use apelora_api::NewTarget;
use apelora_notify::{Content, Message, Severity, Topic};
use serde_json::{Value, json};

use crate::destination::{InvalidTarget, invalid};
use crate::text::iso_time;

/// The endpoint of the US service region.
pub const PAGERDUTY_ADDRESS: &str = "https://events.pagerduty.com/v2/enqueue";
const ROUTING_KEY_LENGTH: usize = 32;
/// Maximum length of `payload.summary`. It is counted in bytes here, and in characters by PagerDuty.
const SUMMARY_MAX: usize = 1_024;
/// Maximum length of the details in bytes, far below the 512 KB of an event.
const DETAILS_MAX: usize = 16 << 10;
/// Maximum length of the prefix, so that a `dedup_key` stays within 255 characters.
const PREFIX_MAX: usize = 128;

/// The alerts that the status maintains. A trigger of an open alert pages nobody, so each urgency has its own, and a
/// further problem takes the other one of the pair.
const URGENT: [&str; 2] = ["urgent", "urgent-2"];
const AT_RISK: [&str; 2] = ["at-risk", "at-risk-2"];
/// The alert about a database outage, which all hosts share.
const DATABASE: &str = "database";

/// The checked settings of a PagerDuty target.
pub(crate) struct PagerDuty {
    routing_key: String,
    dedup_prefix: String,
}

impl PagerDuty {
    pub(crate) fn new(target: &NewTarget) -> Result<Self, InvalidTarget> {
        let routing_key = target.secret.as_deref().unwrap_or_default().trim();
        if routing_key.len() != ROUTING_KEY_LENGTH || !routing_key.chars().all(|c| c.is_ascii_alphanumeric())
        {
            return Err(invalid("secret")(
                "PagerDuty needs the routing key of an Events API v2 integration, which has 32 letters and digits",
            ));
        }
        let dedup_prefix = target.dedup_prefix.as_deref().unwrap_or_default();
        if !(1..=PREFIX_MAX).contains(&dedup_prefix.len())
            || !dedup_prefix.chars().all(|c| c.is_ascii_graphic())
        {
            return Err(invalid("dedup_prefix")(
                "give 1 to 128 ASCII characters without spaces, or leave it out",
            ));
        }
        Ok(Self { routing_key: routing_key.to_owned(), dedup_prefix: dedup_prefix.to_owned() })
    }

    /// Returns the events for `message`, in the order in which they must be sent. `host` is the sender.
    pub(crate) fn events(&self, message: &Message, host: &str) -> Vec<Value> {
        let content = &message.content;
        let trigger = |alert: &str| self.trigger(alert, message, host);
        match content.topic {
            Topic::VerdictChanged
            | Topic::RecoveryFinished
            | Topic::AllClear
            | Topic::Reminder
            | Topic::TargetAdded => {
                let turn = usize::from(content.is_second_alert);
                let used = 1 + usize::from(content.has_had_second_alert);
                let (urgent, at_risk) = (&URGENT[..used], &AT_RISK[..used]);
                let (open, affected) = match (content.needs_person, content.severity) {
                    (false, _) => (None, [urgent, at_risk].concat()),
                    (true, Severity::Critical) => (Some(URGENT[turn]), urgent.to_vec()),
                    (true, _) => (Some(AT_RISK[turn]), [urgent, at_risk].concat()),
                };
                let closed = affected.into_iter().filter(|alert| Some(*alert) != open);
                // The trigger comes first, so that an alert stays open whichever event fails.
                open.map(trigger).into_iter().chain(closed.map(|alert| self.resolve(alert))).collect()
            }
            Topic::DatabaseUnavailable if content.needs_person => vec![trigger(DATABASE)],
            Topic::DatabaseAvailable => vec![self.resolve(DATABASE)],
            // Nothing tells Apelora when these are dealt with, so an operator resolves them.
            topic if content.needs_person || topic == Topic::Test => vec![trigger(&message.id)],
            _ => Vec::new(),
        }
    }

    fn trigger(&self, alert: &str, message: &Message, host: &str) -> Value {
        let content = &message.content;
        let summary = summary(content);
        let details = content.lines.join("\n");
        let runbook = message.link.as_ref().and_then(|_| message.runbook_link());
        let links = [("Runbook", runbook.as_deref()), ("Apelora", message.best_link())];
        let links: Vec<_> =
            links.into_iter().filter_map(|(text, href)| Some(json!({"href": href?, "text": text}))).collect();
        json!({
            "routing_key": self.routing_key,
            "event_action": "trigger",
            "dedup_key": self.dedup_key(alert),
            "client": "Apelora",
            "links": links,
            "payload": {
                "summary": &summary[..summary.floor_char_boundary(SUMMARY_MAX)],
                "source": if host.is_empty() { "apelora" } else { host },
                "severity": content.severity,
                "timestamp": iso_time(message.at),
                "custom_details": {
                    "text": &details[..details.floor_char_boundary(DETAILS_MAX)],
                    "members": content.members,
                    "runbook": message.runbook_link(),
                },
            },
        })
    }

    fn resolve(&self, alert: &str) -> Value {
        json!({"routing_key": self.routing_key, "event_action": "resolve", "dedup_key": self.dedup_key(alert)})
    }

    fn dedup_key(&self, alert: &str) -> String {
        format!("{}/{alert}", self.dedup_prefix)
    }
}

/// Returns what PagerDuty shows in a page or reads out in a call.
fn summary(content: &Content) -> String {
    let line = |index: usize| content.lines.get(index).map_or("", String::as_str);
    match content.topic {
        // The headline of a verdict names the servers, and ends with the call to action.
        Topic::VerdictChanged | Topic::RecoveryFinished | Topic::Reminder => format!("Apelora: {}", line(0)),
        // The first line of a greeting is about the target.
        Topic::TargetAdded => format!("Apelora: {}", line(1)),
        _ => format!("Apelora: {}. {}", content.title, line(0)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn events(content: Content) -> Vec<Value> {
        let target = PagerDuty { routing_key: "K".repeat(32), dedup_prefix: "p".to_owned() };
        let link = Some("https://apelora.example.org/ui/".to_owned());
        target.events(&Message { link, ..Message::new("msg_1".to_owned(), 1_800_000_000, content) }, "s1")
    }

    fn actions(content: Content) -> String {
        let action =
            |event: &Value| format!("{} {}", event["event_action"], event["dedup_key"]).replace('"', "");
        events(content).iter().map(action).collect::<Vec<_>>().join(", ")
    }

    fn call(topic: Topic, severity: Severity) -> Content {
        Content { severity, needs_person: true, ..Content::new(topic, "Action required: s3", []) }
    }

    #[test]
    fn the_status_triggers_and_resolves_one_alert_for_each_urgency() {
        let emergency = call(Topic::VerdictChanged, Severity::Critical);
        let risk = call(Topic::RecoveryFinished, Severity::Warning);
        let clear = Content::new(Topic::AllClear, "", []);
        let later = |content: &Content, is_second_alert| Content {
            is_second_alert,
            has_had_second_alert: true,
            ..content.clone()
        };
        for (content, expected) in [
            (later(&emergency, true), "trigger p/urgent-2, resolve p/urgent"),
            (later(&emergency, false), "trigger p/urgent, resolve p/urgent-2"),
            (
                later(&risk, true),
                "trigger p/at-risk-2, resolve p/urgent, resolve p/urgent-2, resolve p/at-risk",
            ),
            (
                later(&clear, false),
                "resolve p/urgent, resolve p/urgent-2, resolve p/at-risk, resolve p/at-risk-2",
            ),
            (emergency, "trigger p/urgent"),
            (call(Topic::Reminder, Severity::Critical), "trigger p/urgent"),
            (risk, "trigger p/at-risk, resolve p/urgent"),
            (clear, "resolve p/urgent, resolve p/at-risk"),
        ] {
            assert_eq!(actions(content), expected);
        }
    }

    #[test]
    fn other_notifications_leave_the_alerts_of_the_status_alone() {
        assert_eq!(actions(call(Topic::DatabaseUnavailable, Severity::Critical)), "trigger p/database");
        assert_eq!(actions(Content::new(Topic::DatabaseUnavailable, "", [])), "");
        assert_eq!(actions(Content::new(Topic::DatabaseAvailable, "", [])), "resolve p/database");
        assert_eq!(actions(call(Topic::RecoveryMissed, Severity::Warning)), "trigger p/msg_1");
        assert_eq!(actions(Content::new(Topic::Test, "", [])), "trigger p/msg_1");
        assert_eq!(actions(Content::new(Topic::HoldsChanged, "", [])), "");
    }

    #[test]
    fn the_summary_has_the_headline_and_one_call_to_action() {
        let headline = "db is down. Action required.".to_owned();
        let change =
            Content { lines: vec![headline.clone()], ..call(Topic::VerdictChanged, Severity::Critical) };
        let lines = vec!["From now on, Apelora reports here.".to_owned(), headline];
        let greeting = Content { lines, ..call(Topic::TargetAdded, Severity::Critical) };
        for content in [change, greeting] {
            assert_eq!(summary(&content), "Apelora: db is down. Action required.");
        }
    }

    #[test]
    fn a_trigger_has_the_required_fields_within_their_limits() {
        let (lines, runbook) = (vec!["\u{fc}".repeat(300_000)], Some("runbooks/night".to_owned()));
        let event = &events(Content { lines, runbook, ..call(Topic::VerdictChanged, Severity::Critical) })[0];
        let payload = &event["payload"];
        assert!((1_020..=1_024).contains(&payload["summary"].as_str().unwrap().len()));
        assert!(event.to_string().len() < 20_000);
        assert_eq!((&payload["source"], &payload["severity"]), (&json!("s1"), &json!("critical")));
        assert_eq!(payload["timestamp"], "2027-01-15T08:00:00Z");
        assert_eq!(event["links"][0]["href"], "https://apelora.example.org/ui/docs/runbooks/night");
    }
}
