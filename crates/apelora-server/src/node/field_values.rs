//! Validates and converts the values that clients set for node fields.
//!
//! Source: tests/data/ironic/README.md sections 3.1, 3.6.

use apelora_maintenance::json;
use apelora_store::Cell;
use serde_json::Value;

use super::fields::{Field, FieldFormat, StringConstraint};
use super::jsonpatch;
use crate::error::ApiError;
use crate::{Microversion, args, node_ident, python_format};

/// Checks the type and the length of a value.
///
/// # Errors
/// Fails if the type or the length is wrong. The message matches that of Ironic's schema validation.
pub(crate) fn check(field: &Field, value: &Value) -> Result<(), String> {
    let types: &[&str] = match (field.format, field.constraint) {
        (FieldFormat::Text | FieldFormat::Computed, StringConstraint::Required(_)) => &["string"],
        (FieldFormat::Bool | FieldFormat::OptionalBool, _) => &["string", "boolean", "null"],
        _ if field.is_object() => &["object", "null"],
        _ => &["string", "null"],
    };
    let actual = match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(_) => "number",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    };
    if !types.contains(&actual) {
        return Err(jsonpatch::wrong_type(value, types));
    }
    let Value::String(text) = value else { return Ok(()) };
    if matches!(field.constraint, StringConstraint::NonEmpty(_)) && text.is_empty() {
        return Err(format!("{} should be non-empty", python_format::repr(value)));
    }
    let (StringConstraint::MaxChars(max) | StringConstraint::NonEmpty(max) | StringConstraint::Required(max)) =
        field.constraint
    else {
        return Ok(());
    };
    if text.chars().count() > max {
        return Err(format!("{} is too long", python_format::repr(value)));
    }
    Ok(())
}

/// Converts a value that passed [`check`] to a database cell.
///
/// # Errors
/// Returns 400 for a string in the wrong format.
pub(crate) fn cell(field: &Field, value: &Value) -> Result<Cell, ApiError> {
    Ok(match (field.format, value) {
        (FieldFormat::Bool, Value::Null) if field.name == "maintenance" => {
            return Err(ApiError::bad_request("The maintenance field cannot be null: give true or false"));
        }
        (FieldFormat::Bool, Value::Null) => Cell::Bool(false),
        (FieldFormat::OptionalBool, Value::Null) => Cell::Null,
        (FieldFormat::Bool | FieldFormat::OptionalBool, value) => {
            Cell::Bool(args::boolean(field.name, value)?)
        }
        (_, Value::Null) if field.is_object() => empty_object(),
        _ if field.is_object() => {
            if jsonpatch::is_too_deep(value) {
                return Err(ApiError::bad_request(format!("The {} field is nested too deeply", field.name)));
            }
            Cell::Json(json::to_string(value).map_err(|_| ApiError::internal())?)
        }
        (_, Value::Null) if field.name == "conductor_group" => Cell::from(""),
        (_, Value::Null) => Cell::Null,
        (_, Value::String(text)) if field.name == "conductor_group" => Cell::from(text.to_lowercase()),
        (_, Value::String(_)) if field.constraint == StringConstraint::Uuid => {
            Cell::from(args::uuid(field.name, value)?)
        }
        (_, Value::String(text)) => Cell::from(text.as_str()),
        (_, other) => return Err(args::type_error("string", field.name, other)),
    })
}

/// Returns the database value for an empty JSON object.
pub(crate) fn empty_object() -> Cell {
    Cell::Json("{}".to_owned())
}

/// Checks the name of a node.
///
/// # Errors
/// Returns 400 for an invalid or reserved name. For an invalid name, the message starts with
/// `message_prefix`.
pub(crate) fn check_name(name: &str, version: Microversion, message_prefix: &str) -> Result<(), ApiError> {
    if node_ident::RESERVED.contains(&name) {
        return Err(ApiError::bad_request(format!(
            "The word \"{name}\" is reserved and can not be used as a node name. Reserved words are: {}.",
            node_ident::RESERVED.join(", ")
        )));
    }
    if !node_ident::is_valid_name(name, version) {
        return Err(ApiError::bad_request(format!("{message_prefix} invalid name '{name}'")));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::node::fields;

    #[expect(clippy::needless_pass_by_value, reason = "reads like JSON at its callers")]
    fn refused(name: &str, value: Value) -> String {
        check(fields::find(name).unwrap(), &value).unwrap_err()
    }

    #[test]
    fn recorded_refusals_of_types() {
        assert_eq!(refused("driver", json!(null)), "None is not of type 'string'");
        assert_eq!(refused("maintenance", json!(1)), "1 is not of type 'string', 'boolean', 'null'");
        assert_eq!(refused("extra", json!([])), "[] is not of type 'object', 'null'");
        assert_eq!(refused("owner", json!(5)), "5 is not of type 'string', 'null'");
        assert_eq!(refused("instance_name", json!("")), "'' should be non-empty");
        let long = "a".repeat(81);
        assert_eq!(refused("resource_class", json!(long)), format!("'{long}' is too long"));
    }

    #[test]
    fn what_is_stored() {
        let stored = |name: &str, value: Value| cell(fields::find(name).unwrap(), &value);
        assert_eq!(stored("extra", json!(null)), Ok(Cell::Json("{}".into())));
        assert_eq!(stored("extra", json!({"a": [1, 2.5]})), Ok(Cell::Json("{\"a\": [1, 2.5]}".into())));
        assert_eq!(stored("retired", json!("yes")), Ok(Cell::Bool(true)));
        assert_eq!(stored("automated_clean", json!(null)), Ok(Cell::Null));
        assert_eq!(stored("conductor_group", json!(null)), Ok(Cell::from("")));
        assert!(stored("instance_uuid", json!("nope")).is_err());
        assert!(stored("maintenance", json!(null)).is_err());
    }
}
