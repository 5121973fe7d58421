//! Explains the latest decision about a member, for `apelora fence explain`.

use apelora_fencing::ReasonCode;
use apelora_fencing::decide::Action;
use apelora_fencing::guard::{Finding, Guard};
use apelora_fencing::reason::ReasonKind;
use apelora_fencing::stored_rows::RecordStatus;

use super::{Situation, is_persistent};

impl Situation<'_> {
    /// Why the member is not powered off although the guards allow that.
    ///
    /// While a BMC keeps failing, the guards alternate between a pause and an attempt. This names the failure throughout.
    pub fn failure(&self) -> Option<ReasonCode> {
        let is_part_of_retry = |finding: &Finding| {
            finding.guard == Guard::BmcPause || finding.refusal == Some(ReasonCode::AlreadyInProgress)
        };
        let is_allowed =
            self.verdict.findings.iter().all(|finding| finding.holds() || is_part_of_retry(finding));
        let is_bar = self.verdict.action == Action::Bar;
        if self.dry_run && (is_allowed || is_bar) {
            return Some(ReasonCode::DryRun);
        }
        if !is_allowed || is_bar || self.power_off == Some(RecordStatus::Sent) {
            return None;
        }
        let failure = self.last_failure.filter(is_persistent).or(self.failed_check());
        failure.filter(|reason| reason.kind() == ReasonKind::Bmc)
    }
}
