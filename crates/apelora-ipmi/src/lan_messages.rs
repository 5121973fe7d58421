//! IPMI LAN messages (IPMI 2.0, section 13.8): all supported requests and their answers.

use crate::frame::{DropReason, take};
use crate::handshake_messages::OPERATOR;
use crate::report::{ChassisStatus, Completion, SystemGuid};

/// The addresses of the BMC and of remote console software (IPMI 2.0, table 5-4).
const BMC: u8 = 0x20;
const CONSOLE: u8 = 0x81;

/// All requests that this crate can send.
///
/// There is no raw request, and none for serial console, virtual media, users, sensors, boot devices or
/// firmware.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum IpmiCommand {
    /// The command "Set Session Privilege Level", which raises the level from User to Operator.
    SetOperator,
    /// Get System GUID, which identifies the server. (Get Device GUID identifies only the BMC.)
    ///
    /// The GUID in RAKP 2 is no substitute: some BMCs send zeros or their own GUID there.
    GetSystemGuid,
    /// Get Chassis Status.
    GetChassisStatus,
    /// Chassis Control, power down: a hard power-off that bypasses the operating system.
    PowerDown,
    /// Close Session, for the current session.
    CloseSession { sidc: [u8; 4] },
}

/// The content of an authenticated answer to the current request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reply {
    /// The BMC granted the IPMI privilege level Operator, as requested.
    Operator,
    /// The BMC granted a different privilege level, or its answer names no level.
    OtherLevel,
    Guid(SystemGuid),
    Status(ChassisStatus),
    /// The BMC accepted the power-off. This does not prove that the server is off.
    PowerDownAccepted,
    Closed,
    /// The BMC reported an error. The client ignores any data after the completion code.
    Failed(Completion),
    /// The BMC reported success, but its response data has the wrong length. The variant holds the actual
    /// length.
    WrongLength(usize),
}

impl IpmiCommand {
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::SetOperator => "Set Session Privilege Level",
            Self::GetSystemGuid => "Get System GUID",
            Self::GetChassisStatus => "Get Chassis Status",
            Self::PowerDown => "Chassis Control (power down)",
            Self::CloseSession { .. } => "Close Session",
        }
    }

    /// The network function and the command number.
    const fn code(self) -> (u8, u8) {
        match self {
            Self::SetOperator => (0x06, 0x3b),
            Self::GetSystemGuid => (0x06, 0x37),
            Self::GetChassisStatus => (0x00, 0x01),
            Self::PowerDown => (0x00, 0x02),
            Self::CloseSession { .. } => (0x06, 0x3c),
        }
    }

    /// Encodes the message with both checksums.
    pub(crate) fn encode(self, rq_seq: u8) -> Vec<u8> {
        let (net_fn, command) = self.code();
        let header = [BMC, net_fn << 2];
        let mut body = vec![CONSOLE, rq_seq << 2, command];
        match self {
            Self::SetOperator => body.push(OPERATOR),
            Self::PowerDown => body.push(0),
            Self::CloseSession { sidc } => body.extend(sidc),
            Self::GetSystemGuid | Self::GetChassisStatus => {}
        }
        body.push(sum(&body).wrapping_neg());
        [&header[..], &[sum(&header).wrapping_neg()], &body].concat()
    }

    /// Decodes the answer to this request.
    ///
    /// The checksums are ignored: the session's authentication code covers the message, and some BMCs
    /// (Supermicro X9) compute them wrongly.
    ///
    /// # Errors
    /// Fails if `message` is malformed or answers another request. The caller must then discard it.
    pub(crate) fn decode(self, rq_seq: u8, message: &[u8]) -> Result<Reply, DropReason> {
        let (header, body) = message.split_first_chunk::<3>().ok_or(DropReason::Message)?;
        let (_checksum, mut body_rest) = body.split_last().ok_or(DropReason::Message)?;
        let answer: [u8; 4] = take(&mut body_rest).map_err(|_short| DropReason::Message)?;
        let (net_fn, command) = self.code();
        let [requester, answer_fn, _] = *header;
        let [responder, answer_seq, answer_command, completion] = answer;
        // The low two bits are the LUNs. Both are 0.
        let matches_request = requester == CONSOLE
            && answer_fn == (net_fn + 1) << 2
            && responder == BMC
            && answer_seq == rq_seq << 2
            && answer_command == command;
        if !matches_request {
            return Err(DropReason::OtherRequest);
        }
        Ok(match completion {
            0 => self.decode_success(body_rest),
            failed => Reply::Failed(Completion(failed)),
        })
    }

    fn decode_success(self, data: &[u8]) -> Reply {
        let reply = match self {
            Self::SetOperator if data == [OPERATOR] => Some(Reply::Operator),
            Self::SetOperator => Some(Reply::OtherLevel),
            Self::GetSystemGuid => data.try_into().ok().map(|bytes| Reply::Guid(SystemGuid(bytes))),
            Self::GetChassisStatus => ChassisStatus::from_bytes(data).map(Reply::Status),
            Self::PowerDown => data.is_empty().then_some(Reply::PowerDownAccepted),
            Self::CloseSession { .. } => data.is_empty().then_some(Reply::Closed),
        };
        reply.unwrap_or(Reply::WrongLength(data.len()))
    }
}

fn sum(bytes: &[u8]) -> u8 {
    bytes.iter().fold(0, |sum, byte| sum.wrapping_add(*byte))
}
