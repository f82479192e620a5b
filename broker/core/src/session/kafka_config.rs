//! Passes `Admin.ConfigureKafkaTopic` to the Kafka crate, which knows the names and their policies.

use std::sync::OnceLock;

use geminga_proto::{
    admin::v1::{ConfigureKafkaTopicRequest, ConfigureKafkaTopicResponse},
    reason::Reason,
};

use super::{Call, CoreHandle, Session};
use crate::errors::Refusal;

/// Serves the call through the methods of the caller's session.
pub type KafkaConfigurator = for<'a> fn(
    CoreHandle,
    &'a Session,
    ConfigureKafkaTopicRequest,
) -> Call<'a, ConfigureKafkaTopicResponse>;

pub(crate) type KafkaConfiguratorSlot = OnceLock<KafkaConfigurator>;

impl CoreHandle {
    /// Call it before gRPC is served.
    pub fn set_kafka_configurator(&self, configurator: KafkaConfigurator) {
        self.shared.services.kafka_configurator.get_or_init(|| configurator);
    }
}

impl Session {
    pub fn configure_kafka_topic(
        &self,
        request: ConfigureKafkaTopicRequest,
    ) -> Call<'_, ConfigureKafkaTopicResponse> {
        let found = self.shared.services.kafka_configurator.get().copied();
        let found = found.ok_or_else(|| Refusal::new(Reason::Busy, "the broker is still starting"));
        // The change takes a turn of the tenant itself, so this one must have ended.
        let admitted = self.administer(&request, std::future::ready(found));
        Box::pin(async move {
            let configure = admitted.await?;
            configure(CoreHandle { shared: self.shared.clone() }, self, request).await
        })
    }
}
