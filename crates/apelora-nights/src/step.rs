//! The steps of a scenario: failures and user actions.

use std::time::Duration;

use crate::phrase::{Captures, Phrase};

/// One step of a scenario: a failure or a user action.
#[derive(Debug, Clone)]
pub enum Step {
    /// Something happens to each of these servers.
    Servers(Vec<String>, ServerEvent),
    /// Something happens to the BMC of each of these servers.
    Bmcs(Vec<String>, BmcEvent),
    Instance(String, InstanceEvent),
    Cluster(ClusterEvent),
    /// Something happens to the network lease of each of these servers.
    Members(Vec<String>, MemberEvent),
    /// A person changes the whole site.
    Person(SiteAction),
    /// Something happens to the worker with this index.
    Worker(usize, WorkerEvent),
    /// Blocks (`true`) or unblocks all writes to the database.
    Lock(bool),
    /// Postpones the expiry of the leader lease by the given number of hours.
    Lease(u64),
    /// Somebody runs `apelora`, and the scenario goes on meanwhile.
    Background(Command),
    /// Somebody runs `apelora`.
    Command {
        command: Command,
        fails: bool,
        says: Option<String>,
    },
}

#[derive(Debug, Clone)]
pub enum ServerEvent {
    Crash,
    Hang,
    CutFromCluster,
    CutFromEverything,
    Reconnect,
    LoseMains,
    RegainMains,
    SwitchOn,
    SwitchOff,
    Repair,
    KillDaemon,
    StopDaemonSlowly,
    UpdateIncus,
    BeginEvacuation,
    Remove,
    BootTime(Duration),
    ReportUuid(String),
    ReportUuidOf(String),
    ReportSwappedUuid,
    /// Requests for its hardware UUID take this long.
    SlowUuid(Duration),
    PresentUnknownCertificate,
    ReportUptime(Option<Duration>),
    FastClock(Duration),
    Mebibytes(u32),
    FillPageCache,
    JoinGroup(String),
    ManualScheduling,
    RefuseMoves,
    /// The starts of the named instance fail, or those of all instances.
    FailStarts(Option<String>),
    AllowStarts,
    /// Whether the cluster lists its instances without their settings.
    HideSettings(bool),
}

#[derive(Debug, Clone)]
pub enum BmcEvent {
    Unreachable,
    Slow(Duration),
    ReadsOn,
    ReadsOff,
    ReadsOffFor(Duration),
    ReadsOffEarly(Duration),
    Reads(String),
    /// It refuses power-offs, with this message if there is one.
    Refuses(Option<String>),
    RefusesWhenOff,
    Ignores,
    LosesAnswer,
    Works,
    SwitchTime(Duration),
    SwitchesOnAfter(Duration),
    WiredTo(String),
    /// It reports this text as `Status.Health`.
    ReportsHealth(String),
    IsOpenBmc,
    ChassisAlwaysOn,
    ChassisUnreadable,
    ChassisWithoutPowerState,
}

#[derive(Debug, Clone)]
pub enum InstanceEvent {
    MoveTo(String),
    Start,
    Stop,
    CreateOn(String),
    Delete,
    /// Incus lists it with the status `Error`.
    Fail,
    Priority(u64),
    StartDelay(Duration),
    Configure {
        key: String,
        value: String,
    },
}

#[derive(Debug, Clone)]
pub enum ClusterEvent {
    RestrictProject(String),
    KeepApart(Vec<String>),
    NewCertificate,
    FalseOffline,
    StartTime(Duration),
    /// Sets Incus' healing threshold in seconds, or switches healing off.
    Healing(Option<u64>),
}

/// An event that only a site with the network lease has. Its player has no commands.
#[derive(Debug, Clone, Copy)]
pub enum MemberEvent {
    RestartAgent,
    KillAgent,
    LoseState,
    Reinstall { with_apelora: bool },
    OpenValve,
    Lock,
    Unlock,
    ConfirmOff,
}

/// What a person does to a site with the network lease.
#[derive(Debug, Clone, Copy)]
pub enum SiteAction {
    EnableLease,
    DisableLease,
    EnableProtection,
    DisableProtection,
    /// Does exactly what the warning of `open-valve` says.
    OpenValvesAsAdvised,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WorkerEvent {
    Kill,
    End,
    Start,
    Freeze,
    Thaw,
}

/// An `apelora` command line, run by an operator or by a tenant.
#[derive(Debug, Clone)]
pub struct Command {
    pub tenant: bool,
    pub arguments: Vec<String>,
}

/// The phrases that describe steps in a scenario file, each with its parser.
pub(crate) const STEPS: &[Phrase<Step>] = &[
    ("SERVER crashes", |f| servers(f, ServerEvent::Crash)),
    ("SERVER hangs", |f| servers(f, ServerEvent::Hang)),
    ("SERVER is cut from the cluster", |f| servers(f, ServerEvent::CutFromCluster)),
    ("SERVER is cut from everything", |f| servers(f, ServerEvent::CutFromEverything)),
    ("SERVER gets its network back", |f| servers(f, ServerEvent::Reconnect)),
    ("SERVER loses mains power", |f| servers(f, ServerEvent::LoseMains)),
    ("SERVER gets mains power back", |f| servers(f, ServerEvent::RegainMains)),
    ("SERVER is switched on by hand", |f| servers(f, ServerEvent::SwitchOn)),
    ("SERVER is switched off by hand", |f| servers(f, ServerEvent::SwitchOff)),
    ("SERVER is repaired", |f| servers(f, ServerEvent::Repair)),
    ("the daemon of SERVER dies", |f| servers(f, ServerEvent::KillDaemon)),
    ("the daemon of SERVER stops slowly", |f| servers(f, ServerEvent::StopDaemonSlowly)),
    ("SERVER gets a newer Incus", |f| servers(f, ServerEvent::UpdateIncus)),
    ("SERVER begins a long evacuation", |f| servers(f, ServerEvent::BeginEvacuation)),
    ("SERVER boots in N s", |f| servers(f, ServerEvent::BootTime(f.seconds()))),
    ("SERVER reports the hardware UUID TEXT", |f| servers(f, ServerEvent::ReportUuid(f.text()))),
    ("SERVER reports the hardware UUID of SERVER", |f| {
        servers(f, ServerEvent::ReportUuidOf(f.servers[1].single()?))
    }),
    ("SERVER reports its hardware UUID in another byte order", |f| {
        servers(f, ServerEvent::ReportSwappedUuid)
    }),
    ("SERVER tells its hardware UUID after N s", |f| servers(f, ServerEvent::SlowUuid(f.seconds()))),
    ("SERVER presents a certificate that nothing confirms", |f| {
        servers(f, ServerEvent::PresentUnknownCertificate)
    }),
    ("the BMC of SERVER does not answer", |f| bmcs(f, BmcEvent::Unreachable)),
    ("the BMC of SERVER answers after N s", |f| bmcs(f, BmcEvent::Slow(f.seconds()))),
    ("the BMC of SERVER reads On", |f| bmcs(f, BmcEvent::ReadsOn)),
    ("the BMC of SERVER reads Off", |f| bmcs(f, BmcEvent::ReadsOff)),
    ("the BMC of SERVER reads Off for N s", |f| bmcs(f, BmcEvent::ReadsOffFor(f.seconds()))),
    ("the BMC of SERVER reads Off N s too early", |f| bmcs(f, BmcEvent::ReadsOffEarly(f.seconds()))),
    ("the BMC of SERVER reads TEXT", |f| bmcs(f, BmcEvent::Reads(f.text()))),
    ("the BMC of SERVER refuses power-offs", |f| bmcs(f, BmcEvent::Refuses(None))),
    ("the BMC of SERVER refuses power-offs and says TEXT", |f| bmcs(f, BmcEvent::Refuses(Some(f.text())))),
    ("the BMC of SERVER refuses power-offs while the server is off", |f| bmcs(f, BmcEvent::RefusesWhenOff)),
    ("the BMC of SERVER ignores power-offs", |f| bmcs(f, BmcEvent::Ignores)),
    ("the BMC of SERVER does not answer power-offs", |f| bmcs(f, BmcEvent::LosesAnswer)),
    ("the BMC of SERVER works again", |f| bmcs(f, BmcEvent::Works)),
    ("the BMC of SERVER needs N s to switch off", |f| bmcs(f, BmcEvent::SwitchTime(f.seconds()))),
    ("the BMC of SERVER switches it on again after N s", |f| bmcs(f, BmcEvent::SwitchesOnAfter(f.seconds()))),
    ("the BMC of SERVER is wired to SERVER", |f| bmcs(f, BmcEvent::WiredTo(f.servers[1].single()?))),
    ("the BMC of SERVER reports the health TEXT", |f| bmcs(f, BmcEvent::ReportsHealth(f.text()))),
    ("the BMC of SERVER is OpenBMC", |f| bmcs(f, BmcEvent::IsOpenBmc)),
    ("the chassis of SERVER always reads On", |f| bmcs(f, BmcEvent::ChassisAlwaysOn)),
    ("the chassis of SERVER cannot be read", |f| bmcs(f, BmcEvent::ChassisUnreadable)),
    ("the chassis of SERVER has no power state", |f| bmcs(f, BmcEvent::ChassisWithoutPowerState)),
    ("INSTANCE moves to SERVER", |f| instance(f, InstanceEvent::MoveTo(f.servers[0].single()?))),
    ("INSTANCE is started by hand", |f| instance(f, InstanceEvent::Start)),
    ("INSTANCE is stopped by hand", |f| instance(f, InstanceEvent::Stop)),
    ("NEW is made on SERVER", |f| instance(f, InstanceEvent::CreateOn(f.servers[0].single()?))),
    ("INSTANCE is listed with the status Error", |f| instance(f, InstanceEvent::Fail)),
    ("INSTANCE is deleted", |f| instance(f, InstanceEvent::Delete)),
    ("INSTANCE has the start priority N", |f| instance(f, InstanceEvent::Priority(f.numbers[0]))),
    ("INSTANCE has a start delay of N s", |f| instance(f, InstanceEvent::StartDelay(f.seconds()))),
    ("INSTANCE is bound to the cluster group VALUE", |f| {
        instance(f, InstanceEvent::Configure { key: "volatile.cluster.group".to_owned(), value: f.text() })
    }),
    ("INSTANCE has TEXT set to TEXT", |f| {
        instance(f, InstanceEvent::Configure { key: f.text(), value: f.texts[1].clone() })
    }),
    ("SERVER is in the cluster group VALUE", |f| servers(f, ServerEvent::JoinGroup(f.text()))),
    ("the project is restricted to the cluster group VALUE", |f| {
        Ok(Step::Cluster(ClusterEvent::RestrictProject(f.text())))
    }),
    ("SERVER has manual scheduling", |f| servers(f, ServerEvent::ManualScheduling)),
    ("SERVER refuses moves", |f| servers(f, ServerEvent::RefuseMoves)),
    ("the cluster keeps INSTANCE and INSTANCE apart", |f| {
        Ok(Step::Cluster(ClusterEvent::KeepApart(f.names.clone())))
    }),
    ("SERVER fails every start", |f| servers(f, ServerEvent::FailStarts(None))),
    ("SERVER fails to start INSTANCE", |f| servers(f, ServerEvent::FailStarts(Some(f.names[0].clone())))),
    ("SERVER no longer fails starts", |f| servers(f, ServerEvent::AllowStarts)),
    ("SERVER lists its instances without settings", |f| servers(f, ServerEvent::HideSettings(true))),
    ("SERVER lists its instances again", |f| servers(f, ServerEvent::HideSettings(false))),
    ("a start takes N s", |f| Ok(Step::Cluster(ClusterEvent::StartTime(f.seconds())))),
    ("SERVER has N MiB of memory", |f| servers(f, ServerEvent::Mebibytes(f.mebibytes()?))),
    ("the page cache of SERVER is full", |f| servers(f, ServerEvent::FillPageCache)),
    ("SERVER reports no uptime", |f| servers(f, ServerEvent::ReportUptime(None))),
    ("SERVER reports an uptime of N s", |f| servers(f, ServerEvent::ReportUptime(Some(f.seconds())))),
    ("SERVER is removed from the cluster", |f| servers(f, ServerEvent::Remove)),
    ("the clock of SERVER is N s fast", |f| servers(f, ServerEvent::FastClock(f.seconds()))),
    ("the cluster lists healthy servers as Offline when its leader changes", |_| {
        Ok(Step::Cluster(ClusterEvent::FalseOffline))
    }),
    ("the cluster heals itself after N s", |f| Ok(Step::Cluster(ClusterEvent::Healing(Some(f.numbers[0]))))),
    ("the cluster no longer heals itself", |_| Ok(Step::Cluster(ClusterEvent::Healing(None)))),
    ("the cluster gets a new certificate", |_| Ok(Step::Cluster(ClusterEvent::NewCertificate))),
    ("the lease agent of SERVER restarts", |f| members(f, MemberEvent::RestartAgent)),
    ("the lease agent of SERVER dies", |f| members(f, MemberEvent::KillAgent)),
    ("the lease agent of SERVER loses its state", |f| members(f, MemberEvent::LoseState)),
    ("SERVER is reinstalled", |f| members(f, MemberEvent::Reinstall { with_apelora: true })),
    ("SERVER is reinstalled without Apelora", |f| members(f, MemberEvent::Reinstall { with_apelora: false })),
    ("a person opens the valve of SERVER", |f| members(f, MemberEvent::OpenValve)),
    ("a person opens the valves as advised", |_| Ok(Step::Person(SiteAction::OpenValvesAsAdvised))),
    ("a person locks SERVER", |f| members(f, MemberEvent::Lock)),
    ("a person unlocks SERVER", |f| members(f, MemberEvent::Unlock)),
    ("a person confirms that SERVER is off", |f| members(f, MemberEvent::ConfirmOff)),
    ("a person enables the network lease", |_| Ok(Step::Person(SiteAction::EnableLease))),
    ("a person disables the network lease", |_| Ok(Step::Person(SiteAction::DisableLease))),
    ("a person enables protection", |_| Ok(Step::Person(SiteAction::EnableProtection))),
    ("a person disables protection", |_| Ok(Step::Person(SiteAction::DisableProtection))),
    ("WORKER is killed", |f| Ok(Step::Worker(f.workers[0], WorkerEvent::Kill))),
    ("WORKER is stopped", |f| Ok(Step::Worker(f.workers[0], WorkerEvent::End))),
    ("WORKER is started", |f| Ok(Step::Worker(f.workers[0], WorkerEvent::Start))),
    ("WORKER stands still", |f| Ok(Step::Worker(f.workers[0], WorkerEvent::Freeze))),
    ("WORKER goes on", |f| Ok(Step::Worker(f.workers[0], WorkerEvent::Thaw))),
    ("the database is locked", |_| Ok(Step::Lock(true))),
    ("the database is free again", |_| Ok(Step::Lock(false))),
    ("the lease of the leading worker ends in N h", |f| Ok(Step::Lease(f.numbers[0]))),
    ("apelora COMMAND fails and says TEXT", |f| run(f, false, true)),
    ("apelora COMMAND fails", |f| run(f, false, true)),
    ("apelora COMMAND says TEXT", |f| run(f, false, false)),
    ("apelora COMMAND", |f| run(f, false, false)),
    ("in the background apelora COMMAND", |f| {
        Ok(Step::Background(Command { tenant: false, arguments: f.command.clone() }))
    }),
    ("as a tenant apelora COMMAND fails and says TEXT", |f| run(f, true, true)),
    ("as a tenant apelora COMMAND fails", |f| run(f, true, true)),
    ("as a tenant apelora COMMAND says TEXT", |f| run(f, true, false)),
    ("as a tenant apelora COMMAND", |f| run(f, true, false)),
];

fn servers(captures: &Captures, event: ServerEvent) -> Result<Step, String> {
    Ok(Step::Servers(captures.servers[0].names.clone(), event))
}

fn members(captures: &Captures, event: MemberEvent) -> Result<Step, String> {
    Ok(Step::Members(captures.servers[0].names.clone(), event))
}

fn bmcs(captures: &Captures, event: BmcEvent) -> Result<Step, String> {
    Ok(Step::Bmcs(captures.servers[0].names.clone(), event))
}

fn instance(captures: &Captures, event: InstanceEvent) -> Result<Step, String> {
    Ok(Step::Instance(captures.names[0].clone(), event))
}

fn run(captures: &Captures, tenant: bool, fails: bool) -> Result<Step, String> {
    let command = Command { tenant, arguments: captures.command.clone() };
    Ok(Step::Command { command, fails, says: captures.texts.first().cloned() })
}
