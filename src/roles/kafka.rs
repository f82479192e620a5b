//! Reads the Kafka protocol's settings, apart from its listener, for a broker or a standalone.

use std::time::Duration;

use geminga_broker::config::{KafkaConfig, SEGMENTS_MAX};
use geminga_proto::names::NamespaceName;

use crate::settings::{Effective, SettingsError};

/// Most segments of a topic.
pub(crate) fn segments_max(settings: &Effective) -> Result<u32, SettingsError> {
    let most = Some(settings.parse("kafka.partitions_max")?);
    most.filter(|most| (1..=SEGMENTS_MAX).contains(most)).ok_or_else(|| {
        settings.invalid("kafka.partitions_max", format!("expected 1 to {SEGMENTS_MAX}"))
    })
}

pub(crate) fn kafka_config(settings: &Effective) -> Result<KafkaConfig, SettingsError> {
    let namespace = NamespaceName::parse(settings.text("kafka.namespace").unwrap_or_default());
    let namespace =
        namespace.map_err(|error| settings.invalid("kafka.namespace", error.to_string()))?;
    let (partitions, most) = (settings.parse("kafka.partitions")?, segments_max(settings)?);
    if !(1..=most).contains(&partitions) {
        return Err(settings.invalid("kafka.partitions", format!("expected 1 to {most}")));
    }
    let expires = settings.time("kafka.expires_ms")?;
    if expires < Duration::from_secs(1) {
        return Err(settings.invalid("kafka.expires_ms", "expected at least a second"));
    }
    let message_bytes = settings.bytes("kafka.message_bytes")?;
    let most = KafkaConfig::MESSAGE_BYTES_MAX;
    if message_bytes > most {
        return Err(settings.invalid("kafka.message_bytes", format!("expected at most {most}")));
    }
    let producer_expires = settings.time("kafka.producer_expires_ms")?;
    if producer_expires < Duration::from_secs(1) {
        return Err(settings.invalid("kafka.producer_expires_ms", "expected at least a second"));
    }
    Ok(KafkaConfig { namespace, partitions, message_bytes, producer_expires, expires })
}
