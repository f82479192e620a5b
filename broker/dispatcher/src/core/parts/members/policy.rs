//! The options of one consumer.

/// The way in which a stream's consumer wants to be served, which the caller chooses when it attaches.
#[derive(Clone, Copy, Debug, Default)]
pub struct ConsumerPolicy {
    /// On a shared subscription the consumer gets messages only while no consumer with a lower number can take any; with one active
    /// consumer, only while none with a lower number is attached.
    pub priority: u32,
    pub takeover: ActiveTakeover,
    pub released_credit: ReleasedCredit,
    pub start_reports: StartReports,
    pub backoff: RetryBackoff,
    pub form: DeliveryForm,
    /// The consumer expects a classic queue. It gets no prefetch window, and from now on no fresh message overtakes a ready one.
    pub as_queue: bool,
}

/// The options in force for one consumer: from its [`ConsumerPolicy`], or from its pull calls.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ConsumerOptions {
    pub(crate) takeover: ActiveTakeover,
    pub(crate) released_credit: ReleasedCredit,
    pub(crate) lease_handover: LeaseHandover,
    pub(crate) lease_expiry: LeaseExpiry,
    pub(crate) start_reports: StartReports,
    pub(crate) key_seat: KeySeat,
    pub(crate) backoff: RetryBackoff,
    pub(crate) form: DeliveryForm,
}

/// The form in which a consumer understands scattered messages of one batch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DeliveryForm {
    /// Each offset between them has a record too.
    #[default]
    Dense,
    Sparse,
}

/// The pause after a consumer's failed attempts, however they fail.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum RetryBackoff {
    /// The subscription's backoff, if it has one. Clients of other brokers expect no other pause.
    #[default]
    Stored,
    /// A subscription without a backoff applies the default one.
    StoredOrDefault,
}

/// The behaviour of a consumer that has a higher priority than the single active one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ActiveTakeover {
    #[default]
    Displaces,
    Waits,
}

/// The credit of messages whose attempts a consumer has failed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ReleasedCredit {
    #[default]
    Spent,
    /// The credit is free again at the moment at which the messages return, as in a classic queue.
    Refunded,
}

/// The fate of a consumer's leases at the next owner (L4).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum LeaseHandover {
    /// The consumer claims its messages within the grace period.
    #[default]
    Claimed,
    /// The leases go on without a claim.
    Lasting,
}

/// The meaning of an expired lease (L7).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LeaseExpiry {
    #[default]
    PossibleCrash,
    /// The consumer requests a retry by letting a lease expire.
    FailedAttempt,
}

/// Whether a consumer reports the start of each suspected poison message (L7).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum StartReports {
    #[default]
    Absent,
    /// The consumer needs no reduced prefetch.
    Sent,
}

/// A consumer's seat in the key table (L5).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum KeySeat {
    #[default]
    Own,
    /// The callers without a name take turns on one seat.
    Pool,
}
