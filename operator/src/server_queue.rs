//! A subscription's filter, priorities, expiry and length limits, between its spec and the server.

use geminga_client::{ExpiredAction, Overflow, QueueSettings};
use serde::{Deserialize, Serialize};

use crate::crd::{OnExpiry, OnOverflow, SubscriptionSpec};

/// The fields of `QueueSettings`, with one value for each action so that they can be compared.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Queue {
    filter: String,
    priority_max: u32,
    ttl_ms: Option<u64>,
    expired: OnExpiry,
    backlog_max_messages: Option<u64>,
    backlog_max_bytes: Option<u64>,
    overflow: OnOverflow,
    expires_ms: u64,
    keeps_active: bool,
}

impl Queue {
    pub(crate) fn of_spec(spec: &SubscriptionSpec) -> Self {
        // The schema keeps these from being negative.
        let unsigned = |value: Option<i64>| value.and_then(|value| u64::try_from(value).ok());
        Self {
            filter: spec.filter.clone().unwrap_or_default(),
            priority_max: spec.priority_max.map_or(0, i32::unsigned_abs),
            ttl_ms: unsigned(spec.ttl_ms),
            expired: spec.expired.unwrap_or_default(),
            backlog_max_messages: unsigned(spec.backlog_max_messages),
            backlog_max_bytes: unsigned(spec.backlog_max_bytes),
            overflow: spec.overflow.unwrap_or_default(),
            expires_ms: unsigned(spec.expires_ms).unwrap_or(0),
            keeps_active: spec.keeps_active.unwrap_or(false),
        }
    }

    pub(crate) fn of_wire(queue: QueueSettings) -> Self {
        Self {
            expired: match queue.expired() {
                ExpiredAction::Unspecified | ExpiredAction::Drop => OnExpiry::Drop,
                ExpiredAction::DeadLetter => OnExpiry::DeadLetter,
            },
            overflow: match queue.overflow() {
                Overflow::Unspecified | Overflow::DropOldest => OnOverflow::DropOldest,
                Overflow::Reject => OnOverflow::Reject,
            },
            filter: queue.filter,
            priority_max: queue.priority_max,
            ttl_ms: queue.ttl_ms,
            backlog_max_messages: queue.backlog_max_messages,
            backlog_max_bytes: queue.backlog_max_bytes,
            expires_ms: queue.expires_ms,
            keeps_active: queue.keeps_active,
        }
    }

    pub(crate) fn on_the_wire(&self) -> QueueSettings {
        let expired = match self.expired {
            OnExpiry::Drop => ExpiredAction::Unspecified,
            OnExpiry::DeadLetter => ExpiredAction::DeadLetter,
        };
        let overflow = match self.overflow {
            OnOverflow::DropOldest => Overflow::Unspecified,
            OnOverflow::Reject => Overflow::Reject,
        };
        QueueSettings {
            filter: self.filter.clone(),
            priority_max: self.priority_max,
            ttl_ms: self.ttl_ms,
            expired: expired.into(),
            backlog_max_messages: self.backlog_max_messages,
            backlog_max_bytes: self.backlog_max_bytes,
            overflow: overflow.into(),
            expires_ms: self.expires_ms,
            keeps_active: self.keeps_active,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queue_settings_are_the_same_after_the_wire() {
        let queue = Queue {
            filter: "subject = 'paid'".into(),
            priority_max: 9,
            ttl_ms: Some(0),
            expired: OnExpiry::DeadLetter,
            backlog_max_messages: Some(10),
            backlog_max_bytes: Some(20),
            overflow: OnOverflow::Reject,
            expires_ms: 60_000,
            keeps_active: true,
        };
        assert_eq!(Queue::of_wire(queue.on_the_wire()), queue);
        assert_eq!(Queue::default().on_the_wire(), QueueSettings::default());
    }
}
