//! The page of one server.

use apelora_api::ServerState;
use apelora_api::{
    Finding, FindingCode, Incident, Instances, Level, MaintenanceEntry, Member, MemberDetail, Objection,
    ObjectionCode, PastState, PowerLock, Status,
};
use apelora_fencing::Way;
use apelora_fencing::proof::PowerState;
use apelora_maintenance::entry_types::POWER_LOCK;
use maud::{Markup, html};

use crate::failure_timeline::{self, protocol_name};
use crate::form::{FormAction, HoldPermissions, submit, text_field};
use crate::headline::Headline;
use crate::layout::{Section, Viewer};
use crate::lock_text::{self, fencing_verb};
use crate::member_state::{
    self, Tone, badge, has_failed, is_alive, is_only_shutting_down, is_reading_current,
};
use crate::review::version_field;
use crate::server_summary::old_reading;
use crate::state_timeline::{self, TimelineSpan};
use crate::text::{count, node_url, prose, shell_quote, url_encode, user_name, user_text};
use crate::{failure_actions, incidents, instances, network_lease, server_decision, server_summary, verdict};

/// The durations that the form offers for planned work, in hours.
const WORK_HOURS: [u8; 5] = [1, 2, 4, 8, 24];

/// The changes that the user may make on a server's page.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ServerPermissions {
    /// Whether the user may confirm that the server is off.
    pub confirm_off: bool,
    /// Whether the user may mark the server's BMC as trusted again.
    pub trust: bool,
    /// Confirm that the server is hung rather than booting.
    pub end_boot: bool,
    /// Dismiss the warning that instances may run twice.
    pub dismiss: bool,
    /// Add or release holds on the server's node.
    pub holds: HoldPermissions,
}

/// The responses that the page of a server shows.
#[derive(Clone, Copy, Debug)]
pub struct ServerPage<'a> {
    /// The verdict.
    pub status: &'a Status,
    /// The member.
    pub detail: &'a MemberDetail,
    /// Its instances.
    pub instances: &'a Instances,
    /// The holds of the member's node. Empty if the user may not read them.
    pub holds: &'a [MaintenanceEntry],
    /// The member's state history of the last 24 hours.
    pub past_states: &'a [PastState],
    /// How much of the state history the user has asked for.
    pub span: Option<TimelineSpan>,
    /// The member's latest incidents, newest first.
    pub incidents: &'a [Incident],
}

/// Renders the page of a server.
pub fn server(viewer: &Viewer, page: &ServerPage<'_>, permissions: &ServerPermissions) -> String {
    let ServerPage { status, detail, .. } = page;
    let clock = viewer.clock();
    let member = &detail.member;
    let server = status.server(&member.name);
    let is_relevant = |finding: &&Finding| {
        finding.members.contains(&member.name)
            || (finding.members.is_empty() && finding.level != Level::Protected)
    };
    let findings: Vec<_> = status.findings.iter().filter(is_relevant).collect();
    let may_confirm = permissions.confirm_off && may_be_confirmed(member);
    let actions = |finding: &Finding| {
        failure_actions::render(viewer, finding, detail, permissions.holds.add.contains(&POWER_LOCK))
    };
    let breadcrumbs = html! { a href=(Section::Servers.url()) { "Servers" } " / " (member.name) };
    let content = html! {
        (headline(status, detail).render(Some(breadcrumbs)))
        @if let Some(server) = server { (server_summary::card(clock, status, server, member)) }
        (verdict::problems_with_actions(&findings, Some(&member.name), &actions))
        @if permissions.dismiss && findings.iter().any(|finding| finding.code == FindingCode::MayRunTwice) {
            (dismiss_card(viewer, member))
        }
        @if may_confirm && !member.held { (confirmation_card(viewer, detail)) }
        @if !permissions.confirm_off && may_be_confirmed(member) && !member.held {
            section #confirm.card {
                h2 { "Call an administrator" }
                p { "Your account may not confirm that " (member.name) " is off." }
            }
        }
        @if permissions.end_boot && member.condition.may_be_booting { (end_boot_card(viewer, member)) }
        @if has_failed(status, member) { (failure_timeline::card(clock, status, detail, page.incidents, true)) }
        @if findings.iter().all(|finding| finding.code != FindingCode::MayRunTwice) { (verdict::away(status.product, server.into_iter(), true)) }
        @if member.has_work_lock() { (planned_work_card(viewer, status, detail, &permissions.holds)) }
        (instances::card(status, page.instances, &member.name))
        @if let Some((server, node)) = server.zip(member.node_uuid.as_ref()).filter(|_| detail.leader.sees_members()) {
            (server_summary::health_card(viewer, server, node, page.holds, &permissions.holds))
        }
        (verdict::notes(&findings, Some(&member.name)))
        @if may_confirm && member.held { (failed_work_card(viewer, detail)) }
        div.columns {
            (server_decision::card(clock, detail))
            (bmc_card(viewer, detail, permissions.trust))
        }
        (network_lease::card(member, server))
        (incidents::card(clock, &member.name, page.incidents))
        (state_timeline::card(&detail.leader, page.past_states, page.span))
        @if !member.has_work_lock() { (planned_work_card(viewer, status, detail, &permissions.holds)) }
        @if !detail.records.is_empty() {
            section #records.card {
                @let others = Way::ALL.iter().filter(|way| way.provider().is_some());
                @let ways = others.filter(|way| detail.records.iter().any(|it| it.way() == **way));
                h2 { "Earlier and current power-offs" @for way in ways { " and " (way.noun()) "s" } }
                (failure_timeline::records(clock, &detail.records))
            }
        }
        section #more.card {
            h2 { "More" }
            ul.links {
                @if let Some(uuid) = &detail.node_uuid { li { a href=(node_url(uuid)) { "Its holds, and their history" } } }
                @if viewer.sections.contains(&Section::Audit) {
                    li { a href={ (Section::Audit.url()) "?member=" (url_encode(&member.name)) } { "Its full history" } }
                }
            }
        }
    };
    viewer.page(Some(Section::Servers), &member.name, &content)
}

fn headline(status: &Status, detail: &MemberDetail) -> Headline {
    let member = &detail.member;
    let name = &member.name;
    if !detail.leader.current {
        let title = format!("{name} is in an unknown state: no worker is monitoring the servers.");
        return Headline::new(Tone::Wrong, title).with_detail(detail.leader.sentence.as_str());
    }
    let (tone, _) = member_state::tone_and_label(status, member);
    let server = status.server(name);
    let state = member.condition.state;
    let sentence = server.map(|server| server.sentence.clone()).filter(|sentence| !sentence.is_empty());
    let title = sentence.unwrap_or_else(|| format!("{name} is {}.", state.label()));
    let is_urgent = status.findings_about(name).any(Finding::is_urgent);
    let headline = match state {
        _ if is_urgent => Headline::new(Tone::Wrong, format!("{title} Action required.")),
        ServerState::Online if server.is_some_and(|server| server.protected) => {
            Headline::new(tone, format!("{name} is online and protected."))
        }
        ServerState::Online => Headline::new(Tone::Wait, format!("{name} is online, but not protected.")),
        _ => Headline::new(tone, title),
    };
    // The finding about a failure has the same explanation.
    let has_finding = status.findings_about(name).any(|it| it.code == member.condition.code);
    let is_plain = matches!(state, ServerState::Online | ServerState::Fenced | ServerState::NotAMember)
        || (is_alive(member) && !is_only_shutting_down(member));
    if has_finding || is_plain { headline } else { headline.with_detail(member_state::explanation(member)) }
}

/// Whether the server's instances can restart only after an operator confirms that the server is off.
pub(crate) fn may_be_confirmed(member: &Member) -> bool {
    let no_power_off_pending =
        matches!(member.condition.state, ServerState::NotFenced | ServerState::OfflineLocked)
            || (member.condition.state.is_silent() && !member.condition.will_be_switched_off);
    no_power_off_pending && !member.online && !member.fenced && !is_alive(member)
}

/// Renders the card in which the user confirms that a failed server is off.
fn confirmation_card(viewer: &Viewer, detail: &MemberDetail) -> Markup {
    let is_refused = viewer.refused_form(FormAction::ConfirmOff, None).is_some();
    html! {
        section #confirm.card.grave data-keep[is_refused] {
            h2 { "If you know that " (detail.member.name) " is off" }
            (confirmation(viewer, detail))
        }
    }
}

/// Folds the confirmation away for a locked server, which is expected to be silent.
fn failed_work_card(viewer: &Viewer, detail: &MemberDetail) -> Markup {
    let is_refused = viewer.refused_form(FormAction::ConfirmOff, None).is_some();
    html! {
        section #confirm.card {
            details #stays-off open[is_refused] data-keep[is_refused] {
                summary { "It does not come back, and its instances are needed" }
                (confirmation(viewer, detail))
            }
        }
    }
}

/// Renders the button that opens the confirmation in a dialog. After a refusal, the form is shown inline instead.
fn confirmation(viewer: &Viewer, detail: &MemberDetail) -> Markup {
    let member = &detail.member;
    let name = &member.name;
    html! {
        p {
            "You pulled its power cables, or you see that it has no power."
            @if member.instances.restart > 0 { " Then its instances can fail over." }
            @if detail.leader.dry_run == Some(true) { " Nothing restarts before the dry run ends." }
        }
        @if viewer.refused_form(FormAction::ConfirmOff, None).is_some() {
            (confirmation_form(viewer, member))
        } @else {
            button.grave type="button" popovertarget="confirm-dialog" { (name) " is off…" }
            div #confirm-dialog.dialog popover role="dialog" aria-labelledby="confirm-title" {
                h2 #confirm-title { "Confirm that " (name) " is off" }
                (confirmation_form(viewer, member))
            }
        }
    }
}

fn confirmation_form(viewer: &Viewer, member: &Member) -> Markup {
    let name = &member.name;
    let refused = viewer.refused_form(FormAction::ConfirmOff, None);
    let power = member.power.as_ref().filter(|power| power.state.is_running());
    let (restart, danger) = match member.instances.restart {
        1 => ("Its instance can then fail over.".to_owned(), "it runs twice, and its"),
        number => {
            (format!("Its {} can then fail over.", count(number, "instance")), "they run twice, and their")
        }
    };
    html! {
        p {
            @if member.instances.restart == 0 {
                "None of its instances fails over."
            } @else {
                (restart) " If " (name) " still runs, " (danger) " " b { "data can be destroyed" } "."
            }
            " This powers nothing off."
        }
        form.stack method="post" {
            input type="hidden" name="incarnation" value=(member.incarnation);
            (viewer.page_id_field())
            (text_field(refused, "member", "Type the name of the server", name))
            (text_field(refused, "reason", "How do you know that it is off?", "both power cables pulled, rack 4"))
            div #bmc-reading data-live {
                @if let Some(power) = power {
                    p { (badge(Tone::Wrong, "Its BMC reads On")) span.quiet { " " (viewer.clock().age_secs(power.age_secs)) " ago" } }
                }
            }
            @if power.is_some() || refused.is_some() {
                label.tick {
                    input type="checkbox" name="although_it_reads_on" value="true" required[power.is_some()];
                    "Its BMC says that it runs, but I see that it is off."
                }
            }
            div.actions {
                (submit(FormAction::ConfirmOff, "grave", &format!("{name} is off")))
                @if refused.is_none() {
                    button type="button" popovertarget="confirm-dialog" popovertargetaction="hide" { "Cancel" }
                }
            }
        }
    }
}

/// Renders the form for dismissing the warning that instances may run twice.
fn dismiss_card(viewer: &Viewer, member: &Member) -> Markup {
    let refused = viewer.refused_form(FormAction::Dismiss, None);
    html! {
        section.card {
            details #dismiss open[refused.is_some()] data-keep[refused.is_some()] {
                summary { "Dismiss the warning" }
                p {
                    "Check the processes on " (member.name) " itself: Incus does not list a copy that was left behind. "
                    "The warning ends by itself when the server reboots."
                }
                form.row method="post" {
                    (version_field(member)) (viewer.page_id_field())
                    (text_field(refused, "reason", "How do you know?", "its processes include no moved instance"))
                    (submit(FormAction::Dismiss, "", "Dismiss the warning"))
                }
            }
        }
    }
}

/// Renders the form for confirming that a server is hung rather than booting.
fn end_boot_card(viewer: &Viewer, member: &Member) -> Markup {
    let refused = viewer.refused_form(FormAction::EndBoot, None);
    html! {
        section #boot.card {
            details #end-boot open[refused.is_some()] data-keep[refused.is_some()] {
                summary { "It hangs and does not boot" }
                p { "Then " (member.name) " counts as failed. It can be " (fencing_verb(member)) ", so that its instances can fail over." }
                form.row method="post" {
                    (version_field(member)) (viewer.page_id_field())
                    (text_field(refused, "reason", "How do you know?", "its console shows a firmware error"))
                    (submit(FormAction::EndBoot, "", "It does not boot"))
                }
            }
        }
    }
}

/// Renders the "Planned work" section: the server's power locks, and forms to add or release one.
fn planned_work_card(
    viewer: &Viewer,
    status: &Status,
    detail: &MemberDetail,
    permissions: &HoldPermissions,
) -> Markup {
    let (clock, member) = (viewer.clock(), &detail.member);
    // Each person has a lock of their own.
    let may_begin = member.work_locks().all(|lock| !lock.belongs_to(&viewer.name))
        && permissions.add.contains(&POWER_LOCK)
        && member.condition.state != ServerState::NotAMember;
    html! {
        @if member.has_work_lock() || may_begin {
            section #work.card {
                h2 { @if has_failed(status, member) { "Power lock" } @else { "Planned maintenance" } }
                @for lock in member.work_locks() {
                    @let PowerLock { entry_uuid, reason, asserted_at, until, overdue, .. } = lock;
                    div.lock id=(format!("lock-{entry_uuid}")) {
                        p {
                            (badge(if *overdue { Tone::Wrong } else { Tone::Wait }, if *overdue { "Overdue" } else { "Power lock" }))
                            " by " b { (user_text(user_name(lock.author()))) } " for " (clock.age(asserted_at))
                            @if let Some(reason) = reason { ": " (user_text(reason)) }
                            @if let Some(until) = until { ", planned until " (clock.time_of_day(until)) }
                        }
                        @if permissions.may_release(entry_uuid) { (end_work_form(viewer, member, lock)) }
                    }
                }
                @if member.has_work_lock() {
                    (work_safety(status, detail))
                    p #locked.quiet { (lock_text::effect(member)) }
                    (network_lease::work_advice(status, member))
                }
                @if may_begin { (start_work_form(viewer, status, detail)) }
            }
        }
    }
}

/// Renders the result of the safety check. The card itself shows the server's locks, and the page its failure.
fn work_safety(status: &Status, detail: &MemberDetail) -> Markup {
    let Some(safety) = detail.work_safety.as_ref().filter(|_| !has_failed(status, &detail.member)) else {
        return html! {};
    };
    let is_shown = |it: &&Objection| it.code != ObjectionCode::OtherLock && it.code != ObjectionCode::Failed;
    html! {
        div #work-safety data-live {
            @for objection in safety.objections.iter().filter(is_shown) {
                p { (badge(Tone::Wrong, "Warning")) " " (prose(&objection.sentence)) }
            }
            @if safety.is_safe && is_alive(&detail.member) { p { "No other server is out of service, and no quorum depends on this one." } }
            @for note in &safety.notes { p.quiet { (prose(note)) } }
        }
    }
}

fn start_work_form(viewer: &Viewer, status: &Status, detail: &MemberDetail) -> Markup {
    let member = &detail.member;
    let refused = viewer.refused_form(FormAction::StartWork, None);
    let hours = refused.map_or("", |form| form.get("hours"));
    let has_objections =
        !member.has_failed() && detail.work_safety.as_ref().is_some_and(|safety| !safety.is_safe);
    html! {
        details #begin-work open[refused.is_some()] data-keep[refused.is_some()] {
            summary { "Begin work on " (member.name) }
            @if member.has_work_lock() {
                p { "You get a lock of your own, which stays when the others end their work. Agree with them before \
                     you change its power state." }
            } @else {
                (work_safety(status, detail))
                p { "Apelora does not power it off before you end the work." }
            }
            @if member.network_lease.is_some() {
                p { "Before you unplug it, wait until this page says that you may pull its cables." }
            }
            @if is_alive(member) {
                p.quiet {
                    "Unless a clean shutdown evacuates it, its instances stop with the server, and can fail over once it is fenced. "
                    "This command first moves away those that can move: "
                    code { "apelora member work start " (shell_quote(&member.name)) " --reason WHY --evacuate" }
                }
            } @else if !member.has_work_lock() {
                p.quiet { (lock_text::effect(member)) }
            }
            form.row method="post" {
                (viewer.page_id_field())
                (text_field(refused, "reason", "What work are you doing?", "new disk, HW-3801"))
                label { "Planned for"
                    select name="hours" {
                        option value="" { "no fixed time" }
                        @for choice in WORK_HOURS {
                            option value=(choice) selected[hours == choice.to_string()] { (count(usize::from(choice), "hour")) }
                        }
                    }
                }
                @if refused.is_some() && has_objections {
                    label.tick {
                        input type="checkbox" name="despite" value="true" required;
                        "Begin although it is not safe."
                    }
                }
                (submit(FormAction::StartWork, "main", "Begin"))
            }
        }
    }
}

/// Whether Apelora would switch `member` off as soon as one of its power locks is released.
fn is_switched_off_on_release(member: &Member) -> bool {
    member.needs_its_lock() && member.work_locks().count() <= 1
}

fn end_work_form(viewer: &Viewer, member: &Member, lock: &PowerLock) -> Markup {
    if lock.evacuated {
        return html! {
            p { "It was evacuated for this work. This command ends the work and restores it:" }
            pre { code { "apelora member work stop " (shell_quote(&member.name)) } }
        };
    }
    if member.condition.may_be_booting && is_switched_off_on_release(member) {
        return html! { p { "It may be booting. Wait until it is online, and then end the work." } };
    }
    let refused = viewer.refused_form(FormAction::EndWork, Some(&lock.entry_uuid));
    let is_foreign = !lock.belongs_to(&viewer.name);
    let would_switch_off = is_switched_off_on_release(member);
    let form = html! {
        form.stack method="post" {
            input type="hidden" name="hold" value=(lock.entry_uuid);
            (version_field(lock)) (viewer.page_id_field())
            @if is_foreign {
                p { (user_text(user_name(lock.author()))) " may be working there." }
                (text_field(refused, "note", "How do you know that it is safe?", ""))
            }
            @if would_switch_off {
                @let is_blocked = member.network_lease.is_none() && member.check.as_ref().is_some_and(|check| !check.good);
                @let when = match (member.is_shutting_down(), is_blocked) {
                    (true, _) => "when its boot time has passed",
                    (false, true) => "as soon as that works again, even while the server boots",
                    (false, false) => "at once, even while it boots",
                };
                p {
                    (member.name) " does not answer. Without the lock it can be " (fencing_verb(member)) " " (when) "."
                }
                label.tick {
                    input type="checkbox" name="switch_off" value="true" required;
                    "It has failed and nobody works on it: it may be " (fencing_verb(member)) "."
                }
            }
            div.actions { (submit(FormAction::EndWork, "", "End the work")) }
        }
    };
    html! {
        @if is_foreign || would_switch_off {
            details id=(format!("end-{}", lock.entry_uuid)) open[refused.is_some()] data-keep[refused.is_some()] {
                summary { "End the work" }
                (form)
            }
        } @else { (form) }
    }
}

fn bmc_card(viewer: &Viewer, detail: &MemberDetail, may_trust: bool) -> Markup {
    let clock = viewer.clock();
    let member = &detail.member;
    let refused = viewer.refused_form(FormAction::Trust, None);
    let Some(entry) = &detail.mapped else {
        return html! {
            section #bmc.card {
                h2 { "BMC" }
                p { "The BMC map does not name one, so this server is never powered off." }
            }
        };
    };
    html! {
        section #bmc.card {
            h2 { "BMC" }
            dl.facts {
                dt { "Address" } dd {
                    (protocol_name(entry.provider.as_str())) " · " span.long { (entry.target) }
                    @if let Some(url) = failure_actions::bmc_url(entry) { " " a href=(url) rel="noreferrer" { "Open" } }
                }
                dt { "Hardware" } dd { @match &entry.uuid { Some(uuid) => code.long { (uuid) }, None => "not known" } }
                dt { "Power" } dd {
                    @match &member.power {
                        Some(power) if !is_reading_current(member, power.age_secs) => (old_reading(clock, &power.state.to_string(), power.age_secs)),
                        Some(power) => { (power_badge(power.state)) span.quiet { " read " (clock.age_secs(power.age_secs)) " ago" } }
                        None => span.quiet { @if member.check.is_some() { "not known" } @else { "not read yet" } },
                    }
                }
                dt { "Last check" } dd {
                    @match &member.check {
                        Some(check) if check.good && !is_reading_current(member, check.age_secs) => (old_reading(clock, "good", check.age_secs)),
                        Some(check) => {
                            @match &check.reason {
                                None => (badge(Tone::Fine, "good")),
                                Some(reason) => { (badge(Tone::Wrong, "failed")) " " (prose(reason.sentence.as_deref().unwrap_or(&check.detail))) }
                            }
                            span.quiet { " " (clock.age_secs(check.age_secs)) " ago" }
                        }
                        None => span.quiet { "none yet" },
                    }
                }
                @if !entry.secrets.is_empty() {
                    dt { "Secrets" } dd { @for secret in &entry.secrets { code.long { (secret) } " " } }
                }
            }
            @if member.distrusted {
                p { (badge(Tone::Wrong, "Not trusted")) " It contradicted what the cluster saw, so it may belong to another server. Correct its cables or its entry in the BMC map." }
                @if may_trust {
                    details #trust open[refused.is_some()] data-keep[refused.is_some()] {
                        summary { "It is corrected" }
                        form.stack method="post" {
                            (viewer.page_id_field())
                            (text_field(refused, "reason", "What was wrong?", "two cables were swapped"))
                            div.actions { (submit(FormAction::Trust, "", "Trust it again")) }
                        }
                    }
                }
            }
        }
    }
}

fn power_badge(power: PowerState) -> Markup {
    let tone = match power {
        PowerState::On => Tone::Fine,
        PowerState::Off => Tone::Off,
        _ => Tone::Wait,
    };
    badge(tone, power.as_str())
}
