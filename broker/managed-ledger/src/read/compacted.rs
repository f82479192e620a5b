//! Reading the compacted view below its horizon, and the log from there on.

use std::sync::Arc;

use geminga_ledger::bookie_rpc::EntryRange;
use geminga_proto::ids::{EntryId, Offset};
use geminga_records::kept_runs;
use geminga_runtime::boxed;

use super::{View, batch, damaged, undecodable};
use crate::{
    cache::{Collected, Quota},
    entry_header::{self, HeaderError},
    error::{CompactedReadError, ReadError},
    list::{Counts, List, Listed},
    staging::Purpose,
    types::{CompactedRead, StoredBatch},
};

/// The maximum number of restarts of a read whose view is replaced meanwhile.
const TRIES_MAX: u32 = 8;

/// The parameters of a read.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Wanted {
    pub(crate) from: Offset,
    pub(crate) since: Option<Offset>,
    pub(crate) end: Offset,
    /// `end` is a stable offset, and aborted batches are replaced by their stand-ins. Otherwise `end` is the confirmed end.
    pub(crate) is_committed: bool,
    pub(crate) bytes_max: usize,
    pub(crate) messages_max: usize,
}

impl CompactedRead {
    /// The batches of a read that began at `from`, with a [gap](StoredBatch::gap) for each run of offsets that it has passed.
    #[must_use]
    pub fn with_gaps(self, from: Offset) -> Vec<StoredBatch> {
        fn fill(all: &mut Vec<StoredBatch>, mut from: Offset, to: Offset) {
            while from < to {
                let count = u32::try_from(to.0 - from.0).unwrap_or(u32::MAX);
                all.push(StoredBatch::gap(from, count));
                from = from.advance(count.into());
            }
        }
        let (mut all, mut next) = (Vec::new(), from);
        for batch in self.batches {
            fill(&mut all, next, batch.base_offset);
            next = batch.end();
            all.push(batch);
        }
        fill(&mut all, next, self.next);
        all
    }
}

impl View {
    /// Continues a read of the log that found `from` trimmed: what the view has from there up to `first`, where the log begins.
    ///
    /// # Errors
    /// [`ReadError::Trimmed`] if the view does not reach there either.
    #[boxed]
    pub(crate) async fn read_below_log(
        self: Arc<Self>,
        (from, first): (Offset, Offset),
        bytes_max: usize,
        messages_max: usize,
    ) -> Result<Vec<StoredBatch>, ReadError> {
        if self.first_offset_with_view() >= first {
            return Err(ReadError::Trimmed { first });
        }
        if from < self.log_start() {
            return Err(ReadError::Trimmed { first: self.log_start() });
        }
        let (since, is_committed) = (None, false);
        let wanted = Wanted { from, since, end: first, is_committed, bytes_max, messages_max };
        let CompactedRead { mut batches, next } = self.read_compacted(wanted).await?;
        batches.retain(|batch| batch.base_offset < first);
        Ok(CompactedRead { batches, next: next.min(first) }.with_gaps(from))
    }

    /// See [`crate::ManagedLedger::read_compacted`].
    pub(crate) async fn read_compacted(
        self: &Arc<Self>,
        wanted: Wanted,
    ) -> Result<CompactedRead, CompactedReadError> {
        if wanted.messages_max == 0 {
            return Ok(CompactedRead { batches: Vec::new(), next: wanted.from });
        }
        let mut tries = 1;
        loop {
            let list = self.list();
            if wanted.from >= list.compacted_to {
                return self.read_on(wanted.from, &wanted).await;
            }
            // The view no longer shows which keys were deleted since this reader began.
            let reported_from = list.tombstones.from;
            if wanted.from < reported_from
                && wanted.since.is_some_and(|since| since < reported_from)
            {
                return Err(CompactedReadError::Superseded);
            }
            let horizon = list.compacted_to;
            match self.read_view(&list, &wanted).await {
                Ok(read) if read.batches.is_empty() => return self.read_on(horizon, &wanted).await,
                // The view was replaced, and its ledgers are gone.
                Err(_) if self.list().compacted != list.compacted && tries < TRIES_MAX => {
                    tries += 1
                }
                read => return Ok(read?),
            }
        }
    }

    /// As [`Self::first_offset`], or the start of the compacted view if that reaches further back.
    pub(crate) fn first_offset_with_view(&self) -> Offset {
        let first = self.first_offset();
        let in_view = self.list().compacted.first().map(|row| row.base_offset);
        in_view.map_or(first, |start| start.max(self.log_start()).min(first))
    }

    /// The first offset that the next compaction reads from the log.
    pub(crate) fn first_dirty(&self) -> Offset {
        self.list().compacted_to.max(self.first_offset())
    }

    /// As [`Self::offset_at_time`], also where the view reaches further back than the log: all below the answer was published before
    /// `time_ms`.
    pub(crate) async fn compacted_offset_at_time(
        &self,
        time_ms: u64,
        open: Counts,
        end: Offset,
    ) -> Result<Offset, ReadError> {
        let found = self.offset_at_time(time_ms, open, end).await?;
        let list = self.list();
        // Messages that are no longer in the log have no time there, and may still be in the view.
        let passed = |row: &Listed| row.base_offset < found && row.end() > self.log_start();
        let log_tells = found > self.first_offset()
            && !list.data.iter().any(|row| row.is_lost() && passed(row));
        if log_tells || found <= self.log_start() || list.compacted.is_empty() {
            return Ok(found);
        }
        let older = list.compacted.iter().take_while(|row| row.counts.first_publish_ms < time_ms);
        let has_young = older.clone().find(|row| row.counts.last_publish_ms >= time_ms);
        let Some(listed) = has_young.or(older.last()) else { return Ok(Offset(0)) };
        let place = self.place_of(listed).await?;
        let (mut low, mut high) = (EntryId(0), place.last().map_or(EntryId(0), EntryId::next));
        let mut behind_older = listed.base_offset;
        while low < high {
            let middle = EntryId(low.0 + (high.0 - low.0) / 2);
            match self.header_from(&place, middle, high).await? {
                Some((at, header)) if header.publish_time_ms < time_ms => {
                    behind_older = Offset(header.base_offset).advance(header.count.into());
                    low = at.next();
                }
                _ => high = middle,
            }
        }
        Ok(behind_older)
    }

    /// The log, from the horizon on.
    async fn read_on(
        self: &Arc<Self>,
        from: Offset,
        wanted: &Wanted,
    ) -> Result<CompactedRead, CompactedReadError> {
        let read = match self.read(from, wanted.end, wanted.bytes_max, wanted.messages_max).await {
            Ok(mut batches) if wanted.is_committed => {
                self.apply_outcomes(&mut batches, |_| false).await.map(|()| batches)
            }
            read => read,
        };
        match read {
            Ok(batches) => {
                let next = batches.last().map_or(from, StoredBatch::end);
                Ok(CompactedRead { batches, next })
            }
            // Messages that were trimmed before they were compacted are neither in the log nor in the view.
            Err(ReadError::Trimmed { first: next } | ReadError::Lost { next }) => {
                Ok(CompactedRead { batches: Vec::new(), next })
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Batches of the view; empty if there is nothing from there on.
    async fn read_view(
        self: &Arc<Self>,
        list: &List,
        wanted: &Wanted,
    ) -> Result<CompactedRead, ReadError> {
        let mut read = CompactedRead { batches: Vec::new(), next: wanted.from };
        let (mut bytes_left, mut messages_left) = (wanted.bytes_max, wanted.messages_max);
        let (since, ledgers) = (wanted.since.unwrap_or(Offset(0)), list.view_from(wanted.from));
        for (n, listed) in ledgers.iter().enumerate() {
            let end = ledgers.get(n + 1).map_or(list.compacted_to, |next| next.base_offset);
            let mut next = wanted.from.max(listed.base_offset);
            while next < end {
                // Only some of a view's offsets have a message.
                let spanned = (end.0 - listed.base_offset.0) / listed.counts.records.max(1);
                let offsets = messages_left.saturating_mul(spanned.max(1) as usize);
                let mut part = Collected::new(Quota::new(next, end, bytes_left, offsets));
                match Box::pin(self.catch_up(Some(listed), &mut part)).await {
                    Ok(()) => {}
                    Err(error) if read.batches.is_empty() => return Err(error),
                    Err(_) => return Ok(read),
                }
                next = part.offsets().map_or(end, |offsets| offsets.end);
                for batch in part.into_batches().map_err(undecodable)? {
                    let Some(batch) = as_read(batch, wanted.from, since) else { continue };
                    let bytes = batch.payload.len();
                    let full = bytes > bytes_left || messages_left == 0;
                    if full && !read.batches.is_empty() {
                        return Ok(read);
                    }
                    bytes_left = bytes_left.saturating_sub(bytes);
                    messages_left = messages_left.saturating_sub(batch.messages() as usize);
                    read.next = batch.end();
                    read.batches.push(batch);
                }
                let is_full = |last: &StoredBatch| last.payload.len() > bytes_left;
                if read.batches.last().is_some_and(|last| is_full(last) || messages_left == 0) {
                    return Ok(read);
                }
            }
        }
        read.next = list.compacted_to;
        Ok(read)
    }

    /// Batches of a closed ledger from this entry on, about so many bytes, and the entry after them; none at its end.
    pub(crate) async fn batches(
        &self,
        listed: &Listed,
        first: EntryId,
        bytes: usize,
    ) -> Result<Option<(Vec<StoredBatch>, EntryId)>, ReadError> {
        let place = self.place_of(listed).await?;
        let Some(last) = place.last().filter(|last| first <= *last) else { return Ok(None) };
        let range = EntryRange { first, last };
        let entries = self.payload_run(&place, range, bytes, Purpose::Consumer).await?.into_vec();
        let (mut batches, mut next) = (Vec::new(), first);
        for entry in entries {
            next = entry.id.next();
            let (header, payload) =
                entry_header::decode(&entry.payload).map_err(|error| match error {
                    HeaderError::Damaged(why) => damaged(listed.id, why),
                    other => super::undecodable(other),
                })?;
            self.index(listed.id, entry.id, &header);
            batches.extend(batch(header, payload));
        }
        if next == first {
            return Err(ReadError::Unavailable("an empty answer".to_owned()));
        }
        Ok(Some((batches, next)))
    }
}

/// The batch as a reader at `from` gets it from the view: without earlier messages, and without tombstones unless they are at or
/// above `since`, the horizon when the reader began. None if nothing is left.
pub(crate) fn as_read(mut batch: StoredBatch, from: Offset, since: Offset) -> Option<StoredBatch> {
    let count = batch.header.count;
    let tombstones = std::mem::take(&mut batch.header.tombstone_runs);
    if !tombstones.is_empty() || batch.base_offset < from {
        let mut kept = kept_runs::flags(&batch.header.kept_runs, count);
        let below =
            |offset: Offset| offset.0.saturating_sub(batch.base_offset.0).min(u64::from(count));
        let passed = below(from) as usize;
        kept[..passed].fill(false);
        let needless = below(since) as usize;
        for (first, last) in kept_runs::ranges(&tombstones, count) {
            let (first, end) = (first as usize, (last as usize + 1).min(needless));
            if first < end {
                kept[first..end].fill(false);
            }
        }
        batch.header.kept_runs = kept_runs::encode(&kept);
    }
    (!kept_runs::ranges(&batch.header.kept_runs, count).is_empty()).then_some(batch)
}
