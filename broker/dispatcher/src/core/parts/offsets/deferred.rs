//! Delayed messages that have no timer of their own (L6). They take a few bytes per run. Each page of offsets has one timer, for
//! its earliest message; when it fires, the page is read again.

use std::collections::{BTreeMap, BTreeSet};

use geminga_proto::offset_set::OffsetSet;

use crate::RangeSet;

/// Offsets that share a timer.
const PAGE_OFFSETS: u64 = 4_096;
/// The estimated memory of a run of offsets, and of a page's timer.
const RUN_BYTES: u64 = 4;
const PAGE_BYTES: u64 = 64;

/// Deferred offsets are below the frontier, have no state, and are not settled. The page of each has a timer, or is waiting to be
/// read.
#[derive(Debug, Default)]
pub(crate) struct Deferred {
    offsets: OffsetSet,
    /// The time at which each page is to be read, and that at which its first message is due.
    pages: BTreeMap<u64, (u64, u64)>,
    /// Index: (time of the read, page).
    timers: BTreeSet<(u64, u64)>,
    /// The parts of pages whose time has come, and that were not read since.
    to_read: RangeSet,
    /// No message in them is due before this time.
    due_from: Option<u64>,
    /// Reads sweep the log from here on, so that no page starves.
    swept: u64,
}

impl Deferred {
    pub(crate) fn offsets(&self) -> &OffsetSet {
        &self.offsets
    }

    /// An estimate of the memory in use.
    pub(crate) fn bytes(&self) -> u64 {
        RUN_BYTES * self.offsets.runs() as u64 + PAGE_BYTES * self.pages.len() as u64
    }

    /// Defers `[start, end)`. The times are as in [`Self::read_at`].
    pub(crate) fn add(&mut self, start: u64, end: u64, times_ms: (u64, u64)) {
        if start < end {
            self.offsets.insert(start, end);
            let pages = start / PAGE_OFFSETS..=(end - 1) / PAGE_OFFSETS;
            pages.for_each(|page| self.read_at(page * PAGE_OFFSETS, times_ms));
        }
    }

    /// Defers `[start, end)`, whose times are unknown, until it is read.
    pub(crate) fn add_unread(&mut self, start: u64, end: u64, now_ms: u64) {
        self.add(start, end, (now_ms, now_ms));
        self.on_time(now_ms);
    }

    pub(super) fn remove(&mut self, start: u64, end: u64) {
        if !self.offsets.is_empty() {
            self.offsets.remove(start, end);
            if self.offsets.is_empty() {
                *self = Self::default();
            }
        }
    }

    /// The page of this offset is to be read at the first time, at the latest, for a message that is due at the second.
    pub(crate) fn read_at(&mut self, offset: u64, (time_ms, due_ms): (u64, u64)) {
        let page = offset / PAGE_OFFSETS;
        let times = self.pages.entry(page).or_insert_with(|| {
            self.timers.insert((time_ms, page));
            (time_ms, due_ms)
        });
        times.1 = times.1.min(due_ms);
        if time_ms < times.0 {
            self.timers.remove(&(times.0, page));
            self.timers.insert((time_ms, page));
            times.0 = time_ms;
        }
    }

    pub(crate) fn next_time(&self) -> Option<u64> {
        self.timers.first().map(|timer| timer.0)
    }

    pub(crate) fn on_time(&mut self, now_ms: u64) {
        while let Some(&(time_ms, page)) = self.timers.first().filter(|timer| timer.0 <= now_ms) {
            self.timers.remove(&(time_ms, page));
            let due_ms = self.pages.remove(&page).map(|times| times.1);
            self.due_from = self.due_from.into_iter().chain(due_ms).min();
            self.to_read.insert(page * PAGE_OFFSETS, (page + 1) * PAGE_OFFSETS);
        }
    }

    /// The runs within `[start, end)` that may be due, and must be read to find out.
    pub(crate) fn unread(&self, start: u64, end: u64) -> impl Iterator<Item = (u64, u64)> + '_ {
        self.to_read.within(start, end).flat_map(|(start, end)| self.offsets.within(start, end))
    }

    /// The first offset that must be read, if the time of any such message has come.
    pub(crate) fn first_overdue(&self, now_ms: u64) -> Option<u64> {
        self.due_from.filter(|due_ms| *due_ms <= now_ms)?;
        self.unread(0, u64::MAX).next().map(|run| run.0)
    }

    /// The first offset whose page waits for its timer, and the time at which the first message of that page is due.
    pub(crate) fn first_waiting(&self) -> Option<(u64, u64)> {
        let first = self.offsets.iter().find_map(|(start, end)| {
            Some(self.to_read.next_outside(start)).filter(|first| *first < end)
        })?;
        Some((first, self.pages.get(&(first / PAGE_OFFSETS)).map_or(0, |times| times.1)))
    }

    /// The offsets for the next read: the lowest, or else the next ones of the sweep.
    pub(crate) fn next_read(&mut self, lowest: bool) -> Option<(u64, u64)> {
        loop {
            if self.to_read.is_empty() {
                self.due_from = None;
            }
            let ahead = self.to_read.within(self.swept, u64::MAX).next().filter(|_| !lowest);
            let (start, end) = ahead.or_else(|| self.to_read.iter().next())?;
            match self.offsets.within(start, end).next() {
                Some((first, _)) => {
                    self.swept = first;
                    return Some((first, end));
                }
                None => self.to_read.remove(start, end),
            }
        }
    }

    /// `[start, end)` was read. Returns its runs that may be due: the caller gives each message a state, or its page a timer.
    pub(crate) fn take_unread(&mut self, start: u64, end: u64) -> Vec<(u64, u64)> {
        let runs: Vec<(u64, u64)> = self.unread(start, end).collect();
        self.to_read.remove(start, end);
        if !runs.is_empty() {
            self.swept = end;
        }
        runs
    }
}
