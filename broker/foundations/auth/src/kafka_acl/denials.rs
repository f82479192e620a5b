//! Kafka's DENY entries. One beats every entry and grant of its principal, in every protocol. Only the admins of its namespace are
//! exempt, since they could delete it.
//!
//! An entry matches only its own operation, or all of them, and implies nothing.

use std::sync::Arc;

use geminga_base::{config::BrokerAuthMode, errors::Refusal, escapes::unescape};
use geminga_proto::{
    access::{Action, Pattern, QUEUE_SUBSCRIPTION, ResourceKind, Role, Scope},
    names::{NamespaceName, part},
    reason::Reason,
};

use super::{
    ALL, ALTER, ALTER_CONFIGS, BY_ACLS_ALONE, CLUSTER, CREATE, DELETE, DESCRIBE, DESCRIBE_CONFIGS,
    GROUP, KafkaCaller, KafkaEntry, KafkaResource, READ, TOPIC, TRANSACTIONAL_ID, WRITE,
    entries::EVERY_USER,
};
use crate::{AccessRights, AuthContext, AuthenticatedCaller, Authorizer};

/// The resources that a request is about.
#[derive(Clone, Copy)]
pub(super) enum Names<'a> {
    One(&'a str),
    /// Any that begins so. Only an entry that covers all of them refuses the request; the others apply to its steps.
    Prefix(&'a str),
}

impl Names<'_> {
    fn are_covered_by(self, entry: &KafkaEntry) -> bool {
        match self {
            Self::One(name) => entry.covers(name),
            Self::Prefix(prefix) => entry.prefix().is_some_and(|own| prefix.starts_with(own)),
        }
    }

    /// Whether it is a topic that the broker keeps beside those of an entry, and these operations reach their messages through it.
    fn lead_to(self, entry: &KafkaEntry, operations: &[i8]) -> bool {
        let Self::One(name) = self else { return false };
        let (Names::One(own) | Names::Prefix(own)) = entry.names();
        let begins = |with: &str| name.strip_prefix(with).is_some_and(|it| it.starts_with('~'));
        let is_own = || begins(own) || (own.is_ascii() && begins(part(own)));
        let (reads, writes) = (operations.contains(&READ), operations.contains(&WRITE));
        match name.rsplit_once('~') {
            Some((_, "dlq")) => reads && is_own(),
            Some((_, "due")) => (reads || writes) && is_own(),
            // An exchange's delay topic can lead to any queue.
            Some((_, "delayed" | "refused")) => writes || (reads && is_own()),
            _ => false,
        }
    }
}

/// The operations that an action on a topic includes. Kafka's protocol has separate calls for a topic's layout and its configuration.
fn on_topic(action: Action, is_kafka: bool) -> &'static [i8] {
    match action {
        Action::Publish => &[WRITE],
        Action::Consume | Action::Subscribe => &[READ],
        Action::Lookup | Action::List => &[DESCRIBE],
        Action::Describe if is_kafka => &[DESCRIBE_CONFIGS],
        Action::Describe => &[DESCRIBE, DESCRIBE_CONFIGS],
        Action::Create => &[CREATE],
        Action::Delete => &[DELETE],
        Action::Configure => &[ALTER, ALTER_CONFIGS],
        Action::Operate => &[ALTER],
        Action::Grant | Action::Serve => &[],
    }
}

/// The operations on its group and on its topic that an action on a subscription includes. Its settings can send messages elsewhere.
fn on_subscription(action: Action) -> (&'static [i8], &'static [i8]) {
    match action {
        Action::Lookup | Action::List | Action::Describe => (&[DESCRIBE], &[DESCRIBE]),
        Action::Consume | Action::Subscribe | Action::Create | Action::Operate => {
            (&[READ], &[READ])
        }
        Action::Delete => (&[DELETE], &[READ]),
        Action::Configure => (&[ALTER_CONFIGS], &[READ]),
        Action::Publish => (&[], &[WRITE]),
        Action::Grant | Action::Serve => (&[], &[]),
    }
}

impl AccessRights {
    /// Whether an entry denies one of these operations. That of `User:*` applies to `anonymous` too, or not logging in would evade it.
    pub(super) fn denies_operation(
        &self,
        caller: &AuthenticatedCaller,
        namespace: &NamespaceName,
        (resource_type, names): (i8, Names<'_>),
        operations: &[i8],
    ) -> bool {
        if !self.kafka.has_denials() || operations.is_empty() {
            return false;
        }
        let is_only_finding = resource_type != CLUSTER
            && caller.kafka.as_ref().is_some_and(|it| !it.describes.contains(&resource_type));
        let is_matched = |entry: &KafkaEntry| {
            entry.resource_type == resource_type
                && (entry.operation == ALL || operations.contains(&entry.operation))
                && !(entry.operation == DESCRIBE && is_only_finding)
                && (names.are_covered_by(entry)
                    || (resource_type == TOPIC && names.lead_to(entry, operations)))
        };
        let is_admin = || {
            let whole = Scope::Namespace(namespace.clone());
            self.granted_to(caller).any(|it| it.role == Role::Admin && it.scope.contains(&whole))
        };
        let mut principals = caller.names().chain([&*EVERY_USER]);
        principals.any(|name| self.kafka.denials_in(name, namespace).any(is_matched))
            && !caller.principal.is_broker()
            && !is_admin()
    }

    /// As [`Self::denies_operation`], for a client of `namespace`.
    pub(super) fn kafka_denies(
        &self,
        caller: &AuthenticatedCaller,
        namespace: &NamespaceName,
        resource: KafkaResource<'_>,
        operation: i8,
    ) -> bool {
        let (resource_type, name) = resource.parts();
        name.is_some_and(|name| {
            let of = resource.namespace(namespace);
            self.denies_operation(caller, of, (resource_type, Names::One(name)), &[operation])
        })
    }

    /// Whether an entry denies an action. The steps of a call that Kafka has allowed by one operation are not asked again.
    pub(crate) fn denies(
        &self,
        caller: &AuthenticatedCaller,
        action: Action,
        scope: &Scope,
    ) -> bool {
        let Some(namespace) = scope.namespace().filter(|_| self.kafka.has_denials()) else {
            return false;
        };
        let denies = |resource_type: i8, names: Names<'_>, operations: &[i8]| {
            self.denies_operation(caller, namespace, (resource_type, names), operations)
        };
        let of_topic = on_topic(action, caller.kafka.is_some());
        let (of_group, of_its_topic) = on_subscription(action);
        let moves_messages =
            matches!(action, Action::Publish | Action::Consume | Action::Subscribe);
        let is_denied = match scope {
            Scope::Topic(topic) => denies(TOPIC, Names::One(topic.topic()), of_topic),
            Scope::Subscription(topic, name) => {
                denies(TOPIC, Names::One(topic.topic()), of_its_topic)
                    || (name.as_str() != QUEUE_SUBSCRIPTION
                        && denies(GROUP, Names::One(&unescape(name.as_str())), of_group))
            }
            Scope::Matching(_, ResourceKind::Amqp, name) => {
                denies(TOPIC, Names::One(name.as_str()), of_topic)
            }
            Scope::Matching(_, ResourceKind::Group, name) => {
                denies(GROUP, Names::One(&unescape(name.as_str())), of_group)
            }
            Scope::Matching(_, ResourceKind::Transaction, id) => {
                denies(TRANSACTIONAL_ID, Names::One(&unescape(id.as_str())), of_its_topic)
            }
            Scope::Prefix(_, prefix) => {
                moves_messages && denies(TOPIC, Names::Prefix(prefix), of_topic)
            }
            _ => moves_messages && denies(TOPIC, Names::Prefix(""), of_topic),
        };
        is_denied && !self.lent_to(caller).is_some_and(|lent| lent.allows(action, scope))
    }
}

impl Authorizer {
    /// Whether a DENY entry refuses an action in the mode `on`, whatever allows it. Nothing is counted or audited.
    pub fn denies(&self, caller: &AuthenticatedCaller, action: Action, scope: &Scope) -> bool {
        self.rights().denies(caller, action, scope) && !self.is_admin_by_settings(caller)
    }

    /// As [`Self::denies`] in the present mode, for an item that a permission on a wider scope would show.
    pub fn hides(&self, caller: &AuthenticatedCaller, action: Action, scope: &Scope) -> bool {
        self.mode() == BrokerAuthMode::On && self.denies(caller, action, scope)
    }

    /// Whether a DENY entry refuses a Kafka client an operation. Nothing is counted or audited.
    pub fn kafka_denies(
        &self,
        caller: &AuthenticatedCaller,
        resource: KafkaResource<'_>,
        operation: i8,
    ) -> bool {
        let Some(kafka) = &caller.kafka else { return false };
        self.rights().kafka_denies(caller, &kafka.namespace, resource, operation)
            && !self.is_admin_by_settings(caller)
    }

    /// Checks the resources that a request reaches by a permission on something else. `scopes` is read only if there is a DENY entry.
    ///
    /// # Errors
    /// PERMISSION_DENIED, which is counted and audited.
    pub fn check_denials(
        &self,
        pass: &AuthContext,
        action: Action,
        scopes: &mut dyn Iterator<Item = Scope>,
    ) -> Result<(), Refusal> {
        if self.mode() == BrokerAuthMode::Open || !self.rights().kafka.has_denials() {
            return Ok(());
        }
        let denied = scopes.filter(|scope| self.denies(&pass.caller, action, scope));
        let needs: Vec<_> = denied.map(|scope| (action, scope)).collect();
        self.check_all(pass, &needs)
    }

    /// As [`Self::check_denials`], for a request that reaches every topic of a namespace.
    ///
    /// # Errors
    /// PERMISSION_DENIED, which is counted and audited.
    pub fn check_denials_in(
        &self,
        pass: &AuthContext,
        action: Action,
        namespace: &NamespaceName,
    ) -> Result<(), Refusal> {
        let mut scopes = Vec::new();
        let rights = self.rights();
        for principal in pass.caller.names().chain([&*EVERY_USER]) {
            let entries = rights.kafka.denials_in(principal, namespace);
            for entry in entries.filter(|entry| entry.resource_type == TOPIC) {
                let name = Pattern::of_request(&entry.to_acl().resource_name);
                scopes.push(Scope::Matching(namespace.clone(), ResourceKind::Amqp, name));
            }
        }
        drop(rights);
        self.check_denials(pass, action, &mut scopes.into_iter())
    }

    /// The caller for a call in which Kafka checks Describe on these resource types. None if that makes no difference.
    pub fn describing(&self, pass: &AuthContext, describes: &'static [i8]) -> Option<AuthContext> {
        let kafka = pass.caller.kafka.as_ref().filter(|_| self.rights().kafka.has_denials())?;
        let mut pass = pass.fork();
        pass.caller.kafka = Some(Arc::new(KafkaCaller { describes, ..KafkaCaller::clone(kafka) }));
        Some(pass)
    }

    /// The refusal for an action that a DENY entry matches.
    pub(crate) fn denied(
        &self,
        caller: &AuthenticatedCaller,
        action: Action,
        scope: &Scope,
    ) -> Refusal {
        let (name, resource) = (&caller.principal, scope.in_words());
        let reason =
            if name.is_anonymous() { Reason::Unauthenticated } else { Reason::PermissionDenied };
        let message = format!(
            "{name} may not {action} on {resource}; a Kafka ACL denies it, so no grant helps: an admin can remove that DENY entry"
        );
        let refusal = Refusal::new(reason, message)
            .with("principal", name)
            .with("action", format!("{action:?}"))
            .with("resource", resource);
        if self.has_only_kafka_acls(caller) { refusal.with(BY_ACLS_ALONE, true) } else { refusal }
    }
}
