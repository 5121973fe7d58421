//! Findings about backups, and about certificates that end.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use apelora_api::{Finding, FindingCode as Code, Level};
use apelora_status::foreign_text::quotable;
use apelora_status::time::format_duration;
use apelora_status::upkeep::{Certificate, Purpose, Upkeep};

use crate::facts::Facts;
use crate::findings::{Draft, finding};
use crate::text::Names;

const DAY: i64 = 86_400;
/// How long before its end a certificate is named.
const WARNING_TIME: i64 = 31 * DAY;
/// The lifetime that is assumed of a certificate whose start is unknown.
const USUAL_LIFETIME: i64 = 90 * DAY;
/// A daily backup that was killed leaves no note of its failure, and shows only by this age.
const BACKUP_OVERDUE: i64 = 3 * DAY;

/// The time since the newest good backup of a running host.
pub fn backup_age(facts: &Facts<'_>) -> Option<Duration> {
    last_backup(facts).map(|(age, _)| age)
}

fn last_backup<'a>(facts: &Facts<'a>) -> Option<(Duration, &'a str)> {
    let of_workers = facts.workers.iter().map(|worker| (&worker.upkeep, worker.host.name.as_str()));
    let all = facts.own_upkeep.map(|own| (own, "this host")).into_iter().chain(of_workers);
    let (at, host) = all.filter_map(|(it, host)| Some((it.backed_up_at?, host))).max_by_key(|(at, _)| *at)?;
    Some((Duration::from_secs(facts.now.saturating_sub(at).try_into().unwrap_or_default()), host))
}

pub(crate) fn findings(facts: &Facts<'_>) -> Vec<Finding> {
    backups(facts)
        .into_iter()
        .chain(unreplicated_backups(facts))
        .chain(certificates(facts))
        .map(Finding::from)
        .collect()
}

fn backups(facts: &Facts<'_>) -> Option<Draft> {
    let last = last_backup(facts).map(|(age, host)| match age.as_secs() {
        0..7_200 => format!("The last good backup was made within the last two hours, on {host}."),
        _ => format!("The last good backup was made {} ago, on {host}.", format_duration(age)),
    });
    let fails = |it: &Upkeep| {
        let is_overdue =
            it.backed_up_at.is_some_and(|at| it.daily_since.max(Some(at)) < Some(facts.now - BACKUP_OVERDUE));
        it.daily_since.is_some() && (it.has_backup_failed || is_overdue)
    };
    let failing = facts.workers.iter().filter(|worker| fails(&worker.upkeep)).map(|worker| &worker.host.name);
    let failing = Names::from_iter(BTreeSet::from_iter(failing));
    if failing.is_empty() {
        return last.map(|sentence| finding(Code::LastBackup, sentence));
    }
    let sentence = format!(
        "The daily backup has failed or not run on {failing}. {} {}",
        Code::BackupFailing.kind().remedy,
        last.as_deref().unwrap_or("No good backup is known.")
    );
    let draft = finding(Code::BackupFailing, sentence).needing_person();
    Some(draft.with_command("apelora-galera backup"))
}

/// Uses only the workers' reports, so that every Apelora server computes the same status.
fn unreplicated_backups(facts: &Facts<'_>) -> Option<Draft> {
    let files = facts.workers.iter().flat_map(|worker| {
        let paths = worker.upkeep.unreplicated_backups.iter();
        paths.map(|path| format!("{} on {}", quotable(path), worker.host.name))
    });
    let files = Vec::from_iter(BTreeSet::from_iter(files));
    let sentence = format!(
        "A backup that a returning host saved before it rejoined the database may hold commits that the database \
         lacks: {}. {}",
        files.join(", "),
        Code::UnreplicatedBackup.kind().remedy
    );
    let draft = finding(Code::UnreplicatedBackup, sentence).needing_person();
    (!files.is_empty()).then(|| draft.with_command("apelora node maintenance list"))
}

fn certificates(facts: &Facts<'_>) -> Vec<Draft> {
    let own = facts.own_upkeep.into_iter().flat_map(|own| &own.certificates);
    let mut hosts: BTreeMap<_, BTreeSet<&str>> = own.map(|it| (it, BTreeSet::new())).collect();
    for worker in &facts.workers {
        for certificate in &worker.upkeep.certificates {
            hosts.entry(certificate).or_default().insert(&worker.host.name);
        }
    }
    hosts.retain(|certificate, _| certificate.until <= facts.now + WARNING_TIME);
    hosts.into_iter().map(|(it, hosts)| ending(it, &Names::from_iter(hosts), facts.now)).collect()
}

/// `hosts` are those whose workers have reported the certificate.
fn ending(certificate: &Certificate, hosts: &Names, now: i64) -> Draft {
    let (left, name) = (certificate.until.saturating_sub(now), quotable(&certificate.name));
    let ends = match left {
        ..=0 => "has ended".to_owned(),
        1..172_800 => "ends within two days".to_owned(),
        _ => format!("ends in {} days", left / DAY),
    };
    let on = if hosts.is_empty() { "this host".to_owned() } else { hosts.to_string() };
    let sentence = match certificate.purpose {
        Purpose::Https => format!(
            "The certificate of the pages and the API on {on} {ends} ({name}). Renew it. If you gave it to `apelora https \
             enable`, repeat that with the new files."
        ),
        Purpose::HttpsAuthority => format!(
            "The certificate of Apelora's authority for HTTPS {ends}. Run `apelora https disable` and `apelora https \
             enable`, and install the new one on each device."
        ),
        Purpose::Cluster => format!(
            "The worker's certificate for the cluster on {on} {ends} ({name}), and nothing is protected without it. Have \
             the cluster trust a new one, and then replace the certificate and its key. `apelora config apply` gives them to \
             the other hosts."
        ),
        Purpose::Database => format!(
            "The certificate of the replicated database {ends}, and its hosts cannot connect without it. See 'Replace the \
             database's key' in hosts.md."
        ),
        Purpose::Bmc => format!(
            "The certificate of the BMC of {name} {ends}, and the BMC cannot be used without it. Renew it there."
        ),
    };
    // ACME renews when a third of the lifetime is left, and that must call nobody.
    let lifetime = certificate.from.map_or(USUAL_LIFETIME, |from| certificate.until.saturating_sub(from));
    // Servers that disagreed about the level would announce each other's verdict as news.
    let is_risk = left <= lifetime / 4 && !hosts.is_empty();
    let level = if is_risk { Level::AtRisk } else { Level::Protected };
    finding(Code::CertificateEnds, sentence).at(level).needing_person_if(is_risk)
}
