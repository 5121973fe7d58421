//! Decides whether a backup and a copy of `/etc/apelora` may become an installation again.
//!
//! A restored installation gets an id of its own, so that no host of the lost one takes its versions. That id is
//! `ORIGIN.TIME`: the id from before the first restore, and the Unix time of this one.

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::time::Duration;

use crate::{Head, Invitation, Role};

const DAY_SECS: u64 = 86_400;
/// The length of the code in a receipt. It guards against mistakes, and is no secret.
const CODE_LEN: usize = 8;

fn origin_and_time(installation: &str) -> (&str, u64) {
    installation
        .split_once('.')
        .map_or((installation, 0), |(origin, time)| (origin, time.parse().unwrap_or_default()))
}

/// The Unix time at which an installation was restored; 0 if it never was.
pub fn restored_at(installation: &str) -> u64 {
    origin_and_time(installation).1
}

/// Whether `later` has taken the place of `own`.
pub fn supersedes(later: &str, own: &str) -> bool {
    are_related(later, own) && restored_at(later) > restored_at(own)
}

/// Whether one installation was restored from the other, or both from the same.
pub fn are_related(one: &str, other: &str) -> bool {
    origin_and_time(one).0 == origin_and_time(other).0
}

/// Returns what a host prints once it has ended its worker. `installation` is empty if it shares nothing.
pub fn receipt(host: &str, installation: &str, now: Duration) -> String {
    let (origin, time) = origin_and_time(installation);
    let digest =
        Invitation::digest_of(format!("{origin} {time} {} {host}", now.as_secs() / DAY_SECS).as_bytes());
    // The backup may be from before the restore that has made this installation.
    let suffix = if time == 0 { String::new() } else { format!(".{time}") };
    format!("{host}={}{suffix}", &digest[..CODE_LEN])
}

/// What is left of an installation.
#[derive(Clone, Debug, Default)]
pub struct Remains {
    /// The version that the backup names.
    pub backup: Option<Head>,
    /// The hosts whose workers have reported to the backup's database. Those that joined by a file are in no head.
    pub reported: BTreeSet<String>,
    /// The version of the copy. Version 0.2.0 of Apelora did not note it.
    pub copy: Option<Head>,
    /// The hosts that have an account in the copy.
    pub accounts: BTreeSet<String>,
}

/// How the copy compares with the backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fit {
    /// The copy and the backup have the same version of the configuration.
    Same,
    /// The configuration was changed between the backup and the copy.
    CopyIsNewer,
    /// The copy lacks a change.
    CopyIsOlder,
    /// They are from different installations.
    Foreign,
    /// The copy does not name its version.
    Unknown,
}

impl Remains {
    fn heads(&self) -> impl Iterator<Item = &Head> {
        self.backup.iter().chain(&self.copy)
    }

    /// Compares the copy with the backup.
    fn fit(&self) -> Fit {
        let order = |head: &Head| (restored_at(&head.installation), head.number);
        match (&self.copy, &self.backup) {
            (Some(copy), Some(backup)) if are_related(&copy.installation, &backup.installation) => {
                match order(copy).cmp(&order(backup)) {
                    Ordering::Less => Fit::CopyIsOlder,
                    Ordering::Equal => Fit::Same,
                    Ordering::Greater => Fit::CopyIsNewer,
                }
            }
            (Some(_), _) => Fit::Foreign,
            (None, _) if self.accounts.is_empty() || self.accounts.iter().any(|it| self.knows(it)) => {
                Fit::Unknown
            }
            (None, _) => Fit::Foreign,
        }
    }

    /// Returns what a person should know, and the mismatches that stop a restore unless they are accepted.
    pub fn remarks(&self, is_superseded: bool) -> (Vec<String>, Vec<String>) {
        let (mut notes, mut mismatches) = (Vec::new(), Vec::new());
        match self.fit() {
            Fit::Same => {}
            Fit::CopyIsNewer => notes.push("The copy is newer than the database, so the audit trail lacks its latest changes.".to_owned()),
            Fit::Unknown => notes.push(
                "The copy does not say which version of the configuration it has. Afterwards, look for later changes with \
                 `apelora audit list --action configuration.changed`."
                    .to_owned(),
            ),
            Fit::CopyIsOlder => mismatches.push(
                "The copy is older than the database, so it may have old passwords, or accounts that were removed. After a restore, \
                 `apelora audit list --action configuration.changed` names the changes to repeat."
                    .to_owned(),
            ),
            Fit::Foreign => mismatches.push("The copy and the database are from different installations.".to_owned()),
        }
        if is_superseded {
            mismatches.push(
                "The installation was restored since these files were made, and this would take the cluster from that one. If it \
                 still runs, join it by a token."
                    .to_owned(),
            );
        }
        (notes, mismatches)
    }

    /// Whether a head or a worker's report names this host.
    pub fn knows(&self, host: &str) -> bool {
        self.reported.contains(host) || self.heads().any(|head| head.hosts.contains_key(host))
    }

    /// The hosts that may run a worker. One whose role is unknown counts.
    pub fn workers(&self) -> BTreeSet<&str> {
        let listed = self.heads().flat_map(|head| &head.hosts).filter(|(_, host)| host.role == Role::Worker);
        let unknown = self.accounts.iter().filter(|name| !self.knows(name));
        listed.map(|(name, _)| name).chain(&self.reported).chain(unknown).map(String::as_str).collect()
    }

    /// Returns the workers' hosts that have no receipt, and are not `lost`. `own` is this host, if it has left.
    ///
    /// # Errors
    /// Returns a receipt that is mistyped, from another installation, from before yesterday, or from before a restore
    /// that its host has joined.
    pub fn unaccounted<'a>(
        &self,
        receipts: &'a [String],
        lost: &[String],
        own: Option<&String>,
        now: Duration,
    ) -> Result<Vec<&str>, &'a str> {
        let (mut left, day) = (self.workers(), Duration::from_secs(DAY_SECS));
        // A worker that was stopped at the time of the backup is known only from a shared configuration.
        if left.is_empty() && lost.is_empty() && receipts.is_empty() {
            return Ok(vec!["hosts that the backup does not name"]);
        }
        for given in receipts {
            let (host, code) = given.rsplit_once('=').unwrap_or_default();
            let time = restored_at(code);
            let origins = self.heads().map(|head| origin_and_time(&head.installation).0).chain([""]);
            let mut installations = origins.map(|origin| format!("{origin}.{time}"));
            let days = [now.saturating_sub(day), now, now + day];
            let has_returned =
                self.heads().any(|it| it.hosts.contains_key(host) && restored_at(&it.installation) > time);
            if has_returned
                || !installations.any(|it| days.iter().any(|at| receipt(host, &it, *at) == *given))
            {
                return Err(given);
            }
            left.remove(host);
        }
        Ok(left.into_iter().filter(|host| lost.iter().chain(own).all(|lost| lost != host)).collect())
    }

    /// The id of the lost installation, if it had one.
    pub fn installation(&self) -> Option<&str> {
        self.heads().map(|head| head.installation.as_str()).max_by_key(|it| restored_at(it))
    }

    /// The id of the restored installation. `random` is its origin if the lost one had none.
    pub fn next_installation(&self, random: &str, now: Duration) -> String {
        let (origin, time) = origin_and_time(self.installation().unwrap_or(random));
        format!("{origin}.{}", now.as_secs().max(time.saturating_add(1)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ListedHost;

    const NOW: Duration = Duration::from_secs(100 * DAY_SECS);

    fn head(installation: &str, number: u64, workers: &[&str]) -> Option<Head> {
        let role = |name| if workers.contains(&name) { Role::Worker } else { Role::Member };
        let hosts = ["s1", "s2", "s3"]
            .map(|name| (name.to_owned(), ListedHost { role: role(name), is_member: true }));
        Some(Head { installation: installation.to_owned(), number, hosts: hosts.into(), ..Head::default() })
    }

    #[test]
    fn every_host_that_may_run_a_worker_needs_a_receipt_or_is_named_as_lost() {
        let remains = Remains {
            backup: head("a", 3, &["s1"]),
            copy: head("a", 4, &["s2"]),
            reported: ["by-file".to_owned()].into(),
            accounts: ["s3", "unknown"].map(str::to_owned).into(),
        };
        assert_eq!(remains.unaccounted(&[], &[], None, NOW), Ok(vec!["by-file", "s1", "s2", "unknown"]));
        let receipts =
            [receipt("s1", "a.7", NOW - Duration::from_secs(DAY_SECS)), receipt("by-file", "", NOW)];
        assert_eq!(
            remains.unaccounted(&receipts, &["s2".to_owned(), "s9".to_owned()], None, NOW),
            Ok(vec!["unknown"])
        );
        let old = receipt("s1", "a", NOW - Duration::from_secs(2 * DAY_SECS));
        for wrong in ["s1".to_owned(), receipt("s1", "b", NOW), receipts[0].replace("s1=", "s2="), old] {
            assert_eq!(remains.unaccounted(std::slice::from_ref(&wrong), &[], None, NOW), Err(&*wrong));
        }
    }

    #[test]
    fn a_host_that_has_left_does_not_answer_for_unnamed_ones() {
        let (unnamed, own) = (Remains::default(), "s1".to_owned());
        for own in [None, Some(&own)] {
            assert_eq!(
                unnamed.unaccounted(&[], &[], own, NOW),
                Ok(vec!["hosts that the backup does not name"])
            );
            assert_eq!(unnamed.unaccounted(&[], &["s2".to_owned()], own, NOW), Ok(vec![]));
            assert_eq!(unnamed.unaccounted(&[receipt("s1", "", NOW)], &[], own, NOW), Ok(vec![]));
        }
        let named = Remains { backup: head("a", 3, &["s1"]), ..Remains::default() };
        assert_eq!(named.unaccounted(&[], &[], Some(&own), NOW), Ok(vec![]));
    }

    #[test]
    fn a_receipt_does_not_outlast_the_restore_that_its_host_has_joined() {
        let remains = Remains { backup: head("a.7", 1, &["s1"]), ..Remains::default() };
        let counts =
            |installation| remains.unaccounted(&[receipt("s1", installation, NOW)], &[], None, NOW).is_ok();
        assert_eq!(["a", "a.6", "a.7", "a.8"].map(counts), [false, false, true, true]);
    }

    #[test]
    fn a_copy_is_compared_with_the_backup_across_restores() {
        for (installation, number, fit) in [
            ("a.5", 3, Fit::Same),
            ("a.5", 2, Fit::CopyIsOlder),
            ("a", 9, Fit::CopyIsOlder),
            ("a.6", 1, Fit::CopyIsNewer),
            ("b.5", 3, Fit::Foreign),
        ] {
            let remains = Remains {
                backup: head("a.5", 3, &[]),
                copy: head(installation, number, &[]),
                ..Remains::default()
            };
            assert_eq!(remains.fit(), fit, "{installation} {number}");
        }
        for (account, fit) in [("s2", Fit::Unknown), ("m2", Fit::Foreign)] {
            let remains = Remains {
                backup: head("a", 3, &[]),
                accounts: [account.to_owned()].into(),
                ..Remains::default()
            };
            assert_eq!(remains.fit(), fit);
        }
    }

    #[test]
    fn a_restored_installation_is_later_whatever_the_clock_says() {
        let remains = Remains { backup: head("a.50", 3, &[]), copy: head("a", 9, &[]), ..Remains::default() };
        assert_eq!(remains.next_installation("b", Duration::from_secs(7)), "a.51");
        assert_eq!(["a", "a.50", "a.51", "b"].map(|own| supersedes("a.51", own)), [true, true, false, false]);
    }
}
