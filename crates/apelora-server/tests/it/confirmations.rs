//! Tests operator confirmations over HTTP: that a member is off, that it is hung, or that its BMC can be
//! trusted again.

use std::time::Duration;

use apelora_fencing::ReasonCode;
use apelora_fencing::proof::PowerState;
use apelora_fencing::stored_rows::BootSign;
use apelora_fencing::write::{CheckFinding, ObservedMember, OnlineDetails, Write};
use apelora_status::document::PowerStatus;
use apelora_status::text::ReasonText as _;
use serde_json::{Value, json};

use crate::client;
use crate::fake_worker::{FakeWorker, report};
use crate::lab::Lab;
use crate::members::{MEMBERS, ONE_OFFLINE, find_member, seed_cluster};

fn confirm(incarnation: u64) -> Value {
    json!({"member": "s2", "incarnation": incarnation, "reason": "both power cables pulled"})
}

on_every_engine!(
    #[tokio::test]
    async fn a_persons_word_is_taken_once_it_is_whole(engine: &str, lab: Lab) {
        let worker = seed_cluster(&lab).await;
        let path = format!("{MEMBERS}/s2/confirm-off");
        for (body, words) in [
            (json!(null), "must be a JSON object"),
            (json!([]), "must be a JSON object"),
            (json!({}), "Missing mandatory parameter: member"),
            (json!({"member": 7}), "Expected a string for member"),
            (json!({"member": "s3", "incarnation": 1, "reason": "r"}), "names member s3"),
            (json!({"member": "S2", "incarnation": 1, "reason": "r"}), "names member S2"),
            (json!({"member": "s2", "reason": "r"}), "Missing mandatory parameter: incarnation"),
            (json!({"member": "s2", "incarnation": "1", "reason": "r"}), "a whole number"),
            (json!({"member": "s2", "incarnation": -1, "reason": "r"}), "a whole number"),
            (json!({"member": "s2", "incarnation": 1.5, "reason": "r"}), "a whole number"),
            (json!({"member": "s2", "incarnation": u64::MAX, "reason": "r"}), "a whole number"),
            (json!({"member": "s2", "incarnation": 1}), "Missing mandatory parameter: reason"),
            (json!({"member": "s2", "incarnation": 1, "reason": null}), "Expected a string for reason"),
            (json!({"member": "s2", "incarnation": 1, "reason": " \n"}), "say how you know"),
            (json!({"member": "s2", "incarnation": 1, "reason": "\u{200b}\u{202e}."}), "say how you know"),
            (json!({"member": "s".repeat(256), "incarnation": 1, "reason": "r"}), "has 1 to 255 characters"),
            (json!({"member": "s2", "incarnation": 1, "reason": "r".repeat(4_097)}), "at most 4096"),
            (json!({"member": "s2", "incarnation": 1, "reason": "a\0b"}), "U+0000"),
            (
                json!({"member": "s2", "incarnation": 1, "reason": "r", "force": true}),
                "Unexpected field in the body: force",
            ),
        ] {
            let fault = lab.call("POST", &path, Some(body.clone())).await.expect(400).fault();
            assert!(fault.contains(words), "{engine} {body}: {fault}");
        }
        lab.call("POST", &format!("{path}?force=1"), Some(confirm(1))).await.expect(400);
        lab.call("POST", &path, None).await.expect(400);

        // A confirmation is refused for a wrong incarnation, and for a member that is Online.
        let fault = lab.call("POST", &path, Some(confirm(7))).await.expect(409).fault();
        assert!(fault.starts_with("back_online: ") && fault.contains("incarnation 7"), "{engine} {fault}");
        let online = json!({"member": "s1", "incarnation": 1, "reason": "r"});
        let fault =
            lab.call("POST", &format!("{MEMBERS}/s1/confirm-off"), Some(online)).await.expect(409).fault();
        assert!(fault.starts_with("seen_online: "), "{engine} {fault}");
        assert!(fault.contains(ReasonCode::SeenOnline.remedy()), "{fault}");
        let unknown = json!({"member": "s9", "incarnation": 0, "reason": "r"});
        lab.call("POST", &format!("{MEMBERS}/s9/confirm-off"), Some(unknown)).await.expect(404);
        assert_eq!(
            lab.get("/apelora/v1/audit?member=s2&action=cluster.member.confirmed_off").await["audit"],
            json!([])
        );

        let taken = lab.call("POST", &path, Some(confirm(1))).await.expect(200).json();
        assert_eq!((&taken["proof"], &taken["incarnation"]), (&json!("person"), &json!(1)), "{engine}");
        assert!(
            taken["warnings"][0].as_str().unwrap().contains("no node is bound to member s2"),
            "{engine} {taken}"
        );
        let detail = lab.get(&format!("{MEMBERS}/s2")).await;
        assert_eq!(
            (&detail["member"]["fenced"], &detail["member"]["proof"]["kind"]),
            (&json!(true), &json!("person"))
        );
        assert_eq!(detail["proofs"][0]["kind"], "person", "{engine} {detail}");
        let rows = lab.get("/apelora/v1/audit?member=s2&action=cluster.member.confirmed_off").await;
        let row = &rows["audit"][0];
        assert_eq!((&row["user"], &row["scope"]), (&json!("noauth"), &json!("system")), "{engine} {row}");
        assert!(row.to_string().contains("both power cables pulled"), "{engine} {row}");
        let metrics = client::send(lab.address, "GET", "/metrics", &[], None).await.expect(200).body;
        for line in [
            "apelora_cluster_members_fenced 1",
            "apelora_cluster_members_unproven 0",
            "apelora_cluster_leader 1",
        ] {
            assert!(metrics.contains(&format!("{line}\n")), "{engine} {line} in {metrics}");
        }
        // The member comes back. This ends the proof, and confirmations for the old incarnation are refused.
        worker.observe(&["s2"], &ObservedMember::Online(OnlineDetails::default())).await;
        worker.observe(&["s2"], &ObservedMember::Away(None)).await;
        assert_eq!(find_member(&lab.get(MEMBERS).await, "s2")["fenced"], false, "{engine}");
        let fault = lab.call("POST", &path, Some(confirm(1))).await.expect(409).fault();
        assert!(fault.starts_with("back_online: "), "{engine} {fault}");
        lab.call("POST", &path, Some(confirm(2))).await.expect(200);
    }
);

on_every_engine!(
    #[tokio::test]
    async fn a_word_that_the_bmc_contradicts_needs_a_flag(engine: &str, lab: Lab) {
        let worker = seed_cluster(&lab).await;
        let path = format!("{MEMBERS}/s2/confirm-off");
        let mut told = report(&ONE_OFFLINE);
        for member in &mut told.members {
            member.power = Some(PowerStatus { age_ms: 4_000, state: PowerState::On });
        }
        worker.publish(&told).await;
        assert_eq!(find_member(&lab.get(MEMBERS).await, "s2")["power"]["state"], "On", "{engine}");
        let fault = lab.call("POST", &path, Some(confirm(1))).await.expect(409).fault();
        for part in [
            "reads_on: ",
            "its BMC read On 4 s ago",
            "s2: being fenced (BMC power-off). No confirmation is needed.",
            "although_it_reads_on",
            "--although-it-reads-on",
        ] {
            assert!(fault.contains(part), "{engine} {part} in {fault}");
        }
        // If there are several problems, the error names the one that `although_it_reads_on` cannot override.
        let fault = lab.call("POST", &path, Some(confirm(7))).await.expect(409).fault();
        assert!(fault.starts_with("back_online: "), "{engine} {fault}");
        let online = json!({"member": "s1", "incarnation": 1, "reason": "r"});
        let fault =
            lab.call("POST", &format!("{MEMBERS}/s1/confirm-off"), Some(online)).await.expect(409).fault();
        assert!(fault.starts_with("seen_online: "), "{engine} {fault}");
        let mut word = confirm(1);
        for (value, status) in [(json!("yes"), 400), (json!(false), 409), (json!(true), 200)] {
            word["although_it_reads_on"] = value;
            let answer = lab.call("POST", &path, Some(word.clone())).await;
            assert_eq!(answer.status, status, "{engine} {word} {}", answer.body);
        }
        // The condition changes before a worker has read the confirmation.
        let condition = find_member(&lab.get(MEMBERS).await, "s2")["condition"].clone();
        assert_eq!((&condition["state"], &condition["needs_person"]), (&json!("proven_off"), &json!(false)));
        let sentence = condition["sentence"].as_str().unwrap();
        assert!(sentence.starts_with("fenced (confirmed manually) "), "{engine} {sentence}");
    }
);

#[tokio::test]
async fn a_bmc_that_reads_off_or_cannot_be_read_contradicts_nobody() {
    for power in [None, Some("Off"), Some("Unknown")] {
        let lab = Lab::sqlite().await;
        let worker = seed_cluster(&lab).await;
        let mut told = report(&ONE_OFFLINE);
        told.members[1].power = power.map(|state| PowerStatus { age_ms: 0, state: state.parse().unwrap() });
        worker.publish(&told).await;
        lab.call("POST", &format!("{MEMBERS}/s2/confirm-off"), Some(confirm(1))).await.expect(200);
    }
}

on_every_engine!(
    #[tokio::test]
    async fn a_person_ends_a_boot(engine: &str, lab: Lab) {
        let worker = seed_cluster(&lab).await;
        let path = format!("{MEMBERS}/s2/end-boot");
        let body = || Some(json!({"reason": "it hangs in its firmware"}));
        let done = lab.call("POST", &path, body()).await.expect(200).json();
        assert_eq!(done, json!({"member": "s2", "was_booting": false}), "{engine}");
        worker.write(Write::BootSigns(vec![("s2".into(), BootSign::PowerCameBack)])).await;
        let fault = lab.call("POST", &path, Some(json!({"reason": " "}))).await.expect(400).fault();
        assert!(fault.contains("say how you know"), "{engine} {fault}");
        lab.call("POST", &format!("{MEMBERS}/s9/end-boot"), body()).await.expect(404);
        let done = lab.call("POST", &path, body()).await.expect(200).json();
        assert_eq!(done, json!({"member": "s2", "was_booting": true}), "{engine}");
        let rows = lab.get("/apelora/v1/audit?action=cluster.member.boot_ended").await;
        assert_eq!(rows["audit"].as_array().unwrap().len(), 1, "{engine} {rows}");
        assert!(rows["audit"][0].to_string().contains("it hangs in its firmware"), "{engine} {rows}");
    }
);

#[tokio::test]
async fn a_word_comes_from_a_program_and_means_one_thing() {
    const JSON: (&str, &str) = ("Content-Type", "application/json");
    let lab = Lab::sqlite().await;
    let lab_address = lab.address;
    let worker = seed_cluster(&lab).await;
    worker.record_check("s1", CheckFinding::Contradiction).await;
    worker.record_check("s1", CheckFinding::Good).await;
    for (path, word) in [
        (format!("{MEMBERS}/s2/confirm-off"), confirm(1).to_string()),
        (format!("{MEMBERS}/s1/trust"), json!({"reason": "r"}).to_string()),
        (format!("{MEMBERS}/s2/end-boot"), json!({"reason": "r"}).to_string()),
    ] {
        let send = |headers: Vec<(&'static str, &'static str)>, body: String| {
            let path = path.clone();
            async move { client::send(lab_address, "POST", &path, &headers, Some(body.as_bytes())).await }
        };
        // Browsers send these content types cross-site without a CORS preflight.
        for kind in [
            "text/plain",
            "text/plain;application/json",
            "multipart/form-data",
            "application/x-www-form-urlencoded",
        ] {
            let fault = send(vec![("Content-Type", kind)], word.clone()).await.expect(415).fault();
            assert!(fault.contains("application/json"), "{kind}: {fault}");
        }
        send(vec![], word.clone()).await.expect(415);
        // With DNS rebinding, the browser treats the request as same-origin. Only `Origin` reveals the
        // attack.
        send(vec![JSON, ("Origin", "http://elsewhere.example:6385")], word.clone()).await.expect(403);
        let twice = word.replacen('{', r#"{"reason": "another", "#, 1);
        let fault = send(vec![JSON], twice).await.expect(400).fault();
        assert!(fault.contains("reason is given twice"), "{fault}");
    }
    assert_eq!(lab.get("/apelora/v1/audit?action=cluster.member.confirmed_off").await["audit"], json!([]));
    assert_eq!(find_member(&lab.get(MEMBERS).await, "s1")["distrusted"], true);
    let path = format!("{MEMBERS}/s2/confirm-off");
    let kind = [("Content-Type", "Application/JSON; charset=utf-8")];
    client::send(lab.address, "POST", &path, &kind, Some(confirm(1).to_string().as_bytes()))
        .await
        .expect(200);
}

#[tokio::test]
async fn a_word_counts_while_no_worker_leads() {
    let lab = Lab::sqlite().await;
    let first = seed_cluster(&lab).await;
    first.resign().await;
    lab.store.shift_clock(Duration::from_secs(3_600));
    lab.call("POST", &format!("{MEMBERS}/s2/confirm-off"), Some(confirm(1))).await.expect(200);
    let _next = FakeWorker::start(&lab.store).await;
    assert_eq!(find_member(&lab.get(MEMBERS).await, "s2")["fenced"], true);
}

on_every_engine!(
    #[tokio::test]
    async fn a_distrusted_bmc_is_trusted_again_by_a_person_when_it_stopped_contradicting(
        engine: &str,
        lab: Lab,
    ) {
        let worker = seed_cluster(&lab).await;
        let path = format!("{MEMBERS}/s1/trust");
        for (body, words) in [
            (json!({}), "Missing mandatory parameter: reason"),
            (json!({"reason": ""}), "say how you know"),
            (json!({"reason": "r", "member": "s1"}), "Unexpected field"),
        ] {
            let fault = lab.call("POST", &path, Some(body)).await.expect(400).fault();
            assert!(fault.contains(words), "{engine} {fault}");
        }
        let body = || Some(json!({"reason": "cables were swapped"}));
        lab.call("POST", &format!("{MEMBERS}/s9/trust"), body()).await.expect(404);
        worker.record_check("s1", CheckFinding::Contradiction).await;
        assert_eq!(find_member(&lab.get(MEMBERS).await, "s1")["distrusted"], true, "{engine}");
        let metrics = client::send(lab.address, "GET", "/metrics", &[], None).await.expect(200).body;
        assert!(metrics.contains("apelora_cluster_members_distrusted 1\n"), "{engine}");
        let fault = lab.call("POST", &path, body()).await.expect(409).fault();
        assert!(fault.contains("stays distrusted"), "{engine} {fault}");
        assert_eq!(find_member(&lab.get(MEMBERS).await, "s1")["distrusted"], true, "{engine}");
        worker.record_check("s1", CheckFinding::Good).await;
        let done = lab.call("POST", &path, body()).await.expect(200).json();
        assert_eq!(done, json!({"member": "s1", "was_distrusted": true}), "{engine}");
        assert_eq!(find_member(&lab.get(MEMBERS).await, "s1")["distrusted"], false, "{engine}");
        let rows = lab.get("/apelora/v1/audit?action=cluster.bmc.trusted").await;
        assert_eq!(rows["audit"][0]["user"], "noauth", "{engine} {rows}");
        assert!(rows["audit"][0].to_string().contains("cables were swapped"), "{engine} {rows}");
    }
);

on_every_engine!(
    #[tokio::test]
    async fn a_clean_shutdown_is_held_and_raises_no_alert(engine: &str, lab: Lab) {
        let _worker = seed_cluster(&lab).await;
        let unproven = async || {
            let metrics = client::send(lab.address, "GET", "/metrics", &[], None).await.expect(200).body;
            assert!(metrics.contains("apelora_cluster_members_locked_offline 0"), "{engine} {metrics}");
            metrics.contains("apelora_cluster_members_unproven 1")
        };
        let path = format!("{MEMBERS}/s2/shutdown-lock");
        lab.call("POST", &path, Some(json!({"reason": "r"}))).await.expect(400);
        lab.call("POST", &format!("{MEMBERS}/s9/shutdown-lock"), Some(json!({}))).await.expect(404);
        let taken = lab.call("POST", &path, Some(json!({}))).await.expect(200).json();
        assert_eq!(taken["member"], "s2", "{engine}");
        let members = lab.get(MEMBERS).await;
        let member = find_member(&members, "s2");
        assert!(member["held"] == true && member["shutdown_lock_secs"].is_number(), "{engine} {member}");
        assert!(!unproven().await, "{engine}");

        let end = lab.call("POST", &format!("{MEMBERS}/s2/end-boot"), Some(json!({"reason": "r"}))).await;
        assert_eq!(end.expect(200).json()["was_booting"], true, "{engine}");
        assert_eq!(find_member(&lab.get(MEMBERS).await, "s2")["held"], false, "{engine}");
    }
);
