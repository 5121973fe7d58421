//! The JSON types of the cluster API below `/apelora/v1`.
//!
//! The server writes them, the client reads them, and the document at `/openapi.json` describes them. Fields
//! may be added, so readers ignore unknown ones.

// The code that the derive macros generate contains unnecessary qualifications.
#![allow(unused_qualifications)]

mod audit;
mod availability;
mod capacity;
mod confirmation;
mod deletion;
mod fence_record;
mod findings;
mod incident;
mod maintenance;
mod member;
mod member_detail;
mod network_lease;
mod notify;
mod refusal;
mod service;
mod settings;
mod state_history;
mod status;
mod summary;
mod switch;
mod work;

pub use apelora_fencing::stored_rows::VoidReason;
pub use apelora_status::condition::{ServerState, Severity};
pub use audit::*;
pub use availability::*;
pub use capacity::*;
pub use confirmation::*;
pub use deletion::*;
pub use fence_record::*;
pub use findings::*;
pub use incident::*;
pub use maintenance::*;
pub use member::*;
pub use member_detail::*;
pub use network_lease::*;
pub use notify::*;
pub use refusal::*;
pub use service::*;
pub use settings::*;
pub use state_history::*;
pub use status::*;
pub use summary::*;
pub use switch::*;
pub use work::*;

/// The header of a successful response that has a warning for the user.
pub const WARNING_HEADER: &str = "apelora-warning";

#[cfg(test)]
mod tests {
    use apelora_fencing::ReasonCode;
    use apelora_fencing::bmc_map::Provider;
    use apelora_fencing::decide::Action;
    use apelora_fencing::proof::PowerState;
    use apelora_fencing::proof_kind::ProofKind;
    use apelora_fencing::recovery::RestartStep;
    use apelora_fencing::stored_rows::{EvidenceTopic, RecordStatus};
    use apelora_fencing::write::RecordOutcome;
    use apelora_maintenance::Scope;
    use apelora_status::instance::PlanKind;
    use serde::Serialize;
    use serde::de::DeserializeOwned;

    use super::*;

    /// Asserts that each value in `known` serializes to the string that `text` returns, and parses back.
    fn assert_round_trip<T>(known: impl IntoIterator<Item = T>, text: fn(T) -> &'static str)
    where
        T: Copy + std::fmt::Debug + PartialEq + Serialize + DeserializeOwned,
    {
        for value in known {
            let json = serde_json::to_string(&value).unwrap();
            assert_eq!(json, format!("\"{}\"", text(value)));
            assert_eq!(serde_json::from_str::<T>(&json).unwrap(), value);
        }
    }

    #[test]
    fn words_are_the_stable_names() {
        use PowerState::{Off, On, Paused, PoweringOff, PoweringOn, Unknown};
        assert_round_trip(RecordStatus::ALL.iter().copied(), RecordStatus::as_str);
        assert_round_trip(ProofKind::ALL.iter().copied(), ProofKind::as_str);
        assert_round_trip(RestartStep::ALL.iter().copied(), RestartStep::as_str);
        assert_round_trip(ReasonCode::ALL.iter().copied(), ReasonCode::as_str);
        assert_round_trip(
            [Provider::Redfish, Provider::Ipmi, Provider::Maas, Provider::Lima],
            Provider::as_str,
        );
        assert_round_trip(
            [RecordOutcome::Success, RecordOutcome::Failed, RecordOutcome::Refused],
            RecordOutcome::as_str,
        );
        assert_round_trip([VoidReason::Withdrawn, VoidReason::Replaced], Into::into);
        assert_round_trip(
            [
                EvidenceTopic::Incus,
                EvidenceTopic::Identity,
                EvidenceTopic::Power,
                EvidenceTopic::Send,
                EvidenceTopic::Lease,
            ],
            Into::into,
        );
        assert_round_trip([PlanKind::Restart, PlanKind::Move, PlanKind::Stay], Into::into);
        assert_round_trip(Scope::ALL, Scope::as_str);
        assert_round_trip([Action::Intent, Action::Bar, Action::Watch, Action::Refuse], Action::as_str);
        assert_round_trip([ValveGap::Unread, ValveGap::Device, ValveGap::Storage], Into::into);
        assert_round_trip([On, Off, PoweringOn, PoweringOff, Paused, Unknown], PowerState::as_str);
    }
}
