//! Renders the timeline of a server failure, with its evidence.

use apelora_api::{
    FenceRecord, Incident, IncidentStart, IncidentState, Instance, MemberDetail, Recovery, ServerState,
    Status, StoredProof,
};
use apelora_fencing::Way;
use apelora_fencing::proof_kind::ProofKind;
use apelora_fencing::recovery::RestartStep;
use apelora_fencing::stored_rows::{EvidenceTopic, RecordStatus};
use apelora_incidents::format_offset;
use apelora_maintenance::json::parse_iso;
use apelora_status::instance::PlanKind;
use apelora_status::text::ReasonText as _;
use maud::{Markup, html};

use crate::documents;
use crate::incidents::incident_url;
use crate::text::{capitalize, count, prose, sentence, server_url, url_encode};
use crate::time_format::PageTime;

const REPAIR_RUNBOOK: &str = "runbooks/night#bring-a-failed-server-back";

/// The progress of a timeline step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum StepProgress {
    Failed,
    Done,
    InProgress,
    Stuck,
    NeedsPerson,
    Pending,
}

impl StepProgress {
    /// Returns the CSS class and the label for screen readers.
    const fn class_and_label(self) -> (&'static str, &'static str) {
        match self {
            Self::Failed => ("failed", "the failure"),
            Self::Done => ("done", "done"),
            Self::InProgress => ("now-at", "in progress"),
            Self::Stuck => ("stuck", "stuck"),
            Self::NeedsPerson => ("yours", "action required"),
            Self::Pending => ("to-come", "to come"),
        }
    }
}

/// A step in the timeline of a failure.
#[derive(Debug)]
struct FailureStep {
    progress: StepProgress,
    text: String,
    note: Option<Markup>,
}

fn step(progress: StepProgress, text: impl Into<String>, note: Option<Markup>) -> FailureStep {
    FailureStep { progress, text: text.into(), note }
}

/// Shows times with their distance from the start of the incident, so that all steps are on one clock.
#[derive(Clone, Copy)]
struct Stopwatch<'a> {
    clock: PageTime,
    incident: Option<&'a Incident>,
}

impl Stopwatch<'_> {
    fn at(self, at: &str) -> Markup {
        let offset =
            || u64::try_from((parse_iso(at)? - parse_iso(&self.incident?.began_at)?).whole_seconds()).ok();
        html! { (self.clock.time_of_day(at)) @if let Some(secs) = offset() { " " span.offset { (format_offset(secs)) } } }
    }
}

/// Shows what was done about a failed server. `incidents` include its present one, once that has begun.
pub(crate) fn card(
    clock: PageTime,
    status: &Status,
    detail: &MemberDetail,
    incidents: &[Incident],
    on_own_page: bool,
) -> Markup {
    let name = &detail.member.name;
    let incident = incidents.iter().find(|it| it.member == *name && it.state == IncidentState::ServerAway);
    let is_stalled = status.server(name).is_some_and(|server| server.stalled);
    let id = format!("failure-{}", url_encode(name));
    html! {
        section.card id=(id) {
            h2 { @if on_own_page { "What was done" } @else { "What was done about " (name) } }
            ol.steps {
                @for FailureStep { progress, text, note } in steps(Stopwatch { clock, incident }, detail, is_stalled) {
                    @let (class, label) = progress.class_and_label();
                    li.(class) {
                        (text) span.unseen { " (" (label) ")" }
                        @if let Some(note) = note { span.note { (note) } }
                    }
                }
            }
            @if on_own_page { (moved_instances(detail)) }
            @if let Some(evidence) = evidence(clock, detail) { p.quiet { (evidence) } }
            p.links {
                @if let Some(incident) = incident { a href=(incident_url(&incident.id)) { "The incident" } " " }
                @if !on_own_page { a href=(server_url(name)) { "Everything about " (name) } }
            }
        }
    }
}

/// The latest power-off since the server was last online.
fn current_record(detail: &MemberDetail) -> Option<&FenceRecord> {
    detail.records.iter().find(|record| record.incarnation == failed_incarnation(detail))
}

/// The proof that the server is off now. The stored rows can be a pass ahead of the state that the page shows.
fn current_proof(detail: &MemberDetail) -> Option<&StoredProof> {
    detail.proofs.first().filter(|_| detail.member.is_shown_fenced())
}

/// The incarnation whose failure the page shows. It is the previous one while the leader has not reported the return.
fn failed_incarnation(detail: &MemberDetail) -> u64 {
    current_proof(detail).map_or(detail.member.incarnation, |proof| proof.incarnation)
}

fn steps(clock: Stopwatch<'_>, detail: &MemberDetail, is_stalled: bool) -> Vec<FailureStep> {
    use StepProgress::{Done, Failed, NeedsPerson, Pending};
    let record = current_record(detail);
    let mut steps = vec![match clock.incident {
        Some(it) if it.start == IncidentStart::LastAnswer => {
            step(Failed, "Last answer", Some(clock.at(&it.began_at)))
        }
        Some(it) => step(Failed, "Stopped answering, at the earliest", Some(clock.at(&it.began_at))),
        None => step(Failed, "Stopped answering", None),
    }];
    if let Some(at) = &detail.first_attempt_at {
        steps.push(step(Done, "Still offline after the grace period", Some(clock.at(at))));
    }
    if let Some(proof) = current_proof(detail) {
        let proven_at = Some(clock.at(&proof.at));
        match proof.kind {
            ProofKind::PowerOff => {
                let sent = record.filter(|record| record.sent == Some(true));
                if let Some(sent_at) = sent.and_then(|record| record.permit_at.as_deref()) {
                    steps.push(step(Done, "Powered off", Some(clock.at(sent_at))));
                }
                steps.push(step(Done, "Its BMC reads Off", proven_at));
            }
            ProofKind::CutOff => {
                let bar = record.filter(|record| proof.kind == record.way().proof());
                if let Some(barred_at) = bar.and_then(|record| record.permit_at.as_deref()) {
                    steps.push(step(Done, "Its boot was barred", Some(clock.at(barred_at))));
                }
                steps.push(step(Done, "Its network lease ended", proven_at));
            }
            ProofKind::Person => steps.push(step(Done, "Fenced (confirmed manually)", proven_at)),
            ProofKind::LeaseDead => steps.push(step(Done, "Its storage lease ended", proven_at)),
        }
        steps.push(restart_step(clock, detail, is_stalled));
    } else {
        steps.push(fencing_step(detail));
        if detail.member.instances.restart > 0 {
            steps.push(step(Pending, "Instances fail over", None));
        }
    }
    // Powering the server on would stop a failover that is in progress.
    let is_restarting = steps.iter().any(|step| step.progress == StepProgress::InProgress);
    let is_fenced = current_proof(detail).is_some();
    let progress =
        if is_fenced && !is_restarting && !detail.member.has_work_lock() { NeedsPerson } else { Pending };
    let runbook = html! { a href=(documents::url(REPAIR_RUNBOOK)) { "How to bring it back" } };
    let repair = if detail.member.is_cut_off() {
        "You repair it; it sends nothing until it has rebooted"
    } else if is_fenced {
        "You repair it and power it on"
    } else {
        "You repair it"
    };
    steps.push(step(progress, repair, Some(runbook)));
    steps
}

/// Whether one of the latest attempts in this failure has sent a power-off, or may have.
fn may_have_been_switched_off(detail: &MemberDetail) -> bool {
    let mut own = detail.records.iter().filter(|record| record.incarnation == failed_incarnation(detail));
    own.any(|record| match record.way() {
        Way::PowerOff => record.sent == Some(true),
        Way::Bar => false,
    })
}

/// Builds the step for a server that is not fenced.
fn fencing_step(detail: &MemberDetail) -> FailureStep {
    let condition = &detail.member.condition;
    let is_stuck = condition.needs_person
        || matches!(condition.state, ServerState::NotFenced | ServerState::OfflineLocked);
    let text = match condition.state {
        state if !state.is_silent() => &capitalize(state.label()),
        _ if condition.will_be_switched_off => "Is fenced unless it comes back",
        _ => "Not fenced yet",
    };
    step(if is_stuck { StepProgress::Stuck } else { StepProgress::InProgress }, text, None)
}

/// Returns the instances that are taken from the server after its current failure, with their progress.
fn restarts(detail: &MemberDetail) -> impl Iterator<Item = (&Instance, &Recovery)> {
    let all = detail.instances.iter().filter_map(|instance| Some((instance, instance.recovery.as_ref()?)));
    all.filter(|(instance, restart)| {
        restart.incarnation == failed_incarnation(detail)
            && restart.step != RestartStep::Stays
            && !has_plan(instance, PlanKind::Stay)
    })
}

fn has_plan(instance: &Instance, plan: PlanKind) -> bool {
    instance.plan == Some(plan)
}

/// Counts the instances that run again. Stopped ones are only moved, and the verdict does not count them either.
fn restart_counts(restarts: &[(&Instance, &Recovery)]) -> Markup {
    let (stopped, running): (Vec<_>, Vec<_>) = restarts
        .iter()
        .copied()
        .partition(|(instance, restart)| restart.left_stopped || has_plan(instance, PlanKind::Move));
    let done = |part: &[(&Instance, &Recovery)]| {
        part.iter().filter(|(_, restart)| restart.step == RestartStep::Done).count()
    };
    html! {
        @if !running.is_empty() { (done(&running)) " of " (running.len()) " running again" }
        @if done(&stopped) > 0 {
            @if !running.is_empty() { ", " }
            (count(done(&stopped), "stopped one")) " moved"
        }
    }
}

/// Lists the instances that have left the server, with their new servers.
fn moved_instances(detail: &MemberDetail) -> Markup {
    let moved: Vec<_> = restarts(detail)
        .filter(|(_, restart)| restart.step == RestartStep::Done)
        .filter_map(|(instance, restart)| Some((&instance.name, restart.target.as_ref()?)))
        .collect();
    html! {
        @if !moved.is_empty() {
            p {
                "Moved: "
                @for (i, (name, target)) in moved.iter().enumerate() {
                    @if i > 0 { ", " }
                    (name) " to " a href=(server_url(target)) { (target) }
                }
                "."
            }
        }
    }
}

/// Builds the timeline step for restarting the server's instances.
fn restart_step(clock: Stopwatch<'_>, detail: &MemberDetail, is_stalled: bool) -> FailureStep {
    let restarts: Vec<_> = restarts(detail).collect();
    let (done, total) =
        (restarts.iter().filter(|(_, restart)| restart.step == RestartStep::Done).count(), restarts.len());
    let note = Some(restart_counts(&restarts));
    let will_move = |instance| has_plan(instance, PlanKind::Restart) || has_plan(instance, PlanKind::Move);
    let can_move = detail.instances.iter().any(will_move);
    // The first restart is recorded a few seconds after the server is proven off.
    let is_expected = detail.member.condition.is_failing_over() || can_move;
    let needs_person = detail.member.condition.needs_person;
    match (done, total) {
        // A person may be needed only for the instances that cannot move.
        (_, 1..) if done == total => {
            let at = clock.incident.and_then(|incident| incident.restarted_at.as_deref());
            let note = html! { @if let Some(at) = at { (clock.at(at)) br; } (restart_counts(&restarts)) };
            let is_only_moved = restarts.iter().all(|(instance, _)| has_plan(instance, PlanKind::Move));
            let text = if is_only_moved { "Instances were moved" } else { "Instances run on other servers" };
            step(StepProgress::Done, text, Some(note))
        }
        (_, 0) if needs_person && !can_move && !detail.instances.is_empty() => {
            step(StepProgress::Stuck, "No instance can fail over", None)
        }
        _ if is_stalled || restarts.iter().any(|(_, restart)| restart.step.is_failure()) => {
            step(StepProgress::Stuck, "Restarts are waiting", note)
        }
        (_, 0) if is_expected => step(StepProgress::InProgress, "Instances fail over", None),
        (_, 0) if detail.instances.iter().any(|instance| has_plan(instance, PlanKind::Stay)) => {
            step(StepProgress::Done, "No instance can fail over", None)
        }
        (_, 0) => step(StepProgress::Done, "No instance had to restart", None),
        _ => step(StepProgress::InProgress, "Instances fail over", note),
    }
}

/// Renders the evidence behind the timeline.
fn evidence(clock: PageTime, detail: &MemberDetail) -> Option<Markup> {
    let member = &detail.member;
    // An attempt that is still open has no result yet, so the one before it counts.
    let has_ended =
        |record: &&FenceRecord| record.incarnation == failed_incarnation(detail) && record.final_at.is_some();
    let record = detail.records.iter().find(has_ended)?;
    let protocol = protocol_name(&record.provider);
    if record.status != RecordStatus::Fenced
        && let Some(reason) = &record.reason
    {
        let sentence = reason.sentence.as_deref()?;
        // Once another proof is there or under way, the failure needs no remedy.
        let remedy = member
            .condition
            .obstacle()
            .filter(|code| reason.code == code.as_str())
            .map(|code| code.remedy_for(&member.name));
        return Some(
            html! { "Last attempt: " (prose(sentence)) @if let Some(remedy) = remedy { " " (prose(&remedy)) } },
        );
    }
    let first = match record.way() {
        Way::PowerOff => record.first_off_at.as_deref()?,
        Way::Bar => {
            return (record.status == RecordStatus::Fenced).then(|| html! {
                "Evidence: a lease quorum has barred its " (record.target) ", and their promises to it have run out. "
                @if !may_have_been_switched_off(detail) { "Nothing was powered off." }
            });
        }
    };
    Some(html! {
        "Evidence: its " (protocol) " BMC answered "
        @if let Some(uuid) = &record.hardware_uuid { "for hardware " code { (uuid) } " " }
        "and read Off "
        @match &record.final_at {
            Some(last) if record.off_readings > 1 => {
                (record.off_readings) " times between " (clock.time_of_day(first)) " and " (clock.time_of_day(last))
            }
            _ => { "at " (clock.time_of_day(first)) }
        }
        "."
    })
}

/// Returns the name of a provider as people write it.
pub(crate) fn protocol_name(provider: &str) -> &str {
    match provider {
        "redfish" => "Redfish",
        "ipmi" => "IPMI",
        "maas" => "MAAS",
        "lima" => "Lima",
        other => other,
    }
}

/// Renders a server's power-off records with their evidence.
pub(crate) fn records(clock: PageTime, records: &[FenceRecord]) -> Markup {
    html! {
        @for record in records {
            @let id = format!("record-{}", record.id);
            details.record id=(id) {
                summary { (clock.time_of_day(&record.intent_at)) ": " (outcome_label(record)) }
                @if let Some(reason) = record.reason.as_ref().and_then(|reason| reason.sentence.as_deref()) {
                    p { (prose(reason)) }
                }
                table.stacked {
                    thead { tr { th { "Time" } th { "Observation" } th { "Result" } th { "Details" } } }
                    tbody {
                        @for reading in record.evidence.iter().flatten() {
                            tr {
                                td data-label="Time" { (clock.time_of_day(&reading.at)) }
                                td data-label="Observation" { (observation_label(&reading.kind)) }
                                td data-label="Result" { code { (reading.outcome) } }
                                td.quiet data-label="Details" { (sentence(&reading.detail)) }
                            }
                        }
                    }
                }
                p.quiet { "Record " code { (record.id) } @match record.way() { Way::Bar => ", ", Way::PowerOff => ", BMC ", } code { (record.target) } }
            }
        }
    }
}

fn outcome_label(record: &FenceRecord) -> &'static str {
    match (record.way(), record.status) {
        (Way::Bar, RecordStatus::Intent) => "a bar is being prepared",
        (Way::Bar, RecordStatus::Sent) => "the bar was sent",
        (Way::Bar, RecordStatus::Fenced) => "fenced",
        (Way::Bar, RecordStatus::Failed) => "the bar gave no proof",
        (Way::Bar, RecordStatus::Refused) => "not barred",
        (Way::PowerOff, RecordStatus::Intent) => "a power-off is being prepared",
        (Way::PowerOff, RecordStatus::Sent) => "the power-off was sent",
        (Way::PowerOff, RecordStatus::Fenced) => "fenced",
        (Way::PowerOff, RecordStatus::Failed) => "the power-off did not succeed",
        (Way::PowerOff, RecordStatus::Refused) => "not powered off",
        (_, RecordStatus::Superseded) => "confirmed manually first",
    }
}

fn observation_label(kind: &EvidenceTopic) -> &str {
    match kind {
        EvidenceTopic::Incus => "Cluster",
        EvidenceTopic::Identity => "BMC's identity",
        EvidenceTopic::Power => "Power",
        EvidenceTopic::Send => "Power-off sent",
        EvidenceTopic::Lease => "Network lease",
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_runbook_exists() {
        assert!(crate::documents::tests::exists(super::REPAIR_RUNBOOK));
    }
}
