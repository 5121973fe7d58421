//! Tests `apelora demo break|hang|cut|heal` with a running demo.

use std::io::Write as _;
use std::os::unix::net::UnixListener;
use std::path::Path;
use std::process::Stdio;

use apelora_status::text::ReasonText as _;
use serde_json::Value;

use crate::command::{CommandOutput, apelora, folder, run};
use crate::running::{Running, address, request, until};

/// A running demo with its own temporary folder.
struct Demo {
    temporary: tempfile::TempDir,
    running: Running,
    api_address: String,
}

impl Demo {
    fn start() -> Self {
        let temporary = folder();
        let mut command = command(temporary.path(), &["demo", "--listen", "127.0.0.1:0"]);
        let running = Running::start(&mut command);
        let api_address = address(&running.out("http://"));
        running.out("This worker leads");
        Self { temporary, running, api_address }
    }

    /// Runs an `apelora demo` subcommand, as if from a second terminal.
    fn control(&self, arguments: &[&str]) -> CommandOutput {
        run_demo_command(self.temporary.path(), arguments)
    }

    fn ok(&self, arguments: &[&str]) {
        let output = self.control(arguments);
        assert_eq!((output.code, output.err.as_str()), (0, ""), "{arguments:?}: {output:?}");
        assert_eq!(output.out.lines().count(), 1, "{output:?}");
    }

    fn refused(&self, arguments: &[&str]) -> String {
        let output = self.control(arguments);
        assert_eq!((output.code, output.out.as_str()), (1, ""), "{arguments:?}: {output:?}");
        assert_eq!(output.err.lines().count(), 1, "{output:?}");
        output.err
    }

    /// Waits for a line of the demo's output that contains `words`.
    fn wait_for_line(&self, words: &str) -> String {
        self.running.out(words)
    }

    fn get(&self, path: &str) -> Value {
        let (status, body) = request(&self.api_address, "GET", path, "");
        assert_eq!(status, 200, "{path}: {body}");
        serde_json::from_str(&body).unwrap()
    }

    /// Runs a command against the demo's API and parses its JSON output.
    fn api_json(&self, arguments: &[&str]) -> Value {
        let endpoint = format!("http://{}", self.api_address);
        let environment = [("APELORA_ENDPOINT", endpoint.as_str())];
        let output = run(self.temporary.path(), &environment, &[arguments, &["--format", "json"]].concat());
        assert_eq!(output.code, 0, "{arguments:?}: {output:?}");
        output.json()
    }

    /// Runs a command against the demo's API and returns its output.
    fn api_command(&self, arguments: &[&str]) -> CommandOutput {
        let endpoint = format!("http://{}", self.api_address);
        let output = run(self.temporary.path(), &[("APELORA_ENDPOINT", endpoint.as_str())], arguments);
        assert_eq!(output.code, 0, "{arguments:?}: {output:?}");
        output
    }

    /// Runs `apelora bmc` with the environment file that the demo wrote.
    fn bmc(&self, arguments: &[&str]) -> CommandOutput {
        let folders = std::fs::read_dir(self.temporary.path()).unwrap();
        let mut files = folders.map(|folder| folder.unwrap().path().join("worker.env"));
        let text = std::fs::read_to_string(files.find(|file| file.exists()).unwrap()).unwrap();
        let variables: Vec<_> = text.lines().map(|line| line.split_once('=').unwrap()).collect();
        run(self.temporary.path(), &variables, &[&["bmc"], arguments].concat())
    }

    fn stop(self) {
        let (code, _, err) = self.running.stop("-INT");
        // Ignore warnings: on a busy machine the demo warns about slow operations.
        let mut problems = err.lines().filter(|line| !line.contains(" WARN "));
        assert_eq!((code, problems.next()), (Some(0), None), "{err}");
        let left = std::fs::read_dir(self.temporary.path()).unwrap().count();
        assert_eq!(left, 0, "the demo left something behind");
    }
}

fn command(temporary: &Path, arguments: &[&str]) -> std::process::Command {
    apelora(temporary, &[("TMPDIR", temporary.to_str().unwrap())], arguments)
}

fn run_demo_command(temporary: &Path, arguments: &[&str]) -> CommandOutput {
    run(temporary, &[("TMPDIR", temporary.to_str().unwrap())], &[&["demo"], arguments].concat())
}

#[test]
fn a_broken_server_is_fenced_and_its_node_has_a_fault() {
    let demo = Demo::start();
    let checked = demo.bmc(&["check", "--format", "json"]);
    assert_eq!((checked.code, checked.err.as_str()), (0, ""), "{checked:?}");
    let pinned = |row: &Value| row["certificate"]["pinned"] == true;
    let rows = checked.json();
    let with_pin: Vec<_> = rows.as_array().unwrap().iter().filter(|row| pinned(row)).collect();
    assert!(with_pin.len() == 1 && with_pin[0]["member"] == "s3", "{rows}");
    let certificate = demo.bmc(&["certificate", "s3"]);
    assert!(certificate.code == 0 && certificate.err.contains("pins this certificate"), "{certificate:?}");

    demo.ok(&["break", "s3"]);
    demo.wait_for_line("Your command: s3 has crashed");
    demo.wait_for_line("The cluster reports s3 as Offline; if it stays Offline for 30 s");
    demo.wait_for_line("the decision to power off s3 is stored");
    demo.wait_for_line("s3's BMC reads On.");
    demo.wait_for_line("The power-off of s3 is permitted.");
    demo.wait_for_line("accepted the power-off");
    demo.running.out_all(&[
        "s3's BMC reads Off.",
        "s3 is fenced by its BMC",
        "audit: cluster.member.power_off of s3, success/powered_off",
        "audit: cluster.member.fenced of s3, success",
        "audit: maintenance.asserted of s3, success",
    ]);

    let entries = demo.get("/v1/nodes/s3/maintenance");
    let [fault] = entries["maintenance"].as_array().unwrap().as_slice() else { panic!("{entries}") };
    assert_eq!(
        (&fault["type"], &fault["extra"]["fault"]),
        (&"fault".into(), &"power failure".into()),
        "{fault}"
    );
    assert!(fault["extra"]["fence_record"].is_string(), "{fault}");
    assert_eq!(demo.get("/v1/nodes/s3")["power_state"], Value::Null);
    let audit = demo.api_json(&["audit", "list", "--action", "cluster.member.power_off"]);
    let sent = audit.as_array().unwrap().iter().filter(|row| row["outcome"] == "success").count();
    assert_eq!(sent, 1, "{audit}");

    demo.ok(&["heal", "s3"]);
    demo.running.out_all(&[
        "The cluster reports s3 as Online.",
        "s3 is back",
        "audit: maintenance.released of s3, success",
    ]);
    assert_eq!(demo.get("/v1/nodes/s3/maintenance")["maintenance"], Value::Array(Vec::new()));

    // Follow the next step of the demo's introduction. By now s4 has replaced s3 as a voter, so the cluster
    // keeps its quorum without both.
    demo.ok(&["break", "s3"]);
    demo.ok(&["break", "s4"]);
    demo.running.out_all(&["s3 is not powered off", "s4 is not powered off"]);
    demo.stop();
}

#[test]
fn half_of_the_cluster_is_never_switched_off_and_is_proven_off_when_its_power_is_gone() {
    let demo = Demo::start();
    demo.ok(&["break", "s2"]);
    // A server that has already failed can still lose power.
    demo.ok(&["break", "s2", "--lose-power"]);
    demo.ok(&["break", "s4", "--lose-power"]);
    let refused = demo.wait_for_line("is not powered off");
    assert!(refused.contains("Half or more of the members are Offline"), "{refused}");
    let mut proven = [demo.wait_for_line("is fenced by its BMC"), demo.wait_for_line("is fenced by its BMC")];
    proven.sort();
    assert!(proven[0] != proven[1], "{proven:?}");
    let audit = demo.api_json(&["audit", "list", "--action", "cluster.member.power_off"]);
    assert!(audit.as_array().unwrap().iter().all(|row| row["outcome"] == "refused"), "{audit}");
    let fenced = demo.api_json(&["audit", "list", "--action", "cluster.member.fenced"]);
    assert_eq!(fenced.as_array().unwrap().len(), 2, "{fenced}");
    demo.stop();
}

/// Two of four servers fail, which is too many for an automatic power-off. An operator confirms that one of
/// them is off, and the audit trail records every step.
#[test]
fn a_person_confirms_one_of_two_lost_servers_and_reads_what_became_of_it() {
    let demo = Demo::start();
    // Wait until the worker has listed the instances, which it does only while their server is healthy.
    let endpoint = [("APELORA_ENDPOINT", format!("http://{}", demo.api_address))];
    let endpoint = endpoint.each_ref().map(|(name, api_address)| (*name, api_address.as_str()));
    until(|| run(demo.temporary.path(), &endpoint, &["member", "show", "s2"]).out.contains("web2"));
    demo.ok(&["break", "s2"]);
    demo.ok(&["break", "s4"]);
    demo.running.out_all(&["s2 is not powered off", "s4 is not powered off"]);

    // The API shows the new status after a short delay.
    until(|| demo.api_command(&["fence", "explain", "s2"]).out.contains("\naction   watch\n"));
    let explained = demo.api_command(&["fence", "explain", "s2"]).out;
    let reason = apelora_fencing::ReasonCode::NotMinority;
    assert!(explained.contains(reason.as_str()) && explained.contains(reason.remedy()), "{explained}");
    assert!(explained.contains("2 of 4"), "the numbers: {explained}");
    let list = demo.api_command(&["member", "list"]).out;
    assert!(list.contains("\nAction required:\n") && list.matches(" online ").count() == 2, "{list}");
    for member in ["s2", "s4"] {
        let begin = format!("  {member}: offline and not fenced for ");
        let line = list.lines().find(|line| line.starts_with(&begin)).unwrap_or_else(|| panic!("{list}"));
        assert!(line.ends_with(&format!("`apelora member confirm-off {member}`.")), "{list}");
    }

    // Cut the power first, as an operator would before confirming that the server is off.
    demo.ok(&["break", "s2", "--lose-power"]);
    let confirm = [
        "member",
        "confirm-off",
        "s2",
        "--reason",
        "both cables pulled",
        "--yes",
        "s2",
        "--incarnation",
        "1",
        // The last BMC reading predates the power loss.
        "--although-it-reads-on",
    ];
    let confirmed = demo.api_command(&confirm);
    assert!(confirmed.err.contains("You are about to confirm that s2 is off"), "{confirmed:?}");
    demo.running.out_all(&[
        "s2 is fenced by a manual confirmation",
        "audit: cluster.member.confirmed_off of s2, success",
        "Instance web2 (project default) runs again on s",
        "The failover of s2 is complete: 1 instance restarted on other servers",
        "audit: cluster.member.recovered of s2, success",
    ]);
    let shown = demo.api_command(&["member", "show", "s2"]).out;
    assert!(shown.contains("person") && shown.contains("web2"), "{shown}");
    assert_eq!(demo.api_json(&["member", "show", "s4"])["member"]["fenced"], false);

    let audit = demo.api_json(&["audit", "list"]);
    let rows = audit.as_array().unwrap();
    let of = |member: &str, action: &str| {
        rows.iter().filter(|row| row["member"] == member && row["action"] == action).collect::<Vec<_>>()
    };
    let word = of("s2", "cluster.member.confirmed_off");
    assert_eq!(word.len(), 1, "{audit}");
    assert!(word[0].to_string().contains("both cables pulled") && word[0]["user"] == "noauth", "{audit}");
    assert_eq!(of("s2", "cluster.member.fenced").len(), 1, "{audit}");
    assert_eq!(of("s2", "cluster.member.recovered").len(), 1, "{audit}");
    for member in ["s2", "s4"] {
        let acts = of(member, "cluster.member.power_off");
        assert!(!acts.is_empty() && acts.iter().all(|row| row["outcome"] == "refused"), "{audit}");
    }
    let csv = demo.api_command(&["audit", "list", "--member", "s2", "--format", "csv"]).out;
    assert!(csv.starts_with("seq,uuid,at") && csv.contains("cluster.member.recovered"), "{csv}");
    demo.stop();
}

#[test]
fn what_was_done_is_told_and_what_cannot_be_done_is_refused() {
    let demo = Demo::start();
    assert!(demo.refused(&["break", "s9"]).contains("its servers are s1, s2, s3, s4"));
    assert!(demo.refused(&["heal", "s1"]).contains("s1 is not broken"));
    demo.ok(&["hang", "s1"]);
    demo.wait_for_line("Your command: s1 is frozen");
    assert!(
        demo.refused(&["cut", "s1"]).contains("s1 is frozen already; `apelora demo heal s1` brings it back")
    );
    // A member that returns within the grace period is not switched off.
    demo.wait_for_line("The cluster reports s1 as Offline");
    demo.ok(&["heal", "s1"]);
    demo.wait_for_line("The cluster reports s1 as Online.");

    let port = demo.api_address.rsplit(':').next().unwrap();
    demo.ok(&["cut", "s2", "--demo", port]);
    demo.wait_for_line("Your command: s2 is disconnected");
    assert!(demo.refused(&["heal", "s2", "--demo", "1"]).contains("no demo serves its API at port 1"));
    demo.ok(&["heal", "s2"]);
    let audit = demo.api_json(&["audit", "list"]);
    let acts = audit.as_array().unwrap().iter().filter(|row| row["action"] == "cluster.member.power_off");
    assert_eq!(acts.count(), 0, "{audit}");
    demo.stop();
}

#[test]
fn the_worker_of_a_demo_shows_its_settings_and_no_password() {
    let demo = Demo::start();
    // The leading worker publishes its settings only after its first pass.
    let settings = loop {
        let settings = demo.api_json(&["settings", "show"]);
        if settings["worker"].as_array().is_some_and(|told| !told.is_empty()) {
            break settings.to_string();
        }
    };
    for words in ["APELORA_BMC_SECRET_S3", "APELORA_BMC_MAP", "demo.db", "APELORA_LISTEN"] {
        assert!(settings.contains(words), "{words} in {settings}");
    }
    let map = std::fs::read_dir(demo.temporary.path())
        .unwrap()
        .map(|entry| entry.unwrap().path().join("cluster/bmc-map.json"))
        .find(|path| path.exists())
        .unwrap();
    let map = std::fs::read_to_string(map).unwrap();
    assert!(map.contains("\"redfish\"") && map.contains("\"ipmi\""), "{map}");
    demo.stop();
}

#[test]
fn without_a_demo_nothing_can_be_broken() {
    let dir = folder();
    for verb in ["break", "hang", "cut", "heal"] {
        let output = run_demo_command(dir.path(), &[verb, "s3"]);
        assert_eq!((output.code, output.out.as_str()), (1, ""), "{output:?}");
        assert!(output.err.contains("no demo is running; start one"), "{output:?}");
    }
    assert_eq!(run_demo_command(dir.path(), &["break", "s3", "--demo", "x"]).code, 2);
    assert_eq!(run_demo_command(dir.path(), &["hang", "s3", "--lose-power"]).code, 2);
    assert_eq!(run_demo_command(dir.path(), &["break"]).code, 2);
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
}

#[test]
fn printed_commands_stay_in_the_demo() {
    let demo = Demo::start();
    until(|| demo.get("/apelora/v1/instances").to_string().contains("web2"));
    // This socket stands for the host's own Incus.
    let host = folder();
    let socket = host.path().join("unix.socket");
    let incus = UnixListener::bind(&socket).unwrap();
    incus.set_nonblocking(true).unwrap();
    let (incus_url, endpoint) =
        (format!("unix://{}", socket.display()), format!("http://{}", demo.api_address));
    let own_incus = ("APELORA_INCUS_URL", incus_url.as_str());
    let typed = |temporary: &Path, line: &str| {
        let environment =
            [own_incus, ("APELORA_ENDPOINT", &endpoint), ("TMPDIR", temporary.to_str().unwrap())];
        run(host.path(), &environment, &Vec::from_iter(line.split(' ')))
    };
    for line in [
        "member move-back s3 --dry-run",
        "member work start s2 --reason disk --evacuate",
        "member work stop s2",
        "bmc check",
    ] {
        let output = typed(demo.temporary.path(), line);
        assert_eq!(output.code, 0, "{line}: {output:?}");
    }
    let lease = typed(demo.temporary.path(), "network-lease show");
    assert!(lease.code == 0 && lease.out.contains("`apelora demo --network-lease`"), "{lease:?}");
    for line in ["network-lease disable", "host list", "config show"] {
        assert!(typed(demo.temporary.path(), line).err.contains("talks to the demo"), "{line}");
    }
    // Another user does not find the demo's files.
    assert!(typed(host.path(), "member move-back s3 --yes").err.contains("this API is a demo's"));

    let mut shell = command(demo.temporary.path(), &["demo", "shell"]);
    let mut shell = shell.envs([own_incus]).stdin(Stdio::piped()).spawn().unwrap();
    shell
        .stdin
        .take()
        .unwrap()
        .write_all(b"apelora member move-back s3 --yes; incus --version 2>&1")
        .unwrap();
    let said = String::from_utf8(shell.wait_with_output().unwrap().stdout).unwrap();
    assert!(
        said.starts_with("No failover has taken") && said.contains("incus would act on this host"),
        "{said}"
    );
    assert!(incus.accept().is_err(), "a command has left the demo");
    demo.stop();
}
