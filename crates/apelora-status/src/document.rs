//! The status document that the leader publishes for people and programs.
//!
//! The document is informational and affects no decision. Only the version that wrote it reads it. Ages are relative
//! to the time at which it was written.

use apelora_fencing::ReasonCode;
use apelora_fencing::bmc_map::Provider;
use apelora_fencing::decide::Action;
use apelora_fencing::decision_input::World;
use apelora_fencing::guard::{Finding, Guard};
use apelora_fencing::ids::{MemberName, RecordId};
use apelora_fencing::network_lease::ValveGap;
use apelora_fencing::proof::PowerState;
use apelora_fencing::recovery::RestartStep;
use apelora_fencing::restart_plan::{Capacity, Health, StayReason};
use serde::{Deserialize, Serialize};

use crate::Product;
use crate::condition::Condition;
use crate::forecast::Forecast;
use crate::layout::Layout;
use crate::network_lease::NetworkLeaseStatus;
use crate::text::Describe as _;
use crate::text::ReasonText as _;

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
    pub lease_problems: Vec<String>,
    /// Why the worker cannot use the roster of the network lease, as a sentence with the remedy.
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
    /// Warnings about a valid map, such as a member that the cluster does not list.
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
    /// A human-readable summary of the member's state.
    pub condition: Condition,
    /// What the leader decided to do about the member: `intent`, `bar`, `watch` or `refuse`.
    pub action: Action,
    /// The leader's decision about the member, as one sentence.
    pub sentence: String,
    /// The results of all guards, in order.
    pub guards: Vec<GuardStatus>,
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
    /// Whether the member keeps failing and coming back.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_flapping: bool,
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
    /// Whether it runs, and its evacuation was forgotten or interrupted.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub needs_restore: bool,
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

/// The result of one guard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GuardStatus {
    /// The name of the guard.
    pub guard: Guard,
    /// The reason code if the guard refuses.
    pub reason: Option<ReasonCode>,
    /// The guard's result as one sentence that includes the measured values.
    pub sentence: String,
    /// The measured values alone; `None` if the guard has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub values: Option<String>,
    /// What to do if the guard refuses.
    pub remedy: Option<String>,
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

/// The restart plan for one instance, or the progress of its restart.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InstanceStatus {
    /// Its project.
    pub project: String,
    /// The instance's name.
    pub name: String,
    /// `restart`, `move` or `stay`.
    pub plan: PlanKind,
    /// The member that the instance moves to; `None` if it is not moved.
    pub target: Option<MemberName>,
    /// The progress of the instance's restart; `None` before the restart begins.
    pub step: Option<RestartStep>,
    /// A sentence that describes the restart's progress, or explains why the instance stays on its member.
    pub sentence: String,
    /// Whether the instance is down, or would stay down after a failure, until a person acts.
    pub needs_person: bool,
    /// The member that the instance is on now; `None` if it was deleted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub location: Option<MemberName>,
    /// What the instance is doing, if that is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub activity: Option<Activity>,
    /// Why the plan leaves the instance on its member. Once the restart has begun, only `sentence` says that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stays_because: Option<StayReason>,
    /// Why the proof `cut-off` would not restart the instance; `None` also while the network lease is off.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub valve_gap: Option<ValveGap>,
    /// Whether the instance runs or ran, and its settings leave it stopped after a failure or a reboot.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_left_stopped: bool,
    /// Whether its owner has said that it need not restart, by `cluster.evacuate` or `boot.autostart`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_exempt: bool,
    /// Why its restart waits, as a sentence, if `sentence` says so. Only the leader has it, for the member's condition.
    #[serde(skip)]
    pub waits_because: Option<String>,
}

/// A [`RestartPlan`](apelora_fencing::restart_plan::RestartPlan) without its target or reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, strum::IntoStaticStr, strum::Display)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum PlanKind {
    /// The instance is moved and started.
    Restart,
    /// The instance is moved and left stopped.
    Move,
    /// The instance is not moved.
    Stay,
}

/// What an instance is doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, strum::IntoStaticStr, strum::Display)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum Activity {
    /// It runs.
    Running,
    /// It is stopped on purpose.
    Stopped,
    /// It should run and does not, or its member is silent.
    Down,
    /// Incus lists it as `Error`, so it is down although its member answers.
    Error,
    /// The cluster does not show it.
    Unknown,
}

impl Activity {
    /// Whether the instance should run and does not.
    pub const fn is_down(self) -> bool {
        matches!(self, Self::Down | Self::Error)
    }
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

impl From<&Finding> for GuardStatus {
    fn from(finding: &Finding) -> Self {
        Self {
            guard: finding.guard,
            reason: finding.refusal,
            sentence: finding.describe(),
            values: Some(finding.measured.describe()).filter(|values| !values.is_empty()),
            remedy: finding.refusal.map(|reason| reason.remedy().to_owned()),
        }
    }
}
