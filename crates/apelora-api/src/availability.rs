//! The downtime of servers and instances: `GET /apelora/v1/availability`.

use serde::{Deserialize, Serialize};
use strum::IntoStaticStr;
use utoipa::ToSchema;

/// The lengths of the periods in days, in the order of every list of periods.
pub const PERIOD_DAYS: [u16; 3] = [30, 90, 365];

/// The downtime that Apelora saw. Every downtime is an upper limit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Availability {
    /// Since when downtime is known, in UTC. Null if no worker has recorded any time.
    #[schema(format = "date-time")]
    pub known_since: Option<String>,
    /// The last 30, 90 and 365 days.
    pub periods: Vec<WatchedPeriod>,
    /// The members, and former ones that had downtime, sorted by name.
    pub servers: Vec<Downtimes>,
    /// The instances, and deleted ones that had downtime, sorted by project and name.
    pub instances: Vec<Downtimes>,
}

/// How much of a period Apelora has watched.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct WatchedPeriod {
    /// The period's length. It ends now.
    pub days: u16,
    /// The seconds in which a leader saw the cluster.
    pub watched_secs: u64,
    /// The seconds since `known_since` in which none did.
    pub not_watched_secs: u64,
    /// The seconds before `known_since`.
    pub unknown_secs: u64,
}

/// The downtime of one server or instance.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Downtimes {
    /// The instance's project. Absent for a server.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub project: Option<String>,
    /// Its name.
    pub name: String,
    /// The last 30, 90 and 365 days.
    pub periods: Vec<Downtime>,
    /// `down` or `left_stopped` if it has not run since its latest downtime. Otherwise absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub still: Option<StillDown>,
}

/// Why a server or an instance has not run since its latest downtime.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, IntoStaticStr)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum StillDown {
    /// The downtime lasts, and its count grows.
    Down,
    /// The instance was left stopped, which has ended the count.
    LeftStopped,
}

/// The downtime in one period.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Downtime {
    /// The period's length. It ends now.
    pub days: u16,
    /// How often it was down.
    pub outages: u32,
    /// The seconds outside planned maintenance.
    pub unplanned_secs: u64,
    /// The seconds while its server was locked or evacuated.
    pub planned_secs: u64,
}

impl Downtimes {
    /// Pairs each of `all` with its downtime in the last `days` days.
    ///
    /// Those that are still down come first, and then the longest unplanned downtime.
    pub fn worst_first(all: &[Self], days: u16) -> Vec<(&Self, Downtime)> {
        let mut rows: Vec<_> = all.iter().map(|one| (one, one.within(days))).collect();
        rows.sort_by_key(|(one, downtime)| {
            std::cmp::Reverse((one.still.is_some(), downtime.unplanned_secs, downtime.planned_secs))
        });
        rows
    }

    /// Says that it has not run since its latest downtime.
    pub fn still_label(&self) -> Option<&'static str> {
        self.still
            .as_ref()
            .map(|still| if *still == StillDown::LeftStopped { "still stopped" } else { "still down" })
    }

    /// Returns the downtime of the last `days` days; none if there is no such period.
    pub fn within(&self, days: u16) -> Downtime {
        self.periods.iter().find(|period| period.days == days).copied().unwrap_or_default()
    }
}
