//! What agents and the leader say to each other.
//!
//! The order of variants and fields is the format on the wire. Only add variants, at the end.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{Closure, Phase, Seat, Time};

/// The longest [`Report::hindrance`], in bytes.
pub const MAX_HINDRANCE: usize = 240;
/// The highest boot that gets a promise. With [`MAX_AGE`], it keeps a report within one datagram.
pub const MAX_BOOT: u64 = (1 << 21) - 1;
/// The highest age that a [`Record`] tells.
pub const MAX_AGE: Duration = Duration::from_secs(365 * 24 * 3600);

/// The content of one datagram.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Message {
    /// A member asks a peer for a promise.
    Ask(Ask),
    /// The peer's answer.
    Answer(Answer),
    /// The leader or a command asks an agent for its report. The number is fresh for each round.
    Check(u64, Option<Order>),
    /// The agent's answer, with the same number. It shows the state after the order.
    Report(u64, Report),
    /// Tests whether a datagram gets out. It changes nothing.
    Ping(u64),
    /// The answer, with the same number.
    Pong(u64),
}

/// A request for a promise.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Ask {
    /// The member's boot.
    pub boot: u64,
    /// Its turn.
    pub turn: u64,
    /// When it asked, by its own clock.
    pub stamp: Time,
    /// Whether it wants an endless promise.
    pub is_endless: bool,
}

/// A peer's answer to an [`Ask`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Answer {
    /// The request.
    pub ask: Ask,
    /// What the peer promises.
    pub grant: Grant,
    /// Whether the peer could take part in a proof: its roster is on, its disk works, and it is not about to stop.
    pub is_witness: bool,
}

/// What a peer promises.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Grant {
    /// Nothing, because its roster is on trial, it cannot store the new boot, or the request is outdated.
    Nothing,
    /// Not to confirm a bar for [`crate::WAIT`].
    Timed,
    /// Not to confirm a bar until the member asks in a later turn.
    Endless,
    /// Nothing, for the rest of this boot.
    Barred,
}

/// Identifies a report, so that a late or repeated order is void.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Quote {
    /// The boot of the agent that has reported.
    pub boot: u64,
    /// When it has reported, by its own clock.
    pub at: Time,
}

/// What the leader tells one agent.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Order {
    /// The report that the order follows from.
    pub quote: Quote,
    /// Whether the agent's own member should be armed; `None` leaves the last wish standing.
    pub wish: Option<bool>,
    /// The members to bar, each with the boot.
    pub bars: Vec<(Seat, u64)>,
}

/// The state of a member's valve.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Valve {
    /// There is no valve, and the member cannot be proven cut off.
    Released,
    /// The member is armed, and has a lease.
    Open,
    /// It has a lease, and waits for the promises that release it.
    Releasing,
    /// Its lease has ended, so it sends nothing.
    Closed,
    /// Its boot is barred. It sends nothing until it has rebooted.
    Barred,
    /// It was armed before this boot, so Incus waits until it is released.
    HoldsIncus,
    /// A person has opened the valve, and the member is not released yet.
    OpenedByHand,
    /// Its state is lost or rolled back, so the agent takes no part until there is a new roster. There is no valve.
    NotEnrolled,
}

/// When a barred member reboots by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Reboot {
    /// After this time at the latest.
    Within(Duration),
    /// Not while it is locked, or Apelora is in a dry run.
    Postponed,
}

/// What an agent knows.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Report {
    /// What an order must quote.
    pub quote: Quote,
    /// The phase of the agent's roster.
    pub phase: Phase,
    /// The state of its own valve.
    pub valve: Valve,
    /// The last wish of a leader.
    pub is_wished_armed: bool,
    /// Why its member must not arm, as a clause with the remedy.
    pub hindrance: Option<String>,
    /// Its records, by seat. The one for its own seat is empty.
    pub peers: Vec<Record>,
    /// What it reports about itself. [`crate::wire`] encodes this.
    #[serde(skip)]
    pub own: OwnRecord,
}

/// What an agent reports about itself.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct OwnRecord {
    /// The time since it started or took its roster, rounded as [`Record::promised_ms`] is.
    pub age_ms: u64,
    /// For how long it has heard enough peers for a lease; `None` if it is barred, or does not report it.
    pub connected_for: Option<Duration>,
    /// When its valve was last closed.
    pub closure: Option<Closure>,
    /// When its member reboots; `None` unless it is barred.
    pub reboot: Option<Reboot>,
}

impl Report {
    /// Whether the member is released, and stays so until the leader or the roster changes that.
    pub fn stays_released(&self) -> bool {
        let may_arm = self.is_wished_armed && self.phase == Phase::On;
        self.valve == Valve::NotEnrolled || (self.valve == Valve::Released && !may_arm)
    }

    /// Whether the agent takes part in no proof any more, and will take a new roster as soon as it sees one.
    pub fn allows_new_roster(&self) -> bool {
        self.phase == Phase::Releasing && (self.valve == Valve::Released || self.is_outside())
    }

    /// Whether the member has no valve, and is not released either. A new roster ends that.
    pub const fn is_outside(&self) -> bool {
        matches!(self.valve, Valve::NotEnrolled | Valve::HoldsIncus | Valve::OpenedByHand)
    }
}

/// What an agent knows about one peer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Record {
    /// The newest boot that it has made a promise to; 0 if none.
    pub boot: u64,
    /// Whether the newest promise is timed.
    pub is_timed: bool,
    /// The newest barred boot; 0 if none.
    pub bar: u64,
    /// The age of the last promise, or of the agent if that is younger, in milliseconds.
    pub promised_ms: u64,
    /// How many seconds ago it first made a promise to `boot`; `None` if that was before the agent started.
    pub boot_known_secs: Option<u32>,
    /// Whether the peer answers the agent's own requests.
    pub answers: bool,
}

impl Record {
    /// The age of the last promise. It is never too high.
    pub const fn promised(&self) -> Duration {
        Duration::from_millis(self.promised_ms)
    }

    /// Whether the newest boot that it knows is barred.
    pub const fn is_barred(&self) -> bool {
        self.bar > 0 && self.bar >= self.boot
    }
}
