//! Finds the audit rows that match a request, and notices filters that can match nothing.

use std::collections::BTreeSet;
use std::time::Duration;

use apelora_api::{AuditRow, NOAUTH_USER};
use apelora_fencing::MemberName;
use apelora_maintenance::entry_types::{self, POWER_LOCK};
use apelora_maintenance::json::{self, format_iso};
use apelora_store::{AUDIT_ACTIONS, AuditQuery, AuditRecord, Direction, SYSTEM_USERS};
use serde_json::Value;

use super::members::similar_name;
use crate::app::{App, store_error};
use crate::error::ApiError;

const OUTCOMES: [&str; 3] = ["success", "failed", "refused"];
/// How similar a known word must be to the typed one to be suggested, from 0 to 1.
const TYPO_SIMILARITY: f64 = 0.8;
/// Maximum number of members that an error lists.
const MEMBERS_SHOWN: usize = 20;
/// How long the search for one page may take.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(30);

/// The filters of a request. Type and reference are not columns, but part of the evidence.
#[derive(Debug, Clone)]
pub(super) struct AuditSearch {
    pub(super) query: AuditQuery,
    pub(super) entry_type: Option<String>,
    pub(super) reference: Option<String>,
    /// Whether the user may be a display name, and the reference may have another letter case.
    pub(super) as_shown: bool,
}

impl AuditSearch {
    /// Reads one page.
    ///
    /// # Errors
    /// Returns 400 with a suggestion for an unknown action, outcome or type, and 503 if the search takes too long.
    pub(super) async fn page(&self, app: &App) -> Result<Vec<AuditRow>, ApiError> {
        tokio::time::timeout(SEARCH_TIMEOUT, self.find(app)).await.unwrap_or_else(|_| {
            let text = format!(
                "The search was ended after {} s. Narrow it down by node or time, or retry when fewer searches run",
                SEARCH_TIMEOUT.as_secs()
            );
            Err(ApiError::unavailable(text, 30))
        })
    }

    async fn find(&self, app: &App) -> Result<Vec<AuditRow>, ApiError> {
        let mut rows = Vec::new();
        for search in self.for_each_namesake(app).await? {
            rows.extend(search.read(app).await?);
            for locks in search.lock_searches(app).await? {
                rows.extend(locks.read(app).await?);
            }
        }
        rows.sort_by_key(|row| row.seq);
        rows.dedup_by_key(|row| row.seq);
        if self.query.direction == Direction::Descending {
            rows.reverse();
        }
        rows.truncate(self.query.limit as usize);
        if rows.is_empty() {
            self.check_names(app).await?;
        }
        Ok(rows)
    }

    /// Returns this search, and the same for each id that has the name in the filter.
    async fn for_each_namesake(&self, app: &App) -> Result<Vec<Self>, ApiError> {
        let Some(name) = &self.query.user else { return Ok(vec![self.clone()]) };
        let mut ids = app.store().users_named(name).await.map_err(store_error)?;
        for (shown, users) in [("Apelora", SYSTEM_USERS), ("anonymous", &[NOAUTH_USER])] {
            if self.as_shown && name.eq_ignore_ascii_case(shown) {
                ids.extend(users.iter().map(ToString::to_string));
            }
        }
        let by_id = |id| Self { query: AuditQuery { user: Some(id), ..self.query.clone() }, ..self.clone() };
        Ok(ids.into_iter().map(by_id).chain([self.clone()]).collect())
    }

    /// Reads a page of the rows that match all filters.
    async fn read(&self, app: &App) -> Result<Vec<AuditRow>, ApiError> {
        // The database finds the text anywhere in the evidence, such as in a reason. `matches_entry` is exact.
        let text = self.reference.as_ref().or(self.entry_type.as_ref());
        let evidence_contains = text.and_then(|text| json::to_string(text).ok());
        let mut query = AuditQuery { evidence_contains, ..self.query.clone() };
        let limit = query.limit as usize;
        let mut rows = Vec::new();
        loop {
            let page = app.store().audit(&query).await.map_err(store_error)?;
            let is_last = page.len() < limit;
            query.after = page.last().map(|row| row.seq);
            rows.extend(page.into_iter().map(to_response).filter(|row| self.matches_entry(row)));
            if is_last || rows.len() >= limit {
                return Ok(rows);
            }
        }
    }

    fn matches_entry(&self, row: &AuditRow) -> bool {
        let wanted = [("type", &self.entry_type), ("reference", &self.reference)];
        let is_same = |a: &str, b: &str| a == b || (self.as_shown && a.eq_ignore_ascii_case(b));
        let matches = |entry: &Value| {
            let has =
                |field: &str, text: &str| entry[field].as_str().is_some_and(|stored| is_same(stored, text));
            wanted.iter().all(|(field, text)| text.as_deref().is_none_or(|text| has(field, text)))
        };
        wanted.iter().all(|(_, text)| text.is_none()) || row.entries().any(matches)
    }

    /// Returns the searches for the power locks of the member in the filter. Their rows name only a node.
    async fn lock_searches(&self, app: &App) -> Result<Vec<Self>, ApiError> {
        let wants_locks = self.entry_type.as_deref().is_none_or(|name| name == POWER_LOCK);
        let Some(member) = self.query.member.as_deref().filter(|_| wants_locks) else {
            return Ok(Vec::new());
        };
        let mut members = app.store().member_nodes().await.map_err(store_error)?;
        let links = members.remove(&MemberName::from(member)).unwrap_or_default();
        // A node with one of the member's UUIDs can lock it, and may have been deleted since.
        let uuids = [links.node.map(|node| node.uuid), links.mapped_uuid, links.hardware_uuid];
        let uuids: BTreeSet<_> = uuids.into_iter().flatten().collect();
        let wanted =
            uuids.into_iter().filter(|uuid| self.query.node_uuid.as_ref().is_none_or(|only| only == uuid));
        let search = |uuid| Self {
            query: AuditQuery { member: None, node_uuid: Some(uuid), ..self.query.clone() },
            entry_type: Some(POWER_LOCK.to_owned()),
            ..self.clone()
        };
        Ok(wanted.map(search).collect())
    }

    /// Says why the page is empty, if a filter is probably mistyped. A former member counts if any row has it.
    pub(super) async fn warning(&self, app: &App) -> Result<Option<String>, ApiError> {
        let AuditQuery { from, until, member, .. } = &self.query;
        if let Some((from, until)) = from.zip(*until).filter(|(from, until)| until <= from) {
            let next_day = from.date().next_day().unwrap_or(from.date());
            return Ok(Some(format!(
                "No time is at or after from ({}) and before until ({}). Give a later until, such as {next_day} for \
                 the rest of that day",
                format_iso(from),
                format_iso(until),
            )));
        }
        let Some(typed) = member.as_deref().map(MemberName::from) else { return Ok(None) };
        if has_rows(app, AuditQuery { member: member.clone(), limit: 1, ..AuditQuery::default() }).await? {
            return Ok(None);
        }
        let snapshot = app.snapshot().await?;
        let names = snapshot.cluster.member_names();
        Ok((!names.contains(&typed)).then(|| unknown_member(&typed, &names)))
    }

    /// Refuses names that nothing has. An action of another version counts if any row has it.
    async fn check_names(&self, app: &App) -> Result<(), ApiError> {
        let AuditQuery { action, outcome, .. } = &self.query;
        let any_row = || AuditQuery { limit: 1, ..AuditQuery::default() };
        if let Some(typed) = action.as_deref().filter(|typed| !AUDIT_ACTIONS.contains(typed))
            && !has_rows(app, AuditQuery { action: action.clone(), ..any_row() }).await?
        {
            return Err(unknown("action", typed, AUDIT_ACTIONS));
        }
        if let Some(typed) = outcome.as_deref().filter(|typed| !OUTCOMES.contains(typed)) {
            return Err(unknown("outcome", typed, &OUTCOMES));
        }
        if let Some(typed) = self.entry_type.as_deref().filter(|typed| entry_types::find(typed).is_none()) {
            let known: Vec<_> = entry_types::TYPES.iter().map(|known| known.name).collect();
            return Err(unknown("type", typed, &known));
        }
        Ok(())
    }
}

async fn has_rows(app: &App, query: AuditQuery) -> Result<bool, ApiError> {
    Ok(!app.store().audit(&query).await.map_err(store_error)?.is_empty())
}

/// The error for a word that is not among `known`. It suggests the similar ones, or else lists all.
fn unknown(filter: &str, typed: &str, known: &[&str]) -> ApiError {
    let word = typed.trim().to_lowercase().replace(['-', ' '], "_");
    let is_similar = |name: &&str| {
        name.contains(&word) || strsim::normalized_damerau_levenshtein(name, &word) > TYPO_SIMILARITY
    };
    let similar: Vec<_> = known.iter().copied().filter(is_similar).collect();
    let advice = match similar.is_empty() {
        true => format!("Give one of: {}", known.join(", ")),
        false => format!("Did you mean {}?", similar.join(" or ")),
    };
    ApiError::bad_request(format!("There is no {filter} '{typed}'. {advice}"))
}

fn unknown_member(typed: &MemberName, names: &BTreeSet<&MemberName>) -> String {
    let shown: Vec<_> = names.iter().take(MEMBERS_SHOWN).map(|name| name.as_str()).collect();
    let more = if names.len() > shown.len() { ", …" } else { "" };
    let advice = match similar_name(names.iter().copied(), typed) {
        Some(known) => format!("Did you mean {known}?"),
        None if names.is_empty() => "No cluster is known; for a node, filter by node".to_owned(),
        None => format!("The members are {}{more}; for a node, filter by node", shown.join(", ")),
    };
    format!("There is no member '{typed}'. {advice}")
}

pub(super) fn to_response(row: AuditRecord) -> AuditRow {
    AuditRow {
        seq: row.seq,
        uuid: row.uuid,
        at: format_iso(row.at),
        user: row.user,
        user_name: row.user_name,
        project: row.project,
        scope: row.scope,
        epoch: row.epoch,
        action: row.action,
        outcome: row.outcome,
        reason_code: row.reason_code,
        node_uuid: row.node_uuid,
        node_name: row.node_name,
        member: row.member,
        hardware_uuid: row.hardware_uuid,
        summary: row.summary,
        evidence: serde_json::from_str(&row.evidence).ok(),
    }
}
