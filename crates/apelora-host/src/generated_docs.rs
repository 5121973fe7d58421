//! Compares the tables in documents with the ones that the program generates.

use std::path::Path;
use std::{env, fs};

/// Asserts that `document` contains the generated `table`.
///
/// With `APELORA_TEST_WRITE=1` in the environment, it replaces the table in the document instead.
pub(crate) fn check(document: &str, table: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(document);
    let text = fs::read_to_string(&path).unwrap_or_else(|error| panic!("{document}: {error}"));
    if text.contains(table) {
        return;
    }
    #[expect(clippy::disallowed_methods, reason = "a switch for the person who runs the test")]
    let write = env::var_os("APELORA_TEST_WRITE").is_some();
    assert!(write, "{document} must contain this table; APELORA_TEST_WRITE=1 writes it:\n{table}");
    let heading = table.lines().next().unwrap_or_default();
    let (before, rest) =
        text.split_once(heading).unwrap_or_else(|| panic!("{document} has no line {heading}"));
    let after = rest.split_once("\n\n").map_or("", |(_, after)| after);
    fs::write(&path, format!("{before}{table}\n{after}"))
        .unwrap_or_else(|error| panic!("{document}: {error}"));
}
