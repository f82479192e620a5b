//! The caller's address, grants and limits.

use std::net::IpAddr;

use geminga_auth::RequiresPermissions;
use geminga_base::{config::BrokerAuthMode, errors::Refusal};
use geminga_connections::limits::{ClientObject, ObjectCharge, ResourcePool};
use geminga_proto::{
    access::{Action, Pattern, ResourceKind, Scope},
    names::{NamespaceName, SubscriptionName, TopicName},
};

use super::Session;
use crate::context::BrokerStreamSlot;

/// Counts a stream that a protocol serves by itself against the limits on streams, until it is dropped.
#[derive(Debug)]
pub struct StreamPermit {
    _slot: BrokerStreamSlot,
}

#[derive(Debug)]
struct Need(Action, Scope);

impl RequiresPermissions for Need {
    fn needs(&self) -> Result<Vec<(Action, Scope)>, Refusal> {
        Ok(vec![(self.0, self.1.clone())])
    }
}

impl Session {
    /// Whether the caller may do this. Nothing is counted or audited.
    #[must_use]
    pub fn may(&self, action: Action, scope: &Scope) -> bool {
        self.shared.authorizer.may(self.connection.pass(), action, scope)
    }

    /// The scopes within which the caller may do this, except where a DENY entry [hides](Self::hides) a part.
    #[must_use]
    pub fn scopes(&self, action: Action) -> Vec<Scope> {
        self.shared.authorizer.scopes(&self.connection.pass().caller, action)
    }

    /// Whether the caller may do this in any scope.
    #[must_use]
    pub fn may_somewhere(&self, action: Action) -> bool {
        !self.scopes(action).is_empty()
    }

    /// False if a grant reserves the group for others, or an entry denies it. The action still needs its permission on each topic.
    #[must_use]
    pub fn may_use_group(
        &self,
        action: Action,
        namespace: &NamespaceName,
        name: &SubscriptionName,
    ) -> bool {
        let scope = Scope::Matching(
            namespace.clone(),
            ResourceKind::Group,
            Pattern::of_request(name.as_str()),
        );
        if self.hides(action, &scope) {
            return false;
        }
        let is_named = |own: &Scope| matches!(own, Scope::Subscription(topic, its) if its == name && topic.namespace() == namespace);
        self.config().auth.mode != BrokerAuthMode::On
            || self
                .shared
                .authorizer
                .check_group(&self.connection.pass().caller, action, &scope)
                .is_ok()
            || self.scopes(action).iter().any(is_named)
    }

    /// Whether another broker asks in the caller's name. Such a request is never relayed again.
    #[must_use]
    pub fn is_relayed(&self) -> bool {
        self.connection.is_relayed()
    }

    /// Whether a mirror calls, for its copy.
    #[must_use]
    pub fn is_mirror(&self) -> bool {
        self.connection.pass().is_mirror
    }

    #[must_use]
    pub fn client_address(&self) -> IpAddr {
        self.connection.pass().address.ip().to_canonical()
    }

    /// The session for one request of several operations. The mode `observe` counts each of its missing grants once.
    #[must_use]
    pub fn begin_request(&self) -> Self {
        if self.config().auth.mode != BrokerAuthMode::Observe {
            return self.clone();
        }
        Self { shared: self.shared.clone(), connection: self.connection.observing_once() }
    }

    /// Lets a protocol refuse a request before it looks at anything else. Each operation still checks for itself.
    ///
    /// # Errors
    /// PERMISSION_DENIED, which is counted and audited.
    pub fn authorize(&self, action: Action, scope: Scope) -> Result<(), Refusal> {
        self.shared.authorizer.check(self.connection.pass(), &Need(action, scope))
    }

    /// [`Self::authorize`] for a subscription.
    ///
    /// # Errors
    /// PERMISSION_DENIED, which is counted and audited.
    pub fn check_subscription(
        &self,
        action: Action,
        topic: &TopicName,
        name: &SubscriptionName,
    ) -> Result<(), Refusal> {
        self.authorize(action, Scope::Subscription(topic.clone(), name.clone()))
    }

    /// Runs a read of the metadata store that a coordinator makes for the caller within the tenant's limit for lookups.
    pub async fn in_lookup_turn<T>(&self, read: impl Future<Output = T>) -> T {
        let _turn = self.connection.tenant().take(ResourcePool::Lookups, 1).await;
        read.await
    }

    /// Charges a channel of this connection to its tenant.
    ///
    /// # Errors
    /// BUSY beyond the tenant's share of memory.
    pub fn hold_channel(&self) -> Result<ObjectCharge, Refusal> {
        self.counted(self.connection.tenant().charge(ClientObject::Channel))
    }

    /// Takes a slot of the connection, the tenant and the broker.
    ///
    /// # Errors
    /// TOO_MANY_STREAMS.
    pub fn hold_stream(&self) -> Result<StreamPermit, Refusal> {
        let slot = self.counted(self.shared.stream_slot(&self.connection.for_request()))?;
        Ok(StreamPermit { _slot: slot })
    }
}
