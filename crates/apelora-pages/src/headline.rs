//! The headline of a page: the current situation and what the user needs to do.

use std::time::Duration;

use apelora_api::{LeaderState, Member, Members};
use apelora_fencing::condition::MemberState;
use apelora_fencing::status::MapCondition;
use apelora_fencing::time::format_duration;
use maud::{Markup, html};

use crate::member_state::{
    Tone, has_failed, is_alive, is_in_evacuation, is_only_shutting_down, is_urgent, still_runs,
    was_switched_off,
};
use crate::text::{count, join, prose, sentence, truncate};

/// Maximum number of members described below the headline.
const DESCRIBED_MAX: usize = 3;
/// Maximum length, in characters, of the sentence that explains a member's condition.
///
/// The sentence can be long, because it may quote the reason that a user gave for a power lock.
const CONDITION_MAX: usize = 1_000;
const NO_ACTION_NEEDED: &str = "Nothing is needed from you.";

/// The headline of a page, with its explanations.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Headline {
    /// The severity.
    pub tone: Tone,
    /// The current situation and what the user needs to do.
    pub title: String,
    /// Explanations, each one or more sentences.
    pub details: Vec<String>,
}

impl Headline {
    pub(crate) fn new(tone: Tone, title: impl Into<String>) -> Self {
        Self { tone, title: title.into(), details: Vec::new() }
    }

    pub(crate) fn with_detail(mut self, detail: impl Into<String>) -> Self {
        self.details.push(detail.into());
        self
    }

    /// Renders the headline, below the optional breadcrumb navigation.
    pub(crate) fn render(&self, breadcrumbs: Option<Markup>) -> Markup {
        html! {
            section #now.now.(self.tone.class()) {
                @if let Some(breadcrumbs) = breadcrumbs { p.trail { (breadcrumbs) } }
                h1 { (self.title) }
                @for detail in &self.details { p { (prose(detail)) } }
            }
        }
    }
}

/// Summarizes the state of all servers.
pub fn headline(members: &Members) -> Headline {
    let leader = &members.leader;
    if members.members.is_empty() {
        return Headline::new(Tone::Wait, "No server is known yet.").with_detail(leader.sentence.as_str());
    }
    if leader.state.known() == Some(LeaderState::Unknown) {
        return Headline::new(Tone::Wrong, "This host is cut off and does not know how the servers are.")
            .with_detail(leader.sentence.as_str());
    }
    if !leader.current {
        let title = match leader.pass_age_secs.map(Duration::try_from_secs_f64) {
            Some(Ok(age)) => {
                format!("Nobody watches the servers. They were last checked {} ago.", format_duration(age))
            }
            _ => "Nobody watches the servers yet.".to_owned(),
        };
        return Headline::new(Tone::Wrong, title).with_detail(leader.sentence.as_str());
    }
    if let Some(problem) = &leader.problem {
        let title = "The cluster does not answer. Nothing is switched off until it does.";
        return Headline::new(Tone::Wrong, title).with_detail(sentence(problem));
    }
    let listed: Vec<&Member> =
        members.members.iter().filter(|member| member.condition.state != MemberState::NotAMember).collect();
    for matching in [filter_by_urgency(&listed, is_urgent), filter_by_urgency(&listed, has_failed)] {
        if let Some((tone, title)) = problem_title(&matching) {
            return members_headline(tone, &title, &matching, &listed);
        }
    }
    no_failure_headline(members, &listed)
}

/// Summarizes the problems of `members` and says whether the user must act. Returns `None` if there is no
/// problem.
pub(crate) fn problem_title(members: &[&Member]) -> Option<(Tone, String)> {
    if members.iter().any(|member| is_urgent(member)) {
        return Some((Tone::Wrong, format!("{} You are needed.", urgent_title(members))));
    }
    members.iter().any(|member| has_failed(member)).then(|| failure_title(members))
}

/// Returns the members that pass the filter, most urgent first.
fn filter_by_urgency<'a>(members: &[&'a Member], filter: impl Fn(&Member) -> bool) -> Vec<&'a Member> {
    let mut matching: Vec<_> = members.iter().copied().filter(|member| filter(member)).collect();
    matching.sort_by_key(|member| member.condition.state);
    matching
}

fn joined_names(members: &[&Member]) -> String {
    join(&members.iter().map(|member| member.name.as_str()).collect::<Vec<_>>())
}

/// Returns the members' state if they all have the same one.
fn common_state(members: &[&Member]) -> Option<MemberState> {
    let first = members.first()?.condition.state;
    members.iter().all(|member| member.condition.state == first).then_some(first)
}

fn urgent_title(members: &[&Member]) -> String {
    let names = joined_names(members);
    let (is, was, stays, its) =
        if members.len() == 1 { ("is", "was", "stays", "its") } else { ("are", "were", "stay", "their") };
    let all = |test: fn(&Member) -> bool| members.iter().all(|member| test(member));
    match common_state(members) {
        Some(MemberState::Silent) if all(still_runs) => {
            let runs = if members.len() == 1 { "runs" } else { "run" };
            format!("{names} {is} Offline in the cluster, but still {runs}.")
        }
        Some(MemberState::Booting) => format!("{names} may be booting, and {its} instances are down."),
        Some(MemberState::Locked) if all(is_only_shutting_down) => {
            format!("An instance of {names} has a problem.")
        }
        Some(MemberState::NotProvenOff) => format!("{names} {is} silent and {was} not switched off."),
        Some(MemberState::ProvenOff | MemberState::RestartingElsewhere) => {
            format!("{names} {is} off, but not all of {its} instances restart elsewhere.")
        }
        Some(MemberState::Locked) => format!("{names} {is} silent and {stays} on: somebody works there."),
        Some(MemberState::Healthy | MemberState::Evacuated) => {
            format!("An instance of {names} has a problem.")
        }
        Some(MemberState::Unknown) => format!("The state of {names} is not known."),
        _ if all(is_unplanned_failure) => format!("{names} failed."),
        _ => format!("Something is wrong with {names}."),
    }
}

/// Whether a title may say that the member failed.
fn is_unplanned_failure(member: &Member) -> bool {
    has_failed(member) && !still_runs(member) && !is_in_evacuation(member) && !member.is_shutting_down()
}

fn failure_title(members: &[&Member]) -> (Tone, String) {
    let names = joined_names(members);
    let (is, was) = if members.len() == 1 { ("is", "was") } else { ("are", "were") };
    let will_be_off = members.iter().all(|member| member.condition.will_be_switched_off);
    let all = |test: fn(&Member) -> bool| members.iter().all(|member| test(member));
    match common_state(members) {
        Some(MemberState::ProvenOff | MemberState::RestartingElsewhere) if !all(is_unplanned_failure) => {
            (Tone::Wait, format!("{names} {is} off. {NO_ACTION_NEEDED}"))
        }
        Some(MemberState::Silent) if all(|member| is_in_evacuation(member) && member.held) => {
            (Tone::Wait, format!("{names} {is} silent during planned work. {NO_ACTION_NEEDED}"))
        }
        Some(MemberState::Silent) if all(is_in_evacuation) => {
            (Tone::Wait, format!("{names} {is} evacuated and silent. Look at it unless that is planned."))
        }
        Some(MemberState::ProvenOff | MemberState::RestartingElsewhere) => {
            let all_switched_off = members.iter().all(|member| was_switched_off(member));
            let off = if all_switched_off { format!("{was} switched off") } else { format!("{is} off") };
            (Tone::Wait, format!("{names} failed and {off}. {NO_ACTION_NEEDED}"))
        }
        Some(MemberState::BeingSwitchedOff) => {
            (Tone::Wait, format!("{names} failed and {is} being switched off. {NO_ACTION_NEEDED}"))
        }
        Some(MemberState::Silent) if will_be_off => {
            (Tone::Wait, format!("{names} {is} silent. {NO_ACTION_NEEDED}"))
        }
        Some(MemberState::Silent) => {
            (Tone::Wrong, format!("{names} {is} silent and cannot be switched off. You may be needed soon."))
        }
        Some(MemberState::Booting) => (Tone::Wait, format!("{names} {is} booting. {NO_ACTION_NEEDED}")),
        Some(MemberState::Locked) => {
            (Tone::Wait, format!("{names} {is} silent while somebody works there. {NO_ACTION_NEEDED}"))
        }
        _ if all(is_unplanned_failure) => (Tone::Wait, format!("{names} failed. {NO_ACTION_NEEDED}")),
        _ => (Tone::Wait, format!("{names} do not answer. {NO_ACTION_NEEDED}")),
    }
}

/// Builds a headline that explains the condition of `members`.
///
/// If the remaining servers in `all` are running, the headline says so.
fn members_headline(tone: Tone, title: &str, members: &[&Member], all: &[&Member]) -> Headline {
    let mut headline = Headline::new(tone, title);
    let is_single = members.len() == 1;
    for member in members.iter().take(DESCRIBED_MAX) {
        let clause = explanation(member);
        headline =
            headline.with_detail(if is_single { clause } else { format!("{}: {clause}", member.name) });
    }
    let running = all.iter().filter(|member| is_alive(member)).count();
    let others = all.len().saturating_sub(members.len());
    if others > 0 && running == others {
        headline = headline.with_detail(match others {
            1 => "The other server runs.".to_owned(),
            _ => format!("The other {others} servers run."),
        });
    }
    headline
}

/// Returns the sentence that explains the member's condition. The state's name is omitted, because pages show
/// it separately.
pub(crate) fn explanation(member: &Member) -> String {
    let clause = member.condition.sentence.trim_start_matches("NOT PROVEN OFF, ");
    sentence(&truncate(clause, CONDITION_MAX))
}

/// Builds the headline for a cluster in which no server has failed.
fn no_failure_headline(members: &Members, listed: &[&Member]) -> Headline {
    let total = listed.len();
    let all = match total {
        _ if listed.iter().any(|member| member.is_shutting_down()) => "No server has failed".to_owned(),
        1 => "The server runs".to_owned(),
        _ => format!("All {total} servers run"),
    };
    let map = members.map.as_ref();
    if let Some(map) = map.filter(|map| map.condition == MapCondition::Invalid) {
        let title = format!("{all}, but a failed one would not be switched off. You are needed.");
        let problem = sentence(map.problem.as_deref().unwrap_or("see the worker's log"));
        return Headline::new(Tone::Wrong, title).with_detail(format!("The BMC map is invalid: {problem}"));
    }
    if map.is_none_or(|map| map.condition == MapCondition::None) {
        return Headline::new(Tone::Wait, format!("{all}. A failed one would not be switched off."))
            .with_detail("There is no BMC map, so Apelora only watches.");
    }
    if members.leader.dry_run == Some(true) {
        return Headline::new(Tone::Wait, format!("{all}. A failed one would not be switched off."))
            .with_detail("The worker runs with `--dry-run` and only watches.");
    }
    let unprotected = filter_by_urgency(listed, |member| member.condition.state == MemberState::Unprotected);
    if unprotected.iter().any(|member| member.condition.needs_person) {
        let title = format!(
            "{all}, but {} could not be replaced if it failed. Look at it today.",
            joined_names(&unprotected)
        );
        return members_headline(Tone::Wait, &title, &unprotected, listed);
    }
    let in_maintenance = filter_by_urgency(listed, |member| {
        matches!(member.condition.state, MemberState::Locked | MemberState::Evacuated)
    });
    if !in_maintenance.is_empty() {
        let verb = if in_maintenance.len() == 1 { "is" } else { "are" };
        let title =
            format!("No server has failed. {} {verb} in planned work.", joined_names(&in_maintenance));
        return members_headline(Tone::Fine, &title, &in_maintenance, listed);
    }
    let is_known = |state| matches!(state, MemberState::Healthy | MemberState::Unprotected);
    if !listed.iter().all(|member| is_known(member.condition.state)) {
        return Headline::new(Tone::Wait, "The state of some servers is not known.")
            .with_detail(members.leader.sentence.as_str());
    }
    if !unprotected.is_empty() {
        // An operator has decided that these servers are never switched off.
        let title =
            format!("{all}. {} would not be switched off after a failure.", joined_names(&unprotected));
        return members_headline(Tone::Fine, &title, &unprotected, listed);
    }
    Headline::new(Tone::Fine, format!("{all}. {NO_ACTION_NEEDED}")).with_detail(format!(
        "If one fails, it is switched off and its instances restart on the others. {}",
        instance_summary(listed)
    ))
}

fn instance_summary(members: &[&Member]) -> String {
    let (elsewhere, stay) = members.iter().fold((0, 0), |(elsewhere, stay), member| {
        (elsewhere + member.instances.restart + member.instances.moved, stay + member.instances.stay)
    });
    match (elsewhere, stay) {
        (0, 0) => "No instance runs on them.".to_owned(),
        (_, 0) => format!("{} can move elsewhere.", count(elsewhere, "instance")),
        _ => format!("{} can move elsewhere, {stay} cannot.", count(elsewhere, "instance")),
    }
}
