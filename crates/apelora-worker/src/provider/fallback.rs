//! Falls back to the second provider of a BMC map entry when the first one does not answer.

use std::sync::Arc;

use apelora_fencing::bmc_map::MapEntry;
use apelora_fencing::event::{BmcError, Target};
use apelora_fencing::identity::{ByteOrder, MappedIdentity, RawIdentity};
use apelora_fencing::proof::Reported;
use tokio::time::{Instant, timeout_at};

use super::error::permanent_error;
use super::{ProtocolSession, Providers};

/// The provider that a session uses in place of the primary one, and why.
#[derive(Debug)]
pub(super) struct Fallback {
    /// The BMC map entry of the fallback provider.
    pub(super) entry: Arc<MapEntry>,
    /// Why the primary provider failed.
    reason: String,
}

impl Providers {
    /// Opens a session with the primary provider, falling back to `second` after a temporary failure.
    ///
    /// The primary provider gets half of the time until `deadline` to connect and take one reading. A wrong
    /// certificate, password or server identity causes no fallback, because an operator must fix it.
    pub(super) async fn open_with_fallback(
        &self,
        target: &Target,
        second: &Arc<MapEntry>,
        deadline: Instant,
    ) -> Result<(ProtocolSession, Option<Fallback>), BmcError> {
        let now = Instant::now();
        let first_deadline = now + deadline.saturating_duration_since(now) / 2;
        let first_error = match timeout_at(first_deadline, self.open_and_probe(target, first_deadline)).await
        {
            Ok(Err(err)) if err.transient => err.detail,
            Ok(opened) => return opened.map(|session| (session, None)),
            Err(_) => "it did not answer in time".to_owned(),
        };
        let first = format!("{} did not answer: {first_error}", describe(&target.entry));
        let second_target = Target { entry: Arc::clone(second), ..target.clone() };
        match self.open_protocol(&second_target, deadline).await {
            Ok(session) => Ok((session, Some(Fallback { entry: Arc::clone(second), reason: first }))),
            Err(err) => Err(BmcError {
                detail: format!("{}: {}; before that, {first}", second.provider().as_str(), err.detail),
                ..err
            }),
        }
    }

    /// Opens a session and reads the BMC once, because some BMCs accept connections and then hang.
    async fn open_and_probe(&self, target: &Target, deadline: Instant) -> Result<ProtocolSession, BmcError> {
        let mut session = self.open_protocol(target, deadline).await?;
        match session.read(&target.entry.identity, deadline).await {
            Err(err) if err.transient => Err(err),
            // The BMC answered. The caller reads again and evaluates that result.
            _ => Ok(session),
        }
    }
}

impl Fallback {
    /// Verifies the identity that the fallback provider reported, and converts it to the primary's format.
    ///
    /// The supervisor expects the primary provider's format in every reading. Redfish reports a UUID as text,
    /// whereas IPMI reports it as raw bytes.
    pub(super) fn translate(&self, first: &MappedIdentity, reported: Reported) -> Result<Reported, BmcError> {
        let second = describe(&self.entry);
        if let Err(err) = self.entry.identity.check(&reported.identity) {
            return Err(permanent_error(err.reason(), format!("{second}: {err}")));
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
