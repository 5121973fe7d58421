//! Findings that do not depend on a failure: instances that cannot move, nodes, hardware health and messages.

use std::collections::BTreeSet;
use std::net::IpAddr;

use apelora_api::{Activity, Finding, FindingCode as Code};
use apelora_fencing::restart_plan::Health;
use apelora_status::Product;
use apelora_status::condition::ServerState;
use apelora_status::forecast::Gap;
use apelora_status::foreign_text::{quotable, shell_quote};
use apelora_status::product::{OLD_LXD_LIMITS, return_by_hand};
use apelora_status::text::Describe;

use crate::facts::{CurrentPass, Facts, Server};
use crate::findings::{Draft, finding};
use crate::instances::{Placed, Placements};
use crate::text::Names;
use crate::valves;

/// Returns notes, which leave a protected cluster protected.
pub(crate) fn about_cluster(
    facts: &Facts<'_>,
    leading: &CurrentPass<'_>,
    placed: &Placements<'_>,
) -> Vec<Finding> {
    let is_mapped =
        |server: &&Server<'_>| leading.map.members.iter().any(|entry| entry.member == *server.name);
    let others = facts.servers.iter().filter(|server| server.state() == ServerState::NotAMember);
    let notes = facts
        .members()
        .filter_map(health)
        .chain(others.filter(is_mapped).map(|server| unknown_map_entry(server, facts)));
    recent_outage(facts)
        .into_iter()
        .chain(notes)
        .chain(facts.members().filter_map(|server| instances_away(server, leading.product)))
        .chain(unbound(facts))
        .chain(gaps(facts, leading.product))
        .chain(unknown_database(leading))
        .chain(storage_leases(leading))
        .chain(valves::single_network(facts))
        .chain(immovable(facts, leading, placed))
        .chain(left_stopped(placed, Activity::Running))
        .chain(left_stopped(placed, Activity::Stopped))
        .map(Finding::from)
        .collect()
}

pub(crate) fn about_messages(facts: &Facts<'_>, occasion: &str) -> Option<Finding> {
    if !facts.has_targets {
        let sentence =
            format!("No notification target is configured, so nobody is notified when {occasion}.");
        let note = finding(Code::NoMessageTarget, sentence);
        return Some(note.with_command("apelora notify add --help").into());
    }
    (!facts.failing_targets.is_empty()).then(|| {
        let sentence = format!(
            "Notifications are not being delivered: {}.",
            quotable(facts.failing_targets.join("; ").trim_end_matches('.'))
        );
        let draft = finding(Code::TargetFailing, sentence).needing_person();
        draft.with_command("apelora notify list").into()
    })
}

fn recent_outage(facts: &Facts<'_>) -> Option<Draft> {
    let outage = facts.recent_outage?;
    let sentence = format!(
        "{} Check the applications in the instances: they may have timed out or failed to start.",
        outage.sentence(outage.until?)
    );
    Some(finding(Code::RecentOutage, sentence).with_command("apelora incident show @cluster"))
}

/// Names the instances that can return to a server that is back. After a week, that counts as intended.
fn instances_away(server: &Server<'_>, product: Product) -> Option<Draft> {
    let away = server.away().filter(|away| away.is_recent && server.double_run.is_none())?;
    let names: Names = away.names.iter().filter(|name| !away.staying.contains(name)).collect();
    if names.is_empty() {
        return None;
    }
    let member = server.name;
    let (remedy, command) = match product {
        Product::OldLxd => (format!(" To return one, {}.", return_by_hand(member.as_str())), None),
        _ if server.is_in_maintenance => {
            (" No failback is possible while it is in maintenance.".to_owned(), None)
        }
        _ => (String::new(), Some(format!("apelora member move-back {}", shell_quote(member)))),
    };
    let sentence = format!("{member} is back, and {names} {} still on other servers.{remedy}", names.is());
    let note = finding(Code::InstancesAway, sentence).about_member(member);
    Some(note.with_any_command(command))
}

fn health(server: &Server<'_>) -> Option<Draft> {
    let word = server.status?.health.filter(|health| *health != Health::Ok)?.redfish_name();
    let node = server.node.filter(|_| !server.is_in_maintenance);
    let offer =
        if node.is_some() { " Check the BMC's log. If hardware has failed, place a hold." } else { "" };
    let sentence = format!(
        "The BMC of {} reports the health {word}, so the server is the last choice for restarts.{offer}",
        server.name
    );
    let command = node.map(|node| {
        format!("apelora node maintenance add {} --type hardware_failure --reason \"The BMC reports the health {word}\"", shell_quote(node))
    });
    Some(finding(Code::Health, sentence).about_member(server.name).with_any_command(command))
}

/// Says what members do not tell about themselves, and which safeguard that costs.
fn gaps(facts: &Facts<'_>, product: Product) -> Vec<Draft> {
    let client = product.command();
    let describe = |gap: Gap| {
        if gap == Gap::Uptime && product == Product::OldLxd {
            return Some(finding(Code::UptimeUnreadable, OLD_LXD_LIMITS.to_owned()));
        }
        let has_gap = |server: &&Server<'_>| {
            let forecast = server.status.and_then(|status| status.forecast.as_ref());
            forecast.is_some_and(|forecast| forecast.gaps.contains(&gap))
        };
        let names: Names = facts.members().filter(has_gap).map(|server| server.name).collect();
        if names.is_empty() {
            return None;
        }
        let report = names.pick("reports", "report");
        let cause = match gap {
            Gap::UuidMissing => format!("{names} {report} no hardware UUID"),
            Gap::UuidRefused => {
                format!("{} does not let the worker read the hardware UUID of {names}", product.name())
            }
            Gap::UuidCloned => format!("{names} {report} a hardware UUID that another server reports too"),
            Gap::UuidUnreadable => format!("The hardware UUID of {names} cannot be read"),
            Gap::Uptime => {
                let sentence = format!(
                    "The uptime of {names} cannot be read, so a reboot goes unnoticed: a shutdown lock lasts its full \
                     time, and after a failover you must check whether instances run twice."
                );
                let command = format!("{client} cluster info {}", shell_quote(names.first()));
                return Some(finding(Code::UptimeUnreadable, sentence).about(&names).with_command(command));
            }
            Gap::Memory => {
                let sentence = format!(
                    "The free memory of {names} cannot be read, so restart plans assume that there is room, and a \
                     virtual machine may fail to start there."
                );
                let command = format!("{client} info --resources --target {}", shell_quote(names.first()));
                return Some(finding(Code::MemoryUnreadable, sentence).about(&names).with_command(command));
            }
        };
        let sentence = format!(
            "{cause}, so swapped entries in the BMC map would go unnoticed, and the wrong server would be powered off."
        );
        let note = finding(Code::UuidUnverified, sentence).about(&names);
        Some(note.with_command("apelora bmc check"))
    };
    let all =
        [Gap::UuidMissing, Gap::UuidRefused, Gap::UuidCloned, Gap::UuidUnreadable, Gap::Uptime, Gap::Memory];
    all.into_iter().filter_map(describe).collect()
}

/// Describes an entry of the BMC map that names no member.
fn unknown_map_entry(server: &Server<'_>, facts: &Facts<'_>) -> Draft {
    let name = server.name;
    let short = |name: &str| name.trim().split('.').next().unwrap_or_default().to_lowercase();
    let similar = facts.members().find(|member| short(member.name.as_str()) == short(name.as_str()));
    let remedy = match facts.shared {
        Some(_) => "If it was renamed, run `apelora host rename`. Otherwise correct or remove the entry.",
        None => "Correct or remove the entry.",
    };
    let advice =
        similar.map_or(remedy.to_owned(), |member| format!("The cluster spells it {}.", member.name));
    let sentence = format!("The BMC map names {name}, which is not a member of the cluster. {advice}");
    finding(Code::NotAMember, sentence).with_command("apelora bmc check")
}

/// Says what is assumed about a database server that is known only by an address of no member.
fn unknown_database(leading: &CurrentPass<'_>) -> Option<Draft> {
    let leader =
        leading.worker.filter(|leader| !leader.is_database_attested && leader.database != leader.host)?;
    let address: IpAddr = leader.database.name.parse().ok()?;
    leader.database.member.is_none().then(|| {
        let sentence = format!(
            "Apelora's database is at {address}, which is taken to be outside the cluster. If a member or an instance \
             has that address, name it in APELORA_DATABASE_RUNS_ON. Only if none has, set APELORA_DATABASE_RUNS_ON=none."
        );
        finding(Code::DatabaseHostUnknown, sentence)
    })
}

fn storage_leases(leading: &CurrentPass<'_>) -> Option<Draft> {
    (!leading.lease_problems.is_empty()).then(|| {
        let note = finding(
            Code::StorageLeases,
            Vec::from_iter(leading.lease_problems.iter().map(Describe::describe)).join(" "),
        );
        note.with_command("apelora lease check")
    })
}

fn unbound(facts: &Facts<'_>) -> Option<Draft> {
    let names: Names =
        facts.members().filter(|server| server.node.is_none()).map(|server| server.name).collect();
    (!names.is_empty()).then(|| {
        let sentence = format!(
            "{names} {} bound to no node, so planned maintenance cannot lock {} power. The worker creates missing \
             nodes, except in Ironic's database. There, name each node in the BMC map, as \"node\": \"UUID\".",
            names.is(),
            names.pick("its", "their")
        );
        let command = format!("apelora member show {}", shell_quote(names.first()));
        finding(Code::NoNode, sentence).about(&names).with_command(command)
    })
}

/// Names the instances that a failure would leave down. Those that are down already, that only a NIC ties, or
/// whose server would restart nothing have their own findings.
fn immovable(facts: &Facts<'_>, leading: &CurrentPass<'_>, placed: &Placements<'_>) -> Option<Draft> {
    let runs = |instance: &&Placed<'_>| {
        facts.members().any(|server| server.name == instance.member && server.runs())
    };
    let stuck = placed.iter().filter(|instance| instance.is_immovable()).filter(runs);
    let stuck = stuck.filter(|instance| crate::layout::tie_of(leading.layout, instance).is_none());
    let all_immovable =
        |server: &Server<'_>| crate::layout::all_immovable(leading.layout, server.name, placed);
    let named: BTreeSet<_> = facts.members().filter_map(all_immovable).flat_map(|names| names.0).collect();
    let stuck = stuck.filter(|instance| !named.contains(&instance.label()));
    let names: Names =
        stuck.map(|instance| format!("{} (on {})", instance.label(), instance.member)).collect();
    (!names.is_empty()).then(|| {
        let (is, its) = (names.is(), names.pick("its", "their"));
        let sentence = format!("{names} cannot move, and {is} down whenever {its} server is.");
        finding(Code::Immovable, sentence).with_command("apelora instance list")
    })
}

/// Names the instances with `activity` whose settings leave them stopped after a failure.
fn left_stopped(placed: &Placements<'_>, activity: Activity) -> Option<Draft> {
    let all = placed.iter().filter(|it| it.status.is_left_stopped && it.status.is(activity));
    let names: Names = all.map(|instance| format!("{} (on {})", instance.label(), instance.member)).collect();
    (!names.is_empty()).then(|| {
        let fate = match activity {
            Activity::Running => "would stay stopped after a failure".to_owned(),
            _ => format!("ran until a failure or a reboot, and {} left stopped", names.is()),
        };
        let its = names.pick("its", "their");
        let sentence = format!("{names} {fate}, because {its} settings forbid an automatic start.");
        finding(Code::LeftStopped, sentence).with_command("apelora instance list")
    })
}
