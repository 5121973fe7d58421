//! Summarizes the restarts of a failed member's instances.

use apelora_fencing::MemberName;
use apelora_fencing::recovery::RestartStep;

use crate::instance::{Activity, InstanceStatus, PlanKind};

/// Counts a failed member's instances by the state of their restart.
#[derive(Debug, Default)]
pub struct RestartSummary<'a> {
    /// The number of all its instances.
    total: usize,
    /// The number of instances that should be restarted on another member.
    to_restart: usize,
    /// The number of instances that have been restarted on another member.
    restarted: usize,
    /// The number of instances that were restarted, and are not seen running now.
    ended_since: usize,
    /// Instances that cannot run elsewhere.
    cannot_move: usize,
    /// Instances whose restart is not finished.
    in_progress: usize,
    /// Instances whose restart has ended without a start.
    given_up: usize,
    /// Instances that should run and cannot run elsewhere.
    down: Vec<&'a str>,
}

impl<'a> RestartSummary<'a> {
    /// Counts `instances`.
    pub fn of(instances: &'a [InstanceStatus]) -> Self {
        let mut restarts = Self { total: instances.len(), ..Self::default() };
        for instance in instances {
            restarts.add(instance);
        }
        restarts
    }

    fn add(&mut self, instance: &'a InstanceStatus) {
        if instance.plan == PlanKind::Stay {
            self.cannot_move += 1;
            self.down.extend(instance.needs_person.then_some(instance.name.as_str()));
            return;
        }
        let should_restart = instance.plan == PlanKind::Restart;
        self.to_restart += usize::from(should_restart);
        match instance.step {
            Some(RestartStep::Done)
                if should_restart
                    && instance.activity.as_ref().is_some_and(|it| *it != Activity::Running) =>
            {
                self.to_restart -= 1;
                self.ended_since += 1;
            }
            Some(RestartStep::Done) => self.restarted += usize::from(should_restart),
            Some(RestartStep::GaveUp | RestartStep::ProofLost) if instance.needs_person => self.given_up += 1,
            // Somebody else, or a later restart, has taken the instance over.
            Some(RestartStep::GaveUp | RestartStep::ProofLost) => {
                self.to_restart -= usize::from(should_restart);
            }
            _ => self.in_progress += 1,
        }
    }

    /// Whether no restart is in progress.
    pub const fn is_finished(&self) -> bool {
        self.in_progress == 0
    }

    /// Describes the progress of the restarts. A member that is only cut off may be on already.
    pub(super) fn describe(&self, member: &MemberName, is_cut_off: bool) -> String {
        let mut parts = match (self.to_restart, self.cannot_move) {
            (0, 0) if self.ended_since > 0 => Vec::new(),
            (0, immovable) if self.ended_since > 0 => vec![format!("{immovable} cannot move")],
            (0, 0) => vec!["no instance needs a failover".to_owned()],
            (0, 1) => vec!["its instance cannot move".to_owned()],
            (0, immovable) => vec![format!("its {immovable} instances cannot move")],
            (_, 0) => vec![self.describe_count()],
            (_, immovable) => vec![self.describe_count(), format!("{immovable} more cannot")],
        };
        match self.ended_since {
            0 => {}
            1 => parts.push("one instance was restarted and is not seen running now".to_owned()),
            ended => parts.push(format!("{ended} instances were restarted and are not seen running now")),
        }
        match self.given_up {
            0 => {}
            1 => parts.push("one was given up".to_owned()),
            count => parts.push(format!("{count} were given up")),
        }
        let progress = parts.join(", ");
        let down = match self.down.as_slice() {
            [] => return progress,
            [only] => format!("{only} is"),
            [first, second] => format!("{first} and {second} are"),
            [first, others @ ..] => format!("{} are", with_others(first, others.len())),
        };
        format!(
            "{progress}; {down} down until {member} is {}",
            if is_cut_off { "back" } else { "powered on" }
        )
    }

    /// Describes the progress of the restarts, and adds that the remaining instances are waiting.
    pub(super) fn describe_waiting(&self) -> String {
        match (self.restarted, self.in_progress) {
            (0, 1) => "but its instance waits".to_owned(),
            (0, _) => "but its instances wait".to_owned(),
            (_, 1) => format!("{}, one waits", self.describe_count()),
            (_, left) => format!("{}, {left} wait", self.describe_count()),
        }
    }

    fn describe_count(&self) -> String {
        let has_others = self.total > self.to_restart;
        match (self.restarted, self.to_restart) {
            (1, 1) if has_others => "one instance runs on another server".to_owned(),
            (all, to_restart) if all == to_restart && has_others => {
                format!("{all} instances run on other servers")
            }
            (1, 1) => "its instance runs on another server".to_owned(),
            (0, _) if self.in_progress == 0 => "no instance was restarted".to_owned(),
            (0, 1) => "its instance does not run yet".to_owned(),
            (0, to_restart) => format!("none of its {to_restart} instances runs yet"),
            (all, to_restart) if all == to_restart => format!("its {all} instances run on other servers"),
            (some, to_restart) => format!("{some} of {to_restart} instances run on other servers"),
        }
    }
}

/// Names the instances that require action, with the first one's sentence. The summary of a fenced server has those that stay.
pub(super) fn describe_in_need(instances: &[InstanceStatus], is_fenced: bool) -> Option<String> {
    let mut in_need =
        instances.iter().filter(|it| it.needs_person && !(is_fenced && it.plan == PlanKind::Stay));
    let (first, others) = (in_need.next()?, in_need.count());
    let needs = if others == 0 { "needs" } else { "need" };
    Some(format!("{} {needs} action. {}", with_others(&first.name, others), first.sentence()))
}

fn with_others(first: &str, others: usize) -> String {
    match others {
        0 => first.to_owned(),
        1 => format!("{first} and one other"),
        _ => format!("{first} and {others} others"),
    }
}
