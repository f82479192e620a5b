//! The `Bookie` handle: start, serve, stop and kill.

use std::{io, sync::Arc, time::Duration};

use geminga_metadata::{LeaseKeeper, SharedStore, keys};
use geminga_proto::ids::{Incarnation, LedgerId};
use geminga_runtime::{boxed, random::Random, watch};

use crate::{
    cookie,
    disk_guard::{self, DiskGuard},
    gc, journal_mark,
    journal_writer::{Current, JournalWriter},
    ledger_storage::checkpointer,
    limbo, maintenance,
    placement::disk_number,
    registration,
    start::{self, BookieParts, StartError},
    state::BookieState,
    store_changes, unconfirmed,
};

/// Threads that read entries.
pub const READ_THREADS: usize = 4;
/// Threads for checkpoints and for moving entries, so that neither waits for the other.
pub const MAINTENANCE_THREADS: usize = 2;

/// A running bookie; clones are handles to the same one. It implements
/// [`BookieRpc`](geminga_ledger::bookie_rpc::BookieRpc). Dropping handles does not stop it.
#[derive(Clone, Debug)]
pub struct Bookie {
    shared: Arc<BookieState>,
    keeper: LeaseKeeper,
}

impl Bookie {
    /// Locks the directory, checks the cookie (D7), replays the journal (D3-D6), registers, and serves. Takes as long as
    /// `start_timeout` when the metadata store does not answer.
    ///
    /// Not cancel-safe: a dropped start may leave tasks behind, which end with the runtime. The bookie can be started again.
    ///
    /// # Errors
    /// [`StartError`]. The bookie has then served no request.
    #[boxed]
    pub async fn start(parts: BookieParts) -> Result<Self, StartError> {
        let (store, random) = (parts.store.clone(), parts.random.clone());
        let started = start::start(parts).await?;
        let shared = started.shared;
        match Self::serve(
            &shared,
            started.current,
            started.next,
            started.checkpoint_first,
            &store,
            &random,
        )
        .await
        {
            Ok(keeper) => {
                let cluster = &started.cluster.id;
                let incarnation = shared.identity.incarnation.0;
                tracing::info!(bookie_id = shared.config.id, incarnation, cluster, "bookie serves");
                Ok(Self { shared, keeper })
            }
            Err(error) => {
                shared.end(None);
                Err(error)
            }
        }
    }

    async fn serve(
        shared: &Arc<BookieState>,
        current: Option<Current>,
        next: u64,
        checkpoint_first: bool,
        store: &SharedStore,
        random: &Random,
    ) -> Result<LeaseKeeper, StartError> {
        if checkpoint_first {
            checkpointer::run_once(shared).await?;
        }
        let mut guard = DiskGuard::new(shared.config.disk);
        disk_guard::check(shared, &mut guard).await?;
        critical(shared, "journal", JournalWriter::new(Arc::clone(shared), current, next).run());
        critical(shared, "checkpoints", checkpointer::run(Arc::clone(shared)));
        critical(shared, "disk guard", disk_guard::run(Arc::clone(shared), guard));
        critical(shared, "gc", gc::run(Arc::clone(shared)));
        critical(shared, "store revision", gc::follow_revision(Arc::clone(shared)));
        critical(shared, "store changes", store_changes::run(Arc::clone(shared)));
        critical(shared, "unconfirmed ledgers", unconfirmed::run(Arc::clone(shared)));
        critical(shared, "limbo", limbo::run(Arc::clone(shared)));
        critical(shared, "maintenance", maintenance::run(Arc::clone(shared)));
        let found = cookie::read_store(store, &shared.config.id).await?;
        let Some(found) = found else {
            return Err(cookie::absent(store, &shared.config.id).await?.into());
        };
        found.check(&shared.identity)?;
        let keeper = LeaseKeeper::start(store.clone(), shared.config.lease_ttl, &shared.tasks);
        keeper.watch_registration(keys::available(&shared.config.id), &shared.tasks);
        let (registered, mut is_registered) = watch::channel(false);
        let run = registration::run(
            Arc::clone(shared),
            keeper.clone(),
            random.uuid(),
            found.revision,
            registered,
        );
        critical(shared, "registration", run);
        critical(shared, "journal mark", journal_mark::run(Arc::clone(shared)));
        let wait = is_registered.wait_for(|registered| *registered);
        match tokio::time::timeout(shared.config.start_timeout, wait).await {
            Ok(Ok(_)) => Ok(keeper),
            Ok(Err(_)) | Err(_) => {
                Err(StartError::Store("the bookie could not register in time".to_owned()))
            }
        }
    }

    /// The bookie's incarnation. Every request must be addressed to it.
    #[must_use]
    pub fn incarnation(&self) -> Incarnation {
        self.shared.identity.incarnation
    }

    /// Resolves with the cause once the bookie has stopped by itself: after a failed write or sync (D3), a revoked cookie (D7), or
    /// a decommission, which [`Self::is_decommissioned`] reports. Stays pending forever after `stop` or `kill`. Cancel-safe.
    pub fn failed(&self) -> impl Future<Output = String> + Send + 'static {
        let mut failure = self.shared.failure.subscribe();
        async move {
            match failure.wait_for(Option::is_some).await.ok().and_then(|seen| seen.clone()) {
                Some(cause) => cause,
                None => std::future::pending().await,
            }
        }
    }

    /// Stops cleanly: accepts no new requests, answers the accepted ones, deregisters, and writes a checkpoint. Waits at most half
    /// a minute, and leaves unfinished work to the next start's replay.
    pub async fn stop(&self) {
        let shared = &self.shared;
        shared.core().closed = true;
        let _flushed = shared.seal().await;
        let end = async {
            journal_mark::write(shared).await;
            self.keeper.end().await;
            if let Err(error) = checkpointer::run_once(shared).await {
                tracing::warn!(bookie_id = shared.config.id, %error, "cannot write a checkpoint at shutdown");
            }
        };
        let _in_time = tokio::time::timeout(Duration::from_secs(30), end).await;
        shared.end(None);
    }

    /// Stops like `kill -9`: nothing is flushed, no request is answered, and the lease expires by itself.
    pub fn kill(&self) {
        self.shared.end(None);
    }

    /// Writes a checkpoint of everything stored now, for tests and tools. Returns false if the disk has no space for it.
    ///
    /// # Errors
    /// A write failed, which stops the bookie (D3).
    pub async fn checkpoint(&self) -> io::Result<bool> {
        if self.shared.keeps_rows_by_file() {
            self.shared.seal().await;
        }
        checkpointer::run_once(&self.shared).await
    }

    /// Runs the background maintenance once, for tests and tools: moves entries that outlived their files, merges tables, and
    /// verifies checksums.
    ///
    /// # Errors
    /// A write failed, which stops the bookie (D3).
    pub async fn tidy(&self) -> io::Result<()> {
        maintenance::turn(&self.shared, &mut maintenance::Memory::new(&self.shared)).await
    }

    /// Compares local ledgers with the store now (tests, tools); returns how many were dropped (G1).
    ///
    /// # Errors
    /// The store did not answer, or was restored and is not confirmed; nothing more is dropped.
    pub async fn collect_garbage(&self) -> Result<usize, geminga_metadata::StoreError> {
        gc::pass(&self.shared, None).await
    }

    /// Whether the bookie stopped because it was decommissioned (DC1). That is not a failure, and it should not be restarted.
    #[must_use]
    pub fn is_decommissioned(&self) -> bool {
        self.shared.is_decommissioned()
    }

    /// The lease of the bookie's registration. Other keys of this process may be put under it.
    #[must_use]
    pub fn lease(&self) -> &LeaseKeeper {
        &self.keeper
    }

    pub(crate) fn shared(&self) -> &Arc<BookieState> {
        &self.shared
    }

    /// The state of each disk.
    pub(crate) fn disks(&self) -> &[Arc<BookieState>] {
        std::slice::from_ref(&self.shared)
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

/// Starts a task whose failure ends the bookie (D3).
fn critical(
    shared: &Arc<BookieState>,
    name: &'static str,
    task: impl Future<Output = io::Result<()>> + Send + 'static,
) {
    let ending = Arc::clone(shared);
    shared.tasks.spawn_critical(name, async move {
        let result = task.await;
        if let Err(error) = &result {
            ending.end(Some(&format!("{name}: {error}")));
        }
        result
    });
}
