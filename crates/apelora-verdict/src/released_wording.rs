//! The wording of the fields `cause`, `unprotected_because` and `caveats`.
//!
//! No code accompanies these fields, so programs compare their text. They keep the terms of 0.3.0. Operators read
//! `why_unprotected` and `details` instead.

/// Each current phrase, and the released one. Of two phrases that overlap, the longer one comes first.
const PHRASES: &[(&str, &str)] = &[
    ("it is fenced (network lease)", "it is cut off"),
    ("it is fenced", "it is off"),
    ("it is not monitored", "it is not watched"),
    ("it is in planned maintenance", "it is in planned work"),
    ("it is unreachable", "it is silent"),
    ("it is offline", "it is silent"),
    ("its state is unknown", "its state is not known"),
    ("it was never seen online", "it was never seen running"),
    ("its BMC is unreachable", "its BMC cannot be reached"),
    ("its instances are isolated", "its instances are cut off"),
    ("it must not be powered off", "it must not be switched off"),
    ("its instances would fail over", "its instances would restart elsewhere"),
    ("none of them could fail over", "none of them could restart elsewhere"),
    ("failure domain would be offline", "failure domain would be silent"),
    ("never powers off its own host", "never switches off its own host"),
    ("no way to power it off", "no way to switch it off"),
    ("refused to power it off", "refused to switch it off"),
    ("own healing is enabled", "own healing is on"),
    ("dry run and powers nothing off", "dry run and switches nothing off"),
    ("another failover is in progress", "another server's failure is not dealt with yet"),
    (
        "half or more of the servers would be offline after its failure, so fencing would be refused",
        "its failure would leave no majority",
    ),
    ("Apelora's database would be unavailable without it", "it runs Apelora's database"),
    ("The cluster is unreachable", "The cluster does not answer"),
    ("may be isolated.", "may be cut off."),
    ("No worker is monitoring the servers", "Nobody watches the servers"),
    (
        "No server is monitored until a new leader is elected",
        "No server is watched until a worker has taken the lead",
    ),
    ("The state of the servers is unknown on this host", "This host cannot tell how the servers are"),
    (
        "The database on this host has no quorum, so the state of the servers is unknown",
        "This host cannot tell how the servers are",
    ),
    (" Action required.", " You are needed."),
    (" No action required yet.", ""),
    (" No urgent action required yet.", ""),
];

/// Returns `text` in the released wording.
pub(crate) fn released(text: &str) -> String {
    PHRASES.iter().fold(text.to_owned(), |text, (current, released)| text.replace(current, released))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_phrase_is_shadowed_by_another() {
        for (current, expected) in PHRASES {
            assert_eq!(released(current), *expected);
        }
    }
}
