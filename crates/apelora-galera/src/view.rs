//! A node's saved view, and what the saved views of the survivors prove about a missing host.

use serde::{Deserialize, Serialize};

/// The last primary component of which a node was a member, from `gvwstate.dat`.
///
/// Galera writes that file for each new primary component, and deletes it when the node leaves cleanly. A component
/// becomes primary if `2 × members + leavers > size`, where all three count the nodes of the previous primary
/// component, and a leaver is one that has left cleanly. A stop through the unit is no clean leave: the node isolates
/// itself first, and keeps its view.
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

    /// The last word of the id, which grows from each view to its successor.
    fn number(&self) -> Option<u64> {
        self.id.rsplit(' ').next()?.parse().ok()
    }
}

/// Whether no other host can be in a primary component, given the saved view of each survivor.
///
/// A node that still has a view has neither left it nor been in a later one. If such nodes are at least half of the
/// newest view, the others are too few for the formula in [`View`], so it has no successor. A survivor without a view
/// proves nothing, because it may have consented to a bootstrap of the missing host.
pub(crate) fn excludes_other_primary(views: &[Option<&View>]) -> bool {
    let Some(views) = views.iter().copied().collect::<Option<Vec<_>>>() else { return false };
    let Some(newest) = views.iter().max_by_key(|view| view.number()) else { return false };
    2 * views.iter().filter(|view| *view == newest).count() >= newest.size
}
