//! Reads the settings of Kafka, Pulsar and AMQP, apart from their listeners, and those of diskless topics, for a broker or a standalone.

use std::{ops::RangeInclusive, time::Duration};

use geminga_broker::{
    BrokerConfig, ManagedLedgerConfig,
    config::{
        AmqpConfig, BrokerLimits, DisklessConfig, KafkaProtocolConfig, PulsarConfig, SEGMENTS_MAX,
    },
};
use geminga_proto::names::NamespaceName;

use crate::settings::{Effective, SettingsError};

const PULSAR_MESSAGE_BYTES_MIN: u64 = 1024;

pub(crate) fn configure_protocols(
    settings: &Effective,
    config: &mut BrokerConfig,
) -> Result<(), SettingsError> {
    config.kafka = kafka_config(settings)?;
    config.limits.segments_max = segments_max(settings)?;
    config.pulsar = pulsar_config(settings)?;
    configure_diskless(settings, &mut config.diskless)?;
    config.amqp.namespace = namespace(settings, "amqp.namespace")?;
    config.amqp.consumer_timeout = settings.time("amqp.consumer_timeout_ms")?;
    if config.amqp.consumer_timeout < Duration::from_secs(1) {
        return Err(settings.invalid("amqp.consumer_timeout_ms", "expected at least a second"));
    }
    config.amqp.message_bytes = settings.bytes("amqp.message_bytes")?;
    if !(1..=AmqpConfig::MESSAGE_BYTES_MAX).contains(&config.amqp.message_bytes) {
        return Err(settings.invalid("amqp.message_bytes", "expected 1 byte to 16MiB"));
    }
    config.limits.spill_bytes_max = settings.bytes("amqp.spill_bytes")?;
    config.spill_dir = settings.path("amqp.spill_dir");
    if config.spill_dir.as_ref().is_some_and(|directory| !directory.is_dir()) {
        return Err(settings.invalid("amqp.spill_dir", "expected a directory that exists"));
    }
    Ok(())
}

/// Gives the log the age of ledgers with references. Their copies on bookies outlast their consolidation by no more than that.
pub(crate) fn with_staged_ledgers(
    config: ManagedLedgerConfig,
    diskless: &DisklessConfig,
) -> ManagedLedgerConfig {
    let staged_delete_lag = config.staged_delete_lag.min(diskless.ledger_age);
    ManagedLedgerConfig { staged_ledger_age: diskless.ledger_age, staged_delete_lag, ..config }
}

fn configure_diskless(
    settings: &Effective,
    config: &mut DisklessConfig,
) -> Result<(), SettingsError> {
    let time = |key, milliseconds: RangeInclusive<u128>, expected| match settings.time(key)? {
        time if milliseconds.contains(&time.as_millis()) => Ok(time),
        _ => Err(settings.invalid(key, format!("expected a time from {expected}"))),
    };
    // A longer wait for a receipt would make clients repeat their requests.
    config.linger = time("diskless.linger_ms", 1..=1_000, "1ms to 1s")?;
    config.generation_interval = time("diskless.generation_ms", 100..=3_600_000, "100ms to 1h")?;
    config.ledger_age = time("diskless.ledger_ms", 100..=3_600_000, "100ms to 1h")?;
    Ok(())
}

fn namespace(settings: &Effective, key: &str) -> Result<NamespaceName, SettingsError> {
    NamespaceName::parse(settings.text(key).unwrap_or_default())
        .map_err(|error| settings.invalid(key, error.to_string()))
}

/// Most segments of a topic.
fn segments_max(settings: &Effective) -> Result<u32, SettingsError> {
    let most = Some(settings.parse("kafka.partitions_max")?);
    most.filter(|most| (1..=SEGMENTS_MAX).contains(most)).ok_or_else(|| {
        settings.invalid("kafka.partitions_max", format!("expected 1 to {SEGMENTS_MAX}"))
    })
}

fn kafka_config(settings: &Effective) -> Result<KafkaProtocolConfig, SettingsError> {
    let namespace = namespace(settings, "kafka.namespace")?;
    let (partitions, most) = (settings.parse("kafka.partitions")?, segments_max(settings)?);
    if !(1..=most).contains(&partitions) {
        return Err(settings.invalid("kafka.partitions", format!("expected 1 to {most}")));
    }
    let expires = settings.time("kafka.expires_ms")?;
    if expires < Duration::from_secs(1) {
        return Err(settings.invalid("kafka.expires_ms", "expected at least a second"));
    }
    let message_bytes = settings.bytes("kafka.message_bytes")?;
    let most = KafkaProtocolConfig::MESSAGE_BYTES_MAX;
    if message_bytes > most {
        return Err(settings.invalid("kafka.message_bytes", format!("expected at most {most}")));
    }
    let producer_expires = settings.time("kafka.producer_expires_ms")?;
    if producer_expires < Duration::from_secs(1) {
        return Err(settings.invalid("kafka.producer_expires_ms", "expected at least a second"));
    }
    Ok(KafkaProtocolConfig { namespace, partitions, message_bytes, producer_expires, expires })
}

fn pulsar_config(settings: &Effective) -> Result<PulsarConfig, SettingsError> {
    let message_bytes = settings.bytes("pulsar.message_bytes")?;
    let most = BrokerLimits::default().message_bytes_max;
    if !(PULSAR_MESSAGE_BYTES_MIN..=most).contains(&message_bytes) {
        let why = format!("expected {PULSAR_MESSAGE_BYTES_MIN} to {most}");
        return Err(settings.invalid("pulsar.message_bytes", why));
    }
    Ok(PulsarConfig { message_bytes })
}
