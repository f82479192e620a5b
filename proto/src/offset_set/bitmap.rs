//! The leaf for many short runs: one bit for each offset. All positions count from the leaf's key.

/// A bitmap covers at most this many offsets.
pub(super) const BITS_MAX: u64 = 2_048;

/// The bits beyond its words are zero.
#[derive(Clone, Debug)]
pub(super) struct Bitmap {
    words: Box<[u64]>,
}

impl Bitmap {
    /// The bitmap of ascending runs, counted from the offset `first`.
    pub(super) fn of(first: u64, runs: &[(u64, u64)]) -> Self {
        let bits = runs.last().map_or(0, |run| run.1 - first);
        let mut bitmap = Self { words: vec![0; bits.div_ceil(64) as usize].into() };
        runs.iter().for_each(|run| bitmap.fill(run.0 - first, run.1 - first, true));
        bitmap
    }

    pub(super) fn bytes(&self) -> usize {
        size_of_val(&*self.words)
    }

    fn bits(&self) -> u64 {
        self.words.len() as u64 * 64
    }

    /// Sets or clears `[start, end)`.
    pub(super) fn fill(&mut self, start: u64, end: u64, sets: bool) {
        if sets && end > self.bits() {
            let mut words = vec![0; end.div_ceil(64) as usize];
            words[..self.words.len()].copy_from_slice(&self.words);
            self.words = words.into();
        }
        for (at, mask) in masks(start, end.min(self.bits())) {
            self.words[at] = if sets { self.words[at] | mask } else { self.words[at] & !mask };
        }
    }

    /// The number of bits in `[start, end)` that are set.
    pub(super) fn count(&self, start: u64, end: u64) -> u64 {
        let masks = masks(start, end.min(self.bits()));
        masks.map(|(at, mask)| u64::from((self.words[at] & mask).count_ones())).sum()
    }

    /// The 64 bits from `start` on.
    pub(super) fn word(&self, start: u64) -> u64 {
        let word = |at: u64| u128::from(self.words.get(at as usize).copied().unwrap_or(0));
        (((word(start / 64 + 1) << 64) | word(start / 64)) >> (start % 64)) as u64
    }

    pub(super) fn runs(&self) -> usize {
        self.runs_around(0, self.bits())
    }

    /// The number of runs that begin in the words of the bits from `start` to `end`, both included. A change of `[start, end)`
    /// changes no other beginning.
    pub(super) fn runs_around(&self, start: u64, end: u64) -> usize {
        let words = start / 64..(end / 64 + 1).min(self.words.len() as u64);
        words.map(|at| self.run_starts(at as usize).count_ones() as usize).sum()
    }

    /// The bits of a word at which a run begins.
    fn run_starts(&self, at: usize) -> u64 {
        let carry = if at == 0 { 0 } else { self.words[at - 1] >> 63 };
        self.words[at] & !((self.words[at] << 1) | carry)
    }

    /// The first run that ends after `from`, clipped to begin there.
    #[inline]
    pub(super) fn next_run(&self, from: u64) -> Option<(u64, u64)> {
        let start = self.next_unlike(from, 0)?;
        Some((start, self.next_unlike(start, u64::MAX).unwrap_or(self.bits())))
    }

    pub(super) fn last_run(&self) -> Option<(u64, u64)> {
        let at = (0..self.words.len()).rfind(|at| self.run_starts(*at) != 0)?;
        self.next_run(at as u64 * 64 + u64::from(self.run_starts(at).ilog2()))
    }

    /// The first bit at or after `from` that differs from those of `skipped`, which are all the same.
    #[inline]
    fn next_unlike(&self, from: u64, skipped: u64) -> Option<u64> {
        let mut at = usize::try_from(from / 64).ok()?;
        let mut word = (*self.words.get(at)? ^ skipped) & (u64::MAX << (from % 64));
        while word == 0 {
            at += 1;
            word = *self.words.get(at)? ^ skipped;
        }
        Some(at as u64 * 64 + u64::from(word.trailing_zeros()))
    }
}

/// The words that `[start, end)` touches, each with its bits in that range.
fn masks(start: u64, end: u64) -> impl Iterator<Item = (usize, u64)> {
    (start / 64..end.div_ceil(64)).map(move |at| {
        let (below, above) = (start.saturating_sub(at * 64), (at * 64 + 64).saturating_sub(end));
        (at as usize, (u64::MAX << below) & (u64::MAX >> above))
    })
}
