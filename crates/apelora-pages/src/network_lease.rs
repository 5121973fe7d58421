//! The card "Network lease" of a server's page.

use apelora_api::ServerState;
use apelora_api::{Member, NetworkLease, ServerStatus, Status, Unarmed, Valve};
use maud::{Markup, html};

use crate::documents;
use crate::member_state::{Tone, badge, is_alive};
use crate::text::{join, prose, sentence};

const MANUAL: &str = "network-lease";

/// Renders the state of the valve.
pub(crate) fn valve(lease: &NetworkLease) -> Markup {
    let (tone, label) = match (&lease.valve, lease.unarmed) {
        (Some(Valve::Barred), _) | (_, Some(Unarmed::Barred)) => (Tone::Off, "Barred"),
        (Some(Valve::Open), _) => (Tone::Fine, "Open"),
        (Some(Valve::Released), _) => (Tone::Off, "Released"),
        (Some(Valve::Releasing), _) => (Tone::Wait, "Releasing"),
        (Some(Valve::Closed), _) => (Tone::Wrong, "Closed"),
        (Some(Valve::HoldsIncus), _) => (Tone::Wrong, "Holds Incus back"),
        (Some(Valve::OpenedByHand), _) => (Tone::Wait, "Opened manually"),
        (Some(Valve::NotEnrolled), _) => (Tone::Wait, "Not enrolled"),
        (None, _) => (Tone::Wait, "Unknown"),
    };
    badge(tone, label)
}

/// Renders whether the server would isolate itself after a failure.
pub(crate) fn self_fencing(lease: &NetworkLease) -> Markup {
    match lease.valve {
        _ if lease.is_barred() => badge(Tone::Off, "Barred"),
        Some(Valve::Closed | Valve::Barred) => badge(Tone::Wrong, "Isolated"),
        Some(Valve::HoldsIncus) => badge(Tone::Wrong, "Incus waits for the lease"),
        None => badge(Tone::Wait, "Unknown"),
        Some(_) if lease.unarmed.is_none() => badge(Tone::Fine, "Armed"),
        Some(_) if lease.is_released => badge(Tone::Off, "Released"),
        Some(_) => badge(Tone::Wait, "Not ready"),
    }
}

/// Tells a person who works on a running server whether its cables may be pulled.
pub(crate) fn work_advice(status: &Status, member: &Member) -> Markup {
    let would_close = |server: &&ServerStatus| {
        matches!(server.state, ServerState::Online | ServerState::Isolated | ServerState::Evacuated)
            && server
                .network_lease
                .as_ref()
                .is_some_and(|lease| lease.needs_locked_peers && !lease.is_released)
    };
    let dependants: Vec<_> =
        status.servers.iter().filter(would_close).map(|server| server.name.as_str()).collect();
    html! {
        @match member.network_lease.as_ref().filter(|lease| is_alive(member) || lease.is_barred()) {
            Some(lease) if lease.tells_reboot() => p { b { (prose(&sentence(&lease.clause))) } },
            Some(lease) if lease.is_barred() => p {
                b { "The lock cannot reach its agent." }
                " If that knows of its bar already, it reboots the server within three minutes."
            },
            Some(lease) if lease.is_released && !dependants.is_empty() => p {
                b { "Do not pull its cables yet." } " Without the locked servers, " (join(&dependants))
                " would lose the network lease. Wait here until that is released too."
            },
            Some(lease) if lease.is_released => p { "Its network lease is released, so you may pull its cables." },
            Some(lease) => p {
                b { "Do not pull its cables yet." } " Wait here until its network lease is released. Valve: " (valve(lease))
            },
            None => {}
        }
    }
}

/// Renders nothing while the network lease is off.
pub(crate) fn card(member: &Member, server: Option<&ServerStatus>) -> Markup {
    let Some(lease) = &member.network_lease else { return html! {} };
    let list = |names: &[String]| join(&names.iter().map(String::as_str).collect::<Vec<_>>());
    let past_valve = server.map_or(&[][..], |server| &server.past_valve);
    html! {
        section #network-lease.card {
            h2 { "Network lease" }
            dl.facts {
                dt { "Valve" } dd { (valve(lease)) }
                dt { "State" } dd { (prose(&sentence(&lease.clause))) }
                @if !lease.unheard.is_empty() { dt { "Does not hear" } dd { (list(&lease.unheard)) } }
                @if !past_valve.is_empty() { dt { "Need a power-off" } dd { (list(past_valve)) } }
            }
            p { a href=(documents::url(MANUAL)) { "How the network lease works" } }
        }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_manual_exists() {
        assert!(crate::documents::tests::exists(super::MANUAL));
    }
}
