use super::{
    super::{Quota, batch_at},
    *,
};

const LOG: LogKey = LogKey { segment: 1, compacted: None };
const END: Offset = Offset(1_000_000);

fn begin(cache: &Arc<CatchUpCache>, offsets: Range<u64>) -> Begun {
    cache.begin(LOG, Offset(offsets.start)..Offset(offsets.end), true)
}

fn complete(fetching: Fetching, offsets: Range<u64>) {
    fetching.done(offsets.step_by(10).map(|base| Arc::new(batch_at(base))).collect());
}

fn fill(cache: &Arc<CatchUpCache>, offsets: Range<u64>) {
    let Begun::Fetch(fetching) = begin(cache, offsets.clone()) else { panic!("nobody fetches") };
    complete(fetching, offsets);
}

/// The bases of the batches that a read gets, and the read ahead that it begins.
fn read(cache: &Arc<CatchUpCache>, from: u64, messages: usize) -> (Vec<u64>, Option<ReadAhead>) {
    let mut read = Collected::new(Quota::new(Offset(from), END, usize::MAX, messages));
    cache.read(LOG, &mut read);
    let ahead = cache.note_read(LOG, Offset(from), &read, END);
    (read.batches.iter().map(|batch| batch.base_offset.0).collect(), ahead)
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
        cache.expire();
        assert_eq!(cache.bytes(), left);
    }
}

#[tokio::test(start_paused = true)]
async fn readers_wait_for_the_fetch_that_brings_their_offset_and_no_batch_is_kept_twice() {
    let cache = Arc::new(CatchUpCache::new(100_000));
    let Begun::Fetch(later) = begin(&cache, 30..60) else { panic!("the first one fetches") };
    let Begun::Wait(ended) = begin(&cache, 59..60) else { panic!("it is within that fetch") };
    let Begun::Fetch(earlier) = begin(&cache, 0..100) else { panic!("it is before that fetch") };
    assert_eq!(earlier.limit, Offset(30));
    assert!(ended.has_changed().is_ok());
    complete(later, 30..60);
    assert!(ended.has_changed().is_err());
    complete(earlier, 0..50);
    assert_eq!((read(&cache, 5, 100).0, cache.bytes()), (vec![0, 10, 20, 30, 40, 50], 6_000));
    cache.forget(LOG.segment);
    assert_eq!(cache.bytes(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_read_ahead_begins_after_sixteen_times_its_size_and_is_not_repeated_if_it_fails() {
    let cache = Arc::new(CatchUpCache::new(100_000));
    for base in (0..160).step_by(10) {
        fill(&cache, base..base + 10);
        let ahead = read(&cache, base, 10).1.map(|ahead| ahead.offsets);
        assert_eq!(ahead, (base == 150).then_some(Offset(160)..Offset(170)));
    }
    assert!(read(&cache, 150, 10).1.is_none());
    assert_eq!(cache.contents.lock().fetching_bytes, 0);
}
