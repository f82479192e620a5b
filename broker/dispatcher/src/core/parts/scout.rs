//! The scout's position in the log.

/// Deliveries wait for this many reads of the scout. If it is further behind, they go on beside it.
const READS_AWAITED_MAX: u32 = 16;

/// Nothing of the scout is stored: a new owner scouts from mark-delete.
#[derive(Debug, Default)]
pub(crate) struct Scout {
    /// Every unsettled message below was looked at.
    next: u64,
    /// The end of the log when the current deliveries began. They wait for no later message, or a fast producer would stall them.
    goal: Option<u64>,
    /// The number of reads since the scout last reached its goal.
    reads: u32,
    /// Deliveries wait for the scout now.
    pub(crate) is_awaited: bool,
}

impl Scout {
    pub(crate) fn next(&self) -> u64 {
        self.next
    }

    pub(crate) fn pass(&mut self, end: u64) {
        self.next = self.next.max(end);
    }

    pub(crate) fn count_read(&mut self) {
        self.reads = self.reads.saturating_add(1);
    }

    /// Whether it is only a few reads behind, as far as is known.
    pub(crate) fn is_near(&self) -> bool {
        self.reads <= READS_AWAITED_MAX
    }

    /// Whether `next` is before the goal. Without a goal, `end` becomes one.
    pub(crate) fn is_behind(&mut self, next: u64, end: u64) -> bool {
        let is_behind = next < *self.goal.get_or_insert(end);
        if !is_behind {
            self.reads = 0;
        }
        is_behind
    }

    /// There is nothing to deliver now, so the next deliveries have a new goal.
    pub(crate) fn end_deliveries(&mut self) {
        self.goal = self.goal.filter(|_| self.is_awaited);
    }
}
