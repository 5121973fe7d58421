//! Explains the latest decision about a member, for `apelora fence explain`.

use apelora_fencing::ReasonCode;
use apelora_fencing::decide::Action;
use apelora_fencing::guard::{Finding, Guard};
use apelora_fencing::reason::ReasonKind;
use apelora_fencing::stored_rows::RecordStatus;
use apelora_status::condition::persistent_reason_text;
use apelora_status::document::GuardStatus;
use apelora_status::text::{Describe as _, ReasonText as _};

use super::Situation;

impl Situation<'_> {
    /// Says why the member is, or is not, being fenced.
    ///
    /// While a BMC keeps failing, the guards alternate between a pause and an attempt. The sentence names the
    /// failure throughout.
    pub fn decision(&self) -> String {
        let is_part_of_retry = |finding: &Finding| {
            finding.guard == Guard::BmcPause || finding.refusal == Some(ReasonCode::AlreadyInProgress)
        };
        let is_allowed =
            self.verdict.findings.iter().all(|finding| finding.holds() || is_part_of_retry(finding));
        let is_bar = self.verdict.action == Action::Bar;
        if self.dry_run && (is_allowed || is_bar) {
            return ReasonCode::DryRun.sentence().to_owned();
        }
        let is_sent = self.power_off == Some(RecordStatus::Sent);
        match self.failure().filter(|_| is_allowed && !is_bar && !is_sent) {
            Some(failure) => failure.sentence().to_owned(),
            None => self.verdict.describe(),
        }
    }

    /// The results of the guards, with the member's name in their remedies.
    pub fn guards(&self) -> Vec<GuardStatus> {
        let describe = |finding: &Finding| GuardStatus {
            remedy: finding.refusal.map(|reason| reason.remedy_for(self.facts.name.as_str())),
            ..finding.into()
        };
        self.verdict.findings.iter().map(describe).collect()
    }

    /// The lasting reason why the latest power-off failed, or else the latest reading of the BMC.
    fn failure(&self) -> Option<ReasonCode> {
        let check = self.check.and_then(|check| check.reason);
        let power_off = self.last_failure.filter(|reason| persistent_reason_text(*reason).is_some());
        power_off.or(check).filter(|reason| reason.kind() == ReasonKind::Bmc)
    }
}
