//! Decisions about Kafka's clients. A call is allowed if the client's native grants allow it, or else its entries do by Kafka's rules.
//!
//! Most steps of a call name an action that is one of Kafka's operations, so [`Authorizer::decide`] asks the entries for that. A call
//! for which Kafka checks one operation, but which takes other steps here, checks that operation first. It then runs with a grant that
//! is [lent](Authorizer::lend_by_kafka_acl) to it alone, so the lent grant reaches no other broker.

use std::sync::{Arc, atomic::Ordering};

use geminga_base::{config::BrokerAuthMode, errors::Refusal, escapes::unescape};
use geminga_proto::{
    Feature,
    access::{Action, Grant, Principal, Role, Scope},
    names::{NamespaceName, TopicName},
    reason::Reason,
};

use super::{
    ALTER, ALTER_CONFIGS, CLUSTER, CREATE, DELETE, DESCRIBE, DESCRIBE_CONFIGS, IDEMPOTENT_WRITE,
    KafkaResource, READ, TOPIC, WRITE, allow_on_topic, covers,
    entries::{EVERY_USER, implies},
    kafka_principal,
};
use crate::{
    AccessRights, AllowReason, AuthContext, AuthenticatedCaller, Authorizer,
    amqp_permissions::has_tenant_wide_tag,
};

/// A fact of a refusal: the Kafka client has no native grant.
pub const BY_ACLS_ALONE: &str = "by_kafka_acls_alone";

/// Marks a caller as a Kafka client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KafkaCaller {
    /// The namespace of its groups and transactional ids.
    pub namespace: NamespaceName,
    pub(super) lent: Option<Grant>,
    /// The operation on the cluster for which the grant is lent. Such a call can give rights, so it ends with its entry.
    pub(super) lent_for: Option<i8>,
    /// The resource types on which Kafka checks Describe in this call. On the others, a step that only finds its resource passes a DENY
    /// of that operation.
    pub(super) describes: &'static [i8],
}

impl KafkaCaller {
    #[must_use]
    pub fn of(namespace: NamespaceName) -> Arc<Self> {
        Arc::new(Self { namespace, lent: None, lent_for: None, describes: &[] })
    }
}

/// The name of an operation, and the action under which its refusal is counted.
fn describe(operation: i8) -> (&'static str, Action) {
    match operation {
        READ => ("Read", Action::Consume),
        WRITE => ("Write", Action::Publish),
        CREATE => ("Create", Action::Create),
        DELETE => ("Delete", Action::Delete),
        ALTER => ("Alter", Action::Configure),
        ALTER_CONFIGS => ("AlterConfigs", Action::Configure),
        DESCRIBE_CONFIGS => ("DescribeConfigs", Action::Describe),
        IDEMPOTENT_WRITE => ("IdempotentWrite", Action::Publish),
        _ => ("Describe", Action::Describe),
    }
}

impl AccessRights {
    /// Whether a grant of the caller counts with all that its role allows. One on groups or transactional ids only admits to a name.
    pub(crate) fn counts_as_role(&self, caller: &AuthenticatedCaller, grant: &Grant) -> bool {
        caller.kafka.is_none() || grant.scope.is_reservable() || !self.kafka.grants.contains(grant)
    }

    pub(crate) fn lent_to<'a>(&self, caller: &'a AuthenticatedCaller) -> Option<&'a Grant> {
        let kafka = caller.kafka.as_ref()?;
        let is_valid = kafka.lent_for.is_none_or(|operation| {
            self.kafka_allows(caller, &kafka.namespace, KafkaResource::Cluster, operation)
        });
        kafka.lent.as_ref().filter(|_| is_valid)
    }

    /// Whether a principal has a grant or an entry.
    pub(crate) fn has_rights(&self, name: &Principal) -> bool {
        self.grants_of(name).next().is_some() || self.kafka.entries_of(name).next().is_some()
    }

    /// The reason why a Kafka client's entries allow an action.
    pub(crate) fn by_kafka_operation(
        &self,
        caller: &AuthenticatedCaller,
        action: Action,
        scope: &Scope,
    ) -> Option<AllowReason> {
        let namespace = &caller.kafka.as_ref()?.namespace;
        let on_topic = |topic: &TopicName, operation: i8| {
            self.kafka_allows(caller, namespace, KafkaResource::Topic(topic), operation)
        };
        let (topic, name) = match scope {
            Scope::Subscription(topic, name) => (topic, name),
            Scope::Topic(topic) => {
                let is_allowed = match action {
                    Action::Lookup => on_topic(topic, DESCRIBE),
                    Action::Publish => on_topic(topic, WRITE),
                    Action::Consume => on_topic(topic, READ),
                    Action::Delete => on_topic(topic, DELETE),
                    Action::Describe => on_topic(topic, DESCRIBE_CONFIGS),
                    Action::Create => {
                        let cluster = KafkaResource::Cluster;
                        on_topic(topic, CREATE)
                            || self.kafka_allows(caller, topic.namespace(), cluster, CREATE)
                    }
                    _ => false,
                };
                return is_allowed.then_some(AllowReason::KafkaAcl);
            }
            _ => return None,
        };
        let (of_group, of_topic) = match action {
            Action::Lookup | Action::Describe => (DESCRIBE, DESCRIBE),
            Action::Consume | Action::Subscribe => (READ, READ),
            Action::Delete => (DELETE, READ),
            _ => return None,
        };
        let group = unescape(name.as_str());
        if !self.kafka_allows(caller, namespace, KafkaResource::Group(&group), of_group) {
            return None;
        }
        if topic.namespace() == namespace {
            return on_topic(topic, of_topic).then_some(AllowReason::KafkaAcl);
        }
        // The entry on the group is another namespace's, so it adds nothing to the role on this topic.
        let grant = self.granted_to(caller).find(|grant| grant.allows(action, scope));
        grant.cloned().map(AllowReason::Grant)
    }

    /// The scopes in which a Kafka client's entries let it look up or publish to something. No permission follows from these scopes.
    pub(crate) fn kafka_scopes(&self, caller: &AuthenticatedCaller, action: Action) -> Vec<Scope> {
        let kafka = caller.kafka.as_ref();
        let Some(kafka) = kafka.filter(|_| matches!(action, Action::Lookup | Action::Publish))
        else {
            return Vec::new();
        };
        let grants = self.granted_to(caller).filter(|grant| {
            grant.role.has(action)
                && (action == Action::Lookup || !grant.scope.is_reservable())
                && self.kafka.grants.contains(*grant)
        });
        let whole = Scope::Namespace(kafka.namespace.clone());
        let mut entries =
            self.kafka_names(caller).flat_map(|name| self.kafka.entries_in(name, &kafka.namespace));
        let has_entry = caller.principal.can_have_rights_on(&whole)
            && entries.any(|entry| {
                action == Action::Lookup
                    || (entry.resource_type == TOPIC
                        && implies(entry.operation, WRITE)
                        && !self.denies_operation(
                            caller,
                            &kafka.namespace,
                            (TOPIC, entry.names()),
                            &[WRITE],
                        ))
            });
        grants.map(|grant| grant.scope.clone()).chain(has_entry.then_some(whole)).collect()
    }

    /// Whether none of a user's grants, entries, permissions and tags reaches outside a namespace.
    pub(super) fn is_confined_to(&self, user: &Principal, namespace: &NamespaceName) -> bool {
        // A user's permissions are neighbours in their map.
        let own = (user.clone(), namespace.clone());
        let before = self.amqp_permissions.range(..own.clone()).next_back();
        let after = self.amqp_permissions.range(own.clone()..).find(|(key, _)| **key != own);
        user.can_have_rights_on(&Scope::Namespace(namespace.clone()))
            && before.into_iter().chain(after).all(|((name, _), _)| name != user)
            && !self.principals.get(user).is_some_and(has_tenant_wide_tag)
            && self.kafka.entries_of(user).all(|entry| entry.namespace == *namespace)
            && self.effective_grants_of(user).all(|grant| {
                grant.role != Role::Mirror && grant.scope.namespace() == Some(namespace)
            })
    }

    /// The caller of a certificate that has no other name than its subject, which names `user`. None if it would not differ from
    /// `anonymous`. It keeps the rights of `anonymous`, or any namespace's admin could take those away by adding an entry.
    pub(super) fn caller_of_subject(
        &self,
        user: Principal,
        issued_at_ms: u64,
    ) -> Option<AuthenticatedCaller> {
        let nobody = Principal::anonymous();
        let differs = self.has_rights(&user)
            || self.kafka.has_denials_of(&user)
            || (self.has_rights(&EVERY_USER) && !self.has_rights(&nobody));
        differs.then(|| AuthenticatedCaller {
            issued_at_ms,
            groups: vec![nobody],
            ..AuthenticatedCaller::named(user)
        })
    }
}

impl Authorizer {
    /// Whether a Kafka client's entries allow an operation. Nothing is counted or audited.
    pub fn kafka_allows(
        &self,
        caller: &AuthenticatedCaller,
        resource: KafkaResource<'_>,
        operation: i8,
    ) -> bool {
        caller.kafka.as_ref().is_some_and(|kafka| {
            self.mode() != BrokerAuthMode::Open
                && self.rights().kafka_allows(caller, &kafka.namespace, resource, operation)
        })
    }

    /// Whether the caller is a Kafka client without a native grant, so that it gets exactly Kafka's answers.
    pub fn has_only_kafka_acls(&self, caller: &AuthenticatedCaller) -> bool {
        caller.kafka.is_some()
            && !self.is_admin_by_settings(caller)
            && self.rights().held_by(caller).all(|grant| grant.scope.is_reservable())
    }

    /// Refuses a Kafka client that is denied the operation, or has neither an entry for it nor any native grant. Each step still
    /// checks for itself.
    ///
    /// # Errors
    /// PERMISSION_DENIED, which is counted and audited.
    pub fn check_kafka_acl(
        &self,
        pass: &AuthContext,
        resource: KafkaResource<'_>,
        operation: i8,
    ) -> Result<(), Refusal> {
        let (caller, is_enforced) = (&pass.caller, self.mode() == BrokerAuthMode::On);
        let Some(kafka) = &caller.kafka else { return Ok(()) };
        if self.mode() == BrokerAuthMode::Open {
            return Ok(());
        }
        let is_denied = self.kafka_denies(caller, resource, operation);
        if !is_denied
            && (!self.has_only_kafka_acls(caller) || self.kafka_allows(caller, resource, operation))
        {
            return Ok(());
        }
        let ((word, action), scope) = (describe(operation), resource.scope(&kafka.namespace));
        if !is_enforced && !pass.observe(action, &scope) {
            return Ok(());
        }
        let what = match resource {
            KafkaResource::Cluster => format!("the cluster, which is {}", scope.in_words()),
            _ => scope.in_words(),
        };
        let who = &caller.principal;
        let message = if is_denied {
            format!("an ACL denies {who} {word} on {what}; an admin can remove that DENY entry")
        } else {
            format!("{who} has no ACL for {word} on {what}; add one, or a grant")
        };
        let refusal = Refusal::new(Reason::PermissionDenied, message).with("principal", who);
        let refusal = self.refuse(pass, action, &scope, refusal, is_enforced);
        if is_enforced { Err(refusal) } else { Ok(()) }
    }

    /// The caller for one call, if its entries allow the call's operation. It is an admin of the topic, or else of its namespace, as
    /// the entry's creator was. A native grant on a topic allows just what its role does, so nothing is lent for it.
    pub fn lend_by_kafka_acl(
        &self,
        pass: &AuthContext,
        resource: KafkaResource<'_>,
        operation: i8,
    ) -> Option<AuthContext> {
        let kafka = pass.caller.kafka.as_ref().filter(|_| self.mode() != BrokerAuthMode::Open)?;
        let scope = match resource {
            KafkaResource::Topic(topic) => Scope::Topic(topic.clone()),
            _ => Scope::Namespace(kafka.namespace.clone()),
        };
        let lent_for = matches!(resource, KafkaResource::Cluster).then_some(operation);
        let rights = self.rights();
        let counts =
            |grant: &Grant| grant.scope.is_reservable() || rights.kafka.grants.contains(grant);
        let is_allowed =
            rights.kafka_allows_by(&pass.caller, &kafka.namespace, (resource, operation), counts);
        is_allowed.then(|| lend(pass, kafka, scope, lent_for))
    }

    /// As [`Self::lend_by_kafka_acl`] for the cluster, in a call about users. These belong to no namespace, so the caller is an admin
    /// of what the entry's creator administered. It must touch only users that [are confined](Self::is_confined_to).
    pub fn lend_for_users(&self, pass: &AuthContext, operation: i8) -> Option<AuthContext> {
        let (caller, rights) = (&pass.caller, self.rights());
        let kafka = caller.kafka.as_ref().filter(|_| self.mode() != BrokerAuthMode::Open)?;
        if rights.kafka_denies(caller, &kafka.namespace, KafkaResource::Cluster, operation) {
            return None;
        }
        let whole = Scope::Namespace(kafka.namespace.clone());
        let tenant = Scope::Tenant(kafka.namespace.tenant().clone());
        let entries = rights.kafka_names(caller).flat_map(|name| rights.kafka.entries_of(name));
        let widest = entries
            .filter(|entry| entry.allows(&kafka.namespace, KafkaResource::Cluster, operation))
            .filter_map(|entry| Scope::parse(&rights.kafka.get(entry)?.creator_scope).ok())
            .filter(|scope| scope.contains(&whole))
            .min()?;
        let scope = if caller.principal.can_have_rights_on(&widest) { widest } else { tenant };
        Some(lend(pass, kafka, scope, Some(operation)))
    }

    /// Whether a user has no right outside a namespace, so that its password gives nothing there.
    pub fn is_confined_to(&self, user: &Principal, namespace: &NamespaceName) -> bool {
        !self.config.admins.contains(user) && self.rights().is_confined_to(user, namespace)
    }

    /// Outside Kafka's rules, an entry for one operation on a topic adds to a grant there, so a principal without grants gains nothing.
    /// That holds in other protocols, and for the entries that a namespace has from before feature level 18.
    pub(crate) fn by_kafka_acl(
        &self,
        caller: &AuthenticatedCaller,
        action: Action,
        scope: &Scope,
    ) -> Option<AllowReason> {
        let Scope::Topic(topic) = scope else { return None };
        let older = self.acls.get()?.cached_acls(topic.namespace())?;
        let rights = self.rights();
        rights.granted_to(caller).find(|grant| grant.allows(Action::Lookup, scope))?;
        let names = || caller.names().filter(|name| !rights.is_disabled(name));
        let principals: Vec<String> = names().map(kafka_principal).collect();
        let has = |resource_type: i8, name: &str, operation: i8| {
            // Here an entry on the cluster only ever allows creating.
            if resource_type == CLUSTER
                && rights.kafka_denies(caller, topic.namespace(), KafkaResource::Cluster, CREATE)
            {
                return false;
            }
            let mut entries = names().flat_map(|name| rights.kafka.entries_of(name));
            let is_newer = caller.kafka.is_none()
                && entries.any(|entry| {
                    [entry.resource_type, entry.operation] == [resource_type, operation]
                        && entry.namespace == *topic.namespace()
                        && entry.covers(name)
                });
            is_newer
                || older.iter().any(|acl| {
                    [acl.resource_type, acl.operation] == [resource_type, operation].map(i32::from)
                        && principals.contains(&acl.principal)
                        && covers(acl, name)
                })
        };
        (caller.principal.can_have_rights_on(scope) && allow_on_topic(&has, action, topic.topic()))
            .then_some(AllowReason::KafkaAcl)
    }

    /// The user that a client certificate's subject names, as on Kafka. An older broker could not read its name.
    pub(crate) fn user_of_subject(&self, subject: &str) -> Option<Principal> {
        if self.feature_level.load(Ordering::Relaxed) < Feature::KafkaAuthorizer.level() {
            return None;
        }
        let named = self.rights().login_names.get(subject).cloned();
        named.or_else(|| Principal::user(subject).ok())
    }

    /// The caller of a certificate that has no other name than its subject, unless that is `anonymous`.
    pub(crate) fn caller_of_subject(
        &self,
        subject: &str,
        issued_at_ms: u64,
    ) -> Option<AuthenticatedCaller> {
        let user = self.user_of_subject(subject)?;
        self.rights().caller_of_subject(user, issued_at_ms)
    }
}

fn lend(
    pass: &AuthContext,
    kafka: &KafkaCaller,
    scope: Scope,
    lent_for: Option<i8>,
) -> AuthContext {
    let lent = Some(Grant { principal: pass.caller.principal.clone(), scope, role: Role::Admin });
    let mut pass = pass.fork();
    pass.caller.kafka = Some(Arc::new(KafkaCaller { lent, lent_for, ..kafka.clone() }));
    pass
}
