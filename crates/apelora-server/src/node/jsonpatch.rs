//! Applies a JSON Patch (RFC 6902) to a node.
//!
//! Only add, replace and remove are supported. The code is hand-written because its error messages must match
//! Ironic's. Source: tests/data/ironic/README.md section 3.6.

use serde_json::{Map, Value};

use super::fields;
use super::secret_mask::MASK;
use crate::python_format::{repr, repr_joined, repr_list, repr_text};

/// The kind of an operation.
#[derive(Debug, Clone, PartialEq)]
enum PatchAction {
    Add,
    Replace,
    Remove,
}

/// An operation of a patch.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct PatchOperation {
    action: PatchAction,
    /// The path, as the client wrote it.
    pub(crate) path: String,
    /// The operation's `value` field, if present.
    pub(crate) value: Option<Value>,
    /// The complete operation, for error messages.
    source: Value,
}

impl PatchOperation {
    /// Returns the name of the node field to patch: the first segment of the path.
    pub(crate) fn field(&self) -> &str {
        self.path.split('/').nth(1).unwrap_or_default()
    }

    /// Whether the operation targets `field` itself rather than a value nested inside it.
    pub(crate) fn targets(&self, field: &str) -> bool {
        self.path.strip_prefix('/') == Some(field)
    }

    /// Whether the operation adds or replaces `field` as a whole.
    pub(crate) fn sets(&self, field: &str) -> bool {
        self.action != PatchAction::Remove && self.targets(field)
    }

    /// Whether the operation removes `field` as a whole.
    pub(crate) fn removes(&self, field: &str) -> bool {
        self.action == PatchAction::Remove && self.targets(field)
    }
}

/// Parses the body of a PATCH.
///
/// # Errors
/// Fails if `body` is not a valid list of operations. The message matches that of Ironic's schema validation.
pub(crate) fn parse(body: &Value) -> Result<Vec<PatchOperation>, String> {
    let items = body.as_array().ok_or_else(|| wrong_type(body, &["array"]))?;
    if items.len() > OPERATIONS_MAX {
        return Err(format!(
            "a list of {} operations is too long: at most {OPERATIONS_MAX} are taken",
            items.len()
        ));
    }
    // Ironic reports the outermost error first: check the keys of all operations, and only then their values.
    let members: Vec<_> = items.iter().map(operation_members).collect::<Result<_, _>>()?;
    members.into_iter().zip(items).map(|(members, source)| operation(members, source)).collect()
}

/// Maximum number of operations in a patch. This limits how long the node's database row stays locked.
const OPERATIONS_MAX: usize = 1_000;

/// The valid values of `op`.
const ACTIONS: [&str; 3] = ["add", "replace", "remove"];
const MEMBERS: [&str; 3] = ["op", "path", "value"];

fn operation_members(item: &Value) -> Result<&Map<String, Value>, String> {
    let members = item.as_object().ok_or_else(|| wrong_type(item, &["object"]))?;
    let unknown: Vec<_> = members.keys().map(String::as_str).filter(|k| !MEMBERS.contains(k)).collect();
    if !unknown.is_empty() {
        return Err(unexpected_properties(&unknown));
    }
    for required in ["op", "path"] {
        if !members.contains_key(required) {
            return Err(missing_property(required));
        }
    }
    Ok(members)
}

fn operation(members: &Map<String, Value>, source: &Value) -> Result<PatchOperation, String> {
    let op = members.get("op").unwrap_or(&Value::Null);
    let action = match op.as_str() {
        Some("add") => PatchAction::Add,
        Some("replace") => PatchAction::Replace,
        Some("remove") => PatchAction::Remove,
        _ => return Err(format!("{} is not one of {}", repr(op), repr_list(&ACTIONS))),
    };
    let path = members.get("path").unwrap_or(&Value::Null);
    let text = path.as_str().ok_or_else(|| wrong_type(path, &["string"]))?;
    if !is_path(text) {
        return Err(format!("{} does not match {}", repr(path), repr_text(r"^(/[\w-]+)+$")));
    }
    Ok(PatchOperation {
        action,
        path: text.to_owned(),
        value: members.get("value").cloned(),
        source: source.clone(),
    })
}

/// Whether the text is a valid patch path, matching `^(/[\w-]+)+$`.
fn is_path(text: &str) -> bool {
    text.strip_prefix('/').is_some_and(|rest| {
        rest.split('/')
            .all(|part| !part.is_empty() && part.chars().all(|c| c.is_alphanumeric() || c == '_' || c == '-'))
    })
}

/// Ironic's schema error for a value that has none of the `expected` types.
pub(crate) fn wrong_type(value: &Value, expected: &[&str]) -> String {
    format!("{} is not of type {}", repr(value), repr_joined(expected))
}

/// Ironic's schema error for unknown fields.
pub(crate) fn unexpected_properties(names: &[&str]) -> String {
    let verb = if names.len() == 1 { "was" } else { "were" };
    format!("Additional properties are not allowed ({} {verb} unexpected)", repr_joined(names))
}

/// Ironic's schema error for a missing field.
pub(crate) fn missing_property(name: &str) -> String {
    format!("{} is a required property", repr_text(name))
}

/// Maximum nesting depth of stored JSON. Without a limit, each patch could add further levels indefinitely.
const DEPTH_MAX: usize = 100;

/// Applies the operations to the document, in order.
///
/// # Errors
/// Returns the error of the first operation that fails. The document is then empty.
pub(crate) fn apply(document: &mut Map<String, Value>, operations: &[PatchOperation]) -> Result<(), String> {
    // An error can quote any part of the document, and must not reveal what a GET would mask.
    let has_secrets = document.keys().filter_map(|name| fields::find(name)).any(fields::Field::has_secrets);
    let quote: fn(&Value) -> String = if has_secrets { |_| MASK.to_owned() } else { truncated_repr };
    let mut root = Value::Object(std::mem::take(document));
    for operation in operations {
        apply_operation(&mut root, operation, quote).map_err(|reason| {
            format!("Couldn't apply patch '{}'. Reason: {reason}", repr(&operation.source))
        })?;
    }
    if let Value::Object(patched) = root {
        *document = patched;
    }
    Ok(())
}

fn apply_operation(
    root: &mut Value,
    operation: &PatchOperation,
    quote: fn(&Value) -> String,
) -> Result<(), String> {
    let value = match (&operation.action, &operation.value) {
        (PatchAction::Remove, _) => None,
        (_, None) => return Err("The operation does not contain a 'value' member".to_owned()),
        (_, Some(value)) => Some(value.clone()),
    };
    let parts: Vec<&str> = operation.path.split('/').skip(1).collect();
    let Some((last, parents)) = parts.split_last() else { return Ok(()) };
    if parents.len() > DEPTH_MAX {
        return Err(format!("the path is deeper than {DEPTH_MAX} levels"));
    }
    let mut target = root;
    for part in parents {
        target = descend(target, part, quote)?;
    }
    match (target, value) {
        (Value::Object(members), None) => match members.shift_remove(*last) {
            Some(_) => Ok(()),
            None => Err(format!("can't remove a non-existent object '{last}'")),
        },
        (Value::Object(members), Some(value)) => {
            if operation.action == PatchAction::Replace && !members.contains_key(*last) {
                return Err(format!("can't replace a non-existent object '{last}'"));
            }
            members.insert((*last).to_owned(), value);
            Ok(())
        }
        (Value::Array(items), value) => change_item(items, last, &operation.action, value),
        (other, _) => Err(not_indexable(&quote(other))),
    }
}

fn change_item(
    items: &mut Vec<Value>,
    part: &str,
    action: &PatchAction,
    value: Option<Value>,
) -> Result<(), String> {
    if part == "-" && *action == PatchAction::Add {
        items.extend(value);
        return Ok(());
    }
    let index = parse_index(part)?;
    match (action, value) {
        (PatchAction::Add, Some(value)) if index <= items.len() => items.insert(index, value),
        (PatchAction::Add, _) => return Err("can't insert outside of list".to_owned()),
        (PatchAction::Replace, Some(value)) => {
            *items.get_mut(index).ok_or("can't replace outside of list")? = value;
        }
        _ if index < items.len() => drop(items.remove(index)),
        _ => return Err(format!("can't remove a non-existent object '{part}'")),
    }
    Ok(())
}

/// Follows one element of the path. `quote` formats `value` for an error message.
fn descend<'a>(
    value: &'a mut Value,
    part: &str,
    quote: fn(&Value) -> String,
) -> Result<&'a mut Value, String> {
    match value {
        Value::Object(members) => {
            // A single lookup is not possible, because the error message needs the object.
            if !members.contains_key(part) {
                return Err(format!(
                    "member '{part}' not found in {}",
                    quote(&Value::Object(members.clone()))
                ));
            }
            Ok(members.entry(part).or_insert(Value::Null))
        }
        Value::Array(items) => {
            let index = parse_index(part)?;
            items.get_mut(index).ok_or_else(|| format!("index '{part}' is out of bounds"))
        }
        other => Err(not_indexable(&quote(other))),
    }
}

fn parse_index(part: &str) -> Result<usize, String> {
    let canonical = part == "0" || (!part.starts_with('0') && part.bytes().all(|b| b.is_ascii_digit()));
    let index = if canonical { part.parse().ok() } else { None };
    index.ok_or_else(|| format!("'{part}' is not a valid sequence index"))
}

fn not_indexable(value: &str) -> String {
    format!("Document '{value}' does not support indexing, must be a mapping/sequence or support __getitem__")
}

/// Maximum length of a JSON value quoted in an error message, in bytes.
const REPR_MAX: usize = 4_096;

fn truncated_repr(value: &Value) -> String {
    let mut text = repr(value);
    if text.len() > REPR_MAX {
        text.truncate(text.floor_char_boundary(REPR_MAX));
        text.push_str("...");
    }
    text
}

/// Whether a value is nested too deeply to be stored.
pub(crate) fn is_too_deep(value: &Value) -> bool {
    fn exceeds(value: &Value, remaining: usize) -> bool {
        match value {
            Value::Array(items) => remaining == 0 || items.iter().any(|v| exceeds(v, remaining - 1)),
            Value::Object(members) => remaining == 0 || members.values().any(|v| exceeds(v, remaining - 1)),
            _ => false,
        }
    }
    exceeds(value, DEPTH_MAX)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn patched(patch: &Value) -> Result<Value, String> {
        let base = json!({"extra": {"a": 1, "l": [1, 2], "b": {"c": null, "d": 1}}, "owner": null});
        let mut document = base.as_object().unwrap().clone();
        apply(&mut document, &parse(patch)?)?;
        Ok(Value::Object(document))
    }

    fn refused(patch: &Value) -> String {
        patched(patch).unwrap_err()
    }

    #[test]
    fn operations() {
        let after = patched(&json!([
            {"op": "add", "path": "/extra/l/-", "value": 3},
            {"op": "add", "path": "/extra/l/0", "value": 0},
            {"op": "replace", "path": "/extra/a", "value": {}},
            {"op": "remove", "path": "/extra/b/d"},
            {"op": "remove", "path": "/owner"},
            {"op": "add", "path": "/owner", "value": "p"},
        ]));
        assert_eq!(after, Ok(json!({"extra": {"a": {}, "l": [0, 1, 2, 3], "b": {"c": null}}, "owner": "p"})));
    }

    #[test]
    fn recorded_refusals_of_the_schema() {
        for (patch, text) in [
            (json!({}), "{} is not of type 'array'"),
            (json!([1]), "1 is not of type 'object'"),
            (json!([{"op": "test", "path": "/extra"}]), "'test' is not one of ['add', 'replace', 'remove']"),
            (
                json!([{"op": "move", "path": "/extra", "from": "/x"}]),
                "Additional properties are not allowed ('from' was unexpected)",
            ),
            (json!([{"path": "/extra"}]), "'op' is a required property"),
            (json!([{"op": "replace"}]), "'path' is a required property"),
            (json!([{"op": "replace", "path": "extra"}]), r"'extra' does not match '^(/[\\w-]+)+$'"),
            (json!([{"op": "add", "path": "/extra/a~1b"}]), r"'/extra/a~1b' does not match '^(/[\\w-]+)+$'"),
        ] {
            assert_eq!(refused(&patch), text);
        }
    }

    #[test]
    fn recorded_refusals_of_operations() {
        let reason = |patch: &Value| {
            let text = refused(patch);
            text.split_once(". Reason: ").unwrap().1.to_owned()
        };
        assert_eq!(
            refused(&json!([{"op": "replace", "path": "/extra/n", "value": 1}])),
            "Couldn't apply patch '{'op': 'replace', 'path': '/extra/n', 'value': 1}'. \
             Reason: can't replace a non-existent object 'n'"
        );
        for (op, path, text) in [
            ("remove", "/extra/n", "can't remove a non-existent object 'n'"),
            ("add", "/extra/l/9", "can't insert outside of list"),
            ("add", "/extra/l/x", "'x' is not a valid sequence index"),
            ("replace", "/extra/l/9", "can't replace outside of list"),
            ("remove", "/extra/l/-", "'-' is not a valid sequence index"),
            ("add", "/extra/q/w", "member 'q' not found in {'a': 1, 'l': [1, 2], 'b': {'c': None, 'd': 1}}"),
        ] {
            assert_eq!(reason(&json!([{"op": op, "path": path, "value": 3}])), text);
        }
        assert_eq!(
            reason(&json!([{"op": "replace", "path": "/extra"}])),
            "The operation does not contain a 'value' member"
        );
        assert!(
            reason(&json!([{"op": "add", "path": "/extra/a/b", "value": 1}])).starts_with("Document '1' ")
        );
    }

    #[test]
    fn a_request_has_so_many_operations_at_most() {
        let many = |n| Value::Array(vec![json!({"op": "add", "path": "/extra/l/-", "value": 1}); n]);
        assert!(patched(&many(OPERATIONS_MAX)).is_ok());
        assert!(refused(&many(OPERATIONS_MAX + 1)).contains("at most 1000 are taken"));
    }

    #[test]
    fn nothing_is_changed_by_a_refused_patch_and_depth_is_bounded() {
        let mut document = Map::new();
        document.insert("extra".into(), json!({}));
        let many = json!([
            {"op": "add", "path": "/extra/a", "value": 1},
            {"op": "remove", "path": "/extra/zz"},
        ]);
        assert!(apply(&mut document.clone(), &parse(&many).unwrap()).is_err());
        let deep = (0..DEPTH_MAX + 2).fold(json!(1), |v, _| json!([v]));
        assert!(is_too_deep(&deep));
        assert!(!is_too_deep(&json!({"a": [1]})));
    }

    proptest::proptest! {
        #[test]
        fn no_patch_panics(
            op in "add|replace|remove",
            path in "(/(extra|owner|a|b|c|d|l|-|0|1|9|00|x)){1,4}",
            second in "(/(extra|owner|a|b|c|d|l|-|0|1)){1,4}",
        ) {
            let _ = patched(&json!([
                {"op": op, "path": path, "value": [null]},
                {"op": "remove", "path": second},
            ]));
        }
    }
}
