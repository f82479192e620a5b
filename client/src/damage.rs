//! Describes messages that cannot be decoded and are skipped.

use geminga_proto::records::Damaged;

use crate::error::Error;

/// A range of messages in a segment that cannot be decoded. Later messages can still be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("segment {segment}, offsets {first} to {last}: {why}; go on from {}", last.saturating_add(1))]
#[non_exhaustive]
pub struct Damage {
    /// The segment.
    pub segment: u32,
    /// The first offset.
    pub first: u64,
    /// The last one, inclusive.
    pub last: u64,
    /// The reason why they cannot be decoded.
    pub why: String,
}

impl Damage {
    pub(crate) fn new(segment: u32, (first, last): (u64, u64), Damaged(why): Damaged) -> Self {
        Self { segment, first, last, why }
    }
}

impl From<Damage> for Error {
    fn from(damage: Damage) -> Self {
        Self::Damaged(damage.to_string())
    }
}
