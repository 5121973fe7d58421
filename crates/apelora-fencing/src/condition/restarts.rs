//! Summarizes the restarts of a failed member's instances.

use crate::recovery::RestartStep;
use crate::status::InstanceStatus;

/// Counts a failed member's instances by the state of their restart.
#[derive(Debug, Default)]
pub(super) struct RestartSummary<'a> {
    /// The number of instances that should be restarted on another member.
    wanted: usize,
    /// The number of instances that have been restarted on another member.
    elsewhere: usize,
    /// Instances that cannot run elsewhere.
    cannot_move: usize,
    /// Instances whose restart is not finished.
    in_progress: usize,
    /// Instances for which no target was found: name and reason.
    without_target: Vec<(&'a str, &'a str)>,
    given_up: Vec<&'a str>,
}

impl<'a> RestartSummary<'a> {
    pub(super) fn of(instances: &'a [InstanceStatus]) -> Self {
        let mut restarts = Self::default();
        for instance in instances {
            restarts.add(instance);
        }
        restarts
    }

    fn add(&mut self, instance: &'a InstanceStatus) {
        if instance.plan == "stay" {
            self.cannot_move += 1;
            return;
        }
        // Other instances are moved but stay stopped.
        let is_wanted = instance.plan == "restart";
        self.wanted += usize::from(is_wanted);
        match instance.step.as_deref().and_then(RestartStep::from_word) {
            Some(RestartStep::Done) => self.elsewhere += usize::from(is_wanted),
            Some(RestartStep::GaveUp | RestartStep::ProofLost) => self.given_up.push(&instance.name),
            Some(RestartStep::Planned) if instance.target.is_none() => {
                self.in_progress += 1;
                self.without_target.push((&instance.name, &instance.sentence));
            }
            _ => self.in_progress += 1,
        }
    }

    /// Whether no restart is in progress.
    pub(super) const fn have_ended(&self) -> bool {
        self.in_progress == 0
    }

    /// Whether some instances stay down until a person acts.
    pub(super) const fn need_person(&self) -> bool {
        !self.without_target.is_empty() || !self.given_up.is_empty()
    }

    /// Describes the progress of the restarts.
    pub(super) fn describe(&self) -> String {
        let mut parts = match (self.wanted, self.cannot_move) {
            (0, 0) => vec!["no instance has to run elsewhere".to_owned()],
            (0, 1) => vec!["its instance cannot run elsewhere".to_owned()],
            (0, tied) => vec![format!("its {tied} instances cannot run elsewhere")],
            (_, 0) => vec![self.count()],
            (_, tied) => vec![self.count(), format!("{tied} more cannot")],
        };
        if let Some((first, others)) = self.given_up.split_first() {
            let were = if others.is_empty() { "was" } else { "were" };
            parts.push(format!("{} {were} given up", with_others(first, others.len())));
        }
        if let Some(((first, why), others)) = self.without_target.split_first() {
            let wait = if others.is_empty() { "waits" } else { "wait" };
            parts.push(format!("{} {wait}: {}", with_others(first, others.len()), clause(why)));
        }
        parts.join(", ")
    }

    /// Describes the progress of the restarts, and adds that the remaining instances are waiting.
    pub(super) fn describe_waiting(&self) -> String {
        match (self.elsewhere, self.in_progress) {
            (0, 1) => "but its instance waits".to_owned(),
            (0, _) => "but its instances wait".to_owned(),
            (_, 1) => format!("{}, one waits", self.count()),
            (_, left) => format!("{}, {left} wait", self.count()),
        }
    }

    fn count(&self) -> String {
        match (self.elsewhere, self.wanted) {
            (1, 1) => "its instance runs elsewhere".to_owned(),
            (0, 1) => "its instance does not run yet".to_owned(),
            (0, wanted) => format!("none of its {wanted} instances runs yet"),
            (all, wanted) if all == wanted => format!("its {all} instances run elsewhere"),
            (some, wanted) => format!("{some} of {wanted} instances run elsewhere"),
        }
    }
}

fn with_others(first: &str, others: usize) -> String {
    match others {
        0 => first.to_owned(),
        1 => format!("{first} and one other"),
        _ => format!("{first} and {others} others"),
    }
}

/// Extracts the reason from a sentence such as `It waits. No other member has enough free memory for it.`
fn clause(sentence: &str) -> String {
    let why = sentence.strip_prefix("It waits. ").unwrap_or(sentence).trim_end_matches('.');
    let mut letters = why.chars();
    letters.next().map(|first| first.to_lowercase().chain(letters).collect()).unwrap_or_default()
}
