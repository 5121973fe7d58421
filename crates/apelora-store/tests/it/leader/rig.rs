//! Shared helpers of the leader's tests: a clock, proofs and writes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use apelora_fencing::bmc_map::Provider;
use apelora_fencing::identity::{MappedIdentity, RawIdentity, SystemUuid};
use apelora_fencing::ids::{HolderId, Incarnation, MemberName, RecordId};
use apelora_fencing::proof::{
    OffOrigin, OffStreak, PowerOffProof, PowerState, Reading, Reported, SendAnswer,
};
use apelora_fencing::storage_lease::{
    HostRow, HostState, LeaseConfig, LeaseDeadProof, LeaseHost, LeaseReading, LeaseWatch, Observer,
    RecordedLease,
};
use apelora_fencing::time::{BootTime, Clock};
use apelora_fencing::write::{
    Evidence, EvidenceDetail, EvidenceKind, FinalRecord, GuardValues, Intent, Means, NewProof, Observation,
    ObservedMember, OnlineDetails, ProofSource, RecordOutcome,
};
use apelora_fencing::{Limits, ReasonCode, Ticket, Write};
use apelora_store::{LeaderConfig, LeaderHandle, NodeChange, NodeColumn, NodePatch, Store, WriteResult};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use super::permits::map_sha;
use crate::lab::{by_uuid, id, stamp};

/// A boot-time clock that only tests advance.
#[derive(Debug, Default)]
pub struct ManualClock(AtomicU64);

impl ManualClock {
    pub fn advance(&self, duration: Duration) {
        self.0.fetch_add(u64::try_from(duration.as_millis()).unwrap(), Ordering::SeqCst);
    }
}

impl Clock for ManualClock {
    fn boot(&self) -> BootTime {
        BootTime::new(Duration::from_millis(self.0.load(Ordering::SeqCst)))
    }
}

pub const fn secs(n: u64) -> Duration {
    Duration::from_secs(n)
}

pub fn config() -> LeaderConfig {
    LeaderConfig::new(Limits::PRODUCTION, "w1")
}

pub fn holder() -> HolderId {
    HolderId(id())
}

pub fn record_id() -> RecordId {
    RecordId(id())
}

/// Takes the leader lease, using the production time limits.
pub async fn lead(store: &Store) -> LeaderHandle {
    lead_as(store, &config()).await
}

pub async fn lead_as(store: &Store, config: &LeaderConfig) -> LeaderHandle {
    store.campaign(config, holder(), Arc::<ManualClock>::default()).await.unwrap().expect("nobody leads")
}

/// Commits a write that must succeed.
pub async fn commit(leader: &LeaderHandle, write: Write) -> WriteResult {
    let done = leader.commit(write).await;
    assert!(done.result.is_ok(), "{done:?}");
    done
}

pub fn uuid(n: u8) -> SystemUuid {
    SystemUuid::from_bytes(std::array::from_fn(|i| n.wrapping_add(u8::try_from(i * 11).unwrap())))
}

pub fn online(member: &str) -> Write {
    observed(member, ObservedMember::Online(OnlineDetails::default()))
}

pub fn away(member: &str) -> Write {
    observed(member, ObservedMember::Away(None))
}

fn observed(member: &str, seen: ObservedMember) -> Write {
    Write::Observed(vec![Observation { member: member.into(), state: seen }])
}

/// Records that `member` was online and then went offline.
pub async fn fail_member(leader: &LeaderHandle, member: &str) {
    commit(leader, online(member)).await;
    commit(leader, away(member)).await;
}

pub fn intent(member: &str, incarnation: u64, record: RecordId) -> Intent {
    Intent {
        record,
        member: member.into(),
        incarnation: Incarnation(incarnation),
        uuid: Some(uuid(7)),
        means: Means::Bmc(Provider::Redfish, map_sha(false)),
        target: "10.0.0.11:443/redfish/v1/Systems/1".into(),
        guard_values: GuardValues {
            offline_for: secs(35),
            members_total: 4,
            members_offline: 1,
            lease_remaining: Duration::from_millis(21_500),
        },
        witnesses: ("s2".into(), Some("s3".into())),
        cloned_uuid: None,
        world: Arc::default(),
    }
}

/// Returns a proof with two Off readings, the first one at 10 s.
pub fn power_off_proof(ground: OffOrigin) -> PowerOffProof {
    let limits = Limits::PRODUCTION;
    let mut streak = OffStreak::new(ground);
    let at = |ms| BootTime::new(Duration::from_millis(ms));
    let reading = |began: u64| {
        let reported = Reported {
            identity: RawIdentity::Text(uuid(7).to_string()),
            power: PowerState::Off,
            is_tentative: false,
            obstacle: None,
            detail: String::new(),
        };
        let times = (at(began), at(began + 500));
        Reading::verify(&reported, &MappedIdentity::Exact(uuid(7)), Ticket(1), times).unwrap()
    };
    assert_eq!(streak.observe(&reading(9_500), &limits), None);
    let gap = u64::try_from(ground.gap(&limits).as_millis()).unwrap();
    streak.observe(&reading(10_000 + gap), &limits).unwrap()
}

/// Returns the write that closes the record of a successful power-off.
pub fn success(record: RecordId) -> FinalRecord {
    let sent_at = BootTime::new(secs(9));
    let evidence_at = |ms, what| Evidence {
        offset: Duration::from_millis(ms),
        kind: what,
        detail: EvidenceDetail::Reported("200".into()),
    };
    FinalRecord {
        record,
        outcome: RecordOutcome::Success,
        reason: ReasonCode::PoweredOff,
        sent: true,
        proof: Some(power_off_proof(OffOrigin::Sent(sent_at))),
        evidence: vec![
            evidence_at(300, EvidenceKind::Opened),
            evidence_at(700, EvidenceKind::Power(PowerState::On)),
            evidence_at(1_000, EvidenceKind::Sent(SendAnswer::Accepted)),
            evidence_at(2_500, EvidenceKind::Power(PowerState::Off)),
            evidence_at(4_000, EvidenceKind::Power(PowerState::Off)),
        ],
    }
}

/// Returns the write that closes the record of a failed or refused power-off.
pub fn unsuccessful(record: RecordId, reason: ReasonCode, sent: bool) -> FinalRecord {
    let outcome = if sent { RecordOutcome::Failed } else { RecordOutcome::Refused };
    FinalRecord { record, outcome, reason, sent, proof: None, evidence: Vec::new() }
}

pub fn watched(member: &str, incarnation: u64) -> Write {
    Write::Proof(NewProof {
        member: member.into(),
        incarnation: Incarnation(incarnation),
        source: ProofSource::Watched(power_off_proof(OffOrigin::Watched)),
    })
}

/// Returns a storage lease, as seen while its member was online.
pub fn recorded_lease() -> RecordedLease {
    RecordedLease { lockspace: "vg0".into(), host_id: 1, generation: 4, owner_name: "host-1".into() }
}

/// Returns a proof that the storage lease of the member `a` is dead.
pub fn dead_lease_proof() -> LeaseDeadProof {
    let config = LeaseConfig {
        lockspaces: vec!["vg0".into()],
        members: BTreeMap::from([(
            MemberName::from("a"),
            LeaseHost { host_ids: BTreeMap::from([("vg0".into(), 1)]), watchdog: true },
        )]),
    };
    let reading = |at: u64| {
        let row = |host_id, state, last_live, owner_name: &str| HostRow {
            host_id,
            state: Some(state),
            owner_id: host_id,
            generation: 4,
            timestamp: 77,
            last_check: at,
            last_live,
            io_timeout: 10,
            owner_name: owner_name.into(),
            watchdog_timeout: 60,
            is_unguarded: false,
            is_declared_dead: false,
        };
        LeaseReading {
            lockspace: "vg0".into(),
            read_at: BootTime::new(secs(at)),
            daemon: "d".into(),
            observer: Observer {
                host_id: 2,
                monotime: at,
                io_timeout: 10,
                joined: true,
                space_dead: false,
                killing_pids: false,
                renew_fail: false,
                corrupt_result: 0,
                renewal_last_result: 1,
                renewal_last_success: at,
                takeover_limit: None,
            },
            hosts: vec![row(1, HostState::Dead, 10, "host-1"), row(2, HostState::Live, at, "host-2")],
        }
    };
    let mut watch = LeaseWatch::default();
    watch.observe(vec![reading(400)]);
    watch.observe(vec![reading(430)]);
    watch.dead_proof(&config, &"a".into(), &[recorded_lease()]).unwrap()
}

pub fn lease_dead(member: &str, incarnation: u64) -> Write {
    Write::Proof(NewProof {
        member: member.into(),
        incarnation: Incarnation(incarnation),
        source: ProofSource::LeaseDead(dead_lease_proof()),
    })
}

/// Holds the lock on a node's database row in a separate transaction.
pub struct NodeLockGuard {
    release: oneshot::Sender<()>,
    task: JoinHandle<()>,
}

impl NodeLockGuard {
    /// Locks a node by starting a change that blocks until [`Self::unlock`] is called.
    pub async fn lock(store: &Store, uuid: &str) -> Self {
        let (locked, is_locked) = oneshot::channel();
        let (release, released) = oneshot::channel::<()>();
        let (store, node) = (store.clone(), by_uuid(uuid));
        let task = tokio::spawn(async move {
            let mut channels = Some((locked, released));
            let stamp = stamp();
            let change = store.change_node(&node, &stamp, |_| {
                if let Some((locked, released)) = channels.take() {
                    locked.send(()).unwrap();
                    tokio::task::block_in_place(|| released.blocking_recv()).unwrap();
                }
                Ok::<_, ()>(NodeChange {
                    fields: NodePatch::new().with(NodeColumn::Description, "x"),
                    ..NodeChange::default()
                })
            });
            change.await.unwrap();
        });
        is_locked.await.unwrap();
        Self { release, task }
    }

    /// Ends the transaction that holds the node's row lock.
    pub async fn unlock(self) {
        self.release.send(()).unwrap();
        self.task.await.unwrap();
    }
}
