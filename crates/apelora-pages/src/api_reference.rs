//! The reference of the API, rendered from its OpenAPI document.

use maud::{Markup, html};
use serde_json::{Map, Value};

use crate::headline::Headline;
use crate::layout::Viewer;
use crate::member_state::Tone;
use crate::text::prose;

/// The prefix of `$ref` values that point to schemas.
const SCHEMA_REF_PREFIX: &str = "#/components/schemas/";
/// The methods in the order in which they are shown.
const METHODS: [&str; 5] = ["get", "post", "put", "patch", "delete"];
/// The groups of routes: title, path prefix and description. The first matching prefix wins.
const GROUPS: [(&str, &str, &str); 4] = [
    ("Servers, holds and audit", "/apelora/", "The cluster API. Requests and responses are JSON."),
    (
        "Holds of a node",
        "/v1/nodes/{node_ident}/maintenance",
        "Typed maintenance. It extends the OpenStack Bare Metal API.",
    ),
    (
        "Nodes",
        "/v1",
        "The OpenStack Bare Metal API as in Ironic, whose reference describes requests and responses.",
    ),
    ("This service", "/", "Health, metrics and this document. They need no authentication."),
];

/// Renders the API reference page from the OpenAPI `document`.
pub fn api_reference(viewer: &Viewer, document: &Value) -> String {
    let title = Headline::new(Tone::Fine, "The API, for programs").with_detail(
        "Everything on these pages can also be done by programs. `apelora` and the `openstack` command use the same API.",
    );
    let content = html! {
        (title.render(None))
        p { "For code generators: " a href="/openapi.json" { "openapi.json" } }
        @for (i, (title, _, description)) in GROUPS.iter().enumerate() {
            section.card {
                h2 { (title) }
                p.quiet { (description) }
                ul.audit {
                    @for (path, item) in entries(&document["paths"]).filter(|(path, _)| group_index(path) == Some(i)) {
                        @for method in METHODS {
                            @if let Some(spec) = item.get(method) { li { (operation_details(method, path, spec)) } }
                        }
                    }
                }
            }
        }
        @let errors = &document["components"]["responses"];
        @if !errors.is_null() {
            section #errors.card {
                h2 { "Errors of all requests" }
                dl.facts {
                    @for (name, error) in entries(errors) {
                        dt { code { (name.trim_start_matches("Error")) } }
                        dd { (prose(str_or_empty(&error["description"]))) }
                    }
                }
            }
        }
        section.card {
            h2 { "Objects" }
            @for (name, schema) in entries(&document["components"]["schemas"]) { (schema_details(name, schema)) }
        }
    };
    viewer.page(None, "API", &content)
}

fn group_index(path: &str) -> Option<usize> {
    GROUPS.iter().position(|(_, prefix, _)| path.starts_with(prefix))
}

fn entries(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}

fn array_items(value: &Value) -> &[Value] {
    value.as_array().map(Vec::as_slice).unwrap_or_default()
}

fn str_or_empty(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn operation_details(method: &str, path: &str, spec: &Value) -> Markup {
    // Omit the version header, which all requests share.
    let parameters: Vec<_> =
        array_items(&spec["parameters"]).iter().filter(|parameter| parameter["in"] != "header").collect();
    html! {
        details {
            summary.operation {
                code.tag { (method.to_uppercase()) }
                code.long { (path) }
                span { (str_or_empty(&spec["summary"])) }
            }
            p { (prose(str_or_empty(&spec["description"]))) }
            @if !parameters.is_empty() {
                dl.facts {
                    @for parameter in parameters {
                        dt { code { (str_or_empty(&parameter["name"])) } }
                        dd {
                            @if parameter["in"] == "path" { "in the path" } @else { (schema_type(&parameter["schema"])) }
                            @if let Some(description) = parameter["description"].as_str() { ". " (prose(description)) }
                        }
                    }
                }
            }
            @if !spec["requestBody"].is_null() { p { "Body: " (body_types(&spec["requestBody"])) } }
            dl.facts {
                // Skip `$ref` responses: they are the errors common to all requests.
                @for (status, response) in entries(&spec["responses"]).filter(|(_, response)| response["$ref"].is_null()) {
                    dt { code { (status) } }
                    dd {
                        (prose(str_or_empty(&response["description"])))
                        @if !response["content"].is_null() { ": " (body_types(response)) }
                    }
                }
            }
        }
    }
}

/// Renders the data types of a request or response body. Media types with the same schema are listed once.
fn body_types(body: &Value) -> Markup {
    let mut types: Vec<String> = Vec::new();
    for (media_type, content) in entries(&body["content"]) {
        let rendered = match &content["schema"] {
            Value::Null => html! { code { (media_type) } },
            schema => schema_type(schema),
        };
        let rendered = rendered.into_string();
        if !types.contains(&rendered) {
            types.push(rendered);
        }
    }
    maud::PreEscaped(types.join(" or "))
}

/// Renders the name of the type that a JSON schema describes.
fn schema_type(schema: &Value) -> Markup {
    if let Some(name) =
        schema["$ref"].as_str().and_then(|reference| reference.strip_prefix(SCHEMA_REF_PREFIX))
    {
        return html! { a href={ "#" (name) } { (name) } };
    }
    for combinator in ["oneOf", "anyOf", "allOf"] {
        let types = array_items(&schema[combinator]);
        if !types.is_empty() {
            return html! { @for (i, variant) in types.iter().enumerate() { @if i > 0 { " or " } (schema_type(variant)) } };
        }
    }
    if let Some(values) = schema["enum"].as_array() {
        return html! { @for (i, value) in values.iter().enumerate() { @if i > 0 { ", " } code { (str_or_empty(value)) } } };
    }
    match &schema["type"] {
        Value::String(name) if name == "array" => html! { "list of " (schema_type(&schema["items"])) },
        Value::String(name) => html! { (type_name(name)) },
        Value::Array(names) => {
            html! { @for (i, name) in names.iter().enumerate() { @if i > 0 { " or " } (type_name(str_or_empty(name))) } }
        }
        _ => html! { "any value" },
    }
}

fn type_name(name: &str) -> &str {
    match name {
        "string" => "text",
        "boolean" => "true or false",
        "integer" => "whole number",
        name => name,
    }
}

fn schema_details(name: &str, schema: &Value) -> Markup {
    let mut fields = Map::new();
    for part in std::iter::once(schema).chain(array_items(&schema["allOf"])) {
        fields.extend(part["properties"].as_object().cloned().unwrap_or_default());
    }
    html! {
        details id=(name) {
            summary { (name) }
            @if let Some(description) = schema["description"].as_str() { p { (prose(description)) } }
            @if fields.is_empty() { p { (schema_type(schema)) } }
            dl.facts {
                @for (field, schema) in &fields {
                    dt { code { (field) } }
                    dd {
                        (schema_type(schema))
                        @if let Some(description) = schema["description"].as_str() { ". " (prose(description)) }
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn types_are_named_for_people() {
        let render = |schema: Value| schema_type(&schema).into_string();
        assert_eq!(render(json!({"$ref": "#/components/schemas/Node"})), "<a href=\"#Node\">Node</a>");
        assert_eq!(render(json!({"type": ["string", "null"]})), "text or null");
        assert_eq!(render(json!({"type": "array", "items": {"type": "integer"}})), "list of whole number");
        assert_eq!(
            render(json!({"oneOf": [{"type": "null"}, {"$ref": "#/components/schemas/A"}]})),
            "null or <a href=\"#A\">A</a>"
        );
        assert_eq!(render(json!({"enum": ["a", "<b>"]})), "<code>a</code>, <code>&lt;b&gt;</code>");
        assert_eq!(render(json!({})), "any value");
    }
}
