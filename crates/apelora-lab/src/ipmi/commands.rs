//! Executes the commands of a session.

use std::time::Duration;

use tokio::time::Instant;

use super::bmc::{IpmiFault, IpmiPower, IpmiState, Level};
use super::packet::Request;

const DONE: u8 = 0x00;
const LEVEL_TOO_HIGH: u8 = 0x81;
const BUSY: u8 = 0xc0;
const NOT_SUPPORTED: u8 = 0xc1;
const WRONG_LENGTH: u8 = 0xc7;
const INVALID_FIELD: u8 = 0xcc;
const INSUFFICIENT_PRIVILEGE: u8 = 0xd4;

/// Bits of the chassis status: power on, power control fault, restore policy "always on".
const POWER_ON: u8 = 0x01;
const CONTROL_FAULT: u8 = 0x10;
const ALWAYS_ON: u8 = 0x40;

/// The result of a command.
pub(super) struct CommandOutcome {
    /// The response's completion code and data, or `None` if the BMC hangs.
    pub(super) answer: Option<(u8, Vec<u8>)>,
    /// Whether the session ends after the answer.
    pub(super) closes: bool,
}

/// Executes an IPMI command. The command may change the session's privilege `level`, but not above `limit`.
pub(super) fn carry_out(
    state: &mut IpmiState,
    now: Instant,
    guid: [u8; 16],
    (level, limit): (&mut Level, Level),
    request: &Request<'_>,
) -> CommandOutcome {
    if let Some(IpmiFault::Busy(left)) = &mut state.fault
        && *left > 0
    {
        *left -= 1;
        return done(BUSY);
    }
    let operator = *level >= Level::Operator;
    match (request.function, request.command, request.data) {
        (0x06, 0x3b, [wanted]) => set_level(level, limit, *wanted),
        (0x06, 0x3b, _) => done(WRONG_LENGTH),
        (0x06, 0x37, []) if state.fault == Some(IpmiFault::NoGuid) => done(NOT_SUPPORTED),
        (0x06, 0x37, []) => with(guid.to_vec()),
        (0x06, 0x3c, _) => CommandOutcome { answer: Some((DONE, Vec::new())), closes: true },
        (0x00, 0x01, []) => with(vec![chassis_state(state, now), 0, ALWAYS_ON, 0]),
        (0x00, 0x02, [_]) if !operator => done(INSUFFICIENT_PRIVILEGE),
        (0x00, 0x02, [0]) => power_off(state, now),
        (0x00, 0x02, [1]) => {
            state.switch.on(now);
            done(DONE)
        }
        (0x00, 0x02, [_]) => done(INVALID_FIELD),
        (0x06, 0x37, _) | (0x00, 0x01 | 0x02, _) => done(WRONG_LENGTH),
        _ => done(NOT_SUPPORTED),
    }
}

fn done(completion: u8) -> CommandOutcome {
    CommandOutcome { answer: Some((completion, Vec::new())), closes: false }
}

fn with(data: Vec<u8>) -> CommandOutcome {
    CommandOutcome { answer: Some((DONE, data)), closes: false }
}

fn set_level(level: &mut Level, limit: Level, wanted: u8) -> CommandOutcome {
    // 0 reads the current level.
    if wanted != 0 {
        match Level::from_number(wanted) {
            Some(wanted) if wanted <= limit => *level = wanted,
            _ => return done(LEVEL_TOO_HIGH),
        }
    }
    with(vec![*level as u8])
}

fn chassis_state(state: &IpmiState, now: Instant) -> u8 {
    let power = match state.fault {
        Some(IpmiFault::ControlFault) => return CONTROL_FAULT,
        Some(IpmiFault::Lying(power)) => power,
        Some(IpmiFault::LyingUntil(power, until)) if now < until => power,
        Some(IpmiFault::Early(_)) if !state.switch.stays_on(now) => IpmiPower::Off,
        _ => state.power(now),
    };
    u8::from(power == IpmiPower::On) * POWER_ON
}

fn power_off(state: &mut IpmiState, now: Instant) -> CommandOutcome {
    state.asked += 1;
    match state.fault {
        Some(IpmiFault::Rejects(completion)) => return done(completion),
        Some(IpmiFault::RejectsWhenOff(completion)) if state.power(now) == IpmiPower::Off => {
            return done(completion);
        }
        Some(IpmiFault::Ignores) => return done(DONE),
        _ => {}
    }
    state.power_offs += 1;
    let late = if let Some(IpmiFault::Early(late)) = state.fault { late } else { Duration::ZERO };
    state.switch.off(now, state.delay + late);
    match state.fault {
        Some(IpmiFault::Hangs) => CommandOutcome { answer: None, closes: false },
        _ => done(DONE),
    }
}
