//! What can be wrong with the reference and the times of a new entry.

use time::PrimitiveDateTime;
use uuid::Uuid;

use crate::json::format_iso;
use crate::{PLANNED_MAX, REFERENCE_MAX_CHARS};

/// A field of a new entry is missing, or has a value that does not fit. The message names field and remedy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum FieldProblem {
    /// The reference is blank or too long.
    #[error(
        "The maintenance reference must have 1 to {REFERENCE_MAX_CHARS} characters. Give the number of a ticket or change, \
         such as CHG-2211, and put longer text into the reason"
    )]
    ReferenceLength,
    /// The reference contains the given code point, which people cannot see.
    #[error("The maintenance reference must not contain the control character U+{0:04X}. Remove it")]
    ControlInReference(u32),
    /// A legal hold has no reference.
    #[error("A legal_hold needs a reference. Give the number of the case as its reference")]
    LegalHoldWithoutReference,
    /// A legal hold has a planned end.
    #[error("A legal_hold has no until: it lasts until a user releases it. Leave until out")]
    LegalHoldWithEnd,
    /// An entry that is no window has a start.
    #[error(
        "Only a scheduled_window has a from: other entries begin at once. Leave from out, or change the type"
    )]
    StartWithoutWindow,
    /// The request has `moves`, but its type is not `scheduled_window`.
    #[error("Only a scheduled_window can be moved. Leave moves out, or change the type")]
    MoveWithoutWindow,
    /// A window's `extra` has one of the keys that Apelora writes itself.
    #[error(
        "The extra of a scheduled_window must not contain from or until. Give them as fields of their own"
    )]
    WindowTimesInExtra,
    /// A new window has no end.
    #[error("A scheduled_window needs an until. Give the time at which the node returns to service")]
    WindowWithoutEnd,
    /// A window would end before it starts.
    #[error(
        "The window's until ({}) is not after its from ({}). Give a later until, and check the dates and time zones",
        format_iso(*until),
        format_iso(*from)
    )]
    EndBeforeStart {
        /// The start.
        from: PrimitiveDateTime,
        /// The end.
        until: PrimitiveDateTime,
    },
    /// A window would end in the past.
    #[error(
        "The window's until ({}) has passed: it is {}. Give a later until. To end a window now, release it",
        format_iso(*until),
        format_iso(*now)
    )]
    WindowIsOver {
        /// The end.
        until: PrimitiveDateTime,
        /// The time of the request.
        now: PrimitiveDateTime,
    },
    /// The request moves the start of the given window, which is active.
    #[error(
        "The window {0} has started, so its from cannot change. Leave from out, or release the window first"
    )]
    WindowHasStarted(Uuid),
    /// The request has only an end, and could mean the window planned for the given start, or a new one.
    #[error(
        "A window is already planned from {}, so give a from too: that time to change it, or the current time to start \
         another one now",
        format_iso(*.0)
    )]
    UnclearStart(PrimitiveDateTime),
    /// The request has another reason and other times than the given window, and no reference links the two.
    #[error(
        "These times overlap your window {0}, which has another reason. For other work, give a reference. To change that \
         window, change its reason and its times one after the other"
    )]
    OverlapsOtherWork(Uuid),
    /// The node has the most planned windows that a scope may have.
    #[error("The node has {PLANNED_MAX} planned windows of your scope, which is the limit. Cancel one first")]
    TooManyWindows,
}
