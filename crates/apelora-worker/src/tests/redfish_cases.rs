//! Runs each case in `cases.json` through the fencing state machine, and checks the outcome, the reason code
//! and the number of reset requests.

use std::path::Path;
use std::sync::Arc;

use apelora_fencing::ReasonCode;
use apelora_fencing::write::{FinalRecord, RecordOutcome};
use apelora_fencing_config::parse_bmc_map;
use apelora_lab::redfish::TlsVersion;
use serde_json::{Value, json};

use super::harness::fence_in_virtual_time;
use super::redfish_script::Script;
use super::simulated_bmcs::BmcFactory;

/// Maps reason codes in `cases.json` to their names in `apelora-fencing`.
const REASON_NAMES: [(&str, &str); 1] = [("unreachable_after_reset", "readback_timeout")];

/// Cases that are skipped because Apelora deliberately behaves differently.
///
/// They expect no `ForceOff` after a first reading of Off. Apelora sends it anyway, because a BMC that has
/// just restarted reports Off although its server is running. `redfish_faults.rs` tests that behaviour.
const SKIPPED_CASES: [&str; 2] =
    ["already off, read twice, nothing sent", "already-off answer flips to On on the second read"];

/// Reason codes that `cases.json` treats as interchangeable when a property has the wrong JSON type.
const WRONG_TYPE: [&str; 3] = ["uuid_invalid", "power_state_unknown", "bad_json"];

#[tokio::test(start_paused = true)]
async fn contract_redfish_cases() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/data/redfish/cases.json");
    let file: Value = serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap();
    let factory = BmcFactory::new();
    let (mut ran, mut wrong) = (0, Vec::new());
    let is_overruled = |case: &&Value| SKIPPED_CASES.iter().any(|name| case["name"] == *name);
    assert_eq!(file["cases"].as_array().unwrap().iter().filter(is_overruled).count(), SKIPPED_CASES.len());
    for case in file["cases"].as_array().unwrap().iter().filter(|case| !is_overruled(case)) {
        for version in [TlsVersion::V12, TlsVersion::V13] {
            if let Err(error) = run(case, version, &factory).await {
                wrong.push(format!("{} ({version:?}): {error}", case["name"]));
            }
        }
        ran += 1;
    }
    println!("contract_redfish_cases: {ran} cases ran, each over TLS 1.2 and 1.3");
    assert!(ran > 0);
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

async fn run(case: &Value, version: TlsVersion, factory: &BmcFactory) -> Result<(), String> {
    let (server, mut entry, providers) = factory.serve_in_memory(Script::from_case(case), version);
    entry["uuid"] = case["mapping"]["uuid"].clone();
    if case["mapping"]["system"].is_string() {
        entry["system"] = case["mapping"]["system"].clone();
    }
    let ended = match parse_bmc_map(json!({"members": {"s1": entry}}).to_string().as_bytes(), &[]) {
        Ok(map) => Some(fence_in_virtual_time(&providers, &Arc::new(map)).await.record),
        Err(_) => None,
    };
    check_result(ended.as_ref(), case, server.handler())?;
    for request in server.handler().requests() {
        let sent = |name: &str| request.header(name).unwrap_or("-").to_owned();
        let common = [
            sent("host"),
            sent("accept"),
            sent("accept-encoding"),
            sent("odata-version"),
            sent("cache-control"),
        ];
        if common != ["192.0.2.10", "application/json", "identity", "4.0", "no-cache"] {
            return Err(format!("headers {common:?}"));
        }
        if request.method == "POST"
            && (request.body != br#"{"ResetType":"ForceOff"}"#
                || [sent("content-type"), sent("content-length")] != ["application/json", "24"])
        {
            return Err(format!("reset {request:?}"));
        }
    }
    Ok(())
}

/// `ended` is `None` if the map is invalid.
fn check_result(ended: Option<&FinalRecord>, case: &Value, script: &Script) -> Result<(), String> {
    let expect = &case["expect"];
    let (outcome, reason) = (expect["outcome"].as_str().unwrap(), expect["reason"].as_str().unwrap());
    let posts = usize::try_from(expect["reset_posts"].as_u64().unwrap()).unwrap();
    let reason = REASON_NAMES.iter().find(|(code, _)| *code == reason).map_or(reason, |(_, ours)| *ours);
    let (seen_outcome, seen_reason, proven) = match ended {
        Some(last) => {
            let outcome = match last.outcome {
                RecordOutcome::Success => "off",
                RecordOutcome::Failed => "failed",
                RecordOutcome::Refused => "refused",
            };
            if last.sent != (script.posts() > 0) {
                return Err(format!(
                    "the record says sent: {}, the BMC saw {} resets",
                    last.sent,
                    script.posts()
                ));
            }
            (outcome, last.reason, last.proof.is_some())
        }
        None => ("refused", ReasonCode::MappingInvalid, false),
    };
    let seen_reason = seen_reason.as_str();
    let same_type = WRONG_TYPE.contains(&reason) && WRONG_TYPE.contains(&seen_reason);
    let right = seen_outcome == outcome
        && (seen_reason == reason || same_type)
        && script.posts() == posts
        && proven == (outcome == "off")
        && script.unexpected().is_empty();
    if right {
        return Ok(());
    }
    Err(format!(
        "{seen_outcome}/{seen_reason} with {} resets, unforeseen {:?}; expected {outcome}/{reason} with {posts}",
        script.posts(),
        script.unexpected()
    ))
}
