//! The verdict on the cluster: `GET /apelora/v1/status`, and its instances: `GET /apelora/v1/instances`.

use std::collections::BTreeMap;

use apelora_fencing::proof_kind::ProofKind;
use apelora_fencing::restart_plan::Health;
use apelora_status::Product;
use apelora_status::foreign_text::shell_quote;
pub use apelora_status::instance::Activity;
use serde::{Deserialize, Serialize};
use strum::{IntoStaticStr, VariantArray};
use utoipa::ToSchema;

use crate::{ClusterSummary, FindingKind, NetworkLease, Passing, ServerState};

/// How the cluster is doing. The variants are ordered from good to bad.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[derive(Serialize, Deserialize, IntoStaticStr, VariantArray)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum Level {
    /// Nothing is down, and the cluster would survive the loss of any one server.
    Protected,
    /// Nothing is down, but some failure would need a person.
    AtRisk,
    /// This Apelora server cannot tell.
    Unknown,
    /// Something is down, or a person is needed now.
    Down,
}

impl Level {
    /// All levels, from good to bad.
    pub const ALL: &[Self] = Self::VARIANTS;

    /// The level's stable name.
    pub fn as_str(self) -> &'static str {
        self.into()
    }

    /// The exit code of `apelora status`.
    pub const fn exit_code(self) -> u8 {
        match self {
            Self::Protected => 0,
            Self::AtRisk => 1,
            Self::Down => 2,
            Self::Unknown => 3,
        }
    }
}

/// The status: whether anything is down, and whether the cluster would survive the loss of any one server.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Status {
    /// `protected`, `at_risk`, `down` or `unknown`: the worst level of the findings.
    #[schema(value_type = String)]
    pub level: Level,
    /// Whether some finding lasts until an operator acts. That is urgent if the finding's level is `down`.
    pub needs_person: bool,
    /// The status in a few sentences.
    pub headline: String,
    /// The status for a first glance.
    pub brief: Brief,
    /// The key figures of the cluster. Absent if the installation has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub summary: Option<ClusterSummary>,
    /// How many of `servers` are protected.
    pub protected: usize,
    /// The members of the cluster, sorted by name.
    pub servers: Vec<ServerStatus>,
    /// What is wrong or worth knowing, most urgent first.
    pub findings: Vec<Finding>,
    /// How many instances the cluster has.
    pub instances: usize,
    /// The instances that should run and do not. Outside the project `default`, a name is `project/name`.
    pub down: Vec<String>,
    /// Present if the installation has never had a worker or a cluster. The status is then about its holds alone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub holds: Option<HoldSummary>,
    /// `lxd`, or `old_lxd` for LXD 5.0. Absent for Incus, and while no worker leads.
    #[serde(default, skip_serializing_if = "Product::is_incus")]
    #[schema(value_type = String)]
    pub product: Product,
}

/// The status for a first glance, with the names of instances apart from the sentences.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Brief {
    /// A few short sentences. The last says whether action is required, unless an instance may run twice.
    pub title: String,
    /// The sentences of a long `headline` that the title lacks. Absent if the headline has three at most.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub details: Option<String>,
    /// A sentence that counts the running instances that a failure of their server would restart. Absent if all would, and
    /// while a server has failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outlook: Option<String>,
    /// The instances that are being restarted on other members. They are in `down` too.
    pub restarting: Vec<String>,
    /// The instances of members that are off which run on other members.
    pub restarted: Vec<String>,
    /// The member that each of those runs on, in the same order. Absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub restarted_on: Vec<String>,
    /// Those that ran, and were moved without a start.
    pub left_stopped: Vec<String>,
}

impl From<String> for Brief {
    fn from(title: String) -> Self {
        Self { title, ..Self::default() }
    }
}

/// The holds of a site without a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HoldSummary {
    /// How many nodes are out of service.
    pub nodes: u64,
    /// How many active entries each type has. Types without any are absent.
    pub entries: BTreeMap<String, u64>,
    /// How many of them are past their planned end.
    pub overdue: BTreeMap<String, u64>,
    /// How many windows have not started, counting each node.
    pub planned: u64,
}

impl Status {
    /// Whether the installation has, or has ever had, a worker or a cluster.
    pub const fn has_cluster(&self) -> bool {
        self.holds.is_none()
    }

    /// The verdict in one or two short sentences.
    pub fn title(&self) -> &str {
        if self.brief.title.is_empty() { &self.headline } else { &self.brief.title }
    }

    /// The paragraphs with which a text for people begins: a short headline, or the title and its details.
    pub fn opening(&self) -> Vec<&str> {
        match &self.brief.details {
            Some(details) => vec![self.title(), details],
            None => vec![&self.headline],
        }
    }

    /// Returns what the verdict says about the member `name`.
    pub fn server(&self, name: &str) -> Option<&ServerStatus> {
        self.servers.iter().find(|server| server.name == name)
    }

    /// Returns the findings that name the member `name`.
    pub fn findings_about<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Finding> {
        self.findings.iter().filter(move |finding| finding.members.iter().any(|member| member == name))
    }
}

/// What the status says about one member.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ServerStatus {
    /// The member's name.
    pub name: String,
    /// The member's state, as in its `condition`.
    #[serde(rename = "state")]
    pub code: String,
    /// The state as it is shown: `online`, `locked`, `evacuated`, `isolated`, `unreachable`, `offline`, `offline_locked`,
    /// `booting`, `being_fenced`, `fenced`, `not_fenced`, `not_a_member` or `unknown`.
    #[serde(rename = "shown_state")]
    #[schema(value_type = String)]
    pub state: ServerState,
    /// That state and its cause, in one sentence.
    pub sentence: String,
    /// Whether its movable instances would run again automatically if it alone failed now.
    pub protected: bool,
    /// The proofs that protect it: `power-off` (its BMC), `cut-off` (its network lease) or `lease-dead` (its storage
    /// lease). Only the first needs the BMC. Absent if it is not protected, or has no BMC and nothing to restart.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(value_type = Vec<String>)]
    pub protected_by: Vec<ProofKind>,
    /// Why it is not protected, in a few words. The findings that name the member say more.
    pub why_unprotected: Option<String>,
    /// Whether it is locked, evacuated or rebooting on purpose. False if it was locked after it had failed.
    pub planned_work: bool,
    /// How many instances are on it now. Each instance counts for one member.
    pub instances: usize,
    /// Its instances that can never move, such as those with a local disk.
    pub immovable: Vec<String>,
    /// Its running instances that a failover would move and leave stopped.
    pub left_stopped: Vec<String>,
    /// Whether it is fenced, and a restart cannot go on automatically.
    pub stalled: bool,
    /// The health that its BMC reports: `ok`, `warning` or `critical`. Null if the BMC reports none.
    #[schema(value_type = Option<String>)]
    pub health: Option<Health>,
    /// Its network lease. Absent while that is off.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub network_lease: Option<NetworkLease>,
    /// Its instances that the network lease cannot stop, so that only a power-off restarts them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub past_valve: Vec<String>,
    /// Whether its proof is `cut-off`: it sends nothing, but may still have power. Absent otherwise.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub cut_off: bool,
    /// The instances that failovers took from it and that have not returned, although it runs. Absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub away: Vec<String>,
    /// Those of `away` that `member move-back` leaves, because it would have to stop an instance that is ephemeral or
    /// protected from starts. Absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stays_away: Vec<String>,
}

impl ServerStatus {
    /// Whether it is fenced, and its instances are being restarted.
    pub fn is_failing_over(&self) -> bool {
        self.code == crate::FindingCode::RestartingElsewhere
    }

    /// The instances that its protection does not cover.
    pub fn exceptions(&self) -> Vec<&str> {
        self.immovable.iter().chain(&self.left_stopped).map(String::as_str).collect()
    }

    /// Names what protects it, such as "BMC and network lease". `None` while the network lease is off, or if nothing does.
    pub fn protection(&self) -> Option<String> {
        let name = |proof: &ProofKind| match proof {
            ProofKind::PowerOff => "BMC",
            ProofKind::CutOff => "network lease",
            ProofKind::LeaseDead => "storage lease",
            ProofKind::Person => proof.as_str(),
        };
        let names: Vec<_> = self.protected_by.iter().map(name).collect();
        (self.network_lease.is_some() && !names.is_empty()).then(|| names.join(" and "))
    }
}

impl PlacedInstance {
    /// Whether it should run and does not.
    pub fn is_down(&self) -> bool {
        self.activity.is_down()
    }
}

/// One thing that is wrong or worth knowing.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Finding {
    /// A stable name for the kind of finding, such as `not_mapped`. It does not change as time passes.
    pub code: String,
    /// The level that this finding alone would give. A finding with `protected` is only a note.
    #[schema(value_type = String)]
    pub level: Level,
    /// Whether the finding lasts until an operator acts.
    pub needs_person: bool,
    /// The members that the finding is about. Empty if it is about none in particular.
    pub members: Vec<String>,
    /// The cause and its remedy, in whole sentences. Commands stand between backticks.
    pub sentence: String,
    /// The next command to run, if there is one.
    pub command: Option<String>,
    /// A shorter form of `sentence` and `command`, without the facts that the headline has. Absent for most findings.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub advice: Option<Advice>,
}

/// What to do about a finding.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Advice {
    /// The instruction, in whole sentences. It ends with any precondition of `command`.
    pub text: String,
    /// The command for an operator. Never run it automatically: it may be dangerous unless that precondition holds.
    pub command: Option<String>,
    /// The path of a runbook below `/ui/docs/`, if one fits better than that of the finding's code.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub runbook: Option<String>,
}

impl Finding {
    /// Returns the text to show below the headline, and the command that follows on its own line.
    ///
    /// If action is required and the finding has no command, that is the one which shows its first member.
    pub fn instructions(&self) -> Advice {
        if let Some(advice) = &self.advice {
            return advice.clone();
        }
        let member = self.members.first().filter(|_| self.needs_person);
        let show_member = member.map(|name| format!("apelora member show {}", shell_quote(name)));
        Advice { text: self.sentence.clone(), command: self.command.clone().or(show_member), runbook: None }
    }

    /// The path of its runbook below `/ui/docs/`, if it has one.
    pub fn runbook(&self) -> Option<&str> {
        let own = self.advice.as_ref().and_then(|advice| advice.runbook.as_deref());
        own.or_else(|| FindingKind::of(&self.code)?.runbook.map(|(_, path)| path))
    }

    /// Whether and when it passes by itself.
    pub fn passing(&self) -> Passing {
        FindingKind::of(&self.code).map_or(Passing::Never, |kind| kind.passing)
    }

    /// Whether a person must act now.
    pub fn is_urgent(&self) -> bool {
        self.needs_person && self.level == Level::Down
    }
}

/// All instances of the cluster.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Instances {
    /// Whether the leader's latest pass is recent. If not, this is the last known state.
    pub current: bool,
    /// The instances, sorted by project and name.
    pub instances: Vec<PlacedInstance>,
}

/// Where an instance is, and where it would go.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct PlacedInstance {
    /// The instance's project.
    pub project: String,
    /// The instance's name.
    pub name: String,
    /// The member that it is on.
    pub member: String,
    /// `running`, `stopped` (on purpose), `down` (it should run and does not), `error` (the same, and Incus lists
    /// it as Error) or `unknown`.
    #[schema(value_type = String)]
    pub activity: Activity,
    /// Whether it would be moved automatically if its member failed now, and started again if it runs.
    pub protected: bool,
    /// Whether it runs or ran, and its settings leave it stopped after a failure or a reboot.
    pub left_stopped: bool,
    /// The member that it would go to, or is going to. Null if it stays.
    pub target: Option<String>,
    /// Its plan or the progress of its restart, in whole sentences.
    pub sentence: String,
}
