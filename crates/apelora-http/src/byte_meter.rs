//! Counts the received bytes, so that an answer cannot be endless.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The byte counters of one connection. They count plaintext, after TLS decryption.
#[derive(Debug, Default)]
pub(crate) struct Meter {
    received: AtomicU64,
    budget_start: AtomicU64,
    budget_end: AtomicU64,
    exceeded: AtomicBool,
}

impl Meter {
    /// Sets the number of bytes that may be received from now on.
    pub(crate) fn set_budget(&self, bytes: usize) {
        let budget_start = self.received();
        self.budget_start.store(budget_start, Ordering::Relaxed);
        self.budget_end.store(budget_start.saturating_add(bytes as u64), Ordering::Relaxed);
    }

    /// The number of bytes received since the last call of [`Self::set_budget`].
    pub(crate) fn budget_used(&self) -> u64 {
        self.received() - self.budget_start.load(Ordering::Relaxed)
    }

    /// The total number of bytes received.
    pub(crate) fn received(&self) -> u64 {
        self.received.load(Ordering::Relaxed)
    }

    /// Whether the peer sent more than allowed.
    pub(crate) fn exceeded(&self) -> bool {
        self.exceeded.load(Ordering::Relaxed)
    }
}

/// A stream that counts its received bytes. Reading more than allowed is an error.
pub(crate) struct Metered<T> {
    pub(crate) inner: T,
    pub(crate) meter: Arc<Meter>,
}

impl<T: AsyncRead + Unpin> AsyncRead for Metered<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        let read = Pin::new(&mut self.inner).poll_read(cx, buf);
        let count = (buf.filled().len() - before) as u64;
        let received = self.meter.received.fetch_add(count, Ordering::Relaxed) + count;
        if received > self.meter.budget_end.load(Ordering::Relaxed) {
            self.meter.exceeded.store(true, Ordering::Relaxed);
            return Poll::Ready(Err(io::Error::new(io::ErrorKind::FileTooLarge, "the answer is too large")));
        }
        read
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for Metered<T> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}
