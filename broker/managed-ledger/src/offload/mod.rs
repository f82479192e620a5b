//! Offload: closed ledgers move to cold storage (docs/internals/protocol.md, "Offload", X1 to X5).
//!
//! Guarantee: a ledger is deleted on bookies only after the lag has passed and [`check`] has read its objects back again (X2, X3).
//! Only [`janitor`] deletes an object, after it has read the list and not found the object's uuid (X4). A failure or unknown
//! outcome in between leaves more copies than needed, never fewer.
//!
//! Main path: [`plan`] decides what is due; the segment's owner (`segment/offload.rs`) makes each step of an [`Offload`] one change
//! of the list; [`upload`] writes the objects into cold storage (`cold/`), where `read.rs` finds them. The module deliberately does
//! not know about topic names, tenants or readers.
//!
//! A ledger with references to staging objects is offloaded whatever the policy says (DL7). The uploads of such ledgers share
//! their reads in a [`pass`], as [`merge`] decides.

pub(crate) mod check;
pub(crate) mod inventory;
pub(crate) mod janitor;
pub(crate) mod merge;
pub(crate) mod pass;
pub(crate) mod plan;
pub(crate) mod upload;
pub(crate) mod verify;

pub use crate::{
    cold::{ColdStorage, ColdStorageConfig, ColdStorageError, store},
    list::{Object, Offload, Stage},
    policy::{BacklogAction, TierPolicy},
};
pub use janitor::SweepError;
