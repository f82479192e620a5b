//! Kafka's authorizer: whether the entries of some principals allow an operation on a resource. Pure.
//!
//! It judges every entry that Kafka's tools show, so also each grant that has the form of one.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::LazyLock,
};

use geminga_base::escapes::escape;
use geminga_metadata::{Key, keys};
use geminga_proto::{
    access::{Grant, Pattern, Principal, ResourceKind, Scope},
    names::{NamespaceName, TopicName},
    storage::v1::{KafkaAcl, KafkaAclValue},
};
use prost::Message;

use super::{
    ALL, ALTER, ALTER_CONFIGS, CLUSTER, CLUSTER_NAME, DELETE, DESCRIBE, DESCRIBE_CONFIGS, GROUP,
    PREFIXED, READ, ROLES, StoredKafkaAcl, TOPIC, TOPIC_ROLES, TRANSACTIONAL_ID, WILDCARD, WRITE,
    denials::Names, kafka_principal, principal_of,
};
use crate::{AccessRights, AuthenticatedCaller, FORMAT, rights::of_principal};

/// The principal under which the entries for `User:*` are stored.
pub(super) static EVERY_USER: LazyLock<Principal> =
    LazyLock::new(|| Principal::user(WILDCARD).expect("any short text names a user"));

/// Begins the last part of a DENY entry's key.
const DENIAL: &str = "deny.";

/// The resource of a Kafka request. All but a topic are in the client's namespace, which is its cluster.
#[derive(Clone, Copy, Debug)]
pub enum KafkaResource<'a> {
    Cluster,
    Topic(&'a TopicName),
    Group(&'a str),
    TransactionalId(&'a str),
    /// Some resource of this type, for a listing that is filtered afterwards.
    Any(i8),
}

impl<'a> KafkaResource<'a> {
    /// Its type, and its name.
    pub(super) fn parts(self) -> (i8, Option<&'a str>) {
        match self {
            Self::Cluster => (CLUSTER, Some(CLUSTER_NAME)),
            Self::Topic(topic) => (TOPIC, Some(topic.topic())),
            Self::Group(name) => (GROUP, Some(name)),
            Self::TransactionalId(id) => (TRANSACTIONAL_ID, Some(id)),
            Self::Any(resource_type) => (resource_type, None),
        }
    }

    /// The namespace whose entries apply to it, for a client of `home`.
    pub(super) fn namespace(self, home: &'a NamespaceName) -> &'a NamespaceName {
        match self {
            Self::Topic(topic) => topic.namespace(),
            _ => home,
        }
    }

    #[must_use]
    pub fn scope(self, namespace: &NamespaceName) -> Scope {
        let named = |kind: ResourceKind, name: &str| {
            Scope::Matching(namespace.clone(), kind, Pattern::of_request(&escape(name)))
        };
        match self {
            Self::Cluster | Self::Any(_) => Scope::Namespace(namespace.clone()),
            Self::Topic(topic) => Scope::Topic(topic.clone()),
            Self::Group(name) => named(ResourceKind::Group, name),
            Self::TransactionalId(id) => named(ResourceKind::Transaction, id),
        }
    }
}

/// Whether an entry for the operation `held` allows the operation `wanted`.
pub(super) fn implies(held: i8, wanted: i8) -> bool {
    held == wanted
        || matches!(
            (held, wanted),
            (ALL, _)
                | (READ | WRITE | DELETE | ALTER, DESCRIBE)
                | (ALTER_CONFIGS, DESCRIBE_CONFIGS)
        )
}

/// The resource type and the operation that a grant stands for.
fn operation_of(grant: &Grant) -> Option<[i8; 2]> {
    match &grant.scope {
        Scope::Matching(_, kind, _) if *kind != ResourceKind::Topic => {
            ROLES.iter().find(|row| row.1 == (*kind, grant.role)).map(|row| row.0)
        }
        _ => TOPIC_ROLES.iter().find(|row| row.1 == grant.role).map(|row| [TOPIC, row.0]),
    }
}

/// An entry that is not stored as a grant.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct KafkaEntry {
    pub principal: Principal,
    pub namespace: NamespaceName,
    pub(super) resource_type: i8,
    pattern_type: i8,
    pub(super) operation: i8,
    name: String,
    pub is_denial: bool,
}

impl KafkaEntry {
    /// None for a principal that is not valid.
    #[must_use]
    pub fn new(acl: &KafkaAcl, namespace: &NamespaceName) -> Option<Self> {
        Some(Self {
            principal: principal_of(&acl.principal)?,
            namespace: namespace.clone(),
            resource_type: acl.resource_type as i8,
            pattern_type: acl.pattern_type as i8,
            operation: acl.operation as i8,
            name: acl.resource_name.clone(),
            is_denial: false,
        })
    }

    /// As [`Self::new`], for a DENY entry.
    #[must_use]
    pub fn denial(acl: &KafkaAcl, namespace: &NamespaceName) -> Option<Self> {
        Some(Self { is_denial: true, ..Self::new(acl, namespace)? })
    }

    /// From the parts of its key.
    fn parse(principal: Principal, namespace: NamespaceName, text: &str) -> Option<Self> {
        let is_denial = text.starts_with(DENIAL);
        let mut parts = text.strip_prefix(DENIAL).unwrap_or(text).splitn(4, '.');
        let mut number = || parts.next()?.parse::<i8>().ok();
        let (resource_type, pattern_type, operation) = (number()?, number()?, number()?);
        let name = parts.next()?.to_owned();
        Some(Self { principal, namespace, resource_type, pattern_type, operation, name, is_denial })
    }

    #[must_use]
    pub fn key(&self) -> Key {
        let Self { principal, namespace, resource_type, pattern_type, operation, name, .. } = self;
        let kind = if self.is_denial { DENIAL } else { "" };
        let text = format!("{kind}{resource_type}.{pattern_type}.{operation}.{name}");
        keys::kafka_acl(principal, namespace, &text)
    }

    #[must_use]
    pub fn to_acl(&self) -> KafkaAcl {
        KafkaAcl {
            resource_type: self.resource_type.into(),
            resource_name: self.name.clone(),
            pattern_type: self.pattern_type.into(),
            principal: kafka_principal(&self.principal),
            operation: self.operation.into(),
            is_enforced: false,
        }
    }

    #[must_use]
    pub fn to_stored(&self) -> StoredKafkaAcl {
        let acl = self.to_acl();
        if self.is_denial { StoredKafkaAcl::Denial(acl) } else { StoredKafkaAcl::Entry(acl) }
    }

    pub(super) fn covers(&self, name: &str) -> bool {
        match self.pattern_type {
            PREFIXED => name.starts_with(&self.name),
            _ => self.name == name || self.name == WILDCARD,
        }
    }

    /// The beginning of all names that it covers. None if it covers one name.
    pub(super) fn prefix(&self) -> Option<&str> {
        match self.pattern_type {
            PREFIXED => Some(&self.name),
            _ => (self.name == WILDCARD).then_some(""),
        }
    }

    pub(super) fn names(&self) -> Names<'_> {
        self.prefix().map_or(Names::One(&self.name), Names::Prefix)
    }

    /// `namespace` is that of the resource.
    pub(super) fn allows(
        &self,
        namespace: &NamespaceName,
        resource: KafkaResource<'_>,
        operation: i8,
    ) -> bool {
        let (resource_type, name) = resource.parts();
        self.resource_type == resource_type
            && implies(self.operation, operation)
            && name.is_none_or(|name| self.covers(name))
            && self.namespace == *namespace
    }
}

type Entries = BTreeMap<Principal, BTreeMap<KafkaEntry, KafkaAclValue>>;

/// A principal's entries in one namespace. `User:*` has those of every tenant, which a request must not go through.
fn in_namespace<'a>(
    all: &'a Entries,
    name: &Principal,
    namespace: &'a NamespaceName,
) -> impl Iterator<Item = &'a KafkaEntry> + use<'a> {
    let from = all.get(name).map(|own| {
        let first = KafkaEntry {
            principal: name.clone(),
            namespace: namespace.clone(),
            resource_type: 0,
            pattern_type: 0,
            operation: 0,
            name: String::new(),
            is_denial: false,
        };
        own.range(first..)
    });
    let entries = from.into_iter().flatten().map(|(entry, _)| entry);
    entries.take_while(move |entry| entry.namespace == *namespace)
}

/// The rights that Kafka's entries have made.
#[derive(Debug, Default)]
pub struct KafkaRights {
    /// These grants count for a Kafka client only as their entries.
    pub grants: BTreeSet<Grant>,
    /// The ALLOW entries.
    entries: Entries,
    denials: Entries,
}

impl KafkaRights {
    /// Applies the new value of an entry's key, or its deletion. A DENY entry applies even if its value is unreadable.
    pub(crate) fn set(
        &mut self,
        (name, namespace, text): (Principal, NamespaceName, &str),
        value: Option<&[u8]>,
    ) {
        let Some(entry) = KafkaEntry::parse(name.clone(), namespace, text) else { return };
        let (all, value) = if entry.is_denial {
            (
                &mut self.denials,
                value.map(|_| KafkaAclValue { format: FORMAT, ..KafkaAclValue::default() }),
            )
        } else {
            (&mut self.entries, value.and_then(|value| KafkaAclValue::decode(value).ok()))
        };
        let own = all.entry(name.clone()).or_default();
        own.remove(&entry);
        own.extend(value.filter(|value| value.format == FORMAT).map(|value| (entry, value)));
        if own.is_empty() {
            all.remove(&name);
        }
    }

    #[must_use]
    pub fn get(&self, entry: &KafkaEntry) -> Option<&KafkaAclValue> {
        let all = if entry.is_denial { &self.denials } else { &self.entries };
        all.get(&entry.principal)?.get(entry)
    }

    pub fn denials(&self) -> impl Iterator<Item = (&KafkaEntry, &KafkaAclValue)> {
        self.denials.values().flatten()
    }

    #[must_use]
    pub fn has_denials(&self) -> bool {
        !self.denials.is_empty()
    }

    pub(crate) fn has_denials_of(&self, name: &Principal) -> bool {
        self.denials.contains_key(name)
    }

    pub(super) fn denials_in<'a>(
        &'a self,
        name: &Principal,
        namespace: &'a NamespaceName,
    ) -> impl Iterator<Item = &'a KafkaEntry> + use<'a> {
        in_namespace(&self.denials, name, namespace)
    }

    /// The ALLOW entries, then the DENY entries.
    pub fn all_entries(&self) -> impl Iterator<Item = &KafkaEntry> {
        self.entries().chain(self.denials()).map(|(entry, _)| entry)
    }

    /// The ALLOW entries, like those of the methods below.
    pub fn entries(&self) -> impl Iterator<Item = (&KafkaEntry, &KafkaAclValue)> {
        self.entries.values().flatten()
    }

    pub fn entries_of<'a>(
        &'a self,
        name: &Principal,
    ) -> impl Iterator<Item = &'a KafkaEntry> + use<'a> {
        self.entries.get(name).into_iter().flat_map(BTreeMap::keys)
    }

    pub(super) fn entries_in<'a>(
        &'a self,
        name: &Principal,
        namespace: &'a NamespaceName,
    ) -> impl Iterator<Item = &'a KafkaEntry> + use<'a> {
        in_namespace(&self.entries, name, namespace)
    }
}

impl AccessRights {
    /// The principals whose entries apply to a caller. `User:*` leaves `anonymous` out, since only a cluster admin may give that one
    /// rights.
    pub(super) fn kafka_names<'a>(
        &'a self,
        caller: &'a AuthenticatedCaller,
    ) -> impl Iterator<Item = &'a Principal> {
        let everyone = (!caller.principal.is_anonymous()).then_some(&*EVERY_USER);
        caller.names().chain(everyone).filter(|name| !self.is_disabled(name))
    }

    /// Whether a grant stands for its entry. A native one on groups or transactional ids only admits to a name. It stands for an entry
    /// just for a caller that has ACLs in its namespace, since those may rely on it.
    fn is_entry_for(
        &self,
        caller: &AuthenticatedCaller,
        namespace: &NamespaceName,
        grant: &Grant,
    ) -> bool {
        let has_acls = |name: &Principal| {
            self.kafka.entries_in(name, namespace).next().is_some()
                || of_principal(&self.kafka.grants, name)
                    .any(|marked| marked.scope.namespace() == Some(namespace))
        };
        !grant.scope.is_reservable()
            || self.kafka.grants.contains(grant)
            || self.kafka_names(caller).any(has_acls)
    }

    /// Kafka's verdict for a client of `namespace`.
    pub(super) fn kafka_allows(
        &self,
        caller: &AuthenticatedCaller,
        namespace: &NamespaceName,
        resource: KafkaResource<'_>,
        operation: i8,
    ) -> bool {
        self.kafka_allows_by(caller, namespace, (resource, operation), |_| true)
    }

    /// As [`Self::kafka_allows`], with only those grants that `counts` accepts.
    pub(super) fn kafka_allows_by(
        &self,
        caller: &AuthenticatedCaller,
        namespace: &NamespaceName,
        (resource, operation): (KafkaResource<'_>, i8),
        counts: impl Fn(&Grant) -> bool,
    ) -> bool {
        let namespace = resource.namespace(namespace);
        if caller.principal.tenant().is_some_and(|own| own != namespace.tenant().as_str())
            || self.kafka_denies(caller, namespace, resource, operation)
        {
            return false;
        }
        let (scope, (resource_type, name)) = (resource.scope(namespace), resource.parts());
        let grant_allows = |grant: &Grant| {
            operation_of(grant)
                .is_some_and(|[of, held]| of == resource_type && implies(held, operation))
                && match name {
                    Some(_) => grant.scope.contains(&scope),
                    None => scope.contains(&grant.scope),
                }
                && counts(grant)
                && self.is_entry_for(caller, namespace, grant)
        };
        self.kafka_names(caller).any(|principal| {
            self.grants_of(principal).any(grant_allows)
                || self
                    .kafka
                    .entries_in(principal, namespace)
                    .any(|entry| entry.allows(namespace, resource, operation))
        })
    }
}
