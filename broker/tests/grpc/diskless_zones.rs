//! Clients of a diskless topic are sent to brokers of their zone, which serve them whoever owns the segment.

use std::{collections::BTreeSet, time::Duration};

use geminga_broker::config::{ListenerConfig, PULSAR};
use geminga_kafka_protocol::{Code, messages::*};
use geminga_proto::{
    reason::Reason,
    v1::{OpenConsume, OpenPublish, Route, WatchReply, WatchRequest, consume_reply, publish_reply},
};
use geminga_pulsar::codec::{Kind, pb};
use tokio::time::timeout;
use tonic::Streaming;

use crate::{
    diskless::{ZONES, Zoned, set_diskless},
    harness::{Client, Settings, TIMEOUT, open_consume, refused},
    kafka,
    pulsar::client as pulsar,
};

const NAMESPACE: &str = "public/default";
const TOPIC: &str = "public/default/t";

/// Brokers with all listeners, and an ordinary topic of which each owns a part.
async fn start(brokers: usize, change: impl Fn(&mut Settings)) -> Zoned {
    let zoned = Zoned::start(brokers, |settings| {
        kafka::listens(&mut settings.broker);
        settings.broker.set_listener(ListenerConfig::new(PULSAR, ([127, 0, 0, 1], 0).into()));
        change(settings);
    })
    .await;
    zoned.client(0).await.topic(TOPIC, 64).await;
    zoned
}

/// Sets the policy of three brokers' namespace, and waits until each follows it.
async fn flip(zoned: &Zoned, is_on: bool) {
    set_diskless(&zoned.client(0).await, NAMESPACE, is_on).await;
    for number in 0..3 {
        let named = if is_on { addresses(zoned, &[number]) } else { addresses(zoned, &[0, 1, 2]) };
        until_named(&mut watch(&zoned.client(number).await, "").await, &named).await;
    }
}

fn addresses(zoned: &Zoned, brokers: &[usize]) -> BTreeSet<String> {
    brokers.iter().map(|number| zoned.broker(*number).address().to_string()).collect()
}

fn watch_request(zone: &str) -> WatchRequest {
    WatchRequest { topic: TOPIC.into(), zone: zone.into(), ..WatchRequest::default() }
}

async fn watch(client: &Client, zone: &str) -> Streaming<WatchReply> {
    client.discovery().watch(watch_request(zone)).await.expect("it exists").into_inner()
}

/// Waits for a reply that names exactly these brokers.
async fn until_named(replies: &mut Streaming<WatchReply>, brokers: &BTreeSet<String>) {
    loop {
        let reply = timeout(TIMEOUT, replies.message()).await.expect("the brokers are named");
        let owners = reply.expect("no refusal").expect("a layout").owners;
        if owners.into_iter().map(|owner| owner.address).collect::<BTreeSet<_>>() == *brokers {
            return;
        }
    }
}

async fn segment_of(zoned: &Zoned, broker: &str) -> u32 {
    let placed = zoned.client(0).await.placed(TOPIC).await;
    placed.iter().position(|id| id == broker).expect("it has a share") as u32
}

#[tokio::test]
async fn a_watch_names_the_brokers_of_its_zone_while_the_topic_is_diskless() {
    let zoned = start(3, |_| {}).await;
    let (client, all) = (zoned.client(0).await, addresses(&zoned, &[0, 1, 2]));
    let (mut named, mut unnamed) = (watch(&client, "b").await, watch(&client, "").await);
    until_named(&mut named, &all).await;
    for scope in [NAMESPACE, TOPIC] {
        set_diskless(&client, scope, true).await;
        until_named(&mut named, &addresses(&zoned, &[1])).await;
        until_named(&mut unnamed, &addresses(&zoned, &[0])).await;
        until_named(&mut watch(&client, "without-brokers").await, &all).await;
        set_diskless(&client, scope, false).await;
        until_named(&mut named, &all).await;
    }
    let too_long = client.discovery().watch(watch_request(&"z".repeat(256))).await;
    assert_eq!(refused(too_long), Reason::InvalidRequest);
}

#[tokio::test]
async fn clients_use_the_other_zones_only_when_theirs_has_lost_its_last_broker() {
    let mut zoned = start(5, |_| {}).await;
    let client = zoned.client(0).await;
    set_diskless(&client, NAMESPACE, true).await;
    let mut replies = watch(&client, "b").await;
    until_named(&mut replies, &addresses(&zoned, &[1, 4])).await;
    let (last, owners) = (addresses(&zoned, &[1]), addresses(&zoned, &[0, 2, 3]));
    for (stopped, named) in [(4, last), (1, owners)] {
        let (broker, _segments) = zoned.others.remove(stopped - 1);
        broker.shutdown(TIMEOUT).await;
        until_named(&mut replies, &named).await;
    }
}

#[tokio::test]
async fn a_stream_that_leaves_the_route_to_the_broker_is_relayed_only_for_a_diskless_topic() {
    let zoned = start(3, |_| {}).await;
    let (client, segment) = (zoned.client(0).await, segment_of(&zoned, "broker-1").await);
    let open = |route: Route| OpenPublish {
        topic: TOPIC.into(),
        segment,
        route: route.into(),
        ..OpenPublish::default()
    };
    assert_eq!(refused(client.open_producer(open(Route::Auto)).await), Reason::NotOwner);
    flip(&zoned, true).await;
    assert_eq!(refused(client.open_producer(open(Route::Direct)).await), Reason::NotOwner);
    let mut producer = client.open_producer(open(Route::Auto)).await.expect("relayed");
    producer.publish(1, "a").await;
    let consume = OpenConsume { segment, route: Route::Auto.into(), ..open_consume(TOPIC, "s") };
    let mut consumer = client.open_consumer(consume).await.expect("relayed");
    consumer.credit(10, 1 << 20).await;
    assert_eq!(consumer.delivery().await, [0]);
    flip(&zoned, false).await;
    producer.publish(1, "b").await;
    assert_eq!(consumer.delivery().await, [1], "open streams go on");
    assert_eq!(refused(client.open_producer(open(Route::Auto)).await), Reason::NotOwner);
}

#[tokio::test]
async fn an_old_stream_of_a_diskless_topic_is_not_sent_to_the_owner() {
    let zoned = start(3, |it| it.broker.limits.stream_age_max = Duration::from_secs(1)).await;
    flip(&zoned, true).await;
    let (client, segment) = (zoned.client(0).await, segment_of(&zoned, "broker-1").await);
    let publish = OpenPublish { topic: TOPIC.into(), segment, ..OpenPublish::default() };
    let mut producer = client.open_producer(publish).await.expect("relayed");
    let consume = OpenConsume { segment, route: Route::Auto.into(), ..open_consume(TOPIC, "s") };
    let mut consumer = client.open_consumer(consume).await.expect("relayed");
    match (producer.raw.reply().await, consumer.reply().await) {
        (
            Ok(Some(publish_reply::Reply::GoAway(first))),
            Ok(Some(consume_reply::Reply::GoAway(second))),
        ) => assert_eq!((first.owner, second.owner), (None, None)),
        other => panic!("both are asked to leave: {other:?}"),
    }
}

async fn metadata(wire: &mut kafka::Wire, client_id: &str) -> MetadataResponse {
    let topics = Some(vec![MetadataTopic { name: Some("t".into()), topic_id: 0 }]);
    wire.ask_as(client_id, MetadataRequest { topics, ..Default::default() }).await
}

fn rack_of(found: &MetadataResponse, id: i32) -> String {
    let node = found.brokers.iter().find(|node| node.node_id == id).expect("it is listed");
    node.rack.clone().expect("it has a zone")
}

/// The zones of the topic's leaders, in their order.
async fn leaders(wire: &mut kafka::Wire, client_id: &str) -> Vec<String> {
    let found = metadata(wire, client_id).await;
    let zones = found.topics[0].partitions.iter().map(|one| {
        assert_eq!(one.leader_epoch, -1, "a client would refuse another broker's answer");
        assert_eq!(one.replica_nodes.iter().collect::<BTreeSet<_>>().len(), ZONES.len());
        rack_of(&found, one.leader_id)
    });
    zones.collect::<BTreeSet<_>>().into_iter().collect()
}

#[tokio::test]
async fn all_brokers_name_the_same_leaders_to_a_kafka_client_whether_or_not_it_names_its_zone() {
    let zoned = start(3, |_| {}).await;
    assert_eq!(leaders(&mut kafka::Wire::to(zoned.broker(0)).await, "app,zone=b").await, ZONES);
    flip(&zoned, true).await;
    for number in 0..ZONES.len() {
        let mut wire = kafka::Wire::to(zoned.broker(number)).await;
        assert_eq!(leaders(&mut wire, "app,zone=b").await, ["b"]);
        assert_eq!(leaders(&mut wire, "app").await, ZONES);
        assert_eq!(leaders(&mut wire, "app,zone=without-brokers").await, ZONES);
    }
}

#[tokio::test]
async fn a_kafka_client_is_served_by_any_broker_until_the_policy_is_turned_off() {
    let zoned = start(3, |_| {}).await;
    flip(&zoned, true).await;
    let index = segment_of(&zoned, "broker-1").await.cast_signed();
    let mut wire = kafka::Wire::to(zoned.broker(0)).await;
    assert_eq!(wire.produce("t", index, kafka::plain(&["a"])).await, (Code::NONE, 0));
    assert_eq!(kafka::values(&wire.fetch("t", index, 0).await), [(0, "a".to_owned())]);
    let latest =
        ListOffsetsPartition { partition_index: index, timestamp: -1, ..Default::default() };
    let topics = vec![ListOffsetsTopic { name: "t".into(), partitions: vec![latest] }];
    let listed = wire.ask(ListOffsetsRequest { replica_id: -1, isolation_level: 0, topics }).await;
    assert_eq!(listed.topics[0].partitions[0].offset, 1);
    flip(&zoned, false).await;
    let (code, _) = wire.produce("t", index, kafka::plain(&["b"])).await;
    assert_eq!(code, Code::NOT_LEADER_OR_FOLLOWER);
    assert_eq!(leaders(&mut wire, "app").await, ZONES);
}

#[tokio::test]
async fn a_kafka_consumer_is_sent_from_the_owner_to_a_broker_of_its_rack_which_serves_it() {
    let zoned = start(3, |_| {}).await;
    flip(&zoned, true).await;
    let index = segment_of(&zoned, "broker-1").await.cast_signed();
    let mut owner = kafka::Wire::to(zoned.broker(1)).await;
    owner.produce("t", index, kafka::plain(&["a"])).await;
    let found = metadata(&mut owner, "app").await;
    let request = || FetchRequest { rack_id: "c".into(), ..kafka::fetch("t", &[(index, 0)], 0) };
    let first = owner.ask(request()).await.responses.remove(0).partitions.remove(0);
    assert_eq!(rack_of(&found, first.preferred_read_replica), "c");
    let mut near = kafka::Wire::to(zoned.broker(2)).await;
    let second = near.ask(request()).await.responses.remove(0).partitions.remove(0);
    assert_eq!(kafka::values(&second), [(0, "a".to_owned())]);
}

async fn look_up(wire: &mut pulsar::Wire, topic: &str, listener: &str) -> String {
    let (topic, listener_name) = (topic.to_owned(), Some(listener.to_owned()));
    let request = pb::Lookup { topic, listener_name, request_id: 0 };
    let answer = wire.ask::<pb::LookupResponse>(Kind::Lookup, &request, Kind::LookupResponse);
    answer.await.expect("a response").url.expect("an address")
}

#[tokio::test]
async fn a_pulsar_lookup_names_a_broker_in_the_zone_of_its_listener_name_which_relays() {
    let zoned = start(3, |_| {}).await;
    let topic = format!("{TOPIC}-partition-{}", segment_of(&zoned, "broker-1").await);
    let mut urls = Vec::new();
    for number in 0..3 {
        let wire = pulsar::Wire::to(zoned.broker(number)).await;
        urls.push(format!("pulsar://{}", wire.socket.peer_addr().expect("connected")));
    }
    let mut wire = pulsar::Wire::to(zoned.broker(0)).await;
    assert_eq!(look_up(&mut wire, &topic, "c").await, urls[1]);
    flip(&zoned, true).await;
    for (listener, broker) in [("c", 2), ("b", 1), ("", 0), ("external", 0)] {
        assert_eq!(look_up(&mut wire, &topic, listener).await, urls[broker], "{listener}");
    }
    let consumer = pulsar::consumer(0, &topic, pb::subscribe::Sharing::Exclusive);
    wire.subscribe(&consumer, 1).await.expect("relayed");
    wire.open(&pulsar::producer(0, &topic)).await.expect("relayed");
    let id = wire.publish(&pulsar::single("a")).await;
    assert_eq!(wire.receive().await.id, id);
}
