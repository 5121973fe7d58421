//! Limits how many requests run at the same time.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::config::ServerLimits;

/// `Retry-After` for rejected requests, in seconds.
pub(crate) const RETRY_AFTER: u16 = 1;

/// Limits the number of concurrent requests, the length of the wait queue and the time spent waiting.
#[derive(Debug)]
pub(crate) struct Admission {
    slots: Arc<Semaphore>,
    slot_count: u32,
    waiting: AtomicUsize,
    queue_max: usize,
    wait_max: Duration,
}

/// Why the overloaded server rejected a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub(crate) enum Rejection {
    /// The queue is full.
    QueueFull,
    /// The request waited too long.
    QueueWait,
}

impl Admission {
    pub(crate) fn new(limits: &ServerLimits) -> Self {
        let slot_count = u32::try_from(limits.in_flight.clamp(1, 65_536)).unwrap_or(1);
        Self {
            slots: Arc::new(Semaphore::new(slot_count as usize)),
            slot_count,
            waiting: AtomicUsize::new(0),
            queue_max: limits.queued,
            wait_max: limits.queue_wait,
        }
    }

    /// Creates an admission that one kind of request passes first. It has a quarter of the slots, and a queue of the
    /// same length.
    pub(crate) fn quarter(&self) -> Self {
        let (in_flight, queued) = (self.slot_count as usize / 4, self.queue_max);
        Self::new(&ServerLimits { in_flight, queued, queue_wait: self.wait_max, ..ServerLimits::default() })
    }

    /// Waits until the request may run. It counts as running until the returned value is dropped.
    pub(crate) async fn acquire(&self) -> Result<OwnedSemaphorePermit, Rejection> {
        if let Ok(slot) = Arc::clone(&self.slots).try_acquire_owned() {
            return Ok(slot);
        }
        let _waiting = QueuePlace::new(&self.waiting, self.queue_max)?;
        match tokio::time::timeout(self.wait_max, Arc::clone(&self.slots).acquire_owned()).await {
            Ok(Ok(slot)) => Ok(slot),
            Ok(Err(_)) | Err(_) => Err(Rejection::QueueWait),
        }
    }

    /// Waits until no request is running.
    pub(crate) async fn wait_until_idle(&self) {
        // This cannot fail, because the semaphore is never closed.
        drop(self.slots.acquire_many(self.slot_count).await);
    }
}

/// Counts one request as waiting in the admission queue, until this value is dropped.
struct QueuePlace<'a>(&'a AtomicUsize);

impl<'a> QueuePlace<'a> {
    fn new(waiting: &'a AtomicUsize, queue_max: usize) -> Result<Self, Rejection> {
        let place = Self(waiting);
        if waiting.fetch_add(1, Ordering::Relaxed) >= queue_max {
            Err(Rejection::QueueFull)
        } else {
            Ok(place)
        }
    }
}

impl Drop for QueuePlace<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn some_work_some_wait_the_rest_is_turned_away() {
        let limits = ServerLimits { in_flight: 1, queued: 1, ..ServerLimits::default() };
        let admission = Admission::new(&limits);
        let running = admission.acquire().await.unwrap();
        let (waited, refused) = tokio::join!(admission.acquire(), admission.acquire());
        assert_eq!(waited.unwrap_err(), Rejection::QueueWait);
        assert_eq!(refused.unwrap_err(), Rejection::QueueFull);
        let (waited, ()) = tokio::join!(admission.acquire(), async { drop(running) });
        assert!(waited.is_ok());
        drop(waited);
        admission.wait_until_idle().await;
    }
}
