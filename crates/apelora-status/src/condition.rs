//! A server's condition: the typed facts from which its one [`ServerState`], its codes and its sentences follow.
//!
//! The leader publishes a condition, [`Condition::amend`] adds what was stored after its pass, and `words` has the text.

mod reason_text;
mod restarts;
mod state;
mod words;

use std::time::Duration;

use apelora_fencing::cluster_view::{EvacuationStatus, ListedStatus, SignOfLife};
use apelora_fencing::obstacle::Obstacle;
use apelora_fencing::wait::Wait;
use apelora_fencing::{ProofKind, ReasonCode, Way};
use serde::{Deserialize, Serialize};

pub use self::reason_text::{inspection_hint, persistent_reason_text, transient_reason_text};
pub use self::restarts::RestartSummary;
pub use self::state::{ServerState, Severity};
pub use self::words::Summary;
use crate::Product;

/// What is the matter with a server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Condition {
    /// Why it is in its state.
    pub cause: Cause,
    /// For how long it has been silent or fenced, as of the leader's report.
    pub since: Option<Duration>,
    /// Its power lock.
    pub lock: Option<Lock>,
    /// Whether its valve is closed.
    pub is_isolated: bool,
    /// Whether the condition lasts until an operator acts.
    pub needs_person: bool,
    /// Whether it is unreachable and within its boot time, even if it is locked or evacuated.
    pub may_be_booting: bool,
    /// What else an operator should know, in the order in which it is shown.
    pub remarks: Vec<Remark>,
}

/// Why a server is in its state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Cause {
    /// It runs.
    Healthy,
    /// It runs, and another member has a newer version of this product.
    NewerPeer(Product),
    /// It runs, but could not be powered off if it failed.
    Unprotected(ReasonCode),
    /// It answers, and its instances were moved away or stopped on purpose.
    Evacuated(EvacuationStatus),
    /// It answers, and its evacuation was forgotten or interrupted.
    NotRestored(EvacuationStatus),
    /// It is evacuated, and does not answer.
    Unreachable(Unreachable),
    /// It is offline, and the leader leaves it alone because of a power lock.
    Locked,
    /// It is not back from a cluster outage, and the readings that speak against a power-off may date from that.
    Late(ReasonCode),
    /// It is fenced when its grace period ends.
    Countdown {
        /// The rest of the grace period.
        left: Duration,
        /// What will fence it; `None` if both its BMC and its network lease can.
        way: Option<Way>,
    },
    /// Its BMC has failed, and the leader has not heard the lease agents yet.
    AwaitsAgents,
    /// Fencing waits for a reason that passes by itself.
    Delayed {
        /// That reason.
        reason: ReasonCode,
        /// Whether nothing else is known to prevent the power-off.
        will_be_fenced: bool,
    },
    /// Apelora cannot fence it.
    Blocked(Blocker),
    /// It is Offline, but has shown a sign of life.
    StillRuns {
        /// That sign; `None` if it has just ended.
        sign: Option<SignOfLife>,
        /// The program that runs the cluster.
        product: Product,
        /// For how long it is left on; `None` if no instance would fail over.
        left: Option<Duration>,
        /// Whether a power-off follows, even if the sign lasts.
        will_be_fenced: bool,
    },
    /// It is offline, and within its boot time.
    Booting {
        /// Why it may be booting.
        start: BootStart,
        /// The rest of its boot time.
        left: Duration,
        /// For how long its instances have been down, if it has any.
        down_for: Option<Duration>,
    },
    /// A power-off or a bar is in progress.
    Fencing {
        /// Which of the two.
        way: Way,
        /// Whether it has been sent.
        is_sent: bool,
    },
    /// A proof of fencing holds.
    Fenced(Fenced),
    /// The member list cannot be read.
    Unreadable,
    /// The cluster reports a status that this version does not know.
    StrangeStatus(ListedStatus),
    /// No worker has checked it lately. This has the age of the latest pass, and what that found.
    Outdated(Option<Duration>, Option<Box<Condition>>),
    /// Only the BMC map names it.
    OnlyMapped,
    /// The cluster no longer lists it.
    Removed,
}

/// What is known about an evacuated server that does not answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Unreachable {
    /// Its BMC reads On, while instances wait for it.
    ReadsOn,
    /// Its BMC is being read for a proof.
    Watched,
    /// Its BMC shows nothing that helps.
    Unwatched,
}

/// Why a server cannot be fenced.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Blocker {
    /// The reason.
    pub reason: ReasonCode,
    /// What the reason prevents.
    pub way: Way,
    /// Whether the network lease was its only protection.
    pub lacks_bmc: bool,
    /// Whether the grace period has ended.
    pub is_overdue: bool,
    /// Whether its BMC was sent a power-off in this failure.
    pub was_sent: bool,
}

/// Why a server may be booting.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BootStart {
    /// The whole cluster was down, and the boot time begins when the server has power.
    AwaitsPower,
    /// The whole cluster was down, and the network lease fences the server after its boot time.
    AwaitsLease,
    /// It was powered on or restarted, this long ago if that is stored yet.
    PoweredOn(Option<Duration>),
}

/// The proof that holds for a server, and what follows from it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fenced {
    /// The kind of the proof.
    pub proof: ProofKind,
    /// Whether its BMC was sent a power-off in this failure.
    pub was_sent: bool,
    /// The user whose confirmation is the proof.
    pub confirmed_by: Option<String>,
    /// When it reboots, if it is barred and its agent has reported that.
    pub reboot: Option<crate::network_lease::BarredReboot>,
    /// How far its failover is.
    pub failover: Failover,
}

/// How far the failover of a fenced server is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Failover {
    /// The leader has not seen the proof yet.
    Unseen,
    /// Restarts are in progress.
    Running,
    /// The restarts wait for the end of a dry run.
    DryRun,
    /// The restarts wait for this obstacle.
    Blocked(Obstacle),
    /// No restart is left to do.
    Ended,
}

/// A power lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Lock {
    /// A user holds it.
    Work,
    /// The server took it this long ago, as it shut down.
    Shutdown(Duration),
}

/// A fact that accompanies the cause.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Remark {
    /// The hardware UUID that it reports, which is not the mapped one.
    OwnUuid(String),
    /// A manual confirmation would let its instances fail over.
    MayConfirm,
    /// Its lock prevents no failover after another proof.
    LockAllowsFailover,
    /// The expiry of its storage lease would fence it.
    HasStorageLease,
    /// Only its network lease protects it.
    HasNetworkLease,
    /// It has failed this often within [`FLAPPING_TIME`](apelora_fencing::wait::FLAPPING_TIME).
    Flapping(usize),
    /// The wait for a proof or a restart has lasted too long, for no known reason.
    Overdue,
    /// Fencing is overdue, because the server gets time for a new boot or a late switch port.
    MoreTime,
    /// Fencing is overdue, because the grace period has begun again.
    GraceRestarted,
    /// Fencing is overdue, because the server was given time to boot.
    BootTimeEnded,
    /// It may still run instances that were moved away.
    DoubleRun,
}

/// What an Apelora server knows about a member that the leader's pass may not have seen.
#[derive(Clone, Debug, Default)]
pub struct Amendment<'a> {
    /// Its stored power lock.
    pub lock: Option<Lock>,
    /// The power-off or the bar whose permit is stored, while that is in progress.
    pub sent: Option<Way>,
    /// Whether its agent reports a closed valve.
    pub is_isolated: bool,
    /// Whether a time without a member list has just ended.
    pub is_after_gap: bool,
    /// The user whose confirmation is its latest proof.
    pub confirmed_by: Option<&'a str>,
}

impl From<Cause> for Condition {
    fn from(cause: Cause) -> Self {
        Self {
            cause,
            since: None,
            lock: None,
            is_isolated: false,
            needs_person: false,
            may_be_booting: false,
            remarks: Vec::new(),
        }
    }
}

impl Condition {
    /// Adds a remark.
    pub fn with(mut self, remark: Remark) -> Self {
        self.remarks.push(remark);
        self
    }

    /// Sets whether an operator must act.
    pub fn with_needs_person(self, needs_person: bool) -> Self {
        Self { needs_person, ..self }
    }

    /// Returns the condition that the leader's next pass will find, as far as `later` determines it.
    pub fn amend(mut self, later: &Amendment<'_>) -> Self {
        use ReasonCode::{BmcUnreachable, Tls, ViewDisagrees};
        use ServerState::{Booting, NotFenced, Offline};
        let state = self.state();
        match &mut self.cause {
            Cause::Countdown { .. } | Cause::Delayed { .. } if let Some(way) = later.sent => {
                (self.cause, self.since) = (Cause::Fencing { way, is_sent: true }, None);
            }
            // The permit's transaction checks the lock, so a countdown has ended although the leader still reports it.
            _ if later.lock.is_some() && matches!(state, Offline | NotFenced | Booting) => {
                self.cause = Cause::Locked;
                self.may_be_booting |= later.lock != Some(Lock::Work);
                self.remarks.retain(|remark| *remark == Remark::DoubleRun);
                let is_overdue = self.since.is_some_and(|since| Wait::PlannedBoot.is_over(since));
                self.needs_person &= is_overdue || !self.remarks.is_empty();
            }
            Cause::Blocked(Blocker { reason: reason @ (ViewDisagrees | BmcUnreachable | Tls), .. })
                if later.is_after_gap && state == Offline && !self.needs_person =>
            {
                self.cause = Cause::Late(*reason);
            }
            Cause::Fenced(fenced) if fenced.proof.rules().is_persons_word => {
                fenced.confirmed_by = later.confirmed_by.map(str::to_owned);
            }
            _ => {}
        }
        Self { lock: later.lock, is_isolated: later.is_isolated, ..self }
    }

    /// The server's state.
    pub const fn state(&self) -> ServerState {
        use {Cause as C, ServerState as S};
        match &self.cause {
            C::Fenced(_) => S::Fenced,
            C::Fencing { .. } => S::BeingFenced,
            C::Blocked(Blocker { is_overdue: true, .. }) => S::NotFenced,
            C::Booting { .. } => S::Booting,
            C::Unreachable(_) => S::Unreachable,
            C::Locked if self.lock.is_some() => S::OfflineLocked,
            C::Locked
            | C::Late(_)
            | C::Countdown { .. }
            | C::AwaitsAgents
            | C::Delayed { .. }
            | C::Blocked(_)
            | C::StillRuns { .. } => S::Offline,
            C::OnlyMapped | C::Removed => S::NotAMember,
            _ if self.is_isolated => S::Isolated,
            C::Evacuated(_) | C::NotRestored(_) => S::Evacuated,
            C::Unreadable | C::StrangeStatus(_) | C::Outdated(..) => S::Unknown,
            _ if self.lock.is_some() => S::Locked,
            C::Healthy | C::NewerPeer(_) | C::Unprotected(_) => S::Online,
        }
    }

    /// The value of `state` in the API and in the stored history. It is also the code of the finding about a failure.
    pub fn code(&self) -> &'static str {
        use ServerState as S;
        match self.state() {
            S::NotFenced => "not_proven_off",
            S::Fenced if self.is_failing_over() => "restarting_elsewhere",
            S::Fenced => "proven_off",
            S::BeingFenced => "being_switched_off",
            S::Offline | S::Unreachable => "silent",
            S::Booting => "booting",
            S::Locked | S::OfflineLocked => "locked",
            S::Evacuated => "evacuated",
            S::Unknown => "unknown",
            S::NotAMember => "not_a_member",
            S::Online if matches!(self.cause, Cause::Unprotected(_)) => "unprotected",
            S::Online => "healthy",
            S::Isolated => Self { is_isolated: false, ..self.clone() }.code(),
        }
    }

    /// The reason code of the cause, if it has one.
    pub const fn reason_code(&self) -> Option<ReasonCode> {
        Some(match &self.cause {
            Cause::Unprotected(reason)
            | Cause::Late(reason)
            | Cause::Delayed { reason, .. }
            | Cause::Blocked(Blocker { reason, .. }) => *reason,
            Cause::Unreachable(_) => ReasonCode::NotOffline,
            Cause::Locked => ReasonCode::PowerLocked,
            Cause::StillRuns { .. } => ReasonCode::StillRuns,
            Cause::Booting { .. } => ReasonCode::Booting,
            Cause::Fenced(Fenced { failover: Failover::DryRun, .. }) => ReasonCode::DryRun,
            Cause::Unreadable => ReasonCode::ViewUnreadable,
            _ => return None,
        })
    }

    /// The stable name of the cause: a reason code, or an obstacle to the restarts.
    pub fn reason(&self) -> Option<&'static str> {
        match self.fenced() {
            Some(Fenced { failover: Failover::Blocked(obstacle), .. }) => Some(obstacle.as_str()),
            _ => self.reason_code().map(ReasonCode::as_str),
        }
    }

    /// The proof, if the server is fenced.
    pub const fn fenced(&self) -> Option<&Fenced> {
        if let Cause::Fenced(fenced) = &self.cause { Some(fenced) } else { None }
    }

    /// Whether the server is fenced, and its instances are being restarted.
    pub const fn is_failing_over(&self) -> bool {
        matches!(self.fenced(), Some(Fenced { failover: Failover::Running, .. }))
    }

    /// Whether the server is evacuated and answers.
    pub const fn is_drained(&self) -> bool {
        matches!(self.cause, Cause::Evacuated(_) | Cause::NotRestored(_))
    }

    /// Whether Apelora is about to power the server off or to bar it, or is doing so.
    pub const fn will_be_fenced(&self) -> bool {
        matches!(
            self.cause,
            Cause::Countdown { .. } | Cause::Fencing { .. } | Cause::Delayed { will_be_fenced: true, .. }
        )
    }

    /// Whether the server keeps failing and coming back.
    pub fn is_flapping(&self) -> bool {
        self.remarks.iter().any(|remark| matches!(remark, Remark::Flapping(_)))
    }
}
