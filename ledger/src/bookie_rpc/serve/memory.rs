//! Accounts for the bytes of unanswered requests, over all connections.

use std::sync::atomic::{AtomicUsize, Ordering};

use prometheus_client::metrics::gauge::Gauge;
use tokio::sync::Notify;

/// Bytes that requests hold. The limit is soft: a frame that is being read when it is reached is still taken.
#[derive(Debug)]
pub(super) struct InFlight {
    limit: usize,
    held: AtomicUsize,
    capacity: Notify,
    gauge: Gauge,
}

impl InFlight {
    pub(super) fn new(limit: usize, gauge: Gauge) -> Self {
        Self { limit, held: AtomicUsize::new(0), capacity: Notify::new(), gauge }
    }

    pub(super) fn take(&self, bytes: usize) {
        self.held.fetch_add(bytes, Ordering::AcqRel);
        self.gauge.inc_by(bytes as i64);
    }

    pub(super) fn give_back(&self, bytes: usize) {
        let before = self.held.fetch_sub(bytes, Ordering::AcqRel);
        self.gauge.dec_by(bytes as i64);
        if before >= self.limit && before - bytes < self.limit {
            self.capacity.notify_waiters();
        }
    }

    /// Whether the limit is not reached.
    pub(super) fn has_capacity(&self) -> bool {
        self.held.load(Ordering::Acquire) < self.limit
    }

    /// The bytes that are held beyond the limit.
    pub(super) fn excess(&self) -> usize {
        self.held.load(Ordering::Acquire).saturating_sub(self.limit)
    }

    /// Waits while the limit is reached. Cancel-safe.
    pub(super) async fn capacity(&self) {
        loop {
            let mut capacity = std::pin::pin!(self.capacity.notified());
            capacity.as_mut().enable();
            if self.has_capacity() {
                return;
            }
            capacity.await;
        }
    }
}
