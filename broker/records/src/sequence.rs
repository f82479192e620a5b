//! The sequence numbers with which a batch is published, for producers that number their records as Kafka's do.
//!
//! Such producers open no stream, count from 0 in each epoch, wrap at 2³¹, and may begin anywhere. Their numbers become sequences
//! that only rise, so that an older epoch lies below a later one:
//!
//! ```text
//! sequence = | epoch: 15 bits | wraps: 17 bits | number: 31 bits | + 1
//! ```

use bytes::Bytes;

/// Entries and deduplication snapshots store producer ids, so this text cannot change.
const WRAPPING_PREFIX: &str = "session:kafka:";

/// The rule by which deduplication checks a producer's sequence numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SequenceRule {
    /// The producer opens a stream, and each batch names the last sequence of the batch before it.
    Chained,
    /// The producer's batches have a [`WrappingSequence`].
    Wrapping,
}

impl SequenceRule {
    /// The rule of the producer with this id.
    #[inline]
    #[must_use]
    pub fn of(producer: &[u8]) -> Self {
        if producer.starts_with(WRAPPING_PREFIX.as_bytes()) {
            Self::Wrapping
        } else {
            Self::Chained
        }
    }
}

/// The producer id and the sequences of one batch under [`SequenceRule::Wrapping`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WrappingSequence {
    pub producer: Bytes,
    pub prev: u64,
    pub lo: u64,
    pub hi: u64,
}

impl WrappingSequence {
    /// The id shared by all producers that have none. Their batches follow each other as they come.
    pub const ANONYMOUS: &str = "session:kafka:-";
    /// The position of the epoch in a sequence.
    pub const EPOCH_SHIFT: u32 = 48;

    /// For a batch of `count` records. `place` is the producer's id, epoch and first number, if it is idempotent. `follows`: an earlier batch of the
    /// producer has no receipt, so it must not begin with this one.
    #[must_use]
    pub fn new(place: Option<(u64, u16, u32)>, count: u32, follows: bool) -> Self {
        Self::named_by(Self::name_of, place, count, follows)
    }

    /// The name of the idempotent producer with this id.
    #[must_use]
    pub fn name_of(id: u64) -> Bytes {
        format!("{WRAPPING_PREFIX}{id}").into()
    }

    /// As [`Self::new`], for a caller that remembers the result of [`Self::name_of`].
    #[must_use]
    pub fn named_by(
        name_of: impl FnOnce(u64) -> Bytes,
        place: Option<(u64, u16, u32)>,
        count: u32,
        follows: bool,
    ) -> Self {
        let (producer, lo) = match place {
            Some((id, epoch, number)) => {
                (name_of(id), (u64::from(epoch) << Self::EPOCH_SHIFT) + u64::from(number) + 1)
            }
            None => (Bytes::from_static(Self::ANONYMOUS.as_bytes()), 1),
        };
        Self { producer, prev: u64::from(follows), lo, hi: lo + u64::from(count.max(1)) - 1 }
    }

    /// The id, the epoch and the number that a stored sequence of this producer stands for; none for any other producer.
    #[must_use]
    pub fn place_of(producer: &[u8], sequence: u64) -> Option<(u64, u16, u32)> {
        let id = str::from_utf8(producer).ok()?.strip_prefix(WRAPPING_PREFIX)?.parse().ok()?;
        let sequence = sequence.checked_sub(1)?;
        Some((id, (sequence >> Self::EPOCH_SHIFT) as u16, sequence as u32 & (u32::MAX >> 1)))
    }
}
