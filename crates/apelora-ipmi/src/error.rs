//! Errors from opening a session or reading a BMC. They never contain authentication codes, keys or user
//! names.

use std::fmt;
use std::io;

use crate::cipher_suite::{Algorithms, CipherSuite};
use crate::frame::DropReason;
use crate::handshake_messages::{SetupMessage, SetupStatus};
use crate::report::{Completion, SystemGuid};

/// The last dropped datagram and the last socket error while waiting for an answer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Diagnostics {
    pub(crate) dropped: Option<DropReason>,
    pub(crate) socket: Option<io::ErrorKind>,
}

impl fmt::Display for Diagnostics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(reject) = self.dropped {
            write!(f, "; the last datagram was dropped because {reject}")?;
        }
        if let Some(kind) = self.socket {
            write!(f, "; the operating system reported: {kind}")?;
        }
        Ok(())
    }
}

/// Why opening a session or reading from a BMC failed.
///
/// These operations never change the power state. A failure of [`crate::Conversation::force_off`] is reported
/// as a `SendReport` instead.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum IpmiError {
    /// The socket could not be created.
    #[error("no UDP socket towards the BMC: {0}; check the address and the route")]
    Socket(io::ErrorKind),
    /// The operating system gave no random bytes.
    #[error("the operating system gave no random bytes, so nothing was sent")]
    NoEntropy,
    /// The deadline passed.
    #[error("no {awaited} before the deadline{diagnostics}")]
    Deadline {
        /// The message that the client was waiting for.
        awaited: &'static str,
        /// The last dropped datagram and the last socket error seen while waiting for the answer.
        diagnostics: Diagnostics,
    },
    /// The BMC sent no usable answer in any attempt.
    #[error("no usable {awaited} in {tries} tries{diagnostics}; {}", silence_remedy(.awaited))]
    Silent {
        /// The message that the client was waiting for.
        awaited: &'static str,
        /// The number of attempts.
        tries: u32,
        /// The last dropped datagram and the last socket error seen while waiting for the answer.
        diagnostics: Diagnostics,
    },
    /// The BMC refused the proposed cipher suite, and the BMC map allows no other suite to fall back to.
    #[error(
        "the BMC refuses {suite} ({status}) and the map allows no other suite: enable suite 17 or 3 on the BMC, or use \
         Redfish"
    )]
    SuiteRefused {
        /// The suite that was proposed.
        suite: CipherSuite,
        /// The status code with which the BMC refused the suite.
        status: SetupStatus,
    },
    /// The BMC offers suite 3 instead of 17, but the BMC map allows only 17.
    #[error(
        "the BMC offers only cipher suite 3 and the map allows only 17: allow 3 in cipher_suites, or use Redfish"
    )]
    OnlySuite3,
    /// The BMC answered with algorithms other than those proposed.
    #[error("{suite} was proposed and the BMC answered {answered}: the handshake was aborted")]
    OtherSuite {
        /// The suite that was proposed.
        suite: CipherSuite,
        /// The algorithms that the BMC chose.
        answered: Algorithms,
    },
    /// Two conflicting answers to the same request arrived, one of which refuses the cipher suite. Either may
    /// be forged.
    #[error("conflicting answers to Open Session: somebody may be forging refusals; nothing was sent")]
    ConflictingAnswers,
    /// All session slots of the BMC remained in use.
    #[error(
        "the BMC has no free session slot: other tools leave sessions open; it frees them after about a minute"
    )]
    NoFreeSession,
    /// The BMC refused the handshake with a status that no other variant covers.
    #[error("the BMC refused the handshake ({message}): {status}{}", setup_remedy(*.message, *.status))]
    Setup {
        /// The handshake message that carried the error status.
        message: SetupMessage,
        /// The status code that the BMC sent.
        status: SetupStatus,
    },
    /// The answer is malformed.
    #[error("the BMC's {message} is malformed ({detail}): not continued; use Redfish, or pin cipher_suites")]
    Malformed {
        /// The handshake message that was malformed.
        message: SetupMessage,
        /// Which part of the message is malformed.
        detail: &'static str,
    },
    /// The BMC offers only a privilege level below Operator.
    #[error(
        "the BMC offers privilege level {0} where operator (3) was asked: raise the channel's or the user's limit"
    )]
    LevelOffered(u8),
    /// The BMC did not prove that it knows the password.
    #[error(
        "wrong password, or somebody altered the handshake: check the secret (a BMC may have cut a long one)"
    )]
    Password,
    /// The BMC's session key differs from the client's, probably because `kg_secret` is wrong.
    #[error("the session keys differ: check kg_secret (the BMC key){}", bmc_key_remedy(*.configured))]
    BmcKey {
        /// Whether `kg_secret` is configured.
        configured: bool,
    },
    /// The BMC refused to raise the session to the Operator privilege level.
    #[error("the BMC does not grant the operator level ({0}): make the account an operator on this channel")]
    OperatorRefused(Completion),
    /// The BMC granted a privilege level other than the one requested.
    #[error("the BMC granted a privilege level other than operator: session aborted")]
    OtherLevel,
    /// The BMC does not support Get System GUID, so the server cannot be identified.
    #[error("the BMC reports no system GUID ({0}): such a server cannot be fenced over IPMI; use Redfish")]
    NoSystemGuid(Completion),
    /// A request failed.
    #[error("{request}: {completion}")]
    Failed {
        /// The name of the IPMI request.
        request: &'static str,
        /// The completion code that the BMC returned.
        completion: Completion,
    },
    /// An authenticated, successful answer has the wrong length.
    #[error("{request}: the answer has {len} bytes of data; the BMC is faulty and nothing is read from it")]
    WrongLength {
        /// The name of the IPMI request.
        request: &'static str,
        /// The length of the data in bytes.
        len: usize,
    },
    /// The system GUID does not match the BMC map. The power state was not read.
    #[error("the BMC reports system GUID {guid}, which is not the mapped one: check the cabling and the map")]
    OtherSystem {
        /// The reported system GUID.
        guid: SystemGuid,
    },
    /// The session has no sequence numbers left, or too many requests were not answered.
    #[error("the session is no longer usable: open a new one")]
    SessionExhausted,
}

fn silence_remedy(awaited: &str) -> &'static str {
    match awaited {
        "RAKP 2" => "some BMCs do not answer an unknown user name: check the account",
        "RAKP 4" => "some BMCs do not answer a wrong BMC key: check kg_secret",
        "Open Session Response" => {
            "check the address, UDP port 623 and that IPMI over LAN is enabled; a BMC that ignores cipher suite 17 needs \
             \"cipher_suites\": [3]"
        }
        _ => "check the address, UDP port 623 and that IPMI over LAN is enabled",
    }
}

const fn setup_remedy(message: SetupMessage, status: SetupStatus) -> &'static str {
    match status.0 {
        0x0a | 0x12 if matches!(message, SetupMessage::OpenSession) => {
            ": allow the operator level for this cipher suite on the BMC, or name another one in cipher_suites"
        }
        0x09 | 0x0a => ": make the account an operator on this channel",
        0x0c | 0x0d => ": check the user name and that the account is enabled as operator on this channel",
        _ => "",
    }
}

const fn bmc_key_remedy(configured: bool) -> &'static str {
    if configured { "" } else { "; none is configured, and this BMC seems to have one" }
}
