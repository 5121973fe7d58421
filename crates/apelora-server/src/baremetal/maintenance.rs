//! Handlers for the maintenance flag (all API versions) and for maintenance entries (newer versions only).
//!
//! Source: tests/data/ironic/README.md section 4; docs/maintenance.md, *Entries*.

use apelora_api::{Link, MaintenanceEntries, MaintenanceEntry};
use apelora_maintenance::entry_types::{LEGAL_HOLD, SCHEDULED_WINDOW};
use apelora_maintenance::{NewEntry, Operation, json};
use http::StatusCode;
use serde_json::Value;

use super::routed_request::RoutedRequest;
use crate::Microversion;
use crate::app::{NodeEntries, RedactedEntry};
use crate::args::{self, Args};
use crate::durability::Unconfirmed;
use crate::error::ApiError;
use crate::maintenance_version::{HEADER_1_1, TypedVersion};
use crate::response::{Success, json_text};

/// Handles `PUT …/maintenance`.
pub(super) async fn set(call: &RoutedRequest<'_>) -> Result<Success, ApiError> {
    let args = call.request.arguments()?;
    args.deny_unknown(&["reason"])?;
    let reason = args.text("reason")?.map(str::to_owned);
    call.app.set_maintenance(call.cx, call.ident()?, reason).await?;
    Ok(Success::empty(StatusCode::ACCEPTED))
}

/// Handles `DELETE …/maintenance`.
pub(super) async fn clear(call: &RoutedRequest<'_>) -> Result<Success, ApiError> {
    call.request.arguments()?.deny_unknown(&[])?;
    call.app.clear_maintenance(call.cx, call.ident()?).await?;
    let status = if call.cx.version < Microversion::TYPED_MAINTENANCE {
        StatusCode::ACCEPTED
    } else {
        StatusCode::NO_CONTENT
    };
    Ok(Success::empty(status))
}

/// Handles `GET …/maintenance`.
pub(super) async fn list(call: &RoutedRequest<'_>) -> Result<Success, ApiError> {
    let (args, version) = (call.request.query(), TypedVersion::of(call.request)?);
    args.deny_unknown(if version >= TypedVersion::V1_1 { &["planned"] } else { &[] })?;
    let planned = args.bool("planned")?.unwrap_or(false);
    let NodeEntries { node_uuid, entries } = call.app.entries(call.cx, call.ident()?).await?;
    let maintenance = entries
        .into_iter()
        .filter(|redacted| redacted.planned == planned)
        .map(|redacted| entry_to_response(call.base, &node_uuid, redacted, version))
        .collect();
    json_text(&MaintenanceEntries { maintenance }).map(Success::json)
}

/// Handles `GET …/maintenance/{entry}`.
pub(super) async fn show(call: &RoutedRequest<'_>) -> Result<Success, ApiError> {
    call.request.query().deny_unknown(&[])?;
    let node_entries = call.app.entry(call.cx, call.ident()?, call.last_parameter()).await?;
    render_single_entry(call, node_entries).map(|(_, body)| Success::json(body))
}

/// Handles `POST …/maintenance`.
pub(super) async fn add(call: &RoutedRequest<'_>) -> Result<Success, ApiError> {
    call.request.query().deny_unknown(&[])?;
    let operation = Operation::Add(parse_new_entry(call.request.json()?, TypedVersion::of(call.request)?)?);
    let (node_entries, is_new) = call.app.add_entry(call.cx, call.ident()?, &operation).await?;
    let is_lock = node_entries.entries.iter().any(|it| it.entry.locks_power() && !it.planned);
    let (location, body) = render_single_entry(call, node_entries)?;
    let success = if is_new { Success::created(location, body) } else { Success::json(body) };
    Ok(success.if_unconfirmed(if is_lock { Unconfirmed::Warns } else { Unconfirmed::Fails }))
}

/// Handles `DELETE …/maintenance/{entry}`.
pub(super) async fn release(call: &RoutedRequest<'_>) -> Result<Success, ApiError> {
    let args = call.request.arguments()?;
    args.deny_unknown(&["note", "switch_off"])?;
    let note = args.text("note")?.map(str::to_owned);
    let switch_off = args.bool("switch_off")?.unwrap_or(false);
    call.app.release_entry(call.cx, call.ident()?, call.last_parameter(), note, switch_off).await?;
    Ok(Success::empty(StatusCode::NO_CONTENT))
}

/// Parses the body of a request to create a maintenance entry.
fn parse_new_entry(body: Value, version: TypedVersion) -> Result<NewEntry, ApiError> {
    let Value::Object(members) = body else {
        return Err(ApiError::bad_request(format!(
            "The request body must be an object with type, reason and extra: {}",
            crate::python_format::repr(&body)
        )));
    };
    let mut args = Args::default();
    args.merge(members);
    if version < TypedVersion::V1_1 {
        refuse_newer_features(&args)?;
    }
    args.deny_unknown(&["type", "reason", "extra", "reference", "from", "until", "moves"])?;
    let extra = match args.get("extra") {
        None => None,
        Some(Value::Object(extra)) => Some(json::to_string(extra).map_err(|_| ApiError::internal())?),
        Some(other) => return Err(args::type_error("object", "extra", other)),
    };
    Ok(NewEntry {
        entry_type: args.mandatory_text("type")?.to_owned(),
        reason: args.text("reason")?.map(str::to_owned),
        extra,
        reference: args.text("reference")?.map(str::to_owned),
        from: args.zoned_time("from")?,
        until: args.zoned_time("until")?,
        moves: args
            .uuid("moves")?
            .map(|uuid| uuid.parse())
            .transpose()
            .map_err(|_| ApiError::bad_request("moves must be the UUID of a window"))?,
    })
}

/// Refuses the fields and types that version 1.0 does not have.
fn refuse_newer_features(args: &Args) -> Result<(), ApiError> {
    let field = ["reference", "from", "until", "moves"].into_iter().find(|name| args.get(name).is_some());
    let entry_type = args.get("type").and_then(Value::as_str);
    let feature = match (field, entry_type) {
        (Some(field), _) => format!("The field {field}"),
        (None, Some(name @ (LEGAL_HOLD | SCHEDULED_WINDOW))) => format!("Maintenance type '{name}'"),
        _ => return Ok(()),
    };
    Err(ApiError::bad_request(format!(
        "{feature} needs a newer version of the typed API. Upgrade your client, or send the header \
         OpenStack-API-Version: {HEADER_1_1}"
    )))
}

/// Returns the `Location` header and the body for a single entry.
fn render_single_entry(
    call: &RoutedRequest<'_>,
    node_entries: NodeEntries,
) -> Result<(String, String), ApiError> {
    let redacted = node_entries.entries.into_iter().next().ok_or_else(ApiError::internal)?;
    let location = url(call.base, &node_entries.node_uuid, &redacted);
    let version = TypedVersion::of(call.request)?;
    let body = json_text(&entry_to_response(call.base, &node_entries.node_uuid, redacted, version))?;
    Ok((location, body))
}

fn url(base: &str, node_uuid: &str, redacted: &RedactedEntry) -> String {
    format!("{base}/v1/nodes/{node_uuid}/maintenance/{}", redacted.entry.uuid)
}

/// Converts a maintenance entry to its API representation.
pub(crate) fn entry_to_response(
    base: &str,
    node_uuid: &str,
    redacted: RedactedEntry,
    version: TypedVersion,
) -> MaintenanceEntry {
    let links = vec![Link { href: url(base, node_uuid, &redacted), rel: "self".to_owned() }];
    let RedactedEntry { entry, asserter_hidden, planned, overdue, own } = redacted;
    let is_1_1 = version >= TypedVersion::V1_1;
    let asserter = |text| (!asserter_hidden).then_some(text);
    MaintenanceEntry {
        uuid: entry.uuid.to_string(),
        entry_type: entry.entry_type,
        reason: entry.reason,
        scope: entry.scope,
        asserted_by: asserter(entry.asserted_by),
        asserted_by_project: asserter(entry.asserted_by_project),
        asserted_at: json::format_iso(entry.asserted_at),
        extra: entry.extra.and_then(|text| serde_json::from_str(&text).ok()).unwrap_or_default(),
        links,
        reference: is_1_1.then_some(entry.reference),
        planned: is_1_1.then_some(planned),
        overdue: is_1_1.then_some(overdue),
        own: is_1_1.then_some(own),
        asserted_by_name: entry.asserted_by_name.filter(|_| is_1_1),
    }
}
