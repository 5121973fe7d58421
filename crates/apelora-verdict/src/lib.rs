//! The verdict on a cluster: whether anything is down, and whether it would survive the loss of any one server.
//!
//! [`verdict()`] is a pure function. It does not judge power-offs or restarts itself: the leader publishes what
//! its guards and its restart plan say about each member ([`apelora_status::forecast`]). This crate adds what
//! the leader cannot know, such as who would lead next, and puts the result into words. Each finding has a row
//! in the table of [`apelora_api::FindingCode`].

mod bmc_maps;
mod brief;
mod capacity;
mod condition;
mod double_runs;
pub mod evacuation;
mod facts;
mod failures;
mod findings;
mod headline;
mod holds;
mod hosts;
mod instances;
mod layout;
mod missing_view;
pub mod move_back;
mod notes;
mod protection;
mod quorum;
mod snapshot;
mod succession;
mod summary;
mod text;
mod upkeep;
mod valves;
mod ways;
mod work_safety;

use apelora_api::{Activity, Brief, Instances, Level, PlacedInstance, ServerStatus, Status};
use apelora_fencing::MemberName;

pub use capacity::capacity;
pub use facts::{CurrentPass, Facts, LeaderView, Server};
pub use holds::verdict_on_holds;
pub use snapshot::{Snapshot, StoredCluster, secs};
pub use upkeep::backup_age;
pub use work_safety::{PlannedWork, Quorums, already_out_of_service};

use crate::instances::{Placed, Placements};
use crate::protection::{Cause, Protection};

/// Returns the verdict on the cluster.
pub fn verdict(facts: &Facts<'_>) -> Status {
    let placed = instances::place(&facts.servers);
    let mut findings = double_runs::findings(facts);
    let closed = if matches!(facts.watch, LeaderView::Current(_)) {
        valves::closed(facts, &placed)
    } else {
        Vec::new()
    };
    findings.extend(closed);
    let (causes, headline) = match facts.watch.usable() {
        Some(leading) => {
            let causes = protection::causes(facts, leading, &placed);
            findings.extend(failures::findings(facts, leading, &placed));
            findings.extend(protection::findings(facts, leading, &causes, &placed));
            findings.extend(layout::findings(facts, leading, &placed));
            findings.extend(valves::warnings(facts, leading));
            findings.extend(bmc_maps::findings(facts, leading));
            findings.extend(hosts::about_members(facts));
            findings.extend(notes::about_cluster(facts, leading, &placed));
            (Some(causes), None)
        }
        None => {
            let (headline, finding) = missing_view::describe(facts);
            findings.push(finding);
            (None, Some(headline))
        }
    };
    findings.extend(hosts::about_configuration(facts));
    findings.extend(upkeep::findings(facts));
    findings.extend(notes::about_messages(facts, "the status changes"));
    findings.sort_by_key(|finding| (std::cmp::Reverse(finding.level), !finding.needs_person));
    let servers: Vec<_> = facts
        .members()
        .map(|server| {
            let causes = causes.as_ref().and_then(|causes| causes.get(server.name));
            server_status(server, causes, &placed)
        })
        .collect();
    let level = findings.iter().map(|finding| finding.level).max().unwrap_or(Level::Protected);
    let mut status = Status {
        level,
        needs_person: findings.iter().any(|finding| finding.needs_person),
        headline: String::new(),
        brief: Brief::default(),
        summary: Some(summary::summarize(facts, &placed)),
        protected: servers.iter().filter(|server| server.protected).count(),
        servers,
        findings,
        instances: placed.len(),
        down: placed.iter().filter(|instance| instance.is_down()).map(Placed::label).collect(),
        holds: None,
        product: facts.product(),
    };
    let outlook = causes.and_then(|causes| headline::count_restarts(&causes, &placed));
    (status.headline, status.brief) = match headline {
        Some(headline) => {
            let headline = format!("{headline} {}", headline::call_to_action(&status));
            (headline.clone(), headline.into())
        }
        None => {
            let sentences = headline::compose(facts, &placed, &status, outlook.clone());
            (sentences.join(" "), brief::compose(facts, &placed, &status, &sentences, outlook))
        }
    };
    if let Some(danger) = double_runs::headline(facts) {
        status.brief.title.clone_from(&danger);
        status.brief.details = status.brief.details.take().map(|_| status.headline.clone());
        status.headline = format!("{danger} {}", status.headline);
    }
    status
}

/// Lists the instances of `member`, or all, with the members that they are on and would go to.
pub fn instances(facts: &Facts<'_>, member: Option<&MemberName>) -> Instances {
    let current = facts.watch.usable().is_some();
    let placed = instances::place(&facts.servers);
    let causes = facts.watch.usable().map(|leading| protection::causes(facts, leading, &placed));
    let describe = |instance: &Placed<'_>| {
        let protection = causes.as_ref().and_then(|causes| causes.get(instance.member));
        let causes = protection.map(|protection| &protection.causes);
        let is_recovered = protection.is_some_and(|protection| protection.covers(instance));
        let tie = facts.watch.usable().and_then(|leading| layout::tie_of(leading.layout, instance));
        let activity = instance.status.activity.filter(|_| current);
        let awaits_proof = matches!(causes.and_then(|all| all.first()), Some(Cause::Away(_)))
            && instance.status.step.is_none()
            && instance.status.target.is_some()
            && facts.members().any(|server| server.name == instance.member && !server.is_off());
        PlacedInstance {
            project: instance.status.project.clone(),
            name: instance.status.name.clone(),
            member: instance.member.to_string(),
            activity: activity.unwrap_or(Activity::Unknown),
            protected: is_recovered
                && instance.status.step.is_none()
                && instance.status.target.is_some()
                && !instance.status.is_left_stopped,
            left_stopped: instance.status.is_left_stopped,
            target: instance.status.target.as_ref().map(ToString::to_string),
            sentence: match causes
                .and_then(|all| all.first())
                .filter(|cause| !matches!(cause, Cause::Away(_)))
                .map(Cause::summary)
            {
                Some(cause)
                    if !is_recovered
                        && instance.status.step.is_none()
                        && instance.status.target.is_some() =>
                {
                    format!(
                        "{} But {} is not protected: {cause}.",
                        instance.status.sentence(),
                        instance.member
                    )
                }
                _ if awaits_proof => {
                    format!("{} But {} must be fenced first.", instance.status.sentence(), instance.member)
                }
                _ => tie.map_or_else(|| instance.status.sentence(), layout::instance_sentence),
            },
        }
    };
    Instances {
        current,
        instances: placed
            .iter()
            .filter(|it| member.is_none_or(|member| it.member == member))
            .map(describe)
            .collect(),
    }
}

/// `protection` is `None` if nobody watches the server.
fn server_status(
    server: &Server<'_>,
    protection: Option<&Protection>,
    placed: &Placements<'_>,
) -> ServerStatus {
    let causes = protection.map(|protection| protection.causes.as_slice());
    let proofs = protection.filter(|it| it.causes.is_empty()).into_iter().flat_map(|it| &it.proofs);
    let own = || placed.on(server.name);
    let why_unprotected =
        causes.map_or(Some("it is not monitored".to_owned()), |causes| causes.first().map(Cause::summary));
    ServerStatus {
        name: server.name.to_string(),
        code: server.condition.code().to_owned(),
        state: server.state(),
        sentence: server.condition.summary().sentence(server.name, false),
        protected: causes.is_some_and(<[Cause]>::is_empty),
        protected_by: proofs.copied().collect(),
        network_lease: server.network_lease.clone(),
        past_valve: own().filter(|instance| ways::is_past_valve(instance)).map(Placed::label).collect(),
        cut_off: server.is_cut_off(),
        away: server.away().map(|away| away.names.clone()).unwrap_or_default(),
        stays_away: server.away().map(|away| away.staying.clone()).unwrap_or_default(),
        why_unprotected,
        planned_work: server.is_in_planned_work(),
        instances: own().count(),
        immovable: own().filter(|instance| instance.is_immovable()).map(Placed::label).collect(),
        left_stopped: own().filter(|instance| instance.would_stay_stopped()).map(Placed::label).collect(),
        stalled: server.is_stalled(),
        health: server.status.and_then(|status| status.health),
    }
}

#[cfg(test)]
mod tests;
