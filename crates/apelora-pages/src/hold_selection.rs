//! Which holds a user has chosen on the Holds page.

use std::collections::BTreeSet;

use apelora_api::NodeEntry;
use apelora_maintenance::entry_types;

use crate::form::Form;

/// Maximum number of holds that one form submission can release.
pub(crate) const SELECTED_MAX: usize = 5_000;

/// Whether the pages offer to release the hold. Fault entries are excluded: Apelora releases them itself.
pub(crate) fn is_releasable(placed: &NodeEntry) -> bool {
    placed.releasable && placed.entry.entry_type != entry_types::FAULT
}

/// A choice of holds: single ones, whole references, or all that match the filter.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HoldSelection {
    holds: BTreeSet<String>,
    references: BTreeSet<String>,
    all: bool,
}

impl HoldSelection {
    /// Parses the query string of the release page: `hold=UUID`, `group=REFERENCE` and `all=true`.
    pub fn parse(query: &str) -> Self {
        let form = Form::parse(query.as_bytes());
        let values = |name| form.get_all(name).map(str::to_owned).collect();
        Self { holds: values("hold"), references: values("group"), all: form.get("all") == "true" }
    }

    /// Narrows the choice to the holds that the release page had shown when `form` was sent.
    ///
    /// A hold that has joined a reference since then is not released unseen.
    #[must_use]
    pub fn confirmed_by(mut self, form: &Form) -> Self {
        self.holds.extend(form.get("shown").split_whitespace().map(str::to_owned));
        Self { holds: self.holds, ..Self::default() }
    }

    /// The number of holds that are chosen by their UUID.
    pub(crate) fn named(&self) -> usize {
        self.holds.len()
    }

    /// Returns the chosen holds among `matching` that the user may release.
    pub fn among<'a>(&self, matching: &'a [NodeEntry]) -> Vec<&'a NodeEntry> {
        self.chosen(matching).filter(|placed| is_releasable(placed)).take(SELECTED_MAX).collect()
    }

    /// Returns the chosen holds among `matching`, whether or not the user may release them.
    pub(crate) fn chosen<'a>(&self, matching: &'a [NodeEntry]) -> impl Iterator<Item = &'a NodeEntry> {
        matching.iter().filter(|NodeEntry { entry, .. }| {
            self.all
                || self.holds.contains(&entry.uuid)
                || entry.reference().is_some_and(|reference| self.references.contains(reference))
        })
    }
}
