//! Tenants and namespaces.

use geminga_core::{Refusal, config::Mode};
use geminga_proto::{
    access::{Action, Scope},
    admin::v1::{
        CreateNamespaceRequest, CreateTenantRequest, DeleteNamespaceRequest, DeleteTenantRequest,
        DescribeNamespaceRequest, DescribeTenantRequest, ListNamespacesRequest, ListTenantsRequest,
    },
    names::{NamespaceName, TenantName},
};
use serde_json::{Value, json};

use super::{
    Answer, Asked, CLUSTER, done, exists, found, left_out,
    policies::{self, Level},
    topics,
};
use crate::answer::Refused;

pub(super) async fn tenants(asked: &Asked<'_>, path: &[&str]) -> Answer {
    let (session, name) = (asked.session, path.first().copied().unwrap_or_default().to_owned());
    match (asked.method, path) {
        ("GET", []) => {
            let (mut names, mut request) = (Vec::new(), ListTenantsRequest::default());
            loop {
                let page = session.list_tenants(request.clone()).await?;
                names.extend(page.tenants.into_iter().map(|tenant| tenant.name));
                if page.next_page_token.is_empty() {
                    return found(names);
                }
                request.page_token = page.next_page_token;
            }
        }
        ("GET", [_]) => {
            session.describe_tenant(DescribeTenantRequest { name }).await?;
            found(json!({"adminRoles": [], "allowedClusters": [CLUSTER]}))
        }
        ("PUT", [_]) => {
            let scope = Scope::Tenant(TenantName::parse(&name).map_err(Refusal::from)?);
            let body = asked.json()?;
            for role in body["adminRoles"].as_array().into_iter().flatten() {
                check_role(asked, role.as_str().unwrap_or_default(), Action::Grant, &scope)?;
            }
            if session.describe_tenant(DescribeTenantRequest { name: name.clone() }).await.is_ok() {
                return Err(exists(format!("tenant {name}")));
            }
            session.create_tenant(CreateTenantRequest { name }).await?;
            done()
        }
        ("DELETE", [_]) => {
            session.delete_tenant(DeleteTenantRequest { name }).await?;
            done()
        }
        // An update can change only the admin roles and the clusters.
        _ => Err(left_out::refusal(&["permissions"])),
    }
}

pub(super) async fn serve(asked: &Asked<'_>, path: &[&str]) -> Answer {
    let session = asked.session;
    let (namespace, rest) = match (asked.method, path) {
        ("GET", [tenant]) => return list(asked, tenant).await,
        (_, [tenant, namespace, rest @ ..]) => (name_of(tenant, namespace)?, rest),
        _ => return Err(left_out::refusal(&[])),
    };
    let (level, name) = (Level::Namespace(&namespace), namespace.to_string());
    match (asked.method, rest) {
        ("GET", []) => policies::describe(asked, level).await,
        ("PUT", []) => {
            let body = asked.json()?;
            check_permissions(asked, &body["auth_policies"], &namespace)?;
            let initial = policies::initial(&body)?;
            let described = DescribeNamespaceRequest { name: name.clone() };
            if session.describe_namespace(described).await.is_ok() {
                return Err(exists(format!("namespace {name}")));
            }
            // As in Pulsar, the broker's setting alone decides.
            session
                .create_namespace(CreateNamespaceRequest { name, auto_create_topics: Some(true) })
                .await?;
            initial.apply(asked, level).await
        }
        ("DELETE", []) => {
            session.delete_namespace(DeleteNamespaceRequest { name }).await?;
            done()
        }
        ("GET", ["topics"]) => {
            let is_persistent = asked.parameter("mode") != Some("NON_PERSISTENT");
            topics::list(asked, &namespace, is_persistent, false).await
        }
        ("GET", ["replication"]) => found([CLUSTER]),
        _ => policies::serve(asked, level, rest).await,
    }
}

/// Roles become no grants. So a request that gives one a right is refused, unless it has that right already: because authentication is
/// off, or because it names the caller.
fn check_role(asked: &Asked<'_>, role: &str, action: Action, scope: &Scope) -> Result<(), Refused> {
    let session = asked.session;
    let is_own = role == session.principal().as_str() && session.may(action, scope);
    if is_own || session.config().auth.mode == Mode::Open {
        return Ok(());
    }
    Err(left_out::refusal(&["permissions"]))
}

fn check_permissions(asked: &Asked<'_>, all: &Value, name: &NamespaceName) -> Result<(), Refused> {
    let scope = Scope::Namespace(name.clone());
    for (kind, entries) in all.as_object().into_iter().flatten() {
        for (key, _) in entries.as_object().into_iter().flatten() {
            // The other kinds are keyed by topic or by subscription.
            let role = if kind == "namespace_auth" { key.as_str() } else { "" };
            check_role(asked, role, Action::Publish, &scope)?;
            check_role(asked, role, Action::Consume, &scope)?;
        }
    }
    Ok(())
}

pub(super) fn name_of(tenant: &str, namespace: &str) -> Result<NamespaceName, Refused> {
    NamespaceName::parse(&format!("{tenant}/{namespace}"))
        .map_err(|error| Refused::request(error.to_string()))
}

async fn list(asked: &Asked<'_>, tenant: &str) -> Answer {
    let mut request = ListNamespacesRequest { tenant: tenant.to_owned(), ..Default::default() };
    let mut names = Vec::new();
    loop {
        let page = asked.session.list_namespaces(request.clone()).await?;
        names.extend(page.namespaces.into_iter().map(|namespace| namespace.name));
        if page.next_page_token.is_empty() {
            return found(names);
        }
        request.page_token = page.next_page_token;
    }
}
