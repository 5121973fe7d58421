//! Reads the audit trail page by page, as specified by the server's `/openapi.json`.

use apelora_api::{AuditRow, AuditTrail};
use apelora_http::Method;
use apelora_http::header::{HeaderMap, HeaderName};

use crate::client::{ApiCall, Query, decode};
use crate::{Client, ClientError};

const LINK: HeaderName = HeaderName::from_static("link");
const PATH: &str = "/apelora/v1/audit";
/// Maximum number of rows in a page.
const MAX_PAGE_SIZE: u32 = 1_000;

/// Selects rows of the audit trail. All given conditions must match.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AuditSearch {
    /// The cluster member that the rows concern.
    pub member: Option<String>,
    /// The node's uuid, or its name at the time of the event.
    pub node: Option<String>,
    /// The action, such as `cluster.member.power_off`.
    pub action: Option<String>,
    /// The outcome: `success`, `failed` or `refused`.
    pub outcome: Option<String>,
    /// The user who performed the action.
    pub actor: Option<String>,
    /// The type of a maintenance entry that the rows concern.
    pub entry_type: Option<String>,
    /// The reference of a maintenance entry that the rows concern.
    pub reference: Option<String>,
    /// The start of the time range (inclusive), in ISO 8601 format.
    pub from: Option<String>,
    /// The end of the time range (exclusive).
    pub until: Option<String>,
    /// Whether the newest rows come first. Otherwise the oldest do.
    pub newest_first: bool,
}

/// The text format in which a page of audit rows is returned.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AuditTextFormat {
    /// JSON lines: one object on each line.
    Lines,
    /// CSV with a header line.
    Csv,
}

/// The pagination cursor at which a page starts.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AuditCursor(Option<String>);

/// A page of rows, with the position of the next page.
#[derive(Debug, Clone, PartialEq)]
pub struct AuditPage<T> {
    /// The rows.
    pub rows: T,
    /// The start of the next page, if there may be more rows.
    pub next: Option<AuditCursor>,
    /// Why there are no rows, if a filter is probably mistyped. The text formats have no warnings.
    pub warning: Option<String>,
}

impl Client {
    /// Reads at most `limit` audit rows that match `filter`, starting at `cursor`.
    ///
    /// # Errors
    /// Returns a [`ClientError`] if the request fails. The error is [`ClientError::NotServed`] if the
    /// server does not expose its audit trail.
    pub async fn audit(
        &self,
        filter: &AuditSearch,
        cursor: &AuditCursor,
        limit: Option<u32>,
    ) -> Result<AuditPage<Vec<AuditRow>>, ClientError> {
        let AuditTrail { audit, next, warning } =
            decode(&self.audit_page(filter, cursor, limit, None).await?)?;
        let last = audit.last().map(|row| row.seq.to_string()).filter(|_| next.is_some());
        let next = last.map(|last| AuditCursor(Some(last))).filter(|next| next != cursor);
        Ok(AuditPage { rows: audit, next, warning })
    }

    /// Like [`audit`](Self::audit), but returns the rows as text in the given format.
    pub async fn audit_text(
        &self,
        filter: &AuditSearch,
        format: AuditTextFormat,
        cursor: &AuditCursor,
        limit: Option<u32>,
    ) -> Result<AuditPage<String>, ClientError> {
        let format = match format {
            AuditTextFormat::Lines => "jsonl",
            AuditTextFormat::Csv => "csv",
        };
        let answer = self.audit_page(filter, cursor, limit, Some(format)).await?;
        let next = next_marker(&answer.headers).map(|marker| AuditCursor(Some(marker)));
        let rows = String::from_utf8(answer.body.to_vec())
            .map_err(|_| ClientError::Answer("text that is not UTF-8".to_owned()))?;
        Ok(AuditPage { rows, next: next.filter(|next| next != cursor), warning: None })
    }

    async fn audit_page(
        &self,
        filter: &AuditSearch,
        cursor: &AuditCursor,
        limit: Option<u32>,
        format: Option<&str>,
    ) -> Result<apelora_http::Answer, ClientError> {
        let limit = limit.unwrap_or(MAX_PAGE_SIZE).min(MAX_PAGE_SIZE).to_string();
        let query = Query::new([
            ("member", filter.member.as_deref()),
            ("node", filter.node.as_deref()),
            ("action", filter.action.as_deref()),
            ("outcome", filter.outcome.as_deref()),
            ("actor", filter.actor.as_deref()),
            ("type", filter.entry_type.as_deref()),
            ("reference", filter.reference.as_deref()),
            ("from", filter.from.as_deref()),
            ("until", filter.until.as_deref()),
            ("sort_dir", filter.newest_first.then_some("desc")),
            ("marker", cursor.0.as_deref()),
            ("limit", Some(limit.as_str())),
            ("format", format),
        ]);
        let call = ApiCall::new(Method::Get, format!("{PATH}{}", query.as_str()));
        self.call(&call).await
    }
}

/// Parses the marker of the next page from the `Link` header.
fn next_marker(headers: &HeaderMap) -> Option<String> {
    let link = headers.get(LINK)?.to_str().ok()?;
    let address = link.strip_prefix('<')?.split_once(">; rel=\"next\"")?.0;
    let query = address.split_once('?')?.1;
    let marker = query.split('&').find_map(|part| part.strip_prefix("marker="))?;
    marker.bytes().all(|b| b.is_ascii_digit()).then(|| marker.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_page_is_found_in_its_header() {
        let marker_in = |link: &str| {
            let mut headers = HeaderMap::new();
            headers.insert(LINK, link.parse().unwrap());
            next_marker(&headers)
        };
        assert_eq!(
            marker_in("<http://h/apelora/v1/audit?limit=2&marker=17>; rel=\"next\""),
            Some("17".to_owned())
        );
        for other in [
            "<http://h/apelora/v1/audit?marker=17>; rel=\"prev\"",
            "<http://h/apelora/v1/audit?limit=2>; rel=\"next\"",
            "<http://h/x?marker=a%20b>; rel=\"next\"",
            "http://h/x?marker=1",
        ] {
            assert_eq!(marker_in(other), None, "{other}");
        }
        assert_eq!(next_marker(&HeaderMap::new()), None);
    }
}
