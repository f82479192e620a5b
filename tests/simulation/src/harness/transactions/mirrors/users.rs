//! The applications. Each mostly calls the writable cluster, and sometimes the other one, as with an outdated DNS entry.

use std::sync::{Arc, atomic::Ordering};

use bytes::Bytes;
use geminga_proto::{
    reason::Reason,
    v1::{
        Accept, BeginTransactionRequest, CheckHalfRequest, CommitHalfRequest,
        EndTransactionRequest, Message as Sent, OffsetRange, PrepareHalfRequest, PullRequest,
        RegisterSchemaRequest, Release, RollbackHalfRequest, Schema, SendRequest, Settle,
        SettleRequest, half_messages_client::HalfMessagesClient, messages_client::MessagesClient,
        schemas_client::SchemasClient, settle::Verb, subscriber_client::SubscriberClient,
        transactions_client::TransactionsClient,
    },
};
use geminga_runtime::tasks::Tasks;

use super::{
    super::{
        NAMESPACE, TIMEOUTS_MS,
        client::{Client, ask},
        one_of,
    },
    Run, name_of, subscription_of,
};
use crate::harness::{
    application::stream,
    checks::mirrors::{Fact, Group, Kind, Message, Moment, Offer, Side, Topic},
};

pub(super) struct User {
    pub(super) run: Arc<Run>,
    pub(super) client: Client,
    /// The cluster that it calls.
    pub(super) side: Side,
}

/// A delivered message with its handle.
type Held = (Offer, Bytes);
/// A transaction's number in the history, and its id.
type Txn = (Moment, String);

pub(super) fn start_producers(run: &Arc<Run>, tasks: &Tasks) {
    tasks.spawn("producer", User::new(run, 1).produce());
    tasks.spawn("named producer", User::new(run, 2).produce_named());
}

pub(super) fn start_consumers(run: &Arc<Run>, tasks: &Tasks) {
    tasks.spawn("processor", User::new(run, 3).process());
    tasks.spawn("checker", User::new(run, 4).check_half_messages());
    for slot in [5, 6] {
        tasks.spawn("worker", User::new(run, slot).work());
    }
}

fn on_the_wire(message: Message, kind: &Kind) -> Sent {
    let number = Some(Bytes::copy_from_slice(&message.to_be_bytes()));
    let deliver_at_ms = if let Kind::Delayed { due_ms } = kind { Some(*due_ms) } else { None };
    Sent { key: number.clone(), value: number, deliver_at_ms, ..Sent::default() }
}

impl User {
    pub(super) fn new(run: &Arc<Run>, slot: u64) -> Self {
        let side = Side::East;
        Self { run: Arc::clone(run), client: Client::new(run.scene(side), slot), side }
    }

    pub(super) fn go_to(&mut self, side: Side) {
        (self.side, self.client.scene) = (side, Arc::clone(self.run.scene(side)));
    }

    pub(super) fn tell(&self, fact: Fact) -> Moment {
        self.run.observer.tell(fact)
    }

    pub(super) fn wall_ms(&self) -> u64 {
        self.client.scene.world.shared_clock().now().0
    }

    /// Pauses for up to this time, and chooses a cluster.
    async fn rest(&mut self, ms: u64) {
        self.client.pause_up_to(ms).await;
        if !self.run.observer.checks().is_paired() {
            return;
        }
        let writer = self.run.observer.writer().filter(|_| !self.client.misbehaves(0.15));
        self.go_to(writer.unwrap_or_else(|| one_of(&self.client.random, &Side::BOTH)));
    }

    /// One call with messages of one topic, and with the other fields of `request`. It fails unless all are stored.
    async fn send(&mut self, messages: &[Message], mut request: SendRequest) -> Result<(), Reason> {
        for &message in messages {
            let kind = self.run.observer.checks().kind(message).expect("it was announced");
            request.topic = name_of(kind.topic());
            request.messages.push(on_the_wire(message, &kind));
        }
        let (side, asked) = (self.side, self.run.observer.now());
        let sent = ask!(self.client, MessagesClient.send(request)).await?;
        for (&message, receipt) in messages.iter().zip(sent.receipts) {
            if !receipt.reason.is_empty() {
                return Err(self.client.refused("send", &receipt.reason, &receipt.message));
            }
            let at = receipt.offset.map(|offset| (receipt.segment, offset));
            self.tell(Fact::Receipt { side, asked, message, at });
        }
        Ok(())
    }

    /// Sends a new message once.
    pub(super) async fn publish(
        &mut self,
        kind: Kind,
        segment: Option<u32>,
    ) -> Result<Message, Reason> {
        let message = self.tell(Fact::Sending(kind));
        self.send(&[message], SendRequest { segment, ..SendRequest::default() }).await?;
        Ok(message)
    }

    /// Registers a new schema, and at once sends a message of it to segment 0.
    pub(super) async fn publish_with_schema(&mut self) -> Result<Message, Reason> {
        let subject = format!("schema{}", self.client.random.u64());
        let text = format!(r#"{{"type":"fixed","name":"{subject}","size":8}}"#);
        let (namespace, schema) =
            (NAMESPACE.to_owned(), Some(Schema { text, ..Schema::default() }));
        let request = RegisterSchemaRequest { namespace, subject, schema, ..Default::default() };
        let version = ask!(self.client, SchemasClient.register(request)).await?;
        let registered = version.registered.unwrap_or_default();
        let id = registered.id;
        self.tell(Fact::Registered { id, guid: registered.guid });
        self.publish(Kind::WithSchema { id }, Some(0)).await
    }

    async fn produce(mut self) {
        loop {
            self.rest(2_000).await;
            let due_ms = self.wall_ms() + self.client.random.below(15_000);
            let _or_failed = match self.client.random.below(9) {
                0 => self.publish_with_schema().await.map(drop),
                1 | 2 => self.publish(Kind::Poison, None).await.map(drop),
                3 | 4 => self.publish(Kind::Delayed { due_ms }, None).await.map(drop),
                5 | 6 => self.prepare().await,
                _ => self.publish_in_transaction().await,
            };
        }
    }

    /// Repeats each call until it has a receipt, and often once more, at whichever cluster is writable then.
    async fn produce_named(mut self) {
        let mut request = SendRequest { producer_name: "named".to_owned(), ..Default::default() };
        loop {
            let message = self.tell(Fact::Sending(Kind::Named));
            let segments = self.run.segments.load(Ordering::Relaxed);
            request.segment = Some(self.client.random.below(segments.into()) as u32);
            request.first_sequence += 1;
            loop {
                self.rest(2_000).await;
                match self.send(&[message], request.clone()).await {
                    Ok(()) if self.client.misbehaves(0.5) => {}
                    Ok(()) | Err(Reason::SegmentNotFound) => break,
                    Err(Reason::OutOfSequence | Reason::SequenceConflict) => {
                        let what = format!("{:?} refuses the sequence of #{message}", self.side);
                        return self.client.scene.history.fail("error", what);
                    }
                    Err(_) => {}
                }
            }
        }
    }

    async fn begin(&mut self) -> Result<Txn, Reason> {
        let (namespace, timeout_ms) = (NAMESPACE.to_owned(), TIMEOUTS_MS[0]);
        let request = BeginTransactionRequest { namespace, timeout_ms, ..Default::default() };
        let begun = ask!(self.client, TransactionsClient.begin(request)).await?;
        Ok((self.tell(Fact::Begun), begun.txn))
    }

    async fn send_in(&mut self, txn: &Txn, kinds: Vec<Kind>) -> bool {
        let messages: Vec<_> = kinds.into_iter().map(|it| self.tell(Fact::Sending(it))).collect();
        self.send(&messages, SendRequest { txn: txn.1.clone(), ..Default::default() }).await.is_ok()
    }

    /// Commits if it has every receipt, though it may also abort or vanish. Returns whether the commit was confirmed.
    async fn finish(&mut self, (txn, id): Txn, has_receipts: bool) -> bool {
        if self.client.misbehaves(0.03) {
            return false;
        }
        let commit = has_receipts && !self.client.misbehaves(0.15);
        if commit {
            self.tell(Fact::Committing { txn });
        }
        let request = EndTransactionRequest { txn: id, commit };
        let is_committed = match ask!(self.client, TransactionsClient.end(request)).await {
            Ok(_) => commit,
            Err(Reason::TxnAborted) => false,
            Err(_) => return false,
        };
        self.tell(Fact::Ended { txn, is_committed });
        is_committed
    }

    async fn publish_in_transaction(&mut self) -> Result<(), Reason> {
        let (txn, mut has_receipts) = (self.begin().await?, true);
        for _ in 0..2 {
            has_receipts &= self.send_in(&txn, vec![Kind::InTxn { txn: txn.0 }]).await;
            self.client.pause_up_to(600).await;
        }
        self.finish(txn, has_receipts).await;
        Ok(())
    }

    /// Leaves half of its messages to the checker.
    async fn prepare(&mut self) -> Result<(), Reason> {
        let kind = Kind::Half { commits: self.client.random.chance(0.7) };
        let message = self.tell(Fact::Sending(kind.clone()));
        let request = PrepareHalfRequest {
            topic: name_of(Topic::Input),
            message: Some(on_the_wire(message, &kind)),
            check_after_ms: one_of(&self.client.random, &[500, 6_000]),
        };
        let half = ask!(self.client, HalfMessagesClient.prepare(request)).await?;
        self.tell(Fact::Prepared { side: self.side, asked: message, message });
        if self.client.random.chance(0.5) {
            self.rest(1_000).await;
            self.decide(message, half.id).await?;
        }
        Ok(())
    }

    async fn decide(&mut self, message: Message, id: String) -> Result<(), Reason> {
        let (topic, side, asked) = (name_of(Topic::Input), self.side, self.run.observer.now());
        let kind = self.run.observer.checks().kind(message);
        if kind != Some(Kind::Half { commits: true }) {
            let request = RollbackHalfRequest { topic, id };
            return ask!(self.client, HalfMessagesClient.rollback(request)).await.map(drop);
        }
        let request = CommitHalfRequest { topic, id };
        let at = ask!(self.client, HalfMessagesClient.commit(request)).await?;
        self.tell(Fact::Receipt { side, asked, message, at: Some((at.segment, at.offset)) });
        Ok(())
    }

    async fn check_half_messages(mut self) {
        loop {
            self.rest(3_000).await;
            let request = CheckHalfRequest {
                topic: name_of(Topic::Input),
                messages_max: 4,
                wait_ms: 2_000,
                check_interval_ms: 2_000,
                checks_max: 1_000,
            };
            let due = ask!(self.client, HalfMessagesClient.check(request)).await;
            for half in due.unwrap_or_default().messages {
                let value = half.message.unwrap_or_default().value().try_into();
                let message = u64::from_be_bytes(value.expect("the value is a number"));
                let _or_checked_again = self.decide(message, half.id).await;
            }
        }
    }

    async fn pull(&mut self, group: Group) -> Vec<Held> {
        let request = PullRequest {
            topic: name_of(Topic::Input),
            subscription: subscription_of(group),
            consumer_name: format!("consumer-{}", self.client.slot),
            messages_max: 8,
            wait_ms: 2_000,
            ..PullRequest::default()
        };
        let (side, asked) = (self.side, self.run.observer.now());
        let pulled = ask!(self.client, SubscriberClient.pull(request)).await.unwrap_or_default();
        let (mut held, now_ms) = (Vec::new(), self.wall_ms());
        for delivery in &pulled.deliveries {
            for (offset, message) in stream::messages(delivery) {
                let (at, attempt) = ((pulled.segment, offset), delivery.attempt);
                let offer = Offer { side, asked, group, message, at, attempt, now_ms };
                self.tell(Fact::Delivered(offer));
                held.push((offer, delivery.handle.clone()));
            }
        }
        held
    }

    /// Acks the message, or reports a failure. Returns whether that was confirmed.
    async fn settle(&mut self, (offer, handle): Held, fails: bool, txn: String) -> bool {
        let (segment, offset) = offer.at;
        let ranges = vec![OffsetRange { first: offset, last: offset }];
        let verb = if fails {
            Verb::Release(Release { ranges, handle, counts: true, ..Release::default() })
        } else {
            Verb::Accept(Accept { ranges, handle })
        };
        let settle = Some(Settle { verb: Some(verb), txn, ..Settle::default() });
        let (topic, subscription) = (name_of(Topic::Input), subscription_of(offer.group));
        let request = SettleRequest { topic, segment, subscription, settle };
        ask!(self.client, SubscriberClient.settle(request)).await.is_ok()
    }

    async fn work(mut self) {
        loop {
            self.rest(3_000).await;
            for held in self.pull(Group::Workers).await {
                let Offer { group, message, attempt, .. } = held.0;
                let fails = self.run.observer.checks().kind(message) == Some(Kind::Poison);
                // A message that it skips is a hole until its lease ends.
                if self.client.misbehaves(0.15) {
                    continue;
                }
                if !self.settle(held, fails, String::new()).await {
                    break;
                }
                self.tell(if fails {
                    Fact::Failed { message, attempt }
                } else {
                    Fact::Acked { group, message }
                });
            }
        }
    }

    async fn process(mut self) {
        let group = Group::Processor;
        loop {
            self.rest(2_000).await;
            let inputs = self.pull(group).await;
            if inputs.is_empty() {
                continue;
            }
            let Ok(txn) = self.begin().await else { continue };
            let messages: Vec<Message> = inputs.iter().map(|held| held.0.message).collect();
            let outputs = messages.iter().map(|&of| Kind::Output { txn: txn.0, of }).collect();
            let mut has_receipts = self.send_in(&txn, outputs).await;
            for held in inputs {
                has_receipts = has_receipts && self.settle(held, false, txn.1.clone()).await;
            }
            if self.finish(txn, has_receipts).await {
                for message in messages {
                    self.tell(Fact::Acked { group, message });
                }
            }
        }
    }
}
