//! `apelora bmc record`: writes the check and the answers of one BMC to a file that can be sent to others.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;

use apelora_fencing::MemberName;
use apelora_fencing::bmc_map::Provider;
use apelora_worker::bmc_check::{BmcRecording, check_all, record, targets};
use apelora_worker::bmc_map::MapFile;
use rustix::fs::{Access, access};
use tokio::runtime::Runtime;

use super::bmc_check::{BMC_TIMEOUT, load_map, load_mapped};
use super::bmc_unmapped::UnmappedBmc;
use super::report::compact_time;
use crate::cli::{BmcRecordArgs, ConfigArgs};
use crate::command_error::CommandError;
use crate::config::{BmcCheckOptions, EnvVars};
use crate::output::{print_message, print_raw};
use crate::printable::{printable, printable_json};
use crate::system;

pub(super) fn run(args: BmcRecordArgs, environment: &EnvVars) -> Result<(), CommandError> {
    let path =
        args.output.unwrap_or_else(|| format!("apelora-bmc-{}.json", compact_time(system::now())).into());
    let file = Some(path).filter(|path| path != Path::new("-"));
    if let Some(path) = &file {
        check_creatable(path)?;
    }
    let runtime = system::single_thread_runtime()?;
    let recording = match args.member {
        Some(member) => record_member(&member, args.config, environment, &runtime)?,
        None => {
            let bmc = UnmappedBmc::new(&args.unmapped, &args.config, &runtime)?;
            let rows = runtime.block_on(bmc.check());
            runtime.block_on(record(&bmc.providers, &bmc.target, &rows, BMC_TIMEOUT))
        }
    };
    let text = printable_json(&format!("{:#}\n", recording.document));
    match file {
        Some(path) => write(&path, &text)?,
        None => print_raw(&text)?,
    }
    print_message(
        "Passwords are left out. The address, UUIDs and serial numbers are replaced. Read the file before you send it.",
    );
    if recording.hints_at_password() {
        print_message(
            "Warning: the password resembles a text of the BMC, such as its model. That text is left out, so a reader \
             could guess the password. Change it before you send the file.",
        );
    }
    match recording.failure {
        None => Ok(()),
        Some(failure) => Err(CommandError::escaped(format_args!(
            "the file has only the check, because the BMC's answers cannot be read: {}",
            failure.detail
        ))),
    }
}

/// Records a member's BMC. Of two providers, it takes the one that speaks Redfish.
fn record_member(
    member: &str,
    config: ConfigArgs<BmcCheckOptions>,
    environment: &EnvVars,
    runtime: &Runtime,
) -> Result<BmcRecording, CommandError> {
    let (config, _, providers) = load_mapped(config, environment)?;
    runtime.block_on(async {
        let map = load_map(MapFile::new(config.bmcs.bmc_map, config.bmcs.lab_san_vms)).await?;
        let targets = targets(&map, &[MemberName::from(member)]).map_err(CommandError::escaped)?;
        let target = targets.into_iter().min_by_key(|target| target.entry.provider() != Provider::Redfish);
        let target = target
            .ok_or_else(|| CommandError::escaped(format_args!("the BMC map does not name {member}")))?;
        let rows =
            check_all(&providers, vec![target.clone()], BMC_TIMEOUT, system::now().assume_utc(), || ()).await;
        Ok(record(&providers, &target, &rows, BMC_TIMEOUT).await)
    })
}

/// Refuses an unusable output file before the user is prompted and the BMC is contacted.
fn check_creatable(path: &Path) -> Result<(), CommandError> {
    if path.exists() {
        return Err(CommandError::escaped(format_args!(
            "{} exists already; name another file",
            path.display()
        )));
    }
    let directory = path.parent().filter(|parent| *parent != Path::new("")).unwrap_or(Path::new("."));
    access(directory, Access::WRITE_OK).map_err(|error| write_error(path, &error.into()))
}

fn write_error(path: &Path, error: &io::Error) -> CommandError {
    CommandError::escaped(format_args!(
        "{} cannot be written: {error}; name another file as --output",
        path.display()
    ))
}

/// Creates the file, and prints its name.
fn write(path: &Path, text: &str) -> Result<(), CommandError> {
    let failed = |error: io::Error| write_error(path, &error);
    if let Err(error) = File::create_new(path).map_err(failed)?.write_all(text.as_bytes()) {
        let _ = fs::remove_file(path);
        return Err(failed(error));
    }
    print_raw(&format!("{}\n", printable(&path.to_string_lossy())))
}
