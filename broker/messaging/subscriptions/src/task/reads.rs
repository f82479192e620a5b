//! Reads batches into memory, within the broker's budget, so that consumers that do not read cannot fill it. When the budget is
//! scarce, a read begins only after a connection has taken what it was given. When it is used up, one batch at a time is read beyond
//! it: so such consumers cannot stop the others either. Reads of large batches take turns (`limits/large_reads.rs`).

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::{FutureExt, StreamExt, future::select_all, stream};
use geminga_base::{errors::Refusal, storage_errors};
use geminga_connections::limits::{ALARM_TICK, is_large};
use geminga_dispatcher::{DispatchBatch, DispatchKind, ReadPurpose};
use geminga_managed_ledger::{ManagedLedger, ReadError, StoredBatch};
use geminga_proto::{ids::Offset, reason::Reason};
use geminga_publish::{INFLATE_INLINE_BYTES_MAX, inflate_elsewhere};
use geminga_runtime::budget::{ByteBudget, Permit};
use tokio::{
    task::yield_now,
    time::{sleep, timeout, timeout_at},
};

use super::{
    DispatcherTask,
    members::Member,
    queued::{Queued, queued},
    withheld::Withholding,
};
use crate::{
    conversion::{NativeConversion, ReadTurn},
    read_budget, view,
};

/// Connections that one read waits for; the first one is enough.
const DRAINED_MAX: usize = 16;
/// After this time a postponed read looks for other consumers, and at the budget again.
const POSTPONED_MAX: Duration = Duration::from_millis(250);
/// The reads in flight for scattered redeliveries.
const READS_AT_ONCE: usize = 16;
/// The longest wait of consumers for the keys of inherited messages. It is a part of their grace.
const INHERITED_WAIT_MAX: Duration = Duration::from_secs(1);
/// The most runs that one read of inherited messages looks for.
const INHERITED_RUNS_MAX: usize = 1_024;

/// A read that the dispatcher has requested.
#[derive(Clone, Copy)]
pub(crate) struct ReadRequest {
    pub(crate) of: ReadPurpose,
    pub(crate) generation: u64,
    pub(crate) from: u64,
    pub(crate) bytes_max: u64,
    pub(crate) messages_max: u64,
}

/// The result of a read.
pub(super) struct ReadDone {
    of: ReadPurpose,
    generation: u64,
    outcome: Outcome,
}

enum Outcome {
    Read {
        result: Result<Vec<Queued>, ReadError>,
        /// It is a read of large batches, and began for consumers with streams.
        is_large_for_streams: bool,
    },
    /// The read has not begun.
    Postponed { from: u64, bytes_max: u64, messages_max: u64 },
}

impl DispatcherTask {
    /// Reads the keys that decide the claims at a new key-shared owner (L4). If that fails or is slow, more messages are redelivered.
    pub(super) async fn read_inherited_keys(&mut self) {
        let (mut unread, deadline) =
            (self.dispatcher.backlog().inherited(), self.began + INHERITED_WAIT_MAX);
        let (shared, segment, id) = (&self.shared, &self.segment, self.id);
        let (ledger, format) = (segment.ledger(), self.mode.whole_batches);
        let reads_uncommitted = self.reads_uncommitted;
        while let Some(from) = unread.next_inside(0) {
            let runs: Vec<(u64, u64)> = unread.iter().take(INHERITED_RUNS_MAX).collect();
            let reader = read_budget::reader_of(segment, Some(id));
            let turn =
                shared.core.large_reads.turn(reader, ledger.uncached_batch_bytes(Offset(from)));
            let Ok(_turn) = timeout_at(deadline, turn).await else { return };
            let held = read_budget::share(
                &shared.core.dispatch_bytes,
                shared.core.config.limits.read_ahead_bytes_max,
            );
            let bytes_max = held.as_ref().map_or(1, Permit::bytes) as usize;
            let read = Box::pin(async {
                let stored = read_runs(ledger, reads_uncommitted, from, &runs, bytes_max).await?;
                let (context, from) = (&shared.core, Offset(from));
                NativeConversion { context, ledger, format, from, bytes_max }
                    .run(stored, None)
                    .await
            });
            let Ok(Ok((batches, _))) = timeout_at(deadline, read).await else { return };
            for stored in batches {
                unread.remove(stored.base_offset.0, stored.end().0);
                self.dispatcher.on_inherited(&queued(
                    Arc::new(stored),
                    id,
                    ledger.stable_offset(),
                    None,
                ));
            }
            if unread.contains(from) {
                return;
            }
        }
    }

    /// Hands batches from the tail cache to the dispatcher at once. Other reads end in [`Self::read_done`].
    pub(super) fn read(&mut self, request: ReadRequest) {
        let ReadRequest { of, generation, from, bytes_max, messages_max } = request;
        let yields = self.dispatcher.reads_mut().take_break();
        let inflated_max = self.shared.core.config.limits.read_ahead_bytes_max;
        let inflated = self.inflated.get_or_insert_with(|| ByteBudget::new(inflated_max)).clone();
        let (ledger, budget, id) =
            (self.segment.ledger(), &self.shared.core.dispatch_bytes, self.id);
        self.due_start = self.due_start.and_then(|_| ledger.due_start(id));
        let rules = Withholding { recalls: ledger.recalls(), start: self.due_start };
        let waits = self.dispatcher.kind().is_shared();
        let tenant = read_budget::reader_of(&self.segment, Some(id)).tenant;
        let has_too_much = self.shared.core.shares.has_too_much_unsent(tenant);
        let is_scarce = has_too_much || read_budget::is_scarce(budget);
        // Only shared subscriptions pass open transactions. All outcomes below the stable offset are known to any later read.
        let (stable, passes) =
            (ledger.stable_offset(), self.dispatcher.kind() == DispatchKind::Shared);
        let is_readable = move |stored: &StoredBatch| passes || stored.base_offset < stable;
        let messages_max = if passes {
            messages_max
        } else {
            messages_max.min(stable.0.saturating_sub(from)).max(1)
        };
        // Messages that await redelivery are decided, unless a restore has lost their marker. Such a read is tried again later.
        let is_usable =
            move |first: &Queued| of == ReadPurpose::Fresh || first.open_txn().is_none();
        let (format, since) = (self.mode.whole_batches, self.view_since);
        let is_in_view = self.mode.compacted && from < ledger.compaction().compacted_to.0;
        if !is_scarce && !is_in_view && !yields {
            let cached = ledger.read_tail_to_deliver(
                self.reads_uncommitted,
                format,
                Offset(from),
                bytes_max as usize,
                messages_max as usize,
            );
            let (marks, mut work) = (&self.marks, 0);
            let counted = cached.take_while(|stored| is_readable(stored)).map_while(|stored| {
                work += marks.work(&stored);
                if work > INFLATE_INLINE_BYTES_MAX {
                    return None;
                }
                let held = budget.try_acquire(stored.payload.len() as u64)?;
                let batch =
                    queued(stored, id, stable, Some(held)).inflating_within(&inflated, budget);
                Some(marks.apply(batch.withholding(waits.then_some(rules))))
            });
            let mut batches = counted.peekable();
            if batches.peek().is_some_and(is_usable) {
                self.reads_again.worked();
                return self.dispatcher.reads_mut().on_read(of, generation, batches);
            }
        }
        let batch_bytes = ledger.uncached_batch_bytes(Offset(from));
        let is_for_consumers = matches!(of, ReadPurpose::Fresh | ReadPurpose::Replay);
        if (is_scarce || is_large(batch_bytes)) && is_for_consumers && self.is_backed_up() {
            let drained = self.members.streams().take(DRAINED_MAX).map(|member| member.drained());
            let drained = timeout(POSTPONED_MAX, select_all(drained));
            let outcome = Outcome::Postponed { from, bytes_max, messages_max };
            self.reads.push(Box::pin(drained.map(move |_| ReadDone { of, generation, outcome })));
            return;
        }
        if has_too_much && is_for_consumers && self.are_clients_behind() {
            let outcome = Outcome::Postponed { from, bytes_max, messages_max };
            self.reads.push(Box::pin(sleep(ALARM_TICK).map(move |()| ReadDone {
                of,
                generation,
                outcome,
            })));
            return;
        }
        let bytes_max =
            if has_too_much { bytes_max.min(read_budget::READ_BYTES_MIN) } else { bytes_max };
        let is_catching_up = batch_bytes > 0 && of == ReadPurpose::Fresh;
        let bytes_max =
            if is_catching_up { ledger.catch_up_read_bytes(bytes_max) } else { bytes_max };
        let (ledger, shared) = (ledger.clone(), Arc::clone(&self.shared));
        let (segment, marks) = (Arc::clone(&self.segment), self.marks.clone());
        let (start, reads_uncommitted) = (self.due_start, self.reads_uncommitted);
        let is_for_streams = is_for_consumers && !self.members.is_empty();
        let needed = (of == ReadPurpose::Replay)
            .then(|| self.dispatcher.backlog().needed(from, from.saturating_add(messages_max)));
        self.reads.push(Box::pin(async move {
            if yields {
                yield_now().await;
            }
            let reader = read_budget::reader_of(&segment, Some(id));
            let mut turn = ReadTurn::take(&shared.core, reader, batch_bytes).await;
            let budget = &shared.core.dispatch_bytes;
            let mut held = read_budget::share(budget, bytes_max);
            let bytes_max = held.as_ref().map_or(1, Permit::bytes) as usize;
            let rules = Withholding { recalls: ledger.recalls(), start };
            let (start, limit) = (Offset(from), (bytes_max, messages_max as usize));
            let read = match needed {
                _ if is_in_view => {
                    Box::pin(view::read(&ledger, start, since, limit.0, limit.1)).await
                }
                Some(runs) => read_runs(&ledger, reads_uncommitted, from, &runs, bytes_max).await,
                None => ledger.read_to_deliver(reads_uncommitted, start, limit.0, limit.1).await,
            };
            // The dispatcher needs to know the chunks that a conversion joins.
            let mut chunks = BTreeMap::new();
            let read = match read {
                Ok(batches) => {
                    let chunk = |one: &StoredBatch| Some((one.base_offset, one.chunk()?));
                    let converted = batches.iter().filter(|one| one.needs_conversion(format));
                    chunks.extend(converted.filter_map(chunk));
                    let (context, ledger) = (&shared.core, &ledger);
                    let conversion =
                        NativeConversion { context, ledger, format, from: start, bytes_max };
                    conversion.run(batches, Some(&mut turn)).await.map(|(batches, _)| batches)
                }
                failed => failed,
            };
            let counted = |mut stored: StoredBatch| {
                turn.attach(&mut stored);
                let chunk = chunks.get(&stored.base_offset).copied();
                let part = held.as_mut().map(|held| split(held, &stored, budget));
                let batch = queued(Arc::new(stored), id, stable, part).stored_as(chunk);
                batch.inflating_within(&inflated, budget).withholding(waits.then_some(rules))
            };
            let result = read.map(|batches| {
                let all: Vec<Queued> =
                    batches.into_iter().take_while(is_readable).map(counted).collect();
                if all.first().is_some_and(is_usable) { all } else { Vec::new() }
            });
            let has_large = |batch: &Queued| is_large(batch.stored.payload.len() as u64);
            let is_large_for_streams =
                is_for_streams && (is_large(batch_bytes) || result.iter().flatten().any(has_large));
            let work: usize = result.iter().flatten().map(|batch| marks.work(&batch.stored)).sum();
            let mark = move || {
                result
                    .map(|all| all.into_iter().map(|batch| marks.apply(batch)).collect::<Vec<_>>())
            };
            let result = if work > INFLATE_INLINE_BYTES_MAX {
                let _decoding = shared.core.large_reads.turn_to_decode(work as u64).await;
                inflate_elsewhere(mark).await
            } else {
                mark()
            };
            ReadDone { of, generation, outcome: Outcome::Read { result, is_large_for_streams } }
        }));
    }

    /// Whether all consumers are streams whose connections have yet to take something.
    fn is_backed_up(&self) -> bool {
        self.pulls.is_empty()
            && !self.members.is_empty()
            && self.members.streams().all(|member| member.drained().now_or_never().is_none())
    }

    /// As [`Self::is_backed_up`], for all buffers of those connections.
    fn are_clients_behind(&self) -> bool {
        self.pulls.is_empty()
            && !self.members.is_empty()
            && self.members.streams().all(|member| member.is_client_behind())
    }

    pub(super) fn read_done(&mut self, done: ReadDone) -> Result<(), Refusal> {
        let ReadDone { of, generation, outcome } = done;
        let result = match outcome {
            // Its consumers left while it waited for its turn. Kept, it would be charged to nobody.
            Outcome::Read { result: Ok(_), is_large_for_streams: true }
                if self.members.is_empty() && self.pulls.is_empty() =>
            {
                self.dispatcher.reads_mut().on_read_failed(of, generation);
                self.reads_again.failed();
                return Ok(());
            }
            Outcome::Read { result, .. } => result,
            Outcome::Postponed { from, bytes_max, messages_max } => {
                self.read(ReadRequest { of, generation, from, bytes_max, messages_max });
                return Ok(());
            }
        };
        match result {
            Ok(batches) => {
                if batches.is_empty() {
                    self.reads_again.failed();
                } else {
                    self.reads_again.worked();
                }
                self.dispatcher.reads_mut().on_read(of, generation, batches);
            }
            Err(ReadError::Trimmed { first }) => {
                self.dispatcher.reads_mut().on_trimmed(of, generation, first.0)
            }
            Err(error @ ReadError::Lost { next }) => {
                let id = self.segment.id();
                tracing::warn!(topic = %id.topic, segment = id.segment, subscription = %self.name, %error, "consumers are skipping lost messages");
                self.dispatcher.reads_mut().on_lost(of, generation, next.0);
            }
            Err(error) => {
                self.read_failed(&error)?;
                self.dispatcher.reads_mut().on_read_failed(of, generation);
                self.reads_again.failed();
            }
        }
        Ok(())
    }

    fn read_failed(&mut self, error: &ReadError) -> Result<(), Refusal> {
        let refusal = storage_errors::of_read(error);
        if refusal.reason == Reason::SegmentFenced {
            return Err(refusal);
        }
        let id = self.segment.id();
        tracing::warn!(topic = %id.topic, segment = id.segment, subscription = %self.name, %refusal, "read for a subscription failed");
        self.shared.core.metrics.refuse(refusal.reason);
        if matches!(refusal.reason, Reason::ReadDamaged | Reason::NewerVersion) {
            self.report_unreadable(&refusal);
            self.unreadable = Some(refusal);
        }
        Ok(())
    }

    /// A failed read takes nothing from anybody. So only those get its reason who lose nothing by that: pulls, and native streams
    /// without messages or unanswered settles. All others wait, as for a store that is down. Pulsar and AMQP clients always do, since
    /// the end of their stream would close their consumer.
    fn report_unreadable(&mut self, why: &Refusal) {
        self.end_pulls(why);
        if self.mode.takes_whole_batches() {
            return;
        }
        for consumer in self.members.ids() {
            let is_idle = |member: &Member| member.settles == 0 && member.ending.is_none();
            if self.members.get(&consumer).is_some_and(is_idle)
                && !self.members.is_as_queue(consumer)
                && !self.dispatcher.consumers().holds_any(consumer)
            {
                self.lose(consumer);
                self.finish(consumer, Err(why.clone()));
            }
        }
    }
}

/// The batch at `from`, and those that hold the runs, as far as they fit. Batches between the runs are not read.
async fn read_runs(
    ledger: &ManagedLedger,
    reads_uncommitted: bool,
    from: u64,
    runs: &[(u64, u64)],
    bytes_max: usize,
) -> Result<Vec<StoredBatch>, ReadError> {
    let until =
        runs.iter().fold(from + 1, |end, run| if run.0 <= end { end.max(run.1) } else { end });
    let mut batches = ledger
        .read_to_deliver(reads_uncommitted, Offset(from), bytes_max, (until - from) as usize)
        .await?;
    let Some(last) = batches.last().filter(|last| last.end().0 >= until) else {
        return Ok(batches);
    };
    // The next batches are assumed to be like this one. Runs with less than a batch between them are read together.
    let (count, bytes) = (u64::from(last.header.count).max(1), last.payload.len().max(1));
    let mut next = last.end().0;
    let mut ranges: Vec<(u64, u64)> = Vec::new();
    for &(start, end) in runs.iter().filter(|run| run.1 > next) {
        match ranges.last_mut() {
            Some(range) if start < range.1 + count => range.1 = end,
            _ => ranges.push((start.max(next), end)),
        }
    }
    let mut left = bytes_max.saturating_sub(batches.iter().map(|batch| batch.payload.len()).sum());
    let mut unplanned = left;
    let plan = |(start, end): (u64, u64)| {
        let expected = ((end - start).div_ceil(count) as usize).saturating_mul(bytes);
        let allowed = Some(unplanned).filter(|unplanned| *unplanned >= bytes)?;
        unplanned = unplanned.saturating_sub(expected);
        Some(ledger.read_to_deliver(
            reads_uncommitted,
            Offset(start),
            allowed.min(expected * 2),
            (end - start) as usize,
        ))
    };
    let reads: Vec<_> = ranges.into_iter().map_while(plan).collect();
    let mut reads = stream::iter(reads).buffered(READS_AT_ONCE);
    // After an error the batches so far are good. A later read begins at the one that failed.
    while let Some(Ok(more)) = reads.next().await {
        for batch in more {
            if batch.base_offset.0 >= next && batch.payload.len() <= left {
                (next, left) = (batch.end().0, left - batch.payload.len());
                batches.push(batch);
            }
        }
    }
    Ok(batches)
}

/// A batch's part of the bytes of its read. A batch larger than the read asked for is counted in full, if the budget allows.
fn split(held: &mut Permit, stored: &StoredBatch, budget: &ByteBudget) -> Permit {
    let bytes = stored.payload.len() as u64;
    let mut part = held.split(bytes);
    if part.bytes() < bytes
        && let Some(rest) = budget.try_acquire(bytes - part.bytes())
    {
        part.merge(rest);
    }
    part
}
