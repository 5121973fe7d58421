//! Decides whether MariaDB may start without a bootstrap, and what must be done first.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use crate::{Answer, Node, Position, Record, View};

/// How long a node that was the last to shut down waits for any peer's agent before it starts alone.
pub const PEER_WAIT: Duration = Duration::from_secs(30);

/// What to delete from Galera's files, so that the node cannot form a primary component by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Discard {
    /// The saved view, `gvwstate.dat`.
    pub view: bool,
    /// The flag `safe_to_bootstrap` in `grastate.dat`.
    pub flag: bool,
}

/// The start gate's decision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Admission {
    /// Poll the peers again, because too few are reachable yet.
    Wait,
    /// This peer has been through a different recovery. Joining it would overwrite this host's data.
    Diverged(IpAddr),
    /// MariaDB may start.
    Start {
        /// What to delete first.
        discard: Discard,
        /// Whether the data must be backed up first, because a state transfer could destroy unreplicated commits.
        needs_backup: bool,
    },
}

/// Decides about a start on the host `own`, whose data are at `position`, and which has saved `view`.
///
/// `is_last` says that the node would start alone, as the last one to shut down. `waited` is the time since the first
/// poll. `peers` is empty until `apelora setup` has started the agent.
pub fn admit(
    own: IpAddr,
    record: &Record,
    position: Option<&Position>,
    view: Option<&View>,
    is_last: bool,
    peers: &BTreeMap<IpAddr, Answer>,
    waited: Duration,
) -> Admission {
    let mut discard = record.discard();
    let is_shared =
        |view| peers.values().filter_map(Answer::report).any(|peer| peer.valid_view() == Some(view));
    discard.view |= view.is_some_and(|view| record.is_unproven(view) && !is_shared(view));
    let Some(position) = position else { return Admission::Start { discard, needs_backup: false } };
    let cluster = &position.cluster;
    let is_recovered = record.history.is_recovered(cluster);
    let silent = peers.values().filter(|answer| **answer == Answer::Silent).count();
    let is_any_serving =
        peers.values().filter_map(Answer::report).any(|it| matches!(it.node, Node::Serving(_)));
    // The network may come up later than MariaDB, which would then meet a cluster that this check has not seen.
    let must_wait = if is_last && !discard.flag {
        silent > 0 && silent == peers.len() && waited < PEER_WAIT
    } else {
        is_recovered && !is_any_serving && 2 * silent > peers.len() + 1
    };
    if must_wait {
        return Admission::Wait;
    }
    let mut is_contained = false;
    for (&host, peer) in peers.iter().filter_map(|(host, answer)| Some((host, answer.report()?))) {
        let history = &peer.record.history;
        // An order counts before any consent does: its attempt may commit before this node serves.
        let is_left_out = peer.record.consent.as_ref().is_some_and(|it| it.attempt.missing.contains(&own))
            || peer.order.as_ref().is_some_and(|order| order.lost.contains(&own));
        // A peer that was recovered from older data does not know this node's cluster, but has replaced it all the same.
        let is_rival = history.latest().is_some_and(|latest| !record.history.descends(cluster, latest));
        // Such a peer may begin to serve while this node is waiting.
        let is_foreign =
            is_rival && history.latest().is_some_and(|latest| !history.descends(latest, cluster));
        if is_recovered && is_foreign && !is_any_serving {
            return Admission::Diverged(host);
        }
        let mut is_superseded = is_left_out || is_rival || history.is_superseded(cluster);
        if let Node::Serving(current) = &peer.node {
            if is_recovered && !history.descends(&current.cluster, cluster) {
                return Admission::Diverged(host);
            }
            is_contained |= history.contains(current, position);
            is_superseded |= current.cluster != *cluster;
            // The view stays: a peer that loses its quorum in a moment needs it to recognise this node.
            discard.flag = true;
        }
        discard.view |= is_superseded;
        discard.flag |= is_superseded;
    }
    let starts_alone = is_last && !discard.flag;
    let is_saved = record.backups.iter().any(|backup| backup.position == *position);
    Admission::Start { discard, needs_backup: !(is_contained || starts_alone || is_saved) }
}
