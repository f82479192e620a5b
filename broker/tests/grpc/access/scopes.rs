//! The role `declare`, scopes with patterns, and RabbitMQ's permissions.

use geminga_proto::{
    access::Scope,
    admin::v1::{AmqpTopicPermission, CreateSubscriptionRequest, SetAmqpPermissionsRequest},
    names::NamespaceName,
    reason::Reason,
    v1::{ExpiredAction, QueueSettings, RetryPolicy, SubscriptionSettings},
};

use super::{TOPIC, grant, name, on};
use crate::{
    harness::{Cluster, open_consume, refused},
    newer::kill_and_hold_level,
};

const DENIED: Reason = Reason::PermissionDenied;

fn reading(read: &str) -> SetAmqpPermissionsRequest {
    SetAmqpPermissionsRequest {
        principal: "user:a".into(),
        namespace: "public/default".into(),
        read: read.into(),
        ..Default::default()
    }
}

#[tokio::test]
async fn a_declarer_creates_a_subscription_but_none_that_would_show_it_messages() {
    let cluster = Cluster::start_with(on).await;
    let token = cluster.user("a", &["declare public/default", "manage public/default/*dlq"]).await;
    let client = cluster.showing(&token).await;
    cluster.client().await.topic(TOPIC, 1).await;
    let plain = || CreateSubscriptionRequest {
        topic: TOPIC.into(),
        name: "s".into(),
        ..Default::default()
    };
    let retry = RetryPolicy {
        attempts_max: 1,
        dead_letter_topic: "public/default/own-dlq".into(),
        ..Default::default()
    };
    let expiring =
        QueueSettings { expired: ExpiredAction::DeadLetter.into(), ..Default::default() };
    for (settings, queue) in [
        (Some(SubscriptionSettings { retry: Some(retry), ..Default::default() }), None),
        (None, Some(expiring)),
        (None, Some(QueueSettings { filter: "pin > 5000".into(), ..Default::default() })),
    ] {
        let request = CreateSubscriptionRequest { settings, queue, ..plain() };
        assert_eq!(refused(client.admin().create_subscription(request).await), DENIED);
    }
    client.admin().create_subscription(plain()).await.expect("created");
    assert_eq!(refused(client.open_consumer(open_consume(TOPIC, "s")).await), DENIED);
}

#[tokio::test]
async fn a_grant_on_a_group_reserves_its_name_and_opens_no_topic() {
    let cluster = Cluster::start_with(on).await;
    cluster.client().await.topic(TOPIC, 1).await;
    let (topic, group) = ("consume public/default/t", "consume public/default/group/pay*");
    for (user, grants, subscription, is_allowed) in [
        ("early", &[topic][..], "pay0", true),
        ("owner", &[topic, group], "pay1", true),
        ("other", &[topic], "pay2", false),
        ("other", &[], "free", true),
        ("topicless", &[group], "pay3", false),
        ("named", &["consume public/default/t:pay4"], "pay4", true),
        ("any", &[topic, "consume public/default/group/*"], "pay5", true),
        ("other", &[], "still-free", true),
    ] {
        let client = cluster.showing(&cluster.user(user, grants).await).await;
        let opened = client.open_consumer(open_consume(TOPIC, subscription)).await;
        assert_eq!(opened.is_ok(), is_allowed, "{user} on {subscription}");
    }
    let useless = grant("user:a view public/default/group/g");
    assert!(cluster.admin().await.add_grant(&useless).await.is_err());
}

#[tokio::test]
async fn permissions_read_back_and_replace_only_the_grants_on_amqp_names() {
    let cluster = Cluster::start_with(on).await;
    let (admin, user) = (cluster.admin().await, name("user:a"));
    let namespace = NamespaceName::parse("public/default").expect("a name");
    cluster.grant("user:a view public/default/t").await;
    let scopes = async || {
        let grants = admin.grants(Some(&user), &Scope::Cluster).await.expect("listed");
        Vec::from_iter(grants.into_iter().map(|grant| grant.scope))
    };
    let many = reading(&"(a|b)".repeat(8));
    let dry = SetAmqpPermissionsRequest { validate_only: true, ..many.clone() };
    assert_eq!(admin.set_amqp_permissions(dry).await.expect("valid").grants.len(), 256);
    assert_eq!(scopes().await, [TOPIC]);
    let topics = vec![AmqpTopicPermission { exchange: "news".into(), ..Default::default() }];
    assert!(
        admin
            .set_amqp_permissions(SetAmqpPermissionsRequest { topics, ..many })
            .await
            .expect("set")
            .created
    );
    assert_eq!(scopes().await.len(), 257);

    let next = SetAmqpPermissionsRequest { keep_topics: true, ..reading("^(jobs|news)$") };
    let set = admin.set_amqp_permissions(next).await.expect("set");
    assert_eq!((set.created, set.allows_less.len()), (false, 1));
    assert!(admin.set_amqp_permissions(reading("(")).await.is_err());
    assert_eq!(scopes().await, [TOPIC, "public/default/amqp/jobs"]);
    assert_eq!(admin.amqp_permissions(&namespace).await.expect("listed")[0].read, "^(jobs|news)$");

    for existed in [true, false] {
        assert_eq!(
            admin.delete_amqp_permissions(&user, &namespace).await.expect("deleted"),
            existed
        );
    }
    assert_eq!(scopes().await, [TOPIC]);
    admin.set_amqp_permissions(reading(".*")).await.expect("set");
    admin.delete_principal(&user).await.expect("deleted");
    assert!(admin.amqp_permissions(&namespace).await.expect("listed").is_empty());
}

#[tokio::test]
async fn grants_that_an_older_broker_cannot_read_wait_for_the_upgrade() {
    let mut cluster = Cluster::start_with(on).await;
    kill_and_hold_level(&mut cluster, 16).await;
    cluster.start_broker(|settings| on(&mut settings.broker)).await;
    let admin = cluster.admin().await;
    let mut errors = vec![admin.set_amqp_permissions(reading(".*")).await.expect_err("too early")];
    for text in ["user:a declare public", "user:a view public/default/*t"] {
        errors.push(admin.add_grant(&grant(text)).await.expect_err("too early"));
    }
    assert!(errors.iter().all(|error| error.to_string().contains("upgraded")), "{errors:?}");
}
