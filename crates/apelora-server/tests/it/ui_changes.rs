//! Tests the forms of the web UI: their effects, their errors, and who may submit them.

use std::sync::{Arc, Mutex};

use apelora_fencing::proof::PowerState;
use apelora_fencing::restart_plan::Health;
use apelora_fencing::stored_rows::{BootSign, DoubleRun};
use apelora_fencing::write::{CheckFinding, ObservedMember, OnlineDetails, Write};
use apelora_server::{SimulatedServer, Simulation};
use apelora_status::condition::{BootStart, Cause};
use apelora_status::document::PowerStatus;
use serde_json::json;

use crate::client::{self, HttpResponse};
use crate::cloud::{Cloud, custom_token_body, project};
use crate::fake_worker::{FakeWorker, report};
use crate::lab::Lab;
use crate::ui_holds::field;

pub(crate) const FORM: (&str, &str) = ("Content-Type", "application/x-www-form-urlencoded");
pub(crate) const OWN_PAGE: (&str, &str) = ("Sec-Fetch-Site", "same-origin");

pub(crate) fn encoded(fields: &[(&str, &str)]) -> String {
    form_urlencoded::Serializer::new(String::new()).extend_pairs(fields).finish()
}

/// Sends a form as the browser does.
pub(crate) async fn send(lab: &Lab, path: &str, fields: &[(&str, &str)]) -> HttpResponse {
    client::send(lab.address, "POST", path, &[FORM, OWN_PAGE], Some(encoded(fields).as_bytes())).await
}

pub(crate) async fn open(lab: &Lab, path: &str) -> String {
    client::send(lab.address, "GET", path, &[], None).await.expect(200).body
}

/// Asserts that a form submission succeeded: the response redirects to `page`.
#[track_caller]
pub(crate) fn assert_redirect(answer: &HttpResponse, page: &str) {
    assert_eq!((answer.status, answer.header("location")), (303, Some(page)), "{}", answer.body);
}

#[track_caller]
pub(crate) fn assert_contains(page: &str, texts: &[&str]) {
    for text in texts {
        assert!(page.contains(text), "{text} in {page}");
    }
}

#[tokio::test]
async fn holds_are_added_and_released_on_the_page_of_their_node() {
    let lab = Lab::sqlite().await;
    lab.node("n1").await;
    let path = "/ui/nodes/n1";
    let add = [("action", "add"), ("type", "hardware_failure"), ("reason", "disk <3>, HW-1")];
    assert_redirect(&send(&lab, path, &add).await, "/ui/nodes/n1?done=add");
    let page = open(&lab, "/ui/nodes/n1?done=add").await;
    assert_contains(&page, &["The hold was added.", "n1 is out of service.</h1>", "disk &lt;3&gt;, HW-1"]);

    // A rejected form keeps the user's input.
    let refused = send(&lab, path, &add).await.expect(409);
    assert_contains(
        &refused.body,
        &[
            "This hold already exists on the node.",
            "value=\"disk &lt;3&gt;, HW-1\"",
            "value=\"hardware_failure\" selected",
            "n1 is out of service.",
        ],
    );
    let entries = lab.get("/v1/nodes/n1/maintenance").await;
    let hold = entries["maintenance"][0]["uuid"].as_str().unwrap();
    let release = [("action", "release"), ("hold", hold)];
    assert_redirect(&send(&lab, path, &release).await, "/ui/nodes/n1?done=release");
    assert_eq!(lab.get("/v1/nodes/n1/maintenance").await["maintenance"], json!([]));
    assert_contains(
        &send(&lab, path, &release).await.expect(404).body,
        &["has ended in the meantime", "n1 is in service."],
    );
    assert_contains(
        &send(&lab, path, &[("action", "explode")]).await.expect(400).body,
        &["This page cannot do that."],
    );
    send(&lab, "/ui/nodes/n9", &add).await.expect(404);
}

#[tokio::test]
async fn a_form_of_another_site_changes_nothing() {
    let lab = Lab::sqlite().await;
    lab.node("n1").await;
    let body = encoded(&[("action", "add"), ("type", "operator_hold"), ("reason", "r")]);
    let own = format!("http://{}", lab.address);
    let post = async |headers: &[(&str, &str)]| {
        let headers: Vec<_> = [FORM].iter().chain(headers).copied().collect();
        client::send(lab.address, "POST", "/ui/nodes/n1", &headers, Some(body.as_bytes())).await
    };
    for foreign in [
        &[][..],
        &[("Origin", "null")],
        &[("Origin", "http://site.example")],
        &[("Origin", "http://127.0.0.1:1")],
        &[("Sec-Fetch-Site", "cross-site")],
        &[("Sec-Fetch-Site", "same-site"), ("Origin", &own)],
        &[("Sec-Fetch-Site", "none")],
    ] {
        let refused = post(foreign).await.expect(403);
        assert_contains(&refused.body, &["Nothing was changed."]);
        assert!(refused.header("content-security-policy").is_some(), "{foreign:?}");
    }
    assert_eq!(lab.get("/v1/nodes/n1").await["maintenance"], false);
    post(&[("Origin", &own)]).await.expect(303);
    assert_eq!(lab.get("/v1/nodes/n1").await["maintenance"], true);
}

#[tokio::test]
async fn several_holds_are_released_after_a_look_at_what_stays() {
    let lab = Lab::sqlite().await;
    lab.node("n1").await;
    lab.node("n2").await;
    let first = lab.entry("n1", "operator_hold", "power work").await;
    let second = lab.entry("n2", "operator_hold", "power work").await;
    lab.entry("n2", "hardware_failure", "fan 2").await;
    assert_contains(&open(&lab, "/ui/holds").await, &["Release the chosen…", &format!("value=\"{first}\"")]);

    let path = format!("/ui/holds/release?hold={first}&hold={second}&hold=gone");
    let preview = open(&lab, &path).await;
    assert_contains(
        &preview,
        &["Release 2 holds? 1 node returns to service, 1 stays out.", "stays out of service", "fan 2"],
    );
    let release = [("action", "release"), ("shown", field(&preview, "shown")), ("note", "CHG-1 is over")];
    assert_contains(
        &send(&lab, &path, &release).await.expect(200).body,
        &[
            "Released 2 holds. 1 node returned to service. 1 node stayed out of service.",
            ">stayed out of service<",
            "fan 2",
        ],
    );
    let left = lab.get("/apelora/v1/maintenance").await;
    assert_eq!(left["maintenance"].as_array().unwrap().len(), 1, "{left}");
    assert_eq!(left["maintenance"][0]["releasable"], true);
    let history = lab.get("/v1/nodes/n1/history?detail=true").await.to_string();
    assert!(history.contains("CHG-1 is over"), "{history}");
    assert_contains(&open(&lab, &path).await, &["There is nothing to release."]);
}

#[tokio::test]
async fn nodes_are_found_and_get_a_hold_together() {
    let lab = Lab::sqlite().await;
    lab.sql(
        "WITH RECURSIVE s(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM s WHERE i < 1200) \
         INSERT INTO nodes (uuid, name, driver, provision_state, conductor_group, maintenance, protected, version) \
         SELECT printf('%08x-0000-4000-8000-000000000000', i), printf('n%04d', i), 'fake-hardware', 'enroll', '', 0, 0, \
         '1.44' FROM s",
    )
    .await;
    let first = open(&lab, "/ui/nodes").await;
    assert_contains(&first, &["The first 100 nodes.", ">n0001</a>", ">n0100</a>"]);
    let next = "/ui/nodes?marker=00000064-0000-4000-8000-000000000000";
    assert!(first.contains(next) && !first.contains(">n0101</a>"), "{first}");
    assert_contains(&open(&lab, next).await, &[">n0101</a>", "First page"]);
    let found = open(&lab, "/ui/nodes?text=N119&maintenance=").await;
    assert_contains(
        &found,
        &["10 nodes found.", ">n1190</a>", "name=\"node\" value=\"000004a6-0000-4000-8000-000000000000\""],
    );
    assert_contains(&open(&lab, "/ui/nodes?maintenance=true").await, &["No node matches."]);

    let path = "/ui/holds/add?node=n0001&node=n0002";
    assert_contains(&open(&lab, path).await, &["Take 2 nodes out of service?", "n0001 and n0002"]);
    let add = |entry_type| [("action", "add"), ("type", entry_type), ("reason", "CHG-1 <b>")];
    let refused = send(&lab, path, &add("fault")).await.expect(400);
    assert_contains(
        &refused.body,
        &["0 of 2 nodes got the hold.", "is reserved", "value=\"CHG-1 &lt;b&gt;\""],
    );
    for result in [">changed<", "It had this hold already."] {
        let added = send(&lab, path, &add("operator_hold")).await.expect(200);
        assert_contains(&added.body, &["<h1>2 nodes got the hold.</h1>", ">n0001</a>", result]);
    }
    assert_contains(&open(&lab, "/ui/nodes?maintenance=true").await, &["2 nodes found.", "CHG-1 &lt;b&gt;"]);
    assert_contains(&open(&lab, "/ui/holds/add").await, &["No node was chosen."]);
    send(&lab, "/ui/holds/add?node=n9", &add("operator_hold")).await.expect(404);
}

/// A stub simulation with one server that can be made to fail.
#[derive(Debug, Default)]
struct StubSimulation(Mutex<Vec<String>>);

impl Simulation for StubSimulation {
    fn servers(&self) -> Vec<SimulatedServer> {
        vec![SimulatedServer { name: "s1".to_owned(), is_broken: !self.0.lock().unwrap().is_empty() }]
    }

    fn play(&self, event: &str, server: &str) -> Result<(), String> {
        if server != "s1" {
            return Err(format!("there is no {server}"));
        }
        self.0.lock().unwrap().push(event.to_owned());
        Ok(())
    }
}

#[tokio::test]
async fn servers_of_the_demo_are_broken_on_the_page() {
    let real = Lab::sqlite().await;
    assert!(!open(&real, "/ui/").await.contains("demo"));
    let toy = Arc::new(StubSimulation::default());
    let lab = Lab::configured(|config| config.simulation = Some(toy.clone())).await;
    assert_contains(&open(&lab, "/ui/").await, &["Break s1"]);
    let action = ("action", "simulate");
    assert_redirect(
        &send(&lab, "/ui/", &[action, ("failure", "hang"), ("break", "s1")]).await,
        "/ui/?done=simulate",
    );
    assert_contains(&open(&lab, "/ui/").await, &["Repair s1"]);
    assert_redirect(
        &send(&lab, "/ui/", &[action, ("failure", "break"), ("repair", "s1")]).await,
        "/ui/?done=simulate",
    );
    assert_eq!(*toy.0.lock().unwrap(), ["hang", "heal"]);
    assert_contains(
        &send(&lab, "/ui/", &[action, ("break", "s9")]).await.expect(409).body,
        &["there is no s9"],
    );
}

#[tokio::test]
async fn a_person_confirms_a_server_off() {
    let lab = Lab::sqlite().await;
    let worker = FakeWorker::start(&lab.store).await;
    worker.observe(&["s1", "s2", "s3"], &ObservedMember::Online(OnlineDetails::default())).await;
    worker.observe(&["s2"], &ObservedMember::Away(None)).await;
    let mut told = report(&[("s1", "Online"), ("s2", "Offline"), ("s3", "Online")]);
    let member = &mut told.members[1];
    member.power = Some(PowerStatus { age_ms: 4_000, state: PowerState::On });
    member.condition = crate::fake_worker::not_fenced(apelora_fencing::ReasonCode::NeverOff);
    worker.publish(&told).await;

    let path = "/ui/servers/s2";
    let page = open(&lab, path).await;
    assert_contains(
        &page,
        &["popovertarget=\"confirm-dialog\"", "Its BMC reads On", "name=\"incarnation\" value=\"1\""],
    );
    let confirm = |name: &'static str, ticked: bool| {
        let mut fields = vec![
            ("action", "confirm-off"),
            ("incarnation", "1"),
            ("member", name),
            ("reason", "cables pulled"),
        ];
        fields.extend(ticked.then_some(("although_it_reads_on", "true")));
        fields
    };
    let wrong = send(&lab, path, &confirm("s3", true)).await.expect(400);
    assert_contains(
        &wrong.body,
        &[
            "You typed s3, and this is the page of s2.",
            "value=\"cables pulled\"",
            "<section class=\"card grave\" id=\"confirm\" data-keep>",
        ],
    );
    let contradicted = send(&lab, path, &confirm("s2", false)).await.expect(409);
    assert_contains(
        &contradicted.body,
        &["its BMC read On", "Only if you see that it is off, tick the box."],
    );
    assert!(!contradicted.body.contains("reads_on: ") && !contradicted.body.contains("say so with"));
    assert!(!contradicted.body.contains("reads_on: ") && !contradicted.body.contains("--although"));
    assert_eq!(lab.get("/apelora/v1/members/s2").await["member"]["fenced"], false);

    // The confirmation succeeds, but the page shows a warning.
    let confirmed = send(&lab, path, &confirm("s2", true)).await.expect(200);
    assert_contains(&confirmed.body, &["Your confirmation was recorded.", "no node is bound to member s2"]);
    assert_eq!(lab.get("/apelora/v1/members/s2").await["member"]["fenced"], true);
    let rows = lab.get("/apelora/v1/audit?action=cluster.member.confirmed_off").await;
    assert!(rows["audit"][0].to_string().contains("cables pulled"), "{rows}");
}

#[tokio::test]
async fn a_person_trusts_a_bmc_and_ends_a_boot() {
    let lab = Lab::sqlite().await;
    let worker = FakeWorker::start(&lab.store).await;
    worker.observe(&["s1", "s2", "s3"], &ObservedMember::Online(OnlineDetails::default())).await;
    worker.observe(&["s2"], &ObservedMember::Away(None)).await;
    let mut told = report(&[("s1", "Online"), ("s2", "Offline"), ("s3", "Online")]);
    let condition = &mut told.members[1].condition;
    condition.cause =
        Cause::Booting { start: BootStart::AwaitsPower, left: Default::default(), down_for: None };
    condition.may_be_booting = true;
    worker.publish(&told).await;
    worker.record_check("s1", CheckFinding::Contradiction).await;
    let trust = [("action", "trust"), ("reason", "cables were swapped")];
    assert_contains(&open(&lab, "/ui/servers/s1").await, &["Trust it again"]);
    assert_contains(
        &send(&lab, "/ui/servers/s1", &trust).await.expect(409).body,
        &["stays distrusted", "cables were swapped"],
    );
    worker.record_check("s1", CheckFinding::Good).await;
    assert_redirect(&send(&lab, "/ui/servers/s1", &trust).await, "/ui/servers/s1?done=trust");
    assert_eq!(lab.get("/apelora/v1/members/s1").await["member"]["distrusted"], false);

    worker.write(Write::BootSigns(vec![("s2".into(), BootSign::PowerCameBack)])).await;
    assert_contains(&open(&lab, "/ui/servers/s2").await, &["It hangs and does not boot"]);
    let end = |reason| [("action", "end-boot"), ("reason", reason)];
    assert_contains(&send(&lab, "/ui/servers/s2", &end(" ")).await.expect(400).body, &["say how you know"]);
    assert_redirect(
        &send(&lab, "/ui/servers/s2", &end("firmware error")).await,
        "/ui/servers/s2?done=end-boot",
    );
    let rows = lab.get("/apelora/v1/audit?action=cluster.member.boot_ended").await;
    assert!(rows["audit"][0].to_string().contains("firmware error"), "{rows}");
}

#[tokio::test]
async fn planned_work_begins_and_ends_on_the_page_of_the_server() {
    let lab = Lab::sqlite().await;
    let worker = FakeWorker::start(&lab.store).await;
    worker.observe(&["s1", "s2", "s3"], &ObservedMember::Online(OnlineDetails::default())).await;
    worker.publish(&report(&[("s1", "Online"), ("s2", "Online"), ("s3", "Online")])).await;
    let begin = |reason| [("action", "start-work"), ("reason", reason), ("hours", "2")];
    let path = "/ui/servers/s2";
    assert!(!open(&lab, path).await.contains("Begin work on s2"), "it has no node");
    assert_contains(&send(&lab, path, &begin("new disk")).await.expect(409).body, &["s2 has no node"]);
    let node = lab.node("n2").await;
    lab.bind("s2", &node).await;

    assert_contains(&open(&lab, path).await, &["Begin work on s2"]);
    assert_contains(&send(&lab, path, &begin("--")).await.expect(400).body, &["Describe the work."]);
    let begun = worker.with_passes(&["s1", "s2", "s3"], send(&lab, path, &begin("new disk"))).await;
    assert_redirect(&begun, "/ui/servers/s2?done=start-work");
    let lock = lab.get("/apelora/v1/members/s2").await["member"]["power_locks"][0].clone();
    assert_eq!((&lock["reason"], &lock["overdue"]), (&json!("new disk"), &json!(false)), "{lock}");
    assert!(lock["until"].is_string(), "{lock}");

    // While the server is Offline, ending the planned work would get it switched off.
    worker.observe(&["s2"], &ObservedMember::Away(None)).await;
    worker.publish(&report(&[("s1", "Online"), ("s2", "Offline"), ("s3", "Online")])).await;
    let hold = lock["entry_uuid"].as_str().unwrap();
    let end = [("action", "end-work"), ("hold", hold)];
    assert_contains(
        &send(&lab, path, &end).await.expect(409).body,
        &["fenced by its BMC at once", "name=\"switch_off\""],
    );
    assert_eq!(lab.get(&format!("/v1/nodes/{node}")).await["maintenance"], true);
    let end = [end[0], end[1], ("switch_off", "true")];
    assert_redirect(&send(&lab, path, &end).await, "/ui/servers/s2?done=end-work");
    assert_eq!(lab.get(&format!("/v1/nodes/{node}")).await["maintenance"], false);
    assert_contains(&send(&lab, path, &end).await.expect(404).body, &["This work has ended already."]);
}

#[tokio::test]
async fn forms_stand_where_policy_lets_the_reader_send_them() {
    let cloud = Cloud::start().await;
    let admin = cloud.persona("system-admin");
    let owner = project("owner-a-member");
    cloud.node(&admin, "n1", Some(&owner), None).await;
    let member = cloud.persona("owner-a-member");
    for (who, entry_type) in [(&admin, "power_lock"), (&admin, "operator_hold"), (&member, "operator_hold")] {
        let entry = json!({"type": entry_type, "reason": "r"});
        cloud.call(who, "POST", "/v1/nodes/n1/maintenance", Some(entry)).await.expect(201);
    }
    let ben =
        cloud.issue_token(custom_token_body("system-admin", "ben", None, &["admin", "member", "reader"]));
    for (token, releases, adds, locks) in [
        (&admin, 3, true, true),
        (&ben, 3, true, true),
        (&member, 1, true, false),
        (&cloud.persona("owner-a-reader"), 0, false, false),
        (&cloud.persona("system-reader"), 0, false, false),
    ] {
        let headers = [("X-Auth-Token", token.as_str())];
        let page = cloud.send(&headers, "GET", "/ui/nodes/n1", None).await.expect(200).body;
        assert_eq!(page.matches("value=\"release\"").count(), releases, "{page}");
        assert_eq!(page.contains("value=\"add\""), adds, "{page}");
        assert_eq!(page.contains("value=\"power_lock\""), locks, "{page}");
        let holds = cloud.send(&headers, "GET", "/ui/holds", None).await.expect(200).body;
        assert_eq!(holds.matches("type=\"checkbox\" name=\"hold\"").count(), releases, "{holds}");
        if releases == 0 {
            let headers = [("X-Auth-Token", token.as_str()), OWN_PAGE, FORM];
            let body = encoded(&[("action", "add"), ("type", "operator_hold"), ("reason", "r")]);
            let address = cloud.lab.address;
            client::send(address, "POST", "/ui/nodes/n1", &headers, Some(body.as_bytes())).await.expect(403);
        }
    }
    // Releasing another person's power lock requires a note.
    let headers = [("X-Auth-Token", ben.as_str())];
    let page = cloud.send(&headers, "GET", "/ui/nodes/n1", None).await.expect(200).body;
    assert_contains(&page, &["may be working there.", "name=\"note\""]);
}

#[tokio::test]
async fn a_person_holds_a_server_whose_bmc_reports_bad_health() {
    let lab = Lab::sqlite().await;
    let node = lab.node("s1").await;
    let worker = FakeWorker::start(&lab.store).await;
    worker.observe(&["s1", "s2", "s3"], &ObservedMember::Online(OnlineDetails::default())).await;
    lab.bind("s1", &node).await;
    let mut report = report(&[("s1", "Online"), ("s2", "Online"), ("s3", "Online")]);
    report.members[0].health = Some(Health::Critical);
    worker.publish(&report).await;
    let (path, reason) = ("/ui/servers/s1", "The BMC of s1 reports the health Critical");
    assert_contains(&open(&lab, path).await, &[&format!("value=\"{reason}\"")]);
    assert_eq!(lab.get("/v1/nodes/s1").await["maintenance"], false, "the hold is only offered");

    let add = [("action", "add"), ("type", "hardware_failure"), ("reason", reason)];
    assert_redirect(&send(&lab, path, &add).await, "/ui/servers/s1?done=add");
    let hold = &lab.get("/v1/nodes/s1/maintenance").await["maintenance"][0];
    assert_eq!((&hold["type"], &hold["reason"]), (&json!("hardware_failure"), &json!(reason)));
    assert_contains(&open(&lab, path).await, &["a hold for a hardware failure"]);
}

#[tokio::test]
async fn a_double_run_shows_without_a_leader_and_is_dismissed_on_the_page_of_its_server() {
    let lab = Lab::sqlite().await;
    let worker = FakeWorker::start(&lab.store).await;
    worker.observe(&["s1", "s2", "s3"], &ObservedMember::Online(OnlineDetails::default())).await;
    let instances = vec!["default/<b>web".to_owned()];
    let double_run = Some(DoubleRun { instances, has_kept_running: true, since: Default::default() });
    worker
        .write(Write::ReturnChecked {
            member: "s2".into(),
            incarnation: apelora_fencing::Incarnation(1),
            double_run,
        })
        .await;
    worker.resign().await;
    assert_eq!(lab.get("/apelora/v1/status").await["findings"][0]["code"], "may_run_twice");
    let page = open(&lab, "/ui/servers/s2").await;
    assert_contains(&page, &["Dismiss the warning", "It may still run"]);
    assert!(!page.contains("<b>web"), "{page}");

    let dismiss = |reason| [("action", "dismiss"), ("reason", reason)];
    assert_contains(
        &send(&lab, "/ui/servers/s2", &dismiss(" ")).await.expect(400).body,
        &["say how you know"],
    );
    assert_redirect(
        &send(&lab, "/ui/servers/s2", &dismiss("no process")).await,
        "/ui/servers/s2?done=dismiss",
    );
    assert!(!lab.get("/apelora/v1/status").await.to_string().contains("may_run_twice"));
    let rows = lab.get("/apelora/v1/audit?action=cluster.member.double_run_dismissed").await;
    assert!(rows["audit"][0].to_string().contains("no process"), "{rows}");
}
