//! The files that hold entries, rows and checkpoints. This module knows nothing of a running bookie's state.

pub(crate) mod checkpoint;
pub(crate) mod files;
pub(crate) mod rows;
pub(crate) mod table;
