//! A Redfish conversation with a BMC about one system.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use apelora_fencing::bmc_map::ChassisChoice;
use apelora_fencing::chassis::Firmware;
use apelora_http::header::{self, HeaderValue};
use apelora_http::{ConnectionLimits, Dial, HttpError, Method, Network, Peer, Traffic};
use secrecy::SecretString;
use tokio::time::Instant;

use crate::chassis::{ChassisReport, LinkReader};
use crate::connection::BmcConnection;
use crate::description::Description;
use crate::resource::{ReadingId, parse_system};
use crate::{
    NotSent, PowerState, RedfishError, ResetAnswer, ResetRights, SendReport, SystemChoice, SystemPath,
    SystemReading, Target, credentials, discovery, rights, vendor,
};

/// Connection limits. The largest recorded system resource is 39 kB, and headers stay far below 8 kB.
pub(crate) const LIMITS: ConnectionLimits =
    ConnectionLimits { connect: Duration::from_secs(5), head: 64 << 10, body: 1 << 20 };

/// Maximum size of the answer to a reset, in bytes. That answer is empty or contains one error object.
const RESET_ANSWER_LIMIT: usize = 64 << 10;

/// The body of the only command that is ever sent.
///
/// In the ComputerSystem schema, the `ResetType` value `ForceOff` means "turn the unit off immediately".
const FORCE_OFF: &str = r#"{"ResetType":"ForceOff"}"#;

/// A series of requests to a BMC, all about the same Redfish system.
///
/// A method's deadline covers the whole call, including any reconnect.
pub struct Conversation {
    connection: BmcConnection,
    user: String,
    system: SystemPath,
    /// The id of the latest successful reading. Its `count` is 0 before the first one.
    last_reading: ReadingId,
    /// Whether `last_reading` still allows a power-off. A power-off or a failed read clears this flag.
    has_fresh_reading: bool,
    may_have_sent: bool,
    vendor: Option<&'static str>,
    /// The system's part of the description, from the first reading.
    description: Description,
    /// The linked resources that the account may not read, with the status of the refusal.
    refused: Vec<(String, u16)>,
}

impl Conversation {
    /// Connects to a BMC, verifies its certificate, and finds the system.
    ///
    /// Discovery is skipped if the system's path is configured. The password is sent with each request, in a
    /// header that is zeroed on drop.
    ///
    /// # Errors
    /// Returns a [`RedfishError`] if any of those steps fails. This function never sends a command that
    /// changes the power state.
    pub async fn open(
        target: &Target,
        password: &SecretString,
        deadline: Instant,
    ) -> Result<Self, RedfishError> {
        Self::open_with(Arc::new(Network), target, password, deadline).await
    }

    /// Like [`open`](Self::open), but opens its streams through `dial`. TLS verification still applies.
    ///
    /// # Errors
    /// Fails in the same cases as [`open`](Self::open).
    pub async fn open_with(
        dial: Arc<dyn Dial>,
        target: &Target,
        password: &SecretString,
        deadline: Instant,
    ) -> Result<Self, RedfishError> {
        static NEXT_ID: AtomicU64 = AtomicU64::new(1);
        let mut connection = connect(dial, target, password, deadline).await?;
        let system = match &target.system {
            SystemChoice::Path(path) => path.clone(),
            SystemChoice::ByUuid(uuid) => discovery::find(&mut connection, *uuid, deadline).await?,
        };
        let last_reading = ReadingId { conversation: NEXT_ID.fetch_add(1, Ordering::Relaxed), count: 0 };
        Ok(Self {
            connection,
            user: target.user.clone(),
            system,
            last_reading,
            has_fresh_reading: false,
            may_have_sent: false,
            vendor: None,
            description: Description::default(),
            refused: Vec::new(),
        })
    }

    /// Returns the system's Redfish resource path.
    #[must_use]
    pub fn system(&self) -> &SystemPath {
        &self.system
    }

    /// The BMC's certificate in DER form. It is the same for the whole conversation.
    #[must_use]
    pub fn certificate(&self) -> Option<&[u8]> {
        self.connection.http.certificate()
    }

    /// The system's vendor, if the first reading named a known one. It is only informational.
    #[must_use]
    pub fn vendor(&self) -> Option<&'static str> {
        self.vendor
    }

    /// Whether a `ForceOff` may have reached the BMC.
    ///
    /// Every power-off attempt counts, even a cancelled one, unless it certainly sent no byte.
    #[must_use]
    pub fn may_have_sent(&self) -> bool {
        self.may_have_sent
    }

    /// Returns the counters for the HTTP traffic with the BMC so far.
    #[must_use]
    pub fn traffic(&self) -> Traffic {
        self.connection.http.traffic()
    }

    /// Reads identity and power state with one request.
    ///
    /// # Errors
    /// Fails if the BMC cannot be reached, refuses the request or sends an invalid answer.
    /// [`is_transient`](RedfishError::is_transient) says whether a retry makes sense.
    pub async fn read(&mut self, deadline: Instant) -> Result<SystemReading, RedfishError> {
        self.has_fresh_reading = false;
        let body = self.connection.read(self.system.as_str(), deadline).await?;
        let system = parse_system(&body, &self.system)?;
        self.last_reading.count += 1;
        if self.last_reading.count == 1 {
            self.vendor = vendor::detect(&body);
            self.description = Description::of_system(&body, &self.connection);
        }
        self.has_fresh_reading = true;
        Ok(SystemReading {
            reading: self.last_reading,
            power_state: self.connection.quote(&system.power_state),
            ..system
        })
    }

    /// Reads the power state of the chassis that `choice` selects for the system of `reading`.
    pub async fn read_chassis(
        &mut self,
        reading: &SystemReading,
        choice: &ChassisChoice,
        deadline: Instant,
    ) -> ChassisReport {
        self.link_reader(deadline).chassis(&reading.links, choice).await
    }

    /// Finds out from the system's manager whether the BMC is OpenBMC.
    ///
    /// # Errors
    /// Fails with a clause for people if the manager cannot be read.
    pub async fn read_firmware(
        &mut self,
        reading: &SystemReading,
        deadline: Instant,
    ) -> Result<Firmware, String> {
        self.link_reader(deadline).firmware(&reading.links).await
    }

    /// Returns the make and model of the system, and reads those of its manager. What cannot be read is left out.
    pub async fn describe(&mut self, reading: &SystemReading, deadline: Instant) -> Description {
        let manager = self.link_reader(deadline).manager(&reading.links).await.unwrap_or_default();
        self.description.clone().with_manager(&manager, &self.connection)
    }

    fn link_reader(&mut self, deadline: Instant) -> LinkReader<'_> {
        LinkReader { connection: &mut self.connection, refused: &mut self.refused, deadline }
    }

    /// Finds out whether the BMC would accept a `ForceOff` from this account. Only reads.
    ///
    /// The first request that gets 401 or 403 is the last one, so that the search cannot lock the account.
    pub async fn reset_rights(&mut self, reading: &SystemReading, deadline: Instant) -> ResetRights {
        rights::read(&mut self.connection, &self.user, reading, deadline).await
    }

    /// Reconnects now if a new connection would delay a `ForceOff`.
    pub async fn prepare_force_off(&mut self, deadline: Instant) {
        self.connection.http.reconnect_early(deadline).await;
    }

    /// Asks the BMC to switch the system off immediately. Sends at most one POST.
    ///
    /// `latest` must be this conversation's latest reading, must show a known power state, and can be used
    /// only once. Even a reading of Off allows the power-off, because a BMC that has just restarted can
    /// report Off while its server is running.
    ///
    /// `may_start` is called after any reconnect, immediately before sending. If it returns false, nothing is
    /// sent.
    ///
    /// The BMC's answer does not prove that the server is off, so read the power state afterwards.
    pub async fn force_off(
        &mut self,
        latest: &SystemReading,
        may_start: &mut (dyn FnMut() -> bool + Send),
        deadline: Instant,
    ) -> SendReport {
        let target = match self.consume_reading(latest) {
            Ok(target) => target,
            Err(error) => return SendReport::NotSent(error),
        };
        // The peer may close an idle connection just as it is reused. Retry only in that case, and only if it
        // is certain that the first attempt sent nothing.
        let mut may_retry = true;
        loop {
            match self.connection.http.ready(deadline).await {
                Ok(reused) => may_retry &= reused,
                Err(error) => return SendReport::NotSent(NotSent::Http(error)),
            }
            if !may_start() {
                return SendReport::NotSent(NotSent::Withdrawn);
            }
            let request = self
                .connection
                .request(Method::Post, &target)
                .header(header::CONTENT_TYPE, HeaderValue::from_static("application/json"))
                .body(FORCE_OFF)
                .response_limit(RESET_ANSWER_LIMIT);
            let sent_before = self.may_have_sent;
            self.may_have_sent = true;
            match self.connection.http.send_now(request, deadline).await {
                Ok(answer) => {
                    let message = self.connection.message(&answer.body);
                    return SendReport::MaybeSent(classify_status(
                        answer.status,
                        message,
                        answer.retry_after(),
                    ));
                }
                Err(error) if error.may_have_been_sent() => {
                    return SendReport::MaybeSent(classify_incomplete(error));
                }
                Err(error) => {
                    self.may_have_sent = sent_before;
                    if !may_retry {
                        return SendReport::NotSent(NotSent::Http(error));
                    }
                    may_retry = false;
                }
            }
        }
    }

    /// Returns the reset URI if `latest` allows a power-off. Each reading can be used only once.
    fn consume_reading(&mut self, latest: &SystemReading) -> Result<String, NotSent> {
        if !std::mem::take(&mut self.has_fresh_reading) || latest.reading != self.last_reading {
            return Err(NotSent::NotFresh);
        }
        if latest.power == PowerState::Unknown {
            return Err(NotSent::UnknownPower(latest.power_state.clone()));
        }
        latest.reset.clone().map_err(NotSent::NoReset)
    }

    /// Ends the conversation and closes the connection cleanly before `deadline`.
    pub async fn close(self, deadline: Instant) {
        self.connection.http.close(deadline).await;
    }
}

impl std::fmt::Debug for Conversation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // Omit the system's path: a discovered path comes from the BMC and might echo the credentials.
        f.debug_struct("Conversation").field("may_have_sent", &self.may_have_sent).finish_non_exhaustive()
    }
}

/// Connects to the BMC of `target`, and verifies its certificate.
pub(crate) async fn connect(
    dial: Arc<dyn Dial>,
    target: &Target,
    password: &SecretString,
    deadline: Instant,
) -> Result<BmcConnection, RedfishError> {
    let authorization = credentials::basic(&target.user, password)?;
    let (endpoint, trust) = (target.endpoint.clone(), target.trust.clone());
    let mut connection =
        BmcConnection::new(Peer { dial, endpoint, trust, identity: None, limits: LIMITS }, authorization);
    connection.http.ready(deadline).await?;
    Ok(connection)
}

/// Classifies an incomplete answer by its HTTP status, if that was received.
fn classify_incomplete(error: HttpError) -> ResetAnswer {
    match error.status() {
        Some(status) => classify_status(status, None, None),
        None => ResetAnswer::None(error),
    }
}

fn classify_status(status: u16, message: Option<String>, retry_after: Option<Duration>) -> ResetAnswer {
    match status {
        200..=299 => ResetAnswer::Accepted { status },
        300..=399 => ResetAnswer::Redirected { status },
        401 | 403 => ResetAnswer::Denied { status, message },
        _ => ResetAnswer::Rejected { status, message, retry_after },
    }
}
