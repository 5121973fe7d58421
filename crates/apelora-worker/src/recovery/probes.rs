//! Checks that run before an instance is moved or started.
//!
//! They locate the instance and verify that its old member does not answer.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex as SyncMutex};
use std::time::Duration;

use apelora_fencing::recovery::{ActionResult, InstanceLocation};
use apelora_fencing::stored_rows::ProofKind;
use apelora_fencing::{BootTime, Clock, Incarnation, MemberName};
use apelora_incus::{Client, InstanceConfig, RefusalKind};
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout_at};

use super::context::ValidProof;
use crate::leadership::ClusterSource;
use crate::shared_state::lock;

/// Time limit for asking Incus about one instance.
///
/// Incus forwards the request to the instance's member. If that member is down, the request hangs for 10 s,
/// even in the first 30 s after the member is listed as Offline. Listing all instances is fast during that
/// period, so the worker gives up early and uses the list instead.
const INSTANCE_TIMEOUT: Duration = Duration::from_secs(2);
/// Time limit for listing all instances (tests/data/incus/README.md section 6).
const LIST_TIMEOUT: Duration = Duration::from_secs(35);
/// How long the result of probing a member is cached, so that concurrent restart tasks share it.
const PROBE_CACHE_LIFETIME: Duration = Duration::from_millis(500);
/// A short period that begins when a person confirms that a member is off.
///
/// If the member answers its first probe in this period, it is assumed never to have stopped answering. The
/// answer therefore does not count as the member coming back.
const FIRST_PROBE_WINDOW: Duration = Duration::from_secs(60);
/// The minimum time between a member's last sign of life and a usable proof.
///
/// The margin is needed because a proof's time is only accurate to a few seconds.
const PROOF_TIME_MARGIN: Duration = Duration::from_secs(20);
/// Tolerance for recognising a person's confirmation by its time.
///
/// Two times that differ by at most this much are treated as the same confirmation.
const CONFIRMATION_TIME_TOLERANCE: Duration = Duration::from_secs(2);

/// Project and name of an instance.
pub(super) type InstanceName = (String, String);

/// Every instance that the cluster lists.
pub(super) type InstanceList = BTreeMap<InstanceName, ListedInstance>;

/// One instance, as it appears in the cluster's list of all instances.
pub(super) struct ListedInstance {
    pub(super) location: InstanceLocation,
    /// Whether the instance's configuration in Incus gives "running" as its last power state.
    ///
    /// Incus omits the configuration if the instance's member is unreachable, so the field is `false` in that
    /// case.
    pub(super) was_running: bool,
}

/// Finds out which member an instance is on.
///
/// If that member is dead, a direct lookup fails, and only Incus' list of all instances shows the instance
/// (tests/data/incus/README.md section 0, fact 5). Concurrent tasks share one request for that list.
#[derive(Default)]
pub(super) struct InstanceLocator {
    /// Counts the calls of [`Self::list`].
    requests: AtomicU64,
    /// The latest instance list, and how many calls of [`Self::list`] had begun when it was requested.
    ///
    /// Those calls can all use this list.
    latest: Mutex<Option<(u64, Arc<InstanceList>)>>,
}

impl InstanceLocator {
    /// Returns a fresh list of all instances, read after this call began. The error text is human-readable.
    pub(super) async fn list(&self, cluster: &dyn ClusterSource) -> Result<Arc<InstanceList>, String> {
        let deadline = Instant::now() + LIST_TIMEOUT;
        let request = self.requests.fetch_add(1, Ordering::SeqCst);
        let timed_out = |_| "the list of all instances could not be requested in time".to_owned();
        let mut latest = timeout_at(deadline, self.latest.lock()).await.map_err(timed_out)?;
        if let Some((covered, list)) = &*latest
            && *covered > request
        {
            return Ok(Arc::clone(list));
        }
        let covered = self.requests.load(Ordering::SeqCst);
        let Some(client) = cluster.client() else { return Err("there is no endpoint".into()) };
        let instances = client.instances(deadline).await.map_err(|err| err.to_string())?.instances;
        let listed = |instance: apelora_incus::Instance| {
            let was_running = instance.config.as_ref().is_some_and(InstanceConfig::was_running);
            let listed = ListedInstance { location: location(&instance), was_running };
            ((instance.project, instance.name), listed)
        };
        let list = Arc::new(instances.into_iter().map(listed).collect::<InstanceList>());
        *latest = Some((covered, Arc::clone(&list)));
        Ok(list)
    }

    /// Locates one instance. It counts as deleted only if a direct lookup returns "not found" and the full
    /// list omits it too.
    pub(super) async fn locate(
        &self,
        cluster: &dyn ClusterSource,
        client: &Client,
        project: &str,
        name: &str,
    ) -> ActionResult {
        let err = match client.instance(project, name, Instant::now() + INSTANCE_TIMEOUT).await {
            Ok(instance) => return ActionResult::Located(location(&instance)),
            Err(err) => err,
        };
        match self.list(cluster).await {
            Err(problem) => ActionResult::Unreadable(problem),
            Ok(list) => match list.get(&(project.to_owned(), name.to_owned())) {
                Some(listed) => ActionResult::Located(listed.location.clone()),
                None if err.refusal() == Some(RefusalKind::NotFound) => {
                    ActionResult::Located(InstanceLocation::Gone)
                }
                None => ActionResult::Unreadable(err.to_string()),
            },
        }
    }
}

fn location(instance: &apelora_incus::Instance) -> InstanceLocation {
    let member = MemberName::from(instance.location.as_str());
    // A frozen instance counts as running, because it has its storage open. "Ready" is a running instance
    // that reported itself ready.
    let running = matches!(instance.status.as_str(), "Running" | "Ready" | "Frozen");
    InstanceLocation::At { member, running }
}

/// Checks whether a fenced member answers a request sent directly to its address.
///
/// The worker probes immediately before it moves or starts an instance, because the member list lags behind.
/// A booting member can start its instances while still listed as Offline, until the next heartbeat round
/// (measured: 3 s; up to 10 s by default). It answers probes about a second before it starts them. A missing
/// answer does not prove that the member is off.
///
/// A member that has answered once may be running instances, even if it stops answering. The worker stores
/// this with the proof, so that the next leader knows too. Restarts then wait until the member is listed as
/// Online, is proven off again, or is confirmed off by a person.
///
/// After a person confirms that the member is off, answers are ignored until a probe goes unanswered. Any
/// later answer means that the member is alive (PROOF-PERSON-WINS in tests/data/fencing/README.md).
#[derive(Default)]
pub(super) struct LivenessProbe(SyncMutex<BTreeMap<MemberName, Arc<Mutex<ProbeHistory>>>>);

/// Result of a [`LivenessProbe`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Liveness {
    /// The member has not answered a probe since it was proven off.
    ///
    /// A member that does answer also counts as silent if a person has confirmed that it is off.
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
    /// When the member was last probed, and whether it answered.
    latest: Option<(BootTime, bool)>,
    /// When the member was last seen alive.
    alive_at: Option<BootTime>,
    /// When a person confirmed that the member is off, and whether the member has answered every probe since.
    confirmation: Option<(BootTime, bool)>,
}

impl ProbeHistory {
    /// Returns the probe history of `incarnation`, discarding that of an older incarnation.
    fn for_incarnation(&mut self, incarnation: Incarnation) -> &mut Self {
        if self.incarnation != incarnation {
            *self = Self { incarnation, ..Self::default() };
        }
        self
    }

    /// Whether a person's confirmation that the member is off overrides its answers to probes.
    ///
    /// Returns true only if the member has answered every probe since the confirmation.
    fn is_overruled(&mut self, now: BootTime, proof: &ValidProof, answers: bool) -> bool {
        if proof.kind != ProofKind::Person {
            return false;
        }
        let confirmed_at = proof.proven_at;
        let is_same = |at: BootTime| {
            at.since(confirmed_at) <= CONFIRMATION_TIME_TOLERANCE
                && confirmed_at.since(at) <= CONFIRMATION_TIME_TOLERANCE
        };
        let answered_so_far = match self.confirmation {
            Some((at, answered_so_far)) if is_same(at) => answered_so_far,
            _ => !proof.seen_alive && now.since(confirmed_at) <= FIRST_PROBE_WINDOW,
        };
        let always_answered = answered_so_far && answers;
        self.confirmation = Some((confirmed_at, always_answered));
        always_answered
    }
}

impl LivenessProbe {
    fn history(&self, member: &MemberName) -> Arc<Mutex<ProbeHistory>> {
        let mut histories = lock(&self.0);
        Arc::clone(histories.entry(member.clone()).or_default())
    }

    /// Probes a member that is proven off for signs of life.
    pub(super) async fn check(
        &self,
        cluster: &dyn ClusterSource,
        clock: &dyn Clock,
        member: &MemberName,
        proof: &ValidProof,
    ) -> Liveness {
        let history = self.history(member);
        let requested_at = clock.boot();
        let mut history = history.lock().await;
        let history = history.for_incarnation(proof.incarnation);
        let answers = match history.latest {
            // Reuse a probe that is very recent, or that began while this task waited for the lock.
            Some((at, answered)) if at >= requested_at || clock.boot().since(at) < PROBE_CACHE_LIFETIME => {
                answered
            }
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
        let earliest_proof_time = match proof.kind {
            ProofKind::Person => proof.proven_at,
            ProofKind::PowerOff | ProofKind::LeaseDead => proof.proven_at.earlier(PROOF_TIME_MARGIN),
        };
        if proof.seen_alive || history.alive_at.is_some_and(|alive_at| earliest_proof_time <= alive_at) {
            return Liveness::WasAlive;
        }
        Liveness::Silent
    }

    /// Records that the member was seen alive by something other than a probe.
    pub(super) async fn record_alive(&self, member: &MemberName, incarnation: Incarnation, at: BootTime) {
        self.history(member).lock().await.for_incarnation(incarnation).alive_at = Some(at);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn running_ready_and_frozen_instances_run() {
        for (status, expected) in [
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
                problem: None,
            };
            assert_eq!(
                location(&instance),
                InstanceLocation::At { member: "s2".into(), running: expected },
                "{status}"
            );
        }
    }
}
