//! Works out the members and ports that a roster should have. Nothing here has an effect.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;

use apelora_lease::roster::{DEFAULT_PORT, Key, MAX_MEMBERS, MIN_MEMBERS, Member};
use apelora_lease::{Phase, Roster};
use apelora_sharing::Host;
use apelora_status::text::Describe as _;

use crate::cli::NetworkLeaseArgs;

/// The usual ports of what a closed valve must stop.
const CLOSED_PORTS: [(RangeInclusive<u16>, &str); 8] = [
    (3260..=3260, "iSCSI"),
    (3300..=3300, "Ceph"),
    (4789..=4789, "VXLAN"),
    (6081..=6081, "OVN"),
    (6789..=6789, "Ceph"),
    (6800..=7568, "Ceph"),
    (8443..=8443, "Incus"),
    (8472..=8472, "VXLAN"),
];

/// The part of a roster that a person chooses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Layout {
    pub(super) port: u16,
    pub(super) members: Vec<Member>,
    pub(super) open_ports: Vec<u16>,
}

/// A member's first address: the one in the cluster. A name may mean something else on each host, so then its agent's.
pub(super) fn address_of(host: &Host) -> IpAddr {
    let listed =
        host.incus_url.as_ref().and_then(|url| url.strip_prefix("https://")?.parse::<SocketAddr>().ok());
    listed.unwrap_or(host.address).ip()
}

/// Returns the hosts that the cluster lists at another address than they have joined from, each with that address.
///
/// `urls` has the cluster's members. As for the leader, host names and loopback addresses identify no machine.
pub(in crate::commands) fn moved_hosts(
    hosts: &BTreeMap<String, Host>,
    urls: BTreeMap<String, String>,
) -> BTreeMap<String, IpAddr> {
    let moved = |(name, url): (String, String)| {
        let listed = url.strip_prefix("https://")?.parse::<SocketAddr>().ok()?.ip();
        (!listed.is_loopback() && listed != address_of(hosts.get(&name)?)).then_some((name, listed))
    };
    urls.into_iter().filter_map(moved).collect()
}

impl Layout {
    /// The layout of a lease that is off.
    pub(super) const NONE: Self = Self { port: DEFAULT_PORT, members: Vec::new(), open_ports: Vec::new() };

    pub(super) fn of(roster: &Roster) -> Self {
        Self { port: roster.port, members: roster.members.clone(), open_ports: roster.open_ports.clone() }
    }

    /// Returns the layout for the cluster's members. What `args` do not name stays as in `present`.
    pub(super) fn wanted(
        cluster: &[String],
        hosts: &BTreeMap<String, Host>,
        present: Option<&Roster>,
        args: &NetworkLeaseArgs,
    ) -> Result<Self, String> {
        check_members(cluster, hosts)?;
        if let Some((name, _)) = args.member_address.iter().find(|(name, _)| !cluster.contains(name)) {
            return Err(format!(
                "--member-address: the cluster has no member {name}; see `incus cluster list`"
            ));
        }
        for port in &args.open_port {
            if let Some((_, user)) = CLOSED_PORTS.iter().find(|(ports, _)| ports.contains(port)) {
                return Err(format!(
                    "--open-port: {user} uses the port {port}, so a member that counts as off could still act; leave it out"
                ));
            }
        }
        let old = present.filter(|_| !args.reset).map_or(Self::NONE, Self::of);
        let member = |name: &String| {
            let first = address_of(&hosts[name]);
            let kept =
                old.members.iter().filter(|it| it.name == *name && it.addresses.first() == Some(&first));
            let given = args.member_address.iter().filter(|(it, _)| it == name).map(|(_, address)| address);
            let further =
                sorted(kept.flat_map(|it| &it.addresses).chain(given).copied().filter(|it| *it != first));
            Member { name: name.clone(), addresses: [vec![first], further].concat() }
        };
        let layout = Self {
            port: args.port.unwrap_or(old.port),
            members: sorted(cluster.iter()).into_iter().map(member).collect(),
            open_ports: sorted(old.open_ports.iter().chain(&args.open_port).copied()),
        };
        layout.roster(0, Phase::Trial, Key([0; 32])).check().map_err(|problem| {
            let problem = problem.describe();
            format!(
                "{problem}. Each address belongs to one member; --reset forgets those that were given earlier"
            )
        })?;
        Ok(layout)
    }

    pub(super) fn roster(&self, generation: u64, phase: Phase, key: Key) -> Roster {
        let Self { port, members, open_ports } = self.clone();
        Roster { generation, phase, port, key, members, open_ports }
    }
}

fn sorted<T: Ord>(items: impl Iterator<Item = T>) -> Vec<T> {
    items.collect::<std::collections::BTreeSet<_>>().into_iter().collect()
}

fn check_members(cluster: &[String], hosts: &BTreeMap<String, Host>) -> Result<(), String> {
    if !(MIN_MEMBERS..=MAX_MEMBERS).contains(&cluster.len()) {
        return Err(format!(
            "the network lease needs {MIN_MEMBERS} to {MAX_MEMBERS} members, and the cluster has {}. Protect them by \
             their BMCs with `apelora bmc add`. If the lease is on, `apelora network-lease disable` disables it",
            cluster.len()
        ));
    }
    let has_joined = |name: &&String| hosts.get(*name).is_some_and(|host| host.incus_url.is_some());
    match Vec::from_iter(cluster.iter().filter(|name| !has_joined(name)).map(String::as_str)).as_slice() {
        [] => Ok(()),
        missing => Err(format!(
            "every member needs the roster, and these have not joined as members: {}. `apelora host add NAME` prints a \
             token for each",
            missing.join(", ")
        )),
    }
}

#[cfg(test)]
mod tests {
    use apelora_sharing::{HostKey, Role};

    use super::*;

    /// The members s1 to s4 have joined. Incus knows s4 by a name.
    fn wanted(cluster: &str, present: Option<&Layout>, args: &NetworkLeaseArgs) -> Result<Layout, String> {
        let host = |n: u8| {
            let url = if n == 4 { "https://s4:8443".to_owned() } else { format!("https://10.0.0.{n}:8443") };
            let (address, key) = (([10, 9, 0, n], 7385).into(), HostKey([n; 16]));
            (
                format!("s{n}"),
                Host { address, key, role: Role::Member, incus_url: Some(url), account: String::new() },
            )
        };
        let present = present.map(|layout| layout.roster(1, Phase::On, Key([1; 32])));
        let cluster: Vec<_> = cluster.split(' ').map(str::to_owned).collect();
        Layout::wanted(&cluster, &(1..=4).map(host).collect(), present.as_ref(), args)
    }

    fn second(name: &str, address: [u8; 4]) -> NetworkLeaseArgs {
        NetworkLeaseArgs { member_address: vec![(name.into(), address.into())], ..Default::default() }
    }

    #[test]
    fn host_has_moved_only_if_its_listed_ip_address_differs() {
        let (address, key) = (([10, 9, 0, 1], 7385).into(), HostKey([1; 16]));
        let incus_url = Some("https://10.0.0.1:8443".to_owned());
        let host = Host { address, key, role: Role::Member, incus_url, account: String::new() };
        let hosts = BTreeMap::from([("s1".to_owned(), host)]);
        for (listed, has_moved) in
            [("10.0.0.1", false), ("10.0.0.7", true), ("127.0.0.1", false), ("s1", false)]
        {
            let urls = ["s1", "s2"].map(|name| (name.to_owned(), format!("https://{listed}:8443")));
            assert_eq!(moved_hosts(&hosts, urls.into()).len(), usize::from(has_moved), "{listed}");
        }
    }

    #[test]
    fn what_was_given_once_stays_until_it_is_reset() {
        let args =
            NetworkLeaseArgs { port: Some(9), open_port: vec![179, 179], ..second("s1", [10, 0, 1, 1]) };
        let first = wanted("s3 s1 s2", None, &args).unwrap();
        assert_eq!(wanted("s1 s2 s3", Some(&first), &args).unwrap(), first);
        assert_eq!(wanted("s1 s2 s3", Some(&first), &NetworkLeaseArgs::default()).unwrap(), first);

        let changed = wanted("s1 s2 s4", Some(&first), &NetworkLeaseArgs::default()).unwrap();
        let seats: Vec<_> =
            changed.members.iter().map(|it| format!("{} {:?}", it.name, it.addresses)).collect();
        assert_eq!(seats, ["s1 [10.0.0.1, 10.0.1.1]", "s2 [10.0.0.2]", "s4 [10.9.0.4]"]);
        assert_eq!((changed.port, changed.open_ports), (9, vec![179]));

        let reset = NetworkLeaseArgs { reset: true, ..Default::default() };
        assert_eq!(wanted("s1 s2 s3", Some(&first), &reset), wanted("s1 s2 s3", None, &reset));
    }

    #[test]
    fn a_layout_that_cannot_work_is_refused_with_its_remedy() {
        let opening = |port| NetworkLeaseArgs { open_port: vec![port], ..Default::default() };
        for (cluster, args, words) in [
            ("s1 s2", NetworkLeaseArgs::default(), "the cluster has 2. Protect them by their BMCs"),
            ("s1 s2 s5 s6", NetworkLeaseArgs::default(), "as members: s5, s6. `apelora host add NAME`"),
            ("s1 s2 s3", second("s4", [10, 0, 1, 4]), "the cluster has no member s4"),
            ("s1 s2 s3", second("s1", [10, 0, 0, 2]), "\"10.0.0.2\" occurs twice"),
            ("s1 s2 s3", opening(6801), "Ceph uses the port 6801"),
            ("s1 s2 s3", opening(8443), "Incus uses the port 8443"),
        ] {
            let refused = wanted(cluster, None, &args).unwrap_err();
            assert!(refused.contains(words), "{refused}");
        }
    }
}
