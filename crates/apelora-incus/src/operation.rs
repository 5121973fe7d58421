//! Background operations, such as a move or a start.

use serde::Deserialize;

use crate::error::{Problem, invalid_answer, sanitise};

/// The prefix of all operation paths.
const PREFIX: &str = "/1.0/operations/";

/// The status code of a successful operation. Lower codes mean "not finished", higher ones "failed".
///
/// Source: `tests/data/incus/README.md` section 1.
const SUCCESS: u16 = 200;

/// An operation, identified by its path `/1.0/operations/UUID`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct OperationId(String);

impl OperationId {
    /// Parses an operation's path, as found in an answer from Incus or in Apelora's database.
    ///
    /// `path` must be `/1.0/operations/` followed by a UUID. Any query string is dropped.
    #[must_use]
    pub fn parse(path: &str) -> Option<Self> {
        let path = path.split_once('?').map_or(path, |(path, _)| path);
        is_uuid(path.strip_prefix(PREFIX)?).then(|| Self(path.to_owned()))
    }

    /// The operation's URL path.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The UUID.
    #[must_use]
    pub fn uuid(&self) -> &str {
        self.0.strip_prefix(PREFIX).unwrap_or_default()
    }
}

impl std::fmt::Display for OperationId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

fn is_uuid(text: &str) -> bool {
    text.len() == 36
        && text.bytes().enumerate().all(|(index, byte)| match index {
            8 | 13 | 18 | 23 => byte == b'-',
            _ => byte.is_ascii_hexdigit(),
        })
}

/// The final result of an operation, or `Unknown` if Incus has forgotten the operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OperationOutcome {
    /// The operation succeeded.
    Success,
    /// The operation failed or was cancelled.
    Failed {
        /// The `error_code` from the `/wait` request or, failing that, the operation's `status_code`.
        code: u64,
        /// The error, without control characters, truncated to 2000 characters.
        text: String,
    },
    /// Incus does not know the operation.
    ///
    /// The operation ended more than 5 s ago, or the member that ran it died. The operation may or may not
    /// have taken effect, so read the instance again.
    Unknown,
}

/// An operation as the server reports it.
#[derive(Debug, Deserialize)]
pub(crate) struct RawOperation {
    id: String,
    status: String,
    status_code: u16,
    err: String,
}

impl RawOperation {
    /// The operation's result. Returns `None` if it is still running.
    ///
    /// Fails if Incus reported an operation other than `expected`.
    pub(crate) fn outcome(&self, expected: &OperationId) -> Result<Option<OperationOutcome>, Problem> {
        if self.id != expected.uuid() {
            return Err(invalid_answer("metadata.id", "it is another operation"));
        }
        Ok(match self.status_code {
            SUCCESS => Some(OperationOutcome::Success),
            code if code > SUCCESS => {
                let text = if self.err.is_empty() { &self.status } else { &self.err };
                Some(OperationOutcome::Failed { code: code.into(), text: sanitise(text) })
            }
            _ => None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operations_are_named_by_their_path() {
        let path = "/1.0/operations/95b24ff9-ca1e-4972-9cf0-7cd2a2cc0f3d";
        let operation = OperationId::parse(path).unwrap();
        assert_eq!((operation.as_str(), operation.uuid()), (path, &path[16..]));
        assert_eq!(OperationId::parse(&format!("{path}?project=web")), Some(operation));
        for path in [
            "",
            "/1.0/operations/",
            "/1.0/operations/95b24ff9-ca1e-4972-9cf0-7cd2a2cc0f3",
            "/1.0/operations/95b24ff9-ca1e-4972-9cf0-7cd2a2cc0f3d/websocket",
            "/1.0/operations/../instances/s1?aaaaaaaaaaaaaaaaaaaa",
            "/1.0/operations/95b24ff9/ca1e-4972-9cf0-7cd2a2cc0f3d",
            "https://elsewhere/1.0/operations/95b24ff9-ca1e-4972-9cf0-7cd2a2cc0f3d",
            "1.0/operations/95b24ff9-ca1e-4972-9cf0-7cd2a2cc0f3d",
        ] {
            assert_eq!(OperationId::parse(path), None, "{path}");
        }
    }
}
