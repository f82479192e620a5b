//! Every protocol's clients are listed, are found by what they hold, and can be disconnected.

use geminga_proto::{admin::v1::ListClientsRequest, v1::ExplainRequest};
use serde_json::json;

use super::*;
use crate::connected::{disconnect, listed};

pub(super) async fn a_client_is_listed_once_where_it_is_connected_until_an_admin_ends_it<
    A: Adapter,
>() {
    let log = NamedTempFile::new().expect("a file");
    let (pair, [remote, _]) = two_brokers::<A>(|config| {
        config.auth.audit_file = (config.id == "broker-0").then(|| log.path().into());
    })
    .await;
    let cluster = &pair.cluster;
    let token = cluster.user("app", &["publish public"]).await;
    let admin = cluster.showing(&cluster.user("boss", &["admin public"]).await).await;
    let mut app = connected::<A>(&pair.other, &token).await;
    for _ in 0..2 {
        app.send(remote, Message::of("x")).await.expect("sent");
        app.stored().await.expect("stored");
    }
    let request = || ListClientsRequest { contains: "user:app".into(), ..Default::default() };
    let all = listed(&admin, request()).await;
    let [client] = &all[..] else { panic!("{all:?}") };
    let protocol = std::any::type_name::<A>().rsplit(':').next().expect("a name").to_lowercase();
    assert_eq!(
        [&*client.protocol, &client.broker, &client.tenant],
        [&*protocol, "broker-1", "public"]
    );
    assert!(client.address.starts_with("127.0.0.1:"), "{client:?}");
    let producers = client.activities.iter().filter(|one| one.is_producer && one.bytes > 0);
    let counted = producers.filter(|one| one.topic == remote.topic).map(|one| one.messages);
    assert_eq!(counted.sum::<u64>(), 2, "{client:?}");

    assert_eq!(disconnect(&admin, &client.id).await, Ok(true));
    assert_eq!(listed(&admin, request()).await, []);
    assert_eq!(disconnect(&admin, &client.id).await, Ok(false));
    assert_eq!(metric(cluster, "clients_disconnected"), 1);
    audited(&log, json!({"principal": "user:boss", "action": "operate", "resource": "public"}))
        .await;
}

pub(super) async fn the_holder_of_a_message_is_found_behind_a_relay<A: Application>() {
    let pair = Pair::start(|config| {
        config.lease_ttl = TIMEOUT;
        A::configure(config);
    })
    .await;
    A::prepare(&pair.cluster).await;
    let (cluster, admin) = (&pair.cluster, Client::of(&pair.other).await);
    let topic = queue_at(&admin, "broker-1").await.topic;
    let of = Subscription { topic, name: A::QUEUE.unwrap_or("s").into(), is_typed: false };
    let mut holder = retried(async || {
        let mut holder = A::connect(cluster.broker(), None).await?;
        holder.subscribe(cluster, &of).await.map(|()| holder)
    })
    .await;
    Protocol::Grpc.write(cluster, topic, &Sent::of("x")).await.expect("stored");
    until("it is delivered", async || holder.receive(&of).await.ok()?.pop()).await;

    let mut request = ListClientsRequest { topic: topic.into(), ..Default::default() };
    // The adapter of a protocol with groups commits offsets without being a member.
    if !A::HAS_GROUPS {
        let explain = ExplainRequest {
            topic: topic.into(),
            subscription: of.name.clone(),
            ..Default::default()
        };
        let explained = admin.subscriber().explain(explain).await.expect("explained").into_inner();
        request.consumer.clone_from(&explained.segments[0].held[0].consumer);
        request.subscription.clone_from(&of.name);
    }
    let mut all = listed(&admin, request.clone()).await;
    all.retain(|client| !client.activities[0].is_producer);
    let [client] = &all[..] else { panic!("{request:?}: {all:?}") };
    assert_eq!((&*client.broker, client.activities[0].messages), ("broker-0", 1), "{client:?}");
}
