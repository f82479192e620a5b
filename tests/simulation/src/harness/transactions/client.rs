//! A native client, and the steps of a transaction. It never repeats a send or an ack: after a failure it aborts.

use std::{sync::Arc, time::Duration};

use futures::future::BoxFuture;
use geminga_broker::Broker;
use geminga_proto::{
    reason::Reason,
    v1::{
        BeginTransactionRequest, Delivery, EndTransactionRequest, Message as Sent, SendRequest,
        messages_client::MessagesClient, transactions_client::TransactionsClient,
    },
};
use geminga_runtime::random::Random;
use tokio::{
    io::DuplexStream,
    time::{Instant, timeout},
};
use tonic::{Response, Status};
use tonic_types::StatusExt;

use super::{
    CLIENTS_FROM, NAMESPACE, Scene, TIMEOUTS_MS,
    calls::Channel,
    events::{Message, Reader, Topic, Txn, TxnEvent},
    full_name, one_of,
};
use crate::harness::{application::stream, coverage::Seen, history::EventNumber};

const KEYS: u64 = 4;
const END_TRIES: u32 = 6;

/// Makes one unary call, as in `ask!(client, AdminClient.list_topics(request)).await`. The error is the refusal's reason.
macro_rules! ask {
    ($client:expr, $service:ident.$method:ident($request:expr)) => {{
        let (mut service, request) = ($service::new($client.channel()), $request);
        $client.answer(stringify!($method), Box::pin(async move { service.$method(request).await }))
    }};
}
pub(super) use ask;

pub(super) struct Client {
    pub(super) scene: Arc<Scene>,
    pub(super) random: Random,
    /// The client's number, and its turn.
    pub(super) slot: u64,
    /// The broker that it calls.
    pub(super) broker: u64,
    pub(super) call_timeout: Duration,
    /// It turns to its next broker after each failure and only then, and never gives a Kafka request up.
    pub(super) is_steady: bool,
    /// Empty: none.
    pub(super) transactional_id: String,
    held_epoch: Option<u64>,
}

/// A question whose answer counts only if no fenced owner can have given it.
pub(super) struct Question(EventNumber, Instant);

impl Client {
    pub(super) fn new(scene: &Arc<Scene>, slot: u64) -> Self {
        let random = scene.world.random.fork();
        let is_hasty = random.chance(0.4) && !scene.is_calm();
        Self {
            scene: Arc::clone(scene),
            slot,
            broker: random.below(scene.plan.brokers),
            call_timeout: Duration::from_secs(if is_hasty { 3 } else { 20 }),
            is_steady: false,
            transactional_id: String::new(),
            held_epoch: None,
            random,
        }
    }

    /// Waits for the client's first turn after this time.
    pub(super) async fn pause(&self, ms: u64) {
        self.scene.turn(self.slot, ms).await;
    }

    /// Waits for a random time up to this one.
    pub(super) async fn pause_up_to(&self, ms: u64) {
        self.pause(self.random.below(ms)).await;
    }

    /// Whether the client misbehaves now, which it does with this probability during the churn.
    pub(super) fn misbehaves(&self, probability: f64) -> bool {
        self.random.chance(probability) && !self.scene.is_calm()
    }

    /// Sometimes stalls for longer than a lease, a takeover or a timeout.
    pub(super) async fn dawdle(&self) {
        if self.misbehaves(self.scene.plan.stalls) {
            self.pause_up_to(20_000).await;
        }
    }

    pub(super) fn change_broker(&mut self) {
        let brokers = self.scene.plan.brokers;
        self.broker =
            if self.is_steady { (self.broker + 1) % brokers } else { self.random.below(brokers) };
    }

    pub(super) fn channel(&self) -> Channel {
        let calls = Arc::clone(&self.scene.cluster.calls);
        Channel { calls, from: CLIENTS_FROM + self.slot, to: self.broker }
    }

    /// Opens a connection for Kafka or AMQP.
    pub(super) async fn connect(
        &self,
        protocol: fn(&Broker) -> DuplexStream,
    ) -> Option<DuplexStream> {
        self.scene.cluster.calls.connect((CLIENTS_FROM + self.slot, self.broker), protocol).await
    }

    /// Waits for the answer, and then for the client's turn.
    pub(super) async fn answer<T>(
        &mut self,
        method: &str,
        call: BoxFuture<'static, Result<Response<T>, Status>>,
    ) -> Result<T, Reason> {
        let answer = timeout(self.call_timeout, call).await;
        let answer = answer.unwrap_or_else(|_| Err(Status::deadline_exceeded("no answer")));
        self.pause(0).await;
        let wanders = self.random.chance(if answer.is_ok() { 0.05 } else { 0.6 });
        let leaves = if self.is_steady { answer.is_err() } else { wanders };
        if leaves {
            self.change_broker();
        }
        answer.map(Response::into_inner).map_err(|status| {
            let reason = status.get_details_error_info().map(|info| info.reason);
            self.refused(method, &reason.unwrap_or_default(), status.message())
        })
    }

    /// Notes a failure. One without a reason has an unknown outcome.
    pub(super) fn refused(&self, method: &str, reason: &str, message: &str) -> Reason {
        let what = format!("client {}: {method} fails: {reason} {message}", self.slot);
        let (history, reason) = (&self.scene.history, Reason::parse(reason));
        history.note(what.clone());
        match reason {
            Some(Reason::TxnFenced) => history.saw(Seen::TxnFenced),
            Some(Reason::TxnNotOpen) => history.saw(Seen::TxnNotOpen),
            Some(Reason::TxnUnknown) => history.saw(Seen::TxnForgotten),
            Some(Reason::Internal | Reason::PermissionDenied) => history.fail("error", what),
            _ => {}
        }
        reason.unwrap_or(Reason::DeadlineExceeded)
    }

    pub(super) fn question(&self) -> Question {
        Question(self.scene.record(TxnEvent::Asking), Instant::now())
    }

    /// Records the answer, unless it may be a fenced owner's.
    pub(super) fn record_answer(
        &self,
        Question(asked, at): &Question,
        event: impl FnOnce(EventNumber) -> TxnEvent,
    ) {
        if self.scene.cluster.calls.stale_since(*at).is_none() {
            self.scene.record(event(*asked));
        }
    }

    pub(super) async fn begin(&mut self) -> Option<Txn> {
        self.begin_for(one_of(&self.random, &TIMEOUTS_MS)).await
    }

    pub(super) async fn begin_for(&mut self, timeout_ms: u64) -> Option<Txn> {
        let request = BeginTransactionRequest {
            namespace: NAMESPACE.to_owned(),
            timeout_ms,
            transactional_id: self.transactional_id.clone(),
            held_epoch: self.held_epoch.take(),
            held: false,
        };
        let begun = ask!(self, TransactionsClient.begin(request)).await.ok()?;
        self.held_epoch = (!self.transactional_id.is_empty()).then_some(begun.epoch);
        self.scene.record(TxnEvent::Begun { txn: begun.txn.clone() });
        Some(begun.txn)
    }

    /// A new message with its key.
    pub(super) fn message(&self, txn: Option<&Txn>, topic: Topic) -> (Message, String) {
        let key = self.random.below(KEYS);
        let sending = TxnEvent::Sending { txn: txn.cloned(), topic, key: Some(key) };
        (self.scene.record(sending), format!("key-{key}"))
    }

    /// Sends a batch of new messages. None without a receipt.
    pub(super) async fn send(&mut self, txn: Option<&Txn>, topic: Topic) -> Option<()> {
        self.send_as(SendRequest::default(), txn, topic, 1 + self.random.below(2)).await
    }

    /// As [`Self::send`], with the producer's name and sequence of `request`.
    pub(super) async fn send_as(
        &mut self,
        request: SendRequest,
        txn: Option<&Txn>,
        topic: Topic,
        count: u64,
    ) -> Option<()> {
        let messages: Vec<_> = (0..count).map(|_| self.message(txn, topic)).collect();
        let on_the_wire = |(message, key): &(Message, String)| Sent {
            key: Some(key.clone().into()),
            value: Some(message.to_be_bytes().to_vec().into()),
            ..Sent::default()
        };
        let request = SendRequest {
            topic: full_name(topic),
            messages: messages.iter().map(on_the_wire).collect(),
            txn: txn.cloned().unwrap_or_default(),
            ..request
        };
        let sent = ask!(self, MessagesClient.send(request)).await.ok()?;
        for ((message, _), receipt) in messages.into_iter().zip(sent.receipts) {
            receipt.reason.is_empty().then_some(())?;
            self.scene.record(TxnEvent::Stored { message, offset: receipt.offset });
        }
        Some(())
    }

    /// Commits if the client has every receipt, though it may also abort or vanish. Returns whether the transaction has committed.
    pub(super) async fn finish(&mut self, txn: &Txn, has_receipts: bool) -> Option<bool> {
        if self.scene.history.saw_if(self.misbehaves(0.05), Seen::TxnAbandoned) {
            return None;
        }
        let commit = has_receipts && !self.misbehaves(0.25);
        let outcome = self.end(txn, commit).await?;
        if self.misbehaves(0.1) {
            self.dawdle().await;
            self.ask_end(txn, !outcome).await;
        }
        Some(outcome)
    }

    pub(super) async fn end(&mut self, txn: &Txn, commit: bool) -> Option<bool> {
        if commit {
            self.scene.record(TxnEvent::Committing { txn: txn.clone() });
        }
        for _ in 0..END_TRIES {
            if let Some(outcome) = self.ask_end(txn, commit).await {
                self.scene.history.saw_if(commit && !outcome, Seen::TxnCommitRefused);
                return Some(outcome);
            }
            self.pause_up_to(2_000).await;
        }
        None
    }

    /// One End. Returns the outcome if the answer has it.
    pub(super) async fn ask_end(&mut self, txn: &Txn, commit: bool) -> Option<bool> {
        let request = EndTransactionRequest { txn: txn.clone(), commit };
        let is_committed = match ask!(self, TransactionsClient.end(request)).await {
            Ok(_) => commit,
            Err(Reason::TxnCommitted) => true,
            Err(Reason::TxnAborted | Reason::TxnFenced) => false,
            Err(_) => return None,
        };
        self.scene.history.saw(if is_committed { Seen::TxnCommitted } else { Seen::TxnAborted });
        self.scene.record(TxnEvent::Ended { txn: txn.clone(), is_committed });
        Some(is_committed)
    }

    /// Records the messages of a delivery, and returns them as (offset, message).
    pub(super) fn read(
        &self,
        reader: Reader,
        topic: Topic,
        delivery: &Delivery,
    ) -> Vec<(u64, Message)> {
        let messages = stream::messages(delivery);
        self.scene.record(TxnEvent::Read {
            reader,
            topic,
            messages: messages.clone(),
            covers: 0..0,
        });
        messages
    }
}
