//! Keeps long reads from taking the connections and the processors that short work needs.
//!
//! A *list* may sort or return many rows. A *scan* is one step of a search that no index narrows down. Both wait for
//! their turn before they take a connection, in the order of arrival.

use std::ops::{Deref, DerefMut};
use std::time::Duration;

use tokio::sync::{Semaphore, SemaphorePermit};

use crate::Store;
use crate::engine::{Conn, DbError, ErrorClass};

/// The turns of one store.
#[derive(Debug)]
pub(crate) struct Turns {
    /// For two thirds of the connections. A scan needs one of these too.
    lists: Semaphore,
    /// For half of the lists' connections, and at most half of the processors.
    scans: Semaphore,
    max_wait: Duration,
}

impl Turns {
    pub(crate) fn new(connections: u32, max_wait: Duration) -> Self {
        let lists = (connections as usize * 2 / 3).max(1);
        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        let scans = (lists.min(processors) / 2).max(1);
        Self { lists: Semaphore::new(lists), scans: Semaphore::new(scans), max_wait }
    }

    async fn take<'a>(&self, turns: &'a Semaphore) -> Result<SemaphorePermit<'a>, DbError> {
        let turn = tokio::time::timeout(self.max_wait, turns.acquire()).await.ok().and_then(Result::ok);
        turn.ok_or_else(|| DbError::new(ErrorClass::Unavailable, "too many long reads are waiting"))
    }
}

/// A connection, with the turns that it was taken in.
pub(crate) struct LongRead<'a> {
    conn: Conn,
    _turns: (SemaphorePermit<'a>, Option<SemaphorePermit<'a>>),
}

impl LongRead<'_> {
    /// Ends a snapshot.
    pub(crate) async fn rollback(self) {
        self.conn.rollback().await;
    }
}

impl Deref for LongRead<'_> {
    type Target = Conn;

    fn deref(&self) -> &Conn {
        &self.conn
    }
}

impl DerefMut for LongRead<'_> {
    fn deref_mut(&mut self) -> &mut Conn {
        &mut self.conn
    }
}

impl Store {
    pub(crate) async fn list_reader(&self) -> Result<LongRead<'_>, DbError> {
        self.long_read(None).await
    }

    pub(crate) async fn scan_reader(&self) -> Result<LongRead<'_>, DbError> {
        let turns = self.turns();
        self.long_read(Some(turns.take(&turns.scans).await?)).await
    }

    async fn long_read<'a>(&'a self, scan: Option<SemaphorePermit<'a>>) -> Result<LongRead<'a>, DbError> {
        let turns = self.turns();
        let list = turns.take(&turns.lists).await?;
        Ok(LongRead { conn: self.reader().await?, _turns: (list, scan) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{DatabaseUrl, NodeColumn, NodeKey, StoreConfig};

    #[tokio::test]
    async fn scans_leave_room_for_lists_and_lists_for_short_reads() {
        let dir = tempfile::tempdir().unwrap();
        let url = DatabaseUrl::parse(&format!("sqlite://{}", dir.path().join("a.db").display())).unwrap();
        let config = StoreConfig { acquire_timeout: Duration::from_millis(300), ..StoreConfig::new(url) };
        let store = Store::connect(&config).await.unwrap();
        let mut running = Vec::new();
        while let Ok(scan) = store.scan_reader().await {
            running.push(scan);
        }
        let scans = running.len();
        while let Ok(list) = store.list_reader().await {
            running.push(list);
        }
        assert!((1..=2).contains(&scans) && running.len() == 4, "{scans} of {}", running.len());
        assert_eq!(store.node(&NodeKey::Name("n".to_owned()), &[NodeColumn::Id]).await.unwrap(), None);
    }
}
