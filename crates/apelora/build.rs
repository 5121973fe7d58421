//! Tells the program the commit that it is built from, in the variable `BUILD_COMMIT`.
//!
//! A build without the repository, as in a container, can set that variable itself.

use std::path::Path;
use std::process::Command;

const VARIABLE: &str = "BUILD_COMMIT";

fn main() {
    println!("cargo::rerun-if-env-changed={VARIABLE}");
    #[expect(clippy::disallowed_methods, reason = "a build script has no other input")]
    let given = std::env::var(VARIABLE).ok().filter(|commit| !commit.is_empty());
    println!("cargo::rustc-env={VARIABLE}={}", given.or_else(checked_out).unwrap_or_default());
}

fn checked_out() -> Option<String> {
    // Sources that were unpacked inside another repository must not take its commit.
    git(&["ls-files", "--error-unmatch", "build.rs"])?;
    let branch = git(&["symbolic-ref", "HEAD"]);
    // The branch has no file while it is packed, and the log may be switched off.
    for name in ["HEAD", "logs/HEAD"].into_iter().chain(branch.as_deref()) {
        // Cargo would run this script in every build for a file that is missing.
        if let Some(path) = git(&["rev-parse", "--git-path", name]).filter(|path| Path::new(path).exists()) {
            println!("cargo::rerun-if-changed={path}");
        }
    }
    git(&["rev-parse", "HEAD"])
}

fn git(arguments: &[&str]) -> Option<String> {
    let output =
        Command::new("git").args(arguments).output().ok().filter(|output| output.status.success())?;
    Some(String::from_utf8(output.stdout).ok()?.trim().to_owned())
}
