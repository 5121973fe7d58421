//! Describes the guards to operators in plain words.

use apelora_api::GuardOutcome;
use apelora_fencing::guard::Guard;
use maud::{Markup, html};

use crate::text::prose;

/// Returns the sentence to show when `guard` is satisfied.
fn description(guard: Guard) -> &'static str {
    match guard {
        Guard::Configuration => "The grace period before a power-off is long enough",
        Guard::View => "The cluster's member list can be read",
        Guard::Member => "It is a member of the cluster",
        Guard::Offline => "It has been offline for long enough",
        Guard::Minority => "Fewer than half of the servers are offline",
        Guard::Single => "No other server is being fenced",
        Guard::Loop => "It was not powered off recently",
        Guard::History => "No earlier power-off can be missing in the database",
        Guard::Lease => "This worker leads for long enough to finish",
        Guard::Mapping => "The BMC map names its BMC",
        Guard::Lab => "It is not a lab server, or those are allowed",
        Guard::OwnHost => "The worker does not run on it",
        Guard::Proof => "It is not fenced yet",
        Guard::PowerLock => "It has no power lock",
        Guard::EverOnline => "It has been online before",
        Guard::SecondView => "A second server reports the same",
        Guard::Healing => "The cluster does not restart instances itself",
        Guard::Trust => "Its entry in the BMC map is trusted",
        Guard::Hardware => "Its BMC belongs to its hardware, as far as known",
        Guard::Boot => "It is not booting",
        Guard::FailureDomain => "Its failure domain is not offline as a whole",
        Guard::Connection => "The worker can open a new connection to the cluster",
        Guard::Restart => "A power-off would restart an instance, or end none",
        Guard::BmcPause => "Its BMC is not paused after an error",
    }
}

/// Renders the failing guards with their remedies, then a collapsed list of the passing guards.
///
/// Failing guards named in `hidden` are omitted.
pub(crate) fn list(guards: &[GuardOutcome], hidden: &[Guard]) -> Markup {
    let (met, unmet): (Vec<_>, Vec<_>) = guards.iter().partition(|guard| guard.holds);
    html! {
        ul.checks {
            @for guard in unmet.iter().filter(|guard| !hidden.contains(&guard.guard)) {
                li.no {
                    div {
                        b { (prose(&guard.sentence)) }
                        @if let Some(remedy) = &guard.remedy { p.quiet { (prose(remedy)) } }
                    }
                }
            }
        }
        @if !met.is_empty() {
            details #guards {
                summary { "Safety checks that pass: " (met.len()) }
                ul.checks {
                    @for guard in met {
                        li.yes { div { (met_guard(guard)) } }
                    }
                }
            }
        }
    }
}

/// Describes a satisfied guard, with its measured values.
fn met_guard(guard: &GuardOutcome) -> Markup {
    html! {
        (description(guard.guard))
        @if let Some(values) = &guard.values { span.quiet { " (" (values) ")" } }
    }
}
