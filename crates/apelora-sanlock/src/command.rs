//! The supported sanlock commands.

use std::fmt;

use crate::wire::{HEADER_BYTES, HOST_BYTES, LOCKSPACE_BYTES, MAGIC, NAME_BYTES, PROTOCOL, StateKind};

/// The name of a lockspace: 1 to 48 bytes without NUL.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LockspaceName(String);

impl LockspaceName {
    /// Validates `name` as a lockspace name. Returns `None` if it is invalid.
    pub fn new(name: &str) -> Option<Self> {
        let fits = (1..=NAME_BYTES).contains(&name.len()) && !name.contains('\0');
        fits.then(|| Self(name.to_owned()))
    }

    /// The name as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for LockspaceName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The operation of `set_host` that declares a host dead (`SANLK_SET_HOST_DEAD_EXT`).
const DEAD_EXT: u32 = 1;

/// The arguments of [`DaemonCommand::DeclareDead`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct DeadHost {
    /// The local host's description of the lockspace. The daemon refuses a name without the path.
    pub(crate) lockspace: Vec<u8>,
    pub(crate) io_timeout: u32,
    pub(crate) host_id: u64,
    pub(crate) generation: u64,
}

/// The commands that this crate can send to a daemon. All but the last only read.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum DaemonCommand {
    /// The lockspaces that the daemon has joined, is joining or is leaving (`SM_CMD_GET_LOCKSPACES`).
    Lockspaces,
    /// The states of a lockspace's hosts (`SM_CMD_GET_HOSTS`).
    Hosts(LockspaceName),
    /// The content of each host's storage lease in a lockspace, and when the daemon last checked it
    /// (`SM_CMD_HOST_STATUS`).
    HostStatus(LockspaceName),
    /// The status of the daemon and its own leases (`SM_CMD_STATUS`, without resources).
    Status,
    /// Marks one generation of a host as dead on the shared storage (`SM_CMD_SET_HOST`).
    DeclareDead(DeadHost),
}

impl DaemonCommand {
    /// The command's number in the header.
    pub(crate) const fn code(&self) -> u32 {
        match self {
            Self::Status => 5,
            Self::HostStatus(_) => 15,
            Self::Lockspaces => 22,
            Self::Hosts(_) => 23,
            Self::DeclareDead(_) => 44,
        }
    }

    /// Maximum length of an answer in bytes. A lockspace has at most 2000 hosts.
    pub(crate) const fn max_answer_bytes(&self) -> usize {
        match self {
            Self::Lockspaces => 512 << 10,
            Self::Hosts(_) => 128 << 10,
            Self::HostStatus(_) => 1 << 20,
            Self::Status => 2 << 20,
            Self::DeclareDead(_) => HEADER_BYTES,
        }
    }

    /// Encodes the request: a header, then the records that the command needs.
    pub(crate) fn request(&self) -> Vec<u8> {
        let mut payload = Vec::new();
        let (data, data2) = match self {
            // Ask the daemon to omit the resource records, which may be numerous and are not needed.
            Self::Status => (StateKind::MAX_REQUESTED, 0),
            Self::Lockspaces => (0, 0),
            Self::Hosts(name) | Self::HostStatus(name) => {
                payload.extend_from_slice(name.as_str().as_bytes());
                // Host id 0 means every host with a timestamp. The daemon ignores path and offset.
                payload.resize(LOCKSPACE_BYTES, 0);
                (0, 0)
            }
            Self::DeclareDead(host) => {
                payload.extend_from_slice(&host.lockspace);
                payload.extend([host.host_id, host.generation].map(u64::to_ne_bytes).as_flattened());
                payload.resize(LOCKSPACE_BYTES + HOST_BYTES, 0);
                (DEAD_EXT, host.io_timeout)
            }
        };
        let length = u32::try_from(HEADER_BYTES + payload.len()).unwrap_or(u32::MAX);
        let header = [MAGIC, PROTOCOL, self.code(), 0, length, 0, data, data2].map(u32::to_ne_bytes);
        [header.as_flattened(), &payload].concat()
    }
}

impl fmt::Display for DaemonCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Lockspaces => f.write_str("get_lockspaces"),
            Self::Hosts(name) => write!(f, "get_hosts {name}"),
            Self::HostStatus(name) => write!(f, "host_status {name}"),
            Self::Status => f.write_str("status"),
            Self::DeclareDead(host) => write!(f, "set_host {} {} DEAD_EXT", host.host_id, host.generation),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_is_what_a_daemon_expects() {
        let status = DaemonCommand::Status.request();
        assert_eq!(status.len(), 32);
        assert_eq!(&status[..8], &[0x10, 0x20, 0x28, 0x04, 1, 0, 0, 0]);
        assert_eq!((status[8], status[16], status[24]), (5, 32, 3));

        let hosts = DaemonCommand::Hosts(LockspaceName::new("lvm_vg0").unwrap()).request();
        assert_eq!(hosts.len(), 32 + 1104);
        assert_eq!(hosts[8], 23);
        assert_eq!(u16::from_le_bytes([hosts[16], hosts[17]]), 1136);
        assert_eq!(&hosts[32..40], b"lvm_vg0\0");
        assert!(hosts[40..].iter().all(|b| *b == 0));
    }

    #[test]
    fn names_that_no_lockspace_has() {
        assert!(LockspaceName::new("").is_none());
        assert!(LockspaceName::new(&"x".repeat(49)).is_none());
        assert!(LockspaceName::new("a\0b").is_none());
        let longest = "x".repeat(48);
        let request = DaemonCommand::HostStatus(LockspaceName::new(&longest).unwrap()).request();
        assert_eq!(&request[32..80], longest.as_bytes());
        assert_eq!(request.len(), 1136);
    }
}
