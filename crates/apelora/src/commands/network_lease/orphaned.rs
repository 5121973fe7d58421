//! Ends the network lease of a lost installation, whose agents go on without a leader.
//!
//! Its members get a roster that is off when they join the restored one. A member that has taken it no longer answers
//! the others, so all of them are released first. One that cannot release takes no roster before its next boot.

use std::path::Path;
use std::time::{Duration, Instant};

use apelora_lease::roster::Key;
use apelora_lease::{LEASE, Phase, Roster, Valve};

use super::layout::Layout;
use crate::command_error::CommandError;
use crate::output::print_message;
use crate::printable::printable;
use crate::sharing::network_lease::FILE;
use crate::system;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Reads the roster in `/etc/apelora`, or in a copy of it.
pub(in crate::commands) fn roster_in(folder: &Path) -> Result<Option<Roster>, CommandError> {
    apelora_worker::network_lease::read_roster(&folder.join(FILE)).map_err(CommandError::escaped)
}

/// Returns the text of a roster that is off, and newer than `old`.
pub(in crate::commands) fn successor(old: &Roster) -> Result<String, CommandError> {
    Ok(Layout::NONE.roster(old.generation.saturating_add(1), Phase::Off, Key(system::random()?)).to_text())
}

/// Says what a member with this valve needs before it can join.
fn obstacle(name: &str, valve: Valve) -> Option<String> {
    let cause = match valve {
        Valve::Barred => {
            "is barred from the network lease, so its instances may run on other servers. Reboot it"
        }
        Valve::Closed => {
            "has a closed valve. If its peers are lost, nobody knows whether they had barred it, so reboot it"
        }
        _ => return None,
    };
    Some(format!("{name} {cause} with `reboot -f -n`, and join it afterwards. Its Incus may wait until then"))
}

/// Fails if the member `own` must reboot first.
pub(in crate::commands) fn refuse_closed(roster: &Roster, own: &str) -> Result<(), CommandError> {
    // Its agent refuses a new roster in any case, so this only gives the reason.
    let round = roster.seat(own).and_then(|_| super::ask(roster).ok());
    let obstacle = round.and_then(|round| obstacle(own, round.report(own)?.valve));
    obstacle.map_or(Ok(()), |obstacle| Err(CommandError::escaped(obstacle)))
}

/// Releases the members that can be, and names those that must reboot.
pub(in crate::commands) fn release(roster: &Roster) -> Result<(), CommandError> {
    // After a change of addresses, there may be no route to any of them.
    let Ok(mut round) = super::ask(roster) else { return Ok(()) };
    let start = Instant::now();
    loop {
        // This wish would keep a barred member from rebooting by itself.
        let wish = |name: &str| (round.report(name)?.valve != Valve::Barred).then_some(false);
        round = super::order(roster, &round.orders(wish, &[]))?;
        let valves = || round.members().filter_map(|(name, report)| Some((name, report?.valve)));
        match valves().find(|(_, valve)| matches!(valve, Valve::Open | Valve::Releasing)) {
            None => {
                let obstacles = valves().filter_map(|(name, valve)| obstacle(name, valve));
                obstacles.for_each(|obstacle| print_message(&printable(&format!("{obstacle}."))));
                return Ok(());
            }
            Some((name, _)) if start.elapsed() > LEASE + LEASE / 4 => {
                return Err(CommandError::escaped(format_args!(
                    "{name} stays armed, so an old worker may still lead; see there:"
                ))
                .advising("apelora network-lease show"));
            }
            Some(_) => std::thread::sleep(POLL_INTERVAL),
        }
    }
}
