//! Keyset pagination: sorts by `(sort column, id)` and starts after a marker row.
//!
//! Both columns are sorted in the same direction. Nulls come first when ascending and last when descending,
//! on every engine.

use sea_query::{Cond, Expr, ExprTrait, Query, SelectStatement, UnionType};

use crate::engine::{after_marker, value};
use crate::{Cell, CellKind, Direction, Engine};

/// The sort column of a page.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SortKey {
    pub(crate) column: &'static str,
    pub(crate) kind: CellKind,
    pub(crate) nullable: bool,
    pub(crate) direction: Direction,
}

/// The sort position of the last row on the previous page.
#[derive(Debug, Clone)]
pub(crate) struct Position {
    pub(crate) id: i64,
    pub(crate) key: Cell,
}

/// Consecutive rows of the sort order, which an index of the sort column finds with one search.
struct Range {
    condition: Cond,
    /// Whether all its rows have the same value in the sort column.
    is_one_value: bool,
}

impl SortKey {
    /// Returns the ranges that together hold the rows after `after`.
    fn ranges(self, after: Option<&Position>) -> Vec<Range> {
        let Self { column, kind, nullable, direction } = self;
        let range = |is_one_value, condition| Range { condition: Cond::all().add(condition), is_one_value };
        let nulls = || range(true, Expr::col(column).is_null());
        let values = || range(false, Expr::col(column).is_not_null());
        let Some(Position { id, key }) = after else {
            return nullable.then(nulls).into_iter().chain([values()]).collect();
        };
        let later_row = after_marker("id", direction, *id);
        if column == "id" {
            return vec![range(false, later_row)];
        }
        if key.is_null() {
            let later_nulls = range(true, Expr::col(column).is_null().and(later_row));
            return [later_nulls]
                .into_iter()
                .chain((direction == Direction::Ascending).then(values))
                .collect();
        }
        let equals = range(true, Expr::col(column).eq(value(key, kind)).and(later_row));
        let later = range(false, after_marker(column, direction, value(key, kind)));
        [equals, later]
            .into_iter()
            .chain((nullable && direction == Direction::Descending).then(nulls))
            .collect()
    }
}

/// Adds sort order, start position and limit to a query.
pub(crate) fn paginate(
    engine: Engine,
    select: &mut SelectStatement,
    sort: SortKey,
    after: Option<&Position>,
    limit: u32,
) {
    if after.is_some() {
        select.cond_where(
            sort.ranges(after).into_iter().fold(Cond::any(), |any, range| any.add(range.condition)),
        );
    }
    if sort.column != "id" {
        engine.order(select, sort.column, sort.direction, sort.nullable);
    }
    engine.order(select, "id", sort.direction, false);
    select.limit(u64::from(limit));
}

/// Returns a query whose column `page_id` has the ids of a page, and perhaps those of later rows, in any order.
///
/// `ids` selects the column `id` of all rows that pass the filters. The sort column must have an index. No engine
/// searches it for the single condition of [`paginate`], so this reads a page from each range.
pub(crate) fn ids_by_index(
    engine: Engine,
    ids: &SelectStatement,
    sort: SortKey,
    is_unique: bool,
    after: Option<&Position>,
    limit: u32,
) -> SelectStatement {
    let pages = sort.ranges(after).into_iter().map(|range| {
        let mut page = ids.clone();
        page.cond_where(range.condition).limit(u64::from(limit));
        if !range.is_one_value {
            engine.order(&mut page, sort.column, sort.direction, false);
        }
        // MariaDB takes no order from a unique index if a further column follows.
        if range.is_one_value || !is_unique {
            engine.order(&mut page, "id", sort.direction, false);
        }
        page_ids(page)
    });
    pages.reduce(|mut all, page| all.union(UnionType::All, page).take()).unwrap_or_default()
}

/// Gives the column `id` of `page` the name `page_id`.
pub(crate) fn page_ids(page: SelectStatement) -> SelectStatement {
    Query::select().expr_as(Expr::col("id"), "page_id").from_subquery(page, "part").take()
}
