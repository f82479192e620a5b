//! The values that a benchmark sends: each starts with a timestamp and a message number.

use std::time::Duration;

use bytes::{Buf, BufMut};
use geminga_client::Message;

/// The smallest value.
pub(super) const STAMP_BYTES: usize = 16;

#[derive(Clone, Copy, Debug)]
pub(super) struct Stamp {
    /// When the message was sent, or due, since the bench began.
    pub(super) at: Duration,
    pub(super) number: u64,
}

impl Stamp {
    pub(super) fn of(mut value: &[u8]) -> Self {
        let mut next = || value.try_get_u64_le().unwrap_or_default();
        Self { at: Duration::from_nanos(next()), number: next() }
    }
}

/// Makes values of one size; their tail looks like text, so that compression has something to do.
pub(super) struct Values {
    tail: Vec<u8>,
}

impl Values {
    pub(super) fn new(size: usize) -> Self {
        let text = b"the quick brown fox jumps over the lazy dog; ".iter().copied().cycle();
        Self { tail: text.take(size - STAMP_BYTES).collect() }
    }

    pub(super) fn message(&self, stamp: Stamp) -> Message {
        let mut value = Vec::with_capacity(STAMP_BYTES + self.tail.len());
        value.put_u64_le(stamp.at.as_nanos() as u64);
        value.put_u64_le(stamp.number);
        value.put_slice(&self.tail);
        Message::new(value)
    }
}
