//! Tests the commands that show or answer a worker's report, against a real `apelora server`. The tests fill the database
//! as a worker would.

use std::io::{Read as _, Write as _};
use std::sync::Arc;
use std::time::Duration;

use apelora_explain::situation::Situation;
use apelora_fencing::ReasonCode;
use apelora_fencing::bmc_map::{MapSha, Provider};
use apelora_fencing::cluster_view::{Healing, ListedStatus, NewConnection};
use apelora_fencing::decide::Verdict;
use apelora_fencing::decision_input::{LeaderLeaseFacts, MemberFacts, ViewFacts};
use apelora_fencing::ids::{HolderId, Incarnation, RecordId};
use apelora_fencing::proof::PowerState;
use apelora_fencing::stored_rows::BootSign;
use apelora_fencing::write::{
    Check, CheckFinding, GuardValues, Intent, Means, Observation, ObservedMember, OnlineDetails,
};
use apelora_fencing::{BootTime, Clock, Limits, MemberName, World, Write, decide};
use apelora_leader::supervisor::{Absence, Retries};
use apelora_status::condition::{Cause, Condition};
use apelora_status::document::{
    CheckStatus, MapCondition, MapStatus, MappedStatus, MemberStatus, PassStatus, PowerStatus, StatusDocument,
};
use apelora_status::instance::InstanceStatus;
use apelora_status::instance::PlanKind;
use apelora_status::text::ReasonText as _;
use apelora_store::{DatabaseUrl, LeaderConfig, LeaderHandle, Store, StoreConfig};
use serde_json::{Value, json};

use crate::command::{apelora, run, run_with_input};
use crate::nodes::{TestServer, sql};
use crate::terminal::{run_in_terminal, terminal, widest};

/// An API server, plus a handle for writing to its database as the leading worker.
struct LeaderFixture {
    server: TestServer,
    leader: LeaderHandle,
    runtime: tokio::runtime::Runtime,
}

struct FrozenClock;

impl Clock for FrozenClock {
    fn boot(&self) -> BootTime {
        BootTime::new(Duration::from_secs(1_000))
    }
}

/// Builds a worker status report that is `age` old and shows two of five members as failed.
fn report(age: Duration) -> StatusDocument {
    let facts = |name: &str, status: &str| MemberFacts {
        offline_for: (status == "Offline").then_some(Duration::from_secs(65)),
        second_view_agrees: true,
        mapped: name != "s3",
        ever_online: true,
        ..MemberFacts::new(MemberName::from(name), Some(ListedStatus::from_name(status)))
    };
    let world = World {
        fence_after: Duration::from_secs(30),
        view: ViewFacts {
            readable: true,
            responder_online: true,
            leader_online: true,
            healing: Healing::Off,
        },
        lease: LeaderLeaseFacts { held: true, remaining: Duration::from_secs(25) },
        mapping_valid: true,
        open: None,
        history_gap: None,
        failure_domain_rule: false,
        single_view: false,
        verified_only: false,
        shutdown_timeout: None,
        connection: NewConnection::Works,
        members: vec![
            facts("s1", "Online"),
            facts("s2", "Offline"),
            facts("s3", "Offline"),
            facts("s4", "Online"),
            facts("s5", "Online"),
        ],
    };
    let decision = decide(&world, &Limits::PRODUCTION);
    let status = |verdict: &Verdict| {
        let status = json!({"member": verdict.member, "condition": Condition::from(Cause::Healthy), "action": verdict.action, "guards": verdict.findings, "answers": false, "instances": [], "was_sent_power_off": false});
        serde_json::from_value(status).unwrap()
    };
    let mut members: Vec<MemberStatus> = decision.verdicts.iter().map(status).collect();
    members[1].check = Some(CheckStatus {
        age_ms: 90_000,
        reason: Some(ReasonCode::BmcUnreachable),
        detail: "no route".to_owned(),
    });
    members[1].instances = vec![InstanceStatus {
        location: Some("s2".into()),
        ..InstanceStatus::new("default", "mail", PlanKind::Restart, Some("s4".into()))
    }];
    for (member, facts) in members.iter_mut().zip(&world.members) {
        let situation = Situation {
            has_storage_lease: false,
            was_sent: false,
            is_untouched: false,
            product: apelora_status::Product::Incus,
            world: &world,
            facts,
            verdict: decision.verdict(&member.member).unwrap(),
            row: None,
            age: Duration::ZERO,
            heartbeat: None,
            power_off: None,
            last_failure: None,
            absence: Absence::default(),
            needs_restore: false,
            blocked_for: None,
            retries: Retries::None,
            obstacle: None,
            instances: &member.instances,
            check: member.check.as_ref(),
            reboot: None,
            dry_run: false,
        };
        member.condition = situation.condition();
    }
    let mapped = ["s1", "s2", "s4", "s5"].map(|member| MappedStatus {
        member: member.into(),
        provider: Provider::Redfish,
        target: format!("https://{member}.bmc"),
        uuid: None,
        secrets: vec![format!("APELORA_BMC_SECRET_{}", member.to_uppercase())],
    });
    StatusDocument {
        version: apelora_status::VERSION.to_owned(),
        lease_problems: Vec::new(),
        roster_problem: None,
        layout: Default::default(),
        product: apelora_status::Product::Incus,
        capacity: None,
        worker: "w1".to_owned(),
        dry_run: false,
        pass: Some(PassStatus {
            list_age_ms: 0,
            age_ms: u64::try_from(age.as_millis()).unwrap(),
            responder: Some("s1".into()),
            second: Some("s4".into()),
            problem: None,
            refuses_certificate: false,
            world,
        }),
        in_progress: None,
        map: MapStatus {
            condition: MapCondition::Valid,
            sha256: None,
            problem: None,
            warnings: vec!["s9: the cluster lists no such member\u{1b}[2J".to_owned()],
            members: mapped.to_vec(),
        },
        members,
        settings: Vec::new(),
    }
}

impl LeaderFixture {
    fn begin() -> Self {
        let server = TestServer::start(&[]);
        let runtime =
            tokio::runtime::Builder::new_multi_thread().enable_all().worker_threads(1).build().unwrap();
        let url = format!("sqlite://{}", server.dir.path().join("apelora.db").display());
        let leader = runtime.block_on(async {
            let store = Store::connect(&StoreConfig::new(DatabaseUrl::parse(&url).unwrap())).await.unwrap();
            let config = LeaderConfig::new(Limits::PRODUCTION, "w1");
            #[expect(clippy::disallowed_methods, reason = "an id for a test")]
            let me = HolderId(uuid::Uuid::new_v4());
            store.campaign(&config, me, Arc::new(FrozenClock)).await.unwrap().unwrap()
        });
        let fixture = Self { server, leader, runtime };
        fixture.observe(&["s1", "s2", "s3", "s4", "s5"], &ObservedMember::Online(OnlineDetails::default()));
        fixture.observe(&["s2", "s3"], &ObservedMember::Away(None));
        fixture.report(Duration::from_secs(1));
        fixture
    }

    fn write(&self, write: Write) {
        self.runtime.block_on(self.leader.commit(write)).result.unwrap();
    }

    fn observe(&self, members: &[&str], seen: &ObservedMember) {
        let seen = members
            .iter()
            .map(|m| Observation { member: MemberName::from(*m), state: seen.clone() })
            .collect();
        self.write(Write::Observed(seen));
    }

    fn report(&self, age: Duration) {
        self.publish(&report(age));
    }

    fn publish(&self, report: &StatusDocument) {
        let text = serde_json::to_string(report).unwrap();
        self.runtime.block_on(self.leader.publish(&text)).unwrap();
    }

    fn member(&self, name: &str) -> Value {
        self.server.ok(&["member", "show", name, "--format", "json"]).json()["member"].clone()
    }
}

/// Returns the table row that starts with `begin`.
fn line<'a>(text: &'a str, begin: &str) -> &'a str {
    text.lines().find(|line| line.starts_with(begin)).unwrap_or_else(|| panic!("no {begin:?} in {text}"))
}

#[test]
fn members_are_listed_shown_and_explained() {
    let fixture = LeaderFixture::begin();
    let server = &fixture.server;
    let list = server.ok(&["member", "list"]).out;
    let (title, list) = list.split_once('\n').unwrap();
    assert_eq!(
        title,
        "s3 is offline and not fenced: the BMC map does not name it. s2 is being fenced (BMC power-off). Action required."
    );
    assert!(list.starts_with("Worker w1 leads (epoch 1); its last pass was "), "{list}");
    assert!(line(list, "s2 ").contains("  being fenced  "), "{list}");
    assert!(line(list, "s2 ").ends_with("  1          no: it is offline"), "{list}");
    let conditions = &list[list.find("\nAction required:").unwrap()..];
    assert_eq!(
        conditions,
        "\nAction required:\n  s3: offline and not fenced for 65 s: the BMC map does not name it. Check the server. If \
         it is off: `apelora member confirm-off s3`.\n\nOther states:\n  s2: being fenced \
         (BMC power-off).\n"
    );
    let settings = server.ok(&["settings", "show"]).out;
    assert!(settings.contains(r"s9: the cluster lists no such member\u{1b}[2J"), "{settings}");
    let json = server.ok(&["member", "list", "--format", "json"]).json();
    assert_eq!((&json["members"][1]["name"], &json["leader"]["current"]), (&json!("s2"), &json!(true)));

    let shown = server.ok(&["member", "show", "s2"]).out;
    assert!(shown.starts_with("s2: being fenced (BMC power-off).\nWorker w1 leads"), "{shown}");
    for part in [
        "\nincarnation  1\n",
        "\nBMC          redfish at https://s2.bmc (no UUID; APELORA_BMC_SECRET_S2)\n",
        "\nprotected  no: it is offline\n",
        "\nInstances\n",
        "But s2 must be fenced first.",
        "no route",
    ] {
        assert!(shown.contains(part), "{part:?} in {shown}");
    }
    assert!(shown.find("\nInstances\n") < shown.find("\nDetails\n") && !shown.contains("Guards"), "{shown}");
    let guards = server.ok(&["fence", "explain", "s2", "--all"]).out;
    assert_eq!(guards.lines().filter(|line| line.starts_with("yes  ")).count(), 24, "{guards}");

    let explained = server.ok(&["fence", "explain", "s3"]).out;
    assert!(explained.starts_with("s3: offline and not fenced for 65 s: "), "{explained}");
    let remedy = ReasonCode::NotMapped.remedy_for("s3");
    assert!(explained.contains("\naction   refuse\n") && explained.contains(&remedy), "{explained}");
    let mapping = line(&explained, "NO   mapping ");
    assert!(mapping.ends_with(ReasonCode::NotMapped.sentence()), "{mapping}");
    // The printed input of the decision can be fed to `fence replay`.
    let world = server.ok(&["fence", "explain", "s3", "--world"]).out;
    let again = run_with_input(server.dir.path(), &["fence", "replay"], &world);
    assert_eq!((again.code, again.err.as_str()), (0, ""), "{again:?}");
    assert!(again.out.contains("not_mapped"), "{again:?}");

    assert!(
        server
            .refused(&["member", "show", "s9"])
            .contains("Member s9 could not be found.\n  apelora member list\n(HTTP 404)")
    );
    for name in ["S1", "s1.example.org"] {
        assert!(server.refused(&["member", "show", name]).contains("found. Did you mean s1?"), "{name}");
    }
    assert!(server.refused(&["fence", "explain", "s9"]).contains("(HTTP 404)"));
}

#[test]
fn on_a_terminal_what_was_found_goes_on_below_itself_and_is_not_cut() {
    let fixture = LeaderFixture::begin();
    let environment = [("APELORA_ENDPOINT", fixture.server.url.as_str())];
    for (command, reason) in [
        (["member", "show", "s2"], ReasonCode::BmcUnreachable),
        (["fence", "explain", "s3"], ReasonCode::NotMapped),
    ] {
        let remedy = reason.remedy_for(if reason == ReasonCode::NotMapped { "s3" } else { "s2" });
        let text = run_in_terminal(90, apelora(fixture.server.dir.path(), &environment, &command));
        assert!(widest(&text) <= 90, "{text}");
        let words: Vec<_> = text.split_whitespace().collect();
        assert!(words.join(" ").contains(&remedy), "{text}");
    }
}

#[test]
fn an_old_report_is_shown_as_what_it_is() {
    let fixture = LeaderFixture::begin();
    fixture.report(Duration::from_secs(240));
    let list = fixture.server.ok(&["member", "list"]).out;
    let first = "No worker is monitoring the servers, so none is protected. Action required.\n";
    let leader = "A worker leads (epoch 1), and its last pass was 4 min ago";
    assert!(list.strip_prefix(first).unwrap().starts_with(leader), "{list}");
    let s2 = line(&list, "  s2: ");
    let old = "  s2: in an unknown state: no worker has checked it for 4 min. Before that: being fenced";
    assert!(s2.starts_with(old), "{s2}");
    let alike = line(&list, "  s1, s4, s5: ");
    assert!(alike.ends_with("no worker has checked it for 4 min. Before that: online."), "{alike}");
    let json = fixture.server.ok(&["member", "list", "--format", "json"]).json();
    assert_eq!((&json["leader"]["current"], &json["members"][1]["status"]), (&json!(false), &Value::Null));
}

#[test]
fn work_start_and_disable_succeed_only_once_the_release_is_confirmed() {
    let fixture = LeaderFixture::begin();
    // s1 releases late, s2 has failed, s4 never releases, and s5 has released.
    let publish = |has_s1_released: bool| {
        let mut told = report(Duration::ZERO);
        for (index, valve) in
            [(0, json!("open")), (1, Value::Null), (3, json!("open")), (4, json!("released"))]
        {
            let is_released = index == 4 || index == 0 && has_s1_released;
            let lease =
                json!({"valve": valve, "is_released": is_released, "unarmed": null, "clause": "it is armed"});
            told.members[index].network_lease = Some(serde_json::from_value(lease).unwrap());
        }
        fixture.publish(&told);
    };
    publish(false);
    let server = &fixture.server;
    for name in ["s1", "s2", "s4"] {
        let uuid = format!("0b9f5b0e-5d0e-4b7a-9c1e-2f6a1d2c3b4{}", &name[1..]);
        sql(server, &format!("UPDATE apelora_member SET hardware_uuid = '{uuid}' WHERE member = '{name}'"));
        server.ok(&["node", "create", "--driver", "fake-hardware", "--name", name, "--uuid", &uuid]);
    }
    let list = server.ok(&["member", "list"]).out;
    assert!(list.contains("Valves:\n  s1, s4: armed, open.\n  s2: no answer.\n  s5: released."), "{list}");
    assert!(line(&server.ok(&["member", "show", "s4"]).out, "valve ").ends_with("armed, open"));

    let (dir, environment) = (server.dir.path(), [("APELORA_ENDPOINT", server.url.as_str())]);
    let start = |member| ["member", "work", "start", member, "--reason", "cables", "--force"].to_vec();
    let [s1, s2, s4, all] = std::thread::scope(|scope| {
        let runs = [start("s1"), start("s2"), start("s4"), vec!["disable"]]
            .map(|arguments| scope.spawn(move || run(dir, &environment, &arguments)));
        for round in 0.. {
            assert!(round > 10 || !runs[0].is_finished(), "s1 was not waited for");
            if runs.iter().all(std::thread::ScopedJoinHandle::is_finished) {
                break;
            }
            let _ = fixture.runtime.block_on(fixture.leader.renew());
            publish(round >= 10);
            std::thread::sleep(Duration::from_millis(500));
        }
        runs.map(|run| run.join().unwrap())
    });
    assert!(s1.code == 0 && s1.out.ends_with("Its network lease is released.\n"), "{s1:?}");
    assert!(s2.code == 0 && s2.out.contains("NOT confirmed: the release of s2 "), "{s2:?}");
    for refused in [&s4, &all] {
        let words = ["the release of s4 from", "DO NOT PULL CABLES YET", "Your wish is stored"];
        assert!(refused.code == 1 && words.iter().all(|it| refused.err.contains(it)), "{refused:?}");
    }
    assert!(s4.out.is_empty() && all.out.starts_with("HA is disabled, but members may still be armed."));
    assert_eq!(fixture.member("s4")["power_locks"][0]["reason"], "cables");
}

#[test]
fn without_a_worker_there_is_nothing_to_show() {
    let server = TestServer::start(&[]);
    let list = server.ok(&["member", "list"]).out;
    assert!(list.contains("No worker has ever led"), "{list}");
    assert_eq!(server.ok(&["audit", "list", "--format", "json"]).json(), json!([]));
    assert_eq!(server.ok(&["audit", "list", "--format", "jsonl"]).out, "");
}

#[test]
fn a_persons_word_repeats_the_name() {
    let fixture = LeaderFixture::begin();
    let server = &fixture.server;
    let confirm = |arguments: &[&str]| {
        server.run(&[&["member", "confirm-off", "s2", "--reason", "both cables pulled"], arguments].concat())
    };
    // Without a terminal, `--yes` must repeat the member's name exactly.
    for (arguments, words) in
        [(&[][..], "--yes s2"), (&["--yes", "s3"], "--yes s3"), (&["--yes", "S2"], "--yes S2")]
    {
        let output = confirm(arguments);
        assert_eq!((output.code, output.out.as_str()), (2, ""), "{output:?}");
        assert!(output.err.contains(words), "{output:?}");
    }
    let online = server.run(&["member", "confirm-off", "s1", "--reason", "r", "--yes", "s1"]);
    assert_eq!(online.code, 1, "{online:?}");
    assert!(online.err.contains("seen_online") && online.err.contains("(HTTP 409)"), "{online:?}");
    let other = confirm(&["--yes", "s2", "--incarnation", "5"]);
    assert_eq!(other.code, 1, "{other:?}");
    assert!(other.err.contains("back_online"), "{other:?}");
    let empty = server.run(&["member", "confirm-off", "s2", "--reason", " ", "--yes", "s2"]);
    assert_eq!(empty.code, 1, "{empty:?}");
    assert_eq!(fixture.member("s2")["fenced"], false);

    let output = confirm(&["--yes", "s2", "--format", "json"]);
    assert_eq!(output.code, 0, "{output:?}");
    assert_eq!(output.json()["proof"], "person");
    // A summary of what the operator confirmed goes to standard error.
    for part in [
        "You are about to confirm that s2 is off",
        "incarnation       1",
        "bmc_unreachable",
        "s2: being fenced (BMC power-off).",
        "APELORA WILL FENCE IT: no confirmation is needed.",
        "Consequences: one of its instances starts on another member.",
        "run twice",
        "no node is bound to member s2",
    ] {
        assert!(output.err.contains(part), "{part} in {}", output.err);
    }
    assert_eq!(fixture.member("s2")["proof"]["kind"], "person");
    let list = server.ok(&["member", "list"]).out;
    assert!(line(&list, "  s2: ").starts_with("  s2: fenced (confirmed manually) "), "{list}");
}

#[test]
fn a_word_that_the_bmc_contradicts_needs_a_flag() {
    let fixture = LeaderFixture::begin();
    let server = &fixture.server;
    let mut told = report(Duration::from_secs(1));
    told.members[1].power = Some(PowerStatus { age_ms: 90_000, state: PowerState::On });
    fixture.publish(&told);
    let confirm = ["member", "confirm-off", "s2", "--reason", "it is dark", "--yes", "s2"];
    let refused = server.run(&confirm);
    assert_eq!((refused.code, refused.out.as_str()), (1, ""), "{refused:?}");
    for part in ["ITS BMC READS ON (90 s ago).", "--although-it-reads-on"] {
        assert!(refused.err.contains(part), "{part} in {refused:?}");
    }
    assert_eq!(fixture.member("s2")["fenced"], false);
    assert_eq!(server.run(&[&confirm[..], &["--although-it-reads-on"]].concat()).code, 0);
    assert_eq!(fixture.member("s2")["fenced"], true);
}

#[test]
fn a_person_says_that_a_member_hangs() {
    let fixture = LeaderFixture::begin();
    let end = ["member", "end-boot", "s2", "--reason", "it hangs in its firmware"];
    assert!(fixture.server.ok(&end).out.contains("did not count as booting"));
    fixture.write(Write::BootSigns(vec![("s2".into(), BootSign::PowerCameBack)]));
    assert!(fixture.server.ok(&end).out.starts_with("s2 no longer counts as booting"));
    let rows = fixture.server.ok(&["audit", "list", "--action", "cluster.member.boot_ended"]).out;
    assert!(rows.contains("hangs and does not boot"), "{rows}");
}

#[test]
fn a_person_at_a_terminal_types_the_name() {
    let fixture = LeaderFixture::begin();
    let server = &fixture.server;
    for (typed, code) in [("\n", 1), ("y\n", 1), ("yes\n", 1), ("s22\n", 1), ("\u{4}", 1), ("s2\n", 0)] {
        let (mut person, command) = terminal(100);
        let arguments = ["member", "confirm-off", "s2"];
        let environment = [("APELORA_ENDPOINT", server.url.as_str())];
        let mut child = apelora(server.dir.path(), &environment, &arguments).stdin(command).spawn().unwrap();
        let mut err = child.stderr.take().unwrap();
        let mut read_prompt = |end: &str| {
            let mut prompt = String::new();
            while !prompt.ends_with(end) {
                let mut byte = [0];
                err.read_exact(&mut byte).unwrap_or_else(|_| panic!("nobody was asked: {prompt}"));
                prompt.push(char::from(byte[0]));
            }
            prompt
        };
        let summary = read_prompt("How do you know that it is off? ");
        assert!(summary.contains("last BMC reading") && !summary.contains("last Online"), "{summary}");
        person.write_all(b"seen dark\n").unwrap();
        read_prompt("confirm: ");
        person.write_all(typed.as_bytes()).unwrap();
        assert_eq!(child.wait().unwrap().code(), Some(code), "{typed:?}");
        assert_eq!(fixture.member("s2")["fenced"], code == 0, "{typed:?}");
    }
}

#[test]
fn a_distrusted_bmc_is_trusted_again() {
    let fixture = LeaderFixture::begin();
    let server = &fixture.server;
    let found = |found| fixture.write(Write::Checked(vec![Check { member: "s1".into(), finding: found }]));
    let trust = ["bmc", "trust", "s1", "--reason", "cables were swapped"];
    found(CheckFinding::Contradiction);
    assert_eq!(fixture.member("s1")["distrusted"], true);
    assert!(server.refused(&trust).contains("stays distrusted"));
    found(CheckFinding::Good);
    assert_eq!(server.ok(&trust).out, "The BMC of s1 is trusted again.\n");
    assert_eq!(fixture.member("s1")["distrusted"], false);
    let again = server.ok(&[&trust[..], &["--format", "json"]].concat()).json();
    assert_eq!(again, json!({"member": "s1", "was_distrusted": false}));
}

#[test]
fn settings_are_shown_with_their_source() {
    let fixture = LeaderFixture::begin();
    let shown = fixture.server.ok(&["settings", "show"]).out;
    let listen = line(&shown, "APELORA_LISTEN ");
    assert!(listen.contains("127.0.0.1:0") && listen.ends_with("flag"), "{listen}");
    assert!(line(&shown, "APELORA_DATABASE_URL ").ends_with("default"), "{shown}");
    assert!(line(&shown, "s2 ").contains("APELORA_BMC_SECRET_S2"), "{shown}");
    let json = fixture.server.ok(&["settings", "show", "--format", "json"]).json();
    assert_eq!(json["map"]["condition"], "valid");
}

#[test]
fn names_of_every_kind_are_asked_for_as_they_are() {
    let fixture = LeaderFixture::begin();
    for name in ["a/b", "s 1", "é", "%2F", "\u{1b}[2J", "-s1"] {
        let refused = fixture.server.run(&["member", "show", "--", name]);
        assert_eq!(refused.code, 1, "{refused:?}");
        let error = refused.err.replacen("\n  apelora member list\n", " ", 1);
        assert!(!error.trim_end().chars().any(char::is_control), "{refused:?}");
    }
    for name in ["", ".", ".."] {
        assert_eq!(fixture.server.run(&["member", "show", name]).code, 2, "{name:?}");
    }
}

#[test]
fn a_past_decision_is_replayed_from_its_record() {
    let fixture = LeaderFixture::begin();
    let (world, record) = (report(Duration::ZERO).pass.unwrap().world, RecordId(uuid::Uuid::from_u128(7)));
    let intent = Intent {
        record,
        member: "s2".into(),
        incarnation: Incarnation(1),
        uuid: None,
        cloned_uuid: None,
        means: Means::Bmc(Provider::Redfish, MapSha::from_bytes([7; 32])),
        target: "10.0.0.12".to_owned(),
        guard_values: GuardValues {
            offline_for: Duration::from_secs(65),
            members_total: 5,
            members_offline: 2,
            lease_remaining: Duration::from_secs(25),
        },
        witnesses: ("s1".into(), None),
        world: Arc::new(world.clone()),
    };
    fixture.write(Write::Intent(intent));
    let print = ["fence", "world", &record.0.to_string()];
    let input = fixture.server.ok(&print).out;
    assert_eq!(serde_json::from_str::<World>(&input).unwrap(), world);
    let replayed = run_with_input(fixture.server.dir.path(), &["fence", "replay"], &input);
    assert!(replayed.code == 0 && replayed.out.contains(r#""action":"intent""#), "{replayed:?}");
    // The record itself has the input too.
    let address = crate::running::address(&fixture.server.url);
    let (_, answer) =
        crate::running::request(&address, "GET", &format!("/apelora/v1/fence/records/{}", record.0), "");
    let shown: Value = serde_json::from_str(&answer[answer.find('{').unwrap()..]).unwrap();
    assert_eq!(serde_json::from_str::<World>(&shown["world"].to_string()).unwrap(), world);

    sql(&fixture.server, "DELETE FROM apelora_fence_world");
    let old = fixture.server.run(&print);
    assert!(old.code == 1 && old.out.is_empty() && old.err.contains("an older version"), "{old:?}");
}
