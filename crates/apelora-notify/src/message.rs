//! A message, independent of the format in which it is sent.

use apelora_status::outage::CLUSTER;
use serde::{Deserialize, Serialize};

/// What a message is about. The names are the `type` of signed JSON.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Topic {
    /// The verdict has changed.
    #[serde(rename = "verdict.changed")]
    VerdictChanged,
    /// A failed server is proven off, and its instances were restarted as far as possible.
    #[serde(rename = "recovery.finished")]
    RecoveryFinished,
    /// A server was proven off and is back, and no summary has reported that. Or the database was away.
    #[serde(rename = "recovery.missed")]
    RecoveryMissed,
    /// The cluster is protected again.
    #[serde(rename = "verdict.all_clear")]
    AllClear,
    /// A person is still needed.
    #[serde(rename = "verdict.reminder")]
    Reminder,
    /// A host cannot use the database. It is never stored in the outbox.
    #[serde(rename = "database.unavailable")]
    DatabaseUnavailable,
    /// A host can use the database again. It is never stored in the outbox either.
    #[serde(rename = "database.available")]
    DatabaseAvailable,
    /// A BMC reports another health.
    #[serde(rename = "health.changed")]
    HealthChanged,
    /// Holds were placed or released, or the plans for windows changed.
    #[serde(rename = "holds.changed")]
    HoldsChanged,
    /// A window ends soon.
    #[serde(rename = "window.ending")]
    WindowEnding,
    /// The first message to a new target.
    #[serde(rename = "target.added")]
    TargetAdded,
    /// Somebody tests the target.
    #[serde(rename = "target.test")]
    Test,
}

/// How loudly a message should arrive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// Nothing is wrong.
    Info,
    /// Something is wrong, but need not wake anybody.
    Warning,
    /// Something is down and a person is needed.
    Critical,
}

/// What a message says.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Content {
    /// What it is about.
    pub topic: Topic,
    /// How loudly it should arrive.
    pub severity: Severity,
    /// Whether it asks a person to act.
    pub needs_person: bool,
    /// The members that it is about.
    pub members: Vec<String>,
    /// The members whose recovery it sums up.
    #[serde(default)]
    pub recovered: Vec<String>,
    /// One short line.
    pub title: String,
    /// The text, in lines without control characters. It may quote other people and is not escaped.
    pub lines: Vec<String>,
    /// Apelora's own commands, which stand between backticks in the text and must stay fit to be copied.
    pub commands: Vec<String>,
    /// The path of the runbook below `/ui/docs/`, if action is required.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub runbook: Option<String>,
    /// Alternates with each further problem that requires action, while an earlier one of the same urgency lasts.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_second_alert: bool,
    /// Whether any message so far has been a second alert, so that one may have to be resolved.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_had_second_alert: bool,
}

impl Content {
    /// Whether the message is about an incident of `member`. `has_ended` says whether that incident is over.
    pub fn is_about_incident(&self, member: &str, has_ended: bool) -> bool {
        let is_named = self.members.iter().any(|name| name == member);
        match self.topic {
            Topic::VerdictChanged | Topic::Reminder => (is_named || member == CLUSTER) && !has_ended,
            Topic::RecoveryFinished => self.recovered.iter().any(|name| name == member) && !has_ended,
            Topic::RecoveryMissed => is_named,
            Topic::AllClear => true,
            Topic::DatabaseUnavailable
            | Topic::DatabaseAvailable
            | Topic::HealthChanged
            | Topic::HoldsChanged
            | Topic::WindowEnding
            | Topic::TargetAdded
            | Topic::Test => false,
        }
    }

    /// Creates a message that asks for nothing.
    pub fn new(topic: Topic, title: &str, lines: impl IntoIterator<Item = String>) -> Self {
        Self {
            topic,
            severity: Severity::Info,
            needs_person: false,
            members: Vec::new(),
            recovered: Vec::new(),
            title: one_line(title),
            lines: lines.into_iter().map(|line| one_line(&line)).collect(),
            commands: Vec::new(),
            runbook: None,
            is_second_alert: false,
            has_had_second_alert: false,
        }
    }
}

/// A message as the outbox stores it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Message {
    /// A unique id without dots. A retry keeps it.
    pub id: String,
    /// When the message was written, in seconds of Unix time.
    pub at: i64,
    /// The address of the web pages, if it is known.
    pub link: Option<String>,
    /// The ids of the incidents that it is about.
    #[serde(default)]
    pub incidents: Vec<String>,
    /// The address of their page, if there are any and it is known.
    #[serde(default)]
    pub incident_link: Option<String>,
    /// What it says.
    pub content: Content,
    /// How many requests the target has accepted, if the message takes several.
    #[serde(default)]
    pub requests_done: usize,
}

impl Message {
    /// Creates a message without links.
    pub const fn new(id: String, at: i64, content: Content) -> Self {
        Self { id, at, link: None, incidents: Vec::new(), incident_link: None, content, requests_done: 0 }
    }

    /// The address of the runbook. It is only a path if the address of the web pages is unknown.
    pub fn runbook_link(&self) -> Option<String> {
        let pages = self.link.as_deref().unwrap_or("/ui/");
        self.content.runbook.as_ref().map(|path| format!("{pages}docs/{path}"))
    }

    /// The address that a reader should open.
    pub fn best_link(&self) -> Option<&str> {
        self.incident_link.as_deref().or(self.link.as_deref())
    }
}

/// Replaces line breaks and control characters with spaces, and drops characters that hide or reorder text.
fn one_line(text: &str) -> String {
    let is_invisible = |c: &char| {
        matches!(c, '\u{ad}' | '\u{61c}' | '\u{200b}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}'
            | '\u{2060}'..='\u{206f}' | '\u{feff}' | '\u{fff9}'..='\u{fffb}' | '\u{e0000}'..='\u{e007f}')
    };
    let breaks_line = |c: char| c.is_control() || matches!(c, '\u{2028}' | '\u{2029}');
    text.chars().filter(|c| !is_invisible(c)).map(|c| if breaks_line(c) { ' ' } else { c }).collect()
}

/// Lists names as "a, b and c". Beyond ten, the rest is only counted.
pub(crate) fn list<T: AsRef<str>>(names: &[T]) -> String {
    const SHOWN: usize = 10;
    let names: Vec<&str> = names.iter().map(AsRef::as_ref).collect();
    match names.as_slice() {
        [] => String::new(),
        [only] => (*only).to_owned(),
        _ if names.len() > SHOWN => format!("{} and {} more", names[..SHOWN].join(", "), names.len() - SHOWN),
        [first @ .., last] => format!("{} and {last}", first.join(", ")),
    }
}
