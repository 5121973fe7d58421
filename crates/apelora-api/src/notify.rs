//! The targets of messages: `/apelora/v1/targets`.

use serde::{Deserialize, Serialize};
use strum::{EnumString, IntoStaticStr, VariantArray};
use utoipa::ToSchema;

/// The protocol and format with which a target is reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[derive(EnumString, IntoStaticStr, VariantArray)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum TargetKind {
    /// Plain-text email over SMTP. A request may also call it `email`.
    #[serde(alias = "email")]
    #[strum(to_string = "mail", serialize = "email")]
    Mail,
    /// A topic of an ntfy server.
    Ntfy,
    /// A webhook that takes a `text` field: Slack, Mattermost, Matrix Hookshot and others.
    Slack,
    /// A Discord webhook.
    Discord,
    /// A Workflows webhook of Microsoft Teams.
    Teams,
    /// JSON, signed as Standard Webhooks specifies.
    Json,
    /// A URL that is called about once a minute while Apelora works. It gets no notifications.
    Heartbeat,
    /// PagerDuty's Events API v2. It gets only what requires action, and the end of that.
    Pagerduty,
}

impl TargetKind {
    /// All kinds.
    pub const ALL: &[Self] = Self::VARIANTS;

    /// The kind's stable name.
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

/// A request to add a target. It contains secrets, so it has no `Debug` output.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewTarget {
    /// The target's name: 1 to 64 letters, digits, `-` and `_`.
    pub name: String,
    /// The protocol and format.
    pub kind: TargetKind,
    /// The URL. It is a secret: only its host is ever shown. For `pagerduty`, an empty one selects the US service region.
    pub address: String,
    /// The password for `mail`, a bearer token for `ntfy` and `heartbeat`, the signing key for `json`, or the routing key
    /// for `pagerduty`.
    #[serde(default)]
    pub secret: Option<String>,
    /// The URL of an HTTP proxy through which an `https` address is reached.
    #[serde(default)]
    pub proxy: Option<String>,
    /// The sender of mail.
    #[serde(default)]
    pub from: Option<String>,
    /// The recipients of mail.
    #[serde(default)]
    pub to: Vec<String>,
    /// Whether the target gets only what requires action. Otherwise it gets everything.
    #[serde(default)]
    pub only_needs_person: bool,
    /// The start of each `dedup_key` of a `pagerduty` target. By default, it is unique to the target.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dedup_prefix: Option<String>,
}

/// A target, without its secrets.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Target {
    /// The target's name.
    pub name: String,
    /// `mail`, `ntfy`, `slack`, `discord`, `teams`, `json`, `heartbeat` or `pagerduty`.
    #[schema(value_type = TargetKind)]
    pub kind: String,
    /// The host of its address.
    pub host: String,
    /// Whether it gets only what requires action.
    pub only_needs_person: bool,
    /// How many notifications wait for it in the outbox.
    pub waiting: u64,
    /// When it last accepted a notification or a heartbeat, in ISO 8601. Null if it never has.
    pub delivered_at: Option<String>,
    /// Why the latest attempt failed. Null if it succeeded.
    pub error: Option<String>,
    /// Whether it keeps failing. That makes the status `at_risk`.
    pub failing: bool,
}

/// All targets.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Targets {
    /// The targets, sorted by name.
    pub targets: Vec<Target>,
}

/// A target that was removed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct RemovedTarget {
    /// The target's name.
    pub name: String,
    /// How many waiting notifications were deleted with it.
    pub dropped: u64,
}

/// A request to send a test notification. It has no fields.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct TestTarget {}

/// The result of a test notification.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct TestedTarget {
    /// The target's name.
    pub name: String,
    /// Whether the target accepted the notification.
    pub delivered: bool,
    /// The status of the target's answer, or why there was none. It never quotes the answer's body.
    pub answer: String,
}
