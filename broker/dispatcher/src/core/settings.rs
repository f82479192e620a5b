//! The settings and limits of a core.

/// The subscription type, which decides which consumers get messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Exclusive,
    Failover,
    Shared,
    KeyShared,
}

impl Kind {
    /// Whether any consumer may get any message, each for a time.
    #[must_use]
    pub fn is_shared(self) -> bool {
        matches!(self, Self::Shared | Self::KeyShared)
    }
}

/// A subscription's settings, defaults filled in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Policy {
    pub kind: Kind,
    /// The maximum number of deliveries of a message; 0 means no limit.
    pub attempts_max: u32,
    pub backoff_ms: u64,
    pub backoff_ms_max: u64,
    pub lease_ms: u64,
}

impl Policy {
    /// The pause after attempt number `attempt` failed.
    #[must_use]
    pub fn backoff(&self, attempt: u32) -> u64 {
        let doubled = attempt.saturating_sub(1).min(40);
        self.backoff_ms.saturating_mul(1 << doubled).min(self.backoff_ms_max)
    }
}

/// The size and time limits of one core.
#[derive(Clone, Copy, Debug)]
pub struct CoreLimits {
    /// Messages of all consumers that are delivered and not settled.
    pub unacked_messages_max: u64,
    /// The same, of one consumer.
    pub unacked_per_consumer_max: u64,
    pub consumers_max: usize,
    /// Bytes read and not delivered.
    pub read_ahead_bytes_max: u64,
    /// Messages below the frontier that wait for a time, a key or a consumer. Further delayed ones are deferred (L6); other
    /// messages at the limit stop fresh deliveries.
    pub parked_messages_max: u64,
    /// Deferred messages are read again at most this often: each may be so late.
    pub run_pause_ms: u64,
    /// Dead letters whose copy is not stored yet. While there are so many, rejects are refused.
    pub dead_letters_max: usize,
    /// For how long the place of a lost consumer is kept.
    pub grace_ms: u64,
}

/// The owner of a segment, and which segment it is.
#[derive(Clone, Copy, Debug)]
pub struct Owner {
    /// The segment's owner epoch.
    pub epoch: u64,
    pub segment: u32,
    pub segments: u32,
}
