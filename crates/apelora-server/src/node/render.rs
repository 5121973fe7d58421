//! Renders a node as JSON text for one microversion.
//!
//! JSON columns are copied as text. Source: tests/data/ironic/README.md sections 1.2, 3.2, 3.3, 3.5.

use apelora_maintenance::json;
use apelora_store::{Cell, NodeColumn, NodeRow};
use serde::de::IgnoredAny;

use super::fields::{self, FIELDS, Field, FieldFormat, FieldSource, Redaction};
use super::secret_mask;
use crate::Microversion;
use crate::auth::Caller;
use crate::authorise::{self, FieldVisibility};

/// The request's properties that affect how a node is rendered.
#[derive(Debug, Clone)]
pub(crate) struct RenderContext<'a> {
    /// The caller, whose permissions determine which fields are visible.
    pub(crate) caller: &'a Caller,
    pub(crate) version: Microversion,
    /// The base URL that the client used, such as `http://host:port`.
    pub(crate) base: &'a str,
    /// The host name of this service.
    pub(crate) host: &'a str,
    /// Whether to show `host` as the node's `reservation`.
    ///
    /// This mimics Ironic, whose response to a PATCH still shows the reservation taken for that request.
    pub(crate) show_own_reservation: bool,
}

/// The fields to render, in order.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Selection(Vec<&'static Field>);

impl Selection {
    /// Selects all node fields that exist in the given API microversion.
    pub(crate) fn all(version: Microversion) -> Self {
        Self(FIELDS.iter().filter(|f| f.since <= version).collect())
    }

    /// Selects the fields in `requested`, plus `links`.
    ///
    /// The order is: `uuid`, the ordinary fields as requested, `links`, then the fields marked
    /// `Field::after_links`.
    pub(crate) fn from_fields(requested: &[&'static Field], version: Microversion) -> Self {
        let requested = || requested.iter().copied().filter(|f| f.since <= version);
        let mut fields: Vec<&'static Field> = requested().filter(|f| f.name == "uuid").collect();
        fields.extend(requested().filter(|f| f.name != "uuid" && !f.after_links()));
        fields.extend(fields::find("links"));
        fields.extend(FIELDS.iter().filter(|f| f.after_links() && requested().any(|a| a.name == f.name)));
        Self(fields)
    }

    /// Selects the fields that a node list shows by default.
    pub(crate) fn list_default(version: Microversion) -> Self {
        let requested: Vec<_> = fields::LIST_DEFAULT.iter().filter_map(|name| fields::find(name)).collect();
        Self::from_fields(&requested, version)
    }

    /// Selects the fields of `…/states`.
    pub(crate) fn states(version: Microversion) -> Self {
        let found = fields::STATES.iter().filter_map(|name| fields::find(name));
        Self(found.filter(|f| f.since <= version).collect())
    }

    /// Returns the columns to read. The uuid is always included, because links need it.
    pub(crate) fn columns(&self) -> Vec<NodeColumn> {
        let mut columns = vec![NodeColumn::Uuid];
        columns.extend(self.0.iter().filter_map(|f| f.column()).filter(|c| *c != NodeColumn::Uuid));
        columns
    }
}

/// Renders nodes. It holds what is the same for all nodes of a response.
pub(crate) struct NodeWriter<'a> {
    context: &'a RenderContext<'a>,
    fields: Vec<(&'static Field, Option<&'static Redaction>)>,
    /// Whether policy affects any selected field. If not, no rule is evaluated.
    depends_on_policy: bool,
    /// The base URL, escaped for a JSON string.
    base: Vec<u8>,
}

impl<'a> NodeWriter<'a> {
    pub(crate) fn new(selection: &Selection, context: &'a RenderContext<'a>) -> Self {
        let fields: Vec<_> = selection.0.iter().map(|field| (*field, field.redaction())).collect();
        let depends_on_policy =
            fields.iter().any(|(field, redaction)| redaction.is_some() || field.has_secrets());
        Self { context, fields, depends_on_policy, base: escaped(context.base) }
    }

    /// Appends a node as a JSON object.
    pub(crate) fn write(&self, out: &mut Vec<u8>, row: &NodeRow) {
        let RenderContext { caller, version, host, show_own_reservation, .. } = *self.context;
        let uuid = escaped(row.text(NodeColumn::Uuid).unwrap_or_default());
        let visibility = self
            .depends_on_policy
            .then(|| FieldVisibility::new(caller, row.text(NodeColumn::Owner), row.text(NodeColumn::Lessee)));
        out.push(b'{');
        for (i, (field, redaction)) in self.fields.iter().enumerate() {
            if i > 0 {
                out.extend_from_slice(b", ");
            }
            out.push(b'"');
            out.extend_from_slice(field.name.as_bytes());
            out.extend_from_slice(b"\": ");
            if let (Some(redaction), Some(visibility)) = (redaction, &visibility)
                && !visibility.may_see(redaction.rule)
            {
                out.extend_from_slice(redaction.json.as_bytes());
                continue;
            }
            match field.source {
                FieldSource::Column(NodeColumn::Reservation) if show_own_reservation => write_text(out, host),
                FieldSource::Column(column) => {
                    write_cell(out, row.get(column), field.format, version, visibility.as_ref());
                }
                FieldSource::Links => self.write_links(out, &uuid, None),
                FieldSource::SubresourceLinks(part) => self.write_links(out, &uuid, Some(part)),
                FieldSource::Conductor => write_text(out, host),
                FieldSource::Constant(value) => out.extend_from_slice(value.as_bytes()),
            }
        }
        out.push(b'}');
    }

    /// Appends the `self` link (with `/v1`) and the `bookmark` link (without it) of a node, or of a part of it.
    fn write_links(&self, out: &mut Vec<u8>, uuid: &[u8], part: Option<&str>) {
        let write_url = |out: &mut Vec<u8>, nodes: &[u8]| {
            out.extend_from_slice(&self.base);
            out.extend_from_slice(nodes);
            out.extend_from_slice(uuid);
            if let Some(part) = part {
                out.push(b'/');
                out.extend_from_slice(part.as_bytes());
            }
        };
        out.extend_from_slice(br#"[{"href": ""#);
        write_url(out, b"/v1/nodes/");
        out.extend_from_slice(br#"", "rel": "self"}, {"href": ""#);
        write_url(out, b"/nodes/");
        out.extend_from_slice(br#"", "rel": "bookmark"}]"#);
    }
}

/// Returns a node as the body of a response.
pub(crate) fn node(row: &NodeRow, selection: &Selection, render_context: &RenderContext<'_>) -> Vec<u8> {
    let mut out = Vec::with_capacity(4_096);
    NodeWriter::new(selection, render_context).write(&mut out, row);
    out
}

fn write_cell(
    out: &mut Vec<u8>,
    cell: &Cell,
    format: FieldFormat,
    version: Microversion,
    visibility: Option<&FieldVisibility<'_>>,
) {
    let may_see_secrets = |rule| visibility.is_some_and(|visibility| visibility.may_see_secrets(rule));
    match (format, cell) {
        (FieldFormat::Object | FieldFormat::SecretObject | FieldFormat::InstanceInfo, Cell::Json(text))
            if text != "{}" && is_object(text) =>
        {
            let text = match format {
                FieldFormat::SecretObject if !may_see_secrets(authorise::SHOW_PASSWORD) => {
                    secret_mask::secrets(text)
                }
                FieldFormat::InstanceInfo if !may_see_secrets(authorise::SHOW_INSTANCE_SECRETS) => {
                    secret_mask::instance_info(text)
                }
                _ => text.into(),
            };
            write_json(out, &text);
        }
        (FieldFormat::Object | FieldFormat::SecretObject | FieldFormat::InstanceInfo, _) => {
            out.extend_from_slice(b"{}");
        }
        (FieldFormat::Bool, cell) => write_bool(out, matches!(cell, Cell::Bool(true))),
        (FieldFormat::OptionalBool, Cell::Bool(value)) => write_bool(out, *value),
        (FieldFormat::ProvisionState, Cell::Text(state)) => match provision_state(state, version) {
            Some(state) => write_text(out, state),
            None => out.extend_from_slice(b"null"),
        },
        (FieldFormat::Time, Cell::Time(at)) => write_text(out, &json::format_iso(*at)),
        (_, Cell::Text(text)) => write_text(out, text),
        _ => out.extend_from_slice(b"null"),
    }
}

/// Returns the name that the provision state `state` has in `version`.
fn provision_state(state: &str, version: Microversion) -> Option<&str> {
    match state {
        "available" if version < Microversion::new(2) => None,
        "inspect wait" if version < Microversion::new(39) => Some("inspecting"),
        other => Some(other),
    }
}

/// Whether a stored value is a valid JSON object. Other services that share the database may store anything.
fn is_object(text: &str) -> bool {
    text.trim_start().starts_with('{') && serde_json::from_str::<IgnoredAny>(text).is_ok()
}

/// Appends a JSON object. Characters outside ASCII are escaped, as in all responses.
fn write_json(out: &mut Vec<u8>, text: &str) {
    if text.is_ascii() {
        out.extend_from_slice(text.as_bytes());
        return;
    }
    let value = serde_json::from_str::<serde_json::Map<_, _>>(text).unwrap_or_default();
    let _ = json::write(out, &value);
}

/// Appends a JSON string.
pub(crate) fn write_text(out: &mut Vec<u8>, text: &str) {
    // Fast path: most strings need no escaping. Without an early exit, many bytes are checked at once.
    if text
        .bytes()
        .fold(true, |is_plain, b| is_plain & (b' '..=b'~').contains(&b) & (b != b'"') & (b != b'\\'))
    {
        out.push(b'"');
        out.extend_from_slice(text.as_bytes());
        out.push(b'"');
    } else {
        // Writing to memory cannot fail.
        let _ = json::write(out, text);
    }
}

fn write_bool(out: &mut Vec<u8>, value: bool) {
    out.extend_from_slice(if value { b"true" } else { b"false" });
}

/// Returns a JSON string without its quotation marks.
fn escaped(text: &str) -> Vec<u8> {
    let mut out = Vec::with_capacity(text.len() + 2);
    write_text(&mut out, text);
    out.pop();
    out.remove(0);
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    fn render_context(caller: &Caller, version: u16) -> RenderContext<'_> {
        RenderContext {
            caller,
            version: Microversion::new(version),
            base: "http://h:1",
            host: "me",
            show_own_reservation: false,
        }
    }

    fn show(row: &NodeRow, names: &[&str], version: u16) -> String {
        let requested: Vec<_> = names.iter().map(|n| fields::find(n).unwrap()).collect();
        let selection = Selection::from_fields(&requested, Microversion::new(version));
        String::from_utf8(node(row, &selection, &render_context(&Caller::operator(), version))).unwrap()
    }

    #[test]
    fn fields_as_asked_with_uuid_and_links_at_their_places() {
        let row =
            NodeRow::from_cells([(NodeColumn::Uuid, Cell::from("u")), (NodeColumn::Name, Cell::from("n"))]);
        let links = r#""links": [{"href": "http://h:1/v1/nodes/u", "rel": "self"}, {"href": "http://h:1/nodes/u", "rel": "bookmark"}]"#;
        assert_eq!(show(&row, &["name", "uuid"], 115), format!(r#"{{"uuid": "u", "name": "n", {links}}}"#));
        assert_eq!(
            show(&row, &["chassis_uuid", "traits", "conductor"], 115),
            format!(r#"{{"traits": [], {links}, "conductor": "me", "chassis_uuid": null}}"#)
        );
    }

    #[test]
    fn values_that_are_null_in_the_database() {
        let row = NodeRow::from_cells([]);
        let caller = Caller::operator();
        let text =
            String::from_utf8(node(&row, &Selection::all(Microversion::MAX), &render_context(&caller, 116)))
                .unwrap();
        let value: serde_json::Value = serde_json::from_str(&text).unwrap();
        for field in FIELDS.iter().filter(|f| f.column().is_some()) {
            let rendered = &value[field.name];
            match field.format {
                FieldFormat::Bool => assert_eq!(rendered, false, "{}", field.name),
                FieldFormat::Object | FieldFormat::SecretObject | FieldFormat::InstanceInfo => {
                    assert_eq!(rendered, &serde_json::json!({}), "{}", field.name);
                }
                _ => assert!(rendered.is_null(), "{}", field.name),
            }
        }
    }

    #[test]
    fn objects_that_another_service_broke() {
        for (stored, rendered) in [
            (r#"{"a": 1.50, "b": 12345678901234567890123}"#, r#"{"a": 1.50, "b": 12345678901234567890123}"#),
            ("{\"\u{e9}\": 1}", r#"{"\u00e9": 1}"#),
            ("{\"\u{e9}\": \"\\ud800\"}", "{}"),
            ("[1]", "{}"),
            ("{bad", "{}"),
            ("", "{}"),
        ] {
            let row = NodeRow::from_cells([(NodeColumn::Extra, Cell::Json(stored.into()))]);
            assert!(show(&row, &["extra"], 1).starts_with(&format!("{{\"extra\": {rendered}, ")), "{stored}");
        }
    }

    #[test]
    fn states_in_the_words_of_the_version() {
        assert_eq!(provision_state("available", Microversion::new(1)), None);
        assert_eq!(provision_state("available", Microversion::new(2)), Some("available"));
        assert_eq!(provision_state("inspect wait", Microversion::new(38)), Some("inspecting"));
        assert_eq!(provision_state("inspect wait", Microversion::new(39)), Some("inspect wait"));
    }
}
