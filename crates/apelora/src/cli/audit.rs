//! Command-line definitions for `apelora audit`.

use clap::{Args, Subcommand, ValueEnum};

use super::common_args::ConfigArgs;
use super::node::parse_reference;
use crate::config::ClientSettings;

/// Read the audit trail.
#[derive(Debug, Subcommand)]
pub(crate) enum AuditCommand {
    /// List rows of the audit trail, oldest first.
    List(Box<AuditListArgs>),
}

/// Options of `audit list`.
#[derive(Debug, Args)]
pub(crate) struct AuditListArgs {
    /// Only rows about this cluster member, including the power locks of its node
    #[arg(long, value_name = "MEMBER")]
    pub(crate) member: Option<String>,
    /// Only rows about this node. Give its UUID, or the name it had when the row was written
    #[arg(long, value_name = "NODE")]
    pub(crate) node: Option<String>,
    /// Only rows with this action, such as cluster.member.power_off
    #[arg(long, value_name = "ACTION")]
    pub(crate) action: Option<String>,
    /// Only rows with this outcome
    #[arg(long, value_name = "OUTCOME", value_parser = ["success", "failed", "refused"])]
    pub(crate) outcome: Option<String>,
    /// Only actions of the user with this name or id
    #[arg(long, value_name = "USER")]
    pub(crate) actor: Option<String>,
    /// Only rows about maintenance entries of this type
    #[arg(long = "type", value_name = "TYPE")]
    pub(crate) entry_type: Option<String>,
    /// Only rows about holds with this reference
    #[arg(long = "ref", value_name = "REF", value_parser = parse_reference)]
    pub(crate) reference: Option<String>,
    /// Only rows from this time on, such as 2h (ago), 22:00, yesterday or "2026-11-30 16:00" (local time), or
    /// ISO 8601 (UTC if it has no offset)
    #[arg(long, value_name = "TIME")]
    pub(crate) from: Option<String>,
    /// Only rows before this time
    #[arg(long, value_name = "TIME")]
    pub(crate) until: Option<String>,
    /// Newest rows first
    #[arg(long)]
    pub(crate) newest_first: bool,
    /// Maximum number of rows [default: all]
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) limit: Option<u32>,
    /// Output format
    #[arg(long, value_enum, default_value_t = AuditOutputFormat::Text)]
    pub(crate) format: AuditOutputFormat,
    #[command(flatten)]
    pub(crate) config: ConfigArgs<ClientSettings>,
}

/// The output format of audit rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum AuditOutputFormat {
    /// A table for people.
    Text,
    /// One JSON array.
    Json,
    /// One JSON object per line, printed as rows arrive.
    Jsonl,
    /// CSV with headings, printed as rows arrive. Cells that a spreadsheet would treat as formulas start with an apostrophe.
    Csv,
}
