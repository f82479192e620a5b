//! Applies access rules through the admin API.

use geminga_client::{Admin, Error, Reason, Refused};
use geminga_proto::{
    access::{Action, Principal, Scope},
    admin::v1 as pb,
};
use geminga_runtime::boxed;

use crate::access_rule::Rule;

pub(super) async fn has(admin: &Admin, rule: &Rule) -> Result<bool, Error> {
    Ok(match rule {
        Rule::Grant(grant) => {
            admin.grants(Some(&grant.principal), &grant.scope).await?.contains(&grant.into())
        }
        Rule::Token(user, hash) => {
            stored(admin, user).await?.tokens.iter().any(|token| token.hash == hash.as_str())
        }
        Rule::LoginName(user, name) => stored(admin, user).await?.login_name == *name,
        Rule::Home(user, name) => stored(admin, user).await?.home_namespace == *name,
        Rule::Disabled(principal) => stored(admin, principal).await?.disabled,
    })
}

pub(super) async fn set(admin: &Admin, rule: &Rule, present: bool) -> Result<(), Error> {
    let update = |name: &Principal, disabled, add_token_hashes| {
        admin.update_principal(pb::UpdatePrincipalRequest {
            name: name.to_string(),
            disabled,
            add_token_hashes,
            ..Default::default()
        })
    };
    if present {
        let scope = match rule {
            Rule::Grant(grant) if !grant.principal.is_anonymous() => grant.scope.clone(),
            Rule::Home(user, _) => scope_of(user)?,
            _ => Scope::Cluster,
        };
        check_right(admin, &scope).await?;
    }
    match (rule, present) {
        (Rule::Grant(grant), true) => admin.add_grant(grant).await,
        (Rule::Grant(grant), false) => admin.remove_grant(grant).await.map(drop),
        (Rule::Token(user, hash), true) => {
            update(user, None, vec![hash.as_str().to_owned()]).await.map(drop)
        }
        (Rule::Token(user, hash), false) => admin.revoke_token(user, hash).await.map(drop),
        (Rule::LoginName(user, name) | Rule::Home(user, name), _) => {
            let mut request = pb::SetUserRequest { name: user.to_string(), ..Default::default() };
            let record = stored(admin, user).await?;
            let (field, has) = match rule {
                Rule::Home(..) => (&mut request.home_namespace, record.home_namespace),
                _ => (&mut request.login_name, record.login_name),
            };
            *field = Some(if present { name.clone() } else { String::new() });
            // The call would create a deleted user again.
            if present || !has.is_empty() {
                set_user(admin, request).await?;
            }
            Ok(())
        }
        (Rule::Disabled(principal), _) => {
            update(principal, Some(present), Vec::new()).await.map(drop)
        }
    }
}

#[boxed]
pub(super) async fn set_user(
    admin: &Admin,
    request: pb::SetUserRequest,
) -> Result<pb::Principal, Error> {
    if !request.credentials.is_empty() {
        check_right(admin, &scope_of(&Principal::parse(&request.name)?)?).await?;
    }
    Ok(admin.set_user(request).await?.user.unwrap_or_default())
}

/// The scope whose admins manage this user.
fn scope_of(user: &Principal) -> Result<Scope, Error> {
    Ok(Scope::parse(user.tenant().unwrap_or("/"))?)
}

/// A server in `observe` mode would let anyone's object add a grant, which would take effect once the mode is `on`.
async fn check_right(admin: &Admin, scope: &Scope) -> Result<(), Error> {
    let answer = admin.can(None, &[], Action::Grant, scope).await?;
    if answer.allowed {
        return Ok(());
    }
    Err(Error::Refused(Box::new(Refused {
        reason: Reason::PermissionDenied,
        message: answer.why,
        retry_after: None,
        owner: None,
    })))
}

#[boxed]
pub(super) async fn stored(admin: &Admin, name: &Principal) -> Result<pb::Principal, Error> {
    Ok(admin.principals(Some(name)).await?.pop().unwrap_or_default())
}
