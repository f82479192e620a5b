//! The journal: groups of records, each with one write and one sync, and their replay at a start. `journal_writer.rs` writes them.

pub mod format;
pub(crate) mod queue;
pub(crate) mod recent;
pub mod replay;
pub(crate) mod scan;
