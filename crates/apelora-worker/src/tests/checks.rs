//! Tests of `apelora bmc check` with good and faulty BMCs.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use apelora_fencing::bmc_map::{BmcMap, SecretName};
use apelora_fencing::identity::ByteOrder;
use apelora_fencing::proof::PowerState;
use apelora_fencing::{MemberName, ReasonCode};
use apelora_lab::redfish::{CertificatePlan, Personality, RedfishBmc, TlsIdentity, Validity};
use apelora_lab::{ipmi, redfish};
use apelora_leader::event::SessionMode;
use apelora_status::text::ReasonText as _;
use secrecy::SecretString;
use serde_json::{Value, json};
use time::OffsetDateTime;
use time::macros::datetime;

use super::simulated_bmcs::{
    BmcFactory, OTHER_UUID, PASSWORD, Redfish, SECRET, USER, UUID, account, ipmi, map_of, providers,
    providers_with, serve_ipmi, target, target_in, with_key, without_key,
};
use crate::bmc_check::{CONCURRENT_CHECKS, CheckRow, NotMapped, check_all, check_target, targets};
use crate::secret::{SecretError, SecretSource};
use crate::{ProviderSettings, Providers};

const NOW: OffsetDateTime = datetime!(2026-11-30 9:00 UTC);
const CHECK_TIMEOUT: Duration = Duration::from_secs(20);

/// Runs [`check_all`] on the result of [`targets`].
pub(super) async fn check(
    providers: &Providers,
    map: &BmcMap,
    selected: &[MemberName],
    timeout: Duration,
    now: OffsetDateTime,
) -> Result<Vec<CheckRow>, NotMapped> {
    Ok(check_all(providers, targets(map, selected)?, timeout, now, || ()).await)
}

pub(super) async fn row(entry: &Value) -> CheckRow {
    let by = tokio::time::Instant::now() + CHECK_TIMEOUT;
    let row = check_target(&providers(), &target_in(SessionMode::Check, entry), by, NOW).await;
    let json = serde_json::to_string(&row).unwrap();
    assert_eq!(serde_json::from_str::<CheckRow>(&json).unwrap(), row);
    assert!(!json.contains(PASSWORD) && !json.contains("\"user\""), "{json}");
    row
}

pub(super) fn assert_failure(row: &CheckRow, reason: ReasonCode, expected: &str) {
    let failure = row.failure.as_ref().unwrap();
    assert_eq!(failure.reason, reason, "{row:?}");
    assert!(failure.detail.contains(expected), "{failure:?}");
    let remedy = reason.remedy().replace("MEMBER", row.member.as_str());
    assert_eq!((&*failure.sentence, failure.remedy.as_str()), (reason.sentence(), remedy.as_str()));
    assert!(!row.passed());
}

#[tokio::test]
async fn a_good_redfish_bmc() {
    let factory = BmcFactory::new();
    let bmc = factory.redfish().await;
    let row = row(&bmc.entry).await;
    assert!(row.passed() && row.advice.is_empty(), "{row:?}");
    assert_eq!((row.provider.as_str(), row.vendor.as_deref()), ("redfish", Some("Dell")));
    assert_eq!(row.system.as_deref(), Some("/redfish/v1/Systems/System.Embedded.1"));
    assert!(row.reported.as_ref().unwrap().eq_ignore_ascii_case(UUID));
    assert_eq!((row.byte_order, row.power), (Some(ByteOrder::Rfc4122), Some(PowerState::On)));
    let certificate = row.certificate.unwrap();
    assert_eq!((certificate.sha256.len(), certificate.pinned), (95, false));
    assert_eq!(certificate.not_after.as_deref(), Some("2120-01-01T00:00:00+00:00"));
    assert_eq!(certificate.days_left, Some(33_998));
    assert!(row.round_trip_ms.is_some() && row.suite.is_none());
    // The system, the manager, the list of accounts, the account, the system again, the chassis, and the manager's model.
    assert_eq!((bmc.bmc().resets(), bmc.server.stats().requests()), (0, 7));
}

#[tokio::test]
async fn a_good_ipmi_bmc() {
    for (suites, order, matched) in [
        (&[ipmi::Suite::Seventeen][..], ipmi::ByteOrder::Smbios, ByteOrder::Smbios),
        (&[ipmi::Suite::Three], ipmi::ByteOrder::Ipmi, ByteOrder::Reversed),
        (&[ipmi::Suite::Seventeen], ipmi::ByteOrder::Rfc4122, ByteOrder::Rfc4122),
    ] {
        let bmc = ipmi::IpmiBmc::new(super::simulated_bmcs::UUID_BYTES, account(), [7; 32]);
        let bmc = serve_ipmi(bmc.with_suites(suites).with_byte_order(order)).await;
        let row = row(&bmc.entry).await;
        assert!(row.passed(), "{row:?}");
        assert_eq!((row.byte_order, row.privilege.as_deref()), (Some(matched), Some("operator")));
        let (suite, advice) =
            if suites == [ipmi::Suite::Three] { (3, "refused cipher suite 17") } else { (17, "pin") };
        assert_eq!(row.suite, Some(suite));
        assert!(row.advice[0].contains(advice), "{:?}", row.advice);
        assert_eq!((bmc.bmc.power_offs(), bmc.bmc.sessions()), (0, 0));
        let pinned = super::checks::row(&with_key(&bmc.entry, "cipher_suites", vec![suite])).await;
        assert!(pinned.passed() && pinned.advice.is_empty(), "{pinned:?}");
    }
}

#[tokio::test]
async fn what_would_stop_a_power_off_is_found_without_one() {
    let factory = BmcFactory::new();
    let bmc = factory.redfish().await;
    let uuid_not_here = with_key(&bmc.entry, "uuid", OTHER_UUID);
    let swapped = with_key(&bmc.entry, "uuid", "6e0f1c5d-7a3b-024c-9a41-0c4de99a1b27");
    assert_failure(&row(&uuid_not_here).await, ReasonCode::UuidMismatch, UUID);
    assert_failure(
        &row(&without_key(&uuid_not_here, "system")).await,
        ReasonCode::UuidMismatch,
        "none of the BMC's systems",
    );
    assert_failure(&row(&swapped).await, ReasonCode::UuidMismatch, &format!("configure {UUID}"));
    assert_failure(
        &row(&with_key(&bmc.entry, "system", "/redfish/v1/Systems/7")).await,
        ReasonCode::HttpStatus,
        "404",
    );
    assert_failure(
        &row(&with_key(&bmc.entry, "ca_file", "/nowhere/ca.pem")).await,
        ReasonCode::TlsCaFile,
        "/nowhere/ca.pem",
    );
    let nobody = row(&with_key(&bmc.entry, "user", "nobody")).await;
    assert_failure(&nobody, ReasonCode::Credential, "Operator role");
    let by_uuid = row(&without_key(&bmc.entry, "system")).await;
    assert!(by_uuid.passed() && by_uuid.advice[0].contains("\"/redfish/v1/Systems/System.Embedded.1\""));
    for (fault, reason, text) in [
        (
            redfish::RedfishFault::Target("/redfish/v1/other".to_owned()),
            ReasonCode::TargetForeign,
            "never used",
        ),
        (
            redfish::RedfishFault::Redirect("https://192.0.2.1/".to_owned()),
            ReasonCode::Redirect,
            "never followed",
        ),
        (redfish::RedfishFault::HeaderBomb, ReasonCode::BodyTooLarge, "larger than"),
    ] {
        bmc.bmc().set_fault(Some(fault));
        assert_failure(&row(&bmc.entry).await, reason, text);
    }
    assert_eq!(bmc.bmc().resets(), 0);

    for (fault, reason, text) in [
        (ipmi::IpmiFault::ControlFault, ReasonCode::PowerFault, "power control fault"),
        (ipmi::IpmiFault::Impostor(*b"0123456789abcdef"), ReasonCode::UuidMismatch, "the map says"),
        (ipmi::IpmiFault::NoGuid, ReasonCode::UuidMissing, "no system GUID"),
        (ipmi::IpmiFault::RefusesSuites(0x11), ReasonCode::CipherSuite, "refuses cipher suite 3"),
        (ipmi::IpmiFault::OffersSuiteZero, ReasonCode::CipherSuite, "answered cipher suite 0"),
    ] {
        let bmc = ipmi().await;
        bmc.bmc.set_fault(Some(fault));
        let row = row(&bmc.entry).await;
        assert_failure(&row, reason, text);
        assert!(row.power.is_none() || reason == ReasonCode::PowerFault, "a stranger's power is not read");
        assert_eq!(bmc.bmc.power_offs(), 0);
    }
}

#[tokio::test]
async fn certificates_are_judged_and_their_end_is_told() {
    let factory = BmcFactory::new();
    let good = CertificatePlan::for_address([127, 0, 0, 1].into());
    let bmc = || RedfishBmc::new(Personality::Dell, USER, PASSWORD);
    for (plan, reason) in [
        (CertificatePlan { validity: Validity::Expired, ..good.clone() }, ReasonCode::TlsExpired),
        (CertificatePlan { validity: Validity::NotYetValid, ..good.clone() }, ReasonCode::TlsNotYetValid),
        (CertificatePlan::for_address([192, 0, 2, 1].into()), ReasonCode::TlsName),
        (CertificatePlan { is_authority: true, ..good.clone() }, ReasonCode::TlsIssuer),
    ] {
        let served = factory.serve(bmc(), "/redfish/v1/Systems/1", &plan).await;
        assert_failure(&row(&served.entry).await, reason, "certificate");
        assert_eq!(served.server.stats().requests(), 0, "no credential left");
    }
    let stranger = BmcFactory::with_authority("Another authority").redfish().await;
    let entry = with_key(&stranger.entry, "ca_file", factory.redfish().await.entry["ca_file"].clone());
    assert_failure(&row(&entry).await, ReasonCode::TlsIssuer, "trusted authority");

    let served = factory.redfish().await;
    let by = tokio::time::Instant::now() + CHECK_TIMEOUT;
    let near = check_target(&providers(), &target(&served.entry), by, datetime!(2119-12-20 0:00 UTC)).await;
    assert!(near.passed() && near.advice[0].contains("expires in 12 days"), "{near:?}");
}

/// Starts a simulated Dell BMC with the given UUID and certificate. Also returns a map entry that pins the
/// certificate.
async fn pinned_bmc(factory: &BmcFactory, uuid: &str, identity: &TlsIdentity) -> (Redfish, Value) {
    let bmc = RedfishBmc::new(Personality::Dell, USER, PASSWORD);
    bmc.set_uuid(0, uuid);
    let path = bmc.path(0).unwrap();
    let served = factory.serve_as(bmc, &path, identity).await;
    let entry = with_key(&without_key(&served.entry, "ca_file"), "certificate_sha256", identity.sha256());
    let entry = with_key(&entry, "uuid", uuid);
    (served, entry)
}

#[tokio::test]
async fn two_pinned_bmcs_with_one_key_are_refused() {
    let factory = BmcFactory::new();
    let plan = CertificatePlan::factory();
    let first = TlsIdentity::self_signed(&plan).unwrap();
    for (second, reason) in [
        (TlsIdentity::self_signed(&plan).unwrap(), None),
        (first.with_same_key(&plan).unwrap(), Some(ReasonCode::TlsSharedKey)),
    ] {
        let (one, two) =
            (pinned_bmc(&factory, UUID, &first).await, pinned_bmc(&factory, OTHER_UUID, &second).await);
        let map = map_of([("s1", one.1), ("s2", two.1)]);
        let rows = check(&providers(), &map, &[], CHECK_TIMEOUT, NOW).await.unwrap();
        let found: Vec<_> =
            rows.iter().map(|row| row.failure.as_ref().map(|failure| failure.reason)).collect();
        assert_eq!(found, [reason, reason], "{rows:?}");
        // The dates of a pinned certificate do not matter, so there is no advice about them.
        assert!(rows.iter().all(|row| row.advice.is_empty()), "{rows:?}");
    }
}

#[tokio::test]
async fn members_are_checked_by_name_or_all_of_them() {
    let mut bmcs = Vec::new();
    for n in 0..12 {
        let mut uuid = super::simulated_bmcs::UUID_BYTES;
        uuid[15] = n;
        let bmc = serve_ipmi(ipmi::IpmiBmc::new(uuid, account(), [n; 32])).await;
        let entry = with_key(&bmc.entry, "uuid", uuid::Uuid::from_bytes(uuid).to_string());
        bmcs.push((format!("s{n:02}"), entry, bmc));
    }
    let map = map_of(bmcs.iter().map(|(name, entry, _)| (name.as_str(), entry.clone())));
    let rows = check(&providers(), &map, &[], CHECK_TIMEOUT, NOW).await.unwrap();
    assert_eq!(rows.len(), 12);
    assert!(rows.iter().all(CheckRow::passed) && rows.is_sorted_by_key(|row| row.member.clone()));
    let one = check(&providers(), &map, &["s03".into()], CHECK_TIMEOUT, NOW).await.unwrap();
    assert_eq!(one.iter().map(|row| row.member.as_str()).collect::<Vec<_>>(), ["s03"]);
    let missing =
        check(&providers(), &map, &["s03".into(), "s99".into()], CHECK_TIMEOUT, NOW).await.unwrap_err();
    assert!(missing.to_string().contains("does not name s99"), "{missing}");
    assert!(bmcs.iter().all(|(_, _, bmc)| bmc.bmc.power_offs() == 0));
}

/// A secret source that counts its lookups. Opening a BMC session causes one lookup.
#[derive(Default)]
struct CountingSecrets(AtomicUsize);

impl SecretSource for CountingSecrets {
    fn reveal(&self, _name: &SecretName) -> Result<SecretString, SecretError> {
        self.0.fetch_add(1, Ordering::SeqCst);
        Ok(PASSWORD.into())
    }
}

#[tokio::test]
async fn eight_are_checked_at_once_and_each_within_its_time() {
    let factory = BmcFactory::new();
    let slow = factory.redfish().await;
    slow.bmc().set_fault(Some(redfish::RedfishFault::Slow(Duration::from_secs(600))));
    let entries: Vec<_> = (0..12)
        .map(|n| {
            let uuid = uuid::Uuid::from_u128(0x5d1c_0f6e_3b7a_4c02_9a41_0000_0000_0000 + n).to_string();
            let entry = with_key(&slow.entry, "system", format!("/redfish/v1/Systems/{n}"));
            (format!("s{n:02}"), with_key(&entry, "uuid", uuid))
        })
        .collect();
    let map = map_of(entries.iter().map(|(name, entry)| (name.as_str(), entry.clone())));
    let counting = Arc::new(CountingSecrets::default());
    let providers = Providers::new(ProviderSettings::default(), counting.clone());
    let all = check(&providers, &map, &[], Duration::from_secs(600), NOW);
    let enough = async {
        while slow.server.stats().requests() < CONCURRENT_CHECKS as u64 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        // Yield long enough for a ninth session to open if the concurrency limit were broken.
        for _ in 0..1000 {
            tokio::task::yield_now().await;
        }
    };
    tokio::select! {
        rows = all => panic!("{rows:?}"),
        () = enough => {}
    }
    assert_eq!(counting.0.load(Ordering::SeqCst), CONCURRENT_CHECKS);

    let rows = check(&providers, &map, &["s01".into()], Duration::from_millis(200), NOW).await.unwrap();
    assert_failure(&rows[0], ReasonCode::Deadline, "");
    assert_eq!(slow.bmc().resets(), 0);
}

/// Runs the BMC check against each kind of simulated Redfish BMC.
#[tokio::test]
async fn each_redfish_personality_passes_the_check() {
    let factory = BmcFactory::new();
    let plan = CertificatePlan::for_address([127, 0, 0, 1].into());
    let mut vendors = Vec::new();
    for personality in Personality::ALL {
        let bmc = RedfishBmc::new(personality, USER, PASSWORD);
        bmc.set_uuid(0, UUID);
        bmc.set_power(0, redfish::RedfishPower::On);
        let path = bmc.path(0).unwrap();
        let served = factory.serve(bmc, &path, &plan).await;
        let row = row(&served.entry).await;
        assert!(row.passed() && row.unverified.is_empty(), "{personality:?}: {row:?}");
        assert_eq!(row.power, Some(PowerState::On), "{personality:?}");
        assert_eq!(served.server.handler().resets(), 0, "{personality:?}");
        vendors.extend(row.vendor);
    }
    assert_eq!(vendors, ["Dell", "HPE", "Supermicro", "Cisco", "NVIDIA", "HPE Cray"]);
}

#[tokio::test]
async fn a_secret_that_is_missing_and_a_lab_that_is_not_allowed_are_told() {
    let bmc = ipmi().await;
    let by = tokio::time::Instant::now() + CHECK_TIMEOUT;
    let none = check_target(&providers_with(&[]), &target(&bmc.entry), by, NOW).await;
    assert_failure(&none, ReasonCode::SecretMissing, SECRET);
    let providers = providers_with(&[(SECRET, "123456789012345678901")]);
    let long = check_target(&providers, &target(&bmc.entry), by, NOW).await;
    assert_failure(
        &long,
        ReasonCode::SecretMissing,
        "APELORA_BMC_SECRET_S1: the BMC password is 21 bytes long",
    );
    let lab = row(&json!({"provider": "lima", "address": "apelora-s1"})).await;
    assert_failure(&lab, ReasonCode::LabNotAllowed, "APELORA_BMC_ALLOW_LAB");
}

#[tokio::test]
async fn the_limit_of_a_reading_applies_and_slowness_is_reported() {
    let factory = BmcFactory::new();
    let bmc = factory.redfish().await;
    let mut providers = providers();
    let check = async |providers: &Providers| {
        let by = tokio::time::Instant::now() + Duration::from_secs(600);
        check_target(providers, &target(&bmc.entry), by, NOW).await
    };
    bmc.bmc().set_fault(Some(redfish::RedfishFault::Slow(Duration::from_millis(1100))));
    providers.limits.read_deadline = Duration::from_secs(7);
    let slow = check(&providers).await;
    assert!(slow.passed() && slow.advice[0].contains("of the 7 s that the worker allows"), "{slow:?}");
    providers.limits.read_deadline = Duration::from_millis(50);
    assert_failure(&check(&providers).await, ReasonCode::Deadline, "");
}
