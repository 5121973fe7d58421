//! The audit trail: `GET /apelora/v1/audit`.

use apelora_api::{AuditRow, AuditTrail};
use apelora_maintenance::json;
use apelora_store::AuditQuery;
use axum::response::{IntoResponse as _, Response};
use http::HeaderValue;
use serde_json::Value;
use time::PrimitiveDateTime;

use super::audit_search::AuditSearch;
use super::csv;
use super::extractors::{AllowedRequest, Json};
use crate::accept_header::Accept;
use crate::args::{Args, PAGE_MAX, type_error};
use crate::error::ApiError;
use crate::node_ident;
use crate::response::{Success, json_text};

pub(super) const AUDIT: &str = "/apelora/v1/audit";

/// The columns of the CSV format. Their order never changes. New columns are appended.
const COLUMNS: [&str; 20] = [
    "seq",
    "uuid",
    "at",
    "user",
    "project",
    "scope",
    "epoch",
    "action",
    "outcome",
    "reason_code",
    "node_uuid",
    "node_name",
    "member",
    "hardware_uuid",
    "summary",
    "evidence",
    "entry_type",
    "entry_reason",
    "entry_reference",
    "user_name",
];

fn write_csv(row: &AuditRow, out: &mut String) {
    let text = |cell: &Option<String>| cell.clone().unwrap_or_default();
    let cells = [
        row.seq.to_string(),
        row.uuid.clone(),
        row.at.clone(),
        row.user.clone(),
        row.project.clone(),
        row.scope.clone(),
        row.epoch.map(|epoch| epoch.to_string()).unwrap_or_default(),
        row.action.clone(),
        row.outcome.to_string(),
        text(&row.reason_code),
        text(&row.node_uuid),
        text(&row.node_name),
        text(&row.member),
        text(&row.hardware_uuid),
        row.summary.clone(),
        row.evidence.as_ref().map(Value::to_string).unwrap_or_default(),
        text(&row.entry_field("type")),
        text(&row.entry_field("reason")),
        text(&row.entry_field("reference")),
        text(&row.user_name),
    ];
    csv::write_row(out, cells.iter().map(String::as_str));
}

/// The output format of the audit trail.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum AuditFormat {
    Json,
    JsonLines,
    Csv,
}

impl AuditFormat {
    /// Returns the format named by the query argument `format`. Without that argument, the `Accept` header
    /// decides.
    fn negotiate(args: &Args, accept: &Accept) -> Result<Self, ApiError> {
        if let Some(format) = args.text("format")? {
            return match format {
                "json" => Ok(Self::Json),
                "jsonl" => Ok(Self::JsonLines),
                "csv" => Ok(Self::Csv),
                _ => Err(ApiError::bad_request(format!(
                    "Invalid format: {format}, acceptable values are: csv, json, jsonl"
                ))),
            };
        }
        let lines = accept.weight("application", "jsonl").max(accept.weight("application", "x-ndjson"));
        let offered = [
            (Self::Csv, accept.weight("text", "csv")),
            (Self::JsonLines, lines),
            (Self::Json, accept.weight("application", "json")),
        ];
        // `max_by_key` returns the last maximum, so JSON wins a tie.
        match offered.into_iter().max_by_key(|(_, weight)| *weight) {
            Some((format, weight)) if weight > 0 => Ok(format),
            _ => Err(ApiError::NotAcceptable),
        }
    }
}

/// Parses the filter and pagination arguments.
fn search(args: &Args) -> Result<AuditSearch, ApiError> {
    let text = |name: &str| Ok::<_, ApiError>(args.text(name)?.map(str::to_owned));
    let (mut node_uuid, mut node_name) = (None, None);
    if let Some(node) = args.text("node")? {
        match node_ident::canonical_uuid(node) {
            Some(uuid) => node_uuid = Some(uuid),
            None => node_name = Some(node.to_owned()),
        }
    }
    let query = AuditQuery {
        node_uuid,
        node_name,
        member: text("member")?,
        action: text("action")?,
        outcome: text("outcome")?,
        user: text("actor")?,
        evidence_contains: None,
        from: time(args, "from")?,
        until: time(args, "until")?,
        after: args.seq("marker")?,
        direction: args.direction()?,
        limit: args.limit(PAGE_MAX)?,
    };
    let as_shown = args.bool("as_shown")?.unwrap_or_default();
    Ok(AuditSearch { query, entry_type: text("type")?, reference: text("reference")?, as_shown })
}

/// Parses a time in ISO 8601. Without an offset it is UTC. A date means the start of that day.
fn time(args: &Args, name: &str) -> Result<Option<PrimitiveDateTime>, ApiError> {
    let Some(text) = args.text(name)? else { return Ok(None) };
    // An unencoded plus sign arrives as a space.
    let parsed = json::parse_iso(&text.trim().replace(' ', "+"));
    parsed.map(Some).ok_or_else(|| type_error("an ISO 8601 time", name, &text.into()))
}

/// Reads the audit trail.
#[utoipa::path(
    get,
    path = AUDIT,
    operation_id = "ListAudit",
    params(
        ("member" = Option<String>, Query, description = "Only rows about this cluster member, including the power locks of its node"),
        ("node" = Option<String>, Query, description = "Only rows about this node, by uuid, or by the name it had"),
        ("action" = Option<String>, Query, description = "Only rows of this action, such as `cluster.member.power_off`"),
        ("outcome" = Option<String>, Query, description = "Only rows of this outcome: `success`, `failed` or `refused`"),
        ("actor" = Option<String>, Query, description = "Only what the user with this id or name did"),
        ("type" = Option<String>, Query, description = "Only rows about maintenance entries of this type"),
        ("reference" = Option<String>, Query, description = "Only rows about holds with this reference"),
        ("as_shown" = Option<String>, Query, description = "`true`: `reference` ignores the case of ASCII letters, and `actor` may be `Apelora` or `anonymous`, as on the web pages"),
        ("from" = Option<String>, Query, description = "Only rows of this time or later: ISO 8601, in UTC unless it says otherwise"),
        ("until" = Option<String>, Query, description = "Only rows before this time"),
        ("sort_dir" = Option<String>, Query, description = "`asc`: from the oldest row on, the default; `desc`: from the newest"),
        ("limit" = Option<String>, Query, description = "Rows on a page, 1 to 1000"),
        ("marker" = Option<String>, Query, description = "The seq of the last row of the page before"),
        ("format" = Option<String>, Query, description = "`json`, `jsonl` or `csv`; otherwise the format that the Accept header prefers"),
    ),
    responses(
        (
            status = 200,
            description = "A page of rows. As JSON lines or CSV, the `Link` header names the next page",
            body = AuditTrail,
        ),
        (status = 406, description = "None of the formats is accepted"),
    )
)]
pub(super) async fn list(call: AllowedRequest) -> Result<Response, ApiError> {
    let args = call.request.query();
    args.deny_unknown(&[
        "member",
        "node",
        "action",
        "outcome",
        "actor",
        "type",
        "reference",
        "as_shown",
        "from",
        "until",
        "sort_dir",
        "marker",
        "limit",
        "format",
    ])?;
    let format = AuditFormat::negotiate(&args, &call.accept)?;
    let search = search(&args)?;
    let rows = search.page(&call.app).await?;
    let is_full = rows.len() == search.query.limit as usize;
    let next = rows.last().filter(|_| is_full).map(|last| args.next_page_url(&call.base, AUDIT, last.seq));
    let warning = if rows.is_empty() { search.warning(&call.app).await? } else { None };
    let rows = rows.into_iter();
    Ok(match format {
        AuditFormat::Json => Json(AuditTrail { audit: rows.collect(), next, warning }).into_response(),
        AuditFormat::JsonLines => {
            let mut out = String::new();
            for row in rows {
                out.push_str(&json_text(&row)?);
                out.push('\n');
            }
            Success::content(HeaderValue::from_static("application/jsonl"), out)
                .with_next_link(next)
                .into_response()
        }
        AuditFormat::Csv => {
            let mut out = String::new();
            csv::write_row(&mut out, COLUMNS);
            rows.for_each(|row| write_csv(&row, &mut out));
            let csv = HeaderValue::from_static(csv::CONTENT_TYPE);
            Success::content(csv, out).with_next_link(next).into_response()
        }
    })
}

#[cfg(test)]
mod tests {
    use time::macros::datetime;

    use super::*;

    #[test]
    fn times_are_read_as_people_write_them() {
        let parse = |text: &str| {
            let query = form_urlencoded::Serializer::new(String::new()).append_pair("from", text).finish();
            time(&Args::parse(&query), "from")
        };
        for (text, at) in [
            ("2026-11-30T09:09:33Z", datetime!(2026-11-30 09:09:33)),
            ("2026-11-30T09:09:33.5+01:30", datetime!(2026-11-30 07:39:33.5)),
            ("2026-11-30T09:09:33", datetime!(2026-11-30 09:09:33)),
            ("2026-11-30", datetime!(2026-11-30 00:00)),
        ] {
            assert_eq!(parse(text), Ok(Some(at)), "{text}");
        }
        assert_eq!(
            time(&Args::parse("from=2026-11-30T09:09:33+00:00"), "from"),
            Ok(Some(datetime!(2026-11-30 09:09:33)))
        );
        for text in [
            "",
            "yesterday",
            "2026-13-01",
            "-2026-01-01",
            "2026-11-30T25:00:00Z",
            "9999-12-31T23:59:59-01:00",
        ] {
            assert!(parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn the_next_page_keeps_the_filters() {
        let args = Args::parse("member=a%26b&marker=3&sort_dir=desc&limit=2");
        assert_eq!(
            args.next_page_url("http://h", AUDIT, 9),
            "http://h/apelora/v1/audit?member=a%26b&sort_dir=desc&limit=2&marker=9"
        );
    }

    #[test]
    fn the_form_is_what_the_client_wants() {
        let format = |query: &str, accept: Option<&str>| {
            let mut headers = http::HeaderMap::new();
            if let Some(accept) = accept {
                headers.insert(http::header::ACCEPT, HeaderValue::from_str(accept).unwrap());
            }
            AuditFormat::negotiate(&Args::parse(query), &Accept::from_headers(&headers))
        };
        assert_eq!(format("", None), Ok(AuditFormat::Json));
        assert_eq!(format("", Some("*/*")), Ok(AuditFormat::Json));
        assert_eq!(format("", Some("text/csv")), Ok(AuditFormat::Csv));
        assert_eq!(format("", Some("text/csv, application/json;q=0.5")), Ok(AuditFormat::Csv));
        assert_eq!(format("", Some("application/x-ndjson")), Ok(AuditFormat::JsonLines));
        assert_eq!(format("", Some("application/jsonl, */*;q=0.1")), Ok(AuditFormat::JsonLines));
        assert_eq!(format("", Some("text/html")), Err(ApiError::NotAcceptable));
        assert_eq!(format("format=csv", Some("application/json")), Ok(AuditFormat::Csv));
        assert!(format("format=xml", None).is_err());
    }
}
