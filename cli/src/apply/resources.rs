//! Applies one tenant, namespace, topic, subscription or AMQP object.

use geminga_client::{NamespaceName, Reason, namespace_name};
use geminga_operator::{
    crd::PolicyValues,
    server::ServerError,
    server_amqp::AmqpResource,
    server_resource::{Compared, Found, KAFKA_POLICIES, ServerResource, Wish},
};
use geminga_proto::{
    admin::v1::{
        ConfigureKafkaTopicRequest, DeclareExchangeRequest, DeclareQueueRequest,
        SetAmqpPolicyRequest,
    },
    policies::{BYTES_MAX, TIME_MAX_MS},
};

use super::{Declared, Run, changes, losses, refused};
use crate::{
    Code, Failure,
    amqp::{self, Change, Ends, Row},
};

const UNCHANGED: &str = "unchanged";

pub(super) fn namespace(name: &NamespaceName) -> ServerResource {
    ServerResource::Namespace {
        name: name.clone(),
        auto_create_topics: None,
        default_queue_type: None,
    }
}

/// The resource that must exist before this one.
fn parent_of(resource: &ServerResource) -> Option<ServerResource> {
    match resource {
        ServerResource::Namespace { name, .. } => {
            Some(ServerResource::Tenant { name: name.tenant().clone() })
        }
        ServerResource::Topic { name, .. } => Some(namespace(name.namespace())),
        ServerResource::Subscription { topic, .. } => Some(ServerResource::Topic {
            name: topic.clone(),
            segments: None,
            partitioner: None,
            unordered: false,
            strict_publish: None,
        }),
        ServerResource::Amqp(
            AmqpResource::Exchange(DeclareExchangeRequest { namespace: name, .. })
            | AmqpResource::Queue(DeclareQueueRequest { namespace: name, .. })
            | AmqpResource::Policy(SetAmqpPolicyRequest { namespace: name, .. }),
        ) => namespace_name(name).ok().as_ref().map(namespace),
        ServerResource::Tenant { .. } | ServerResource::Amqp(AmqpResource::Binding(_)) => None,
    }
}

impl Run<'_> {
    pub(super) async fn resource(
        &self,
        declared: &Declared<Wish>,
        ends: &mut Ends,
    ) -> Result<Row, Failure> {
        let applied = Box::pin(self.apply_resource(declared, ends)).await;
        applied.map_err(|failure| declared.locate(&declared.wish.resource.to_string(), failure))
    }

    /// Whether it exists already. A dry run creates nothing, so it must find out by itself that a real run would miss it.
    pub(super) async fn check_parent(&self, parent: &ServerResource) -> Result<bool, Failure> {
        let exists = self.server.find(parent).await?.is_some();
        if exists || self.declarations.names.contains_key(&parent.to_string()) {
            return Ok(exists);
        }
        let why = format!("{parent} does not exist: declare it too");
        Err(Failure::new(Code::NotFound, why, "geminga apply --help"))
    }

    async fn apply_resource(
        &self,
        declared: &Declared<Wish>,
        ends: &mut Ends,
    ) -> Result<Row, Failure> {
        let (wish, resource) = (&declared.wish, &declared.wish.resource);
        let mut row = Row::new(resource.kind(), &resource.full_name(), "created");
        row.warnings.clone_from(&declared.fields.warnings);
        let found = self.server.find(resource).await?;
        if let ServerResource::Amqp(object) = resource {
            self.note_amqp(object, found.as_ref(), ends, &mut row).await?;
        }
        match &found {
            Some(found) => self.update(declared, found, &mut row).await?,
            None => self.create(declared, &mut row).await?,
        }
        let set = self.configure(wish, found.is_some(), &mut row).await?.join(", ");
        if !set.is_empty() {
            let result = if row.result == UNCHANGED { "updated" } else { &row.result };
            row.result = format!("{result}; set {set}");
        }
        Ok(row)
    }

    async fn note_amqp(
        &self,
        object: &AmqpResource,
        found: Option<&Found>,
        ends: &mut Ends,
        row: &mut Row,
    ) -> Result<(), Failure> {
        let admin = self.client.admin();
        match object {
            AmqpResource::Exchange(it) => ends.add(&it.namespace, true, &it.name),
            AmqpResource::Queue(it) => ends.add(&it.namespace, false, &it.name),
            AmqpResource::Binding(it) if self.is_dry_run && found.is_none() => {
                ends.add_existing(&admin, &namespace_name(&it.namespace)?).await?;
                if let Some(why) = ends.missing(it) {
                    return Err(refused(why));
                }
            }
            AmqpResource::Binding(_) => {}
            AmqpResource::Policy(_)
                if matches!(found, Some(Found::Amqp { compared: Compared::Same, .. })) => {}
            AmqpResource::Policy(it) => Box::pin(amqp::preview_policy(&admin, it, row)).await?,
        }
        Ok(())
    }

    async fn create(&self, declared: &Declared<Wish>, row: &mut Row) -> Result<(), Failure> {
        let resource = &declared.wish.resource;
        if let ServerResource::Subscription { topic, name, .. } = resource
            && !declared.fields.has("spec.start")
        {
            row.warnings.extend(losses::of_default_start(&self.client.admin(), topic, name).await);
        }
        let config = &declared.wish.kafka_config;
        if !config.is_empty() {
            // The server refuses an invalid configuration before it says that the topic is missing.
            let checked =
                self.server.configure_kafka(&resource.full_name(), config, &[], true).await;
            if let Err(error @ ServerError::Refused { reason: Reason::InvalidRequest, .. }) =
                checked
            {
                return Err(error.into());
            }
        }
        if !self.is_dry_run {
            self.server.create(resource).await?;
        } else if let Some(parent) = parent_of(resource) {
            self.check_parent(&parent).await?;
        }
        Ok(())
    }

    async fn update(
        &self,
        declared: &Declared<Wish>,
        found: &Found,
        row: &mut Row,
    ) -> Result<(), Failure> {
        let mut resource = declared.wish.resource.clone();
        let mut compared = resource.compare(found);
        row.result = if compared == Compared::Same { UNCHANGED } else { "updated" }.to_owned();
        if let (Compared::Outgrown(_), ServerResource::Topic { segments, .. }) =
            (&compared, &mut resource)
        {
            // Its other fields still apply.
            *segments = None;
            compared = resource.compare(found);
            "has more segments than declared, and keeps them".clone_into(&mut row.result);
        }
        if let (
            ServerResource::Subscription { topic, name, start, settings },
            Found::Subscription(before),
        ) = (&resource, found)
        {
            if settings.kind != before.kind {
                if !declared.fields.has("spec.type") {
                    let why = format!(
                        "it exists with type {:?}, and the file names none: add spec.type",
                        before.kind
                    );
                    return Err(refused(why));
                }
                compared = Compared::Changed;
            }
            let (admin, start) =
                (self.client.admin(), declared.fields.has("spec.start").then_some(*start));
            row.warnings.extend(
                losses::of_subscription(&admin, (topic, name), start, [before, settings]).await,
            );
        }
        match compared {
            Compared::Conflict(why) => return Err(refused(why)),
            Compared::Changed if !self.is_dry_run => self.server.update(&resource).await?,
            _ => {}
        }
        row.changes.extend(changes::of_resource(&resource, found));
        Ok(())
    }

    /// Sets Kafka's configuration and the policies, and returns the names that differed.
    async fn configure(
        &self,
        wish: &Wish,
        existed: bool,
        row: &mut Row,
    ) -> Result<Vec<String>, Failure> {
        let (scope, exists) = (wish.resource.full_name(), existed || !self.is_dry_run);
        let mut names = Vec::new();
        if !wish.kafka_config.is_empty() {
            names = self.configure_kafka(wish, existed, row).await?;
        }
        if wish.policies.is_empty() {
            return Ok(names);
        }
        let own = if exists { self.server.policies(&scope).await? } else { PolicyValues::new() };
        let mut differing = wish.policies.clone();
        differing.retain(|name, value| own.get(name) != Some(&*value));
        if existed {
            row.warnings
                .extend(losses::of_policies(&self.client.admin(), &scope, &differing).await);
        }
        if !differing.is_empty() && !self.is_dry_run {
            self.server.set_policies(&scope, &wish.policies, &[]).await?;
        }
        row.changes.extend(changes::of_policies(&own, &differing));
        names.extend(differing.into_keys());
        Ok(names)
    }

    async fn configure_kafka(
        &self,
        wish: &Wish,
        existed: bool,
        row: &mut Row,
    ) -> Result<Vec<String>, Failure> {
        let (topic, config, admin) =
            (wish.resource.full_name(), &wish.kafka_config, self.client.admin());
        let (mut names, mut before) = (Vec::from_iter(config.keys().cloned()), Default::default());
        if existed {
            names = self.server.configure_kafka(&topic, config, &[], true).await?;
            let nothing = ConfigureKafkaTopicRequest {
                name: topic.clone(),
                validate_only: true,
                ..Default::default()
            };
            before = admin.configure_kafka_topic(nothing).await?.configs;
            let limits = KAFKA_POLICIES.into_iter().zip([TIME_MAX_MS, BYTES_MAX]);
            let retention = limits.filter_map(|((name, policy), unlimited)| {
                let value =
                    config.get(name).filter(|_| names.iter().any(|changed| changed == name))?;
                Some((policy.to_owned(), value.parse().unwrap_or(unlimited).min(unlimited)))
            });
            row.warnings.extend(losses::of_policies(&admin, &topic, &retention.collect()).await);
        }
        if !self.is_dry_run {
            names = self.server.configure_kafka(&topic, config, &[], false).await?;
        }
        row.changes.extend(names.iter().filter_map(|name| {
            Change::of(
                &format!("kafkaConfig.{name}"),
                before.get(name).cloned(),
                config.get(name).cloned(),
            )
        }));
        Ok(names)
    }
}
