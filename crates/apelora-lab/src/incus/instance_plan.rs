//! Describes an instance of a simulated cluster.

use std::collections::BTreeMap;

/// Describes an instance. By default, the instance is running when the simulation starts.
#[derive(Debug, Clone)]
pub struct InstancePlan {
    /// Its project.
    pub project: String,
    /// Its name, unique in the project.
    pub name: String,
    /// The member that hosts the instance.
    pub member: String,
    /// The pool of its root disk.
    pub pool: String,
    /// Whether it is a virtual machine.
    pub virtual_machine: bool,
    /// The value of the Incus setting `boot.autostart`, if set.
    pub autostart: Option<bool>,
    /// The value of the Incus setting `cluster.evacuate`, if set.
    pub evacuate: Option<String>,
    /// Whether the instance is ephemeral, that is, deleted when it stops.
    pub ephemeral: bool,
    /// Whether the instance uses a USB device attached to its host.
    pub local_device: bool,
    /// Whether the instance has a backup.
    pub backup: bool,
    /// `limits.memory` in MiB.
    pub memory: Option<u32>,
    /// Whether the instance is running when the simulation starts.
    pub running: bool,
    /// The memory in MiB that a running container really uses. `None` means its whole limit.
    pub used_memory: Option<u32>,
    /// Its architecture, as Incus names it.
    pub architecture: String,
    /// Whether a stateful stop has saved its memory.
    pub saved_state: bool,
    /// Further configuration keys. They override the keys that other fields set.
    pub config: BTreeMap<String, String>,
    /// Further devices by name, each with its keys.
    pub devices: BTreeMap<String, BTreeMap<String, String>>,
}

impl InstancePlan {
    /// Describes a running container on the pool `shared`.
    #[must_use]
    pub fn new(project: &str, name: &str, member: &str) -> Self {
        Self {
            project: project.to_owned(),
            name: name.to_owned(),
            member: member.to_owned(),
            pool: "shared".to_owned(),
            virtual_machine: false,
            autostart: None,
            evacuate: None,
            ephemeral: false,
            local_device: false,
            backup: false,
            memory: None,
            running: true,
            used_memory: None,
            architecture: "x86_64".to_owned(),
            saved_state: false,
            config: BTreeMap::new(),
            devices: BTreeMap::new(),
        }
    }

    /// Puts the root disk on `pool`.
    #[must_use]
    pub fn on_pool(self, pool: &str) -> Self {
        Self { pool: pool.to_owned(), ..self }
    }

    /// Makes the instance a virtual machine instead of a container.
    #[must_use]
    pub fn virtual_machine(self) -> Self {
        Self { virtual_machine: true, ..self }
    }

    /// Sets `boot.autostart`.
    #[must_use]
    pub fn autostart(self, autostart: bool) -> Self {
        Self { autostart: Some(autostart), ..self }
    }

    /// Sets `cluster.evacuate`.
    #[must_use]
    pub fn evacuate(self, mode: &str) -> Self {
        Self { evacuate: Some(mode.to_owned()), ..self }
    }

    /// Makes the instance ephemeral, so that it is deleted when it stops.
    #[must_use]
    pub fn ephemeral(self) -> Self {
        Self { ephemeral: true, ..self }
    }

    /// Adds a host USB device, which ties the instance to its member.
    #[must_use]
    pub fn with_local_device(self) -> Self {
        Self { local_device: true, ..self }
    }

    /// Adds a backup.
    #[must_use]
    pub fn with_backup(self) -> Self {
        Self { backup: true, ..self }
    }

    /// Sets `limits.memory` in MiB.
    #[must_use]
    pub fn memory(self, mebibytes: u32) -> Self {
        Self { memory: Some(mebibytes), ..self }
    }

    /// Leaves the instance stopped when the simulation starts.
    #[must_use]
    pub fn stopped(self) -> Self {
        Self { running: false, ..self }
    }

    /// Makes a container use `mebibytes` of memory, whatever its limit is.
    #[must_use]
    pub fn using(self, mebibytes: u32) -> Self {
        Self { used_memory: Some(mebibytes), ..self }
    }

    /// Sets the architecture, such as `aarch64`.
    #[must_use]
    pub fn architecture(self, architecture: &str) -> Self {
        Self { architecture: architecture.to_owned(), ..self }
    }

    /// Sets `boot.autostart.priority`.
    #[must_use]
    pub fn priority(self, priority: i64) -> Self {
        self.with_config("boot.autostart.priority", &priority.to_string())
    }

    /// Sets `boot.autostart.delay`.
    #[must_use]
    pub fn delay(self, seconds: u64) -> Self {
        self.with_config("boot.autostart.delay", &seconds.to_string())
    }

    /// Leaves the instance as a stateful stop does: stopped, with its memory saved.
    #[must_use]
    pub fn with_saved_state(self) -> Self {
        Self { saved_state: true, ..self.stopped().with_config("migration.stateful", "true") }
    }

    /// Sets any configuration key.
    #[must_use]
    pub fn with_config(mut self, key: &str, value: &str) -> Self {
        self.config.insert(key.to_owned(), value.to_owned());
        self
    }

    /// Adds any device, such as `with_device("tpm", &[("type", "tpm")])`.
    #[must_use]
    pub fn with_device(mut self, name: &str, keys: &[(&str, &str)]) -> Self {
        let keys = keys.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
        self.devices.insert(name.to_owned(), keys.collect());
        self
    }

    /// Attaches the custom filesystem volume `volume` of `pool`.
    #[must_use]
    pub fn with_volume(self, pool: &str, volume: &str) -> Self {
        let path = format!("/{volume}");
        self.with_device(volume, &[("type", "disk"), ("pool", pool), ("source", volume), ("path", &path)])
    }

    /// Whether a key of [`config`](Self::config) is true.
    pub(super) fn is_set(&self, key: &str) -> bool {
        is_true(self.config.get(key))
    }
}

/// Whether Incus reads a configuration value as true.
pub(super) fn is_true(value: Option<&String>) -> bool {
    value.is_some_and(|value| ["true", "1", "yes", "on"].contains(&value.to_lowercase().as_str()))
}
