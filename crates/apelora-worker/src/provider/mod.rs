//! BMC providers: Redfish, IPMI, MAAS and, for labs, Lima.
//!
//! A provider opens a session, reads the server's identity and power state, sends the power-off, and closes
//! the session. All decisions are made by `apelora-fencing`. All providers share two safeguards:
//!
//! * [`ProviderSession::force_off`] checks the BMC reading, the permit and its expiry just before sending.
//! * [`redact::Redactor`] removes secrets from error messages.

mod error;
mod fallback;
mod ipmi;
mod lima;
mod maas;
mod redact;
mod redfish;
mod send_gate;
mod session_details;
mod settings;

use std::collections::BTreeSet;
use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use apelora_fencing::bmc_map::Access;
use apelora_fencing::event::{BmcError, Target};
use apelora_fencing::identity::MappedIdentity;
use apelora_fencing::proof::{PowerState, Reading, Reported, SendAnswer, SendPermit, SendReport, SessionId};
use apelora_fencing::{BootTime, Clock, MemberName, ReasonCode};
use time::OffsetDateTime;
use tokio::time::Instant;

use self::fallback::Fallback;
use self::ipmi::IpmiSession;
use self::lima::LimaSession;
use self::maas::MaasSession;
use self::redfish::RedfishSession;
use self::send_gate::SendGate;
use crate::secret::SecretSource;
pub(crate) use error::transient_error;
pub(crate) use maas::explain as explain_maas;
pub use redfish::fetch_certificate;
pub(crate) use session_details::SessionDetails;
pub use settings::ProviderSettings;

/// Time limit for closing a session.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// Opens sessions with BMCs.
pub struct Providers {
    settings: ProviderSettings,
    secrets: Arc<dyn SecretSource>,
    /// Members whose BMC has used cipher suite 17. The worker no longer falls back to the weaker suite 3 for
    /// them.
    ///
    /// This prevents a downgrade: a BMC's refusal of suite 17 is not authenticated, so an attacker could
    /// forge it.
    used_suite_17: Mutex<BTreeSet<MemberName>>,
    /// The timeouts of IPMI sessions.
    pub(crate) timers: apelora_ipmi::Timers,
}

impl Providers {
    /// Creates the providers. They read a password from `secrets` each time they open a session.
    #[must_use]
    pub fn new(settings: ProviderSettings, secrets: Arc<dyn SecretSource>) -> Self {
        Self { settings, secrets, used_suite_17: Mutex::default(), timers: apelora_ipmi::Timers::DEFAULT }
    }

    /// Opens a session with a BMC. The password is zeroed when the session ends.
    ///
    /// If the BMC map entry has a second provider, that provider is used when the first one does not answer.
    /// The session's readings are tagged with `id`.
    ///
    /// # Errors
    /// Fails if the password is missing, or if the BMC cannot be reached, cannot be trusted, or refuses the
    /// login.
    pub(crate) async fn open(
        &self,
        id: SessionId,
        target: &Target,
        deadline: Instant,
    ) -> Result<ProviderSession, BmcError> {
        let (session, second) = match &target.entry.second {
            Some(second) => self.open_with_fallback(target, second, deadline).await?,
            None => (self.open_protocol(target, deadline).await?, None),
        };
        Ok(ProviderSession { id, target: target.clone(), latest: None, session, second })
    }

    /// Opens a session with the BMC of `target`, without trying a fallback provider.
    async fn open_protocol(&self, target: &Target, deadline: Instant) -> Result<ProtocolSession, BmcError> {
        use ProtocolSession::{Ipmi, Lima, Maas, Redfish};
        let secrets = &*self.secrets;
        Ok(match &target.entry.access {
            Access::Redfish { .. } => {
                Redfish(Box::new(RedfishSession::open(target, secrets, deadline).await?))
            }
            Access::Ipmi { .. } => Ipmi(Box::new(IpmiSession::open(self, target, deadline).await?)),
            Access::Maas { .. } => Maas(Box::new(MaasSession::open(target, secrets, deadline).await?)),
            Access::Lima { vm } => Lima(LimaSession::open(vm, &self.settings, deadline).await?),
        })
    }
}

impl fmt::Debug for Providers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Providers").field("settings", &self.settings).finish_non_exhaustive()
    }
}

/// An open session with the BMC of one member.
#[derive(Debug)]
pub(crate) struct ProviderSession {
    id: SessionId,
    target: Target,
    /// The latest reading; `None` after a failed reading or a power-off.
    latest: Option<Reported>,
    session: ProtocolSession,
    /// Set if the session uses the fallback provider of the BMC map entry.
    second: Option<Fallback>,
}

#[derive(Debug)]
enum ProtocolSession {
    Redfish(Box<RedfishSession>),
    Ipmi(Box<IpmiSession>),
    Maas(Box<MaasSession>),
    Lima(LimaSession),
}

impl ProtocolSession {
    /// Reads the server's identity and power state from the BMC. `identity` is the expected identity.
    async fn read(&mut self, identity: &MappedIdentity, deadline: Instant) -> Result<Reported, BmcError> {
        match self {
            Self::Redfish(session) => session.read(deadline).await,
            Self::Ipmi(session) => session.read(identity, deadline).await,
            Self::Maas(session) => session.read(deadline).await,
            Self::Lima(session) => session.read(deadline).await,
        }
    }
}

impl ProviderSession {
    /// Reads the server's identity and power state.
    ///
    /// # Errors
    /// Fails if the BMC does not answer or its answer is invalid.
    pub(crate) async fn read(&mut self, deadline: Instant) -> Result<Reported, BmcError> {
        self.latest = None;
        let first = &self.target.entry.identity;
        let reported = match &self.second {
            None => self.session.read(first, deadline).await?,
            Some(second) => {
                second.translate(first, self.session.read(&second.entry.identity, deadline).await?)?
            }
        };
        self.latest = Some(reported.clone());
        Ok(reported)
    }

    /// Sends one power-off request, if `permit` and `reading` are valid.
    ///
    /// `permit` must belong to the BMC map from which this session was opened. `reading` must be the latest
    /// reading of this session, and its power state must not be Unknown. Each reading allows one attempt.
    ///
    /// The permit is checked again directly before the first byte is sent, after any reconnect. If it has
    /// expired by then, nothing is sent.
    ///
    /// If this future is dropped, the request may have been sent.
    pub(crate) async fn force_off(
        &mut self,
        permit: &SendPermit,
        reading: &Reading,
        clock: &dyn Clock,
        deadline: Instant,
    ) -> SendReport {
        let called_at = clock.boot();
        let latest = self.latest.take();
        let mut gate = SendGate { permit, clock, checked_at: None };
        let (answer, detail) = match self.check_permit(permit, reading, latest.as_ref(), called_at) {
            Err(reason) => (SendAnswer::NotSent(reason), String::new()),
            Ok(()) => match &mut self.session {
                ProtocolSession::Redfish(session) => session.force_off(&mut gate, deadline).await,
                ProtocolSession::Ipmi(session) => session.force_off(&mut gate, deadline).await,
                ProtocolSession::Maas(session) => session.force_off(&mut gate, deadline).await,
                ProtocolSession::Lima(session) => session.force_off(&mut gate, deadline).await,
            },
        };
        SendReport { began: gate.checked_at.unwrap_or(called_at), ended: clock.boot(), answer, detail }
    }

    /// Checks that `permit` and `reading` are valid for this BMC session.
    fn check_permit(
        &self,
        permit: &SendPermit,
        reading: &Reading,
        latest: Option<&Reported>,
        now: BootTime,
    ) -> Result<(), ReasonCode> {
        if permit.map() != self.target.map {
            return Err(ReasonCode::MappingChanged);
        }
        let is_latest = latest.is_some_and(|latest| {
            let matched = self.target.entry.identity.check(&latest.identity);
            latest.power == reading.power() && matched.as_ref() == Ok(reading.matched())
        });
        // A reading that was already used, or comes from another session, is treated like an expired permit.
        if reading.session() != self.id || !is_latest || !permit.allows(now) {
            return Err(ReasonCode::PermitExpired);
        }
        // The power-off is also sent if the BMC reads Off: after a restart, a BMC may read Off although its server runs.
        if reading.power() == PowerState::Unknown { Err(ReasonCode::PowerStateUnknown) } else { Ok(()) }
    }

    /// Returns details for `apelora bmc check`.
    pub(crate) fn details(&self) -> SessionDetails {
        match &self.session {
            ProtocolSession::Redfish(session) => session.details(),
            ProtocolSession::Ipmi(session) => session.details(),
            ProtocolSession::Maas(session) => session.details(),
            ProtocolSession::Lima(_) => SessionDetails { requests: 1, ..SessionDetails::default() },
        }
    }

    /// Returns when the BMC's certificate expires, in seconds since the Unix epoch.
    ///
    /// Returns `None` if the BMC has no certificate. The same goes for a pinned certificate, which stays
    /// usable after it expires.
    pub(crate) fn certificate_expiry(&self) -> Option<i64> {
        let certificate = self.details().certificate?;
        let entry = self.second.as_ref().map_or(&self.target.entry, |second| &second.entry);
        let is_pinned = matches!(&entry.access, Access::Redfish { certificate_sha256, .. } if !certificate_sha256.is_empty());
        certificate.not_after.filter(|_| !is_pinned).map(OffsetDateTime::unix_timestamp)
    }

    /// Logs out and disconnects, within two seconds.
    pub(crate) async fn close(self) {
        let deadline = Instant::now() + CLOSE_TIMEOUT;
        match self.session {
            ProtocolSession::Redfish(session) => session.close(deadline).await,
            ProtocolSession::Ipmi(session) => session.close(deadline).await,
            ProtocolSession::Maas(session) => session.close(deadline).await,
            ProtocolSession::Lima(_) => {}
        }
    }
}
