//! A consumer's messages from one segment. When the segment moves or the stream gets old, the next stream takes over the messages
//! that the client has, so the client notices nothing.

use std::{
    collections::VecDeque,
    mem::{replace, take},
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use futures::{FutureExt, future::BoxFuture};
use geminga_core::{Refusal, UnsentBytes, retrying};
use geminga_exchanges::ConsumableQueue;
use geminga_proto::{
    index::Schedule,
    reason::Reason,
    records::PAYLOAD_BYTES_MAX,
    v1::{
        ConsumeFrame, ConsumeOpened, Credit, Delivery, Flush, Leave, OpenConsume, Ping, Record,
        Stop, SubscriptionType, Take, consume_frame::Frame, consume_reply::Reply,
    },
};
use geminga_runtime::{backoff::Backoff, budget::Permit, waits::Alarm};
use geminga_subscriptions::{LocalConsume, conversion::outgrows_turn};
use tokio::time::{Instant, sleep_until};

use super::{
    batch::Batch,
    held::{Held, Verb},
    turn::OpeningTurn,
};
use crate::client::Client;

const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// Follows a stream's first credit. Heartbeats have the token 0.
const AFTER_CREDIT: Ping = Ping { token: 1 };

type Stream = LocalConsume<()>;

/// Repeats the attempt while its refusal is transient, until `deadline` if there is one.
async fn open_stream(
    client: &Client,
    open: &OpenConsume,
    deadline: Option<Instant>,
) -> Result<(Stream, ConsumeOpened), Refusal> {
    let mut backoff = Backoff::new(RETRY_PAUSE, Duration::from_secs(1));
    let pause = |_: &Refusal| (!client.amqp.core.is_draining()).then(|| backoff.next_pause());
    let attempt = move || async move {
        let subscriptions = &client.amqp.services.subscriptions;
        let opened = Stream::open_consume(subscriptions, &client.host.session(), open).await;
        opened.map_err(|refusal| match (refusal.reason, deadline) {
            // Only a new consumer is refused. One that exists waits for memory.
            (Reason::TooManyStreams, None) => Refusal::new(Reason::Busy, refusal.message),
            _ => refusal,
        })
    };
    retrying(deadline, pause, attempt).await
}

/// The reason why a consumer cannot go on as it did.
pub(crate) enum Interruption {
    QueueDeleted,
    /// Messages that the client has were given to others.
    Revoked,
    Refused(Box<Refusal>),
}

impl From<Refusal> for Interruption {
    fn from(refusal: Refusal) -> Self {
        match refusal.reason {
            // A claim's handle is invalid for a new queue of the same name.
            Reason::TenantNotFound
            | Reason::NamespaceNotFound
            | Reason::TopicNotFound
            | Reason::SubscriptionNotFound
            | Reason::InboxGone
            | Reason::InvalidHandle => Self::QueueDeleted,
            _ => Self::Refused(Box::new(refusal)),
        }
    }
}

enum Link {
    Open(Line),
    Opening(BoxFuture<'static, Result<(Stream, ConsumeOpened), Refusal>>),
    Ended,
}

/// An open stream, and the frames that it has got.
struct Line {
    stream: Stream,
    opened_at: Instant,
    /// Totals of messages and bytes.
    granted: (u64, u64),
    /// The queue has confirmed the first credit.
    is_credited: bool,
    received: u64,
    /// The payload bytes that have left the buffer.
    freed_bytes: u64,
    has_stop: bool,
    is_stopped: bool,
    has_take: bool,
    has_leave: bool,
    /// It is replaced as soon as its settles are answered.
    is_old: bool,
}

impl Line {
    fn new(stream: Stream, is_stopped: bool) -> Self {
        Self {
            stream,
            opened_at: Instant::now(),
            granted: (0, 0),
            is_credited: false,
            received: 0,
            freed_bytes: 0,
            has_stop: is_stopped,
            is_stopped,
            has_take: false,
            has_leave: false,
            is_old: false,
        }
    }

    fn send(&self, frame: Frame) {
        self.stream.send(ConsumeFrame { frame: Some(frame) }, None);
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Goal {
    Consume,
    /// It takes a message only when asked.
    Get,
    Stop,
    Leave,
}

pub(super) struct Feed {
    client: Arc<Client>,
    /// The first frame of the latest stream, without its claims.
    open: OpenConsume,
    queue: Arc<ConsumableQueue>,
    link: Link,
    goal: Goal,
    pub held: Held,
    /// Each with its part of the broker's delivery budget, if it has had to wait.
    buffer: VecDeque<(Batch, Option<Permit>, UnsentBytes, OpeningTurn)>,
    /// The memory of the batches that [`Self::next`] has used up. Their last messages keep it.
    pub finished_bytes: usize,
    is_taking: bool,
    /// The segment's messages that no consumer held at the last take.
    pub waiting: u64,
    needs_flush: bool,
    /// After a refusal, no settle is sent before this time.
    retry_at: Option<Instant>,
    alarm: Alarm,
}

impl Feed {
    pub(super) async fn open(
        client: Arc<Client>,
        open: OpenConsume,
        queue: Arc<ConsumableQueue>,
    ) -> Result<Self, Refusal> {
        let deadline = Instant::now() + client.amqp.core.config().limits.unary_deadline;
        let (stream, _) = open_stream(&client, &open, Some(deadline)).await?;
        let link = Link::Open(Line::new(stream, open.stopped));
        Ok(Self::new(client, open, queue, link))
    }

    /// The same consumer's feed from a new segment. None if the consumer takes no more messages.
    pub(super) fn for_segment(&self, segment: u32) -> Option<Self> {
        if self.goal >= Goal::Stop {
            return None;
        }
        let open = OpenConsume { segment, resumes: false, ..self.open.clone() };
        let (client, first) = (Arc::clone(&self.client), open.clone());
        let link = Link::Opening(Box::pin(async move { open_stream(&client, &first, None).await }));
        Some(Self::new(Arc::clone(&self.client), open, Arc::clone(&self.queue), link))
    }

    fn new(
        client: Arc<Client>,
        open: OpenConsume,
        queue: Arc<ConsumableQueue>,
        link: Link,
    ) -> Self {
        Self {
            link,
            goal: if open.stopped { Goal::Get } else { Goal::Consume },
            client,
            open,
            queue,
            held: Held::default(),
            buffer: VecDeque::new(),
            finished_bytes: 0,
            is_taking: false,
            waiting: 0,
            needs_flush: false,
            retry_at: None,
            alarm: Alarm::default(),
        }
    }

    pub(super) fn take(&mut self) {
        self.is_taking = true;
    }

    pub(super) fn flush(&mut self) {
        self.needs_flush = true;
    }

    pub(super) fn stop(&mut self) {
        self.goal = self.goal.max(Goal::Stop);
        self.buffer.clear();
    }

    /// Gives the messages that the client has not got back to the queue.
    pub(super) fn return_unseen(&mut self) {
        let bytes: u64 = self.buffer.drain(..).map(|(batch, ..)| batch.payload_bytes()).sum();
        if let Link::Open(line) = &mut self.link {
            line.freed_bytes += bytes;
        }
        self.held.return_unseen();
    }

    /// Requeues the client's messages. The others are freed by the end of the stream, so they do not overtake those.
    pub(super) fn leave(&mut self) {
        if replace(&mut self.goal, Goal::Leave) != Goal::Leave {
            self.buffer.clear();
            self.held.requeue_seen();
            self.needs_flush = true;
        }
    }

    pub(super) fn is_taking(&self) -> bool {
        self.is_taking
    }

    pub(super) fn has_messages(&self) -> bool {
        !self.buffer.is_empty()
    }

    /// Whether it has messages, and the next one waits for no turn.
    pub(super) fn can_deliver(&self) -> bool {
        self.buffer.front().is_some_and(|(.., turn)| !turn.is_awaited())
    }

    /// Call this after [`Self::next`].
    pub(super) fn poll_turn(&mut self, context: &mut Context<'_>) {
        if let Some((.., turn)) = self.buffer.front_mut() {
            turn.poll(context);
        }
    }

    pub(super) fn awaits_first_credit(&self) -> bool {
        self.goal == Goal::Consume && matches!(&self.link, Link::Open(line) if !line.is_credited)
    }

    pub(super) fn has_stopped(&self) -> bool {
        match &self.link {
            Link::Open(line) => {
                self.goal == Goal::Stop && line.is_stopped && self.held.is_flushed()
            }
            Link::Opening(_) => false,
            Link::Ended => true,
        }
    }

    pub(super) fn has_ended(&self) -> bool {
        matches!(self.link, Link::Ended)
    }

    /// The next message for the client: its offset, its [`Batch::redeliveries`], its record and its schedule.
    pub(super) fn next(&mut self) -> Option<(u64, Option<u32>, Record, Schedule)> {
        loop {
            let (batch, _, unsent, turn) = self.buffer.front_mut()?;
            let request = || {
                let (client, queue) = (Arc::clone(&self.client), Arc::clone(&self.queue));
                let bytes = batch.inflated_bytes().min(PAYLOAD_BYTES_MAX) as u64;
                async move { client.amqp.services.subscriptions.turn_to_open(&queue.topic, bytes).await }.boxed()
            };
            if !turn.allows(request) {
                return None;
            }
            let (mut read, redeliveries) = (batch.read(), batch.redeliveries());
            if let Some((_, Ok(record))) = &mut read {
                turn.attach(record);
            }
            let schedule = read.as_ref().map(|read| batch.schedule(read.0)).unwrap_or_default();
            if batch.is_empty() {
                if let Link::Open(line) = &mut self.link {
                    line.freed_bytes += batch.payload_bytes();
                }
                self.finished_bytes += batch.inflated_bytes();
                self.buffer.pop_front();
            } else {
                unsent.resize(batch.inflated_bytes());
            }
            match read.filter(|(offset, _)| self.held.show(*offset)) {
                Some((offset, Ok(record))) => {
                    return Some((offset, redeliveries, record, schedule));
                }
                Some((offset, Err(why))) => {
                    tracing::warn!(topic = %self.open.topic, offset, why = %why.0, "a message cannot be delivered to an AMQP client");
                    self.held.settle(offset, Verb::Damaged);
                }
                None => {}
            }
        }
    }

    /// Takes the replies that have arrived. The credit limits them.
    pub(super) fn receive(&mut self, context: &mut Context<'_>) -> Result<(), Interruption> {
        loop {
            match &mut self.link {
                Link::Ended => return Ok(()),
                Link::Opening(opening) => {
                    let Poll::Ready(opened) = opening.poll_unpin(context) else { return Ok(()) };
                    self.link = Link::Ended;
                    let (stream, opened) = opened?;
                    self.held.resume(&opened.granted);
                    self.link = Link::Open(Line::new(stream, self.open.stopped));
                    self.needs_flush = true;
                }
                Link::Open(line) if line.is_old && !self.held.awaits_answers() => self.reopen(),
                Link::Open(line) => match line.stream.poll_reply(context) {
                    Poll::Pending => return Ok(()),
                    Poll::Ready(Ok(reply)) => self.on_reply(reply.reply)?,
                    Poll::Ready(Err(_)) if line.has_leave => self.link = Link::Ended,
                    Poll::Ready(Err(refusal)) if refusal.is_transient() => self.reopen(),
                    Poll::Ready(Err(refusal)) => return Err(refusal.into()),
                },
            }
        }
    }

    fn on_reply(&mut self, reply: Option<Reply>) -> Result<(), Interruption> {
        let Link::Open(line) = &mut self.link else { return Ok(()) };
        match reply {
            Some(Reply::Delivery(delivery)) => {
                line.received += self.held.arrive(&delivery.deliver, &delivery.handle);
                self.add_to_buffer(delivery);
            }
            Some(Reply::Settled(settled)) => {
                self.held.answered(settled.token, false);
                self.held.forget_below(settled.mark_delete_next);
            }
            Some(Reply::SettleRefused(refused)) => {
                tracing::debug!(reason = %refused.reason, cause = %refused.message, "the settle of an AMQP client was refused");
                let retries = refused.reason != Reason::InvalidHandle.as_str()
                    && refused.reason != Reason::InvalidRequest.as_str();
                self.held.refused(refused.token, retries);
                self.retry_at = retries.then(|| Instant::now() + RETRY_PAUSE);
                self.needs_flush |= retries;
            }
            Some(Reply::Pong(ping)) => line.is_credited |= ping == AFTER_CREDIT,
            Some(Reply::Stopped(_)) => line.is_stopped = true,
            Some(Reply::Taken(taken)) => {
                (line.has_take, self.is_taking, self.waiting) = (false, false, taken.waiting);
            }
            Some(Reply::GoAway(_)) if !line.has_leave => {
                line.is_old = true;
                line.send(Frame::Flush(Flush {}));
            }
            Some(Reply::Revoked(_)) if line.has_leave => {}
            Some(Reply::Revoked(revoked)) => {
                // The next stream's claims show which messages are left.
                self.reopen();
                // On a key-shared subscription a requeue revokes the later messages of the key.
                let is_by_key = self.queue.kind == SubscriptionType::KeyShared;
                if !is_by_key && self.held.is_with_client(&revoked.ranges) {
                    return Err(Interruption::Revoked);
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn add_to_buffer(&mut self, delivery: Delivery) {
        if self.goal < Goal::Stop {
            let bytes = delivery.payload.len() as u64;
            let waits = !self.client.out.takes_deliveries();
            let subscriptions = &self.client.amqp.services.subscriptions;
            let permit = waits.then(|| subscriptions.hold_delivery_bytes(bytes));
            let unsent = self.client.accepted.charge_unsent(delivery.payload.len());
            // A `basic.get` is answered as soon as its message is here.
            let needs_turn = self.goal == Goal::Consume
                && outgrows_turn(bytes, delivery.uncompressed_size.into());
            let turn = if needs_turn { OpeningTurn::Needed } else { OpeningTurn::Needless };
            self.buffer.push_back((Batch::new(delivery), permit.flatten(), unsent, turn));
        }
    }

    /// The old stream stays open until then, or an auto-delete queue would be without a consumer for a moment.
    fn reopen(&mut self) {
        let Link::Open(old) = replace(&mut self.link, Link::Ended) else { return };
        // A message that was taken for `basic.get` is not claimed, so it must be taken again.
        self.is_taking |= self.goal == Goal::Get && !self.buffer.is_empty();
        self.buffer.clear();
        (self.open.resumes, self.open.stopped) = (true, self.goal != Goal::Consume);
        let open = OpenConsume { claims: self.held.claims(), ..self.open.clone() };
        let (client, queue) = (Arc::clone(&self.client), Arc::clone(&self.queue));
        self.link = Link::Opening(Box::pin(async move {
            sleep_until(old.opened_at + RETRY_PAUSE).await;
            let opened = open_stream(&client, &open, None).await;
            drop(old);
            // A declaration during the gap may have taken an auto-delete queue for one without a consumer.
            if opened.is_ok() && !open.stopped {
                client.host.consumer_joined(&queue).await;
            }
            opened
        }));
    }

    /// Sends the frames that are due. The client may get `capacity` more messages.
    pub(super) fn send(&mut self, context: &mut Context<'_>, capacity: u64) {
        let Link::Open(line) = &mut self.link else { return };
        if line.is_old || line.has_leave {
            return;
        }
        if self.goal >= Goal::Stop && !replace(&mut line.has_stop, true) {
            line.send(Frame::Stop(Stop {}));
        }
        if self.goal == Goal::Stop {
            self.held.return_unseen();
        }
        if self.retry_at.is_some() && self.alarm.poll_until(context, self.retry_at).is_pending() {
            return;
        }
        self.retry_at = None;
        while let Some(settle) = self.held.next_settle() {
            line.send(Frame::Settle(settle));
        }
        if take(&mut self.needs_flush) && self.held.awaits_answers() {
            line.send(Frame::Flush(Flush {}));
        }
        match self.goal {
            Goal::Consume => {
                // The bytes fit into a relay's outbox. Beyond that they would stall the connection that all relayed streams share.
                let window =
                    self.client.amqp.core.config().limits.outbox_bytes_max.div_ceil(4) as u64 * 3;
                let messages = line.received + capacity.saturating_sub(self.held.reserved());
                let bytes = line.freed_bytes + window;
                if messages > line.granted.0 || bytes >= line.granted.1 + window / 4 {
                    let is_first = line.granted == (0, 0);
                    line.granted = (messages.max(line.granted.0), bytes);
                    line.send(Frame::Credit(Credit { messages: line.granted.0, bytes }));
                    if is_first {
                        line.send(Frame::Ping(AFTER_CREDIT));
                    }
                }
            }
            Goal::Get if self.is_taking && !line.has_take => {
                line.has_take = true;
                line.send(Frame::Take(Take::default()));
            }
            Goal::Leave if self.held.is_settled() => {
                line.has_leave = true;
                line.send(Frame::Leave(Leave {}));
            }
            Goal::Get | Goal::Stop | Goal::Leave => {}
        }
    }
}
