//! The findings about backups and certificates. The time is 0.

use apelora_status::upkeep::{Certificate, Purpose, Upkeep};

use super::*;

const DAY: i64 = 86_400;

fn with(upkeep: Upkeep) -> Cluster {
    let mut cluster = Cluster::new();
    cluster.workers[0].upkeep = upkeep;
    cluster
}

fn certificate(lifetime: i64, left: i64) -> Upkeep {
    let (from, until) = (Some((left - lifetime) * DAY), left * DAY);
    let certificate = Certificate { purpose: Purpose::Https, name: "/etc/site.crt".to_owned(), from, until };
    Upkeep { certificates: vec![certificate], ..Upkeep::default() }
}

#[test]
fn only_a_daily_backup_that_fails_is_a_risk() {
    let (long, today) = (Some(-99 * DAY), Some(0));
    for (daily_since, has_backup_failed, days, expected) in [
        (None, false, None, None),
        (long, false, None, None),
        (long, false, Some(1), Some(("last_backup", 0))),
        (today, false, Some(9), Some(("last_backup", 0))),
        (None, true, Some(400), Some(("last_backup", 0))),
        (today, true, None, Some(("backup_failing", 1))),
        (long, true, Some(1), Some(("backup_failing", 1))),
        (long, false, Some(4), Some(("backup_failing", 1))),
    ] {
        let backed_up_at = days.map(|days: i64| -days * DAY);
        let cluster = with(Upkeep { backed_up_at, daily_since, has_backup_failed, ..Upkeep::default() });
        let status = cluster.verdict();
        assert_eq!(status.findings.first().map(|it| (&*it.code, status.level.exit_code())), expected);
        assert_eq!(
            cluster.judge(None, backup_age).map(|age| age.as_secs()),
            backed_up_at.map(i64::unsigned_abs)
        );
    }
}

#[test]
fn unreplicated_backup_requires_action_and_leaves_servers_protected() {
    let path = "/var/backups/apelora/unreplicated-20270104T120000Z.sql.gz";
    let cluster = with(Upkeep { unreplicated_backups: vec![path.to_owned()], ..Upkeep::default() });
    let status = cluster.verdict();
    let finding = &status.findings[0];
    assert_eq!((&*finding.code, finding.needs_person), ("unreplicated_backup", true));
    assert!(
        finding.sentence.contains(&format!("{path} on {}.", cluster.workers[0].host.name)),
        "{finding:?}"
    );
    assert!(status.headline.contains("A backup may hold lost commits."), "{}", status.headline);
    assert!(status.servers.iter().all(|server| server.protected));
}

#[test]
fn a_certificate_is_named_a_month_before_its_end_and_calls_nobody_before_acme_renews_it() {
    for (lifetime, left, needs_person) in [
        (365, 32, None),
        (365, 31, Some(true)),
        (90, 29, Some(false)),
        (90, 22, Some(true)),
        (6, 2, Some(false)),
        (6, -1, Some(true)),
    ] {
        let status = with(certificate(lifetime, left)).verdict();
        assert_eq!(status.findings.first().map(|it| it.needs_person), needs_person, "{lifetime} {left}");
    }
    with(certificate(365, 9)).assert(
        1,
        true,
        "4 of 4 servers are protected. A certificate has to be renewed.",
    );
}

#[test]
fn a_certificate_that_only_this_server_knows_is_a_note() {
    let own = certificate(365, 9);
    for (cluster, exit_code) in [(Cluster::new(), 0), (with(own.clone()), 1)] {
        let status = cluster.judge(None, |facts| verdict(&Facts { own_upkeep: Some(&own), ..facts.clone() }));
        assert_eq!((status.findings.len(), status.level.exit_code()), (1, exit_code));
        assert!(status.findings[0].sentence.contains("ends in 9 days (/etc/site.crt)"));
    }
}
