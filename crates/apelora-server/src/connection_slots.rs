//! Limits the number of connections. If all are in use, the oldest idle one is closed.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

/// A fixed number of connection slots. When the last one is taken, an idle connection is closed.
#[derive(Debug)]
pub(crate) struct ConnectionSlots {
    free: Arc<Semaphore>,
    taken: Mutex<BTreeMap<u64, OpenConnection>>,
}

#[derive(Debug)]
struct OpenConnection {
    peer: IpAddr,
    /// When the connection became idle. `None` while it serves a request or is being closed.
    idle_since: Option<Instant>,
    close: Arc<Notify>,
}

/// The slot of one connection. Dropping it frees the slot.
#[derive(Debug)]
pub(crate) struct ConnectionSlot {
    slots: Arc<ConnectionSlots>,
    number: u64,
    close: Arc<Notify>,
    _permit: Option<OwnedSemaphorePermit>,
}

impl ConnectionSlots {
    /// Creates `count` slots.
    pub(crate) fn new(count: usize) -> Arc<Self> {
        Arc::new(Self { free: Arc::new(Semaphore::new(count)), taken: Mutex::default() })
    }

    /// Waits until a slot is free. This cannot fail, because the semaphore is never closed.
    pub(crate) async fn free(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.free).acquire_owned().await.ok()
    }

    /// Takes a free slot for a new connection.
    pub(crate) fn take(
        self: &Arc<Self>,
        permit: Option<OwnedSemaphorePermit>,
        peer: IpAddr,
    ) -> ConnectionSlot {
        let close = Arc::new(Notify::new());
        let mut taken = self.taken();
        let number = taken.last_key_value().map_or(0, |(last, _)| last + 1);
        // Make room first, so that the new connection is not the one to be closed.
        self.make_room(&mut taken);
        taken.insert(
            number,
            OpenConnection { peer, idle_since: Some(Instant::now()), close: Arc::clone(&close) },
        );
        drop(taken);
        ConnectionSlot { slots: Arc::clone(self), number, close, _permit: permit }
    }

    fn taken(&self) -> MutexGuard<'_, BTreeMap<u64, OpenConnection>> {
        self.taken.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Closes an idle connection if no slot is free.
    ///
    /// It picks the client address with the most connections, and closes that client's oldest idle
    /// connection.
    fn make_room(&self, taken: &mut BTreeMap<u64, OpenConnection>) {
        if self.free.available_permits() > 0 {
            return;
        }
        let mut per_address = BTreeMap::<_, usize>::new();
        for connection in taken.values() {
            *per_address.entry(connection.peer).or_default() += 1;
        }
        let idle = taken.values_mut().filter(|connection| connection.idle_since.is_some());
        let oldest = idle.min_by_key(|connection| {
            (std::cmp::Reverse(per_address.get(&connection.peer).copied()), connection.idle_since)
        });
        if let Some(connection) = oldest {
            connection.idle_since = None;
            connection.close.notify_one();
        }
    }
}

impl ConnectionSlot {
    /// Marks the connection as busy.
    pub(crate) fn request_began(&self) {
        if let Some(connection) = self.slots.taken().get_mut(&self.number) {
            connection.idle_since = None;
        }
    }

    /// Marks the connection as idle.
    pub(crate) fn request_ended(&self) {
        let mut taken = self.slots.taken();
        if let Some(connection) = taken.get_mut(&self.number) {
            connection.idle_since = Some(Instant::now());
        }
        self.slots.make_room(&mut taken);
    }

    /// Completes when this connection must close to make room for others.
    pub(crate) async fn evicted(&self) {
        self.close.notified().await;
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        self.slots.taken().remove(&self.number);
    }
}
