//! The user of a GemingaAccess, and the grants that its cluster allows it. Pure.

use geminga_proto::{
    access::{Grant, Principal, Role, Scope},
    admin::v1 as pb,
    names::{NAME_BYTES_MAX, NamespaceName},
};
use kube::ResourceExt;

use crate::{
    access_rule::{Rule, Rules},
    crd::{ClientNamespace, GemingaAccess, Reason, StatusReport},
};

const USER_PREFIX: &str = "user:k8s.";
const TAG_PREFIX: &str = "geminga.io/access=";
const DEFAULT_ROLES: [Role; 4] = [Role::View, Role::Publish, Role::Consume, Role::Declare];

/// The object's user. A Kubernetes namespace has no dot in its name, so no two objects share one.
pub(super) fn user_of(object: &GemingaAccess) -> Result<Principal, StatusReport> {
    let prefix = format!("{USER_PREFIX}{}.", object.namespace().unwrap_or_default());
    Principal::parse(&format!("{prefix}{}", object.name_any())).map_err(|_| {
        let limit = NAME_BYTES_MAX + "user:".len() - prefix.len();
        invalid(format!("its name is part of its user's: choose one of at most {limit} characters"))
    })
}

/// The Kubernetes namespace in a name that [`user_of`] has made.
pub(super) fn namespace_of(user: &Principal) -> Option<&str> {
    Some(user.as_str().strip_prefix(USER_PREFIX)?.split_once('.')?.0)
}

/// For whom the operator created a user. It is a tag of the user, so it outlives the object and the operator's rights.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Owner {
    /// The cluster's id. A standby has copies of its source's users, with the source's id.
    pub(super) cluster: String,
    /// The object's uid.
    pub(super) object: String,
    /// The uid of the object's namespace; empty if the operator could not read it.
    pub(super) namespace: String,
}

impl Owner {
    /// None for a user that the operator did not create.
    pub(super) fn of(user: &pb::Principal) -> Option<Self> {
        let tag = user.tags.iter().find_map(|tag| tag.strip_prefix(TAG_PREFIX))?;
        let [cluster, object, namespace] = tag.split('/').collect::<Vec<_>>()[..] else {
            return None;
        };
        Some(Self { cluster: cluster.into(), object: object.into(), namespace: namespace.into() })
    }

    pub(super) fn tag(&self) -> String {
        format!("{TAG_PREFIX}{}/{}/{}", self.cluster, self.object, self.namespace)
    }
}

impl ClientNamespace {
    pub(super) fn allows(&self, grant: &Grant) -> bool {
        self.has_role(grant.role) && self.has_scope(&grant.scope)
    }

    fn has_role(&self, role: Role) -> bool {
        if self.roles.is_empty() {
            return DEFAULT_ROLES.contains(&role);
        }
        self.roles.iter().any(|name| name == role.as_str())
    }

    fn has_scope(&self, scope: &Scope) -> bool {
        self.scopes.iter().any(|own| Scope::parse(own).is_ok_and(|own| own.contains(scope)))
    }
}

/// A spec, compared with the allowance of its namespace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Request {
    /// The rules that it declares and may have.
    pub(super) rules: Rules,
    /// Why another part of it cannot be carried out.
    pub(super) refusal: Option<StatusReport>,
}

impl Request {
    pub(super) fn new(object: &GemingaAccess, user: &Principal, allowed: &ClientNamespace) -> Self {
        let grants = object.spec.grants.iter().enumerate().map(|(place, it)| {
            let grant = Grant::parse(user.as_str(), &it.role, &it.scope)
                .map_err(|error| invalid(format!("spec.grants[{place}]: {error}")))?;
            if allowed.allows(&grant) {
                Ok(Rule::Grant(grant))
            } else {
                Err(refused_grant(object, &grant, allowed))
            }
        });
        let home = object.spec.home_namespace.iter().map(|home| match NamespaceName::parse(home) {
            Ok(_) => Ok(Rule::Home(user.clone(), home.clone())),
            Err(error) => Err(invalid(format!("spec.homeNamespace: {error}"))),
        });
        let checked: Vec<_> = grants.chain(home).collect();
        Self {
            rules: checked.iter().flatten().cloned().collect(),
            refusal: checked.into_iter().find_map(Result::err),
        }
    }
}

fn invalid(why: String) -> StatusReport {
    StatusReport::stalled(false, Reason::InvalidSpec, why)
}

/// For an object whose namespace is not among the cluster's `clientNamespaces`.
pub(super) fn refused_namespace(object: &GemingaAccess) -> StatusReport {
    let namespace = object.namespace().unwrap_or_default();
    not_allowed(object, "access", &format!("set clientNamespaces.{namespace}.scopes"))
}

fn refused_grant(object: &GemingaAccess, grant: &Grant, allowed: &ClientNamespace) -> StatusReport {
    let value = format!("clientNamespaces.{}", object.namespace().unwrap_or_default());
    let (role, scope) = (grant.role, &grant.scope);
    let Some(tenant) = scope.tenant() else {
        let why =
            format!("no GemingaAccess has a grant on /: choose a scope within {value}.scopes");
        return StatusReport::stalled(false, Reason::NotAllowed, why);
    };
    let least = scope.namespace().map_or_else(|| tenant.to_string(), ToString::to_string);
    let mut changes = Vec::new();
    changes.extend((!allowed.has_scope(scope)).then(|| format!("add {least} to {value}.scopes")));
    changes.extend((!allowed.has_role(role)).then(|| format!("list {role} in {value}.roles")));
    not_allowed(object, &format!("{role} on {scope}"), &changes.join(" and "))
}

fn not_allowed(object: &GemingaAccess, what: &str, change: &str) -> StatusReport {
    let cluster = &object.spec.cluster_ref;
    let why = format!(
        "the cluster {}/{} does not allow this namespace {what}: its administrator must {change} in the cluster's chart",
        cluster.namespace, cluster.name
    );
    StatusReport::stalled(false, Reason::NotAllowed, why)
}
