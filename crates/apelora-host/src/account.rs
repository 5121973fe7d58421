//! Lets root act as a service's user.
//!
//! A database may know its clients by their Unix user, and an SQLite file belongs to whoever made it.

use std::path::Path;
use std::{fs, io};

use rustix::process::{Gid, Uid};
use rustix::thread::{set_thread_groups, set_thread_res_gid, set_thread_res_uid};

/// A user of this host, with all its groups.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Account {
    name: &'static str,
    pub user: u32,
    pub group: u32,
    groups: Vec<u32>,
}

impl Account {
    /// Looks a user up in `etc/passwd` and `etc/group` below `root`, where the package creates its users.
    pub(crate) fn find(root: &Path, name: &'static str) -> Option<Self> {
        let read = |file| Some(String::from_utf8_lossy(&fs::read(root.join(file)).ok()?).into_owned());
        Self::parse(name, &read("etc/passwd")?, &read("etc/group").unwrap_or_default())
    }

    fn parse(name: &'static str, passwd: &str, group: &str) -> Option<Self> {
        let mut fields =
            passwd.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))?.split(':');
        let groups = group.lines().filter_map(|line| {
            let mut fields = line.split(':');
            let id = fields.nth(2)?.parse().ok()?;
            fields.next()?.split(',').any(|member| member == name).then_some(id)
        });
        let user = fields.nth(1)?.parse().ok()?;
        Some(Self { name, user, group: fields.next()?.parse().ok()?, groups: groups.collect() })
    }

    /// Makes the calling thread this user for good, and every thread that it starts afterwards.
    ///
    /// # Errors
    /// Fails if the process may not change its user.
    pub fn enter(&self) -> io::Result<()> {
        let (user, group) = (Uid::from_raw(self.user), Gid::from_raw(self.group));
        let groups: Vec<Gid> = self.groups.iter().copied().map(Gid::from_raw).collect();
        set_thread_groups(&groups)
            .and_then(|()| set_thread_res_gid(group, group, group))
            .and_then(|()| set_thread_res_uid(user, user, user))
            .map_err(|error| {
                let name = self.name;
                io::Error::other(format!(
                    "root cannot become the user {name}, whose database this is: {error}; run the command as {name}"
                ))
            })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_user_is_found_by_its_whole_name_with_its_groups() {
        let passwd =
            "root:x:0:0::/root:/bin/sh\napelora-worker:x:991:992::/:/bin/false\napelora:x:993:994::/:\n";
        let group =
            "apelora:x:994:apelora-worker\nincus-admin:x:120:anna,apelora-worker\nodd\nusers:x:100:\n";
        let found =
            |name| Account::parse(name, passwd, group).map(|found| (found.user, found.group, found.groups));
        assert_eq!(found("apelora"), Some((993, 994, vec![])));
        assert_eq!(found("apelora-worker"), Some((991, 992, vec![994, 120])));
        assert_eq!(found("apel"), None);
    }
}
