//! The table of consumers, with the steps of the consume protocol that are the same for a subscription's task and for an inbox.

use std::{collections::BTreeMap, mem::take, sync::Arc};

use bytes::Bytes;
use geminga_base::{config::BrokerLimits, errors::Refusal};
use geminga_connections::listener::StreamOutbox;
use geminga_dispatcher::{
    ActiveTakeover, AttachRefused, BatchDelivery, ClaimedMessages, ConsumerPolicy, DeliveryForm,
    Dispatcher, FeedOpen, GrantedClaims, PresentedHandle, ReleasedCredit, RetryBackoff,
    StartReports,
};
use geminga_ownership::{
    dispatchers,
    dispatchers::{AckStyle, ConsumerSpec, offset_ranges},
};
use geminga_proto::{
    ids::{Epoch, SubscriptionId},
    repeats::Repeats,
    v1,
    v1::{Claim, ConsumeOpened, ConsumeReply, OffsetRange, consume_reply::Reply},
};
use geminga_runtime::budget::Permit;
use tokio::time::{Duration, Instant};

use crate::{
    handle::{Handle, Signer, invalid},
    reader::delivery_of,
    task::Queued,
};

/// Encoded handles that are kept for each consumer.
const HANDLES_MAX: usize = 16;

/// The state of a consumer's stream that the table's owner keeps.
pub(super) trait ConsumerStream {
    fn outbox(&self) -> &StreamOutbox<ConsumeReply>;

    /// Whether the stream only waits for its last answers.
    fn is_ending(&self) -> bool {
        false
    }
}

pub(super) struct Consumers<S> {
    by_id: BTreeMap<u64, Consumer<S>>,
    signer: Signer,
    epoch: Epoch,
    subscription: SubscriptionId,
    /// The last consumer that asked to be the only one.
    alone: Option<u64>,
    /// Each `Take` that is not answered yet, by consumer.
    takes: BTreeMap<u64, Take>,
    /// A consumer has asked for deliveries as from a classic queue.
    any_as_queue: bool,
}

struct Consumer<S> {
    stream: S,
    is_stopped: bool,
    as_queue: bool,
    /// The encoded handles, by seeks and attempt. They save computing signatures.
    handles: BTreeMap<(u8, u32), Bytes>,
    /// Set if it takes short deliveries.
    repeats: Option<Repeats>,
}

impl<S: ConsumerStream> Consumers<S> {
    /// `key` signs the handles.
    pub(crate) fn new(key: &[u8; 32], epoch: Epoch, subscription: SubscriptionId) -> Self {
        let (by_id, takes, signer) = (BTreeMap::new(), BTreeMap::new(), Signer::new(key));
        Self { by_id, signer, epoch, subscription, alone: None, takes, any_as_queue: false }
    }

    pub(super) fn get(&self, id: &u64) -> Option<&S> {
        self.by_id.get(id).map(|consumer| &consumer.stream)
    }

    pub(super) fn get_mut(&mut self, id: &u64) -> Option<&mut S> {
        self.by_id.get_mut(id).map(|consumer| &mut consumer.stream)
    }

    pub(super) fn remove(&mut self, id: &u64) -> Option<S> {
        self.by_id.remove(id).map(|consumer| consumer.stream)
    }

    pub(super) fn ids(&self) -> Vec<u64> {
        self.by_id.keys().copied().collect()
    }

    pub(super) fn streams(&self) -> impl ExactSizeIterator<Item = &S> {
        self.by_id.values().map(|consumer| &consumer.stream)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    pub(super) fn is_consuming(&self, id: u64) -> bool {
        self.by_id.get(&id).is_some_and(Consumer::is_consuming)
    }

    pub(super) fn is_as_queue(&self, id: u64) -> bool {
        self.by_id.get(&id).is_some_and(|consumer| consumer.as_queue)
    }

    pub(super) fn count_consuming(&self) -> u32 {
        self.by_id.values().map(|consumer| u32::from(consumer.is_consuming())).sum()
    }

    /// Describes the consumers that exclude a new one, because it or they must be alone. Stopped consumers do not count.
    pub(super) fn excluding(
        &self,
        dispatcher: &Dispatcher<Queued>,
        spec: &ConsumerSpec,
    ) -> Option<&'static str> {
        let earlier = [dispatcher.consumers().named(&spec.name), replaced_in(spec, dispatcher)];
        let is_other = |id| !spec.stopped && !earlier.contains(&Some(id)) && self.is_consuming(id);
        if self.alone.is_some_and(is_other) {
            return Some("an exclusive consumer: wait until it has left");
        }
        (spec.alone && self.by_id.keys().copied().any(is_other))
            .then_some("other consumers, so this one cannot be exclusive: close them first")
    }

    /// The number of the consumer, if it is a feed.
    pub(super) fn feed_id(&self, spec: &ConsumerSpec, principal: &str) -> Option<u64> {
        spec.feed.map(|feed| self.signer.feed(principal, feed.instance))
    }

    /// Checks the claims. An invalid handle refuses them all; one that a seek has revoked is left out.
    pub(super) fn claims(
        &self,
        dispatcher: &Dispatcher<Queued>,
        spec: &ConsumerSpec,
        limits: &BrokerLimits,
    ) -> Result<Vec<ClaimedMessages>, Refusal> {
        let AckStyle::ByHandle { claims, .. } = &spec.acks else { return Ok(Vec::new()) };
        let mut checked = Vec::with_capacity(claims.len());
        for Claim { handle, ranges } in claims {
            let runs = dispatchers::runs(ranges.clone(), limits.settle_ranges_max)?;
            let who =
                self.signer.check(handle, self.subscription, self.epoch, dispatcher.seeks())?;
            checked.extend(who.map(|presented| ClaimedMessages { presented, runs }));
        }
        Ok(checked)
    }

    /// Attaches a consumer to the dispatcher, and returns the common fields of the answer to its open frame. [`Self::insert`] must follow.
    pub(super) fn attach(
        &mut self,
        dispatcher: &mut Dispatcher<Queued>,
        id: u64,
        spec: &ConsumerSpec,
        claims: &[ClaimedMessages],
        limits: &BrokerLimits,
    ) -> Result<ConsumeOpened, AttachRefused> {
        if let Some(earlier) = replaced_in(spec, dispatcher).filter(|earlier| *earlier != id) {
            self.take_back_unsent(dispatcher, earlier);
        }
        let name = name_in(spec, dispatcher, id);
        let policy = policy_of(spec);
        let attached = match (&spec.acks, spec.feed) {
            (&AckStyle::ByHandle { resumes, .. }, Some(feed)) => {
                let open =
                    FeedOpen { stream_number: feed.stream_number, is_serial: feed.serial, resumes };
                let granted = dispatcher.attach_feed(id, &name, claims, open, policy)?;
                dispatcher.on_stalled(id, feed.stalled);
                granted
            }
            (&AckStyle::ByBatch { replaces: Some(earlier) }, _) => {
                dispatcher.take_over(id, earlier, policy).map(|()| GrantedClaims::default())?
            }
            (AckStyle::ByHandle { resumes: true, .. }, _) => {
                dispatcher.resume(id, &name, claims, policy)?
            }
            _ => dispatcher.attach(id, &name, claims, policy)?,
        };
        if let Some(slots) = &spec.key_slots {
            dispatcher.set_key_slots(id, slots);
        }
        self.any_as_queue |= spec.as_queue;
        if spec.stopped {
            dispatcher.on_stop(id);
        } else if spec.alone {
            self.alone = Some(id);
        }
        let granted = attached.granted.into_iter().map(|(attempt, runs)| Claim {
            handle: self.handle(id, attempt, dispatcher.seeks()),
            ranges: offset_ranges(runs),
        });
        Ok(ConsumeOpened {
            granted: granted.collect(),
            epoch: self.epoch.0,
            max_outstanding_messages: limits.unacked_messages_max.try_into().unwrap_or(u32::MAX),
            feature_level: geminga_proto::FEATURE_LEVEL,
            ..ConsumeOpened::default()
        })
    }

    pub(super) fn insert(&mut self, id: u64, spec: &ConsumerSpec, stream: S) {
        let (is_stopped, as_queue) = (spec.stopped, spec.as_queue);
        let (handles, repeats) = (BTreeMap::new(), spec.short_deliveries.then(Repeats::default));
        self.by_id.insert(id, Consumer { stream, is_stopped, as_queue, handles, repeats });
    }

    /// The encoded handle for what a consumer or a pull gets under an attempt.
    fn handle(&mut self, consumer: u64, attempt: u32, seeks: u8) -> Bytes {
        let (epoch, subscription, signer) = (self.epoch, self.subscription, &self.signer);
        let encode = || signer.encode(Handle { epoch, subscription, consumer, attempt, seeks });
        let Some(Consumer { handles, .. }) = self.by_id.get_mut(&consumer) else { return encode() };
        if handles.len() >= HANDLES_MAX && !handles.contains_key(&(seeks, attempt)) {
            handles.clear();
        }
        handles.entry((seeks, attempt)).or_insert_with(encode).clone()
    }

    /// Checks a settle's handle. A settle on a consumer's `stream` settles only what that stream was given.
    pub(super) fn presented(
        &self,
        dispatcher: &Dispatcher<Queued>,
        handle: &[u8],
        stream: Option<u64>,
    ) -> Result<PresentedHandle, Refusal> {
        let seeks = dispatcher.seeks();
        if let Some(consumer) = stream
            && let Some(Consumer { handles, .. }) = self.by_id.get(&consumer)
            && let Some((of, _)) =
                handles.iter().find(|(of, it)| of.0 == seeks && it[..] == *handle)
        {
            return Ok(PresentedHandle { consumer, attempt: of.1, earlier: false });
        }
        let who = self.signer.check(handle, self.subscription, self.epoch, seeks)?;
        let who =
            who.ok_or_else(|| invalid("the subscription was moved by a seek since this delivery"))?;
        if stream.is_some_and(|consumer| consumer != who.consumer) {
            return Err(invalid("the handle belongs to another consumer"));
        }
        Ok(who)
    }

    /// Pushes a reply that has no payload.
    pub(super) fn reply(&self, id: u64, reply: Reply) {
        if let Some(stream) = self.get(&id) {
            stream.outbox().reply(reply);
        }
    }

    /// Moves a delivery's runs into its messages: one for each part. A first attempt may be a redelivery too, since an attempt does not count after a
    /// crash (L4) or for a suspected poison message (L7). `was_delivered`: an earlier owner may have delivered one of the messages.
    pub(super) fn messages(
        &mut self,
        dispatcher: &Dispatcher<Queued>,
        delivery: &mut BatchDelivery<Queued>,
        was_delivered: bool,
    ) -> impl Iterator<Item = v1::Delivery> + use<S> {
        let BatchDelivery { consumer, attempt, lease_ms, .. } = *delivery;
        let redelivered = self.any_as_queue
            && self.by_id.get(&consumer).is_some_and(|consumer| consumer.as_queue)
            && (attempt > 1
                || was_delivered
                || dispatcher.consumers().has_suspected_poison(delivery));
        let handle = self.handle(consumer, attempt, dispatcher.seeks());
        let parts = take(&mut delivery.batch.parts);
        let whole = parts
            .is_empty()
            .then(|| delivery_of(&delivery.batch.stored, offset_ranges(take(&mut delivery.runs))));
        whole.into_iter().chain(parts).map(move |message| v1::Delivery {
            attempt,
            handle: handle.clone(),
            redelivered,
            lease_ms,
            ..message
        })
    }

    /// `held` is released when the consumer's connection takes the message.
    pub(super) fn deliver(
        &mut self,
        dispatcher: &mut Dispatcher<Queued>,
        id: u64,
        mut message: v1::Delivery,
        held: Option<Arc<Permit>>,
    ) {
        let Some(Consumer { stream, repeats, .. }) = self.by_id.get_mut(&id) else { return };
        if let Some(repeats) = repeats {
            repeats.leave_out(&mut message);
        }
        let outbox = stream.outbox();
        let jobs_bytes = 8 * (message.follows.len() + message.expires_in_ms.len());
        let bytes = message.payload.len() + message.schedule_bytes() + jobs_bytes;
        outbox.push_holding(ConsumeReply { reply: Some(Reply::Delivery(message)) }, bytes, held);
        if !outbox.is_open() {
            dispatcher.on_outbox(id, false);
        }
    }

    pub(super) fn revoke(&mut self, id: u64, attempt: u32, seeks: u8, runs: Vec<(u64, u64)>) {
        let (handle, ranges) = (self.handle(id, attempt, seeks), offset_ranges(runs));
        self.reply(id, Reply::Revoked(v1::Revoked { ranges, handle, all: false }));
    }

    /// Takes back deliveries that the consumer's connection never took: nobody saw them, so no attempt has failed.
    pub(super) fn take_back_unsent(&mut self, dispatcher: &mut Dispatcher<Queued>, id: u64) {
        let Some(Consumer { stream, repeats, .. }) = self.by_id.get_mut(&id) else { return };
        // No later delivery may refer to one of these.
        if let Some(repeats) = repeats {
            *repeats = Repeats::default();
        }
        let outbox = stream.outbox();
        for unsent in outbox.take_back(|reply| matches!(reply.reply, Some(Reply::Delivery(_)))) {
            if let Some(Reply::Delivery(delivery)) = unsent.reply {
                dispatcher.take_back(id, delivery.attempt, &runs(&delivery.deliver));
            }
        }
    }

    /// Applies a `Stop`, which the caller answers.
    pub(super) fn stop(&mut self, dispatcher: &mut Dispatcher<Queued>, id: u64) {
        dispatcher.on_stop(id);
        self.by_id.entry(id).and_modify(|consumer| consumer.is_stopped = true);
    }

    /// Applies a `Take`. False if it comes before `Stop`, or beside another.
    pub(super) fn take_one(
        &mut self,
        dispatcher: &mut Dispatcher<Queued>,
        id: u64,
        now: Instant,
    ) -> bool {
        let found = self.by_id.get(&id).filter(|it| it.is_stopped && !self.takes.contains_key(&id));
        let Some(consumer) = found else { return false };
        if !consumer.stream.is_ending() {
            dispatcher.set_credit(id, 1, u64::MAX);
        }
        self.takes.insert(id, Take { arrived: now, since: Some(now) });
        true
    }

    /// Notes which of them wait for the rate limit, given their arrival. The wait for reads begins again after that.
    pub(super) fn hold_takes(&mut self, is_held: impl Fn(Instant) -> bool, now: Instant) {
        for take in self.takes.values_mut() {
            take.since = (!is_held(take.arrived)).then_some(take.since.unwrap_or(now));
        }
    }

    /// The first time at which a `Take` has waited too long, for reads or for the rate limit.
    pub(super) fn takes_due(&self, read_max: Duration, held_max: Duration) -> Option<Instant> {
        let due =
            |take: &Take| take.since.map_or(take.arrived + held_max, |since| since + read_max);
        self.takes.values().map(due).min()
    }

    /// The consumers whose `Take` is not answered yet.
    pub(super) fn takers(&self) -> Vec<u64> {
        self.takes.keys().copied().collect()
    }

    /// Answers each `Take` that has its message, will get none, or may not wait, given its arrival. Returns whether any has ended.
    pub(super) fn answer_takes(
        &mut self,
        dispatcher: &mut Dispatcher<Queued>,
        may_wait: impl Fn(Instant) -> bool,
    ) -> bool {
        let before @ 1.. = self.takes.len() else { return false };
        let (waiting, expects_more) =
            (dispatcher.backlog().length().messages, dispatcher.progress().expects_more());
        self.takes.retain(|id, take| {
            let Some(consumer) = self.by_id.get(id) else { return false };
            if dispatcher.consumers().has_credit(*id)
                && take.since.is_none_or(|at| expects_more && may_wait(at))
            {
                return true;
            }
            dispatcher.set_credit(*id, 0, 0);
            consumer
                .stream
                .outbox()
                .reply(Reply::Taken(v1::Taken { waiting, ..Default::default() }));
            false
        });
        self.takes.len() < before
    }
}

#[derive(Debug)]
struct Take {
    arrived: Instant,
    /// The start of its wait for reads. None while the rate limit holds its message.
    since: Option<Instant>,
}

impl<S: ConsumerStream> Consumer<S> {
    fn is_consuming(&self) -> bool {
        !self.is_stopped && !self.stream.is_ending()
    }
}

/// Ranges of the wire as half-open runs.
pub(super) fn runs(ranges: &[OffsetRange]) -> Vec<(u64, u64)> {
    ranges.iter().map(|range| (range.first, range.last + 1)).collect()
}

/// The consumer's name. Consumers of whole batches may repeat a name, and replace nobody by that.
fn name_in(spec: &ConsumerSpec, dispatcher: &Dispatcher<Queued>, id: u64) -> String {
    // A feed keeps its name when its worker changes brokers.
    let caller = spec.caller.filter(|_| spec.feed.is_none());
    let at = caller.map(|address| format!("@{address}")).unwrap_or_default();
    match spec.name.as_str() {
        "" => format!("consumer-{id:016x}{at}"),
        name if matches!(spec.acks, AckStyle::ByBatch { .. })
            && dispatcher.consumers().named(name).is_some() =>
        {
            // Cut, so that it fits the cursor log's records with any address.
            format!("{name:.160}~{id:016x}{at}")
        }
        name => name.to_owned(),
    }
}

/// The consumer whose place this one takes.
pub(super) fn replaced_in(spec: &ConsumerSpec, dispatcher: &Dispatcher<Queued>) -> Option<u64> {
    match spec.acks {
        AckStyle::ByBatch { replaces } => replaces,
        AckStyle::ByHandle { .. } => {
            dispatcher.consumers().named(&spec.name).filter(|_| !spec.name.is_empty())
        }
    }
}

fn policy_of(spec: &ConsumerSpec) -> ConsumerPolicy {
    ConsumerPolicy {
        priority: spec.priority,
        takeover: if spec.waits_for_active {
            ActiveTakeover::Waits
        } else {
            ActiveTakeover::Displaces
        },
        released_credit: if spec.refunds_releases {
            ReleasedCredit::Refunded
        } else {
            ReleasedCredit::Spent
        },
        start_reports: if spec.reports_starts { StartReports::Sent } else { StartReports::Absent },
        backoff: match spec.acks {
            AckStyle::ByHandle { .. } if !spec.as_queue => RetryBackoff::StoredOrDefault,
            _ => RetryBackoff::Stored,
        },
        form: if spec.short_deliveries { DeliveryForm::Sparse } else { DeliveryForm::Dense },
        as_queue: spec.as_queue,
    }
}
