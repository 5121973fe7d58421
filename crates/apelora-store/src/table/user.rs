//! The names of the users whose id is no name, table `apelora_user`.
//!
//! Other tables store only ids. A name is written with each audit row of its user, so a user's older holds and rows
//! get it too, and follow a change of name.

use std::collections::{BTreeSet, HashMap};

use sea_query::{Expr, ExprTrait, OnConflict, Query};

use super::CHUNK_SIZE;
use crate::CellKind;
use crate::engine::{Conn, DbError};

const TABLE: &str = "apelora_user";
/// Maximum number of users that a search by name finds. Each Keystone domain can have one of that name.
const NAMESAKES_MAX: u64 = 20;

/// Returns the name for the id in a column of one of Apelora's own tables, as an expression.
pub(super) fn name_in(table: &'static str, column: &'static str) -> Expr {
    let is_user = Expr::col((TABLE, "id")).equals((table, column));
    Query::select().column((TABLE, "name")).from(TABLE).and_where(is_user).take().into()
}

/// Reads the names of those `ids` that have one.
pub(super) async fn names(conn: &mut Conn, ids: BTreeSet<&str>) -> Result<HashMap<String, String>, DbError> {
    let mut names = HashMap::new();
    for ids in Vec::from_iter(ids).chunks(CHUNK_SIZE) {
        let select = Query::select()
            .columns(["id", "name"])
            .from(TABLE)
            .and_where(Expr::col("id").is_in(ids.iter().copied()))
            .take();
        for mut row in conn.fetch_rows(TABLE, &select, &[CellKind::Text, CellKind::Text]).await? {
            names.insert(row.text()?, row.text()?);
        }
    }
    Ok(names)
}

/// Reads the ids of the users called `name`.
pub(crate) async fn ids_named(conn: &mut Conn, name: &str) -> Result<Vec<String>, DbError> {
    let select = Query::select()
        .column("id")
        .from(TABLE)
        .and_where(Expr::col("name").eq(name))
        .limit(NAMESAKES_MAX)
        .take();
    conn.fetch_texts(&select).await
}

/// Stores a user's name. A name that is stored already is not written, so that a user's changes do not queue for its row.
pub(crate) async fn remember(conn: &mut Conn, id: &str, name: &str) -> Result<(), DbError> {
    if names(conn, [id].into()).await?.get(id).is_some_and(|stored| stored == name) {
        return Ok(());
    }
    let mut insert = Query::insert();
    insert.into_table(TABLE).columns(["id", "name"]).values([id.into(), name.into()])?;
    insert.on_conflict(OnConflict::column("id").update_column("name").to_owned());
    conn.execute(&insert).await.map(drop)
}
