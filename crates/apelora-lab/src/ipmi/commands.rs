//! Executes the commands of a session.

use std::time::Duration;

use tokio::time::Instant;

use super::bmc::{IpmiFault, IpmiPower, IpmiState, Level};
use super::packet::Request;

const SUCCESS: u8 = 0x00;
const LEVEL_TOO_HIGH: u8 = 0x81;
const BUSY: u8 = 0xc0;
const NOT_SUPPORTED: u8 = 0xc1;
const WRONG_LENGTH: u8 = 0xc7;
const INVALID_FIELD: u8 = 0xcc;
const INSUFFICIENT_PRIVILEGE: u8 = 0xd4;

/// Chassis status bit: the power is on.
const POWER_ON: u8 = 0x01;
/// Chassis status bit: the last attempt to switch the power failed.
const CONTROL_FAULT: u8 = 0x10;
/// Chassis status bits: the power restore policy is "always on".
const ALWAYS_ON: u8 = 0x40;

/// The result of a command.
pub(super) struct CommandOutcome {
    /// The response's completion code and data, or `None` if the BMC hangs.
    pub(super) answer: Option<(u8, Vec<u8>)>,
    /// Whether the session ends after the answer.
    pub(super) closes_session: bool,
}

/// Executes an IPMI command. The command may change the session's privilege `level`, but not above `limit`.
pub(super) fn execute(
    state: &mut IpmiState,
    now: Instant,
    guid: [u8; 16],
    (level, limit): (&mut Level, Level),
    request: &Request<'_>,
) -> CommandOutcome {
    if let Some(IpmiFault::Busy(remaining)) = &mut state.fault
        && *remaining > 0
    {
        *remaining -= 1;
        return completion_only(BUSY);
    }
    let operator = *level >= Level::Operator;
    match (request.function, request.command, request.data) {
        (0x06, 0x3b, [requested]) => set_level(level, limit, *requested),
        (0x06, 0x3b, _) => completion_only(WRONG_LENGTH),
        (0x06, 0x37, []) if state.fault == Some(IpmiFault::NoGuid) => completion_only(NOT_SUPPORTED),
        (0x06, 0x37, []) => success(guid.to_vec()),
        (0x06, 0x3c, _) => CommandOutcome { answer: Some((SUCCESS, Vec::new())), closes_session: true },
        (0x00, 0x01, []) => success(vec![chassis_state(state, now), 0, ALWAYS_ON, 0]),
        (0x00, 0x02, [_]) if !operator => completion_only(INSUFFICIENT_PRIVILEGE),
        (0x00, 0x02, [0]) => power_off(state, now),
        (0x00, 0x02, [1]) => {
            state.switch.power_on(now);
            completion_only(SUCCESS)
        }
        (0x00, 0x02, [_]) => completion_only(INVALID_FIELD),
        (0x06, 0x37, _) | (0x00, 0x01 | 0x02, _) => completion_only(WRONG_LENGTH),
        _ => completion_only(NOT_SUPPORTED),
    }
}

fn completion_only(completion: u8) -> CommandOutcome {
    CommandOutcome { answer: Some((completion, Vec::new())), closes_session: false }
}

fn success(data: Vec<u8>) -> CommandOutcome {
    CommandOutcome { answer: Some((SUCCESS, data)), closes_session: false }
}

fn set_level(level: &mut Level, limit: Level, requested: u8) -> CommandOutcome {
    // 0 reads the current level.
    if requested != 0 {
        match Level::from_number(requested) {
            Some(requested) if requested <= limit => *level = requested,
            _ => return completion_only(LEVEL_TOO_HIGH),
        }
    }
    success(vec![*level as u8])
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
    state.power_off_requests += 1;
    match state.fault {
        Some(IpmiFault::Rejects(completion)) => return completion_only(completion),
        Some(IpmiFault::RejectsWhenOff(completion)) if state.power(now) == IpmiPower::Off => {
            return completion_only(completion);
        }
        Some(IpmiFault::Ignores) => return completion_only(SUCCESS),
        _ => {}
    }
    state.power_offs += 1;
    let extra_delay =
        if let Some(IpmiFault::Early(extra_delay)) = state.fault { extra_delay } else { Duration::ZERO };
    state.switch.power_off(now, state.delay + extra_delay);
    match state.fault {
        Some(IpmiFault::LosesAnswer) => CommandOutcome { answer: None, closes_session: false },
        _ => completion_only(SUCCESS),
    }
}
