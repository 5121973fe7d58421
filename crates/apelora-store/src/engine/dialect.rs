//! SQL that differs between engines.

use sea_query::{Expr, ExprTrait, NullOrdering, Order, SelectStatement, SimpleExpr};

use crate::node_column::SqlType;
use crate::{Direction, Engine};

/// Escape character for `%` and `_` in LIKE. It is not a backslash, because the engines differ in how they
/// treat one.
const ESCAPE: char = '!';

/// MariaDB's collation that compares exactly: case, accents and trailing spaces count.
pub(crate) const MARIADB_EXACT: &str = "utf8mb4_nopad_bin";
/// The same in MySQL.
pub(crate) const MYSQL_EXACT: &str = "utf8mb4_0900_bin";

impl Engine {
    /// Returns the mark that stands before and after the name of a table or column.
    pub(crate) const fn quote(self) -> &'static str {
        match self {
            Self::Sqlite | Self::Postgres => "\"",
            Self::MariaDb => "`",
        }
    }

    /// Builds the condition that `column` contains `substring`. Ignores ASCII case, like Ironic's default
    /// collations.
    pub(crate) fn contains(self, column: &'static str, substring: &str) -> SimpleExpr {
        let mut pattern = String::from("%");
        for c in substring.chars() {
            if matches!(c, '%' | '_' | ESCAPE) {
                pattern.push(ESCAPE);
            }
            pattern.push(c);
        }
        pattern.push('%');
        let text = match self {
            Self::Sqlite => format!(r#""{column}" LIKE ? ESCAPE '{ESCAPE}'"#),
            Self::Postgres => format!(r#""{column}" ILIKE $1 ESCAPE '{ESCAPE}'"#),
            Self::MariaDb => {
                format!(
                    "CONVERT(`{column}` USING utf8mb4) COLLATE utf8mb4_general_ci LIKE ? ESCAPE '{ESCAPE}'"
                )
            }
        };
        Expr::cust_with_values(text, [pattern])
    }

    /// Sorts by a column. On every engine, nulls come first when ascending and last when descending.
    pub(crate) fn order(
        self,
        select: &mut SelectStatement,
        column: &'static str,
        direction: Direction,
        nullable: bool,
    ) {
        let (order, nulls) = match direction {
            Direction::Ascending => (Order::Asc, NullOrdering::First),
            Direction::Descending => (Order::Desc, NullOrdering::Last),
        };
        if nullable && self == Self::Postgres {
            select.order_by_with_nulls(column, order, nulls);
        } else {
            select.order_by(column, order);
        }
    }

    /// Filters by `column` in a way that makes the database use that column's index.
    ///
    /// - SQLite gets `column = value`, the only form for which it uses the index.
    /// - PostgreSQL and MariaDB get the range `value..=value`, sorted by `column` first. With `=`, they often
    ///   scan the table in primary key order, which is slow for a rare value.
    pub(crate) fn primary_filter(
        self,
        select: &mut SelectStatement,
        column: &'static str,
        value: &str,
        direction: Direction,
    ) {
        let col = || Expr::col(column);
        match self {
            Self::Sqlite => select.and_where(col().eq(value)),
            Self::Postgres | Self::MariaDb => {
                self.order(select, column, direction, false);
                select.and_where(col().gte(value)).and_where(col().lte(value))
            }
        };
    }

    /// The marker for a first page. Without one, MySQL 8.4 returns the rows of one indexed value in ascending order.
    pub(crate) fn first_marker(self, direction: Direction) -> Option<i64> {
        (self == Self::MariaDb && direction == Direction::Descending).then_some(i64::MAX)
    }

    /// Builds a further equality filter for a query that already has a [`Self::primary_filter`].
    ///
    /// Without table statistics, SQLite might use the index of `column` instead of the primary filter's
    /// index. A unary `+` before the column name prevents that.
    pub(crate) fn secondary_filter(self, column: &'static str, value: &str) -> SimpleExpr {
        match self {
            Self::Sqlite => Expr::cust_with_values(format!(r#"+"{column}" = ?"#), [value]),
            Self::Postgres | Self::MariaDb => Expr::col(column).eq(value),
        }
    }

    /// Builds the condition that `column` is null, if most rows meet it.
    ///
    /// SQLite and MariaDB would use the column's index for it, and then sort all rows. These forms prevent that.
    pub(crate) fn usually_null(self, column: &'static str) -> SimpleExpr {
        match self {
            Self::Sqlite => Expr::cust(format!(r#"+"{column}" IS NULL"#)),
            Self::MariaDb => Expr::cust(format!("COALESCE(`{column}`) IS NULL")),
            Self::Postgres => Expr::col(column).is_null(),
        }
    }

    /// Returns this engine's name for `sql_type`. On MariaDB, columns inherit the character set of their
    /// table.
    pub(crate) fn type_name(self, sql_type: SqlType) -> String {
        use SqlType::{BigInt, Bool, DateTime, Int, JsonLongText, JsonText, LongText, Text, Varchar};
        match (self, sql_type) {
            (Self::MariaDb, Int) => "INT".to_owned(),
            (Self::Sqlite | Self::Postgres, Int) | (Self::Sqlite, BigInt) => "INTEGER".to_owned(),
            (_, BigInt) => "BIGINT".to_owned(),
            // Compares and sorts by code point, as the other engines do.
            (Self::Postgres, Varchar(n)) => format!("VARCHAR({n}) COLLATE \"C\""),
            (Self::Postgres, Text | LongText | JsonText | JsonLongText) => "TEXT COLLATE \"C\"".to_owned(),
            (_, Varchar(n)) => format!("VARCHAR({n})"),
            (Self::MariaDb, LongText | JsonLongText) => "LONGTEXT".to_owned(),
            (_, Text | LongText | JsonText | JsonLongText) => "TEXT".to_owned(),
            (Self::MariaDb, Bool) => "TINYINT(1)".to_owned(),
            (_, Bool) => "BOOLEAN".to_owned(),
            (Self::Postgres, DateTime) => "TIMESTAMP WITHOUT TIME ZONE".to_owned(),
            (_, DateTime) => "DATETIME".to_owned(),
        }
    }
}

/// Builds the condition for values that come after the pagination marker in the given sort direction.
pub(crate) fn after_marker(
    column: &'static str,
    direction: Direction,
    value: impl Into<SimpleExpr>,
) -> SimpleExpr {
    match direction {
        Direction::Ascending => Expr::col(column).gt(value),
        Direction::Descending => Expr::col(column).lt(value),
    }
}
