//! Instances and their configuration.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use serde::de::IgnoredAny;

use crate::device::RawDevice;
use crate::error::{Problem, invalid_answer};
use crate::strict_json::{ConfigSubset, JsonObject, UniqueMap, nullable};
use crate::{Device, ServerBinding};

/// An instance as reported by one member. It is identified by its project and name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Instance {
    /// The instance's project.
    pub project: String,
    /// The instance's name.
    pub name: String,
    /// The member that the Incus database assigns the instance to, even if that member is down.
    pub location: String,
    /// The instance's status as reported by Incus: `Running`, `Stopped`, `Frozen`, `Error` …
    ///
    /// All instances of an unreachable member have the status `Error`.
    pub status: String,
    /// The instance's type as reported by Incus: `container` or `virtual-machine`.
    pub kind: String,
    /// The instance's configuration. The value is `None` if the member that hosts the instance is
    /// unreachable.
    ///
    /// In that case the caller has to rely on a configuration that it read earlier.
    pub config: Option<InstanceConfig>,
    /// Whether the instance has backups. The value is `None` if the client did not ask for backups, or Incus
    /// did not report them.
    ///
    /// Incus does not move instances with backups.
    pub has_backups: Option<bool>,
}

/// The configuration of an instance with profiles applied, reduced to what matters for a restart.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InstanceConfig {
    /// The instance's CPU architecture.
    pub architecture: String,
    /// Whether Incus deletes the instance when it stops.
    pub ephemeral: bool,
    /// Whether the instance starts with its server (`boot.autostart`).
    pub autostart: Autostart,
    /// `boot.autostart.priority`. Instances with higher values start first. The value is 0 if the setting is
    /// missing or not a number.
    pub autostart_priority: i64,
    /// `cluster.evacuate` as reported by Incus. The value is `None` if it is not set.
    pub evacuate: Option<String>,
    /// `volatile.last_state.power` as reported by Incus. The value is `RUNNING` if the instance was running.
    pub last_power: Option<String>,
    /// `limits.memory` as reported by Incus. See [`memory_bytes`](Self::memory_bytes).
    pub memory: Option<String>,
    /// The instance's devices, ordered by name.
    pub devices: Vec<Device>,
}

/// The value of `boot.autostart`: whether an instance starts with its server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Autostart {
    /// `boot.autostart` is not set, so the instance's last power state decides whether it starts.
    Unset,
    /// The instance starts when its server boots.
    Yes,
    /// The instance does not start when its member boots.
    No,
    /// Any other value, such as `last-state` in newer versions of Incus.
    Other(String),
}

impl Autostart {
    fn parse(value: Option<String>) -> Self {
        let Some(value) = value.filter(|value| !value.is_empty()) else { return Self::Unset };
        match value.to_ascii_lowercase().as_str() {
            "true" | "1" | "yes" | "on" => Self::Yes,
            "false" | "0" | "no" | "off" => Self::No,
            _ => Self::Other(value),
        }
    }

    /// Whether the instance starts when its server boots. Returns `None` if that depends on its last power
    /// state.
    ///
    /// An unknown value yields `Some(false)`.
    #[must_use]
    pub fn as_bool(&self) -> Option<bool> {
        match self {
            Self::Unset => None,
            Self::Yes => Some(true),
            Self::No => Some(false),
            Self::Other(value) if value == "last-state" => None,
            Self::Other(_) => Some(false),
        }
    }
}

impl InstanceConfig {
    /// Whether the instance was running when its member last stored its power state.
    #[must_use]
    pub fn was_running(&self) -> bool {
        self.last_power.as_deref() == Some("RUNNING")
    }

    /// The pool of the instance's root disk. Returns `None` if there is no root disk or more than one.
    #[must_use]
    pub fn root_pool(&self) -> Option<&str> {
        let mut roots = self.devices.iter().filter(|d| d.kind == "disk" && d.path.as_deref() == Some("/"));
        match (roots.next(), roots.next()) {
            (Some(root), None) => root.pool.as_deref(),
            _ => None,
        }
    }

    /// The pools of all the instance's disks. The instance can move only if all these pools are shared.
    #[must_use]
    pub fn pools(&self) -> BTreeSet<&str> {
        self.devices.iter().filter(|d| d.kind == "disk").filter_map(|d| d.pool.as_deref()).collect()
    }

    /// Returns the strictest [`ServerBinding`] among the instance's devices.
    #[must_use]
    pub fn server_binding(&self) -> ServerBinding {
        self.devices.iter().map(Device::server_binding).max().unwrap_or(ServerBinding::Free)
    }

    /// `limits.memory` in bytes.
    ///
    /// Returns `None` if the limit is not set, is a percentage of the server's memory, or cannot be parsed.
    #[must_use]
    pub fn memory_bytes(&self) -> Option<u64> {
        let text = self.memory.as_deref()?;
        let digits = text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len());
        let (number, unit) = text.split_at(digits);
        let (base, power) = match unit {
            "" | "B" => (1, 0),
            "kB" => (1000, 1),
            "MB" => (1000, 2),
            "GB" => (1000, 3),
            "TB" => (1000, 4),
            "PB" => (1000, 5),
            "EB" => (1000, 6),
            "KiB" => (1024, 1),
            "MiB" => (1024, 2),
            "GiB" => (1024, 3),
            "TiB" => (1024, 4),
            "PiB" => (1024, 5),
            "EiB" => (1024, 6),
            _ => return None,
        };
        number.parse::<u64>().ok()?.checked_mul(u64::pow(base, power))
    }
}

#[derive(Deserialize)]
pub(crate) struct RawInstance {
    name: String,
    project: String,
    location: String,
    status: String,
    #[serde(rename = "type")]
    kind: String,
    architecture: String,
    ephemeral: bool,
    // If the member is unreachable, `config` and `devices` are null and the `expanded_*` fields are missing.
    #[serde(deserialize_with = "nullable")]
    config: Option<ConfigSubset>,
    #[serde(deserialize_with = "nullable")]
    devices: Option<IgnoredAny>,
    expanded_config: Option<ConfigSubset>,
    expanded_devices: Option<UniqueMap<JsonObject<RawDevice>>>,
    // Missing unless requested, and null if there are none.
    #[serde(default, deserialize_with = "present")]
    backups: Option<Option<Vec<IgnoredAny>>>,
}

/// Deserialises `null` as `Some(None)`, to distinguish it from a missing field.
fn present<'de, T: Deserialize<'de>, D: serde::Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<Option<T>>, D::Error> {
    Option::deserialize(deserializer).map(Some)
}

impl RawInstance {
    /// Converts the deserialised JSON to an [`Instance`].
    ///
    /// `path` is the instance's JSON path, for error messages. `with_backups` says whether the request asked for
    /// backups.
    pub(crate) fn convert(self, path: &str, with_backups: bool) -> Result<Instance, Problem> {
        for (field, value) in [("name", &self.name), ("project", &self.project), ("location", &self.location)]
        {
            if value.is_empty() {
                return Err(invalid_answer(&format!("{path}.{field}"), "it is empty"));
            }
        }
        if self.config.is_some() != self.devices.is_some() {
            return Err(invalid_answer(path, "one of config and devices is null and the other is not"));
        }
        if with_backups && self.backups.is_none() {
            return Err(invalid_answer(&format!("{path}.backups"), "it is missing"));
        }
        let has_config = self.config.is_some();
        let has_backups = self.backups.filter(|_| has_config && with_backups);
        let has_backups = has_backups.map(|list| list.is_some_and(|backups| !backups.is_empty()));
        let config = has_config.then(|| {
            // The server omits an empty map.
            let mut config = self.expanded_config.unwrap_or_default();
            let devices = self.expanded_devices.map_or_else(BTreeMap::new, |devices| devices.0);
            let mut non_empty = |key| config.take(key).filter(|value: &String| !value.is_empty());
            InstanceConfig {
                architecture: self.architecture,
                ephemeral: self.ephemeral,
                autostart: Autostart::parse(non_empty("boot.autostart")),
                autostart_priority: non_empty("boot.autostart.priority")
                    .and_then(|p| p.parse().ok())
                    .unwrap_or(0),
                evacuate: non_empty("cluster.evacuate"),
                last_power: non_empty("volatile.last_state.power"),
                memory: non_empty("limits.memory"),
                devices: devices
                    .into_iter()
                    .map(|(name, JsonObject(device))| device.into_device(name))
                    .collect(),
            }
        });
        let Self { project, name, location, status, kind, .. } = self;
        Ok(Instance { project, name, location, status, kind, config, has_backups })
    }

    /// Converts a deserialised list of instances. Fails if the list contains the same instance twice.
    pub(crate) fn convert_all(list: Vec<Self>, with_backups: bool) -> Result<Vec<Instance>, Problem> {
        let mut instances = Vec::with_capacity(list.len());
        let mut names = BTreeSet::new();
        for (index, raw) in list.into_iter().enumerate() {
            let path = format!("metadata[{index}]");
            let instance = raw.convert(&path, with_backups)?;
            if !names.insert((instance.project.clone(), instance.name.clone())) {
                return Err(invalid_answer(
                    &path,
                    format!("{}/{} is there twice", instance.project, instance.name),
                ));
            }
            instances.push(instance);
        }
        Ok(instances)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(devices: &[(&str, &str, Option<&str>, Option<&str>)]) -> InstanceConfig {
        let text = |value: Option<&str>| value.map(str::to_owned);
        let device = |&(name, kind, pool, path): &(&str, &str, Option<&str>, Option<&str>)| Device {
            name: name.to_owned(),
            kind: kind.to_owned(),
            pool: text(pool),
            source: None,
            path: text(path),
            network: None,
        };
        InstanceConfig {
            architecture: "x86_64".to_owned(),
            ephemeral: false,
            autostart: Autostart::Unset,
            autostart_priority: 0,
            evacuate: None,
            last_power: None,
            memory: None,
            devices: devices.iter().map(device).collect(),
        }
    }

    #[test]
    fn autostart_is_read_as_incus_reads_it() {
        for (value, setting) in [
            (None, None),
            (Some(""), None),
            (Some("last-state"), None),
            (Some("true"), Some(true)),
            (Some("1"), Some(true)),
            (Some("YES"), Some(true)),
            (Some("on"), Some(true)),
            (Some("false"), Some(false)),
            (Some("0"), Some(false)),
            (Some("No"), Some(false)),
            (Some("off"), Some(false)),
            (Some("perhaps"), Some(false)),
            (Some("Last-State"), Some(false)),
        ] {
            assert_eq!(Autostart::parse(value.map(str::to_owned)).as_bool(), setting, "{value:?}");
        }
    }

    #[test]
    fn memory_limits_are_read_as_incus_reads_them() {
        for (text, bytes) in [
            ("1024", Some(1024)),
            ("7B", Some(7)),
            ("2kB", Some(2_000)),
            ("3MB", Some(3_000_000)),
            ("512MiB", Some(512 << 20)),
            ("16GiB", Some(16 << 30)),
            ("1TiB", Some(1 << 40)),
            ("15EiB", Some(15 << 60)),
            ("16EiB", None),
            ("50%", None),
            ("", None),
            ("GiB", None),
            ("1.5GiB", None),
            ("1 GiB", None),
            ("-1", None),
            ("99999999999999999999", None),
        ] {
            let limited = InstanceConfig { memory: Some(text.to_owned()), ..config(&[]) };
            assert_eq!(limited.memory_bytes(), bytes, "{text}");
        }
        assert_eq!(config(&[]).memory_bytes(), None);
    }

    #[test]
    fn the_worst_device_counts_and_every_pool() {
        let root = ("root", "disk", Some("shared"), Some("/"));
        let data = ("data", "disk", Some("local"), Some("/data"));
        assert_eq!(config(&[]).root_pool(), None);
        assert_eq!(config(&[data]).root_pool(), None);
        assert_eq!(config(&[root, ("r2", "disk", Some("local"), Some("/"))]).root_pool(), None, "which?");
        let both = config(&[data, root]);
        assert_eq!((both.root_pool(), both.server_binding()), (Some("shared"), ServerBinding::Free));
        assert_eq!(both.pools(), BTreeSet::from(["local", "shared"]));
        assert_eq!(config(&[root, ("eth0", "nic", None, None)]).server_binding(), ServerBinding::Loose);
        assert_eq!(
            config(&[("gpu", "gpu", None, None), ("eth0", "nic", None, None), root]).server_binding(),
            ServerBinding::Server
        );
    }
}
