//! Limits the large batches that were converted for readers by offset, from before the conversion until their last byte is written.
//!
//! A reader waits only while it holds no charge, so readers never wait for each other in a circle. A tenant that holds none gets one
//! of any size, so no batch is too large, and no tenant waits for the clients of another.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::time::timeout;

use super::{ResourcePool, SharePermit, TenantAccount, TenantShares};

/// After this time a reader answers without the batch, and its client asks again.
const WAIT_MAX: Duration = Duration::from_secs(3);

/// The start and end addresses of all bytes that keep a charge. They pass through relays and encoders that know nothing of it.
static CHARGED: Mutex<BTreeMap<usize, usize>> = Mutex::new(BTreeMap::new());

/// A tenant's share of the memory for converted batches.
#[derive(Clone, Debug)]
pub struct ConversionMemory(TenantAccount);

/// Bytes of that memory, until this is dropped.
#[derive(Debug)]
pub struct ConversionCharge(SharePermit);

struct Charged {
    converted: Bytes,
    _charge: ConversionCharge,
}

impl AsRef<[u8]> for Charged {
    fn as_ref(&self) -> &[u8] {
        &self.converted
    }
}

impl Drop for Charged {
    fn drop(&mut self) {
        CHARGED.lock().remove(&self.converted.as_ptr().addr());
    }
}

impl ConversionMemory {
    #[must_use]
    pub fn of(shares: &TenantShares, tenant: &str) -> Self {
        Self(shares.of(tenant))
    }

    /// The charge that the reader has waited for, if that is large enough, or else a new one. None if it would have to wait.
    #[must_use]
    pub fn try_charge(
        &self,
        bytes: u64,
        awaited: Option<ConversionCharge>,
    ) -> Option<ConversionCharge> {
        let awaited = awaited.filter(|charge| charge.0.amount() >= bytes);
        awaited
            .or_else(|| self.0.try_take(ResourcePool::ConvertedBytes, bytes).map(ConversionCharge))
    }

    /// Waits behind the tenant's other readers; none if that takes too long. The caller must hold no other charge. Cancel-safe.
    pub async fn charge(&self, bytes: u64) -> Option<ConversionCharge> {
        let share = self.0.take(ResourcePool::ConvertedBytes, bytes);
        timeout(WAIT_MAX, share).await.ok().map(ConversionCharge)
    }
}

impl ConversionCharge {
    /// Whether these bytes are a slice of some to which a charge is [attached](Self::attach).
    #[must_use]
    pub fn is_kept_by(piece: &Bytes) -> bool {
        let at = piece.as_ptr().addr();
        CHARGED.lock().range(..=at).next_back().is_some_and(|(_, end)| at < *end)
    }

    /// Makes the charge last as long as these bytes and their slices. It shrinks to their size.
    pub fn attach(mut self, converted: &mut Bytes) {
        self.0.shrink_to(converted.len() as u64);
        let addresses = converted.as_ptr_range();
        CHARGED.lock().insert(addresses.start.addr(), addresses.end.addr());
        *converted =
            Bytes::from_owner(Charged { converted: std::mem::take(converted), _charge: self });
    }
}

#[cfg(test)]
mod tests {
    use std::{iter::from_fn, pin::pin};

    use futures::poll;
    use geminga_base::{config::BrokerLimits, metrics::BrokerMetrics};

    use super::*;

    fn tenants() -> [ConversionMemory; 2] {
        let limits = BrokerLimits { dispatch_bytes_max: 9_000, ..BrokerLimits::default() };
        let shares = TenantShares::new(&limits, &BrokerMetrics::default());
        ["acme", "shop"].map(|tenant| ConversionMemory::of(&shares, tenant))
    }

    #[test]
    fn charges_stay_within_the_budget_and_shrink_to_the_converted_size() {
        let [memory, _] = tenants();
        let mut held: Vec<_> = from_fn(|| memory.try_charge(1_000, None)).collect();
        assert_eq!(held.len(), 8);
        let mut converted = Bytes::from(vec![7; 100]);
        held.remove(0).attach(&mut converted);
        assert!(memory.try_charge(1_000, None).is_none());
        assert!(memory.try_charge(900, None).is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn a_batch_beyond_the_budget_passes_alone_until_it_is_written_and_delays_no_other_tenant()
    {
        let [memory, other] = tenants();
        let mut converted = Bytes::from(vec![7; 20_000]);
        memory.try_charge(20_000, None).expect("it is alone").attach(&mut converted);
        let unwritten = converted.slice(19_999..);
        drop(converted);
        assert!(memory.charge(1_000).await.is_none());
        assert!(other.try_charge(1_000, None).is_some());
        let mut next = pin!(memory.charge(20_000));
        assert!(poll!(&mut next).is_pending());
        drop(unwritten);
        assert!(memory.try_charge(1_000, None).is_none(), "the one that waits is first");
        assert!(memory.try_charge(20_000, next.await).is_some());
    }

    #[test]
    fn only_the_slices_of_a_converted_batch_keep_its_charge_and_only_while_it_lasts() {
        let ([memory, _], plain) = (tenants(), Bytes::from(vec![7; 2_000]));
        let mut converted = plain.slice(..1_000);
        memory.try_charge(1_000, None).expect("it is alone").attach(&mut converted);
        assert!(ConversionCharge::is_kept_by(&converted.slice(999..)));
        assert!(!ConversionCharge::is_kept_by(&plain.slice(1_000..)));
        drop(converted);
        assert!(!ConversionCharge::is_kept_by(&plain));
    }
}
