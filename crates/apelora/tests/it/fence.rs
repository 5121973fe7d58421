//! Tests `apelora fence replay`.

use std::path::Path;

use serde_json::Value;

use crate::command::{folder, run_with_input};

#[test]
fn stored_worlds_are_decided_on_again() {
    let dir = folder();
    let vectors = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/data/fencing/guard-vectors.json");
    let vectors = std::fs::read_to_string(vectors).unwrap();
    let cases: Value = serde_json::from_str(&vectors).unwrap();
    let output = run_with_input(dir.path(), &["fence", "replay"], &vectors);
    assert_eq!((output.code, output.err.as_str()), (0, ""), "{output:?}");
    assert_eq!(output.out.lines().count(), cases["cases"].as_array().unwrap().len());
    for line in output.out.lines() {
        assert!(serde_json::from_str::<Value>(line).is_ok_and(|line| line.is_object()), "{line}");
    }
}

#[test]
fn what_is_no_world_is_named_by_line_and_field() {
    let dir = folder();
    let output = run_with_input(dir.path(), &["fence", "replay"], "\n{\"members\": 1}\n");
    assert_eq!((output.code, output.out.as_str()), (1, ""), "{output:?}");
    assert!(output.err.starts_with("apelora: line 2"), "{output:?}");
    let nothing = run_with_input(dir.path(), &["fence", "replay"], "");
    assert_eq!((nothing.code, nothing.out.as_str(), nothing.err.as_str()), (0, "", ""));
}
