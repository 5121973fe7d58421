//! Reads a node's history.

use apelora_store::{Direction, HistoryColumn, HistoryQuery, HistoryRecord, StoreError};

use super::{App, RequestContext, store_error};
use crate::authorise;
use crate::baremetal_route::Ident;
use crate::error::ApiError;

/// The history records of one node, limited to what the caller may see.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct NodeHistory {
    pub(crate) node_uuid: String,
    pub(crate) records: Vec<RedactedRecord>,
}

/// A history record, redacted for one reader.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct RedactedRecord(HistoryRecord);

impl RedactedRecord {
    pub(crate) fn record(&self) -> &HistoryRecord {
        &self.0
    }
}

impl App {
    /// Lists a node's history (GET …/history).
    pub(crate) async fn history(
        &self,
        cx: RequestContext<'_>,
        ident: &Ident,
        sort: (HistoryColumn, Direction),
        marker: Option<String>,
        limit: u32,
    ) -> Result<NodeHistory, ApiError> {
        let row = self.node(cx, ident, cx.rule, &[]).await?;
        let node = row.facts();
        let query = HistoryQuery { sort, marker, limit };
        let records = self.store.history(&node.uuid, &query).await.map_err(|failure| match failure {
            StoreError::UnknownMarker(marker) => record_not_found(&marker),
            other => store_error(other),
        })?;
        let reader = authorise::authority(cx.caller, &node).scope;
        let records = records.into_iter().map(|record| redact_record(record, reader)).collect();
        Ok(NodeHistory { node_uuid: node.uuid, records })
    }

    /// Reads one history record (GET …/history/{record}).
    pub(crate) async fn history_record(
        &self,
        cx: RequestContext<'_>,
        ident: &Ident,
        uuid: &str,
    ) -> Result<NodeHistory, ApiError> {
        let row = self.node(cx, ident, cx.rule, &[]).await?;
        let node = row.facts();
        // Do not query for a text that is not a UUID: it cannot match, and some databases would reject it.
        let canonical = crate::node_ident::canonical_uuid(uuid).ok_or_else(|| record_not_found(uuid))?;
        let found = self.store.history_record(&node.uuid, &canonical).await.map_err(store_error)?;
        let record = found.ok_or_else(|| record_not_found(uuid))?;
        let reader = authorise::authority(cx.caller, &node).scope;
        Ok(NodeHistory { records: vec![redact_record(record, reader)], node_uuid: node.uuid })
    }
}

/// Removes the author from `record` if the scope `reader` is too low to see it.
fn redact_record(mut record: HistoryRecord, reader: Option<apelora_maintenance::Scope>) -> RedactedRecord {
    if record.author_visible_from.is_some_and(|from| reader.is_none_or(|rank| rank < from)) {
        record.user = None;
        record.user_name = None;
        record.project = None;
    }
    RedactedRecord(record)
}

fn record_not_found(uuid: &str) -> ApiError {
    ApiError::not_found(format!("Node history record {uuid} could not be found."))
}

#[cfg(test)]
mod tests {
    use apelora_maintenance::Scope;

    use super::*;

    #[test]
    fn authors_are_hidden_from_those_whom_entry_or_actor_outranks() {
        let record = |author_visible_from| HistoryRecord {
            uuid: "u".to_owned(),
            created_at: None,
            updated_at: None,
            conductor: None,
            event_type: None,
            severity: None,
            event: Some("text".to_owned()),
            user: Some("somebody".to_owned()),
            user_name: Some("anna".to_owned()),
            project: Some("p1".to_owned()),
            state: None,
            target_provision_state: None,
            duration_seconds: None,
            author_visible_from,
        };
        let shows_author = |from, reader| {
            let redacted = redact_record(record(from), reader);
            assert_eq!(redacted.record().event.as_deref(), Some("text"));
            assert_eq!(redacted.record().user.is_some(), redacted.record().project.is_some());
            assert_eq!(redacted.record().user.is_some(), redacted.record().user_name.is_some());
            redacted.record().user.is_some()
        };
        for reader in Scope::ALL {
            // Records written by other services are never redacted.
            assert!(shows_author(None, Some(reader)));
            for from in Scope::ALL {
                assert_eq!(shows_author(Some(from), Some(reader)), reader >= from, "{from} {reader}");
            }
        }
        assert!(shows_author(None, None) && !shows_author(Some(Scope::Lessee), None));
    }
}
