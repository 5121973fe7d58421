//! An instance in the status document, and the one wording of its state.

use apelora_fencing::MemberName;
use apelora_fencing::network_lease::ValveGap;
use apelora_fencing::recovery::RestartStep;
use apelora_fencing::restart_plan::StayReason;
use serde::{Deserialize, Serialize};

use crate::foreign_text::{quotable, shell_quote};
use crate::text::{StayText as _, instance_label};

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
    /// Where it stands.
    #[serde(default)]
    pub state: InstanceState,
    /// Whether the instance is down, or would stay down after a failure, until a person acts.
    pub needs_person: bool,
    /// The member that the instance is on now; `None` if it was deleted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub location: Option<MemberName>,
    /// What the instance is doing, if that is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub activity: Option<Activity>,
    /// Why the plan leaves the instance on its member. Once the restart has begun, only `state` says that.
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

/// Where an instance stands.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum InstanceState {
    /// Its restart has not begun, and only its plan is to be reported.
    #[default]
    Planned,
    /// It has a plan, but the cluster answers with this error for its settings.
    SettingsUnread(String),
    /// Its restart cannot begin, because the cluster answers with this error.
    ClusterUnread(String),
    /// It ran, or may have run, when its evacuated server stopped answering.
    Stranded {
        /// That server.
        member: MemberName,
        /// Whether it is known to have run.
        has_run: bool,
    },
    /// Its restart has begun.
    Restart {
        /// What the restart waits for.
        outlook: Outlook,
        /// The number of failed attempts of the current step.
        attempts: u32,
        /// The text in the restart's stored row.
        detail: String,
    },
    /// It shares a volume with this instance, which was moved away from this server.
    PartnerMoved(String, MemberName),
    /// Incus lists it as `Error` on this server.
    Error(MemberName),
    /// It was moved from this server, which has left the cluster.
    OldServerLeft(MemberName),
    /// It ran before, and has failed to start or was stopped unnoticed.
    FailedToStart,
    /// It has not started since a shutdown, a failure or a move.
    Interrupted,
}

/// What a restart waits for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outlook {
    /// Nothing but its step, which may be the last.
    Step,
    /// It has been given up, and an operator decides whether the instance stays stopped.
    Operator,
    /// The end of a dry run.
    DryRun,
    /// A start that succeeds. It has failed on every server that can take the instance.
    AnyStart,
    /// What the stored row names: a target, or the clearance of an earlier server.
    Detail,
    /// A boot of this old server.
    Boot(MemberName),
}

impl InstanceStatus {
    /// Returns an instance whose restart has not begun, and about which nothing else is known.
    pub fn new(project: &str, name: &str, plan: PlanKind, target: Option<MemberName>) -> Self {
        Self {
            project: project.to_owned(),
            name: name.to_owned(),
            plan,
            target,
            step: None,
            state: InstanceState::Planned,
            needs_person: false,
            location: None,
            activity: None,
            stays_because: None,
            valve_gap: None,
            is_left_stopped: false,
            is_exempt: false,
        }
    }

    /// The instance's name for operators. It includes the project, unless that is `default`.
    pub fn label(&self) -> String {
        instance_label(&self.project, &self.name)
    }

    /// Whether its restart has begun and has not ended.
    pub fn is_restarting(&self) -> bool {
        self.step.is_some_and(|step| !step.is_final())
    }

    /// Whether it is known to be doing `activity`.
    pub fn is(&self, activity: Activity) -> bool {
        self.activity == Some(activity)
    }

    /// Its plan, the progress of its restart, or why it is down, in whole sentences.
    pub fn sentence(&self) -> String {
        const START: &str = "Start it, or set its boot.autostart to false.";
        match &self.state {
            InstanceState::Planned => self.plan_text(),
            InstanceState::SettingsUnread(error) => {
                format!("{} The cluster does not show its settings: {error}.", self.plan_text())
            }
            InstanceState::ClusterUnread(error) => format!("It waits. The cluster cannot be read: {error}."),
            InstanceState::Stranded { member, has_run } => format!(
                "It {} when {member} stopped answering. If {member} is off: `apelora member confirm-off {}`.",
                if *has_run { "still ran" } else { "may have run" },
                shell_quote(member)
            ),
            InstanceState::Restart { outlook, attempts, detail } => {
                self.restart_text(outlook, *attempts, detail)
            }
            InstanceState::PartnerMoved(moved, member) => format!(
                "It cannot start, because it shares a volume with {moved}, which was moved away: move {moved} back to \
                 {member}, then start what should run."
            ),
            InstanceState::Error(member) => format!(
                "Incus lists it as Error on {member}. Check its pool, its disks and its log, then stop it by force and \
                 start it."
            ),
            InstanceState::OldServerLeft(old) => {
                format!(
                    "It was moved from {old}, which has left the cluster. Make sure that {old} is off, then start it."
                )
            }
            InstanceState::FailedToStart => {
                format!(
                    "It ran before, and has failed to start or was stopped unnoticed. Check its log. {START}"
                )
            }
            InstanceState::Interrupted => {
                format!(
                    "It was interrupted by a shutdown, a failure or a move, and has not started since. {START}"
                )
            }
        }
    }

    fn plan_text(&self) -> String {
        match (self.stays_because, &self.target, self.plan) {
            (Some(reason), ..) => reason.sentence().to_owned(),
            (None, None, _) => {
                "It has no plan yet, because the members' capacity has not been read.".to_owned()
            }
            (None, Some(target), PlanKind::Restart) => {
                format!("It would be moved to {target} and started there.")
            }
            (None, Some(target), _) => {
                format!("It would be moved to {target} and left stopped, as configured.")
            }
        }
    }

    fn restart_text(&self, outlook: &Outlook, attempts: u32, stored: &str) -> String {
        use RestartStep::{Done, GaveUp, Moved, Moving, Planned, ProofLost, Starting, Stays};
        let target = self.target.as_ref().map_or("another member", MemberName::as_str);
        // It may quote an error of Incus, with names that a user of Incus chose.
        let detail = quotable(stored.trim_end_matches('.'));
        let error = match attempts {
            _ if detail.is_empty() => String::new(),
            0 => format!(" Last error: {detail}."),
            attempts => format!(" Failed attempts: {attempts}; the last one: {detail}."),
        };
        match (outlook, self.step.unwrap_or(Planned)) {
            (Outlook::Operator, _) => {
                format!("Given up: {detail}. If it is to stay stopped, set its boot.autostart to false.")
            }
            (Outlook::DryRun, _) => "It waits. Apelora is in a dry run and restarts nothing.".to_owned(),
            (Outlook::AnyStart, _) => {
                format!("No server that can take it has started it. Apelora keeps trying on {target}.{error}")
            }
            (Outlook::Detail, _) => format!("It waits. {stored}"),
            (Outlook::Boot(old), _) => {
                format!(
                    "It was moved to {target}, and starts there once the uptime of {old} shows a boot after the move."
                )
            }
            (Outlook::Step, Done) => format!("It {detail}."),
            (Outlook::Step, Stays) => stored.to_owned(),
            (Outlook::Step, GaveUp | ProofLost) => format!("Given up: {detail}."),
            (Outlook::Step, Planned) => format!("It is going to be moved to {target}.{error}"),
            (Outlook::Step, Moving) => format!("It is being moved to {target}.{error}"),
            (Outlook::Step, Moved) if self.plan == PlanKind::Move => {
                format!("It was moved to {target}.{error}")
            }
            (Outlook::Step, Moved) => format!("It was moved to {target} and is going to be started.{error}"),
            (Outlook::Step, Starting) => format!("It is on {target} and is being started.{error}"),
        }
    }
}
