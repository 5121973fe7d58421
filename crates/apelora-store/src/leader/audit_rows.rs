//! Builds the leader's audit rows.

use apelora_fencing::identity::IdentityMatch;
use apelora_fencing::ids::{Epoch, HolderId, MemberName};
use apelora_fencing::proof::{OffOrigin, PowerOffProof};
use apelora_fencing::proof_kind::ProofKind;
use apelora_fencing::write::{
    AuditAction, AuditRow, AuditedRefusal, FinalRecord, GuardValues, ProofSource, RecordOutcome,
};
use apelora_fencing::{ReasonCode, Way};
use apelora_maintenance::Authority;
use apelora_maintenance::json::format_iso;
use apelora_status::text::ReasonText as _;
use apelora_status::text::{ProofText, with_bar_refusal};
use serde_json::{Value, json};
use time::PrimitiveDateTime;
use uuid::Uuid;

use super::evidence::{self, NewEvidence};
use super::fence_record::StoredRecord;
use super::member::lease_json;
use super::transaction::to_i64;
use crate::engine::DbTime;
use crate::table::audit::NewAuditRow;

/// The user name of the worker in the audit trail.
pub(super) const WORKER_USER: &str = "system:worker";

/// Maximum number of instances listed in an audit row.
const INSTANCES_MAX: usize = 500;

/// The leader's identity in audit rows.
#[derive(Debug, Clone)]
pub(super) struct LeaderIdentity {
    pub(super) epoch: Epoch,
    pub(super) holder: HolderId,
    pub(super) host: String,
}

/// Additional data that is stored with an [`AuditRow`].
#[derive(Debug, Clone, Default)]
pub(super) struct AuditDetails {
    pub(super) summary: String,
    pub(super) evidence: Value,
    pub(super) hardware_uuid: Option<String>,
    /// The node's uuid and name.
    pub(super) node: (Option<String>, Option<String>),
    /// The outcome to store if the [`AuditRow`] does not specify one.
    pub(super) outcome: Option<RecordOutcome>,
    /// Whether the event only repeats earlier rows, and so gets none.
    pub(super) is_left_out: bool,
}

impl AuditDetails {
    /// Creates the details of an event, with its default summary.
    pub(super) fn new(event: &AuditRow, evidence: Value) -> Self {
        Self { summary: summary(event), evidence, ..Self::default() }
    }
}

impl LeaderIdentity {
    /// Returns the leader's epoch and holder id.
    pub(super) fn author(&self) -> (Epoch, HolderId) {
        (self.epoch, self.holder)
    }

    /// Converts an audit event from `apelora_fencing` to a row of the audit table.
    pub(super) fn row(
        &self,
        uuid: Uuid,
        at: PrimitiveDateTime,
        event: &AuditRow,
        details: AuditDetails,
    ) -> NewAuditRow {
        let details = AuditDetails { outcome: event.outcome.or(details.outcome), ..details };
        let row = self.row_for_action(uuid, at, event.action.as_str(), &event.member, details);
        NewAuditRow { reason_code: event.reason.map(ReasonCode::as_str), ..row }
    }

    /// Creates an audit row for any action name, including names that `apelora_fencing` does not define.
    pub(super) fn row_for_action(
        &self,
        uuid: Uuid,
        at: PrimitiveDateTime,
        action: &'static str,
        member: &MemberName,
        details: AuditDetails,
    ) -> NewAuditRow {
        let mut evidence = details.evidence;
        if let Value::Object(evidence) = &mut evidence {
            evidence.insert("epoch".to_owned(), self.epoch.0.into());
            evidence.insert("holder".to_owned(), self.holder.0.to_string().into());
            evidence.insert("host".to_owned(), self.host.as_str().into());
        }
        NewAuditRow {
            epoch: Some(to_i64(self.epoch.0)),
            outcome: details.outcome.unwrap_or(RecordOutcome::Success),
            node_uuid: details.node.0,
            node_name: details.node.1,
            member: Some(member.as_str().to_owned()),
            hardware_uuid: details.hardware_uuid,
            summary: details.summary,
            evidence: evidence.to_string(),
            ..NewAuditRow::new(uuid, at, &Authority::service(WORKER_USER), action)
        }
    }
}

/// Converts a time to JSON, for the evidence of an audit row.
pub(super) fn time_json(at: Option<DbTime>) -> Value {
    at.map_or(Value::Null, |at| format_iso(at.utc()).into())
}

fn seconds_json(duration: std::time::Duration) -> Value {
    json!(duration.as_millis() as f64 / 1_000.0)
}

fn guards_json(values: &GuardValues) -> Value {
    json!({
        "offline_s": seconds_json(values.offline_for),
        "members_total": values.members_total,
        "members_offline": values.members_offline,
        "lease_remaining_s": seconds_json(values.lease_remaining),
    })
}

/// Returns the audit details of a power-off that was refused before a fence record was opened.
pub(super) fn refusal_details(refusal: &AuditedRefusal) -> AuditDetails {
    let reasons: Vec<Value> = refusal
        .reasons
        .iter()
        .map(|code| json!({ "reason": code.as_str(), "sentence": code.sentence(), "remedy": code.remedy() }))
        .collect();
    let sentence = refusal.reasons.first().map_or("", |reason| reason.sentence());
    AuditDetails {
        summary: with_bar_refusal(format!("{} is not powered off. {sentence}", refusal.member), refusal),
        evidence: json!({
            "reasons": reasons,
            "bar_reason": refusal.bar.map(ReasonCode::as_str),
            "guards": guards_json(&refusal.guard_values),
            "sent": false,
        }),
        ..AuditDetails::default()
    }
}

/// Returns the base time for a record's evidence. Each item's timestamp is `base + offset`.
///
/// The base is normally when the record was opened, or taken over by a new leader. Offsets are measured from
/// a slightly earlier moment, so a timestamp could end up after `now`. In that case an earlier base is
/// returned.
pub(super) fn evidence_base(record: &StoredRecord, final_record: &FinalRecord, now: DbTime) -> DbTime {
    let base = record.times.adopted.unwrap_or(record.times.intent);
    let elapsed = final_record.evidence.iter().map(|item| item.offset).max().unwrap_or_default();
    base.min(now.before(elapsed))
}

/// Returns the times of the two Off readings that prove the power-off. `now` is when the record is closed.
pub(super) fn off_times(
    record: &StoredRecord,
    final_record: &FinalRecord,
    now: DbTime,
) -> Option<(DbTime, DbTime)> {
    let (first, second) = evidence::off_readings(final_record.proof.as_ref()?, &final_record.evidence)?;
    let base = evidence_base(record, final_record, now);
    Some((base.after(first), base.after(second)))
}

/// Returns the audit details of a closed fence record.
pub(super) fn final_details(
    record: &StoredRecord,
    final_record: &FinalRecord,
    event: &AuditRow,
    now: DbTime,
    instances: &[String],
) -> AuditDetails {
    let row = &record.row;
    let sentence = event.reason.map_or("", ReasonCode::sentence);
    let member = &row.member;
    let summary = match (row.way, event.outcome.unwrap_or(RecordOutcome::Refused)) {
        (Way::Bar, RecordOutcome::Success) => format!("The bar of {member} succeeded. {sentence}"),
        (Way::Bar, RecordOutcome::Failed) => {
            format!("The bar of {member} was sent, and gave no proof. {sentence}")
        }
        (Way::Bar, RecordOutcome::Refused) => format!("{member} was not barred. {sentence}"),
        (Way::PowerOff, RecordOutcome::Success) => format!("{member} is fenced by its BMC. {sentence}"),
        (Way::PowerOff, RecordOutcome::Failed) => format!("The power-off of {member} failed. {sentence}"),
        (Way::PowerOff, RecordOutcome::Refused) => format!("{member} was not powered off. {sentence}"),
    };
    let off = off_times(record, final_record, now);
    let (off_readings, other_readings) = evidence::count_readings(&final_record.evidence);
    let observations: Vec<Value> = final_record
        .evidence
        .iter()
        .map(NewEvidence::new)
        .map(|item| {
            json!({
                "offset_s": seconds_json(item.offset), "kind": item.kind, "outcome": item.outcome, "detail": item.detail,
            })
        })
        .collect();
    AuditDetails {
        summary,
        hardware_uuid: row.hardware_uuid.clone(),
        evidence: json!({
            "record": row.id.0.to_string(),
            "member": row.member.as_str(),
            "incarnation": row.incarnation.0,
            "hardware_uuid": row.hardware_uuid,
            "provider": row.provider,
            "target": row.target,
            "mapping_sha256": row.mapping_sha256,
            "made_by": leader_json(row.created_by),
            "adopted_by": row.adopted_by.map(leader_json),
            "sent": final_record.sent,
            "already_off": final_record.reason == ReasonCode::AlreadyOff,
            "guards": {
                "offline_s": seconds_json(row.offline_for),
                "members_total": row.members_total,
                "members_offline": row.members_offline,
                "lease_remaining_s": seconds_json(row.lease_remaining),
                "last_power_off_at": time_json(record.times.last_power_off),
                "last_online_at": time_json(record.times.last_online),
                "responder": row.responder.as_str(),
                "second": row.second_responder.as_ref().map(MemberName::as_str),
            },
            "times": {
                "intent_at": time_json(Some(record.times.intent)),
                "adopted_at": time_json(record.times.adopted),
                "permit_at": time_json(record.times.permit),
                "send_at": if final_record.sent { time_json(record.times.send) } else { Value::Null },
                "first_off_at": time_json(off.map(|(first, _)| first)),
                "second_off_at": time_json(off.map(|(_, second)| second)),
                "final_at": time_json(Some(now)),
            },
            "readings": { "off": off_readings, "other": other_readings },
            "seen": observations,
            "instances": instances.iter().take(INSTANCES_MAX).collect::<Vec<_>>(),
            "instances_total": instances.len(),
        }),
        ..AuditDetails::default()
    }
}

fn leader_json((epoch, holder): (Epoch, HolderId)) -> Value {
    json!({ "epoch": epoch.0, "holder": holder.0.to_string() })
}

/// Returns the evidence of a proof that is based on BMC readings, as JSON.
pub(super) fn power_off_json(proof: &PowerOffProof) -> Value {
    let (first, second) = proof.readings();
    json!({
        "ground": match proof.origin() {
            OffOrigin::Sent(_) => "sent",
            OffOrigin::Watched => "watched",
        },
        "readings_apart_s": seconds_json(second.since(first)),
        "matched": match proof.matched() {
            IdentityMatch::Uuid(uuid, order) => json!({ "uuid": uuid.to_string(), "byte_order": order }),
            IdentityMatch::LabName(name) => json!({ "lab_name": name }),
        },
    })
}

/// Returns a proof's evidence as JSON, and the server's hardware UUID if the proof includes it.
///
/// Used for proofs that needed no power-off.
pub(super) fn source_json(source: &ProofSource) -> (Value, Option<String>) {
    match source {
        ProofSource::Watched(proof) => {
            let uuid = match proof.matched() {
                IdentityMatch::Uuid(uuid, _) => Some(uuid.to_string()),
                IdentityMatch::LabName(_) => None,
            };
            (power_off_json(proof), uuid)
        }
        ProofSource::CutOff { boot } => (json!({ "boot": boot }), None),
        ProofSource::LeaseDead(proof) => {
            let lockspaces: Vec<Value> = proof
                .evidence()
                .iter()
                .map(|e| {
                    let mut lease = lease_json(&e.lease);
                    lease["timestamp"] = e.timestamp.into();
                    lease["unchanged_s"] = e.unchanged_s.into();
                    lease
                })
                .collect();
            (json!({ "lockspaces": lockspaces }), None)
        }
    }
}

/// Returns the audit summary for a member that has just been proven off.
pub(super) fn fenced_summary(member: &MemberName, kind: ProofKind) -> String {
    let rules = kind.rules();
    if rules.stops_everything {
        format!(
            "{member} is fenced: {}. Its instances may be restarted on other servers.",
            ProofText::of(kind).evidence
        )
    } else {
        format!(
            "{member} is fenced (network lease), and may still have power: {}. The instances that the lease isolates may be \
             restarted on other servers.",
            ProofText::of(kind).evidence
        )
    }
}

/// Returns the default audit summary of `event`.
pub(super) fn summary(event: &AuditRow) -> String {
    let member = &event.member;
    match (event.action, event.reason) {
        (AuditAction::Returned, _) => {
            format!("{member} is Online again; the proof that it was off has ended.")
        }
        (AuditAction::ProofLapsed, _) => {
            format!("{member} must be fenced again: no heartbeat shows whether it ran since its proof.")
        }
        (AuditAction::ProofWithdrawn, Some(ReasonCode::AnotherFellSilent)) => {
            format!("{member} is no longer fenced. {}", ReasonCode::AnotherFellSilent.sentence())
        }
        (AuditAction::ProofWithdrawn, Some(ReasonCode::NewBoot)) => {
            format!("{member} has rebooted, and is no longer fenced.")
        }
        (AuditAction::ProofWithdrawn, Some(ReasonCode::OutlivedLease)) => {
            format!(
                "{member} is no longer fenced by its network lease. {}",
                ReasonCode::OutlivedLease.sentence()
            )
        }
        (AuditAction::BarPermitted, _) => format!(
            "{member} is fenced, so its boot may be barred: if it still runs, it will send nothing, and reboot."
        ),
        (AuditAction::ProofWithdrawn, _) => {
            format!("{member} reads On: it was powered on again, and is no longer fenced.")
        }
        (AuditAction::BmcChecked, Some(reason)) => {
            format!("The BMC of {member} was checked. {}", reason.sentence())
        }
        (AuditAction::BmcChecked, None) => format!("The BMC of {member} was checked."),
        (AuditAction::BmcDistrusted, _) => {
            format!("The BMC map's entry of {member} is distrusted. {}", ReasonCode::Distrusted.sentence())
        }
        (AuditAction::MayRunTwice, _) => format!(
            "{member} is back and has shown no boot: it may still run instances that were moved away."
        ),
        (AuditAction::DoubleRunEnded, _) => {
            format!("{member} has booted or is fenced, so it runs no instance that was moved away.")
        }
        (action, _) => format!("{} of {member}", action.as_str()),
    }
}
