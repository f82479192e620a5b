//! Garbage collection: drops ledgers that the cluster no longer needs on this bookie (G1-G3). Only a linearizable point read leads
//! to a drop, and the ledger's id is durable as a tombstone or in the fenced set before its data is deleted (D13).
//!
//! ```text
//! Deleted, and the newest backup knows it or is old --------------------> tombstone, at once
//! absent, twice, 1 h apart --------> G2: modest? -----------------------> tombstone
//! Closed, 24 h unnamed, unlisted --> G2: modest, or shown by holders? --> mark leaving, read again --> fenced set, or un-mark
//! ```

mod limit;
mod news;

use std::{
    collections::BTreeSet,
    io,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use futures::future::join_all;
use geminga_ledger::metadata::LedgerMetadata;
use geminga_metadata::{Cluster, KeyValue, Revision, StoreError, keys, newest_backup};
use geminga_proto::ids::LedgerId;
use tokio::{sync::oneshot, time::Instant};

use self::news::News;
use crate::{
    fencing::DiskLevel,
    gc_judge::{Found, Limits, Memory, Verdict, has_left},
    journal::queue::Item,
    state::{BookieState, INTERNAL_TIMEOUT, until},
    store_revision,
};

/// The pause between passes while the disk is read-only for lack of space (D10).
const INTERVAL_WHEN_SHORT: Duration = Duration::from_secs(5);
/// Ledgers per read. Each needs two keys: its record and its listing.
const LEDGERS_PER_READ: usize = 60;

/// The longest time that deleted ledgers wait for a backup. If backups fail, an operator has a day to fix that.
const BACKUP_TIMEOUT: Duration = Duration::from_secs(24 * 3600);
/// The maximum number of ids of ledgers deleted elsewhere that go into one journal group.
const TOMBSTONES_AT_ONCE: usize = 256;

/// The pause between two checks of the store's revision.
const REVISION_PAUSE: Duration = Duration::from_millis(100);

/// The pause between two reads while the disk has free space. A million ledgers take six minutes, with little load on the store.
const READ_PAUSE: Duration = Duration::from_millis(20);

/// Makes the tombstone durable and drops the ledger. True once that is done.
pub(crate) async fn drop_deleted(
    shared: &Arc<BookieState>,
    ledger: LedgerId,
    deadline: Instant,
) -> bool {
    push(shared, deadline, |answer| Item::Tombstone { ledger, answer }).await
}

/// Queues the record and waits for its group.
async fn push(
    shared: &Arc<BookieState>,
    deadline: Instant,
    item: impl FnOnce(oneshot::Sender<Result<(), geminga_ledger::bookie_rpc::Unknown>>) -> Item,
) -> bool {
    let synced = {
        let mut core = shared.core();
        if core.closed {
            return false;
        }
        let (answer, synced) = oneshot::channel();
        shared.push(&mut core, item(answer));
        synced
    };
    until(deadline, synced).await.is_ok()
}

/// Compares changed local ledgers with the store at each interval, and more often while disk space is low, until cancelled.
pub(crate) async fn run(shared: Arc<BookieState>) -> io::Result<()> {
    let cancelled = shared.tasks.token();
    let interval = shared.config.gc_interval;
    let (mut last, mut news, mut noted) = (Instant::now(), News::default(), Revision(0));
    loop {
        tokio::select! {
            biased;
            () = cancelled.cancelled() => return Ok(()),
            () = tokio::time::sleep(interval.min(INTERVAL_WHEN_SHORT)) => {}
            () = news.listen(&shared) => {}
        }
        if last.elapsed() < interval && shared.core().disk_level == DiskLevel::Writable {
            continue;
        }
        last = Instant::now();
        let passed = turn(&shared, &mut news).await;
        note_revision(&shared, &mut noted).await;
        if passed.is_err() {
            news.forget();
        }
        match passed {
            Ok(0) => {}
            Ok(dropped) => {
                tracing::info!(bookie_id = shared.config.id, dropped, "ledgers were dropped");
                shared.checkpoint_wake.notify_one();
            }
            Err(error) => {
                tracing::debug!(bookie_id = shared.config.id, %error, "gc pass ended early")
            }
        }
    }
}

/// Saves the store's revision whenever a ledger is created here, so that a start on an older store is detected (G6).
pub(crate) async fn follow_revision(shared: Arc<BookieState>) -> io::Result<()> {
    let cancelled = shared.tasks.token();
    loop {
        tokio::select! {
            biased;
            () = cancelled.cancelled() => return Ok(()),
            () = shared.store_wake.notified() => {}
        }
        if let Ok((revision, _)) = shared.store.get(&keys::cluster()).await {
            shared.store_seen.fetch_max(revision.0, Ordering::Relaxed);
        }
        tokio::time::sleep(REVISION_PAUSE).await;
    }
}

/// Saves the store's revision in the directory.
async fn note_revision(shared: &Arc<BookieState>, noted: &mut Revision) {
    let highest = Revision(shared.store_seen.load(Ordering::Relaxed));
    if highest == *noted {
        return;
    }
    let (disk, restore) = (shared.disk.clone(), shared.identity.restore);
    match shared.read_io.run(move || store_revision::note(&*disk, restore, highest)).await {
        Ok(()) => *noted = highest,
        Err(error) => tracing::debug!(%error, "cannot save the metadata store's revision"),
    }
}

/// Checks the ledgers that changed, or all ledgers if the changes are unknown or the last full pass was long ago.
async fn turn(shared: &Arc<BookieState>, news: &mut News) -> Result<usize, StoreError> {
    if news.since().is_none_or(|since| since.elapsed() >= shared.config.gc_all_interval) {
        news.begin(shared).await?;
        return pass(shared, None).await;
    }
    let dropped = pass(shared, Some(news.take_changed())).await?;
    let elsewhere = news.take_elsewhere(shared, BACKUP_TIMEOUT).await?;
    for some in elsewhere.chunks(TOMBSTONES_AT_ONCE) {
        let deadline = Instant::now() + INTERNAL_TIMEOUT;
        join_all(some.iter().map(|ledger| drop_deleted(shared, *ledger, deadline))).await;
    }
    Ok(dropped)
}

/// One pass over ledgers that changed, or over all; returns how many were dropped. It stops while a restore of the store is unconfirmed,
/// or when the store's revision fell (G3).
pub(crate) async fn pass(
    shared: &Arc<BookieState>,
    changed: Option<BTreeSet<LedgerId>>,
) -> Result<usize, StoreError> {
    let mut memory = shared.gc.lock().await;
    let limits = Limits {
        absent_for: shared.config.gc_absent_after,
        unnamed_for: shared.config.gc_unnamed_after,
        backup_for: match shared.core().disk_level {
            DiskLevel::Writable => BACKUP_TIMEOUT,
            DiskLevel::RecoveryOnly | DiskLevel::Full => Duration::ZERO,
        },
        share_max: shared.config.gc_share_max,
    };
    let own = shared.identity.incarnation;
    let ledgers: Vec<LedgerId> = {
        let mut core = shared.core();
        let arrived = core.ledgers.take_arrived();
        match changed {
            None => core.ledgers.ids().collect(),
            Some(mut some) => {
                some.extend(arrived.into_iter().chain(memory.pending()));
                some.into_iter().filter(|ledger| core.ledgers.has(*ledger)).collect()
            }
        }
    };
    let mut dropped = 0;
    let mut ripe = Vec::new();
    for (at, chunk) in ledgers.chunks(LEDGERS_PER_READ).enumerate() {
        if at > 0 && shared.core().disk_level == DiskLevel::Writable {
            tokio::time::sleep(READ_PAUSE).await;
        }
        let states = read(shared, chunk, &mut memory).await?;
        let now = Instant::now();
        {
            let mut core = shared.core();
            for (ledger, (found, _)) in chunk.iter().zip(&states) {
                let leaves_at_ms = found.iter().flatten().map(|found| found.value.leaves_at_ms);
                core.ledgers.note_departure(*ledger, leaves_at_ms.sum());
            }
        }
        for (&ledger, (found, listed)) in chunk.iter().zip(&states) {
            match memory.judge(ledger, found, *listed, own, now, &limits) {
                Verdict::Keep => {}
                Verdict::Deleted => {
                    let deadline = Instant::now() + INTERNAL_TIMEOUT;
                    dropped += usize::from(drop_deleted(shared, ledger, deadline).await);
                }
                verdict => ripe.push((ledger, verdict)),
            }
        }
    }
    {
        let core = shared.core();
        memory.retain(|ledger| core.ledgers.has(ledger));
    }
    for (ledger, verdict) in limit::permitted(shared, ripe, limits.share_max, &mut memory).await? {
        let gone = match verdict {
            Verdict::Absent => {
                drop_deleted(shared, ledger, Instant::now() + INTERNAL_TIMEOUT).await
            }
            _ => leave(shared, ledger, &mut memory).await?,
        };
        dropped += usize::from(gone);
    }
    Ok(dropped)
}

/// Removes the leaving mark when dropped, unless the journal received the drop record.
struct Leaving<'a> {
    shared: &'a BookieState,
    ledger: LedgerId,
    decided: bool,
}

impl Drop for Leaving<'_> {
    fn drop(&mut self) {
        if !self.decided {
            self.shared.core().ledgers.unmark_leaving(self.ledger);
        }
    }
}

/// Drops a ledger that moved away (G1). Marks it as leaving, reads it and its listing at one revision, then puts its id into the
/// fenced set (D13) or removes the mark. A concurrent copy is either refused because of the mark, or visible in the read (T51).
async fn leave(
    shared: &Arc<BookieState>,
    ledger: LedgerId,
    memory: &mut Memory,
) -> Result<bool, StoreError> {
    if !shared.core().ledgers.mark_leaving(ledger) {
        return Ok(false);
    }
    let mut mark = Leaving { shared, ledger, decided: false };
    // A move copies under the ledger's lock instead of a listing (A5). One that has given up its lock is visible in the next read.
    if shared.store.get(&keys::replication_lock(ledger)).await?.1.is_some() {
        return Ok(false);
    }
    let states = read(shared, &[ledger], memory).await?;
    let own = shared.identity.incarnation;
    let goes = states.first().is_some_and(|(found, listed)| {
        !listed && matches!(found, Some(Ok(found)) if has_left(&found.value, own))
    });
    if !goes {
        return Ok(false);
    }
    // From here on only the journal decides: the mark stays until the record is synced, or is refused for lack of space.
    mark.decided = true;
    let deadline = Instant::now() + INTERNAL_TIMEOUT;
    Ok(push(shared, deadline, |answer| Item::MovedAway { ledger, answer }).await)
}

/// Point reads of ledgers and their listings at one revision; refused while a restore of the store is not confirmed (G3).
async fn read(
    shared: &Arc<BookieState>,
    ledgers: &[LedgerId],
    memory: &mut Memory,
) -> Result<Vec<(Found, bool)>, StoreError> {
    let keys: Vec<_> = [keys::cluster(), keys::backup()]
        .into_iter()
        .chain(ledgers.iter().flat_map(|l| [keys::ledger(*l), keys::under_replicated(*l)]))
        .collect();
    let (revision, found) = shared.store.get_many(&keys).await?;
    let cluster =
        found.first().and_then(Option::as_ref).and_then(|found| Cluster::decode(&found.value).ok());
    let confirmed = cluster.is_some_and(|cluster| cluster.generation == cluster.confirmed);
    if !confirmed || revision < memory.highest || found.len() != keys.len() {
        return Err(StoreError::Refused(
            "the metadata store was restored and is not confirmed".to_owned(),
        ));
    }
    memory.highest = revision;
    shared.store_seen.fetch_max(revision.0, Ordering::Relaxed);
    let backup = found[1].as_ref().and_then(newest_backup);
    memory.backup = backup.map(|backup| Revision(backup.revision));
    let state = |pair: &[Option<KeyValue>; 2]| {
        let ledger = pair[0].as_ref().map(LedgerMetadata::from_key_value);
        (ledger, pair[1].is_some())
    };
    Ok(found[2..].as_chunks::<2>().0.iter().map(state).collect())
}
