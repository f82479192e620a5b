//! Applies access rules through the admin API.

use geminga_client::{Admin, Error, Reason, Refused};
use geminga_proto::{
    access::{Action, Principal, Scope},
    admin::v1 as pb,
};

use crate::access_rule::Rule;

pub(super) async fn has(admin: &Admin, rule: &Rule) -> Result<bool, Error> {
    Ok(match rule {
        Rule::Grant(grant) => {
            admin.grants(Some(&grant.principal), &grant.scope).await?.contains(&grant.into())
        }
        Rule::Token(user, hash) => {
            stored(admin, user).await?.tokens.iter().any(|token| token.hash == hash.as_str())
        }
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
        check_right(admin, rule).await?;
    }
    match (rule, present) {
        (Rule::Grant(grant), true) => admin.add_grant(grant).await,
        (Rule::Grant(grant), false) => admin.remove_grant(grant).await.map(drop),
        (Rule::Token(user, hash), true) => {
            update(user, None, vec![hash.as_str().to_owned()]).await.map(drop)
        }
        (Rule::Token(user, hash), false) => admin.revoke_token(user, hash).await.map(drop),
        (Rule::Disabled(principal), _) => {
            update(principal, Some(present), Vec::new()).await.map(drop)
        }
    }
}

/// A server in `observe` mode would let anyone's object add a grant, which would take effect once the mode is `on`.
async fn check_right(admin: &Admin, rule: &Rule) -> Result<(), Error> {
    let scope = match rule {
        Rule::Grant(grant) if !grant.principal.is_anonymous() => &grant.scope,
        _ => &Scope::Cluster,
    };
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

async fn stored(admin: &Admin, name: &Principal) -> Result<pb::Principal, Error> {
    Ok(admin.principals(Some(name)).await?.pop().unwrap_or_default())
}
