//! Constructors for BMC errors.

use std::fmt::Display;

use apelora_fencing::ReasonCode;
use apelora_leader::event::BmcError;

/// An error after which a retry may succeed.
pub(crate) fn transient_error(reason: ReasonCode, detail: impl Display) -> BmcError {
    BmcError { reason, transient: true, detail: detail.to_string() }
}

/// An error that a retry will not fix.
pub(super) fn permanent_error(reason: ReasonCode, detail: impl Display) -> BmcError {
    BmcError { reason, transient: false, detail: detail.to_string() }
}

/// An error about an entry of the BMC map.
pub(super) fn invalid_entry(detail: impl Display) -> BmcError {
    permanent_error(ReasonCode::MappingInvalid, detail)
}

/// An error about a password or key that is missing or unusable.
pub(super) fn invalid_secret(detail: impl Display) -> BmcError {
    permanent_error(ReasonCode::SecretMissing, detail)
}
