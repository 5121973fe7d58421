//! Explains to an operator why this host has no database, and what to do.

use std::collections::BTreeSet;
use std::net::IpAddr;

use crate::situation::data;
use crate::{Blocker, MISSING_HOST_WAIT, Situation, Survey};

/// The command that a diagnosis names if there is no better one.
pub const STATUS_COMMAND: &str = "apelora-galera status";

/// The state of a host without a database, for notifications and for `apelora-galera status`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Diagnosis {
    /// The names of the hosts that are unreachable, or whose position is unknown.
    pub missing: Vec<String>,
    /// Full sentences: the cause, and what happens next or what the command requires.
    pub cause: String,
    /// The command that an operator must run. `None` if the hosts will recover by themselves.
    pub command: Option<String>,
}

/// Explains a survey. `name` returns the name of a host for people.
pub fn diagnose(survey: &Survey, name: &dyn Fn(IpAddr) -> String) -> Diagnosis {
    let situation = Situation::of(survey);
    let missing = match &situation {
        Situation::Blocked { missing, .. }
        | Situation::Measurable { missing }
        | Situation::Ready { missing, .. } => missing | &survey.silent(),
        Situation::Serving(_) | Situation::InProgress => survey.silent(),
    };
    // Only a proposer's gate can block a recovery. The agents hold every other one.
    let mut proposers = survey.reports().filter(|(host, report)| report.record.own_attempt(*host).is_some());
    let problem = proposers.find_map(|(host, report)| Some((host, report.record.problem.as_ref()?)));
    let (cause, command) = match (&situation, problem) {
        (Situation::Serving(host), _) => not_joined(survey, &name(*host)),
        _ if survey.order().is_none() && 2 * survey.silent().len() >= survey.own.hosts.len() => (
            "There is no database quorum. Power the others on, or repair the network between them."
                .to_owned(),
            Some(STATUS_COMMAND.to_owned()),
        ),
        (Situation::Blocked { blocker, .. }, _) => blocked(survey, blocker, &missing, name),
        (_, Some((host, problem))) => {
            (format!("MariaDB cannot start on {}: {problem}.", name(host)), Some(STATUS_COMMAND.to_owned()))
        }
        (Situation::InProgress, None) => in_progress(survey, name),
        (_, None) if missing.is_empty() => (
            "All database hosts are reachable. The database will be recovered automatically.".to_owned(),
            None,
        ),
        (_, None) => {
            let seconds = MISSING_HOST_WAIT.as_secs();
            (
                format!(
                    "If that lasts for {seconds} s, the database will be recovered automatically without it."
                ),
                None,
            )
        }
    };
    let works_elsewhere = matches!(situation, Situation::Serving(_));
    let cause = if works_elsewhere { cause } else { describe_missing(survey, &missing, name) + &cause };
    Diagnosis { missing: missing.into_iter().map(name).collect(), cause, command }
}

/// Describes the second database on the host that [`Survey::rival`] has found.
pub fn describe_rival(host: &str) -> String {
    format!(
        "{host} runs a second database, whose worker can fence servers too. On each host whose data you give up, run \
         `systemctl stop mariadb && apelora-galera rejoin`"
    )
}

fn describe_missing(survey: &Survey, missing: &BTreeSet<IpAddr>, name: &dyn Fn(IpAddr) -> String) -> String {
    let state = |host| match survey.report(host) {
        None => "is unreachable",
        Some(_) if survey.order().is_some_and(|order| order.lost.contains(&host)) => "is left out",
        Some(_) => "has no readable data",
    };
    missing.iter().map(|&host| format!("{} {}. ", name(host), state(host))).collect()
}

fn not_joined(survey: &Survey, serving: &str) -> (String, Option<String>) {
    let own = &survey.own;
    let works = format!("The database works on {serving}, but");
    match &own.record.problem {
        _ if own.node == crate::Node::Stopped => {
            (format!("{works} MariaDB is stopped on this host."), Some("systemctl start mariadb".to_owned()))
        }
        Some(problem) => (
            format!("{works} MariaDB cannot start on this host: {problem}."),
            Some(STATUS_COMMAND.to_owned()),
        ),
        None => {
            (format!("{works} this host is still joining it, through TCP ports 4567, 4568 and 4444."), None)
        }
    }
}

/// An attempt waits for as long as a participant is unreachable, so that case needs an operator.
fn in_progress(survey: &Survey, name: &dyn Fn(IpAddr) -> String) -> (String, Option<String>) {
    let silent = survey.silent();
    let mut participants = survey.open_attempts().flat_map(|attempt| attempt.participants.keys());
    match participants.find(|host| silent.contains(host)) {
        Some(host) => force(&format!("An automatic recovery is waiting for {}.", name(*host)), &silent),
        None => ("The database is being recovered automatically.".to_owned(), None),
    }
}

fn blocked(
    survey: &Survey,
    blocker: &Blocker,
    missing: &BTreeSet<IpAddr>,
    name: &dyn Fn(IpAddr) -> String,
) -> (String, Option<String>) {
    let run = |text: String, command: &str| (text, Some(command.to_owned()));
    // An order leaves a reachable host without data out by itself, so the command also works on that host.
    let missing = &missing.iter().copied().filter(|host| survey.report(*host).is_none()).collect();
    match blocker {
        Blocker::TooManyMissing => force("Too many hosts are missing for an automatic recovery.", missing),
        Blocker::MayBePrimary if missing.is_empty() => force("Its lost data may have been the newest.", missing),
        Blocker::MayBePrimary => {
            force("It may have the newest data, or may still be running the database alone.", missing)
        }
        Blocker::NotConfirmed(host) => force(&format!("{} was not given with --lost.", name(*host)), missing),
        Blocker::UnknownOutcome(host) => {
            force(&format!("{} had begun a recovery, whose outcome is unknown.", name(*host)), missing)
        }
        Blocker::NoAgent(host) => run(
            format!(
                "There is no automatic recovery, because the Apelora agent on {} is not running or \
                 does not answer on TCP port 7385. Run this there. If that does not help, see `apelora-galera status` there.",
                name(*host)
            ),
            "systemctl restart apelora-agent",
        ),
        Blocker::Stopped(host) => run(
            format!("There is no automatic recovery while MariaDB is stopped on {}. Start it there.", name(*host)),
            "systemctl start --no-block mariadb",
        ),
        Blocker::Busy(host, reason) => {
            run(format!("There is no automatic recovery for now, because on {}, {reason}.", name(*host)), STATUS_COMMAND)
        }
        Blocker::HostsDiffer(host) => run(
            format!("There is no automatic recovery, because {} has another list of database hosts.", name(*host)),
            "apelora host list",
        ),
        Blocker::NoData => run(
            "No reachable host has the data. Bring back a host that has them, or restore a backup as restore.md describes."
                .to_owned(),
            STATUS_COMMAND,
        ),
        Blocker::Diverged if data(&survey.own).is_none() => run(
            "The other hosts have been through different recoveries. Run `apelora-galera status` on the one whose data you \
             want to keep."
                .to_owned(),
            STATUS_COMMAND,
        ),
        Blocker::Diverged => {
            let text = "The hosts have been through different recoveries, so their data differ. The command keeps the \
                        data of this host. The hosts that it names save theirs as a backup before they rejoin.";
            run(text.to_owned(), &force_command(&(missing | &other_histories(survey))))
        }
        Blocker::NotIntact(host) => force(
            &format!("{} has the newest data, but an interrupted schema change may have damaged them.", name(*host)),
            missing,
        ),
        Blocker::NewerSeries(host) => force(
            &format!("{} has the newest data, but hosts with an older MariaDB may be unable to copy them.", name(*host)),
            missing,
        ),
    }
}

/// The hosts whose data are not an earlier or later state of this host's data.
fn other_histories(survey: &Survey) -> BTreeSet<IpAddr> {
    let (history, own) = (&survey.own.record.history, data(&survey.own));
    let is_foreign = |other| {
        own.zip(data(other))
            .is_some_and(|(own, other)| !history.descends(&own.position.cluster, &other.position.cluster))
    };
    survey.reports().filter(|(_, report)| is_foreign(report)).map(|(host, _)| host).collect()
}

fn force(cause: &str, lost: &BTreeSet<IpAddr>) -> (String, Option<String>) {
    let advice = if lost.is_empty() {
        "To recover anyway, run the command on one host."
    } else {
        "Bring each missing host back, or confirm that it is powered off and run the command on one host. If it is \
         running, fix the network instead (TCP ports 7385 and 4567)."
    };
    (format!("{cause} {advice}"), Some(force_command(lost)))
}

fn force_command(lost: &BTreeSet<IpAddr>) -> String {
    lost.iter()
        .fold("apelora-galera recover --force".to_owned(), |command, host| format!("{command} --lost {host}"))
}
