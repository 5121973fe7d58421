//! Who starts alone.
//!
//! After an orderly stop of all hosts, the one that stopped last may start without the others: Galera has marked its
//! data as the newest.
//!
//! Galera does not sync its files. After a power failure, the mark may be an old one, while the others already work
//! without this host: two clusters would be the result. So a host starts alone only once from the same position, and
//! never because it was alone before the failure. The exception is a marked host whose list names no other.

/// What a host knows before its database starts.
pub struct Facts<'a> {
    /// Galera's file with the position of the data, and the mark.
    pub grastate: &'a str,
    /// Galera's file with the last members, which form the cluster again once they all see each other.
    pub gvwstate: &'a str,
    /// The position from which this host last started alone.
    pub started_alone: &'a str,
    /// The number of hosts in the list, with this one.
    pub hosts: usize,
}

/// How the database starts.
#[derive(Debug, PartialEq, Eq)]
pub struct Start {
    /// `gvwstate.dat` must go, because Galera would start alone from it.
    pub forget_view: bool,
    /// The position from which this host starts without the others.
    pub alone_from: Option<String>,
}

/// Decides from Galera's files whether this host starts without the others.
pub fn decide(facts: &Facts<'_>) -> Start {
    let members = facts.gvwstate.lines().filter(|line| line.starts_with("member:")).count();
    let alone_from = if facts.hosts == 1 && members <= 1 {
        marked_position(facts.grastate)
    } else {
        bootstrap_position(facts.grastate).filter(|position| position != facts.started_alone)
    };
    Start { forget_view: members == 1, alone_from }
}

/// The position of this host's data if it was the last host to leave the cluster, and left it cleanly.
pub(crate) fn bootstrap_position(grastate: &str) -> Option<String> {
    marked_position(grastate).filter(|position| !position.ends_with(":-1"))
}

/// The position of this host's data if it was the last host in the cluster. After a crash, its number is -1.
fn marked_position(grastate: &str) -> Option<String> {
    let field = |name| grastate.lines().find_map(|line| line.strip_prefix(name)).map(str::trim);
    let (id, number) = (field("uuid:")?, field("seqno:")?.parse::<i64>().ok()?);
    let has_data = id.contains(|c| !matches!(c, '0' | '-'));
    (has_data && field("safe_to_bootstrap:")? == "1").then(|| format!("{id}:{number}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state(seqno: i64, mark: u8) -> String {
        format!(
            "# GALERA saved state\nversion: 2.1\nuuid:    0f6b\nseqno:   {seqno}\nsafe_to_bootstrap: {mark}\n"
        )
    }

    #[test]
    fn who_starts_alone() {
        let no_data = state(-1, 1).replace("0f6b", "0000-0000");
        for (name, grastate, members, started_alone, hosts, wanted) in [
            ("stopped last", state(7, 1), 0, "", 3, (false, Some("0f6b:7"))),
            ("stopped last again", state(9, 1), 0, "0f6b:7", 3, (false, Some("0f6b:9"))),
            ("the mark was used before", state(7, 1), 0, "0f6b:7", 3, (false, None)),
            ("stopped earlier", state(7, 0), 0, "", 3, (false, None)),
            ("power failure of all", state(-1, 0), 3, "", 3, (false, None)),
            ("alone before a power failure", state(-1, 1), 1, "", 3, (true, None)),
            ("one of two, alone before a power failure", state(-1, 1), 1, "", 2, (true, None)),
            ("the list cannot be read", state(-1, 1), 1, "", 0, (true, None)),
            ("a new host", String::new(), 0, "", 3, (false, None)),
            ("a damaged file", "safe_to_bootstrap: 1\nuuid: 0f6b\n".to_owned(), 0, "", 3, (false, None)),
            ("the only host, stopped", state(7, 1), 0, "0f6b:7", 1, (false, Some("0f6b:7"))),
            ("the only host, crashed", state(-1, 1), 1, "0f6b:-1", 1, (true, Some("0f6b:-1"))),
            ("the only host, but another stopped later", state(7, 0), 0, "", 1, (false, None)),
            ("the only host, but it crashed among others", state(-1, 1), 2, "", 1, (false, None)),
            ("the only host, without data", no_data, 0, "", 1, (false, None)),
        ] {
            let gvwstate = &format!("my_uuid: e6f9\n#vwbeg\n{}#vwend\n", "member: e6f9 0\n".repeat(members));
            let start = decide(&Facts { grastate: &grastate, gvwstate, started_alone, hosts });
            assert_eq!((start.forget_view, start.alone_from.as_deref()), wanted, "{name}");
        }
    }
}
