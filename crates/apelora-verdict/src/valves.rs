//! Reports closed valves, and warns of what would close them. These findings do not depend on a member's BMC.

use std::collections::BTreeSet;

use apelora_api::{Activity, Finding, INCUS_WAITS, Level, OpenEnum, Unarmed, VALVE_CLOSED, Valve};
use apelora_fencing::foreign_text::quotable;

use crate::facts::{CurrentPass, Facts, Server};
use crate::findings::{Draft, finding};
use crate::instances::{Placed, has_activity, is_restarting};
use crate::text::Names;

pub(crate) const SHOW: &str = "apelora network-lease show";

/// Calls a person to each closed valve that is not part of a recovery.
///
/// This needs only the agents' reports, because closed valves also make the member list unreadable.
pub(crate) fn closed(facts: &Facts<'_>, placed: &[Placed<'_>]) -> Vec<Finding> {
    let with = |valve: Valve| -> Names {
        let is_meant =
            |server: &&Server<'_>| server.valve() == Some(valve) && !server.is_barred() && !server.is_off();
        facts.members().filter(is_meant).map(|server| server.name).collect()
    };
    let (closed, waiting) = (with(Valve::Closed), with(Valve::HoldsIncus));
    let remedy = "Start the other members' agents, and let them reach each other at their UDP port. If that \
                  cannot be done, `apelora network-lease open-valve` overrides this. Follow its warning, which is about \
                  every member.";
    let sentences = [
        (
            VALVE_CLOSED,
            format!(
                "{closed} {} no network lease, so {} instances run and are cut off. {remedy}",
                closed.pick("has", "have"),
                closed.pick("its", "their")
            ),
            &closed,
        ),
        (
            INCUS_WAITS,
            format!(
                "Incus does not start on {waiting}, because too few members answer the agent there. {remedy}"
            ),
            &waiting,
        ),
    ];
    let calls = sentences.into_iter().filter(|(.., names)| !names.is_empty());
    let calls =
        calls.map(|(code, text, names)| finding(code, Level::Down, text).about(names).needing_person());
    let barred = facts.members().filter_map(|server| barred(server, placed));
    calls.chain(barred).map(|draft| draft.with_command(SHOW.to_owned()).into()).collect()
}

/// Says when a barred server reboots. A person is needed if instances wait for a reboot that is postponed.
fn barred(server: &Server<'_>, placed: &[Placed<'_>]) -> Option<Draft> {
    let lease =
        server.network_lease.as_ref().filter(|it| it.tells_reboot() || (server.runs() && it.is_barred()))?;
    let is_down = |instance: &&Placed<'_>| {
        let is_cut_off = server.runs() && has_activity(instance.status, Activity::Running);
        instance.member == server.name
            && !is_restarting(instance.status)
            && (instance.is_down() || is_cut_off)
    };
    let down: Names = placed.iter().filter(is_down).map(Placed::label).collect();
    let needs_person = lease.is_reboot_postponed && !down.is_empty();
    let mut sentence = format!("{}: {}.", server.name, lease.clause);
    if needs_person {
        sentence += &format!(
            " {down} {} down meanwhile. End the lock or the dry run, or run `reboot -f -n` there.",
            down.is()
        );
    }
    let level = if server.runs() || needs_person { Level::Down } else { Level::AtRisk };
    Some(
        finding("barred", level, sentence)
            .about(&Names::from_iter([server.name]))
            .needing_person_if(needs_person),
    )
}

/// Warns of the faults that close all valves when they spread.
pub(crate) fn warnings(facts: &Facts<'_>, leading: &CurrentPass<'_>) -> Vec<Finding> {
    let roster =
        leading.roster_problem.map(|problem| finding("roster_unusable", Level::AtRisk, problem.to_owned()));
    let drafts = [
        roster,
        outlived_bars(facts),
        silent_agents(facts),
        unheard_peers(facts),
        roster_change(facts),
        outdated_roster(facts),
    ];
    drafts
        .into_iter()
        .flatten()
        .map(|draft| draft.needing_person().with_command(SHOW.to_owned()).into())
        .collect()
}

/// Warns if the lease uses only one network, because its failure would close all valves.
pub(crate) fn single_network(facts: &Facts<'_>) -> Option<Draft> {
    let sentence = "The network lease uses only the cluster's network. If that fails, all valves close, which stops the \
                    traffic on every other network too. `apelora network-lease enable` offers those that the members share.";
    let mut leases = facts.members().filter_map(|server| server.network_lease.as_ref());
    leases
        .any(|lease| lease.has_one_network)
        .then(|| finding("single_network", Level::Protected, sentence.to_owned()))
}

/// The members that run without a lock, and are not armed for this reason.
pub(crate) fn unarmed(facts: &Facts<'_>, why: Unarmed) -> Names {
    let is_meant = |server: &&Server<'_>| server.runs() && server.unarmed() == Some(why);
    facts.members().filter(is_meant).filter(|server| !server.is_locked).map(|server| server.name).collect()
}

fn outlived_bars(facts: &Facts<'_>) -> Option<Draft> {
    let names = unarmed(facts, Unarmed::OutlivedBar);
    (!names.is_empty()).then(|| {
        let sentence = format!(
            "{names} {} without a valve, although the other members have barred {}, as after `open-valve`. Such a server \
             may close its valve and reboot as soon as its agent hears them. Move its instances away, and reboot it.",
            names.pick("runs", "run"),
            names.pick("it", "them")
        );
        finding("outlived_bar", Level::AtRisk, sentence).about(&names)
    })
}

fn silent_agents(facts: &Facts<'_>) -> Option<Draft> {
    let names = unarmed(facts, Unarmed::AgentSilent);
    (!names.is_empty()).then(|| {
        let sentence = format!(
            "The lease agent does not answer the worker on {names}. If such a member is armed and hears no peer, its valve \
             closes within 40 s. See `systemctl status apelora-lease` there, and open the agents' UDP port."
        );
        finding("lease_agent_silent", Level::AtRisk, sentence).about(&names)
    })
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
            "The lease agents do not all hear each other: {}{more}. A member that hears too few is cut off. Open the \
             agents' UDP port between all members.",
            quotable(&shown.join("; "))
        );
        finding("peers_unheard", Level::AtRisk, sentence).about(&Names::from_iter(members))
    })
}

fn roster_change(facts: &Facts<'_>) -> Option<Draft> {
    let names = unarmed(facts, Unarmed::RosterChanging);
    (!names.is_empty()).then(|| {
        let sentence = format!(
            "The roster of the network lease is being changed, so the lease does not protect {names}. If that was \
             interrupted, run `apelora network-lease enable` or `apelora network-lease disable` again."
        );
        finding("roster_changing", Level::AtRisk, sentence).about(&names)
    })
}

fn outdated_roster(facts: &Facts<'_>) -> Option<Draft> {
    let is_meant = |server: &&Server<'_>| {
        // Its Incus may be waiting for that command.
        server.valve() == Some(Valve::NotEnrolled)
            || (server.runs()
                && matches!(server.unarmed(), Some(Unarmed::NotInRoster | Unarmed::RosterOutdated)))
    };
    let names: Names = facts.members().filter(is_meant).map(|server| server.name).collect();
    (!names.is_empty()).then(|| {
        let sentence = format!(
            "A server has joined, left or lost its state since the network lease was switched on, so the lease does not \
             protect {names}. Run `apelora network-lease enable` again."
        );
        finding("roster_outdated", Level::AtRisk, sentence).about(&names)
    })
}

impl Server<'_> {
    fn valve(&self) -> Option<Valve> {
        self.network_lease.as_ref()?.valve.as_ref().and_then(OpenEnum::known)
    }

    fn unarmed(&self) -> Option<Unarmed> {
        self.network_lease.as_ref()?.unarmed.as_ref().and_then(OpenEnum::known)
    }

    /// Whether its boot is barred, by the word of its peers or its own agent.
    pub(crate) fn is_barred(&self) -> bool {
        self.unarmed() == Some(Unarmed::Barred)
    }
}
