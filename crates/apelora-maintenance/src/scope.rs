//! The scope of an entry or a caller.

use std::str::FromStr;

use strum::{Display, IntoStaticStr};

/// The rank of an entry, or of a caller on a node. From highest to lowest: `System`, `Owner`, `Lessee`.
///
/// Source: `docs/maintenance.md`, *Who may release what*.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[derive(serde::Serialize, serde::Deserialize, Display, IntoStaticStr)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum Scope {
    /// A user of the project in `nodes.lessee`.
    Lessee,
    /// A user of the project in `nodes.owner`.
    Owner,
    /// An operator of the whole deployment, or Apelora itself.
    System,
}

impl Scope {
    /// All scopes, lowest rank first.
    pub const ALL: [Self; 3] = [Self::Lessee, Self::Owner, Self::System];

    /// The name in the database and in the API.
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

/// The error for a string that is not the name of a scope.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("'{0}' is not a scope; scopes are system, owner and lessee")]
pub struct UnknownScope(pub String);

impl FromStr for Scope {
    type Err = UnknownScope;

    fn from_str(name: &str) -> Result<Self, Self::Err> {
        Self::ALL.into_iter().find(|s| s.as_str() == name).ok_or_else(|| UnknownScope(name.to_owned()))
    }
}
