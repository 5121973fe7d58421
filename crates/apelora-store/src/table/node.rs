//! Nodes, table `nodes`.

use apelora_maintenance::Plan;
use sea_query::{Cond, Expr, ExprTrait, LockBehavior, LockType, Order, Query, SelectStatement, SimpleExpr};
use time::PrimitiveDateTime;

use super::paging::{Position, SortKey, ids_by_index, page_ids, paginate};
use crate::engine::{Conn, DbError, ErrorClass, IntoSql as _, value};
use crate::node_row::Layout;
use crate::optional_columns::AbsentColumns;
use crate::{
    Cell, CellKind, Conflict, Engine, NodeColumn, NodeFilter, NodeKey, NodePatch, NodeQuery, NodeRow,
};

const TABLE: &str = "nodes";
/// The object version of new rows: that of Ironic 2024.1, which every supported release knows.
///
/// Ironic refuses a row without a version, or with one that is newer than its own.
const VERSION: &str = "1.40";

/// The columns for which Ironic's table has a unique index, and those for which it has another.
const UNIQUE: [NodeColumn; 3] = [NodeColumn::InstanceUuid, NodeColumn::Name, NodeColumn::Uuid];
const INDEXED: [NodeColumn; 9] = [
    NodeColumn::ConductorGroup,
    NodeColumn::Driver,
    NodeColumn::Lessee,
    NodeColumn::Owner,
    NodeColumn::ParentNode,
    NodeColumn::ProvisionState,
    NodeColumn::Reservation,
    NodeColumn::ResourceClass,
    NodeColumn::Shard,
];

fn col(column: NodeColumn) -> Expr {
    Expr::col(column.name())
}

/// The columns are one text, because building 65 expressions takes longer than SQLite needs to find the node.
fn select(engine: Engine, columns: &[NodeColumn], absent: AbsentColumns) -> SelectStatement {
    let quote = engine.quote();
    let mut list = String::with_capacity(columns.len() * 24);
    for name in columns.iter().map(|column| column.name()) {
        let separator = if list.is_empty() { "" } else { ", " };
        let (quote, name) = if absent.contains(TABLE, name) { ("", "NULL") } else { (quote, name) };
        list.extend([separator, quote, name, quote]);
    }
    Query::select().expr(Expr::cust(list)).from(TABLE).take()
}

fn has_key(key: &NodeKey) -> SimpleExpr {
    match key {
        NodeKey::Uuid(uuid) => col(NodeColumn::Uuid).eq(uuid.as_str()),
        NodeKey::Name(name) => col(NodeColumn::Name).eq(name.as_str()),
    }
}

async fn fetch(
    conn: &mut Conn,
    select: &SelectStatement,
    columns: &[NodeColumn],
) -> Result<Vec<NodeRow>, DbError> {
    let layout = Layout::new(columns);
    let kinds: Vec<CellKind> = layout.columns().iter().map(|c| c.kind()).collect();
    let rows = conn.fetch(select, &kinds).await?;
    Ok(rows.into_iter().map(|cells| NodeRow::new(layout.clone(), cells)).collect())
}

/// Reads some columns of a node.
pub(crate) async fn read(
    conn: &mut Conn,
    key: &NodeKey,
    columns: &[NodeColumn],
) -> Result<Option<NodeRow>, DbError> {
    let layout = Layout::new(columns);
    // SQL needs at least one column.
    let columns = if layout.columns().is_empty() { &[NodeColumn::Id] } else { layout.columns() };
    let absent = AbsentColumns::of(conn).await?;
    let select = select(conn.engine(), columns, absent).and_where(has_key(key)).take();
    Ok(fetch(conn, &select, columns).await?.pop())
}

/// Like [`read`], but finds only a node that is in service, and has no entry, planned window, parent or child.
pub(crate) async fn read_if_free(
    conn: &mut Conn,
    key: &NodeKey,
    columns: &[NodeColumn],
) -> Result<Option<NodeRow>, DbError> {
    let layout = Layout::new(columns);
    let mut select = select(conn.engine(), layout.columns(), AbsentColumns::of(conn).await?);
    select.and_where(has_key(key)).and_where(col(NodeColumn::Maintenance).eq(false));
    select.and_where(conn.engine().usually_null(NodeColumn::ParentNode.name()));
    for (table, column, own) in [
        (super::entry::TABLE, "node_id", "id"),
        (super::window::TABLE, "node_id", "id"),
        (TABLE, "parent_node", "uuid"),
    ] {
        let is_related = Expr::col(("other", column)).equals((TABLE, own));
        let related =
            Query::select().expr(Expr::cust("1")).from_as(table, "other").and_where(is_related).take();
        select.and_where(Expr::exists(related).not());
    }
    Ok(fetch(conn, &select, layout.columns()).await?.pop())
}

/// Locks a node and reads every column.
pub(crate) async fn lock(conn: &mut Conn, key: &NodeKey) -> Result<Option<NodeRow>, DbError> {
    let absent = AbsentColumns::of(conn).await?;
    let select =
        select(conn.engine(), NodeColumn::ALL, absent).and_where(has_key(key)).lock(LockType::Update).take();
    Ok(fetch(conn, &select, NodeColumn::ALL).await?.pop())
}

/// Like [`lock`], but returns `None` if another transaction holds the lock.
pub(crate) async fn try_lock(conn: &mut Conn, key: &NodeKey) -> Result<Option<NodeRow>, DbError> {
    let absent = AbsentColumns::of(conn).await?;
    let select = select(conn.engine(), NodeColumn::ALL, absent)
        .and_where(has_key(key))
        .lock_with_behavior(LockType::Update, LockBehavior::SkipLocked)
        .take();
    Ok(fetch(conn, &select, NodeColumn::ALL).await?.pop())
}

/// Locks and reads the nodes with the given ids, in ascending id order.
///
/// With `skip_locked`, nodes that another transaction has locked are left out.
pub(crate) async fn lock_all(
    conn: &mut Conn,
    ids: &[i64],
    skip_locked: bool,
) -> Result<Vec<NodeRow>, DbError> {
    let absent = AbsentColumns::of(conn).await?;
    let mut select = select(conn.engine(), NodeColumn::ALL, absent);
    select
        .and_where(col(NodeColumn::Id).is_in(ids.iter().copied()))
        .order_by(NodeColumn::Id.name(), Order::Asc);
    if skip_locked {
        select.lock_with_behavior(LockType::Update, LockBehavior::SkipLocked);
    } else {
        select.lock(LockType::Update);
    }
    fetch(conn, &select, NodeColumn::ALL).await
}

fn select_filtered(
    engine: Engine,
    absent: AbsentColumns,
    columns: &[NodeColumn],
    filters: &[NodeFilter],
) -> SelectStatement {
    let mut select = select(engine, columns, absent);
    for filter in filters {
        select.cond_where(condition(engine, absent, filter));
    }
    select
}

/// Builds the query for a page of nodes.
fn select_page(
    engine: Engine,
    absent: AbsentColumns,
    query: &NodeQuery,
    after: Option<&Position>,
) -> SelectStatement {
    let filtered = |columns| select_filtered(engine, absent, columns, &query.filters);
    let (sort, limit) = (sort_key(absent, query), query.limit);
    if sort.column == NodeColumn::Id.name() {
        let mut select = filtered(&query.columns);
        paginate(engine, &mut select, sort, after, limit);
        return select;
    }
    // The database sorts ids, and reads whole rows only for the page.
    let mut ids = filtered(&[NodeColumn::Id]);
    let is_unique = UNIQUE.contains(&query.sort.0);
    let ids = if is_unique || INDEXED.contains(&query.sort.0) {
        ids_by_index(engine, &ids, sort, is_unique, after, limit)
    } else {
        paginate(engine, &mut ids, sort, after, limit);
        page_ids(ids)
    };
    let mut select = select(engine, &query.columns, absent);
    // With an inner join, SQLite may walk through all nodes and look each one up in the page.
    select
        .from_clear()
        .from_subquery(ids, "page")
        .left_join(TABLE, col(NodeColumn::Id).eq(Expr::col("page_id")));
    paginate(engine, &mut select, sort, None, limit);
    select
}

fn sort_key(absent: AbsentColumns, query: &NodeQuery) -> SortKey {
    let (column, direction) = query.sort;
    // An absent column is null in every row, so the primary key decides alone.
    let column = if absent.contains(TABLE, column.name()) { NodeColumn::Id } else { column };
    let nullable = !matches!(column, NodeColumn::Id | NodeColumn::ConductorGroup | NodeColumn::Protected);
    SortKey { column: column.name(), kind: column.kind(), nullable, direction }
}

/// Finds the sort position of the query's pagination marker.
///
/// Returns `Some(None)` if the query has no marker, and `None` if the marker matches no node.
pub(crate) async fn marker_position(
    conn: &mut Conn,
    query: &NodeQuery,
) -> Result<Option<Option<Position>>, DbError> {
    let Some(uuid) = &query.marker else { return Ok(Some(None)) };
    let sort = query.sort.0;
    let row = read(conn, &NodeKey::Uuid(uuid.clone()), &[NodeColumn::Id, sort]).await?;
    Ok(row.map(|row| Some(Position { id: id(&row), key: row.get(sort).clone() })))
}

/// Reads the page after `after`. Returns `None` if its texts exceed `max_bytes`; `conn` must then be dropped.
pub(crate) async fn list(
    conn: &mut Conn,
    query: &NodeQuery,
    after: Option<&Position>,
    max_bytes: usize,
) -> Result<Option<Vec<NodeRow>>, DbError> {
    let layout = Layout::new(if query.columns.is_empty() { &[NodeColumn::Id] } else { &query.columns });
    let query = NodeQuery { columns: layout.columns().to_vec(), ..query.clone() };
    let (engine, absent) = (conn.engine(), AbsentColumns::of(conn).await?);
    let sql = select_page(engine, absent, &query, after).into_sql(engine);
    let kinds: Vec<CellKind> = query.columns.iter().map(|column| column.kind()).collect();
    let rows = conn.fetch_at_most(sql, &kinds, max_bytes).await?;
    Ok(rows.map(|rows| rows.into_iter().map(|cells| NodeRow::new(layout.clone(), cells)).collect()))
}

/// Returns the primary key of each node of the page after `after`, with the size of its selected texts.
pub(crate) async fn sizes(
    conn: &mut Conn,
    query: &NodeQuery,
    after: Option<&Position>,
) -> Result<Vec<(i64, u64)>, DbError> {
    let (engine, absent) = (conn.engine(), AbsentColumns::of(conn).await?);
    let texts =
        query.columns.iter().filter(|column| matches!(column.kind(), CellKind::Text | CellKind::Json));
    let names = texts.map(|column| column.name()).filter(|name| !absent.contains(TABLE, name));
    let quote = engine.quote();
    let size = names
        .fold("0".to_owned(), |sum, name| format!("{sum} + COALESCE(octet_length({quote}{name}{quote}), 0)"));
    let keys = NodeQuery { columns: vec![NodeColumn::Id], ..query.clone() };
    let select = select_page(engine, absent, &keys, after).expr(Expr::cust(size)).take();
    let rows = conn.fetch_rows(TABLE, &select, &[CellKind::Int; 2]).await?;
    rows.map(|mut row| Ok((row.int()?, row.count()?))).collect()
}

/// Reads those of the nodes `ids` that pass the query's filters, in the order of `ids`.
pub(crate) async fn list_part(
    conn: &mut Conn,
    query: &NodeQuery,
    ids: &[i64],
) -> Result<Vec<NodeRow>, DbError> {
    let layout = Layout::new(&[&query.columns[..], &[NodeColumn::Id]].concat());
    let (engine, absent) = (conn.engine(), AbsentColumns::of(conn).await?);
    let mut select = select_filtered(engine, absent, layout.columns(), &query.filters);
    select.and_where(col(NodeColumn::Id).is_in(ids.iter().copied()));
    let mut rows = fetch(conn, &select, layout.columns()).await?;
    rows.sort_by_cached_key(|row| ids.iter().position(|wanted| *wanted == id(row)));
    Ok(rows)
}

/// Returns the SQL query plan for one page of nodes. An unknown pagination marker is ignored.
pub(crate) async fn explain(conn: &mut Conn, query: &NodeQuery) -> Result<String, DbError> {
    let after = marker_position(conn, query).await?.flatten();
    let absent = AbsentColumns::of(conn).await?;
    let select = select_page(conn.engine(), absent, query, after.as_ref());
    super::explain(conn, &select).await
}

fn condition(engine: Engine, absent: AbsentColumns, filter: &NodeFilter) -> Cond {
    let col = |column: NodeColumn| absent.expr(TABLE, column.name());
    match filter {
        // Nearly every list has this filter, and nearly every node passes it.
        NodeFilter::IsNull(column @ NodeColumn::ParentNode) => {
            Cond::all().add(engine.usually_null(column.name()))
        }
        NodeFilter::Equals(column, Cell::Null) | NodeFilter::IsNull(column) => {
            Cond::all().add(col(*column).is_null())
        }
        NodeFilter::Equals(column, cell) => Cond::all().add(col(*column).eq(value(cell, column.kind()))),
        NodeFilter::Flag(column, true) => Cond::all().add(col(*column).eq(true)),
        // Most nodes pass. For `= false OR IS NULL`, SQLite would use an index and then sort them all.
        NodeFilter::Flag(column, false) => Cond::all().add(col(*column).is_not(Expr::custom_keyword("TRUE"))),
        NodeFilter::IsNotNull(column) => Cond::all().add(col(*column).is_not_null()),
        NodeFilter::OneOf(column, cells) => {
            let kind = column.kind();
            let mut any = Cond::any().add_option(cells.is_empty().then(always_false));
            let (null, values): (Vec<_>, Vec<_>) = cells.iter().partition(|cell| cell.is_null());
            if !null.is_empty() {
                any = any.add(col(*column).is_null());
            }
            if !values.is_empty() {
                any = any.add(col(*column).is_in(values.into_iter().map(|cell| value(cell, kind))));
            }
            any
        }
        NodeFilter::Contains(column, _) if absent.contains(TABLE, column.name()) => {
            Cond::all().add(always_false())
        }
        NodeFilter::Contains(column, substring) => Cond::all().add(engine.contains(column.name(), substring)),
        NodeFilter::Any(filters) if filters.is_empty() => Cond::all().add(always_false()),
        NodeFilter::All(filters) => {
            filters.iter().fold(Cond::all(), |all, filter| all.add(condition(engine, absent, filter)))
        }
        NodeFilter::Any(filters) => {
            filters.iter().fold(Cond::any(), |any, filter| any.add(condition(engine, absent, filter)))
        }
    }
}

fn always_false() -> SimpleExpr {
    Expr::cust("1 = 0")
}

/// The column values that follow from a maintenance plan.
fn plan_cells(plan: &Plan) -> [(NodeColumn, Cell); 3] {
    [
        (NodeColumn::Maintenance, Cell::Bool(plan.flag())),
        (NodeColumn::MaintenanceReason, Cell::opt_text(plan.reason())),
        (NodeColumn::Fault, Cell::opt_text(plan.fault())),
    ]
}

/// Returns the cells of the columns that exist. [`AbsentColumns::check`] tells whether that loses a value.
async fn storable_cells(conn: &mut Conn, fields: &NodePatch) -> Result<Vec<(NodeColumn, Cell)>, DbError> {
    let absent = AbsentColumns::of(conn).await?;
    Ok(fields.cells().iter().filter(|(column, _)| !absent.contains(TABLE, column.name())).cloned().collect())
}

/// Inserts a node. Columns without a value get the table's default.
pub(crate) async fn insert(
    conn: &mut Conn,
    fields: &NodePatch,
    plan: Option<&Plan>,
    at: PrimitiveDateTime,
) -> Result<(), DbError> {
    let mut cells = storable_cells(conn, fields).await?;
    cells.extend(plan.map(plan_cells).into_iter().flatten());
    if plan.is_none() {
        cells.push((NodeColumn::Maintenance, Cell::Bool(false)));
    }
    cells.push((NodeColumn::Version, VERSION.into()));
    cells.push((NodeColumn::CreatedAt, at.into()));
    let mut insert = Query::insert();
    insert.into_table(TABLE).columns(cells.iter().map(|(c, _)| c.name()));
    insert.values(cells.iter().map(|(c, cell)| value(cell, c.kind()).into()))?;
    conn.execute(&insert).await.map(drop)
}

/// Updates a node in the database, and applies the same changes to `row`.
pub(crate) async fn update(
    conn: &mut Conn,
    row: &mut NodeRow,
    fields: &NodePatch,
    plan: Option<&Plan>,
    at: PrimitiveDateTime,
) -> Result<(), DbError> {
    let mut cells = storable_cells(conn, fields).await?;
    cells.extend(plan.map(plan_cells).into_iter().flatten());
    cells.push((NodeColumn::UpdatedAt, at.into()));
    let mut update = Query::update();
    update.table(TABLE).values(cells.iter().map(|(c, cell)| (c.name(), value(cell, c.kind()).into())));
    update.and_where(col(NodeColumn::Id).eq(id(row)));
    conn.execute(&update).await?;
    for (column, cell) in cells {
        row.set(column, cell);
    }
    Ok(())
}

/// Deletes the rows of `table` in which `column` equals the node's primary key `id`.
pub(crate) async fn delete_where(
    conn: &mut Conn,
    table: &'static str,
    column: &'static str,
    id: i64,
) -> Result<(), DbError> {
    let delete = Query::delete().from_table(table).and_where(Expr::col(column).eq(id)).take();
    conn.execute(&delete).await.map(drop)
}

/// Returns a node's primary key, `nodes.id`.
pub(crate) fn id(row: &NodeRow) -> i64 {
    row.int(NodeColumn::Id).unwrap_or_default()
}

/// Returns the column and duplicate value if `error` is a uniqueness violation in `nodes`.
pub(crate) fn conflict(error: &DbError, fields: &NodePatch) -> Option<Conflict> {
    let ErrorClass::Unique(constraint) = &error.class else { return None };
    let (column, _) = [
        (NodeColumn::Uuid, ["uniq_nodes0uuid", "nodes.uuid"]),
        (NodeColumn::Name, ["uniq_nodes0name", "nodes.name"]),
        (NodeColumn::InstanceUuid, ["uniq_nodes0instance_uuid", "nodes.instance_uuid"]),
    ]
    .into_iter()
    .find(|(_, names)| names.contains(&constraint.as_str()))?;
    let value = fields.get(column).cloned().and_then(Cell::into_text).unwrap_or_default();
    Some(Conflict { column, value })
}
