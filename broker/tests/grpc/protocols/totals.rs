//! A tenant's totals.

use super::*;
use crate::harness::eventually;

pub(super) async fn a_tenant_at_its_totals_is_refused_and_still_reads<A: Adapter>() {
    let cluster =
        one_broker::<A>(|config| config.sample_interval = Duration::from_millis(50)).await;
    let (broker, user) = (cluster.broker(), cluster.user("public/app", &["manage public"]).await);
    let connect = async || connect_and_publish::<A>(broker, Some(&user), FIRST).await;
    let refusals =
        |reason: &str| metric(&cluster, &format!(r#"refused_total{{reason="{reason}"}}"#));
    let set = async |policies| set_policies(&cluster, "public", policies, &[]).await;
    let mut first = connect().await.expect("stored");

    set(Policies { tenant_connections_max: Some(1), ..Policies::default() }).await;
    assert!(connect().await.is_err());
    assert_eq!(refusals("TENANT_LIMIT"), 1);
    first.send(FIRST, Message::of("x")).await.expect("sent");
    assert_eq!(first.stored().await, Ok(()));

    let policies = Policies { tenant_segments_max: Some(1), ..Policies::default() };
    set_policies(&cluster, "public", policies, &["tenant_connections_max"]).await;
    let refused = first.create_topic("public/default/new").await.expect_err("one too many");
    assert!(refused == Refused::Unsupported || refusals("TENANT_LIMIT") > 1, "{refused:?}");

    set(Policies { tenant_stored_bytes_max: Some(1), ..Policies::default() }).await;
    let stored = r#"tenant_usage{tenant="public",policy="tenant_stored_bytes_max"}"#;
    eventually("the bytes are counted", async || metric(&cluster, stored) > 0).await;
    let mut waits = connected::<A>(broker, &user).await;
    if A::ROUTES_TO_QUEUES {
        waits.send(FIRST, Message::of("x")).await.expect("sent");
    } else {
        assert!(connect().await.is_err());
    }
    assert_eq!(metric(&cluster, "publish_messages_total"), 2);
    assert_eq!(connected::<A>(broker, &user).await.read(FIRST, 0).await, Ok("x".to_owned()));

    set_policies(&cluster, "public", Policies::default(), &["tenant_stored_bytes_max"]).await;
    if A::ROUTES_TO_QUEUES {
        assert_eq!(waits.stored().await, Ok(()));
    }
    until("it publishes again", async || connect().await.ok()).await;
}

#[tokio::test]
async fn a_full_default_tenant_locks_out_no_pulsar_login_and_no_cluster_admin() {
    use crate::{kafka::adapter::Kafka, pulsar::adapter::Pulsar};
    let cluster = one_broker::<Pulsar>(Kafka::configure).await;
    let user = cluster.user("app", &["publish public"]).await;
    let policies = Policies { tenant_connections_max: Some(0), ..Policies::default() };
    set_policies(&cluster, "public", policies, &[]).await;
    connected::<Pulsar>(cluster.broker(), &user).await;
    admin::<Kafka>(cluster.broker())
        .await
        .create_topic("public/default/new")
        .await
        .expect("created");
}

#[tokio::test]
async fn a_connection_that_only_pulls_by_offset_counts_in_its_tenants_total() {
    use crate::remoting::adapter::RocketMq;
    let cluster = one_broker::<RocketMq>(|_| {}).await;
    let (broker, user) = (cluster.broker(), cluster.user("public/app", &["manage public"]).await);
    let first = connect_and_publish::<RocketMq>(broker, Some(&user), FIRST).await;
    let mut first = first.expect("stored");
    let policies = Policies { tenant_connections_max: Some(1), ..Policies::default() };
    set_policies(&cluster, "public", policies, &[]).await;
    assert!(connected::<RocketMq>(broker, &user).await.read(FIRST, 0).await.is_err());
    assert_eq!(metric(&cluster, r#"refused_total{reason="TENANT_LIMIT"}"#), 1);
    assert_eq!(first.read(FIRST, 0).await, Ok("x".to_owned()));
}
