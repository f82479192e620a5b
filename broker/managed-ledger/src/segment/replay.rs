//! Tracks the offset from which a load would replay the log (DD2), and decides when to write the deduplication state to shorten
//! that replay.

use geminga_ledger::bookie_rpc::EntryRange;
use geminga_proto::ids::{LedgerId, Offset};

/// A load reads the last durable state of deduplication, which ends at `next`, and every data entry from there on. So no
/// ledger that holds offsets from `next` on may be trimmed, nor one before it while the state at `at` cannot be read (C4).
pub(super) struct Replay {
    next: Offset,
    loaded_from: Offset,
    /// None if the state is in the ledger list, or was read when the segment was loaded.
    at: Option<(LedgerId, EntryRange)>,
    /// A state became durable since [`Self::take_written`] was last called.
    written: bool,
    /// Data bytes stored since a state was formed.
    bytes: u64,
    /// The state is to go into the cursor log.
    wanted: bool,
}

impl Replay {
    /// As a load found it: `bytes` were replayed from `next` on.
    pub(super) fn new(next: Offset, bytes: u64) -> Self {
        Self { next, loaded_from: next, at: None, written: false, bytes, wanted: false }
    }

    pub(super) fn next(&self) -> Offset {
        self.next
    }

    /// This owner has seen every batch from here on.
    pub(super) fn loaded_from(&self) -> Offset {
        self.loaded_from
    }

    /// The location from which the state must be read back before any trim.
    pub(super) fn at(&self) -> Option<(LedgerId, EntryRange)> {
        self.at
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Counts stored bytes. Once they reach `bytes_max`, the state is to be written.
    pub(super) fn stored(&mut self, bytes: u64, bytes_max: u64) {
        self.bytes += bytes;
        self.wanted |= self.bytes >= bytes_max;
    }

    pub(super) fn want(&mut self) {
        self.wanted = true;
    }

    pub(super) fn is_wanted(&self) -> bool {
        self.wanted
    }

    /// There is no ledger for the state: the next batch asks for it again.
    pub(super) fn give_up(&mut self) {
        self.wanted = false;
    }

    /// The state is on its way to the log.
    pub(super) fn formed(&mut self) {
        (self.wanted, self.bytes) = (false, 0);
    }

    /// The state is acknowledged in the log.
    pub(super) fn logged(&mut self, next: Offset, at: (LedgerId, EntryRange)) {
        (self.next, self.at, self.written) = (next, Some(at), true);
    }

    /// The state moved into the ledger list, and covers this many bytes.
    pub(super) fn inline(&mut self, next: Offset, bytes: u64) {
        (self.next, self.at, self.written) = (next, None, true);
        self.bytes = self.bytes.saturating_sub(bytes);
    }

    /// Whether a state became durable since the last call.
    pub(super) fn take_written(&mut self) -> bool {
        std::mem::take(&mut self.written)
    }
}
