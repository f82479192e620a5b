//! Resources that all segments of a broker share: stores and clients, budgets, metrics and the time. They refer to no segment.

pub(crate) mod passes;
pub(crate) mod sweeper;

use std::sync::{
    Arc, OnceLock,
    atomic::{AtomicU32, AtomicU64, Ordering},
};

use geminga_ledger::LedgerClient;
use geminga_metadata::{IdBlocks, SharedStore, keys};
use geminga_proto::{
    due_index::DueIndexBudget,
    ids::{LedgerId, generation_base_64},
};
use geminga_runtime::{budget::ByteBudget, clock::SharedClock, random::Random, tasks::Tasks};
use tokio::sync::{Mutex, OwnedSemaphorePermit, Semaphore};

use self::{passes::PassQueue, sweeper::Sweeper};
use crate::{
    cache::{CatchUpCache, TailCache, Throttle},
    cold::{ColdReader, ColdStorage, Lru},
    config::ManagedLedgerConfig,
    group_commit::GroupCommit,
    list::Listed,
    metrics::ManagedLedgerMetrics,
    moment::{Jump, Moment, Timekeeper},
    owned_names::Owners,
    staging::SharedStaging,
};

/// Ledger ids are taken from the store in blocks of this many (docs/internals/protocol.md, "Metadata").
const LEDGER_IDS_BLOCK: u64 = 1_000;
/// The size of the cache of index ledger rows, in bytes.
const CHAPTERS_BYTES: u64 = 8 << 20;
/// The most bytes that an upload asks from bookies at a time.
pub(crate) const UPLOAD_READ_BYTES: usize = 4 << 20;

/// An upper bound for an entry, in bytes. A batch can reach 12 MiB with any settings.
fn entry_bytes(config: &ManagedLedgerConfig) -> u64 {
    config.message_bytes_max.saturating_add(2 << 20).clamp(12 << 20, 18 << 20)
}

/// The most memory that a read of an upload or a check holds, in bytes: an answer may exceed what was asked for by one entry.
pub(crate) fn read_memory_bytes(config: &ManagedLedgerConfig) -> u64 {
    UPLOAD_READ_BYTES as u64 + entry_bytes(config)
}

/// An upper bound for the memory of an upload, in bytes: two reads, two blocks and two parts.
pub(crate) fn upload_memory_bytes(cold: &ColdStorage, config: &ManagedLedgerConfig) -> u64 {
    let block = (1 << 20) + entry_bytes(config);
    2 * (read_memory_bytes(config) + block + cold.config().part_bytes as u64)
}

/// The dependencies of managed ledgers.
#[derive(Debug)]
pub struct ManagedLedgersParts {
    pub client: LedgerClient,
    pub store: SharedStore,
    pub clock: SharedClock,
    pub random: Random,
    /// Owner of the segments' tasks: `abort` on it is the owner's kill -9.
    pub tasks: Tasks,
    pub config: ManagedLedgerConfig,
    pub metrics: ManagedLedgerMetrics,
    /// The storage for old ledgers. Without it nothing is offloaded, and offloaded ledgers cannot be read here.
    pub cold: Option<ColdStorage>,
}

geminga_runtime::thread_safe! {
    /// See the module's text.
    #[derive(Debug)]
    pub(crate) struct Resources {
        pub(crate) client: LedgerClient,
        pub(crate) store: SharedStore,
        /// The same store, for the requests of loads.
        pub(crate) grouped: GroupCommit,
        pub(crate) random: Random,
        pub(crate) tasks: Tasks,
        pub(crate) config: ManagedLedgerConfig,
        pub(crate) metrics: ManagedLedgerMetrics,
        pub(crate) cold: Option<Arc<ColdReader>>,
        /// The cluster's feature level.
        pub(crate) feature_level: Arc<AtomicU32>,
        pub(crate) ledger_ids: IdBlocks,
        pub(crate) owners_of_names: Owners,
        pub(crate) tails: Arc<TailCache>,
        pub(crate) catch_up: Arc<CatchUpCache>,
        pub(crate) throttle: Throttle,
        /// The number of views of segments so far.
        pub(crate) views: AtomicU64,
        /// The memory budget for uploads.
        pub(crate) offload_bytes: ByteBudget,
        pub(crate) passes: PassQueue,
        /// The rows of index ledgers, by ledger id.
        pub(crate) chapters: Lru<LedgerId, Arc<Vec<Listed>>>,
        pub(crate) time: Timekeeper,
        /// The jumps of its own clock that this broker has stored, with the [`Timekeeper::stamp_round`] then. It is locked while one is stored.
        pub(crate) stored_jump: Mutex<Option<(Jump, u64)>>,
        pub(crate) sweeper: Sweeper,
        /// Each segment that takes a part of `due_times_bytes` holds a clone.
        pub(crate) due_times_users: Arc<()>,
        pub(crate) due_indexes: Arc<DueIndexBudget>,
        /// It is built after the segments' factory.
        pub(crate) staging: OnceLock<SharedStaging>,
        /// One compaction at a time.
        compaction: Arc<Semaphore>,
        /// Published and read so far, bytes; it wraps.
        traffic: AtomicU64,
    }
}

impl Resources {
    pub(crate) fn new(parts: ManagedLedgersParts) -> Self {
        let ManagedLedgersParts { client, store, clock, random, tasks, config, metrics, cold } =
            parts;
        let base = generation_base_64(config.generation);
        let offload_bytes = match &cold {
            Some(cold) if config.uploads_max > 0 => {
                u64::from(config.uploads_max) * upload_memory_bytes(cold, &config)
            }
            _ => config.offload_bytes,
        };
        let cold = cold.map(|cold| {
            let (index, blocks) = (config.object_index_bytes, config.object_block_bytes);
            Arc::new(ColdReader::new(cold, index, blocks, metrics.clone()))
        });
        Self {
            ledger_ids: IdBlocks::new(
                store.clone(),
                keys::counter("ledger"),
                LEDGER_IDS_BLOCK,
                base,
            ),
            grouped: GroupCommit::new(store.clone()),
            feature_level: Arc::default(),
            owners_of_names: Owners::default(),
            tails: Arc::new(TailCache::new(config.cache_bytes, config.segment_cache_bytes)),
            catch_up: Arc::new(CatchUpCache::new(config.catch_up_cache_bytes)),
            throttle: Throttle::new(config.catch_up_bytes_per_second_min),
            views: AtomicU64::new(0),
            offload_bytes: ByteBudget::new(offload_bytes),
            passes: PassQueue::default(),
            chapters: Lru::new(CHAPTERS_BYTES),
            time: Timekeeper::new(clock, config.clock_proven),
            stored_jump: Mutex::default(),
            sweeper: Sweeper::default(),
            due_times_users: Arc::default(),
            due_indexes: DueIndexBudget::new(config.due_times_bytes / 2),
            staging: OnceLock::new(),
            compaction: Arc::new(Semaphore::new(1)),
            traffic: AtomicU64::new(0),
            client,
            store,
            random,
            tasks,
            config,
            metrics,
            cold,
        }
    }

    /// The current time, with how far it can be trusted for decisions about messages.
    pub(crate) fn moment(&self) -> Moment {
        self.time.moment()
    }

    /// The storage for old ledgers.
    pub(crate) fn cold_storage(&self) -> Option<&ColdStorage> {
        self.cold.as_ref().map(|reader| reader.storage())
    }

    /// The staging objects of diskless topics.
    pub(crate) fn staging(&self) -> Option<&SharedStaging> {
        self.staging.get()
    }

    /// Counts bytes that were published or read.
    pub(crate) fn note_traffic(&self, bytes: u64) {
        self.traffic.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Published and read so far, bytes; it wraps.
    pub(crate) fn traffic_bytes(&self) -> u64 {
        self.traffic.load(Ordering::Relaxed)
    }

    /// Waits until no other segment of this broker is being compacted.
    pub(crate) fn compaction_turn(&self) -> impl Future<Output = OwnedSemaphorePermit> + use<> {
        let turns = Arc::clone(&self.compaction);
        async move { turns.acquire_owned().await.expect("the semaphore is never closed") }
    }
}
