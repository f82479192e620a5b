//! Starts and stops a broker: the core, and the protocols on top of it.

mod broker;

pub use broker::{Broker, BrokerParts, Held, StartError};
pub use geminga_core::{
    catalog, config,
    config::{BackupConfig, BrokerConfig, Limits},
    errors, limits, listener, metrics, ownership, presence, restore, subscription,
};
/// What a broker's segments are made of, for the code that starts a broker.
pub use geminga_managed_ledger::{
    ColdStorage, ColdStorageConfig, ColdStorageError, ManagedLedgerConfig, ManagedLedgerMetrics,
    ManagedLedgers, ManagedLedgersParts, backups as backup_files, salvage,
};
