//! Cold storage: a [`store`] holds objects in the format of [`format`], and [`reader`] reads their entries. A [`marker`] tells
//! the cluster's store from any other.

pub(crate) mod format;
mod lru;
pub mod marker;
pub(crate) mod reader;
pub mod store;

pub(crate) use lru::Lru;
pub(crate) use reader::{ColdReader, ObjectLedger};
pub use store::{ColdStorage, ColdStorageConfig, ColdStorageError};
