//! Recorded answers of sanlock 3.9.5 and 5.1.1, and the command that declares a host dead.
//!
//! Each recording has the hosts 1 to 3 in `lvm_lab`, as host 1 saw them. With 5.1.1, host 3 had been killed.

use std::time::Duration;

use apelora_sanlock::{Daemon, DaemonSnapshot, SanlockError};
use tokio::time::Instant;

use crate::peer::{Peer, SET_HOST};

/// The generation and the timestamp of host 3 in the recordings of 5.1.1.
const KILLED: (u64, u64) = (1, 13_545);

async fn read(peer: &Peer) -> DaemonSnapshot {
    Daemon::new(peer.socket()).read(Instant::now() + Duration::from_secs(10)).await.unwrap()
}

#[tokio::test]
async fn records_about_threads_are_skipped() {
    for (folder, declared) in [
        ("3.9.5", [None; 3]),
        ("5.1.1", [Some(false); 3]),
        ("5.1.1-just-declared", [Some(false), Some(false), Some(true)]),
    ] {
        let snapshot = read(&Peer::replaying(folder, &[], 0)).await;
        assert!(folder.starts_with(&snapshot.daemon.version), "{folder}");
        let [lockspace] = &snapshot.lockspaces[..] else { panic!("{folder}: {snapshot:?}") };
        assert_eq!(
            lockspace.hosts.iter().map(|host| host.declared_dead).collect::<Vec<_>>(),
            declared,
            "{folder}"
        );
        assert!(!lockspace.no_watchdog && !lockspace.has_old_format, "{folder}");
    }
}

/// The expected bytes are those that `sanlock client set_host -i 3 -g 1 -F DEAD_EXT -o 1` sends.
#[tokio::test]
async fn a_host_is_declared_dead_with_the_local_path_of_the_lockspace() {
    let peer = Peer::replaying("5.1.1", &[], 0);
    assert_eq!(Daemon::new(peer.socket()).declare_dead("lvm_lab", 3, KILLED).await, Ok(()));

    let mut expected = [0x0428_2010_u32, 1, SET_HOST, 0, 1168, 0, 1, 1].map(u32::to_ne_bytes).concat();
    expected.resize(1168, 0);
    let (one, three) = (1_u64.to_ne_bytes(), 3_u64.to_ne_bytes());
    for (at, bytes) in [(32, &b"lvm_lab"[..]), (80, &one), (96, b"/dev/loop0"), (1136, &three), (1144, &one)]
    {
        expected[at..at + bytes.len()].copy_from_slice(bytes);
    }
    assert_eq!(peer.last_request(), expected);
}

#[tokio::test]
async fn another_generation_a_renewed_lease_and_the_own_lease_are_never_declared_dead() {
    let peer = Peer::replaying("5.1.1", &[], 0);
    let daemon = Daemon::new(peer.socket());
    let own = read(&peer).await.lockspaces[0].hosts[0].timestamp;
    for (host_id, lease) in [(3, (2, KILLED.1)), (3, (1, KILLED.1 - 2)), (1, (1, own)), (4, KILLED)] {
        let refusal = SanlockError::LeaseChanged { name: "lvm_lab".into(), host_id };
        assert_eq!(daemon.declare_dead("lvm_lab", host_id, lease).await, Err(refusal));
    }
    let unknown = SanlockError::NoLockspace { name: "lvm_other".into() };
    assert_eq!(daemon.declare_dead("lvm_other", 3, KILLED).await, Err(unknown));
    assert!(!peer.received().contains(&SET_HOST));
}

#[tokio::test]
async fn a_refusal_names_the_command() {
    let peer = Peer::replaying("5.1.1", &[], -280);
    let error = Daemon::new(peer.socket()).declare_dead("lvm_lab", 3, KILLED).await.unwrap_err();
    assert_eq!(error.to_string(), "the daemon answers `set_host 3 1 DEAD_EXT` with error -280");
}
