//! Chooses between the two providers of a BMC map entry.

use std::sync::Arc;
use std::time::Duration;

use apelora_fencing::ReasonCode;
use apelora_fencing::bmc_map::MapEntry;
use apelora_fencing::identity::{ByteOrder, MappedIdentity, RawIdentity};
use apelora_fencing::proof::Reported;
use apelora_leader::event::{BmcError, SessionMode, Target};
use apelora_status::text::Describe as _;
use tokio::time::{Instant, timeout_at};

use super::error::{permanent_error, transient_error};
use super::{ProtocolSession, Providers};
use crate::shared_state::lock;

/// How long a second provider that refused the login is used only if the first one fails altogether.
const REFUSED_SECOND_PAUSE: Duration = Duration::from_mins(15);
/// How long the second provider is asked first after it has stood in for a slow first one.
///
/// The slow answer is never seen. It may be a refused login, and too many of those lock the account.
const SLOW_FIRST_PAUSE: Duration = Duration::from_mins(15);

/// The provider that a session uses in place of the primary one, and why.
#[derive(Debug)]
pub(super) struct Fallback {
    /// The BMC map entry of the fallback provider.
    pub(super) entry: Arc<MapEntry>,
    /// Why the primary provider is not used.
    reason: String,
}

impl Providers {
    /// Opens a session with the primary provider, or with `second` if the primary is silent or slow.
    ///
    /// A wrong certificate, password or server identity of the primary causes no fallback, because an
    /// operator must fix it. A refused login of either provider ends the attempt.
    pub(super) async fn open_with_fallback(
        &self,
        target: &Target,
        second: &Arc<MapEntry>,
        deadline: Instant,
    ) -> Result<(ProtocolSession, Option<Fallback>), BmcError> {
        let refused_at = lock(&self.second_refused_at).get(&target.member).copied();
        let avoids_second = refused_at.is_some_and(|at| at.elapsed() < REFUSED_SECOND_PAUSE);
        let slow_at = lock(&self.first_slow_at).remove(&target.member);
        let mut slow_at = slow_at.filter(|at| at.elapsed() < SLOW_FIRST_PAUSE && !avoids_second);
        let first = describe(&target.entry);
        // `may_work` says that the first provider is worth another attempt if the second one fails.
        let (reason, may_work) = if target.mode == SessionMode::SecondFirst && !avoids_second {
            (format!("{first} did not power off the server"), true)
        } else if slow_at.is_some() {
            (format!("{first} was too slow a short while ago"), true)
        } else {
            let quick = halfway_to(deadline).min(Instant::now() + self.fallback_after);
            let until = if avoids_second { deadline } else { quick };
            match self.open_and_probe(target, until).await {
                Err(err) if err.transient => {
                    slow_at = Some(Instant::now()).filter(|now| *now >= until);
                    (format!("{first} did not answer: {}", err.detail), slow_at.is_some())
                }
                opened => return opened.map(|(session, _)| (session, None)),
            }
        };
        let fallback = Fallback { entry: Arc::clone(second), reason };
        let error = match self.open_second(target, &fallback, may_work, deadline).await {
            Ok(session) => {
                lock(&self.first_slow_at).extend(slow_at.map(|at| (target.member.clone(), at)));
                return Ok((session, Some(fallback)));
            }
            Err(err) => after(err, second, &fallback.reason),
        };
        if error.reason.is_refused_login() {
            lock(&self.second_refused_at).insert(target.member.clone(), Instant::now());
        }
        if error.reason.is_refused_login() || !may_work {
            return Err(error);
        }
        match self.open_protocol(target, deadline).await {
            Ok(session) => Ok((session, None)),
            // A fault that needs an operator is the more useful one to report.
            Err(err) if err.transient && !error.transient => Err(error),
            Err(err) => Err(after(err, &target.entry, &error.detail)),
        }
    }

    /// Opens the second provider. With `has_alternative`, reads it once and leaves half of the time unused.
    async fn open_second(
        &self,
        target: &Target,
        fallback: &Fallback,
        has_alternative: bool,
        deadline: Instant,
    ) -> Result<ProtocolSession, BmcError> {
        let second = Target { entry: Arc::clone(&fallback.entry), ..target.clone() };
        if !has_alternative {
            return self.open_protocol(&second, deadline).await;
        }
        let (session, reported) = self.open_and_probe(&second, halfway_to(deadline)).await?;
        fallback.translate(&target.entry.identity, reported).map(|_| session)
    }

    /// Opens a session and reads the BMC once, because some BMCs accept connections and then hang.
    async fn open_and_probe(
        &self,
        target: &Target,
        deadline: Instant,
    ) -> Result<(ProtocolSession, Reported), BmcError> {
        let probe = async {
            let mut session = self.open_protocol(target, deadline).await?;
            let reported = session.read(&target.entry.identity, deadline).await?;
            Ok((session, reported))
        };
        let too_slow = |_| Err(transient_error(ReasonCode::Deadline, "it was too slow"));
        timeout_at(deadline, probe).await.unwrap_or_else(too_slow)
    }
}

fn halfway_to(deadline: Instant) -> Instant {
    let now = Instant::now();
    now + deadline.saturating_duration_since(now) / 2
}

/// Names the provider of `entry` in `error`, and adds what happened `before`.
fn after(mut error: BmcError, entry: &MapEntry, before: &str) -> BmcError {
    error.detail = format!("{}: {}; before that, {before}", entry.provider().as_str(), error.detail);
    error
}

impl Fallback {
    /// Verifies the identity that the fallback provider reported, and converts it to the primary's format.
    ///
    /// The supervisor expects the primary provider's format in every reading. Redfish reports a UUID as text,
    /// whereas IPMI reports it as raw bytes.
    pub(super) fn translate(&self, first: &MappedIdentity, reported: Reported) -> Result<Reported, BmcError> {
        let second = describe(&self.entry);
        if let Err(err) = self.entry.identity.check(&reported.identity) {
            return Err(permanent_error(err.reason(), format!("{second}: {}", err.describe())));
        }
        let identity = match first {
            MappedIdentity::Exact(uuid) => RawIdentity::Text(uuid.to_string()),
            MappedIdentity::AnyOrder(uuid) => RawIdentity::Guid(uuid.encoded(ByteOrder::Rfc4122)),
            MappedIdentity::LabName(_) => reported.identity,
        };
        let detail = format!("{second}, because {}; {}", self.reason, reported.detail);
        Ok(Reported { identity, detail, ..reported })
    }
}

/// Names the provider and the address of `entry`, for messages.
fn describe(entry: &MapEntry) -> String {
    format!("{} at {}", entry.provider().as_str(), entry.target())
}
