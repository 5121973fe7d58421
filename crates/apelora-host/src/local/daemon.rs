//! Finds this host's daemon of Incus or LXD.

use std::fs;
use std::path::{Path, PathBuf};

use crate::config::Installation;

/// The packages of the two programs: whether it is LXD, the daemon's folder, and another place for its socket.
const PACKAGES: [(bool, &str, Option<&str>); 3] = [
    (false, "var/lib/incus", Some("run/incus")),
    (true, "var/snap/lxd/common/lxd", None),
    (true, "var/lib/lxd", None),
];

/// A daemon on this host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Daemon {
    pub is_lxd: bool,
    /// The folder with its certificates.
    pub folder: PathBuf,
    pub socket: Option<PathBuf>,
}

impl Daemon {
    /// Returns the daemons that Apelora may be meant to protect, and at least one. `pinned` is the file with the
    /// cluster's certificate.
    ///
    /// It reads only files, because a request to a socket would start a daemon that nobody uses.
    pub fn candidates(installation: &Installation, pinned: Option<&Path>) -> Vec<Self> {
        let root = installation.root();
        let daemon = |(is_lxd, folder, other): (bool, &str, Option<&str>)| {
            let mut sockets =
                [folder].into_iter().chain(other).map(|path| root.join(path).join("unix.socket"));
            Self { is_lxd, folder: root.join(folder), socket: sockets.find(|path| path.exists()) }
        };
        let mut daemons = Vec::from(PACKAGES.map(daemon));
        let certificate = |daemon: &Self| fs::read_to_string(daemon.folder.join("cluster.crt")).ok();
        let pins = pinned.and_then(|path| fs::read_to_string(path).ok()).unwrap_or_default();
        // Ubuntu comes with an LXD that most hosts never use.
        daemons.retain(|daemon| !daemon.is_lxd || certificate(daemon).is_some());
        prefer(&mut daemons, |daemon| certificate(daemon).is_some());
        prefer(&mut daemons, |daemon| certificate(daemon).is_some_and(|own| pins.contains(own.trim())));
        prefer(&mut daemons, |daemon| daemon.socket.is_some());
        daemons
    }

    /// Like [`Self::candidates`], for `setup`. If the pinned daemon is stopped, another one may have replaced it.
    pub fn choices(installation: &Installation, pinned: Option<&Path>) -> Vec<Self> {
        let mut daemons = Self::candidates(installation, pinned);
        if daemons.iter().all(|daemon| daemon.socket.is_none()) {
            daemons.extend(Self::candidates(installation, None).into_iter().filter(|it| it.socket.is_some()));
        }
        daemons
    }
}

/// Keeps the daemons that are `wanted`, if there are any.
fn prefer(daemons: &mut Vec<Daemon>, wanted: impl Fn(&Daemon) -> bool) {
    if daemons.iter().any(&wanted) {
        daemons.retain(wanted);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const INCUS: &str = "var/lib/incus";
    const SNAP: &str = "var/snap/lxd/common/lxd";
    const DEBIAN: &str = "var/lib/lxd";

    fn found(sockets: &[&str], members: &[&str], pinned: &str) -> Vec<String> {
        found_by(Daemon::candidates, sockets, members, pinned)
    }

    /// Each folder in `members` has a certificate, whose text is the folder's name.
    fn found_by(
        find: fn(&Installation, Option<&Path>) -> Vec<Daemon>,
        sockets: &[&str],
        members: &[&str],
        pinned: &str,
    ) -> Vec<String> {
        let root = tempfile::tempdir().unwrap();
        for (folders, file) in [(sockets, "unix.socket"), (members, "cluster.crt")] {
            for folder in folders {
                fs::create_dir_all(root.path().join(folder)).unwrap();
                fs::write(root.path().join(folder).join(file), format!("{folder}\n")).unwrap();
            }
        }
        fs::write(root.path().join("pin"), pinned).unwrap();
        let installation = Installation::new(&vec![("APELORA_INSTALL_ROOT".into(), root.path().into())]);
        let name = |daemon: Daemon| daemon.folder.strip_prefix(root.path()).unwrap().display().to_string();
        find(&installation, Some(&root.path().join("pin"))).into_iter().map(name).collect()
    }

    #[test]
    fn the_daemon_that_is_in_a_cluster_is_chosen() {
        assert_eq!(found(&[], &[], ""), [INCUS]);
        assert_eq!(found(&[SNAP], &[], ""), [INCUS], "an idle LXD is not asked");
        assert_eq!(found(&[DEBIAN], &[DEBIAN], ""), [DEBIAN]);
        assert_eq!(found(&[INCUS, SNAP], &[SNAP], ""), [SNAP]);
        assert_eq!(found(&["run/incus", SNAP], &[INCUS], ""), [INCUS]);
        let both = format!("{INCUS}\n{DEBIAN}");
        assert_eq!(found(&[INCUS], &[INCUS, DEBIAN], &both), [INCUS], "lxd-to-incus has left LXD's files");
    }

    #[test]
    fn between_two_clusters_only_the_pinned_certificate_decides() {
        let both = [INCUS, SNAP];
        assert_eq!(found(&both, &both, ""), both);
        assert_eq!(found(&both, &both, &format!("other\n{SNAP}\n")), [SNAP]);
        assert_eq!(found(&[SNAP], &both, INCUS), [INCUS], "the protected daemon is stopped");
    }

    #[test]
    fn setup_can_leave_a_pinned_daemon_only_if_that_is_stopped() {
        let both = [INCUS, DEBIAN];
        let choices = |sockets: &[&str]| found_by(Daemon::choices, sockets, &both, DEBIAN);
        assert_eq!(choices(&[INCUS]), [DEBIAN, INCUS], "a former LXD has left its files");
        assert_eq!(choices(&both), [DEBIAN]);
        assert_eq!(choices(&[]), [DEBIAN]);
    }
}
