//! Command-line definitions for `apelora notify`.

use std::path::PathBuf;

use apelora_client::api::TargetKind;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{Args, Subcommand};

use super::common_args::ClientArgs;

/// Manage the notification targets.
#[derive(Debug, Subcommand)]
pub(crate) enum NotifyCommand {
    /// Add a target. Its first notification reports the current status.
    Add(NotifyAddArgs),
    /// List the targets, and whether notifications reach them.
    List(ClientArgs),
    /// Remove a target, with the notifications that still wait for it.
    Remove {
        /// The target's name
        name: String,
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Send a test notification, and print the answer. Exits with 1 if a target does not accept it.
    Test {
        /// The target's name [default: all targets]
        name: Option<String>,
        #[command(flatten)]
        client: ClientArgs,
    },
}

/// Options of `notify add`.
#[derive(Debug, Args)]
pub(crate) struct NotifyAddArgs {
    /// How the target is reached. email is another name for mail, and slack also fits Mattermost.
    /// A heartbeat is called every 50 s while Apelora works
    #[arg(value_parser = kind_parser())]
    pub(crate) kind: TargetKind,
    /// The target's URL. Other users of this host can see an argument: leave it out to give it on standard input.
    /// For pagerduty, the default is the US service region
    pub(crate) address: Option<String>,
    /// The target's name [default: its kind]
    #[arg(long)]
    pub(crate) name: Option<String>,
    /// Send only what requires action, and the all-clear after it [default: everything]
    #[arg(long)]
    pub(crate) only_needs_person: bool,
    /// File with the password for email, the token for ntfy or a heartbeat, the signing key for json, or the routing
    /// key for pagerduty. With -, it is read from standard input, after the address
    #[arg(long, value_name = "FILE")]
    pub(crate) secret_file: Option<PathBuf>,
    /// An email recipient. Repeat the option for several
    #[arg(long, value_name = "MAILBOX")]
    pub(crate) to: Vec<String>,
    /// The email sender [default: the first recipient]
    #[arg(long, value_name = "MAILBOX")]
    pub(crate) from: Option<String>,
    /// Reach an https address through this proxy: http://HOST:PORT
    #[arg(long, value_name = "URL")]
    pub(crate) proxy: Option<String>,
    /// File with the URL of a proxy that needs a password: http://USER:PASSWORD@HOST:PORT
    #[arg(long, value_name = "FILE", conflicts_with = "proxy")]
    pub(crate) proxy_file: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) client: ClientArgs,
}

fn kind_parser() -> impl TypedValueParser<Value = TargetKind> {
    let names = TargetKind::ALL.iter().map(|kind| kind.as_str()).chain(["email"]);
    PossibleValuesParser::new(names).try_map(|name| name.parse::<TargetKind>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_help_names_the_interval_of_a_heartbeat() {
        let help = NotifyAddArgs::augment_args(clap::Command::new("add")).render_help().to_string();
        assert!(
            help.contains(&format!("every {} s", apelora_notify::HEARTBEAT_INTERVAL.as_secs())),
            "{help}"
        );
    }
}
