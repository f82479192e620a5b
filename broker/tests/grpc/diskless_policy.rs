//! The policy `diskless` is set or refused, reaches its segments, and their bytes are shown where they are.

use futures::future::join_all;
use geminga_proto::{
    Feature,
    admin::v1::{DescribeTopicRequest, ListDiskUsageRequest, SetPoliciesRequest},
    reason::Reason,
    v1::{Batch, Policies, PublishRequest},
};
use serde_json::json;

use crate::{
    console::console,
    diskless::{Bucket, set_diskless},
    harness::{Client, Cluster, batch, eventually, reason},
    newer::kill_and_hold_level,
    rest,
    tier::{self, TOPIC},
};

async fn with_topic() -> (Cluster, Client) {
    let bucket = Bucket::new();
    let cluster = Cluster::start_as(|settings| bucket.configure(settings)).await;
    let client = cluster.client().await;
    client.topic(TOPIC, 1).await;
    (cluster, client)
}

async fn until_in_force(client: &Client, diskless: Option<u64>) {
    eventually("the segment has the policy", async || {
        tier::one(client, TOPIC).await.in_force.and_then(|it| it.diskless) == diskless
    })
    .await;
}

async fn refusal_of(cluster: &Cluster, diskless: u64) -> tonic::Status {
    let policies = Some(Policies { diskless: Some(diskless), ..Policies::default() });
    let request = SetPoliciesRequest { policies, ..SetPoliciesRequest::default() };
    cluster.client().await.admin().set_policies(request).await.expect_err("refused")
}

#[tokio::test]
async fn a_segment_follows_the_nearest_level_that_sets_diskless() {
    let (cluster, client) = with_topic().await;
    for (scope, is_on) in [("", true), ("public", false), ("public/default", true), (TOPIC, false)]
    {
        set_diskless(&client, scope, is_on).await;
        until_in_force(&client, is_on.then_some(1)).await;
    }
    let body = json!({"scope": TOPIC, "policies": {"diskless": 1}}).to_string();
    let headers = [("content-type", "application/json")];
    let (status, _, answer) =
        rest::call(&cluster, "PATCH", "/v1/policies", &headers, body.as_bytes()).await;
    assert_eq!((status, &answer["sources"]["diskless"]), (200, &json!("topic")), "{answer}");
    until_in_force(&client, Some(1)).await;
}

#[tokio::test]
async fn diskless_is_refused_without_an_object_store_and_below_its_feature_level() {
    let mut cluster = Cluster::start().await;
    let refusal = refusal_of(&cluster, 1).await;
    assert_eq!(reason(&refusal), Reason::NoColdStorage);
    assert!(refusal.message().contains("tier.url"), "{refusal}");
    assert_eq!(reason(&refusal_of(&cluster, 2).await), Reason::InvalidRequest);

    kill_and_hold_level(&mut cluster, Feature::Diskless.level() - 1).await;
    let bucket = Bucket::new();
    cluster.start_broker(|settings| bucket.configure(settings)).await;
    let refusal = refusal_of(&cluster, 1).await;
    assert!(refusal.message().contains("until every node is upgraded"), "{refusal}");
}

#[tokio::test]
async fn staged_bytes_are_shown_as_such_and_not_as_bytes_on_bookies() {
    const BYTES: u64 = 100_000;
    let (_cluster, client) = with_topic().await;
    set_diskless(&client, TOPIC, true).await;
    until_in_force(&client, Some(1)).await;
    client.producer(TOPIC).await.publish(1, vec![7; BYTES as usize]).await;

    let listed = console(&client).list_disk_usage(ListDiskUsageRequest::default()).await;
    let usage = listed.expect("listed").into_inner().sum.expect("a sum");
    assert!(usage.staged_bytes >= BYTES && usage.bookie_bytes < BYTES / 10, "{usage:?}");
    assert_eq!(tier::one(&client, TOPIC).await.bytes_staged, usage.staged_bytes);
    let topic = client.admin().describe_topic(DescribeTopicRequest { name: TOPIC.into() }).await;
    assert_eq!(topic.expect("described").into_inner().segments[0].staged_bytes, usage.staged_bytes);
}

#[tokio::test]
async fn a_publish_without_a_name_is_stored_although_many_that_wait_with_it_are_refused() {
    let (_cluster, client) = with_topic().await;
    set_diskless(&client, TOPIC, true).await;
    until_in_force(&client, Some(1)).await;
    let publish = async |number: u8, expected_offset| {
        let batch = Some(Batch { expected_offset, ..batch(0, 1, vec![b'a' + number; 1_000]) });
        let request = PublishRequest { topic: TOPIC.into(), batch, ..PublishRequest::default() };
        client.publisher().publish(request).await.map(drop).map_err(|status| reason(&status))
    };
    let refused = join_all((0..12).map(|number| publish(number, Some(99))));
    let (refused, valid) = tokio::join!(biased; refused, publish(12, None));
    assert_eq!((refused, valid), (vec![Err(Reason::UnexpectedOffset); 12], Ok(())));
}
