//! The definition of a built-in rule.

use crate::creds::TokenScope;
use crate::rule_names;

/// A built-in rule with its default expression.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BuiltInRule<'a> {
    /// The name, such as `baremetal:node:get`.
    pub name: &'a str,
    /// The rule's default expression.
    pub check: &'a str,
    /// The token scopes that the rule accepts.
    pub scopes: ScopeTypes,
    /// The older rule that this one replaces.
    pub deprecated: Option<DeprecatedRule<'a>>,
    /// What the rule allows, in one sentence.
    pub description: &'a str,
    /// The method and path of the requests that use the rule.
    pub operations: &'a [(&'a str, &'a str)],
}

impl BuiltInRule<'_> {
    /// Whether the rule is about nodes or their entries, and allows operators. The rules of the cluster are not.
    pub(crate) fn is_for_operators_of_nodes(&self) -> bool {
        let is_about_nodes = self.name.starts_with("baremetal:") || self.name == rule_names::ENTRIES_LIST_ALL;
        is_about_nodes && self.check.contains("system_scope:all")
    }
}

/// A deprecated policy rule that a newer rule has replaced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DeprecatedRule<'a> {
    /// The old name, often the same as the new one. If a policy file defines a rule with the old name, that
    /// definition also applies to the new rule.
    pub name: &'a str,
    /// The deprecated rule text. It still applies if `enforce_new_defaults` is off.
    pub check: &'a str,
}

/// The token scopes that a rule accepts. A rule that specifies no scope accepts every scope.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[expect(missing_docs, reason = "the kinds are documented at TokenScope")]
pub struct ScopeTypes {
    pub system: bool,
    pub domain: bool,
    pub project: bool,
}

impl ScopeTypes {
    /// Accepts tokens of any scope. Setting no field means "no restriction".
    pub const ANY: Self = Self { system: false, domain: false, project: false };
    /// Tokens with system or project scope. Most built-in rules accept these.
    pub const SYSTEM_OR_PROJECT: Self = Self { system: true, domain: false, project: true };

    /// Whether the rule accepts a token whose scope is `token`.
    pub const fn accepts(self, token: TokenScope) -> bool {
        match token {
            _ if !self.system && !self.domain && !self.project => true,
            TokenScope::System => self.system,
            TokenScope::Domain => self.domain,
            TokenScope::Project => self.project,
        }
    }

    /// The names of the accepted scopes.
    pub fn names(self) -> Vec<&'static str> {
        [(self.system, "system"), (self.domain, "domain"), (self.project, "project")]
            .into_iter()
            .filter_map(|(accepted, name)| accepted.then_some(name))
            .collect()
    }
}

/// Creates a rule for system-scoped and project-scoped tokens. The rule has no deprecated predecessor.
pub(crate) const fn rule(
    name: &'static str,
    check: &'static str,
    description: &'static str,
    operations: &'static [(&'static str, &'static str)],
) -> BuiltInRule<'static> {
    let scopes = ScopeTypes::SYSTEM_OR_PROJECT;
    BuiltInRule { name, check, scopes, deprecated: None, description, operations }
}

impl BuiltInRule<'static> {
    /// Adds the deprecated rule that this one replaces.
    pub(crate) const fn replaces(self, name: &'static str, check: &'static str) -> Self {
        Self { deprecated: Some(DeprecatedRule { name, check }), ..self }
    }

    /// Adds this rule's former default expression, which is now deprecated.
    pub(crate) const fn with_deprecated(self, check: &'static str) -> Self {
        self.replaces(self.name, check)
    }

    pub(crate) const fn with_scopes(self, scopes: ScopeTypes) -> Self {
        Self { scopes, ..self }
    }
}
