//! Compares the table of codes in `docs/status.md` with the codes that findings can have.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use apelora_api::{INCUS_WAITS, INSTANCES_AWAY, MAY_RUN_TWICE, VALVE_CLOSED};
use apelora_fencing::condition::MemberState;
use apelora_fencing::forecast::Doubt;

/// Returns the codes in the first column of the table.
fn documented_codes() -> BTreeSet<String> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/status.md");
    let page = fs::read_to_string(path).unwrap();
    let (_, rest) = page.split_once("| `code` | level | meaning |\n|---|---|---|\n").unwrap();
    let mut codes = BTreeSet::new();
    for row in rest.lines().take_while(|line| line.starts_with('|')) {
        let cell = row.split('|').nth(1).unwrap();
        codes.extend(cell.split('`').skip(1).step_by(2).map(str::to_owned));
    }
    codes
}

/// Returns the codes that this crate's sources have as string literals.
///
/// A literal in snake case is a code. A single word is one only as the first argument of `finding` or `call`.
fn literal_codes() -> BTreeSet<String> {
    let mut codes = BTreeSet::new();
    for entry in fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("src")).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() || path.ends_with("tests.rs") {
            continue;
        }
        let source = fs::read_to_string(&path).unwrap();
        let pieces: Vec<&str> = source.split('"').collect();
        for (before, text) in pieces.iter().zip(&pieces[1..]) {
            let is_name = !text.is_empty() && text.chars().all(|c| c.is_ascii_lowercase() || c == '_');
            let is_argument = before.trim_end().ends_with("finding(") || before.trim_end().ends_with("call(");
            if is_name && (is_argument || text.contains('_')) {
                codes.insert((*text).to_owned());
            }
        }
    }
    codes
}

#[test]
fn the_table_has_exactly_the_codes_of_findings() {
    let mut codes = literal_codes();
    codes.extend([INCUS_WAITS, INSTANCES_AWAY, MAY_RUN_TWICE, VALVE_CLOSED, "arming"].map(str::to_owned));
    for doubt in Doubt::ALL {
        let code: &str = (*doubt).into();
        codes.insert(code.to_owned());
    }
    // A member in one of these states has no finding, or one with another code.
    let without_finding = [
        MemberState::Locked,
        MemberState::Unprotected,
        MemberState::Evacuated,
        MemberState::NotAMember,
        MemberState::Healthy,
    ];
    for state in MemberState::ALL {
        if !without_finding.contains(state) {
            codes.insert(state.as_str().to_owned());
        }
    }
    let documented = documented_codes();
    let missing: Vec<_> = codes.difference(&documented).collect();
    let unused: Vec<_> = documented.difference(&codes).collect();
    assert!(missing.is_empty(), "docs/status.md lacks {missing:?}");
    assert!(unused.is_empty(), "docs/status.md lists {unused:?}, which no finding has");
}
