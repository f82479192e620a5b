//! The totals of a ledger's references to staging objects, and the sizes that follow from them. Pure.

use geminga_proto::storage::v1::{EntryHeader, entry_header as wire};

use super::{Counts, Listed, Stage};
use crate::staging::Reference;

/// The references of a ledger, up to some entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Staged {
    /// The payload bytes that they stand for.
    pub bytes: u64,
    pub references: u64,
}

impl Staged {
    /// The totals up to the entry with this stored header.
    pub(crate) fn of(header: &EntryHeader) -> Self {
        let totals = |wire::Staged { bytes, references }| Self { bytes, references };
        header.staged.map_or_else(Self::default, totals)
    }

    pub(crate) fn to_wire(self) -> Option<wire::Staged> {
        let Self { bytes, references } = self;
        (references > 0).then_some(wire::Staged { bytes, references })
    }

    /// The size of entries that take `length` bytes on bookies, with each reference counted as its payload.
    pub(crate) fn with_payloads(self, length: u64) -> u64 {
        length.saturating_add(self.saved_bytes())
    }

    fn saved_bytes(self) -> u64 {
        self.bytes.saturating_sub(self.references.saturating_mul(Reference::BYTES as u64))
    }
}

impl Counts {
    /// The length of the ledger on bookies.
    #[must_use]
    pub fn ledger_length(&self) -> u64 {
        self.bytes.saturating_sub(self.staged.saved_bytes())
    }
}

impl Listed {
    /// The payload bytes behind the row's references. These leave the bookies with their ledger.
    #[must_use]
    pub fn staged_bytes(&self) -> u64 {
        self.staged().bytes
    }

    /// As [`Self::bookie_bytes`], with each reference counted as its payload.
    pub(crate) fn bytes_to_offload(&self) -> u64 {
        self.staged().with_payloads(self.bookie_bytes())
    }

    pub(super) fn staged(&self) -> Staged {
        match self.stage() {
            Some(Stage::LedgerDeleted) => Staged::default(),
            _ => self.counts.staged,
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_row_counts_payloads_and_still_gives_its_ledgers_length(
            others: u32,
            payloads in prop::collection::vec(256..1_u64 << 24, 0..20),
        ) {
            let staged = Staged { bytes: payloads.iter().sum(), references: payloads.len() as u64 };
            let length = u64::from(others) + staged.references * Reference::BYTES as u64;
            let counts = Counts { bytes: staged.with_payloads(length), staged, ..Counts::default() };
            prop_assert_eq!(counts.bytes, u64::from(others) + staged.bytes);
            prop_assert_eq!(counts.ledger_length(), length);
            let header = EntryHeader { staged: staged.to_wire(), ..EntryHeader::default() };
            prop_assert_eq!(Staged::of(&header), staged);
        }
    }
}
