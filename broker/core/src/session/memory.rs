//! The charges for the memory that protocols hold for their clients.

use super::{Accepted, CoreHandle, Session};
use crate::{
    errors::Refusal,
    limits::{ByteCharge, GroupMemory, Pool},
    listener::UnsentBytes,
};

impl Accepted {
    /// Charges bytes that wait for this connection's client.
    #[must_use]
    pub fn charge_unsent(&self, bytes: usize) -> UnsentBytes {
        self.connection.charge_unsent(bytes)
    }

    /// Resolves when the caller must reset a consume stream that another broker relays, since memory is short and its client does not
    /// read. `position` is the stream's written bytes, while more of them wait.
    pub async fn relayed_stream_stalled(self, position: impl Fn() -> Option<u64>) {
        let parts = &self.shared.config.limits.parts;
        let tenant = self.connection.unsent().stream_stalled(parts, position).await;
        tracing::warn!(broker = %self.peer(), tenant = tenant.name(), "memory is short: ending a relayed stream whose client has stopped reading; lower its prefetch");
        self.shared.metrics.memory.evictions.inc();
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

    /// Charges state that only saves a consumer work to the tenant's memory for groups. False if the caller must drop it soon: half
    /// of that memory is left to the groups, which cannot do without it.
    pub fn charge_optional(&self, charge: &mut ByteCharge, bytes: u64) -> bool {
        if charge.bytes() == 0 {
            *charge = self.connection.tenant().charge_bytes(Pool::GroupBytes, 0);
        }
        let (before, spared) = (charge.bytes(), self.shared.config.limits.groups_bytes_max / 2);
        charge.resize(bytes);
        bytes <= before || charge.may_grow(spared)
    }
}

impl CoreHandle {
    #[must_use]
    pub fn group_memory(&self) -> GroupMemory {
        GroupMemory(Some(self.shared.shares.clone()))
    }
}
