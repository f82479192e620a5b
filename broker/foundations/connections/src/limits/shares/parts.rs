//! During the memory alarm, each tenant is held to its max-min fair share of three parts of the memory limit.
//!
//! | part | a tenant beyond its share |
//! |---|---|
//! | objects | may only replace those that it has |
//! | publishes | has one read at a time. Those that HTTP/2 has already buffered are refused |
//! | deliveries | gets small reads, for connections that have caught up, and one large answer at a time. Those that have stopped reading are closed |
//!
//! A share is never zero, so an alarm that never ends stops nobody.

use std::{sync::atomic::Ordering::SeqCst, time::Duration};

use geminga_base::config::MemoryParts;
use tokio::time::sleep;

use super::{Holder, ResourcePool, TenantAccount, TenantShares};

/// During the alarm, shares are computed and waiters check them at this interval.
pub const ALARM_TICK: Duration = Duration::from_millis(50);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Part {
    Objects,
    Publishes,
    Deliveries,
}

impl Part {
    pub(super) const ALL: [Self; 3] = [Self::Objects, Self::Publishes, Self::Deliveries];

    pub(super) fn bytes(self, parts: &MemoryParts) -> u64 {
        [parts.objects_bytes, parts.publishes_bytes, parts.deliveries_bytes][self as usize]
    }

    fn pools(self) -> &'static [ResourcePool] {
        match self {
            Self::Objects => &[ResourcePool::ObjectBytes, ResourcePool::GroupBytes],
            Self::Publishes => &[
                ResourcePool::ReadingBytes,
                ResourcePool::ReserveBytes,
                ResourcePool::ReceivedBytes,
                ResourcePool::UncommittedBytes,
                ResourcePool::RoutingBytes,
                ResourcePool::RoutedBatchBytes,
                ResourcePool::PublishBytes,
                ResourcePool::RelayBytes,
                ResourcePool::InboxBytes,
            ],
            Self::Deliveries => &[ResourcePool::UnsentBytes],
        }
    }
}

#[derive(Clone, Copy, Debug)]
struct Demand {
    bytes: u64,
    weight: u64,
}

/// Pure: the bytes for each unit of weight. Tenants below that keep what they have, and the others divide the rest.
fn fair_share(total: u64, mut demands: Vec<Demand>) -> u64 {
    demands.sort_unstable_by_key(|demand| demand.bytes.div_ceil(demand.weight));
    let (mut left, mut weights) = (total, demands.iter().map(|demand| demand.weight).sum::<u64>());
    for Demand { bytes, weight } in demands {
        if weight == weights || bytes > left / weights * weight {
            break;
        }
        (left, weights) = (left - bytes, weights - weight);
    }
    left / weights.max(1)
}

impl Holder {
    fn held_of(&self, part: Part) -> u64 {
        part.pools().iter().map(|pool| self.held[*pool as usize].load(SeqCst)).sum()
    }

    /// Only the pools that clients enter through are held back. Later stages free memory.
    pub(super) fn is_held_back(&self, pool: ResourcePool) -> bool {
        match pool {
            ResourcePool::ReadingBytes => self.exceeds(Part::Publishes, 0),
            ResourcePool::AnswerBytes => self.exceeds(Part::Deliveries, 0),
            ResourcePool::ObjectBytes => {
                // A new stream may open before the one that it replaces has ended.
                let before = self.objects_at_alarm.load(SeqCst);
                self.exceeds(Part::Objects, 0)
                    && self.held[pool as usize].load(SeqCst) >= before + before / 32
            }
            _ => false,
        }
    }

    /// Whether the alarm is raised, and the tenant is more than `margin` bytes beyond its share.
    pub(super) fn exceeds(&self, part: Part, margin: u64) -> bool {
        let share = || self.common.fair_shares[part as usize].load(SeqCst) * self.weight;
        self.common.parts.alarm.is_raised() && self.held_of(part) > share() + margin
    }
}

impl TenantShares {
    /// The bytes that open objects hold beyond their part.
    pub fn borrowed_by_objects(&self) -> u64 {
        let used =
            Part::Objects.pools().iter().map(|pool| self.common.used[*pool as usize].load(SeqCst));
        used.sum::<u64>().saturating_sub(Part::Objects.bytes(&self.common.parts))
    }

    /// Keeps the shares up to date during each alarm. Runs until it is dropped.
    pub async fn follow_alarm(self) {
        let (alarm, metrics) = (&self.common.parts.alarm, &self.common.metrics);
        loop {
            alarm.raised().await;
            for holder in self.known.read().holders.values() {
                let objects = holder.held[ResourcePool::ObjectBytes as usize].load(SeqCst);
                holder.objects_at_alarm.store(objects, SeqCst);
            }
            metrics.alarms.inc();
            metrics.alarm.set(1);
            while alarm.is_raised() {
                let holders: Vec<_> = self.known.read().holders.values().cloned().collect();
                self.divide_among(&holders);
                sleep(ALARM_TICK).await;
            }
            self.divide_among(&[]);
            metrics.alarm.set(0);
        }
    }

    fn divide_among(&self, holders: &[std::sync::Arc<Holder>]) {
        for part in Part::ALL {
            let demands =
                holders.iter().map(|it| Demand { bytes: it.held_of(part), weight: it.weight });
            let share = fair_share(part.bytes(&self.common.parts), demands.collect());
            self.common.fair_shares[part as usize].store(share, SeqCst);
        }
        self.common.freed.iter().for_each(tokio::sync::Notify::notify_waiters);
    }

    /// As [`TenantAccount::has_too_much_unsent`]. It takes no lock without the alarm.
    pub fn has_too_much_unsent(&self, tenant: &str) -> bool {
        self.common.parts.alarm.is_raised() && self.of(tenant).has_too_much_unsent()
    }
}

impl TenantAccount {
    pub fn has_too_many_publishes(&self) -> bool {
        self.holder.as_ref().is_some_and(|holder| holder.exceeds(Part::Publishes, 0))
    }

    /// Resolves during the alarm, when its oversized publish is not the only one, and is larger than an equal share.
    pub(crate) async fn oversized_must_yield(&self, bytes: u64) {
        let Some(holder) = &self.holder else { return std::future::pending().await };
        let common = &holder.common;
        loop {
            common.parts.alarm.raised().await;
            let count = common.used[ResourcePool::Oversized as usize].load(SeqCst);
            if count > 1 && bytes > common.oversized_bytes / count {
                common.metrics.refused_publishes.inc();
                return;
            }
            sleep(ALARM_TICK).await;
        }
    }

    /// Whether the alarm is raised, or the tenant has borrowed as much again as the part for deliveries.
    pub(crate) fn is_short_for_unsent(&self) -> bool {
        self.holder.as_ref().map(|holder| &holder.common.parts).is_some_and(|parts| {
            parts.alarm.is_raised() || self.unsent_bytes() > 2 * parts.deliveries_bytes
        })
    }

    /// The time within which a client that stalls now is closed, if the tenant has too much unsent. Its check may have just begun.
    pub(crate) fn closes_stalled_within(&self) -> Duration {
        self.holder.as_ref().map_or(Duration::ZERO, |holder| 2 * holder.common.parts.stall_max)
    }

    /// Whether its readers wait for the memory of converted batches.
    pub(crate) fn awaits_conversions(&self) -> bool {
        let at = ResourcePool::ConvertedBytes as usize;
        self.holder.as_ref().is_some_and(|holder| holder.waiters[at].load(SeqCst) > 0)
    }

    pub(crate) fn unsent_bytes(&self) -> u64 {
        self.holder.as_ref().map_or(0, |holder| holder.held_of(Part::Deliveries))
    }

    /// Whether its clients must read what they were sent before they get more.
    pub fn has_too_much_unsent(&self) -> bool {
        self.holder.as_ref().is_some_and(|holder| holder.exceeds(Part::Deliveries, 0))
    }
}

#[cfg(test)]
mod tests {
    use std::{iter::from_fn, pin::pin};

    use futures::poll;
    use geminga_base::{config::BrokerLimits, metrics::BrokerMetrics};
    use proptest::prelude::*;

    use super::*;
    use crate::limits::ClientObject;

    proptest! {
        #[test]
        fn shares_fit_the_part_and_none_is_below_an_equal_one(
            total in 0_u64..10_000,
            tenants in prop::collection::vec((0_u64..5_000, 1_u64..=16), 1..12),
        ) {
            let demands = tenants.iter().map(|&(bytes, weight)| Demand { bytes, weight });
            let share = fair_share(total, demands.collect());
            let kept: u64 = tenants.iter().map(|(bytes, weight)| (share * weight).min(*bytes)).sum();
            prop_assert!(kept <= total);
            prop_assert!(share >= total / tenants.iter().map(|it| it.1).sum::<u64>());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_alarm_stops_only_the_largest_tenant_and_never_its_only_publish() {
        let mut limits = BrokerLimits::default();
        (limits.parts.publishes_bytes, limits.parts.objects_bytes) = (1_000, 16 << 20);
        let shares = TenantShares::new(&limits, &BrokerMetrics::default());
        let mut follows = pin!(shares.clone().follow_alarm());
        let [large, small] = ["large", "small"].map(|name| shares.of(name));
        let channels = from_fn(|| large.charge(ClientObject::Channel).ok());
        let _channels: Vec<_> = channels.take(3_200).collect();
        let _routed = large.take(ResourcePool::RoutingBytes, 5_000).await;
        let _read = small.take(ResourcePool::ReadingBytes, 300).await;

        limits.parts.alarm.set(true);
        assert!(poll!(&mut follows).is_pending());
        let replacements: Vec<_> = from_fn(|| large.charge(ClientObject::Channel).ok()).collect();
        assert_eq!(replacements.len(), 100);
        assert!(
            large.charge(ClientObject::Channel).is_err()
                && small.charge(ClientObject::Channel).is_ok()
        );
        let _only = large.try_take(ResourcePool::ReadingBytes, 100).expect("one at a time");
        let mut second = pin!(large.take(ResourcePool::ReadingBytes, 100));
        assert!(small.try_take(ResourcePool::ReadingBytes, 100).is_some());
        assert!(poll!(&mut second).is_pending());

        limits.parts.alarm.set(false);
        sleep(2 * ALARM_TICK).await;
        assert!(poll!(follows).is_pending() && poll!(second).is_ready());
        assert!(large.charge(ClientObject::Channel).is_ok());
    }
}
