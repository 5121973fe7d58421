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
    /// Returns the value if this version knows it.
    pub fn known(&self) -> Option<T> {
        match self {
            Self::Known(value) => Some(*value),
            Self::Other(_) => None,
        }
    }
}

impl<T: DeserializeOwned> From<&str> for OpenEnum<T> {
    fn from(text: &str) -> Self {
        let deserializer: StrDeserializer<'_, Error> = text.into_deserializer();
        T::deserialize(deserializer).map_or_else(|_| Self::Other(text.to_owned()), Self::Known)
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

#[cfg(test)]
mod tests {
    use apelora_fencing::ReasonCode;
    use apelora_fencing::decide::Action;
    use apelora_fencing::proof::PowerState;
    use apelora_fencing::record::{ProofKind, RecordStatus};
    use apelora_fencing::recovery::RestartStep;
    use apelora_maintenance::Scope;

    use super::*;

    /// Asserts that each value in `known` serializes to the string that `text` returns, and parses back.
    fn assert_round_trip<T>(known: impl IntoIterator<Item = T>, text: fn(T) -> &'static str)
    where
        T: Copy + fmt::Debug + PartialEq + Serialize + DeserializeOwned,
    {
        for value in known {
            let wrapped = OpenEnum::Known(value);
            assert_eq!(wrapped.to_string(), text(value));
            assert_eq!(OpenEnum::<T>::from(text(value)), wrapped);
            let json = serde_json::to_string(&wrapped).unwrap();
            assert_eq!(json, format!("\"{}\"", text(value)));
            assert_eq!(serde_json::from_str::<OpenEnum<T>>(&json).unwrap(), wrapped);
        }
        let newer = serde_json::from_str::<OpenEnum<T>>("\"of a newer version\"").unwrap();
        assert_eq!(newer, OpenEnum::<T>::Other("of a newer version".to_owned()));
        assert_eq!(newer, OpenEnum::<T>::from("of a newer version"));
        assert_eq!(serde_json::to_string(&newer).unwrap(), "\"of a newer version\"");
    }

    #[test]
    fn words_are_the_stable_names_and_unknown_ones_survive() {
        use PowerState::{Off, On, Paused, PoweringOff, PoweringOn, Unknown};
        assert_round_trip(RecordStatus::ALL, RecordStatus::as_str);
        assert_round_trip(ProofKind::ALL, ProofKind::as_str);
        assert_round_trip(RestartStep::ALL, RestartStep::as_str);
        assert_round_trip(ReasonCode::ALL.iter().copied(), ReasonCode::as_str);
        assert_round_trip(Scope::ALL, Scope::as_str);
        assert_round_trip([Action::Intent, Action::Watch, Action::Refuse], Action::as_str);
        assert_round_trip([On, Off, PoweringOn, PoweringOff, Paused, Unknown], PowerState::as_str);
    }
}
