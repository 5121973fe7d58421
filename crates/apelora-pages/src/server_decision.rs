//! The card of a server's page that says whether it is switched off, and which guards prevent that.

use apelora_api::{Member, MemberDetail};
use apelora_fencing::guard::Guard;
use apelora_fencing::reason::ReasonKind;
use apelora_status::condition::MemberState;
use apelora_status::text::ReasonText as _;
use maud::{Markup, html};

use crate::lock_text::expected_fencing_verb;
use crate::member_state::is_alive;
use crate::text::prose;
use crate::time_format::PageTime;
use crate::{guards, network_lease};

/// Renders the card.
pub(crate) fn card(clock: PageTime, detail: &MemberDetail) -> Markup {
    let member = &detail.member;
    let bmc_failure = member.condition.obstacle().filter(|reason| reason.kind() == ReasonKind::Bmc);
    html! {
        section #decision.card {
            @if !detail.leader.sees_members() {
                h2 { "Power-off" }
                p { "The safety checks need a recent member list, and this page has none." }
            } @else if let Some((note, obvious)) = outlook(member) {
                h2 { "Power-off" }
                p { (note) }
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

/// Says what happens to the member, and which failing guards are no problem then. `None` if its power-off is blocked.
fn outlook(member: &Member) -> Option<(String, &'static [Guard])> {
    use Guard::{BmcPause, Loop, Mapping, Offline, PowerLock, Proof, Single};
    let is_under_way = member.condition.state == MemberState::BeingSwitchedOff;
    let (note, obvious): (&str, &[Guard]) = if member.is_cut_off() {
        (
            "Its network lease has ended, so it sends nothing, but it may still have power.",
            &[Proof, Loop, Offline, Single, Mapping, BmcPause],
        )
    } else if member.fenced {
        ("It is fenced, so it needs no further power-off.", &[Proof, Loop, Offline, Single, BmcPause])
    } else if is_under_way && network_lease::is_barred(member) {
        ("Its boot is barred, and its network lease is running out.", &[Single, Mapping, BmcPause])
    } else if is_under_way {
        ("It is being fenced.", &[Single])
    } else if is_alive(member) && !member.protected_by.is_empty() {
        // Without a BMC, the network lease protects it.
        ("It is online, so it is not fenced.", &[Offline, Mapping])
    } else if is_alive(member) {
        ("It is online, so it is not fenced.", &[Offline])
    } else if member.held {
        ("It is locked, so it is not powered off.", &[PowerLock, Offline])
    } else if member.condition.will_be_switched_off {
        // The guard `offline` counts from the first listing as Offline, and the rest of the page from the last answer.
        let note = format!("It is {} unless it comes back.", expected_fencing_verb(member));
        return Some((note, &[Offline, Mapping, BmcPause]));
    } else {
        return None;
    };
    Some((note.to_owned(), obvious))
}
