//! The inputs of the supervisor ([`Event`]) and its outputs ([`Effect`]).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use apelora_fencing::bmc_map::{MapEntry, MapSha, MapState};
use apelora_fencing::cluster_view::{
    ClusterView, Healing, MemberReport, NewConnection, SecondView, ViewError,
};
use apelora_fencing::ids::ClusterId;
use apelora_fencing::invariant::Invariant;
use apelora_fencing::network_lease::NetworkLeaseInput;
use apelora_fencing::proof::{Reading, Reported, SendReport};
use apelora_fencing::storage_lease::LeaseReading;
use apelora_fencing::stored_rows::StoredState;
use apelora_fencing::write::{CommitError, Committed, Write};
use apelora_fencing::{BootTime, MemberName, ReasonCode, RecordId, Ticket};
use apelora_lease::{Orders, Round};

use crate::PossibleOutage;

/// Why the power-off of a member may only end instances.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stranded {
    /// The plan restarts none of them.
    NoRestart,
    /// There is no recent reading to plan with.
    TargetsUnread,
}

/// An input of the supervisor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// The result of [`Effect::StartPass`].
    Pass(Box<Pass>),
    /// The result of an effect, identified by the effect's ticket. The supervisor ignores results that it no
    /// longer awaits.
    Done(Ticket, EffectOutcome),
    /// The leader lease was renewed. The value is the new deadline on the local clock: the lease's expiry
    /// minus the safety margin.
    Renewed(BootTime),
    /// The leader lease is lost.
    Lost,
    /// The timer set by the latest [`Effect::Wake`] has fired.
    Woke,
}

/// Everything that one pass reads.
///
/// The worker reads the cluster first, then the storage leases, the database and the BMC map.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pass {
    /// The ticket of the [`Effect::StartPass`].
    pub ticket: Ticket,
    /// The member list.
    pub view: Result<ClusterView, ViewError>,
    /// A second member list, fetched from a different member to cross-check `view`.
    pub second: SecondView,
    /// Whether the cluster restarts instances itself.
    pub healing: Healing,
    /// The cluster's `core.shutdown_timeout`; `None` if it is not set or cannot be read.
    pub shutdown_timeout: Option<Duration>,
    /// The id of the cluster that answered, if known.
    pub cluster: Option<ClusterId>,
    /// The certificates from which the worker has followed this cluster to its present one.
    pub former_ids: Vec<ClusterId>,
    /// Whether a new connection to a running member works.
    pub connection: NewConnection,
    /// The members whose power-off may only end instances, from [`crate::Recovery::stranded_members`].
    pub stranded: BTreeMap<MemberName, Stranded>,
    /// What members report about themselves. A member is missing if nothing is known about it.
    pub reports: BTreeMap<MemberName, MemberReport>,
    /// The lease readings of all lockspaces that could be read.
    pub storage_leases: Vec<LeaseReading>,
    /// What is known about the network lease; `None` while it is off.
    pub network_lease: Option<NetworkLeaseInput>,
    /// From [`crate::NetworkWatch::outage`].
    pub outage: Option<PossibleOutage>,
    /// The fencing state stored in the database; `None` if it could not be read.
    pub stored: Option<StoredState>,
    /// The BMC map.
    pub map: MapState,
    /// An unused id, in case this pass opens a power-off record.
    pub fresh_id: RecordId,
}

/// The result of an effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EffectOutcome {
    /// The result of [`Effect::Commit`] or [`Effect::Permit`].
    Committed(Result<Committed, CommitError>),
    /// The result of [`Effect::Open`].
    Opened(Result<(), BmcError>),
    /// The result of [`Effect::Read`].
    Read(ReadDone),
    /// The result of [`Effect::SendOff`].
    Sent(SendReport),
    /// The result of [`Effect::AskAgents`]; `None` if there is no roster, or nothing could be sent.
    Agents(Option<Round>),
}

/// One attempt to read a BMC's identity and power state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadDone {
    /// When the reading started.
    pub began: BootTime,
    /// When the reading ended.
    pub ended: BootTime,
    /// What the BMC reported.
    pub result: Result<Reported, BmcError>,
}

/// Why a BMC session could not be opened or read.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct BmcError {
    /// The reason code.
    pub reason: ReasonCode,
    /// Whether a retry one second later may succeed.
    ///
    /// True after a refused connection or a 503.
    pub transient: bool,
    /// A description of the error, limited in length and without secrets.
    pub detail: String,
}

/// The BMC to connect to, together with the version of the BMC map that names it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Target {
    /// The member that the BMC belongs to.
    pub member: MemberName,
    /// The member's entry in the map.
    pub entry: Arc<MapEntry>,
    /// The SHA digest that identifies the version of the BMC map.
    pub map: MapSha,
    /// What the session must do differently.
    pub mode: SessionMode,
}

/// How a BMC session is opened and read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum SessionMode {
    /// The first provider is asked first, and only for identity and power state.
    #[default]
    Normal,
    /// The second provider is asked first, because the first has failed to switch the server off.
    SecondFirst,
    /// A regular check: the session also finds out whether a power-off would be allowed.
    Check,
}

/// An action that the worker must carry out for the supervisor.
///
/// The worker carries out effects in the order in which the supervisor returns them. An effect with a ticket
/// is answered by [`Event::Done`], with two exceptions: `StartPass` is answered by [`Event::Pass`], and
/// `Close` has no answer.
#[derive(Debug, PartialEq, Eq)]
pub enum Effect {
    /// Start a pass and answer with [`Event::Pass`] within `Limits::pass_deadline`. A newer `StartPass`
    /// replaces an older one.
    StartPass(Ticket),
    /// Commit this write.
    Commit(Ticket, Write),
    /// Commit a power-off permit to the database, and keep it for the BMC session's `SendOff`.
    Permit(Ticket, apelora_fencing::proof::PermitRequest),
    /// Open a BMC session before the given deadline. The ticket identifies the session in `Read`, `SendOff`
    /// and `Close`.
    Open(Ticket, Target, BootTime),
    /// Read identity and power state in this session by the given deadline.
    Read(Ticket, BootTime),
    /// Send the power-off request in the BMC session that the ticket identifies, before the given deadline.
    ///
    /// The worker must hold a permit, and the given reading must be the session's latest.
    SendOff(Ticket, Reading, BootTime),
    /// Close the BMC session. The supervisor ignores any results that still arrive from it.
    Close(Ticket),
    /// Ask all agents of the network lease for a report, at once and with these orders. Answer within a second.
    AskAgents(Ticket, Orders),
    /// Renew the leader lease now, because it would expire too soon for a power-off.
    ///
    /// The regular renewals leave 15 to 25 s, which does not always cover a permit and its request.
    /// A successful renewal is reported as [`Event::Renewed`].
    Renew,
    /// Send [`Event::Woke`] at the given time. A newer `Wake` replaces an older one.
    Wake(BootTime),
    /// Log that an effect was withheld, because it would violate this invariant.
    Violation(Invariant),
    /// Leadership has ended: stop everything and release the leader lease.
    StepDown(StepDownCause),
}

/// Why leadership ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum StepDownCause {
    /// The leader lease has expired according to the worker's own clock.
    LeaderLeaseExpired,
    /// A write found that another worker has become leader, or this worker lost the leader lease.
    Deposed,
    /// The cluster reports the worker's own host as Offline. The worker must not try to lead until that host
    /// is Online again.
    OwnHostOffline,
    /// The database belongs to another cluster. The worker must not try to lead again.
    OtherCluster,
}
