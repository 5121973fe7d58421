//! `apelora-galera`: operates this host's node of the replicated database.

use std::net::IpAddr;

use crate::cli::GaleraCommand;
use crate::command_error::CommandError;
use crate::config::{EnvVars, Installation};
use crate::galera::{Galera, backup, gate, manual, membership, stop, watchdog};
use crate::output::{print_line, print_message};
use crate::printable::printable;
use crate::prompt;

pub(super) fn run(command: GaleraCommand, environment: &EnvVars) -> Result<(), CommandError> {
    if !rustix::process::geteuid().is_root() {
        return Err(CommandError::escaped("run it as root"));
    }
    let installation = &Installation::new(environment);
    let galera = || Galera::required(installation);
    match command {
        GaleraCommand::Status => {
            let health = manual::health(&galera()?)?;
            health.lines.iter().try_for_each(|line| print_line(line))?;
            if health.is_healthy { Ok(()) } else { Err(CommandError::AlreadyReported) }
        }
        GaleraCommand::Backup => print_line(&backup::daily(installation)?.to_string_lossy()),
        GaleraCommand::Recover { lost, yes, .. } => recover(&galera()?, &lost, yes),
        GaleraCommand::Rejoin => {
            manual::rejoin(&galera()?)?;
            print_line(
                "This host backs its data up in /var/backups/apelora, and then copies those of the running cluster. See \
                 `apelora-galera status`.",
            )
        }
        GaleraCommand::SetHosts { hosts } => {
            membership::set_hosts(installation, &hosts)?;
            print_line(&format!(
                "The hosts of the database are {}.",
                Vec::from_iter(hosts.iter().map(ToString::to_string)).join(" ")
            ))
        }
        GaleraCommand::Leave => print_line(if membership::leave(installation)? {
            "This host has left the cluster. MariaDB is stopped and disabled; `systemctl start mariadb` makes its data readable."
        } else {
            "This host has no replicated database."
        }),
        GaleraCommand::Watchdog => watchdog::run(&galera()?, &print_message),
        GaleraCommand::CreateCluster { replace, hosts } => membership::create(installation, &hosts, replace),
        GaleraCommand::JoinCluster => membership::join(installation),
        GaleraCommand::Dump { file } => backup::dump(installation, &file),
        GaleraCommand::WriteUnit => membership::write_unit(installation),
        GaleraCommand::BeforeStart => gate::run(installation, &print_message),
        GaleraCommand::BeforeStop => {
            let main_pid = environment.iter().find(|(name, _)| name == "MAINPID");
            stop::run(&galera()?, main_pid.and_then(|(_, pid)| pid.to_str()?.parse().ok()))
        }
    }
}

fn recover(galera: &Galera, lost: &[IpAddr], is_confirmed: bool) -> Result<(), CommandError> {
    let confirm = |names: &[String]| {
        if is_confirmed {
            return Ok(());
        }
        prompt::explain(&match names {
            [] => "This overrides the checks of the automatic recovery, so acknowledged changes may be lost."
                .to_owned(),
            _ => format!(
                "These hosts must be powered off, and stay off until the database works: {}.\nIf one is running, two \
                 databases can result, each with a leader that fences servers. Changes that only they have are lost.",
                printable(&names.join(", "))
            ),
        });
        if !prompt::is_attended() {
            return Err(CommandError::usage("standard input is not a terminal; confirm with --yes"));
        }
        prompt::is_yes("Force the recovery? [yes/no]")?
            .ok_or_else(|| CommandError::escaped("nothing was changed"))
    };
    let host = manual::order(galera, lost.iter().copied().collect(), &confirm, &print_message)?;
    print_line(&format!(
        "The database works on {host}. The other remaining hosts are joining it; `apelora-galera status` shows when they have."
    ))?;
    if lost.is_empty() {
        return Ok(());
    }
    print_line(
        "The stored proofs of fencing were discarded, because the lost hosts may have had later commits.",
    )?;
    print_line(
        "Bring the lost hosts back one at a time, while this host is reachable. Together, they could start a second database.",
    )
}
