//! A refusal is one sentence, then one command on its own line, then the ids.

use crate::command::{CommandOutput, folder, run};
use crate::work::Operators;

/// Returns the lines of an error, without the UUIDs, which differ in each run.
fn lines(output: &CommandOutput) -> Vec<String> {
    let mask = |word: &str| match word.trim_end_matches(')') {
        id if uuid::Uuid::parse_str(id.trim_start_matches("req-")).is_ok() => word.replace(id, "ID"),
        _ => word.to_owned(),
    };
    output.err.lines().map(|line| Vec::from_iter(line.split(' ').map(mask)).join(" ")).collect()
}

/// Returns the arguments of the advised command, which must have no quotes.
#[track_caller]
pub(crate) fn advised(error: &str) -> Vec<&str> {
    error.lines().find_map(|line| line.strip_prefix("  apelora ")).expect(error).split(' ').collect()
}

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

#[test]
fn each_refusal_has_one_sentence_and_a_command_that_works() {
    let site = Operators::start_with(&["--machine-accounts", "robot"]);
    // What anna has done, then the user, the command, and the error. `N` is the row's own node.
    let cases: [(&[&str], &str, &str, [&str; 3]); 12] = [
        (
            &["hold add N --ref CHG-1"],
            "ben",
            "node maintenance unset N",
            [
                "nothing was released, because anna holds N for CHG-1; when that work is done, run:",
                "node maintenance remove N --ref CHG-1",
                "(HTTP 403)",
            ],
        ),
        (
            &["hold add N"],
            "ben",
            "node maintenance unset N",
            [
                "nothing was released, because anna holds N; when that hold is no longer needed, run:",
                "node maintenance remove N ID",
                "(HTTP 403)",
            ],
        ),
        (
            &["hold add N --ref CHG-1", "node maintenance set N"],
            "ben",
            "node maintenance unset N",
            [
                "nothing was released, because anna holds N for CHG-1; to release only what `maintenance set` has added, run:",
                "node maintenance remove N ID",
                "(HTTP 403)",
            ],
        ),
        (
            &["hold add N --type legal_hold --ref C-7"],
            "ben",
            "node maintenance unset N",
            [
                "nothing was released, because N is held for the legal case C-7; when the hold is lifted, note by whom:",
                "node maintenance remove N ID --note TEXT",
                "(HTTP 403)",
            ],
        ),
        (
            &["hold add N --type power_lock"],
            "anna",
            "node maintenance unset N",
            [
                "nothing was released, because N is locked by you; when the work is done, run:",
                "node maintenance remove N ID",
                "(HTTP 403)",
            ],
        ),
        (
            &["hold add N --type power_lock"],
            "ben",
            "node maintenance unset N",
            [
                "nothing was released, because N is locked by anna; ask them to release it, or if you know that nobody works \
             there, say how you know:",
                "node maintenance remove N ID --note TEXT",
                "(locked_by_other) (HTTP 403)",
            ],
        ),
        (
            &["node maintenance add N --type hardware_failure"],
            "robot",
            "node maintenance unset N",
            [
                "nothing was released, because robot is in machine_accounts, and only a person may release the hardware_failure \
             entry of N; see its entries:",
                "node maintenance list N",
                "(HTTP 403)",
            ],
        ),
        (
            &["hold add N --ref CHG-1"],
            "ben",
            "hold add N --ref CHG-1 --until=+2h",
            [
                "N is held by anna (operator_hold CHG-1); only its author can amend that hold, so give another --ref",
                "hold add N --until=+2h --ref TICKET",
                "(needs_reference) (entry ID) (HTTP 409)",
            ],
        ),
        (
            &[],
            "ben",
            "hold release N 6c2e3f0a-5d1b-4c7e-9a42-0b8f1d3e5a77",
            ["N has no such entry; see its entries:", "node maintenance list N", "(entry ID) (HTTP 404)"],
        ),
        (&[], "ben", "node show gone", ["Node gone could not be found.", "node list", "(HTTP 404)"]),
        (&[], "ben", "member show s9", ["Member s9 could not be found.", "member list", "(HTTP 404)"]),
        (
            &[],
            "ben",
            "notify remove gone",
            ["No target has this name; see the names:", "notify list", "(HTTP 404)"],
        ),
    ];
    for (row, (before, user, command, [cause, advice, ids])) in cases.into_iter().enumerate() {
        let node = format!("n{row}");
        let named = |text: &str| {
            let name = |word: &str| {
                if word.trim_end_matches(';') == "N" { word.replace('N', &node) } else { word.to_owned() }
            };
            Vec::from_iter(text.split(' ').map(name)).join(" ")
        };
        for line in ["node create --driver fake-hardware --name N"].iter().chain(before) {
            site.ok("anna", &words(&named(line)));
        }
        let refused = site.run(user, &words(&named(command)));
        let expected = [
            format!("apelora: {}", named(cause)),
            format!("  apelora {}", named(advice)),
            format!("{ids} (request ID)"),
        ];
        assert_eq!((refused.code, lines(&refused)), (1, expected.into()));
        site.ok(user, &advised(&refused.err));
    }
}

#[test]
fn a_refusal_without_a_command_is_one_line_that_ends_with_the_ids() {
    let site = Operators::start_with(&["--machine-accounts", "robot"]);
    let expected = "apelora: The user robot is in machine_accounts, and only a person may do this (apelora:cluster:disable) \
                    (HTTP 403) (request ID)";
    assert_eq!(lines(&site.run("robot", &["disable"])), [expected]);
}

#[test]
fn the_advised_command_reaches_the_same_server() {
    let (site, dir) = (Operators::start_with(&[]), folder());
    let url = &site.server().url;
    let anonymous = run(dir.path(), &[], &["node", "list", "--endpoint", url]);
    assert_eq!(
        lines(&anonymous),
        [
            "apelora: the server needs a login; set the OS_* variables, or run:",
            &format!("  apelora login --endpoint {url}"),
            "(HTTP 401) (request ID)"
        ]
    );
    let unattended =
        site.run("anna", &["member", "confirm-off", "--endpoint", url, "s2", "--reason", "it's off"]);
    let command =
        format!("  apelora member confirm-off s2 --reason 'it'\\''s off' --yes s2 --endpoint {url}");
    assert_eq!((unattended.code, &lines(&unattended)[1..]), (2, &[command][..]));
}

#[test]
fn an_untrusted_reference_gets_into_no_command() {
    let site = Operators::start_with(&[]);
    site.ok("anna", &words("node create --driver fake-hardware --name n1"));
    site.ok("anna", &["hold", "add", "n1", "--ref", "ä; echo $x"]);
    let refused = lines(&site.run("ben", &words("node maintenance unset n1")));
    assert!(refused[0].contains("for ä; echo $x;"), "{refused:?}");
    assert_eq!(refused[1..], ["  apelora node maintenance remove n1 ID", "(HTTP 403) (request ID)"]);
}
