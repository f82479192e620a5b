//! The catch-up cache keeps everything that was fetched from bookies or objects until its reader has passed it, and decides when to
//! read ahead. The batches of one fetch are a *run*. Readers have no identity: a read shows where one of them is.
//!
//! ```text
//! | passed | passed | needed   | needed | being fetched
//!                        ^ a reader
//! ```
//! Passed runs serve other readers and redeliveries for a short time, and are evicted first.

#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, ops::Range, sync::Arc, time::Duration};

use geminga_proto::ids::{LedgerId, Offset};
use geminga_runtime::watch;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::{Collected, scaled, size};
use crate::types::StoredBatch;

/// After this time without a read, a needed run counts as passed, and a passed run expires.
const KEPT: Duration = Duration::from_secs(10);
/// The most memory ahead of one reader, in bytes.
const WINDOW_BYTES_MAX: u64 = 4 << 20;
/// The window is this part of what was fetched in sequence, so a reader that stops wastes no more than that.
const WINDOW_PART: u64 = 16;
/// The most runs ahead of its reader that one read looks at.
const RUNS_AHEAD_MAX: usize = 8;

/// Identifies a sequence of batches: a segment's log, or one ledger of its compacted view.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LogKey {
    /// Unique for each load of a segment.
    pub(crate) segment: u64,
    pub(crate) compacted: Option<LedgerId>,
}

type Key = (LogKey, Offset);

/// The runs of all segments.
#[derive(Debug)]
pub(crate) struct CatchUpCache {
    bytes_max: u64,
    contents: Mutex<Contents>,
}

#[derive(Debug, Default)]
struct Contents {
    /// By their first offset. They do not overlap.
    runs: BTreeMap<Key, Run>,
    needed: Queue,
    passed: Queue,
    turns: u64,
    fetches: BTreeMap<Key, Fetch>,
    /// The expected size of all reads ahead that are in flight.
    fetching_bytes: u64,
}

/// Runs by their last use.
#[derive(Debug, Default)]
struct Queue {
    runs: BTreeMap<u64, (Key, Instant)>,
    bytes: u64,
}

/// All batches between two offsets. In a compacted view they may have gaps.
#[derive(Debug)]
struct Run {
    end: Offset,
    batches: Vec<Arc<StoredBatch>>,
    bytes: u64,
    /// The bytes that were fetched in sequence, up to its end.
    sequential_bytes: u64,
    /// A read ahead has begun at its end. If that fails, the reader meets the error itself.
    is_continued: bool,
    is_needed: bool,
    /// Its key in the queue.
    turn: u64,
}

#[derive(Debug)]
struct Fetch {
    expected_end: Offset,
    /// Closes when the fetch has ended.
    ended: watch::Receiver<()>,
}

/// The action after a cache miss.
pub(crate) enum Begun {
    Fetch(Fetching),
    /// Another fetch brings the offset. The caller looks again when the channel closes.
    Wait(watch::Receiver<()>),
}

/// A fetch that others may wait for. If it is dropped, they fetch for themselves.
pub(crate) struct Fetching {
    cache: Arc<CatchUpCache>,
    key: Key,
    /// The batches from here on are in the cache, or on their way.
    pub(crate) limit: Offset,
    reserved_bytes: u64,
    /// None if an earlier fetch from the same offset is still in flight.
    ended: Option<watch::Sender<()>>,
}

/// A fetch for the caller to run in the background.
pub(crate) struct ReadAhead {
    pub(crate) fetching: Fetching,
    pub(crate) offsets: Range<Offset>,
    pub(crate) bytes: usize,
}

impl CatchUpCache {
    pub(crate) fn new(bytes_max: u64) -> Self {
        Self { bytes_max, contents: Mutex::default() }
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.contents.lock().bytes()
    }

    /// Adds cached batches to the read, up to the first one that is missing.
    pub(crate) fn read(&self, log: LogKey, collected: &mut Collected) {
        let contents = self.contents.lock();
        while !collected.quota.is_used_up()
            && let Some((_, run)) = contents.holding(log, collected.quota.next)
            && collected.extend(&run.batches)
        {
            collected.quota.next = collected.quota.next.max(run.end);
        }
    }

    /// Handles a miss at the start of `expected`, the offsets that a fetch would probably bring.
    pub(crate) fn begin(
        self: &Arc<Self>,
        log: LogKey,
        expected: Range<Offset>,
        may_wait: bool,
    ) -> Begun {
        let (mut contents, from) = (self.contents.lock(), expected.start);
        if may_wait && contents.holding(log, from).is_some() {
            return Begun::Wait(watch::channel(()).1); // it has arrived since the miss
        }
        match contents.fetch_of(log, from).filter(|_| may_wait) {
            Some(fetch) => Begun::Wait(fetch.ended.clone()),
            None => Begun::Fetch(self.fetching(&mut contents, log, expected, 0)),
        }
    }

    fn fetching(
        self: &Arc<Self>,
        contents: &mut Contents,
        log: LogKey,
        expected: Range<Offset>,
        reserved_bytes: u64,
    ) -> Fetching {
        let key = (log, expected.start);
        let limit = next_start(&contents.runs, key).min(next_start(&contents.fetches, key));
        let ended = (!contents.fetches.contains_key(&key)).then(|| {
            let (sender, ended) = watch::channel(());
            contents.fetches.insert(key, Fetch { expected_end: expected.end.min(limit), ended });
            sender
        });
        contents.fetching_bytes += reserved_bytes;
        Fetching { cache: Arc::clone(self), key, limit, reserved_bytes, ended }
    }

    /// Notes a read that began at `from`. Returns a fetch if too little is cached ahead of its reader, and below `end`.
    pub(crate) fn note_read(
        self: &Arc<Self>,
        log: LogKey,
        from: Offset,
        read: &Collected,
        end: Offset,
    ) -> Option<ReadAhead> {
        let (contents, now) = (&mut *self.contents.lock(), Instant::now());
        // A reader with little credit comes back for the rest of a batch.
        let (next, reached) = (read.quota.next, read.quota.next.min(read.quota.until));
        let before = contents.holding(log, Offset(from.0.saturating_sub(1)));
        let mut at = before.map_or(from, |(key, _)| key.1);
        // Half of the cache is for needed runs, and is divided among their readers.
        let needed_max = self.bytes_max / 2;
        let window_max = WINDOW_BYTES_MAX.min(needed_max / (contents.needed.runs.len() as u64 + 1));
        let (mut last, mut window, mut ahead, mut runs_ahead) = (None, 0, 0, 0);
        while let Some((key, run)) = contents.holding(log, at) {
            if key.1 < next {
                window = window_max.min(run.sequential_bytes / WINDOW_PART);
            } else {
                runs_ahead += 1;
            }
            let unread = run.end.0.saturating_sub(next.max(key.1).0);
            ahead += scaled(run.bytes, unread, run.end.0 - key.1.0);
            (last, at) = (Some(key), run.end);
            contents.enqueue(key, at > reached, now);
            if ahead > window / 2 || runs_ahead == RUNS_AHEAD_MAX {
                return None;
            }
        }
        let (key, bytes) = (last?, window - ahead);
        let taken: u64 = read.batches.iter().map(|batch| size(batch)).sum();
        // A smaller window would cut the reader's next read short.
        let is_useful = window >= taken.min(window_max) && at < end;
        let fits = contents.needed.bytes + contents.fetching_bytes + bytes <= needed_max;
        if !is_useful || !fits || contents.fetch_of(log, at).is_some() {
            return None;
        }
        let run = contents.runs.get_mut(&key).filter(|run| !run.is_continued)?;
        let count = run.batches.len() as u64;
        let batches = Some(scaled(count, bytes, run.bytes)).filter(|batches| *batches > 0)?;
        let offsets = at..at.advance(scaled(at.0 - key.1.0, batches, count)).min(end);
        run.is_continued = true;
        let fetching = self.fetching(contents, log, offsets.clone(), bytes);
        Some(ReadAhead { fetching, offsets, bytes: bytes as usize })
    }

    /// Frees the runs that nobody reads any more.
    pub(crate) fn expire(&self) {
        let (mut contents, now) = (self.contents.lock(), Instant::now());
        let expired = |queue: &Queue| queue.oldest().filter(|(_, at)| now - *at >= KEPT);
        while let Some((key, _)) = expired(&contents.passed) {
            contents.remove(key);
        }
        while let Some((key, _)) = expired(&contents.needed) {
            contents.enqueue(key, false, now);
        }
    }

    /// Frees the runs of a segment that is unloaded.
    pub(crate) fn forget(&self, segment: u64) {
        let mut contents = self.contents.lock();
        let first = (LogKey { segment, compacted: None }, Offset(0));
        while let Some((&key, _)) = contents.runs.range(first..).next()
            && key.0.segment == segment
        {
            contents.remove(key);
        }
    }
}

impl Fetching {
    /// Caches the fetched batches, apart from those that other fetches brought meanwhile.
    pub(crate) fn done(self, mut batches: Vec<Arc<StoredBatch>>) {
        let (Some(first), Some(last)) = (batches.first(), batches.last()) else { return };
        let (mut contents, log) = (self.cache.contents.lock(), self.key.0);
        let (mut from, mut sequential_bytes) = (self.key.1.min(first.base_offset), 0);
        while let Some((_, run)) = contents.holding(log, from) {
            from = run.end;
        }
        if let Some((_, before)) = contents.holding(log, Offset(from.0.saturating_sub(1))) {
            sequential_bytes = before.sequential_bytes;
        }
        let (key, end) = ((log, from), last.end().min(next_start(&contents.runs, (log, from))));
        batches.retain(|batch| batch.end() > from && batch.base_offset < end);
        let bytes = batches.iter().map(|batch| size(batch)).sum();
        if from >= end || bytes > self.cache.bytes_max {
            return;
        }
        while contents.bytes() + bytes > self.cache.bytes_max
            && let Some((oldest, _)) = contents.passed.oldest().or(contents.needed.oldest())
        {
            contents.remove(oldest);
        }
        sequential_bytes += bytes;
        let (is_continued, is_needed) = (false, false);
        let run = Run { end, batches, bytes, sequential_bytes, is_continued, is_needed, turn: 0 };
        contents.runs.insert(key, run);
        contents.enqueue(key, true, Instant::now());
    }
}

impl Drop for Fetching {
    fn drop(&mut self) {
        let mut contents = self.cache.contents.lock();
        contents.fetching_bytes -= self.reserved_bytes;
        if self.ended.is_some() {
            contents.fetches.remove(&self.key);
        }
    }
}

impl Contents {
    fn bytes(&self) -> u64 {
        self.needed.bytes + self.passed.bytes
    }

    fn holding(&self, log: LogKey, offset: Offset) -> Option<(Key, &Run)> {
        let (key, run) = self.runs.range(..=(log, offset)).next_back()?;
        (key.0 == log && offset < run.end).then_some((*key, run))
    }

    /// The fetch in flight that probably brings the offset.
    fn fetch_of(&self, log: LogKey, offset: Offset) -> Option<&Fetch> {
        let (key, fetch) = self.fetches.range(..=(log, offset)).next_back()?;
        (key.0 == log && (key.1 == offset || offset < fetch.expected_end)).then_some(fetch)
    }

    /// Moves a run to the end of one of the queues.
    fn enqueue(&mut self, key: Key, is_needed: bool, now: Instant) {
        let Some(run) = self.runs.get_mut(&key) else { return };
        if run.is_needed { &mut self.needed } else { &mut self.passed }.remove(run);
        self.turns += 1;
        (run.is_needed, run.turn) = (is_needed, self.turns);
        let queue = if is_needed { &mut self.needed } else { &mut self.passed };
        queue.runs.insert(run.turn, (key, now));
        queue.bytes += run.bytes;
    }

    fn remove(&mut self, key: Key) {
        if let Some(run) = self.runs.remove(&key) {
            if run.is_needed { &mut self.needed } else { &mut self.passed }.remove(&run);
        }
    }
}

impl Queue {
    fn oldest(&self) -> Option<(Key, Instant)> {
        self.runs.first_key_value().map(|(_, oldest)| *oldest)
    }

    fn remove(&mut self, run: &Run) {
        if self.runs.remove(&run.turn).is_some() {
            self.bytes -= run.bytes;
        }
    }
}

/// The first offset above the key's at which an item of the same log begins.
fn next_start<T>(items: &BTreeMap<Key, T>, (log, offset): Key) -> Offset {
    let next = items.range((log, offset.advance(1))..).next().filter(|(key, _)| key.0 == log);
    next.map_or(Offset(u64::MAX), |(key, _)| key.1)
}
