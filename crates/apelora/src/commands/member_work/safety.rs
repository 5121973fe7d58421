//! Acts on the result of the safety check, and describes the release of the network lease.

use apelora_client::api::{Member, MemberDetail, NetworkLease, WorkSafety};

use super::paragraph;
use crate::command_error::CommandError;
use crate::{advice, prompt};

/// What an objection to the work leads to.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum OnObjection {
    /// `--if-safe`: nothing is changed.
    Refuse,
    /// A person is asked, and a script is refused.
    Ask,
    /// `--force`: the work goes on.
    Proceed,
}

impl OnObjection {
    /// Fails if there are objections and the work may not begin. Returns whether objections were overruled.
    pub(super) fn decide(self, objections: &[String]) -> Result<bool, CommandError> {
        let (text, has_objections) = (paragraph(objections), !objections.is_empty());
        match self {
            _ if !has_objections => Ok(false),
            Self::Proceed => Ok(true),
            Self::Refuse => {
                Err(CommandError::Failed(format!("nothing was changed, because of --if-safe:\n{text}")))
            }
            Self::Ask if !prompt::is_attended() => Err(CommandError::Failed(format!(
                "nothing was changed:\n{text}\nTo begin all the same, add --force:"
            ))
            .advising(advice::repeated_with("--force"))),
            Self::Ask => {
                prompt::explain(&text);
                let is_yes = prompt::is_yes("Begin all the same? [y/N]")?;
                if is_yes {
                    Ok(true)
                } else {
                    Err(CommandError::escaped("nothing was changed: you did not answer yes"))
                }
            }
        }
    }
}

/// Returns the server's safety check for `detail`.
pub(super) fn of(detail: &MemberDetail) -> Result<&WorkSafety, CommandError> {
    detail.work_safety.as_ref().ok_or_else(|| CommandError::escaped("the server has sent no safety check"))
}

/// Returns a line for each objection.
pub(super) fn sentences(safety: &WorkSafety) -> Vec<String> {
    safety.objections.iter().map(|it| it.sentence.clone()).collect()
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
