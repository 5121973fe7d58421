//! Tests that the pages overlook nothing in a large fleet, and find nothing that the user may not see.

use serde_json::json;

use crate::client;
use crate::cloud::{Cloud, project};
use crate::lab::Lab;
use crate::ui_changes::{assert_contains, encoded, open, send};
use crate::ui_holds::{visit, window};

const LEGAL_HOLD: [(&str, &str); 4] =
    [("action", "add"), ("type", "legal_hold"), ("reason", "audit"), ("reference", "CASE-7")];

/// Starts a server with the nodes `n00001` to `n21000`.
async fn fleet() -> Lab {
    let lab = Lab::sqlite().await;
    lab.sql(
        "WITH RECURSIVE s(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM s WHERE i < 21000) \
         INSERT INTO nodes (uuid, name, driver, provision_state, conductor_group, maintenance, protected, version) \
         SELECT printf('%08x-0000-4000-8000-000000000000', i), printf('n%05d', i), 'fake-hardware', 'enroll', '', 0, 0, \
         '1.44' FROM s",
    )
    .await;
    lab
}

async fn search(lab: &Lab, text: &str) -> String {
    open(lab, &format!("/ui/nodes?{}", encoded(&[("text", text)]))).await
}

#[tokio::test]
async fn the_search_reaches_the_last_node() {
    let lab = fleet().await;
    assert_contains(&search(&lab, "N21000").await, &["1 node found.", ">n21000</a>"]);
    assert_contains(&search(&lab, "n20").await, &["The first 100 nodes.", ">n20000</a>", "Next page"]);
    // The database lets more than a page of these through, and only the last one matches.
    lab.sql("UPDATE nodes SET description = CASE id WHEN 21000 THEN 'Öl' ELSE 'lÖ' END WHERE id > 19500")
        .await;
    assert_contains(&search(&lab, "öl").await, &["1 node found.", ">n21000</a>"]);
}

#[tokio::test]
async fn rare_and_common_texts_are_paged_by_name() {
    let lab = fleet().await;
    // The names run against the order of the rows.
    lab.sql(
        "UPDATE nodes SET name = printf('m%05d', 21001 - id), maintenance = 0, description = \
         CASE WHEN id % 140 = 0 THEN 'common, rare' WHEN id % 20 = 0 THEN 'common' END",
    )
    .await;
    for (text, step, headline) in [("rare", 140, "50 nodes found."), ("common", 20, "The first 100 nodes.")] {
        let names = |page: &str| -> Vec<usize> {
            page.split("\">m").filter_map(|rest| rest.split_once("</a>")?.0.parse().ok()).collect()
        };
        let wanted: Vec<_> = (1..=21_000).step_by(step).take(200).collect();
        assert_eq!(names(&search(&lab, text).await), wanted[..100], "{text}");
        let marker = format!("{:08x}-0000-4000-8000-000000000000", 21_001 - wanted[99]);
        let second = open(&lab, &format!("/ui/nodes?text={text}&marker={marker}")).await;
        assert_contains(&second, &[headline]);
        assert_eq!(names(&second), wanted[100..], "{text}");
        let held = open(&lab, &format!("/ui/nodes?text={text}&maintenance=true")).await;
        assert_contains(&held, &["No node matches."]);
    }
}

on_every_engine!(
    #[tokio::test]
    async fn every_engine_searches_the_same_fields_in_any_case(engine: &str, lab: Lab) {
        let parent = lab.node("parent").await;
        let child = json!({
            "driver": "fake-hardware", "name": "child", "parent_node": parent, "resource_class": "bm.Large",
            "description": "GRÖSSE Стойка 50%", "uuid": "abcdef01-0000-4000-8000-000000000000",
        });
        lab.call("POST", "/v1/nodes", Some(child)).await.expect(201);
        lab.entry("child", "operator_hold", "fan two").await;
        lab.entry("child", "hardware_failure", "disk").await;
        for hold in [&window("2099-01-02T22:00", "2099-01-03T02:00")[..], &LEGAL_HOLD] {
            send(&lab, "/ui/nodes/child", hold).await.expect(303);
        }
        lab.sql("UPDATE nodes SET owner = 'p-own', lessee = 'p-rent', provision_state = 'active' WHERE name = 'child'").await;
        for text in [
            "CHILD",
            "ABCDEF01-",
            "p-own",
            "p-rent",
            "active",
            "bm.large",
            "Fan Two",
            "grösse",
            "сТОЙКА",
            "%",
            "Hardware failure",
            "hardware failure: disk",
            "chg-1",
            "case-7",
        ] {
            let page = search(&lab, text).await;
            assert!(
                page.contains("1 node found.") && page.contains(">child</a>"),
                "{engine}, {text}: {page}"
            );
        }
        assert_contains(&search(&lab, "case").await, &["<b><bdi>CASE-7</bdi></b>"]);
        for text in ["c_ild", "grosse", "a\0", "power lock", "hardware failure: fan"] {
            assert!(search(&lab, text).await.contains("No node matches."), "{engine}, {text}");
        }
    }
);

#[tokio::test]
async fn a_tenant_finds_only_its_own_nodes() {
    let cloud = Cloud::start().await;
    let (admin, tenant) = (cloud.persona("system-admin"), cloud.persona("owner-a-member"));
    cloud.node(&admin, "rack-own", Some(&project("owner-a-member")), None).await;
    cloud.node(&admin, "rack-other", Some("another-project"), None).await;
    let headers = [("X-Auth-Token", tenant.as_str())];
    let page =
        client::send(cloud.lab.address, "GET", "/ui/nodes?text=rack", &headers, None).await.expect(200);
    assert_contains(&page.body, &["1 node found.", ">rack-own</a>"]);
    visit(&cloud, &admin, "/ui/nodes/rack-own", &LEGAL_HOLD).await.expect(303);
    for (token, headline) in [(&admin, "1 node found."), (&tenant, "No node matches.")] {
        assert_contains(&visit(&cloud, token, "/ui/nodes?text=CASE-7", &[]).await.body, &[headline]);
    }
}

#[tokio::test]
async fn the_newest_of_many_holds_is_found_and_keeps_its_node_out_of_service() {
    let lab = fleet().await;
    lab.sql(
        "UPDATE nodes SET maintenance = 1, maintenance_reason = 'operator_hold'; \
         INSERT INTO node_maintenance (uuid, node_id, type, reference, scope, asserted_by, asserted_by_project, asserted_at) \
         SELECT uuid, id, 'operator_hold', name, 'system', 'ada', '', '2026-01-01 00:00:00.000000' FROM nodes ORDER BY id",
    )
    .await;
    lab.entry("n00001", "hardware_failure", "fan two").await;
    assert_contains(&open(&lab, "/ui/holds").await, &["At least 20000 nodes", "only the oldest 20000."]);
    assert_contains(&search(&lab, "n").await, &["The first 100 nodes."]);
    assert_contains(&open(&lab, "/ui/holds?text=fan").await, &["1 hold on 1 node matches."]);
    let preview = open(&lab, "/ui/holds/release?reference=n00001&all=true").await;
    assert_contains(&preview, &["Release 1 hold? Its node stays out of service."]);
}
