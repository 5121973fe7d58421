//! The list of all instances. An unusable entry does not affect the other entries.

use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;

use crate::Instance;
use crate::error::sanitise;

/// All instances that a client may see.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct InstanceList {
    /// The instances, in the order of the answer. An unusable one has an [`Instance::problem`].
    ///
    /// An instance that Incus lists more than once is unusable. It appears once for each of its locations.
    pub instances: Vec<Instance>,
    /// A description of each entry whose project, name or location cannot be read.
    pub unnamed: Vec<String>,
}

impl<'de> Deserialize<'de> for InstanceList {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut list = Self::default();
        for (index, entry) in Vec::<&RawValue>::deserialize(deserializer)?.into_iter().enumerate() {
            match Instance::parse(entry, &format!("metadata[{index}]")) {
                Ok(instance) => list.instances.push(instance),
                Err(unnamed) => list.unnamed.push(unnamed.to_string()),
            }
        }
        list.instances = merge_duplicates(list.instances);
        Ok(list)
    }
}

fn merge_duplicates(listed: Vec<Instance>) -> Vec<Instance> {
    let mut instances: Vec<Instance> = Vec::with_capacity(listed.len());
    let mut positions = BTreeMap::<_, BTreeMap<String, usize>>::new();
    let mut repeated = Vec::new();
    for instance in listed {
        let key = (instance.project.clone(), instance.name.clone());
        let by_location = positions.entry(key.clone()).or_default();
        if !by_location.is_empty() {
            repeated.push(key);
        }
        let position = *by_location.entry(instance.location.clone()).or_insert(instances.len());
        match instances.get_mut(position) {
            Some(first) if first.status != instance.status => first.status.clear(),
            Some(_) => {}
            None => instances.push(instance),
        }
    }
    for position in repeated.iter().filter_map(|key| positions.remove(key)).flat_map(BTreeMap::into_values) {
        if let Some(instance) = instances.get_mut(position) {
            instance.config = None;
            instance.problem =
                Some(sanitise(&format!("{}/{} is there twice", instance.project, instance.name)));
        }
    }
    instances
}
