//! `apelora lease hosts`: prints the certain part of the file for `sanlock_hosts`.

use apelora_fencing::storage_lease::LeaseConfig;
use apelora_status::storage_lease::HostsProposal;
use apelora_worker::bmc_check::ReportedHardware;
use serde_json::{Value, json};

use super::lease::read_leases;
use crate::cli::ConfigArgs;
use crate::command_error::CommandError;
use crate::config::{EnvVars, StorageLeaseHostsOptions};
use crate::output::{print_message, print_raw};
use crate::printable::printable;
use crate::system::single_thread_runtime;

pub(super) fn run(
    args: ConfigArgs<StorageLeaseHostsOptions>,
    environment: EnvVars,
) -> Result<(), CommandError> {
    let (config, _) = args.load(environment)?;
    let runtime = single_thread_runtime()?;
    let leases = runtime.block_on(read_leases(config.sanlock.sanlock_socket));
    // A file that lacks a lockspace would prove members dead that still hold locks in it.
    if let Some(problem) = leases.problems.first() {
        return Err(CommandError::escaped(format!("the storage leases cannot be read: {}", problem.error)));
    }
    if leases.readings.is_empty() {
        return Err(CommandError::Failed(
            "this host has joined no lockspace; start them (vgchange --lockstart), or run this on a member"
                .to_owned(),
        ));
    }
    if let Some(reading) = leases.readings.iter().find(|reading| !reading.has_healthy_observer()) {
        return Err(CommandError::escaped(format_args!(
            "this host does not renew its own lease in {}; run this on another member, or see:",
            reading.lockspace
        ))
        .advising("sanlock client status -D"));
    }
    let hardware = runtime
        .block_on(ReportedHardware::read(&config.incus))
        .map_err(|error| CommandError::escaped(format!("the cluster cannot be read: {error}")))?;
    let members = hardware.members().map(|(member, uuid)| (member.clone(), uuid)).collect();
    let HostsProposal { config: hosts, doubts } = HostsProposal::new(&members, &leases.readings);
    print_raw(&render(&hosts))?;
    doubts.iter().for_each(|doubt| print_message(&format!("warning: {}", printable(doubt))));
    print_message(
        "Check that every shared volume group is in `lockspaces`. Set `watchdog` to true for each server whose \
         watchdog you have tested (docs/storage-leases.md).",
    );
    if doubts.is_empty() { Ok(()) } else { Err(CommandError::AlreadyReported) }
}

/// Formats the file with one line for each member.
fn render(hosts: &LeaseConfig) -> String {
    let lines = hosts.members.iter().map(|(member, host)| {
        let (name, ids) = (Value::from(member.as_str()), json!(host.host_ids));
        format!("  {name}: {{\"host_ids\": {ids}, \"watchdog\": {}}}", host.watchdog)
    });
    let members = lines.collect::<Vec<_>>().join(",\n");
    format!("{{\"lockspaces\": {},\n \"members\": {{\n{members}\n}}}}\n", json!(hosts.lockspaces))
}
