//! Messages about the health that BMCs report.

use std::collections::BTreeMap;
use std::time::Duration;

use apelora_api::{FindingCode, ServerStatus, Status};
use apelora_fencing::restart_plan::Health;
use serde::{Deserialize, Serialize};

use crate::message::{Content, Severity, Topic, list};

/// After a relapse, an improvement is announced at most this often.
const FLAPPING_INTERVAL: Duration = Duration::from_secs(6 * 3_600);

/// The health that was last announced for each member. A member that is not listed counts as ok.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HealthMemory(BTreeMap<String, AnnouncedHealth>);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct AnnouncedHealth {
    health: Health,
    /// Whether the latest change was for the worse.
    got_worse: bool,
    /// When an improvement was last announced, as Unix time.
    improved_at: Option<Duration>,
}

fn readings(status: &Status) -> impl Iterator<Item = (&String, Health)> {
    status.servers.iter().filter_map(|ServerStatus { name, health, .. }| Some((name, (*health)?)))
}

impl HealthMemory {
    /// The memory of people who know the health in `status`.
    pub(crate) fn new(status: &Status) -> Self {
        let entry = |(name, health): (&String, _)| {
            (name.clone(), AnnouncedHealth { health, got_worse: false, improved_at: None })
        };
        Self(readings(status).map(entry).collect())
    }

    /// Returns one message about all members whose health has changed. A missing reading is no change.
    pub(crate) fn update(&mut self, status: &Status, now: Duration) -> Option<Content> {
        let (mut members, mut lines, mut commands) = (Vec::new(), Vec::new(), Vec::new());
        let mut severity = Severity::Info;
        for (name, health) in readings(status) {
            let unlisted = AnnouncedHealth { health: Health::Ok, got_worse: false, improved_at: None };
            let before = self.0.get(name).copied().unwrap_or(unlisted);
            let is_better = health < before.health;
            let is_recent = |at| now.abs_diff(at) < FLAPPING_INTERVAL;
            let is_flapping = before.got_worse && before.improved_at.is_some_and(is_recent);
            if health == before.health || (is_better && is_flapping) {
                continue;
            }
            let improved_at = if is_better { Some(now) } else { before.improved_at };
            self.0.insert(name.clone(), AnnouncedHealth { health, got_worse: !is_better, improved_at });
            if !is_better {
                severity = Severity::Warning;
            }
            let (new, old): (&str, &str) = (health.into(), before.health.into());
            lines.push(format!("The BMC of {name} reports the health {new}. Before, it was {old}."));
            let offers = status.findings_about(name).filter(|finding| finding.code == FindingCode::Health);
            for command in offers.filter_map(|finding| finding.command.clone()) {
                lines.push(format!("If hardware has failed: `{command}`"));
                commands.push(command);
            }
            members.push(name.clone());
        }
        if severity == Severity::Warning {
            lines.push(
                "Apelora holds and drains nothing because of this. The BMC's own log has the cause."
                    .to_owned(),
            );
        }
        let title = format!("Hardware health has changed: {}", list(&members));
        (!members.is_empty()).then(|| Content {
            severity,
            members,
            commands,
            ..Content::new(Topic::HealthChanged, &title, lines)
        })
    }
}
