//! Handlers for members: the list, a single member, and the latest decision with its input.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use apelora_api::{
    Check, Explanation, GuardOutcome, Instance, InstanceCounts, MapEntry, Member, MemberDetail,
    MemberVerdict, Members, OpenFenceRecord, PowerLock, Proof, Reason, Recovery, ReportedPower, StoredProof,
};
use apelora_fencing::ids::MemberName;
use apelora_maintenance::json::format_iso;
use apelora_status::document::MemberStatus;
use apelora_status::instance::PlanKind;
use apelora_status::text::Describe as _;
use apelora_store::{EntryWithNode, ProofDetails, ProofQuery, RecordQuery, StoredInstance, StoredRecovery};
use apelora_verdict::secs;
use axum::extract::Path;
use serde_json::Value;

use super::extractors::{AllowedRequest, Json, member_name};
use super::snapshot::ClusterSnapshot;
use super::{fence_records, work};
use crate::app::{App, binding_remedy, store_error};
use crate::error::ApiError;

/// How many recent fence records and proofs a member's details include.
const RECENT_LIMIT: u32 = 5;

/// Lists the cluster's members and the condition of each.
#[utoipa::path(
    get,
    path = "/apelora/v1/members",
    operation_id = "ListMembers",
    responses((status = 200, description = "The members", body = Members))
)]
pub(super) async fn list(call: AllowedRequest) -> Result<Json<Members>, ApiError> {
    call.request.query().deny_unknown(&[])?;
    let snapshot = call.snapshot().await?;
    Ok(Json(Members {
        leader: snapshot.cluster.leader(),
        map: snapshot.cluster.map(),
        members: all(snapshot),
    }))
}

impl App {
    /// Returns a fingerprint of the members' state. The mere passing of time does not change it.
    ///
    /// # Errors
    /// Fails only on a database error.
    pub(crate) async fn members_fingerprint(&self) -> Result<u64, ApiError> {
        let snapshot = self.snapshot().await?;
        let mut hasher = DefaultHasher::new();
        (snapshot.cluster.has_leader(), snapshot.cluster.is_current()).hash(&mut hasher);
        let status = snapshot.status();
        status.headline.hash(&mut hasher);
        status.findings.iter().for_each(|finding| finding.sentence.hash(&mut hasher));
        for lease in status.servers.iter().filter_map(|server| server.network_lease.as_ref()) {
            (&lease.clause, lease.valve, lease.is_released, &lease.unheard).hash(&mut hasher);
        }
        for name in snapshot.cluster.member_names() {
            (snapshot.cluster.describe(name).sentence, snapshot.cluster.cluster_status(name))
                .hash(&mut hasher);
            for instance in snapshot.cluster.verdict(name).iter().flat_map(|verdict| &verdict.instances) {
                (&instance.name, instance.sentence()).hash(&mut hasher);
            }
            name.as_str().hash(&mut hasher);
        }
        Ok(hasher.finish())
    }
}

/// Shows a member with its guards, proofs, latest fence records and instances.
#[utoipa::path(
    get,
    path = "/apelora/v1/members/{member}",
    operation_id = "ShowMember",
    responses((status = 200, description = "The member", body = MemberDetail))
)]
pub(super) async fn show(
    call: AllowedRequest,
    Path(name): Path<String>,
) -> Result<Json<MemberDetail>, ApiError> {
    call.request.query().deny_unknown(&[])?;
    let (snapshot, name) = find(&call, &name).await?;
    let detail = member_detail(&call.app, snapshot, &name).await?;
    Ok(Json(MemberDetail { work_safety: work::safety(snapshot, &name, &call.caller.user), ..detail }))
}

/// Shows the latest decision about a member with its complete input.
#[utoipa::path(
    get,
    path = "/apelora/v1/members/{member}/explain",
    operation_id = "ExplainMember",
    responses((status = 200, description = "The input and the decision", body = Explanation))
)]
pub(super) async fn explain(
    call: AllowedRequest,
    Path(name): Path<String>,
) -> Result<Json<Explanation>, ApiError> {
    call.request.query().deny_unknown(&[])?;
    let (snapshot, name) = find(&call, &name).await?;
    Ok(Json(Explanation {
        leader: snapshot.cluster.leader(),
        member: name.to_string(),
        condition: snapshot.cluster.describe(&name),
        judged: last_verdict(snapshot, &name),
        guards: guards(snapshot, &name),
        network_lease: snapshot.cluster.network_lease(&name),
        world: snapshot.cluster.world().map(|world| serde_json::json!(world)),
    }))
}

/// Returns the request's snapshot, and the member in it.
pub(super) async fn find<'a>(
    call: &'a AllowedRequest,
    name: &str,
) -> Result<(&'a ClusterSnapshot, MemberName), ApiError> {
    let snapshot = call.snapshot().await?;
    Ok((snapshot, known_name(snapshot, name)?))
}

pub(super) fn known_name(snapshot: &ClusterSnapshot, name: &str) -> Result<MemberName, ApiError> {
    let name = member_name(name)?;
    let names = snapshot.cluster.member_names();
    if names.contains(&name) {
        return Ok(name);
    }
    let hint = similar_name(names, &name).map(|known| format!(" Did you mean {known}?")).unwrap_or_default();
    Err(ApiError::not_found(format!("Member {name} could not be found.{hint}")))
}

/// Finds the member that somebody means who types its name in capitals, or with its domain.
pub(super) fn similar_name<'a>(
    names: impl IntoIterator<Item = &'a MemberName>,
    typed: &MemberName,
) -> Option<&'a MemberName> {
    let host = |name: &MemberName| name.as_str().split('.').next().unwrap_or_default().to_lowercase();
    names.into_iter().find(|known| host(known) == host(typed))
}

pub(super) fn all(snapshot: &ClusterSnapshot) -> Vec<Member> {
    snapshot.cluster.member_names().into_iter().map(|name| member(snapshot, name)).collect()
}

fn member(snapshot: &ClusterSnapshot, name: &MemberName) -> Member {
    let (stored, verdict) = (snapshot.stored_member(name), snapshot.cluster.verdict(name));
    let row = stored.map(|stored| stored.row.clone()).unwrap_or_default();
    Member {
        name: name.to_string(),
        condition: snapshot.cluster.describe(name),
        status: snapshot.cluster.cluster_status(name).filter(|_| snapshot.cluster.is_current()),
        action: verdict.filter(|_| snapshot.cluster.is_current()).map(|verdict| verdict.action),
        last_judged: last_verdict(snapshot, name),
        incarnation: row.incarnation.0,
        online: row.online,
        unresponsive: snapshot.cluster.is_current() && verdict.is_some_and(|it| it.has_stopped_answering),
        last_online_secs: row.last_online.map(secs),
        fenced: row.is_proven_off(),
        proof: stored.and_then(|stored| stored.proof.as_ref()).map(|proof| Proof {
            kind: proof.kind,
            incarnation: proof.incarnation.0,
            age_secs: secs(proof.age),
            stands: row.is_proven_off(),
            recovery_started: proof.recovery_started,
        }),
        in_progress: snapshot
            .open_record(name)
            .map(|open| OpenFenceRecord { id: open.id.0.to_string(), status: open.status }),
        provider: snapshot.cluster.map_entry(name).map(|entry| entry.provider),
        check: check(snapshot, verdict),
        power: power(snapshot, verdict),
        distrusted: row.distrusted,
        held: row.is_locked(),
        shutdown_lock_secs: row.shutdown_lock.map(secs),
        power_locks: snapshot.power_locks(name).iter().map(|lock| power_lock(snapshot, lock)).collect(),
        node_uuid: node_uuid(snapshot, name),
        instances: counts(verdict),
        protected_by: snapshot
            .status()
            .server(name.as_str())
            .map(|it| it.protected_by.clone())
            .unwrap_or_default(),
        network_lease: snapshot.cluster.network_lease(name),
    }
}

fn node_uuid(snapshot: &ClusterSnapshot, name: &MemberName) -> Option<String> {
    Some(snapshot.node(name)?.node.as_ref()?.uuid.clone())
}

fn power_lock(snapshot: &ClusterSnapshot, lock: &EntryWithNode) -> PowerLock {
    let EntryWithNode { node, entry } = lock;
    PowerLock {
        entry_uuid: entry.uuid.to_string(),
        node_uuid: node.uuid.clone(),
        reason: entry.reason.clone(),
        asserted_by: entry.asserted_by.clone(),
        asserted_by_name: entry.asserted_by_name.clone(),
        asserted_at: format_iso(entry.asserted_at),
        until: entry.planned_end().map(format_iso),
        overdue: snapshot.is_overdue(lock),
        evacuated: entry.has_evacuated(),
        shutdown: entry.is_shutdown_lock(),
    }
}

fn check(snapshot: &ClusterSnapshot, verdict: Option<&MemberStatus>) -> Option<Check> {
    let check = verdict?.check.as_ref()?;
    Some(Check {
        age_secs: secs(snapshot.cluster.current_age(check.age_ms)?),
        good: check.reason.is_none(),
        reason: check.reason.map(|reason| Reason::of(reason.as_str())),
        detail: check.detail.clone(),
    })
}

fn power(snapshot: &ClusterSnapshot, verdict: Option<&MemberStatus>) -> Option<ReportedPower> {
    let reading = verdict?.power.as_ref()?;
    Some(ReportedPower {
        age_secs: secs(snapshot.cluster.current_age(reading.age_ms)?),
        state: reading.state,
    })
}

fn counts(verdict: Option<&MemberStatus>) -> InstanceCounts {
    let mut counts = InstanceCounts::default();
    for instance in verdict.iter().flat_map(|verdict| &verdict.instances) {
        match instance.plan {
            PlanKind::Restart => counts.restart += 1,
            PlanKind::Move => counts.moved += 1,
            _ => counts.stay += 1,
        }
    }
    counts
}

fn last_verdict(snapshot: &ClusterSnapshot, name: &MemberName) -> Option<MemberVerdict> {
    let verdict = snapshot.cluster.verdict(name)?;
    let mut reasons = Vec::new();
    for reason in verdict.guards.iter().filter_map(|guard| guard.refusal) {
        if !reasons.contains(&reason) {
            reasons.push(reason);
        }
    }
    Some(MemberVerdict {
        age_secs: secs(snapshot.cluster.pass_age()?),
        status: snapshot.cluster.cluster_status(name),
        action: verdict.action,
        sentence: verdict.decision(),
        reasons,
    })
}

fn guards(snapshot: &ClusterSnapshot, name: &MemberName) -> Vec<GuardOutcome> {
    snapshot
        .cluster
        .verdict(name)
        .iter()
        .flat_map(|verdict| verdict.guards.iter().map(|guard| GuardOutcome::new(name.as_str(), guard)))
        .collect()
}

async fn member_detail(
    app: &App,
    snapshot: &ClusterSnapshot,
    name: &MemberName,
) -> Result<MemberDetail, ApiError> {
    let store = app.store();
    let query = ProofQuery { member: Some(name.clone()), limit: RECENT_LIMIT, ..ProofQuery::default() };
    let proofs = store.proofs(&query).await.map_err(store_error)?;
    let query = RecordQuery { member: Some(name.clone()), limit: RECENT_LIMIT, ..RecordQuery::default() };
    let mut records = Vec::new();
    for row in store.fence_records(&query).await.map_err(store_error)? {
        // Read the record again with its evidence. Records are never deleted.
        if let Some((row, evidence)) = store.fence_record(row.id).await.map_err(store_error)? {
            records.push(fence_records::to_response(row, Some(evidence)));
        }
    }
    let first_attempt = match snapshot.stored_member(name) {
        Some(stored) => store.first_fence_record(name, stored.row.incarnation).await.map_err(store_error)?,
        None => None,
    };
    let recoveries = store.recoveries(Some(name)).await.map_err(store_error)?;
    let inventory = store.inventory_of(Some(name)).await.map_err(store_error)?;
    let own = snapshot.node(name).cloned().unwrap_or_default();
    let node_remedy = match own.node {
        Some(_) => None,
        None => Some(binding_remedy(store, name, &own).await?),
    };
    Ok(MemberDetail {
        leader: snapshot.cluster.leader(),
        member: member(snapshot, name),
        node_uuid: node_uuid(snapshot, name),
        hardware_uuid: snapshot.node(name).and_then(|node| node.hardware_uuid.clone()),
        named_node_uuid: snapshot.node(name).and_then(|node| node.mapped_uuid.clone()),
        node_remedy,
        mapped: snapshot.cluster.map_entry(name).map(MapEntry::from),
        guards: guards(snapshot, name),
        proofs: proofs.iter().map(proof).collect(),
        records,
        first_attempt_at: first_attempt.map(|record| format_iso(record.intent_at)),
        instances: instances(snapshot, name, &recoveries, &inventory),
        work_safety: None,
    })
}

fn proof(row: &ProofDetails) -> StoredProof {
    StoredProof {
        id: row.id.to_string(),
        kind: row.kind,
        incarnation: row.incarnation.0,
        at: format_iso(row.at),
        age_secs: secs(row.age),
        record: row.record.map(|record| record.0.to_string()),
        evidence: serde_json::from_str::<Value>(&row.evidence).ok(),
        recovery_started: row.recovery_started,
        voided: row.voided,
    }
}

/// Lists the member's instances, merged from three sources in this order:
///
/// 1. the restart plan in the leader's status document;
/// 2. stored restarts that the status document no longer lists;
/// 3. the inventory.
fn instances(
    snapshot: &ClusterSnapshot,
    name: &MemberName,
    recoveries: &[StoredRecovery],
    inventory: &[StoredInstance],
) -> Vec<Instance> {
    let planned =
        snapshot.cluster.verdict(name).map(|verdict| verdict.instances.as_slice()).unwrap_or_default();
    // Only the verdict knows whether a plan would be carried out.
    let judged = snapshot.judge(|facts| apelora_verdict::instances(facts, Some(name))).instances;
    let outlooks: BTreeMap<_, _> =
        judged.iter().map(|it| ((&it.project, &it.name), it.sentence.as_str())).collect();
    let mut merged: Vec<Instance> = planned
        .iter()
        .map(|item| Instance {
            project: item.project.clone(),
            name: item.name.clone(),
            plan: Some(item.plan),
            target: item.target.as_ref().map(ToString::to_string),
            sentence: match outlooks.get(&(&item.project, &item.name)) {
                Some(&outlook) if item.step.is_none() => outlook.to_owned(),
                _ => item.sentence(),
            },
            recovery: None,
        })
        .collect();
    // The oldest rows come first, so an instance's latest restart overwrites those of earlier incarnations.
    for stored in recoveries {
        let row = &stored.row;
        let recovery = Recovery {
            incarnation: row.incarnation.0,
            step: row.step,
            attempts: row.attempts,
            left_stopped: !row.start,
            target: row.target.as_ref().map(ToString::to_string),
            detail: row.detail.describe(),
        };
        match merged.iter_mut().find(|item| item.project == row.project && item.name == row.instance) {
            Some(item) => item.recovery = Some(recovery),
            None => merged.push(Instance {
                project: row.project.clone(),
                name: row.instance.clone(),
                plan: None,
                target: recovery.target.clone(),
                sentence: row.detail.describe(),
                recovery: Some(recovery),
            }),
        }
    }
    for stored in inventory.iter().filter(|stored| stored.instance.member == *name) {
        let instance = &stored.instance;
        if !merged.iter().any(|item| item.project == instance.project && item.name == instance.name) {
            merged.push(Instance {
                project: instance.project.clone(),
                name: instance.name.clone(),
                plan: None,
                target: None,
                sentence: "It ran here when the member was last healthy. There is no plan for it yet."
                    .to_owned(),
                recovery: None,
            });
        }
    }
    merged
}
