//! Topics: listing, creation, partitions, deletion, truncation, unloading, compaction and offloading.

use std::time::Duration;

use axum::http::StatusCode;
use futures::StreamExt;
use geminga_core::{TierProgressStream, Topic};
use geminga_http::HttpError;
use geminga_proto::{
    access::Action,
    admin::v1::{
        CompactTopicRequest, DeleteTopicRequest, DescribeNamespaceRequest, OffloadTopicRequest,
        TierStatusRequest,
    },
    names::NamespaceName,
    reason::Reason,
};
use geminga_runtime::boxed;
use serde_json::{Value, json};
use tokio::time::timeout;

use super::{
    Answer, Asked, done, entries, exists, found, left_out, namespaces, number, permissions,
    policies::{self, Level},
    properties, refusal, schemas, stats, subscriptions, termination,
};
use crate::{
    names,
    names::{COORDINATOR_PARTITIONS, PulsarTopic, partitions_of},
};

/// The names in one list, which has no pages.
const NAMES_MAX: usize = 200_000;
/// A longer compaction or offload goes on after the answer. `pulsar-admin` waits a minute for that.
const STEPS_WAIT: Duration = Duration::from_secs(20);

/// An existing topic, or one of its partitions.
pub(super) struct Target {
    pub(super) topic: Topic,
    pub(super) partition: Option<u32>,
}

impl Target {
    pub(super) async fn find(asked: &Asked<'_>, name: &PulsarTopic) -> Result<Self, HttpError> {
        let topic = asked.session.stored_topic(&name.topic).await?;
        if name.partition.is_some_and(|partition| partition >= partitions_of(&topic)) {
            return Err(HttpError::new(Reason::TopicNotFound, format!("{name} does not exist")));
        }
        Ok(Self { topic, partition: name.partition })
    }

    /// For operations on one log.
    pub(super) fn segment(&self) -> Result<u32, HttpError> {
        if self.partition.is_none() && partitions_of(&self.topic) > 0 {
            let message = format!(
                "the topic is partitioned: name a partition, such as {}-partition-0",
                self.topic.name
            );
            return Err(refusal(StatusCode::METHOD_NOT_ALLOWED, message));
        }
        Ok(self.partition.unwrap_or(0))
    }

    /// For operations that would change the other partitions too.
    pub(super) fn whole(&self) -> Result<&Topic, HttpError> {
        if self.partition.is_some() && partitions_of(&self.topic) > 1 {
            let message =
                format!("this applies to all partitions: name the topic {}", self.topic.name);
            return Err(refusal(StatusCode::METHOD_NOT_ALLOWED, message));
        }
        Ok(&self.topic)
    }
}

/// From domain, tenant, namespace and the name within it.
pub(super) async fn name_of(asked: &Asked<'_>, parts: [&str; 4]) -> Result<PulsarTopic, HttpError> {
    let [domain, tenant, namespace, topic] = parts;
    namespaces::check_slashes(domain, 0)?;
    namespaces::name_of(asked, tenant, namespace)?;
    if !asked.has_cluster {
        namespaces::check_slashes(topic, 0)?;
    }
    let text = format!("{domain}://{tenant}/{namespace}/{topic}");
    Ok(names::resolve_topic(asked.core, asked.session, &text).await?)
}

/// `path` begins with the domain.
pub(super) async fn serve(asked: &Asked<'_>, path: &[&str]) -> Answer {
    let (name, rest) = match (asked.method, path) {
        ("GET", [domain, tenant, namespace] | [domain, tenant, namespace, "partitioned"]) => {
            let namespace = namespaces::name_of(asked, tenant, namespace)?;
            return list(asked, &namespace, Some(*domain == "persistent"), path.len() == 4).await;
        }
        (_, [domain, tenant, namespace, topic, rest @ ..]) => {
            (name_of(asked, [*domain, *tenant, *namespace, *topic]).await?, rest)
        }
        _ => return Err(left_out::refusal(&[])),
    };
    match (asked.method, rest) {
        ("PUT", []) => create(asked, &name, 0, &asked.json()?).await,
        ("PUT", ["partitions"]) => {
            let body = asked.json()?;
            create(asked, &name, partition_count(&body)?, &body["properties"]).await
        }
        ("GET", ["partitions"]) => found(json!({"partitions": partitions(asked, &name).await?})),
        ("PUT", ["subscription", subscription]) => {
            Box::pin(subscriptions::create(asked, &name, subscription)).await
        }
        _ => {
            let target = Target::find(asked, &name).await?;
            Box::pin(serve_existing(asked, &target, rest)).await
        }
    }
}

async fn serve_existing(asked: &Asked<'_>, target: &Target, path: &[&str]) -> Answer {
    let (session, topic) = (asked.session, &target.topic);
    match (asked.method, path) {
        ("DELETE", [] | ["partitions"]) => delete(asked, target, !path.is_empty()).await,
        ("POST", ["partitions"]) => {
            check_partitioned(target, true)?;
            let grown = asked
                .services
                .admin
                .grow_topic(session, &topic.name, partition_count(&asked.json()?)?)
                .await?;
            session.until_cached(&grown).await;
            done()
        }
        // All partitions are created with their topic.
        ("POST", ["createMissedPartitions"]) => done(),
        ("PUT", ["unload"]) => {
            asked.services.inspector.unload_topic(session, topic, target.partition).await?;
            done()
        }
        ("DELETE", ["truncate"]) => truncate(asked, target).await,
        ("POST", ["terminate"]) => Box::pin(termination::one(asked, target)).await,
        ("POST", ["terminate", "partitions"]) => {
            Box::pin(termination::partitions(asked, target)).await
        }
        // The message id in the body names no real ledger.
        ("PUT", ["offload"]) => {
            let request = OffloadTopicRequest { topic: topic.name.to_string(), roll: false };
            let steps = asked.services.admin.offload_topic(session, request).await?;
            wait_for(asked, "offload", steps).await
        }
        ("GET", ["offload"]) => offload_status(asked, target).await,
        ("PUT", ["compaction"]) => {
            let request = CompactTopicRequest { topic: topic.name.to_string() };
            let steps = asked.services.admin.compact_topic(session, request).await?;
            wait_for(asked, "compaction", steps).await
        }
        ("GET", ["compaction"]) => compaction_status(asked, target).await,
        ("GET", ["stats"]) => stats::describe(asked, target, false).await,
        ("GET", ["partitioned-stats"]) => {
            check_partitioned(target, true)?;
            stats::describe(asked, target, asked.parameter("perPartition") != Some("false")).await
        }
        ("GET", ["internalStats"]) => {
            target.segment()?;
            stats::internal(asked, target).await
        }
        ("GET", ["partitioned-internalStats"]) => {
            check_partitioned(target, true)?;
            stats::internal(asked, target).await
        }
        ("GET", ["lastMessageId"]) => entries::last_id(asked, target).await,
        ("GET", ["messageid", time]) => entries::id_at(asked, target, number(time)?).await,
        ("GET", ["ledger", ledger, "entry", entry]) => {
            entries::by_id(asked, target, number(ledger)?, number(entry)?).await
        }
        (_, ["subscriptions" | "subscription" | "all_subscription", ..]) => {
            Box::pin(subscriptions::serve(asked, target, path)).await
        }
        ("GET", _) => policies::serve(asked, Level::Topic(&topic.name), path).await,
        _ => policies::serve(asked, Level::Topic(&target.whole()?.name), path).await,
    }
}

/// The topics that the caller may look up: every partition, or only the names of the partitioned topics. Pattern consumers with HTTP
/// lookups use this list, so it has none of the broker's dead-letter topics.
pub(super) async fn list(
    asked: &Asked<'_>,
    namespace: &NamespaceName,
    persistent: Option<bool>,
    only_partitioned: bool,
) -> Answer {
    let described = DescribeNamespaceRequest { name: namespace.to_string() };
    match asked.services.admin.describe_namespace(asked.session, described).await {
        // A consumer with a pattern may have grants on topics only.
        Err(refusal) if refusal.reason != Reason::PermissionDenied => return Err(refusal.into()),
        _ => {}
    }
    let mut names = Vec::new();
    for topic in asked
        .session
        .visible_topics(namespace)
        .filter(|topic| !topic.deleting && !topic.holds_dead_letters())
        .filter(|topic| persistent.is_none_or(|asked| asked == names::is_persistent(&topic.name)))
    {
        if !only_partitioned {
            names.extend(PulsarTopic::all_of(&topic).iter().map(ToString::to_string));
        } else if partitions_of(&topic) > 0 {
            names.push(PulsarTopic { topic: topic.name, partition: None }.to_string());
        }
        if names.len() > NAMES_MAX {
            let message = format!(
                "the list has more than {NAMES_MAX} names; run: geminga topic ls {namespace}"
            );
            return Err(HttpError::request(message));
        }
    }
    found(names)
}

/// Java sends a number, and Go an object.
fn partition_count(body: &Value) -> Result<u32, HttpError> {
    let count = body.as_u64().or_else(|| body["partitions"].as_u64());
    let count = count.and_then(|count| u32::try_from(count).ok()).filter(|count| *count > 0);
    count.ok_or_else(|| HttpError::request("the body must be the number of partitions, at least 1"))
}

async fn create(asked: &Asked<'_>, name: &PulsarTopic, partitions: u32, given: &Value) -> Answer {
    let properties = if given.is_object() { properties::annotations(given)? } else { Vec::new() };
    if Target::find(asked, name).await.is_ok() {
        return Err(exists(name));
    }
    if name.partition.is_some() {
        let message = format!(
            "{name} is the name of a partition: create the partitioned topic {}",
            name.topic
        );
        return Err(refusal(StatusCode::PRECONDITION_FAILED, message));
    }
    let new = names::new_topic(&name.topic, partitions);
    let topic = asked.services.admin.create_topic_as(asked.session, &name.topic, new).await?;
    asked.session.until_cached(&topic).await;
    asked.annotate(&Level::Topic(&name.topic).scope(), properties).await?;
    done()
}

async fn partitions(asked: &Asked<'_>, name: &PulsarTopic) -> Result<u32, HttpError> {
    let count = match name.is_coordinator() {
        true => COORDINATOR_PARTITIONS,
        false => match asked.session.stored_topic(&name.topic).await {
            Ok(topic) => partitions_of(&topic),
            Err(refusal) => {
                let is_to_come = refusal.reason == Reason::TopicNotFound
                    && asked.is_set("checkAllowAutoCreation")
                    && asked.session.may_auto_create(&name.topic).await?;
                if !is_to_come {
                    return Err(refusal.into());
                }
                names::partitions_of_missing(asked.core, &asked.services.admin, asked.session, name)
                    .await?
            }
        },
    };
    Ok(if name.partition.is_some() { 0 } else { count })
}

/// Pulsar has separate commands for the two kinds of topics, and the wrong one changes nothing.
fn check_partitioned(target: &Target, expected: bool) -> Result<(), HttpError> {
    let name = &target.topic.name;
    let message = match (partitions_of(&target.topic) > 0, expected) {
        _ if target.partition.is_some() => {
            format!("this applies to all partitions: name the topic {name}")
        }
        (true, false) => format!("{name} is partitioned: use the command for partitioned topics"),
        (false, true) => {
            format!("{name} is not partitioned: use the command for non-partitioned topics")
        }
        _ => return Ok(()),
    };
    Err(refusal(StatusCode::CONFLICT, message))
}

async fn delete(asked: &Asked<'_>, target: &Target, is_partitioned: bool) -> Answer {
    check_partitioned(target, is_partitioned)?;
    let (session, topic) = (asked.session, &target.topic);
    if !asked.is_set("force") {
        let segments = asked.services.inspector.segment_statistics(session, topic, None).await?;
        let is_consumed = segments
            .iter()
            .any(|segment| segment.cursors.iter().any(|cursor| cursor.consumers > 0));
        if is_consumed || !asked.services.inspector.clients_of(session, topic).await?.is_empty() {
            let message =
                "the topic has connected producers or consumers: close them, or use --force";
            return Err(refusal(StatusCode::PRECONDITION_FAILED, message));
        }
    }
    let (scope, stored) = (Level::Topic(&topic.name).scope(), &topic.kafka.annotations);
    permissions::revoke_all(asked, &scope, stored).await?;
    asked
        .services
        .admin
        .delete_topic(session, DeleteTopicRequest { name: topic.name.to_string() })
        .await?;
    session.until_cached(&Topic { deleting: true, ..topic.clone() }).await;
    // As in Pulsar, the next topic of this name may have any schema. A subject that others refer to stays as it is.
    if let Ok(Some(_)) =
        asked.services.registry.find_pulsar_schema(session, &topic.name, None).await
    {
        let _or_kept = schemas::delete(asked, &topic.name).await;
    }
    done()
}

#[boxed]
async fn truncate(asked: &Asked<'_>, target: &Target) -> Answer {
    let (session, topic) = (asked.session, &target.topic);
    session.authorize(Action::Delete, Level::Topic(&topic.name).scope())?;
    let segments =
        asked.services.inspector.segment_statistics(session, topic, target.partition).await?;
    if segments.iter().any(|one| one.published.is_none()) {
        return Err(HttpError::request("a topic can be truncated once every broker is upgraded"));
    }
    if segments.iter().any(|one| one.compacting || one.compacted_to > 0) {
        let message =
            "this would also delete the compacted view: use clear-backlog, or delete the topic";
        return Err(refusal(StatusCode::PRECONDITION_FAILED, message));
    }
    // Pulsar's tools expect an empty backlog with the answer, and an owner learns of the deletion later.
    for name in subscriptions::of_pulsar(asked, target).await? {
        subscriptions::seek(asked, target, &name, subscriptions::LATEST).await?;
    }
    for one in segments {
        asked.services.admin.delete_records(session, topic, one.segment, one.next_offset).await?;
    }
    done()
}

async fn wait_for(asked: &Asked<'_>, work: &'static str, mut steps: TierProgressStream) -> Answer {
    let waited = timeout(STEPS_WAIT, follow(work, &mut steps)).await;
    match waited {
        Ok(ended) => ended?,
        // Without a reader, the segments that have not begun would be left out. A failure shows in the status.
        Err(_) => {
            asked.core.spawn(work, Box::pin(async move { drop(follow(work, &mut steps).await) }))
        }
    }
    done()
}

async fn follow(work: &str, steps: &mut TierProgressStream) -> Result<(), HttpError> {
    while let Some(step) = steps.next().await {
        let problem = step?.problem;
        if !problem.is_empty() {
            return Err(HttpError::new(Reason::Internal, format!("the {work} failed: {problem}")));
        }
    }
    Ok(())
}

async fn compaction_status(asked: &Asked<'_>, target: &Target) -> Answer {
    let segments = asked
        .services
        .inspector
        .segment_statistics(asked.session, &target.topic, target.partition)
        .await?;
    let error =
        segments.iter().map(|one| one.compaction_error.as_str()).find(|error| !error.is_empty());
    let is_running = segments.iter().any(|one| one.compacting);
    status(is_running, error, segments.iter().any(|one| one.compacted_to > 0))
}

async fn offload_status(asked: &Asked<'_>, target: &Target) -> Answer {
    let request = TierStatusRequest { topic: target.topic.name.to_string() };
    let mut segments = asked.services.admin.tier_status(asked.session, request).await?.segments;
    segments.retain(|one| target.partition.is_none_or(|at| at == one.segment));
    let error = segments.iter().map(|one| one.last_error.as_str()).find(|error| !error.is_empty());
    let is_running = error.is_none() && segments.iter().any(|one| one.ledgers_uploading > 0);
    status(is_running, error, segments.iter().any(|one| one.bytes_objects > 0))
}

fn status(is_running: bool, error: Option<&str>, has_result: bool) -> Answer {
    let status = match error {
        _ if is_running => "RUNNING",
        Some(_) => "ERROR",
        None if has_result => "SUCCESS",
        None => "NOT_RUN",
    };
    found(json!({"status": status, "lastError": error.unwrap_or_default()}))
}
