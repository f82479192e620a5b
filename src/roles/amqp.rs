//! Reads the settings of AMQP 0-9-1, apart from its listener, for a broker or a standalone.

use geminga_broker::config::AmqpConfig;
use geminga_proto::names::NamespaceName;

use crate::settings::{Effective, SettingsError};

pub(crate) fn amqp_config(settings: &Effective) -> Result<AmqpConfig, SettingsError> {
    let namespace = NamespaceName::parse(settings.text("amqp.namespace").unwrap_or_default())
        .map_err(|error| settings.invalid("amqp.namespace", error.to_string()))?;
    Ok(AmqpConfig { namespace })
}
