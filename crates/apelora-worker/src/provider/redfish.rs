//! The Redfish provider: adapts [`apelora_redfish`] to BMC map entries, reason codes and readings.

mod chassis;
pub(super) mod survey;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use apelora_fencing::ReasonCode;
use apelora_fencing::bmc_map::{Access, Address};
use apelora_fencing::chassis::Firmware;
use apelora_fencing::identity::{ByteOrder, MappedIdentity, RawIdentity};
use apelora_fencing::proof::{Reported, SendAnswer};
use apelora_http::CertificateSummary;
use apelora_leader::event::{BmcError, Target};
use apelora_redfish::{
    Conversation, Description, Dial, Endpoint, Finding, NoReset, RedfishError, ReportedUuid, ResetAnswer,
    SendReport, SystemChoice, SystemPath, Trust,
};
use futures_util::future::BoxFuture;
use secrecy::SecretString;
use tokio::time::Instant;
use uuid::Uuid;

use self::chassis::ChassisCheck;
use super::error::{invalid_entry, invalid_secret, transient_error};
use super::redact::Redactor;
use super::rights::{Rights, Unverified};
use super::send_gate::{SendGate, SendOutcome};
use super::session_details::SessionDetails;
use crate::secret::SecretSource;

/// An open Redfish session.
pub(super) struct RedfishSession {
    client: Conversation,
    latest: Option<apelora_redfish::SystemReading>,
    redactor: Redactor,
    certificate: Option<CertificateSummary>,
    chassis: ChassisCheck,
    /// How long after a reading's deadline the chassis and the manager may answer. The system must answer before it.
    pub(super) overtime: Duration,
}

impl RedfishSession {
    /// `firmware` is what an earlier check has found. It counts if the manager cannot be read in this session.
    pub(super) async fn open(
        target: &Target,
        (secrets, dial): (&dyn SecretSource, Arc<dyn Dial>),
        firmware: Option<Firmware>,
        deadline: Instant,
    ) -> Result<Self, BmcError> {
        let (bmc, password) = client_target(target, secrets)?;
        let redactor = Redactor::default().with_secret(&password).with_basic_auth(&bmc.user, &password);
        let client = Conversation::open_with(dial, &bmc, &password, deadline)
            .await
            .map_err(|err| bmc_error(&err, &redactor))?;
        let certificate = client.certificate().map(CertificateSummary::from_der);
        Ok(Self {
            client,
            latest: None,
            redactor,
            certificate,
            chassis: ChassisCheck::new(target, firmware),
            overtime: Duration::ZERO,
        })
    }

    async fn read_system(&mut self, deadline: Instant) -> Result<apelora_redfish::SystemReading, BmcError> {
        self.latest = None;
        self.client.read(deadline).await.map_err(|err| bmc_error(&err, &self.redactor))
    }

    pub(super) async fn read(&mut self, deadline: Instant) -> Result<Reported, BmcError> {
        let began = Instant::now();
        let reading = self.read_system(deadline).await?;
        let judged = self.chassis.judge(&mut self.client, &reading, (began, deadline + self.overtime)).await;
        let chassis = self.chassis.detail().map(|detail| format!(", {detail}")).unwrap_or_default();
        let state = format!("{}, PowerState {}{chassis}", reading.system, reading.power_state);
        let judged = judged.map_err(|reason| transient_error(reason, self.redactor.text(&state)))?;
        let fingerprint = self.certificate.as_ref().map(CertificateSummary::fingerprint).unwrap_or_default();
        let reported = Reported {
            identity: identity(&reading.uuid, &self.redactor),
            power: judged.power,
            is_tentative: judged.is_tentative,
            obstacle: None,
            detail: self.redactor.text(format_args!("{state}, certificate sha256 {fingerprint}")),
        };
        self.latest = Some(reading);
        Ok(reported)
    }

    #[expect(clippy::disallowed_methods, reason = "the one caller of the Redfish client's power-off")]
    pub(super) async fn force_off(&mut self, gate: &mut SendGate<'_>, deadline: Instant) -> SendOutcome {
        let Some(latest) = self.latest.take() else {
            return SendOutcome::not_sent(ReasonCode::PermitExpired);
        };
        let report = self.client.force_off(&latest, &mut || gate.is_open(), deadline).await;
        let retry_after = match &report {
            SendReport::MaybeSent(ResetAnswer::Rejected { retry_after, .. }) => *retry_after,
            _ => None,
        };
        SendOutcome { answer: send_answer(&report), retry_after, detail: self.redactor.answer(&report) }
    }

    pub(super) async fn prepare_power_off(&mut self, deadline: Instant) {
        self.client.prepare_force_off(deadline).await;
    }

    /// Reads the firmware, the account's role and the allowed reset types; `None` if another server answers.
    ///
    /// The system is read first, so that a later 401 or 403 cannot mean a wrong password.
    pub(super) async fn read_rights(
        &mut self,
        mapped: &MappedIdentity,
        deadline: Instant,
    ) -> Result<Option<Rights>, BmcError> {
        let reading = self.read_system(deadline).await?;
        if mapped.check(&identity(&reading.uuid, &self.redactor)).is_err() {
            return Ok(None);
        }
        let firmware = self.chassis.read_firmware(&mut self.client, &reading, deadline).await;
        let found = self.client.reset_rights(&reading, deadline).await;
        let mut rights = Rights {
            firmware,
            was_refused: found.was_refused,
            is_partial: found.is_partial,
            ..Rights::default()
        };
        for (finding, subject, reason) in [
            (found.role, Unverified::Role, ReasonCode::Credential),
            (found.reset_type, Unverified::ResetType, ReasonCode::ResetNotOffered),
        ] {
            match finding {
                Finding::Allowed => {}
                Finding::Denied(cause) => rights.obstacle = Some((reason, self.redactor.text(cause))),
                Finding::Unverified(cause) => rights.unverified.push((subject, self.redactor.text(cause))),
            }
        }
        Ok(Some(rights))
    }

    /// Reads the make, model and firmware. They are all missing unless the latest reading succeeded.
    pub(super) async fn describe(&mut self, deadline: Instant) -> Description {
        let Some(reading) = &self.latest else { return Description::default() };
        let found = self.client.describe(reading, deadline).await;
        let redacted = |text: Option<String>| text.map(|text| self.redactor.text(text));
        Description {
            manufacturer: redacted(found.manufacturer),
            model: redacted(found.model),
            bmc_model: redacted(found.bmc_model),
            firmware: redacted(found.firmware),
        }
    }

    pub(super) fn details(&self) -> SessionDetails {
        let reset = self.latest.as_ref().map(apelora_redfish::SystemReading::reset_offered);
        let obstacle = reset.and_then(Result::err).map(|err| {
            let reason = match err {
                NoReset::Foreign => ReasonCode::TargetForeign,
                NoReset::NotOffered | NoReset::NotAllowed => ReasonCode::ResetNotOffered,
            };
            (reason, err.to_string())
        });
        SessionDetails {
            vendor: self.client.vendor(),
            system: Some(self.redactor.text(self.client.system())),
            certificate: self.certificate.clone(),
            health: self.latest.as_ref().and_then(|reading| reading.health),
            requests: self.chassis.requests() + 1,
            obstacle: obstacle.or_else(|| {
                Some((ReasonCode::ChassisUnreadable, self.redactor.text(self.chassis.obstacle()?)))
            }),
            advice: self.chassis.advice().map(|advice| self.redactor.text(advice)),
            ..SessionDetails::default()
        }
    }

    pub(super) async fn close(self, deadline: Instant) {
        self.client.close(deadline).await;
    }
}

impl fmt::Debug for RedfishSession {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Redfish(..)")
    }
}

/// Returns the certificate of the Redfish BMC at `address`, without sending any credentials.
///
/// # Errors
/// Fails if the BMC cannot be reached or its certificate can never be trusted. The message says how to fix
/// the problem.
pub fn fetch_certificate(
    address: &Address,
    timeout: Duration,
) -> BoxFuture<'_, Result<CertificateSummary, String>> {
    Box::pin(async move {
        let endpoint = Endpoint::https(&address.to_string()).map_err(|err| err.to_string())?;
        apelora_redfish::fetch_certificate(&endpoint, Instant::now() + timeout)
            .await
            .map_err(|err| err.to_string())
    })
}

/// Builds the Redfish client's target from a BMC map entry. Also returns the BMC password.
fn client_target(
    target: &Target,
    secrets: &dyn SecretSource,
) -> Result<(apelora_redfish::Target, SecretString), BmcError> {
    let Access::Redfish { address, system, user, secret, ca_file, certificate_sha256, .. } =
        &target.entry.access
    else {
        return Err(invalid_entry(format!("`{}` is not mapped to a Redfish BMC", target.member)));
    };
    let invalid_key = |key: &str, err: &dyn fmt::Display| {
        invalid_entry(format!("member `{}`, `{key}`: {err}", target.member))
    };
    let endpoint = Endpoint::https(&address.to_string()).map_err(|err| invalid_key("address", &err))?;
    let system = match (system, target.entry.identity.uuid()) {
        (Some(path), _) => {
            SystemChoice::Path(SystemPath::parse(path).map_err(|err| invalid_key("system", &err))?)
        }
        (None, Some(uuid)) => SystemChoice::ByUuid(Uuid::from_bytes(uuid.encoded(ByteOrder::Rfc4122))),
        (None, None) => return Err(invalid_key("uuid", &"is missing")),
    };
    let password = secrets.reveal(secret).map_err(invalid_secret)?;
    let trust = match ca_file {
        _ if !certificate_sha256.is_empty() => Trust::PinnedLeaf(certificate_sha256.clone()),
        Some(path) => Trust::CaFile(path.into()),
        None => Trust::SystemRoots,
    };
    Ok((apelora_redfish::Target { endpoint, trust, user: user.clone(), system }, password))
}

fn bmc_error(err: &RedfishError, redactor: &Redactor) -> BmcError {
    let reason = match err {
        // The password has characters that HTTP cannot transfer.
        RedfishError::Password => ReasonCode::SecretMissing,
        err => err.reason(),
    };
    BmcError { reason, transient: err.is_transient(), detail: redactor.text(err) }
}

fn identity(uuid: &ReportedUuid, redactor: &Redactor) -> RawIdentity {
    match uuid {
        ReportedUuid::Missing => RawIdentity::Missing,
        ReportedUuid::Malformed => RawIdentity::Text("malformed".to_owned()),
        ReportedUuid::Text(text) => RawIdentity::Text(redactor.text(text)),
    }
}

fn send_answer(report: &SendReport) -> SendAnswer {
    match report {
        SendReport::NotSent(err) => SendAnswer::NotSent(err.reason()),
        SendReport::MaybeSent(ResetAnswer::Accepted { .. }) => SendAnswer::Accepted,
        // These come from the web server in front of the Redfish service, which may still carry out the reset.
        SendReport::MaybeSent(ResetAnswer::Rejected { status: 502 | 504, .. }) => SendAnswer::Unanswered,
        SendReport::MaybeSent(ResetAnswer::Rejected { .. }) => SendAnswer::Declined,
        SendReport::MaybeSent(ResetAnswer::Denied { .. }) => SendAnswer::Rejected(ReasonCode::Credential),
        SendReport::MaybeSent(ResetAnswer::Redirected { .. }) => SendAnswer::Rejected(ReasonCode::Redirect),
        SendReport::MaybeSent(ResetAnswer::None(_)) => SendAnswer::Unanswered,
    }
}

#[cfg(test)]
mod tests {
    use apelora_redfish::NotSent;

    use super::*;

    #[test]
    fn every_word_of_the_client_is_a_reason() {
        let path = || SystemPath::parse("/redfish/v1/Systems/1").unwrap();
        let errors = [
            RedfishError::Auth { status: 401, message: None, offers_basic: true },
            RedfishError::Status { status: 503, path: String::new(), message: None },
            RedfishError::Redirect { status: 302, path: String::new() },
            RedfishError::BadJson { path: String::new(), line: 0, column: 0 },
            RedfishError::SystemPath { requested: path() },
            RedfishError::NoSystem,
            RedfishError::TooManySystems(17),
            RedfishError::ForeignMember,
            RedfishError::UuidNotFound { expected: Uuid::nil(), found: Vec::new() },
            RedfishError::UuidNotFound { expected: Uuid::nil(), found: vec![(path(), Some(String::new()))] },
            RedfishError::Ambiguous(Uuid::nil()),
            RedfishError::User,
        ];
        for err in &errors {
            let error = bmc_error(err, &Redactor::default());
            assert_eq!(error.reason, err.reason());
        }
        let password = bmc_error(&RedfishError::Password, &Redactor::default());
        assert_eq!(password.reason, ReasonCode::SecretMissing);
        for err in [
            NotSent::NotFresh,
            NotSent::Withdrawn,
            NotSent::UnknownPower("Error".to_owned()),
            NotSent::NoReset(NoReset::Foreign),
            NotSent::NoReset(NoReset::NotAllowed),
            NotSent::NoReset(NoReset::NotOffered),
        ] {
            let expected = SendAnswer::NotSent(err.reason());
            assert_eq!(send_answer(&SendReport::NotSent(err)), expected);
        }
    }

    #[test]
    fn a_report_keeps_exactly_whether_something_was_sent() {
        let reports = [
            (SendReport::NotSent(NotSent::Withdrawn), SendAnswer::NotSent(ReasonCode::PermitExpired)),
            (SendReport::MaybeSent(ResetAnswer::Accepted { status: 204 }), SendAnswer::Accepted),
            (
                SendReport::MaybeSent(ResetAnswer::Rejected {
                    status: 409,
                    message: None,
                    retry_after: None,
                }),
                SendAnswer::Declined,
            ),
            (
                SendReport::MaybeSent(ResetAnswer::Rejected {
                    status: 504,
                    message: None,
                    retry_after: None,
                }),
                SendAnswer::Unanswered,
            ),
            (
                SendReport::MaybeSent(ResetAnswer::Denied { status: 403, message: None }),
                SendAnswer::Rejected(ReasonCode::Credential),
            ),
            (
                SendReport::MaybeSent(ResetAnswer::Redirected { status: 307 }),
                SendAnswer::Rejected(ReasonCode::Redirect),
            ),
        ];
        for (report, expected) in &reports {
            assert_eq!(send_answer(report), *expected);
            let not_sent = matches!(expected, SendAnswer::NotSent(_));
            assert_eq!(report.may_have_been_sent(), !not_sent, "{report:?}");
        }
    }
}
