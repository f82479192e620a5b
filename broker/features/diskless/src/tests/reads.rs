use tokio::time::timeout;

use super::*;
use crate::resolve::PEER_AFTER;

const SENDER: Purpose<'static> = Purpose::Relay("0");

/// The references of one object of the first broker, and a second broker.
async fn staged(batches: u32) -> (Arc<TestCluster>, Vec<Reference>, TestBroker) {
    let cluster = TestCluster::new();
    let references = cluster.broker().stage_all(0..batches).await;
    let reader = cluster.broker();
    (cluster, references, reader)
}

/// Three brokers take 20 MiB in a second. Each owns a third of 100 segments, and has consumers of all.
#[tokio::test(start_paused = true)]
async fn each_broker_fetches_each_object_of_another_once_for_its_owners_and_consumers() {
    let cluster = TestCluster::new();
    let brokers = [(); 3].map(|()| cluster.broker());
    cluster.faults.fail_reads([ObjectFault::Slow(Duration::from_millis(30)); 100]);
    for object in 0..12 {
        let (sender, numbers) = (object % 3, object as u32 * 107..(object as u32 + 1) * 107);
        let (references, address) =
            (brokers[sender].stage_all(numbers.clone()).await, sender.to_string());
        let owners = references.iter().enumerate().map(|(at, reference)| {
            brokers[at % 100 % 3].read(*reference, Purpose::Relay(&address))
        });
        assert!(join_all(owners).await.into_iter().eq(numbers.clone().map(|it| Ok(batch(it)))));
        for broker in &brokers {
            let payloads = broker.objects.resolver.resolve(&references, Purpose::Consumer).await;
            assert!(payloads.unwrap().into_iter().eq(numbers.clone().map(batch)));
            assert_eq!(
                broker.objects.cache.find(TOPIC, &batch(numbers.start)),
                Some(references[0])
            );
        }
    }
    assert_eq!(brokers.each_ref().map(|broker| broker.requests("get")), [8; 3]);
    assert_eq!(cluster.faults.requests(), 12 + 24);
}

#[tokio::test(start_paused = true)]
async fn payloads_come_in_the_order_of_their_references_each_in_memory_of_its_own() {
    let (_cluster, references, reader) = staged(4).await;
    for purpose in [Purpose::Offload, Purpose::Consumer, SENDER] {
        let asked = [3, 0, 2].map(|number| references[number]);
        let payloads = reader.objects.resolver.resolve(&asked, purpose).await.unwrap();
        assert_eq!(payloads, [3, 0, 2].map(batch));
        assert!(
            payloads.into_iter().all(|it| it.try_into_mut().unwrap().capacity() == BATCH_BYTES)
        );
        let twice = reader.objects.resolver.resolve(&[references[1]; 2], purpose).await;
        assert_eq!(twice.unwrap(), [1, 1].map(batch));
    }
}

#[tokio::test(start_paused = true)]
async fn consolidation_and_a_reader_that_lags_fetch_joined_ranges_and_keep_nothing() {
    let (_cluster, references, reader) = staged(100).await;
    sleep(Duration::from_secs(60)).await;
    for (purpose, operation, gets) in
        [(Purpose::Offload, "consolidate", 1), (Purpose::Consumer, "get", 2)]
    {
        let asked = [10, 11, 12, 50].map(|number| references[number]);
        let payloads = reader.objects.resolver.resolve(&asked, purpose).await.unwrap();
        assert_eq!(payloads, [10, 11, 12, 50].map(batch));
        assert_eq!((reader.requests(operation), reader.store.metrics.cache_bytes.get()), (gets, 0));
    }
}

#[tokio::test(start_paused = true)]
async fn a_check_reads_the_store_even_if_the_cache_has_the_payload() {
    let (_cluster, references, reader) = staged(1).await;
    for purpose in [Purpose::Consumer, Purpose::Offload] {
        assert_eq!(reader.read(references[0], purpose).await, Ok(batch(0)));
    }
    assert_eq!((reader.requests("get"), reader.requests("consolidate")), (1, 1));
}

#[tokio::test(start_paused = true)]
async fn a_caller_that_leaves_does_not_end_the_get_that_another_waits_for() {
    let (cluster, references, reader) = staged(2).await;
    cluster.faults.fail_reads([ObjectFault::Slow(Duration::from_millis(100))]);
    let first = timeout(Duration::from_millis(50), reader.read(references[0], SENDER));
    let (first, second) = tokio::join!(biased; first, reader.read(references[1], SENDER));
    assert_eq!((first.is_err(), second, reader.requests("get")), (true, Ok(batch(1)), 1));
}

#[tokio::test(start_paused = true)]
async fn a_bit_that_flips_once_is_read_again_and_lasting_damage_is_reported() {
    let (cluster, references, reader) = staged(1).await;
    cluster.faults.fail_reads([ObjectFault::Flipped; 3]);
    let read = reader.read(references[0], Purpose::Consumer).await;
    assert!(matches!(read, Err(ResolveError::Damaged(_))), "{read:?}");
    assert_eq!(
        (reader.objects.cache.find(TOPIC, &batch(0)), reader.store.metrics.failed_reads.get()),
        (None, 1)
    );
    assert_eq!(reader.read(references[0], Purpose::Consumer).await, Ok(batch(0)));
}

#[tokio::test(start_paused = true)]
async fn a_missing_object_is_damage_only_in_the_clusters_store_and_is_never_found() {
    let (cluster, references, reader) = staged(1).await;
    cluster.cold.delete(&names::name(references[0].object)).await.unwrap();
    assert_eq!(reader.read(references[0], SENDER).await, Ok(batch(0)));
    assert_eq!(reader.objects.cache.find(TOPIC, &batch(0)), None);
    let read = reader.read(references[0], Purpose::Consumer).await;
    assert!(matches!(read, Err(ResolveError::Damaged(_))), "{read:?}");
    *cluster.marker.lock() = wrong_store();
    let read = reader.read(references[0], Purpose::Consumer).await;
    assert!(matches!(read, Err(ResolveError::Unavailable(_))), "{read:?}");
}

#[tokio::test(start_paused = true)]
async fn the_sender_answers_for_a_store_that_hangs_and_is_asked_first_once_that_is_known() {
    let (cluster, references, reader) = staged(2).await;
    cluster.faults.fail_reads([HANGS; 10]);
    let began = Instant::now();
    assert_eq!(reader.read(references[0], SENDER).await, Ok(batch(0)));
    assert_eq!(
        (began.elapsed(), reader.objects.cache.find(TOPIC, &batch(0))),
        (PEER_AFTER, Some(references[0]))
    );
    sleep(2 * PEER_AFTER).await;
    let began = Instant::now();
    assert_eq!(reader.read(references[1], SENDER).await, Ok(batch(1)));
    assert_eq!((began.elapsed(), reader.store.metrics.peer_reads.get()), (Duration::ZERO, 2));
}

#[tokio::test(start_paused = true)]
async fn a_large_read_from_the_sender_is_split_into_bounded_requests() {
    let (cluster, references, reader) = staged(300).await;
    cluster.faults.set_down(true);
    let payloads = reader.objects.resolver.resolve(&references, SENDER).await.unwrap();
    assert!(payloads.into_iter().eq((0..300).map(batch)));
    assert_eq!(reader.store.metrics.peer_reads.get(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_read_that_neither_the_store_nor_the_sender_answers_ends_and_succeeds_later() {
    let (cluster, references, reader) = staged(1).await;
    sleep(Duration::from_secs(60)).await;
    cluster.faults.fail_reads([HANGS]);
    let read = reader.read(references[0], SENDER).await;
    assert!(matches!(read, Err(ResolveError::Unavailable(_))), "{read:?}");
    assert_eq!(reader.read(references[0], SENDER).await, Ok(batch(0)));
}

#[tokio::test(start_paused = true)]
async fn a_payload_is_found_only_for_the_topic_that_staged_it() {
    let (cluster, references, reader) = staged(1).await;
    assert_eq!(reader.read(references[0], SENDER).await, Ok(batch(0)));
    for cache in cluster.caches.lock().iter() {
        let found = [0, 1, 2].map(|topic| cache.find(TopicId(topic), &batch(0)));
        assert_eq!(found, [None, Some(references[0]), None]);
    }
}
