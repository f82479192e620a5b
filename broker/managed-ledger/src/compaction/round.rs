//! Runs the rounds of one compaction, in parallel with the segment's owner: reads, writes, and asks the owner to change the ledger
//! list.

use std::{sync::Arc, time::Duration};

use geminga_ledger::{AppendError, LedgerWriter, Sealed, bookie_rpc::EntryRange};
use geminga_proto::ids::{EntryId, LedgerId, Offset};
use geminga_runtime::watch;
use tokio::{
    sync::{mpsc, oneshot},
    time::{sleep, timeout},
};

use super::{
    due::{self, Dirty},
    keys::KeyTable,
    output::Output,
    progress::Progress,
    rewrite::{KeptFrom, observe, rewrite},
    throttle::Throttle,
};
use crate::{
    backlog,
    birth::Lineage,
    entry_header,
    error::{LoadError, ReadError},
    list::{Counts, List, Listed, Tombstones},
    policy::TierPolicy,
    read::View,
    removal,
    resources::Resources,
    types::StoredBatch,
};

/// Bytes read at a time, at most.
const READ_BYTES: usize = 1 << 20;
/// A read takes no more than this part of what compaction may read in a second.
const READS_PER_S: u64 = 4;
/// The number of attempts at a list change that finds a ledger's metadata changed. A replicator finishes quickly.
const TRIES_MAX: u32 = 5;
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// The interval at which a queued compaction sends a heartbeat to its watchers.
const SIGN_OF_LIFE: Duration = Duration::from_secs(60);

/// The reason why a compaction did not finish. Its output is never read, and it may be restarted.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CompactionError {
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error("the view could not be written: {0}")]
    Append(#[from] AppendError),
    #[error("a ledger of the view could not be sealed: {0}")]
    Seal(#[from] geminga_ledger::SealError),
    #[error("the list was not changed: {0}")]
    List(String),
    #[error("ledger {ledger} was read back with {got} instead of {expected}")]
    NotWhole { ledger: LedgerId, got: String, expected: String },
    #[error(transparent)]
    Abandoned(#[from] LoadError),
}

/// A list change that the owner makes.
#[derive(Debug)]
pub(crate) enum Change {
    /// A ledger for a view, from this offset on.
    Open(Offset),
    Close(Box<Sealed>, Counts),
    /// Replaces the view by the written ledgers, with this new horizon.
    Swap(Offset, Tombstones),
    /// Ledgers listed as being written are deleted: at most 50, all closed.
    Drop,
}

/// A request to the owner. The answer has a writer if one was requested, or says why nothing happened.
#[derive(Debug)]
pub(crate) struct Ask {
    pub(crate) change: Change,
    pub(crate) answer: oneshot::Sender<Result<Option<LedgerWriter>, String>>,
}

/// One compaction of a segment.
pub(crate) struct Compaction {
    pub(crate) resources: Arc<Resources>,
    pub(crate) view: Arc<View>,
    pub(crate) asks: mpsc::Sender<Ask>,
    pub(crate) policy: TierPolicy,
    /// The requested horizon, which is a stable offset. It may increase meanwhile.
    pub(crate) forced: watch::Receiver<Offset>,
    /// Whether, judging by the ledger list alone, the policy may require compacting the dirty messages.
    pub(crate) may_be_due: bool,
    /// Whether one round runs even if the horizon does not move, to drop the data below the log start.
    pub(crate) purges: bool,
    pub(crate) progress: Arc<Progress>,
    /// The last stable offset when it began, and the counts of the open ledger then.
    pub(crate) end: Offset,
    pub(crate) open: Counts,
    /// The shared header fields of the view's ledgers, if they get header entries (M5).
    pub(crate) lineage: Option<Lineage>,
}

/// The result of a compaction that reached its end.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Finished {
    /// The last value of `forced` that it saw.
    pub(crate) forced: Offset,
    /// No dirty message was published before this time; 0 if the compaction did not check.
    pub(crate) dirty_since_ms: u64,
    /// The view has nothing below this offset; none if no round ran.
    pub(crate) dropped_below: Option<Offset>,
}

impl Compaction {
    /// Removes the leftovers of an earlier compaction, then runs rounds until the horizon reaches its target.
    pub(crate) async fn run(self) -> Result<Finished, CompactionError> {
        self.clear().await?;
        let mut finished = Finished { forced: Offset(0), dirty_since_ms: 0, dropped_below: None };
        // Determined only once: each later check would find a few more messages, and rewrite the view for them.
        let young = self.first_young().await?;
        let mut due = Offset(0);
        if self.may_be_due {
            let (list, dirty) = (self.view.list(), self.dirty(young).await?);
            finished.dirty_since_ms = dirty.oldest_ms;
            if due::is_due(&self.policy, &list, dirty, self.view.moment()) {
                due = self.end;
            }
        }
        let next_target = |finished: &mut Finished| {
            finished.forced = *self.forced.borrow();
            let target = finished.forced.max(due).min(young);
            let must_purge = self.purges && finished.dropped_below.is_none();
            (must_purge || self.view.list().compacted_to < target).then_some(target)
        };
        if next_target(&mut finished).is_none() {
            return Ok(finished);
        }
        let turn = self.resources.compaction_turn();
        let mut turn = std::pin::pin!(turn);
        let _turn = loop {
            match timeout(SIGN_OF_LIFE, &mut turn).await {
                Ok(turn) => break turn,
                Err(_) => self.progress.read(0),
            }
        };
        let mut throttle = Throttle::new(Arc::clone(&self.resources));
        while let Some(target) = next_target(&mut finished) {
            finished.dropped_below = Some(self.round(target, &mut throttle).await?);
            self.clear().await?; // the swap leaves ledgers of a large view
        }
        Ok(finished)
    }

    /// The first offset that is too young to be compacted.
    async fn first_young(&self) -> Result<Offset, ReadError> {
        match self.policy.compaction.lag_min_ms {
            0 => Ok(Offset(u64::MAX)),
            lag_ms => match self.view.moment().before(lag_ms) {
                Some(cutoff_ms) => self.view.offset_at_time(cutoff_ms, self.open, self.end).await,
                None => Ok(Offset(0)), // the clock is not trusted yet
            },
        }
    }

    /// The dirty messages below `young`.
    async fn dirty(&self, young: Offset) -> Result<Dirty, ReadError> {
        let (list, from) = (self.view.list(), self.view.first_dirty());
        let left_out = self.log_bytes(&list, young.min(self.end));
        let bytes = self.log_bytes(&list, from).saturating_sub(left_out);
        let first = match from < self.end {
            true => self.read(from, from.advance(1)).await?.0.into_iter().next(),
            false => None,
        };
        Ok(Dirty { bytes, oldest_ms: first.map_or(0, |batch| batch.header.publish_time_ms) })
    }

    /// Deletes the ledgers that are listed as being written; they no longer have a writer.
    async fn clear(&self) -> Result<(), CompactionError> {
        loop {
            let list = self.view.list();
            if list.compacting.is_empty() {
                return Ok(());
            }
            removal::close_views(&self.resources, &list).await?;
            self.ask(|| Change::Drop).await?;
        }
    }

    /// Returns the log start, below which the new view has nothing.
    async fn round(
        &self,
        target: Offset,
        throttle: &mut Throttle,
    ) -> Result<Offset, CompactionError> {
        let metrics = &self.resources.metrics;
        let config = &self.resources.config;
        let (list, start) = (self.view.list(), self.view.log_start().min(self.end));
        let from = list.compacted_to.max(list.first_offset).max(start);
        let (_, view_bytes) = list.view_counts();
        self.progress.expect(view_bytes + 2 * self.log_bytes(&list, from));

        let mut table = KeyTable::new(config.compaction_table_bytes);
        let mut horizon = from;
        while horizon < target && !table.is_full() {
            let (batches, next) = self.read(horizon, target).await?;
            let bytes = self.note_read(&batches);
            if batches.is_empty() {
                horizon = next;
            }
            for batch in batches {
                if table.is_full() {
                    break;
                }
                observe(&mut table, &batch);
                horizon = batch.end();
                tokio::task::yield_now().await;
            }
            throttle.step(bytes).await;
        }

        let kept_ms = self.policy.compaction.tombstones_kept_ms;
        let kept_ms = kept_ms.unwrap_or(config.tombstones_kept.as_millis() as u64);
        let tombstones = match self.lineage.as_ref().and_then(Lineage::split) {
            // A child keeps its tombstones for good, because its parent's view keeps the keys that moved.
            Some(_) => Tombstones::default(),
            None => list.tombstones.after_round(horizon, self.view.moment(), kept_ms),
        };
        let mut output = Output::new(self);
        let only_null_deletes = self.policy.compaction.only_null_deletes;
        let kept_from =
            KeptFrom { messages: start, tombstones: tombstones.from, only_null_deletes };
        for listed in list.view_from(start) {
            let mut next = EntryId(0);
            while let Some((batches, after)) =
                self.view.batches(listed, next, self.read_bytes()).await?
            {
                next = after;
                let bytes = self.note_read(&batches);
                for batch in batches {
                    output.take(rewrite(&table, batch, true, kept_from)).await?;
                }
                throttle.step(bytes).await;
            }
        }
        let mut next = from;
        while next < horizon {
            let (batches, after) = self.read(next, horizon).await?;
            next = after;
            let bytes = self.note_read(&batches);
            for batch in batches {
                output.take(rewrite(&table, batch, false, kept_from)).await?;
            }
            throttle.step(bytes).await;
        }
        let written = output.end().await?;
        for (listed, bytes) in written {
            self.read_back(&listed).await?;
            metrics.compaction_written_bytes.inc_by(bytes);
        }
        self.ask(|| Change::Swap(horizon, tombstones)).await?;
        metrics.compactions.inc();
        let (messages, bytes) = self.view.list().view_counts();
        let segment = self.view.segment();
        tracing::info!(
            topic = segment.topic.0,
            segment = segment.segment,
            log_start = start.0,
            horizon = horizon.0,
            messages,
            bytes,
            "segment compacted"
        );
        Ok(start)
    }

    /// About how many payload bytes the log holds from an offset on.
    fn log_bytes(&self, list: &List, from: Offset) -> u64 {
        backlog::estimate(list, &self.open, from).bytes
    }

    /// Reads the log, bypassing the caches, which are for other readers. Also returns the offset for the next read. Messages of
    /// which a restore found no copy are skipped. Aborted batches are for nobody, and committed ones no longer name their transaction.
    async fn read(
        &self,
        from: Offset,
        end: Offset,
    ) -> Result<(Vec<StoredBatch>, Offset), ReadError> {
        match self.view.read_stored(from, end, self.read_bytes()).await {
            Ok(mut batches) => {
                self.view.apply_outcomes(&mut batches, |_| false).await?;
                let next = batches.last().map_or(from, StoredBatch::end);
                Ok((batches, next))
            }
            Err(ReadError::Lost { next }) => Ok((Vec::new(), next)),
            Err(error) => Err(error),
        }
    }

    /// The size of one read. A slow compaction takes small steps, so that it notices changes in traffic.
    fn read_bytes(&self) -> usize {
        let part = self.resources.config.compaction_bytes_per_s / READS_PER_S;
        usize::try_from(part).unwrap_or(READ_BYTES).clamp(1, READ_BYTES)
    }

    fn note_read(&self, batches: &[StoredBatch]) -> u64 {
        let bytes = batches.iter().map(|batch| batch.payload.len() as u64).sum();
        self.progress.read(bytes);
        self.resources.metrics.compaction_read_bytes.inc_by(bytes);
        bytes
    }

    /// Reads a ledger of the view back, as an upload does with its objects (X2). Only a readable ledger is accepted.
    async fn read_back(&self, listed: &Listed) -> Result<(), CompactionError> {
        let expected = (listed.counts.entries, listed.counts.bytes);
        let (mut entries, mut bytes) = (0, 0);
        let place = self.view.place_of(listed).await?;
        let last = place.last();
        let mut next = EntryId(0);
        while last.is_some_and(|last| next <= last) {
            let range = EntryRange { first: next, last: last.unwrap_or(next) };
            for entry in self.view.entries(&place, range, READ_BYTES).await? {
                next = entry.id.next();
                let whole = entry_header::decode(&entry.payload);
                let (header, _) = whole.map_err(|error| CompactionError::NotWhole {
                    ledger: listed.id,
                    got: error.to_string(),
                    expected: "an entry".to_owned(),
                })?;
                if header.count > 0 {
                    entries += 1;
                    bytes += entry.payload.len() as u64;
                }
            }
            tokio::task::yield_now().await;
        }
        if (entries, bytes) == expected {
            return Ok(());
        }
        let say = |(entries, bytes)| format!("{entries} entries of {bytes} bytes");
        let (got, expected) = (say((entries, bytes)), say(expected));
        Err(CompactionError::NotWhole { ledger: listed.id, got, expected })
    }

    /// Asks the owner for one list change, which it makes between its own changes.
    pub(super) async fn ask(
        &self,
        change: impl Fn() -> Change,
    ) -> Result<Option<LedgerWriter>, CompactionError> {
        let gone = || CompactionError::List("the segment's owner has ended".to_owned());
        let mut tries = 1;
        loop {
            let (answer, answered) = oneshot::channel();
            let ask = Ask { change: change(), answer };
            self.asks.send(ask).await.map_err(|_| gone())?;
            match answered.await.map_err(|_| gone())? {
                Ok(writer) => return Ok(writer),
                Err(why) if tries >= TRIES_MAX => return Err(CompactionError::List(why)),
                Err(_) => sleep(RETRY_PAUSE).await,
            }
            tries += 1;
        }
    }
}
