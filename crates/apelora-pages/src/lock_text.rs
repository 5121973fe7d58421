//! Says what a power lock prevents for one server, and what it does not.

use apelora_api::Member;
use maud::{Markup, html};

use crate::layout::Section;
use crate::member_state::is_alive;

/// Names what Apelora does to `member` if it fails: "switched off", "cut off", or both.
pub const fn fencing_verb(member: &Member) -> &'static str {
    match (&member.provider, &member.network_lease) {
        (_, None) => "switched off",
        (None, Some(_)) => "cut off",
        (Some(_), Some(_)) => "switched off or cut off",
    }
}

/// Names what Apelora is about to do to a failed `member`. A BMC whose latest reading has failed does not count.
pub(crate) fn expected_fencing_verb(member: &Member) -> &'static str {
    let has_bmc_failed = member.check.as_ref().is_some_and(|check| !check.good);
    if has_bmc_failed && member.network_lease.is_some() { "cut off" } else { fencing_verb(member) }
}

/// Renders the effect of a lock. It mentions only the means that the server has.
pub(crate) fn effect(member: &Member) -> Markup {
    let (has_bmc, lease) = (member.provider.is_some(), member.network_lease.as_ref());
    html! {
        "While it is locked, Apelora does not "
        @match (has_bmc, lease) {
            (_, None) => "switch it off. ",
            (false, Some(_)) => "bar it. ",
            (true, Some(_)) => "switch it off or bar it. ",
        }
        @if member.fenced {
            "The lock does not undo the proof, and stops no restart."
        } @else {
            @if !is_alive(member) && lease.is_some_and(|lease| !lease.is_released) {
                "If it has lost its network while it was armed, its valve still closes. "
            }
            b { "Its instances can still restart elsewhere" }
            ", but only once it is proven off: for example, when "
            @if has_bmc { "its BMC has read Off for a minute" } @else { "a person confirms that" }
            ". To prevent every restart, "
            a href={ (Section::Settings.url()) "#protection" } { "disable protection for the whole cluster" } "."
        }
    }
}
