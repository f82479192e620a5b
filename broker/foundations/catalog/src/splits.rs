//! The layout of a topic across splits (SP1): where a range is divided, and the transaction that stores the result.

use std::cmp::Reverse;

use geminga_base::errors::Refusal;
use geminga_metadata::{Compare, Txn, keys};
use geminga_proto::{
    ids::{Offset, SegmentId},
    outputs::name_in_layout,
    v1::{Partitioner, Split},
};

use crate::{
    Catalog, put,
    topics::{SegmentRange, Topic},
};

impl Topic {
    /// The split that created a segment.
    #[must_use]
    pub fn split_of(&self, segment: u32) -> Option<Split> {
        self.segments.iter().find(|range| range.segment == segment)?.split
    }

    /// Whether any of its segments came from a split.
    #[must_use]
    pub fn is_split(&self) -> bool {
        self.segments.iter().any(|range| range.split.is_some())
    }

    /// The number of segments before the first split. A publisher that must stay with one segment chooses a number below it, so
    /// that no split moves it.
    #[must_use]
    pub fn segments_without_splits(&self) -> u32 {
        let children = self.segments.iter().filter(|range| range.split.is_some());
        children.map(|range| range.segment).min().unwrap_or(self.segments.len() as u32).max(1)
    }

    /// The segment, its parent, that one's parent, and so on.
    fn ancestry(&self, segment: u32) -> impl Iterator<Item = u32> {
        std::iter::successors(Some(segment), move |&child| {
            self.split_of(child).map(|split| split.parent).filter(|parent| *parent < child)
        })
    }

    /// The segment that this hash belonged to before any split.
    pub fn first_segment_of(&self, hash: u32) -> u32 {
        let segment = self.segment_of(hash);
        self.ancestry(segment).last().unwrap_or(segment)
    }

    /// Whether the layout of this epoch is known. Splits are recorded, and the changes of a modulo partitioner are not.
    pub fn knows_layout(&self, epoch: u64) -> bool {
        epoch == self.layout_epoch
            || (epoch < self.layout_epoch && self.partitioner == Partitioner::Unspecified)
    }

    /// The segment that had this one's keys in a layout that [`Self::knows_layout`].
    pub fn segment_in_layout(&self, segment: u32, epoch: u64) -> u32 {
        let existed =
            |one: &u32| self.split_of(*one).is_none_or(|split| split.layout_epoch <= epoch);
        self.ancestry(segment).find(existed).unwrap_or(segment)
    }

    /// The segment that takes this one's share of the messages with a caller's own sequences. On a topic with ranges no split
    /// moves them (SP3).
    pub fn home_of_sequences(&self, segment: u32) -> u32 {
        match self.partitioner {
            Partitioner::Unspecified => self.ancestry(segment).last().unwrap_or(segment),
            Partitioner::Kafka | Partitioner::Pulsar => segment,
        }
    }

    /// The name under which a caller's own sequences are stored, if keys choose their segments.
    pub fn name_of_sequences(&self, name: &str) -> String {
        match self.partitioner {
            Partitioner::Unspecified => name.to_owned(),
            Partitioner::Kafka | Partitioner::Pulsar => name_in_layout(name, self.layout_epoch),
        }
    }

    /// The youngest segment that has had the keys of both of these, if any.
    pub fn common_ancestor(&self, one: u32, other: u32) -> Option<u32> {
        if one == other || self.partitioner != Partitioner::Unspecified {
            return (one == other).then_some(one);
        }
        self.ancestry(one).find(|mine| self.ancestry(other).any(|theirs| theirs == *mine))
    }

    /// The segment with the widest range; of equal ones, the oldest.
    pub fn widest_segment(&self) -> u32 {
        let rank = |range: &&SegmentRange| (range.last - range.first, Reverse(range.segment));
        self.segments.iter().max_by_key(rank).map_or(0, |range| range.segment)
    }

    /// The segment that a split of `parent` at this hash has created.
    pub fn child_at(&self, parent: u32, at: u32) -> Option<u32> {
        let child = self.segments.iter().find(|range| range.first == at)?;
        (child.split?.parent == parent).then_some(child.segment)
    }

    /// The first hash of a new child of this segment: `at`, or the middle of its range.
    ///
    /// # Errors
    /// SEGMENT_NOT_FOUND; INVALID_REQUEST for a modulo partitioner, or if parent or child would get no hash.
    pub fn split_point(&self, parent: u32, at: Option<u32>) -> Result<u32, Refusal> {
        self.check_writable()?;
        self.check_may_gain_segments()?;
        let name = &self.name;
        if self.partitioner != Partitioner::Unspecified {
            return Err(Refusal::request(format!(
                "topic {name} places keys by a modulo partitioner, so it has no range to split; add segments instead: geminga topic update {name} --segments N"
            )));
        }
        self.segment(parent)?;
        let range = self.segments.iter().find(|range| range.segment == parent);
        let (first, last) = range.map_or((0, 0), |range| (range.first, range.last));
        if first == last {
            return Err(Refusal::request(format!(
                "segment {parent} of {name} has only the hash {first:08x}, so it cannot be split; spread its messages over more keys"
            )));
        }
        match at.unwrap_or(first + (last - first) / 2 + 1) {
            at if first < at && at <= last => Ok(at),
            at => Err(Refusal::request(format!(
                "segment {parent} of {name} cannot be split at {at:08x}: choose a hash from {:08x} to {last:08x}",
                first + 1
            ))),
        }
    }

    /// The topic after a split at a hash from [`Self::split_point`]. The child gets the next number.
    pub fn with_split(mut self, at: u32, cut: Offset) -> Self {
        let place = self.segments.partition_point(|range| range.last < at);
        let parent = self.segments[place];
        self.layout_epoch += 1;
        let split = Split { parent: parent.segment, cut: cut.0, layout_epoch: self.layout_epoch };
        let segment = self.segments.len() as u32;
        let child = SegmentRange { segment, first: at, last: parent.last, split: Some(split) };
        self.segments[place].last = at - 1;
        self.segments.insert(place + 1, child);
        self
    }
}

impl Catalog {
    /// Prepares the catalog's part of a split's transaction, which the parent's owner completes with the cut. It stores the new layout
    /// and the child's ledger list, unless the topic has changed since it was read.
    ///
    /// # Errors
    /// STANDBY; an error of the metadata store.
    pub async fn plan_split(
        &self,
        topic: Topic,
        at: u32,
    ) -> Result<impl FnOnce(Offset) -> Txn + Send + Sync + use<>, Refusal> {
        let child = SegmentId { topic: topic.id, segment: topic.segments.len() as u32 };
        let (key, list) = (keys::topic(topic.id), keys::segment_list(child));
        let txn = Txn::new().when(Compare::ModRevision(key.clone(), topic.revision));
        let wanted = [list.clone(), keys::paired()];
        let (_, found) = self.read(self.store.get_many(&wanted)).await?;
        self.note_paired(found[1].as_ref())?;
        // A creation that failed may have left an unused list. No list is ever overwritten.
        let txn = match &found[0] {
            Some(found) => txn.when(Compare::ModRevision(list, found.mod_revision)),
            None => txn.when(Compare::Absent(list)).then((self.initial_list)(child)),
        };
        let txn = self.while_writable(txn).await?;
        Ok(move |cut: Offset| txn.then(put(key, &topic.with_split(at, cut).value())))
    }
}

#[cfg(test)]
mod tests {
    use geminga_metadata::Revision;
    use geminga_proto::{ids::TopicId, names::TopicName, reason::Reason};
    use proptest::prelude::*;

    use super::*;

    fn topic(segments: u32) -> Topic {
        let name = TopicName::parse("a/b/c").expect("valid");
        let mut topic = Topic { id: TopicId(1), name, ..Topic::of_transactions() };
        topic.lay_out_equally(segments);
        topic
    }

    fn halved(topic: Topic, parent: u32) -> Topic {
        let at = topic.split_point(parent, None).expect("a wide range");
        topic.with_split(at, Offset(7))
    }

    proptest! {
        #[test]
        fn splits_keep_numbers_dense_and_move_only_the_parents_upper_hashes(
            segments in 1..5u32,
            points in prop::collection::vec(any::<u32>(), 1..20),
            hash in any::<u32>(),
        ) {
            let mut topic = topic(segments);
            let home = topic.segment_of(hash);
            let mut history = vec![(topic.layout_epoch, home)];
            for (at, cut) in points.into_iter().zip(0..) {
                let (parent, child) = (topic.segment_of(at), topic.segments.len() as u32);
                let Ok(at) = topic.split_point(parent, Some(at)) else { continue };
                let before = topic.segment_of(hash);
                topic = topic.with_split(at, Offset(cut));
                let moves = before == parent && hash >= at;
                prop_assert_eq!(topic.segment_of(hash), if moves { child } else { before });
                history.push((topic.layout_epoch, topic.segment_of(hash)));
                for (epoch, then) in &history {
                    prop_assert_eq!(topic.segment_in_layout(topic.segment_of(hash), *epoch), *then);
                }
                prop_assert_eq!(topic.child_at(parent, at), Some(child));
                let split = Split { parent, cut, layout_epoch: topic.layout_epoch };
                prop_assert_eq!(topic.split_of(child), Some(split));
                prop_assert_eq!(topic.first_segment_of(hash), home);
                prop_assert_eq!(topic.segments_without_splits(), segments);
                prop_assert!(topic.segment_ids().all(|id| topic.segment(id.segment).is_ok()));
                // Reading checks that the ranges cover every hash once.
                let stored = Topic::of(topic.id, &topic.value(), Revision(0));
                prop_assert_eq!(stored.ok(), Some(topic.clone()));
            }
        }
    }

    #[test]
    fn halving_the_widest_ranges_gives_equal_ones_at_each_doubling() {
        let mut grown = topic(1);
        for _ in 1..8 {
            let widest = grown.widest_segment();
            grown = halved(grown, widest);
        }
        let numbers: Vec<_> = grown.segments.iter().map(|range| range.segment).collect();
        assert_eq!(numbers, [0, 4, 2, 6, 1, 5, 3, 7]);
        assert!(grown.segments.iter().all(|range| range.last - range.first == u32::MAX / 8));
    }

    #[test]
    fn only_segments_that_were_one_have_a_common_ancestor() {
        let topic = halved(halved(halved(topic(2), 0), 2), 2);
        let found = [(3, 4), (3, 0), (3, 1)].map(|(one, other)| topic.common_ancestor(one, other));
        assert_eq!(found, [Some(2), Some(0), None]);
    }

    #[test]
    fn a_split_must_leave_a_hash_to_parent_and_child() {
        let topic = topic(2);
        let refused = |topic: &Topic, parent, at| topic.split_point(parent, at).unwrap_err().reason;
        assert_eq!(refused(&topic, 1, Some(1 << 31)), Reason::InvalidRequest);
        assert_eq!(refused(&topic, 0, Some(1 << 31)), Reason::InvalidRequest);
        assert_eq!(refused(&topic, 2, None), Reason::SegmentNotFound);
        assert_eq!(topic.split_point(1, Some(u32::MAX)).ok(), Some(u32::MAX));
        assert_eq!(
            refused(&topic.with_split(u32::MAX, Offset(0)), 2, None),
            Reason::InvalidRequest
        );
    }

    #[test]
    fn growth_by_a_modulo_partitioner_keeps_parents_and_cuts() {
        let mut topic = halved(topic(2), 0);
        let split = topic.split_of(2);
        topic.partitioner = Partitioner::Kafka;
        topic.grow(5).expect("grown");
        assert!(topic.segments.iter().map(|range| range.segment).eq(0..5));
        assert!(split.is_some() && topic.split_of(2) == split);
        assert_eq!(topic.segments_without_splits(), 2, "dead letters stay where they are");
        assert_eq!(topic.split_point(0, None).unwrap_err().reason, Reason::InvalidRequest);
    }
}
