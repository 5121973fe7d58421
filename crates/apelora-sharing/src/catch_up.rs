//! Chooses whom a host that is behind believes.

use serde::{Deserialize, Serialize};

use crate::{Head, HostKey, Version};

/// Which version a host uses. It tells anybody who asks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Standing {
    /// The version's number.
    pub number: u64,
    /// Its digest.
    pub digest: String,
    /// The keys of its hosts.
    pub keys: Vec<HostKey>,
}

impl Version {
    /// Returns the standing of a host that uses this version.
    pub fn standing(&self) -> Standing {
        let keys = self.roster().hosts.values().map(|host| host.key).collect();
        Standing { number: self.number, digest: self.digest.clone(), keys }
    }
}

/// A host's key, and what it has said.
type Answer = (HostKey, Standing);

/// Chooses the host from which one that uses `own` fetches a version. `head` is the one that it looks for.
pub fn newest_of_use(own: &Version, head: Option<&Head>, mut answers: Vec<Answer>) -> Option<Answer> {
    // After a restored backup, two versions can have one number. The database decides between them.
    answers.retain(|(_, it)| it.number > own.number || head.is_some_and(|head| head.digest == it.digest));
    newest_trusted(own.number.saturating_sub(1), &answers).map(|index| answers.swap_remove(index))
}

/// Returns the index of the newest answer beyond the version `own`.
///
/// The asker may still know a host that was removed meanwhile, and that host could claim anything. So an answer does
/// not count if more of the other new answers lack its host than have it.
fn newest_trusted(own: u64, answers: &[Answer]) -> Option<usize> {
    let newer = || answers.iter().enumerate().filter(|(_, (_, standing))| standing.number > own);
    let is_trusted = |key: &HostKey| {
        let others = newer().filter(|(_, (other, _))| other != key);
        let (with, without): (Vec<_>, Vec<_>) =
            others.partition(|(_, (_, standing))| standing.keys.contains(key));
        without.len() <= with.len()
    };
    let trusted = newer().filter(|(_, (key, _))| is_trusted(key));
    trusted.max_by_key(|(_, (_, standing))| standing.number).map(|(index, _)| index)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_removed_host_cannot_pass_off_its_own_version() {
        let answer = |host: u8, number, keys: &[u8]| {
            let keys = keys.iter().map(|key| HostKey([*key; 16])).collect();
            (HostKey([host; 16]), Standing { number, digest: String::new(), keys })
        };
        let (honest, forged) = (|host| answer(host, 6, &[1, 2, 4]), || answer(3, 99, &[3, 4]));
        for (answers, expected) in [
            (vec![], None),
            (vec![answer(1, 5, &[1, 2])], None),
            (vec![answer(1, 6, &[1, 2]), answer(2, 7, &[1, 2])], Some(1)),
            (vec![answer(3, 5, &[1, 2, 3]), honest(1)], Some(1)),
            (vec![forged(), honest(1), honest(2)], Some(2)),
            (vec![forged(), honest(1)], None),
        ] {
            assert_eq!(newest_trusted(5, &answers), expected, "{answers:?}");
        }
    }
}
