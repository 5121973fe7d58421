//! The steps of a scenario: failures and user actions.

use std::time::Duration;

use apelora_lab::incus::{InstanceName, InstancePlan, PlacementRule, ReportedUptime};
use apelora_lab::site::{BmcFault, Site, SiteError};

use super::phrase::{Captures, Phrase};

/// A function that modifies the simulated site.
type Change = Box<dyn Fn(&Site) -> Result<(), SiteError> + Send + Sync>;

/// The error of a start that a scenario makes fail.
const START_ERROR: &str = "Failed to start device \"eth0\": Network is unavailable on this server";

/// One step of a scenario: a failure or a user action.
pub(super) enum Step {
    /// An immediate change to the simulated site.
    Site(Change),
    /// An operator's action on an instance.
    Operator { instance: String, action: InstanceAction },
    /// An action on a worker process.
    Worker { number: usize, action: WorkerAction },
    /// Blocks (`true`) or unblocks all writes to the database.
    Lock(bool),
    /// Postpones the expiry of the leader lease by the given number of hours.
    Lease(u64),
    /// Somebody runs `apelora`.
    Command { command: Command, fails: bool, says: Option<String> },
}

/// What an operator does with an instance.
#[derive(Debug, Clone)]
pub(super) enum InstanceAction {
    Move(String),
    Start,
    Stop,
}

/// What happens to a worker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum WorkerAction {
    Kill,
    End,
    Start,
    Freeze,
    Thaw,
}

/// An `apelora` command line, run by an operator or by a tenant.
#[derive(Debug, Clone)]
pub(super) struct Command {
    pub(super) tenant: bool,
    pub(super) arguments: Vec<String>,
}

/// The phrases that describe steps in a scenario file, each with its parser.
pub(super) const STEPS: &[Phrase<Step>] = &[
    ("SERVER crashes", |f| each(f, |site, server| Ok(site.cluster().crash(server)?))),
    ("SERVER hangs", |f| each(f, |site, server| Ok(site.cluster().hang(server)?))),
    ("SERVER is cut from the cluster", |f| each(f, |site, server| Ok(site.cluster().cut(server)?))),
    ("SERVER is cut from everything", |f| each(f, |site, server| Ok(site.cluster().cut_off(server)?))),
    ("SERVER loses mains power", |f| each(f, Site::lose_power)),
    ("SERVER gets mains power back", |f| each(f, Site::restore_power)),
    ("SERVER is switched on by hand", |f| {
        each(f, |site, server| {
            site.cluster().switch(server)?.power_on(tokio::time::Instant::now());
            Ok(())
        })
    }),
    ("SERVER is switched off by hand", |f| {
        each(f, |site, server| {
            site.cluster().switch(server)?.power_off(tokio::time::Instant::now(), Duration::ZERO);
            Ok(())
        })
    }),
    ("SERVER is repaired", |f| each(f, Site::heal)),
    ("the daemon of SERVER dies", |f| each(f, |site, server| Ok(site.cluster().kill_daemon(server)?))),
    ("SERVER boots in N s", |f| {
        let time = f.seconds();
        each(f, move |site, server| Ok(site.cluster().set_boot_time(server, time)?))
    }),
    ("SERVER reports the hardware UUID TEXT", |f| {
        let uuid = f.texts[0].clone();
        each(f, move |site, server| Ok(site.cluster().set_hardware_uuid(server, &uuid)?))
    }),
    ("SERVER reports the hardware UUID of SERVER", |f| {
        let other = f.servers[1].single()?;
        each(f, move |site, server| Ok(site.cluster().set_hardware_uuid(server, site.bmc(&other)?.uuid())?))
    }),
    ("SERVER reports its hardware UUID in another byte order", |f| {
        each(f, |site, server| {
            let swapped = swap(site.bmc(server)?.uuid());
            Ok(site.cluster().set_hardware_uuid(server, &swapped)?)
        })
    }),
    ("the BMC of SERVER does not answer", |f| bmc_fault(f, BmcFault::Unreachable)),
    ("the BMC of SERVER answers after N s", |f| bmc_fault(f, BmcFault::Slow(f.seconds()))),
    ("the BMC of SERVER reads On", |f| bmc_fault(f, BmcFault::Reads(true))),
    ("the BMC of SERVER reads Off", |f| bmc_fault(f, BmcFault::Reads(false))),
    ("the BMC of SERVER reads Off for N s", |f| bmc_fault(f, BmcFault::ReadsOffFor(f.seconds()))),
    ("the BMC of SERVER reads Off N s too early", |f| bmc_fault(f, BmcFault::OffEarly(f.seconds()))),
    ("the BMC of SERVER reads TEXT", |f| bmc_fault(f, BmcFault::Says(Some(f.texts[0].clone())))),
    ("the BMC of SERVER refuses power-offs", |f| bmc_fault(f, BmcFault::Rejects)),
    ("the BMC of SERVER refuses power-offs and says TEXT", |f| {
        bmc_fault(f, BmcFault::Refuses(400, f.texts[0].clone()))
    }),
    ("the BMC of SERVER refuses power-offs while the server is off", |f| {
        bmc_fault(f, BmcFault::RefusesWhenOff)
    }),
    ("the BMC of SERVER ignores power-offs", |f| bmc_fault(f, BmcFault::Ignores)),
    ("the BMC of SERVER does not answer power-offs", |f| bmc_fault(f, BmcFault::LosesAnswer)),
    ("the BMC of SERVER works again", |f| {
        each(f, |site, server| {
            site.bmc(server)?.set_fault(None);
            Ok(())
        })
    }),
    ("the BMC of SERVER needs N s to switch off", |f| {
        let time = f.seconds();
        each(f, move |site, server| {
            site.bmc(server)?.set_delay(time);
            Ok(())
        })
    }),
    ("the BMC of SERVER switches it on again after N s", |f| {
        let time = f.seconds();
        each(f, move |site, server| {
            site.cluster().switch(server)?.set_restore_delay(Some(time));
            Ok(())
        })
    }),
    ("the BMC of SERVER is wired to SERVER", |f| {
        let other = f.servers[1].single()?;
        each(f, move |site, server| site.wire_bmc(server, &other))
    }),
    ("INSTANCE moves to SERVER", |f| operator(f, InstanceAction::Move(f.servers[0].single()?))),
    ("INSTANCE is started by hand", |f| operator(f, InstanceAction::Start)),
    ("INSTANCE is stopped by hand", |f| operator(f, InstanceAction::Stop)),
    ("NEW is made on SERVER", |f| {
        let plan = InstancePlan::new("default", &f.names[0], &f.servers[0].single()?).autostart(true);
        site(move |site| Ok(site.cluster().create_instance(&plan)?))
    }),
    ("INSTANCE is deleted", |f| {
        let name = f.names[0].clone();
        site(move |site| Ok(site.cluster().delete_instance("default", &name)?))
    }),
    ("INSTANCE has the start priority N", |f| {
        configure(f, "boot.autostart.priority", &f.numbers[0].to_string())
    }),
    ("INSTANCE has a start delay of N s", |f| {
        configure(f, "boot.autostart.delay", &f.numbers[0].to_string())
    }),
    ("INSTANCE is bound to the cluster group VALUE", |f| configure(f, "volatile.cluster.group", &f.texts[0])),
    ("INSTANCE has TEXT set to TEXT", |f| configure(f, &f.texts[0], &f.texts[1])),
    ("SERVER is in the cluster group VALUE", |f| {
        let group = f.texts[0].clone();
        each(f, move |site, server| Ok(site.cluster().set_groups(server, &["default", &group])?))
    }),
    ("the project is restricted to the cluster group VALUE", |f| {
        let group = f.texts[0].clone();
        site(move |site| {
            site.cluster().set_project_config("default", "restricted", "true");
            site.cluster().set_project_config("default", "restricted.cluster.groups", &group);
            Ok(())
        })
    }),
    ("SERVER has manual scheduling", |f| {
        each(f, |site, server| {
            Ok(site.cluster().set_member_config(server, "scheduler.instance", "manual")?)
        })
    }),
    ("SERVER refuses moves", |f| {
        each(f, |site, server| {
            site.cluster().add_placement_rule(PlacementRule::RefuseTarget(server.to_owned()));
            Ok(())
        })
    }),
    ("the cluster keeps INSTANCE and INSTANCE apart", |f| {
        let names = f.names.clone();
        site(move |site| {
            site.cluster().add_placement_rule(PlacementRule::KeepApart(names.clone()));
            Ok(())
        })
    }),
    ("SERVER fails every start", |f| {
        each(f, |site, server| Ok(site.cluster().fail_starts(server, None, START_ERROR)?))
    }),
    ("SERVER fails to start INSTANCE", |f| {
        let name = InstanceName::new("default", &f.names[0]);
        each(f, move |site, server| {
            Ok(site.cluster().fail_starts(server, Some(name.clone()), START_ERROR)?)
        })
    }),
    ("SERVER no longer fails starts", |f| each(f, |site, server| Ok(site.cluster().allow_starts(server)?))),
    ("SERVER has N MiB of memory", |f| {
        let memory = f.mebibytes()?;
        each(f, move |site, server| Ok(site.cluster().set_memory(server, memory)?))
    }),
    ("the page cache of SERVER is full", |f| {
        each(f, |site, server| Ok(site.cluster().fill_page_cache(server)?))
    }),
    ("SERVER reports no uptime", |f| {
        each(f, |site, server| Ok(site.cluster().set_reported_uptime(server, ReportedUptime::Missing)?))
    }),
    ("SERVER reports an uptime of N s", |f| {
        let uptime = ReportedUptime::Fixed(f.seconds());
        each(f, move |site, server| Ok(site.cluster().set_reported_uptime(server, uptime)?))
    }),
    ("SERVER is removed from the cluster", |f| each(f, |site, server| Ok(site.cluster().remove(server)?))),
    ("the clock of SERVER is N s fast", |f| {
        let time = f.seconds();
        each(f, move |site, server| Ok(site.cluster().set_skew(server, true, time)?))
    }),
    ("the cluster lists healthy servers as Offline when its leader changes", |_| {
        site(|site| {
            site.cluster().set_false_offline(true);
            Ok(())
        })
    }),
    ("the cluster heals itself after N s", |f| {
        let time = f.numbers[0];
        site(move |site| {
            site.cluster().set_healing_threshold(Some(time));
            Ok(())
        })
    }),
    ("the cluster no longer heals itself", |_| {
        site(|site| {
            site.cluster().set_healing_threshold(None);
            Ok(())
        })
    }),
    ("WORKER is killed", |f| worker(f, WorkerAction::Kill)),
    ("WORKER is stopped", |f| worker(f, WorkerAction::End)),
    ("WORKER is started", |f| worker(f, WorkerAction::Start)),
    ("WORKER stands still", |f| worker(f, WorkerAction::Freeze)),
    ("WORKER goes on", |f| worker(f, WorkerAction::Thaw)),
    ("the database is locked", |_| Ok(Step::Lock(true))),
    ("the database is free again", |_| Ok(Step::Lock(false))),
    ("the lease of the leading worker ends in N h", |f| Ok(Step::Lease(f.numbers[0]))),
    ("apelora COMMAND fails and says TEXT", |f| run(f, false, true)),
    ("apelora COMMAND fails", |f| run(f, false, true)),
    ("apelora COMMAND says TEXT", |f| run(f, false, false)),
    ("apelora COMMAND", |f| run(f, false, false)),
    ("as a tenant apelora COMMAND fails and says TEXT", |f| run(f, true, true)),
    ("as a tenant apelora COMMAND fails", |f| run(f, true, true)),
    ("as a tenant apelora COMMAND says TEXT", |f| run(f, true, false)),
    ("as a tenant apelora COMMAND", |f| run(f, true, false)),
];

fn site(change: impl Fn(&Site) -> Result<(), SiteError> + Send + Sync + 'static) -> Result<Step, String> {
    Ok(Step::Site(Box::new(change)))
}

/// Builds a step that calls `change` for each server in `captures.servers[0]`.
fn each(
    captures: &Captures,
    change: impl Fn(&Site, &str) -> Result<(), SiteError> + Send + Sync + 'static,
) -> Result<Step, String> {
    let names = captures.servers[0].names.clone();
    site(move |site| names.iter().try_for_each(|name| change(site, name)))
}

fn bmc_fault(captures: &Captures, fault: BmcFault) -> Result<Step, String> {
    each(captures, move |site, server| {
        site.bmc(server)?.set_fault(Some(&fault));
        Ok(())
    })
}

/// Builds a step that sets a configuration key of the instance `captures.names[0]`.
fn configure(captures: &Captures, key: &str, value: &str) -> Result<Step, String> {
    let (name, key, value) = (captures.names[0].clone(), key.to_owned(), value.to_owned());
    site(move |site| Ok(site.cluster().set_instance_config("default", &name, &key, &value)?))
}

fn operator(captures: &Captures, action: InstanceAction) -> Result<Step, String> {
    Ok(Step::Operator { instance: captures.names[0].clone(), action })
}

fn worker(captures: &Captures, action: WorkerAction) -> Result<Step, String> {
    Ok(Step::Worker { number: captures.workers[0], action })
}

fn run(captures: &Captures, tenant: bool, fails: bool) -> Result<Step, String> {
    let command = Command { tenant, arguments: captures.command.clone() };
    Ok(Step::Command { command, fails, says: captures.texts.first().cloned() })
}

/// Reverses the bytes of a UUID's first three fields, to simulate a board and BMC that disagree on byte
/// order.
fn swap(uuid: &str) -> String {
    let turn =
        |field: &str| -> String { (0..field.len()).step_by(2).rev().map(|at| &field[at..at + 2]).collect() };
    let fields = uuid.split('-').enumerate();
    let fields: Vec<String> =
        fields.map(|(number, field)| if number < 3 { turn(field) } else { field.to_owned() }).collect();
    fields.join("-")
}
