//! What a person can do about a failed server at once: lock it, confirm that it is off, or open its BMC.

use apelora_api::{Finding, FindingCode as Code, MapEntry, MemberDetail, ServerState};
use apelora_fencing::bmc_map::Provider;
use maud::{Markup, html};

use crate::form::{FormAction, submit};
use crate::layout::Viewer;
use crate::lock_text;
use crate::server::may_be_confirmed;
use crate::text::{server_url, url_encode};

/// The codes of the findings that say what has become of a failed server.
const FAILURE_CODES: [Code; 5] =
    [Code::LockedAndSilent, Code::Silent, Code::Booting, Code::NotProvenOff, Code::ProvenOff];

/// Renders the actions for a failed server, if `finding` is the one about its failure.
pub(crate) fn render(viewer: &Viewer, finding: &Finding, detail: &MemberDetail, may_lock: bool) -> Markup {
    let member = &detail.member;
    let name = &member.name;
    if !FAILURE_CODES.iter().any(|code| finding.code == *code) || !finding.members.contains(name) {
        return html! {};
    }
    let is_counting_down = member.condition.will_be_switched_off
        && member.condition.state != ServerState::BeingFenced
        && !member.has_work_lock();
    html! {
        @if is_counting_down && may_lock {
            form.row.countdown id={ "keep-on-" (url_encode(name)) } method="post" action=(server_url(name)) {
                (viewer.page_id_field())
                label.wide { "Why?" input name="reason" value="I am looking at it" autocomplete="off" required; }
                (submit(FormAction::StartWork, "", &format!("Stop the countdown: lock {name}")))
                p.whole.quiet { (lock_text::effect(member)) }
            }
        }
        @if finding.needs_person && may_be_confirmed(member) {
            p { a href={ (server_url(name)) "#confirm" } { "Go to the manual confirmation of " (name) } }
        }
        @if let Some(url) = detail.mapped.as_ref().and_then(bmc_url) {
            p.bmc { a href=(url) rel="noreferrer" { "Open the BMC of " (name) } }
        }
    }
}

/// Returns the address at which a BMC, or the MAAS that controls it, usually has its own pages.
pub(crate) fn bmc_url(entry: &MapEntry) -> Option<String> {
    let (scheme, rest) = entry.target.split_once("://").unwrap_or(("", &entry.target));
    let authority = rest.split('/').next()?;
    if authority.is_empty() || !authority.chars().all(|c| c.is_ascii_alphanumeric() || "-._:[]".contains(c)) {
        return None;
    }
    let scheme = if scheme == "http" { "http" } else { "https" };
    match entry.provider {
        Provider::Redfish => Some(format!("{scheme}://{authority}/")),
        Provider::Maas => Some(format!("{scheme}://{authority}/MAAS/")),
        // Its port is one of UDP.
        Provider::Ipmi => match authority.rsplit_once(':').filter(|(_, port)| !port.ends_with(']')) {
            Some((host, _)) => Some(format!("https://{host}/")),
            None => Some(format!("https://{authority}/")),
        },
        Provider::Lima => None,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_link_leads_to_the_start_page_of_the_bmc() {
        for (provider, target, url) in [
            ("redfish", "https://10.0.0.5:8443/redfish/v1/Systems/1", Some("https://10.0.0.5:8443/")),
            ("ipmi", "bmc-3.example.org:623", Some("https://bmc-3.example.org/")),
            ("ipmi", "ipmi://[fd00::3]:623", Some("https://[fd00::3]/")),
            ("ipmi", "[fd00::3]", Some("https://[fd00::3]/")),
            ("maas", "http://maas:5240/MAAS/4y3h7n", Some("http://maas:5240/MAAS/")),
            ("redfish", "javascript:alert(1)", None),
            ("lima", "vm1", None),
        ] {
            let entry = json!({"member": "s1", "provider": provider, "target": target, "secrets": []});
            assert_eq!(bmc_url(&serde_json::from_value(entry).unwrap()).as_deref(), url, "{target}");
        }
    }
}
