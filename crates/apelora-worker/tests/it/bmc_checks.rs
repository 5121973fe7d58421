//! Tests that the regular BMC checks detect faults before a server fails, and that the same faults block a
//! power-off.

use apelora_fencing::ReasonCode;
use apelora_fencing::proof_kind::ProofKind;
use apelora_fencing::write::RecordOutcome;
use apelora_lab::https::CertificateAuthority;
use apelora_lab::site::{BmcFault, BmcKind, MemberPlan};
use apelora_store::OperatorWriteError;
use apelora_worker::Notice;
use tracing_subscriber::util::SubscriberInitExt as _;

use crate::harness::{Harness, Log, TestWorker, TimeLapse, time_lapse};

const CHECKED: &str = "cluster.bmc.checked";
const POWER_OFF: &str = "cluster.member.power_off";

/// The members with a faulty BMC setup: name, kind of BMC, and the reason code that the check should report.
const MISCONFIGURED: [(&str, BmcKind, ReasonCode); 7] = [
    ("wrong-uuid", BmcKind::Redfish, ReasonCode::UuidMismatch),
    ("swapped-1", BmcKind::Redfish, ReasonCode::UuidMismatch),
    ("swapped-2", BmcKind::Redfish, ReasonCode::UuidMismatch),
    ("password-1", BmcKind::Redfish, ReasonCode::Credential),
    ("password-2", BmcKind::Ipmi, ReasonCode::IpmiAuth),
    ("authority", BmcKind::Redfish, ReasonCode::TlsIssuer),
    ("no-secret", BmcKind::Ipmi, ReasonCode::SecretMissing),
];

/// Creates a site with five correctly configured members, plus the members in [`MISCONFIGURED`].
async fn misconfigured_site() -> Harness {
    let mut harness = Harness::start(|plan| {
        plan.members = ["s1", "s2", "s3", "s4", "s5"].map(|m| MemberPlan::new(m, BmcKind::Ipmi)).to_vec();
        plan.members.extend(MISCONFIGURED.map(|(member, bmc, _)| MemberPlan::new(member, bmc)));
    })
    .await;
    let other = harness.site.bmc_map().with_file_name("other-ca.pem");
    std::fs::write(&other, CertificateAuthority::new("Somebody else").unwrap().pem()).unwrap();
    harness.edit_map(|members| {
        members["wrong-uuid"]["uuid"] = "0d1c0f6e-3b7a-4c02-9a41-0c4de99a1b27".into();
        let first = members["swapped-1"]["address"].take();
        members["swapped-1"]["address"] = members["swapped-2"]["address"].take();
        members["swapped-2"]["address"] = first;
        // Swap the passwords too, so that a failed login does not reveal the swap.
        members["swapped-1"]["secret"] = "APELORA_BMC_SECRET_SWAPPED_2".into();
        members["swapped-2"]["secret"] = "APELORA_BMC_SECRET_SWAPPED_1".into();
        members["authority"]["ca_file"] = other.to_str().unwrap().into();
    });
    for member in ["PASSWORD_1", "PASSWORD_2"] {
        harness.secrets.insert(format!("APELORA_BMC_SECRET_{member}"), "not-the-password".into());
    }
    harness.secrets.remove("APELORA_BMC_SECRET_NO_SECRET");
    harness
}

fn check_gauge(metrics_text: &str, member: &str) -> Option<bool> {
    let prefix = format!("apelora_bmc_check_success{{member=\"{member}\"}} ");
    let line = metrics_text.lines().find(|line| line.starts_with(&prefix))?;
    Some(line.ends_with(" 1"))
}

/// Returns the warnings about a member in the log.
fn warnings<'a>(log: &'a str, member: &str) -> Vec<&'a str> {
    let level = |line: &str| line.contains("WARN") || line.contains("ERROR");
    let prefix = format!("{member}'s BMC");
    log.lines().filter(|line| level(line) && line.contains(&prefix)).collect()
}

#[tokio::test(start_paused = true)]
async fn each_mistake_is_found_before_the_night_and_refuses_in_it() {
    let log = Log::new();
    let _logged = tracing_subscriber::fmt().with_writer(log.clone()).with_ansi(false).set_default();
    let pace = time_lapse(1);
    let harness = misconfigured_site().await;
    // The leader repeats a commit that takes 3 s, and with it the audit row. SQLite commits in real time.
    pace.set(2);
    let mut worker = harness.start_worker(harness.config()).await;
    let all = harness.site.cluster().members().len();
    let status = harness
        .wait_for_status("every BMC was read", |status| {
            status.members.iter().filter(|member| member.check.is_some()).count() == all
        })
        .await;
    let metrics_text = worker.get("/metrics").await.1;
    for member in &status.members {
        let name = member.member.as_str();
        let expected =
            MISCONFIGURED.iter().find(|(mistaken, ..)| *mistaken == name).map(|(.., reason)| *reason);
        let check = member.check.as_ref().unwrap();
        assert_eq!(
            check.reason.map(ReasonCode::as_str),
            expected.map(ReasonCode::as_str),
            "{name}: {}",
            check.detail
        );
        assert_eq!(check_gauge(&metrics_text, name), Some(expected.is_none()), "{name} in\n{metrics_text}");
        let warned = warnings(&log.text(), name).len();
        assert_eq!(warned, usize::from(expected.is_some()), "{name}");
        let row = match expected {
            None => ("success".to_owned(), String::new()),
            Some(reason) => ("failed".to_owned(), reason.as_str().to_owned()),
        };
        assert_eq!(harness.audit_outcomes(name, CHECKED).await, [row], "{name}");
    }
    assert_eq!(harness.power_off_requests(), 0, "a drill sends nothing");

    pace.set(20);
    for (member, _, reason) in MISCONFIGURED {
        crash_and_expect_refusal(&harness, &mut worker, &pace, member, reason).await;
    }
    assert!(
        harness.site.cluster().members().iter().all(|member| harness
            .site
            .cluster()
            .has_power(member)
            .unwrap())
    );
    worker.stop().await;
}

async fn crash_and_expect_refusal(
    harness: &Harness,
    worker: &mut TestWorker,
    pace: &TimeLapse,
    member: &str,
    expected: ReasonCode,
) {
    harness.site.cluster().crash(member).unwrap();
    let is_notice = |kind: &'static str| {
        move |notice: &Notice| notice.kind() == kind && notice.to_string().contains(member)
    };
    // The cluster reveals this fault before the BMC is read.
    let expected = if member == "wrong-uuid" { ReasonCode::HardwareMismatch } else { expected };
    if expected == ReasonCode::HardwareMismatch {
        worker.wait_for("it is not powered off", is_notice("refused")).await;
    } else {
        worker.wait_for("its failure is judged", is_notice("intent")).await;
        pace.set(4);
        let ended = worker.wait_for("its end", is_notice("ended")).await;
        pace.set(20);
        assert!(
            matches!(ended, Notice::PowerOffEnded { outcome: RecordOutcome::Refused, reason, .. } if reason == expected),
            "{member}: {ended:?}"
        );
    }
    let last = harness.audit_outcomes(member, POWER_OFF).await.pop();
    assert_eq!(last, Some(("refused".into(), expected.as_str().into())), "{member}");
    assert_eq!((harness.power_off_requests(), harness.proof(member).await), (0, None), "{member}");
    harness.site.heal(member).unwrap();
    let alive = |notice: &Notice| matches!(notice, Notice::StatusChanged { member: name, status: Some(status) } if name.as_str() == member && status.is_alive());
    worker.wait_for("it is back", alive).await;
}

#[tokio::test(start_paused = true)]
async fn a_bmc_that_contradicts_the_cluster_is_not_believed_before_a_person_clears_it() {
    let log = Log::new();
    let _logged = tracing_subscriber::fmt().with_writer(log.clone()).with_ansi(false).set_default();
    let pace = time_lapse(1);
    let harness = Harness::start(|_| {}).await;
    harness.site.bmc("s3").unwrap().set_fault(Some(&BmcFault::Reads(false)));
    pace.set(20);
    let mut worker = harness.start_worker(harness.config()).await;
    let distrusted = worker.wait_for_kind("distrusted").await;
    assert!(matches!(&distrusted, Notice::Distrusted { member } if member.as_str() == "s3"));
    assert_eq!(check_gauge(&worker.get("/metrics").await.1, "s3"), Some(false));
    assert_eq!(warnings(&log.text(), "s3").len(), 1, "{}", log.text());
    assert_eq!(harness.audit_outcomes("s3", CHECKED).await, [("failed".into(), "distrusted".into())]);
    assert_eq!(harness.audit_outcomes("s3", "cluster.bmc.distrusted").await.len(), 1);
    let reason = |status: &apelora_status::document::StatusDocument| {
        let s3 = status.members.iter().find(|member| member.member.as_str() == "s3").unwrap();
        s3.check.as_ref().and_then(|check| check.reason)
    };
    harness
        .wait_for_status("distrusted", |status| reason(status).map(ReasonCode::as_str) == Some("distrusted"))
        .await;
    let refused = |result| matches!(result, Err(OperatorWriteError::Refused(ReasonCode::Distrusted)));
    assert!(refused(harness.trust("s3").await));

    // The BMC remains distrusted under a new leader.
    worker.stop().await;
    let mut worker = harness.start_worker(harness.config()).await;
    worker.wait_for_kind("elected").await;
    let read = worker.wait_for_kind("bmc_trouble").await;
    assert!(read.to_string().contains("s3's BMC (redfish): This member's BMC is not trusted"), "{read}");
    assert_eq!(check_gauge(&worker.get("/metrics").await.1, "s3"), Some(false));
    assert!(refused(harness.trust("s3").await));

    // The server fails, but an Off from its distrusted BMC proves nothing.
    harness.site.cluster().crash("s3").unwrap();
    let refusal = worker
        .wait_for("the refusal", |notice| matches!(notice, Notice::PowerOffRefused { reasons, .. } if reasons.contains(&ReasonCode::Distrusted)))
        .await;
    assert!(refusal.to_string().starts_with("s3 is not powered off: "), "{refusal}");
    let last = harness.audit_outcomes("s3", POWER_OFF).await.pop();
    assert_eq!(last, Some(("refused".into(), "distrusted".into())));
    tokio::time::sleep(std::time::Duration::from_secs(150)).await;
    assert_eq!((harness.power_off_requests(), harness.proof("s3").await), (0, None));

    // After the repair and `bmc trust`, the next failure is handled.
    harness.site.heal("s3").unwrap();
    harness.wait_for_status("read again", |status| reason(status).is_none()).await;
    let written = async {
        while !matches!(harness.audit_outcomes("s3", CHECKED).await.last(), Some((outcome, _)) if outcome == "success")
        {
            tokio::time::sleep(std::time::Duration::from_secs(1)).await;
        }
    };
    tokio::time::timeout(std::time::Duration::from_secs(300), written).await.expect("a good reading");
    assert!(harness.trust("s3").await.unwrap());
    let is_healthy = |status: &apelora_status::document::StatusDocument| {
        let s3 = status.members.iter().find(|member| member.member.as_str() == "s3");
        s3.is_some_and(|s3| s3.condition.code() == "healthy")
    };
    harness.wait_for_status("booted and trusted", is_healthy).await;
    harness.site.cluster().crash("s3").unwrap();
    worker.wait_for_kind("intent").await;
    pace.set(4);
    worker.wait_for_kind("fenced").await;
    assert_eq!((harness.power_off_requests(), harness.proof("s3").await), (1, Some(ProofKind::PowerOff)));
    worker.stop().await;
}

#[tokio::test(start_paused = true)]
async fn the_status_shows_a_read_only_account_and_an_unverified_role() {
    let pace = time_lapse(1);
    let harness = Harness::start(|plan| {
        plan.members = ["s1", "s2", "s3"].map(|m| MemberPlan::new(m, BmcKind::Redfish)).to_vec();
    })
    .await;
    let mut user = serde_json::Value::Null;
    harness.edit_map(|members| user = members["s2"]["user"].clone());
    for (member, status) in [("s2", 200), ("s3", 403)] {
        let account = serde_json::json!({"UserName": user, "RoleId": "ReadOnly"});
        let bmc = harness.site.bmc(member).unwrap().redfish().unwrap();
        bmc.set_resource("/redfish/v1/AccountService/Accounts/1", status, account);
    }
    pace.set(20);
    let worker = harness.start_worker(harness.config()).await;
    let status = harness
        .wait_for_status("every BMC was read", |status| {
            status.members.iter().filter(|member| member.check.is_some()).count() == 3
        })
        .await;
    let metrics_text = worker.get("/metrics").await.1;
    let expected = [(None, "reads On"), (Some("http_auth"), "the role ReadOnly"), (None, "not verified")];
    for (member, (reason, words)) in status.members.iter().zip(expected) {
        let check = member.check.as_ref().unwrap();
        assert_eq!(check.reason.map(ReasonCode::as_str), reason, "{check:?}");
        assert!(check.detail.contains(words), "{check:?}");
        assert_eq!(check_gauge(&metrics_text, member.member.as_str()), Some(reason.is_none()));
    }
    worker.stop().await;
}

#[tokio::test(start_paused = true)]
async fn the_leader_reports_when_the_certificate_of_a_bmc_ends() {
    let pace = time_lapse(1);
    let kinds = [("s1", BmcKind::Ipmi), ("s2", BmcKind::Redfish), ("s3", BmcKind::Ipmi)];
    let harness =
        Harness::start(|plan| plan.members = kinds.map(|(name, bmc)| MemberPlan::new(name, bmc)).to_vec())
            .await;
    pace.set(4);
    let _worker = harness.start_worker(harness.config()).await;
    let mut names = Vec::new();
    for _ in 0..300 {
        let reports = harness.store.worker_reports().await.unwrap();
        names
            .extend(reports.into_iter().flat_map(|(_, report)| report.upkeep.certificates).map(|it| it.name));
        if !names.is_empty() {
            break;
        }
        tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    }
    assert_eq!(names, ["s2"]);
}
