//! The charges for the memory that protocols hold for their clients.

use super::{Accepted, CoreHandle, Session};
use crate::{errors::Refusal, limits::GroupMemory, listener::UnsentBytes};

impl Accepted {
    /// Charges bytes that wait for this connection's client.
    #[must_use]
    pub fn charge_unsent(&self, bytes: usize) -> UnsentBytes {
        self.connection.charge_unsent(bytes)
    }
}

impl Session {
    /// Charges a publish of this size, which arrives over HTTP/2, in place of this request's previous one. Call it for each piece.
    ///
    /// # Errors
    /// BUSY during the memory alarm, beyond the tenant's share.
    pub fn charge_received(&self, bytes: u64) -> Result<(), Refusal> {
        self.connection.charge_received(bytes)
    }
}

impl CoreHandle {
    #[must_use]
    pub fn group_memory(&self) -> GroupMemory {
        GroupMemory(Some(self.shared.shares.clone()))
    }
}
