//! The epoch of a directory. Of all directories that were formatted as one disk of an incarnation, only that with the highest epoch
//! may serve, because the others lack what it has acknowledged (D17).
//!
//! The store's cookie has the epochs too, for the case that the newest directory is out of reach.

use std::io;

use geminga_metadata::{Compare, Op, Revision, SharedStore, StoreError, Txn, TxnOutcome, keys};
use geminga_runtime::disk::Disk;
use prost::Message;

use crate::{
    cookie::StoreCookie,
    small_file::{self, Found},
};

/// A directory without this file has epoch 0.
pub(crate) const NAME: &str = "epoch";

/// An epoch that is higher than all earlier ones, also after a restore of the store.
pub(crate) fn next(generation: u8, revision: Revision) -> u64 {
    u64::from(generation) << 56 | revision.0.cast_unsigned()
}

/// Saves the directory's epoch. Blocking.
pub(crate) fn write(disk: &dyn Disk, epoch: u64) -> io::Result<()> {
    small_file::write(disk, NAME, &epoch.to_le_bytes())
}

/// The directory's epoch. Blocking.
pub(crate) fn read(disk: &dyn Disk) -> io::Result<u64> {
    match small_file::read(disk, NAME)? {
        Found::Missing => Ok(0),
        Found::Damaged => {
            Err(io::Error::new(io::ErrorKind::InvalidData, "the file `epoch` is damaged"))
        }
        Found::Whole(bytes) => Ok(u64::from_le_bytes(bytes)),
    }
}

/// The lowest epoch with which a directory may serve as this disk.
pub(crate) fn required(cookie: &StoreCookie, disk: usize) -> u64 {
    cookie.cookie.disk_epochs.get(disk).copied().unwrap_or(0)
}

/// Stores the epochs of all disks, unless the cookie has changed since it was read.
pub(crate) async fn store(
    store: &SharedStore,
    cookie: &StoreCookie,
    epochs: Vec<u64>,
) -> Result<(), StoreError> {
    let mut value = cookie.cookie.clone();
    value.disk_epochs = epochs;
    let key = keys::cookie(&value.bookie_id);
    let txn = Txn::new()
        .when(Compare::ModRevision(key.clone(), cookie.revision))
        .then(Op::put(key, value.encode_to_vec()));
    match store.txn(txn).await? {
        TxnOutcome::Done(_) => Ok(()),
        TxnOutcome::Conflict { .. } => {
            Err(StoreError::Unknown("the bookie's cookie has changed meanwhile".to_owned()))
        }
    }
}
