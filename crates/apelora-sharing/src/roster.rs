//! The hosts of an installation, and how they come and go.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use serde::{Deserialize, Serialize};

use crate::{Items, Key, Version};

/// The number of workers that survives one failure. Until there are as many, each new host gets one.
const WORKERS_WANTED: usize = 3;
/// The largest replicated database.
const DATABASE_HOSTS_MAX: usize = 5;

/// Identifies a host's certificate: the first half of its SHA-256 digest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostKey(pub [u8; 16]);

impl From<[u8; 32]> for HostKey {
    fn from(digest: [u8; 32]) -> Self {
        Self(std::array::from_fn(|index| digest[index]))
    }
}

/// What a host runs besides its agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    /// A worker, a server and, if the database is replicated, a node of it. It has the whole configuration.
    Worker,
    /// Nothing. It gets no BMC password, and no key of the database or the cluster.
    Member,
}

/// A host that has joined.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Host {
    /// Where its agent listens. Its node of the replicated database has the same IP address.
    pub address: SocketAddr,
    /// Its certificate.
    pub key: HostKey,
    /// What it runs.
    pub role: Role,
    /// Its URL in the cluster, if it is a member. Then the host has the member's name.
    pub incus_url: Option<String>,
    /// The account of its root, as lines of a user file.
    pub account: String,
}

/// The kind of an installation's database.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Database {
    /// A file on one host.
    File,
    /// Galera on the workers' hosts.
    Replicated,
    /// One that somebody else runs.
    External,
}

/// What a person has asked for a new host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Wish {
    /// It is to run a worker.
    pub worker: bool,
    /// The host whose place it takes: a name, or the address of a database's host that has never joined.
    pub replaces: Option<String>,
}

/// The hosts of one version.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Roster {
    /// The hosts by name.
    pub hosts: BTreeMap<String, Host>,
    /// The addresses of the replicated database, including those that have not joined yet.
    pub database_hosts: Vec<IpAddr>,
}

impl Version {
    /// Returns the hosts.
    pub fn roster(&self) -> Roster {
        let hosts = self.items().iter().filter_map(|(key, value)| match key {
            Key::Host(name) => Some((name.clone(), serde_json::from_str(value).ok()?)),
            _ => None,
        });
        let addresses = self.items().get(&Key::DatabaseHosts).into_iter().flat_map(|text| text.split(' '));
        Roster {
            hosts: hosts.collect(),
            database_hosts: addresses.filter_map(|word| word.parse().ok()).collect(),
        }
    }
}

/// Returns the hosts that keep a new version, and how many of them must have stored it before it counts.
///
/// They run a worker before and after the change. So a dead host does not prevent its own removal, and no host gets
/// secrets by a change that then fails.
pub fn keepers(before: &Roster, after: &Roster) -> (Vec<(String, Host)>, usize) {
    let stays = |(_, host): &(&String, &Host)| before.workers().any(|(_, old)| old.key == host.key);
    let keepers: Vec<_> =
        after.workers().filter(stays).map(|(name, host)| (name.clone(), host.clone())).collect();
    let needed = keepers.len() / 2 + 1;
    (keepers, needed)
}

impl Roster {
    /// The hosts that run a worker.
    pub fn workers(&self) -> impl Iterator<Item = (&String, &Host)> {
        self.hosts.iter().filter(|(_, host)| host.role == Role::Worker)
    }

    /// Finds a host by its certificate.
    pub fn find(&self, key: HostKey) -> Option<(&String, &Host)> {
        self.hosts.iter().find(|(_, host)| host.key == key)
    }

    /// The addresses of the replicated database at which no worker's host has joined.
    pub fn awaited(&self) -> Vec<IpAddr> {
        let is_awaited = |address: &IpAddr| self.workers().all(|(_, host)| host.address.ip() != *address);
        self.database_hosts.iter().copied().filter(is_awaited).collect()
    }

    /// Writes what differs from `before` into `items`. Other entries keep the fields that only newer programs know.
    pub fn write(&self, before: &Self, items: &mut Items) {
        for name in before.hosts.keys().filter(|name| !self.hosts.contains_key(*name)) {
            items.remove(&Key::Host(name.clone()));
        }
        for (name, host) in self.hosts.iter().filter(|(name, host)| before.hosts.get(*name) != Some(host)) {
            items.extend(serde_json::to_string(host).map(|json| (Key::Host(name.clone()), json)));
        }
        if self.database_hosts != before.database_hosts {
            let addresses: Vec<_> = self.database_hosts.iter().map(ToString::to_string).collect();
            items.insert(Key::DatabaseHosts, addresses.join(" "));
        }
    }

    /// Adds a host, or gives the one of this name a new key. Returns its role; that of `host` is ignored.
    ///
    /// # Errors
    /// Fails if the wish cannot be met, or another host has the address.
    pub fn admit(&mut self, name: &str, host: Host, wish: &Wish, database: Database) -> Result<Role, String> {
        let address = host.address;
        let is_wanted = match database {
            Database::File => false,
            Database::Replicated => {
                self.database_hosts.contains(&address.ip()) || self.database_hosts.len() < WORKERS_WANTED
            }
            Database::External => self.workers().count() < WORKERS_WANTED,
        };
        let replaced =
            wish.replaces.as_deref().filter(|old| *old != name).map(|old| self.remove(old)).transpose()?;
        let former = self.hosts.contains_key(name).then(|| self.remove(name)).transpose()?;
        if let Some((other, _)) = self.find(host.key).filter(|(_, other)| other.address == address) {
            return Err(format!(
                "this host has joined as {other}. If it was renamed, run `apelora host rename {other} {name}`"
            ));
        }
        if let Some((other, _)) = self.hosts.iter().find(|(_, other)| other.address == address) {
            return Err(format!(
                "{other} has the address {} already. If {name} takes its place, get a token with `apelora host add {name} \
                 --replace {other}`",
                address.ip()
            ));
        }
        self.hosts.insert(name.to_owned(), Host { role: Role::Member, ..host });
        if !(wish.worker || is_wanted || [replaced, former].contains(&Some(Role::Worker))) {
            return Ok(Role::Member);
        }
        self.promote(name, database).map(|()| Role::Worker)
    }

    /// Removes a host, or an [awaited](Self::awaited) address. Returns the role that it had.
    ///
    /// # Errors
    /// Fails if there is no such host.
    pub fn remove(&mut self, name: &str) -> Result<Role, String> {
        let role = self.demote(name)?;
        self.hosts.remove(name);
        Ok(role)
    }

    /// Takes the worker and the place in the database from a host, or from an address. Returns the role that it had.
    ///
    /// # Errors
    /// Fails if there is no such host.
    pub fn demote(&mut self, name: &str) -> Result<Role, String> {
        let awaited = name.parse().ok().filter(|address| self.awaited().contains(address));
        let (role, address) = match (self.hosts.get_mut(name), awaited) {
            (Some(host), _) => (std::mem::replace(&mut host.role, Role::Member), host.address.ip()),
            (None, Some(address)) => (Role::Worker, address),
            (None, None) => return Err(self.unknown(name)),
        };
        self.database_hosts.retain(|other| role == Role::Member || *other != address);
        Ok(role)
    }

    /// Gives a host a worker and a place in the database.
    ///
    /// # Errors
    /// Fails if the database cannot take the host.
    pub fn promote(&mut self, name: &str, database: Database) -> Result<(), String> {
        let address = self.hosts.get(name).ok_or_else(|| self.unknown(name))?.address.ip();
        match database {
            Database::File => {
                return Err(format!(
                    "the database is a file on one host, so {name} can run no worker. Replicate it first, with `apelora \
                     setup --hosts A,B,C` on that host"
                ));
            }
            Database::Replicated if !self.database_hosts.contains(&address) => {
                if !address.is_ipv4() {
                    return Err(format!(
                        "the replicated database needs IPv4, and {name} has joined with {address}"
                    ));
                }
                if self.database_hosts.len() >= DATABASE_HOSTS_MAX {
                    return Err(format!(
                        "the database has {DATABASE_HOSTS_MAX} hosts, and takes no more; `apelora host replace OLD {name}` \
                         exchanges one"
                    ));
                }
                self.database_hosts.push(address);
            }
            Database::Replicated | Database::External => {}
        }
        self.hosts.entry(name.to_owned()).and_modify(|host| host.role = Role::Worker);
        Ok(())
    }

    /// Returns `urls` with other members in place of those that were hosts `before` and are none now.
    pub fn renew_urls(&self, before: &Self, urls: &[String]) -> Vec<String> {
        let of = |roster: &Self| {
            roster.hosts.values().filter_map(|host| host.incus_url.clone()).collect::<Vec<_>>()
        };
        let (old, new) = (of(before), of(self));
        let mut kept: Vec<_> =
            urls.iter().filter(|url| new.contains(url) || !old.contains(url)).cloned().collect();
        // A list of other addresses is a person's choice.
        if urls.iter().any(|url| old.contains(url)) {
            let missing = urls.len().max(WORKERS_WANTED) - kept.len();
            kept.extend(new.into_iter().filter(|url| !urls.contains(url)).take(missing));
        }
        if kept.len() < 2 { urls.to_vec() } else { kept }
    }

    /// The error for a name that no host has.
    pub fn unknown(&self, name: &str) -> String {
        let awaited = self.awaited().into_iter().map(|address| address.to_string());
        let known: Vec<_> = self.hosts.keys().cloned().chain(awaited).collect();
        format!("{name} is no host of this installation, which has {}", known.join(", "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Database::{External, File, Replicated};
    use Role::{Member, Worker};

    fn host(number: u8, role: Role) -> Host {
        let address = SocketAddr::from(([10, 0, 0, number], 7385));
        Host {
            address,
            key: HostKey([number; 16]),
            role,
            incus_url: Some(format!("u{number}")),
            account: String::new(),
        }
    }

    fn roster(workers: &[u8], members: &[u8], database: &[u8]) -> Roster {
        let hosts = workers.iter().map(|n| (*n, Worker)).chain(members.iter().map(|n| (*n, Member)));
        Roster {
            hosts: hosts.map(|(number, role)| (format!("m{number}"), host(number, role))).collect(),
            database_hosts: database.iter().map(|number| [10, 0, 0, *number].into()).collect(),
        }
    }

    #[test]
    fn a_new_host_gets_a_worker_where_one_is_missing_or_wanted() {
        let (plain, worker) = (Wish::default(), Wish { worker: true, replaces: None });
        let replaces = |old: &str| Wish { worker: false, replaces: Some(old.to_owned()) };
        let three = || roster(&[1, 2, 3], &[], &[1, 2, 3]);
        for (mut before, database, number, wish, after) in [
            (roster(&[1], &[], &[1, 2, 3]), Replicated, 2, &plain, roster(&[1, 2], &[], &[1, 2, 3])),
            (roster(&[1], &[], &[1, 2, 3]), Replicated, 4, &plain, roster(&[1], &[4], &[1, 2, 3])),
            (three(), Replicated, 4, &plain, roster(&[1, 2, 3], &[4], &[1, 2, 3])),
            (three(), Replicated, 4, &worker, roster(&[1, 2, 3, 4], &[], &[1, 2, 3, 4])),
            (three(), Replicated, 3, &plain, three()),
            (three(), Replicated, 5, &replaces("m1"), roster(&[2, 3, 5], &[], &[2, 3, 5])),
            (
                roster(&[2, 3], &[], &[1, 2, 3]),
                Replicated,
                5,
                &replaces("10.0.0.1"),
                roster(&[2, 3, 5], &[], &[2, 3, 5]),
            ),
            (roster(&[2, 3], &[], &[2, 3]), Replicated, 5, &plain, roster(&[2, 3, 5], &[], &[2, 3, 5])),
            (
                roster(&[1, 2, 3], &[4], &[1, 2, 3]),
                Replicated,
                5,
                &replaces("m4"),
                roster(&[1, 2, 3], &[5], &[1, 2, 3]),
            ),
            (roster(&[1, 2], &[], &[]), External, 3, &plain, roster(&[1, 2, 3], &[], &[])),
            (roster(&[1, 2, 3], &[], &[]), External, 4, &plain, roster(&[1, 2, 3], &[4], &[])),
            (roster(&[1], &[], &[]), File, 2, &plain, roster(&[1], &[2], &[])),
        ] {
            let name = format!("m{number}");
            let role = before.admit(&name, host(number, Member), wish, database).unwrap();
            assert_eq!((role, &before), (after.hosts[&name].role, &after));
        }
        let five = [1, 2, 3, 4, 5];
        for (mut before, database, number, wish, problem) in [
            (roster(&[1], &[], &[]), File, 9, &worker, "is a file"),
            (roster(&five, &[], &five), Replicated, 9, &worker, "takes no more"),
            (three(), Replicated, 9, &replaces("m7"), "m7 is no host"),
            (three(), Replicated, 1, &plain, "--replace m1"),
        ] {
            let new = Host { key: HostKey([99; 16]), ..host(number, Member) };
            let refused = before.admit("new", new, wish, database).unwrap_err();
            assert!(refused.contains(problem), "{refused}");
        }
        let renamed = three().admit("new", host(1, Member), &plain, Replicated).unwrap_err();
        assert!(renamed.contains("`apelora host rename m1 new`"), "{renamed}");
    }

    #[test]
    fn a_version_needs_most_of_the_workers_that_stay() {
        for (before, after, names, needed) in [
            (&[1, 2, 3][..], &[1, 2, 3][..], "m1 m2 m3", 2),
            (&[1], &[1, 2], "m1", 1),
            (&[1, 2, 3], &[2, 3], "m2 m3", 2),
            (&[1, 2, 3], &[2, 3, 5], "m2 m3", 2),
            (&[1, 2, 3, 4, 5], &[1, 2, 3, 4, 5], "m1 m2 m3 m4 m5", 3),
            (&[1], &[2], "", 1),
        ] {
            let (found, count) = keepers(&roster(before, &[9], &[]), &roster(after, &[9], &[]));
            let found: Vec<_> = found.into_iter().map(|(name, _)| name).collect();
            assert_eq!((found.join(" ").as_str(), count), (names, needed));
        }
    }

    #[test]
    fn the_url_of_a_member_that_has_gone_makes_room_for_another() {
        for (before, after, urls, expected) in [
            (&[1, 2, 3][..], &[2, 3, 5][..], "u1 u2 u3", "u2 u3 u5"),
            (&[1, 2, 3], &[2, 3], "u1 u2 u3", "u2 u3"),
            (&[2, 3], &[2, 3, 5], "u2 u3", "u2 u3 u5"),
            (&[1, 2, 3], &[1, 2, 3, 4], "u1 u2 u3", "u1 u2 u3"),
            (&[1], &[1, 2], "u1 u2 u3", "u1 u2 u3"),
            (&[1, 2, 3], &[2, 3, 5], "a b", "a b"),
            (&[1, 2], &[2], "u1 u2", "u1 u2"),
        ] {
            let urls: Vec<_> = urls.split(' ').map(str::to_owned).collect();
            assert_eq!(
                roster(after, &[], &[]).renew_urls(&roster(before, &[], &[]), &urls).join(" "),
                expected
            );
        }
    }
}
