//! Reads the roster's file, and finds this host in it.

use std::fs::File;
use std::io::Read as _;

use apelora_lease::{Roster, Seat};
use apelora_status::text::Describe as _;

use crate::netlink::Address;
use crate::paths::{self, Paths};
use crate::{Result, netlink};

const MAX_LEN: u64 = 1 << 20;

/// The roster; `None` if there is no file.
pub fn read(paths: &Paths) -> Result<Option<Roster>> {
    let (path, mut text) = (paths.roster(), String::new());
    let parsed = match File::open(&path).and_then(|file| file.take(MAX_LEN).read_to_string(&mut text)) {
        Err(_) if paths::is_missing(&path) => return Ok(None),
        Err(error) => Err(error.to_string()),
        Ok(_) => Roster::parse(&text).map_err(|error| error.describe()),
    };
    parsed
        .map(Some)
        .map_err(|why| format!("Cannot use {}: {why}. Copy it from another host.", path.display()))
}

pub fn own_addresses() -> Result<Vec<Address>> {
    netlink::addresses().map_err(|error| format!("Cannot list this host's addresses: {error}."))
}

/// Whether this host has another address on a network of the members, and none of theirs.
///
/// A host without any address there may be a member whose link is down.
pub fn is_outsider(roster: &Roster, own: &[Address]) -> bool {
    let mut theirs = roster.members.iter().flat_map(|member| &member.addresses);
    seat(roster, own) == Ok(None) && theirs.any(|address| own.iter().any(|own| own.has_neighbour(*address)))
}

/// The seat of the member that has one of the addresses `own`.
pub fn seat(roster: &Roster, own: &[Address]) -> Result<Option<Seat>> {
    let mut seats =
        roster.seats().filter(|(_, member)| own.iter().any(|own| member.addresses.contains(&own.ip)));
    match (seats.next(), seats.next()) {
        (Some((_, one)), Some((_, other))) => Err(format!(
            "This host has addresses of both {} and {}. Give each member addresses of its own, and enable the \
             network lease again.",
            one.name, other.name
        )),
        (found, _) => Ok(found.map(|(seat, _)| seat)),
    }
}

#[cfg(test)]
mod tests {
    use apelora_lease::Phase;

    use super::*;

    #[test]
    fn a_host_takes_a_seat_only_if_it_is_clear_which() {
        let (roster, at) =
            (crate::state::tests::roster(Phase::On), |n: u8| Address::parse(1, &format!("192.0.2.{n}/24")));
        assert_eq!(seat(&roster, &[at(9), at(2)]), Ok(Some(1)));
        assert_eq!(seat(&roster, &[at(9)]), Ok(None));
        assert!(seat(&roster, &[at(1), at(3)]).unwrap_err().contains("both s1 and s3"));
        assert!(is_outsider(&roster, &[at(9)]) && !is_outsider(&roster, &[at(9), at(2)]));
        assert!(!is_outsider(&roster, &[Address::parse(1, "198.51.100.2/24")]));
    }
}
