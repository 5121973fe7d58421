//! Opens a session with one or more handshakes.
//!
//! A refusal before the BMC's first authenticated message may be forged, so the client goes on waiting for a
//! valid answer. A wrong password is therefore reported only after a second.
//!
//! IPMI does not authenticate the choice of the suite either. The client falls back to suite 3 only if the
//! BMC answers its first message with that suite or with the status 04h to 07h, 10h or 11h, and never after
//! 17. That costs a round trip and 50 ms, unless only suite 3 is allowed.
//!
//! "No session slot" (01h) is retried. "No slot at the operator role" (0Bh) is not, because we know no BMC on
//! which it is temporary.

use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use crate::cipher_suite::CipherSuite;
use crate::error::{Diagnostics, IpmiError};
use crate::frame::{DropReason, MAX_DATAGRAM};
use crate::handshake::{Handshake, HandshakeStep, Nonces};
use crate::handshake_messages::{HandshakeRefusal, SetupMessage};
use crate::link::{Entropy, LinkFactory, LinkStats, NoEntropy, random_bytes};
use crate::session::Session;
use crate::target::{Target, Timers, backoff_delay};

/// Back-off delays while the BMC has no free session slot. The last value applies to all further retries.
const NO_SLOT_BACKOFF: [Duration; 3] =
    [Duration::from_secs(1), Duration::from_secs(2), Duration::from_secs(4)];

/// Retries the handshake until it succeeds, the BMC refuses definitively, or the deadline passes.
pub(crate) async fn establish<N: LinkFactory>(
    network: &N,
    entropy: &mut impl Entropy,
    target: &Target,
    timers: Timers,
    stats: &mut LinkStats,
    deadline: Instant,
) -> Result<(Session, N::Link), IpmiError> {
    // Only a refusal causes a fallback to another cipher suite. A timeout does not.
    let mut suite = target.suites.first();
    let mut handshakes = 0;
    let mut slot_retries = 0;
    let mut retried_after_duplicate = false;
    loop {
        let waits = Timers { step: timers.wait(handshakes), ..timers };
        let outcome = attempt(network, entropy, target, suite, waits, stats, deadline).await?;
        let refusal = match outcome {
            AttemptOutcome::Established(session, link) => return Ok((*session, link)),
            AttemptOutcome::Conflict => return Err(IpmiError::ConflictingAnswers),
            AttemptOutcome::Silent(awaited) => {
                handshakes += 1;
                if handshakes >= timers.handshakes {
                    let (awaited, diagnostics) = (awaited.name(), stats.diagnostics);
                    return Err(IpmiError::Silent { awaited, tries: handshakes, diagnostics });
                }
                continue;
            }
            AttemptOutcome::Refused { refusal, saw_duplicate } => {
                if saw_duplicate && refusal.explained_by_duplicate() && !retried_after_duplicate {
                    retried_after_duplicate = true;
                    continue;
                }
                refusal
            }
        };
        if refusal.allows_fallback(suite)
            && let Some(next) = target.suites.fallback_for(suite)
        {
            tracing::debug!(%suite, %next, "the BMC refused the suite");
            suite = next;
            continue;
        }
        if let HandshakeRefusal::Status(SetupMessage::OpenSession, status) = refusal
            && status.out_of_sessions()
        {
            let retry_at = Instant::now() + backoff_delay(&NO_SLOT_BACKOFF, slot_retries);
            if retry_at < deadline {
                slot_retries += 1;
                sleep_until(retry_at).await;
                continue;
            }
        }
        return Err(refusal_error(refusal, suite, target.credentials.has_bmc_key()));
    }
}

/// Converts a failed handshake's reason to an [`IpmiError`].
fn refusal_error(refusal: HandshakeRefusal, suite: CipherSuite, bmc_key: bool) -> IpmiError {
    let malformed = |message, detail| IpmiError::Malformed { message, detail };
    match refusal {
        HandshakeRefusal::Status(SetupMessage::OpenSession, status) if status.refuses_suite() => {
            IpmiError::SuiteRefused { suite, status }
        }
        HandshakeRefusal::Status(SetupMessage::OpenSession, status) if status.out_of_sessions() => {
            IpmiError::NoFreeSession
        }
        HandshakeRefusal::Status(message, status) => IpmiError::Setup { message, status },
        HandshakeRefusal::CounterOffer => IpmiError::OnlySuite3,
        HandshakeRefusal::Algorithms(answered) => IpmiError::OtherSuite { suite, answered },
        HandshakeRefusal::Blocks => malformed(SetupMessage::OpenSession, "algorithm blocks"),
        HandshakeRefusal::SessionIdZero => malformed(SetupMessage::OpenSession, "session id 0"),
        HandshakeRefusal::Length(message) => malformed(message, "length of the code"),
        HandshakeRefusal::Privilege(level) => IpmiError::LevelOffered(level),
        HandshakeRefusal::Password => IpmiError::Password,
        HandshakeRefusal::BmcKey => IpmiError::BmcKey { configured: bmc_key },
    }
}

/// The result of one handshake attempt.
enum AttemptOutcome<L> {
    Established(Box<Session>, L),
    /// No valid answer arrived in time.
    Silent(SetupMessage),
    /// The BMC refused, or somebody forged a refusal. `saw_duplicate` is true if an answer to an earlier
    /// handshake step arrived again.
    Refused {
        refusal: HandshakeRefusal,
        saw_duplicate: bool,
    },
    /// Two conflicting answers arrived, one of which refuses the cipher suite.
    Conflict,
}

/// Runs one handshake with one suite.
///
/// Each attempt uses a new socket, port, tag, session id and random number.
///
/// Nothing is authenticated before RAKP 2, so a refusal may be forged. After a refusal, the client therefore
/// keeps waiting for a valid answer until `timers.step` expires. If the refusal concerns the cipher suite,
/// the client waits for `timers.linger` instead, and treats any different answer as a conflict.
async fn attempt<N: LinkFactory>(
    network: &N,
    entropy: &mut impl Entropy,
    target: &Target,
    suite: CipherSuite,
    timers: Timers,
    stats: &mut LinkStats,
    deadline: Instant,
) -> Result<AttemptOutcome<N::Link>, IpmiError> {
    stats.diagnostics = Diagnostics::default();
    let link = network.connect(target.address).await.map_err(|error| IpmiError::Socket(error.kind()))?;
    let nonces = nonces(entropy).map_err(|_none| IpmiError::NoEntropy)?;
    let (mut handshake, request) = Handshake::start(suite, nonces, target.credentials.clone());
    stats.send(&link, &request, deadline).await;
    let mut until = deadline.min(Instant::now() + timers.step);
    let mut refusal: Option<HandshakeRefusal> = None;
    let mut saw_duplicate = false;
    let mut buffer = [0; MAX_DATAGRAM + 1];
    while let Some(datagram) = stats.receive(&link, &mut buffer, until).await {
        match handshake.receive(datagram) {
            HandshakeStep::Ignored(reject) => {
                saw_duplicate |= reject == DropReason::EarlierStep;
                stats.record_drop(reject);
            }
            HandshakeStep::Established(session) => return Ok(AttemptOutcome::Established(session, link)),
            HandshakeStep::Send(next) => {
                if refusal.is_some_and(|refusal| refusal.allows_fallback(suite)) {
                    return Ok(AttemptOutcome::Conflict);
                }
                refusal = None;
                stats.send(&link, &next, deadline).await;
                until = deadline.min(Instant::now() + timers.step);
            }
            HandshakeStep::Refused(latest) => match refusal {
                None => {
                    refusal = Some(latest);
                    let plausible = saw_duplicate && latest.explained_by_duplicate();
                    if plausible || latest.allows_fallback(suite) {
                        until = until.min(Instant::now() + timers.linger);
                    }
                }
                Some(first) if first != latest && first.allows_fallback(suite) => {
                    return Ok(AttemptOutcome::Conflict);
                }
                Some(_) => {}
            },
        }
    }
    match refusal {
        Some(refusal) => Ok(AttemptOutcome::Refused { refusal, saw_duplicate }),
        None if Instant::now() >= deadline => Err(IpmiError::Deadline {
            awaited: handshake.expected_message().name(),
            diagnostics: stats.diagnostics,
        }),
        None => Ok(AttemptOutcome::Silent(handshake.expected_message())),
    }
}

fn nonces(entropy: &mut impl Entropy) -> Result<Nonces, NoEntropy> {
    let [tag] = random_bytes(entropy)?;
    let rm = random_bytes(entropy)?;
    loop {
        // 0 is not a valid session id.
        let sidm = random_bytes(entropy)?;
        if sidm != [0; 4] {
            return Ok(Nonces { tag, sidm, rm });
        }
    }
}
