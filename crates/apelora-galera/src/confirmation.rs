//! Decides when a user's change may be acknowledged.

use crate::{Node, Position, Report};

/// Whether a majority of the primary component, and at least two hosts, have every commit up to `position` on disk.
///
/// Galera answers a COMMIT once all nodes have received it in memory. An agent flushes InnoDB's log before
/// it reports a position. Two hosts are needed because an automatic recovery may leave one out, and a majority because
/// Galera resumes by itself from a smaller component.
pub fn is_confirmed<'a>(
    position: &Position,
    own: &'a Report,
    peers: impl IntoIterator<Item = &'a Report>,
) -> bool {
    let Some(view) = &own.view else { return false };
    let has_flushed = |report: &&Report| {
        report.view == own.view
            && matches!(&report.node, Node::Serving(it) if it.cluster == position.cluster && it.seqno >= position.seqno)
    };
    let is_only_host = view.size == 1 && (!own.record.has_had_peer || own.hosts.len() == 1);
    let needed = if is_only_host { 1 } else { (view.size / 2 + 1).max(2) };
    peers.into_iter().chain([own]).filter(has_flushed).count() >= needed
}
