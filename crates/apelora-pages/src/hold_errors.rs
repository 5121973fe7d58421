//! Says why a form about a hold is refused, in the words of the pages.
//!
//! The API's own texts name JSON fields, UUIDs, commands and times in UTC.

use apelora_maintenance::{BlockerReason, CONDUCTOR, Denial, FieldProblem, TextProblem};
use time::{Duration, PrimitiveDateTime};

use crate::form::{FieldError, Form};
use crate::hold_text::type_name;
use crate::text::user_name;
use crate::time_field::time_in;

/// How long ago the start of a window may be. The user may have typed the current time, and then the rest of the form.
const START_GRACE: Duration = Duration::minutes(15);

/// Checks a form that adds or changes a hold. `is_window` says whether its start counts.
///
/// # Errors
/// Fails for an invalid time, and for what the API would accept although it is probably a mistake.
pub fn check_hold_form(form: &Form, is_window: bool, now: PrimitiveDateTime) -> Result<(), FieldError> {
    form.reason()?;
    let (from, _) = (time_in(form, "from")?, time_in(form, "until")?);
    if is_window && from.is_some_and(|from| now - from > START_GRACE) {
        let problem = "the start has passed, so the node would leave service at once. Correct it, or enter the current time";
        return Err(FieldError::new("from", problem));
    }
    Ok(())
}

/// Returns the field that has caused a refusal of the API, if it is one of the forms'.
pub fn denial_field(denial: &Denial) -> Option<FieldError> {
    use FieldProblem as Problem;
    let (field, problem) = match denial {
        Denial::BadField(problem) => match problem {
            Problem::ReferenceLength => {
                ("reference", "the reference is too long. Put the details into the reason")
            }
            Problem::ControlInReference(_) => {
                ("reference", "the reference has an invisible character. Type it again")
            }
            Problem::LegalHoldWithoutReference => ("reference", "a legal hold needs the number of its case"),
            Problem::OverlapsOtherWork(_) => {
                ("reference", "the times overlap your window for other work. Enter a reference")
            }
            Problem::LegalHoldWithEnd => ("until", "a legal hold has no end. Leave this empty"),
            Problem::WindowWithoutEnd => ("until", "a window needs an end"),
            Problem::EndBeforeStart { .. } => ("until", "the end must be later than the start"),
            Problem::WindowIsOver { .. } => {
                ("until", "the end has passed. Enter a later one, or release the window")
            }
            Problem::StartWithoutWindow => {
                ("from", "only a scheduled window has a start. Leave this empty, or change the type")
            }
            Problem::WindowHasStarted(_) => ("from", "the window has begun, so its start cannot change"),
            Problem::UnclearStart(_) => {
                ("from", "you have planned another window, so this one needs a start")
            }
            Problem::MoveWithoutWindow | Problem::WindowTimesInExtra | Problem::TooManyWindows => {
                return None;
            }
        },
        Denial::BadText { field, problem: TextProblem::LongerThan(_) } => (*field, "the text is too long"),
        Denial::Blocked(blockers) => match &blockers.first()?.reason {
            BlockerReason::LegalHold(_) => {
                ("note", "a legal hold ends only with a note that says who has lifted it")
            }
            BlockerReason::LockedBy(user, _) if user != CONDUCTOR => {
                ("note", "another user's power lock ends only with a note that says why that is safe")
            }
            _ => return None,
        },
        _ => return None,
    };
    Some(FieldError::new(field, problem))
}

/// Words a refusal that no field has caused. `None` if the API's text suits a page.
pub fn denial_text(denial: &Denial) -> Option<String> {
    let Denial::Duplicate { existing } = denial else { return None };
    let author = if existing.asserted_by.is_empty() { "somebody else" } else { user_name(existing.author()) };
    Some(format!("A {} by {author} already exists on the node.", type_name(&existing.entry_type)))
}
