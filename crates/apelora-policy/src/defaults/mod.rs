//! The built-in rules. Policy files can override them.
//!
//! The rules, including deprecated ones, match Ironic 39.0, so Ironic's policy files work unchanged. Apelora
//! adds rules for typed maintenance entries, hardware types and the cluster.

mod actions;
mod cluster;
mod expressions;
mod helpers;
mod maintenance;
mod nodes;

use crate::built_in_rule::BuiltInRule;

/// Returns all built-in rules, starting with the helper rules that other rules refer to.
pub fn all() -> impl Iterator<Item = BuiltInRule<'static>> {
    groups().flat_map(|(_, rules)| rules.iter().copied())
}

/// Returns the built-in rules by group, with a heading for each.
pub(crate) fn groups() -> impl Iterator<Item = (&'static str, &'static [BuiltInRule<'static>])> {
    [
        ("Helpers that other rules refer to", helpers::HELPERS),
        ("Maintenance", maintenance::MAINTENANCE),
        ("Nodes", nodes::NODES),
        ("Actions on nodes, and agents", actions::ACTIONS),
        ("The cluster: members, audit, settings", cluster::CLUSTER),
    ]
    .into_iter()
}
