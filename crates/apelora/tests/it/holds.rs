//! Tests `apelora node maintenance …` with several people: references, windows, legal holds and filters.

use std::io::{Read as _, Write as _};

use apelora_maintenance::json::parse_iso;
use serde_json::{Value, json};

use crate::command::{CommandOutput, apelora};
use crate::nodes::sql;
use crate::running::{request, until};
use crate::terminal::{read_until, run_in_terminal, terminal, widest};
use crate::work::Operators;

/// A server with the nodes `n1` to `n3`. The account `robot` is a machine account.
struct Site(Operators);

impl Site {
    fn start() -> Self {
        let site = Operators::start_with(&["--machine-accounts", "robot"]);
        for name in ["n1", "n2", "n3"] {
            site.ok("anna", &["node", "create", "--driver", "fake-hardware", "--name", name]);
        }
        Self(site)
    }

    /// Runs `node maintenance LINE` as `user`, and asserts the exit code. `~` in `line` is a space inside a word.
    #[track_caller]
    fn run(&self, user: &str, line: &str, code: i32) -> CommandOutput {
        let words: Vec<_> = line.split(' ').map(|word| word.replace('~', " ")).collect();
        let arguments: Vec<_> =
            ["node", "maintenance"].into_iter().chain(words.iter().map(String::as_str)).collect();
        let output = self.0.run(user, &arguments);
        assert_eq!(output.code, code, "{line}: {output:?}");
        output
    }

    /// Runs a command that prints a table of results, and returns them in the order of the nodes.
    #[track_caller]
    fn results(&self, user: &str, line: &str, code: i32) -> String {
        join(&self.run(user, &format!("{line} -f json"), code).json(), |row| text(&row["result"]))
    }

    /// Returns node and author of the entries that pass the filters.
    #[track_caller]
    fn holds(&self, filters: &str) -> String {
        let rows = self.run("anna", &format!("list {filters} -f json"), 0).json();
        join(&rows, |row| format!("{} {}", text(&row["node"]["name"]), text(&row["entry"]["asserted_by"])))
    }

    fn audit(&self, arguments: &[&str]) -> CommandOutput {
        self.0.ok("anna", &[&["audit", "list"], arguments].concat())
    }
}

fn text(value: &Value) -> String {
    value.as_str().unwrap().to_owned()
}

fn join(rows: &Value, cell: impl Fn(&Value) -> String) -> String {
    rows.as_array().unwrap().iter().map(cell).collect::<Vec<_>>().join(", ")
}

#[track_caller]
fn assert_says(output: &str, parts: &[&str]) {
    for part in parts {
        assert!(output.contains(part), "{part:?} is not in {output}");
    }
}

#[test]
fn two_teams_hold_one_node_and_release_in_either_order() {
    let site = Site::start();
    let teams = [("anna", "CHG-1"), ("ben", "NET-7")];
    for (first, second) in [(teams[0], teams[1]), (teams[1], teams[0])] {
        for (user, reference) in teams {
            let add = format!("add n1 n2 --type operator_hold --ref {reference}");
            assert_eq!(site.results(user, &add, 0), "held, held");
        }
        assert_says(&site.run("anna", "unset n1", 1).err, &["CHG-1", "NET-7"]);
        let released = site.run(first.0, &format!("remove --ref {}", first.1), 0).out;
        assert_says(
            &released,
            &[&format!("still held by {} (operator_hold {})", second.0, second.1), "2 released"],
        );
        assert_says(&site.run(second.0, &format!("remove n1 n2 --ref {}", second.1), 0).out, &["in service"]);
        assert_eq!(site.holds("--all-nodes"), "");
    }
}

#[test]
fn a_hold_of_somebody_else_is_not_taken_for_ones_own() {
    let site = Site::start();
    let hold = "--type operator_hold --reason CHG-2211";
    site.run("anna", &format!("add n1 {hold}"), 0);
    assert_says(&site.run("ben", &format!("add n1 {hold}"), 1).err, &["by anna", "somebody else's", "--ref"]);
    for mode in [" --dry-run", ""] {
        let both = site.run("ben", &format!("add n1 n2 {hold}{mode}"), 1).out;
        assert_says(&both, &["1 held, 1 refused", "--ref"]);
    }
    assert_eq!(site.results("anna", &format!("add n1 n2 {hold} --dry-run"), 1), "unchanged, refused");
    assert_eq!(site.results("anna", &format!("add n1 n2 {hold}"), 1), "unchanged, refused");
    site.run("ben", &format!("add n1 {hold} --ref CHG-2211"), 0);
    assert_says(
        &site.run("anna", &format!("add n1 {hold} --ref CHG-2211"), 1).err,
        &["by ben", "another --ref"],
    );
    // A reason alone does not select a hold that has a reference.
    assert_says(&site.run("anna", "remove n1 --reason CHG-2211", 0).out, &["still held by ben"]);
}

#[test]
fn the_second_technician_has_a_lock_of_his_own() {
    let site = Site::start();
    let lock = "add n1 --type power_lock --reason CHG-2211 -f json";
    let annas = site.run("anna", lock, 0).json();
    assert_eq!(site.run("ben", lock, 0).json()["result"], "held");
    let left = site.run("anna", &format!("remove n1 {}", text(&annas["uuid"])), 0).out;
    assert_says(&left, &["still held by ben (power_lock: CHG-2211)"]);
    // The same words select both locks, but only one's own goes.
    site.run("anna", lock, 0);
    assert_eq!(site.results("anna", "remove n1 --reason CHG-2211 --dry-run", 1), "partly released");
    assert_eq!(site.results("anna", "remove n1 --reason CHG-2211", 1), "partly released");
    assert_eq!(site.holds("--all-nodes"), "n1 ben");
}

#[test]
fn the_author_corrects_a_reason_in_place() {
    let site = Site::start();
    let hold = "--type operator_hold --ref CHG-1 --reason";
    let typo = site.run("anna", &format!("add n1 {hold} pwoer -f json"), 0).json();
    site.run("anna", &format!("add n2 {hold} power"), 0);
    for mode in [" --dry-run", ""] {
        assert_eq!(
            site.results("anna", &format!("add n1 n2 n3 {hold} power{mode}"), 0),
            "amended, unchanged, held"
        );
    }
    assert_says(&site.run("anna", &format!("add n1 {hold} power --until 2h"), 0).err, &["amended"]);
    let now = &site.run("anna", "list n1 -f json", 0).json()[0];
    assert_eq!(
        (&now["uuid"], &now["asserted_at"], &now["reason"]),
        (&typo["uuid"], &typo["asserted_at"], &json!("power"))
    );
}

#[test]
fn windows_are_planned_listed_and_cancelled() {
    let site = Site::start();
    let window = "--type scheduled_window --ref CHG-9 --from 2999-01-05~22:00~UTC --until";
    assert_eq!(site.results("anna", &format!("add n1 n2 {window} 4h --dry-run"), 0), "planned, planned");
    assert_eq!(site.holds("--planned"), "");
    assert_eq!(site.results("anna", &format!("add n1 n2 {window} 4h"), 0), "planned, planned");
    assert_eq!(site.results("anna", &format!("add n1 n2 {window} 02:00~UTC"), 0), "unchanged, unchanged");
    assert_eq!(site.results("anna", &format!("add n2 n3 {window} 5h"), 0), "amended, planned");
    assert_says(&site.run("ben", &format!("add n1 {window} 1h"), 1).err, &["by anna", "another --ref"]);
    assert_eq!(
        (site.holds("--all-nodes").as_str(), site.holds("--planned").as_str()),
        ("", "n1 anna, n2 anna, n3 anna")
    );
    assert_says(&site.run("ben", "list --ref CHG-9", 0).out, &["3 windows are planned"]);
    let uuid = text(&site.run("ben", "list n1 --planned -f json", 0).json()[0]["uuid"]);
    assert_says(
        &site.run("ben", "list n1", 0).out,
        &[&uuid, "from 2999-01-05 22:00 UTC until 2999-01-06 02:00 UTC"],
    );
    assert_eq!(site.run("ben", "list n1 -f json", 0).json(), json!([]));
    assert_says(
        &site.run("ben", "unset n1", 0).out,
        &["had no maintenance entry", "A window is planned by anna"],
    );

    assert_says(&site.run("ben", "list --ref chg-9", 0).out, &["Nothing matches"]);
    let next_day = "add n2 --type scheduled_window --ref CHG-9 --until 4h";
    assert_says(&site.run("anna", next_day, 1).err, &["already planned from 2999-01-05T22:00"]);
    let added = site.run("anna", &format!("{next_day} --from 2999-01-06~22:00~UTC"), 0);
    assert_says(&added.err, &["also has a window from 2999-01-05 22:00 UTC"]);

    assert_eq!(site.results("anna", &format!("remove n1 {uuid} --dry-run"), 0), "cancelled");
    assert_says(&site.run("anna", &format!("remove n1 {uuid}"), 0).out, &["Cancelled the planned window"]);
    site.run("anna", "add n3 --type operator_hold --ref CHG-9", 0);
    for mode in [" --dry-run", ""] {
        assert_eq!(site.results("anna", &format!("remove --ref CHG-9{mode}"), 0), "cancelled, released");
    }
    assert_eq!(site.holds("--all-nodes") + &site.holds("--planned"), "");
}

#[test]
fn a_window_ends_by_itself_and_leaves_other_holds() {
    let site = Site::start();
    site.run("ben", "add n1 --type hardware_failure", 0);
    let window = site.run("anna", "add n1 --type scheduled_window --until 1h -f json", 0).json();
    assert_eq!(window["result"], "held");
    // The server refuses an end that has passed on the way to it.
    until(|| {
        site.0
            .run("anna", &["node", "maintenance", "add", "n1", "--type", "scheduled_window", "--until", "2s"])
            .code
            == 0
    });
    until(|| site.holds("--all-nodes") == "n1 ben");
}

#[test]
fn times_that_cannot_be_meant_are_usage_errors() {
    let site = Site::start();
    for (options, words) in [
        ("scheduled_window --from 2999-01-02 --until 2999-01-01", "is not after --from"),
        ("scheduled_window --until 2020-01-01", "is not after now"),
        ("scheduled_window --from soon --until 2h", "--from: give a time such as"),
        ("operator_hold --from 2h", "--type scheduled_window"),
        ("operator_hold --ref ~", "CHG-2211"),
    ] {
        assert_says(&site.run("anna", &format!("add n1 --type {options}"), 2).err, &[words]);
    }
    let in_central_europe = |from: &str| {
        let add = [
            "node",
            "maintenance",
            "add",
            "n1",
            "--type",
            "scheduled_window",
            "--until",
            "1h",
            "--from",
            from,
        ];
        let mut command = apelora(site.0.server().dir.path(), &site.0.login("anna"), &add);
        let output = command.env("TZ", "CET-1CEST,M3.5.0,M10.5.0/3").output().unwrap();
        (output.status.code(), String::from_utf8(output.stderr).unwrap())
    };
    for (from, code, words) in [
        ("2099-10-25 02:30", 2, "give 2099-10-25T02:30:00+02:00 for the first"),
        ("2099-03-29 02:30", 2, "does not exist"),
        ("2099-07-01 02:30", 0, "from 2099-07-01 00:30 UTC until 2099-07-01 01:30 UTC"),
    ] {
        let (exit, message) = in_central_europe(from);
        assert!(exit == Some(code) && message.contains(words), "{from}: {exit:?} {message}");
    }
    assert_eq!(site.holds("--planned"), "n1 anna");
}

#[test]
fn a_legal_hold_needs_a_reference_and_its_release_a_note() {
    let site = Site::start();
    assert_says(&site.run("anna", "add n1 --type legal_hold --dry-run", 1).out, &["needs a reference"]);
    site.run("anna", "add n1 --type legal_hold --ref CASE-7", 0);
    for line in ["remove --ref CASE-7", "remove --ref CASE-7 --dry-run", "remove n1 --all --dry-run"] {
        assert_says(&site.run("anna", line, 1).out, &["1 refused", "--note TEXT"]);
    }
    assert_says(
        &site.run("ben", "remove --ref CASE-7 --note lifted", 0).out,
        &["ended for anna (legal_hold CASE-7)"],
    );
    assert_eq!(site.holds("--all-nodes"), "");
}

#[test]
fn a_release_can_be_repeated_while_a_node_has_another_hold() {
    let site = Site::start();
    site.run("ben", "add n1 --type hardware_failure --reason DIMM", 0);
    for values in ["--reason CHG-2211", "--ref CHG-7"] {
        site.run("anna", &format!("add n1 n2 --type operator_hold {values}"), 0);
        assert_eq!(site.results("anna", &format!("remove n1 n2 {values}"), 0), "released, released");
        assert_eq!(site.results("anna", &format!("remove n1 n2 {values}"), 0), "unchanged, unchanged");
        site.run("anna", &format!("remove n1 n2 {values}0"), 1);
        site.run("anna", &format!("remove n1 n2 {values} --type power_lock"), 1);
    }
    assert_eq!(site.results("anna", "remove --ref CHG-7", 0), "");
    site.run("anna", "remove --ref CHG-70", 1);
}

#[test]
fn an_audit_filter_that_can_match_nothing_is_a_warning_in_every_format() {
    let site = Site::start();
    for format in ["text", "json", "jsonl", "csv"] {
        for (filter, words) in [
            (["--member", "s9", "--limit", "5"], "warning: There is no member 's9'"),
            (["--from", "2026-03-01", "--until", "2026-03-01"], "warning: No time is"),
        ] {
            let output = site.0.run("anna", &[&["audit", "list", "-f", format], &filter[..]].concat());
            assert!(output.code == 0 && output.err.contains(words), "{output:?}");
        }
    }
}

#[test]
fn the_incidents_of_a_mistyped_member_come_with_a_warning() {
    let site = Site::start();
    let warning = |member: &str| site.0.ok("anna", &["incident", "list", "--member", member]).err;
    assert_says(&warning("S2"), &["warning: no member is called S2", "`apelora member list`"]);
    assert_eq!(warning("s2"), "");
}

#[test]
fn a_release_says_what_still_holds_and_fails_if_it_matches_nothing() {
    let site = Site::start();
    site.run("anna", "add n1 n2 --type operator_hold --reason CHG-2211", 0);
    site.run("ben", "add n2 --type hardware_failure --reason DIMM --ref RMA-77", 0);
    let typo = site.run("anna", "remove n1 n2 --reason CHG-221~", 1);
    assert_says(&typo.out, &["still held by anna (operator_hold: CHG-2211)", "2 unchanged"]);
    assert_says(&typo.err, &["nothing was released"]);
    assert_says(
        &site.run("ben", "remove --ref rma-77", 1).err,
        &["nothing was released", "similar references: RMA-77"],
    );
    // An empty list of nodes is not the whole fleet.
    site.run("ben", "remove --ref RMA-77 --nodes-from /dev/null", 2);
    site.run("ben", "remove n2 --ref RMA-77 --type operator_hold", 1);

    let rows = site.run("anna", "remove n1 n2 --reason CHG-2211 -f json", 0).json();
    assert_eq!(
        join(&rows, |row| text(&row["details"])),
        "in service, still held by ben (hardware_failure RMA-77: DIMM)"
    );
    assert_eq!(
        (&rows[0]["still_held_by"], &rows[1]["still_held_by"][0]["reason"]),
        (&json!([]), &json!("DIMM"))
    );
    // On a node that is in service, a repeated release has nothing left to miss.
    assert_eq!(site.results("anna", "remove n1 --reason CHG-2211", 0), "unchanged");
}

#[test]
fn releasing_everything_says_whose_holds_went() {
    let site = Site::start();
    site.run("anna", "add n1 n2 n3 --type operator_hold --reason LEGAL~case~7", 0);
    site.run("ben", "set n1 --reason firmware", 0);
    for line in ["remove n1 --all --dry-run", "unset n1", "remove n2 --all", "remove --maintenance --all"] {
        assert_says(&site.run("ben", line, 0).out, &["anna (operator_hold: LEGAL case 7)"]);
    }
    assert_eq!(site.holds("--all-nodes"), "");
}

#[test]
fn a_program_releases_its_own_hold_and_no_other() {
    let site = Site::start();
    site.run("anna", "add n1 --type hardware_failure --reason DIMM", 0);
    site.run("robot", "add n1 --type operator_hold --reason firmware", 0);
    site.run("robot", "remove n1 --reason firmware", 0);
    site.run("robot", "remove n1 --reason DIMM", 1);
    assert_eq!(site.holds("--all-nodes"), "n1 anna");
}

#[test]
fn forgotten_holds_are_found() {
    let site = Site::start();
    site.run("ben", "add n1 --type operator_hold --reason Forgotten", 0);
    sql(site.0.server(), "UPDATE node_maintenance SET asserted_at = '2020-01-01 00:00:00.000000'");
    site.run("anna", "add n1 --type hardware_failure --ref RMA-77", 0);
    site.run("anna", "add n2 --type power_lock --extra until=2020-01-01T00:00:00Z", 0);
    for (filters, of_all, of_n1) in [
        ("--author anna", "n1 anna, n2 anna", "anna"),
        ("--older-than 90d", "n1 ben", "ben"),
        ("--type power_lock", "n2 anna", ""),
        ("--ref RMA-77", "n1 anna", "anna"),
        ("--text forgot", "n1 ben", "ben"),
        ("--text rma --author ben", "", ""),
        ("--overdue", "n2 anna", ""),
    ] {
        assert_eq!(site.holds(filters), of_all, "{filters}");
        let entries = site.run("anna", &format!("list n1 {filters} -f json"), 0).json();
        assert_eq!(join(&entries, |entry| text(&entry["asserted_by"])), of_n1, "{filters}");
    }
    assert_says(&site.run("anna", "list --type lock", 2).err, &["power_lock"]);
    assert_says(&site.run("anna", "list --older-than 90", 2).err, &["90d"]);
    assert_says(
        &site.run("anna", "list --all-nodes", 0).out,
        &["ben", "Forgotten", "RMA-77", "OVERDUE since 2020-01-01"],
    );
    until(|| {
        let metrics = request(site.0.server().url.trim_start_matches("http://"), "GET", "/metrics", "").1;
        metrics.lines().any(|line| line.contains("overdue") && line.ends_with(" 1"))
    });
}

#[test]
fn holds_are_readable_at_80_to_120_columns() {
    let site = Site::start();
    let reason = "Row C gets new power rails; the electricians need all of Saturday";
    let add =
        format!("add n1 n2 --type hardware_failure --ref CHG-2211 --reason {}", reason.replace(' ', "~"));
    site.run("anna", &add, 0);
    for width in [80, 100, 120] {
        for line in ["list --all-nodes", "list n1", "remove n1 n2 --ref CHG-2211 --dry-run"] {
            let arguments: Vec<_> = ["node", "maintenance"].into_iter().chain(line.split(' ')).collect();
            let shown =
                run_in_terminal(width, apelora(site.0.server().dir.path(), &site.0.login("ben"), &arguments));
            assert!(widest(&shown) <= width.into(), "{shown}");
            let words = shown.split_whitespace().collect::<Vec<_>>().join(" ");
            assert_says(&words, &["anna", "CHG-2211", "hardware_failure", reason]);
        }
    }
}

#[test]
fn the_audit_trail_says_why_a_node_was_held() {
    let site = Site::start();
    site.run("ben", "add n1 --type hardware_failure --reason =disk~3 --ref RMA-77", 0);
    site.run("ben", "add n2 --type operator_hold --reason RMA-77", 0);
    site.0.ok("anna", &["node", "delete", "n2"]);
    assert_says(&site.audit(&["--node", "n1"]).out, &["=disk 3", "RMA-77"]);
    assert_says(&site.audit(&["--action", "node.deleted"]).out, &["RMA-77"]);
    let csv = site.audit(&["--ref", "RMA-77", "-f", "csv"]).out;
    let lines: Vec<_> = csv.lines().collect();
    assert!(
        lines.len() == 2 && lines[0].ends_with(",evidence,entry_type,entry_reason,entry_reference,user_name"),
        "{csv}"
    );
    assert!(lines[1].ends_with(",hardware_failure,\"'=disk 3\",RMA-77,"), "{csv}");
    let rows = site.audit(&["--type", "operator_hold", "-f", "json"]).json();
    assert_eq!(join(&rows, |row| text(&row["action"])), "maintenance.asserted, node.deleted");
}

#[test]
fn a_window_is_moved_by_its_author_and_the_answer_has_local_time() {
    let site = Site::start();
    let planned = site.run(
        "anna",
        "add n1 n2 --type scheduled_window --ref CHG-1 --from 2036-07-05T22:00Z --until 4h",
        0,
    );
    assert_says(&planned.err, &["In local time: from ", "powers the server on again", "power_lock"]);
    let next_week = "move --ref CHG-1 --from 2036-07-12T22:00Z";
    assert_says(&site.run("ben", next_week, 1).out, &["2 refused", "Only its author"]);
    for mode in [" --dry-run", ""] {
        let moved = site.run("anna", &format!("{next_week}{mode}"), 0).out;
        assert_says(
            &moved,
            &["2 moved", "from 2036-07-12 22:00 UTC until 2036-07-13 02:00 UTC; was from 2036-07-05"],
        );
    }
    assert_eq!(site.results("anna", next_week, 0), "unchanged, unchanged");
    assert_says(&site.run("anna", "move n1 --until 6h", 0).out, &["until 2036-07-13 04:00 UTC"]);
    assert_eq!(site.holds("--planned").matches("anna").count(), 2, "no window was added");

    let second = site.run("anna", "add n1 --type scheduled_window --from 1d --until 1h -f json", 0).json();
    let uuid = text(&second["uuid"]);
    assert_says(
        &site.run("anna", "move n1 n3 --from 2d", 1).out,
        &["several windows", &uuid, "no such window"],
    );
    assert_eq!(site.results("anna", &format!("move --window {uuid} --from in~2d"), 0), "moved");
    assert_says(
        &site.run("anna", "move --ref chg-1 --from 2d", 1).err,
        &["no such window", "references: CHG-1"],
    );
    assert_says(&site.run("anna", "move n2 --from +1d", 1).out, &["(from now), or", "(from the old start)"]);
    assert_eq!(site.results("anna", "move n2 --from 2020-07-12T22:00Z", 1), "refused");
}

#[test]
fn doubtful_times_plan_nothing() {
    let site = Site::start();
    let environment = [&site.0.login("anna")[..], &[("TZ", "CET-1CEST,M3.5.0,M10.5.0/3")]].concat();
    let add = ["node", "maintenance", "add", "n1", "--type", "scheduled_window"];
    let arguments = [&add[..], &["--from", "2036-07-05 22:00 UTC", "--until", "02:00"]].concat();
    let refused = crate::command::run(site.0.server().dir.path(), &environment, &arguments);
    assert_eq!(refused.code, 2, "{refused:?}");
    assert_says(
        &refused.err,
        &["--until \"2036-07-06 02:00 +02:00\"", "--until \"2036-07-06 02:00 +00:00\""],
    );
    assert_eq!(site.holds("--planned"), "");
}

#[test]
fn a_start_that_has_just_passed_is_refused_to_a_person_and_means_tomorrow_to_a_script() {
    let site = Site::start();
    let moment = |value: &Value| parse_iso(value.as_str().unwrap()).unwrap();
    let now = moment(&site.run("anna", "add n2 --type operator_hold -f json", 0).json()["asserted_at"]);
    let passed = now.replace_second(0).unwrap() - time::Duration::minutes(5);
    let from = format!("{:02}:{:02} UTC", passed.hour(), passed.minute());
    let add = "node maintenance add n1 --type scheduled_window --until 4h -f json --from";
    let arguments: Vec<&str> = add.split(' ').chain([from.as_str()]).collect();

    let (mut person, input) = terminal(80);
    let mut command = apelora(site.0.server().dir.path(), &site.0.login("anna"), &arguments);
    let refused = command.stdin(input.try_clone().unwrap()).stderr(input).output().unwrap();
    drop(command);
    assert_eq!(refused.status.code(), Some(2), "{refused:?}");
    assert_says(&read_until(&mut person, ""), &["(at once)", "(next time)"]);
    assert_eq!(site.holds("--planned"), "");

    let planned = site.0.ok("anna", &arguments);
    assert_says(&planned.err, &["warning: --from has no date, and has just passed"]);
    assert_eq!(moment(&planned.json()["extra"]["from"]), passed + time::Duration::DAY);
}

#[test]
fn a_person_is_asked_before_a_reference_ends_the_holds_of_several() {
    let site = Site::start();
    site.run("anna", "add n1 n2 --type operator_hold --ref CHG-14", 0);
    site.run("ben", "add n2 --type hardware_failure --ref CHG-14 --reason disk", 0);
    let remove = |nodes: &[&str], answer: &str| {
        let (mut person, input) = terminal(80);
        person.write_all(answer.as_bytes()).unwrap();
        let arguments = [&["node", "maintenance", "remove", "--ref", "CHG-14"], nodes].concat();
        let mut command = apelora(site.0.server().dir.path(), &site.0.login("anna"), &arguments);
        let output = command.stdin(input.try_clone().unwrap()).stderr(input).output().unwrap();
        drop(command);
        let mut shown = Vec::new();
        // Reading ends with an error when the other end is closed.
        let _ = person.read_to_end(&mut shown);
        (output.status.code(), String::from_utf8(shown).unwrap())
    };
    let (code, question) = remove(&[], "\n");
    assert_says(&question, &["2 of anna (operator_hold", "1 of ben (hardware_failure CHG-14: disk)"]);
    assert_eq!((code, site.holds("--all-nodes").as_str()), (Some(1), "n1 anna, n2 anna, n2 ben"));
    assert_eq!(remove(&["n1"], "\n").0, Some(0), "one person's holds need no answer");
    assert_eq!((remove(&[], "y\n").0, site.holds("--all-nodes").as_str()), (Some(0), ""));
}

#[test]
fn a_power_lock_warns_of_work_that_ironic_has_begun() {
    let site = Site::start();
    for (node, state) in [("n1", "clean wait"), ("n2", "clean failed")] {
        let fields = format!("provision_state = '{state}', target_provision_state = 'available'");
        sql(site.0.server(), &format!("UPDATE nodes SET {fields} WHERE name = '{node}'"));
    }
    for nodes in ["n1", "n1 n2 n3", "n1 --format json"] {
        let warning = site.run("anna", &format!("add {nodes} --type power_lock"), 0).err;
        assert!(
            warning.contains("at work on n1 (clean wait)") && warning.matches("at work").count() == 1,
            "{warning}"
        );
    }
}

#[test]
fn hold_commands_release_only_what_is_selected() {
    let Site(site) = Site::start();
    let hold = |user, line: &str, code| {
        let output = site.run(user, &Vec::from_iter(["hold"].into_iter().chain(line.split(' '))));
        assert_eq!(output.code, code, "{line}: {output:?}");
        output
    };
    let plain = hold("anna", "add n1 --reason fans", 0);
    assert!(plain.out.contains("operator_hold") && !plain.err.contains("unset"), "{plain:?}");
    assert!(!hold("ben", "add n1 n2 --ref CHG-1", 0).err.contains("unset"));
    hold("ben", "add n3 --type hardware_failure", 0);
    let count = |line| hold("anna", line, 0).json().as_array().unwrap().len();
    assert_eq!(
        [count("list -f json"), count("list --ref CHG-1 -f json"), count("show n1 -f json")],
        [4, 2, 2]
    );

    // Nodes alone select neither someone else's hold nor one with a reference.
    assert!(hold("ben", "release n1 n2", 1).err.contains("ask them first"));
    hold("anna", "release n3 --type hardware_failure", 1);
    assert!(hold("anna", "release n1", 0).out.contains("still held by ben"));
    hold("ben", "release n3 --type hardware_failure", 0);
    let uuid = text(&hold("ben", "show n2 -f json", 0).json()[0]["uuid"]);
    hold("ben", &format!("release n2 {uuid}"), 0);
    hold("ben", "release --ref CHG-1", 0);
    assert_eq!(count("list -f json"), 0);
    hold("anna", "release n1", 0);
    assert!(hold("anna", "release n1 --type hardware-failure", 2).err.contains("there is no type"));
    let partly = site.run("anna", &["node", "maintenance", "add", "n1", "n9", "--type", "operator_hold"]);
    assert!(partly.code == 1 && partly.err.contains("`maintenance unset` can release it"), "{partly:?}");
}

#[test]
fn refused_unset_advises_to_release_only_the_legacy_entry() {
    let site = Site::start();
    site.run("robot", "set n1 --reason job", 0);
    site.run("anna", "add n1 --type hardware_failure --reason memory", 0);
    let machine = site.run("robot", "unset n1", 1).err;
    site.run("anna", "add n1 --type operator_hold --ref CHG-1", 0);
    let legacy = text(&site.run("anna", "list n1 --type legacy -f json", 0).json()[0]["uuid"]).clone();
    for (refusal, cause) in [
        (machine, "only a person may release the hardware_failure entry of n1;"),
        (site.run("ben", "unset n1", 1).err, "anna holds n1 for CHG-1;"),
    ] {
        assert_says(&refusal, &["nothing was released", cause]);
        assert_eq!(crate::refusals::advised(&refusal), ["node", "maintenance", "remove", "n1", &legacy]);
    }
}
