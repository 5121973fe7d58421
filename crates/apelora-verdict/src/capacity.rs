//! Describes the servers' memory, and how much of it the restart plans leave.

use std::collections::BTreeMap;

use apelora_api::{self as api, PlannedRestart, ServerMemory, format_memory};
use apelora_fencing::MemberName;
use apelora_fencing::restart_plan::{Capacity, Instance, PlanKind, Request, StayReason, Targets};

use crate::facts::{Facts, Server};
use crate::instances::{Placed, place};

type Inventory<'a> = BTreeMap<(&'a str, &'a str), &'a Instance>;

/// What limits the growth of the cluster.
enum Headroom<'a> {
    /// These bytes on every server, and then the instances of this member lack room.
    Left(u64, &'a MemberName),
    /// The instances of this member lack room.
    Short(&'a MemberName),
    Unlimited,
    Unknown,
}

/// Describes the memory in the leader's `reading`. `inventory` has the stored settings of all instances.
pub fn capacity(facts: &Facts<'_>, reading: Option<&Capacity>, inventory: &[&Instance]) -> api::Capacity {
    let reading = reading.filter(|_| facts.watch.usable().is_ok());
    let settings: Inventory<'_> = inventory.iter().map(|it| ((&*it.project, &*it.name), *it)).collect();
    let placed = place(&facts.servers);
    let servers = facts.members().map(|server| {
        let own = placed.iter().filter(|instance| instance.member == server.name && server.runs());
        let restarts = own.filter_map(|instance| planned_restart(instance, &settings)).collect();
        ServerMemory { restarts, ..memory(server, reading) }
    });
    let headroom = reading.map_or(Headroom::Unknown, |reading| headroom(facts, reading, &placed, inventory));
    let (title, sentence) = match headroom {
        Headroom::Left(0, member) => (
            "No room is left.".to_owned(),
            format!("If the servers use any more memory, a virtual machine of {member} may find no room after its failure."),
        ),
        Headroom::Left(bytes, member) => (
            format!("Restarts fit until each server uses about {} more.", format_memory(bytes)),
            format!("Beyond that, a virtual machine of {member} would find no room after its failure."),
        ),
        Headroom::Short(member) => (
            format!("The instances of {member} do not fit on the other servers."),
            format!("{member} is not protected until the others have more free memory, or it runs less."),
        ),
        Headroom::Unlimited => (
            "Memory does not limit any restart.".to_owned(),
            "Only a virtual machine that can move needs free memory. A container starts even on a full server.".to_owned(),
        ),
        Headroom::Unknown => (
            "The room that is left is not known.".to_owned(),
            "The leader has not reported the memory of every server that can take instances.".to_owned(),
        ),
    };
    let (headroom_bytes, tightest) = match headroom {
        Headroom::Left(bytes, member) => (Some(bytes), Some(member.to_string())),
        Headroom::Short(member) => (Some(0), Some(member.to_string())),
        Headroom::Unlimited | Headroom::Unknown => (None, None),
    };
    let is_short = matches!(headroom, Headroom::Short(_));
    let servers = servers.collect();
    api::Capacity { current: reading.is_some(), headroom_bytes, tightest, is_short, title, sentence, servers }
}

fn memory(server: &Server<'_>, reading: Option<&Capacity>) -> ServerMemory {
    let own = reading.and_then(|reading| reading.members.iter().find(|own| own.member == *server.name));
    let total = reading.and_then(|reading| reading.total_memory.get(server.name));
    let known = total.zip(own.and_then(|own| own.free)).filter(|_| server.runs());
    let cause = match known {
        Some(_) => None,
        None if reading.is_none() => Some("not read"),
        None if server.is_evacuated() => Some("evacuated"),
        None if !server.runs() => Some("does not run"),
        None if own.is_some_and(|own| own.in_maintenance) => Some("in maintenance"),
        None => Some("not read"),
    };
    ServerMemory {
        name: server.name.to_string(),
        total_bytes: known.map(|(total, _)| *total),
        used_bytes: known.map(|(total, free)| total.saturating_sub(free.ordinary)),
        unknown_because: cause.map(str::to_owned),
        restarts: Vec::new(),
    }
}

/// Returns the leader's plan for an instance, unless that leaves it stopped.
fn planned_restart(instance: &Placed<'_>, settings: &Inventory<'_>) -> Option<PlannedRestart> {
    let status = instance.status;
    let bytes = settings.get(&(&*status.project, &*status.name)).map_or(0, |it| it.booked_memory());
    (status.plan == PlanKind::Restart || instance.stay_reason().is_some()).then(|| PlannedRestart {
        instance: instance.label(),
        target: status.target.as_ref().map(ToString::to_string),
        bytes,
        sentence: status.sentence.clone(),
    })
}

fn headroom<'a>(
    facts: &Facts<'a>,
    reading: &Capacity,
    placed: &[Placed<'a>],
    inventory: &[&Instance],
) -> Headroom<'a> {
    if let Some(instance) = placed.iter().find(|instance| instance.stay_reason() == Some(StayReason::NoRoom))
    {
        return Headroom::Short(instance.member);
    }
    let mut instances: BTreeMap<&MemberName, Vec<Request<'_>>> =
        facts.members().filter(|server| server.runs()).map(|server| (server.name, Vec::new())).collect();
    for instance in inventory {
        instances.get_mut(&instance.member).into_iter().for_each(|own| own.push(Request::from(*instance)));
    }
    let targets =
        reading.members.iter().filter(|it| instances.contains_key(&it.member) && !it.in_maintenance);
    let Some(free) = targets.map(|it| Some(it.free?.ordinary)).collect::<Option<Vec<_>>>() else {
        return Headroom::Unknown;
    };
    // Each server is first tried at the lowest result so far, so few need a search.
    let mut limit = free.into_iter().max().unwrap_or_default();
    let mut tightest = None;
    for server in facts.members().filter(|server| server.runs()) {
        let targets = Targets::new(reading, |member| {
            instances.get(member).filter(|_| member != server.name).map(Vec::len)
        });
        if let Some(bytes) = targets.headroom(&instances[server.name], limit).filter(|_| limit > 0) {
            (limit, tightest) = (bytes, Some(server.name));
        }
    }
    tightest.map_or(Headroom::Unlimited, |member| Headroom::Left(limit, member))
}
