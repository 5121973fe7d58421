//! Text for the guards' results, and for what makes their input unusable.

use apelora_fencing::MemberName;
use apelora_fencing::cluster_view::{ListedStatus, ViewError};
use apelora_fencing::decide::{Action, Verdict};
use apelora_fencing::guard::{Finding, Guard, MeasuredValue};
use apelora_fencing::identity::IdentityError;
use apelora_fencing::invariant::Invariant;
use apelora_fencing::limits::LimitError;

use super::{Describe, ReasonText as _};

/// One sentence with the first of these that applies: the member is fenced, a guard refuses, or all guards hold.
pub fn describe_decision(member: &MemberName, action: Action, findings: &[Finding]) -> String {
    if action == Action::Bar {
        return format!("The BMC cannot power off {member}, and every guard holds for a bar of its boot.");
    }
    let refusals = || findings.iter().filter(|f| !f.holds());
    match refusals().find(|f| f.guard == Guard::Proof).or_else(|| refusals().next()) {
        Some(finding) => finding.describe(),
        None => format!("Every guard holds for {member}."),
    }
}

impl Describe for Verdict {
    fn describe(&self) -> String {
        describe_decision(&self.member, self.action, &self.findings)
    }
}

/// One sentence that includes the measured values.
impl Describe for Finding {
    fn describe(&self) -> String {
        let result = match self.refusal {
            None => format!("The guard `{}` holds", self.guard.as_str()),
            Some(reason) => reason.statement().to_owned(),
        };
        let measured = self.measured.describe();
        match self.measured {
            MeasuredValue::Flag => format!("{result}."),
            _ if self.guard == Guard::BmcPause => format!("{result}. The next attempt waits {measured}."),
            _ => format!("{result} ({measured})."),
        }
    }
}

/// A clause, which is empty for a flag.
impl Describe for MeasuredValue {
    fn describe(&self) -> String {
        match self {
            Self::Flag => String::new(),
            Self::Status(status) => {
                format!("the cluster says {}", status.as_ref().map_or("nothing", ListedStatus::as_str))
            }
            // With a limit of zero, `value` is the remaining time of a wait.
            Self::Time { value: Some(value), limit } if limit.is_zero() => {
                format!("for {:.1} s more", value.as_secs_f64())
            }
            Self::Time { value: Some(value), limit } => {
                format!("{:.1} s, the limit is {:.1} s", value.as_secs_f64(), limit.as_secs_f64())
            }
            Self::Time { value: None, limit } => format!("never, the limit is {:.1} s", limit.as_secs_f64()),
            Self::Offline { offline, total } => format!("{offline} of {total} members count as Offline"),
        }
    }
}

impl Describe for ViewError {
    fn describe(&self) -> String {
        let cause = match self {
            Self::Empty => return "the member list is empty".to_owned(),
            Self::Duplicate(member) => return format!("the member list names {member} twice"),
            Self::Unreadable(cause) => cause,
            Self::Outdated => "it is older than the request",
            Self::UnknownCluster => "it may be another cluster's",
        };
        format!("the member list could not be read: {cause}")
    }
}

impl Describe for IdentityError {
    fn describe(&self) -> String {
        match self {
            Self::Missing => "the BMC reports no system UUID".to_owned(),
            Self::Invalid => "the BMC reports an invalid system UUID".to_owned(),
            Self::Placeholder(uuid) => format!("the BMC reports the placeholder {uuid}"),
            Self::Mismatch { reported, mapped } => {
                format!("the BMC reports {reported}, the map says {mapped}")
            }
            Self::Swapped { reported, mapped } => format!(
                "the BMC reports {reported}, which is the mapped {mapped} with its bytes in another order; configure \
                 {reported}"
            ),
        }
    }
}

/// What an operator is told about a violation.
impl Describe for Invariant {
    fn describe(&self) -> String {
        format!(
            "the internal safety check {} failed, so the request was not sent; report this bug with the worker's log",
            self.as_str()
        )
    }
}

impl Describe for LimitError {
    fn describe(&self) -> String {
        match self {
            Self::FenceAfter { value, minimum } => format!(
                "APELORA_BMC_FENCE_AFTER_SECS is {value}: at least {minimum} is needed, because the cluster itself needs \
                 that long to be sure; set {minimum} or more"
            ),
            Self::PassInterval { value } => {
                format!("APELORA_PASS_INTERVAL_SECS is {value}: it must be 1 to 10; the default is 5")
            }
            Self::BootTime { value } => {
                format!("APELORA_BMC_BOOT_SECS is {value}: it must be 60 to 3600; the default is 1200")
            }
            Self::Relation { rule } => {
                format!(
                    "APELORA_BMC_FENCE_AFTER_SECS and APELORA_PASS_INTERVAL_SECS together break the rule: {rule}"
                )
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_swapped_uuid_names_the_value_to_configure() {
        let reported = "44454c4c-4200-104a-8038-b4c04f5a3332";
        let mapped = "4c4c4544-0042-4a10-8038-b4c04f5a3332".parse().unwrap();
        let error = IdentityError::Swapped { reported: reported.parse().unwrap(), mapped };
        assert!(error.describe().ends_with(&format!("configure {reported}")));
    }
}
