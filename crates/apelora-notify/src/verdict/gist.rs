//! The parts of a verdict that do not change merely because time passes.

use std::collections::BTreeSet;

use apelora_api::{Finding, Level, Status};
use apelora_fencing::condition::MemberState;
use serde::{Deserialize, Serialize};

/// What a finding means for people, from least to most urgent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Urgency {
    /// Planned work, or a risk that ends by itself.
    Passing,
    /// A risk that lasts until a person acts.
    NeedsPerson,
    /// Something is down, and Apelora deals with it.
    Handled,
    /// Something is down until a person acts.
    Urgent,
}

impl Urgency {
    /// Returns the urgency of a finding, or `None` if it is only a note.
    pub(super) fn of(finding: &Finding) -> Option<Self> {
        match (finding.level.known().unwrap_or(Level::Unknown), finding.needs_person) {
            (Level::Protected, _) => None,
            (Level::AtRisk | Level::Unknown, false) => Some(Self::Passing),
            (Level::AtRisk, true) => Some(Self::NeedsPerson),
            (Level::Down, false) => Some(Self::Handled),
            (Level::Down | Level::Unknown, true) => Some(Self::Urgent),
        }
    }

    const fn needs_person(self) -> bool {
        matches!(self, Self::NeedsPerson | Self::Urgent)
    }
}

/// A finding, as far as it is about one member.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Concern {
    /// The member. Empty if the finding is about none in particular.
    pub(super) member: String,
    pub(super) urgency: Urgency,
    /// The finding's code. Empty if no person is needed: the steps that Apelora takes by itself are one concern.
    code: String,
}

/// A verdict without its sentences.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Gist {
    pub(super) concerns: BTreeSet<Concern>,
    /// The instances that should run and do not.
    down: BTreeSet<String>,
    /// The members whose failure Apelora is dealing with.
    pub(super) recovering: BTreeSet<String>,
    /// The members that are proven off and whose restarts have ended.
    pub(super) off: BTreeSet<String>,
}

impl Gist {
    pub(super) fn of(status: &Status) -> Self {
        let mut concerns = BTreeSet::new();
        for finding in &status.findings {
            let Some(urgency) = Urgency::of(finding) else { continue };
            let code = if urgency.needs_person() { finding.code.as_str() } else { "" };
            let cluster = finding.members.is_empty().then(String::new);
            let members = finding.members.iter().cloned().chain(cluster);
            concerns.extend(members.map(|member| Concern { member, urgency, code: code.to_owned() }));
        }
        let members_in = |states: &[MemberState]| -> BTreeSet<String> {
            let servers = status.servers.iter().filter(|server| states.contains(&server.state));
            servers.map(|server| server.name.clone()).collect()
        };
        let mut recovering = members_in(&[MemberState::BeingSwitchedOff, MemberState::RestartingElsewhere]);
        let handled = concerns.iter().filter(|concern| concern.urgency == Urgency::Handled);
        recovering.extend(handled.map(|concern| concern.member.clone()));
        let off = &members_in(&[MemberState::ProvenOff]) - &recovering;
        Self { concerns, down: status.down.iter().cloned().collect(), recovering, off }
    }

    /// The concerns that last until a person acts.
    pub(super) fn for_person(&self) -> impl Iterator<Item = &Concern> {
        self.concerns.iter().filter(|concern| concern.urgency.needs_person())
    }

    pub(super) fn needs_person(&self) -> bool {
        self.for_person().next().is_some()
    }
}
