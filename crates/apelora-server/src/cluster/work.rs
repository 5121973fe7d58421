//! The safety check for planned maintenance, and the handler of the lock that depends on it.

use std::collections::BTreeSet;
use std::time::Duration;

use apelora_api::{LockIfSafe, ShortRefusal, TakenLock, WorkSafety};
use apelora_fencing::MemberName;
use apelora_maintenance::entry_types::POWER_LOCK;
use apelora_maintenance::{NewEntry, Operation, json};
use apelora_status::condition::ServerState;
use apelora_verdict::{PlannedWork, Quorums};
use axum::extract::Path;

use serde_json::{Map, Value};
use tokio::time::{Instant, sleep};

use super::confirmations::{bool_field, parse_body, parse_reason};
use super::extractors::{AllowedRequest, Json};
use super::members;
use super::snapshot::ClusterSnapshot;
use crate::Microversion;
use crate::app::{App, RequestContext, binding_remedy};
use crate::authorise::{self, authorise};
use crate::durability::Unconfirmed;
use crate::error::ApiError;
use crate::request_pipeline::with_own_deadline;
use crate::response::Success;

/// How long a conditional lock waits for the leader's next pass.
const PASS_WAIT: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Checks planned maintenance of the member `name` by `user`.
pub(super) fn safety(snapshot: &ClusterSnapshot, name: &MemberName, user: &str) -> Option<WorkSafety> {
    with_work(snapshot, name, |work| work.check(user))
}

fn with_work<T>(
    snapshot: &ClusterSnapshot,
    name: &MemberName,
    check: impl FnOnce(PlannedWork<'_>) -> T,
) -> Option<T> {
    let all = members::all(snapshot);
    let member = all.iter().find(|member| member.name == name.as_str())?;
    Some(check(PlannedWork {
        member,
        all: &all,
        leader: &snapshot.cluster.leader(),
        quorums: &snapshot.judge(Quorums::of),
    }))
}

/// Takes a power lock only if work on the member is safe, and no member is locked, evacuated or offline.
///
/// It waits for the leader's next pass, which takes about 5 s. Of two requests at the same time, at most one succeeds.
/// The caller must also be allowed to see the members.
#[utoipa::path(
    post,
    path = "/apelora/v1/members/{member}/lock-if-safe",
    operation_id = "LockMemberIfSafe",
    request_body = LockIfSafe,
    responses(
        (status = 200, description = "The member is locked", body = TakenLock),
        (status = 409, description = "Nothing was changed. The text begins with `not_safe` if there are objections, and with `not_checked` if the leader has stopped meanwhile"),
    )
)]
pub(super) async fn lock_if_safe(
    call: AllowedRequest,
    Path(name): Path<String>,
) -> Result<Success, ApiError> {
    authorise(&call.caller, authorise::MEMBER_GET, None)?;
    authorise(&call.caller, call.access.rule, None)?;
    call.request.query().deny_unknown(&[])?;
    if !call.versions.typed_maintenance {
        return Err(ApiError::conflict(
            "This server has typed maintenance disabled, so it takes no power lock",
        ));
    }
    let operation = parse_lock(&parse_body(&call, &["reason", "until", "evacuated"])?)?;
    let (snapshot, member) = safe_snapshot(&call.app, &name).await?;
    let own = snapshot.node(&member).cloned().unwrap_or_default();
    let Some(node) = &own.node else {
        let remedy = with_own_deadline(binding_remedy(call.app.store(), &member, &own)).await?;
        return Err(ApiError::conflict(format!(
            "{member} has no node, and the lock is an entry of the node. {remedy}"
        )));
    };

    // The snapshot may be older than a lock, so the transaction checks the locks again.
    let require_no_lock = |locked: &BTreeSet<MemberName>| {
        let is_member =
            |name: &&MemberName| snapshot.cluster.condition(name).state() != ServerState::NotAMember;
        let other = locked.iter().find(is_member);
        other.map_or(Ok(()), |other| Err(not_safe(&format!("{other} has just been locked."))))
    };
    let cx = RequestContext { caller: &call.caller, rule: call.access.rule, version: Microversion::MAX };
    let entry =
        with_own_deadline(call.app.add_lock_exclusively(cx, &node.uuid, &operation, require_no_lock)).await?;
    Json(TakenLock {
        member: member.to_string(),
        node_uuid: node.uuid.clone(),
        entry_uuid: entry.uuid.to_string(),
    })
    .if_unconfirmed(Unconfirmed::Warns)
}

/// Returns a snapshot without objections, from a pass that began after this call. So it shows a crash of seconds ago.
async fn safe_snapshot(app: &App, name: &str) -> Result<(ClusterSnapshot, MemberName), ApiError> {
    let began = Instant::now();
    loop {
        let waited = began.elapsed();
        let snapshot = with_own_deadline(app.snapshot()).await?;
        let member = members::known_name(&snapshot, name)?;
        let is_fresh = snapshot.cluster.list_age().is_some_and(|age| age < waited);
        let has_lost_leader = waited >= POLL_INTERVAL && !snapshot.cluster.leader().sees_members();
        if has_lost_leader || (waited >= PASS_WAIT && !is_fresh) {
            let text = "NOT checked: the other servers, because the leader has stopped reporting. See `apelora status`.";
            return Err(ApiError::coded_conflict(LockIfSafe::NOT_CHECKED, ShortRefusal::new(text)));
        }
        let objections =
            with_work(&snapshot, &member, |work| work.objections_to_conditional_lock()).unwrap_or_default();
        if !objections.is_empty() {
            return Err(not_safe(&Vec::from_iter(objections.into_iter().map(|it| it.sentence)).join(" ")));
        } else if is_fresh {
            return Ok((snapshot, member));
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn not_safe(objections: &str) -> ApiError {
    ApiError::coded_conflict("not_safe", ShortRefusal::new(objections))
}

/// The planner checks the planned end.
fn parse_lock(body: &Map<String, Value>) -> Result<Operation, ApiError> {
    let mut extra = Map::new();
    extra.extend(
        body.get("until").filter(|until| !until.is_null()).map(|until| ("until".to_owned(), until.clone())),
    );
    extra.extend(bool_field(body, "evacuated")?.then(|| ("evacuated".to_owned(), Value::from(true))));
    Ok(Operation::Add(NewEntry {
        entry_type: POWER_LOCK.to_owned(),
        reason: Some(parse_reason(body)?),
        extra: Some(json::to_string(&extra).map_err(|_| ApiError::internal())?),
        ..NewEntry::default()
    }))
}
