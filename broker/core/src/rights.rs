//! Changes principals and grants. Each change is decided against one version of the rights, and commits only if the store still has
//! that version (MD1).

use geminga_metadata::{NextId, Op, Txn, keys, next_id};
use geminga_proto::{
    access::{Grant, Principal, Role, Scope},
    names::TenantName,
    reason::Reason,
    storage::v1::{GrantValue, PrincipalValue},
};
use prost::Message;

use crate::{
    auth::{BROKER_SIGNATURES_SINCE, FORMAT, Pass, Rights},
    context::Context,
    errors::Refusal,
};

/// Every broker has all of them in memory.
const GRANTS_PER_TENANT_MAX: usize = 20_000;
const USERS_PER_TENANT_MAX: usize = 1_000;
const TOKENS_MAX: usize = 32;
const DELETES_AT_ONCE: usize = 100;
/// The feature level from which every node knows `user:TENANT/NAME`.
const TENANT_USERS_SINCE: u32 = 10;

/// Waits until this broker knows all changes so far, and returns the counter for the next one.
pub(crate) async fn current(context: &Context) -> Result<NextId, Refusal> {
    let next = next_id(context.catalog.store(), &keys::access_version(), 0).await?;
    context.authorizer.caught_up(next.id).await;
    Ok(next)
}

/// Commits the writes that `plan` returns until it returns none, or the call's deadline passes. True if anything was written.
///
/// A change that can give rights names its caller in `by`, and the caller must be authorized at the exact version that the change
/// commits on. Otherwise an admin whose grant is being removed could restore it with a call that was already waiting.
async fn change(
    context: &Context,
    by: Option<&Pass>,
    plan: impl Fn(&Rights) -> Result<Vec<Op>, Refusal>,
) -> Result<bool, Refusal> {
    let words = "grants and tokens cannot be stored until every node is upgraded";
    context.feature_level.check(BROKER_SIGNATURES_SINCE, words, context.catalog.store()).await?;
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

async fn check_level(context: &Context, name: &Principal) -> Result<(), Refusal> {
    if name.tenant().is_none() {
        return Ok(());
    }
    let words = "a tenant cannot have users of its own until every node is upgraded";
    context.feature_level.check(TENANT_USERS_SINCE, words, context.catalog.store()).await
}

/// A grant or a lockout with a misspelt issuer must not appear to succeed.
pub(crate) fn check_issuer(context: &Context, name: &Principal) -> Result<(), Refusal> {
    context.config.auth.unknown_issuer(name).map_or(Ok(()), |why| Err(Refusal::request(why)))
}

pub(crate) async fn add_grant(
    context: &Context,
    by: &Pass,
    grant: &Grant,
) -> Result<bool, Refusal> {
    if grant.role == Role::Publish && matches!(grant.scope, Scope::Subscription(..)) {
        return Err(Refusal::request(
            "a publish grant cannot apply to a subscription: name its topic",
        ));
    }
    check_level(context, &grant.principal).await?;
    let plan = |rights: &Rights| {
        if rights.grants.contains(grant) {
            return Ok(Vec::new());
        }
        check_issuer(context, &grant.principal)?;
        if rights.grants.iter().filter(|other| other.scope.tenant() == grant.scope.tenant()).count()
            >= GRANTS_PER_TENANT_MAX
        {
            return Err(Refusal::request(format!(
                "a tenant may have at most {GRANTS_PER_TENANT_MAX} grants: use groups and prefixes"
            )));
        }
        Ok(vec![Op::put(keys::grant(grant), GrantValue { format: FORMAT }.encode_to_vec())])
    };
    change(context, Some(by), plan).await
}

pub(crate) async fn remove_grant(context: &Context, grant: &Grant) -> Result<bool, Refusal> {
    change(context, None, |rights| {
        Ok(rights.grants.get(grant).map(keys::grant).map(Op::Delete).into_iter().collect())
    })
    .await
}

/// The principal's record is deleted last, and is kept if it blocks credentials from an issuer or a CA.
pub(crate) async fn delete_principal(context: &Context, name: &Principal) -> Result<bool, Refusal> {
    let plan = |rights: &Rights| {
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
            .chain(record)
            .map(Op::Delete)
            .take(DELETES_AT_ONCE)
            .collect())
    };
    change(context, None, plan).await
}

/// Removes the grants within a tenant, and its users.
pub(crate) async fn clear_tenant(context: &Context, tenant: &TenantName) -> Result<(), Refusal> {
    let plan = |rights: &Rights| -> Vec<Op> {
        let grants = rights.grants.iter().filter(|grant| grant.scope.tenant() == Some(tenant));
        let users = rights.principals.keys().filter(|name| name.tenant() == Some(tenant.as_str()));
        let keys = grants.map(keys::grant).chain(users.map(keys::principal));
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
pub(crate) async fn edit_principal(
    context: &Context,
    by: &Pass,
    name: &Principal,
    creates: bool,
    edit: impl Fn(&mut PrincipalValue),
) -> Result<bool, Refusal> {
    check_level(context, name).await?;
    let plan = |rights: &Rights| {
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
        Ok(vec![Op::put(keys::principal(name), value.encode_to_vec())])
    };
    change(context, Some(by), plan).await
}
