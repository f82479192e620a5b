//! Header entries: the first entry of each ledger identifies it, so that lost metadata can be rebuilt from the bookies.

use bytes::Bytes;
use geminga_ledger::{Quorum, entry::Payload};
use geminga_proto::{
    ids::{Epoch, Offset, SegmentId},
    storage::v1::{
        Birth, EntryHeader,
        birth::Log,
        cursor_record::Record,
        entry_header::{Control, control::Kind},
    },
    v1::Split,
};

use crate::{
    cursor_log, entry_header,
    list::{Listed, encode_rows},
    types::Origin,
};

/// The identity in the first entry of any ledger; none if that is not a header entry.
pub(crate) fn read(first: &Payload) -> Option<Birth> {
    let header = entry_header::header_of(first).ok();
    match header.and_then(|header| header.control).and_then(|control| control.kind) {
        Some(Kind::Birth(birth)) => Some(birth),
        Some(_) => None,
        None => cursor_log::birth(&first.to_bytes()),
    }
}

/// The header fields that a series of ledgers shares. The fields that differ are added for each ledger.
#[derive(Clone, Debug)]
pub(crate) struct Lineage {
    segment: SegmentId,
    /// The epoch of their owner.
    epoch: Epoch,
    origin: Origin,
    quorum: Quorum,
}

impl Lineage {
    pub(crate) fn new(segment: SegmentId, epoch: Epoch, origin: Origin, quorum: Quorum) -> Self {
        Self { segment, epoch, origin, quorum }
    }

    /// Whether `origin` is that of a later layout with another partitioner.
    pub(crate) fn is_outdated_by(&self, origin: &Origin) -> bool {
        origin.layout_epoch > self.origin.layout_epoch
            && origin.partitioner != self.origin.partitioner
    }

    pub(crate) fn set_origin(&mut self, origin: Origin) {
        self.origin = origin;
    }

    /// Adopts a later layout of a split topic, for the ledgers that begin from now on.
    pub(crate) fn follow_splits(&mut self, origin: Origin) {
        if origin.layout_epoch > self.origin.layout_epoch && !origin.layout.is_empty() {
            self.origin = origin;
        }
    }

    /// The split that created the segment.
    pub(crate) fn split(&self) -> Option<Split> {
        self.origin.layout.iter().find(|info| info.segment == self.segment.segment)?.split
    }

    /// The layout epoch that the segment's last split began; 0 if it has no child.
    pub(crate) fn split_epoch(&self) -> u64 {
        let splits = self.origin.layout.iter().filter_map(|info| info.split);
        let own = splits.filter(|split| split.parent == self.segment.segment);
        own.map(|split| split.layout_epoch).max().unwrap_or(0)
    }

    fn birth(&self, log: Log, base_offset: Offset) -> Birth {
        let Origin { topic_name, layout_epoch, first_hash, last_hash, partitioner, layout } =
            self.origin.clone();
        let count = |number: usize| u32::try_from(number).unwrap_or(u32::MAX);
        Birth {
            topic: self.segment.topic.0,
            topic_name,
            segment: self.segment.segment,
            first_hash,
            last_hash,
            partitioner,
            layout_epoch,
            log: log.into(),
            base_offset: base_offset.0,
            ensemble: count(self.quorum.ensemble()),
            write_quorum: count(self.quorum.write()),
            ack_quorum: count(self.quorum.ack()),
            epoch: self.epoch.0,
            begins_view: false,
            layout,
        }
    }

    /// The header entry of a ledger with messages. It precedes the entry with the header `next`, and has that entry's offset and
    /// time.
    pub(crate) fn first_entry(&self, log: Log, next: &EntryHeader) -> Payload {
        Self::entry(self.birth(log, Offset(next.base_offset)), next)
    }

    /// As [`Self::first_entry`], of a ledger of a compacted view.
    pub(crate) fn first_view_entry(&self, next: &EntryHeader, begins_view: bool) -> Payload {
        let birth = self.birth(Log::Compacted, Offset(next.base_offset));
        Self::entry(Birth { begins_view, ..birth }, next)
    }

    fn entry(birth: Birth, next: &EntryHeader) -> Payload {
        let header = EntryHeader {
            base_offset: next.base_offset,
            publish_time_ms: next.publish_time_ms,
            control: Some(Control { kind: Some(Kind::Birth(birth)) }),
            ..EntryHeader::default()
        };
        entry_header::encode(&header, Bytes::new())
    }

    /// The entries of an index ledger: the header entry and the rows.
    pub(crate) fn chapter(&self, rows: &[Listed]) -> [Payload; 2] {
        let header = EntryHeader {
            base_offset: rows.first().map_or(0, |row| row.base_offset.0),
            publish_time_ms: rows.last().map_or(0, |row| row.counts.last_publish_ms),
            ..EntryHeader::default()
        };
        let rows = entry_header::encode(&header, encode_rows(rows));
        [self.first_entry(Log::Chapters, &header), rows]
    }

    /// The first entry of a ledger of the cursor log.
    pub(crate) fn first_log_entry(&self, end: Offset) -> Payload {
        cursor_log::encode(vec![Record::Birth(self.birth(Log::Cursors, end))]).into()
    }
}
