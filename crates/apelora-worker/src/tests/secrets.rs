//! Tests that secrets appear nowhere, even if a BMC echoes them.

use std::sync::Arc;

use apelora_fencing::{ReasonCode, Ticket};
use apelora_lab::redfish::{
    CertificatePlan, FullResponse, Handler, HttpReply, ReceivedRequest, RedfishFault,
};
use apelora_leader::event::BmcError;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use serde_json::json;
use time::OffsetDateTime;

use super::checks::check;
use super::harness::fence;
use super::simulated_bmcs::{
    BmcFactory, OTHER_UUID, PASSWORD, USER, ipmi, map_of, providers, providers_with, soon, target, with_key,
    without_key,
};
use crate::secret::EnvironmentSecrets;
use crate::{ProviderSettings, Providers};

/// Returns `secret` in every encoding in which it could leak.
fn encodings(secret: &str) -> Vec<String> {
    let pair = format!("{USER}:{secret}");
    let hex = |text: &str| text.bytes().map(|b| format!("{b:02x}")).collect::<String>();
    let mut encodings = Vec::new();
    for text in [secret, &pair] {
        encodings.extend([
            text.to_owned(),
            STANDARD_NO_PAD.encode(text),
            hex(text),
            hex(text).to_uppercase(),
        ]);
        // As Rust's `Debug` prints it.
        encodings.push(text.escape_debug().to_string());
    }
    encodings
}

fn assert_no_secret(text: &str) {
    for form in encodings(PASSWORD) {
        assert!(!text.contains(&form), "{form} in {text}");
    }
}

/// A BMC that echoes the credentials in response fields that a client might quote in its messages.
struct EchoBmc(u16, EchoField);

#[derive(Clone, Copy, Debug, PartialEq)]
enum EchoField {
    Members,
    Uuid,
    Power,
    Target,
    Maker,
    Location,
}

const SYSTEM: &str = "/redfish/v1/Systems/1";

impl Handler for EchoBmc {
    fn answer(&self, request: &ReceivedRequest) -> HttpReply {
        let sent = request.header("authorization").unwrap();
        let encoded = sent.trim_start_matches("Basic ").trim_end_matches('=');
        let error = json!({"error": {"code": sent, "message": PASSWORD, "@Message.ExtendedInfo": [
            {"MessageId": encoded, "Message": sent, "MessageArgs": [sent, PASSWORD]}]}});
        if self.0 != 200 {
            return HttpReply::Full(FullResponse::json(self.0, &error).with_header("Location", sent));
        }
        let echoing = format!("/redfish/v1/Systems/{encoded}");
        let listed = if self.1 == EchoField::Members { echoing.as_str() } else { SYSTEM };
        if request.path == "/redfish/v1/Systems" {
            return HttpReply::Full(FullResponse::json(200, &json!({"Members": [{"@odata.id": listed}]})));
        }
        let mut body = json!({"@odata.id": listed, "UUID": super::simulated_bmcs::UUID, "PowerState": "On",
            "Actions": {"#ComputerSystem.Reset": {"target": format!("{listed}/Actions/ComputerSystem.Reset")}}});
        match self.1 {
            EchoField::Uuid => body["UUID"] = encoded.into(),
            EchoField::Power => body["PowerState"] = sent.into(),
            EchoField::Target => body["Actions"]["#ComputerSystem.Reset"]["target"] = sent.into(),
            EchoField::Maker => body["Manufacturer"] = sent.into(),
            EchoField::Members | EchoField::Location => {}
        }
        HttpReply::Full(FullResponse::json(200, &body).with_header("Location", sent))
    }
}

#[tokio::test]
async fn a_bmc_that_repeats_the_credential_is_not_repeated() {
    use EchoField::{Location, Maker, Members, Power, Target, Uuid};
    let factory = BmcFactory::new();
    let plan = CertificatePlan::for_address([127, 0, 0, 1].into());
    let mut runs = 0;
    let statuses = [301, 400, 401, 403, 404, 500, 503].map(|status| (status, Location));
    let places = [Members, Uuid, Power, Target, Maker, Location].map(|place| (200, place));
    for (status, place) in statuses.into_iter().chain(places) {
        let bmc = factory.serve(EchoBmc(status, place), SYSTEM, &plan).await;
        let by_uuid = without_key(&bmc.entry, "system");
        for entry in [&bmc.entry, &by_uuid, &with_key(&by_uuid, "uuid", OTHER_UUID)] {
            let target = target(entry);
            let providers = providers();
            let mut text = format!("{providers:?} {target:?}");
            match providers.open(Ticket(1), &target, soon()).await {
                Err(error) => text += &format!("{error:?}"),
                Ok(mut session) => {
                    let read = session.read(soon()).await;
                    text += &format!("{read:?} {session:?} {:?}", session.details());
                }
            }
            let map = map_of([("s1", entry.clone())]);
            let rows =
                check(&providers, &map, &[], std::time::Duration::from_secs(20), OffsetDateTime::UNIX_EPOCH);
            text += &serde_json::to_string(&rows.await.unwrap()).unwrap();
            if entry == &by_uuid {
                text += &format!("{:?}", fence(&providers, &map).await.record);
            }
            assert_no_secret(&text);
            runs += 1;
        }
    }
    println!("{runs} echoing BMCs");
}

#[tokio::test]
async fn no_error_and_no_type_shows_a_secret() {
    let factory = BmcFactory::new();
    let over_redfish = factory.redfish().await;
    let over_ipmi = ipmi().await;
    let errors: Vec<BmcError> = {
        let mut errors = Vec::new();
        for (secret, entry) in [
            (PASSWORD, with_key(&over_redfish.entry, "user", "nobody")),
            (PASSWORD, with_key(&over_ipmi.entry, "user", "nobody")),
            ("123456789012345678901-S3cr3t-\"marker\"", over_ipmi.entry.clone()),
            ("S3cr3t-\"marker\"\n", over_redfish.entry.clone()),
        ] {
            let providers = providers_with(&[(super::simulated_bmcs::SECRET, secret)]);
            match providers.open(Ticket(1), &target(&entry), soon()).await {
                Err(error) => errors.push(error),
                Ok(mut session) => errors.extend(session.read(soon()).await.err()),
            }
        }
        errors
    };
    assert_eq!(errors.len(), 4);
    assert_no_secret(&format!("{errors:?}"));
    for (entry, fault) in [(&over_redfish.entry, true), (&over_ipmi.entry, false)] {
        let providers = Arc::new(providers());
        let mut session = providers.open(Ticket(1), &target(entry), soon()).await.unwrap();
        if fault {
            over_redfish.bmc().set_fault(Some(RedfishFault::Bomb));
        }
        let read = session.read(soon()).await;
        let text = format!("{providers:?} {session:?} {read:?} {:?}", session.details());
        assert_no_secret(&text);
    }
}

#[tokio::test]
async fn a_secret_is_asked_for_at_each_opening() {
    let bmc = ipmi().await;
    let there = Arc::new(std::sync::atomic::AtomicBool::new(true));
    let looked = there.clone();
    let secrets = EnvironmentSecrets::from_lookup(move |name| {
        let found = name == super::simulated_bmcs::SECRET && looked.load(std::sync::atomic::Ordering::SeqCst);
        found.then(|| PASSWORD.into())
    });
    let providers = Providers::new(ProviderSettings::default(), Arc::new(secrets));
    let mut first = providers.open(Ticket(1), &target(&bmc.entry), soon()).await.unwrap();
    there.store(false, std::sync::atomic::Ordering::SeqCst);
    let error = providers.open(Ticket(2), &target(&bmc.entry), soon()).await.unwrap_err();
    assert_eq!(error.reason, ReasonCode::SecretMissing);
    // The session that is already open keeps working.
    first.read(soon()).await.unwrap();
    first.close().await;
}
