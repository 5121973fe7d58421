//! The four supported sanlock commands, all of which are read-only.

use std::fmt;

use crate::wire::{HEADER_BYTES, LOCKSPACE_BYTES, MAGIC, NAME_BYTES, PROTOCOL, StateKind};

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

/// The commands that this crate can send to a daemon. None of them changes anything.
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
}

impl DaemonCommand {
    /// The command's number in the header.
    pub(crate) const fn code(&self) -> u32 {
        match self {
            Self::Status => 5,
            Self::HostStatus(_) => 15,
            Self::Lockspaces => 22,
            Self::Hosts(_) => 23,
        }
    }

    /// Maximum length of an answer in bytes. A lockspace has at most 2000 hosts.
    pub(crate) const fn max_answer_bytes(&self) -> usize {
        match self {
            Self::Lockspaces => 512 << 10,
            Self::Hosts(_) => 128 << 10,
            Self::HostStatus(_) => 1 << 20,
            Self::Status => 2 << 20,
        }
    }

    /// Encodes the request: a header, followed by a lockspace record if the command names a lockspace.
    pub(crate) fn request(&self) -> Vec<u8> {
        let (data, name) = match self {
            // Ask the daemon to omit the resource records, which may be numerous and are not needed.
            Self::Status => (StateKind::MAX_REQUESTED, None),
            Self::Lockspaces => (0, None),
            Self::Hosts(name) | Self::HostStatus(name) => (0, Some(name)),
        };
        let payload = name.map_or(0, |_| LOCKSPACE_BYTES);
        let length = u32::try_from(HEADER_BYTES + payload).unwrap_or(u32::MAX);
        let mut request = Vec::with_capacity(HEADER_BYTES + payload);
        for word in [MAGIC, PROTOCOL, self.code(), 0, length, 0, data, 0] {
            request.extend_from_slice(&word.to_ne_bytes());
        }
        if let Some(name) = name {
            request.extend_from_slice(name.as_str().as_bytes());
            // Host id 0 means every host with a timestamp. The daemon ignores path and offset.
            request.resize(HEADER_BYTES + payload, 0);
        }
        request
    }
}

impl fmt::Display for DaemonCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Lockspaces => f.write_str("get_lockspaces"),
            Self::Hosts(name) => write!(f, "get_hosts {name}"),
            Self::HostStatus(name) => write!(f, "host_status {name}"),
            Self::Status => f.write_str("status"),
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
