//! A terminated segment refuses every new batch. It still answers repeats, and writes markers, cursors and a standby's copies (DD7).

use std::sync::atomic::Ordering;

use super::{ManagedLedger, Shared};

impl Shared {
    pub(super) fn is_terminated(&self) -> bool {
        self.is_terminated.load(Ordering::Acquire)
    }
}

impl ManagedLedger {
    #[must_use]
    pub fn is_terminated(&self) -> bool {
        self.shared.is_terminated()
    }

    /// From now on the log ends at most at [`Self::accepted_end`]. Not stored: the caller repeats it after each load, before the
    /// segment is served.
    pub fn terminate(&self) {
        self.shared.is_terminated.store(true, Ordering::Release);
    }
}
