//! Tests of concurrent leaders and operators: takeovers, expiry and elections.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use apelora_fencing::ids::{Epoch, Incarnation};
use apelora_fencing::proof_kind::ProofKind;
use apelora_fencing::stored_rows::{RecordStatus, VoidReason};
use apelora_fencing::time::BootTime;
use apelora_fencing::write::{AuditedRefusal, CommitError, Committed, GuardValues};
use apelora_fencing::{Limits, ReasonCode, Write};
use apelora_maintenance::Scope;
use apelora_store::{AuditQuery, LeaderConfig, LeaderHandle, OffConfirmation, ProofQuery, Store};
use tokio::task::JoinSet;

use super::permits::request;
use super::rig::{
    self, ManualClock, NodeLockGuard, commit, config, fail_member, holder, intent, lead, lead_as, online,
    record_id, secs, success,
};
use crate::lab::{Lab, SharedLab, authority, make_node, stamp};

/// Returns a write that creates an audit row.
fn audited_write() -> Write {
    let refusal = AuditedRefusal {
        bar: None,
        member: "a".into(),
        reasons: [ReasonCode::NotMinority].into(),
        guard_values: GuardValues::default(),
    };
    Write::Refused(vec![refusal])
}

fn confirmation(incarnation: u64) -> OffConfirmation {
    OffConfirmation {
        member: "a".into(),
        incarnation: Incarnation(incarnation),
        reason: "it is off".into(),
        although_it_reads_on: false,
        actor: authority(Scope::System, "anna", ""),
    }
}

/// Returns numbers that a refused write must not change.
///
/// They are the tables' row counts and the sums of the `touched` columns. Locking a row increments `touched`.
async fn fingerprint(lab: &Lab) -> Vec<i64> {
    let mut numbers = Vec::new();
    for table in ["apelora_leader_lease", "apelora_member", "apelora_fence_record"] {
        numbers.push(lab.number(&format!("SELECT COALESCE(SUM(touched), 0) FROM {table}")).await);
    }
    for table in [
        "apelora_member",
        "apelora_fence_record",
        "apelora_fence_evidence",
        "apelora_fence_world",
        "apelora_proof",
        "apelora_bmc_check",
        "apelora_recovery",
        "apelora_inventory",
        "apelora_audit",
        "apelora_change",
        "node_maintenance",
        "node_history",
    ] {
        numbers.push(lab.number(&format!("SELECT COUNT(*) FROM {table}")).await);
    }
    numbers
}

// SQLite has only one writer. `no_write_of_an_older_leader_follows_one_of_a_newer` covers it.
on_engines!(
    [postgres, mariadb],
    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    async fn a_takeover_waits_for_a_write_that_began_before_it(lab: SharedLab) {
        let store = lab.store().await;
        let node = make_node(&store, "a").await;
        // The intent reads the node's entries, so this test can delay it by locking the node.
        let config = LeaderConfig { power_locking_types: vec!["operator_hold".into()], ..config() };
        let old = Arc::new(lead_as(&store, &config).await);
        fail_member(&old, "a").await;
        lab.bind_members().await;
        let held = NodeLockGuard::lock(&store, &node).await;
        let record = record_id();
        let touched = lab.number("SELECT touched FROM apelora_leader_lease").await;
        let writing = tokio::spawn({
            let old = old.clone();
            async move { old.commit(Write::Intent(intent("a", 1, record))).await.result }
        });
        // The other store's clock says that the lease has expired.
        let other = Store::connect(&lab.config).await.unwrap();
        other.shift_clock(secs(31));
        let taking = tokio::spawn({
            let (other, config) = (other.clone(), config.clone());
            async move {
                // Gives the write time to lock the lease. Without this pause the test checks less.
                tokio::time::sleep(Duration::from_millis(300)).await;
                let clock = Arc::<ManualClock>::default();
                other.campaign(&config, holder(), clock).await.unwrap().unwrap()
            }
        });
        tokio::time::sleep(Duration::from_millis(800)).await;
        assert!(
            !taking.is_finished() && !writing.is_finished(),
            "one waits for the node, the other for the lease"
        );
        assert_eq!(
            lab.number("SELECT touched FROM apelora_leader_lease").await,
            touched,
            "nothing is committed"
        );
        held.unlock().await;
        assert_eq!(writing.await.unwrap(), Ok(Committed::Done));
        let new = taking.await.unwrap();
        assert_eq!((new.epoch(), old.epoch()), (Epoch(2), Epoch(1)));
        // The new leader sees the record, and the old leader can no longer write.
        let read = new.commit(Write::ReadBack(record)).await.result;
        assert_eq!(read, Ok(Committed::Record(Some(RecordStatus::Intent))));
        let before = fingerprint(&lab).await;
        for write in [audited_write(), online("a"), Write::Final(success(record)), Write::Adopt(record)] {
            assert_eq!(old.commit(write).await.result, Err(CommitError::Deposed));
        }
        assert_eq!(old.permit(request(record, false)).await.0.map(drop), Err(CommitError::Deposed));
        assert_eq!(old.renew().await, Err(CommitError::Deposed));
        assert_eq!(fingerprint(&lab).await, before);
    }
);

on_every_engine!(
    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    async fn no_write_of_an_older_leader_follows_one_of_a_newer(lab: SharedLab) {
        lab.store().await;
        let clock = Arc::new(AtomicU64::new(0));
        let mut workers = JoinSet::new();
        for _ in 0..3 {
            // Each leader has its own connections, as a process has.
            let store = Store::connect(&lab.config).await.unwrap();
            let clock = clock.clone();
            workers.spawn(async move {
                let (mut mine, mut written, me) = (0, 0, holder());
                for _ in 0..12 {
                    // On this leader's clock, the current lease has just expired.
                    let now = clock.fetch_add(31, Ordering::SeqCst) + 31;
                    store.shift_clock(secs(now - mine));
                    mine = now;
                    let campaign = store.campaign(&config(), me, Arc::<ManualClock>::default()).await;
                    let Ok(Some(leader)) = campaign else { continue };
                    for _ in 0..4 {
                        let done = leader.commit(audited_write()).await;
                        written += u32::from(done.result.is_ok());
                        assert!(
                            matches!(
                                done.result,
                                Ok(_) | Err(CommitError::Deposed | CommitError::Unavailable)
                            ),
                            "{done:?}"
                        );
                    }
                }
                written
            });
        }
        let written: u32 = workers.join_all().await.into_iter().sum();
        let store = Store::connect(&lab.config).await.unwrap();
        let rows = store.audit(&AuditQuery { limit: 10_000, ..AuditQuery::default() }).await.unwrap();
        assert_eq!(rows.len(), usize::try_from(written).unwrap());
        let epochs: Vec<i64> = rows.iter().map(|row| row.epoch.unwrap()).collect();
        assert!(epochs.is_sorted(), "{epochs:?}");
        println!(
            "{written} writes of {} leaders",
            epochs.iter().collect::<std::collections::BTreeSet<_>>().len()
        );
        assert!(epochs.last() > epochs.first(), "there was no takeover");
    }
);

on_every_engine!(
    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    async fn an_expired_lease_is_neither_renewed_nor_written_under(lab: SharedLab) {
        let store = lab.store().await;
        let (me, clock) = (holder(), Arc::<ManualClock>::default());
        clock.advance(secs(100));
        let leader = store.campaign(&config(), me, clock.clone()).await.unwrap().unwrap();
        // The deadline is the time before the request, plus the lease lifetime, minus the safety margin.
        assert_eq!(leader.deadline(), BootTime::new(secs(125)));
        clock.advance(secs(10));
        store.shift_clock(secs(10));
        assert_eq!(leader.renew().await, Ok(BootTime::new(secs(135))));
        let lease = store.lease().await.unwrap();
        assert_eq!((lease.holder, lease.epoch, lease.host.as_str()), (Some(me), Epoch(1), "w1"));
        assert!(lease.expires_in.unwrap() > secs(20));
        assert!(
            store.campaign(&config(), me, clock.clone()).await.unwrap().is_none(),
            "not even by the same one"
        );

        store.shift_clock(secs(31));
        assert_eq!(store.lease().await.unwrap().expires_in, None);
        let before = fingerprint(&lab).await;
        assert_eq!(leader.commit(online("a")).await.result, Err(CommitError::Deposed));
        assert_eq!(leader.deadline(), BootTime::default());
        assert_eq!(leader.renew().await, Err(CommitError::Deposed));
        assert_eq!(leader.publish("{}").await, Err(CommitError::Deposed));
        leader.resign().await;
        assert_eq!(fingerprint(&lab).await, before);
        let again = store.campaign(&config(), me, clock).await.unwrap().unwrap();
        assert_eq!(again.epoch(), Epoch(2), "a fresh acquisition, not a renewal");
        // An old `LeaderHandle` value of the same process has an old epoch.
        assert_eq!(leader.commit(online("a")).await.result, Err(CommitError::Deposed));
        again.resign().await;
        let lease = store.lease().await.unwrap();
        assert_eq!((lease.holder, lease.epoch, lease.expires_in), (Some(me), Epoch(2), None));
    }
);

on_every_engine!(
    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    async fn of_twenty_campaigners_one_leads_and_the_epoch_only_grows(lab: SharedLab) {
        let store = lab.store().await;
        let stores = [store.clone(), Store::connect(&lab.config).await.unwrap()];
        for round in 1..=4 {
            let mut campaigns = JoinSet::new();
            for i in 0..20 {
                let store = stores[i % 2].clone();
                campaigns.spawn(async move {
                    store.campaign(&config(), holder(), Arc::<ManualClock>::default()).await
                });
            }
            let mut leaders: Vec<LeaderHandle> =
                campaigns.join_all().await.into_iter().filter_map(Result::unwrap).collect();
            assert_eq!(leaders.len(), 1, "round {round}");
            assert_eq!(leaders.pop().unwrap().epoch(), Epoch(round));
            for store in &stores {
                store.shift_clock(secs(31));
            }
        }
        assert_eq!(lab.number("SELECT COUNT(*) FROM apelora_leader_lease").await, 1);
    }
);

on_every_engine!(
    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    async fn a_persons_word_at_the_same_moment_comes_before_or_after_and_never_between(lab: SharedLab) {
        let store = lab.store().await;
        make_node(&store, "a").await;
        // A second store acts as another process.
        let server = Store::connect(&lab.config).await.unwrap();
        let mut orders = [[0, 0], [0, 0], [0, 0]];
        let mut incarnation = 0;
        let limits = Limits { loop_guard: Duration::ZERO, lease_ttl: secs(3_600), ..Limits::PRODUCTION };
        let leader = lead_as(&store, &LeaderConfig::new(limits, "w1")).await;
        for round in 0..8 {
            for (what, orders) in orders.iter_mut().enumerate() {
                fail_member(&leader, "a").await;
                lab.bind_members().await;
                incarnation += 1;
                let record = record_id();
                let open = Write::Intent(intent("a", incarnation, record));
                let confirmed = Err(CommitError::Refused(ReasonCode::PersonConfirmed));
                let (confirmation, at) = (confirmation(incarnation), stamp());
                // Alternate which of the two writers starts first.
                let late = async |first: bool| {
                    if (round % 2 == 0) == first {
                        tokio::time::sleep(Duration::from_micros(300 * round)).await;
                    }
                };
                let confirm = async {
                    late(true).await;
                    server.confirm_off(&confirmation, &at).await.unwrap()
                };
                let first = match what {
                    0 => {
                        let (_, done) = tokio::join!(confirm, async {
                            late(false).await;
                            leader.commit(open).await.result
                        });
                        assert!(done == Ok(Committed::Done) || done == confirmed, "{done:?}");
                        let is_stored = store.fence_record(record).await.unwrap().is_some();
                        assert_eq!(is_stored, done.is_ok());
                        if is_stored {
                            let permit = leader.permit(request(record, false)).await.0.map(drop);
                            assert_eq!(permit, Err(CommitError::Refused(ReasonCode::PersonConfirmed)));
                            let last = rig::unsuccessful(record, ReasonCode::PersonConfirmed, false);
                            commit(&leader, Write::Final(last)).await;
                        }
                        is_stored
                    }
                    1 => {
                        commit(&leader, open).await;
                        let (_, permit) = tokio::join!(confirm, async {
                            late(false).await;
                            leader.permit(request(record, false)).await.0.map(drop)
                        });
                        let refused = Err(CommitError::Refused(ReasonCode::PersonConfirmed));
                        assert!(permit == Ok(()) || permit == refused, "{permit:?}");
                        let (row, _) = store.fence_record(record).await.unwrap().unwrap();
                        assert_eq!(row.permit_at.is_some(), permit.is_ok());
                        let reason =
                            if permit.is_ok() { ReasonCode::NeverOff } else { ReasonCode::PersonConfirmed };
                        let last = rig::unsuccessful(record, reason, permit.is_ok());
                        commit(&leader, Write::Final(last)).await;
                        permit.is_ok()
                    }
                    _ => {
                        commit(&leader, open).await;
                        assert!(leader.permit(request(record, false)).await.0.is_ok());
                        let (_, done) = tokio::join!(confirm, async {
                            late(false).await;
                            leader.commit(Write::Final(success(record))).await
                        });
                        assert_eq!(done.result, Ok(Committed::Proof(true)));
                        let query =
                            ProofQuery { member: Some("a".into()), limit: 2, ..ProofQuery::default() };
                        let proofs = store.proofs(&query).await.unwrap();
                        let replaced = proofs[1].kind == ProofKind::PowerOff
                            && proofs[1].incarnation == Incarnation(incarnation);
                        if replaced {
                            assert_eq!(proofs[1].voided, Some(VoidReason::Replaced));
                        }
                        replaced
                    }
                };
                orders[usize::from(first)] += 1;
                let members = store.stored_members().await.unwrap();
                let proof = members[0].row.valid_proof().unwrap();
                assert_eq!(proof.kind, ProofKind::Person, "a person's word always wins");
                let fault = "SELECT COUNT(*) FROM node_maintenance WHERE type = 'fault'";
                assert_eq!(lab.number(fault).await, 1);
            }
        }
        println!("word first, write first: {orders:?}");
        let finals = "SELECT COUNT(*) FROM apelora_audit WHERE action = 'cluster.member.power_off'";
        let records = "SELECT COUNT(*) FROM apelora_fence_record";
        assert_eq!(lab.number(finals).await, lab.number(records).await);
    }
);

on_every_engine!(
    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    async fn a_member_that_is_first_seen_and_first_confirmed_at_the_same_moment_is_both(lab: SharedLab) {
        let store = lab.store().await;
        let server = Store::connect(&lab.config).await.unwrap();
        let leader = lead(&store).await;
        for i in 0..12 {
            let name = format!("n{i}");
            let confirmation = OffConfirmation { member: name.as_str().into(), ..confirmation(0) };
            let at = stamp();
            let (confirmed, seen) =
                tokio::join!(server.confirm_off(&confirmation, &at), leader.commit(rig::away(&name)),);
            assert!(confirmed.is_ok() && seen.result.is_ok(), "{confirmed:?} {seen:?}");
        }
        let members = store.stored_members().await.unwrap();
        assert_eq!(members.len(), 12);
        assert!(members.iter().all(|m| m.row.is_proven_off()));
    }
);

on_every_engine!(
    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    async fn a_refused_write_leaves_nothing(lab: SharedLab) {
        let store = lab.store().await;
        make_node(&store, "a").await;
        let leader = lead(&store).await;
        fail_member(&leader, "a").await;
        lab.bind_members().await;
        let record = record_id();
        commit(&leader, Write::Intent(intent("a", 1, record))).await;
        let before = fingerprint(&lab).await;
        for write in [
            Write::Intent(intent("a", 1, record_id())),
            Write::Permit(request(record, true)),
            Write::Permit(request(record_id(), false)),
            Write::Final(success(record_id())),
            Write::RecoveryStarted { member: "a".into(), incarnation: Incarnation(1) },
        ] {
            let done = leader.commit(write).await;
            assert!(matches!(done.result, Err(CommitError::Refused(_))), "{done:?}");
            assert_eq!(done.audit, []);
        }
        assert!(store.confirm_off(&confirmation(9), &stamp()).await.is_err());
        assert_eq!(fingerprint(&lab).await, before);
        // The database itself prevents two open records.
        let second = "INSERT INTO apelora_fence_record (id, member, incarnation, status, provider, target, mapping_sha256, \
             offline_ms, members_total, members_offline, lease_remaining_ms, incus_responder, epoch, holder, intent_at, \
             off_readings, other_readings, open_slot, touched) SELECT 'x', member, incarnation, status, provider, target, \
             mapping_sha256, offline_ms, members_total, members_offline, lease_remaining_ms, incus_responder, epoch, holder, \
             intent_at, off_readings, other_readings, open_slot, touched FROM apelora_fence_record";
        let lab = lab.clone();
        assert!(tokio::spawn(async move { lab.sql(second).await }).await.is_err());
    }
);
