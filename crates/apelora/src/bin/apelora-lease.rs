//! The network lease's program. It is in this package because `cargo install --git URL` refuses a repository in which
//! two packages have programs.
//!
//! Use no other crate here: the program runs as root, and locks all its code in memory.

fn main() -> std::process::ExitCode {
    apelora_lease_agent::run()
}
