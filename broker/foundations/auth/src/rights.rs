//! All principals and grants, as stored. Pure. An unreadable record grants nothing.

use std::collections::{BTreeMap, BTreeSet};

use geminga_base::errors::Refusal;
use geminga_metadata::{Key, keys, keys::ParsedKey};
use geminga_proto::{
    access::{Action, Grant, Principal, Role, Scope, TokenHash},
    names::NamespaceName,
    reason::Reason,
    storage::v1::{AmqpPermissionsValue, GrantValue, PrincipalValue},
};
use prost::Message;

use crate::{AuthenticatedCaller, kafka_acl::KafkaRights};

use crate::amqp_permissions::RabbitmqRights;

pub const FORMAT: u32 = 1;
/// With one of these tags, a user has `view` on the namespaces in which it has RabbitMQ's permissions.
const VIEWING_TAGS: [&str; 4] = ["management", "policymaker", "monitoring", "administrator"];

#[derive(Debug, Default)]
pub struct AccessRights {
    pub principals: BTreeMap<Principal, PrincipalValue>,
    pub grants: BTreeSet<Grant>,
    /// Those of them that reserve groups or transactional ids.
    reservations: BTreeMap<NamespaceName, BTreeSet<Grant>>,
    pub kafka: KafkaRights,
    pub amqp_permissions: BTreeMap<(Principal, NamespaceName), AmqpPermissionsValue>,
    /// For each of them, the grant that [`VIEWING_TAGS`] would give. These are not stored.
    views: BTreeSet<Grant>,
    pub(crate) rabbitmq: RabbitmqRights,
    /// Users by the hashes of their tokens, and by the ids of their other credentials.
    pub users: BTreeMap<String, Principal>,
    /// Users by the login names that they were given.
    pub login_names: BTreeMap<String, Principal>,
    /// The counter of changes.
    pub version: u64,
}

/// A missing counter has the value 1.
pub(super) fn version_of(value: Option<&[u8]>) -> u64 {
    value.and_then(|value| value.try_into().ok()).map_or(1, u64::from_be_bytes)
}

fn credential_ids(user: &PrincipalValue) -> impl Iterator<Item = &String> {
    let others = user.credentials.iter().map(|credential| &credential.id);
    user.tokens.iter().map(|token| &token.hash).chain(others)
}

pub(crate) fn of_principal<'a>(
    grants: &'a BTreeSet<Grant>,
    name: &'a Principal,
) -> impl Iterator<Item = &'a Grant> {
    let first = Grant { principal: name.clone(), scope: Scope::Cluster, role: Role::ALL[0] };
    grants.range(first..).take_while(move |grant| grant.principal == *name)
}

impl AccessRights {
    pub(super) fn empty() -> Self {
        Self { version: version_of(None), ..Self::default() }
    }

    /// Applies a key's new value, or its deletion.
    pub(super) fn set(&mut self, key: &Key, value: Option<&[u8]>) {
        match keys::parse(key) {
            Some(ParsedKey::AccessVersion) => self.version = version_of(value),
            Some(ParsedKey::AmqpPermissions(name, namespace)) => {
                let key = (name, namespace);
                self.amqp_permissions.remove(&key);
                let value = value.and_then(|value| AmqpPermissionsValue::decode(value).ok());
                self.set_view(&key.0, &key.1, value.as_ref().is_some_and(|it| !it.topics_only));
                self.rabbitmq.set_permissions(&key, value.as_ref());
                self.amqp_permissions.extend(value.map(|value| (key, value)));
            }
            Some(ParsedKey::Grant(grant)) => {
                self.grants.remove(&grant);
                self.set_reservation(&grant, value.is_some());
                self.kafka.grants.remove(&grant);
                let value = value.and_then(|value| GrantValue::decode(value).ok());
                if let Some(value) = value.filter(|value| value.format == FORMAT) {
                    self.kafka.grants.extend(value.is_of_kafka_acl.then(|| grant.clone()));
                    self.grants.insert(grant);
                }
            }
            Some(ParsedKey::KafkaAcl(name, namespace, entry)) => {
                self.kafka.set((name, namespace, entry.as_str()), value);
            }
            Some(ParsedKey::Principal(name)) => {
                let before = self.principals.remove(&name).unwrap_or_default();
                for id in credential_ids(&before) {
                    self.users.remove(id);
                }
                self.login_names.remove(&before.login_name);
                self.rabbitmq.set_user(&name, "");
                let Some(value) = value else { return };
                let value =
                    PrincipalValue::decode(value).ok().filter(|value| value.format == FORMAT);
                let value = value.unwrap_or_else(|| PrincipalValue {
                    disabled: true,
                    ..PrincipalValue::default()
                });
                self.users.extend(credential_ids(&value).map(|id| (id.clone(), name.clone())));
                if !value.login_name.is_empty() {
                    self.login_names.insert(value.login_name.clone(), name.clone());
                }
                self.rabbitmq.set_user(&name, &value.rabbitmq_tenant);
                self.principals.insert(name, value);
            }
            _ => {}
        }
    }

    /// The user that has the static token with this hash, or the credential with this id.
    pub(super) fn user(&self, hash: TokenHash) -> Option<AuthenticatedCaller> {
        let name = self.users.get(hash.as_str())?;
        let (user, id) = (self.principals.get(name)?, hash.as_str());
        let (issued_at_ms, expires_at_ms) = match user.tokens.iter().find(|token| token.hash == id)
        {
            Some(token) => (token.created_at_ms, Some(token.expires_at_ms).filter(|at| *at > 0)),
            None => (user.credentials.iter().find(|other| other.id == id)?.created_at_ms, None),
        };
        Some(AuthenticatedCaller {
            token: Some(hash),
            issued_at_ms,
            expires_at_ms,
            ..AuthenticatedCaller::named(name.clone())
        })
    }

    /// Whether a record, a grant or an entry names this principal.
    fn knows(&self, name: &Principal) -> bool {
        self.principals.contains_key(name)
            || self.has_rights(name)
            || self.kafka.has_denials_of(name)
    }

    /// The user that logs in under this name, whether it exists or not. One whose own name needs escapes must be known.
    pub fn user_named(&self, login: &str) -> Result<Principal, Refusal> {
        if let Some(user) = self.login_names.get(login) {
            return Ok(user.clone());
        }
        let user = Principal::user(login)?;
        if user.is_escaped_user() && !self.knows(&user) {
            return Err(Refusal::new(Reason::InvalidName, "no user has this login name"));
        }
        Ok(user)
    }

    /// Another user that logs in under this one's own or given name, with that name. One that has only grants counts too, since a JWT
    /// can name it.
    pub fn login_rival(&self, name: &Principal, given: &str) -> Option<(Principal, String)> {
        name.user_name().into_iter().chain([given.to_owned()]).find_map(|login| {
            let other = self.user_named(&login).ok().filter(|other| other != name)?;
            self.knows(&other).then_some((other, login))
        })
    }

    /// Whether another user has one of these tokens or credentials.
    pub(super) fn shares_credential(&self, name: &Principal, user: &PrincipalValue) -> bool {
        credential_ids(user).any(|id| self.users.get(id).is_some_and(|other| other != name))
    }

    /// A tenant sets the tags of its own users, so those give nothing in another tenant.
    fn set_view(&mut self, name: &Principal, namespace: &NamespaceName, exists: bool) {
        let scope = Scope::Namespace(namespace.clone());
        let view = Grant { principal: name.clone(), scope, role: Role::View };
        self.views.remove(&view);
        if exists && name.tenant().is_none_or(|own| own == namespace.tenant().as_str()) {
            self.views.insert(view);
        }
    }

    /// A grant on `*` allows every name, and reserves none.
    fn set_reservation(&mut self, grant: &Grant, exists: bool) {
        let Scope::Matching(namespace, _, pattern) = &grant.scope else { return };
        if !grant.scope.is_reservable() || pattern.as_str() == "*" {
            return;
        }
        let all = self.reservations.entry(namespace.clone()).or_default();
        all.remove(grant);
        all.extend(exists.then(|| grant.clone()));
        if all.is_empty() {
            self.reservations.remove(namespace);
        }
    }

    pub(super) fn has_reservations(&self, namespace: &NamespaceName) -> bool {
        self.reservations.contains_key(namespace)
    }

    /// Whether any principal's grant reserves this group or transactional id.
    pub(super) fn reserves(&self, scope: &Scope) -> bool {
        let all = scope.namespace().and_then(|namespace| self.reservations.get(namespace));
        all.is_some_and(|all| all.iter().any(|grant| grant.scope.contains(scope)))
    }

    pub(super) fn is_disabled(&self, name: &Principal) -> bool {
        self.principals.get(name).is_some_and(|stored| stored.disabled)
    }

    pub fn grants_of<'a>(&'a self, name: &'a Principal) -> impl Iterator<Item = &'a Grant> {
        of_principal(&self.grants, name)
    }

    /// As [`Self::grants_of`], with those that a tag gives.
    pub fn effective_grants_of<'a>(
        &'a self,
        name: &'a Principal,
    ) -> impl Iterator<Item = &'a Grant> {
        let has_tag = self
            .principals
            .get(name)
            .is_some_and(|user| user.tags.iter().any(|tag| VIEWING_TAGS.contains(&tag.as_str())));
        let views = has_tag.then(|| of_principal(&self.views, name)).into_iter().flatten();
        self.grants_of(name).chain(views.filter(move |view| !self.grants.contains(*view)))
    }

    /// The grants of a caller and of its groups.
    pub(super) fn granted_to<'a>(
        &'a self,
        caller: &'a AuthenticatedCaller,
    ) -> impl Iterator<Item = &'a Grant> {
        caller
            .names()
            .filter(|name| !self.is_disabled(name))
            .flat_map(|name| self.effective_grants_of(name))
            .chain(self.given_by_rabbitmq(caller))
    }

    /// The grants whose roles apply to a caller's request.
    pub(super) fn held_by<'a>(
        &'a self,
        caller: &'a AuthenticatedCaller,
    ) -> impl Iterator<Item = &'a Grant> {
        let granted = self.granted_to(caller).filter(|grant| self.counts_as_role(caller, grant));
        self.lent_to(caller).into_iter().chain(granted)
    }

    pub(super) fn allowing(
        &self,
        caller: &AuthenticatedCaller,
        action: Action,
        scope: &Scope,
    ) -> Option<Grant> {
        self.held_by(caller).find(|grant| grant.allows(action, scope)).cloned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_bytes_of_permissions_and_of_a_grant_on_groups_keep_their_meaning() {
        let (mut rights, source) = (AccessRights::empty(), b"\x08\x01\x12\x01c\x1a\x01w\x22\x01r");
        rights.set(&Key("access/permissions/user%3aann/a%2fb".into()), Some(source));
        let read = rights.amqp_permissions.values().next().expect("readable");
        assert_eq!([&read.configure, &read.write, &read.read], ["c", "w", "r"]);
        let key = Key("access/grants/user%3aann/consume/a%2fb%2fgroup%2fg%2a".into());
        rights.set(&key, Some(&[0x08, 1]));
        assert!(rights.reserves(&Scope::parse("a/b/group/g1").unwrap()));
    }

    #[test]
    fn the_bytes_of_format_1_let_a_user_in_and_those_of_a_later_one_do_not() {
        let (hash, topic) = (TokenHash::of("gmt_sample"), Scope::parse("a/b/topic").unwrap());
        for (of_principal, of_grant) in [(1, 1), (2, 1), (1, 2)] {
            let mut rights = AccessRights::empty();
            let user =
                [&[0x08, of_principal, 0x22, 68, 0x0a, 64], hash.as_str().as_bytes(), &[0x10, 7]]
                    .concat();
            rights.set(&Key("access/principals/user%3aann".into()), Some(&user));
            rights.set(
                &Key("access/grants/user%3aann/publish/a%2fb%2ft%2a".into()),
                Some(&[0x08, of_grant]),
            );
            let allowing = rights
                .user(hash.clone())
                .and_then(|ann| rights.allowing(&ann, Action::Publish, &topic));
            assert_eq!(allowing.is_some(), of_principal == of_grant);
        }
    }
}
