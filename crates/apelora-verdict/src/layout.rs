//! Says which restarts the cluster's own settings prevent, and how to change those.

use std::collections::BTreeSet;

use apelora_api::{Activity, Finding, FindingCode as Code};
use apelora_fencing::MemberName;
use apelora_fencing::restart_plan::StayReason;
use apelora_status::Product;
use apelora_status::foreign_text::{quotable, shell_quote};
use apelora_status::layout::{Layout, NicTie};
use apelora_status::text::instance_label;

use crate::facts::{CurrentPass, Facts};
use crate::findings::finding;
use crate::instances::{Placed, Placements};
use crate::protection::Cause;
use crate::text::Names;

/// Whether `tie` keeps an instance that should run on its member.
fn holds(tie: &NicTie, instance: &Placed<'_>) -> bool {
    instance.stay_reason() == Some(StayReason::LocalDevice)
        && tie.instances.contains(&(instance.status.project.clone(), instance.status.name.clone()))
}

/// Returns the tie of an instance that only unmanaged NICs keep on its member.
pub(crate) fn tie_of<'a>(layout: &'a Layout, instance: &Placed<'_>) -> Option<&'a NicTie> {
    layout.nic_ties.iter().find(|tie| holds(tie, instance))
}

/// Names the running instances of `member` that cannot move and are not exempt, if none of the others would restart.
///
/// An instance that only lacks a target, or that only a NIC ties, has a cause and a remedy of its own.
pub(crate) fn all_immovable(layout: &Layout, member: &MemberName, placed: &Placements<'_>) -> Option<Names> {
    let running = placed.on(member).filter(|it| it.status.is(Activity::Running));
    let name = |it: &Placed<'_>| (it.is_immovable() && tie_of(layout, it).is_none()).then(|| it.label());
    let names: Names = running.filter(|it| !it.status.is_exempt).map(name).collect::<Option<_>>()?;
    (!names.is_empty()).then_some(names)
}

/// Why the layout leaves the running `member` unprotected.
pub(crate) fn causes(
    facts: &Facts<'_>,
    layout: &Layout,
    member: &MemberName,
    placed: &Placements<'_>,
) -> Vec<Cause> {
    let has_failed = |name| facts.members().any(|it| it.name == name && !it.is_up());
    let lost = layout.sole_services.iter().filter(|(_, holder)| holder == member || has_failed(holder));
    let services = lost.map(|(service, holder)| Cause::SoleService(*service, holder.clone()));
    let tied = placed.on(member).filter(|it| tie_of(layout, it).is_some());
    let tied: Names = tied.map(Placed::label).collect();
    let immovable = all_immovable(layout, member, placed).map(Cause::AllImmovable);
    services.chain((!tied.is_empty()).then_some(Cause::UnmanagedNic(tied))).chain(immovable).collect()
}

/// Returns one finding for each change that would free instances of running members.
pub(crate) fn findings(facts: &Facts<'_>, leading: &CurrentPass<'_>, placed: &[Placed<'_>]) -> Vec<Finding> {
    let describe = |tie: &NicTie| {
        let runs = |name| facts.members().any(|server| server.name == name && server.runs());
        let tied: Vec<_> = placed.iter().filter(|it| holds(tie, it) && runs(it.member)).collect();
        let (advice, command) = advice(tie, tied.first()?, leading.product);
        let names: Names = tied.iter().map(|it| it.label()).collect();
        let members =
            facts.members().map(|it| it.name).filter(|name| tied.iter().any(|it| it.member == *name));
        let sentence = format!(
            "{names} would not fail over, because {} does not manage {}.{} {} {advice}",
            leading.product.name(),
            nics(tie),
            other_owners(tie, &names),
            parents(tie),
        );
        let draft = finding(Code::UnmanagedNic, sentence).about(&members.collect());
        Some(draft.needing_person().with_any_command(command).into())
    };
    leading.layout.nic_ties.iter().filter_map(describe).collect()
}

/// What the list of instances says about one that `tie` holds.
pub(crate) fn instance_sentence(tie: &NicTie) -> String {
    let which = if tie.nics.len() == 1 { format!(": {}", nics(tie)) } else { String::new() };
    format!("An unmanaged NIC ties it to its server{which}. `apelora status` says how to let it move.")
}

/// Names the devices, as in "the NIC eth0 on br0".
fn nics(tie: &NicTie) -> String {
    let describe = |(name, parent): &(String, Option<String>)| {
        quotable(&parent.as_ref().map_or(name.clone(), |parent| format!("{name} on {parent}")))
    };
    let nics: Names = tie.nics.iter().map(describe).collect();
    format!("the {} {nics}", nics.pick("NIC", "NICs"))
}

/// Names the instances that are no risk now, such as stopped ones, if a NIC may be theirs alone.
fn other_owners(tie: &NicTie, named: &Names) -> String {
    let labels = tie.instances.iter().map(|(project, name)| instance_label(project, name));
    let others: Names = labels.filter(|it| tie.nics.len() > 1 && !named.0.contains(it)).collect();
    if others.is_empty() { String::new() } else { format!(" That includes the NICs of {others}.") }
}

/// Says whether the other servers could take the NICs.
fn parents(tie: &NicTie) -> String {
    let named =
        |(parent, members): (&String, &Vec<MemberName>)| (quotable(parent), Names::from_iter(members));
    let all: BTreeSet<_> = tie.nics.iter().filter_map(|(_, it)| it.as_deref().map(quotable)).collect();
    let missing = tie
        .missing
        .iter()
        .map(named)
        .map(|(parent, members)| format!("add {parent} on {members}, where it is missing."));
    let unchecked = tie.unchecked.iter().map(named).map(|(parent, members)| {
        format!("make sure that {parent} exists on {members}: Apelora could not check that.")
    });
    let steps: Vec<_> = missing.chain(unchecked).collect();
    match steps[..] {
        [] if all.is_empty() => "That needs no interface of the host.".to_owned(),
        [] => format!("Every server has {}.", Names::from_iter(all)),
        _ => format!("First {}", steps.join(" Also ")),
    }
}

/// Says where to set `cluster.evacuate`. The command is given only if it can be run as things are.
fn advice(tie: &NicTie, first: &Placed<'_>, product: Product) -> (String, Option<String>) {
    let set = |object: &str, project: &str, name: &str| {
        let project =
            if project == "default" { String::new() } else { format!(" --project {}", shell_quote(project)) };
        format!("{} {object} set {} cluster.evacuate=migrate{project}", product.command(), shell_quote(name))
    };
    let on_instance = set("config", &first.status.project, &first.status.name);
    let on_profile = tie.profile.as_ref().map(|(project, name)| set("profile", project, name));
    let one_by_one = format!("Allow the move for each instance, as with `{on_instance}`.");
    let (text, command) = match on_profile {
        None => (one_by_one, on_instance),
        Some(on_profile) if tie.must_stay.is_empty() && !tie.has_unread => {
            (format!("Allow the move with `{on_profile}`."), on_profile)
        }
        Some(on_profile) => {
            let others = match tie.must_stay.join(", ") {
                names if names.is_empty() => "may also move instances that cannot be read now".to_owned(),
                names => format!(
                    "may also move instances that another profile keeps in place, or that have other local devices: {names}"
                ),
            };
            (format!("{one_by_one} `{on_profile}` does it for all, but {others}."), on_instance)
        }
    };
    let text = format!("{text} If an instance must stay, set its cluster.evacuate to stop.");
    (text, (tie.missing.is_empty() && tie.unchecked.is_empty()).then_some(command))
}
