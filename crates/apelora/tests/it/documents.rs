//! Checks that the command output shown in the documentation matches the real output.
//!
//! A `<!-- run … -->` comment marks the code block that follows it. The comment's lines are shell commands
//! for setup. After them, the block's commands (lines starting with `$ `) run in order. A block without
//! commands shows the output of the last setup command. Each document gets its own demo;
//! `<!-- run in a new demo … -->` starts an additional demo that runs concurrently. `--network-lease` may follow on
//! that line.
//!
//! JSON from `curl` is pretty-printed and shortened. A list keeps only its first element. An object becomes
//! `{…}` if the document has already shown an object with the same fields.
//!
//! Scripts can use two extra commands:
//!
//! * `await TEXT COMMAND…`: repeats a command until it prints the text;
//! * `events`: what the demo has printed so far.
//!
//! Numbers, times and ids may differ from the document. `APELORA_TEST_WRITE=1` writes the current output into
//! the documents.

use std::collections::HashSet;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::{env, fs, thread};

use serde_json::Value;

use crate::command::folder;
use crate::running::{Running, address, until};

const MARK: &str = "<!-- run";
const NEW_DEMO: &str = " in a new demo";
const WITH_LEASE: &str = " --network-lease";
/// The address that documents show instead of the demo's actual, randomly assigned one.
const USUAL_ADDRESS: &str = "http://127.0.0.1:6385";

/// The user name that the API reports when authentication is off. The documents show a realistic name
/// instead.
const NOBODY: &str = "noauth";

const SHELL: &str = r#"
events() { cat "$EVENTS"; }
await() {
    text=$1; shift
    for _ in $(seq 360); do
        if "$@" 2>&1 | grep -qF -- "$text"; then return; fi
        sleep 0.5
    done
    echo "never printed '$text': $*"; "$@"; exit 1
}
"#;

/// The shell environment and running demo in which a document's example commands are executed.
pub(crate) struct Shell {
    folder: tempfile::TempDir,
    address: String,
    _demo: Running,
}

impl Shell {
    pub(crate) fn start(flags: &str) -> Self {
        let folder = folder();
        let demo = Running::start(&mut command(
            folder.path(),
            &format!("exec apelora demo{flags} --listen 127.0.0.1:0 >events"),
        ));
        let events = || fs::read_to_string(folder.path().join("events")).unwrap_or_default();
        until(|| events().contains("This worker leads"));
        let address = address(&events());
        let shell = Self { folder, address: format!("http://{address}"), _demo: demo };
        // Wait for the worker's recovery plans. If a server failed before they exist, none of its instances
        // would restart.
        shell.prepare("await '4 of 4 servers are protected' apelora status");
        shell
    }

    pub(crate) fn path(&self) -> &Path {
        self.folder.path()
    }

    pub(crate) fn prepare(&self, script: &str) {
        let (is_ready, printed) = self.run(&format!("set -e\n{script}"));
        assert!(is_ready, "{script}\n{printed}");
    }

    /// Runs a script. Returns whether it succeeded, and its output formatted for inclusion in a document.
    pub(crate) fn run(&self, script: &str) -> (bool, String) {
        let script = script.replace(USUAL_ADDRESS, &self.address);
        let mut command = command(self.folder.path(), &format!("exec 2>&1\n{SHELL}\n{script}"));
        let output = command.env("APELORA_ENDPOINT", &self.address).output().unwrap();
        let printed = String::from_utf8(output.stdout).unwrap();
        let printed = printed.replace(&format!(" --endpoint {}", self.address), "");
        (output.status.success(), printed.replace(&self.address, USUAL_ADDRESS).replace(NOBODY, "anna"))
    }
}

/// Builds a shell command with a clean environment whose `PATH` has only system programs and `apelora`.
fn command(folder: &Path, script: &str) -> Command {
    let program = Path::new(env!("CARGO_BIN_EXE_apelora")).parent().unwrap();
    let mut command = Command::new("sh");
    command.args(["-c", script]).env_clear().current_dir(folder);
    command.env("PATH", format!("{}:/usr/local/bin:/usr/bin:/bin", program.display()));
    command.env("APELORA_INSTALL_ROOT", folder).env("TMPDIR", folder).env("EVENTS", folder.join("events"));
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

/// Returns the document with its code blocks updated to the commands' current output.
fn with_present_output(text: &str) -> String {
    let mark = format!("{MARK}{NEW_DEMO}");
    let starts = text.match_indices(&mark).map(|(at, _)| at);
    let bounds: Vec<_> = [0].into_iter().chain(starts).chain([text.len()]).collect();
    thread::scope(|scope| {
        let parts = bounds.windows(2).map(|bounds| &text[bounds[0]..bounds[1]]);
        let threads: Vec<_> = parts.map(|part| scope.spawn(move || part_with_present_output(part))).collect();
        threads.into_iter().map(|thread| thread.join().unwrap()).collect()
    })
}

/// Like [`with_present_output`], but for one part of a document. All commands in the part share one demo.
fn part_with_present_output(text: &str) -> String {
    if !text.contains(MARK) {
        return text.to_owned();
    }
    let has_lease = text.starts_with(&format!("{MARK}{NEW_DEMO}{WITH_LEASE}"));
    let shell = Shell::start(if has_lease { WITH_LEASE } else { "" });
    let mut parts = text.split(MARK);
    let mut written = parts.next().unwrap().to_owned();
    let mut known = HashSet::new();
    for part in parts {
        let (before, rest) = part.split_once("-->\n```").expect("a code block after the comment");
        // The first line is the kind of the block, such as `text`. An empty block has only this line.
        let (block, after) = rest.split_once("\n```").expect("the end of the code block");
        let (kind, block) = block.split_once('\n').unwrap_or((block, ""));
        let commands: Vec<_> = block.lines().filter(|line| line.starts_with("$ ")).collect();
        let script = before.trim_start_matches(NEW_DEMO).trim_start_matches(WITH_LEASE).trim_end();
        let (preparation, last) =
            if commands.is_empty() { script.rsplit_once('\n').unwrap_or_default() } else { (script, "") };
        shell.prepare(preparation);
        let (_, mut shown) = shell.run(last);
        for command in commands {
            let (_, mut printed) = shell.run(&command[2..]);
            if command.starts_with("$ curl")
                && let Ok(json) = serde_json::from_str(&printed)
            {
                printed = formatted(&json, "", &mut known) + "\n";
            }
            shown.push_str(&format!("{command}\n{printed}"));
        }
        written.push_str(&format!("{MARK}{before}-->\n```{kind}\n{}\n```{after}", shown.trim_end()));
    }
    written
}

/// Pretty-prints and shortens JSON. `known` holds the field lists of the objects already shown in full.
fn formatted(json: &Value, indent: &str, known: &mut HashSet<Vec<String>>) -> String {
    const WIDTH: usize = 100;
    let line = json.to_string();
    if indent.len() + masked(&line).len() <= WIDTH {
        return line.replace("\":", "\": ").replace(",\"", ", \"");
    }
    let inner = format!("{indent}  ");
    let (open, close, parts) = match json {
        Value::Object(fields) => {
            if !known.insert(fields.keys().cloned().collect()) {
                return "{…}".to_owned();
            }
            let field = |(name, value)| format!("\"{name}\": {}", formatted(value, &inner, known));
            ('{', '}', fields.iter().map(field).collect::<Vec<_>>())
        }
        Value::Array(list) => {
            let first = list.iter().take(1).map(|value| formatted(value, &inner, known));
            ('[', ']', first.chain((list.len() > 1).then(|| "…".to_owned())).collect())
        }
        _ => return line,
    };
    format!("{open}\n{inner}{}\n{indent}{close}", parts.join(&format!(",\n{inner}")))
}

/// Masks the parts that vary between runs: ids, numbers and column widths.
fn masked(text: &str) -> String {
    // A UUID or a SHA-256 fingerprint.
    let is_id = |word: &str| (word.len(), word.matches('-').count()) == (36, 4) || word.len() == 64;
    let words = text.split_inclusive(|c: char| !c.is_ascii_alphanumeric() && c != '-');
    let words = words.map(|word| {
        let id = word.trim_end_matches(|c: char| !c.is_ascii_alphanumeric());
        let id = id.strip_prefix("req-").unwrap_or(id);
        if is_id(id) { word.replace(id, "ID") } else { word.to_owned() }
    });
    let mut masked = String::new();
    for c in words.collect::<String>().chars() {
        let c = if c.is_ascii_digit() { '0' } else { c };
        if !("0 -".contains(c) && masked.ends_with(c)) {
            masked.push(c);
        }
    }
    masked
}

/// Returns the paths of the documents that contain `<!-- run … -->` markers.
fn documents() -> Vec<PathBuf> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let folders = ["docs", "docs/runbooks"].map(|folder| fs::read_dir(root.join(folder)).unwrap());
    let mut files: Vec<_> = folders.into_iter().flatten().map(|entry| entry.unwrap().path()).collect();
    files.push(root.join("README.md"));
    files.retain(|file| {
        file.is_file() && fs::read(file).unwrap().windows(MARK.len()).any(|part| part == MARK.as_bytes())
    });
    files
}

/// Whether one of the document's checked examples runs `curl`.
fn runs_curl(file: &Path) -> bool {
    let text = fs::read_to_string(file).unwrap();
    text.split(MARK).skip(1).any(|part| {
        // The comment, then the code block.
        part.split("\n```").take(2).any(|commands| commands.contains("curl "))
    })
}

#[test]
fn documents_show_what_commands_print() {
    let mut documents = documents();
    documents.retain(|file| !runs_curl(file));
    assert!(documents.len() > 3, "{documents:?}");
    check_output(&documents);
}

#[test]
#[ignore = "needs curl; scripts/test rust"]
fn with_curl_documents_show_what_commands_print() {
    let mut documents = documents();
    documents.retain(|file| runs_curl(file));
    assert!(!documents.is_empty());
    check_output(&documents);
}

/// Compares the documents' examples with the commands' current output.
fn check_output(documents: &[PathBuf]) {
    #[expect(clippy::disallowed_methods, reason = "a test has no other parameters")]
    let write = env::var_os("APELORA_TEST_WRITE").is_some();
    let changed: Vec<_> = thread::scope(|scope| {
        let check = |file: &PathBuf| {
            let text = fs::read_to_string(file).unwrap();
            let present = with_present_output(&text);
            let differs = |(a, b): &(&str, &str)| masked(a) != masked(b);
            let first = text.lines().zip(present.lines()).find(differs);
            let first = first.or((text.lines().count() != present.lines().count()).then_some(("", "")));
            first.map(|(old, new)| {
                if write {
                    fs::write(file, &present).unwrap();
                }
                format!("{}:\n  document: {old}\n  present:  {new}", file.display())
            })
        };
        let threads: Vec<_> = documents.iter().map(|file| scope.spawn(move || check(file))).collect();
        threads.into_iter().filter_map(|thread| thread.join().unwrap()).collect()
    });
    assert!(
        write || changed.is_empty(),
        "APELORA_TEST_WRITE=1 writes the present output:\n{}",
        changed.join("\n")
    );
}
