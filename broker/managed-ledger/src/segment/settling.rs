//! The cursor side of a segment: changes of cursors are decided, wait, are written in groups, and apply once they are durable
//! (C1..C6).

mod groups;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::{Arc, atomic::Ordering},
};

use geminga_ledger::LedgerWriter;
use geminga_proto::{
    Feature,
    due_index::DueIndex,
    ids::{EntryId, Offset, SubscriptionId},
    storage::v1::{Copied, DedupSnapshot, DueStart, PendingAck, Recalled, cursor_record::Record},
};

use self::groups::{Group, UnsentSnapshot};
use super::{CursorChange, Shared, lane::Lane, publishing::Answer};
use crate::{
    cursor::{Bounds, Cursor, CursorError, Decided, LOST_DECISIONS},
    cursor_log::{EntryEncoder, LogState},
    due_blocks::UNSAVED_BLOCKS_MAX,
    error::SettleError,
    recalls,
    types::{LeaseRecord, Settlement, Start},
};

/// Runs of leases that may wait for the log; more are dropped (L2).
const LEASE_RUNS_QUEUED_MAX: usize = 16_384;
/// Earlier versions write all runs of a cursor into one entry.
const HOLES_MAX_BEFORE: usize = 200_000;
/// The holes that a new cursor may have, because it is written in one entry. Its dispatcher makes the others (C8).
const START_HOLES_MAX: usize = 100_000;

impl Shared {
    /// The runs that a cursor may have settled above mark-delete: as many as every version in the cluster can store (U2).
    pub(super) fn holes_max(&self) -> usize {
        let level = self.resources.feature_level.load(Ordering::Relaxed);
        let holes_max = self.config().holes_max;
        if level >= Feature::ManyHoles.level() {
            holes_max
        } else {
            holes_max.min(HOLES_MAX_BEFORE)
        }
    }

    /// The index of due times, if every version in the cluster reads its records (U2).
    fn due_index_to_store(&self) -> Option<&DueIndex> {
        let level = self.resources.feature_level.load(Ordering::Relaxed);
        (level >= Feature::DueIndex.level()).then_some(&self.due_index)
    }

    /// Whether that index has changed enough for a write of its own.
    pub(super) fn has_unsaved_due_times(&self) -> bool {
        self.due_index_to_store().is_some_and(|index| index.unsaved() >= UNSAVED_BLOCKS_MAX)
    }
}

/// Changes apply in the order in which they were decided: those in the lane first, then the waiting ones. A change in either is
/// counted in `queued`, or in `queued_leases` if no caller waits for it, so that a cursor's limits include changes in flight.
pub(super) struct Settling {
    shared: Arc<Shared>,
    /// The cursor log. Its ledgers are opened and closed by the owner; what goes into it is decided here.
    pub(super) lane: Lane<Group>,
    waiting: VecDeque<Waiting>,
    encoder: EntryEncoder,
    /// The emptied list of an earlier group with one change.
    spare_changes: Vec<Waiting>,
    queued: BTreeMap<SubscriptionId, Queued>,
    /// Runs of leases that are on their way.
    queued_leases: usize,
    /// The number of lease records in `waiting`.
    lease_records: usize,
    /// Cursors that were reset, until their state is written once more.
    restate: BTreeSet<SubscriptionId>,
    /// Entries of the cursor log that the load found lost.
    lost: u64,
    /// A full snapshot is to be written.
    snapshot_wanted: bool,
    /// While there is one, the lane is not empty.
    unsent_snapshot: Option<Box<UnsentSnapshot>>,
    snapshot_bytes: u64,
    /// Bytes of changes since the last snapshot.
    delta_bytes: u64,
    /// Superseded ledgers of the log may be deleted once the snapshot up to this entry is read back (C4).
    trim_after: Option<EntryId>,
    /// This owner has logged that it forgets old recalls.
    reported_forgotten_recalls: bool,
    /// The number of entries that this owner has stored in the cursor log.
    pub(super) durable_entries: u64,
    /// The origin of the cursors, on standby or while a compaction is owed.
    pub(super) copied: Option<Box<Copied>>,
}

/// A cursor change that waits for its record.
pub(super) struct Waiting {
    change: Resolved,
    /// None: nobody waits.
    answer: Option<Answer<Offset, SettleError>>,
}

impl Waiting {
    fn is_droppable(&self) -> bool {
        matches!(&self.change, Resolved::Record(_, decided) if decided.is_droppable())
    }
}

/// One cursor's changes in flight to the log, which count against the cursor's limits.
#[derive(Debug, Default)]
struct Queued {
    runs: usize,
    decisions: u64,
    /// The number of resets, and the target of the last one.
    resets: usize,
    reset_to: Option<Offset>,
}

/// A cursor change with everything decided.
pub(super) enum Resolved {
    /// Creates the cursor, unless it exists by then.
    Create(SubscriptionId, Cursor),
    /// Removes the cursor, if it exists by then.
    Remove(SubscriptionId),
    /// A record, which gets the reset epoch that applies when it is written.
    Record(SubscriptionId, Decided),
    Recall(Recalled),
    /// Has no record, and only waits for the snapshot before it.
    Replaced,
}

impl Settling {
    /// `lost`: entries of the cursor log that the load found lost.
    pub(super) fn new(shared: Arc<Shared>, lost: u64, copied: Option<Box<Copied>>) -> Self {
        Self {
            shared,
            lane: Lane::new(),
            waiting: VecDeque::new(),
            encoder: EntryEncoder::default(),
            spare_changes: Vec::new(),
            queued: BTreeMap::new(),
            queued_leases: 0,
            lease_records: 0,
            restate: BTreeSet::new(),
            lost,
            snapshot_wanted: false,
            unsent_snapshot: None,
            snapshot_bytes: 0,
            delta_bytes: 0,
            trim_after: None,
            reported_forgotten_recalls: false,
            durable_entries: 0,
            copied,
        }
    }

    // ---- the ledger ----

    /// Opens a new ledger, which gets a full snapshot and then the waiting changes (C5).
    pub(super) fn open(&mut self, writer: LedgerWriter) {
        self.lane.open(writer);
        (self.delta_bytes, self.trim_after) = (0, None);
        self.requeue_groups();
        self.snapshot_wanted = true;
    }

    /// The size at which a ledger rolls. It excludes the initial snapshot, because a large snapshot alone is no reason to start
    /// another ledger with the same snapshot.
    pub(super) fn roll_bytes(&self) -> u64 {
        self.shared.config().cursor_roll_bytes + self.snapshot_bytes
    }

    /// The open ledger, and the end of the snapshot in it that supersedes all ledgers before, if one does.
    pub(super) fn take_superseding(&mut self) -> Option<(LedgerWriter, EntryId)> {
        let last = self.trim_after.take()?;
        Some((self.lane.writer()?.clone(), last))
    }

    // ---- what waits ----

    /// The number of queued changes.
    pub(super) fn waiting(&self) -> usize {
        self.waiting.len()
    }

    /// Whether nothing is waiting or in flight.
    pub(super) fn is_quiet(&self) -> bool {
        self.waiting.is_empty() && self.lane.is_empty()
    }

    /// Some changes wait that are not dropped when there is no ledger.
    pub(super) fn is_awaited(&self) -> bool {
        self.waiting.len() > self.lease_records
    }

    /// The state that a snapshot of the cursor log would hold now.
    pub(super) fn log_state(&self, dedup: DedupSnapshot) -> LogState {
        let view = &self.shared.view;
        let recalled =
            self.shared.recalls.keep_from(view.kept_from().min(view.first_offset_with_view()));
        let index = self.shared.due_index_to_store();
        let due_blocks = index.map(|index| index.blocks(self.shared.now_ms())).unwrap_or_default();
        LogState {
            cursors: self.shared.cursors.lock().clone(),
            recalled,
            due_blocks,
            dedup,
            copied: self.copied.as_deref().cloned(),
            lost: 0,
        }
    }

    /// Takes another cluster's cursors and recalls, and answers when a snapshot of them is durable. They apply at once, since no
    /// consumer uses a standby.
    pub(super) fn replace(
        &mut self,
        state: LogState,
        copied: Copied,
        answer: Answer<Offset, SettleError>,
    ) {
        *self.shared.cursors.lock() = state.cursors;
        self.shared.recalls.replace(state.recalled);
        (self.copied, self.snapshot_wanted) = (Some(Box::new(copied)), true);
        self.queue(Resolved::Replaced, Some(answer));
    }

    /// The first offset that some cursor has not settled, including a cursor that is about to be created, a seek in progress and
    /// a pending commit (M3). Reserved cursors do not count.
    pub(super) fn slowest_cursor(&self) -> Option<Offset> {
        let opening = self.in_flight().filter_map(|change| match change {
            Resolved::Create(_, cursor) => Some(cursor.mark_delete_next()),
            Resolved::Record(_, Decided { record: Record::Reset(reset), .. }) => {
                Some(Offset(reset.mark_delete_next))
            }
            Resolved::Record(_, Decided { record: Record::PendingAck(ack), .. }) => {
                ack.commit.as_ref().map(|commit| Offset(commit.left_at))
            }
            Resolved::Remove(_)
            | Resolved::Record(..)
            | Resolved::Recall(_)
            | Resolved::Replaced => None,
        });
        let cursors = self.shared.cursors.lock();
        let commits = cursors.values().flat_map(|cursor| cursor.pending_acks().commit_targets());
        let keeping = cursors.iter().filter(|(id, one)| !self.shared.is_reserved(**id, one));
        keeping.map(|(_, one)| one.mark_delete_next()).chain(commits).chain(opening).min()
    }

    /// The changes that are decided and not durable yet.
    fn in_flight(&self) -> impl Iterator<Item = &Resolved> {
        let sent = self.lane.pending().flat_map(Group::changes);
        self.waiting.iter().chain(sent).map(|waiting| &waiting.change)
    }

    /// Whether the cursor's durable state is its latest: no change of it is in flight, and the claim is confirmed (O3).
    fn is_current(&self, id: SubscriptionId) -> bool {
        self.shared.resources.client.lease_status().confirmed()
            && self.in_flight().all(|change| match change {
                Resolved::Create(of, _) | Resolved::Remove(of) | Resolved::Record(of, _) => {
                    *of != id
                }
                Resolved::Recall(_) | Resolved::Replaced => true,
            })
    }

    /// The pending acks and pending commits that are not durable yet.
    pub(super) fn acks_in_flight(&self) -> impl Iterator<Item = &PendingAck> {
        self.in_flight().filter_map(|change| match change {
            Resolved::Record(_, Decided { record: Record::PendingAck(ack), .. }) => Some(ack),
            _ => None,
        })
    }

    // ---- deciding ----

    /// Decides a change; `Err` holds an answer that needs no record.
    pub(super) fn resolve(
        &self,
        change: CursorChange,
    ) -> Result<Resolved, Result<Offset, SettleError>> {
        if self.shared.role().is_standby {
            return Err(Err(SettleError::Standby));
        }
        // A waiting change may create or remove the cursor, so its existence is known only when this change is processed.
        let settled = self.is_quiet();
        let by_policy = matches!(change, CursorChange::SettleByPolicy(..));
        if let CursorChange::Settle(_, settlement) = &change
            && let Settlement::PendingAck { txn, .. } | Settlement::PendingCommit { txn, .. } =
                settlement
            && !self.shared.transactions.lock().is_joined(*txn)
        {
            return Err(Err(SettleError::TxnNotOpen));
        }
        match change {
            CursorChange::Create(id, start) => {
                let existing = self.shared.cursors.lock().get(&id).map(Cursor::mark_delete_next);
                match existing {
                    Some(next) if settled => Err(Ok(next)),
                    _ => Ok(Resolved::Create(id, self.new_cursor(id, start))),
                }
            }
            CursorChange::Remove(id)
                if settled && !self.shared.cursors.lock().contains_key(&id) =>
            {
                Err(Ok(Offset(0)))
            }
            CursorChange::Remove(id) => Ok(Resolved::Remove(id)),
            CursorChange::Recall(offset, due_ms) => self.begin_recall(offset, due_ms).map_err(Err),
            CursorChange::Settle(id, settlement) | CursorChange::SettleByPolicy(id, settlement) => {
                let cursors = self.shared.cursors.lock();
                let Some(cursor) = cursors.get(&id) else {
                    return Err(Err(SettleError::UnknownCursor));
                };
                let mut resolved = self.decide(id, cursor, settlement).map_err(Err)?;
                if let Resolved::Record(_, decided) = &mut resolved
                    && let Record::Acked(acked) = &mut decided.record
                {
                    acked.by_policy = by_policy;
                }
                if let Resolved::Record(_, decided) = &resolved
                    && cursor.has_committed(&decided.record)
                    && self.is_current(id)
                {
                    self.shared.metrics().unchanged_commits.inc();
                    self.shared.unchanged_commits.fetch_add(1, Ordering::Relaxed);
                    return Err(Ok(cursor.mark_delete_next()));
                }
                Ok(resolved)
            }
        }
    }

    /// Unlike other changes, a recall applies at once. Whatever a dispatcher settles because of it follows its record in the log, or a
    /// snapshot that has it. A repeat gets a record too, because the first one may have failed.
    fn begin_recall(&self, offset: Offset, due_ms: u64) -> Result<Resolved, SettleError> {
        let (recalls, end) = (&self.shared.recalls, *self.shared.end.borrow());
        if offset >= end {
            return Err(SettleError::OutOfRange { end });
        }
        // Recalls that are not due are never forgotten, so they have a limit of their own.
        let limit = self.shared.holes_max();
        let is_full = recalls.runs() >= limit && !recalls.contains(offset.0);
        if is_full && !self.forget_oldest_recalls(limit.saturating_sub(1)) {
            return Err(SettleError::TooManyRecalls { limit });
        }
        match recalls.add(offset.0, || self.shared.resources.time.wall_ms() >= due_ms) {
            true => Ok(Resolved::Recall(recalls::record(offset))),
            false => Err(SettleError::AlreadyDue),
        }
    }

    /// Returns whether any was forgotten.
    fn forget_oldest_recalls(&self, runs_max: usize) -> bool {
        let not_due = self.shared.dues.lock().stored_spans.offsets(self.shared.now_ms());
        self.shared.recalls.forget_oldest(runs_max, &not_due)
    }

    fn new_cursor(&self, id: SubscriptionId, start: Start) -> Cursor {
        let (view, stable) = (&self.shared.view, self.shared.stable_offset());
        let reads_uncommitted = self.shared.dues.lock().addressed.uncommitted_readers.contains(&id);
        let at = |next| Cursor::starting_at(next, self.lost.saturating_mul(LOST_DECISIONS));
        match start {
            Start::Earliest => at(view.first_offset_with_view()),
            Start::NoOffset => at(view.first_offset_with_view()).without_offset(),
            Start::Latest if reads_uncommitted => at(*self.shared.end.borrow()),
            Start::Latest => at(stable),
            Start::At(offset) => at(offset.min(stable).max(view.first_offset())),
            Start::LatestWithDelayed => {
                let (first, time_ms) = (view.first_offset().min(stable), self.shared.now_ms());
                let holes_max = START_HOLES_MAX.min(self.shared.holes_max() / 2);
                let dues = self.shared.dues.lock();
                let runs = dues.maybe_not_due((first.0, stable.0), time_ms, holes_max);
                at(first).with_delayed(DueStart { end_offset: stable.0, time_ms }, &runs)
            }
        }
    }

    fn decide(
        &self,
        id: SubscriptionId,
        cursor: &Cursor,
        settlement: Settlement,
    ) -> Result<Resolved, SettleError> {
        let bounds = self.bounds(id);
        let decided = match settlement {
            Settlement::Commit { commit, back } => cursor.decide_commit(id, commit, back, &bounds),
            other => cursor.settle(id, &other, &bounds),
        };
        let decided = decided.map_err(|error| match error {
            CursorError::OutOfRange => SettleError::OutOfRange { end: bounds.end },
            CursorError::TooManyRuns { limit } => SettleError::TooManyHoles { limit },
            CursorError::Conflict => SettleError::TxnConflict,
        })?;
        Ok(Resolved::Record(id, decided))
    }

    fn bounds(&self, id: SubscriptionId) -> Bounds {
        let (queued, config) = (self.queued.get(&id), self.shared.config());
        Bounds {
            first: self.shared.view.first_offset_with_view(),
            end: *self.shared.end.borrow(),
            holes_max: self.shared.holes_max(),
            record_bytes_max: config.cursor_record_bytes_max,
            queued_runs: queued.map_or(0, |queued| queued.runs),
            queued_decisions: queued.map_or(0, |queued| queued.decisions),
            reset_to: queued.and_then(|queued| queued.reset_to),
        }
    }

    /// Queues the change for its record. The caller is answered once that is durable.
    pub(super) fn queue(&mut self, change: Resolved, answer: Option<Answer<Offset, SettleError>>) {
        if let Resolved::Record(id, decided) = &change
            && !decided.is_droppable()
        {
            let queued = self.queued.entry(*id).or_default();
            queued.runs += decided.runs;
            queued.decisions += decided.decisions;
            if let Record::Reset(reset) = &decided.record {
                queued.resets += 1;
                queued.reset_to = Some(Offset(reset.mark_delete_next));
            }
        }
        let waiting = Waiting { change, answer };
        self.lease_records += usize::from(waiting.is_droppable());
        self.waiting.push_back(waiting);
    }

    fn unqueue(&mut self, id: SubscriptionId, decided: &Decided) {
        if decided.is_droppable() {
            self.queued_leases = self.queued_leases.saturating_sub(decided.runs);
        } else if let Some(queued) = self.queued.get_mut(&id) {
            queued.runs = queued.runs.saturating_sub(decided.runs);
            queued.decisions = queued.decisions.saturating_sub(decided.decisions);
            let reset = usize::from(matches!(decided.record, Record::Reset(_)));
            queued.resets = queued.resets.saturating_sub(reset);
            queued.reset_to = queued.reset_to.filter(|_| queued.resets > 0);
            if queued.runs == 0 && queued.decisions == 0 && queued.resets == 0 {
                self.queued.remove(&id);
            }
        }
    }

    // ---- leases ----

    /// Logs first deliveries together with the awaited changes. They are the first to be dropped (L2). `may_write` says whether a
    /// record can be written.
    pub(super) fn log_leases(
        &mut self,
        id: SubscriptionId,
        leases: &[LeaseRecord],
        may_write: bool,
    ) {
        let runs = leases.iter().map(|lease| lease.ranges.len()).sum::<usize>();
        let pressed = self.queued_leases + runs > LEASE_RUNS_QUEUED_MAX
            || self.waiting.len() > self.shared.config().commands_max / 2;
        if pressed || !may_write {
            return self.count_dropped(runs);
        }
        let (decided, dropped) = {
            let cursors = self.shared.cursors.lock();
            let Some(cursor) = cursors.get(&id) else { return };
            let mut bounds = self.bounds(id);
            bounds.queued_runs += self.queued_leases;
            cursor.log_leases(id, leases, &bounds)
        };
        self.count_dropped(dropped);
        if let Some(decided) = decided {
            self.queued_leases += decided.runs;
            self.queue(Resolved::Record(id, decided), None);
        }
    }

    fn count_dropped(&self, runs: usize) {
        self.shared.metrics().leases_dropped.inc_by(runs as u64);
    }

    /// Leases that wait are no reason to wait for a ledger: they are forgotten.
    pub(super) fn drop_leases(&mut self) {
        let waiting = std::mem::take(&mut self.waiting);
        let (awaited, leases): (VecDeque<_>, VecDeque<_>) =
            waiting.into_iter().partition(|waiting| !waiting.is_droppable());
        self.waiting = awaited;
        self.lease_records = 0;
        leases.into_iter().for_each(|waiting| self.forget_leases(waiting));
    }

    fn forget_leases(&mut self, waiting: Waiting) {
        if let Resolved::Record(id, decided) = waiting.change {
            self.count_dropped(decided.runs);
            self.unqueue(id, &decided);
        }
    }

    // ---- the end ----

    /// Ends everything that waits for a record.
    pub(super) fn fail(&mut self, error: &SettleError) {
        self.requeue_groups();
        self.queued.clear();
        (self.queued_leases, self.lease_records) = (0, 0);
        for waiting in std::mem::take(&mut self.waiting) {
            if let Some(answer) = waiting.answer {
                let _ = answer.send(Err(error.clone()));
            }
        }
    }
}
