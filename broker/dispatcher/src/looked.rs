//! Counts the cost of an event for tests: the number of runs and consumers visited.

#[cfg(test)]
thread_local! {
    static LOOKED: std::cell::Cell<u64> = const { std::cell::Cell::new(0) };
}

/// Counts one more run or consumer as examined.
#[inline]
pub(super) fn look() {
    #[cfg(test)]
    LOOKED.with(|looked| looked.set(looked.get() + 1));
}

/// The number of runs and consumers that this work visits.
#[cfg(test)]
pub(super) fn looked_at(work: impl FnOnce()) -> u64 {
    let before = LOOKED.with(std::cell::Cell::get);
    work();
    LOOKED.with(std::cell::Cell::get) - before
}
