//! The gauges about maintenance entries: how many there are, how old they are, and how many are overdue.

use apelora_maintenance::{Scope, entry_types};
use apelora_store::EntryCount;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use crate::metrics::register;

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct EntryLabels {
    r#type: String,
    scope: String,
}

/// Gauges with one series for each type and scope of entry.
#[derive(Debug)]
pub(crate) struct EntryGauges {
    entries: Family<EntryLabels, Gauge>,
    oldest_seconds: Family<EntryLabels, Gauge>,
    overdue: Family<EntryLabels, Gauge>,
}

impl EntryGauges {
    pub(crate) fn new(registry: &mut Registry) -> Self {
        Self {
            entries: register(
                registry,
                "maintenance_entries",
                "Active maintenance entries by type and scope",
            ),
            oldest_seconds: register(
                registry,
                "maintenance_oldest_entry_age_seconds",
                "Age of the oldest active entry by type and scope, 0 if there is none",
            ),
            overdue: register(
                registry,
                "maintenance_entries_overdue",
                "Active entries that are past their planned end, by type and scope",
            ),
        }
    }

    /// Replaces all series. Each registered type has its series also while it has no entry.
    pub(crate) fn set(&self, counts: Vec<EntryCount>) {
        for family in [&self.entries, &self.oldest_seconds, &self.overdue] {
            family.clear();
            for entry_type in entry_types::TYPES {
                for scope in Scope::ALL {
                    let labels =
                        EntryLabels { r#type: entry_type.name.to_owned(), scope: scope.as_str().to_owned() };
                    drop(family.get_or_create(&labels));
                }
            }
        }
        for EntryCount { entry_type, scope, count, overdue, oldest_seconds } in counts {
            let labels = EntryLabels { r#type: entry_type, scope: scope.clone() };
            self.entries.get_or_create(&labels).set(count);
            self.oldest_seconds.get_or_create(&labels).set(oldest_seconds);
            self.overdue.get_or_create(&labels).set(overdue);
        }
    }
}
