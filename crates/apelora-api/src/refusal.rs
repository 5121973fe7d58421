//! The short form of a refusal, which clients print instead of the error body.

use std::fmt;

use apelora_maintenance::{Blocker, BlockerReason, CONDUCTOR, Denial, entry_types};
use apelora_status::foreign_text::shell_quote;
use serde::{Deserialize, Serialize};

/// The header of an error response that has a [`ShortRefusal`] as JSON.
pub const REFUSAL_HEADER: &str = "apelora-refusal";

/// How many entries a refusal names.
const BLOCKERS_NAMED: usize = 3;

/// A refusal as one sentence and one command, with the facts that clients act on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShortRefusal {
    /// The sentence. Without it, the error body is the sentence.
    pub cause: Option<String>,
    /// The command that the sentence leads to, quoted for a shell.
    pub command: Option<String>,
    /// The reason code, or the policy rule that has denied the request.
    pub code: Option<String>,
    /// The UUID of the entry that is in the way of a new one, or that does not exist.
    pub entry: Option<String>,
}

impl ShortRefusal {
    /// The code for a reference that a tenant has given.
    pub const NEEDS_SYSTEM_SCOPE: &str = "needs_system_scope";
    /// The code for another user's power lock, which only a release with a note ends.
    pub const LOCKED_BY_OTHER: &str = "locked_by_other";

    /// Creates a refusal without a command.
    pub fn new(cause: impl Into<String>) -> Self {
        Self { cause: Some(cause.into()), ..Self::default() }
    }

    /// Sets the command.
    #[must_use]
    pub fn advising(self, command: impl Into<String>) -> Self {
        Self { command: Some(command.into()), ..self }
    }

    /// Sets the code.
    #[must_use]
    pub fn with_code(self, code: &str) -> Self {
        Self { code: Some(code.to_owned()), ..self }
    }

    /// Words a denial on `node`, which must need no quotes in a shell.
    #[must_use]
    pub fn of_denial(denial: &Denial, node: &str) -> Self {
        match denial {
            Denial::Blocked(blockers) => Self::blocked("", blockers, node),
            Denial::Duplicate { existing } => {
                Self { entry: Some(existing.uuid.to_string()), ..Self::default() }
            }
            Denial::NoSuchEntry(uuid) => Self {
                entry: Some(uuid.to_string()),
                ..Self::listing(&format!("{node} has no such entry"), node)
            },
            Denial::SystemOnly(name) => {
                Self::new(format!("a {name} needs system scope; ask an operator to add it"))
            }
            Denial::ReferenceNeedsSystemScope => {
                Self::new("a reference needs system scope; leave it out, and name the ticket in the reason")
                    .with_code(Self::NEEDS_SYSTEM_SCOPE)
            }
            _ => Self::default(),
        }
    }

    /// Words the refused release of `blockers`. The sentence begins with `lead`.
    #[must_use]
    pub fn blocked(lead: &str, blockers: &[Blocker], node: &str) -> Self {
        // The specification fixes the sentence for a lack of authority, and no command helps there.
        if blockers.iter().all(|it| {
            matches!(
                it.reason,
                BlockerReason::Policy | BlockerReason::Outranked(_) | BlockerReason::OtherProject(_)
            )
        }) {
            return Self::default();
        }
        let state = format!("{lead}{}", Self::obstacles(blockers, node));
        let [Blocker { uuid, reason, .. }] = blockers else { return Self::listing(&state, node) };
        let remove = format!("apelora node maintenance remove {node}");
        let (condition, command) = match reason {
            BlockerReason::LockedBy(user, _) if user == CONDUCTOR => {
                ("if the server hangs, see", "apelora status".to_owned())
            }
            BlockerReason::LockedBy(..) => {
                return Self::locked(&state).advising(format!("{remove} {uuid} --note TEXT"));
            }
            BlockerReason::OwnLock(_) => ("when the work is done, run", format!("{remove} {uuid}")),
            BlockerReason::LegalHold(_) => {
                ("when the hold is lifted, note by whom", format!("{remove} {uuid} --note TEXT"))
            }
            BlockerReason::Referenced(_, ticket)
                if entry_types::is_ticket(ticket) && shell_quote(ticket) == *ticket =>
            {
                ("when that work is done, run", format!("{remove} --ref {ticket}"))
            }
            _ => ("when that hold is no longer needed, run", format!("{remove} {uuid}")),
        };
        Self::new(format!("{state}; {condition}:")).advising(command)
    }

    /// Continues `state`, which says who has locked a server. The caller adds the command.
    #[must_use]
    pub fn locked(state: &str) -> Self {
        Self::new(format!(
            "{state}; ask them to release it, or if you know that nobody works there, say how you know:"
        ))
        .with_code(Self::LOCKED_BY_OTHER)
    }

    /// Continues `state` with the command that lists the entries of `node`.
    #[must_use]
    pub fn listing(state: &str, node: &str) -> Self {
        Self::new(format!("{state}; see its entries:"))
            .advising(format!("apelora node maintenance list {node}"))
    }

    /// Says what keeps each of `blockers` on `node`. It reveals no more than the error body does.
    #[must_use]
    pub fn obstacles(blockers: &[Blocker], node: &str) -> String {
        let clause = |Blocker { entry_type, scope, reason, .. }: &Blocker| match reason {
            BlockerReason::Policy => {
                format!("policy forbids you to release the {entry_type} entry of {node}")
            }
            BlockerReason::Outranked(_) => format!("the {entry_type} entry of {node} needs {scope} scope"),
            BlockerReason::OtherProject(_) => {
                format!("the {entry_type} entry of {node} is another project's")
            }
            BlockerReason::LockedBy(user, _) if user == CONDUCTOR => {
                format!("{node} has a shutdown lock, which ends by itself")
            }
            BlockerReason::LockedBy(user, _) => format!("{node} is locked by {user}"),
            BlockerReason::OwnLock(_) => format!("{node} is locked by you"),
            BlockerReason::LegalHold(case) => format!("{node} is held for the legal case {case}"),
            BlockerReason::Referenced(user, ticket) if entry_types::is_ticket(ticket) => {
                format!("{user} holds {node} for {ticket}")
            }
            BlockerReason::Referenced(user, _) => format!("{user} holds {node}"),
        };
        let more = (blockers.len() > BLOCKERS_NAMED).then(|| "further entries remain".to_owned());
        Vec::from_iter(blockers.iter().take(BLOCKERS_NAMED).map(clause).chain(more)).join(", and ")
    }

    /// Returns the sentence and the command on one line. `body` stands in for a missing sentence.
    pub fn in_one_line(&self, body: impl fmt::Display) -> String {
        let cause = self.cause.clone().unwrap_or_else(|| body.to_string());
        self.command.iter().fold(cause, |cause, command| format!("{cause} `{command}`"))
    }
}
