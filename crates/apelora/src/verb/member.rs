//! Implements `apelora member list|show|end-boot`, `bmc trust` and `fence explain`.

use std::time::Duration;

use apelora_client::api::{
    Check, Condition, FenceRecord, Guard, Instance, Leader, MapEntry, Member, MemberDetail, StoredProof,
};
use apelora_fencing::time::in_words;
use serde_json::Value;

use super::{confirm_off, evidence, member_list, member_work, remote};
use crate::cli::{self, EndBoot, ExplainMember, ShowMember, TrustBmc};
use crate::config::EnvVars;
use crate::failure::Failure;
use crate::output::{columns, print, raw};
use crate::printable::{printable, printable_json, second};
use crate::prompt;
use crate::table::{Fit, Table, fields, hanging};

pub(super) fn run(verb: cli::Member, environment: EnvVars) -> Result<(), Failure> {
    match verb {
        cli::Member::List(remote) => list(remote, environment),
        cli::Member::Show(options) => show(options, environment),
        cli::Member::Work(verb) => member_work::run(*verb, environment),
        cli::Member::ConfirmOff(options) => confirm_off::run(options, environment),
        cli::Member::EndBoot(options) => end_boot(options, environment),
    }
}

fn list(remote: cli::Remote, environment: EnvVars) -> Result<(), Failure> {
    let (client, format) = remote::client(remote, environment)?;
    let members = remote::wait(client.members())?;
    print(format, &member_list::text(&members, columns()), &members)
}

/// Formats the heading: the member's condition, the leading worker, and the age of that worker's last report.
fn heading(name: &str, condition: &Condition, leader: &Leader) -> String {
    let now = hanging("", &format!("{name}: {}.", condition.sentence), columns());
    format!("{now}\n{}\n\n", hanging("", &leader.sentence, columns()))
}

/// Formats the status that the cluster reports for a member, with a note if the status is stale.
pub(super) fn status(member: &Member) -> String {
    let last = member.last_judged.as_ref();
    match (&member.status, last) {
        (Some(now), _) => now.clone(),
        (None, Some(last)) => match &last.status {
            Some(word) => format!("? (was {word} {})", ago(last.age_secs)),
            None => "not listed".to_owned(),
        },
        (None, None) => "?".to_owned(),
    }
}

fn fenced(member: &Member) -> String {
    match &member.proof {
        Some(proof) if member.fenced => format!("{}, {}", proof.kind, ago(proof.age_secs)),
        _ => "no".to_owned(),
    }
}

fn verdict(member: &Member) -> String {
    let mut words = Vec::new();
    if let Some(open) = &member.in_progress {
        words.push(format!("being switched off ({})", open.status));
    }
    if member.distrusted {
        words.push("distrusted".to_owned());
    }
    words.extend(member.power_locks.iter().map(member_work::describe_lock));
    if member.held && member.power_locks.is_empty() {
        words.push("locked".to_owned());
    }
    match (&member.action, &member.last_judged) {
        (Some(action), Some(judged)) if judged.reasons.is_empty() => words.push(action.to_string()),
        (Some(action), Some(judged)) => {
            let reasons: Vec<_> = judged.reasons.iter().map(ToString::to_string).collect();
            words.push(format!("{action}: {}", reasons.join(", ")));
        }
        (None, Some(judged)) => {
            words.push(format!("not known (was {} {})", judged.action, ago(judged.age_secs)));
        }
        _ => words.push("not known".to_owned()),
    }
    words.join("; ")
}

/// Summarizes the latest reading of a BMC.
pub(super) fn check(of: &Check) -> String {
    match &of.reason {
        None => format!("good, {}", ago(of.age_secs)),
        Some(reason) => format!("{}, {}", reason.code, ago(of.age_secs)),
    }
}

/// Formats an age.
pub(super) fn ago(secs: f64) -> String {
    let age = Duration::try_from_secs_f64(secs.max(0.0)).unwrap_or(Duration::MAX);
    format!("{} ago", in_words(age))
}

fn show(options: ShowMember, environment: EnvVars) -> Result<(), Failure> {
    let (client, format) = remote::client(options.remote, environment)?;
    let detail = remote::wait(client.member(&options.member))?;
    print(format, &detail_text(&detail), &detail)
}

fn detail_text(of: &MemberDetail) -> String {
    let member = &of.member;
    let sentence = member.last_judged.as_ref().map(|judged| judged.sentence.clone());
    let locks: Vec<_> = member.power_locks.iter().map(member_work::describe_lock).collect();
    let mut text = heading(&member.name, &member.condition, &of.leader);
    text.push_str(&fields(
        [
            ("member", member.name.clone()),
            ("status", status(member)),
            ("verdict", verdict(member)),
            ("sentence", sentence.unwrap_or_default()),
            ("incarnation", member.incarnation.to_string()),
            ("last Online", member.last_online_secs.map(ago).unwrap_or_default()),
            ("fenced", fenced(member)),
            ("power lock", locks.join("; ")),
            ("distrusted", if member.distrusted { "yes" } else { "no" }.to_owned()),
            ("BMC", of.mapped.as_ref().map(mapped).unwrap_or_default()),
            ("last check", member.check.as_ref().map(check_details).unwrap_or_default()),
            ("node", member.node_uuid.clone().unwrap_or_default()),
        ],
        columns(),
    ));
    section(&mut text, "Guards", &guards(&of.guards));
    if !of.proofs.is_empty() {
        section(&mut text, "Proofs", &proofs(&of.proofs));
    }
    for record in &of.records {
        section(&mut text, &format!("Record {}", printable(&record.id)), &record_text(record));
    }
    if !of.instances.is_empty() {
        section(&mut text, "Instances", &instance_table(&of.instances));
    }
    text
}

fn section(text: &mut String, heading: &str, body: &str) {
    text.push_str(&format!("\n\n{heading}\n{body}"));
}

fn mapped(entry: &MapEntry) -> String {
    let uuid = entry.uuid.as_deref().unwrap_or("no UUID");
    format!("{} at {} ({uuid}; {})", entry.provider, entry.target, entry.secrets.join(", "))
}

fn check_details(of: &Check) -> String {
    let remedy = of.reason.as_ref().and_then(|reason| reason.remedy.clone()).unwrap_or_default();
    format!("{}: {} {remedy}", check(of), of.detail).trim_end().to_owned()
}

fn proofs(of: &[StoredProof]) -> String {
    Table::new(of)
        .column("When", Fit::Whole, |proof| second(&proof.at))
        .column("Proof", Fit::Whole, |proof| match &proof.voided {
            None => proof.kind.to_string(),
            Some(reason) => format!("{} ({reason})", proof.kind),
        })
        .column("Incarnation", Fit::Whole, |proof| proof.incarnation)
        .optional("Evidence", Fit::Wrap, |proof| proof.evidence.as_ref().map(one_line))
        .render(columns())
}

/// Formats a JSON document as one line of names and values.
fn one_line(of: &Value) -> String {
    match of {
        Value::Object(members) => {
            let parts = members.iter().map(|(name, value)| match value {
                Value::Object(_) => format!("{name} ({})", one_line(value)),
                Value::String(at) if name.ends_with("_at") => format!("{name} {}", second(at)),
                _ => format!("{name} {}", one_line(value)),
            });
            parts.collect::<Vec<_>>().join(", ")
        }
        Value::Array(values) => values.iter().map(one_line).collect::<Vec<_>>().join("; "),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

fn record_text(of: &FenceRecord) -> String {
    let reason = of.reason.as_ref().map(|reason| {
        let sentence = reason.sentence.as_deref().unwrap_or_default();
        format!("{}: {sentence} {}", reason.code, reason.remedy.as_deref().unwrap_or_default())
    });
    let sent = match of.sent {
        Some(true) => "a power-off was, or may have been, sent",
        Some(false) => "nothing",
        None => "",
    };
    let mut text = fields(
        [
            ("status", of.status.to_string()),
            ("reason", reason.unwrap_or_default()),
            ("sent", sent.to_owned()),
            ("BMC", format!("{} at {}", of.provider, of.target)),
            ("began", second(&of.intent_at)),
            ("ended", of.final_at.as_deref().map(second).unwrap_or_default()),
        ],
        columns(),
    );
    if let Some(seen) = of.evidence.as_ref().filter(|seen| !seen.is_empty()) {
        text.push('\n');
        text.push_str(&evidence::table(seen, columns()));
    }
    text
}

fn instance_table(of: &[Instance]) -> String {
    Table::new(of)
        .column("Project", Fit::Cut, |instance| &instance.project)
        .column("Instance", Fit::Whole, |instance| &instance.name)
        .optional("Plan", Fit::Whole, |instance| instance.plan.as_ref())
        .optional("Target", Fit::Whole, |Instance { recovery, target, .. }| {
            recovery.as_ref().and_then(|recovery| recovery.target.as_ref()).or(target.as_ref())
        })
        .optional("Restart", Fit::Whole, |instance| instance.recovery.as_ref().map(|recovery| &recovery.step))
        .column("Details", Fit::Wrap, |instance| match &instance.recovery {
            Some(recovery) if !recovery.detail.is_empty() => &recovery.detail,
            _ => &instance.sentence,
        })
        .render(columns())
}

/// Runs `member end-boot`.
fn end_boot(options: EndBoot, environment: EnvVars) -> Result<(), Failure> {
    let EndBoot { member, reason, remote } = options;
    let reason = prompt::reason(reason, "How do you know that it hangs?")?;
    let (client, format) = remote::client(remote, environment)?;
    let ended = remote::wait(client.end_boot(&member, &reason))?;
    let sentence = if ended.was_booting {
        format!("{member} no longer counts as booting. If it stays silent, it is switched off.")
    } else {
        format!("{member} did not count as booting. Nothing was changed.")
    };
    remote::done(format, &sentence, &ended)
}

/// Runs `bmc trust`.
pub(super) fn trust(options: TrustBmc, environment: EnvVars) -> Result<(), Failure> {
    let reason = prompt::reason(options.reason, "What was wrong, and how was it put right?")?;
    let (client, format) = remote::client(options.remote, environment)?;
    let trusted = remote::wait(client.trust(&options.member, &reason))?;
    let sentence = if trusted.was_distrusted {
        format!("The BMC of {} is trusted again.", options.member)
    } else {
        format!("The BMC of {} was not distrusted. Nothing was changed.", options.member)
    };
    remote::done(format, &sentence, &trusted)
}

/// Runs `fence explain`.
pub(super) fn explain(options: ExplainMember, environment: EnvVars) -> Result<(), Failure> {
    let (client, format) = remote::client(options.remote, environment)?;
    let known = remote::wait(client.explain(&options.member))?;
    if options.world {
        let Some(world) = &known.world else {
            return Err(Failure::escaped(format!("no decision was made yet: {}", known.leader.sentence)));
        };
        return raw(&format!("{}\n", printable_json(&world.to_string())));
    }
    let mut text = heading(&known.member, &known.condition, &known.leader);
    match &known.judged {
        None => text.push_str("No decision was made about this member yet."),
        Some(judged) => text.push_str(&fields(
            [
                ("member", known.member.clone()),
                ("decided", ago(judged.age_secs)),
                ("status", judged.status.clone().unwrap_or_else(|| "not listed".to_owned())),
                ("action", judged.action.to_string()),
                ("because", judged.sentence.clone()),
            ],
            columns(),
        )),
    }
    if !known.guards.is_empty() {
        section(&mut text, "Guards", &guards(&known.guards));
    }
    print(format, &text, &known)
}

/// Formats every guard with its full explanation, reason code and remedy.
fn guards(of: &[Guard]) -> String {
    let widest = of.iter().map(|guard| guard.guard.chars().count()).max().unwrap_or(0);
    let mut lines = Vec::new();
    for guard in of {
        let mark = if guard.holds { "yes" } else { "NO " };
        let name = printable(&guard.guard);
        lines.push(hanging(&format!("{mark}  {name:<widest$}  "), &guard.sentence, columns()));
        if let Some(reason) = &guard.reason {
            let remedy = format!("{reason}: {}", guard.remedy.as_deref().unwrap_or_default());
            lines.push(hanging(&format!("     {:<widest$}  ", ""), &remedy, columns()));
        }
    }
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use apelora_client::api::OpenEnum;
    use apelora_fencing::ReasonCode;

    use super::*;

    #[test]
    fn every_reason_is_explained_with_its_sentence_and_its_remedy() {
        for reason in ReasonCode::ALL {
            let guard = Guard {
                guard: "offline".to_owned(),
                holds: false,
                reason: Some(OpenEnum::Known(*reason)),
                sentence: reason.sentence().to_owned(),
                remedy: Some(reason.remedy().to_owned()),
            };
            let text = guards(&[guard]);
            for part in [reason.as_str(), reason.sentence(), reason.remedy()] {
                assert!(text.contains(part), "{text}");
            }
        }
    }
}
