//! `apelora node maintenance add`: holds nodes, plans windows, and amends the caller's own holds.

use std::cell::Cell;

use apelora_client::api::{MaintenanceEntry, NewMaintenanceEntry, ShortRefusal};
use apelora_client::{Client, ClientError};
use apelora_maintenance::entry_types::{self, POWER_LOCK, SCHEDULED_WINDOW};
use apelora_maintenance::json::format_iso;
use apelora_maintenance::{Denial, Outcome, Scope};
use apelora_status::foreign_text::shell_quote;
use serde::Serialize;
use serde_json::Value;

use super::api_client;
use super::entry_text::{self, HIDDEN};
use super::maintenance::{self, if_readable};
use super::maintenance_bulk::{self, NodeOutcome, NodeResult};
use super::maintenance_preview::{Preview, describe_denial};
use crate::cli::{MaintenanceAddArgs, NodeSelectionArgs};
use crate::command_error::CommandError;
use crate::config::EnvVars;
use crate::human_time::{Period, short_utc};
use crate::output::{Format, print, print_message, terminal_width};
use crate::printable::printable;
use crate::table::render_fields;
use crate::{advice, prompt, system};

const WINDOW_NOTE: &str = "A window ends by itself, even during work. Where Ironic manages the node, it then powers \
                           the server on again. For work on hardware, also add a power_lock.";

const UNSET_NOTE: &str = "This hold has no reference, so a plain `maintenance unset` can release it. Operators can prevent \
                          that with --ref.";

/// The code of a conflict that another `--ref` avoids.
const NEEDS_REFERENCE: &str = "needs_reference";

/// The requested entry on one node.
struct Added {
    result: NodeOutcome,
    entry: MaintenanceEntry,
    /// Names the other windows of the same reference, if any.
    others: Option<String>,
}

/// The JSON of a single added entry.
#[derive(Serialize)]
struct AddedEntry<'a> {
    #[serde(flatten)]
    entry: &'a MaintenanceEntry,
    result: NodeOutcome,
}

/// A request, as it applies to each node.
struct Addition {
    request: NewMaintenanceEntry,
    /// The request without its default reference. It is for tenants, who may not give a reference.
    ///
    /// Only the server knows the caller's authority, because settings can elevate a project's users.
    for_tenant: Option<NewMaintenanceEntry>,
    /// Whether a node has, or would get, a hold that a plain `maintenance unset` can release.
    is_exposed: Cell<bool>,
}

pub(super) fn run(args: MaintenanceAddArgs, environment: EnvVars) -> Result<(), CommandError> {
    add_to_nodes(args, None, environment)
}

/// `apelora hold add`, which protects an operator's hold from `maintenance unset`.
pub(super) fn add_holds(args: MaintenanceAddArgs, environment: EnvVars) -> Result<(), CommandError> {
    let default_reference = entry_types::default_reference(&args.entry_type);
    add_to_nodes(args, default_reference, environment)
}

fn add_to_nodes(
    args: MaintenanceAddArgs,
    default_reference: Option<&str>,
    environment: EnvVars,
) -> Result<(), CommandError> {
    let context = system::time_context();
    // Times are resolved once, so that all nodes get the same.
    let period = context.period(args.from.as_deref(), args.until.as_deref(), context.now);
    let period = period.map_err(CommandError::usage)?;
    if let Err(doubt) = context.check_passed_start(args.from.as_deref(), args.until.as_deref(), period) {
        if prompt::is_attended() {
            return Err(CommandError::usage(doubt));
        }
        print_message("warning: --from has no date, and has just passed, so it means the next such time");
    }
    let addition = Addition::new(request(&args, period)?, default_reference);
    let request = &addition.request;
    let MaintenanceAddArgs { nodes, selection, dry_run, common, .. } = args;
    let (client, format) = api_client::create(common, environment)?;
    let is_single = nodes.len() == 1 && selection == NodeSelectionArgs::default() && !dry_run;
    let nodes = maintenance_bulk::select(&client, nodes, selection)?;
    let result = match nodes.as_slice() {
        [node] if is_single => {
            let added = api_client::block_on(async {
                let mut added = addition.apply(&client, node).await;
                if let Err(ClientError::Refused(refusal)) = &mut added
                    && refusal.has_code(NEEDS_REFERENCE)
                {
                    refusal.short.command = Some(advice::repeated_with("--ref TICKET"));
                }
                added
            })?;
            print_added(format, added)?;
            Ok(())
        }
        _ => {
            let change = async |node: &str| match dry_run {
                true => addition.preview(&client, node).await,
                false => Ok(node_result(node, addition.apply(&client, node).await?)),
            };
            maintenance_bulk::exit(&maintenance_bulk::run(format, &nodes, dry_run, change)?)
        }
    };
    if format == Format::Text {
        let note = (request.entry_type == SCHEDULED_WINDOW).then_some(WINDOW_NOTE);
        let notes = note.into_iter().chain(addition.is_exposed.get().then_some(UNSET_NOTE));
        context.in_local_time(period).as_deref().into_iter().chain(notes).for_each(print_message);
    }
    match request.entry_type.as_str() {
        _ if dry_run => {}
        POWER_LOCK => maintenance::warn_if_busy(&client, &nodes),
        _ => maintenance::warn_if_not_power_locked(&client, &nodes, format),
    }
    result
}

fn request(args: &MaintenanceAddArgs, period: Period) -> Result<NewMaintenanceEntry, CommandError> {
    let Period { from, until } = period;
    if from.is_some() && args.entry_type != SCHEDULED_WINDOW {
        return Err(CommandError::usage(format_args!(
            "--from: other holds begin at once; leave it out, or use --type {SCHEDULED_WINDOW}"
        )));
    }
    Ok(NewMaintenanceEntry {
        entry_type: args.entry_type.clone(),
        reason: args.reason.clone(),
        extra: args.extra.iter().flat_map(|part| part.0.clone()).collect(),
        reference: args.reference.clone(),
        from: from.map(format_iso),
        until: until.map(format_iso),
        moves: None,
    })
}

impl Addition {
    fn new(request: NewMaintenanceEntry, default_reference: Option<&str>) -> Self {
        let (request, for_tenant) = match (&request.reference, default_reference) {
            (None, Some(reference)) => (
                NewMaintenanceEntry { reference: Some(reference.to_owned()), ..request.clone() },
                Some(request),
            ),
            _ => (request, None),
        };
        Self { request, for_tenant, is_exposed: Cell::new(false) }
    }

    async fn apply(&self, client: &Client, node: &str) -> Result<Added, ClientError> {
        let (added, request) = match (add(client, node, &self.request).await, &self.for_tenant) {
            (Err(ClientError::Refused(refusal)), Some(for_tenant))
                if refusal.has_code(ShortRefusal::NEEDS_SYSTEM_SCOPE) =>
            {
                (add(client, node, for_tenant).await?, for_tenant)
            }
            (added, _) => (added?, &self.request),
        };
        self.record_exposure(request);
        Ok(added)
    }

    async fn preview(&self, client: &Client, node: &str) -> Result<NodeResult, ClientError> {
        let entries = rivals(client, node, &self.request).await?;
        let preview = Preview::new(client, node, &entries).await?;
        let (planned, request) = match (preview.add(&self.request), &self.for_tenant) {
            (Err(Denial::ReferenceNeedsSystemScope), Some(for_tenant)) => {
                (preview.add(for_tenant), for_tenant)
            }
            (planned, _) => (planned, &self.request),
        };
        let (outcome, details) = describe_preview(client, node, request, planned, &entries).await?;
        if outcome != NodeOutcome::Refused {
            self.record_exposure(request);
        }
        Ok(NodeResult::new(node, outcome, details))
    }

    fn record_exposure(&self, accepted: &NewMaintenanceEntry) {
        if entry_types::is_released_by_unset(&accepted.entry_type, accepted.reference.is_some()) {
            self.is_exposed.set(true);
        }
    }
}

async fn add(client: &Client, node: &str, request: &NewMaintenanceEntry) -> Result<Added, ClientError> {
    // The server's answer does not say whether an amendment changed anything.
    let has_ticket = request.reference.as_deref().is_some_and(entry_types::is_ticket);
    let is_amendable = entry_types::is_amendable(&request.entry_type, has_ticket);
    let before = if is_amendable { if_readable(rivals(client, node, request).await)? } else { None };
    let mut refusal = match client.add_entry(node, request).await {
        Err(ClientError::Refused(refusal)) if refusal.status == 409 && refusal.short.entry.is_some() => {
            refusal
        }
        answer => {
            let entry = answer?;
            let outcome = match before.iter().flatten().find(|old| old.uuid == entry.uuid) {
                Some(old) if (&old.reason, &old.extra) == (&entry.reason, &entry.extra) => {
                    NodeOutcome::Unchanged
                }
                Some(_) => NodeOutcome::Amended,
                None if entry.is_planned() => NodeOutcome::Planned,
                None => NodeOutcome::Held,
            };
            let others = other_windows(&entry, &before.unwrap_or_default());
            return Ok(Added { result: outcome, entry, others });
        }
    };
    // Report the original refusal even if the entries cannot be read.
    let entries = rivals(client, node, request).await.unwrap_or_default();
    if let Some(entry) = entries.into_iter().find(|entry| refusal.short.entry.as_ref() == Some(&entry.uuid)) {
        let Some(short) = conflict(client, node, request, &entry).await? else {
            return Ok(Added { result: NodeOutcome::Unchanged, entry, others: None });
        };
        *refusal.short = ShortRefusal { entry: Some(entry.uuid), ..short };
    }
    Err(ClientError::Refused(refusal))
}

/// Returns the outcome and the details for the planner's decision. `entries` are those of [`rivals`].
async fn describe_preview(
    client: &Client,
    node: &str,
    request: &NewMaintenanceEntry,
    planned: Result<Outcome, Denial>,
    entries: &[MaintenanceEntry],
) -> Result<(NodeOutcome, String), ClientError> {
    let times = [("from", &request.from), ("until", &request.until)];
    let times = times.iter().filter_map(|(name, at)| Some(format!("{name} {}", short_utc(at.as_deref()?))));
    let times = times.collect::<Vec<_>>().join(" ");
    Ok(match planned {
        Ok(Outcome::Asserted(_)) => (NodeOutcome::Held, times),
        Ok(Outcome::Planned(_)) => (NodeOutcome::Planned, times),
        Ok(Outcome::Amended(_)) => (NodeOutcome::Amended, times),
        Ok(_) => (NodeOutcome::Unchanged, times),
        Err(denial) => {
            let is_in_the_way = |entry: &&MaintenanceEntry| matches!(&denial, Denial::Duplicate { existing } if existing.uuid.to_string() == entry.uuid);
            match entries.iter().find(is_in_the_way) {
                Some(existing) => match conflict(client, node, request, existing).await? {
                    Some(short) => (NodeOutcome::Refused, short.in_one_line(&denial)),
                    None => (NodeOutcome::Unchanged, times),
                },
                None => (NodeOutcome::Refused, describe_denial(&denial, node)),
            }
        }
    })
}

/// Reads the entries that `request` could amend or conflict with.
async fn rivals(
    client: &Client,
    node: &str,
    request: &NewMaintenanceEntry,
) -> Result<Vec<MaintenanceEntry>, ClientError> {
    match request.entry_type.as_str() {
        SCHEDULED_WINDOW => maintenance::entries_and_windows(client, node).await,
        _ => client.entries(node).await,
    }
}

/// Names the entry that is in the way of `request`, and says what to do.
///
/// Returns `None` if the entry is the caller's own, and is just what the request asks for.
async fn conflict(
    client: &Client,
    node: &str,
    request: &NewMaintenanceEntry,
    existing: &MaintenanceEntry,
) -> Result<Option<ShortRefusal>, ClientError> {
    let is_own = match existing.own {
        None => client.account().await?.map(|account| existing.asserted_by == Some(account.user)),
        own => own,
    };
    let mut extra = request.extra.clone();
    extra.extend(request.until.clone().map(|until| ("until".to_owned(), Value::from(until))));
    let is_window = existing.entry_type == SCHEDULED_WINDOW;
    let (quoted, uuid) = (shell_quote(node), &existing.uuid);
    let state = if existing.is_planned() { "has a window planned" } else { "is held" };
    let refusal =
        |advice| ShortRefusal::new(format!("{node} {state} by {}; {advice}", entry_text::describe(existing)));
    let needs_reference = |advice| refusal(advice).with_code(NEEDS_REFERENCE);
    Ok(Some(match is_own {
        Some(true) if is_window => {
            refusal("your windows must not overlap, so give this one another --ref, or move that one:")
                .advising(format!("apelora node maintenance move {quoted} --window {uuid} --until TIME"))
        }
        Some(true) if existing.reason == request.reason && existing.extra == extra => return Ok(None),
        Some(true) if existing.scope != Scope::System => refusal("release that hold of yours first:")
            .advising(format!("apelora hold release {quoted} {uuid}")),
        Some(true) => {
            needs_reference("a hold without a ticket cannot be amended, so add this one with --ref")
        }
        None => {
            needs_reference("a token does not tell whether that hold is yours, so add your own with --ref")
        }
        Some(false) if existing.scope != Scope::System => {
            refusal("your project can have only one hold of this type, because only operators can use --ref")
        }
        Some(false) if entry_text::ticket(existing).is_some() => {
            needs_reference("only its author can amend that hold, so give another --ref")
        }
        Some(false) => {
            needs_reference("that hold is somebody else's, so give your ticket or change with --ref")
        }
    }))
}

/// Names the windows that stay beside `window`, for a user who meant to move one of them.
fn other_windows(window: &MaintenanceEntry, entries: &[MaintenanceEntry]) -> Option<String> {
    let others: Vec<_> = entries
        .iter()
        .filter(|other| window.entry_type == SCHEDULED_WINDOW && other.entry_type == SCHEDULED_WINDOW)
        .filter(|other| other.uuid != window.uuid && entry_text::ticket(other) == entry_text::ticket(window))
        .filter_map(|other| Some(format!("{} ({})", entry_text::times(other)?, other.uuid)))
        .collect();
    (!others.is_empty()).then(|| format!("also has a window {}", others.join(", and ")))
}

fn node_result(node: &str, Added { result, entry, others }: Added) -> NodeResult {
    let details = match result {
        NodeOutcome::Unchanged => {
            format!("asserted at {} by {}", entry.asserted_at, entry_text::author(&entry))
        }
        _ => entry_text::times(&entry).unwrap_or_default(),
    };
    let details = others.map_or_else(|| details.clone(), |others| format!("{details}; {others}"));
    NodeResult { entries: vec![entry.uuid], ..NodeResult::new(node, result, details) }
}

fn print_added(format: Format, Added { result, entry, others }: Added) -> Result<(), CommandError> {
    print(format, &fields(&entry), &AddedEntry { entry: &entry, result })?;
    if let Some(others) = others.filter(|_| format == Format::Text) {
        print_message(&printable(&format!(
            "The node {others}. `apelora node maintenance remove NODE UUID` ends it. To give a window other times, \
             use `apelora node maintenance move`."
        )));
    }
    let message = match result {
        _ if format != Format::Text => return Ok(()),
        NodeOutcome::Unchanged => "The node had this entry already. Nothing was changed.".to_owned(),
        NodeOutcome::Amended => "Your entry was amended. It keeps its author and its time.".to_owned(),
        NodeOutcome::Planned => {
            format!(
                "The window is planned. It holds the node {}.",
                entry_text::times(&entry).unwrap_or_default()
            )
        }
        _ => return Ok(()),
    };
    print_message(&printable(&message));
    Ok(())
}

fn fields(entry: &MaintenanceEntry) -> String {
    let extra = Value::Object(entry.extra.clone()).to_string();
    let scope = entry.scope.to_string();
    let fields = [
        ("uuid", Some(entry.uuid.as_str())),
        ("type", Some(&entry.entry_type)),
        ("reference", entry.reference()),
        ("reason", Some(entry.reason.as_deref().unwrap_or_default())),
        ("scope", Some(&scope)),
        ("asserted_by", Some(entry.asserted_by.as_deref().unwrap_or(HIDDEN))),
        ("asserted_by_name", entry.asserted_by_name.as_deref()),
        ("asserted_by_project", Some(entry.asserted_by_project.as_deref().unwrap_or(HIDDEN))),
        ("asserted_at", Some(&entry.asserted_at)),
        ("extra", Some(&extra)),
    ];
    let present = fields.into_iter().filter_map(|(name, value)| Some((name, value?.to_owned())));
    render_fields(present, terminal_width())
}
