//! `apelora bmc certificate`: shows the certificate of a BMC and pins it in the BMC map.

use std::io::{self, IsTerminal as _};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use apelora_fencing::MemberName;
use apelora_fencing::bmc_map::{Access, Address, MapEntry};
use apelora_fencing_config::bmc_map::parse_fingerprint;
use apelora_fencing_config::parse_bmc_map;
use apelora_worker::bmc_map::{MapFile, edit};
use apelora_worker::{CertificateSummary, fetch_certificate};
use serde::Serialize;

use super::bmc_check;
use crate::cli::{BmcCertificateArgs, ConfigArgs};
use crate::command_error::CommandError;
use crate::config::{BmcCheckOptions, EnvVars};
use crate::file_update::update_file;
use crate::output::{print, print_message, terminal_width};
use crate::sharing::draft::Draft;
use crate::table::render_fields;
use crate::{logging, prompt};

/// Timeout for reading the certificate.
pub(super) const TIMEOUT: Duration = Duration::from_secs(20);
/// What to do before a certificate is trusted.
pub(super) const COMPARE: &str =
    "\nCompare the SHA-256 fingerprint with the one on the BMC's own page or console.";

/// The certificate details that the command prints.
#[derive(Debug, Serialize)]
struct CertificateReport {
    member: String,
    bmc: String,
    sha256: String,
    subject: String,
    issuer: String,
    not_before: Option<String>,
    not_after: Option<String>,
    /// The certificate fingerprints currently pinned in the BMC map.
    pinned: Vec<String>,
}

pub(super) fn run(args: BmcCertificateArgs, environment: &EnvVars) -> Result<(), CommandError> {
    let BmcCertificateArgs { member, yes, replace, common } = args;
    let format = common.output.format;
    let check = check_command(&member, &common.config);
    let (config, _) = common.config.load(environment.clone())?;
    logging::init(&config.log);
    let lab_vms = config.bmcs.lab_san_vms;
    // The default is never used: this command's configuration requires a BMC map.
    let path = config.bmcs.bmc_map.unwrap_or_default();
    let runtime = tokio::runtime::Runtime::new()?;
    let map = runtime.block_on(bmc_check::load_map(MapFile::new(Some(path.clone()), lab_vms.clone())))?;
    let name = MemberName::from(member.as_str());
    let entry =
        map.get(&name).ok_or_else(|| CommandError::escaped(format!("the BMC map does not name {member}")))?;
    let (_, bmc, address) = redfish_provider(entry).ok_or_else(|| {
        CommandError::escaped(format!(
            "{member} is not powered off over Redfish, and only Redfish has certificates"
        ))
    })?;
    let certificate = runtime.block_on(fetch_certificate(address, TIMEOUT)).map_err(CommandError::escaped)?;
    let pins = pins(bmc);
    let report = build_report(&member, bmc.target(), &certificate, pins);
    print(format, &render(&report), &report)?;

    if pins.contains(&certificate.sha256) {
        print_message(&format!(
            "The BMC map pins this certificate. Nothing was changed in {}.",
            path.display()
        ));
        return Ok(());
    }
    if !pins.is_empty() && !replace {
        return Err(CommandError::escaped(format!(
            "the BMC of {member} shows the certificate {}, and the BMC map pins {}. Find out why: a reset, a new board or \
             another device at this address. Only if the new one is right, repeat this with --replace",
            certificate.fingerprint(),
            report.pinned.join(" and ")
        )));
    }
    if !is_confirmed(&certificate, yes.as_deref(), &path)? {
        return Ok(());
    }
    let mut draft = Draft::open(&path, environment)?;
    write_pin(&draft.path(), &lab_vms, &name, entry, &certificate)?;
    let spread = draft.publish()?;
    print_message(&format!("Pinned in {}. Now check it: {check}", path.display()));
    spread.as_deref().into_iter().for_each(print_message);
    Ok(())
}

/// Returns the `bmc check` command line for `member`, repeating the settings that were given as flags.
fn check_command(member: &str, args: &ConfigArgs<BmcCheckOptions>) -> String {
    let mut words = vec![format!("apelora bmc check {}", shell_quote(member))];
    words.extend(args.config.iter().map(|file| format!("--config {}", shell_quote(&file.to_string_lossy()))));
    for (setting, value) in &args.settings.values {
        words.push(format!("--{} {}", setting.flag(), shell_quote(value)));
    }
    words.join(" ")
}

/// Quotes `text` for a shell, if necessary.
pub(super) fn shell_quote(text: &str) -> String {
    let is_plain = !text.is_empty() && text.chars().all(|c| c.is_alphanumeric() || "/._-:,=".contains(c));
    if is_plain { text.to_owned() } else { format!("'{}'", text.replace('\'', r"'\''")) }
}

/// Returns the first Redfish provider of a BMC map entry, with its index among the entry's providers and its address.
fn redfish_provider(entry: &Arc<MapEntry>) -> Option<(usize, &MapEntry, &Address)> {
    entry.with_fallback().enumerate().find_map(|(index, provider)| match &provider.access {
        Access::Redfish { address, .. } => Some((index, &**provider, address)),
        _ => None,
    })
}

fn pins(entry: &MapEntry) -> &[[u8; 32]] {
    match &entry.access {
        Access::Redfish { certificate_sha256, .. } => certificate_sha256,
        _ => &[],
    }
}

/// Describes the certificate of the BMC at `bmc` for a person. `pins` are those of the member's entry.
pub(super) fn describe(
    member: &str,
    bmc: String,
    certificate: &CertificateSummary,
    pins: &[[u8; 32]],
) -> String {
    render(&build_report(member, bmc, certificate, pins))
}

fn build_report(
    member: &str,
    bmc: String,
    certificate: &CertificateSummary,
    pins: &[[u8; 32]],
) -> CertificateReport {
    let day = |at: Option<time::OffsetDateTime>| at.map(|at| at.date().to_string());
    CertificateReport {
        member: member.to_owned(),
        bmc,
        sha256: certificate.fingerprint(),
        subject: certificate.subject.clone(),
        issuer: certificate.issuer.clone(),
        not_before: day(certificate.not_before),
        not_after: day(certificate.not_after),
        pinned: pins.iter().map(CertificateSummary::format_fingerprint).collect(),
    }
}

fn render(report: &CertificateReport) -> String {
    let pinned = if report.pinned.is_empty() { "nothing".to_owned() } else { report.pinned.join(", ") };
    render_fields(
        [
            ("BMC", format!("{} at {}", report.member, report.bmc)),
            ("SHA-256", report.sha256.clone()),
            ("subject", report.subject.clone()),
            ("issuer", report.issuer.clone()),
            ("valid from", report.not_before.clone().unwrap_or_default()),
            ("valid until", report.not_after.clone().unwrap_or_default()),
            ("the map pins", pinned),
        ],
        terminal_width(),
    )
}

/// Whether the user confirmed the fingerprint, with `--yes FINGERPRINT` or at the prompt.
fn is_confirmed(
    certificate: &CertificateSummary,
    yes: Option<&str>,
    path: &Path,
) -> Result<bool, CommandError> {
    match yes {
        Some(fingerprint) if parse_fingerprint(fingerprint) == Some(certificate.sha256) => Ok(true),
        Some(fingerprint) => Err(CommandError::escaped(format!(
            "--yes {fingerprint} is not the fingerprint of this certificate: another device may answer at this address. Nothing \
             was written"
        ))),
        None if io::stdin().is_terminal() => {
            prompt::explain(COMPARE);
            let answer = prompt::ask(&format!("Is it the same? Type yes to pin it in {}:", path.display()))?;
            if answer == "yes" { Ok(true) } else { Err(CommandError::escaped("nothing was written")) }
        }
        None => {
            print_message(
                "Nothing was written. Compare the fingerprint on the BMC's own page, then repeat this with --yes FINGERPRINT.",
            );
            Ok(false)
        }
    }
}

/// Pins `certificate` for `member` in the BMC map file.
///
/// Fails if the member's entry in the file no longer equals `entry`, or if the new map would be invalid.
/// Edits to the entries of other members do not cause a failure.
fn write_pin(
    path: &Path,
    lab_vms: &[String],
    member: &MemberName,
    entry: &Arc<MapEntry>,
    certificate: &CertificateSummary,
) -> Result<(), CommandError> {
    let index = redfish_provider(entry).map_or(0, |(index, ..)| index);
    update_file(path, |before| {
        let parse = |text: &str| {
            parse_bmc_map(text.as_bytes(), lab_vms)
                .map_err(|error| CommandError::escaped(format!("nothing was written: {error}")))
        };
        if parse(before)?.get(member) != Some(entry) {
            return Err(CommandError::escaped(format!(
                "nothing was written: the entry of {member} was changed just now; try again"
            )));
        }
        let after = edit::with_pin(before, member, index > 0, &certificate.fingerprint())
            .ok_or_else(|| CommandError::escaped("the BMC map has no such entry"))?;
        let map = parse(&after)?;
        let is_pinned = map
            .get(member)
            .and_then(redfish_provider)
            .is_some_and(|(_, bmc, _)| pins(bmc) == [certificate.sha256]);
        if is_pinned {
            Ok(after)
        } else {
            Err(CommandError::escaped(
                "nothing was written: the entry could not be changed; write the line manually",
            ))
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::Flags;
    use crate::config::BmcSettings;

    #[test]
    fn the_suggested_check_reads_the_same_map() {
        let mut args = ConfigArgs { config: None, settings: Flags::new(Vec::new()) };
        assert_eq!(check_command("s1", &args), "apelora bmc check s1");
        args.config = Some("a.toml".into());
        args.settings = Flags::new(vec![(BmcSettings::bmc_map(), "my map.json".to_owned())]);
        assert_eq!(
            check_command("s1", &args),
            "apelora bmc check s1 --config a.toml --bmc-map 'my map.json'"
        );
    }
}
