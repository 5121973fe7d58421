//! The JSON envelope around every Incus response (`tests/data/incus/README.md` section 1).

use apelora_http::Answer;
use apelora_http::header::CONTENT_TYPE;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;

use crate::error::{Problem, RefusalKind, invalid_answer, sanitise};
use crate::operation::OperationId;
use crate::strict_json::JsonObject;

#[derive(Deserialize)]
struct Envelope<'a> {
    #[serde(rename = "type")]
    kind: String,
    operation: String,
    error_code: u64,
    error: String,
    #[serde(borrow)]
    metadata: &'a RawValue,
}

/// The content of an answer.
pub(crate) enum Content<T> {
    /// `sync`: the result.
    Sync(T),
    /// `async`: the operation that was started.
    Async(OperationId),
}

/// Parses an answer. A `sync` or `async` answer needs a 2xx HTTP status, unless `ignore_status` is set.
pub(crate) fn parse_answer<T: DeserializeOwned>(
    answer: &Answer,
    ignore_status: bool,
) -> Result<Content<T>, Problem> {
    let status = answer.status;
    if (300..400).contains(&status) {
        return Err(Problem::Redirect(status));
    }
    check_content_type(answer)?;
    let JsonObject(envelope) = parse::<JsonObject<Envelope<'_>>>(&answer.body, "")?;
    match envelope.kind.as_str() {
        "error" => Err(to_refusal(envelope)),
        "sync" | "async" if !ignore_status && !(200..300).contains(&status) => Err(invalid_answer(
            "status",
            format!("{status} does not go with an answer of type {}", envelope.kind),
        )),
        "sync" => parse(envelope.metadata.get().as_bytes(), "metadata").map(Content::Sync),
        "async" => OperationId::parse(&envelope.operation).map(Content::Async).ok_or_else(|| {
            invalid_answer("operation", format!("`{}` is no operation", sanitise(&envelope.operation)))
        }),
        other => Err(invalid_answer("type", format!("`{}` is not sync, async or error", sanitise(other)))),
    }
}

fn to_refusal(envelope: Envelope<'_>) -> Problem {
    let Envelope { error_code: code, error, .. } = envelope;
    if code < 400 {
        return invalid_answer("error_code", format!("{code} is not an error code"));
    }
    Problem::Refused { kind: RefusalKind::classify(code, &error), code, text: sanitise(&error) }
}

/// Rejects an answer whose `Content-Type` is not JSON.
///
/// Incus always sets that content type. An answer without it comes from something else, such as a proxy, even
/// if its body is JSON.
fn check_content_type(answer: &Answer) -> Result<(), Problem> {
    let kind = answer.headers.get(CONTENT_TYPE).map(|value| String::from_utf8_lossy(value.as_bytes()));
    let media_type = kind.as_deref().and_then(|kind| kind.split(';').next()).map(str::trim);
    match media_type {
        Some(media_type) if media_type.eq_ignore_ascii_case("application/json") => Ok(()),
        other => Err(invalid_answer(
            "content-type",
            format!("{} with status {} is not JSON", sanitise(other.unwrap_or("nothing")), answer.status),
        )),
    }
}

/// Parses a part of an answer that must be an object. `path` is its JSON path, for error messages.
pub(crate) fn parse_object<T: DeserializeOwned>(json: &RawValue, path: &str) -> Result<T, Problem> {
    parse(json.get().as_bytes(), path).map(|JsonObject(object)| object)
}

/// Parses the entries of a list, and skips the invalid ones.
pub(crate) fn usable_objects<T: DeserializeOwned>(entries: &[Box<RawValue>]) -> impl Iterator<Item = T> {
    entries.iter().filter_map(|entry| parse_object(entry, "").ok())
}

fn parse<'a, T: Deserialize<'a>>(json: &'a [u8], parent: &str) -> Result<T, Problem> {
    let body = if parent.is_empty() { "body" } else { parent };
    let text = std::str::from_utf8(json).map_err(|error| invalid_answer(body, error.to_string()))?;
    let mut deserializer = serde_json::Deserializer::from_str(text);
    let value = serde_path_to_error::deserialize(&mut deserializer).map_err(|error| {
        let path = error.path().to_string();
        // The parser prints an unnamed segment of the field path as `?`.
        let path = path.trim_end_matches('?').trim_end_matches('.');
        let field = match parent {
            _ if path.is_empty() => body.to_owned(),
            "" => path.to_owned(),
            parent if path.starts_with('[') => format!("{parent}{path}"),
            parent => format!("{parent}.{path}"),
        };
        invalid_answer(&field, without_position(&error.into_inner()))
    })?;
    deserializer.end().map_err(|error| invalid_answer(body, without_position(&error)))?;
    Ok(value)
}

/// Strips line and column from the parser's message. They are useless without the response body.
fn without_position(error: &serde_json::Error) -> String {
    let text = error.to_string();
    text.rsplit_once(" at line ").map_or(text.clone(), |(text, _)| text.to_owned())
}
