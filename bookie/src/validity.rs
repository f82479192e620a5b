//! Determines which rows of a ledger are valid after it moved away and came back (D13). Rows of the dropped copy may remain in
//! index files and journal files, and are ignored.

/// A record's location: journal file, then position. Later records have higher locations, even after a copy forward.
pub type Place = (u64, u64);

/// The valid rows of a ledger. A ledger that moved away has none, unless it came back afterwards (D13).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Validity {
    /// It never moved away.
    All,
    /// It came back. Rows before this location belong to the dropped copy.
    From(Place),
    /// It moved away, or was Deleted.
    Nothing,
}

impl Validity {
    /// Whether a file may have valid rows. A run is judged by the journal file that was current when the run was created: its rows
    /// were valid then, and are invalid if the ledger has since left and come back.
    #[must_use]
    pub fn reaches(self, file: u64, copied_at: Option<u64>) -> bool {
        match self {
            Self::All => true,
            Self::From((begin, _)) => copied_at.map_or(file >= begin, |at| at > begin),
            Self::Nothing => false,
        }
    }
}
