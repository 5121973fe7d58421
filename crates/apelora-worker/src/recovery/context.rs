//! State shared by all restart tasks while this worker is the leader.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use apelora_fencing::cluster_view::{ClusterView, ListedStatus};
use apelora_fencing::recovery::{Permission, RecoveryRow, RestartStep};
use apelora_fencing::status::InstanceStatus;
use apelora_fencing::stored_rows::{ProofKind, StoredState};
use apelora_fencing::supervisor::Obstacle;
use apelora_fencing::write::{CommitError, Write};
use apelora_fencing::{BootTime, Incarnation, MemberName, Supervisor};
use tokio::sync::{Semaphore, watch};
use tracing::warn;

use super::probes::{InstanceLocator, LivenessProbe};
use crate::leadership::{
    LeaderLease, LeaderTerm, LoopMessage, LoopSender, WorkerContext, timed_commit, timed_write,
};
use crate::notice::Notice;
use crate::shared_state::lock;

/// Number of instances that are moved or started at the same time.
const CONCURRENT_RESTARTS: usize = 4;

/// A member's name and incarnation. The incarnation increases each time the member comes back.
pub(super) type MemberIncarnation = (MemberName, Incarnation);

/// Dependencies and state of all restart tasks.
pub(super) struct RecoveryContext {
    pub(super) worker: Arc<WorkerContext>,
    pub(super) lease: Arc<dyn LeaderLease>,
    pub(super) leader_loop: LoopSender,
    pub(super) locator: InstanceLocator,
    pub(super) liveness: LivenessProbe,
    pub(super) rows: RestartRows,
    /// Limits how many instances are moved or started at once.
    pub(super) slots: Semaphore,
    /// Broadcasts, after each pass, the fenced members whose instance restarts may continue.
    pub(super) ready: watch::Sender<BTreeSet<MemberName>>,
    /// The snapshot of the latest pass.
    latest: Mutex<PassSnapshot>,
    /// The latest restart plans, by member.
    pub(super) plans: Mutex<BTreeMap<MemberName, Vec<InstanceStatus>>>,
    /// Fenced members that have shown signs of life despite their proof.
    liveness_obstacles: Mutex<BTreeMap<MemberIncarnation, Obstacle>>,
    /// The already reported reasons why each fenced member's restarts are waiting.
    reported_waits: Mutex<BTreeSet<(MemberIncarnation, String)>>,
}

/// Result of storing a restart row.
pub(super) enum SaveOutcome {
    /// The restart's row was stored. The value is the restart's previous step, if any.
    Saved(Option<RestartStep>),
    /// The restart's row might not have been stored. Save it again before the restart continues.
    Retry,
    /// Another worker leads.
    LeaseLost,
}

impl RecoveryContext {
    pub(super) fn new(term: LeaderTerm) -> Self {
        Self {
            worker: term.context,
            lease: term.lease,
            leader_loop: term.leader_loop,
            locator: InstanceLocator::default(),
            liveness: LivenessProbe::default(),
            rows: RestartRows::default(),
            slots: Semaphore::new(CONCURRENT_RESTARTS),
            ready: watch::Sender::default(),
            latest: Mutex::default(),
            plans: Mutex::default(),
            liveness_obstacles: Mutex::default(),
            reported_waits: Mutex::default(),
        }
    }

    /// Replaces the snapshot of the latest pass.
    pub(super) fn set_latest(&self, snapshot: PassSnapshot) {
        *lock(&self.latest) = snapshot;
    }

    /// Returns the proof that a member is off, if there is one.
    pub(super) fn proof(&self, member: &MemberName) -> Option<ValidProof> {
        lock(&self.latest).fenced.get(member).copied()
    }

    /// Returns a member that the instance was moved from and may still be running on.
    ///
    /// Example: A is proven off and its instance is moved to B, which fails before the instance starts. Then
    /// A's proof is withdrawn. Until A rejoins the cluster, the instance may be running on A.
    pub(super) async fn unproven_origin(&self, key: &RestartKey) -> Option<MemberName> {
        for (member, incarnation) in self.rows.origins(key) {
            let permission = self.leader_loop.may_recover(&member, incarnation).await;
            let has_returned = lock(&self.latest).incarnations.get(&member) != Some(&incarnation);
            if permission == Permission::Revoked && !has_returned {
                return Some(member);
            }
        }
        None
    }

    /// Records whether the latest probe of a fenced member found signs of life.
    pub(super) fn set_liveness_obstacle(&self, fenced: &MemberIncarnation, obstacle: Option<Obstacle>) {
        let mut liveness_obstacles = lock(&self.liveness_obstacles);
        match obstacle {
            Some(obstacle) => drop(liveness_obstacles.insert(fenced.clone(), obstacle)),
            None => drop(liveness_obstacles.remove(fenced)),
        }
    }

    /// Stores that `member` was seen alive despite `proof`, so that the next leader knows too.
    ///
    /// Does nothing if `proof.seen_alive` is already set. A failed write is only logged: it is retried the
    /// next time a restart step is refused.
    pub(super) async fn store_seen_alive(&self, member: &MemberName, proof: &ValidProof) {
        if proof.seen_alive {
            return;
        }
        let ValidProof { incarnation, kind, .. } = *proof;
        let write = Write::SeenAlive { member: member.clone(), incarnation, kind };
        let (result, _) = timed_commit(self.lease.commit(write)).await;
        match result {
            Ok(_) => {
                let mut latest = lock(&self.latest);
                let current = latest.fenced.get_mut(member);
                if let Some(current) = current.filter(|p| (p.incarnation, p.kind) == (incarnation, kind)) {
                    current.seen_alive = true;
                }
            }
            Err(CommitError::Deposed) => self.leader_loop.send(LoopMessage::LeaseLost),
            Err(failure) => warn!(%member, ?failure, "it was seen alive, which could not be stored"),
        }
    }

    /// Returns any sign that a fenced member is still running. Such a sign blocks its instances' restarts.
    pub(super) fn liveness_obstacle(&self, member: &MemberName) -> Option<Obstacle> {
        let fenced = (member.clone(), self.proof(member)?.incarnation);
        lock(&self.liveness_obstacles).get(&fenced).cloned()
    }

    /// Whether a newer restart replaces `row` because the target member was also proven off.
    pub(super) fn is_superseded(&self, row: &RecoveryRow) -> bool {
        let Some(target) = row.target.as_ref().filter(|target| **target != row.member) else { return false };
        let Some(proof) = self.proof(target) else { return false };
        let key = RestartKey::new(&(target.clone(), proof.incarnation), &row.project, &row.instance);
        self.rows.get(&key).is_some()
    }

    /// Reports why a member's instance restarts are waiting. Each reason is reported once, however many tasks
    /// hit it.
    pub(super) fn report_wait(&self, fenced: &MemberIncarnation, reason: &str) {
        let mut reported = lock(&self.reported_waits);
        if reported.insert((fenced.clone(), reason.to_owned())) {
            let instances = self.rows.unfinished().iter().filter(|row| belongs_to(row, fenced)).count();
            let (member, reason) = (fenced.0.clone(), reason.to_owned());
            self.worker.notices.send(Notice::RecoveryBlocked { member, instances, reason });
        }
    }

    /// Stores a restart's progress in the database and, on success, in memory.
    pub(super) async fn save(&self, row: &RecoveryRow) -> SaveOutcome {
        match timed_write(self.lease.save_restart(row)).await {
            Ok(()) => SaveOutcome::Saved(self.rows.insert(row.clone())),
            Err(CommitError::Deposed) => {
                self.leader_loop.send(LoopMessage::LeaseLost);
                SaveOutcome::LeaseLost
            }
            Err(failure) => {
                let RecoveryRow { project, instance, member, .. } = row;
                warn!(%member, project, instance, ?failure, "the progress of a restart could not be stored");
                SaveOutcome::Retry
            }
        }
    }
}

/// Whether the restart `row` belongs to the member and incarnation in `fenced`.
pub(super) fn belongs_to(row: &RecoveryRow, fenced: &MemberIncarnation) -> bool {
    (&row.member, row.incarnation) == (&fenced.0, fenced.1)
}

/// Identifies one restart.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct RestartKey {
    /// The fenced member that ran the instance.
    pub(super) fenced: MemberIncarnation,
    pub(super) project: String,
    pub(super) name: String,
}

impl RestartKey {
    pub(super) fn new(fenced: &MemberIncarnation, project: &str, name: &str) -> Self {
        Self { fenced: fenced.clone(), project: project.to_owned(), name: name.to_owned() }
    }

    pub(super) fn from_row(row: &RecoveryRow) -> Self {
        Self::new(&(row.member.clone(), row.incarnation), &row.project, &row.instance)
    }

    /// Whether `row` is about the same instance as this key, regardless of the member.
    fn is_same_instance(&self, row: &RecoveryRow) -> bool {
        row.project == self.project && row.instance == self.name
    }
}

/// In-memory copy of the stored restart rows. Only the leader writes them, so the copy is exact.
#[derive(Default)]
pub(super) struct RestartRows(Mutex<BTreeMap<RestartKey, RecoveryRow>>);

impl RestartRows {
    /// Inserts or replaces a row. Returns the step of the row that it replaced.
    pub(super) fn insert(&self, row: RecoveryRow) -> Option<RestartStep> {
        lock(&self.0).insert(RestartKey::from_row(&row), row).map(|before| before.step)
    }

    pub(super) fn get(&self, key: &RestartKey) -> Option<RecoveryRow> {
        lock(&self.0).get(key).cloned()
    }

    /// Returns all rows of one fenced member.
    pub(super) fn for_member(&self, fenced: &MemberIncarnation) -> Vec<RecoveryRow> {
        lock(&self.0).iter().filter(|(key, _)| key.fenced == *fenced).map(|(_, row)| row.clone()).collect()
    }

    /// Returns the latest restart with the same instance and failed member as `key`.
    ///
    /// Ignores incarnations later than the one in `key`.
    pub(super) fn latest(&self, key: &RestartKey) -> Option<RecoveryRow> {
        let rows = lock(&self.0);
        // A member's rows are sorted by incarnation, so the last match is the latest.
        let mut all =
            rows.values().filter(|row| row.member == key.fenced.0 && row.incarnation <= key.fenced.1);
        all.rfind(|row| key.is_same_instance(row)).cloned()
    }

    /// Whether the instance may still be running on a member other than `key.fenced`.
    ///
    /// This is the case if a move away from that other member is unfinished, or ended in
    /// [`RestartStep::ProofLost`].
    pub(super) fn may_run_elsewhere(&self, key: &RestartKey) -> bool {
        let rows = lock(&self.0);
        let same = rows.values().filter(|row| key.is_same_instance(row));
        let mut elsewhere = same.filter(|row| row.member != key.fenced.0);
        elsewhere.any(|row| !row.step.is_final() || row.step == RestartStep::ProofLost)
    }

    /// Traces the instance back through earlier, incomplete restarts. Returns the members that it came from.
    fn origins(&self, key: &RestartKey) -> Vec<MemberIncarnation> {
        let rows = lock(&self.0);
        let mut origins = vec![key.fenced.clone()];
        let mut next = 0;
        while let Some((target, _)) = origins.get(next).cloned() {
            let same = rows.iter().filter(|(_, row)| key.is_same_instance(row));
            let moved_here = same.filter(|(_, row)| {
                row.target.as_ref() == Some(&target)
                    && !matches!(row.step, RestartStep::Done | RestartStep::Stays)
            });
            for (other, _) in moved_here {
                if !origins.contains(&other.fenced) {
                    origins.push(other.fenced.clone());
                }
            }
            next += 1;
        }
        origins.split_off(1)
    }

    /// Returns the rows of restarts that have not ended.
    pub(super) fn unfinished(&self) -> Vec<RecoveryRow> {
        lock(&self.0).values().filter(|row| !row.step.is_final()).cloned().collect()
    }
}

/// The results of one pass, which the leader loop shares with the restart tasks.
#[derive(Clone, Debug, Default)]
pub(super) struct PassSnapshot {
    /// When the pass was evaluated.
    pub(super) at: BootTime,
    /// The member list; absent when it could not be read.
    pub(super) view: Option<ClusterView>,
    /// Members that are proven off.
    pub(super) fenced: BTreeMap<MemberName, ValidProof>,
    /// Fenced members whose instances may be restarted now.
    pub(super) ready: BTreeSet<MemberName>,
    /// For each fenced member that is not in `ready`, why its instances may not be restarted now.
    pub(super) obstacles: BTreeMap<MemberName, Obstacle>,
    /// The current incarnation of every stored member.
    pub(super) incarnations: BTreeMap<MemberName, Incarnation>,
    /// Members that are Online again after they were proven off.
    pub(super) returned: BTreeMap<MemberName, EndedProof>,
}

/// A valid proof that a member is off.
#[derive(Clone, Copy, Debug)]
pub(super) struct ValidProof {
    /// The incarnation of the member that is proven off.
    pub(super) incarnation: Incarnation,
    pub(super) kind: ProofKind,
    pub(super) proven_at: BootTime,
    /// Whether the database says that an instance restart has begun on the basis of this proof.
    pub(super) recovery_started: bool,
    /// Whether the member was seen alive after it was proven off, according to the database.
    pub(super) seen_alive: bool,
}

/// A proof that is no longer valid because the member came back.
#[derive(Clone, Copy, Debug)]
pub(super) struct EndedProof {
    /// The incarnation of the member that was proven off.
    pub(super) incarnation: Incarnation,
    pub(super) proven_at: BootTime,
}

impl PassSnapshot {
    pub(super) fn new(
        at: BootTime,
        supervisor: &Supervisor,
        view: Option<&ClusterView>,
        stored: &StoredState,
    ) -> Self {
        let mut snapshot = Self { at, view: view.cloned(), ..Self::default() };
        for (member, row) in &stored.members {
            snapshot.incarnations.insert(member.clone(), row.incarnation);
            let Some(proof) = &row.proof else { continue };
            let proven_at = at.earlier(proof.age);
            if row.is_proven_off() {
                let valid = ValidProof {
                    incarnation: row.incarnation,
                    kind: proof.kind,
                    proven_at,
                    recovery_started: proof.recovery_started,
                    seen_alive: proof.seen_alive,
                };
                snapshot.fenced.insert(member.clone(), valid);
                match supervisor.recovery_obstacle(at, member) {
                    None => drop(snapshot.ready.insert(member.clone())),
                    Some(obstacle) => drop(snapshot.obstacles.insert(member.clone(), obstacle)),
                }
            } else if row.online && proof.incarnation < row.incarnation {
                let ended = EndedProof { incarnation: proof.incarnation, proven_at };
                snapshot.returned.insert(member.clone(), ended);
            }
        }
        snapshot
    }

    /// Explains why a member's instances cannot be restarted now, and what an operator can do.
    ///
    /// The text is meant to be part of a longer sentence.
    pub(super) fn wait_reason(&self, member: &MemberName, dry_run: bool) -> String {
        if dry_run {
            return "this worker runs with --dry-run and changes nothing".to_owned();
        }
        self.obstacles.get(member).map_or_else(|| Obstacle::NotProven.to_string(), ToString::to_string)
    }

    /// Whether restarts must end because the member returned or its proof was withdrawn.
    pub(super) fn is_over(&self, member: &MemberName, incarnation: Incarnation) -> bool {
        self.incarnations.contains_key(member) && self.proof(member, incarnation).is_none()
    }

    /// Returns the proof that this incarnation of the member is off, if there is one.
    pub(super) fn proof(&self, member: &MemberName, incarnation: Incarnation) -> Option<&ValidProof> {
        self.fenced.get(member).filter(|proof| proof.incarnation == incarnation)
    }

    /// Whether the latest member list reports the member as Online.
    pub(super) fn is_online(&self, member: &MemberName) -> bool {
        self.view.as_ref().and_then(|view| view.status(member)) == Some(&ListedStatus::Online)
    }
}
