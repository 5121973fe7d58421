//! Implements `apelora status` and `apelora instance list`.

use std::io::IsTerminal as _;
use std::time::Duration;

use apelora_client::api::{
    Activity, Advice, Finding, HoldSummary, Instances, Level, ServerStatus, Severity, Status, SummaryItem,
};
use apelora_client::{Client, ClientError};
use apelora_status::condition::ServerState;
use apelora_status::upkeep::DatabaseOutage;

use super::api_client;
use crate::cli::{ClientArgs, InstanceCommand, StatusArgs};
use crate::colour;
use crate::command_error::CommandError;
use crate::config::{EnvVars, Installation};
use crate::local::{database_outage, network};
use crate::output::{Format, print, print_error, print_raw, terminal_width};
use crate::printable::printable;
use crate::system::{self, single_thread_runtime};
use crate::table::{Fit, Table, hanging_indent};

/// The time between two requests of `status --watch`.
const WATCH_INTERVAL: Duration = Duration::from_secs(2);
/// Moves the cursor home and clears the terminal.
const CLEAR_SCREEN: &str = "\x1b[H\x1b[2J";

/// Runs `apelora status`. Whatever keeps it from getting a verdict ends with the exit code 3.
pub(super) fn run(args: StatusArgs, environment: EnvVars) -> Result<(), CommandError> {
    let format = args.common.output.format;
    let level = show(args, environment).unwrap_or_else(|failure| {
        print_error(&failure);
        if format == Format::Json {
            // The exit code says the same if the output is closed.
            let _ = print(format, "", &no_verdict(format!("The status is unavailable: {failure}"), true));
        }
        Level::Unknown
    });
    match level.exit_code() {
        0 => Ok(()),
        code => Err(CommandError::Exit(code)),
    }
}

/// Returns what programs read if the command got no verdict.
fn no_verdict(headline: String, needs_person: bool) -> Status {
    Status {
        level: Level::Unknown,
        needs_person,
        headline,
        brief: "The status is unavailable.".to_owned().into(),
        summary: None,
        protected: 0,
        servers: Vec::new(),
        findings: Vec::new(),
        instances: 0,
        down: Vec::new(),
        holds: None,
        product: apelora_status::Product::default(),
    }
}

fn show(args: StatusArgs, environment: EnvVars) -> Result<Level, CommandError> {
    let installation = Installation::new(&environment);
    let (client, format) = api_client::create(args.common, environment)?;
    if args.watch {
        return single_thread_runtime()?.block_on(watch(&client, format, &installation));
    }
    let (status, text) = single_thread_runtime()?.block_on(describe(&client, &installation))?;
    match print(format, &text, &status) {
        // A script that reads only the headline still gets the verdict's exit code.
        Ok(()) | Err(CommandError::OutputClosed) => Ok(status.level),
        Err(failure) => Err(failure),
    }
}

/// Reads and formats the status. If this host has no database, its agent says why.
async fn describe(client: &Client, installation: &Installation) -> Result<(Status, String), CommandError> {
    let answer = read(client).await;
    let is_own_server = async || client.pages_url().await.is_ok_and(|url| network::is_own_url(&url));
    let outage = match database_outage::report(installation, system::unix_time()) {
        Some(outage) if is_own_server().await => Some(outage),
        _ => None,
    };
    match (answer, outage) {
        (Ok((status, pages)), outage) => {
            let diagnosis =
                outage.filter(|_| status.level == Level::Unknown).map(|it| format!("\n\n{}", diagnose(&it)));
            let text = render(&status, &pages, terminal_width()) + &diagnosis.unwrap_or_default();
            Ok((status, text))
        }
        (Err(_), Some(outage)) => {
            let text = diagnose(&outage);
            Ok((no_verdict(text.clone(), !outage.is_automatic), text))
        }
        (Err(error), None) => Err(error.into()),
    }
}

fn diagnose(outage: &DatabaseOutage) -> String {
    let action = if outage.is_automatic { "No action required yet." } else { "Action required." };
    let command = outage.command.as_ref().map(|command| format!("\n  {}", printable(command)));
    format!(
        "The database is unavailable on this host. {action} {}{}",
        printable(&outage.cause),
        command.unwrap_or_default()
    )
}

/// Reads the status, and the address of the web pages that have its runbooks.
pub(super) async fn read(client: &Client) -> Result<(Status, String), ClientError> {
    Ok((client.status().await?, client.pages_url().await?))
}

/// Prints the verdict whenever it changes, and goes on after errors. Returns only if the output fails.
async fn watch(client: &Client, format: Format, installation: &Installation) -> Result<Level, CommandError> {
    let clears = format == Format::Text && std::io::stdout().is_terminal();
    let mut shown = None;
    loop {
        let answer = describe(client, installation).await;
        let text = answer.as_ref().map_or_else(ToString::to_string, |(_, text)| text.clone());
        if shown.as_ref() != Some(&text) {
            if format == Format::Text && (clears || shown.is_some()) {
                print_raw(if clears { CLEAR_SCREEN } else { "\n" })?;
            }
            match &answer {
                Ok((status, _)) => print(format, &text, status)?,
                Err(failure) => print_error(failure),
            }
            shown = Some(text);
        }
        tokio::time::sleep(WATCH_INTERVAL).await;
    }
}

/// Formats the first lines. A script gets the whole headline on one line, and a terminal a short title first.
pub(super) fn opening(status: &Status, max_width: Option<usize>) -> String {
    let paragraphs = if max_width.is_some() { status.opening() } else { vec![status.headline.as_str()] };
    paragraphs.iter().map(|text| hanging_indent("", text, max_width)).collect::<Vec<_>>().join("\n\n")
}

/// Formats the status. `pages` is the address of the web pages.
pub(super) fn render(status: &Status, pages: &str, max_width: Option<usize>) -> String {
    let mut parts = vec![opening(status, max_width)];
    parts.extend(render_actions(status.findings.iter(), pages, max_width));
    parts.extend(status.summary.as_ref().map(|it| summary_lines(&it.items(status.product), max_width)));
    if !status.servers.is_empty() {
        // The findings have the causes.
        parts.push(server_table(&status.servers, false, max_width));
    }
    parts.extend(status.holds.as_ref().and_then(|holds| hold_table(holds, max_width)));
    parts.extend(render_other_findings(status.findings.iter(), max_width));
    parts.join("\n\n")
}

/// Formats the cluster summary on as few lines as fit. No item is split.
fn summary_lines(items: &[SummaryItem], max_width: Option<usize>) -> String {
    const SEPARATOR: &str = "   ";
    let (mut text, mut column) = (String::new(), 0);
    for SummaryItem { label, value, severity } in items {
        let value = printable(value);
        let width = format!("{label}: {value}").chars().count();
        if column > 0 && max_width.is_some_and(|max| column + SEPARATOR.len() + width > max) {
            text.push('\n');
            column = 0;
        } else if column > 0 {
            text.push_str(SEPARATOR);
            column += SEPARATOR.len();
        }
        text.push_str(&format!("{label}: {}", colour::mark(&value, *severity)));
        column += width;
    }
    colour::resolve(&text)
}

/// Formats one row for each type that holds a node.
fn hold_table(holds: &HoldSummary, max_width: Option<usize>) -> Option<String> {
    let rows: Vec<_> = holds.entries.iter().collect();
    let table = Table::new(&rows)
        .column("Type", Fit::Full, |(name, _)| name)
        .column("Holds", Fit::Full, |(_, count)| count)
        .if_any("Overdue", Fit::Full, |(name, _)| holds.overdue.get(*name));
    (!rows.is_empty()).then(|| table.render(max_width))
}

/// Formats the hardware health. An outdated report leaves the state unknown, and its health may no longer hold.
pub(super) fn health_text(state: ServerState, health: Option<impl ToString>) -> Option<String> {
    let health = health?.to_string();
    Some(if state == ServerState::Unknown { format!("was {health}") } else { health })
}

/// Formats one row for each server. With `shows_causes`, it says why a server is not protected.
pub(super) fn server_table(servers: &[ServerStatus], shows_causes: bool, max_width: Option<usize>) -> String {
    let table = Table::new(servers)
        .column("Server", Fit::Full, |server| &server.name)
        .column("State", Fit::Full, |server| server.state.label())
        .coloured(|server| server.state.severity())
        .column("Instances", Fit::Full, |server| server.instances);
    let table = match servers.iter().any(|server| server.health.is_some()) {
        true => {
            table.optional("Hardware", Fit::Full, |server| health_text(server.state, server.health.as_ref()))
        }
        false => table,
    };
    let table = table.column("Protected", Fit::Wrap, |server| {
        if server.protected || shows_causes { protection_text(server) } else { "no".to_owned() }
    });
    table.if_any("By", Fit::Wrap, ServerStatus::protection).render(max_width)
}

/// Says whether a server is protected, and if not, why.
pub(super) fn protection_text(server: &ServerStatus) -> String {
    match (server.why_unprotected.as_deref(), server.exceptions().as_slice()) {
        (Some(cause), _) => format!("no: {cause}"),
        (None, []) => "yes".to_owned(),
        (None, exceptions) => format!("yes, except {}", exceptions.join(", ")),
    }
}

/// Formats one paragraph for each finding that requires action: what to do, one command, and the runbook's link.
pub(super) fn render_actions<'a>(
    findings: impl Iterator<Item = &'a Finding>,
    pages: &str,
    max_width: Option<usize>,
) -> Vec<String> {
    let paragraph = |finding: &Finding| {
        let link = finding.runbook().map(|path| format!("\nRunbook: {}docs/{path}", printable(pages)));
        instructions("", finding, max_width) + &link.unwrap_or_default()
    };
    findings.filter(|finding| finding.needs_person).map(paragraph).collect()
}

/// Formats the findings that require no action, as up to two sections.
pub(super) fn render_other_findings<'a>(
    findings: impl Iterator<Item = &'a Finding>,
    max_width: Option<usize>,
) -> Vec<String> {
    let (notes, problems): (Vec<_>, Vec<_>) = findings
        .filter(|finding| !finding.needs_person)
        .partition(|finding| finding.level == Level::Protected);
    let section = |(heading, findings): (&str, Vec<&Finding>)| {
        let items: Vec<_> = findings.iter().map(|finding| instructions("* ", finding, max_width)).collect();
        (!items.is_empty()).then(|| format!("{heading}\n{}", items.join("\n")))
    };
    [("Meanwhile:", problems), ("Notes:", notes)].into_iter().filter_map(section).collect()
}

/// Formats the text of a finding after `bullet`. Its command is not wrapped, so that it can be copied.
fn instructions(bullet: &str, finding: &Finding, max_width: Option<usize>) -> String {
    let Advice { text, command, .. } = finding.instructions();
    let command = command.map(|command| format!("\n    {}", printable(&command)));
    hanging_indent(bullet, &text, max_width) + &command.unwrap_or_default()
}

/// Runs `apelora instance`.
pub(super) fn run_instance(command: InstanceCommand, environment: EnvVars) -> Result<(), CommandError> {
    let InstanceCommand::List(common) = command;
    list_instances(common, environment)
}

fn list_instances(common: ClientArgs, environment: EnvVars) -> Result<(), CommandError> {
    let (client, format) = api_client::create(common, environment)?;
    let list = api_client::block_on(client.instances())?;
    print(format, &instance_table(&list, terminal_width()), &list)
}

fn instance_table(list: &Instances, max_width: Option<usize>) -> String {
    let warning = if list.current {
        ""
    } else {
        "This is the last known state, and may be old: `apelora status` says why.\n"
    };
    if list.instances.is_empty() {
        return format!("{warning}No instance is known.");
    }
    let table = Table::new(&list.instances)
        .column("Project", Fit::Truncate, |instance| &instance.project)
        .column("Instance", Fit::Full, |instance| &instance.name)
        .column("State", Fit::Full, |instance| &instance.activity)
        .coloured(|instance| match instance.activity {
            Activity::Running => Severity::Good,
            Activity::Stopped => Severity::Neutral,
            Activity::Down | Activity::Error => Severity::Critical,
            Activity::Unknown => Severity::Warning,
        })
        .column("On", Fit::Full, |instance| &instance.member)
        .column("If that server fails", Fit::Wrap, |instance| &instance.sentence);
    format!("{warning}{}", table.render(max_width))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_in_a_remedy_is_accepted_as_it_stands() {
        let mut parser = <crate::cli::Cli as clap::CommandFactory>::command();
        for code in apelora_client::api::FindingCode::ALL {
            let remedy = code.kind().remedy_for("s1");
            for command in remedy.split('`').skip(1).step_by(2).filter(|it| it.starts_with("apelora ")) {
                let parsed = parser.try_get_matches_from_mut(command.split(' '));
                parsed.unwrap_or_else(|error| panic!("{command}: {error}"));
            }
        }
    }

    #[test]
    fn a_terminal_gets_the_title_first_and_a_script_the_whole_headline() {
        let mut status = no_verdict("The status is unavailable: A. B. C.".to_owned(), true);
        status.brief.details = Some("B. C.".to_owned());
        assert_eq!(opening(&status, Some(80)), "The status is unavailable.\n\nB. C.");
        assert_eq!(opening(&status, None), status.headline);
    }

    #[test]
    fn an_old_empty_list_is_called_old() {
        let text = |current| instance_table(&Instances { current, instances: Vec::new() }, None);
        assert_eq!(text(true), "No instance is known.");
        assert!(text(false).contains("may be old") && text(false).ends_with("\nNo instance is known."));
    }
}
