//! Size limits of policy files and rules.

/// Maximum size of a file in bytes.
pub(crate) const SIZE_MAX: usize = 1024 * 1024;
/// Maximum length of a rule in bytes.
pub(crate) const RULE_MAX: usize = 64 * 1024;
/// Maximum number of names, rules and collections in a file.
pub(crate) const VALUES_MAX: usize = 100_000;
/// Maximum nesting depth of YAML collections in a file. List-form rules inside a YAML merge need four levels.
pub(crate) const NESTING_MAX: usize = 8;
/// Maximum number of levels of a rule, including the rules that it refers to.
pub(crate) const DEPTH_MAX: usize = 600;
/// Maximum number of checks in a decision.
pub(crate) const COST_MAX: usize = 100_000;
