//! Sends, delays, transactions and replies.

use std::time::Duration;

use bytes::{BufMut, Bytes};
use geminga_proto::{
    admin::v1::{SetPoliciesRequest, SplitSegmentRequest},
    reason::Reason,
    v1::{
        CheckHalfRequest, Policies, PrepareHalfRequest, Received, SubscriptionType,
        half_messages_client::HalfMessagesClient,
    },
};
use geminga_rocketmq::remoting::{Code, Command, Response, code};
use serde_json::json;
use tokio::{
    io::AsyncWriteExt,
    time::{sleep, timeout},
};

use super::{Remote, TOPIC, listening, started};
use crate::{
    access::on,
    harness::{Client, Cluster, Pair, TIMEOUT, eventually, refused},
    messages::{message, receive_all, subscribed},
};

pub(super) const COMMIT: i32 = 8;
pub(super) const ROLLBACK: i32 = 12;

/// `properties` has the form `a=1,b=2`.
fn request(code: i32, queue: u32, properties: &str, body: impl Into<Bytes>) -> Command {
    let properties = properties.replace('=', "\u{1}").replace(',', "\u{2}");
    Command::new(code).with("b", "t").with("e", queue).with("i", properties).with_body(body)
}

fn send(properties: &str, body: impl Into<Bytes>) -> Command {
    request(code::SEND_MESSAGE_V2, 0, properties, body)
}

fn field<'a>(of: &'a Command, name: &str) -> &'a str {
    of.get(name).unwrap_or_else(|| panic!("no {name} in {of:?}"))
}

fn body(of: &Received) -> String {
    String::from_utf8_lossy(of.message.as_ref().expect("a message").value()).into_owned()
}

/// The next messages of a topic with one segment, in its order.
async fn bodies(client: &Client, count: usize) -> Vec<String> {
    let mut all = receive_all(client, count).await;
    all.sort_by_key(|one| one.offset);
    all.iter().map(body).collect()
}

async fn with_subscription() -> (Cluster, Client, Remote) {
    let cluster = Cluster::start_with(listening).await;
    let client = subscribed(&cluster, 1, SubscriptionType::Shared).await;
    let remote = Remote::to(cluster.broker()).await;
    (cluster, client, remote)
}

#[tokio::test]
async fn pipelined_sends_keep_the_order_of_their_queue_at_any_owner() {
    let pair = Pair::start(listening).await;
    pair.cluster.client().await.topic(TOPIC, 16).await;
    let queue = pair.segment_of_other(TOPIC).await;
    for (broker, first) in [(pair.cluster.broker(), 0_u64), (&pair.other, 300)] {
        let (mut remote, mut sent) = (Remote::to(broker).await, Vec::new());
        for _ in 0..300 {
            sent.push(
                remote.start(request(code::SEND_MESSAGE_V2, queue, "", vec![7_u8; 2_000])).await,
            );
        }
        for (offset, opaque) in (first..).zip(sent) {
            let receipt = remote.answer(opaque).await;
            assert_eq!(
                (receipt.parse::<u32>("queueId"), receipt.parse::<u64>("queueOffset")),
                (Ok(queue), Ok(offset))
            );
            assert_eq!(
                (field(&receipt, "TRACE_ON"), field(&receipt, "msgId").len()),
                ("false", 32)
            );
        }
    }
}

#[tokio::test]
async fn the_first_send_creates_four_queues_which_are_not_split_unawares() {
    let cluster = Cluster::start_with(listening).await;
    let (client, mut remote) = (cluster.client().await, Remote::to(cluster.broker()).await);
    let to = |queue: u32| request(code::SEND_MESSAGE_V2, queue, "", "x").with("d", 4);
    assert_eq!(field(&remote.ok(to(3)).await, "queueId"), "3");
    assert_eq!(client.placed(TOPIC).await.len(), 4);
    assert_eq!(field(&remote.ok(to(7)).await, "queueId"), "3");
    let split = SplitSegmentRequest { name: TOPIC.into(), segment: 3, ..Default::default() };
    assert_eq!(refused(client.admin().split_segment(split).await), Reason::OrderAtRisk);
}

#[tokio::test]
async fn a_send_that_meets_a_full_broker_gets_the_code_that_clients_repeat() {
    let cluster = Cluster::start_with(|config| {
        listening(config);
        config.limits.broker_bytes_max = 100_000;
        config.limits.busy_after = Duration::from_millis(50);
    })
    .await;
    let broker = cluster.broker();
    let (mut first, mut second) = (Remote::to(broker).await, Remote::to(broker).await);
    first.ok(send("", "x")).await;
    cluster.cut_bookies_off(true);
    let large = send("", "x".repeat(80_000));
    let waiting = first.start(large.clone()).await;
    eventually("it is admitted", async || broker.held().publish_bytes > 80_000).await;
    assert_eq!(second.call(large.clone()).await.code, Code::ServiceNotAvailable as i32);
    cluster.cut_bookies_off(false);
    assert_eq!(first.answer(waiting).await.code, 0);
    assert_eq!(field(&second.ok(large).await, "queueOffset"), "2");
}

#[tokio::test]
async fn a_batch_is_stored_whole_or_not_at_all() {
    let (_cluster, mut remote) = started().await;
    let mut batch: Vec<u8> = Vec::new();
    for _ in 0..1_500 {
        batch.put_bytes(0, 16);
        batch.put_slice(b"\0\0\0\x01x\0\x06TAGS\x01a");
    }
    for cut in [0, batch.len() - 1] {
        let refusal =
            remote.call(request(code::SEND_BATCH_MESSAGE, 0, "", batch[..cut].to_vec())).await;
        assert_eq!(refusal.code, Code::MessageIllegal as i32);
    }
    let receipt = remote.ok(request(code::SEND_BATCH_MESSAGE, 0, "", batch)).await;
    assert_eq!(field(&receipt, "msgId").split(',').count(), 1_500);
    assert_eq!(field(&remote.ok(send("", "x")).await, "queueOffset"), "1500");
}

#[tokio::test]
async fn a_batch_with_several_keys_goes_to_the_queue_of_its_producer() {
    let cluster = Cluster::start_with(listening).await;
    let mut remote = Remote::to(cluster.broker()).await;
    let batch = |keys: &str| {
        let one = |key: u8| {
            [&[0_u8; 16][..], &b"\0\0\0\x01x\0\x0f__SHARDINGKEY\x01"[..], &[key][..]].concat()
        };
        request(code::SEND_BATCH_MESSAGE, 0, "", keys.bytes().flat_map(one).collect::<Vec<u8>>())
    };
    for keys in ["a", "b", "abcdefghijklmnop"] {
        assert_eq!(field(&remote.ok(batch(keys)).await, "queueId"), "0");
    }
}

#[tokio::test]
async fn a_compressed_body_is_stored_plain_and_a_bad_send_fails_alone() {
    let (_cluster, client, mut remote) = with_subscription().await;
    // A zstd frame whose blocks each repeat one letter 131,072 times.
    let zstd = |blocks: usize| {
        let head = b"\x28\xb5\x2f\xfd\x00\x58".to_vec();
        let frame = [head, b"\x02\x00\x10z".repeat(blocks - 1), b"\x03\x00\x10z".to_vec()];
        send("", frame.concat()).with("f", 0x201)
    };
    let (in_an_hour, never) = ("DELAY=17", "TIMER_DELIVER_MS=999999999999999999");
    let (mut sent, mut is_stored) = (Vec::new(), Vec::new());
    for one in [zstd(1), zstd(1_000), send(never, "x"), send(in_an_hour, "x"), send("", "last")] {
        sent.push(remote.start(one).await);
    }
    for opaque in sent {
        is_stored.push(remote.answer(opaque).await.code == 0);
    }
    assert_eq!(is_stored, [true, false, false, true, true]);
    assert_eq!(bodies(&client, 2).await, ["z".repeat(131_072), "last".to_owned()]);
}

#[tokio::test]
async fn a_one_way_send_waits_for_the_rate_beyond_its_connection_and_a_refused_one_is_counted() {
    let (cluster, mut remote) = started().await;
    let client = cluster.client().await;
    let set_rate = async |bytes: u64| {
        let policies = Some(Policies { publish_bytes_per_s: Some(bytes), ..Policies::default() });
        let request = SetPoliciesRequest { scope: TOPIC.into(), policies, unset: Vec::new() };
        client.admin().set_policies(request).await.expect("set");
    };
    set_rate(0).await;
    let mut stored = 0_u64;
    let until_refused = async {
        while remote.call(send("", "x")).await.code == 0 {
            stored += 1;
        }
    };
    timeout(TIMEOUT, until_refused).await.expect("the rate applies");
    let refusals = || cluster.metric("geminga_broker_refused_total{reason=\"RATE_LIMITED\"}");
    let mut leaving = Remote::to(cluster.broker()).await;
    leaving.one_way(send("", "waits")).await;
    let given_up = leaving.start(send("", "given up")).await;
    leaving.one_way(send("DELAY=soon", "invalid")).await;
    leaving.socket.shutdown().await.expect("closed");
    assert_eq!(leaving.try_answer(given_up).await, None);
    // The pause between two attempts is longer than `stale_after`.
    let before = refusals();
    eventually("it is repeated", async || refusals() > before + 1).await;
    set_rate(1 << 30).await;
    let connections = || cluster.metric("geminga_broker_rocketmq_connections");
    eventually("its connection is done", async || connections() == 1).await;
    assert_eq!(remote.ok(send("", "x")).await.parse::<u64>("queueOffset"), Ok(stored + 1));
    assert_eq!(cluster.metric("geminga_broker_rocketmq_one_way_refused_total"), 1);
}

#[tokio::test]
async fn a_delayed_message_enters_its_queue_when_it_is_due_and_can_be_recalled_before() {
    let cluster = Cluster::start_with(listening).await;
    let client = subscribed(&cluster, 4, SubscriptionType::Shared).await;
    let mut remote = Remote::to(cluster.broker()).await;
    let receipt = remote.ok(send("TIMER_DELAY_SEC=3600,UNIQ_KEY=0A", "recalled")).await;
    let handle = field(&receipt, "recallHandle");
    assert!(handle.starts_with("djEgdCBnZW1pbmdh"), "not `v1 t geminga` in base64: {handle}");
    let recall = |handle: &str| {
        Command::new(code::RECALL_MESSAGE).with("topic", "t").with("recallHandle", handle)
    };
    assert_ne!(remote.call(recall("none")).await.code, 0);
    assert_eq!(field(&remote.ok(recall(handle)).await, "msgId"), "0A");
    remote.ok(request(code::SEND_MESSAGE_V2, 2, "DELAY=1", "due")).await;
    let got = receive_all(&client, 1).await.remove(0);
    assert_eq!((body(&got).as_str(), got.segment, got.offset), ("due", 2, 0));
    let due_ms = got.message.expect("a message").headers["rocketmq-delivery-ms"].parse::<u64>();
    assert!(got.publish_time_ms >= due_ms.expect("a time"));
}

/// Its sender names no group of its own, and so gets no checks.
fn half(group: &str, body: &'static str) -> Command {
    send(&format!("TRAN_MSG=true,PGROUP={group},CHECK_IMMUNITY_TIME_IN_SECONDS=1"), body)
}

/// Without a topic, like that of client 4.9.
pub(super) fn end(of: &Response, decision: i32) -> Command {
    let end = Command::new(code::END_TRANSACTION).with("commitOrRollback", decision);
    end.with("transactionId", field(of, "transactionId"))
}

fn heartbeat(group: &str) -> Command {
    let data = json!({"clientID": group, "producerDataSet": [{"groupName": group}], "consumerDataSet": []});
    Command::new(code::HEART_BEAT).with_json(&data)
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_committed_message_is_published_and_only_once() {
    let (_cluster, client, mut remote) = with_subscription().await;
    for (text, decision) in [("unknown", 0), ("rolled back", ROLLBACK), ("committed", COMMIT)] {
        let receipt = remote.ok(half("a", text)).await;
        remote.one_way(end(&receipt, decision)).await;
        remote.ok(end(&receipt, decision)).await;
    }
    remote.ok(send("", "last")).await;
    assert_eq!(bodies(&client, 2).await, ["committed", "last"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_commit_publishes_to_the_queue_of_its_receipt() {
    let cluster = Cluster::start_with(listening).await;
    let client = subscribed(&cluster, 4, SubscriptionType::Shared).await;
    let mut remote = Remote::to(cluster.broker()).await;
    for (queue, key) in [(2, ""), (2, ""), (0, "k"), (1, "k")] {
        let properties = format!("TRAN_MSG=true,PGROUP=a,__SHARDINGKEY={key}");
        let receipt = remote.ok(request(code::SEND_MESSAGE_V2, queue, &properties, "x")).await;
        remote.ok(end(&receipt, COMMIT)).await;
        let got = receive_all(&client, 1).await.remove(0);
        assert_eq!((receipt.parse::<u32>("queueId"), got.segment), (Ok(queue), queue));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_commits_of_a_connection_keep_their_order_in_a_queue() {
    let (_cluster, client, mut remote) = with_subscription().await;
    let (texts, mut receipts) = (Vec::from_iter((0..40).map(|n: u32| n.to_string())), Vec::new());
    for text in texts.iter().rev() {
        receipts.push(remote.ok(send("TRAN_MSG=true,PGROUP=a", text.clone())).await);
    }
    for receipt in receipts.iter().rev() {
        remote.one_way(end(receipt, COMMIT)).await;
    }
    assert_eq!(bodies(&client, texts.len()).await, texts);
}

/// RocketMQ does not support it either, and its newest clients refuse it themselves.
#[tokio::test]
async fn a_transactional_message_with_a_timer_is_refused() {
    let (_cluster, mut remote) = started().await;
    let answer = remote.call(half("a,TIMER_DELAY_SEC=60", "x")).await;
    assert_eq!(answer.code, Code::MessageIllegal as i32);
}

/// Go's client reads the id from the message, which may still have that of an earlier send.
#[tokio::test(flavor = "multi_thread")]
async fn a_check_needs_the_grant_to_publish_and_has_its_id_in_the_message() {
    let cluster = Cluster::start_with(|config| {
        listening(config);
        on(config);
    })
    .await;
    cluster.client().await.topic(TOPIC, 1).await;
    let broker = cluster.broker();
    let (mut producer, mut stranger) = (Remote::to(broker).await, Remote::to(broker).await);
    producer.token = Some(cluster.user("producer", &["publish public"]).await);
    stranger.token = Some(cluster.user("stranger", &["consume public"]).await);
    stranger.ok(heartbeat("a")).await;
    // Checks go round, so the stranger would get some of them.
    for _ in 0..16 {
        let receipt = producer.ok(half("a,__transactionId__=stale", "x").with("a", "a")).await;
        assert_eq!(stranger.call(end(&receipt, ROLLBACK)).await.code, Code::NoPermission as i32);
    }
    for _ in 0..16 {
        let check = producer.pushed().await;
        let (text, id) = (String::from_utf8_lossy(&check.body), field(&check, "transactionId"));
        assert!(text.contains(&format!("\u{2}__transactionId__\u{1}{id}\u{2}")), "{text:?}");
        assert_eq!(text.matches("__transactionId__").count(), 1, "{text:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_check_waits_for_its_own_group_at_any_broker_and_after_a_crash() {
    let (mut cluster, client, mut remote) = with_subscription().await;
    let (of_a, of_b) = (remote.ok(half("a", "a")).await, remote.ok(half("b", "b")).await);
    let message = Some(message("k", "no group"));
    let prepare = PrepareHalfRequest { topic: TOPIC.into(), message, check_after_ms: 1_001 };
    let prepared = HalfMessagesClient::new(client.channel.clone()).prepare(prepare).await;
    let native = prepared.expect("prepared").into_inner().id;
    cluster.kill().await;
    cluster.start_broker(|settings| listening(&mut settings.broker)).await;
    let (other, _segments) =
        cluster.another_broker("broker-1", |settings| listening(&mut settings.broker)).await;

    // This checker meets the two earlier messages on the way to its own.
    let client = cluster.client().await;
    let checks = async {
        loop {
            let check =
                CheckHalfRequest { topic: TOPIC.into(), wait_ms: 5_000, ..Default::default() };
            let due = HalfMessagesClient::new(client.channel.clone()).check(check).await;
            match due.map(|due| due.into_inner().messages) {
                Ok(due) if !due.is_empty() => break due,
                _ => sleep(Duration::from_millis(20)).await,
            }
        }
    };
    let due = timeout(TIMEOUT, checks).await.expect("a check");
    assert_eq!(due.into_iter().map(|one| one.id).collect::<Vec<_>>(), [native]);
    for (broker, group, receipt) in [(&other, "b", of_b), (cluster.broker(), "a", of_a)] {
        let mut producer = Remote::to(broker).await;
        producer.ok(heartbeat(group)).await;
        let check = producer.pushed().await;
        assert_eq!(check.code, code::CHECK_TRANSACTION_STATE);
        assert_eq!(field(&check, "transactionId"), field(&receipt, "transactionId"));
        let text = String::from_utf8_lossy(&check.body);
        assert!(text.contains(&format!("PGROUP\u{1}{group}\u{2}")), "{text:?}");
        assert!(text.contains("TRANSACTION_CHECK_TIMES\u{1}1\u{2}"), "{text:?}");
        producer.ok(end(&check, COMMIT)).await;
    }
    assert_eq!(bodies(&client, 2).await, ["b", "a"]);
}

#[tokio::test]
async fn a_reply_finds_its_request_through_another_broker() {
    let pair = Pair::start(listening).await;
    let client = subscribed(&pair.cluster, 1, SubscriptionType::Shared).await;
    let mut asking = Remote::to(pair.cluster.broker()).await;
    asking.ok(send("REPLY_TO_CLIENT=host@1,CORRELATION_ID=c7,TTL=600000", "question")).await;
    let headers = receive_all(&client, 1).await.remove(0).message.expect("a message").headers;
    assert_eq!(headers["reply-to"], headers["REPLY_TO_CLIENT"]);
    let reply = |to: &str| {
        request(code::SEND_REPLY_MESSAGE_V2, 0, &format!("REPLY_TO_CLIENT={to}"), "answer")
    };
    let mut answering = Remote::to(&pair.other).await;
    answering
        .ok(Command::new(code::GET_ROUTEINFO_BY_TOPIC).with("topic", "geminga_REPLY_TOPIC"))
        .await;
    assert_eq!(answering.call(reply("host@1")).await.code, Code::MessageIllegal as i32);
    answering.ok(reply(&headers["reply-to"])).await;
    let pushed = asking.pushed().await;
    assert_eq!(
        (pushed.code, &pushed.body[..]),
        (code::PUSH_REPLY_MESSAGE_TO_CLIENT, &b"answer"[..])
    );
    assert!(field(&pushed, "properties").contains("CORRELATION_ID\u{1}c7\u{2}"));
}
