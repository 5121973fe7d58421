//! Request arguments from query, form and JSON body, merged and converted like Ironic does.
//!
//! Source: tests/data/ironic/README.md sections 1.5, 3.5, 4.

use apelora_maintenance::json;
use apelora_store::Direction;
use serde_json::{Map, Value};
use time::PrimitiveDateTime;

use crate::error::ApiError;
use crate::{node_ident, python_format};

/// Maximum number of items on a page of a list.
pub(crate) const PAGE_MAX: u32 = 1_000;

/// Arguments by name, in the order of the request. A repeated argument is a list.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Args(Map<String, Value>);

impl Args {
    /// Parses a query string or a form.
    pub(crate) fn parse(query: &str) -> Self {
        let mut args = Self::default();
        args.merge_form(query);
        args
    }

    /// Adds the arguments of a query string or a form.
    pub(crate) fn merge_form(&mut self, form: &str) {
        let pairs = form_urlencoded::parse(form.as_bytes()).into_owned();
        self.merge(pairs.map(|(name, value)| (name, Value::String(value))));
    }

    /// Adds arguments. If a name already exists, its value becomes a list.
    pub(crate) fn merge(&mut self, others: impl IntoIterator<Item = (String, Value)>) {
        for (name, value) in others {
            let merged = match self.0.remove(&name) {
                None => value,
                Some(Value::Array(mut values)) if values.len() > 1 => {
                    values.push(value);
                    Value::Array(values)
                }
                Some(first) => Value::Array(vec![first, value]),
            };
            self.0.insert(name, merged);
        }
    }

    /// Returns an error if the request has an argument that is not in `allowed`.
    pub(crate) fn deny_unknown(&self, allowed: &[&str]) -> Result<(), ApiError> {
        let unknown: Vec<_> = self.0.keys().map(String::as_str).filter(|k| !allowed.contains(k)).collect();
        if unknown.is_empty() {
            return Ok(());
        }
        Err(ApiError::bad_request(format!("Unexpected arguments: {}", unknown.join(", "))))
    }

    pub(crate) fn get(&self, name: &str) -> Option<&Value> {
        self.0.get(name).filter(|v| !v.is_null())
    }

    /// Returns a string argument.
    pub(crate) fn text(&self, name: &str) -> Result<Option<&str>, ApiError> {
        match self.get(name) {
            None => Ok(None),
            Some(Value::String(text)) => reject_nul(name, text).map(Some),
            Some(other) => Err(type_error("string", name, other)),
        }
    }

    /// Returns a mandatory string argument.
    pub(crate) fn mandatory_text(&self, name: &str) -> Result<&str, ApiError> {
        match self.0.get(name) {
            None => Err(ApiError::bad_request(format!("Missing mandatory parameter: {name}"))),
            Some(Value::String(text)) => reject_nul(name, text),
            Some(other) => Err(type_error("string", name, other)),
        }
    }

    /// Returns a UUID argument, normalised to the form in which the database stores UUIDs.
    pub(crate) fn uuid(&self, name: &str) -> Result<Option<String>, ApiError> {
        self.get(name).map(|value| uuid(name, value)).transpose()
    }

    /// Returns a boolean argument.
    pub(crate) fn bool(&self, name: &str) -> Result<Option<bool>, ApiError> {
        self.get(name).map(|value| boolean(name, value)).transpose()
    }

    /// Returns a time argument in UTC. The time must name its zone: the server cannot know the caller's.
    pub(crate) fn zoned_time(&self, name: &str) -> Result<Option<PrimitiveDateTime>, ApiError> {
        let Some(text) = self.text(name)? else { return Ok(None) };
        json::parse_zoned(text).map(Some).ok_or_else(|| {
            let problem = if json::parse_iso(text).is_some() { "has no time zone" } else { "is not a time" };
            ApiError::bad_request(format!(
                "Invalid {name}: {} {problem}. Write it in ISO 8601 with a zone, such as 2026-11-30T22:00:00Z or \
                 2026-11-30T23:00:00+01:00",
                python_format::repr_text(text)
            ))
        })
    }

    /// Returns the page size: at least 1, and silently capped at `max`.
    pub(crate) fn limit(&self, max: u32) -> Result<u32, ApiError> {
        let Some(value) = self.get("limit") else { return Ok(max) };
        let digits = value.as_str().and_then(python_format::integer);
        let digits = digits.ok_or_else(|| type_error("an integer", "limit", value))?;
        if digits.starts_with('-') || digits == "0" {
            return Err(ApiError::bad_request("Limit must be positive"));
        }
        Ok(digits.parse().unwrap_or(max).min(max))
    }

    /// Parses `sort_dir`. The default is `asc`.
    pub(crate) fn direction(&self) -> Result<Direction, ApiError> {
        match self.text("sort_dir")? {
            None | Some("asc") => Ok(Direction::Ascending),
            Some("desc") => Ok(Direction::Descending),
            Some(other) => Err(ApiError::bad_request(format!(
                "Invalid sort direction: {other}. Acceptable values are 'asc' or 'desc'"
            ))),
        }
    }

    /// Parses the argument `name` as a sequence number, the pagination marker of lists sorted by `seq`.
    pub(crate) fn seq(&self, name: &str) -> Result<Option<i64>, ApiError> {
        let Some(text) = self.text(name)? else { return Ok(None) };
        let seq = text.parse().map_err(|_| type_error("the seq of a row", name, &text.into()))?;
        Ok(Some(seq))
    }

    /// Returns the URL of the next page: the same arguments with `last` as the marker.
    pub(crate) fn next_page_url(&self, base: &str, path: &str, last: impl std::fmt::Display) -> String {
        let mut query = form_urlencoded::Serializer::new(String::new());
        let texts = self.0.iter().filter_map(|(name, value)| Some((name, value.as_str()?)));
        for (name, value) in texts.filter(|(name, _)| *name != "marker") {
            query.append_pair(name, value);
        }
        format!("{base}{path}?{}", query.append_pair("marker", &last.to_string()).finish())
    }

    /// Parses the argument `name` as a comma-separated list, in lower case and without duplicates.
    ///
    /// If the argument is repeated, its lists are joined.
    pub(crate) fn names(&self, name: &str) -> Result<Option<Vec<String>>, ApiError> {
        let texts: Vec<&str> = match self.get(name) {
            None => return Ok(None),
            Some(Value::String(text)) => vec![text],
            Some(Value::Array(items)) => items.iter().filter_map(Value::as_str).collect(),
            Some(other) => return Err(type_error("comma-separated list", name, other)),
        };
        let mut names: Vec<String> = Vec::new();
        for item in texts.iter().flat_map(|t| t.split(',')).map(|t| t.trim().to_lowercase()) {
            if !item.is_empty() && !names.contains(&item) {
                names.push(item);
            }
        }
        Ok(Some(names))
    }
}

/// Parses a JSON boolean, or a string such as `yes` or `off` (case-insensitive).
pub(crate) fn boolean(name: &str, value: &Value) -> Result<bool, ApiError> {
    if let Value::Bool(value) = value {
        return Ok(*value);
    }
    let text = python_format::display(value);
    json::parse_bool(&text).ok_or_else(|| {
        let mut spellings = [json::FALSE, json::TRUE].concat();
        spellings.sort_unstable();
        ApiError::bad_request(format!(
            "Invalid {name}: Unrecognized value {}, acceptable values are: {}",
            python_format::repr_text(&text),
            python_format::repr_joined(&spellings)
        ))
    })
}

/// Parses a UUID. The standard hyphenated form is lowercased; other forms are returned unchanged.
pub(crate) fn uuid(name: &str, value: &Value) -> Result<String, ApiError> {
    let text = value.as_str().filter(|text| node_ident::is_uuid_like(text));
    let text = text.ok_or_else(|| type_error("UUID", name, value))?;
    Ok(node_ident::canonical_uuid(text).unwrap_or_else(|| text.to_owned()))
}

/// Refuses text that contains U+0000, which not every database can store.
pub(crate) fn reject_nul<'a>(name: &str, text: &'a str) -> Result<&'a str, ApiError> {
    if text.contains('\0') {
        return Err(ApiError::bad_request(format!(
            "The {name} must not contain the character U+0000. Remove it"
        )));
    }
    Ok(text)
}

/// 400 for a value of the wrong type.
pub(crate) fn type_error(type_name: &str, name: &str, value: &Value) -> ApiError {
    ApiError::bad_request(format!("Expected {type_name} for {name}: {}", python_format::display(value)))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn error_text(error: ApiError) -> String {
        match error {
            ApiError::Resource(refusal) => refusal.text,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn repeated_arguments_are_a_list() {
        let mut args = Args::parse("reason=viaquery");
        args.merge([("reason".to_owned(), json!("viabody"))]);
        assert_eq!(
            error_text(args.text("reason").unwrap_err()),
            "Expected string for reason: ['viaquery', 'viabody']"
        );
        assert_eq!(Args::parse("a=1&a=2&a=3").get("a"), Some(&json!(["1", "2", "3"])));
    }

    #[test]
    fn unknown_arguments() {
        assert_eq!(
            error_text(Args::parse("bogus=1&limit=2").deny_unknown(&["limit"]).unwrap_err()),
            "Unexpected arguments: bogus"
        );
        assert!(Args::parse("limit=2").deny_unknown(&["limit"]).is_ok());
    }

    #[test]
    fn booleans() {
        assert_eq!(Args::parse("maintenance=Yes").bool("maintenance"), Ok(Some(true)));
        assert_eq!(Args::parse("").bool("maintenance"), Ok(None));
        assert_eq!(
            error_text(Args::parse("maintenance=maybe").bool("maintenance").unwrap_err()),
            "Invalid maintenance: Unrecognized value 'maybe', acceptable values are: '0', '1', 'f', 'false', 'n', \
             'no', 'off', 'on', 't', 'true', 'y', 'yes'"
        );
        assert!(Args::parse("maintenance=").bool("maintenance").is_err());
    }

    #[test]
    fn limits() {
        for (query, limit) in
            [("", 1_000), ("limit=3", 3), ("limit=100000", 1_000), ("limit=99999999999999", 1_000)]
        {
            assert_eq!(Args::parse(query).limit(1_000), Ok(limit), "{query}");
        }
        for query in ["limit=0", "limit=-5"] {
            assert_eq!(error_text(Args::parse(query).limit(1_000).unwrap_err()), "Limit must be positive");
        }
        assert_eq!(
            error_text(Args::parse("limit=x").limit(9).unwrap_err()),
            "Expected an integer for limit: x"
        );
    }

    #[test]
    fn names_and_uuids() {
        assert_eq!(
            Args::parse("fields=UUID,name&fields=name").names("fields"),
            Ok(Some(vec!["uuid".into(), "name".into()]))
        );
        assert_eq!(Args::parse("fields=").names("fields"), Ok(Some(vec![])));
        assert_eq!(
            error_text(Args::parse("marker=node1").uuid("marker").unwrap_err()),
            "Expected UUID for marker: node1"
        );
    }
}
