//! The reference of the API, rendered from its OpenAPI document.

use maud::{Markup, html};
use serde_json::{Map, Value};

use crate::headline::Headline;
use crate::layout::Viewer;
use crate::member_state::Tone;
use crate::text::prose;

/// The prefix of `$ref` values that point to schemas.
const SCHEMAS: &str = "#/components/schemas/";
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
pub fn api_reference(reader: &Viewer, document: &Value) -> String {
    let title = Headline::new(Tone::Fine, "The API, for programs").with(
        "Everything on these pages can also be done by programs. `apelora` and the `openstack` command use the same API.",
    );
    let content = html! {
        (title.show(None))
        p { "For code generators: " a href="/openapi.json" { "openapi.json" } }
        @for (i, (title, _, purpose)) in GROUPS.iter().enumerate() {
            section.card {
                h2 { (title) }
                p.quiet { (purpose) }
                ul.audit {
                    @for (path, item) in entries(&document["paths"]).filter(|(path, _)| group(path) == Some(i)) {
                        @for method in METHODS {
                            @if let Some(described) = item.get(method) { li { (operation(method, path, described)) } }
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
                        dd { (prose(text(&error["description"]))) }
                    }
                }
            }
        }
        section.card {
            h2 { "Objects" }
            @for (name, schema) in entries(&document["components"]["schemas"]) { (object(name, schema)) }
        }
    };
    reader.page(None, "API", &content)
}

fn group(path: &str) -> Option<usize> {
    GROUPS.iter().position(|(_, begin, _)| path.starts_with(begin))
}

fn entries(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map(Vec::as_slice).unwrap_or_default()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn operation(method: &str, path: &str, described: &Value) -> Markup {
    // Omit the version header, which all requests share.
    let parameters: Vec<_> =
        list(&described["parameters"]).iter().filter(|parameter| parameter["in"] != "header").collect();
    html! {
        details {
            summary.operation {
                code.tag { (method.to_uppercase()) }
                code.long { (path) }
                span { (text(&described["summary"])) }
            }
            p { (prose(text(&described["description"]))) }
            @if !parameters.is_empty() {
                dl.facts {
                    @for parameter in parameters {
                        dt { code { (text(&parameter["name"])) } }
                        dd {
                            @if parameter["in"] == "path" { "in the path" } @else { (kind(&parameter["schema"])) }
                            @if let Some(meaning) = parameter["description"].as_str() { ". " (prose(meaning)) }
                        }
                    }
                }
            }
            @if !described["requestBody"].is_null() { p { "Body: " (content(&described["requestBody"])) } }
            dl.facts {
                // Skip `$ref` responses: they are the errors common to all requests.
                @for (status, response) in entries(&described["responses"]).filter(|(_, response)| response["$ref"].is_null()) {
                    dt { code { (status) } }
                    dd {
                        (prose(text(&response["description"])))
                        @if !response["content"].is_null() { ": " (content(response)) }
                    }
                }
            }
        }
    }
}

/// Renders the data types of a request or response body. Media types with the same schema are listed once.
fn content(body: &Value) -> Markup {
    let mut kinds: Vec<String> = Vec::new();
    for (media_type, content) in entries(&body["content"]) {
        let known = match &content["schema"] {
            Value::Null => html! { code { (media_type) } },
            schema => kind(schema),
        };
        let known = known.into_string();
        if !kinds.contains(&known) {
            kinds.push(known);
        }
    }
    maud::PreEscaped(kinds.join(" or "))
}

/// Renders the name of the type that a JSON schema describes.
fn kind(schema: &Value) -> Markup {
    if let Some(name) = schema["$ref"].as_str().and_then(|reference| reference.strip_prefix(SCHEMAS)) {
        return html! { a href={ "#" (name) } { (name) } };
    }
    for several in ["oneOf", "anyOf", "allOf"] {
        let kinds = list(&schema[several]);
        if !kinds.is_empty() {
            return html! { @for (i, one) in kinds.iter().enumerate() { @if i > 0 { " or " } (kind(one)) } };
        }
    }
    if let Some(words) = schema["enum"].as_array() {
        return html! { @for (i, word) in words.iter().enumerate() { @if i > 0 { ", " } code { (text(word)) } } };
    }
    match &schema["type"] {
        Value::String(name) if name == "array" => html! { "list of " (kind(&schema["items"])) },
        Value::String(name) => html! { (type_name(name)) },
        Value::Array(names) => {
            html! { @for (i, name) in names.iter().enumerate() { @if i > 0 { " or " } (type_name(text(name))) } }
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

fn object(name: &str, schema: &Value) -> Markup {
    let mut fields = Map::new();
    for part in std::iter::once(schema).chain(list(&schema["allOf"])) {
        fields.extend(part["properties"].as_object().cloned().unwrap_or_default());
    }
    html! {
        details id=(name) {
            summary { (name) }
            @if let Some(meaning) = schema["description"].as_str() { p { (prose(meaning)) } }
            @if fields.is_empty() { p { (kind(schema)) } }
            dl.facts {
                @for (field, schema) in &fields {
                    dt { code { (field) } }
                    dd {
                        (kind(schema))
                        @if let Some(meaning) = schema["description"].as_str() { ". " (prose(meaning)) }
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
        let named = |schema: Value| kind(&schema).into_string();
        assert_eq!(named(json!({"$ref": "#/components/schemas/Node"})), "<a href=\"#Node\">Node</a>");
        assert_eq!(named(json!({"type": ["string", "null"]})), "text or null");
        assert_eq!(named(json!({"type": "array", "items": {"type": "integer"}})), "list of whole number");
        assert_eq!(
            named(json!({"oneOf": [{"type": "null"}, {"$ref": "#/components/schemas/A"}]})),
            "null or <a href=\"#A\">A</a>"
        );
        assert_eq!(named(json!({"enum": ["a", "<b>"]})), "<code>a</code>, <code>&lt;b&gt;</code>");
        assert_eq!(named(json!({})), "any value");
    }
}
