//! Command-line definitions for `apelora policy`.

use clap::{Args, Subcommand};

use super::common_args::CommonArgs;
use crate::config::PolicyOptions;

/// Check policy files, and explain who may do what.
#[derive(Debug, Subcommand)]
pub(crate) enum PolicyCommand {
    /// Check the policy files. If rules are named, explain why each allows or denies access.
    Check(Box<PolicyCheckArgs>),
    /// Print all built-in rules with their descriptions, as a policy file.
    Sample,
    /// Evaluate rules from JSON lines.
    #[command(
        long_about = "Evaluate rules from JSON lines. Each line of standard input is an object with `rules` (an object from names to \
                      rules), `rule` (the name of the rule to evaluate), `creds` and `target` (two objects). Each line of the output is \
                      {\"result\": \"allow\"|\"deny\"|\"reject\", \"reason\": \"...\"}."
    )]
    Eval,
}

/// Options of `policy check`.
#[derive(Debug, Args)]
pub(crate) struct PolicyCheckArgs {
    /// Rules to evaluate, such as baremetal:node:maintenance:add. Without rules, only the files are checked
    #[arg(value_name = "RULE")]
    pub(crate) rules: Vec<String>,
    #[command(flatten)]
    pub(crate) caller: CallerArgs,
    /// Evaluate the rules for this node (name or UUID), which is fetched from the Apelora server
    #[arg(long, value_name = "NODE", help_heading = "Node", conflicts_with_all = ["owner", "lessee"])]
    pub(crate) node: Option<String>,
    /// Owner of the node
    #[arg(long, value_name = "PROJECT", help_heading = "Node")]
    pub(crate) owner: Option<String>,
    /// Lessee of the node
    #[arg(long, value_name = "PROJECT", help_heading = "Node")]
    pub(crate) lessee: Option<String>,
    /// Evaluate for an entry of this type
    #[arg(long, value_name = "TYPE", help_heading = "Entry")]
    pub(crate) entry_type: Option<String>,
    /// Scope of the entry
    #[arg(long, value_name = "SCOPE", help_heading = "Entry", requires = "entry_type", value_parser = ["system", "owner", "lessee"])]
    pub(crate) entry_scope: Option<String>,
    /// User who asserted the entry
    #[arg(long, value_name = "USER", help_heading = "Entry", requires = "entry_type")]
    pub(crate) entry_asserted_by: Option<String>,
    /// Project of the user who asserted the entry
    #[arg(long, value_name = "PROJECT", help_heading = "Entry", requires = "entry_type")]
    pub(crate) entry_project: Option<String>,
    #[command(flatten)]
    pub(crate) common: CommonArgs<PolicyOptions>,
}

/// The caller that the rules are evaluated for.
#[derive(Debug, Args)]
#[command(next_help_heading = "Caller")]
pub(crate) struct CallerArgs {
    /// Role of the caller. Can be repeated
    #[arg(long, value_name = "ROLE")]
    pub(crate) role: Vec<String>,
    /// ID of the caller's project
    #[arg(long, value_name = "PROJECT", conflicts_with_all = ["system", "domain"])]
    pub(crate) project: Option<String>,
    /// Name of the caller's project
    #[arg(long, value_name = "NAME", requires = "project")]
    pub(crate) project_name: Option<String>,
    /// The caller has a system-scoped token
    #[arg(long, conflicts_with = "domain")]
    pub(crate) system: bool,
    /// ID of the domain, if the caller has a domain-scoped token
    #[arg(long, value_name = "DOMAIN")]
    pub(crate) domain: Option<String>,
    /// User ID of the caller
    #[arg(long, value_name = "USER")]
    pub(crate) user: Option<String>,
}
