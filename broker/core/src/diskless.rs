//! The policy `diskless`, as any broker sees it: whether it may be set, and whether it holds for a topic.

use geminga_base::errors::Refusal;
use geminga_catalog::Topic;
use geminga_proto::{Feature, ids::TopicId, reason::Reason, v1::Policies};

use crate::context::BrokerContext;

impl BrokerContext {
    /// Whether this broker should stage the topic's payloads. It reads only caches and allocates nothing. It is a hint: the owner
    /// stores each batch by the policy that its segment has. The broker's own logs are never diskless.
    pub fn is_diskless(&self, topic: &Topic) -> bool {
        let is_on = match topic.policies.as_ref().and_then(|own| own.diskless) {
            Some(own) => own == 1,
            None => self.policies.is_diskless(topic.name.namespace()),
        };
        is_on
            && topic.id != TopicId::TRANSACTIONS
            && !topic.name.is_of_schemas()
            && topic.id.owner_of_half_log().is_none()
            && self.feature_level.get() >= Feature::Diskless.level()
            && self.ownership.managed().cold_storage().is_some()
    }

    /// Refuses to turn on a policy that would have no effect.
    ///
    /// # Errors
    /// NO_COLD_STORAGE.
    pub fn check_diskless_store(&self, set: &Policies) -> Result<(), Refusal> {
        if set.diskless != Some(1) || self.ownership.managed().cold_storage().is_some() {
            return Ok(());
        }
        let message =
            "diskless topics need object storage: start every broker with the same tier.url";
        Err(Refusal::new(Reason::NoColdStorage, message).with("broker", &self.config.id))
    }
}
