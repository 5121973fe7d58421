//! Implements `apelora member list|show|end-boot|dismiss`, `bmc trust` and `fence explain`.

use std::time::Duration;

use apelora_client::Client;
use apelora_client::api::{
    Check, Condition, Explanation, FenceRecord, GuardOutcome, Instance, Leader, MapEntry, Member,
    MemberDetail, MemberVerdict, ServerStatus, Status, StoredProof,
};
use apelora_fencing::{ReasonCode, Way};
use apelora_status::text::ReasonText as _;
use apelora_status::time::format_duration;
use serde_json::Value;

use super::{
    api_client, evidence_table, member_confirm_off, member_list, member_move_back, member_shutdown,
    member_work, network_lease, status,
};
use crate::cli::{
    BmcTrustArgs, ClientArgs, DismissArgs, EndBootArgs, FenceExplainArgs, MemberCommand, MemberShowArgs,
};
use crate::command_error::CommandError;
use crate::config::EnvVars;
use crate::output::{Format, print, print_raw, terminal_width};
use crate::printable::{printable, printable_json, whole_seconds};
use crate::prompt;
use crate::table::{Fit, Table, hanging_indent, render_fields};

const REFUSING: &str = "Guards that refuse a power-off";

pub(super) fn run(command: MemberCommand, environment: EnvVars) -> Result<(), CommandError> {
    match command {
        MemberCommand::List(common) => list(common, environment),
        MemberCommand::Show(args) => show(args, environment),
        MemberCommand::Work(command) => member_work::run(*command, environment),
        MemberCommand::ConfirmOff(args) => member_confirm_off::run(args, environment),
        MemberCommand::MoveBack(args) => member_move_back::run(*args, environment),
        MemberCommand::EndBoot(args) => end_boot(args, environment),
        MemberCommand::Dismiss(args) => dismiss(args, environment),
        MemberCommand::AutoRestore(args) => member_work::auto_restore::run(args, environment),
        MemberCommand::ShutdownLock(args) => member_shutdown::run(*args, environment),
    }
}

fn list(common: ClientArgs, environment: EnvVars) -> Result<(), CommandError> {
    let (client, format) = api_client::create(common, environment)?;
    let members = api_client::block_on(client.members())?;
    let text =
        verdict(&client, format)?.map(|status| member_list::render(&members, &status, terminal_width()));
    print(format, &text.unwrap_or_default(), &members)
}

/// Reads the verdict for a text. Returns `None` for JSON, which lacks it.
fn verdict(client: &Client, format: Format) -> Result<Option<Status>, CommandError> {
    (format != Format::Json).then(|| api_client::block_on(client.status())).transpose()
}

/// Formats the heading: the member's condition, the leading worker, and the age of that worker's last report.
fn heading(name: &str, condition: &Condition, leader: &Leader) -> String {
    let headline = hanging_indent("", &format!("{name}: {}", condition.sentence), terminal_width());
    format!("{headline}\n{}\n\n", hanging_indent("", &leader.sentence, terminal_width()))
}

/// Formats the status that the cluster reports for a member, with a note if the status is stale.
pub(super) fn status_text(member: &Member) -> String {
    let last = member.last_judged.as_ref();
    match (&member.status, last) {
        (Some(current), _) => current.as_str().to_owned(),
        (None, Some(last)) => match &last.status {
            Some(status) => format!("? (was {} {})", status.as_str(), ago(last.age_secs)),
            None => judged_status(last).to_owned(),
        },
        (None, None) => "?".to_owned(),
    }
}

/// The member's status in the cluster at the time of a decision.
fn judged_status(decision: &MemberVerdict) -> &str {
    match &decision.status {
        Some(status) => status.as_str(),
        None if decision.reasons.contains(&ReasonCode::ViewUnreadable) => "unknown",
        None => "not listed",
    }
}

fn fenced_text(member: &Member) -> String {
    match &member.proof {
        Some(proof) if member.fenced => format!("yes, {}", ago(proof.age_secs)),
        _ => "no".to_owned(),
    }
}

/// Describes each power lock of a member, including its shutdown lock.
pub(super) fn lock_texts(member: &Member) -> Vec<String> {
    let shutdown = member.shutdown_lock_secs.map(|age| format!("it shut down cleanly {}", ago(age)));
    member_work::describe_work_locks(member).chain(shutdown).collect()
}

/// Summarizes the latest reading of a BMC.
pub(super) fn check_summary(check: &Check) -> String {
    match &check.reason {
        None => format!("good, {}", ago(check.age_secs)),
        Some(reason) => format!("{}, {}", reason.code, ago(check.age_secs)),
    }
}

/// Formats an age in seconds as a duration in words, followed by "ago".
pub(super) fn ago(secs: f64) -> String {
    let age = Duration::try_from_secs_f64(secs.max(0.0)).unwrap_or(Duration::MAX);
    format!("{} ago", format_duration(age))
}

fn show(args: MemberShowArgs, environment: EnvVars) -> Result<(), CommandError> {
    let (client, format) = api_client::create(args.common, environment)?;
    let (detail, pages) =
        api_client::block_on(async { Ok((client.member(&args.member).await?, client.pages_url().await?)) })?;
    let status = verdict(&client, format)?;
    print(format, &detail_text(&detail, status.as_ref(), &pages), &detail)
}

fn detail_text(detail: &MemberDetail, status: Option<&Status>, pages: &str) -> String {
    let member = &detail.member;
    let server = status.and_then(|status| status.server(&member.name));
    let mut text = heading(&member.name, &member.condition, &detail.leader);
    let summary = [
        ("state", Some(server.map_or(member.condition.state, |server| server.state).label().to_owned())),
        ("protected", server.map(status::protection_text)),
        ("protected by", server.and_then(ServerStatus::protection)),
        ("instances", server.map(|server| server.instances.to_string())),
    ];
    text.push_str(&render_known_fields(summary));
    // The heading is the finding about a failure.
    let findings = status
        .iter()
        .flat_map(|status| &status.findings)
        .filter(|finding| finding.members.contains(&member.name) && finding.code != member.condition.code);
    let actions = status::render_actions(findings.clone(), pages, terminal_width());
    for section in actions.into_iter().chain(status::render_other_findings(findings, terminal_width())) {
        text.push_str(&format!("\n\n{section}"));
    }
    if !detail.instances.is_empty() {
        push_section(&mut text, "Instances", &instance_table(&detail.instances));
    }
    push_section(
        &mut text,
        "Details",
        &details_text(
            detail,
            server.and_then(|server| status::health_text(server.state, server.health.as_ref())),
        ),
    );
    if !detail.proofs.is_empty() {
        push_section(&mut text, "Proofs", &proof_table(&detail.proofs));
    }
    for record in &detail.records {
        push_section(&mut text, &format!("Record {}", printable(&record.id)), &record_text(record));
    }
    let name = printable(&member.name);
    format!("{text}\n\n`apelora fence explain {name}` shows the guards of a power-off.")
}

fn details_text(detail: &MemberDetail, health: Option<String>) -> String {
    let member = &detail.member;
    let locks = Some(lock_texts(member).join("; ")).filter(|locks| !locks.is_empty());
    render_known_fields([
        ("status", Some(status_text(member))),
        ("came Online", member.last_online_secs.map(ago)),
        ("incarnation", Some(member.incarnation.to_string())),
        ("fenced", Some(fenced_text(member))),
        ("power-off", member.in_progress.as_ref().map(|open| format!("in progress ({})", open.status))),
        ("power lock", locks.or_else(|| member.held.then(|| "yes".to_owned()))),
        ("BMC", Some(detail.mapped.as_ref().map_or_else(|| "not in the BMC map".to_owned(), map_entry_text))),
        ("network lease", member.network_lease.as_ref().map(|lease| lease.clause.clone())),
        ("valve", member.network_lease.as_ref().map(|lease| network_lease::reported_valve(lease.valve))),
        ("distrusted", member.distrusted.then(|| "yes".to_owned())),
        ("last check", member.check.as_ref().map(check_details)),
        ("health", health),
        ("hardware UUID", detail.hardware_uuid.clone()),
        (
            "node",
            member.node_uuid.clone().or_else(|| Some(format!("none. {}", detail.node_remedy.as_ref()?))),
        ),
    ])
}

/// Formats the fields that have a value.
fn render_known_fields<'a>(fields: impl IntoIterator<Item = (&'a str, Option<String>)>) -> String {
    render_fields(fields.into_iter().filter_map(|(name, value)| Some((name, value?))), terminal_width())
}

fn push_section(text: &mut String, heading: &str, body: &str) {
    text.push_str(&format!("\n\n{heading}\n{body}"));
}

fn map_entry_text(entry: &MapEntry) -> String {
    let uuid = entry.uuid.as_deref().unwrap_or("no UUID");
    format!("{} at {} ({uuid}; {})", entry.provider, entry.target, entry.secrets.join(", "))
}

fn check_details(check: &Check) -> String {
    let remedy = check.reason.as_ref().and_then(|reason| reason.remedy.clone()).unwrap_or_default();
    let stop = if remedy.is_empty() || check.detail.ends_with('.') { "" } else { "." };
    format!("{}: {}{stop} {remedy}", check_summary(check), check.detail).trim_end().to_owned()
}

fn proof_table(proofs: &[StoredProof]) -> String {
    Table::new(proofs)
        .column("When", Fit::Full, |proof| whole_seconds(&proof.at))
        .column("Proof", Fit::Full, |proof| match &proof.voided {
            None => proof.kind.to_string(),
            Some(reason) => format!("{} ({reason})", proof.kind),
        })
        .column("Incarnation", Fit::Full, |proof| proof.incarnation)
        .optional("Evidence", Fit::Wrap, |proof| proof.evidence.as_ref().map(one_line))
        .render(terminal_width())
}

/// Formats a JSON document as one line of names and values.
fn one_line(json: &Value) -> String {
    match json {
        Value::Object(members) => {
            let parts = members.iter().map(|(name, value)| match value {
                Value::Object(_) => format!("{name} ({})", one_line(value)),
                Value::String(at) if name.ends_with("_at") => format!("{name} {}", whole_seconds(at)),
                _ => format!("{name} {}", one_line(value)),
            });
            parts.collect::<Vec<_>>().join(", ")
        }
        Value::Array(values) => values.iter().map(one_line).collect::<Vec<_>>().join("; "),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

fn record_text(record: &FenceRecord) -> String {
    let reason = record.reason.as_ref().map(|reason| {
        let sentence = reason.sentence.as_deref().unwrap_or_default();
        format!("{}: {sentence} {}", reason.code, reason.remedy.as_deref().unwrap_or_default())
    });
    let sent = match record.sent {
        Some(true) => &format!("a {} was, or may have been, sent", record.way().noun()),
        Some(false) => "nothing",
        None => "",
    };
    let mut text = render_fields(
        [
            ("status", record.status.to_string()),
            ("reason", reason.unwrap_or_default()),
            ("sent", sent.to_owned()),
            match record.way() {
                Way::Bar => ("bar", record.target.clone()),
                Way::PowerOff => ("BMC", format!("{} at {}", record.provider, record.target)),
            },
            ("began", whole_seconds(&record.intent_at)),
            ("ended", record.final_at.as_deref().map(whole_seconds).unwrap_or_default()),
        ],
        terminal_width(),
    );
    if let Some(evidence) = record.evidence.as_ref().filter(|evidence| !evidence.is_empty()) {
        text.push('\n');
        text.push_str(&evidence_table::render(evidence, terminal_width()));
    }
    text
}

fn instance_table(instances: &[Instance]) -> String {
    Table::new(instances)
        .column("Project", Fit::Truncate, |instance| &instance.project)
        .column("Instance", Fit::Full, |instance| &instance.name)
        .optional("Plan", Fit::Full, |instance| instance.plan.as_ref())
        .optional("Target", Fit::Full, |Instance { recovery, target, .. }| {
            recovery.as_ref().and_then(|recovery| recovery.target.as_ref()).or(target.as_ref())
        })
        .optional("Restart", Fit::Full, |instance| instance.recovery.as_ref().map(|recovery| &recovery.step))
        .column("Details", Fit::Wrap, |instance| match &instance.recovery {
            Some(recovery) if !recovery.detail.is_empty() => &recovery.detail,
            _ => &instance.sentence,
        })
        .render(terminal_width())
}

/// Runs `member dismiss`.
fn dismiss(args: DismissArgs, environment: EnvVars) -> Result<(), CommandError> {
    let DismissArgs { member, reason, common } = args;
    let reason = prompt::reason(reason, "How do you know that no instance runs twice?")?;
    let (client, format) = api_client::create(common, environment)?;
    let dismissed = api_client::block_on(client.dismiss(&member, &reason))?;
    let sentence = if dismissed.had_finding {
        format!("The warning that {member} may run instances twice is dismissed.")
    } else {
        format!("There is no warning that {member} may run instances twice. Nothing was changed.")
    };
    api_client::print_result(format, &sentence, &dismissed)
}

/// Runs `member end-boot`.
fn end_boot(args: EndBootArgs, environment: EnvVars) -> Result<(), CommandError> {
    let EndBootArgs { member, reason, common } = args;
    let reason = prompt::reason(reason, "How do you know that it hangs?")?;
    let (client, format) = api_client::create(common, environment)?;
    let ended = api_client::block_on(client.end_boot(&member, &reason))?;
    let sentence = if ended.was_booting {
        format!(
            "{member} no longer counts as booting. If it stays offline, it counts as failed; `apelora status` says \
             what follows."
        )
    } else {
        format!("{member} did not count as booting. Nothing was changed.")
    };
    api_client::print_result(format, &sentence, &ended)
}

/// Runs `bmc trust`.
pub(super) fn trust(args: BmcTrustArgs, environment: EnvVars) -> Result<(), CommandError> {
    let reason = prompt::reason(args.reason, "What was wrong, and how was it put right?")?;
    let (client, format) = api_client::create(args.common, environment)?;
    let trusted = api_client::block_on(client.trust(&args.member, &reason))?;
    let sentence = if trusted.was_distrusted {
        format!("The BMC of {} is trusted again.", args.member)
    } else {
        format!("The BMC of {} was not distrusted. Nothing was changed.", args.member)
    };
    api_client::print_result(format, &sentence, &trusted)
}

/// Runs `fence explain`.
pub(super) fn explain(args: FenceExplainArgs, environment: EnvVars) -> Result<(), CommandError> {
    let (client, format) = api_client::create(args.common, environment)?;
    let explanation = api_client::block_on(client.explain(&args.member))?;
    if args.world {
        let Some(world) = &explanation.world else {
            return Err(CommandError::escaped(format!(
                "no decision was made yet: {}",
                explanation.leader.sentence
            )));
        };
        return print_raw(&format!("{}\n", printable_json(&world.to_string())));
    }
    let mut text = heading(&explanation.member, &explanation.condition, &explanation.leader);
    let (refusing, holding) = guards_text(&explanation.guards, args.all);
    let parts = [refusing, Some(decision_text(&explanation)), holding];
    text.push_str(&parts.into_iter().flatten().collect::<Vec<_>>().join("\n\n"));
    if !explanation.guards.is_empty() && explanation.network_lease.is_some() {
        text.push_str(
            "\n\nThe guards about the BMC forbid only a power-off, and not fencing by the network lease.",
        );
    }
    print(format, &text, &explanation)
}

fn decision_text(explanation: &Explanation) -> String {
    let Some(decision) = &explanation.judged else {
        return "No decision was made about this member yet.".to_owned();
    };
    // A guard that refuses has said both already.
    let is_new = |text: &String| {
        let refusing = || explanation.guards.iter().filter(|guard| !guard.holds);
        !refusing().any(|guard| guard.sentence == *text || guard.remedy.as_ref() == Some(text))
    };
    let remedy = explanation.condition.obstacle().map(|reason| reason.remedy_for(&explanation.member));
    render_known_fields([
        ("member", Some(explanation.member.clone())),
        ("decided", Some(ago(decision.age_secs))),
        ("status", Some(judged_status(decision).to_owned())),
        ("action", Some(decision.action.to_string())),
        ("because", Some(decision.sentence.clone()).filter(is_new)),
        ("to do", remedy.filter(is_new)),
        ("network lease", explanation.network_lease.as_ref().map(|lease| lease.clause.clone())),
    ])
}

/// Formats the guards that refuse, and those that hold. Unless `lists_all` is set, the latter are only counted.
fn guards_text(guards: &[GuardOutcome], lists_all: bool) -> (Option<String>, Option<String>) {
    let section = |heading: &str, guards: &[&GuardOutcome]| {
        (!guards.is_empty()).then(|| format!("{heading}\n{}", guard_lines(guards)))
    };
    let lacks_list =
        |guard: &&GuardOutcome| guard.reason.as_ref().is_some_and(|it| *it == ReasonCode::ViewUnreadable);
    // Without a member list, the other guards would judge, and advise on, what was not read.
    if let Some(view) = guards.iter().find(lacks_list) {
        let note = "The other guards are shown once the member list can be read.";
        return (section(REFUSING, &[view]), Some(note.to_owned()));
    }
    let (holding, refusing): (Vec<_>, Vec<_>) = guards.iter().partition(|guard| guard.holds);
    let holding = if lists_all || holding.len() <= 1 {
        section("Guards that pass", &holding)
    } else {
        Some(format!("{} guards pass. Add --all to list them.", holding.len()))
    };
    (section(REFUSING, &refusing), holding)
}

/// Formats each guard with its full explanation, reason code and remedy.
fn guard_lines(guards: &[&GuardOutcome]) -> String {
    let widest = guards.iter().map(|guard| guard.guard.as_str().chars().count()).max().unwrap_or(0);
    let mut lines = Vec::new();
    for guard in guards {
        let mark = if guard.holds { "yes" } else { "NO " };
        let name = printable(guard.guard.as_str());
        lines.push(hanging_indent(&format!("{mark}  {name:<widest$}  "), &guard.sentence, terminal_width()));
        if let Some(reason) = &guard.reason {
            let remedy = format!("{reason}: {}", guard.remedy.as_deref().unwrap_or_default());
            lines.push(hanging_indent(&format!("     {:<widest$}  ", ""), &remedy, terminal_width()));
        }
    }
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use apelora_fencing::guard::Guard;

    use super::*;

    fn refusal(reason: ReasonCode) -> GuardOutcome {
        GuardOutcome {
            values: None,
            guard: Guard::Offline,
            holds: false,
            reason: Some(reason),
            sentence: reason.sentence().to_owned(),
            remedy: Some(reason.remedy().to_owned()),
        }
    }

    #[test]
    fn without_a_member_list_no_other_guard_gives_advice() {
        let text = guards_text(&[ReasonCode::ViewUnreadable, ReasonCode::IncusHealingOn].map(refusal), true)
            .0
            .unwrap();
        assert!(text.contains("view_unreadable") && !text.contains("healing"), "{text}");
    }

    #[test]
    fn guards_that_hold_are_folded() {
        let holding = GuardOutcome {
            holds: true,
            reason: None,
            sentence: "It holds.".to_owned(),
            ..refusal(ReasonCode::NotMapped)
        };
        let guards = [holding.clone(), refusal(ReasonCode::NotMapped), holding];
        let (refusing, folded) = guards_text(&guards, false);
        assert!(refusing.is_some_and(|text| text.contains("not_mapped") && !text.contains("It holds.")));
        assert_eq!(folded.unwrap(), "2 guards pass. Add --all to list them.");
        assert_eq!(guards_text(&guards, true).1.unwrap().matches("It holds.").count(), 2);
    }

    #[test]
    fn the_health_of_a_server_in_an_unknown_state_is_past() {
        use apelora_status::condition::ServerState::{Offline, Unknown};
        assert_eq!(status::health_text(Unknown, Some("ok")).unwrap(), "was ok");
        assert_eq!(status::health_text(Offline, Some("ok")).unwrap(), "ok");
    }

    #[test]
    fn every_reason_is_explained_with_its_sentence_and_its_remedy() {
        for reason in ReasonCode::ALL {
            let text = guards_text(&[refusal(*reason)], false).0.unwrap();
            for part in [reason.as_str(), reason.sentence(), reason.remedy()] {
                assert!(text.contains(part), "{text}");
            }
        }
    }
}
