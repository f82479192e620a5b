//! The settings of a tenant, a namespace or a topic that are not inherited, unlike policies. They are stored in its record.

use std::{collections::BTreeMap, sync::Arc};

use geminga_base::errors::Refusal;
use geminga_metadata::{Compare, Revision, Txn, keys};
use geminga_proto::{
    names::{NamespaceName, TenantName},
    storage::v1::TenantValue,
};
use geminga_runtime::boxed;

use crate::{
    Catalog, PolicyScope, Subscription, SubscriptionFlags, TRIES_MAX, Topic, contended,
    put_if_unchanged, tenants::tenant_not_found,
};

/// The size of a tenant's or a namespace's annotations, names included.
const ANNOTATION_BYTES_MAX: usize = 128 << 10;
/// Every broker keeps those of all topics in memory.
const TOPIC_ANNOTATION_BYTES_MAX: usize = 16 << 10;

/// A tenant has only annotations.
#[derive(Debug, Default)]
pub struct ScopeSettings {
    /// Texts that admin tools read back. Only a few have an effect (`pulsar_policies.rs`, `termination.rs`).
    pub annotations: BTreeMap<String, String>,
    pub auto_creation: AutoCreation,
    /// The `expires_ms` of the durable subscriptions that Pulsar's clients and tools create.
    pub subscription_expires_ms: u64,
    /// Of a topic: Pulsar's seeks go by the publish time that consumers see, and into batches.
    pub exact_seeks: bool,
}

/// The creation of topics on their first use.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AutoCreation {
    pub is_allowed: bool,
    /// Of a topic that a Pulsar client creates. 0: it is not partitioned.
    pub partitions: u32,
}

/// A change of [`ScopeSettings`].
#[derive(Debug, Default, PartialEq)]
pub struct ScopeChange {
    /// A name without a text is removed.
    pub annotations: Vec<(String, Option<String>)>,
    pub auto_creation: Option<AutoCreation>,
    pub subscription_expires_ms: Option<u64>,
    pub exact_seeks: Option<bool>,
}

impl ScopeChange {
    fn annotate(
        &self,
        mut all: BTreeMap<String, String>,
        bytes_max: usize,
    ) -> Result<BTreeMap<String, String>, Refusal> {
        for (name, text) in &self.annotations {
            match text {
                Some(text) => all.insert(name.clone(), text.clone()),
                None => all.remove(name),
            };
        }
        if all.iter().map(|(name, text)| name.len() + text.len()).sum::<usize>() > bytes_max {
            return Err(Refusal::request(format!(
                "the properties, permissions and policies here would exceed {bytes_max} bytes: remove unused ones"
            )));
        }
        Ok(all)
    }
}

impl SubscriptionFlags {
    /// See [`ScopeSettings::subscription_expires_ms`].
    pub fn has_expiry_of_namespace(self) -> bool {
        self.is_untyped && !self.is_temporary
    }
}

fn not_of_cluster() -> Refusal {
    Refusal::request("name a tenant, a namespace or a topic")
}

impl Catalog {
    async fn tenant_value(&self, name: &TenantName) -> Result<(TenantValue, Revision), Refusal> {
        self.get(&keys::tenant(name)).await?.ok_or_else(|| tenant_not_found(name))
    }

    /// # Errors
    /// TENANT_NOT_FOUND, NAMESPACE_NOT_FOUND, TOPIC_NOT_FOUND.
    #[boxed]
    pub async fn scope_settings(&self, scope: &PolicyScope) -> Result<ScopeSettings, Refusal> {
        let annotations = match scope {
            PolicyScope::Cluster => return Err(not_of_cluster()),
            PolicyScope::Tenant(name) => {
                self.tenant_value(name).await?.0.annotations.into_iter().collect()
            }
            PolicyScope::Namespace(name) => {
                let (value, _) = self.namespace_value(name).await?;
                return Ok(ScopeSettings {
                    annotations: value.annotations.into_iter().collect(),
                    auto_creation: AutoCreation {
                        is_allowed: value.auto_create_topics,
                        partitions: value.auto_create_partitions,
                    },
                    subscription_expires_ms: value.subscription_expires_ms,
                    exact_seeks: false,
                });
            }
            PolicyScope::Topic(name) => {
                let own = self.topic(name).await?.kafka;
                let (annotations, exact_seeks) = (own.annotations.clone(), own.exact_seeks);
                return Ok(ScopeSettings { annotations, exact_seeks, ..ScopeSettings::default() });
            }
        };
        Ok(ScopeSettings { annotations, ..ScopeSettings::default() })
    }

    /// # Errors
    /// As [`Self::scope_settings`]; INVALID_REQUEST for too many annotations.
    #[boxed]
    pub async fn change_scope_settings(
        &self,
        scope: &PolicyScope,
        change: &ScopeChange,
    ) -> Result<(), Refusal> {
        for _ in 0..TRIES_MAX {
            let txn = match scope {
                PolicyScope::Cluster => return Err(not_of_cluster()),
                PolicyScope::Tenant(name) => {
                    let (mut value, revision) = self.tenant_value(name).await?;
                    let before = std::mem::take(&mut value.annotations).into_iter().collect();
                    value.annotations.extend(change.annotate(before, ANNOTATION_BYTES_MAX)?);
                    put_if_unchanged(keys::tenant(name), revision, &value)
                }
                PolicyScope::Namespace(name) => {
                    let (mut value, revision) = self.namespace_value(name).await?;
                    let before = std::mem::take(&mut value.annotations).into_iter().collect();
                    value.annotations.extend(change.annotate(before, ANNOTATION_BYTES_MAX)?);
                    if let Some(AutoCreation { is_allowed, partitions }) = change.auto_creation {
                        value.auto_create_topics = is_allowed;
                        value.auto_create_partitions = partitions;
                    }
                    if let Some(expires_ms) = change.subscription_expires_ms {
                        value.subscription_expires_ms = expires_ms;
                    }
                    put_if_unchanged(keys::namespace(name), revision, &value)
                }
                PolicyScope::Topic(name) => {
                    let edit = |topic: &mut Topic| -> Result<(), Refusal> {
                        let own = Arc::make_mut(&mut topic.kafka);
                        own.exact_seeks = change.exact_seeks.unwrap_or(own.exact_seeks);
                        let all = &mut own.annotations;
                        *all = change.annotate(std::mem::take(all), TOPIC_ANNOTATION_BYTES_MAX)?;
                        Ok(())
                    };
                    let topic = self.topic(name).await?;
                    return self.change_topic(&topic, edit).await.map(drop);
                }
            };
            if self.commit(&txn).await? {
                return Ok(());
            }
        }
        Err(contended("the settings"))
    }

    /// Gives a new subscription its namespace's expiry. The returned transaction fails if that changes first.
    #[boxed]
    pub(super) async fn with_expiry_of(
        &self,
        namespace: &NamespaceName,
        new: &mut Subscription,
        txn: Txn,
    ) -> Result<Txn, Refusal> {
        if !new.flags.has_expiry_of_namespace() || new.queue.expires_ms > 0 {
            return Ok(txn);
        }
        let (value, revision) = self.namespace_value(namespace).await?;
        new.queue.expires_ms = value.subscription_expires_ms;
        Ok(txn.when(Compare::ModRevision(keys::namespace(namespace), revision)))
    }
}
