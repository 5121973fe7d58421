//! Tests the HTTP endpoints for cluster members.

use std::time::Duration;

use apelora_fencing::write::{ObservedMember, OnlineDetails};
use apelora_fencing::{HolderId, Limits, ReasonCode, World, decide};
use apelora_status::condition::{Cause, Failover, Fenced};
use apelora_status::document::ValueSource;
use apelora_status::document::{MapCondition, StatusDocument};
use apelora_status::text::{Describe as _, ReasonText as _};
use apelora_status::worker_report::WorkerReport;
use serde_json::{Value, json};

use crate::client;
use crate::fake_worker::{FakeWorker, WORKER, report};
use crate::lab::Lab;

pub const MEMBERS: &str = "/apelora/v1/members";

/// Three members, of which s2 is Offline.
pub const ONE_OFFLINE: [(&str, &str); 3] = [("s1", "Online"), ("s2", "Offline"), ("s3", "Online")];

/// Stores the members of [`ONE_OFFLINE`] and a report about them, as a leading worker would.
pub async fn seed_cluster(lab: &Lab) -> FakeWorker {
    let worker = FakeWorker::start(&lab.store).await;
    worker.observe(&["s1", "s2", "s3"], &ObservedMember::Online(OnlineDetails::default())).await;
    worker.observe(&["s2"], &ObservedMember::Away(None)).await;
    worker.publish(&report(&ONE_OFFLINE)).await;
    worker
}

pub fn find_member<'a>(list: &'a Value, name: &str) -> &'a Value {
    list["members"].as_array().unwrap().iter().find(|member| member["name"] == name).unwrap()
}

on_every_engine!(
    #[tokio::test]
    async fn a_list_says_what_is_known_of_each_member(engine: &str, lab: Lab) {
        let _night = seed_cluster(&lab).await;
        let list = lab.get(MEMBERS).await;
        let leader = &list["leader"];
        assert_eq!(
            (&leader["state"], &leader["current"]),
            (&json!("leading"), &json!(true)),
            "{engine} {leader}"
        );
        assert_eq!((&leader["worker"], &leader["epoch"]), (&json!(WORKER), &json!(1)), "{leader}");
        assert!(leader["sentence"].as_str().unwrap().starts_with("Worker w1 leads (epoch 1)"), "{leader}");
        assert_eq!(list["map"]["condition"], "valid");
        assert_eq!(list["members"].as_array().unwrap().len(), 3);
        let s2 = find_member(&list, "s2");
        assert_eq!((&s2["status"], &s2["action"]), (&json!("Offline"), &json!("intent")), "{s2}");
        assert_eq!((&s2["incarnation"], &s2["online"]), (&json!(1), &json!(false)), "{s2}");
        assert_eq!((&s2["fenced"], &s2["proof"]), (&json!(false), &Value::Null), "{s2}");
        assert_eq!(s2["provider"], "redfish");
        assert_eq!((&s2["check"]["good"], &s2["check"]["detail"]), (&json!(true), &json!("no word")), "{s2}");
        assert_eq!(s2["instances"], json!({"restart": 1, "move": 0, "stay": 0}));
        let condition = &s2["condition"];
        assert_eq!(condition["state"], "being_switched_off", "{engine} {s2}");
        assert_eq!(condition["sentence"], "being fenced (BMC power-off).");
        assert_eq!(lab.get(&format!("{MEMBERS}/s2")).await["member"]["condition"], *condition, "{engine}");
        assert_eq!(lab.get(&format!("{MEMBERS}/s2/explain")).await["condition"], *condition, "{engine}");
        let s1 = find_member(&list, "s1");
        let healthy = json!({
            "state": "healthy", "shown_state": "online", "needs_person": false, "will_be_switched_off": false, "reason": null,
            "sentence": "online.", "brief": "online",
        });
        assert_eq!(s1["condition"], healthy, "{s1}");
        assert_eq!(s1["last_judged"]["reasons"], json!(["not_offline"]), "{s1}");
        assert_eq!(s1["online"], true);
    }
);

on_every_engine!(
    #[tokio::test]
    async fn a_release_counts_only_from_a_report_that_nothing_has_overtaken(engine: &str, lab: Lab) {
        let worker = seed_cluster(&lab).await;
        let lease = async || find_member(&lab.get(MEMBERS).await, "s1").get("network_lease").cloned();
        assert_eq!(lease().await, None, "{engine}: the lease is off");

        let released = json!({
            "valve": "released", "is_released": true, "unarmed": "nothing_to_restart", "clause": "it is released, because none of its instances would fail over", "unheard": ["s3"],
            "reboots_within_secs": null, "is_reboot_postponed": false, "needs_locked_peers": true, "has_one_network": true,
            "unanswered_addresses": ["10.0.1.1"], "former_members": ["s5"], "is_rolled_back": true,
        });
        let mut document = report(&ONE_OFFLINE);
        document.members[0].network_lease = serde_json::from_value(released.clone()).unwrap();
        worker.publish(&document).await;
        assert_eq!(lease().await, Some(released.clone()), "{engine}");
        assert_eq!(lab.get(&format!("{MEMBERS}/s1")).await["member"]["network_lease"], released, "{engine}");

        let mut lock_has_ended = document.clone();
        lock_has_ended.pass.as_mut().unwrap().world.members[0].power_locked = true;
        worker.publish(&lock_has_ended).await;
        assert_eq!(lease().await.unwrap()["is_released"], false, "{engine}");

        let mut outdated = document.clone();
        outdated.pass.as_mut().unwrap().age_ms = 31_000;
        worker.publish(&outdated).await;
        let shown = lease().await.unwrap();
        assert_eq!((&shown["is_released"], &shown["valve"]), (&json!(false), &Value::Null), "{engine}");

        worker.publish(&document).await;
        worker.resign().await;
        assert_eq!(lease().await.unwrap()["is_released"], false, "{engine}: no leader");
        let _next = FakeWorker::start(&lab.store).await;
        assert_eq!(lease().await.unwrap()["is_released"], false, "{engine}: another leader");
    }
);

#[tokio::test]
async fn a_leader_without_the_roster_does_not_make_the_lease_look_off() {
    let lab = Lab::sqlite().await;
    let _leader = seed_cluster(&lab).await;
    let other = WorkerReport { agents: Some(Vec::new()), ..WorkerReport::default() };
    lab.store.set_worker_report(HolderId(uuid::Uuid::from_u128(7)), Some(&other)).await.unwrap();
    assert_eq!(find_member(&lab.get(MEMBERS).await, "s1")["network_lease"]["is_released"], false);
}

on_every_engine!(
    #[tokio::test]
    async fn what_is_old_is_never_shown_as_current(engine: &str, lab: Lab) {
        let list = lab.get(MEMBERS).await;
        assert_eq!((&list["leader"]["state"], &list["members"]), (&json!("none"), &json!([])), "{engine}");
        assert!(list["leader"]["sentence"].as_str().unwrap().contains("No worker has ever led"), "{list}");

        let worker = FakeWorker::start(&lab.store).await;
        let sentence = lab.get(MEMBERS).await["leader"]["sentence"].clone();
        assert!(sentence.as_str().unwrap().contains("has not reported yet"), "{sentence}");

        worker.fail_members(&["s2"]).await;
        worker.publish(&report(&ONE_OFFLINE)).await;
        for (shift, current) in [(10, true), (20, false)] {
            lab.store.shift_clock(Duration::from_secs(shift));
            let list = lab.get(MEMBERS).await;
            assert_eq!(list["leader"]["current"], current, "{engine} {shift} {list}");
            let s2 = find_member(&list, "s2");
            let word = if current { json!("Offline") } else { Value::Null };
            assert_eq!(s2["status"], word, "{engine} {s2}");
            assert_eq!(s2["action"].is_null(), !current, "{engine} {s2}");
            let sentence = s2["condition"]["sentence"].as_str().unwrap();
            let begin = if current {
                "being fenced"
            } else {
                "in an unknown state: no worker has checked it for 31 s. Before"
            };
            assert!(sentence.starts_with(begin), "{engine} {sentence}");
            // The last known status is still shown, with its age.
            assert_eq!(s2["last_judged"]["status"], "Offline", "{engine} {s2}");
            assert!(
                s2["last_judged"]["age_secs"].as_f64().unwrap() >= if current { 11.0 } else { 31.0 },
                "{engine} {s2}"
            );
            assert_eq!(s2["incarnation"], 1, "{engine}: what is stored stays known");
        }
        lab.store.shift_clock(Duration::from_secs(600));
        let leader = lab.get(MEMBERS).await["leader"].clone();
        assert_eq!((&leader["state"], &leader["epoch"]), (&json!("none"), &Value::Null), "{engine} {leader}");
        assert!(leader["sentence"].as_str().unwrap().contains("what is shown is old"), "{leader}");
        // The member's details and the metrics show the same state.
        let detail = lab.get(&format!("{MEMBERS}/s2")).await;
        assert_eq!(
            (&detail["leader"]["sentence"], &detail["member"]["status"]),
            (&leader["sentence"], &Value::Null),
            "{engine}"
        );
        let metrics = client::send(lab.address, "GET", "/metrics", &[], None).await.expect(200).body;
        for line in ["apelora_cluster_leader 0", "apelora_cluster_members_unproven 0"] {
            assert!(metrics.contains(&format!("{line}\n")), "{line} in {metrics}");
        }
    }
);

#[tokio::test]
async fn a_leader_that_gives_up_is_told_apart_from_one_that_is_gone() {
    let lab = Lab::sqlite().await;
    let worker = seed_cluster(&lab).await;
    worker.resign().await;
    let leader = lab.get(MEMBERS).await["leader"].clone();
    assert_eq!((&leader["state"], &leader["current"]), (&json!("none"), &json!(true)), "{leader}");
    assert!(leader["sentence"].as_str().unwrap().starts_with("No worker leads at the moment"), "{leader}");
    let next = FakeWorker::start(&lab.store).await;
    let leader = lab.get(MEMBERS).await["leader"].clone();
    assert_eq!((&leader["epoch"], &leader["status_epoch"]), (&json!(2), &json!(1)), "{leader}");
    assert!(leader["sentence"].as_str().unwrap().contains("has not reported yet"), "{leader}");
    next.publish(&StatusDocument { dry_run: true, ..report(&ONE_OFFLINE) }).await;
    let leader = lab.get(MEMBERS).await["leader"].clone();
    assert_eq!(leader["dry_run"], true);
    assert!(leader["sentence"].as_str().unwrap().contains("until `apelora enable`"), "{leader}");
}

on_every_engine!(
    #[tokio::test]
    async fn the_first_attempt_of_a_failure_keeps_its_time(engine: &str, lab: Lab) {
        let worker = FakeWorker::start(&lab.store).await;
        let path = format!("{MEMBERS}/s2");
        worker.fail_members(&["s2"]).await;
        worker.record_refusal("s2", ReasonCode::BmcUnreachable).await;
        let first = lab.get(&path).await["records"][0]["intent_at"].clone();
        lab.store.shift_clock(Duration::from_secs(2));
        // A member's details have only the five latest records.
        for _ in 0..5 {
            worker.record_refusal("s2", ReasonCode::BmcUnreachable).await;
        }
        assert_eq!(lab.get(&path).await["first_attempt_at"], first, "{engine}");
        worker.fail_members(&["s2"]).await;
        assert_eq!(lab.get(&path).await["first_attempt_at"], Value::Null, "{engine}");
    }
);

on_every_engine!(
    #[tokio::test]
    async fn a_member_is_shown_whole(engine: &str, lab: Lab) {
        let uuid = lab.node("s2").await;
        let worker = seed_cluster(&lab).await;
        lab.bind("s2", &uuid).await;
        let record = worker.record_refusal("s2", ReasonCode::BmcUnreachable).await;
        let detail = lab.get(&format!("{MEMBERS}/s2")).await;
        // The details match the member's item in the list, except for the ages.
        let listed = find_member(&lab.get(MEMBERS).await, "s2").clone();
        let fields = |member: &Value| member.as_object().unwrap().keys().cloned().collect::<Vec<_>>();
        assert_eq!(fields(&detail["member"]), fields(&listed), "{engine}");
        for field in ["name", "status", "action", "incarnation", "fenced", "provider", "instances"] {
            assert_eq!(detail["member"][field], listed[field], "{engine} {field}");
        }
        assert_eq!(detail["node_uuid"], uuid, "{engine}");
        assert_eq!(detail["mapped"]["secrets"], json!(["APELORA_BMC_SECRET_X"]));
        assert_eq!(detail["guards"].as_array().unwrap().len(), 24, "{engine}: {detail}");
        assert!(detail["guards"].as_array().unwrap().iter().all(|guard| guard["holds"] == true), "{detail}");
        assert_eq!(detail["instances"][0]["name"], "vm-of-s2");
        let shown = &detail["records"][0];
        assert_eq!((&shown["id"], &shown["status"]), (&json!(record), &json!("refused")), "{engine} {shown}");
        assert_eq!(shown["reason"]["code"], "bmc_unreachable");
        assert_eq!(shown["reason"]["remedy"], ReasonCode::BmcUnreachable.remedy());
        let evidence = shown["evidence"].as_array().unwrap();
        let on = |seen: &Value| seen["kind"] == "power" && seen["outcome"] == "On";
        assert!(evidence.iter().any(on), "{engine} {shown}");
        assert_eq!(
            evidence.last().unwrap()["reason"]["sentence"],
            ReasonCode::BmcUnreachable.sentence(),
            "{shown}"
        );
        // The same record can be read by id, with the input of its decision. The list shows it without evidence.
        let mut single = lab.get(&format!("/apelora/v1/fence/records/{record}")).await;
        let world = single.as_object_mut().unwrap().remove("world").unwrap();
        assert_eq!(single, *shown, "{engine}");
        assert_eq!(lab.get(&format!("/apelora/v1/fence/records/{record}/world")).await["world"], world);
        let listed = lab.get("/apelora/v1/fence/records?member=s2").await;
        assert_eq!(
            (&listed["records"][0]["id"], &listed["records"][0]["evidence"]),
            (&json!(record), &Value::Null)
        );
        assert_eq!(lab.get("/apelora/v1/fence/records?member=s1").await["records"], json!([]));
        // Add a record of a power-off that is still in progress.
        let open = worker.open_record("s2").await.0.to_string();
        let s2 = lab.get(&format!("{MEMBERS}/s2")).await["member"].clone();
        assert_eq!(s2["in_progress"], json!({"id": open, "status": "intent"}), "{engine}");
        let listed = lab.get("/apelora/v1/fence/records?open=true").await;
        assert_eq!(listed["records"].as_array().unwrap().len(), 1);
        let first = lab.get("/apelora/v1/fence/records?limit=1").await;
        assert_eq!(first["records"][0]["id"], open, "{engine}: the newest first");
        let next = first["next"]
            .as_str()
            .unwrap()
            .strip_prefix(&format!("http://{}", lab.address))
            .unwrap()
            .to_owned();
        assert_eq!(lab.get(&next).await["records"][0]["id"], record, "{engine}");
    }
);

#[tokio::test]
async fn what_was_judged_can_be_judged_again() {
    let lab = Lab::sqlite().await;
    let _night = seed_cluster(&lab).await;
    let explained = lab.get(&format!("{MEMBERS}/s2/explain")).await;
    let world: World = serde_json::from_value(explained["world"].clone()).unwrap();
    let verdict = decide(&world, &Limits::PRODUCTION);
    let verdict = verdict.verdict(&"s2".into()).unwrap();
    assert_eq!(explained["judged"]["sentence"], verdict.describe());
    assert_eq!(explained["judged"]["action"], verdict.action.as_str());
    let guards = explained["guards"].as_array().unwrap();
    for (guard, finding) in guards.iter().zip(&verdict.findings) {
        assert_eq!(
            (&guard["guard"], &guard["sentence"]),
            (&json!(finding.guard.as_str()), &json!(finding.describe()))
        );
    }
}

#[tokio::test]
async fn every_reason_has_its_sentence_and_its_remedy() {
    let lab = Lab::sqlite().await;
    let worker = FakeWorker::start(&lab.store).await;
    let names: Vec<String> = ReasonCode::ALL.iter().map(|reason| format!("m-{}", reason.as_str())).collect();
    let members: Vec<(&str, &str)> = names.iter().map(|name| (name.as_str(), "Offline")).collect();
    let mut told = report(&members);
    for (reason, member) in ReasonCode::ALL.iter().zip(&mut told.members) {
        member.guards.truncate(1);
        (member.guards[0].refusal, member.guards[0].measured) =
            (Some(*reason), apelora_fencing::guard::MeasuredValue::Flag);
        member.check.as_mut().unwrap().reason = Some(*reason);
    }
    worker.publish(&told).await;
    for (reason, name) in ReasonCode::ALL.iter().zip(&names) {
        let explained = lab.get(&format!("{MEMBERS}/{name}/explain")).await;
        let guard = &explained["guards"][0];
        assert_eq!(guard["reason"], reason.as_str());
        assert_eq!(
            (&guard["sentence"], &guard["remedy"]),
            (&json!(reason.sentence()), &json!(reason.remedy_for(name)))
        );
        assert_eq!(explained["judged"]["reasons"], json!([reason.as_str()]));
    }
    for member in lab.get(MEMBERS).await["members"].as_array().unwrap() {
        let reason = &member["check"]["reason"];
        let known: ReasonCode = reason["code"].as_str().unwrap().parse().unwrap();
        assert_eq!(
            (&reason["sentence"], &reason["remedy"]),
            (&json!(known.sentence()), &json!(known.remedy()))
        );
    }
}

#[tokio::test]
async fn a_report_of_another_version_is_not_current() {
    let lab = Lab::sqlite().await;
    let worker = FakeWorker::start(&lab.store).await;
    let other = StatusDocument { version: "0.0.1".to_owned(), ..report(&ONE_OFFLINE) };
    for text in [&serde_json::to_string(&other).unwrap(), "{}", "not JSON", "[]"] {
        worker.publish_text(text).await;
        let list = lab.get(MEMBERS).await;
        assert_eq!((&list["leader"]["current"], &list["map"]), (&json!(false), &Value::Null), "{list}");
        assert!(list["leader"]["sentence"].as_str().unwrap().contains("has not reported yet"), "{list}");
        lab.get("/apelora/v1/settings").await;
        client::send(lab.address, "GET", "/metrics", &[], None).await.expect(200);
    }
}

#[tokio::test]
async fn what_waits_for_a_person_is_counted() {
    let lab = Lab::sqlite().await;
    let worker = seed_cluster(&lab).await;
    let mut told = report(&ONE_OFFLINE);
    let waits = &mut told.members[1].condition;
    let (proof, failover) = (apelora_fencing::ProofKind::PowerOff, Failover::Running);
    waits.cause = Cause::Fenced(Fenced { proof, was_sent: true, confirmed_by: None, reboot: None, failover });
    waits.needs_person = true;
    told.members[0].guards[0].refusal = Some(ReasonCode::HardwareMismatch);
    for (told, count) in [(report(&ONE_OFFLINE), 0), (told, 1)] {
        worker.publish(&told).await;
        let metrics = client::send(lab.address, "GET", "/metrics", &[], None).await.expect(200).body;
        for name in ["other_hardware", "restarts_wait"] {
            let line = format!("apelora_cluster_members_{name} {count}\n");
            assert!(metrics.contains(&line), "{line} in {metrics}");
        }
    }
}

#[tokio::test]
async fn names_of_every_kind_reach_their_member_or_none() {
    let lab = Lab::sqlite().await;
    let worker = FakeWorker::start(&lab.store).await;
    let long = "n".repeat(255);
    let odd = ["a/b", "..", "s 1", "s%1", "é", "s1.json", "\u{202e}x", "explain", "a\"b", long.as_str()];
    worker.fail_members(&odd).await;
    for name in odd {
        let encoded: String = name.bytes().map(|byte| format!("%{byte:02X}")).collect();
        let detail = lab.get(&format!("{MEMBERS}/{encoded}")).await;
        assert_eq!(detail["member"]["name"], name);
        let body = json!({"member": name, "incarnation": 1, "reason": "r"});
        lab.call("POST", &format!("{MEMBERS}/{encoded}/confirm-off"), Some(body)).await.expect(200);
        let body = json!({"reason": "r"});
        lab.call("POST", &format!("{MEMBERS}/{encoded}/trust"), Some(body)).await.expect(200);
    }
    assert_eq!(lab.get(MEMBERS).await["members"].as_array().unwrap().len(), odd.len());
    let too_long = format!("{MEMBERS}/{}", "n".repeat(256));
    for (path, status) in [
        ("/apelora/v1/members/%00", 400),
        ("/apelora/v1/members/a%0D%0Ab", 400),
        ("/apelora/v1/members/%1B%5B2J/explain", 400),
        (too_long.as_str(), 400),
        ("/apelora/v1/members/nope", 404),
        ("/apelora/v1/members/A%2FB", 404),
        ("/apelora/v1/members/%FF", 404),
        ("/apelora/v1/members//", 404),
        ("/apelora/v1/members/s1/nope", 404),
        ("/apelora/v1/members?x=1", 400),
        ("/apelora/v1/fence/records/nope", 404),
        ("/apelora/v1/fence/records/00000000-0000-4000-8000-000000000001", 404),
        ("/apelora/v1/fence/records?member=%07", 400),
        ("/apelora/v1/fence/records?marker=x", 400),
        ("/apelora/v1/fence/records?limit=0", 400),
        ("/apelora/v1/settings?x=1", 400),
    ] {
        let answer = lab.call("GET", path, None).await;
        assert_eq!(answer.status, status, "{path}: {}", answer.body);
        assert!(!answer.body.contains('\u{1b}'), "{path}");
    }
    for (method, path) in
        [("POST", MEMBERS), ("DELETE", "/apelora/v1/audit"), ("PUT", "/apelora/v1/settings")]
    {
        let answer = lab.call(method, path, None).await.expect(405);
        assert_eq!(answer.header("allow"), Some("GET"), "{method} {path}");
    }
    let answer = lab.call("GET", "/apelora/v1/members/s1/confirm-off", None).await.expect(405);
    assert_eq!(answer.header("allow"), Some("POST"));
}

#[tokio::test]
async fn settings_are_shown_with_their_source_and_without_secrets() {
    let mut set = |config: &mut apelora_server::ServerConfig| {
        config.settings = vec![apelora_status::document::SettingStatus {
            name: "APELORA_LISTEN".to_owned(),
            value: "127.0.0.1:0".to_owned(),
            source: ValueSource::Flag,
        }];
    };
    let lab = Lab::configured(&mut set).await;
    let shown = lab.get("/apelora/v1/settings").await;
    assert_eq!((&shown["worker"], &shown["map"]), (&json!([]), &Value::Null), "{shown}");
    let worker = seed_cluster(&lab).await;
    let shown = lab.get("/apelora/v1/settings").await;
    assert_eq!(
        shown["server"],
        json!([{"name": "APELORA_LISTEN", "value": "127.0.0.1:0", "source": "flag"}])
    );
    assert_eq!(shown["worker"][0]["name"], "APELORA_BMC_FENCE_AFTER_SECS");
    assert_eq!(shown["map_entries"][1]["secrets"], json!(["APELORA_BMC_SECRET_X"]));
    let mut told = report(&ONE_OFFLINE);
    told.map.condition = MapCondition::Invalid;
    told.map.problem = Some("s2: address: is also that of s1".to_owned());
    told.map.members.clear();
    worker.publish(&told).await;
    let shown = lab.get("/apelora/v1/settings").await;
    assert_eq!(shown["map"]["condition"], "invalid");
    assert_eq!(
        (&shown["map"]["problem"], &shown["map_entries"]),
        (&json!("s2: address: is also that of s1"), &json!([]))
    );
}

#[tokio::test]
async fn a_restore_gives_no_cluster_to_a_site_that_only_has_holds() {
    let lab = Lab::sqlite().await;
    let at = time::macros::datetime!(2026-07-01 09:30:00);
    let stamp = apelora_maintenance::Stamp::new(crate::lab::new_id(), crate::lab::new_id(), at, "h".into());
    lab.store.record_restore(&stamp).await.unwrap();
    let status = lab.get("/apelora/v1/status").await;
    assert!(status["holds"].is_object() && status["needs_person"] == false, "{status}");
}
