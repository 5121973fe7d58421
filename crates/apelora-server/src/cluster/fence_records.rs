//! Handlers that list fence records (`GET /apelora/v1/fence/records`) and show one record or its input.

use apelora_api::{Evidence, FenceRecord, FenceRecords, Reason, RecordWorld};
use apelora_fencing::ids::RecordId;
use apelora_maintenance::json::format_iso;
use apelora_store::{EvidenceRow, FenceRecord as Row, RecordQuery};
use apelora_verdict::secs;
use axum::extract::Path;
use serde_json::Value;
use uuid::Uuid;

use super::extractors::{AllowedRequest, Json, member_name};
use crate::app::{App, store_error};
use crate::args::PAGE_MAX;
use crate::error::ApiError;

const RECORDS: &str = "/apelora/v1/fence/records";

/// Converts a fence record for the response. `evidence` is `None` in lists.
pub(super) fn to_response(row: Row, evidence: Option<Vec<EvidenceRow>>) -> FenceRecord {
    let (epoch, holder) = row.created_by;
    FenceRecord {
        seq: row.seq,
        id: row.id.0.to_string(),
        member: row.member.to_string(),
        incarnation: row.incarnation.0,
        hardware_uuid: row.hardware_uuid,
        status: row.status,
        reason: row.reason.as_deref().map(Reason::of),
        sent: row.sent,
        provider: row.provider,
        target: row.target,
        mapping_sha256: row.mapping_sha256,
        offline_for_secs: secs(row.offline_for),
        members_total: row.members_total,
        members_offline: row.members_offline,
        lease_remaining_secs: secs(row.lease_remaining),
        responder: row.responder.to_string(),
        second: row.second_responder.map(|member| member.to_string()),
        last_online_at: row.last_online_at.map(format_iso),
        last_power_off_at: row.last_power_off_at.map(format_iso),
        epoch: epoch.0,
        holder: holder.0.to_string(),
        adopted_epoch: row.adopted_by.map(|(epoch, _)| epoch.0),
        intent_at: format_iso(row.intent_at),
        permit_at: row.permit_at.map(format_iso),
        adopted_at: row.adopted_at.map(format_iso),
        first_off_at: row.first_off_at.map(format_iso),
        final_at: row.final_at.map(format_iso),
        off_readings: row.readings.0,
        other_readings: row.readings.1,
        evidence: evidence.map(|rows| rows.into_iter().map(evidence_to_response).collect()),
        world: None,
    }
}

fn evidence_to_response(row: EvidenceRow) -> Evidence {
    Evidence {
        at: format_iso(row.at),
        offset_secs: secs(row.offset),
        kind: row.kind,
        reason: Some(Reason::of(&row.outcome)).filter(|reason| reason.sentence.is_some()),
        outcome: row.outcome,
        detail: row.detail,
    }
}

/// Lists fence records, newest first.
#[utoipa::path(
    get,
    path = RECORDS,
    operation_id = "ListFenceRecords",
    params(
        ("member" = Option<String>, Query, description = "Only records of this member"),
        ("open" = Option<String>, Query, description = "`true`: only the record of the power-off that is in progress"),
        ("limit" = Option<String>, Query, description = "Records on a page, 1 to 1000"),
        ("marker" = Option<String>, Query, description = "The seq of the last record of the page before"),
    ),
    responses((status = 200, description = "A page of records", body = FenceRecords))
)]
pub(super) async fn list(call: AllowedRequest) -> Result<Json<FenceRecords>, ApiError> {
    let args = call.request.query();
    args.deny_unknown(&["member", "open", "marker", "limit"])?;
    let member = args.text("member")?.map(member_name).transpose()?;
    let query = RecordQuery {
        member,
        open: args.bool("open")?.unwrap_or(false),
        before: args.seq("marker")?,
        limit: args.limit(PAGE_MAX)?,
    };
    let rows = call.app.store().fence_records(&query).await.map_err(store_error)?;
    let is_full = rows.len() == query.limit as usize;
    let next = rows.last().filter(|_| is_full).map(|last| args.next_page_url(&call.base, RECORDS, last.seq));
    Ok(Json(FenceRecords { records: rows.into_iter().map(|row| to_response(row, None)).collect(), next }))
}

/// Shows a fence record with its evidence and the input of its decision.
#[utoipa::path(
    get,
    path = "/apelora/v1/fence/records/{record}",
    operation_id = "ShowFenceRecord",
    responses((status = 200, description = "The record", body = FenceRecord))
)]
pub(super) async fn show(
    call: AllowedRequest,
    Path(id): Path<String>,
) -> Result<Json<FenceRecord>, ApiError> {
    call.request.query().deny_unknown(&[])?;
    let (row, evidence) = find(&call.app, &id).await?;
    let world = stored_world(&call.app, row.id).await?;
    Ok(Json(FenceRecord { world, ..to_response(row, Some(evidence)) }))
}

/// Shows the input of the decision that opened a fence record.
#[utoipa::path(
    get,
    path = "/apelora/v1/fence/records/{record}/world",
    operation_id = "ShowFenceRecordWorld",
    responses((status = 200, description = "The input, if it is kept", body = RecordWorld))
)]
pub(super) async fn world(
    call: AllowedRequest,
    Path(id): Path<String>,
) -> Result<Json<RecordWorld>, ApiError> {
    call.request.query().deny_unknown(&[])?;
    let (row, _) = find(&call.app, &id).await?;
    let world = stored_world(&call.app, row.id).await?;
    Ok(Json(RecordWorld { record: row.id.0.to_string(), member: row.member.to_string(), world }))
}

async fn stored_world(app: &App, id: RecordId) -> Result<Option<Value>, ApiError> {
    let text = app.store().fence_record_world(id).await.map_err(store_error)?;
    text.as_deref().map(serde_json::from_str).transpose().map_err(|error| {
        tracing::error!(%error, record = %id.0, "the stored input of a decision is not JSON");
        ApiError::internal()
    })
}

async fn find(app: &App, id: &str) -> Result<(Row, Vec<EvidenceRow>), ApiError> {
    let not_found = || ApiError::not_found(format!("Fence record {id} could not be found."));
    let uuid = Uuid::parse_str(id).map_err(|_| not_found())?;
    app.store().fence_record(RecordId(uuid)).await.map_err(store_error)?.ok_or_else(not_found)
}
