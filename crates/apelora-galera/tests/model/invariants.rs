//! The properties that the search checks.

use apelora_galera::{Blocker, Situation, diagnose};

use crate::agent::survey;
use crate::world::{Unit, World, members};

/// What must hold in every state.
pub fn check_safety(world: &World) -> Result<(), &'static str> {
    world.violation.map_or(Ok(()), Err)?;
    let (mut stored, mut view) = (0, None);
    for host in &world.hosts {
        stored |= host.stored();
        if host.unit != Unit::Primary {
            continue;
        }
        if *view.get_or_insert(host.view) != host.view {
            return Err("two primary components");
        }
        // Only the precautions write a commit off, and only if a missing host has it.
        if world.committed & !(host.database.commits | host.database.written_off) != 0 {
            return Err("a node serves without a commit, and without the precautions for it");
        }
        if world.acknowledged & !(host.database.commits | host.database.given_up) != 0 {
            return Err("a node serves without an acknowledged commit, although no operator has forced that");
        }
    }
    if stored != world.committed {
        return Err("a commit is in no database or backup");
    }
    let noticed = world.hosts.iter().fold(0, |all, host| all | host.noticed());
    if world.acknowledged & !noticed == 0 {
        Ok(())
    } else {
        Err("an acknowledged commit is only in an unreported backup")
    }
}

/// What must hold once the hosts do nothing more by themselves.
pub fn check_at_rest(world: &World) -> Result<(), &'static str> {
    let healthy = world.select(|host| host.has_agent && host.unit != Unit::Stopped);
    let can_all_take_part = |absent| world.split == 0 && healthy | absent == world.all();
    for host in members(world.select(|host| host.has_agent && host.unit != Unit::Primary)) {
        let survey = survey(host, &world.replies(host));
        if diagnose(&survey, &|address| address.to_string()).command.is_none() {
            return Err("a host has no database, and its diagnosis has no command");
        }
        let situation = Situation::of(&survey);
        let blocker = match &situation {
            Situation::Blocked { blocker, is_measured: true, .. } => Some(blocker),
            _ => None,
        };
        if world.command.is_some_and(|command| can_all_take_part(command.lost))
            && !matches!(blocker, Some(Blocker::Diverged | Blocker::NoData))
        {
            return Err("`recover --force` does not recover the database");
        }
        if can_all_take_part(0) && blocker.is_none() && survey.own.record.problem.is_none() {
            return Err("all hosts are healthy, but one has no database");
        }
    }
    Ok(())
}
