//! The pool for the records of Fetch responses. A buffer counts as a delivery until it is written, but no tenant is charged for the
//! pool's free pages. So the pool rests during the alarm, and gives three quarters of them back when its last buffer returns.

use geminga_core::config::{MemoryAlarm, MemoryParts};
use geminga_runtime::disk::Buffers;

pub(crate) struct FetchBuffers {
    pool: Buffers,
    alarm: MemoryAlarm,
}

impl FetchBuffers {
    pub(crate) fn new(parts: &MemoryParts) -> Self {
        Self { pool: Buffers::new(parts.deliveries_bytes as usize), alarm: parts.alarm.clone() }
    }

    /// None during the alarm.
    pub(super) fn pool(&self) -> Option<&Buffers> {
        (!self.alarm.is_raised()).then_some(&self.pool)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fetches_that_overlap_do_not_keep_the_free_pages_during_the_alarm() {
        let parts = MemoryParts { deliveries_bytes: 1 << 20, ..MemoryParts::default() };
        let buffers = FetchBuffers::new(&parts);
        let take = |bytes: usize| buffers.pool().map(|pool| pool.take(bytes));
        let unwritten = take(64 << 10);
        take(960 << 10).expect("no alarm").fill(7);

        parts.alarm.set(true);
        let next = take(64 << 10);
        drop(unwritten);
        parts.alarm.set(false);
        let again = take(896 << 10).expect("no alarm");
        assert_eq!(again.iter().rposition(|byte| *byte == 7), Some((256 << 10) - 1));
        assert!(next.is_none());
    }
}
