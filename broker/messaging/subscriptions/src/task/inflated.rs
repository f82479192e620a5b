//! The uncompressed payload of a compressed batch. It is made at the batch's first cut, and kept for the later ones.

use std::sync::OnceLock;

use bytes::Bytes;
use geminga_proto::records::Records;
use geminga_records::StoredBatch;
use geminga_runtime::budget::{ByteBudget, Permit};

use crate::read_budget;

#[derive(Debug)]
pub(super) struct Inflated {
    /// The dispatcher's limit.
    own: ByteBudget,
    /// The broker's budget for messages on their way to clients.
    shared: ByteBudget,
    kept: OnceLock<(Bytes, [Permit; 2])>,
}

impl Inflated {
    pub(super) fn new(own: &ByteBudget, shared: &ByteBudget) -> Self {
        Self { own: own.clone(), shared: shared.clone(), kept: OnceLock::new() }
    }

    /// None if either budget lacks the bytes, or the batch is damaged.
    pub(super) fn payload(&self, stored: &StoredBatch) -> Option<Bytes> {
        if self.kept.get().is_none() && !read_budget::is_scarce(&self.shared) {
            let bytes = u64::from(stored.header.uncompressed_size);
            let permits = [self.own.try_acquire(bytes)?, self.shared.try_acquire(bytes)?];
            let plain = inflate(stored)?;
            self.kept.get_or_init(|| (plain, permits));
        }
        self.kept.get().map(|kept| kept.0.clone())
    }
}

/// None if the batch is damaged.
pub(super) fn inflate(stored: &StoredBatch) -> Option<Bytes> {
    let (header, payload) = (&stored.header, stored.payload.clone());
    let records = Records::open(header.codec(), header.uncompressed_size, header.count, payload);
    records.ok().map(Records::into_payload)
}
