//! The failures of servers: `GET /apelora/v1/incidents`.

use serde::{Deserialize, Serialize};
use strum::IntoStaticStr;
use utoipa::ToSchema;

use crate::FenceRecord;

/// A page of incidents.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Incidents {
    /// The incidents, newest first.
    pub incidents: Vec<Incident>,
    /// The URL of the next page, if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
    /// Since when no leader has seen the cluster, so that incidents may be missing. Absent while one does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub not_watched_since: Option<String>,
    /// For how many seconds of the last 30 days no leader saw the cluster. Absent if there are none, and with `open=true`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub not_watched_secs: Option<u64>,
}

/// One failure of a server or the cluster, from its last answer to its return. All times are on the database's clock.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Incident {
    /// When Apelora noticed it, in UTC, and the member or `@cluster`: `20270115-032104-s3`.
    pub id: String,
    /// The member that failed. Empty for an outage of the cluster.
    pub member: String,
    /// The members that are known to have gone down in an outage of the cluster. Each also has an incident of its own.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub members: Vec<String>,
    /// `server_away`, `cluster_away`, `instances_down` (the server is back), `ended` or `unknown`.
    #[schema(value_type = String)]
    pub state: IncidentState,
    /// When it began. `start` says what this time is.
    #[schema(format = "date-time")]
    pub began_at: String,
    /// `last_answer` or `estimate`: the durations are upper limits. `first_record`: the last answer was not stored,
    /// and they are lower limits.
    #[schema(value_type = String)]
    pub start: IncidentStart,
    /// When the latest of the instances that run on other members was seen running.
    #[schema(format = "date-time")]
    pub restarted_at: Option<String>,
    /// When the server was seen running again, or was removed from the cluster.
    #[schema(format = "date-time")]
    pub returned_at: Option<String>,
    /// For how long the server was offline or the cluster unreachable, or has been. Null if that is not known.
    pub away_secs: Option<u64>,
    /// How many instances went down. Null if that is not known.
    pub instances_down: Option<usize>,
    /// The longest downtime of one of them, so far.
    pub longest_downtime_secs: Option<u64>,
    /// The incident in a few sentences.
    pub sentence: String,
}

impl Incident {
    /// Whether it is an outage of the whole cluster.
    pub const fn is_of_cluster(&self) -> bool {
        self.member.is_empty()
    }
}

/// How far an incident has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum IncidentState {
    /// The server is not back.
    ServerAway,
    /// The cluster does not answer.
    ClusterAway,
    /// The server is back, and some instances are still down.
    InstancesDown,
    /// Nothing is down any more, except instances that were left stopped.
    Ended,
    /// Its end was not recorded.
    Unknown,
}

impl IncidentState {
    /// The state in words.
    pub const fn label(self) -> &'static str {
        match self {
            Self::ServerAway => "Server offline",
            Self::ClusterAway => "Cluster unreachable",
            Self::InstancesDown => "Instances down",
            Self::Ended => "Ended",
            Self::Unknown => "Partly recorded",
        }
    }
}

/// What the start of an incident is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, IntoStaticStr)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum IncidentStart {
    /// The server's last heartbeat.
    LastAnswer,
    /// The earliest time at which it may have failed.
    Estimate,
    /// The first stored sign of a failure whose last answer is not known.
    FirstRecord,
}

/// An incident with its steps, instances and evidence.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct IncidentDetail {
    /// The incident.
    pub incident: Incident,
    /// What happened, oldest first.
    pub steps: Vec<IncidentStep>,
    /// The server's instances, the longest downtime first.
    pub instances: Vec<IncidentInstance>,
    /// The power-offs and bars with their evidence, oldest first.
    pub records: Vec<FenceRecord>,
    /// What is known only within limits, in whole sentences.
    pub notes: Vec<String>,
}

/// One step of an incident.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct IncidentStep {
    /// When it happened.
    #[schema(format = "date-time")]
    pub at: String,
    /// Seconds since `began_at`.
    pub after_secs: u64,
    /// An audit action, or one of `last_answer`, `decided`, `sent`, `read_off`, `valve_closed`, `valve_opened`,
    /// `booted`, `restarted`, `back` and `started`.
    pub kind: String,
    /// What happened. It may quote other people.
    pub sentence: String,
    /// The person who acted. Null if nobody did.
    pub actor: Option<String>,
    /// The target that accepted a notification. Null for other steps.
    pub target: Option<String>,
}

/// What an incident meant for one instance.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct IncidentInstance {
    /// Its project.
    pub project: String,
    /// Its name.
    pub name: String,
    /// The member that it went to. Null if it stayed.
    pub moved_to: Option<String>,
    /// Whether it is still down.
    pub is_down: bool,
    /// Whether it was left stopped. Its downtime is then counted only until Apelora saw that.
    #[serde(default)]
    pub is_left_stopped: bool,
    /// When its downtime ended.
    #[schema(format = "date-time")]
    pub down_until: Option<String>,
    /// For how long it was down, or has been. Null if it did not run, or that is not known.
    pub downtime_secs: Option<u64>,
    /// What became of it.
    pub sentence: String,
}
