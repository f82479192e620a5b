//! Encodes messages for a vectored write: small fields are copied together, and large payloads stay where they are.

use std::{collections::VecDeque, io::IoSlice};

use bytes::{Buf, BufMut, Bytes, BytesMut};

/// A shorter payload is copied: that costs less than a slice of its own in a write.
pub const COPIED_BELOW_BYTES: usize = 4_096;
/// The least that a [`PieceWriter`] allocates.
const BUFFER_BYTES_MIN: usize = 1_024;

/// Bytes in any number of pieces. A single piece needs no allocation.
#[derive(Debug, Default)]
pub struct Pieces {
    /// Empty only if the rest is.
    first: Bytes,
    rest: VecDeque<Bytes>,
    bytes: usize,
}

impl Pieces {
    fn push(&mut self, piece: Bytes) {
        self.bytes += piece.len();
        if self.first.is_empty() {
            self.first = piece;
        } else if !piece.is_empty() {
            self.rest.push_back(piece);
        }
    }
}

impl From<Bytes> for Pieces {
    fn from(whole: Bytes) -> Self {
        Self { bytes: whole.len(), first: whole, rest: VecDeque::new() }
    }
}

impl Buf for Pieces {
    #[inline]
    fn remaining(&self) -> usize {
        self.bytes
    }

    #[inline]
    fn chunk(&self) -> &[u8] {
        &self.first
    }

    fn chunks_vectored<'a>(&'a self, slices: &mut [IoSlice<'a>]) -> usize {
        let pieces = std::iter::once(&self.first).filter(|_| self.bytes > 0).chain(&self.rest);
        slices.iter_mut().zip(pieces).map(|(slice, piece)| *slice = IoSlice::new(piece)).count()
    }

    fn advance(&mut self, mut count: usize) {
        self.bytes -= count;
        while count >= self.first.len()
            && let Some(next) = self.rest.pop_front()
        {
            count -= std::mem::replace(&mut self.first, next).len();
        }
        self.first.advance(count);
    }
}

/// A buffer that keeps a large [`Bytes`] given to [`BufMut::put`] as a piece of its own. Protobuf's encoder passes its fields so.
/// The memory for all other bytes is reused once the pieces that were taken are dropped.
#[derive(Debug, Default)]
pub struct PieceWriter {
    done: Pieces,
    pub(crate) open: BytesMut,
}

impl PieceWriter {
    /// Bytes written since the last [`Self::take`].
    #[must_use]
    pub fn written(&self) -> usize {
        self.done.bytes + self.open.len()
    }

    /// Prepares for a message of this length.
    pub fn expect(&mut self, bytes: usize) {
        // Most of a long message is payload, which is not copied.
        let copied = if bytes < COPIED_BELOW_BYTES { bytes } else { BUFFER_BYTES_MIN / 4 };
        if !self.open.try_reclaim(copied) {
            self.open.reserve(copied.max(BUFFER_BYTES_MIN));
        }
    }

    /// Appends these bytes: a copy if they are short, or else as a piece of their own.
    pub(crate) fn copy_or_keep(&mut self, mut bytes: impl Buf) {
        if bytes.remaining() < COPIED_BELOW_BYTES {
            return self.open.put(bytes);
        }
        self.done.push(self.open.split().freeze());
        self.done.push(bytes.copy_to_bytes(bytes.remaining()));
    }

    /// Takes all that was written.
    pub fn take(&mut self) -> Pieces {
        self.done.push(self.open.split().freeze());
        std::mem::take(&mut self.done)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn all_bytes_come_out_in_order_and_large_ones_from_where_they_were(
            lengths in prop::collection::vec(prop_oneof![0..9usize, 4_090..4_100usize], 0..12),
            step in 1..9_000usize,
        ) {
            let parts: Vec<Bytes> =
                lengths.iter().zip(1u8..).map(|(length, byte)| vec![byte; *length].into()).collect();
            let mut writer = PieceWriter::default();
            for part in &parts {
                writer.expect(part.len());
                writer.put(part.clone());
            }
            prop_assert_eq!(writer.written(), lengths.iter().sum::<usize>());
            let mut pieces = writer.take();
            let mut slices = [IoSlice::new(&[]); 32];
            let count = pieces.chunks_vectored(&mut slices);
            for part in parts.iter().filter(|part| part.len() >= COPIED_BELOW_BYTES) {
                prop_assert!(slices[..count].iter().any(|slice| slice.as_ptr() == part.as_ptr()));
            }
            let mut read = Vec::new();
            while pieces.has_remaining() {
                let mut slices = [IoSlice::new(&[]); 32];
                let count = pieces.chunks_vectored(&mut slices);
                prop_assert!(!pieces.chunk().is_empty());
                read.extend(slices[..count].iter().flat_map(|slice| slice.iter()).take(step).copied());
                pieces.advance(step.min(pieces.remaining()));
            }
            prop_assert_eq!((read, writer.written()), (parts.concat(), 0));
        }
    }
}
