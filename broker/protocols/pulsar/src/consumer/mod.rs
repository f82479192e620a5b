//! A consumer or a reader: its permits become the credit of a consume stream, its acks settles, and deliveries its messages.
//!
//! A stream that is too old, or whose token expires, is replaced unseen by the client, and so is a reader's after a move or a failed
//! read. Otherwise the end of the stream closes the consumer: the client reconnects, and gets its unacknowledged messages again.

mod acks;
mod calls;
mod chunks;
mod deliveries;
mod end_of_topic;
mod hash_ranges;
mod open;
mod partial;
mod positions;
mod unacked;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use geminga_core::Refusal;
use geminga_inspect::AnnouncedClient;
use geminga_proto::{
    reason::Reason,
    v1::{
        ConsumeFrame, Flush, Leave, OpenConsume, ReadFrom, consume_frame::Frame,
        consume_reply::Reply, read_from::From as Place,
    },
};
use geminga_registry::PulsarReader;
use geminga_subscriptions::KeySlots;
use tokio::time::{sleep_until, timeout};

pub(crate) use self::calls::Command;
use self::{
    end_of_topic::EndOfTopic,
    open::ConsumeStream,
    positions::{Log, at},
    unacked::Unacked,
};
use crate::{
    client::{Client, END_MAX, NO_REQUEST, REOPEN_PAUSE},
    codec::{
        Kind,
        pb::{self, subscribe::Sharing},
    },
    incoming::Held,
    router::Inbox,
};

/// The time between a reader's attempts at a message that cannot be read.
const UNREADABLE_PAUSE: Duration = Duration::from_secs(1);

/// The reason why a consumer ends.
enum Ending {
    /// By the request with this id.
    Closed(u64),
    Disconnected,
    Seek(u64, ReadFrom),
    Unsubscribe(pb::Unsubscribe),
}

struct Consumer {
    log: Log,
    id: u64,
    /// The subscription that the client has named. A reader names one too.
    named: String,
    sharing: Sharing,
    is_durable: bool,
    /// On a non-persistent topic, messages are acknowledged as they are sent.
    is_persistent: bool,
    from_earliest: bool,
    /// The frame that continues the stream.
    again: OpenConsume,
    stream: ConsumeStream,
    /// The stream that has replaced this one, and is read once this one has ended.
    successor: Option<ConsumeStream>,
    /// The stream is to be replaced, so commands wait.
    is_leaving: bool,
    /// The stream's credit, and the part of it that is left. A batch may exceed that part.
    granted: i64,
    permits: i64,
    /// The payload bytes that the stream may send, and those that were taken from it.
    granted_bytes: u64,
    received_bytes: u64,
    /// Permits that the client will return for chunks and settled messages, which used no credit.
    permits_owed: i64,
    /// The client drops messages from before its last request to redeliver all.
    epoch: Option<u64>,
    /// Such requests that the stream has not confirmed yet.
    revocations: u32,
    /// The mark-delete position, or a reader's start.
    settled_below: u64,
    /// A reader's position.
    delivered_below: u64,
    /// A reader has got the entries below this offset before, and gets only the unacknowledged ones again.
    rewound_from: u64,
    /// The position at which a reader last logged that it cannot read.
    unreadable_at: Option<u64>,
    unacked: Unacked,
    chunks: chunks::Chunks,
    /// See [`hash_ranges::HashRanges::filter`].
    filter: Option<KeySlots>,
    /// The client decodes values, by a schema of its own or with `AUTO_CONSUME`.
    has_schema: bool,
    last_token: u64,
    answered_token: u64,
    /// The answers that the client waits for, by the token of their settle.
    awaited: BTreeMap<u64, pb::AckResponse>,
    schemas: PulsarReader,
    announced: AnnouncedClient,
}

/// Serves a consumer from its request to its end. A returned position is passed to its next request as `sought`.
pub(crate) async fn serve(
    client: Arc<Client>,
    (request, held): (pb::Subscribe, Held),
    mut inbox: Inbox<Command>,
    sought: Option<ReadFrom>,
) -> Option<ReadFrom> {
    // Commands that arrive meanwhile wait in the inbox.
    let opened = Box::pin(open::open(&client, &request, sought)).await;
    let sought = match opened {
        Ok(consumer) => {
            client.succeed(request.request_id);
            drop((request, held));
            Box::pin(consumer.run(&mut inbox)).await
        }
        Err(failure) => {
            client.fail(request.request_id, failure);
            sought
        }
    };
    while let Ok((command, _)) = inbox.try_recv() {
        command.answer_for_closed(&client);
    }
    sought
}

/// No client can resume a dropped consumer, so it leaves instead of keeping its messages for the grace period.
impl Drop for Consumer {
    fn drop(&mut self) {
        self.send(Frame::Leave(Leave {}), None);
    }
}

impl Consumer {
    fn is_reader(&self) -> bool {
        self.log.subscription.is_empty()
    }

    fn is_shared(&self) -> bool {
        matches!(self.sharing, Sharing::Shared | Sharing::KeyShared)
    }

    fn send(&self, frame: Frame, held: Option<Held>) {
        self.stream.send(ConsumeFrame { frame: Some(frame) }, held);
    }

    async fn run(mut self, inbox: &mut Inbox<Command>) -> Option<ReadFrom> {
        let ended = self.consume(inbox).await;
        Box::pin(self.leave()).await;
        match ended {
            Ok(ending) => return Box::pin(self.end(ending)).await,
            Err(refusal) => {
                tracing::debug!(topic = %self.log.partition.name, %refusal, "closing a Pulsar consumer");
                let is_deleted = refusal.reason == Reason::SubscriptionNotFound;
                if !is_deleted || !Box::pin(self.unsubscribes_too(inbox)).await {
                    self.ask_to_reconnect();
                }
            }
        }
        None
    }

    async fn consume(&mut self, inbox: &mut Inbox<Command>) -> Result<Ending, Refusal> {
        let client = Arc::clone(&self.log.client);
        let (segment, mut end) = (self.log.partition.segment, EndOfTopic::of(&client));
        let mut end_is_due = Box::pin(end.until_due(&client, segment));
        loop {
            if self.is_reader() {
                self.announced
                    .set_reader_offset(self.unacked.first().unwrap_or(self.delivered_below));
            }
            if self.is_leaving && self.successor.is_none() && self.answered_token == self.last_token
            {
                Box::pin(self.replace_stream()).await?;
            }
            tokio::select! {
                biased;
                command = inbox.recv(), if !self.is_leaving => {
                    let Some((command, held)) = command else { return Ok(Ending::Disconnected) };
                    if let Some(ending) = self.take(command, held).await? {
                        return Ok(ending);
                    }
                }
                reply = client.out.when_free(self.stream.next()) => match reply {
                    Ok(reply) => self.on_reply(reply.reply).await?,
                    Err(refusal) => match self.successor.take() {
                        Some(stream) => self.continue_on(stream),
                        None => self.on_stream_ended(refusal)?,
                    },
                },
                () = &mut end_is_due => {
                    end = Box::pin(self.check_end(end)).await;
                    end_is_due.set(end.until_due(&client, segment));
                }
            }
        }
    }

    /// A reader waits at a message that cannot be read, by opening its stream again. For a subscription the dispatcher waits.
    fn on_stream_ended(&mut self, refusal: Refusal) -> Result<(), Refusal> {
        let is_unreadable = matches!(refusal.reason, Reason::ReadDamaged | Reason::NewerVersion);
        if !(self.is_reader() && (is_unreadable || refusal.is_transient())) {
            return Err(refusal);
        }
        let offset = self.delivered_below;
        if is_unreadable && self.unreadable_at.replace(offset) != Some(offset) {
            tracing::warn!(topic = %self.log.partition.name, offset, %refusal, "a Pulsar reader waits at a message that cannot be read");
        }
        self.is_leaving = true;
        Ok(())
    }

    async fn on_reply(&mut self, reply: Option<Reply>) -> Result<(), Refusal> {
        match reply {
            Some(Reply::Delivery(delivery)) => self.deliver(&delivery).await?,
            Some(Reply::Settled(settled)) => self.on_settled(settled),
            Some(Reply::SettleRefused(refused)) => self.on_settle_refused(refused)?,
            Some(Reply::Revoked(revoked)) if revoked.all => {
                self.revocations = self.revocations.saturating_sub(1);
            }
            Some(Reply::Assigned(assigned)) if self.sharing == Sharing::Failover => {
                let change =
                    pb::ActiveConsumerChange { consumer_id: self.id, is_active: assigned.active };
                self.log.client.out.reply(Kind::ActiveConsumerChange, &change);
            }
            Some(Reply::GoAway(_)) => {
                self.is_leaving = true;
                self.send(Frame::Flush(Flush {}), None);
            }
            _ => {}
        }
        Ok(())
    }

    /// A subscription's new stream takes over the messages of the old one, which fails after a seek or a move.
    async fn replace_stream(&mut self) -> Result<(), Refusal> {
        let client = Arc::clone(&self.log.client);
        if !self.is_reader() {
            let (stream, opened) = open::open_stream(&client, &self.again).await?;
            (self.successor, self.again.replaces) = (Some(stream), opened.instance);
            return Ok(());
        }
        self.stream.close();
        let is_unreadable = self.unreadable_at == Some(self.delivered_below);
        let pause = if is_unreadable { UNREADABLE_PAUSE } else { REOPEN_PAUSE };
        sleep_until(self.stream.opened_at + pause).await;
        let reader = Some(at(Place::Offset(self.delivered_below)));
        let again = OpenConsume { reader, ..self.again.clone() };
        let (stream, _) = client.retrying(|| open::open_stream(&client, &again)).await?;
        self.continue_on(stream);
        Ok(())
    }

    fn continue_on(&mut self, stream: ConsumeStream) {
        (self.stream, self.is_leaving, self.granted) = (stream, false, self.permits);
        self.received_bytes = 0;
        self.grant(0, None);
    }

    /// Ends the stream once the earlier acks are stored. Its other messages go to other consumers at once.
    async fn leave(&mut self) {
        self.send(Frame::Leave(Leave {}), None);
        self.stream.close();
        let answers = async {
            while let Ok(reply) = self.stream.next().await {
                match reply.reply {
                    Some(Reply::Settled(settled)) => self.on_settled(settled),
                    Some(Reply::SettleRefused(refused)) => drop(self.on_settle_refused(refused)),
                    _ => {}
                }
            }
        };
        let _or_dropped = timeout(END_MAX, answers).await;
        for response in std::mem::take(&mut self.awaited).into_values() {
            let why = "the consumer was closed before its ack was confirmed";
            acks::respond(
                &self.log.client,
                response,
                Some(Refusal::new(Reason::NotOwner, why).into()),
            );
        }
    }

    fn ask_to_reconnect(&self) {
        let client = &self.log.client;
        client.pulsar.metrics.reconnects.inc();
        let close = pb::CloseConsumer { consumer_id: self.id, request_id: NO_REQUEST };
        client.out.reply(Kind::CloseConsumer, &close);
    }
}
