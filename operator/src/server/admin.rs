//! A real server, called through the SDK's admin client.

use std::{future::Future, sync::Arc, time::Duration};

use async_trait::async_trait;
use geminga_client::{
    Admin, Client, Error, Reason as ServerReason, RetryPolicy, Start, SubscriptionSettings,
    SubscriptionType,
};
use geminga_proto::{
    access::{Action, Principal, Scope},
    admin::v1 as pb,
    names::TopicName,
    v1 as wire,
};
use geminga_runtime::secret::Secret;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::{
    BookieFacts, ClusterFacts, DrainFacts, Inspected, Server, ServerError, amqp, rules, schemas,
    way::Token,
};
use crate::{
    access_rule::Rule,
    crd::{Partitioner, PolicyValues, StartAt, SubscriptionKind, on_the_wire, own_values},
    metrics::Metrics,
    server_queue::Queue,
    server_resource::{Found, KafkaConfig, ServerResource, Settings},
    server_schema::{self, SchemaSeen, SchemaWish},
};

/// While a cluster is unreachable, one call per interval checks whether it is back. All other calls fail at once with that call's
/// error, so that a thousand objects of an unreachable cluster do not block the workers.
const SILENCE: Duration = Duration::from_secs(5);

/// The shared connection state for one cluster.
#[derive(Debug)]
pub(super) struct AdminServer {
    pub(super) admin: Admin,
    client: Client,
    pub(super) token: Option<Arc<Mutex<Token>>>,
    silent: Silent,
    metrics: Metrics,
}

/// Until when no call is made, and the last error; none while the cluster answers.
#[derive(Debug, Default)]
struct Silent(Mutex<Option<(Instant, String)>>);

impl Silent {
    /// Allows a call, or gives the error of the last one.
    fn ask(&self, now: Instant) -> Result<(), String> {
        match &mut *self.0.lock() {
            Some((until, why)) if now < *until => Err(why.clone()),
            Some((until, _)) => {
                *until = now + SILENCE;
                Ok(())
            }
            None => Ok(()),
        }
    }

    /// Notes the outcome of a call; a refusal is an answer.
    fn heard<T>(&self, outcome: &Result<T, Error>, now: Instant) {
        *self.0.lock() = match outcome {
            Ok(_) | Err(Error::Refused(_)) => None,
            Err(error) => Some((now + SILENCE, error.to_string())),
        };
    }
}

impl AdminServer {
    pub(super) fn new(client: Client, token: Option<Arc<Mutex<Token>>>, metrics: Metrics) -> Self {
        Self { admin: client.admin(), client, token, silent: Silent::default(), metrics }
    }

    pub(super) async fn call<T>(
        &self,
        call: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let Self { silent, metrics, .. } = self;
        silent.ask(Instant::now()).map_err(Error::Unavailable)?;
        let outcome = call.await;
        silent.heard(&outcome, Instant::now());
        match &outcome {
            Err(Error::Refused(refused)) if !is_not_found(refused.reason) => {
                metrics.on_server_call_failed(refused.reason.as_str());
            }
            Ok(_) | Err(Error::Refused(_)) => {}
            Err(_) => metrics.on_server_call_failed("UNREACHABLE"),
        }
        outcome
    }
}

#[async_trait]
impl Server for AdminServer {
    async fn cluster(&self) -> Result<ClusterFacts, ServerError> {
        let cluster = self.call(self.admin.cluster()).await?;
        let bookies = self.call(self.admin.bookies()).await?.into_iter().map(facts).collect();
        Ok(ClusterFacts {
            id: cluster.id,
            under_replicated: cluster.ledgers_under_replicated,
            lost: cluster.incarnations_lost,
            misplaced: cluster.ledgers_misplaced,
            unavailable: cluster.segments_unavailable,
            unavailable_cause: cluster.unavailable_cause,
            feature_level: cluster.feature_level,
            bookies,
        })
    }

    async fn drain_bookie(&self, id: &str, cancel: bool) -> Result<(), ServerError> {
        self.call(self.admin.drain_bookie(id, cancel)).await?;
        Ok(())
    }

    async fn find(&self, resource: &ServerResource) -> Result<Option<Found>, ServerError> {
        match self.call(self.look_for(resource)).await {
            Ok(found) => Ok(found),
            Err(error) if error.reason().is_some_and(is_not_found) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    async fn inspect(&self, resource: &ServerResource) -> Result<Inspected, ServerError> {
        let ServerResource::Topic { name, .. } = resource else {
            return Ok(Inspected { found: self.find(resource).await?, ..Inspected::default() });
        };
        match self.call(self.admin.topic(name)).await {
            Ok(topic) => Ok(Inspected {
                custom_key_placement: topic.custom_key_placement,
                found: Some(found_topic(topic)),
            }),
            Err(error) if error.reason().is_some_and(is_not_found) => Ok(Inspected::default()),
            Err(error) => Err(error.into()),
        }
    }

    async fn create(&self, resource: &ServerResource) -> Result<(), ServerError> {
        Ok(self.call(self.make(resource)).await?)
    }

    async fn update(&self, resource: &ServerResource) -> Result<(), ServerError> {
        if let ServerResource::Topic { name, partitioner: Some(Partitioner::Kafka), .. } = resource
            && let Some(Found::Topic { partitioner: Partitioner::Ranges, .. }) =
                self.find(resource).await?
        {
            self.use_kafka_partitioner(name).await?;
        }
        match resource {
            ServerResource::Subscription { topic, name, settings, .. } => {
                let (queue, settings) = (Some(settings.queue.on_the_wire()), to_wire(settings));
                // A broker changes the type only if it is named.
                let fields = ["settings", "settings.type", "queue"].map(String::from).into();
                self.call(
                    self.admin.update_subscription_fields(topic, name, settings, queue, fields),
                )
                .await?;
            }
            ServerResource::Topic { name, segments: Some(segments), unordered: true, .. } => {
                self.call(self.admin.grow_topic_unordered(name, *segments)).await?;
            }
            ServerResource::Topic { name, segments: Some(segments), .. } => {
                self.call(self.admin.grow_topic(name, *segments)).await?;
            }
            ServerResource::Namespace { name, default_queue_type, .. } => {
                let wanted = default_queue_type.clone();
                self.call(amqp::set_default_queue_type(&self.admin, name, wanted)).await?;
            }
            ServerResource::Amqp(_) => self.create(resource).await?,
            _ => {}
        }
        // After the growth, which the server may refuse.
        if let ServerResource::Topic { name, strict_publish: Some(is_strict), .. } = resource {
            self.call(self.admin.set_strict_publish(name, *is_strict)).await?;
        }
        Ok(())
    }

    async fn use_kafka_partitioner(&self, topic: &TopicName) -> Result<(), ServerError> {
        self.call(self.admin.use_kafka_partitioner(topic)).await?;
        Ok(())
    }

    async fn may(&self, action: Action, scope: &Scope) -> Result<bool, ServerError> {
        match self.call(self.admin.can(None, &[], action, scope)).await {
            Ok(answer) if answer.allowed => Ok(true),
            // In its other modes a server allows what no grant does.
            Ok(_) => Ok(self.call(self.admin.who_am_i()).await?.mode != "on"),
            // A server without this call.
            Err(error) if error.reason() == Some(ServerReason::InvalidRequest) => Ok(true),
            Err(error) => Err(error.into()),
        }
    }

    async fn delete(&self, resource: &ServerResource) -> Result<(), ServerError> {
        match self.call(self.remove(resource)).await {
            Err(error) if !error.reason().is_some_and(is_not_found) => Err(error.into()),
            _ => Ok(()),
        }
    }

    async fn policies(&self, scope: &str) -> Result<PolicyValues, ServerError> {
        let answer = self.call(self.admin.policies(scope)).await?;
        Ok(own_values(&answer.own.unwrap_or_default()))
    }

    async fn set_policies(
        &self,
        scope: &str,
        set: &PolicyValues,
        unset: &[String],
    ) -> Result<(), ServerError> {
        self.call(self.admin.set_policies(scope, on_the_wire(set), unset.to_vec())).await?;
        Ok(())
    }

    async fn configure_kafka(
        &self,
        topic: &str,
        set: &KafkaConfig,
        unset: &[String],
        validate_only: bool,
    ) -> Result<Vec<String>, ServerError> {
        let request = pb::ConfigureKafkaTopicRequest {
            name: topic.to_owned(),
            set: set.clone().into_iter().collect(),
            unset: unset.to_vec(),
            validate_only,
        };
        Ok(self.call(self.admin.configure_kafka_topic(request)).await?.changed)
    }

    async fn user(&self, name: &Principal) -> Result<pb::Principal, ServerError> {
        Ok(self.call(rules::stored(&self.admin, name)).await?)
    }

    async fn set_user(&self, request: pb::SetUserRequest) -> Result<pb::Principal, ServerError> {
        Ok(self.call(rules::set_user(&self.admin, request)).await?)
    }

    async fn create_token(&self, user: &Principal) -> Result<Secret, ServerError> {
        Ok(Secret::new(self.call(self.admin.create_token(user, None)).await?.token))
    }

    async fn has_rule(&self, rule: &Rule) -> Result<bool, ServerError> {
        Ok(self.call(rules::has(&self.admin, rule)).await?)
    }

    async fn set_rule(&self, rule: &Rule, present: bool) -> Result<(), ServerError> {
        Ok(self.call(rules::set(&self.admin, rule, present)).await?)
    }

    async fn mirrors(&self) -> Result<Vec<pb::Mirror>, ServerError> {
        Ok(self.call(self.admin.mirrors()).await?)
    }

    // Not through `call`: the broker waits for the source, whose silence is not the cluster's.
    async fn set_mirror(
        &self,
        request: pb::UpdateMirrorRequest,
        exists: bool,
    ) -> Result<(), ServerError> {
        if exists {
            self.admin.update_mirror(request).await?;
        } else {
            let pb::UpdateMirrorRequest { name, spec, credentials } = request;
            self.admin.create_mirror(pb::CreateMirrorRequest { name, spec, credentials }).await?;
        }
        Ok(())
    }

    async fn schema(&self, wish: &SchemaWish) -> Result<SchemaSeen, ServerError> {
        let registry = self.client.schemas(&wish.namespace);
        Ok(self.call(schemas::look(&registry, wish)).await?)
    }

    async fn register_schema(&self, wish: &SchemaWish) -> Result<(), ServerError> {
        let registry = self.client.schemas(&wish.namespace);
        self.call(registry.register(&wish.subject, wish.schema.clone())).await?;
        Ok(())
    }

    async fn configure_subject(
        &self,
        wish: &SchemaWish,
        unset: &[String],
    ) -> Result<(), ServerError> {
        let registry = self.client.schemas(&wish.namespace);
        let settings = server_schema::settings(&wish.settings);
        self.call(registry.set_settings(&wish.subject, settings, unset.to_vec(), false)).await?;
        Ok(())
    }
}

impl AdminServer {
    async fn look_for(&self, resource: &ServerResource) -> Result<Option<Found>, Error> {
        let admin = &self.admin;
        Ok(Some(match resource {
            ServerResource::Amqp(resource) => return amqp::find(admin, resource).await,
            ServerResource::Tenant { name } => admin.tenant(name).await.map(|_| Found::Tenant)?,
            ServerResource::Namespace { name, default_queue_type, .. } => {
                let found = admin.namespace(name).await?;
                let default_queue_type = match default_queue_type {
                    Some(_) => Some(admin.virtual_host_settings(name).await?.default_queue_type),
                    None => None,
                };
                Found::Namespace {
                    auto_create_topics: found.auto_create_topics,
                    default_queue_type,
                }
            }
            ServerResource::Topic { name, .. } => found_topic(admin.topic(name).await?),
            ServerResource::Subscription { topic, name, .. } => {
                let found = admin.subscription(topic, name).await?;
                let queue = Box::new(Queue::of_wire(found.queue.unwrap_or_default()));
                Found::Subscription(Settings {
                    queue,
                    ..from_wire(found.settings.unwrap_or_default())
                })
            }
        }))
    }

    async fn make(&self, resource: &ServerResource) -> Result<(), Error> {
        let admin = &self.admin;
        match resource {
            ServerResource::Tenant { name } => admin.create_tenant(name).await.map(drop),
            ServerResource::Amqp(resource) => amqp::declare(admin, resource, false).await.map(drop),
            ServerResource::Namespace { name, auto_create_topics, default_queue_type } => {
                admin.create_namespace(name, *auto_create_topics).await?;
                amqp::set_default_queue_type(admin, name, default_queue_type.clone()).await
            }
            ServerResource::Topic { name, segments, partitioner, strict_publish, .. } => {
                let partitioner = match partitioner.unwrap_or_default() {
                    Partitioner::Ranges => wire::Partitioner::Unspecified,
                    Partitioner::Kafka => wire::Partitioner::Kafka,
                    Partitioner::Pulsar => wire::Partitioner::Pulsar,
                };
                let segments = segments.unwrap_or_default();
                let created = admin.create_topic_as(name, segments, partitioner).await?;
                match strict_publish.filter(|wanted| *wanted != created.strict_publish) {
                    Some(is_strict) => admin.set_strict_publish(name, is_strict).await.map(drop),
                    None => Ok(()),
                }
            }
            ServerResource::Subscription { topic, name, start, settings } => {
                let start = match start {
                    StartAt::Earliest => Start::Earliest,
                    StartAt::Latest => Start::Latest,
                };
                let (queue, settings) =
                    (Some(settings.queue.on_the_wire()), Some(to_wire(settings)));
                admin.create_subscription_with(topic, name, start, settings, queue).await.map(drop)
            }
        }
    }

    async fn remove(&self, resource: &ServerResource) -> Result<(), Error> {
        let admin = &self.admin;
        match resource {
            ServerResource::Tenant { name } => admin.delete_tenant(name).await,
            ServerResource::Amqp(resource) => amqp::delete(admin, resource).await.map(drop),
            ServerResource::Namespace { name, .. } => admin.delete_namespace(name).await,
            ServerResource::Topic { name, .. } => admin.delete_topic(name).await,
            ServerResource::Subscription { topic, name, .. } => {
                admin.delete_subscription(topic, name).await
            }
        }
    }
}

fn found_topic(topic: pb::Topic) -> Found {
    let layout = topic.layout.unwrap_or_default();
    Found::Topic {
        strict_publish: topic.strict_publish,
        segments: u32::try_from(layout.segments.len()).unwrap_or(u32::MAX),
        partitioner: match layout.partitioner() {
            wire::Partitioner::Unspecified => Partitioner::Ranges,
            wire::Partitioner::Kafka => Partitioner::Kafka,
            wire::Partitioner::Pulsar => Partitioner::Pulsar,
        },
    }
}

fn is_not_found(reason: ServerReason) -> bool {
    matches!(
        reason,
        ServerReason::TenantNotFound
            | ServerReason::NamespaceNotFound
            | ServerReason::TopicNotFound
            | ServerReason::SubscriptionNotFound
            | ServerReason::ExchangeNotFound
    )
}

fn facts(bookie: pb::Bookie) -> BookieFacts {
    BookieFacts {
        id: bookie.id,
        node: bookie.node,
        registered: bookie.registered,
        read_only: bookie.registered && !bookie.writable,
        limbo: bookie.limbo,
        lost: bookie.lost,
        draining: bookie.draining || bookie.drain.is_some(),
        drain: bookie.drain.map(|drain| DrainFacts {
            bytes_left: drain.bytes_left,
            ledgers_left: drain.ledgers_left,
            blocked: drain.blocked,
            proven: drain.proven,
        }),
    }
}

fn to_wire(settings: &Settings) -> SubscriptionSettings {
    let kind = match settings.kind {
        SubscriptionKind::Exclusive => SubscriptionType::Exclusive,
        SubscriptionKind::Failover => SubscriptionType::Failover,
        SubscriptionKind::Shared => SubscriptionType::Shared,
        SubscriptionKind::KeyShared => SubscriptionType::KeyShared,
    };
    SubscriptionSettings {
        r#type: kind.into(),
        retry: Some(RetryPolicy {
            attempts_max: settings.attempts_max,
            backoff_ms: settings.backoff_ms,
            backoff_ms_max: settings.backoff_ms_max,
            dead_letter_topic: settings.dead_letter_topic.clone(),
        }),
        lease_ms: settings.lease_ms,
    }
}

fn from_wire(settings: SubscriptionSettings) -> Settings {
    let kind = match settings.r#type() {
        SubscriptionType::Failover => SubscriptionKind::Failover,
        SubscriptionType::Shared => SubscriptionKind::Shared,
        SubscriptionType::KeyShared => SubscriptionKind::KeyShared,
        SubscriptionType::Exclusive | SubscriptionType::Unspecified => SubscriptionKind::Exclusive,
    };
    let retry = settings.retry.unwrap_or_default();
    Settings {
        kind,
        attempts_max: retry.attempts_max,
        backoff_ms: retry.backoff_ms,
        backoff_ms_max: retry.backoff_ms_max,
        dead_letter_topic: retry.dead_letter_topic,
        lease_ms: settings.lease_ms,
        queue: Box::default(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_are_the_same_after_the_wire() {
        for kind in [
            SubscriptionKind::Exclusive,
            SubscriptionKind::Failover,
            SubscriptionKind::Shared,
            SubscriptionKind::KeyShared,
        ] {
            let settings = Settings {
                kind,
                attempts_max: 5,
                backoff_ms: 1_000,
                backoff_ms_max: 60_000,
                dead_letter_topic: "public/default/dead".into(),
                lease_ms: 30_000,
                queue: Box::default(),
            };
            assert_eq!(from_wire(to_wire(&settings)), settings);
        }
    }

    #[test]
    fn one_call_at_a_time_asks_a_silent_server_and_an_answer_of_any_kind_ends_the_silence() {
        let silent = Silent::default();
        let start = Instant::now();
        let gone = Err::<(), _>(Error::Unavailable("refused".into()));
        let refused = Err::<(), _>(Error::refused(ServerReason::Busy, "later"));
        let reported = Err(gone.as_ref().expect_err("an error").to_string());
        assert_eq!(silent.ask(start), Ok(()));
        silent.heard(&gone, start);
        assert_eq!(silent.ask(start), reported, "nobody asks again at once");
        let later = start + SILENCE;
        assert_eq!(silent.ask(later), Ok(()), "one finds out");
        assert_eq!(silent.ask(later), reported, "the other callers get the same error");
        silent.heard(&refused, later);
        assert_eq!(silent.ask(later), Ok(()), "a refusal is an answer");
    }
}
