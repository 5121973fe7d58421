//! Parses the body of POST /v1/nodes and fills in defaults for the new node.
//!
//! Source: tests/data/ironic/README.md section 3.1.

use apelora_store::{Cell, NodeColumn, NodePatch};
use serde_json::Value;

use super::fields::{self, FIELDS};
use super::{field_values, jsonpatch, state_rules};
use crate::Microversion;
use crate::error::ApiError;

/// The first version in which a new node starts as `enroll` instead of `available`.
const ENROLL_SINCE: Microversion = Microversion::new(11);

/// The client's request for a new node.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct NewNode {
    /// The columns that the client set.
    provided: NodePatch,
    version: Microversion,
    /// The requested owner.
    pub(crate) owner: Option<String>,
    /// Whether the node starts in maintenance.
    pub(crate) maintenance: bool,
    /// The requested parent node, as the client wrote it.
    pub(crate) parent: Option<String>,
}

/// Parses the body of a request to create a node.
///
/// # Errors
/// Returns 400 for an invalid body, and 406 if the body needs a higher microversion. The checks run in
/// Ironic's order: schema, microversion, values, name.
pub(crate) fn parse(body: &Value, version: Microversion) -> Result<NewNode, ApiError> {
    let schema_error = |text: String| ApiError::bad_request(format!("Schema error for node: {text}"));
    let Value::Object(members) = body else {
        if body.is_null() {
            return Err(ApiError::bad_request("The request body must be an object that describes the node"));
        }
        return Err(schema_error(jsonpatch::wrong_type(body, &["object"])));
    };
    if !members.contains_key("driver") {
        return Err(schema_error(jsonpatch::missing_property("driver")));
    }
    let is_creatable = |name: &str| fields::find(name).filter(|f| f.is_creatable());
    let unknown: Vec<_> =
        members.keys().map(String::as_str).filter(|name| is_creatable(name).is_none()).collect();
    if !unknown.is_empty() {
        return Err(schema_error(jsonpatch::unexpected_properties(&unknown)));
    }
    let provided = || FIELDS.iter().filter_map(|field| members.get(field.name).map(|value| (field, value)));
    for (field, value) in provided() {
        field_values::check(field, value).map_err(schema_error)?;
    }
    if members.get("properties").is_some_and(Value::is_null) {
        return Err(ApiError::bad_request(
            "The properties field cannot be null: give an object or leave it out",
        ));
    }
    let mut patch = NodePatch::new();
    let mut maintenance = false;
    for (field, value) in provided() {
        let cell = field_values::cell(field, value)?;
        match (field.name, field.column(), cell) {
            ("maintenance", _, cell) => maintenance = cell == Cell::Bool(true),
            // An interface that is null or missing gets its default.
            (name, Some(_), Cell::Null) if name.ends_with("_interface") => {}
            (_, Some(column), cell) => patch.set(column, cell),
            // This service has no chassis, so none is ever found.
            (_, None, Cell::Text(uuid)) => {
                return Err(ApiError::bad_request(format!("Chassis {uuid} could not be found.")));
            }
            _ => {}
        }
    }
    if provided().any(|(field, value)| field.since > version && is_set(field.name, value)) {
        return Err(ApiError::version_too_low());
    }
    let text = |name: &str| members.get(name).and_then(Value::as_str);
    if let Some(name) = text("name") {
        field_values::check_name(name, version, "Cannot create node with")?;
    }
    Ok(NewNode {
        provided: patch,
        version,
        owner: text("owner").filter(|o| !o.is_empty()).map(str::to_owned),
        maintenance,
        parent: text("parent_node").map(str::to_owned),
    })
}

/// Whether the microversion check treats a field as set.
///
/// Null values count as unset, and so does an empty `conductor_group`.
fn is_set(name: &str, value: &Value) -> bool {
    match value {
        Value::Null => false,
        Value::String(text) => name != "conductor_group" || !text.is_empty(),
        _ => true,
    }
}

impl NewNode {
    /// Returns the uuid, if the client chose one.
    pub(crate) fn uuid(&self) -> Option<&str> {
        self.provided.text(NodeColumn::Uuid)
    }

    /// Returns all columns of the new node: the client's values, and defaults for the rest.
    ///
    /// # Errors
    /// Returns 400 for an unknown hardware type or interface.
    pub(crate) fn with_defaults(
        &self,
        uuid: &str,
        owner: Option<String>,
        parent: Option<String>,
    ) -> Result<NodePatch, ApiError> {
        let text = |column| self.provided.text(column).unwrap_or_default();
        let driver = state_rules::find_driver(text(NodeColumn::Driver), text(NodeColumn::ConductorGroup))?;
        let mut node = NodePatch::new();
        for field in FIELDS {
            let Some(column) = field.column() else { continue };
            if field.is_object() {
                node.set(column, field_values::empty_object());
            } else if field.format == fields::FieldFormat::Bool && column != NodeColumn::Maintenance {
                node.set(column, false);
            }
        }
        let state = if self.version < ENROLL_SINCE { "available" } else { "enroll" };
        node.set(NodeColumn::ProvisionState, state);
        node.set(NodeColumn::ConductorGroup, "");
        for interface in driver.interfaces {
            match self.provided.get(interface.column) {
                Some(Cell::Text(value)) => state_rules::check_interface(interface, value)?,
                _ => node.set(interface.column, interface.default_name()),
            }
        }
        for (column, cell) in self.provided.cells() {
            node.set(*column, cell.clone());
        }
        node.set(NodeColumn::Uuid, uuid);
        node.set(NodeColumn::Owner, Cell::opt_text(owner));
        node.set(NodeColumn::ParentNode, Cell::opt_text(parent));
        Ok(node)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn parsed(mut body: Value, minor: u16) -> Result<NewNode, (u16, String)> {
        if let Value::Object(members) = &mut body {
            members.entry("driver").or_insert(json!("fake-hardware"));
        }
        parse(&body, Microversion::new(minor)).map_err(|e| match e {
            ApiError::Resource(refusal) => (refusal.status.as_u16(), refusal.text),
            other => panic!("{other:?}"),
        })
    }

    #[test]
    fn recorded_refusals() {
        for (body, minor, status, text) in [
            (json!([]), 115, 400, "Schema error for node: [] is not of type 'object'"),
            (
                json!({"bogus": 1}),
                115,
                400,
                "Schema error for node: Additional properties are not allowed ('bogus' was unexpected)",
            ),
            (
                json!({"protected": true}),
                115,
                400,
                "Schema error for node: Additional properties are not allowed ('protected' was unexpected)",
            ),
            (json!({"uuid": "nope"}), 115, 400, "Expected UUID for uuid: nope"),
            (json!({"name": "a b"}), 115, 400, "Cannot create node with invalid name 'a b'"),
            (json!({"name": "q_1"}), 9, 400, "Cannot create node with invalid name 'q_1'"),
            (json!({"name": "q"}), 4, 406, "Request not acceptable."),
            (json!({"owner": "x"}), 49, 406, "Request not acceptable."),
            (json!({"retired": false}), 60, 406, "Request not acceptable."),
            (json!({"conductor_group": "x"}), 45, 406, "Request not acceptable."),
            (
                json!({"chassis_uuid": "00000063-0000-4000-8000-000000000063"}),
                115,
                400,
                "Chassis 00000063-0000-4000-8000-000000000063 could not be found.",
            ),
        ] {
            assert_eq!(parsed(body, minor), Err((status, text.to_owned())));
        }
        for (body, minor) in [
            (json!({"retired": null}), 60),
            (json!({"name": null}), 4),
            (json!({"conductor_group": ""}), 45),
            (json!({"extra": null}), 1),
        ] {
            assert!(parsed(body, minor).is_ok());
        }
    }

    #[test]
    fn defaults() {
        let new = parsed(json!({"name": "n", "extra": {"a": 1}, "maintenance": "yes"}), 115).unwrap();
        assert!(new.maintenance);
        let node = new.with_defaults("u", None, None).unwrap();
        assert_eq!(node.get(NodeColumn::ProvisionState), Some(&Cell::from("enroll")));
        assert_eq!(node.get(NodeColumn::NetworkInterface), Some(&Cell::from("noop")));
        assert_eq!(node.get(NodeColumn::Extra), Some(&Cell::Json(r#"{"a": 1}"#.into())));
        assert_eq!(node.get(NodeColumn::DriverInfo), Some(&Cell::Json("{}".into())));
        assert_eq!(node.check(), Ok(()));
        let old = parsed(json!({}), 10).unwrap().with_defaults("u", None, None).unwrap();
        assert_eq!(old.get(NodeColumn::ProvisionState), Some(&Cell::from("available")));
    }

    #[test]
    fn every_known_hardware_type_has_defaults() {
        for driver in super::super::drivers::DRIVERS {
            let node =
                parsed(json!({"driver": driver.name}), 115).unwrap().with_defaults("u", None, None).unwrap();
            for interface in driver.interfaces {
                assert_eq!(node.get(interface.column), Some(&Cell::from(interface.implementations[0])));
            }
        }
    }
}
