//! Whose data wins after a failure of all hosts.
//!
//! Each other host must be stopped with a known position, or be declared lost. The highest position wins, and of
//! equal ones that of this host.

use std::collections::BTreeMap;
use std::fmt;

use crate::Position;

/// The position of a host that has never been in a cluster.
const NO_DATA: &str = "00000000-0000-0000-0000-000000000000:-1";

/// The checked arguments of `recover`: each other host has a position, or is declared lost.
pub struct Known<'a> {
    hosts: &'a [String],
    own: &'a str,
    /// `None` for a lost host.
    positions: BTreeMap<&'a str, Option<Position>>,
    is_any_lost: bool,
}

/// The host that has the newest data.
#[derive(Debug)]
pub enum Winner<'a> {
    /// A lost host may have acknowledged changes that nobody else has. With a new id of the cluster, it can never mix
    /// its data with ours: if it returns, it gets a complete copy.
    ThisHost {
        /// Whether any host is declared lost.
        needs_new_id: bool,
    },
    /// The address of another host.
    Other(&'a str),
}

/// Whether the agents must collect the positions for `recover --force`, because the arguments name only lost hosts.
///
/// The last remaining host needs no other position. `running` are the other hosts whose database answers.
pub fn needs_agents(
    hosts: &[String],
    own: &str,
    running: &[String],
    arguments: &[String],
) -> Result<bool, String> {
    let Known { positions, .. } = parse(hosts, own, arguments)?;
    let is_lost = |address: &&String| positions.get(address.as_str()) == Some(&None);
    if let Some(address) = running.iter().find(is_lost) {
        return Err(format!(
            "the database of {address} is running, so that host is not lost; power it off, or leave out --lost {address}"
        ));
    }
    Ok(positions.values().all(Option::is_none) && positions.len() + 1 < hosts.len())
}

/// Checks the arguments of `apelora-galera recover`. `running` are the other hosts whose database answers.
pub fn check<'a>(
    hosts: &'a [String],
    own: &'a str,
    running: &[String],
    arguments: &'a [String],
) -> Result<Known<'a>, String> {
    let known = parse(hosts, own, arguments)?;
    for address in hosts.iter().filter(|address| *address != own) {
        if !known.positions.contains_key(address.as_str()) {
            return Err(format!(
                "nothing is known of {address}: run 'apelora-galera position' there. If that host is powered off and \
                 will not return with its data, add: --lost {address}. With --force, the agents collect the positions"
            ));
        }
        if running.contains(address) {
            return Err(format!(
                "the database of {address} runs: run 'apelora-galera position' there, which stops it"
            ));
        }
    }
    Ok(known)
}

fn parse<'a>(hosts: &'a [String], own: &'a str, arguments: &'a [String]) -> Result<Known<'a>, String> {
    let (mut positions, mut is_any_lost) = (BTreeMap::new(), false);
    let mut arguments = arguments.iter().map(String::as_str);
    while let Some(argument) = arguments.next() {
        if argument == "--lost" {
            let address = arguments.next().filter(|address| !address.is_empty());
            positions.insert(address.ok_or("--lost needs an address")?, None);
            is_any_lost = true;
        } else if let Some((address, text)) = argument.split_once('=').filter(|(_, text)| text.contains(':'))
        {
            let position = Position::parse(text)
                .ok_or_else(|| format!("'{argument}' is not a line of 'apelora-galera position'"))?;
            positions.insert(address, Some(position));
        } else {
            return Err(format!("'{argument}' is neither ADDRESS=POSITION nor --lost ADDRESS"));
        }
    }
    if let Some(address) = positions.keys().find(|address| !hosts.iter().any(|host| host == *address)) {
        return Err(format!("{address} is not a host of this cluster: {}", hosts.join(" ")));
    }
    if positions.get(own) == Some(&None) {
        return Err(format!("{own} is this host"));
    }
    Ok(Known { hosts, own, positions, is_any_lost })
}

impl<'a> Known<'a> {
    /// Compares the others' positions with `ours`, which was read from this host's stopped database.
    pub fn decide(&self, ours: &str) -> Result<Winner<'a>, String> {
        let own = self.own;
        let ours = Position::parse(ours).ok_or_else(|| format!("'{ours}' is no position"))?;
        let given = |address: &str| self.positions.get(address).and_then(Option::as_ref);
        let has_data = |position: &Position| position.to_string() != NO_DATA;
        if let Some(given) = given(own).filter(|given| **given != ours) {
            return Err(format!("the position of this host is {own}={ours}, not {given}"));
        }
        let (mut best, mut newest) = (own, &ours);
        for address in self.hosts {
            let Some(position) = given(address).filter(|position| has_data(position)) else { continue };
            if has_data(newest) && position.cluster != newest.cluster {
                return Err(format!(
                    "{address} and {best} have data of different clusters; restore a backup, or decide which one is lost"
                ));
            }
            if !has_data(newest) || position.seqno > newest.seqno {
                (best, newest) = (address, position);
            }
        }
        if !has_data(newest) {
            return Err("no host has data; restore a backup".to_owned());
        }
        Ok(if best == own {
            Winner::ThisHost { needs_new_id: self.is_any_lost }
        } else {
            Winner::Other(best)
        })
    }
}

impl fmt::Display for Winner<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ThisHost { needs_new_id: false } => f.write_str("start"),
            Self::ThisHost { needs_new_id: true } => f.write_str("start-with-new-id"),
            Self::Other(address) => write!(f, "newer {address}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The answer on host `a`. `X` and `Y` stand for the ids of two clusters, `Z` for no data.
    fn answer(hosts: &str, running: &str, ours: &str, arguments: &str) -> String {
        let (x, y) = ("1".repeat(36), "2".repeat(36));
        let expand = |text: &str| text.replace('X', &x).replace('Y', &y).replace('Z', NO_DATA);
        let words = |text: &str| expand(text).split_whitespace().map(String::from).collect::<Vec<_>>();
        let (hosts, arguments) = (words(hosts), words(arguments));
        let winner =
            check(&hosts, "a", &words(running), &arguments).and_then(|known| known.decide(&expand(ours)));
        winner.map_or_else(|reason| reason.replace(&x, "X"), |winner| winner.to_string())
    }

    #[test]
    fn whose_data_wins() {
        for (hosts, ours, arguments, wanted) in [
            ("a b c", "X:7", "b=X:6 c=X:5", "start"),
            ("b c a", "X:7", "a=X:7 b=X:7 c=X:7", "start"),
            ("a b c", "X:9", "b=X:10 c=X:5", "newer b"),
            ("a b c", "X:7", "b=X:8 c=X:9", "newer c"),
            ("a b c", "X:7", "b=X:9 c=X:8", "newer b"),
            ("a b c", "X:7", "b=X:7 --lost c", "start-with-new-id"),
            ("a b c", "X:7", "--lost b --lost c", "start-with-new-id"),
            ("a b c", "X:7", "b=X:8 --lost c", "newer b"),
            ("a b c", "X:7", "b=Z c=Z", "start"),
            ("a b c", "Z", "b=X:3 c=X:4", "newer c"),
            ("a b c", "Z", "a=Z b=X:0 c=Z", "newer b"),
            ("a b", "X:7", "b=X:7", "start"),
            ("a", "X:7", "", "start"),
        ] {
            assert_eq!(answer(hosts, "", ours, arguments), wanted, "{ours} and {arguments}");
        }
    }

    #[test]
    fn forced_recovery_needs_the_agents_only_for_missing_positions() {
        let words = |text: &str| text.split_whitespace().map(String::from).collect::<Vec<_>>();
        let needs = |running: &str, arguments: &str| {
            needs_agents(&words("a b c"), "a", &words(running), &words(arguments))
        };
        assert_eq!(needs("b c", ""), Ok(true));
        assert_eq!(needs("b", "--lost c --lost c"), Ok(true));
        assert_eq!(needs("", "--lost b --lost c"), Ok(false));
        assert_eq!(needs("", &format!("b={NO_DATA} --lost c")), Ok(false));
        assert!(needs("c", "--lost c").unwrap_err().starts_with("the database of c is running"));
        assert_eq!(needs("", "--lost a"), Err("a is this host".to_owned()));
    }

    #[test]
    fn what_is_refused() {
        for (running, ours, arguments, wanted) in [
            ("", "X:7", "b=X:7", "nothing is known of c: "),
            ("c", "X:7", "", "nothing is known of b: "),
            ("b", "X:7", "b=X:7 c=X:7", "the database of b runs: "),
            ("c", "X:7", "b=X:7 --lost c", "the database of c runs: "),
            ("", "X:7", "--lost", "--lost needs an address"),
            ("", "X:7", "--lost a", "a is this host"),
            ("", "X:7", "--lost d", "d is not a host of this cluster: a b c"),
            ("", "X:7", "b", "'b' is neither "),
            ("", "X:7", "b=19e8:7", "'b=19e8:7' is not a line "),
            ("", "X:7", "b=X:99999999999999999999", "'b=X:99999999999999999999' is not a line "),
            ("", "X:7", "a=X:6 b=X:7 c=X:7", "the position of this host is a=X:7, not X:6"),
            ("", "X:7", "b=Y:9 c=X:7", "b and a have data of different clusters"),
            ("", "Z", "b=X:9 c=Y:7", "c and b have data of different clusters"),
            ("", "Z", "b=Z --lost c", "no host has data"),
            ("", "", "b=X:7 c=X:7", "'' is no position"),
        ] {
            let answer = answer("a b c", running, ours, arguments);
            assert!(answer.starts_with(wanted), "{arguments}: {answer}");
        }
    }
}
