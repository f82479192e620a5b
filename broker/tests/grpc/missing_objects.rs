//! Consumers wait at a missing staging object, keep the messages that they hold, and go on when it is back.

use bytes::Bytes;
use geminga_amqp::codec::ConfirmSelect;
use geminga_proto::{
    reason::Reason,
    v1::{
        ExplainRequest, OpenConsume, PullRequest, ReadFrom, SubscriptionSettings, SubscriptionType,
        read_from,
    },
};
use geminga_pulsar::codec::{Kind, pb::subscribe::Sharing};
use object_store::path::Path;

use crate::{
    amqp,
    diskless::{Bucket, set_diskless},
    harness::{Cluster, Settings, eventually, open_consume, reason, refused},
    logs::Warnings,
    pulsar, tier,
};

/// The topic of the AMQP queue `q`.
const TOPIC: &str = "public/default/q";
const READ_FAILED: &str = "read for a subscription failed";

/// Three values that are large enough to be staged.
fn values() -> [String; 3] {
    ["first ", "second ", "third "].map(|word| word.repeat(100))
}

fn configure(bucket: &Bucket, settings: &mut Settings) {
    bucket.configure(settings);
    pulsar::listens(&mut settings.broker);
    amqp::listens(&mut settings.broker);
}

struct Scene {
    cluster: Cluster,
    bucket: Bucket,
    warnings: Warnings,
}

impl Scene {
    async fn start() -> Self {
        let (bucket, warnings) = (Bucket::new(), Warnings::capture());
        let cluster = Cluster::start_as(|settings| configure(&bucket, settings)).await;
        Self { cluster, bucket, warnings }
    }

    async fn with_topic() -> Self {
        let scene = Self::start().await;
        scene.cluster.client().await.topic(TOPIC, 1).await;
        scene.make_diskless().await;
        scene
    }

    /// The queue has the [`values`], each in an object of its own.
    async fn with_queue() -> Self {
        let scene = Self::start().await;
        let mut wire = amqp::client::Wire::to(scene.cluster.broker()).await;
        wire.ok(1, &amqp::client::queue("q")).await;
        wire.ok(1, &ConfirmSelect::default()).await;
        scene.make_diskless().await;
        for (number, value) in (1..).zip(values()) {
            wire.publish(1, "q", &[value.as_str()]).await;
            assert_eq!(wire.confirmed(1, number).await, Ok(true));
        }
        scene
    }

    async fn make_diskless(&self) {
        let client = self.cluster.client().await;
        set_diskless(&client, TOPIC, true).await;
        eventually("the segment has the policy", async || {
            tier::one(&client, TOPIC).await.in_force.and_then(|it| it.diskless) == Some(1)
        })
        .await;
    }

    /// Removes the object with this text between two runs of the broker, so that no cache has its payload.
    async fn lose(&mut self, text: &str) -> (Path, Bytes) {
        self.cluster.kill().await;
        let object = self.bucket.remove_staged(text).await;
        self.cluster.start_broker(|settings| configure(&self.bucket, settings)).await;
        let client = self.cluster.client().await;
        let reader = OpenConsume {
            topic: TOPIC.into(),
            reader: Some(ReadFrom { from: Some(read_from::From::Offset(0)) }),
            ..OpenConsume::default()
        };
        let is_loaded = || async { client.open_consumer(reader.clone()).await.is_ok() };
        eventually("the segment is loaded", is_loaded).await;
        object
    }

    async fn until_a_read_fails_again(&self) {
        let failures = || self.warnings.with(READ_FAILED).len();
        let before = failures();
        eventually("the read is repeated", async || failures() > before.max(1)).await;
        assert!(self.warnings.with(READ_FAILED)[0].contains("to skip the damage"));
    }
}

#[tokio::test]
async fn a_pulsar_consumer_and_a_reader_wait_at_a_missing_object_and_get_nothing_twice() {
    use pulsar::client::{EARLIEST, Wire, consumer, producer, reader, single};
    let mut scene = Scene::with_topic().await;
    let mut wire = Wire::to(scene.cluster.broker()).await;
    wire.open(&producer(0, "q")).await.expect("opened");
    for value in values() {
        wire.publish(&single(&value)).await;
    }
    let object = scene.lose("second").await;
    let mut wires = Vec::new();
    for request in [consumer(0, "q", Sharing::Shared), reader(0, "q", EARLIEST)] {
        let mut wire = Wire::to(scene.cluster.broker()).await;
        wire.subscribe(&request, 10).await.expect("subscribed");
        assert_eq!(wire.receive().await.id.1, 0);
        wires.push(wire);
    }
    scene.until_a_read_fails_again().await;
    let logged = || scene.warnings.with("a Pulsar reader waits").len();
    eventually("the reader's wait is logged", async || logged() > 0).await;

    scene.bucket.put_back(object).await;
    for mut wire in wires {
        assert_eq!([wire.receive().await.id.1, wire.receive().await.id.1], [1, 2]);
        assert!(wire.later.iter().all(|frame| frame.kind != Kind::CloseConsumer));
    }
    assert_eq!(logged(), 1);
}

#[tokio::test]
async fn an_amqp_consumer_waits_at_a_missing_object_and_keeps_its_unacked_message() {
    let mut scene = Scene::with_queue().await;
    let object = scene.lose("second").await;
    let mut wire = amqp::client::Wire::to(scene.cluster.broker()).await;
    wire.ok(1, &amqp::client::consumer("q")).await;
    assert!(wire.deliveries(1, 1).await[0].starts_with("1:first"));
    scene.until_a_read_fails_again().await;
    assert_eq!(wire.counts(2, "q").await, Ok((2, 1)));

    scene.bucket.put_back(object).await;
    let rest = wire.deliveries(1, 2).await;
    assert!(rest[0].starts_with("2:second") && rest[1].starts_with("3:third"), "{rest:?}");
}

#[tokio::test]
async fn a_queue_is_counted_and_declared_while_its_first_message_cannot_be_read() {
    let mut scene = Scene::with_queue().await;
    scene.lose("first").await;
    let mut wire = amqp::client::Wire::to(scene.cluster.broker()).await;
    assert_eq!(wire.counts(1, "q").await, Ok((3, 0)));
    wire.ok(1, &amqp::client::queue("q")).await;
    wire.ok(2, &amqp::client::consumer("q")).await;
    scene.until_a_read_fails_again().await;
    assert_eq!(wire.counts(1, "q").await, Ok((3, 1)));
}

#[tokio::test]
async fn a_get_at_a_missing_object_fails_and_never_says_that_the_queue_is_empty() {
    let mut scene = Scene::with_queue().await;
    let object = scene.lose("first").await;
    let mut wire = amqp::client::Wire::to(scene.cluster.broker()).await;
    // The first one meets the failed read, and the others the pause after it.
    for _ in 0..3 {
        let answer = wire.get(1, "q").await;
        assert!(answer.is_err(), "{answer:?}");
        wire = amqp::client::Wire::to(scene.cluster.broker()).await;
    }

    scene.bucket.put_back(object).await;
    eventually("the message is read", async || {
        let answer = amqp::client::Wire::to(scene.cluster.broker()).await.get(1, "q").await;
        answer.inspect(|got| assert!(got.starts_with("1:first"), "{got:?}")).is_ok()
    })
    .await;
}

/// A topic with the [`values`] from a native producer.
async fn with_native_messages() -> Scene {
    let scene = Scene::with_topic().await;
    let mut producer = scene.cluster.client().await.producer(TOPIC).await;
    for value in values() {
        producer.publish(1, value).await;
    }
    scene
}

#[tokio::test]
async fn a_native_consumer_that_holds_a_message_keeps_its_stream_at_a_missing_object() {
    let mut scene = with_native_messages().await;
    let object = scene.lose("second").await;
    let mut consumer = scene.cluster.client().await.consumer(TOPIC, "s").await;
    assert_eq!(consumer.delivery().await, [0]);
    scene.until_a_read_fails_again().await;
    consumer.round_trip().await;
    let client = scene.cluster.client().await;
    eventually("explain has the reason and the way out", async || {
        let request =
            ExplainRequest { topic: TOPIC.into(), subscription: "s".into(), segment: Some(0) };
        let answer = client.subscriber().explain(request).await.expect("explained").into_inner();
        answer.segments[0].summary.contains("to skip the damage, seek to offset 2")
    })
    .await;

    scene.bucket.put_back(object).await;
    assert_eq!(consumer.deliveries(2).await, [1, 2]);
}

#[tokio::test]
async fn a_pull_that_was_refused_at_a_missing_object_is_given_no_message_later() {
    let mut scene = with_native_messages().await;
    let object = scene.lose("first").await;
    let client = scene.cluster.client().await;
    let settings =
        SubscriptionSettings { r#type: SubscriptionType::Shared.into(), ..Default::default() };
    let open = OpenConsume { settings: Some(settings), ..open_consume(TOPIC, "s") };
    drop(client.open_consumer(open).await.expect("the subscription is created"));
    let pull = async |name: &str| {
        let request = PullRequest {
            topic: TOPIC.into(),
            subscription: "s".into(),
            consumer_name: name.into(),
            messages_max: 3,
            wait_ms: 20_000,
            ..PullRequest::default()
        };
        client.subscriber().pull(request).await
    };
    assert_eq!(refused(pull("refused").await), Reason::ReadDamaged);

    scene.bucket.put_back(object).await;
    let mut pulled = Vec::new();
    while pulled.len() < 3 {
        match pull("next").await {
            Ok(answer) => {
                let deliveries = answer.into_inner().deliveries;
                assert!(!deliveries.is_empty(), "only {pulled:?}");
                pulled.extend(deliveries.iter().map(|one| (one.base_offset, one.attempt)));
            }
            // A read may have begun before the object was back.
            Err(status) => assert_eq!(reason(&status), Reason::ReadDamaged),
        }
    }
    assert_eq!(pulled, [(0, 1), (1, 1), (2, 1)]);
}
