//! The card of a server's page that says whether it is switched off, and which guards prevent that.

use apelora_api::{Member, MemberDetail, ServerState};
use apelora_fencing::guard::Guard;
use apelora_fencing::reason::ReasonKind;
use apelora_status::text::ReasonText as _;
use maud::{Markup, html};

use crate::guards;
use crate::member_state::{explanation, is_alive};
use crate::text::prose;
use crate::time_format::PageTime;

/// Renders the card.
pub(crate) fn card(clock: PageTime, detail: &MemberDetail) -> Markup {
    let member = &detail.member;
    let bmc_failure = member.condition.obstacle().filter(|reason| reason.kind() == ReasonKind::Bmc);
    html! {
        section #decision.card {
            @if !detail.leader.sees_members() {
                h2 { "Power-off" }
                p { "The safety checks need a recent member list, and this page has none." }
            } @else if let Some(obvious) = expected_refusals(member) {
                h2 { "Power-off" }
                p { @if is_alive(member) && !member.condition.will_be_switched_off && !member.is_shown_fenced() { "It is online, so it is not fenced." } @else { (prose(&explanation(member))) } }
                (guards::list(&detail.guards, obvious))
            } @else if let Some(reason) = bmc_failure {
                h2 { "Why it is not fenced" }
                p { b { (prose(reason.sentence())) } }
                p.quiet { (prose(&reason.remedy_for(&member.name))) }
                // These two alternate with each retry.
                (guards::list(&detail.guards, &[Guard::Single, Guard::BmcPause]))
            } @else {
                h2 { "Why it is not fenced" }
                @if detail.leader.dry_run == Some(true) { p { b { "The worker is in a dry run." } } }
                (guards::list(&detail.guards, &[]))
            }
            @match &member.last_judged {
                Some(judgement) => p.quiet { "Decided " (clock.age_secs(judgement.age_secs)) " ago" },
                None => p.quiet { "No worker has checked it yet." },
            }
        }
    }
}

/// Returns the guards whose refusal is no problem in the member's state; `None` if its power-off is blocked.
fn expected_refusals(member: &Member) -> Option<&'static [Guard]> {
    use Guard::{BmcPause, Loop, Mapping, Offline, PowerLock, Proof, Single};
    Some(match member.condition.state {
        ServerState::Fenced => &[Proof, Loop, Offline, Single, Mapping, BmcPause],
        // The guards may be a pass behind the state.
        ServerState::BeingFenced => &[Single, Mapping, BmcPause],
        ServerState::Locked | ServerState::OfflineLocked => &[PowerLock, Offline],
        // Without a BMC, the network lease protects it.
        ServerState::Online if !member.protected_by.is_empty() => &[Offline, Mapping],
        ServerState::Online | ServerState::Isolated | ServerState::Evacuated => &[Offline, PowerLock],
        _ if member.condition.will_be_switched_off => &[Offline, Mapping, BmcPause],
        _ => return None,
    })
}
