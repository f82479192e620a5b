//! The policies of the cluster, the tenants and the namespaces, as watches last saw them, for requests that should not wait for the
//! metadata store. They are hints (MD2): the levels may be of different revisions. A namespace's Kafka ACL entries, quotas and group
//! configurations come with them.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use geminga_auth::CachedAcls;
use geminga_base::{errors::Refusal, store_watch, store_watch::RangeUpdate};
use geminga_metadata::{Change, Key, KeyValue, Revision, SharedStore, keys, keys::ParsedKey};
use geminga_proto::{
    names::{NamespaceName, TenantName, TopicName},
    storage::v1::{InheritedPolicies, KafkaAcl, KafkaQuota, NamespaceValue, TenantValue},
    v1::Policies,
};
use geminga_runtime::{boxed, counts::GlobalRwLock, tasks::Tasks, watch};
use tokio::time::timeout;

use crate::{
    AnnotatedPolicies, Catalog, CatalogRecord, ConfiguredPolicies, MetadataCache, MirrorPairings,
    PolicyScope,
    diskless_scopes::DisklessScopes,
    mirrored::inherited,
    policies::{decode, laid_over, own_of},
};

/// The longest time that a change waits for its watch.
const CATCH_UP_MAX: Duration = Duration::from_secs(2);

/// When cluster, tenant, namespace and topic were last changed, as last seen.
pub type PolicyRevisions = [Option<Revision>; 4];

type Decode = fn(&KeyValue) -> Option<Level>;

#[derive(Default)]
struct Level {
    /// None for a cluster whose policies were never set.
    revision: Option<Revision>,
    /// None if the record cannot be read.
    policies: Option<Policies>,
    kafka_acls: Option<Arc<[KafkaAcl]>>,
    kafka_quotas: Option<Arc<[KafkaQuota]>>,
    group_configs: BTreeMap<String, BTreeMap<String, String>>,
    pulsar_policies: Option<Box<AnnotatedPolicies>>,
    inherited: Option<Box<InheritedPolicies>>,
    /// Of a namespace.
    created_at_ms: u64,
}

impl Level {
    fn of(policies: Policies) -> Self {
        Self { policies: Some(policies), ..Self::default() }
    }

    fn diskless(&self) -> Option<u64> {
        self.policies?.diskless
    }
}

/// Clones share it.
#[derive(Clone)]
pub struct PolicyCache {
    /// Rises after every change of a level.
    pub version: watch::Sender<u64>,
    levels: Arc<GlobalRwLock<BTreeMap<Key, Level>>>,
    /// The number of levels that have Kafka quotas. It changes under the lock of `levels`.
    with_quotas: Arc<AtomicUsize>,
    diskless: Arc<GlobalRwLock<DisklessScopes>>,
    /// False while `diskless` is empty, so that a publish then takes no lock.
    has_diskless: Arc<AtomicBool>,
}

impl CachedAcls for PolicyCache {
    fn cached_acls(&self, namespace: &NamespaceName) -> Option<Arc<[KafkaAcl]>> {
        self.levels.read().get(&keys::namespace(namespace))?.kafka_acls.clone()
    }
}

impl Default for PolicyCache {
    fn default() -> Self {
        Self {
            version: watch::Sender::new(0),
            levels: Arc::default(),
            with_quotas: Arc::default(),
            diskless: Arc::default(),
            has_diskless: Arc::default(),
        }
    }
}

impl PolicyCache {
    /// Starts the watches, which also keep `pairings` current. They end with `tasks`.
    pub fn start(&self, store: &SharedStore, pairings: &MirrorPairings, tasks: &Tasks) {
        let follow = |name: &'static str, prefix: Key, decode: Decode| {
            let (range, this) = (prefix.clone(), self.clone());
            let pairings = (prefix == keys::namespaces()).then(|| pairings.clone());
            let apply = move |seen: RangeUpdate<'_>| {
                if let Some(pairings) = &pairings {
                    pairings.apply(&seen);
                }
                this.apply(&range, decode, seen);
            };
            tasks.spawn(name, store_watch::follow(store.clone(), prefix, apply));
        };
        follow("tenant watch", keys::tenants(), |item| {
            Some(Level::of(own_of(TenantValue::decode_value(item).ok()?.policies)))
        });
        follow("namespace watch", keys::namespaces(), |item| {
            let value = NamespaceValue::decode_value(item).ok()?;
            let pulsar_policies = AnnotatedPolicies::of_namespace(&value).if_set();
            let groups = value.group_configs.into_iter();
            let groups = groups.map(|(id, stored)| (id, stored.configs.into_iter().collect()));
            Some(Level {
                kafka_quotas: (!value.kafka_quotas.is_empty()).then(|| value.kafka_quotas.into()),
                group_configs: groups.collect(),
                pulsar_policies,
                kafka_acls: Some(value.kafka_acls.into()),
                inherited: value.inherited.map(Box::new),
                created_at_ms: value.created_at_ms,
                ..Level::of(own_of(value.policies))
            })
        });
        follow("cluster policy watch", keys::cluster_policies(), |item| {
            Some(Level::of(decode(&item.key, item.value.clone()).ok()?))
        });
    }

    /// The merged policies of a namespace, or else of the cluster. Reads the store only if a level is not cached.
    pub async fn get(
        &self,
        catalog: &Catalog,
        namespace: Option<&NamespaceName>,
    ) -> Result<ConfiguredPolicies, Refusal> {
        if let Some(set) = self.cached(namespace) {
            return Ok(set);
        }
        let scope = namespace.cloned().map_or(PolicyScope::Cluster, PolicyScope::Namespace);
        catalog.configured_policies_at(&scope).await
    }

    /// As [`Self::get`], without the store.
    pub fn cached(&self, namespace: Option<&NamespaceName>) -> Option<ConfiguredPolicies> {
        let own = |key: Key| self.levels.read().get(&key)?.policies;
        let unset = Policies::default();
        let with_inherited = |key: Key| {
            self.levels
                .read()
                .get(&key)
                .and_then(|level| Some((level.policies?, level.inherited.clone())))
        };
        let ((namespace, of_source), tenant) = match namespace {
            Some(name) => {
                (with_inherited(keys::namespace(name))?, own(keys::tenant(name.tenant()))?)
            }
            None => ((unset, None), unset),
        };
        let cluster = own(keys::cluster_policies())?;
        let levels = [("namespace", namespace), ("tenant", tenant), ("cluster", cluster)];
        let (policies, sources) = if of_source.is_some() {
            let mut levels = levels.to_vec();
            inherited::insert(&mut levels, of_source.as_deref());
            laid_over(unset, &levels)
        } else {
            laid_over(unset, &levels)
        };
        Some(ConfiguredPolicies { policies, sources, ..ConfiguredPolicies::default() })
    }

    /// Whether the topics of a namespace inherit `diskless`, as last seen.
    pub fn is_diskless(&self, namespace: &NamespaceName) -> bool {
        self.has_diskless.load(Ordering::Relaxed) && self.diskless.read().is_on(namespace)
    }

    /// The merged policies of a tenant, as last seen.
    pub fn of_tenant(&self, name: &TenantName) -> Option<ConfiguredPolicies> {
        let own = |key: Key| self.levels.read().get(&key)?.policies;
        let levels =
            [("tenant", own(keys::tenant(name))?), ("cluster", own(keys::cluster_policies())?)];
        let (policies, sources) = laid_over(Policies::default(), &levels);
        Some(ConfiguredPolicies { policies, sources, ..ConfiguredPolicies::default() })
    }

    /// The time at which a namespace was created, as last seen; none if it does not exist.
    pub fn created_at_ms(&self, namespace: &NamespaceName) -> Option<u64> {
        Some(self.levels.read().get(&keys::namespace(namespace))?.created_at_ms)
    }

    /// All tenants as last seen, each with the number of its namespaces.
    pub fn tenants(&self) -> BTreeMap<TenantName, usize> {
        let mut tenants = BTreeMap::new();
        for key in self.levels.read().keys() {
            let (tenant, namespaces) = match keys::parse(key) {
                Some(ParsedKey::Tenant(name)) => (name, 0),
                Some(ParsedKey::Namespace(name)) => (name.tenant().clone(), 1),
                _ => continue,
            };
            *tenants.entry(tenant).or_default() += namespaces;
        }
        tenants
    }

    /// Reads the store only if the namespace is not cached.
    pub async fn kafka_acls(
        &self,
        catalog: &Catalog,
        namespace: &NamespaceName,
    ) -> Result<Arc<[KafkaAcl]>, Refusal> {
        match self.cached_acls(namespace) {
            Some(acls) => Ok(acls),
            None => Box::pin(catalog.kafka_acls(namespace)).await.map(Arc::from),
        }
    }

    /// False while no namespace has a quota. It takes no lock, since every Produce and Fetch asks.
    pub fn may_have_kafka_quotas(&self) -> bool {
        self.with_quotas.load(Ordering::Relaxed) > 0
    }

    /// None if the namespace has no quota, as last seen.
    pub fn kafka_quotas(&self, namespace: &NamespaceName) -> Option<Arc<[KafkaQuota]>> {
        self.levels.read().get(&keys::namespace(namespace))?.kafka_quotas.clone()
    }

    /// The values that were set for a Kafka group; none if its namespace is not cached.
    pub fn group_configs(
        &self,
        namespace: &NamespaceName,
        group: &str,
    ) -> Option<BTreeMap<String, String>> {
        let levels = self.levels.read();
        let groups = &levels.get(&keys::namespace(namespace))?.group_configs;
        Some(groups.get(group).cloned().unwrap_or_default())
    }

    /// Pulsar's policies in a namespace's annotations, as last seen.
    pub fn pulsar_policies(&self, namespace: &NamespaceName) -> Option<AnnotatedPolicies> {
        self.levels.read().get(&keys::namespace(namespace))?.pulsar_policies.as_deref().copied()
    }

    /// The namespaces that have such an ACL entry, as last seen.
    pub fn namespaces_with(&self, is_such: impl Fn(&KafkaAcl) -> bool) -> Vec<NamespaceName> {
        let has_one = |level: &Level| {
            level.kafka_acls.as_deref().is_some_and(|acls| acls.iter().any(&is_such))
        };
        let levels = self.levels.read();
        let found = levels.iter().filter(|(_, level)| has_one(level));
        let names = found.filter_map(|(key, _)| match keys::parse(key)? {
            ParsedKey::Namespace(name) => Some(name),
            _ => None,
        });
        names.collect()
    }

    /// For a topic that was last changed at this revision.
    pub fn hint(&self, topic: &TopicName, revision: Option<Revision>) -> PolicyRevisions {
        let namespace = self.revision(&keys::namespace(topic.namespace()));
        let tenant = self.revision(&keys::tenant(topic.namespace().tenant()));
        [self.revision(&keys::cluster_policies()), tenant, namespace, revision]
    }

    /// Waits briefly until the scope is cached as it is stored, so that a change through this broker applies here at once.
    #[boxed]
    pub async fn catch_up(&self, catalog: &Catalog, topics: &MetadataCache, scope: &PolicyScope) {
        let wait = async {
            let key = match scope {
                PolicyScope::Cluster => keys::cluster_policies(),
                PolicyScope::Tenant(name) => keys::tenant(name),
                PolicyScope::Namespace(name) => keys::namespace(name),
                PolicyScope::Topic(name) => {
                    let mut changes = topics.version();
                    let topic = catalog.topic(name).await.ok()?;
                    while topics.revision(topic.id) < Some(topic.revision) {
                        changes.changed().await.ok()?;
                    }
                    return Some(());
                }
            };
            let mut changes = self.version.subscribe();
            let (read_at, stored) = catalog.read(catalog.store().get(&key)).await.ok()?;
            let stored = stored.map(|item| item.mod_revision);
            while self.revision(&key) != stored && self.revision(&key) <= Some(read_at) {
                changes.changed().await.ok()?;
            }
            Some(())
        };
        let _or_late = timeout(CATCH_UP_MAX, wait).await;
    }

    fn revision(&self, key: &Key) -> Option<Revision> {
        self.levels.read().get(key)?.revision
    }

    fn apply(&self, prefix: &Key, decode: Decode, seen: RangeUpdate<'_>) {
        let level = |item: &KeyValue| {
            let level = decode(item).unwrap_or_default();
            Level { revision: Some(item.mod_revision), ..level }
        };
        let quotas = |level: &Level| usize::from(level.kafka_quotas.is_some());
        let mut levels = self.levels.write();
        let mut diskless = self.diskless.write();
        let mut with_quotas = self.with_quotas.load(Ordering::Relaxed);
        match seen {
            RangeUpdate::All(all, _) => {
                levels.retain(|key, _| !key.0.starts_with(&prefix.0));
                levels.extend(all.iter().map(|item| (item.key.clone(), level(item))));
                with_quotas = levels.values().map(quotas).sum();
                *diskless = DisklessScopes::default();
                for (key, level) in levels.iter().filter(|(_, it)| it.diskless().is_some()) {
                    diskless.set(key, level.diskless());
                }
            }
            RangeUpdate::Changes(changes) => {
                for change in changes {
                    let before = match change {
                        Change::Put(item) => {
                            let new = level(item);
                            with_quotas += quotas(&new);
                            diskless.set(&item.key, new.diskless());
                            levels.insert(item.key.clone(), new)
                        }
                        Change::Deleted { key, .. } => {
                            diskless.set(key, None);
                            levels.remove(key)
                        }
                    };
                    with_quotas -= before.as_ref().map_or(0, quotas);
                }
            }
        }
        if *prefix == keys::cluster_policies() {
            levels.entry(prefix.clone()).or_insert_with(|| Level::of(Policies::default()));
        }
        self.with_quotas.store(with_quotas, Ordering::Relaxed);
        self.has_diskless.store(!diskless.is_empty(), Ordering::Relaxed);
        drop((diskless, levels));
        self.version.send_modify(|version| *version += 1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_stop_looking_for_quotas_once_the_last_one_is_removed() {
        let cache = PolicyCache::default();
        let may_have_after = |namespace: &str, decode: Decode| {
            let put = Change::Put(KeyValue {
                key: keys::namespace(&NamespaceName::parse(namespace).expect("a name")),
                value: Vec::<u8>::new().into(),
                create_revision: Revision(1),
                mod_revision: Revision(1),
                lease: None,
            });
            cache.apply(&keys::namespaces(), decode, RangeUpdate::Changes(&[put]));
            cache.may_have_kafka_quotas()
        };
        let with: Decode = |_| {
            let kafka_quotas = Some(vec![KafkaQuota::default()].into());
            Some(Level { kafka_quotas, ..Level::default() })
        };
        let without: Decode = |_| Some(Level::default());
        assert!(may_have_after("acme/a", with));
        assert!(may_have_after("acme/a", with));
        assert!(may_have_after("acme/b", without));
        assert!(!may_have_after("acme/a", without));
    }
}
