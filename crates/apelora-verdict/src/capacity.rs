//! Says whether one more failure would be handled, and how much memory the restart plans leave.

use std::collections::BTreeMap;

use apelora_api as api;
use apelora_api::{Level, PlannedRestart, ServerMemory, Status, format_memory};
use apelora_fencing::MemberName;
use apelora_fencing::restart_plan::{Capacity, Instance, Request, StayReason, Targets};
use apelora_status::instance::PlanKind;

use crate::facts::{Facts, Server};
use crate::instances::{Placed, place};
use crate::text::{Names, group};

type Inventory<'a> = BTreeMap<(&'a str, &'a str), &'a Instance>;

/// Maximum number of causes that are named. The verdict has all of them.
const CAUSES_MAX: usize = 3;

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
pub fn capacity(
    facts: &Facts<'_>,
    status: &Status,
    reading: Option<&Capacity>,
    inventory: &[&Instance],
) -> api::Capacity {
    let is_watched = facts.watch.usable().is_some();
    let reading = reading.filter(|_| is_watched);
    let settings: Inventory<'_> = inventory.iter().map(|it| ((&*it.project, &*it.name), *it)).collect();
    let placed = place(&facts.servers);
    let describe = |server: &Server<'_>| {
        let own = placed.on(server.name).filter(|_| server.runs() && is_watched);
        let why_unprotected = status.server(server.name.as_str()).and_then(|it| it.why_unprotected.clone());
        ServerMemory {
            restarts: own.filter_map(|instance| planned_restart(instance, &settings)).collect(),
            why_unprotected,
            ..memory(server, reading)
        }
    };
    let servers: Vec<_> = facts.members().map(describe).collect();
    let headroom = reading.map_or(Headroom::Unknown, |reading| headroom(facts, reading, &placed, inventory));
    let (headroom_bytes, tightest) = match headroom {
        Headroom::Left(bytes, member) => (Some(bytes), Some(member.to_string())),
        Headroom::Short(member) => (Some(0), Some(member.to_string())),
        Headroom::Unlimited | Headroom::Unknown => (None, None),
    };
    let NextFailure { is_handled, title, details } = NextFailure::new(facts, status);
    api::Capacity {
        handles_failure: is_handled,
        current: reading.is_some(),
        headroom_bytes,
        tightest,
        is_short: matches!(headroom, Headroom::Short(_)),
        title,
        details,
        sentence: headroom.describe(&servers),
        servers,
    }
}

/// What the verdict says about the failure of any one running server.
struct NextFailure {
    is_handled: Option<bool>,
    title: String,
    details: Vec<String>,
}

impl NextFailure {
    fn new(facts: &Facts<'_>, status: &Status) -> Self {
        const NONE: &str = "No server is protected against one more failure.";
        let without_details = |is_handled, title: &str| Self {
            is_handled,
            title: title.to_owned(),
            details: vec![status.title().to_owned()],
        };
        if status.level == Level::Unknown {
            return without_details(None, "It is not known whether one more failure would be handled.");
        }
        let running = facts.members().filter(|server| server.runs());
        let running: Vec<_> = running.filter_map(|server| status.server(server.name.as_str())).collect();
        if facts.watch.usable().is_none() || running.is_empty() {
            return without_details(Some(false), NONE);
        }
        let unprotected: Names = running.iter().filter(|it| !it.protected).map(|it| &it.name).collect();
        let title = match unprotected.0.len() {
            0 => "One more failure would be handled.".to_owned(),
            all if all == running.len() => NONE.to_owned(),
            _ => format!("{unprotected} {} not protected against one more failure.", unprotected.is()),
        };
        let causes = group(running.iter().filter_map(|it| Some((it.why_unprotected.as_ref()?, &it.name))));
        let named = causes.iter().take(CAUSES_MAX).map(|(cause, members)| {
            format!("{members} {} not protected{} {cause}.", members.is(), members.pick(":", ". For each,"))
        });
        let mut details: Vec<_> = named.collect();
        let exceptions: Names =
            running.iter().filter(|it| it.protected).flat_map(|it| it.exceptions()).collect();
        if !exceptions.is_empty() {
            details.push(format!("{exceptions} would not restart on another server."));
        }
        Self { is_handled: Some(unprotected.is_empty()), title, details }
    }
}

impl Headroom<'_> {
    fn describe(&self, servers: &[ServerMemory]) -> String {
        match *self {
            Self::Left(0, member) => format!(
                "No room is left. If the servers use any more memory, a virtual machine of {member} may find no room \
                 after its failure."
            ),
            Self::Left(bytes, member) => {
                let has_less = |server: &&ServerMemory| {
                    server
                        .total_bytes
                        .zip(server.used_bytes)
                        .is_some_and(|(total, used)| total - used < bytes)
                };
                let full: Names = servers.iter().filter(has_less).map(|server| &server.name).collect();
                let sooner =
                    if full.is_empty() { String::new() } else { format!(" {full} would be full sooner.") };
                format!(
                    "The memory is enough for the restarts while no server's use grows by more than {}.{sooner} With \
                     more growth, a virtual machine of {member} may find no room after its failure.",
                    format_memory(bytes)
                )
            }
            Self::Short(member) => format!(
                "The instances of {member} do not fit on the other servers until those have more free memory, or it \
                 runs less."
            ),
            Self::Unlimited => {
                "Memory does not limit any restart. Only a virtual machine that can move needs free \
                 memory. A container starts even on a full server."
                    .to_owned()
            }
            Self::Unknown => {
                "The room that is left is not known: the leader has not reported the memory of every \
                 server that can take instances."
                    .to_owned()
            }
        }
    }
}

fn memory(server: &Server<'_>, reading: Option<&Capacity>) -> ServerMemory {
    let own = reading.and_then(|reading| reading.members.iter().find(|own| own.member == *server.name));
    let total = reading.and_then(|reading| reading.total_memory.get(server.name));
    let known = total.zip(own.and_then(|own| own.free)).filter(|_| server.runs());
    let cause = match known {
        Some(_) => None,
        None if reading.is_none() => Some("not read"),
        None if server.is_evacuated() => Some("evacuated"),
        None if !server.runs() => Some(server.state().label()),
        None if own.is_some_and(|own| own.in_maintenance) => Some("in maintenance"),
        None => Some("not read"),
    };
    ServerMemory {
        name: server.name.to_string(),
        total_bytes: known.map(|(total, _)| *total),
        used_bytes: known.map(|(total, free)| total.saturating_sub(free.ordinary)),
        unknown_because: cause.map(str::to_owned),
        why_unprotected: None,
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
        sentence: status.sentence(),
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
