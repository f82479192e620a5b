//! The `Bookie` handle: start, serve, stop and kill.

use std::{io, sync::Arc, time::Duration};

use futures::future::join_all;
use geminga_ledger::bookie_rpc::SharedBookies;
use geminga_metadata::{LeaseId, LeaseKeeper, keys};
use geminga_proto::ids::{Incarnation, LedgerId};
use geminga_runtime::{boxed, random::Random, watch};

use crate::{
    auto_recovery::MisplacedCount,
    cookie,
    disk_guard::{self, DiskGuard},
    disk_health::STALLED_SECONDS,
    disk_probe, gc, journal_mark,
    journal_writer::JournalWriter,
    ledger_storage::checkpointer,
    limbo, maintenance, next_file,
    placement::disk_number,
    registration,
    start::{self, BookieParts, StartError, Started},
    state::{BookieState, Disks},
    store_changes, unconfirmed,
};

/// The fewest threads that read entries from a disk.
pub const READ_THREADS: usize = 4;
const READ_THREADS_MAX: usize = 64;
/// Threads for a checkpoint, for writing a run, and for encoding its next group, so that none waits for another.
pub const MAINTENANCE_THREADS: usize = 3;

/// The threads that read entries from each disk: one for each core, within bounds. Each has one call at the device.
#[must_use]
pub fn read_threads() -> usize {
    read_threads_for(std::thread::available_parallelism().map_or(1, usize::from))
}

pub(crate) fn read_threads_for(cores: usize) -> usize {
    cores.clamp(READ_THREADS, READ_THREADS_MAX)
}

/// A running bookie; clones are handles to the same one. It implements
/// [`BookieRpc`](geminga_ledger::bookie_rpc::BookieRpc). Dropping handles does not stop it.
#[derive(Clone, Debug)]
pub struct Bookie {
    disks: Disks,
    keeper: LeaseKeeper,
    /// The lease of the last registration.
    registered: watch::Receiver<Option<LeaseId>>,
}

impl Bookie {
    /// Locks the directory, checks the cookie (D7), replays the journal (D3-D6), registers, and serves. Takes as long as
    /// `start_timeout` when the metadata store does not answer.
    ///
    /// A dropped start ends like a kill, and the bookie can be started again.
    ///
    /// # Errors
    /// [`StartError`]. The bookie has then served no request.
    pub async fn start(parts: BookieParts) -> Result<Self, StartError> {
        Self::start_on_disks(vec![parts]).await
    }

    /// As [`Self::start`], for a bookie with a journal on each of several disks (D14). Each disk has its own threads, budgets and
    /// metrics. The store, the clock and the other settings must be the same for all.
    ///
    /// # Errors
    /// As [`Self::start`].
    ///
    /// # Panics
    /// Without a disk.
    #[boxed]
    pub async fn start_on_disks(parts: Vec<BookieParts>) -> Result<Self, StartError> {
        let random = parts[0].random.clone();
        let started = start::start(parts).await?;
        let cluster = started[0].cluster.id.clone();
        let disks: Disks = started.iter().map(|disk| Arc::clone(&disk.shared)).collect();
        let mut unfinished = EndsOnDrop(Some(&disks[0]));
        let (keeper, registered) = Self::serve(&disks, started, &random).await?;
        unfinished.0 = None;
        drop(unfinished);
        let (bookie_id, incarnation) =
            (disks[0].config.id.as_str(), disks[0].identity.incarnation.0);
        tracing::info!(bookie_id, incarnation, cluster, disks = disks.len(), "bookie serves");
        Ok(Self { disks, keeper, registered })
    }

    /// Starts the tasks of one disk.
    async fn serve_disk(started: Started) -> io::Result<()> {
        let Started { shared, current, next, checkpoint_first, .. } = started;
        let shared = &shared;
        if checkpoint_first {
            checkpointer::run_once(shared).await?;
        }
        let mut guard = DiskGuard::new(shared.config.disk);
        disk_guard::check(shared, &mut guard).await?;
        let tasks = CriticalTasks::of_disk(shared);
        tasks.spawn("journal", JournalWriter::new(Arc::clone(shared), current, next).run());
        tasks.spawn("next journal file", next_file::run(Arc::clone(shared)));
        tasks.spawn("checkpoints", checkpointer::run(Arc::clone(shared)));
        tasks.spawn("disk guard", disk_guard::run(Arc::clone(shared), guard));
        tasks.spawn("disk probe", disk_probe::run(Arc::clone(shared)));
        tasks.spawn("gc", gc::run(Arc::clone(shared)));
        tasks.spawn("store revision", gc::follow_revision(Arc::clone(shared)));
        tasks.spawn("store changes", store_changes::run(Arc::clone(shared)));
        tasks.spawn("unconfirmed ledgers", unconfirmed::run(Arc::clone(shared)));
        tasks.spawn("maintenance", maintenance::run(Arc::clone(shared)));
        tasks.spawn("damage", maintenance::repairing::run(Arc::clone(shared)));
        Ok(())
    }

    async fn serve(
        disks: &Disks,
        started: Vec<Started>,
        random: &Random,
    ) -> Result<(LeaseKeeper, watch::Receiver<Option<LeaseId>>), StartError> {
        for disk in started {
            let number = disk.shared.disk_number;
            let served = Self::serve_disk(disk).await;
            served.map_err(|error| StartError::from(error).on_disk(number, disks.len()))?;
        }
        let (shared, store) = (&disks[0], &disks[0].store);
        let has_lost_disk = disks.iter().any(|disk| disk.config.disks_on_volume > 1);
        let tasks = CriticalTasks::of_bookie(shared);
        tasks.spawn("limbo", limbo::run(Arc::clone(shared), has_lost_disk));
        let found = cookie::read_store(store, &shared.config.id).await?;
        let Some(found) = found else {
            return Err(cookie::absent(store, &shared.config.id).await?.into());
        };
        found.check(&shared.identity)?;
        let keeper = LeaseKeeper::start(store.clone(), shared.config.lease_ttl, &shared.tasks);
        keeper.watch_registration(keys::available(&shared.config.id), &shared.tasks);
        let (registered, mut is_registered) = watch::channel(None);
        let run = registration::run(
            Arc::clone(disks),
            keeper.clone(),
            random.uuid(),
            found.revision,
            registered,
        );
        tasks.spawn("registration", run);
        tasks.spawn("journal mark", journal_mark::run(Arc::clone(disks)));
        let result = (keeper, is_registered.clone());
        let wait = is_registered.wait_for(Option::is_some);
        match tokio::time::timeout(shared.config.start_timeout, wait).await {
            Ok(Ok(_)) => Ok(result),
            Ok(Err(_)) | Err(_) => {
                Err(StartError::Store("the bookie could not register in time".to_owned()))
            }
        }
    }

    /// The bookie's incarnation. Every request must be addressed to it.
    #[must_use]
    pub fn incarnation(&self) -> Incarnation {
        self.disks[0].identity.incarnation
    }

    /// Resolves with the cause once the bookie has stopped by itself: after a failed write or sync (D3), a revoked cookie (D7), or
    /// a decommission, which [`Self::is_decommissioned`] reports. Stays pending forever after `stop` or `kill`. Cancel-safe.
    pub fn failed(&self) -> impl Future<Output = String> + Send + 'static {
        let mut failure = self.disks[0].common.failure.subscribe();
        async move {
            match failure.wait_for(Option::is_some).await.ok().and_then(|seen| seen.clone()) {
                Some(cause) => cause,
                None => std::future::pending().await,
            }
        }
    }

    /// The disk whose failure has ended the bookie, if that was the cause.
    pub(crate) fn failed_disk(&self) -> Option<usize> {
        self.disks[0].common.failed_disk.get().copied()
    }

    /// The reason why the bookie runs but gets no new ledgers, if any: a stalled disk (D16), or a lost registration. Without its
    /// registration it still serves the ledgers that it has.
    #[must_use]
    pub fn fault(&self) -> Option<String> {
        if let Some(disk) = self.disks.iter().position(|disk| disk.is_stalled()) {
            return Some(format!(
                "disk {disk} is stalled: it completes no sync within {STALLED_SECONDS} s"
            ));
        }
        let why = if !self.keeper.confirmed_within(self.keeper.ttl()) {
            "the metadata store has not renewed its lease; check etcd and metadata.endpoints"
        } else if *self.registered.borrow() != self.keeper.current() {
            "the metadata store has not accepted its registration yet"
        } else {
            return None;
        };
        Some(format!("the bookie is not registered: {why}"))
    }

    /// The count that the registration publishes, for the auto-recovery of this process (A5).
    #[must_use]
    pub fn misplaced_count(&self) -> MisplacedCount {
        self.disks[0].common.misplaced.clone()
    }

    /// Lets garbage collection ask other bookies for their copies (G2), for as long as the caller keeps `peers`. Only the first call
    /// counts.
    pub(crate) fn set_peers(&self, peers: &SharedBookies) {
        self.disks[0].common.peers.get_or_init(|| Arc::downgrade(peers));
    }

    /// Stops cleanly: accepts no new requests, answers the accepted ones, deregisters, and writes a checkpoint. Waits at most half
    /// a minute, and leaves unfinished work to the next start's replay.
    pub async fn stop(&self) {
        self.disks.iter().for_each(|disk| disk.core().closed = true);
        let seals: Vec<_> = self.disks.iter().map(|disk| disk.seal()).collect();
        let _flushed = join_all(seals).await;
        let end = async {
            journal_mark::write(&self.disks).await;
            self.keeper.end().await;
            for shared in self.disks() {
                if let Err(error) = checkpointer::run_once(shared).await {
                    tracing::warn!(bookie_id = shared.config.id, %error, "cannot write a checkpoint at shutdown");
                }
            }
        };
        let _in_time = tokio::time::timeout(Duration::from_secs(30), end).await;
        self.kill();
    }

    /// Stops like `kill -9`: nothing is flushed, no request is answered, and the lease expires by itself.
    pub fn kill(&self) {
        self.disks[0].end(None);
    }

    /// Writes a checkpoint of everything stored now, for tests and tools. Returns false if the disk has no space for it.
    ///
    /// # Errors
    /// A write failed, which stops the bookie (D3).
    pub async fn checkpoint(&self) -> io::Result<bool> {
        let mut written = true;
        for disk in self.disks() {
            if disk.keeps_rows_by_file() {
                disk.seal().await;
            }
            written &= checkpointer::run_once(disk).await?;
        }
        Ok(written)
    }

    /// Runs the background maintenance once, for tests and tools: moves entries that outlived their files, merges tables, and
    /// verifies checksums.
    ///
    /// # Errors
    /// A write failed, which stops the bookie (D3).
    pub async fn tidy(&self) -> io::Result<()> {
        for disk in self.disks() {
            maintenance::turn(disk, &mut maintenance::Memory::new(disk)).await?;
        }
        Ok(())
    }

    /// Compares local ledgers with the store now (tests, tools); returns how many were dropped (G1).
    ///
    /// # Errors
    /// The store did not answer, or was restored and is not confirmed; nothing more is dropped.
    pub async fn collect_garbage(&self) -> Result<usize, geminga_metadata::StoreError> {
        let mut dropped = 0;
        for disk in self.disks() {
            dropped += gc::pass(disk, None).await?;
        }
        Ok(dropped)
    }

    /// Whether the bookie stopped because it was decommissioned (DC1). That is not a failure, and it should not be restarted.
    #[must_use]
    pub fn is_decommissioned(&self) -> bool {
        self.disks[0].is_decommissioned()
    }

    /// The lease of the bookie's registration. Other keys of this process may be put under it.
    #[must_use]
    pub fn lease(&self) -> &LeaseKeeper {
        &self.keeper
    }

    /// The state of the first disk.
    #[cfg(test)]
    pub(crate) fn shared(&self) -> &Arc<BookieState> {
        &self.disks[0]
    }

    /// The state of each disk.
    pub(crate) fn disks(&self) -> &[Arc<BookieState>] {
        &self.disks
    }

    /// The position in [`Self::disks`] of the disk that stores a ledger (D14).
    pub(crate) fn disk_number(&self, ledger: LedgerId) -> usize {
        disk_number(ledger, self.disks().len())
    }

    /// The disk that stores a ledger's entries and its fence.
    pub(crate) fn disk_of(&self, ledger: LedgerId) -> &Arc<BookieState> {
        &self.disks()[self.disk_number(ledger)]
    }
}

/// Ends a bookie whose start fails or is dropped.
struct EndsOnDrop<'a>(Option<&'a BookieState>);

impl Drop for EndsOnDrop<'_> {
    fn drop(&mut self) {
        if let Some(disk) = self.0 {
            disk.end(None);
        }
    }
}

/// Starts tasks whose failure ends the bookie.
struct CriticalTasks<'a> {
    shared: &'a Arc<BookieState>,
    on_failure: fn(&BookieState, &str),
}

impl<'a> CriticalTasks<'a> {
    /// For tasks whose failure is that of their disk (D3).
    fn of_disk(shared: &'a Arc<BookieState>) -> Self {
        Self { shared, on_failure: BookieState::fail }
    }

    /// For tasks of the bookie as a whole.
    fn of_bookie(shared: &'a Arc<BookieState>) -> Self {
        Self { shared, on_failure: |shared, cause| shared.end(Some(cause)) }
    }

    fn spawn(
        &self,
        name: &'static str,
        task: impl Future<Output = io::Result<()>> + Send + 'static,
    ) {
        let (ending, on_failure) = (Arc::clone(self.shared), self.on_failure);
        self.shared.tasks.spawn_critical(name, async move {
            task.await.inspect_err(|error| on_failure(&ending, &format!("{name}: {error}")))
        });
    }
}
