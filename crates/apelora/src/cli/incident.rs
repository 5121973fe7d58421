//! Options of `incident` and `availability`.

use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{Args, Subcommand, ValueEnum};

use super::common_args::{ClientArgs, ConfigArgs};
use crate::config::ClientSettings;

/// Show the failures of servers.
#[derive(Debug, Subcommand)]
pub(crate) enum IncidentCommand {
    /// List the failures of servers, newest first.
    List {
        /// Only failures of this member
        #[arg(long, value_name = "NAME")]
        member: Option<String>,
        /// At most this many [default: all]
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
        limit: Option<u32>,
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Show a failure: its steps, who was notified, and how long each instance was down.
    Show {
        /// The incident's id, or a member's name or `@cluster` for its latest incident
        incident: String,
        #[command(flatten)]
        config: ConfigArgs<ClientSettings>,
        /// Output format
        #[arg(long, value_enum, default_value_t = IncidentFormat::Text)]
        format: IncidentFormat,
    },
}

/// How an incident is printed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum IncidentFormat {
    /// For people.
    Text,
    /// For programs: one JSON document.
    Json,
    /// For a report, with the evidence.
    Markdown,
}

/// Options of `availability`.
#[derive(Debug, Args)]
pub(crate) struct AvailabilityArgs {
    /// The period. JSON always has all three
    #[arg(long, default_value = "30", value_parser = days_parser())]
    pub(crate) days: u16,
    #[command(flatten)]
    pub(crate) config: ConfigArgs<ClientSettings>,
    /// Output format
    #[arg(long, value_enum, default_value_t = AvailabilityFormat::Text)]
    pub(crate) format: AvailabilityFormat,
}

/// How the availability is printed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum AvailabilityFormat {
    /// For people.
    Text,
    /// For programs: one JSON document.
    Json,
    /// For a spreadsheet: one row for each instance and server.
    Csv,
}

fn days_parser() -> impl TypedValueParser<Value = u16> {
    PossibleValuesParser::new(["30", "90", "365"]).try_map(|days| days.parse::<u16>())
}
