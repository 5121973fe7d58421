//! The target of a request: the object whose attributes rules can refer to with `%(key)s`.

use serde_json::{Map, Value};

use crate::creds::Creds;

/// The attributes of the object being accessed. Keys are flat: `node.owner` is one key, not a path.
///
/// A target only borrows its values, so checking a list of a thousand nodes allocates nothing for targets.
#[derive(Debug, Clone, Copy)]
pub struct PolicyTarget<'a> {
    base: Base<'a>,
    node: Option<NodeTarget<'a>>,
    entry: Option<EntryTarget<'a>>,
}

#[derive(Debug, Clone, Copy)]
enum Base<'a> {
    Creds(&'a Creds),
    Values(&'a Map<String, Value>),
}

#[derive(Debug, Clone, Copy)]
struct NodeTarget<'a> {
    owner: Option<&'a str>,
    lessee: Option<&'a str>,
}

/// The attributes of a maintenance entry that policy rules can check.
///
/// They come from the database, never from a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EntryTarget<'a> {
    /// The entry's id, available to rules as `maintenance.uuid`.
    pub uuid: &'a str,
    /// The entry's type, available to rules as `maintenance.type`.
    pub kind: &'a str,
    /// The entry's scope, available to rules as `maintenance.scope`.
    pub scope: &'a str,
    /// The user who created the entry, available to rules as `maintenance.asserted_by`.
    ///
    /// Empty if the user is unknown. Null is avoided because rules would treat it as the string `None`.
    pub asserted_by: &'a str,
    /// The project of the entry's creator (`maintenance.asserted_by_project`). The value is empty if there is
    /// none.
    pub asserted_by_project: &'a str,
}

/// The policy target's keys that describe the node and the maintenance entry.
pub(crate) const NAMES: [&str; 7] = [
    "node.owner",
    "node.lessee",
    "maintenance.uuid",
    "maintenance.type",
    "maintenance.scope",
    "maintenance.asserted_by",
    "maintenance.asserted_by_project",
];

/// The value of one key in a [`PolicyTarget`].
#[derive(Debug, Clone, Copy)]
pub(crate) enum TargetValue<'a> {
    Null,
    Text(&'a str),
    Value(&'a Value),
}

impl<'a> PolicyTarget<'a> {
    /// Creates a target that contains only the caller's credentials.
    ///
    /// Use it when a request does not refer to an existing object, for example when it creates a node.
    pub const fn caller(creds: &'a Creds) -> Self {
        Self { base: Base::Creds(creds), node: None, entry: None }
    }

    /// Creates the policy target for a node.
    ///
    /// Without an owner, the key `node.owner` is null. Without a lessee, the key `node.lessee` is missing. An
    /// empty string is treated like `None`.
    pub fn node(creds: &'a Creds, owner: Option<&'a str>, lessee: Option<&'a str>) -> Self {
        let non_empty = |value: Option<&'a str>| value.filter(|text| !text.is_empty());
        let node = NodeTarget { owner: non_empty(owner), lessee: non_empty(lessee) };
        Self { base: Base::Creds(creds), node: Some(node), entry: None }
    }

    /// Adds one of the node's maintenance entries to the policy target.
    #[must_use]
    pub const fn with_entry(self, entry: EntryTarget<'a>) -> Self {
        Self { entry: Some(entry), ..self }
    }

    /// Creates a target that contains only `values`. The caller's credentials are not added.
    pub const fn values(values: &'a Map<String, Value>) -> Self {
        Self { base: Base::Values(values), node: None, entry: None }
    }

    pub(crate) fn get(&self, key: &str) -> Option<TargetValue<'a>> {
        self.node_value(key).or_else(|| self.entry_value(key)).or_else(|| match self.base {
            Base::Creds(creds) => creds.value(key).map(TargetValue::Value),
            Base::Values(values) => values.get(key).map(TargetValue::Value),
        })
    }

    fn node_value(&self, key: &str) -> Option<TargetValue<'a>> {
        let node = self.node?;
        match key {
            "node.owner" => Some(node.owner.map_or(TargetValue::Null, TargetValue::Text)),
            "node.lessee" => node.lessee.map(TargetValue::Text),
            _ => None,
        }
    }

    fn entry_value(&self, key: &str) -> Option<TargetValue<'a>> {
        let entry = self.entry?;
        let value = match key.strip_prefix("maintenance.")? {
            "uuid" => entry.uuid,
            "type" => entry.kind,
            "scope" => entry.scope,
            "asserted_by" => entry.asserted_by,
            "asserted_by_project" => entry.asserted_by_project,
            _ => return None,
        };
        Some(TargetValue::Text(value))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Identity;

    #[test]
    fn every_listed_name_is_found_and_a_missing_lessee_is_not() {
        let creds = Creds::from_identity(&Identity::default(), None);
        let entry =
            EntryTarget { uuid: "u", kind: "t", scope: "s", asserted_by: "", asserted_by_project: "" };
        let target = PolicyTarget::node(&creds, None, Some("L")).with_entry(entry);
        for name in NAMES {
            assert!(target.get(name).is_some(), "{name}");
        }
        assert!(matches!(target.get("node.owner"), Some(TargetValue::Null)));
        assert!(matches!(target.get("maintenance.asserted_by"), Some(TargetValue::Text(""))));
        assert!(PolicyTarget::node(&creds, Some(""), Some("")).get("node.lessee").is_none());
        assert!(target.get("user_id").is_some(), "a target has the caller's credentials, too");
    }
}
