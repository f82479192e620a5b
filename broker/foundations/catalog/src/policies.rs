//! Policies of the cluster, a tenant, a namespace or a topic. A level inherits each unset field from the level above, and the
//! cluster from the built-in defaults. All levels of one answer are read at one revision.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use bytes::Bytes;
use geminga_base::errors::Refusal;
use geminga_managed_ledger::{CompactionPolicy, PolicyKeys};
use geminga_metadata::{Key, KeyValue, Op, Revision, TXN_OPS_MAX, Txn, keys};
use geminga_proto::{
    ids::TopicId,
    names::{NamespaceName, TenantName, TopicName},
    policies::{FIELDS, Field},
    reason::Reason,
    storage::v1::{NamespaceValue, Pairing, TenantValue, TopicValue},
    v1::{BacklogAction, Policies},
};
use geminga_runtime::boxed;
use prost::Message;

use crate::{
    Catalog, CatalogRecord, TRIES_MAX, Topic, as_read,
    compaction::compaction_policy,
    contended,
    mirrored::inherited,
    pulsar_policies::PulsarPolicies,
    put_if_unchanged,
    retention::{default_level, from_stored, has_retention, has_storage_policy, to_stored},
    topics::topic_not_found,
    totals,
};

/// The built-in defaults. A field that is absent here too means no rule: without an offload threshold nothing is offloaded, and no
/// retention is not a retention of zero. For absent counts the broker's own limits apply.
pub const BUILT_IN: Policies = Policies {
    offload_after_ms: None,
    offload_above_bytes: None,
    delete_lag_ms: Some(DELETE_LAG_MS),
    retention_ms: None,
    retention_bytes: None,
    ttl_ms: None,
    backlog_quota_bytes: None,
    backlog_quota_ms: None,
    backlog_action: Some(BacklogAction::Reject as i32),
    publish_messages_per_s: None,
    publish_bytes_per_s: None,
    deliver_messages_per_s: None,
    deliver_bytes_per_s: None,
    publish_rates_per_segment: None,
    deliver_rates_per_segment: None,
    producers_max: None,
    consumers_max: None,
    subscriptions_max: None,
    topics_max: None,
    compact_after_bytes: None,
    transaction_timeout_ms_max: Some(TRANSACTION_TIMEOUT_MS_MAX),
    transactions_max: Some(TRANSACTIONS_MAX),
    deduplication: None,
    delete_acknowledged: None,
    retention_expires_groups: None,
    schema_validation: None,
    validation_needs_schema: None,
    diskless: None,
    tenant_stored_bytes_max: None,
    tenant_segments_max: None,
    tenant_namespaces_max: None,
    tenant_connections_max: None,
    tenant_publish_messages_per_s: None,
    tenant_publish_bytes_per_s: None,
    tenant_deliver_messages_per_s: None,
    tenant_deliver_bytes_per_s: None,
};

/// Flink's sink asks for an hour with Kafka, and for three with Pulsar.
pub const TRANSACTION_TIMEOUT_MS_MAX: u64 = 3 * 3_600 * 1_000;
pub const TRANSACTIONS_MAX: u64 = 10_000;

/// Time from an upload to the deletion of the ledger on its bookies (X3).
const DELETE_LAG_MS: u64 = 4 * 3_600 * 1_000;

/// A level at which policies are set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PolicyScope {
    Cluster,
    Tenant(TenantName),
    Namespace(NamespaceName),
    Topic(TopicName),
}

/// The effective policies of a scope.
#[derive(Clone, Debug, PartialEq)]
pub struct ResolvedPolicies {
    /// Set at the scope itself.
    pub own: Policies,
    /// Every field that is set at some level, or built in.
    pub policies: Policies,
    /// From which level each field comes, in the order of [`FIELDS`]: cluster, tenant, namespace, topic or default.
    pub sources: Vec<(&'static str, &'static str)>,
}

/// The merged policies of all levels: each field comes from the nearest level that sets it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ConfiguredPolicies {
    pub policies: Policies,
    /// As in [`ResolvedPolicies`].
    pub sources: Vec<(&'static str, &'static str)>,
    /// Segments of the topic, which share its rates; 0 where there is no topic.
    pub segments: u32,
    /// By segment: messages below this offset were deleted.
    pub deleted_below: BTreeMap<u32, u64>,
    /// The topic was created with Kafka's partitioner: `delete_acknowledged` does not apply to it.
    pub is_log: bool,
    /// The topic is on standby, so they delete nothing yet (MR1).
    pub is_standby: bool,
    /// The segments that take no further message (DD7).
    pub terminated: BTreeSet<u32>,
    /// Of a topic's namespace, as it was stored at the same revision.
    pub pairing: Option<Arc<Pairing>>,
    /// From the topic's Kafka configuration.
    pub compaction: CompactionPolicy,
    pub pulsar: PulsarPolicies,
    /// The keys of a topic's four levels.
    pub read_from: PolicyKeys,
}

/// A limit, and the level that set it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PolicyLimit {
    pub most: u64,
    /// topic, namespace, tenant or cluster; `server` for the broker's own limit.
    pub level: &'static str,
}

impl PolicyLimit {
    /// The broker's own limit.
    #[must_use]
    pub fn of_server(limit: usize) -> Self {
        Self { most: u64::try_from(limit).unwrap_or(u64::MAX), level: "server" }
    }

    /// The refusal for a reached limit: it names the limit and the level that set it.
    #[must_use]
    pub fn reached(self, reason: Reason, name: &'static str, message: &str) -> Refusal {
        let Self { most, level } = self;
        let message = format!("{message}, which is the limit: {name} is {most} (set by: {level})");
        Refusal::new(reason, message).with(name, most).with("level", level)
    }
}

impl ConfiguredPolicies {
    /// Whether Kafka's groups expire with this retention policy. `retention_expires_groups` does not reach up: whoever set a
    /// retention at a higher level did not ask for it.
    pub fn expires_groups(&self, retention: &str) -> bool {
        let height = |limit: PolicyLimit| {
            ["topic", "namespace", "tenant", "cluster"]
                .iter()
                .position(|level| limit.level.ends_with(*level))
        };
        let switch = self.limit("retention_expires_groups").filter(|switch| switch.most == 1);
        self.limit(retention).zip(switch).is_some_and(|(retention, switch)| {
            match height(retention) {
                None => retention.most > 0,
                set_at => set_at <= height(switch),
            }
        })
    }

    /// Whether the level that sets this policy has also turned this switch on.
    #[must_use]
    pub fn is_qualified_by(&self, policy: &str, switch: &str) -> bool {
        let both = self.limit(policy).zip(self.limit(switch));
        both.is_some_and(|(policy, switch)| switch.most == 1 && switch.level == policy.level)
    }

    /// The limit under this name, if some level sets it.
    #[must_use]
    pub fn limit(&self, name: &str) -> Option<PolicyLimit> {
        let field = FIELDS.iter().find(|field| field.name == name)?;
        let (_, level) = self.sources.iter().find(|(of, _)| *of == name)?;
        Some(PolicyLimit { most: (field.get)(&self.policies)?, level })
    }
}

impl PolicyScope {
    /// Parses an empty name, tenant, tenant/namespace, or tenant/namespace/topic.
    ///
    /// # Errors
    /// INVALID_NAME.
    pub fn parse(text: &str) -> Result<Self, Refusal> {
        Ok(match text.matches('/').count() {
            0 if text.is_empty() => Self::Cluster,
            0 => Self::Tenant(TenantName::parse(text)?),
            2 => Self::Topic(TopicName::parse(text)?),
            _ => Self::Namespace(NamespaceName::parse(text)?),
        })
    }

    pub fn contains(&self, topic: &TopicName) -> bool {
        match self {
            Self::Cluster => true,
            Self::Tenant(name) => topic.namespace().tenant() == name,
            Self::Namespace(name) => topic.namespace() == name,
            Self::Topic(name) => topic == name,
        }
    }
}

/// A change of policies, checked.
#[derive(Clone, Debug)]
pub struct PolicyChange {
    set: Policies,
    unset: Vec<Field>,
}

impl PolicyChange {
    /// Checks bounds and names.
    ///
    /// # Errors
    /// INVALID_REQUEST naming the field: out of bounds, unknown, both set and unset; or nothing is changed.
    pub fn new(set: Policies, unset: &[String]) -> Result<Self, Refusal> {
        let mut fields = Vec::new();
        for name in unset {
            let field = FIELDS.iter().find(|field| field.name == name);
            let field = field.ok_or_else(|| Refusal::request(format!("no policy {name:?}")))?;
            if (field.get)(&set).is_some() {
                return Err(Refusal::request(format!("{name} is both set and unset")));
            }
            fields.push(*field);
        }
        for field in FIELDS {
            let limit = field.value_max;
            if let Some(value) = (field.get)(&set)
                && value > limit
            {
                let message = format!("{} is {value}, at most {limit} is allowed", field.name);
                return Err(Refusal::request(message).with("value_max", limit));
            }
        }
        if fields.is_empty() && set == Policies::default() {
            return Err(Refusal::request("nothing is set or unset"));
        }
        Ok(Self { set, unset: fields })
    }

    pub fn check_scope(&self, scope: &PolicyScope) -> Result<(), Refusal> {
        let (set, above_topics) = (&self.set, "a namespace, a tenant or the cluster");
        let (name, levels) = match scope {
            PolicyScope::Topic(_) if set.topics_max.is_some() => ("topics_max", above_topics),
            PolicyScope::Topic(_) if set.transaction_timeout_ms_max.is_some() => {
                ("transaction_timeout_ms_max", above_topics)
            }
            PolicyScope::Topic(_) | PolicyScope::Namespace(_) if set.transactions_max.is_some() => {
                ("transactions_max", "a tenant or the cluster")
            }
            PolicyScope::Topic(_) | PolicyScope::Namespace(_) => match totals::set_in(set).next() {
                Some((name, _)) => (name, "a tenant or the cluster"),
                None => return Ok(()),
            },
            _ => return Ok(()),
        };
        Err(Refusal::request(format!("{name} can be set only for {levels}")))
    }

    fn apply(&self, own: &Policies) -> Policies {
        let mut changed = *own;
        for field in FIELDS {
            if let Some(value) = (field.get)(&self.set) {
                (field.set)(&mut changed, Some(value));
            }
        }
        self.unset.iter().for_each(|field| (field.set)(&mut changed, None));
        let has_other =
            |own: &Policies| has_storage_policy(&Policies { delete_acknowledged: None, ..*own });
        let loses_last = has_other(own) && !has_other(&changed);
        if own.delete_acknowledged == Some(1) && (has_retention(&self.set) || loses_last) {
            changed.delete_acknowledged = self.set.delete_acknowledged;
        }
        changed
    }

    /// Below feature level 17, Kafka's `retention.ms` also sets the TTL, and `retention.bytes` a quota that evicts. While such a limit
    /// equals the retention, it grows with it. It never shrinks with it: a native change of retention costs no subscription a message.
    fn apply_to_topic(&self, topic: &TopicValue, above: &Policies) -> Policies {
        let own = own_of(topic.policies);
        let mut changed = self.apply(&own);
        if (changed.retention_ms, changed.retention_bytes)
            != (own.retention_ms, own.retention_bytes)
        {
            changed.retention_expires_groups = self.set.retention_expires_groups;
        }
        let is_kafkas = |name: &str| {
            is_log(topic) || topic.kafka.as_ref().is_some_and(|it| it.configs.contains_key(name))
        };
        let grows = |from: Option<u64>, to: Option<u64>| {
            from.is_some_and(|from| to.is_none_or(|to| to > from))
        };
        if is_kafkas("retention.ms")
            && !self.names("ttl_ms")
            && own.ttl_ms == own.retention_ms
            && grows(own.ttl_ms, changed.retention_ms.or(above.ttl_ms))
        {
            changed.ttl_ms = changed.retention_ms;
        }
        if is_kafkas("retention.bytes")
            && !self.names("backlog_quota_bytes")
            && !self.names("backlog_action")
            && own.backlog_action() == BacklogAction::EvictOldest
            && own.backlog_quota_bytes == own.retention_bytes
            && grows(own.backlog_quota_bytes, changed.retention_bytes.or(above.backlog_quota_bytes))
        {
            changed.backlog_quota_bytes = changed.retention_bytes;
            let has_quota = changed.backlog_quota_bytes.or(changed.backlog_quota_ms).is_some();
            changed.backlog_action = own.backlog_action.filter(|_| has_quota);
        }
        changed
    }

    /// Whether the change sets or unsets this policy.
    fn names(&self, name: &str) -> bool {
        let set = FIELDS.iter().filter(|field| (field.get)(&self.set).is_some());
        set.chain(&self.unset).any(|field| field.name == name)
    }
}

/// See [`ConfiguredPolicies::is_log`].
fn is_log(topic: &TopicValue) -> bool {
    topic.partitioner() == geminga_proto::v1::Partitioner::Kafka
        && topic.kafka.as_ref().is_none_or(|kafka| !kafka.was_native)
}

/// The policies that a record sets.
pub(super) fn own_of(stored: Option<Policies>) -> Policies {
    from_stored(stored.unwrap_or_default())
}

/// The level below the given ones, of which the nearest is first.
fn lowest_level(
    topic: &TopicValue,
    levels: &[(&'static str, Policies)],
) -> Option<(&'static str, Policies)> {
    Some(("default", default_level(topic, &laid_over(Policies::default(), levels).0)?))
}

/// One level's policies, with those from above where it sets none.
#[must_use]
pub fn inheriting(own: Policies, above: Policies) -> Policies {
    laid_over(above, &[("topic", own)]).0
}

/// Merges levels, the nearest first, over the given defaults.
pub(super) fn laid_over(
    mut policies: Policies,
    levels: &[(&'static str, Policies)],
) -> (Policies, Vec<(&'static str, &'static str)>) {
    let mut sources = Vec::new();
    for field in FIELDS {
        let found = levels.iter().find_map(|(name, own)| Some((*name, (field.get)(own)?)));
        if let Some((_, value)) = found {
            (field.set)(&mut policies, Some(value));
        }
        sources.push((field.name, found.map_or("default", |(name, _)| name)));
    }
    (policies, sources)
}

/// Topics that [`Catalog::configured_policies_of`] takes at a time.
pub const TOPICS_PER_READ: usize = (TXN_OPS_MAX - 1) / 3;

impl Catalog {
    /// The merged policies of each of these topics, each field from the nearest level. None for a deleted topic or an unreadable
    /// record: nothing may be trimmed or offloaded then. Takes at most [`TOPICS_PER_READ`] topics.
    ///
    /// All levels are read at one revision: a policy that is moved from one level to another is never missed in between.
    ///
    /// # Errors
    /// An error of the metadata store.
    #[boxed]
    pub async fn configured_policies_of(
        &self,
        topics: &[(TopicId, TopicName)],
    ) -> Result<Vec<Option<ConfiguredPolicies>>, Refusal> {
        self.policies_after(topics, &[]).await
    }

    /// As [`Self::configured_policies_of`], as if these changes were made. Each scope must contain all of the topics.
    #[boxed]
    pub async fn policies_after(
        &self,
        topics: &[(TopicId, TopicName)],
        changes: &[(PolicyScope, PolicyChange)],
    ) -> Result<Vec<Option<ConfiguredPolicies>>, Refusal> {
        let namespaces: BTreeSet<&NamespaceName> =
            topics.iter().map(|(_, name)| name.namespace()).collect();
        let tenants: BTreeSet<&TenantName> = namespaces.iter().map(|name| name.tenant()).collect();
        let mut keys = vec![keys::cluster_policies()];
        keys.extend(topics.iter().map(|(id, _)| keys::topic(id.visible())));
        keys.extend(namespaces.iter().map(|name| keys::namespace(name)));
        keys.extend(tenants.iter().map(|name| keys::tenant(name)));
        let (_, found) = self.read(self.store().get_many(&keys)).await?;
        let cluster = match found.first() {
            Some(Some(found)) => decode(&found.key, found.value.clone())?,
            _ => Policies::default(),
        };
        let (of_topics, above) = found[1..].split_at(topics.len());
        let (of_namespaces, of_tenants) = above.split_at(namespaces.len());
        let namespaces: BTreeMap<&NamespaceName, &Option<KeyValue>> =
            namespaces.into_iter().zip(of_namespaces).collect();
        let tenants: BTreeMap<&TenantName, &Option<KeyValue>> =
            tenants.into_iter().zip(of_tenants).collect();
        let set = |id: TopicId, name: &TopicName, topic: &Option<KeyValue>| {
            let topic = topic.as_ref()?;
            let namespace = namespaces.get(name.namespace())?.as_ref()?;
            let tenant = tenants.get(name.namespace().tenant())?.as_ref()?;
            let levels = [topic, namespace, tenant].map(|level| (level.key.clone(), Some(level)));
            let read_from =
                PolicyKeys::new(levels.into_iter().chain([(keys[0].clone(), found[0].as_ref())]));
            let topic = TopicValue::decode_value(topic).ok()?;
            let namespace = NamespaceValue::decode_value(namespace).ok()?;
            let tenant = TenantValue::decode_value(tenant).ok()?;
            let pulsar = PulsarPolicies::of(&topic, &namespace);
            let mut levels = vec![
                ("topic", own_of(topic.policies)),
                ("namespace", own_of(namespace.policies)),
                ("tenant", own_of(tenant.policies)),
                ("cluster", cluster),
            ];
            for (scope, change) in changes {
                let above = laid_over(Policies::default(), &levels[1..]).0;
                match scope {
                    PolicyScope::Topic(_) => levels[0].1 = change.apply_to_topic(&topic, &above),
                    PolicyScope::Namespace(_) => levels[1].1 = change.apply(&levels[1].1),
                    PolicyScope::Tenant(_) => levels[2].1 = change.apply(&levels[2].1),
                    PolicyScope::Cluster => levels[3].1 = change.apply(&levels[3].1),
                }
            }
            inherited::insert(&mut levels, namespace.inherited.as_ref());
            let pairing = namespace.pairing.map(Arc::new);
            if id.owner_of_half_log().is_some() {
                let own = crate::half::policies(id, &laid_over(Policies::default(), &levels).0);
                let (policies, sources) = laid_over(Policies::default(), &[("default", own)]);
                // One segment takes every `Prepare`, so it has the whole rate.
                let set = ConfiguredPolicies {
                    policies,
                    sources,
                    segments: 1,
                    ..ConfiguredPolicies::default()
                };
                return Some(ConfiguredPolicies { pairing, read_from, ..set });
            }
            let lowest = lowest_level(&topic, &levels);
            levels.extend(lowest);
            let (policies, sources) = laid_over(Policies::default(), &levels);
            let segments = u32::try_from(topic.segments.len()).unwrap_or(u32::MAX);
            let is_log = is_log(&topic);
            let kafka = topic.kafka.unwrap_or_default();
            // Nobody has asked for that retention, so it must not take messages from readers of a compacted view.
            let compaction = CompactionPolicy {
                holds_dirty: lowest.is_some() && topic.trims_settled,
                ..compaction_policy(&kafka)
            };
            let terminated = crate::termination::terminated_in(&kafka, segments);
            let deleted_below = kafka.deleted_below;
            let set = ConfiguredPolicies {
                policies,
                sources,
                segments,
                deleted_below,
                is_log,
                is_standby: topic.standby.is_some(),
                terminated,
                pairing,
                compaction,
                pulsar,
                read_from,
            };
            (!topic.deleting).then_some(set)
        };
        Ok(topics.iter().zip(of_topics).map(|((id, name), topic)| set(*id, name, topic)).collect())
    }

    /// The merged policies of a topic.
    ///
    /// # Errors
    /// TOPIC_NOT_FOUND when it is gone.
    #[boxed]
    pub async fn configured_policies(&self, topic: &Topic) -> Result<ConfiguredPolicies, Refusal> {
        let mut set = self.configured_policies_of(&[(topic.id, topic.name.clone())]).await?;
        set.pop().flatten().ok_or_else(|| topic_not_found(&topic.name))
    }

    /// The merged policies for the topics of a namespace.
    ///
    /// # Errors
    /// NAMESPACE_NOT_FOUND, TENANT_NOT_FOUND.
    #[boxed]
    pub async fn configured_policies_in(
        &self,
        namespace: &NamespaceName,
    ) -> Result<ConfiguredPolicies, Refusal> {
        self.configured_policies_at(&PolicyScope::Namespace(namespace.clone())).await
    }

    /// As [`Self::configured_policies_in`], for any scope.
    #[boxed]
    pub async fn configured_policies_at(
        &self,
        scope: &PolicyScope,
    ) -> Result<ConfiguredPolicies, Refusal> {
        let levels = self.levels(scope).await?;
        let (policies, sources) = laid_over(Policies::default(), &levels);
        Ok(ConfiguredPolicies { policies, sources, ..ConfiguredPolicies::default() })
    }

    /// The effective policies of a scope.
    ///
    /// # Errors
    /// NAMESPACE_NOT_FOUND, TOPIC_NOT_FOUND, TENANT_NOT_FOUND.
    #[boxed]
    pub async fn policies(&self, scope: &PolicyScope) -> Result<ResolvedPolicies, Refusal> {
        let levels = self.levels(scope).await?;
        let (policies, sources) = laid_over(BUILT_IN, &levels);
        Ok(ResolvedPolicies { own: levels[0].1, policies, sources })
    }

    /// The policies of each level, the scope's own first, at one revision.
    async fn levels(&self, scope: &PolicyScope) -> Result<Vec<(&'static str, Policies)>, Refusal> {
        let (topic, namespace) = match scope {
            PolicyScope::Cluster | PolicyScope::Tenant(_) => (None, None),
            PolicyScope::Namespace(name) => (None, Some(name)),
            PolicyScope::Topic(name) => {
                (Some((name, self.topic(name).await?.id)), Some(name.namespace()))
            }
        };
        let tenant = match scope {
            PolicyScope::Tenant(name) => Some(name),
            _ => namespace.map(NamespaceName::tenant),
        };
        let mut keys = vec![keys::cluster_policies()];
        keys.extend(tenant.map(keys::tenant));
        keys.extend(namespace.map(keys::namespace));
        keys.extend(topic.map(|(_, id)| keys::topic(id)));
        let (_, found) = self.read(self.store().get_many(&keys)).await?;
        let mut found = found.into_iter();
        let cluster = match found.next().flatten() {
            Some(found) => decode(&found.key, found.value)?,
            None => Policies::default(),
        };
        let mut levels = vec![("cluster", cluster)];
        if let Some(name) = tenant {
            let Some(found) = found.next().flatten() else {
                self.tenant(name).await?; // gives the right refusal
                return Err(contended("the tenant"));
            };
            levels.insert(0, ("tenant", own_of(TenantValue::decode_value(&found)?.policies)));
        }
        if let Some(name) = namespace {
            let Some(found) = found.next().flatten() else {
                self.namespace(name).await?;
                return Err(contended("the namespace"));
            };
            let value = NamespaceValue::decode_value(&found)?;
            levels.insert(0, ("namespace", own_of(value.policies)));
            inherited::insert(&mut levels, value.inherited.as_ref());
        }
        if let Some((name, _)) = topic {
            let found = found.next().flatten().ok_or_else(|| topic_not_found(name))?;
            let topic = TopicValue::decode_value(&found)?;
            levels.insert(0, ("topic", own_of(topic.policies)));
            levels.extend(lowest_level(&topic, &levels));
        }
        Ok(levels)
    }

    /// Changes the policies of a scope.
    ///
    /// # Errors
    /// As [`Self::policies`]; INVALID_REQUEST for a policy that the scope cannot have.
    #[boxed]
    pub async fn change_policies(
        &self,
        scope: &PolicyScope,
        change: &PolicyChange,
    ) -> Result<(), Refusal> {
        change.check_scope(scope)?;
        for _ in 0..TRIES_MAX {
            let txn = match scope {
                PolicyScope::Cluster => {
                    let (own, revision) = self.cluster_policies().await?;
                    let key = keys::cluster_policies();
                    let value = to_stored(change.apply(&own)).encode_to_vec();
                    Txn::new().when(as_read(key.clone(), revision)).then(Op::put(key, value))
                }
                PolicyScope::Tenant(name) => {
                    self.tenant(name).await?; // gives the right refusal
                    let key = keys::tenant(name);
                    let Some((mut value, revision)) = self.get::<TenantValue>(&key).await? else {
                        continue;
                    };
                    value.policies = Some(to_stored(change.apply(&own_of(value.policies))));
                    put_if_unchanged(key, revision, &value)
                }
                PolicyScope::Namespace(name) => {
                    self.namespace(name).await?; // gives the right refusal
                    let key = keys::namespace(name);
                    let Some((mut value, revision)) = self.get::<NamespaceValue>(&key).await?
                    else {
                        continue;
                    };
                    value.policies = Some(to_stored(change.apply(&own_of(value.policies))));
                    put_if_unchanged(key, revision, &value)
                }
                PolicyScope::Topic(name) => {
                    let key = keys::topic(self.topic(name).await?.id);
                    let Some((mut value, revision)) = self.get::<TopicValue>(&key).await? else {
                        continue;
                    };
                    if value.deleting {
                        return Err(topic_not_found(name));
                    }
                    crate::standby::check_writable(name, value.standby.as_ref())?;
                    let above = self.configured_policies_in(name.namespace()).await?.policies;
                    value.policies = Some(to_stored(change.apply_to_topic(&value, &above)));
                    put_if_unchanged(key, revision, &value)
                }
            };
            if self.commit(&txn).await? {
                return Ok(());
            }
        }
        Err(contended("the policies"))
    }

    async fn cluster_policies(&self) -> Result<(Policies, Option<Revision>), Refusal> {
        let key = keys::cluster_policies();
        let (_, found) = self.read(self.store().get(&key)).await?;
        let Some(found) = found else { return Ok((Policies::default(), None)) };
        Ok((decode(&key, found.value)?, Some(found.mod_revision)))
    }
}

pub(super) fn decode(key: &Key, value: Bytes) -> Result<Policies, Refusal> {
    Policies::decode(value)
        .map(from_stored)
        .map_err(|error| Refusal::internal(format!("{key} cannot be read: {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn retention(ms: u64) -> Policies {
        Policies { retention_ms: Some(ms), ..Policies::default() }
    }

    #[test]
    fn the_nearest_level_decides_field_by_field() {
        let topic = Policies { retention_ms: Some(1), ..Policies::default() };
        let cluster =
            Policies { retention_ms: Some(2), retention_bytes: Some(3), ..Policies::default() };
        let tenant = Policies { ttl_ms: Some(4), ..Policies::default() };
        let cluster = Policies { ttl_ms: Some(5), ..cluster };
        let levels = [
            ("topic", topic),
            ("namespace", Policies::default()),
            ("tenant", tenant),
            ("cluster", cluster),
        ];
        let (policies, sources) = laid_over(BUILT_IN, &levels);
        assert_eq!(policies.ttl_ms, Some(4));
        assert!(sources.contains(&("ttl_ms", "tenant")));
        assert_eq!((policies.retention_ms, policies.retention_bytes), (Some(1), Some(3)));
        assert_eq!(policies.delete_lag_ms, BUILT_IN.delete_lag_ms);
        assert!(sources.contains(&("retention_ms", "topic")));
        assert!(sources.contains(&("retention_bytes", "cluster")));
        assert!(sources.contains(&("delete_lag_ms", "default")));
        assert!(sources.contains(&("offload_after_ms", "default")));
        assert_eq!(policies.offload_after_ms, None, "no such rule");
        let nothing = [("cluster", Policies::default())];
        assert_eq!(laid_over(BUILT_IN, &nothing).0, BUILT_IN);
    }

    #[test]
    fn groups_do_not_expire_with_a_retention_from_above_the_level_that_asked_for_it() {
        let expiring = Policies { retention_expires_groups: Some(1), ..retention(9) };
        let sized = Policies { retention_bytes: Some(0), ..Policies::default() };
        for (topic, namespace, by_size) in [(expiring, sized, false), (sized, expiring, true)] {
            let (policies, sources) =
                laid_over(Policies::default(), &[("topic", topic), ("namespace", namespace)]);
            let set = ConfiguredPolicies { policies, sources, ..ConfiguredPolicies::default() };
            assert_eq!(
                ["retention_ms", "retention_bytes"].map(|name| set.expires_groups(name)),
                [true, by_size]
            );
        }
    }

    #[test]
    fn the_deletion_that_an_older_policy_implied_ends_with_that_policy() {
        let none = Policies::default();
        let unset = PolicyChange::new(none, &["ttl_ms".into()]).expect("valid");
        assert_eq!(unset.apply(&from_stored(Policies { ttl_ms: Some(1), ..none })), none);
    }

    #[test]
    fn a_change_sets_and_unsets_what_it_names_and_keeps_the_rest() {
        let own = Policies { retention_bytes: Some(7), ..retention(5) };
        let set = PolicyChange::new(retention(6), &["retention_bytes".into()]).expect("valid");
        assert_eq!(set.apply(&own), retention(6));
        for (set, unset) in [
            (retention(u64::MAX), None),
            (retention(1), Some("retention_ms")),
            (Policies::default(), Some("colour")),
            (Policies::default(), None),
        ] {
            let unset: Vec<String> = unset.into_iter().map(Into::into).collect();
            PolicyChange::new(set, &unset).expect_err("refused");
        }
    }
}
