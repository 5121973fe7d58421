//! Restarts one instance of a failed member on another member, step by step.
//!
//! This state machine does no I/O. It follows these rules:
//!
//! * Before each move or start, it checks where the instance is.
//! * Immediately before each move or start, it asks [`crate::Supervisor::may_recover`] for permission.
//! * It stores each step before carrying it out, so that the next leader can continue after a crash.
//! * It gives up if somebody else moved the instance.
//!
//! [`crate::restart_plan::plan`] chooses the target member. Moving an instance only changes the cluster's
//! database, so it succeeds regardless of the old server's state. Starting an instance fails, without side
//! effects, until the old server's storage lease has ended (tests/data/incus/README.md section 3). That is
//! why starts are retried for a long time.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use strum::{EnumString, IntoStaticStr, VariantArray};

use crate::ids::{Incarnation, MemberName};

/// How many times a move or start is tried before a person must step in.
///
/// The attempts span half an hour, far longer than the 140 s for which a dead host's storage lease lasts.
pub const MAX_ATTEMPTS: u32 = 64;

/// How many times an instance may stop again after a successful start before Apelora gives up.
const MAX_STARTS_WITHOUT_EFFECT: u32 = 3;

/// The progress of an instance's restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[derive(Serialize, Deserialize, EnumString, VariantArray, IntoStaticStr)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum RestartStep {
    /// The instance must be moved.
    Planned,
    /// The request to move the instance was sent, or may have been sent.
    Moving,
    /// The instance has been moved to the target member.
    Moved,
    /// A start was or may have been requested.
    Starting,
    /// The instance is on the target member. It is running, unless the plan was to leave it stopped.
    Done,
    /// The instance stays where it is.
    Stays,
    /// Apelora gave up on the restart. A person must decide what happens to the instance.
    GaveUp,
    /// The restart was abandoned because the member is no longer proven off. A new proof allows a new
    /// restart.
    ProofLost,
}

impl RestartStep {
    /// All steps.
    pub const ALL: &[Self] = Self::VARIANTS;

    /// Returns the step's name, which is stable across versions.
    pub fn as_str(self) -> &'static str {
        self.into()
    }

    /// Whether the restart has ended.
    pub const fn is_final(self) -> bool {
        matches!(self, Self::Done | Self::Stays) || self.is_failure()
    }

    /// Whether the restart has ended without success.
    pub const fn is_failure(self) -> bool {
        matches!(self, Self::GaveUp | Self::ProofLost)
    }
}

/// The stored state of one restart.
///
/// The row is identified by `member`, `incarnation`, `project` and `instance`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct RecoveryRow {
    /// The failed member.
    pub member: MemberName,
    /// The member's incarnation that is proven off.
    pub incarnation: Incarnation,
    /// The instance's project.
    pub project: String,
    /// The instance's name.
    pub instance: String,
    /// The member to which the instance is moved, if one was chosen.
    pub target: Option<MemberName>,
    /// Whether to start the instance after the move. If `false`, the instance is only moved.
    pub start: bool,
    /// The step that the instance's restart has reached.
    pub step: RestartStep,
    /// How many times the current step has failed.
    pub attempts: u32,
    /// A human-readable description of the latest result.
    pub detail: String,
}

/// Whether a recovery may go on to move or start an instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Permission {
    /// The move or start is allowed now.
    Granted,
    /// The action is not allowed at the moment, for example because the cluster cannot be read. Ask again
    /// later.
    NotNow,
    /// The action will never be allowed for this incarnation: the member is back, or its proof was withdrawn.
    Revoked,
}

/// Where the cluster says an instance is.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum InstanceLocation {
    /// The instance does not exist any more.
    Gone,
    /// The instance exists.
    At {
        /// The member on which the instance is located.
        member: MemberName,
        /// Whether the instance runs.
        running: bool,
    },
}

/// What the worker must do next to restart an instance.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum RestartAction {
    /// Store the restart's row in the database. This must complete before any other action starts.
    Save(RecoveryRow),
    /// Ask the cluster where the instance is.
    Locate,
    /// Ask the cluster to move the instance to this member.
    Move(MemberName),
    /// Ask the cluster to start the instance.
    Start,
    /// Wait, then ask for the next action.
    Wait(Duration),
    /// The restart has ended.
    End,
}

/// The result of an action.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum ActionResult {
    /// The row that was passed in [`RestartAction::Save`] has been stored.
    Saved,
    /// The answer to [`RestartAction::Locate`].
    Located(InstanceLocation),
    /// [`RestartAction::Locate`] failed. The string is a human-readable reason.
    Unreadable(String),
    /// [`RestartAction::Move`] or [`RestartAction::Start`] failed, or its outcome is unknown. The string is a
    /// human-readable reason.
    Failed(String),
    /// The cluster reports that [`RestartAction::Move`] or [`RestartAction::Start`] succeeded.
    Accepted,
    /// The wait requested by [`RestartAction::Wait`] is over.
    Waited,
}

/// The restart of one instance.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Restart {
    row: RecoveryRow,
    /// The last stored version of `row`, if known.
    stored: Option<RecoveryRow>,
    /// Where the instance was after the last action.
    location: Option<InstanceLocation>,
    /// How long to wait before the next action.
    pause: Option<Duration>,
    /// Whether a person must be warned that the instance may be running on two servers.
    may_run_twice: bool,
    /// Members that were chosen as the target earlier. A pending move to one of them may still complete.
    earlier_targets: Vec<MemberName>,
    /// Whether Incus reported success for the last move or start, pending Apelora's own check.
    reported_done: bool,
    /// How many times the cluster reported a successful start, but the instance was not running afterwards.
    starts_without_effect: u32,
}

impl Restart {
    /// Creates a restart that is planned but not stored.
    pub const fn planned(row: RecoveryRow) -> Self {
        Self {
            row,
            stored: None,
            location: None,
            pause: None,
            may_run_twice: false,
            earlier_targets: Vec::new(),
            reported_done: false,
            starts_without_effect: 0,
        }
    }

    /// Continues a restart from its stored row.
    pub fn resumed(row: RecoveryRow) -> Self {
        Self { stored: Some(row.clone()), ..Self::planned(row) }
    }

    /// The restart's current state, as a database row.
    pub const fn row(&self) -> &RecoveryRow {
        &self.row
    }

    /// Whether the restart has ended and the instance may still be running on its old server.
    ///
    /// In that case, two copies of the instance could be using the same storage.
    pub const fn may_run_twice(&self) -> bool {
        self.may_run_twice
    }

    /// Changes the target member, unless the instance has already been moved.
    ///
    /// If a pending move to the old target completes after all, the restart switches back to that target.
    pub fn retarget(&mut self, target: Option<MemberName>) {
        if self.row.step > RestartStep::Moving || self.row.target == target {
            return;
        }
        let before = std::mem::replace(&mut self.row.target, target);
        if self.row.step == RestartStep::Moving {
            self.earlier_targets.extend(before);
        }
    }

    /// Returns the next action. `permission` must have been obtained immediately before this call.
    pub fn next(&mut self, permission: Permission) -> RestartAction {
        if !self.row.step.is_final() && permission == Permission::Revoked {
            self.end_without_proof();
        }
        if self.stored.as_ref() != Some(&self.row) {
            return RestartAction::Save(self.row.clone());
        }
        if self.row.step.is_final() {
            return RestartAction::End;
        }
        if let Some(pause) = self.pause {
            return RestartAction::Wait(pause);
        }
        let Some(location) = self.location.clone() else { return RestartAction::Locate };
        if let InstanceLocation::At { member, .. } = &location
            && self.earlier_targets.contains(member)
            && self.row.step <= RestartStep::Moving
        {
            self.row.target = Some(member.clone());
        }
        if self.runs_on_old_server(&location) {
            let detail = format!("it runs on {}, which may be back", self.row.member);
            self.location = None;
            self.on_result(ActionResult::Unreadable(detail));
            return self.next(permission);
        }
        let (step, action) = match self.next_step(&location) {
            Ok(planned) => planned,
            Err((step, detail)) => {
                self.end(step, detail);
                return RestartAction::Save(self.row.clone());
            }
        };
        if self.row.step != step {
            self.row.attempts = 0;
            self.row.step = step;
            self.reported_done = false;
            return RestartAction::Save(self.row.clone());
        }
        if std::mem::take(&mut self.reported_done) {
            self.on_no_effect(&action);
            return self.next(permission);
        }
        if matches!(action, RestartAction::Move(_) | RestartAction::Start) {
            // Both the action and the wait make the cached location of the instance stale.
            self.location = None;
            if permission != Permission::Granted {
                return RestartAction::Wait(RETRY_PAUSE);
            }
        }
        action
    }

    /// Handles the result of an action.
    pub fn on_result(&mut self, result: ActionResult) {
        match result {
            ActionResult::Saved => {
                self.stored = Some(self.row.clone());
                self.location = None;
            }
            ActionResult::Located(location) => self.location = Some(location),
            ActionResult::Waited => self.pause = None,
            ActionResult::Accepted => self.reported_done = true,
            // This is not a failed attempt. A long outage of the cluster must not use up the attempts.
            ActionResult::Unreadable(detail) => {
                self.row.detail = detail;
                self.pause = Some(RETRY_PAUSE);
            }
            ActionResult::Failed(detail) => {
                self.row.attempts += 1;
                self.row.detail = detail;
                self.pause = Some(retry_pause(self.row.attempts));
                if self.row.attempts >= MAX_ATTEMPTS {
                    let detail = format!("given up after {MAX_ATTEMPTS} attempts: {}", self.row.detail);
                    self.end(RestartStep::GaveUp, detail);
                }
            }
        }
    }

    /// Handles an action that the cluster reported as successful but that had no effect.
    fn on_no_effect(&mut self, action: &RestartAction) {
        self.location = None;
        let is_start = *action == RestartAction::Start;
        self.starts_without_effect += u32::from(is_start);
        let problem =
            if is_start { "started, but it does not run" } else { "moved, but its location did not change" };
        self.on_result(ActionResult::Failed(format!("the cluster says that it was {problem}")));
        if self.starts_without_effect >= MAX_STARTS_WITHOUT_EFFECT && !self.row.step.is_final() {
            let detail = format!(
                "it was started {MAX_STARTS_WITHOUT_EFFECT} times, and did not run afterwards: look at its own log"
            );
            self.end(RestartStep::GaveUp, detail);
        }
    }

    /// Whether the instance is running on its old server. If so, that server is not off, and the instance
    /// must not be moved.
    fn runs_on_old_server(&self, location: &InstanceLocation) -> bool {
        let is_on_old_server =
            matches!(location, InstanceLocation::At { member, running: true } if *member == self.row.member);
        is_on_old_server
            && self.row.step <= RestartStep::Moving
            && self.row.target.as_ref() != Some(&self.row.member)
    }

    /// Whether the instance was last seen running on its old server, although that server is supposed to be
    /// off.
    pub fn was_seen_on_old_server(&self) -> bool {
        self.location.as_ref().is_some_and(|location| self.runs_on_old_server(location))
    }

    /// Ends this restart because its target member has failed too. A new restart will move the instance off
    /// that target.
    pub fn on_target_failed(&mut self) {
        if let (false, Some(target)) = (self.row.step.is_final(), self.row.target.clone()) {
            let detail =
                format!("{target}, where it was moved to, failed too; its restart goes on from there");
            self.end(RestartStep::GaveUp, detail);
        }
    }

    /// Returns the next step and its action. If the restart is over, returns `Err` with the final step and a
    /// message.
    fn next_step(
        &self,
        location: &InstanceLocation,
    ) -> Result<(RestartStep, RestartAction), (RestartStep, String)> {
        let InstanceLocation::At { member, running } = location else {
            return Err((RestartStep::GaveUp, "it was deleted".to_owned()));
        };
        let Some(target) = &self.row.target else {
            let detail = match *member == self.row.member {
                true => "there is no member to move it to".to_owned(),
                false => format!("somebody moved it to {member}; it is left to them"),
            };
            return Err((RestartStep::GaveUp, detail));
        };
        if member == target {
            return match (self.row.start, running) {
                (true, false) if self.row.step < RestartStep::Moved => {
                    Ok((RestartStep::Moved, RestartAction::Locate))
                }
                (true, false) => Ok((RestartStep::Starting, RestartAction::Start)),
                (true, true) => Err((RestartStep::Done, self.success_detail(target))),
                (false, _) => {
                    Err((RestartStep::Done, format!("is on {target}, left stopped, as configured")))
                }
            };
        }
        if *member != self.row.member {
            return Err((RestartStep::GaveUp, format!("somebody moved it to {member}; it is left to them")));
        }
        if self.row.step >= RestartStep::Moved {
            return Err((
                RestartStep::GaveUp,
                format!("somebody moved it back to {member}; it is left to them"),
            ));
        }
        Ok((RestartStep::Moving, RestartAction::Move(target.clone())))
    }

    /// Describes a successful restart for the audit trail. If earlier attempts failed, mentions the last
    /// failure.
    fn success_detail(&self, target: &MemberName) -> String {
        let RecoveryRow { step, attempts, detail, .. } = &self.row;
        if *step != RestartStep::Starting || *attempts == 0 {
            return format!("runs on {target}");
        }
        format!("runs on {target}; starts that failed before: {attempts}, the last one with: {detail}")
    }

    fn end(&mut self, step: RestartStep, detail: String) {
        self.row.step = step;
        self.row.detail = detail;
        self.pause = None;
    }

    /// Ends the restart because the member is back or its proof was withdrawn.
    fn end_without_proof(&mut self) {
        let RecoveryRow { member, .. } = &self.row;
        // An action is only requested after its step was stored.
        let step = self.stored.as_ref().map_or(RestartStep::Planned, |stored| stored.step);
        let detail = match (step, &self.row.target) {
            (RestartStep::Planned, _) | (_, None) => {
                format!("{member} is not proven off any more; it was not moved and starts there by itself")
            }
            (_, Some(target)) => {
                self.may_run_twice = true;
                format!(
                    "{member} is not proven off any more; it was, or may have been, moved to {target} and may still \
                     run on {member}: rule that out before you start it"
                )
            }
        };
        self.end(RestartStep::ProofLost, detail);
    }
}

/// The pause after [`Permission::NotNow`] or a failed instance lookup. [`retry_pause`] returns multiples of
/// it.
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// The delay before a retry. It grows with `attempts`, up to 30 s.
fn retry_pause(attempts: u32) -> Duration {
    (RETRY_PAUSE * attempts).min(Duration::from_secs(30))
}

#[cfg(test)]
mod tests;
