//! Tests the safety check for planned maintenance, and the conditional lock.

use apelora_fencing::write::{ObservedMember, OnlineDetails};
use futures_util::future::join_all;
use serde_json::{Value, json};

use crate::client::{self, HttpResponse};
use crate::fake_worker::{FakeWorker, report};
use crate::lab::Lab;
use crate::members::{MEMBERS, seed_cluster};
use crate::ui_changes::send;

const NAMES: [&str; 5] = ["s1", "s2", "s3", "s4", "s5"];

async fn five_members(lab: &Lab) -> FakeWorker {
    let worker = FakeWorker::start(&lab.store).await;
    worker.observe(&NAMES, &ObservedMember::Online(OnlineDetails::default())).await;
    worker.ensure_nodes(&NAMES).await;
    worker.publish(&report(&NAMES.map(|name| (name, "Online")))).await;
    worker
}

async fn lock_if_safe(lab: &Lab, member: &str) -> HttpResponse {
    let body = json!({"reason": "kernel", "until": "2999-01-01T00:00:00Z", "evacuated": true});
    lab.call("POST", &format!("{MEMBERS}/{member}/lock-if-safe"), Some(body)).await
}

async fn locks(lab: &Lab) -> Vec<Value> {
    let members = lab.get(MEMBERS).await["members"].as_array().unwrap().clone();
    members.iter().flat_map(|member| member["power_locks"].as_array().unwrap().clone()).collect()
}

on_every_engine!(
    #[tokio::test]
    async fn one_of_many_conditional_locks_succeeds(engine: &str, lab: Lab) {
        five_members(&lab)
            .await
            .with_passes(&NAMES, async {
                for _ in 0..5 {
                    let answers =
                        join_all(NAMES.iter().chain(&NAMES).map(|name| lock_if_safe(&lab, name))).await;
                    let (taken, refused): (Vec<_>, Vec<_>) =
                        answers.into_iter().partition(|it| it.status == 200);
                    assert!(refused.iter().all(|it| it.fault().starts_with("not_safe: ")), "{engine}");
                    let ([taken], [lock]) = (&taken[..], &locks(&lab).await[..]) else {
                        panic!("{engine}: {}", taken.len())
                    };
                    assert_eq!(
                        (&taken.json()["entry_uuid"], &lock["evacuated"]),
                        (&lock["entry_uuid"], &json!(true))
                    );
                    assert_eq!(lock["until"], "2999-01-01T00:00:00+00:00");
                    let [node, entry] =
                        ["node_uuid", "entry_uuid"].map(|field| lock[field].as_str().unwrap());
                    lab.call("DELETE", &format!("/v1/nodes/{node}/maintenance/{entry}"), None)
                        .await
                        .expect(204);
                }
            })
            .await;
        let audit = lab.get("/apelora/v1/audit?action=maintenance.asserted").await;
        assert_eq!(audit["audit"].as_array().unwrap().len(), 5, "{engine}");
    }
);

#[tokio::test]
async fn conditional_lock_names_its_objections_and_rejects_bad_input() {
    let lab = Lab::sqlite().await;
    let worker = five_members(&lab).await;
    let path = format!("{MEMBERS}/s1/lock-if-safe");
    for body in [json!({}), json!({"reason": "r", "until": "soon"}), json!({"reason": "r", "force": true})] {
        worker.with_passes(&NAMES, lab.call("POST", &path, Some(body))).await.expect(400);
    }
    lock_if_safe(&lab, "s9").await.expect(404);
    worker.with_passes(&NAMES, lock_if_safe(&lab, "s1")).await.expect(200);
    assert!(lock_if_safe(&lab, "s1").await.expect(409).fault().contains("s1 is out of service already"));
    assert!(lock_if_safe(&lab, "s2").await.expect(409).fault().contains("together with s1 (locked)"));
}

#[tokio::test]
async fn objections_are_shown_before_and_after_a_plain_lock() {
    let lab = Lab::sqlite().await;
    seed_cluster(&lab).await.ensure_nodes(&["s1"]).await;
    lock_if_safe(&lab, "s1").await.expect(409);
    for is_locked in [false, true] {
        assert_eq!(locks(&lab).await.len(), usize::from(is_locked));
        let safety = lab.get(&format!("{MEMBERS}/s1")).await["work_safety"].clone();
        assert_eq!(
            (&safety["is_safe"], &safety["objections"][1]["code"]),
            (&json!(false), &json!("incus_quorum"))
        );
        let page = client::send(lab.address, "GET", "/ui/servers/s1", &[], None).await.expect(200).body;
        for text in ["NOT safe together with s2 (offline)", "would lose quorum", "ceph osd ok-to-stop"] {
            assert_eq!(page.matches(text).count(), 1, "{text} in {page}");
        }
        assert!(!page.contains("unplug it"), "{page}");
        let lock = json!({"type": "power_lock", "reason": "disk"});
        assert!(lab.call("POST", "/v1/nodes/s1/maintenance", Some(lock)).await.status < 300);
    }
}

#[tokio::test]
async fn conditional_lock_waits_for_a_pass_that_shows_a_crash() {
    let lab = Lab::sqlite().await;
    let worker = five_members(&lab).await;
    let next_pass = async {
        tokio::time::sleep(std::time::Duration::from_secs(1)).await;
        let mut crashed = report(&NAMES.map(|name| (name, "Online")));
        crashed.members[2].has_stopped_answering = true;
        worker.publish(&crashed).await;
    };
    let (answer, ()) = tokio::join!(lock_if_safe(&lab, "s1"), next_pass);
    assert!(answer.expect(409).fault().contains("together with s3 (unreachable)"));
}

#[tokio::test]
async fn last_lock_of_an_offline_member_needs_switch_off() {
    let lab = Lab::sqlite().await;
    seed_cluster(&lab).await.ensure_nodes(&["s2"]).await;
    let mut paths = Vec::new();
    for reference in ["CHG-1", "CHG-2"] {
        let lock = json!({"type": "power_lock", "reason": "disk", "reference": reference});
        let headers =
            [("OpenStack-API-Version", "baremetal-maintenance 1.1"), ("Content-Type", "application/json")];
        let body = lock.to_string();
        let added =
            client::send(lab.address, "POST", "/v1/nodes/s2/maintenance", &headers, Some(body.as_bytes()));
        let entry = added.await.expect(201).json();
        paths.push(format!("/v1/nodes/s2/maintenance/{}", entry["uuid"].as_str().unwrap()));
    }
    let answers = join_all(paths.iter().map(|path| lab.call("DELETE", path, None))).await;
    let refused = answers.iter().position(|answer| answer.status == 409).unwrap();
    assert!(
        answers[refused].fault().starts_with("needs_lock: s2 is not Online")
            && answers[1 - refused].status == 204
    );
    lab.call("DELETE", &format!("{}?switch_off=true", paths[refused]), None).await.expect(204);
}

#[tokio::test]
async fn conditional_lock_outlasts_the_time_limit_of_a_write() {
    let lab = Lab::sqlite().await;
    let worker = five_members(&lab).await;
    let late_pass = async {
        tokio::time::sleep(std::time::Duration::from_secs(6)).await;
        worker.publish(&report(&NAMES.map(|name| (name, "Online")))).await;
    };
    tokio::join!(lock_if_safe(&lab, "s1"), late_pass).0.expect(200);
}

#[tokio::test]
async fn page_locks_with_a_warning_if_the_leader_stops_during_the_check() {
    let lab = Lab::sqlite().await;
    five_members(&lab).await;
    let begin = [("action", "start-work"), ("reason", "crashed")];
    let (conditional, page) = tokio::join!(lock_if_safe(&lab, "s2"), send(&lab, "/ui/servers/s1", &begin));
    assert!(conditional.expect(409).fault().starts_with("not_checked: "));
    assert!(page.body.contains("s1 was locked, but do not begin"), "{}", page.body);
    assert_eq!(locks(&lab).await.len(), 1);
}
