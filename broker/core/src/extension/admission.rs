//! Authorizes, limits and counts the requests that the extension serves.

use futures::future::BoxFuture;
use geminga_auth::{AuthContext, Needs};
use geminga_base::{
    config::{AMQP, BrokerAuthMode},
    errors::{Refusal, newer},
};
use geminga_catalog::Subscription;
use geminga_connections::{
    limits::{ResourcePool, SharePermit, TenantAccount},
    listener::NOWHERE,
};
use geminga_proto::{
    access::{Action, Principal, Scope},
    names::NamespaceName,
};
use geminga_runtime::budget::Permit;

use super::CoreAccess;
use crate::{
    lifecycle,
    session::{Session, page},
};

/// The identity whose grants are checked.
#[derive(Clone, Copy, Debug)]
pub struct ExtensionCaller<'a>(pub(super) &'a AuthContext);

impl<'a> ExtensionCaller<'a> {
    #[must_use]
    pub fn of(session: &'a Session) -> Self {
        Self(session.connection.pass())
    }

    #[must_use]
    pub fn principal(self) -> &'a Principal {
        &self.0.caller.principal
    }
}

/// The caller in whose name a subscription's dead letters, or an exchange's unroutable messages, are published (S1).
#[derive(Debug)]
pub struct DeadLetterIdentity(AuthContext);

impl DeadLetterIdentity {
    /// None if the subscription names nobody.
    ///
    /// # Errors
    /// NEWER_VERSION.
    pub fn of(subscription: &Subscription) -> Result<Option<Self>, Refusal> {
        Self::of_names(&subscription.letters_by)
    }

    /// From [`CoreAccess::names_of`]; none for no names.
    ///
    /// # Errors
    /// NEWER_VERSION.
    pub fn of_names(names: &[String]) -> Result<Option<Self>, Refusal> {
        if names.is_empty() {
            return Ok(None);
        }
        let caller = geminga_auth::AuthenticatedCaller::of_names(names)
            .ok_or_else(|| newer("a kind of principal"))?;
        Ok(Some(Self(AuthContext::new(caller, NOWHERE))))
    }

    #[must_use]
    pub fn caller(&self) -> ExtensionCaller<'_> {
        ExtensionCaller(&self.0)
    }
}

/// A tenant's share of the memory for routed messages.
#[derive(Debug)]
pub struct PublishQuota(TenantAccount);

/// The memory of a message, held against its connection and its tenant until it is dropped.
#[derive(Debug)]
pub struct PublishMemory {
    _of_connection: Permit,
    of_tenant: SharePermit,
}

impl PublishQuota {
    /// Waits for the memory of one message, and so is not boxed. Cancel-safe.
    pub async fn reserve(&self, session: &Session, bytes: u64) -> PublishMemory {
        PublishMemory {
            _of_connection: session.connection.bytes().acquire(bytes).await,
            of_tenant: self.0.take(ResourcePool::RoutingBytes, bytes).await,
        }
    }
}

impl PublishMemory {
    /// Waits for the memory of a batch that begins with this message, in the queue of its tenant. Cancel-safe.
    pub async fn reserve_batch(&self, bytes: u64) -> SharePermit {
        self.of_tenant.tenant().take(ResourcePool::RoutedBatchBytes, bytes).await
    }
}

impl CoreAccess {
    /// Whether every caller may do everything.
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.0.shared.authorizer.mode() == BrokerAuthMode::Open
    }

    /// Checks that a caller has these permissions.
    ///
    /// # Errors
    /// PERMISSION_DENIED, which is audited.
    pub fn check(&self, caller: ExtensionCaller<'_>, needs: &Needs) -> Result<(), Refusal> {
        self.0.shared.authorizer.check(caller.0, needs)
    }

    /// Checks that no DENY entry refuses an action on the resources that a permission on something else reaches.
    ///
    /// # Errors
    /// PERMISSION_DENIED, which is audited.
    pub fn check_denials(
        &self,
        caller: ExtensionCaller<'_>,
        action: Action,
        scopes: &mut dyn Iterator<Item = Scope>,
    ) -> Result<(), Refusal> {
        self.0.shared.authorizer.check_denials(caller.0, action, scopes)
    }

    /// As [`Self::check_denials`], on every topic of a namespace.
    ///
    /// # Errors
    /// PERMISSION_DENIED, which is audited.
    pub fn check_denials_in(
        &self,
        caller: ExtensionCaller<'_>,
        action: Action,
        namespace: &NamespaceName,
    ) -> Result<(), Refusal> {
        self.0.shared.authorizer.check_denials_in(caller.0, action, namespace)
    }

    /// Whether a DENY entry refuses a permission, or would if grants were enforced. Nothing is counted or audited.
    #[must_use]
    pub fn denies(&self, caller: ExtensionCaller<'_>, (action, scope): &(Action, Scope)) -> bool {
        self.0.shared.authorizer.denies(&caller.0.caller, *action, scope)
    }

    /// Whether a caller has a permission, or would have it if grants were enforced. Nothing is counted or audited.
    #[must_use]
    pub fn has(&self, caller: ExtensionCaller<'_>, (action, scope): &(Action, Scope)) -> bool {
        self.0.shared.authorizer.decide(&caller.0.caller, *action, scope).is_ok()
    }

    /// The principal and its groups, to store with a route that it sets up. Empty for an anonymous caller, unless grants are enforced.
    #[must_use]
    pub fn names_of(&self, caller: ExtensionCaller<'_>) -> Vec<String> {
        lifecycle::letters_by(&self.0.shared, caller.0)
    }

    /// Repeats a check whenever grants may have changed, and resolves with ACCESS_ENDED when it fails. Cancel-safe.
    pub fn until_refused<'a>(
        &'a self,
        check: impl Fn() -> Result<(), Refusal> + Send + 'a,
    ) -> BoxFuture<'a, Refusal> {
        Box::pin(self.0.shared.authorizer.until_refused(move || check().map(|()| None)))
    }

    /// The permission to check if one of these actions, on anything in the namespace, is enough.
    #[must_use]
    pub fn any_within(
        &self,
        caller: ExtensionCaller<'_>,
        namespace: &NamespaceName,
        actions: &[Action],
    ) -> (Action, Scope) {
        self.0.shared.authorizer.within(&caller.0.caller, namespace, actions)
    }

    /// The permission that `asked` returns, if a grant on AMQP's names gives it. Nothing is counted or audited.
    #[must_use]
    pub fn by_amqp_grant(
        &self,
        caller: ExtensionCaller<'_>,
        asked: &dyn Fn() -> (Action, Scope),
    ) -> Option<(Action, Scope)> {
        self.0.shared.authorizer.by_amqp_grant(&caller.0.caller, asked)
    }

    /// The quota that a caller's messages to this namespace use.
    #[must_use]
    pub fn publish_quota(
        &self,
        caller: ExtensionCaller<'_>,
        namespace: &NamespaceName,
    ) -> PublishQuota {
        let about = Scope::Namespace(namespace.clone());
        let tenant = self.0.shared.tenant(caller.0, Some(&about));
        PublishQuota(tenant.limited_or(|| self.0.shared.shares.of_protocol(AMQP)))
    }

    /// The number of items on a page of a listing, for a request's `page_size`.
    #[must_use]
    pub fn page_size(&self, requested: u32) -> usize {
        page(&self.0.shared, requested, String::new()).size
    }

    /// Counts the refusal of a request, or of a part of one. [`Session::administer`] counts its own.
    pub fn count_refusal(&self, refusal: &Refusal) {
        self.0.shared.count_refusal(refusal);
    }
}
