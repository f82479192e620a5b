//! The metrics of subscriptions and inboxes.

use std::sync::atomic::AtomicU64;

use geminga_base::metrics::seconds;
use prometheus_client::metrics::{counter::Counter, gauge::Gauge, histogram::Histogram};

geminga_runtime::metrics! {
    pub struct SubscriptionMetrics {
        pub dispatch_throttled: Counter<f64, AtomicU64> = "geminga_broker_dispatch_throttled" in Seconds,
            "Time that deliverable messages waited for a delivery rate";
        pub dispatch_throttled_bytes: Counter = "geminga_broker_dispatch_throttled_bytes",
            "Payload bytes of deliveries that waited for a delivery rate";
        pub settle_duration: Histogram = "geminga_broker_settle_duration" in Seconds, "Settle latency, from a settle's arrival to its answer",
            seconds();
        pub redeliveries: Counter = "geminga_broker_dispatch_redeliveries", "Messages redelivered to a consumer";
        pub scheduled_published: Counter = "geminga_broker_scheduled_published", "Scheduled messages that came due and entered their topic";
        pub dead_letters_dropped: Counter = "geminga_broker_dead_letters_dropped",
            "Routed dead letters that a queue refused as too many or too large";
        pub filtered: Counter = "geminga_broker_dispatch_filtered", "Messages that a subscription's filter did not match";
        pub expired: Counter = "geminga_broker_dispatch_expired", "Messages whose TTL, or that of their subscription, ran out";
        pub overflowed: Counter = "geminga_broker_dispatch_overflowed", "Messages that a subscription's length limit removed";
        pub purged: Counter = "geminga_broker_dispatch_purged", "Messages that a purge settled";
        pub subscriptions_expired: Counter = "geminga_broker_subscriptions_expired", "Subscriptions deleted after their idle time";
        pub lease_expiries: Counter = "geminga_broker_dispatch_lease_expiries", "Messages whose lease expired";
        pub suspects: Counter = "geminga_broker_dispatch_suspects",
            "Messages to be redelivered in small batches, because their consumer was lost or their lease expired";
        pub key_range_moves: Counter = "geminga_broker_dispatch_key_range_moves", "Key ranges moved to another consumer";
        pub worker_stalls: Counter = "geminga_broker_worker_stalls",
            "Times that a worker stopped making progress, so that its segments and keys passed to others. One whose every job fails counts once for each segment";
        /// An estimate.
        pub timers_memory: Gauge = "geminga_broker_dispatch_timers_memory" in Bytes, "Memory of the timers of delayed messages";
        pub delays_ignored: Counter = "geminga_broker_dispatch_delays_ignored",
            "Messages that exclusive and failover subscriptions got before their delivery time";
        pub inboxes_open: Gauge = "geminga_inboxes_open", "Inboxes on this broker, including one for each waiting request";
        pub inboxes_memory: Gauge = "geminga_inboxes_memory" in Bytes, "Memory that inboxes and their unsettled messages take of their budget";
        pub inboxes_spilled: Gauge = "geminga_inboxes_spilled" in Bytes, "Space that exclusive queues use in the spill file, of amqp.spill_bytes";
        pub inboxes_messages: Counter = "geminga_inboxes_messages", "Messages put into this broker's inboxes";
    }
}
