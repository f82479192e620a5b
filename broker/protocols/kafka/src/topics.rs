//! Creates and deletes topics, adds partitions and deletes records, in the same way as the native calls.

use std::{borrow::Cow, collections::BTreeMap};

use geminga_core::{
    NewTopic, Topic,
    kafka_acl::{ALTER, CREATE, DELETE, KafkaResource},
};
use geminga_kafka_protocol::{
    Code, RequestHeader,
    messages::{
        CreatePartitionsRequest, CreatePartitionsResponse, CreateTopicsRequest,
        CreateTopicsResponse, CreatedConfig, CreatedTopic, DeleteRecordsRequest,
        DeleteRecordsResponse, DeleteRecordsTopic, DeleteTopicsRequest, DeleteTopicsResponse,
        DeletedRecords, DeletedRecordsTopic, DeletedTopic, GrownTopic, ListOffsetsPartition,
        MorePartitions, NameOrId, NewTopic as Asked,
    },
};
use geminga_proto::{
    access::{Action, Scope},
    admin::v1::DeleteTopicRequest,
    names::TopicName,
    reason::Reason,
    storage::v1::KafkaTopic,
    v1::Partitioner,
};

use super::{
    client::Client,
    configs::{self, Changes},
    distinct,
    failure::Failure,
    fetch::READ_UNCOMMITTED,
    list_offsets, replicas,
};

/// The settings of a topic that is created for a Kafka client.
async fn planned(
    client: &Client,
    name: &TopicName,
    segments: u32,
    configs: &Changes,
) -> Result<NewTopic, Failure> {
    let around = configs::surroundings(&client.kafka.core, &client.session, name, None).await?;
    let (mut kafka, mut policies) = (KafkaTopic::default(), Default::default());
    configs::apply(configs, (&mut kafka.configs, &mut policies), &around)?;
    configs::check_honoured(&client.kafka.core, &client.session, &BTreeMap::new(), &kafka.configs)?;
    configs::check_diskless_store(
        client.kafka.core.has_object_store(),
        &Default::default(),
        &policies,
    )?;
    configs::check_level(&client.kafka.core, &BTreeMap::new(), &kafka.configs).await?;
    Ok(NewTopic {
        segments,
        partitioner: Partitioner::Kafka,
        policies: Some(policies),
        default_retention_ms: around.stored_default_ms,
        kafka,
        ..NewTopic::default()
    })
}

/// None if missing topics are not created automatically.
pub(super) async fn create_on_first_use(
    client: &Client,
    name: &TopicName,
) -> Result<Option<Topic>, Failure> {
    if !client.session.may_auto_create(name).await? {
        return Ok(None);
    }
    let new = planned(client, name, client.kafka.config().partitions, &Changes::new()).await?;
    let topic = client.kafka.services.admin.create_topic_as(&client.session, name, new).await?;
    tracing::info!(topic = %name, "topic created on first use");
    client.session.until_cached(&topic).await;
    Ok(Some(topic))
}

/// The distinct items of a request. A topic that it names twice, with items that disagree, is refused.
fn each_once<T: PartialEq, K: Ord>(
    items: Vec<T>,
    key: impl Fn(&T) -> K,
) -> Vec<(T, Result<(), Failure>)> {
    let mut places = BTreeMap::<K, usize>::new();
    let mut checked: Vec<(T, Result<(), Failure>)> = Vec::new();
    for item in items {
        let at = *places.entry(key(&item)).or_insert(checked.len());
        if at == checked.len() {
            checked.push((item, Ok(())));
        } else if checked[at].0 != item {
            checked[at].1 = Err(Failure::new(Code::INVALID_REQUEST, "Duplicate topic name."));
        }
    }
    checked
}

pub(super) async fn create(client: &Client, request: CreateTopicsRequest) -> CreateTopicsResponse {
    let mut response = CreateTopicsResponse::default();
    for (asked, agreed) in each_once(request.topics, |asked| asked.name.clone()) {
        let created = match agreed {
            Ok(()) => create_one(client, &asked, request.validate_only).await,
            Err(failure) => Err(failure),
        };
        let created = created.unwrap_or_else(|failure| {
            let (error_code, error_message) = client.tell(failure.of_admin());
            CreatedTopic { error_code, error_message, ..CreatedTopic::default() }
        });
        response.topics.push(CreatedTopic { name: asked.name, ..created });
    }
    response
}

fn check_partitions(client: &Client, count: i32) -> Result<u32, Failure> {
    let segments = u32::try_from(count).ok().filter(|count| *count > 0);
    let segments = segments.ok_or_else(|| {
        Failure::new(Code::INVALID_PARTITIONS, "a topic must have at least one partition")
    })?;
    let most = client.session.config().limits.segments_max;
    match segments > most {
        true => Err(Failure::new(
            Code::POLICY_VIOLATION,
            format!(
                "a topic may have at most {most} partitions, not {segments}; see kafka.partitions_max"
            ),
        )),
        false => Ok(segments),
    }
}

/// Assignments only give the numbers of partitions and replicas: bookies keep the copies.
async fn create_one(
    client: &Client,
    asked: &Asked,
    only_checks: bool,
) -> Result<CreatedTopic, Failure> {
    let name = client.name_of(&asked.name)?;
    let of_cluster = client.lent(KafkaResource::Cluster, CREATE);
    let of_topic = client.lent(KafkaResource::Topic(&name), CREATE);
    let client = if matches!(of_topic, Cow::Owned(_)) { &*of_topic } else { &*of_cluster };
    let segments = match asked.num_partitions {
        -1 if asked.assignments.is_empty() => client.kafka.config().partitions,
        -1 => check_partitions(client, asked.assignments.len() as i32)?,
        count => check_partitions(client, count)?,
    };
    client.session.authorize(Action::Create, Scope::Topic(name.clone()))?;
    let replication_factor = replicas::factor_of_new(client, asked)?;
    let exists = || {
        Failure::new(Code::TOPIC_ALREADY_EXISTS, format!("Topic '{}' already exists.", asked.name))
    };
    match client.session.stored_topic(&name).await {
        Ok(_) => return Err(exists()),
        Err(missing) if missing.reason == Reason::TopicNotFound => {}
        Err(missing)
            if matches!(missing.reason, Reason::NamespaceNotFound | Reason::TenantNotFound) =>
        {
            return Err(Failure::new(Code::POLICY_VIOLATION, missing.message));
        }
        Err(refusal) => return Err(refusal.into()),
    }
    let changes =
        asked.configs.iter().map(|config| (config.name.clone(), config.value.clone())).collect();
    let mut new = planned(client, &name, segments, &changes).await?;
    new.kafka.replication_factor = replication_factor.cast_unsigned().into();
    let around = configs::surroundings(&client.kafka.core, &client.session, &name, None).await?;
    let configs = configs::shown(&new.kafka.configs, &new.policies.unwrap_or_default(), &around);
    let configs = configs.into_iter().map(|one| CreatedConfig {
        name: one.name,
        value: one.value,
        config_source: one.config_source,
        ..Default::default()
    });
    let mut created = CreatedTopic {
        num_partitions: segments.cast_signed(),
        replication_factor,
        configs: Some(configs.collect()),
        ..Default::default()
    };
    if !only_checks {
        let topic = client.kafka.services.admin.create_topic_as(&client.session, &name, new).await;
        let topic = topic.map_err(|refusal| {
            if refusal.reason == Reason::AlreadyExists { exists() } else { refusal.into() }
        })?;
        client.session.until_cached(&topic).await;
        created.topic_id = client.uuid_of(&topic);
    }
    Ok(created)
}

pub(super) async fn delete(client: &Client, request: DeleteTopicsRequest) -> DeleteTopicsResponse {
    let named =
        request.topic_names.into_iter().map(|name| NameOrId { name: Some(name), topic_id: 0 });
    let mut response = DeleteTopicsResponse::default();
    let client = &*client.lent(KafkaResource::Cluster, DELETE);
    for asked in distinct(named.chain(request.topics).collect(), |asked| {
        (asked.name.clone(), asked.topic_id)
    }) {
        let mut deleted =
            DeletedTopic { name: asked.name, topic_id: asked.topic_id, ..DeletedTopic::default() };
        let result = delete_one(client, &mut deleted).await;
        (deleted.error_code, deleted.error_message) =
            client.outcome(result.map_err(Failure::of_admin));
        response.responses.push(deleted);
    }
    response
}

async fn delete_one(client: &Client, deleted: &mut DeletedTopic) -> Result<(), Failure> {
    let name = match &deleted.name {
        Some(name) => client
            .name_of(name)
            .map_err(|why| Failure::new(Code::UNKNOWN_TOPIC_OR_PARTITION, why.message))?,
        None => client.topic_of(deleted.topic_id).await?.name,
    };
    deleted.name.get_or_insert_with(|| client.shown(&name));
    client.check_not_hidden(&name)?;
    let seen = client.session.cached_topic(&name);
    let admin = &client.kafka.services.admin;
    admin.delete_topic(&client.session, DeleteTopicRequest { name: name.to_string() }).await?;
    if let Some(topic) = seen {
        deleted.topic_id = client.uuid_of(&topic);
        client.session.until_cached(&Topic { deleting: true, ..Topic::clone(&topic) }).await;
    }
    Ok(())
}

pub(super) async fn grow(
    client: &Client,
    request: CreatePartitionsRequest,
) -> CreatePartitionsResponse {
    let mut response = CreatePartitionsResponse::default();
    for (asked, agreed) in each_once(request.topics, |asked| asked.name.clone()) {
        let grown = if agreed.is_ok() {
            grow_one(client, &asked, request.validate_only).await
        } else {
            agreed
        };
        let (error_code, error_message) = client.outcome(grown.map_err(Failure::of_admin));
        response.results.push(GrownTopic { name: asked.name, error_code, error_message });
    }
    response
}

async fn grow_one(
    client: &Client,
    asked: &MorePartitions,
    only_checks: bool,
) -> Result<(), Failure> {
    let (name, segments) = (client.name_of(&asked.name)?, check_partitions(client, asked.count)?);
    let client = &*client.lent(KafkaResource::Topic(&name), ALTER);
    client.session.authorize(Action::Configure, Scope::Topic(name.clone()))?;
    let topic = client.session.stored_topic(&name).await?;
    let has = topic.segments.len();
    if segments as usize <= has {
        return Err(Failure::new(
            Code::INVALID_PARTITIONS,
            format!("the topic has {has} partitions already, and the number can only be increased"),
        ));
    }
    if asked.assignments.as_ref().is_some_and(|new| new.len() != segments as usize - has) {
        return Err(Failure::new(
            Code::INVALID_REPLICA_ASSIGNMENT,
            "give one assignment for each new partition, or none",
        ));
    }
    topic
        .clone()
        .grow(segments)
        .map_err(|why| Failure::new(Code::POLICY_VIOLATION, why.message))?;
    if !only_checks {
        let admin = &client.kafka.services.admin;
        let grown =
            admin.grow_topic(&client.session, &name, segments).await.map_err(|refusal| {
                match refusal.reason {
                    Reason::OrderAtRisk => Failure::new(Code::POLICY_VIOLATION, refusal.message),
                    _ => refusal.into(),
                }
            })?;
        client.session.until_cached(&grown).await;
    }
    Ok(())
}

pub(super) async fn delete_records(
    client: &Client,
    request: DeleteRecordsRequest,
    header: &RequestHeader,
) -> DeleteRecordsResponse {
    // The ends are asked for as a client would.
    let header = RequestHeader { version: 1, ..header.clone() };
    let mut response = DeleteRecordsResponse::default();
    for DeleteRecordsTopic { name, partitions } in
        distinct(request.topics, |asked| asked.name.clone())
    {
        let mut deleted = Vec::new();
        for asked in distinct(partitions, |asked| asked.partition_index) {
            let (partition_index, start) = (
                asked.partition_index,
                Box::pin(cut(client, &name, (asked.partition_index, asked.offset), &header)).await,
            );
            deleted.push(match start {
                Ok(start) => {
                    DeletedRecords { partition_index, low_watermark: start, error_code: Code::NONE }
                }
                Err(failure) => DeletedRecords {
                    partition_index,
                    low_watermark: -1,
                    error_code: client.tell(failure).0,
                },
            });
        }
        response.topics.push(DeletedRecordsTopic { name, partitions: deleted });
    }
    response
}

/// Moves a partition's log start, and returns it. The owner's policy then deletes the messages.
async fn cut(
    client: &Client,
    name: &str,
    (index, offset): (i32, i64),
    header: &RequestHeader,
) -> Result<i64, Failure> {
    let (name, segment) = (client.name_of(name)?, index.cast_unsigned());
    client.session.authorize(Action::Delete, Scope::Topic(name.clone()))?;
    let topic = client.topic(&name, index).await?;
    let kept = configs::Kept::of(&topic);
    if kept.compacts() && !kept.deletes() {
        return Err(Failure::new(
            Code::POLICY_VIOLATION,
            "records of a compacted topic are deleted only if cleanup.policy also has delete",
        ));
    }
    let latest = ListOffsetsPartition {
        partition_index: index,
        timestamp: list_offsets::LATEST,
        ..Default::default()
    };
    let end = list_offsets::one(client, &topic, (&latest, READ_UNCOMMITTED), header).await?;
    if end.error_code != Code::NONE {
        return Err(Failure::new(end.error_code, "the partition's end is not known"));
    }
    let below = if offset == -1 { end.offset } else { offset };
    let below = u64::try_from(below).ok().filter(|_| below <= end.offset);
    let below = below.ok_or_else(|| {
        Failure::new(Code::OFFSET_OUT_OF_RANGE, format!("the partition ends at {}", end.offset))
    })?;
    let changed =
        client.kafka.services.admin.delete_records(&client.session, &topic, segment, below).await?;
    // This request makes the owner learn of the deletion, so readers of every protocol obey it from the response on.
    let earliest = ListOffsetsPartition { timestamp: list_offsets::EARLIEST, ..latest };
    let start = list_offsets::one(client, &changed, (&earliest, READ_UNCOMMITTED), header).await;
    Ok(start.map_or(0, |start| start.offset).max(changed.deleted_below(segment).0.cast_signed()))
}
