//! String enums to which newer versions may add values.

use std::fmt;

use serde::de::value::{Error, StrDeserializer};
use serde::de::{DeserializeOwned, IntoDeserializer as _};
use serde::{Deserialize, Serialize};

/// A value of an extensible string enum: a known variant, or a string from a newer version.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum OpenEnum<T> {
    /// A value that this version knows.
    Known(T),
    /// Any other text.
    Other(String),
}

impl<T: Copy> OpenEnum<T> {
    /// Returns the variant, or `None` if this version of Apelora does not know it.
    pub fn known(&self) -> Option<T> {
        match self {
            Self::Known(value) => Some(*value),
            Self::Other(_) => None,
        }
    }

    /// Returns the value's name.
    pub fn as_str(&self) -> &str
    where
        T: Into<&'static str>,
    {
        match self {
            Self::Known(value) => (*value).into(),
            Self::Other(text) => text,
        }
    }
}

impl<T: DeserializeOwned> From<&str> for OpenEnum<T> {
    fn from(text: &str) -> Self {
        let deserializer: StrDeserializer<'_, Error> = text.into_deserializer();
        T::deserialize(deserializer).map_or_else(|_| Self::Other(text.to_owned()), Self::Known)
    }
}

impl<T: DeserializeOwned> From<String> for OpenEnum<T> {
    fn from(text: String) -> Self {
        text.as_str().into()
    }
}

impl<T: PartialEq> PartialEq<T> for OpenEnum<T> {
    fn eq(&self, other: &T) -> bool {
        matches!(self, Self::Known(value) if value == other)
    }
}

impl<T: Serialize> fmt::Display for OpenEnum<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}
