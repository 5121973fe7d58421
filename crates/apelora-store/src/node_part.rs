//! Reads the ports, port groups and allocations in Ironic's tables.

use futures_util::future::BoxFuture;
use sea_query::{Cond, Expr, ExprTrait, Query};
use serde_json::Value;

use crate::{Cell, CellKind, Store, StoreError};

/// A resource of Ironic that belongs to a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodePart {
    /// A port.
    Port,
    /// A port group.
    Portgroup,
    /// An allocation.
    Allocation,
}

/// A field of Ironic's API, with its table, column and kind.
type Field = (&'static str, (&'static str, &'static str), CellKind);

const NODE_UUID: Field = ("node_uuid", ("nodes", "uuid"), CellKind::Text);
const PORT_FIELDS: [Field; 7] = [
    NODE_UUID,
    ("address", ("ports", "address"), CellKind::Text),
    ("internal_info", ("ports", "internal_info"), CellKind::Json),
    ("local_link_connection", ("ports", "local_link_connection"), CellKind::Json),
    ("physical_network", ("ports", "physical_network"), CellKind::Text),
    ("portgroup_uuid", ("portgroups", "uuid"), CellKind::Text),
    ("pxe_enabled", ("ports", "pxe_enabled"), CellKind::Bool),
];

impl Store {
    /// Reads the parts that Ironic could mean by one of `idents`: by UUID, name or primary key.
    ///
    /// Each is an object with `node_uuid`. A port also has the fields that say how it is connected. Parts without a
    /// node are left out, and a database without Ironic's tables has none.
    pub fn node_parts<'a>(
        &'a self,
        part: NodePart,
        idents: &'a [&'a str],
    ) -> BoxFuture<'a, Result<Vec<Value>, StoreError>> {
        Box::pin(async move {
            let (table, fields): (_, &[Field]) = match part {
                NodePart::Port => ("ports", &PORT_FIELDS),
                NodePart::Portgroup => ("portgroups", &[NODE_UUID]),
                NodePart::Allocation => ("allocations", &[NODE_UUID]),
            };
            // Ironic's names are ASCII, and its tables may refuse to compare other text.
            let texts: Vec<_> =
                idents.iter().copied().filter(|ident| ident.bytes().all(|b| b.is_ascii_graphic())).collect();
            if !self.has_ironic_table(table) || texts.is_empty() {
                return Ok(Vec::new());
            }
            let keys = texts.iter().filter_map(|ident| ident.parse::<i64>().ok());
            let is_meant = Cond::any()
                .add(Expr::col((table, "uuid")).is_in(texts.clone()))
                .add(Expr::col((table, "name")).is_in(texts.clone()))
                .add(Expr::col((table, "id")).is_in(keys));
            let mut select = Query::select();
            select.columns(fields.iter().map(|(_, column, _)| *column)).from(table).cond_where(is_meant);
            select.inner_join("nodes", Expr::col(("nodes", "id")).equals((table, "node_id")));
            if part == NodePart::Port {
                select
                    .left_join("portgroups", Expr::col(("portgroups", "id")).equals((table, "portgroup_id")));
            }
            let kinds: Vec<_> = fields.iter().map(|(.., kind)| *kind).collect();
            let rows = self.reader().await?.fetch(&select, &kinds).await?;
            let object = |row: Vec<Cell>| {
                fields.iter().zip(&row).map(|((name, ..), cell)| (*name, cell.to_json())).collect()
            };
            Ok(rows.into_iter().map(object).collect())
        })
    }
}
