//! Tests incidents and availability, from the leader's samples to the API and the pages.

use std::time::Duration;

use apelora_fencing::recovery::InstanceId;
use apelora_fencing::write::{ObservedMember, OnlineDetails};
use apelora_maintenance::{Authority, Stamp};
use apelora_sharing::{Head, ListedHost, Role};
use apelora_status::outage::{InstanceSample, LastAnswer, Liveness, MemberSample, RunState, Sample};
use serde_json::{Value, json};

use crate::client;
use crate::fake_worker::{FakeWorker, report};
use crate::lab::{Lab, new_id};
use crate::ui_changes::{assert_contains, assert_redirect, open};

const INCIDENTS: &str = "/apelora/v1/incidents";
/// An instance's name that must stay text.
const WEB: &str = "<web>";

/// Publishes a sample in which s1 runs. The instance is on s2 unless it runs.
async fn publish(worker: &FakeWorker, is_s2_away: bool, is_planned: bool, state: RunState) {
    let away =
        Liveness::Away { last_answer: LastAnswer::Heartbeat(Duration::from_secs(25)), is_silent: true };
    let member = |name: &str, liveness| MemberSample {
        name: name.into(),
        liveness,
        is_planned,
        uptime: None,
        valve: None,
    };
    let up = Liveness::Up(Duration::ZERO);
    let location = if matches!(state, RunState::Running(_)) { "s1" } else { "s2" };
    let sample = Sample {
        members: vec![member("s1", up), member("s2", if is_s2_away { away } else { up })],
        instances: vec![InstanceSample {
            id: InstanceId::new("shop", WEB),
            member: location.into(),
            state,
            is_moved: false,
        }],
        ..Sample::default()
    };
    worker.publish_with_sample(&report(&[("s1", "Online"), ("s2", "Online")]), &sample).await;
}

const RUNS: RunState = RunState::Running(Duration::ZERO);

/// Begins an incident of s2, and leaves the status document empty.
pub(crate) async fn publish_failure(worker: &FakeWorker) {
    publish(worker, true, false, RunState::Unseen).await;
    worker.publish_text("{}").await;
}

async fn actions(lab: &Lab) -> Vec<String> {
    let rows = lab.get("/apelora/v1/audit").await["audit"].as_array().unwrap().clone();
    rows.iter().map(|row| row["action"].as_str().unwrap().to_owned()).collect()
}

/// Lets `secs` seconds pass on the database's clock, and elects a new leader.
async fn later(lab: &Lab, worker: FakeWorker, secs: u64) -> FakeWorker {
    worker.resign().await;
    lab.store.shift_clock(Duration::from_secs(secs));
    FakeWorker::start(&lab.store).await
}

async fn confirm_off(lab: &Lab) {
    let body = json!({"member": "s2", "incarnation": 1, "reason": "cables pulled"});
    lab.call("POST", "/apelora/v1/members/s2/confirm-off", Some(body)).await.expect(200);
    // The lab's server has a clock of its own.
    lab.sql("UPDATE apelora_audit SET at = datetime('now') || '.000000' WHERE user = 'noauth'").await;
}

#[track_caller]
fn assert_about(secs: &Value, expected: u64) {
    assert!((expected..expected + 20).contains(&secs.as_u64().unwrap()), "{secs} is not about {expected}");
}

on_every_engine!(
    #[tokio::test]
    async fn an_incident_outlasts_its_leader_and_ends_with_the_return(engine: &str, lab: Lab) {
        let worker = FakeWorker::start(&lab.store).await;
        publish(&worker, false, false, RUNS).await;
        let worker = later(&lab, worker, 1_000).await;
        publish(&worker, true, false, RunState::Unseen).await;
        let listed = lab.get(&format!("{INCIDENTS}?open=true")).await["incidents"][0].clone();
        assert_eq!(
            (&listed["state"], &listed["instances_down"]),
            (&json!("server_away"), &json!(1)),
            "{engine}"
        );
        let id = listed["id"].as_str().unwrap();

        let worker = later(&lab, worker, 100).await;
        publish(&worker, true, false, RUNS).await;
        let worker = later(&lab, worker, 200).await;
        publish(&worker, false, false, RUNS).await;
        let mut written = actions(&lab).await;
        written.retain(|action| action != "cluster.watch.resumed");
        assert_eq!(written, ["cluster.member.silent", "cluster.member.returned", "cluster.incident.ended"]);
        assert_eq!(lab.get(&format!("{INCIDENTS}?open=true")).await["incidents"], json!([]));

        let detail = lab.get(&format!("{INCIDENTS}/{id}")).await;
        assert_eq!(
            (&detail["incident"]["state"], &detail["instances"][0]["moved_to"]),
            (&json!("ended"), &json!("s1"))
        );
        assert_about(&detail["incident"]["away_secs"], 325);
        assert_about(&detail["instances"][0]["downtime_secs"], 125);
        let availability = lab.get("/apelora/v1/availability").await;
        assert_eq!(availability["instances"][0]["periods"][0]["outages"], 1);
        assert_about(&availability["servers"][1]["periods"][2]["unplanned_secs"], 323);
        assert_about(&availability["periods"][0]["not_watched_secs"], 1_300);

        let page = format!("/ui/incidents/{id}");
        assert_redirect(&client::send(lab.address, "GET", "/ui/incidents/s2", &[], None).await, &page);
        for path in [&*page, "/ui/availability?days=90"] {
            assert_contains(&open(&lab, path).await, &["shop/&lt;web&gt;"]);
        }
        for path in ["/ui/incidents", "/ui/servers/s2", "/ui/"] {
            assert_contains(&open(&lab, path).await, &[&page]);
        }
    }
);

#[tokio::test]
async fn the_end_of_a_proof_and_the_return_are_one_row() {
    let lab = Lab::sqlite().await;
    let worker = FakeWorker::start(&lab.store).await;
    worker.fail_members(&["s2"]).await;
    publish(&worker, true, false, RunState::Unseen).await;
    worker.publish(&report(&[("s1", "Online"), ("s2", "Offline")])).await;
    confirm_off(&lab).await;
    let worker = later(&lab, worker, 20).await;
    worker.observe(&["s2"], &ObservedMember::Online(OnlineDetails::default())).await;
    publish(&worker, false, false, RUNS).await;
    assert_eq!(actions(&lab).await.iter().filter(|action| *action == "cluster.member.returned").count(), 1);
    let list = lab.get(INCIDENTS).await["incidents"].clone();
    let [incident] = &list.as_array().unwrap()[..] else { panic!("{list}") };
    let steps = lab.get(&format!("{INCIDENTS}/{}", incident["id"].as_str().unwrap())).await["steps"].clone();
    let confirmed =
        steps.as_array().unwrap().iter().find(|step| step["kind"] == "cluster.member.confirmed_off");
    assert_eq!(confirmed.unwrap()["actor"], "anonymous");
    assert_eq!(confirmed.unwrap()["sentence"], "s2 is confirmed manually to be powered off: cables pulled");
}

#[tokio::test]
async fn a_proof_without_an_outage_is_an_incident_and_planned_work_is_none() {
    let lab = Lab::sqlite().await;
    let worker = FakeWorker::start(&lab.store).await;
    worker.fail_members(&["s2"]).await;
    worker.publish(&report(&[("s1", "Online"), ("s2", "Offline")])).await;
    confirm_off(&lab).await;
    let worker = later(&lab, worker, 600).await;
    worker.observe(&["s2"], &ObservedMember::Online(OnlineDetails::default())).await;
    publish(&worker, false, false, RUNS).await;
    let mut worker = worker;
    for is_planned in [true, false] {
        worker = later(&lab, worker, 600).await;
        publish(&worker, true, is_planned, RunState::Unseen).await;
        publish(&worker, false, is_planned, RUNS).await;
    }
    let first = lab.get(&format!("{INCIDENTS}?limit=1")).await;
    let next = first["next"].as_str().unwrap();
    let second = lab.get(&next[next.find(INCIDENTS).unwrap()..]).await;
    assert_eq!(
        (&first["incidents"][0]["start"], &second["incidents"][0]["start"]),
        (&json!("last_answer"), &json!("first_record"))
    );
    assert_eq!(second["next"], Value::Null);
    let earlier = lab.get(&format!("{INCIDENTS}/{}", second["incidents"][0]["id"].as_str().unwrap())).await;
    assert_about(&earlier["incident"]["away_secs"], 600);
    let downtime = &lab.get("/apelora/v1/availability").await["servers"][1]["periods"][0];
    assert_about(&downtime["planned_secs"], 24);
    assert_about(&downtime["unplanned_secs"], 24);
}

#[tokio::test]
async fn time_whose_audit_rows_are_deleted_counts_as_unknown() {
    let lab = Lab::configured(|config| config.audit_retention = Some(Duration::from_secs(7 * 86_400))).await;
    assert_eq!(lab.get("/apelora/v1/availability").await["known_since"], Value::Null);
    let worker = FakeWorker::start(&lab.store).await;
    publish(&worker, false, false, RUNS).await;
    assert_eq!(lab.get(INCIDENTS).await["not_watched_since"], Value::Null);
    lab.store.shift_clock(Duration::from_secs(20 * 86_400));
    assert_contains(&open(&lab, "/ui/incidents").await, &["The cluster is not monitored."]);
    let month =
        json!({"days": 30, "watched_secs": 0, "not_watched_secs": 7 * 86_400, "unknown_secs": 23 * 86_400});
    assert_eq!(lab.get("/apelora/v1/availability").await["periods"][0], month);
}

#[tokio::test]
async fn wrong_ids_get_a_remedy() {
    let lab = Lab::sqlite().await;
    for (path, status) in
        [("/s3", 404), ("/20270115-032104-s3", 404), ("/20270115-032104-", 404), ("?marker=7", 400)]
    {
        let answer = lab.call("GET", &format!("{INCIDENTS}{path}"), None).await.expect(status);
        assert!(answer.body.contains("id"), "{}", answer.body);
    }
    client::send(lab.address, "GET", "/ui/incidents/s9", &[], None).await.expect(404);
}

on_every_engine!(
    #[tokio::test]
    async fn more_incidents_than_one_read_takes_are_each_listed_and_counted_once(engine: &str, lab: Lab) {
        const COUNT: usize = 105;
        let mut worker = FakeWorker::start(&lab.store).await;
        publish(&worker, false, false, RUNS).await;
        for _ in 0..COUNT {
            worker = later(&lab, worker, 1_000).await;
            publish(&worker, true, false, RunState::Unseen).await;
            worker = later(&lab, worker, 100).await;
            publish(&worker, false, false, RUNS).await;
        }
        let list = async |query: &str| {
            lab.get(&format!("{INCIDENTS}{query}")).await["incidents"].as_array().unwrap().clone()
        };
        let all = list("").await;
        assert_eq!(all.len(), COUNT, "{engine}");
        assert_eq!(list(&format!("?limit=7&marker={}", all[49]["id"].as_str().unwrap())).await, all[50..57]);
        assert_eq!(lab.get("/apelora/v1/availability").await["instances"][0]["periods"][0]["outages"], COUNT);
    }
);

#[tokio::test]
async fn an_outage_of_the_cluster_is_one_incident_and_is_exported() {
    let lab = Lab::sqlite().await;
    let mut worker = FakeWorker::start(&lab.store).await;
    publish(&worker, false, false, RUNS).await;
    for _ in 0..2 {
        worker = later(&lab, worker, 100).await;
        worker.publish_with_sample(&report(&[]), &Sample::default()).await;
    }
    let lasting = lab.get(&format!("{INCIDENTS}?open=true")).await["incidents"][0].clone();
    assert_eq!((&lasting["state"], &lasting["instances_down"]), (&json!("cluster_away"), &Value::Null));

    let (liveness, uptime) = (Liveness::Up(Duration::ZERO), Some(Duration::from_secs(50)));
    let booted =
        |name: &str| MemberSample { name: name.into(), liveness, is_planned: false, uptime, valve: None };
    for (state, lasting_count) in [(RunState::Interrupted(None), 2), (RUNS, 0)] {
        let instances = vec![InstanceSample {
            id: InstanceId::new("=1+1", WEB),
            member: "s1".into(),
            state,
            is_moved: false,
        }];
        let sample = Sample { members: vec![booted("s1"), booted("s2")], instances, ..Sample::default() };
        worker.publish_with_sample(&report(&[("s1", "Online"), ("s2", "Online")]), &sample).await;
        let list = lab.get(&format!("{INCIDENTS}?open=true")).await;
        assert_eq!(list["incidents"].as_array().unwrap().len(), lasting_count, "{list}");
    }
    let list = lab.get(INCIDENTS).await;
    let [incident] = &list["incidents"].as_array().unwrap()[..] else { panic!("{list}") };
    assert_eq!((&incident["id"], &incident["members"]), (&lasting["id"], &json!(["s1", "s2"])));
    assert_about(&list["not_watched_secs"], 200);
    assert_eq!(lab.get(&format!("{INCIDENTS}?member=s1")).await["incidents"][0]["instances_down"], 1);
    let page = format!("/ui/incidents/{}", incident["id"].as_str().unwrap().replace('@', "%40"));
    assert_eq!(lab.get(&format!("{INCIDENTS}?member=cluster")).await["incidents"], json!([]));
    assert_redirect(&client::send(lab.address, "GET", "/ui/incidents/@cluster", &[], None).await, &page);
    assert_contains(&open(&lab, &page).await, &["s1 and s2 booted in that time.", "It came back with s1."]);
    assert_contains(&open(&lab, "/ui/incidents").await, &["now wait", "was not monitoring for 3 min"]);
    assert_contains(&open(&lab, "/ui/audit").await, &["It booted while no worker was monitoring it."]);

    assert_contains(&open(&lab, "/ui/availability?days=90").await, &["format=csv&amp;days=90"]);
    let export =
        async |query: &str| lab.call("GET", &format!("/apelora/v1/availability?{query}"), None).await;
    let csv = export("format=csv&days=90").await.expect(200).body;
    let [header, web, _, _] = csv.lines().collect::<Vec<_>>()[..] else { panic!("{csv}") };
    assert!(header.starts_with("kind,project,name,days,outages,"), "{csv}");
    assert!(web.starts_with("instance,\"'=1+1\",<web>,90,1,2"), "{csv}");
    for query in ["format=xml", "format=csv&days=7"] {
        export(query).await.expect(400);
    }
}

#[tokio::test]
async fn incident_says_that_its_server_had_not_joined() {
    for (hosts, is_unjoined) in [(&["s1"][..], true), (&["s1", "s2"], false), (&[], false)] {
        let lab = Lab::sqlite().await;
        let host = |name: &&str| ((*name).to_owned(), ListedHost { role: Role::Worker, is_member: true });
        let head = Head { number: 1, hosts: hosts.iter().map(host).collect(), ..Head::default() };
        let stamp = Stamp::new(new_id(), new_id(), apelora_incidents::utc(1_800_000_000), "h".into());
        lab.store.swap_head(None, &head, &[], &Authority::service("test"), &stamp).await.unwrap();
        let worker = FakeWorker::start(&lab.store).await;
        publish(&worker, true, false, RunState::Unseen).await;
        publish(&worker, false, false, RUNS).await;
        let incident = lab.get(INCIDENTS).await["incidents"][0].clone();
        let sentence = incident["sentence"].as_str().unwrap();
        assert_eq!(sentence.contains("It had not joined Apelora"), is_unjoined, "{sentence}");
    }
}
