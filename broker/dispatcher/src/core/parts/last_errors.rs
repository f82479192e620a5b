//! The errors of the latest failed attempts. They only serve inspection, and are not stored.

use std::collections::VecDeque;

/// The runs of messages whose error is kept.
const RUNS_MAX: usize = 100;
/// The memory of a run with an error of the longest length.
const RUN_BYTES: usize = 304;
/// These count as part of an idle dispatcher, so that an occasional failure changes no charge.
const RUNS_UNCHARGED: usize = 4;

/// Half-open runs with their errors, the newest first.
#[derive(Debug, Default)]
pub(crate) struct LastErrors(VecDeque<(u64, u64, Box<str>)>);

impl LastErrors {
    /// A failure without a reason also replaces an earlier error.
    pub(crate) fn note(&mut self, start: u64, end: u64, error: &str) {
        if !error.is_empty() || self.0.iter().any(|run| run.0 < end && start < run.1) {
            self.0.truncate(RUNS_MAX - 1);
            self.0.push_front((start, end, error.into()));
        }
    }

    /// Forgets the oldest runs while they lie below this offset, and frees the list with the last one.
    pub(crate) fn forget_below(&mut self, offset: u64) {
        while self.0.back().is_some_and(|run| run.1 <= offset) {
            self.0.pop_back();
            if self.0.is_empty() {
                self.0 = VecDeque::new();
            }
        }
    }

    pub(crate) fn charged_bytes(&self) -> u64 {
        (self.0.capacity().saturating_sub(RUNS_UNCHARGED) * RUN_BYTES) as u64
    }

    /// Empty if none is known.
    pub(crate) fn of(&self, offset: u64) -> &str {
        self.0.iter().find(|run| (run.0..run.1).contains(&offset)).map_or("", |run| &*run.2)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latest_error_counts_and_the_oldest_is_forgotten() {
        let mut errors = LastErrors::default();
        errors.note(0, 2, "first");
        errors.note(1, 2, "second");
        assert_eq!([errors.of(0), errors.of(1), errors.of(2)], ["first", "second", ""]);
        (1..RUNS_MAX).for_each(|_| errors.note(5, 6, "other"));
        assert_eq!([errors.of(0), errors.of(1)], ["", "second"]);
    }

    #[test]
    fn an_earlier_error_is_not_given_for_a_failure_without_a_reason() {
        let mut errors = LastErrors::default();
        errors.note(0, 2, "first");
        errors.note(1, 2, "");
        assert_eq!([errors.of(0), errors.of(1)], ["first", ""]);
    }
}
