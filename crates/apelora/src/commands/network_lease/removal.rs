//! Releases the members that are about to be removed, while they still get the roster and their peers still answer.

use std::time::{Duration, Instant};

use apelora_lease::{Roster, Round, Valve};
use apelora_sharing::Version;
use apelora_status::text::ValveText as _;

use super::advice;
use super::layout::address_of;
use crate::output::print_message;
use crate::printable::printable;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long a member that answers may take to release.
const RELEASE_TIME: Duration = Duration::from_secs(15);

/// Asks the agents on the hosts `names` to release, and waits for those that answer. A failure is only a warning.
pub(in crate::commands) fn release(version: &Version, names: &[String]) {
    let Some(roster) = advice::active(version) else { return };
    let hosts = version.roster().hosts;
    // A seat may belong to an earlier server of the same name.
    let holds_seat =
        |name: &str, addresses: &[_]| hosts.get(name).is_some_and(|it| addresses.contains(&address_of(it)));
    let seats =
        roster.members.iter().filter(|it| names.contains(&it.name) && holds_seat(&it.name, &it.addresses));
    let leaving: Vec<_> = seats.map(|member| member.name.as_str()).collect();
    if leaving.is_empty() {
        return;
    }
    let round = release_all(&roster, &leaving);
    for name in leaving {
        let outcome = match round.as_ref().and_then(|round| round.report(name)).map(|report| report.valve) {
            Some(Valve::Released | Valve::NotEnrolled) => "is released from the network lease".to_owned(),
            Some(Valve::Barred) => {
                "is barred from the network lease, and stays isolated until it reboots".to_owned()
            }
            Some(valve) => {
                format!("is not released from the network lease, and its valve is: {}", valve.text())
            }
            None => "does not answer, so it was not released from the network lease".to_owned(),
        };
        print_message(&printable(&format!("{name} {outcome}.")));
    }
}

/// Returns the last round; `None` if no request could be sent.
fn release_all(roster: &Roster, leaving: &[&str]) -> Option<Round> {
    let (start, mut round) = (Instant::now(), super::ask(roster).ok()?);
    loop {
        // The wish would keep a barred member from rebooting by itself.
        let is_meant = |name: &str| {
            leaving.contains(&name)
                && round.report(name).is_some_and(|it| it.valve != Valve::Barred && !it.stays_released())
        };
        if !leaving.iter().copied().any(is_meant) || start.elapsed() >= RELEASE_TIME {
            return Some(round);
        }
        round = super::order(roster, &round.orders(|name| is_meant(name).then_some(false), &[])).ok()?;
        std::thread::sleep(POLL_INTERVAL);
    }
}
