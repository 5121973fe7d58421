//! The Capacity page: one bar of memory for each server, and what the failure of one would add to the others.

use apelora_api::{Capacity, PlannedRestart, ServerMemory, format_memory};
use maud::{Markup, html};

use crate::form::Form;
use crate::headline::Headline;
use crate::layout::{Section, Viewer};
use crate::member_state::{Tone, badge};
use crate::servers::DENSE_GRID_MIN;
use crate::text::{count, names, prose, query_string, server_url, url_encode, user_text};

/// Renders the Capacity page. The argument `fails` in `query` names the server whose failure is shown.
pub fn capacity(viewer: &Viewer, capacity: &Capacity, query: &str) -> String {
    let form = Form::parse(query.as_bytes());
    let failed = capacity.servers.iter().find(|server| server.name == form.get("fails"));
    let tone = match capacity.handles_failure {
        Some(true) if capacity.current && capacity.headroom_bytes != Some(0) => Tone::Fine,
        Some(_) => Tone::Wait,
        None => Tone::Wrong,
    };
    let details = capacity.details.iter().chain([&capacity.sentence]);
    let headline = details.fold(Headline::new(tone, &capacity.title), Headline::with_detail);
    let largest = capacity.servers.iter().filter_map(|server| server.total_bytes).max().unwrap_or_default();
    let stuck: Vec<_> = failed.iter().flat_map(|it| &it.restarts).filter(|it| it.target.is_none()).collect();
    let mut servers: Vec<_> = capacity.servers.iter().collect();
    if let Some(failed) = failed.filter(|_| servers.len() >= DENSE_GRID_MIN) {
        let takes_some = |name| failed.restarts.iter().any(|restart| restart.target.as_ref() == Some(name));
        servers.sort_by_key(|server| (server.name != failed.name, !takes_some(&server.name)));
    }
    let content = html! {
        (headline.render(None))
        section #memory.card {
            div.heading {
                h2 { @match failed { Some(failed) => { "Memory, if " (failed.name) " fails" } None => "Memory now" } }
                nav aria-label="Failure" {
                    @if let Some(name) = capacity.tightest.as_ref().filter(|name| *name != form.get("fails")) {
                        a href=(failure_url(name)) { "The tightest case: " (name) }
                    }
                    @if failed.is_some() { a href=(Section::Capacity.url()) { "As it is now" } }
                }
            }
            p.quiet { "Choose a server to see where its instances would go." }
            @if let Some(ServerMemory { name, why_unprotected: Some(cause), restarts, .. }) = failed {
                p #unprotected {
                    (badge(Tone::Wait, "Not protected")) " " (name) ": " (prose(cause)) "."
                    @if !restarts.is_empty() { " The bars show only where there is room." }
                }
            }
            @if !stuck.is_empty() { (stuck_list(&stuck)) }
            ul.memory { @for server in servers { (row(server, failed, largest)) } }
            p.key {
                span { i.used {} "in use" }
                @if failed.is_some() { span { i.added {} "booked for restarts: each instance's limit" } }
                span { i.free {} "free" }
            }
        }
    };
    viewer.page(Some(Section::Capacity), "Capacity", &content)
}

fn failure_url(name: &str) -> String {
    format!("{}?{}", Section::Capacity.url(), query_string(&[("fails", name)]))
}

fn stuck_list(stuck: &[&PlannedRestart]) -> Markup {
    html! {
        details #stuck {
            summary { (badge(Tone::Wait, &format!("{} would stay down", count(stuck.len(), "instance")))) " " (names(&instances(stuck))) }
            ul.links { @for restart in stuck { li { b { (user_text(&restart.instance)) } ": " (prose(&restart.sentence)) } } }
        }
    }
}

fn instances<'a>(restarts: &[&'a PlannedRestart]) -> Vec<&'a str> {
    restarts.iter().map(|restart| restart.instance.as_str()).collect()
}

/// Renders one server. The bar of the server with the `largest` memory fills the row.
fn row(server: &ServerMemory, failed: Option<&ServerMemory>, largest: u64) -> Markup {
    let is_failed = failed.is_some_and(|failed| failed.name == server.name);
    let arriving =
        failed.iter().flat_map(|it| &it.restarts).filter(|it| it.target.as_ref() == Some(&server.name));
    let arriving: Vec<_> = arriving.collect();
    let verb = if failed.is_some_and(|it| it.why_unprotected.is_some()) { "Has room for " } else { "Takes " };
    let added = arriving.iter().map(|restart| restart.bytes).fold(0, u64::saturating_add);
    html! {
        li.chosen[is_failed] id={ "memory-" (url_encode(&server.name)) } {
            a.server href=(failure_url(&server.name)) aria-current=[is_failed.then_some("true")] { (server.name) }
            @match server.total_bytes.zip(server.used_bytes).filter(|(total, _)| *total > 0) {
                Some((total, used)) => {
                    (bar(total, if is_failed { 0 } else { used }, &arriving, largest))
                    span.figures {
                        @if is_failed { (badge(Tone::Off, "Fails")) } @else { (figures(total, used, added)) }
                    }
                }
                None => span.quiet { a href=(server_url(&server.name)) { (server.unknown_because.as_deref().unwrap_or("not read")) } },
            }
            @if !arriving.is_empty() { span.arriving { (verb) (names(&instances(&arriving))) } }
        }
    }
}

fn figures(total: u64, used: u64, added: u64) -> Markup {
    let after = used.saturating_add(added);
    let percent = |bytes: u64| u128::from(bytes) * 100 / u128::from(total);
    html! {
        @if added > 0 { (percent(used)) " % → " }
        b { (percent(after)) " %" }
        " " span.quiet { "of " (format_memory(total)) "," } " "
        // A container's limit is a cap, so it starts all the same.
        @if after > total { (badge(Tone::Wait, "overcommitted")) } @else { span.quiet { (format_memory(total - after)) " free" } }
    }
}

/// Draws the memory in use, then one block for each arriving instance. The unit is a mebibyte.
fn bar(total: u64, used: u64, arriving: &[&PlannedRestart], largest: u64) -> Markup {
    let [total, used, largest] = [total, used, largest].map(|bytes| bytes >> 20);
    let blocks = arriving.iter().scan(used, |start, restart| {
        let end = (*start + (restart.bytes >> 20)).min(total);
        Some((std::mem::replace(start, end), end, restart))
    });
    html! {
        svg viewBox={ "0 0 " (largest) " 1" } preserveAspectRatio="none" aria-hidden="true" {
            rect.free width=(total) height="1" {}
            rect.used width=(used) height="1" {}
            @for (start, end, restart) in blocks {
                rect.added x=(start) width=(end.saturating_sub(start)) height="1" {
                    title { (restart.instance) ": " (format_memory(restart.bytes)) }
                }
            }
        }
    }
}
