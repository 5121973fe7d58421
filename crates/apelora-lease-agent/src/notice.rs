//! What people are told: in the journal, on the console, and when they log in.

use std::fs::{self, OpenOptions, Permissions};
use std::io::Write as _;
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::time::Duration;

use apelora_lease::Reboot;
use rustix::fs::OFlags;
use rustix::io::Errno;
use rustix::net::{SendFlags, send};

use crate::paths::{self, Paths};

/// How to get out of a closed valve or gate.
pub const WAY_OUT: &str = "`apelora network-lease open-valve` overrides this, at the risk that instances run twice, now \
    or later. Follow its warning: open every member that has power, or none.";
pub const CLOSED: &str = "This member's valve is closed: its network lease has ended, so neither it nor its instances \
    send anything. It opens by itself when the agents of other members answer this one's.";
pub const BARRED: &str = "This member's valve is closed for the rest of this boot: the other members have barred it, \
    and may run its instances.";
pub const LOST_STATE: &str =
    "The agent has lost its state, or was rolled back. Run `apelora network-lease enable` again.";
pub const HOLDS_INCUS: &str = "Incus waits on this member: it was armed before this boot, so its instances may run on \
    other servers. Incus starts when the agents of other members answer this one's.";

/// What a message at the login is about.
#[derive(Clone, Copy, Debug)]
pub enum Topic {
    Valve,
    Gate,
    Reboot,
}

impl Topic {
    /// `pam_motd` shows the files of this directory.
    const fn file(self) -> &'static str {
        match self {
            Self::Valve => "/run/motd.d/apelora-valve",
            Self::Gate => "/run/motd.d/apelora-incus-gate",
            Self::Reboot => "/run/motd.d/apelora-valve-reboot",
        }
    }
}

/// Writes a line to the journal. It is dropped if the journal has stopped reading, so that no renewal waits.
pub fn log(text: &str) {
    let (mut stderr, line) = (std::io::stderr(), format!("{text}\n"));
    if send(&stderr, line.as_bytes(), SendFlags::DONTWAIT | SendFlags::NOSIGNAL) == Err(Errno::NOTSOCK) {
        let _ = stderr.write_all(line.as_bytes());
    }
}

/// Logs `text`, unless it is what `last` remembers.
pub fn log_change(last: &mut Option<String>, text: Option<String>) {
    if let Some(text) = text.as_ref().filter(|_| *last != text) {
        log(text);
    }
    *last = text;
}

/// Writes to the journal, as critical, and to the console.
pub fn announce(paths: &Paths, text: &str) {
    log(&format!("<2>{text}"));
    // A console that is stopped or slow must not hold up the caller.
    let flags = (OFlags::NOCTTY | OFlags::NONBLOCK).bits().cast_signed();
    if let Ok(mut console) =
        OpenOptions::new().append(true).custom_flags(flags).open(paths.of("/dev/console"))
    {
        let _ = console.write_all(format!("\r\nApelora: {text}\r\n").as_bytes());
    }
}

/// Announces `text`, and shows it at every login until it is taken down.
pub fn post(paths: &Paths, topic: Topic, text: &str) {
    announce(paths, text);
    let (directory, file) = (paths.of("/run/motd.d"), paths.of(topic.file()));
    if !directory.exists() && fs::create_dir_all(&directory).is_ok() {
        let _ = fs::set_permissions(directory, Permissions::from_mode(0o755));
    }
    let _ = fs::write(&file, format!("\nApelora: {text}\n\n"));
    let _ = fs::set_permissions(file, Permissions::from_mode(0o644));
}

/// The text that is posted about `topic`.
pub fn posted(paths: &Paths, topic: Topic) -> Option<String> {
    let text = fs::read_to_string(paths.of(topic.file())).ok()?;
    Some(text.trim().strip_prefix("Apelora: ")?.to_owned())
}

/// Says when a barred member reboots. `wall` is the time since 1970.
pub fn reboot(reboot: Reboot, wall: Duration) -> String {
    let Reboot::Within(left) = reboot else {
        return "This host does not restart by itself while it is locked, or Apelora is in a dry run. It does when that \
                ends, without a shutdown. To restart it now, or if it has not done so by then, run `reboot -f -n`."
            .to_owned();
    };
    let at = (wall + left).as_secs() % 86_400;
    format!(
        "This host restarts by itself at {:02}:{:02}:{:02} UTC, without a shutdown. A lock postpones that: `apelora member \
         work start` on another host.",
        at / 3_600,
        at / 60 % 60,
        at % 60
    )
}

pub fn take_down(paths: &Paths, topic: Topic) {
    let _ = paths::remove(&paths.of(topic.file()));
}
