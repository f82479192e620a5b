//! Rolls over open ledgers that are under-replicated. The replicator never touches an open ledger (A3): its owner rolls it over
//! once enough bookies are writable, and the closed ledger is then re-replicated. The owner also rolls over an open ledger that spans
//! fewer zones than a new one would.

use std::{collections::BTreeMap, time::Duration};

use geminga_metadata::{
    KeyValue, ListedAs, Listing, Listings, RangeRequest, StoreError, TXN_OPS_MAX, keys,
};
use geminga_proto::{
    ids::{LedgerId, SegmentId, TopicId},
    storage::{v1 as wire, v1::ledger_metadata::State},
};
use prost::Message;
use tokio::time::{sleep, timeout};

use crate::Ownership;

/// The interval between checks of the under-replicated ledgers.
const INTERVAL: Duration = Duration::from_secs(10);
/// Every so many checks also look at the zones of the open ledgers.
const ZONE_CHECK_TURNS: u64 = 3;
/// The most ledgers that one check reads because their listings do not name a segment. Every broker reads each of them once.
const UNKNOWN_MAX: usize = 512;

/// A ledger that is not closed and lacks copies, and the segment it belongs to.
struct Short {
    ledger: LedgerId,
    segment: SegmentId,
    ensemble: u32,
}

/// The state of the listed ledgers that this broker has read. It replaces the state in their listings.
#[derive(Default)]
struct Learned(BTreeMap<LedgerId, ListedAs>);

impl Learned {
    /// The listed ledgers that may be open in a segment of this broker. Among unknown ones the newest are most likely to be open.
    fn worth_reading(
        &mut self,
        listed: &[Listing],
        is_ours: impl Fn(SegmentId) -> bool,
    ) -> Vec<LedgerId> {
        self.0.retain(|ledger, _| listed.binary_search_by_key(ledger, |one| one.ledger).is_ok());
        let (mut ours, mut unknown) = (Vec::new(), Vec::new());
        for listing in listed.iter().rev() {
            match self.0.get(&listing.ledger).copied().unwrap_or(listing.state) {
                ListedAs::Open(segment) if is_ours(segment) => ours.push(listing.ledger),
                ListedAs::Unknown => unknown.push(listing.ledger),
                ListedAs::Open(_) | ListedAs::Closed => {}
            }
        }
        ours.extend(unknown.into_iter().take(UNKNOWN_MAX));
        ours
    }

    /// Records a read of the ledger: its segment if it is open, otherwise none.
    fn note(&mut self, ledger: LedgerId, open_in: Option<SegmentId>) {
        self.0.insert(ledger, open_in.map_or(ListedAs::Closed, ListedAs::Open));
    }
}

impl Ownership {
    pub(super) async fn roll_what_lacks_copies(self) {
        let (listings, mut learned) = (Listings::default(), Learned::default());
        let parts = &self.inner.parts;
        parts.tasks.spawn("listings", listings.clone().follow(parts.store.clone()));
        for turn in 1..=u64::MAX {
            sleep(INTERVAL).await;
            if !parts.lease_status.confirmed() {
                continue;
            }
            if let Err(error) = self.roll_listed(&listings, &mut learned).await {
                tracing::debug!(%error, "failed to check for under-replicated ledgers; will retry");
            }
            if turn.is_multiple_of(ZONE_CHECK_TURNS) {
                let served = self.inner.registry.served();
                let ledgers: Vec<_> = served.iter().map(|segment| segment.ledger()).collect();
                if let Err(error) = self.managed().spread_over_zones(&ledgers).await {
                    tracing::debug!(%error, "failed to check the zones of open ledgers; will retry");
                }
            }
        }
    }

    async fn roll_listed(
        &self,
        listings: &Listings,
        learned: &mut Learned,
    ) -> Result<(), StoreError> {
        let wanted = learned.worth_reading(&listings.all(), |segment| self.is_ours(segment));
        let mut ours = Vec::new();
        for some in wanted.chunks(TXN_OPS_MAX) {
            let keys: Vec<_> = some.iter().copied().map(keys::ledger).collect();
            let (_, found) = self.inner.parts.store.get_many(&keys).await?;
            for (ledger, found) in some.iter().zip(&found) {
                let open = found.as_ref().and_then(short);
                learned.note(*ledger, open.as_ref().map(|open| open.segment));
                ours.extend(open.filter(|open| self.is_ours(open.segment)));
            }
        }
        if !ours.is_empty() {
            self.roll(&ours, self.writable_bookies().await?).await;
        }
        Ok(())
    }

    /// Whether this broker has the segment's bundle, or should claim it. Bundles are claimed on first use, so without a client one
    /// whose owner crashed would stay unclaimed.
    pub fn is_ours(&self, segment: SegmentId) -> bool {
        let bundle = self.bundle(segment);
        let is_unclaimed = || self.inner.members.claim_of(bundle).is_none();
        self.inner.claims.is_held(bundle) || (is_unclaimed() && self.is_placed_here(segment))
    }

    async fn writable_bookies(&self) -> Result<u32, StoreError> {
        let prefix = keys::availables();
        let request = RangeRequest { prefix, after: None, limit: 0, at: None };
        let page = self.inner.parts.store.range(request).await?;
        let writable = page.items.iter().filter(|found| {
            wire::Available::decode(&found.value[..])
                .is_ok_and(|bookie| bookie.writable && !bookie.draining)
        });
        Ok(u32::try_from(writable.count()).unwrap_or(u32::MAX))
    }

    /// Rolls the ledgers for which enough bookies are writable; otherwise the next ledger would lack copies as well.
    async fn roll(&self, short: &[Short], writable: u32) {
        for Short { ledger, segment, .. } in short.iter().filter(|s| writable >= s.ensemble) {
            // Loading the segment closes the ledgers of an earlier owner; then there is nothing to roll.
            let time_limit = self.inner.parts.config.limits.load_deadline;
            match timeout(time_limit, self.segment(*segment)).await {
                Ok(Ok(loaded)) => loaded.ledger().roll(*ledger),
                Ok(Err(refusal)) => {
                    tracing::debug!(topic = %segment.topic, segment = segment.segment, %refusal, "failed to roll over a segment's ledger; will retry");
                }
                Err(_) => {}
            }
        }
    }
}

fn short(found: &KeyValue) -> Option<Short> {
    let ledger = wire::LedgerMetadata::decode(&found.value[..]).ok()?;
    // A takeover that failed leaves its ledgers in recovery. Under a claim only another load closes them (A3).
    let open = matches!(ledger.state, Some(State::Open(_) | State::InRecovery(_)));
    let owner = ledger.owner.filter(|_| open)?;
    let segment = SegmentId { topic: TopicId(owner.topic), segment: owner.segment };
    Some(Short { ledger: LedgerId(ledger.id), segment, ensemble: ledger.ensemble_size })
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;

    const LEDGERS: u64 = 2_000;

    /// Every tenth ledger is open, each in another segment.
    fn open_in(ledger: LedgerId) -> Option<SegmentId> {
        let segment = SegmentId { topic: TopicId(ledger.0 / 10), segment: 0 };
        ledger.0.is_multiple_of(10).then_some(segment)
    }

    /// The number of ledgers that all brokers together read in each of six checks.
    fn reads(brokers: u64, state: impl Fn(LedgerId) -> ListedAs) -> [u64; 6] {
        let listing = |ledger| Listing { ledger, state: state(ledger), since: Instant::now() };
        let listed: Vec<_> = (0..LEDGERS).map(LedgerId).map(listing).collect();
        let mut reads = [0; 6];
        for broker in 0..brokers {
            let mut learned = Learned::default();
            for count in &mut reads {
                for ledger in learned.worth_reading(&listed, |id| id.topic.0 % brokers == broker) {
                    learned.note(ledger, open_in(ledger));
                    *count += 1;
                }
            }
            assert!(learned.worth_reading(&[], |_| true).is_empty() && learned.0.is_empty());
        }
        reads
    }

    #[test]
    fn only_its_owner_reads_a_listed_ledger_and_only_while_it_is_open() {
        let as_it_is = |ledger| open_in(ledger).map_or(ListedAs::Closed, ListedAs::Open);
        let closed_since =
            |ledger: LedgerId| ListedAs::Open(SegmentId { topic: TopicId(ledger.0), segment: 0 });
        for brokers in [3, 30] {
            assert_eq!(reads(brokers, as_it_is), [LEDGERS / 10; 6]);
            let reads = reads(brokers, closed_since);
            assert!(reads[0] == LEDGERS && reads[5] <= LEDGERS / 10, "{reads:?}");
        }
    }

    #[test]
    fn ledgers_that_an_older_version_listed_are_read_once_by_each_broker_and_in_parts() {
        for brokers in [3, 30] {
            let reads = reads(brokers, |_| ListedAs::Unknown);
            assert_eq!((reads[0], reads[5]), (brokers * UNKNOWN_MAX as u64, LEDGERS / 10));
        }
    }
}
