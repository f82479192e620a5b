//! Keeps each key in one partition when a Kafka producer writes keys to a topic that places them by ranges.
//!
//! The protocol that writes keys first decides. If the topic holds no keys of native producers, it switches to Kafka's partitioner,
//! which native producers then follow. Otherwise the Kafka producer is refused.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use geminga_kafka_protocol::Code;
use geminga_proto::{
    KAFKA_APPLICATIONS_SINCE,
    internal::v1::segment_request::{FindNativeKeys, Verb},
};

use super::{client::Client, failure::Failure};
use geminga_core::{catalog::Topic, lifecycle, relay};

/// librdkafka shows only the code of a refusal, so the log names the way out, at most this often.
const LOG_EVERY_MS: u64 = 10_000;

/// Decides about a batch with a key that the topic's ranges place in another partition.
pub(super) async fn switch_or_refuse(client: &Client, topic: &Topic) -> Result<(), Failure> {
    let shared = client.shared();
    if shared.feature_level.get() < KAFKA_APPLICATIONS_SINCE {
        return Ok(()); // an older owner cannot be asked
    }
    for id in topic.segment_ids() {
        if relay::ask(shared, id, Verb::FindNativeKeys(FindNativeKeys {})).await?.stands {
            // The mirror may be late: after a switch native keys are where they belong.
            return match shared.catalog.topic(&topic.name).await?.is_placed_by_ranges() {
                true => Err(would_split(topic, shared.catalog.now_ms())),
                false => Ok(()),
            };
        }
    }
    client.until_seen(&lifecycle::use_kafka_partitioner(shared, topic).await?).await;
    Ok(())
}

fn would_split(topic: &Topic, now_ms: u64) -> Failure {
    let message = format!(
        "topic {0} holds keys that native producers placed by ranges, and this batch would put a key into a second partition. \
         Write to another topic, or switch this one: geminga topic update {0} --partitioner kafka",
        topic.name
    );
    static LOGGED_PERIOD: AtomicU64 = AtomicU64::new(0);
    if LOGGED_PERIOD.swap(now_ms / LOG_EVERY_MS, Relaxed) != now_ms / LOG_EVERY_MS {
        tracing::warn!(why = message, "a Kafka producer's keys are refused");
    }
    Failure::new(Code::INVALID_RECORD, message)
}
