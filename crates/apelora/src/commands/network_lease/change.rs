//! `network-lease enable` and `disable`: gathers the facts, and carries out the steps.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use apelora_client::Client;
use apelora_client::api::Member;
use apelora_fencing::network_lease::unanswered_addresses;
use apelora_lease::change::{self, Cause, Facts, Step, Wanted};
use apelora_lease::{BARRED_REBOOT, LEASE, Phase, Roster, Round, roster};
use apelora_sharing::{HostReport, Key};
use apelora_status::Product;
use apelora_status::condition::ServerState;
use apelora_status::text::Describe as _;

use super::layout::{Layout, address_of, moved_hosts};
use super::{networks, pools};
use crate::cli::{ConfigArgs, Flags, NetworkLeaseArgs};
use crate::command_error::CommandError;
use crate::commands::{api_client, setup};
use crate::config::{ClientUser, EnvVars, Installation};
use crate::local::files::Files;
use crate::output::{print_line, print_message, say};
use crate::printable::printable;
use crate::sharing::link::{Agents, LONG};
use crate::sharing::network_lease::roster_of;
use crate::sharing::protocol::{Change, Changed, Request};
use crate::sharing::state::{Joined, State};
use crate::system;

/// The time between two looks at the members.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// One run of a command.
struct Run<'a> {
    environment: &'a EnvVars,
    files: Files,
    joined: Joined,
    product: Product,
    /// The cluster's members, if they can be read.
    cluster: Option<Vec<String>>,
    /// The shared roster, as this run has found or left it.
    roster: Option<Roster>,
    /// The version that has `roster`. The next step is refused if another run has changed the roster since.
    base: u64,
    /// The version that has made `roster`.
    made_in: u64,
    since: Instant,
    has_asked: bool,
}

pub(super) fn enable(args: &NetworkLeaseArgs, environment: &EnvVars) -> Result<(), CommandError> {
    let mut run = Run::begin(environment)?;
    if !run.product.is_incus() {
        return Err(CommandError::escaped(
            "the network lease needs Incus, because nothing would keep LXD from starting instances after a \
             boot; protect the servers by their BMCs:",
        )
        .advising("apelora bmc add"));
    }
    let cluster = run.cluster.as_ref().ok_or_else(|| {
        CommandError::escaped(
            "this host cannot read the cluster's members; run the command where Incus answers",
        )
    })?;
    let hosts = run.joined.version.roster().hosts;
    let rejoin = |(name, address): (String, IpAddr)| {
        format!(
            "the cluster lists {name} at {address}, but it has joined Apelora from another address. If that was another \
             machine, run `apelora host remove {name}` first. Let it join with `apelora host add {name}`"
        )
    };
    let moved: Vec<_> =
        moved_hosts(&hosts, setup::member_urls(&run.files, environment)?).into_iter().map(rejoin).collect();
    if !moved.is_empty() {
        return Err(failure("nothing was changed", &moved));
    }
    // A lease that is on must still be able to follow the cluster's members.
    let pool_objection = pools::objection(&run.files, environment)?;
    if let Some(objection) = pool_objection.as_ref().filter(|_| run.phase() == Phase::Off) {
        return Err(CommandError::Failed(format!("the network lease stays disabled.\n{objection}")));
    }
    let layout =
        |args| Layout::wanted(cluster, &hosts, run.roster.as_ref(), args).map_err(CommandError::escaped);
    let mut with_offers = args.clone();
    // An interrupted change goes on as it is.
    if matches!(run.phase(), Phase::On | Phase::Off) {
        let members = layout(args)?.members;
        let reports = run.agents()?.ask_all::<HostReport>(hosts.clone(), Request::Refresh)?.into_iter();
        let reports = reports.filter_map(|(name, report)| Some((name, report.ok()?))).collect();
        with_offers.member_address.extend(networks::offer(&members, &reports, args.yes)?);
    }
    let wanted = layout(&with_offers)?;
    let step = next_step(Some(&wanted), &run.look()?);
    if step != Step::Done {
        // The way back from an interrupted release needs no other host.
        if step != Step::Enter(Phase::On) || run.phase() == Phase::Trial {
            run.check_hosts()?;
        }
        run.refuse_early(&step)?;
        announce(&wanted, run.phase())?;
        setup::confirm(args.yes)?;
    }
    let round = run.carry_out(Some(&wanted))?;
    for (name, report) in round.iter().flat_map(Round::members) {
        print_line(&match report.map(|report| &report.hindrance) {
            Some(None) => format!("{name} can arm."),
            Some(Some(hindrance)) => {
                format!("{name} STAYS UNARMED, and the lease does not protect it: {hindrance}.")
            }
            None => format!("{name} does not answer."),
        })?;
        for address in round.iter().flat_map(|round| unanswered_addresses(round, name)) {
            print_line(&format!(
                "{name} does not answer at {address}, so that network is not known to carry its lease. Open the UDP port \
                 {} there.",
                wanted.port
            ))?;
        }
    }
    say(
        "",
        &format!(
            "The network lease is on{}. The leading worker arms each member whose instances it could restart, unless it \
             is in a dry run. `apelora status` says which are protected.",
            if step == Step::Done { " already, with these members" } else { "" }
        ),
    )?;
    pool_objection.iter().flat_map(|text| text.lines()).try_for_each(print_line)
}

pub(super) fn disable(is_confirmed: bool, environment: &EnvVars) -> Result<(), CommandError> {
    let mut run = Run::begin(environment)?;
    if run.phase() == Phase::Off {
        return print_line("The network lease is disabled already.");
    }
    run.refuse_early(&next_step(None, &run.look()?))?;
    say(
        "",
        "This releases every member, and disables the network lease. A member that fails then needs its BMC, or a \
         manual confirmation that it is powered off.",
    )?;
    setup::confirm(is_confirmed)?;
    run.carry_out(None)?;
    print_line("The network lease is disabled.")
}

/// Returns the next step towards `wanted`. `None` wants the lease off.
fn next_step(wanted: Option<&Layout>, facts: &Facts) -> Step {
    let is_present = |layout| facts.present.as_ref().is_some_and(|(roster, _)| Layout::of(roster).eq(layout));
    let wanted =
        wanted.map_or(Wanted::Off, |layout| if is_present(layout) { Wanted::Same } else { Wanted::Other });
    change::next(wanted, facts)
}

/// Says in plain words what the person agrees to.
fn announce(wanted: &Layout, phase: Phase) -> Result<(), CommandError> {
    let list = |words: Vec<String>| words.join(", ");
    let member = |member: &roster::Member| {
        format!("{} ({})", member.name, list(member.addresses.iter().map(ToString::to_string).collect()))
    };
    say(
        "",
        &format!("The network lease will have {}. Then:", list(wanted.members.iter().map(member).collect())),
    )?;
    let mut points = vec![
        format!(
            "A member that hears too few of the others for {} s closes its valve: it sends nothing, and neither do its \
             instances. If the whole network fails, ALL valves close. They open when it returns.",
            LEASE.as_secs()
        ),
        format!(
            "If the others still hear each other, they bar that member, and its instances start on other servers. {} \
             minutes after it learns of that, it REBOOTS without a shutdown. What it has not written yet is lost.",
            BARRED_REBOOT.as_secs() / 60
        ),
        "After a crash or a power cut, Incus waits until the member hears the others. `apelora network-lease open-valve` \
         ends that wait, and opens a closed valve."
            .to_owned(),
        format!("The UDP port {} must stay open between all hosts. If it is blocked, all valves close.", wanted.port),
        "Each RBD image needs the feature exclusive-lock. Apelora sees only the pool's setting for new images, so check \
         older ones with `rbd info`."
            .to_owned(),
        "Whoever has the key can isolate and reboot members. Root on every host has it, and so has the worker."
            .to_owned(),
    ];
    points.extend((!wanted.open_ports.is_empty()).then(|| {
        format!(
            "These ports pass a closed valve: {}. If traffic of instances or storage uses them, data can be destroyed.",
            list(wanted.open_ports.iter().map(ToString::to_string).collect())
        )
    }));
    points.extend((phase == Phase::On).then(|| {
        "The lease protects nobody during this change. If the new roster fails its trial, the lease stays off.".to_owned()
    }));
    points.iter().try_for_each(|point| say("* ", point))
}

/// Whether a proof about the member is being made or used. A new roster would end it.
fn is_in_recovery(member: &Member) -> bool {
    member.in_progress.is_some()
        || match member.condition.state {
            ServerState::BeingFenced => true,
            ServerState::Unknown => member.fenced,
            _ => member.condition.is_failing_over(),
        }
}

impl<'a> Run<'a> {
    fn begin(environment: &'a EnvVars) -> Result<Self, CommandError> {
        let files = Files::open(Installation::new(environment))?;
        Agents::refresh_own(&files)?;
        let joined = State(&files).required()?;
        let (product, cluster) = setup::members(&files, environment)?;
        Ok(Self {
            product,
            cluster,
            roster: roster_of(&joined.version).map_err(CommandError::escaped)?,
            base: joined.version.number,
            made_in: joined.version.changed_in(&Key::NetworkLease),
            since: Instant::now(),
            has_asked: false,
            environment,
            files,
            joined,
        })
    }

    fn phase(&self) -> Phase {
        self.roster.as_ref().map_or(Phase::Off, |roster| roster.phase)
    }

    fn agents(&self) -> Result<Agents<'_>, CommandError> {
        Agents::new(&self.files, &self.joined)
    }

    /// Refuses unless every host runs.
    fn check_hosts(&self) -> Result<(), CommandError> {
        let reports =
            self.agents()?.ask_all::<HostReport>(self.joined.version.roster().hosts, Request::Refresh)?;
        let faults = reports.into_iter().filter_map(|(name, report)| {
            let cause = report.err()?;
            Some(format!(
                "{name} must run for this, but {cause}. Bring it back, or take it out with `incus cluster remove` and \
                 `apelora host remove`"
            ))
        });
        match Vec::from_iter(faults) {
            faults if faults.is_empty() => Ok(()),
            faults => Err(failure("nothing was changed", &faults)),
        }
    }

    /// Nobody should answer the question, only to be refused.
    fn refuse_early(&self, step: &Step) -> Result<(), CommandError> {
        match step {
            Step::Refuse(causes) if matches!(self.phase(), Phase::On | Phase::Off) => {
                let causes: Vec<_> = causes.iter().map(Cause::describe).collect();
                Err(failure("nothing was changed", &causes))
            }
            _ => Ok(()),
        }
    }

    fn members(&self) -> Result<Vec<Member>, CommandError> {
        let config = ConfigArgs { config: None, settings: Flags::new(Vec::new()) };
        let (settings, _) = config.load(self.environment.clone())?;
        let client = Client::new(ClientUser::config_or_cloud(self.environment, settings, print_message)?)?;
        Ok(api_client::block_on(client.members())?.members)
    }

    fn look(&self) -> Result<Facts, CommandError> {
        let hosts = self.joined.version.roster().hosts;
        let mut facts = Facts { has_asked: self.has_asked, waited: self.since.elapsed(), ..Facts::default() };
        if self.phase() == Phase::Releasing {
            let reports = self.agents()?.ask_all::<HostReport>(hosts.clone(), Request::Refresh)?.into_iter();
            let installed =
                reports.filter(|(_, report)| report.as_ref().is_ok_and(|it| it.version >= self.made_in));
            facts.installed = installed.map(|(name, _)| name).collect();
        }
        if let Some(roster) = self.roster.clone().filter(|roster| roster.phase != Phase::Off) {
            let is_gone = |member: &&roster::Member| {
                self.cluster.as_ref().is_some_and(|cluster| !cluster.contains(&member.name))
                    || hosts
                        .get(&member.name)
                        .is_some_and(|host| !member.addresses.contains(&address_of(host)))
            };
            facts.gone = roster.members.iter().filter(is_gone).map(|member| member.name.clone()).collect();
            facts.present = Some(super::ask(&roster).map(|round| (roster, round))?);
        }
        // Last, so that it shows a recovery that has begun before the agents' reports.
        match self.members() {
            Ok(members) => {
                let off = members.iter().filter(|member| member.fenced).map(|member| member.name.clone());
                facts.off = BTreeSet::from_iter(off);
                facts.recovery = members.iter().find(|member| is_in_recovery(member)).map(|member| {
                    format!(
                        "the failover of {} is in progress; wait until `apelora status` says that it is over",
                        member.name
                    )
                });
            }
            Err(error) => {
                facts.recovery = Some(format!(
                    "it is not known whether a failover is in progress: {error}. Bring a server and its database \
                     back. Until then, `apelora network-lease open-valve` is the way out of a closed valve"
                ));
            }
        }
        if State(&self.files).required()?.version.changed_in(&Key::NetworkLease) > self.made_in {
            return Err(CommandError::escaped(
                "another command changes the network lease at the same time, so this one stops; see whether to \
                 repeat it:",
            )
            .advising("apelora network-lease show"));
        }
        Ok(facts)
    }

    /// Takes the steps until the roster is as wanted. Returns the last reports of a lease that is on.
    fn carry_out(&mut self, wanted: Option<&Layout>) -> Result<Option<Round>, CommandError> {
        self.since = Instant::now();
        self.take_steps(wanted).map_err(|error| match self.phase() {
            Phase::On | Phase::Off => error,
            Phase::Trial | Phase::Releasing => CommandError::Failed(format!(
                "{error}\nThe change is not finished, and until it is, the lease protects nobody. Repeating the command \
                 goes on from here."
            )),
        })
    }

    fn take_steps(&mut self, wanted: Option<&Layout>) -> Result<Option<Round>, CommandError> {
        loop {
            let facts = self.look()?;
            match next_step(wanted, &facts) {
                Step::Done => return Ok(facts.present.map(|(_, round)| round)),
                Step::Wait => std::thread::sleep(POLL_INTERVAL),
                Step::Enter(Phase::Releasing) => {
                    self.enter(Phase::Releasing)?;
                    self.has_asked = true;
                    print_message("Waiting until every member has confirmed its release.");
                }
                Step::Enter(phase) => {
                    return self.enter(phase).map(|()| facts.present.map(|(_, round)| round));
                }
                Step::Replace => {
                    self.replace(wanted)?;
                    let Some((roster, _)) = &facts.present else { continue };
                    for name in facts.off.iter().filter(|name| roster.seat(name).is_some()) {
                        print_message(&printable(&format!(
                            "{name} is fenced, and does not learn of this. If it still runs, reset it. Do not open \
                             its valve."
                        )));
                    }
                }
                Step::Refuse(causes) => {
                    return Err(self.give_up(&Vec::from_iter(causes.iter().map(Cause::describe))));
                }
            }
        }
    }

    /// Leaves the lease on or off, and returns the command's error.
    fn give_up(&mut self, causes: &[String]) -> CommandError {
        let undone = match self.phase() {
            Phase::On | Phase::Off => Ok("nothing was changed"),
            Phase::Releasing => {
                self.enter(Phase::On).map(|()| "the change is refused, and the lease is on as before")
            }
            Phase::Trial => self.replace(None).map(|()| "the trial has failed, and the lease is off"),
        };
        match undone {
            Ok(outcome) => failure(outcome, causes),
            Err(error) => {
                failure(&format!("the change is refused, and could not be taken back ({error})"), causes)
            }
        }
    }

    fn enter(&mut self, phase: Phase) -> Result<(), CommandError> {
        self.roster.clone().map_or(Ok(()), |roster| self.share(Roster { phase, ..roster }))
    }

    fn replace(&mut self, wanted: Option<&Layout>) -> Result<(), CommandError> {
        // The time keeps it growing after the hosts have begun to share anew.
        let after = self.roster.as_ref().map_or(0, |roster| roster.generation).saturating_add(1);
        let (generation, key) = (after.max(system::unix_time().as_secs()), roster::Key(system::random()?));
        let Some(wanted) = wanted else {
            return self.share(Layout::NONE.roster(generation, Phase::Off, key));
        };
        self.share(wanted.roster(generation, Phase::Trial, key))?;
        print_message("Waiting until every member has tried its valve. That can take a minute.");
        Ok(())
    }

    fn share(&mut self, roster: Roster) -> Result<(), CommandError> {
        let request = Request::Change {
            base: self.base,
            change: Change::NetworkLease(roster.to_text()),
            is_trial: false,
        };
        let changed: Changed = self.agents()?.ask(&request, &[], LONG)?;
        if !changed.behind.is_empty() {
            print_message(&printable(&changed.sentence()));
        }
        (self.roster, self.base, self.made_in) = (Some(roster), changed.number, changed.number);
        self.since = Instant::now();
        Ok(())
    }
}

fn failure(outcome: &str, causes: &[String]) -> CommandError {
    let causes: String = causes.iter().map(|cause| format!("\n  {}.", printable(cause))).collect();
    CommandError::Failed(format!("{outcome}:{causes}"))
}
