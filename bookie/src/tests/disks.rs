//! A bookie with several disks (D14). Of two disks, the first stores ledgers 2 and 4, and the second 1 and 3.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::future::join_all;
use geminga_ledger::{
    bookie_rpc::{
        AddAnswer, AddReply, AddRequest, BookieRpc, EntryAnswer, EntryRange, EntrySet, FenceAnswer,
        LedgersAnswer, Unknown,
    },
    entry::{Entry, Payload},
};
use geminga_metadata::{MetadataStore, Revision, keys};
use geminga_proto::{
    ids::{EntryId, LedgerId},
    storage::v1 as wire,
};
use geminga_runtime::{
    disk::{DeviceLimits, Disk, MemoryDisk, OpenMode, ThrottledDisk},
    io::Io,
};
use prost::Message;
use tokio::{
    sync::oneshot,
    time::{Instant, sleep},
};

use super::harness::*;
use crate::{
    Bookie, BookieParts, CookieError, StartError,
    crash_points::{CrashPoint, CrashPoints},
};

fn empty_disks<const N: usize>(world: &World) -> [MemoryDisk; N] {
    std::array::from_fn(|_| MemoryDisk::new(256 << 20, world.random.fork()))
}

fn parts_on(world: &World, disk: &MemoryDisk) -> BookieParts {
    BookieParts { disk: Arc::new(disk.clone()), ..world.parts() }
}

async fn start_on(world: &World, disks: &[&MemoryDisk]) -> Result<Bookie, StartError> {
    Bookie::start_on_disks(disks.iter().map(|disk| parts_on(world, disk)).collect()).await
}

async fn refusal(world: &World, disks: &[&MemoryDisk]) -> CookieError {
    match start_on(world, disks).await.map(drop) {
        Err(StartError::Cookie(error)) => error,
        other => panic!("{other:?}"),
    }
}

async fn registration(world: &World) -> wire::Available {
    let (_, found) = world.store.get(&keys::available("b1")).await.expect("the store answers");
    wire::Available::decode(found.expect("registered").value).expect("decodes")
}

/// Starts a bookie, and gives it four fenced ledgers of ten entries, whose adds arrive together.
async fn with_ledgers(world: &World, disks: &[&MemoryDisk]) -> Bookie {
    let bookie = start_on(world, disks).await.expect("it starts");
    let (mut adds, mut answers) = (Vec::new(), Vec::new());
    for number in 0..40 {
        let (reply, answer) = oneshot::channel::<AddAnswer>();
        adds.push((add_request(&bookie, 1 + number % 4, number / 4, false), AddReply::from(reply)));
        answers.push(answer);
    }
    assert!(bookie.submit_all(&mut adds).is_empty());
    assert!(join_all(answers).await.iter().all(|answer| matches!(answer, Ok(AddAnswer::Ok))));
    for ledger in 1..=4 {
        world.put_ledger(ledger, false).await;
        assert!(matches!(fence(&bookie, ledger).await, FenceAnswer::Fenced { .. }));
    }
    bookie
}

async fn assert_has_ledgers(bookie: &Bookie) {
    for ledger in 1..=4 {
        assert_eq!(held(bookie, ledger, 0..10).await, 10);
        assert_eq!(add(bookie, ledger, 10).await, AddAnswer::Fenced);
        assert_eq!(read(bookie, ledger, 10).await, EntryAnswer::Absent);
    }
}

#[tokio::test(start_paused = true)]
async fn entries_and_fences_on_every_disk_survive_a_power_cut() {
    let world = World::new(1);
    let [a, b] = empty_disks(&world);
    with_ledgers(&world, &[&a, &b]).await.kill();
    a.crash();
    b.crash();
    let bookie = start_on(&world, &[&a, &b]).await.expect("it starts");
    assert_has_ledgers(&bookie).await;
    for (disk, expected) in bookie.disks().iter().zip([[2, 4], [1, 3]]) {
        assert_eq!(disk.core().ledgers.ids().collect::<Vec<_>>(), expected.map(LedgerId));
    }
}

#[tokio::test(start_paused = true)]
async fn ledgers_are_collected_and_listed_on_every_disk() {
    let world = World::quiet(2);
    let [a, b] = empty_disks(&world);
    let bookie = with_ledgers(&world, &[&a, &b]).await;
    world.put_ledger(1, true).await;
    world.put_ledger(2, true).await;
    assert_eq!(bookie.collect_garbage().await.expect("the store answers"), 2);
    let range = EntryRange { first: EntryId(0), last: EntryId(9) };
    let answer = bookie.ledgers(bookie.incarnation(), 0, range, deadline()).await;
    let LedgersAnswer::Known { held, deleted, .. } = answer else { panic!("no list") };
    let set = |ids: [u64; 2]| ids.into_iter().map(EntryId).collect::<EntrySet>();
    assert_eq!((held, deleted), (set([3, 4]), set([1, 2])));
}

#[tokio::test(start_paused = true)]
async fn fewer_more_reordered_or_foreign_disks_are_refused_and_keep_their_data() {
    let mut world = World::new(3);
    let [a, b, other_a, other_b, empty] = empty_disks(&world);
    world.config.id = "b2".to_owned();
    with_ledgers(&world, &[&other_a, &other_b]).await.stop().await;
    world.config.id = "b1".to_owned();
    with_ledgers(&world, &[&a, &b]).await.stop().await;
    let copy = a.copy(world.random.fork());
    let wrong: [&[&MemoryDisk]; 7] =
        [&[&a], &[&b], &[&b, &a], &[&a, &b, &empty], &[&a, &copy], &[&empty, &a], &[&a, &other_b]];
    for repair in [true, false] {
        world.config.take_new_incarnation = repair;
        for disks in wrong {
            let error = refusal(&world, disks).await;
            assert!(error.is_misplaced(), "{error}");
        }
    }
    assert_has_ledgers(&start_on(&world, &[&a, &b]).await.expect("it starts")).await;
}

#[tokio::test(start_paused = true)]
async fn an_emptied_disk_is_refused_until_the_bookie_takes_a_new_incarnation() {
    let mut world = World::new(4);
    let [a, b, empty, also_empty] = empty_disks(&world);
    let old = with_ledgers(&world, &[&a, &b]).await;
    old.stop().await;
    assert!(matches!(refusal(&world, &[&empty, &b]).await, CookieError::DiskLost { disk: 0, .. }));
    assert!(matches!(refusal(&world, &[&a, &empty]).await, CookieError::DiskLost { disk: 1, .. }));
    let error = refusal(&world, &[&empty, &also_empty]).await;
    assert!(matches!(error, CookieError::EmptyVolume { .. }), "{error}");
    world.config.take_new_incarnation = true;
    let new = start_on(&world, &[&a, &empty]).await.expect("it starts");
    assert!(new.incarnation() > old.incarnation());
    assert!(a.list().expect("listed").iter().any(|name| name.starts_with("old-0001-journal")));
    new.stop().await;
    world.config.take_new_incarnation = false;
    assert!(matches!(refusal(&world, &[&a, &b]).await, CookieError::DiskLost { disk: 1, .. }));
}

#[tokio::test(start_paused = true)]
async fn an_old_copy_of_any_disk_denies_no_entry_and_forgets_no_fence() {
    for (number, ledger) in [(0_usize, 2), (1, 1)] {
        let world = World::new(5);
        let [a, b] = empty_disks(&world);
        let mut disks = [&a, &b];
        start_on(&world, &disks).await.expect("it starts").stop().await;
        let old = disks[number].copy(world.random.fork());
        with_ledgers(&world, &disks).await.stop().await;
        disks[number] = &old;
        for _start in 0..2 {
            let bookie = start_on(&world, &disks).await.expect("it starts");
            assert_eq!(read(&bookie, ledger, 0).await, EntryAnswer::Unknown(Unknown::Limbo));
            assert_eq!(add(&bookie, ledger, 10).await, AddAnswer::ReadOnly);
            assert_eq!(held(&bookie, 3 - ledger, 0..10).await, 10);
            assert!(registration(&world).await.limbo.is_some());
            bookie.stop().await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_format_is_resumed_after_a_power_cut_at_any_point() {
    let mut cuts = 0;
    for (seed, point) in (0..).zip(CrashPoint::ALL) {
        for passes_before in 0..2 {
            let mut world = World::new(seed);
            let [a, b] = empty_disks(&world);
            world.crash_points = CrashPoints::new(CutAt::new(&world.disk, *point, passes_before));
            if let Ok(bookie) = start_on(&world, &[&a, &b]).await {
                bookie.kill();
                break;
            }
            cuts += 1;
            a.crash();
            b.crash();
            world.crash_points = CrashPoints::default();
            let bookie = with_ledgers(&world, &[&a, &b]).await;
            assert_has_ledgers(&bookie).await;
            bookie.kill();
        }
    }
    assert!(cuts >= 20, "{cuts}");
}

#[tokio::test(start_paused = true)]
async fn only_several_disks_need_the_new_feature_level_and_cookie_format() {
    let format = |disk: &MemoryDisk| {
        let mut number = [0_u8];
        disk.open("cookie", OpenMode::Read).expect("there").read_at(&mut number, 9).expect("read");
        number[0]
    };
    let mut world = World::new(6);
    let [single, a, b] = empty_disks(&world);
    world.at_level(16).await;
    let early = start_on(&world, &[&a, &b]).await.map(drop);
    assert!(matches!(early, Err(StartError::SeveralDisks { .. })), "{early:?}");
    start_on(&world, &[&single]).await.expect("it starts").stop().await;
    world.at_level(17).await;
    assert!(refusal(&world, &[&single, &b]).await.to_string().contains("drain the bookie"));
    world.config.id = "b2".to_owned();
    start_on(&world, &[&a, &b]).await.expect("it starts").stop().await;
    assert_eq!([format(&single), format(&a), format(&b)], [1, 2, 2]);
}

#[tokio::test(start_paused = true)]
async fn a_failed_write_on_one_disk_ends_the_whole_bookie() {
    let world = World::new(7);
    let [a, b] = empty_disks(&world);
    let crash_points = CrashPoints::new(CutAt::new(&b, CrashPoint::GroupWritten, 0));
    let parts = vec![parts_on(&world, &a), BookieParts { crash_points, ..parts_on(&world, &b) }];
    let bookie = Bookie::start_on_disks(parts).await.expect("it starts");
    assert_ne!(add(&bookie, 1, 0).await, AddAnswer::Ok);
    assert!(bookie.failed().await.contains("power cut"));
    assert_eq!(add(&bookie, 2, 0).await, AddAnswer::Unknown(Unknown::Disconnected));
    start_on(&world, &[&a, &b]).await.expect("both locks are free");
}

#[tokio::test(start_paused = true)]
async fn a_full_disk_keeps_new_ledgers_off_the_bookie_and_the_other_disk_continues() {
    let world = World::new(8);
    let [a, b] = empty_disks(&world);
    let bookie = start_on(&world, &[&a, &b]).await.expect("it starts");
    assert_eq!(registration(&world).await.disk_total_bytes, 512 << 20);
    let space = b.space().expect("known");
    b.set_capacity((space.total - space.free) * 100 / 92);
    sleep(2 * world.config.disk.check_interval).await;
    assert_eq!(add(&bookie, 1, 0).await, AddAnswer::ReadOnly);
    assert_eq!(add(&bookie, 2, 0).await, AddAnswer::Ok);
    let full = registration(&world).await;
    assert!(!full.writable && full.disk_free_bytes < full.disk_total_bytes / 10, "{full:?}");
    b.set_capacity(space.total);
    sleep(2 * world.config.disk.check_interval).await;
    assert!(registration(&world).await.writable);
}

#[tokio::test(start_paused = true)]
async fn a_larger_and_fuller_disk_adds_no_usable_space() {
    let world = World::new(10);
    let [a, b] = empty_disks(&world);
    b.set_capacity(512 << 20);
    start_on(&world, &[&a, &b]).await.expect("it starts").stop().await;
    let filler = b.open("filler", OpenMode::CreateNew).expect("new");
    filler.write_all_at(&vec![1; 4 << 20], 0).expect("written");
    start_on(&world, &[&a, &b]).await.expect("it starts");
    assert_eq!(registration(&world).await.disk_total_bytes, 512 << 20);
}

#[tokio::test(start_paused = true)]
async fn a_store_that_is_older_than_any_disk_has_seen_is_refused() {
    let world = World::new(11);
    let [a, b] = empty_disks(&world);
    start_on(&world, &[&a, &b]).await.expect("it starts").stop().await;
    crate::store_revision::note(&b, [0; 16], Revision(1_000)).expect("written");
    assert!(matches!(refusal(&world, &[&a, &b]).await, CookieError::OlderStore { .. }));
}

/// The virtual time in which 100 writers store 25 MiB together, each with one entry in flight.
async fn time_to_write<const DISKS: usize>() -> Duration {
    let mut world = World::quiet(9);
    (world.config.journal_file_bytes, world.config.group_bytes_max) = (4 << 20, 2 << 20);
    let throttled = |disk: MemoryDisk| BookieParts {
        disk: Arc::new(ThrottledDisk::new(Arc::new(disk), DeviceLimits::SLOWED_CLOUD_VOLUME)),
        journal_io: Io::lockstep(1),
        ..world.parts()
    };
    let parts = Vec::from(empty_disks::<DISKS>(&world).map(throttled));
    let bookie = Bookie::start_on_disks(parts).await.expect("it starts");
    let (bookie, bytes, begun) = (&bookie, &Bytes::from(vec![7_u8; 64 << 10]), Instant::now());
    let writers = (1..=100).map(|ledger: u64| async move {
        for id in 0..4 {
            let payload = Payload::from(bytes.clone());
            let entry = Entry::seal(LedgerId(ledger), EntryId(id), None, 64 << 10, payload);
            let request = AddRequest { entry, ..add_request(bookie, ledger, id, false) };
            assert_eq!(bookie.add(request).await, AddAnswer::Ok);
        }
    });
    join_all(writers).await;
    bookie.kill();
    begun.elapsed()
}

#[tokio::test(start_paused = true)]
async fn two_throttled_disks_store_at_least_1_8_times_as_much_as_one() {
    let (one, two) = (time_to_write::<1>().await, time_to_write::<2>().await);
    println!("one disk: {one:?}, two disks: {two:?}");
    assert!(one > Duration::from_secs(2) && one >= two.mul_f64(1.8));
}
