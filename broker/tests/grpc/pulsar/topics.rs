//! The handshake, lookups, topic lists, schemas, and input that is no command.

use std::cell::Cell;

use geminga_proto::{
    admin::v1::{CreateTopicRequest, UpdateTopicRequest},
    reason::Reason,
    v1::Partitioner,
};
use tokio::io::AsyncWriteExt;

use super::*;
use crate::{harness::refused, logs::Warnings};

const CPP: &str = "Pulsar-CPP-v3.7.0";

pub(super) async fn partitions(
    wire: &mut Wire,
    topic: &str,
    creates: bool,
) -> Result<u32, ServerError> {
    let request =
        pb::Partitions { topic: topic.into(), request_id: 0, auto_creation: Some(creates) };
    let response = wire.ask(Kind::Partitions, &request, Kind::PartitionsResponse).await;
    let response: pb::PartitionsResponse = response.expect("a response");
    response.partitions.ok_or(response.error())
}

async fn lookup(wire: &mut Wire, topic: String) -> pb::LookupResponse {
    let request = pb::Lookup { topic, ..Default::default() };
    wire.ask(Kind::Lookup, &request, Kind::LookupResponse).await.expect("a response")
}

/// The topics of `public/default`.
async fn list(wire: &mut Wire, request: pb::Topics) -> Vec<String> {
    let request = pb::Topics { namespace: "public/default".into(), ..request };
    let listed = wire.ask::<pb::TopicsResponse>(Kind::Topics, &request, Kind::TopicsResponse);
    listed.await.expect("listed").topics
}

#[tokio::test]
async fn topics_show_their_partitions_and_a_missing_one_is_created_on_first_use() {
    let (cluster, mut wire) = start().await;
    let features = wire.connected.features.expect("features");
    assert!(
        features.partitions_without_auto_creation() && wire.connected.max_message_size == 5 << 20
    );
    cluster.client().await.topic(TOPIC, 2).await;
    for (topic, creates, expected) in [
        ("t", false, Ok(2)),
        ("t-partition-1", false, Ok(0)),
        ("new", true, Ok(0)),
        ("new", false, Err(ServerError::TopicNotFound)),
        ("public/nowhere/t", true, Err(ServerError::TopicNotFound)),
        ("non-persistent://public/default/t", true, Ok(0)),
        ("other://public/default/t", true, Err(ServerError::NotAllowedError)),
        ("persistent://pulsar/system/transaction_coordinator_assign", true, Ok(1)),
    ] {
        assert_eq!(partitions(&mut wire, topic, creates).await, expected, "{topic}");
    }
    assert_eq!(code(wire.open(&producer(0, "t")).await), ServerError::NotAllowedError);
    assert_eq!(code(wire.open(&producer(0, "t-partition-2")).await), ServerError::TopicNotFound);
    wire.open(&producer(0, "k=v")).await.expect("created");
    let request = pb::Topics { namespace: "public/default".into(), ..Default::default() };
    let listed = wire.ask(Kind::Topics, &request, Kind::TopicsResponse).await;
    let listed: pb::TopicsResponse = listed.expect("listed");
    let expected = ["k=v", "t-partition-0", "t-partition-1"];
    assert_eq!(listed.topics, expected.map(|name| format!("persistent://public/default/{name}")));
    assert!(lookup(&mut wire, "t-partition-1".into()).await.proxy_through_service_url());
}

#[tokio::test]
async fn after_a_split_only_producers_may_keep_the_plain_name_of_a_topic_that_had_no_partitions() {
    let (cluster, mut wire) = start().await;
    let client = cluster.client().await;
    client.topic(TOPIC, 1).await;
    wire.subscribe(&reader(0, "t", EARLIEST), 1).await.expect("subscribed");
    assert_eq!(crate::splitting::unordered(&client).await.len(), 1);
    crate::splitting::split(&client, 0).await;
    assert_eq!(partitions(&mut wire, "t", false).await, Ok(2));
    for (producer_id, name) in [(0, "t-partition-1"), (1, "t")] {
        wire.open(&producer(producer_id, name)).await.expect("opened");
    }
    let reconnected = consumer(1, "t", Sharing::Exclusive);
    assert_eq!(code(wire.subscribe(&reconnected, 1).await), ServerError::NotAllowedError);
}

#[tokio::test]
async fn a_pattern_consumer_gets_what_a_new_topic_had_before_the_poll_that_found_it() {
    let (cluster, mut polls) = start().await;
    // Clients poll and consume on different connections.
    let mut wire = Wire::to(cluster.broker()).await;
    for (id, topic, backlog) in [(0, "old", 0), (1, "new", 1)] {
        wire.open(&producer(id, topic)).await.expect("opened");
        wire.publish_as(pb::Send { producer_id: id, ..Default::default() }, &single("x")).await;
        list(&mut polls, pb::Topics::default()).await;
        let latest = pb::Subscribe { from_earliest: None, ..consumer(id, topic, Sharing::Shared) };
        wire.subscribe(&latest, 0).await.expect("subscribed");
        let cursors = cluster.subscription(&format!("public/default/{topic}"), "s").await.cursors;
        assert_eq!(cursors[0].backlog_messages, backlog, "{topic}");
    }
}

#[tokio::test]
async fn a_consumer_that_says_it_has_a_pattern_reads_a_new_topic_whole_wherever_it_has_polled() {
    let (cluster, mut wire) = start().await;
    // Java's and Go's pattern consumers create no topic. Java's others say that they do.
    for (id, topic, creates_topic, backlog) in [(0, "found", false, 1), (1, "named", true, 0)] {
        wire.open(&producer(id, topic)).await.expect("opened");
        wire.publish_as(pb::Send { producer_id: id, ..Default::default() }, &single("x")).await;
        for _poll in 0..if creates_topic { 2 } else { 0 } {
            list(&mut wire, pb::Topics::default()).await;
        }
        let latest = pb::Subscribe {
            from_earliest: None,
            creates_topic: Some(creates_topic),
            ..consumer(id, topic, Sharing::Shared)
        };
        wire.subscribe(&latest, 0).await.expect("subscribed");
        let cursors = cluster.subscription(&format!("public/default/{topic}"), "s").await.cursors;
        assert_eq!(cursors[0].backlog_messages, backlog, "{topic}");
    }
}

/// Creates a topic with one message.
async fn write_new(cluster: &Cluster, topic: &str) {
    let mut wire = Wire::to(cluster.broker()).await;
    wire.open(&producer(0, topic)).await.expect("opened");
    wire.publish_as(pb::Send::default(), &single("x")).await;
}

/// The backlog of a subscription that a C++ consumer creates at the latest message.
async fn backlog_at_latest(cluster: &Cluster, topic: &str) -> u64 {
    let mut wire = Wire::connect(cluster.broker(), CPP, None).await.expect("connected");
    let latest = pb::Subscribe { from_earliest: None, ..consumer(0, topic, Sharing::Shared) };
    wire.subscribe(&latest, 0).await.expect("subscribed");
    cluster.subscription(&format!("public/default/{topic}"), "s").await.cursors[0].backlog_messages
}

#[tokio::test]
async fn a_cpp_pattern_consumer_reads_a_new_topic_whole_although_it_polls_another_broker() {
    let (warnings, pair) = (Warnings::capture(), Pair::start(listens).await);
    let skips = || warnings.with("starts behind the first messages");
    write_new(&pair.cluster, "named").await;
    assert_eq!(backlog_at_latest(&pair.cluster, "named").await, 0, "without a poll");
    assert!(skips().len() == 1 && skips()[0].contains("sub seek public/default/named s"));

    let mut polls = Wire::connect(&pair.other, CPP, None).await.expect("connected");
    list(&mut polls, pb::Topics::default()).await;
    // On a starved machine the other broker's answer may be late, so each try has its own topic.
    let tries = Cell::new(0);
    eventually("a topic is read whole", async || {
        let topic = format!("found{}", tries.replace(tries.get() + 1));
        write_new(&pair.cluster, &topic).await;
        eventually("a poll finds it", async || {
            let mut polls = Wire::connect(&pair.other, CPP, None).await.expect("connected");
            list(&mut polls, pb::Topics::default()).await.iter().any(|name| name.ends_with(&topic))
        })
        .await;
        backlog_at_latest(&pair.cluster, &topic).await == 1
    })
    .await;
    assert_eq!(skips().len(), tries.get(), "none for the last topic");
}

#[tokio::test]
async fn a_list_over_http_is_a_poll_if_the_cpp_library_asks_for_it() {
    let (cluster, _) = start().await;
    for (topic, agent, backlog) in [("listed", JAVA, 0), ("found", CPP, 1)] {
        let lists_it = async || {
            let (path, headers) =
                ("/admin/v2/namespaces/public/default/topics", [("user-agent", agent)]);
            crate::rest::call(&cluster, "GET", path, &headers, b"")
                .await
                .2
                .to_string()
                .contains(topic)
        };
        assert!(!lists_it().await);
        write_new(&cluster, topic).await;
        eventually("it is listed", lists_it).await;
        assert_eq!(backlog_at_latest(&cluster, topic).await, backlog, "{agent}");
    }
}

#[tokio::test]
async fn no_list_that_patterns_are_matched_against_has_the_brokers_dead_letter_topics() {
    let (cluster, mut wire) = start().await;
    cluster.client().await.topic("public/default/t~s~dlq", 1).await;
    wire.open(&producer(0, "t")).await.expect("opened");
    let expected = [format!("persistent://{TOPIC}")];
    assert_eq!(list(&mut wire, pb::Topics::default()).await, expected);
    let with_tilde =
        pb::Topics { pattern: Some("public/default/.*~dlq".into()), ..Default::default() };
    assert_eq!(list(&mut wire, with_tilde).await.len(), 2);
    for path in ["namespaces/public/default/topics", "persistent/public/default"] {
        let listed =
            crate::rest::call(&cluster, "GET", &format!("/admin/v2/{path}"), &[], b"").await;
        assert_eq!(listed.2, serde_json::json!(expected), "{path}");
    }
}

#[tokio::test]
async fn a_native_topic_may_be_named_like_a_partition_unless_a_pulsar_topic_has_that_partition() {
    let (cluster, mut wire) = start().await;
    let client = cluster.client().await;
    for (name, segments) in
        [("t", 2), ("t-partition-1", 1), ("t-partition-2", 1), ("u-partition-1", 1)]
    {
        client.topic(&format!("public/default/{name}"), segments).await;
    }
    // Only the first name is also a partition's, which has no message yet.
    for (producer_id, (name, offset)) in
        (0..).zip([("t-partition-1", 0), ("t-partition-2", 1), ("u-partition-1", 1)])
    {
        client.producer(&format!("public/default/{name}")).await.publish(1, "native").await;
        assert_eq!(partitions(&mut wire, name, false).await, Ok(0));
        wire.open(&producer(producer_id, name)).await.expect("opened");
        let send = pb::Send { producer_id, ..Default::default() };
        assert_eq!(wire.publish_as(send, &single("x")).await.1, offset, "{name}");
    }
    assert_eq!(code(wire.open(&producer(9, "v-partition-0")).await), ServerError::TopicNotFound);

    wire.open(&producer(9, "w")).await.expect("created, so the cache has all earlier topics");
    let request = pb::Topics { namespace: "public/default".into(), ..Default::default() };
    let listed = wire.ask(Kind::Topics, &request, Kind::TopicsResponse).await;
    let listed: pb::TopicsResponse = listed.expect("listed");
    let expected = ["t-partition-0", "t-partition-1", "w"];
    assert_eq!(listed.topics, expected.map(|name| format!("persistent://public/default/{name}")));

    let create = async |name: &str, segments: u32, partitioner: Partitioner| {
        let (name, partitioner) = (format!("public/default/{name}"), partitioner.into());
        client.admin().create_topic(CreateTopicRequest { name, segments, partitioner }).await
    };
    assert_eq!(refused(create("u", 2, Partitioner::Pulsar).await), Reason::InvalidName);
    create("u", 1, Partitioner::Pulsar).await.expect("it has no partition 1");
    assert_eq!(refused(create("u-partition-0", 1, Partitioner::Kafka).await), Reason::InvalidName);
    create("u-partition-2", 1, Partitioner::Kafka).await.expect("it hides nothing");
}

#[tokio::test]
async fn with_the_addressing_owners_a_lookup_names_the_owner() {
    let listener = || ListenerConfig::new(PULSAR, ([127, 0, 0, 1], 0).into());
    let pair = Pair::start(|config| config.set_listener(listener())).await;
    let segment = pair.segment_of_other("public/default/both").await;
    let mut wire = Wire::to(pair.cluster.broker()).await;
    let found = lookup(&mut wire, format!("both-partition-{segment}")).await;
    let owner = pair.other.pulsar_address().expect("it listens");
    assert_eq!(
        [found.url(), found.tls_url()],
        [format!("pulsar://{owner}"), format!("pulsar+ssl://{owner}")]
    );
    assert!(!found.proxy_through_service_url());
}

#[tokio::test]
async fn behind_a_load_balancer_every_broker_names_the_same_connection() {
    async fn url_at(broker: &geminga_broker::Broker) -> String {
        lookup(&mut Wire::to(broker).await, "t".into()).await.url.expect("an address")
    }
    let pair = Pair::start(listens).await;
    let agree = async || url_at(pair.cluster.broker()).await == url_at(&pair.other).await;
    eventually("both know each other", agree).await;
}

#[tokio::test]
async fn a_producer_registers_its_schema_and_a_client_of_another_type_is_refused() {
    let (_cluster, mut wire) = start().await;
    let [text, number] = [1, 8].map(|kind| Some(pb::Schema { kind, ..Default::default() }));
    let opened = wire.open(&pb::Producer { schema: text, ..producer(0, "t") }).await;
    assert_eq!(opened.expect("opened").schema_version, [0_u8; 8][..]);
    let other = pb::Producer { schema: number.clone(), ..producer(1, "t") };
    assert_eq!(code(wire.open(&other).await), ServerError::IncompatibleSchema);
    let other = pb::Subscribe { schema: number, ..consumer(0, "t", Sharing::Shared) };
    assert_eq!(code(wire.subscribe(&other, 1).await), ServerError::IncompatibleSchema);
    for (version, kind) in [(0_u64, Some(1)), (1, None)] {
        let version = Some(version.to_be_bytes().to_vec().into());
        let request = pb::GetSchema { request_id: 0, topic: "t".into(), version };
        let found = wire.ask(Kind::GetSchema, &request, Kind::GetSchemaResponse).await;
        let found: pb::GetSchemaResponse = found.expect("a response");
        assert_eq!(found.error.is_none(), kind.is_some());
        assert_eq!(found.schema.map(|schema| schema.kind), kind);
    }
}

#[tokio::test]
async fn bytes_that_are_no_command_close_the_connection() {
    let cluster = Cluster::start_with(listens).await;
    let inputs: [&[u8]; 4] = [
        &[0x7f, 0, 0, 0],                 // too large
        &[0, 0, 0, 4, 0, 0, 0, 9],        // a command beyond its frame
        &[0, 0, 0, 6, 0, 0, 0, 2, 8, 99], // an unknown type
        &[0, 0, 0, 6, 0, 0, 0, 2, 8, 3],  // a server's command
    ];
    for input in inputs {
        let mut wire = Wire::to(cluster.broker()).await;
        wire.socket.write_all(input).await.expect("written");
        wire.write(Kind::Ping, &pb::Ping {}, &[]).await;
        assert!(wire.next_of(&[Kind::Pong]).await.is_none(), "{input:?}");
    }
}

#[tokio::test]
async fn a_silent_client_is_pinged_and_then_disconnected() {
    let cluster = Cluster::start_with(|config| {
        listens(config);
        config.limits.keepalive_interval = Duration::from_millis(200);
    })
    .await;
    let mut silent = Wire::to(cluster.broker()).await;
    assert!(silent.next_of(&[Kind::Ping]).await.is_some());
    assert!(silent.next_of(&[]).await.is_none());
}

#[tokio::test]
async fn a_topic_gets_no_partitions_that_a_connected_consumer_or_reader_would_miss() {
    for subscribe in [consumer(0, TOPIC, Sharing::Shared), reader(0, TOPIC, EARLIEST)] {
        let (cluster, mut wire) = start().await;
        let client = cluster.client().await;
        let (name, partitioner) = (TOPIC.to_owned(), Partitioner::Kafka.into());
        client
            .admin()
            .create_topic(CreateTopicRequest { name, segments: 1, partitioner })
            .await
            .expect("created");
        wire.subscribe(&subscribe, 1).await.expect("subscribed");
        let grow = UpdateTopicRequest { name: TOPIC.into(), segments: 4, ..Default::default() };
        assert_eq!(refused(client.admin().update_topic(grow.clone()).await), Reason::OrderAtRisk);
        wire.close_consumer(0).await.expect("closed");
        eventually("it grows", async || client.admin().update_topic(grow.clone()).await.is_ok())
            .await;
    }
}

#[tokio::test]
async fn the_role_autocreate_creates_a_topic_only_by_using_it_and_that_is_audited_as_a_creation() {
    let audit = tempfile::NamedTempFile::new().expect("made");
    let cluster = Cluster::start_with(|config| {
        crate::access::on(config);
        listens(config);
        config.auth.audit_file = Some(audit.path().into());
    })
    .await;
    let token =
        cluster.user("app", &["publish public/default", "autocreate public/default/t*"]).await;
    let mut wire = Wire::connect(cluster.broker(), JAVA, Some(&token)).await.expect("let in");
    wire.open(&producer(1, "persistent://public/default/t")).await.expect("created");
    let outside = wire.open(&producer(2, "persistent://public/default/u")).await;
    assert_eq!(code(outside), ServerError::AuthorizationError);

    let request =
        CreateTopicRequest { name: "public/default/t2".into(), segments: 1, partitioner: 0 };
    let created = cluster.showing(&token).await.admin().create_topic(request).await;
    assert_eq!(crate::harness::refused(created), Reason::PermissionDenied);

    let text = std::fs::read_to_string(audit.path()).expect("written");
    let lines =
        text.lines().filter_map(|line| serde_json::from_str::<serde_json::Value>(line).ok());
    let changes = lines.filter(|line| line["audit"] == "change" && line["principal"] == "user:app");
    let changes = changes.map(|line| ["action", "resource", "verdict"].map(|it| line[it].clone()));
    assert_eq!(Vec::from_iter(changes), [["create", TOPIC, "done"]]);
}
