//! Reads the state of the simulated site for a scenario's conditions.

use std::time::Duration;

use apelora_lab::incus::EventKind;
use apelora_lab::site::Site;
use apelora_nights::{Condition, SiteState};
use serde_json::Value;
use tokio::time::timeout;

use super::harness::Harness;

/// Returns why `condition` does not hold, or `None` if it does.
pub(super) async fn mismatch(harness: &Harness, condition: &Condition) -> Option<String> {
    let members = match condition {
        Condition::Listed { .. } => member_list(&harness.site).await,
        _ => Vec::new(),
    };
    condition.mismatch(&Observation { harness, members })
}

/// Returns the number of times that a server has lost power, for whatever reason.
pub(super) fn power_losses(site: &Site, server: &str) -> usize {
    let events = site.cluster().events();
    events.iter().filter(|event| matches!(&event.kind, EventKind::PowerOff(name) if name == server)).count()
}

/// Returns the members according to the Incus database leader. The list is empty if there is no leader.
async fn member_list(site: &Site) -> Vec<Value> {
    let Some(leader) = site.cluster().leader() else { return Vec::new() };
    let asked = site.cluster().request(&leader, "GET", "/1.0/cluster/members?recursion=1", None);
    let Ok(Ok(Some((_, body)))) = timeout(Duration::from_secs(2), asked).await else { return Vec::new() };
    body["metadata"].as_array().cloned().unwrap_or_default()
}

struct Observation<'a> {
    harness: &'a Harness,
    members: Vec<Value>,
}

impl SiteState for Observation<'_> {
    fn has_power(&self, server: &str) -> bool {
        self.harness.site.cluster().has_power(server).unwrap_or_default()
    }

    fn times_switched_off(&self, server: &str) -> usize {
        let by_hand = self.harness.manual_power_offs.get(server).copied().unwrap_or_default();
        power_losses(&self.harness.site, server) - by_hand
    }

    fn was_sent_power_off(&self, server: &str) -> bool {
        self.harness.site.bmc(server).is_ok_and(|bmc| bmc.power_off_requests() > 0)
    }

    fn listed_as(&self, server: &str) -> Option<String> {
        let member = self.members.iter().find(|member| member["server_name"] == server)?;
        member["status"].as_str().map(str::to_owned)
    }

    fn instances(&self) -> Vec<String> {
        self.harness.site.cluster().instances().into_iter().map(|instance| instance.name).collect()
    }

    fn running_on(&self, instance: &str) -> Vec<String> {
        self.harness.site.cluster().running_on("default", instance)
    }

    fn starts(&self) -> Vec<(String, Duration)> {
        let events = self.harness.site.cluster().events();
        let starts = events.iter().filter_map(|event| match &event.kind {
            EventKind::Started { instance, .. } => Some((instance.name.clone(), event.at - events[0].at)),
            _ => None,
        });
        starts.collect()
    }
}
