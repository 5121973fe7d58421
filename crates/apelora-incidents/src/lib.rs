//! Incidents and availability, derived from the audit trail. The crate does no I/O.
//!
//! The leader follows each [`Outage`](apelora_fencing::outage::Outage), and its last audit row has all of it. A
//! [`Failure`] is such an outage after a server's failure, or a proof that no outage covers. [`detail()`] adds the
//! other audit rows of that time.

mod availability;
mod clock;
mod earlier;
mod failure;
mod instances;
mod markdown;
mod newest;
mod steps;
#[cfg(test)]
mod tests;

use apelora_api::{AuditRow, FenceRecord, IncidentDetail, IncidentStart};
use apelora_fencing::outage::UnixTime;

pub use availability::{AvailabilityInput, Spans, YEAR_SECS, availability};
pub use clock::{format_offset, iso, unix_time, utc};
pub use failure::{Failure, PastProof, failures, id, id_in, parse_id};
pub use markdown::{limit_word, markdown};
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
    let mut notes = vec![
        match failure.start() {
            IncidentStart::LastAnswer => {
                "It failed after its last answer, within about one heartbeat of Incus (10 s by default). Downtime counts \
                 from that answer until an instance was seen running, so it is an upper limit."
            }
            IncidentStart::Estimate => {
                "Incus did not report its last heartbeat, so the start is the earliest time at which it may have failed. \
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
            "It began before incidents were recorded, so steps and messages may be missing.".to_owned(),
        );
    } else if failure.start() != IncidentStart::FirstRecord && steps.iter().all(|step| step.target.is_none())
    {
        notes.push("No target has accepted a message about it.".to_owned());
    }
    IncidentDetail {
        incident: failure.summary(now),
        instances: instances::describe(&failure, rows, now),
        steps,
        records,
        notes,
    }
}
