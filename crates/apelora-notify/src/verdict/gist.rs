//! The parts of a verdict that do not change merely because time passes.

use std::collections::BTreeSet;

use apelora_api::{Finding, FindingCode as Code, Level, ServerState, ServerStatus, Status};
use serde::{Deserialize, Serialize};

/// Whether a finding with this code replaces all findings about members.
fn is_missing_view(code: &str) -> bool {
    use Code::{CannotTell, ClusterUnreadable, LeaderChanges, NoLeader};
    matches!(code.parse(), Ok(CannotTell | ClusterUnreadable | LeaderChanges | NoLeader))
}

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
        match (finding.level, finding.needs_person) {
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
    /// The finding's code. Empty for a member that needs no person: Apelora's own steps are one concern.
    code: String,
}

impl Concern {
    /// The name under which relapses are counted: the member, or else the code.
    ///
    /// What passes by itself is no trouble of the member: it is planned, or follows from another one's failure.
    pub(super) fn subject(&self) -> String {
        let is_members_trouble = !self.member.is_empty() && self.urgency != Urgency::Passing;
        if is_members_trouble { self.member.clone() } else { format!("{}/{}", self.member, self.code) }
    }

    /// Whether it calls a person to a member that is off or silent.
    pub(super) fn is_call_to_failed_member(&self) -> bool {
        use Code::{
            BeingSwitchedOff, Booting, Flapping, LockedAndSilent, NotProvenOff, ProvenOff,
            RestartingElsewhere, Silent,
        };
        let codes = [
            NotProvenOff,
            ProvenOff,
            RestartingElsewhere,
            BeingSwitchedOff,
            Silent,
            Booting,
            LockedAndSilent,
            Flapping,
        ];
        self.urgency == Urgency::Urgent && codes.iter().any(|code| self.code == *code)
    }

    /// Whether instances may run twice.
    pub(super) fn is_double_run(&self) -> bool {
        self.code == Code::MayRunTwice
    }

    /// Whether `finding` has the same code and is about the same member.
    fn matches(&self, finding: &Finding) -> bool {
        finding.code == self.code && (self.member.is_empty() || finding.members.contains(&self.member))
    }
}

/// Returns the finding that says why the verdict has no view of the members.
fn missing_view(status: &Status) -> Option<&Finding> {
    // With members, `leader_changes` only says that they are not protected.
    status.findings.iter().find(|finding| finding.members.is_empty() && is_missing_view(&finding.code))
}

/// Whether the verdict shows the members as they are now.
pub(crate) fn shows_members(status: &Status) -> bool {
    missing_view(status).is_none()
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
    /// The members that are in planned maintenance.
    pub(super) planned: BTreeSet<String>,
}

impl Gist {
    pub(super) fn of(status: &Status) -> Self {
        let mut concerns = BTreeSet::new();
        for finding in &status.findings {
            let Some(urgency) = Urgency::of(finding) else { continue };
            let has_code = urgency.needs_person() || finding.members.is_empty();
            let code = if has_code { finding.code.as_str() } else { "" };
            let cluster = finding.members.is_empty().then(String::new);
            let members = finding.members.iter().cloned().chain(cluster);
            concerns.extend(members.map(|member| Concern { member, urgency, code: code.to_owned() }));
        }
        // A stalled recovery has not ended, and no summary is about to come.
        let members_in = |is_meant: fn(&ServerStatus) -> bool| -> BTreeSet<String> {
            let servers = status.servers.iter().filter(|server| is_meant(server) && !server.stalled);
            servers.map(|server| server.name.clone()).collect()
        };
        let mut recovering =
            members_in(|server| server.state == ServerState::BeingFenced || server.is_failing_over());
        let handled = concerns.iter().filter(|concern| concern.urgency == Urgency::Handled);
        recovering.extend(handled.map(|concern| concern.member.clone()));
        let off = &members_in(|server| server.state == ServerState::Fenced) - &recovering;
        let work = status.findings.iter().filter(|finding| finding.code == Code::PlannedWork);
        let planned = work.flat_map(|finding| finding.members.iter().cloned()).collect();
        Self { concerns, down: status.down.iter().cloned().collect(), recovering, off, planned }
    }

    /// Whether it has concerns, and all of them are planned or end by themselves.
    pub(super) fn is_only_passing(&self) -> bool {
        !self.concerns.is_empty() && self.concerns.iter().all(|concern| concern.urgency == Urgency::Passing)
    }

    /// Adds what was `announced` and has not ended, although `status` does not show it.
    ///
    /// Returns the calls for a person that it has added.
    pub(super) fn carry_over(&mut self, announced: &Self, status: &Status) -> Vec<Concern> {
        let missing_view = missing_view(status);
        // While nobody watches, a member stays off. Otherwise the next leader would cause a second summary.
        let is_unknown = |name: &&String| {
            missing_view.is_some()
                || status.server(name).is_some_and(|server| server.state == ServerState::Unknown)
        };
        self.off.extend(announced.off.iter().filter(is_unknown).cloned());

        let stands = |call: &&Concern| {
            let is_hidden = missing_view.is_some_and(|cause| {
                // Without a view, the verdict still knows its targets. A new call may replace one about the view.
                (!call.member.is_empty() && !call.is_double_run())
                    || (is_missing_view(&call.code) && !cause.needs_person)
            });
            // While any server is away, the verdict expects that a lack of room or of workers may pass.
            let is_muted = |finding: &Finding| call.matches(finding) && !finding.needs_person;
            !self.concerns.contains(call) && (is_hidden || status.findings.iter().any(is_muted))
        };
        let calls: Vec<Concern> = announced.for_person().filter(stands).cloned().collect();
        // The call replaces its muted finding, whose return would otherwise count as a relapse.
        let has_call = |member: &String| calls.iter().any(|call| call.member == *member);
        self.concerns.retain(|concern| concern.urgency != Urgency::Passing || !has_call(&concern.member));
        self.concerns.extend(calls.iter().cloned());
        calls
    }

    /// The concerns that last until a person acts.
    pub(super) fn for_person(&self) -> impl Iterator<Item = &Concern> {
        self.concerns.iter().filter(|concern| concern.urgency.needs_person())
    }

    /// Whether people who last heard this verdict would take the emergency `concern` for over.
    pub(super) fn understates(&self, concern: &Concern) -> bool {
        let mut emergencies = self.concerns.iter().filter(|it| it.urgency == Urgency::Urgent);
        // A call to one member does not cover the loss of the whole cluster.
        concern.urgency == Urgency::Urgent
            && !emergencies.any(|it| is_missing_view(&it.code) || !is_missing_view(&concern.code))
    }

    /// Whether its most urgent problems include a new subject, while `earlier` had others of that urgency already.
    pub(super) fn adds_problem_to(&self, earlier: &Self) -> bool {
        let highest = self.for_person().map(|concern| concern.urgency).max();
        let subjects = |gist: &Self| -> BTreeSet<(String, bool)> {
            let problems = gist.for_person().filter(|concern| Some(concern.urgency) == highest);
            problems.map(|concern| (concern.subject(), concern.is_double_run())).collect()
        };
        let known = subjects(earlier);
        !known.is_empty() && !subjects(self).is_subset(&known)
    }

    /// Whether a person is called to a finding with this code.
    pub(super) fn has_call(&self, code: &str) -> bool {
        self.for_person().any(|concern| concern.code == code)
    }

    pub(super) fn needs_person(&self) -> bool {
        self.for_person().next().is_some()
    }
}
