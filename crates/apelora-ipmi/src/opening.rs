//! Opens a session with one or more handshakes.

use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use crate::cipher_suite::CipherSuite;
use crate::error::{Diagnostics, IpmiError};
use crate::frame::{MAX_DATAGRAM, Reject};
use crate::handshake::{Handshake, HandshakeStep, Nonces};
use crate::handshake_messages::{Refusal, SetupMessage};
use crate::link::{Entropy, LinkFactory, LinkStats, NoEntropy, draw};
use crate::session::Session;
use crate::target::{Target, Timers, pause};

/// Back-off delays while the BMC has no free session slot. The last value applies to all further retries.
const NO_SLOT_PAUSES: [Duration; 3] =
    [Duration::from_secs(1), Duration::from_secs(2), Duration::from_secs(4)];

/// Retries the handshake until it succeeds, the BMC refuses definitively, or the deadline passes.
pub(crate) async fn establish<N: LinkFactory>(
    network: &N,
    entropy: &mut impl Entropy,
    target: &Target,
    timers: Timers,
    log: &mut LinkStats,
    by: Instant,
) -> Result<(Session, N::Link), IpmiError> {
    // Only a refusal causes a fallback to another cipher suite. A timeout does not.
    let mut suite = target.suites.first();
    let mut handshakes = 0;
    let mut without_slot = 0;
    let mut excused = false;
    loop {
        let outcome = attempt(network, entropy, target, suite, timers, log, by).await?;
        let refusal = match outcome {
            AttemptOutcome::Established(session, link) => return Ok((*session, link)),
            AttemptOutcome::Conflict => return Err(IpmiError::ConflictingAnswers),
            AttemptOutcome::Silent(awaited) => {
                handshakes += 1;
                if handshakes >= timers.handshakes {
                    let (awaited, noticed) = (awaited.name(), log.noticed);
                    return Err(IpmiError::Silent { awaited, tries: handshakes, noticed });
                }
                continue;
            }
            AttemptOutcome::Refused { refusal, repeated } => {
                if repeated && refusal.explained_by_repetition() && !excused {
                    excused = true;
                    continue;
                }
                refusal
            }
        };
        if refusal.allows_fall_back(suite)
            && let Some(next) = target.suites.after_refusal_of(suite)
        {
            tracing::debug!(%suite, %next, "the BMC refused the suite");
            suite = next;
            continue;
        }
        if let Refusal::Status(SetupMessage::OpenSession, status) = refusal
            && status.out_of_sessions()
        {
            let again = Instant::now() + pause(&NO_SLOT_PAUSES, without_slot);
            if again < by {
                without_slot += 1;
                sleep_until(again).await;
                continue;
            }
        }
        return Err(refused(refusal, suite, target.credentials.has_bmc_key()));
    }
}

/// Converts a refusal to the final error.
fn refused(refusal: Refusal, suite: CipherSuite, bmc_key: bool) -> IpmiError {
    let malformed = |message, what| IpmiError::Malformed { message, what };
    match refusal {
        Refusal::Status(SetupMessage::OpenSession, status) if status.refuses_the_suite() => {
            IpmiError::SuiteRefused { suite, status }
        }
        Refusal::Status(SetupMessage::OpenSession, status) if status.out_of_sessions() => {
            IpmiError::NoFreeSession
        }
        Refusal::Status(message, status) => IpmiError::Setup { message, status },
        Refusal::CounterOffer => IpmiError::OnlySuite3,
        Refusal::Algorithms(answered) => IpmiError::OtherSuite { suite, answered },
        Refusal::Blocks => malformed(SetupMessage::OpenSession, "algorithm blocks"),
        Refusal::SessionIdZero => malformed(SetupMessage::OpenSession, "session id 0"),
        Refusal::Length(message) => malformed(message, "length of the code"),
        Refusal::Privilege(level) => IpmiError::LevelOffered(level),
        Refusal::Password => IpmiError::Password,
        Refusal::BmcKey => IpmiError::BmcKey { configured: bmc_key },
    }
}

/// The result of an attempt.
enum AttemptOutcome<L> {
    Established(Box<Session>, L),
    /// No valid answer arrived in time.
    Silent(SetupMessage),
    /// The BMC refused, or somebody forged a refusal. `repeated` is true if an answer to an earlier handshake
    /// step arrived again.
    Refused {
        refusal: Refusal,
        repeated: bool,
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
    log: &mut LinkStats,
    by: Instant,
) -> Result<AttemptOutcome<N::Link>, IpmiError> {
    log.noticed = Diagnostics::default();
    let link = network.connect(target.address).await.map_err(|error| IpmiError::Socket(error.kind()))?;
    let nonces = nonces(entropy).map_err(|_none| IpmiError::NoEntropy)?;
    let (mut handshake, request) = Handshake::start(suite, nonces, target.credentials.clone());
    log.send(&link, &request, by).await;
    let mut until = by.min(Instant::now() + timers.step);
    let mut refusal: Option<Refusal> = None;
    let mut repeated = false;
    let mut buffer = [0; MAX_DATAGRAM + 1];
    while let Some(datagram) = log.receive(&link, &mut buffer, until).await {
        match handshake.receive(datagram) {
            HandshakeStep::Ignored(reject) => {
                repeated |= reject == Reject::EarlierStep;
                log.dropped(reject);
            }
            HandshakeStep::Established(session) => return Ok(AttemptOutcome::Established(session, link)),
            HandshakeStep::Send(next) => {
                if refusal.is_some_and(|refusal| refusal.allows_fall_back(suite)) {
                    return Ok(AttemptOutcome::Conflict);
                }
                refusal = None;
                log.send(&link, &next, by).await;
                until = by.min(Instant::now() + timers.step);
            }
            HandshakeStep::Refused(heard) => match refusal {
                None => {
                    refusal = Some(heard);
                    let plausible = repeated && heard.explained_by_repetition();
                    if plausible || heard.allows_fall_back(suite) {
                        until = until.min(Instant::now() + timers.linger);
                    }
                }
                Some(first) if first != heard && first.allows_fall_back(suite) => {
                    return Ok(AttemptOutcome::Conflict);
                }
                Some(_) => {}
            },
        }
    }
    match refusal {
        Some(refusal) => Ok(AttemptOutcome::Refused { refusal, repeated }),
        None if Instant::now() >= by => {
            Err(IpmiError::Deadline { awaited: handshake.awaits().name(), noticed: log.noticed })
        }
        None => Ok(AttemptOutcome::Silent(handshake.awaits())),
    }
}

fn nonces(entropy: &mut impl Entropy) -> Result<Nonces, NoEntropy> {
    let [tag] = draw(entropy)?;
    let rm = draw(entropy)?;
    loop {
        // 0 is not a valid session id.
        let sidm = draw(entropy)?;
        if sidm != [0; 4] {
            return Ok(Nonces { tag, sidm, rm });
        }
    }
}
