//! Answers to a restricted client certificate.

use apelora_incus::{IncusError, RefusalKind};

/// Treats a list that the worker's certificate may not see as empty.
pub(crate) fn or_hidden<T: Default>(result: Result<T, IncusError>) -> Result<T, IncusError> {
    match result {
        Err(err)
            if err.code() == Some(403)
                || matches!(err.refusal(), Some(RefusalKind::Restricted | RefusalKind::NotFound)) =>
        {
            Ok(T::default())
        }
        result => result,
    }
}
