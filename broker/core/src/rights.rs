//! Changes principals and grants. Each change is decided against one version of the rights, and commits only if the store still has
//! that version (MD1).

use std::collections::BTreeSet;

use geminga_auth::{
    AccessRights, AuthContext, FORMAT,
    copies::{AccessImport, AccessImportPlan},
    kafka_acl::KafkaEntry,
};
use geminga_base::errors::Refusal;
use geminga_catalog::CatalogRecord;
use geminga_metadata::{Compare, Key, NextId, Op, Txn, keys, next_id};
use geminga_proto::{
    Feature,
    access::{Grant, Principal, ResourceKind, Role, Scope},
    names::{NamespaceName, TenantName},
    reason::Reason,
    storage::v1::{
        AmqpPermissionsValue, GrantValue, KafkaAclValue, NamespaceValue, PrincipalValue,
    },
};
use prost::Message;

use crate::context::BrokerContext;

/// Every broker has all of them in memory.
const GRANTS_PER_TENANT_MAX: usize = 20_000;
const PERMISSION_BYTES_PER_TENANT_MAX: usize = 8 << 20;
const USERS_PER_TENANT_MAX: usize = 1_000;
const TOKENS_MAX: usize = 32;
const DELETES_AT_ONCE: usize = 100;
/// Each may have 16 KiB.
const COPIES_AT_ONCE: usize = 64;

/// Waits until this broker knows all changes so far, and returns the counter for the next one.
pub async fn current(context: &BrokerContext) -> Result<NextId, Refusal> {
    let next = next_id(context.catalog.store(), &keys::access_version(), 0).await?;
    context.authorizer.caught_up(next.id).await;
    Ok(next)
}

/// Commits the writes that `plan` returns until it returns none, or the call's deadline passes. True if anything was written.
///
/// A change that can give rights names its caller in `by`, and the caller must be authorized at the exact version that the change
/// commits on. Otherwise an admin whose grant is being removed could restore it with a call that was already waiting.
async fn change(
    context: &BrokerContext,
    by: Option<&AuthContext>,
    plan: impl Fn(&AccessRights) -> Result<Vec<Op>, Refusal>,
) -> Result<bool, Refusal> {
    let message = "grants and tokens cannot be stored until every node is upgraded";
    context
        .feature_level
        .check(Feature::BrokerSignatures.level(), message, context.catalog.store())
        .await?;
    let (_turn, mut has_changed) = (context.changing_rights.lock().await, false);
    loop {
        let next = current(context).await?;
        let changes = plan(&context.authorizer.rights())?;
        if changes.is_empty() {
            return Ok(has_changed);
        }
        by.map_or(Ok(()), |pass| context.authorizer.still_admits(pass))?;
        has_changed = true;
        let is_all = changes.len() < DELETES_AT_ONCE;
        if context.catalog.commit(&next.txn.and(Txn { compares: Vec::new(), changes })).await?
            && is_all
        {
            context.authorizer.caught_up(next.id + 1).await;
            return Ok(true);
        }
    }
}

pub async fn check_level(context: &BrokerContext, name: &Principal) -> Result<(), Refusal> {
    if name.is_escaped_user() {
        let message = "a user cannot have this name until every node is upgraded";
        let level = Feature::KafkaAuthorizer.level();
        context.feature_level.check(level, message, context.catalog.store()).await?;
    }
    if name.tenant().is_none() {
        return Ok(());
    }
    let message = "a tenant cannot have users of its own until every node is upgraded";
    context
        .feature_level
        .check(Feature::TenantUsers.level(), message, context.catalog.store())
        .await
}

/// A grant or a lockout with a misspelt issuer must not appear to succeed.
pub fn check_issuer(context: &BrokerContext, name: &Principal) -> Result<(), Refusal> {
    context.config.auth.unknown_issuer(name).map_or(Ok(()), |why| Err(Refusal::request(why)))
}

pub async fn add_grant(
    context: &BrokerContext,
    by: &AuthContext,
    grant: &Grant,
) -> Result<bool, Refusal> {
    add_marked_grant(context, by, grant, false).await
}

/// A grant that is added both natively and by a Kafka ACL entry is a native one, so that neither call takes a right away.
pub async fn add_marked_grant(
    context: &BrokerContext,
    by: &AuthContext,
    grant: &Grant,
    is_of_kafka_acl: bool,
) -> Result<bool, Refusal> {
    check_role(grant)?;
    check_level(context, &grant.principal).await?;
    let since = match grant.role {
        Role::Mirror => Some(Feature::Mirrors),
        Role::Operate => Some(Feature::OperateRole),
        Role::AutoCreate | Role::Unsubscribe => Some(Feature::PulsarSettings),
        _ => None,
    };
    if let Some(feature) = since {
        let message =
            format!("the role {} cannot be stored until every node is upgraded", grant.role);
        context.feature_level.check(feature.level(), &message, context.catalog.store()).await?;
    }
    if grant.role == Role::Declare || matches!(grant.scope, Scope::Matching(..)) {
        check_pattern_level(context).await?;
    }
    let plan = |rights: &AccessRights| {
        let exists = rights.grants.contains(grant);
        if exists && (is_of_kafka_acl || !rights.kafka.grants.contains(grant)) {
            return Ok(Vec::new());
        }
        check_not_copied(context, grant)?;
        check_issuer(context, &grant.principal)?;
        check_count(rights, grant.scope.tenant(), usize::from(!exists))?;
        let value = GrantValue { format: FORMAT, is_of_kafka_acl };
        Ok(vec![Op::put(keys::grant(grant), value.encode_to_vec())])
    };
    change(context, Some(by), plan).await
}

/// Adds a Kafka ACL entry that is no grant, or removes it if there is no value. An entry that exists keeps its value.
pub async fn set_kafka_entry(
    context: &BrokerContext,
    by: &AuthContext,
    entry: &KafkaEntry,
    value: Option<&KafkaAclValue>,
) -> Result<bool, Refusal> {
    let plan = |rights: &AccessRights| {
        if rights.kafka.get(entry).is_some() == value.is_some() {
            return Ok(Vec::new());
        }
        context.catalog.pairings().check_writable(&entry.namespace)?;
        let Some(value) = value else { return Ok(vec![Op::Delete(entry.key())]) };
        check_issuer(context, &entry.principal)?;
        check_count(rights, Some(entry.namespace.tenant()), 1)?;
        Ok(vec![Op::put(entry.key(), value.encode_to_vec())])
    };
    let gives_rights = value.is_some() != entry.is_denial;
    change(context, gives_rights.then_some(by), plan).await
}

/// On standby, the next copy would undo the change.
fn check_not_copied(context: &BrokerContext, grant: &Grant) -> Result<(), Refusal> {
    let namespace = grant.scope.namespace().filter(|_| grant.role != Role::Mirror);
    namespace.map_or(Ok(()), |name| context.catalog.pairings().check_writable(name))
}

fn check_role(grant: &Grant) -> Result<(), Refusal> {
    Err(Refusal::request(match (&grant.scope, grant.role) {
        (Scope::Cluster | Scope::Tenant(_) | Scope::Namespace(_), _) => return Ok(()),
        (_, Role::Mirror) => "a mirror copies whole namespaces: name a namespace or a tenant",
        (Scope::Subscription(..), Role::Publish) => {
            "a publish grant cannot apply to a subscription: name its topic"
        }
        (Scope::Matching(_, ResourceKind::Group, _), Role::Consume)
        | (Scope::Matching(_, ResourceKind::Transaction, _), Role::Publish)
        | (_, Role::Manage) => return Ok(()),
        (scope, _) if scope.is_reservable() => {
            "grant consume on a group, and publish on a transactional id"
        }
        _ => return Ok(()),
    }))
}

async fn check_pattern_level(context: &BrokerContext) -> Result<(), Refusal> {
    let message = "the role declare, scopes with patterns and RabbitMQ's permissions cannot be stored until every node is upgraded";
    context
        .feature_level
        .check(Feature::PatternGrants.level(), message, context.catalog.store())
        .await
}

fn check_count(
    rights: &AccessRights,
    tenant: Option<&TenantName>,
    added: usize,
) -> Result<(), Refusal> {
    let count = rights.grants.iter().filter(|other| other.scope.tenant() == tenant).count();
    let entries = rights.kafka.all_entries().filter(|it| Some(it.namespace.tenant()) == tenant);
    if count + entries.count() + added > GRANTS_PER_TENANT_MAX {
        return Err(Refusal::request(format!(
            "a tenant may have at most {GRANTS_PER_TENANT_MAX} grants and ACLs: use groups and prefixes"
        )));
    }
    Ok(())
}

fn put_grant(grant: &Grant) -> Op {
    Op::put(
        keys::grant(grant),
        GrantValue { format: FORMAT, is_of_kafka_acl: false }.encode_to_vec(),
    )
}

/// Replaces a principal's grants on the AMQP names of a namespace, and their source. If that takes several commits, grants are
/// removed first and the source is written last, so that an interrupted change allows less and reads as not made. Nothing
/// changes unless the stored source `is_expected`.
pub async fn set_amqp_permissions(
    context: &BrokerContext,
    by: &AuthContext,
    key: &(Principal, NamespaceName),
    source: Option<&AmqpPermissionsValue>,
    grants: &BTreeSet<Grant>,
    is_expected: &(dyn Fn(Option<&AmqpPermissionsValue>) -> bool + Sync),
) -> Result<bool, Refusal> {
    let (name, namespace) = key;
    context.catalog.pairings().check_writable(namespace)?;
    if source.is_some() {
        check_pattern_level(context).await?;
        check_issuer(context, name)?;
    }
    let plan = |rights: &AccessRights| {
        if !is_expected(rights.amqp_permissions.get(key)) {
            return Ok(Vec::new());
        }
        let old = rights.grants_of(name).filter(|grant| {
            grant.scope.is_amqp()
                && grant.scope.namespace() == Some(namespace)
                && !grants.contains(*grant)
        });
        let mut changes = Vec::from_iter(old.map(keys::grant).map(Op::Delete));
        let added = Vec::from_iter(grants.difference(&rights.grants).map(put_grant));
        check_count(rights, Some(namespace.tenant()), added.len().saturating_sub(changes.len()))?;
        changes.extend(added);
        match source {
            _ if rights.amqp_permissions.get(key) == source => {}
            None => changes.push(Op::Delete(keys::amqp_permissions(name, namespace))),
            Some(source) => {
                check_permission_bytes(rights, key)?;
                changes
                    .push(Op::put(keys::amqp_permissions(name, namespace), source.encode_to_vec()));
            }
        }
        changes.truncate(DELETES_AT_ONCE);
        Ok(changes)
    };
    change(context, Some(by), plan).await
}

fn check_permission_bytes(
    rights: &AccessRights,
    key: &(Principal, NamespaceName),
) -> Result<(), Refusal> {
    const OVERHEAD_BYTES: usize = 512;
    let others = rights
        .amqp_permissions
        .iter()
        .filter(|(other, _)| other.1.tenant() == key.1.tenant() && *other != key);
    let bytes: usize = others.map(|(_, value)| value.encoded_len() + OVERHEAD_BYTES).sum();
    if bytes > PERMISSION_BYTES_PER_TENANT_MAX {
        return Err(Refusal::request(
            "a tenant may have at most 8 MiB of RabbitMQ's permissions: delete some, or use grants",
        ));
    }
    Ok(())
}

fn permission_keys(
    rights: &AccessRights,
    is_wanted: &dyn Fn(&Principal, &NamespaceName) -> bool,
) -> Vec<Key> {
    let wanted = rights.amqp_permissions.keys().filter(|(name, of)| is_wanted(name, of));
    wanted.map(|(name, of)| keys::amqp_permissions(name, of)).collect()
}

/// The grants on the same scope that end with this one, because Pulsar's permissions give them along with it.
fn companions(rights: &AccessRights, grant: &Grant) -> Vec<Grant> {
    let with = |role: Role| Grant { role, ..grant.clone() };
    let has = |role: Role| rights.grants.contains(&with(role));
    let roles: &[Role] = match grant.role {
        Role::Consume if has(Role::Publish) => &[Role::Unsubscribe],
        Role::Consume => &[Role::Unsubscribe, Role::AutoCreate],
        Role::Publish if !has(Role::Consume) => &[Role::AutoCreate],
        _ => &[],
    };
    roles.iter().copied().filter(|role| has(*role)).map(with).collect()
}

pub async fn remove_grant(context: &BrokerContext, grant: &Grant) -> Result<bool, Refusal> {
    change(context, None, |rights| {
        if !rights.grants.contains(grant) {
            return Ok(Vec::new());
        }
        check_not_copied(context, grant)?;
        let mut changes = vec![Op::Delete(keys::grant(grant))];
        changes.extend(companions(rights, grant).iter().map(keys::grant).map(Op::Delete));
        if let Some((namespace, value)) =
            grant.scope.namespace().zip(rights.permissions_without(grant))
        {
            changes.push(Op::put(
                keys::amqp_permissions(&grant.principal, namespace),
                value.encode_to_vec(),
            ));
        }
        Ok(changes)
    })
    .await
}

/// The principal's record is deleted last, and is kept if it blocks credentials from an issuer or a CA. Its DENY entries stay, as on
/// Kafka, since the name may still have the rights of a group or of `User:*`.
pub async fn delete_principal(context: &BrokerContext, name: &Principal) -> Result<bool, Refusal> {
    let plan = |rights: &AccessRights| {
        let bars = |stored: &&PrincipalValue| {
            !name.is_user() && (stored.disabled || stored.tokens_after_ms > 0)
        };
        let record = rights
            .principals
            .get(name)
            .filter(|stored| !bars(stored))
            .map(|_| keys::principal(name));
        Ok(rights
            .grants_of(name)
            .map(keys::grant)
            .chain(permission_keys(rights, &|of, _| of == name))
            .chain(rights.kafka.entries_of(name).map(KafkaEntry::key))
            .chain(record)
            .map(Op::Delete)
            .take(DELETES_AT_ONCE)
            .collect())
    };
    change(context, None, plan).await
}

/// Removes the grants within a tenant, and its users.
pub async fn clear_tenant(context: &BrokerContext, tenant: &TenantName) -> Result<(), Refusal> {
    let plan = |rights: &AccessRights| -> Vec<Op> {
        let grants = rights.grants.iter().filter(|grant| grant.scope.tenant() == Some(tenant));
        let users = rights.principals.keys().filter(|name| name.tenant() == Some(tenant.as_str()));
        let entries = rights.kafka.all_entries().filter(|it| it.namespace.tenant() == tenant);
        let keys = grants
            .map(keys::grant)
            .chain(entries.map(KafkaEntry::key))
            .chain(permission_keys(rights, &|_, of| of.tenant() == tenant))
            .chain(users.map(keys::principal));
        keys.map(Op::Delete).take(DELETES_AT_ONCE).collect()
    };
    // A cluster whose feature level allows no grants yet has none, and must still be able to delete tenants.
    current(context).await?;
    if plan(&context.authorizer.rights()).is_empty() {
        return Ok(());
    }
    change(context, None, |rights| Ok(plan(rights))).await.map(drop)
}

/// `edit` may be applied to its own result. A missing record is created only with `creates`.
pub async fn edit_principal(
    context: &BrokerContext,
    by: &AuthContext,
    name: &Principal,
    creates: bool,
    edit: impl Fn(&mut PrincipalValue),
) -> Result<bool, Refusal> {
    check_level(context, name).await?;
    let plan = |rights: &AccessRights| {
        let before = rights.principals.get(name);
        let mut value = PrincipalValue { format: FORMAT, ..before.cloned().unwrap_or_default() };
        edit(&mut value);
        if before.map_or(!creates, |before| *before == value) {
            return Ok(Vec::new());
        }
        if before.is_none()
            && let Some(tenant) = name.tenant()
            && rights.principals.keys().filter(|other| other.tenant() == Some(tenant)).count()
                >= USERS_PER_TENANT_MAX
        {
            return Err(Refusal::request(format!(
                "a tenant may have at most {USERS_PER_TENANT_MAX} users: remove one with geminga principal rm"
            )));
        }
        if !value.tokens.is_empty() && !name.is_user() {
            return Err(Refusal::request("only user:NAME has static tokens"));
        }
        if value.tokens.len() > TOKENS_MAX {
            return Err(Refusal::request(format!(
                "a user may have at most {TOKENS_MAX} tokens: revoke one"
            )));
        }
        if let Some(other) = value
            .tokens
            .iter()
            .filter_map(|token| rights.users.get(&token.hash))
            .find(|user| *user != name)
        {
            return Err(Refusal::new(Reason::AlreadyExists, format!("{other} has the same token")));
        }
        if let Some((other, login)) = rights.login_rival(name, &value.login_name) {
            let why = format!(
                "{other} already logs in as {login}: choose another name, or change that user"
            );
            return Err(Refusal::new(Reason::AlreadyExists, why));
        }
        if !context.catalog.pairings().is_empty() {
            value.changed_at_ms =
                context.catalog.now_ms().max(value.changed_at_ms.saturating_add(1));
        }
        Ok(vec![Op::put(keys::principal(name), value.encode_to_vec())])
    };
    change(context, Some(by), plan).await
}

/// Copies a source's users and grants. Nothing commits once a namespace is writable (SB11). Returns the problems.
pub async fn import(
    context: &BrokerContext,
    import: &AccessImport<'_>,
) -> Result<Vec<(String, String)>, Refusal> {
    let catalog = &context.catalog;
    loop {
        let _turn = context.changing_rights.lock().await;
        let next = current(context).await?;
        let AccessImportPlan { mut changes, problems } = import.plan(&context.authorizer.rights());
        if changes.is_empty() {
            return Ok(problems);
        }
        changes.truncate(COPIES_AT_ONCE);
        let mut compares = Vec::new();
        for key in import.namespaces.iter().map(keys::namespace) {
            let (_, found) = catalog.read(catalog.store().get(&key)).await?;
            let Some(found) = found else { return Ok(problems) };
            if !NamespaceValue::decode_value(&found)?.pairing.unwrap_or_default().is_standby {
                return Ok(problems);
            }
            compares.push(Compare::ModRevision(key, found.mod_revision));
        }
        let count = changes.len();
        if catalog.commit(&next.txn.and(Txn { compares, changes })).await? {
            tracing::info!(changes = count, "copied users and grants from the other cluster");
        }
    }
}

/// Stores a user with the role admin on the cluster, unless a principal or a grant has ever been stored.
pub async fn add_first_admin(
    context: &BrokerContext,
    name: &Principal,
    user: &PrincipalValue,
) -> Result<bool, Refusal> {
    let grant = Grant::parse(name.as_str(), "admin", "/")?;
    let plan = |rights: &AccessRights| {
        if rights.version > 1 {
            return Ok(Vec::new());
        }
        Ok(vec![Op::put(keys::principal(name), user.encode_to_vec()), put_grant(&grant)])
    };
    change(context, None, plan).await
}
