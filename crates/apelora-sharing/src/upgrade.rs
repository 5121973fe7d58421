//! Decides when the replicated database passes to a newer version of Apelora, and which host does that.
//!
//! One version acts at a time. The switch comes when most of the database's hosts have the new package. Every quorum of
//! the database then has a host that runs a worker: of the old version before the switch, and of the new one after it.

use semver::Version;

use crate::{HostReport, Role, Shared};

/// What a host knows whose package is newer than the database.
#[derive(Clone, Copy)]
pub struct Situation<'a> {
    /// This host's name.
    pub host: &'a str,
    /// This host's version.
    pub own: &'a Version,
    /// The hosts and their reports.
    pub shared: &'a Shared,
    /// Whether the database names the version that uses it. If not, the switch would not stop that version's servers.
    pub names_version: bool,
    /// Whether a worker of the old version leads.
    pub is_led: bool,
    /// Whether that worker is in a failover.
    pub is_failing_over: bool,
}

/// What such a host does next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Too few hosts have the new package.
    AwaitHosts,
    /// The old version finishes a failover first.
    AwaitFailover,
    /// Another host switches.
    AwaitOther,
    /// This host makes a backup, migrates and switches.
    Switch,
}

impl Situation<'_> {
    /// Decides the next step. An unreachable host does not count, because it could run no worker.
    pub fn next_step(&self) -> Step {
        let hosts = || self.shared.head.hosts.iter().filter(|(_, host)| host.role == Role::Worker);
        let living = || hosts().filter_map(|(name, _)| Some((name.as_str(), self.shared.living(name)?)));
        let version = |report: &HostReport| report.program.parse::<Version>().ok();
        // A host with a still newer package counts, or three different versions could leave no worker for good.
        let ready = living().filter(|(_, report)| version(report).is_some_and(|it| it >= *self.own)).count();
        let needed = if self.names_version { hosts().count() / 2 + 1 } else { hosts().count() };
        // Only one host acts, so that no backup is taken during another host's migration.
        let chosen = living()
            .filter(|(_, report)| report.awaits_upgrade && version(report).as_ref() == Some(self.own))
            .min_by_key(|(name, report)| (report.upgrade_problem.is_some(), *name));
        if ready < needed {
            Step::AwaitHosts
        } else if self.is_led && self.is_failing_over {
            Step::AwaitFailover
        } else if chosen.is_some_and(|(name, _)| name == self.host) {
            Step::Switch
        } else {
            Step::AwaitOther
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Step::{AwaitFailover, AwaitHosts, AwaitOther, Switch};
    use super::*;
    use crate::{ListedHost, REPORT_LIFETIME, Reported};

    /// Each word is a host's minor version. `x` marks a dead host, `m` one without a worker, `s` one whose services are
    /// stopped, and `f` one whose attempt has failed. The database belongs to 0.5.
    fn site(words: &str) -> Shared {
        let mut shared = Shared::default();
        for (number, word) in (1..).zip(words.split(' ')) {
            let role = if word.contains('m') { Role::Member } else { Role::Worker };
            let report = HostReport {
                program: format!("0.{}.0", &word[..1]),
                awaits_upgrade: !word.starts_with('5') && !word.contains(['s', 'm']),
                upgrade_problem: word.contains('f').then(String::new),
                ..HostReport::default()
            };
            let age = REPORT_LIFETIME * if word.contains('x') { 2 } else { 0 };
            shared.head.hosts.insert(format!("h{number}"), ListedHost { role, is_member: true });
            shared.reports.insert(format!("h{number}"), Reported { age, report });
        }
        shared
    }

    const SIX: Version = Version::new(0, 6, 0);

    fn on<'a>(host: &'a str, own: &'a Version, shared: &'a Shared) -> Situation<'a> {
        Situation { host, own, shared, names_version: true, is_led: true, is_failing_over: false }
    }

    #[test]
    fn one_host_switches_once_most_database_hosts_have_the_package() {
        for (words, host, step) in [
            ("6 5 5", "h1", AwaitHosts),
            ("6 5 5 6m 6m", "h1", AwaitHosts),
            ("6 6x 5", "h1", AwaitHosts),
            ("6 6 5", "h1", Switch),
            ("6 6 5", "h2", AwaitOther),
            ("6 6 5x", "h1", Switch),
            ("6 6 5 5 5", "h1", AwaitHosts),
            ("6 6 6 5 5", "h1", Switch),
            ("6s 6 5", "h2", Switch),
            ("6f 6 5", "h2", Switch),
            ("6f 6f 5", "h1", Switch),
            ("7 6 5", "h2", Switch),
        ] {
            assert_eq!(on(host, &SIX, &site(words)).next_step(), step, "{host} of {words}");
        }
    }

    #[test]
    fn a_failover_delays_the_switch_only_while_an_old_worker_leads() {
        let (own, shared) = (SIX, site("6 6 5"));
        let failing_over = Situation { is_failing_over: true, ..on("h1", &own, &shared) };
        assert_eq!(failing_over.next_step(), AwaitFailover);
        assert_eq!(Situation { is_led: false, ..failing_over }.next_step(), Switch);
    }

    #[test]
    fn a_database_that_names_no_version_waits_for_all_hosts() {
        for (words, step) in [("6 6 4", AwaitHosts), ("6 6 6x", AwaitHosts), ("6 6 6 4m", Switch)] {
            let (own, shared) = (SIX, site(words));
            let situation = Situation { names_version: false, is_led: false, ..on("h1", &own, &shared) };
            assert_eq!(situation.next_step(), step, "{words}");
        }
    }

    #[test]
    fn every_quorum_has_an_old_worker_or_a_host_that_switches() {
        const STATES: [&str; 6] = ["5", "6", "7", "5x", "6x", "7x"];
        for (size, number) in
            [3, 5].into_iter().flat_map(|size| (0..6_usize.pow(size)).map(move |it| (size, it)))
        {
            let words = Vec::from_iter((0..size).map(|place| STATES[number / 6_usize.pow(place) % 6]));
            let shared = site(&words.join(" "));
            let living = || shared.reports.keys().filter_map(|name| Some((name, shared.living(name)?)));
            let switches = living().filter(|(_, report)| report.awaits_upgrade).any(|(name, report)| {
                on(name, &report.program.parse().unwrap(), &shared).next_step() == Switch
            });
            let has_quorum = living().count() > words.len() / 2;
            assert!(!has_quorum || words.contains(&"5") || switches, "{words:?}");
        }
    }
}
