//! Ledger storage, which locates entries: memory tables, tables on disk and checkpoints.

pub(crate) mod checkpoint;
pub(crate) mod checkpointer;
mod index;
pub(crate) mod look_up;
pub(crate) mod read;
pub(crate) mod rows;
pub(crate) mod spans;
pub(crate) mod table;
