//! Checks that the sections of the manual that error messages and findings name exist.

use std::fs;

use crate::safety_core::{root, rust_files};

/// Returns the headings of a page of the manual, without their anchors.
fn headings(page: &str) -> Vec<String> {
    let text = fs::read_to_string(root().join("docs").join(page)).unwrap_or_default();
    let lines = text.lines().filter(|line| line.starts_with('#'));
    lines.map(|line| line.rsplit("</a>").next().unwrap().trim_start_matches(['#', ' ']).to_owned()).collect()
}

/// Returns each reference such as `'Upgrades' in install.md`: the text up to the closing quote, and the page.
fn references(source: &str) -> Vec<(String, String)> {
    let continued_lines = source.split("\\\n").map(str::trim_start);
    let text = continued_lines.collect::<String>();
    let reference = |line: &str, at: usize| {
        let (page, _) = line[at..].strip_prefix("' in ")?.split_once(".md")?;
        (!page.contains(' ')).then(|| (line[..at].to_owned(), format!("{page}.md")))
    };
    text.lines()
        .flat_map(|line| line.match_indices("' in ").filter_map(|(at, _)| reference(line, at)))
        .collect()
}

#[test]
fn quoted_sections_exist_in_the_manual() {
    let crates = fs::read_dir(root().join("crates")).unwrap();
    let files: Vec<_> = crates.flat_map(|entry| rust_files(&entry.unwrap().path().join("src"))).collect();
    let found: Vec<_> =
        files.iter().flat_map(|file| references(&fs::read_to_string(file).unwrap())).collect();
    assert!(found.len() >= 10, "{found:#?}");

    let exists = |(text, page): &&(String, String)| {
        headings(page).iter().any(|heading| text.ends_with(&format!("'{heading}")))
    };
    let broken: Vec<_> = found.iter().filter(|reference| !exists(reference)).collect();
    assert!(broken.is_empty(), "these name a heading that the page lacks: {broken:#?}");
}
