//! The public types of recovery.

use geminga_metadata::{StoreError, Txn};
use geminga_proto::ids::{EntryId, Epoch, LedgerId};

use crate::metadata::{Fragment, LedgerMetadata, MetadataError, RecoveryNonce, Versioned};

/// The step into recovery (R1), to be merged into the caller's transaction (TK1).
#[derive(Clone, Debug)]
pub struct RecoveryStart {
    pub id: LedgerId,
    pub nonce: RecoveryNonce,
    /// Compares the ledger's revision; puts the value under recovery.
    pub txn: Txn,
    /// The value that `txn` writes. `Versioned::changed` with the transaction's revision gives the argument for `recover`.
    pub metadata: LedgerMetadata,
}

/// The end of a recovered ledger (R7, R8). The caller merges `txn` into its own transaction (TK2).
#[derive(Clone, Debug)]
pub struct Recovered {
    pub id: LedgerId,
    /// The end; none for an empty ledger.
    pub last: Option<EntryId>,
    /// Payload bytes up to `last`.
    pub length: u64,
    /// Compares the ledger's revision and puts the closed value. Also lists the ledger for repair, unless every copy was verified
    /// to exist (R8).
    pub txn: Txn,
    /// The value that `txn` writes.
    pub closed: LedgerMetadata,
    /// The nonce of this recovery.
    pub nonce: RecoveryNonce,
    pub(crate) base: Versioned<LedgerMetadata>,
    pub(crate) private: Vec<Fragment>,
    pub(crate) short: bool,
}

impl Recovered {
    /// The value under recovery this close was built on, with the revision that `txn` compares.
    #[must_use]
    pub fn base(&self) -> &Versioned<LedgerMetadata> {
        &self.base
    }
}

/// A ledger that is closed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClosedLedger {
    pub id: LedgerId,
    /// The end; none for an empty ledger.
    pub last: Option<EntryId>,
    /// Payload bytes.
    pub length: u64,
    pub metadata: LedgerMetadata,
}

/// Why a ledger was not recovered.
#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
    /// Too few bookies answered with certainty; nothing was guessed (R3). Try again later.
    #[error("ledger {ledger} cannot be recovered now: {why}")]
    Incomplete { ledger: LedgerId, why: String },
    /// A later owner recovers it (R1): give up.
    #[error("ledger {ledger} is being recovered by epoch {by}")]
    Superseded { ledger: LedgerId, by: Epoch },
    /// The ledger is deleted, or never existed.
    #[error("ledger {ledger} is gone")]
    Gone { ledger: LedgerId },
    /// The process is stopping; a transaction may be undecided (MD3).
    #[error("recovery of ledger {ledger} was stopped")]
    Stopped { ledger: LedgerId },
    /// The store did not answer. Try again later.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The stored metadata is damaged, and an operator must investigate.
    #[error(transparent)]
    Metadata(#[from] MetadataError),
}
