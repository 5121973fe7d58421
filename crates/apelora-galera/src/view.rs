//! A node's saved view, and what the saved views of the survivors prove about a missing host.

use serde::{Deserialize, Serialize};

/// The last primary component of which a node was a member, from `gvwstate.dat`.
///
/// Galera writes that file for each new primary component, and deletes it when the node leaves cleanly. A component
/// becomes primary if `2 × members + leavers > size`, where all three count the nodes of the previous primary
/// component, and a leaver is one that has left cleanly.
///
/// If a majority of a view still has that view saved, these nodes have neither left it nor been in a later one. The
/// remaining nodes are too few to satisfy the formula, so no later primary component exists.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct View {
    /// The view's id, which is the same on all its members.
    pub id: String,
    /// The number of members.
    pub size: usize,
}

impl View {
    /// Parses `gvwstate.dat`. Returns `None` unless the file is complete.
    ///
    /// Its `my_uuid` is of no use: Galera changes that at each start, and it then matches no member.
    pub fn parse(gvwstate: &str) -> Option<Self> {
        let values = |name| gvwstate.lines().filter_map(move |line| line.strip_prefix(name)).map(str::trim);
        let view = Self { id: values("view_id:").next()?.to_owned(), size: values("member:").count() };
        (view.size > 0 && values("#vwend").next().is_some()).then_some(view)
    }
}

/// Whether no other host can be in a primary component, given the saved view of each survivor.
pub(crate) fn excludes_other_primary(views: &[Option<&View>]) -> bool {
    let Some(Some(first)) = views.first() else { return false };
    views.iter().all(|view| *view == Some(first)) && 2 * views.len() > first.size
}
