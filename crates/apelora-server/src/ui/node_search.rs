//! Searches all nodes for the Nodes page.
//!
//! The database narrows the list down, and [`NodesQuery::matches`] decides.

use apelora_api::EntryFilter;
use apelora_pages::{Node, NodeList, NodesQuery, Section};
use apelora_store::{Cell, NodeColumn, NodeFilter};

use super::pages::PageRequest;
use crate::error::ApiError;

/// Maximum length of the search text in characters.
const TEXT_MAX: usize = 1_000;

/// Maximum number of nodes that a condition lists. A statement has a limited number of parameters.
const LISTED_MAX: usize = 1_000;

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

/// Returns the matching nodes that the user may see: all of them, or enough to fill the page. Adds the matching
/// references to `query`.
pub(super) async fn find(page: &PageRequest, query: &mut NodesQuery) -> Result<Vec<Node>, ApiError> {
    if query.text.chars().count() > TEXT_MAX {
        return Err(ApiError::bad_request(format!("A search has at most {TEXT_MAX} characters.")));
    }
    // No stored text has this character, and PostgreSQL refuses it.
    if query.text.contains('\0') {
        return Ok(Vec::new());
    }
    let mut filters = Vec::new();
    if !query.text.is_empty() {
        if page.plain_viewer().sections.contains(&Section::Holds) {
            for planned in [false, true] {
                let filter =
                    EntryFilter { planned, text: Some(query.text.clone()), ..EntryFilter::default() };
                query.add_references(&page.holds(&filter).await?.maintenance);
            }
        }
        // More matches than that soon fill the page without a condition.
        if query.references.len() <= LISTED_MAX {
            filters = narrowed(page, vec![candidates(query)]).await?;
        }
    }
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
    let NodeList { nodes, next } = page.get_nodes(UNSORTED_URL, &filters).await?;
    let uuids = nodes.into_iter().map(|node| Cell::Text(node.uuid));
    Ok(if next.is_some() { filters } else { vec![NodeFilter::OneOf(NodeColumn::Uuid, uuids.collect())] })
}

/// Returns a condition that holds for every node that `query` matches.
fn candidates(query: &NodesQuery) -> NodeFilter {
    let referenced = query.references.keys().cloned().map(Cell::Text).collect();
    let types =
        query.entry_types().map(|name| NodeFilter::Contains(NodeColumn::MaintenanceReason, name.to_owned()));
    let others = [NodeFilter::All(containing(&query.text)), NodeFilter::OneOf(NodeColumn::Uuid, referenced)];
    NodeFilter::Any(types.chain(others).collect())
}

/// Returns conditions that hold for every node that contains `text`, in whatever letter case.
///
/// SQLite ignores the case of ASCII letters only. The conditions therefore ask for the longest run of ASCII
/// characters, and for each of the first other characters in either case.
fn containing(text: &str) -> Vec<NodeFilter> {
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
