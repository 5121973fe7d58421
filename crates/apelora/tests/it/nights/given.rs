//! The phrases allowed in a scenario's `given` lines. They describe the initial state of the site.

use apelora_lab::incus::{InstancePlan, OfflineMessage, VolumeLocking};
use apelora_lab::site::{BmcKind, SitePlan};

use super::case::Setup;
use super::phrase::{Captures, Phrase, Servers};

/// A function that applies one `given` line to the scenario's setup.
pub(super) type Given = Box<dyn Fn(&mut Setup)>;

/// The phrases that may appear only in `given` lines. Besides these, a `given` line may contain any step
/// phrase.
pub(super) const GIVEN: &[Phrase<Given>] = &[
    ("N servers", |f| {
        let names: Vec<String> = (1..=f.numbers[0]).map(|number| format!("s{number}")).collect();
        Ok(Box::new(move |setup| setup.set_servers(&names)))
    }),
    ("N workers", |f| match f.numbers[0] {
        number @ (1 | 2) => Ok(Box::new(move |setup| setup.workers = if number == 1 { 1 } else { 2 })),
        _ => Err("there are 1 or 2 workers".to_owned()),
    }),
    ("worker 2 watches another cluster", |_| {
        Ok(Box::new(|setup| {
            setup.workers = 2;
            setup.other_cluster = true;
        }))
    }),
    ("no server has a node", |_| Ok(Box::new(|setup| setup.nodes = false))),
    ("NEW runs on SERVER", |f| instance(f, |plan| plan)),
    ("NEW runs on SERVER from a local disk", |f| instance(f, |plan| plan.on_pool("local"))),
    ("NEW runs on SERVER and needs N MiB", |f| {
        let memory = f.mebibytes()?;
        instance(f, move |plan| plan.memory(memory))
    }),
    ("NEW runs on SERVER as a VM that needs N MiB", |f| {
        let memory = f.mebibytes()?;
        instance(f, move |plan| plan.virtual_machine().memory(memory))
    }),
    ("INSTANCE and INSTANCE share a volume", |f| {
        let names = f.names.clone();
        plan(move |plan| {
            for instance in
                plan.cluster.instances.iter_mut().filter(|instance| names.contains(&instance.name))
            {
                *instance = instance.clone().with_volume("shared", &names.join("-"));
            }
        })
    }),
    ("every BMC speaks IPMI", |_| every_bmc(BmcKind::Ipmi)),
    ("every BMC is reached through MAAS", |_| every_bmc(BmcKind::Maas)),
    ("the BMC of SERVER has no power of its own", |f| {
        let servers = f.servers[0].clone();
        plan(move |plan| {
            for member in plan.members.iter_mut().filter(|member| servers.names.contains(&member.name)) {
                member.bmc_needs_mains = true;
            }
        })
    }),
    ("the BMC map has SERVER and SERVER exchanged", rotated),
    ("the BMC map has SERVER SERVER SERVER rotated", rotated),
    ("the storage keeps its locks until N s after a power-off", |f| {
        let time = f.seconds();
        plan(move |plan| plan.cluster.volume_locking = VolumeLocking::Exclusive(time))
    }),
    ("the cluster tells heartbeats in whole seconds", |_| {
        plan(|plan| plan.cluster.offline_message = OfflineMessage::Seconds)
    }),
    ("the cluster tells no heartbeats", |_| {
        plan(|plan| plan.cluster.offline_message = OfflineMessage::Unreadable)
    }),
    ("SETTING is VALUE", |f| {
        let setting = (f.names[0].clone(), f.texts[0].clone());
        Ok(Box::new(move |setup| setup.settings.push(setting.clone())))
    }),
    ("an instance may run twice", |_| Ok(Box::new(|setup| setup.may_run_twice = true))),
];

fn plan(change: impl Fn(&mut SitePlan) + 'static) -> Result<Given, String> {
    Ok(Box::new(move |setup| change(&mut setup.site)))
}

fn every_bmc(kind: BmcKind) -> Result<Given, String> {
    plan(move |plan| {
        for member in &mut plan.members {
            member.bmc = kind;
        }
    })
}

fn instance(
    captures: &Captures,
    change: impl Fn(InstancePlan) -> InstancePlan + 'static,
) -> Result<Given, String> {
    let (name, server) = (captures.names[0].clone(), captures.servers[0].single()?);
    plan(move |plan| {
        let instance = InstancePlan::new("default", &name, &server).autostart(true);
        plan.cluster.instances.push(change(instance));
    })
}

fn rotated(captures: &Captures) -> Result<Given, String> {
    let servers: Vec<String> = captures.servers.iter().map(Servers::single).collect::<Result<_, _>>()?;
    plan(move |plan| plan.rotated.clone_from(&servers))
}
