//! Evaluates authorization rules. This crate performs no I/O.
//!
//! Rules use the rule language of oslo.policy, so that policy files of an existing Bare Metal deployment keep
//! their meaning. [`Rules::compile`] combines the built-in rules with the files, each time the files change.
//! [`Rules::enforce`] evaluates one rule for a caller ([`Creds`]) and an object ([`PolicyTarget`]). [`authority()`]
//! computes a caller's rank on a node. Policy files cannot change this rank.
//!
//! `docs/policy.md` describes the language, and where it is stricter than oslo.policy.
//!
//! The language is our own code, because the only Rust crate for it misreads Ironic's own defaults. It is
//! tested against decisions recorded from oslo.policy. Python syntax that no real policy uses is refused: the
//! conversions `e`, `f`, `g`, `c` and `a`, widths over 1,000, triple quotes, sets, complex numbers, f-strings
//! and named escapes.

mod analysis;
mod authority;
mod built_in_rule;
mod check;
mod check_operand;
mod creds;
pub mod defaults;
mod enforce;
mod error;
mod eval_lines;
mod explain;
mod format_string;
mod limits;
mod literal;
mod parse;
mod policy_file;
pub mod python_format;
pub mod rule_names;
mod rules;
mod sample;
mod target;

pub use authority::{AuthoritySettings, Rank, authority};
pub use built_in_rule::{BuiltInRule, DeprecatedRule, ScopeTypes};
pub use creds::{Creds, Identity, TokenScope};
pub use enforce::{DecidedBy, DecisionReason, NotRegistered, PolicyDecision, Undecidable};
pub use error::{FilePosition, PolicyError, PolicyProblem, PolicyWarning};
pub use eval_lines::{EvalSummary, eval};
pub use explain::{EvaluatedCheck, PolicyExplanation};
pub use policy_file::Source;
pub use rules::{RuleOrigin, RuleSettings, Rules};
pub use sample::sample;
pub use target::{EntryTarget, PolicyTarget};
