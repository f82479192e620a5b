//! The settings are checked, stored, compared and changed.

use geminga_proto::{
    admin::v1::{CreateSubscriptionRequest, UpdateSubscriptionRequest},
    reason::Reason,
    v1::{OpenConsume, QueueSettings, SubscriptionType},
};

use super::{create, filtered, refusing, started_with, update};
use crate::{
    access::on,
    harness::{Cluster, fact, open_consume, reason, refused},
    newer::set_level,
    types::{TOPIC, retrying, started},
};

#[tokio::test]
async fn queue_settings_are_compared_and_survive_an_update_that_does_not_know_them() {
    let queue = QueueSettings { ttl_ms: Some(60_000), ..filtered("n > 1") };
    let (cluster, client) = started_with(queue.clone()).await;
    assert_eq!(create(&client, queue.clone()).await.expect("the same").queue, Some(queue.clone()));
    let other = create(&client, filtered("n > 1")).await.expect_err("it differs");
    assert!(other.message().contains("ttl_ms is 60000, requested none"), "{other:?}");
    let open = |queue, resumes| OpenConsume { queue, resumes, ..open_consume(TOPIC, "s") };
    let none = Some(QueueSettings::default());
    client.open_consumer(open(none.clone(), false)).await.expect("the stored ones apply");
    client.open_consumer(open(none, true)).await.expect("a running consumer outlives a change");
    client.open_consumer(open(None, false)).await.expect("any will do");

    let (topic, name) = (TOPIC.to_owned(), "s".to_owned());
    let settings = Some(retrying(SubscriptionType::Shared, 7));
    let older =
        UpdateSubscriptionRequest { topic, name, settings, queue: None, fields: Vec::new() };
    client.admin().update_subscription(older).await.expect("updated");
    assert_eq!(cluster.subscription(TOPIC, "s").await.queue, Some(queue));
    let cleared = update(&client, QueueSettings::default()).await.expect("updated");
    let attempts_max = cleared.settings.and_then(|all| all.retry).map(|retry| retry.attempts_max);
    assert_eq!((cleared.queue, attempts_max), (None, Some(7)));
}

#[tokio::test]
async fn invalid_queue_settings_are_refused_and_a_syntax_error_has_its_position() {
    let (_cluster, client) = started().await;
    let wrong = create(&client, filtered("n = 1 AND AND")).await.expect_err("no condition");
    assert_eq!((reason(&wrong), fact(&wrong, "position")), (Reason::InvalidFilter, "11".into()));
    for queue in [
        QueueSettings { priority_max: 32, ..QueueSettings::default() },
        QueueSettings { ttl_ms: Some(u64::MAX), ..QueueSettings::default() },
        QueueSettings { expires_ms: u64::MAX, ..QueueSettings::default() },
        QueueSettings { expired: 9, ..QueueSettings::default() },
        QueueSettings { overflow: 9, ..QueueSettings::default() },
    ] {
        assert_eq!(refused(create(&client, queue).await), Reason::InvalidRequest);
    }
    let queue = Some(QueueSettings { priority_max: 3, ..QueueSettings::default() });
    let (topic, name) = (TOPIC.to_owned(), "s".to_owned());
    let exclusive = CreateSubscriptionRequest { topic, name, queue, ..Default::default() };
    assert_eq!(
        refused(client.admin().create_subscription(exclusive).await),
        Reason::InvalidRequest
    );
    let no_reader = OpenConsume { filter: "n = 1".into(), ..open_consume(TOPIC, "s") };
    assert_eq!(refused(client.open_consumer(no_reader).await), Reason::InvalidRequest);
    create(&client, QueueSettings::default()).await.expect("nothing was stored before");
}

#[tokio::test]
async fn queue_settings_wait_for_feature_level_14() {
    let mut cluster = Cluster::start().await;
    cluster.kill().await;
    set_level(&cluster, 13).await;
    cluster.start_broker(|settings| settings.broker.feature_level_max = 13).await;
    let client = cluster.client().await;
    client.topic(TOPIC, 1).await;
    let early =
        create(&client, filtered("n = 1")).await.expect_err("an older broker would ignore it");
    assert_eq!(reason(&early), Reason::InvalidRequest);
    create(&client, QueueSettings::default()).await.expect("a plain one is created");
}

#[tokio::test]
async fn only_a_manager_of_the_topic_sets_a_limit_that_refuses_its_producers() {
    let cluster = Cluster::start_with(on).await;
    let admin = cluster.client().await;
    admin.topic(TOPIC, 1).await;
    let token = cluster.user("worker", &["manage public/default/t:s"]).await;
    let worker = cluster.showing(&token).await;
    assert_eq!(refused(create(&worker, refusing(0)).await), Reason::PermissionDenied);
    let open = OpenConsume { queue: Some(refusing(0)), ..open_consume(TOPIC, "s") };
    assert_eq!(refused(worker.open_consumer(open).await), Reason::PermissionDenied);
    create(&admin, refusing(9)).await.expect("created");
    assert_eq!(refused(update(&worker, refusing(0)).await), Reason::PermissionDenied);
    let same_limit = QueueSettings { ttl_ms: Some(1), ..refusing(9) };
    update(&worker, same_limit).await.expect("the limit may stay");
}
