//! Offload: closed ledgers move to cold storage (docs/internals/protocol.md, "Offload", X1 to X5).
//!
//! Promise: a ledger is deleted on bookies only after the lag has passed and [`check`] has read its objects back again (X2, X3); an
//! object is deleted only by [`janitor`], which must have read the list and found its uuid nowhere (X4). Whatever fails or
//! stays unknown in between leaves more copies than needed, never fewer.
//!
//! Main path: [`plan`] says what is due; the segment's owner (`segment/offload.rs`) makes each step of an [`Offload`] one change
//! of the list; [`upload`] writes the objects into cold storage (`cold/`), where `read.rs` finds them.
//! What it deliberately does not know: topics' names, tenants, who reads.

pub(crate) mod census;
pub(crate) mod check;
pub(crate) mod janitor;
pub(crate) mod plan;
pub(crate) mod upload;
pub(crate) mod verify;

pub use crate::{
    cold::{ColdStorage, ColdStorageConfig, ColdStorageError, store},
    list::{Object, Offload, Stage},
    policy::{BacklogAction, TierPolicy},
};
pub use janitor::SweepError;
