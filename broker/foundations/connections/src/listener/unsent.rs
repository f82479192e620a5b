//! Charges the bytes that wait for a client to its tenant, in whichever buffer they are, and finds the clients that do not read.

use std::sync::Arc;

use geminga_base::config::MemoryParts;
use parking_lot::Mutex;
use tokio::time::sleep;

use crate::limits::{ByteCharge, ResourcePool, TenantAccount, TenantShares, is_large};

/// A client that reads less than this, or less than a sixteenth of what waits, has stalled. Its other streams may go on.
const PROGRESS_BYTES: u64 = 64 << 10;

/// Some of the bytes that wait for a connection. They count until this is dropped. The default counts for nobody.
#[derive(Debug, Default)]
pub struct UnsentBytes {
    account: Option<Arc<UnsentAccount>>,
    bytes: u64,
}

/// All of a connection's. They count for the tenant of its latest request before they began to wait.
#[derive(Debug, Default)]
pub struct UnsentAccount(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    bytes: u64,
    charge: ByteCharge,
    /// The bytes to write before the connection counts as reading. Zero once nothing is charged.
    owed_bytes: u64,
    written_bytes: u64,
    /// It carries the streams of many clients, so it is neither held back nor closed for some of them.
    is_of_broker: bool,
}

impl UnsentBytes {
    pub fn new(account: Option<Arc<UnsentAccount>>) -> Self {
        Self { account, bytes: 0 }
    }

    /// Other bytes of the same connection.
    #[must_use]
    pub fn another(&self, bytes: usize) -> Self {
        let mut other = Self::new(self.account.clone());
        other.resize(bytes);
        other
    }

    pub(super) fn is_client_behind(&self) -> bool {
        self.account.as_ref().is_some_and(|account| account.is_client_behind())
    }

    /// Resolves when the client has stalled at a large answer, while readers of its tenant wait for the memory of converted batches.
    /// If the rest of that answer keeps some of this memory, the caller closes the connection.
    pub async fn stalled_while_conversions_wait(&self, parts: &MemoryParts) {
        let Some(account) = self.account.as_ref().filter(|_| is_large(self.bytes)) else {
            return std::future::pending().await;
        };
        loop {
            let before = account.0.lock().written_bytes;
            sleep(parts.stall_max).await;
            let has_stalled = account.0.lock().written_bytes < before + PROGRESS_BYTES;
            if has_stalled && account.tenant().awaits_conversions() {
                return;
            }
        }
    }

    pub fn resize(&mut self, bytes: usize) {
        let before = std::mem::replace(&mut self.bytes, bytes as u64);
        if let Some(account) = self.account.as_ref().filter(|_| before != self.bytes) {
            let state = &mut *account.0.lock();
            state.bytes = state.bytes + self.bytes - before;
            state.charge.resize(ByteCharge::in_steps(state.bytes));
            if state.charge.bytes() == 0 {
                state.owed_bytes = 0;
            }
        }
    }
}

impl Drop for UnsentBytes {
    fn drop(&mut self) {
        self.resize(0);
    }
}

impl UnsentAccount {
    pub(super) fn count_for(&self, tenant: &TenantAccount) {
        let charge = &mut self.0.lock().charge;
        if charge.bytes() == 0 && !charge.is_for(tenant.name()) {
            *charge = tenant.charge_bytes(ResourcePool::UnsentBytes, 0);
        }
    }

    pub fn tenant(&self) -> TenantAccount {
        self.0.lock().charge.tenant()
    }

    pub fn count_for_named(&self, tenant: &str, shares: &TenantShares) {
        if !self.0.lock().charge.is_for(tenant) {
            self.count_for(&shares.of(tenant));
        }
    }

    /// Whether the connection's client has yet to read a chargeable amount.
    pub fn is_client_behind(&self) -> bool {
        let state = self.0.lock();
        !state.is_of_broker && state.charge.bytes() > 0
    }

    pub(super) fn note_broker(&self) {
        self.0.lock().is_of_broker = true;
    }

    pub(super) fn note_written(&self, bytes: usize) {
        let state = &mut *self.0.lock();
        state.owed_bytes = state.owed_bytes.saturating_sub(bytes as u64);
        state.written_bytes += bytes as u64;
    }

    /// Resolves when the client has stalled while its tenant has too much unsent. Returns that tenant.
    pub(super) async fn stalled(&self, parts: &MemoryParts) -> TenantAccount {
        loop {
            parts.alarm.raised().await;
            {
                let state = &mut *self.0.lock();
                let bytes = if state.is_of_broker { 0 } else { state.charge.bytes() };
                state.owed_bytes = bytes.min(PROGRESS_BYTES).max(bytes / 16);
            }
            sleep(parts.stall_max).await;
            let state = self.0.lock();
            if state.owed_bytes > 0 && state.charge.tenant().has_too_much_unsent() {
                return state.charge.tenant();
            }
        }
    }

    /// As [`Self::stalled`], for one stream of another broker. `position` is the stream's written bytes, while more of them wait.
    pub async fn stream_stalled(
        &self,
        parts: &MemoryParts,
        position: impl Fn() -> Option<u64>,
    ) -> TenantAccount {
        loop {
            parts.alarm.raised().await;
            let before = position();
            sleep(parts.stall_max).await;
            let has_stalled = before.is_some() && position() == before;
            let state = self.0.lock();
            if has_stalled && state.is_of_broker && state.charge.tenant().has_too_much_unsent() {
                return state.charge.tenant();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use geminga_base::{config::BrokerLimits, metrics::BrokerMetrics};
    use tokio::time::timeout;

    use super::*;
    use crate::limits::ConversionMemory;

    #[tokio::test(start_paused = true)]
    async fn a_client_holds_up_conversions_only_without_progress_and_while_others_wait() {
        let limits = BrokerLimits::default();
        let (parts, account) = (&limits.parts, Arc::<UnsentAccount>::default());
        let shares = TenantShares::new(&limits, &BrokerMetrics::default());
        account.count_for_named("acme", &shares);
        let (memory, long) = (ConversionMemory::of(&shares, "acme"), 3 * parts.stall_max);
        let _held = memory.charge(limits.dispatch_bytes_max).await;
        let unsent = UnsentBytes::new(Some(Arc::clone(&account))).another(1 << 20);
        let mut holds_up = pin!(unsent.stalled_while_conversions_wait(parts));
        assert!(timeout(long, &mut holds_up).await.is_err());
        let mut waiting = pin!(memory.charge(1 << 20));
        assert!(futures::poll!(&mut waiting).is_pending());
        for _ in 0..10 {
            account.note_written(PROGRESS_BYTES as usize);
            assert!(timeout(parts.stall_max / 2, &mut holds_up).await.is_err());
        }
        assert!(timeout(long, holds_up).await.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_has_stalled_only_during_the_alarm_beyond_its_share_and_without_progress() {
        let limits = BrokerLimits::default();
        let (parts, account) = (&limits.parts, Arc::<UnsentAccount>::default());
        account.count_for_named("acme", &TenantShares::new(&limits, &BrokerMetrics::default()));
        let (share, long) = (parts.deliveries_bytes as usize, 3 * parts.stall_max);
        let mut unsent = UnsentBytes::new(Some(Arc::clone(&account))).another(2 * share);
        let mut stalled = pin!(account.stalled(parts));
        assert!(timeout(long, &mut stalled).await.is_err());
        parts.alarm.set(true);
        unsent.resize(share);
        assert!(timeout(long, &mut stalled).await.is_err());
        unsent.resize(2 * share);
        for _ in 0..10 {
            account.note_written(share / 8);
            assert!(timeout(parts.stall_max / 2, &mut stalled).await.is_err());
        }
        assert_eq!(timeout(long, stalled).await.unwrap().name(), "acme");
    }
}
