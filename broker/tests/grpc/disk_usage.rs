//! The stored bytes by tenant and topic, and the reasons why they are kept.

use std::time::Duration;

use geminga_managed_ledger::ColdStorage;
use geminga_proto::{
    admin::v1::{DescribeTopicRequest, DiskUsage, KeeperKind, ListDiskUsageRequest},
    v1::{OpenPublish, Route, SubscriptionType},
};
use geminga_runtime::telemetry::MetricsRegistry;

use crate::{
    access::on,
    console::console,
    harness::{Client, Cluster, Pair, Settings, eventually},
    messages::subscribed,
    tier::{TOPIC, eager, fill, offload, set, small},
};

async fn largest(client: &Client) -> DiskUsage {
    let listed = console(client).list_disk_usage(ListDiskUsageRequest::default()).await;
    listed.expect("listed").into_inner().topics.into_iter().next().unwrap_or_default()
}

fn kinds(usage: &DiskUsage) -> Vec<KeeperKind> {
    usage.keepers.iter().map(|keeper| keeper.kind()).collect()
}

#[tokio::test]
async fn any_broker_counts_the_open_ledgers_of_all_within_the_caller_s_grants() {
    let pair = Pair::start(on).await;
    let admin = subscribed(&pair.cluster, 16, SubscriptionType::Shared).await;
    for segment in 0..16 {
        let (topic, route) = (TOPIC.into(), Route::Relay.into());
        let open = OpenPublish { topic, segment, route, ..OpenPublish::default() };
        admin.open_producer(open).await.expect("opened").publish(1, vec![7_u8; 10_000]).await;
    }
    let usage = largest(&admin).await;
    assert!((160_000..170_000).contains(&usage.bookie_bytes), "{usage:?}");
    assert_eq!(kinds(&usage), [KeeperKind::Subscription, KeeperKind::NoRetention]);
    assert_eq!(usage.keepers[0].bytes, usage.bookie_bytes);
    assert_eq!(usage.keepers[0].command, format!("geminga sub explain {TOPIC} s"));
    for (user, grant, sees) in [
        ("all", "view public", 1),
        ("other", "admin public/default/u", 0),
        ("writer", "publish public", 0),
    ] {
        let client = pair.cluster.showing(&pair.cluster.user(user, &[grant]).await).await;
        let listed = console(&client).list_disk_usage(ListDiskUsageRequest::default()).await;
        let listed = listed.expect("listed").into_inner();
        let of_tenants: u64 = listed.tenants.iter().map(|tenant| tenant.bookie_bytes).sum();
        assert_eq!((listed.total, of_tenants), (sees, sees * usage.bookie_bytes), "{user}");
    }
}

#[tokio::test]
async fn an_offloaded_topic_is_explained_after_a_restart_without_a_load() {
    let cold = ColdStorage::in_memory();
    let settings = |settings: &mut Settings| {
        small(&cold)(settings);
        settings.broker.unload_after = Duration::from_millis(100);
        settings.broker.sample_interval = Duration::from_millis(100);
    };
    let mut cluster = Cluster::start_as(settings).await;
    let client = subscribed(&cluster, 1, SubscriptionType::Shared).await;
    set(&client, TOPIC, eager(), &[]).await;
    fill(&mut client.producer(TOPIC).await).await;
    offload(&client, TOPIC).await.expect("offloaded");
    eventually("it is unloaded", async || {
        let described =
            client.admin().describe_topic(DescribeTopicRequest { name: TOPIC.into() }).await;
        described.expect("described").into_inner().segments[0].summarized
    })
    .await;
    cluster.broker.take().expect("it runs").shutdown(Duration::from_secs(1)).await;
    cluster.registry = MetricsRegistry::new();
    cluster.start_broker(settings).await;
    let client = cluster.client().await;
    eventually("it is listed", async || largest(&client).await.name == TOPIC).await;
    let usage = largest(&client).await;
    assert!(usage.object_bytes > 0 && usage.bookie_bytes < usage.keepers[0].bytes, "{usage:?}");
    assert_eq!(kinds(&usage)[..2], [KeeperKind::Subscription, KeeperKind::Retention]);
    assert_eq!(cluster.metric("geminga_broker_segment_load_duration_seconds_count"), 0);
}
