//! Tests `apelora member work`, which sets a power lock on a member for planned work.

mod evacuation;
#[cfg(feature = "demo")]
mod rolling_reboot;

use apelora_lab::incus::InstancePlan;
use serde_json::json;

use crate::cluster::Cluster;
use crate::command::{CommandOutput, run};
use crate::nodes::{TestServer, sql};
use crate::refusals::advised;
use crate::running::{request, until};

/// Most of these tests run no worker, so the safety check would object.
const START: [&str; 7] = ["member", "work", "start", "s2", "--reason", "new disk", "--force"];

/// An API server with several operator accounts (password `secret`) and one known cluster member, `s2`.
pub(crate) struct Operators(TestServer);

impl Operators {
    fn start() -> Self {
        Self::start_with(&[])
    }

    pub(crate) fn start_with(more_flags: &[&str]) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let users = folder.path().join("users");
        let hash = "$2b$05$s2cUKv74ee1mKpoU3kRiqOKUQScwfzR13pSOplP0F3119A0G..Pbq";
        std::fs::write(
            &users,
            format!("anna:{hash}\nben:{hash}\nrobot:{hash}\nroot@s1:{hash}\nroot@s4:{hash}\n"),
        )
        .unwrap();
        let flags = ["--auth-strategy", "http_basic", "--http-basic-user-file", users.to_str().unwrap()];
        let server = TestServer::start(&[&flags, more_flags].concat());
        sql(
            &server,
            "INSERT INTO apelora_member (member, incarnation, online, distrusted, touched) VALUES ('s2', 1, 1, 0, 1)",
        );
        Self(server)
    }

    pub(crate) fn server(&self) -> &TestServer {
        &self.0
    }

    /// The environment variables with which a command runs as `user`.
    pub(crate) fn login<'a>(&'a self, user: &'a str) -> [(&'a str, &'a str); 4] {
        [
            ("OS_AUTH_TYPE", "http_basic"),
            ("OS_ENDPOINT", self.0.url.as_str()),
            ("OS_USERNAME", user),
            ("OS_PASSWORD", "secret"),
        ]
    }

    pub(crate) fn run(&self, user: &str, arguments: &[&str]) -> CommandOutput {
        run(self.0.dir.path(), &self.login(user), arguments)
    }

    /// Runs a command as `user` and asserts that it succeeds.
    #[track_caller]
    pub(crate) fn ok(&self, user: &str, arguments: &[&str]) -> CommandOutput {
        let output = self.run(user, arguments);
        assert_eq!(output.code, 0, "{arguments:?}: {output:?}");
        output
    }

    /// Runs a command as `user`, asserts that it is refused, and returns the error message.
    #[track_caller]
    fn refused(&self, user: &str, arguments: &[&str]) -> String {
        let output = self.run(user, arguments);
        assert_eq!((output.code, output.out.as_str()), (1, ""), "{arguments:?}: {output:?}");
        output.err
    }
}

/// Returns the arguments of the command in `message` that begins with `apelora {words}`.
#[track_caller]
fn suggested<'a>(message: &'a str, words: &str) -> Vec<&'a str> {
    let mut commands = message.split('`').filter_map(|part| part.strip_prefix("apelora "));
    commands.find(|command| command.starts_with(words)).expect(message).split(' ').collect()
}

#[test]
fn a_lock_on_a_node_that_only_has_the_name_is_refused_and_the_remedy_works() {
    let site = Operators::start();
    sql(&site.0, "UPDATE apelora_member SET hardware_uuid = '0b9f5b0e-5d0e-4b7a-9c1e-2f6a1d2c3b4a'");
    site.ok("anna", &["node", "create", "--driver", "fake-hardware", "--name", "s2"]);
    let lock = ["node", "maintenance", "add", "s2", "--type", "power_lock", "--reason", "BIOS"];
    let refused = site.refused("anna", &lock);
    assert!(refused.contains("the cluster member s2, but is not bound to it"), "{refused}");
    let start = [&advised(&refused)[..], &["--force"]].concat();
    site.ok("anna", &suggested(&site.refused("anna", &start), "node create"));
    assert_eq!(advised(&site.refused("anna", &lock)), advised(&refused));
    assert!(site.ok("anna", &start).out.starts_with("s2 is locked"));
}

#[test]
fn a_node_whose_uuid_has_no_dashes_locks_its_member() {
    let site = Operators::start();
    sql(&site.0, "UPDATE apelora_member SET hardware_uuid = '0b9f5b0e-5d0e-4b7a-9c1e-2f6a1d2c3b4a'");
    for uuid in ["0B9F5B0E5D0E4B7A9C1E2F6A1D2C3B4A", "{0b9f5b0e5d0e4b7a9c1e2f6a1d2c3b4a}"] {
        site.ok("anna", &["node", "create", "--driver", "fake-hardware", "--name", "s2", "--uuid", uuid]);
        assert!(site.ok("anna", &START).out.starts_with("s2 is locked"));
        assert!(site.ok("anna", &["member", "work", "stop", "s2"]).out.starts_with("Released"));
        site.ok("anna", &["node", "delete", "s2", "--yes"]);
    }
}

#[test]
fn a_lock_is_ended_by_whoever_began_it_or_with_a_note() {
    let site = Operators::start();
    // If the member has no node, the error suggests a command to create one. That command must work.
    let refused = site.refused("anna", &START);
    assert!(refused.contains("s2 has no node") && refused.contains("worker creates the node"), "{refused}");
    let uuid = "0b9f5b0e-5d0e-4b7a-9c1e-2f6a1d2c3b4a";
    sql(&site.0, &format!("UPDATE apelora_member SET hardware_uuid = '{uuid}'"));
    let refused = site.refused("anna", &START);
    assert!(refused.contains(uuid), "{refused}");
    site.ok("anna", &suggested(&refused, "node create"));

    // Adding an ordinary hold warns that it does not prevent a power-off.
    let hold = site.ok("anna", &["node", "maintenance", "add", "s2", "--type", "operator_hold"]);
    for part in ["does not keep s2 from being powered off", "power_lock", "apelora member work start s2"] {
        assert!(hold.err.contains(part), "{part} in {hold:?}");
    }
    assert_eq!(
        site.ok("anna", &["node", "maintenance", "list", "s2"]).err,
        hold.err.split_once('\n').unwrap().1
    );

    let begun = site.ok("anna", &START);
    assert!(begun.out.starts_with("s2 is locked for you.\nNOT checked: the other servers"), "{begun:?}");
    assert!(begun.out.contains("\nNOT safe: its instances."), "{begun:?}");
    assert_eq!(site.ok("anna", &["node", "maintenance", "list", "s2"]).err, "");
    // Repeating the command with an end time updates the same lock.
    let later = [&START[..], &["--until", "2999-01-01T16:00:00Z"]].concat();
    let again = site.ok("anna", &later).out;
    assert!(
        again.contains("for you (since 2") && again.contains("Planned end: 2999-01-01T16:00:00+00:00."),
        "{again}"
    );
    let again = site.ok("anna", &[&START[..], &["--format", "json"]].concat()).json();
    assert_eq!((&again["until"], &again["evacuated"]), (&json!("2999-01-01T16:00:00+00:00"), &json!(false)));
    let past = site.run("anna", &[&START[..], &["--until", "2020-01-01"]].concat());
    assert!(past.code == 2 && past.err.contains("(UTC)"), "{past:?}");
    let never = site.run("anna", &[&START[..], &["--until", "soon"]].concat());
    assert!(never.code == 2 && never.err.contains("ISO 8601"), "{never:?}");

    let told = "stays on for anna: new disk, until 2999-01-01T16:00:00+00:00";
    for list in [&["member", "list"][..], &["member", "show", "s2"]] {
        let shown = site.ok("ben", list).out;
        assert!(shown.contains(told), "{shown}");
    }
    sql(
        &site.0,
        r#"UPDATE node_maintenance SET extra = '{"until": "2020-01-01"}' WHERE type = 'power_lock'"#,
    );
    let late = site.ok("ben", &["member", "list"]).out;
    assert!(late.contains("OVERDUE since 2020-01-01T00:00:00+00:00"), "{late}");

    let refused = site.refused("ben", &["member", "work", "stop", "s2"]);
    assert!(refused.contains("s2 is locked by anna; ask them"), "{refused}");
    assert_eq!(advised(&refused), ["member", "work", "stop", "s2", "--note", "TEXT"]);
    let entry = again["entry"].as_str().unwrap();
    let refused = site.refused("ben", &["node", "maintenance", "remove", "s2", entry]);
    assert!(refused.contains("s2 is locked by anna;"), "{refused}");

    let ended = site.ok("ben", &["member", "work", "stop", "s2", "--note", "Anna has gone home"]).out;
    assert_eq!(
        ended,
        "Released the power lock of s2. It is still held, so Apelora restarts no instance onto it: operator_hold. `apelora \
         status` says whether it is protected.\n"
    );
    let audit = site.ok("ben", &["audit", "list", "--actor", "ben", "--format", "json"]).json();
    let (release, refusals) = audit.as_array().unwrap().split_last().unwrap();
    assert_eq!(release["evidence"]["note"], "Anna has gone home");
    assert!(
        !refusals.is_empty() && refusals.iter().all(|row| row["action"] == "node.request_refused"),
        "{audit}"
    );
    let nothing = site.ok("ben", &["member", "work", "stop", "s2"]).out;
    assert!(nothing.starts_with("s2 was not locked."), "{nothing}");

    // Release the lock by its UUID, with a note.
    let entry = site.ok("anna", &[&START[..], &["--format", "json"]].concat()).json()["entry"].clone();
    let remove = ["node", "maintenance", "remove", "s2", entry.as_str().unwrap(), "--note", "she said so"];
    site.ok("ben", &remove);
}

/// Starts a server whose member `s2` has a node.
fn site_with_node() -> Operators {
    let site = Operators::start();
    let uuid = "0b9f5b0e-5d0e-4b7a-9c1e-2f6a1d2c3b4a";
    sql(&site.0, &format!("UPDATE apelora_member SET hardware_uuid = '{uuid}'"));
    site.ok("anna", &["node", "create", "--driver", "fake-hardware", "--name", "n1", "--uuid", uuid]);
    site
}

#[test]
fn two_people_work_on_one_server_and_each_ends_only_their_own_lock() {
    let site = site_with_node();
    let stop = ["member", "work", "stop", "s2"];
    let with_note = [&stop[..], &["--note", "done"]].concat();
    site.ok("anna", &START);
    let second = site
        .ok("ben", &["member", "work", "start", "s2", "--reason", "cables", "--until", "2h", "--force"])
        .out;
    assert!(second.contains("\nNOT alone: it also stays on for anna: new disk. Ask before"), "{second}");
    assert!(
        second.starts_with("s2 is locked for you. Planned end: ") && !second.contains("Safe: "),
        "{second}"
    );
    // One note does not speak for two people.
    let refused = site.refused("robot", &with_note);
    assert!(refused.contains("s2 is locked by anna and ben;"), "{refused}");

    // Ben's lock keeps the silent server on, so Anna may leave. Neither her note nor her evacuation touches his work.
    sql(&site.0, "UPDATE apelora_member SET online = 0");
    sql(&site.0, r#"UPDATE node_maintenance SET extra = '{"evacuated": true}' WHERE asserted_by = 'anna'"#);
    let first = site.ok("anna", &[&with_note[..], &["--incus-url", "unix://no.socket"]].concat());
    assert!(
        first.out.starts_with("Released the power lock of s2. It still stays on for ben: cables"),
        "{first:?}"
    );
    assert!(first.out.contains("Whoever finishes last") && first.err.is_empty(), "{first:?}");
    assert!(site.refused("ben", &stop).contains("s2 is not Online"));
    sql(&site.0, "UPDATE apelora_member SET online = 1");
    assert!(site.refused("anna", &stop).contains("s2 is locked by ben;"));
    let last = site.ok("ben", &[&stop[..], &["--format", "json"]].concat()).json();
    assert_eq!((&last["locked"], &last["other_locks"]), (&json!(false), &json!([])));
}

#[test]
fn root_is_one_user_on_all_hosts() {
    let site = site_with_node();
    let entry = |user| site.ok(user, &[&START[..], &["-f", "json"]].concat()).json()["entry"].clone();
    assert_eq!(entry("root@s1"), entry("root@s4"));
    let stop = ["member", "work", "stop", "s2"];
    assert!(site.refused("anna", &stop).contains("s2 is locked by root@s1;"));
    assert!(site.ok("root@s4", &stop).out.starts_with("Released"));
}

#[test]
fn the_audit_trail_of_a_member_has_its_power_locks() {
    let site = site_with_node();
    site.ok("anna", &START);
    // This hold only looks like a power lock.
    site.ok(
        "anna",
        &["node", "maintenance", "add", "n1", "--type", "operator_hold", "--extra", "type=power_lock"],
    );
    sql(
        &site.0,
        "INSERT INTO apelora_audit (uuid, at, \"user\", project, scope, action, outcome, member, summary, evidence) VALUES \
         ('u', '2026-01-01 00:00:00.000000', 'w', '', 'system', 'cluster.bmc.checked', 'success', 's2', 's', '{}')",
    );
    site.ok("anna", &["member", "work", "stop", "s2"]);
    let actions = |more: &[&str]| {
        let rows =
            site.ok("ben", &[&["audit", "list", "--member", "s2", "-f", "json"], more].concat()).json();
        rows.as_array()
            .unwrap()
            .iter()
            .map(|row| row["action"].as_str().unwrap().to_owned())
            .collect::<Vec<_>>()
    };
    let [asserted, checked, released] =
        ["maintenance.asserted", "cluster.bmc.checked", "maintenance.released"];
    assert_eq!(actions(&[]), [asserted, checked, released]);
    assert_eq!(actions(&["--newest-first", "--limit", "2"]), [released, checked]);
    assert_eq!(actions(&["--type", "power_lock", "--limit", "2"]), [asserted, released]);
    assert_eq!(actions(&["--action", released]), [released]);
    assert!(actions(&["--action", "cluster.member.fenced"]).is_empty());
    let mistyped = site.run("ben", &["audit", "list", "--member", "S2"]);
    assert!(mistyped.code == 0 && mistyped.err.contains("Did you mean s2?"), "{mistyped:?}");
}

#[test]
fn a_locked_server_fails_and_stays_on_and_an_empty_one_gets_its_instances_back() {
    let cluster = Cluster::start();
    let server = &cluster.server;
    let worker = cluster.worker(&[]);
    worker.err("The cluster answers and lists 4 members.");
    until(|| server.run(&["member", "show", "s3", "--format", "json"]).out.contains("web3"));
    for member in ["s2", "s3"] {
        let uuid = cluster.site.bmc(member).unwrap().uuid();
        server.ok(&["node", "create", "--driver", "fake-hardware", "--name", member, "--uuid", uuid]);
        sql(server, &format!("UPDATE apelora_member SET hardware_uuid = '{uuid}' WHERE member = '{member}'"));
    }
    server.ok(&START);
    cluster.site.cluster().crash("s2").unwrap();

    // Meanwhile, evacuate another member.
    let incus = cluster.incus();
    let mut environment: Vec<_> = incus.iter().map(|(name, value)| (*name, value.as_str())).collect();
    environment.push(("APELORA_ENDPOINT", &server.url));
    let on_s3 = |arguments: &[&str]| run(server.dir.path(), &environment, arguments);
    let evacuate = ["member", "work", "start", "s3", "--reason", "firmware", "--evacuate", "--force"];
    let output = on_s3(&evacuate);
    assert!(
        output.code == 0 && output.out.ends_with("Running on other servers: web3 on s1.\n"),
        "{output:?}"
    );
    let on = cluster.site.cluster().running_on("default", "web3");
    assert!(on.len() == 1 && on[0] != "s3", "{on:?}");

    // A second person joins the work and leaves first. Without a login, the first lock gets its author by SQL.
    until(|| {
        server.ok(&["member", "show", "s3", "--format", "json"]).json()["member"]["status"] == "Evacuated"
    });
    let set_author = |user| {
        sql(
            server,
            &format!(
                "UPDATE node_maintenance SET asserted_by = '{user}', holder = '{user}' WHERE reason = 'firmware'"
            ),
        );
    };
    set_author("anna");
    let joined = on_s3(&["member", "work", "start", "s3", "--reason", "cables", "--force"]);
    assert!(
        joined.out.contains("NOT alone")
            && joined.out.contains("NOT checked: its instances. It is listed as evacuated"),
        "{joined:?}"
    );
    let left = on_s3(&["member", "work", "stop", "s3"]);
    assert!(left.out.ends_with("for anna: firmware. It is not restored until that work ends.\n"), "{left:?}");
    assert_eq!(cluster.site.cluster().running_on("default", "web3"), on);
    set_author("noauth");

    let silent = worker.err("INFO apelora_worker::notice: s2: offline and locked for");
    assert!(silent.contains("Apelora does not power it off"), "{silent}");
    let refusals =
        ["audit", "list", "--member", "s2", "--action", "cluster.member.power_off", "--format", "json"];
    until(|| server.ok(&refusals).json()[0]["reason_code"] == "held");
    let figures = request(server.url.trim_start_matches("http://"), "GET", "/metrics", "").1;
    assert!(figures.contains("apelora_cluster_members_locked_offline 1\n"), "{figures}");
    assert!(server.ok(&["member", "list"]).out.contains("is locked for noauth: new disk"));

    // Without access to Incus, the command cannot end the evacuation. It still releases the lock and prints
    // the remedy.
    let elsewhere = server.refused(&["member", "work", "stop", "s3", "--incus-url", "unix:///nowhere"]);
    assert!(elsewhere.contains("Released the power lock of s3"), "{elsewhere}");
    assert!(elsewhere.contains("incus cluster restore s3"), "{elsewhere}");
    let output = on_s3(&["member", "work", "stop", "s3"]);
    assert!(output.code == 0 && output.out.contains("Moved back: web3 from s1."), "{output:?}");

    assert_eq!((cluster.power_off_requests(), cluster.site.cluster().has_power("s2").unwrap()), (0, true));
    // The member is not Online, but it might only be booting.
    let stop = ["member", "work", "stop", "s2"];
    assert!(
        server
            .refused(&stop)
            .contains("s2 is not Online: without its lock, Apelora may power it off at once")
    );
    let output = server.ok(&[&stop[..], &["--switch-off"]].concat()).out;
    assert!(output.contains("so it may be powered off at any moment"), "{output}");
    worker.err("s2 is fenced by its BMC");
    let late = server.ok(&START).out;
    assert!(late.contains("does not stop the restart") && !late.contains("Safe"), "{late}");
    assert!(!cluster.site.cluster().has_power("s2").unwrap());
    cluster.stop(worker);
}

#[test]
fn an_evacuation_names_held_targets_and_does_not_lock_a_silent_member() {
    let cluster = Cluster::start();
    let server = &cluster.server;
    let worker = cluster.worker(&[]);
    let show = |member| server.run(&["member", "show", member, "--format", "json"]);
    for member in ["s1", "s2", "s3", "s4"] {
        until(|| show(member).code == 0 && show(member).json()["member"]["node_uuid"].is_string());
    }
    until(|| show("s3").out.contains("web3"));
    let incus = cluster.incus();
    let mut environment: Vec<_> = incus.iter().map(|(name, value)| (*name, value.as_str())).collect();
    environment.push(("APELORA_ENDPOINT", &server.url));
    let evacuate = |member| {
        let arguments = ["member", "work", "start", member, "--reason", "firmware", "--evacuate", "--force"];
        run(server.dir.path(), &environment, &arguments)
    };

    server.ok(&START);
    let node = show("s1").json()["member"]["node_uuid"].as_str().unwrap().to_owned();
    let hold = ["node", "maintenance", "add", &node, "--type", "operator_hold", "--reason", "bad fan"];
    assert_eq!(server.run(&hold).code, 0);
    cluster.site.cluster().create_instance(&InstancePlan::new("default", "web4", "s4")).unwrap();
    let output = evacuate("s4");
    assert!(output.code == 0 && output.out.contains("moved to s1, which is held: bad fan"), "{output:?}");
    assert!(output.err.contains("s1 is held: bad fan"), "{output:?}");
    assert!(output.err.contains("s2 is locked: it stays on for noauth: new disk"), "{output:?}");

    cluster.site.cluster().crash("s3").unwrap();
    until(|| show("s3").json()["member"]["status"] == "Offline");
    let output = evacuate("s3");
    assert!(output.code == 1 && output.err.contains("about to restart its instances"), "{output:?}");
    assert_eq!(show("s3").json()["member"]["power_locks"], json!([]));
    cluster.stop(worker);
}

#[test]
fn a_shutdown_lock_does_not_get_in_the_way_of_planned_work() {
    let site = Operators::start();
    let uuid = "0b9f5b0e-5d0e-4b7a-9c1e-2f6a1d2c3b4a";
    sql(&site.0, &format!("UPDATE apelora_member SET hardware_uuid = '{uuid}'"));
    site.ok("anna", &["node", "create", "--driver", "fake-hardware", "--uuid", uuid]);
    let locks = || {
        site.ok("ben", &["member", "show", "s2", "--format", "json"]).json()["member"]["power_locks"].clone()
    };

    // A host that has neither a database nor an address of the API does nothing, and creates no database.
    let elsewhere = tempfile::tempdir().unwrap();
    let shut_down = ["member", "shutdown-lock", "--host", "S2.example.org"];
    let nothing = run(elsewhere.path(), &[], &shut_down);
    assert!(nothing.code == 0 && nothing.out.starts_with("Nothing was locked"), "{nothing:?}");
    assert!(!elsewhere.path().join("apelora.db").exists());
    // The server's host needs no credentials.
    let stranger = run(site.0.dir.path(), &[], &["member", "shutdown-lock", "--host", "witness"]);
    assert_eq!((stranger.code, locks()), (0, json!([])), "{stranger:?}");
    let own = run(site.0.dir.path(), &[], &["member", "shutdown-lock", "--hardware-uuid", uuid]);
    assert!(own.out.starts_with("s2 is not powered off until"), "{own:?}");
    let before = locks();
    assert_eq!(before[0]["shutdown"], true, "{before}");
    // Another host renews the same lock through the API.
    site.ok("ben", &[&shut_down[..], &["--database-url", "sqlite://none.db"]].concat());
    // So does a host whose database is unusable.
    std::fs::write(elsewhere.path().join("broken.db"), "This file is no database of any kind.").unwrap();
    let broken = format!("sqlite://{}", elsewhere.path().join("broken.db").display());
    let renewed = site.ok("ben", &[&shut_down[..], &["--database-url", &broken]].concat()).out;
    assert!(renewed.starts_with("s2 is not powered off until"), "{renewed}");
    let audit = site.ok("ben", &["audit", "list", "--action", "cluster.member.shutdown_began"]).out;
    assert!(audit.contains("system:shutdown") && audit.contains("ben"), "{audit}");

    assert!(site.ok("anna", &["member", "work", "stop", "s2"]).out.starts_with("s2 was not locked."));
    assert!(site.ok("anna", &START).out.starts_with("s2 is locked for you.\n"));
    sql(&site.0, "UPDATE apelora_member SET online = 0");
    let stopped = site.ok("anna", &["member", "work", "stop", "s2", "--switch-off"]).out;
    assert!(stopped.starts_with("Released the power lock of s2. It shut down cleanly"), "{stopped}");
    assert_eq!(locks(), before);
}

#[test]
fn a_failed_or_busy_server_is_not_called_safe() {
    let site = site_with_node();
    for (change, objection) in [
        ("UPDATE nodes SET target_power_state = 'power on'", "WAIT: Ironic is at work on n1"),
        ("UPDATE apelora_member SET online = 0", "A lock does not prevent a restart"),
    ] {
        sql(&site.0, change);
        let said = site.ok("anna", &START).out;
        assert!(said.contains(objection) && !said.contains("Safe"), "{said}");
        assert_eq!(site.ok("anna", &[&START[..], &["-f", "json"]].concat()).json()["is_safe"], false);
    }
}

#[test]
fn only_force_locks_a_second_running_server() {
    let cluster = Cluster::start();
    let server = &cluster.server;
    let worker = cluster.worker(&[]);
    let show = |member| server.run(&["member", "show", member, "--format", "json"]);
    for member in ["s1", "s2", "s3", "s4"] {
        until(|| show(member).code == 0 && show(member).json()["member"]["node_uuid"].is_string());
    }
    until(|| show("s2").json()["work_safety"]["is_safe"] == true);
    let if_safe = |member| ["member", "work", "start", member, "--reason", "kernel", "--if-safe"];

    let first = server.ok(&if_safe("s2")).out;
    assert!(first.contains("\nSafe: ") && first.contains("ceph osd ok-to-stop"), "{first}");
    assert!(server.refused(&if_safe("s2")).contains("s2 is out of service already (locked)"));
    assert!(server.refused(&if_safe("s3")).contains("NOT safe together with s2 (locked)"));
    let start = |member| ["member", "work", "start", member, "--reason", "disk", "--yes", "--format", "json"];
    assert!(server.refused(&start("s3")).contains("add --force"));
    assert_eq!(show("s3").json()["member"]["power_locks"], json!([]));
    let plain = server.ok(&[&start("s3")[..], &["--force"]].concat()).json();
    assert_eq!((&plain["is_safe"], &show("s3").json()["member"]["held"]), (&json!(false), &json!(true)));
    // Neither a change of one's own lock nor the lock of a failed server is refused.
    server.ok(&start("s2"));
    cluster.site.cluster().crash("s4").unwrap();
    until(|| show("s4").json()["member"]["unresponsive"] == true);
    server.ok(&start("s4"));
    until(|| show("s4").json()["member"]["status"] == "Offline");
    let release = ["hold", "release", "s4", "--type", "power_lock"];
    let refused = server.run(&release);
    assert!(refused.code == 1 && refused.out.contains("--switch-off"), "{refused:?}");
    server.ok(&[&release[..], &["--switch-off"]].concat());
    cluster.stop(worker);
}
