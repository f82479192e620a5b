//! Access control lists: the grants that a caller administers, and Kafka's entries that have no equivalent grant.

use geminga_auth::{
    AuthContext, FORMAT, SetKafkaAcl,
    kafka_acl::{CLUSTER, GROUP, KafkaEntry, StoredKafkaAcl, grant_of, reserves},
};
use geminga_base::errors::Refusal;
use geminga_connections::limits::ResourcePool;
use geminga_core::{Session, rights};
use geminga_proto::{
    Feature,
    access::{Action, Grant, Scope},
    admin::{
        v1 as pb,
        v1::{AddGrantRequest, RemoveGrantRequest},
    },
    names::NamespaceName,
    storage::v1::{KafkaAcl, KafkaAclValue},
};
use geminga_runtime::boxed;

use crate::AccessControl;

const NOT_UPGRADED: &str = "this ACL cannot be stored until every node is upgraded";

impl AccessControl {
    /// The grants within all scopes that the caller administers, and the other entries of `namespace` if the caller administers that.
    /// The DENY entries come last.
    ///
    /// # Errors
    /// An error of the metadata store.
    #[boxed]
    pub async fn administered_acls(
        &self,
        session: &Session,
        namespace: &NamespaceName,
    ) -> Result<Vec<StoredKafkaAcl>, Refusal> {
        let shared = &self.core;
        let _turn = session.connection.tenant().take(ResourcePool::Calls, 1).await;
        rights::current(shared).await?;
        let entries: Vec<StoredKafkaAcl> = match session
            .may(Action::Grant, &Scope::Namespace(namespace.clone()))
        {
            true => {
                let mut all = shared.catalog.kafka_acls(namespace).await?;
                let rights = shared.authorizer.rights();
                all.retain(|acl| {
                    KafkaEntry::new(acl, namespace).is_none_or(|it| rights.kafka.get(&it).is_none())
                });
                let newer = rights.kafka.all_entries().filter(|it| it.namespace == *namespace);
                all.into_iter()
                    .map(StoredKafkaAcl::Entry)
                    .chain(newer.map(KafkaEntry::to_stored))
                    .collect()
            }
            false => Vec::new(),
        };
        let own = session.scopes(Action::Grant);
        let is_own = |grant: &&Grant| own.iter().any(|own| own.contains(&grant.scope));
        let rights = shared.authorizer.rights();
        let grants = rights.grants.iter().filter(is_own).cloned().map(StoredKafkaAcl::Grant);
        Ok(grants.chain(entries).collect())
    }

    /// Adds or removes an entry, with the checks and the audit of the native calls.
    ///
    /// # Errors
    /// PERMISSION_DENIED; NAMESPACE_NOT_FOUND; INVALID_REQUEST if there are too many.
    #[boxed]
    pub async fn set_acl(
        &self,
        session: &Session,
        namespace: &NamespaceName,
        stored: &StoredKafkaAcl,
        is_wanted: bool,
    ) -> Result<(), Refusal> {
        let grant = match stored {
            StoredKafkaAcl::Grant(grant) => grant,
            StoredKafkaAcl::Entry(acl) => {
                let change = self.set_acl_entry(session, namespace, acl, is_wanted);
                return session.administer(&request_of(namespace, acl, is_wanted), change).await;
            }
            StoredKafkaAcl::Denial(acl) => {
                let request =
                    SetKafkaAcl { is_denial: true, ..request_of(namespace, acl, is_wanted) };
                let set = session.call_with(request, |connection, _| async move {
                    self.set_denial(connection.pass(), namespace, acl, is_wanted).await
                });
                return set.await;
            }
        };
        let pb::Grant { principal, role, scope } = grant.into();
        if !is_wanted {
            let request = RemoveGrantRequest { principal, role, scope };
            return self.remove_grant(session, request).await.map(drop);
        }
        let request = AddGrantRequest { principal, role, scope };
        let added = session.call_with(request, |connection, _| async move {
            let is_marked = self.has_feature(Feature::KafkaAuthorizer).await?;
            rights::add_marked_grant(&self.core, connection.pass(), grant, is_marked).await
        });
        added.await.map(drop)
    }

    /// An older broker would ignore the entry, and allow what it denies.
    async fn set_denial(
        &self,
        pass: &AuthContext,
        namespace: &NamespaceName,
        acl: &KafkaAcl,
        is_wanted: bool,
    ) -> Result<(), Refusal> {
        let (shared, level) = (&self.core, Feature::KafkaAuthorizer.level());
        shared.feature_level.raise_and_check(level, NOT_UPGRADED, shared.catalog.store()).await?;
        let entry = KafkaEntry::denial(acl, namespace)
            .ok_or_else(|| Refusal::request("the entry's principal is not valid"))?;
        if is_wanted {
            shared.catalog.namespace(namespace).await?;
        }
        let value = is_wanted.then(|| KafkaAclValue { format: FORMAT, ..KafkaAclValue::default() });
        rights::set_kafka_entry(shared, pass, &entry, value.as_ref()).await.map(drop)
    }

    async fn has_feature(&self, feature: Feature) -> Result<bool, Refusal> {
        let store = self.core.catalog.store();
        match self.core.feature_level.raise_and_check(feature.level(), NOT_UPGRADED, store).await {
            Ok(()) => Ok(true),
            Err(refusal) if refusal.fact("feature_level").is_some() => Ok(false),
            Err(refusal) => Err(refusal),
        }
    }

    /// Adds or removes an entry that is no role on a topic. One that reserves a group or a transactional id is added as a grant if it
    /// can be. An entry that is added replaces the one that the namespace's record has from before an upgrade.
    ///
    /// # Errors
    /// PERMISSION_DENIED; NAMESPACE_NOT_FOUND; INVALID_REQUEST if there are too many entries.
    #[boxed]
    async fn set_acl_entry(
        &self,
        session: &Session,
        namespace: &NamespaceName,
        acl: &KafkaAcl,
        is_wanted: bool,
    ) -> Result<(), Refusal> {
        let (shared, connection) = (&self.core, session.connection.for_request());
        let (store, pass) = (shared.catalog.store(), connection.pass());
        shared.feature_level.check(Feature::KafkaApplications.level(), NOT_UPGRADED, store).await?;
        let is_enforced = self.has_feature(Feature::EnforcedAcls).await?;
        let is_exact = self.has_feature(Feature::KafkaAuthorizer).await?;
        let entry = KafkaEntry::new(acl, namespace);
        if let Some(entry) = entry.as_ref().filter(|_| is_wanted) {
            shared.catalog.namespace(namespace).await?;
            rights::check_level(shared, &entry.principal).await?;
        }
        let older = shared.catalog.kafka_acls(namespace).await?;
        // Tools repeat their entries, which must not lock out a group's other members.
        let is_repeated = is_wanted
            && acl.resource_type == i32::from(GROUP)
            && reserves(acl)
            && older.contains(acl);
        let grant = grant_of(acl, namespace).filter(|_| is_wanted && is_enforced && !is_repeated);
        if let Some(grant) = &grant {
            let pb::Grant { principal, role, scope } = grant.into();
            shared.authorizer.admit(pass, &AddGrantRequest { principal, role, scope })?;
            rights::add_marked_grant(shared, pass, grant, is_exact).await?;
        } else if let Some(entry) = entry.as_ref().filter(|_| is_exact) {
            shared.authorizer.admit(pass, &request_of(namespace, acl, is_wanted))?;
            let value = is_wanted.then(|| value_of(session, namespace, acl));
            rights::set_kafka_entry(shared, pass, entry, value.as_ref()).await?;
        }
        // A name that is too long for a grant is still reserved by the record.
        let is_recorded = is_wanted && grant.is_none() && (!is_exact || reserves(acl));
        let was_recorded =
            older.iter().any(|it| KafkaAcl { is_enforced: false, ..it.clone() } == *acl);
        if !is_repeated && (is_recorded || was_recorded) {
            let acl = KafkaAcl { is_enforced, ..acl.clone() };
            shared.catalog.set_kafka_acl(namespace, &acl, is_recorded).await?;
            let scope = geminga_catalog::PolicyScope::Namespace(namespace.clone());
            shared.policies.catch_up(&shared.catalog, &shared.metadata_cache, &scope).await;
        }
        Ok(())
    }
}

fn request_of(namespace: &NamespaceName, acl: &KafkaAcl, is_wanted: bool) -> SetKafkaAcl {
    SetKafkaAcl { namespace: namespace.to_string(), acl: acl.clone(), is_denial: false, is_wanted }
}

/// An entry on Kafka's cluster also allows calls about users, which it may do only as far as its creator could.
fn value_of(session: &Session, namespace: &NamespaceName, acl: &KafkaAcl) -> KafkaAclValue {
    let above = [Scope::Cluster, Scope::Tenant(namespace.tenant().clone())];
    let widest = above.iter().find(|scope| session.may(Action::Grant, scope));
    let widest = widest.filter(|_| acl.resource_type == i32::from(CLUSTER));
    KafkaAclValue {
        format: FORMAT,
        creator_scope: widest.map(Scope::to_string).unwrap_or_default(),
    }
}
