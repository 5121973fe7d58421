//! `apelora node maintenance list`: finds the entries and planned windows of one node, or of all.

use apelora_client::api::{EntryFilter, MaintenanceEntry, NodeEntry};
use apelora_client::{Client, ClientError};
use apelora_maintenance::entry_types::FAULT;
use apelora_maintenance::json::{format_iso, parse_iso};
use time::PrimitiveDateTime;

use super::entry_text::{self, HIDDEN};
use super::{api_client, maintenance};
use crate::cli::{EntryFilterArgs, MaintenanceListArgs, NodeArgs};
use crate::command_error::CommandError;
use crate::config::EnvVars;
use crate::output::{Format, print, terminal_width};
use crate::printable::printable;
use crate::system;
use crate::table::{Fit, Table, hanging_indent};

pub(super) fn run(args: MaintenanceListArgs, environment: EnvVars) -> Result<(), CommandError> {
    let (client, format) = api_client::create(args.common, environment)?;
    let now = system::now();
    let filter = to_filter(args.filter, args.stale, now)?;
    let Some(node) = args.node else {
        let (rows, planned) = api_client::block_on(of_all_nodes(&client, &filter))?;
        let mut text = all_nodes_table(&rows, now, terminal_width());
        if rows.is_empty() && planned == 0 && (filter.reference.is_some() || filter.author.is_some()) {
            text.push_str(
                "\n\nNothing matches. --ref and --author must be exact, letter case too; --text need not be.",
            );
        }
        match planned {
            0 => {}
            1 => text.push_str("\n\n1 window is planned; --planned lists it."),
            _ => text.push_str(&format!("\n\n{planned} windows are planned; --planned lists them.")),
        }
        return print(format, &text, &rows);
    };
    let node = super::node::ident(&client, node)?;
    let all = api_client::block_on(maintenance::entries_and_windows(&client, &node))?;
    let passing = all.into_iter().filter(|entry| passes(&filter, entry));
    let (entries, others): (Vec<_>, Vec<_>) = passing.partition(|entry| entry.is_planned() == filter.planned);
    let windows = if filter.planned { &[][..] } else { &others };
    print(format, &node_text(&entries, windows, now), &entries)?;
    warn_if_held_without_lock(&client, node, &entries, format);
    Ok(())
}

/// `apelora hold show`. Its JSON has the active entries, followed by the planned windows.
pub(super) fn show(args: NodeArgs, environment: EnvVars) -> Result<(), CommandError> {
    let (client, format) = api_client::create(args.common, environment)?;
    let node = super::node::ident(&client, args.node)?;
    let all = api_client::block_on(maintenance::entries_and_windows(&client, &node))?;
    let (entries, windows) = all.split_at(all.partition_point(|entry| !entry.is_planned()));
    print(format, &node_text(entries, windows, system::now()), &all)?;
    warn_if_held_without_lock(&client, node, entries, format);
    Ok(())
}

/// Renders a table of `entries`, and lists the planned `windows` below it.
fn node_text(entries: &[MaintenanceEntry], windows: &[MaintenanceEntry], now: PrimitiveDateTime) -> String {
    let width = terminal_width();
    let mut text = node_table(entries, now, width);
    if !windows.is_empty() {
        text.push_str("\n\nPlanned windows:");
    }
    for window in windows {
        let uuid = format!("{}  ", printable(&window.uuid));
        text.push('\n');
        text.push_str(&hanging_indent(&uuid, &entry_text::describe(window), width));
    }
    text
}

fn warn_if_held_without_lock(client: &Client, node: String, entries: &[MaintenanceEntry], format: Format) {
    if entries.iter().any(|entry| entry.entry_type != FAULT) {
        maintenance::warn_if_not_power_locked(client, &[node], format);
    }
}

fn to_filter(
    args: EntryFilterArgs,
    stale: bool,
    now: PrimitiveDateTime,
) -> Result<EntryFilter, CommandError> {
    let EntryFilterArgs { author, older_than, entry_type, reference, text, overdue, planned } = args;
    entry_type.as_deref().map(maintenance::require_known_type).transpose()?;
    let before = older_than.map(|age| {
        let before = now.truncate_to_second().checked_sub(age).filter(|before| before.year() > 0);
        before
            .map(format_iso)
            .ok_or_else(|| CommandError::usage("--older-than: give a shorter duration, such as 90d"))
    });
    Ok(EntryFilter {
        stale,
        planned,
        overdue,
        entry_type,
        reference,
        author,
        text,
        before: before.transpose()?,
        since: None,
    })
}

/// Returns the entries that pass `filter`, and how many planned windows pass it but are not among them.
async fn of_all_nodes(client: &Client, filter: &EntryFilter) -> Result<(Vec<NodeEntry>, usize), ClientError> {
    let rows = client.entries_of_all_nodes(filter).await?;
    let planned = match filter.planned {
        true => 0,
        false => client.entries_of_all_nodes(&EntryFilter { planned: true, ..filter.clone() }).await?.len(),
    };
    Ok((rows, planned))
}

/// Applies the filters other than `stale` and `planned` to an entry of one node, which the server lists whole.
fn passes(filter: &EntryFilter, entry: &MaintenanceEntry) -> bool {
    let equals =
        |wanted: &Option<String>, value: Option<&str>| wanted.is_none() || wanted.as_deref() == value;
    let contains = |wanted: &str| {
        let texts = [entry.reason.as_deref(), entry.reference()];
        texts.into_iter().flatten().any(|text| text.to_lowercase().contains(&wanted.to_lowercase()))
    };
    equals(&filter.entry_type, Some(&entry.entry_type))
        && equals(&filter.reference, entry.reference())
        && (equals(&filter.author, entry.asserted_by.as_deref()) || equals(&filter.author, entry.author()))
        && filter.text.as_deref().is_none_or(contains)
        && filter.before.as_deref().is_none_or(|before| parse_iso(&entry.asserted_at) < parse_iso(before))
        && (!filter.overdue || entry.overdue == Some(true))
}

fn node_table(entries: &[MaintenanceEntry], now: PrimitiveDateTime, width: Option<usize>) -> String {
    let full = Table::new(entries)
        .column("UUID", Fit::Full, |entry| &entry.uuid)
        .column("Type", Fit::Full, |entry| &entry.entry_type)
        .column("Scope", Fit::Full, |entry| &entry.scope)
        .if_any("Reference", Fit::Full, MaintenanceEntry::reference)
        .optional("Reason", Fit::Full, |entry| entry.reason.as_ref())
        .column("Asserted by", Fit::Full, entry_text::author)
        .column("Project", Fit::Full, |entry| entry.asserted_by_project.as_deref().unwrap_or(HIDDEN))
        .column("Asserted at", Fit::Full, |entry| &entry.asserted_at)
        .if_any("Times", Fit::Full, entry_text::times);
    full.render_if_it_fits(width).unwrap_or_else(|| {
        Table::new(entries)
            .column("UUID", Fit::Full, |entry| &entry.uuid)
            .column("Age", Fit::Full, |entry| age(entry, now))
            .column("Held by", Fit::Wrap, entry_text::describe)
            .render(width)
    })
}

fn all_nodes_table(rows: &[NodeEntry], now: PrimitiveDateTime, width: Option<usize>) -> String {
    let nodes =
        Table::new(rows).column("Node", Fit::Full, |row| row.node.name.as_deref().unwrap_or(&row.node.uuid));
    let full = nodes
        .clone()
        .column("UUID", Fit::Full, |row| &row.entry.uuid)
        .column("Type", Fit::Full, |row| &row.entry.entry_type)
        .column("Scope", Fit::Full, |row| &row.entry.scope)
        .column("Stale", Fit::Full, |row| if row.stale { "yes" } else { "no" })
        .column("Project", Fit::Full, |row| row.entry.asserted_by_project.as_deref().unwrap_or(HIDDEN))
        .optional("Owner", Fit::Full, |row| row.node.owner.as_ref())
        .optional("Lessee", Fit::Full, |row| row.node.lessee.as_ref())
        .if_any("Reference", Fit::Full, |row| row.entry.reference())
        .optional("Reason", Fit::Full, |row| row.entry.reason.as_ref())
        .column("Asserted by", Fit::Full, |row| entry_text::author(&row.entry))
        .column("Asserted at", Fit::Full, |row| &row.entry.asserted_at)
        .if_any("Times", Fit::Full, |row| entry_text::times(&row.entry));
    full.render_if_it_fits(width).unwrap_or_else(|| {
        nodes
            .column("Type", Fit::Full, |row| &row.entry.entry_type)
            .if_any("Reference", Fit::Wrap, |row| row.entry.reference())
            .column("Author", Fit::Wrap, |row| entry_text::author(&row.entry))
            .column("Age", Fit::Full, |row| age(&row.entry, now))
            .column("Reason", Fit::Wrap, reason_with_remarks)
            .render(width)
    })
}

/// The reason, followed by what has no column in the narrow table.
fn reason_with_remarks(row: &NodeEntry) -> String {
    let project = row.entry.asserted_by_project.as_deref().unwrap_or(HIDDEN);
    let remarks =
        [entry_text::times(&row.entry), row.stale.then(|| format!("stale: left by project {project}"))];
    let remarks = remarks.into_iter().flatten().map(|remark| format!("({remark})"));
    entry_text::reason(&row.entry).into_iter().chain(remarks).collect::<Vec<_>>().join(" ")
}

/// The entry's age in its largest unit, in the form that `--older-than` takes.
fn age(entry: &MaintenanceEntry, now: PrimitiveDateTime) -> String {
    match parse_iso(&entry.asserted_at).map(|at| now - at) {
        Some(age) if age.whole_days() > 0 => format!("{}d", age.whole_days()),
        Some(age) if age.whole_hours() > 0 => format!("{}h", age.whole_hours()),
        Some(age) => format!("{}m", age.whole_minutes().max(0)),
        None => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use time::macros::datetime;

    use super::*;

    #[test]
    fn the_entries_of_one_node_are_filtered_here() {
        let entry: MaintenanceEntry = serde_json::from_value(json!({
            "uuid": "u", "type": "power_lock", "reason": "Größe", "scope": "system", "asserted_by": "anna",
            "asserted_by_project": "", "asserted_at": "2026-01-01T00:00:00+00:00", "extra": {}, "overdue": false,
        }))
        .unwrap();

        let overdue = EntryFilter { overdue: true, ..EntryFilter::default() };
        assert!(!passes(&overdue, &entry));
        assert!(passes(&overdue, &MaintenanceEntry { overdue: Some(true), ..entry.clone() }));
        let text = |text: &str| EntryFilter { text: Some(text.to_owned()), ..EntryFilter::default() };
        for (wanted, expected) in [("GRÖ", true), ("anna", false)] {
            assert_eq!(passes(&text(wanted), &entry), expected, "{wanted}");
        }
        assert_eq!(age(&entry, datetime!(2026-04-01 00:00)), "90d");
    }
}
