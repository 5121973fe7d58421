//! `apelora bmc certificate`: shows the certificate of a BMC and pins it in the BMC map.

use std::io::{self, IsTerminal as _};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use apelora_fencing::MemberName;
use apelora_fencing::map::{Access, BmcMap, MapEntry};
use apelora_worker::bmc_map::{MapFile, edit};
use apelora_worker::{CertificateSummary, shown_certificate};
use serde::Serialize;

use super::{bmc, confirm_off};
use crate::cli::BmcCertificate;
use crate::config::Environment;
use crate::failure::Failure;
use crate::logging;
use crate::output::{columns, print, say};
use crate::printable::printable;
use crate::table::fields;

/// Timeout for reading the certificate.
const TIMEOUT: Duration = Duration::from_secs(20);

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
    /// The fingerprints in the BMC map.
    pinned: Vec<String>,
}

pub(super) fn run(options: BmcCertificate, environment: Environment) -> Result<(), Failure> {
    let BmcCertificate { member, yes, replace, asked } = options;
    let format = asked.output.format;
    let (config, _) = asked.process.load(environment)?;
    logging::start(&config.log);
    let lab_vms = config.bmcs.lab_san_vms;
    // The default is never used: this command's configuration requires a BMC map.
    let path = config.bmcs.bmc_map.unwrap_or_default();
    let runtime = tokio::runtime::Runtime::new()?;
    let map = runtime.block_on(bmc::load(MapFile::new(Some(path.clone()), lab_vms.clone())))?;
    let name = MemberName::from(member.as_str());
    let entry = map.get(&name).ok_or_else(|| failed(format!("the BMC map does not name {member}")))?;
    let (_, bmc) = redfish(entry).ok_or_else(|| {
        failed(format!("{member} is not switched off over Redfish, and only Redfish has certificates"))
    })?;
    let found = runtime.block_on(shown_certificate(bmc, TIMEOUT)).map_err(failed)?;
    let pins = pins(bmc);
    let shown = shown(&member, bmc, &found, pins);
    print(format, &text(&shown), &shown)?;

    if pins.contains(&found.sha256) {
        say(&format!("The BMC map pins this certificate. Nothing was changed in {}.", path.display()));
        return Ok(());
    }
    if !pins.is_empty() && !replace {
        return Err(failed(format!(
            "the BMC of {member} shows the certificate {}, and the BMC map pins {}. Find out why: a reset, a new board or \
             another device at this address. Only if the new one is right, repeat this with --replace",
            found.fingerprint(),
            shown.pinned.join(" and ")
        )));
    }
    if !is_confirmed(&found, yes.as_deref(), &path)? {
        return Ok(());
    }
    write(&path, &lab_vms, &name, entry, &found)?;
    say(&format!("Pinned in {}. Now check it: apelora bmc check {member}", path.display()));
    Ok(())
}

#[expect(clippy::needless_pass_by_value, reason = "map_err passes errors by value")]
fn failed(why: impl ToString) -> Failure {
    Failure::Failed(printable(&why.to_string()).into_owned())
}

/// Returns the first Redfish provider of a BMC map entry, with its index among the entry's providers.
fn redfish(entry: &Arc<MapEntry>) -> Option<(usize, &MapEntry)> {
    let mut ways = entry.ways().map(|way| &**way).enumerate();
    ways.find(|(_, way)| matches!(way.access, Access::Redfish { .. }))
}

fn pins(entry: &MapEntry) -> &[[u8; 32]] {
    match &entry.access {
        Access::Redfish { certificate_sha256, .. } => certificate_sha256,
        _ => &[],
    }
}

fn shown(member: &str, bmc: &MapEntry, found: &CertificateSummary, pins: &[[u8; 32]]) -> CertificateReport {
    let day = |at: Option<time::OffsetDateTime>| at.map(|at| at.date().to_string());
    CertificateReport {
        member: member.to_owned(),
        bmc: bmc.target(),
        sha256: found.fingerprint(),
        subject: found.subject.clone(),
        issuer: found.issuer.clone(),
        not_before: day(found.not_before),
        not_after: day(found.not_after),
        pinned: pins.iter().map(CertificateSummary::format_fingerprint).collect(),
    }
}

fn text(of: &CertificateReport) -> String {
    let pinned = if of.pinned.is_empty() { "nothing".to_owned() } else { of.pinned.join(", ") };
    fields(
        [
            ("BMC", format!("{} at {}", of.member, of.bmc)),
            ("SHA-256", of.sha256.clone()),
            ("subject", of.subject.clone()),
            ("issuer", of.issuer.clone()),
            ("valid from", of.not_before.clone().unwrap_or_default()),
            ("valid until", of.not_after.clone().unwrap_or_default()),
            ("the map pins", pinned),
        ],
        columns(),
    )
}

/// Whether the user confirmed the fingerprint, with `--yes FINGERPRINT` or at the prompt.
fn is_confirmed(found: &CertificateSummary, yes: Option<&str>, path: &Path) -> Result<bool, Failure> {
    let plain = |text: &str| text.replace(':', "").to_ascii_uppercase();
    match yes {
        Some(compared) if plain(compared) == plain(&found.fingerprint()) => Ok(true),
        Some(compared) => Err(failed(format!(
            "--yes {compared} is not the fingerprint of this certificate: another device may answer at this address. Nothing \
             was written"
        ))),
        None if io::stdin().is_terminal() => {
            say("\nCompare the SHA-256 fingerprint with the one on the BMC's own page or console.");
            let answer =
                confirm_off::ask(&format!("Is it the same? Type yes to pin it in {}:", path.display()))?;
            if answer == "yes" { Ok(true) } else { Err(failed("nothing was written")) }
        }
        None => {
            say(
                "Nothing was written. Compare the fingerprint on the BMC's own page, then repeat this with --yes FINGERPRINT.",
            );
            Ok(false)
        }
    }
}

/// Writes the fingerprint to the BMC map file, provided that `entry` is unchanged and the result is valid.
///
/// Other entries may have been edited while the user was comparing fingerprints; that is allowed.
fn write(
    path: &Path,
    lab_vms: &[String],
    member: &MemberName,
    entry: &Arc<MapEntry>,
    found: &CertificateSummary,
) -> Result<(), Failure> {
    let place = redfish(entry).map_or(0, |(place, _)| place);
    edit::change_file(path, |before| {
        let parse = |text: &[u8]| {
            BmcMap::parse(text, lab_vms).map_err(|why| failed(format!("nothing was written: {why}")))
        };
        if parse(before)?.get(member) != Some(entry) {
            return Err(failed(format!(
                "nothing was written: the entry of {member} was changed just now; try again"
            )));
        }
        let text = std::str::from_utf8(before).map_err(failed)?;
        let after = edit::with_pin(text, member, place > 0, &found.fingerprint())
            .ok_or_else(|| failed("the BMC map has no such entry"))?;
        let map = parse(after.as_bytes())?;
        let is_pinned = map.get(member).and_then(redfish).is_some_and(|(_, bmc)| pins(bmc) == [found.sha256]);
        if is_pinned {
            Ok(after.into_bytes())
        } else {
            Err(failed("nothing was written: the entry could not be changed; write the line by hand"))
        }
    })
}
