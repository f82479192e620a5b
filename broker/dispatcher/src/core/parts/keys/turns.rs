//! Takes turns among the consumers that could receive a message that has waited.

use std::collections::{BTreeMap, BTreeSet};

/// Each such consumer, with the first message that it may get. A consumer whose message is not in memory is set aside until that is
/// read or its first message changes, so it is skipped once and not at every step.
#[derive(Debug, Default)]
pub(crate) struct Turns {
    first: BTreeMap<u64, u64>,
    in_line: BTreeSet<u64>,
    /// As (offset, consumer).
    aside: BTreeSet<(u64, u64)>,
}

impl Turns {
    /// Sets the first message that a consumer may get now; none if there is no such message, or the consumer cannot take it.
    pub(crate) fn set(&mut self, consumer: u64, first: Option<u64>) {
        let before = match first {
            Some(first) => self.first.insert(consumer, first),
            None => self.first.remove(&consumer),
        };
        if before == first {
            return;
        }
        if let Some(before) = before
            && !self.in_line.remove(&consumer)
        {
            self.aside.remove(&(before, consumer));
        }
        self.in_line.extend(first.map(|_| consumer));
    }

    /// The next consumer after the one that was served last whose message is below `until`, and that message.
    pub(crate) fn next(&self, served: u64, until: u64) -> Option<(u64, u64)> {
        let in_turn = self.in_line.range(served.saturating_add(1)..).chain(&self.in_line);
        in_turn.map(|consumer| (*consumer, self.first[consumer])).find(|turn| turn.1 < until)
    }

    /// Sets aside a consumer whose message is not in memory.
    pub(crate) fn step_aside(&mut self, consumer: u64) {
        if self.in_line.remove(&consumer) {
            self.aside.insert((self.first[&consumer], consumer));
        }
    }

    /// The message to read after a read that began at `last`. Reads sweep the log, so one read serves many consumers, and a read
    /// that keeps failing does not block the others.
    pub(crate) fn to_read(&self, last: Option<u64>) -> Option<u64> {
        let after = last.and_then(|last| self.aside.range((last + 1, 0)..).next());
        after.or_else(|| self.aside.first()).map(|(offset, _)| *offset)
    }

    /// The messages of `[start, end)` are in memory.
    pub(crate) fn were_read(&mut self, start: u64, end: u64) {
        while let Some(&(offset, consumer)) = self.aside.range((start, 0)..(end, 0)).next() {
            self.aside.remove(&(offset, consumer));
            self.in_line.insert(consumer);
        }
    }
}
