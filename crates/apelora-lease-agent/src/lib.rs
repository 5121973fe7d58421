//! `apelora-lease`, the edge between [`apelora_lease::Agent`] and a member's kernel, disk and network.
//!
//! Two processes run on a member. The *agent* (`agent`) talks to the peers, and decides. The *holder* (`holder`) keeps
//! the valve's tables in the kernel, also while the agent is dead. `gate` holds Incus back after a boot, and `by_hand`
//! has the commands for people. They share the files that `paths` lists.

mod agent;
mod by_hand;
mod clock;
mod conditions;
mod control;
mod devices;
mod disk;
mod gate;
mod holder;
mod host;
mod netlink;
mod nft;
mod notice;
mod open_vswitch;
mod opening;
mod paths;
mod power;
mod probe;
mod process;
mod roster_file;
mod rules;
mod sockets;
mod state;
mod tables;
mod ways;

use std::io::Write as _;
use std::path::Path;
use std::process::ExitCode;

pub use netlink::Address;
use paths::Paths;
pub use ways::usable_addresses;

/// An error is a sentence for the administrator.
type Result<T, E = String> = std::result::Result<T, E>;

const USAGE: &str = "\
Usage: apelora-lease [--root DIR] COMMAND

Keeps this member's network lease. See /usr/share/doc/apelora/network-lease.md.

Commands for people:
  show         Say what state this host's valve is in
  open         Open the valve and let Incus start, without the peers. Asks nothing
  released     Exit with 0 if this host does not depend on its agent

Commands for the units:
  agent        Renew the lease, and answer the peers
                 --no-systemd: the caller runs `valve`, `valve-ended` and, before Incus, `wait`
  valve        Keep the valve's tables in the kernel
  valve-ended  Restart the host if `valve` has left a valve that no new `valve` can take over in time
  wait         Wait until Incus may start

--root DIR is put before the paths of all files. The valve and a restart still act on this host.";

/// Parses the command line and runs the command.
pub fn run() -> ExitCode {
    let arguments: Vec<_> = std::env::args_os().skip(1).map(|it| it.to_string_lossy().into_owned()).collect();
    let arguments: Vec<_> = arguments.iter().map(String::as_str).collect();
    let (root, command) = match arguments.as_slice() {
        ["--root", root, command @ ..] => (*root, command),
        command => ("/", command),
    };
    let paths = Paths::under(Path::new(root));
    let outcome = match command {
        ["agent"] => agent::run(&paths, true),
        ["agent", "--no-systemd"] => agent::run(&paths, false),
        ["valve"] => holder::run(&paths),
        ["valve-ended"] => holder::ended(&paths),
        ["wait"] => gate::wait(&paths),
        ["open"] => by_hand::open(&paths).map(|text| print(&text)),
        ["show"] => by_hand::show(&paths).map(|text| print(&text)),
        ["released"] => by_hand::released(&paths),
        ["--help" | "-h"] => {
            print(USAGE);
            Ok(())
        }
        ["--version"] => {
            print(concat!("apelora-lease ", env!("CARGO_PKG_VERSION")));
            Ok(())
        }
        _ => {
            notice::log(USAGE);
            return ExitCode::from(2);
        }
    };
    outcome.map_or_else(
        |error| {
            notice::log(&error);
            ExitCode::FAILURE
        },
        |()| ExitCode::SUCCESS,
    )
}

fn print(text: &str) {
    let _ = writeln!(std::io::stdout(), "{text}");
}
