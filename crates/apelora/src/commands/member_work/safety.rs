//! Gets the result of the safety check, and describes the release of the network lease.

use apelora_client::api::{Member, MemberDetail, NetworkLease, Objection, ObjectionCode, WorkSafety};
use apelora_client::{Client, ClientError};
use apelora_verdict::{PlannedWork, Quorums};

/// Returns the server's safety check for `detail`.
///
/// A server up to 0.3.0 has none, so the check then runs here, without knowledge of the quorums. `user` is the caller.
pub(super) async fn check(
    client: &Client,
    detail: &MemberDetail,
    user: &str,
) -> Result<WorkSafety, ClientError> {
    if let Some(safety) = &detail.work_safety {
        return Ok(safety.clone());
    }
    let all = client.members().await?.members;
    let quorums = Quorums::default();
    Ok(PlannedWork { member: &detail.member, all: &all, leader: &detail.leader, quorums: &quorums }
        .check(user))
}

/// Returns a line for each objection. Absent servers and the Incus quorum that they cost share one, as in the JSON of 0.3.0.
pub(super) fn sentences(safety: &WorkSafety) -> Vec<String> {
    let belong_together = |first: &Objection, second: &Objection| {
        first.code == ObjectionCode::OthersOutOfService && second.code == ObjectionCode::IncusQuorum
    };
    let line = |group: &[Objection]| Vec::from_iter(group.iter().map(|it| it.sentence.as_str())).join(" ");
    safety.objections.chunk_by(belong_together).map(line).collect()
}

/// Says which members have released their network lease for this work. Call it once that is confirmed.
pub(super) fn released_leases(member: &Member, all: &[Member]) -> Option<String> {
    member.network_lease.as_ref()?;
    let is_dependent = |lease: &NetworkLease| lease.needs_locked_peers && lease.is_released;
    let dependent: Vec<_> = all
        .iter()
        .filter(|other| other.name != member.name && !other.held)
        .filter(|other| other.network_lease.as_ref().is_some_and(is_dependent))
        .map(|other| other.name.as_str())
        .collect();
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
