//! A segment in service: a shared handle, and one task that owns the state (`owner.rs`).
//!
//! ```text
//! publish ─┐                       ┌─► data ledger      ─► end moves, receipt
//! settle  ─┼─► owner: chain, offset ┤
//! open    ─┘                       └─► cursor-log ledger ─► cursor moves, answer
//! read ─────► view of what is confirmed (no owner)
//! ```

mod arrivals;
mod changes;
mod compaction;
mod done;
mod due;
mod end;
mod expiry;
mod export;
mod external;
mod handle;
mod idle;
mod jobs;
mod lane;
mod lengths;
mod life;
mod locate;
mod log_start;
mod object_checks;
mod offload;
mod old_ledgers;
mod outage;
mod overdue;
mod owner;
mod pending_acks;
mod publish;
mod publishing;
mod quota;
mod reads;
mod replay;
mod retained;
mod roles;
mod settle;
mod settling;
mod sleep;
mod split;
mod standby;
mod states;
mod storage;
mod termination;
mod traffic;
mod transactions;
mod trims;
mod under_way;
mod unload;
mod zones;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering},
    },
    task::Waker,
};

use geminga_ledger::ensemble::Available;
use geminga_proto::{
    Feature,
    due_index::DueIndex,
    ids::{Epoch, LedgerId, Offset, SegmentId, SubscriptionId},
    storage::v1::SegmentSummary,
};
use geminga_runtime::{budget::Permit, watch};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};

pub use self::{
    due::DeliveryRules,
    export::{copied_batch, last_batch_id},
    overdue::Overdue,
    retained::{KeptBy, Retained},
    traffic::Traffic,
    transactions::Joining,
    unload::ClosedSegment,
};
use crate::{
    birth::Lineage,
    change::Current,
    config::ManagedLedgerConfig,
    cursor::Cursor,
    cursor_copies,
    cursor_log::LogState,
    dedup::{ProducerId, Window, WrappingProducer},
    dues::Dues,
    error::{ProducerError, PublishError, SettleError},
    list::{Counts, HandleKey},
    metrics::ManagedLedgerMetrics,
    policy::TierPolicy,
    read::View,
    recalls::Recalls,
    resources::Resources,
    transactions::Transactions,
    types::{
        LeaseRecord, Origin, ProducerOpen, ProducerOpened, PublishBatch, Settlement, Start, Status,
        Stored, StoredBatch, TierProgress,
    },
};

geminga_runtime::thread_safe! {
    /// A loaded segment. Clones share it; it serves until it is fenced or closed, and closes when the last clone is dropped.
    #[derive(Clone, Debug)]
    pub struct ManagedLedger {
        shared: Arc<Shared>,
        commands: mpsc::Sender<Command>,
    }
}

/// The side of a segment that its owner and its readers share.
#[derive(Debug)]
pub(crate) struct Shared {
    resources: Arc<Resources>,
    segment: SegmentId,
    epoch: Epoch,
    ack_quorum: usize,
    handle_key: HandleKey,
    view: Arc<View>,
    /// None until somebody sets one (see [`TierPolicy`]).
    policy: watch::Sender<Option<TierPolicy>>,
    errors: Mutex<offload::StepErrors>,
    is_compacting: AtomicBool,
    is_standby: AtomicBool,
    is_terminated: AtomicBool,
    /// See [`ManagedLedger::note_copied`].
    copied_to: AtomicU64,
    /// The id of a batch of this log, so that a copy which ends with it is checked without a read.
    known_batch: Mutex<bytes::Bytes>,
    /// The [`quota::State`] at the last check.
    quota_state: AtomicU8,
    end: watch::Sender<Offset>,
    /// The last stable offset. It changes under the lock of `end`.
    stable: AtomicU64,
    stable_watch: watch::Sender<Offset>,
    /// See [`ManagedLedger::markers`].
    markers: AtomicU64,
    /// The number of transactions whose outcomes the cursors have applied.
    acks_ended: AtomicU64,
    /// No other lock is taken while this one is held.
    transactions: Mutex<Transactions>,
    /// See [`ManagedLedger::wake_on_end`].
    end_wakers: Mutex<Vec<Weak<Waker>>>,
    /// The confirmed counts of the open data ledger.
    open_counts: Mutex<Counts>,
    status: watch::Sender<Status>,
    /// The cursors as they are durable.
    cursors: Mutex<BTreeMap<SubscriptionId, Cursor>>,
    unchanged_commits: AtomicU64,
    recalls: Recalls,
    /// Delayed messages. If both locks are needed, this one is taken before `cursors`.
    dues: Mutex<Dues>,
    /// The index in `dues`, without their lock.
    due_index: DueIndex,
    /// The number of messages that the policy settled, by cursor.
    evicted: Mutex<BTreeMap<SubscriptionId, u64>>,
    lengths: lengths::Lengths,
    handovers: overdue::Handovers,
    traffic: traffic::TrafficCounters,
    /// Subscriptions of external consumers, and the time until which each has a consumer connected. If both locks are needed, this
    /// one is taken after `cursors`.
    external: Mutex<BTreeMap<SubscriptionId, tokio::time::Instant>>,
    /// Subscriptions that only a share group has used.
    share_groups: Mutex<BTreeSet<SubscriptionId>>,
    /// Subscriptions of external consumers that have never committed. No other lock is taken while this one is held.
    reserved: Mutex<BTreeSet<SubscriptionId>>,
    /// The time until which a reader without a cursor is assumed to follow the tail.
    followed_until: Mutex<Option<tokio::time::Instant>>,
    /// See [`ManagedLedger::note_clients`].
    clients_until: Mutex<Option<tokio::time::Instant>>,
    /// Streams of producers that ended, until the owner takes note: no more than there were streams.
    ended_streams: Mutex<Vec<(ProducerId, u64)>>,
    lineage: Mutex<Lineage>,
    /// The split that created the segment.
    split: Option<geminga_proto::v1::Split>,
    /// See [`ManagedLedger::split_epoch`].
    split_epoch: AtomicU64,
    cursor_copies: tokio::sync::Mutex<cursor_copies::Copies>,
    summary_at_load: Option<Box<SegmentSummary>>,
}

impl Shared {
    fn config(&self) -> &ManagedLedgerConfig {
        &self.resources.config
    }

    fn metrics(&self) -> &ManagedLedgerMetrics {
        &self.resources.metrics
    }

    fn now_ms(&self) -> u64 {
        self.resources.time.now_ms()
    }

    /// The shared fields of new ledgers' header entries, once every version in the cluster can read them (U2).
    fn lineage(&self) -> Option<Lineage> {
        let level = self.resources.feature_level.load(Ordering::Relaxed);
        (level >= Feature::HeaderEntries.level()).then(|| self.lineage.lock().clone())
    }

    /// The number of rows per index ledger, once every version in the cluster can read index ledgers (U2).
    fn chapter_rows(&self) -> Option<usize> {
        let level = self.resources.feature_level.load(Ordering::Relaxed);
        (level >= Feature::IndexLedgers.level()).then_some(self.config().chapter_rows.max(2))
    }
}

/// A request to the owner. It is kept small, since even an empty queue allocates space for 32.
#[derive(Debug)]
enum Command {
    Publish(Box<PublishBatch>, oneshot::Sender<Result<Stored, PublishError>>),
    OpenProducer(Box<ProducerOpen>, oneshot::Sender<Result<ProducerOpened, ProducerError>>),
    Copy(Box<(StoredBatch, Permit)>, oneshot::Sender<Result<Stored, PublishError>>),
    AcceptedEnd(oneshot::Sender<Offset>),
    EndTransaction(Box<transactions::Ending>),
    /// Asks for a producer's last stored sequence and checkpoint.
    ProducerStored(ProducerId, oneshot::Sender<(u64, bytes::Bytes)>),
    WrappingProducers(oneshot::Sender<Vec<WrappingProducer>>),
    /// Messages that were delivered; nobody waits for their record (L2).
    Leases(SubscriptionId, Vec<LeaseRecord>),
    Cursor(CursorChange, oneshot::Sender<Result<Offset, SettleError>>),
    /// Offload every closed ledger, after a roll if requested. The sender receives the progress.
    Offload(bool, mpsc::Sender<TierProgress>),
    /// Compact up to the end. The sender receives the progress.
    Compact(mpsc::Sender<TierProgress>),
    /// Requests the state that a snapshot of the cursor log would hold now.
    State(oneshot::Sender<LogState>),
    /// Find out which of the oldest messages of this subscription are delayed.
    LookForDelays(SubscriptionId),
    FreeSpace,
    /// Resume the ticks, because a trim may have become due.
    Wake,
    ChangeRole(roles::RoleRequest),
    /// Close this ledger and go on in the next, if it is open.
    Roll(LedgerId),
    /// Roll the open ledgers that would span more zones on these bookies.
    Spread(Arc<Vec<Available>>),
    /// The topic has switched its partitioner.
    SetOrigin(Box<Origin>),
    Split(Box<split::Split>),
    Copied(Box<states::StateCommand>),
    Close(oneshot::Sender<()>),
    DoDueWork(oneshot::Sender<()>),
    Unload(oneshot::Sender<ClosedSegment>),
}

/// A change of one cursor, or a recall.
#[derive(Clone, Debug)]
enum CursorChange {
    Create(SubscriptionId, Start),
    Remove(SubscriptionId),
    Settle(SubscriptionId, Settlement),
    /// No consumer asked for it, so an external consumer's commit stays valid.
    SettleByPolicy(SubscriptionId, Settlement),
    /// With the delivery time of the message.
    Recall(Offset, u64),
}

/// The result of a load.
pub(crate) struct Loaded {
    pub(crate) current: Current,
    pub(crate) window: Window,
    pub(crate) dues: Dues,
    pub(crate) transactions: Transactions,
    /// Data bytes that were replayed, as the next load would (DD2).
    pub(crate) replayed_bytes: u64,
    /// The start of that replay, which trims never pass.
    pub(crate) dedup_next: Offset,
    /// Entries of the cursor log that are lost.
    pub(crate) lost: u64,
    pub(crate) copied: Option<Box<geminga_proto::storage::v1::Copied>>,
    pub(crate) summary: Option<Box<SegmentSummary>>,
}

/// Starts the owner of a loaded segment.
pub(crate) fn start(
    resources: Arc<Resources>,
    segment: SegmentId,
    view: Arc<View>,
    LogState { cursors, recalled, .. }: LogState,
    mut loaded: Loaded,
    lineage: Lineage,
) -> ManagedLedger {
    let config = &resources.config;
    let (commands, received) = mpsc::channel(config.commands_max);
    let ack_quorum = config.quorum.ack();
    let end = loaded.current.list.closed_end();
    let transactions = std::mem::take(&mut loaded.transactions);
    let stable = transactions.first_open_offset().map_or(end, |first| first.min(end));
    let shared = Arc::new(Shared {
        resources,
        segment,
        epoch: loaded.current.list.epoch,
        ack_quorum,
        handle_key: loaded.current.list.handle_key,
        view,
        policy: watch::Sender::new(None),
        errors: Mutex::default(),
        is_compacting: AtomicBool::new(false),
        is_standby: AtomicBool::new(false),
        is_terminated: AtomicBool::new(false),
        copied_to: AtomicU64::new(0),
        known_batch: Mutex::default(),
        quota_state: AtomicU8::new(quota::State::Admits as u8),
        end: watch::Sender::new(end),
        stable: AtomicU64::new(stable.0),
        stable_watch: watch::Sender::new(stable),
        markers: AtomicU64::new(0),
        acks_ended: AtomicU64::new(0),
        transactions: Mutex::new(transactions),
        end_wakers: Mutex::default(),
        open_counts: Mutex::default(),
        status: watch::Sender::new(Status::Serving),
        cursors: Mutex::new(cursors),
        unchanged_commits: AtomicU64::new(0),
        recalls: Recalls::new(recalled),
        dues: Mutex::default(),
        due_index: loaded.dues.index.clone(),
        evicted: Mutex::default(),
        lengths: lengths::Lengths::default(),
        handovers: overdue::Handovers::default(),
        traffic: traffic::TrafficCounters::default(),
        external: Mutex::default(),
        share_groups: Mutex::default(),
        reserved: Mutex::default(),
        followed_until: Mutex::default(),
        clients_until: Mutex::default(),
        ended_streams: Mutex::default(),
        split: lineage.split(),
        // A restored list may be older than the split.
        split_epoch: AtomicU64::new(loaded.current.list.split_epoch.max(lineage.split_epoch())),
        lineage: Mutex::new(lineage),
        cursor_copies: tokio::sync::Mutex::default(),
        summary_at_load: loaded.summary.take(),
    });
    let owner = owner::SegmentTask::new(Arc::clone(&shared), loaded);
    shared
        .resources
        .tasks
        .spawn_in_turns("segment", Box::new(owner).run(received, shared.policy.subscribe()));
    ManagedLedger { shared, commands }
}
