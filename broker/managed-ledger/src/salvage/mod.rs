//! Rebuilds segments from the data on the bookies, after the metadata store was restored from a backup (docs/operate/backup.md).
//!
//! ```text
//! holdings.rs      which ledgers bookies hold, and which of them the restored store does not know
//! copies.rs        which entries of a ledger there are, where it ends, and its copies made complete
//! segment.rs       the ledgers of a segment in their order, each up to where the next one begins
//! absent.rs        listed ledgers that no bookie holds: offloaded, trimmed, superseded or lost
//! ends.rs          where a segment continues if its last ledgers were trimmed after the backup
//! views.rs         the compacted view that has the keys which the log has lost
//! cursors.rs       the state in a segment's cursor log
//! transactions.rs  the parts of open transactions; the logs of their coordinators
//! uploads.rs       ledgers in cold storage, as their objects describe them
//! written.rs       ledgers that the restore itself writes
//! ```
//! Bookies no longer accept plain adds to these ledgers (G4), so the ledgers do not change. A ledger that was open at the time of
//! the backup may have continued on other bookies and under other owners. The restore therefore asks all bookies. The rules of a
//! recovery (R1 to R7), which ask only the bookies named in the metadata, do not apply. Each step may be repeated.

mod absent;
mod copies;
mod cursors;
mod ends;
mod holdings;
mod segment;
mod transactions;
mod uploads;
mod views;
mod written;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use geminga_ledger::{
    LedgerState, Quorum,
    bookie_rpc::{BookieRpc, SharedBookies},
    ensemble::Available,
};
use geminga_metadata::{
    ID_RANGE, Op, RangeRequest, RetiredIds, SharedStore, StoreError, Txn, keys,
};
use geminga_proto::{
    ids::{EntryId, Incarnation, LedgerId, SegmentId, SubscriptionId, TopicId, generation_base_64},
    storage::v1::{self as wire, birth::Log},
    txn::TxnId,
};
use geminga_runtime::{boxed, random::Random};
use prost::Message;
use tokio::time::Instant;

use self::holdings::Holdings;
pub use self::{holdings::Unlisted, transactions::OpenParts};
use crate::{
    cold::{
        ColdStorage,
        format::topic,
        marker::{self, Purpose},
    },
    error::TierError,
};

/// Time for one request to a bookie.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The number of tries for a request that fails transiently.
const TRIES: u32 = 12;
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// Notes in the store, for a run that resumes an interrupted one and can no longer see what that run saw.
const DROPPED_NOTE: &str = "ledgers-dropped";
const LOSS_NOTE: &str = "messages-lost";

/// The dependencies for querying bookies and storing the results.
#[derive(Clone, Debug)]
pub struct SalvageParts {
    pub store: SharedStore,
    pub bookies: SharedBookies,
    /// The number of absent bookies, which may hold data that no other has.
    pub away: usize,
    /// The restored cluster's generation: ledgers of all earlier ones are looked for.
    pub generation: u8,
    /// Continue even if acknowledged entries may be lost.
    pub accept_loss: bool,
    /// The quorum sizes of the ledgers that the restore writes.
    pub quorum: Quorum,
    /// The storage of the cluster's offloaded ledgers.
    pub cold: Option<ColdStorage>,
    pub random: Random,
    /// Open transactions whose deadline lies before this time cannot be kept.
    pub now_ms: u64,
}

impl SalvageParts {
    fn note(&self, note: &str) -> Op {
        Op::put(keys::restore_note(self.generation, note), "yes")
    }
}

/// The reason why a segment cannot be restored now.
#[derive(Clone, Debug, thiserror::Error)]
pub enum SalvageError {
    /// The store did not answer, or refused.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// Cold storage does not answer, or refuses.
    #[error("{0}")]
    ColdStorage(String),
    /// Ledgers that were offloaded after the backup would be taken for trimmed ones (X6).
    #[error(
        "bookies have dropped ledgers since the backup, which may be in the cluster's tier, but {0}; give its --tier-url, or --accept-loss if it is gone"
    )]
    WrongTier(TierError),
    /// A bookie does not answer.
    #[error("bookie {0} does not say what it holds: {1}")]
    Silent(Incarnation, String),
    /// Too many bookies are offline, or answer "unknown", to determine where a ledger ends.
    #[error(
        "entry {entry} of ledger {ledger} may be acknowledged, and {uncertain} bookies that could have it are away or damaged"
    )]
    Uncertain { ledger: LedgerId, entry: EntryId, uncertain: usize },
    /// Too many bookies are offline to rule out a ledger after the last known one.
    #[error("{away} bookies are away, and may have messages that nobody else has")]
    Unsure { away: usize },
    /// Fewer bookies are available than a ledger needs.
    #[error("{there} bookies are there, ledger {ledger} needs more")]
    TooFewBookies { ledger: LedgerId, there: usize },
    /// Enough bookies are available, but too few of them have free space.
    #[error(
        "{refusing} bookies refuse a copy of ledger {ledger}, and too few others are there: free disk space on them, or start another bookie"
    )]
    CopyRefused { ledger: LedgerId, refusing: usize },
    /// A value in the store, or an entry, cannot be worked with.
    #[error("{0}")]
    Damaged(String),
}

/// The result of salvaging a segment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Salvaged {
    /// Ledgers that were open in the backup, or created after it.
    pub ledgers: u64,
    /// Messages in them.
    pub messages: u64,
    /// Offsets of which no bookie has a message.
    pub lost_messages: u64,
    /// Ledgers that were deleted after the backup, or are in cold storage alone.
    pub deleted: u64,
    /// Segments whose end is unknown. Their offsets continue after a large gap.
    pub open_ends: u64,
    /// Those of them that may have lost an unknown number of final messages. In the others the final messages were trimmed.
    pub uncounted_losses: u64,
}

/// The facts about a restored segment that its restore reports.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Audit {
    /// The subscriptions that have a cursor; none if the cursor log could not be read whole.
    pub cursors: Option<BTreeSet<SubscriptionId>>,
    /// Ledgers with messages that bookies hold, that were never deleted, and that fit nowhere in the segment's list.
    pub unplaced_ledgers: u64,
    /// If losses are accepted: the transactions with batches and no marker. They were open, or their marker is lost.
    pub unmarked_transactions: BTreeSet<TxnId>,
}

impl Salvaged {
    /// Adds the other's counts to these.
    pub fn add(&mut self, other: &Self) {
        self.ledgers += other.ledgers;
        self.messages += other.messages;
        self.lost_messages += other.lost_messages;
        self.deleted += other.deleted;
        self.open_ends += other.open_ends;
        self.uncounted_losses += other.uncounted_losses;
    }
}

/// A restore's view of the bookies.
#[derive(Debug)]
pub struct Salvage {
    parts: SalvageParts,
    /// The bookies that are part of the generation.
    there: Vec<Available>,
    holdings: Holdings,
    /// The ledgers that the restored store knows for each segment, including those in index ledgers.
    recorded: BTreeMap<SegmentId, Vec<LedgerId>>,
    /// The backup knows all topics with these numbers.
    known_topics: std::ops::Range<u64>,
    /// Topics with something in cold storage.
    offloaded: BTreeSet<TopicId>,
    handles: BTreeMap<Incarnation, Arc<dyn BookieRpc>>,
    /// Bookies have dropped ledgers that were deleted after the backup, so a segment may have had more than they show.
    dropped_since_backup: bool,
    has_uncounted_loss: bool,
}

/// Bookies that take no plain add to ledgers of earlier generations any more.
async fn part_of(parts: &SalvageParts) -> Result<Vec<Available>, SalvageError> {
    let (mut there, mut after) = (Vec::new(), None);
    loop {
        let request = RangeRequest { prefix: keys::availables(), after, limit: 0, at: None };
        let page = parts.store.range(request).await?;
        let joined = page.items.iter().filter(|item| {
            let value = wire::Available::decode(&item.value[..]).unwrap_or_default();
            value.generation == u32::from(parts.generation)
        });
        there.extend(joined.filter_map(Available::from_key_value));
        after = page.items.last().map(|last| last.key.clone());
        if !page.more || after.is_none() {
            return Ok(there);
        }
    }
}

impl Salvage {
    /// Asks every bookie that is there what it holds.
    ///
    /// # Errors
    /// [`SalvageError::Silent`].
    #[boxed]
    pub async fn begin(parts: SalvageParts) -> Result<Self, SalvageError> {
        let there = part_of(&parts).await?;
        let handles: BTreeMap<_, _> = there
            .iter()
            .map(|one| (one.incarnation, parts.bookies.bookie(one.incarnation)))
            .collect();
        let holdings = Holdings::ask(&handles, parts.generation).await?;
        let mut recorded: BTreeMap<_, Vec<_>> = BTreeMap::new();
        let mut deleted_before = BTreeSet::new();
        let mut dropped_since_backup = false;
        holdings::each_record(&parts.store, |id, metadata, _| {
            recorded.entry(metadata.owner.segment).or_default().push(id);
            match metadata.state {
                LedgerState::Deleted { .. } => drop(deleted_before.insert(id)),
                _ => dropped_since_backup |= holdings.is_deleted(id),
            }
        })
        .await?;
        let notes =
            [DROPPED_NOTE, LOSS_NOTE].map(|note| keys::restore_note(parts.generation, note));
        let noted = parts.store.get_many(&notes).await?.1;
        let [was_dropped, lost_earlier] = [0, 1].map(|at| matches!(noted.get(at), Some(Some(_))));
        // A ledger without a record was deleted long before the backup if its id is retired. Otherwise it was created after the
        // backup.
        let retired = RetiredIds::new(parts.store.get(&RetiredIds::key()).await?.1).highest();
        dropped_since_backup |=
            was_dropped || holdings.deleted_above(retired).any(|id| !deleted_before.contains(&id));
        if dropped_since_backup && !was_dropped {
            parts.store.txn(Txn::new().then(parts.note(DROPPED_NOTE))).await?;
        }
        let tier = match dropped_since_backup {
            true => marker::check(&parts.store, Purpose::Tier, parts.cold.as_ref()).await,
            false => Ok(()),
        };
        let lacks_tier = match tier {
            Ok(()) => false,
            Err(TierError::Unavailable(why)) => return Err(SalvageError::ColdStorage(why)),
            Err(_) if parts.accept_loss => true,
            Err(wrong) => return Err(SalvageError::WrongTier(wrong)),
        };
        if lacks_tier {
            parts.store.txn(Txn::new().then(parts.note(LOSS_NOTE))).await?;
        }
        let counter = parts.store.get(&keys::counter("topics")).await?.1;
        let next_topic = counter.and_then(|found| <[u8; 8]>::try_from(&found.value[..]).ok());
        let next_topic = next_topic.map_or(1, u64::from_be_bytes);
        // Outside its own range, a paired cluster gets topics from the other one, in any order (SB10).
        let is_paired = parts.store.get(&keys::paired()).await?.1.is_some();
        let first_topic = if is_paired { (next_topic / ID_RANGE).max(1) * ID_RANGE } else { 0 };
        let offloaded = match &parts.cold {
            Some(cold) => cold.folders("").await?.iter().filter_map(|name| topic(name)).collect(),
            None => BTreeSet::new(),
        };
        Ok(Self {
            parts,
            there,
            holdings,
            recorded,
            known_topics: first_topic..next_topic,
            offloaded,
            handles,
            dropped_since_backup,
            has_uncounted_loss: lost_earlier || lacks_tier,
        })
    }

    /// Whether messages may be lost that this run does not count: an earlier run lost them, or they are in a tier that it does not see.
    #[must_use]
    pub fn has_uncounted_loss(&self) -> bool {
        self.has_uncounted_loss
    }

    /// Whether the topic may have been created after the backup. A topic that is older and unknown was deleted.
    #[must_use]
    pub fn is_new_topic(&self, topic: TopicId) -> bool {
        !self.known_topics.contains(&(topic.0 - generation_base_64((topic.0 >> 56) as u8)))
    }

    /// Ledgers that bookies hold and the store does not know, grouped by their owner; and the number of those that name no owner.
    ///
    /// # Errors
    /// [`SalvageError`].
    pub async fn unlisted(
        &self,
    ) -> Result<(BTreeMap<SegmentId, Vec<Unlisted>>, u64), SalvageError> {
        holdings::unlisted(self).await
    }

    /// Reassigns ledgers that moved after the backup, so that none of the recorded bookies holds them, to the bookies that do.
    ///
    /// # Errors
    /// [`SalvageError`].
    #[boxed]
    pub async fn follow_moved(&self) -> Result<u64, SalvageError> {
        holdings::follow_moved(self).await
    }

    /// Incarnations that some ledger names now.
    ///
    /// # Errors
    /// [`SalvageError`].
    #[boxed]
    pub async fn named(&self) -> Result<BTreeSet<Incarnation>, SalvageError> {
        let mut named = BTreeSet::new();
        holdings::each_record(&self.parts.store, |_, metadata, _| {
            named.extend(metadata.fragments.iter().flat_map(|one| one.slots.iter().flatten()));
        })
        .await?;
        Ok(named)
    }

    /// Closes what was open in the segment's list, and lists what came after the backup.
    ///
    /// # Errors
    /// [`SalvageError`].
    #[boxed]
    pub async fn segment(
        &self,
        segment: SegmentId,
        unlisted: &[Unlisted],
    ) -> Result<Salvaged, SalvageError> {
        segment::salvage(self, segment, unlisted).await
    }

    /// The last step, once all segments are back. Bookies may know any ledger up to here that the store has no record of, so their ids
    /// are retired.
    ///
    /// # Errors
    /// [`SalvageError`].
    #[boxed]
    pub async fn retire_ids(&self) -> Result<(), SalvageError> {
        let (store, newest) = (&self.parts.store, self.new_id().await?);
        loop {
            let retired = RetiredIds::new(store.get(&RetiredIds::key()).await?.1);
            if retired.highest() >= newest {
                return Ok(());
            }
            store.txn(retired.retire(newest)).await?;
        }
    }

    /// Examines a segment after [`Self::segment`].
    ///
    /// # Errors
    /// [`SalvageError`].
    #[boxed]
    pub async fn audit(
        &self,
        segment: SegmentId,
        unlisted: &[Unlisted],
    ) -> Result<Audit, SalvageError> {
        let Some(list) = self.list(segment).await? else { return Ok(Audit::default()) };
        let listed: BTreeSet<LedgerId> = list.data.iter().map(|row| row.id).collect();
        let unplaced = unlisted.iter().filter(|ledger| {
            ledger.birth.log() == Log::Messages
                && !listed.contains(&ledger.id)
                && !self.holdings.holders(ledger.id).is_empty()
                && !self.holdings.is_deleted(ledger.id)
        });
        let unplaced_ledgers = unplaced.count() as u64;
        let state = cursors::state(self, &list).await?;
        let unmarked_transactions = match self.parts.accept_loss {
            true => transactions::unmarked(self, &list, &state.dedup).await?,
            false => BTreeSet::new(),
        };
        let cursors = (state.lost == 0).then(|| state.cursors.into_keys().collect());
        Ok(Audit { cursors, unplaced_ledgers, unmarked_transactions })
    }

    fn deadline() -> Instant {
        Instant::now() + REQUEST_TIMEOUT
    }
}
