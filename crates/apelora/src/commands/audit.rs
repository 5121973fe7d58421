//! `apelora audit list`: prints the audit trail.

use std::collections::BTreeMap;

use apelora_client::api::AuditRow;
use apelora_client::{AuditCursor, AuditSearch, AuditTextFormat, Client};
use apelora_fencing::write::{AuditAction, RecordOutcome};
use apelora_maintenance::json::{format_iso, parse_iso};

use super::{api_client, entry_text};
use crate::cli::{AuditCommand, AuditListArgs, AuditOutputFormat, ClientArgs, OutputArgs};
use crate::command_error::CommandError;
use crate::config::EnvVars;
use crate::long_list;
use crate::output::{Format, print_message, print_raw, terminal_width};
use crate::printable::{printable, short_time, whole_seconds};
use crate::system::{self, single_thread_runtime};
use crate::table::{Fit, LongTable, Table};

/// On a narrower terminal, the table omits the codes of action and reason to make room for the summary.
const WIDE_TERMINAL: usize = 160;

pub(super) fn run(command: AuditCommand, environment: EnvVars) -> Result<(), CommandError> {
    let AuditCommand::List(args) = command;
    let AuditListArgs { from, until, node, limit, format, config, .. } = *args;
    let (client, _) =
        api_client::create(ClientArgs { config, output: OutputArgs { format: Format::Text } }, environment)?;
    let (from, until) = (api_time("--from", from)?, api_time("--until", until)?);
    let node = node.map(|node| super::node::ident(&client, node)).transpose()?;
    let filter = AuditSearch {
        member: args.member,
        node,
        action: args.action,
        outcome: args.outcome,
        actor: args.actor,
        entry_type: args.entry_type,
        reference: args.reference,
        from,
        until,
        newest_first: args.newest_first,
    };
    match format {
        AuditOutputFormat::Text => print_rows(&client, &filter, Format::Text, limit),
        AuditOutputFormat::Json => print_rows(&client, &filter, Format::Json, limit),
        AuditOutputFormat::Jsonl => stream(&client, &filter, AuditTextFormat::Lines, limit),
        AuditOutputFormat::Csv => stream(&client, &filter, AuditTextFormat::Csv, limit),
    }
}

/// Converts the time of an option to ISO 8601. In this command, ISO 8601 without an offset has always meant UTC.
fn api_time(option: &str, typed: Option<String>) -> Result<Option<String>, CommandError> {
    match typed {
        Some(text) if parse_iso(&text).is_none() => match system::time_context().parse_past(&text) {
            Ok(at) => Ok(Some(format_iso(at))),
            Err(problem) => Err(CommandError::Failed(format!("{option}: {problem}"))),
        },
        iso => Ok(iso),
    }
}

/// Prints the rows as a table or as a JSON array.
fn print_rows(
    client: &Client,
    filter: &AuditSearch,
    format: Format,
    limit: Option<u32>,
) -> Result<(), CommandError> {
    let mut remaining = limit;
    let fetch = async |cursor: Option<AuditCursor>| {
        let page = client.audit(filter, &cursor.unwrap_or_default(), remaining).await?;
        warn(page.warning);
        remaining = remaining.map(|remaining| remaining.saturating_sub(saturating_u32(page.rows.len())));
        Ok((page.rows, page.next.filter(|_| remaining != Some(0))))
    };
    long_list::print(format, fetch, |rows, pages| table(rows, pages, terminal_width()))
}

/// Prints each page of audit rows as soon as it arrives. The CSV headings are printed once.
fn stream(
    client: &Client,
    filter: &AuditSearch,
    format: AuditTextFormat,
    limit: Option<u32>,
) -> Result<(), CommandError> {
    let mut remaining = limit;
    let mut cursor = AuditCursor::default();
    let (mut first, mut printed) = (true, 0);
    // All pages share a runtime, because a connection cannot outlive the runtime that created it.
    let runtime = single_thread_runtime()?;
    loop {
        let page = runtime.block_on(client.audit_text(filter, format, &cursor, remaining));
        let page = page.map_err(|error| long_list::incomplete(printed, error))?;
        let (headings, body) = match format {
            AuditTextFormat::Lines => ("", page.rows.as_str()),
            AuditTextFormat::Csv => {
                page.rows.split_at(page.rows.find('\n').map_or(page.rows.len(), |at| at + 1))
            }
        };
        print_raw(&escape_for_terminal(if first { page.rows.as_str() } else { body }))?;
        first = false;
        let count = count_rows(format, headings, body);
        printed += count as usize;
        remaining = remaining.map(|remaining| remaining.saturating_sub(count));
        match page.next {
            Some(next) if remaining != Some(0) => cursor = next,
            _ => break,
        }
    }
    if printed == 0 {
        // Only JSON has room for a warning.
        warn(runtime.block_on(client.audit(filter, &cursor, Some(1)))?.warning);
    }
    Ok(())
}

fn warn(warning: Option<String>) {
    if let Some(warning) = warning {
        print_message(&format!("warning: {}", printable(&warning)));
    }
}

/// Counts the audit rows in one page of CSV or JSON Lines output.
fn count_rows(format: AuditTextFormat, headings: &str, body: &str) -> u32 {
    match format {
        AuditTextFormat::Lines => saturating_u32(body.lines().count()),
        AuditTextFormat::Csv => {
            // A line break inside quotes belongs to the cell.
            debug_assert!(!headings.contains('"'));
            let mut quoted = false;
            let ends = body.chars().filter(|c| {
                quoted ^= *c == '"';
                *c == '\n' && !quoted
            });
            saturating_u32(ends.count())
        }
    }
}

fn saturating_u32(count: usize) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}

/// Escapes untrusted text if standard output is a terminal. Otherwise returns it unchanged.
pub(super) fn escape_for_terminal(text: &str) -> String {
    if terminal_width().is_none() {
        return text.to_owned();
    }
    let lines = text.split('\n').map(|line| match line.strip_suffix('\r') {
        Some(line) => format!("{}\r", printable(line)),
        None => printable(line).into_owned(),
    });
    lines.collect::<Vec<_>>().join("\n")
}

/// Formats one page of the table. Repeats are merged within the page.
fn table(rows: &[AuditRow], pages: &mut LongTable, width: Option<usize>) -> String {
    let runs = merge_repeats(rows);
    if width.is_some_and(|width| width < WIDE_TERMINAL) {
        return Table::new(&runs)
            .column("When (UTC)", Fit::Full, |run| short_time(&run.row.at))
            .optional("About", Fit::Full, RowRun::subject)
            .column("What", Fit::Wrap, RowRun::full_summary)
            .render_page(pages, width);
    }
    let mut table = Table::new(&runs)
        .column("When", Fit::Full, |run| whole_seconds(&run.row.at))
        .column("Action", Fit::Full, |run| &run.row.action)
        .column("Outcome", Fit::Full, |run| &run.row.outcome)
        .optional("Reason", Fit::Wrap, |run| run.row.reason_code.clone().or_else(|| run.hold_reason()));
    if pages.has_several_pages || rows.iter().any(|row| row.entry_field("reference").is_some()) {
        table = table.optional("Reference", Fit::Truncate, |run| run.row.entry_field("reference"));
    }
    table
        .optional("Member or node", Fit::Full, RowRun::subject)
        .column("Who", Fit::Truncate, |run| run.row.actor())
        .column("Summary", Fit::Wrap, RowRun::summary)
        .render_page(pages, width)
}

/// A group of `count` repeated audit rows. `row` is the oldest and `last` the newest.
struct RowRun<'a> {
    row: &'a AuditRow,
    count: usize,
    last: &'a AuditRow,
}

impl RowRun<'_> {
    /// The member or node that the rows are about.
    fn subject(&self) -> Option<&String> {
        self.row.member.as_ref().or(self.row.node_name.as_ref()).or(self.row.node_uuid.as_ref())
    }

    fn summary(&self) -> String {
        match self.count {
            1 => self.row.summary.clone(),
            count => format!("{count} times until {}: {}", whole_seconds(&self.last.at), self.row.summary),
        }
    }

    fn hold_reason(&self) -> Option<String> {
        self.row.entry_field("reason").as_deref().map(entry_text::shorten)
    }

    /// The summary with the outcome, unless that is a success, the user, and a hold's reason.
    fn full_summary(&self) -> String {
        let (outcome, user) = (&self.row.outcome, self.row.actor());
        let outcome = if *outcome == RecordOutcome::Success { String::new() } else { format!("{outcome}: ") };
        let hold = self.hold_reason().map(|reason| format!(": {reason}")).unwrap_or_default();
        format!("{outcome}{} (by {user}){hold}", self.summary())
    }
}

/// Merges audit rows that repeat the same refusal to switch a member off.
///
/// Two such rows stay separate if a different row about that member lies between them.
fn merge_repeats(rows: &[AuditRow]) -> Vec<RowRun<'_>> {
    let mut runs: Vec<RowRun<'_>> = Vec::new();
    let mut latest: BTreeMap<&str, usize> = BTreeMap::new();
    for row in rows {
        let member = row.member.as_deref();
        let previous = member.and_then(|member| latest.get(member)).and_then(|at| runs.get_mut(*at));
        match previous {
            Some(previous) if is_same_refusal(previous.row, row) => {
                previous.count += 1;
                // With `--newest-first`, each further row is an older one.
                if row.seq < previous.row.seq {
                    previous.row = row;
                } else {
                    previous.last = row;
                }
            }
            _ => {
                latest.extend(member.map(|member| (member, runs.len())));
                runs.push(RowRun { row, count: 1, last: row });
            }
        }
    }
    runs
}

/// Whether both rows say that the member was not switched off, for the same reason.
fn is_same_refusal(a: &AuditRow, b: &AuditRow) -> bool {
    let is_refusal = a.action == AuditAction::PowerOff.as_str() && a.outcome == RecordOutcome::Refused;
    is_refusal
        && (&a.action, &a.outcome, &a.reason_code, &a.user)
            == (&b.action, &b.outcome, &b.reason_code, &b.user)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusals_that_repeat_are_one_row() {
        let row = |member: &str, outcome: &str, reason: &str, minute: u8| AuditRow {
            seq: minute.into(),
            uuid: String::new(),
            at: format!("2026-11-30T02:{minute:02}:00+00:00"),
            user: "apelora-worker".to_owned(),
            user_name: None,
            project: String::new(),
            scope: "system".into(),
            epoch: Some(1),
            action: "cluster.member.power_off".to_owned(),
            outcome: serde_json::from_value(outcome.into()).unwrap(),
            reason_code: Some(reason.to_owned()),
            node_uuid: None,
            node_name: None,
            member: Some(member.to_owned()),
            hardware_uuid: None,
            summary: format!("{member} is not powered off."),
            evidence: None,
        };
        let rows = [
            row("s4", "refused", "bmc_unreachable", 1),
            row("s2", "refused", "bmc_unreachable", 2),
            row("s4", "refused", "bmc_unreachable", 3),
            row("s4", "refused", "bmc_unreachable", 4),
            row("s4", "refused", "held", 5),
            row("s4", "refused", "bmc_unreachable", 6),
            row("s4", "success", "powered_off", 7),
            row("s4", "success", "powered_off", 8),
        ];
        let counts: Vec<_> = merge_repeats(&rows).iter().map(|repeated| repeated.count).collect();
        assert_eq!(counts, [3, 1, 1, 1, 1, 1]);
        let text = table(&rows, &mut LongTable::default(), None);
        assert!(text.contains("3 times until 2026-11-30T02:04:00+00:00: s4 is not powered off."), "{text}");

        let newest_first: Vec<_> = rows.into_iter().rev().collect();
        let run = merge_repeats(&newest_first).into_iter().find(|run| run.count == 3).unwrap();
        assert_eq!((run.row.seq, run.last.seq), (1, 4));
    }

    #[test]
    fn rows_of_a_page_are_counted_as_the_reader_of_the_form_does() {
        assert_eq!(count_rows(AuditTextFormat::Lines, "", "{}\n{}\n"), 2);
        assert_eq!(count_rows(AuditTextFormat::Csv, "a,b\r\n", "1,\"x\r\ny\"\r\n2,\"\"\"\"\r\n"), 2);
        assert_eq!(count_rows(AuditTextFormat::Csv, "a,b\r\n", ""), 0);
    }
}
