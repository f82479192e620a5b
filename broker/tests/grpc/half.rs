//! The service `HalfMessages` (HM1 to HM5).

use std::sync::Arc;

use futures::future::join_all;
use geminga_metadata::{MetadataStore, keys};
use geminga_proto::{
    FEATURE_LEVEL,
    admin::v1::{
        DeleteTopicRequest, DescribeTopicRequest, ListTopicsRequest, SetPoliciesRequest,
        SplitSegmentRequest,
    },
    ids::SegmentId,
    key_hash::key_hash,
    reason::Reason,
    v1::{
        AccessMode, CheckHalfRequest, CommitHalfRequest, CommitHalfResponse, HalfMessage,
        ListHalfRequest, Message, OpenPublish, PeekRequest, Policies, PrepareHalfRequest, ReadFrom,
        RollbackHalfRequest, SchemaValidation, SubscriptionType,
        half_messages_client::HalfMessagesClient, read_from,
    },
};
use geminga_runtime::clock::{Clock, ManualClock, SystemClock};
use serde_json::json;
use tonic::Status;

use crate::{
    access::on,
    harness::{Channel, Client, Cluster, Pair, eventually, reason, refused},
    messages::{message, receive_all, send, sending, subscribed},
    newer::{kill_and_hold_level, set_level},
    rest::post,
    transactions::NAMESPACE,
    types::TOPIC,
};

const HOUR_MS: u64 = 3_600_000;

fn service(client: &Client) -> HalfMessagesClient<Channel> {
    HalfMessagesClient::new(client.channel.clone())
}

pub(crate) async fn prepare(
    client: &Client,
    message: Message,
    check_after_ms: u64,
) -> Result<String, Status> {
    let request =
        PrepareHalfRequest { topic: TOPIC.into(), message: Some(message), check_after_ms };
    Ok(service(client).prepare(request).await?.into_inner().id)
}

/// A message that no check finds during a test.
pub(crate) async fn prepared(client: &Client, value: &str) -> String {
    prepare(client, message("k", value), HOUR_MS).await.expect("prepared")
}

pub(crate) async fn commit(client: &Client, id: &str) -> Result<CommitHalfResponse, Status> {
    let request = CommitHalfRequest { topic: TOPIC.into(), id: id.into() };
    Ok(service(client).commit(request).await?.into_inner())
}

async fn rollback(client: &Client, id: &str) -> Result<(), Status> {
    let request = RollbackHalfRequest { topic: TOPIC.into(), id: id.into() };
    service(client).rollback(request).await.map(drop)
}

/// A message gets two checks, and is due again at once.
async fn check(client: &Client, wait_ms: u64) -> Vec<HalfMessage> {
    let request = CheckHalfRequest {
        topic: TOPIC.into(),
        messages_max: 0,
        wait_ms,
        check_interval_ms: 1,
        checks_max: 2,
    };
    service(client).check(request).await.expect("checked").into_inner().messages
}

/// Reads the listing in pages of two.
async fn list(client: &Client) -> Vec<HalfMessage> {
    let mut request = ListHalfRequest { topic: TOPIC.into(), page_size: 2, ..Default::default() };
    let mut all = Vec::new();
    loop {
        let page = service(client).list(request.clone()).await.expect("listed").into_inner();
        assert!(page.messages.len() <= 2);
        all.extend(page.messages);
        if page.next_page_token.is_empty() {
            return all;
        }
        request.page_token = page.next_page_token;
    }
}

/// The offsets that consumers get from segment 0, once the transactions so far have ended.
async fn published(client: &Client) -> Vec<u64> {
    let last = send(client, sending([message("k", "last")])).await.expect("sent");
    let mut offsets = client.until_stable(TOPIC, 0, last[0].offset() + 1).await;
    offsets.pop();
    offsets
}

/// The refusal for `reasons.rs`.
pub(crate) async fn force(wanted: Reason) -> Status {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    let id = prepared(&client, "x").await;
    match wanted {
        Reason::HalfCommitted => {
            commit(&client, &id).await.expect("committed");
            rollback(&client, &id).await.expect_err("committed")
        }
        Reason::HalfRolledBack => {
            rollback(&client, &id).await.expect("rolled back");
            commit(&client, &id).await.expect_err("rolled back")
        }
        _ => {
            // The same offset with another nonce.
            let mut other = id.clone();
            other.replace_range(16..17, if &id[16..17] == "A" { "B" } else { "A" });
            commit(&client, &other).await.expect_err("no such message")
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_commit_publishes_the_whole_message_once_and_outcomes_outlive_a_crash() {
    let mut cluster = Cluster::start().await;
    let client = subscribed(&cluster, 1, SubscriptionType::Shared).await;
    let (undecided, discarded) = (prepared(&client, "a").await, prepared(&client, "b").await);
    let whole = Message {
        headers: [("subject".to_owned(), "paid".to_owned())].into(),
        event_time_ms: Some(7),
        priority: Some(3),
        ttl_ms: Some(HOUR_MS),
        ..message("key", "value")
    };
    let id = prepare(&client, whole.clone(), HOUR_MS).await.expect("prepared");
    assert_eq!(client.committed(TOPIC, 0).await, (Vec::new(), 0));
    rollback(&client, &discarded).await.expect("rolled back");
    let first = commit(&client, &id).await.expect("committed");
    assert_eq!((first.offset, first.duplicate), (0, false));
    assert_eq!(receive_all(&client, 1).await[0].message, Some(whole));
    assert_eq!(cluster.metric("geminga_half_messages_total{event=\"committed\"}"), 1);
    assert_eq!(cluster.metric("geminga_broker_publish_messages_total"), 1);
    let from = Some(ReadFrom { from: Some(read_from::From::Offset(0)) });
    let peek = PeekRequest { topic: TOPIC.into(), from, ..PeekRequest::default() };
    let stored = client.subscriber().peek(peek).await.expect("peeked").into_inner().deliveries;
    assert_eq!((stored[0].priority[0], stored[0].ttl_ms[0]), (3, HOUR_MS.cast_signed()));

    cluster.kill().await;
    cluster.start_broker(|_| {}).await;
    let client = cluster.client().await;
    eventually("it is served", async || commit(&client, &id).await.is_ok()).await;
    let again = commit(&client, &id).await.expect("committed");
    assert_eq!(again, CommitHalfResponse { duplicate: true, ..first });
    assert_eq!(refused(rollback(&client, &id).await), Reason::HalfCommitted);
    assert_eq!(refused(commit(&client, &discarded).await), Reason::HalfRolledBack);
    rollback(&client, &discarded).await.expect("a repeat");
    let open = list(&client).await;
    assert_eq!((open.len(), &open[0].id, open[0].value_bytes), (1, &undecided, 1));
    assert_eq!(open[0].message, Some(Message { value: None, ..message("k", "") }));
    assert_eq!(published(&client).await, [0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_delivery_time_is_kept_by_the_commit() {
    let cluster = Cluster::start().await;
    let client = subscribed(&cluster, 1, SubscriptionType::Shared).await;
    let deliver_at_ms = Some(SystemClock.now().0 + HOUR_MS);
    let later = prepare(&client, Message { deliver_at_ms, ..message("a", "later") }, HOUR_MS);
    commit(&client, &later.await.expect("prepared")).await.expect("committed");
    client.until_stable(TOPIC, 0, 1).await;
    commit(&client, &prepared(&client, "now").await).await.expect("committed");
    let offsets: Vec<u64> = receive_all(&client, 1).await.iter().map(|one| one.offset).collect();
    assert_eq!(offsets, [1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn racing_decisions_through_two_brokers_agree_and_publish_at_most_once() {
    let pair = Pair::start(|_| {}).await;
    let clients = [pair.cluster.client().await, Client::of(&pair.other).await];
    let mut expected = Vec::new();
    for round in 0..8 {
        let id = prepared(&clients[round % 2], "x").await;
        let commits = join_all([0, 1, 0, 1].map(|at| commit(&clients[at], &id)));
        // Without a rollback one of the commits must win.
        let rollbacks = join_all(clients.iter().take(round % 3).map(|by| rollback(by, &id)));
        let (commits, rollbacks) = tokio::join!(commits, rollbacks);
        if let Ok(first) = &commits[0] {
            let all: Vec<_> = commits.iter().map(|one| *one.as_ref().expect("it agrees")).collect();
            assert!(all.iter().all(|one| one.offset == first.offset));
            assert!(all.iter().filter(|one| !one.duplicate).count() <= 1);
            assert!(rollbacks.into_iter().all(|one| refused(one) == Reason::HalfCommitted));
            expected.push(first.offset);
        } else {
            assert!(commits.into_iter().all(|one| refused(one) == Reason::HalfRolledBack));
            assert!(!rollbacks.is_empty() && rollbacks.iter().all(Result::is_ok));
        }
    }
    assert_eq!(published(&clients[0]).await, expected);
    let end = clients[0].committed(TOPIC, 0).await.1;
    assert_eq!(
        end,
        expected.len() as u64 + 1,
        "a reader of uncommitted messages gets no other copy"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn an_undecided_message_is_asked_about_again_and_ends_as_a_dead_letter_that_a_commit_resolves()
 {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    client.topic(TOPIC, 1).await;
    // These would remove the message, if the hidden topic inherited them.
    let policies = Policies { ttl_ms: Some(1), retention_ms: Some(0), ..Policies::default() };
    client.set_policies(policies).await.expect("set");
    assert_eq!(check(&client, 0).await, []);
    let young = prepared(&client, "young").await;
    let (first, id) =
        tokio::join!(check(&client, 15_000), prepare(&client, message("k", "old"), 1));
    let id = id.expect("prepared");
    for (asked, number) in [first, check(&client, 15_000).await].into_iter().zip(1..) {
        assert_eq!((asked.len(), &asked[0].id, asked[0].checks), (1, &id, number));
        assert_eq!(asked[0].message, Some(message("k", "old")));
    }
    eventually("it is a dead letter", async || {
        assert_eq!(check(&client, 0).await, []);
        let listed = list(&client).await;
        listed.len() == 2 && listed[1].dead_letter
    })
    .await;
    let listed = list(&client).await;
    assert_eq!((&listed[0].id, &listed[1].id, listed[1].checks), (&young, &id, 2));
    assert!(!commit(&client, &id).await.expect("a late commit").duplicate);
    assert_eq!(refused(rollback(&client, &id).await), Reason::HalfCommitted);
    assert_eq!(list(&client).await.len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_jump_of_the_clock_makes_no_young_message_a_dead_letter() {
    let clock = ManualClock::new(SystemClock.now());
    let cluster = Cluster::start_as(|settings| settings.clock = Arc::new(clock.clone())).await;
    let client = cluster.client().await;
    client.topic(TOPIC, 1).await;
    let young = prepared(&client, "young").await;
    clock.jump(2 * HOUR_MS.cast_signed());
    for _ in 0..2 {
        assert_eq!(check(&client, 15_000).await[0].id, young);
    }
    let marker = prepare(&client, message("k", "marker"), 1).await.expect("prepared");
    eventually("the marker is a dead letter", async || {
        check(&client, 0).await;
        list(&client).await.iter().any(|one| one.id == marker && one.dead_letter)
    })
    .await;
    assert!(list(&client).await.iter().any(|one| one.id == young && !one.dead_letter));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_commit_leaves_the_message_undecided_and_it_never_becomes_a_dead_letter() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    let id = prepare(&client, message("k", "x"), 1).await.expect("prepared");
    let access = AccessMode::Exclusive.into();
    let open = OpenPublish { topic: TOPIC.into(), access, ..OpenPublish::default() };
    let exclusive = client.open_producer(open).await.expect("opened");
    for _ in 0..3 {
        assert_eq!(refused(commit(&client, &id).await), Reason::ProducerExists);
    }
    for _ in 0..4 {
        assert_eq!(check(&client, 15_000).await[0].id, id);
    }
    assert!(!list(&client).await[0].dead_letter);
    drop(exclusive);
    eventually("it commits", async || commit(&client, &id).await.is_ok()).await;
    assert_eq!(published(&client).await.len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn prepare_refuses_what_no_commit_could_publish_and_more_than_the_limit() {
    let cluster = Cluster::start_with(|config| {
        (config.limits.half_messages_max, config.limits.message_bytes_max) = (3, 1_000);
    })
    .await;
    let client = cluster.client().await;
    for (bad, check_after_ms, why) in [
        (message("k", "x".repeat(1_000)), 0, Reason::MessageTooLarge),
        (Message { priority: Some(32), ..message("k", "x") }, 0, Reason::InvalidRequest),
        (message("k", "x"), 25 * HOUR_MS, Reason::InvalidRequest),
    ] {
        assert_eq!(refused(prepare(&client, bad, check_after_ms).await), why);
    }
    let mut ids = Vec::new();
    for _ in 0..3 {
        ids.push(prepared(&client, "x").await);
    }
    assert_eq!(refused(prepare(&client, message("k", "x"), 0).await), Reason::BacklogQuota);
    assert!(list(&client).await.iter().map(|one| &one.id).eq(&ids));
    rollback(&client, &ids[1]).await.expect("rolled back");
    eventually("one fits", async || prepare(&client, message("k", "x"), 0).await.is_ok()).await;

    client.validate(SchemaValidation::Id).await;
    let (topic, message) = (format!("{NAMESPACE}/typed"), Some(message("k", "no schema")));
    let request = PrepareHalfRequest { topic, message, check_after_ms: 0 };
    assert_eq!(refused(service(&client).prepare(request).await), Reason::SchemaViolation);
}

#[tokio::test]
async fn a_topics_new_schema_policy_applies_to_prepare_at_another_broker() {
    let pair = Pair::start(|_| {}).await;
    let (admin, other) = (pair.cluster.client().await, Client::of(&pair.other).await);
    prepared(&other, "no schema").await;
    let schema_validation = Some(SchemaValidation::Id.into());
    let policies = Some(Policies { schema_validation, ..Policies::default() });
    let request = SetPoliciesRequest { scope: TOPIC.into(), policies, unset: Vec::new() };
    admin.admin().set_policies(request).await.expect("set");
    let is_refused = async || {
        let answer = prepare(&other, message("k", "no schema"), HOUR_MS).await;
        answer.is_err_and(|status| reason(&status) == Reason::SchemaViolation)
    };
    eventually("the policy applies", is_refused).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_grant_to_publish_is_enough_and_the_hidden_topics_go_with_their_topic() {
    let cluster = Cluster::start_with(on).await;
    let admin = cluster.client().await;
    admin.topic(TOPIC, 1).await;
    let grant = format!("publish {TOPIC}");
    let client = cluster.showing(&cluster.user("shop", &[grant.as_str()]).await).await;
    let id = prepare(&client, message("k", "x"), 1).await.expect("prepared");
    assert_eq!(check(&client, 15_000).await[0].principal, "user:shop");
    commit(&client, &id).await.expect("committed");
    let left = prepared(&client, "left").await;

    let request = ListTopicsRequest { namespace: NAMESPACE.into(), ..Default::default() };
    let topics = admin.admin().list_topics(request).await.expect("listed").into_inner().topics;
    assert_eq!(topics.len(), 1);
    let hidden = cluster.topic_id(TOPIC).await.half_logs();
    admin.admin().delete_topic(DeleteTopicRequest { name: TOPIC.into() }).await.expect("deleted");
    for topic in hidden {
        for key in [keys::topic(topic), keys::segment_list(SegmentId { topic, segment: 0 })] {
            assert!(cluster.store.get(&key).await.expect("read").1.is_none(), "{key}");
        }
    }
    admin.topic(TOPIC, 1).await;
    let is_unknown =
        async || commit(&admin, &left).await.is_err_and(|why| reason(&why) == Reason::HalfUnknown);
    eventually("the new topic does not have it", is_unknown).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_commit_after_a_split_goes_to_the_segment_that_has_the_key_by_then() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    let is_upper = |key: &String| key_hash(key.as_bytes()) > u32::MAX / 4 * 3;
    let key = (0..100).map(|n| format!("key-{n}")).find(is_upper).expect("there is one");
    let id = prepare(&client, message(key, "x"), HOUR_MS).await.expect("prepared");
    let split = SplitSegmentRequest { name: TOPIC.into(), ..SplitSegmentRequest::default() };
    client.admin().split_segment(split).await.expect("split");
    assert_eq!(commit(&client, &id).await.expect("committed").segment, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn half_messages_wait_for_their_feature_level_and_rest_serves_them() {
    let mut cluster = Cluster::start().await;
    kill_and_hold_level(&mut cluster, 15).await;
    cluster.start_broker(|_| {}).await;
    let client = cluster.client().await;
    assert_eq!(refused(prepare(&client, message("k", "x"), 0).await), Reason::InvalidRequest);
    set_level(&cluster, FEATURE_LEVEL).await;
    eventually("it is served", async || prepare(&client, message("k", "x"), 0).await.is_ok()).await;

    let path = format!("/v1/topics/{TOPIC}/half-messages");
    let (_, answer) = post(&cluster, &path, json!({"message": {"value": "eA=="}})).await;
    let id = answer["id"].as_str().expect("an id");
    assert_eq!(post(&cluster, &format!("{path}/{id}/commit"), json!({})).await.0, 200);
    let (_, late) = post(&cluster, &format!("{path}/{id}/rollback"), json!({})).await;
    assert_eq!(late["error"]["reason"], "HALF_COMMITTED");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forgotten_message_is_set_aside_and_still_checked_while_undecided_bytes_are_limited() {
    let cluster = Cluster::start_with(|config| config.limits.half_bytes_max = 10_000).await;
    let (client, large) = (cluster.client().await, "x".repeat(2_000));
    let forgotten = prepare(&client, message("k", large.clone()), 1).await.expect("prepared");
    for _ in 0..20 {
        rollback(&client, &prepared(&client, &large).await).await.expect("rolled back");
    }
    let listed = list(&client).await;
    assert_eq!(
        (&listed.last().expect("it is open").id, listed[0].dead_letter),
        (&forgotten, false)
    );
    assert_eq!(check(&client, 15_000).await[0].id, forgotten);
    assert!(!commit(&client, &forgotten).await.expect("committed").duplicate);

    let mut refusal = None;
    for _ in 0..20 {
        refusal = prepare(&client, message("k", large.clone()), HOUR_MS).await.err();
    }
    assert_eq!(reason(&refusal.expect("the log is full")), Reason::BacklogQuota);
}

#[tokio::test(flavor = "multi_thread")]
async fn prepare_obeys_the_publish_rate_and_needs_transactions() {
    for (policies, why) in [
        (Policies { publish_bytes_per_s: Some(0), ..Policies::default() }, Reason::RateLimited),
        (
            Policies { transaction_timeout_ms_max: Some(0), ..Policies::default() },
            Reason::InvalidRequest,
        ),
    ] {
        let cluster = Cluster::start().await;
        let client = cluster.client().await;
        prepared(&client, "x").await;
        let scope = if why == Reason::RateLimited { TOPIC } else { NAMESPACE };
        let request =
            SetPoliciesRequest { scope: scope.into(), policies: Some(policies), unset: Vec::new() };
        client.admin().set_policies(request).await.expect("set");
        eventually("it is refused", async || {
            prepare(&client, message("k", "x"), 0).await.is_err_and(|got| reason(&got) == why)
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn hidden_segments_are_loaded_unasked_and_prepare_needs_no_other() {
    let mut cluster = Cluster::start().await;
    let client = cluster.client().await;
    prepared(&client, "x").await;
    cluster.kill().await;
    let often = std::time::Duration::from_millis(50);
    cluster.start_broker(|settings| settings.broker.unasked_interval = often).await;
    let backlog = "geminga_broker_subscription_backlog{";
    eventually("the undecided one is found", async || cluster.metric(backlog) == 1).await;
    // At that interval, maintenance may load the topic's own segment at any moment.
    cluster.kill().await;
    cluster.start_broker(|_| {}).await;
    let client = cluster.client().await;
    eventually("it is served", async || prepare(&client, message("k", "x"), 0).await.is_ok()).await;
    let request = DescribeTopicRequest { name: TOPIC.into() };
    let described = client.admin().describe_topic(request).await.expect("described");
    assert!(!described.into_inner().segments[0].loaded);
}

#[tokio::test]
async fn a_checker_reads_no_metadata_while_its_topic_has_no_half_message_and_gets_the_first() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    client.topic(TOPIC, 1).await;
    let log = keys::topic(cluster.topic_id(TOPIC).await.half_logs()[0]);
    cluster.reads_by_key.lock().clear();
    for _ in 0..20 {
        assert!(check(&client, 0).await.is_empty());
    }
    let reads = cluster.reads_by_key.lock().get(&log).copied().unwrap_or(0);
    assert!(reads < 10, "{reads} reads in 20 checks");
    let (checked, id) = tokio::join!(check(&client, 15_000), prepare(&client, message("k", 1), 1));
    assert_eq!(checked[0].id, id.expect("prepared"));
}
