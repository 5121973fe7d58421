//! The initial state of a scenario's site, and the `given` phrases that describe it.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::phrase::{Captures, Names, Phrase, Servers};

/// The time without a heartbeat after which a server is listed as Offline. Incus allows no shorter one.
pub const OFFLINE_THRESHOLD: Duration = Duration::from_secs(11);
/// How long a server boots, unless the scenario says otherwise.
pub const BOOT_TIME: Duration = Duration::from_secs(10);

/// The configuration of the simulated site and its workers.
#[derive(Debug, Clone)]
pub struct Setup {
    /// Whether the scenario cannot be played in virtual time.
    pub real_processes: bool,
    pub servers: Vec<String>,
    pub instances: Vec<Instance>,
    pub protocol: Protocol,
    /// The servers whose BMC has no power of its own.
    pub bmc_needs_mains: Vec<String>,
    /// Each of these servers has the BMC map entry of the next one, and the last has that of the first.
    pub rotated: Vec<String>,
    /// How long the storage keeps the locks of a server that is off. Without locks, an instance can run twice.
    pub lock_time: Option<Duration>,
    pub heartbeats: Heartbeats,
    pub workers: usize,
    /// The workers' settings, by environment variable.
    pub settings: BTreeMap<String, String>,
    /// Whether worker 2 is connected to a different cluster than worker 1.
    pub other_cluster: bool,
    pub may_run_twice: bool,
    /// Whether to create a node for each server, with the server's name and hardware UUID.
    pub nodes: bool,
    /// Whether the instances of the initial state have `boot.autostart=true`. Otherwise it is not set.
    pub autostart: bool,
    /// Whether the network lease is on. Only the player in virtual time has it.
    pub network_lease: bool,
    /// Whether the lease's agents still hear a server that is only cut from the cluster.
    pub second_network: bool,
    /// The servers that the BMC map lacks.
    pub without_bmc: Vec<String>,
}

/// An instance that runs when the scenario begins.
#[derive(Debug, Clone, Default)]
pub struct Instance {
    pub name: String,
    pub server: String,
    pub is_vm: bool,
    pub on_local_disk: bool,
    /// Its memory limit in MiB.
    pub memory: Option<u32>,
    /// The names of the volumes that it shares with other instances.
    pub volumes: Vec<String>,
}

/// How the BMCs are reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protocol {
    Redfish,
    Ipmi,
    Maas,
}

/// How the cluster tells the last heartbeat of an Offline server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Heartbeats {
    Exact,
    WholeSeconds,
    Untold,
}

impl Setup {
    /// Four servers, and one worker with the shortest grace period that is allowed.
    pub(crate) fn new() -> Self {
        let settings = [("APELORA_BMC_FENCE_AFTER_SECS", "20"), ("APELORA_PASS_INTERVAL_SECS", "2")];
        Self {
            real_processes: false,
            servers: server_names(4),
            instances: Vec::new(),
            protocol: Protocol::Redfish,
            bmc_needs_mains: Vec::new(),
            rotated: Vec::new(),
            lock_time: None,
            heartbeats: Heartbeats::Exact,
            workers: 1,
            settings: settings.map(|(name, value)| (name.to_owned(), value.to_owned())).into(),
            other_cluster: false,
            may_run_twice: false,
            nodes: true,
            autostart: true,
            network_lease: false,
            second_network: false,
            without_bmc: Vec::new(),
        }
    }

    /// The names that later lines of the scenario may refer to.
    pub(crate) fn names(&self) -> Names {
        Names {
            servers: self.servers.clone(),
            instances: self.instances.iter().map(|instance| instance.name.clone()).collect(),
        }
    }
}

fn server_names(count: u64) -> Vec<String> {
    (1..=count).map(|number| format!("s{number}")).collect()
}

/// A function that applies one `given` line to the scenario's setup.
type Given = Box<dyn FnOnce(&mut Setup)>;

/// The phrases that may appear only in `given` lines. Besides these, a `given` line may contain any step
/// phrase.
pub(crate) const GIVEN: &[Phrase<Given>] = &[
    ("real processes", |_| given(|setup| setup.real_processes = true)),
    ("N servers", |f| {
        let names = server_names(f.numbers[0]);
        given(move |setup| setup.servers = names)
    }),
    ("N workers", |f| match f.numbers[0] {
        1 => given(|setup| setup.workers = 1),
        2 => given(|setup| setup.workers = 2),
        _ => Err("there are 1 or 2 workers".to_owned()),
    }),
    ("worker 2 watches another cluster", |_| given(|setup| (setup.workers, setup.other_cluster) = (2, true))),
    ("no server has a node", |_| given(|setup| setup.nodes = false)),
    ("no instance has boot.autostart", |_| given(|setup| setup.autostart = false)),
    ("NEW runs on SERVER", |f| instance(f, Instance::default())),
    ("NEW runs on SERVER from a local disk", |f| {
        instance(f, Instance { on_local_disk: true, ..Instance::default() })
    }),
    ("NEW runs on SERVER and needs N MiB", |f| {
        instance(f, Instance { memory: Some(f.mebibytes()?), ..Instance::default() })
    }),
    ("NEW runs on SERVER as a VM that needs N MiB", |f| {
        instance(f, Instance { is_vm: true, memory: Some(f.mebibytes()?), ..Instance::default() })
    }),
    ("INSTANCE and INSTANCE share a volume", |f| {
        let names = f.names.clone();
        given(move |setup| {
            for instance in setup.instances.iter_mut().filter(|instance| names.contains(&instance.name)) {
                instance.volumes.push(names.join("-"));
            }
        })
    }),
    ("every BMC speaks IPMI", |_| given(|setup| setup.protocol = Protocol::Ipmi)),
    ("every BMC is reached through MAAS", |_| given(|setup| setup.protocol = Protocol::Maas)),
    ("the BMC of SERVER has no power of its own", |f| {
        let names = f.servers[0].names.clone();
        given(move |setup| setup.bmc_needs_mains.extend(names))
    }),
    ("the BMC map has SERVER and SERVER exchanged", rotated),
    ("the BMC map has SERVER SERVER SERVER rotated", rotated),
    ("the storage keeps its locks until N s after a power-off", |f| {
        let time = f.seconds();
        given(move |setup| setup.lock_time = Some(time))
    }),
    ("the cluster tells heartbeats in whole seconds", |_| {
        given(|setup| setup.heartbeats = Heartbeats::WholeSeconds)
    }),
    ("the cluster tells no heartbeats", |_| given(|setup| setup.heartbeats = Heartbeats::Untold)),
    ("the network lease is on", |_| given(|setup| setup.network_lease = true)),
    ("the network lease is on with a second network", |_| {
        given(|setup| (setup.network_lease, setup.second_network) = (true, true))
    }),
    ("SERVER has only the network lease", |f| {
        let names = f.servers[0].names.clone();
        given(move |setup| {
            setup.network_lease = true;
            setup.without_bmc.extend(names);
        })
    }),
    ("SETTING is VALUE", |f| {
        let (name, value) = (f.names[0].clone(), f.texts[0].clone());
        given(move |setup| drop(setup.settings.insert(name, value)))
    }),
    ("an instance may run twice", |_| given(|setup| setup.may_run_twice = true)),
];

fn given(change: impl FnOnce(&mut Setup) + 'static) -> Result<Given, String> {
    Ok(Box::new(change))
}

fn instance(captures: &Captures, kind: Instance) -> Result<Given, String> {
    let instance =
        Instance { name: captures.names[0].clone(), server: captures.servers[0].single()?, ..kind };
    given(move |setup| setup.instances.push(instance))
}

fn rotated(captures: &Captures) -> Result<Given, String> {
    let servers: Vec<String> = captures.servers.iter().map(Servers::single).collect::<Result<_, _>>()?;
    given(move |setup| setup.rotated = servers)
}
