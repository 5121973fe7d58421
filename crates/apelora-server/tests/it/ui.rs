//! Tests the pages of the web UI: their content, and who may see them.

use apelora_fencing::HolderId;
use apelora_fencing::write::{ObservedMember, OnlineDetails};
use apelora_server::AuthStrategy;
use apelora_status::worker_report::WorkerReport;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;

use crate::client::{self, HttpResponse};
use crate::cloud::{Cloud, project};
use crate::fake_worker::{FakeWorker, report};
use crate::goldens::user_line;
use crate::lab::{Lab, new_id};

/// The header that Chromium sends when a user navigates to a page.
const BROWSER: (&str, &str) = (
    "Accept",
    "text/html,application/xhtml+xml,application/xml;q=0.9,image/avif,image/webp,*/*;q=0.8,application/signed-exchange;v=b3;q=0.7",
);

/// A member name that pages must escape, both in text and in URLs.
const HOSTILE: &str = "<b>s9/\"?&";

async fn open(lab: &Lab, path: &str) -> HttpResponse {
    client::send(lab.address, "GET", path, &[BROWSER], None).await
}

#[track_caller]
fn assert_page(answer: &HttpResponse, status: u16, title: &str) {
    assert_eq!(answer.status, status, "{}", answer.body);
    assert_eq!(answer.header("content-type"), Some("text/html; charset=utf-8"));
    let policy = answer.header("content-security-policy").unwrap();
    assert!(policy.starts_with("default-src 'none';") && !policy.contains("unsafe"), "{policy}");
    assert_eq!(answer.header("x-content-type-options"), Some("nosniff"));
    assert_eq!(answer.header("cache-control"), Some("no-store"));
    assert!(answer.body.contains(&format!("<h1>{title}")), "{title} in {}", answer.body);
}

async fn cluster(store: &apelora_store::Store) -> FakeWorker {
    let worker = FakeWorker::start(store).await;
    worker.observe(&["s1", "s2", "s3", HOSTILE], &ObservedMember::Online(OnlineDetails::default())).await;
    worker.observe(&["s2"], &ObservedMember::Away(None)).await;
    let members = [("s1", "Online"), ("s2", "Offline"), ("s3", "Online"), (HOSTILE, "Online")];
    worker.publish(&report(&members)).await;
    worker
}

#[tokio::test]
async fn pages_show_what_the_api_knows() {
    let lab = Lab::sqlite().await;
    let _night = cluster(&lab.store).await;
    let uuid = lab.node("rack1-n1").await;
    lab.entry("rack1-n1", "hardware_failure", "disk <3>").await;

    let page = open(&lab, "/ui/").await;
    let status = lab.get("/apelora/v1/status").await;
    let verdict = status["headline"].as_str().unwrap();
    assert!(verdict.starts_with("s2 is being fenced (BMC power-off)."), "{verdict}");
    assert_eq!(status["brief"]["title"], "s2 is being fenced (BMC power-off). No action required yet.");
    assert_page(&page, 200, "s2 is being fenced (BMC power-off). No action required yet.</h1>");
    let address = "/ui/servers/%3Cb%3Es9%2F%22%3F%26";
    assert!(page.body.contains(address) && !page.body.contains("<b>s9"), "{}", page.body);
    assert_page(&open(&lab, address).await, 200, "&lt;b&gt;s9/&quot;?&amp; is online, but not protected.");
    assert_page(&open(&lab, "/ui/servers/s2").await, 200, "s2 is being fenced (BMC power-off).");
    for (path, title) in [
        ("/ui/holds", "1 node is out of service."),
        ("/ui/holds?text=disk&type=hardware_failure&days=", "1 hold on 1 node matches."),
        (&format!("/ui/nodes/{uuid}"), "rack1-n1 is out of service.</h1>"),
        ("/ui/nodes/rack1-n1", "rack1-n1 is out of service.</h1>"),
        ("/ui/audit", "What happened, newest first"),
        ("/ui/audit?member=&node=rack1-n1&from=2026-01-01", "What happened, newest first"),
        ("/ui/settings", "The BMC map is valid"),
        ("/ui/api", "The API, for programs"),
    ] {
        let page = open(&lab, path).await;
        assert_page(&page, 200, title);
        assert!(page.body.contains("rack1-n1") != matches!(path, "/ui/settings" | "/ui/api"), "{path}");
        assert!(!page.body.contains("disk <3>"), "{path}");
    }
    for path in ["/ui/", "/ui/servers/s1", "/ui/instances", "/ui/holds", "/ui/api", "/ui/docs/", "/ui/nope"] {
        let page = open(&lab, path).await.body;
        assert!(
            page.contains("<title>s2 is being fenced (BMC power-off). No action required yet. · "),
            "{path}: {page}"
        );
        assert!(page.contains("Servers fenced: "), "{path}: {page}");
        assert!(page.contains("href=\"/ui/instances\""), "{path}: {page}");
    }
    let own = lab.get("/apelora/v1/instances?member=s3").await;
    assert_eq!(
        Vec::from_iter(own["instances"].as_array().unwrap().iter().map(|it| &it["name"])),
        ["vm-of-s3"]
    );
    lab.entry("rack1-n1", "operator_hold", "swap cable with rack1-n10").await;
    let audit = open(&lab, "/ui/audit").await.body;
    assert_eq!(audit.matches("<span>rack1-n1: ").count(), 2, "{audit}");
    let found = open(&lab, "/ui/instances?text=of-s3").await.expect(200).body;
    assert!(found.contains("vm-of-s3") && !found.contains("vm-of-s1"), "{found}");
    for (path, status, title) in [
        ("/ui/servers/s8", 404, "There is nothing here."),
        ("/ui/nodes/rack9", 404, "There is nothing here."),
        ("/ui/nope/nope", 404, "There is nothing here."),
        ("/ui/audit?from=yesterday", 400, "A filter is not valid."),
    ] {
        assert_page(&open(&lab, path).await, status, title);
    }
    let own = [BROWSER, ("Sec-Fetch-Site", "same-origin")];
    let posted = client::send(lab.address, "POST", "/ui/", &own, None).await;
    assert_page(&posted, 405, "This page has no form.");
    assert_eq!(posted.header("allow"), Some("GET, HEAD"));
    for (path, kind) in
        [("/ui/style.css", "text/css"), ("/ui/live.js", "text/javascript"), ("/ui/icon.svg", "image/svg+xml")]
    {
        let asset = open(&lab, path).await.expect(200);
        assert!(asset.header("content-type").unwrap().starts_with(kind), "{path}");
        assert!(asset.header("content-security-policy").is_some(), "{path}");
    }
}

#[tokio::test]
async fn the_last_day_is_shown_as_lanes() {
    let lab = Lab::sqlite().await;
    assert!(!open(&lab, "/ui/").await.body.contains("Last 24 hours"));
    let worker = cluster(&lab.store).await;
    worker
        .publish(&report(&[("s1", "Online"), ("s2", "Online"), ("s3", "Online"), (HOSTILE, "Online")]))
        .await;
    let states = async |query: &str| lab.get(&format!("/apelora/v1/member-states{query}")).await;
    assert_eq!(states("").await["states"].as_array().unwrap().len(), 5);
    let of_s2 = states("?member=s2").await;
    assert_eq!(of_s2["states"][0]["state"], "being_switched_off", "{of_s2}");
    assert!(of_s2["states"][0]["ended_secs"].is_number() && of_s2["states"][1]["ended_secs"].is_null());
    lab.call("GET", "/apelora/v1/member-states?member=", None).await.expect(400);
    for (path, lanes) in [("/ui/", 4), ("/ui/servers/s2", 1), ("/ui/servers/%3Cb%3Es9%2F%22%3F%26", 1)] {
        let page = open(&lab, path).await;
        assert_page(&page, 200, "");
        assert_eq!(page.body.matches("<svg ").count(), lanes, "{path}: {}", page.body);
    }
}

#[tokio::test]
async fn holds_are_searched_beyond_the_first_page_of_the_api() {
    let lab = Lab::sqlite().await;
    lab.sql(
        "WITH RECURSIVE s(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM s WHERE i < 2100) \
         INSERT INTO nodes (uuid, name, driver, provision_state, conductor_group, maintenance, protected, version) \
         SELECT printf('%08x-0000-4000-8000-000000000000', i), 'node-' || i, 'fake-hardware', 'enroll', '', 1, 0, '1.44' \
         FROM s; \
         INSERT INTO node_maintenance (uuid, node_id, type, reason, scope, asserted_by, asserted_by_project, asserted_at) \
         SELECT uuid, id, 'operator_hold', 'reason ' || name, 'system', 'ada', '', '2026-07-01 00:00:00.000000' FROM nodes \
         ORDER BY id",
    )
    .await;
    let page = open(&lab, "/ui/holds").await;
    assert_page(&page, 200, "2100 nodes are out of service.");
    assert!(page.body.contains(">node-2100</a>") && !page.body.contains(">node-1</a>"));
    let found = open(&lab, "/ui/holds?text=node-2099").await;
    assert!(found.body.contains(">node-2099</a>") && !found.body.contains(">node-2100</a>"));
}

#[tokio::test]
async fn the_root_leads_browsers_to_the_pages_and_programs_to_the_api() {
    let lab = Lab::sqlite().await;
    for path in ["/", "/ui"] {
        let answer = open(&lab, path).await.expect(303);
        assert_eq!(answer.header("location"), Some("/ui/"), "{path}");
    }
    for accept in [None, Some("*/*"), Some("application/json"), Some("application/json, text/html")] {
        let headers: Vec<_> = accept.map(|accept| ("Accept", accept)).into_iter().collect();
        let document = client::send(lab.address, "GET", "/", &headers, None).await.expect(200).json();
        assert_eq!(document["name"], "OpenStack Ironic API", "{accept:?}");
    }
}

#[tokio::test]
async fn without_authentication_foreign_sites_can_neither_read_nor_change() {
    let lab = Lab::sqlite().await;
    let port = lab.address.port();
    let get = async |path: &str, host: &str| {
        let request = format!("GET {path} HTTP/1.1\r\n{host}Connection: close\r\n\r\n");
        client::raw(lab.address, request.as_bytes()).await.unwrap()
    };
    // Another site's name that resolves to this machine (DNS rebinding).
    let foreign = format!("Host: site.example:{port}\r\n");
    assert_page(&get("/ui/", &foreign).await, 403, "You may not see this.");
    for path in ["/v1/nodes", "/apelora/v1/members", "/apelora/v1/audit?format=csv", "/v1"] {
        let refused = get(path, &foreign).await.expect(403);
        let cached = refused.header("cache-control");
        assert_eq!(cached, path.starts_with("/apelora").then_some("no-store"), "{path}");
        let fault = refused.fault();
        assert!(fault.contains("only at localhost or an IP address"), "{path}: {fault}");
        for host in [format!("Host: localhost:{port}\r\n"), "Host: 10.0.0.1\r\n".to_owned(), String::new()] {
            get(path, &host).await.expect(200);
        }
    }
    assert_page(&get("/ui/", "Host: localhost\r\n").await, 200, "All nodes are in service.");

    lab.node("n1").await;
    let own = format!("http://{}", lab.address);
    let put = async |origin: &str| {
        let headers = [("Origin", origin), ("X-OpenStack-Ironic-API-Version", "1.115")];
        client::send(lab.address, "PUT", "/v1/nodes/n1/maintenance", &headers, None).await
    };
    for origin in ["http://site.example", "null", "", "http://127.0.0.1:1"] {
        put(origin).await.expect(403);
    }
    assert_eq!(lab.get("/v1/nodes/n1").await["maintenance"], false);
    put(&own).await.expect(202);
    // After DNS rebinding, `Origin` and `Host` both name the other site.
    let rebound = format!(
        "DELETE /v1/nodes/n1/maintenance HTTP/1.1\r\nHost: site.example:{port}\r\nOrigin: \
         http://site.example:{port}\r\nConnection: close\r\n\r\n"
    );
    client::raw(lab.address, rebound.as_bytes()).await.unwrap().expect(403);
    assert_eq!(lab.get("/v1/nodes/n1").await["maintenance"], true);
}

#[tokio::test]
async fn without_authentication_the_host_of_the_public_endpoint_is_served() {
    let endpoint = "https://cloud.example/baremetal".to_owned();
    let lab = Lab::configured(|config| config.public_endpoint = Some(endpoint)).await;
    let send = async |line: &str, host: &str| {
        let request =
            format!("{line} HTTP/1.1\r\nHost: {host}\r\nOrigin: https://{host}\r\nConnection: close\r\n\r\n");
        client::raw(lab.address, request.as_bytes()).await.unwrap().status
    };
    for line in ["GET /v1/nodes", "GET /apelora/v1/members", "GET /ui/", "POST /v1/nodes/detail"] {
        let served = if line.starts_with("GET") { 200 } else { 405 };
        assert_eq!(send(line, "cloud.example").await, served, "{line}");
        assert_eq!(send(line, "site.example").await, 403, "{line}");
    }
    assert_eq!(send("GET /ui/changes", "site.example").await, 403);
}

#[tokio::test]
async fn browsers_ask_for_the_password() {
    let folder = tempfile::tempdir().unwrap();
    let user_file = folder.path().join("users");
    std::fs::write(&user_file, user_line("alice", "wonder")).unwrap();
    let lab = Lab::configured(|config| config.auth = AuthStrategy::HttpBasic { user_file }).await;
    let asked = open(&lab, "/ui/").await;
    assert_page(&asked, 401, "You are not logged in.");
    assert!(asked.header("www-authenticate").unwrap().starts_with("Basic "));
    let credentials = format!("Basic {}", STANDARD.encode("alice:wonder"));
    let known = [BROWSER, ("Authorization", credentials.as_str())];
    let page = client::send(lab.address, "GET", "/ui/", &known, None).await;
    assert_page(&page, 200, "All nodes are in service.");
    assert!(page.body.contains(">alice<"), "{}", page.body);
    // Documents need no login, and then show neither the navigation nor the verdict.
    let public = open(&lab, "/ui/docs/runbooks/night").await.expect(200).body;
    assert!(public.contains("<title>Runbook: ") && !public.contains("href=\"/ui/holds\""), "{public}");
    lab.store.set_worker_report(HolderId(new_id()), Some(&WorkerReport::default())).await.unwrap();
    let own = client::send(lab.address, "GET", "/ui/docs/runbooks/night", &known, None).await;
    assert_eq!(own.header("cache-control"), Some("no-store"));
    assert!(
        own.body.contains("<title>No worker is monitoring") && own.body.contains("href=\"/ui/holds\""),
        "{}",
        own.body
    );
    // Browsers attach Basic credentials to cross-site requests too.
    let foreign = [("Authorization", credentials.as_str()), ("Origin", "https://site.example")];
    let body = json!({"driver": "fake-hardware", "name": "n1"}).to_string();
    client::send(lab.address, "POST", "/v1/nodes", &foreign, Some(body.as_bytes())).await.expect(403);
}

#[tokio::test]
async fn the_documents_are_searched_without_a_login() {
    let folder = tempfile::tempdir().unwrap();
    let user_file = folder.path().join("users");
    std::fs::write(&user_file, user_line("alice", "wonder")).unwrap();
    let lab = Lab::configured(|config| config.auth = AuthStrategy::HttpBasic { user_file }).await;
    for path in ["/ui/docs/", "/ui/docs/settings"] {
        assert!(open(&lab, path).await.expect(200).body.contains("action=\"/ui/docs/search\""), "{path}");
    }
    let found = open(&lab, "/ui/docs/search?text=may_run_twice").await.expect(200).body;
    assert!(found.contains("<mark>may_run_twice</mark>") && found.contains("/status#row-"), "{found}");
    assert!(!found.contains("href=\"/ui/holds\""), "{found}");
    let long = format!("?text={}", "z".repeat(10_000));
    for (query, title) in [
        ("", "What are you looking for?"),
        ("?text=%3Czzz%3E&page=-1", "No results for “<bdi>&lt;zzz&gt;</bdi>”"),
        ("?text=%FF%00%2F", "No results"),
        (long.as_str(), "No results"),
    ] {
        assert_page(&open(&lab, &format!("/ui/docs/search{query}")).await, 200, title);
    }
    let picture = open(&lab, "/ui/docs/images/overview.svg").await.expect(200);
    assert_eq!(picture.header("content-type"), Some("image/svg+xml"));
}

#[tokio::test]
async fn pages_show_what_policy_lets_the_reader_see() {
    let cloud = Cloud::start().await;
    let _night = cluster(&cloud.lab.store).await;
    let admin = cloud.persona("system-admin");
    for (name, owner) in [("own", project("owner-a-member")), ("foreign", "somebody-else".to_owned())] {
        cloud.node(&admin, name, Some(&owner), None).await;
        let entry = json!({"type": "operator_hold", "reason": "by an operator"});
        cloud.call(&admin, "POST", &format!("/v1/nodes/{name}/maintenance"), Some(entry)).await.expect(201);
    }
    let open = async |persona: &str, path: &str| {
        let token = cloud.persona(persona);
        cloud.send(&[BROWSER, ("X-Auth-Token", &token)], "GET", path, None).await
    };
    assert_page(&open("system-reader", "/ui/").await, 200, "s2 is being fenced (BMC power-off).");
    let all = open("system-reader", "/ui/holds").await;
    assert!(all.body.contains(">own</a>") && all.body.contains(">foreign</a>"), "{}", all.body);

    // Owners are redirected to the first page that they may see, which shows their node.
    let led = open("owner-a-member", "/ui/").await.expect(303);
    assert_eq!(led.header("location"), Some("/ui/holds"));
    let holds = open("owner-a-member", "/ui/holds").await;
    assert_page(&holds, 200, "1 node is out of service.");
    assert!(holds.body.contains(">own</a>") && !holds.body.contains("foreign"), "{}", holds.body);
    assert!(holds.body.contains("<title>Holds · Apelora</title>"), "the verdict is not for owners");
    assert!(!holds.body.contains("href=\"/ui/audit\"") && !holds.body.contains("href=\"/ui/settings\""));
    assert_page(
        &open("owner-a-member", "/ui/nodes/own").await,
        200,
        "own is out of service.</h1><p>You cannot release it.",
    );
    assert_page(&open("owner-a-member", "/ui/nodes/foreign").await, 404, "There is nothing here.");
    for path in ["/ui/servers/s2", "/ui/instances", "/ui/audit", "/ui/settings"] {
        assert_page(&open("owner-a-member", path).await, 403, "You may not see this.");
    }
    let unknown = cloud.send(&[BROWSER], "GET", "/ui/", None).await;
    assert_page(&unknown, 401, "Log in");
    assert!(unknown.body.contains("name=\"password\""), "{}", unknown.body);
}
