//! A broker's operations on segments: load, delete, and sweep unreferenced objects.

use std::{
    sync::{Arc, atomic::AtomicU32},
    time::Duration,
};

use geminga_metadata::{Compare, KeyValue, Op, StoreError, keys};
use geminga_proto::{
    ids::{LedgerId, SegmentId, TopicId},
    storage::v1::{Pairing, SegmentSummary},
};
use geminga_runtime::boxed;
use tokio::time::{Instant, timeout_at};

use crate::{
    clock_jumps,
    cold::{
        ColdStorage,
        marker::{self, Contents, Purpose},
    },
    delete,
    error::{DeleteError, LoadError, TierError},
    list::{List, ListedState},
    load,
    moment::Timekeeper,
    offload::{SweepError, inventory, janitor},
    resources::{ManagedLedgersParts, Resources},
    segment::ManagedLedger,
    staging::SharedStaging,
    types::{Claim, Origin},
};

/// The statistics of a segment, as far as its ledger list has them.
#[derive(Clone, Debug, PartialEq)]
pub enum StoredSummary {
    /// Its last owner has unloaded it.
    Unloaded(SegmentSummary),
    /// It has no messages. Its cursors and timers are unknown.
    Empty(SegmentSummary),
    Unknown,
}

impl StoredSummary {
    fn of(value: &[u8]) -> Self {
        match (List::decode(value), List::summary_in(value)) {
            (Ok(_), Some(summary)) => Self::Unloaded(summary),
            (Ok(list), None) if !has_messages(&list) => Self::Empty(SegmentSummary {
                epoch: list.epoch.0,
                first_offset: list.closed_end().0,
                next_offset: list.closed_end().0,
                skipped_offsets: list.cut_offsets(0, u64::MAX),
                ledgers: list.data.len() as u32,
                compacted_to: list.compacted_to.0,
                ..SegmentSummary::default()
            }),
            _ => Self::Unknown,
        }
    }
}

/// Loads and deletes segments. Clones share everything.
#[derive(Clone, Debug)]
pub struct ManagedLedgers(pub(crate) Arc<Resources>);

impl ManagedLedgers {
    /// The factory of a broker.
    #[must_use]
    pub fn new(parts: ManagedLedgersParts) -> Self {
        Self(Arc::new(Resources::new(parts)))
    }

    /// The clock that stamps this broker's messages.
    #[must_use]
    pub fn time(&self) -> &Timekeeper {
        &self.0.time
    }

    /// Stores the jumps forward of this broker's clock for all brokers. Runs until it is dropped.
    #[boxed]
    pub async fn store_clock_jumps(&self) {
        clock_jumps::run(&self.0).await;
    }

    /// Stores a jump that the next owners of this broker's segments must know. It waits for the store only briefly.
    #[boxed]
    pub async fn hand_over_clock(&self) {
        clock_jumps::hand_over(&self.0).await;
    }

    /// The ledger list of a new segment, for the transaction that creates its topic.
    #[must_use]
    pub fn initial_list(segment: SegmentId) -> Op {
        Self::initial_list_in(segment, None, true)
    }

    /// As [`Self::initial_list`], in a namespace with this pairing (SB2). The other cluster may have added the same segment to an
    /// existing topic, so its first load then skips the offsets of each term (SB8).
    #[must_use]
    pub fn initial_list_in(
        segment: SegmentId,
        pairing: Option<&Pairing>,
        is_new_topic: bool,
    ) -> Op {
        let mut list = List::empty();
        if let Some(pairing) = pairing
            && (is_new_topic || pairing.is_standby || pairing.terms.is_empty())
        {
            list.role = list.role_in(pairing, false);
        }
        let value = list.encode().expect("an empty list is small");
        Op::put(keys::segment_list(segment), value)
    }

    /// Takes the segment over and loads it (O2, O4): recovery, cursors, deduplication; nothing is served before.
    ///
    /// # Errors
    /// [`LoadError`]; may be repeated.
    #[boxed]
    pub async fn load(
        &self,
        segment: SegmentId,
        claim: Claim,
        origin: Origin,
    ) -> Result<ManagedLedger, LoadError> {
        load::load(&self.0, segment, &claim, origin).await
    }

    /// Prepares, until `deadline`, the resources that the first load and its first ledger would wait for: a block of ids and
    /// connections to bookies.
    #[boxed]
    pub async fn prepare(&self, deadline: Instant) {
        let prepare = async {
            if let Ok(unused) = self.0.ledger_ids.next().await {
                self.0.client.connect(LedgerId(unused), deadline).await;
            }
        };
        let _or_late = timeout_at(deadline, prepare).await;
    }

    /// The number of registered bookies that answer within this time, and the number of all.
    #[boxed]
    pub async fn probe_bookies(&self, within: Duration) -> (usize, usize) {
        self.0.client.probe_bookies(within).await
    }

    /// The quorum of new ledgers.
    #[must_use]
    pub fn quorum(&self) -> geminga_ledger::Quorum {
        self.0.config.quorum
    }

    /// The number of ledgers so far that were fenced while this broker wrote to them.
    #[must_use]
    pub fn fenced_writers(&self) -> u64 {
        self.0.client.fenced_writers()
    }

    /// Whether each segment may have messages, judging only by its ledger list. False if the list is gone or cannot be read here.
    /// Takes at most [`geminga_metadata::TXN_OPS_MAX`] segments.
    ///
    /// # Errors
    /// The store's error.
    #[boxed]
    pub async fn keep_messages(&self, segments: &[SegmentId]) -> Result<Vec<bool>, StoreError> {
        if segments.is_empty() {
            return Ok(Vec::new());
        }
        let lists: Vec<_> = segments.iter().copied().map(keys::segment_list).collect();
        let (_, found) = self.0.store.get_many(&lists).await?;
        let keeps = |found: Option<KeyValue>| {
            found.is_some_and(|found| List::decode(&found.value).is_ok_and(|it| has_messages(&it)))
        };
        Ok(found.into_iter().map(keeps).collect())
    }

    /// Takes at most [`geminga_metadata::TXN_OPS_MAX`] segments.
    ///
    /// # Errors
    /// The store's error.
    #[boxed]
    pub async fn summaries(
        &self,
        segments: &[SegmentId],
    ) -> Result<Vec<StoredSummary>, StoreError> {
        let lists: Vec<_> = segments.iter().copied().map(keys::segment_list).collect();
        let (_, found) = self.0.store.get_many(&lists).await?;
        let summary = |found: Option<KeyValue>| {
            found.map_or(StoredSummary::Unknown, |found| StoredSummary::of(&found.value))
        };
        Ok(found.into_iter().map(summary).collect())
    }

    /// If a segment is certainly empty, a condition that holds until it is loaded or written to.
    ///
    /// # Errors
    /// The store's error.
    #[boxed]
    pub async fn while_empty(&self, segment: SegmentId) -> Result<Option<Compare>, StoreError> {
        let key = keys::segment_list(segment);
        let (_, found) = self.0.store.get(&key).await?;
        let Some(found) = found else { return Ok(Some(Compare::Absent(key))) };
        let is_empty = List::decode(&found.value).is_ok_and(|list| !has_messages(&list));
        Ok(is_empty.then_some(Compare::ModRevision(key, found.mod_revision)))
    }

    /// The cluster's feature level as the broker knows it, which determines what may be stored (U2).
    #[must_use]
    pub fn feature_level(&self) -> Arc<AtomicU32> {
        Arc::clone(&self.0.feature_level)
    }

    /// Deletes a segment: takes it over (so that every ledger is closed and its writer fenced, MD4), then moves its ledgers
    /// to Deleted, at most 50 at a time (M3), and removes the list. Safe to repeat.
    ///
    /// # Errors
    /// [`DeleteError`]. A segment that does not exist is not an error: there is nothing to delete.
    #[boxed]
    pub async fn delete(&self, segment: SegmentId) -> Result<(), DeleteError> {
        delete::delete(&self.0, segment).await
    }

    /// Removes a segment's objects that no list names, on any broker and even if the segment is deleted (X4). Returns the number of
    /// removed objects, which is 0 without cold storage. Any number of calls may run at once. Cancel-safe.
    ///
    /// # Errors
    /// [`SweepError`].
    #[boxed]
    pub async fn sweep_objects(&self, segment: SegmentId) -> Result<usize, SweepError> {
        janitor::sweep(&self.0, segment, janitor::DELETES_MAX).await
    }

    /// The storage for old ledgers.
    #[must_use]
    pub fn cold_storage(&self) -> Option<&ColdStorage> {
        self.0.cold_storage()
    }

    /// Installs the staging objects of diskless topics. Without them no reference is written or resolved. Only the first call counts.
    pub fn set_staging(&self, staging: SharedStaging) {
        self.0.staging.get_or_init(|| staging);
    }

    /// The staging objects of diskless topics.
    #[must_use]
    pub fn staging(&self) -> Option<&SharedStaging> {
        self.0.staging()
    }

    /// Checks that this broker's cold storage is the cluster's (X6). Cancel-safe.
    ///
    /// # Errors
    /// As [`marker::check`].
    pub async fn check_tier(&self) -> Result<(), TierError> {
        marker::check(&self.0.store, Purpose::Tier, self.cold_storage()).await
    }

    /// Looks in cold storage for a sample of the objects that the ledger lists name (X7). Cancel-safe.
    ///
    /// # Errors
    /// [`TierError`].
    #[boxed]
    pub async fn tier_contents(&self) -> Result<Contents, TierError> {
        inventory::contents(&self.0).await
    }

    /// Topics with objects, deleted ones too; none without cold storage. Odd names are left out. Cancel-safe.
    ///
    /// # Errors
    /// [`SweepError`].
    #[boxed]
    pub async fn topics_with_objects(&self) -> Result<Vec<TopicId>, SweepError> {
        inventory::topics(&self.0).await
    }

    /// Segments of a topic with objects; none without cold storage. Odd names are left out. Cancel-safe.
    ///
    /// # Errors
    /// [`SweepError`].
    #[boxed]
    pub async fn segments_with_objects(
        &self,
        topic: TopicId,
    ) -> Result<Vec<SegmentId>, SweepError> {
        inventory::segments(&self.0, topic).await
    }
}

fn has_messages(list: &List) -> bool {
    let mut ledgers = list.data.iter().chain(&list.compacted);
    ledgers.any(|one| one.state != ListedState::Closed || one.counts.records > 0)
}
