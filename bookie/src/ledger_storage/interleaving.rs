//! Decides whether a journal file is worth sorting. Pure.
//!
//! A span is a part of a file that belongs mostly to one ledger. A file is interleaved if the blocks of its short spans amount to an
//! eighth of its entries. So a few small entries between large batches do not cause those to be written twice.

use geminga_proto::ids::LedgerId;
use geminga_runtime::disk::BLOCK_BYTES;

use crate::fencing::Row;

/// The spans of one file, from its rows in the order of their keys.
#[derive(Debug, Default)]
pub(crate) struct Interleaving {
    short_bytes: u64,
    entry_bytes: u64,
    /// The bytes of the blocks of short spans, without the last span.
    scattered_bytes: u64,
    last: Span,
}

#[derive(Debug, Default)]
struct Span {
    ledger: Option<LedgerId>,
    start: u64,
    end: u64,
    entry_bytes: u64,
}

impl Interleaving {
    pub(crate) fn new(short_bytes: u64) -> Self {
        Self { short_bytes, ..Self::default() }
    }

    pub(crate) fn add(&mut self, ledger: LedgerId, row: &Row) {
        let (ledger, bytes) = (Some(ledger), u64::from(row.length));
        let (end, together) = (row.position + bytes, self.last.entry_bytes + bytes);
        self.entry_bytes += bytes;
        let follows = self.last.ledger == ledger && self.last.end <= row.position;
        if follows && end - self.last.start <= together + together / 4 {
            (self.last.end, self.last.entry_bytes) = (end, together);
        } else {
            self.scattered_bytes = self.scattered_bytes();
            self.last = Span { ledger, start: row.position, end, entry_bytes: bytes };
        }
    }

    /// The bytes that the device reads for all short spans, at least.
    pub(crate) fn scattered_bytes(&self) -> u64 {
        let last = if self.last.entry_bytes < self.short_bytes { self.last.entry_bytes } else { 0 };
        self.scattered_bytes + last.next_multiple_of(BLOCK_BYTES as u64)
    }

    pub(crate) fn is_interleaved(&self) -> bool {
        8 * self.scattered_bytes() > self.entry_bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A file in which each ledger in turn adds an entry of its length, followed by `padding`.
    fn is_interleaved(lengths: &[u32], padding: u64) -> bool {
        let turn = u64::from(lengths.iter().sum::<u32>()) + padding;
        let (mut file, mut first) = (Interleaving::new(64 << 10), 0);
        for (ledger, &length) in (1u64..).zip(lengths) {
            for position in (0..1_000u64).map(|n| first + n * turn) {
                file.add(LedgerId(ledger), &Row { file: 1, position, length, digest: 0 });
            }
            first += u64::from(length);
        }
        file.is_interleaved()
    }

    #[test]
    fn only_a_file_with_many_short_spans_is_interleaved() {
        assert!(is_interleaved(&[1_000; 100], 0));
        assert!(is_interleaved(&[16_000; 2], 0));
        assert!(is_interleaved(&[100], 3_996), "each entry has a block");
        assert!(!is_interleaved(&[1_000], 8), "one ledger");
        assert!(!is_interleaved(&[100_000; 100], 2_000), "large batches");
        assert!(!is_interleaved(&[100_000, 100_000, 60, 60], 2_000), "and their cursors");
    }
}
