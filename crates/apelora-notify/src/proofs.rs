//! Messages about servers that were off without a summary, for example while no Apelora server ran.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use apelora_api::{ServerState, Status};
use apelora_status::time::format_duration;
use serde::{Deserialize, Serialize};

use crate::message::{Content, Severity, Topic, list};
use crate::verdict::shows_members;

/// How many of the newest proofs a round needs.
pub const PROOF_BATCH: u32 = 64;

/// The verdict may not show a younger proof yet, because the leader publishes its report later.
const REPORT_DELAY: Duration = Duration::from_secs(30);

/// A stored proof that a member is, or was, off.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Proof {
    /// Its sequence number. A later proof for the same member has a higher one.
    pub seq: i64,
    /// The member.
    pub member: String,
    /// The time since it was stored.
    pub age: Duration,
}

/// The sequence number of each member's newest proof that needs no further message.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ProofMemory(BTreeMap<String, i64>);

impl ProofMemory {
    /// A memory in which none of `proofs` needs a message.
    pub(crate) fn new(proofs: &[Proof]) -> Self {
        let mut memory = Self::default();
        for proof in proofs {
            memory.cover(proof);
        }
        memory
    }

    /// Returns one message about all members that have a new proof and are no longer off.
    ///
    /// `proofs` are sorted newest first. The members in `announced_off` have had their summary.
    pub(crate) fn update(
        &mut self,
        proofs: &[Proof],
        status: &Status,
        announced_off: &BTreeSet<String>,
    ) -> Option<Content> {
        let mut missed = BTreeMap::new();
        for proof in proofs {
            if self.0.get(&proof.member).is_some_and(|covered| proof.seq <= *covered) {
                continue;
            }
            if announced_off.contains(&proof.member) {
                self.cover(proof);
            } else if proof.age >= REPORT_DELAY && !may_be_off(status, &proof.member) {
                self.cover(proof);
                missed.insert(proof.member.clone(), proof.age);
            }
        }
        (!missed.is_empty()).then(|| describe(&missed))
    }

    /// The map, which also holds the keys of notified database recoveries.
    pub(crate) const fn entries_mut(&mut self) -> &mut BTreeMap<String, i64> {
        &mut self.0
    }

    fn cover(&mut self, proof: &Proof) {
        let covered = self.0.entry(proof.member.clone()).or_insert(proof.seq);
        *covered = proof.seq.max(*covered);
    }
}

/// Whether a summary may still report the member.
fn may_be_off(status: &Status, member: &str) -> bool {
    use ServerState::{BeingFenced, Fenced, Unknown};
    let state = status.server(member).map(|server| server.state);
    !shows_members(status) || matches!(state, Some(BeingFenced | Fenced | Unknown))
}

/// `missed` has the age of each member's newest proof.
fn describe(missed: &BTreeMap<String, Duration>) -> Content {
    let command = "apelora instance list";
    let line = |(member, age): (&String, &Duration)| {
        let age = format_duration(Duration::from_secs(age.as_secs()));
        format!("{member} was fenced {age} ago, and is no longer fenced.")
    };
    let advice =
        format!("Instances may have been restarted on other servers: `{command}` shows where they run.");
    let members: Vec<String> = missed.keys().cloned().collect();
    let title = format!("Fenced in the meantime: {}", list(&members));
    Content {
        severity: Severity::Warning,
        members,
        commands: vec![command.to_owned()],
        ..Content::new(Topic::RecoveryMissed, &title, missed.iter().map(line).chain([advice]))
    }
}
