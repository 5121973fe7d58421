//! An `nft` that keeps running, and so owns the tables that it creates.

use std::io::{self, BufRead as _, BufReader, Write as _};
use std::os::fd::{AsFd as _, BorrowedFd};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command};
use std::time::Duration;

use crate::rules::{Family, Rules, Table};
use crate::{Result, process};

pub const MISSING: &str = "it has no nft; install the package nftables";

const PATIENCE: Duration = Duration::from_secs(5);
/// `nft` says nothing after a success. This command changes nothing, and its answer ends that of the one before.
const FULL_STOP: (&str, &str) = ("describe meta mark", "meta expression, datatype mark");

pub fn program() -> Option<&'static Path> {
    let is_program =
        |path: &&Path| path.metadata().is_ok_and(|it| it.is_file() && it.permissions().mode() & 0o111 != 0);
    ["/usr/sbin/nft", "/sbin/nft", "/usr/local/sbin/nft"].into_iter().map(Path::new).find(is_program)
}

/// The process. Dropping it removes the tables that it owns.
pub struct Nft {
    child: Child,
    stream: BufReader<UnixStream>,
    /// Whether an answer is outstanding, so that the next one could be mistaken.
    is_stuck: bool,
}

impl Nft {
    pub fn start() -> Result<Self> {
        let mut command = Command::new(program().ok_or(MISSING)?);
        // Without a home it keeps no history. In a group of its own, it is spared the signals of a terminal.
        command.arg("--interactive").env_clear().env("HOME", "/nonexistent").process_group(0);
        let (child, stream) =
            process::spawn(command, PATIENCE).map_err(|error| format!("nft does not start: {error}"))?;
        Ok(Self { child, stream: BufReader::new(stream), is_stuck: false })
    }

    pub fn is_alive(&mut self) -> bool {
        matches!(self.child.try_wait(), Ok(None))
    }

    /// Whether it has left a line unanswered.
    pub const fn is_stuck(&self) -> bool {
        self.is_stuck
    }

    /// Becomes readable when the process ends.
    pub fn end(&self) -> Option<BorrowedFd<'_>> {
        (!self.is_stuck).then(|| self.stream.get_ref().as_fd())
    }

    /// Runs one line, and returns its output.
    pub fn run(&mut self, line: &str) -> Result<String> {
        if self.is_stuck {
            return Err("nft does not answer".to_owned());
        }
        let output = self.exchange(line).map_err(|error| {
            self.is_stuck = true;
            format!("nft does not answer: {error}")
        })?;
        match output.lines().find_map(|line| line.split_once("Error: ")) {
            Some((_, error)) => Err(format!("nft says: {error}")),
            None => Ok(output),
        }
    }

    fn exchange(&mut self, line: &str) -> io::Result<String> {
        self.stream.get_mut().write_all(format!("{line}\n{}\n", FULL_STOP.0).as_bytes())?;
        let mut output = String::new();
        loop {
            let mut line = Vec::new();
            if self.stream.read_until(b'\n', &mut line)? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            let line = String::from_utf8_lossy(&line);
            if line.contains(FULL_STOP.1) {
                return Ok(output);
            }
            output += &line;
        }
    }

    /// Checks that the kernel has `table` with an owner, and with all hooks of `rules`.
    pub fn read_back(&mut self, table: Table<'_>, rules: &Rules) -> Result<()> {
        let listed = self.run(&format!("list table {table}"))?;
        let has = |hook: &str, name: &str| {
            let names = |line: &str| line.split([' ', '"', '\t']).any(|word| word == name);
            listed.lines().any(|line| line.contains(hook) && names(line))
        };
        let mut wanted = vec![("flags", "owner")];
        match table.family {
            Family::Inet => wanted.extend([("hook", "output"), ("hook", "forward")]),
            Family::Netdev => {
                wanted.extend(rules.network.uplinks.iter().map(|it| ("hook egress", it.1.as_str())));
            }
        }
        match wanted.into_iter().find(|(hook, name)| !has(hook, name)) {
            Some((_, name)) => Err(format!("the table {table} was read back without {name}")),
            None => Ok(()),
        }
    }
}

impl Drop for Nft {
    fn drop(&mut self) {
        let _ = (self.child.kill(), self.child.wait());
    }
}
