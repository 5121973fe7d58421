//! A caller's authority on a node, and the floor: the minimum authority for a release, whatever the policy.

use crate::{Entry, Scope};

/// The authority of a caller on one node.
///
/// The server computes it from the caller's credentials and from the node row that it read under the lock.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Authority {
    /// The caller's rank on this node. `None` for a caller who is neither an operator nor in the owner's or
    /// lessee's project. Policy may still admit such a caller.
    pub scope: Option<Scope>,
    /// The user name for `asserted_by`, at most 255 characters.
    pub user: String,
    /// The caller's project. Empty if there is none.
    pub project: String,
}

/// Why a caller lacks the minimum authority (the floor) to release an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FloorRefusal {
    /// The entry's scope outranks the caller's. Holds the caller's scope.
    Outranked(Option<Scope>),
    /// The scopes are equal, but another project asserted the entry.
    OtherProject,
}

impl Authority {
    /// The authority of the service itself, with this user name.
    pub fn service(name: &str) -> Self {
        Self { scope: Some(Scope::System), user: name.to_owned(), project: String::new() }
    }

    /// Checks the release floor, which limits what a caller may release under any policy.
    ///
    /// Source: `docs/maintenance.md`, *Who may release what*.
    ///
    /// # Errors
    /// Why the caller may not release the entry.
    pub fn floor(&self, entry: &Entry) -> Result<(), FloorRefusal> {
        if entry.is_reserved() {
            return Ok(());
        }
        let Some(rank) = self.scope else { return Err(FloorRefusal::Outranked(None)) };
        match rank.cmp(&entry.scope) {
            std::cmp::Ordering::Greater => Ok(()),
            std::cmp::Ordering::Less => Err(FloorRefusal::Outranked(Some(rank))),
            // Only system scope needs no project. For other scopes, two empty projects do not count as equal.
            std::cmp::Ordering::Equal
                if rank == Scope::System
                    || (!self.project.is_empty() && self.project == entry.asserted_by_project) =>
            {
                Ok(())
            }
            std::cmp::Ordering::Equal => Err(FloorRefusal::OtherProject),
        }
    }
}
