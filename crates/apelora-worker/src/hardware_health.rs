//! The health that each member's BMC last reported.
//!
//! It is shown, and it orders the targets of restarts. No power-off and no hold depends on it.

use std::collections::BTreeMap;
use std::sync::Mutex;

use apelora_fencing::MemberName;
use apelora_fencing::bmc_map::BmcMap;
use apelora_fencing::restart_plan::Health;
use apelora_status::condition::ServerState;
use apelora_status::document::MemberStatus;

use crate::shared_state::lock;

/// The latest health of each member whose BMC reports one.
#[derive(Debug, Default)]
pub(crate) struct HardwareHealth(Mutex<BTreeMap<MemberName, Health>>);

impl HardwareHealth {
    pub(crate) fn get(&self, member: &MemberName) -> Option<Health> {
        lock(&self.0).get(member).copied()
    }

    /// The health to publish. It is not known after a failed reading, or while the member's state is not.
    pub(crate) fn current(&self, member: &MemberStatus) -> Option<Health> {
        let is_seen = member.condition.state() != ServerState::Unknown;
        self.get(&member.member).filter(|_| is_seen && member.power.is_some())
    }

    /// Records the health from a reading. Returns whether a problem began, changed or ended.
    pub(crate) fn record(&self, member: &MemberName, health: Option<Health>) -> bool {
        let mut members = lock(&self.0);
        let previous = match health {
            Some(health) => members.insert(member.clone(), health),
            None => members.remove(member),
        };
        previous.unwrap_or(Health::Ok) != health.unwrap_or(Health::Ok)
    }

    /// Forgets the members that `map` does not name, because their BMCs are no longer read.
    pub(crate) fn retain_mapped(&self, map: &BmcMap) {
        lock(&self.0).retain(|member, _| map.get(member).is_some());
    }
}

#[cfg(test)]
mod tests {
    use apelora_status::condition::{Cause, Condition};
    use serde_json::json;

    use super::*;

    #[test]
    fn an_old_health_is_not_published() {
        let members = HardwareHealth::default();
        members.record(&"s1".into(), Some(Health::Ok));
        for (state, is_read, health) in [
            (Cause::Healthy, true, Some(Health::Ok)),
            (Cause::AwaitsAgents, false, None),
            (Cause::Unreadable, true, None),
        ] {
            let member = json!({
                    "member": "s1", "action": "refuse", "guards": [], "answers": false, "instances": [],
                    "condition": Condition::from(state.clone()),
                    "power": is_read.then(|| json!({"age_ms": 0, "state": "On"})),
            });
            assert_eq!(members.current(&serde_json::from_value(member).unwrap()), health, "{state:?}");
        }
    }

    #[test]
    fn only_the_start_the_change_and_the_end_of_a_problem_are_news() {
        let (members, s1) = (HardwareHealth::default(), MemberName::from("s1"));
        for (health, is_news) in [
            (Some(Health::Ok), false),
            (None, false),
            (Some(Health::Warning), true),
            (Some(Health::Warning), false),
            (Some(Health::Critical), true),
            (None, true),
            (Some(Health::Critical), true),
            (Some(Health::Ok), true),
        ] {
            assert_eq!((members.record(&s1, health), members.get(&s1)), (is_news, health));
        }
    }
}
