//! Detects a broker that ignores a subscription's filter, priorities, expiry or limits: one that knows them repeats them.

use geminga_proto::v1::QueueSettings;

use crate::error::Error;

/// Whether the settings change what is delivered or kept. The two actions alone do not.
fn has_effect(queue: &QueueSettings) -> bool {
    QueueSettings { expired: 0, overflow: 0, ..queue.clone() } != QueueSettings::default()
}

/// Checks the settings in a broker's answer against those of the request.
pub(crate) fn check_applied(
    asked: Option<&QueueSettings>,
    answered: Option<&QueueSettings>,
) -> Result<(), Error> {
    if answered.is_none() && asked.is_some_and(has_effect) {
        let words = "the broker ignored the queue settings, so the subscription exists without them. Setting them";
        return Err(Error::needs_upgrade(words));
    }
    Ok(())
}
