//! Reports closed valves, and warns of what would close them. These findings do not depend on a member's BMC.

use std::collections::BTreeSet;

use apelora_api::{Activity, Finding, FindingCode as Code, Level, NetworkLease, Unarmed, Valve};
use apelora_status::foreign_text::quotable;
use apelora_status::layout::LocklessPool;
use apelora_status::text::unusable_roster_text;

use crate::facts::{CurrentPass, Facts, Server};
use crate::findings::{Draft, call, finding};
use crate::instances::Placed;
use crate::text::Names;

pub(crate) const SHOW: &str = "apelora network-lease show";

/// Calls a person to each closed valve that is not part of a recovery.
///
/// This needs only the agents' reports, because closed valves also make the member list unreadable.
pub(crate) fn closed(facts: &Facts<'_>, placed: &[Placed<'_>]) -> Vec<Finding> {
    let with = |valve: Valve| -> Names {
        let is_meant = |server: &&Server<'_>| {
            // `roster_outdated` explains why Incus waits after a rollback.
            let is_explained = valve == Valve::HoldsIncus && server.is_rolled_back();
            server.valve() == Some(valve) && !server.is_barred() && !server.is_off() && !is_explained
        };
        facts.members().filter(is_meant).map(|server| server.name).collect()
    };
    let (closed, waiting) = (with(Valve::Closed), with(Valve::HoldsIncus));
    let (has, its) = (closed.pick("has", "have"), closed.pick("its", "their"));
    let cut_off = format!("{closed} {has} no network lease, so {its} instances are running but isolated.");
    let waits = format!(
        "Incus does not start on {waiting}, because too few members answer the agent there. After a rollback of the \
         system disk, run `apelora network-lease enable`."
    );
    let report = |names: &Names, code: Code, cause: &str| {
        let mut servers =
            facts.members().filter(|server| names.0.iter().any(|name| name == server.name.as_str()));
        if names.is_empty() || servers.any(|server| !server.may_open_soon) {
            return call_to(names, code, cause);
        }
        Some(finding(code, format!("{cause} That ends within seconds if the network is back.")).about(names))
    };
    let calls = report(&closed, Code::ValveClosed, &cut_off).into_iter();
    let calls = calls.chain(report(&waiting, Code::IncusWaits, &waits));
    let barred = facts.members().filter_map(|server| barred(server, placed));
    calls.chain(barred).map(|draft| draft.with_command(SHOW).into()).collect()
}

/// Calls a person to `members`, if there are any.
fn call_to(members: &Names, code: Code, cause: &str) -> Option<Draft> {
    (!members.is_empty()).then(|| call(code, cause).about(members))
}

/// Says when a barred server reboots. A person is needed if instances wait for a reboot that is postponed.
fn barred(server: &Server<'_>, placed: &[Placed<'_>]) -> Option<Draft> {
    let lease =
        server.network_lease.as_ref().filter(|it| it.tells_reboot() || (server.runs() && it.is_barred()))?;
    let is_down = |instance: &&Placed<'_>| {
        let is_cut_off = server.runs() && instance.status.is(Activity::Running);
        instance.member == server.name
            && !instance.status.is_restarting()
            && (instance.is_down() || is_cut_off)
    };
    let down: Names = placed.iter().filter(is_down).map(Placed::label).collect();
    let needs_person = lease.is_reboot_postponed && !down.is_empty();
    let mut sentence = format!("{}: {}.", server.name, lease.clause);
    if needs_person {
        sentence += &format!(" {down} {} down meanwhile. {}", down.is(), Code::Barred.kind().remedy);
    }
    let level = if server.runs() || needs_person { Level::Down } else { Level::AtRisk };
    Some(finding(Code::Barred, sentence).at(level).about_member(server.name).needing_person_if(needs_person))
}

/// Warns of the faults that close all valves when they spread, and of pools on which a closed valve is not enough.
pub(crate) fn warnings(facts: &Facts<'_>, leading: &CurrentPass<'_>) -> Vec<Finding> {
    let roster = leading
        .roster_problem
        .map(|problem| finding(Code::RosterUnusable, unusable_roster_text(problem)).needing_person());
    let drafts = [
        roster,
        outlived_bars(facts),
        silent_agents(facts),
        unheard_peers(facts),
        roster_change(facts),
        outdated_roster(facts),
    ];
    let drafts = drafts.into_iter().flatten().map(|draft| draft.with_command(SHOW));
    drafts.chain(leading.layout.lockless_pools.iter().map(lockless_pool)).map(Finding::from).collect()
}

fn lockless_pool(pool: &LocklessPool) -> Draft {
    let sentence = format!(
        "The Ceph pool {} lacks the RBD feature exclusive-lock, so a delayed write can corrupt a disk after a failover \
         by the network lease. Add it for new images with `{}`. For each existing image in `{}`, stop its instance and \
         run `{}`.",
        quotable(&pool.name),
        pool.pool_command(),
        pool.list_command(),
        pool.image_command(),
    );
    finding(Code::NoExclusiveLock, sentence).needing_person().with_any_command(Some(pool.pool_command()))
}

/// Warns if the lease uses only one network, because its failure would close all valves.
pub(crate) fn single_network(facts: &Facts<'_>) -> Option<Draft> {
    let leases = || facts.members().filter_map(|server| Some((server.name, server.network_lease.as_ref()?)));
    let single: Names = leases().filter(|(_, lease)| lease.has_one_network).map(|(name, _)| name).collect();
    let unanswered: Names = leases().flat_map(|(_, lease)| &lease.unanswered_addresses).collect();
    let sentence = if single.is_empty() {
        return None;
    } else if !unanswered.is_empty() {
        format!(
            "The second network of the network lease is not known to work for {single}: no agent answers the worker at \
             {unanswered}. Open the lease's UDP port there, or a failure of the other network closes the valves."
        )
    } else if leases().any(|(_, lease)| !lease.has_one_network && lease.unarmed.is_none()) {
        format!(
            "The network lease has no second network for {single}. `apelora network-lease enable` offers those that \
             the members share."
        )
    } else {
        "The network lease uses only the cluster's network. If that fails, all valves close, which stops the traffic on \
         every other network too. `apelora network-lease enable` offers those that the members share."
            .to_owned()
    };
    Some(finding(Code::SingleNetwork, sentence))
}

/// The members that run without a lock, and are not armed for this reason.
pub(crate) fn unarmed(facts: &Facts<'_>, why: Unarmed) -> Names {
    let is_meant = |server: &&Server<'_>| server.runs() && server.unarmed() == Some(why);
    facts.members().filter(is_meant).filter(|server| !server.is_locked).map(|server| server.name).collect()
}

fn outlived_bars(facts: &Facts<'_>) -> Option<Draft> {
    let names = unarmed(facts, Unarmed::OutlivedBar);
    let cause = format!(
        "{names} {} without a valve, although the other members have barred {}, as after `open-valve`. Such a server \
         may close its valve and reboot as soon as its agent hears them.",
        names.pick("runs", "run"),
        names.pick("it", "them")
    );
    call_to(&names, Code::OutlivedBar, &cause)
}

fn silent_agents(facts: &Facts<'_>) -> Option<Draft> {
    let names = unarmed(facts, Unarmed::AgentSilent);
    let cause = format!(
        "The lease agent does not answer the worker on {names}. If such a member is armed and hears no peer, its valve \
         closes within 40 s."
    );
    call_to(&names, Code::LeaseAgentSilent, &cause)
}

/// Names the agents that answer the worker, but not each other.
fn unheard_peers(facts: &Facts<'_>) -> Option<Draft> {
    let takes_part = |server: &&Server<'_>| {
        let is_apart =
            matches!(server.unarmed(), Some(Unarmed::NotInRoster | Unarmed::Barred | Unarmed::OutlivedBar));
        server.runs() && !server.is_locked && server.valve().is_some() && !is_apart
    };
    let (mut parts, mut members) = (Names::default(), BTreeSet::new());
    for server in facts.members().filter(takes_part) {
        let unheard = server.network_lease.as_ref().map_or(&[][..], |lease| &lease.unheard);
        let peers = facts.members().filter(takes_part).map(|peer| peer.name);
        let peers: Names = peers.filter(|peer| unheard.iter().any(|name| name == peer.as_str())).collect();
        if !peers.is_empty() {
            parts.0.push(format!("{} does not hear {peers}", server.name));
            members.insert(server.name);
        }
    }
    let (shown, more) = parts.0.split_at(parts.0.len().min(3));
    (!shown.is_empty()).then(|| {
        let more = if more.is_empty() { String::new() } else { format!("; and {} more", more.len()) };
        let sentence = format!(
            "The lease agents do not all hear each other: {}{more}. A member that hears too few isolates itself.",
            quotable(&shown.join("; "))
        );
        // An agent hears its peers again only with its next request.
        let draft = if facts.is_after_gap || facts.members().any(|server| server.may_open_soon) {
            finding(Code::PeersUnheard, format!("{sentence} That ends within seconds if the network is back."))
        } else {
            call(Code::PeersUnheard, &sentence)
        };
        draft.about(&Names::from_iter(members))
    })
}

fn roster_change(facts: &Facts<'_>) -> Option<Draft> {
    let names = unarmed(facts, Unarmed::RosterChanging);
    let cause =
        format!("The roster of the network lease is being changed, so the lease does not protect {names}.");
    call_to(&names, Code::RosterChanging, &cause)
}

fn outdated_roster(facts: &Facts<'_>) -> Option<Draft> {
    let is_meant = |server: &&Server<'_>| {
        // Its Incus may be waiting for that command.
        server.valve() == Some(Valve::NotEnrolled)
            || server.is_rolled_back()
            || (server.runs()
                && matches!(server.unarmed(), Some(Unarmed::NotInRoster | Unarmed::RosterOutdated)))
    };
    let names: Names = facts.members().filter(is_meant).map(|server| server.name).collect();
    let rolled_back: Names = facts.members().filter(|it| it.is_rolled_back()).map(|it| it.name).collect();
    let lease = facts.members().find_map(|server| server.network_lease.as_ref());
    let former: Names = lease.into_iter().flat_map(|lease| &lease.former_members).collect();
    let mut sentences = Vec::new();
    if !rolled_back.is_empty() {
        sentences.push(format!(
            "The system disk of {rolled_back} was rolled back, so Incus may wait there. The network lease does not \
             protect {names}."
        ));
    } else if !names.is_empty() {
        sentences.push(format!(
            "A server has joined, left or lost its state since the network lease was enabled, so the lease does not \
             protect {names}."
        ));
    }
    if !former.is_empty() {
        sentences.push(format!(
            "The roster of the network lease still names {former}, which {} left the cluster or changed address.",
            former.pick("has", "have")
        ));
    }
    (!sentences.is_empty()).then(|| call(Code::RosterOutdated, &sentences.join(" ")).about(&names))
}

impl Server<'_> {
    fn valve(&self) -> Option<Valve> {
        self.network_lease.as_ref()?.valve
    }

    fn is_rolled_back(&self) -> bool {
        self.network_lease.as_ref().is_some_and(|lease| lease.is_rolled_back)
    }

    fn unarmed(&self) -> Option<Unarmed> {
        self.network_lease.as_ref()?.unarmed
    }

    /// Whether its boot is barred, by the word of its peers or its own agent.
    pub(crate) fn is_barred(&self) -> bool {
        self.network_lease.as_ref().is_some_and(NetworkLease::is_barred)
    }
}
