//! Data types for BMC readings and power-off results.

use std::fmt;

use crate::cipher_suite::CipherSuite;

/// The 16 bytes of a Get System GUID answer, unchanged.
///
/// BMCs send a UUID in one of three byte orders. The caller decides which order matches the UUID in the BMC
/// map, and whether the value is a placeholder.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct SystemGuid(pub [u8; 16]);

impl fmt::Display for SystemGuid {
    /// Formats the bytes in wire order as 32 hexadecimal digits.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Debug for SystemGuid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SystemGuid({self})")
    }
}

/// The raw data of a Get Chassis Status answer, kept as evidence.
///
/// Source: IPMI 2.0, table 28-3.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChassisStatus {
    required: [u8; 3],
    front_panel: Option<u8>,
}

/// The power state in a chassis status.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PowerState {
    /// The "power is on" bit is set.
    On,
    /// The "power is on" bit is clear and no power control fault is reported.
    Off,
    /// The "power is on" bit is clear, but the BMC reports a power control fault.
    ///
    /// The BMC tried to switch the power and failed. This does not prove that the server is off, so a person
    /// must check the server.
    OffWithControlFault,
}

impl ChassisStatus {
    const POWER_ON: u8 = 1 << 0;
    const POWER_CONTROL_FAULT: u8 = 1 << 4;

    /// The fault bits in the first byte of a Get Chassis Status response, with their names.
    const FAULTS: [(u8, &str); 4] = [
        (1 << 1, "power overload"),
        (1 << 2, "chassis interlock"),
        (1 << 3, "power fault"),
        (Self::POWER_CONTROL_FAULT, "power control fault"),
    ];

    /// Parses a Get Chassis Status response: three bytes, or four with front panel buttons.
    pub(crate) fn from_bytes(data: &[u8]) -> Option<Self> {
        match *data {
            [a, b, c] => Some(Self { required: [a, b, c], front_panel: None }),
            [a, b, c, d] => Some(Self { required: [a, b, c], front_panel: Some(d) }),
            _ => None,
        }
    }

    /// The power state.
    #[must_use]
    pub const fn power(self) -> PowerState {
        let [state, ..] = self.required;
        if state & Self::POWER_ON != 0 {
            PowerState::On
        } else if state & Self::POWER_CONTROL_FAULT != 0 {
            PowerState::OffWithControlFault
        } else {
            PowerState::Off
        }
    }

    /// The reported power faults, usually none.
    pub fn faults(self) -> impl Iterator<Item = &'static str> {
        let [state, ..] = self.required;
        Self::FAULTS.into_iter().filter(move |(bit, _)| state & bit != 0).map(|(_, name)| name)
    }
}

impl fmt::Display for ChassisStatus {
    /// Formats the bytes in wire order as hexadecimal digits.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.required.iter().chain(&self.front_panel).try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

/// The completion code of a request (IPMI 2.0, table 5-2). 0 means success.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Completion(pub u8);

impl Completion {
    /// Success. For a power-off, it only means that the BMC accepted the request.
    pub const SUCCESS: Self = Self(0);

    pub(crate) const INSUFFICIENT_PRIVILEGE: Self = Self(0xd4);

    /// Whether the failure is temporary and worth a retry: busy, timeout inside the BMC, or unspecified
    /// error.
    pub(crate) const fn is_transient(self) -> bool {
        matches!(self.0, 0xc0 | 0xc3 | 0xff)
    }
}

impl fmt::Display for Completion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = match self.0 {
            0x00 => "done",
            0x80 => "level not available for this user",
            0x81 => "level exceeds the limit of the user or of the channel",
            0x82 => "user level authentication cannot be disabled",
            0xc0 => "the BMC is busy",
            0xc1 => "command not supported",
            0xc2 => "command not supported for this LUN",
            0xc3 => "timed out inside the BMC",
            0xc7 => "wrong request length",
            0xc9 => "parameter out of range",
            0xca => "too many bytes asked for",
            0xcb => "not present",
            0xcc => "invalid field in the request",
            0xce => "no response could be given",
            0xd3 => "destination unavailable",
            0xd4 => "insufficient privilege",
            0xd5 => "not supported in the present state",
            0xd6 => "sub-function disabled",
            0xff => "unspecified error",
            _ => "see the BMC's documentation",
        };
        write!(f, "completion {:02X}, {text}", self.0)
    }
}

/// When the system GUID of a [`ChassisReading`] was read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GuidReadTime {
    /// The client read the GUID just before it read the power state.
    InThisRead,
    /// The client reused the GUID that it read before the power-off.
    ///
    /// It does so for the first reading after a power-off. The session's keys prove that the same BMC
    /// answered.
    BeforeThePowerOff,
}

/// A reading of the system GUID and the power state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChassisReading {
    /// The system GUID as sent by the BMC.
    pub guid: SystemGuid,
    /// Whether the system GUID was read together with the power state, or earlier in the session.
    pub guid_read_time: GuidReadTime,
    /// The power state in the chassis status.
    pub power: PowerState,
    /// The chassis status as sent by the BMC.
    pub chassis: ChassisStatus,
    /// The cipher suite of the session.
    pub suite: CipherSuite,
}

impl fmt::Display for ChassisReading {
    /// Formats the reading for evidence and logs.
    ///
    /// The text gives the cipher suite, the GUID and when it was read, and the chassis status with any
    /// faults.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { guid, guid_read_time, chassis, suite, .. } = self;
        let guid_note = match guid_read_time {
            GuidReadTime::InThisRead => "",
            GuidReadTime::BeforeThePowerOff => " (read before the power-off)",
        };
        write!(f, "{suite}, system GUID {guid}{guid_note}, chassis status {chassis}")?;
        for (index, fault) in chassis.faults().enumerate() {
            write!(f, "{}{fault}", if index == 0 { ": " } else { " and " })?;
        }
        Ok(())
    }
}

/// Why a power-off was certainly not sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotSent {
    /// There is no fresh reading. Each power-off needs a new reading that confirms the server's identity and
    /// shows On or Off.
    #[error("no fresh reading of On or Off with the accepted identity")]
    NoFreshReading,
    /// The time limit for sending had passed.
    #[error("the deadline for sending had passed")]
    TooLate,
    /// The operating system gave no random bytes for the packet.
    #[error("the operating system gave no random bytes")]
    NoEntropy,
    /// The session has no sequence numbers left, or too many requests were not answered.
    #[error("the session is no longer usable: open a new one")]
    SessionExhausted,
    /// The operating system refused to send the datagram.
    #[error("the operating system did not send it: {0}")]
    Socket(std::io::ErrorKind),
}

/// Why the effect of a power-off is unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unanswered {
    /// No answer came in time.
    #[error("no answer came in time")]
    Silence,
    /// The operating system reported an error. The datagram may still have been sent.
    #[error("the operating system reported: {0}")]
    Socket(std::io::ErrorKind),
    /// An answer arrived, but it is not a valid reply to the power-off request.
    #[error("the answer is not valid for a power-off")]
    Unusable,
}

/// The result of a power-off request.
///
/// The request is sent at most once. Only the next reading proves the power state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub enum SendReport {
    /// The request was not sent.
    NotSent(NotSent),
    /// The request was or may have been sent. It is unknown whether the BMC received it.
    MaybeSent(Unanswered),
    /// The BMC answered.
    ///
    /// A success code only means that the BMC accepted the request. An error code does not rule out that the
    /// server was switched off.
    Answered(Completion),
}

impl SendReport {
    /// Whether the power-off request may have reached the BMC.
    #[must_use]
    pub const fn may_have_been_sent(self) -> bool {
        !matches!(self, Self::NotSent(_))
    }
}

impl fmt::Display for SendReport {
    /// Formats one line without secrets: the completion code and its meaning, or why there is none.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotSent(error) => error.fmt(f),
            Self::MaybeSent(error) => error.fmt(f),
            Self::Answered(completion) => completion.fmt(f),
        }
    }
}

/// Datagram counters of a conversation, summed over all handshake attempts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Traffic {
    /// Sent datagrams.
    pub sent: u32,
    /// Received datagrams, including dropped ones.
    pub received: u32,
    /// Received datagrams that were dropped because they were not a valid answer to the current request.
    pub dropped: u32,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn power(data: &[u8]) -> Option<PowerState> {
        ChassisStatus::from_bytes(data).map(ChassisStatus::power)
    }

    #[test]
    fn power_is_one_bit_and_a_control_fault_spoils_off() {
        for state in 0..=u8::MAX {
            let expected = match (state & 1 != 0, state & 0x10 != 0) {
                (true, _) => PowerState::On,
                (false, true) => PowerState::OffWithControlFault,
                (false, false) => PowerState::Off,
            };
            assert_eq!(power(&[state, 0, 0]), Some(expected));
            assert_eq!(power(&[state, 0xff, 0xff, 0xff]), Some(expected));
        }
    }

    #[test]
    fn a_status_has_three_or_four_bytes() {
        for len in (0..3).chain(5..9) {
            assert_eq!(power(&vec![0; len]), None);
        }
        assert_eq!(ChassisStatus::from_bytes(&[0x21, 0x10, 0x40, 0x70]).unwrap().to_string(), "21104070");
        assert_eq!(ChassisStatus::from_bytes(&[0x20, 0, 0x40]).unwrap().to_string(), "200040");
    }

    #[test]
    fn a_reading_says_what_it_rests_on() {
        let reported = ChassisReading {
            guid: SystemGuid([0xab; 16]),
            guid_read_time: GuidReadTime::BeforeThePowerOff,
            power: PowerState::Off,
            chassis: ChassisStatus::from_bytes(&[0x20, 0x10, 0x40]).unwrap(),
            suite: CipherSuite::Seventeen,
        };
        let text = reported.to_string();
        let guid = "ab".repeat(16);
        assert_eq!(
            text,
            format!("cipher suite 17, system GUID {guid} (read before the power-off), chassis status 201040")
        );
        for (state, ending) in [
            (0x21, "chassis status 211040"),
            (0x30, "chassis status 301040: power control fault"),
            (0x2e, "chassis status 2e1040: power overload and chassis interlock and power fault"),
        ] {
            let chassis = ChassisStatus::from_bytes(&[state, 0x10, 0x40]).unwrap();
            let text = ChassisReading { chassis, power: chassis.power(), ..reported }.to_string();
            assert!(text.ends_with(ending), "{text}");
        }
    }

    #[test]
    fn a_report_says_what_the_bmc_answered() {
        for (report, text) in [
            (SendReport::Answered(Completion::SUCCESS), "completion 00, done"),
            (SendReport::Answered(Completion(0xd5)), "completion D5, not supported in the present state"),
            (SendReport::MaybeSent(Unanswered::Silence), "no answer came in time"),
            (SendReport::NotSent(NotSent::TooLate), "the deadline for sending had passed"),
        ] {
            assert_eq!(report.to_string(), text);
        }
        let longest =
            (0..=u8::MAX).map(|code| SendReport::Answered(Completion(code)).to_string().len()).max();
        assert!(longest <= Some(200));
    }

    #[test]
    fn only_what_certainly_stayed_here_was_not_sent() {
        assert!(!SendReport::NotSent(NotSent::TooLate).may_have_been_sent());
        assert!(SendReport::MaybeSent(Unanswered::Silence).may_have_been_sent());
        assert!(SendReport::Answered(Completion(0xd4)).may_have_been_sent());
    }

    #[test]
    fn texts_name_the_code() {
        assert_eq!(Completion(0xd5).to_string(), "completion D5, not supported in the present state");
        assert_eq!(SystemGuid([0xab; 16]).to_string(), "ab".repeat(16));
    }
}
