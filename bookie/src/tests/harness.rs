//! A test harness: one bookie with its disk and store, and shortcuts for requests.

use std::{
    collections::BTreeSet,
    io,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures::future::join_all;
use geminga_ledger::{
    bookie_rpc::{
        AddAnswer, AddRequest, BookieRpc, EntryAnswer, EntryRange, FenceAnswer, FenceRequest,
        ReadRequest,
    },
    entry::{Entry, Payload},
};
use geminga_metadata::{MemoryStore, MetadataStore, Op, SharedStore, Txn, keys};
use geminga_proto::{
    ids::{EntryId, LedgerId},
    storage::v1 as wire,
};
use geminga_runtime::{
    clock::{ManualClock, Timestamp},
    disk::{Faults, FaultyDisk, MemoryDisk, SharedDisk},
    io::Io,
    random::Random,
};
use parking_lot::Mutex;
use prost::Message;
use tokio::time::Instant;

use crate::{
    Bookie, BookieConfig, BookieMetrics, BookieParts, StartError,
    crash_points::{CrashHook, CrashPoint, CrashPoints},
};

/// Disk, store and settings: they outlive the bookie.
pub(super) struct World {
    pub(super) disk: MemoryDisk,
    /// The disk that the bookie gets, if not `disk` itself.
    pub(super) seen_disk: Option<SharedDisk>,
    pub(super) store: MemoryStore,
    /// The store that the bookie gets, if not `store` itself.
    pub(super) seen_store: Option<SharedStore>,
    pub(super) random: Random,
    /// It goes on while no bookie runs.
    pub(super) clock: Arc<ManualClock>,
    pub(super) config: BookieConfig,
    pub(super) crash_points: CrashPoints,
    pub(super) metrics: BookieMetrics,
    pub(super) journal_io: Io,
    pub(super) read_io: Io,
    pub(super) maintenance_io: Io,
}

impl World {
    /// Files of 64 KiB; nothing moves, is checked or dropped unless the test asks for it.
    pub(super) fn quiet(seed: u64) -> Self {
        let mut world = Self::new(seed);
        world.config.move_bytes = 128 << 10;
        world.config.free_files_max = 2;
        world.config.gc_interval = Duration::from_secs(1 << 30);
        world
    }

    /// Faults of the disk that the bookie gets.
    pub(super) fn faults(&mut self) -> Faults {
        let faults = Faults::none(self.random.fork());
        let disk = FaultyDisk::over_memory(self.disk.clone(), faults.clone());
        self.seen_disk = Some(Arc::new(disk));
        faults
    }

    pub(super) fn new(seed: u64) -> Self {
        let random = Random::from_seed(seed);
        let config = BookieConfig {
            id: "b1".to_owned(),
            journal_file_bytes: 64 << 10,
            group_bytes_max: 16 << 10,
            move_after: Duration::from_secs(3_600),
            start_timeout: Duration::from_secs(5),
            ..BookieConfig::default()
        };
        Self {
            disk: MemoryDisk::new(64 << 20, random.fork()),
            seen_disk: None,
            store: MemoryStore::new(),
            seen_store: None,
            random,
            config,
            crash_points: CrashPoints::default(),
            metrics: BookieMetrics::default(),
            journal_io: Io::inline(),
            read_io: Io::inline(),
            maintenance_io: Io::inline(),
            clock: Arc::new(ManualClock::new(Timestamp(1_000))),
        }
    }

    /// Bytes on the disk.
    pub(super) fn used(&self) -> u64 {
        use geminga_runtime::disk::Disk;
        let space = self.disk.space().expect("known");
        space.total - space.free
    }

    pub(super) async fn start(&self) -> Result<Bookie, StartError> {
        Bookie::start(self.parts()).await
    }

    pub(super) fn parts(&self) -> BookieParts {
        let disk = self.seen_disk.clone().unwrap_or_else(|| Arc::new(self.disk.clone()));
        BookieParts {
            disk,
            journal_io: self.journal_io.clone(),
            read_io: self.read_io.clone(),
            maintenance_io: self.maintenance_io.clone(),
            store: self.seen_store.clone().unwrap_or_else(|| Arc::new(self.store.clone())),
            clock: self.clock.clone(),
            random: self.random.clone(),
            config: self.config.clone(),
            metrics: self.metrics.clone(),
            crash_points: self.crash_points.clone(),
        }
    }

    /// Makes the cluster's record, or changes it, as one at this feature level.
    pub(super) async fn at_level(&self, feature_level: u32) {
        use geminga_metadata::{Cluster, ensure_cluster};
        let store: SharedStore = Arc::new(self.store.clone());
        let made = ensure_cluster(&store, &self.random, Timestamp(1), 16).await;
        let cluster = Cluster { feature_level, ..made.expect("the store answers") };
        let txn = Txn::new().then(Op::put(keys::cluster(), cluster.encode()));
        store.txn(txn).await.expect("the store answers");
    }

    pub(super) async fn started(&self) -> Bookie {
        self.start().await.expect("the bookie starts")
    }

    /// Puts a ledger's metadata into the store.
    pub(super) async fn put_ledger(&self, ledger: u64, deleted: bool) {
        use wire::ledger_metadata::{Deleted, Open, State};
        let state = if deleted {
            State::Deleted(Deleted { nonce: vec![1; 16].into(), at_ms: 0 })
        } else {
            State::Open(Open {})
        };
        let value = wire::LedgerMetadata {
            format: 1,
            id: ledger,
            state: Some(state),
            ensemble_size: 1,
            write_quorum: 1,
            ack_quorum: 1,
            digest: wire::Digest::Crc32c as i32,
            fragments: vec![wire::Fragment {
                first_entry: 0,
                nonce: vec![2; 16].into(),
                slots: vec![1],
            }],
            owner: Some(wire::LedgerOwner { topic: 1, segment: 0, epoch: 1 }),
            leaves_at_ms: 0,
        };
        let txn = Txn::new().then(Op::put(keys::ledger(LedgerId(ledger)), value.encode_to_vec()));
        self.store.txn(txn).await.expect("the store answers");
    }

    pub(super) fn names(&self, prefix: &str) -> Vec<String> {
        use geminga_runtime::disk::Disk;
        self.disk
            .list()
            .expect("listable")
            .into_iter()
            .filter(|name| name.starts_with(prefix))
            .collect()
    }
}

/// Cuts the power at a point, the n-th time it is passed; remembers all points passed.
pub(super) struct CutAt {
    pub(super) disk: MemoryDisk,
    pub(super) point: CrashPoint,
    pub(super) passes_before: AtomicU64,
    pub(super) seen: Mutex<BTreeSet<CrashPoint>>,
    pub(super) cut: std::sync::atomic::AtomicBool,
}

impl CutAt {
    pub(super) fn new(disk: &MemoryDisk, point: CrashPoint, passes_before: u64) -> Arc<Self> {
        Arc::new(Self {
            disk: disk.clone(),
            point,
            passes_before: AtomicU64::new(passes_before),
            seen: Mutex::default(),
            cut: false.into(),
        })
    }
}

impl CrashHook for CutAt {
    fn reached(&self, point: CrashPoint) -> io::Result<()> {
        self.seen.lock().insert(point);
        if point == self.point && !self.cut.load(Ordering::SeqCst) {
            let left = self.passes_before.load(Ordering::SeqCst);
            if left == 0 {
                self.cut.store(true, Ordering::SeqCst);
                self.disk.crash();
                return Err(io::Error::other("power cut"));
            }
            self.passes_before.store(left - 1, Ordering::SeqCst);
        }
        Ok(())
    }
}

pub(super) fn deadline() -> Instant {
    Instant::now() + Duration::from_secs(5)
}

/// The entry that tests store under these ids: its bytes follow from them.
pub(super) fn entry(ledger: u64, id: u64) -> Entry {
    let length = 50 + (ledger * 131 + id * 977) % 3000;
    let payload = Bytes::from(vec![(ledger * 7 + id) as u8; length as usize]);
    Entry::seal(
        LedgerId(ledger),
        EntryId(id),
        id.checked_sub(1).map(EntryId),
        length,
        Payload::from(payload),
    )
}

pub(super) fn add_request(bookie: &Bookie, ledger: u64, id: u64, recovery: bool) -> AddRequest {
    AddRequest {
        to: bookie.incarnation(),
        entry: entry(ledger, id),
        recovery,
        urgent: false,
        deadline: deadline(),
    }
}

pub(super) async fn add(bookie: &Bookie, ledger: u64, id: u64) -> AddAnswer {
    bookie.add(add_request(bookie, ledger, id, false)).await
}

pub(super) async fn recovery_add(bookie: &Bookie, ledger: u64, id: u64) -> AddAnswer {
    bookie.add(add_request(bookie, ledger, id, true)).await
}

pub(super) async fn urgent_add(bookie: &Bookie, ledger: u64, id: u64) -> AddAnswer {
    bookie.add(AddRequest { urgent: true, ..add_request(bookie, ledger, id, false) }).await
}

pub(super) async fn fence(bookie: &Bookie, ledger: u64) -> FenceAnswer {
    let (to, ledger) = (bookie.incarnation(), LedgerId(ledger));
    bookie.fence(FenceRequest { to, ledger, list: None, deadline: deadline() }).await
}

pub(super) async fn read_with(
    bookie: &Bookie,
    ledger: u64,
    first: u64,
    last: u64,
    fence: bool,
) -> Vec<EntryAnswer> {
    let range = EntryRange { first: EntryId(first), last: EntryId(last) };
    let request = ReadRequest {
        to: bookie.incarnation(),
        ledger: LedgerId(ledger),
        range,
        fence,
        verify: true,
        bytes_max: 1 << 20,
        deadline: deadline(),
    };
    bookie.read(request).await.entries
}

pub(super) async fn read(bookie: &Bookie, ledger: u64, id: u64) -> EntryAnswer {
    read_with(bookie, ledger, id, id, false).await.into_iter().next().expect("at least one verdict")
}

pub(super) async fn fill(bookie: &Bookie, ledger: u64, ids: std::ops::Range<u64>) {
    for id in ids {
        assert_eq!(add(bookie, ledger, id).await, AddAnswer::Ok, "{ledger}/{id}");
    }
}

/// Counts the held entries, and asserts that none is reported as absent.
pub(super) async fn held(bookie: &Bookie, ledger: u64, ids: std::ops::Range<u64>) -> usize {
    let mut held = 0;
    for id in ids {
        match read(bookie, ledger, id).await {
            EntryAnswer::Held(found) => {
                assert_eq!(found, entry(ledger, id));
                held += 1;
            }
            EntryAnswer::Absent => {
                panic!("{ledger}/{id} was acknowledged, and is called absent (I8)")
            }
            EntryAnswer::Unknown(_) => {}
        }
    }
    held
}

/// Fills files with entries that all live, ten in a group.
pub(super) async fn fill_files(bookie: &Bookie, ledger: u64, entries: u64) {
    for first in (0..entries).step_by(10) {
        fill_group(bookie, ledger, first).await;
    }
}

pub(super) async fn fill_group(bookie: &Bookie, ledger: u64, first: u64) {
    let adds = (first..first + 10).map(|id| bookie.add(add_request(bookie, ledger, id, false)));
    let answers = join_all(adds.collect::<Vec<_>>()).await;
    assert!(answers.iter().all(|answer| *answer == AddAnswer::Ok), "{answers:?}");
}
