//! Batch handlers and `receive_batch`. Against a standalone.

use std::collections::BTreeSet;

use futures::future::join_all;
use serde_json::{Value, json};

use super::pool::{Queue, TOPIC, numbers_of, of_s};
use crate::language::Language;

const POISON: u64 = 5;

/// Under the same name the server does not wait for a killed worker to come back.
fn batches_of(most: usize) -> Value {
    json!({"name": "worker", "batch_max": most, "batch_wait_ms": 500})
}

pub(super) async fn batches_are_full_again_soon_after_two_kills(language: Language) {
    let (_server, queue) =
        Queue::start(language, 4, json!({"type": "shared", "attempts_max": 2})).await;
    queue.publish(0..1_000, 1_000).await;
    for _kill in 0..2 {
        queue.pool(batches_of(50)).await.job().await;
    }
    let pool = queue.pool(batches_of(50)).await;
    let (mut handled, mut sizes) = (BTreeSet::new(), Vec::new());
    while handled.len() < 1_000 {
        let batch = pool.work(1).await;
        sizes.push(batch.len());
        handled.extend(batch);
    }
    assert!(sizes.len() <= 45 && sizes.iter().max() == Some(&50), "{sizes:?}");
    queue.has_backlog(0).await;
}

pub(super) async fn a_message_that_kills_or_fails_its_batches_is_the_only_dead_letter(
    language: Language,
) {
    join_all([true, false].map(|kills| one_bad_message(language, kills))).await;
}

async fn one_bad_message(language: Language, kills: bool) {
    let (_server, queue) =
        Queue::start(language, 2, json!({"type": "shared", "attempts_max": 2})).await;
    queue.publish(0..48, 48).await;
    let (mut handled, mut tries) = (BTreeSet::new(), Vec::new());
    // Each worker has its own timeout: on a busy machine their starts alone would use up a shared one.
    loop {
        let pool = queue.pool(batches_of(16)).await;
        let work = async {
            loop {
                let job = pool.job().await;
                if !job.numbers.contains(&POISON) {
                    handled.extend(job.numbers.iter().copied());
                    pool.finish(&job).await;
                    continue;
                }
                tries.push(job.numbers.len());
                assert!(tries.len() <= 8, "kills: {kills}; it was in batches of {tries:?}");
                if kills {
                    return;
                }
                pool.fail(&job).await;
            }
        };
        tokio::select! {
            () = work => {}
            () = queue.has_backlog(0) => break,
        }
    }
    assert_eq!((handled.len(), queue.dead_letters().await), (47, vec![POISON]), "kills: {kills}");
}

pub(super) async fn a_batch_ends_at_the_barrier_of_a_split(language: Language) {
    const KEYS: u64 = 10;
    let (_server, queue) = Queue::start(language, 1, json!({"type": "key_shared"})).await;
    let sdk = &queue.sdk;
    queue.publish(0..30, KEYS).await;
    sdk.ask("split_segment", json!({"topic": TOPIC, "segment": 0})).ok().await;
    queue.publish(30..60, KEYS).await;
    let consumer = sdk.open("consumer", of_s(json!({}))).await;
    let mut next = Vec::from_iter(0..KEYS);
    while next.iter().any(|number| *number < 60) {
        let batch = sdk
            .ask("receive_batch", json!({"source": consumer, "messages_max": 100, "wait_ms": 200}));
        let (id, mut accepts) = (batch.id(), Vec::new());
        for (index, number) in numbers_of(&batch.ok().await).into_iter().enumerate() {
            assert_eq!(number, next[(number % KEYS) as usize]);
            next[(number % KEYS) as usize] += KEYS;
            accepts.push(
                sdk.ask("settle", json!({"message": id, "index": index, "verb": "accept"})).ok(),
            );
        }
        assert!(!join_all(accepts).await.is_empty(), "the wait runs from the first message");
    }
    queue.has_backlog(0).await;
}

pub(super) async fn a_batch_does_not_wait_until_its_message_expires(language: Language) {
    let (_server, queue) = Queue::start(language, 1, json!({"type": "shared"})).await;
    let pool = queue.pool(json!({"batch_max": 10, "batch_wait_ms": 600_000})).await;
    queue.send(7, json!({"ttl_ms": 20_000})).ok().await;
    assert_eq!(pool.work(1).await, [7]);
}
