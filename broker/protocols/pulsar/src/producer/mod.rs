//! A producer: its sends become batches of a publish stream, and the stream's receipts its own, in order.
//!
//! When the segment moves or its owner fails, the stream is opened again and the batches without a receipt are resent, without
//! duplicates and unseen by the client. Any other failure closes the producer, and the client reconnects.

mod delays;
mod open;
mod sends;

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use geminga_core::{
    Refusal,
    config::{ListenerAddressing, PULSAR},
};
use geminga_inspect::AnnouncedClient;
use geminga_proto::{
    reason::Reason,
    v1::{
        AccessMode, BatchRefused, OpenPublish, PublishFrame, SchemaFraming, publish_frame::Frame,
        publish_reply::Reply,
    },
};
use geminga_records::pulsar::{self, Accepted, FRAME_PADDING_BYTES, Unfit};
use tokio::time::{sleep_until, timeout};

use self::{open::PublishStream, sends::Sends};
use crate::{
    client::{Client, END_MAX, NO_REQUEST, REOPEN_PAUSE, is_cpp},
    codec::{
        Kind,
        pb::{self, ServerError},
    },
    failure::Failure,
    incoming::Held,
    router::Inbox,
    topics::Partition,
    transactions,
};

/// Schema versions whose framing a producer remembers.
const SCHEMAS_MAX: usize = 64;

pub(crate) enum Command {
    Send(pb::Send, Bytes),
    /// With the request id.
    Close(u64),
    /// Sends that wait keep the connection from reading acks. The producer drops its own, and the client reconnects.
    Unblock,
}

/// The reason why a producer takes no more sends. It ends when its earlier sends are answered.
enum Ending {
    Closed(u64),
    Disconnected,
    /// The client reconnects, and sends everything without a receipt again.
    Reconnect,
    /// As `Reconnect`, and its first attempt gets this error. Clients log a retriable one, and keep their sends.
    ReconnectAfter(Failure),
    /// As `Reconnect`, after this send has failed.
    Failed(pb::Send, Failure),
}

struct Producer {
    client: Arc<Client>,
    id: u64,
    partition: Partition,
    /// The frame that continues the stream.
    again: OpenPublish,
    stream: PublishStream,
    sends: Sends<Held>,
    /// By schema version, its id for readers of other protocols.
    framings: BTreeMap<u64, (Bytes, SchemaFraming)>,
    /// The core has asked the stream to end.
    is_leaving: bool,
    ending: Option<Ending>,
    announced: AnnouncedClient,
}

/// Serves a producer from its request to its end. A returned failure is passed to its next request as `unreported`.
pub(crate) async fn serve(
    client: Arc<Client>,
    (request, held): (pb::Producer, Held),
    mut inbox: Inbox<Command>,
    unreported: Option<Failure>,
) -> Option<Failure> {
    if let Some(failure) = unreported {
        client.fail(request.request_id, failure);
        return None;
    }
    let mut opening = Box::pin(open::open(&client, &request));
    let opened = loop {
        tokio::select! {
            biased;
            command = inbox.recv() => match command?.0 {
                Command::Send(..) => {} // the client sends it again once the producer is open
                Command::Unblock => {}
                Command::Close(request_id) => {
                    client.succeed(request_id);
                    return None;
                }
            },
            opened = &mut opening => break opened,
        }
    };
    drop(opening);
    let unreported = match opened {
        Ok((producer, success)) => {
            client.out.reply(Kind::ProducerSuccess, &success);
            drop((request, held));
            Box::pin(producer.run(&mut inbox)).await
        }
        Err(failure) => {
            client.fail(request.request_id, failure);
            None
        }
    };
    while let Ok((command, _)) = inbox.try_recv() {
        if let Command::Close(request_id) = command {
            client.succeed(request_id);
        }
    }
    unreported
}

impl Producer {
    async fn run(mut self, inbox: &mut Inbox<Command>) -> Option<Failure> {
        if let Err(refusal) = self.publish(inbox).await {
            tracing::debug!(topic = %self.partition.name, %refusal, "closing a Pulsar producer");
            // An error for a later send must not overtake those without an answer.
            self.ending.take_if(|ending| matches!(ending, Ending::Failed(..)));
        }
        // Its name and its exclusive access are free once the stream has ended.
        self.stream.close();
        let _or_dropped =
            timeout(END_MAX, async { while self.stream.next().await.is_ok() {} }).await;
        let (client, mut unreported) = (&self.client, None);
        match self.ending.unwrap_or(Ending::Reconnect) {
            Ending::Closed(request_id) => {
                client.succeed(request_id);
                return None;
            }
            Ending::Disconnected => return None,
            Ending::Reconnect => {}
            Ending::ReconnectAfter(failure) => unreported = Some(failure),
            Ending::Failed(send, failure) => unreported = fail_send(client, send, failure),
        }
        client.pulsar.metrics.reconnects.inc();
        let close = pb::CloseProducer { producer_id: self.id, request_id: NO_REQUEST };
        client.out.reply(Kind::CloseProducer, &close);
        unreported
    }

    /// Runs until the producer has an ending, and no earlier send waits for its answer.
    async fn publish(&mut self, inbox: &mut Inbox<Command>) -> Result<(), Refusal> {
        loop {
            while let Some(send) = self.sends.pop_duplicate() {
                self.send_receipt(send, u64::MAX);
            }
            if self.ending.is_some() && self.sends.is_empty() {
                return Ok(());
            }
            if self.is_leaving && !self.sends.has_any_in_flight() {
                Box::pin(self.reopen()).await?;
            }
            while !self.is_leaving
                && let Some((batch, held)) = self.sends.next_batch()
            {
                self.stream.send(PublishFrame { frame: Some(Frame::Batch(batch)) }, held);
            }
            tokio::select! {
                biased;
                reply = self.stream.next() => match reply.map(|reply| reply.reply) {
                    Ok(Some(Reply::Receipt(receipt))) => {
                        if let Some(send) = self.sends.pop() {
                            self.send_receipt(send, receipt.base_offset);
                        }
                    }
                    Ok(Some(Reply::Credit(credit))) => self.sends.credit = credit,
                    Ok(Some(Reply::GoAway(_))) => self.is_leaving = true,
                    Ok(Some(Reply::Refused(refused))) => {
                        self.refused(refused);
                        return Ok(());
                    }
                    Ok(_) => {}
                    Err(refusal) if refusal.is_transient() => Box::pin(self.reopen()).await?,
                    Err(refusal) => return Err(refusal),
                },
                command = inbox.recv(), if !matches!(self.ending, Some(Ending::Disconnected)) => {
                    if self.ending.is_none() {
                        self.ending = self.take(command, inbox).await;
                    } else {
                        self.take_while_ending(command.map(|(command, _)| command));
                    }
                }
            }
        }
    }

    /// Takes a command and all that wait behind it, so that the core gets their batches in one turn.
    async fn take(
        &mut self,
        first: Option<(Command, Held)>,
        inbox: &mut Inbox<Command>,
    ) -> Option<Ending> {
        let Some(mut next) = first else { return Some(Ending::Disconnected) };
        loop {
            let (send, entry, mut held) = match next {
                (Command::Close(request_id), _) => return Some(Ending::Closed(request_id)),
                (Command::Unblock, _) => return self.drop_untaken().then_some(Ending::Reconnect),
                (Command::Send(send, entry), held) => (send, entry, held),
            };
            let mut accepted = match self.accept(send, entry) {
                Ok(accepted) => accepted,
                Err(failure) => return Some(Ending::Failed(send, failure)),
            };
            if let Some((version, index)) =
                accepted.schema_version.zip(accepted.batch.index.as_mut())
            {
                (index.value_schema_id, index.value_framing) = match self.framing(version).await {
                    Ok((id, framing)) => (id, framing.into()),
                    Err(refusal) if refusal.is_transient() => return Some(Ending::Reconnect),
                    Err(refusal) => return Some(Ending::Failed(send, refusal.into())),
                };
            }
            let (batch, now_ms) = (&accepted.batch, self.client.pulsar.core.now_ms());
            self.announced.traffic.count(batch.count.into(), batch.payload.len() as u64, now_ms);
            let memory = held.of_tenant.take();
            self.sends.push(send, accepted, held);
            self.sends.keep_with_last(memory);
            next = inbox.try_recv().ok()?;
        }
    }

    fn take_while_ending(&mut self, command: Option<Command>) {
        match command {
            None => self.ending = Some(Ending::Disconnected),
            Some(Command::Send(..)) => {} // the client sends it again after it has reconnected
            Some(Command::Close(request_id)) => {
                if let Some(Ending::Closed(earlier)) =
                    self.ending.replace(Ending::Closed(request_id))
                {
                    self.client.succeed(earlier);
                }
            }
            Some(Command::Unblock) => {
                // An error for a later send must not overtake the dropped ones.
                if self.drop_untaken() && matches!(self.ending, Some(Ending::Failed(..))) {
                    self.ending = Some(Ending::Reconnect);
                }
            }
        }
    }

    /// True if any send was dropped.
    fn drop_untaken(&mut self) -> bool {
        self.sends.drop_untaken(self.stream.take_back())
    }

    fn accept(&self, send: pb::Send, entry: Bytes) -> Result<Accepted, Failure> {
        let (bytes, bytes_max) = (entry.len(), self.client.pulsar.message_bytes);
        if bytes > bytes_max + FRAME_PADDING_BYTES as usize {
            let why = format!("the message has {bytes} bytes, at most {bytes_max} are allowed");
            return Err(Refusal::new(Reason::MessageTooLarge, why).into());
        }
        let mut accepted = pulsar::accept(entry).map_err(|unfit| match unfit {
            Unfit::Checksum => Failure::new(ServerError::ChecksumError, unfit.to_string()),
            Unfit::Invalid(_) => Refusal::request(unfit.to_string()).into(),
        })?;
        delays::apply(&self.client.pulsar.core, &self.partition.name.topic, &mut accepted.batch)?;
        accepted.batch.txn = transactions::native_id(send.txn_high(), send.txn_low());
        Ok(accepted)
    }

    async fn framing(&mut self, version: u64) -> Result<(Bytes, SchemaFraming), Refusal> {
        if let Some(framing) = self.framings.get(&version) {
            return Ok(framing.clone());
        }
        let (session, topic) = (self.client.session(), &self.partition.name.topic);
        let registry = &self.client.services().registry;
        let framing = match registry.find_pulsar_schema(&session, topic, Some(version)).await? {
            Some(found) => registry.pulsar_schema_framing(&session, topic, found).await?,
            None => (Bytes::new(), SchemaFraming::Unspecified),
        };
        if self.framings.len() >= SCHEMAS_MAX {
            self.framings.pop_first();
        }
        self.framings.insert(version, framing.clone());
        Ok(framing)
    }

    /// `u64::MAX` is the offset of a duplicate, and becomes the id (-1, -1).
    fn send_receipt(&self, send: pb::Send, offset: u64) {
        let ledger = if offset == u64::MAX { -1 } else { self.partition.ledger };
        let receipt = pb::SendReceipt {
            producer_id: self.id,
            sequence_id: send.sequence_id,
            id: Some(pb::MessageId { ledger, entry: offset.cast_signed(), ..Default::default() }),
            highest_sequence_id: send.highest_sequence_id,
        };
        self.client.out.reply(Kind::SendReceipt, &receipt);
    }

    /// The segment refuses all later batches too (DD5), so none of them is stored.
    fn refused(&mut self, refused: BatchRefused) {
        if matches!(self.ending, Some(Ending::Closed(_) | Ending::Disconnected)) {
            return;
        }
        let reason = Reason::parse(&refused.reason).unwrap_or(Reason::Internal);
        let failure = Failure::from(Refusal::new(reason, refused.message));
        let is_final = !refused.retry_safe && failure.code != ServerError::ServiceNotReady;
        self.ending = match self.sends.pop() {
            // As in Pulsar, clients learn of it when they reconnect, and fail all their sends.
            _ if failure.code == ServerError::TopicTerminatedError => {
                Some(Ending::ReconnectAfter(failure))
            }
            Some(send) if is_final => Some(Ending::Failed(send, failure)),
            // Otherwise the application would see nothing but its send timeout.
            _ if reason == Reason::NotEnoughBookies => Some(Ending::ReconnectAfter(failure)),
            _ => None,
        };
    }

    async fn reopen(&mut self) -> Result<(), Refusal> {
        let (client, again) = (&*self.client, &self.again);
        // An exclusive producer keeps its old stream meanwhile, so that no waiting one takes its place.
        if again.access() == AccessMode::Shared {
            self.stream.close();
            if client.pulsar.core.config().addressing(PULSAR) == ListenerAddressing::Owners
                && !self.sends.has_any_in_flight()
            {
                return Err(Refusal::new(Reason::NotOwner, "the client looks the owner up again"));
            }
        }
        sleep_until(self.stream.opened_at + REOPEN_PAUSE).await;
        let (stream, opened) = client.retrying(|| open::open_stream(client, again, None)).await?;
        (self.stream, self.is_leaving) = (stream, false);
        if self.sends.resume(&opened) {
            return Ok(());
        }
        Err(Refusal::new(Reason::ProducerExpired, "the segment has forgotten the producer"))
    }
}

/// No error fails a single send in every client, and each of them repeats a send without end after the wrong one. Returns the failure
/// for the producer's next request.
fn fail_send(client: &Client, send: pb::Send, mut failure: Failure) -> Option<Failure> {
    // C++'s client only logs the text.
    tracing::info!(cause = %failure.message, "refused a message of a Pulsar producer");
    let is_damaged = failure.code == ServerError::ChecksumError;
    if client.is_go() {
        // This one makes Go's client fail its pending sends, with our text, and reconnect.
        failure.code = ServerError::ProducerBlockedQuotaExceededException;
        return (!is_damaged).then_some(failure);
    }
    failure.code = match is_damaged || is_cpp(&client.version) {
        true => ServerError::ChecksumError,
        false => ServerError::NotAllowedError,
    };
    let (error, message) = client.error(failure);
    let pb::Send { producer_id, sequence_id, .. } = send;
    client.out.reply(Kind::SendError, &pb::SendError { producer_id, sequence_id, error, message });
    None
}
