//! The scout reads each batch once, ahead of the frontier and without credit. It drops the messages that do not match the filter,
//! sorts the others by priority, and notes sizes and delays. It runs only with a filter, priorities or a length limit, or once a policy of
//! the topic makes dead letters. It stops at the last stable offset, and does not apply a filter that works on demand.
//!
//! ```text
//!  mark-delete      frontier                        scout            end
//!      | held, ready ... | fresh, dropped or settled | not looked at |
//! ```
//! Its findings are hints. A delivery tests the state, the filter and the expiry of each message again.

use super::{Batch, Core, HeldBy, ReadOf, State, drops::DROPPED_MAX};

/// The messages that one read asks for.
const READ_MESSAGES: u64 = 16_384;

impl<B: Batch> Core<B> {
    pub(super) fn next_to_scout(&self) -> u64 {
        self.offsets.next_unsettled(self.scout.next())
    }

    /// The end of the messages whose transactions are all decided.
    pub(super) fn stable_end(&self) -> u64 {
        self.offsets.end().min(self.undecided.stable())
    }

    /// Whether its findings fill their memory, or the cursor.
    fn scout_is_full(&self) -> bool {
        self.levels.is_full() || !self.offsets.cursor_has_space_for(self.offsets.dropped())
    }

    fn may_scout(&self) -> bool {
        self.offsets.dropped() < DROPPED_MAX / 2 && !self.scout_is_full() && !self.reading.failed()
    }

    /// The class of the messages that the scout has not reached, if that matters to their consumers.
    pub(super) fn why_not_scouted(&self) -> Option<HeldBy> {
        if self.terms.scouts() && self.scout_is_full() {
            return Some(HeldBy::ScoutLimit);
        }
        self.terms.scouts_for_filter().then_some(HeldBy::NotScouted)
    }

    /// Whether deliveries wait for the scout, because its findings decide which message is next.
    pub(super) fn awaits_scout(&mut self) -> bool {
        if !self.terms.scouts() {
            return false;
        }
        let decides = self.terms.priority_max() > 0 || self.terms.drops_oldest();
        let (next, end) = (self.next_to_scout(), self.stable_end());
        let is_behind = self.scout.is_behind(next, end);
        self.scout.is_awaited = decides && is_behind && self.scout.is_near() && self.may_scout();
        self.scout.is_awaited
    }

    pub(super) fn read_for_scout(&mut self) {
        let (from, end) = (self.next_to_scout(), self.stable_end());
        if !self.terms.scouts() || from >= end {
            return;
        }
        let ready = self.offsets.first_ready();
        self.levels.forget_below(ready.unwrap_or(self.offsets.frontier()));
        if self.may_scout() && self.read_aside(ReadOf::Scout, from, READ_MESSAGES.min(end - from)) {
            self.scout.count_read();
        }
    }

    /// Looks at a batch of any read, if it is the scout's next one. Its absent and unwanted messages are marked already.
    pub(super) fn scout_batch(&mut self, batch: &B) {
        let (from, base) = (self.next_to_scout(), batch.base());
        if from < base || from >= batch.end() || self.levels.is_full() {
            return;
        }
        self.offsets.log_ends_at(batch.end());
        self.scout.pass(batch.end());
        let weighs = self.terms.rules().bytes_max.is_some();
        let has_delays = batch.has_delays() && self.terms.is_shared() && self.terms.drops_oldest();
        let once_due = if has_delays { batch.counted_once_due() } else { Vec::new() };
        // A gap in a compacted view may have billions of offsets.
        if (!weighs && once_due.is_empty() && self.terms.priority_max() == 0)
            || batch.absent() == [(base, batch.end())]
        {
            return;
        }
        let mut urgent = Vec::new();
        for offset in self.offsets.unsettled(from, batch.end()).flat_map(|run| run.0..run.1) {
            let at = (offset - base) as u32;
            if once_due.binary_search(&at).is_ok() && batch.deliver_at(at) > self.terms.now() {
                self.sizes.add_undue(offset, batch.deliver_at(at));
            }
            if matches!(self.offsets.state(offset), Some(State::Dropped | State::Gone)) {
                continue;
            }
            let level = batch.priority(at).min(self.terms.priority_max());
            urgent.extend((level > 0).then_some((offset, level)));
            if weighs {
                self.sizes.add(offset, batch.message_bytes(at));
            }
        }
        self.levels.add(&urgent);
    }
}
