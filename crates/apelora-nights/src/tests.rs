//! Tests the scenario parser with the repository's scenarios, the README example and invalid input.

use std::path::{Path, PathBuf};

use crate::case::{Action, Case, files};
use crate::check::CHECKS;
use crate::given::GIVEN;
use crate::phrase::list;
use crate::step::STEPS;

fn scenario_dir() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/nights")
}

fn parse(text: &str) -> Result<Case, String> {
    Case::parse(Path::new("night.txt"), text)
}

#[test]
fn every_case_can_be_read_and_promises_no_exact_limit_in_real_time() {
    let files = files(&scenario_dir()).unwrap();
    assert!(files.len() > 20, "{files:?}");
    for file in files {
        let case = Case::read(&file).unwrap_or_else(|error| panic!("{error}"));
        let expects = case.actions.iter().any(|line| !matches!(line.parsed, Action::After(..)));
        assert!(expects || !case.never.is_empty(), "{} expects nothing", case.name);
        assert!(!case.longest().is_zero(), "{} ends before anything can happen: add a `for` line", case.name);
        assert!(!(case.setup.real_processes && case.setup.network_lease), "no player has {}", case.name);
        for line in case.actions.iter().filter(|_| case.setup.real_processes) {
            let is_exact = matches!(line.parsed, Action::Within(..));
            assert!(!is_exact, "{}: {}", case.name, line.failure("with real processes, write `eventually`"));
        }
    }
}

#[test]
fn the_readme_has_every_phrase_and_a_whole_example() {
    let readme = std::fs::read_to_string(scenario_dir().join("README.md")).unwrap();
    for phrase in [list(GIVEN), list(STEPS), list(CHECKS)].concat() {
        assert!(readme.lines().any(|line| line.trim() == phrase), "README.md does not have `{phrase}`");
    }
    let example = readme.split("```text").nth(1).and_then(|rest| rest.split("```").next()).unwrap();
    let case = parse(example).unwrap();
    assert!(case.actions.len() > 2);
}

#[test]
fn a_case_means_what_it_says() {
    let case = parse(
        "# A title.\n# More.\n\ngiven web1 runs on s3\ngiven APELORA_BMC_BOOT_SECS is 60\n\
         given the BMC of s3 reads Off\nthen every server loses mains power\nafter 5 s db1 is made on s2\n\
         within 30 s db1 runs on another server than s2\nnever any server is switched off\n\
         for 2 s apelora member show s3 says \"proven off\"\neventually (7 s) s2 is on\n",
    )
    .unwrap();
    assert_eq!((case.name.as_str(), case.title.as_str()), ("night", "A title"));
    assert_eq!(case.setup.settings["APELORA_BMC_BOOT_SECS"], "60");
    assert_eq!((case.before.len(), case.actions.len(), case.never.len()), (1, 5, 1));
    assert!(matches!(&case.actions[1].parsed, Action::After(pause, _) if pause.as_secs() == 5));
    assert!(matches!(&case.actions[4].parsed, Action::Eventually(time, _) if time.as_secs() == 7));
    assert_eq!(case.commands(), (true, false));
}

#[test]
fn a_mistake_names_the_file_the_line_and_the_words_that_exist() {
    for (line, wanted) in [
        ("then s9 crashes", "no server is called s9; there are s1, s2, s3, s4"),
        ("then s3 explodes", "There are:\n  SERVER crashes\n"),
        ("given s3 explodes", "N workers\n"),
        ("given s3 explodes", "SERVER crashes\n"),
        ("when s3 crashes", "a line begins with one of: given"),
        ("after s3 crashes", "write `after N s ...`"),
        ("within 30 s web2 runs", "no instance is called web2; there are web1"),
        ("within soon web1 runs", "write `within N s ...`"),
        ("eventually web1 runs", "write `eventually (N s) ...`"),
        ("eventually (5 h) web1 runs", "write `eventually (N s) ...`"),
        ("then web1 is made on s3", "there is an instance web1 already"),
        ("given 5 servers", "say how many servers there are before"),
        ("then apelora member list says \"x", "a quote has no end"),
        ("then web1 moves to every server", "name one server here"),
        ("never s3 crashes", "SERVER is switched off\n"),
    ] {
        let text = format!("# Title\ngiven web1 runs on s3\n{line}\nthen s3 crashes\n");
        let Err(error) = parse(&text) else { panic!("`{line}` was accepted") };
        assert!(error.starts_with("night.txt:3: ") && error.contains(wanted), "`{line}`: {error}");
    }
    assert!(parse("then s3 crashes\n").is_err());
    assert!(parse("# Title\ngiven web1 runs on s3\n").is_err());
    assert!(parse("# Title\nthen s3 crashes\ngiven web1 runs on s3\n").is_err());
}

#[test]
fn a_byte_order_mark_is_ignored_and_slips_of_the_pen_are_named() {
    assert_eq!(parse("\u{feff}# Title\r\nthen s3 crashes").unwrap().title, "Title");
    for (line, remedy) in [
        ("never the worker says “DANGER”", "write straight quotes"),
        ("never the cluster lists s3 as offline", "write one of: Online, Offline"),
    ] {
        let error = parse(&format!("# Title\nthen s3 crashes\n{line}")).err().unwrap();
        assert!(error.contains(remedy), "{error}");
    }
}
