//! One subscription's cursor: mark-delete, runs, redelivery state, properties; and the records it leaves in the cursor log
//! (C1, C5).
//!
//! Records and snapshots use the same fields, so a later owner that reads them applies exactly what is applied here.

mod mark_delete;
mod pending_acks;
mod redelivery;

use std::collections::BTreeMap;

use geminga_proto::{
    ids::{Offset, SubscriptionId},
    offset_set::{OffsetSet, merge_runs, unpack},
    storage::v1::{
        Acked, AckedRuns, AcksEnded, BarrierOpened, Commit, CursorState, DeadLettered, Delivered,
        DueStart, ExternalLetter, GroupBegan, Idle, KeyTable, Leased, PendingAck, Redelivered,
        Reset, cursor_record::Record,
    },
    txn::TxnId,
};
use prost::Message;

pub(crate) use self::redelivery::LOST_DECISIONS;
pub use self::redelivery::{CONSUMER_BYTES_MAX, REASON_BYTES_MAX};
use self::{mark_delete::MarkDelete, pending_acks::PendingAcks, redelivery::RedeliveryState};
use crate::{
    run_map::RunMap,
    types::{CursorView, DeadLetterCounts, KeyOwner, LeaseRecord, RedeliveryView, Settlement},
};

/// The largest key table, encoded.
const KEY_TABLE_BYTES_MAX: usize = 256 << 10;

/// The commit of an external consumer that has no offset.
pub const NO_OFFSET: Commit =
    Commit { offset: -1, metadata: String::new(), leader_epoch: -1, left_at: 0, fence: 0 };

/// A cursor.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cursor {
    marks: MarkDelete,
    redelivery: RedeliveryState,
    pending_acks: PendingAcks,
    /// Rises with each explicit reset (C2).
    reset_epoch: u64,
    properties: BTreeMap<String, String>,
    commit: Option<Commit>,
    idle: Option<Idle>,
    delivered: Option<Delivered>,
    is_barrier_open: bool,
    due_start: Option<DueStart>,
    group_began: Option<u64>,
    external_letters: u64,
}

/// Why a settlement was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CursorError {
    /// A run ends before it starts or reaches the end of the log, or a number, name or attempt is invalid.
    #[error("an offset is not stored yet, or a run, number or name is invalid")]
    OutOfRange,
    /// More runs of settled messages than allowed, or more than fit into one record; settle the oldest messages first.
    #[error("the cursor would have more than {limit} runs")]
    TooManyRuns { limit: usize },
    #[error("an ack of a message is pending in another transaction")]
    Conflict,
}

/// The bounds against which a settlement is checked.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    /// The first offset kept.
    pub first: Offset,
    /// The first offset not confirmed.
    pub end: Offset,
    /// The maximum number of settled runs that a cursor may have above mark-delete.
    pub holes_max: usize,
    /// The number of such runs in records in flight.
    pub queued_runs: usize,
    /// The largest record of one change, bytes.
    pub record_bytes_max: usize,
    /// The number of decisions in records in flight.
    pub queued_decisions: u64,
    /// The target of the last pending reset. A settlement that is decided now comes after it.
    pub reset_to: Option<Offset>,
}

/// A settlement's record, to be applied once it is durable (C3).
#[derive(Clone, Debug, PartialEq)]
pub struct Decided {
    pub record: Record,
    /// The maximum number of runs that it adds.
    pub runs: usize,
    pub decisions: u64,
}

impl Decided {
    /// Whether this is a record of first deliveries' leases, which may be dropped (L2).
    #[must_use]
    pub fn is_droppable(&self) -> bool {
        matches!(&self.record, Record::Leased(leased) if !leased.exact)
    }
}

impl Cursor {
    /// A cursor that has settled everything below `next`. An earlier cursor that was lost to damage may have used dead-letter
    /// decision numbers up to `decisions_before`.
    #[must_use]
    pub fn starting_at(next: Offset, decisions_before: u64) -> Self {
        let redelivery = RedeliveryState::after_decisions(decisions_before);
        Self { marks: MarkDelete::new(next.0), redelivery, ..Self::default() }
    }

    /// The same cursor for an external consumer that has committed no offset.
    #[must_use]
    pub fn without_offset(mut self) -> Self {
        self.note_commit(Some(&NO_OFFSET));
        self
    }

    /// The same cursor, which has settled nothing else yet, for a subscription that begins at `start` (C8). Below that it leaves only
    /// these runs unsettled.
    #[must_use]
    pub(crate) fn with_delayed(mut self, start: DueStart, runs: &OffsetSet) -> Self {
        self.marks.settle_all(runs.gaps(self.marks.next(), start.end_offset));
        self.due_start = (!runs.is_empty()).then_some(start);
        self
    }

    /// The start of the subscription, while messages from before it are unsettled (C8).
    pub(crate) fn due_start(&self) -> Option<DueStart> {
        self.due_start.filter(|start| self.marks.next() < start.end_offset)
    }

    /// The first offset that counts against a backlog quota. Messages from before the start may be unsettled only because nobody has
    /// read them yet (C8).
    pub(crate) fn quota_start(&self) -> Offset {
        self.due_start().map_or(self.mark_delete_next(), |start| Offset(start.end_offset))
    }

    /// The first offset that is not settled.
    #[must_use]
    pub fn mark_delete_next(&self) -> Offset {
        Offset(self.marks.next())
    }

    /// The epoch of records written now. It increases with each reset (C2).
    #[must_use]
    pub fn reset_epoch(&self) -> u64 {
        self.reset_epoch
    }

    /// The offsets that are settled above mark-delete.
    pub(crate) fn settled_above(&self) -> &OffsetSet {
        self.marks.above()
    }

    pub(crate) fn pending_acks(&self) -> &PendingAcks {
        &self.pending_acks
    }

    /// The acks of each transaction; none if the cursor never had any.
    pub(crate) fn pending_ack_view(&self) -> Option<Vec<(TxnId, Vec<LeaseRecord>)>> {
        self.pending_acks.had_acks.then(|| self.pending_acks.view())
    }

    /// The unsettled runs below `offset`, with exclusive ends.
    pub(crate) fn open_below(&self, offset: Offset) -> impl Iterator<Item = (u64, u64)> + '_ {
        self.marks.open(0, offset.0)
    }

    /// The offsets from mark-delete up to `end`.
    pub(crate) fn offsets_below(&self, end: Offset) -> std::ops::Range<u64> {
        self.marks.next().min(end.0)..end.0
    }

    /// The number of unsettled messages; `end` is the first unconfirmed offset.
    pub(crate) fn backlog(&self, end: Offset) -> u64 {
        end.0.saturating_sub(self.marks.next()).saturating_sub(self.marks.above().len())
    }

    /// Treats everything below `first` as settled, because it is no longer stored.
    pub fn settle_trimmed(&mut self, first: Offset) {
        let kept = self.commit_to_keep().filter(|_| first.0 > self.marks.next());
        self.settle_below(first.0);
        self.note_commit(kept.as_ref());
    }

    /// Drops the parts that refer to this cluster's owners, consumers and coordinators (SB5).
    pub(crate) fn forget_cluster(&mut self) {
        (self.idle, self.delivered) = (None, None);
        self.pending_acks.clear();
        self.redelivery.forget_consumers();
        if let Some(commit) = &mut self.commit {
            commit.fence = 0;
        }
    }

    /// An entry of the log was lost; see [`RedeliveryState::skip_numbers`].
    pub(crate) fn skip_numbers(&mut self) {
        self.redelivery.skip_numbers();
        self.delivered = None; // the entry may have had a higher bound
    }

    /// The record of a settlement, to be applied once it is durable (C3).
    ///
    /// Runs are merged before they are counted, so filling a hole is always accepted. So is any number of changes that end an
    /// attempt, because a subscription that cannot record them is stuck. The dispatcher limits their number.
    ///
    /// # Errors
    /// [`CursorError`].
    pub fn settle(
        &self,
        id: SubscriptionId,
        settlement: &Settlement,
        bounds: &Bounds,
    ) -> Result<Decided, CursorError> {
        if let Some(to) = bounds.reset_to {
            let fresh = Self::starting_at(to, self.redelivery.dead_letters());
            let after = Self { reset_epoch: self.reset_epoch, ..fresh };
            return after.settle(id, settlement, &Bounds { reset_to: None, ..*bounds });
        }
        let (subscription, reset_epoch) = (id.0, self.reset_epoch);
        let record = Acked { subscription, reset_epoch, ..Acked::default() };
        let pending_ack = |txn: TxnId| PendingAck {
            subscription,
            reset_epoch,
            txn: txn.to_bytes(),
            ..PendingAck::default()
        };
        let plain = |record| Ok(Decided { record, runs: 0, decisions: 0 });
        let stored = |first: Offset, last: Offset| first <= last && last < bounds.end;
        let check = |fine: bool| if fine { Ok(()) } else { Err(CursorError::OutOfRange) };
        let decided = match settlement {
            Settlement::UpTo(offset) => {
                check(*offset < bounds.end)?;
                plain(Record::Acked(Acked { up_to: Some(offset.0), ..record }))
            }
            Settlement::Accept(runs) => {
                check(runs.iter().all(|(first, last)| stored(*first, *last)))?;
                let (joined, runs) = self.join_runs(runs.iter(), bounds)?;
                let ranges = joined.into_iter().flat_map(|(first, end)| [first, end - 1]).collect();
                let record = Record::Acked(Acked { ranges, ..record });
                Ok(Decided { record, runs, decisions: 0 })
            }
            Settlement::PendingAck { txn, acked } => {
                let ranges = || acked.iter().flat_map(|one| &one.ranges);
                check(ranges().all(|(first, last)| stored(*first, *last)))?;
                check(acked.iter().all(|one| one.name.len() <= CONSUMER_BYTES_MAX))?;
                let mut pending =
                    ranges().flat_map(|run| self.pending_acks.within(run.0.0, run.1.0 + 1));
                if pending.any(|run| run.2 != *txn) {
                    return Err(CursorError::Conflict);
                }
                // A commit cannot be refused, so the runs that it adds count from now on (TX13).
                let queued_runs = bounds.queued_runs + self.pending_acks.runs();
                let (_, runs) = self.join_runs(ranges(), &Bounds { queued_runs, ..*bounds })?;
                let acked = acked.iter().map(redelivery::wire_lease).collect();
                let record = Record::PendingAck(PendingAck { acked, ..pending_ack(*txn) });
                Ok(Decided { record, runs, decisions: 0 })
            }
            Settlement::PendingCommit { txn, commit } => {
                let left_at = u64::try_from(commit.offset)
                    .map_or(self.marks.next(), |to| to.min(bounds.end.0).max(bounds.first.0));
                let commit = Some(Commit { left_at, ..Commit::clone(commit) });
                plain(Record::PendingAck(PendingAck { commit, ..pending_ack(*txn) }))
            }
            Settlement::Stamp(stamp) => plain(pending_acks::stamp_record(id, *stamp)),
            &Settlement::Idle { owner_epoch, idle_ms } => {
                plain(Record::Idle(Idle { subscription, owner_epoch, idle_ms }))
            }
            Settlement::Delivered { owner_epoch, packed } => {
                let (owner_epoch, packed) = (*owner_epoch, packed.clone());
                plain(Record::Delivered(Delivered { subscription, owner_epoch, packed }))
            }
            Settlement::GroupBegan(offset) => {
                plain(Record::GroupBegan(GroupBegan { subscription, offset: offset.0 }))
            }
            Settlement::ExternalLetter => {
                plain(Record::ExternalLetter(ExternalLetter { subscription }))
            }
            Settlement::BarrierOpened => {
                plain(Record::BarrierOpened(BarrierOpened { subscription, reset_epoch }))
            }
            Settlement::Redeliver(messages) => {
                check(messages.iter().all(|one| stored(one.first, one.last) && one.attempt > 0))?;
                // Of several for one message the last one counts.
                let mut joined = RunMap::default();
                for one in messages {
                    let pending = (one.attempt, one.due_ms, one.suspect);
                    joined.insert(one.first.0, one.last.0 + 1, pending);
                }
                let pending = joined.iter().map(redelivery::wire_pending).collect();
                plain(Record::Redelivered(Redelivered { subscription, pending, reset_epoch }))
            }
            Settlement::DeadLetter(decisions) => {
                let before = self.redelivery.dead_letters().checked_add(bounds.queued_decisions);
                check(before.is_some_and(|before| redelivery::is_dense(decisions, before)))?;
                check(decisions.iter().all(|one| stored(one.offset, one.offset)))?;
                let dead = decisions.iter().map(redelivery::wire_dead).collect();
                let record = Record::DeadLettered(DeadLettered { subscription, dead, reset_epoch });
                Ok(Decided { record, runs: 0, decisions: decisions.len() as u64 })
            }
            Settlement::Keys(owners) => {
                let sound = |one: &KeyOwner| {
                    one.first <= one.last && one.consumer.len() <= CONSUMER_BYTES_MAX
                };
                check(owners.iter().all(sound))?;
                let keys = owners.iter().map(redelivery::wire_key).collect();
                let table = KeyTable { subscription, keys };
                if table.encoded_len() > KEY_TABLE_BYTES_MAX {
                    return Err(CursorError::TooManyRuns { limit: bounds.holes_max });
                }
                plain(Record::Keys(table))
            }
            Settlement::Leases(leases) => {
                let sound = |one: &LeaseRecord| {
                    one.name.len() <= CONSUMER_BYTES_MAX
                        && one.ranges.iter().all(|(first, last)| stored(*first, *last))
                };
                check(leases.iter().all(sound))?;
                if leases.iter().map(|lease| lease.ranges.len()).sum::<usize>() > bounds.holes_max {
                    return Err(CursorError::TooManyRuns { limit: bounds.holes_max });
                }
                let leases = leases.iter().map(redelivery::wire_lease).collect();
                let (exact, part) = (true, false);
                plain(Record::Leased(Leased { subscription, leases, reset_epoch, exact, part }))
            }
            Settlement::Reset(to) => {
                let mark_delete_next = to.0.min(bounds.end.0).max(bounds.first.0);
                let reset_epoch = reset_epoch + 1;
                plain(Record::Reset(Reset {
                    subscription,
                    mark_delete_next,
                    reset_epoch,
                    commit: None,
                }))
            }
            Settlement::Commit { commit, back } => {
                return self.decide_commit(id, commit.clone(), *back, bounds);
            }
        }?;
        // A key table has a limit of its own.
        let fits = matches!(settlement, Settlement::Keys(_))
            || decided.record.encoded_len() <= bounds.record_bytes_max;
        if fits { Ok(decided) } else { Err(CursorError::TooManyRuns { limit: bounds.holes_max }) }
    }

    /// As [`Self::settle`] for a [`Settlement::Commit`], which moves into the record. A pending reset makes no difference to it.
    pub(crate) fn decide_commit(
        &self,
        id: SubscriptionId,
        commit: Commit,
        back: bool,
        bounds: &Bounds,
    ) -> Result<Decided, CursorError> {
        let to = u64::try_from(commit.offset)
            .ok()
            .or(back.then_some(commit.left_at))
            .map(|to| to.min(bounds.end.0).max(bounds.first.0));
        let (subscription, reset_epoch, commit) = (id.0, self.reset_epoch, Some(commit));
        let record = if let Some(mark_delete_next) = to.filter(|_| back) {
            let reset_epoch = reset_epoch + 1;
            Record::Reset(Reset { subscription, mark_delete_next, reset_epoch, commit })
        } else {
            let up_to = to.and_then(|to| to.checked_sub(1));
            Record::Acked(Acked { subscription, reset_epoch, up_to, commit, ..Acked::default() })
        };
        if record.encoded_len() > bounds.record_bytes_max {
            return Err(CursorError::TooManyRuns { limit: bounds.holes_max });
        }
        Ok(Decided { record, runs: 0, decisions: 0 })
    }

    /// Merges inclusive runs that are to be settled into half-open ones from mark-delete on. Also returns the number of runs that
    /// they add to the cursor.
    fn join_runs<'a>(
        &self,
        runs: impl Iterator<Item = &'a (Offset, Offset)>,
        bounds: &Bounds,
    ) -> Result<(Vec<(u64, u64)>, usize), CursorError> {
        let next = self.marks.next();
        let mut joined: Vec<(u64, u64)> =
            runs.map(|(first, last)| (first.0.max(next), last.0 + 1)).collect();
        joined.retain(|run| run.0 < run.1);
        merge_runs(&mut joined);
        // A dead letter whose copy is stored must be settled, at any offset.
        let counted =
            joined.iter().filter(|run| run.0 > next && !self.redelivery.is_dead(run.0, run.1));
        let growth = counted.map(|run| 1 - self.marks.joined_by(run.0, run.1) as isize);
        let runs = usize::try_from(growth.sum::<isize>()).unwrap_or(0);
        if runs > 0 && self.marks.above().runs() + runs + bounds.queued_runs > bounds.holes_max {
            return Err(CursorError::TooManyRuns { limit: bounds.holes_max });
        }
        Ok((joined, runs))
    }

    /// The record of leases that is written without waiting (L2), for stored messages and as far as they fit; none if nothing is
    /// left. Also returns the numbers of runs that were included and that did not fit.
    #[must_use]
    pub fn log_leases(
        &self,
        id: SubscriptionId,
        leases: &[LeaseRecord],
        bounds: &Bounds,
    ) -> (Option<Decided>, usize) {
        let held = self.runs() + self.redelivery.lease_runs() + bounds.queued_runs;
        let (mut capacity, mut dropped, mut logged) = (bounds.holes_max.saturating_sub(held), 0, 0);
        let mut kept = Vec::new();
        for lease in leases.iter().filter(|lease| lease.name.len() <= CONSUMER_BYTES_MAX) {
            let ranges =
                lease.ranges.iter().filter(|(first, last)| first <= last && *last < bounds.end);
            let ranges: Vec<(Offset, Offset)> = ranges
                .flat_map(|(first, last)| self.marks.open(first.0, last.0 + 1))
                .map(|(first, end)| (Offset(first), Offset(end - 1)))
                .collect();
            let fits = ranges.len().min(capacity);
            (capacity, dropped, logged) =
                (capacity - fits, dropped + ranges.len() - fits, logged + fits);
            if fits > 0 {
                let ranges = ranges[..fits].to_vec();
                kept.push(redelivery::wire_lease(&LeaseRecord { ranges, ..lease.clone() }));
            }
        }
        let (subscription, reset_epoch) = (id.0, self.reset_epoch);
        let (exact, part) = (false, false);
        let record = Leased { subscription, leases: kept, reset_epoch, exact, part };
        if record.leases.is_empty() || record.encoded_len() > bounds.record_bytes_max {
            return (None, dropped + logged);
        }
        (Some(Decided { record: Record::Leased(record), runs: logged, decisions: 0 }), dropped)
    }

    fn runs(&self) -> usize {
        self.marks.above().runs() + self.redelivery.runs()
    }

    /// Runs of messages that wait for another attempt, or are with a consumer for one.
    #[must_use]
    pub fn pending_runs(&self) -> usize {
        self.redelivery.pending_runs()
    }

    /// Applies a record of this cursor. A record of an earlier reset epoch is ignored (C2), and invalid numbers settle nothing. A
    /// record of a later epoch shows that a reset was lost to damage. Its target is unknown, so all retained messages are
    /// redelivered (C4).
    pub fn apply(&mut self, record: &Record) {
        let epoch = match record {
            Record::Acked(record) => record.reset_epoch,
            Record::AckedRuns(record) => record.reset_epoch,
            Record::Redelivered(record) => record.reset_epoch,
            Record::Leased(record) => record.reset_epoch,
            Record::DeadLettered(record) => record.reset_epoch,
            Record::PendingAck(record) => record.reset_epoch,
            Record::AcksEnded(record) => record.reset_epoch,
            Record::BarrierOpened(record) => record.reset_epoch,
            Record::Stamped(stamped) => return self.pending_acks.raise_stamp(stamped),
            Record::Keys(table) => return self.redelivery.apply_keys(table),
            Record::Idle(idle) => {
                self.idle = Some(*idle);
                return;
            }
            Record::Delivered(delivered) => {
                self.delivered = Some(delivered.clone());
                return;
            }
            Record::ExternalLetter(_) => {
                self.external_letters += 1;
                return;
            }
            Record::GroupBegan(began) => {
                self.group_began = Some(began.offset.min(self.group_began.unwrap_or(u64::MAX)));
                return;
            }
            Record::Reset(reset) if reset.reset_epoch > self.reset_epoch => {
                self.reset(reset.mark_delete_next, reset.reset_epoch);
                return self.note_commit(reset.commit.as_ref());
            }
            _ => return,
        };
        if epoch > self.reset_epoch {
            self.reset(0, epoch);
        }
        if epoch < self.reset_epoch {
            return;
        }
        let Self { marks, redelivery, pending_acks, .. } = self;
        match record {
            Record::Acked(acked) => {
                let kept = acked.by_policy.then(|| self.commit_to_keep()).flatten();
                if let Some(up_to) = acked.up_to {
                    self.settle_below(up_to.saturating_add(1));
                }
                for run in acked.ranges.as_chunks::<2>().0 {
                    self.settle_run(run[0], run[1].saturating_add(1));
                }
                if acked.commit.is_some() {
                    self.pending_acks.forget_commits();
                }
                self.note_commit(acked.commit.as_ref().or(kept.as_ref()));
            }
            Record::PendingAck(ack) => {
                pending_acks.add(ack, |first, end| marks.open_within(first, end));
            }
            Record::AcksEnded(ended) => self.end_acks(ended),
            Record::BarrierOpened(_) => self.is_barrier_open = true,
            Record::AckedRuns(part) => {
                let runs = unpack(part.from, &part.packed);
                marks.settle_all(runs.inspect(|run| redelivery.settle(run.0, run.1)));
            }
            Record::Redelivered(redelivered) => {
                for one in &redelivered.pending {
                    let open = marks.open_within(one.first, one.last.saturating_add(1));
                    redelivery.redeliver(&open, one);
                    pending_acks.forget(one.first, one.last.saturating_add(1));
                }
            }
            Record::Leased(leased) => {
                redelivery.apply_leased(leased, marks);
            }
            Record::DeadLettered(dead) => {
                for one in &dead.dead {
                    let settled = marks.open_within(one.offset, one.offset.saturating_add(1));
                    redelivery.decide(one, settled.is_empty());
                    pending_acks.forget(one.offset, one.offset.saturating_add(1));
                }
            }
            _ => {}
        }
    }

    fn end_acks(&mut self, ended: &AcksEnded) {
        let Ok(txn) = TxnId::from_bytes(&ended.txn) else { return };
        if !ended.committed {
            return self.pending_acks.abort(txn);
        }
        for (first, end) in self.pending_acks.runs_of(txn) {
            self.settle_run(first, end);
        }
        let Some(commit) = self.pending_acks.take_commit(txn) else { return };
        if commit.offset >= 0 {
            // No reset epoch begins: the records that were decided before this outcome was known stay valid.
            if commit.left_at < self.marks.next() {
                self.move_back(commit.left_at);
            }
            self.settle_below(commit.left_at);
        }
        self.note_commit(Some(&commit));
    }

    fn note_commit(&mut self, commit: Option<&Commit>) {
        if let Some(commit) = commit {
            let fence = commit.fence.max(self.commit_fence());
            let mut metadata = self.commit.take().map(|old| old.metadata).unwrap_or_default();
            metadata.clone_from(&commit.metadata);
            self.commit = Some(Commit { left_at: self.marks.next(), fence, metadata, ..*commit });
        }
    }

    /// Whether the record is a commit that would leave the cursor exactly as it is (C7).
    pub(crate) fn has_committed(&self, record: &Record) -> bool {
        let Record::Acked(Acked { up_to, ranges, commit: Some(new), .. }) = record else {
            return false;
        };
        let Some(Commit { offset, metadata, leader_epoch, left_at, fence }) = &self.commit else {
            return false;
        };
        (*offset, metadata, *leader_epoch) == (new.offset, &new.metadata, new.leader_epoch)
            && new.fence <= *fence
            && *left_at == self.marks.next()
            && up_to.is_none_or(|last| last < *left_at)
            && ranges.is_empty()
            && self.pending_acks.commit_targets().next().is_none()
    }

    /// The idle time that the owner before this epoch has left, once. After an owner that left none, the time is not known.
    pub(crate) fn take_idle_ms(&mut self, owner_epoch: u64) -> u64 {
        let left = self.idle.take_if(|idle| idle.owner_epoch.checked_add(1) == Some(owner_epoch));
        left.map_or(0, |idle| idle.idle_ms)
    }

    /// The runs that the owner before this epoch has recorded as delivered. Those of an earlier owner are incomplete.
    pub(crate) fn delivered_before(&self, owner_epoch: u64) -> Option<Vec<(u64, u64)>> {
        let left = self.delivered.as_ref()?;
        (left.owner_epoch.checked_add(1) == Some(owner_epoch))
            .then(|| unpack(0, &left.packed).collect())
    }

    pub(crate) fn is_barrier_open(&self) -> bool {
        self.is_barrier_open
    }

    pub(crate) fn group_began(&self) -> Option<Offset> {
        self.group_began.map(Offset)
    }

    /// For a group without a committed offset: the first offset that its members fetched, or else the cursor's position.
    pub(crate) fn group_start(&self) -> Option<Offset> {
        self.has_no_offset().then(|| Offset(self.group_began.unwrap_or(0).max(self.marks.next())))
    }

    /// The highest fence of any commit; it never falls.
    pub(crate) fn commit_fence(&self) -> u64 {
        self.commit.as_ref().map_or(0, |commit| commit.fence)
    }

    /// The offset that an external consumer is still to read after expiry, eviction or a trim has moved the cursor.
    fn commit_to_keep(&self) -> Option<Commit> {
        self.committed().filter(|_| self.has_commit() || self.is_at_commit())
    }

    /// Whether no consumer has moved the cursor since an external consumer's commit, or since a seek.
    pub(crate) fn is_at_commit(&self) -> bool {
        let stands = |commit: &Commit| [self.marks.next(), u64::MAX].contains(&commit.left_at);
        self.commit.as_ref().is_some_and(stands)
    }

    /// Whether it is at an external consumer's commit, and has nothing of a native consumer or a transaction.
    pub(crate) fn has_only_commits(&self) -> bool {
        self.is_at_commit()
            && self.runs() + self.redelivery.lease_runs() + self.pending_acks.runs() == 0
            && self.pending_acks.commit_targets().next().is_none()
    }

    /// Whether an external consumer has no offset here, and nobody else has placed or moved the cursor.
    pub(crate) fn has_no_offset(&self) -> bool {
        self.is_at_commit()
            && self.commit.as_ref().is_some_and(|one| one.offset == NO_OFFSET.offset)
    }

    /// The committed offset, if it was beyond the end of the log.
    pub(crate) fn committed_ahead(&self) -> Option<Offset> {
        let commit = self.commit.as_ref().filter(|commit| commit.left_at == self.marks.next())?;
        u64::try_from(commit.offset).ok().filter(|offset| *offset > commit.left_at).map(Offset)
    }

    /// The committed offset that an external consumer reads: its last commit, until a native consumer or a seek moves the cursor.
    /// Policies do not change it. None if nothing was ever committed or sought.
    #[must_use]
    pub fn committed(&self) -> Option<Commit> {
        let next = self.marks.next();
        match &self.commit {
            Some(commit) if commit.left_at == next || commit.offset < 0 => Some(commit.clone()),
            None if self.reset_epoch == 0 => None,
            _ => Some(Commit {
                offset: next.cast_signed(),
                leader_epoch: -1,
                left_at: next,
                ..Commit::default()
            }),
        }
    }

    /// Whether an external consumer has committed an offset, whatever moved the cursor since.
    pub(crate) fn has_commit(&self) -> bool {
        self.commit.as_ref().is_some_and(|commit| commit.offset >= 0)
    }

    fn settle_below(&mut self, end: u64) {
        self.marks.settle_below(end);
        self.redelivery.settle(0, end);
        self.pending_acks.forget(0, end);
    }

    fn settle_run(&mut self, first: u64, end: u64) {
        self.marks.settle(first, end);
        self.redelivery.settle(first, end);
        self.pending_acks.forget(first, end);
    }

    /// Everything from `next` on is unsettled, and has no history.
    fn move_back(&mut self, next: u64) {
        self.marks = MarkDelete::new(next);
        (self.is_barrier_open, self.due_start) = (false, None);
        self.redelivery.reset();
        self.pending_acks.forget(0, u64::MAX);
    }

    fn reset(&mut self, next: u64, epoch: u64) {
        (self.reset_epoch, self.group_began) = (epoch, None);
        self.move_back(next);
        self.pending_acks.forget_commits();
        // The commit is void, since the cursor is never at `left_at`. It still tells that a group uses the subscription.
        let void =
            |old: Commit| Commit { left_at: u64::MAX, fence: old.fence, ..Commit::default() };
        self.commit = self.commit.take().map(void);
    }

    /// Encodes the cursor as records: its state record, then further records for the parts that do not fit well into it.
    #[must_use]
    pub fn encode(&self, id: SubscriptionId) -> Vec<Record> {
        let (acked_runs, parts) = self.marks.encode_runs();
        let mut state = CursorState {
            subscription: id.0,
            mark_delete_next: self.marks.next(),
            acked_runs,
            reset_epoch: self.reset_epoch,
            properties: self.properties.clone().into_iter().collect(),
            commit: self.commit.clone(),
            had_pending_acks: self.pending_acks.had_acks,
            idle: self.idle,
            delivered: self.delivered.clone(),
            barrier_open: self.is_barrier_open,
            due_start: self.due_start,
            group_began: self.group_began,
            external_letters: self.external_letters,
            ..Default::default()
        };
        let more = self.redelivery.encode(id, &mut state);
        let (subscription, reset_epoch) = (id.0, self.reset_epoch);
        let parts = parts.into_iter().map(|(from, packed)| {
            Record::AckedRuns(AckedRuns { subscription, reset_epoch, from, packed: packed.into() })
        });
        let acks = self.pending_acks.encode(id, reset_epoch);
        [Record::State(state)].into_iter().chain(parts).chain(more).chain(acks).collect()
    }

    /// Reads the state back; records that follow it are applied.
    #[must_use]
    pub fn decode(state: &CursorState) -> Self {
        let marks = MarkDelete::decode(state.mark_delete_next, &state.acked_runs);
        let mut pending_acks = PendingAcks::default();
        pending_acks.had_acks = state.had_pending_acks;
        Self {
            pending_acks,
            redelivery: RedeliveryState::decode(state, &marks),
            marks,
            reset_epoch: state.reset_epoch,
            properties: state.properties.clone().into_iter().collect(),
            commit: state.commit.clone(),
            idle: state.idle,
            delivered: state.delivered.clone(),
            is_barrier_open: state.barrier_open,
            due_start: state.due_start,
            group_began: state.group_began,
            external_letters: state.external_letters,
        }
    }

    /// The cursor as callers see it; `end` is the first unconfirmed offset.
    #[must_use]
    pub fn view(&self, end: Offset) -> CursorView {
        let holes = self.marks.above().iter().map(|(first, end)| (Offset(first), Offset(end - 1)));
        CursorView {
            mark_delete_next: self.mark_delete_next(),
            holes: holes.collect(),
            backlog: self.backlog(end),
        }
    }

    /// The messages that wait for another attempt, and those that each consumer holds.
    #[must_use]
    pub fn redelivery(&self) -> RedeliveryView {
        self.redelivery.view(self.reset_epoch)
    }

    /// Dead-letter decisions so far.
    #[must_use]
    pub fn dead_letters(&self) -> DeadLetterCounts {
        let counts = self.redelivery.dead_letter_counts();
        DeadLetterCounts { decided: counts.decided.saturating_add(self.external_letters), ..counts }
    }
}

/// The subscription whose cursor a record concerns; none for records that concern a whole state or several cursors.
#[must_use]
pub fn subscription_of(record: &Record) -> Option<SubscriptionId> {
    let id = match record {
        Record::Acked(record) => record.subscription,
        Record::AckedRuns(record) => record.subscription,
        Record::Redelivered(record) => record.subscription,
        Record::Leased(record) => record.subscription,
        Record::DeadLettered(record) => record.subscription,
        Record::Keys(record) => record.subscription,
        Record::PendingAck(record) => record.subscription,
        Record::AcksEnded(record) => record.subscription,
        Record::Stamped(record) => record.subscription,
        Record::Idle(record) => record.subscription,
        Record::Delivered(record) => record.subscription,
        Record::ExternalLetter(record) => record.subscription,
        Record::GroupBegan(record) => record.subscription,
        Record::BarrierOpened(record) => record.subscription,
        Record::Reset(record) => record.subscription,
        _ => return None,
    };
    Some(SubscriptionId(id))
}

/// Stamps a record with the reset epoch in which it takes effect. Returns the epoch after it.
pub(crate) fn stamp(record: &mut Record, epoch: u64) -> u64 {
    match record {
        Record::Acked(record) => record.reset_epoch = epoch,
        Record::Redelivered(record) => record.reset_epoch = epoch,
        Record::Leased(record) => record.reset_epoch = epoch,
        Record::DeadLettered(record) => record.reset_epoch = epoch,
        Record::PendingAck(record) => record.reset_epoch = epoch,
        Record::AcksEnded(record) => record.reset_epoch = epoch,
        Record::BarrierOpened(record) => record.reset_epoch = epoch,
        Record::Reset(record) => {
            record.reset_epoch = epoch + 1;
            return record.reset_epoch;
        }
        _ => {}
    }
    epoch
}

#[cfg(test)]
mod tests;
