//! Reads one command per line from standard input, and writes replies to standard output.

use std::io::{self, BufRead as _, Write as _};
use std::thread;

use tokio::sync::mpsc;

/// Returns a channel with the lines of standard input. The channel closes at end of input.
pub fn lines() -> mpsc::UnboundedReceiver<String> {
    let (sender, receiver) = mpsc::unbounded_channel();
    thread::spawn(move || {
        for line in io::stdin().lock().lines().map_while(Result::ok) {
            if sender.send(line).is_err() {
                return;
            }
        }
    });
    receiver
}

/// Prints one line to standard output and flushes it.
pub fn reply(line: &str) -> io::Result<()> {
    let mut out = io::stdout().lock();
    writeln!(out, "{line}")?;
    out.flush()
}
