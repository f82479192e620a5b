//! The work of an add and of a read, in counts: checksum passes, bytes read, syncs, wake-ups and allocations.

use std::{
    future::poll_fn,
    io,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    task::{Context, Poll, Wake, Waker},
    time::Duration,
};

use bytes::Bytes;
use geminga_ledger::{
    RpcMetrics,
    bookie_rpc::{
        AddAnswer, AddRequest, Adds, BookieRpc, Bookies, EntryAnswer, EntryRange, EntrySet,
        ListAnswer, ReadRequest, Unknown,
        directory::Directory,
        loopback::Loopback,
        read_verified,
        remote::{RemoteBookies, RemoteConfig},
        serve::{ServeConfig, serve},
    },
    entry::{Entry, checksummed_bytes},
};
use geminga_proto::ids::{EntryId, LedgerId};
use geminga_runtime::{disk::RealDisk, io::Io, tasks::Tasks};

use super::harness::*;
use crate::{
    Bookie,
    crash_points::{CrashHook, CrashPoint, CrashPoints},
};

#[derive(Default)]
struct Count(AtomicU64);

impl Count {
    fn take(&self) -> u64 {
        self.0.swap(0, Ordering::SeqCst)
    }
}

impl Wake for Count {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Ordering::SeqCst);
    }
}

impl CrashHook for Count {
    fn reached(&self, point: CrashPoint) -> io::Result<()> {
        self.0.fetch_add(u64::from(point == CrashPoint::GroupSynced), Ordering::SeqCst);
        Ok(())
    }
}

/// The handle that a standalone's broker has.
fn in_process(bookie: &Bookie) -> Arc<dyn BookieRpc> {
    let loopback = Loopback::new();
    loopback.attach(bookie.incarnation(), Arc::new(bookie.clone()));
    loopback.bookie(bookie.incarnation())
}

/// Reads as a ledger's reader does.
async fn read_from(bookie: &Bookie, first: u64, last: u64, bytes_max: usize) -> Vec<EntryAnswer> {
    let request = ReadRequest {
        to: bookie.incarnation(),
        ledger: LedgerId(1),
        range: EntryRange { first: EntryId(first), last: EntryId(last) },
        fence: false,
        verify: false,
        bytes_max,
        deadline: deadline(),
    };
    read_verified(in_process(bookie), request).await.entries
}

#[tokio::test(start_paused = true)]
async fn a_read_takes_each_byte_from_the_disk_once_and_checksums_it_once() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut world = World::quiet(1);
    world.seen_disk = Some(Arc::new(RealDisk::open(directory.path()).expect("open")));
    (world.config.journal_file_bytes, world.config.group_bytes_max) = (2 << 20, 1 << 20);
    let bookie = world.started().await;
    let sized = |ledger: u64, id: u64| {
        let length = [100, 1_000, 1_000, 20_000, 300_000][id as usize / 4 % 5];
        let payload = Bytes::from(vec![(ledger + 2 * id) as u8; length]);
        Entry::seal(LedgerId(ledger), EntryId(id), None, 0, payload.into())
    };
    let mut adds = Adds::default();
    for (id, ledger) in (0..40).flat_map(|id| [(id, 1), (id, 2)]) {
        let request = AddRequest { entry: sized(ledger, id), ..add_request(&bookie, 1, 0, false) };
        adds.send(&bookie, request, ());
    }
    while !adds.is_empty() {
        assert_eq!(poll_fn(|context| adds.poll_next(context)).await.1, AddAnswer::Ok);
    }
    let expected: Vec<Entry> = (0..40).map(|id| sized(1, id)).collect();
    let payload: u64 = expected.iter().map(|entry| entry.payload.len() as u64).sum();
    let stored: u64 = expected.iter().map(|entry| entry.encoded_len() as u64).sum();
    let expected: Vec<_> = expected.into_iter().map(EntryAnswer::Held).collect();
    for bytes_max in [1, 30_000, 1 << 20] {
        let (read, checksummed) = (world.metrics.read_bytes.get(), checksummed_bytes());
        let mut found = Vec::new();
        while found.len() < 40 {
            found.extend(read_from(&bookie, found.len() as u64, 39, bytes_max).await);
        }
        assert!(found == expected);
        assert_eq!(checksummed_bytes() - checksummed, payload);
        let read = world.metrics.read_bytes.get() - read;
        assert!((stored..=stored * 11 / 10).contains(&read), "{read} bytes read for {stored}");
        bookie.checkpoint().await.expect("capacity"); // later rounds find the rows on disk
    }
}

#[tokio::test(start_paused = true)]
async fn a_bookie_learns_of_the_damage_that_a_reader_finds() {
    let world = World::quiet(2);
    let bookie = world.started().await;
    fill(&bookie, 1, 0..6).await;
    let row = bookie.shared().core().ledgers.row(1.into(), 2.into()).expect("in memory");
    let name = format!("journal-{:016x}", row.file);
    world.disk.flip_bit(&name, (row.position + 60) * 8).expect("within");
    let held = |id| EntryAnswer::Held(entry(1, id));
    let found = read_from(&bookie, 0, 5, 1 << 20).await;
    assert_eq!(found, [held(0), held(1), EntryAnswer::Unknown(Unknown::Damaged)]);
    assert_eq!(world.metrics.damage_found.get(), 1);
    let range = EntryRange { first: EntryId(2), last: EntryId(2) };
    let listed = bookie.list(bookie.incarnation(), LedgerId(1), range, deadline()).await;
    assert_eq!(listed, ListAnswer::Held(EntrySet::default()), "repair sees the hole (A2)");
    assert_eq!(recovery_add(&bookie, 1, 2).await, AddAnswer::Ok);
    assert_eq!(read_from(&bookie, 0, 5, 1 << 20).await, (0..6).map(held).collect::<Vec<_>>());
}

#[tokio::test(start_paused = true)]
async fn a_group_of_adds_costs_one_sync_one_wake_up_and_no_second_digest() {
    let mut world = World::quiet(3);
    let (syncs, wakes) = (Arc::new(Count::default()), Arc::new(Count::default()));
    world.crash_points = CrashPoints::new(syncs.clone());
    let bookie = world.started().await;
    let requests: Vec<_> = (0..5).map(|id| add_request(&bookie, 1, id, false)).collect();
    let (handle, mut adds) = (in_process(&bookie), Adds::default());
    let (checksummed, _earlier) = (checksummed_bytes(), syncs.take());
    for (id, request) in requests.into_iter().enumerate() {
        adds.send(&*handle, request, id);
    }
    let waker = Waker::from(Arc::clone(&wakes));
    assert!(adds.poll_next(&mut Context::from_waker(&waker)).is_pending());
    bookie.shared().barrier(deadline()).await.expect("synced");
    assert_eq!((syncs.take(), wakes.take(), checksummed_bytes()), (1, 1, checksummed));
    for id in 0..5 {
        let answer = adds.poll_next(&mut Context::from_waker(&waker));
        assert_eq!(answer, Poll::Ready((id, AddAnswer::Ok)));
    }
}

#[test]
fn an_add_to_a_journal_with_a_thread_allocates_nothing_in_its_sender() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
    let runtime = runtime.expect("a runtime");
    let mut world = runtime.block_on(async { World::quiet(4) });
    world.journal_io = Io::thread("journal");
    world.config.journal_file_bytes = 1 << 20;
    let bookie = runtime.block_on(world.started());
    let (handle, mut adds) = (in_process(&bookie), Adds::default());
    let deadline = deadline() + Duration::from_secs(300);
    let _timers = runtime.enter();
    let (mut allocations, mut context) = (0, Context::from_waker(Waker::noop()));
    for id in 0..100 {
        let request = AddRequest { deadline, ..add_request(&bookie, 1, id, false) };
        let counted = allocation_counter::measure(|| {
            adds.send(&*handle, request, ());
            // No task runs meanwhile, so the journal's thread completes the add by itself.
            while adds.poll_next(&mut context) != Poll::Ready(((), AddAnswer::Ok)) {
                assert!(!adds.is_empty() && tokio::time::Instant::now() < deadline);
                std::thread::yield_now();
            }
        });
        allocations += if id == 0 { 0 } else { counted.count_total };
    }
    assert!(allocations < 10, "{allocations} for 99 adds"); // a contended lock allocates once
    bookie.kill();
}

#[tokio::test(start_paused = true)]
async fn adds_are_answered_once_at_their_deadline_or_when_the_bookie_ends() {
    let mut world = World::quiet(5);
    world.journal_io = Io::delayed(world.random.fork(), Duration::from_secs(1));
    let bookie = world.started().await;
    let (start, mut adds) = (tokio::time::Instant::now(), Adds::default());
    for (id, after) in [(0, Duration::from_secs(60)), (1, Duration::from_millis(1))] {
        let request = AddRequest { deadline: start + after, ..add_request(&bookie, 1, id, false) };
        adds.send(&bookie, request, id);
    }
    let mut next = async || poll_fn(|context| adds.poll_next(context)).await;
    assert_eq!(next().await, (1, AddAnswer::Unknown(Unknown::Timeout)));
    assert!(start.elapsed() <= Duration::from_millis(2));
    assert_eq!(next().await, (0, AddAnswer::Ok));
    adds.send(&bookie, add_request(&bookie, 1, 2, false), 2);
    bookie.kill();
    let ended = poll_fn(|context| adds.poll_next(context)).await;
    assert_eq!(ended, (2, AddAnswer::Unknown(Unknown::Disconnected)), "the late OK is ignored");
    assert!(adds.is_empty());
}

#[tokio::test]
async fn adds_to_many_ledgers_cost_one_frame_and_one_answer_over_a_socket() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let mut world = World::quiet(6);
    world.config.address = listener.local_addr().expect("bound").to_string();
    world.config.group_bytes_max = 32 << 10;
    let (bookie, tasks) = (world.started().await, Tasks::new("test"));
    let (served, owner) = (Arc::new(bookie.clone()), tasks.clone());
    tasks.spawn("listener", async move {
        let (config, metrics) = (ServeConfig::new("c1"), RpcMetrics::default());
        serve(listener, served, config, metrics, &owner, owner.token()).await;
    });
    let directory = Directory::start(Arc::new(world.store.clone()), &tasks);
    directory.loaded().await;
    let config = RemoteConfig { add_connections: 1, ..RemoteConfig::new("c1") };
    let (random, metrics) = (world.random.fork(), RpcMetrics::default());
    let remote = RemoteBookies::new(config, directory, random, tasks, metrics.clone());
    let (handle, mut adds) = (remote.bookie(bookie.incarnation()), Adds::default());
    for id in 0..5 {
        for ledger in 1..=10 {
            adds.send(&*handle, add_request(&bookie, ledger, id, false), ());
        }
        while !adds.is_empty() {
            assert_eq!(poll_fn(|context| adds.poll_next(context)).await.1, AddAnswer::Ok);
        }
    }
    assert_eq!((metrics.frames_out.get(), metrics.frames_in.get()), (5, 5));
}

/// The bookie, its listener and the reader share this thread, so the count has all three.
#[test]
fn an_entry_of_a_backlog_takes_a_fifth_of_an_allocation_from_memory_and_from_files() {
    const ENTRIES: u64 = 4_096;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.expect("a runtime");
    let stored = |id: u64| {
        let payload = Bytes::from(vec![id as u8; 1_024]);
        Entry::seal(LedgerId(1), EntryId(id), None, 0, payload.into())
    };
    let (world, bookie, remote) = runtime.block_on(async {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let mut world = World::quiet(7);
        world.disk.set_capacity(1 << 36);
        world.config.address = listener.local_addr().expect("bound").to_string();
        (world.config.journal_file_bytes, world.config.group_bytes_max) = (8 << 20, 128 << 10);
        world.config.write_cache_bytes = 8 << 20;
        world.config.checkpoint_interval = Duration::from_secs(1 << 30);
        let (bookie, tasks) = (world.started().await, Tasks::new("test"));
        let mut adds = Adds::default();
        for first in (0..ENTRIES).step_by(256) {
            for id in first..first + 256 {
                let request = AddRequest { entry: stored(id), ..add_request(&bookie, 1, 0, false) };
                adds.send(&bookie, request, ());
            }
            while !adds.is_empty() {
                assert_eq!(poll_fn(|context| adds.poll_next(context)).await.1, AddAnswer::Ok);
            }
        }
        let (served, owner) = (Arc::new(bookie.clone()), tasks.clone());
        tasks.spawn("listener", async move {
            let (config, metrics) = (ServeConfig::new("c1"), RpcMetrics::default());
            serve(listener, served, config, metrics, &owner, owner.token()).await;
        });
        let directory = Directory::start(Arc::new(world.store.clone()), &tasks);
        directory.loaded().await;
        let (config, random) = (RemoteConfig::new("c1"), world.random.fork());
        let remote = RemoteBookies::new(config, directory, random, tasks, RpcMetrics::default());
        (world, bookie, remote)
    });
    let handle = remote.bookie(bookie.incarnation());
    let expected: Vec<EntryAnswer> = (0..ENTRIES).map(|id| EntryAnswer::Held(stored(id))).collect();
    let drain = async || {
        let mut next = 0_usize;
        while next < expected.len() {
            let request = ReadRequest {
                to: bookie.incarnation(),
                ledger: LedgerId(1),
                range: EntryRange { first: EntryId(next as u64), last: EntryId(ENTRIES - 1) },
                fence: false,
                verify: false,
                bytes_max: 1 << 20,
                deadline: deadline() + Duration::from_secs(300),
            };
            let found = read_verified(Arc::clone(&handle), request).await.entries;
            assert!(expected[next..].starts_with(&found));
            next += found.len();
        }
    };
    for (source, cached) in [("memory", ENTRIES), ("files", 0)] {
        runtime.block_on(drain()); // connects, and opens the files
        let before = world.metrics.reads_cached.get();
        let allocations = allocation_counter::measure(|| runtime.block_on(drain())).count_total;
        println!("{allocations} allocations for {ENTRIES} entries from {source}");
        assert_eq!(world.metrics.reads_cached.get() - before, cached);
        assert!(allocations <= ENTRIES / 5, "{allocations} from {source}");
        runtime.block_on(bookie.checkpoint()).expect("capacity");
    }
    let _timers = runtime.enter();
    bookie.kill();
}
