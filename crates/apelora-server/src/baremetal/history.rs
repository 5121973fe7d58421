//! Handlers for a node's history. Source: tests/data/ironic/README.md section 5.

use apelora_maintenance::json::format_iso;
use apelora_store::HistoryColumn;
use serde_json::{Value, json};

use super::routed_request::RoutedRequest;
use crate::Microversion;
use crate::app::RedactedRecord;
use crate::args::PAGE_MAX;
use crate::error::ApiError;
use crate::maintenance_version::TypedVersion;
use crate::response::{Success, json_text};

const PROJECT_SINCE: Microversion = Microversion::new(113);
const STATE_SINCE: Microversion = Microversion::new(115);

/// Maximum length of a record's `event` text in history lists, in characters. Longer texts are truncated.
const EVENT_MAX: usize = 255;
/// The number of characters kept when a history record's `event` text is truncated.
const EVENT_PREFIX: usize = 251;

/// Handles `GET …/history`.
pub(super) async fn list(call: &RoutedRequest<'_>) -> Result<Success, ApiError> {
    let args = call.request.query();
    args.deny_unknown(&["detail", "limit", "marker", "sort_dir", "sort_key"])?;
    let detail = args.bool("detail")?.unwrap_or(false);
    let marker = args.uuid("marker")?;
    let limit = args.limit(PAGE_MAX)?;
    let direction = args.direction()?;
    let key = args.text("sort_key")?.unwrap_or("created_at");
    let column = key.parse::<HistoryColumn>().map_err(|_| {
        ApiError::bad_request(format!("The sort_key value \"{key}\" is an invalid field for sorting"))
    })?;
    let ident = call.ident()?;
    let page = call.app.history(call.cx, ident, (column, direction), marker, limit).await?;
    let records = page.records.iter().map(|record| record_json(call, &page.node_uuid, record, detail));
    let mut body = json!({});
    body["history"] = records.collect();
    // This `next` link differs from Ironic's on purpose, because Ironic's link does not work.
    if let Some(last) = page.records.last().filter(|_| page.records.len() == limit as usize) {
        let link = format!(
            "{}/v1/nodes/{}/history?sort_key={key}&sort_dir={direction}{}&limit={limit}&marker={}",
            call.base,
            ident.text,
            if detail { "&detail=True" } else { "" },
            last.record().uuid,
        );
        body["next"] = link.into();
    }
    json_text(&body).map(Success::json)
}

/// Handles `GET …/history/{record}`.
pub(super) async fn show(call: &RoutedRequest<'_>) -> Result<Success, ApiError> {
    call.request.query().deny_unknown(&[])?;
    let page = call.app.history_record(call.cx, call.ident()?, call.last_parameter()).await?;
    let redacted = page.records.first().ok_or_else(ApiError::internal)?;
    json_text(&record_json(call, &page.node_uuid, redacted, true)).map(Success::json)
}

/// Converts a record to JSON, with the fields in Ironic's order.
fn record_json(call: &RoutedRequest<'_>, node_uuid: &str, redacted: &RedactedRecord, detail: bool) -> Value {
    let record = redacted.record();
    let created_at = record.created_at.map(format_iso);
    let mut object = json!({"uuid": record.uuid, "created_at": created_at, "severity": record.severity});
    if detail {
        object["event_type"] = json!(record.event_type);
        object["event"] = json!(record.event);
        object["conductor"] = json!(record.conductor);
        object["user"] = json!(record.user);
        // Ironic has no such field, so only a client of typed maintenance gets it.
        if let Some(name) =
            record.user_name.as_deref().filter(|_| TypedVersion::of(call.request) == Ok(TypedVersion::V1_1))
        {
            object["user_name"] = name.into();
        }
        if call.cx.version >= PROJECT_SINCE {
            object["project"] = json!(record.project);
        }
        if call.cx.version >= STATE_SINCE {
            object["state"] = json!(record.state);
            object["target_provision_state"] = json!(record.target_provision_state);
            object["duration_seconds"] = json!(record.duration_seconds);
        }
    } else {
        object["event"] = json!(record.event.as_deref().map(truncate_event));
    }
    let href = format!("{}/v1/nodes/{node_uuid}/history/{}", call.base, record.uuid);
    object["links"] = json!([{"href": href, "rel": "self"}]);
    object
}

fn truncate_event(event: &str) -> String {
    if event.chars().count() <= EVENT_MAX {
        return event.to_owned();
    }
    event.chars().take(EVENT_PREFIX).chain("...".chars()).collect()
}
