//! The blocks that this broker has uploaded or fetched, and their payloads by content.
//!
//! The block that was used least recently is evicted first. Objects of readers that lag get a quarter of the space, so they do not
//! evict what another broker may still ask for. Blocks expire, so an unused cache is empty.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use geminga_base::config::MemoryAlarm;
use geminga_managed_ledger::staging::{ObjectId, Reference};
use geminga_proto::ids::TopicId;
use geminga_runtime::tasks::Tasks;
use parking_lot::Mutex;
use prometheus_client::metrics::gauge::Gauge;
use tokio::time::{Instant, sleep};

use crate::{
    block::{Block, crc32c},
    plan::Keep,
};

/// The time from a block's arrival to its expiry.
const KEPT_FOR: Duration = Duration::from_secs(30);
/// The time for which a block does not expire after one of its references was found, and perhaps sent to another broker (DL6).
const KEPT_FOR_PEERS: Duration = Duration::from_secs(5);
const EXPIRY_INTERVAL: Duration = Duration::from_secs(1);
/// The charge for a block's own entries, and for those of each payload that can be found.
const BLOCK_BYTES: u64 = 384;
const PAYLOAD_BYTES: u64 = 192;
/// Payloads with the same length and checksum that are compared. A publisher can make any number of them.
const COMPARISONS_MAX: usize = 4;

pub(crate) struct BlockCache {
    bytes_max: u64,
    alarm: MemoryAlarm,
    gauge: Gauge,
    tasks: Tasks,
    contents: Mutex<Contents>,
}

#[derive(Default)]
struct Contents {
    blocks: BTreeMap<Block, CachedBlock>,
    payloads: BTreeSet<PayloadKey>,
    /// By last use.
    order: BTreeMap<u64, Block>,
    uses: u64,
    bytes: u64,
    old_bytes: u64,
    has_expiry_task: bool,
}

/// By topic, length and checksum, and then from the oldest object to the newest.
type PayloadKey = (TopicId, u32, u32, Reference);

struct CachedBlock {
    bytes: Bytes,
    references: Vec<Reference>,
    is_old: bool,
    last_use: u64,
    expires: Instant,
}

impl BlockCache {
    pub(crate) fn new(bytes_max: u64, alarm: MemoryAlarm, gauge: Gauge, tasks: Tasks) -> Arc<Self> {
        Arc::new(Self { bytes_max, alarm, gauge, tasks, contents: Mutex::default() })
    }

    /// Keeps a whole object, or a single payload. Its `references` can then be found.
    pub(crate) fn insert(
        self: &Arc<Self>,
        block: Block,
        bytes: Bytes,
        keep: Keep,
        references: &[Reference],
    ) {
        if keep == Keep::Nothing || block.bytes() > self.limit() {
            return;
        }
        let mut contents = self.contents.lock();
        contents.insert(block, bytes, keep == Keep::Old);
        references.iter().for_each(|reference| contents.add_payload(reference));
        self.evict(&mut contents);
        let needs_task = !std::mem::replace(&mut contents.has_expiry_task, true);
        drop(contents);
        if needs_task {
            self.tasks.spawn("staging cache", Arc::clone(self).run_expiry());
        }
    }

    /// Lets a payload be found while its block is here. The caller has checked it.
    pub(crate) fn add_payload(&self, reference: &Reference) {
        let mut contents = self.contents.lock();
        contents.add_payload(reference);
        self.evict(&mut contents);
    }

    /// The bytes at the reference's place, unchecked. They hold the memory of their whole block.
    pub(crate) fn payload(&self, reference: &Reference) -> Option<Bytes> {
        self.contents.lock().payload(reference)
    }

    pub(crate) fn block(&self, block: Block) -> Option<Bytes> {
        self.contents.lock().blocks.get(&block).map(|cached| cached.bytes.clone())
    }

    /// Evicts the block that holds this payload.
    pub(crate) fn forget(&self, reference: &Reference) {
        let mut contents = self.contents.lock();
        if let Some(block) = contents.holder(reference) {
            contents.remove(block);
        }
        self.evict(&mut contents);
    }

    /// See [`Staging::find`](geminga_managed_ledger::staging::Staging::find). The checksum and the comparison hold no lock.
    pub(crate) fn find(&self, topic: TopicId, payload: &[u8]) -> Option<Reference> {
        let length = u32::try_from(payload.len()).ok()?;
        let bound = |crc32c, generation| {
            let object = ObjectId { generation, time_ms: 0, nonce: 0 };
            key(&Reference { object, object_bytes: 0, offset: 0, length, crc32c, topic })
        };
        self.contents.lock().payloads.range(bound(0, 0)..=bound(u32::MAX, u64::MAX)).next()?;
        let checksum = crc32c(payload);
        let mut below = bound(checksum, u64::MAX);
        for _ in 0..COMPARISONS_MAX {
            let contents = self.contents.lock();
            below = *contents.payloads.range(bound(checksum, 0)..below).next_back()?;
            let (reference, cached) = (below.3, contents.payload(&below.3));
            drop(contents);
            // A block that was evicted meanwhile can no longer be given to another broker.
            if cached.is_some_and(|it| it == payload) && self.contents.lock().hold(&reference) {
                return Some(reference);
            }
        }
        None
    }

    fn limit(&self) -> u64 {
        if self.alarm.is_raised() { self.bytes_max / 2 } else { self.bytes_max }
    }

    fn evict(&self, contents: &mut Contents) {
        contents.shrink_to(self.limit());
        self.gauge.set(contents.bytes as i64);
    }

    /// Runs while the cache has blocks.
    async fn run_expiry(self: Arc<Self>) {
        loop {
            sleep(EXPIRY_INTERVAL).await;
            let (mut contents, now) = (self.contents.lock(), Instant::now());
            let expired = contents.blocks.iter().filter(|(_, cached)| cached.expires <= now);
            for block in Vec::from_iter(expired.map(|(block, _)| *block)) {
                contents.remove(block);
            }
            self.evict(&mut contents);
            if contents.blocks.is_empty() {
                *contents = Contents::default();
                return;
            }
        }
    }
}

fn key(reference: &Reference) -> PayloadKey {
    (reference.topic, reference.length, reference.crc32c, *reference)
}

impl Contents {
    fn holder(&self, reference: &Reference) -> Option<Block> {
        let place = Block::of(reference);
        let exact =
            [Block::whole(reference), place].into_iter().find(|it| self.blocks.contains_key(it));
        // A reference may name a part of a payload that is kept without its object.
        exact.or_else(|| {
            let (nearest, _) =
                self.blocks.range(..=Block { end: u64::MAX, ..place }).next_back()?;
            nearest.covers(place).then_some(*nearest)
        })
    }

    fn payload(&self, reference: &Reference) -> Option<Bytes> {
        let block = self.holder(reference)?;
        block.slice(&self.blocks.get(&block)?.bytes, Block::of(reference))
    }

    fn insert(&mut self, block: Block, bytes: Bytes, is_old: bool) {
        if self.blocks.contains_key(&block) {
            return;
        }
        self.uses += 1;
        self.order.insert(self.uses, block);
        self.bytes += block.bytes() + BLOCK_BYTES;
        self.old_bytes += if is_old { block.bytes() } else { 0 };
        let (last_use, expires) = (self.uses, Instant::now() + KEPT_FOR);
        self.blocks.insert(
            block,
            CachedBlock { bytes, references: Vec::new(), is_old, last_use, expires },
        );
    }

    fn add_payload(&mut self, reference: &Reference) {
        if let Some(cached) = self.touch(reference).and_then(|block| self.blocks.get_mut(&block))
            && self.payloads.insert(key(reference))
        {
            cached.references.push(*reference);
            self.bytes += PAYLOAD_BYTES;
        }
    }

    /// Counts a use of the payload's block.
    fn touch(&mut self, reference: &Reference) -> Option<Block> {
        let block = self.holder(reference)?;
        let cached = self.blocks.get_mut(&block)?;
        if cached.last_use != self.uses {
            self.uses += 1;
            self.order.remove(&std::mem::replace(&mut cached.last_use, self.uses));
            self.order.insert(self.uses, block);
        }
        Some(block)
    }

    /// Whether the payload is still here.
    fn hold(&mut self, reference: &Reference) -> bool {
        let cached = self.touch(reference).and_then(|block| self.blocks.get_mut(&block));
        cached.map(|it| it.expires = it.expires.max(Instant::now() + KEPT_FOR_PEERS)).is_some()
    }

    fn remove(&mut self, block: Block) {
        let Some(cached) = self.blocks.remove(&block) else { return };
        self.order.remove(&cached.last_use);
        self.bytes -= block.bytes() + BLOCK_BYTES + cached.references.len() as u64 * PAYLOAD_BYTES;
        self.old_bytes -= if cached.is_old { block.bytes() } else { 0 };
        for reference in cached.references {
            self.payloads.remove(&key(&reference));
        }
    }

    fn shrink_to(&mut self, bytes: u64) {
        while self.old_bytes > bytes / 4
            && let Some(&block) =
                self.order.values().find(|it| self.blocks.get(it).is_some_and(|it| it.is_old))
        {
            self.remove(block);
        }
        while self.bytes > bytes
            && let Some((_, block)) = self.order.pop_first()
        {
            self.remove(block);
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const TOPIC: TopicId = TopicId(1);

    fn cache(bytes_max: u64) -> Arc<BlockCache> {
        BlockCache::new(bytes_max, MemoryAlarm::default(), Gauge::default(), Tasks::new("test"))
    }

    fn alone(time_ms: u64, payload: &[u8]) -> Reference {
        let (object, length) =
            (ObjectId { generation: 1, time_ms, nonce: 0 }, payload.len() as u32);
        Reference {
            object,
            object_bytes: length,
            offset: 0,
            length,
            crc32c: crc32c(payload),
            topic: TOPIC,
        }
    }

    fn put(cache: &Arc<BlockCache>, time_ms: u64, payload: &[u8], keep: Keep) -> Reference {
        let reference = alone(time_ms, payload);
        cache.insert(Block::whole(&reference), payload.to_vec().into(), keep, &[reference]);
        reference
    }

    proptest! {
        #[test]
        fn the_cache_stays_within_its_bound_and_finds_only_the_newest_equal_payload(
            steps in prop::collection::vec((0..4_u8, 1..5_usize, any::<bool>()), 1..60),
        ) {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
            let (_entered, cache) = (runtime.enter(), cache(20_000));
            for (time_ms, (byte, thousands, is_old)) in (0..).zip(steps) {
                let payload = vec![byte; thousands * 1_000];
                let reference = put(&cache, time_ms, &payload, if is_old { Keep::Old } else { Keep::Recent });
                prop_assert_eq!(cache.find(TOPIC, &payload), Some(reference));
                prop_assert_eq!(cache.find(TOPIC, &vec![9; payload.len()]), None);
                let contents = cache.contents.lock();
                prop_assert!(contents.bytes <= 20_000 && contents.old_bytes <= 5_000);
                prop_assert_eq!([contents.payloads.len(), contents.order.len()], [contents.blocks.len(); 2]);
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn other_bytes_with_the_same_checksum_are_not_found() {
        let cache = cache(20_000);
        let equal = put(&cache, 1, b"payload", Keep::Recent);
        let newer = alone(2, b"payload");
        cache.insert(Block::whole(&newer), "forgery".into(), Keep::Recent, &[newer]);
        assert_eq!(cache.find(TOPIC, b"payload"), Some(equal));
        cache.forget(&equal);
        assert_eq!(cache.find(TOPIC, b"payload"), None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_part_of_a_payload_is_served_without_its_object() {
        let cache = cache(20_000);
        let reference = Reference { object_bytes: 100, offset: 10, ..alone(1, b"payload") };
        cache.insert(Block::of(&reference), "payload".into(), Keep::Recent, &[reference]);
        let part = reference.part(b"payload", 3..7);
        assert_eq!((cache.payload(&part), part.crc32c), (Some("load".into()), crc32c(b"load")));
        assert_eq!(cache.payload(&Reference { length: 5, ..part }), None);
    }

    #[tokio::test(start_paused = true)]
    async fn old_objects_do_not_evict_a_recent_one_and_the_alarm_halves_the_cache() {
        let cache = cache(20_000);
        let recent = put(&cache, 0, &[0; 8_000], Keep::Recent);
        for byte in 1..100 {
            put(&cache, byte.into(), &[byte; 2_000], Keep::Old);
        }
        assert_eq!(cache.find(TOPIC, &[0; 8_000]), Some(recent));
        cache.alarm.set(true);
        sleep(2 * EXPIRY_INTERVAL).await;
        assert!((1..=10_000).contains(&cache.gauge.get()));
    }

    #[tokio::test(start_paused = true)]
    async fn a_found_payload_outlasts_its_expiry_and_then_the_cache_is_empty_without_a_task() {
        let cache = cache(20_000);
        let reference = put(&cache, 0, b"payload", Keep::Recent);
        sleep(KEPT_FOR - EXPIRY_INTERVAL).await;
        assert_eq!(cache.find(TOPIC, b"payload"), Some(reference));
        sleep(KEPT_FOR_PEERS - EXPIRY_INTERVAL).await;
        assert!(cache.payload(&reference).is_some());
        cache.tasks.idle().await;
        assert_eq!((cache.payload(&reference), cache.gauge.get()), (None, 0));
    }
}
