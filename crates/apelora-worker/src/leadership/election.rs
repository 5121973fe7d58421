//! Leader election. A worker tries to acquire the leader lease, leads until the lease ends, then becomes a
//! follower again.

use std::sync::Arc;
use std::time::Duration;

use apelora_fencing::cluster_view::ListedStatus;
use apelora_fencing::time::millis;
use apelora_fencing::{HolderId, MemberName};
use apelora_leader::Standby;
use apelora_leader::event::StepDownCause;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};
use tracing::{info, warn};

use super::cluster::read_cluster;
use super::context::WorkerContext;
use super::database::{LeaderLease, timed_read};
use super::leader_loop::LeaderLoop;
use super::member_reports::ReportRequest;
use super::network_watch;
use super::reporter::Reporter;
use super::self_report::{self, ElectionState};
use crate::notice::{Notice, StepDownReason};

/// Time limit for one attempt to acquire the leader lease.
const CAMPAIGN_TIMEOUT: Duration = Duration::from_secs(5);
/// How long after the expiry of the leader lease a worker asks for it, so that the database's clock has passed it too.
const EXPIRY_SLACK: Duration = Duration::from_millis(50);
/// The pause between two reads of [`watch_renewals`], by which a takeover can be late. A read that Galera holds up during
/// a change of membership adds to that.
const RENEWAL_POLL: Duration = Duration::from_millis(200);
/// The pause after an attempt that has failed although the leader lease is free.
const CONFLICT_PAUSE: Duration = Duration::from_millis(500);
/// How long a worker stays out of the election while it cannot tell whether the database is its cluster's.
///
/// After that it competes, because only a leader can tell operators why the members' UUIDs do not arrive.
const IDENTITY_TIMEOUT: Duration = Duration::from_secs(40);

/// The state of a worker while it is not the leader.
struct Follower {
    context: Arc<WorkerContext>,
    /// Identifies this process as holder of the lease.
    holder: HolderId,
    /// The member that this worker runs on.
    own_host: Option<MemberName>,
    /// Whether `own_host` was learned from the cluster rather than assumed from the configured host name.
    knows_own_host: bool,
    /// Whether the worker's own host was Offline. If so, the worker does not try to become leader until that
    /// host is Online.
    own_host_offline: bool,
    /// Whether the database belongs to another cluster. While this is set, the worker does not try to become
    /// leader.
    is_foreign_database: bool,
    /// Since when the worker waits for the members' UUIDs, which show whose database it is.
    identity_awaited_since: Option<Instant>,
    /// The latest problem with the database. It is logged once, not at each attempt.
    problem: Option<String>,
    /// Whether the latest attempt reached the database, and did not get the leader lease.
    is_standby: bool,
    standby: Standby,
}

/// Competes for the leader lease, and leads while holding it. Returns when `stop` becomes true.
pub(crate) async fn run(context: Arc<WorkerContext>, stop: watch::Receiver<bool>) {
    let holder = HolderId((context.new_id)());
    let (state, states) = watch::channel(ElectionState::default());
    let network = network_watch::run(Arc::clone(&context), states.clone(), stop.clone());
    let reports = self_report::run(Arc::clone(&context), holder, states, stop.clone());
    let renewals = watch_renewals(Arc::clone(&context), stop.clone());
    tokio::join!(compete(context, holder, &state, stop), reports, network, renewals);
}

/// Reads the leader lease often enough to see each renewal at once, if the wait for it begins only then.
async fn watch_renewals(context: Arc<WorkerContext>, mut stop: watch::Receiver<bool>) {
    let read = async {
        while context.database.times_lease_itself() {
            // The election reports a database that does not answer.
            let left = timed_read(CAMPAIGN_TIMEOUT, context.database.lease_left(&*context.clock)).await;
            sleep(if left.is_ok() { RENEWAL_POLL } else { CONFLICT_PAUSE }).await;
        }
    };
    tokio::select! {
        biased;
        _ = stop.wait_for(|stop| *stop) => {}
        () = read => {}
    }
}

async fn compete(
    context: Arc<WorkerContext>,
    holder: HolderId,
    state: &watch::Sender<ElectionState>,
    mut stop: watch::Receiver<bool>,
) {
    let mut reporter = Reporter::default();
    let mut follower = Follower {
        holder,
        // Until the cluster can be read, assume that the member with this host's name is the worker's own
        // host.
        own_host: Some(context.config.host.as_str().into()),
        knows_own_host: false,
        own_host_offline: false,
        is_foreign_database: false,
        identity_awaited_since: None,
        problem: None,
        is_standby: false,
        standby: Standby::default(),
        context,
    };
    while !*stop.borrow() {
        let lease = tokio::select! {
            biased;
            _ = stop.wait_for(|stop| *stop) => return,
            lease = follower.campaign() => lease,
        };
        follower.publish(state, lease.is_some());
        let Some(lease) = lease else {
            follower.pause(&mut stop).await;
            continue;
        };
        let context = Arc::clone(&follower.context);
        let (own_host, standby) = (follower.own_host.clone(), std::mem::take(&mut follower.standby));
        let leader = LeaderLoop::new(context, lease, follower.holder, own_host, reporter, standby);
        let ended = leader.run(&mut stop).await;
        reporter = ended.reporter;
        follower.on_leadership_ended(ended.reason, ended.own_host);
        if ended.reason != StepDownReason::OwnHostDiscovered {
            follower.pause(&mut stop).await;
        }
    }
}

impl Follower {
    /// Passes the worker's part in the election on to its report, if that has changed.
    fn publish(&self, state: &watch::Sender<ElectionState>, is_leading: bool) {
        let new = ElectionState {
            own_host: self.own_host.clone().filter(|_| self.knows_own_host),
            competes: !self.own_host_offline
                && !self.is_foreign_database
                && (is_leading || !self.is_behind()),
            is_leading,
        };
        state.send_if_modified(|old| std::mem::replace(old, new.clone()) != new);
    }

    /// Tries to acquire the leader lease, if this worker may become leader.
    async fn campaign(&mut self) -> Option<Arc<dyn LeaderLease>> {
        if self.own_host_offline || !self.knows_own_host || self.is_foreign_database || self.awaits_identity()
        {
            self.check_cluster().await;
        }
        let health = &self.context.health;
        if self.is_foreign_database {
            health.set_not_ready("the database belongs to another cluster".into());
            return None;
        }
        if self.awaits_identity() {
            health.set_not_ready("it is not known yet whether the database belongs to this cluster".into());
            return None;
        }
        if self.own_host_offline {
            health.set_not_ready("the cluster reports the host that this worker runs on as Offline".into());
            return None;
        }
        if self.is_behind() {
            health.set_not_ready("this host is not known to have the newest configuration".into());
            return None;
        }
        let clock = Arc::clone(&self.context.clock);
        let campaign = timeout(CAMPAIGN_TIMEOUT, self.context.database.campaign(self.holder, clock)).await;
        let problem = match campaign {
            Ok(Ok(lease)) => {
                if lease.is_none() {
                    self.is_standby = true;
                    health.set_following(self.context.clock.boot());
                }
                if self.problem.take().is_some() {
                    info!("the leader's lease can be requested again");
                }
                return lease;
            }
            Ok(Err(problem)) => format!("the database does not answer: {problem}"),
            Err(_) => format!("the database did not answer within {} s", CAMPAIGN_TIMEOUT.as_secs()),
        };
        health.set_not_ready(problem.clone());
        if self.problem.as_ref() != Some(&problem) {
            warn!(problem, "the leader's lease could not be requested; the worker keeps trying");
            self.problem = Some(problem);
        }
        None
    }

    fn is_behind(&self) -> bool {
        self.context.config.has_caught_up.as_ref().is_some_and(|gate| !*gate.borrow())
    }

    fn awaits_identity(&self) -> bool {
        self.identity_awaited_since.is_some_and(|since| since.elapsed() < IDENTITY_TIMEOUT)
    }

    /// Reads the cluster and updates `own_host`, `own_host_offline` and `is_foreign_database`.
    async fn check_cluster(&mut self) {
        let reading = read_cluster(&self.context).await;
        let Ok(view) = &reading.view else { return };
        if !self.knows_own_host {
            self.set_own_host(reading.own_host);
        }
        if let Some(cluster) = &reading.cluster {
            let request = ReportRequest::default();
            let reports = self.context.cluster.member_reports(&self.context.clock, view, &request).await;
            if let Ok(stored) = self.context.database.persisted().await {
                let ids = (cluster, reading.former_ids.as_slice());
                self.set_foreign_database(stored.belongs_to_other_cluster(ids, view, &reports));
            }
        }
        let own_status = self.own_host.as_ref().and_then(|host| view.status(host));
        // A host that has left the cluster no longer keeps this worker from campaigning.
        self.own_host_offline &= own_status.is_some_and(|status| !status.is_alive());
    }

    /// Records whether the database belongs to another cluster. `None` means that this cannot be told yet.
    fn set_foreign_database(&mut self, is_foreign: Option<bool>) {
        let Some(is_foreign) = is_foreign else {
            self.identity_awaited_since.get_or_insert_with(Instant::now);
            return;
        };
        if is_foreign && !self.is_foreign_database {
            warn!("the database belongs to another cluster; this worker will not lead");
        }
        (self.is_foreign_database, self.identity_awaited_since) = (is_foreign, None);
    }

    fn set_own_host(&mut self, own_host: Option<MemberName>) {
        self.own_host = own_host;
        self.knows_own_host = true;
        if let Some(member) = &self.own_host {
            self.context.notices.send(Notice::OwnHost { member: member.clone() });
        }
    }

    fn on_leadership_ended(&mut self, reason: StepDownReason, own_host: Option<MemberName>) {
        if reason == StepDownReason::OwnHostDiscovered {
            self.set_own_host(own_host);
        }
        self.own_host_offline = reason == StepDownReason::StateMachine(StepDownCause::OwnHostOffline);
        self.is_foreign_database |= reason == StepDownReason::StateMachine(StepDownCause::OtherCluster);
        self.context.health.set_not_ready(format!("it stopped leading: {reason}"));
    }

    /// Waits until the next attempt to become leader, or until the worker is stopped.
    async fn pause(&mut self, stop: &mut watch::Receiver<bool>) {
        tokio::select! {
            biased;
            _ = stop.wait_for(|stop| *stop) => {}
            () = self.await_next_attempt() => {}
        }
    }

    /// Waits for the campaign interval, or until the leader lease expires if that comes first.
    async fn await_next_attempt(&mut self) {
        let mut next = Instant::now() + self.campaign_interval();
        if std::mem::take(&mut self.is_standby)
            && let Ok(left) =
                timed_read(CAMPAIGN_TIMEOUT, self.context.database.lease_left(&*self.context.clock)).await
        {
            let wait = if left.is_zero() { CONFLICT_PAUSE } else { left + EXPIRY_SLACK };
            let (expiry, limits) = (Instant::now() + wait, &self.context.config.limits);
            next = next.min(expiry);
            if Standby::should_watch(left, limits) {
                next = next.min(Instant::now() + limits.pass_interval);
                let _ = timeout_at(expiry, self.watch_members()).await;
            }
        }
        sleep_until(next).await;
    }

    /// Reads the member list for the [`Standby`], and probes the members if one is Offline.
    async fn watch_members(&mut self) {
        let WorkerContext { cluster, clock, config, .. } = &*self.context;
        let view = read_cluster(&self.context).await.view.ok();
        // The list counts even if the election cancels the probes.
        self.standby.observe(clock.boot(), view.as_ref(), &config.limits);
        if let Some(view) = &view
            && view.members().iter().any(|listed| listed.status == ListedStatus::Offline)
        {
            let request = ReportRequest { probe_all: true, ..ReportRequest::default() };
            self.standby.observe_probes(&cluster.member_reports(clock, view, &request).await);
        }
    }

    /// Returns the delay before the next attempt to become the leader, including random jitter.
    fn campaign_interval(&self) -> Duration {
        let intervals = &self.context.config.intervals;
        let range = millis(intervals.jitter).saturating_add(1);
        // The lower half of a UUID is random except for its first two bits.
        let (_, random) = (self.context.new_id)().as_u64_pair();
        intervals.campaign + Duration::from_millis((random & (u64::MAX >> 2)) % range)
    }
}
