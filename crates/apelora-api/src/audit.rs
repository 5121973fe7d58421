//! The audit trail: `GET /apelora/v1/audit`.

use apelora_fencing::write::RecordOutcome;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::ToSchema;

/// The user name of every request to a server without authentication.
pub const NOAUTH_USER: &str = "noauth";

/// A page of the audit trail.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct AuditTrail {
    /// The rows, in the requested order.
    pub audit: Vec<AuditRow>,
    /// The URL of the next page, if there may be one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
    /// Why there are no rows, if a filter is probably mistyped.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}

/// A row of the audit trail.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct AuditRow {
    /// The sequence number. It grows with every row.
    pub seq: i64,
    /// The UUID of the row.
    #[schema(format = "uuid")]
    pub uuid: String,
    /// When the action happened, in UTC.
    #[schema(format = "date-time")]
    pub at: String,
    /// The user who acted. For automatic actions, this is Apelora itself.
    pub user: String,
    /// That user's name, if `user` is an id. Absent if it is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user_name: Option<String>,
    /// The user's project. Empty if there is none.
    pub project: String,
    /// The user's authority for this action: `system`, `owner` or `lessee`. Empty if the user had none.
    pub scope: String,
    /// The leader's epoch, if the action was taken by a worker.
    pub epoch: Option<i64>,
    /// The action, for example `cluster.member.power_off`.
    pub action: String,
    /// `success`, `failed` or `refused`.
    #[schema(value_type = String)]
    pub outcome: RecordOutcome,
    /// The reason code of the outcome.
    pub reason_code: Option<String>,
    /// The UUID of the node that this row is about.
    pub node_uuid: Option<String>,
    /// The name that the node had when the row was written.
    pub node_name: Option<String>,
    /// The name of the cluster member.
    pub member: Option<String>,
    /// The hardware UUID of the server.
    pub hardware_uuid: Option<String>,
    /// A summary in one sentence.
    pub summary: String,
    /// All details of the action.
    #[schema(value_type = Object)]
    pub evidence: Option<Value>,
}

impl AuditRow {
    /// The name of the user who acted, or else the id.
    pub fn actor(&self) -> &str {
        self.user_name.as_deref().unwrap_or(&self.user)
    }

    /// Whether a person or a program acted, and not Apelora itself.
    pub fn is_by_person(&self) -> bool {
        !self.user.starts_with("system:") && self.user != apelora_maintenance::CONDUCTOR
    }

    /// Returns the maintenance entries that the row is about: one, or all that ended with a node or refused a request.
    pub fn entries(&self) -> impl Iterator<Item = &Value> {
        let field = |name: &str| self.evidence.as_ref()?.get(name);
        let several = field("entries").and_then(Value::as_array);
        field("entry").into_iter().chain(several.into_iter().flatten())
    }

    /// Returns a text field of the row's [entries](Self::entries), such as `reason`. Several are joined with `; `.
    pub fn entry_field(&self, name: &str) -> Option<String> {
        let texts: Vec<_> =
            self.entries().filter_map(|entry| entry[name].as_str()).filter(|text| !text.is_empty()).collect();
        (!texts.is_empty()).then(|| texts.join("; "))
    }
}
