//! Runs simulated BMCs for external machines, such as VMs. A power-off stops the machine by running a hook
//! program. Redfish and IPMI BMCs are assigned to the members in turn. `MEMBER=maas` uses a simulated MAAS
//! instead.
//!
//! ```text
//! bmcs FOLDER HOOK MEMBER[=maas]...
//! ```
//!
//! Writes the BMC map, the CA certificate and the passwords (`secrets.env`, lines of `NAME=VALUE`) to FOLDER.
//! A power-off request immediately runs `HOOK MEMBER`. The BMC reports Off only after the hook has succeeded
//! and the member's delay has passed, so a machine that can still write is never reported Off. If the hook
//! fails, the power stays On.
//!
//! Lines on standard input: `on MEMBER` (the power is back), `lose MEMBER` (mains power is lost: the hook is
//! run, then the BMC reads Off), `trouble MEMBER unreachable|rejects|ignores|none`, `delay MEMBER SECONDS`,
//! `early MEMBER SECONDS` (a Redfish BMC plays OpenBMC: its system reads Off at once, and the hook runs that much
//! later; 0 ends this), `status`. Each command gets a one-line reply. The program exits at end of input.
#![allow(clippy::print_stdout, clippy::print_stderr)]

mod line_protocol;

use std::error::Error;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use std::{cell::Cell, collections::BTreeMap, env, fs};

use apelora_lab::power::Switch;
use apelora_lab::site::{BmcFault, BmcKind, Site, SitePlan};
use tokio::task::{LocalSet, spawn_blocking, spawn_local};

use self::line_protocol::{lines, reply};
use tokio::time::{Instant, sleep};

/// An effectively infinite power-off delay, so that a simulated BMC never cuts the power itself.
///
/// This program cuts the simulated power instead, after the `HOOK` command has stopped the machine.
const NEVER: Duration = Duration::from_secs(86_400 * 365);
/// How often to check whether a BMC has received a power-off request.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The default delay between stopping a machine and reporting Off. The `delay` command changes it.
const DEFAULT_DELAY: Duration = Duration::from_secs(1);

const USAGE: &str = "usage: bmcs FOLDER HOOK MEMBER[=maas]...";

fn main() -> ExitCode {
    let result = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(Into::into)
        .and_then(|runtime| LocalSet::new().block_on(&runtime, run()));
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("bmcs: {error}");
            ExitCode::FAILURE
        }
    }
}

/// The state of one machine and its BMC.
struct Machine {
    name: String,
    switch: Arc<Switch>,
    hook: PathBuf,
    delay: Cell<Duration>,
    /// How long the machine keeps running after a power-off request.
    early: Cell<Duration>,
    /// The number of pending power-offs.
    pending: Cell<u32>,
}

async fn run() -> Result<(), Box<dyn Error>> {
    let mut arguments = env::args().skip(1);
    let (Some(folder), Some(hook)) = (arguments.next(), arguments.next()) else { return Err(USAGE.into()) };
    let arguments: Vec<String> = arguments.collect();
    let through_maas = |argument: &String| argument.strip_suffix("=maas").map(str::to_owned);
    let members: Vec<String> =
        arguments.iter().map(|argument| through_maas(argument).unwrap_or(argument.clone())).collect();
    if members.is_empty() {
        return Err(USAGE.into());
    }
    let hook = Path::new(&hook).canonicalize().map_err(|error| format!("{hook}: {error}"))?;
    let names: Vec<&str> = members.iter().map(String::as_str).collect();
    // The site's simulated cluster is unused, because the machines are external.
    let mut plan = SitePlan::new(&names, Path::new(&folder));
    for (member, argument) in plan.members.iter_mut().zip(&arguments) {
        if through_maas(argument).is_some() {
            member.bmc = BmcKind::Maas;
        }
    }
    let site = Site::start(plan).await?;
    let secrets: String = site.secrets().iter().map(|(name, value)| format!("{name}={value}\n")).collect();
    fs::write(Path::new(&folder).join("secrets.env"), secrets)?;

    let mut machines = BTreeMap::new();
    for name in &members {
        site.bmc(name)?.set_delay(NEVER);
        let machine = Machine {
            name: name.clone(),
            switch: site.cluster().switch(name)?,
            hook: hook.clone(),
            delay: Cell::new(DEFAULT_DELAY),
            early: Cell::default(),
            pending: Cell::new(0),
        };
        machines.insert(name.clone(), Rc::new(machine));
    }
    reply(&format!("ready {}", site.bmc_map().display()))?;

    let mut lines = lines();
    let mut handled_power_offs: BTreeMap<&String, u32> = BTreeMap::new();
    loop {
        tokio::select! {
            line = lines.recv() => match line {
                Some(line) => reply(&run_command(&site, &machines, &line).unwrap_or_else(|error| format!("error {error}")))?,
                None => return Ok(()),
            },
            () = sleep(POLL_INTERVAL) => {
                for (name, machine) in &machines {
                    let power_offs = site.bmc(name)?.power_offs();
                    if power_offs > handled_power_offs.insert(name, power_offs).unwrap_or(0) {
                        stop_machine(machine);
                    }
                }
            }
        }
    }
}

/// Stops the machine by running the external command `machine.hook`, then cuts the simulated power.
fn stop_machine(machine: &Rc<Machine>) {
    let machine = Rc::clone(machine);
    machine.pending.set(machine.pending.get() + 1);
    spawn_local(async move {
        sleep(machine.early.get()).await;
        let (hook, name) = (machine.hook.clone(), machine.name.clone());
        let hook_task = spawn_blocking(move || {
            Command::new(hook).arg(name).stdin(Stdio::null()).stdout(Stdio::null()).status()
        });
        match hook_task.await {
            Ok(Ok(status)) if status.success() => {
                sleep(machine.delay.get()).await;
                machine.switch.power_off(Instant::now(), Duration::ZERO);
            }
            failed => eprintln!("bmcs: {} stays on: its hook failed: {failed:?}", machine.name),
        }
        machine.pending.set(machine.pending.get() - 1);
    });
}

fn run_command(
    site: &Site,
    machines: &BTreeMap<String, Rc<Machine>>,
    line: &str,
) -> Result<String, Box<dyn Error>> {
    let words: Vec<&str> = line.split_whitespace().collect();
    if words == ["status"] {
        let member_status = |name: &String, machine: &Machine| -> Result<String, Box<dyn Error>> {
            let bmc = site.bmc(name)?;
            let power = if machine.switch.is_on(Instant::now()) { "on" } else { "off" };
            let pending = if machine.pending.get() > 0 { ",ending" } else { "" };
            Ok(format!("{name}={power}{pending},asked:{},off:{}", bmc.power_off_requests(), bmc.power_offs()))
        };
        let all = machines.iter().map(|(name, machine)| member_status(name, machine));
        return Ok(all.collect::<Result<Vec<_>, _>>()?.join(" "));
    }
    let (Some(verb), Some(member)) = (words.first(), words.get(1)) else {
        return Err(format!("unknown: {line}").into());
    };
    let machine = machines.get(*member).ok_or_else(|| format!("no member {member}"))?;
    let bmc = site.bmc(member)?;
    match (*verb, words.get(2).copied()) {
        ("on", None) if machine.pending.get() > 0 => return Err(format!("{member} is being ended").into()),
        ("on", None) => {
            machine.switch.set_mains(Instant::now(), true);
            machine.switch.power_on(Instant::now());
        }
        ("lose", None) => stop_machine(machine),
        ("delay", Some(seconds)) => machine.delay.set(Duration::try_from_secs_f64(seconds.parse()?)?),
        ("early", Some(seconds)) => {
            let early = Duration::try_from_secs_f64(seconds.parse()?)?;
            bmc.redfish().ok_or("only a Redfish BMC can play OpenBMC")?.set_openbmc();
            bmc.set_fault((!early.is_zero()).then_some(&BmcFault::OffEarly(early)));
            machine.early.set(early);
        }
        ("trouble", Some("unreachable")) => bmc.set_fault(Some(&BmcFault::Unreachable)),
        ("trouble", Some("rejects")) => bmc.set_fault(Some(&BmcFault::Rejects)),
        ("trouble", Some("ignores")) => bmc.set_fault(Some(&BmcFault::Ignores)),
        ("trouble", Some("none")) => bmc.set_fault(None),
        _ => return Err(format!("unknown: {line}").into()),
    }
    Ok(format!("done {line}"))
}
