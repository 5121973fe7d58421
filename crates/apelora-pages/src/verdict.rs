//! Shows the verdict: its headline, and its findings with what to do.

use apelora_api::{Advice, Brief, Finding, FindingCode, FindingKind, Level, ServerStatus, Status};
use apelora_fencing::ReasonCode;
use apelora_status::Product;
use apelora_status::product::return_by_hand;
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

/// The verdict as the headline of a page, followed by the instances that a failure concerns.
pub(crate) fn headline(status: &Status) -> Headline {
    let Brief { restarting, restarted, restarted_on, left_stopped, .. } = &status.brief;
    let down: Vec<_> = status.down.iter().filter(|name| !restarting.contains(name)).cloned().collect();
    let down_tone = if tone(status) == Tone::Wrong { Tone::Wrong } else { Tone::Wait };
    let groups = [
        (down_tone, "Down", &down),
        (Tone::Wait, "Restarting", restarting),
        (Tone::Off, "Left stopped", left_stopped),
        (Tone::Fine, "Running again", restarted),
    ];
    let groups: Vec<_> = groups.into_iter().filter(|(_, _, group)| !group.is_empty()).collect();
    let headline = Headline::new(tone(status), status.title());
    status.brief.outlook.iter().fold(headline, Headline::with_detail).with_rest(html! {
        @if !groups.is_empty() {
            dl #affected.facts { @for (tone, label, group) in groups { dt { (badge(tone, label)) } dd {
                @if tone == Tone::Fine && restarted_on.len() == group.len() {
                    (names(&Vec::from_iter(group.iter().zip(restarted_on).map(|(name, on)| format!("{name} on {on}")))))
                } @else { (names(group)) }
            } } }
        }
    })
}

/// The colour of the verdict. It is red only if a person is needed now, or if nobody can tell.
pub(crate) fn tone(status: &Status) -> Tone {
    match status.level {
        Level::Protected => Tone::Fine,
        Level::Unknown => Tone::Wrong,
        Level::Down if status.findings.iter().any(Finding::is_urgent) => Tone::Wrong,
        Level::AtRisk | Level::Down => Tone::Wait,
    }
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
            @if let Some(cause) = server.why_unprotected.as_deref() { ": " (prose(cause)) }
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
    let notes = findings
        .iter()
        .copied()
        .filter(|finding| is_note(finding) && finding.code != FindingCode::InstancesAway);
    card("notes", "Notes", &notes.collect::<Vec<_>>(), server, &|_| html! {})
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
                h2 { (server.name) " is back, and " (count(server.away.len(), "instance")) @if server.away.len() == 1 { " is" } @else { " are" } " still on other servers" }
                p { (names(&server.away)) }
                @if product == Product::OldLxd {
                    p { (prose(&format!("They can stay where they are. To return one, {}.", return_by_hand(&server.name)))) }
                } @else if server.stays_away.len() == server.away.len() {
                    p { "They stay where they are: they are ephemeral or protected from starts, so they must not be stopped for a move." }
                } @else {
                    p { "They can stay where they are. This command shows a plan, and brings back those that can move:" }
                    pre { code { "apelora member move-back " (shell_quote(&server.name)) } }
                    @if !server.stays_away.is_empty() { p.quiet { "It does not move " (names(&server.stays_away)) "because a move would end them for good." } }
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
    let runbook = FindingKind::of(&finding.code).and_then(|kind| Some((kind.runbook?.0, finding.runbook()?)));
    let Advice { text, command, .. } = finding.instructions();
    let command = command.as_deref();
    // A page replaces the commands that only show something.
    let shown_server = finding
        .members
        .first()
        .filter(|name| command == Some(&format!("apelora member show {name}")))
        .map(String::as_str);
    let shows_instances = command == Some("apelora instance list");
    let links = html! {
        @if let Some((text, path)) = runbook { a href=(documents::url(path)) { (text) } " " }
        @if let Some(name) = shown_server.filter(|name| Some(*name) != server) {
            a href=(server_url(name)) { "Open " (name) } " "
        }
        @if shows_instances { a href=(Section::Instances.url()) { "All instances" } " " }
        @if let Some((card, text)) = settings_card(finding) {
            a href={ (Section::Settings.url()) "#" (card) } { (text) }
        }
    };
    html! {
        li {
            (urgency(finding))
            div {
                @if let Some(command) = command.filter(|_| shown_server.is_none() && !shows_instances) {
                    p { (prose(&text)) }
                    pre { code { (command) } }
                    p { (links) }
                } @else {
                    p { (prose(&text)) " " (links) }
                }
                (actions(finding))
            }
        }
    }
}

/// Returns the id and the name of the card on the Settings page whose form deals with `finding`.
fn settings_card(finding: &Finding) -> Option<(&'static str, &'static str)> {
    match finding.code.parse() {
        _ if finding.code == ReasonCode::DryRun.as_str() => Some(("protection", "Enable HA")),
        Ok(FindingCode::NoMessageTarget | FindingCode::TargetFailing) => {
            Some(("targets", "Notification targets"))
        }
        _ => None,
    }
}

fn urgency(finding: &Finding) -> Markup {
    match (finding.level, finding.needs_person) {
        (Level::Protected, _) => html! {},
        (Level::Down, true) => badge(Tone::Wrong, "Action required"),
        (Level::AtRisk, true) => badge(Tone::Wait, "At risk"),
        (Level::Down, false) if finding.code == FindingCode::LockedAndSilent => badge(Tone::Wait, "Locked"),
        (Level::Down, false) => badge(Tone::Wait, "In progress"),
        (Level::AtRisk, false) => badge(Tone::Wait, "For now"),
        (Level::Unknown, _) => badge(Tone::Wrong, "Unknown"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kinds() -> impl Iterator<Item = FindingKind> {
        let refusals = ReasonCode::ALL.iter().copied().map(FindingKind::refusal);
        FindingCode::ALL.iter().map(|code| code.kind()).chain(refusals)
    }

    #[test]
    fn every_runbook_exists() {
        for (_, path) in kinds().filter_map(|kind| kind.runbook) {
            assert!(documents::tests::exists(path), "{path}");
        }
    }

    #[test]
    fn every_alert_links_to_a_runbook_that_exists() {
        for rule in include_str!("../../../docs/alerts.yml").split("- alert: ").skip(1) {
            let (_, link) =
                rule.split_once("runbook_url: \"{{ $externalLabels.apelora_url }}/ui/docs/").expect(rule);
            assert!(documents::tests::exists(link.split('"').next().unwrap()), "{rule}");
        }
    }

    #[test]
    fn the_runbook_of_a_call_names_its_code_or_a_command_of_its_remedy() {
        let helps = |kind: &FindingKind| {
            let spans = kind.runbook.map(|(_, path)| documents::tests::code_spans(path)).unwrap_or_default();
            let mut commands = kind.remedy.split('`').skip(1).step_by(2);
            spans.iter().any(|span| span == kind.code)
                || commands.any(|command| {
                    spans.iter().any(|span| span.contains(command.trim_end_matches(" MEMBER")))
                })
        };
        let lacking = kinds().filter(|kind| !kind.remedy.is_empty() && !helps(kind));
        assert_eq!(lacking.map(|kind| (kind.code, kind.runbook)).collect::<Vec<_>>(), []);
    }

    #[test]
    fn an_unknown_finding_is_shown_without_a_link() {
        for (code, has_link) in [("may_run_twice", true), ("tls_pin", true), ("no_such_code", false)] {
            let finding: Finding = serde_json::from_value(serde_json::json!({
                "code": code, "level": "down", "needs_person": true, "members": [], "sentence": "It burns.",
            }))
            .unwrap();
            let card = problems(&[&finding], None).into_string();
            assert!(card.contains("It burns.") && card.contains("/ui/docs/") == has_link, "{card}");
        }
    }

    #[test]
    fn move_back_is_offered_only_where_it_works() {
        let server: ServerStatus = serde_json::from_value(serde_json::json!({
            "name": "s3", "state": "healthy", "shown_state": "online", "sentence": "", "left_stopped": [], "stalled": false,
            "protected": true, "planned_work": false, "instances": 0,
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
        let ephemeral = ServerStatus { stays_away: server.away.clone(), ..server };
        assert!(!away(Product::Incus, [&ephemeral].into_iter(), false).into_string().contains("move-back"));
    }
}
