//! `apelora node maintenance move`: gives the caller's windows other times.

use apelora_client::api::{EntryFilter, MaintenanceEntry, NewMaintenanceEntry};
use apelora_client::{Client, ClientError};
use apelora_maintenance::Outcome;
use apelora_maintenance::entry_types::SCHEDULED_WINDOW;
use apelora_maintenance::json::{format_iso, parse_iso};
use uuid::Uuid;

use super::maintenance::{entries_and_windows, of_all_nodes, require_ticket, similar_references};
use super::maintenance_bulk::{self, NodeOutcome, NodeResult};
use super::maintenance_preview::Preview;
use super::{api_client, entry_text};
use crate::cli::{MaintenanceMoveArgs, NodeSelectionArgs};
use crate::command_error::CommandError;
use crate::config::EnvVars;
use crate::human_time::{Period, TimeContext};
use crate::output::{Format, print_message};
use crate::system;

/// A move, as it applies to each node.
struct Move {
    reference: Option<String>,
    window: Option<Uuid>,
    from: Option<String>,
    until: Option<String>,
    dry_run: bool,
    context: TimeContext,
}

pub(super) fn run(args: MaintenanceMoveArgs, environment: EnvVars) -> Result<(), CommandError> {
    let MaintenanceMoveArgs { mut nodes, selection, reference, window, from, until, dry_run, common } = args;
    let context = system::time_context();
    let period =
        context.period(from.as_deref(), until.as_deref(), context.now).map_err(CommandError::usage)?;
    context.check_passed_start(from.as_deref(), until.as_deref(), period).map_err(CommandError::usage)?;
    let change = Move { reference, window, from, until, dry_run, context };
    let (client, format) = api_client::create(common, environment)?;
    let is_named = change.reference.is_some() || change.window.is_some();
    if is_named && nodes.is_empty() && selection == NodeSelectionArgs::default() {
        nodes = change.find_nodes(&client)?;
    }
    let nodes = maintenance_bulk::select(&client, nodes, selection)?;
    let results =
        maintenance_bulk::run(format, &nodes, dry_run, async |node: &str| change.apply(&client, node).await)?;
    let local = results.iter().rev().find_map(|result| result.window.as_ref()).and_then(|moved| {
        let from = moved.from().filter(|_| moved.is_planned()).and_then(parse_iso);
        change.context.in_local_time(Period { from, until: moved.until().and_then(parse_iso) })
    });
    if let Some(local) = local.filter(|_| format == Format::Text) {
        print_message(&local);
    }
    maintenance_bulk::exit(&results)
}

impl Move {
    fn includes(&self, entry: &MaintenanceEntry) -> bool {
        entry.entry_type == SCHEDULED_WINDOW
            && self.reference.as_deref().is_none_or(|reference| entry.reference() == Some(reference))
            && self.window.is_none_or(|uuid| entry.uuid == uuid.to_string())
    }

    fn find_nodes(&self, client: &Client) -> Result<Vec<String>, CommandError> {
        if let (Some(reference), None) = (&self.reference, self.window) {
            require_ticket(reference)?;
        }
        let entry_type = Some(SCHEDULED_WINDOW.to_owned());
        let filter = EntryFilter { entry_type, reference: self.reference.clone(), ..EntryFilter::default() };
        let mut rows = api_client::block_on(of_all_nodes(client, &filter))?;
        rows.retain(|row| self.includes(&row.entry));
        if rows.is_empty() {
            let hint = self
                .reference
                .as_deref()
                .map(|reference| similar_references(client, reference))
                .transpose()?;
            return Err(CommandError::escaped(format_args!(
                "nothing was moved: there is no such window{}; see the planned ones:",
                hint.unwrap_or_default()
            ))
            .advising("apelora node maintenance list --planned"));
        }
        Ok(rows.into_iter().map(|row| row.node.name.unwrap_or(row.node.uuid)).collect())
    }

    async fn apply(&self, client: &Client, node: &str) -> Result<NodeResult, ClientError> {
        let entries = entries_and_windows(client, node).await?;
        let refused = |details: String| Ok(NodeResult::new(node, NodeOutcome::Refused, details));
        let (window, request) = match self.choose(&entries).and_then(|old| Ok((old, self.request(old)?))) {
            Ok(found) => found,
            Err(problem) => return refused(problem),
        };
        let extra = match self.dry_run {
            false => client.add_entry(node, &request).await?.extra,
            true => match Preview::new(client, node, &entries).await?.add(&request) {
                Ok(Outcome::Amended(entry)) => {
                    entry.extra.and_then(|text| serde_json::from_str(&text).ok()).unwrap_or_default()
                }
                Ok(_) => window.extra.clone(),
                Err(denial) => return refused(denial.to_string()),
            },
        };
        let moved = MaintenanceEntry { extra, ..window.clone() };
        let [new, old] = [&moved, window].map(|window| entry_text::times(window).unwrap_or_default());
        let result = match new == old {
            true => NodeResult::new(node, NodeOutcome::Unchanged, new),
            false => NodeResult::new(node, NodeOutcome::Moved, format!("{new}; was {old}")),
        };
        Ok(NodeResult { entries: vec![moved.uuid.clone()], window: Some(moved), ..result })
    }

    /// Returns the one window that the options mean. The caller's own come before those of others.
    fn choose<'a>(&self, entries: &'a [MaintenanceEntry]) -> Result<&'a MaintenanceEntry, String> {
        let (own, others): (Vec<_>, Vec<_>) =
            entries.iter().filter(|entry| self.includes(entry)).partition(|entry| entry.own != Some(false));
        match if own.is_empty() { others.as_slice() } else { own.as_slice() } {
            [] => Err("no such window".to_owned()),
            [window] if window.own == Some(false) => {
                Err(format!("Only its author can move the window of {}", entry_text::describe(window)))
            }
            [window] => Ok(window),
            several => {
                let line = |window: &&MaintenanceEntry| {
                    format!("{} by {}", window.uuid, entry_text::describe(window))
                };
                let windows: Vec<_> = several.iter().map(line).collect();
                Err(format!("several windows; choose one with --window: {}", windows.join(", ")))
            }
        }
    }

    fn request(&self, window: &MaintenanceEntry) -> Result<NewMaintenanceEntry, String> {
        let start = window.from().and_then(parse_iso).unwrap_or(self.context.now).max(self.context.now);
        if let Some(from) = self.from.as_deref().filter(|_| window.is_planned()) {
            self.context.check_new_start(from, start)?;
        }
        if let (None, Some(until), Some(old)) = (&self.from, &self.until, window.until().and_then(parse_iso))
        {
            self.context.check_new_end(until, start, old)?;
        }
        let Period { from, until } =
            self.context.period(self.from.as_deref(), self.until.as_deref(), start)?;
        Ok(NewMaintenanceEntry {
            entry_type: SCHEDULED_WINDOW.to_owned(),
            from: from.map(format_iso),
            until: until.map(format_iso),
            moves: Some(window.uuid.clone()),
            ..NewMaintenanceEntry::default()
        })
    }
}
