//! Runs the programs that setup and the agent rely on: `systemctl`, `apt-get`, `apelora-galera` and Apelora itself.

use std::io::Write as _;
use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};

use crate::command_error::CommandError;
use crate::printable::printable;

pub const SERVER: &str = "apelora-server";
pub const WORKER: &str = "apelora-worker";
pub const AGENT: &str = "apelora-agent";
pub const GALERA: &str = "/usr/sbin/apelora-galera";
pub const MARIADB: &str = "mariadb";
/// How many lines of a failed program's output are shown.
const LINES_SHOWN: usize = 15;
/// How long the services may take to start. They wait for their database without a limit.
const START_TIMEOUT: Duration = Duration::from_secs(90);

pub fn command(words: &[&str]) -> Command {
    let mut command = Command::new(words[0]);
    command.args(&words[1..]);
    command
}

/// Runs a program with `input`. Its output is shown only if it fails.
pub fn run(command: &mut Command, input: &str) -> Result<(), CommandError> {
    output(command, input).map(drop)
}

/// Like [`run`], and returns the standard output.
pub fn output(command: &mut Command, input: &str) -> Result<String, CommandError> {
    let child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
    let output = child.and_then(|mut child| {
        // A program that has ended early says why in its output.
        drop(child.stdin.take().map(|mut stdin| stdin.write_all(input.as_bytes())));
        child.wait_with_output()
    });
    result_of(command, output)
}

/// Runs `from | to`, and fails if either does.
pub(crate) fn pipe(from: &mut Command, to: &mut Command) -> Result<(), CommandError> {
    let mut first = match from.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn() {
        Ok(child) => child,
        Err(error) => return result_of(from, Err(error)).map(drop),
    };
    let second = to.stdin(first.stdout.take().map_or_else(Stdio::null, Stdio::from)).output();
    // The command keeps its end of the pipe open, on which the first program could wait forever.
    to.stdin(Stdio::null());
    result_of(to, second).and(result_of(from, first.wait_with_output())).map(drop)
}

fn result_of(command: &Command, output: std::io::Result<Output>) -> Result<String, CommandError> {
    let words = std::iter::once(command.get_program()).chain(command.get_args());
    let name = words.map(|word| word.to_string_lossy()).collect::<Vec<_>>().join(" ");
    let output =
        output.map_err(|error| CommandError::escaped(format_args!("`{name}` cannot be run: {error}")))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    Err(CommandError::Failed(format!("`{}` failed:{}", printable(&name), last_lines(&text))))
}

fn last_lines(text: &str) -> String {
    let lines: Vec<_> = text.lines().filter(|line| !line.trim().is_empty()).collect();
    let shown = &lines[lines.len().saturating_sub(LINES_SHOWN)..];
    shown.iter().map(|line| format!("\n  {}", printable(line))).collect()
}

/// Returns what a program prints, whatever its exit code.
pub fn answer(command: &mut Command) -> String {
    let output = command.stdin(Stdio::null()).output().map(|output| output.stdout).unwrap_or_default();
    String::from_utf8_lossy(&output).trim().to_owned()
}

/// The path of this program. After an upgrade of the package, it names the new one.
pub fn own_program() -> Result<std::path::PathBuf, CommandError> {
    let path = std::env::current_exe()?;
    Ok(path
        .to_str()
        .and_then(|text| text.strip_suffix(" (deleted)"))
        .map_or_else(|| path.clone(), Into::into))
}

pub fn systemctl(arguments: &[&str]) -> Result<(), CommandError> {
    run(command(&["systemctl"]).args(arguments), "")
}

/// Asks systemd for a property of a unit. The answer is empty if systemd does not run.
pub fn property(unit: &str, name: &str) -> String {
    answer(&mut command(&["systemctl", "show", "--value", "--property", name, unit]))
}

/// Restarts a service, and waits until it is ready.
pub fn restart(unit: &str) -> Result<(), CommandError> {
    systemctl(&["stop", unit])?;
    start(unit)
}

/// Makes a service read its settings again, unless a person has stopped it. Does not wait.
pub fn renew(unit: &str) -> Result<(), CommandError> {
    let verb = if property(unit, "ActiveState") == "failed" { "restart" } else { "try-restart" };
    systemctl(&[verb, "--no-block", unit])
}

/// Runs `apelora-galera` outside the sandbox of the calling service.
pub(crate) fn galera(arguments: &[&str]) -> Result<(), CommandError> {
    run(command(&["systemd-run", "--quiet", "--wait", "--pipe", "--collect", GALERA]).args(arguments), "")
}

/// Starts a service unless it runs, and waits until it is ready.
pub fn start(unit: &str) -> Result<(), CommandError> {
    // Fails if the unit is not loaded, and then there is no failure to forget.
    drop(systemctl(&["reset-failed", unit]));
    systemctl(&["start", "--no-block", unit])?;
    let start = Instant::now();
    loop {
        match property(unit, "ActiveState").as_str() {
            "active" => return Ok(()),
            state if state == "failed" || start.elapsed() > START_TIMEOUT => {
                let log = answer(&mut command(&["journalctl", "--output=cat", "--lines=8", "--unit", unit]));
                return Err(CommandError::Failed(format!("{unit} has not started:{}", last_lines(&log))));
            }
            _ => std::thread::sleep(Duration::from_millis(250)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_program_is_named_with_the_end_of_its_output() {
        run(&mut command(&["grep", "-qx", "given"]), "given").unwrap();
        let error =
            run(&mut command(&["sh", "-c", "seq 40; echo why >&2; false"]), "").unwrap_err().to_string();
        assert!(error.starts_with("`sh -c seq 40; echo why >&2; false` failed:\n  27\n"), "{error}");
        assert!(error.ends_with("\n  40\n  why"), "{error}");
    }
}
