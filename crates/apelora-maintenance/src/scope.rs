//! The scope of an entry or a caller.

use std::fmt;
use std::str::FromStr;

/// The rank of an entry, or of a caller on a node. From highest to lowest: `System`, `Owner`, `Lessee`.
///
/// Source: `docs/maintenance.md`, *Who may release what*.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Scope {
    /// A member of the project in `nodes.lessee`.
    Lessee,
    /// A member of the project in `nodes.owner`.
    Owner,
    /// An operator of the whole deployment, or the service itself.
    System,
}

impl Scope {
    /// All scopes, lowest rank first.
    pub const ALL: [Self; 3] = [Self::Lessee, Self::Owner, Self::System];

    /// The name in the database and in the API.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Lessee => "lessee",
            Self::Owner => "owner",
            Self::System => "system",
        }
    }
}

impl fmt::Display for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The text is not the name of a scope.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("'{0}' is not a scope; scopes are system, owner and lessee")]
pub struct UnknownScope(pub String);

impl FromStr for Scope {
    type Err = UnknownScope;

    fn from_str(name: &str) -> Result<Self, Self::Err> {
        Self::ALL.into_iter().find(|s| s.as_str() == name).ok_or_else(|| UnknownScope(name.to_owned()))
    }
}
