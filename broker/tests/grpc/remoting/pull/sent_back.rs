//! Messages that a client sends whole to its retry topic.

use super::*;

const POINTER: &str = "__GEMINGA_POINTER";

/// The group's topic has the messages `a` and `b`.
async fn guarded() -> Cluster {
    let cluster = Cluster::start_with(|config| {
        listening(config);
        on(config);
    })
    .await;
    cluster.client().await.topic(TOPIC, 1).await;
    send(&cluster, "ab").await;
    cluster
}

async fn client_with(cluster: &Cluster, user: &str, grants: &[&str]) -> Member {
    let mut client = Member::of(cluster.broker(), "g").await;
    client.remote.token = Some(cluster.user(user, grants).await);
    client
}

async fn member_with(cluster: &Cluster, user: &str, grants: &[&str]) -> Member {
    let mut member = client_with(cluster, user, grants).await;
    member.beat(PUSH, "*").await;
    member
}

/// As Java's client does it, but with another body and tag.
async fn send_forged(member: &mut Member, properties: &BTreeMap<String, String>) -> i32 {
    let mut text = "RETRY_TOPIC\u{1}t\u{2}DELAY\u{1}1\u{2}".to_owned();
    text.extend(properties.iter().map(|(name, value)| format!("{name}\u{1}{value}\u{2}")));
    let send = member.asking(code::SEND_MESSAGE, RETRY).with_body("forged");
    member.remote.call(send.with("properties", text + "TAGS\u{1}forged")).await.code
}

#[tokio::test]
async fn a_send_to_the_retry_topic_is_a_retry_and_from_an_orderly_group_a_dead_letter() {
    let (cluster, _) = started().await;
    let mut member = Member::join(&cluster, "g", PUSH, "*").await;
    let send = member.asking(code::SEND_MESSAGE, RETRY).with("sysFlag", 0).with("flag", 0);
    let send = send.with("properties", "RETRY_TOPIC\u{1}t\u{2}DELAY\u{1}1\u{2}");
    let send = send.with("reconsumeTimes", 2).with("maxReconsumeTimes", 16);
    member.remote.ok(send.clone().with_body("again")).await;
    let got = member.next(RETRY, 0).await;
    assert_eq!((&*got.body, got.reconsume_times), ("again", 2));
    member.lock("*").await;
    member.remote.ok(send.with_body("dead")).await;
    let letters = member.remote.ok(member.pulling("%DLQ%g", 0, 4)).await;
    assert_eq!(outcome(&letters), found("dead", 1));
}

#[tokio::test]
async fn a_consumer_sends_back_the_stored_message_whatever_content_it_supplies() {
    let cluster = guarded().await;
    // The creator of the group decides whether its dead letters are in `%DLQ%g`.
    let mut owner = client_with(&cluster, "owner", &["manage public/default"]).await;
    assert_eq!(owner.offset("t").await, Some(0));
    let mut member = member_with(&cluster, "ann", &["consume public/default/t"]).await;
    assert_eq!(member.offset("t").await, Some(0));
    let first = member.next("t", 1).await;
    assert_eq!(send_forged(&mut member, &first.properties).await, 0);
    let second = member.next(RETRY, 0).await;
    assert_eq!((&*second.body, &*second.properties["TAGS"], second.reconsume_times), ("b", "b", 1));
    member.lock("*").await;
    assert_eq!(send_forged(&mut member, &second.properties).await, 0);
    // A broker of 0.4.0 has delivered this one.
    let mut without_pointer = member.next("t", 0).await.properties;
    without_pointer.remove(POINTER).expect("it had one");
    assert_eq!(send_forged(&mut member, &without_pointer).await, 0);
    let letters = owner.remote.ok(owner.pulling("%DLQ%g", 0, 4)).await;
    assert_eq!(outcome(&letters), found("ba", 2));
}

#[tokio::test]
async fn only_a_publisher_of_the_topic_can_send_back_a_message_that_is_not_stored() {
    let cluster = guarded().await;
    let mut member = member_with(&cluster, "ann", &["consume public/default/t"]).await;
    assert_eq!(member.offset("t").await, Some(0));
    for (name, value) in [("UNIQ_KEY", "new"), (POINTER, "0.0"), (POINTER, "9.0"), (POINTER, "?")] {
        let properties = [(name.to_owned(), value.to_owned())].into();
        assert_eq!(
            send_forged(&mut member, &properties).await,
            Code::NoPermission as i32,
            "{value}"
        );
    }
    let stored = member.next("t", 0).await.properties;
    let mut stranger = client_with(&cluster, "bob", &["consume public/default/u"]).await;
    assert_eq!(send_forged(&mut stranger, &stored).await, Code::NoPermission as i32);

    let grants = ["consume public/default/t", "publish public/default/t"];
    let mut publisher = client_with(&cluster, "shop", &grants).await;
    let other_topic = [("RETRY_TOPIC".to_owned(), "u".to_owned())].into();
    assert_eq!(send_forged(&mut publisher, &other_topic).await, 0);
    let got = member.next(RETRY, 0).await;
    assert_eq!((got.offset, &*got.body, &*got.properties["RETRY_TOPIC"]), (0, "forged", "t"));
}

#[tokio::test]
async fn a_consumer_can_give_up_a_deleted_message_and_nothing_is_stored() {
    let cluster = Cluster::start_as(|settings| {
        listening(&mut settings.broker);
        on(&mut settings.broker);
        (settings.managed.roll_bytes, settings.managed.dedup_snapshot_bytes) = (1_000, 500);
    })
    .await;
    cluster.client().await.topic(TOPIC, 1).await;
    let large = Message { value: Some("x".repeat(1_000).into()), ..Message::default() };
    for _ in 0..4 {
        send_all(&cluster, vec![large.clone()]).await;
    }
    let mut owner = client_with(&cluster, "owner", &["manage public/default"]).await;
    assert_eq!(owner.offset("t").await, Some(0));
    let mut member = member_with(&cluster, "ann", &["consume public/default/t"]).await;
    let poison = member.next("t", 0).await;
    let short = Policies { ttl_ms: Some(1_000), retention_ms: Some(0), ..Policies::default() };
    set(&cluster.client().await, TOPIC, short, &[]).await;
    let is_deleted = async || {
        let mut asker = Member::of(cluster.broker(), "g").await;
        asker.remote.token.clone_from(&owner.remote.token);
        let first = asker.remote.ok(asker.asking(code::GET_MIN_OFFSET, "t")).await;
        first.parse::<u64>("offset").expect("set") > 0
    };
    eventually("the message is deleted", is_deleted).await;
    member.lock("*").await;
    assert_eq!(send_forged(&mut member, &poison.properties).await, 0);

    let long = Policies { ttl_ms: Some(3_600_000), ..Policies::default() };
    set(&cluster.client().await, TOPIC, long, &[]).await;
    send(&cluster, "a").await;
    let stored = member.next("t", 4).await;
    assert_eq!(send_forged(&mut member, &stored.properties).await, 0);
    let letters = owner.remote.ok(owner.pulling("%DLQ%g", 0, 4)).await;
    assert_eq!(outcome(&letters), found("a", 1));
}
