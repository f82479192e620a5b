//! Groups and transactional ids, for every protocol. A name is open to all consumers or publishers of its namespace until a grant
//! names it. From then on it needs such a grant too.
//!
//! A Kafka ACL entry that is stored with its namespace counts as a grant here, but reserves nothing unless it is marked as enforced.

use std::{fmt, sync::Arc};

use geminga_base::{
    config::BrokerAuthMode,
    errors::Refusal,
    escapes::{escape, unescape},
};
use geminga_proto::{
    access::{Action, Grant, MISSING_GRANT, Pattern, QUEUE_SUBSCRIPTION, ResourceKind, Scope},
    names::NamespaceName,
    reason::Reason,
    storage::v1::KafkaAcl,
};

use crate::{
    AuthContext, AuthenticatedCaller, Authorizer,
    kafka_acl::{KafkaResource, READ, WRITE, covers, is_wildcard, kafka_principal, role_of},
};

/// The Kafka ACL entries of each namespace, as last seen.
pub trait CachedAcls: Send + Sync {
    fn cached_acls(&self, namespace: &NamespaceName) -> Option<Arc<[KafkaAcl]>>;
}

impl fmt::Debug for dyn CachedAcls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("CachedAcls")
    }
}

/// Whether an entry would reserve a transactional id if it were added again.
pub fn is_unenforced(acl: &KafkaAcl) -> bool {
    matches!(role_of(acl), Some((ResourceKind::Transaction, _)))
        && !is_wildcard(acl)
        && !acl.is_enforced
}

fn allows(acl: &KafkaAcl, kind: ResourceKind, name: &str) -> bool {
    role_of(acl).is_some_and(|(own, _)| own == kind) && covers(acl, name)
}

impl Authorizer {
    pub fn set_cached_acls(&self, acls: Box<dyn CachedAcls>) {
        self.acls.get_or_init(|| acls);
    }

    /// An admin of the namespace may use every name, since it could grant itself any.
    fn check_name(
        &self,
        caller: &AuthenticatedCaller,
        namespace: &NamespaceName,
        kind: ResourceKind,
        name: &str,
        acls: &[KafkaAcl],
    ) -> Result<(), Refusal> {
        let scope = Scope::Matching(namespace.clone(), kind, Pattern::of_request(&escape(name)));
        if kind == ResourceKind::Transaction && self.denies(caller, Action::Publish, &scope) {
            return Err(self.denied(caller, Action::Publish, &scope));
        }
        let is_open = {
            let (rights, entries) =
                (self.rights(), || acls.iter().filter(|acl| allows(acl, kind, name)));
            let mut names =
                caller.names().filter(|name| !rights.is_disabled(name)).map(kafka_principal);
            rights
                .held_by(caller)
                .any(|grant| grant.scope.is_reservable() && grant.scope.contains(&scope))
                || !(rights.reserves(&scope)
                    || entries().any(|acl| acl.is_enforced && !is_wildcard(acl)))
                || names.any(|own| entries().any(|acl| acl.principal == own))
        };
        let (resource, operation) = match kind {
            ResourceKind::Group => (KafkaResource::Group(name), READ),
            _ => (KafkaResource::TransactionalId(name), WRITE),
        };
        let is_at_home = caller.kafka.as_ref().is_some_and(|kafka| kafka.namespace == *namespace);
        if is_open
            || (is_at_home && self.kafka_allows(caller, resource, operation))
            || self.decide(caller, Action::Grant, &Scope::Namespace(namespace.clone())).is_ok()
        {
            return Ok(());
        }
        let action = if kind == ResourceKind::Group { Action::Consume } else { Action::Publish };
        let (who, resource) = (&caller.principal, scope.in_words());
        let missing = Grant::least(who, action, &scope);
        let help =
            missing.as_ref().map(|grant| format!("; {MISSING_GRANT}{grant}")).unwrap_or_default();
        let message =
            format!("{who} may not use the {resource}, which is reserved for others{help}");
        let refusal = Refusal::new(Reason::PermissionDenied, message)
            .with("principal", who)
            .with("resource", resource);
        Err(missing
            .into_iter()
            .fold(refusal, |refusal, grant| refusal.with("missing_grant", grant)))
    }

    /// Checks an action that a grant allows against the reserved groups. A grant on the subscription itself is enough, and AMQP's
    /// queues are in no group.
    pub fn check_group(
        &self,
        caller: &AuthenticatedCaller,
        action: Action,
        scope: &Scope,
    ) -> Result<(), Refusal> {
        let (namespace, name) = match scope {
            Scope::Subscription(topic, name) => (topic.namespace(), name.as_str()),
            Scope::Matching(namespace, ResourceKind::Group, name) => (namespace, name.as_str()),
            _ => return Ok(()),
        };
        let is_exempt =
            matches!(action, Action::Lookup | Action::List | Action::Describe | Action::Grant)
                || name == QUEUE_SUBSCRIPTION
                || {
                    let rights = self.rights();
                    !rights.has_reservations(namespace)
                        || rights
                            .held_by(caller)
                            .any(|grant| grant.scope == *scope && grant.role.has(action))
                };
        if is_exempt {
            return Ok(());
        }
        let acls = self.acls.get().and_then(|all| all.cached_acls(namespace)).unwrap_or_default();
        self.check_name(caller, namespace, ResourceKind::Group, &unescape(name), &acls)
    }

    /// Whether a transactional id is reserved for other principals.
    pub fn is_reserved_for_others(
        &self,
        caller: &AuthenticatedCaller,
        namespace: &NamespaceName,
        id: &str,
        acls: &[KafkaAcl],
    ) -> bool {
        self.mode() != BrokerAuthMode::Open
            && self.check_name(caller, namespace, ResourceKind::Transaction, id, acls).is_err()
    }

    /// # Errors
    /// PERMISSION_DENIED, which is counted and audited, for an id that is reserved for other principals.
    pub fn check_transactional_id(
        &self,
        pass: &AuthContext,
        namespace: &NamespaceName,
        id: &str,
        acls: &[KafkaAcl],
    ) -> Result<(), Refusal> {
        if self.mode() == BrokerAuthMode::Open {
            return Ok(());
        }
        let checked = self.check_name(&pass.caller, namespace, ResourceKind::Transaction, id, acls);
        let Err(refusal) = checked else { return Ok(()) };
        let (scope, is_enforced) =
            (Scope::Namespace(namespace.clone()), self.mode() == BrokerAuthMode::On);
        let refusal = self.refuse(pass, Action::Publish, &scope, refusal, is_enforced);
        if is_enforced { Err(refusal) } else { Ok(()) }
    }
}
