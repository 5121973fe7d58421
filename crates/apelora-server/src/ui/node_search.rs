//! Searches all nodes for the Nodes page.
//!
//! The database narrows the list down, and [`NodesQuery::matches`] decides.

use apelora_pages::{Node, NodeList, NodesQuery};
use apelora_store::{Cell, NodeColumn, NodeFilter};

use super::pages::PageRequest;
use crate::error::ApiError;

/// Maximum length of the search text in characters.
const TEXT_MAX: usize = 1_000;

/// Lists nodes by id, which is how the table is stored. A search that fills this page has many matches.
const UNSORTED_URL: &str = "/v1/nodes?fields=uuid&include_children=true&limit=300";

/// The columns of the fields that [`NodesQuery::matches`] looks at.
const COLUMNS: [NodeColumn; 8] = [
    NodeColumn::Uuid,
    NodeColumn::Name,
    NodeColumn::Owner,
    NodeColumn::Lessee,
    NodeColumn::ProvisionState,
    NodeColumn::ResourceClass,
    NodeColumn::Description,
    NodeColumn::MaintenanceReason,
];

/// Returns the matching nodes that the user may see: all of them, or enough to fill the page.
pub(super) async fn find(page: &PageRequest, query: &NodesQuery) -> Result<Vec<Node>, ApiError> {
    if query.text.chars().count() > TEXT_MAX {
        return Err(ApiError::bad_request(format!("A search has at most {TEXT_MAX} characters.")));
    }
    // No stored text has this character, and PostgreSQL refuses it.
    if query.text.contains('\0') {
        return Ok(Vec::new());
    }
    let filters = narrowed(page, candidates(&query.text)).await?;
    let (mut found, mut marker) = (Vec::new(), query.marker.clone());
    loop {
        let part = page.get_nodes(&query.api_url(&marker), &filters).await?;
        marker = part.nodes.last().map(|node| node.uuid.clone()).unwrap_or_default();
        found.extend(part.nodes.into_iter().filter(|node| query.matches(node)));
        if part.next.is_none() || apelora_pages::is_page_full(&found) {
            return Ok(found);
        }
    }
}

/// Replaces the conditions by a list of their nodes, if these are few.
///
/// A sorted search reads the table in the order of the names until the page is full. For a rare text that is the whole
/// table, which the database reads several times faster in its own order.
async fn narrowed(page: &PageRequest, filters: Vec<NodeFilter>) -> Result<Vec<NodeFilter>, ApiError> {
    if filters.is_empty() {
        return Ok(filters);
    }
    let NodeList { nodes, next } = page.get_nodes(UNSORTED_URL, &filters).await?;
    let uuids = nodes.into_iter().map(|node| Cell::Text(node.uuid));
    Ok(if next.is_some() { filters } else { vec![NodeFilter::OneOf(NodeColumn::Uuid, uuids.collect())] })
}

/// Returns conditions that hold for every node that contains `text`, in whatever letter case.
///
/// SQLite ignores the case of ASCII letters only. The conditions therefore ask for the longest run of ASCII
/// characters, and for each of the first other characters in either case.
fn candidates(text: &str) -> Vec<NodeFilter> {
    let contains_any = |parts: &[String]| {
        let in_columns = |part: &String| COLUMNS.map(|column| NodeFilter::Contains(column, part.clone()));
        NodeFilter::Any(parts.iter().flat_map(in_columns).collect())
    };
    let run = text.split(|c: char| !c.is_ascii()).max_by_key(|run| run.len()).filter(|run| !run.is_empty());
    let others = text.chars().filter(|c| !c.is_ascii()).take(4).map(|c| {
        let mut cases = vec![c.to_lowercase().to_string(), c.to_string(), c.to_uppercase().to_string()];
        cases.dedup();
        contains_any(&cases)
    });
    run.map(|run| contains_any(&[run.to_owned()])).into_iter().chain(others).collect()
}
