//! Grants and Principals, independent of Kubernetes: a set of rules, each of which is present on a server or not.

use std::{collections::BTreeSet, fmt};

use geminga_proto::access::{Grant, Principal, TokenHash};
use kube::core::object::HasStatus;

use crate::crd::{self, AccessStatus, ClusterRef, SecretSpec};

/// Ordered as they are removed, so that no principal is enabled while a token that should be revoked is still valid.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rule {
    /// A principal has a role on a scope.
    Grant(Grant),
    /// A token proves a user.
    Token(Principal, TokenHash),
    /// A user has a second name.
    LoginName(Principal, String),
    /// A user has a home namespace.
    Home(Principal, String),
    /// A principal is refused.
    Disabled(Principal),
}

/// Some rules.
pub type Rules = BTreeSet<Rule>;

impl Rule {
    /// Whether adding it ends this other rule of the same user. Without a home in between, clients would use another namespace.
    pub(crate) fn replaces(&self, other: &Self) -> bool {
        matches!(
            (self, other),
            (Self::Home(..), Self::Home(..)) | (Self::LoginName(..), Self::LoginName(..))
        )
    }

    /// From its words in a status.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        Some(match text.splitn(4, ' ').collect::<Vec<_>>()[..] {
            ["grant", who, role, scope] => Self::Grant(Grant::parse(who, role, scope).ok()?),
            ["token", who, hash] => {
                Self::Token(Principal::parse(who).ok()?, TokenHash::parse(hash).ok()?)
            }
            ["login-name", who, name] => {
                Self::LoginName(Principal::parse(who).ok()?, name.to_owned())
            }
            ["home", who, name] => Self::Home(Principal::parse(who).ok()?, name.to_owned()),
            ["disabled", who] => Self::Disabled(Principal::parse(who).ok()?),
            _ => return None,
        })
    }
}

impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Grant(grant) => write!(f, "grant {grant}"),
            Self::Token(user, hash) => write!(f, "token {user} {}", hash.as_str()),
            Self::LoginName(user, name) => write!(f, "login-name {user} {name}"),
            Self::Home(user, name) => write!(f, "home {user} {name}"),
            Self::Disabled(principal) => write!(f, "disabled {principal}"),
        }
    }
}

/// An object of the two kinds.
pub trait Ruling:
    HasStatus<Status = AccessStatus>
    + kube::Resource<DynamicType = (), Scope = k8s_openapi::NamespaceResourceScope>
    + Clone
    + fmt::Debug
    + serde::de::DeserializeOwned
    + Send
    + Sync
{
    /// The rules that the object requests.
    ///
    /// # Errors
    /// Input that the schema accepts but the server would refuse.
    fn wish(&self) -> Result<Rules, String>;
    /// The cluster it names.
    fn cluster_ref(&self) -> &ClusterRef;
    /// The principal that the object refers to.
    fn principal(&self) -> &str;
    /// The Secret that the object requests.
    fn secret(&self) -> Option<&SecretSpec> {
        None
    }
    /// The home namespace that the object requests.
    fn home(&self) -> Option<&str> {
        None
    }
    /// Whether the credentials in its Secret may be valid.
    fn holds_secret(&self) -> bool {
        self.status().is_some_and(|status| status.secret.is_some())
    }
    /// The rules that the object may have added on the server.
    fn held(&self) -> Rules {
        let noted = self.status().into_iter().flat_map(|status| &status.held);
        noted.filter_map(|text| Rule::parse(text)).collect()
    }
}

impl Ruling for crd::Grant {
    fn wish(&self) -> Result<Rules, String> {
        let grant = Grant::parse(&self.spec.principal, &self.spec.role, &self.spec.scope);
        Ok([Rule::Grant(grant.map_err(|error| error.to_string())?)].into())
    }

    fn cluster_ref(&self) -> &ClusterRef {
        &self.spec.cluster_ref
    }

    fn principal(&self) -> &str {
        &self.spec.principal
    }
}

impl Ruling for crd::Principal {
    fn wish(&self) -> Result<Rules, String> {
        let name = Principal::parse(&self.spec.name).map_err(|error| error.to_string())?;
        let mut rules = Rules::new();
        for hash in &self.spec.token_hashes {
            let hash = TokenHash::parse(hash).map_err(|error| error.to_string())?;
            rules.insert(Rule::Token(name.clone(), hash));
        }
        rules.extend(self.spec.login_name.clone().map(|it| Rule::LoginName(name.clone(), it)));
        rules.extend(self.spec.home_namespace.clone().map(|it| Rule::Home(name.clone(), it)));
        if !name.is_user() && (!rules.is_empty() || self.spec.secret.is_some()) {
            return Err(
                "only a user:NAME has tokenHashes, a secret, a loginName or a homeNamespace".into(),
            );
        }
        rules.extend(self.spec.disabled.then_some(Rule::Disabled(name)));
        Ok(rules)
    }

    fn cluster_ref(&self) -> &ClusterRef {
        &self.spec.cluster_ref
    }

    fn principal(&self) -> &str {
        &self.spec.name
    }

    fn secret(&self) -> Option<&SecretSpec> {
        self.spec.secret.as_ref()
    }

    fn home(&self) -> Option<&str> {
        self.spec.home_namespace.as_deref()
    }
}
