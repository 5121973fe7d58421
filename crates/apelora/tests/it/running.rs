//! Helpers for a running `apelora` process: read its output, and send it HTTP requests and signals.

use std::io::{BufRead as _, BufReader, Read, Write as _};
use std::net::TcpStream;
use std::process::{Child, Command};
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

/// The time after which a test is considered hung and fails. Passing tests never wait this long.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(120);

/// A process that is killed when the test ends.
pub(crate) struct Running {
    child: Child,
    out: Receiver<String>,
    err: Receiver<String>,
}

impl Running {
    pub(crate) fn start(command: &mut Command) -> Self {
        let mut child = command.spawn().unwrap();
        let out = child.stdout.take().map_or_else(|| channel().1, lines);
        let err = lines(child.stderr.take().unwrap());
        Self { child, out, err }
    }

    /// Waits for the next line of standard output that contains `needle`.
    pub(crate) fn out(&self, needle: &str) -> String {
        next(&self.out, needle)
    }

    /// Reads standard output until every string in `needle` has appeared, in any order.
    pub(crate) fn out_all(&self, needle: &[&str]) {
        let mut missing = needle.to_vec();
        while !missing.is_empty() {
            let line = next_with_any(&self.out, &missing);
            missing.retain(|needle| !line.contains(needle));
        }
    }

    /// Waits for the next line of standard error that contains `needle`.
    pub(crate) fn err(&self, needle: &str) -> String {
        next(&self.err, needle)
    }

    /// Stops the process with `signal`. Returns its exit code and remaining output.
    pub(crate) fn stop(mut self, signal: &str) -> (Option<i32>, String, String) {
        // The shell's built-in command: a minimal system has no `kill` binary.
        let script = format!("kill {signal} {}", self.child.id());
        let sent = Command::new("sh").args(["-c", &script]).status().unwrap();
        assert!(sent.success());
        let code = self.child.wait().unwrap().code();
        (code, self.out.iter().collect(), self.err.iter().collect())
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // In most tests the process has already exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn lines(from: impl Read + Send + 'static) -> Receiver<String> {
    let (to, received) = channel();
    std::thread::spawn(move || {
        for line in BufReader::new(from).lines().map_while(Result::ok) {
            if to.send(line + "\n").is_err() {
                break;
            }
        }
    });
    received
}

fn next(from: &Receiver<String>, needle: &str) -> String {
    next_with_any(from, &[needle])
}

/// Waits for the next line that contains any string in `needle`.
fn next_with_any(from: &Receiver<String>, needle: &[&str]) -> String {
    let mut skipped = String::new();
    loop {
        match from.recv_timeout(TIMEOUT) {
            Ok(line) if needle.iter().any(|needle| line.contains(needle)) => {
                return line.trim_end().to_owned();
            }
            Ok(line) => skipped.push_str(&line),
            Err(error) => panic!("no line with {needle:?} ({error}); there were:\n{skipped}"),
        }
    }
}

/// Polls until the condition is true.
pub(crate) fn until(condition: impl Fn() -> bool) {
    let began = std::time::Instant::now();
    while !condition() {
        assert!(began.elapsed() < TIMEOUT, "it never became so");
        std::thread::sleep(Duration::from_millis(250));
    }
}

/// The first `http://ADDRESS:PORT` in a line.
pub(crate) fn address(line: &str) -> String {
    let (_, rest) = line.split_once("http://").unwrap_or_else(|| panic!("no address in {line}"));
    rest.chars().take_while(|c| c.is_ascii_digit() || ".:[]".contains(*c)).collect()
}

/// Sends a request with microversion 1.115 and the typed maintenance API enabled. Returns the response's
/// status and body.
pub(crate) fn request(address: &str, method: &str, path: &str, body: &str) -> (u16, String) {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    write!(
        stream,
        "{method} {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\nContent-Type: application/json\r\n\
         OpenStack-API-Version: baremetal 1.115, baremetal-maintenance 1.0\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    )
    .unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    let (head, body) = answer.split_once("\r\n\r\n").unwrap_or_else(|| panic!("no answer: {answer}"));
    (head.split(' ').nth(1).unwrap().parse().unwrap(), body.to_owned())
}
