//! The dispatchers of one segment, by subscription, and their commands. The first command for a subscription starts its
//! dispatcher, which ends when it has nothing to do. The tasks themselves are in `subscription`.

mod timer_budget;
mod wanted;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    sync::Arc,
    time::Duration,
};

use futures::stream::BoxStream;
use geminga_base::{errors::Refusal, traffic::TrafficMeter};
use geminga_catalog::{EarlierTtls, Subscription};
use geminga_connections::listener::{StreamLiveness, StreamOutbox};
use geminga_dispatcher::{Redelivery, RetryBackoff, SplitBlocker};
use geminga_metadata::Revision;
use geminga_proto::{
    admin::v1::{KafkaGroup, MessageStatus},
    ids::SubscriptionId,
    internal::v1::{
        Waiting,
        segment_request::{Attend, Unblock},
    },
    names::SubscriptionName,
    reason::Reason,
    storage::v1::Commit,
    txn::TxnId,
    v1::{
        Claim, ConsumeFrame, ConsumeReply, Delivery, Home, QueueSettings, SegmentExplained,
        StuckMessage, SubscriptionSettings,
    },
};
use geminga_runtime::watch;
use parking_lot::Mutex;
use tokio::{
    sync::{RwLock, RwLockReadGuard, RwLockWriteGuard, mpsc, oneshot},
    time::Instant,
};
use tokio_util::sync::CancellationToken;

pub use self::{
    timer_budget::{TimerBudget, TimerShare},
    wanted::{SettleCommand, TxnAck, offset_ranges, policy, rules, runs},
};

/// Commands that wait for a dispatcher.
const COMMANDS_MAX: usize = 64;

/// Frames as they come from the transport.
pub type ConsumeFrames = BoxStream<'static, Result<ConsumeFrame, Refusal>>;
/// The channel for the answer to a command.
pub type CommandReply<T> = oneshot::Sender<Result<T, Refusal>>;

/// A consume stream that a dispatcher takes over whole.
pub struct AttachRequest {
    pub spec: ConsumerSpec,
    pub principal: String,
    pub life: StreamLiveness,
    pub layout_epoch: u64,
    pub segments: u32,
    pub frames: ConsumeFrames,
    pub outbox: StreamOutbox<ConsumeReply>,
    /// Receives the result of the stream.
    pub ended: CommandReply<()>,
}

/// A consumer of a subscription or an inbox, parsed from its open frame. The plain fields are those of `OpenConsume`.
pub struct ConsumerSpec {
    pub name: String,
    /// The client's address, which ends a name that the broker makes up.
    pub caller: Option<SocketAddr>,
    pub acks: AckStyle,
    pub if_missing: IfSubscriptionMissing,
    /// For the client's log: its settings that differ from the stored ones.
    pub warning: String,
    pub priority: u32,
    pub home: Home,
    pub compacted: bool,
    pub reports_starts: bool,
    pub alone: bool,
    pub stopped: bool,
    pub as_queue: bool,
    pub waits_for_active: bool,
    pub refunds_releases: bool,
    pub short_deliveries: bool,
    pub feed: Option<geminga_proto::v1::Feed>,
    pub key_slots: Option<geminga_dispatcher::KeySlots>,
}

/// The way in which a consumer settles messages, and keeps those of its previous stream.
#[derive(Debug, PartialEq)]
pub enum AckStyle {
    ByHandle { claims: Vec<Claim>, resumes: bool },
    ByBatch { replaces: Option<u64> },
}

/// The reaction to a missing subscription. The settings have their defaults, and an existing subscription is compared with them.
#[derive(Clone, PartialEq)]
pub enum IfSubscriptionMissing {
    Refuse,
    Create { start: i32, settings: Option<SubscriptionSettings> },
}

/// A pull.
#[derive(Clone, Debug)]
pub struct PullCommand {
    pub consumer_name: String,
    pub messages_max: u64,
    pub bytes_max: u64,
    pub wait_ms: u64,
    pub lease_ms: u64,
    /// False for a leased pull.
    pub is_native: bool,
    /// Its leases last at the next owner (L4).
    pub has_lasting_leases: bool,
    /// Each expired lease is a failed attempt.
    pub expiry_counts: bool,
    pub backoff: RetryBackoff,
    /// The client's address, by which an operator finds a caller without a name.
    pub caller: Option<SocketAddr>,
}

/// The commit of an external consumer.
#[derive(Clone, Debug)]
pub struct CommitCommand {
    pub commit: Commit,
    /// A transaction that the segment has joined.
    pub txn: Option<TxnId>,
    /// The cursor's new position, for a commit that names the start or the end of the log instead of an offset.
    pub moves_to: Option<u64>,
    /// An offset below the cursor leaves it where it is.
    pub only_forward: bool,
}

/// A commit that went to the segment while no dispatcher ran. It may not be durable yet.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DirectCommit {
    pub offset: u64,
    pub fence: u64,
}

impl DirectCommit {
    /// Whether it neither moves back from the earlier one, nor is outdated by it.
    pub fn follows(self, earlier: Self) -> bool {
        self.offset >= earlier.offset && self.fence >= earlier.fence
    }
}

/// Asks for a page of the messages that wait for a time.
#[derive(Clone, Debug)]
pub struct DelayedQuery {
    /// (due, offset) of the last message on the page before.
    pub after: (u64, u64),
    pub most: usize,
}

/// The messages that wait for a time, as a dispatcher knows them.
#[derive(Clone, Debug)]
pub struct DelayedPage {
    pub known: Vec<Redelivery>,
    /// Runs whose delivery times are known only from the log.
    pub in_log: Vec<(u64, u64)>,
}

/// A command to a dispatcher.
pub enum DispatcherCommand {
    Attach(Box<AttachRequest>),
    Settle(SettleCommand, CommandReply<u64>),
    SettleIn(Box<TxnAck>, CommandReply<u64>),
    Pull(PullCommand, CommandReply<Vec<Delivery>>),
    /// Answers when a pull may find messages. True: the caller pulls under a name.
    Await(bool, CommandReply<()>),
    /// Marks everything below this offset as settled, and nothing above it.
    Seek(u64, CommandReply<u64>),
    /// Settles the messages in these runs, whoever has them.
    Skip(Vec<(u64, u64)>, CommandReply<u64>),
    /// Retries, dead-letters or skips one message. Answers 0 if it was settled already, else 1.
    Unblock(Box<Unblock>, CommandReply<u64>),
    /// Stores the offset of an external consumer.
    Commit(Box<CommitCommand>, CommandReply<u64>),
    /// Settles the messages that no consumer holds, and answers their number.
    Purge(CommandReply<u64>),
    CountWaiting(CommandReply<Waiting>),
    /// The question of a split's child, with its cut and the time for which it may be held (SP5). No blocker: yes.
    AwaitCut(u64, Duration, CommandReply<Option<SplitBlocker>>),
    /// Opens the barrier of a split without the parent's yes. Answers 1 if it was closed, else 0.
    SkipBarrier(CommandReply<u64>),
    /// Starts the subscription's idle time again.
    NoteUse,
    Explain(CommandReply<SegmentExplained>),
    /// The state of the message with this offset and delivery time; none if it is settled.
    Inspect(u64, u64, CommandReply<Option<MessageStatus>>),
    Delayed(DelayedQuery, CommandReply<DelayedPage>),
    /// Settle the messages in these runs that wait for a time; and these offsets, which the caller found waiting in the log.
    Cancel(Vec<(u64, u64)>, Vec<(u64, u64)>, CommandReply<u64>),
    /// Write the exact lease table and deliver nothing more: the segment is about to be closed (L4).
    Stop(oneshot::Sender<()>),
    /// Wakes the dispatcher: it has dead letters to publish, or must run without clients.
    Resume,
}

impl DispatcherCommand {
    /// Whether it comes from a consumer, so that the subscription is not idle.
    pub fn is_use(&self) -> bool {
        matches!(
            self,
            Self::Attach(_)
                | Self::Settle(..)
                | Self::SettleIn(..)
                | Self::Pull(..)
                | Self::Await(..)
                | Self::Commit(..)
                | Self::NoteUse
        )
    }
}

/// A dispatcher's state, as metrics and the admin API show it.
#[derive(Clone, Debug, Default)]
pub struct DispatcherSnapshot {
    /// The consumer that gets the messages.
    pub consumer: Option<String>,
    pub consumers: u32,
    pub dead_letters: u64,
    pub delayed: u64,
    /// The cause that blocked the next message a few seconds ago; none if no message waits, or it is being delivered.
    pub blocked: Option<&'static str>,
    /// As of a few seconds ago. It has the handler's error, which is not for every caller (S1), and no key.
    pub stuck: Option<Arc<StuckMessage>>,
    /// The end of the last use, or else the dispatcher's start. None while it is used, and for a subscription that does not expire.
    pub idle_since: Option<Instant>,
    /// The time for which it had been unused before that, under earlier owners.
    pub idle_before: Duration,
    /// It has no consumers, and has yet to store dead letters, which its deletion would lose.
    pub has_letters_due: bool,
    /// None while it has clients or work.
    pub rest: Option<IdleDispatcher>,
}

/// A dispatcher that only waits for a time, so that its segment can be unloaded until then.
#[derive(Clone, Copy, Debug)]
pub struct IdleDispatcher {
    /// On the clock of the publish times, after this many of its changes.
    pub until_ms: Option<u64>,
    pub clock_changes: u64,
    pub waiting_messages: u64,
    /// Their exact size, if a length limit counts it.
    pub waiting_bytes: Option<u64>,
    /// The subscription's setting; 0: it does not expire.
    pub expires_ms: u64,
    /// It holds for this end of the log, and this revision of the settings.
    pub end: u64,
    pub revision: Revision,
}

impl DispatcherSnapshot {
    /// The dispatcher's next turn starts the idle time again.
    pub fn note_use(&mut self) {
        (self.idle_since, self.idle_before) = (None, Duration::ZERO);
    }
}

/// The revision at which settings were read, the settings, whether the filter works on demand, and the TTLs of older messages.
pub type SettingsRead = (Revision, SubscriptionSettings, QueueSettings, bool, EarlierTtls);

/// One dispatcher.
#[derive(Clone, Debug)]
struct Entry {
    name: SubscriptionName,
    /// The subscription type that it serves, as on the wire.
    kind: i32,
    commands: mpsc::Sender<DispatcherCommand>,
    settings: watch::Sender<SettingsRead>,
    seen: Arc<Mutex<DispatcherSnapshot>>,
    deleted: CancellationToken,
}

/// The dispatchers of one segment.
#[derive(Clone, Debug, Default)]
pub struct Dispatchers {
    entries: Arc<Mutex<BTreeMap<SubscriptionId, Entry>>>,
    external_consumers: Arc<Mutex<BTreeMap<SubscriptionId, Attending>>>,
    /// These outlive the dispatchers.
    removed: Arc<Mutex<BTreeMap<SubscriptionId, RemovedCounts>>>,
    delivered: Arc<Mutex<BTreeMap<SubscriptionId, TrafficMeter>>>,
    seeks: Arc<Mutex<BTreeMap<SubscriptionId, u8>>>,
    /// The last one of each subscription, until a dispatcher sends a later commit. It is locked after `entries`.
    direct_commits: Arc<Mutex<BTreeMap<SubscriptionId, DirectCommit>>>,
    /// On segment 0. The deletion of an unused subscription holds it from its check until the subscription is marked, and uses share
    /// it. So a use either prevents the deletion, or finds the subscription among the `marked`.
    decision: Arc<RwLock<()>>,
    /// Those that were found unused and are being deleted, until their cursors are removed.
    marked: Arc<Mutex<BTreeSet<SubscriptionId>>>,
}

/// The messages of a subscription that no consumer settled, by cause.
#[derive(Clone, Copy, Debug, Default)]
pub struct RemovedCounts {
    pub filtered: u64,
    pub expired: u64,
    pub overflowed: u64,
}

/// The external consumer that reads the segment.
#[derive(Debug)]
struct Attending {
    member: String,
    /// On segment 0 only.
    group: Option<KafkaGroup>,
    valid_until: Instant,
}

/// The inputs of a new dispatcher.
pub struct DispatcherInputs {
    pub commands: mpsc::Receiver<DispatcherCommand>,
    pub settings: watch::Receiver<SettingsRead>,
    pub seen: Arc<Mutex<DispatcherSnapshot>>,
    /// The subscription is deleted.
    pub deleted: CancellationToken,
}

impl Dispatchers {
    /// The queue of the subscription's dispatcher; `start` starts one if none runs.
    ///
    /// # Errors
    /// An error of `start`; nothing is registered then.
    pub fn running(
        &self,
        subscription: &Subscription,
        start: impl FnOnce(DispatcherInputs) -> Result<(), Refusal>,
    ) -> Result<mpsc::Sender<DispatcherCommand>, Refusal> {
        let mut entries = self.entries.lock();
        if let Some(entry) = entries.get(&subscription.id)
            && !entry.commands.is_closed()
        {
            return Ok(entry.commands.clone());
        }
        let (commands, received) = mpsc::channel(COMMANDS_MAX);
        let seen: Arc<Mutex<DispatcherSnapshot>> = Arc::default();
        let deleted = CancellationToken::new();
        let (settings, updates) = watch::channel(settings_of(subscription));
        start(DispatcherInputs {
            commands: received,
            settings: updates,
            seen: Arc::clone(&seen),
            deleted: deleted.clone(),
        })?;
        let (name, entered) = (subscription.name.clone(), commands.clone());
        let kind = subscription.settings.r#type;
        entries.insert(
            subscription.id,
            Entry { name, kind, commands: entered, settings, seen, deleted },
        );
        Ok(commands)
    }

    /// Calls `send` if no dispatcher runs, and the commit follows the last such one. No dispatcher starts meanwhile.
    pub fn commit_directly<T>(
        &self,
        id: SubscriptionId,
        commit: DirectCommit,
        send: impl FnOnce() -> Option<T>,
    ) -> Option<T> {
        let entries = self.entries.lock();
        if entries.contains_key(&id) || !commit.follows(self.direct_commit(id)) {
            return None;
        }
        let sent = send()?;
        self.direct_commits.lock().insert(id, commit);
        Some(sent)
    }

    /// The last commit that no dispatcher has sent; zeros without one.
    pub fn direct_commit(&self, id: SubscriptionId) -> DirectCommit {
        self.direct_commits.lock().get(&id).copied().unwrap_or_default()
    }

    /// For a dispatcher that sends a later commit, and so runs until the direct one has an outcome.
    pub fn forget_direct_commit(&self, id: SubscriptionId) {
        self.direct_commits.lock().remove(&id);
    }

    /// Removes an idle dispatcher, unless a command has arrived meanwhile.
    pub fn leave(
        &self,
        id: SubscriptionId,
        commands: &mut mpsc::Receiver<DispatcherCommand>,
    ) -> bool {
        let mut entries = self.entries.lock();
        if !commands.is_empty() {
            return false;
        }
        commands.close();
        remove_closed(&mut entries, id);
        true
    }

    /// Whether none runs.
    pub fn is_empty(&self) -> bool {
        self.entries.lock().is_empty()
    }

    pub fn count(&self) -> usize {
        self.entries.lock().len()
    }

    pub(crate) fn has_external_consumer(&self) -> bool {
        self.external_consumers.lock().values().any(|one| Instant::now() < one.valid_until)
    }

    /// The state of all that run, if each rests at this end of the log.
    pub fn resting(&self, end: u64) -> Option<BTreeMap<SubscriptionId, IdleDispatcher>> {
        let rest = |(id, entry): (&SubscriptionId, &Entry)| {
            let rest = entry.seen.lock().rest?;
            let is_current = (rest.end, rest.revision) == (end, entry.settings.borrow().0);
            (is_current && entry.commands.capacity() == COMMANDS_MAX).then_some((*id, rest))
        };
        self.entries.lock().iter().map(rest).collect()
    }

    /// Removes a dispatcher that has ended.
    pub fn forget(&self, id: SubscriptionId) {
        remove_closed(&mut self.entries.lock(), id);
    }

    /// The subscriptions whose dispatcher runs, with the revision of its settings.
    pub fn running_settings(&self) -> Vec<(SubscriptionName, Revision)> {
        let entries = self.entries.lock();
        entries.values().map(|entry| (entry.name.clone(), entry.settings.borrow().0)).collect()
    }

    /// Whether the subscription's dispatcher runs, and has not been notified of a deletion.
    pub fn is_serving(&self, id: SubscriptionId) -> bool {
        let entries = self.entries.lock();
        entries
            .get(&id)
            .is_some_and(|entry| !entry.commands.is_closed() && !entry.deleted.is_cancelled())
    }

    /// Sends these settings to the subscription's dispatcher, if it runs and has no later ones.
    pub fn tell_settings(&self, subscription: &Subscription) {
        let Some(entry) = self.entries.lock().get(&subscription.id).cloned() else { return };
        entry.settings.send_if_modified(|updates| {
            let later = subscription.revision > updates.0;
            if later {
                *updates = settings_of(subscription);
            }
            later
        });
    }

    /// As [`Self::tell_settings`]. If these have another type, waits until the dispatcher has ended.
    pub async fn follow_type(&self, subscription: &Subscription) {
        self.tell_settings(subscription);
        let entry = self.entries.lock().get(&subscription.id).cloned();
        if let Some(entry) = entry.filter(|entry| entry.settings.borrow().1.r#type != entry.kind) {
            entry.commands.closed().await;
        }
    }

    /// Whether the subscription's dispatcher runs.
    pub fn runs(&self, id: SubscriptionId) -> bool {
        self.entries.lock().contains_key(&id)
    }

    /// The state of the subscription's consumers, native or external.
    pub fn seen(&self, id: SubscriptionId) -> Option<DispatcherSnapshot> {
        let seen = self.entries.lock().get(&id).map(|entry| entry.seen.lock().clone());
        let Some(member) = self.external_consumer(id) else { return seen };
        Some(DispatcherSnapshot {
            consumer: Some(member),
            consumers: 1,
            ..seen.unwrap_or_default()
        })
    }

    /// Keeps unused subscriptions from being deleted until the guard is dropped. Queue the command that uses this one before that.
    ///
    /// # Errors
    /// SUBSCRIPTION_NOT_FOUND if its deletion came first.
    pub async fn begin_use(&self, id: SubscriptionId) -> Result<RwLockReadGuard<'_, ()>, Refusal> {
        let guard = self.decision.read().await;
        if self.marked.lock().contains(&id) { Err(deleted()) } else { Ok(guard) }
    }

    /// Holds new uses back until the guard is dropped. [`Self::seen`] then shows all earlier ones, and the messages that have expired.
    pub async fn begin_deletion(&self, id: SubscriptionId) -> RwLockWriteGuard<'_, ()> {
        let guard = self.decision.write().await;
        let commands = self.entries.lock().get(&id).map(|entry| entry.commands.clone());
        let (answer, answered) = oneshot::channel();
        if let Some(commands) = commands
            && commands.send(DispatcherCommand::CountWaiting(answer)).await.is_ok()
        {
            let _or_it_has_ended = answered.await;
        }
        guard
    }

    /// Refuses all further uses. Call it before the guard of [`Self::begin_deletion`] is dropped.
    pub fn note_marked(&self, id: SubscriptionId) {
        self.marked.lock().insert(id);
    }

    /// The time since a client last used a subscription that expires; zero for any other, and while it has dead letters to store.
    pub fn idle_for(&self, id: SubscriptionId) -> Duration {
        let unused = self.seen(id).filter(|seen| seen.consumers == 0 && !seen.has_letters_due);
        unused
            .and_then(|seen| Some(seen.idle_before + seen.idle_since?.elapsed()))
            .unwrap_or_default()
    }

    /// The subscriptions that have been unused here for as long as their settings allow.
    pub fn expired(&self) -> Vec<SubscriptionName> {
        let entries = self.entries.lock();
        let expiring = entries.iter().filter_map(|(id, entry)| {
            let after_ms = entry.settings.borrow().2.expires_ms;
            (after_ms > 0).then(|| (*id, entry.name.clone(), Duration::from_millis(after_ms)))
        });
        let expiring: Vec<_> = expiring.collect();
        drop(entries);
        let expired = expiring.into_iter().filter(|(id, _, after)| self.idle_for(*id) >= *after);
        expired.map(|(_, name, _)| name).collect()
    }

    /// The external consumer that reads the segment under this subscription's name.
    pub fn external_consumer(&self, id: SubscriptionId) -> Option<String> {
        self.attending(id, |attending| Some(attending.member.clone()))
    }

    /// The group of that consumer, as its coordinator last described it.
    pub fn external_group(&self, id: SubscriptionId) -> Option<KafkaGroup> {
        self.attending(id, |attending| attending.group.clone())
    }

    fn attending<T>(&self, id: SubscriptionId, read: fn(&Attending) -> Option<T>) -> Option<T> {
        let members = self.external_consumers.lock();
        members.get(&id).filter(|one| Instant::now() < one.valid_until).and_then(read)
    }

    /// Records the external consumer that reads the segment; without one nothing changes. False if native consumers are attached,
    /// in which case nothing is recorded.
    pub fn attend(&self, request: &Attend) -> bool {
        let id = SubscriptionId(request.subscription);
        let is_free = self.entries.lock().get(&id).is_none_or(|entry| {
            let mut seen = entry.seen.lock();
            // A member that has nothing to commit uses the subscription too.
            if !request.member.is_empty() {
                seen.note_use();
            }
            seen.consumers == 0
        });
        if !request.member.is_empty() {
            let (mut members, now) = (self.external_consumers.lock(), Instant::now());
            let valid = Duration::from_millis(if is_free { request.for_ms.into() } else { 0 });
            let (member, group) = (request.member.clone(), request.group.clone());
            members.insert(id, Attending { member, group, valid_until: now + valid });
            members.retain(|_, one| now < one.valid_until);
        }
        is_free
    }

    /// The counts since the segment was loaded.
    pub fn removed(&self, id: SubscriptionId) -> RemovedCounts {
        self.removed.lock().get(&id).copied().unwrap_or_default()
    }

    /// None if no dispatcher has run since the segment was loaded.
    pub fn delivered(&self, id: SubscriptionId) -> Option<TrafficMeter> {
        self.delivered.lock().get(&id).cloned()
    }

    pub fn meter_deliveries(&self, id: SubscriptionId) -> TrafficMeter {
        self.delivered.lock().entry(id).or_default().clone()
    }

    /// Leaves the count of seeks to the dispatcher that takes the leases over, since their handles have it.
    pub fn leave_seeks(&self, id: SubscriptionId, seeks: u8) {
        self.seeks.lock().insert(id, seeks);
    }

    pub fn take_seeks(&self, id: SubscriptionId) -> u8 {
        self.seeks.lock().remove(&id).unwrap_or(0)
    }

    pub fn count_removed(&self, id: SubscriptionId, more: RemovedCounts) {
        let mut all = self.removed.lock();
        let sum = all.entry(id).or_default();
        sum.filtered += more.filtered;
        sum.expired += more.expired;
        sum.overflowed += more.overflowed;
    }

    /// The subscriptions that have a stuck message.
    pub fn stuck(&self) -> Vec<(SubscriptionId, SubscriptionName, Arc<StuckMessage>)> {
        let of = |(id, entry): (&SubscriptionId, &Entry)| {
            let stuck = entry.seen.lock().stuck.clone()?;
            Some((*id, entry.name.clone(), stuck))
        };
        self.entries.lock().iter().filter_map(of).collect()
    }

    /// The state of every running dispatcher.
    pub(crate) fn all_seen(&self) -> Vec<DispatcherSnapshot> {
        self.entries.lock().values().map(|entry| entry.seen.lock().clone()).collect()
    }

    /// Ends the dispatcher of a deleted subscription, with its consumers.
    pub fn end(&self, id: SubscriptionId) {
        self.removed.lock().remove(&id);
        self.delivered.lock().remove(&id);
        self.seeks.lock().remove(&id);
        self.marked.lock().remove(&id);
        self.forget_direct_commit(id);
        if let Some(entry) = self.entries.lock().remove(&id) {
            entry.deleted.cancel();
        }
    }

    /// Every dispatcher writes its exact lease table and delivers nothing more (L4).
    pub async fn stop(&self) {
        let all: Vec<Entry> = self.entries.lock().values().cloned().collect();
        let stops = all.into_iter().map(|entry| async move {
            let (done, stopped) = oneshot::channel();
            if entry.commands.send(DispatcherCommand::Stop(done)).await.is_ok() {
                let _ended_meanwhile = stopped.await;
            }
        });
        futures::future::join_all(stops).await;
    }
}

fn settings_of(subscription: &Subscription) -> SettingsRead {
    let Subscription { revision, settings, queue, earlier_ttls, .. } = subscription;
    let filters_on_demand = subscription.filters_on_demand();
    (*revision, settings.clone(), queue.clone(), filters_on_demand, earlier_ttls.clone())
}

/// Removes the entry of a dispatcher that has ended. If its successor is there already, that one stays.
fn remove_closed(entries: &mut BTreeMap<SubscriptionId, Entry>, id: SubscriptionId) {
    if entries.get(&id).is_some_and(|entry| entry.commands.is_closed()) {
        entries.remove(&id);
    }
}

/// The subscription was deleted.
pub fn deleted() -> Refusal {
    Refusal::new(Reason::SubscriptionNotFound, "the subscription was deleted")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_direct_commit_goes_neither_back_nor_behind_a_later_generation() {
        let (all, id) = (Dispatchers::default(), SubscriptionId(1));
        let is_sent = |(offset, fence): (u64, u64)| {
            all.commit_directly(id, DirectCommit { offset, fence }, || Some(())).is_some()
        };
        let sent = [(5, 2), (5, 2), (4, 3), (6, 1), (6, 3)].map(is_sent);
        assert_eq!(sent, [true, true, false, false, true]);
        assert_eq!(all.direct_commit(id), DirectCommit { offset: 6, fence: 3 });
    }

    #[tokio::test(start_paused = true)]
    async fn a_subscription_is_not_idle_for_the_time_in_which_a_group_member_read_it() {
        const HOUR: Duration = Duration::from_secs(3_600);
        let seen = DispatcherSnapshot {
            idle_since: Some(Instant::now()),
            idle_before: HOUR,
            ..DispatcherSnapshot::default()
        };
        let entry = Entry {
            name: SubscriptionName::parse("s").expect("a name"),
            kind: 0,
            commands: mpsc::channel(1).0,
            settings: watch::channel(SettingsRead::default()).0,
            seen: Arc::new(Mutex::new(seen)),
            deleted: CancellationToken::new(),
        };
        let (all, id) = (Dispatchers::default(), SubscriptionId(1));
        all.entries.lock().insert(id, entry);
        tokio::time::advance(HOUR).await;
        assert_eq!(all.idle_for(id), 2 * HOUR);
        all.attend(&Attend { subscription: 1, member: "m".into(), for_ms: 1, ..Attend::default() });
        tokio::time::advance(Duration::from_secs(1)).await;
        assert_eq!(all.external_consumer(id), None);
        assert!(all.idle_for(id) < HOUR);
    }
}
