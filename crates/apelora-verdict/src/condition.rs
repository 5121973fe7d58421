//! Determines a member's one condition from the status document and the rows that were stored after it.

use std::time::Duration;

use apelora_fencing::ids::MemberName;
use apelora_fencing::stored_rows::MemberRow;
use apelora_status::condition::{Amendment, Cause, Condition, Failover, Fenced, Lock, ServerState};
use apelora_status::network_lease::NetworkLeaseStatus;
use apelora_status::time::format_duration;

use crate::Snapshot;

impl Snapshot {
    /// Returns the member's condition, which every page, command and notification shows.
    pub fn condition(&self, name: &MemberName) -> Condition {
        let lease = self.verdict(name).and_then(|status| status.network_lease.as_ref());
        self.reported_condition(name).amend(&Amendment {
            lock: self.lock(name),
            sent: self.sent(name),
            is_isolated: lease.is_some_and(NetworkLeaseStatus::is_closed) && self.is_current(),
            is_after_gap: self.is_after_gap(),
            confirmed_by: self.confirmed_by(name),
        })
    }

    /// The member's stored power lock. A shutdown lock that the leader has read and ignores has expired.
    fn lock(&self, name: &MemberName) -> Option<Lock> {
        let row = self.member_row(name).filter(|row| row.is_locked())?;
        let Some(age) = row.sole_shutdown_lock() else { return Some(Lock::Work) };
        let is_ignored = self.verdict(name).is_some_and(|status| status.condition.lock.is_none());
        let was_read = self.list_age().is_some_and(|list_age| age > list_age + Duration::from_secs(1));
        (!(is_ignored && was_read)).then_some(Lock::Shutdown(age))
    }

    /// Words the member's condition for the API.
    pub fn describe(&self, name: &MemberName) -> apelora_api::Condition {
        let instances = self.verdict(name).map_or(&[][..], |status| &status.instances);
        apelora_api::Condition::new(name, &self.condition(name), instances)
    }

    /// The leader's condition of the member, unless that is outdated or a confirmation has come after it.
    fn reported_condition(&self, name: &MemberName) -> Condition {
        let last = self.verdict(name).map(|status| &status.condition);
        let proof = self.member_row(name).and_then(MemberRow::valid_proof);
        if let Some(proof) = proof.filter(|proof| proof.kind.rules().is_persons_word)
            && match last {
                Some(last) => !matches!(last.state(), ServerState::Fenced | ServerState::NotAMember),
                // A pass after the confirmation lacks only a member that has left the cluster.
                None => self.pass_age().is_none_or(|age| proof.age <= age),
            }
        {
            let fenced = Fenced {
                proof: proof.kind,
                was_sent: false,
                confirmed_by: None,
                reboot: None,
                failover: Failover::Unseen,
            };
            return Condition { since: Some(proof.age), ..Cause::Fenced(fenced).into() };
        }
        if !self.is_current() {
            let outdated = Condition::from(Cause::Outdated(self.pass_age(), last.cloned().map(Box::new)));
            return outdated.with_needs_person(last.is_some_and(|last| last.needs_person));
        }
        last.cloned().unwrap_or_else(|| Cause::Removed.into())
    }

    /// Describes any evidence that the member is running: a response from the member, or a BMC reading.
    pub fn evidence_of_running(&self, name: &MemberName) -> Option<String> {
        let verdict = self.verdict(name)?;
        if verdict.answers && self.is_current() {
            return Some("it answers at its own address".to_owned());
        }
        let reading = verdict.power.as_ref()?;
        let power = reading.state;
        let age = self.current_age(reading.age_ms)?;
        power.is_running().then(|| format!("its BMC read {} {} ago", power.as_str(), format_duration(age)))
    }
}
