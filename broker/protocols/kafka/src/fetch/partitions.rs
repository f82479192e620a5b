//! Pure: the partitions that a connection fetches, and those that a Fetch must look at. A partition is idle while the client is at
//! the end that was last reported to it, and nothing has woken it.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use geminga_kafka_protocol::{
    Code,
    messages::{FetchRequest, FetchedPartition},
};

use super::READ_UNCOMMITTED;

/// The memory of a partition with its wait, and of a topic without its name.
const ITEM_BYTES: usize = 1_024;
/// A list of answered partitions with space for at most this many is used again.
const ANSWERED_KEPT: usize = 256;

/// A topic, as the client names it, and a partition.
pub(super) type Key = (Arc<str>, i32);

#[derive(Debug, Default)]
pub(super) struct Partition {
    pub(super) offset: i64,
    pub(super) bytes_max: i32,
    /// Lower ones are read first.
    pub(super) turn: u64,
    /// The average size of the messages that were last relayed; 0 if there were none.
    pub(super) message_bytes: u64,
    /// The log start, the last stable offset and the high watermark in its last answer, unless that sent the client elsewhere or failed.
    reported: Option<[i64; 3]>,
}

#[derive(Debug, Default)]
struct TopicPartitions {
    revision: Option<i64>,
    partitions: BTreeMap<i32, Partition>,
}

#[derive(Debug, Default)]
pub(super) struct Partitions {
    topics: BTreeMap<Arc<str>, TopicPartitions>,
    due: BTreeMap<Arc<str>, BTreeSet<i32>>,
    /// Those of the last Fetch. The next request shows whether the client has taken their records.
    answered: Vec<Key>,
    isolation_level: i8,
    last_turn: u64,
    bytes: usize,
}

impl Partitions {
    /// Applies a request, and returns the partitions that it removes. A full one replaces all, and sets their order.
    pub(super) fn update(&mut self, request: &FetchRequest, is_full: bool) -> Vec<Key> {
        let (mut changed, turn_before) = (std::mem::take(&mut self.answered), self.last_turn);
        for named in request.topics.iter().filter(|named| !named.partitions.is_empty()) {
            let known =
                self.topics.get_key_value(named.topic.as_str()).map(|(name, _)| Arc::clone(name));
            let name = known.unwrap_or_else(|| {
                self.bytes += ITEM_BYTES + named.topic.len();
                Arc::from(named.topic.as_str())
            });
            let topic = self.topics.entry(Arc::clone(&name)).or_default();
            for wanted in &named.partitions {
                let partition = topic.partitions.entry(wanted.partition).or_default();
                let is_new = partition.turn == 0;
                if is_new || is_full {
                    self.last_turn += 1;
                    partition.turn = self.last_turn;
                }
                if is_new || partition.offset != wanted.fetch_offset {
                    changed.push((Arc::clone(&name), wanted.partition));
                }
                self.bytes += usize::from(is_new) * ITEM_BYTES;
                (partition.offset, partition.bytes_max) =
                    (wanted.fetch_offset, wanted.partition_max_bytes);
            }
        }
        let mut removed: Vec<Key> = Vec::new();
        if is_full {
            for (name, topic) in &self.topics {
                let unnamed = topic.partitions.iter().filter(|(_, it)| it.turn <= turn_before);
                removed.extend(unnamed.map(|(index, _)| (Arc::clone(name), *index)));
                // Its answer has the offsets of idle partitions too, which only a client with the grant may see.
                self.due.entry(Arc::clone(name)).or_default();
            }
        } else {
            for forgotten in &request.forgotten_topics_data {
                let name: Arc<str> = Arc::from(forgotten.topic.as_str());
                removed
                    .extend(forgotten.partitions.iter().map(|index| (Arc::clone(&name), *index)));
            }
        }
        removed.iter().for_each(|key| self.remove(key));
        if std::mem::replace(&mut self.isolation_level, request.isolation_level)
            != request.isolation_level
        {
            self.wake_all();
        }
        for key in changed.drain(..) {
            if !self.is_at_end(&key) {
                self.wake(key);
            }
        }
        if changed.capacity() <= ANSWERED_KEPT {
            self.answered = changed;
        }
        removed
    }

    fn remove(&mut self, (name, index): &Key) {
        let Some(topic) = self.topics.get_mut(name) else { return };
        self.bytes -= topic.partitions.remove(index).map_or(0, |_| ITEM_BYTES);
        if topic.partitions.is_empty() {
            self.bytes -= ITEM_BYTES + name.len();
            self.topics.remove(name);
            self.due.remove(name);
        } else if let Some(due) = self.due.get_mut(name) {
            due.remove(index);
        }
    }

    fn is_at_end(&self, key: &Key) -> bool {
        let Some(&Partition { offset, reported: Some([_, stable, end]), .. }) = self.get(key)
        else {
            return false;
        };
        let first = if self.isolation_level == READ_UNCOMMITTED { end } else { stable };
        (first..=end).contains(&offset)
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn topic_count(&self) -> usize {
        self.topics.len()
    }

    pub(super) fn get(&self, (name, index): &Key) -> Option<&Partition> {
        self.topics.get(name)?.partitions.get(index)
    }

    pub(super) fn get_mut(&mut self, (name, index): &Key) -> Option<&mut Partition> {
        self.topics.get_mut(name)?.partitions.get_mut(index)
    }

    pub(super) fn wake(&mut self, key: Key) {
        if self.get(&key).is_some() {
            self.due.entry(key.0).or_default().insert(key.1);
        }
    }

    pub(super) fn wake_all(&mut self) {
        for (name, topic) in &self.topics {
            self.due.insert(Arc::clone(name), topic.partitions.keys().copied().collect());
        }
    }

    /// The partitions to look at, by topic. A topic without any must still be checked.
    pub(super) fn take_due(&mut self) -> BTreeMap<Arc<str>, BTreeSet<i32>> {
        std::mem::take(&mut self.due)
    }

    pub(super) fn highest(&self, name: &str) -> i32 {
        self.topics
            .get(name)
            .and_then(|topic| topic.partitions.keys().next_back().copied())
            .unwrap_or(0)
    }

    /// Adds all partitions of a topic to `due` if its record has changed, or the client cannot read it (none).
    pub(super) fn note_revision(
        &mut self,
        name: &str,
        revision: Option<i64>,
        due: &mut BTreeSet<i32>,
    ) {
        if let Some(topic) = self.topics.get_mut(name)
            && (std::mem::replace(&mut topic.revision, revision) != revision || revision.is_none())
        {
            due.extend(topic.partitions.keys().copied());
        }
    }

    /// Notes the answer for a partition that was due. True if an incremental response must have it.
    pub(super) fn note_answer(&mut self, key: &Key, answer: &FetchedPartition) -> bool {
        self.answered.push(key.clone());
        self.last_turn += 1;
        let (last_turn, has_records) = (self.last_turn, !answer.records.0.is_empty());
        let Some(partition) = self.get_mut(key) else { return false };
        if has_records {
            partition.turn = last_turn;
        }
        let is_served = answer.error_code == Code::NONE && answer.preferred_read_replica < 0;
        let reported = is_served.then_some([
            answer.log_start_offset,
            answer.last_stable_offset,
            answer.high_watermark,
        ]);
        std::mem::replace(&mut partition.reported, reported) != reported
            || !is_served
            || has_records
    }

    pub(super) fn idle_answer(&self, key: &Key) -> FetchedPartition {
        let [log_start_offset, last_stable_offset, high_watermark] =
            self.get(key).and_then(|it| it.reported).unwrap_or([-1; 3]);
        FetchedPartition {
            partition_index: key.1,
            log_start_offset,
            last_stable_offset,
            high_watermark,
            ..FetchedPartition::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use geminga_kafka_protocol::messages::{FetchPartition, FetchTopic, ForgottenTopic};
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn exactly_the_new_partitions_and_those_with_news_are_due(
            steps in prop::collection::vec(
                (any::<bool>(), prop::collection::btree_map(0..6i32, 0..3i64, 0..6), 0..12i32, 0..24i32),
                1..30,
            ),
        ) {
            let (mut all, name) = (Partitions::default(), Arc::<str>::from("t"));
            let (mut offsets, mut ends) = (BTreeMap::<i32, i64>::new(), [0i64; 24]);
            for (is_full, named, forgotten, grown) in steps {
                ends[grown as usize] += 1;
                all.wake((Arc::clone(&name), grown));
                let before = offsets.clone();
                offsets.extend(named.clone());
                offsets.retain(|index, _| if is_full { named.contains_key(index) } else { *index != forgotten });
                let partitions = named.into_iter().map(|(partition, fetch_offset)| {
                    FetchPartition { partition, fetch_offset, ..FetchPartition::default() }
                });
                let request = FetchRequest {
                    topics: vec![FetchTopic { topic: "t".into(), partitions: partitions.collect() }],
                    forgotten_topics_data: vec![ForgottenTopic { topic: "t".into(), partitions: vec![forgotten] }],
                    ..FetchRequest::default()
                };
                all.update(&request, is_full);
                let due = all.take_due().remove(&name).unwrap_or_default();
                let has_news = |index: &i32| *index == grown || !before.contains_key(index) || offsets[index] != ends[*index as usize];
                let expected: BTreeSet<i32> = offsets.keys().copied().filter(has_news).collect();
                prop_assert_eq!(&due, &expected);
                prop_assert_eq!(all.bytes(), offsets.len() * ITEM_BYTES + all.topic_count() * (ITEM_BYTES + 1));
                for index in due {
                    let answer = FetchedPartition { high_watermark: ends[index as usize], ..FetchedPartition::default() };
                    all.note_answer(&(Arc::clone(&name), index), &answer);
                }
            }
        }
    }
}
