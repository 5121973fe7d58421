//! Keyset pagination: sorts by `(sort column, id)` and starts after a marker row.
//!
//! Both columns are sorted in the same direction. Nulls come first when ascending and last when descending,
//! on every engine.

use sea_query::{Cond, Expr, ExprTrait, SelectStatement};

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

/// Adds sort order, start position and limit to a query.
pub(crate) fn paginate(
    engine: Engine,
    select: &mut SelectStatement,
    sort: SortKey,
    after: Option<&Position>,
    limit: u32,
) {
    let SortKey { column, kind, nullable, direction } = sort;
    if let Some(Position { id, key }) = after {
        let later_row = after_marker("id", direction, *id);
        select.cond_where(match (column, key) {
            ("id", _) => Cond::all().add(later_row),
            (_, Cell::Null) => {
                let among_nulls = Cond::all().add(Expr::col(column).is_null()).add(later_row);
                match direction {
                    Direction::Ascending => Cond::any().add(among_nulls).add(Expr::col(column).is_not_null()),
                    Direction::Descending => Cond::any().add(among_nulls),
                }
            }
            (_, key) => {
                let among_equals = Cond::all().add(Expr::col(column).eq(value(key, kind))).add(later_row);
                let later =
                    Cond::any().add(after_marker(column, direction, value(key, kind))).add(among_equals);
                match direction {
                    Direction::Descending if nullable => later.add(Expr::col(column).is_null()),
                    _ => later,
                }
            }
        });
    }
    if column != "id" {
        engine.order(select, column, direction, nullable);
    }
    engine.order(select, "id", direction, false);
    select.limit(u64::from(limit));
}
