//! The conditions for switching a server off, in plain words.

use apelora_api::GuardOutcome;
use maud::{Markup, html};

use crate::text::prose;

/// Describes a satisfied guard (a condition for a power-off). Returns `None` if this version of Apelora does
/// not know the guard.
fn description(guard: &str) -> Option<&'static str> {
    Some(match guard {
        "configuration" => "The waiting time before a power-off is long enough",
        "view" => "The cluster's member list can be read",
        "member" => "It is a member of the cluster",
        "offline" => "It has been silent for long enough",
        "minority" => "Fewer than half of the servers are silent",
        "single" => "No other server is being switched off",
        "loop" => "It was not switched off recently",
        "history" => "No earlier power-off can be missing in the database",
        "lease" => "This worker leads for long enough to finish",
        "mapping" => "The BMC map names its controller",
        "lab" => "It is not a lab server, or those are allowed",
        "own_host" => "The worker does not run on it",
        "proof" => "It is not proven off yet",
        "held" => "No power lock keeps it on",
        "ever_online" => "It has been online before",
        "second_view" => "A second server reports the same",
        "healing" => "The cluster does not restart instances itself",
        "trust" => "Its entry in the BMC map is trusted",
        "hardware" => "Its controller belongs to its hardware, as far as known",
        "boot" => "It is not booting",
        "failure_domain" => "Its failure domain is not silent as a whole",
        "bmc_pause" => "Its controller is not paused after an error",
        _ => return None,
    })
}

/// Renders the failing guards with their remedies, then a collapsed list of the passing guards.
///
/// Failing guards named in `hidden` are omitted.
pub(crate) fn list(guards: &[GuardOutcome], hidden: &[&str]) -> Markup {
    let (met, unmet): (Vec<_>, Vec<_>) = guards.iter().partition(|guard| guard.holds);
    html! {
        ul.checks {
            @for guard in unmet.iter().filter(|guard| !hidden.contains(&guard.guard.as_str())) {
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
                summary { (met.len()) " conditions for a power-off are met" }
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
    let values = guard.sentence.split_once(" holds").map(|(_, values)| values.trim_end_matches('.'));
    html! {
        @match (description(&guard.guard), values) {
            (Some(description), Some(values)) => { (description) span.quiet { (values) } }
            (Some(description), None) => (description),
            (None, _) => (prose(&guard.sentence)),
        }
    }
}
