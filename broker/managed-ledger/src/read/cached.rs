//! Reads through the caches: first the tail cache, then the catch-up cache, then bookies or objects.

use geminga_proto::ids::Offset;

use super::{
    View,
    catch_up::{self, Missed},
};
use crate::{error::ReadError, types::StoredBatch};

impl View {
    /// Batches from the one that contains `from` on, all below `end`.
    pub(crate) async fn read(
        &self,
        from: Offset,
        end: Offset,
        bytes_max: usize,
        messages_max: usize,
    ) -> Result<Vec<StoredBatch>, ReadError> {
        if from >= end || messages_max == 0 {
            return Ok(Vec::new());
        }
        let first = self.kept_from();
        if from < first {
            return Err(ReadError::Trimmed { first });
        }
        let metrics = &self.resources.metrics;
        let mut batches = self.cache.read(from, bytes_max, messages_max);
        let mut counter = &metrics.cache_hits;
        if batches.is_empty() {
            batches = self.catch_up(from, end, bytes_max, messages_max).await?;
            counter = &metrics.cache_misses;
        }
        // A batch is readable a moment before the end moves. A reader that got it would ask next for an offset beyond the end.
        batches.retain(|batch| batch.base_offset < end);
        counter.inc_by(batches.len() as u64);
        Ok(batches)
    }

    /// Reads batches behind the tail: from a recent or concurrent read if possible, or else from bookies or objects.
    async fn catch_up(
        &self,
        from: Offset,
        end: Offset,
        bytes_max: usize,
        messages_max: usize,
    ) -> Result<Vec<StoredBatch>, ReadError> {
        let metrics = &self.resources.metrics;
        let hit = |batches: Vec<StoredBatch>| {
            metrics.catch_up_hits.inc_by(batches.len() as u64);
            Ok(batches)
        };
        let kept = self.catch_up.read(from, bytes_max, messages_max);
        if !kept.is_empty() {
            return hit(kept);
        }
        let reading = match self.catch_up.missed(from, self.about(from, bytes_max)) {
            Missed::Read(reading) => Some(reading),
            Missed::Wait(answer) => {
                let shared = catch_up::wait(answer, from, bytes_max, messages_max).await;
                if !shared.is_empty() {
                    return hit(shared);
                }
                // That read failed, or ended before `from`: this one does not wait a second time for it.
                match self.catch_up.missed(from, self.about(from, bytes_max)) {
                    Missed::Read(reading) => Some(reading),
                    Missed::Wait(_) => None,
                }
            }
        };
        let batches = self.read_stored(from, end, bytes_max, messages_max).await?;
        metrics.catch_up_misses.inc_by(batches.len() as u64);
        if let Some(reading) = reading {
            self.catch_up.done(reading, &batches);
            self.note_caches();
        }
        Ok(batches)
    }

    /// The approximate number of offsets that this many bytes span at `from`.
    fn about(&self, from: Offset, bytes: usize) -> u64 {
        let list = self.list();
        let counts = list.holding(from).map(|listed| listed.counts).filter(|c| c.bytes > 0);
        counts.map_or(1, |counts| {
            let about = u128::from(counts.records) * bytes as u128 / u128::from(counts.bytes);
            u64::try_from(about).unwrap_or(u64::MAX)
        })
    }

    /// Caches the newest batch for readers at the tail.
    pub(crate) fn keep_at_tail(&self, batch: StoredBatch) {
        self.cache.insert(batch);
        self.note_caches();
    }

    /// Evicts expired batches from the caches.
    pub(crate) fn expire_caches(&self) {
        self.cache.expire();
        self.catch_up.expire();
        self.note_caches();
    }

    fn note_caches(&self) {
        let metrics = &self.resources.metrics;
        metrics.cache_bytes.set(self.resources.cache_bytes.in_use() as i64);
        metrics.catch_up_bytes.set(self.resources.catch_up_bytes.in_use() as i64);
    }
}
