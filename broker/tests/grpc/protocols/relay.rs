//! A request at a broker that is not the owner is relayed in the caller's name (O6, S2).

use geminga_broker::config::Mode;
use serde_json::json;

use super::*;

pub(super) async fn every_broker_serves_every_segment<A: Adapter>() {
    let (pair, segments) = two_brokers::<A>(|_| {}).await;
    let token = pair.cluster.user("app", &["publish public", "consume public"]).await;
    let mut here = connected::<A>(pair.cluster.broker(), &token).await;
    let mut there = connected::<A>(&pair.other, &token).await;
    for segment in segments {
        assert_eq!(here.publish(segment, "here").await, Ok(0));
        assert_eq!(there.publish(segment, "there").await, Ok(1));
        assert_eq!(there.read(segment, 0).await.as_deref(), Ok("here"));
        assert_eq!(here.read(segment, 1).await.as_deref(), Ok("there"));
    }
}

pub(super) async fn the_owner_checks_the_grants_of_the_caller<A: Adapter>() {
    let log = NamedTempFile::new().expect("a file");
    // The relaying broker denies nothing, so every denial is the owner's.
    let (pair, [_, remote]) = two_brokers::<A>(|config| match &*config.id {
        "broker-0" => config.auth.mode = Mode::Observe,
        _ => config.auth.audit_file = Some(log.path().into()),
    })
    .await;
    let cluster = &pair.cluster;
    let user = async |name: &str, grant: &str| {
        let token = cluster.user(name, &[grant]).await;
        connected::<A>(cluster.broker(), &token).await
    };
    let mut producer = user("producer", "publish public").await;
    let mut consumer = user("consumer", "consume public").await;
    assert_eq!(producer.publish(remote, "x").await, Ok(0));
    assert_eq!(consumer.read(remote, 0).await.as_deref(), Ok("x"));
    assert_eq!(consumer.publish(remote, "y").await, Err(Refused::Denied));
    assert_eq!(producer.read(remote, 0).await, Err(Refused::Denied));
    for (principal, action) in [("user:consumer", "publish"), ("user:producer", "consume")] {
        let line = json!({
            "broker": "broker-1", "principal": principal, "action": action, "verdict": "refused",
        });
        audited(&log, line).await;
    }
    cluster.revoke("user:producer publish public").await;
    let ended = until("access ends", async || producer.publish(remote, "z").await.err()).await;
    assert_eq!(ended, Refused::Denied);
}
