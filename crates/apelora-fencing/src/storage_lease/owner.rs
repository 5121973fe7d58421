//! Checks the owner name in a storage lease to verify that the lease belongs to the expected member.
//!
//! Host ids are configured twice, on each server and in `APELORA_SANLOCK_HOSTS`. If two ids were swapped, the
//! wrong server would be proven dead.

use uuid::Uuid;

use super::{LeaseConfig, RecordedLease};
use crate::identity::SystemUuid;
use crate::ids::MemberName;

/// The maximum length of the owner name in a storage lease, in bytes.
const MAX_NAME_BYTES: usize = 48;
/// The length of a UUID as text, in bytes.
const UUID_BYTES: usize = 36;

impl LeaseConfig {
    /// Returns the host name in a storage lease's `owner_name`, if that host is not `member`.
    ///
    /// Also returns `None` if `owner_name` identifies no host. By default, sanlock's owner names have the
    /// form `UUID.HOST`, truncated to 48 bytes (tests/data/fencing/sanlock.md section 4).
    pub fn other_owner<'a>(&self, member: &MemberName, owner_name: &'a str) -> Option<&'a str> {
        match OwnerName::parse(owner_name) {
            name if name.fits(member) => None,
            OwnerName::Generated { host, .. } => Some(host),
            OwnerName::Configured(name) => self.members.contains_key(&MemberName::from(name)).then_some(name),
        }
    }
}

/// The name in a storage lease.
#[derive(Clone, Copy, Debug)]
pub enum OwnerName<'a> {
    /// sanlock's default, `UUID.HOST`.
    Generated {
        /// The UUID that the daemon chose.
        uuid: &'a str,
        /// The host name, which may be truncated.
        host: &'a str,
    },
    /// Any other name (`our_host_name`).
    Configured(&'a str),
}

impl<'a> OwnerName<'a> {
    /// Classifies the owner name of a lease.
    pub fn parse(name: &'a str) -> Self {
        match name.split_once('.') {
            Some((uuid, host)) if uuid.len() == UUID_BYTES && Uuid::try_parse(uuid).is_ok() => {
                Self::Generated { uuid, host }
            }
            _ => Self::Configured(name),
        }
    }

    /// Whether this could be the name of `member`.
    pub fn fits(self, member: &MemberName) -> bool {
        match self {
            Self::Generated { host, .. } => {
                matches_host_name(member.as_str(), host, UUID_BYTES + 1 + host.len() >= MAX_NAME_BYTES)
            }
            Self::Configured(name) => name == member.as_str(),
        }
    }

    /// Whether the name begins with this hardware UUID.
    pub fn begins_with(self, hardware: SystemUuid) -> bool {
        matches!(self, Self::Generated { uuid, .. } if uuid.eq_ignore_ascii_case(&hardware.to_string()))
    }
}

impl RecordedLease {
    /// Whether the name in the lease begins with this hardware UUID, as it does with newer daemons.
    pub(crate) fn is_named_after(&self, hardware: SystemUuid) -> bool {
        OwnerName::parse(&self.owner_name).begins_with(hardware)
    }
}

/// Whether `host` could be the host name of `member`. `truncated` means that sanlock may have truncated
/// `host`.
///
/// Domains are not compared, because either name may lack one.
fn matches_host_name(member: &str, host: &str, truncated: bool) -> bool {
    let label = |name: &str| name.split('.').next().unwrap_or_default().to_ascii_lowercase();
    let (ours, theirs) = (label(member), label(host));
    if truncated && !host.contains('.') {
        return !theirs.is_empty() && ours.starts_with(&theirs);
    }
    ours == theirs
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage_lease::LeaseHost;

    const ID: &str = "0b3c6a52-7f0e-4b0e-9e0a-3f8f7d1c2a11";

    fn other(member: &str, owner: &str) -> Option<String> {
        let host = LeaseHost { host_ids: [("vg".into(), 1)].into(), watchdog: true };
        let members = ["s1", "s2"].map(|m| (m.into(), host.clone())).into();
        let config = LeaseConfig { lockspaces: vec!["vg".into()], members };
        config.other_owner(&member.into(), owner).map(str::to_owned)
    }

    #[test]
    fn names_of_the_usual_form_are_compared() {
        for (member, host) in [
            ("s1", "s1"),
            ("S1", "s1"),
            ("s1", "s1.example"),
            ("s1.example.org", "s1"),
            ("s1.example.org", "s1.other"),
            ("server-number-one", "server-numb"),
            ("abcdefghijk", "abcdefghijk"),
        ] {
            assert_eq!(other(member, &format!("{ID}.{host}")), None, "{member} {host}");
        }
        for (member, host) in [
            ("s1", "s2"),
            ("s1", "s10"),
            ("s10", "s1"),
            ("s1", "s2.example"),
            ("server-numb2", "server-numb1"),
            ("s1", ""),
        ] {
            assert_eq!(other(member, &format!("{ID}.{host}")).as_deref(), Some(host), "{member} {host}");
        }
        // Of 48 bytes, 11 are left for the host's name.
        assert_eq!(other("server-one", &format!("{ID}.server-one.")), None);
        assert_eq!(other("server-numbe", &format!("{ID}.server-numb")), None);
        assert_eq!(other("server-num", &format!("{ID}.server-numb")).as_deref(), Some("server-numb"));
    }

    #[test]
    fn configured_names_may_be_anything_but_another_member() {
        assert_eq!(other("s1", "s1"), None);
        assert_eq!(other("s1", "rack 3, unit 7"), None);
        assert_eq!(other("s1", "s2").as_deref(), Some("s2"));
        assert_eq!(other("s1", ""), None);
    }
}
