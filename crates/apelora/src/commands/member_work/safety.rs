//! Decides whether a locked server may be called safe to work on.

use apelora_client::api::{Member, NetworkLease, PowerLock};
use apelora_fencing::condition::MemberState;
use apelora_fencing::stored_rows::RecordStatus;

use super::describe_locks;

/// Whether a power-off or a bar is past the point at which a lock stops it.
pub(super) fn was_sent(member: &Member) -> bool {
    member.in_progress.as_ref().is_some_and(|open| open.status == RecordStatus::Sent)
}

pub(super) fn has_failed(member: &Member) -> bool {
    member.fenced || member.is_offline() || member.condition.state == MemberState::Silent
}

/// Returns a line for each reason not to touch `member` without further thought.
pub(super) fn objections(member: &Member, other_locks: &[&PowerLock], all: &[Member]) -> Vec<String> {
    let name = &member.name;
    let is_barred = member.network_lease.as_ref().is_some_and(NetworkLease::is_barred);
    let mut lines = Vec::from_iter(describe_locks(other_locks).map(|locks| {
        format!("NOT alone: it also {locks}. Ask before you switch it on or off, or restart it.")
    }));
    if was_sent(member) && !is_barred {
        lines.push(format!(
            "WAIT: a power-off was sent before {name} was locked. It may go off at any moment."
        ));
    }
    if member.fenced || is_barred {
        lines.push(format!(
            "{name} had FAILED before the lock, which does not stop the restart of its instances on other members. \
             `apelora status` says where they are."
        ));
    } else if has_failed(member) {
        lines.push(format!(
            "{name} DOES NOT ANSWER. The lock does not prevent a restart of its instances: that follows if it is proven off, \
             as when its BMC keeps reading Off. Until then they do not start elsewhere. Only `apelora disable` prevents \
             restarts."
        ));
    } else {
        let absent = other_names(member, all, |other| other.held || has_failed(other));
        if !absent.is_empty() && 2 * (absent.len() + 1) >= all.len() {
            lines.push(format!(
                "NOT safe together with {} (locked or failed): without them and {name}, no majority of the {} servers is \
                 left. The cluster may then stop answering, and a failure needs you.",
                absent.join(", "),
                all.len()
            ));
        }
    }
    lines
}

/// Says which members have released their network lease for this work. Call it once that is confirmed.
pub(super) fn released_leases(member: &Member, all: &[Member]) -> Option<String> {
    member.network_lease.as_ref()?;
    let is_dependent = |lease: &NetworkLease| lease.needs_locked_peers && lease.is_released;
    let dependent = other_names(member, all, |other| {
        !other.held && other.network_lease.as_ref().is_some_and(is_dependent)
    });
    Some(if dependent.is_empty() {
        "Its network lease is released.".to_owned()
    } else {
        format!(
            "Its network lease is released. So is that of {}, whose valve would close without the locked servers; the lease \
             gives no protection there meanwhile.",
            dependent.join(", ")
        )
    })
}

fn other_names<'a>(member: &Member, all: &'a [Member], is_wanted: impl Fn(&Member) -> bool) -> Vec<&'a str> {
    all.iter()
        .filter(|other| other.name != member.name && is_wanted(other))
        .map(|other| other.name.as_str())
        .collect()
}
