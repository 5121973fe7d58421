//! Tests power locks through the API. Also tests which cluster information a node's owner and lessee can see.

use serde_json::{Value, json};

use crate::client;
use crate::cloud::{Cloud, custom_token_body, project, user};
use crate::fake_worker::{FakeWorker, report};
use crate::lab::Lab;

const MEMBERS: &str = "/apelora/v1/members";

fn lock(until: &str) -> Value {
    json!({"type": "power_lock", "reason": "new disk", "extra": {"until": until}})
}

#[tokio::test]
async fn an_operators_lock_is_released_by_the_operator_or_with_a_note() {
    let cloud = Cloud::start().await;
    let anna = cloud.persona("system-admin");
    let ben =
        cloud.issue_token(custom_token_body("system-admin", "ben", None, &["admin", "member", "reader"]));
    let owner = project("owner-a-member");
    let node = cloud.node(&anna, "n1", Some(&owner), None).await;
    let path = format!("/v1/nodes/{node}/maintenance");

    let tenant = cloud.persona("owner-a-admin");
    let refused = cloud.call(&tenant, "POST", &path, Some(lock("2026-07-02"))).await.expect(403).fault();
    assert!(refused.contains("'power_lock' can be asserted with system scope only"), "{refused}");
    let refused = cloud.call(&anna, "POST", &path, Some(lock("soon"))).await.expect(400).fault();
    assert!(refused.contains("extra.until must be a time"), "{refused}");

    let made = cloud.call(&anna, "POST", &path, Some(lock("2026-07-02"))).await.expect(201).json();
    // Repeating the request extends the existing entry.
    let again = cloud.call(&anna, "POST", &path, Some(lock("2026-07-03"))).await.expect(200).json();
    assert_eq!((&again["uuid"], &again["asserted_at"]), (&made["uuid"], &made["asserted_at"]));
    assert_eq!(again["extra"], json!({"until": "2026-07-03"}));
    // A colleague gets a lock of his own.
    let second = cloud.call(&ben, "POST", &path, Some(lock("2026-07-03"))).await.expect(201).json();
    assert_eq!(second["asserted_by"], "ben");

    let entry = format!("{path}/{}", made["uuid"].as_str().unwrap());
    let flag_down = json!([{"op": "replace", "path": "/maintenance", "value": false}]);
    for (method, door, body) in [
        ("DELETE", entry.clone(), None),
        ("DELETE", format!("{entry}?note=%20-%20"), None),
        ("DELETE", path.clone(), None),
        ("PATCH", format!("/v1/nodes/{node}"), Some(flag_down)),
        ("DELETE", format!("/v1/nodes/{node}"), None),
    ] {
        let fault = cloud.call(&ben, method, &door, body).await.expect(403).fault();
        for part in [made["uuid"].as_str().unwrap(), "Ask system-admin", "--note TEXT"] {
            assert!(fault.contains(part), "{method} {door}: {part} in {fault}");
        }
    }
    // A note does not bypass the scope check, and is only accepted for releasing a single entry.
    let fault = cloud.call(&tenant, "DELETE", &format!("{entry}?note=mine"), None).await.expect(403).fault();
    assert!(!fault.contains(&user("system-admin")), "{fault}");
    cloud.call(&ben, "DELETE", &format!("{path}?note=all%20of%20them"), None).await.expect(400);

    cloud.call(&ben, "DELETE", &format!("{entry}?note=Anna%20is%20home"), None).await.expect(204);
    let told = cloud.call(&ben, "GET", "/apelora/v1/audit?action=maintenance.released", None).await;
    let told = told.expect(200).json()["audit"][0].clone();
    assert_eq!((&told["user"], &told["evidence"]["note"]), (&json!("ben"), &json!("Anna is home")));
    let history = cloud.call(&anna, "GET", &format!("/v1/nodes/{node}/history?detail=True"), None).await;
    assert!(history.expect(200).body.contains("with the note \\\"Anna is home\\\""));
}

#[tokio::test]
async fn a_members_new_node_is_like_one_of_the_api_and_a_program_may_still_create_it() {
    let lab = Lab::sqlite().await;
    let worker = FakeWorker::start(&lab.store).await;
    worker.fail_members(&["s1", "s2"]).await;
    worker.ensure_nodes(&["s1", "s2"]).await;
    lab.node("n1").await;
    let (automatic, by_hand) = (lab.get("/v1/nodes/s1").await, lab.get("/v1/nodes/n1").await);
    let own = ["uuid", "name", "description", "driver_internal_info", "created_at"];
    for (field, value) in by_hand.as_object().unwrap() {
        let is_link = value[0]["href"].is_string();
        assert!(
            is_link || own.contains(&field.as_str()) || automatic[field] == *value,
            "{field}: {automatic}"
        );
    }

    let create = async |name: &str, uuid: &Value| {
        let node = json!({"driver": "ipmi", "name": name, "uuid": uuid, "maintenance": true});
        lab.call("POST", "/v1/nodes", Some(node)).await
    };
    create("s1", &json!("0b9f5b0e-5d0e-4b7a-9c1e-2f6a1d2c3b4a")).await.expect(409);
    create("n1", &automatic["uuid"]).await.expect(409);
    let created = create("s1", &automatic["uuid"]).await.expect(201).json();
    assert_eq!((&created["driver"], &created["maintenance"]), (&json!("ipmi"), &json!(true)));
    assert_eq!(lab.get(&format!("{MEMBERS}/s1")).await["node_uuid"], automatic["uuid"]);
    create("s1", &automatic["uuid"]).await.expect(409);
    // A node that is in use is never replaced.
    lab.call("POST", "/v1/nodes/s2/maintenance", Some(lock("2026-07-02"))).await.expect(201);
    create("s2", &lab.get("/v1/nodes/s2").await["uuid"]).await.expect(409);
}

#[tokio::test]
async fn a_tenant_neither_takes_a_members_node_nor_learns_of_the_member() {
    let cloud = Cloud::start().await;
    let (anna, tenant) = (cloud.persona("system-admin"), cloud.persona("owner-a-admin"));
    cloud.node(&anna, "s2", Some(&project("owner-a-member")), None).await;
    let worker = FakeWorker::start(&cloud.lab.store).await;
    worker.fail_members(&["s2"]).await;
    worker.ensure_nodes(&["s2"]).await;

    let path = "/v1/nodes/s2/maintenance";
    let refused = cloud.call(&tenant, "POST", path, Some(lock("2026-07-02"))).await.expect(403).fault();
    assert!(!refused.contains("member"), "{refused}");
    let refused = cloud.call(&anna, "POST", path, Some(lock("2026-07-02"))).await.expect(409).fault();
    assert!(refused.contains("The member's node is member-s2"), "{refused}");

    let own = cloud.call(&anna, "GET", "/v1/nodes/member-s2", None).await.expect(200).json();
    let same = json!({"driver": "fake-hardware", "uuid": own["uuid"]});
    cloud.call(&tenant, "POST", "/v1/nodes", Some(same)).await.expect(409);
    cloud.call(&anna, "POST", "/v1/nodes/member-s2/maintenance", Some(lock("2026-07-02"))).await.expect(201);
}

#[tokio::test]
async fn a_locked_member_says_for_whom_and_until_when() {
    let lab = Lab::sqlite().await;
    let node = lab.node("n1").await;
    let worker = FakeWorker::start(&lab.store).await;
    worker.fail_members(&["s2"]).await;
    let metrics = async || client::send(lab.address, "GET", "/metrics", &[], None).await.expect(200).body;
    let has = |metrics: &str, name: &str, count: u32| {
        let line = format!("apelora_cluster_members_{name} {count}\n");
        assert!(metrics.contains(&line), "{line} in {metrics}");
    };
    let path = format!("/v1/nodes/{node}/maintenance");
    lab.call("POST", &path, Some(lock("2026-07-01"))).await.expect(201);
    // The member is not bound to this node yet. An equal name does not bind it.
    let s2 = lab.get(&format!("{MEMBERS}/s2")).await;
    assert_eq!((&s2["member"]["held"], &s2["member"]["power_locks"]), (&json!(false), &json!([])));
    assert_eq!((&s2["node_uuid"], &s2["member"]["node_uuid"]), (&Value::Null, &Value::Null));

    lab.bind("s2", &node).await;
    worker.publish(&report(&[("s1", "Online"), ("s2", "Online"), ("s3", "Online")])).await;
    let s2 =
        lab.get(MEMBERS).await["members"].as_array().unwrap().iter().find(|m| m["name"] == "s2").cloned();
    let s2 = s2.unwrap();
    assert_eq!((&s2["held"], &s2["node_uuid"]), (&json!(true), &json!(node)));
    let told = &s2["power_locks"][0];
    assert_eq!((&told["reason"], &told["asserted_by"]), (&json!("new disk"), &json!("noauth")));
    assert_eq!((&told["until"], &told["overdue"]), (&json!("2026-07-01T00:00:00+00:00"), &json!(true)));
    let at_work = metrics().await;
    has(&at_work, "locked_offline", 0);
    has(&at_work, "work_overdue", 1);

    lab.call("POST", &path, Some(lock("2026-07-02"))).await.expect(200);
    worker.publish(&report(&[("s1", "Online"), ("s2", "Offline"), ("s3", "Online")])).await;
    let silent = metrics().await;
    has(&silent, "locked_offline", 1);
    has(&silent, "work_overdue", 0);
    has(&silent, "boot_awaited", 0);

    // A reboot raises the alert once the worker asks for a person.
    lab.call("POST", &format!("{MEMBERS}/s2/shutdown-lock"), Some(json!({}))).await.expect(200);
    worker.fail_members(&["s2"]).await;
    for needs_person in [false, true] {
        let mut status = report(&[("s1", "Online"), ("s2", "Offline"), ("s3", "Online")]);
        let condition = &mut status.members[1].condition;
        (condition.cause, condition.needs_person) = (apelora_status::condition::Cause::Locked, needs_person);
        condition.lock = Some(apelora_status::condition::Lock::Shutdown(Default::default()));
        worker.publish(&status).await;
        has(&metrics().await, "boot_awaited", needs_person.into());
    }
}

/// The owner and the lessee of a member's node see that the machine failed, but no cluster details.
#[tokio::test]
async fn tenants_see_nothing_of_the_fencing_of_their_server() {
    let cloud = Cloud::start().await;
    let operator = cloud.persona("system-admin");
    let (owner, lessee) = (project("owner-a-member"), project("lessee-a-admin"));
    let node = cloud.node(&operator, "n1", Some(&owner), Some(&lessee)).await;
    let worker = FakeWorker::start(&cloud.lab.store).await;
    worker.fail_members(&["rack7-big3"]).await;
    cloud.lab.bind("rack7-big3", &node).await;
    let word = json!({"member": "rack7-big3", "incarnation": 1, "reason": "seen dark"});
    let path = format!("{MEMBERS}/rack7-big3/confirm-off");
    cloud.call(&operator, "POST", &path, Some(word)).await.expect(200);

    let path = format!("/v1/nodes/{node}/maintenance");
    let entry = cloud.call(&operator, "GET", &path, None).await.expect(200).json()["maintenance"][0].clone();
    let extra = &entry["extra"];
    assert_eq!((&extra["member"], &extra["proof"]), (&json!("rack7-big3"), &json!("person")));
    let record = extra["fence_record"].as_str().unwrap();

    let (mut shown, mut read) = (0, 0);
    for persona in ["owner-a-admin", "owner-a-member", "owner-a-reader", "lessee-a-admin", "lessee-a-reader"]
    {
        let token = cloud.persona(persona);
        for door in [
            path.clone(),
            format!("{path}/{}", entry["uuid"].as_str().unwrap()),
            "/apelora/v1/maintenance".to_owned(),
            format!("/v1/nodes/{node}"),
            "/v1/nodes/detail".to_owned(),
            format!("/v1/nodes/{node}/history?detail=True"),
            "/apelora/v1/audit".to_owned(),
            MEMBERS.to_owned(),
            format!("{MEMBERS}/rack7-big3"),
            "/apelora/v1/fence/records".to_owned(),
        ] {
            let answer = cloud.call(&token, "GET", &door, None).await;
            for secret in ["rack7", record, "person", "proven", "seen dark", "incarnation"] {
                assert!(!answer.body.contains(secret), "{persona} {door}: {secret} in {}", answer.body);
            }
            read += usize::from(answer.status == 200);
            shown += usize::from(answer.body.contains("the server failed and is out of service"));
        }
    }
    assert!(read >= 25 && shown >= 20, "{read} answers, {shown} of them about the failure");
}
