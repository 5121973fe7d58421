//! Determines a member's condition from the status document and any later database changes.

use apelora_fencing::ids::MemberName;
use apelora_fencing::stored_rows::MemberRow;
use apelora_status::condition::{Condition, MemberState};
use apelora_status::time::format_duration;

use crate::Snapshot;

/// Returns the member's condition.
pub fn for_member(snapshot: &Snapshot, name: &MemberName) -> Condition {
    let verdict = snapshot.verdict(name);
    let last = verdict.map(|verdict| &verdict.condition);
    let proof = snapshot.member_row(name).and_then(MemberRow::valid_proof);
    if let Some(proof) = proof.filter(|proof| proof.kind.rules().is_persons_word)
        && !last.is_some_and(|last| is_off(last.state) || last.state == MemberState::NotAMember)
        // A pass after the confirmation has judged the member, unless that has left the cluster.
        && (verdict.is_some() || snapshot.pass_age().is_none_or(|age| proof.age <= age))
    {
        return Condition::just_confirmed(proof.age);
    }
    if !snapshot.is_current() {
        return Condition::outdated(last, snapshot.pass_age());
    }
    let last = last.cloned().unwrap_or_else(Condition::removed);
    // The permit's transaction checks the lock, so the countdown has ended although the leader still reports it.
    let is_locked = snapshot.member_row(name).is_some_and(MemberRow::is_locked);
    if is_locked && last.state == MemberState::Silent && last.will_be_switched_off {
        return Condition::just_locked(last.needs_person);
    }
    last
}

/// Whether the member is proven off.
const fn is_off(state: MemberState) -> bool {
    matches!(state, MemberState::ProvenOff | MemberState::RestartingElsewhere)
}

/// Whether a member is proven off, but its instances cannot restart until an operator acts.
pub fn restarts_need_operator(condition: &Condition) -> bool {
    is_off(condition.state) && condition.needs_person
}

/// Describes any evidence that the member is running: a response from the member, or a BMC reading.
pub fn evidence_of_running(snapshot: &Snapshot, name: &MemberName) -> Option<String> {
    let verdict = snapshot.verdict(name)?;
    if verdict.answers && snapshot.is_current() {
        return Some("it answers at its own address".to_owned());
    }
    let reading = verdict.power.as_ref()?;
    let power = reading.state;
    let age = snapshot.current_age(reading.age_ms)?;
    power.is_running().then(|| format!("its BMC read {} {} ago", power.as_str(), format_duration(age)))
}
