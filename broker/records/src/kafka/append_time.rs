//! `LogAppendTime`: a flag in the batch's head makes its largest timestamp the timestamp of every record. Pure.
//!
//! The listener sets the flag, and the segment's owner writes the time when it gives the batch its offset. So these times do not fall
//! from one offset to the next, and equal the publish times.

use bytes::{Bytes, BytesMut};

use super::{ATTRIBUTES_AT, Batch, LOG_APPEND_TIME, MAX_TIME_AT, sealed, set};

impl Batch<'_> {
    /// The timestamp of all records, if the broker gave it.
    #[must_use]
    pub fn append_time_ms(self) -> Option<i64> {
        (self.attributes() & LOG_APPEND_TIME != 0).then(|| self.max_time_ms())
    }

    /// A copy that gets its timestamp, and with that its checksum, when it is published.
    #[must_use]
    pub fn for_append_time(self) -> Bytes {
        let mut batch = BytesMut::from(&self.0[..]);
        set(&mut batch, ATTRIBUTES_AT, (self.attributes() | LOG_APPEND_TIME).to_be_bytes());
        batch.freeze()
    }
}

pub(crate) fn has_append_time(payload: &Bytes) -> bool {
    Batch::of(payload).is_ok_and(|batch| batch.append_time_ms().is_some())
}

/// Writes the publish time into a batch of [`Batch::for_append_time`]. Any other payload is returned as it is.
pub(crate) fn with_append_time(payload: Bytes, publish_time_ms: u64) -> Bytes {
    if !has_append_time(&payload) {
        return payload;
    }
    let mut batch = BytesMut::from(payload);
    set(&mut batch, MAX_TIME_AT, publish_time_ms.to_be_bytes());
    sealed(batch)
}
