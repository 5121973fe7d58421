//! `apelora node maintenance remove|unset`: releases entries, cancels planned windows, and says what remains.

use std::collections::BTreeMap;

use apelora_client::api::{EntryFilter, MaintenanceEntry, NodeEntry};
use apelora_client::{Client, ClientError, ReleaseOptions};
use apelora_maintenance::entry_types::OPERATOR_HOLD;
use apelora_status::foreign_text::shell_quote;
use serde_json::{Value, json};
use uuid::Uuid;

use super::api_client;
use super::earlier_release::Matching;
use super::entry_text::{describe, describe_all, ticket};
use super::maintenance::{
    entries_and_windows, if_readable, of_all_nodes, require_known_type, require_ticket, similar_references,
};
use super::maintenance_bulk::{self, NodeOutcome, NodeResult};
use super::maintenance_preview::{Preview, describe_denial};
use crate::cli::{MaintenanceRemoveArgs, NodeArgs, NodeSelectionArgs};
use crate::command_error::CommandError;
use crate::config::EnvVars;
use crate::output::{Format, print, print_message};
use crate::printable::printable;
use crate::prompt;

const WHAT_TO_GIVE: &str = "give a node and the uuid of its entry, or nodes with --all or --reason, or --ref";
const ALREADY_RELEASED: &str = "Nothing was changed: these holds have ended before.";

/// Which entries of a node a command releases.
enum Wanted {
    /// All active entries, or none.
    All,
    /// The entry or planned window with this id.
    Uuid(Uuid),
    /// The entries and planned windows with these values.
    Matching(Matching),
    /// The caller's own entries of this type that name no ticket.
    Own(String),
}

impl Wanted {
    fn includes(&self, entry: &MaintenanceEntry) -> bool {
        match self {
            Self::All => !entry.is_planned(),
            Self::Uuid(uuid) => entry.uuid == uuid.to_string(),
            Self::Own(entry_type) => {
                entry.own == Some(true) && entry.entry_type == *entry_type && ticket(entry).is_none()
            }
            Self::Matching(values) => {
                values.includes(entry.reference(), entry.reason.as_deref(), &entry.entry_type)
            }
        }
    }
}

/// A release, as it applies to each node.
struct Release {
    wanted: Wanted,
    note: Option<String>,
    switch_off: bool,
    dry_run: bool,
}

pub(super) fn unset(args: NodeArgs, environment: EnvVars) -> Result<(), CommandError> {
    let (client, format) = api_client::create(args.common, environment)?;
    let node = super::node::ident(&client, args.node)?;
    release_all(&client, format, &node, json!({"node": node, "maintenance": false}))
}

pub(super) fn run(args: MaintenanceRemoveArgs, environment: EnvVars) -> Result<(), CommandError> {
    release(args, None, environment)
}

/// `apelora hold release`, which also accepts nodes alone.
pub(super) fn release_holds(args: MaintenanceRemoveArgs, environment: EnvVars) -> Result<(), CommandError> {
    let names_entry = matches!(args.nodes.as_slice(), [_, entry] if Uuid::parse_str(entry).is_ok());
    let own_type = args.entry_type.clone().unwrap_or_else(|| OPERATOR_HOLD.to_owned());
    require_known_type(&own_type)?;
    release(args, (!names_entry).then_some(own_type), environment)
}

/// If the arguments select no entries, `own_type` selects the caller's own holds of that type.
fn release(
    args: MaintenanceRemoveArgs,
    own_type: Option<String>,
    environment: EnvVars,
) -> Result<(), CommandError> {
    let MaintenanceRemoveArgs {
        nodes,
        selection,
        all,
        reference,
        reason,
        entry_type,
        note,
        switch_off,
        dry_run,
        yes,
        common,
    } = args;
    let (client, format) = api_client::create(common, environment)?;
    // This also gives the UUID of an entry its standard form.
    let mut nodes: Vec<_> =
        nodes.into_iter().map(|name| super::node::ident(&client, name)).collect::<Result<_, _>>()?;
    let only_named = selection == NodeSelectionArgs::default();
    let matching = Matching { reference, reason, entry_type };
    if let Some(reference) = &matching.reference
        && nodes.is_empty()
        && only_named
    {
        require_ticket(reference)?;
        let rows = api_client::block_on(fleet_entries(&client, reference))?;
        if rows.is_empty() {
            return release_again(&client, format, &matching, reference);
        }
        nodes = rows.into_iter().map(|row| row.node.name.unwrap_or(row.node.uuid)).collect();
    }
    let wanted = match nodes.as_slice() {
        _ if matching.reference.is_some() || matching.reason.is_some() => Wanted::Matching(matching),
        [node] if all && only_named && !dry_run => {
            return release_all(&client, format, node, json!({"node": node, "released": "all"}));
        }
        [_, _, ..] if all => {
            require_nodes(&client, &nodes)?;
            Wanted::All
        }
        _ if all => Wanted::All,
        _ if let Some(entry_type) = own_type => Wanted::Own(entry_type),
        [node, entry] if only_named && !dry_run => {
            return release_one(
                &client,
                format,
                node,
                entry,
                ReleaseOptions { note: note.as_deref(), switch_off },
            );
        }
        [_, entry] if only_named => {
            let uuid = Uuid::parse_str(entry).map_err(|_| CommandError::usage(WHAT_TO_GIVE))?;
            nodes.pop();
            Wanted::Uuid(uuid)
        }
        _ => return Err(CommandError::usage(WHAT_TO_GIVE)),
    };
    let nodes = maintenance_bulk::select(&client, nodes, selection)?;
    if !yes && !dry_run && prompt::is_attended() {
        confirm_if_shared(&client, &wanted, &nodes)?;
    }
    let release = Release { wanted, note, switch_off, dry_run };
    let results = maintenance_bulk::run(format, &nodes, dry_run, async |node: &str| {
        release.apply(&client, node).await
    })?;
    maintenance_bulk::exit(&results)?;
    if !dry_run && results.iter().all(|node| node.result == NodeOutcome::Unchanged) {
        api_client::block_on(client.confirm_entries(nodes.first().map(String::as_str)))?;
    }
    if results.iter().any(|node| node.result != NodeOutcome::Unchanged) {
        return Ok(());
    }
    match &release.wanted {
        Wanted::All => return Ok(()),
        Wanted::Uuid(_) => {}
        Wanted::Own(_) | Wanted::Matching(_) if results.iter().all(NodeResult::is_free) => return Ok(()),
        Wanted::Own(entry_type) => {
            return Err(CommandError::escaped(format_args!(
                "nothing was released, because you have no {entry_type} there that you added without --ref; give another \
                 --type, or a hold's UUID (if it is someone else's, ask them first):"
            ))
            .advising(list_command(&nodes)));
        }
        Wanted::Matching(matching) => {
            for node in &nodes {
                if api_client::block_on(matching.has_ended(&client, Some(node)))? {
                    print_message(ALREADY_RELEASED);
                    return Ok(());
                }
            }
        }
    }
    Err(CommandError::escaped(
        "nothing was released: no hold has the given reference, type and reason, and no earlier release is \
         known; see the holds:",
    )
    .advising(list_command(&nodes)))
}

/// Returns the command that lists the holds of `nodes`.
fn list_command(nodes: &[String]) -> String {
    match nodes {
        [node] => format!("apelora hold show {}", shell_quote(node)),
        _ => "apelora hold list".to_owned(),
    }
}

/// Fails unless each argument of `remove --all` is a node. Another word probably means a single entry, and
/// releasing all entries would then be wrong.
fn require_nodes(client: &Client, arguments: &[String]) -> Result<(), CommandError> {
    let unknown = api_client::block_on(async {
        for argument in arguments {
            match client.node(argument).await {
                Ok(_) => {}
                Err(ClientError::Refused(refusal)) if matches!(refusal.status, 400 | 404 | 405) => {
                    return Ok(Some(argument));
                }
                Err(error) => return Err(error),
            }
        }
        Ok(None)
    })?;
    let Some(argument) = unknown else { return Ok(()) };
    Err(CommandError::usage(format_args!(
        "nothing was released: {argument} is not a node, and --all takes only nodes; to release one \
         entry, leave out --all"
    )))
}

/// Ends the release of a reference that no node has.
fn release_again(
    client: &Client,
    format: Format,
    matching: &Matching,
    reference: &str,
) -> Result<(), CommandError> {
    if api_client::block_on(matching.has_ended(client, None))? {
        api_client::block_on(client.confirm_entries(None))?;
        return print(format, ALREADY_RELEASED, &json!([]));
    }
    let hint = similar_references(client, reference)?;
    Err(CommandError::escaped(format_args!(
        "nothing was released: no hold and no planned window has the reference {reference}{hint}, and no \
         earlier release is known; see the holds:"
    ))
    .advising("apelora hold list"))
}

/// Reads the planned windows and active entries that have `reference`.
async fn fleet_entries(client: &Client, reference: &str) -> Result<Vec<NodeEntry>, ClientError> {
    of_all_nodes(client, &EntryFilter { reference: Some(reference.to_owned()), ..EntryFilter::default() })
        .await
}

/// Asks before a reference ends the holds of several people. One of them may have used it for other work.
fn confirm_if_shared(client: &Client, wanted: &Wanted, nodes: &[String]) -> Result<(), CommandError> {
    let Wanted::Matching(Matching { reference: Some(reference), .. }) = wanted else { return Ok(()) };
    let read = async { if_readable(fleet_entries(client, reference).await) };
    let mut rows = api_client::block_on(read)?.unwrap_or_default();
    let is_selected = |row: &NodeEntry| {
        nodes.iter().any(|node| *node == row.node.uuid || Some(node) == row.node.name.as_ref())
    };
    rows.retain(|row| wanted.includes(&row.entry) && is_selected(row));
    if rows.windows(2).all(|pair| pair[0].entry.asserted_by == pair[1].entry.asserted_by) {
        return Ok(());
    }
    let mut holds = BTreeMap::<_, usize>::new();
    for row in &rows {
        *holds.entry(describe(&row.entry)).or_default() += 1;
    }
    for (hold, count) in holds {
        prompt::explain(&printable(&format!("{count} of {hold}")));
    }
    match prompt::ask("These holds belong to several people. End them all? [y/N]")?.trim() {
        "y" | "Y" | "yes" => Ok(()),
        _ => Err(CommandError::Failed(
            "nothing was released; name nodes, --type or --reason to release fewer".to_owned(),
        )),
    }
}

impl Release {
    async fn apply(&self, client: &Client, node: &str) -> Result<NodeResult, ClientError> {
        // People know their own holds, unless the command named none.
        let user = match self.wanted {
            Wanted::All => None,
            _ => client.account().await?.map(|account| account.user),
        };
        let before = entries_and_windows(client, node).await?;
        let preview = if self.dry_run { Some(Preview::new(client, node, &before).await?) } else { None };
        let (wanted, mut remaining): (Vec<_>, Vec<_>) =
            before.into_iter().partition(|entry| self.wanted.includes(entry));
        let (mut released, mut refusals) = (Vec::new(), Vec::new());
        if matches!(self.wanted, Wanted::All) {
            let denial = match &preview {
                Some(preview) => preview.release_all().err(),
                // Do this even if the node has no entries: an older service may have set only the flag.
                None => client.clear_maintenance(node).await.map(|()| None)?,
            };
            if let Some(denial) = denial {
                return Ok(NodeResult::new(node, NodeOutcome::Refused, describe_denial(&denial, node)));
            }
            released = wanted;
        } else {
            for entry in wanted {
                let refusal = match self.try_release(client, preview.as_ref(), node, &entry).await {
                    Ok(refusal) => refusal,
                    Err(error) if released.is_empty() => return Err(error),
                    // The result must still name the entries that were released before the error.
                    Err(error) if error.is_outcome_unknown() => {
                        let entries =
                            released.into_iter().map(|entry: MaintenanceEntry| entry.uuid).collect();
                        return Ok(NodeResult { entries, ..NodeResult::from_error(node, &error) });
                    }
                    Err(error) => Some(error.to_string()),
                };
                match refusal {
                    None => released.push(entry),
                    Some(refusal) => {
                        refusals.push(refusal);
                        remaining.push(entry);
                    }
                }
            }
        }
        let outcome = match (released.is_empty(), refusals.is_empty()) {
            (true, true) => NodeOutcome::Unchanged,
            (true, false) => NodeOutcome::Refused,
            (false, false) => NodeOutcome::PartlyReleased,
            (false, true) if released.iter().all(MaintenanceEntry::is_planned) => NodeOutcome::Cancelled,
            (false, true) => NodeOutcome::Released,
        };
        let news = released.iter().filter(|entry| user.is_none() || entry.asserted_by != user);
        let (planned, held): (Vec<_>, Vec<_>) = remaining.into_iter().partition(MaintenanceEntry::is_planned);
        let details = [
            (outcome == NodeOutcome::Unchanged).then(|| "no such entry".to_owned()),
            describe_all(news).map(|holds| format!("ended for {holds}")),
            Some(
                describe_all(&held).map_or("in service".to_owned(), |holds| format!("still held by {holds}")),
            ),
            describe_all(&planned).map(|windows| format!("planned by {windows}")),
        ];
        let details: Vec<_> = details.into_iter().flatten().chain(refusals).collect();
        Ok(NodeResult {
            entries: released.iter().map(|entry| entry.uuid.clone()).collect(),
            released_entries: Some(released),
            still_held_by: Some(held),
            still_planned: Some(planned),
            ..NodeResult::new(node, outcome, details.join("; "))
        })
    }

    /// Releases one entry, or only asks `preview`. Returns the refusal, if there is one.
    async fn try_release(
        &self,
        client: &Client,
        preview: Option<&Preview>,
        node: &str,
        entry: &MaintenanceEntry,
    ) -> Result<Option<String>, ClientError> {
        let note = self.note.as_deref();
        if let Some(preview) = preview {
            let uuid = Uuid::parse_str(&entry.uuid).unwrap_or_default();
            return Ok(preview.release(uuid, note).err().map(|denial| describe_denial(&denial, node)));
        }
        match client
            .remove_entry(node, &entry.uuid, ReleaseOptions { note, switch_off: self.switch_off })
            .await
        {
            Ok(()) => Ok(None),
            // It has just ended in another way, for example as a window.
            Err(ClientError::Refused(refusal))
                if refusal.status == 404 && refusal.short.entry.as_ref() == Some(&entry.uuid) =>
            {
                Ok(None)
            }
            Err(error) if error.is_outcome_unknown() => Err(error),
            Err(error) if maintenance_bulk::concerns_one_node(&error) => Ok(Some(error.to_string())),
            Err(error) => Err(error),
        }
    }
}

/// Releases all entries of one node, and says whose they were.
fn release_all(client: &Client, format: Format, node: &str, json: Value) -> Result<(), CommandError> {
    let before = api_client::block_on(async {
        let before = if_readable(entries_and_windows(client, node).await)?;
        client.clear_maintenance(node).await.map(|()| before)
    })?;
    let parts = before.map(|before| before.into_iter().partition::<Vec<_>, _>(|entry| !entry.is_planned()));
    let lines = match &parts {
        None => vec![format!("Released every maintenance entry of node {node}.")],
        Some((released, _)) if released.is_empty() => vec![format!("Node {node} had no maintenance entry.")],
        Some((released, _)) => {
            let holds = released.iter().map(|entry| format!("  {}", describe(entry)));
            [format!("Released every maintenance entry of node {node}. It was held by:")]
                .into_iter()
                .chain(holds)
                .collect()
        }
    };
    print_release(format, lines, json, parts)
}

/// Releases one entry, or cancels one planned window, and says what remains.
fn release_one(
    client: &Client,
    format: Format,
    node: &str,
    entry: &str,
    options: ReleaseOptions<'_>,
) -> Result<(), CommandError> {
    let before = api_client::block_on(async {
        let before = if_readable(entries_and_windows(client, node).await)?;
        client.remove_entry(node, entry, options).await.map(|()| before)
    })?;
    let wanted = Wanted::Uuid(Uuid::parse_str(entry).unwrap_or_default());
    let parts =
        before.map(|before| before.into_iter().partition::<Vec<_>, _>(|entry| wanted.includes(entry)));
    let was_planned =
        parts.as_ref().is_some_and(|(released, _)| released.iter().any(MaintenanceEntry::is_planned));
    let sentence = match was_planned {
        true => format!("Cancelled the planned window {entry} of node {node}."),
        false => format!("Released maintenance entry {entry} of node {node}."),
    };
    print_release(format, vec![sentence], json!({"node": node, "released": entry}), parts)
}

/// Prints a release on one node. `parts` has the released and the remaining entries, if they could be read.
fn print_release(
    format: Format,
    mut lines: Vec<String>,
    mut json: Value,
    parts: Option<(Vec<MaintenanceEntry>, Vec<MaintenanceEntry>)>,
) -> Result<(), CommandError> {
    if let Some((released, remaining)) = parts {
        let (planned, held): (Vec<_>, Vec<_>) = remaining.into_iter().partition(MaintenanceEntry::is_planned);
        let state =
            describe_all(&held).map_or("in service".to_owned(), |holds| format!("still held by {holds}"));
        lines.push(format!("The node is {state}."));
        lines.extend(planned.iter().map(|window| format!("A window is planned by {}.", describe(window))));
        json["released_entries"] = json!(released);
        json["still_held_by"] = json!(held);
        json["still_planned"] = json!(planned);
    }
    let lines: Vec<_> = lines.iter().map(|line| printable(line)).collect();
    print(format, &lines.join("\n"), &json)
}
