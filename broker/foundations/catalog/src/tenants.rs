//! Tenants and namespaces.

use geminga_base::errors::Refusal;
use geminga_metadata::{Cluster, Compare, Key, Op, Txn, keys, keys::ParsedKey};
use geminga_proto::{
    Feature,
    names::{NamespaceName, TenantName},
    reason::Reason,
    storage::v1::{NamespaceValue, TenantValue},
    v1::Policies,
};
use geminga_runtime::boxed;

use crate::{
    Catalog, CatalogRecord, ListingPage, PageRequest, PolicyScope, TENANTS, TOPICS, TRIES_MAX,
    contended, put, records::FORMAT, totals,
};

/// A tenant as stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tenant {
    pub name: TenantName,
    pub created_at_ms: u64,
}

/// A namespace as stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Namespace {
    pub name: NamespaceName,
    pub created_at_ms: u64,
    /// Whether a missing topic is created on first use.
    pub auto_create_topics: bool,
    /// Set at the namespace itself.
    pub policies: Option<Policies>,
    /// As a virtual host it shares nothing with another spelling that is created. False for one from before feature level 18.
    pub has_one_host_name: bool,
}

impl Catalog {
    /// Creates a tenant; an existing one is returned as it is.
    ///
    /// # Errors
    /// An error of the metadata store.
    #[boxed]
    pub async fn create_tenant(&self, name: &TenantName) -> Result<Tenant, Refusal> {
        let key = keys::tenant(name);
        for _ in 0..TRIES_MAX {
            if let Some((value, _)) = self.get::<TenantValue>(&key).await? {
                return Ok(Tenant { name: name.clone(), created_at_ms: value.created_at_ms });
            }
            let created_at_ms = self.clock.now().0;
            let (_, txn) = self.next_id(TENANTS).await?;
            let txn = txn.when(Compare::Absent(key.clone())).then(put(
                key.clone(),
                &TenantValue { format: FORMAT, created_at_ms, ..Default::default() },
            ));
            if self.commit(&txn).await? {
                return Ok(Tenant { name: name.clone(), created_at_ms });
            }
        }
        Err(contended("the list of tenants"))
    }

    /// Reads a tenant.
    ///
    /// # Errors
    /// TENANT_NOT_FOUND.
    #[boxed]
    pub async fn tenant(&self, name: &TenantName) -> Result<Tenant, Refusal> {
        let found = self.get::<TenantValue>(&keys::tenant(name)).await?;
        let (value, _) = found.ok_or_else(|| tenant_not_found(name))?;
        Ok(Tenant { name: name.clone(), created_at_ms: value.created_at_ms })
    }

    /// The number of a tenant's namespaces.
    ///
    /// # Errors
    /// An error of the metadata store.
    #[boxed]
    pub async fn namespace_count(&self, tenant: &TenantName) -> Result<usize, Refusal> {
        self.count(keys::namespaces_of(tenant)).await
    }

    /// One page of all tenants.
    ///
    /// # Errors
    /// INVALID_REQUEST for a foreign page token.
    #[boxed]
    pub async fn tenants(&self, page: &PageRequest) -> Result<ListingPage<Tenant>, Refusal> {
        let after = page.after(|token| Some(keys::tenant(&TenantName::parse(token).ok()?)))?;
        self.page(keys::tenants(), after, page.size, |found| {
            let Some(ParsedKey::Tenant(name)) = keys::parse(&found.key) else {
                return Err(Refusal::internal(format!("unexpected key {}", found.key)));
            };
            let created_at_ms = TenantValue::decode_value(found)?.created_at_ms;
            let token = name.to_string();
            Ok((Tenant { name, created_at_ms }, token))
        })
        .await
    }

    /// Deletes an empty tenant.
    ///
    /// # Errors
    /// TENANT_NOT_FOUND, NOT_EMPTY.
    #[boxed]
    pub async fn delete_tenant(&self, name: &TenantName) -> Result<(), Refusal> {
        let (key, content) = (keys::tenant(name), keys::namespaces_of(name));
        if self.delete_empty(key, TENANTS, content, |_: &TenantValue| None).await? {
            return Ok(());
        }
        self.tenant(name).await?; // gives the right refusal
        Err(Refusal::new(Reason::NotEmpty, format!("tenant {name} still has namespaces")))
    }

    /// Creates a namespace; an existing one with the same policy is returned as it is. `auto_create_topics` unset means
    /// off, or what an existing one has.
    ///
    /// # Errors
    /// TENANT_NOT_FOUND, ALREADY_EXISTS with another policy, TENANT_LIMIT.
    #[boxed]
    pub async fn create_namespace(
        &self,
        name: &NamespaceName,
        auto_create_topics: Option<bool>,
    ) -> Result<Namespace, Refusal> {
        let key = keys::namespace(name);
        for _ in 0..TRIES_MAX {
            if let Some((value, _)) = self.get::<NamespaceValue>(&key).await? {
                if auto_create_topics.is_some_and(|wanted| wanted != value.auto_create_topics) {
                    let message = format!(
                        "namespace {name} exists with auto_create_topics = {}",
                        value.auto_create_topics
                    );
                    return Err(Refusal::new(Reason::AlreadyExists, message));
                }
                return Ok(Namespace::of(name, &value));
            }
            let tenant = name.tenant();
            let set = self.configured_policies_at(&PolicyScope::Tenant(tenant.clone())).await?;
            let value = NamespaceValue {
                format: FORMAT,
                created_at_ms: self.clock.now().0,
                auto_create_topics: auto_create_topics.unwrap_or(false),
                has_one_host_name: self.has_reached(Feature::RabbitmqAccess).await?,
                ..Default::default()
            };
            let (_, txn) = self.next_id(TENANTS).await?;
            // Counted after the counter was read, so a concurrent creation fails the transaction.
            if let Some(limit) = set.limit(totals::NAMESPACES) {
                let used = self.namespace_count(tenant).await?;
                if used as u64 >= limit.most && self.get::<NamespaceValue>(&key).await?.is_none() {
                    let state = format!("tenant {tenant} has {used} namespaces");
                    return Err(totals::reached(
                        limit,
                        totals::NAMESPACES,
                        &state,
                        "delete unused ones",
                    ));
                }
            }
            let txn = txn
                .when(Compare::Absent(key.clone()))
                .when(Compare::Present(keys::tenant(name.tenant())))
                .then(put(key.clone(), &value));
            if self.commit(&txn).await? {
                return Ok(Namespace::of(name, &value));
            }
        }
        Err(contended("the list of namespaces"))
    }

    /// Whether the cluster has the level of this feature by now.
    async fn has_reached(&self, feature: Feature) -> Result<bool, Refusal> {
        let level = feature.level();
        if self.cluster.feature_level >= level {
            return Ok(true);
        }
        let key = keys::cluster();
        let (_, found) = self.read(self.store.get(&key)).await?;
        let now = found.and_then(|found| Cluster::decode(&found.value).ok());
        Ok(now.is_some_and(|now| now.feature_level >= level))
    }

    /// Reads a namespace.
    ///
    /// # Errors
    /// NAMESPACE_NOT_FOUND, or TENANT_NOT_FOUND when not even the tenant exists.
    #[boxed]
    pub async fn namespace(&self, name: &NamespaceName) -> Result<Namespace, Refusal> {
        match self.get::<NamespaceValue>(&keys::namespace(name)).await? {
            Some((value, _)) => Ok(Namespace::of(name, &value)),
            None => {
                self.tenant(name.tenant()).await?;
                let message = format!("namespace {name} does not exist");
                Err(Refusal::new(Reason::NamespaceNotFound, message))
            }
        }
    }

    /// The number of a namespace's topics.
    ///
    /// # Errors
    /// An error of the metadata store.
    #[boxed]
    pub async fn topic_count(&self, namespace: &NamespaceName) -> Result<usize, Refusal> {
        self.count(keys::topic_names_of(namespace)).await
    }

    /// One page of a tenant's namespaces.
    ///
    /// # Errors
    /// TENANT_NOT_FOUND; INVALID_REQUEST for a foreign page token.
    #[boxed]
    pub async fn namespaces(
        &self,
        tenant: &TenantName,
        page: &PageRequest,
    ) -> Result<ListingPage<Namespace>, Refusal> {
        self.tenant(tenant).await?;
        let after = page.after(|token| {
            let name = NamespaceName::parse(token).ok()?;
            (name.tenant() == tenant).then(|| keys::namespace(&name))
        })?;
        self.page(keys::namespaces_of(tenant), after, page.size, |found| {
            let Some(ParsedKey::Namespace(name)) = keys::parse(&found.key) else {
                return Err(Refusal::internal(format!("unexpected key {}", found.key)));
            };
            Ok((Namespace::of(&name, &NamespaceValue::decode_value(found)?), name.to_string()))
        })
        .await
    }

    /// Deletes a namespace without topics, and marks the log of its schema registry as being deleted.
    ///
    /// # Errors
    /// NAMESPACE_NOT_FOUND, NOT_EMPTY.
    #[boxed]
    pub async fn delete_namespace(&self, name: &NamespaceName) -> Result<(), Refusal> {
        let (key, content) = (keys::namespace(name), keys::topic_names_of(name));
        let mark = |value: &NamespaceValue| crate::schemas::mark_deleting(name, value);
        if self.delete_empty(key, TOPICS, content, mark).await? {
            return Ok(());
        }
        self.namespace(name).await?; // gives the right refusal
        Err(Refusal::new(Reason::NotEmpty, format!("namespace {name} still has topics")))
    }

    /// Deletes a container whose content is stored below a prefix; each creation inside it changes the counter. False: the
    /// container does not exist, or is not empty. `with` gives a write that commits together with the deletion.
    async fn delete_empty<R: CatalogRecord>(
        &self,
        key: Key,
        counter: &str,
        content: Key,
        with: impl Fn(&R) -> Option<Op>,
    ) -> Result<bool, Refusal> {
        for tries in 0..TRIES_MAX {
            let Some((value, revision)) = self.get::<R>(&key).await? else {
                // It existed at first and is gone now: our earlier attempt may have committed.
                return Ok(tries > 0);
            };
            let unchanged = self.unchanged(counter).await?;
            if !self.is_empty(content.clone()).await? {
                return Ok(false);
            }
            let txn = Txn::new()
                .when(unchanged)
                .when(Compare::ModRevision(key.clone(), revision))
                .then(Op::Delete(key.clone()));
            let txn = with(&value).into_iter().fold(txn, Txn::then);
            if self.commit(&txn).await? {
                return Ok(true);
            }
        }
        Err(contended(&format!("the list of {counter}")))
    }
}

impl Namespace {
    fn of(name: &NamespaceName, value: &NamespaceValue) -> Self {
        Self {
            name: name.clone(),
            created_at_ms: value.created_at_ms,
            auto_create_topics: value.auto_create_topics,
            policies: value.policies.map(crate::retention::from_stored),
            has_one_host_name: value.has_one_host_name,
        }
    }
}

pub(super) fn tenant_not_found(name: &TenantName) -> Refusal {
    Refusal::new(Reason::TenantNotFound, format!("tenant {name} does not exist"))
}
