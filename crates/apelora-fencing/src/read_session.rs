//! BMC sessions that only read a member's power state.
//!
//! These sessions have no permit, so they cannot send a power-off. They need no power-off record and do not
//! block the power-off of another member.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::bmc_map::MapEntry;
use crate::event::{BmcError, Effect, ReadDone, Target};
use crate::ids::{MemberName, Ticket};
use crate::power_off::EventContext;
use crate::proof::Reading;
use crate::reason::ReasonCode;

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

/// A BMC session for one reading: open, read, close.
#[derive(Clone, Debug)]
pub(crate) struct ReadSession {
    pub(crate) member: MemberName,
    pub(crate) purpose: ReadPurpose,
    pub(crate) entry: Arc<MapEntry>,
    pub(crate) is_open: bool,
}

/// The open read sessions, by ticket.
#[derive(Clone, Debug, Default)]
pub(crate) struct ReadSessions {
    pub(crate) by_ticket: BTreeMap<Ticket, ReadSession>,
}

/// A read session that ended, with its result.
pub(crate) struct FinishedRead {
    pub(crate) session: ReadSession,
    /// The verified reading, or the reason why the reading failed.
    pub(crate) result: Result<Reading, ReasonCode>,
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
        };
        self.by_ticket.insert(cx.open_session(target), session);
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
                Some(FinishedRead { session, result: Err(error.reason) })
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
        cx.effects.push(Effect::Close(ticket));
        let result = done.result.map_err(|e| e.reason).and_then(|reported| {
            Reading::verify(&reported, &session.entry.identity, ticket, (done.began, done.ended))
                .map_err(|e| e.reason())
        });
        Some(FinishedRead { session, result })
    }
}
