//! The requests that show and change the configuration of topics. That of brokers is only shown.

mod broker;
mod defaults;
mod diskless;
mod edit;
mod honoured;
mod intake;
mod kept;
mod policies;
mod table;
mod tiers;

use geminga_core::{
    CoreHandle, LOG_RETENTION_MS, Refusal, Session, Topic,
    kafka_acl::{ALTER_CONFIGS, DESCRIBE_CONFIGS},
};
use geminga_kafka_protocol::{
    Code,
    messages::{
        AlterConfigsRequest, AlterConfigsResponse, AlteredConfigs, ChangedConfig, ConfigResource,
        DescribeConfigsRequest, DescribeConfigsResponse, DescribedConfig, DescribedConfigs,
        IncrementalAlterConfigsRequest, Synonym,
    },
};
use geminga_proto::{
    Feature,
    access::{Action, Scope},
    names::TopicName,
    v1::Partitioner,
};
use geminga_runtime::boxed;

pub(super) use self::{
    diskless::check_store as check_diskless_store,
    intake::stored_form,
    kept::Kept,
    policies::{Changes, Made, Surroundings, apply, shown},
};
use self::{
    edit::Edit,
    honoured::Abilities,
    kept::Said,
    policies::needs_upgrade,
    table::{DISKLESS, default_list, invalid, items},
};
use super::{client::Client, distinct, failure::Failure, share};

/// Kinds of resources.
const TOPIC: i8 = 2;
const BROKER: i8 = 4;
/// The operations of an incremental change.
const SET: i8 = 0;
const DELETE: i8 = 1;
const APPEND: i8 = 2;
const SUBTRACT: i8 = 3;

pub(super) async fn describe(
    client: &Client,
    request: DescribeConfigsRequest,
) -> DescribeConfigsResponse {
    let mut response = DescribeConfigsResponse::default();
    for asked in
        distinct(request.resources, |asked| (asked.resource_type, asked.resource_name.clone()))
    {
        let mut configs = Vec::new();
        let found = configs_of(client, &asked).await.map(|found| configs = found);
        let (error_code, error_message) = client.outcome(found.map_err(Failure::of_admin));
        configs.retain(|config| {
            asked
                .configuration_keys
                .as_ref()
                .is_none_or(|names| names.is_empty() || names.contains(&config.name))
        });
        for config in configs.iter_mut().filter(|_| !request.include_documentation) {
            config.documentation = None;
        }
        for config in configs.iter_mut().filter(|_| request.include_synonyms) {
            config.synonyms.push(Synonym {
                name: config.name.clone(),
                value: config.value.clone(),
                source: config.config_source,
            });
        }
        let ConfigResource { resource_type, resource_name, .. } = asked;
        response.results.push(DescribedConfigs {
            error_code,
            error_message,
            resource_type,
            resource_name,
            configs,
        });
    }
    response
}

async fn configs_of(
    client: &Client,
    asked: &ConfigResource,
) -> Result<Vec<DescribedConfig>, Failure> {
    let client =
        &*client.for_configs((asked.resource_type, &asked.resource_name), DESCRIBE_CONFIGS)?;
    match asked.resource_type {
        TOPIC => {
            let name = client.name_of(&asked.resource_name)?;
            client.session.authorize(Action::Describe, Scope::Topic(name.clone()))?;
            let topic = client.session.stored_topic(&name).await?;
            let around =
                surroundings(&client.kafka.core, &client.session, &name, Some(&topic)).await?;
            let mut configs = shown(&topic.kafka.configs, &topic.own_policies(), &around);
            defaults::show_levels(&mut configs, &topic.kafka.defaults);
            Ok(configs)
        }
        // An empty name asks for the dynamic defaults of all brokers.
        BROKER if asked.resource_name.is_empty() => Ok(Vec::new()),
        BROKER => Ok(Box::pin(broker::configs(client)).await),
        share::GROUP => Box::pin(share::configs_of(client, &asked.resource_name)).await,
        _ => Err(Failure::new(
            Code::INVALID_REQUEST,
            "only topics, groups and brokers have a configuration",
        )),
    }
}

fn made(topic: &Topic) -> Made {
    let is_native = topic.partitioner != Partitioner::Kafka || topic.kafka.was_native;
    if is_native { Made::Natively } else { Made::ForKafka }
}

/// The facts that a topic's configuration depends on, except those about its subscriptions. No `topic`: it is being created.
#[boxed]
pub(super) async fn surroundings(
    core: &CoreHandle,
    session: &Session,
    name: &TopicName,
    topic: Option<&Topic>,
) -> Result<Surroundings, Refusal> {
    let above = session.inherited_policies(name).await?;
    let message_bytes = core.config().kafka.message_bytes;
    let expires_groups = core.feature_level() >= Feature::RetentionRule.level();
    let (made, stored_default_ms) = match topic {
        Some(topic) => (made(topic), topic.stored_default_ms()),
        None => {
            (Made::Now, expires_groups.then_some(LOG_RETENTION_MS.max(above.ttl_ms.unwrap_or(0))))
        }
    };
    Ok(Surroundings {
        above,
        message_bytes,
        made,
        has_native_backlog: false,
        expires_groups,
        stored_default_ms,
    })
}

/// Refuses a size of batches that the cluster would not honour. Other such values are only logged, since programs for earlier releases
/// set them. A mirror copies whatever its source has.
pub(super) fn check_honoured(
    core: &CoreHandle,
    session: &Session,
    before: &Said,
    after: &Said,
) -> Result<(), Failure> {
    if session.is_mirror() {
        return Ok(());
    }
    honoured::check_batch_size(before, after)?;
    if let Err(failure) = abilities(core).check(before, after) {
        tracing::warn!(why = %failure.message, "a setting of a Kafka topic has no effect");
    }
    Ok(())
}

fn abilities(core: &CoreHandle) -> Abilities {
    let [_, write_quorum, ack_quorum] = core.ledger_quorum();
    Abilities { write_quorum, ack_quorum, has_object_store: core.has_object_store() }
}

/// Refuses a change of a configuration that some broker of the cluster would not honour yet.
pub(super) async fn check_level(
    core: &CoreHandle,
    before: &Said,
    after: &Said,
) -> Result<(), Refusal> {
    let needed = if after.contains_key(DISKLESS) && before.get(DISKLESS) != after.get(DISKLESS) {
        Feature::Diskless.level()
    } else if needs_upgrade(before, after) {
        Feature::KafkaApplications.level()
    } else {
        0
    };
    let words = "this topic configuration can be set once every broker and bookie is upgraded";
    core.require_feature_level(needed, words).await
}

/// Settings that the request omits return to their defaults.
pub(super) async fn replace(client: &Client, request: AlterConfigsRequest) -> AlterConfigsResponse {
    let mut response = AlterConfigsResponse::default();
    for asked in request.resources {
        if asked.resource_type == share::GROUP {
            let sets = asked.configs.into_iter().map(|config| ChangedConfig {
                name: config.name,
                config_operation: SET,
                value: config.value,
            });
            let (sets, how) = (sets.collect(), (true, request.validate_only));
            response.responses.push(share::configure(client, asked.resource_name, sets, how).await);
            continue;
        }
        let changes = |topic: &Topic| {
            let named = asked.configs.iter().map(|one| Ok((one.name.clone(), one.value.clone())));
            let before = topic.kafka.configs.keys().map(|name| (name.clone(), None));
            Ok(before.chain(each_once(named)?).collect())
        };
        response.responses.push(
            altered(
                client,
                (asked.resource_type, &asked.resource_name),
                changes,
                request.validate_only,
            )
            .await,
        );
    }
    response
}

pub(super) async fn change(
    client: &Client,
    request: IncrementalAlterConfigsRequest,
) -> AlterConfigsResponse {
    let mut response = AlterConfigsResponse::default();
    for asked in request.resources {
        if asked.resource_type == share::GROUP {
            let (id, how) = (asked.resource_name, (false, request.validate_only));
            response.responses.push(share::configure(client, id, asked.configs, how).await);
            continue;
        }
        let changes = |topic: &Topic| {
            each_once(
                asked.configs.iter().map(|one| Ok((one.name.clone(), value_after(topic, one)?))),
            )
        };
        response.responses.push(
            altered(
                client,
                (asked.resource_type, &asked.resource_name),
                changes,
                request.validate_only,
            )
            .await,
        );
    }
    response
}

fn each_once(
    named: impl Iterator<Item = Result<(String, Option<String>), Failure>>,
) -> Result<Changes, Failure> {
    let mut changes = Changes::new();
    for change in named {
        let (name, value) = change?;
        if changes.insert(name, value).is_some() {
            return Err(Failure::new(Code::INVALID_REQUEST, "Error due to duplicate config keys"));
        }
    }
    Ok(changes)
}

fn value_after(topic: &Topic, change: &ChangedConfig) -> Result<Option<String>, Failure> {
    match (change.config_operation, &change.value) {
        (DELETE, _) => Ok(None),
        (SET, Some(value)) => Ok(Some(value.clone())),
        (operation @ (APPEND | SUBTRACT), Some(value)) => {
            let default = default_list(&change.name)?;
            let before = topic.kafka.configs.get(&change.name).map_or(default, String::as_str);
            let mut after: Vec<&str> = items(before)
                .filter(|item| operation == APPEND || !items(value).any(|gone| gone == *item))
                .collect();
            after.extend(
                items(value).filter(|item| {
                    operation == APPEND && !items(before).any(|there| there == *item)
                }),
            );
            Ok(Some(after.join(",")))
        }
        _ => Err(invalid(format!(
            "the change of {} must be a DELETE, or a SET, APPEND or SUBTRACT with a value",
            change.name
        ))),
    }
}

async fn altered(
    client: &Client,
    (resource_type, name): (i8, &str),
    changes: impl FnOnce(&Topic) -> Result<Changes, Failure>,
    only_checks: bool,
) -> AlteredConfigs {
    let alter = async {
        let client = &*client.for_configs((resource_type, name), ALTER_CONFIGS)?;
        if resource_type != TOPIC {
            return Err(Failure::new(
                Code::INVALID_REQUEST,
                "only topics and groups are configured here; change a broker through its settings",
            ));
        }
        let (session, name) = (&client.session, client.name_of(name)?);
        session.authorize(Action::Configure, Scope::Topic(name.clone()))?;
        let topic = session.stored_topic(&name).await?;
        let changes = changes(&topic)?;
        let edit = Edit::new(&client.kafka.core, session, &topic, changes).await?;
        let (tried, own) = edit.tried()?;
        check_diskless_store(client.kafka.core.has_object_store(), &topic.own_policies(), &own)?;
        check_honoured(&client.kafka.core, session, &topic.kafka.configs, &tried)?;
        check_level(&client.kafka.core, &topic.kafka.configs, &tried).await?;
        if !only_checks {
            edit.store(&client.kafka.services.admin, session).await?;
        }
        Ok(())
    };
    let (error_code, error_message) =
        client.outcome(Box::pin(alter).await.map_err(Failure::of_admin));
    AlteredConfigs { error_code, error_message, resource_type, resource_name: name.to_owned() }
}
