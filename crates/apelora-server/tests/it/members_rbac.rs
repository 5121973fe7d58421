//! Tests which personas (recorded test users) may access members, the audit trail and the settings.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::cloud::{Cloud, project};
use crate::fake_worker::{FakeWorker, report};
use crate::lab;

/// The access level expected for a persona (a recorded test user).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Access {
    Nothing,
    Read,
    Confirm,
}

/// Every persona (recorded test user) with its expected access level.
const PERSONAS: [(&str, Access); 24] = [
    ("system-admin", Access::Confirm),
    ("system-manager", Access::Read),
    ("system-member", Access::Read),
    ("system-reader", Access::Read),
    ("system-service", Access::Read),
    ("domain-admin", Access::Nothing),
    ("cloud-admin", Access::Nothing),
    ("unscoped", Access::Nothing),
    ("owner-a-admin", Access::Nothing),
    ("owner-a-manager", Access::Nothing),
    ("owner-a-member", Access::Nothing),
    ("owner-a-member2", Access::Nothing),
    ("owner-a-reader", Access::Nothing),
    ("owner-a-service", Access::Nothing),
    ("owner-a-appcred", Access::Nothing),
    ("lessee-a-admin", Access::Nothing),
    ("lessee-a-manager", Access::Nothing),
    ("lessee-a-member", Access::Nothing),
    ("lessee-a-reader", Access::Nothing),
    ("lessee-a-service", Access::Nothing),
    ("both-member", Access::Nothing),
    ("outsider-member", Access::Nothing),
    ("ironic", Access::Nothing),
    ("nova", Access::Nothing),
];

/// Returns each route's method, path, body, policy rule and required access level.
fn routes(record: &str) -> Vec<(&'static str, String, Value, &'static str, Access)> {
    let get = |path: &str, rule| ("GET", format!("/apelora/v1/{path}"), Value::Null, rule, Access::Read);
    vec![
        get("status", "apelora:member:get"),
        get("instances", "apelora:member:get"),
        get("members", "apelora:member:get"),
        get("members/s2", "apelora:member:get"),
        get("members/s2/explain", "apelora:member:get"),
        get("fence/records", "apelora:member:get"),
        get(&format!("fence/records/{record}"), "apelora:member:get"),
        get(&format!("fence/records/{record}/world"), "apelora:member:get"),
        get("audit", "apelora:audit:get"),
        get("audit?format=csv", "apelora:audit:get"),
        get("settings", "apelora:settings:get"),
        ("POST", "/apelora/v1/disable".to_owned(), json!({}), "apelora:cluster:disable", Access::Confirm),
        ("POST", "/apelora/v1/enable".to_owned(), json!({}), "apelora:cluster:enable", Access::Confirm),
        (
            "POST",
            "/apelora/v1/members/s2/confirm-off".to_owned(),
            json!({"member": "s2", "incarnation": 1, "reason": "r"}),
            "apelora:member:confirm_off",
            Access::Confirm,
        ),
        (
            "POST",
            "/apelora/v1/members/s2/trust".to_owned(),
            json!({"reason": "r"}),
            "apelora:member:trust",
            Access::Confirm,
        ),
        (
            "POST",
            "/apelora/v1/members/s2/end-boot".to_owned(),
            json!({"reason": "r"}),
            "apelora:member:end_boot",
            Access::Confirm,
        ),
        (
            "POST",
            "/apelora/v1/members/s2/dismiss".to_owned(),
            json!({"reason": "r"}),
            "apelora:member:dismiss",
            Access::Confirm,
        ),
        (
            "POST",
            "/apelora/v1/members/s2/shutdown-lock".to_owned(),
            json!({}),
            "apelora:member:shutdown_lock",
            Access::Confirm,
        ),
    ]
}

async fn seed_failed_member(cloud: &Cloud) -> String {
    // Give the member's node an owner and a lessee. Even they must not see its fencing.
    let operator = cloud.persona("system-admin");
    let (owner, lessee) = (project("owner-a-member"), project("lessee-a-admin"));
    cloud.node(&operator, "s2", Some(&owner), Some(&lessee)).await;
    let worker = FakeWorker::start(&cloud.lab.store).await;
    worker.fail_members(&["s2"]).await;
    let record = worker.record_refusal("s2", apelora_fencing::ReasonCode::BmcUnreachable).await;
    worker.publish(&report(&[("s1", "Online"), ("s2", "Offline"), ("s3", "Online")])).await;
    record
}

#[tokio::test]
async fn every_route_for_every_persona() {
    let folder = lab::root().join("tests/data/policy/keystone");
    let recorded: BTreeSet<String> = std::fs::read_dir(folder)
        .unwrap()
        .filter_map(|file| {
            let name = file.unwrap().file_name().into_string().unwrap();
            Some(name.strip_circumfix("token-", ".json")?.to_owned())
        })
        .collect();
    assert_eq!(
        recorded,
        PERSONAS.iter().map(|(name, _)| (*name).to_owned()).collect(),
        "every persona has a line"
    );

    let cloud = Cloud::start().await;
    let record = seed_failed_member(&cloud).await;
    let before = audit_rows(&cloud).await;
    let mut cases = 0;
    for (persona, may) in PERSONAS.iter().filter(|(_, may)| *may != Access::Confirm) {
        let token = cloud.persona(persona);
        for (method, path, body, rule, takes) in routes(&record) {
            let answer = cloud.call(&token, method, &path, Some(body).filter(|body| !body.is_null())).await;
            let at = format!("{persona} {method} {path}: {} {}", answer.status, answer.body);
            if *may >= takes {
                assert_eq!(answer.status, 200, "{at}");
            } else {
                assert_eq!(answer.status, 403, "{at}");
                assert_eq!(
                    answer.fault(),
                    format!("Access was denied to the following resource: {rule}"),
                    "{at}"
                );
                // The response does not reveal whether the member exists.
                let other = path.replace("s2", "s9").replace(&record, "x");
                let other = cloud.call(&token, method, &other, None).await;
                assert_eq!((other.status, other.fault()), (403, answer.fault()), "{at}");
            }
            cases += 1;
        }
    }
    assert_eq!(audit_rows(&cloud).await, before, "nobody of these changed anything");
    let operator = cloud.persona("system-admin");
    for (method, path, body, _, _) in routes(&record) {
        let body = Some(body).filter(|body| !body.is_null());
        cloud.call(&operator, method, &path, body.clone()).await.expect(200);
        let answer = cloud.send(&[], method, &path, body.as_ref()).await;
        assert_eq!(answer.status, 401, "{method} {path}");
        let answer = cloud.send(&[("X-Auth-Token", "unknown")], method, &path, body.as_ref()).await;
        assert_eq!(answer.status, 401, "{method} {path}");
        cases += 3;
    }
    // The audit trail attributes the confirmation to the operator.
    let rows =
        cloud.call(&operator, "GET", "/apelora/v1/audit?action=cluster.member.confirmed_off", None).await;
    assert_eq!(rows.expect(200).json()["audit"][0]["user"], crate::cloud::user("system-admin"));
    println!("{cases} cases");
    assert!(cases >= 260, "only {cases} cases");
}

#[tokio::test]
async fn only_a_system_admin_reaches_the_targets_of_messages() {
    let cloud = Cloud::start().await;
    for (persona, may) in PERSONAS {
        let token = cloud.persona(persona);
        // The admin's statuses show that the request passed the policy.
        for (method, path, admin_status) in
            [("GET", "", 200), ("POST", "", 400), ("DELETE", "/none", 404), ("POST", "/none/test", 404)]
        {
            let answer = cloud.call(&token, method, &format!("/apelora/v1/targets{path}"), None).await;
            let expected = if may == Access::Confirm { admin_status } else { 403 };
            assert_eq!(answer.status, expected, "{persona} {method} {path}: {}", answer.body);
        }
    }
}

async fn audit_rows(cloud: &Cloud) -> usize {
    let all = apelora_store::AuditQuery { limit: 10_000, ..apelora_store::AuditQuery::default() };
    cloud.lab.store.audit(&all).await.unwrap().len()
}

#[tokio::test]
async fn in_an_older_deployment_project_admins_are_operators_here_too() {
    let cloud = Cloud::configured(
        |_| {},
        |server| {
            server.policy.settings.enforce_new_defaults = false;
            server.policy.authority.project_admin_is_system = true;
        },
    )
    .await;
    let record = seed_failed_member(&cloud).await;
    for (persona, may) in [("owner-a-admin", true), ("owner-a-member", false), ("lessee-a-reader", false)] {
        let token = cloud.persona(persona);
        for (method, path, body, _, _) in routes(&record) {
            let answer = cloud.call(&token, method, &path, Some(body).filter(|body| !body.is_null())).await;
            assert_eq!(
                answer.status,
                if may { 200 } else { 403 },
                "{persona} {method} {path}: {}",
                answer.body
            );
        }
    }
}
