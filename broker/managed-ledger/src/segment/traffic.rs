//! Counts the work that a segment does for all protocols, for load balancing.

use std::sync::atomic::{AtomicU64, Ordering};

use super::ManagedLedger;

/// The batches and payload bytes that were published to a segment and read from it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Traffic {
    pub batches_in: u64,
    pub batches_out: u64,
    pub bytes_in: u64,
    pub bytes_out: u64,
}

#[derive(Debug, Default)]
pub(super) struct TrafficCounters {
    batches_in: AtomicU64,
    batches_out: AtomicU64,
    bytes_in: AtomicU64,
    bytes_out: AtomicU64,
}

impl TrafficCounters {
    pub(super) fn note_batch(&self, bytes: u64) {
        self.batches_in.fetch_add(1, Ordering::Relaxed);
        self.bytes_in.fetch_add(bytes, Ordering::Relaxed);
    }

    pub(super) fn note_read(&self, batches: u64, bytes: u64) {
        self.batches_out.fetch_add(batches, Ordering::Relaxed);
        self.bytes_out.fetch_add(bytes, Ordering::Relaxed);
    }
}

impl ManagedLedger {
    /// The traffic since the last call, or since the segment was loaded.
    #[must_use]
    pub fn take_traffic(&self) -> Traffic {
        let counters = &self.shared.traffic;
        Traffic {
            batches_in: counters.batches_in.swap(0, Ordering::Relaxed),
            batches_out: counters.batches_out.swap(0, Ordering::Relaxed),
            bytes_in: counters.bytes_in.swap(0, Ordering::Relaxed),
            bytes_out: counters.bytes_out.swap(0, Ordering::Relaxed),
        }
    }
}
