//! Says what a power lock prevents for one server, and what it does not.

use apelora_api::Member;
use maud::{Markup, html};

use crate::layout::Section;
use crate::member_state::is_alive;

/// Names what Apelora does to `member` if it fails, such as "fenced by its BMC".
pub(crate) const fn fencing_verb(member: &Member) -> &'static str {
    match (&member.provider, &member.network_lease) {
        (_, None) => "fenced by its BMC",
        (None, Some(_)) => "fenced by its network lease",
        (Some(_), Some(_)) => "fenced by its BMC or its network lease",
    }
}

/// Renders the effect of a lock. It mentions only the means that the server has.
pub(crate) fn effect(member: &Member) -> Markup {
    let (has_bmc, lease) = (member.provider.is_some(), member.network_lease.as_ref());
    html! {
        "While it is locked, Apelora does not "
        @match (has_bmc, lease) {
            (_, None) => "power it off. ",
            (false, Some(_)) => "bar it. ",
            (true, Some(_)) => "power it off or bar it. ",
        }
        @if member.is_shown_fenced() {
            "The lock does not undo the proof, and stops no restart."
        } @else {
            @if !is_alive(member) && lease.is_some_and(|lease| !lease.is_released) {
                "If it has lost its network while it was armed, it still isolates itself. "
            }
            b { "Its instances can still fail over" }
            ", but only once it is fenced: for example, when "
            @if has_bmc && member.has_failed() && !member.has_work_lock() { "its BMC has read Off for a minute, or " }
            @else if has_bmc { "its BMC reads Off after a clean shutdown, or " }
            "an administrator confirms that it is off"
            ". To prevent every restart, "
            a href={ (Section::Settings.url()) "#protection" } { "disable HA for the whole cluster" } "."
        }
    }
}
