//! The cluster summary, which `apelora status` and the header of every page show.

use apelora_status::Product;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{LeaderState, Severity};

const UNKNOWN: &str = "unknown";

/// The key figures of a cluster. A value that cannot be read is null.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ClusterSummary {
    /// Whether HA is enabled. False during a dry run.
    pub ha_enabled: Option<bool>,
    /// Whether a worker holds the leader lease: `leading`, `none` or `unknown`.
    #[schema(value_type = String)]
    pub leader_state: LeaderState,
    /// The host of the leader, if that has reported recently.
    pub leader: Option<String>,
    /// The quorum of the voters of Incus or LXD.
    pub incus_quorum: QuorumSummary,
    /// The quorum of Apelora's database. It has counts only for a Galera cluster.
    pub database_quorum: QuorumSummary,
    /// The number of fenced servers.
    pub servers_fenced: Option<usize>,
    /// The number of instances that should run and do not. Null instead of zero if those of a failed server may still run.
    pub instances_down: Option<usize>,
}

/// The quorum of a replicated service.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct QuorumSummary {
    /// Whether the service has quorum. Null if that is unknown.
    pub has_quorum: Option<bool>,
    /// The number of voters that are online.
    pub online: Option<usize>,
    /// The number of all voters.
    pub total: Option<usize>,
}

/// One labelled value of the summary.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SummaryItem {
    /// The label, such as "Leader".
    pub label: String,
    /// The value as text.
    pub value: String,
    /// The severity of the value.
    pub severity: Severity,
}

impl ClusterSummary {
    /// Returns the values in the order in which they are shown. `product` names the first quorum.
    pub fn items(&self, product: Product) -> Vec<SummaryItem> {
        let ha = match self.ha_enabled {
            Some(true) => ("enabled".to_owned(), Severity::Good),
            Some(false) => ("disabled".to_owned(), Severity::Warning),
            None => unknown(),
        };
        let leader = match (&self.leader, self.leader_state) {
            (Some(name), _) => (name.clone(), Severity::Neutral),
            (None, LeaderState::None) => ("none".to_owned(), Severity::Critical),
            (None, _) => unknown(),
        };
        [
            ("HA".to_owned(), ha),
            ("Leader".to_owned(), leader),
            (format!("{} quorum", product.name()), self.incus_quorum.describe()),
            ("Database quorum".to_owned(), self.database_quorum.describe()),
            ("Servers fenced".to_owned(), count(self.servers_fenced, Severity::Warning)),
            ("Instances down".to_owned(), count(self.instances_down, Severity::Critical)),
        ]
        .into_iter()
        .map(|(label, (value, severity))| SummaryItem { label, value, severity })
        .collect()
    }
}

impl QuorumSummary {
    fn describe(self) -> (String, Severity) {
        let (word, severity) = match self.has_quorum {
            None => return unknown(),
            Some(false) => ("lost", Severity::Critical),
            Some(true) if self.online < self.total => ("OK", Severity::Warning),
            Some(true) => ("OK", Severity::Good),
        };
        match self.online.zip(self.total) {
            Some((online, total)) => (format!("{word} ({online}/{total})"), severity),
            None => (word.to_owned(), severity),
        }
    }
}

fn unknown() -> (String, Severity) {
    (UNKNOWN.to_owned(), Severity::Warning)
}

/// Formats a count that is normally zero, and has the severity `if_any` otherwise.
fn count(count: Option<usize>, if_any: Severity) -> (String, Severity) {
    match count {
        None => unknown(),
        Some(0) => ("0".to_owned(), Severity::Neutral),
        Some(count) => (count.to_string(), if_any),
    }
}
