//! `apelora member confirm-off`: an operator confirms that a member is off.

use std::io::{self, IsTerminal as _};

use apelora_client::api::{FenceRecord, Member, MemberDetail, ReportedPower};
use apelora_fencing::Way;
use apelora_fencing::stored_rows::EvidenceTopic;
use apelora_status::foreign_text::shell_quote;

use super::api_client;
use super::member::{ago, check_summary, status_text};
use crate::cli::ConfirmOffArgs;
use crate::command_error::CommandError;
use crate::config::EnvVars;
use crate::output::{print_message, terminal_width};
use crate::printable::{printable, whole_seconds};
use crate::table::render_fields;
use crate::{advice, prompt};

/// What it means if a server that counts as off still acts.
pub(super) const DOUBLE_RUN_WARNING: &str = "instances run twice, and their data can be destroyed";

pub(super) fn run(args: ConfirmOffArgs, environment: EnvVars) -> Result<(), CommandError> {
    let ConfirmOffArgs { member, reason: reason_arg, yes, incarnation, although_it_reads_on, common } = args;
    if yes.is_none() && !io::stdin().is_terminal() {
        return Err(CommandError::usage(format_args!(
            "standard input is not a terminal; repeat the member's name as --yes {member}:"
        ))
        .advising(advice::repeated_with(&format!("--yes {}", shell_quote(&member)))));
    }
    if let Some(repeated) = yes.as_deref().filter(|repeated| *repeated != member) {
        return Err(CommandError::usage(format_args!(
            "--yes {repeated}: is not {member}; repeat the name of the member that is off"
        )));
    }
    if reason_arg.is_none() && !io::stdin().is_terminal() {
        return Err(prompt::missing_reason_error());
    }
    let (client, format) = api_client::create(common, environment)?;
    // Nobody should walk to the rack and answer questions, only to be refused.
    api_client::block_on(client.check_may_confirm_off(&member))?;
    let detail = api_client::block_on(client.member(&member))?;
    prompt::explain(&summary(&detail));
    // Skip this check for an Online member: the API refuses that confirmation with its own explanation.
    if running_power(&detail.member).is_some() && !although_it_reads_on && !detail.member.online {
        return Err(CommandError::escaped(format_args!(
            "not confirmed: the BMC of {member} reports that the server runs; only if you see that it is \
             off, run:"
        ))
        .advising(advice::repeated_with("--although-it-reads-on")));
    }
    let reason = prompt::reason(reason_arg, "How do you know that it is off?")?;
    if yes.is_none() && prompt::ask("Type the member's name to confirm:")? != member {
        return Err(CommandError::Failed("not confirmed: that is not the member's name".to_owned()));
    }
    // The incarnation that was just shown, unless the caller named one.
    let incarnation = incarnation.unwrap_or(detail.member.incarnation);
    let confirmed =
        api_client::block_on(client.confirm_off(&member, incarnation, &reason, although_it_reads_on))?;
    for warning in &confirmed.warnings {
        print_message(&format!("warning: {}", printable(warning)));
    }
    let outlook = if !detail.leader.current {
        "Nothing restarts until a worker leads and reads the cluster"
    } else if detail.leader.dry_run == Some(true) {
        "Nothing restarts during the dry run"
    } else {
        "The leading worker restarts those of its instances that other members can take"
    };
    let sentence = format!("{member} now counts as off. {outlook}; `apelora status` shows the progress.");
    api_client::print_result(format, &sentence, &confirmed)
}

/// Returns the BMC's latest power reading if it shows the server as running, otherwise `None`.
fn running_power(member: &Member) -> Option<&ReportedPower> {
    member.power.as_ref().filter(|power| power.state.is_running())
}

/// Describes what the operator is about to confirm, and any evidence to the contrary.
fn summary(detail: &MemberDetail) -> String {
    let member = &detail.member;
    let name = printable(&member.name);
    let bmc = match (&detail.mapped, &member.check) {
        (None, _) => "not in the BMC map".to_owned(),
        (Some(_), None) => "has not been read yet".to_owned(),
        (Some(_), Some(check)) => format!("{}: {}", check_summary(check), check.detail),
    };
    let mut rows = vec![
        ("member", member.name.clone()),
        ("incarnation", member.incarnation.to_string()),
        ("status", status_text(member)),
        ("last BMC reading", bmc),
    ];
    rows.extend(super::member::lock_texts(member).into_iter().map(|lock| ("power lock", lock)));
    if let Some(record) = detail.records.first() {
        let label = match record.way() {
            Way::PowerOff => "last power-off",
            Way::Bar => "last bar",
        };
        rows.push((label, last_power_off(record)));
    }
    let mut text = format!("{}\n\n", printable(&detail.leader.sentence));
    text.push_str(&format!("You are about to confirm that {name} is off.\n\n"));
    text.push_str(&format!("{name}: {}.\n", printable(&member.condition.brief)));
    if let Some(power) = running_power(member) {
        let state = printable(&power.state.to_string()).to_uppercase();
        text.push_str(&format!("ITS BMC READS {state} ({}).\n", ago(power.age_secs)));
    }
    if member.condition.will_be_switched_off {
        text.push_str("APELORA WILL FENCE IT: no confirmation is needed. Wait for that.\n");
    }
    text.push('\n');
    text.push_str(&render_fields(rows, terminal_width()));
    text.push_str(&format!("\n\n{}", consequences(member)));
    text
}

/// Describes what happens to the member's instances if the user confirms that it is off.
fn consequences(member: &Member) -> String {
    let start = member.instances.restart;
    let effect = match start {
        0 => "none of its known instances starts on other servers".to_owned(),
        1 => "one of its instances starts on another member".to_owned(),
        _ => format!("{start} of its instances start on other members"),
    };
    format!(
        "Consequences: {effect}. IF THE SERVER STILL RUNS, {DOUBLE_RUN_WARNING}. Your confirmation powers nothing off."
    )
}

fn last_power_off(record: &FenceRecord) -> String {
    let reason = record.reason.as_ref().map(|reason| reason.code.clone()).unwrap_or_default();
    let evidence =
        record.evidence.iter().flatten().rev().find(|evidence| evidence.kind == EvidenceTopic::Power);
    let power =
        evidence.map(|evidence| format!("; its last reading was {}", evidence.outcome)).unwrap_or_default();
    format!("{} {reason}, begun {}{power}", record.status, whole_seconds(&record.intent_at))
}
