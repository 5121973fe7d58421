//! `apelora report`: writes one file for a bug report.
//!
//! Each part is the output of a program, so a part that fails or hangs cannot stop the others.

mod secrets;

use std::fs::{self, OpenOptions};
use std::io::{self, Read as _, Write as _};
use std::os::fd::OwnedFd;
use std::os::unix::fs::OpenOptionsExt as _;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process_group};
use serde_json::Value;
use time::PrimitiveDateTime;

use self::secrets::Secrets;
use crate::command_error::CommandError;
use crate::config::{EnvVars, Installation};
use crate::output::{print_message, print_raw};
use crate::printable::printable;
use crate::system;

/// The time limit of a part.
const LIMIT: Duration = Duration::from_secs(30);
/// The time limit of `bmc check`, which waits for BMCs that do not answer.
const BMC_LIMIT: Duration = Duration::from_secs(90);
/// The most bytes of a part.
const PART_MAX: usize = 2 << 20;
/// How many parts are gathered at once.
const AT_ONCE: usize = 8;
/// The units whose last journal lines are included.
const UNITS: [&str; 12] = [
    "apelora-server",
    "apelora-worker",
    "apelora-agent",
    "apelora-lease",
    "apelora-valve",
    "apelora-incus-gate",
    "apelora-gateway",
    "apelora-shutdown",
    "apelora-restore",
    "apelora-galera-watchdog",
    "apelora-galera-backup",
    "mariadb",
];

/// A program whose output is a part of the report.
struct Part {
    title: String,
    program: PathBuf,
    arguments: Vec<String>,
    limit: Duration,
}

/// What a program has printed, and how it ended if that was not with 0.
struct Output {
    text: String,
    problem: Option<String>,
}

pub(super) fn run(file: Option<PathBuf>, environment: &EnvVars) -> Result<(), CommandError> {
    let (host, now) = (system::host_name(), system::now());
    let (date, (hour, minute, second)) = (now.date(), now.as_hms());
    let time = compact_time(now);
    let path = file.unwrap_or_else(|| format!("apelora-report-{}-{time}.txt", host.replace('/', "_")).into());
    let failed = |error: io::Error| match error.kind() {
        io::ErrorKind::AlreadyExists => {
            CommandError::escaped(format_args!("{} exists already; name another file", path.display()))
        }
        _ => CommandError::escaped(format_args!("{} cannot be written: {error}", path.display())),
    };
    let (apelora, installation) = (std::env::current_exe()?, Installation::new(environment));
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path).map_err(failed)?;

    print_message("Gathering the report. That can take a few minutes if something does not answer.");
    let mut secrets = Secrets::default();
    secrets.learn(&installation, environment);
    let parts = parts(&apelora, installation.root());
    let outputs = gather(&parts);
    // A password may have been changed meanwhile.
    secrets.learn(&installation, environment);

    let mut text = format!("Apelora's report of {host}, {date} {hour:02}:{minute:02}:{second:02} UTC\n");
    for problem in secrets.unread() {
        let warning = format!("warning: {}, so its secrets are not masked", printable(problem));
        print_message(&warning);
        text += &format!("{warning}\n");
    }
    for (part, output) in parts.iter().zip(outputs) {
        text += &format!("\n===== {} =====\n", printable(&part.title));
        for line in secrets.mask(&output.text).lines() {
            text += &format!("{}\n", printable(&line.replace('\t', " ")));
        }
        text.extend(output.problem.map(|problem| format!("[{problem}]\n")));
    }
    if let Err(error) = file.write_all(text.as_bytes()).and_then(|()| file.sync_all()) {
        let _ = fs::remove_file(&path);
        return Err(failed(error));
    }
    print_message(
        "Passwords and keys are masked. Names and addresses are not: read the file before you send it.",
    );
    print_raw(&format!("{}\n", path.display()))
}

/// Formats a time in UTC for a file name.
pub(super) fn compact_time(time: PrimitiveDateTime) -> String {
    let (hour, minute, second) = time.as_hms();
    format!("{}T{hour:02}{minute:02}{second:02}Z", time.date().to_string().replace('-', ""))
}

fn parts(apelora: &Path, root: &Path) -> Vec<Part> {
    let own = |line: &str| Part { program: apelora.into(), ..Part::new(&format!("apelora {line}")) };
    let os_release = root.join("etc/os-release").display().to_string();
    let mut parts = vec![
        own("version"),
        Part::new("uname -srvm"),
        Part { arguments: vec![os_release], ..Part::new("cat /etc/os-release") },
        Part::new("dpkg-query --show apelora incus* mariadb-server galera-4 sanlock systemd"),
        own("status"),
        own("host list"),
        own("config show"),
        own("settings show"),
        own("member list"),
        own("network-lease show"),
        Part { limit: BMC_LIMIT, ..own("bmc check") },
        own("audit list --newest-first --limit 200"),
        own("incident list --limit 20"),
    ];
    // Each command runs once for each value of a field in a list.
    for (command, list, items, field) in [
        ("incident show --format markdown", "incident list --limit 3", "incidents", "id"),
        ("fence explain --all", "member list", "members", "name"),
    ] {
        let list = own(&format!("{list} --format json")).capture(false).text;
        let list = serde_json::from_str::<Value>(&list).unwrap_or_default();
        // Each explanation contains the whole cluster, and those of healthy members are alike.
        let is_wanted = |(at, item): &(usize, &Value)| *at < 3 || item["condition"]["state"] != "healthy";
        let items = list[items].as_array().into_iter().flatten().enumerate().filter(is_wanted);
        for value in items.filter_map(|(_, item)| item[field].as_str()) {
            let mut part = own(&format!("{command} --"));
            part.title = format!("apelora {command} {value}");
            part.arguments.push(value.to_owned());
            parts.push(part);
        }
    }
    // Only root has /usr/sbin in its PATH, and not after `su`.
    let (galera, installed) = (Part::new("apelora-galera status"), root.join("usr/sbin/apelora-galera"));
    parts.push(if installed.exists() { Part { program: installed, ..galera } } else { galera });
    parts.extend(
        UNITS.map(|unit| Part::new(&format!("journalctl --no-pager --utc -o short-iso -n 500 -u {unit}"))),
    );
    parts
}

/// Runs the parts, and returns their outputs in the same order.
fn gather(parts: &[Part]) -> Vec<Output> {
    let at_once = |parts: &[Part]| {
        thread::scope(|scope| {
            let threads: Vec<_> = parts.iter().map(|part| scope.spawn(|| part.capture(true))).collect();
            let outputs = threads.into_iter().map(thread::ScopedJoinHandle::join);
            outputs
                .map(|output| output.unwrap_or_else(|_| Output::failed("it failed".into())))
                .collect::<Vec<_>>()
        })
    };
    parts.chunks(AT_ONCE).flat_map(at_once).collect()
}

impl Output {
    fn failed(problem: String) -> Self {
        Self { text: String::new(), problem: Some(problem) }
    }
}

impl Part {
    fn new(line: &str) -> Self {
        let mut words = line.split(' ').map(String::from);
        let program = words.next().unwrap_or_default().into();
        Self { title: line.to_owned(), program, arguments: words.collect(), limit: LIMIT }
    }

    fn capture(&self, with_errors: bool) -> Output {
        self.try_capture(with_errors)
            .unwrap_or_else(|error| Output::failed(format!("it cannot be run: {error}")))
    }

    fn try_capture(&self, with_errors: bool) -> io::Result<Output> {
        // Unlike a pipe, a socket can be read with a time limit.
        let (mut reader, writer) = UnixStream::pair()?;
        reader.set_read_timeout(Some(Duration::from_millis(100)))?;
        let errors = if with_errors { OwnedFd::from(writer.try_clone()?).into() } else { Stdio::null() };
        let mut child = Command::new(&self.program)
            .args(&self.arguments)
            .stdin(Stdio::null())
            .stdout(OwnedFd::from(writer))
            .stderr(errors)
            .process_group(0)
            .spawn()?;
        let (began, mut bytes, mut buffer) = (Instant::now(), Vec::new(), [0; 8192]);
        let reason = loop {
            if began.elapsed() > self.limit {
                break format!("stopped after {} s", self.limit.as_secs());
            }
            if bytes.len() > PART_MAX {
                break format!("stopped after {PART_MAX} bytes");
            }
            match reader.read(&mut buffer) {
                Ok(0) => match child.try_wait()? {
                    Some(status) => {
                        let problem = (!status.success()).then(|| status.to_string());
                        return Ok(Output { text: String::from_utf8_lossy(&bytes).into_owned(), problem });
                    }
                    None => thread::sleep(Duration::from_millis(5)),
                },
                Ok(length) => bytes.extend_from_slice(&buffer[..length]),
                Err(error)
                    if matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted) => {}
                Err(error) => break format!("its output cannot be read: {error}"),
            }
        };
        // It is not waited for: a process that hangs on a dead disk does not end even now.
        let _ = kill_process_group(Pid::from_child(&child), Signal::KILL);
        // An incomplete line may end in half a secret, which would not be recognised.
        bytes.truncate(bytes.iter().rposition(|byte| *byte == b'\n').map_or(0, |end| end + 1));
        Ok(Output { text: String::from_utf8_lossy(&bytes).into_owned(), problem: Some(reason) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_part_that_fails_or_hangs_is_recorded_and_stops_no_other() {
        let shell = |script: &str| Part { arguments: vec!["-c".into(), script.into()], ..Part::new("sh") };
        let outputs = gather(&[
            Part { limit: Duration::from_secs(2), ..shell("echo begun; printf half-a-sec; sleep 100") },
            shell("echo out; echo error >&2; exit 3"),
            Part::new("/no/such/program"),
            shell("echo fine"),
            shell("yes"),
        ]);
        let seen: Vec<_> =
            outputs.iter().map(|output| (output.text.as_str(), output.problem.as_deref())).collect();
        assert_eq!(seen[0], ("begun\n", Some("stopped after 2 s")));
        assert_eq!(seen[1], ("out\nerror\n", Some("exit status: 3")));
        assert!(seen[2].1.unwrap().starts_with("it cannot be run: "));
        assert_eq!(seen[3], ("fine\n", None));
        assert_eq!(seen[4].1, Some("stopped after 2097152 bytes"));
    }
}
