//! Checks every `apelora …` command that a text of the product advises against the command line.

use std::fs;
use std::path::{Path, PathBuf};

use clap::error::ErrorKind;

use crate::cli::parser::command;

/// Returns the files below `path`, without tests.
fn files(path: &Path) -> Vec<PathBuf> {
    match fs::read_dir(path) {
        _ if path.file_stem().is_some_and(|name| name == "tests" || name == "examples") => Vec::new(),
        Ok(entries) => entries.flat_map(|entry| files(&entry.unwrap().path())).collect(),
        Err(_) => vec![path.to_owned()],
    }
}

/// Returns the text of a file without tests and comments, and with continued lines joined.
fn texts(file: &Path) -> String {
    let whole = fs::read_to_string(file).unwrap_or_default();
    let is_help = file.to_string_lossy().contains("apelora/src/cli");
    let lines = whole.split("\nmod tests {").next().unwrap().lines().map(str::trim);
    let lines = lines.map(|line| line.strip_prefix("///").filter(|_| is_help).unwrap_or(line));
    Vec::from_iter(lines.filter(|line| !line.starts_with("//"))).join("\n").replace("\\\n", "")
}

/// Returns the arguments of each command that stands in backticks, begins a string, or ends one after a colon.
fn advised(text: &str) -> Vec<Vec<String>> {
    let text =
        text.replace("\\\"", "'").replace("{endpoint_flag}", "").replace("{{ ", "{").replace(" }}", "}");
    let starts = ["`apelora ", "\"apelora ", ": apelora ", "{apelora} "];
    let lines = starts.iter().flat_map(|start| text.split(start).skip(1));
    let arguments = |rest: &str| {
        let sentence = rest.split(". ").next().unwrap();
        let line = sentence.split(['`', '"', '\\', '|', '<', '>', ';']).next().unwrap();
        let unquoted = Vec::from_iter(line.split('\'').step_by(2)).join("TEXT");
        unquoted.split_whitespace().map(str::to_owned).collect()
    };
    lines.map(arguments).collect()
}

/// Says why a command does not parse. A text may leave arguments out, or have placeholders for them.
fn problem(program: &mut clap::Command, arguments: &[String]) -> Option<String> {
    let error = program
        .try_get_matches_from_mut(["apelora"].into_iter().chain(arguments.iter().map(String::as_str)))
        .err()?;
    let message = error.to_string().lines().next()?.to_owned();
    let word = message.split('\'').nth(1).unwrap_or_default();
    let is_placeholder = word.contains(['{', '…']);
    match error.kind() {
        ErrorKind::InvalidSubcommand | ErrorKind::UnknownArgument | ErrorKind::ArgumentConflict
            if !is_placeholder =>
        {
            Some(message)
        }
        ErrorKind::InvalidValue | ErrorKind::ValueValidation
            if message.contains("invalid value") && !is_placeholder && word != word.to_uppercase() =>
        {
            Some(message)
        }
        _ => None,
    }
}

#[test]
fn every_advised_command_parses() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let mut sources = files(&root.join("crates"));
    sources.retain(|file| {
        file.extension().is_some_and(|it| it == "rs") && !file.starts_with(root.join("crates/apelora-nights"))
    });
    sources.extend(
        ["docs/alerts.yml", "docs/grafana.json", "docs/runbooks"].iter().flat_map(|it| files(&root.join(it))),
    );
    let (mut program, mut count, mut wrong) = (command(), 0, Vec::new());
    for file in sources {
        for arguments in advised(&texts(&file)) {
            count += 1;
            wrong.extend(
                problem(&mut program, &arguments)
                    .map(|it| format!("{}: {arguments:?}: {it}", file.display())),
            );
        }
    }
    assert!(count > 300 && wrong.is_empty(), "of {count} commands:\n{}", wrong.join("\n"));
}

#[test]
fn a_wrong_command_flag_or_value_is_found() {
    for text in ["`apelora member moveback {name}`", "\"apelora enable --now\"", "`apelora status -f yaml`"] {
        assert!(problem(&mut command(), &advised(text)[0]).is_some(), "{text}");
    }
}
