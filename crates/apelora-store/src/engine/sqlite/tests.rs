//! Tests of shared commits, and of statements that leave the caller's thread.

use std::pin::{Pin, pin};
use std::task::Poll;

use futures_util::future::{BoxFuture, poll_fn};
use tempfile::TempDir;

use crate::engine::{Commit, Conn, DbError, ErrorClass, Pools, Sql, open};
use crate::{CellKind, DatabaseUrl, StoreConfig};

/// A value below zero makes the commit fail.
const TABLES: &str = "CREATE TABLE parent (id INTEGER PRIMARY KEY); \
    CREATE TABLE t (a INTEGER UNIQUE, bad INTEGER AS (iif(a < 0, a, NULL)) STORED \
    REFERENCES parent (id) DEFERRABLE INITIALLY DEFERRED)";

async fn open_in(dir: &TempDir) -> Pools {
    let url = format!("sqlite://{}", dir.path().join("a.db").display());
    open(&StoreConfig::new(DatabaseUrl::parse(&url).unwrap())).await.unwrap()
}

async fn database() -> (TempDir, Pools) {
    let dir = tempfile::tempdir().unwrap();
    let pools = open_in(&dir).await;
    pools.writer(None).await.unwrap().run(TABLES).await.unwrap();
    (dir, pools)
}

async fn insert(conn: &mut Conn, a: i64) -> Result<u64, DbError> {
    conn.execute(Sql { text: "INSERT INTO t VALUES (?)".to_owned(), values: vec![a.into()] }).await
}

async fn seen_by(conn: &mut Conn) -> Vec<i64> {
    conn.fetch_ints("t", Sql::plain("SELECT a FROM t ORDER BY a")).await.unwrap()
}

async fn stored(pools: &Pools) -> Vec<i64> {
    seen_by(&mut pools.reader(None).await.unwrap()).await
}

async fn is_pending<F: Future + ?Sized>(mut future: Pin<&mut F>) -> bool {
    poll_fn(|cx| Poll::Ready(future.as_mut().poll(cx).is_pending())).await
}

/// Lets one transaction insert `a` and ask for its commit, while a second waits for the writer. Returns that commit,
/// and the second transaction.
async fn two_writers(
    pools: &Pools,
    a: i64,
    second: Commit,
) -> (BoxFuture<'static, Result<(), DbError>>, Conn) {
    let mut first = pools.writer_for(Commit::Shared, None).await.unwrap();
    let mut second = pools.writer_for(second, None);
    assert!(is_pending(second.as_mut()).await);
    first.begin().await.unwrap();
    insert(&mut first, a).await.unwrap();
    let mut commit = Box::pin(first.commit());
    assert!(is_pending(commit.as_mut()).await);
    let mut second = second.await.unwrap();
    second.begin().await.unwrap();
    (commit, second)
}

#[tokio::test]
async fn a_shared_commit_is_answered_only_when_all_changes_are_stored() {
    let (_dir, pools) = database().await;
    let (mut first, mut second) = two_writers(&pools, 1, Commit::Shared).await;
    insert(&mut second, 2).await.unwrap();
    assert_eq!((seen_by(&mut second).await, stored(&pools).await), (vec![1, 2], vec![]));
    assert!(is_pending(first.as_mut()).await);
    second.commit().await.unwrap();
    assert_eq!(stored(&pools).await, [1, 2]);
    first.await.unwrap();
}

#[tokio::test]
async fn a_transaction_with_its_own_commit_sees_only_stored_changes() {
    for (a, wanted) in [(1, vec![1]), (-1, vec![])] {
        let (_dir, pools) = database().await;
        let (first, mut second) = two_writers(&pools, a, Commit::Own).await;
        assert_eq!(first.await.is_ok(), a > 0);
        assert_eq!(seen_by(&mut second).await, wanted);
        second.rollback().await;
        assert_eq!(stored(&pools).await, wanted);
    }
}

#[tokio::test]
async fn a_failed_commit_fails_for_all_who_share_it() {
    let (_dir, pools) = database().await;
    let (first, mut second) = two_writers(&pools, 1, Commit::Shared).await;
    insert(&mut second, -2).await.unwrap();
    for error in [second.commit().await.unwrap_err(), first.await.unwrap_err()] {
        assert!(error.to_string().contains("FOREIGN KEY"), "{error}");
    }
    insert(&mut pools.writer(None).await.unwrap(), 3).await.unwrap();
    assert_eq!(stored(&pools).await, [3]);
}

#[tokio::test]
async fn those_who_share_a_commit_with_a_cancelled_transaction_are_told_to_repeat() {
    let (_dir, pools) = database().await;
    let (first, mut second) = two_writers(&pools, 1, Commit::Shared).await;
    insert(&mut second, 2).await.unwrap();
    drop(second);
    let error = first.await.unwrap_err();
    assert!(error.proves_rollback() && error.is_transient(), "{error}");
    assert_eq!(seen_by(&mut pools.writer(None).await.unwrap()).await, [0; 0]);
}

#[tokio::test]
async fn a_transaction_that_fails_after_it_has_written_takes_back_only_its_own_changes() {
    for is_refusal in [false, true] {
        let (_dir, pools) = database().await;
        let (first, mut second) = two_writers(&pools, 1, Commit::Shared).await;
        insert(&mut second, 2).await.unwrap();
        if is_refusal {
            second.decline().await.unwrap();
        } else {
            second.rollback().await;
        }
        first.await.unwrap();
        assert_eq!(stored(&pools).await, [1]);
    }
}

#[tokio::test]
async fn no_commit_is_confirmed_after_sqlite_has_rolled_everything_back() {
    let (_dir, pools) = database().await;
    let (first, mut second) = two_writers(&pools, 1, Commit::Shared).await;
    let error = second.execute(Sql::plain("INSERT OR ROLLBACK INTO t VALUES (1)")).await.unwrap_err();
    second.abandon(&error).await;
    assert!(first.await.unwrap_err().proves_rollback());
    assert_eq!(stored(&pools).await, [0; 0]);
}

#[tokio::test]
async fn a_transaction_that_fails_before_it_writes_leaves_the_others_alone() {
    let (_dir, pools) = database().await;
    let (first, mut second) = two_writers(&pools, 1, Commit::Shared).await;
    let error = second.fetch(Sql::plain("SELECT 'soon'"), &[CellKind::Time]).await.unwrap_err();
    second.abandon(&error).await;
    first.await.unwrap();
    assert_eq!(stored(&pools).await, [1]);
}

#[tokio::test]
async fn a_long_queue_of_writers_is_committed_in_parts() {
    let (_dir, pools) = database().await;
    let blocker = pools.writer(None).await.unwrap();
    let mut queue = Vec::new();
    for _ in 0..20 {
        let mut writer = pools.writer_for(Commit::Shared, None);
        assert!(is_pending(writer.as_mut()).await);
        queue.push(writer);
    }
    drop(blocker);
    let mut commits = Vec::new();
    for (a, writer) in (0..).zip(queue) {
        let mut conn = writer.await.unwrap();
        assert_eq!(stored(&pools).await.len(), if a < 16 { 0 } else { 16 });
        conn.begin().await.unwrap();
        insert(&mut conn, a).await.unwrap();
        commits.push(tokio::spawn(conn.commit()));
    }
    for commit in commits {
        commit.await.unwrap().unwrap();
    }
    assert_eq!(stored(&pools).await.len(), 20);
}

#[tokio::test]
async fn a_refusal_holds_only_if_the_changes_that_it_saw_are_stored() {
    for (a, wanted) in [(1, vec![1]), (-1, vec![])] {
        let (_dir, pools) = database().await;
        let (first, mut second) = two_writers(&pools, a, Commit::Shared).await;
        assert!(matches!(insert(&mut second, a).await.unwrap_err().class, ErrorClass::Unique(_)));
        assert_eq!((second.decline().await.is_ok(), first.await.is_ok()), (a > 0, a > 0));
        assert_eq!(stored(&pools).await, wanted);
    }
}

#[tokio::test]
async fn the_file_is_unlocked_although_nobody_waits_for_the_shared_commit() {
    // On a busy machine, the connection's thread can finish the commit before it is abandoned.
    let (dir, _pools) = loop {
        let (dir, pools) = database().await;
        let (first, second) = two_writers(&pools, 1, Commit::Shared).await;
        drop(first);
        if is_pending(pin!(second.commit())).await {
            break (dir, pools);
        }
    };
    let other = open_in(&dir).await;
    insert(&mut other.writer(None).await.unwrap(), 2).await.unwrap();
    assert_eq!(stored(&other).await, [1, 2]);
}

/// The runtime has one thread. If the waiting statement blocked it, the holder could never release the lock.
#[tokio::test]
async fn other_tasks_run_while_a_statement_waits_for_a_lock() {
    let (dir, pools) = database().await;
    let other = open_in(&dir).await;
    for (a, in_transaction) in [(1, true), (2, false)] {
        let (mut holder, mut waiter) = (other.writer(None).await.unwrap(), pools.writer(None).await.unwrap());
        holder.begin().await.unwrap();
        let mut write = pin!(async move {
            if in_transaction {
                waiter.begin().await?;
            }
            insert(&mut waiter, a).await?;
            if in_transaction { waiter.commit().await } else { Ok(()) }
        });
        assert!(is_pending(write.as_mut()).await);
        holder.rollback().await;
        write.await.unwrap();
    }
    assert_eq!(stored(&pools).await, [1, 2]);
}

#[tokio::test]
async fn a_long_query_leaves_the_thread_and_keeps_its_transaction() {
    let (_dir, pools) = database().await;
    let mut conn = pools.writer(None).await.unwrap();
    conn.begin().await.unwrap();
    insert(&mut conn, 1).await.unwrap();
    let long = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 500000) \
                SELECT i FROM n WHERE i IN (1, 500000)";
    for _ in 0..2 {
        let mut rows = conn.fetch(Sql::plain(long), &[CellKind::Int]);
        assert!(is_pending(rows.as_mut()).await);
        assert_eq!(rows.await.unwrap(), [[1.into()], [500_000.into()]]);
    }
    conn.commit().await.unwrap();
    assert_eq!(stored(&pools).await, [1]);
}

#[tokio::test]
async fn a_query_ends_at_its_timeout_and_frees_its_connection() {
    let (_dir, pools) = database().await;
    let endless = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) SELECT max(i) FROM n";
    for _ in 0..=super::READERS {
        let mut conn = pools.reader(Some(std::time::Duration::from_millis(20))).await.unwrap();
        conn.fetch(Sql::plain(endless), &[CellKind::Int]).await.unwrap_err();
    }
    // This waits for every connection.
    pools.close().await;
}
