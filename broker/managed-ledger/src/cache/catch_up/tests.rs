use super::{
    super::{Quota, RunBatch, batch_at},
    *,
};

const LOG: LogKey = LogKey { segment: 1, compacted: None };
const END: Offset = Offset(1_000_000);

fn begin(cache: &Arc<CatchUpCache>, offsets: Range<u64>) -> Begun {
    cache.begin(LOG, Offset(offsets.start)..Offset(offsets.end), true)
}

fn complete(fetching: Fetching, offsets: Range<u64>) {
    let batches: Vec<RunBatch> = offsets.step_by(10).map(|base| batch_at(base).into()).collect();
    fetching.done(&RunSlice::from(batches));
}

fn fill(cache: &Arc<CatchUpCache>, offsets: Range<u64>) {
    let Begun::Fetch(fetching, _) = begin(cache, offsets.clone()) else { panic!("nobody fetches") };
    complete(fetching, offsets);
}

/// The bases of the batches that a read gets, and the read ahead that it begins.
fn read(cache: &Arc<CatchUpCache>, from: u64, messages: usize) -> (Vec<u64>, Option<ReadAhead>) {
    read_in(cache, Source::Bookies, from, messages)
}

fn read_in(
    cache: &Arc<CatchUpCache>,
    source: Source,
    from: u64,
    messages: usize,
) -> (Vec<u64>, Option<ReadAhead>) {
    let mut read = Collected::new(Quota::new(Offset(from), END, usize::MAX, messages));
    cache.read(LOG, &mut read);
    let note =
        ReadNote { from: Offset(from), end: END, source, has_waited: false, burst_bytes: None };
    let ahead = cache.note_read(LOG, &read, note).ahead;
    (read.of_runs().map(|batch| batch.base_offset.0).collect(), ahead)
}

#[tokio::test(start_paused = true)]
async fn a_fast_reader_does_not_evict_the_batch_that_a_slow_one_is_in() {
    let cache = Arc::new(CatchUpCache::new(4_000));
    fill(&cache, 0..10);
    assert_eq!(read(&cache, 0, 3).0, [0]);
    for base in (100..300).step_by(10) {
        fill(&cache, base..base + 10);
        assert_eq!(read(&cache, base, 10).0, [base]);
        assert!(cache.bytes() <= 4_000);
    }
    assert_eq!(read(&cache, 3, 3).0, [0]);
    assert_eq!(read(&cache, 275, 100).0, [270, 280, 290]);
    for left in [1_000, 0] {
        tokio::time::sleep(KEPT).await;
        cache.expire(LOG.segment);
        assert_eq!(cache.bytes(), left);
    }
}

#[tokio::test(start_paused = true)]
async fn readers_wait_for_the_fetch_that_brings_their_offset_and_no_batch_is_kept_twice() {
    let cache = Arc::new(CatchUpCache::new(100_000));
    let Begun::Fetch(later, _) = begin(&cache, 30..60) else { panic!("the first one fetches") };
    let Begun::Wait(ended) = begin(&cache, 59..60) else { panic!("it is within that fetch") };
    let Begun::Fetch(earlier, limit) = begin(&cache, 0..100) else {
        panic!("it is before that fetch")
    };
    assert_eq!(limit, Offset(30));
    assert!(ended.has_changed().is_ok());
    complete(later, 30..60);
    assert!(ended.has_changed().is_err());
    complete(earlier, 0..50);
    assert_eq!((read(&cache, 5, 100).0, cache.bytes()), (vec![0, 10, 20, 30, 40, 50], 6_000));
    cache.forget(LOG.segment);
    assert_eq!(cache.bytes(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_read_ahead_begins_after_sixteen_times_its_window_and_is_not_repeated_if_it_fails() {
    let cache = Arc::new(CatchUpCache::new(100_000));
    for base in (0..=320).step_by(10) {
        fill(&cache, base..base + 10);
        let ahead = read(&cache, base, 10).1.map(|ahead| ahead.position());
        assert_eq!(ahead, (base == 320).then_some(Offset(330)));
    }
    assert!(read(&cache, 320, 10).1.is_none());
    fill(&cache, 330..360);
    assert!(read(&cache, 350, 10).1.is_some(), "a reader that skips a little keeps its window");
}

#[tokio::test(start_paused = true)]
async fn a_fetch_is_cached_on_both_sides_of_a_run_that_came_meanwhile() {
    let cache = Arc::new(CatchUpCache::new(100_000));
    let Begun::Fetch(around, _) = begin(&cache, 0..10) else { panic!("nobody fetches") };
    fill(&cache, 20..30);
    complete(around, 0..50);
    assert_eq!((read(&cache, 0, 100).0, cache.bytes()), (vec![0, 10, 20, 30, 40], 5_000));
}

#[tokio::test(start_paused = true)]
async fn segments_share_the_bound_but_no_lock() {
    let cache = Arc::new(CatchUpCache::new(3_000));
    let other = LogKey { segment: 2, compacted: None };
    let Begun::Fetch(fetching, _) = cache.begin(other, Offset(0)..END, true) else {
        panic!("nobody fetches")
    };
    complete(fetching, 0..20);
    let locked = cache.shard(other.segment).contents.lock();
    fill(&cache, 0..10);
    assert_eq!(read(&cache, 0, 3).0, [0]);
    drop(locked);
    fill(&cache, 10..20);
    assert_eq!((read(&cache, 0, 100).0, cache.bytes()), (vec![0, 10], 2_000));
}

#[tokio::test(start_paused = true)]
async fn passed_runs_are_freed_soon_unless_a_reader_is_behind_them() {
    const RUN_OFFSETS: u64 = 1_000;
    const RUN_BYTES: u64 = 100_000;
    for has_follower in [false, true] {
        let cache = Arc::new(CatchUpCache::new(64 << 20));
        fill(&cache, 0..10);
        if has_follower {
            assert_eq!(read(&cache, 0, 10).0, [0]);
        }
        for base in (100..200).map(|n| n * RUN_OFFSETS) {
            fill(&cache, base..base + RUN_OFFSETS);
            assert_eq!(read(&cache, base, RUN_OFFSETS as usize).0.len(), 100);
        }
        let kept = if has_follower { 100 } else { SPENT_BYTES_MIN / RUN_BYTES };
        assert_eq!(cache.bytes(), 1_000 + kept * RUN_BYTES);
        assert_eq!(read(&cache, 199 * RUN_OFFSETS, 10).0.len(), 1, "the newest serve redeliveries");
    }
}

#[tokio::test(start_paused = true)]
async fn readers_that_keep_in_step_leave_their_runs_to_each_other() {
    let cache = Arc::new(CatchUpCache::new(64 << 20));
    for base in (0..100_000).step_by(1_000) {
        fill(&cache, base..base + 1_000);
        for _reader in 0..2 {
            assert_eq!(read(&cache, base, 1_000).0.len(), 100);
        }
    }
    assert_eq!(cache.bytes(), 100 * 100_000);
}

#[tokio::test(start_paused = true)]
async fn a_reader_that_starts_later_finds_all_that_was_fetched_from_objects() {
    let cache = Arc::new(CatchUpCache::new(64 << 20));
    let source = Source::Objects { block_bytes: 1 << 20 };
    for is_first in [true, false] {
        for base in (0..100_000_u64).step_by(1_000) {
            if is_first {
                fill(&cache, base..base + 1_000);
            }
            assert_eq!(read_in(&cache, source, base, 1_000).0.len(), 100);
        }
    }
}
