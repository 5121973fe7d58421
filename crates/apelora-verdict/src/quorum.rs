//! Finds the members whose failure would cost a replicated database its quorum.

use apelora_fencing::{MemberName, ReasonCode};
use apelora_status::layout::{Layout, Quorum};

use crate::facts::Facts;
use crate::protection::Cause;
use crate::text::Names;

/// The number of voters that keeps quorum when one is lost.
const SAFE_VOTERS: usize = 3;

/// Why a database has no voter to spare.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Shortage {
    /// Too few hosts are configured to vote.
    Configured,
    /// These voters or candidates are down.
    Down(Names),
    /// A candidate is up, and has not been promoted yet.
    Promotion,
}

/// Returns the quorums that the running `member` is needed for. `known` are its other causes.
pub(crate) fn causes(facts: &Facts<'_>, layout: &Layout, member: &MemberName, known: &[Cause]) -> Vec<Cause> {
    // That refusal already reports that too many servers are offline.
    let is_reported = known.contains(&Cause::Refused(ReasonCode::NotMinority));
    let incus = layout.incus_quorum.as_ref().filter(|it| !is_reported && it.voters.contains(member));
    let incus = incus.and_then(|quorum| shortage(facts, quorum, member));
    let incus = incus.map(|shortage| Cause::IncusQuorum(facts.product(), shortage));
    let ovn = layout.ovn_quorum.as_ref().and_then(|quorum| {
        let is_lost = !quorum.holds(|voter| is_up(facts, voter));
        let shortage = if is_lost {
            Shortage::Down(quorum.voters.iter().filter(|voter| !is_up(facts, voter)).collect())
        } else {
            shortage(facts, quorum, member).filter(|it| !is_reported || *it == Shortage::Configured)?
        };
        Some(Cause::OvnQuorum(shortage))
    });
    incus.into_iter().chain(ovn).collect()
}

pub(crate) fn is_up(facts: &Facts<'_>, member: &MemberName) -> bool {
    facts.members().any(|server| server.name == member && server.is_up())
}

/// Returns `None` if `quorum` would hold without `member`.
fn shortage(facts: &Facts<'_>, quorum: &Quorum, member: &MemberName) -> Option<Shortage> {
    if quorum.holds(|voter| voter != member && is_up(facts, voter)) {
        return None;
    }
    let (up, down): (Vec<_>, Vec<_>) =
        quorum.voters.union(&quorum.candidates).partition(|it| is_up(facts, it));
    let can_promote = up.len() >= SAFE_VOTERS && up.iter().any(|it| quorum.candidates.contains(*it));
    Some(match () {
        () if up.len() + down.len() + quorum.external_voters < SAFE_VOTERS => Shortage::Configured,
        () if can_promote => Shortage::Promotion,
        () => Shortage::Down(down.into_iter().collect()),
    })
}
