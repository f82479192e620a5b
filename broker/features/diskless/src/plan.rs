//! Chooses the GETs for payloads that the cache lacks. Pure.
//!
//! Every broker soon needs most of a recent object, so one GET fetches all of it. A reader that lags needs only its segment's range
//! of each object, and nothing is kept for it. An old object is fetched whole once several of its ranges have been asked for.

use std::collections::{BTreeMap, VecDeque};

use geminga_managed_ledger::staging::{ObjectId, Purpose, Reference};

use crate::block::Block;

/// The age up to which an object is recent. A wrong clock only costs requests or bytes.
const RECENT_MS: u64 = 10_000;
/// Two payloads with at most this many bytes between them share a GET.
const GAP_BYTES_MAX: u64 = 16 << 10;
/// The same for consolidation. Other owners' segments lie between those of a pass, and a request costs more than their bytes.
const OFFLOAD_GAP_BYTES_MAX: u64 = 1 << 20;
/// An old object is fetched whole in place of this many separate ranges.
const RANGES_MAX: usize = 4;
/// The old objects whose ranges are remembered.
const OBJECTS_MAX: usize = 1_024;

/// The use of a GET's bytes after it has answered its callers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Keep {
    Recent,
    /// In the part of the cache for readers that lag.
    Old,
    Nothing,
}

/// One GET, and the payloads in it.
#[derive(Debug)]
pub(crate) struct PlannedGet {
    pub(crate) block: Block,
    pub(crate) keep: Keep,
    pub(crate) references: Vec<Reference>,
}

#[derive(Debug)]
pub(crate) struct GetPlanner {
    /// Only a single payload makes a GET larger.
    get_bytes_max: u64,
    /// The separate ranges that consumers have read of each object.
    asked: BTreeMap<ObjectId, Vec<Block>>,
    /// The keys of `asked`, oldest first.
    order: VecDeque<ObjectId>,
}

impl GetPlanner {
    pub(crate) fn new(get_bytes_max: u64) -> Self {
        Self { get_bytes_max, asked: BTreeMap::new(), order: VecDeque::new() }
    }

    /// Each of the references, which are sorted, is in exactly one GET.
    pub(crate) fn plan(
        &mut self,
        references: &[Reference],
        purpose: Purpose<'_>,
        now_ms: u64,
    ) -> Vec<PlannedGet> {
        let mut gets = Vec::new();
        for of_object in references.chunk_by(|one, next| Block::whole(one) == Block::whole(next)) {
            let (whole, ranges) = (Block::whole(&of_object[0]), self.join(of_object, purpose));
            let is_recent = now_ms.abs_diff(whole.object.time_ms) <= RECENT_MS;
            let keep = match purpose {
                _ if whole.bytes() > self.get_bytes_max => Keep::Nothing,
                Purpose::Relay(_) => Keep::Recent,
                Purpose::Consumer if is_recent => Keep::Recent,
                Purpose::Consumer if self.is_in_demand(whole.object, &ranges) => Keep::Old,
                Purpose::Consumer | Purpose::Offload => Keep::Nothing,
            };
            match keep {
                Keep::Nothing => gets.extend(ranges),
                keep => {
                    gets.push(PlannedGet { block: whole, keep, references: of_object.to_vec() })
                }
            }
        }
        gets
    }

    fn join(&self, of_object: &[Reference], purpose: Purpose<'_>) -> Vec<PlannedGet> {
        let gap = if purpose == Purpose::Offload { OFFLOAD_GAP_BYTES_MAX } else { GAP_BYTES_MAX };
        let mut gets = Vec::<PlannedGet>::new();
        for reference in of_object {
            let block = Block::of(reference);
            match gets.last_mut() {
                Some(last)
                    if block.start <= last.block.end + gap
                        && block.end.max(last.block.end) - last.block.start
                            <= self.get_bytes_max =>
                {
                    last.block.end = last.block.end.max(block.end);
                    last.references.push(*reference);
                }
                _ => gets.push(PlannedGet {
                    block,
                    keep: Keep::Nothing,
                    references: vec![*reference],
                }),
            }
        }
        gets
    }

    /// Notes the ranges. A segment's payloads are neighbours, so its readers count as one however they read.
    fn is_in_demand(&mut self, object: ObjectId, ranges: &[PlannedGet]) -> bool {
        if !self.asked.contains_key(&object) {
            self.order.push_back(object);
            if self.order.len() > OBJECTS_MAX
                && let Some(oldest) = self.order.pop_front()
            {
                self.asked.remove(&oldest);
            }
        }
        let asked = self.asked.entry(object).or_default();
        for &PlannedGet { block, .. } in ranges {
            match asked.iter_mut().find(|it| it.start <= block.end && block.start <= it.end) {
                Some(it) => (it.start, it.end) = (it.start.min(block.start), it.end.max(block.end)),
                None => asked.push(block),
            }
            if asked.len() >= RANGES_MAX {
                asked.clear(); // an object that is evicted at once is not fetched whole for every range
                return true;
            }
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use geminga_proto::ids::TopicId;
    use proptest::prelude::*;

    use super::*;

    fn reference(nonce: u64, offset: u32, length: u32) -> Reference {
        let object = ObjectId { generation: 1, time_ms: 0, nonce };
        Reference { object, object_bytes: 1 << 20, offset, length, crc32c: 0, topic: TopicId(1) }
    }

    proptest! {
        #[test]
        fn every_payload_is_in_exactly_one_get_of_bounded_size(
            places in prop::collection::btree_set((0..3_u64, 0..900_000_u32, 1..100_000_u32), 0..40),
            purpose in prop::sample::select(vec![Purpose::Relay("peer"), Purpose::Consumer, Purpose::Offload]),
            now_ms in 0..2 * RECENT_MS,
            bytes_max in 1..2_u64 << 20,
        ) {
            let references = Vec::from_iter(places.into_iter().map(|it| reference(it.0, it.1, it.2)));
            let gets = GetPlanner::new(bytes_max).plan(&references, purpose, now_ms);
            prop_assert!(gets.iter().flat_map(|get| &get.references).eq(&references));
            for get in gets {
                prop_assert!(get.references.iter().all(|it| get.block.covers(Block::of(it))));
                prop_assert!(get.block.bytes() <= bytes_max || get.references.len() == 1);
                prop_assert!(purpose != Purpose::Offload || get.keep == Keep::Nothing);
            }
        }
    }

    #[test]
    fn consolidation_reads_across_the_segments_of_other_owners() {
        // An object has 100 segments of 40 kB. The broker owns one in every `step`.
        let gets = |step: usize, purpose: Purpose<'static>, bytes_max: u64| {
            let owned = (0..100_u32).step_by(step).map(|segment| Reference {
                object_bytes: 4_000_000,
                ..reference(0, segment * 40_000, 40_000)
            });
            GetPlanner::new(bytes_max).plan(&Vec::from_iter(owned), purpose, RECENT_MS + 1).len()
        };
        assert_eq!(gets(3, Purpose::Offload, 8 << 20), 1);
        assert_eq!(gets(3, Purpose::Offload, 1 << 20), 4, "the size of a GET is bounded");
        assert_eq!(gets(50, Purpose::Offload, 8 << 20), 2, "so is a gap");
        assert_eq!(gets(3, Purpose::Consumer, 1 << 20), 34);
    }

    #[test]
    fn an_old_object_is_fetched_whole_only_for_the_readers_of_several_segments() {
        let mut planner = GetPlanner::new(1 << 20);
        let mut keep = |offset| {
            planner.plan(&[reference(0, offset, 1_000)], Purpose::Consumer, RECENT_MS + 1)[0].keep
        };
        for offset in [0, 1_000, 2_000, 3_000, 4_000, 0, 1_000, 100_000, 200_000] {
            assert_eq!(keep(offset), Keep::Nothing, "{offset}");
        }
        assert_eq!([keep(300_000), keep(400_000)], [Keep::Old, Keep::Nothing]);
    }

    #[test]
    fn the_planner_remembers_a_bounded_number_of_objects() {
        let mut planner = GetPlanner::new(1 << 20);
        for nonce in 0..2 * OBJECTS_MAX as u64 {
            planner.plan(&[reference(nonce, 0, 1)], Purpose::Consumer, RECENT_MS + 1);
        }
        assert_eq!((planner.asked.len(), planner.order.len()), (OBJECTS_MAX, OBJECTS_MAX));
    }
}
