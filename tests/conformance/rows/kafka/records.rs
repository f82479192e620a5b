//! One copy of the data: clients of each protocol read what those of the other wrote.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{SystemTime, UNIX_EPOCH},
};

use geminga_proto::v1::{OpenConsume, ReadFrom, read_from};

use super::{Way, numbered, read};
use crate::{
    client::Outgoing,
    consumer::open,
    harness::eventually,
    kafka::{EARLIEST, Kafka},
    message::Message,
    rows::{HOUR_MS, dead_letter::dead_letters, key_shared, shared},
    world::World,
};

const CODECS: [&str; 5] = ["none", "gzip", "snappy", "lz4", "zstd"];

/// Messages with every feature that could be lost in a conversion between the protocols.
fn awkward(mark: &str) -> Vec<Message> {
    let messages = [
        // A client sends a batch as it is unless compression makes it smaller.
        Message::new("plain", mark.repeat(200)).header("colour", "πράσινο"),
        Message { key: None, ..Message::new("", "no key") },
        Message::new("", "an empty key"),
        Message { value: None, ..Message::new("null", "") },
        Message::new("empty", ""),
        Message::new([0xff, 0], [0xfe, 0, 0x80]),
        Message::new("repeated", "v")
            .header("hop", "2")
            .header("hop", "1")
            .header("hop", "2")
            .header("none", ""),
        Message::new("binary", "v").header("raw", [0xff, 0]).header("raw", "a text behind bytes"),
    ];
    // Times go back and forth: Kafka stores their distances from the first.
    let times = [5, 1, 900_000, 0, 5, 7, 6, 3].map(|ms| Some(1_700_000_000_000 + ms));
    messages
        .into_iter()
        .zip(times)
        .map(|(message, time_ms)| Message { time_ms, ..message })
        .collect()
}

pub(crate) async fn natives_read_kafka(world: Arc<World>) {
    let mut kafka = Kafka::with_topic(&world, "from-kafka", 1, &[]).await;
    let topic = kafka.native_topic();
    for codec in CODECS {
        kafka.produce(codec, &awkward(codec)).await;
    }
    let sent = CODECS.map(awkward).concat();
    let fetched = kafka.read(0, EARLIEST).await;
    assert_eq!(Vec::from_iter(fetched.iter().map(|it| it.message.clone())), sent, "by Kafka");
    let codecs = fetched.iter().step_by(sent.len() / CODECS.len()).map(|it| it.codec.as_str());
    assert_eq!(Vec::from_iter(codecs), CODECS, "batches are fetched as they came");

    let client = world.client().await;
    client.subscription(&topic, "work", shared()).await;
    let mut got = client.consume(open(&topic, "work", "a"), 100).await.take(sent.len()).await;
    got.sort_by_key(|got| got.offset);
    assert_eq!(
        Vec::from_iter(got.iter().map(|got| Message::of_record(&got.record))),
        sent,
        "by gRPC"
    );

    let mut peeked = Vec::new();
    eventually("REST shows them all", async || {
        let path = format!(
            "/v1/topics/{topic}/messages?segment=0&offset={}&messages_max=100",
            peeked.len()
        );
        let page = world.get_as(&path, "application/json").await.body;
        peeked.extend(page["messages"].as_array()?.iter().map(Message::of_json));
        (peeked.len() >= sent.len()).then_some(())
    })
    .await;
    assert_eq!(peeked, sent, "by REST");

    let printed = world
        .cli(&["consume", &topic, "--reader", "--from", "earliest", "--exit-when-empty"], "")
        .await;
    assert_eq!(Vec::from_iter(printed.iter().map(Message::of_json)), sent, "by the CLI");
}

pub(crate) async fn kafka_reads_natives(world: Arc<World>) {
    let mut kafka = Kafka::start(&world.kafka_seeds, "to-kafka");
    let topic = kafka.native_topic();
    let client = world.client().await;
    client.topic(&topic, 1).await;
    let mut sent = Vec::new();
    for way in [Way::Grpc, Way::Rest, Way::Cli("none"), Way::Cli("lz4"), Way::Cli("zstd")] {
        let messages = awkward(&format!("{way:?}"));
        way.publish(&world, &topic, &messages).await;
        sent.extend(messages);
    }
    client.publish(&topic, 0, &[Outgoing::new("without a time")]).await;
    let published = read(&client, &topic, 0).await.pop().expect("the last").publish_time_ms;
    sent.push(Message {
        key: None,
        time_ms: Some(published),
        ..Message::new("", "without a time")
    });
    // From the beginning, and from the middle of a batch.
    for from in [0, 3] {
        let fetched = kafka.read(0, from as i64).await;
        assert!(
            fetched.iter().map(|it| it.offset).eq(from as i64..sent.len() as i64),
            "{fetched:?}"
        );
        assert_eq!(Vec::from_iter(fetched.into_iter().map(|it| it.message.sorted())), sent[from..]);
    }
}

pub(crate) async fn key_shared_sees_the_keys(world: Arc<World>) {
    const KEYS: usize = 64;
    let mut kafka = Kafka::with_topic(&world, "kafka-key-shared", 1, &[]).await;
    let topic = kafka.native_topic();
    let client = world.client().await;
    client.subscription(&topic, "keys", key_shared()).await;
    // Nothing is settled, so no key may change hands. The first message of each is native.
    let mut a = client.consume(open(&topic, "keys", "a"), KEYS as u64 / 2).await;
    let firsts =
        Vec::from_iter((0..KEYS / 2).map(|key| Outgoing::new("native").key(format!("k-{key}"))));
    client.publish(&topic, 0, &firsts).await;
    let mut all = Vec::from_iter(a.take(firsts.len()).await.into_iter().map(|got| ("a", got)));
    let mut b = client.consume(open(&topic, "keys", "b"), 1_000).await;
    let batch =
        Vec::from_iter((0..3 * KEYS).map(|n| Message::new(format!("k-{}", n % KEYS), "kafka")));
    kafka.produce("zstd", &batch).await;
    all.push(("b", b.next().await));
    a.grant(1_000).await;
    // Later messages of a held key may wait; those of the other keys all come.
    let is_free = |offset: u64| {
        (offset as usize).checked_sub(firsts.len()).is_some_and(|n| n % KEYS >= KEYS / 2)
    };
    while all.iter().filter(|(_, got)| is_free(got.offset)).count() < 3 * KEYS / 2 {
        all.push(tokio::select! {
            got = a.next() => ("a", got),
            got = b.next() => ("b", got),
        });
    }
    let mut latest = BTreeMap::new();
    for (consumer, got) in all {
        if let Some((holder, offset)) = latest.insert(got.key.clone(), (consumer, got.offset)) {
            assert!(
                holder == consumer && offset < got.offset,
                "{holder} has {offset}, and {consumer} gets {got:?}"
            );
        }
    }
}

pub(crate) async fn dead_letters_are_whole(world: Arc<World>) {
    let mut kafka = Kafka::with_topic(&world, "kafka-rejected", 1, &[]).await;
    let topic = kafka.native_topic();
    let client = world.client().await;
    client.subscription(&topic, "work", shared()).await;
    let sent = awkward("dead");
    kafka.produce("snappy", &sent).await;
    let mut a = client.consume(open(&topic, "work", "a"), 100).await;
    let got = a.take(sent.len()).await;
    let mut dead = None;
    for got in &got {
        if got.offset % 4 == 0 {
            a.accept(got).await;
            continue;
        }
        a.reject(got, "no such customer").await;
        if dead.is_none() {
            dead = Some(dead_letters(&client, &format!("{topic}~work~dlq")).await);
        }
        let letter = dead.as_mut().expect("it was opened").next().await;
        assert_eq!(letter.headers["geminga-origin-offset"], got.offset.to_string());
        let mut copy = Message::of_record(&letter.record);
        copy.headers.retain(|header| !header.name.starts_with("geminga-"));
        assert_eq!(copy, sent[got.offset as usize]);
    }
}

fn now_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970").as_millis() as u64
}

pub(crate) async fn seek_by_time(world: Arc<World>) {
    let mut kafka = Kafka::with_topic(&world, "kafka-times", 1, &[]).await;
    let topic = kafka.native_topic();
    let client = world.client().await;
    let mut marks = Vec::new();
    for round in 0..4 {
        // Later than all that is stored, by the clocks of producers and brokers, which are one here.
        let time_ms = now_ms() + 1;
        eventually("the clock goes on", async || (now_ms() >= time_ms).then_some(())).await;
        marks.push((time_ms, round * 5));
        if round % 2 == 0 {
            kafka.produce("gzip", &numbered(5)).await;
        } else {
            Way::Grpc.publish(&world, &topic, &numbered(5)).await;
        }
    }
    for (time_ms, offset) in marks {
        assert_eq!(kafka.offset_at(0, time_ms as i64).await, offset, "by Kafka");
        let from = ReadFrom { from: Some(read_from::From::TimeMs(time_ms)) };
        let reader = OpenConsume { reader: Some(from), ..open(&topic, "", "") };
        assert_eq!(client.consume(reader, 1).await.next().await.offset as i64, offset, "natively");
    }
    assert_eq!(kafka.offset_at(0, (now_ms() + HOUR_MS) as i64).await, -1, "nothing is so late");
}
