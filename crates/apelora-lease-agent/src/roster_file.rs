//! Reads the roster's file, and finds this host in it.

use std::fs::File;
use std::io::{self, Read as _};
use std::net::IpAddr;

use apelora_lease::{Roster, Seat};

use crate::paths::Paths;
use crate::{Result, netlink};

const MAX_LEN: u64 = 1 << 20;

/// The roster; `None` if there is no file.
pub fn read(paths: &Paths) -> Result<Option<Roster>> {
    let (path, mut text) = (paths.roster(), String::new());
    let parsed = match File::open(&path).and_then(|file| file.take(MAX_LEN).read_to_string(&mut text)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => Err(error.to_string()),
        Ok(_) => Roster::parse(&text).map_err(|error| error.to_string()),
    };
    parsed
        .map(Some)
        .map_err(|why| format!("Cannot use {}: {why}. Copy it from another host.", path.display()))
}

pub fn own_addresses() -> Result<Vec<IpAddr>> {
    let addresses =
        netlink::addresses().map_err(|error| format!("Cannot list this host's addresses: {error}."))?;
    Ok(addresses.into_iter().map(|(_, address)| address).collect())
}

/// The seat of the member that has one of the addresses `own`.
pub fn seat(roster: &Roster, own: &[IpAddr]) -> Result<Option<Seat>> {
    let mut seats = roster.seats().filter(|(_, member)| member.addresses.iter().any(|it| own.contains(it)));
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
        let (roster, at) = (crate::state::tests::roster(Phase::On), |n: u8| IpAddr::from([192, 0, 2, n]));
        assert_eq!(seat(&roster, &[at(9), at(2)]), Ok(Some(1)));
        assert_eq!(seat(&roster, &[at(9)]), Ok(None));
        assert!(seat(&roster, &[at(1), at(3)]).unwrap_err().contains("both s1 and s3"));
    }
}
