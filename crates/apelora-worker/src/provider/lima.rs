//! The Lima provider, for a lab without BMCs: stops a VM with `limactl stop --force`.
//!
//! It is disabled unless `APELORA_BMC_ALLOW_LAB=1`. It only stops VMs whose names begin with `apelora-`, and
//! never those that provide the shared storage. `limactl` runs without a shell, and its environment holds
//! only `PATH` and `HOME`. Its run time and output size are limited.

use std::fmt;
use std::io;
use std::process::{ExitStatus, Stdio};

use apelora_fencing::ReasonCode;
use apelora_fencing::identity::RawIdentity;
use apelora_fencing::proof::{PowerState, Reported, SendAnswer};
use apelora_leader::event::BmcError;
use serde::Deserialize;
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::process::Command;
use tokio::time::{Instant, timeout_at};

use super::error::permanent_error;
use super::redact::Redactor;
use super::send_gate::{SendGate, SendOutcome};
use super::settings::ProviderSettings;

/// Maximum size of the list of VMs, in bytes.
const MAX_STDOUT_BYTES: usize = 1 << 20;
/// Maximum size of an error message that is kept, in bytes.
const MAX_STDERR_BYTES: usize = 4 << 10;

/// The names of all lab VMs begin with this.
const PREFIX: &str = "apelora-";

/// Access to one lab VM.
#[derive(Debug)]
pub(super) struct LimaSession {
    vm: String,
    settings: ProviderSettings,
}

/// One line of `limactl list --json`. Other fields are ignored.
#[derive(Deserialize)]
struct ListedVm {
    name: String,
    status: String,
}

/// Why `limactl` failed.
#[derive(Debug, thiserror::Error)]
enum LimactlError {
    /// The command could not be started.
    #[error("it cannot be started: {0}")]
    Start(io::Error),
    /// The command was killed at its deadline.
    #[error("it did not end in time and was killed")]
    Deadline,
    /// The output of `limactl` exceeded the size limit.
    #[error("it prints more than {MAX_STDOUT_BYTES} bytes")]
    TooMuchOutput,
    /// The output could not be read.
    #[error("its output cannot be read: {0}")]
    Io(io::Error),
}

struct CommandOutput {
    status: ExitStatus,
    stdout: Vec<u8>,
    stderr: Vec<u8>,
}

impl fmt::Display for CommandOutput {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.status, String::from_utf8_lossy(&self.stderr).trim())
    }
}

impl LimaSession {
    /// Checks that the VM exists and may be stopped.
    pub(super) async fn open(
        vm: &str,
        settings: &ProviderSettings,
        deadline: Instant,
    ) -> Result<Self, BmcError> {
        if !settings.allow_lab {
            let detail = "the lab provider is not enabled: APELORA_BMC_ALLOW_LAB is not 1";
            return Err(permanent_error(ReasonCode::LabNotAllowed, detail));
        }
        check_lab_vm(vm, &settings.lab_san_vms)
            .map_err(|err| permanent_error(ReasonCode::LabNotAllowed, Redactor::default().text(err)))?;
        let session = Self { vm: vm.to_owned(), settings: settings.clone() };
        session.find_vm(deadline).await?;
        Ok(session)
    }

    pub(super) async fn read(&mut self, deadline: Instant) -> Result<Reported, BmcError> {
        let ListedVm { name, status } = self.find_vm(deadline).await?;
        let power = match status.as_str() {
            "Running" => PowerState::On,
            "Stopped" => PowerState::Off,
            _ => PowerState::Unknown,
        };
        let detail = Redactor::default().text(format_args!("limactl lists {name} as {status}"));
        Ok(Reported {
            identity: RawIdentity::LabName(name),
            power,
            is_tentative: false,
            obstacle: None,
            detail,
        })
    }

    pub(super) async fn force_off(&mut self, gate: &mut SendGate<'_>, deadline: Instant) -> SendOutcome {
        if !gate.is_open() {
            return SendOutcome::not_sent(ReasonCode::PermitExpired);
        }
        let detail =
            |result: &dyn fmt::Display| Redactor::default().answer(format_args!("limactl stop: {result}"));
        let (answer, detail) = match self.run(&["stop", "--force", "--", &self.vm], deadline).await {
            Err(err @ LimactlError::Start(_)) => (SendAnswer::NotSent(ReasonCode::LabCommand), detail(&err)),
            Err(err) => (SendAnswer::Unanswered, detail(&err)),
            Ok(output) if output.status.success() => (SendAnswer::Accepted, detail(&output)),
            Ok(output) => (SendAnswer::Declined, detail(&output)),
        };
        SendOutcome::new(answer, detail)
    }

    /// Finds the VM by its exact name.
    async fn find_vm(&self, deadline: Instant) -> Result<ListedVm, BmcError> {
        let list_error = |detail: String| {
            let detail = Redactor::default().text(format_args!("limactl list: {detail}"));
            permanent_error(ReasonCode::LabCommand, detail)
        };
        let output = self.run(&["list", "--json"], deadline).await.map_err(|err| match err {
            LimactlError::Deadline => {
                BmcError { reason: ReasonCode::Deadline, transient: true, ..list_error(err.to_string()) }
            }
            LimactlError::Start(err) => {
                list_error(format!("{} cannot be started: {err}", self.settings.limactl.display()))
            }
            err => list_error(err.to_string()),
        })?;
        if !output.status.success() {
            return Err(list_error(output.to_string()));
        }
        let mut found = None;
        for line in serde_json::Deserializer::from_slice(&output.stdout).into_iter::<ListedVm>() {
            let listed = line.map_err(|err| list_error(format!("its output is not understood: {err}")))?;
            if listed.name == self.vm && found.replace(listed).is_some() {
                return Err(list_error(format!("there are two VMs {}", self.vm)));
            }
        }
        found.ok_or_else(|| list_error(format!("there is no VM {}", self.vm)))
    }

    /// Runs `limactl`. Kills it at the deadline, or if it prints too much.
    async fn run(&self, arguments: &[&str], deadline: Instant) -> Result<CommandOutput, LimactlError> {
        let mut command = Command::new(&self.settings.limactl);
        command.args(arguments).env_clear().current_dir("/").kill_on_drop(true);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let variables = [("PATH", &self.settings.path), ("HOME", &self.settings.home)];
        command.envs(variables.into_iter().filter_map(|(name, value)| Some((name, value.as_ref()?))));
        let mut child = command.spawn().map_err(LimactlError::Start)?;
        let (stdout, stderr) = (child.stdout.take(), child.stderr.take());
        let collected = async {
            tokio::try_join!(
                async { child.wait().await.map_err(LimactlError::Io) },
                read_all(stdout, MAX_STDOUT_BYTES),
                async { Ok(read_prefix(stderr, MAX_STDERR_BYTES).await) },
            )
        };
        let result = timeout_at(deadline, collected).await.unwrap_or(Err(LimactlError::Deadline));
        if result.is_err() {
            drop(child.kill().await);
        }
        result.map(|(status, stdout, stderr)| CommandOutput { status, stdout, stderr })
    }
}

/// Reads the whole output. Fails if it is longer than `max` bytes.
async fn read_all(reader: Option<impl AsyncRead + Unpin>, max: usize) -> Result<Vec<u8>, LimactlError> {
    let mut read = Vec::new();
    if let Some(reader) = reader {
        reader.take(max as u64 + 1).read_to_end(&mut read).await.map_err(LimactlError::Io)?;
    }
    if read.len() > max { Err(LimactlError::TooMuchOutput) } else { Ok(read) }
}

/// Reads the first `max` bytes. Discards the rest, so that `limactl` cannot block on a full pipe.
async fn read_prefix(reader: Option<impl AsyncRead + Unpin>, max: usize) -> Vec<u8> {
    let mut read = Vec::new();
    if let Some(mut reader) = reader {
        // Ignore read errors: the text is only displayed, so partial output will do.
        drop((&mut reader).take(max as u64).read_to_end(&mut read).await);
        drop(tokio::io::copy(&mut reader, &mut tokio::io::sink()).await);
    }
    read
}

/// Checks that `vm` is a lab VM that may be stopped. This repeats a check made when the BMC map was loaded.
fn check_lab_vm(vm: &str, never_stop: &[String]) -> Result<(), String> {
    let tail = vm.strip_prefix(PREFIX).unwrap_or_default();
    let is_allowed = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_' | b'.');
    if tail.is_empty() || vm.len() > 64 || vm.contains("..") || !tail.bytes().all(is_allowed) {
        return Err(format!("`{vm}` is not the name of a lab VM: {PREFIX} and then letters, digits, - _ ."));
    }
    // On some file systems, names with different case are the same VM.
    if never_stop.iter().any(|san| san.eq_ignore_ascii_case(vm)) {
        return Err(format!("`{vm}` serves the storage and is never stopped"));
    }
    Ok(())
}
