//! `work start --evacuate`: shows what will happen, gets it approved, and has the cluster do it.

use std::collections::{BTreeMap, BTreeSet};

use apelora_client::api::{Member, WorkSafety};
use apelora_client::{Client, ClientError};
use apelora_fencing::MemberName;
use apelora_fencing::recovery::InstanceId;
use apelora_status::condition::ServerState;
use apelora_status::foreign_text::shell_quote;
use apelora_verdict::evacuation::{Prediction, RoomPlan, Survey, Whereabouts, avoidable};
use apelora_worker::IncusConfig;
use apelora_worker::evacuation::{EvacuationError, close_targets, evacuate, survey};
use tokio::time::Instant;

use super::instance_text::{InstanceReport, forecast, label};
use super::safety::{self, OnObjection};
use super::{
    Approval, EVACUATION_TIMEOUT, ask_cluster, describe_locks, holds, paragraph, reopen_targets, warn,
};
use crate::command_error::CommandError;
use crate::commands::{api_client, free_memory};
use crate::output::print_message;
use crate::printable::printable;
use crate::prompt::explain;
use crate::system::single_thread_runtime;

/// An evacuation that has not begun.
pub(super) struct EvacuationPlan<'a> {
    incus: &'a IncusConfig,
    before: Survey,
    predictions: BTreeMap<InstanceId, Prediction>,
    /// The lock or the holds of each possible target that has any.
    pub(super) held: BTreeMap<MemberName, String>,
    /// The locked targets that the evacuation is kept away from. Their holders may unplug them at any moment.
    avoided: BTreeSet<MemberName>,
    room: RoomPlan,
    safety: WorkSafety,
}

impl<'a> EvacuationPlan<'a> {
    /// Reads and shows the plan, and returns it if it is approved.
    pub(super) fn approve(
        incus: &'a IncusConfig,
        client: &Client,
        member: &Member,
        approval: Approval,
        on_objection: OnObjection,
    ) -> Result<Self, CommandError> {
        let mut plan = Self::read(incus, client, member)?;
        while !plan.predictions.is_empty() {
            plan.refuse_shared_volumes()?;
            plan.show();
            if on_objection == OnObjection::Proceed {
                plan.lack_of_room().iter().for_each(|objection| warn(objection));
            }
            on_objection.decide(&plan.lack_of_room())?;
            let endangered =
                plan.predictions.iter().filter(|(_, it)| it.fate.may_delete()).map(|(id, _)| label(id));
            approval.require(&format!("Evacuate {}", member.name), &Vec::from_iter(endangered)).map_err(
                |error| {
                    let error = CommandError::Failed(format!("nothing was changed: {error}"));
                    if approval == Approval::Script {
                        error.advising(crate::advice::repeated_with("--yes"))
                    } else {
                        error
                    }
                },
            )?;
            if approval != Approval::Terminal {
                break;
            }
            // The question may have been open for a long time.
            let approved = std::mem::replace(&mut plan, Self::read(incus, client, member)?);
            if approved.predictions == plan.predictions
                && approved.held == plan.held
                && approved.room == plan.room
                && approved.safety == plan.safety
            {
                break;
            }
            explain("The plan has changed meanwhile.");
        }
        Ok(plan)
    }

    fn read(incus: &'a IncusConfig, client: &Client, member: &Member) -> Result<Self, CommandError> {
        let before = survey_idle(incus, member)?;
        let predictions = before.predict();
        let members = api_client::block_on(client.members())?.members;
        let targets: BTreeSet<_> = predictions.values().flat_map(|it| &it.targets).collect();
        let held = api_client::block_on(held_members(client, &members, &targets))?;
        let is_locked = |name: &&MemberName| {
            members.iter().any(|it| it.name == name.as_str() && !it.power_locks.is_empty())
        };
        let avoided = avoidable(&predictions, held.keys().filter(is_locked));
        let mut room = RoomPlan::default();
        if before.needs_memory() {
            let targets = targets.into_iter().cloned().collect();
            let free = single_thread_runtime()?.block_on(free_memory::read(client, incus, &targets))?;
            room = before.plan_room(&predictions, &avoided, &free);
        }
        let safety = safety::of(&api_client::block_on(client.member(&member.name))?)?.clone();
        Ok(Self { incus, before, predictions, held, avoided, room, safety })
    }

    /// Returns an objection if the cluster may stop a virtual machine that has no room on its target.
    fn lack_of_room(&self) -> Vec<String> {
        let names = Vec::from_iter(self.room.lacking.iter().map(label)).join(", ");
        let objection = format!(
            "NOT safe: {} ignores memory when it chooses targets, and may move {names} to a server without enough of it. \
             Free memory there, or first move virtual machines with `{} move`.",
            self.before.product.name(),
            self.before.product.command()
        );
        Vec::from_iter((!names.is_empty()).then_some(objection))
    }

    /// Fails if the cluster would move an instance, and then refuse to start it.
    fn refuse_shared_volumes(&self) -> Result<(), CommandError> {
        let groups = self.before.tied_by_volumes();
        if groups.is_empty() {
            return Ok(());
        }
        let Survey { member, product, .. } = &self.before;
        let mut lines = vec![format!(
            "nothing was changed, because {} would move some instances of {member}, and then refuse to start them.",
            product.name()
        )];
        for group in &groups {
            let names: Vec<_> = group.iter().map(|id| label(id)).collect();
            lines.push(format!("{} share a volume that only one member can use.", names.join(", ")));
        }
        lines.push(
            "To stop them during the work instead, run these commands, and repeat this one:".to_owned(),
        );
        lines.extend(groups.iter().flatten().map(|id| {
            let (name, project) = (shell_quote(&*id.name), shell_quote(&*id.project));
            format!("    {} config set {name} cluster.evacuate=stop --project {project}", product.command())
        }));
        lines.push("That setting also prevents their failover, so remove it after the work.".to_owned());
        Err(CommandError::Failed(paragraph(&lines)))
    }

    fn show(&self) {
        let Survey { member, product, .. } = &self.before;
        explain(&printable(&format!("The instances of {member}:")));
        explain(&paragraph(&forecast(&self.predictions)));
        safety::sentences(&self.safety).iter().for_each(|objection| warn(objection));
        self.safety.notes.iter().for_each(|note| explain(&printable(note)));
        for other in &self.room.full {
            warn(&format!(
                "{other} may lack the memory for its share, so it gets scheduler.instance=manual during the evacuation."
            ));
        }
        for (other, hold) in &self.held {
            warn(&if self.avoided.contains(other) {
                format!(
                    "{other} {hold}. To keep instances off it, it gets scheduler.instance=manual during the evacuation."
                )
            } else {
                format!(
                    "{other} {hold}. {} knows no holds, and may move instances there. `{} cluster set {} \
                     scheduler.instance=manual` forbids that.",
                    product.name(),
                    product.command(),
                    shell_quote(other)
                )
            });
        }
    }

    /// The cluster gives up at an ephemeral instance that its own stop has deleted, so it is then asked again.
    async fn evacuate(&self) -> Result<(), EvacuationError> {
        let (incus, member) = (self.incus, &self.before.member);
        let (deadline, mut deleted) = (Instant::now() + EVACUATION_TIMEOUT, 0);
        loop {
            let Err(error) = evacuate(incus, member, deadline).await else {
                return Ok(());
            };
            let Ok(after) = survey(incus, member).await else { return Err(error) };
            let is_approved =
                |id: &InstanceId| self.predictions.get(id).is_some_and(|it| it.fate.may_delete());
            let predictions = after.predict();
            let may_repeat = !after.is_evacuated
                && predictions.iter().all(|(id, it)| !it.fate.may_delete() || is_approved(id));
            let found = InstanceReport::new(&self.before, after).found;
            let gone =
                found.iter().filter(|(id, it)| **it == Whereabouts::Deleted && is_approved(id)).count();
            if !may_repeat || gone <= std::mem::replace(&mut deleted, gone) {
                return Err(error);
            }
        }
    }

    /// Evacuates the member. A failure says where the instances are, and how to go on.
    pub(super) fn run(&self) -> Result<InstanceReport, CommandError> {
        let (incus, member) = (self.incus, &self.before.member);
        let stop = format!("apelora member work stop {}", shell_quote(printable(member.as_str())));
        let reopen = || {
            if let Err(error) = ask_cluster(reopen_targets(incus, member)) {
                warn(&format!("other servers may keep scheduler.instance=manual until `{stop}`: {error}"));
            }
        };
        if let Err(error) = ask_cluster(close_targets(incus, member, &(&self.avoided | &self.room.full))) {
            if !self.room.full.is_empty() {
                reopen();
                return Err(CommandError::Failed(format!(
                    "it is not evacuated, because a server without enough memory could not be excluded: {error}\nRepeat \
                     this command, or end the work with `{stop}`"
                )));
            }
            warn(&format!(
                "scheduler.instance could not be set, so instances may move to a locked server: {error}"
            ));
        }
        if !self.before.is_evacuated {
            print_message(&printable(&format!(
                "The cluster evacuates {member}. Moving virtual machines can take minutes."
            )));
        }
        let result = single_thread_runtime()?.block_on(self.evacuate());
        reopen();
        let report = ask_cluster(survey(incus, member)).map(|after| InstanceReport::new(&self.before, after));
        let error = match (result, report) {
            (Ok(()), Ok(report)) => return Ok(report),
            (Ok(()), Err(error)) => {
                format!("its instances could not be checked: {error}\nRepeat this command")
            }
            (Err(error), report) => describe_failure(&error, report.ok().as_ref(), &stop),
        };
        Err(CommandError::Failed(error))
    }
}

/// Says what is known after an evacuation's `error`. `stop` is the command that ends the work.
fn describe_failure(error: &EvacuationError, report: Option<&InstanceReport>, stop: &str) -> String {
    let (outcome, remedy) = if error.leaves_outcome_open() {
        (
            "the outcome of its evacuation is not known",
            "The evacuation may still run. Repeat this command".to_owned(),
        )
    } else if report.is_some_and(|report| report.after.is_evacuated) {
        let restore = format!("first restore it with `{stop} --evacuate`");
        (
            "it was not evacuated",
            format!("It is listed as Evacuated all the same. For a new evacuation, {restore}"),
        )
    } else {
        ("it was not evacuated", "Fix the cause, and repeat this command".to_owned())
    };
    let mut lines = vec![format!("{outcome}: {error}")];
    match report {
        Some(report) => lines.extend(report.lines(|_| true)),
        None => lines.push("Its instances could not be read. Some may have moved or stopped.".to_owned()),
    }
    lines.push(remedy);
    paragraph(&lines)
}

/// Refuses to evacuate a silent member, whose recovery the lock would stop. An evacuated member need not run.
pub(super) fn refuse_silent(member: &Member) -> Result<(), CommandError> {
    if !member.has_failed() || member.is_evacuated() {
        return Ok(());
    }
    Err(CommandError::escaped(format_args!(
        "{} does not answer, so it cannot be evacuated. Nothing was changed. {} To keep it on all the same, repeat this \
         without --evacuate",
        member.name,
        silent_outlook(member)
    )))
}

/// Reads what the evacuation would meet.
fn survey_idle(incus: &IncusConfig, member: &Member) -> Result<Survey, CommandError> {
    let name = MemberName::from(member.name.as_str());
    let checked = single_thread_runtime()?.block_on(async {
        // An interrupted command may have left targets closed, or its evacuation running. During a restore, the lock is
        // gone and the member may be listed as Online.
        reopen_targets(incus, &name).await?;
        survey(incus, &name).await
    });
    checked.map_err(|error| {
        CommandError::escaped(format_args!("{name} cannot be evacuated, and nothing was changed: {error}"))
    })
}

/// Says what Apelora does about a member that does not answer.
fn silent_outlook(member: &Member) -> String {
    let condition = &member.condition;
    let restart = "Apelora is about to restart its instances on other servers, and a lock would hold up the power-off \
         for that.";
    match condition.state {
        ServerState::Online => format!("If it is protected and stays offline, {restart}"),
        _ if condition.will_be_switched_off => restart.to_owned(),
        _ => format!(
            "Apelora says about it: {}. `apelora status` shows whether its instances restart.",
            condition.brief
        ),
    }
}

/// Describes the lock or the holds of each of the `targets` that has any.
pub(super) async fn held_members(
    client: &Client,
    members: &[Member],
    targets: &BTreeSet<&MemberName>,
) -> Result<BTreeMap<MemberName, String>, ClientError> {
    let mut held = BTreeMap::new();
    for member in members {
        let name = MemberName::from(member.name.as_str());
        if !targets.contains(&name) {
            continue;
        }
        if let Some(locks) = describe_locks(&Vec::from_iter(&member.power_locks)) {
            held.insert(name, format!("is locked: it {locks}"));
        } else if let holds @ [_, ..] = holds(client, member).await?.as_slice() {
            held.insert(name, format!("is held: {}", holds.join("; ")));
        }
    }
    Ok(held)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_evacuation_without_an_answer_is_not_called_failed() {
        let text = describe_failure(&EvacuationError::Unknown, None, "stop");
        assert!(text.contains("may still run") && !text.contains("not evacuated"), "{text}");
        let failed = EvacuationError::Failed { code: 500, text: "full".to_owned() };
        let text = describe_failure(&failed, None, "stop");
        assert!(text.contains("not evacuated") && text.contains("Some may have moved"), "{text}");
    }
}
