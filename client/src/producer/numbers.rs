//! A producer's stream numbers. Servers refuse a number that is below an earlier one (DD5).
//!
//! A session counts from 1. A name outlives processes and machines, so its streams are numbered by wall time. If this clock is
//! behind the previous machine's, the server refuses the first stream and reports the last number, and the producer continues above
//! it.

use geminga_runtime::clock::{Clock, SystemClock};
use parking_lot::Mutex;

/// The gap that a producer leaves above the last stream number, so that any opens still in flight from a former producer stay below
/// it.
const APART: u64 = 1 << 20;

/// The numbers of one producer on all segments.
#[derive(Debug)]
pub(super) struct Numbers(Mutex<State>);

#[derive(Debug)]
struct State {
    first: u64,
    /// A stream was opened: from then on a higher number is that of a newer producer.
    opened: bool,
}

impl Numbers {
    pub(super) fn new(named: bool) -> Self {
        let first = if named { SystemClock.now().0.saturating_mul(1_000) } else { 1 };
        Self(Mutex::new(State { first, opened: false }))
    }

    /// The number of the first stream on a segment.
    pub(super) fn first(&self) -> u64 {
        self.0.lock().first
    }

    pub(super) fn on_opened(&self) {
        self.0.lock().opened = true;
    }

    /// Handles the refusal of a segment's first stream because a stream numbered `last` existed. Returns the number to try next;
    /// none if that stream is newer than this producer.
    pub(super) fn above(&self, last: u64) -> Option<u64> {
        let mut state = self.0.lock();
        if last >= state.first {
            if state.opened {
                return None;
            }
            state.first = last.checked_add(APART)?;
        }
        Some(state.first)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_producer_begins_above_the_streams_before_and_gives_way_to_those_behind() {
        let numbers = Numbers::new(true);
        let last = numbers.first() + 7;
        let next = numbers.above(last).expect("the clock is behind");
        assert!(next > last + 1_000, "whatever the former one still opens is below");
        assert_eq!(numbers.above(last + 3), Some(next), "on every segment");
        numbers.on_opened();
        assert_eq!(numbers.above(last), Some(next));
        assert_eq!(numbers.above(next), None, "a newer producer");
        assert_eq!(Numbers::new(true).above(u64::MAX), None);
    }
}
