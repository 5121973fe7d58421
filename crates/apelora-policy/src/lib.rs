//! Evaluates authorization rules. This crate performs no I/O.
//!
//! Rules use the rule language of oslo.policy, so that policy files of an existing Bare Metal deployment keep
//! their meaning. [`Rules::compile`] combines the built-in rules with the files, each time the files change.
//! [`Rules::enforce`] evaluates one rule for a caller ([`Creds`]) and an object ([`PolicyTarget`]). [`authority()`]
//! computes a caller's rank on a node. Policy files cannot change this rank.
//!
//! `docs/policy.md` describes the language, and where it is stricter than oslo.policy.

mod authority;
mod check;
mod creds;
pub mod defaults;
mod enforce;
mod error;
mod eval;
mod explain;
mod file;
mod format;
mod left_side;
mod limits;
mod literal;
mod parse;
mod references;
mod registered;
mod rules;
mod sample;
mod target;
mod text;
mod yaml;

pub use authority::{AuthoritySettings, Rank, authority};
pub use creds::{Creds, Identity, TokenScope};
pub use enforce::{DecidedBy, DecisionReason, NotRegistered, PolicyDecision, Undecidable};
pub use error::{FilePosition, PolicyError, PolicyProblem, PolicyWarning};
pub use eval::{EvalSummary, eval};
pub use explain::{EvaluatedCheck, PolicyExplanation};
pub use file::Source;
pub use registered::{Deprecated, Registered, ScopeTypes};
pub use rules::{Origin, RuleSettings, Rules};
pub use sample::sample;
pub use target::{EntryTarget, PolicyTarget};

/// Formats values in Python's notation, for the rule language and for Ironic's messages.
pub mod python {
    pub use crate::text::{quoted as repr, quoted_text as repr_text};
}
