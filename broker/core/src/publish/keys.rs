//! Keeps each key in one segment, whichever protocol writes it.
//!
//! Native producers follow the topic's partitioner. Other producers choose the segment themselves, and may use any partitioner as long as
//! no native producer writes keys. The first writer decides, by a compare-and-swap of a mark in the topic's record:
//!
//! | mark | native key | other key, at the partitioner's place | other key, elsewhere |
//! |---|---|---|---|
//! | none | sets `Native` | stored | sets `Custom`, or switches from ranges to Kafka's partitioner |
//! | `Native` | stored | stored | refused |
//! | `Custom` | refused | stored | stored |

use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use geminga_managed_ledger::{CompactedRead, CompactedReadError, ReadError, StoredBatch};
use geminga_proto::{
    KAFKA_APPLICATIONS_SINCE,
    ids::Offset,
    internal::v1::segment_request::{FindNativeKeys, Verb},
    key_hash::{kafka_segment, key_hash},
    reason::{Reason, Retry},
    storage::v1::kafka_topic::KeyPlacement,
    v1::{Batch, PayloadFormat},
};
use tokio::time::{sleep, timeout};

use super::unary::segments_of_keys;
use crate::{
    catalog::Topic,
    context::{Context, SharedContext},
    errors::Refusal,
    lifecycle,
    ownership::Segment,
    relay, storage_errors,
};

/// The search reads 4 MiB at each end of the log, in small steps: the first step usually decides.
const STEP_BYTES: usize = 256 << 10;
const STEPS_MAX: usize = 16;
/// The search of the newest messages begins this many offsets before the end.
const NEWEST_MESSAGES: u64 = 1_000;
/// Producers may use an earlier number of segments for this long after a growth. Sarama refreshes its metadata every 10 minutes.
const OLD_LAYOUT_MS: u64 = 11 * 60_000;
/// A native batch waits this long for the mark. Then it is stored, and the mark is tried again at this interval.
const MARK_WAIT_MAX: Duration = Duration::from_millis(500);

/// Compares the keys of a batch for one segment with the topic's partitioner. The default accepts every key.
#[derive(Clone, Copy, Debug, Default)]
pub struct KeyCheck {
    segment: u32,
    /// 0 if there is nothing to check.
    segments: u32,
    /// The segment's key hashes, if the topic places keys by ranges.
    range: Option<(u32, u32)>,
    is_outside_range: bool,
    /// Kafka's partitioner puts one of the keys elsewhere.
    is_custom: bool,
}

impl KeyCheck {
    /// The fact in the refusal of a batch whose keys would get a second segment.
    pub const MISPLACED: &'static str = "misplaced_keys";

    pub(crate) fn new(shared: &Context, topic: &Topic, segment: u32) -> Self {
        if !has_rule(shared, topic) || topic.kafka.key_placement() == KeyPlacement::Custom {
            return Self::default();
        }
        // The topic may have grown several times, so a segment from before the last growth takes every key.
        if segment < topic.kafka.segments_before
            && shared.catalog.now_ms() < topic.kafka.grown_at_ms + OLD_LAYOUT_MS
        {
            return Self::default();
        }
        let ranges = topic.is_placed_by_ranges().then_some(&topic.segments);
        let range = ranges.and_then(|all| all.iter().find(|range| range.segment == segment));
        Self {
            segment,
            segments: topic.segments.len() as u32,
            range: range.map(|range| (range.first, range.last)),
            ..Self::default()
        }
    }

    pub fn see(&mut self, key: &[u8]) {
        if self.segments == 0 {
            return;
        }
        self.is_custom = self.is_custom || kafka_segment(key, self.segments) != self.segment;
        if let Some((first, last)) = self.range.filter(|_| !self.is_outside_range) {
            self.is_outside_range = !(first..=last).contains(&key_hash(key));
        }
    }

    pub(crate) fn has_misplaced(&self) -> bool {
        if self.range.is_some() { self.is_outside_range } else { self.is_custom }
    }
}

/// An older broker would drop the mark, and cannot be asked to search.
fn has_rule(shared: &Context, topic: &Topic) -> bool {
    topic.segments.len() > 1 && shared.feature_level.get() >= KAFKA_APPLICATIONS_SINCE
}

/// Decides about a batch with a key that the topic's partitioner places elsewhere. Returns the topic as the store has it afterwards.
///
/// # Errors
/// INVALID_REQUEST with the fact [`KeyCheck::MISPLACED`]; an error of the metadata store.
pub(crate) async fn admit_misplaced(
    shared: &SharedContext,
    topic: &Topic,
    keys: KeyCheck,
) -> Result<Option<Topic>, Refusal> {
    let is_marked = |topic: &Topic| topic.kafka.key_placement() == KeyPlacement::Native;
    let mut holds_native = is_marked(topic);
    if !holds_native && topic.is_placed_by_ranges() {
        // Keys from before the cluster served other protocols have left no mark.
        for id in topic.segment_ids() {
            if relay::ask(shared, id, Verb::FindNativeKeys(FindNativeKeys {})).await?.stands {
                holds_native = true;
                break;
            }
        }
    }
    if !topic.is_placed_by_ranges() && !shared.lease_status.confirmed() {
        // Messages keep flowing while the store is unavailable. A later batch sets the mark.
        return if holds_native { Err(would_split(topic)) } else { Ok(None) };
    }
    let mark = |stored: &mut Topic| {
        let has_grown = stored.segments.len() > topic.segments.len();
        if has_grown || !stored.is_placed_by_ranges() && !keys.is_custom {
            return Ok(()); // the cache was stale
        }
        if holds_native || is_marked(stored) {
            return Err(would_split(stored));
        }
        lifecycle::switch_partitioner(stored);
        if keys.is_custom {
            Arc::make_mut(&mut stored.kafka).set_key_placement(KeyPlacement::Custom);
        }
        Ok(())
    };
    let changed = shared.catalog.change_topic(topic, mark).await?;
    tracing::info!(topic = %changed.name, is_custom = keys.is_custom, "topic now accepts the key placement of its Kafka producers");
    Ok(Some(changed))
}

fn would_split(topic: &Topic) -> Refusal {
    let name = &topic.name;
    let message = match topic.is_placed_by_ranges() {
        true => format!(
            "topic {name} holds keys that native producers placed by ranges, and this batch would put a key into a second partition. \
             Write to another topic, or switch this one: geminga topic update {name} --partitioner kafka"
        ),
        false => format!(
            "topic {name} holds keys of native producers, and this batch would put a key into a second partition. Use the Java \
             client's partitioner (librdkafka: partitioner=murmur2_random), or write to another topic"
        ),
    };
    Refusal::request(message).with(KeyCheck::MISPLACED, true)
}

/// Whether a client's native batch must pass [`admit_native`] first. This reads only the metadata cache.
pub(super) fn needs_admission(shared: &Context, segment: &Segment, batch: &Batch) -> bool {
    if !batch.index.as_ref().is_some_and(|index| index.has_key.contains(&true)) {
        return false;
    }
    let cached = shared.metadata_cache.with_topic(segment.id().topic, |topic| {
        (has_rule(shared, topic), topic.kafka.key_placement(), topic.is_placed_by_ranges())
    });
    match cached {
        Some((false, ..) | (_, KeyPlacement::Native, _)) => false,
        Some((_, KeyPlacement::Custom, _)) => true,
        _ if segment.defers_key_mark().load(Relaxed) => false,
        Some((.., false)) => true,
        // Only other protocols misplace keys: a cluster without them writes no mark.
        Some(_) | None => has_other_protocols(shared),
    }
}

fn has_other_protocols(shared: &Context) -> bool {
    let members = shared.ownership.members();
    members.with(|view| view.brokers.values().any(|member| !member.addresses.is_empty()))
}

/// Marks the topic as one with native keys. If the store does not answer at once, the batch passes and the mark is set later.
///
/// # Errors
/// INVALID_REQUEST if a key would get a second segment.
pub(super) async fn admit_native(
    shared: &SharedContext,
    segment: &Arc<Segment>,
    batch: &Batch,
) -> Result<(), Refusal> {
    let is_refused = |refusal: &Refusal| refusal.reason == Reason::InvalidRequest;
    if shared.lease_status.confirmed() {
        match timeout(MARK_WAIT_MAX, mark_native(shared, segment, Some(batch))).await {
            Ok(Ok(())) => return Ok(()),
            Ok(Err(refusal)) if is_refused(&refusal) => return Err(refusal),
            Ok(Err(_)) | Err(_) => {}
        }
    }
    shared.metadata_cache.with_topic(segment.id().topic, check_not_custom).transpose()?;
    if !segment.defers_key_mark().swap(true, Relaxed) {
        let (context, segment) = (Arc::clone(shared), Arc::downgrade(segment));
        let mark_later = async move {
            while let Some(segment) = segment.upgrade() {
                match mark_native(&context, &segment, None).await {
                    Err(refusal) if refusal.reason.retry() != Retry::Never => {}
                    _ => return segment.defers_key_mark().store(false, Relaxed),
                }
                sleep(MARK_WAIT_MAX).await;
            }
        };
        shared.tasks.spawn("key mark", mark_later);
    }
    Ok(())
}

async fn mark_native(
    shared: &Context,
    segment: &Segment,
    batch: Option<&Batch>,
) -> Result<(), Refusal> {
    let id = segment.id();
    let topic = match shared.metadata_cache.topic(id.topic) {
        Some(cached) => cached,
        None => shared.catalog.topic(segment.topic()).await?,
    };
    let mark = |stored: &mut Topic| {
        check_not_custom(stored)?;
        if !has_rule(shared, stored) || stored.kafka.key_placement() == KeyPlacement::Native {
            return Ok(());
        }
        // A Kafka producer may have switched the topic after the client had placed these keys by ranges. Without other protocols an
        // operator has, and the batches in flight are stored, as on a topic that is marked.
        if let Some(batch) =
            batch.filter(|_| stored.kafka.was_native && has_other_protocols(shared))
            && segments_of_keys(stored, batch)?.iter().any(|place| *place != id.segment)
        {
            return Err(Refusal::request(format!(
                "topic {} has switched to Kafka's partitioner, which places a key of this batch in another segment; send it again",
                stored.name
            )));
        }
        Arc::make_mut(&mut stored.kafka).set_key_placement(KeyPlacement::Native);
        Ok(())
    };
    shared.catalog.change_topic(&topic, mark).await.map(drop)
}

fn check_not_custom(topic: &Topic) -> Result<(), Refusal> {
    if topic.kafka.key_placement() != KeyPlacement::Custom {
        return Ok(());
    }
    let message = format!(
        "topic {0} holds keys that a Kafka producer placed with its own partitioner, so this batch could put a key into a second \
         segment. Write to another topic; or give every Kafka producer the Java client's partitioner (librdkafka: \
         partitioner=murmur2_random), then run: geminga topic update {0} --partitioner kafka",
        topic.name
    );
    Err(Refusal::request(message).with(KeyCheck::MISPLACED, true))
}

/// Searches the oldest and the newest messages, and the compacted view where there is one.
///
/// # Errors
/// The segment cannot be read now.
pub(crate) async fn holds_native_keys(segment: &Segment) -> Result<bool, Refusal> {
    let ledger = segment.ledger();
    let (end, mut from) = (*ledger.end().borrow(), Offset(0));
    for start in [0, end.0.saturating_sub(NEWEST_MESSAGES), end.0.saturating_sub(1)] {
        from = from.max(Offset(start));
        for _ in 0..STEPS_MAX {
            if from >= end {
                return Ok(false);
            }
            from = match ledger.read_compacted_as_stored(from, None, STEP_BYTES, usize::MAX).await {
                Ok(read) if read.batches.iter().any(has_native_key) => return Ok(true),
                Ok(CompactedRead { next, .. }) => next,
                Err(CompactedReadError::Read(
                    ReadError::Trimmed { first: next } | ReadError::Lost { next },
                )) => next,
                Err(
                    CompactedReadError::Read(ReadError::Damaged(_))
                    | CompactedReadError::Superseded,
                ) => break,
                Err(CompactedReadError::Read(error)) => {
                    return Err(storage_errors::of_read(&error));
                }
            };
        }
    }
    Ok(false)
}

fn has_native_key(batch: &StoredBatch) -> bool {
    batch.header.format() == PayloadFormat::Native
        && batch.header.index.as_ref().is_some_and(|index| index.has_key.contains(&true))
}
