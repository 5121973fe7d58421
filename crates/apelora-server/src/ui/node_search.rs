//! Searches all nodes for the Nodes page.
//!
//! The database narrows the list down, and [`NodesQuery::matches`] decides.

use apelora_pages::{Node, NodesQuery};
use apelora_store::{NodeColumn, NodeFilter};

use super::pages::PageRequest;
use crate::error::ApiError;

/// Maximum length of the search text in characters.
const TEXT_MAX: usize = 1_000;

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
    let filters = candidates(&query.text);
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
