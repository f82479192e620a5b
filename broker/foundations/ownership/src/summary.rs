//! The statistics of a loaded segment in the form in which an unloaded one has them, so that every report reads one form.

use geminga_managed_ledger::list::cut_offsets;
use geminga_proto::{
    ids::SubscriptionId,
    storage::v1::{SegmentSummary, segment_summary::Cursor},
};

use crate::{Segment, segment::KnownSubscription};

impl Segment {
    /// Without cursors.
    pub fn log_summary(&self) -> SegmentSummary {
        let (stats, compaction) = (self.ledger().stats(), self.ledger().compaction());
        SegmentSummary {
            epoch: self.epoch().0,
            phase: self.ledger().role().phase,
            first_offset: stats.first_offset.0,
            next_offset: stats.next_offset.0,
            skipped_offsets: cut_offsets(self.ledger().role(), 0, u64::MAX),
            retained_skipped_offsets: cut_offsets(
                self.ledger().role(),
                stats.first_offset.0,
                u64::MAX,
            ),
            stored_bytes: stats.stored_bytes,
            staged_bytes: stats.staged_bytes,
            ledgers: u32::try_from(stats.ledgers).unwrap_or(u32::MAX),
            compacted_to: compaction.compacted_to.0,
            compacted_messages: compaction.messages,
            compacted_bytes: compaction.bytes,
            ..SegmentSummary::default()
        }
    }

    /// The backlog and the dead letters of each subscription.
    pub fn backlogs(&self) -> Vec<Cursor> {
        let cursor = |(id, known): (SubscriptionId, KnownSubscription)| {
            let (backlog, delayed_messages) = self.backlog(id)?;
            let decided = self.ledger().dead_letters(id)?.decided;
            Some(Cursor {
                subscription: id.0,
                name: known.name.to_string(),
                is_placeholder: known.is_placeholder,
                messages: backlog.messages,
                delayed_messages,
                bytes: backlog.bytes,
                oldest_ms: backlog.oldest_publish_ms,
                dead_letters: if known.releases_delayed { 0 } else { decided },
                ..Cursor::default()
            })
        };
        self.known_subscriptions().into_iter().filter_map(cursor).collect()
    }
}
