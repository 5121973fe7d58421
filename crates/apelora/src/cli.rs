//! The command line.

mod audit;
mod common_args;
#[cfg(feature = "demo")]
mod demo;
mod examples;
mod flags;
mod galera;
mod groups;
mod hold;
mod hosts;
mod incident;
mod member;
mod network_lease;
mod node;
mod notify;
mod parser;
mod policy;
mod setup;
mod status;
mod user;
mod worker;

use std::path::PathBuf;

use clap::{Args, Parser, Subcommand};

pub(crate) use audit::{AuditCommand, AuditListArgs, AuditOutputFormat};
pub(crate) use common_args::{ClientArgs, CommonArgs, ConfigArgs, DbArgs, OutputArgs, ServiceArgs};
#[cfg(feature = "demo")]
pub(crate) use demo::{DemoArgs, DemoCommand, DemoMemberArgs};
pub(crate) use flags::Flags;
pub(crate) use galera::GaleraCommand;
pub(crate) use hold::{HoldCommand, HoldListArgs};
pub(crate) use hosts::{ConfigCommand, HostCommand, HttpsCommand};
pub(crate) use incident::{AvailabilityArgs, AvailabilityFormat, IncidentCommand, IncidentFormat};
pub(crate) use member::{
    AutoRestoreArgs, BmcCommand, BmcTrustArgs, ConfirmOffArgs, DismissArgs, EndBootArgs, FenceExplainArgs,
    FenceWorldArgs, MemberCommand, MemberShowArgs, MoveBackArgs, SettingsCommand, ShutdownLockArgs,
    WorkCommand, WorkStartArgs, WorkStopArgs,
};
pub(crate) use network_lease::{NetworkLeaseArgs, NetworkLeaseCommand};
pub(crate) use node::{
    EntryFilterArgs, MaintenanceAddArgs, MaintenanceCommand, MaintenanceListArgs, MaintenanceMoveArgs,
    MaintenanceRemoveArgs, MaintenanceSetArgs, NodeArgs, NodeCommand, NodeCreateArgs, NodeDeleteArgs,
    NodeFieldArgs, NodeFilterArgs, NodeListArgs, NodeSelectionArgs, NodeSetArgs,
};
pub(crate) use notify::{NotifyAddArgs, NotifyCommand};
pub(crate) use parser::{has_option, public_command, try_parse};
pub(crate) use policy::{CallerArgs, PolicyCheckArgs, PolicyCommand};
pub(crate) use setup::{ProductName, SetupArgs};
pub(crate) use status::{InstanceCommand, StatusArgs, SwitchArgs};
pub(crate) use user::{LoginArgs, UserCommand, UserFileArgs};
pub(crate) use worker::{
    BmcAddArgs, BmcAnswerArgs, BmcCertificateArgs, BmcCheckArgs, BmcMapArgs, BmcRecordArgs, LeaseCommand,
    MapProvider, UnmappedBmcArgs, WorkerArgs,
};

use crate::config::{GatewayOptions, ServerOptions};

/// Keeps a fleet of servers safe to work on and safe to lose.
#[derive(Debug, Parser)]
#[command(name = "apelora", version)]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub(crate) command: Command,
}

/// The commands.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Show whether anything is down, which servers are protected, and what to do.
    ///
    /// Exit codes: 0 protected, 1 at risk, 2 something is down or no worker is monitoring, 3 unknown. A risk may
    /// require action too.
    Status(StatusArgs),
    /// Enable HA: end the dry run, and from now on fence failed servers and restart their instances.
    ///
    /// It applies to all workers, waits until the leader has followed, and prints the status. A server that has failed
    /// already is fenced at once. The exit code is 1 if the leader does not follow.
    Enable(SwitchArgs),
    /// Disable HA: go back to a dry run, which fences and restarts nothing, until `apelora enable`.
    ///
    /// A power-off, move or start that is under way is finished. It prints the status. The exit code is 1 if a member
    /// that has not failed has not confirmed the release of its network lease.
    Disable(SwitchArgs),
    /// Set this host up to protect a cluster of Incus or LXD, or join it to a host that is set up.
    ///
    /// It lists its steps and asks before it changes anything. It only adds what is missing, so it can be repeated.
    Setup(Box<SetupArgs>),
    /// Add, replace and remove the hosts that share the configuration.
    #[command(subcommand)]
    Host(HostCommand),
    /// Change the settings of all hosts.
    #[command(subcommand)]
    Config(ConfigCommand),
    /// Serve the pages and the API over HTTPS on all hosts.
    #[command(subcommand)]
    Https(HttpsCommand),
    /// Replicate the shared configuration between hosts. It runs as root.
    Agent,
    /// Serve the Bare Metal API and the cluster API.
    Server(ServiceArgs<ServerOptions>),
    /// Add typed maintenance to the API of a running Ironic, as a proxy in front of it.
    Gateway(ServiceArgs<GatewayOptions>),
    /// Monitor the cluster: fence failed servers and restart their instances on other servers.
    Worker(Box<WorkerArgs>),
    /// Make and restore backups, upgrade the database, and reconcile maintenance flags.
    #[command(subcommand)]
    Db(DbCommand),
    /// Add typed maintenance to the database of a running Ironic, or remove it again.
    Adopt(AdoptArgs),
    /// Try Apelora with simulated servers and a simulated cluster. Nothing real is touched.
    #[cfg(feature = "demo")]
    Demo(DemoArgs),
    /// Print that this program was built without the demo.
    #[cfg(not(feature = "demo"))]
    #[command(hide = true)]
    Demo {
        /// Ignored
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        _arguments: Vec<String>,
    },
    /// Hold nodes out of service, and release them.
    #[command(subcommand)]
    Hold(Box<HoldCommand>),
    /// Manage nodes and their maintenance.
    #[command(subcommand)]
    Node(Box<NodeCommand>),
    /// Show the history of a node.
    #[command(subcommand)]
    History(HistoryCommand),
    /// Keep the accounts of a site without Keystone.
    #[command(subcommand)]
    User(Box<UserCommand>),
    /// Store the server's address and your account for the other commands.
    Login(Box<LoginArgs>),
    /// Delete what `apelora login` has stored.
    Logout {
        #[command(flatten)]
        output: OutputArgs,
    },
    /// Check policy files, and explain who may do what.
    #[command(subcommand)]
    Policy(PolicyCommand),
    /// Show the cluster's members, lock them for planned maintenance, and confirm that one is off.
    #[command(subcommand)]
    Member(Box<MemberCommand>),
    /// Show the cluster's instances.
    #[command(subcommand)]
    Instance(InstanceCommand),
    /// Show past and present failures of servers, step by step.
    #[command(subcommand)]
    Incident(Box<IncidentCommand>),
    /// Show how long each instance and server was down, planned and unplanned.
    Availability(Box<AvailabilityArgs>),
    /// Send notifications when the status changes: by email, to PagerDuty, a phone or a chat.
    #[command(subcommand)]
    Notify(Box<NotifyCommand>),
    /// Add and check the management controllers (BMCs) of the servers.
    #[command(subcommand)]
    Bmc(Box<BmcCommand>),
    /// Explain and replay fencing decisions.
    #[command(subcommand)]
    Fence(Box<FenceCommand>),
    /// Show storage leases.
    #[command(subcommand)]
    Lease(Box<LeaseCommand>),
    /// Self-fencing without a BMC: a member that loses its network lease isolates itself.
    #[command(subcommand)]
    NetworkLease(NetworkLeaseCommand),
    /// Read the audit trail.
    #[command(subcommand)]
    Audit(AuditCommand),
    /// Show the effective settings.
    #[command(subcommand)]
    Settings(Box<SettingsCommand>),
    /// Write one file for a bug report, without secrets.
    ///
    /// It has the versions, the status, the settings, the BMC checks, the latest incidents and decisions, and this host's
    /// logs. Run it as root. A part that fails is noted in the file.
    Report {
        /// The file, which must not exist [default: apelora-report-HOST-TIME.txt]
        file: Option<PathBuf>,
    },
    /// Print the versions of this binary and of its API.
    Version {
        #[command(flatten)]
        output: OutputArgs,
    },
    /// Print the script that makes a shell complete commands and options.
    Completion {
        /// The shell
        shell: clap_complete::Shell,
    },
    /// Generate the sample configuration, manual pages and shell completions for packaging.
    #[command(hide = true)]
    PackageFiles {
        /// Directory for the files. It is created if it is missing
        folder: PathBuf,
    },
    /// The commands of `apelora-galera`, for a copy of this binary under another name.
    #[command(subcommand, hide = true)]
    Galera(GaleraCommand),
}

/// Manage the database.
#[derive(Debug, Subcommand)]
pub(crate) enum DbCommand {
    /// Upgrade the schema to this version, and run the backfill if it is due.
    Upgrade(DbArgs),
    /// Show the schema version, and whether a backfill is due.
    Status(DbArgs),
    /// Update the entries of nodes whose maintenance flag was changed by another service, such as Ironic.
    Backfill(DbArgs),
    /// Write a backup under a new name, and check it. The services may run meanwhile.
    Backup(DbBackupArgs),
    /// Replace the database by a backup, and keep the old one. Stop every server and worker first.
    ///
    /// The backup is checked and upgraded before it takes the database's place. Its proofs that members are off
    /// become invalid, and HA is disabled until `apelora enable`.
    Restore(DbRestoreArgs),
    /// Record that the database was just restored with other tools. Stored proofs that members are off become
    /// invalid, and HA is disabled until `apelora enable`.
    Restored(DbRestoredArgs),
    /// Copy all data into a new database, on any engine, and verify every row.
    ///
    /// Stop every server and worker first. The source stays unchanged. After a failure, run it again.
    Copy(DbCopyArgs),
}

/// Options of `db backup`.
#[derive(Debug, Args)]
pub(crate) struct DbBackupArgs {
    /// A directory, or a new file with an extension (default: /var/backups/apelora for the installed database, else the
    /// database's own directory)
    pub(crate) path: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) database: DbArgs,
}

/// Options of `db restore`.
#[derive(Debug, Args)]
pub(crate) struct DbRestoreArgs {
    /// The backup
    pub(crate) file: PathBuf,
    #[command(flatten)]
    pub(crate) database: DbArgs,
}

/// Options of `db restored`.
#[derive(Debug, Args)]
pub(crate) struct DbRestoredArgs {
    /// Keep HA as it was, because a replica has taken over and may lack only the latest commits. Not for a backup
    #[arg(long)]
    pub(crate) after_failover: bool,
    #[command(flatten)]
    pub(crate) database: DbArgs,
}

/// Options of `db copy`.
#[derive(Debug, Args)]
pub(crate) struct DbCopyArgs {
    /// URL of the target, which must have no data. With -, it is read from standard input, which keeps a password
    /// out of the process list
    #[arg(long, value_name = "URL")]
    pub(crate) to: String,
    #[command(flatten)]
    pub(crate) source: DbArgs,
}

/// Options of `adopt`.
#[derive(Debug, Args)]
pub(crate) struct AdoptArgs {
    /// URL of Ironic's API. After adoption, nodes can only be created through Ironic
    #[arg(long, value_name = "URL", required_unless_present = "undo")]
    pub(crate) ironic_url: Option<String>,
    /// Install the guard under this database account, even if that is not known to be Ironic's own. The guard is a
    /// trigger that keeps held nodes in maintenance, whoever clears their flag
    #[arg(long, conflicts_with = "undo")]
    pub(crate) guard: bool,
    /// Install no guard, and remove one that is installed
    #[arg(long, conflicts_with_all = ["guard", "undo"])]
    pub(crate) no_guard: bool,
    /// Export the holds and the audit trail, and then remove everything that Apelora added to the database. Nodes stay
    /// in maintenance, with their reasons
    #[arg(long, conflicts_with = "ironic_url")]
    pub(crate) undo: bool,
    /// With --undo: a new file or a directory for the export (default: /var/backups/apelora for the installed database,
    /// else the working directory)
    #[arg(long, value_name = "PATH", conflicts_with = "ironic_url")]
    pub(crate) export: Option<PathBuf>,
    /// With --undo: do not ask for confirmation
    #[arg(long, short, conflicts_with = "ironic_url")]
    pub(crate) yes: bool,
    /// Only check, and print what would be done
    #[arg(long)]
    pub(crate) dry_run: bool,
    #[command(flatten)]
    pub(crate) database: DbArgs,
}

/// Explain and replay fencing decisions.
#[derive(Debug, Subcommand)]
pub(crate) enum FenceCommand {
    /// Repeat decisions from their stored inputs. Reads JSON lines and prints one JSON line for each.
    Replay,
    /// Explain the latest fencing decision about a member, beginning with the guards that refuse.
    Explain(FenceExplainArgs),
    /// Print the input of the decision behind a past power-off, for `apelora fence replay`.
    World(FenceWorldArgs),
}

/// Show the history of a node.
#[derive(Debug, Subcommand)]
pub(crate) enum HistoryCommand {
    /// List the history of a node, oldest first.
    List(NodeArgs),
}

#[cfg(test)]
mod tests {
    #[cfg(feature = "demo")]
    use clap::CommandFactory as _;

    #[test]
    fn the_command_line_is_sound() {
        super::parser::command().debug_assert();
    }

    /// Checks that `docs/commands.md` contains the generated table of commands.
    #[cfg(feature = "demo")]
    #[test]
    fn the_document_lists_every_command() {
        let mut rows = String::from("| command | |\n|---|---|\n");
        let mut open = vec![(String::new(), super::Cli::command())];
        while let Some((before, command)) = open.pop() {
            let name = format!("{before}{}", command.get_name());
            if !command.is_subcommand_required_set() {
                let about = command.get_about().map(ToString::to_string).unwrap_or_default();
                let arguments =
                    command.get_positionals().map(|argument| format!(" {argument}")).collect::<String>();
                rows.push_str(&format!("| `{name}{arguments}` | {about} |\n"));
            }
            let below: Vec<_> = command.get_subcommands().filter(|c| !c.is_hide_set()).cloned().collect();
            open.extend(below.into_iter().rev().map(|command| (format!("{name} "), command)));
        }
        crate::generated_docs::check("docs/commands.md", &rows);
    }
}
