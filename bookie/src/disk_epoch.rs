//! The epoch of a directory. Of all directories that were formatted as one disk of an incarnation, only that with the highest epoch
//! may serve, because the others lack what it has acknowledged (D17).
//!
//! The store's cookie has the epochs too, for the case that the newest directory is out of reach.

use std::io;

use bytes::{Buf, BufMut};
use geminga_metadata::{Compare, Op, Revision, SharedStore, StoreError, Txn, TxnOutcome, keys};
use geminga_runtime::disk::{Disk, OpenMode};
use prost::Message;

use crate::{cookie::StoreCookie, journal::format::crc32c};

/// A directory without this file has epoch 0.
pub(crate) const NAME: &str = "epoch";
const BYTES: usize = 8 + 4;

/// An epoch that is higher than all earlier ones, also after a restore of the store.
pub(crate) fn next(generation: u8, revision: Revision) -> u64 {
    u64::from(generation) << 56 | revision.0.cast_unsigned()
}

/// The content of the file.
pub(crate) fn encode(epoch: u64) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(BYTES);
    bytes.put_u64_le(epoch);
    bytes.put_u32_le(crc32c(&bytes));
    bytes
}

/// The directory's epoch. Blocking.
pub(crate) fn read(disk: &dyn Disk) -> io::Result<u64> {
    if !disk.list()?.iter().any(|name| name == NAME) {
        return Ok(0);
    }
    let mut bytes = [0u8; BYTES];
    let got = disk.open(NAME, OpenMode::Read)?.read_at(&mut bytes, 0)?;
    let epoch = (&bytes[..]).get_u64_le();
    if got < BYTES || encode(epoch) != bytes {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "the file `epoch` is damaged"));
    }
    Ok(epoch)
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
