//! An authenticated, integrity-protected and encrypted IPMI session with a BMC.

use std::fmt;

use tokio::time::Instant;

use crate::cipher_suite::CipherSuite;
use crate::error::IpmiError;
use crate::link::{OsEntropy, Udp, UdpLink};
use crate::report::{ChassisReading, SendReport, SystemGuid, Traffic};
use crate::session_driver::SessionDriver;
use crate::target::{Target, Timers};

/// An open IPMI 2.0 session at operator level, for reading the power state and powering off.
///
/// Each method returns by its `deadline`, except that a send in progress is completed first. End the session
/// with [`Self::close`]. Dropping the session also sends Close Session, but does not wait for the answer.
pub struct Conversation {
    driver: SessionDriver<UdpLink, OsEntropy>,
}

impl Conversation {
    /// The privilege level of every session. The BMC must confirm exactly this level.
    pub const PRIVILEGE: &'static str = "operator";

    /// Opens a session with 8 datagrams.
    ///
    /// The exchanges are RMCP+ Open Session, RAKP 1 to 4, and Set Session Privilege Level to operator. If a
    /// datagram is lost, the handshake restarts with new ids on a new port, until `deadline` or the
    /// attempt limit in `timers` is reached. If the BMC refuses cipher suite 17 and the target allows suite
    /// 3, a new handshake proposes suite 3. Nothing about the server is read or changed.
    ///
    /// # Errors
    /// Fails if the BMC does not answer, refuses the session, or cannot prove that it knows the password.
    /// Also fails if it offers a suite other than 17 or 3.
    pub async fn open(target: &Target, timers: Timers, deadline: Instant) -> Result<Self, IpmiError> {
        SessionDriver::open(&Udp, OsEntropy, target, timers, deadline).await.map(|driver| Self { driver })
    }

    /// Reads the system GUID, checks it with `is_mapped`, then reads the power state.
    ///
    /// The first read after a power-off skips the GUID, which was verified before the power-off.
    ///
    /// # Errors
    /// Returns [`IpmiError::OtherSystem`] if `is_mapped` returns false or the GUID changed within the
    /// session; the power state is then not read. Other errors mean that the BMC's answer was missing,
    /// negative or invalid.
    pub async fn read(
        &mut self,
        is_mapped: impl Fn(SystemGuid) -> bool + Send,
        deadline: Instant,
    ) -> Result<ChassisReading, IpmiError> {
        self.driver.read(is_mapped, deadline).await
    }

    /// Sends one power-off request. Call it right after [`Self::read`] has returned On or Off.
    ///
    /// That read must have confirmed the server's identity and shown no power control fault. Off is accepted
    /// because a BMC that has just restarted reports Off for a running server. Each power-off needs a new
    /// read and is never retried automatically.
    ///
    /// The request is sent before the first await point. Nothing is sent if `not_after` has passed. The
    /// function waits twice as long as the latest answer took: one to five times [`Timers::step`]. The return
    /// value never proves that the server is off, so read the power state again.
    pub async fn force_off(&mut self, not_after: Instant, deadline: Instant) -> SendReport {
        self.driver.force_off(not_after, deadline).await
    }

    /// Closes the session. The result says whether the BMC confirmed the closing.
    pub async fn close(mut self, deadline: Instant) -> Closed {
        let confirmed = self.driver.close(deadline).await;
        Closed { confirmed, traffic: self.driver.traffic() }
    }

    /// The cipher suite of this session, for evidence and the audit record.
    #[must_use]
    pub const fn suite(&self) -> CipherSuite {
        self.driver.suite()
    }

    /// The numbers of datagrams sent, received and dropped so far.
    #[must_use]
    pub const fn traffic(&self) -> Traffic {
        self.driver.traffic()
    }
}

impl fmt::Debug for Conversation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Conversation").field("suite", &self.suite()).finish_non_exhaustive()
    }
}

/// The result of closing a conversation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Closed {
    /// Whether the BMC confirmed that the session is closed.
    pub confirmed: bool,
    /// The datagram counts of the whole conversation.
    pub traffic: Traffic,
}
