//! Size limits of policy files and rules.

/// Maximum size of a policy file in bytes.
pub(crate) const MAX_FILE_BYTES: usize = 1024 * 1024;
/// Maximum length of a rule in bytes.
pub(crate) const MAX_RULE_BYTES: usize = 64 * 1024;
/// Maximum total number of rule names, rules and YAML collections in a policy file.
pub(crate) const MAX_VALUES: usize = 100_000;
/// Maximum nesting depth of YAML collections in a file.
pub(crate) const MAX_NESTING: usize = 8;
/// Maximum nesting depth of a rule, including the rules that it refers to.
pub(crate) const MAX_DEPTH: usize = 600;
/// Maximum number of checks evaluated for one policy decision.
pub(crate) const MAX_CHECKS: usize = 100_000;
