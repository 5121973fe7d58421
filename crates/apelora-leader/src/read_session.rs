//! BMC sessions that only read a member's power state.
//!
//! These sessions have no permit, so they cannot send a power-off. They need no power-off record and do not
//! block the power-off of another member.

use std::collections::BTreeMap;
use std::sync::Arc;

use apelora_fencing::bmc_map::MapEntry;
use apelora_fencing::proof::Reading;
use apelora_fencing::{BootTime, MemberName, ReasonCode, Ticket};

use crate::event::{BmcError, Effect, ReadDone, Target};
use crate::event_context::EventContext;

/// Why a member's BMC is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum ReadPurpose {
    /// The member is silent, but no power-off is allowed, so its BMC is only polled.
    Watch,
    /// The member's proof is being checked again.
    Recheck,
    /// It is the member's turn in the drill, the periodic check of all BMCs.
    Drill,
}

/// A BMC session that only reads. Unless it has a [`Hold`], it is closed after one reading.
#[derive(Clone, Debug)]
pub(crate) struct ReadSession {
    pub(crate) member: MemberName,
    pub(crate) purpose: ReadPurpose,
    pub(crate) entry: Arc<MapEntry>,
    pub(crate) is_open: bool,
    pub(crate) hold: Option<Hold>,
}

/// The polling of a BMC after a power-off has proven its member off. No instance starts until it is over.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Hold {
    /// The first reading that ends at or after this time is the last one.
    pub(crate) until: BootTime,
    /// When the next reading is due; `None` while one is in flight.
    pub(crate) next_read_at: Option<BootTime>,
}

/// The open read sessions, by ticket.
#[derive(Clone, Debug, Default)]
pub(crate) struct ReadSessions {
    pub(crate) by_ticket: BTreeMap<Ticket, ReadSession>,
}

/// A reading that has ended, with its session.
pub(crate) struct FinishedRead {
    pub(crate) session: ReadSession,
    /// The verified reading, or the reason why the reading failed.
    pub(crate) result: Result<Reading, ReasonCode>,
    /// Why the BMC would not switch the server off, although it can be read.
    pub(crate) obstacle: Option<ReasonCode>,
}

impl ReadSessions {
    /// Whether a session reads the BMC of `member`.
    pub(crate) fn is_reading(&self, member: &MemberName) -> bool {
        self.by_ticket.values().any(|session| session.member == *member)
    }

    /// The number of current sessions with the given `purpose`.
    pub(crate) fn count(&self, purpose: ReadPurpose) -> usize {
        self.by_ticket.values().filter(|session| session.purpose == purpose).count()
    }

    /// Opens a session.
    pub(crate) fn start(&mut self, cx: &mut EventContext<'_>, target: Target, purpose: ReadPurpose) {
        let session = ReadSession {
            member: target.member.clone(),
            purpose,
            entry: target.entry.clone(),
            is_open: false,
            hold: None,
        };
        self.by_ticket.insert(cx.open_session(target), session);
    }

    /// Takes over the session of a power-off that has just proven its member off, and polls until `until`.
    pub(crate) fn hold(
        &mut self,
        cx: &EventContext<'_>,
        ticket: Ticket,
        member: MemberName,
        entry: Arc<MapEntry>,
        until: BootTime,
    ) {
        let hold = Some(Hold { until, next_read_at: Some(until.min(cx.now + cx.limits.readback_slow)) });
        self.by_ticket.insert(
            ticket,
            ReadSession { member, purpose: ReadPurpose::Recheck, entry, is_open: true, hold },
        );
    }

    /// Whether it is still being checked that the BMC of `member` keeps reading Off.
    pub(crate) fn is_holding(&self, member: &MemberName) -> bool {
        self.by_ticket.values().any(|session| session.member == *member && session.hold.is_some())
    }

    /// When the next reading of a hold is due.
    pub(crate) fn wake_at(&self) -> Option<BootTime> {
        self.by_ticket.values().filter_map(|session| session.hold?.next_read_at).min()
    }

    /// Starts the due readings of holds.
    pub(crate) fn start_due_readings(&mut self, cx: &mut EventContext<'_>) {
        for (ticket, session) in &mut self.by_ticket {
            if let Some(hold) = &mut session.hold
                && hold.next_read_at.take_if(|at| cx.now >= *at).is_some()
            {
                // Starts wait for this reading, so a BMC that has fallen silent gets little time.
                cx.effects.push(Effect::Read(*ticket, hold.until.max(cx.now) + cx.limits.off_hold));
            }
        }
    }

    /// Closes all read sessions to the BMC of `member`, to free that BMC for a power-off.
    pub(crate) fn close(&mut self, cx: &mut EventContext<'_>, member: &MemberName) {
        self.by_ticket.retain(|ticket, session| {
            let closes = session.member == *member;
            if closes {
                cx.effects.push(Effect::Close(*ticket));
            }
            !closes
        });
    }

    pub(crate) fn on_opened(
        &mut self,
        cx: &mut EventContext<'_>,
        ticket: Ticket,
        result: Result<(), BmcError>,
    ) -> Option<FinishedRead> {
        match result {
            Ok(()) => {
                let session = self.by_ticket.get_mut(&ticket)?;
                session.is_open = true;
                cx.read_bmc(ticket);
                None
            }
            Err(error) => {
                let session = self.by_ticket.remove(&ticket)?;
                Some(FinishedRead { session, result: Err(error.reason), obstacle: None })
            }
        }
    }

    pub(crate) fn on_read(
        &mut self,
        cx: &mut EventContext<'_>,
        ticket: Ticket,
        done: ReadDone,
    ) -> Option<FinishedRead> {
        let session = self.by_ticket.remove(&ticket)?;
        let obstacle = done.result.as_ref().ok().and_then(|reported| reported.obstacle);
        let is_transient = done.result.as_ref().is_err_and(|error| error.transient);
        let result = done.result.map_err(|e| e.reason).and_then(|reported| {
            Reading::verify(&reported, &session.entry.identity, ticket, (done.began, done.ended))
                .map_err(|e| e.reason())
        });
        let is_running = result.as_ref().is_ok_and(|reading| reading.power().is_running());
        match session.hold.filter(|hold| !is_running && done.ended < hold.until) {
            Some(Hold { until, .. }) => {
                // An error that a retry is unlikely to mend, such as a refused login, gets only the last reading.
                let is_lasting = result.is_err() && !is_transient;
                let next_read_at =
                    Some(if is_lasting { until } else { until.min(cx.now + cx.limits.readback_slow) });
                self.by_ticket.insert(
                    ticket,
                    ReadSession { hold: Some(Hold { until, next_read_at }), ..session.clone() },
                );
            }
            None => cx.effects.push(Effect::Close(ticket)),
        }
        Some(FinishedRead { session, result, obstacle })
    }
}
