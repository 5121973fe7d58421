//! What `setup` and `apelora host` say about the network lease.
//!
//! They never change the roster. That takes the protection from all members for a while, and can leave the lease off.

use apelora_lease::roster::MIN_MEMBERS;
use apelora_lease::{Phase, Roster};
use apelora_sharing::Version;
use apelora_status::Product;

use crate::sharing::network_lease::roster_of;

const ENABLE: &str = "`apelora network-lease enable`";

/// The roster of a lease that is not off.
pub(super) fn active(version: &Version) -> Option<Roster> {
    roster_of(version).ok().flatten().filter(|roster| roster.phase != Phase::Off)
}

pub(in crate::commands) fn is_on(version: &Version) -> bool {
    active(version).is_some()
}

pub(in crate::commands) fn has_seat(version: &Version, name: &str) -> bool {
    active(version).is_some_and(|roster| roster.seat(name).is_some())
}

/// Offers the lease to a cluster with so many `members`, some of which have no BMC.
pub(in crate::commands) fn offer(product: Product, members: usize) -> Option<String> {
    (product.is_incus() && members >= MIN_MEMBERS).then(|| {
        format!("The network lease can protect servers without a BMC, on Ceph. Once all members have joined, run {ENABLE}.")
    })
}

/// Says how a member that joins gets into the lease. A reinstalled one has lost its part in it too.
pub(in crate::commands) fn for_newcomer(version: &Version, name: &str) -> Option<String> {
    is_on(version).then(|| format!("After the join, {ENABLE} takes {name} into the network lease."))
}

pub(in crate::commands) fn after_rename(version: &Version, old: &str, new: &str) -> Option<String> {
    has_seat(version, old)
        .then(|| format!("The network lease does not protect {new} until you run {ENABLE}."))
}

/// Says what is left to do for hosts that were removed. Each had the key.
pub(in crate::commands) fn after_removal(version: &Version, names: &[String]) -> Option<String> {
    let (roster, list) = (active(version)?, names.join(", "));
    let kept = roster.members.iter().filter(|member| !names.contains(&member.name)).count();
    let remedy = match () {
        () if names.is_empty() => return None,
        () if kept == roster.members.len() => {
            format!("For a new one, run `apelora network-lease disable`, and then {ENABLE}")
        }
        () if kept < MIN_MEMBERS => format!(
            "Once {MIN_MEMBERS} members have joined again, run {ENABLE}. If none will come, run `apelora network-lease disable`"
        ),
        () => format!("After `incus cluster remove`, {ENABLE} makes a new roster and key"),
    };
    Some(format!("{list} knew the key of the network lease. {remedy}."))
}

#[cfg(test)]
mod tests {
    use apelora_lease::roster::{Key, Member};
    use apelora_sharing::Items;

    use super::super::layout::Layout;
    use super::*;

    fn version(phase: Phase) -> Version {
        let member = |n: u8| Member { name: format!("s{n}"), addresses: vec![[10, 0, 0, n].into()] };
        let roster =
            Layout { members: (1..=4).map(member).collect(), ..Layout::NONE }.roster(1, phase, Key([1; 32]));
        Version::first(
            "site".into(),
            Items::from([(apelora_sharing::Key::NetworkLease, roster.to_text())]),
            "k".into(),
        )
    }

    #[test]
    fn the_advice_names_a_command_that_works() {
        let removal = |phase, names: &[&str]| {
            after_removal(&version(phase), &Vec::from_iter(names.iter().map(ToString::to_string)))
        };
        for (names, words) in [
            (&["s4"][..], "enable` makes a new roster"),
            (&["s3", "s4"], "Once 3 members have joined again"),
            (&["witness"], "For a new one, run `apelora network-lease disable`"),
        ] {
            assert!(removal(Phase::On, names).unwrap().contains(words), "{names:?}");
            assert_eq!(removal(Phase::Off, names), None);
        }
        assert_eq!((offer(Product::Incus, 2), for_newcomer(&version(Phase::Off), "s5")), (None, None));
        assert_eq!(offer(Product::Lxd, 3), None);
        assert!(offer(Product::Incus, 3).is_some() && for_newcomer(&version(Phase::On), "s5").is_some());
    }
}
