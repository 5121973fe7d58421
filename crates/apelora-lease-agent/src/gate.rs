//! The gate before Incus: a member that was armed before this boot must not start instances that run elsewhere.
//!
//! It reads the files itself, so a released member's Incus starts without the agent.

use std::thread;
use std::time::Duration;

use apelora_lease::{Phase, Roster};

use crate::notice::{self, Topic};
use crate::paths::{Flag, Paths};
use crate::state::{self, State};
use crate::{Result, clock, roster_file};

/// A release after a boot takes a few seconds, which is not worth a word.
const QUIET: Duration = Duration::from_secs(10);

/// Returns when Incus may start.
pub fn wait(paths: &Paths) -> Result<()> {
    if paths.was_never_switched_on() {
        return Ok(());
    }
    let mut tell_at = Some(clock::now() + QUIET);
    while !paths.is_set(Flag::IncusMayRun) && may_be_armed(paths) {
        if tell_at.take_if(|at| clock::now() >= *at).is_some() {
            let cause = match state::read(&paths.state()) {
                Ok(State::Valid(stored)) if stored.is_enrolled => notice::HOLDS_INCUS.to_owned(),
                _ => format!(
                    "Incus waits on this member, because its instances may run on other servers. {}",
                    notice::LOST_STATE
                ),
            };
            notice::post(paths, Topic::Gate, &format!("{cause} {}", notice::WAY_OUT));
        }
        thread::sleep(Duration::from_millis(250));
    }
    notice::take_down(paths, Topic::Gate);
    // If this fails, the agent notes it before it arms.
    if let Err(error) = paths.make_run_directory().and_then(|()| paths.set(Flag::IncusMayRun, true)) {
        notice::log(&error);
    }
    Ok(())
}

/// Whether the peers may be able to prove this host cut off.
pub fn may_be_armed(paths: &Paths) -> bool {
    let state = state::read(&paths.state()).unwrap_or(State::Damaged);
    let is_outsider = |roster: &Roster| {
        roster_file::own_addresses().is_ok_and(|own| roster_file::is_outsider(roster, &own))
    };
    decide(&state, &roster_file::read(paths), is_outsider)
}

fn decide(state: &State, roster: &Result<Option<Roster>>, is_outsider: impl Fn(&Roster) -> bool) -> bool {
    match (state, roster) {
        (State::Valid(stored), _) => stored.is_armed,
        // Nobody is armed before a roster has left its trial, or once it is off.
        (_, Ok(Some(Roster { phase: Phase::Trial | Phase::Off, .. }))) | (State::Missing, Ok(None)) => false,
        (State::Missing, Ok(Some(roster))) => !is_outsider(roster),
        (State::Missing, Err(_)) | (State::Damaged, _) => true,
    }
}

#[cfg(test)]
mod tests {
    use apelora_lease::agent::Stored;

    use super::*;
    use crate::state::tests::{roster, stored};

    #[test]
    fn incus_waits_unless_the_member_is_known_to_be_released() {
        let (armed, released) =
            (State::Valid(stored(1)), State::Valid(Stored { is_armed: false, ..stored(1) }));
        for (state, phase, has_seat, waits) in [
            (&armed, None, false, true),
            (&armed, Some(Phase::On), true, true),
            (&released, Some(Phase::On), true, false),
            (&State::Missing, None, false, false),
            (&State::Missing, Some(Phase::Trial), true, false),
            (&State::Missing, Some(Phase::On), false, false),
            (&State::Missing, Some(Phase::On), true, true),
            (&State::Missing, Some(Phase::Releasing), true, true),
            (&State::Damaged, Some(Phase::On), false, true),
            (&State::Damaged, None, false, true),
            (&State::Damaged, Some(Phase::Off), false, false),
        ] {
            assert_eq!(decide(state, &Ok(phase.map(roster)), |_| !has_seat), waits, "{state:?} {phase:?}");
        }
        let damaged = Err(String::new());
        assert!(decide(&State::Missing, &damaged, |_| true) && !decide(&released, &damaged, |_| true));
    }
}
