//! Incidents and availability, derived from the audit trail. The crate does no I/O.
//!
//! The leader follows each [`Outage`](apelora_status::outage::Outage), and its last audit row has all of it. A
//! [`Failure`] is such an outage after a server's failure, or a proof that no outage covers. [`detail()`] adds the
//! other audit rows of that time. An outage of the cluster is a failure too, which sums up those of its members.

mod availability;
mod clock;
mod cluster;
mod earlier;
mod failure;
mod instances;
mod markdown;
mod newest;
mod steps;
#[cfg(test)]
mod tests;

use apelora_api::{AuditRow, FenceRecord, IncidentDetail, IncidentStart, IncidentStep};
use apelora_status::outage::UnixTime;

pub use availability::{
    AvailabilityInput, Spans, YEAR_SECS, availability, availability_sentences, not_watched_secs,
};
pub use clock::{format_offset, iso, unix_time, utc};
pub use cluster::with_cluster_outages;
pub use failure::{Failure, PastProof, failures, id, id_in, parse_id};
pub use markdown::{downtime_text, limit_word, markdown};
pub use newest::Newest;
pub use steps::is_refusal_during_boot;

/// Describes a failure with its steps.
///
/// `rows` are the audit rows of [`Failure::window`] about its member, that member's node or the whole cluster, oldest
/// first. `records` are the member's fence records that began in that time.
pub fn detail(
    failure: &Failure,
    rows: &[AuditRow],
    mut records: Vec<FenceRecord>,
    now: UnixTime,
) -> IncidentDetail {
    let failure = earlier::complete(failure, rows);
    records.retain(|record| clock::parse(&record.intent_at).is_some_and(|at| failure.covers(at)));
    records.sort_by_key(|record| record.seq);
    let steps = steps::steps(&failure, rows, &records);
    IncidentDetail {
        incident: failure.summary(now),
        instances: instances::describe(&failure, rows, now),
        notes: notes(&failure, &steps),
        steps,
        records,
    }
}

fn notes(failure: &Failure, steps: &[IncidentStep]) -> Vec<String> {
    if let Some(cluster) = &failure.cluster {
        return cluster.notes();
    }
    if failure.server.is_found_later {
        let note = "Apelora did not see it offline, and learnt of this afterwards from its lease agent or its uptime. Downtime \
                    counts from the earliest time at which it may have failed, for the instances that it had afterwards.";
        return vec![note.to_owned()];
    }
    let mut notes = vec![
        match failure.start() {
            IncidentStart::LastAnswer => {
                "It failed after its last answer, within about one heartbeat of Incus (10 s by default). Downtime counts \
                 from that answer until an instance was seen running, so it is an upper limit."
            }
            IncidentStart::Estimate => {
                "Its last heartbeat before the failure is not known, so the start is the earliest time at which it may have failed. \
                 Downtime counts from then until an instance was seen running."
            }
            IncidentStart::FirstRecord => {
                "Its last answer was not recorded: an earlier version led, or old audit rows were deleted. It failed \
                 before the first step, so downtime is a lower limit."
            }
        }
        .to_owned(),
    ];
    if failure.is_seen_late {
        notes.push(
            "It began before incidents were recorded, so steps and notifications may be missing.".to_owned(),
        );
    } else if failure.start() != IncidentStart::FirstRecord && steps.iter().all(|step| step.target.is_none())
    {
        notes.push("No notification about it is recorded as accepted by a target.".to_owned());
    }
    notes
}
