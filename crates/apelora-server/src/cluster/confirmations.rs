//! Handlers through which an operator confirms one of these facts about a member:
//!
//! * It is off.
//! * It is hung rather than booting.
//! * It runs none of the instances that were moved away.
//! * It shuts down cleanly.
//! * Its entry in the BMC map is correct again.

use apelora_api::{
    BootEnded, ConfirmOff, ConfirmedOff, Dismiss, Dismissed, EndBoot, RestoreReport, ShortRefusal,
    ShutdownLock, TakeShutdownLock, TrustAgain, Trusted,
};
use apelora_fencing::ReasonCode;
use apelora_fencing::ids::{Incarnation, MemberName};
use apelora_fencing::proof_kind::ProofKind;
use apelora_maintenance::{Authority, NodeFacts, Scope};
use apelora_status::foreign_text::shell_quote;
use apelora_status::text::ReasonText as _;
use apelora_store::{MemberFlag, OffConfirmation, OperatorWriteError};
use axum::extract::Path;
use http::StatusCode;
use serde_json::{Map, Value};
use tracing::{error, info, warn};

use super::extractors::{AllowedRequest, Json, member_name};
use super::members;
use super::snapshot::ClusterSnapshot;
use crate::app::RETRY_AFTER;
use crate::durability::Unconfirmed;
use crate::error::ApiError;
use crate::response::Success;
use crate::{args, authorise};

/// Maximum length, in characters, of the reason that a user gives for a confirmation.
const REASON_MAX: usize = 4_096;

/// Confirms that a member is off.
#[utoipa::path(
    post,
    path = "/apelora/v1/members/{member}/confirm-off",
    operation_id = "ConfirmMemberOff",
    request_body = ConfirmOff,
    responses(
        (status = 200, description = "The member is fenced", body = ConfirmedOff),
        (
            status = 409,
            description = "The confirmation does not apply. The text begins with the reason code: `seen_online`; \
                           `back_online` for another incarnation; `reads_on` if the member's BMC reads On",
        ),
    )
)]
pub(super) async fn confirm_off(
    call: AllowedRequest,
    Path(name): Path<String>,
) -> Result<Json<ConfirmedOff>, ApiError> {
    call.request.query().deny_unknown(&[])?;
    let path_member = member_name(&name)?;
    let body = parse_body(&call, &["member", "incarnation", "reason", "although_it_reads_on"])?;
    let body_member = member_name(string_field(&body, "member")?)?;
    if body_member != path_member {
        return Err(ApiError::bad_request(format!(
            "The body names member {body_member} and the address names {path_member}. Type the name of the member that is off"
        )));
    }
    let incarnation = parse_incarnation(&body)?;
    let reason = parse_reason(&body)?;
    let although_it_reads_on = bool_field(&body, "although_it_reads_on")?;
    let (snapshot, member) = members::find(&call, &name).await?;
    if !although_it_reads_on && let Some(refusal) = conflict_if_running(snapshot, &member, incarnation) {
        return Err(refusal);
    }
    let confirmation =
        OffConfirmation { member, incarnation, reason, although_it_reads_on, actor: authority(&call) };
    let confirmed = match call.app.store().confirm_off(&confirmation, &call.app.stamp()).await {
        Ok(confirmed) => confirmed,
        Err(OperatorWriteError::Refused(code)) => {
            return Err(conflict_error(&confirmation.member, incarnation, code));
        }
        Err(other) => return Err(database_error(&other, &confirmation.member)),
    };
    info!(member = ?confirmation.member.as_str(), incarnation = incarnation.0, user = ?confirmation.actor.user, "a person confirmed a member off");
    let warnings: Vec<String> = confirmed.warnings.iter().map(ToString::to_string).collect();
    for warning in &warnings {
        warn!(member = ?confirmation.member.as_str(), ?warning, "confirmed off");
    }
    Ok(Json(ConfirmedOff {
        member: confirmation.member.to_string(),
        incarnation: incarnation.0,
        proof: ProofKind::Person,
        warnings,
    }))
}

/// Returns a 409 if the member or its BMC shows that the machine is running.
///
/// The store detects two other conflicts: a wrong incarnation, and a member that is Online.
fn conflict_if_running(
    snapshot: &ClusterSnapshot,
    member: &MemberName,
    incarnation: Incarnation,
) -> Option<ApiError> {
    let row = &snapshot.stored_member(member)?.row;
    let evidence = snapshot
        .cluster
        .evidence_of_running(member)
        .filter(|_| !row.online && row.incarnation == incarnation)?;
    let current = snapshot.cluster.describe(member);
    let hint = if current.will_be_switched_off { " No confirmation is needed." } else { "" };
    let warning = format!(
        "Member {member} is not confirmed off: {evidence}. {member}: {}.{hint} If it runs, its instances would run \
         twice and destroy their data. Check the server. Only if you see that it is off",
        current.brief,
    );
    let command = format!("apelora member confirm-off {} --although-it-reads-on", shell_quote(member));
    let code = ReasonCode::ReadsOn.as_str();
    let text = format!("{code}: {warning}, say so with \"although_it_reads_on\": true, or `{command}`");
    let short = ShortRefusal::new(format!(
        "{member} is not confirmed off: {evidence}, so its instances could run twice; only if you see that it is off, run:"
    ));
    let refusal = ApiError::reworded(StatusCode::CONFLICT, text, format!("{warning}, tick the box."));
    Some(refusal.shortened(short.advising(command).with_code(code)))
}

/// Confirms that a member is hung rather than booting. Apelora may then power it off.
#[utoipa::path(
    post,
    path = "/apelora/v1/members/{member}/end-boot",
    operation_id = "EndMemberBoot",
    request_body = EndBoot,
    responses(
        (status = 200, description = "The member does not count as booting", body = BootEnded),
    )
)]
pub(super) async fn end_boot(
    call: AllowedRequest,
    Path(name): Path<String>,
) -> Result<Json<BootEnded>, ApiError> {
    let (member, reason) = member_and_reason(&call, &name).await?;
    let (operator, stamp) = (authority(&call), call.app.stamp());
    let ended = call.app.store().clear_flag(MemberFlag::Booting, &member, &operator, &reason, &stamp).await;
    let was_booting = ended.map_err(|error| database_error(&error, &member))?;
    info!(member = ?member.as_str(), user = ?operator.user, was_booting, "a person says that a member does not boot");
    Ok(Json(BootEnded { member: member.to_string(), was_booting }))
}

/// Confirms that a member runs none of the instances that were moved away. This ends the finding `may_run_twice`.
#[utoipa::path(
    post,
    path = "/apelora/v1/members/{member}/dismiss",
    operation_id = "DismissDoubleRun",
    request_body = Dismiss,
    responses((status = 200, description = "The member does not have the finding", body = Dismissed))
)]
pub(super) async fn dismiss(
    call: AllowedRequest,
    Path(name): Path<String>,
) -> Result<Json<Dismissed>, ApiError> {
    let (member, reason) = member_and_reason(&call, &name).await?;
    let (operator, stamp) = (authority(&call), call.app.stamp());
    let dismissed =
        call.app.store().clear_flag(MemberFlag::DoubleRun, &member, &operator, &reason, &stamp).await;
    let had_finding = dismissed.map_err(|error| database_error(&error, &member))?;
    info!(member = ?member.as_str(), user = ?operator.user, had_finding, "a person says that no instance runs twice");
    Ok(Json(Dismissed { member: member.to_string(), had_finding }))
}

/// Takes or renews the power lock of a member that shuts down cleanly. The lock ends by itself.
#[utoipa::path(
    post,
    path = "/apelora/v1/members/{member}/shutdown-lock",
    operation_id = "TakeShutdownLock",
    request_body = TakeShutdownLock,
    responses((status = 200, description = "The member has a shutdown lock", body = ShutdownLock))
)]
pub(super) async fn take_shutdown_lock(
    call: AllowedRequest,
    Path(name): Path<String>,
) -> Result<Success, ApiError> {
    call.request.query().deny_unknown(&[])?;
    let operator = authority(&call);
    // As for every power lock, no policy file can lower this.
    if operator.scope != Some(Scope::System) {
        return Err(ApiError::forbidden("Only a caller with system scope may take a shutdown lock."));
    }
    if let Some(field) = call.request.strict_object()?.keys().next() {
        return Err(ApiError::bad_request(format!("Unexpected field in the body: {field}; send {{}}")));
    }
    let member = member_name(&name)?;
    let taken = call.app.store().take_shutdown_lock(&member, &operator, &call.app.stamp()).await;
    let lock = taken
        .map_err(|error| database_error(&error, &member))?
        .ok_or_else(|| ApiError::not_found(format!("Member {member} could not be found.")))?;
    info!(member = ?member.as_str(), user = ?operator.user, "a member shuts down");
    Json(ShutdownLock { member: member.to_string(), node_uuid: lock.node_uuid })
        .if_unconfirmed(Unconfirmed::Passes)
}

/// Audits a step of a member that restores itself after its shutdown.
#[utoipa::path(
    post,
    path = "/apelora/v1/members/{member}/restore-report",
    operation_id = "ReportRestore",
    request_body = RestoreReport,
    responses((status = 200, description = "The step is in the audit trail", body = RestoreReport))
)]
pub(super) async fn report_restore(
    call: AllowedRequest,
    Path(name): Path<String>,
) -> Result<Success, ApiError> {
    call.request.query().deny_unknown(&[])?;
    let operator = authority(&call);
    if operator.scope != Some(Scope::System) {
        return Err(ApiError::forbidden("Only a caller with system scope may report a restore."));
    }
    let body = parse_body(&call, &["ended", "reason"])?;
    let report = RestoreReport { ended: bool_field(&body, "ended")?, reason: parse_reason(&body)? };
    let ((_, member), stamp) = (members::find(&call, &name).await?, call.app.stamp());
    let audited =
        call.app.store().audit_restore(&member, (report.ended, &report.reason), &operator, &stamp).await;
    audited.map_err(|error| database_error(&error, &member))?;
    Json(report).if_unconfirmed(Unconfirmed::Passes)
}

/// Marks a member's distrusted BMC as trusted again.
#[utoipa::path(
    post,
    path = "/apelora/v1/members/{member}/trust",
    operation_id = "TrustMember",
    request_body = TrustAgain,
    responses(
        (status = 200, description = "The entry is trusted", body = Trusted),
        (status = 409, description = "The BMC still contradicts the cluster"),
    )
)]
pub(super) async fn trust(call: AllowedRequest, Path(name): Path<String>) -> Result<Json<Trusted>, ApiError> {
    let (member, reason) = member_and_reason(&call, &name).await?;
    let (operator, stamp) = (authority(&call), call.app.stamp());
    let was_distrusted = match call.app.store().trust_bmc(&member, &operator, &reason, &stamp).await {
        Ok(was_distrusted) => was_distrusted,
        Err(OperatorWriteError::Refused(code)) => {
            let text = format!(
                "Member {member} stays distrusted, because its BMC last read Off while it was Online; correct cables, \
                 address or UUID, and repeat this after the worker's next reading, within 15 minutes"
            );
            return Err(ApiError::coded_conflict(code.as_str(), ShortRefusal::new(text)));
        }
        Err(other) => return Err(database_error(&other, &member)),
    };
    info!(member = ?member.as_str(), user = ?operator.user, was_distrusted, "a person trusts the mapping of a member");
    Ok(Json(Trusted { member: member.to_string(), was_distrusted }))
}

/// Returns the caller's authority, which is `system` or none. Unlike nodes, members have no owner or lessee.
pub(super) fn authority(call: &AllowedRequest) -> Authority {
    authorise::authority(&call.caller, &NodeFacts::default())
}

/// Parses the body, which must be a JSON object with only the fields in `allowed`.
pub(super) fn parse_body(call: &AllowedRequest, allowed: &[&str]) -> Result<Map<String, Value>, ApiError> {
    let members = call.request.strict_object()?;
    match members.keys().find(|name| !allowed.contains(&name.as_str())) {
        Some(unknown) => Err(ApiError::bad_request(format!(
            "Unexpected field in the body: {unknown}; it has {}",
            allowed.join(", ")
        ))),
        None => Ok(members),
    }
}

fn string_field<'a>(body: &'a Map<String, Value>, name: &str) -> Result<&'a str, ApiError> {
    match body.get(name) {
        Some(Value::String(text)) => Ok(text),
        Some(_) => Err(ApiError::bad_request(format!("Expected a string for {name}"))),
        None => Err(ApiError::bad_request(format!("Missing mandatory parameter: {name}"))),
    }
}

/// Returns a boolean field. The default is false.
pub(super) fn bool_field(body: &Map<String, Value>, name: &str) -> Result<bool, ApiError> {
    match body.get(name) {
        None => Ok(false),
        Some(Value::Bool(value)) => Ok(*value),
        Some(_) => Err(ApiError::bad_request(format!("Expected true or false for {name}"))),
    }
}

/// Parses the body's `incarnation` field: the member's incarnation as it was shown to the operator.
fn parse_incarnation(body: &Map<String, Value>) -> Result<Incarnation, ApiError> {
    let value = body
        .get("incarnation")
        .ok_or_else(|| ApiError::bad_request("Missing mandatory parameter: incarnation"))?;
    // Incarnations are stored as `i64`, so a larger number cannot be valid.
    let incarnation = value.as_u64().filter(|number| i64::try_from(*number).is_ok());
    incarnation.map(Incarnation).ok_or_else(|| {
        ApiError::bad_request(
            "Expected a whole number for incarnation: the one that was shown with the member",
        )
    })
}

/// Reads a request about the member `name` whose only argument is a reason.
async fn member_and_reason(call: &AllowedRequest, name: &str) -> Result<(MemberName, String), ApiError> {
    call.request.query().deny_unknown(&[])?;
    let reason = parse_reason(&parse_body(call, &["reason"])?)?;
    Ok((members::find(call, name).await?.1, reason))
}

/// Reads and validates the `reason` field of the request body.
pub(super) fn parse_reason(body: &Map<String, Value>) -> Result<String, ApiError> {
    let text = string_field(body, "reason")?.trim();
    let invalid = |problem: &str| ApiError::coded(StatusCode::BAD_REQUEST, "reason", problem);
    // A reason needs at least one letter or digit.
    if !text.chars().any(char::is_alphanumeric) {
        return Err(invalid("say how you know; the reason is written to the audit trail"));
    }
    if text.chars().count() > REASON_MAX {
        return Err(invalid(&format!("at most {REASON_MAX} characters are stored")));
    }
    args::reject_nul("reason", text).map(str::to_owned)
}

/// Creates the 409 for a confirmation that the store refused. The message starts with the reason code, so
/// that programs can parse it.
fn conflict_error(member: &MemberName, incarnation: Incarnation, code: ReasonCode) -> ApiError {
    let (text, cause) = match code {
        ReasonCode::BackOnline => {
            let seen = format!(
                "Member {member} was seen Online again since incarnation {} was shown to you",
                incarnation.0
            );
            (format!("{seen}. Check it again"), format!("{seen}; check it again:"))
        }
        other => (
            format!("Member {member} is not confirmed off: {} {}", other.sentence(), other.remedy()),
            match other {
                ReasonCode::SeenOnline => format!(
                    "{member} is not confirmed off, because it was Online when a worker last read the cluster; if it does \
                     not run, wait until it is listed as Offline:"
                ),
                _ => other.sentence().to_owned(),
            },
        ),
    };
    let short = ShortRefusal::new(cause).advising(format!("apelora member show {}", shell_quote(member)));
    ApiError::coded(StatusCode::CONFLICT, code.as_str(), &text).shortened(short.with_code(code.as_str()))
}

fn database_error(failure: &OperatorWriteError, member: &MemberName) -> ApiError {
    write_error(failure, Some(member))
}

/// Converts the failure of an operator's write. `member` is `None` if the write is about the whole cluster.
pub(super) fn write_error(failure: &OperatorWriteError, member: Option<&MemberName>) -> ApiError {
    match failure {
        OperatorWriteError::Unavailable(cause) => {
            error!(?cause, "the database is not available");
            ApiError::unavailable(failure.to_string(), RETRY_AFTER)
        }
        OperatorWriteError::Unknown(cause) => {
            let name = member.map(MemberName::as_str).unwrap_or_default();
            error!(?cause, member = ?name, "the database did not answer the commit of a confirmation");
            let subject = member.map_or("the status".to_owned(), |member| format!("member {member}"));
            ApiError::resource(
                StatusCode::SERVICE_UNAVAILABLE,
                format!(
                    "The database did not confirm the change. It was made completely or not at all: check {subject} \
                     before you retry"
                ),
            )
        }
        OperatorWriteError::Failed(cause) => {
            error!(?cause, "the database could not make a change");
            ApiError::internal()
        }
        OperatorWriteError::Refused(_) => ApiError::internal(),
    }
}
