//! Checks before each move and start: where the instance is, and whether its old member is silent.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex as SyncMutex, PoisonError};
use std::time::Duration;

use apelora_fencing::record::ProofKind;
use apelora_fencing::recovery::{Heard, Place};
use apelora_fencing::{BootTime, Clock, Incarnation, MemberName};
use apelora_incus::{Client, InstanceConfig, Refusal};
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout_at};

use super::context::StandingProof;
use crate::shell::Cluster;

/// Time limit for asking about one instance.
///
/// The cluster forwards this request to the instance's member. If that member is down, the request hangs for
/// 10 s. This can happen until half a minute after the member is listed as Offline. Listing all instances
/// returns immediately during that time.
const INSTANCE_LIMIT: Duration = Duration::from_secs(2);
/// Time limit for the list of all instances (tests/data/incus/README.md section 6).
const LIST_LIMIT: Duration = Duration::from_secs(35);
/// Requests about the same member within this time share one answer.
const SHARED_ANSWER: Duration = Duration::from_millis(500);
/// A member that answers this soon after a person confirmed it off counts as having answered all along.
const ANSWERED_AT_CONFIRMATION: Duration = Duration::from_secs(60);
/// A proof counts as newer than the member's last answer only if it is at least this much later.
///
/// The margin is needed because a proof's time is only accurate to a few seconds.
const NEW_PROOF: Duration = Duration::from_secs(20);
/// Two confirmation times that differ by at most this much belong to the same confirmation.
const SAME_CONFIRMATION: Duration = Duration::from_secs(2);

/// Project and name of an instance.
pub(super) type InstanceName = (String, String);

/// Every instance that the cluster lists.
pub(super) type InstanceList = BTreeMap<InstanceName, ListedInstance>;

/// What the list of all instances says about one of them.
pub(super) struct ListedInstance {
    pub(super) place: Place,
    /// Whether the last stored power state is "running". False if the instance was stopped or its member is
    /// unreachable.
    pub(super) was_running: bool,
}

/// Finds out on which member an instance is.
///
/// An instance of a dead member appears only in the list of all instances (tests/data/incus/README.md section 0, fact 5).
/// Tasks that wait for that list at the same time share it.
#[derive(Default)]
pub(super) struct InstanceLocator {
    requests: AtomicU64,
    /// The latest list, and the number of requests made before it was read.
    latest: Mutex<Option<(u64, Arc<InstanceList>)>>,
}

impl InstanceLocator {
    /// Returns a list of all instances that was read after this call. The error text is human-readable.
    pub(super) async fn list(&self, cluster: &dyn Cluster) -> Result<Arc<InstanceList>, String> {
        let deadline = Instant::now() + LIST_LIMIT;
        let request = self.requests.fetch_add(1, Ordering::SeqCst);
        let late = |_| "the list of all instances could not be requested in time".to_owned();
        let mut latest = timeout_at(deadline, self.latest.lock()).await.map_err(late)?;
        if let Some((covered, list)) = &*latest
            && *covered > request
        {
            return Ok(Arc::clone(list));
        }
        let covered = self.requests.load(Ordering::SeqCst);
        let Some(client) = cluster.client() else { return Err("there is no endpoint".into()) };
        let instances = client.instances(deadline).await.map_err(|failure| failure.to_string())?;
        let listed = |instance: apelora_incus::Instance| {
            let was_running = instance.config.as_ref().is_some_and(InstanceConfig::was_running);
            let listed = ListedInstance { place: place(&instance), was_running };
            ((instance.project, instance.name), listed)
        };
        let list = Arc::new(instances.into_iter().map(listed).collect::<InstanceList>());
        *latest = Some((covered, Arc::clone(&list)));
        Ok(list)
    }

    /// Finds one instance. It counts as deleted only when two requests agree.
    pub(super) async fn locate(
        &self,
        cluster: &dyn Cluster,
        client: &Client,
        project: &str,
        name: &str,
    ) -> Heard {
        let failure = match client.instance(project, name, Instant::now() + INSTANCE_LIMIT).await {
            Ok(instance) => return Heard::Place(place(&instance)),
            Err(failure) => failure,
        };
        match self.list(cluster).await {
            Err(problem) => Heard::Unreadable(problem),
            Ok(list) => match list.get(&(project.to_owned(), name.to_owned())) {
                Some(listed) => Heard::Place(listed.place.clone()),
                None if failure.refusal() == Some(Refusal::NotFound) => Heard::Place(Place::Gone),
                None => Heard::Unreadable(failure.to_string()),
            },
        }
    }
}

fn place(instance: &apelora_incus::Instance) -> Place {
    let member = MemberName::from(instance.location.as_str());
    // A frozen instance counts as running, because it has its storage open. "Ready" is a running instance
    // that reported itself ready.
    Place::At { member, running: matches!(instance.status.as_str(), "Running" | "Ready" | "Frozen") }
}

/// Checks whether a fenced member answers at its own address.
///
/// A booting member begins to answer about a second before it starts its instances. The others list it as
/// Offline until the next round of heartbeats: 3 s as measured, up to 10 s with the default threshold. An
/// instance that is moved and started in that time runs twice. So the member's own address is asked directly
/// before each move and each start. Silence is no proof that it is off.
///
/// After it has answered once, the member may run every instance that was not moved by then, even if it falls
/// silent again. This is stored with the proof, so that the next leader knows it too. Restarts then wait
/// until the member is listed as Online (a new incarnation), is proven off again, or is confirmed off by a
/// person.
///
/// A person's confirmation overrules a member that has answered continuously since the confirmation. It does
/// not overrule a member that fell silent after the confirmation and then answered (PROOF-PERSON-WINS in
/// tests/data/fencing/README.md).
#[derive(Default)]
pub(super) struct LivenessProbe(SyncMutex<BTreeMap<MemberName, Arc<Mutex<ProbeHistory>>>>);

/// Result of a [`LivenessProbe`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Liveness {
    /// The member has not answered since it was proven off, or a person's confirmation overrules its answers.
    Silent,
    /// The member answers now.
    Answers,
    /// The member is silent now, but was seen alive after it was proven off.
    WasAlive,
}

/// What the probes of one fenced member found.
#[derive(Default)]
struct ProbeHistory {
    incarnation: Incarnation,
    /// Time and result of the latest request.
    latest: Option<(BootTime, bool)>,
    /// When the member was last seen alive.
    alive_at: Option<BootTime>,
    /// When a person confirmed the member off, and whether it has answered ever since.
    confirmation: Option<(BootTime, bool)>,
}

impl ProbeHistory {
    /// Returns the history of this incarnation, discarding that of an older one.
    fn of(&mut self, incarnation: Incarnation) -> &mut Self {
        if self.incarnation != incarnation {
            *self = Self { incarnation, ..Self::default() };
        }
        self
    }

    /// Whether a person's confirmation overrules the member's answers.
    fn is_overruled(&mut self, now: BootTime, proof: &StandingProof, answers: bool) -> bool {
        if proof.kind != ProofKind::Person {
            return false;
        }
        let confirmed_at = proof.proven_at;
        let is_same = |at: BootTime| {
            at.since(confirmed_at) <= SAME_CONFIRMATION && confirmed_at.since(at) <= SAME_CONFIRMATION
        };
        let so_far = match self.confirmation {
            Some((at, so_far)) if is_same(at) => so_far,
            _ => !proof.seen_alive && now.since(confirmed_at) <= ANSWERED_AT_CONFIRMATION,
        };
        let always_answered = so_far && answers;
        self.confirmation = Some((confirmed_at, always_answered));
        always_answered
    }
}

impl LivenessProbe {
    fn history(&self, member: &MemberName) -> Arc<Mutex<ProbeHistory>> {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        Arc::clone(all.entry(member.clone()).or_default())
    }

    /// Probes a member that is proven off for signs of life.
    pub(super) async fn check(
        &self,
        cluster: &dyn Cluster,
        clock: &dyn Clock,
        member: &MemberName,
        proof: &StandingProof,
    ) -> Liveness {
        let history = self.history(member);
        let requested_at = clock.boot();
        let mut history = history.lock().await;
        let history = history.of(proof.incarnation);
        let answers = match history.latest {
            // Another task asked while this one waited for the lock.
            Some((at, answered)) if at >= requested_at || clock.boot().since(at) < SHARED_ANSWER => answered,
            _ => {
                let at = clock.boot();
                let answered = cluster.answers(member).await;
                history.latest = Some((at, answered));
                answered
            }
        };
        if history.is_overruled(requested_at, proof, answers) {
            return Liveness::Silent;
        }
        if answers {
            history.alive_at = Some(clock.boot());
            return Liveness::Answers;
        }
        let proven_by = match proof.kind {
            ProofKind::Person => proof.proven_at,
            ProofKind::PowerOff | ProofKind::LeaseDead => proof.proven_at.earlier(NEW_PROOF),
        };
        if proof.seen_alive || history.alive_at.is_some_and(|alive_at| proven_by <= alive_at) {
            return Liveness::WasAlive;
        }
        Liveness::Silent
    }

    /// Records that the member was seen alive by other means than a probe.
    pub(super) async fn saw_alive(&self, member: &MemberName, incarnation: Incarnation, at: BootTime) {
        self.history(member).lock().await.of(incarnation).alive_at = Some(at);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn running_ready_and_frozen_instances_run() {
        for (status, is) in [
            ("Running", true),
            ("Ready", true),
            ("Frozen", true),
            ("Stopped", false),
            ("Error", false),
            ("running", false),
        ] {
            let instance = apelora_incus::Instance {
                project: "default".into(),
                name: "db".into(),
                location: "s2".into(),
                status: status.into(),
                kind: "container".into(),
                config: None,
                has_backups: None,
            };
            assert_eq!(place(&instance), Place::At { member: "s2".into(), running: is }, "{status}");
        }
    }
}
