//! Says when the status document has changed.

use std::fmt::Write as _;

use apelora_status::document::StatusDocument;

/// Returns a string that changes whenever `status` changes in a way that operators should see at once.
///
/// Fields that only measure elapsed time are left out.
pub(crate) fn change_key(status: &StatusDocument) -> String {
    let mut change_key = String::new();
    if let Some(pass) = &status.pass {
        let _ = write!(change_key, "{:?} {:?};", pass.problem, pass.world.open);
        for member in &pass.world.members {
            let _ = write!(change_key, "{} {:?} {:?};", member.name, member.status, member.proof);
        }
    }
    let _ = write!(
        change_key,
        "{};{:?};{:?};{:?};{:?};{:?};",
        status.dry_run, status.settings, status.in_progress, status.map, status.roster_problem, status.layout
    );
    for member in &status.members {
        let reasons: Vec<_> = member.guards.iter().map(|guard| &guard.refusal).collect();
        let check = member.check.as_ref().map(|check| (&check.reason, &check.detail));
        let power = member.power.as_ref().map(|power| &power.state);
        let _ = write!(change_key, "{:?} {:?} {:?} ", member.forecast, member.network_lease, member.away);
        // During a failure, the condition's sentence counts seconds, so the key changes with every pass.
        let condition = member.sentence();
        let _ = write!(
            change_key,
            "{} {} {reasons:?} {check:?} {power:?} {condition:?} {:?} {:?};",
            member.member,
            member.action.as_str(),
            member.health,
            member.instances
        );
    }
    change_key
}
