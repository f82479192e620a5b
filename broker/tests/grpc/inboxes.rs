//! Inboxes, and requests that wait for their reply in one.

use std::time::Duration;

use geminga_metadata::{MetadataStore, keys};
use geminga_proto::{
    admin::v1::CreateTopicRequest,
    inbox::{CORRELATION_ID, REPLY_TO},
    reason::Reason,
    v1::{
        DoneRequest, Message, OpenConsume, Ping, QueueSettings, Received, Reject, RequestCall,
        SendRequest, Sent, Stop, SubscriptionType, Take, consume_frame::Frame,
        consume_reply::Reply, messages_client::MessagesClient, settle::Verb,
    },
};
use tonic::Status;
use tonic_types::StatusExt;

use crate::{
    access::on,
    harness::{Client, Cluster, Consumer, Pair, TIMEOUT, eventually, fact, reason, refused},
    messages::{doing, done, ids, message, receive_all, send, sending, subscribed},
    types::{TOPIC, accept, delivery, offsets, release, settle},
};

async fn request(client: &Client, value: &str, timeout_ms: u64) -> Result<Message, Status> {
    let call = RequestCall {
        topic: TOPIC.into(),
        message: Some(message("k", value)),
        timeout_ms,
        needs_subscription: false,
    };
    let reply = MessagesClient::new(client.channel.clone()).request(call).await?;
    Ok(reply.into_inner().message.expect("a reply"))
}

async fn send_to(client: &Client, address: &str, message: Message) -> Result<Sent, Status> {
    let sent = send(client, SendRequest { topic: address.into(), ..sending([message]) }).await;
    Ok(sent?.remove(0))
}

/// Receives and accepts one request, and returns its address.
async fn take_request(worker: &Client) -> String {
    let received: Vec<Received> = receive_all(worker, 1).await;
    done(worker, DoneRequest { accept: ids(&received), ..doing() }).await.expect("accepted");
    let headers = &received[0].message.as_ref().expect("a message").headers;
    assert!(headers.contains_key(CORRELATION_ID));
    headers[REPLY_TO].clone()
}

async fn open_inbox(client: &Client, queue: QueueSettings) -> Result<(Consumer, String), Status> {
    let (mut stream, topic) = (client.raw_consume().await?, "public/default".into());
    let open = OpenConsume { topic, inbox: true, queue: Some(queue), ..OpenConsume::default() };
    stream.send(Frame::Open(open)).await;
    match stream.reply().await? {
        Some(Reply::Opened(opened)) => Ok((stream, opened.inbox)),
        other => panic!("not opened: {other:?}"),
    }
}

fn of_bytes(bytes: usize) -> Message {
    Message { value: Some(vec![0; bytes].into()), ..Message::default() }
}

/// Forces one of the reasons of inboxes.
pub(crate) async fn force(wanted: Reason) -> Status {
    let cluster = Cluster::start_with(|config| config.limits.inbox_bytes_max = 1).await;
    let client = subscribed(&cluster, 1, SubscriptionType::Shared).await;
    let (_stream, address) = open_inbox(&client, QueueSettings::default()).await.expect("opened");
    let result = match wanted {
        Reason::NoReply => request(&client, "x", 1).await.map(drop),
        Reason::InboxFull => send_to(&client, &address, of_bytes(1)).await.map(drop),
        _ => {
            let other = format!("{}{}", &address[..address.len() - 32], "0".repeat(32));
            send_to(&client, &other, of_bytes(1)).await.map(drop)
        }
    };
    result.expect_err("refused")
}

#[tokio::test]
async fn a_reply_comes_through_any_broker_and_nothing_is_written_to_the_metadata_store() {
    // A sample would record the topic as active.
    let pair = Pair::start(|config| config.sample_interval = Duration::from_secs(3_600)).await;
    let first = subscribed(&pair.cluster, 1, SubscriptionType::Shared).await;
    let clients = [first, Client::of(&pair.other).await];
    let revision = async || pair.cluster.store.get(&keys::cluster()).await.expect("read").0;
    let mut before = None;
    // The first round loads the segment, and opens its ledgers.
    for round in 0..9 {
        let (caller, worker) = (&clients[round % 2], &clients[round / 2 % 2]);
        let work = async {
            let address = take_request(worker).await;
            send_to(worker, &address, message("k", round)).await.expect("replied");
            address
        };
        let (reply, address) = tokio::join!(request(caller, "x", 60_000), work);
        assert_eq!(reply.expect("replied"), message("k", round));
        assert_eq!(refused(send_to(worker, &address, of_bytes(1)).await), Reason::InboxGone);
        let now = revision().await;
        assert_eq!(*before.get_or_insert(now), now, "round {round}");
    }

    let (_stream, address) =
        open_inbox(&clients[1], QueueSettings::default()).await.expect("opened");
    let Pair { other, other_segments, cluster: _still_runs } = pair;
    other.kill();
    other_segments.abort();
    eventually("the inbox is gone with its broker", async || {
        let sent = send_to(&clients[0], &address, of_bytes(1)).await;
        sent.is_err_and(|status| reason(&status) == Reason::InboxGone)
    })
    .await;
}

#[tokio::test]
async fn a_stopping_broker_takes_replies_and_says_that_a_new_request_was_not_sent() {
    let Pair { cluster, other, other_segments: _running } = Pair::start(|_| {}).await;
    let worker = subscribed(&cluster, 1, SubscriptionType::Shared).await;
    let caller = Client::of(&other).await;
    let stop = async {
        let address = take_request(&worker).await;
        let reply = async {
            eventually("it drains", async || {
                let call = RequestCall { topic: TOPIC.into(), ..RequestCall::default() };
                let answer = MessagesClient::new(caller.channel.clone()).request(call).await;
                let status = answer.expect_err("it has no message");
                reason(&status) == Reason::ShuttingDown && fact(&status, "not_sent") == "true"
            })
            .await;
            send_to(&worker, &address, message("k", "late")).await.expect("replied");
        };
        tokio::join!(other.shutdown(TIMEOUT), reply);
    };
    let (reply, ()) = tokio::join!(request(&caller, "x", 60_000), stop);
    assert_eq!(reply.expect("replied"), message("k", "late"));
}

#[tokio::test]
async fn an_inbox_filters_orders_expires_and_redelivers_like_a_subscription() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    let queue = QueueSettings {
        filter: "skip IS NULL".into(),
        priority_max: 5,
        backlog_max_messages: Some(3),
        overflow: geminga_proto::v1::Overflow::Reject.into(),
        ..QueueSettings::default()
    };
    let (mut stream, address) = open_inbox(&client, queue).await.expect("opened");
    stream.send(Frame::Stop(Stop {})).await;
    assert!(matches!(stream.reply().await, Ok(Some(Reply::Stopped(_)))));
    let headers = [("skip".to_owned(), String::new())].into();
    for message in [
        Message { ttl_ms: Some(1), ..of_bytes(0) },
        Message { headers, ..of_bytes(1) },
        of_bytes(2),
        Message { priority: Some(9), ..of_bytes(3) },
    ] {
        send_to(&client, &address, message).await.expect("stored");
    }
    let named = SendRequest {
        topic: address.clone(),
        producer_name: "p".into(),
        first_sequence: 1,
        ..sending([of_bytes(4)])
    };
    eventually("the first has expired", async || send(&client, named.clone()).await.is_ok()).await;
    assert!(send(&client, named).await.expect("repeated")[0].duplicate);
    assert_eq!(refused(send_to(&client, &address, of_bytes(5)).await), Reason::SubscriptionFull);

    let take = async |stream: &mut Consumer, offset: u64, attempt: u32, waiting: u64| {
        stream.send(Frame::Take(Take::default())).await;
        let got = delivery(stream).await;
        assert_eq!((offsets(&got), got.attempt), (vec![offset], attempt));
        let taken = stream.reply().await.expect("no refusal");
        assert!(
            matches!(&taken, Some(Reply::Taken(taken)) if taken.waiting == waiting),
            "{taken:?}"
        );
        got
    };
    let urgent = take(&mut stream, 3, 1, 2).await;
    settle(&mut stream, release(&urgent, true, Some(0))).await.expect("released");
    assert_eq!(settle(&mut stream, accept(&urgent)).await, Err("INVALID_HANDLE".to_owned()));
    let urgent = take(&mut stream, 3, 2, 2).await;
    settle(&mut stream, accept(&urgent)).await.expect("accepted");
    let bad = take(&mut stream, 2, 1, 1).await;
    let reject = Reject { ranges: bad.deliver, handle: bad.handle, reason: String::new() };
    settle(&mut stream, Verb::Reject(reject)).await.expect("rejected");
    let last = take(&mut stream, 4, 1, 0).await;
    assert_eq!(settle(&mut stream, accept(&last)).await, Ok(5));
}

#[tokio::test]
async fn memory_is_bounded_and_freed_behind_a_held_message_and_with_the_stream() {
    let cluster = Cluster::start_with(|config| {
        (config.limits.inbox_bytes_max, config.limits.inboxes_bytes_max) = (100_000, 150_000);
    })
    .await;
    let client = cluster.client().await;
    let (mut stream, address) =
        open_inbox(&client, QueueSettings::default()).await.expect("opened");
    stream.credit(1 << 40, 1 << 40).await;
    send_to(&client, &address, of_bytes(1)).await.expect("stored");
    let _held = delivery(&mut stream).await;
    for _ in 0..5 {
        send_to(&client, &address, of_bytes(90_000)).await.expect("stored");
        assert_eq!(refused(send_to(&client, &address, of_bytes(20_000)).await), Reason::InboxFull);
        let large = delivery(&mut stream).await;
        assert_eq!(settle(&mut stream, accept(&large)).await, Ok(0));
    }
    send_to(&client, &address, of_bytes(90_000)).await.expect("stored");
    let (_second, another) = open_inbox(&client, QueueSettings::default()).await.expect("opened");
    assert_eq!(refused(send_to(&client, &another, of_bytes(90_000)).await), Reason::InboxFull);
    drop(stream);
    eventually("the first inbox has ended", async || {
        send_to(&client, &another, of_bytes(90_000)).await.is_ok()
    })
    .await;
    assert_eq!(refused(send_to(&client, &address, of_bytes(1)).await), Reason::InboxGone);
    assert!(cluster.registry.encode().contains("geminga_inboxes_open 1\n"));
}

#[tokio::test]
async fn senders_stop_waiting_for_an_inbox_that_only_expiry_or_other_inboxes_could_free() {
    let cluster = Cluster::start_with(|config| {
        (config.limits.inbox_bytes_max, config.limits.inboxes_bytes_max) = (100_000, 150_000);
        config.limits.inbox_wait_max = Duration::from_secs(2);
    })
    .await;
    let client = cluster.client().await;
    let stays_full = async |address: &str| {
        let Err(status) = send_to(&client, address, of_bytes(60_000)).await else { return false };
        !status.get_details_error_info().expect("typed").metadata.contains_key("draining")
    };
    let expiring = QueueSettings { ttl_ms: Some(200), ..QueueSettings::default() };
    let (mut stream, stuck) = open_inbox(&client, expiring).await.expect("opened");
    stream.credit(1, 1 << 40).await;
    // The answer shows that the credit has arrived, so the first message is delivered before it expires.
    stream.send(Frame::Ping(Ping::default())).await;
    assert!(matches!(stream.reply().await, Ok(Some(Reply::Pong(_)))));
    send_to(&client, &stuck, of_bytes(1)).await.expect("stored");
    let held = delivery(&mut stream).await;
    eventually("expiry does not count as progress", async || stays_full(&stuck).await).await;
    settle(&mut stream, accept(&held)).await.expect("accepted");
    assert!(!stays_full(&stuck).await, "its consumer is back");
    drop(stream);

    let (_full, full) = open_inbox(&client, QueueSettings::default()).await.expect("opened");
    eventually("it is filled", async || send_to(&client, &full, of_bytes(90_000)).await.is_ok())
        .await;
    let (_empty, empty) = open_inbox(&client, QueueSettings::default()).await.expect("opened");
    eventually("an empty inbox is given up too", async || stays_full(&empty).await).await;
}

#[tokio::test]
async fn an_address_lets_a_worker_reply_but_not_consume_and_never_becomes_a_topic() {
    let cluster = Cluster::start_with(on).await;
    let admin = subscribed(&cluster, 1, SubscriptionType::Shared).await;
    let user =
        async |name: &str, grant: &str| cluster.showing(&cluster.user(name, &[grant]).await).await;
    let caller = user("caller", "publish public/default/t").await;
    let worker = user("worker", "consume public/default/t:s").await;
    let work = async {
        let address = take_request(&worker).await;
        let open = OpenConsume { topic: address.clone(), ..OpenConsume::default() };
        for other in [&worker, &admin] {
            assert_eq!(refused(other.open_consumer(open.clone()).await), Reason::PermissionDenied);
        }
        let create = CreateTopicRequest { name: address.clone(), ..CreateTopicRequest::default() };
        assert_eq!(refused(admin.admin().create_topic(create).await), Reason::InvalidName);
        send_to(&worker, &address, message("k", "yes")).await.expect("replied");
    };
    let (reply, ()) = tokio::join!(request(&caller, "x", 60_000), work);
    assert_eq!(reply.expect("replied"), message("k", "yes"));
    assert_eq!(refused(request(&caller, "x", 3_600_001).await), Reason::InvalidRequest);
}

#[tokio::test]
async fn an_inbox_needs_a_namespace_that_exists() {
    let cluster = Cluster::start().await;
    let open = OpenConsume { topic: "public/typo".into(), inbox: true, ..OpenConsume::default() };
    let opened = cluster.client().await.open_consumer(open).await;
    assert_eq!(refused(opened), Reason::NamespaceNotFound);
}
