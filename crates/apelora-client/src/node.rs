//! Nodes. Source: tests/data/ironic/README.md section 3.

use apelora_http::Method;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::client::{ApiCall, Page, Query, node_path};
use crate::{Client, ClientError};

/// A node as returned by the server.
///
/// Which fields are present depends on the API version, the request and the caller's permissions.
#[derive(Debug, Clone, PartialEq, Deserialize, Serialize)]
#[serde(transparent)]
pub struct Node(pub Map<String, Value>);

impl Node {
    /// Returns the field `name`, or `None` if it is missing or null.
    #[must_use]
    pub fn field(&self, name: &str) -> Option<&Value> {
        self.0.get(name).filter(|value| !value.is_null())
    }

    /// Returns the field `name`, or `None` if it is missing or not a string.
    #[must_use]
    pub fn text(&self, name: &str) -> Option<&str> {
        self.field(name)?.as_str()
    }

    /// Whether the node is out of service.
    #[must_use]
    pub fn maintenance(&self) -> bool {
        self.field("maintenance").and_then(Value::as_bool).unwrap_or(false)
    }
}

/// The filters for listing nodes, and the node fields to return.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeSearch {
    /// If set, selects only nodes whose maintenance flag has this value.
    pub maintenance: Option<bool>,
    /// If set, selects only nodes with the given owner.
    pub owner: Option<String>,
    /// If set, selects only nodes with the given lessee.
    pub lessee: Option<String>,
    /// If set, selects only nodes with the given fault.
    pub fault: Option<String>,
    /// The node fields to fetch. An empty list fetches all fields.
    pub fields: Vec<String>,
}

impl NodeSearch {
    fn query(&self) -> Query {
        let mut fields = self.fields.clone();
        let all_fields = fields.is_empty();
        // The uuid is the marker for the next page.
        if !fields.iter().any(|name| name == "uuid") {
            fields.insert(0, "uuid".to_owned());
        }
        let fields = fields.join(",");
        Query::new([
            if all_fields { ("detail", Some("True")) } else { ("fields", Some(fields.as_str())) },
            ("maintenance", self.maintenance.map(|flag| if flag { "True" } else { "False" })),
            ("owner", self.owner.as_deref()),
            ("lessee", self.lessee.as_deref()),
            ("fault", self.fault.as_deref()),
        ])
    }
}

/// An operation of a JSON patch (RFC 6902) on a node.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(tag = "op", rename_all = "lowercase")]
pub enum PatchOp {
    /// Sets a value, replacing any existing one.
    Add {
        /// The path, such as `/owner` or `/extra/rack`.
        path: String,
        /// The new value.
        value: Value,
    },
    /// Removes a value.
    Remove {
        /// The JSON pointer of the value to remove.
        path: String,
    },
}

#[derive(Deserialize)]
struct NodesPage {
    nodes: Vec<Node>,
    next: Option<String>,
}

impl Page for NodesPage {
    type Item = Node;

    fn into_parts(self) -> (Vec<Node>, bool) {
        (self.nodes, self.next.is_some())
    }

    fn marker(item: &Node) -> Option<&str> {
        item.text("uuid")
    }
}

impl Client {
    /// Reads the nodes that the caller may see.
    pub async fn nodes(&self, search: &NodeSearch) -> Result<Vec<Node>, ClientError> {
        self.pages::<NodesPage>("/v1/nodes", &search.query()).await
    }

    /// Reads the page of [`nodes`](Self::nodes) that follows `marker`. Also returns the next marker, if there may be
    /// more nodes.
    pub async fn node_page(
        &self,
        search: &NodeSearch,
        marker: Option<&str>,
    ) -> Result<(Vec<Node>, Option<String>), ClientError> {
        self.page::<NodesPage>("/v1/nodes", &search.query(), marker).await
    }

    /// Reads a node by its name or uuid.
    pub async fn node(&self, node: &str) -> Result<Node, ClientError> {
        self.get_json(node_path(node)?).await
    }

    /// Creates a node from `fields`, which must include `driver`.
    pub async fn create_node(&self, fields: &Map<String, Value>) -> Result<Node, ClientError> {
        self.call_json(&ApiCall::new(Method::Post, "/v1/nodes".to_owned()).json(fields)?).await
    }

    /// Applies `patch` to a node atomically.
    pub async fn update_node(&self, node: &str, patch: &[PatchOp]) -> Result<Node, ClientError> {
        self.call_json(&ApiCall::new(Method::Patch, node_path(node)?).json(&patch)?).await
    }

    /// Deletes a node with its maintenance entries and history.
    ///
    /// # Errors
    /// Returns a [`ClientError`] if the request fails. A 403 error names the entries that the caller may not
    /// release.
    pub async fn delete_node(&self, node: &str) -> Result<(), ClientError> {
        self.call(&ApiCall::new(Method::Delete, node_path(node)?)).await.map(drop)
    }
}
