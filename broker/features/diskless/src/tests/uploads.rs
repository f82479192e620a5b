use futures::FutureExt;

use super::*;
use crate::store::{HEDGE_AFTER, SLOW_AFTER};

const LINGER: Duration = Duration::from_millis(250);

#[tokio::test(start_paused = true)]
async fn payloads_share_one_object_in_the_order_of_their_segments_and_an_idle_broker_sends_nothing()
{
    let cluster = TestCluster::new();
    let broker = cluster.broker();
    let staged = [(2, "c"), (1, "b"), (2, "a"), (0, "d")].map(|it| broker.stage(it.0, it.1.into()));
    let references = Vec::from_iter(join_all(staged).await.into_iter().flatten());
    assert_eq!(cluster.began.elapsed(), LINGER);
    assert_eq!(Vec::from_iter(references.iter().map(|it| it.offset)), [2, 1, 3, 0]);
    assert_eq!(broker.objects.cache.find(TOPIC, b"a"), Some(references[2]));
    sleep(Duration::from_secs(3_600)).await;
    assert_eq!((cluster.faults.requests(), broker.store.metrics.cache_bytes.get()), (1, 0));
    assert_eq!(cluster.cold.read(&names::name(references[0].object), 0..4).await.unwrap(), "dbca");
}

#[tokio::test(start_paused = true)]
async fn a_full_object_is_uploaded_at_once_and_does_not_wait_for_an_earlier_upload() {
    let cluster = TestCluster::new();
    let object_bytes = 2 * BATCH_BYTES as u64;
    let broker = cluster.broker_with(&DisklessConfig { object_bytes, ..DisklessConfig::default() });
    cluster.faults.fail_writes([HANGS]);
    let (first, large) = (broker.stage(0, batch(0)), Bytes::from(vec![1; 3 * BATCH_BYTES]));
    let second = broker.stage(0, large).await.unwrap();
    assert_eq!((second.object_bytes, cluster.began.elapsed()), (second.length, Duration::ZERO));
    assert_eq!(first.await.unwrap().object_bytes as usize, BATCH_BYTES);
}

#[tokio::test(start_paused = true)]
async fn objects_close_on_a_beat_that_ends_after_an_interval_without_a_payload() {
    let cluster = TestCluster::new();
    let broker = cluster.broker();
    for (pause_ms, closed_ms) in [(30, 280), (60, 530), (0, 780), (249, 1_030), (260, 1_540)] {
        sleep(Duration::from_millis(pause_ms)).await;
        broker.stage(0, batch(0)).await.unwrap();
        assert_eq!(cluster.began.elapsed(), Duration::from_millis(closed_ms));
    }
    assert_eq!(broker.requests("put"), 5);
}

#[tokio::test(start_paused = true)]
async fn a_drain_closes_the_open_object_at_once() {
    let cluster = TestCluster::new();
    let staged = cluster.broker().stage(0, batch(0));
    sleep(LINGER / 2).await;
    cluster.is_draining.send_replace(true);
    assert!(staged.await.is_some());
    assert_eq!(cluster.began.elapsed(), LINGER / 2);
}

#[tokio::test(start_paused = true)]
async fn a_slow_upload_is_hedged_and_the_reference_names_the_object_that_exists() {
    let cluster = TestCluster::new();
    let broker = cluster.broker();
    cluster.faults.fail_writes([HANGS]);
    let reference = broker.stage(0, batch(0)).await.unwrap();
    assert_eq!((cluster.began.elapsed(), broker.requests("put")), (LINGER + HEDGE_AFTER, 2));
    assert_eq!(cluster.broker().read(reference, Purpose::Consumer).await, Ok(batch(0)));
    assert!(!broker.store.is_failing());
}

#[tokio::test(start_paused = true)]
async fn a_store_that_hangs_or_fails_delays_only_the_first_payloads_and_is_used_again_when_it_is_well()
 {
    for hangs in [true, false] {
        let cluster = TestCluster::new();
        let broker = cluster.broker();
        let metrics = &broker.store.metrics;
        match hangs {
            true => cluster.faults.fail_writes([HANGS; 10]),
            false => cluster.faults.set_down(true),
        }
        assert_eq!(broker.stage(0, batch(0)).await, None);
        assert!(cluster.began.elapsed() <= LINGER + SLOW_AFTER);
        for _ in 0..20 {
            assert_eq!(broker.stage(0, batch(0)).now_or_never(), Some(None));
            sleep(Duration::from_secs(1)).await;
        }
        assert_eq!(
            (metrics.store_failing.get(), metrics.fallback_bytes.get()),
            (1, 21 * BATCH_BYTES as u64)
        );
        assert_eq!(broker.objects.cache.find(TOPIC, &batch(0)), None);
        cluster.faults.set_down(false);
        broker.until_well().await;
        assert!(broker.stage(0, batch(0)).await.is_some());
        assert_eq!(
            (metrics.store_failing.get(), metrics.staged_bytes.get()),
            (0, BATCH_BYTES as u64)
        );
    }
}

#[tokio::test(start_paused = true)]
async fn payloads_beyond_the_buffer_get_no_reference_until_an_upload_has_freed_it() {
    let buffer_bytes = 3 * BATCH_BYTES as u64;
    let broker = TestCluster::new()
        .broker_with(&DisklessConfig { buffer_bytes, ..DisklessConfig::default() });
    assert_eq!(broker.stage(0, vec![0; 4 * BATCH_BYTES].into()).now_or_never(), Some(None));
    for _ in 0..2 {
        let staged = join_all([0, 1, 2].map(|number| broker.stage(0, batch(number)))).await;
        assert_eq!(Vec::from_iter(staged.iter().map(Option::is_some)), [true, true, false]);
    }
}

#[tokio::test(start_paused = true)]
async fn nothing_is_uploaded_to_a_store_that_is_not_known_to_be_the_clusters() {
    for marker in [wrong_store(), Err(TierError::Unavailable("no answer".to_owned()))] {
        let cluster = TestCluster::new();
        *cluster.marker.lock() = marker;
        let broker = cluster.broker();
        assert_eq!(broker.stage(0, batch(0)).await, None);
        sleep(2 * MARKER_INTERVAL).await;
        assert_eq!((cluster.faults.requests(), broker.store.is_failing()), (0, true));
    }
}

#[tokio::test(start_paused = true)]
async fn a_bucket_that_has_passed_is_used_while_it_cannot_be_checked_and_until_it_is_refuted() {
    let cluster = TestCluster::new();
    let broker = cluster.broker();
    let unknown = Err(TierError::Unavailable("no answer".to_owned()));
    for (marker, is_staged) in [(Ok(()), true), (unknown, true), (wrong_store(), false)] {
        *cluster.marker.lock() = marker;
        assert_eq!(broker.stage(0, batch(0)).await.is_some(), is_staged);
        sleep(MARKER_INTERVAL).await;
    }
}

#[tokio::test(start_paused = true)]
async fn no_payload_waits_for_a_broker_that_was_killed() {
    let broker = TestCluster::new().broker();
    let staged = broker.stage(0, batch(0));
    broker.store.tasks.abort();
    assert_eq!((staged.await, broker.stage(0, batch(1)).await), (None, None));
}
