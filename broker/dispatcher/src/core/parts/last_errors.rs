//! The errors of the latest failed attempts. They only serve inspection, and are not stored.

use std::collections::VecDeque;

/// The runs of messages whose error is kept.
const RUNS_MAX: usize = 100;

/// Half-open runs with their errors, the newest first.
#[derive(Debug, Default)]
pub(crate) struct LastErrors(VecDeque<(u64, u64, Box<str>)>);

impl LastErrors {
    pub(crate) fn note(&mut self, start: u64, end: u64, error: &str) {
        if !error.is_empty() {
            self.0.truncate(RUNS_MAX - 1);
            self.0.push_front((start, end, error.into()));
        }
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
}
