//! The commands of `apelora-lease` that only read files. The suite `valve` runs the others, in namespaces.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

const PROGRAM: &str = env!("CARGO_BIN_EXE_apelora-lease");

fn run(root: &Path, command: &str) -> (Option<i32>, String) {
    let output = Command::new(PROGRAM).arg("--root").arg(root).arg(command).output().unwrap();
    (output.status.code(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
}

#[test]
fn a_host_that_was_never_switched_on_is_left_alone() {
    let root = tempfile::tempdir().unwrap();
    assert_eq!(run(root.path(), "wait"), (Some(0), String::new()));
    assert_eq!(run(root.path(), "released"), (Some(0), String::new()));
    assert!(run(root.path(), "show").1.contains("never enabled"));
    assert_eq!(fs::read_dir(root.path()).unwrap().count(), 0);
}

#[test]
fn a_damaged_state_counts_as_armed() {
    let root = tempfile::tempdir().unwrap();
    fs::create_dir_all(root.path().join("var/lib/apelora-lease")).unwrap();
    fs::write(root.path().join("var/lib/apelora-lease/state"), "rubbish").unwrap();
    assert_eq!(run(root.path(), "released").0, Some(1));
    let shown = run(root.path(), "show").1;
    assert!(shown.contains("Incus waits") && shown.contains("lost its state"), "{shown}");
}

#[test]
fn what_cannot_be_looked_up_is_not_a_lease_that_was_never_switched_on() {
    type Damage = fn(&Path);
    let damages: [Damage; 4] = [
        |root| symlink("apelora-lease", root.join("var/lib/apelora-lease")).unwrap(),
        |root| symlink("not-mounted", root.join("var/lib/apelora-lease")).unwrap(),
        |root| symlink("network-lease.json", root.join("etc/apelora/network-lease.json")).unwrap(),
        |root| fs::write(root.join("etc/apelora/network-lease.json"), "{").unwrap(),
    ];
    for (number, damage) in damages.into_iter().enumerate() {
        let root = tempfile::tempdir().unwrap();
        ["var/lib", "etc/apelora"].iter().for_each(|it| fs::create_dir_all(root.path().join(it)).unwrap());
        damage(root.path());
        assert_eq!(run(root.path(), "released").0, Some(1), "{number}");
        assert!(run(root.path(), "show").1.contains("Incus waits"), "{number}");
        let mut gate = Command::new(PROGRAM).arg("--root").arg(root.path()).arg("wait").spawn().unwrap();
        std::thread::sleep(Duration::from_millis(500));
        assert_eq!(gate.try_wait().unwrap(), None, "{number}");
        gate.kill().and_then(|()| gate.wait()).unwrap();
    }
}

#[test]
fn an_unknown_command_gets_the_usage() {
    let (code, text) = run(Path::new("/nonexistent"), "close");
    assert_eq!(code, Some(2));
    assert!(text.starts_with("Usage: apelora-lease"), "{text}");
}

/// Finds linked crates by the source paths that their panic messages leave in the binary.
#[test]
fn it_links_nothing_of_the_other_program() {
    let bytes = fs::read(PROGRAM).unwrap();
    let text = String::from_utf8_lossy(&bytes);
    assert!(text.contains("apelora-lease-agent/src"));
    for other in ["apelora-worker/src", "apelora-server/src", "/tokio-", "mimalloc"] {
        assert!(!text.contains(other), "it contains {other}");
    }
}
