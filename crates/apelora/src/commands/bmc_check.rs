//! `apelora bmc check`: checks the identity and power state of each BMC in the BMC map.

use std::sync::Arc;
use std::time::Duration;

use apelora_fencing::bmc_map::{BmcMap, MapState};
use apelora_fencing::proof::PowerState;
use apelora_fencing::restart_plan::Health;
use apelora_fencing::{Limits, MemberName, ReasonCode};
use apelora_sharing::Role;
use apelora_worker::bmc_check::{CheckRow, ReportedHardware, check_all, targets};
use apelora_worker::bmc_map::MapFile;
use apelora_worker::secret::{Passwords, SecretProblem, SecretSource as _};
use apelora_worker::{IncusConfig, Providers};
use indicatif::ProgressBar;
use secrecy::ExposeSecret;

use super::{bmc_unmapped, worker};
use crate::cli::{BmcCheckArgs, ConfigArgs};
use crate::command_error::CommandError;
use crate::config::{BmcCheckOptions, EnvVars, Installation, UsageError};
use crate::output::{Format, print, print_message, progress_bar, terminal_width};
use crate::printable::printable;
use crate::sharing::state::Installed;
use crate::table::{Fit, Table};
use crate::{logging, system};

/// Timeout for opening a session with one BMC and reading the power state.
///
/// The worker allows the same time for these steps during a power-off.
pub(super) const BMC_TIMEOUT: Duration =
    Limits::PRODUCTION.open_deadline.saturating_add(Limits::PRODUCTION.read_deadline);

/// Loads the settings and the passwords for the BMCs of the BMC map.
pub(super) fn load_mapped(
    args: ConfigArgs<BmcCheckOptions>,
    environment: &EnvVars,
) -> Result<(BmcCheckOptions, Arc<Passwords>, Providers), CommandError> {
    let (config, _) = args.load(environment.clone())?;
    if Installed::read(&Installation::new(environment)).is_some_and(|own| own.role == Some(Role::Member)) {
        return Err(CommandError::escaped(
            "this host runs no worker, and has no BMC passwords; run the command on a host that is listed as \
             a worker:",
        )
        .advising("apelora host list"));
    }
    logging::init(&config.log);
    // The default is never used: this command's configuration requires a BMC map.
    let passwords = Arc::new(worker::passwords(&config.bmcs.bmc_map.clone().unwrap_or_default()));
    print_warnings(&passwords.warnings());
    let providers = Providers::new(worker::provider_settings(&config.bmcs, environment), passwords.clone());
    Ok((config, passwords, providers))
}

pub(super) fn run(args: BmcCheckArgs, environment: &EnvVars) -> Result<(), CommandError> {
    let format = args.common.output.format;
    if args.unmapped.address.is_some() {
        return bmc_unmapped::check(&args.unmapped, &args.common.config, format);
    }
    let (config, passwords, providers) = load_mapped(args.common.config, environment)?;
    let only = args.member.as_deref().map(MemberName::from);
    let runtime = tokio::runtime::Runtime::new()?;
    let incus = config.incus;
    let result = runtime.block_on(async {
        let map = load_map(MapFile::new(config.bmcs.bmc_map, config.bmcs.lab_san_vms)).await?;
        let targets = targets(&map, only.as_slice()).map_err(CommandError::escaped)?;
        let bar = progress_bar(Some(targets.len() as u64), "{bar:40} {pos}/{len} BMCs")
            .unwrap_or_else(ProgressBar::hidden);
        let now = system::now().assume_utc();
        let mut rows = check_all(&providers, targets, BMC_TIMEOUT, now, || bar.inc(1)).await;
        bar.finish_and_clear();
        for row in &mut rows {
            row.advice.extend(environment_hint(row, &map, &passwords));
        }
        let unmapped = compare_with_cluster(incus, &map, &mut rows).await;
        Ok::<_, CommandError>((rows, unmapped))
    });
    // A thread that reads from a hanging file system cannot be stopped. It must not keep the process alive.
    runtime.shutdown_background();
    let (rows, unmapped) = result?;
    let names = printable(&unmapped.join(", ")).into_owned();
    if rows.is_empty() {
        let servers = if unmapped.is_empty() { "any server" } else { &names };
        if format == Format::Json {
            print(format, "", &rows)?;
        }
        return Err(CommandError::escaped(format_args!(
            "the BMC map is empty: there is no BMC to power off {servers}; to add each, run:"
        ))
        .advising("apelora bmc add"));
    }
    let mut text = render(&rows);
    if only.is_none() && !unmapped.is_empty() {
        let note = format!(
            "not in the map: {names}. Apelora does not power off a server that the map does not name; `apelora bmc \
             add` asks for its BMC"
        );
        if format == Format::Text {
            text.push_str(&format!("\n\n{note}"));
        } else {
            print_message(&format!("warning: {note}"));
        }
    }
    print(format, &text, &rows)?;
    if rows.iter().all(CheckRow::passed) { Ok(()) } else { Err(CommandError::AlreadyReported) }
}

/// Compares the BMC map with the members' names and hardware UUIDs. Returns the members that it lacks.
///
/// If the cluster is unavailable, prints a warning.
async fn compare_with_cluster(
    incus: Result<IncusConfig, UsageError>,
    map: &BmcMap,
    rows: &mut [CheckRow],
) -> Vec<String> {
    let hardware = match incus {
        Ok(incus) => ReportedHardware::read(&incus).await,
        Err(error) => Err(error.to_string()),
    };
    match hardware {
        Ok(hardware) => {
            hardware.compare(map, rows);
            hardware.unmapped(map).map(ToString::to_string).collect()
        }
        Err(error) => {
            print_message(&format!(
                "warning: the hardware UUIDs of the map were not compared with those that the members report, nor its names \
                 with theirs, because the cluster cannot be read: {}",
                printable(&error)
            ));
            Vec::new()
        }
    }
}

/// Says how systemd may have changed or dropped a password in `worker.env`, if the check failed for it.
fn environment_hint(row: &CheckRow, map: &BmcMap, passwords: &Passwords) -> Option<String> {
    let reason = row.failure.as_ref()?.reason;
    let entry = map.get(&row.member)?.with_fallback().find(|entry| entry.target() == row.target)?;
    let name = entry.access.secrets().next().filter(|name| matches!(passwords.stored(name), Ok(None)))?;
    let is_refused =
        matches!(reason, ReasonCode::Credential | ReasonCode::IpmiAuth | ReasonCode::SecretMissing);
    let hint = match passwords.reveal(name).as_ref().map(ExposeSecret::expose_secret) {
        _ if !is_refused => return None,
        Err(error) if error.problem == SecretProblem::Missing => {
            "is neither stored nor in the environment. In worker.env, systemd drops a line that begins with `export` or a \
             byte-order mark"
        }
        Ok(password) if password.contains(" #") || password.contains("\t#") => {
            "contains ` #`. In worker.env, a comment after the value is part of the password"
        }
        Ok(password) if password.ends_with(['\'', '"']) => {
            "ends with a quote. In worker.env, a quote inside a quoted value ends the quoting"
        }
        _ => return None,
    };
    Some(format!("{} {hint}", name.as_str()))
}

pub(super) fn print_warnings(warnings: &[String]) {
    for warning in warnings {
        print_message(&format!("warning: {}", printable(warning)));
    }
}

/// Loads the BMC map and prints its warnings. Fails if the map is missing or invalid.
pub(super) async fn load_map(file: MapFile) -> Result<Arc<BmcMap>, CommandError> {
    let loaded = file.load().await;
    print_warnings(&loaded.warnings);
    match loaded.state {
        MapState::Valid(map) => Ok(map),
        MapState::Invalid | MapState::Absent => {
            Err(CommandError::escaped(loaded.problem.as_deref().unwrap_or("there is no BMC map")))
        }
    }
}

fn render(rows: &[CheckRow]) -> String {
    let mut text = Table::new(rows)
        .column("Member", Fit::Full, |row| row.member.as_str())
        .column("Provider", Fit::Full, |row| row.provider.as_str())
        .column("Result", Fit::Full, |row| match &row.failure {
            Some(failure) => failure.reason.as_str(),
            None if row.unverified.is_empty() => "ok",
            None => "ok (unverified)",
        })
        .optional("Power", Fit::Full, |row| row.power.map(PowerState::as_str))
        .optional("Health", Fit::Full, |row| row.health.map(Health::redfish_name))
        .optional("Round trip", Fit::Full, |row| row.round_trip_ms.map(|ms| format!("{ms} ms")))
        .optional("Certificate", Fit::Full, |row| match row.certificate.as_ref()? {
            // The dates of a pinned certificate do not matter. Some BMCs make one before their clock is set.
            certificate if certificate.pinned => Some("pinned".to_owned()),
            certificate => certificate.days_left.map(|days| format!("{days} days")),
        })
        .column("BMC", Fit::Truncate, |row| row.target.as_str())
        .column("Details", Fit::Truncate, details)
        .render(terminal_width());
    for row in rows {
        let member = printable(row.member.as_str());
        if let Some(failure) = &row.failure {
            text.push_str(&format!("\n\n{member}: {}", printable(&failure.sentence)));
            if !failure.detail.is_empty() {
                text.push_str(&format!("\n    found: {}", printable(&failure.detail)));
            }
            text.push_str(&format!("\n    to do: {}", printable(&failure.remedy)));
        }
        for advice in &row.advice {
            text.push_str(&format!("\n\n{member}, advice: {}", printable(advice)));
        }
    }
    text
}

/// Formats the additional details shown in a BMC's result row.
fn details(row: &CheckRow) -> String {
    let suite = row.suite.map(|suite| format!("cipher suite {suite}"));
    // If the map names the system's path, the target already contains it.
    let system = row.system.clone().filter(|system| !row.target.ends_with(system.as_str()));
    // With Redfish, there is only one byte order.
    let order = row.byte_order.filter(|_| row.suite.is_some());
    let order = order.map(|order| format!("{} order", order.as_str()));
    let vendor = row.vendor.clone().or_else(|| row.manufacturer.clone());
    let firmware = row.firmware.as_ref().map(|version| format!("firmware {version}"));
    let parts = [
        vendor,
        row.model.clone(),
        firmware,
        system,
        suite,
        row.privilege.clone(),
        row.reported.clone(),
        order,
    ];
    parts.into_iter().flatten().collect::<Vec<_>>().join(", ")
}
