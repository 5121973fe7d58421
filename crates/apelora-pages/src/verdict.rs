//! Shows the verdict: its headline, and its findings with what to do.

use apelora_api::{Brief, Finding, INSTANCES_AWAY, Level, ServerStatus, Status};
use apelora_fencing::Product;
use apelora_fencing::product::return_by_hand;
use maud::{Markup, html};

use crate::documents;
use crate::headline::Headline;
use crate::incidents::incident_url;
use crate::layout::Section;
use crate::member_state::{Tone, badge};
use crate::text::{count, names, prose, server_url, shell_quote, url_encode};

/// Renders the forms and links that belong to a finding.
pub(crate) type Actions<'a> = &'a dyn Fn(&Finding) -> Markup;

/// Maximum number of findings that are not folded away.
const OPEN_MAX: usize = 6;

/// The documents that help with findings: the findings' codes, the link's text and the document.
const RUNBOOKS: &[(&[&str], &str, &str)] = &[
    (&["not_proven_off"], "Runbook: not proven off", "runbooks/night#a-member-is-silent-and-not-proven-off"),
    (&["proven_off"], "Runbook: bring it back", "runbooks/night#bring-a-failed-server-back"),
    (
        &["silent", "booting", "evacuated_and_silent", "instances_down"],
        "Runbook: first look",
        "runbooks/night#first-look",
    ),
    (&["no_leader"], "Runbook: no worker leads", "runbooks/night#no-worker-leads"),
    (
        &["hardware_mismatch", "distrusted"],
        "Runbook: the wrong BMC",
        "runbooks/night#a-bmc-belongs-to-another-server",
    ),
    (
        &["locked_and_silent", "work_overdue"],
        "Runbook: somebody else's lock",
        "runbooks/planned-work#somebody-elses-lock",
    ),
    (&["not_mapped", "mapping_invalid", "not_a_member"], "Guide: connect a BMC", "bmcs#add-a-bmc"),
    (&["bmc_maps_differ"], "Guide: the join file", "setup#the-join-file"),
    (&["not_joined", "no_shutdown_lock"], "Guide: add a server", "hosts#add-a-server"),
    (
        &["host_behind", "host_edited", "agent_silent", "configuration_unavailable"],
        "Guide: the hosts",
        "hosts#when-a-host-is-away",
    ),
    (&["backup_failing"], "Guide: backups", "install#backups"),
    (&["certificate_ends"], "Guide: certificates", "security#what-expires"),
    (&["host_left"], "Guide: replace a server", "hosts#replace-remove-grow"),
    (&["no_node"], "Guide: connect a server to its node", "bmcs#the-bmc-map"),
    (&["cluster_unreadable"], "Runbook: no answer", "runbooks/night#the-cluster-does-not-answer"),
    (&["dry_run"], "Guide: protect a cluster", "protect"),
    (&["only_worker", "only_database"], "Guide: set up more hosts", "setup"),
    (&["no_room", "no_restart_target"], "Where instances go", "recovery#where-instances-go"),
    (
        &[
            "valve_closed",
            "incus_waits",
            "barred",
            "outlived_bar",
            "lease_agent_silent",
            "peers_unheard",
            "roster_changing",
            "roster_outdated",
            "roster_unusable",
            "not_armed",
            "needs_bmc",
            "bypasses_valve",
            "successor_lacks_agents",
        ],
        "Guide: the network lease",
        "network-lease",
    ),
    (&["storage_leases"], "Storage leases", "storage-leases"),
    (&["immovable"], "What restarts", "recovery#what-restarts"),
];

/// The verdict as the headline of a page, followed by the instances that a failure concerns.
pub(crate) fn headline(status: &Status) -> Headline {
    let Brief { restarting, restarted, left_stopped, .. } = &status.brief;
    let down: Vec<_> = status.down.iter().filter(|name| !restarting.contains(name)).cloned().collect();
    let down_tone = if tone(status) == Tone::Wrong { Tone::Wrong } else { Tone::Wait };
    let groups = [
        (down_tone, "Down", &down),
        (Tone::Wait, "Restarting", restarting),
        (Tone::Off, "Left stopped", left_stopped),
        (Tone::Fine, "Running again", restarted),
    ];
    let groups: Vec<_> = groups.into_iter().filter(|(_, _, group)| !group.is_empty()).collect();
    Headline::new(tone(status), status.title()).with_rest(html! {
        @if !groups.is_empty() {
            dl #affected.facts { @for (tone, label, group) in groups { dt { (badge(tone, label)) } dd { (names(group)) } } }
        }
    })
}

/// The colour of the verdict. It is red only if a person is needed now, or if nobody can tell.
pub(crate) fn tone(status: &Status) -> Tone {
    match status.level() {
        Level::Protected => Tone::Fine,
        Level::Unknown => Tone::Wrong,
        Level::Down if status.findings.iter().any(is_urgent) => Tone::Wrong,
        Level::AtRisk | Level::Down => Tone::Wait,
    }
}

/// Whether a person must act now.
pub(crate) fn is_urgent(finding: &Finding) -> bool {
    finding.needs_person && finding.level == Level::Down
}

fn is_note(finding: &Finding) -> bool {
    finding.level == Level::Protected
}

/// Says whether a server is protected, and if not, why.
pub(crate) fn protection(server: &ServerStatus) -> Markup {
    html! {
        @if server.protected {
            "Protected"
            @if let Some(ways) = server.protection() { " by its " (ways) }
            @match server.exceptions().as_slice() {
                [] => {}
                few @ ([_] | [_, _] | [_, _, _]) => { ", except " (few.join(", ")) }
                many => { ", except " (many.len()) " instances" }
            }
        } @else {
            "Not protected"
            @if let Some(cause) = &server.cause { ": " (prose(cause)) }
        }
    }
}

/// Renders the findings that are more than notes. `server` names the server whose page shows them.
pub(crate) fn problems(findings: &[&Finding], server: Option<&str>) -> Markup {
    problems_with_actions(findings, server, &|_| html! {})
}

/// Like [`problems`], with what `actions` renders below each finding.
pub(crate) fn problems_with_actions(
    findings: &[&Finding],
    server: Option<&str>,
    actions: Actions<'_>,
) -> Markup {
    let problems: Vec<_> = findings.iter().copied().filter(|finding| !is_note(finding)).collect();
    let title =
        if problems.iter().any(|finding| finding.needs_person) { "What to do" } else { "What is going on" };
    card("findings", title, &problems, server, actions)
}

/// Renders the findings that leave the cluster protected. `server` names the server whose page shows them.
pub(crate) fn notes(findings: &[&Finding], server: Option<&str>) -> Markup {
    let notes = findings.iter().copied().filter(|finding| is_note(finding) && finding.code != INSTANCES_AWAY);
    card("notes", "Worth knowing", &notes.collect::<Vec<_>>(), server, &|_| html! {})
}

/// Names the instances that have not returned to `servers`, and says how to bring them back.
pub(crate) fn away<'a>(
    product: Product,
    servers: impl Iterator<Item = &'a ServerStatus>,
    links_to_incident: bool,
) -> Markup {
    html! {
        @for server in servers.filter(|server| !server.away.is_empty()) {
            section.card.away id={ "away-" (url_encode(&server.name)) } {
                h2 { (server.name) " is back, and " (count(server.away.len(), "instance")) @if server.away.len() == 1 { " is" } @else { " are" } " still away" }
                p { (names(&server.away)) }
                @if product == Product::OldLxd {
                    p { (prose(&format!("They can stay where they are. To return one, {}.", return_by_hand(&server.name)))) }
                } @else {
                    p { "They can stay where they are. This command shows a plan, and brings them back:" }
                    pre { code { "apelora member move-back " (shell_quote(&server.name)) } }
                }
                @if links_to_incident { p { a href=(incident_url(&server.name)) { "What happened to " (server.name) } } }
            }
        }
    }
}

fn card(id: &str, title: &str, findings: &[&Finding], server: Option<&str>, actions: Actions<'_>) -> Markup {
    let (open, folded) = findings.split_at(findings.len().min(OPEN_MAX));
    let list = |findings: &[&Finding]| html! { ul.findings { @for finding in findings { (item(finding, server, actions)) } } };
    html! {
        @if !findings.is_empty() {
            section.card id=(id) {
                h2 { (title) }
                (list(open))
                @if !folded.is_empty() {
                    details id={ "more-" (id) } { summary { (folded.len()) " more" } (list(folded)) }
                }
            }
        }
    }
}

fn item(finding: &Finding, server: Option<&str>, actions: Actions<'_>) -> Markup {
    let runbook = RUNBOOKS.iter().find(|(codes, ..)| codes.contains(&finding.code.as_str()));
    let command = finding.command.as_deref().filter(|command| !finding.sentence.contains(command));
    // A page replaces the commands that only show something.
    let shown_server = finding
        .members
        .first()
        .filter(|name| command == Some(&format!("apelora member show {name}")))
        .map(String::as_str);
    let shows_instances = command == Some("apelora instance list");
    html! {
        li {
            (urgency(finding))
            div {
                p {
                    (prose(&finding.sentence))
                    @if let Some((_, text, path)) = runbook { " " a href=(documents::url(path)) { (text) } }
                    @if let Some(name) = shown_server.filter(|name| Some(*name) != server) {
                        " " a href=(server_url(name)) { "Open " (name) }
                    }
                    @if shows_instances { " " a href=(Section::Instances.url()) { "All instances" } }
                    @if let Some((card, text)) = settings_card(finding) {
                        " " a href={ (Section::Settings.url()) "#" (card) } { (text) }
                    }
                }
                @if let Some(command) = command.filter(|_| shown_server.is_none() && !shows_instances) {
                    pre { code { (command) } }
                }
                (actions(finding))
            }
        }
    }
}

/// Returns the id and the name of the card on the Settings page whose form deals with `finding`.
fn settings_card(finding: &Finding) -> Option<(&'static str, &'static str)> {
    match finding.code.as_str() {
        "dry_run" => Some(("protection", "Enable protection")),
        "no_message_target" | "target_failing" => Some(("targets", "Targets of messages")),
        _ => None,
    }
}

fn urgency(finding: &Finding) -> Markup {
    match (finding.level.known(), finding.needs_person) {
        (Some(Level::Protected), _) => html! {},
        (Some(Level::Down), true) => badge(Tone::Wrong, "Needs you"),
        (Some(Level::AtRisk), true) => badge(Tone::Wait, "At risk"),
        (Some(Level::Down), false) => badge(Tone::Wait, "Under way"),
        (Some(Level::AtRisk), false) => badge(Tone::Wait, "For now"),
        (Some(Level::Unknown) | None, _) => badge(Tone::Wrong, "Not known"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_runbook_exists() {
        for (_, _, path) in RUNBOOKS {
            assert!(documents::exists(path), "{path}");
        }
    }

    #[test]
    fn move_back_is_offered_only_where_it_works() {
        let server: ServerStatus = serde_json::from_value(serde_json::json!({
            "name": "s3", "state": "running", "protected": true, "planned_work": false, "instances": 0,
            "immovable": [], "away": ["db"],
        }))
        .unwrap();
        for (product, works) in [(Product::Incus, true), (Product::Lxd, true), (Product::OldLxd, false)] {
            let card = away(product, [&server].into_iter(), false).into_string();
            assert_eq!(
                (card.contains("move-back s3"), card.contains("--target s3")),
                (works, !works),
                "{card}"
            );
        }
    }
}
