//! The text for the types of the safety core, which has none of its own.

mod audit;
mod decision;
mod network_lease;
mod obstacle;
mod reason;
mod restart;
mod restart_plan;
mod roster;

pub use audit::{ProofText, with_bar_refusal};
pub use decision::describe_decision;
pub use network_lease::{UnarmedText, ValveGapText, unusable_roster_text};
pub use obstacle::ObstacleText;
pub use reason::{ReasonText, fill_in_member};
pub use restart_plan::{StayText, instance_label};
pub use roster::{ValveText, hindrance_text};

/// What is wrong with a text that is no hardware UUID.
pub const INVALID_UUID: &str = "not a UUID of the form 8-4-4-4-12 hexadecimal digits";

/// Converts a value of the safety core to text for operators. It replaces `Display`, which only the core could implement.
pub trait Describe {
    /// Returns the text. It is a clause without a final period, unless the implementation says otherwise.
    fn describe(&self) -> String;
}
