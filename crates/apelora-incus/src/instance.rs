//! An instance, read as far as its entry is usable.

use std::fmt;

use serde::Deserialize;
use serde_json::value::RawValue;

use crate::InstanceConfig;
use crate::envelope::parse_object;
use crate::error::{Problem, invalid_answer, sanitise};
use crate::instance_config::RawConfig;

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
    /// All instances of an unreachable member have the status `Error`. An unreadable status is empty.
    pub status: String,
    /// The instance's type as reported by Incus: `container` or `virtual-machine`. An unreadable type is empty.
    pub kind: String,
    /// The instance's configuration. The value is `None` if the member that hosts the instance is
    /// unreachable, or if the entry is unusable.
    ///
    /// In that case the caller has to rely on a configuration that it read earlier.
    pub config: Option<InstanceConfig>,
    /// Why `config` is `None`. Exactly one of the two fields has a value.
    pub problem: Option<String>,
}

/// An entry whose project, name or location cannot be read.
pub(crate) struct UnnamedEntry {
    /// The name, if only the project or the location is unreadable.
    name: Option<String>,
    pub(crate) problem: Problem,
}

impl fmt::Display for UnnamedEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&describe(&self.problem))?;
        self.name.as_deref().map_or(Ok(()), |name| write!(f, " (instance {})", sanitise(name)))
    }
}

#[derive(Deserialize)]
struct Identity {
    name: String,
    project: String,
    location: String,
}

#[derive(Deserialize)]
pub(crate) struct Described {
    #[serde(default)]
    pub(crate) description: String,
}

#[derive(Deserialize)]
struct Name {
    name: String,
}

#[derive(Deserialize)]
struct Status {
    status: String,
}

#[derive(Deserialize)]
struct Kind {
    #[serde(rename = "type")]
    kind: String,
}

impl Instance {
    /// Parses one entry. `path` is its JSON path, for error messages.
    ///
    /// Each part is parsed separately, so that an invalid part does not hide the others.
    pub(crate) fn parse(entry: &RawValue, path: &str) -> Result<Self, UnnamedEntry> {
        let Identity { name, project, location } = identity(entry, path).map_err(|problem| {
            let name = parse_object::<Name>(entry, path).ok().map(|part| part.name);
            UnnamedEntry { name: name.filter(|name| !name.is_empty()), problem }
        })?;
        let mut problem = None;
        let mut text_or_empty = |part: Result<String, Problem>| {
            part.unwrap_or_else(|invalid| {
                problem.get_or_insert(invalid);
                String::new()
            })
        };
        let status = text_or_empty(parse_object::<Status>(entry, path).map(|part| part.status));
        let kind = text_or_empty(parse_object::<Kind>(entry, path).map(|part| part.kind));
        let config = problem.map_or_else(|| parse_object::<RawConfig>(entry, path)?.convert(path), Err);
        let (config, problem) = match config {
            Ok(Some(config)) => (Some(config), None),
            Ok(None) => (None, Some("Incus could not read its configuration from its member".to_owned())),
            Err(invalid) => (None, Some(describe(&invalid))),
        };
        Ok(Self { project, name, location, status, kind, config, problem })
    }
}

fn identity(entry: &RawValue, path: &str) -> Result<Identity, Problem> {
    let identity = parse_object::<Identity>(entry, path)?;
    let fields = [("name", &identity.name), ("project", &identity.project), ("location", &identity.location)];
    match fields.iter().find(|(_, value)| value.is_empty()) {
        Some((field, _)) => Err(invalid_answer(&format!("{path}.{field}"), "it is empty")),
        None => Ok(identity),
    }
}

/// Names the invalid field and the reason, without calling the whole answer unusable.
fn describe(problem: &Problem) -> String {
    match problem {
        Problem::InvalidAnswer { field, reason } => format!("{field}: {reason}"),
        other => other.to_string(),
    }
}
