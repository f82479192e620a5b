//! The settings of diskless topics.

use std::time::Duration;

use super::MIB;

/// The times and sizes of staging objects. No memory is taken before a topic is diskless.
#[derive(Clone, Debug)]
pub struct DisklessConfig {
    /// The time from an object's first payload to its upload.
    pub linger: Duration,
    /// An object is uploaded at once when it has this size. Only an object with one payload is larger.
    pub object_bytes: u64,
    /// The memory of uploaded and fetched objects.
    pub cache_bytes: u64,
    /// The payloads that wait for their upload. Reads from the store take as much again, and reads from other brokers half as much.
    pub buffer_bytes: u64,
    /// The time between two generations of staging objects, and between two rounds of their collector.
    pub generation_interval: Duration,
    /// The age at which a ledger with references is consolidated. The code that starts a broker copies it to its managed ledgers.
    pub ledger_age: Duration,
}

impl Default for DisklessConfig {
    fn default() -> Self {
        Self {
            linger: Duration::from_millis(250),
            object_bytes: 8 * MIB,
            cache_bytes: 128 * MIB,
            buffer_bytes: 64 * MIB,
            generation_interval: Duration::from_secs(120),
            ledger_age: Duration::from_secs(300),
        }
    }
}
