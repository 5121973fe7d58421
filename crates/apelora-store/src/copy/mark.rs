//! The mark of an unfinished copy: a row in the table of migrations that no program, old or new, can work with.

use sea_query::{Expr, ExprTrait, Query};

use super::TIMEOUT;
use crate::engine::{DbError, DbTime, ErrorClass, IntoSql as _, Pools, Sql};
use crate::random;
use crate::schema::UNFINISHED_COPY;

const TABLE: &str = "apelora_migration";

/// The right to write to a target. Only the copy that set the mark last has it.
pub(super) struct Mark<'a> {
    pub(super) target: &'a Pools,
    /// Stored as the name of the migration.
    name: String,
}

impl<'a> Mark<'a> {
    /// Marks the target, or takes the mark over from an earlier copy.
    pub(super) async fn set(target: &'a Pools) -> Result<Self, DbError> {
        let name = format!("an unfinished copy, {}", random::holder_id());
        let version = i64::from(UNFINISHED_COPY);
        let update = Query::update()
            .table(TABLE)
            .value("name", name.as_str())
            .and_where(Expr::col("version").eq(version))
            .take();
        let mut conn = target.writer(TIMEOUT).await?;
        if conn.execute(&update).await? == 0 {
            let mut insert = Query::insert();
            insert.into_table(TABLE).columns(["version", "name", "additive", "applied_at"]);
            insert.values([
                version.into(),
                name.as_str().into(),
                false.into(),
                DbTime::default().utc().into(),
            ])?;
            conn.execute(&insert).await?;
        }
        Ok(Self { target, name })
    }

    /// Runs a statement in a transaction of its own. Fails if another copy has taken over.
    pub(super) async fn write(&self, statement: Sql) -> Result<(), DbError> {
        // The row must really change, or Galera would see no conflict with a takeover. The column has no other use.
        let lock = Query::update()
            .table(TABLE)
            .value("usable_from", Expr::cust(format!("COALESCE(usable_from, {UNFINISHED_COPY}) + 1")))
            .and_where(Expr::col("name").eq(self.name.as_str()))
            .take();
        let mut conn = self.target.writer(TIMEOUT).await?;
        conn.begin().await?;
        let result = match conn.execute(&lock).await {
            Ok(0) => Err(DbError::new(ErrorClass::Serialization, "another copy has taken over the target")),
            Ok(_) => conn.execute(statement).await,
            Err(error) => Err(error),
        };
        match result {
            Ok(_) => conn.commit().await,
            Err(error) => {
                conn.abandon(&error).await;
                Err(error)
            }
        }
    }

    /// Makes the target usable.
    pub(super) async fn remove(&self) -> Result<(), DbError> {
        let delete =
            Query::delete().from_table(TABLE).and_where(Expr::col("name").eq(self.name.as_str())).take();
        let delete = (&delete).into_sql(self.target.engine());
        self.write(delete).await
    }
}
