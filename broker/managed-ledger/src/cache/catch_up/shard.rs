//! The runs, fetches and readers of the segments that share one lock.

use std::{
    collections::BTreeMap,
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use geminga_proto::ids::Offset;
use geminga_runtime::watch;
use tokio::time::Instant;

use super::{super::RunSlice, KEPT, Key, LogKey, Source, ahead::Credit, window::Progress};

/// A needed run moves to the end of its queue at most this often.
const REFRESHED_AFTER: Duration = Duration::from_millis(100);
/// The most runs that one read looks at.
const RUNS_AHEAD_MAX: usize = 256;
/// The most readers without a window. Each peek and redelivery is one.
const NEW_READERS_MAX: usize = 2_048;
/// A reader may skip this many times the offsets of its read, such as acknowledged messages.
const SKIPPED_READS_MAX: u64 = 4;
/// A run of larger batches is never spent: a single one would displace all others, and costs much to fetch again.
const SPENT_BATCH_BYTES_MAX: u64 = 1 << 20;

#[derive(Debug, Default)]
pub(super) struct Contents {
    /// By their first offset. They do not overlap.
    pub(super) runs: BTreeMap<Key, Run>,
    pub(super) fetches: BTreeMap<Key, Fetch>,
    pub(super) queues: Queues,
    /// By the end of their last read, with its time.
    readers: BTreeMap<Key, (Progress, Instant)>,
    /// The number of readers that want a window.
    pub(super) windows: usize,
}

/// The order of eviction.
#[derive(Debug, Default)]
pub(super) struct Queues {
    pub(super) needed: Queue,
    pub(super) passed: Queue,
    pub(super) spent: Queue,
    /// Shared by all shards, so that their oldest runs can be compared.
    turns: Arc<AtomicU64>,
}

/// The queue of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Use {
    /// A reader is in it, or has it in its window.
    Needed,
    Passed,
    /// It is passed, bookies have it, and no known reader of its log is behind it.
    Spent,
}

/// Runs by their last use.
#[derive(Debug, Default)]
pub(super) struct Queue {
    runs: BTreeMap<u64, Key>,
    pub(super) bytes: u64,
}

/// All batches between two offsets. In a compacted view they may have gaps.
#[derive(Debug)]
pub(super) struct Run {
    pub(super) end: Offset,
    pub(super) batches: RunSlice,
    bytes: u64,
    /// A read ahead has begun at its end. If that fails, the reader meets the error itself.
    pub(super) is_continued: bool,
    usage: Use,
    /// Its key in the queue.
    turn: u64,
    used_at: Instant,
}

#[derive(Debug)]
pub(super) struct Fetch {
    pub(super) expected_end: Offset,
    /// Closes when the fetch has ended.
    pub(super) ended: watch::Receiver<()>,
    /// Present for a read ahead.
    pub(super) credit: Option<Credit>,
}

impl Run {
    /// The average memory of a batch; none if the run is all gap.
    pub(super) fn batch_bytes(&self) -> Option<u64> {
        self.bytes.checked_div(self.batches.len() as u64)
    }
}

impl Contents {
    pub(super) fn new(turns: Arc<AtomicU64>) -> Self {
        Self { queues: Queues { turns, ..Queues::default() }, ..Self::default() }
    }

    pub(super) fn holding(&self, log: LogKey, offset: Offset) -> Option<(Key, &Run)> {
        let (key, run) = self.runs.range(..=(log, offset)).next_back()?;
        (key.0 == log && offset < run.end).then_some((*key, run))
    }

    /// The run that holds the offset before this one.
    pub(super) fn before(&self, log: LogKey, offset: Offset) -> Option<(Key, &Run)> {
        self.holding(log, Offset(offset.0.checked_sub(1)?))
    }

    fn start_before(&self, log: LogKey, offset: Offset) -> Offset {
        self.before(log, offset).map_or(offset, |(key, _)| key.1)
    }

    /// The fetch in flight that probably brings the offset.
    pub(super) fn fetch_of(&self, log: LogKey, offset: Offset) -> Option<&Fetch> {
        let (key, fetch) = self.fetches.range(..=(log, offset)).next_back()?;
        (key.0 == log && (key.1 == offset || offset < fetch.expected_end)).then_some(fetch)
    }

    /// The first offset above the key's that is cached or being fetched.
    pub(super) fn limit(&self, key: Key) -> Offset {
        next_start(&self.runs, key).min(next_start(&self.fetches, key))
    }

    /// Notes a fetch, unless there is one from the same offset.
    pub(super) fn register(
        &mut self,
        key: Key,
        expected_end: Offset,
        credit: Option<Credit>,
    ) -> Option<watch::Sender<()>> {
        if self.fetches.contains_key(&key) {
            return None;
        }
        let ((sender, ended), expected_end) =
            (watch::channel(()), expected_end.min(self.limit(key)));
        self.fetches.insert(key, Fetch { expected_end, ended, credit });
        Some(sender)
    }

    /// Caches the batches of a fetch from the key's offset, apart from those that other fetches brought meanwhile.
    pub(super) fn insert(&mut self, (log, from): Key, fetched: &RunSlice) {
        let (Some(first), Some(last)) = (fetched.first(), fetched.last()) else { return };
        let (mut from, until, now) = (from.min(first.base_offset), last.end, Instant::now());
        let mut place = 0_usize;
        while from < until {
            if let Some((_, cached)) = self.holding(log, from) {
                from = cached.end;
                place = place.max(fetched.place_of(from));
                continue;
            }
            let (key, end) = ((log, from), until.min(next_start(&self.runs, (log, from))));
            let count = fetched[place..].partition_point(|batch| batch.base_offset < end);
            let batches = fetched.part(place..place + count);
            let bytes = batches.memory();
            let (is_continued, usage) = (false, Use::Passed);
            let mut run = Run { end, batches, bytes, is_continued, usage, turn: 0, used_at: now };
            self.queues.enqueue(key, &mut run, Use::Needed, now);
            self.runs.insert(key, run);
            (from, place) = (end, place + count);
        }
    }

    /// Removes the readers that a read continues, and returns the position and history of the one that has come furthest. These are
    /// the readers whose last read ended within this one, or else in the cached batches just before it, which were skipped.
    pub(super) fn take_reader(
        &mut self,
        log: LogKey,
        read: Range<Offset>,
    ) -> Option<(Offset, Progress)> {
        let mut keys = (log, read.start)..=(log, read.end);
        if self.readers.range(keys.clone()).next().is_none() {
            let cached = self.start_before(log, self.start_before(log, read.start));
            let near = read.start.0.saturating_sub(SKIPPED_READS_MAX * (read.end.0 - read.start.0));
            keys = (log, cached.max(Offset(near)))..=(log, read.end);
        }
        let taken = std::iter::from_fn(|| {
            let key = *self.readers.range(keys.clone()).next()?.0;
            let (progress, _) = self.readers.remove(&key)?;
            self.windows -= usize::from(progress.wants_window);
            Some((key.1, progress))
        });
        taken.max_by_key(|(_, progress)| progress.distance)
    }

    /// Follows [`Self::take_reader`], which has freed the key.
    pub(super) fn put_reader(&mut self, key: Key, progress: Progress, now: Instant) {
        if self.readers.len() - self.windows >= NEW_READERS_MAX {
            self.readers.retain(|_, (progress, _)| progress.wants_window);
        }
        self.windows += usize::from(progress.wants_window);
        self.readers.insert(key, (progress, now));
    }

    /// Marks the runs that a reader has `passed`, and those that it needs: the one that it is in, and those of its window. Returns
    /// the first missing offset and the free bytes of the window, unless that is full. A first read has no window, and claims no
    /// passed run, because a redelivery does not go on.
    pub(super) fn mark(
        &mut self,
        log: LogKey,
        passed: Range<Offset>,
        window_bytes: Option<u64>,
        source: Source,
        now: Instant,
    ) -> Option<(Offset, u64)> {
        let keys = (log, self.start_before(log, passed.start))..=(log, Offset(u64::MAX));
        let (mut at, mut free, mut runs_ahead) = (passed.end, window_bytes.unwrap_or(0), 0);
        let mut readers = self.readers.range((log, Offset(0))..=(log, Offset(u64::MAX)));
        let hindmost = match readers.next() {
            // An object store charges for a second fetch, and its blocks are in no pool.
            _ if source != Source::Bookies => Offset(0),
            Some((_, (progress, _))) if progress.is_shared => Offset(0),
            Some((key, _)) => key.1,
            None => Offset(u64::MAX),
        };
        for (key, run) in self.runs.range_mut(keys) {
            if key.1 > at {
                break;
            }
            let was_needed = run.usage == Use::Needed;
            let is_needed = run.end > passed.end && (was_needed || window_bytes.is_some());
            let usage = if is_needed {
                Use::Needed
            } else if hindmost < run.end || run.batch_bytes() > Some(SPENT_BATCH_BYTES_MAX) {
                Use::Passed
            } else {
                Use::Spent
            };
            if !(is_needed && was_needed) || now - run.used_at >= REFRESHED_AFTER {
                self.queues.enqueue(*key, run, usage, now);
            }
            if is_needed {
                (at, free, runs_ahead) = (run.end, free.saturating_sub(run.bytes), runs_ahead + 1);
                if free == 0 || runs_ahead == RUNS_AHEAD_MAX {
                    return None;
                }
            }
        }
        Some((at, free))
    }

    pub(super) fn remove(&mut self, key: Key) -> Option<Run> {
        let run = self.runs.remove(&key)?;
        self.queues.remove(&run);
        Some(run)
    }

    pub(super) fn expire(&mut self, now: Instant) {
        for usage in [Use::Spent, Use::Passed] {
            while let Some((_, key)) = self.queues.of(usage).oldest()
                && self.runs.get(&key).is_some_and(|run| now - run.used_at >= KEPT)
            {
                self.remove(key);
            }
        }
        while let Some((_, key)) = self.queues.needed.oldest()
            && let Some(run) = self.runs.get_mut(&key).filter(|run| now - run.used_at >= KEPT)
        {
            self.queues.enqueue(key, run, Use::Passed, now);
        }
    }

    /// Forgets the readers of a segment for whose last read `is_gone` holds.
    pub(super) fn forget_readers(&mut self, segment: u64, is_gone: impl Fn(Instant) -> bool) {
        let gone = self.readers.range(keys_of(segment)).filter(|(_, (_, at))| is_gone(*at));
        let gone: Vec<Key> = gone.map(|(key, _)| *key).collect();
        for key in gone {
            let reader = self.readers.remove(&key);
            self.windows -= usize::from(reader.is_some_and(|(progress, _)| progress.wants_window));
        }
    }

    pub(super) fn forget(&mut self, segment: u64) {
        while let Some((&key, _)) = self.runs.range(keys_of(segment)).next() {
            self.remove(key);
        }
        self.forget_readers(segment, |_| true);
    }
}

impl Queues {
    /// The run to evict next, with its rank among those of all shards: spent, passed, needed, and in each the oldest first.
    pub(super) fn victim(&self) -> Option<(u64, Key)> {
        let needed = || self.needed.oldest().map(|(turn, key)| ((1 << 63) + turn, key));
        let passed = || self.passed.oldest().map(|(turn, key)| ((1 << 62) + turn, key));
        self.spent.oldest().or_else(passed).or_else(needed)
    }

    fn of(&mut self, usage: Use) -> &mut Queue {
        match usage {
            Use::Needed => &mut self.needed,
            Use::Passed => &mut self.passed,
            Use::Spent => &mut self.spent,
        }
    }

    /// Moves a run to the end of one of the queues.
    fn enqueue(&mut self, key: Key, run: &mut Run, usage: Use, now: Instant) {
        self.remove(run);
        run.turn = self.turns.fetch_add(1, Ordering::Relaxed) + 1;
        (run.usage, run.used_at) = (usage, now);
        let queue = self.of(usage);
        queue.runs.insert(run.turn, key);
        queue.bytes += run.bytes;
    }

    fn remove(&mut self, run: &Run) {
        let queue = self.of(run.usage);
        if queue.runs.remove(&run.turn).is_some() {
            queue.bytes -= run.bytes;
        }
    }
}

impl Queue {
    pub(super) fn oldest(&self) -> Option<(u64, Key)> {
        self.runs.first_key_value().map(|(turn, key)| (*turn, *key))
    }
}

fn keys_of(segment: u64) -> Range<Key> {
    let first = |segment| (LogKey { segment, compacted: None }, Offset(0));
    first(segment)..first(segment + 1)
}

/// The first offset above the key's at which an item of the same log begins.
fn next_start<T>(items: &BTreeMap<Key, T>, (log, offset): Key) -> Offset {
    let next = items.range((log, offset.advance(1))..).next().filter(|(key, _)| key.0 == log);
    next.map_or(Offset(u64::MAX), |(key, _)| key.1)
}
