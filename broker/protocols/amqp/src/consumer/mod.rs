//! A consumer of one queue: a consume stream for each segment, the prefetch limit, and the deliveries.
//!
//! `basic.get` uses a consumer too, whose streams are stopped and take one message at a time. So grants, leases, moves and the relay
//! apply to both as to any other stream.

mod batch;
mod feed;
mod held;
#[cfg(test)]
mod held_tests;
mod turn;

use std::{
    collections::VecDeque,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use futures::{StreamExt, TryStreamExt, stream::BoxStream};
use geminga_core::Refusal;
use geminga_exchanges::{AmqpDelivery, ConsumableQueue};
use geminga_proto::{
    FEATURE_LEVEL,
    v1::{OpenConsume, Route, SubscriptionType},
};
use geminga_runtime::waits::Alarm;
use tokio::time::Instant;

use self::feed::Feed;
pub(crate) use self::{feed::Interruption, held::Verb};
use crate::{
    channel::{Place, Tags},
    client::Client,
    codec::{BasicDeliver, Fields, ShortBytes},
    outgoing::Outgoing,
};

/// The most messages that a stream may send ahead.
const CREDIT_MAX: u64 = 4_096;
/// A consumer lets the others deliver after this many bytes.
const TURN_BYTES: usize = 128 << 10;
/// The frames of a delivery beside its properties and its body, roughly.
const DELIVERY_BYTES: usize = 128;
const OPENS_AT_ONCE: usize = 16;
/// Messages wait this long for a consumer whose prefetch is full.
const SURPLUS_WAIT_MAX: Duration = Duration::from_millis(250);

pub(crate) enum Role {
    Subscribed {
        tag: ShortBytes,
        no_ack: bool,
        takes_replies: bool,
    },
    /// It serves `basic.get` for the queue of this name.
    Getter(String),
    /// It stays until its deliveries are settled.
    Cancelled,
}

pub(crate) struct Options {
    /// Unique within the channel.
    pub id: u64,
    pub role: Role,
    pub is_exclusive: bool,
    pub priority: u32,
}

/// The parts of its channel that a consumer delivers to.
pub(crate) struct Sink<'a> {
    pub out: &'a Outgoing,
    pub channel: u16,
    pub tags: &'a mut Tags,
}

/// The events that a consumer waits for after a poll. Its waker is not woken for a turn or a write.
pub(crate) struct Awaited {
    /// A turn at the socket, since it has more to deliver.
    pub turn: bool,
    /// The write of the connection's output up to this position.
    pub write: Option<u64>,
    /// The records of its requeues and rejects.
    pub flush: bool,
}

pub(crate) struct Consumer {
    id: u64,
    /// 0: no limit.
    pub prefetch: u16,
    /// `basic.consume` is answered, so deliveries may follow.
    pub is_announced: bool,
    role: Role,
    queue: ConsumableQueue,
    /// By segment.
    feeds: Vec<Feed>,
    /// The queue's topic may grow.
    segment_counts: BoxStream<'static, u32>,
    /// The segment that delivers next.
    turn: usize,
    /// The deliveries that wait for the client's ack.
    unacked: u64,
    /// The deliveries without acks, each with the position in the connection's output at which it is accepted.
    unwritten: VecDeque<(u64, Place)>,
    /// The time at which the messages beyond its prefetch go back to the queue.
    surplus_due: Option<Instant>,
    alarm: Alarm,
}

impl Consumer {
    pub(crate) async fn open(
        client: &Arc<Client>,
        queue: ConsumableQueue,
        Options { id, role, is_exclusive, priority }: Options,
    ) -> Result<Self, Refusal> {
        let label: String = match &role {
            Role::Subscribed { tag, .. } => {
                let is_plain = |byte: &&u8| byte.is_ascii_alphanumeric() || b"._-".contains(*byte);
                tag.0.iter().filter(is_plain).take(100).map(|byte| char::from(*byte)).collect()
            }
            Role::Getter(_) | Role::Cancelled => "get".to_owned(),
        };
        let open = OpenConsume {
            topic: queue.topic.to_string(),
            subscription: queue.subscription.to_string(),
            // Tags are unique only within a channel, and a consumer replaces another of the same name.
            consumer_name: format!("{label}-{:016x}", client.amqp.core.random().u64()),
            route: Route::Relay.into(),
            feature_level: FEATURE_LEVEL,
            priority,
            waits_for_active: queue.keeps_active_consumer,
            refunds_releases: matches!(role, Role::Subscribed { .. }),
            alone: is_exclusive,
            stopped: matches!(role, Role::Getter(_)),
            as_queue: true,
            ..OpenConsume::default()
        };
        let of_feeds = Arc::new(queue.clone());
        let opens: Vec<_> = (0..queue.segments)
            .map(|segment| {
                let open = OpenConsume { segment, ..open.clone() };
                Box::pin(Feed::open(Arc::clone(client), open, Arc::clone(&of_feeds)))
            })
            .collect();
        let feeds: Vec<Feed> =
            futures::stream::iter(opens).buffered(OPENS_AT_ONCE).try_collect().await?;
        let (unwritten, segment_counts) = (VecDeque::new(), client.host.segment_counts(&queue));
        Ok(Self {
            id,
            prefetch: 0,
            is_announced: false,
            role,
            queue,
            feeds,
            segment_counts,
            turn: 0,
            unacked: 0,
            unwritten,
            surplus_due: None,
            alarm: Alarm::default(),
        })
    }

    pub(crate) fn tag(&self) -> Option<&ShortBytes> {
        if let Role::Subscribed { tag, .. } = &self.role { Some(tag) } else { None }
    }

    pub(crate) fn subscribed_queue(&self) -> Option<ConsumableQueue> {
        self.tag().map(|_| self.queue.clone())
    }

    /// The routing key of this channel's direct replies.
    pub(crate) fn reply_address(&self) -> Option<&str> {
        let takes_replies = matches!(self.role, Role::Subscribed { takes_replies: true, .. });
        takes_replies.then_some(self.queue.name.as_str())
    }

    pub(crate) fn gets_from(&self, queue: &str) -> bool {
        matches!(&self.role, Role::Getter(name) if name == queue)
    }

    pub(crate) fn segments(&self) -> usize {
        self.feeds.len()
    }

    pub(crate) fn ask_next_segment(&mut self) {
        self.turn = (self.turn + 1) % self.feeds.len();
        self.feeds[self.turn].take();
    }

    pub(crate) fn has_answer(&self) -> bool {
        !self.feeds[self.turn].is_taking()
    }

    pub(crate) fn found_nothing(&self) -> bool {
        !self.feeds[self.turn].has_messages()
    }

    /// The messages in the queue, as its segments last reported them.
    pub(crate) fn waiting(&self) -> u64 {
        self.feeds.iter().map(|feed| feed.waiting).sum()
    }

    pub(crate) fn settle(&mut self, place: Place, verb: Verb) {
        self.unacked -= 1;
        let verb = match verb {
            Verb::Reject if !self.queue.dead_letters() => Verb::Accept,
            Verb::Requeue if self.queue.requeues_to_back() => Verb::RequeueToBack,
            verb => verb,
        };
        self.feeds[place.segment].held.settle(place.offset, verb);
    }

    /// Asks for the records of the acks so far, which otherwise wait for later ones.
    pub(crate) fn flush_acks(&mut self) {
        self.feeds.iter_mut().for_each(Feed::flush);
    }

    pub(crate) fn awaited(&self) -> Awaited {
        Awaited {
            turn: self.can_deliver(),
            write: self.unwritten.front().map(|(end, _)| *end),
            flush: !self.feeds.iter().all(|feed| feed.held.is_flushed()),
        }
    }

    pub(crate) fn has_lost_no_ack(&self) -> bool {
        self.feeds.iter().all(|feed| !feed.held.has_unstored_ack)
    }

    /// Whether none of its acks, requeues and rejects awaits an answer.
    pub(crate) fn is_settled(&self) -> bool {
        self.feeds.iter().all(|feed| feed.held.is_settled())
    }

    /// Whether the queue no longer counts it as a consumer, and has the messages back that the client has not got.
    pub(crate) fn has_stopped(&self) -> bool {
        self.feeds.iter().all(Feed::has_stopped)
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.feeds.iter().all(Feed::has_ended)
    }

    /// Consumers without acks go on, since a handler may be waiting for a reply.
    pub(crate) fn stop_for_drain(&mut self) {
        if matches!(self.role, Role::Subscribed { no_ack: false, .. }) {
            self.feeds.iter_mut().for_each(Feed::stop);
        }
    }

    pub(crate) fn cancel(&mut self) -> ConsumableQueue {
        self.role = Role::Cancelled;
        self.feeds.iter_mut().for_each(Feed::stop);
        self.queue.clone()
    }

    /// Ends the consumer, and requeues its deliveries. `written` is the connection's position.
    pub(crate) fn close(&mut self, written: u64) {
        self.accept_written(written);
        self.unwritten.clear();
        self.role = Role::Cancelled;
        self.feeds.iter_mut().for_each(Feed::leave);
    }

    fn accept_written(&mut self, written: u64) {
        while let Some(&(end, place)) = self.unwritten.front()
            && end <= written
        {
            self.unwritten.pop_front();
            self.feeds[place.segment].held.settle(place.offset, Verb::Accept);
        }
    }

    /// Whether the queue knows that it can take messages.
    pub(crate) fn is_ready(&self) -> bool {
        !self.feeds.iter().any(Feed::awaits_first_credit)
    }

    /// The number of messages that the client may get now.
    fn capacity(&self) -> u64 {
        match self.role {
            Role::Subscribed { no_ack: false, .. } if self.prefetch > 0 => {
                u64::from(self.prefetch).saturating_sub(self.unacked).min(CREDIT_MAX)
            }
            Role::Subscribed { .. } => CREDIT_MAX,
            Role::Getter(_) | Role::Cancelled => 0,
        }
    }

    /// Takes the streams' replies, delivers, and sends the settles and the credit that have gathered.
    pub(crate) fn poll(
        &mut self,
        context: &mut Context<'_>,
        sink: &mut Sink<'_>,
    ) -> Result<(), Interruption> {
        while let Poll::Ready(Some(count)) = self.segment_counts.poll_next_unpin(context) {
            for segment in self.feeds.len() as u32..count {
                let added = self.feeds[0].for_segment(segment);
                self.feeds.extend(added);
            }
        }
        for feed in &mut self.feeds {
            feed.receive(context)?;
        }
        self.deliver(sink);
        self.feeds.iter_mut().for_each(|feed| feed.poll_turn(context));
        self.return_surplus(context);
        if !self.unwritten.is_empty() {
            self.accept_written(sink.out.written());
        }
        if self.unwritten.is_empty() && matches!(self.role, Role::Cancelled) && self.unacked == 0 {
            self.feeds.iter_mut().for_each(Feed::leave);
        }
        let capacity = self.capacity();
        self.feeds.iter_mut().for_each(|feed| feed.send(context, capacity));
        Ok(())
    }

    /// Each segment may send as many messages as the client can take, so together they may send more. Other consumers get those.
    fn return_surplus(&mut self, context: &mut Context<'_>) {
        let has_surplus = self.queue.kind == SubscriptionType::Shared
            && self.tag().is_some()
            && self.capacity() == 0
            && self.feeds.iter().any(Feed::has_messages);
        self.surplus_due = has_surplus
            .then(|| self.surplus_due.unwrap_or_else(|| Instant::now() + SURPLUS_WAIT_MAX));
        if self.alarm.poll_until(context, self.surplus_due).is_ready() {
            self.surplus_due = None;
            self.feeds.iter_mut().for_each(Feed::return_unseen);
        }
    }

    fn can_deliver(&self) -> bool {
        self.is_announced && self.capacity() > 0 && self.feeds.iter().any(Feed::can_deliver)
    }

    fn deliver(&mut self, sink: &mut Sink<'_>) {
        let Role::Subscribed { tag, no_ack, .. } = &self.role else { return };
        if !self.can_deliver() || !sink.out.takes_deliveries() {
            return;
        }
        let (tag, no_ack) = (tag.clone(), *no_ack);
        let method = |delivery_tag, redelivered, exchange, routing_key| BasicDeliver {
            consumer_tag: tag.clone(),
            delivery_tag,
            redelivered,
            exchange,
            routing_key,
        };
        let (mut bytes, mut empty_segments) = (0, 0);
        while self.capacity() > 0 && empty_segments < self.feeds.len() && bytes < TURN_BYTES {
            self.turn = (self.turn + 1) % self.feeds.len();
            match self.deliver_one(sink, no_ack, method) {
                Some(more) => (bytes, empty_segments) = (bytes + more, 0),
                None => empty_segments += 1,
            }
        }
    }

    /// Sends the next message of the segment whose turn it is, and returns its size. `method` takes the delivery tag, whether the
    /// message is redelivered, its exchange and its routing key.
    pub(crate) fn deliver_one<M: Fields>(
        &mut self,
        sink: &mut Sink<'_>,
        no_ack: bool,
        method: impl FnOnce(u64, bool, ShortBytes, ShortBytes) -> M,
    ) -> Option<usize> {
        let feed = &mut self.feeds[self.turn];
        let (next, finished_bytes) = (feed.next(), std::mem::take(&mut feed.finished_bytes));
        let (offset, redeliveries, record, schedule) = next?;
        let mut message = AmqpDelivery::of_scheduled(record, schedule, &self.queue.name);
        if self.queue.counts_deliveries
            && let Some(earlier @ 1..) = redeliveries
        {
            message.set_delivery_count(earlier);
        }
        let AmqpDelivery { exchange, routing_key, properties, body } = message;
        let place = Place { consumer: self.id, segment: self.turn, offset };
        let tag = sink.tags.next((!no_ack).then_some(place));
        let method =
            method(tag, redeliveries.is_some(), ShortBytes(exchange), ShortBytes(routing_key));
        let end = sink.out.deliver(sink.channel, &method, (&properties[..], &body));
        if finished_bytes > 0 {
            sink.out.keep_until_written(finished_bytes.saturating_sub(body.len()));
        }
        if no_ack {
            self.unwritten.push_back((end, place));
        } else {
            self.unacked += 1;
        }
        Some(DELIVERY_BYTES + properties.len() + body.len())
    }
}
