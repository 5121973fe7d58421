//! The status document that the leader publishes for people and programs.
//!
//! The document is informational and affects no decision. It has typed facts, and quotes only the errors of files and
//! other systems. Only the version that wrote it reads it. Ages are relative to the time at which it was written.

use apelora_fencing::ReasonCode;
use apelora_fencing::bmc_map::Provider;
use apelora_fencing::decide::Action;
use apelora_fencing::decision_input::World;
use apelora_fencing::guard::Finding;
use apelora_fencing::ids::{MemberName, RecordId};
use apelora_fencing::proof::PowerState;
use apelora_fencing::restart_plan::{Capacity, Health};
use serde::{Deserialize, Serialize};

use crate::Product;
use crate::condition::Condition;
use crate::forecast::Forecast;
use crate::instance::InstanceStatus;
use crate::layout::Layout;
use crate::network_lease::NetworkLeaseStatus;
use crate::storage_lease::LockspaceProblem;
use crate::text::{ReasonText as _, describe_decision};

/// The status document, which the leader publishes in the database.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct StatusDocument {
    /// The [version](crate::VERSION) of the worker.
    pub version: String,
    /// The worker's host name (`APELORA_HOST`).
    pub worker: String,
    /// Whether the worker is in a dry run, so that it decides but never sends a power-off.
    pub dry_run: bool,
    /// The latest pass; `None` until this leader has finished its first pass.
    pub pass: Option<PassStatus>,
    /// The power-off in progress.
    pub in_progress: Option<InProgress>,
    /// The status of the BMC map file.
    pub map: MapStatus,
    /// All members of the latest pass, sorted by name.
    pub members: Vec<MemberStatus>,
    /// The settings in force. Secrets are listed by name only.
    pub settings: Vec<SettingStatus>,
    /// Where storage leases would not do what they are configured for.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lease_problems: Vec<LockspaceProblem>,
    /// Why the worker cannot use the roster of the network lease.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub roster_problem: Option<String>,
    /// The latest reading of what the members can take; `None` before the first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub capacity: Option<Capacity>,
    /// The program that runs the cluster, as far as this leader has seen.
    #[serde(default, skip_serializing_if = "Product::is_incus")]
    pub product: Product,
    /// What the cluster's own settings put in the way of a restart.
    pub layout: Layout,
}

/// The latest pass.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PassStatus {
    /// How long ago the pass was evaluated.
    pub age_ms: u64,
    /// The member that returned the member list; `None` if the list could not be read.
    pub responder: Option<MemberName>,
    /// The member that returned the second member list, used as a cross-check.
    pub second: Option<MemberName>,
    /// Why the member list could not be read.
    pub problem: Option<String>,
    /// Whether new connections fail because the cluster's certificate cannot be verified.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub refuses_certificate: bool,
    /// How long ago this leader last read the member list, or was elected.
    pub list_age_ms: u64,
    /// The complete input of the decision. `apelora fence replay` can replay the decision from it.
    pub world: World,
}

/// The power-off in progress.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InProgress {
    /// The member to switch off.
    pub member: MemberName,
    /// The id of the power-off record.
    pub record: RecordId,
}

/// Whether the BMC map can be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, strum::Display)]
#[strum(serialize_all = "snake_case")]
#[serde(rename_all = "snake_case")]
pub enum MapCondition {
    /// No map is configured, so nothing is ever switched off.
    None,
    /// The map is valid.
    Valid,
    /// The BMC map is invalid. Apelora switches no server off until an operator corrects the map.
    Invalid,
}

/// The validity and the entries of the BMC map, as the status document reports them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MapStatus {
    /// Whether the map is usable.
    pub condition: MapCondition,
    /// SHA-256 of the file, in hex.
    pub sha256: Option<String>,
    /// Why the map is invalid, and how to correct it.
    pub problem: Option<String>,
    /// The parser's warnings about a valid map.
    pub warnings: Vec<String>,
    /// The map's entries.
    pub members: Vec<MappedStatus>,
}

/// One entry of the BMC map. The BMC user name is omitted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MappedStatus {
    /// The member.
    pub member: MemberName,
    /// The protocol: `redfish`, `ipmi`, `maas` or `lima`.
    pub provider: Provider,
    /// The BMC's address.
    pub target: String,
    /// The server's hardware UUID; `None` for a lab VM.
    pub uuid: Option<String>,
    /// The names of the environment variables that hold this entry's secrets.
    pub secrets: Vec<String>,
}

/// The decision about one member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberStatus {
    /// The member.
    pub member: MemberName,
    /// Its state, with the cause.
    pub condition: Condition,
    /// What the leader decided to do about the member: `intent`, `bar`, `watch` or `refuse`.
    pub action: Action,
    /// Why it is not powered off although the guards allow that.
    pub failure: Option<ReasonCode>,
    /// The results of all guards, in order.
    pub guards: Vec<Finding>,
    /// The latest reading of the member's BMC.
    pub check: Option<CheckStatus>,
    /// The member's power state, if the latest reading returned one.
    pub power: Option<PowerStatus>,
    /// The health that the member's BMC last reported, if it reports any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub health: Option<Health>,
    /// Whether the member answers requests sent directly to its address.
    pub answers: bool,
    /// Whether its daemon has answered such requests, and no longer does.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_stopped_answering: bool,
    /// Whether the member is Offline, and may be listed as Online again in a few seconds.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub may_be_returning: bool,
    /// Whether the member is back so recently that its worker and its database server may still be starting.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_just_returned: bool,
    /// Whether it may have been sent a power-off since it was last alive; `None` if this leader cannot know.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub was_sent_power_off: Option<bool>,
    /// The instances that the member ran, and what happens to them.
    pub instances: Vec<InstanceStatus>,
    /// What would happen if the member failed now; `None` if it does not run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub forecast: Option<Forecast>,
    /// Its network lease; `None` while that is off.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub network_lease: Option<NetworkLeaseStatus>,
    /// The instances that have not returned to it after a recovery; `None` unless it runs, and there are some.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub away: Option<AwayInstances>,
    /// The names of the instances that its evacuation has stopped and left on it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stopped_by_evacuation: Vec<String>,
}

/// The instances that recoveries took from a member that is back.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AwayInstances {
    /// Their names for people.
    pub names: Vec<String>,
    /// Those that `member move-back` leaves where they are, because a stop would be final.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub staying: Vec<String>,
    /// Whether the member has returned within the last week.
    pub is_recent: bool,
}

/// A reading of a BMC.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckStatus {
    /// How long ago the reading was made.
    pub age_ms: u64,
    /// The reason code of a problem that would prevent a power-off, if any.
    pub reason: Option<ReasonCode>,
    /// A description of the BMC's answer or of the failure.
    pub detail: String,
}

/// The power state that a member's BMC reports.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PowerStatus {
    /// How long ago the power state was read, in milliseconds.
    pub age_ms: u64,
    /// `On`, `Off`, `PoweringOn`, `PoweringOff`, `Paused` or `Unknown`.
    pub state: PowerState,
}

/// A setting and its effective value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SettingStatus {
    /// The environment variable's name.
    pub name: String,
    /// The setting's value as text. It never contains a secret.
    pub value: String,
    /// Where the value comes from.
    pub source: ValueSource,
}

/// Where the value of a setting comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, strum::IntoStaticStr, strum::Display)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum ValueSource {
    /// The built-in default.
    Default,
    /// The configuration file.
    File,
    /// The environment.
    Environment,
    /// The command line.
    Flag,
}

impl MemberStatus {
    /// Its condition as the leader saw it, with the advice.
    pub fn sentence(&self) -> String {
        self.condition.sentence(&self.member, &self.instances)
    }

    /// Why it is, or is not, being fenced, as one sentence.
    pub fn decision(&self) -> String {
        match self.failure {
            Some(reason) => reason.sentence().to_owned(),
            None => describe_decision(&self.member, self.action, &self.guards),
        }
    }

    /// Whether a guard refuses for `reason`.
    pub fn is_refused(&self, reason: ReasonCode) -> bool {
        self.guards.iter().any(|guard| guard.refusal == Some(reason))
    }
}
