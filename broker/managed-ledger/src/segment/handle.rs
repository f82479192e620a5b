//! The handle of a segment: publish, settle, statistics and shutdown. Reading is in `reads.rs`; policy, offload and compaction are
//! in `storage.rs`.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use geminga_proto::{
    Feature,
    ids::{Epoch, LedgerId, Offset, SubscriptionId},
    offset_set::OffsetSet,
    storage::v1::{Commit, DueStart},
    v1::DurabilityLevel,
};
use geminga_runtime::{boxed, watch};
use tokio::sync::{mpsc, oneshot};

use super::{Command, CursorChange, ManagedLedger};
use crate::{
    backlog::{self, Backlog},
    clock_jumps,
    cursor::Cursor,
    dedup::{ProducerId, WrappingProducer},
    error::{ProducerError, PublishError, SettleError},
    list::{Listed, Stage},
    moment::Timekeeper,
    recalls::Recalls,
    types::{
        CursorView, DeadLetterCounts, LeaseRecord, Origin, Outcome, ProducerOpen, ProducerOpened,
        PublishBatch, RedeliveryView, Settlement, Start, Stats, Status, Stored, Waiting,
    },
};

impl ManagedLedger {
    /// The ownership epoch (O2).
    #[must_use]
    pub fn epoch(&self) -> Epoch {
        self.shared.epoch
    }

    /// The durability that a receipt of this segment guarantees.
    #[must_use]
    pub fn level(&self) -> DurabilityLevel {
        if self.shared.ack_quorum >= 2 { DurabilityLevel::Quorum } else { DurabilityLevel::OneCopy }
    }

    /// Watches whether the segment is in service.
    #[must_use]
    pub fn status(&self) -> watch::Receiver<Status> {
        self.shared.status.subscribe()
    }

    /// The first offset of the log that is neither trimmed, expired nor deleted.
    #[must_use]
    pub fn first_offset(&self) -> Offset {
        self.shared.view.first_offset()
    }

    /// Statistics.
    #[must_use]
    pub fn stats(&self) -> Stats {
        let list = self.shared.view.list();
        let closed: u64 = list.data.iter().map(|listed| listed.counts.bytes).sum();
        let not_uploaded = list.data.iter().filter(|listed| listed.stage() < Some(Stage::Uploaded));
        let staged: u64 = not_uploaded.map(Listed::staged_bytes).sum();
        Stats {
            first_offset: self.first_offset(),
            next_offset: *self.shared.end.borrow(),
            ledgers: list.data.iter().map(Listed::ledgers).sum::<u64>() as usize,
            stored_bytes: closed + self.shared.view.open_bytes(),
            staged_bytes: staged + self.shared.view.open_staged_bytes(),
        }
    }

    /// Stores a batch (DD1, DD3, DD5). Batches are accepted in the order of the calls; on a diskless topic, only those of one sender
    /// are (DL1). The future resolves when the batch is durable, has certainly failed, or has an unknown outcome. Dropping it
    /// abandons the answer, not the batch.
    #[must_use]
    pub fn publish(&self, batch: PublishBatch) -> Outcome<Stored, PublishError> {
        let (answer, outcome) = oneshot::channel();
        let busy = PublishError::Busy;
        self.command(Command::Publish(Box::new(batch), answer), outcome, busy, || {
            PublishError::Fenced
        })
    }

    /// Opens a stream of batches.
    ///
    /// # Errors
    /// [`ProducerError`].
    pub async fn open_producer(&self, open: ProducerOpen) -> Result<ProducerOpened, ProducerError> {
        let (answer, outcome) = oneshot::channel();
        let asked = self.commands.send(Command::OpenProducer(Box::new(open), answer)).await;
        asked.map_err(|_| ProducerError::Fenced)?;
        outcome.await.unwrap_or(Err(ProducerError::Fenced))
    }

    /// The last stored sequence of a producer, and the last checkpoint that was stored with a batch of it; 0 and empty for one that
    /// is not known. Unlike opening the producer, this changes nothing.
    ///
    /// # Errors
    /// [`ProducerError::Fenced`].
    pub async fn producer_stored(&self, id: ProducerId) -> Result<(u64, Bytes), ProducerError> {
        let (answer, outcome) = oneshot::channel();
        let asked = self.commands.send(Command::ProducerStored(id, answer)).await;
        asked.map_err(|_| ProducerError::Fenced)?;
        outcome.await.map_err(|_| ProducerError::Fenced)
    }

    /// The producers under the wrapping rule that have stored a batch and are still remembered (DD4).
    ///
    /// # Errors
    /// [`ProducerError::Fenced`].
    pub async fn wrapping_producers(&self) -> Result<Vec<WrappingProducer>, ProducerError> {
        let (answer, outcome) = oneshot::channel();
        let asked = self.commands.send(Command::WrappingProducers(answer)).await;
        asked.map_err(|_| ProducerError::Fenced)?;
        outcome.await.map_err(|_| ProducerError::Fenced)
    }

    /// Reports that the stream opened under this number has ended. A session producer is remembered for a time after its last
    /// stream (DD4).
    pub fn producer_gone(&self, producer: &ProducerId, stream_number: u64) {
        self.shared.ended_streams.lock().push((producer.clone(), stream_number));
    }

    /// Settles messages; resolves with the first unsettled offset once the record is durable (C3). In order of the calls.
    #[must_use]
    pub fn settle(
        &self,
        subscription: SubscriptionId,
        settlement: Settlement,
    ) -> Outcome<Offset, SettleError> {
        self.change_cursor(CursorChange::Settle(subscription, settlement))
    }

    /// Settles the messages from `run.0` to `run.1` because they are addressed to another subscription. Unlike [`Self::settle`],
    /// this leaves an external consumer's commit valid.
    #[must_use]
    pub fn skip(
        &self,
        subscription: SubscriptionId,
        run: (Offset, Offset),
    ) -> Outcome<Offset, SettleError> {
        self.change_cursor(CursorChange::SettleByPolicy(
            subscription,
            Settlement::Accept(vec![run]),
        ))
    }

    /// Logs messages that were delivered (L2). Logging is asynchronous, ordered with the calls to [`Self::settle`], and never
    /// awaited. These records are dropped first under pressure: when the owner is busy, a cursor is at its limit, or a ledger
    /// fails.
    pub fn log_leases(&self, subscription: SubscriptionId, leases: Vec<LeaseRecord>) {
        // The other half of the queue is reserved for callers that wait for an answer.
        if self.commands.capacity() > self.commands.max_capacity() / 2 {
            let _dropped = self.commands.try_send(Command::Leases(subscription, leases));
        }
    }

    /// The current durable redelivery state of a cursor; none without a cursor.
    #[must_use]
    pub fn redelivery(&self, subscription: SubscriptionId) -> Option<RedeliveryView> {
        self.shared.cursors.lock().get(&subscription).map(Cursor::redelivery)
    }

    /// The number of a cursor's messages that were decided to be dead letters, and whether some still wait for their copy.
    #[must_use]
    pub fn dead_letters(&self, subscription: SubscriptionId) -> Option<DeadLetterCounts> {
        self.shared.cursors.lock().get(&subscription).map(Cursor::dead_letters)
    }

    /// The number of a cursor's messages that were settled by the time to live or a backlog quota, since this owner loaded the
    /// segment.
    #[must_use]
    pub fn evicted(&self, subscription: SubscriptionId) -> u64 {
        self.shared.evicted.lock().get(&subscription).copied().unwrap_or(0)
    }

    /// The clock that stamps its messages.
    #[inline]
    #[must_use]
    pub fn time(&self) -> &Timekeeper {
        &self.shared.resources.time
    }

    /// The time of the last owner's [`Settlement::Idle`]; 0 without one, and at every further call.
    #[must_use]
    pub fn take_idle_ms(&self, subscription: SubscriptionId) -> u64 {
        let mut cursors = self.shared.cursors.lock();
        cursors.get_mut(&subscription).map_or(0, |cursor| cursor.take_idle_ms(self.epoch().0))
    }

    /// Records a [`Settlement::Delivered`], if the feature level allows it. This owner must deliver nothing outside its runs,
    /// until a later one is durable.
    #[must_use]
    pub fn record_delivered(
        &self,
        subscription: SubscriptionId,
        packed: Bytes,
    ) -> Option<Outcome<Offset, SettleError>> {
        let level = self.shared.resources.feature_level.load(Ordering::Relaxed);
        let delivered = Settlement::Delivered { owner_epoch: self.epoch().0, packed };
        (level >= Feature::DeliveredMessages.level()).then(|| self.settle(subscription, delivered))
    }

    /// The half-open runs of the last owner's [`Settlement::Delivered`].
    #[must_use]
    pub fn delivered_before_load(&self, subscription: SubscriptionId) -> Option<Vec<(u64, u64)>> {
        self.shared.cursors.lock().get(&subscription)?.delivered_before(self.epoch().0)
    }

    /// Whether a [`Settlement::BarrierOpened`] is durable, and no reset has followed it.
    #[must_use]
    pub fn is_barrier_open(&self, subscription: SubscriptionId) -> bool {
        self.shared.cursors.lock().get(&subscription).is_some_and(Cursor::is_barrier_open)
    }

    /// The first offset that a cursor has not settled, as it is durable now.
    #[must_use]
    pub fn mark_delete_next(&self, subscription: SubscriptionId) -> Option<Offset> {
        self.shared.cursors.lock().get(&subscription).map(Cursor::mark_delete_next)
    }

    /// The committed offset that an external consumer reads, as it is durable now; none if nothing was committed or sought.
    #[must_use]
    pub fn committed(&self, subscription: SubscriptionId) -> Option<Commit> {
        self.shared.cursors.lock().get(&subscription)?.committed()
    }

    /// Whether a seek, or a commit of an earlier offset, has ever moved the cursor (C2).
    #[must_use]
    pub fn was_reset(&self, subscription: SubscriptionId) -> bool {
        self.shared.cursors.lock().get(&subscription).is_some_and(|it| it.reset_epoch() > 0)
    }

    /// The number of commits that were confirmed without a record. Those do not show that this owner is not fenced (C7).
    #[must_use]
    pub fn unchanged_commits(&self) -> u64 {
        self.shared.unchanged_commits.load(Ordering::Relaxed)
    }

    /// The highest fence of a commit of the subscription's external consumers; 0 without one.
    #[must_use]
    pub fn commit_fence(&self, subscription: SubscriptionId) -> u64 {
        self.shared.cursors.lock().get(&subscription).map_or(0, Cursor::commit_fence)
    }

    /// The durable position and fence of a cursor that has only the commits of an external consumer: no holes, leases, retries or
    /// pending acks.
    #[must_use]
    pub fn plain_cursor(&self, subscription: SubscriptionId) -> Option<(Offset, u64)> {
        let cursors = self.shared.cursors.lock();
        let cursor = cursors.get(&subscription).filter(|cursor| cursor.has_only_commits())?;
        Some((cursor.mark_delete_next(), cursor.commit_fence()))
    }

    /// Whether an external consumer has committed an offset, whatever moved the cursor since.
    #[must_use]
    pub fn has_commit(&self, subscription: SubscriptionId) -> bool {
        self.shared.cursors.lock().get(&subscription).is_some_and(Cursor::has_commit)
    }

    /// The secret key that signs the handles of deliveries (L4). It is generated once, and is the same for all owners of the
    /// segment.
    #[must_use]
    pub fn handle_key(&self) -> [u8; 32] {
        self.shared.handle_key.0
    }

    /// The number of a cursor's runs with more than one attempt, and its limit of settled runs above mark-delete. The former are
    /// always accepted, so the dispatcher delivers nothing new while they are at that limit.
    #[must_use]
    pub fn cursor_runs(&self, subscription: SubscriptionId) -> Option<(usize, usize)> {
        let holes_max = self.shared.holes_max();
        let waiting = self.shared.cursors.lock().get(&subscription).map(Cursor::pending_runs)?;
        Some((waiting, holes_max))
    }

    /// An estimate of the memory that grows with the backlog: the index of due times, and each cursor's retries and ack holes. The
    /// holes count twice, because a dispatcher has a copy.
    #[must_use]
    pub fn backlog_memory_bytes(&self) -> u64 {
        const RETRY_BYTES: u64 = 96;
        let of_cursor = |cursor: &Cursor| {
            2 * cursor.settled_above().bytes() + RETRY_BYTES * cursor.pending_runs() as u64
        };
        let of_cursors: u64 = self.shared.cursors.lock().values().map(of_cursor).sum();
        of_cursors + self.shared.due_index.bytes()
    }

    /// The subscriptions that have a cursor here.
    #[must_use]
    pub fn subscriptions(&self) -> Vec<SubscriptionId> {
        self.shared.cursors.lock().keys().copied().collect()
    }

    /// Creates a cursor durably. An existing cursor is left unchanged.
    ///
    /// # Errors
    /// [`SettleError`].
    #[boxed]
    pub async fn create_cursor(
        &self,
        subscription: SubscriptionId,
        start: Start,
    ) -> Result<(), SettleError> {
        self.change_cursor(CursorChange::Create(subscription, start)).await?;
        self.settle_cuts(subscription).await
    }

    /// Removes a cursor, durably; a missing one is fine.
    ///
    /// # Errors
    /// [`SettleError`].
    #[boxed]
    pub async fn remove_cursor(&self, subscription: SubscriptionId) -> Result<(), SettleError> {
        self.set_external(subscription, false);
        self.set_share_group(subscription, false);
        self.set_reads_uncommitted(subscription, false);
        self.set_reserved(subscription, false);
        self.change_cursor(CursorChange::Remove(subscription)).await.map(drop)
    }

    /// Recalls the message at this offset, durably, if its delivery time has not come (L12). A repeat succeeds while the recall is
    /// remembered. No cursor changes. Needs feature level 16.
    ///
    /// # Errors
    /// [`SettleError`].
    #[boxed]
    pub async fn recall(&self, offset: Offset, due_ms: u64) -> Result<(), SettleError> {
        self.change_cursor(CursorChange::Recall(offset, due_ms)).await.map(drop)
    }

    /// The recalled messages.
    #[must_use]
    pub fn recalls(&self) -> &Recalls {
        &self.shared.recalls
    }

    /// The start of a cursor that was created with [`Start::LatestWithDelayed`], while it has unsettled messages from before. The
    /// caller must settle those that were due at that start, instead of delivering them (C8).
    #[must_use]
    pub fn due_start(&self, subscription: SubscriptionId) -> Option<DueStart> {
        self.shared.cursors.lock().get(&subscription)?.due_start()
    }

    fn change_cursor(&self, change: CursorChange) -> Outcome<Offset, SettleError> {
        let (answer, outcome) = oneshot::channel();
        self.command(Command::Cursor(change, answer), outcome, SettleError::Busy, || {
            SettleError::Fenced
        })
    }

    /// The first offset that a cursor has not settled, and the settled offsets above it, as they are durable now.
    #[must_use]
    pub fn settled(&self, subscription: SubscriptionId) -> Option<(Offset, OffsetSet)> {
        let cursors = self.shared.cursors.lock();
        let cursor = cursors.get(&subscription)?;
        Some((cursor.mark_delete_next(), cursor.settled_above().clone()))
    }

    /// As [`Self::settled`], with only the number of holes.
    #[must_use]
    pub fn position(&self, subscription: SubscriptionId) -> Option<(Offset, usize)> {
        let cursors = self.shared.cursors.lock();
        let cursor = cursors.get(&subscription)?;
        Some((cursor.mark_delete_next(), cursor.settled_above().runs()))
    }

    /// The cursor as it is durable now, with every hole listed. [`Self::settled`] takes far less memory.
    #[must_use]
    pub fn cursor(&self, subscription: SubscriptionId) -> Option<CursorView> {
        let end = *self.shared.end.borrow();
        self.shared.cursors.lock().get(&subscription).map(|cursor| cursor.view(end))
    }

    /// A subscription's backlog. Bytes and age cover everything from its first unsettled message on.
    #[must_use]
    pub fn backlog_of(&self, subscription: SubscriptionId) -> Option<Backlog> {
        let (from, messages) = self.lag_of(subscription)?;
        Some(Backlog { messages, ..self.backlog(from) })
    }

    /// Like [`Self::backlog_of`], for a subscription that honours delays: the age is that of the oldest due message, counted from
    /// its due time. Also returns the number of messages that are not due. After a load, messages that the index of due times
    /// lacks count as due, and the owner reads the oldest of them.
    #[must_use]
    pub fn due_backlog_of(&self, subscription: SubscriptionId) -> Option<(Backlog, u64)> {
        let end = self.shared.end.borrow().0;
        let backlog = self.backlog_of(subscription)?;
        if backlog.messages == 0 || self.shared.dues.lock().is_empty() {
            return Some((backlog, 0));
        }
        let ((next, settled), now_ms) = (self.settled(subscription)?, self.shared.now_ms());
        let published_ms = |at| self.backlog(at).oldest_publish_ms;
        let dues = self.shared.dues.lock();
        let oldest =
            dues.oldest_ms(dues.maybe_due(&settled, next.0..end, now_ms), now_ms, published_ms);
        let oldest_publish_ms = oldest.unwrap_or_else(|(unseen, _)| {
            let _asked_again_later = self.commands.try_send(Command::LookForDelays(subscription));
            published_ms(Offset(unseen))
        });
        let not_due = dues.not_due_of(&settled, next.0..end, now_ms).min(backlog.messages);
        Some((Backlog { oldest_publish_ms, ..backlog }, not_due))
    }

    /// The number of stored messages that are not due, of those that this owner has seen or the index of due times has.
    #[must_use]
    pub fn not_due(&self) -> u64 {
        let (stored, now_ms) = (self.first_offset().0..self.next_offset().0, self.shared.now_ms());
        self.shared.dues.lock().not_due_of(&OffsetSet::default(), stored, now_ms)
    }

    /// The backlog from `from` to the end, for metrics: bytes and age are estimates.
    #[must_use]
    pub fn backlog(&self, from: Offset) -> Backlog {
        let open = *self.shared.open_counts.lock();
        backlog::estimate(&self.shared.view.list(), &open, from)
    }

    /// Rolls this data or cursor-log ledger if it is the open one, so that its missing copies can be re-replicated (A3). This is
    /// only a request; the caller repeats it if needed.
    pub fn roll(&self, ledger: LedgerId) {
        let _asked_again_later = self.commands.try_send(Command::Roll(ledger));
    }

    /// Reports the topic's current layout. After a switch of the partitioner, the log continues in a new ledger whose first entry
    /// records the switch, so that a restore from an older backup finds it (M5). False: the segment is busy, so repeat the call.
    pub fn set_origin(&self, origin: Origin) -> bool {
        let mut lineage = self.shared.lineage.lock();
        if !lineage.is_outdated_by(&origin) {
            lineage.follow_splits(origin);
            return true;
        }
        drop(lineage);
        let sent = self.commands.try_send(Command::SetOrigin(Box::new(origin)));
        !matches!(sent, Err(mpsc::error::TrySendError::Full(_)))
    }

    /// Closes cleanly: finishes pending work, closes the ledgers, and stores a jump of the clock for the next owner. Idempotent.
    #[boxed]
    pub async fn close(&self) {
        let (answer, done) = oneshot::channel();
        if self.commands.send(Command::Close(answer)).await.is_ok() {
            let _ = done.await;
        }
        clock_jumps::hand_over(&self.shared.resources).await;
    }

    fn command<T, E>(
        &self,
        command: Command,
        outcome: oneshot::Receiver<Result<T, E>>,
        busy: E,
        gone: fn() -> E,
    ) -> Outcome<T, E> {
        match self.commands.try_send(command) {
            Ok(()) => Outcome(Waiting::Later(outcome, gone)),
            Err(mpsc::error::TrySendError::Full(_)) => Outcome(Waiting::Now(Some(Err(busy)))),
            Err(mpsc::error::TrySendError::Closed(_)) => Outcome(Waiting::Now(Some(Err(gone())))),
        }
    }
}
