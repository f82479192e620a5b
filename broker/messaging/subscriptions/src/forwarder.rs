//! Stores a broker's numbered messages in a topic or inbox on any broker, once and in order. A message keeps its sequence in every
//! attempt. The caller sends each batch that its [`MessageForwarder`] names, and decides what a full or missing queue means.

use std::{sync::Arc, time::Duration};

use geminga_base::errors::Refusal;
use geminga_connections::listener::Connection;
use geminga_core::{
    context::SharedContext,
    hooks::{RoutedDeadLetter, RoutedLetters},
    relay,
};
use geminga_proto::{
    ids::SegmentId,
    inbox::InboxAddress,
    internal::v1::segment_request::{ReadProducers, StoreRouted},
    key_hash::key_hash,
    names::TopicName,
    reason::{Reason, Retry},
    v1::{Batch, PublishRequest},
};
use geminga_runtime::backoff::Backoff;

use crate::{Subscriptions, publish_anywhere};

/// The kind of the forwarded messages. It decides how the sequence is recovered, and which refusals concern a single message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ForwardedKind {
    /// New messages of clients, for a queue that is known by its id.
    Published,
    /// Copies of dead letters, for a queue that is looked up by its name.
    Routed,
    /// All dead letters of a subscription, numbered without gaps. Those of one batch may go to different queues.
    DeadLetter,
}

impl ForwardedKind {
    pub(super) fn is_queue_missing(self, reason: Reason) -> bool {
        match reason {
            Reason::SegmentNotFound => self == Self::Published,
            Reason::NamespaceNotFound | Reason::TenantNotFound => self == Self::Routed,
            _ => matches!(reason, Reason::TopicNotFound | Reason::InboxGone),
        }
    }
}

/// The meaning of a refusal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ForwardVerdict {
    /// The first messages may pass alone. Send the smaller batch at once.
    Halved,
    /// The queue has a later sequence, which can only be from an unanswered attempt with these messages and more.
    AlreadyStored,
    /// An earlier attempt arrived late, so the queue's last sequence must be read again.
    SequenceChanged,
    /// The batch does not follow this sequence, which is the queue's last.
    SequenceEndsAt(u64),
    QueueMissing,
    QueueFull,
    /// The first message was refused by itself, and the others may pass.
    MessageRejected,
    /// The same batch may pass after a pause.
    Failed,
}

/// The messages that are not stored yet, and how many of them to send next.
#[derive(Debug)]
pub struct MessageForwarder<'a, M> {
    kind: ForwardedKind,
    remaining: &'a [M],
    batch_len: usize,
    backoff: Backoff,
}

impl<'a, M> MessageForwarder<'a, M> {
    pub fn new(kind: ForwardedKind, messages: &'a [M]) -> Self {
        let backoff = match kind {
            ForwardedKind::Published => Backoff::from_millis(20, 1_000),
            ForwardedKind::Routed | ForwardedKind::DeadLetter => Backoff::from_millis(100, 30_000),
        };
        Self { kind, remaining: messages, batch_len: messages.len(), backoff }
    }

    pub fn remaining(&self) -> &'a [M] {
        self.remaining
    }

    pub fn batch(&self) -> &'a [M] {
        &self.remaining[..self.batch_len]
    }

    /// Batches never grow again.
    pub fn limit_batches(&mut self, messages_max: usize) {
        self.batch_len = self.batch_len.min(messages_max);
    }

    /// Removes the first messages. The others keep their sequences.
    pub fn skip(&mut self, count: usize) {
        self.remaining = &self.remaining[count..];
        self.limit_batches(self.remaining.len());
    }

    pub fn on_stored(&mut self) {
        self.backoff.reset();
        self.skip(self.batch_len);
    }

    pub fn next_pause(&mut self) -> Duration {
        self.backoff.next_pause()
    }

    /// It removes no message. `may_return` says whether to wait for an inbox whose broker is not registered.
    pub fn on_refusal(
        &mut self,
        refusal: &Refusal,
        may_return: impl FnOnce() -> bool,
    ) -> ForwardVerdict {
        use ForwardedKind::{DeadLetter, Published, Routed};
        use Reason::{InvalidRequest, OutOfSequence, ReadDamaged, SequenceConflict};
        let has = |fact: &str| refusal.fact(fact).is_some();
        if has("broker_unregistered") && may_return() {
            return ForwardVerdict::Failed;
        }
        let verdict = match (refusal.reason, self.kind) {
            (SequenceConflict, Published) if has("overtaken_by") => ForwardVerdict::AlreadyStored,
            (SequenceConflict | OutOfSequence, Routed) => ForwardVerdict::SequenceChanged,
            (OutOfSequence, DeadLetter) => {
                let last = refusal.fact("pushed_sequence").and_then(|last| last.parse().ok());
                last.map_or(ForwardVerdict::Failed, ForwardVerdict::SequenceEndsAt)
            }
            (reason, kind) if kind.is_queue_missing(reason) => ForwardVerdict::QueueMissing,
            _ if refusal.stays_full() => ForwardVerdict::QueueFull,
            (Reason::SubscriptionFull | Reason::InboxFull, DeadLetter) => ForwardVerdict::QueueFull,
            // After a crash, a batch whose beginning was stored before is a conflict, while that beginning alone is a duplicate.
            (SequenceConflict | InvalidRequest | ReadDamaged, DeadLetter)
            | (Reason::MessageTooLarge | Reason::SchemaViolation, _) => {
                ForwardVerdict::MessageRejected
            }
            (reason, Published) if reason.retry() == Retry::Never => {
                ForwardVerdict::MessageRejected
            }
            _ => ForwardVerdict::Failed,
        };
        let fewer_may_pass = match (verdict, self.kind) {
            (ForwardVerdict::QueueFull, Published) => refusal.fact("free_messages") != Some("0"),
            (ForwardVerdict::QueueMissing, DeadLetter) => true,
            _ => matches!(verdict, ForwardVerdict::QueueFull | ForwardVerdict::MessageRejected),
        };
        if fewer_may_pass && self.batch_len > 1 {
            self.batch_len /= 2;
            return ForwardVerdict::Halved;
        }
        verdict
    }

    /// The number of first messages that [`ForwardVerdict::QueueFull`] applies to. Under a limit of bytes, a smaller message may still fit.
    pub fn overflowing(&self, refusal: &Refusal, bytes: fn(&M) -> usize) -> usize {
        let has_space = refusal.fact("free_bytes").is_some_and(|free| free != "0")
            && refusal.fact("free_messages") != Some("0");
        let refused = self.remaining.first().filter(|_| has_space).map_or(0, bytes);
        self.remaining.iter().take_while(|message| bytes(message) >= refused).count()
    }
}

impl MessageForwarder<'_, RoutedDeadLetter> {
    /// Skips the copies that the queue already has. Returns the producer's segment there; none for an inbox.
    pub(super) async fn resume(
        &mut self,
        shared: &SharedContext,
        producer: &str,
        queue: &TopicName,
    ) -> Result<Option<SegmentId>, Refusal> {
        if InboxAddress::of(queue).is_some() {
            // An inbox is not asked for its last sequence, and would store all of a batch that overlaps an earlier one.
            self.limit_batches(1);
            return Ok(None);
        }
        let topic = shared.catalog.topic(queue).await?;
        // The letters of a queue stay in one segment, and so in order, when their routing changes.
        let hash = key_hash(RoutedLetters::base_of(producer).as_bytes());
        let id = topic.segment(hash % topic.segments_without_splits())?;
        let call = ReadProducers { names: vec![producer.to_owned()] };
        let last = relay::ask(shared, id, call).await?.first().map_or(0, |one| one.sequence);
        self.skip(self.remaining.partition_point(|copy| copy.number <= last));
        Ok(Some(id))
    }
}

/// A producer whose sequences may have gaps, and its destination.
#[derive(Debug)]
pub struct QueueWriter<'a> {
    pub producer: &'a str,
    pub topic: &'a TopicName,
    /// None for an inbox. A topic is named by its id, so that a late batch neither creates it again nor reaches its successor.
    pub segment: Option<SegmentId>,
    /// The messages are new, so all of a topic's rules apply. To dead letters at most its schema and its rate do.
    pub of_clients: bool,
}

impl QueueWriter<'_> {
    /// One attempt. After an error the batch may be stored, so a retry must keep its sequences.
    pub async fn store(&self, shared: &Arc<Subscriptions>, batch: Batch) -> Result<(), Refusal> {
        let (producer, batch) = (self.producer.to_owned(), Some(batch));
        if let Some(id) = self.segment {
            let call = StoreRouted { producer, batch, of_clients: self.of_clients };
            return relay::ask(&shared.core, id, call).await;
        }
        let request = PublishRequest {
            topic: self.topic.to_string(),
            segment: None,
            producer_name: producer,
            batch,
            sequences_have_gaps: true,
        };
        let own = Connection::internal(&shared.core.config.limits);
        publish_anywhere(shared, &own, request).await.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::{ForwardVerdict::*, ForwardedKind::*, *};

    fn refused(reason: Reason) -> Refusal {
        Refusal::new(reason, "refused")
    }

    #[test]
    fn a_refusal_halves_a_batch_only_if_fewer_messages_of_its_kind_may_pass() {
        // The verdicts for a batch of two messages, and of one.
        let (rejected, full) = ([Halved, MessageRejected], [Halved, QueueFull]);
        let (failed, missing, changed) = ([Failed; 2], [QueueMissing; 2], [SequenceChanged; 2]);
        let with = |reason, fact, value: u64| refused(reason).with(fact, value);
        for (refusal, expected) in [
            (refused(Reason::DeadlineExceeded), [failed; 3]),
            (refused(Reason::BacklogQuota), [failed; 3]),
            (refused(Reason::LayoutChanged), [failed; 3]),
            (refused(Reason::MessageTooLarge), [rejected; 3]),
            (refused(Reason::InvalidRequest), [rejected, failed, rejected]),
            (refused(Reason::SchemaViolation), [rejected; 3]),
            (refused(Reason::ReadDamaged), [failed, failed, rejected]),
            (refused(Reason::TopicNotFound), [missing, missing, [Halved, QueueMissing]]),
            (refused(Reason::SegmentNotFound), [missing, failed, failed]),
            (refused(Reason::NamespaceNotFound), [rejected, missing, failed]),
            (refused(Reason::SubscriptionFull), [full; 3]),
            (with(Reason::SubscriptionFull, "free_messages", 0), [[QueueFull; 2], full, full]),
            (with(Reason::InboxFull, "draining", 1), [failed, failed, full]),
            (refused(Reason::SequenceConflict), [rejected, changed, rejected]),
            (
                with(Reason::SequenceConflict, "overtaken_by", 7),
                [[AlreadyStored; 2], changed, rejected],
            ),
            (
                with(Reason::OutOfSequence, "pushed_sequence", 7),
                [failed, changed, [SequenceEndsAt(7); 2]],
            ),
        ] {
            let verdicts = [Published, Routed, DeadLetter].map(|kind| {
                [2, 1].map(|len: usize| {
                    MessageForwarder::new(kind, &b"ab"[..len]).on_refusal(&refusal, || true)
                })
            });
            assert_eq!(verdicts, expected, "{refusal:?}");
        }
    }

    #[test]
    fn an_inbox_is_not_missing_while_its_broker_may_return() {
        let refusal = refused(Reason::InboxGone).with("broker_unregistered", true);
        let mut forwarder = MessageForwarder::new(Published, b"ab".as_slice());
        assert_eq!(forwarder.on_refusal(&refusal, || true), Failed);
        assert_eq!(forwarder.on_refusal(&refusal, || false), QueueMissing);
    }

    #[test]
    fn halved_batches_have_every_message_once_and_in_order() {
        let mut forwarder = MessageForwarder::new(Routed, b"abcde".as_slice());
        assert_eq!(forwarder.on_refusal(&refused(Reason::MessageTooLarge), || false), Halved);
        for expected in ["ab", "cd", "e"] {
            assert_eq!(forwarder.batch(), expected.as_bytes());
            forwarder.on_stored();
        }
        assert!(forwarder.remaining().is_empty());
    }
}
