//! Stores which instances run on each healthy member, with their settings.
//!
//! The cluster forgets an instance's settings when its member fails (tests/data/incus/README.md section 0, fact 5).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use apelora_fencing::MemberName;
use apelora_fencing::restart::Instance;
use apelora_fencing::view::{ClusterView, Status};
use apelora_fencing::write::CommitError;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tracing::{debug, warn};

use super::context::Context;
use super::database::LeaderLease;
use super::messages::{LoopMessage, LoopSender};
use crate::cluster_view;
use crate::notice::Notice;

/// Time limit for the list of all instances. The cluster asks every member for it.
const LIST_LIMIT: Duration = Duration::from_secs(35);
/// Pause after a change of the members. A member that just returned needs it before it can answer.
const SETTLE_TIME: Duration = Duration::from_secs(5);
/// Consecutive failures before a warning is sent. One or two are normal when a member fails.
const FAILURES_BEFORE_WARNING: u32 = 3;
/// Time limit for storing the instances of one member.
const SAVE_LIMIT: Duration = Duration::from_secs(10);

/// The leader loop's handle to the inventory task.
pub(super) struct InventoryHandle {
    online: watch::Sender<BTreeSet<MemberName>>,
}

impl InventoryHandle {
    /// Returns the handle, and the task that keeps the inventory.
    pub(super) fn new(
        context: Arc<Context>,
        lease: Arc<dyn LeaderLease>,
        leader_loop: LoopSender,
    ) -> (Self, impl Future<Output = ()> + Send) {
        let (sender, online) = watch::channel(BTreeSet::new());
        (Self { online: sender }, run(context, lease, online, leader_loop))
    }

    /// Tells the task which members are Online. A change triggers a new reading.
    pub(super) fn update(&self, view: &ClusterView) {
        let online: BTreeSet<_> =
            view.members().iter().filter(|l| l.status == Status::Online).map(|l| l.name.clone()).collect();
        self.online.send_if_modified(|before| {
            let changed = *before != online;
            *before = online;
            changed
        });
    }
}

async fn run(
    context: Arc<Context>,
    lease: Arc<dyn LeaderLease>,
    mut online: watch::Receiver<BTreeSet<MemberName>>,
    leader_loop: LoopSender,
) {
    let mut stored: BTreeMap<MemberName, Vec<Instance>> = BTreeMap::new();
    let mut failures = 0;
    let mut is_first = true;
    loop {
        tokio::select! {
            () = sleep(context.config.intervals.inventory) => {}
            changed = online.changed() => match changed {
                // Read at once after the first list: a member may fail in the next seconds.
                Ok(()) if std::mem::take(&mut is_first) => {}
                Ok(()) => sleep(SETTLE_TIME).await,
                Err(_) => return,
            },
        }
        let online_before = online.borrow_and_update().clone();
        let listed =
            timeout(LIST_LIMIT + SETTLE_TIME, context.cluster.instances(Instant::now() + LIST_LIMIT)).await;
        let listed = match listed.unwrap_or_else(|_| Err("it took too long".into())) {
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
        // Only members that were Online before and after the request.
        let online: BTreeSet<_> = online.borrow().intersection(&online_before).cloned().collect();
        let inventory = cluster_view::inventory(&listed.instances, &online, &listed.shared_pools);
        match online.iter().find(|member| !inventory.contains_key(*member)) {
            // The member just failed, or one hanging instance keeps it from listing any.
            Some(silent) => {
                failures += 1;
                if failures == FAILURES_BEFORE_WARNING {
                    let problem = format!(
                        "{silent} is Online and does not tell what it runs, as when an instance hangs there"
                    );
                    context.notices.send(Notice::InstancesUnreadable { problem });
                }
            }
            None if std::mem::take(&mut failures) >= FAILURES_BEFORE_WARNING => {
                context.notices.send(Notice::InstancesReadable);
            }
            None => {}
        }
        let copied = copy_moved(&context, &*lease, &listed.instances, &mut stored);
        match timeout(SAVE_LIMIT, copied).await.unwrap_or(Err(CommitError::Unknown)) {
            Ok(()) => {}
            Err(CommitError::Deposed) => return leader_loop.send(LoopMessage::LeaseLost),
            Err(failure) => {
                warn!(?failure, "the inventory could not be stored");
                continue;
            }
        }
        for (member, instances) in inventory {
            if stored.get(&member) == Some(&instances) {
                continue;
            }
            let saved = timeout(SAVE_LIMIT, lease.save_inventory(&member, &instances)).await;
            match saved.unwrap_or(Err(CommitError::Unknown)) {
                Ok(()) => drop(stored.insert(member, instances)),
                Err(CommitError::Deposed) => return leader_loop.send(LoopMessage::LeaseLost),
                Err(failure) => warn!(%member, ?failure, "the inventory could not be stored"),
            }
        }
    }
}

/// Copies the stored settings of each moved instance to the inventory of its new member.
///
/// This must succeed before the old member's inventory is replaced: if the new member has failed, no other copy of the
/// settings exists. Members whose inventory changes are removed from the cache `stored`.
async fn copy_moved(
    context: &Context,
    lease: &dyn LeaderLease,
    listed: &[apelora_incus::Instance],
    stored: &mut BTreeMap<MemberName, Vec<Instance>>,
) -> Result<(), CommitError> {
    let known = context.database.inventory().await.map_err(|problem| {
        debug!(problem, "the stored inventory could not be read");
        CommitError::Unknown
    })?;
    let locations: BTreeMap<_, _> = listed.iter().map(|i| ((&i.project, &i.name), &i.location)).collect();
    let mut arrivals: BTreeMap<MemberName, Vec<Instance>> = BTreeMap::new();
    for instance in &known {
        let Some(location) = locations.get(&(&instance.project, &instance.name)) else { continue };
        let member = MemberName::from(location.as_str());
        if member != instance.member {
            arrivals.entry(member.clone()).or_default().push(Instance { member, ..instance.clone() });
        }
    }
    for (member, mut instances) in arrivals {
        instances.extend(known.iter().filter(|instance| instance.member == member).cloned());
        stored.remove(&member);
        lease.save_inventory(&member, &instances).await?;
    }
    Ok(())
}
