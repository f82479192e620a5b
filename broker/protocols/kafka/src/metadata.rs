//! Cluster metadata: brokers, partition leaders and coordinators.

use geminga_core::{
    Topic,
    kafka_acl::{DESCRIBE, KafkaResource},
};
use geminga_kafka_protocol::{
    Code, RequestHeader,
    messages::{
        Coordinator, DescribeClusterRequest, DescribeClusterResponse, DescribedBroker,
        FindCoordinatorRequest, FindCoordinatorResponse, MetadataRequest, MetadataResponse,
        MetadataTopic, Node, PartitionMetadata, TopicMetadata,
    },
};
use geminga_proto::reason::Reason;

use super::{
    client::Client, distinct, failure::Failure, in_turns, nodes::zones, replicas, topics,
    transactions, zones::zone_in,
};

/// Kinds of coordinators.
const OF_GROUP: i8 = 0;
const OF_TRANSACTION: i8 = 1;
/// An endpoint that is a broker's.
const OF_BROKERS: i8 = 1;

pub(super) async fn metadata(
    client: &Client,
    request: MetadataRequest,
    header: &RequestHeader,
) -> MetadataResponse {
    let version = header.version;
    if is_for_standby(client, &request) {
        return elsewhere(client, request, version);
    }
    let creates = request.allow_auto_topic_creation;
    let mut found = Vec::new();
    // Version 0 has no null.
    match request.topics.filter(|named| version > 0 || !named.is_empty()) {
        None => {
            let visible = client.listed_topics();
            found.extend(visible.map(|topic| (MetadataTopic::default(), Ok(topic))));
        }
        Some(named) => {
            let named = distinct(named, |one| (one.name.clone(), one.topic_id));
            let topics =
                in_turns(named.iter().map(|one| Box::pin(find(client, one, creates))).collect())
                    .await;
            // Tools that only describe topics do not ask for their creation.
            if creates {
                topics.iter().flatten().for_each(|topic| client.session.note_producer(topic));
            }
            found.extend(named.into_iter().zip(topics));
        }
    }
    let nodes = client.kafka.nodes(&client.session);
    let named_zone = zone_in(&header.client_id);
    let topics = found.into_iter().map(|(asked, topic)| match topic {
        Ok(topic) => TopicMetadata {
            topic_authorized_operations: client
                .topic_operations(request.include_topic_authorized_operations, &topic.name),
            ..described(
                client,
                (&nodes, named_zone),
                &topic,
                asked.name.filter(|name| !name.is_empty()),
            )
        },
        Err(failure) => TopicMetadata {
            error_code: if failure.passes() { Code::LEADER_NOT_AVAILABLE } else { failure.code },
            // Null is for version 12.
            name: asked.name.or_else(|| (version < 12).then(String::new)),
            topic_id: asked.topic_id,
            ..TopicMetadata::default()
        },
    });
    MetadataResponse {
        brokers: nodes.clone(),
        cluster_id: Some(client.kafka.core.cluster_id().to_owned()),
        controller_id: controller(&nodes),
        topics: topics.collect(),
        cluster_authorized_operations: client
            .cluster_operations(request.include_cluster_authorized_operations),
        ..MetadataResponse::default()
    }
}

/// Whether the client's namespace is on standby, or those of all the topics that it names.
fn is_for_standby(client: &Client, request: &MetadataRequest) -> bool {
    let is_standby = |asked: &MetadataTopic| {
        let full = asked.name.as_deref().filter(|name| name.contains('/'));
        let name = full.and_then(|name| client.name_of(name).ok());
        name.is_some_and(|name| client.session.check_writable(name.namespace()).is_err())
    };
    client.session.check_writable(&client.namespace).is_err()
        || request.topics.as_ref().is_some_and(|all| !all.is_empty() && all.iter().all(is_standby))
}

/// Sends the client back to its bootstrap address (KIP-1102). It names no broker, which an older client would keep in place of that address.
fn elsewhere(client: &Client, request: MetadataRequest, version: i16) -> MetadataResponse {
    let leaderless = |asked: MetadataTopic| TopicMetadata {
        error_code: Code::LEADER_NOT_AVAILABLE,
        name: asked.name.or_else(|| (version < 12).then(String::new)),
        topic_id: asked.topic_id,
        ..TopicMetadata::default()
    };
    let (error_code, _) =
        client.tell(Failure::new(Code::REBOOTSTRAP_REQUIRED, "the namespace is on standby"));
    let topics = request.topics.into_iter().flatten().map(leaderless).collect();
    MetadataResponse { error_code, topics, ..MetadataResponse::default() }
}

/// Any broker can create topics, but all name the same controller.
fn controller(nodes: &[Node]) -> i32 {
    nodes.iter().map(|node| node.node_id).min().unwrap_or(-1)
}

async fn find(client: &Client, asked: &MetadataTopic, creates: bool) -> Result<Topic, Failure> {
    let Some(name) = asked.name.as_ref().filter(|_| asked.topic_id == 0) else {
        return client.topic_of(asked.topic_id).await;
    };
    let name = client.name_of(name)?;
    match client.topic(&name, 0).await {
        Err(missing) if creates && missing.reason == Reason::TopicNotFound => {
            Ok(topics::create_on_first_use(client, &name).await?.ok_or(missing)?)
        }
        found => Ok(found?),
    }
}

fn described(
    client: &Client,
    (nodes, named_zone): (&[Node], Option<&str>),
    topic: &Topic,
    name: Option<String>,
) -> TopicMetadata {
    let zones = zones(nodes);
    let home = named_zone.and_then(|named| client.kafka.brokers.zone_for(topic, named));
    let partitions = topic.segment_ids().map(|id| {
        let (leader, replicas) = replicas::of(client, topic, id, (nodes, &zones), home);
        PartitionMetadata {
            error_code: leader.map_or(Code::LEADER_NOT_AVAILABLE, |_| Code::NONE),
            partition_index: id.segment.cast_signed(),
            leader_id: leader.unwrap_or(-1),
            replica_nodes: replicas.clone(),
            isr_nodes: replicas,
            ..PartitionMetadata::default()
        }
    });
    TopicMetadata {
        name: name.or_else(|| Some(client.shown(&topic.name))),
        topic_id: client.uuid_of(topic),
        partitions: partitions.collect(),
        ..TopicMetadata::default()
    }
}

pub(super) async fn describe_cluster(
    client: &Client,
    request: DescribeClusterRequest,
) -> DescribeClusterResponse {
    if request.endpoint_type != OF_BROKERS {
        let (error_code, error_message) = client.tell(Failure::new(
            Code::INVALID_REQUEST,
            "there are no controllers: use --bootstrap-server",
        ));
        return DescribeClusterResponse {
            error_code,
            error_message,
            ..DescribeClusterResponse::default()
        };
    }
    let nodes = client.kafka.nodes(&client.session);
    let broker = |Node { node_id, host, port, rack }| DescribedBroker {
        broker_id: node_id,
        host,
        port,
        rack,
    };
    DescribeClusterResponse {
        cluster_id: client.kafka.core.cluster_id().to_owned(),
        controller_id: controller(&nodes),
        brokers: nodes.into_iter().map(broker).collect(),
        cluster_authorized_operations: client
            .cluster_operations(request.include_cluster_authorized_operations),
        ..DescribeClusterResponse::default()
    }
}

pub(super) async fn find_coordinator(
    client: &Client,
    request: FindCoordinatorRequest,
    version: i16,
) -> FindCoordinatorResponse {
    let allowed = match request.key_type {
        OF_TRANSACTION => transactions::check_level(client).await,
        _ => Ok(()),
    };
    let nobody = || Failure::new(Code::COORDINATOR_NOT_AVAILABLE, "no broker can coordinate it");
    let of = |key: String| {
        let found = match request.key_type {
            OF_GROUP => client.check_acl(KafkaResource::Group(&key), DESCRIBE).and_then(|()| {
                client
                    .kafka
                    .coordinator(&client.session, (&client.namespace, &key))
                    .ok_or_else(nobody)
            }),
            OF_TRANSACTION => allowed
                .clone()
                .and_then(|()| client.check_acl(KafkaResource::TransactionalId(&key), DESCRIBE))
                .and_then(|()| transactions::coordinator(client, &key).ok_or_else(nobody)),
            _ => Err(Failure::new(
                Code::INVALID_REQUEST,
                "only groups and transactions have coordinators: ask for a share group's with the key type of a group",
            )),
        };
        let Node { node_id, host, port, .. } =
            found.clone().unwrap_or(Node { node_id: -1, port: -1, ..Node::default() });
        let (error_code, error_message) = client.outcome(found.map(drop));
        Coordinator { key, node_id, host, port, error_code, error_message }
    };
    if version >= 4 {
        return FindCoordinatorResponse {
            coordinators: request.coordinator_keys.into_iter().map(of).collect(),
            ..Default::default()
        };
    }
    let Coordinator { node_id, host, port, error_code, error_message, .. } = of(request.key);
    FindCoordinatorResponse { error_code, error_message, node_id, host, port, ..Default::default() }
}
