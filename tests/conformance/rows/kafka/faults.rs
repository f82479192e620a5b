//! Kafka clients go on through kills and moves of their brokers.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use geminga_proto::admin::v1::KafkaGroup;
use serde_json::json;

use super::{groups::stable, read};
use crate::{
    harness::{eventually, eventually_ok},
    kafka::{EARLIEST, Joining, Kafka, LATEST, key},
    message::{Message, Stored},
    world::{Shape, World},
};

const PARTITIONS: u32 = 4;
/// The groups, each of two members; and whether they use KIP-848.
const GROUPS: [(&str, bool); 2] = [("classic", false), ("next", true)];
/// A group without members, whose offsets must stay exactly as they are.
const PARKED: &str = "parked";

/// Partition and offset.
type Place = (u32, i64);

fn members(group: &str) -> [String; 2] {
    ["a", "b"].map(|member| format!("{group}-{member}"))
}

/// One producer and the groups, with what they have seen.
struct Story {
    kafka: Kafka,
    acknowledged: Vec<Stored>,
    read: BTreeMap<&'static str, BTreeMap<Place, Message>>,
    /// By partition: what both groups had committed before the present harm.
    floors: Vec<i64>,
}

impl Story {
    async fn begin(world: &World) -> Self {
        let mut kafka = Kafka::with_topic(world, "kafka-faults", PARTITIONS, &[]).await;
        for (group, kip848) in GROUPS {
            for member in members(group) {
                kafka.join(&member, group, Joining { kip848, commits: true }).await;
            }
        }
        let floors = vec![0; PARTITIONS as usize];
        let mut story = Self { kafka, acknowledged: Vec::new(), read: BTreeMap::new(), floors };
        story.through("no harm", async {}).await;
        story
    }

    /// The producer sends before, during and after the harm.
    async fn through<T>(&mut self, what: &str, harm: impl Future<Output = T>) -> T {
        self.flow().await;
        let result = harm.await;
        self.rest(what).await;
        result
    }

    async fn flow(&mut self) {
        self.kafka.order::<()>("flow", json!({})).await;
        self.flows().await;
    }

    /// Waits until a batch is stored whose answer the producer lacks: it will send that again.
    async fn lacks_an_answer(&mut self, world: &World) {
        let (client, topic) = (world.client().await, self.kafka.native_topic());
        eventually("more is stored than acknowledged", async || {
            let mut stored = 0;
            for partition in 0..PARTITIONS {
                stored += client.state(&topic, partition).await.next_offset;
            }
            (stored > self.kafka.order::<u64>("acknowledged", json!({})).await).then_some(())
        })
        .await;
    }

    /// After a harm all goes on; then the producer pauses, and the groups come to the end of the log.
    async fn rest(&mut self, what: &str) {
        self.share(what).await;
        self.flows().await;
        self.acknowledged = self.kafka.order("pause", json!({})).await;
        let mut ends = Vec::new();
        for partition in 0..PARTITIONS {
            let end = self.kafka.offset_at(partition, LATEST).await;
            for (group, _) in GROUPS {
                eventually_ok(async || {
                    let (offset, _) = self.kafka.committed(group, partition).await;
                    (offset == end).then_some(()).ok_or_else(|| {
                        format!("{what}: {group} is at {offset} of {end} in {partition}")
                    })
                })
                .await;
            }
            let floor = self.floors[partition as usize];
            if floor > 0 {
                let kept = self.kafka.committed(PARKED, partition).await;
                assert_eq!(kept, (floor - 1, format!("below {floor}")), "{what}");
            }
            assert_eq!(
                self.kafka.try_commit(PARKED, partition, end - 1, &format!("below {end}")).await,
                0
            );
            ends.push(end);
        }
        self.share(what).await;
        self.floors = ends;
    }

    /// Waits for further acknowledgements, of every key.
    async fn flows(&mut self) {
        let before: usize = self.kafka.order("acknowledged", json!({})).await;
        eventually("records are acknowledged", async || {
            (self.kafka.order::<usize>("acknowledged", json!({})).await >= before + 50)
                .then_some(())
        })
        .await;
    }

    /// Waits until the members of each group have two partitions each, and notes what they have read.
    async fn share(&mut self, what: &str) {
        for (group, _) in GROUPS {
            let mut errors = BTreeSet::new();
            eventually_ok(async || {
                let mut shares = Vec::new();
                for member in members(group) {
                    let seen = self.kafka.seen(&member).await;
                    for Stored { partition, offset, message, .. } in seen.records {
                        let floor = self.floors[partition as usize];
                        assert!(offset >= floor, "{what}: {member} reads {offset} of {partition}, where {floor} was committed");
                        self.read.entry(group).or_default().insert((partition, offset), message);
                    }
                    errors.extend(seen.errors);
                    shares.push(seen.partitions);
                }
                let are_shared = shares.iter().all(|share| share.len() == 2)
                    && BTreeSet::from_iter(shares.concat()).len() == PARTITIONS as usize;
                are_shared.then_some(()).ok_or_else(|| format!("{what}: {group} has {shares:?}, with {errors:?}"))
            })
            .await;
        }
    }

    /// Generation, members and assignments of both groups.
    async fn groups(&self, world: &World) -> Vec<KafkaGroup> {
        let (topic, mut groups) = (self.kafka.native_topic(), Vec::new());
        for (group, _) in GROUPS {
            groups.push(stable(world, &topic, group, 2).await);
        }
        groups
    }

    /// The log has what was acknowledged, once and in order, and nothing else; every reader has seen that log.
    async fn judge(mut self, world: &World) {
        let (client, topic) = (world.client().await, self.kafka.native_topic());
        let mut log = BTreeMap::new();
        for partition in 0..PARTITIONS {
            // A partition's records are acknowledged in the order in which they were sent.
            let sent =
                Vec::from_iter(self.acknowledged.iter().filter(|it| it.partition == partition));
            let (native, fetched) = (
                read(&client, &topic, partition).await,
                self.kafka.read(partition, EARLIEST).await,
            );
            assert_eq!(
                (native.len(), fetched.len()),
                (sent.len(), sent.len()),
                "each once in {partition}"
            );
            for (offset, ((sent, native), fetched)) in
                (0..).zip(sent.into_iter().zip(native).zip(fetched))
            {
                assert_eq!(
                    (fetched.offset, &fetched.message),
                    (offset, &sent.message),
                    "in {partition}"
                );
                assert_eq!(
                    Message::of_record(&native.record),
                    sent.message,
                    "{offset} of {partition}"
                );
                assert_eq!(sent.offset, offset, "the receipt of {sent:?}");
                log.insert((partition, offset), fetched.message);
            }
        }
        for (group, kip848) in GROUPS {
            let missed =
                log.iter().find(|(place, message)| self.read[group].get(place) != Some(message));
            assert_eq!(missed, None, "by {group}");
            // The library would fall back to the classic protocol without a word.
            let describe = if kip848 { key::CONSUMER_GROUP_DESCRIBE } else { key::DESCRIBE_GROUPS };
            eventually_ok(async || {
                let (_, answered) =
                    self.kafka.try_request(describe, json!({"Groups": [group]})).await;
                let has_both = answered["Groups"][0]["Members"]
                    .as_array()
                    .is_some_and(|members| members.len() == 2);
                has_both
                    .then_some(())
                    .ok_or_else(|| format!("two members by their protocol: {answered}"))
            })
            .await;
        }
    }
}

pub(crate) async fn nothing_is_lost(world: Arc<World>) {
    let mut story = Story::begin(&world).await;
    let (topic, groups) = (story.kafka.native_topic(), story.groups(&world).await);
    story.flow().await;
    if world.lose_answers(true).await {
        story.lacks_an_answer(&world).await;
    }
    world.kill_owner(&topic).await;
    world.lose_answers(false).await;
    story.rest("kill -9 of an owner").await;
    if world.shape() == Shape::Standalone {
        story.through("a clean restart", world.move_owner(&topic)).await;
    } else {
        // Behind one address nobody sees who coordinates, so one broker gets everything before it is killed.
        let empty = story.through("a move of an owner", world.empty_owner(&topic)).await;
        story.through("kill -9 of owner and coordinator", world.kill_all_but(&empty, &topic)).await;
        story.through("a move of owner and coordinator", world.empty(&empty)).await;
    }
    assert_eq!(story.groups(&world).await, groups, "no group has rebalanced");
    story.judge(&world).await;
}
