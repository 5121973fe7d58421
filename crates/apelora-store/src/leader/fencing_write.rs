//! Stores the leader's writes. There is one function for each variant of [`Write`].
//!
//! Each function locks the rows that the write affects, applies the write to an in-memory copy of them, and
//! saves the result. [`WriteSteps`] has the steps that they share.
//!
//! `MemoryStore` defines each write of the leader, so the tests of the state machines cover the rules that
//! run in production. Random sequences of writes must give equal results in memory and on all engines. The
//! database only orders the writes and tells the time. A unique constraint on `open_slot` allows one open
//! power-off.

use apelora_fencing::ids::{ClusterId, Incarnation, MemberName, RecordId};
use apelora_fencing::proof::PermitRequest;
use apelora_fencing::stored_rows::{DoubleRun, RecordStatus};
use apelora_fencing::write::{
    AuditAction, AuditRow, AuditedRefusal, Check, CheckFinding, Committed, Contradiction, FinalRecord,
    Intent, LockTakeover, NewProof, Observation, RecordOutcome, Withdrawal, Write,
};
use apelora_status::text::Describe as _;
use serde_json::json;

use super::audit_rows::{self, AuditDetails, LeaderIdentity};
use super::evidence::{self, NewEvidence};
use super::fence_record::{self, RecordEnd};
use super::member::lease_json;
use super::refused_records::{self, Repeat};
use super::transaction::{IdGenerator, LeaderAbort, LeaderTx, LeaderWrite, LockLevel};
use super::write_steps::{ProofBasis, WriteSteps};
use super::{LeaderConfig, Warning, inventory, lease, member_node, record_world, status_tables};
use crate::engine::DbTime;

/// The transaction that stores one [`Write`].
pub(super) struct FencingWrite<'a> {
    pub(super) write: &'a Write,
    pub(super) identity: &'a LeaderIdentity,
    pub(super) config: &'a LeaderConfig,
}

/// The result of a stored write.
pub(super) struct StoredWrite {
    pub(super) committed: Committed,
    pub(super) audit: Vec<AuditRow>,
    pub(super) warnings: Vec<Warning>,
}

type StoreResult = Result<StoredWrite, LeaderAbort>;

impl LeaderWrite for FencingWrite<'_> {
    type Output = StoredWrite;

    async fn run(&self, tx: &mut LeaderTx<'_>, ids: &mut IdGenerator) -> StoreResult {
        let steps = WriteSteps::new(tx, ids, self);
        match self.write {
            Write::Observed(observations) => store_observations(steps, observations).await,
            Write::BootSigns(signs) => change_members(steps, signs.iter().map(|(member, _)| member)).await,
            Write::ValveSigns(signs) => change_members(steps, signs.iter().map(|(member, _)| member)).await,
            Write::NodeBindings(nodes) => change_members(steps, nodes.iter().map(|(member, _)| member)).await,
            Write::Cluster(id) => store_cluster(steps, id).await,
            Write::Refused(refusals) => audit_refusals(steps, refusals).await,
            Write::Intent(intent) => open_record(steps, intent).await,
            Write::Permit(request) => permit_power_off(steps, request).await,
            Write::Adopt(record) => adopt_record(steps, *record).await,
            Write::Final(final_record) => close_record(steps, final_record).await,
            Write::ReadBack(record) => read_back(steps, *record).await,
            Write::Proof(new) => store_proof(steps, new).await,
            Write::Withdraw(withdrawal) => withdraw_proof(steps, withdrawal).await,
            Write::Bar { member, incarnation, boot } => permit_bar(steps, member, *incarnation, *boot).await,
            Write::Checked(checks) => store_checks(steps, checks).await,
            Write::EndShutdownLock { member, .. } => end_shutdown_lock(steps, member).await,
            Write::RecoveryStarted { member, .. } | Write::SeenAlive { member, .. } => {
                change_members(steps, [member]).await
            }
            Write::ReturnChecked { member, double_run, .. } => {
                store_return_check(steps, member, double_run.as_ref()).await
            }
            Write::LockTakeover(takeover) => audit_takeover(steps, takeover).await,
        }
    }

    fn audit_rows(&self, output: &StoredWrite) -> Vec<AuditRow> {
        output.audit.clone()
    }
}

/// Stores the states of members. Members that were not stored yet are added.
async fn store_observations(mut steps: WriteSteps<'_, '_>, observations: &[Observation]) -> StoreResult {
    steps.lock_members(observations.iter().map(|o| &o.member)).await?;
    // Load the power locks: a power-locked member keeps its node even if its hardware UUID changes.
    let power_locks = &steps.config.power_locking_types;
    member_node::load_guards(steps.tx.conn(), &mut steps.members, power_locks).await?;
    let committed = steps.apply(None).await?;
    steps.finish_with(committed, |steps, event| steps.ended_proof_details(event, None)).await
}

/// Stores changes to members or their latest proofs, without writing an audit row.
async fn change_members(
    mut steps: WriteSteps<'_, '_>,
    members: impl IntoIterator<Item = &MemberName>,
) -> StoreResult {
    steps.lock_members(members).await?;
    let committed = steps.apply(None).await?;
    steps.finish(committed).await
}

async fn store_return_check(
    mut steps: WriteSteps<'_, '_>,
    member: &MemberName,
    found: Option<&DoubleRun>,
) -> StoreResult {
    steps.lock_members([member]).await?;
    let committed = steps.apply(None).await?;
    let evidence = found.map_or(
        json!({}),
        |found| json!({ "instances": found.instances, "has_kept_running": found.has_kept_running }),
    );
    steps.finish_with(committed, |_, event| AuditDetails::new(event, evidence.clone())).await
}

async fn audit_takeover(mut steps: WriteSteps<'_, '_>, takeover: &LockTakeover) -> StoreResult {
    steps.lock_members([&takeover.member]).await?;
    let committed = steps.apply(None).await?;
    let evidence = json!({ "lease": lease_json(&takeover.lease), "timestamp": takeover.timestamp });
    let details = AuditDetails { summary: takeover.describe(), evidence, ..AuditDetails::default() };
    steps.finish_with(committed, |_, _| details.clone()).await
}

/// Audits the bar that follows another proof.
async fn permit_bar(
    mut steps: WriteSteps<'_, '_>,
    member: &MemberName,
    incarnation: Incarnation,
    boot: u64,
) -> StoreResult {
    steps.lock_members([member]).await?;
    let committed = steps.apply(None).await?;
    let proof = steps.members.get(member).and_then(|row| row.proof.as_ref());
    let evidence = json!({
        "boot": boot,
        "incarnation": incarnation.0,
        "proof": proof.map(|proof| proof.id.to_string()),
        "kind": proof.map(|proof| proof.kind.as_str()),
    });
    steps.finish_with(committed, |_, event| AuditDetails::new(event, evidence.clone())).await
}

async fn end_shutdown_lock(mut steps: WriteSteps<'_, '_>, member: &MemberName) -> StoreResult {
    // A renewal locks the member's row too, so the lock's time cannot change after this.
    steps.lock_members([member]).await?;
    member_node::load_guards(steps.tx.conn(), &mut steps.members, &steps.config.power_locking_types).await?;
    let committed = steps.apply(None).await?;
    steps.store_shutdown_end(member).await?;
    steps.finish(committed).await
}

async fn store_cluster(mut steps: WriteSteps<'_, '_>, id: &ClusterId) -> StoreResult {
    let committed = steps.apply(None).await?;
    lease::set_cluster(steps.tx, id).await?;
    steps.finish(committed).await
}

async fn audit_refusals(mut steps: WriteSteps<'_, '_>, refusals: &[AuditedRefusal]) -> StoreResult {
    let committed = steps.apply(None).await?;
    // There is one event for each refusal.
    let mut refusals = refusals.iter();
    let mut details = || refusals.next().map(audit_rows::refusal_details).unwrap_or_default();
    steps.finish_with(committed, |_, _| details()).await
}

/// Opens the fence record of a power-off or a bar.
async fn open_record(mut steps: WriteSteps<'_, '_>, intent: &Intent) -> StoreResult {
    steps.lock_members([&intent.member]).await?;
    // These rows can veto the intent. They need no locks, because only the holder of the lease writes records.
    let (now, loop_guard) = (steps.tx.now(), steps.config.limits.loop_guard);
    steps.model.records =
        fence_record::open_or_recent(steps.tx.lock(LockLevel::Record), now, loop_guard).await?;
    let previous = fence_record::last_sent(steps.tx.conn(), &intent.member, intent.uuid).await?;
    steps.model.history_gap_at = status_tables::history_gap(steps.tx.conn()).await?.map(DbTime::as_duration);
    steps.lock_node_guards(&intent.member).await?;
    let committed = steps.apply(None).await?;

    let member = steps.members.get(&intent.member);
    let last_online = member.and_then(|m| m.model.last_online).map(DbTime::from_duration);
    let last_power_off = previous.and_then(|previous| previous.times.send);
    fence_record::insert(steps.tx, intent, steps.identity.author(), last_online, last_power_off).await?;
    record_world::insert(steps.tx, intent.record, &intent.world).await?;
    let cluster = [NewEvidence::from_intent(intent)];
    evidence::insert(steps.tx, intent.record, intent.means.as_str(), now, 0, &cluster).await?;
    steps.finish(committed).await
}

/// Stores the permit in a fence record. The leader may send the power-off once this transaction has
/// committed.
async fn permit_power_off(mut steps: WriteSteps<'_, '_>, request: &PermitRequest) -> StoreResult {
    let record = steps.lock_member_and_record(request.record()).await?;
    steps.lock_node_guards(&record.row.member).await?;
    let committed = steps.apply(None).await?;
    fence_record::permit(steps.tx, request.record()).await?;
    steps.finish(committed).await
}

/// Takes over an open record of an earlier leader.
async fn adopt_record(mut steps: WriteSteps<'_, '_>, id: RecordId) -> StoreResult {
    steps.record = fence_record::lock(steps.tx, id).await?;
    let committed = steps.apply(None).await?;
    if matches!(committed, Committed::Record(Some(_))) {
        fence_record::adopt(steps.tx, id, steps.identity.author()).await?;
    }
    steps.finish(committed).await
}

/// Closes a fence record, and stores its evidence and any proof.
async fn close_record(mut steps: WriteSteps<'_, '_>, final_record: &FinalRecord) -> StoreResult {
    let record = steps.lock_member_and_record(final_record.record).await?;
    let now = steps.tx.now();
    let basis = ProofBasis::from_record(&record, final_record, now);
    let committed = steps.apply(Some(&basis)).await?;

    let closed = steps.model.records.iter().find(|row| row.id == final_record.record);
    let end = RecordEnd {
        status: closed.map_or(record.row.status, |row| row.status),
        reason: steps.events.iter().find_map(|event| event.reason).unwrap_or(final_record.reason).as_str(),
        sent: final_record.sent,
        first_off: audit_rows::off_times(&record, final_record, now).map(|(first, _)| first),
        readings: evidence::count_readings(&final_record.evidence),
    };
    let repeat = match end.status {
        RecordStatus::Refused if !end.sent => {
            refused_records::make_room(steps.tx.conn(), &record, end.reason).await?
        }
        _ => Repeat::Audited,
    };
    fence_record::close(steps.tx, final_record.record, &end).await?;
    let rows: Vec<NewEvidence> = final_record.evidence.iter().map(NewEvidence::new).collect();
    let base = audit_rows::evidence_base(&record, final_record, now);
    let first_number = evidence::count_rows(steps.tx, final_record.record).await?;
    evidence::insert(steps.tx, final_record.record, record.row.provider.as_str(), base, first_number, &rows)
        .await?;

    let inventory = inventory::list(steps.tx.conn(), Some(&record.row.member), now).await?;
    let instances: Vec<String> =
        inventory.iter().map(|i| format!("{}/{}", i.instance.project, i.instance.name)).collect();
    let details = |steps: &WriteSteps<'_, '_>, event: &AuditRow| match event.action {
        AuditAction::Fenced | AuditAction::DoubleRunEnded => steps.new_proof_details(event, &basis),
        _ => {
            let mut details = audit_rows::final_details(&record, final_record, event, now, &instances);
            if repeat == Repeat::LastAudited {
                details.summary += " Further attempts that end like this one get no row.";
            }
            AuditDetails { is_left_out: repeat == Repeat::NotAudited, ..details }
        }
    };
    steps.finish_with(committed, details).await
}

/// Reads the status of a record after an unanswered commit.
async fn read_back(mut steps: WriteSteps<'_, '_>, id: RecordId) -> StoreResult {
    steps.record = fence_record::lock(steps.tx, id).await?;
    let committed = steps.apply(None).await?;
    Ok(StoredWrite { committed, audit: Vec::new(), warnings: Vec::new() })
}

/// Stores a proof that does not belong to a fence record.
async fn store_proof(mut steps: WriteSteps<'_, '_>, new: &NewProof) -> StoreResult {
    steps.lock_members([&new.member]).await?;
    let basis = ProofBasis::from_source(new);
    let committed = steps.apply(Some(&basis)).await?;
    steps.finish_with(committed, |steps, event| steps.new_proof_details(event, &basis)).await
}

async fn withdraw_proof(mut steps: WriteSteps<'_, '_>, withdrawal: &Withdrawal) -> StoreResult {
    let other = match &withdrawal.contradiction {
        Contradiction::FellSilent(other) => Some(other),
        Contradiction::Reads(_) | Contradiction::NewBoot | Contradiction::NoValve => None,
    };
    steps.lock_members([&withdrawal.member].into_iter().chain(other)).await?;
    let committed = steps.apply(None).await?;
    let details = |steps: &WriteSteps<'_, '_>, event: &AuditRow| match event.action {
        AuditAction::ProofWithdrawn => steps.ended_proof_details(event, Some(&withdrawal.contradiction)),
        _ => AuditDetails::new(event, json!({})),
    };
    steps.finish_with(committed, details).await
}

/// Stores the results of a drill. A BMC that read Off while its member was running becomes distrusted.
///
/// Without such a contradiction, it must change no row that a pass reads: the supervisor lets running passes decide.
async fn store_checks(mut steps: WriteSteps<'_, '_>, checks: &[Check]) -> StoreResult {
    let contradicted = checks.iter().filter(|check| check.finding == CheckFinding::Contradiction);
    steps.lock_members(contradicted.map(|check| &check.member)).await?;
    let committed = steps.apply(None).await?;
    for check in checks {
        status_tables::set_check(steps.tx, check).await?;
    }
    let details = |_: &WriteSteps<'_, '_>, event: &AuditRow| {
        let check = checks.iter().rfind(|check| check.member == event.member);
        let finding = check.map(|check| check.finding);
        let failed = event.action == AuditAction::BmcChecked && finding != Some(CheckFinding::Good);
        let details = AuditDetails::new(event, json!({ "found": finding.map(status_tables::finding_name) }));
        AuditDetails { outcome: failed.then_some(RecordOutcome::Failed), ..details }
    };
    steps.finish_with(committed, details).await
}
