//! A tenant's totals, and rate limits that follow the demand, on one broker and on two.

use std::time::Duration;

use futures::future::join_all;
use geminga_broker::BrokerConfig;
use geminga_proto::{
    admin::v1::{
        CreateNamespaceRequest, CreateTenantRequest, CreateTopicRequest, DeleteTopicRequest,
        DescribeTenantRequest, SetPoliciesRequest, SplitSegmentRequest, UpdateTopicRequest,
    },
    reason::Reason,
    v1::{
        HeldBy, Partitioner, Policies, PublishRequest, Reject, SubscriptionType, WatchRequest,
        settle::Verb,
    },
};
use tonic::Status;
use tonic_types::StatusExt;

use crate::{
    harness::{Client, Cluster, Pair, TIMEOUT, batch, eventually, fact, reason, refused},
    limits::set,
    types::{TOPIC, consumer, dead_letters, delivery, explain, held, records, settings, settle},
};

const OTHER: &str = "public/default/other";

fn quick(config: &mut BrokerConfig) {
    config.sample_interval = Duration::from_millis(100);
    config.limits.busy_after = Duration::from_millis(20);
    config.lease_ttl = TIMEOUT;
}

async fn one_broker(policies: Policies, segments: u32) -> (Cluster, Client) {
    let cluster = Cluster::start_with(quick).await;
    let client = cluster.client().await;
    set(&client, "public", policies, &[]).await;
    client.topic(TOPIC, segments).await;
    (cluster, client)
}

/// Also returns a segment of each broker. The client is the first broker's.
async fn two_brokers(policies: Policies) -> (Pair, Client, [u32; 2]) {
    let pair = Pair::start(quick).await;
    let client = pair.cluster.client().await;
    set(&client, "public", policies, &[]).await;
    client.topic(TOPIC, 32).await;
    let own =
        client.placed(TOPIC).await.iter().position(|id| id == "broker-0").expect("it has one");
    let segments = [own as u32, pair.segment_of_other(TOPIC).await];
    (pair, client, segments)
}

/// Publishes a batch with one byte for each message.
async fn publish(client: &Client, topic: &str, segment: u32, messages: u32) -> Result<(), Status> {
    let batch = Some(batch(0, messages, "x".repeat(messages as usize)));
    let request = PublishRequest {
        topic: topic.into(),
        segment: Some(segment),
        batch,
        ..PublishRequest::default()
    };
    client.publisher().publish(request).await.map(drop)
}

async fn create(client: &Client, name: String, segments: u32) -> Result<(), Status> {
    let request = CreateTopicRequest { name, segments, partitioner: Partitioner::Kafka.into() };
    client.admin().create_topic(request).await.map(drop)
}

async fn create_namespace(client: &Client, name: String) -> Result<(), Status> {
    let request = CreateNamespaceRequest { name, auto_create_topics: Some(true) };
    client.admin().create_namespace(request).await.map(drop)
}

async fn another_tenant_publishes(client: &Client) {
    client.admin().create_tenant(CreateTenantRequest { name: "b".into() }).await.expect("created");
    create_namespace(client, "b/b".into()).await.expect("created");
    publish(client, "b/b/t", 0, 1).await.expect("stored");
}

/// The use of the tenant's first total.
async fn used(client: &Client) -> u64 {
    let described =
        client.admin().describe_tenant(DescribeTenantRequest { name: "public".into() }).await;
    described.expect("described").into_inner().totals[0].used
}

async fn until_refused(client: &Client, segment: u32) -> Status {
    eventually("it is refused", async || publish(client, TOPIC, segment, 1).await.is_err()).await;
    publish(client, TOPIC, segment, 1).await.expect_err("still")
}

/// The delay that the rate asks of the segment's next batch.
async fn wait_s(client: &Client, segment: u32) -> u64 {
    let status = publish(client, TOPIC, segment, 1).await.expect_err("in debt");
    status.get_details_retry_info().and_then(|it| it.retry_delay).expect("a delay").as_secs()
}

pub(crate) async fn force(wanted: Reason) -> Status {
    let policies = Policies {
        tenant_segments_max: Some(1),
        tenant_stored_bytes_max: Some(0),
        ..Policies::default()
    };
    let (_cluster, client) = one_broker(policies, 1).await;
    match wanted {
        Reason::TenantLimit => create(&client, OTHER.into(), 1).await.expect_err("one too many"),
        _ => until_refused(&client, 0).await,
    }
}

#[tokio::test]
async fn totals_are_refused_below_a_tenant_and_during_an_upgrade() {
    let policies = Some(Policies { tenant_segments_max: Some(9), ..Policies::default() });
    for (level, scope, why) in
        [(17, "public/default", "a tenant or the cluster"), (16, "public", "upgraded")]
    {
        let mut cluster = Cluster::start().await;
        cluster.kill().await;
        crate::newer::set_level(&cluster, level).await;
        cluster.start_broker(|settings| settings.broker.feature_level_max = level).await;
        let request = SetPoliciesRequest { scope: scope.into(), policies, unset: Vec::new() };
        let status =
            cluster.client().await.admin().set_policies(request).await.expect_err("refused");
        assert!(status.message().contains(why), "{status}");
    }
}

#[tokio::test]
async fn no_route_gives_a_tenant_more_segments_than_its_total() {
    let (cluster, client) =
        one_broker(Policies { tenant_segments_max: Some(6), ..Policies::default() }, 2).await;
    create(&client, OTHER.into(), 2).await.expect("created");
    create_namespace(&client, "public/b".into()).await.expect("created");
    let created = join_all((0..6).map(|n| create(&client, format!("public/b/t{n}"), 1))).await;
    assert_eq!((created.iter().flatten().count(), used(&client).await), (2, 6));
    create(&client, OTHER.into(), 2).await.expect("it exists");

    let status = publish(&client, "public/b/new", 0, 1).await.expect_err("not on first use");
    assert_eq!([fact(&status, "tenant_segments_max"), fact(&status, "level")], ["6", "tenant"]);
    for name in [TOPIC, OTHER] {
        let grow =
            UpdateTopicRequest { name: name.into(), segments: 3, ..UpdateTopicRequest::default() };
        assert_eq!(refused(client.admin().update_topic(grow).await), Reason::TenantLimit);
    }
    let split = || SplitSegmentRequest { name: TOPIC.into(), ..SplitSegmentRequest::default() };
    assert_eq!(refused(client.admin().split_segment(split()).await), Reason::TenantLimit);
    another_tenant_publishes(&client).await;

    client.admin().delete_topic(DeleteTopicRequest { name: OTHER.into() }).await.expect("deleted");
    let usage = || {
        cluster
            .metric(r#"geminga_broker_tenant_usage{tenant="public",policy="tenant_segments_max"}"#)
    };
    eventually("its segments are free", async || used(&client).await == 4 && usage() == 4).await;
    client.admin().split_segment(split()).await.expect("split");
    assert_eq!(used(&client).await, 5);
    set(&client, "public", Policies::default(), &["tenant_segments_max"]).await;
    eventually("the series is gone", async || usage() == 0).await;
}

#[tokio::test]
async fn the_total_of_namespaces_is_exact_across_brokers_and_the_clusters_is_for_each_tenant() {
    let pair = Pair::start(quick).await;
    let clients = [pair.cluster.client().await, Client::of(&pair.other).await];
    set(&clients[0], "", Policies { tenant_namespaces_max: Some(3), ..Policies::default() }, &[])
        .await;
    let created =
        join_all((0..8).map(|n| create_namespace(&clients[n % 2], format!("public/n{n}")))).await;
    let reasons = created.into_iter().filter_map(Result::err).map(|status| reason(&status));
    assert_eq!(Vec::from_iter(reasons), [Reason::TenantLimit; 6]);
    assert_eq!(used(&clients[1]).await, 3);
    another_tenant_publishes(&clients[0]).await;
}

#[tokio::test]
async fn stored_bytes_add_up_across_brokers_and_a_deletion_frees_them() {
    let policies = Policies { tenant_stored_bytes_max: Some(1_500_000), ..Policies::default() };
    let (_pair, client, segments) = two_brokers(policies).await;
    for segment in segments {
        let (segment, batch) = (Some(segment), Some(batch(0, 1, vec![7; 800_000])));
        let request =
            PublishRequest { topic: TOPIC.into(), segment, batch, ..PublishRequest::default() };
        client.publisher().publish(request).await.expect("stored");
    }
    for segment in segments {
        assert_eq!(reason(&until_refused(&client, segment).await), Reason::StorageQuota);
    }
    assert!((1_600_000..2_200_000).contains(&used(&client).await));
    another_tenant_publishes(&client).await;
    client.admin().delete_topic(DeleteTopicRequest { name: TOPIC.into() }).await.expect("deleted");
    eventually("it publishes again", async || publish(&client, OTHER, 0, 1).await.is_ok()).await;
}

#[tokio::test]
async fn a_full_tenant_publishes_again_when_retention_has_freed_its_open_ledger() {
    let (_cluster, client) =
        one_broker(Policies { tenant_stored_bytes_max: Some(500), ..Policies::default() }, 1).await;
    publish(&client, TOPIC, 0, 1_000).await.expect("stored");
    until_refused(&client, 0).await;
    set(&client, TOPIC, Policies { retention_ms: Some(0), ..Policies::default() }, &[]).await;
    eventually("it publishes again", async || publish(&client, TOPIC, 0, 1).await.is_ok()).await;
}

#[tokio::test]
async fn a_full_tenant_is_refused_from_the_first_publish_after_a_crash() {
    // With the default lease: the segment cannot be loaded before the killed broker's claim ends.
    let mut cluster = Cluster::start().await;
    let client = cluster.client().await;
    let limit = Policies { tenant_stored_bytes_max: Some(500), ..Policies::default() };
    set(&client, "public", limit, &[]).await;
    client.topic(TOPIC, 1).await;
    client.topic(OTHER, 1).await;
    publish(&client, TOPIC, 0, 1_000).await.expect("stored");
    cluster.kill().await;
    cluster.start_broker(|settings| quick(&mut settings.broker)).await;
    let client = cluster.client().await;
    assert_eq!(refused(publish(&client, OTHER, 0, 1).await), Reason::StorageQuota);
    assert!(used(&client).await >= 1_000);
}

#[tokio::test]
async fn consumers_and_dead_letters_go_on_at_a_tenants_totals() {
    let (_cluster, client) =
        one_broker(Policies { tenant_segments_max: Some(1), ..Policies::default() }, 1).await;
    client.producer(TOPIC).await.publish(1, records(&["bad"])).await;
    set(
        &client,
        "public",
        Policies { tenant_stored_bytes_max: Some(1), ..Policies::default() },
        &[],
    )
    .await;
    eventually("the bytes are counted", async || used(&client).await > 0).await;
    assert_eq!(reason(&until_refused(&client, 0).await), Reason::StorageQuota);
    let mut consumer = consumer(&client, "one", &settings(SubscriptionType::Shared)).await;
    let got = delivery(&mut consumer).await;
    let reject = Reject { ranges: got.deliver, handle: got.handle, reason: "bad".into() };
    settle(&mut consumer, Verb::Reject(reject)).await.expect("rejected");
    dead_letters(&client, 1).await;
}

#[tokio::test]
async fn connections_add_up_across_brokers_without_those_that_relay_or_administer() {
    let (pair, first, [_, remote]) =
        two_brokers(Policies { tenant_connections_max: Some(1), ..Policies::default() }).await;
    publish(&first, TOPIC, remote, 1).await.expect("relayed");
    let second = Client::of(&pair.other).await;
    eventually("the other broker knows", async || used(&second).await == 1).await;
    assert_eq!(refused(publish(&second, TOPIC, remote, 1).await), Reason::TenantLimit);
    let watch =
        WatchRequest { topic: TOPIC.into(), action: "publish".into(), ..Default::default() };
    let lookup = second.discovery().watch(watch).await;
    lookup.expect("an SDK looks up on a connection of its own");
    another_tenant_publishes(&second).await;
    drop(first);
    eventually("it is free", async || publish(&second, TOPIC, remote, 1).await.is_ok()).await;
}

#[tokio::test]
async fn a_hot_segment_gets_the_whole_rate_of_its_topic_until_another_needs_half() {
    let (_cluster, client) =
        one_broker(Policies { publish_messages_per_s: Some(10), ..Policies::default() }, 32).await;
    publish(&client, TOPIC, 0, 10_000).await.expect("a large batch passes");
    assert!((900..1_000).contains(&wait_s(&client, 0).await));
    publish(&client, TOPIC, 1, 10_000).await.expect("it does not wait for the hot one");
    assert!((1_900..2_000).contains(&wait_s(&client, 0).await));
}

#[tokio::test]
async fn a_rate_goes_to_the_broker_that_needs_it_and_is_halved_when_both_do() {
    let of_topic = Policies { publish_messages_per_s: Some(1), ..Policies::default() };
    let of_tenant = Policies { tenant_publish_messages_per_s: Some(1), ..Policies::default() };
    for policies in [of_topic, of_tenant] {
        let (_pair, client, segments) = two_brokers(policies).await;
        // The time to pay for 1,000 messages shows the first broker's share.
        for (segment, expected) in segments.into_iter().zip([900..1_100, 1_700..2_000]) {
            publish(&client, TOPIC, segment, 1_000).await.expect("a large batch passes");
            eventually("the share follows", async || {
                expected.contains(&wait_s(&client, segments[0]).await)
            })
            .await;
        }
    }
}

#[tokio::test]
async fn all_topics_of_a_tenant_share_its_rates() {
    let policies = Policies {
        tenant_publish_messages_per_s: Some(2),
        tenant_deliver_bytes_per_s: Some(1),
        ..Policies::default()
    };
    let (_cluster, client) = one_broker(policies, 1).await;
    publish(&client, OTHER, 0, 1_000).await.expect("stored");
    let mut producer = client.producer(TOPIC).await;
    producer.publish(1, vec![7; 1_000]).await;
    producer.publish(1_000, vec![7; 1_000]).await;
    assert!((900..1_000).contains(&wait_s(&client, 0).await));
    let status = publish(&client, TOPIC, 0, 1).await.expect_err("in debt");
    assert!(status.message().contains("the tenant's publish rate"), "{status}");
    another_tenant_publishes(&client).await;

    client.consumer(OTHER, "s").await.delivery().await;
    let mut waits = consumer(&client, "one", &settings(SubscriptionType::Shared)).await;
    delivery(&mut waits).await;
    eventually("it waits", async || held(&explain(&client).await, HeldBy::RateLimit) > 0).await;
    set(&client, "public", Policies::default(), &["tenant_deliver_bytes_per_s"]).await;
    delivery(&mut waits).await;
}
