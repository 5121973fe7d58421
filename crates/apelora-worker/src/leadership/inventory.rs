//! Stores which instances run on each healthy member, with their settings.
//!
//! This is needed because Incus stops reporting an instance's settings when its member fails
//! (tests/data/incus/README.md section 0, fact 5).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use apelora_fencing::MemberName;
use apelora_fencing::cluster_view::{ClusterView, ListedStatus};
use apelora_fencing::restart_plan::Instance;
use apelora_fencing::write::CommitError;
use futures_util::FutureExt as _;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tracing::{debug, warn};

use super::context::WorkerContext;
use super::database::{LeaderLease, timed_read, timed_write};
use super::messages::LoopMessage;
use super::term::LeaderTerm;
use crate::cluster_view;
use crate::notice::Notice;
use crate::shared_state::send_if_changed;

/// Time limit for listing all instances. To build the list, Incus queries every member.
const LIST_TIMEOUT: Duration = Duration::from_secs(35);
/// How long to wait before listing instances after the set of Online members changes.
///
/// A member that has just come back cannot answer at once.
const SETTLE_TIME: Duration = Duration::from_secs(5);
/// How many times in a row listing the instances may fail before the worker warns. One or two failures are
/// normal when a member goes down.
const FAILURES_BEFORE_WARNING: u32 = 3;

/// The leader loop's handle to the inventory task.
pub(super) struct InventoryHandle {
    online: watch::Sender<BTreeSet<MemberName>>,
}

impl InventoryHandle {
    /// Returns the handle, and the task that keeps the stored inventory up to date.
    pub(super) fn new(term: LeaderTerm) -> (Self, impl Future<Output = ()> + Send) {
        let (sender, online) = watch::channel(BTreeSet::new());
        (Self { online: sender }, run(term, online))
    }

    /// Tells the inventory task which members are Online. If that set has changed, the task lists the
    /// instances again.
    pub(super) fn update(&self, view: &ClusterView) {
        let online = view.members().iter().filter(|listed| listed.status == ListedStatus::Online);
        send_if_changed(&self.online, online.map(|listed| listed.name.clone()).collect());
    }
}

async fn run(term: LeaderTerm, mut online: watch::Receiver<BTreeSet<MemberName>>) {
    let LeaderTerm { context, lease, leader_loop } = term;
    let mut cache: BTreeMap<MemberName, Vec<Instance>> = BTreeMap::new();
    let mut failures = 0;
    let mut is_first = true;
    loop {
        tokio::select! {
            () = sleep(context.config.intervals.inventory) => {}
            changed = online.changed() => match changed {
                // Skip the delay after the first member list, because a member may fail within seconds.
                Ok(()) if std::mem::take(&mut is_first) => {}
                Ok(()) => sleep(SETTLE_TIME).await,
                Err(_) => return,
            },
        }
        let online_before = online.borrow_and_update().clone();
        let listing = context.cluster.instances(Instant::now() + LIST_TIMEOUT);
        let listed = match timed_read(LIST_TIMEOUT + SETTLE_TIME, listing).await {
            Ok(listed) => listed,
            Err(problem) => {
                debug!(problem, "the instances could not be listed");
                failures += 1;
                if failures == FAILURES_BEFORE_WARNING {
                    context.notices.send(Notice::InstancesUnreadable { problem });
                }
                continue;
            }
        };
        // Keep only members that were Online both before and after the request.
        let online: BTreeSet<_> = online.borrow().intersection(&online_before).cloned().collect();
        let inventory = cluster_view::inventory(&listed.instances, &online, &listed.shared_pools);
        match online.iter().find(|member| !inventory.contains_key(*member)) {
            // The member has just failed, or a hung instance prevents it from listing its instances.
            Some(silent) => {
                failures += 1;
                if failures == FAILURES_BEFORE_WARNING {
                    let problem = format!(
                        "{silent} is Online but does not list its instances; one of them may be hanging"
                    );
                    context.notices.send(Notice::InstancesUnreadable { problem });
                }
            }
            None if std::mem::take(&mut failures) >= FAILURES_BEFORE_WARNING => {
                context.notices.send(Notice::InstancesReadable);
            }
            None => {}
        }
        match timed_write(copy_moved_instances(&context, &*lease, &listed.instances, &mut cache).boxed())
            .await
        {
            Ok(()) => {}
            Err(CommitError::Deposed) => return leader_loop.send(LoopMessage::LeaseLost),
            Err(failure) => {
                warn!(?failure, "the inventory could not be stored");
                continue;
            }
        }
        for (member, instances) in inventory {
            if cache.get(&member) == Some(&instances) {
                continue;
            }
            match timed_write(lease.save_inventory(&member, &instances)).await {
                Ok(()) => drop(cache.insert(member, instances)),
                Err(CommitError::Deposed) => return leader_loop.send(LoopMessage::LeaseLost),
                Err(failure) => warn!(%member, ?failure, "the inventory could not be stored"),
            }
        }
    }
}

/// Copies the stored settings of each moved instance to the inventory of its new member.
///
/// This must succeed before the old member's inventory is overwritten: if the new member is down, the worker
/// cannot get the settings anywhere else.
///
/// `cache` holds the inventory last written for each member. The new members' entries are invalidated.
async fn copy_moved_instances(
    context: &WorkerContext,
    lease: &dyn LeaderLease,
    listed: &[apelora_incus::Instance],
    cache: &mut BTreeMap<MemberName, Vec<Instance>>,
) -> Result<(), CommitError> {
    let stored = context.database.inventory().await.map_err(|problem| {
        debug!(problem, "the stored inventory could not be read");
        CommitError::Unknown
    })?;
    let locations: BTreeMap<_, _> = listed.iter().map(|i| ((&i.project, &i.name), &i.location)).collect();
    let mut arrivals: BTreeMap<MemberName, Vec<Instance>> = BTreeMap::new();
    for instance in &stored {
        let Some(location) = locations.get(&(&instance.project, &instance.name)) else { continue };
        let member = MemberName::from(location.as_str());
        if member != instance.member {
            arrivals.entry(member.clone()).or_default().push(Instance { member, ..instance.clone() });
        }
    }
    for (member, mut instances) in arrivals {
        instances.extend(stored.iter().filter(|instance| instance.member == member).cloned());
        cache.remove(&member);
        lease.save_inventory(&member, &instances).await?;
    }
    Ok(())
}
