//! Programs written for the `access` module of 0.3.0 keep compiling.

use std::{borrow::Cow, sync::LazyLock};

use geminga_client::{
    Admin, Error, Reason,
    access::{Action, Grant, MISSING_GRANT, Role, Scope},
    permissions,
};

async fn _admin_accepts_them(admin: &Admin, grant: &&Grant) -> Result<bool, Error> {
    admin.add_grant(grant).await?;
    admin.grants(None, &Scope::Cluster).await?;
    admin.can(None, &[], Action::List, &grant.scope).await?;
    admin.remove_grant(*grant).await
}

static GRANT: LazyLock<Grant> =
    LazyLock::new(|| Grant::parse("user:a/x", "view", "a/b").expect("a grant"));

async fn _admin_accepts_any_pointer(
    admin: &Admin,
    scope: tokio::sync::MutexGuard<'_, Scope>,
) -> Result<bool, Error> {
    admin.add_grant(&GRANT).await?;
    admin.grants(None, &scope).await?;
    admin.can(None, &[], Action::List, &scope).await?;
    admin.remove_grant(&GRANT).await
}

#[test]
fn a_principal_takes_the_scopes_of_both_modules() {
    for (text, can) in [("a/b", true), ("b/a", false), ("/", false)] {
        let scope = Scope::parse(text).expect("a scope");
        let full = permissions::Scope::parse(text).expect("a scope");
        assert_eq!(GRANT.principal.can_have_rights_on(&scope), can, "{text}");
        assert_eq!(GRANT.principal.can_have_rights_on(&Cow::Borrowed(&scope)), can, "{text}");
        assert_eq!(GRANT.principal.can_have_rights_on(&full), can, "{text}");
    }
}

fn denied(grant: &str) -> Error {
    Error::refused(Reason::PermissionDenied, format!("{MISSING_GRANT}{grant}"))
}

#[test]
fn full_matches_cover_every_role_and_scope() {
    for role in Role::ALL {
        let word = match role {
            Role::View => "view",
            Role::Publish => "publish",
            Role::Consume => "consume",
            Role::Manage => "manage",
            Role::Admin => "admin",
        };
        for scope in ["/", "a", "a/b", "a/b/t*", "a/b/t", "a/b/t:s"] {
            let text = format!("user:x {word} {scope}");
            let grant: Grant = denied(&text).missing_grant().expect("a grant");
            let matched = match &grant.scope {
                Scope::Cluster => "/".to_owned(),
                Scope::Tenant(name) => name.to_string(),
                Scope::Namespace(name) => name.to_string(),
                Scope::Prefix(namespace, prefix) => format!("{namespace}/{prefix}*"),
                Scope::Topic(name) => name.to_string(),
                Scope::Subscription(topic, name) => format!("{topic}:{name}"),
            };
            assert_eq!((grant.role, matched.as_str(), grant.to_string()), (*role, scope, text));
            let least = Grant::least(&grant.principal, Action::Create, &grant.scope);
            assert_eq!(least.expect("a grant").role, Role::Manage);
        }
    }
}

#[test]
fn a_newer_role_or_scope_is_refused_with_the_module_that_has_it() {
    for (role, scope) in [("declare", "a/b"), ("consume", "a/b/group/g")] {
        let error = Grant::parse("user:x", role, scope).expect_err("not in this module");
        assert!(error.to_string().contains("geminga_client::permissions"), "{error}");
        let full = permissions::Grant::parse("user:x", role, scope).expect("a grant");
        let error = denied(&full.to_string());
        assert_eq!((error.missing_grant(), error.missing_permission()), (None, Some(full)));
    }
}
