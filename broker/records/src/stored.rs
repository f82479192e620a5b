//! A batch as it is stored in an entry of the log.

use bytes::Bytes;
use geminga_proto::{
    ids::{Offset, SubscriptionId},
    records::Damaged,
    storage::v1::EntryHeader,
    txn::TxnId,
    v1::PayloadFormat,
};

use crate::{Chunk, Envelope, Payload, Records, kept_runs, native::signed, pulsar};

/// The addressee of an aborted batch as it is read. No subscription has this id, and it is never stored.
const NOBODY: u64 = u64::MAX;
/// The addressee of a [gap](StoredBatch::gap). It is stored in the log of a mirror (MR3).
const GAP: u64 = u64::MAX - 1;

/// A stored batch.
#[derive(Clone, Debug, PartialEq)]
pub struct StoredBatch {
    pub base_offset: Offset,
    pub header: EntryHeader,
    pub payload: Bytes,
}

impl StoredBatch {
    /// A batch for offsets at which a reader gets no message. It has no payload, and [is for](Self::is_for) nobody.
    #[must_use]
    pub fn gap(base_offset: Offset, count: u32) -> Self {
        let header = EntryHeader {
            base_offset: base_offset.0,
            count,
            format: PayloadFormat::Native.into(),
            addressee: GAP,
            ..EntryHeader::default()
        };
        Self { base_offset, header, payload: Bytes::new() }
    }

    /// The [gap](Self::gap) in place of this batch, with its publish time and its index.
    #[must_use]
    pub fn into_gap(self) -> Self {
        let mut gap = Self::gap(self.base_offset, self.header.count);
        gap.header.publish_time_ms = self.header.publish_time_ms;
        gap.header.index = self.header.index;
        gap
    }

    /// Whether it only stands for offsets: it is a [gap](Self::gap), or [aborted](Self::is_aborted).
    #[must_use]
    pub fn is_stand_in(&self) -> bool {
        self.header.addressee >= GAP
    }

    /// The offset after its last message.
    #[must_use]
    pub fn end(&self) -> Offset {
        self.base_offset.advance(u64::from(self.header.count))
    }

    /// Whether a subscription gets this batch. None stands for all that read without one: readers, tables, external consumers and
    /// compaction. A batch with an addressee is invisible to all others, which skip its offsets.
    #[must_use]
    pub fn is_for(&self, subscription: Option<SubscriptionId>) -> bool {
        self.header.addressee == 0 || subscription == Some(SubscriptionId(self.header.addressee))
    }

    /// Whether it must be converted for a reader that takes the native format and this one.
    #[inline]
    #[must_use]
    pub fn needs_conversion(&self, taken: PayloadFormat) -> bool {
        let format = self.header.format();
        format != taken && !matches!(format, PayloadFormat::Native | PayloadFormat::Unspecified)
    }

    /// Whether a consumer that gets it as it is stored must get all of its unsettled messages at once.
    #[inline]
    #[must_use]
    pub fn is_indivisible(&self) -> bool {
        self.is_pulsar()
    }

    pub(crate) fn is_pulsar(&self) -> bool {
        self.header.format() == PayloadFormat::Pulsar
    }

    /// Set if the batch is one piece of a larger message.
    #[must_use]
    pub fn chunk(&self) -> Option<Chunk> {
        self.single_frame()?.chunk()
    }

    /// As [`Self::chunk`], if a reader that takes the native format and this one gets the message from a [`crate::Joiner`]. All chunks of
    /// a message agree on that.
    #[inline]
    #[must_use]
    pub fn chunk_to_join(&self, taken: PayloadFormat) -> Option<Chunk> {
        self.needs_conversion(taken).then_some(())?;
        self.single_frame().filter(|frame| frame.is_joinable())?.chunk()
    }

    /// Set if the batch is a chunk or one encrypted message.
    #[must_use]
    pub fn envelope(&self) -> Option<Envelope<'_>> {
        self.single_frame()?.envelope()
    }

    fn single_frame(&self) -> Option<pulsar::Frame<'_>> {
        (self.header.count == 1 && self.is_pulsar()).then_some(())?;
        pulsar::Frame::of(&self.payload).ok()
    }

    /// The transaction that the batch was published in.
    #[must_use]
    pub fn txn(&self) -> Option<TxnId> {
        TxnId::from_bytes(&self.header.txn).ok()
    }

    /// The stand-in for this batch after its transaction was aborted. It has the same offsets, no payload, and
    /// [is for](Self::is_for) nobody.
    #[must_use]
    pub fn as_aborted(&self) -> Self {
        let EntryHeader { base_offset, count, publish_time_ms, .. } = self.header;
        let header = EntryHeader {
            base_offset,
            count,
            publish_time_ms,
            format: PayloadFormat::Native.into(),
            addressee: NOBODY,
            ..EntryHeader::default()
        };
        Self { base_offset: self.base_offset, header, payload: Bytes::new() }
    }

    /// Whether this is a stand-in from [`Self::as_aborted`].
    #[must_use]
    pub fn is_aborted(&self) -> bool {
        self.header.addressee == NOBODY
    }

    /// The valid messages of the batch, as ascending inclusive runs: all of them, or those that a compacted view keeps.
    #[must_use]
    pub fn kept(&self) -> Vec<(Offset, Offset)> {
        let (runs, count) = (&self.header.kept_runs, self.header.count);
        let at = |n: u32| self.base_offset.advance(u64::from(n));
        match (runs.is_empty(), count.checked_sub(1)) {
            (_, None) => Vec::new(),
            (true, Some(last)) => vec![(at(0), at(last))],
            (false, Some(_)) => {
                kept_runs::ranges(runs, count).into_iter().map(|(f, l)| (at(f), at(l))).collect()
            }
        }
    }

    /// The half-open runs of offsets that a compacted view has left out of this batch.
    #[must_use]
    pub fn left_out(&self) -> Vec<(u64, u64)> {
        let kept = if self.header.kept_runs.is_empty() { Vec::new() } else { self.kept() };
        if kept.is_empty() {
            return Vec::new();
        }
        let starts =
            [self.base_offset.0].into_iter().chain(kept.iter().map(|(_, last)| last.0 + 1));
        let ends = kept.iter().map(|(first, _)| first.0).chain([self.end().0]);
        starts.zip(ends).filter(|(start, end)| start < end).collect()
    }

    /// For a batch of a compacted view, whether each of its messages is kept. `None`: all are.
    pub(crate) fn kept_flags(&self) -> Option<Vec<bool>> {
        let runs = &self.header.kept_runs;
        (!runs.is_empty()).then(|| kept_runs::flags(runs, self.header.count))
    }

    /// The batch for a reader that has leased the messages in these half-open runs of offsets. The payload is shared.
    #[must_use]
    pub fn only(&self, runs: impl Iterator<Item = (u64, u64)>) -> Self {
        let (base, count) = (self.base_offset.0, self.header.count as usize);
        let place = |offset: u64| (offset.saturating_sub(base) as usize).min(count);
        let mut flags = vec![false; count];
        runs.for_each(|(start, end)| flags[place(start)..place(end)].fill(true));
        for (flag, is_kept) in flags.iter_mut().zip(self.kept_flags().into_iter().flatten()) {
            *flag &= is_kept;
        }
        let mut leased = self.clone();
        let runs = kept_runs::encode(&flags);
        // Without runs a batch has all of its messages.
        let runs = if runs.is_empty() { vec![self.header.count] } else { runs };
        (leased.header.addressee, leased.header.kept_runs) = (0, runs);
        leased
    }

    /// The records in the payload, also those that [`Self::kept`] leaves out.
    ///
    /// # Errors
    /// [`Damaged`].
    pub fn records(&self) -> Result<Records, Damaged> {
        Payload::of(&self.header, &self.payload)?.records()
    }

    /// The offset and the timestamp of each record that a Kafka client gets.
    #[must_use]
    pub fn timestamps(&self) -> Vec<(Offset, i64)> {
        let (kept, mut all) = (self.kept_flags(), Vec::new());
        let Some(mut records) = self.is_for(None).then(|| self.records().ok()) else { return all };
        let mut is_damaged = records.is_none();
        while let Some(record) = records.as_mut().and_then(|records| records.read()) {
            is_damaged |= record.is_err();
            if let Ok(record) = record
                && kept.as_ref().is_none_or(|kept| kept.get(record.place as usize) == Some(&true))
            {
                all.push((self.base_offset.advance(record.place.into()), record.time_ms));
            }
        }
        if is_damaged && self.is_pulsar() {
            let offsets = self.kept().into_iter().flat_map(|(first, last)| first.0..=last.0);
            return offsets.map(|at| (Offset(at), signed(self.header.publish_time_ms))).collect();
        }
        all
    }

    /// The number of messages in [`Self::kept`].
    #[must_use]
    pub fn messages(&self) -> u64 {
        self.kept().iter().map(|(first, last)| last.0 + 1 - first.0).sum()
    }
}
