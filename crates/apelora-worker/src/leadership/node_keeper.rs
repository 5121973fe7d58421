//! Has a node created for each member that needs one.
//!
//! The work runs in a task of its own, so no pass and no power-off waits for it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use apelora_fencing::bmc_map::MapState;
use apelora_fencing::identity::OwnUuid;
use apelora_fencing::write::CommitError;
use apelora_fencing::{BootTime, MemberName};
use apelora_leader::event::Pass;
use tokio::sync::watch;

use super::messages::LoopMessage;
use super::term::LeaderTerm;
use crate::notice::Notice;

/// How long a member may take to report its hardware UUID. After that, its node gets another UUID.
const HARDWARE_UUID_TIMEOUT: Duration = Duration::from_secs(60);

/// The leader loop's handle to the task that creates nodes.
pub(super) struct NodeKeeper {
    /// The members that should have a node. A newer set replaces one that is still waiting.
    members: watch::Sender<BTreeSet<MemberName>>,
    /// When this leader first saw each listed member.
    listed_since: BTreeMap<MemberName, BootTime>,
}

impl NodeKeeper {
    /// Returns the handle, and the task that writes to the database.
    pub(super) fn new(term: LeaderTerm) -> (Self, impl Future<Output = ()> + Send) {
        let (members, requests) = watch::channel(BTreeSet::new());
        (Self { members, listed_since: BTreeMap::new() }, create_nodes(term, requests))
    }

    /// Asks the task to check the nodes of the members in `pass`.
    pub(super) fn on_pass(&mut self, now: BootTime, pass: &Pass) {
        let (Ok(view), Some(stored)) = (&pass.view, &pass.stored) else { return };
        // An invalid map may name nodes.
        if pass.map == MapState::Invalid {
            return;
        }
        self.listed_since.retain(|member, _| view.status(member).is_some());
        let mut members = BTreeSet::new();
        for member in view.members().iter().map(|listed| &listed.name) {
            let since = *self.listed_since.entry(member.clone()).or_insert(now);
            let Some(row) = stored.members.get(member) else { continue };
            let is_uuid_settled =
                match pass.reports.get(member).map(|report| report.hardware).unwrap_or_default() {
                    OwnUuid::Unread => row.hardware.is_some() || now.since(since) >= HARDWARE_UUID_TIMEOUT,
                    reported => reported.known() == row.hardware,
                };
            // The map is asked, because the member's row learns of a mapped node only after this pass.
            if is_uuid_settled && pass.map.entry(member).is_none_or(|entry| entry.node.is_none()) {
                members.insert(member.clone());
            }
        }
        if !members.is_empty() {
            self.members.send_replace(members);
        }
    }
}

async fn create_nodes(term: LeaderTerm, mut requests: watch::Receiver<BTreeSet<MemberName>>) {
    while requests.changed().await.is_ok() {
        let members = requests.borrow_and_update().clone();
        match term.lease.ensure_nodes(&members).await {
            Ok(created) => {
                for node in created {
                    term.context.notices.send(Notice::NodeCreated(node));
                }
            }
            Err(CommitError::Deposed) => return term.leader_loop.send(LoopMessage::LeaseLost),
            // A pass reports an unreadable database, and the next pass asks again.
            Err(_) => {}
        }
    }
}
