//! Reads through the caches: first the tail cache, then the catch-up cache, then bookies or objects.

use std::{
    pin::pin,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use geminga_proto::ids::Offset;
use geminga_runtime::boxed;
use tokio::time::{Instant, sleep, timeout};

use super::{LogRead, View, fetch::Plan, undecodable};
use crate::{
    cache::{Begun, Collected, Fetching, LogKey, Quota, ReadNote, RunSlice, Source, scaled},
    error::ReadError,
    list::Listed,
    types::StoredBatch,
};

/// The number of other fetches that one read waits for. They may fail, or end before its offset.
const WAITS_MAX: u32 = 2;
/// A read that has this many bytes, and half of its limit, sends no further request for the rest.
const LARGE_READ_BYTES: usize = 256 << 10;
/// A read from objects gives its permit back after this time, so that a few requests without an answer do not block all others.
const PERMIT_HELD_MAX: Duration = Duration::from_secs(2);

impl View {
    /// Batches from the one that contains `from` on, all below `end`.
    pub(crate) async fn read(
        self: &Arc<Self>,
        from: Offset,
        end: Offset,
        bytes_max: usize,
        messages_max: usize,
    ) -> Result<Vec<StoredBatch>, ReadError> {
        self.collect(from, end, bytes_max, messages_max).await?.into_batches().map_err(undecodable)
    }

    /// As [`Self::read`]. Nothing is decoded if the batches are plain.
    pub(crate) async fn read_run(
        self: &Arc<Self>,
        from: Offset,
        end: Offset,
        bytes_max: usize,
        messages_max: usize,
    ) -> Result<LogRead, ReadError> {
        LogRead::of(self.collect(from, end, bytes_max, messages_max).await?)
    }

    async fn collect(
        self: &Arc<Self>,
        from: Offset,
        end: Offset,
        bytes_max: usize,
        messages_max: usize,
    ) -> Result<Collected, ReadError> {
        let quota = Quota::new(from, self.before_cut(from, end), bytes_max, messages_max);
        let mut read = Collected::new(quota);
        if from >= end || messages_max == 0 {
            return Ok(read);
        }
        let first = self.kept_from();
        if from < first {
            return Err(ReadError::Trimmed { first });
        }
        if let Some(gaps) = self.gaps_of_cut(from, end) {
            read.tail.extend(gaps.into_iter().map(Arc::new));
            return Ok(read);
        }
        self.collect_tail(&mut read);
        if read.is_empty() {
            // Boxed, so that the future of a read at the tail stays small.
            Box::pin(self.catch_up(None, &mut read)).await?;
        }
        Ok(read)
    }

    /// The next batch of a read, if the tail cache has it and `is_wanted` agrees.
    pub(crate) fn next_at_tail(
        &self,
        quota: &mut Quota,
        is_wanted: impl FnOnce(&StoredBatch) -> bool,
    ) -> Option<Arc<StoredBatch>> {
        if quota.is_used_up() {
            return None;
        }
        let batch = self.tail.get(quota.next).filter(|next| is_wanted(next) && quota.take(next))?;
        self.resources.metrics.cache_hits.inc();
        Some(batch)
    }

    pub(crate) fn cached_batch(&self, offset: Offset) -> Option<Arc<StoredBatch>> {
        self.tail.get(offset)
    }

    fn collect_tail(&self, read: &mut Collected) {
        while let Some(batch) = self.next_at_tail(&mut read.quota, |_| true) {
            read.tail.push(batch);
        }
    }

    /// Reads the log behind its tail, or a ledger of the compacted view. A read that finds batches in the cache returns them in its turn,
    /// while the next ones are fetched in the background.
    pub(super) async fn catch_up(
        self: &Arc<Self>,
        compacted: Option<&Listed>,
        read: &mut Collected,
    ) -> Result<(), ReadError> {
        let (cache, metrics) = (&self.resources.catch_up, &self.resources.metrics);
        let log = LogKey { segment: self.number, compacted: compacted.map(|listed| listed.id) };
        let Quota { next: from, end, bytes_left: bytes_max, .. } = read.quota;
        let (mut waits, mut has_fetched) = (0, false);
        loop {
            let before = read.count();
            cache.read(log, read);
            metrics.catch_up_hits.inc_by((read.count() - before) as u64);
            if !read.wants_more() || !(read.is_empty() || has_fetched) {
                break;
            }
            let Quota { next, until, bytes_left: bytes, .. } = read.quota;
            let is_at_tail = compacted.is_none() && has_fetched && self.tail.get(next).is_some();
            if is_at_tail || bytes_max - bytes >= bytes.max(LARGE_READ_BYTES) {
                break;
            }
            let until = until.min(self.uncached_until(compacted.is_some(), next, end));
            let spanned = if compacted.is_some() { 1 } else { self.offsets_in(bytes, next, end) };
            let expected = next..until.min(Offset(next.0.saturating_add(spanned)));
            let (fetching, limit) = match cache.begin(log, expected, waits < WAITS_MAX) {
                Begun::Fetch(fetching, limit) => (fetching, limit),
                Begun::Wait(_) if has_fetched => break,
                Begun::Wait(mut ended) => {
                    let _closed = ended.changed().await;
                    waits += 1;
                    continue;
                }
            };
            let plan = Plan { from: next, until: until.min(limit), bytes, end };
            match self.fetch_into_cache(compacted, plan, fetching).await {
                Ok(batches) if !batches.is_empty() => _ = read.extend(&batches),
                Err(error) if read.is_empty() => return Err(error),
                // The batches read so far are good; the next read from there gets the error.
                Ok(_) | Err(_) => break,
            }
            has_fetched = true;
        }
        metrics.cache_misses.inc_by(read.count() as u64);
        let throttle =
            (!self.is_unthrottled.load(Ordering::Relaxed)).then_some(&self.resources.throttle);
        let now = Instant::now();
        let note = ReadNote {
            from,
            end: self.uncached_until(compacted.is_some(), from, end),
            source: self.source(compacted, read.quota.next),
            has_waited: has_fetched || waits > 0,
            burst_bytes: throttle.and_then(|throttle| throttle.burst_bytes(now)),
        };
        let noted = cache.note_read(log, read, note);
        if let Some(ahead) = noted.ahead {
            self.read_ahead(compacted.cloned(), ahead, end);
        }
        // The read is already noted, so if it is dropped here, its repetition does not wait again.
        if let Some(wait) = throttle.and_then(|throttle| throttle.take(noted.throttled_bytes, now))
        {
            metrics.catch_up_throttled.inc_by(wait.as_secs_f64());
            sleep(wait).await;
        }
        if compacted.is_none() {
            self.collect_tail(read);
        }
        Ok(())
    }

    /// The storage that holds the offset.
    fn source(&self, compacted: Option<&Listed>, offset: Offset) -> Source {
        let Some(cold) = self.resources.cold_storage() else { return Source::Bookies };
        let list = self.list();
        match compacted.or_else(|| list.holding(offset)).map_or(0, Listed::object_only) {
            0 => Source::Bookies,
            _ => Source::Objects { block_bytes: cold.config().block_bytes as u64 },
        }
    }

    #[boxed]
    async fn fetch_into_cache(
        &self,
        compacted: Option<&Listed>,
        plan: Plan,
        fetching: Fetching,
    ) -> Result<RunSlice, ReadError> {
        let permit = match self.source(compacted, plan.from) {
            Source::Bookies => None,
            Source::Objects { .. } => Some(self.resources.catch_up.object_miss().await),
        };
        let mut fetch = pin!(self.fetch_batches(compacted, plan));
        let in_time = match permit {
            Some(_permit) => timeout(PERMIT_HELD_MAX, &mut fetch).await.ok(),
            None => None,
        };
        let batches = RunSlice::from(match in_time {
            Some(batches) => batches?,
            None => fetch.await?,
        });
        self.note_fetched(&batches);
        fetching.done(&batches);
        self.report_catch_up();
        Ok(batches)
    }

    pub(super) fn note_fetched(&self, batches: &RunSlice) {
        let largest = batches.iter().map(|batch| batch.payload().len() as u64).max();
        self.fetched_batch_bytes.store(largest.unwrap_or(0), Ordering::Relaxed);
        self.resources.metrics.catch_up_misses.inc_by(batches.len() as u64);
    }

    pub(super) fn report_catch_up(&self) {
        let (cache, metrics) = (&self.resources.catch_up, &self.resources.metrics);
        metrics.catch_up_bytes.set(cache.bytes() as i64);
        metrics.reads_ahead.set(cache.requests() as i64);
    }

    /// The offset at which a reader at `from` reaches the tail cache, or else the end.
    pub(super) fn uncached_until(&self, is_compacted: bool, from: Offset, end: Offset) -> Offset {
        let tail = self.tail.start_above(from).filter(|_| !is_compacted);
        tail.map_or(end, |tail| tail.min(end))
    }

    /// The approximate number of offsets that this many bytes span at `from`.
    fn offsets_in(&self, bytes: usize, from: Offset, end: Offset) -> u64 {
        self.list().holding(from).map_or(1, |listed| {
            let end = if listed.is_open() { end } else { listed.end() };
            let offsets = end.0.saturating_sub(listed.base_offset.0);
            scaled(offsets, bytes.min(super::SCAN_BYTES) as u64, self.stored_bytes(listed))
        })
    }

    /// See [`crate::ManagedLedger::uncached_batch_bytes`].
    pub(crate) fn uncached_batch_bytes(&self, from: Offset) -> u64 {
        if self.tail.get(from).is_some() {
            return 0;
        }
        let average = self.list().holding(from).and_then(|listed| {
            let entries = match listed.is_open() {
                true => self.open.lock().as_ref()?.last?.next().0,
                false => listed.counts.entries,
            };
            self.stored_bytes(listed).checked_div(entries)
        });
        average.unwrap_or(0).max(self.fetched_batch_bytes.load(Ordering::Relaxed))
    }

    /// Caches the newest batch for readers at the tail.
    pub(crate) fn keep_at_tail(&self, batch: StoredBatch) {
        self.tail.insert(batch);
        self.resources.metrics.cache_bytes.set(self.resources.tails.bytes() as i64);
    }

    /// Evicts expired batches from the caches.
    pub(crate) fn expire_caches(&self) {
        let resources = &self.resources;
        self.tail.expire();
        self.expire_scans();
        resources.catch_up.expire(self.number);
        resources.metrics.cache_bytes.set(resources.tails.bytes() as i64);
        self.report_catch_up();
    }
}

impl Drop for View {
    fn drop(&mut self) {
        self.resources.catch_up.forget(self.number);
    }
}
