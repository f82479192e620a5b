//! Ledger storage, which locates entries: memory tables, tables on disk and checkpoints. Their formats are in `storage_files/`.

pub(crate) mod checkpointer;
mod index;
pub(crate) mod interleaving;
pub(crate) mod live;
pub(crate) mod look_up;
pub(crate) mod read;
pub(crate) mod spans;
pub(crate) mod table_io;
