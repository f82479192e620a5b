//! Writes the journal by group commit (D1, D4). One group is outstanding at a time, and the requests that queue up meanwhile form
//! the next group.
//!
//! ```text
//! queue --take--> [ group: one buffer, one write, one sync ] --complete--> rows, flags, answers
//! ```
//! All steps block. On a real disk the journal's own thread runs them in a loop, and wakes the senders itself. Without a thread, as
//! in the simulation, a task runs the same steps. With a backlog, `ahead.rs` encodes the next group during the write.

mod ahead;
mod slow_syncs;

use std::{io, sync::Arc, task::Waker};

use bytes::Bytes;
use geminga_ledger::bookie_rpc::{AddAnswer, Unknown};
use geminga_runtime::disk::{BLOCK_BYTES, BlockBuffer, DiskFile, is_refusal};
use tokio::time::{Instant, sleep_until, timeout};

use self::{
    ahead::{Ahead, Destination},
    slow_syncs::SlowSyncs,
};
use crate::{
    crash_points::CrashPoint,
    disk_guard,
    disk_probe::ProbeFile,
    fencing::{DiskLevel, Row},
    journal::{
        format::{GROUP_BYTES_MAX, GROUP_HEADER_BYTES, GroupBuilder, RECORD_HEADER_BYTES},
        queue::Item,
    },
    state::{BookieState, Core, answer_add},
    storage_files::{
        checkpoint::{INDEXED, Mark},
        files::Purpose,
    },
    validity::Place,
};

/// Longer groups are worth a copy in the write cache only for their sort.
const SHORT_GROUP_BYTES: u64 = 256 << 10;
/// A file may need a sort while the blocks of its short spans are this fraction of it (as a divisor).
const SHORT_SPANS_PART: u64 = 16;

/// The file that groups are written to.
#[derive(Debug)]
pub(crate) struct Current {
    pub(crate) number: u64,
    pub(crate) file: Arc<dyn DiskFile>,
    pub(crate) position: u64,
    pub(crate) first_live: u64,
    /// Whether it was a reserve file (D10). No plain adds are written to it while the disk is full.
    pub(crate) reserve: bool,
}

/// The journal's writer.
#[derive(Debug)]
pub(crate) struct JournalWriter {
    shared: Arc<BookieState>,
    /// None after a write that ran out of space: no old file is appended to again (D3).
    current: Option<Current>,
    /// Number of the next group.
    next: u64,
    buffer: BlockBuffer,
    /// The items of the next group.
    batch: Batch,
    /// The senders of a completed group, each once.
    wakers: Vec<Waker>,
    /// Whether the newest group has records or is the first. If no further request arrives, an empty group follows it (D4).
    owes_empty: bool,
    /// The earliest start of the next group, if the rate of syncs is limited. An empty group does not set it, so that a request to
    /// an idle journal never waits.
    resumes_at: Option<Instant>,
    probe: ProbeFile,
    /// The bytes of short spans in the current file, each in whole blocks.
    short_bytes: u64,
    slow_syncs: SlowSyncs,
    /// Whether the batch left items in the queue.
    has_backlog: bool,
    ahead: Ahead,
}

/// One group's items with the places of their entries in it.
type Batch = Vec<(Item, u32)>;

/// Ends the loop of the journal's thread when it is dropped.
struct StopsThread(Arc<BookieState>);

impl Drop for StopsThread {
    fn drop(&mut self) {
        self.0.core().journal_stops = true;
        self.0.journal_thread_wake.notify_one();
    }
}

impl JournalWriter {
    pub(crate) fn new(shared: Arc<BookieState>, current: Option<Current>, next: u64) -> Self {
        let buffer = BlockBuffer::with_capacity(shared.config.group_bytes_max);
        let (batch, wakers, ahead) = (Vec::new(), Vec::new(), Ahead::new(&shared));
        let (owes_empty, resumes_at, probe) = (true, None, ProbeFile::default());
        Self {
            shared,
            current,
            next,
            buffer,
            batch,
            wakers,
            owes_empty,
            resumes_at,
            probe,
            short_bytes: 0,
            slow_syncs: SlowSyncs::default(),
            has_backlog: false,
            ahead,
        }
    }

    /// Runs until cancelled or until a write or sync fails (D3).
    pub(crate) async fn run(self) -> io::Result<()> {
        let shared = Arc::clone(&self.shared);
        let _stops = StopsThread(Arc::clone(&shared));
        let work = async {
            if shared.journal_io.has_thread() {
                shared.journal_io.run(move || self.run_on_thread()).await
            } else {
                self.run_in_task().await
            }
        };
        shared.tasks.token().run_until_cancelled(work).await.unwrap_or(Ok(()))
    }

    fn run_on_thread(mut self) -> io::Result<()> {
        let shared = Arc::clone(&self.shared);
        let (wake, idle_after) = (&shared.journal_thread_wake, shared.config.idle_group_after);
        loop {
            let (mut core, mut is_idle) = (shared.core(), false);
            loop {
                if core.journal_stops {
                    return Ok(());
                }
                self.take(&mut core);
                if is_idle || !self.batch.is_empty() {
                    break;
                }
                if self.owes_empty {
                    is_idle = wake.wait_for(&mut core, idle_after).timed_out();
                } else {
                    wake.wait(&mut core);
                }
            }
            drop(core);
            self.commit()?;
            if let Some(at) = self.resumes_at.take() {
                std::thread::sleep(at.saturating_duration_since(Instant::now()));
            }
        }
    }

    async fn run_in_task(mut self) -> io::Result<()> {
        let shared = Arc::clone(&self.shared);
        loop {
            self.take(&mut shared.core());
            if self.batch.is_empty() {
                let woken = shared.journal_wake.notified();
                if !self.owes_empty {
                    woken.await;
                    continue;
                }
                if timeout(shared.config.idle_group_after, woken).await.is_ok() {
                    continue;
                }
            }
            self = shared.journal_io.run(move || self.commit().map(|()| self)).await?;
            if let Some(at) = self.resumes_at.take() {
                sleep_until(at).await;
            }
        }
    }

    /// Takes queued items, up to the size of a group. Adds whose deadline has passed are dropped, not written (D12). Plain adds
    /// that were accepted before the disk filled up do not use up the reserve (D10).
    fn take(&mut self, core: &mut Core) {
        if core.queue.next_bytes().is_none() {
            return;
        }
        let now = Instant::now();
        let bytes_max = group_bytes_max(&self.shared);
        let on_reserve = self.current.as_ref().is_some_and(|current| current.reserve);
        let urgent_only = on_reserve && core.disk_level != DiskLevel::Writable;
        let batch = &mut self.batch;
        let mut bytes = GROUP_HEADER_BYTES;
        while let Some(next) = core.queue.next_bytes() {
            let with_next = bytes + RECORD_HEADER_BYTES + next;
            if with_next > bytes_max && !batch.is_empty() {
                break;
            }
            let Some(item) = core.queue.pop() else { break };
            if let Item::Seal { .. } = item {
                batch.push((item, 0));
                break;
            }
            let refusal = match &item {
                Item::Add { deadline, .. } if *deadline <= now => {
                    Some(AddAnswer::Unknown(Unknown::Timeout))
                }
                Item::Add { urgent: false, .. } if urgent_only => Some(AddAnswer::NoSpace),
                _ => None,
            };
            match (item, refusal) {
                (Item::Add { entry, ticket, answer, .. }, Some(refusal)) => {
                    core.ledgers.withdraw(entry.ledger, entry.id, ticket);
                    answer_add(&self.shared, answer, refusal);
                }
                (item, _) => {
                    bytes = with_next;
                    batch.push((item, 0));
                }
            }
        }
        self.has_backlog = core.queue.next_bytes().is_some();
    }

    /// Puts the batch's group into the buffer, and records each entry's position in it. Returns a copy for the write cache, if one
    /// was made ahead.
    fn encode(&mut self, destination: Destination) -> Option<Bytes> {
        let mut copy = None;
        if self.ahead.take(destination, &mut self.batch, &mut self.buffer, &mut copy) {
            self.shared.metrics.journal_groups_overlapped.inc();
            return copy;
        }
        let mut group = GroupBuilder::new(std::mem::take(&mut self.buffer));
        for (item, place) in &mut self.batch {
            match item {
                Item::Add { entry, recovery, .. } => *place = group.add(entry, *recovery),
                Item::Fence { ledger, .. } => group.fence(*ledger),
                Item::Tombstone { ledger, .. } => group.tombstone(*ledger),
                Item::MovedAway { ledger, .. } => group.moved_away(*ledger),
                Item::Repeat { .. }
                | Item::Barrier { .. }
                | Item::Probe { .. }
                | Item::Seal { .. } => {}
            }
        }
        self.buffer = destination.finish(&self.shared, group);
        None
    }

    /// Writes the batch and answers it. Without a batch, writes an empty group (D4).
    fn commit(&mut self) -> io::Result<()> {
        if self.batch.is_empty() {
            return self.commit_empty();
        }
        match self.commit_to(Purpose::Normal) {
            Err(error) if error.kind() == io::ErrorKind::StorageFull => self.commit_urgent(),
            committed => committed,
        }
    }

    /// After `StorageFull` the batch is still unanswered.
    fn commit_to(&mut self, purpose: Purpose) -> io::Result<()> {
        let place = if self.batch.iter().all(|(item, _)| item.record_bytes() == 0) {
            // Nothing to write: all before is synced.
            if self.batch.iter().any(|(item, _)| matches!(item, Item::Probe { .. })) {
                self.probe.sync(&self.shared)?;
            }
            None
        } else {
            self.owes_empty = true;
            let interval = self.shared.config.sync_interval_min;
            self.resumes_at = (!interval.is_zero()).then(|| Instant::now() + interval);
            match self.write(purpose) {
                Err(error) if error.kind() == io::ErrorKind::ResourceBusy => {
                    self.refuse_busy(&error);
                    return Ok(());
                }
                written => Some(written?),
            }
        };
        if let Some((Item::Seal { rolls, .. }, _)) = self.batch.last() {
            self.owes_empty |= *rolls;
            self.current = None;
        }
        self.complete(place);
        Ok(())
    }

    /// Answers BUSY, because no descriptor is left for another journal file.
    fn refuse_busy(&mut self, error: &io::Error) {
        tracing::warn!(bookie_id = self.shared.config.id, %error, "no journal file can be opened");
        let batch = std::mem::take(&mut self.batch);
        let others = batch
            .iter()
            .filter(|(item, _)| !matches!(item, Item::Add { .. } | Item::Repeat { .. }));
        self.shared.metrics.busy.inc_by(others.count() as u64); // an add is counted with its answer
        refuse(&self.shared, batch, &AddAnswer::Unknown(Unknown::Busy), &Unknown::Busy);
    }

    /// The disk is full (D10): plain adds are refused; fences and recovery adds go to a reserve file.
    fn commit_urgent(&mut self) -> io::Result<()> {
        tracing::warn!(bookie_id = self.shared.config.id, "journal ran out of space: read-only");
        {
            let mut core = self.shared.core();
            core.ran_full = true;
            core.disk_level = core.disk_level.max(DiskLevel::RecoveryOnly);
        }
        self.shared.common.status_wake.notify_one();
        let full = Unknown::Io("no space".to_owned());
        let is_plain =
            |(item, _): &mut (Item, u32)| matches!(item, Item::Add { urgent: false, .. });
        let plain = self.batch.extract_if(.., is_plain).collect();
        refuse(&self.shared, plain, &AddAnswer::NoSpace, &full);
        match self.commit_to(Purpose::Reserve) {
            Err(error) if error.kind() == io::ErrorKind::StorageFull => {
                self.shared.core().disk_level = DiskLevel::Full; // even the reserve has no space
                refuse(&self.shared, std::mem::take(&mut self.batch), &AddAnswer::NoSpace, &full);
                Ok(())
            }
            committed => committed,
        }
    }

    fn commit_empty(&mut self) -> io::Result<()> {
        self.owes_empty = false;
        match self.write(Purpose::Normal) {
            Ok(place) => self.complete(Some(place)),
            Err(error) if error.kind() == io::ErrorKind::StorageFull => {
                self.shared.core().ran_full = true;
            }
            Err(error) if is_refusal(&error) => self.owes_empty = true,
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Applies and answers the synced batch. Senders are woken after the lock is released, and payloads are freed last.
    fn complete(&mut self, place: Option<Mark>) {
        let is_applied = apply(&self.shared, &mut self.batch, place, &mut self.wakers);
        self.wakers.drain(..).for_each(Waker::wake);
        for (item, _) in self.batch.drain(..).filter(|_| is_applied) {
            match item {
                Item::Add { .. } | Item::Repeat { .. } => {}
                Item::Fence { answer, .. }
                | Item::Tombstone { answer, .. }
                | Item::MovedAway { answer, .. }
                | Item::Barrier { answer }
                | Item::Probe { answer }
                | Item::Seal { answer, .. } => drop(answer.send(Ok(()))),
            }
        }
    }

    /// Writes and syncs the batch's group, and rolls to another file when this one is full. After `StorageFull` the group's number
    /// can be reused, because the next file ends this one just before that group.
    fn write(&mut self, purpose: Purpose) -> io::Result<Mark> {
        let begun = Instant::now();
        let records: usize = self.batch.iter().map(|(item, _)| item.record_bytes()).sum();
        let bytes = (GROUP_HEADER_BYTES + records) as u64;
        let limit = self.shared.config.journal_file_bytes;
        let is_full = |current: &Current| {
            let rows = self.shared.core().ledgers.rows_in(current.number);
            current.position > 0
                && (current.position + bytes > limit || rows >= self.shared.config.file_rows_max)
        };
        if self.current.as_ref().is_none_or(is_full) {
            (self.current, self.short_bytes) = (None, 0);
            let (number, file) =
                self.shared.run_here(|shared| shared.files.take_for_journal(purpose))?;
            let reserve = purpose == Purpose::Reserve;
            self.current =
                Some(Current { number, file, position: 0, first_live: self.next, reserve });
        }
        let Some(current) = self.current.take() else {
            return Err(io::Error::other("no journal file"));
        };
        let (file, number, position) = (&current.file, current.number, current.position);
        let destination =
            Destination { file: number, number: self.next, first_live: current.first_live };
        let copy = self.encode(destination);
        let length = self.buffer.len();
        let is_cached = self.is_worth_caching(position, length as u64);
        if self.has_backlog {
            let next = Destination { number: self.next + 1, ..destination };
            self.ahead.start(&self.shared, next, is_cached);
        }
        let started = Instant::now();
        self.shared.scheduler.note_journal_write(started);
        let written = self.shared.run_here(|shared| {
            file.write_all_at(&self.buffer, position)?;
            shared.crash.pass(CrashPoint::GroupWritten)?;
            file.sync()?;
            shared.crash.pass(CrashPoint::GroupSynced)
        });
        match written {
            Err(error) if error.kind() == io::ErrorKind::StorageFull && position == 0 => {
                // The new file holds no group. If it stayed, each refusal would cost the full disk another file.
                self.shared.run_here(|shared| shared.files.discard(number))?;
                return Err(error);
            }
            written => written?,
        }
        self.note_synced([begun, started], (number, position), length);
        if is_cached && let Some(copy) = copy.or_else(|| self.shared.copy_group(&self.buffer)) {
            self.shared.cache((number, position), copy);
        }
        if (position..position + length as u64).contains(&(limit / 2)) {
            self.shared.next_file_wake.notify_one();
        }
        disk_guard::note_written(&self.shared, length as u64);
        let mark = Mark { number: self.next, file: current.number, position };
        self.current = Some(Current { position: position + length as u64, ..current });
        self.next += 1;
        Ok(mark)
    }

    /// Counts a synced group, and logs it if it was slow. The line distinguishes the disk's time from the time before the write.
    fn note_synced(&mut self, [begun, written]: [Instant; 2], place: Place, bytes: usize) {
        let (now, shared) = (Instant::now(), &self.shared);
        shared.metrics.journal_sync_duration.observe((now - written).as_secs_f64());
        shared.metrics.journal_group_bytes.observe(bytes as f64);
        if let Some(slow_syncs) = self.slow_syncs.note(now - begun, now) {
            tracing::warn!(
                bookie_id = shared.config.id,
                disk = shared.disk_number,
                write_and_sync = ?(now - written),
                before_write = ?(written - begun),
                bytes,
                file = place.0,
                position = place.1,
                slow_syncs,
                "a sync of the journal was slow, and publishers waited for it"
            );
        }
    }

    /// Counts the batch's short spans, which are adjacent entries of one ledger. Returns whether a follower or a sort is likely to
    /// read its group.
    fn is_worth_caching(&mut self, position: u64, length: u64) -> bool {
        let config = &self.shared.config;
        let spans = self.batch.chunk_by(|(one, _), (next, _)| match (one, next) {
            (Item::Add { entry: one, .. }, Item::Add { entry: next, .. }) => {
                one.ledger == next.ledger
            }
            _ => false,
        });
        let lengths =
            spans.map(|span| span.iter().map(|(item, _)| item.bytes() as u64).sum::<u64>());
        let short = lengths.filter(|bytes| *bytes < config.short_bytes);
        self.short_bytes +=
            short.map(|bytes| bytes.next_multiple_of(BLOCK_BYTES as u64)).sum::<u64>();
        let may_be_sorted = SHORT_SPANS_PART * self.short_bytes >= position + length;
        !self.batch.is_empty()
            && (length <= SHORT_GROUP_BYTES || (may_be_sorted && config.sorts_from_memory()))
    }
}

fn group_bytes_max(shared: &BookieState) -> usize {
    shared.config.group_bytes_max.min(GROUP_BYTES_MAX)
}

/// Applies a synced group: its entries become held, its flags take effect, and its adds are answered. `place` is none for a
/// batch without records. Returns false if the bookie has ended.
fn apply(
    shared: &BookieState,
    batch: &mut Batch,
    place: Option<Mark>,
    wakers: &mut Vec<Waker>,
) -> bool {
    let by_file = shared.keeps_rows_by_file();
    let now = shared.clock.now().0;
    let mut core = shared.core();
    let core = &mut *core;
    if core.ended {
        return false;
    }
    let is_indexed = core.kept.0.format == INDEXED; // its rows may go to an index file
    let mut info = place.map(|place| {
        if place.file != core.last.file {
            core.sealed = core.last;
            shared.checkpoint_wake.notify_one();
        }
        core.last = place;
        let info = core.files.entry(place.file).or_default();
        (info.sealed_ms, info.checked_ms) = (now, now);
        if info.first == 0 {
            info.first = place.number;
        }
        info.last = place.number;
        info
    });
    let place = place.unwrap_or_default();
    let mut adds = 0;
    for (item, at) in batch {
        match item {
            // A tombstone that preceded the add dropped its ledger, so the entry is not kept (D13).
            Item::Add { entry, answer, .. } if core.ledgers.is_dropped(entry.ledger) => {
                shared.metrics.adds_failed.inc();
                wakers.extend(answer.leave(AddAnswer::Unknown(Unknown::Dropped)));
            }
            Item::Add { entry, answer, .. } => {
                let row = Row {
                    file: place.file,
                    position: place.position + u64::from(*at),
                    length: entry.encoded_len() as u32,
                    digest: entry.digest,
                };
                core.ledgers.on_synced(entry.ledger, entry.id, entry.lac, row);
                if let Some(info) = info.as_mut().filter(|_| is_indexed) {
                    info.ledgers.insert(entry.ledger);
                }
                adds += 1;
                wakers.extend(answer.leave(AddAnswer::Ok));
            }
            Item::Repeat { ledger, entry, digest, answer } => {
                let held = core.ledgers.is_held(*ledger, *entry, *digest);
                shared.metrics.adds_failed.inc_by(u64::from(!held));
                let verdict =
                    if held { AddAnswer::Ok } else { AddAnswer::Unknown(Unknown::Timeout) };
                wakers.extend(answer.leave(verdict));
            }
            Item::Fence { ledger, .. } => core.ledgers.on_fence_synced(*ledger),
            Item::Tombstone { ledger, .. } => {
                core.ledgers.drop_deleted(*ledger);
                shared.metrics.ledgers_dropped.inc();
            }
            Item::MovedAway { ledger, .. } => {
                core.ledgers.drop_moved_away(*ledger);
                shared.metrics.ledgers_moved.inc();
            }
            Item::Seal { .. } => core.sealed = core.last,
            Item::Barrier { .. } | Item::Probe { .. } => {}
        }
    }
    shared.metrics.adds.inc_by(adds);
    if !by_file && core.ledgers.memory_rows() >= shared.config.checkpoint_rows_max {
        shared.checkpoint_wake.notify_one();
    }
    true
}

/// Answers a batch of which nothing was written.
fn refuse(shared: &BookieState, batch: Batch, adds: &AddAnswer, others: &Unknown) {
    let mut core = shared.core();
    for (item, _) in batch {
        match item {
            Item::Add { entry, ticket, answer, .. } => {
                core.ledgers.withdraw(entry.ledger, entry.id, ticket);
                answer_add(shared, answer, adds.clone());
            }
            Item::Repeat { answer, .. } => {
                answer_add(shared, answer, AddAnswer::Unknown(others.clone()));
            }
            Item::MovedAway { ledger, answer } => {
                core.ledgers.unmark_leaving(ledger);
                let _gone = answer.send(Err(others.clone()));
            }
            Item::Fence { answer, .. }
            | Item::Tombstone { answer, .. }
            | Item::Barrier { answer }
            | Item::Probe { answer }
            | Item::Seal { answer, .. } => {
                let _gone = answer.send(Err(others.clone()));
            }
        }
    }
}
