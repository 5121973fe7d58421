//! Strict JSON parsing for the BMC map and the sanlock hosts file.

use std::collections::BTreeSet;
use std::fmt;
use std::marker::PhantomData;

use serde::de::{Deserialize, DeserializeOwned, Error as _, MapAccess, Visitor};

/// Parses one JSON document. The error message contains the path to the invalid value.
pub(crate) fn from_slice<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    let mut json = serde_json::Deserializer::from_slice(bytes);
    let value = serde_path_to_error::deserialize(&mut json).map_err(|e| e.to_string())?;
    json.end().map_err(|e| e.to_string())?;
    Ok(value)
}

/// A visitor that collects the entries of a JSON object in file order.
///
/// A duplicate key is an error here, whereas `serde_json` would silently keep the last value.
pub(crate) struct UniqueKeys<T> {
    expecting: &'static str,
    key_prefix: &'static str,
    value: PhantomData<T>,
}

impl<T> UniqueKeys<T> {
    /// Creates the visitor. Both arguments are used only in error messages.
    ///
    /// `expecting` describes the expected object. `key_prefix` is printed before the name of a duplicate key.
    pub(crate) const fn new(expecting: &'static str, key_prefix: &'static str) -> Self {
        Self { expecting, key_prefix, value: PhantomData }
    }
}

impl<'de, T: Deserialize<'de>> Visitor<'de> for UniqueKeys<T> {
    type Value = Vec<(String, T)>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.expecting)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut entries = Vec::new();
        let mut keys = BTreeSet::new();
        while let Some(key) = map.next_key::<String>()? {
            if !keys.insert(key.clone()) {
                return Err(A::Error::custom(format_args!("{}`{key}` is there twice", self.key_prefix)));
            }
            entries.push((key, map.next_value()?));
        }
        Ok(entries)
    }
}
