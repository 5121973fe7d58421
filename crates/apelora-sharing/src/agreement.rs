//! How the hosts agree on a version: most of them [`keep`] it, the database names it, and all [`follow`] that.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::restore::supersedes;
use crate::{Head, REPORT_LIFETIME, Shared, Version, keepers};

/// A version that is to count. Hosts send and store it, so only add to it.
#[derive(Clone, Serialize, Deserialize)]
pub struct Proposal {
    version: Version,
    /// The number of the version that it was made from.
    parent: u64,
    /// The digest of a newer version, which the database names and the proposer could not get.
    skipped: Option<String>,
    /// Whether the keeper counts only if its database works.
    pub needs_database: bool,
}

/// Why a request to an agent was not carried out.
#[derive(Debug, Serialize, Deserialize, thiserror::Error)]
pub enum Refusal {
    /// Nothing was done, and another host may do better.
    #[error("{0}")]
    NotHere(String),
    /// Asking another host would not help, or could do it twice.
    #[error("{0}")]
    Final(String),
}

/// What a host does about the version that the database names.
#[derive(Debug, PartialEq, Eq)]
pub enum Follow<'a> {
    /// Nothing, because it uses that version.
    Stay,
    /// It installs that version from its [`kept_version`]s, or else asks the other hosts.
    Get(&'a Head),
    /// It names its own version in the database.
    Correct,
}

impl Proposal {
    /// Proposes `next`, which was made from `current` while the database had `head`.
    pub fn new(current: &Version, next: &Version, head: &Head) -> Self {
        let before = current.roster();
        Self {
            version: next.clone(),
            parent: current.number,
            skipped: (head.digest != current.digest).then(|| head.digest.clone()),
            needs_database: keepers(&before, &next.roster()).0.len() < before.workers().count(),
        }
    }

    /// Whether it was made from an older version than `own`, and so would undo changes.
    pub const fn is_outdated(&self, own: u64) -> bool {
        self.parent < own
    }
}

/// Finds a kept version that was made from `own` or a newer one.
pub fn kept_version(kept: Vec<Proposal>, digest: &str, own: &Version) -> Option<Version> {
    let usable = kept.into_iter().filter(|proposal| !proposal.is_outdated(own.number));
    usable.map(|proposal| proposal.version).find(|version| version.digest == digest)
}

/// Decides for a host that uses `own`. Fails if another installation is in force in the database.
pub fn follow<'a>(own: &Version, shared: Option<&'a Shared>) -> Result<Follow<'a>, Refusal> {
    let foreign = shared.filter(|shared| shared.head.installation != own.installation);
    let is_in_force = |it: &&Shared| {
        it.age <= REPORT_LIFETIME
            || it.newest_supplied().is_some()
            || supersedes(&it.head.installation, &own.installation)
    };
    if let Some(other) = foreign.filter(is_in_force) {
        let hosts: Vec<_> = other.head.hosts.keys().map(String::as_str).collect();
        return Err(Refusal::Final(format!(
            "another configuration is shared through this database, on {}; join it with a token from `apelora host add` there",
            hosts.join(", ")
        )));
    }
    Ok(match shared.map(|shared| &shared.head).filter(|head| head.may_follow(own)) {
        Some(head) if head.digest == own.digest => Follow::Stay,
        Some(head) => Follow::Get(head),
        None => Follow::Correct,
    })
}

/// Decides whether a host keeps a proposal. A [`Refusal::Final`] says that it would overwrite a newer version.
pub fn keep(own: &Version, kept: Vec<Proposal>, proposal: &Proposal) -> Result<(), Refusal> {
    let has_skipped = |digest: &String| own.digest == *digest || kept_version(kept, digest, own).is_some();
    if proposal.is_outdated(own.number) || proposal.skipped.as_ref().is_some_and(has_skipped) {
        return Err(Refusal::Final("it has a newer version".to_owned()));
    }
    if !proposal.version.is_whole() || proposal.version.installation != own.installation {
        return Err(Refusal::NotHere("the version is damaged".to_owned()));
    }
    Ok(())
}

/// Counts the keepers' answers. Returns false if one of them has a newer version, and fails if too few have agreed.
pub fn is_kept(answers: &BTreeMap<String, Result<(), Refusal>>, needed: usize) -> Result<bool, Refusal> {
    if answers.values().any(|answer| matches!(answer, Err(Refusal::Final(_)))) {
        return Ok(false);
    }
    let causes: Vec<_> =
        answers.iter().filter_map(|(name, it)| Some(format!(" {name}: {}.", it.as_ref().err()?))).collect();
    let total = answers.len();
    if total - causes.len() >= needed {
        return Ok(true);
    }
    Err(Refusal::Final(format!(
        "nothing was changed, because it needs a quorum of the workers' hosts that stay: {needed} of {total}.{} Bring \
         them back, or remove those that are lost with `apelora host remove`",
        causes.concat()
    )))
}

#[cfg(test)]
mod tests;
