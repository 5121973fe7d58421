//! The roles of `http_basic` accounts.

use std::str::FromStr;

use apelora_policy::Identity;

/// What an `http_basic` account may do. Each role includes the lower ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, strum::Display, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum Role {
    /// Reads everything, and changes nothing.
    Reader,
    /// Also adds and releases holds and power locks, and edits nodes.
    Operator,
    /// Also creates and deletes nodes, manages messages, and overrides the safeguards of fencing.
    Administrator,
}

impl Role {
    /// All roles, lowest first.
    pub const ALL: [Self; 3] = [Self::Reader, Self::Operator, Self::Administrator];

    /// Returns the name in the user file and on the command line.
    pub fn as_str(self) -> &'static str {
        self.into()
    }

    /// The names that `role:` matches in a policy rule. Keystone's names let both strategies share the rules.
    const fn policy_names(self) -> &'static [&'static str] {
        match self {
            Self::Reader => &["reader"],
            Self::Operator => &["operator", "member"],
            Self::Administrator => &["administrator", "admin", "manager"],
        }
    }

    /// Returns how policy rules see an account with this role.
    pub(super) fn identity(self, user: String) -> Identity {
        let names = Self::ALL.into_iter().filter(|role| *role <= self).flat_map(Self::policy_names);
        Identity {
            user_id: Some(user),
            system_scope: Some("all".to_owned()),
            roles: names.map(|&name| name.to_owned()).collect(),
            ..Identity::default()
        }
    }
}

impl FromStr for Role {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let is_named = |role: &Self| role.as_str().eq_ignore_ascii_case(text);
        let role = Self::ALL.into_iter().find(is_named);
        role.or_else(|| text.eq_ignore_ascii_case("admin").then_some(Self::Administrator))
            .ok_or_else(|| "the roles are reader, operator and administrator".to_owned())
    }
}
