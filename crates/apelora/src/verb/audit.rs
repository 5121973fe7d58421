//! `apelora audit list`: prints the audit trail.

use std::collections::BTreeMap;

use apelora_client::api::AuditRow;
use apelora_client::{AuditFilter, AuditForm, AuditPosition, Client, ClientError};

use super::remote;
use crate::cli::{Audit, AuditFormat, ListAudit, Output, Remote};
use crate::config::EnvVars;
use crate::failure::Failure;
use crate::output::{Format, columns, print, raw};
use crate::printable::{printable, second};
use crate::system::single_thread_runtime;
use crate::table::{Fit, Table};

pub(super) fn run(verb: Audit, environment: EnvVars) -> Result<(), Failure> {
    let Audit::List(options) = verb;
    let ListAudit { member, node, action, outcome, actor, from, until, newest_first, limit, format, process } =
        *options;
    let filter = AuditFilter { member, node, action, outcome, actor, from, until, newest_first };
    let (client, _) =
        remote::client(Remote { process, output: Output { format: Format::Text } }, environment)?;
    match format {
        AuditFormat::Text => print(Format::Text, &table(&rows(&client, &filter, limit)?), &()),
        AuditFormat::Json => print(Format::Json, "", &rows(&client, &filter, limit)?),
        AuditFormat::Jsonl => stream(&client, &filter, AuditForm::Lines, limit),
        AuditFormat::Csv => stream(&client, &filter, AuditForm::Csv, limit),
    }
}

/// Reads all rows, page by page.
fn rows(client: &Client, filter: &AuditFilter, limit: Option<u32>) -> Result<Vec<AuditRow>, Failure> {
    remote::wait(async {
        let mut rows: Vec<AuditRow> = Vec::new();
        let mut left = limit;
        let mut at = AuditPosition::default();
        loop {
            let page = client.audit(filter, &at, left).await?;
            left = left.map(|left| left.saturating_sub(count(page.rows.len())));
            rows.extend(page.rows);
            match page.next {
                Some(next) if left != Some(0) => at = next,
                _ => return Ok::<_, ClientError>(rows),
            }
        }
    })
}

/// Prints each page of audit rows as soon as it arrives. The CSV headings are printed once.
fn stream(client: &Client, filter: &AuditFilter, form: AuditForm, limit: Option<u32>) -> Result<(), Failure> {
    let mut left = limit;
    let mut at = AuditPosition::default();
    let mut first = true;
    // All pages share a runtime, because a connection cannot outlive the runtime that created it.
    let runtime = single_thread_runtime()?;
    loop {
        let page = runtime.block_on(client.audit_text(filter, form, &at, left))?;
        let (headings, body) = match form {
            AuditForm::Lines => ("", page.rows.as_str()),
            AuditForm::Csv => page.rows.split_at(page.rows.find('\n').map_or(page.rows.len(), |at| at + 1)),
        };
        raw(&shown(if first { page.rows.as_str() } else { body }))?;
        first = false;
        left = left.map(|left| left.saturating_sub(rows_in(form, headings, body)));
        match page.next {
            Some(next) if left != Some(0) => at = next,
            _ => return Ok(()),
        }
    }
}

/// Counts the audit rows in one page of CSV or JSON Lines output.
fn rows_in(form: AuditForm, headings: &str, body: &str) -> u32 {
    match form {
        AuditForm::Lines => count(body.lines().count()),
        AuditForm::Csv => {
            // A line break inside quotes belongs to the cell.
            debug_assert!(!headings.contains('"'));
            let mut quoted = false;
            let ends = body.chars().filter(|c| {
                quoted ^= *c == '"';
                *c == '\n' && !quoted
            });
            count(ends.count())
        }
    }
}

fn count(of: usize) -> u32 {
    u32::try_from(of).unwrap_or(u32::MAX)
}

/// Escapes untrusted text if standard output is a terminal. Otherwise returns it unchanged.
fn shown(text: &str) -> String {
    if columns().is_none() {
        return text.to_owned();
    }
    let lines = text.split('\n').map(|line| match line.strip_suffix('\r') {
        Some(line) => format!("{}\r", printable(line)),
        None => printable(line).into_owned(),
    });
    lines.collect::<Vec<_>>().join("\n")
}

fn table(rows: &[AuditRow]) -> String {
    Table::new(&folded(rows))
        .column("When", Fit::Whole, |run| second(&run.row.at))
        .column("Action", Fit::Whole, |run| &run.row.action)
        .column("Outcome", Fit::Whole, |run| &run.row.outcome)
        .optional("Reason", Fit::Whole, |run| run.row.reason_code.as_ref())
        .optional("Member or node", Fit::Whole, |Repeated { row, .. }| {
            row.member.as_ref().or(row.node_name.as_ref()).or(row.node_uuid.as_ref())
        })
        .column("Who", Fit::Cut, |run| &run.row.user)
        .column("Summary", Fit::Cut, |Repeated { row, times, last }| match times {
            1 => row.summary.clone(),
            _ => format!("{times} times until {}: {}", second(&last.at), row.summary),
        })
        .render(columns())
}

/// A run of repeated rows: the oldest row, the count and the newest row.
struct Repeated<'a> {
    row: &'a AuditRow,
    times: usize,
    last: &'a AuditRow,
}

/// Merges repeated audit rows that refuse a member's power-off for the same reason.
///
/// Two such rows stay separate if a different row about that member lies between them.
fn folded(rows: &[AuditRow]) -> Vec<Repeated<'_>> {
    let mut folded: Vec<Repeated<'_>> = Vec::new();
    let mut latest: BTreeMap<&str, usize> = BTreeMap::new();
    for row in rows {
        let member = row.member.as_deref();
        let before = member.and_then(|member| latest.get(member)).and_then(|at| folded.get_mut(*at));
        match before {
            Some(before) if is_same_refusal(before.row, row) => {
                before.times += 1;
                // With `--newest-first`, each further row is an older one.
                if row.seq < before.row.seq {
                    before.row = row;
                } else {
                    before.last = row;
                }
            }
            _ => {
                latest.extend(member.map(|member| (member, folded.len())));
                folded.push(Repeated { row, times: 1, last: row });
            }
        }
    }
    folded
}

/// Whether both rows say that the member was not switched off, for the same reason.
fn is_same_refusal(a: &AuditRow, b: &AuditRow) -> bool {
    let is_refusal = (a.action.as_str(), a.outcome.as_str()) == ("cluster.member.power_off", "refused");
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
            project: String::new(),
            scope: "system".to_owned(),
            epoch: Some(1),
            action: "cluster.member.power_off".to_owned(),
            outcome: outcome.to_owned(),
            reason_code: Some(reason.to_owned()),
            node_uuid: None,
            node_name: None,
            member: Some(member.to_owned()),
            hardware_uuid: None,
            summary: format!("{member} is not switched off."),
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
        let times: Vec<_> = folded(&rows).iter().map(|repeated| repeated.times).collect();
        assert_eq!(times, [3, 1, 1, 1, 1, 1]);
        let text = table(&rows);
        assert!(text.contains("3 times until 2026-11-30T02:04:00+00:00: s4 is not switched off."), "{text}");

        let newest_first: Vec<_> = rows.into_iter().rev().collect();
        let run = folded(&newest_first).into_iter().find(|run| run.times == 3).unwrap();
        assert_eq!((run.row.seq, run.last.seq), (1, 4));
    }

    #[test]
    fn rows_of_a_page_are_counted_as_the_reader_of_the_form_does() {
        assert_eq!(rows_in(AuditForm::Lines, "", "{}\n{}\n"), 2);
        assert_eq!(rows_in(AuditForm::Csv, "a,b\r\n", "1,\"x\r\ny\"\r\n2,\"\"\"\"\r\n"), 2);
        assert_eq!(rows_in(AuditForm::Csv, "a,b\r\n", ""), 0);
    }
}
