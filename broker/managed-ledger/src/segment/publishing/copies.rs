//! Entries from another log. Their offsets alone keep them from being stored twice (MR2, SB3).

use std::sync::atomic::Ordering;

use geminga_proto::ids::Offset;
use geminga_runtime::budget::Permit;

use super::{Answer, Batch, Item, Publishing};
use crate::{
    dedup::ProducerId,
    entry_header::{self, TooLarge},
    error::PublishError,
    time_index,
    types::{Stored, StoredBatch},
};

impl Publishing {
    /// Appends a batch that begins at the next offset, unless it is too large for an entry.
    pub(in crate::segment) fn take_up_copy(
        &mut self,
        batch: StoredBatch,
        permit: Permit,
        answer: Answer<Stored, PublishError>,
    ) {
        let (is_gap, end, now_ms) = (batch.is_stand_in(), batch.end(), self.shared.now_ms());
        let StoredBatch { mut header, payload, .. } = batch;
        let own_ms = match header.publish_time_ms {
            0 if is_gap && self.last_publish_ms > 0 => 0,
            0 => now_ms,
            time_ms => time_ms.min(now_ms),
        };
        if own_ms == now_ms {
            self.shared.resources.time.note_stamp(now_ms);
        }
        // Another cluster's entry stays as it is, and `copied_batch` has checked its size.
        let is_exported = self.shared.role().is_standby;
        if !is_exported || header.publish_time_ms == 0 {
            header.publish_time_ms = own_ms.max(self.last_publish_ms);
        }
        header.time_bound_ms = u64::MAX; // the longest, for the check of the size
        let level = self.shared.resources.feature_level.load(Ordering::Relaxed);
        if !is_exported
            && let Err(TooLarge { bytes }) = entry_header::check(&header, payload.len(), level)
        {
            return drop(answer.send(Err(PublishError::TooLarge { bytes })));
        }
        // Sizes are estimated from a ledger's offsets, so the gap before a log's first message keeps its ledger to itself.
        let has_only_gaps = self.counts.time_bound_ms == time_index::LOWEST
            && self.counts.records == self.next_offset.0;
        if has_only_gaps && !is_gap && self.lane.is_open() {
            self.end_ledger();
        }
        self.stage(Offset(header.base_offset), &payload);
        (self.next_offset, self.last_publish_ms) = (end, header.publish_time_ms);
        let time_bound_ms = match is_gap {
            true => time_index::LOWEST,
            false => time_index::without_inflating(&header, &payload),
        };
        self.lane.push(Item::Batch(Box::new(Batch {
            producer: ProducerId::new(),
            hi: 0,
            header,
            payload,
            time_bound_ms,
            trace: None,
            answer,
            attached: Vec::new(),
            taken_at: self.lane.now(),
            _permit: permit,
        })));
    }
}
