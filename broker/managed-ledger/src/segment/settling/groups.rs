//! Group commit of cursor changes. One cursor-log entry is written at a time, and it contains the changes that were queued while
//! the previous one was written.

use std::{collections::BTreeMap, iter::Peekable, sync::atomic::Ordering};

use bytes::Bytes;
use geminga_ledger::{LedgerWriter, bookie_rpc::EntryRange, entry::Payload};
use geminga_proto::{
    ids::{EntryId, LedgerId, Offset, SubscriptionId},
    storage::v1::{DedupSnapshot, Removed, cursor_record::Record},
};
use prost::Message;

use super::{super::lane::Turn, Resolved, Settling, Waiting};
use crate::{
    cursor::{self, Cursor, Decided},
    cursor_log,
    due_blocks::{self, RECORD_BLOCKS_MAX},
    error::SettleError,
    recalls,
};

/// Records that go into one entry: no more once they have so many bytes. One record alone is far below an entry's limit.
const GROUP_BYTES: usize = 1 << 20;
/// The entries of a snapshot that are in the lane at once.
const SNAPSHOT_ENTRIES_AHEAD: usize = 4;

/// The entries of a snapshot that are not in the lane yet.
pub(super) struct UnsentSnapshot {
    entries: Peekable<Box<dyn Iterator<Item = Bytes> + Send + Sync>>,
    /// The number of entries before them.
    queued: u64,
    replay_from: Offset,
}

/// One entry of the cursor log: its changes, and the callers that wait for them.
pub(in crate::segment) enum Group {
    Changes {
        entry: Bytes,
        changes: Vec<Waiting>,
        /// From where a load replays, if the entry says so (DD2).
        dedup: Option<Offset>,
    },
    Snapshot {
        entry: Bytes,
        /// Of the last entry: how many there are, and from where a load replays.
        last: Option<(u64, Offset)>,
    },
}

impl Group {
    pub(super) fn changes(&self) -> &[Waiting] {
        match self {
            Self::Changes { changes, .. } => changes,
            Self::Snapshot { .. } => &[],
        }
    }

    fn payload(&self) -> Payload {
        match self {
            Self::Changes { entry, .. } | Self::Snapshot { entry, .. } => {
                Payload::from(entry.clone())
            }
        }
    }
}

/// Information for the owner about a group that became durable.
#[derive(Default)]
pub(in crate::segment) struct Applied {
    /// Cursors moved.
    pub(in crate::segment) changes: bool,
    /// Cursors with a change that nobody waited for.
    pub(in crate::segment) unawaited: Vec<SubscriptionId>,
    /// Cursors that the commit of a transaction has moved back.
    pub(in crate::segment) moved_back: Vec<SubscriptionId>,
    /// From where a load replays now, and where that is written.
    pub(in crate::segment) replay: Option<(Offset, (LedgerId, EntryRange))>,
}

impl Settling {
    /// Sends what was formed.
    pub(in crate::segment) fn send(&mut self) {
        let shared = &self.shared;
        let birth = |_: &Group| Some(shared.lineage()?.first_log_entry(*shared.end.borrow()));
        self.lane.send(birth, |_| Turn::Send, |group| group.payload());
    }

    /// Queues an empty entry, which shows whether the open ledger still accepts entries.
    pub(in crate::segment) fn push_probe(&mut self) {
        let entry = cursor_log::encode(Vec::new());
        self.lane.push(Group::Changes { entry, changes: Vec::new(), dedup: None });
    }

    /// Forms the next entry, or a snapshot of several, once nothing is in flight: so a snapshot holds everything acknowledged.
    /// Returns whether the state of deduplication is in it, which is to be written if `dedup_wanted`.
    pub(in crate::segment) fn form_group(
        &mut self,
        dedup_wanted: bool,
        dedup: impl Fn() -> DedupSnapshot,
    ) -> bool {
        let has_state = dedup_wanted || self.snapshot_wanted || !self.restate.is_empty();
        if (self.waiting.is_empty() && !has_state) || !self.lane.is_open() || !self.lane.is_empty()
        {
            return false;
        }
        let (mut records, mut replay_from) = (Vec::new(), None);
        // The deduplication state might not fit into the same entry as the state of reset cursors.
        if dedup_wanted && !self.snapshot_wanted && self.restate.is_empty() {
            let dedup = dedup();
            // A state that needs several entries comes into force only as a whole: in a snapshot.
            if dedup.encoded_len() > GROUP_BYTES {
                self.snapshot_wanted = true;
            } else {
                replay_from = Some(Offset(dedup.next_offset));
                records.push(Record::Dedup(dedup));
            }
        }
        if std::mem::take(&mut self.snapshot_wanted) {
            self.form_snapshot(dedup());
            return true;
        }
        self.restate_cursors(&mut records);
        if let Some(index) = self.shared.due_index_to_store() {
            let changed = due_blocks::records(index.take_unsaved(RECORD_BLOCKS_MAX));
            records.extend(changed.map(Record::DueBlocks));
        }
        records.iter().for_each(|record| self.encoder.push(record));
        let changes = self.take_changes();
        if !records.is_empty() || !changes.is_empty() {
            let entry = self.encoder.finish();
            self.lane.push(Group::Changes { entry, changes, dedup: replay_from });
        }
        replay_from.is_some()
    }

    fn form_snapshot(&mut self, dedup: DedupSnapshot) {
        self.restate.clear();
        let state = self.log_state(dedup);
        let random = &self.shared.resources.random;
        let replay_from = Offset(state.dedup.next_offset);
        let entries: Box<dyn Iterator<Item = Bytes> + Send + Sync> =
            Box::new(cursor_log::snapshot_entries(random.u64(), state));
        let unsent = UnsentSnapshot { entries: entries.peekable(), queued: 0, replay_from };
        (self.unsent_snapshot, self.snapshot_bytes) = (Some(Box::new(unsent)), 0);
        (0..SNAPSHOT_ENTRIES_AHEAD).for_each(|_| self.queue_snapshot_entry());
    }

    fn queue_snapshot_entry(&mut self) {
        let Some(mut unsent) = self.unsent_snapshot.take() else { return };
        let Some(entry) = unsent.entries.next() else { return };
        unsent.queued += 1;
        self.snapshot_bytes += entry.len() as u64;
        let last = unsent.entries.peek().is_none().then_some((unsent.queued, unsent.replay_from));
        self.lane.push(Group::Snapshot { entry, last });
        self.unsent_snapshot = last.is_none().then_some(unsent);
    }

    /// Writes the state of reset cursors once more, in a separate entry. A single damaged entry then cannot restore a mark-delete
    /// that the reset removed, which would skip messages (C4).
    fn restate_cursors(&mut self, records: &mut Vec<Record>) {
        let cursors = self.shared.cursors.lock();
        for id in std::mem::take(&mut self.restate) {
            records.extend(cursors.get(&id).into_iter().flat_map(|cursor| cursor.encode(id)));
        }
    }

    /// The changes of the next entry, whose records go to the encoder. Everything before them is applied, so it is known here which
    /// cursors there are, and in which reset epoch each is.
    fn take_changes(&mut self) -> Vec<Waiting> {
        let (cursors, entry) = (self.shared.cursors.lock(), &mut self.encoder);
        // Both have only the differences from `cursors`.
        let mut exists: BTreeMap<SubscriptionId, bool> = BTreeMap::new();
        let mut epochs: BTreeMap<SubscriptionId, u64> = BTreeMap::new();
        let mut changes = std::mem::take(&mut self.spare_changes);
        changes.reserve_exact(self.waiting.len());
        while entry.bytes() < GROUP_BYTES
            && let Some(mut waiting) = self.waiting.pop_front()
        {
            self.lease_records -= usize::from(waiting.is_droppable());
            match &mut waiting.change {
                Resolved::Create(id, cursor) => {
                    let there =
                        exists.insert(*id, true).unwrap_or_else(|| cursors.contains_key(id));
                    if !there {
                        epochs.insert(*id, cursor.reset_epoch());
                        for record in cursor.encode(*id) {
                            entry.push(&record);
                        }
                    }
                }
                Resolved::Remove(id) => {
                    if exists.insert(*id, false).unwrap_or_else(|| cursors.contains_key(id)) {
                        entry.push(&Record::Removed(Removed { subscription: id.0 }));
                    }
                }
                Resolved::Record(id, decided) => {
                    let durable = || cursors.get(id).map_or(0, Cursor::reset_epoch);
                    let before = epochs.get(id).copied().unwrap_or_else(durable);
                    let after = cursor::stamp(&mut decided.record, before);
                    if after != before {
                        epochs.insert(*id, after);
                    }
                    entry.push(&decided.record);
                }
                Resolved::Recall(record) => entry.push(&Record::Recalled(record.clone())),
                Resolved::Replaced => {}
            }
            changes.push(waiting);
        }
        changes
    }

    /// The oldest entry is durable. `superseded`: the list names state of cursors that is older than the open ledger.
    pub(in crate::segment) fn apply_group(&mut self, entry: EntryId, superseded: bool) -> Applied {
        let mut applied = Applied::default();
        let Some(group) = self.lane.pop() else { return applied };
        self.shared.metrics().settle_entries.inc();
        self.durable_entries += 1;
        match group {
            Group::Changes { entry: bytes, changes, dedup } => {
                self.delta_bytes += bytes.len() as u64;
                applied.replay = dedup.and_then(|next| self.replay_mark(next, entry, 1));
                self.shared.metrics().settles.inc_by(changes.len() as u64);
                applied.changes = true;
                self.apply_changes(changes, &mut applied);
            }
            // Its size is not known yet, so nothing below can be decided.
            Group::Snapshot { last: None, .. } => {
                self.queue_snapshot_entry();
                return applied;
            }
            Group::Snapshot { last: Some((count, next)), .. } => {
                applied.replay = self.replay_mark(next, entry, count);
                self.shared.metrics().snapshots.inc();
                self.delta_bytes = 0;
                self.trim_after = superseded.then_some(entry).or(self.trim_after);
            }
        }
        let snapshot_after = self.shared.config().snapshot_after_bytes;
        self.snapshot_wanted |= self.delta_bytes > snapshot_after.max(2 * self.snapshot_bytes);
        if self.lane.length() >= self.roll_bytes() {
            self.lane.want_roll();
        }
        applied
    }

    /// The location of the last `entries` entries, which record where a load starts its replay.
    fn replay_mark(
        &self,
        next: Offset,
        last: EntryId,
        entries: u64,
    ) -> Option<(Offset, (LedgerId, EntryRange))> {
        let ledger = self.lane.writer().map(LedgerWriter::id)?;
        let first = EntryId(last.0.saturating_sub(entries.saturating_sub(1)));
        Some((next, (ledger, EntryRange { first, last })))
    }

    /// A change is visible and answered only after its record is acknowledged (C3). A recall is visible earlier (L12).
    fn apply_changes(&mut self, mut changes: Vec<Waiting>, applied: &mut Applied) {
        let mut has_outcomes = false;
        for Waiting { change, answer } in changes.drain(..) {
            let result = match change {
                Resolved::Create(id, cursor) => {
                    let mut cursors = self.shared.cursors.lock();
                    Ok(cursors.entry(id).or_insert(cursor).mark_delete_next())
                }
                Resolved::Remove(id) => {
                    self.shared.cursors.lock().remove(&id);
                    Ok(Offset(0))
                }
                Resolved::Replaced => Ok(Offset(0)),
                Resolved::Recall(_) => {
                    self.limit_recalls();
                    Ok(Offset(0))
                }
                Resolved::Record(id, Decided { record: outcome @ Record::AcksEnded(_), .. }) => {
                    has_outcomes = true;
                    self.apply_outcome(id, &outcome, applied);
                    Ok(Offset(0))
                }
                Resolved::Record(id, decided) => {
                    self.unqueue(id, &decided);
                    let of_policy = answer.is_none() && !decided.is_droppable();
                    applied.unawaited.extend(of_policy.then_some(id));
                    if matches!(decided.record, Record::Reset(_)) {
                        self.restate.insert(id);
                    }
                    match self.shared.cursors.lock().get_mut(&id) {
                        Some(cursor) => {
                            cursor.apply(&decided.record);
                            match &decided.record {
                                Record::PendingAck(ack) => cursor.pending_acks().outdates(ack),
                                _ => None,
                            }
                            .map_or(Ok(cursor.mark_delete_next()), |fence| {
                                Err(SettleError::Outdated { fence })
                            })
                        }
                        None => Err(SettleError::UnknownCursor),
                    }
                }
            };
            if let Some(answer) = answer {
                let _ = answer.send(result);
            }
        }
        if changes.capacity() == 1 {
            self.spare_changes = changes;
        }
        if has_outcomes {
            self.shared.announce_end();
        }
    }

    fn limit_recalls(&mut self) {
        if self.shared.recalls.runs() > recalls::RUNS_MAX
            && self.forget_oldest_recalls(recalls::RUNS_MAX)
            && !std::mem::replace(&mut self.reported_forgotten_recalls, true)
        {
            tracing::warn!(
                topic = self.shared.segment.topic.0,
                segment = self.shared.segment.segment,
                limit = recalls::RUNS_MAX,
                "the segment forgets its oldest recalls: a subscription that starts or seeks before them gets those messages. To prevent that, shorten the topic's retention"
            );
        }
    }

    fn apply_outcome(&mut self, id: SubscriptionId, outcome: &Record, applied: &mut Applied) {
        let mut cursors = self.shared.cursors.lock();
        let Some(cursor) = cursors.get_mut(&id) else { return };
        let before = cursor.mark_delete_next();
        cursor.apply(outcome);
        if cursor.mark_delete_next() < before {
            self.restate.insert(id);
            applied.moved_back.push(id);
        }
        self.shared.acks_ended.fetch_add(1, Ordering::Release);
    }

    /// Requeues the groups that were not acknowledged in the closed cursor-log ledger, after the snapshot.
    pub(super) fn requeue_groups(&mut self) {
        self.unsent_snapshot = None;
        for group in self.lane.take_pending().into_iter().rev() {
            if let Group::Changes { changes, .. } = group {
                for waiting in changes.into_iter().rev() {
                    match !waiting.is_droppable() {
                        true => self.waiting.push_front(waiting),
                        // Leases are not worth a second try (L2).
                        false => self.forget_leases(waiting),
                    }
                }
            }
        }
    }
}
