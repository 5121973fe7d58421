//! How the agent and `open` talk to the holder: one line of JSON each way, on a socket that only root reaches.
//!
//! The two sides are of different versions after an upgrade. Only add variants, and fields that have a default.

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::IpAddr;
use std::os::unix::net::UnixStream;
use std::thread;
use std::time::Duration;

use apelora_lease::Time;
use rustix::net::{AddressFamily, SocketAddrUnix, SocketFlags, SocketType};
use rustix::process::{Signal, kill_process};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::Result;
use crate::paths::{self, Paths};
use crate::process::Daemon;
use crate::rules::Ports;
use crate::tables::Tables;

pub const SOCKET: &str = "valve.sock";
const RECORD: &str = "valve.json";
const PATIENCE: Duration = Duration::from_secs(3);

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Request {
    Hold(Held),
    Remove,
    /// Asks whether the holder could keep a valve.
    Check,
}

/// A valve. Its record in `/run` is written before the tables, and outlives both processes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Held {
    pub deadline: Time,
    pub ports: Ports,
    /// The member's addresses in the roster.
    #[serde(default)]
    pub addresses: Vec<IpAddr>,
}

impl Held {
    /// The valve that the record names. One that cannot be read counts as closed.
    pub fn recorded(paths: &Paths) -> Option<Self> {
        match std::fs::read(paths.run(RECORD)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            read => Some(read.ok().and_then(|json| serde_json::from_slice(&json).ok()).unwrap_or_default()),
        }
    }

    pub fn record(&self, paths: &Paths) -> io::Result<()> {
        paths::replace(&paths.run(RECORD), &serde_json::to_vec(self)?)
    }

    pub fn forget(paths: &Paths) -> Result<()> {
        paths::remove(&paths.run(RECORD))
            .map_err(|error| format!("the valve's record cannot be removed: {error}"))
    }
}

pub fn send(mut stream: &UnixStream, value: &impl Serialize) -> io::Result<()> {
    stream.set_write_timeout(Some(PATIENCE))?;
    stream.write_all((serde_json::to_string(value)? + "\n").as_bytes())
}

pub fn receive<T: DeserializeOwned>(stream: &UnixStream, patience: Duration) -> io::Result<T> {
    stream.set_read_timeout(Some(patience))?;
    let mut line = String::new();
    BufReader::new(stream.take(1 << 20)).read_line(&mut line)?;
    Ok(serde_json::from_str(&line)?)
}

/// Returns the holder's answer, whose error is a hindrance. After an outer error, the request may still be carried out.
pub fn ask(paths: &Paths, request: &Request) -> io::Result<Result<()>> {
    // A blocking socket would wait for ever once the queue of a frozen holder is full.
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let socket = rustix::net::socket_with(AddressFamily::UNIX, SocketType::STREAM, flags, None)?;
    rustix::net::connect(&socket, &SocketAddrUnix::new(paths.run(SOCKET))?)?;
    let stream = UnixStream::from(socket);
    stream.set_nonblocking(false)?;
    send(&stream, request)?;
    receive(&stream, PATIENCE)
}

/// Removes the valve, even if the holder is dead or frozen.
pub fn remove_valve(paths: &Paths) -> Result<()> {
    if let Ok(answer) = ask(paths, &Request::Remove) {
        return answer;
    }
    // Without the record, the holder's end does not restart the host. Its `nft` ends with it.
    Held::forget(paths)?;
    if let Some(holder) = Daemon::Holder.pid(paths) {
        let _ = kill_process(holder, Signal::KILL);
    }
    for _ in 0..20 {
        if Tables::default().remove().is_ok() {
            break;
        }
        thread::sleep(Duration::from_millis(100));
    }
    Tables::default().remove()
}
