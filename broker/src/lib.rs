//! Starts and stops a broker: the core, and the protocols on top of it.

mod broker;

pub use broker::{Broker, ProtocolMetrics};
pub use geminga_core::{
    BrokerParts, Held, StartError, config,
    config::{BackupConfig, BrokerConfig, Limits},
    internals::{presence, restore},
};
/// The building blocks of a broker's segments, for the code that starts a broker.
pub use geminga_managed_ledger::{
    ColdStorage, ColdStorageConfig, ColdStorageError, ManagedLedgerConfig, ManagedLedgerMetrics,
    ManagedLedgers, ManagedLedgersParts, backups as backup_files, salvage,
};

/// The frames and the calls of an AMQP connection, for tests that have no socket.
pub mod amqp {
    pub use geminga_amqp::codec;
    pub use geminga_core::{Accepted, Credentials, Refusal};
    pub use geminga_exchanges::*;
}

/// The core's metrics.
pub mod metrics {
    pub use geminga_core::Metrics;
}

/// The part of a subscription that the simulation runs by itself.
pub mod subscription {
    pub use geminga_core::internals::durable;
}
